//! What `kafka-reassign-partitions` asks of brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use ottla_protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};
use tokio::time::Instant;

use super::plan::{Assignment, Directories, Replica, join};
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
    let refused = cluster.reassign(wanted, may_change_factor).await?;
    let line = |(partition, failure): &(_, _)| format!("{partition}: {}", message_of(failure));
    Ok(refused.iter().map(line).collect())
}

/// The brokers that have the partitions of topics. Absent topics are left out.
pub(super) async fn assigned(cluster: &mut Cluster, topics: &[String]) -> Outcome<Assignment> {
    let answer = cluster.metadata(Some(topics)).await?;
    let mut found = Assignment::new();
    for topic in answer.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            continue;
        }
        check(format_args!("topic {name}"), topic.error_code, None)?;
        let partition = |part: &_| partition_of(name, part);
        found.extend(topic.partitions.iter().map(partition));
    }
    Ok(found)
}

fn partition_of(
    topic: &str,
    part: &ottla_protocol::messages::metadata_response::MetadataResponsePartition,
) -> (TopicPartition, Vec<i32>) {
    (TopicPartition::new(topic, part.partition_index), part.replica_nodes.clone())
}

/// The directories that a replica is in, and is being moved to.
#[derive(Debug, Default)]
pub(super) struct Place {
    pub(super) current: Option<String>,
    pub(super) future: Option<String>,
}

/// Where replicas are. Those of brokers that do not run are left out.
pub(super) async fn places(
    cluster: &mut Cluster,
    replicas: impl Iterator<Item = Replica>,
) -> Outcome<BTreeMap<Replica, Place>> {
    let running = |replica: &Replica| cluster.nodes.contains_key(&replica.broker);
    let mut places: BTreeMap<_, _> =
        replicas.filter(running).map(|replica| (replica, Place::default())).collect();
    let mut brokers: Vec<_> = places.keys().map(|replica| replica.broker).collect();
    brokers.dedup();
    for broker in brokers {
        let request = DescribeLogDirsRequest { topics: None, ..Default::default() };
        let answer = cluster.broker(broker, &request, i16::MAX).await?;
        check(format_args!("log directories of broker {broker}"), answer.error_code, None)?;
        for directory in &answer.results {
            for topic in &directory.topics {
                for part in &topic.partitions {
                    let partition = TopicPartition::new(&*topic.name, part.partition_index);
                    let Some(place) = places.get_mut(&Replica { broker, partition }) else {
                        continue;
                    };
                    let path = Some(directory.log_dir.to_string());
                    match part.is_future_key {
                        true => place.future = path,
                        false => place.current = path,
                    }
                }
            }
        }
    }
    Ok(places)
}

/// Starts to move replicas to other directories. A broker that has just been given a replica may not have
/// it yet, and is asked again.
pub(super) async fn move_replicas(
    cluster: &mut Cluster,
    mut wanted: Directories,
    (within, out): (Duration, &mut Out),
) -> Outcome {
    let end = Instant::now() + within;
    while !wanted.is_empty() {
        let mut waiting = Directories::new();
        for (replica, directory) in wanted {
            let code = move_replica(cluster, &replica, &directory).await?;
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

async fn move_replica(cluster: &mut Cluster, replica: &Replica, directory: &str) -> Outcome<i16> {
    let topic = AlterReplicaLogDirTopic {
        name: replica.partition.topic.as_str().into(),
        partitions: vec![replica.partition.partition],
        ..Default::default()
    };
    let directory =
        AlterReplicaLogDir { path: directory.into(), topics: vec![topic], ..Default::default() };
    let request = AlterReplicaLogDirsRequest { dirs: vec![directory], ..Default::default() };
    let answer = cluster.broker(replica.broker, &request, i16::MAX).await?;
    let mut parts = answer.results.iter().flat_map(|topic| &topic.partitions);
    Ok(parts.next().map_or(ErrorCode::UnknownServerError.code(), |part| part.error_code))
}
