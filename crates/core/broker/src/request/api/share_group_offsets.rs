//! DescribeShareGroupOffsets, AlterShareGroupOffsets and DeleteShareGroupOffsets (KIP-932): read the start
//! offsets of a share group, and change them while the group is empty.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytestring::ByteString;
use ottla_coordinator::{
    GroupOperation, GroupResponse, ShareGroupState, ShareKey, SharePartitionsUpdate, ShareState,
    ShareStateOperation, ShareStateRequest,
};
use ottla_protocol::codec::Message;
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use ottla_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse, alter_share_group_offsets_response,
    delete_share_group_offsets_response, describe_share_group_offsets_response,
};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_runtime::wait::Promise;
use ottla_security::Resource;

use super::gather::{gather, gather_then, gather_with};
use super::{ApiHandler, Operation, Reply, Rule, error_with_message, group, share_status};
use crate::coordinator::lag::{self, Found};
use crate::coordinator::share::SHARE_STATE_TOPIC;
use crate::observability::audit::GROUP;
use crate::observability::health::quoted;
use crate::request::context::Context;

/// The epoch with which the group coordinator creates a group, as it does when the offsets of an unknown one are set.
const INITIAL_GROUP_EPOCH: i32 = 1;

fn get_group(ctx: &Context<'_>, group_id: &ByteString) -> Arc<Promise<GroupResponse>> {
    group::submit(ctx, group_id, GroupOperation::DescribeSharePartitions(group_id.clone()))
}

fn group_state(response: Option<GroupResponse>) -> Result<ShareGroupState, ErrorCode> {
    match response {
        Some(GroupResponse::SharePartitions(state)) => state,
        _ => Err(ErrorCode::UnknownServerError),
    }
}

fn submit(
    ctx: &Context<'_>,
    key: ShareKey,
    operation: ShareStateOperation,
) -> Arc<Promise<ShareState>> {
    let promise = Promise::new();
    let completion = Arc::clone(&promise);
    let command = ShareStateRequest { key, operation };
    ctx.coordinators
        .persister()
        .submit(ctx.coordinators, command, move |state| completion.complete(state));
    promise
}

/// Deletes the state of a share partition, without retries.
pub(super) fn delete_state(ctx: &Context<'_>, key: ShareKey) -> Arc<Promise<ShareState>> {
    // The share coordinator removes a deleted topic's state by itself, and rejects requests for it.
    if ctx.image.topic_by_id(key.topic_id).is_none() {
        return Promise::completed(ShareState::none(ErrorCode::None));
    }
    submit(ctx, key, ShareStateOperation::Delete)
}

/// Maps the error of a failed state deletion. Transient errors become the retriable
/// COORDINATOR_NOT_AVAILABLE.
pub(super) const fn deletion_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::NetworkException | ErrorCode::RequestTimedOut => {
            ErrorCode::CoordinatorNotAvailable
        }
        error if is_coordinator_unready(error) => ErrorCode::CoordinatorNotAvailable,
        error => error,
    }
}

/// Writes an audit event for a change that the share coordinator has stored.
fn audit(ctx: &Context<'_>, group: &str, partitions: usize, what: &str) {
    if partitions > 0 {
        let line =
            format!("offsets of share group {} for {partitions} partitions {what}", quoted(group));
        ctx.audit_context().report((GROUP, group), line);
    }
}

fn error_response<R: Message>(error: ErrorCode) -> R {
    error_with_message(error, error_message(error).as_deref())
}

/// Returns the error's text; `None` on success.
pub(super) fn error_message(error: ErrorCode) -> Option<ByteString> {
    (error != ErrorCode::None).then(|| error.to_string().into())
}

pub(super) struct DescribeShareGroupOffsets;

/// A partition to describe. The share coordinator is asked for its state unless `rejected` holds an error.
struct Row {
    /// The position of the group in the request and in the response.
    group: usize,
    topic: ByteString,
    partition: i32,
    rejected: Option<ErrorCode>,
}

impl Row {
    fn id(&self, ctx: &Context<'_>) -> Option<lag::PartitionId> {
        Some((ctx.image.topic(&self.topic)?.id, PartitionIndex(self.partition)))
    }
}

impl ApiHandler for DescribeShareGroupOffsets {
    type Request = DescribeShareGroupOffsetsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Group(Operation::Describe);
    const COST: usize = super::limits::UNKNOWN_COST;

