//! Builds a follower's ListOffsets requests, and reads the responses.

use std::collections::BTreeMap;

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, Offset};
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use ottla_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ottla_protocol::private_tags::{PrivateField, ReleasedEnd};

use super::assignment::Assignment;
use crate::partition::Partition;

/// A ListOffsets version that every Kafka 4 broker supports.
pub(super) const LIST_OFFSETS_VERSION: i16 = 9;

/// The ListOffsets timestamps that select the latest and the earliest offset.
pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;

/// The results of a response by topic and partition; empty if the request failed.
pub(super) struct ListedOffsets(BTreeMap<(ByteString, i32), ListOffsetsPartitionResponse>);

impl ListedOffsets {
    pub(super) fn new(response: Option<ListOffsetsResponse>) -> Self {
        let topics = response.into_iter().flat_map(|response| response.topics);
        let results = topics.flat_map(|topic| {
            let partitions = topic.partitions.into_iter();
            partitions.map(move |result| ((topic.name.clone(), result.partition_index), result))
        });
        Self(results.collect())
    }

    /// Returns the partition's offset, or the cause of the failure.
    pub(super) fn offset(&self, partition: &Partition) -> Result<Offset, String> {
        let result = self.get(partition).ok_or("no response")?;
        check_code(result.error_code)?;
        Ok(Offset(result.offset))
    }

    /// Returns the offset from which remote storage may hold retained records, if damage may have raised the leader's log
    /// start offset above it. A follower that adopts that log start offset must not delete them.
    pub(super) fn released_end(&self, partition: &Partition) -> Option<Offset> {
        let ReleasedEnd(end) = ReleasedEnd::read(&self.get(partition)?.unknown_tagged_fields)?;
        Some(end)
    }

    fn get(&self, partition: &Partition) -> Option<&ListOffsetsPartitionResponse> {
        self.0.get(&(partition.name.topic.clone(), partition.name.index.0))
    }
}

/// Builds the follower `from`'s request for one offset of each partition.
pub(super) fn list_offsets<'a>(
    from: BrokerId,
    partitions: impl IntoIterator<Item = (Assignment, &'a Partition)>,
    timestamp: i64,
) -> ListOffsetsRequest {
    let mut topics: BTreeMap<ByteString, Vec<_>> = BTreeMap::new();
    for (assignment, partition) in partitions {
        topics.entry(partition.name.topic.clone()).or_default().push(ListOffsetsPartition {
            partition_index: assignment.key.index.0,
            current_leader_epoch: assignment.leader_epoch.0,
            timestamp,
            ..ListOffsetsPartition::default()
        });
    }
    let topic =
        |(name, partitions)| ListOffsetsTopic { name, partitions, ..ListOffsetsTopic::default() };
    let topics = topics.into_iter().map(topic).collect();
    ListOffsetsRequest { replica_id: from.0, topics, ..ListOffsetsRequest::default() }
}

/// Converts a response's error code to a message.
pub(super) fn check_code(code: i16) -> Result<(), String> {
    match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => Ok(()),
        Some(error) => Err(error.to_string()),
        None => Err(format!("error code {code}")),
    }
}
