//! TxnOffsetCommit (KIP-98, 447, 890): commits a group's offsets as part of a transaction.

use std::sync::Arc;

use bytestring::ByteString;
use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{Monotonic, PartitionIndex, ProducerEpoch, ProducerId};
use ottla_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use ottla_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use ottla_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use ottla_replication::partition::Partition;
use ottla_runtime::wait::Promise;
use ottla_security::Resource;
use ottla_storage::VerificationGuard;

use super::offset_commit::readable;
use super::txn_verification::{Support, Verification, Writer};
use super::{ApiHandler, Operation, Reply, Rule, Wait, group, transaction};
use crate::clients::transaction_connections::ProducerInstance;
use crate::request::context::Context;

/// The first version whose clients handle COORDINATOR_LOAD_IN_PROGRESS.
const LOADING_FROM: i16 = 2;
/// The first version with TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 4;
/// The first version that needs no preceding AddOffsetsToTxn.
const IMPLICIT_FROM: i16 = 5;
/// The first version with topic ids.
const BY_ID: i16 = 6;

/// A producer does not number its offset commits.
const NO_SEQUENCE: i32 = -1;

pub(super) struct TxnOffsetCommit;

impl ApiHandler for TxnOffsetCommit {
    type Request = TxnOffsetCommitRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=6;
    // The request also needs Read on the group and on each topic.
    const RULE: Rule = Rule::TransactionalId(Operation::Write);

    fn locked_partitions(
        ctx: &Context<'_>,
        request: &TxnOffsetCommitRequest,
    ) -> Vec<Arc<Partition>> {
        group::shard_partitions(ctx, std::iter::once(&request.group_id))
    }

    fn handle(
        ctx: &Context<'_>,
        mut request: TxnOffsetCommitRequest,
    ) -> Reply<TxnOffsetCommitResponse> {
        let checked = ctx
            .check(Operation::Write, Resource::TransactionalId(&request.transactional_id))
            .and_then(|()| ctx.check(Operation::Read, Resource::Group(&request.group_id)));
        if let Err(error) = checked {
            let response = GroupOperation::TxnOffsetCommit(request).refuse(error);
            return Reply::Now(match response.for_version(ctx.version()) {
                GroupResponse::TxnOffsetCommit(response) => response,
                _ => TxnOffsetCommitResponse::default(),
            });
        }
        if let Err(reason) = check_not_late(ctx, &request) {
            return Reply::Close(reason);
        }
        let rejected: Vec<_> = request
            .topics
            .iter_mut()
            .map(|topic| take_unknown(ctx, topic))
            .filter(|topic| !topic.partitions.is_empty())
            .collect();
        request.topics.retain(|topic| !topic.partitions.is_empty());
        if request.topics.is_empty() {
            return Reply::Now(TxnOffsetCommitResponse { topics: rejected, ..Default::default() });
        }
        let step = begin(ctx, &request);
        let wait = Commit { request, rejected, step };
        Reply::now_or_wait(ctx, wait, false)
    }
}

fn check_not_late(ctx: &Context<'_>, request: &TxnOffsetCommitRequest) -> Result<(), String> {
    // Each transaction of a later version has its own producer epoch.
    if ctx.version() >= IMPLICIT_FROM {
        return Ok(());
    }
    let producer = ProducerInstance {
        id: ProducerId(request.producer_id),
        epoch: ProducerEpoch(request.producer_epoch),
    };
    let connections = &ctx.transaction_connections.to_group_coordinator;
    transaction::check_not_late(ctx, connections, &request.transactional_id, producer)
}

struct Commit {
    request: TxnOffsetCommitRequest,
    rejected: Vec<TxnOffsetCommitResponseTopic>,
    step: Step,
}

enum Step {
    Verifying(Box<Verification>),
    Committing(Arc<Promise<GroupResponse>>),
}

/// Starts the commit. Verifies the transaction first, unless it is already open in the group's
/// `__consumer_offsets` partition.
fn begin(ctx: &Context<'_>, request: &TxnOffsetCommitRequest) -> Step {
    let reject = |error| {
        Step::Committing(Promise::completed(
            GroupOperation::TxnOffsetCommit(request.clone()).refuse(error),
        ))
    };
    if request.group_id.is_empty() {
        return reject(ErrorCode::InvalidGroupId);
    }
    let writer = Writer {
        transactional_id: request.transactional_id.clone(),
        producer_id: ProducerId(request.producer_id),
        epoch: ProducerEpoch(request.producer_epoch),
        support: match ctx.version() {
            IMPLICIT_FROM.. => Support::Implicit,
            ABORTABLE_FROM => Support::Abortable,
            _ => Support::Old,
        },
    };
    let guarded = group::shard_of(ctx, &request.group_id)
        .and_then(|index| ctx.partition(crate::coordinator::group::OFFSETS_TOPIC, index))
        .and_then(|partition| writer.guard(ctx, &partition, NO_SEQUENCE));
    match guarded {
        Ok(None) => commit(ctx, request, None),
        Ok(Some(guarded)) => {
            let retries_concurrent = false;
            let verification = Verification::begin(ctx, writer, vec![guarded], retries_concurrent);
            Step::Verifying(Box::new(verification))
        }
        Err(error) => reject(error),
    }
}

