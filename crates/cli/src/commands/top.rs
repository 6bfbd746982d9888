//! `ottla top`: the console's overview in a terminal.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

use ottla_console::api::{Client, Overview, Page};
use serde_json::{Value, from_value, json};

use super::admin_listener::Admin;
use crate::client::text::escape;
use crate::failure::{Failure, Outcome};
use crate::io::output::{CLEAR_SCREEN, Format, Out, table};
use crate::runtime::{block_on, until_signal};

pub(crate) const EXAMPLES: &str =
    "Reads cluster-wide metrics from the console of one node. If the node requires authentication,
provide a user and password with --client-config, or set OTTLA_CONSOLE_TOKEN to the token from the
console link in the node's log.

Examples:
  ottla top
  ottla top --admin 127.0.0.1:9645
  ottla top --once -o json";

/// The most clients that the table lists.
const CLIENTS_MAX: usize = 5;

#[derive(Debug, clap::Args)]
pub(crate) struct TopArgs {
    /// Admin listener of the node (ottla.admin.listener)
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9644")]
    admin: String,
    /// Client configuration file with the credentials for the console
    #[arg(short = 'C', long, env = "OTTLA_CLIENT_CONFIG", value_name = "FILE")]
    client_config: Option<PathBuf>,
    /// Refresh interval in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0)]
    interval: f64,
    /// Print once and exit
    #[arg(long)]
    once: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
}

pub(crate) fn run(args: &TopArgs) -> Outcome {
    let interval = Duration::try_from_secs_f64(args.interval).map_err(|_| {
        Failure::Usage(format!("--interval {} is not a valid duration", args.interval))
    })?;
    let settings = args.client_config.as_deref().filter(|path| !path.as_os_str().is_empty());
    let mut console = Admin::new(&args.admin, settings)?;
    let mut out = Out::new(args.output);
    let is_interactive = args.output == Format::Table && std::io::stdout().is_terminal();
    if args.once || !is_interactive {
        // Fetch once and wait, because the node needs two samples to compute rates.
        fetch(&mut console)?;
        std::thread::sleep(interval);
        let (overview, clients) = fetch(&mut console)?;
        return show(&mut out, overview, clients);
    }
    block_on(until_signal(async {
        loop {
            let (overview, clients) = fetch(&mut console)?;
            out.raw(CLEAR_SCREEN.as_bytes())?;
            show(&mut out, overview, clients)?;
            out.flush()?;
            tokio::time::sleep(interval).await;
        }
    }))?
}

/// Fetches the overview and the busiest clients as JSON. The clients are `None` if they cannot be listed.
fn fetch(console: &mut Admin) -> Outcome<(Value, Option<Vec<Value>>)> {
    let overview = console.view("overview")?;
    // Ignore a failure: unlike the overview, the client list needs the Describe permission on the cluster.
    let clients = console.view(&format!("clients?limit={CLIENTS_MAX}")).ok();
    let clients = clients.and_then(|page| from_value::<Page<Value>>(page).ok());
    Ok((overview, clients.map(|page| page.rows)))
}

fn show(out: &mut Out, mut overview: Value, clients: Option<Vec<Value>>) -> Outcome {
    if out.format == Format::Table {
        let invalid = |_| Failure::Failed("the server is not an Ottla console".to_owned());
        let clients: Option<Vec<Client>> = from_value(clients.into()).map_err(invalid)?;
        let overview = from_value(overview).map_err(invalid)?;
        return out.text(&text(&overview, &clients.unwrap_or_default()));
    }
    // Print the node's own JSON, so that JSON and YAML keep all its fields, whichever release it runs.
    if let Some(fields) = overview.as_object_mut() {
        fields.insert("clients".to_owned(), clients.into());
    }
    out.report(&overview, String::new)
}

fn text(overview: &Overview, clients: &[Client]) -> String {
    let mut text = format!(
        "Cluster {}: {} brokers, {} topics, {} groups. In {}, {} records/s; out {}\n\n",
        overview.cluster,
        overview.brokers,
        overview.topics,
        overview.groups,
        rate(overview.traffic.bytes_in),
        number(overview.traffic.records_in),
        rate(overview.traffic.bytes_out),
    );
    for issue in &overview.health_issues {
        let sign = if issue.critical { 'X' } else { '!' };
        text.push_str(&format!("{sign} {}\n", escape(&issue.message)));
    }
    let nodes = overview.nodes.iter().map(|node| {
        json!({
            "node": node.id, "state": node.state, "leads": node.leader_count,
            "cpu": node.cpu.map(|cpu| format!("{:.1} %", cpu * 100.0)),
            "requests/s": number(node.request_rate),
            "memory": node.process.as_ref().map(|process| size(process.resident_bytes as f64)),
        })
    });
    let topics = overview.busiest.iter().map(|topic| {
        json!({
            "topic": topic.name, "records/s": number(topic.traffic.records_in),
            "in": rate(topic.traffic.bytes_in), "out": rate(topic.traffic.bytes_out),
        })
    });
    let groups = (overview.lagging_groups.iter())
        .map(|group| json!({"group": group.id, "state": group.state, "behind": group.lag}));
    // Swap sent and received: the node counts from the broker's side, and the table shows the client's.
    let clients = clients.iter().map(|Client { connection, error, .. }| {
        json!({
            "client": connection.client_id, "address": connection.address,
            "sent": size(connection.received as f64), "received": size(connection.sent as f64),
            "refused": error,
        })
    });
    for (columns, rows) in [
        (&["node", "state", "leads", "cpu", "requests/s", "memory"][..], nodes.collect::<Vec<_>>()),
        (&["topic", "records/s", "in", "out"], topics.collect()),
        (&["group", "state", "behind"], groups.collect()),
        (&["client", "address", "sent", "received", "refused"], clients.collect()),
    ] {
        if !rows.is_empty() {
            text.push('\n');
            text.push_str(&table(columns, &rows));
        }
    }
    text
}

fn number(value: Option<f64>) -> String {
    value.map_or_else(|| "-".to_owned(), |number| format!("{number:.0}"))
}

fn rate(bytes: Option<f64>) -> String {
    format!("{}/s", bytes.map_or_else(|| "-".to_owned(), size))
}

fn size(mut number: f64) -> String {
    for unit in ["B", "KiB", "MiB", "GiB"] {
        if number < 1024.0 {
            return format!("{number:.0} {unit}");
        }
        number /= 1024.0;
    }
    format!("{number:.1} TiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overview_with_missing_fields_is_shown_in_tables() {
        let snapshot = json!({
            "cluster": "c", "brokers": 1, "topics": 2, "groups": 1,
            "traffic": {"bytes_in": 2048.0, "records_in": 9.6, "bytes_out": null},
            "marks": [{"grave": true, "sentence": "the disk is full"}],
            "behind": [{"id": "g", "state": "Stable", "lag": 7}],
        });
        let text = text(&from_value(snapshot).unwrap(), &[]);
        for want in
            ["In 2 KiB/s, 10 records/s; out -/s", "X the disk is full", "g      Stable    7"]
        {
            assert!(text.contains(want), "{want}: {text}");
        }
    }
}
