//! The response handling of a transactional producer.

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::produce_response::PartitionProduceResponse;
use ottla_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest,
    InitProducerIdRequest, ProduceRequest, TxnOffsetCommitRequest,
};

use super::requests::{ADD_OFFSETS, ADD_PARTITIONS, FIND, INIT};
use super::{Batch, Control, InFlightProduce, Phase, TxnProtocol, TxnSession};
use crate::clients::Context;
use crate::model::{BrokerNumber, PartitionId};
use crate::violation::ViolationKind;

/// The last usable epoch. The transaction after it uses a new producer id.
const LAST_EPOCH: i16 = i16::MAX - 1;

/// How a session reacts to an error code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ErrorAction {
    Done,
    Retry,
    /// The transaction can only be aborted.
    Abort,
    Fenced,
}

impl TxnSession {
    pub(crate) fn on_response(&mut self, cx: &mut Context<'_>, correlation: i32, frame: Bytes) {
        if let Some(request) = self.produces.remove(&correlation) {
            return self.produced(cx, correlation, &request, frame);
        }
        match self.control.take() {
            Some(Control::Find) => self.found(cx, frame),
            Some(Control::Init) => self.initialized(cx, frame),
            Some(Control::AddPartitions(partition_ids)) => self.added(cx, &partition_ids, frame),
            Some(Control::AddOffsets) => {
                let response = cx.decode::<AddOffsetsToTxnRequest>(frame, ADD_OFFSETS);
                let Some(code) = response.map(|response| response.error_code) else { return };
                let action = self.action(cx, "AddOffsetsToTxn", code);
                self.open.offsets_added |= action == ErrorAction::Done;
                self.conclude(cx, action);
            }
            Some(Control::CommitOffsets) => self.offsets_committed(cx, frame),
            Some(Control::End { commit }) => self.on_end_txn(cx, commit, frame),
            None => cx.unsolicited_response(),
        }
    }

    /// Classifies the error code of any request of a transaction, and reports a violation if no fault
    /// explains it.
    fn action(&self, cx: &mut Context<'_>, api: &str, code: i16) -> ErrorAction {
        match ErrorCode::from_code(code) {
            Some(ErrorCode::None) => ErrorAction::Done,
            Some(
                ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator
                | ErrorCode::ConcurrentTransactions
                | ErrorCode::NotEnoughReplicas,
            ) => ErrorAction::Retry,
            Some(ErrorCode::KafkaStorageError | ErrorCode::NotLeaderOrFollower)
                if cx.model.disk_fault =>
            {
                ErrorAction::Retry
            }
            Some(code) if cx.model.leaders.is_retriable(code) => ErrorAction::Retry,
            Some(ErrorCode::TransactionAbortable) => ErrorAction::Abort,
            Some(
                ErrorCode::InvalidProducerEpoch
                | ErrorCode::ProducerFenced
                | ErrorCode::InvalidProducerIdMapping
                | ErrorCode::InvalidTxnState,
            ) => {
                if !self.may_be_fenced(cx) {
                    let message = format!("{api} of {} failed with error {code}", self.id);
                    cx.model.violate(ViolationKind::ProducerFenced.with(message));
                }
                ErrorAction::Fenced
            }
            _ => {
                cx.unexpected(api, code);
                ErrorAction::Fenced
            }
        }
    }

    fn conclude(&mut self, cx: &mut Context<'_>, action: ErrorAction) {
        match action {
            ErrorAction::Done => {}
            ErrorAction::Retry => self.pause_until = cx.now + cx.rng.below(40_000),
            ErrorAction::Abort => self.open.failed = true,
            // Half the time, act like a producer that overlooks the error: it sends an abort and learns from
            // that response that it is fenced. The coordinator aborts the transaction either way.
            ErrorAction::Fenced if self.phase == Phase::Open && cx.rng.chance(1, 2) => {
                self.open.failed = true;
            }
            ErrorAction::Fenced => self.fenced(cx),
        }
    }

    fn fenced(&mut self, cx: &mut Context<'_>) {
        cx.model.counts.fenced += 1;
        if matches!(self.phase, Phase::Open | Phase::Ending { .. }) {
            cx.model.transactions.close(self.open.number);
        }
        self.phase = Phase::Fenced;
    }

    fn found(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        let found = cx.decode::<FindCoordinatorRequest>(frame, FIND);
        let first = found.and_then(|found| found.coordinators.into_iter().next());
        let Some(code) = first.map(|first| first.error_code) else { return };
        let action = self.action(cx, "FindCoordinator", code);
        if action == ErrorAction::Done {
            self.phase = Phase::NoId;
        }
        self.conclude(cx, action);
    }