    fn handle(
        ctx: &Context<'_>,
        mut request: DescribeShareGroupOffsetsRequest,
    ) -> Reply<DescribeShareGroupOffsetsResponse> {
        super::dedup_by_key(&mut request.groups, |group| group.group_id.clone());
        if request.groups.first().is_some_and(share_status::is_requested) {
            let groups = request.groups.into_iter().map(|group| share_status::describe(ctx, group));
            return Reply::Now(DescribeShareGroupOffsetsResponse {
                groups: groups.collect(),
                ..Default::default()
            });
        }
        let lookups = request.groups.iter().map(|group| {
            match ctx.check(Operation::Describe, Resource::Group(&group.group_id)) {
                Ok(()) => get_group(ctx, &group.group_id),
                Err(error) => Promise::completed(GroupResponse::SharePartitions(Err(error))),
            }
        });
        gather_then(ctx, lookups.collect(), move |ctx, responses| {
            describe(ctx, request.groups, responses)
        })
    }
}

/// The requested partitions of a group, or all of them if `topics` is `None`.
fn rows_of(
    ctx: &Context<'_>,
    group: usize,
    topics: Option<Vec<DescribeShareGroupOffsetsRequestTopic>>,
    known: Result<ShareGroupState, ErrorCode>,
) -> Result<Vec<Row>, ErrorCode> {
    let may_see = |topic: &str| ctx.authorize_quietly(Operation::Describe, Resource::Topic(topic));
    let known = match known {
        Ok(known) => known.partitions,
        // The group may have been deleted, or not have been created yet.
        Err(ErrorCode::GroupIdNotFound) => Vec::new(),
        Err(error) => return Err(error),
    };
    let Some(topics) = topics else {
        let known = known.into_iter().filter_map(|key| {
            let topic = ByteString::from(&*ctx.image.topic_by_id(key.topic_id)?.name);
            let partition = key.partition;
            may_see(&topic).then_some(Row { group, topic, partition, rejected: None })
        });
        return Ok(known.collect());
    };
    let rows = topics.into_iter().flat_map(|topic| {
        let name = topic.topic_name;
        let rejected = (!may_see(&name)).then_some(ErrorCode::TopicAuthorizationFailed);
        topic.partitions.into_iter().map(move |partition| {
            let topic = name.clone();
            Row { group, topic, partition, rejected }
        })
    });
    Ok(rows.collect())
}

fn describe(
    ctx: &Context<'_>,
    groups: Vec<DescribeShareGroupOffsetsRequestGroup>,
    responses: Vec<GroupResponse>,
) -> Reply<DescribeShareGroupOffsetsResponse> {
    use describe_share_group_offsets_response as r;
    let mut response = DescribeShareGroupOffsetsResponse::default();
    let mut rows = Vec::new();
    for (index, (group, state)) in groups.into_iter().zip(responses).enumerate() {
        let mut described = r::DescribeShareGroupOffsetsResponseGroup {
            group_id: group.group_id,
            ..Default::default()
        };
        match rows_of(ctx, index, group.topics, group_state(Some(state))) {
            Ok(partitions) => rows.extend(partitions),
            Err(error) => {
                described.error_code = error.code();
            }
        }
        response.groups.push(described);
    }
    let states = rows.iter().map(|row| {
        let topic = ctx.image.topic(&row.topic).filter(|topic| {
            row.rejected.is_none() && topic.partition(PartitionIndex(row.partition)).is_some()
        });
        let group = response.groups.get(row.group).map(|group| group.group_id.clone());
        match (topic, group) {
            (Some(topic), Some(group)) => {
                let key = ShareKey { group, topic_id: topic.id, partition: row.partition };
                submit(ctx, key, ShareStateOperation::ReadSummary)
            }
            _ => Promise::completed(ShareState::none(ErrorCode::None)),
        }
    });
    gather_then(ctx, states.collect(), move |ctx, states: Vec<ShareState>| {
        // Version 0 has no lag field.
        let has_lag = |state: &ShareState| ctx.version() >= 1 && state.start_offset >= 0;
        let started = rows.iter().zip(&states).filter(|(_, state)| has_lag(state));
        let wanted = started.filter_map(|(row, _)| Some((row.id(ctx)?, Default::default())));
        let leaders = ctx.coordinators.leader_offsets(wanted.collect());
        gather_with(ctx, leaders, move |ctx, found| {
            let leaders = found.into_iter().flatten().collect();
            add_rows(ctx, response, rows.into_iter().zip(states), &leaders)
        })
    })
}

