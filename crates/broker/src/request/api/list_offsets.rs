//! ListOffsets (KIP-79, 207, 734, 405, 1005, 1023): looks up offsets by timestamp.
//!
//! A group coordinator on another broker also asks for the timestamps of offsets: see [`crate::coordinator::lag`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Offset, PartitionIndex, Timestamp};
use ottla_protocol::messages::list_offsets_request::ListOffsetsPartition;
use ottla_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use ottla_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ottla_replication::partition::Partition;
use ottla_security::Resource;
use ottla_storage::{FoundTimestamp, StorageError};

use super::{Handler, Operation, Reply, Rule, wait_until};
use crate::coordinator::lag::{TIMESTAMPS_MAX, TIMESTAMPS_TIMEOUT_MS, read_tag, write_tag};
use crate::log::RecordTimes;
use crate::request::context::Context;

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

const NOT_FOUND: Found = (Offset::NONE, Timestamp::NONE, LeaderEpoch::NONE);

/// After this many background loads from disk, a request uses blocking reads: the page cache is evidently
/// evicting the data before the request can read it.
const COLD_LOADS_MAX: u32 = 1000;

pub(super) struct ListOffsets;

/// The offset, timestamp and leader epoch that a lookup returns.
type Found = (Offset, Timestamp, LeaderEpoch);

/// The result of one partition's lookup.
enum Outcome {
    Found(Found),
    /// The data is being loaded from disk; the partition's waiters wake when the load completes.
    Cold,
}

impl Handler for ListOffsets {
    type Request = ListOffsetsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=11;
    const RULE: Rule = Rule::EachTopic(Operation::Describe);

    fn handle(ctx: &Context<'_>, request: ListOffsetsRequest) -> Reply<ListOffsetsResponse> {
        let first = request.topics.iter().flat_map(|topic| &topic.partitions).next();
        let is_from_coordinator = first
            .is_some_and(|p| read_tag(&p.unknown_tagged_fields).is_some())
            && ctx.authorize_quietly(Operation::ClusterAction, Resource::Cluster);
        let mut lookup = Lookup { request, is_from_coordinator, cold_loads: 0 };
        if let Some(response) = lookup.try_respond(ctx) {
            if is_from_coordinator {
                return add_timestamps(ctx, &lookup.request, response);
            }
            return Reply::Now(response);
        }
        Reply::wait(wait_until(Monotonic::NEVER, move |ctx, _expired| {
            for (name, index) in requested_partitions(&lookup.request) {
                if let Ok(partition) = ctx.partition(name, index) {
                    partition.on_commit(ctx.waiter);
                }
            }
            lookup.try_respond(ctx)
        }))
    }
}

/// A request that may have to wait for log data to be loaded from disk.
struct Lookup {
    request: ListOffsetsRequest,
    /// Whether a broker sent the request. It may read every partition as a follower, so it needs no topic ACL.
    is_from_coordinator: bool,
    cold_loads: u32,
}

impl Lookup {
    /// Builds the response; `None` if data must first be loaded from disk.
    fn try_respond(&mut self, ctx: &Context<'_>) -> Option<ListOffsetsResponse> {
        let request = &self.request;
        let mut counts = BTreeMap::new();
        for (name, index) in requested_partitions(request) {
            *counts.entry((name.clone(), index)).or_insert(0) += 1;
        }
        let mut duplicates = BTreeSet::new();
        let mut topics = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for requested in &topic.partitions {
                let index = requested.partition_index;
                let key = (topic.name.clone(), index);
                if counts.get(&key).is_some_and(|&count| count > 1) {
                    // A duplicate partition gets a single INVALID_REQUEST entry.
                    if duplicates.insert(key) {
                        partitions.push(to_response(ctx, index, Err(ErrorCode::InvalidRequest)));
                    }
                    continue;
                }
                let allowed = match self.is_from_coordinator {
                    true => Ok(()),
                    false => ctx.check(Operation::Describe, Resource::Topic(&topic.name)),
                };
                let found = allowed.and_then(|()| ctx.partition(&topic.name, index));
                let may_block = self.cold_loads >= COLD_LOADS_MAX;
                let result = found.and_then(|p| list(ctx, &p, requested, request, may_block));
                let result = match result {
                    Ok(Outcome::Cold) => {
                        self.cold_loads += 1;
                        return None;
                    }
                    Ok(Outcome::Found(found)) => Ok(found),
                    Err(error) => Err(error),
                };
                partitions.push(to_response(ctx, index, result));
            }
            topics.push(ListOffsetsTopicResponse {
                name: topic.name.clone(),
                partitions,
                ..ListOffsetsTopicResponse::default()
            });
        }
        Some(ListOffsetsResponse { topics, ..Default::default() })
    }
}

