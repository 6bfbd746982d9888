//! The share coordinator's inter-broker APIs (KIP-932): InitializeShareGroupState, ReadShareGroupState,
//! WriteShareGroupState, DeleteShareGroupState and ReadShareGroupStateSummary.

use std::sync::Arc;

use bytestring::ByteString;
use ottla_coordinator::{
    DeliveryState, ShareKey, ShareState, ShareStateOperation, ShareStateRequest, StateBatch,
};
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::messages::*;
use ottla_protocol::{ErrorCode, Uuid};
use ottla_runtime::wait::Promise;
use ottla_security::Resource;

use super::share_group_offsets::error_message;
use super::{ApiHandler, Operation, Reply, Rule};
use crate::request::context::Context;

/// The operation requested for each partition, grouped by topic.
type Operations = Vec<(Uuid, Vec<(i32, ShareStateOperation)>)>;
/// The resulting state of each partition, grouped by topic.
type States = Vec<(Uuid, Vec<(i32, ShareState)>)>;

fn submit_all<R: Send + 'static>(
    ctx: &Context<'_>,
    group: &ByteString,
    requested: Operations,
    finish: impl FnOnce(States) -> R + Send + 'static,
) -> Reply<R> {
    let allowed = ctx.check(Operation::ClusterAction, Resource::Cluster);
    let mut shape = Vec::with_capacity(requested.len());
    let mut promises: Vec<Arc<Promise<ShareState>>> = Vec::new();
    for (topic_id, partitions) in requested {
        let mut indexes = Vec::with_capacity(partitions.len());
        for (partition, operation) in partitions {
            let key = ShareKey { group: group.clone(), topic_id, partition };
            let shard = allowed
                .and_then(|()| check(ctx, &key, &operation))
                .and_then(|()| ctx.coordinators.share_shard_of(&ctx.image, &key));
            let command = ShareStateRequest { key, operation };
            promises.push(match shard {
                Ok(index) => ctx.submit_to(ctx.coordinators.share_states(), index, command),
                Err(error) => Promise::completed(ShareState::none(error)),
            });
            indexes.push(partition);
        }
        shape.push((topic_id, indexes));
    }
    super::gather::gather(ctx, promises, |states| {
        let mut states = states.into_iter();
        let topics = shape.into_iter().map(|(topic_id, indexes)| {
            (topic_id, indexes.into_iter().zip(states.by_ref()).collect())
        });
        finish(topics.collect())
    })
}

/// Checks that the partition exists. Reads and writes skip the check: they fail without initialized state.
fn check(
    ctx: &Context<'_>,
    key: &ShareKey,
    operation: &ShareStateOperation,
) -> Result<(), ErrorCode> {
    let topic = ctx.image.topic_by_id(key.topic_id);
    let exists = topic.is_some_and(|t| t.partition(PartitionIndex(key.partition)).is_some());
    let skips_check =
        matches!(operation, ShareStateOperation::Read { .. } | ShareStateOperation::Write { .. });
    if skips_check || exists { Ok(()) } else { Err(ErrorCode::UnknownTopicOrPartition) }
}

/// Extracts the response to a denied request. It is always `Reply::Now`: every partition fails at once.
fn immediate_response<R>(reply: Reply<R>) -> Option<R> {
    match reply {
        Reply::Now(response) => Some(response),
        Reply::Wait(_) | Reply::Silent | Reply::Close(_) => None,
    }
}

pub(super) struct InitializeShareGroupState;

impl ApiHandler for InitializeShareGroupState {
    type Request = InitializeShareGroupStateRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn refused(
        ctx: &Context<'_>,
        request: &InitializeShareGroupStateRequest,
        _error: ErrorCode,
    ) -> Option<InitializeShareGroupStateResponse> {
        immediate_response(Self::handle(ctx, request.clone()))
    }

