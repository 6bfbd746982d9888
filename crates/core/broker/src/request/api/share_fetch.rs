//! ShareFetch (KIP-932): acquires records for a share group member, and acknowledges earlier ones.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_config::{GroupConfig, keys};
use ottla_coordinator::{Acknowledge, Acquire, AcquireMode, RetryBackoff, ShareKey};
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::share_fetch_response::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchableTopicResponse,
};
use ottla_protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use ottla_protocol::{ErrorCode, Records};
use ottla_security::Resource;

use super::fetch::is_unreadable;
use super::share::{Acknowledgements, PartitionId, current_leader, member};
use super::{ApiHandler, Operation, Reply, Rule, Wait, error_response};
use crate::request::context::Context;
use crate::request::slow_disks;
use crate::share::{
    AcquireRequest, AcquiredBatches, Batches, FINAL_EPOCH, INITIAL_EPOCH, Member, ShareSession,
    SharedPartition, forces_record_limit, retry_backoff, settings,
};

/// The error while the share coordinator moves to another broker. Clients treat it as fatal, so they get an
/// empty result instead. The broker tries the coordinator again on their next request.
const COORDINATOR_MOVING: ErrorCode = ErrorCode::CoordinatorNotAvailable;

/// The acquire mode that takes at most `max_records` records, instead of whole batches.
const RECORD_LIMIT: i8 = 1;

/// A session larger than this drops the partitions that do not exist, after their error is reported once.
const UNCHECKED_PARTITIONS_MAX: usize = 1000;

/// The longest delay of SHARE_SESSION_LIMIT_REACHED. Another session may end meanwhile.
const SESSION_LIMIT_DELAY_MS: i32 = 500;

pub(super) struct ShareFetch;

/// Whether a partition's error completes the fetch immediately. With any other error, such as the one for a
/// partition that the group does not consume, or for unavailable remote records, the fetch keeps waiting for
/// records or its deadline.
fn is_urgent_error(error: ErrorCode) -> bool {
    ![ErrorCode::UnknownServerError, ErrorCode::ReplicaNotAvailable, COORDINATOR_MOVING]
        .contains(&error)
}

impl ApiHandler for ShareFetch {
    type Request = ShareFetchRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2;
    const RULE: Rule = Rule::Group(Operation::Read);

    fn handle(ctx: &Context<'_>, request: ShareFetchRequest) -> Reply<ShareFetchResponse> {
        let deadline = ctx.deadline(request.max_wait_ms.min(SESSION_LIMIT_DELAY_MS));
        match begin(ctx, request) {
            Err(ErrorCode::ShareSessionLimitReached) => {
                Reply::now_or_wait(ctx, SessionLimitWait(deadline), deadline <= ctx.now.monotonic)
            }
            Err(error) => Reply::Now(error_response(error)),
            Ok(wait) => {
                let expired = wait.deadline <= ctx.now.monotonic;
                Reply::now_or_wait(ctx, wait, expired)
            }
        }
    }
}

/// Delays SHARE_SESSION_LIMIT_REACHED, because clients retry without a backoff.
struct SessionLimitWait(Monotonic);

impl Wait<ShareFetchResponse> for SessionLimitWait {
    fn poll(&mut self, _ctx: &Context<'_>, expired: bool) -> Option<ShareFetchResponse> {
        expired.then(|| error_response(ErrorCode::ShareSessionLimitReached))
    }

    fn deadline(&self) -> Monotonic {
        self.0
    }
}

struct Target {
    id: PartitionId,
    found: Result<Arc<SharedPartition>, ErrorCode>,
}

struct ShareFetchWait {
    member: Member,
    targets: Vec<Target>,
    /// The partitions that become targets once a paused disk releases their lock.
    paused: Vec<PartitionId>,
    acknowledged: Acknowledgements,
    acquire: Acquire,
    bytes_min: u32,
    bytes_max: u32,
    /// Whether the response lists every partition, as a session's first response does.
    is_initial: bool,
    settings: GroupConfig,
    backoff: RetryBackoff,
    deadline: Monotonic,
    /// When a waiting record is due, or a remote read that was throttled or deferred may be retried.
    retry_at: Monotonic,
}

