//! ShareFetch (KIP-932): a member of a share group takes records, and says what it has done with others.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_config::{GroupConfig, keys};
use ottla_coordinator::{Acknowledge, Acquire, AcquireMode, ShareKey};
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::share_fetch_response::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchableTopicResponse,
};
use ottla_protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use ottla_protocol::{ErrorCode, Records};
use ottla_security::Resource;

use super::share::{Acknowledged, Place, member};
use super::{Handler, Operation, Reply, Rule, Wait};
use crate::request::context::Context;
use crate::share::{
    AcquireRequest, AcquiredBatches, FINAL_EPOCH, INITIAL_EPOCH, Member, ShareSession,
    SharedPartition, settings,
};

/// The ShareFetch API.
pub(super) struct ShareFetch;

/// The share coordinator is about to move. Clients take this error for the end; they are told that there
/// is nothing yet, and the next request asks the coordinator again.
const COORDINATOR_AWAY: ErrorCode = ErrorCode::CoordinatorNotAvailable;

/// Whether a client is told at once. A group that does not read the partition is told so in time.
fn is_urgent_error(error: ErrorCode) -> bool {
    ![ErrorCode::UnknownServerError, COORDINATOR_AWAY].contains(&error)
}

/// The acquire mode that counts records, not batches.
const RECORD_LIMIT: i8 = 1;

impl Handler for ShareFetch {
    type Request = ShareFetchRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2;
    const RULE: Rule = Rule::Group(Operation::Read);

    fn handle(ctx: &Context<'_>, request: ShareFetchRequest) -> Reply<ShareFetchResponse> {
        match begin(ctx, request) {
            Err(error) => {
                Reply::Now(ShareFetchResponse { error_code: error.code(), ..Default::default() })
            }
            Ok(mut wait) => match wait.poll(ctx, wait.deadline <= ctx.now.monotonic) {
                Some(response) => Reply::Now(response),
                None => Reply::wait(wait),
            },
        }
    }
}

struct Target {
    place: Place,
    found: Result<Arc<SharedPartition>, ErrorCode>,
}

/// A larger session keeps only partitions that exist. The others get their error once.
const UNCHECKED_PARTITIONS_MAX: usize = 1000;

struct Fetching {
    member: Member,
    targets: Vec<Target>,
    acknowledged: Acknowledged,
    acquire: Acquire,
    bytes_max: u32,
    /// The first answer of a session names every partition.
    names_all: bool,
    settings: GroupConfig,
    deadline: Monotonic,
}

fn begin(ctx: &Context<'_>, request: ShareFetchRequest) -> Result<Fetching, ErrorCode> {
    let member = member(ctx, request.group_id.as_ref(), request.member_id.as_ref())?;
    let epoch = request.share_session_epoch;
    let says = |p: &ottla_protocol::messages::share_fetch_request::FetchPartition| {
        !p.acknowledgement_batches.is_empty()
    };
    let acknowledges = request.topics.iter().flat_map(|topic| &topic.partitions).any(says);
    let wants = [request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms];
    if (epoch == INITIAL_EPOCH && acknowledges) || (request.is_renew_ack && wants != [0; 4]) {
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
    let mut acknowledged = Acknowledged::default();
    let mut session = session.lock();
    for topic in request.topics {
        for partition in topic.partitions {
            let place = (topic.topic_id, partition.partition_index);
            session.partitions.insert(place);
            let said: Vec<Acknowledge> = partition
                .acknowledgement_batches
                .into_iter()
                .map(|batch| Acknowledge {
                    first: batch.first_offset,
                    last: batch.last_offset,
                    types: batch.acknowledge_types,
                })
                .collect();
            if !said.is_empty() {
                acknowledged.apply(ctx, &member, place, (&said, request.is_renew_ack));
            }
        }
    }
    let forgotten = request
        .forgotten_topics_data
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic_id, *partition)));
    let forgotten: std::collections::BTreeSet<_> = forgotten.collect();
    session.partitions.retain(|place| !forgotten.contains(place));
    let settings = settings(ctx.cache, &member.group);
    let takes = epoch != FINAL_EPOCH && !request.is_renew_ack && request.max_records > 0;
    if epoch == FINAL_EPOCH {
        ctx.shares.release_session(&member, &session, ctx.now);
    }
    let targets = if takes { targets(ctx, &member, &session, epoch) } else { Vec::new() };
    evict_unknown_partitions(ctx, &mut session);
    let bytes_max = request.max_bytes.min(ctx.cache.config().get(keys::FETCH_MAX_BYTES));
    let is_single = request.share_acquire_mode == RECORD_LIMIT;
    Ok(Fetching {
        member,
        targets,
        acknowledged,
        acquire: Acquire {
            mode: if is_single { AcquireMode::Records } else { AcquireMode::Batches },
            records_max: request.max_records.into(),
            batch_size: i64::from(request.batch_size.max(1)),
        },
        bytes_max: u32::try_from(bytes_max).unwrap_or(0).min(ctx.fetch_bytes_max()),
        names_all: epoch == INITIAL_EPOCH,
        settings,
        deadline: ctx.deadline(if takes { request.max_wait_ms } else { 0 }),
    })
}

/// Bounds a large session by the partitions that exist.
fn evict_unknown_partitions(ctx: &Context<'_>, session: &mut ShareSession) {
    if session.partitions.len() > UNCHECKED_PARTITIONS_MAX {
        session.partitions.retain(|(topic, index)| {
            ctx.image.partition(*topic, ottla_protocol::ids::PartitionIndex(*index)).is_some()
        });
        session.partitions.shrink_to_fit();
    }
}