fn add_rows(
    ctx: &Context<'_>,
    mut response: DescribeShareGroupOffsetsResponse,
    rows: impl Iterator<Item = (Row, ShareState)>,
    leaders: &Found,
) -> DescribeShareGroupOffsetsResponse {
    use describe_share_group_offsets_response as r;
    let mut positions = BTreeMap::new();
    for (row, state) in rows {
        // The id would reveal that a denied topic exists.
        let topic = if row.rejected.is_none() { ctx.image.topic(&row.topic) } else { None };
        let error = row.rejected.unwrap_or(state.error);
        let is_ok = error == ErrorCode::None;
        let data = r::DescribeShareGroupOffsetsResponsePartition {
            partition_index: row.partition,
            start_offset: if is_ok { state.start_offset } else { -1 },
            leader_epoch: if is_ok { state.leader_epoch } else { 0 },
            lag: if is_ok { lag(ctx, &row, &state, leaders) } else { -1 },
            error_code: error.code(),
            error_message: error_message(error),
            ..Default::default()
        };
        let Some(group) = response.groups.get_mut(row.group) else { continue };
        let position =
            *positions.entry((row.group, row.topic.clone())).or_insert(group.topics.len());
        match group.topics.get_mut(position) {
            Some(topic) => topic.partitions.push(data),
            None => group.topics.push(r::DescribeShareGroupOffsetsResponseTopic {
                topic_id: topic.map(|topic| topic.id).unwrap_or_default(),
                topic_name: row.topic,
                partitions: vec![data],
                ..Default::default()
            }),
        }
    }
    response
}

/// The share partition's lag; -1 if unknown.
fn lag(ctx: &Context<'_>, row: &Row, state: &ShareState, leaders: &Found) -> i64 {
    match row.id(ctx).and_then(|id| leaders.get(&id)) {
        Some(log) if state.start_offset >= 0 => {
            lag::lag(log.log_start..log.high_watermark, state.start_offset, state.complete_count)
        }
        _ => -1,
    }
}

pub(super) struct AlterShareGroupOffsets;

impl ApiHandler for AlterShareGroupOffsets {
    type Request = AlterShareGroupOffsetsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Group(Operation::Read);

    fn handle(
        ctx: &Context<'_>,
        request: AlterShareGroupOffsetsRequest,
    ) -> Reply<AlterShareGroupOffsetsResponse> {
        if let Err(error) = ctx.check(Operation::Read, Resource::Group(&request.group_id)) {
            return Reply::Now(error_response(error));
        }
        if ctx.image.topic(SHARE_STATE_TOPIC).is_none() {
            ctx.create_automatically(vec![SHARE_STATE_TOPIC.into()]);
        }
        let lookups = vec![get_group(ctx, &request.group_id)];
        gather_then(ctx, lookups, move |ctx, responses| {
            match group_state(responses.into_iter().next()) {
                Ok(group) if !group.is_empty => {
                    Reply::Now(error_response(ErrorCode::NonEmptyGroup))
                }
                Err(error) if error != ErrorCode::GroupIdNotFound => {
                    Reply::Now(error_response(error))
                }
                known => {
                    alter(ctx, request, known.map_or(INITIAL_GROUP_EPOCH, |group| group.epoch))
                }
            }
        })
    }
}

const fn is_coordinator_unready(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NotCoordinator
    )
}

/// A partition of an AlterShareGroupOffsets request.
struct RequestedPartition {
    topic_name: ByteString,
    /// The topic's id; zero if the topic is unknown or the client may not describe it.
    topic_id: Uuid,
    partition: i32,
}

