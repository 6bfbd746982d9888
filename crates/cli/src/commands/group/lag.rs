//! `ottla group lag`: shows the consumer lag, once or continuously.

use std::io::IsTerminal;
use std::time::Duration;

use serde_json::{Value, json};

use super::group_not_found;
use crate::client::Cluster;
use crate::client::admin::groups::Group;
use crate::client::admin::lag::PartitionLag;
use crate::failure::{Failure, Outcome};
use crate::io::output::{CLEAR_SCREEN, Format, Out, array, cell, table};
use crate::runtime::until_signal;

pub(crate) const EXAMPLES: &str = "\
Examples:
  ottla group lag                     # all groups
  ottla group lag audit --watch       # refresh every two seconds
  ottla group lag audit --max 1000    # exit code 1 if the lag exceeds 1000 records";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Group IDs; all groups by default
    #[arg(value_name = "GROUP")]
    groups: Vec<String>,
    /// Refresh until interrupted with Ctrl-C
    #[arg(short, long)]
    watch: bool,
    /// Refresh interval in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0, requires = "watch")]
    interval: f64,
    /// Fail if the lag of any group exceeds this number of records
    #[arg(long, value_name = "RECORDS", conflicts_with = "watch")]
    max: Option<i64>,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    if !args.watch {
        let values = fetch_lag(args, cluster).await?;
        out.report_each(&values, text)?;
        return check_max_lag(&values, args.max);
    }
    let every = Duration::try_from_secs_f64(args.interval).map_err(|_| {
        Failure::Usage(format!("--interval {} is not a valid duration", args.interval))
    })?;
    let screen = out.format == Format::Table && std::io::stdout().is_terminal();
    until_signal(async {
        loop {
            let values = fetch_lag(args, cluster).await?;
            if screen {
                out.raw(CLEAR_SCREEN.as_bytes())?;
            }
            out.report_each(&values, text)?;
            out.flush()?;
            tokio::time::sleep(every).await;
        }
    })
    .await
}

async fn fetch_lag(args: &Args, cluster: &mut Cluster) -> Outcome<Vec<Value>> {
    let named = !args.groups.is_empty();
    let groups = if named {
        args.groups.clone()
    } else {
        let all = cluster.list_groups().await?;
        all.iter().map(|group| group.group_id.to_string()).collect()
    };
    let mut values = Vec::new();
    for name in groups {
        let group = cluster.describe_any_group(&name).await?;
        let rows = cluster.describe_group_lag(&group).await?;
        if rows.is_empty() && group.state == "Dead" && named {
            return Err(group_not_found(&name));
        }
        values.push(value(&group, &rows));
    }
    Ok(values)
}

fn value(group: &Group, rows: &[PartitionLag]) -> Value {
    let partitions = rows.iter().map(|row| {
        json!({
            "topic": row.partition.topic,
            "partition": row.partition.partition,
            "committed": row.committed.as_ref().map(|committed| committed.offset),
            "end": row.end,
            "lag": row.lag(),
            "client_id": row.member.as_ref().map(|member| member.client_id.as_str()),
            "host": row.member.as_ref().map(|member| member.host.as_str()),
        })
    });
    json!({
        "group": group.id,
        "state": group.state,
        "lag": rows.iter().filter_map(PartitionLag::lag).sum::<i64>(),
        "partitions": partitions.collect::<Vec<_>>(),
    })
}

fn text(group: &Value) -> String {
    let member = |name| cell(group.get(name));
    let partitions = array(group, "partitions");
    let columns = ["topic", "partition", "committed", "end", "lag", "client_id", "host"];
    let head =
        format!("Group {}: {}, total lag {}\n", member("group"), member("state"), member("lag"));
    if partitions.is_empty() { head } else { head + "\n" + &table(&columns, partitions) }
}

fn check_max_lag(groups: &[Value], max: Option<i64>) -> Outcome {
    let Some(max) = max else { return Ok(()) };
    let lag = |group: &Value| group.get("lag").and_then(Value::as_i64).unwrap_or(0);
    let Some(group) = groups.iter().find(|group| lag(group) > max) else { return Ok(()) };
    let (name, lag) = (group["group"].as_str().unwrap_or_default(), lag(group));
    Err(Failure::Failed(format!(
        "group {name} has a lag of {lag} records, above the maximum of {max}"
    )))
}
