//! ListOffsets (KIP-79, 207, 734, 405, 1005, 1023, 1075): looks up offsets by timestamp.
//!
//! A group coordinator on another broker also requests the timestamps of offsets: see
//! [`crate::coordinator::lag`]. Kafka's counterpart is `ReplicaManager.fetchOffset`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytestring::ByteString;
use ottla_config::keys;
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::UnknownTaggedFields;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Offset, PartitionIndex, Timestamp};
use ottla_protocol::messages::list_offsets_request::ListOffsetsPartition;
use ottla_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use ottla_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ottla_protocol::private_tags::{self, PrivateField, ReleasedEnd};
use ottla_replication::partition::{Offsets, Partition};
use ottla_security::Resource;
use ottla_storage::{FoundTimestamp, Log};

use super::{ApiHandler, Operation, Reply, Rule, Wait, wait_until};
use crate::coordinator::lag::{TIMESTAMPS_MAX, TIMESTAMPS_TIMEOUT_MS};
use crate::log::RecordTimes;
use crate::log::time_search::{Searched, TimeQuery, TimeSearch};
use crate::request::admission::AdmissionTicket;
use crate::request::context::Context;
use crate::request::slow_disks;

/// The special timestamps, with the version that introduced each.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3; // v7, KIP-734
const EARLIEST_LOCAL: i64 = -4; // v8, KIP-405
const LATEST_TIERED: i64 = -5; // v9, KIP-1005
const EARLIEST_PENDING_UPLOAD: i64 = -6; // v11, KIP-1023

/// The replica id that consumers send; brokers send their own id.
const CONSUMER: i32 = -1;
/// The replica id of debugging tools. Followers serve such requests too, not only the leader.
const DEBUGGING_REPLICA: i32 = -2;

/// The first version with tagged fields.
const FLEXIBLE_VERSION: i16 = 6;

const NOT_FOUND: Found = (Offset::NONE, Timestamp::NONE, LeaderEpoch::NONE);

/// After this many rounds of background loads from disk, a request uses blocking reads: the page cache is
/// evidently evicting the data before the request can read it.
const COLD_LOADS_MAX: u32 = 1000;

pub(super) struct ListOffsets;

/// The offset, timestamp and leader epoch that a lookup returns.
type Found = (Offset, Timestamp, LeaderEpoch);

/// The content of a partition's entry in the response.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Listed {
    found: Found,
    /// See [`ReleasedEnd`].
    released_end: Option<Offset>,
}

impl From<Found> for Listed {
    fn from(found: Found) -> Self {
        Self { found, released_end: None }
    }
}

/// The result of one partition's lookup.
enum Outcome {
    Found(Listed),
    /// The data is being loaded from disk; the partition's waiters wake when the load completes.
    Cold,
    /// Remote storage is awaited, until the request's waiter fires or this time is reached.
    Remote(Monotonic),
}

impl ApiHandler for ListOffsets {
    type Request = ListOffsetsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=11;
    const RULE: Rule = Rule::EachTopic(Operation::Describe);

    fn locked_partitions(ctx: &Context<'_>, request: &ListOffsetsRequest) -> Vec<Arc<Partition>> {
        let replicas = request.topics.iter().flat_map(|topic| {
            slow_disks::replicas_of(
                ctx,
                &topic.name,
                topic.partitions.iter().map(|it| it.partition_index),
            )
        });
        replicas.collect()
    }

    fn handle(ctx: &Context<'_>, request: ListOffsetsRequest) -> Reply<ListOffsetsResponse> {
        let first = request.topics.iter().flat_map(|topic| &topic.partitions).next();
        let has_tag =
            first.is_some_and(|p| private_tags::RecordTimes::is_in(&p.unknown_tagged_fields));
        let is_from_broker = (has_tag || request.replica_id >= 0)
            && ctx.authorize_quietly(Operation::ClusterAction, Resource::Cluster);
        let is_from_coordinator = has_tag && is_from_broker;
        let timeout_ms = match request.timeout_ms {
            timeout_ms @ 1.. => i64::from(timeout_ms),
            _ => ctx.cache.config().get(keys::REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS),
        };
        let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
        let reads_records = partitions.any(|p| matches!(p.timestamp, MAX_TIMESTAMP | 0..));
        let mut lookup = Lookup {
            ticket: reads_records.then(|| AdmissionTicket::new(Arc::clone(ctx.timestamp_lookups))),
            results: vec![None; requested_partitions(&request).count()],
            request,
            is_from_broker,
            cold_loads: 0,
            remote_deadline: ctx.now.monotonic.plus_millis(timeout_ms),
            poll_at: Monotonic::NEVER,
        };
        lookup.reject_duplicates();
        match lookup.try_respond(ctx) {
            Some(response) if is_from_coordinator => add_timestamps(ctx, &lookup.request, response),
            Some(response) => Reply::Now(response),
            None => Reply::wait(lookup),
        }
    }
}