fn begin(ctx: &Context<'_>, request: ShareFetchRequest) -> Result<ShareFetchWait, ErrorCode> {
    let member = member(ctx, request.group_id.as_ref(), request.member_id.as_ref())?;
    let epoch = request.share_session_epoch;
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let acknowledges = partitions.any(|partition| !partition.acknowledgement_batches.is_empty());
    let limits = [request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms];
    // A new session has no records to acknowledge, and a request that renews locks must not also fetch.
    if (epoch == INITIAL_EPOCH && acknowledges) || (request.is_renew_ack && limits != [0; 4]) {
        return Err(ErrorCode::InvalidRequest);
    }
    let sessions = ctx.shares.sessions();
    let sessions_max = ctx.cache.config().get(keys::GROUP_SHARE_MAX_SHARE_SESSIONS);
    let sessions_max = usize::try_from(sessions_max).unwrap_or(0);
    let session = match epoch {
        INITIAL_EPOCH => sessions.begin(member.clone(), ctx.connection.peer, sessions_max)?,
        FINAL_EPOCH => sessions.end(&member)?,
        epoch => sessions.resume(&member, epoch)?,
    };
    let settings = settings(ctx.cache, &member.group);
    let acquire = acquire_limits(ctx, &member, &request);
    let mut acknowledged = Acknowledgements::default();
    let mut session = session.lock();
    for topic in request.topics {
        for partition in topic.partitions {
            let id = (topic.topic_id, partition.partition_index);
            session.partitions.insert(id);
            let batches: Vec<Acknowledge> = partition
                .acknowledgement_batches
                .into_iter()
                .map(|batch| Acknowledge {
                    first: batch.first_offset,
                    last: batch.last_offset,
                    types: batch.acknowledge_types,
                })
                .collect();
            if !batches.is_empty() {
                acknowledged.apply(ctx, &member, id, &batches, request.is_renew_ack, &settings);
            }
        }
    }
    if epoch == FINAL_EPOCH {
        ctx.shares.release_session(&member, &session, ctx.now);
    }
    let forgotten = request
        .forgotten_topics_data
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic_id, *partition)));
    let forgotten: std::collections::BTreeSet<_> = forgotten.collect();
    session.partitions.retain(|id| !forgotten.contains(id));
    let acquires = epoch != FINAL_EPOCH && !request.is_renew_ack && request.max_records > 0;

    let wanted: Vec<_> = if acquires { session.rotate().collect() } else { Vec::new() };
    let (targets, paused) = find_unless_paused(ctx, &member, wanted);
    evict_unknown_partitions(ctx, &mut session);
    let bytes_max = request.max_bytes.min(ctx.cache.config().get(keys::FETCH_MAX_BYTES));
    let bytes_max = u32::try_from(bytes_max).unwrap_or(0).min(ctx.fetch_bytes_max());
    Ok(ShareFetchWait {
        backoff: retry_backoff(ctx.cache, &member.group),
        member,
        targets,
        paused,
        acknowledged,
        acquire,
        bytes_min: u32::try_from(request.min_bytes).unwrap_or(0).min(bytes_max),
        bytes_max,
        is_initial: epoch == INITIAL_EPOCH,
        settings,
        deadline: ctx.deadline(if acquires { request.max_wait_ms } else { 0 }),
        retry_at: Monotonic::NEVER,
    })
}

fn acquire_limits(ctx: &Context<'_>, member: &Member, request: &ShareFetchRequest) -> Acquire {
    let is_record_limit =
        request.share_acquire_mode == RECORD_LIMIT || forces_record_limit(ctx.cache, &member.group);
    Acquire {
        mode: if is_record_limit { AcquireMode::Records } else { AcquireMode::Batches },
        records_max: request.max_records.into(),
        batch_size: i64::from(request.batch_size.max(1)),
    }
}

/// Bounds a large session by evicting the partitions that do not exist.
fn evict_unknown_partitions(ctx: &Context<'_>, session: &mut ShareSession) {
    if session.partitions.len() > UNCHECKED_PARTITIONS_MAX {
        session.partitions.retain(|(topic, index)| {
            ctx.image.partition(*topic, ottla_protocol::ids::PartitionIndex(*index)).is_some()
        });
        session.partitions.shrink_to_fit();
    }
}

/// Returns the targets of the `wanted` partitions, and those partitions whose lock a paused disk holds.
fn find_unless_paused(
    ctx: &Context<'_>,
    member: &Member,
    wanted: Vec<PartitionId>,
) -> (Vec<Target>, Vec<PartitionId>) {
    let mut targets = Vec::new();
    let mut paused = Vec::new();
    for id in wanted {
        if pause_delay(ctx, id).is_some() {
            paused.push(id);
        } else {
            targets.push(Target { id, found: find(ctx, member, id) });
        }
    }
    (targets, paused)
}

