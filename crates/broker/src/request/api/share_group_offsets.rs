//! DescribeShareGroupOffsets, AlterShareGroupOffsets and DeleteShareGroupOffsets (KIP-932): where share
//! groups stand, and how that is changed while nobody reads.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytestring::ByteString;
use ottla_coordinator::{
    Command, Response, ShareGroupState, ShareKey, ShareState, ShareStateAsk, ShareStateCommand,
};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use ottla_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse, alter_share_group_offsets_response,
    delete_share_group_offsets_response, describe_share_group_offsets_response,
};
use ottla_runtime::wait::Promise;
use ottla_security::Resource;

use super::gather::{gather, gather_then};
use super::{Handler, Operation, Reply, Rule, group};
use crate::coordinator::share::SHARE_STATE_TOPIC;
use crate::observability::audit::GROUP;
use crate::observability::health::quoted;
use crate::request::context::Context;

/// What is known of a group, or why nothing is.
fn look(ctx: &Context<'_>, group_id: &ByteString) -> Arc<Promise<Response>> {
    group::submit(ctx, group_id, Command::LookAtShareGroup(group_id.clone()))
}

fn found(response: Option<Response>) -> Result<ShareGroupState, ErrorCode> {
    match response {
        Some(Response::ShareGroup(found)) => found,
        _ => Err(ErrorCode::UnknownServerError),
    }
}

fn ask(ctx: &Context<'_>, key: ShareKey, ask: ShareStateAsk) -> Arc<Promise<ShareState>> {
    let promise = Promise::new();
    let kept = Arc::clone(&promise);
    let command = ShareStateCommand { key, ask };
    ctx.coordinators
        .persister()
        .submit(ctx.coordinators, command, move |state| kept.complete(state));
    promise
}

/// Deletes the state of a share partition, without retries.
pub(super) fn delete_state(ctx: &Context<'_>, key: ShareKey) -> Arc<Promise<ShareState>> {
    ask(ctx, key, ShareStateAsk::Delete)
}

/// The error of a group whose state was not deleted. Clients retry COORDINATOR_NOT_AVAILABLE.
pub(super) const fn deletion_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::NetworkException | ErrorCode::RequestTimedOut => {
            ErrorCode::CoordinatorNotAvailable
        }
        error if is_early(error) => ErrorCode::CoordinatorNotAvailable,
        error => error,
    }
}

/// Reports a change that the share coordinator has stored.
fn report(ctx: &Context<'_>, group: &str, partitions: usize, what: &str) {
    if partitions > 0 {
        let line =
            format!("offsets of share group {} for {partitions} partitions {what}", quoted(group));
        ctx.audit_context().report((GROUP, group), line);
    }
}

fn words(error: ErrorCode) -> Option<ByteString> {
    (error != ErrorCode::None).then(|| error.to_string().into())
}

/// The DescribeShareGroupOffsets API.
pub(super) struct DescribeShareGroupOffsets;

/// A partition in the answer, and its state if that has to be asked for.
struct Row {
    group: usize,
    topic: ByteString,
    partition: i32,
    refused: Option<ErrorCode>,
}

impl Handler for DescribeShareGroupOffsets {
    type Request = DescribeShareGroupOffsetsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Group(Operation::Describe);

    fn cost(_: &Context<'_>, _: &DescribeShareGroupOffsetsRequest) -> usize {
        super::limits::UNKNOWN_COST
    }

    fn handle(
        ctx: &Context<'_>,
        mut request: DescribeShareGroupOffsetsRequest,
    ) -> Reply<DescribeShareGroupOffsetsResponse> {
        super::dedup_by_key(&mut request.groups, |group| group.group_id.clone());
        let looks = request.groups.iter().map(|group| {
            match ctx.check(Operation::Describe, Resource::Group(&group.group_id)) {
                Ok(()) => look(ctx, &group.group_id),
                Err(error) => Promise::completed(Response::ShareGroup(Err(error))),
            }
        });
        gather_then(ctx, looks.collect(), move |ctx, answers| {
            describe(ctx, request.groups, answers)
        })
    }
}