/// A request that may have to wait for log data to be loaded from disk or from remote storage.
struct Lookup {
    request: ListOffsetsRequest,
    /// The result of each requested partition, in the order of the request; `None` while its lookup waits.
    results: Vec<Option<Result<Listed, ErrorCode>>>,
    /// Whether a broker sent the request. It may read every partition as a follower, so it needs no topic ACL.
    is_from_broker: bool,
    /// Set for lookups by timestamp, each of which decompresses a batch of unknown size.
    ticket: Option<AdmissionTicket>,
    cold_loads: u32,
    /// When the lookups that wait for remote storage fail with REQUEST_TIMED_OUT.
    remote_deadline: Monotonic,
    poll_at: Monotonic,
}

impl Wait<ListOffsetsResponse> for Lookup {
    fn poll(&mut self, ctx: &Context<'_>, _expired: bool) -> Option<ListOffsetsResponse> {
        let requested = requested_partitions(&self.request).zip(&self.results);
        for ((name, index), _) in requested.filter(|(_, result)| result.is_none()) {
            if let Ok(partition) = ctx.partition(name, index) {
                partition.on_commit(ctx.waiter);
            }
        }
        self.try_respond(ctx)
    }

    fn deadline(&self) -> Monotonic {
        self.poll_at
    }
}

impl Lookup {
    /// Fails the partitions that the request lists more than once.
    fn reject_duplicates(&mut self) {
        let mut counts = BTreeMap::new();
        for key in requested_partitions(&self.request) {
            *counts.entry(key).or_insert(0) += 1;
        }
        for (key, result) in requested_partitions(&self.request).zip(&mut self.results) {
            if counts.get(&key).is_some_and(|&count| count > 1) {
                *result = Some(Err(ErrorCode::InvalidRequest));
            }
        }
    }

    fn try_respond(&mut self, ctx: &Context<'_>) -> Option<ListOffsetsResponse> {
        self.poll_at = Monotonic::NEVER;
        let Some(mut ticket) = self.ticket.take() else { return self.advance(ctx) };
        let response = ticket.run(ctx, || self.advance(ctx));
        self.ticket = Some(ticket);
        response.flatten()
    }

    /// Advances every unfinished lookup, so that their loads run in parallel. Returns the response once all
    /// have finished.
    fn advance(&mut self, ctx: &Context<'_>) -> Option<ListOffsetsResponse> {
        let (request, may_block) = (&self.request, self.cold_loads >= COLD_LOADS_MAX);
        let requested = request
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(move |p| (&topic.name, p)));
        let mut is_cold = false;
        for ((topic, requested), result) in requested.zip(&mut self.results) {
            if result.is_some() {
                continue;
            }
            let allowed = if self.is_from_broker {
                Ok(())
            } else {
                ctx.check_records(Operation::Describe, topic)
            };
            let allowed = allowed.and_then(|()| check_timestamp(ctx, requested));
            let found = allowed.and_then(|()| ctx.partition(topic, requested.partition_index));
            match found.and_then(|found| list(ctx, &found, requested, request, may_block)) {
                Ok(Outcome::Found(found)) => *result = Some(Ok(found)),
                Ok(Outcome::Cold) => is_cold = true,
                Ok(Outcome::Remote(retry_at)) if ctx.now.monotonic < self.remote_deadline => {
                    self.poll_at = self.poll_at.min(retry_at).min(self.remote_deadline);
                }
                Ok(Outcome::Remote(_)) => *result = Some(Err(ErrorCode::RequestTimedOut)),
                Err(error) => *result = Some(Err(error)),
            }
        }
        self.cold_loads += u32::from(is_cold);
        self.results.iter().all(Option::is_some).then(|| self.build_response(ctx))
    }

    fn build_response(&self, ctx: &Context<'_>) -> ListOffsetsResponse {
        let mut results = self.results.iter().flatten();
        let mut duplicates = BTreeSet::new();
        let mut topics = Vec::with_capacity(self.request.topics.len());
        for topic in &self.request.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for (requested, result) in topic.partitions.iter().zip(&mut results) {
                let index = requested.partition_index;
                // A duplicate partition gets a single INVALID_REQUEST entry.
                if *result != Err(ErrorCode::InvalidRequest)
                    || duplicates.insert((&*topic.name, index))
                {
                    partitions.push(to_response(ctx, index, *result));
                }
            }
            topics.push(ListOffsetsTopicResponse {
                name: topic.name.clone(),
                partitions,
                ..ListOffsetsTopicResponse::default()
            });
        }
        ListOffsetsResponse { topics, ..Default::default() }
    }
}