fn commit(
    ctx: &Context<'_>,
    request: &TxnOffsetCommitRequest,
    guard: Option<VerificationGuard>,
) -> Step {
    let command = GroupOperation::TxnOffsetCommit(request.clone());
    Step::Committing(group::submit_guarded(ctx, &request.group_id, command, guard))
}

impl Wait<TxnOffsetCommitResponse> for Commit {
    fn poll(&mut self, ctx: &Context<'_>, _expired: bool) -> Option<TxnOffsetCommitResponse> {
        if let Step::Verifying(verification) = &mut self.step {
            let results = verification.poll(ctx)?;
            let error = results.iter().find_map(|(_, result)| result.err());
            let guard = results.first().map(|(guarded, _)| guarded.guard);
            self.step = match error {
                None => commit(ctx, &self.request, guard),
                Some(error) => {
                    let command = GroupOperation::TxnOffsetCommit(self.request.clone());
                    Step::Committing(Promise::completed(command.refuse(unverified(error))))
                }
            };
        }
        let Step::Committing(promise) = &self.step else { return None };
        let mut response = match promise.take(ctx.waiter)?.for_version(ctx.version()) {
            GroupResponse::TxnOffsetCommit(response) => response,
            _ => TxnOffsetCommitResponse::default(),
        };
        if ctx.version() < LOADING_FROM {
            hide_loading(&mut response);
        }
        if !self.rejected.is_empty() {
            response.topics.append(&mut self.rejected);
            merge_topics(&mut response.topics);
        }
        Some(response)
    }

    fn deadline(&self) -> Monotonic {
        match &self.step {
            Step::Verifying(verification) => verification.deadline(),
            Step::Committing(_) => Monotonic::NEVER,
        }
    }
}

/// Maps a network error to one that the client retries without looking up the coordinator again.
const fn unverified(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::NetworkException => ErrorCode::CoordinatorLoadInProgress,
        error => error,
    }
}

/// Replaces COORDINATOR_LOAD_IN_PROGRESS, which old clients treat as fatal.
fn hide_loading(response: &mut TxnOffsetCommitResponse) {
    for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if partition.error_code == ErrorCode::CoordinatorLoadInProgress.code() {
            partition.error_code = ErrorCode::CoordinatorNotAvailable.code();
        }
    }
}

/// Removes unknown and denied partitions from the request and returns their errors. Topic ids are resolved,
/// since offsets are stored by topic name.
fn take_unknown(
    ctx: &Context<'_>,
    topic: &mut TxnOffsetCommitRequestTopic,
) -> TxnOffsetCommitResponseTopic {
    let found = readable(ctx, ctx.version() >= BY_ID, topic.topic_id, &topic.name);
    let mut rejected = TxnOffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        ..TxnOffsetCommitResponseTopic::default()
    };
    if let Ok(found) = found {
        rejected.topic_id = found.id;
    }
    let mut reject = |partition_index, error: ErrorCode| {
        rejected.partitions.push(TxnOffsetCommitResponsePartition {
            partition_index,
            error_code: error.code(),
            ..TxnOffsetCommitResponsePartition::default()
        });
    };
    match found {
        Err(error) => topic.partitions.drain(..).for_each(|p| reject(p.partition_index, error)),
        Ok(found) => {
            topic.name = ByteString::from(&*found.name);
            topic.topic_id = found.id;
            topic.partitions.retain(|p| {
                let known = found.partition(PartitionIndex(p.partition_index)).is_some();
                if !known {
                    reject(p.partition_index, ErrorCode::UnknownTopicOrPartition);
                }
                known
            });
        }
    }
    rejected
}

/// Merges the results into one entry per topic, identified by id or, without an id, by name.
fn merge_topics(topics: &mut Vec<TxnOffsetCommitResponseTopic>) {
    super::merge_by_key(
        topics,
        |topic| (topic.topic_id, topic.topic_id.is_zero().then(|| topic.name.clone())),
        |first, topic| first.partitions.extend(topic.partitions),
    );
}
