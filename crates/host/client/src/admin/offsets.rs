//! The start and end offsets of partitions, and offsets by timestamp or leader epoch.

use std::collections::BTreeMap;
use std::time::Instant;

use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::messages::{
    ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest,
};

use crate::failure::{Failure, Outcome, check, failed, no_description};
use crate::partition::{first_missing, topic_entries};
use crate::retry::retry_at_leader;
use crate::{Cluster, RETRY_PAUSE, TopicPartition, is_retriable, is_retriable_at_leader};

/// Kafka's "debugging consumer" replica id, which may query followers and sees the log end offset.
const DEBUGGING_REPLICA_ID: i32 = -2;
const NO_LEADER: i16 = ottla_protocol::ErrorCode::LeaderNotAvailable as i16;

/// Which offset of a partition to look up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The end for consumers: the high watermark, or the last stable offset with `ReadCommitted`.
    Latest,
    /// The first record whose timestamp, in epoch milliseconds, is at least this.
    Time(i64),
}

impl OffsetSpec {
    const fn timestamp(self) -> i64 {
        match self {
            Self::Latest => -1,
            Self::Earliest => -2,
            Self::Time(millis) => millis,
        }
    }
}

/// The consumer's `isolation.level`, with its wire value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IsolationLevel {
    /// Every record below the high watermark.
    #[default]
    ReadUncommitted = 0,
    /// Records below the last stable offset, except those of aborted transactions.
    ReadCommitted = 1,
}

/// A partition, its error code, and its offset if it has one.
type PartitionResult = (TopicPartition, i16, Option<i64>);

/// The results of an offset lookup.
#[derive(Debug)]
pub struct OffsetListing {
    /// The offsets, as [`Cluster::list_offsets`] returns them.
    pub found: BTreeMap<TopicPartition, Option<i64>>,
    /// The error code of each other partition.
    pub errors: BTreeMap<TopicPartition, i16>,
    /// The failure of a leader that was still unreachable at the deadline.
    pub unreachable: Option<Failure>,
}

impl Cluster {
    /// Looks up offsets, retrying leaderless partitions up to the deadline. An offset is `None` if no record
    /// is as recent as the timestamp.
    pub async fn list_offsets(
        &mut self,
        wanted: &[(TopicPartition, OffsetSpec)],
        isolation: IsolationLevel,
    ) -> Outcome<BTreeMap<TopicPartition, Option<i64>>> {
        let (found, errors) = self.list_offsets_partial(wanted, isolation).await?;
        for (partition, code) in errors {
            check(format_args!("failed to list the offsets of {partition}"), code, None)?;
        }
        Ok(found)
    }

    /// Like [`Self::list_offsets`], but returns the offsets found and each failed partition's error code.
    pub async fn list_offsets_partial(
        &mut self,
        wanted: &[(TopicPartition, OffsetSpec)],
        isolation: IsolationLevel,
    ) -> Outcome<(BTreeMap<TopicPartition, Option<i64>>, BTreeMap<TopicPartition, i16>)> {
        let OffsetListing { found, errors, unreachable } =
            self.list_available_offsets(wanted, isolation).await?;
        unreachable.map_or(Ok((found, errors)), Err)
    }