/// Adds the record timestamps that a group coordinator requested to the response, once they are
/// read or the timeout expires.
fn add_timestamps(
    ctx: &Context<'_>,
    request: &ListOffsetsRequest,
    mut response: ListOffsetsResponse,
) -> Reply<ListOffsetsResponse> {
    let (mut times, mut wanted, mut left) =
        (RecordTimes::default(), BTreeMap::new(), TIMESTAMPS_MAX);
    for topic in &request.topics {
        for requested in &topic.partitions {
            let index = requested.partition_index;
            let Ok(partition) = ctx.partition(&topic.name, index) else { continue };
            let field = private_tags::RecordTimes::read(&requested.unknown_tagged_fields);
            let all_offsets = field.iter().flat_map(|field| &field.0);
            let offsets: Vec<i64> = all_offsets.copied().take(left).collect();
            left -= offsets.len();
            wanted.insert((topic.name.clone(), index), (partition.name.topic_id, offsets.clone()));
            times.want(partition, offsets);
        }
    }
    let deadline = ctx.now.monotonic.plus_millis(TIMESTAMPS_TIMEOUT_MS);
    let wait = wait_until(deadline, move |ctx, expired| {
        times.pending().for_each(|partition| partition.on_commit(ctx.waiter));
        if !ctx.logs.read_record_times(&mut times, deadline) && !expired {
            return None;
        }
        for topic in &mut response.topics {
            for result in &mut topic.partitions {
                let index = result.partition_index;
                let Some((topic_id, offsets)) = wanted.get(&(topic.name.clone(), index)) else {
                    continue;
                };
                let time = |offset: &i64| times.get((*topic_id, PartitionIndex(index)), *offset);
                let found = offsets.iter().map(|offset| time(offset).map_or(-1, |time| time.0));
                result.unknown_tagged_fields.clear();
                private_tags::RecordTimes(found.collect())
                    .attach(&mut result.unknown_tagged_fields);
            }
        }
        Some(std::mem::take(&mut response))
    });
    Reply::now_or_wait(ctx, wait, false)
}

fn requested_partitions(request: &ListOffsetsRequest) -> impl Iterator<Item = (&ByteString, i32)> {
    let topics = request.topics.iter();
    topics.flat_map(|topic| topic.partitions.iter().map(|p| (&topic.name, p.partition_index)))
}

fn triple(found: FoundTimestamp) -> Found {
    (found.offset, found.timestamp, found.leader_epoch)
}

fn to_response(
    ctx: &Context<'_>,
    partition_index: i32,
    result: Result<Listed, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let error = result.err().unwrap_or(ErrorCode::None);
    let Listed { found: (offset, timestamp, leader_epoch), released_end } =
        result.unwrap_or(NOT_FOUND.into());
    let mut unknown_tagged_fields = UnknownTaggedFields::default();
    if ctx.version() >= FLEXIBLE_VERSION
        && let Some(end) = released_end
    {
        ReleasedEnd(end).attach(&mut unknown_tagged_fields);
    }
    ListOffsetsPartitionResponse {
        partition_index,
        error_code: error.code(),
        timestamp: timestamp.0,
        offset: offset.0,
        // Versions before 4 have no leader epoch field.
        leader_epoch: if ctx.version() >= 4 { leader_epoch.0 } else { -1 },
        unknown_tagged_fields,
    }
}

/// The error for a new leader whose high watermark may lag the previous leader's (KIP-207).
fn not_available(ctx: &Context<'_>) -> ErrorCode {
    if ctx.version() >= 5 { ErrorCode::OffsetNotAvailable } else { ErrorCode::LeaderNotAvailable }
}

/// Rejects a special timestamp that the request's version lacks.
fn check_timestamp(ctx: &Context<'_>, requested: &ListOffsetsPartition) -> Result<(), ErrorCode> {
    let min_version = match requested.timestamp {
        EARLIEST_PENDING_UPLOAD => 11,
        LATEST_TIERED => 9,
        EARLIEST_LOCAL => 8,
        MAX_TIMESTAMP => 7,
        LATEST | EARLIEST | 0.. => 1,
        _ => return Err(ErrorCode::UnsupportedVersion),
    };
    if ctx.version() < min_version {
        return Err(ErrorCode::UnsupportedVersion);
    }
    Ok(())
}

