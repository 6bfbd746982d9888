//! The local and remote sizes of tiered partitions (KIP-405).

use std::collections::BTreeMap;

use ottla_protocol::messages::DescribeLogDirsRequest;
use ottla_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use ottla_protocol::messages::describe_log_dirs_response::DescribeLogDirsPartition;
use ottla_protocol::private_tags::{PrivateField, RemoteStatus};

use super::health::TAGGED_FIELDS_FROM;
use super::log_dirs::logs_in;
use crate::failure::{Outcome, check};
use crate::partition::index_entries;
use crate::{Cluster, TopicPartition};

/// A partition's size in each tier.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tiers {
    /// The size of the broker's local log.
    pub local_bytes: u64,
    /// The leader's view, up to `remote.log.manager.task.interval.ms` old. It is `None` from Apache Kafka, from a follower,
    /// and from a leader that is loading the remote log metadata.
    pub remote: Option<RemoteStatus>,
}

impl Cluster {
    /// Returns the sizes of partitions on their leader. Omits those that are in none of its online directories.
    /// Needs Describe on the cluster.
    pub async fn describe_tiers(
        &mut self,
        leader: i32,
        partitions: &[TopicPartition],
    ) -> Outcome<BTreeMap<TopicPartition, Tiers>> {
        let topic =
            |topic, partitions| DescribableLogDirTopic { topic, partitions, ..Default::default() };
        let topics = Some(index_entries(partitions, topic));
        let mut request = DescribeLogDirsRequest { topics, ..Default::default() };
        let version = self.node(leader).await?.version::<DescribeLogDirsRequest>(i16::MAX)?;
        if version >= TAGGED_FIELDS_FROM {
            RemoteStatus::attach_empty(&mut request.unknown_tagged_fields);
        }
        let response = self.call_broker(leader, &request, i16::MAX).await?;
        check(format_args!("log directories of broker {leader}"), response.error_code, None)?;
        let logs = response.results.iter().flat_map(logs_in).filter(|(_, log)| !log.is_future_key);
        Ok(logs.map(|(partition, log)| (partition, tiers_of(log))).collect())
    }
}

fn tiers_of(log: &DescribeLogDirsPartition) -> Tiers {
    let remote = RemoteStatus::read(&log.unknown_tagged_fields);
    Tiers { local_bytes: u64::try_from(log.partition_size).unwrap_or(0), remote }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::codec::UnknownTaggedField;

    use super::*;

    #[test]
    fn a_missing_or_truncated_status_is_unknown_and_a_longer_one_is_read() {
        let data = [7_i64, -1, 3, 4, 5, 6, 99].map(i64::to_be_bytes).concat();
        let status = RemoteStatus {
            local_start_offset: 7,
            highest_remote_offset: -1,
            bytes: 3,
            segments: 4,
            copy_lag_bytes: 5,
            copy_lag_segments: 6,
        };
        for len in 0..=data.len() {
            let mut log = DescribeLogDirsPartition::default();
            log.unknown_tagged_fields.push(UnknownTaggedField {
                tag: RemoteStatus::TAG,
                data: data[..len].to_vec().into(),
            });
            assert_eq!(tiers_of(&log).remote, (len >= 48).then_some(status), "{len} bytes");
        }
        let from_kafka = DescribeLogDirsPartition { partition_size: 9, ..Default::default() };
        assert_eq!(tiers_of(&from_kafka), Tiers { local_bytes: 9, remote: None });
    }
}
