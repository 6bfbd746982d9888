//! The steps of `kafka-reassign-partitions` that query or change the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::ErrorCode;
use tokio::time::Instant;

use super::plan::Directories;
use crate::client::admin::log_dirs::Replica;
use crate::client::admin::reassignments::Assignment;
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome, check};
use crate::io::output::Out;
use crate::kafka_tools::error::message_of;
use crate::kafka_tools::join;

/// The delay before retrying a move of a replica that the broker does not have yet.
const PAUSE: Duration = Duration::from_millis(100);

/// Starts reassignments, or cancels those whose target is `None`. Returns the error messages.
pub(super) async fn assign(
    cluster: &mut Cluster,
    wanted: &BTreeMap<TopicPartition, Option<Vec<i32>>>,
    may_change_factor: bool,
) -> Outcome<Vec<String>> {
    let rejected = match cluster.alter_partition_reassignments(wanted, may_change_factor).await {
        Err(Failure::Refused(error)) => wanted
            .keys()
            .map(|partition| (partition.clone(), Failure::Refused(error.clone())))
            .collect(),
        rejected => rejected?,
    };
    let line = |(partition, failure): &(_, _)| format!("{partition}: {}", message_of(failure));
    Ok(rejected.iter().map(line).collect())
}

/// The current replicas of the topics' partitions. Unknown topics are omitted.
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

/// Starts log directory moves, retrying while a broker has not yet created a newly assigned replica.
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
            // Kafka's message also ends with a space.
            out.line(&format!(
                "Successfully started moving log directory to {directory} for replica {partition} with \
                 broker {broker} "
            ))?;
        }
        wanted = waiting;
        if wanted.is_empty() {
            break;
        }
        if Instant::now() >= end {
            let s = if wanted.len() == 1 { "" } else { "s" };
            return Err(Failure::Failed(format!(
                "Timed out before log directory move{s} could be started for: {}",
                join(wanted.keys())
            )));
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}