    fn initialized(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        let Some(response) = cx.decode::<InitProducerIdRequest>(frame, INIT) else { return };
        let first = self.producer.0 < 0;
        let action = self.action(cx, "InitProducerId", response.error_code);
        if action == ErrorAction::Done {
            self.set_producer(cx, (response.producer_id, response.producer_epoch));
            self.phase = Phase::Ready;
            self.bump = false;
            return;
        }
        if self.txn_protocol == TxnProtocol::Implicit {
            // Stop counting the rejected request: it can no longer fence its own retry.
            self.inits -= 1;
        }
        if action == ErrorAction::Fenced && first {
            cx.unexpected("the first InitProducerId", response.error_code);
        }
        self.conclude(cx, action);
    }

    fn set_producer(&mut self, cx: &mut Context<'_>, producer: (i64, i16)) {
        self.producer = producer;
        self.sequences.clear();
        if let Err(violation) = cx.model.transactions.issued(producer, self.instance) {
            cx.model.violate(violation);
        }
    }

    fn added(&mut self, cx: &mut Context<'_>, partition_ids: &[PartitionId], frame: Bytes) {
        let response = cx.decode::<AddPartitionsToTxnRequest>(frame, ADD_PARTITIONS);
        let Some(response) = response else { return };
        let topics = &response.results_by_topic_v3_and_below;
        let codes: Vec<_> = topics
            .iter()
            .flat_map(|topic| &topic.results_by_partition)
            .map(|partition| partition.partition_error_code)
            .collect();
        if codes.len() != partition_ids.len() {
            let (got, expected) = (codes.len(), partition_ids.len());
            cx.model.violate(ViolationKind::InvalidResponse.with(format!(
                "AddPartitionsToTxn for {expected} partitions returned {got} results"
            )));
        }
        // Pick the real error: if one partition fails, the other partitions report OPERATION_NOT_ATTEMPTED.
        let left_out = ErrorCode::OperationNotAttempted.code();
        let failed = codes.into_iter().filter(|code| *code != 0);
        let code = failed.min_by_key(|code| *code == left_out).unwrap_or(0);
        let action = self.action(cx, "AddPartitionsToTxn", code);
        if action == ErrorAction::Done {
            self.open.added.extend(partition_ids);
        }
        self.conclude(cx, action);
    }

    fn offsets_committed(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        let version = self.offsets_version();
        let Some(response) = cx.decode::<TxnOffsetCommitRequest>(frame, version) else { return };
        let codes =
            response.topics.iter().flat_map(|topic| &topic.partitions).map(|p| p.error_code);
        let code = codes.clone().find(|code| *code != 0).unwrap_or(0);
        if codes.count() == 0 {
            cx.model.violate(
                ViolationKind::InvalidResponse
                    .with("the TxnOffsetCommit response has no partition"),
            );
        }
        let action = match ErrorCode::from_code(code) {
            Some(
                ErrorCode::IllegalGeneration
                | ErrorCode::UnknownMemberId
                | ErrorCode::RebalanceInProgress,
            ) => ErrorAction::Abort,
            _ => self.action(cx, "TxnOffsetCommit", code),
        };
        self.open.offsets_committed |= action == ErrorAction::Done;
        self.conclude(cx, action);
    }

    fn on_end_txn(&mut self, cx: &mut Context<'_>, commit: bool, frame: Bytes) {
        let version = self.end_version();
        let Some(response) = cx.decode::<EndTxnRequest>(frame, version) else { return };
        let number = self.open.number;
        let may_be_unknown = self.txn_protocol.may_reject_end(commit, !self.open.added.is_empty());
        if may_be_unknown && response.error_code == ErrorCode::InvalidTxnState.code() {
            // Treat the abort as complete: the request that would have begun the transaction was lost.
            return self.ended(cx, false);
        }
        let action = self.action(cx, "EndTxn", response.error_code);
        match action {
            ErrorAction::Done => {}
            ErrorAction::Fenced => {
                let first = self.open.ends == 1;
                if commit
                    && first
                    && let Err(violation) = cx.model.transactions.commit_rejected(number)
                {
                    cx.model.violate(violation);
                }
                return self.fenced(cx);
            }
            ErrorAction::Retry | ErrorAction::Abort => return self.conclude(cx, action),
        }
        if self.phase == Phase::Open {
            // Only `Mutation::CommitInPart` gets here. The remaining writes go into a second transaction.
            self.open.added.clear();
        } else {
            self.conclude_end(cx, commit);
        }
        if self.txn_protocol == TxnProtocol::Implicit {
            self.check_bump(cx, (response.producer_id, response.producer_epoch));
        }
    }

    fn conclude_end(&mut self, cx: &mut Context<'_>, commit: bool) {
        if commit {
            cx.model.counts.transactions += 1;
            cx.model.counts.processed += u64::from(self.open.offsets.is_some());
            if let Err(violation) = cx.model.transactions.committed(self.open.number) {
                cx.model.violate(violation);
            }
        } else {
            cx.model.counts.aborted += 1;
        }
        self.ended(cx, commit);
    }

