//! The share coordinator's APIs (KIP-932): InitializeShareGroupState, ReadShareGroupState,
//! WriteShareGroupState, DeleteShareGroupState and ReadShareGroupStateSummary. Brokers ask.

use std::sync::Arc;

use bytestring::ByteString;
use ottla_coordinator::{
    DeliveryState, ShareKey, ShareState, ShareStateAsk, ShareStateCommand, StateBatch,
};
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::messages::*;
use ottla_protocol::{ErrorCode, Uuid};
use ottla_runtime::wait::Promise;
use ottla_security::Resource;

use super::{Handler, Operation, Reply, Rule};
use crate::coordinator::share::shard_of;
use crate::request::context::Context;

/// The partitions that a request names, topic by topic, with what is asked about each.
type Asked = Vec<(Uuid, Vec<(i32, ShareStateAsk)>)>;
/// The same with the answers.
type Answered = Vec<(Uuid, Vec<(i32, ShareState)>)>;

fn answer<R: Send + 'static>(
    ctx: &Context<'_>,
    group: &ByteString,
    asked: Asked,
    finish: impl FnOnce(Answered) -> R + Send + 'static,
) -> Reply<R> {
    let allowed = ctx.check(Operation::ClusterAction, Resource::Cluster);
    let mut shape = Vec::with_capacity(asked.len());
    let mut promises: Vec<Arc<Promise<ShareState>>> = Vec::new();
    for (topic_id, partitions) in asked {
        let mut indexes = Vec::with_capacity(partitions.len());
        for (partition, ask) in partitions {
            let key = ShareKey { group: group.clone(), topic_id, partition };
            let shard = allowed
                .and_then(|()| check(ctx, &key, &ask))
                .and_then(|()| shard_of(&ctx.image, &key));
            let command = ShareStateCommand { key, ask };
            promises.push(match shard {
                Ok(index) => ctx.coordinators.share_states().submit(ctx, index, command),
                Err(error) => Promise::completed(ShareState::none(error)),
            });
            indexes.push(partition);
        }
        shape.push((topic_id, indexes));
    }
    super::gather::gather(ctx, promises, |answers| {
        let mut answers = answers.into_iter();
        let topics = shape.into_iter().map(|(topic_id, indexes)| {
            (topic_id, indexes.into_iter().zip(answers.by_ref()).collect())
        });
        finish(topics.collect())
    })
}

/// What begins or looks needs a partition that exists. What reads and writes needs a state anyway.
fn check(ctx: &Context<'_>, key: &ShareKey, ask: &ShareStateAsk) -> Result<(), ErrorCode> {
    let topic = ctx.image.topic_by_id(key.topic_id);
    let exists = topic.is_some_and(|t| t.partition(PartitionIndex(key.partition)).is_some());
    match ask {
        ShareStateAsk::Read { .. } | ShareStateAsk::Write { .. } => Ok(()),
        _ if exists => Ok(()),
        _ => Err(ErrorCode::UnknownTopicOrPartition),
    }
}

/// The answer to a broker that may not ask says so for each partition, as the handler does without waiting.
fn refused_in_place<R>(reply: Reply<R>) -> Option<R> {
    match reply {
        Reply::Now(response) => Some(response),
        Reply::Wait(_) | Reply::Silent | Reply::Close(_) => None,
    }
}

fn message(state: &ShareState) -> Option<ByteString> {
    (state.error != ErrorCode::None).then(|| state.error.to_string().into())
}

/// The InitializeShareGroupState API.
pub(super) struct InitializeShareGroupState;

impl Handler for InitializeShareGroupState {
    type Request = InitializeShareGroupStateRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn refused(
        ctx: &Context<'_>,
        request: &InitializeShareGroupStateRequest,
        _error: ErrorCode,
    ) -> Option<InitializeShareGroupStateResponse> {
        refused_in_place(Self::handle(ctx, request.clone()))
    }

    fn handle(
        ctx: &Context<'_>,
        request: InitializeShareGroupStateRequest,
    ) -> Reply<InitializeShareGroupStateResponse> {
        use initialize_share_group_state_response::{InitializeStateResult, PartitionResult};
        let asked = request.topics.into_iter().map(|topic| {
            let asks = topic.partitions.into_iter().map(|p| {
                let (state_epoch, start_offset) = (p.state_epoch, p.start_offset);
                (p.partition, ShareStateAsk::Initialize { state_epoch, start_offset })
            });
            (topic.topic_id, asks.collect())
        });
        answer(ctx, &request.group_id, asked.collect(), |answered| {
            let results = answered.into_iter().map(|(topic_id, partitions)| {
                let partitions = partitions.iter().map(|(partition, state)| PartitionResult {
                    partition: *partition,
                    error_code: state.error.code(),
                    error_message: message(state),
                    ..Default::default()
                });
                let partitions = partitions.collect();
                InitializeStateResult { topic_id, partitions, ..Default::default() }
            });
            InitializeShareGroupStateResponse { results: results.collect(), ..Default::default() }
        })
    }
}

/// The ReadShareGroupState API.
pub(super) struct ReadShareGroupState;

impl Handler for ReadShareGroupState {
    type Request = ReadShareGroupStateRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn refused(
        ctx: &Context<'_>,
        request: &ReadShareGroupStateRequest,
        _error: ErrorCode,
    ) -> Option<ReadShareGroupStateResponse> {
        refused_in_place(Self::handle(ctx, request.clone()))
    }