fn alter(
    ctx: &Context<'_>,
    request: AlterShareGroupOffsetsRequest,
    epoch: i32,
) -> Reply<AlterShareGroupOffsetsResponse> {
    use alter_share_group_offsets_response as r;
    let group = request.group_id;
    let state_epoch = epoch.saturating_add(1);
    let mut promises = Vec::new();
    let mut partitions = Vec::new();
    for topic in request.topics {
        let rejected = ctx.check(Operation::Read, Resource::Topic(&topic.topic_name)).err();
        // The id would reveal that a denied topic exists.
        let may_see = rejected.is_none()
            || ctx.authorize_quietly(Operation::Describe, Resource::Topic(&topic.topic_name));
        let known = if may_see { ctx.image.topic(&topic.topic_name) } else { None };
        let topic_id = known.map(|topic| topic.id).unwrap_or_default();
        for requested in topic.partitions {
            let partition = requested.partition_index;
            let exists =
                known.is_some_and(|topic| topic.partition(PartitionIndex(partition)).is_some());
            promises.push(if let Some(error) = rejected {
                Promise::completed(ShareState::none(error))
            } else if exists {
                let key = ShareKey { group: group.clone(), topic_id, partition };
                let start_offset = requested.start_offset;
                submit(ctx, key, ShareStateOperation::Initialize { state_epoch, start_offset })
            } else {
                Promise::completed(ShareState::none(ErrorCode::UnknownTopicOrPartition))
            });
            let topic_name = topic.topic_name.clone();
            partitions.push(RequestedPartition { topic_name, topic_id, partition });
        }
    }
    gather_then(ctx, promises, move |ctx, states| {
        // Report an unready coordinator as a top-level error: clients do not retry partition-level errors.
        if let Some(unready) = states.iter().find(|state| is_coordinator_unready(state.error)) {
            return Reply::Now(error_response(unready.error));
        }
        let mut response = AlterShareGroupOffsetsResponse::default();
        let mut initialized = Vec::new();
        let mut positions = BTreeMap::new();
        for (requested, state) in partitions.into_iter().zip(states) {
            let RequestedPartition { topic_name, topic_id, partition } = requested;
            if state.error == ErrorCode::None {
                initialized.push(ShareKey { group: group.clone(), topic_id, partition });
            }
            let data = r::AlterShareGroupOffsetsResponsePartition {
                partition_index: partition,
                error_code: state.error.code(),
                error_message: error_message(state.error),
                ..Default::default()
            };
            let position = *positions.entry(topic_name.clone()).or_insert(response.responses.len());
            match response.responses.get_mut(position) {
                Some(topic) => topic.partitions.push(data),
                None => response.responses.push(r::AlterShareGroupOffsetsResponseTopic {
                    topic_name,
                    topic_id,
                    partitions: vec![data],
                    ..Default::default()
                }),
            }
        }
        audit(ctx, &group, initialized.len(), "altered");
        let update = SharePartitionsUpdate { initialized, ..Default::default() };
        let command = GroupOperation::UpdateSharePartitions { group: group.clone(), update };
        let changed = vec![group::submit(ctx, &group, command)];
        gather(ctx, changed, move |responses| match responses.into_iter().next() {
            Some(GroupResponse::UpdateSharePartitions(ErrorCode::None)) => response,
            Some(GroupResponse::UpdateSharePartitions(error)) => error_response(error),
            _ => error_response(ErrorCode::UnknownServerError),
        })
    })
}

pub(super) struct DeleteShareGroupOffsets;

impl ApiHandler for DeleteShareGroupOffsets {
    type Request = DeleteShareGroupOffsetsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Group(Operation::Delete);

    fn handle(
        ctx: &Context<'_>,
        request: DeleteShareGroupOffsetsRequest,
    ) -> Reply<DeleteShareGroupOffsetsResponse> {
        if let Err(error) = ctx.check(Operation::Delete, Resource::Group(&request.group_id)) {
            return Reply::Now(error_response(error));
        }
        let lookups = vec![get_group(ctx, &request.group_id)];
        gather_then(ctx, lookups, move |ctx, responses| {
            match group_state(responses.into_iter().next()) {
                Ok(group) if !group.is_empty => {
                    Reply::Now(error_response(ErrorCode::NonEmptyGroup))
                }
                Ok(group) => uninitialize_and_delete(ctx, request, group),
                Err(error) => Reply::Now(error_response(error)),
            }
        })
    }
}

/// Marks the partitions as uninitialized first. Otherwise the group would keep assigning partitions
/// without state if this broker failed between the two steps of [`delete`].
fn uninitialize_and_delete(
    ctx: &Context<'_>,
    request: DeleteShareGroupOffsetsRequest,
    known: ShareGroupState,
) -> Reply<DeleteShareGroupOffsetsResponse> {
    let topics = request.topics.iter().filter_map(|topic| ctx.image.topic(&topic.topic_name));
    let allowed =
        topics.filter(|topic| ctx.authorize_quietly(Operation::Read, Resource::Topic(&topic.name)));
    let ids: BTreeSet<_> = allowed.map(|topic| topic.id).collect();
    let keys: Vec<_> =
        known.partitions.iter().filter(|key| ids.contains(&key.topic_id)).cloned().collect();
    let group = request.group_id.clone();
    let update = SharePartitionsUpdate { deleting: keys, ..Default::default() };
    let command = GroupOperation::UpdateSharePartitions { group, update };
    let marked = vec![group::submit(ctx, &request.group_id, command)];
    gather_then(ctx, marked, move |ctx, responses| match responses.into_iter().next() {
        Some(GroupResponse::UpdateSharePartitions(ErrorCode::None)) => delete(ctx, request, &known),
        Some(GroupResponse::UpdateSharePartitions(error)) => Reply::Now(error_response(error)),
        _ => Reply::Now(error_response(ErrorCode::UnknownServerError)),
    })
}

