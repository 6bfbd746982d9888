//! The share coordinator's inter-broker APIs (KIP-932): InitializeShareGroupState, ReadShareGroupState,
//! WriteShareGroupState, DeleteShareGroupState and ReadShareGroupStateSummary.

use std::sync::Arc;

use bytestring::ByteString;
use ottla_coordinator::{
    DeliveryState, ShareKey, ShareState, ShareStateOperation, ShareStateRequest, StateBatch,
};
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::messages::*;
use ottla_protocol::private_tags::{EpochStarts, PrivateField};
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

/// Declares a handler. `$operation` turns a partition of the request into its operation, and `$fields` fills the
/// fields that a partition of the response has besides its index and its error.
macro_rules! handler {
    (
        $name:ident, $versions:expr, $request:ident => $response:ident, $module:ident::$result:ident,
        |$p:pat_param| $operation:expr, |$state:ident| { $($field:ident: $value:expr,)* }
    ) => {
        pub(super) struct $name;

        impl ApiHandler for $name {
            type Request = $request;
            const VERSIONS: std::ops::RangeInclusive<i16> = $versions;
            const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

            fn refused(ctx: &Context<'_>, request: &$request, _: ErrorCode) -> Option<$response> {
                immediate_response(Self::handle(ctx, request.clone()))
            }

            fn handle(ctx: &Context<'_>, request: $request) -> Reply<$response> {
                let requested = request.topics.into_iter().map(|topic| {
                    let operations = topic.partitions.iter().map(|requested| {
                        let $p = requested;
                        (requested.partition, $operation)
                    });
                    (topic.topic_id, operations.collect())
                });
                let result = |(partition, $state): (i32, ShareState)| $module::PartitionResult {
                    partition,
                    error_code: $state.error.code(),
                    error_message: error_message($state.error),
                    $($field: $value,)*
                    ..Default::default()
                };
                submit_all(ctx, &request.group_id, requested.collect(), move |states| {
                    let results = states.into_iter().map(|(topic_id, partitions)| {
                        let partitions = partitions.into_iter().map(result).collect();
                        $module::$result { topic_id, partitions, ..Default::default() }
                    });
                    $response { results: results.collect(), ..Default::default() }
                })
            }
        }
    };
}

handler! {
    InitializeShareGroupState, 0..=0,
    InitializeShareGroupStateRequest => InitializeShareGroupStateResponse,
    initialize_share_group_state_response::InitializeStateResult,
    |p| ShareStateOperation::Initialize { state_epoch: p.state_epoch, start_offset: p.start_offset },
    |state| {}
}

handler! {
    ReadShareGroupState, 0..=0,
    ReadShareGroupStateRequest => ReadShareGroupStateResponse,
    read_share_group_state_response::ReadStateResult,
    |p| ShareStateOperation::Read {
        leader_epoch: p.leader_epoch,
        epoch_starts: EpochStarts::read(&p.unknown_tagged_fields).unwrap_or_default(),
    },
    |state| {
        state_epoch: state.state_epoch,
        start_offset: state.start_offset,
        state_batches: state.batches.iter().map(response_batch).collect(),
    }
}

handler! {
    WriteShareGroupState, 0..=1,
    WriteShareGroupStateRequest => WriteShareGroupStateResponse,
    write_share_group_state_response::WriteStateResult,
    |p| ShareStateOperation::Write {
        state_epoch: p.state_epoch,
        leader_epoch: p.leader_epoch,
        is_epoch_current: EpochStarts::is_in(&p.unknown_tagged_fields),
        start_offset: p.start_offset,
        complete_count: p.delivery_complete_count,
        batches: p.state_batches.iter().map(requested_batch).collect(),
    },
    |state| {}
}

handler! {
    DeleteShareGroupState, 0..=0,
    DeleteShareGroupStateRequest => DeleteShareGroupStateResponse,
    delete_share_group_state_response::DeleteStateResult,
    |_| ShareStateOperation::Delete,
    |state| {}
}

handler! {
    ReadShareGroupStateSummary, 0..=1,
    ReadShareGroupStateSummaryRequest => ReadShareGroupStateSummaryResponse,
    read_share_group_state_summary_response::ReadStateSummaryResult,
    |_| ShareStateOperation::ReadSummary,
    |state| {
        state_epoch: state.state_epoch,
        leader_epoch: state.leader_epoch,
        start_offset: state.start_offset,
        delivery_complete_count: state.complete_count,
    }
}

fn requested_batch(batch: &write_share_group_state_request::StateBatch) -> StateBatch {
    StateBatch {
        first: batch.first_offset,
        last: batch.last_offset,
        state: DeliveryState::from_number(batch.delivery_state),
        count: batch.delivery_count,
    }
}

fn response_batch(batch: &StateBatch) -> read_share_group_state_response::StateBatch {
    read_share_group_state_response::StateBatch {
        first_offset: batch.first,
        last_offset: batch.last,
        delivery_state: batch.state as i8,
        delivery_count: batch.count,
        ..Default::default()
    }
}