    /// Checks that EndTxn bumped the epoch by one, or issued a new producer id after the last epoch.
    fn check_bump(&mut self, cx: &mut Context<'_>, (id, epoch): (i64, i16)) {
        let (old_id, old_epoch) = self.producer;
        let next = if old_epoch >= LAST_EPOCH {
            id != old_id && epoch == 0
        } else {
            (id, epoch) == (old_id, old_epoch + 1)
        };
        if !next {
            cx.model.violate(ViolationKind::InvalidResponse.with(format!(
                "EndTxn of producer {old_id} epoch {old_epoch} returned producer {id} epoch {epoch}"
            )));
        }
        self.set_producer(cx, (id, epoch));
    }

    fn produced(
        &mut self,
        cx: &mut Context<'_>,
        correlation: i32,
        request: &InFlightProduce,
        frame: Bytes,
    ) {
        let version = self.produce_version;
        let Some(response) = cx.decode::<ProduceRequest>(frame, version) else { return };
        let responses: Vec<_> = response
            .responses
            .iter()
            .flat_map(|topic| topic.partition_responses.iter().map(move |data| (topic, data)))
            .collect();
        let same = responses.len() == request.partition_ids.len()
            && responses.iter().zip(&request.partition_ids).all(
                |((topic, data), (partition_id, name))| {
                    let topic = if version >= 13 {
                        topic.topic_id == partition_id.0
                    } else {
                        topic.name == *name
                    };
                    topic && data.index == partition_id.1
                },
            );
        if !same {
            let partition_ids = &request.partition_ids;
            return cx.model.violate(ViolationKind::InvalidResponse.with(format!(
                "a Produce to {partition_ids:?} returned results for other partitions"
            )));
        }
        for ((_, data), (partition_id, _)) in responses.iter().zip(&request.partition_ids) {
            self.on_batch_result(cx, correlation, request, *partition_id, data);
        }
    }

    fn on_batch_result(
        &mut self,
        cx: &mut Context<'_>,
        correlation: i32,
        request: &InFlightProduce,
        partition_id: PartitionId,
        response: &PartitionProduceResponse,
    ) {
        let this = |batch: &Batch| {
            batch.partition_id == partition_id && batch.in_flight == Some(correlation)
        };
        if let Some(at) = self.strays.iter().position(this) {
            let batch = self.strays.swap_remove(at);
            if response.error_code == 0 {
                acknowledge(cx, &batch, response.base_offset);
            }
            return;
        }
        let Some(at) = self.batches.iter().position(this) else { return };
        let oldest =
            self.batches.iter().position(|batch| batch.partition_id == partition_id) == Some(at);
        let action = match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::RequestTimedOut) => {
                let waited = cx.now.saturating_sub(request.sent);
                if waited < request.timeout_ms as u64 * 1000 {
                    cx.model.violate(
                        ViolationKind::InvalidResponse
                            .with(format!("Produce timed out early, after {waited} us")),
                    );
                }
                ErrorAction::Retry
            }
            // Retry: an earlier batch failed or timed out, which left a gap in the sequence numbers.
            Some(ErrorCode::OutOfOrderSequenceNumber) if !oldest => ErrorAction::Retry,
            // Abort if the partition may have lost the producer's batches, or the producer may be fenced.
            Some(ErrorCode::OutOfOrderSequenceNumber)
                if !cx.model.survives(partition_id)
                    || is_compacted_retry(cx, request.broker, &self.batches[at])
                    || self.may_be_fenced(cx) =>
            {
                ErrorAction::Abort
            }
            _ => self.action(cx, "Produce", response.error_code),
        };
        if action == ErrorAction::Done {
            if let Some(batch) = self.batches.remove(at) {
                acknowledge(cx, &batch, response.base_offset);
            }
            return;
        }
        self.batches[at].in_flight = None;
        self.rewind.insert(partition_id);
        self.conclude(cx, action);
    }
}

/// Whether compaction may have removed a retried batch before `broker` copied the log.
fn is_compacted_retry(cx: &Context<'_>, broker: BrokerNumber, batch: &Batch) -> bool {
    let copied_at = cx.model.copied_at.get(&(broker, batch.partition_id));
    batch.tries > 1
        && cx.model.cleanup(batch.partition_id).compacts()
        && copied_at.is_some_and(|at| *at >= batch.first_sent_at)
}

fn acknowledge(cx: &mut Context<'_>, batch: &Batch, base: i64) {
    cx.model.counts.acknowledged += batch.ids.len() as u64;
    cx.model.check(batch.partition_id, |partition, _| {
        partition.acknowledged(base, &batch.ids, batch.first_sent_at)
    });
}