/// The partitions of a group that are asked for, or all.
fn rows_of(
    ctx: &Context<'_>,
    group: usize,
    topics: Option<Vec<DescribeShareGroupOffsetsRequestTopic>>,
    known: Result<ShareGroupState, ErrorCode>,
) -> Result<Vec<Row>, ErrorCode> {
    let may_see = |topic: &str| ctx.may_see(Operation::Describe, Resource::Topic(topic));
    let known = match known {
        Ok(known) => known.partitions,
        // It may have been deleted, or be about to begin.
        Err(ErrorCode::GroupIdNotFound) => Vec::new(),
        Err(error) => return Err(error),
    };
    let Some(topics) = topics else {
        let known = known.into_iter().filter_map(|key| {
            let topic = ByteString::from(&*ctx.image.topic_by_id(key.topic_id)?.name);
            let partition = key.partition;
            may_see(&topic).then_some(Row { group, topic, partition, refused: None })
        });
        return Ok(known.collect());
    };
    let rows = topics.into_iter().flat_map(|topic| {
        let name = topic.topic_name;
        let refused = (!may_see(&name)).then_some(ErrorCode::TopicAuthorizationFailed);
        topic.partitions.into_iter().map(move |partition| {
            let topic = name.clone();
            Row { group, topic, partition, refused }
        })
    });
    Ok(rows.collect())
}

