//! `GET reassignments`: the ongoing partition reassignments, and how much of each has been copied.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::http::StatusCode;
use ottla_client::admin::log_dirs::logs_in;
use ottla_client::admin::reassignments::PartitionReassignment;
use ottla_client::{Cluster as Kafka, TopicPartition};
use ottla_protocol::ids::{BrokerId, PartitionIndex};
use ottla_security::{Operation, Resource};
use tokio::time::{Instant, timeout, timeout_at};

use super::{Context, Handled, VIEW_TIMEOUT};
use crate::admin_api::{Reassignment, Reassignments};
use crate::error::ApiError;

/// The time limit for the sizes from all brokers together.
const SIZES_TIMEOUT: Duration = Duration::from_secs(12);

/// The size of each replica, by broker. A broker that did not respond is absent.
type Sizes = BTreeMap<i32, BTreeMap<TopicPartition, u64>>;

pub(super) async fn list(ctx: Context<'_>) -> Handled<Reassignments> {
    ctx.check(Operation::Describe, Resource::Cluster)?;
    let mut kafka = ctx.kafka().await?;
    let ongoing = timeout(VIEW_TIMEOUT, kafka.list_partition_reassignments()).await;
    let ongoing = ongoing.map_err(|_| {
        let message = "failed to list the reassignments: no active controller responded";
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)
    })??;
    let image = ctx.console.cluster.broker.image();
    let leader = |partition: &TopicPartition| {
        let topic = image.topic(&partition.topic)?;
        Some(topic.partition(PartitionIndex(partition.partition))?.leader()?.0)
    };
    let mut wanted: BTreeMap<i32, BTreeSet<&TopicPartition>> = BTreeMap::new();
    for (partition, reassignment) in &ongoing {
        for broker in reassignment.adding.iter().copied().chain(leader(partition)) {
            wanted.entry(broker).or_default().insert(partition);
        }
    }
    let sizes = replica_sizes(&mut kafka, &wanted).await;
    let is_unreachable = |id: &i32| {
        !image.is_alive(BrokerId(*id)) || (wanted.contains_key(id) && !sizes.contains_key(id))
    };
    let rows = ongoing.iter().map(|(partition, reassignment)| {
        let (copied_bytes, total_bytes) =
            progress(partition, reassignment, leader(partition), &sizes);
        Reassignment {
            topic: partition.topic.clone(),
            partition: partition.partition,
            replicas: reassignment.replicas.clone(),
            adding: reassignment.adding.clone(),
            removing: reassignment.removing.clone(),
            copied_bytes,
            total_bytes,
            unreachable: reassignment.replicas.iter().copied().filter(is_unreachable).collect(),
        }
    });
    let mut rows: Vec<_> = rows.collect();
    let known: Vec<_> = rows.iter().filter_map(|r| r.copied_bytes.zip(r.total_bytes)).collect();
    let unknown = rows.len() - known.len();
    rows.retain(|row| ctx.matches_search(&[&row.topic]));
    Ok(Reassignments {
        page: ctx.page(rows, |row| row)?,
        copied_bytes: known.iter().map(|(copied, _)| copied).sum(),
        total_bytes: known.iter().map(|(_, total)| total).sum(),
        unknown,
    })
}

async fn replica_sizes(
    kafka: &mut Kafka,
    wanted: &BTreeMap<i32, BTreeSet<&TopicPartition>>,
) -> Sizes {
    let deadline = Instant::now() + SIZES_TIMEOUT;
    let mut sizes = Sizes::new();
    for (broker, partitions) in wanted {
        let partitions: Vec<_> = partitions.iter().copied().cloned().collect();
        let request = kafka.describe_log_dirs(*broker, Some(&partitions));
        match timeout_at(deadline.min(Instant::now() + VIEW_TIMEOUT), request).await {
            Ok(Ok(response)) if response.error_code == 0 => {
                let logs = response.results.iter().flat_map(logs_in);
                let logs = logs.filter(|(_, log)| !log.is_future_key);
                let logs = logs.map(|(at, log)| (at, log.partition_size.max(0).unsigned_abs()));
                sizes.insert(*broker, logs.collect());
            }
            _ => kafka.disconnect_broker(*broker),
        }
    }
    sizes
}

/// The copied and the total bytes of a reassignment.
fn progress(
    partition: &TopicPartition,
    reassignment: &PartitionReassignment,
    leader: Option<i32>,
    sizes: &Sizes,
) -> (Option<u64>, Option<u64>) {
    let Some(size) = leader.and_then(|leader| sizes.get(&leader)?.get(partition)) else {
        return (None, None);
    };
    // A broker that responds without the replica has not created it yet. A new replica can be larger than the
    // leader's, which compaction or retention has shrunk meanwhile.
    let copied = |broker| Some(sizes.get(broker)?.get(partition).map_or(0, |own| *own.min(size)));
    let total = size.saturating_mul(reassignment.adding.len() as u64);
    (reassignment.adding.iter().map(copied).sum(), Some(total))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_unknown_without_the_leader_or_a_new_replica() {
        let partition = TopicPartition::new("t", 0);
        let size = |bytes| BTreeMap::from([(partition.clone(), bytes)]);
        let sizes =
            Sizes::from([(1, size(100)), (2, size(30)), (3, size(120)), (4, BTreeMap::new())]);
        for (leader, adding, want) in [
            (Some(1), vec![2, 3, 4], (Some(130), Some(300))),
            (Some(1), vec![2, 9], (None, Some(200))),
            (Some(9), vec![2], (None, None)),
            (None, vec![2], (None, None)),
        ] {
            let reassignment = PartitionReassignment { adding, ..Default::default() };
            assert_eq!(
                progress(&partition, &reassignment, leader, &sizes),
                want,
                "{reassignment:?}"
            );
        }
    }
}