    fn handle(
        ctx: &Context<'_>,
        request: InitializeShareGroupStateRequest,
    ) -> Reply<InitializeShareGroupStateResponse> {
        use initialize_share_group_state_response::{InitializeStateResult, PartitionResult};
        let requested = request.topics.into_iter().map(|topic| {
            let ops = topic.partitions.into_iter().map(|p| {
                let (state_epoch, start_offset) = (p.state_epoch, p.start_offset);
                (p.partition, ShareStateOperation::Initialize { state_epoch, start_offset })
            });
            (topic.topic_id, ops.collect())
        });
        submit_all(ctx, &request.group_id, requested.collect(), |states| {
            let results = states.into_iter().map(|(topic_id, partitions)| {
                let partitions = partitions.iter().map(|(partition, state)| PartitionResult {
                    partition: *partition,
                    error_code: state.error.code(),
                    error_message: error_message(state.error),
                    ..Default::default()
                });
                let partitions = partitions.collect();
                InitializeStateResult { topic_id, partitions, ..Default::default() }
            });
            InitializeShareGroupStateResponse { results: results.collect(), ..Default::default() }
        })
    }
}

pub(super) struct ReadShareGroupState;

impl ApiHandler for ReadShareGroupState {
    type Request = ReadShareGroupStateRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn refused(
        ctx: &Context<'_>,
        request: &ReadShareGroupStateRequest,
        _error: ErrorCode,
    ) -> Option<ReadShareGroupStateResponse> {
        immediate_response(Self::handle(ctx, request.clone()))
    }

    fn handle(
        ctx: &Context<'_>,
        request: ReadShareGroupStateRequest,
    ) -> Reply<ReadShareGroupStateResponse> {
        use read_share_group_state_response as r;
        let requested = request.topics.into_iter().map(|topic| {
            let ops = topic.partitions.into_iter();
            let ops = ops
                .map(|p| (p.partition, ShareStateOperation::Read { leader_epoch: p.leader_epoch }));
            (topic.topic_id, ops.collect())
        });
        submit_all(ctx, &request.group_id, requested.collect(), |states| {
            let results = states.into_iter().map(|(topic_id, partitions)| {
                let partitions = partitions.iter().map(|(partition, state)| r::PartitionResult {
                    partition: *partition,
                    error_code: state.error.code(),
                    error_message: error_message(state.error),
                    state_epoch: state.state_epoch,
                    start_offset: state.start_offset,
                    state_batches: state
                        .batches
                        .iter()
                        .map(|batch| r::StateBatch {
                            first_offset: batch.first,
                            last_offset: batch.last,
                            delivery_state: batch.state as i8,
                            delivery_count: batch.count,
                            ..Default::default()
                        })
                        .collect(),
                    ..Default::default()
                });
                let partitions = partitions.collect();
                r::ReadStateResult { topic_id, partitions, ..Default::default() }
            });
            ReadShareGroupStateResponse { results: results.collect(), ..Default::default() }
        })
    }
}

pub(super) struct WriteShareGroupState;

impl ApiHandler for WriteShareGroupState {
    type Request = WriteShareGroupStateRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn refused(
        ctx: &Context<'_>,
        request: &WriteShareGroupStateRequest,
        _error: ErrorCode,
    ) -> Option<WriteShareGroupStateResponse> {
        immediate_response(Self::handle(ctx, request.clone()))
    }

