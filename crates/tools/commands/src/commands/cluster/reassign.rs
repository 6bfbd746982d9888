//! `ottla cluster drain` and `ottla cluster balance`: show the plan of a reassignment, and run it.

use std::collections::BTreeSet;

use ottla_metadata::planner::{Change, Goal, Layout};
use serde_json::{Value, json};

use crate::client::Cluster;
use crate::failure::{Failure, Outcome};
use crate::io::output::{Format, Out, show_bytes};
use crate::shared::messages::{list, say};
use crate::shared::reassign::{
    Job, Options, View, check_permissions, execute, is_reorder, warn_of_records,
};

pub(super) const EXAMPLES: &str = "\
Without --execute, the command only shows the plan. With --execute, it reassigns a few partitions
at a time, and exits with 0 only when it has verified the result. An interrupt cancels the moves in
progress and restores the throttles; run the command again to resume. A drained broker stays
cordoned until `ottla cluster uncordon`.

Examples:
  ottla cluster drain 3 --execute --rate 50000000
  ottla cluster balance";

const COLUMNS: [&str; 7] = ["topic", "partition", "from", "to", "bytes", "kind", "new_replicas"];

#[derive(Debug, clap::Args)]
#[command(mut_arg("rate", |rate| rate.requires("execute")))]
pub(super) struct Args {
    /// Run the reassignment instead of only showing the plan
    #[arg(long)]
    execute: bool,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(goal: Goal, args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let job = Job { goal, options: args.options.clone(), wait: None, may_decrease: false };
    let view = View::take(cluster, &job).await?;
    if let Goal::Drain(brokers) = &job.goal {
        check_known(brokers, &view.layout)?;
    }
    let review = job.review(&view);
    // A failure to print the plan must neither stop the reassignment nor hide a failed check.
    let shown = show(&review.changes, out).and_then(|()| out.flush());
    if args.execute {
        execute(&job, cluster, out).await?;
        let is_idle = review.changes.is_empty() && review.awaited.is_empty();
        say(out, if is_idle { "No partitions need to be reassigned." } else { "Done." });
        return Ok(());
    }
    review.report(&view)?;
    check_permissions(&job, &review.changes, cluster).await?;
    warn_of_records(cluster).await;
    shown?;
    out.note(&match (review.changes.len(), review.awaited.len()) {
        (0, 0) => "No partitions need to be reassigned.".to_owned(),
        (0, ongoing) => format!("{ongoing} reassignment(s) in progress must complete first."),
        _ => "\nNothing was reassigned: add --execute to apply this plan.".to_owned(),
    })
}

/// Rejects a broker that is neither registered nor assigned any replica.
fn check_known(brokers: &BTreeSet<i32>, layout: &Layout) -> Outcome {
    let is_assigned = |id| layout.partitions.iter().any(|one| one.replicas.contains(id));
    match brokers.iter().find(|id| !layout.brokers.contains_key(id) && !is_assigned(id)) {
        Some(id) => Err(Failure::NotFound(format!(
            "broker {id} does not exist; known brokers: {}",
            list(layout.brokers.keys())
        ))),
        None => Ok(()),
    }
}

fn show(changes: &[Change], out: &mut Out) -> Outcome {
    let is_table = out.format == Format::Table;
    if changes.is_empty() && is_table {
        return Ok(());
    }
    out.rows(&COLUMNS, changes.iter().flat_map(|change| rows(change, is_table)).collect())
}

/// One row per moved replica, or one for the preferred leader or its successor if no replica moves.
fn rows(change: &Change, is_table: bool) -> Vec<Value> {
    let row = |kind: &str, from: Option<i32>, to: Option<i32>, bytes: u64| {
        let bytes = if is_table { json!(show_bytes(bytes)) } else { json!(bytes) };
        json!({
            "topic": &*change.topic, "partition": change.index, "from": from, "to": to,
            "bytes": bytes, "kind": kind, "replicas": change.from, "new_replicas": change.to,
        })
    };
    if is_reorder(change) {
        let (kind, at) = if change.changes_leader() { ("leader", 0) } else { ("failover", 1) };
        return vec![row(kind, change.from.get(at).copied(), change.to.get(at).copied(), 0)];
    }
    let moves = change.removing().zip(change.adding());
    moves.map(|(from, to)| row("replica", Some(from), Some(to), change.bytes)).collect()
}
