//! ListOffsets (KIP-79, 207, 734, 405, 1005, 1023): offsets by time and by special timestamps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Offset, Timestamp};
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use ottla_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ottla_replication::partition::Partition;
use ottla_security::Resource;
use ottla_storage::{FoundTimestamp, StorageError};

use super::{Handler, Operation, Reply, Rule, Wait};
use crate::broker::jobs::Job;
use crate::request::context::Context;

/// The ListOffsets API.
pub(super) struct ListOffsets;

/// The special timestamps, with the version that brought each.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3; // v7, KIP-734
const EARLIEST_LOCAL: i64 = -4; // v8, KIP-405
const LATEST_TIERED: i64 = -5; // v9, KIP-1005
const EARLIEST_PENDING_UPLOAD: i64 = -6; // v11, KIP-1023

/// The replica id of consumers; brokers give theirs.
const CONSUMER: i32 = -1;
/// Who asks so is answered by followers, too.
const DEBUGGER: i32 = -2;

/// Offset, timestamp and leader epoch of an answer.
type Found = (Offset, Timestamp, LeaderEpoch);

/// What became of one partition.
enum Outcome {
    Found(Found),
    /// The disk is asked; the partition's readers are woken when it has answered.
    Cold,
}

const NOTHING: Found = (Offset::NONE, Timestamp::NONE, LeaderEpoch::NONE);

impl Handler for ListOffsets {
    type Request = ListOffsetsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=11;
    const RULE: Rule = Rule::EachTopic(Operation::Describe);

    fn handle(ctx: &Context<'_>, request: ListOffsetsRequest) -> Reply<ListOffsetsResponse> {
        let mut lookup = Lookup { request, fetches: 0 };
        match lookup.answer(ctx) {
            Some(response) => Reply::Now(response),
            None => Reply::wait(lookup),
        }
    }
}

/// After so many fetches from the disk a request waits for it where it stands: what is fetched does not
/// stay in memory.
const FETCHES_MAX: u32 = 1000;

/// A request whose timestamps may have to be looked for on the disk.
struct Lookup {
    request: ListOffsetsRequest,
    fetches: u32,
}

impl Wait<ListOffsetsResponse> for Lookup {
    fn poll(&mut self, ctx: &Context<'_>, _expired: bool) -> Option<ListOffsetsResponse> {
        for (name, index) in named(&self.request) {
            if let Ok(partition) = ctx.partition(name, index) {
                partition.on_commit(ctx.waiter);
            }
        }
        self.answer(ctx)
    }

    fn deadline(&self) -> Monotonic {
        Monotonic::NEVER
    }
}