/// Adds the timestamps that a group coordinator asks for to its response, once they are read or time is up.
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
            let offsets = read_tag(&requested.unknown_tagged_fields).into_iter().flatten();
            let offsets: Vec<i64> = offsets.take(left).collect();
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
                result.unknown_tagged_fields = write_tag(found);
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
    result: Result<Found, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let error = result.err().unwrap_or(ErrorCode::None);
    let (offset, timestamp, leader_epoch) = result.unwrap_or(NOT_FOUND);
    ListOffsetsPartitionResponse {
        partition_index,
        error_code: error.code(),
        timestamp: timestamp.0,
        offset: offset.0,
        // Versions before 4 have no leader epoch field.
        leader_epoch: if ctx.version() >= 4 { leader_epoch.0 } else { -1 },
        ..ListOffsetsPartitionResponse::default()
    }
}

/// The error for a new leader whose high watermark may lag the previous leader's (KIP-207).
fn not_available(ctx: &Context<'_>) -> ErrorCode {
    if ctx.version() >= 5 { ErrorCode::OffsetNotAvailable } else { ErrorCode::LeaderNotAvailable }
}

fn list(
    ctx: &Context<'_>,
    partition: &Arc<Partition>,
    requested: &ListOffsetsPartition,
    request: &ListOffsetsRequest,
    may_block: bool,
) -> Result<Outcome, ErrorCode> {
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
    let epoch = (requested.current_leader_epoch >= 0)
        .then_some(LeaderEpoch(requested.current_leader_epoch));
    let leader_only = request.replica_id != DEBUGGING_REPLICA;
    let found = partition.with_log_of((epoch, leader_only), |log, offsets| {
        let end = match request.replica_id {
            CONSUMER if request.isolation_level == 1 => offsets.last_stable,
            CONSUMER => offsets.high_watermark,
            _ => offsets.log_end,
        };
        // On a new leader, offsets at or above `end` may already be committed.
        let is_unknown = request.replica_id == CONSUMER && offsets.is_young;
        let below_end = |found: Option<FoundTimestamp>| match found.filter(|at| at.offset < end) {
            None if is_unknown => Err(not_available(ctx)),
            found => Ok(found.map_or(NOT_FOUND, triple)),
        };
        let reader = if may_block { log.reader() } else { log.cached_reader() };
        Ok(match requested.timestamp {
            LATEST if is_unknown => Err(not_available(ctx)),
            LATEST => {
                let epoch = log.latest_epoch().unwrap_or(LeaderEpoch::NONE);
                Ok((end, Timestamp::NONE, epoch))
            }
            EARLIEST | EARLIEST_LOCAL => {
                let start = offsets.log_start;
                let epoch = log.epoch_at(start).unwrap_or(LeaderEpoch::NONE);
                Ok((start, Timestamp::NONE, epoch))
            }
            LATEST_TIERED | EARLIEST_PENDING_UPLOAD => Ok(NOT_FOUND),
            MAX_TIMESTAMP => below_end(reader.max_timestamp()?),
            timestamp => below_end(reader.offset_for_timestamp(Timestamp(timestamp))?),
        })
    });
    match found {
        Ok(Ok(found)) => found.map(Outcome::Found),
        Ok(Err(StorageError::Cold(cold))) => {
            ctx.logs.load_cold(partition, cold);
            Ok(Outcome::Cold)
        }
        Ok(Err(error)) => Err(ErrorCode::from(&partition.storage_failed(&error))),
        Err(error) => Err(ErrorCode::from(&error)),
    }
}
