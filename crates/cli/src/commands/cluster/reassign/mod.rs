//! `ottla cluster drain` and `ottla cluster balance`: reassign replicas, a few partitions at a time.
//!
//! Each step is planned from the cluster's current state, so the command can be interrupted and run again,
//! and it continues when a broker fails. `kafka-reassign-partitions --list` shows the same reassignments.

mod plan;
mod throttle;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;

use self::plan::{Layout, Move, Placement};
use self::throttle::AdaptiveThrottle;
use crate::client::admin::cluster::EndpointType;
use crate::client::admin::log_dirs::logs_in;
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome};
use crate::io::output::{Format, Out, show_bytes};
use crate::runtime::until_signal;

pub(super) const EXAMPLES: &str = "\
Without --execute, the command only shows the plan. With --execute, it reassigns a few partitions
at a time and returns when all are complete. If it is interrupted or fails, run it again to resume.
`ottla cluster balance` also moves replicas back to a drained broker.

Examples:
  ottla cluster drain 3 --execute --rate 50000000
  ottla cluster balance";

/// The interval between polls of ongoing reassignments.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Run the reassignment instead of only showing the plan
    #[arg(long)]
    execute: bool,
    /// Number of partitions to reassign concurrently
    #[arg(long, value_name = "NUMBER", default_value_t = 5)]
    at_a_time: usize,
    /// Replication throttle per broker in bytes per second; by default, the rate adapts to keep the
    /// brokers responsive
    #[arg(long, value_name = "BYTES", requires = "execute")]
    rate: Option<i64>,
}

/// The target state of a reassignment.
#[derive(Debug, Clone, Copy)]
pub(super) enum Goal {
    /// This broker holds no replicas.
    Drained(i32),
    /// All brokers hold about the same amount of data.
    Balanced,
}

pub(super) async fn run(goal: Goal, args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let moves = plan(goal, &current_layout(cluster).await?)?;
    show(&moves, out)?;
    if moves.is_empty() {
        return out.note("No partitions need to be reassigned.");
    }
    if !args.execute {
        return out.note("\nNothing was reassigned: add --execute to apply this plan.");
    }
    let mut topics = BTreeSet::new();
    let moved = until_signal(execute_plan(goal, args, cluster, out, &mut topics)).await;
    if moved.is_err() {
        // Drop the connections: an interrupted request may have left a partly read response on one.
        cluster.disconnect();
    }
    if !topics.is_empty() {
        let brokers = cluster.clear_broker_throttles().await;
        brokers.and(cluster.clear_topic_throttles(&Vec::from_iter(topics)).await)?;
    }
    moved?;
    out.note("Done.")
}

/// Reassigns partitions in small batches until the goal is reached.
async fn execute_plan(
    goal: Goal,
    args: &Args,
    cluster: &mut Cluster,
    out: &mut Out,
    topics: &mut BTreeSet<String>,
) -> Outcome {
    let mut throttle: Option<AdaptiveThrottle> = None;
    loop {
        let layout = current_layout(cluster).await?;
        let ongoing = cluster.list_partition_reassignments().await?;
        // Cancel reassignments to brokers that are down; a later step plans those partitions again.
        let is_lost = |id: &i32| !layout.brokers.contains_key(id);
        let lost = ongoing.iter().filter(|(_, one)| one.adding.iter().any(is_lost));
        let lost: BTreeMap<_, _> = lost.map(|(partition, _)| (partition.clone(), None)).collect();
        if !lost.is_empty() {
            first_rejection(cluster.alter_partition_reassignments(&lost, true).await?)?;
            continue;
        }
        if !ongoing.is_empty() {
            tokio::time::sleep(PAUSE).await;
            let moving: Vec<_> = ongoing.into_keys().collect();
            if let Some(throttle) = &mut throttle
                && let Some(rate) = throttle.next(cluster, &moving).await?
            {
                cluster.set_throttle_rate(layout.brokers.into_keys(), rate).await?;
            }
            continue;
        }
        let moves = plan(goal, &layout)?;
        if moves.is_empty() {
            return Ok(());
        }
        let mut wanted: BTreeMap<TopicPartition, Vec<i32>> = BTreeMap::new();
        for one in &moves {
            let now =
                layout.partitions.get(&one.partition).map(|placement| placement.replicas.clone());
            if wanted.len() >= args.at_a_time.max(1) && !wanted.contains_key(&one.partition) {
                break;
            }
            let replicas = wanted.entry(one.partition.clone()).or_insert(now.unwrap_or_default());
            for id in replicas.iter_mut().filter(|id| **id == one.from) {
                *id = one.to;
            }
        }
        out.note(&format!("Reassigning {} of {} partitions.", wanted.len(), moves.len()))?;
        let moving: Vec<_> = wanted.keys().cloned().collect();
        let rate = match (args.rate, &throttle) {
            (Some(rate), _) => rate,
            (None, Some(throttle)) => throttle.rate,
            (None, None) => throttle.insert(AdaptiveThrottle::new(cluster, &moving).await?).rate,
        };
        let current = wanted.keys().filter_map(|partition| {
            let placement = layout.partitions.get(partition)?;
            Some((partition.clone(), placement.replicas.clone()))
        });
        topics.extend(wanted.keys().map(|partition| partition.topic.clone()));
        cluster.set_replication_throttles(&ongoing, &wanted, &current.collect(), rate).await?;
        let wanted = wanted.into_iter().map(|(partition, ids)| (partition, Some(ids))).collect();
        first_rejection(cluster.alter_partition_reassignments(&wanted, false).await?)?;
    }
}