    fn handle(
        ctx: &Context<'_>,
        request: WriteShareGroupStateRequest,
    ) -> Reply<WriteShareGroupStateResponse> {
        use write_share_group_state_response::{PartitionResult, WriteStateResult};
        let requested = request.topics.into_iter().map(|topic| {
            let ops = topic.partitions.into_iter().map(|p| {
                let batches = p.state_batches.into_iter().map(|batch| StateBatch {
                    first: batch.first_offset,
                    last: batch.last_offset,
                    state: DeliveryState::from_number(batch.delivery_state),
                    count: batch.delivery_count,
                });
                let operation = ShareStateOperation::Write {
                    state_epoch: p.state_epoch,
                    leader_epoch: p.leader_epoch,
                    start_offset: p.start_offset,
                    complete_count: p.delivery_complete_count,
                    batches: batches.collect(),
                };
                (p.partition, operation)
            });
            (topic.topic_id, ops.collect())
        });
        submit_all(ctx, &request.group_id, requested.collect(), |states| {
            let results = states.into_iter().map(|(topic_id, partitions)| {
                let partitions = partitions.iter().map(|(partition, state)| PartitionResult {
                    partition: *partition,
                    error_code: state.error.code(),
                    error_message: error_message(state.error),
                    ..Default::default()
                });
                let partitions = partitions.collect();
                WriteStateResult { topic_id, partitions, ..Default::default() }
            });
            WriteShareGroupStateResponse { results: results.collect(), ..Default::default() }
        })
    }
}

pub(super) struct DeleteShareGroupState;

impl ApiHandler for DeleteShareGroupState {
    type Request = DeleteShareGroupStateRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn refused(
        ctx: &Context<'_>,
        request: &DeleteShareGroupStateRequest,
        _error: ErrorCode,
    ) -> Option<DeleteShareGroupStateResponse> {
        immediate_response(Self::handle(ctx, request.clone()))
    }

    fn handle(
        ctx: &Context<'_>,
        request: DeleteShareGroupStateRequest,
    ) -> Reply<DeleteShareGroupStateResponse> {
        use delete_share_group_state_response::{DeleteStateResult, PartitionResult};
        let requested = request.topics.into_iter().map(|topic| {
            let ops =
                topic.partitions.into_iter().map(|p| (p.partition, ShareStateOperation::Delete));
            (topic.topic_id, ops.collect())
        });
        submit_all(ctx, &request.group_id, requested.collect(), |states| {
            let results = states.into_iter().map(|(topic_id, partitions)| {
                let partitions = partitions.iter().map(|(partition, state)| PartitionResult {
                    partition: *partition,
                    error_code: state.error.code(),
                    error_message: error_message(state.error),
                    ..Default::default()
                });
                let partitions = partitions.collect();
                DeleteStateResult { topic_id, partitions, ..Default::default() }
            });
            DeleteShareGroupStateResponse { results: results.collect(), ..Default::default() }
        })
    }
}

pub(super) struct ReadShareGroupStateSummary;

impl ApiHandler for ReadShareGroupStateSummary {
    type Request = ReadShareGroupStateSummaryRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn refused(
        ctx: &Context<'_>,
        request: &ReadShareGroupStateSummaryRequest,
        _error: ErrorCode,
    ) -> Option<ReadShareGroupStateSummaryResponse> {
        immediate_response(Self::handle(ctx, request.clone()))
    }

    fn handle(
        ctx: &Context<'_>,
        request: ReadShareGroupStateSummaryRequest,
    ) -> Reply<ReadShareGroupStateSummaryResponse> {
        use read_share_group_state_summary_response::{PartitionResult, ReadStateSummaryResult};
        let requested = request.topics.into_iter().map(|topic| {
            let ops = topic.partitions.into_iter();
            let ops = ops.map(|p| (p.partition, ShareStateOperation::ReadSummary));
            (topic.topic_id, ops.collect())
        });
        submit_all(ctx, &request.group_id, requested.collect(), |states| {
            let results = states.into_iter().map(|(topic_id, partitions)| {
                let partitions = partitions.iter().map(|(partition, state)| PartitionResult {
                    partition: *partition,
                    error_code: state.error.code(),
                    error_message: error_message(state.error),
                    state_epoch: state.state_epoch,
                    leader_epoch: state.leader_epoch,
                    start_offset: state.start_offset,
                    delivery_complete_count: state.complete_count,
                    ..Default::default()
                });
                let partitions = partitions.collect();
                ReadStateSummaryResult { topic_id, partitions, ..Default::default() }
            });
            ReadShareGroupStateSummaryResponse { results: results.collect(), ..Default::default() }
        })
    }
}
