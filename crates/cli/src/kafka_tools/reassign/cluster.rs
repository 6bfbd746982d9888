//! The steps of `kafka-reassign-partitions` that query or change the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::ErrorCode;
use tokio::time::Instant;

use super::plan::{Directories, join};
use crate::client::admin::log_dirs::Replica;
use crate::client::admin::reassignments::Assignment;
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome, check};
use crate::io::output::Out;
use crate::kafka_tools::error::message_of;

/// The pause before a broker is asked again for a replica that it does not have yet.
const PAUSE: Duration = Duration::from_millis(100);

/// Moves partitions to other brokers, or, without any, back. Returns what was refused, and why.
pub(super) async fn assign(
    cluster: &mut Cluster,
    wanted: &BTreeMap<TopicPartition, Option<Vec<i32>>>,
    may_change_factor: bool,
) -> Outcome<Vec<String>> {
    let rejected = cluster.alter_partition_reassignments(wanted, may_change_factor).await?;
    let line = |(partition, failure): &(_, _)| format!("{partition}: {}", message_of(failure));
    Ok(rejected.iter().map(line).collect())
}

/// The brokers that have the partitions of topics. Absent topics are left out.
pub(super) async fn assigned(cluster: &mut Cluster, topics: &[String]) -> Outcome<Assignment> {
    let response = cluster.metadata(Some(topics)).await?;
    let mut found = Assignment::new();
    for topic in response.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            continue;
        }
        check(format_args!("topic {name}"), topic.error_code, None)?;
        let parts = topic.partitions.into_iter();
        found
            .extend(parts.map(|p| (TopicPartition::new(name, p.partition_index), p.replica_nodes)));
    }
    Ok(found)
}

/// Starts to move replicas to other directories. A broker that has just been given a replica may not have
/// it yet, and is asked again.
pub(super) async fn move_replicas(
    cluster: &mut Cluster,
    mut wanted: Directories,
    within: Duration,
    out: &mut Out,
) -> Outcome {
    let end = Instant::now() + within;
    while !wanted.is_empty() {
        let mut waiting = Directories::new();
        for (replica, directory) in wanted {
            let code = cluster.alter_replica_log_dir(&replica, &directory).await?;
            if code == ErrorCode::ReplicaNotAvailable.code() {
                waiting.insert(replica, directory);
                continue;
            }
            check("", code, None).map_err(|failure| {
                let why = message_of(&failure);
                Failure::Failed(format!("Failed to alter dir for {replica} to {directory}: {why}"))
            })?;
            let Replica { broker, partition } = replica;
            // Kafka's line ends in a blank, too.
            out.line(&format!(
                "Successfully started moving log directory to {directory} for replica {partition} with \
                 broker {broker} "
            ))?;
        }
        wanted = waiting;
        if !wanted.is_empty() && Instant::now() >= end {
            let s = if wanted.len() == 1 { "" } else { "s" };
            return Err(Failure::Failed(format!(
                "Timed out before log directory move{s} could be started for: {}",
                join(wanted.keys())
            )));
        }
        if !wanted.is_empty() {
            tokio::time::sleep(PAUSE).await;
        }
    }
    Ok(())
}
