//! `ottla top`: what the console shows first, in a terminal.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args as ClapArgs;
use serde_json::{Value, json};

use super::admin_listener::Admin;
use crate::client::text::escape;
use crate::failure::{Failure, Outcome};
use crate::io::output::{Format, Out, table};
use crate::runtime::{block_on, until_signal};

pub(crate) const EXAMPLES: &str =
    "Reads cluster-wide metrics from the console of one node. If the node requires authentication,
provide a user and password with --client-config, or set OTTLA_CONSOLE_TOKEN to the token from the
console link in the node's log.

Examples:
  ottla top
  ottla top --admin 127.0.0.1:9645
  ottla top --once -o json";

const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";
/// Clients that are shown.
const CLIENTS: usize = 5;

#[derive(Debug, ClapArgs)]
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
    let every = Duration::try_from_secs_f64(args.interval).map_err(|_| {
        Failure::Usage(format!("--interval {} is not a valid duration", args.interval))
    })?;
    let settings = args.client_config.as_deref().filter(|path| !path.as_os_str().is_empty());
    let mut console = Admin::new(&args.admin, settings)?;
    let mut out = Out::new(args.output);
    let screen = args.output == Format::Table && std::io::stdout().is_terminal();
    if args.once || !screen {
        // Rates are made of two looks.
        look(&mut console)?;
        std::thread::sleep(every);
        return show(&mut out, &look(&mut console)?);
    }
    block_on(until_signal(async {
        loop {
            let seen = look(&mut console)?;
            out.raw(CLEAR_SCREEN.as_bytes())?;
            show(&mut out, &seen)?;
            out.flush()?;
            tokio::time::sleep(every).await;
        }
    }))?
}

fn look(console: &mut Admin) -> Outcome<Value> {
    let mut seen = console.view("overview")?;
    // Who may not see the cluster sees the topics all the same.
    let clients = console.view(&format!("clients?limit={CLIENTS}"));
    let clients = clients
        .map_or(Value::Null, |mut page| page.get_mut("rows").map_or(Value::Null, Value::take));
    if let Some(members) = seen.as_object_mut() {
        members.insert("clients".to_owned(), clients);
    }
    Ok(seen)
}

fn show(out: &mut Out, seen: &Value) -> Outcome {
    out.report(seen, || text(seen))
}

fn text(seen: &Value) -> String {
    let list = |name: &str| seen.get(name).and_then(Value::as_array).cloned().unwrap_or_default();
    let traffic = at(seen, "/traffic");
    let mut text = format!(
        "Cluster {}: {} brokers, {} topics, {} groups. In {}, {} records/s; out {}\n\n",
        at(seen, "/cluster").as_str().unwrap_or_default(),
        at(seen, "/brokers"),
        at(seen, "/topics"),
        at(seen, "/groups"),
        rate(at(traffic, "/bytes_in")),
        number(at(traffic, "/records_in")),
        rate(at(traffic, "/bytes_out")),
    );
    for mark in list("marks") {
        let sign = if at(&mark, "/grave") == &Value::Bool(true) { 'X' } else { '!' };
        let sentence = escape(at(&mark, "/sentence").as_str().unwrap_or_default());
        text.push_str(&format!("{sign} {sentence}\n"));
    }
    let nodes = list("nodes").into_iter().map(|node| {
        let cpu = at(&node, "/cpu").as_f64().map(|cpu| format!("{:.1} %", cpu * 100.0));
        json!({
            "node": at(&node, "/id"), "state": at(&node, "/state"), "leads": at(&node, "/leads"), "cpu": cpu,
            "requests/s": number(at(&node, "/requests")),
            "memory": size(at(&node, "/process/resident_bytes")),
        })
    });
    let topics = list("busiest").into_iter().map(|topic| {
        json!({
            "topic": at(&topic, "/name"), "records/s": number(at(&topic, "/records_in")),
            "in": rate(at(&topic, "/bytes_in")), "out": rate(at(&topic, "/bytes_out")),
        })
    });
    let groups = list("behind").into_iter().map(
        |group| json!({"group": at(&group, "/id"), "state": at(&group, "/state"), "behind": at(&group, "/lag")}),
    );
    let clients = list("clients").into_iter().map(|client| {
        json!({
            "client": at(&client, "/client_id"), "address": at(&client, "/address"),
            "sent": size(at(&client, "/received")), "received": size(at(&client, "/sent")),
            "refused": at(&client, "/error"),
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

/// A member, which may be missing.
fn at<'a>(value: &'a Value, path: &str) -> &'a Value {
    value.pointer(path).unwrap_or(&Value::Null)
}

fn number(value: &Value) -> String {
    value.as_f64().map_or_else(|| "-".to_owned(), |number| format!("{number:.0}"))
}

fn rate(value: &Value) -> String {
    format!("{}/s", size(value))
}

/// Bytes for people.
fn size(value: &Value) -> String {
    let Some(mut number) = value.as_f64() else { return "-".to_owned() };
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
    fn what_a_node_tells_is_shown_in_tables() {
        let seen = json!({
            "cluster": "c", "brokers": 1, "topics": 2, "groups": 1,
            "traffic": {"bytes_in": 2048.0, "records_in": 9.6, "bytes_out": null},
            "marks": [{"grave": true, "sentence": "the disk is full"}],
            "behind": [{"id": "g", "state": "Stable", "lag": 7}],
        });
        let text = text(&seen);
        for want in
            ["In 2 KiB/s, 10 records/s; out -/s", "X the disk is full", "g      Stable    7"]
        {
            assert!(text.contains(want), "{want}: {text}");
        }
    }
}
