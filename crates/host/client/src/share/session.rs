//! A share session with one partition leader: ShareFetch and ShareAcknowledge on its own connection.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::messages::share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic};
use ottla_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use ottla_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse};
use ottla_protocol::{ByteString, Uuid};

use super::delivery::Acknowledgements;
use super::{PartitionId, ShareSettings};
use crate::Connection;
use crate::failure::{Failure, Outcome, check};

/// The session epochs that open and close a session.
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;
/// Kafka's default for `fetch.max.bytes`.
const RESPONSE_BYTES: i32 = 50 << 20;

/// After an error, the epoch is unknown, so the caller must drop the session.
#[derive(Debug)]
pub(super) struct Session {
    connection: Connection,
    group: ByteString,
    member: ByteString,
    /// The epoch of the next request.
    epoch: i32,
    /// The partitions that the broker keeps in the session.
    partitions: BTreeSet<PartitionId>,
}

impl Session {
    pub(super) fn new(connection: Connection, group: &str, member: &ByteString) -> Self {
        let (group, member) = (group.into(), member.clone());
        Self { connection, group, member, epoch: INITIAL_EPOCH, partitions: BTreeSet::new() }
    }

    /// Sends a ShareFetch that changes the session's partitions to `wanted`.
    pub(super) async fn fetch(
        &mut self,
        wanted: BTreeSet<PartitionId>,
        settings: &ShareSettings,
        wait: Duration,
    ) -> Outcome<ShareFetchResponse> {
        let added = wanted.difference(&self.partitions).map(|&(topic, partition_index)| {
            (topic, FetchPartition { partition_index, ..Default::default() })
        });
        let topics = by_topic_id(added)
            .map(|(topic_id, partitions)| FetchTopic { topic_id, partitions, ..Default::default() })
            .collect();
        let forgotten_topics_data = by_topic_id(self.partitions.difference(&wanted).copied())
            .map(|(topic_id, partitions)| ForgottenTopic {
                topic_id,
                partitions,
                ..Default::default()
            })
            .collect();
        let request = ShareFetchRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch: self.next_epoch(),
            max_wait_ms: wait.as_millis().try_into().unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: RESPONSE_BYTES,
            max_records: settings.records_max,
            batch_size: settings.records_max,
            share_acquire_mode: settings.is_record_limit.into(),
            topics,
            forgotten_topics_data,
            ..Default::default()
        };
        self.partitions = wanted;
        let response = self.connection.call(&request, i16::MAX).await?;
        let what = format_args!("failed to fetch from {}", self.connection.address);
        check(what, response.error_code, response.error_message.as_deref())?;
        Ok(response)
    }

    /// Acknowledges records of `topic`. Returns the failures of single partitions, which the session survives.
    pub(super) async fn acknowledge(
        &mut self,
        handled: BTreeMap<PartitionId, Acknowledgements>,
        topic: &str,
    ) -> Outcome<Vec<Failure>> {
        let partitions = handled.into_iter().filter(|(_, done)| !done.batches.is_empty());
        let partitions = partitions.map(|((topic, partition_index), done)| {
            let acknowledgement_batches = done.batches;
            let entry = AcknowledgePartition {
                partition_index,
                acknowledgement_batches,
                ..Default::default()
            };
            (topic, entry)
        });
        let topics = by_topic_id(partitions).map(|(topic_id, partitions)| AcknowledgeTopic {
            topic_id,
            partitions,
            ..Default::default()
        });
        let epoch = self.next_epoch();
        let request = ShareAcknowledgeRequest { topics: topics.collect(), ..self.request(epoch) };
        let response = self.connection.call(&request, i16::MAX).await?;
        check(&self.connection.address, response.error_code, response.error_message.as_deref())?;
        let parts = response.responses.iter().flat_map(|topic| &topic.partitions);
        let results = parts.map(|part| {
            let what = format_args!("{topic}-{}", part.partition_index);
            check(what, part.error_code, part.error_message.as_deref())
        });
        Ok(results.filter_map(Result::err).collect())
    }

    /// Closes the session, which releases the records that it still holds.
    pub(super) async fn close(mut self) {
        let request = self.request(FINAL_EPOCH);
        // Ignore a failure: closing the connection ends the session too.
        let _ = self.connection.call(&request, i16::MAX).await;
    }

    fn request(&self, share_session_epoch: i32) -> ShareAcknowledgeRequest {
        ShareAcknowledgeRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch,
            ..Default::default()
        }
    }

    /// Returns the epoch for a request, and advances it. It wraps to 1, because 0 opens a session.
    fn next_epoch(&mut self) -> i32 {
        let next = self.epoch.checked_add(1).unwrap_or(1);
        std::mem::replace(&mut self.epoch, next)
    }
}

fn by_topic_id<T>(items: impl Iterator<Item = (Uuid, T)>) -> impl Iterator<Item = (Uuid, Vec<T>)> {
    let mut topics: BTreeMap<Uuid, Vec<T>> = BTreeMap::new();
    items.for_each(|(topic, item)| topics.entry(topic).or_default().push(item));
    topics.into_iter()
}