fn describe(
    ctx: &Context<'_>,
    groups: Vec<DescribeShareGroupOffsetsRequestGroup>,
    answers: Vec<Response>,
) -> Reply<DescribeShareGroupOffsetsResponse> {
    use describe_share_group_offsets_response as r;
    let mut response = DescribeShareGroupOffsetsResponse::default();
    let mut rows = Vec::new();
    for (index, (group, answer)) in groups.into_iter().zip(answers).enumerate() {
        let mut described = r::DescribeShareGroupOffsetsResponseGroup {
            group_id: group.group_id,
            ..Default::default()
        };
        match rows_of(ctx, index, group.topics, found(Some(answer))) {
            Ok(found) => rows.extend(found),
            Err(error) => {
                described.error_code = error.code();
            }
        }
        response.groups.push(described);
    }
    let states = rows.iter().map(|row| {
        let topic = ctx.image.topic(&row.topic).filter(|_| row.refused.is_none());
        let group = response.groups.get(row.group).map(|group| group.group_id.clone());
        match (topic, group) {
            (Some(topic), Some(group)) => {
                let key = ShareKey { group, topic_id: topic.id, partition: row.partition };
                ask(ctx, key, ShareStateAsk::Summarize)
            }
            _ => Promise::completed(ShareState::none(ErrorCode::None)),
        }
    });
    super::gather::gather_with(ctx, states.collect(), move |ctx, states| {
        let mut positions = BTreeMap::new();
        for (row, state) in rows.into_iter().zip(states) {
            let topic = ctx.image.topic(&row.topic);
            let missing = topic.is_some_and(|topic| {
                topic.partition(ottla_protocol::ids::PartitionIndex(row.partition)).is_none()
            });
            let unknown = missing.then_some(ErrorCode::UnknownTopicOrPartition);
            let error = row.refused.or(unknown).unwrap_or(state.error);
            let is_told = error == ErrorCode::None;
            let data = r::DescribeShareGroupOffsetsResponsePartition {
                partition_index: row.partition,
                start_offset: if is_told { state.start_offset } else { -1 },
                leader_epoch: if is_told { state.leader_epoch } else { 0 },
                lag: if is_told { lag(ctx, &row, &state) } else { -1 },
                error_code: error.code(),
                error_message: words(error),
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
    })
}

/// What the group has yet to do, as far as this broker has a replica to tell; -1: not known.
fn lag(ctx: &Context<'_>, row: &Row, state: &ShareState) -> i64 {
    let topic = ctx.image.topic(&row.topic);
    let replica = topic.and_then(|topic| ctx.partitions.get(topic.id, row.partition));
    match replica {
        Some(replica) if state.start_offset >= 0 => {
            let left = replica.high_watermark().0 - state.start_offset;
            (left - i64::from(state.complete_count.max(0))).max(0)
        }
        _ => -1,
    }
}

/// The AlterShareGroupOffsets API.
pub(super) struct AlterShareGroupOffsets;

impl Handler for AlterShareGroupOffsets {
    type Request = AlterShareGroupOffsetsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Group(Operation::Read);

    fn handle(
        ctx: &Context<'_>,
        request: AlterShareGroupOffsetsRequest,
    ) -> Reply<AlterShareGroupOffsetsResponse> {
        if let Err(error) = ctx.check(Operation::Read, Resource::Group(&request.group_id)) {
            return Reply::Now(not_altered(error));
        }
        if ctx.image.topic(SHARE_STATE_TOPIC).is_none() {
            ctx.create_automatically(vec![SHARE_STATE_TOPIC.into()]);
        }
        let looked = vec![look(ctx, &request.group_id)];
        gather_then(ctx, looked, move |ctx, answers| match found(answers.into_iter().next()) {
            Ok(group) if !group.is_empty => Reply::Now(not_altered(ErrorCode::NonEmptyGroup)),
            Err(error) if error != ErrorCode::GroupIdNotFound => Reply::Now(not_altered(error)),
            known => alter(ctx, request, known.map_or(1, |group| group.epoch)),
        })
    }
}

fn not_altered(error: ErrorCode) -> AlterShareGroupOffsetsResponse {
    AlterShareGroupOffsetsResponse {
        error_code: error.code(),
        error_message: words(error),
        ..Default::default()
    }
}

/// Whether the coordinator is about to be there.
const fn is_early(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NotCoordinator
    )
}

fn alter(
    ctx: &Context<'_>,
    request: AlterShareGroupOffsetsRequest,
    epoch: i32,
) -> Reply<AlterShareGroupOffsetsResponse> {
    use alter_share_group_offsets_response as r;
    let (group, state_epoch) = (request.group_id, epoch.saturating_add(1));
    let mut promises = Vec::new();
    let mut places = Vec::new();
    for topic in request.topics {
        let refused = ctx.check(Operation::Read, Resource::Topic(&topic.topic_name)).err();
        let known = ctx.image.topic(&topic.topic_name);
        for partition in topic.partitions {
            let index = ottla_protocol::ids::PartitionIndex(partition.partition_index);
            let exists = known.filter(|topic| topic.partition(index).is_some());
            promises.push(match (refused, exists) {
                (Some(error), _) => Promise::completed(ShareState::none(error)),
                (None, None) => {
                    Promise::completed(ShareState::none(ErrorCode::UnknownTopicOrPartition))
                }
                (None, Some(topic)) => {
                    let (group, topic_id) = (group.clone(), topic.id);
                    let key = ShareKey { group, topic_id, partition: index.0 };
                    let start_offset = partition.start_offset;
                    ask(ctx, key, ShareStateAsk::Initialize { state_epoch, start_offset })
                }
            });
            let topic_id = known.map(|topic| topic.id).unwrap_or_default();
            places.push((topic.topic_name.clone(), topic_id, index.0));
        }
    }
    gather_then(ctx, promises, move |ctx, states| {
        // Clients try again what is refused as a whole.
        if let Some(early) = states.iter().find(|state| is_early(state.error)) {
            return Reply::Now(not_altered(early.error));
        }
        let mut response = AlterShareGroupOffsetsResponse::default();
        let (mut begun, mut positions) = (Vec::new(), BTreeMap::new());
        for ((name, topic_id, partition), state) in places.into_iter().zip(states) {
            if state.error == ErrorCode::None {
                begun.push(ShareKey { group: group.clone(), topic_id, partition });
            }
            let data = r::AlterShareGroupOffsetsResponsePartition {
                partition_index: partition,
                error_code: state.error.code(),
                error_message: words(state.error),
                ..Default::default()
            };
            let position = *positions.entry(name.clone()).or_insert(response.responses.len());
            match response.responses.get_mut(position) {
                Some(topic) => topic.partitions.push(data),
                None => response.responses.push(r::AlterShareGroupOffsetsResponseTopic {
                    topic_name: name,
                    topic_id,
                    partitions: vec![data],
                    ..Default::default()
                }),
            }
        }
        report(ctx, &group, begun.len(), "altered");
        let command = Command::ChangeShareGroup { group: group.clone(), begun, ended: Vec::new() };
        let changed = vec![group::submit(ctx, &group, command)];
        gather(ctx, changed, move |answers| match answers.into_iter().next() {
            Some(Response::ShareBegun(ErrorCode::None)) => response,
            Some(Response::ShareBegun(error)) => not_altered(error),
            _ => not_altered(ErrorCode::UnknownServerError),
        })
    })
}

/// The DeleteShareGroupOffsets API.
pub(super) struct DeleteShareGroupOffsets;

impl Handler for DeleteShareGroupOffsets {
    type Request = DeleteShareGroupOffsetsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Group(Operation::Delete);

    fn handle(
        ctx: &Context<'_>,
        request: DeleteShareGroupOffsetsRequest,
    ) -> Reply<DeleteShareGroupOffsetsResponse> {
        if let Err(error) = ctx.check(Operation::Delete, Resource::Group(&request.group_id)) {
            return Reply::Now(not_deleted(error));
        }
        let looked = vec![look(ctx, &request.group_id)];
        gather_then(ctx, looked, move |ctx, answers| match found(answers.into_iter().next()) {
            Ok(group) if !group.is_empty => Reply::Now(not_deleted(ErrorCode::NonEmptyGroup)),
            Ok(group) => delete(ctx, request, &group),
            Err(error) => Reply::Now(not_deleted(error)),
        })
    }
}

fn not_deleted(error: ErrorCode) -> DeleteShareGroupOffsetsResponse {
    DeleteShareGroupOffsetsResponse {
        error_code: error.code(),
        error_message: words(error),
        ..Default::default()
    }
}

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
        let id = ctx.image.topic(&topic.topic_name).map(|topic| topic.id).unwrap_or_default();
        let refused = ctx.check(Operation::Read, Resource::Topic(&topic.topic_name)).err();
        let of_topic = known.partitions.iter().filter(|key| key.topic_id == id);
        let of_topic: Vec<ShareKey> = of_topic.filter(|_| refused.is_none()).cloned().collect();
        let missing = of_topic.is_empty().then_some(ErrorCode::UnknownTopicOrPartition);
        topics.push((topic.topic_name, id, refused.or(missing)));
        for key in of_topic {
            promises.push(delete_state(ctx, key.clone()));
            keys.push(key);
        }
    }
    gather_then(ctx, promises, move |ctx, states| {
        let mut failed: BTreeMap<ottla_protocol::Uuid, ErrorCode> = BTreeMap::new();
        let mut ended = Vec::new();
        for (key, state) in keys.into_iter().zip(states) {
            match deletion_error(state.error) {
                ErrorCode::None => ended.push(key),
                error => drop(failed.insert(key.topic_id, error)),
            }
        }
        report(ctx, &group, ended.len(), "deleted");
        let command = Command::ChangeShareGroup { group: group.clone(), begun: Vec::new(), ended };
        let changed = vec![group::submit(ctx, &group, command)];
        gather(ctx, changed, move |answers| {
            let error = match answers.into_iter().next() {
                Some(Response::ShareBegun(error)) => error,
                _ => ErrorCode::UnknownServerError,
            };
            if failed.values().any(|error| is_early(*error)) {
                return not_deleted(ErrorCode::CoordinatorNotAvailable);
            }
            let topics = topics.into_iter().map(|(topic_name, topic_id, refused)| {
                let error = refused.or(failed.get(&topic_id).copied()).unwrap_or(error);
                let (error_code, error_message) = (error.code(), words(error));
                Deleted { topic_name, topic_id, error_code, error_message, ..Default::default() }
            });
            DeleteShareGroupOffsetsResponse { responses: topics.collect(), ..Default::default() }
        })
    })
}