/// A topic of a DeleteShareGroupOffsets request.
struct RequestedTopic {
    topic_name: ByteString,
    /// The topic's id; zero if the topic is rejected.
    topic_id: Uuid,
    rejected: Option<ErrorCode>,
}

/// Returns the group's share partitions of a topic, if the client may delete them.
fn deletable_partitions(
    ctx: &Context<'_>,
    known: &ShareGroupState,
    topic_name: &str,
    topic_id: Uuid,
) -> Result<Vec<ShareKey>, ErrorCode> {
    ctx.check(Operation::Read, Resource::Topic(topic_name))?;
    let keys: Vec<ShareKey> =
        known.partitions.iter().filter(|key| key.topic_id == topic_id).cloned().collect();
    if keys.is_empty() {
        return Err(ErrorCode::UnknownTopicOrPartition);
    }
    Ok(keys)
}

/// Deletes the state of the requested topics' partitions, and then removes those partitions from the group.
fn delete(
    ctx: &Context<'_>,
    mut request: DeleteShareGroupOffsetsRequest,
    known: &ShareGroupState,
) -> Reply<DeleteShareGroupOffsetsResponse> {
    super::dedup_by_key(&mut request.topics, |topic| topic.topic_name.clone());
    use delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as Deleted;
    let group = request.group_id;
    let mut topics = Vec::new();
    let mut promises = Vec::new();
    let mut keys = Vec::new();
    for topic in request.topics {
        let topic_name = topic.topic_name;
        let topic_id = ctx.image.topic(&topic_name).map(|topic| topic.id).unwrap_or_default();
        match deletable_partitions(ctx, known, &topic_name, topic_id) {
            Ok(partitions) => {
                topics.push(RequestedTopic { topic_name, topic_id, rejected: None });
                for key in partitions {
                    promises.push(delete_state(ctx, key.clone()));
                    keys.push(key);
                }
            }
            Err(error) => {
                let topic_id = Uuid::default();
                topics.push(RequestedTopic { topic_name, topic_id, rejected: Some(error) });
            }
        }
    }
    gather_then(ctx, promises, move |ctx, states| {
        let mut failed: BTreeMap<Uuid, ErrorCode> = BTreeMap::new();
        let mut deleted = Vec::new();
        for (key, state) in keys.into_iter().zip(states) {
            match deletion_error(state.error) {
                ErrorCode::None => deleted.push(key),
                error => {
                    failed.insert(key.topic_id, error);
                }
            }
        }
        audit(ctx, &group, deleted.len(), "deleted");
        // A topic leaves the group only as a whole. Its missing partitions would count as new, and start at offset 0.
        deleted.retain(|key| !failed.contains_key(&key.topic_id));
        let update = SharePartitionsUpdate { deleted, ..Default::default() };
        let command = GroupOperation::UpdateSharePartitions { group: group.clone(), update };
        let changed = vec![group::submit(ctx, &group, command)];
        gather(ctx, changed, move |responses| {
            let update_error = match responses.into_iter().next() {
                Some(GroupResponse::UpdateSharePartitions(error)) => error,
                _ => ErrorCode::UnknownServerError,
            };
            if failed.values().any(|error| is_coordinator_unready(*error)) {
                return error_response(ErrorCode::CoordinatorNotAvailable);
            }
            let topics =
                topics.into_iter().map(|RequestedTopic { topic_name, topic_id, rejected }| {
                    let error = rejected.or(failed.get(&topic_id).copied()).unwrap_or(update_error);
                    let error_code = error.code();
                    let error_message = error_message(error);
                    Deleted {
                        topic_name,
                        topic_id,
                        error_code,
                        error_message,
                        ..Default::default()
                    }
                });
            DeleteShareGroupOffsetsResponse { responses: topics.collect(), ..Default::default() }
        })
    })
}