    fn handle(
        ctx: &Context<'_>,
        request: ReadShareGroupStateRequest,
    ) -> Reply<ReadShareGroupStateResponse> {
        use read_share_group_state_response as r;
        let asked = request.topics.into_iter().map(|topic| {
            let asks = topic.partitions.into_iter();
            let asks =
                asks.map(|p| (p.partition, ShareStateAsk::Read { leader_epoch: p.leader_epoch }));
            (topic.topic_id, asks.collect())
        });
        answer(ctx, &request.group_id, asked.collect(), |answered| {
            let results = answered.into_iter().map(|(topic_id, partitions)| {
                let partitions = partitions.iter().map(|(partition, state)| r::PartitionResult {
                    partition: *partition,
                    error_code: state.error.code(),
                    error_message: message(state),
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

/// The WriteShareGroupState API.
pub(super) struct WriteShareGroupState;

impl Handler for WriteShareGroupState {
    type Request = WriteShareGroupStateRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn refused(
        ctx: &Context<'_>,
        request: &WriteShareGroupStateRequest,
        _error: ErrorCode,
    ) -> Option<WriteShareGroupStateResponse> {
        refused_in_place(Self::handle(ctx, request.clone()))
    }

    fn handle(
        ctx: &Context<'_>,
        request: WriteShareGroupStateRequest,
    ) -> Reply<WriteShareGroupStateResponse> {
        use write_share_group_state_response::{PartitionResult, WriteStateResult};
        let asked = request.topics.into_iter().map(|topic| {
            let asks = topic.partitions.into_iter().map(|p| {
                let batches = p.state_batches.into_iter().map(|batch| StateBatch {
                    first: batch.first_offset,
                    last: batch.last_offset,
                    state: DeliveryState::from_number(batch.delivery_state),
                    count: batch.delivery_count,
                });
                let ask = ShareStateAsk::Write {
                    state_epoch: p.state_epoch,
                    leader_epoch: p.leader_epoch,
                    start_offset: p.start_offset,
                    complete_count: p.delivery_complete_count,
                    batches: batches.collect(),
                };
                (p.partition, ask)
            });
            (topic.topic_id, asks.collect())
        });
        answer(ctx, &request.group_id, asked.collect(), |answered| {
            let results = answered.into_iter().map(|(topic_id, partitions)| {
                let partitions = partitions.iter().map(|(partition, state)| PartitionResult {
                    partition: *partition,
                    error_code: state.error.code(),
                    error_message: message(state),
                    ..Default::default()
                });
                let partitions = partitions.collect();
                WriteStateResult { topic_id, partitions, ..Default::default() }
            });
            WriteShareGroupStateResponse { results: results.collect(), ..Default::default() }
        })
    }
}

/// The DeleteShareGroupState API.
pub(super) struct DeleteShareGroupState;

impl Handler for DeleteShareGroupState {
    type Request = DeleteShareGroupStateRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn refused(
        ctx: &Context<'_>,
        request: &DeleteShareGroupStateRequest,
        _error: ErrorCode,
    ) -> Option<DeleteShareGroupStateResponse> {
        refused_in_place(Self::handle(ctx, request.clone()))
    }

    fn handle(
        ctx: &Context<'_>,
        request: DeleteShareGroupStateRequest,
    ) -> Reply<DeleteShareGroupStateResponse> {
        use delete_share_group_state_response::{DeleteStateResult, PartitionResult};
        let asked = request.topics.into_iter().map(|topic| {
            let asks = topic.partitions.into_iter().map(|p| (p.partition, ShareStateAsk::Delete));
            (topic.topic_id, asks.collect())
        });
        answer(ctx, &request.group_id, asked.collect(), |answered| {
            let results = answered.into_iter().map(|(topic_id, partitions)| {
                let partitions = partitions.iter().map(|(partition, state)| PartitionResult {
                    partition: *partition,
                    error_code: state.error.code(),
                    error_message: message(state),
                    ..Default::default()
                });
                let partitions = partitions.collect();
                DeleteStateResult { topic_id, partitions, ..Default::default() }
            });
            DeleteShareGroupStateResponse { results: results.collect(), ..Default::default() }
        })
    }
}

/// The ReadShareGroupStateSummary API.
pub(super) struct ReadShareGroupStateSummary;

impl Handler for ReadShareGroupStateSummary {
    type Request = ReadShareGroupStateSummaryRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn refused(
        ctx: &Context<'_>,
        request: &ReadShareGroupStateSummaryRequest,
        _error: ErrorCode,
    ) -> Option<ReadShareGroupStateSummaryResponse> {
        refused_in_place(Self::handle(ctx, request.clone()))
    }

    fn handle(
        ctx: &Context<'_>,
        request: ReadShareGroupStateSummaryRequest,
    ) -> Reply<ReadShareGroupStateSummaryResponse> {
        use read_share_group_state_summary_response::{PartitionResult, ReadStateSummaryResult};
        let asked = request.topics.into_iter().map(|topic| {
            let asks = topic.partitions.into_iter();
            let asks = asks.map(|p| (p.partition, ShareStateAsk::Summarize));
            (topic.topic_id, asks.collect())
        });
        answer(ctx, &request.group_id, asked.collect(), |answered| {
            let results = answered.into_iter().map(|(topic_id, partitions)| {
                let partitions = partitions.iter().map(|(partition, state)| PartitionResult {
                    partition: *partition,
                    error_code: state.error.code(),
                    error_message: message(state),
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
