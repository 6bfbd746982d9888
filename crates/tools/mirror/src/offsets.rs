//! Offset lookups for many partitions. Unlike the admin client's, they make one attempt and name the leader epoch,
//! so that a result is known to come from that leader's log.

use std::collections::BTreeMap;

use ottla_client::failure::{ApiError, Failure, Outcome, failed};
use ottla_client::{Cluster, TopicPartition};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::messages::{ListOffsetsRequest, OffsetForLeaderEpochRequest};

use crate::epochs::EpochEnd;
use crate::layout::{Leader, call_leader};
use crate::nest;

/// An offset that each log has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bound {
    LogStart,
    LastStable,
    HighWatermark,
    LogEnd,
}

/// The result of a lookup for each partition.
#[derive(Debug)]
pub(crate) struct Found<T>(BTreeMap<TopicPartition, Result<T, ApiError>>);

impl<T: Copy> Found<T> {
    pub(crate) fn get(&self, name: &TopicPartition) -> Outcome<T> {
        let found = self.0.get(name).ok_or_else(|| failed("the broker omitted the partition"))?;
        found.clone().map_err(Failure::Refused)
    }

    /// All values, or the first failure.
    pub(crate) fn all(self) -> Outcome<BTreeMap<TopicPartition, T>> {
        let named = |(name, found): (TopicPartition, Result<T, ApiError>)| match found {
            Ok(value) => Ok((name, value)),
            Err(error) => {
                Err(Failure::Refused(ApiError { what: format!("{name}: {}", error.what), ..error }))
            }
        };
        self.0.into_iter().map(named).collect()
    }

    fn insert(&mut self, name: TopicPartition, what: &str, code: i16, value: T) {
        // A leader may learn of a new partition later than the broker that named it.
        let is_new = code == ErrorCode::UnknownTopicOrPartition.code();
        let code = if is_new { ErrorCode::NotLeaderOrFollower.code() } else { code };
        let error = || ApiError { what: what.to_owned(), code, message: None };
        self.0.insert(name, if code == 0 { Ok(value) } else { Err(error()) });
    }

    fn fail(&mut self, names: impl Iterator<Item = TopicPartition>, what: &str, failure: &Failure) {
        let message = failure.code().is_none().then(|| failure.to_string());
        let error =
            ApiError { what: what.to_owned(), code: ErrorCode::LeaderNotAvailable.code(), message };
        self.0.extend(names.map(|name| (name, Err(error.clone()))));
    }
}

pub(crate) async fn list(
    cluster: &mut Cluster,
    partitions: impl IntoIterator<Item = (TopicPartition, Leader)>,
    bound: Bound,
) -> Found<i64> {
    const WHAT: &str = "failed to list offsets";
    let entries = partitions.into_iter().map(|(name, leader)| {
        let entry = ListOffsetsPartition {
            partition_index: name.partition,
            current_leader_epoch: leader.epoch,
            timestamp: if bound == Bound::LogStart { -2 } else { -1 },
            ..Default::default()
        };
        (leader, name, entry)
    });
    let mut found = Found(BTreeMap::new());
    for (broker, (names, entries)) in by_leader(entries) {
        let topics =
            nest(names.iter().map(|it| it.topic.as_str()).zip(entries), |name, partitions| {
                ListOffsetsTopic { name: name.into(), partitions, ..Default::default() }
            });
        let request = ListOffsetsRequest {
            // Kafka's "debugging consumer" sees the log end offset.
            replica_id: if bound == Bound::LogEnd { -2 } else { -1 },
            isolation_level: i8::from(bound == Bound::LastStable),
            timeout_ms: cluster.timeout_ms(),
            topics,
            ..Default::default()
        };
        match call_leader(cluster, broker, &request, i16::MAX).await {
            Err(failure) => found.fail(names.into_iter(), WHAT, &failure),
            Ok(response) => response.topics.iter().for_each(|topic| {
                for part in &topic.partitions {
                    let name = TopicPartition::new(&*topic.name, part.partition_index);
                    found.insert(name, WHAT, part.error_code, part.offset);
                }
            }),
        }
    }
    found
}

/// Looks up where a leader epoch ends in the log of each partition's leader (KIP-320).
pub(crate) async fn epoch_ends(
    cluster: &mut Cluster,
    epochs: impl IntoIterator<Item = (TopicPartition, Leader, i32)>,
) -> Found<EpochEnd> {
    const WHAT: &str = "failed to find the end of a leader epoch";
    let entries = epochs.into_iter().map(|(name, leader, leader_epoch)| {
        let entry = OffsetForLeaderPartition {
            partition: name.partition,
            current_leader_epoch: leader.epoch,
            leader_epoch,
            ..Default::default()
        };
        (leader, name, entry)
    });
    let mut found = Found(BTreeMap::new());
    for (broker, (names, entries)) in by_leader(entries) {
        let topics =
            nest(names.iter().map(|it| it.topic.as_str()).zip(entries), |name, partitions| {
                OffsetForLeaderTopic { topic: name.into(), partitions, ..Default::default() }
            });
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics, ..Default::default() };
        match call_leader(cluster, broker, &request, i16::MAX).await {
            Err(failure) => found.fail(names.into_iter(), WHAT, &failure),
            Ok(response) => response.topics.iter().for_each(|topic| {
                for part in &topic.partitions {
                    let end = EpochEnd { epoch: part.leader_epoch, offset: part.end_offset };
                    found.insert(
                        TopicPartition::new(&*topic.topic, part.partition),
                        WHAT,
                        part.error_code,
                        end,
                    );
                }
            }),
        }
    }
    found
}

fn by_leader<E>(
    entries: impl Iterator<Item = (Leader, TopicPartition, E)>,
) -> BTreeMap<i32, (Vec<TopicPartition>, Vec<E>)> {
    let mut brokers: BTreeMap<_, (Vec<_>, Vec<_>)> = BTreeMap::new();
    for (leader, name, entry) in entries {
        brokers.entry(leader.id).or_default().extend([(name, entry)]);
    }
    brokers
}