/// Returns when to try again if a paused disk holds the partition's lock.
fn pause_delay(ctx: &Context<'_>, (topic_id, index): PartitionId) -> Option<Duration> {
    slow_disks::read_delay(ctx, &*ctx.partitions.get(topic_id, index)?)
}

fn find(
    ctx: &Context<'_>,
    member: &Member,
    (topic_id, partition): PartitionId,
) -> Result<Arc<SharedPartition>, ErrorCode> {
    let topic = ctx.image.topic_by_id(topic_id).ok_or(ErrorCode::UnknownTopicId)?;
    ctx.check(Operation::Read, Resource::Topic(&topic.name))?;
    if ctx.filters_records_of(&topic.name) {
        // The members of a share group may have different permissions.
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let found = ctx.partitions.find(topic, partition)?;
    // Only the leader may load the state: loading fences earlier epochs and resumes dead letters.
    found.offsets(None).map_err(|error| ErrorCode::from(&error))?;
    let key = ShareKey { group: member.group.clone(), topic_id, partition };
    Ok(ctx.shares.get_or_load(&key, &found))
}

impl Wait<ShareFetchResponse> for ShareFetchWait {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<ShareFetchResponse> {
        if !self.acknowledged.are_known(ctx) {
            return None;
        }
        // `expired` may refer to `retry_at`, which only asks for another read.
        let mut is_due = expired && ctx.now.monotonic >= self.deadline;
        if self.bytes_min > 1 && !is_due {
            // Measure first: records that are acquired stay locked, so they cannot wait for `bytes_min`.
            let missing = Cell::new(self.bytes_min);
            let (_, is_urgent) = self.read(ctx, Some(&missing));
            if missing.get() > 0 && !is_urgent {
                return None;
            }
            is_due = is_urgent;
        }
        let (taken, is_urgent) = self.read(ctx, None);
        (is_due || is_urgent || !taken.is_empty()).then(|| self.build_response(ctx, taken))
    }

    fn deadline(&self) -> Monotonic {
        // Acknowledgements wait until they are persisted, without a timeout.
        if self.acknowledged.are_pending() {
            Monotonic::NEVER
        } else {
            self.deadline.min(self.retry_at)
        }
    }
}

impl ShareFetchWait {
    /// Acquires records, or with `missing_bytes` only measures them. Also returns whether to respond without any.
    fn read(
        &mut self,
        ctx: &Context<'_>,
        missing_bytes: Option<&Cell<u32>>,
    ) -> (Vec<(PartitionId, AcquiredBatches)>, bool) {
        let retry_at = Cell::new(Monotonic::NEVER);
        let retry_after = |delay| retry_at.set(retry_at.get().min(ctx.now.monotonic.plus(delay)));
        for id in std::mem::take(&mut self.paused) {
            if let Some(delay) = pause_delay(ctx, id) {
                retry_after(delay);
                self.paused.push(id);
            } else {
                self.targets.push(Target { id, found: find(ctx, &self.member, id) });
            }
        }
        let indexed_bytes = Cell::new(0);
        let mut left = self.acquire;
        let mut bytes_left = self.bytes_max;
        let mut taken: Vec<(PartitionId, AcquiredBatches)> = Vec::new();
        let has_nothing_to_await = self.paused.is_empty()
            && self.targets.iter().all(|target| is_unreadable(&target.found));
        // The results of acknowledgements do not wait for records.
        let mut is_urgent = has_nothing_to_await || self.acknowledged.partitions().next().is_some();
        for target in &mut self.targets {
            let shared = match &target.found {
                Ok(shared) if left.records_max > 0 && (bytes_left > 0 || taken.is_empty()) => {
                    shared
                }
                Ok(_) => continue,
                Err(error) => {
                    is_urgent |= is_urgent_error(*error) && !is_unreadable(&target.found);
                    continue;
                }
            };
            if let Some(delay) = pause_delay(ctx, target.id) {
                retry_after(delay);
                continue;
            }
            let wanted = AcquireRequest {
                member: &self.member.id,
                acquire: left,
                bytes_max: bytes_left,
                at_least_one_batch: taken.is_empty(),
                missing_bytes,
                settings: &self.settings,
                backoff: self.backoff,
                retry_at: &retry_at,
                indexed_bytes: &indexed_bytes,
                is_urgent: Cell::from_mut(&mut is_urgent),
            };
            match shared.acquire(ctx.shares, &wanted, ctx.now, ctx.waiter) {
                Ok(None) => {}
                Ok(Some(found)) => {
                    let records: i64 = found.acquired.iter().map(|a| a.last - a.first + 1).sum();
                    left.records_max -= records;
                    bytes_left = bytes_left.saturating_sub(found.batches.bytes());
                    taken.push((target.id, found));
                }
                Err(error) => {
                    is_urgent |= is_urgent_error(error);
                    target.found = Err(error);
                }
            }
        }
        self.retry_at = retry_at.get().max(ctx.now.monotonic.plus_millis(1));
        (taken, is_urgent)
    }

    fn build_response(
        &self,
        ctx: &Context<'_>,
        taken: Vec<(PartitionId, AcquiredBatches)>,
    ) -> ShareFetchResponse {
        let lock_ms = self.settings.share_record_lock_duration_ms;
        let mut response =
            ShareFetchResponse { acquisition_lock_timeout_ms: lock_ms, ..Default::default() };
        ctx.count_sent_bytes(taken.iter().map(|(_, found)| u64::from(found.batches.bytes())).sum());
        let mut taken: BTreeMap<PartitionId, AcquiredBatches> = taken.into_iter().collect();
        let mut partitions: BTreeMap<PartitionId, Option<ErrorCode>> =
            self.acknowledged.partitions().map(|id| (id, None)).collect();
        partitions.extend(self.paused.iter().map(|id| (*id, None)));
        let targets = self.targets.iter();
        partitions.extend(targets.map(|target| (target.id, target.found.as_ref().err().copied())));
        for (id, error) in partitions {
            let error = error.filter(|error| *error != COORDINATOR_MOVING);
            let acknowledged = self.acknowledged.error(id);
            let fetched = taken.remove(&id);
            if !self.is_initial && error.is_none() && acknowledged.is_none() && fetched.is_none() {
                continue;
            }
            let mut data = PartitionData {
                partition_index: id.1,
                error_code: error.unwrap_or(ErrorCode::None).code(),
                acknowledge_error_code: acknowledged.unwrap_or(ErrorCode::None).code(),
                records: Some(Records::default()),
                ..Default::default()
            };
            if let Some(fetched) = fetched {
                let bytes = u64::from(fetched.batches.bytes());
                ctx.metrics.bytes_out.add(bytes);
                if let Some(partition) = ctx.partitions.get(id.0, id.1) {
                    partition.traffic.bytes_out.add(bytes);
                    ctx.connection.trail.record_topic(&partition.name);
                }
                data.records = Some(match fetched.batches {
                    Batches::Local(slice) => ctx.attach(slice),
                    Batches::Memory(bytes) => ctx.attach_bytes(bytes),
                });
                let acquired = fetched.acquired.iter().map(|acquired| AcquiredRecords {
                    first_offset: acquired.first,
                    last_offset: acquired.last,
                    delivery_count: acquired.count,
                    ..Default::default()
                });
                data.acquired_records = acquired.collect();
            }
            if let Some((leader_id, leader_epoch)) = current_leader(ctx, id, error) {
                data.current_leader =
                    LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() };
                add_endpoint(ctx, &mut response.node_endpoints, leader_id);
            }
            push(&mut response.responses, id, data);
        }
        response
    }
}

fn add_endpoint(ctx: &Context<'_>, nodes: &mut Vec<NodeEndpoint>, id: i32) {
    if nodes.iter().any(|node| node.node_id == id) {
        return;
    }
    let found = ctx.endpoints().find(|(node, ..)| node.0 == id);
    nodes.extend(found.map(|(id, endpoint, rack)| NodeEndpoint {
        node_id: id.0,
        host: endpoint.host.into(),
        port: i32::from(endpoint.port),
        rack,
        ..Default::default()
    }));
}

fn push(topics: &mut Vec<ShareFetchableTopicResponse>, id: PartitionId, data: PartitionData) {
    match topics.last_mut().filter(|last| last.topic_id == id.0) {
        Some(topic) => topic.partitions.push(data),
        None => topics.push(ShareFetchableTopicResponse {
            topic_id: id.0,
            partitions: vec![data],
            ..Default::default()
        }),
    }
}