fn list(
    ctx: &Context<'_>,
    partition: &Arc<Partition>,
    requested: &ListOffsetsPartition,
    request: &ListOffsetsRequest,
    may_block: bool,
) -> Result<Outcome, ErrorCode> {
    let epoch = (requested.current_leader_epoch != -1)
        .then_some(LeaderEpoch(requested.current_leader_epoch));
    let leader_only = request.replica_id != DEBUGGING_REPLICA;
    let visible_end = |offsets: Offsets| match request.replica_id {
        CONSUMER if request.isolation_level == 1 => offsets.last_stable,
        CONSUMER => offsets.high_watermark,
        _ => offsets.log_end,
    };
    // On a new leader, offsets at or above the visible end may already be committed.
    let is_unknown = |offsets: Offsets| request.replica_id == CONSUMER && offsets.is_young;
    let query = match requested.timestamp {
        MAX_TIMESTAMP => TimeQuery::Largest,
        timestamp @ 0.. => TimeQuery::AtOrAfter(Timestamp(timestamp)),
        special => {
            // A log without records may not have stored the leader's epoch yet.
            let current = partition.leader_epoch();
            let lookup = |log: &Log, offsets: Offsets| match special {
                LATEST if is_unknown(offsets) => Err(not_available(ctx)),
                LATEST => {
                    let has_records = offsets.log_start < offsets.log_end;
                    let epoch = if has_records && !leader_only { log.latest_epoch() } else { None };
                    Ok((visible_end(offsets), Timestamp::NONE, epoch.unwrap_or(current)))
                }
                // A pending repair may restore earlier records, which a consumer must not skip.
                EARLIEST
                    if request.replica_id == CONSUMER
                        && log.consumer_start() < offsets.log_start =>
                {
                    Ok((log.consumer_start(), Timestamp::NONE, LeaderEpoch::NONE))
                }

                EARLIEST | EARLIEST_LOCAL if offsets.log_start == offsets.log_end => {
                    Ok((offsets.log_start, Timestamp::NONE, current))
                }
                _ => Ok(tier_offset(log, special)),
            };
            let listed = partition.with_log_of((epoch, leader_only), |log, offsets| {
                // A follower may adopt this log start offset, so it must learn if damage may have raised it.
                let may_adopt = special == EARLIEST && request.replica_id >= 0;
                let released_end =
                    Some(log.released_end()).filter(|end| may_adopt && *end < offsets.log_start);
                lookup(log, offsets).map(|found| Listed { found, released_end })
            });
            return listed.map_err(|error| ErrorCode::from(&error))?.map(Outcome::Found);
        }
    };
    let remote = ctx.remote.map(|remote| remote.reader().as_ref());
    let waiter = ctx.waiter;
    let search = TimeSearch { query, leader_epoch: epoch, leader_only, may_block, remote, waiter };
    match ctx.logs.search_time(partition, &search)? {
        Searched::Done(found, offsets) => {
            match found.filter(|found| found.offset < visible_end(offsets)) {
                None if is_unknown(offsets) => Err(not_available(ctx)),
                found => Ok(Outcome::Found(found.map_or(NOT_FOUND, triple).into())),
            }
        }
        Searched::Cold => Ok(Outcome::Cold),
        Searched::Remote(retry_at) => Ok(Outcome::Remote(retry_at)),
    }
}

/// Looks up the start or the end of a tier.
fn tier_offset(log: &Log, timestamp: i64) -> Found {
    let highest_remote = if log.is_tiered() { log.highest_remote_offset() } else { None };
    let offset = match timestamp {
        EARLIEST_LOCAL if log.is_tiered() => Some(log.local_log_start_offset()),
        LATEST_TIERED => highest_remote.filter(|highest| *highest >= Offset::ZERO),
        EARLIEST_PENDING_UPLOAD => highest_remote
            .map(|highest| highest.plus(1).max(log.log_start_offset()))
            .filter(|pending| *pending < log.log_end_offset()),
        _ => Some(log.log_start_offset()),
    };
    offset.map_or(NOT_FOUND, |offset| {
        (offset, Timestamp::NONE, log.epoch_at(offset).unwrap_or(LeaderEpoch::NONE))
    })
}
