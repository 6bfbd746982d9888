//! The log directories of brokers, and replica moves between them (KIP-113).

use std::collections::BTreeMap;
use std::fmt;

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use ottla_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use ottla_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult,
};
use ottla_protocol::messages::{
    AlterReplicaLogDirsRequest, DescribeLogDirsRequest, DescribeLogDirsResponse,
};

use crate::failure::{Outcome, check};
use crate::partition::index_entries;
use crate::{Cluster, TopicPartition};

/// A partition's replica on one broker. Sorts by broker first, as Kafka's tools list replicas.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Replica {
    /// The broker that hosts the replica.
    pub broker: i32,
    /// The replica's partition.
    pub partition: TopicPartition,
}

impl fmt::Display for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.partition, self.broker)
    }
}

/// The log directories of one replica.
#[derive(Debug, Default)]
pub struct ReplicaLogDirs {
    /// The directory of the current log; `None` if no online directory has it.
    pub current: Option<String>,
    /// The directory that the replica is being moved to.
    pub future: Option<String>,
}

/// Iterates over the current and future logs in a directory.
pub fn logs_in(
    directory: &DescribeLogDirsResult,
) -> impl Iterator<Item = (TopicPartition, &DescribeLogDirsPartition)> {
    directory.topics.iter().flat_map(|topic| {
        let logs = topic.partitions.iter();
        logs.map(|log| (TopicPartition::new(&*topic.name, log.partition_index), log))
    })
}

impl Cluster {
    /// Describes a broker's log directories, listing the given partitions or, if `None`, all partitions. The
    /// caller checks the error codes.
    pub async fn describe_log_dirs(
        &mut self,
        broker: i32,
        partitions: Option<&[TopicPartition]>,
    ) -> Outcome<DescribeLogDirsResponse> {
        let topic =
            |topic, partitions| DescribableLogDirTopic { topic, partitions, ..Default::default() };
        let topics = partitions.map(|partitions| index_entries(partitions, topic));
        self.call_broker(broker, &DescribeLogDirsRequest { topics, ..Default::default() }, i16::MAX)
            .await
    }

    /// Returns the log directories of replicas. Omits replicas on brokers that are not running.
    pub async fn describe_replica_log_dirs(
        &mut self,
        replicas: impl Iterator<Item = Replica>,
    ) -> Outcome<BTreeMap<Replica, ReplicaLogDirs>> {
        let replicas = replicas.filter(|replica| self.nodes.contains_key(&replica.broker));
        let mut found: BTreeMap<_, _> =
            replicas.map(|replica| (replica, ReplicaLogDirs::default())).collect();
        let mut brokers: Vec<_> = found.keys().map(|replica| replica.broker).collect();
        brokers.dedup();
        for broker in brokers {
            let response = self.describe_log_dirs(broker, None).await?;
            check(format_args!("log directories of broker {broker}"), response.error_code, None)?;
            for directory in &response.results {
                for (partition, log) in logs_in(directory) {
                    let Some(dirs) = found.get_mut(&Replica { broker, partition }) else {
                        continue;
                    };
                    let slot = if log.is_future_key { &mut dirs.future } else { &mut dirs.current };
                    *slot = Some(directory.log_dir.to_string());
                }
            }
        }
        Ok(found)
    }

    /// Starts moving a replica to another log directory. Returns the error code for the caller to check.
    pub async fn alter_replica_log_dir(&mut self, replica: &Replica, path: &str) -> Outcome<i16> {
        let topic = AlterReplicaLogDirTopic {
            name: replica.partition.topic.as_str().into(),
            partitions: vec![replica.partition.partition],
            ..Default::default()
        };
        let dir =
            AlterReplicaLogDir { path: path.into(), topics: vec![topic], ..Default::default() };
        let request = AlterReplicaLogDirsRequest { dirs: vec![dir], ..Default::default() };
        let response = self.call_broker(replica.broker, &request, i16::MAX).await?;
        let mut parts = response.results.iter().flat_map(|topic| &topic.partitions);
        Ok(parts.next().map_or(ErrorCode::UnknownServerError.code(), |part| part.error_code))
    }
}
