//! Converts the results of reading partitions into the parts of a Fetch response.

use std::collections::BTreeSet;

use crate::share::readable_pointers;
use ottla_protocol::messages::FetchResponse;
use ottla_protocol::messages::fetch_response::{
    AbortedTransaction, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use ottla_protocol::{ErrorCode, Records};
use ottla_replication::partition::{Isolation, ReadOutcome};
use ottla_security::{Operation, Resource};
use ottla_storage::LogSlice;
use std::time::Duration;

use super::pass::ReadPass;
use super::remote::RemoteOutcome;
use super::target::{Fetched, Target};
use super::{DelayedFetch, FetchRules};
use crate::clients::fetch_sessions::{FetchKey, Told};
use crate::request::context::Context;

/// The shortest `max_wait_ms` after which a missing download is an error. Most clients wait 500 ms, and brod 10 s.
/// KafkaJS waits 5 s, and would rejoin its group after an error.
const PATIENT_WAIT_MIN: Duration = Duration::from_secs(6);

impl<R: FetchRules> DelayedFetch<R> {
    /// Builds the response, and records it in the session.
    pub(super) fn build_response(&mut self, ctx: &Context<'_>, pass: ReadPass) -> FetchResponse {
        let (mut response, isolation) = (FetchResponse::default(), self.rules.isolation());
        let is_incremental = self.session.as_ref().is_some_and(|session| session.is_incremental);
        let can_omit = pass.bytes > 0 && self.session.is_none();
        let has_given_up = self.has_given_up_on_remote(ctx, &pass);
        for (target, mut result) in self.targets.iter_mut().zip(pass.results) {
            if has_given_up && matches!(result, Ok(Fetched::Remote(_, RemoteOutcome::Nothing))) {
                result = Err(ErrorCode::NotLeaderOrFollower);
            }
            let is_unreadable = result.as_ref().is_ok_and(Fetched::is_unreadable);
            if is_unreadable && can_omit && is_kafkajs(&ctx.request.client_id) {
                continue;
            }
            target.is_settled = matches!(&result, Ok(Fetched::Data(found)) if self.rules.settles(target, &found.offsets));
            let has_instruction =
                matches!(result, Ok(Fetched::Diverging(..) | Fetched::Redirect(..)));
            let Some((data, reported, has_records)) =
                partition_data(ctx, target, result, isolation)
            else {
                continue;
            };
            let has_error = data.error_code != 0;
            if !is_incremental
                || has_records
                || has_error
                || has_instruction
                || reported != target.reported
            {
                push(&mut response.responses, &target.key, data);
            }
            // A follower ignores the offsets that come with a diverging epoch.
            let is_ignored = has_error || (has_instruction && isolation == Isolation::Replica);
            target.reported = if is_ignored { Told::NOTHING } else { reported };
            target.has_records = has_records;
        }
        if let Some(session) = &self.session {
            response.session_id = session.id;
            session
                .state
                .lock()
                .end_request(session.request, self.targets.iter().map(Target::outcome));
        }
        response
    }

    /// Whether a patient client gets nothing, although remote storage has its records. brod takes such a response for
    /// a gap, and skips an offset. An error makes it, and every other client, refresh its metadata and retry.
    fn has_given_up_on_remote(&self, ctx: &Context<'_>, pass: &ReadPass) -> bool {
        pass.remote.is_pending
            && pass.bytes == 0
            && ctx.now.monotonic >= self.deadline
            && self.deadline.since(self.started) >= PATIENT_WAIT_MIN
    }
}

/// KafkaJS discards a whole response for one partition's error, so a lasting error would stop its other partitions. It
/// reports no software name, so only its default client id reveals it.
fn is_kafkajs(client_id: &str) -> bool {
    client_id.to_ascii_lowercase().contains("kafkajs")
}

/// Returns a partition's response, the offsets that it reports, and whether it has records; `None` if it was skipped.
fn partition_data(
    ctx: &Context<'_>,
    target: &Target,
    result: Result<Fetched, ErrorCode>,
    isolation: Isolation,
) -> Option<(PartitionData, Told, bool)> {
    let mut data = PartitionData {
        partition_index: target.key.partition,
        high_watermark: -1,
        records: Some(Records::default()),
        aborted_transactions: None,
        ..PartitionData::default()
    };
    let mut remote = None;
    let outcome = match result {
        Ok(Fetched::Skipped) => return None,
        Ok(Fetched::Data(outcome)) => outcome,
        Ok(Fetched::Diverging(outcome, end)) => {
            data.diverging_epoch = end;
            outcome
        }
        Ok(Fetched::Redirect(outcome, replica)) => {
            data.preferred_read_replica = replica.0;
            outcome
        }
        Ok(Fetched::Remote(offsets, RemoteOutcome::Records(found))) => {
            remote = Some(found.records).filter(|records| !records.is_empty());
            ReadOutcome { aborted: found.aborted, ..ReadOutcome::nothing(offsets) }
        }
        Ok(Fetched::Remote(offsets, RemoteOutcome::Nothing)) => ReadOutcome::nothing(offsets),
        Ok(Fetched::Remote(offsets, RemoteOutcome::Moved)) => {
            data.error_code = ErrorCode::OffsetMovedToTieredStorage.code();
            ReadOutcome::nothing(offsets)
        }
        Ok(Fetched::Unreadable(high_watermark)) => {
            data.high_watermark = high_watermark.map_or(-1, |offset| offset.0);
            let data = with_error(ctx, target, data, ErrorCode::KafkaStorageError);
            return Some((data, Told::NOTHING, false));
        }
        Ok(Fetched::Remote(_, RemoteOutcome::Failed(error))) => {
            return Some((with_error(ctx, target, data, error), Told::NOTHING, false));
        }
        Err(error) => {
            if let (ErrorCode::KafkaStorageError, Ok(partition)) = (error, &target.found) {
                ctx.health.on_read_error(partition, ctx.now);
            }
            return Some((with_error(ctx, target, data, error), Told::NOTHING, false));
        }
    };
    target.count_request(false);
    let offsets = outcome.offsets;
    data.high_watermark = offsets.high_watermark.0;
    data.last_stable_offset = offsets.last_stable.0;
    data.log_start_offset = offsets.log_start.0;
    if isolation == Isolation::Committed {
        let aborted = outcome.aborted.iter().map(|aborted| AbortedTransaction {
            producer_id: aborted.producer_id.0,
            first_offset: aborted.first_offset.0,
            ..AbortedTransaction::default()
        });
        data.aborted_transactions = Some(aborted.collect());
    }
    let local = outcome.slice.and_then(|slice| local_records(ctx, target, isolation, slice));
    let records = local.or_else(|| remote.map(|bytes| ctx.attach_bytes(bytes)));
    let has_records = records.is_some();
    if let Some(records) = records {
        count_bytes(ctx, target, isolation, records.len() as u64);
        data.records = Some(records);
    }
    let sent = Told { high_watermark: offsets.high_watermark.0, log_start: offsets.log_start.0 };
    Some((data, sent, has_records))
}

fn local_records(
    ctx: &Context<'_>,
    target: &Target,
    isolation: Isolation,
    slice: LogSlice,
) -> Option<Records> {
    let is_filtered = !isolation.is_for_broker()
        && target.found.as_ref().is_ok_and(|it| ctx.filters_records_of(&it.name.topic));
    if is_filtered { readable_dead_letters(ctx, &slice) } else { Some(ctx.attach(slice)) }
}

/// Returns the pointers whose group and topic the client may read. After a read error, the client fetches again.
fn readable_dead_letters(ctx: &Context<'_>, slice: &LogSlice) -> Option<Records> {
    let readable = readable_pointers(&slice.read().ok()?, |group, topic| {
        ctx.authorize_quietly(Operation::Read, Resource::Group(group))
            && ctx.authorize_quietly(Operation::Read, Resource::Topic(topic))
    });
    (!readable.is_empty()).then(|| ctx.attach_bytes(readable.into()))
}

fn with_error(
    ctx: &Context<'_>,
    target: &Target,
    mut data: PartitionData,
    error: ErrorCode,
) -> PartitionData {
    target.count_request(true);
    ctx.metrics.failed_fetch.add(1);
    data.error_code = match error {
        // Clients of these versions do not know the error, and would not look for the new leader.
        ErrorCode::KafkaStorageError if ctx.version() < 6 => ErrorCode::NotLeaderOrFollower.code(),
        // This is the version of kafka-go's Reader, which would return the error to the application.
        ErrorCode::ReplicaNotAvailable if ctx.version() == 10 => {
            ErrorCode::NotLeaderOrFollower.code()
        }
        error => error.code(),
    };
    if target.found.is_err() {
        data.aborted_transactions = Some(Vec::new());
    }
    let stale = matches!(error, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch);
    if stale && ctx.version() >= 16 {
        let FetchKey { topic_id, topic, partition } = &target.key;
        let (leader_id, leader_epoch) = ctx.leader_of(*topic_id, topic, *partition);
        data.current_leader =
            LeaderIdAndEpoch { leader_id, leader_epoch, ..LeaderIdAndEpoch::default() };
    }
    data
}

fn count_bytes(ctx: &Context<'_>, target: &Target, isolation: Isolation, bytes: u64) {
    if isolation.is_for_broker() {
        ctx.metrics.replication_bytes_out.add(bytes);
    } else {
        ctx.metrics.bytes_out.add(bytes);
        if let (Ok(partition), 1..) = (&target.found, bytes) {
            partition.traffic.bytes_out.add(bytes);
            ctx.connection.trail.record_topic(&partition.name);
        }
    }
}

fn push(topics: &mut Vec<FetchableTopicResponse>, key: &FetchKey, data: PartitionData) {
    match topics.last_mut() {
        Some(last) if last.topic_id == key.topic_id && last.topic == key.topic => {
            last.partitions.push(data);
        }
        _ => topics.push(FetchableTopicResponse {
            topic: key.topic.clone(),
            topic_id: key.topic_id,
            partitions: vec![data],
            ..FetchableTopicResponse::default()
        }),
    }
}

/// Returns the endpoints of the new leaders that the response names (KIP-951).
pub(super) fn leader_endpoints(ctx: &Context<'_>, response: &FetchResponse) -> Vec<NodeEndpoint> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let leaders: BTreeSet<_> =
        partitions.map(|data| data.current_leader.leader_id).filter(|id| *id >= 0).collect();
    if leaders.is_empty() {
        return Vec::new();
    }
    ctx.endpoints()
        .filter(|(id, ..)| leaders.contains(&id.0))
        .map(|(id, endpoint, rack)| NodeEndpoint {
            node_id: id.0,
            host: endpoint.host.into(),
            port: i32::from(endpoint.port),
            rack,
            ..NodeEndpoint::default()
        })
        .collect()
}