fn first_rejection(all: Vec<(TopicPartition, Failure)>) -> Outcome {
    all.into_iter().next().map_or(Ok(()), |(_, failure)| Err(failure))
}

fn plan(goal: Goal, layout: &Layout) -> Outcome<Vec<Move>> {
    match goal {
        Goal::Balanced => Ok(layout.clone().balance()),
        Goal::Drained(node) => layout.clone().drain(node).map_err(|partition| {
            let replicas = layout.partitions.get(&partition).map_or(0, |p| p.replicas.len());
            Failure::Failed(format!(
                "{partition} has {replicas} replicas, and too few brokers would remain without \
                 node {node}; add a broker first, or lower the replication factor with `ottla \
                 kafka-reassign-partitions`"
            ))
        }),
    }
}

fn show(moves: &[Move], out: &mut Out) -> Outcome {
    let is_table = out.format == Format::Table;
    if moves.is_empty() && is_table {
        return Ok(());
    }
    let rows = moves.iter().map(|one| {
        let bytes = if is_table { json!(show_bytes(one.bytes)) } else { json!(one.bytes) };
        json!({
            "topic": one.partition.topic, "partition": one.partition.partition,
            "from": one.from, "to": one.to, "bytes": bytes,
        })
    });
    out.rows(&["topic", "partition", "from", "to", "bytes"], rows.collect())
}

/// Fetches the current replica placement and sizes.
async fn current_layout(cluster: &mut Cluster) -> Outcome<Layout> {
    let topics = cluster.all_topics().await?;
    let response = cluster.describe_cluster(EndpointType::Broker, false).await?;
    let mut layout = Layout::default();
    let mut sizes: BTreeMap<TopicPartition, u64> = BTreeMap::new();
    for broker in response.brokers.iter().filter(|broker| !broker.is_fenced) {
        // Leave out a broker that does not respond, so that no replicas are moved to it.
        let Ok(response) = cluster.describe_log_dirs(broker.broker_id, None).await else {
            continue;
        };
        layout.brokers.insert(broker.broker_id, broker.rack.as_ref().map(ToString::to_string));
        let logs = response.results.iter().flat_map(logs_in);
        for (partition, log) in logs.filter(|(_, log)| !log.is_future_key) {
            let size = sizes.entry(partition).or_default();
            *size = (*size).max(u64::try_from(log.partition_size).unwrap_or(0));
        }
    }
    for topic in topics {
        let name = topic.name.as_deref().unwrap_or_default();
        for part in topic.partitions {
            let partition = TopicPartition::new(name, part.partition_index);
            let bytes = sizes.get(&partition).copied().unwrap_or(0);
            layout.partitions.insert(partition, Placement { replicas: part.replica_nodes, bytes });
        }
    }
    Ok(layout)
}