    /// Like [`Self::list_offsets_partial`], but keeps the other leaders' offsets if one is unreachable.
    pub async fn list_available_offsets(
        &mut self,
        wanted: &[(TopicPartition, OffsetSpec)],
        isolation: IsolationLevel,
    ) -> Outcome<OffsetListing> {
        let deadline = self.deadline();
        let mut pending: BTreeMap<TopicPartition, OffsetSpec> = wanted.iter().cloned().collect();
        let mut found = BTreeMap::new();
        loop {
            let (mut errors, mut unreachable) = (BTreeMap::new(), None);
            let partitions: Vec<_> = pending.keys().cloned().collect();
            for (leader, partitions) in self.find_leaders(&partitions, false).await? {
                let specs = partitions.iter().filter_map(|p| Some((p, *pending.get(p)?)));
                let request = build_request(specs, isolation);
                if !self.nodes.contains_key(&leader) {
                    errors.extend(partitions.into_iter().map(|p| (p, NO_LEADER)));
                    continue;
                }
                let response = match self.call_broker(leader, &request, i16::MAX).await {
                    Err(failure) if is_retriable(&failure) => {
                        unreachable = Some(failure);
                        errors.extend(partitions.into_iter().map(|p| (p, NO_LEADER)));
                        continue;
                    }
                    response => response?,
                };
                let returned = partition_results(&response).map(|(partition, ..)| partition);
                if let Some(partition) = first_missing(&partitions, returned) {
                    return Err(no_description(format_args!("the offsets of {partition}")));
                }
                for (partition, code, offset) in partition_results(&response) {
                    if code == 0 {
                        pending.remove(&partition);
                        found.insert(partition, offset);
                    } else {
                        errors.insert(partition, code);
                    }
                }
            }
            let should_retry = errors.values().any(|code| is_retriable_at_leader(*code));
            if !should_retry || Instant::now() >= deadline {
                return Ok(OffsetListing { found, errors, unreachable });
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Looks up the same spec in every partition. Omits partitions that have no such offset.
    pub async fn list_offsets_at(
        &mut self,
        partitions: &[TopicPartition],
        at: OffsetSpec,
    ) -> Outcome<BTreeMap<TopicPartition, i64>> {
        let wanted: Vec<_> = partitions.iter().map(|p| (p.clone(), at)).collect();
        let found = self.list_offsets(&wanted, IsolationLevel::default()).await?;
        Ok(found.into_iter().filter_map(|(p, offset)| Some((p, offset?))).collect())
    }

    /// Returns the offset at which a leader epoch ends in the leader's log; `None` if the log skips that epoch.
    pub async fn end_of_epoch(
        &mut self,
        partition: &TopicPartition,
        epoch: i32,
    ) -> Outcome<Option<i64>> {
        let entry = |partition, leader_epoch| OffsetForLeaderPartition {
            partition,
            leader_epoch,
            ..Default::default()
        };
        let topic =
            |topic, partitions| OffsetForLeaderTopic { topic, partitions, ..Default::default() };
        let topics = topic_entries([(partition, epoch)], entry, topic);
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics, ..Default::default() };
        let what = format!("failed to find the end of leader epoch {epoch} of {partition}");
        retry_at_leader(self.deadline(), async || {
            let leaders = self.leaders(std::slice::from_ref(partition)).await?;
            let Some(leader) = leaders.into_keys().find(|id| *id >= 0) else {
                return check(&what, NO_LEADER, None).map(|()| None);
            };
            let response = self.call_broker(leader, &request, i16::MAX).await?;
            let found = response.topics.first().and_then(|topic| topic.partitions.first());
            let found =
                found.ok_or_else(|| failed(format_args!("{what}: the response is empty")))?;
            check(&what, found.error_code, None)?;
            Ok((found.leader_epoch == epoch).then_some(found.end_offset))
        })
        .await
    }

    /// Returns the log end offsets of replicas on one broker, whether leaders or followers. Omits partitions
    /// that the broker does not have.
    pub async fn list_log_end_offsets(
        &mut self,
        broker: i32,
        partitions: &[TopicPartition],
    ) -> Outcome<BTreeMap<TopicPartition, i64>> {
        let wanted = partitions.iter().map(|partition| (partition, OffsetSpec::Latest));
        let request = ListOffsetsRequest {
            replica_id: DEBUGGING_REPLICA_ID,
            ..build_request(wanted, IsolationLevel::default())
        };
        let response = self.call_broker(broker, &request, i16::MAX).await?;
        let found = partition_results(&response).filter(|(_, code, _)| *code == 0);
        Ok(found.filter_map(|(partition, _, end)| Some((partition, end?))).collect())
    }
}

pub(super) fn build_request<'a>(
    wanted: impl Iterator<Item = (&'a TopicPartition, OffsetSpec)>,
    isolation: IsolationLevel,
) -> ListOffsetsRequest {
    let partition = |partition_index, at: OffsetSpec| ListOffsetsPartition {
        partition_index,
        timestamp: at.timestamp(),
        ..Default::default()
    };
    let topic = |name, partitions| ListOffsetsTopic { name, partitions, ..Default::default() };
    ListOffsetsRequest {
        replica_id: -1,
        isolation_level: isolation as i8,
        topics: topic_entries(wanted, partition, topic),
        ..Default::default()
    }
}

pub(super) fn partition_results(
    response: &ListOffsetsResponse,
) -> impl Iterator<Item = PartitionResult> {
    response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|part| {
            let partition = TopicPartition::new(&*topic.name, part.partition_index);
            (partition, part.error_code, (part.offset >= 0).then_some(part.offset))
        })
    })
}
