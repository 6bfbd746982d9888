//! A conditional Produce request, with which the schema registry fences its writers.

use crate::ErrorCode;
use crate::codec::UnknownTaggedField;
use crate::ids::{LeaderEpoch, Offset};
use crate::messages::ProduceRequest;
use crate::messages::produce_request::PartitionProduceData;
use crate::private_tags::APPEND_CONDITION;

/// Means `acks=all`. A broker that would ignore the condition rejects this value.
pub const CONDITIONAL_ACKS: i16 = -20_311;
/// The error if the log does not end at the expected offset.
pub const CONDITION_FAILED: ErrorCode = ErrorCode::OffsetOutOfRange;

/// The state in which the leader must be to append a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendCondition {
    /// Within one leader epoch, an offset always names the same record.
    pub leader_epoch: LeaderEpoch,
    /// The offset that the batch must get.
    pub log_end: Offset,
}

impl AppendCondition {
    /// Adds the condition to a partition's entry.
    pub fn attach(self, entry: &mut PartitionProduceData) {
        let data = [&self.leader_epoch.0.to_be_bytes()[..], &self.log_end.0.to_be_bytes()].concat();
        entry
            .unknown_tagged_fields
            .push(UnknownTaggedField { tag: APPEND_CONDITION, data: data.into() });
    }

    /// The condition of a partition's entry.
    pub fn of(entry: &PartitionProduceData) -> Option<Self> {
        let field = entry
            .unknown_tagged_fields
            .as_slice()
            .iter()
            .find(|field| field.tag == APPEND_CONDITION)?;
        let (epoch, end) = field.data.split_first_chunk()?;
        Some(Self {
            leader_epoch: LeaderEpoch(i32::from_be_bytes(*epoch)),
            log_end: Offset(i64::from_be_bytes(end.try_into().ok()?)),
        })
    }
}

/// Whether a request has [`CONDITIONAL_ACKS`], and a valid condition for each partition.
pub fn is_conditional(request: &ProduceRequest) -> bool {
    let mut entries = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    request.acks == CONDITIONAL_ACKS && entries.all(|entry| AppendCondition::of(entry).is_some())
}