/// The partitions of a session, each of which has its turn to be the first.
fn targets(ctx: &Context<'_>, member: &Member, session: &ShareSession, epoch: i32) -> Vec<Target> {
    let all = &session.partitions;
    let start = usize::try_from(epoch).unwrap_or(0) % all.len().max(1);
    let places = all.iter().skip(start).chain(all.iter().take(start));
    places.map(|place| Target { place: *place, found: find(ctx, member, *place) }).collect()
}

fn find(
    ctx: &Context<'_>,
    member: &Member,
    (topic_id, partition): Place,
) -> Result<Arc<SharedPartition>, ErrorCode> {
    let topic = ctx.image.topic_by_id(topic_id).ok_or(ErrorCode::UnknownTopicId)?;
    ctx.check(Operation::Read, Resource::Topic(&topic.name))?;
    let found = ctx.partitions.find(topic, partition)?;
    let key = ShareKey { group: member.group.clone(), topic_id, partition };
    Ok(ctx.shares.get_or_load(&key, &found))
}

impl Wait<ShareFetchResponse> for Fetching {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<ShareFetchResponse> {
        if !self.acknowledged.are_known(ctx) {
            return None;
        }
        let mut left = self.acquire;
        let mut bytes_left = self.bytes_max;
        let mut taken: Vec<(Place, AcquiredBatches)> = Vec::new();
        let mut is_urgent = self.targets.is_empty() || self.acknowledged.places().next().is_some();
        for target in &mut self.targets {
            let shared = match &target.found {
                Ok(shared) if left.records_max > 0 && (bytes_left > 0 || taken.is_empty()) => {
                    shared
                }
                Ok(_) => continue,
                Err(error) => {
                    is_urgent |= is_urgent_error(*error);
                    continue;
                }
            };
            let wanted = AcquireRequest {
                member: &self.member.id,
                acquire: left,
                bytes_max: bytes_left,
                settings: &self.settings,
            };
            match shared.acquire(ctx.shares, &wanted, ctx.now, ctx.waiter) {
                Ok(None) => {}
                Ok(Some(found)) => {
                    let records: i64 = found.acquired.iter().map(|a| a.last - a.first + 1).sum();
                    left.records_max -= records;
                    bytes_left = bytes_left.saturating_sub(found.slice.len);
                    taken.push((target.place, found));
                }
                Err(error) => {
                    is_urgent |= is_urgent_error(error);
                    target.found = Err(error);
                }
            }
        }
        (expired || is_urgent || !taken.is_empty()).then(|| self.answer(ctx, taken))
    }

    fn deadline(&self) -> Monotonic {
        // Acknowledgements are answered when they are stored, however long that takes.
        if self.acknowledged.are_pending() { Monotonic::NEVER } else { self.deadline }
    }
}

impl Fetching {
    fn answer(
        &self,
        ctx: &Context<'_>,
        taken: Vec<(Place, AcquiredBatches)>,
    ) -> ShareFetchResponse {
        let lock_ms = self.settings.share_record_lock_duration_ms;
        let mut response =
            ShareFetchResponse { acquisition_lock_timeout_ms: lock_ms, ..Default::default() };
        let mut taken: BTreeMap<Place, AcquiredBatches> = taken.into_iter().collect();
        let mut places: BTreeMap<Place, Option<ErrorCode>> =
            self.acknowledged.places().map(|place| (place, None)).collect();
        let targets = self.targets.iter();
        places.extend(targets.map(|target| (target.place, target.found.as_ref().err().copied())));
        for (place, error) in places {
            let error = error.filter(|error| *error != COORDINATOR_AWAY);
            let acknowledged = self.acknowledged.error(place);
            let got = taken.remove(&place);
            if !self.names_all && error.is_none() && acknowledged.is_none() && got.is_none() {
                continue;
            }
            let mut data = PartitionData {
                partition_index: place.1,
                error_code: error.unwrap_or(ErrorCode::None).code(),
                acknowledge_error_code: acknowledged.unwrap_or(ErrorCode::None).code(),
                records: Some(Records::default()),
                ..Default::default()
            };
            if let Some(got) = got {
                ctx.metrics.bytes_out.add(got.slice.len.into());
                data.records = Some(ctx.attach(got.slice));
                let acquired = got.acquired.iter().map(|acquired| AcquiredRecords {
                    first_offset: acquired.first,
                    last_offset: acquired.last,
                    delivery_count: acquired.count,
                    ..Default::default()
                });
                data.acquired_records = acquired.collect();
            }
            let moved = [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch];
            if error.is_some_and(|error| moved.contains(&error)) {
                let (leader_id, leader_epoch) = ctx.leader_of((place.0, ""), place.1);
                data.current_leader =
                    LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() };
                name_node(ctx, &mut response.node_endpoints, leader_id);
            }
            push(&mut response.responses, place, data);
        }
        response
    }
}

fn name_node(ctx: &Context<'_>, nodes: &mut Vec<NodeEndpoint>, id: i32) {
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

fn push(topics: &mut Vec<ShareFetchableTopicResponse>, place: Place, data: PartitionData) {
    match topics.last_mut().filter(|last| last.topic_id == place.0) {
        Some(topic) => topic.partitions.push(data),
        None => topics.push(ShareFetchableTopicResponse {
            topic_id: place.0,
            partitions: vec![data],
            ..Default::default()
        }),
    }
}