impl Lookup {
    /// The answer, unless something is to be fetched from the disk first.
    fn answer(&mut self, ctx: &Context<'_>) -> Option<ListOffsetsResponse> {
        let request = &self.request;
        let mut times = BTreeMap::new();
        for (name, index) in named(request) {
            *times.entry((name.clone(), index)).or_insert(0) += 1;
        }
        let committed_only = request.isolation_level == 1;
        let asker = request.replica_id;
        let mut refused = BTreeSet::new();
        let mut topics = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for wanted in &topic.partitions {
                let index = wanted.partition_index;
                let key = (topic.name.clone(), index);
                if times.get(&key).is_some_and(|&times| times > 1) {
                    // Named more than once: refused, and answered once.
                    if refused.insert(key) {
                        partitions.push(answer(ctx, index, Err(ErrorCode::InvalidRequest)));
                    }
                    continue;
                }
                let found = ctx
                    .check(Operation::Describe, Resource::Topic(&topic.name))
                    .and_then(|()| ctx.partition(&topic.name, index));
                let waits = self.fetches >= FETCHES_MAX;
                let result =
                    found.and_then(|p| list(ctx, &p, wanted, (asker, committed_only, waits)));
                let result = match result {
                    Ok(Outcome::Cold) => {
                        self.fetches += 1;
                        return None;
                    }
                    Ok(Outcome::Found(found)) => Ok(found),
                    Err(error) => Err(error),
                };
                partitions.push(answer(ctx, index, result));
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

fn named(request: &ListOffsetsRequest) -> impl Iterator<Item = (&ByteString, i32)> {
    let partitions = |topic: &ListOffsetsTopic| {
        topic.partitions.iter().map(|p| p.partition_index).collect::<Vec<_>>()
    };
    request
        .topics
        .iter()
        .flat_map(move |topic| partitions(topic).into_iter().map(move |index| (&topic.name, index)))
}

fn triple(found: FoundTimestamp) -> Found {
    (found.offset, found.timestamp, found.leader_epoch)
}

fn answer(
    ctx: &Context<'_>,
    partition_index: i32,
    result: Result<Found, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let error = result.err().unwrap_or(ErrorCode::None);
    let (offset, timestamp, leader_epoch) = result.unwrap_or(NOTHING);
    ListOffsetsPartitionResponse {
        partition_index,
        error_code: error.code(),
        timestamp: timestamp.0,
        offset: offset.0,
        // Versions before 4 have no place for it.
        leader_epoch: if ctx.version() >= 4 { leader_epoch.0 } else { -1 },
        ..ListOffsetsPartitionResponse::default()
    }
}

/// The high watermark of a young leader is not known yet (KIP-207).
fn not_available(ctx: &Context<'_>) -> ErrorCode {
    if ctx.version() >= 5 { ErrorCode::OffsetNotAvailable } else { ErrorCode::LeaderNotAvailable }
}

fn list(
    ctx: &Context<'_>,
    partition: &Arc<Partition>,
    wanted: &ListOffsetsPartition,
    (asker, committed_only, waits): (i32, bool, bool),
) -> Result<Outcome, ErrorCode> {
    let needs = match wanted.timestamp {
        EARLIEST_PENDING_UPLOAD => 11,
        LATEST_TIERED => 9,
        EARLIEST_LOCAL => 8,
        MAX_TIMESTAMP => 7,
        LATEST | EARLIEST | 0.. => 1,
        _ => return Err(ErrorCode::UnsupportedVersion),
    };
    if ctx.version() < needs {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let epoch =
        (wanted.current_leader_epoch >= 0).then_some(LeaderEpoch(wanted.current_leader_epoch));
    let found = partition.with_log_of((epoch, asker != DEBUGGER), |log, offsets| {
        let end = match asker {
            CONSUMER if committed_only => offsets.last_stable,
            CONSUMER => offsets.high_watermark,
            _ => offsets.log_end,
        };
        // What is not below the end may be committed all the same.
        let is_unknown = asker == CONSUMER && offsets.is_young;
        let below_end = |found: Option<FoundTimestamp>| match found.filter(|at| at.offset < end) {
            None if is_unknown => Err(not_available(ctx)),
            found => Ok(found.map_or(NOTHING, triple)),
        };
        let reader = if waits { log.reader() } else { log.cached_reader() };
        Ok(match wanted.timestamp {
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
            LATEST_TIERED | EARLIEST_PENDING_UPLOAD => Ok(NOTHING),
            MAX_TIMESTAMP => below_end(reader.max_timestamp()?),
            timestamp => below_end(reader.offset_for_timestamp(Timestamp(timestamp))?),
        })
    });
    match found {
        Ok(Ok(found)) => found.map(Outcome::Found),
        Ok(Err(StorageError::Cold(cold))) => {
            if partition.begin_cold_read() {
                ctx.env.submit(Job::Fetch(Arc::clone(partition), cold));
            }
            Ok(Outcome::Cold)
        }
        Ok(Err(error)) => Err(ErrorCode::from(&partition.storage_failed(&error))),
        Err(error) => Err(ErrorCode::from(&error)),
    }
}
