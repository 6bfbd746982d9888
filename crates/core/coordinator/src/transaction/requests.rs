//! Handles InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn and EndTxn, like Kafka's
//! `TransactionCoordinator`.

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::messages::{
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse,
};

use super::command::{
    AddPartitions, TopicPartition, TransactionResponse, end_error, fenced_for_version, init_error,
};
use super::shard::{Out, TransactionCoordinatorShard};
use super::transition::{
    Add, End, EndOutcome, Init, InitOutcome, KIP_890, NO_TIMEOUT_MS, Rejection, Transaction,
};
use crate::machine::CommandContext;

/// The first version of each API that may return PRODUCER_FENCED (KIP-588).
const INIT_FENCED_FROM: i16 = 4;
const ADD_FENCED_FROM: i16 = 2;
const END_FENCED_FROM: i16 = 2;
/// The first EndTxn version that bumps the producer epoch (KIP-890).
const END_BUMPS_FROM: i16 = 5;

impl TransactionCoordinatorShard {
    pub(super) fn init_producer_id(
        &mut self,
        ctx: &CommandContext,
        request: &InitProducerIdRequest,
        spare: Option<ProducerId>,
        out: &mut Out,
    ) -> TransactionResponse {
        match self.initialize(request, spare, ctx, out) {
            Ok(txn) => TransactionResponse::InitProducerId(InitProducerIdResponse {
                producer_id: txn.producer_id.0,
                producer_epoch: txn.epoch.0,
                ..Default::default()
            }),
            Err(Rejection::NeedProducerId) => TransactionResponse::NeedProducerId,
            Err(Rejection::Error(error)) => {
                let error = fenced_for_version(error, ctx, INIT_FENCED_FROM);
                TransactionResponse::InitProducerId(init_error(error))
            }
        }
    }

    fn initialize(
        &mut self,
        request: &InitProducerIdRequest,
        spare: Option<ProducerId>,
        ctx: &CommandContext,
        out: &mut Out,
    ) -> Result<Transaction, Rejection> {
        let expected = expected(request)?;
        let timeout_ms = self.validate_init(request)?;
        let now = ctx.now.wall;
        let id = request.transactional_id.as_ref().ok_or(ErrorCode::InvalidRequest)?;
        let Some(entry) = self.ids.get(id) else {
            if self.ids.len() >= self.config.transactional_ids_max {
                return Err(ErrorCode::CoordinatorNotAvailable.into());
            }
            let txn = Transaction::new(spare.ok_or(Rejection::NeedProducerId)?, timeout_ms, now);
            self.write(id, &txn, out);
            return Ok(txn);
        };
        let bumps_epoch = self.config.bumps_epoch();
        // A producer that sends its epoch confirms the stored one.
        let retires_id = expected.is_none() && entry.txn.producer_id.0 < self.first_trusted_id;
        match entry.txn.init(&Init { expected, retires_id, timeout_ms, spare, bumps_epoch, now })? {
            InitOutcome::Ready(txn) => {
                self.write(id, &txn, out);
                Ok(txn)
            }
            InitOutcome::Aborting(txn) => {
                self.prepare(id, &txn, ctx.now, out);
                Err(ErrorCode::ConcurrentTransactions.into())
            }
        }
    }

    /// Validates the fields of an InitProducerId request. Returns the transaction timeout to use.
    fn validate_init(&self, request: &InitProducerIdRequest) -> Result<i32, ErrorCode> {
        let timeout_ms = request.transaction_timeout_ms;
        if request.transactional_id.as_ref().is_none_or(|id| id.is_empty()) {
            Err(ErrorCode::InvalidRequest)
        } else if request.enable2_pc && !self.config.two_phase_commit {
            Err(ErrorCode::TransactionalIdAuthorizationFailed)
        } else if request.keep_prepared_txn {
            Err(ErrorCode::UnsupportedVersion)
        } else if request.enable2_pc {
            Ok(NO_TIMEOUT_MS)
        } else if (1..=self.config.timeout_ms_max).contains(&timeout_ms) {
            Ok(timeout_ms)
        } else {
            Err(ErrorCode::InvalidTransactionTimeout)
        }
    }

    pub(super) fn add_partitions(
        &mut self,
        add: &AddPartitions,
        batched: bool,
        ctx: &CommandContext,
        out: &mut Out,
    ) -> ErrorCode {
        let client_version =
            if batched && self.config.has_flexible_records() { KIP_890 } else { 0 };
        let added = self.find(&add.transactional_id).and_then(|txn| {
            txn.add(&Add {
                producer_id: add.producer_id,
                epoch: add.producer_epoch,
                partitions: &add.partitions,
                client_version,
                now: ctx.now.wall,
            })
        });
        match added {
            Ok(Some(txn)) => {
                self.write(&add.transactional_id, &txn, out);
                ErrorCode::None
            }
            Ok(None) => ErrorCode::None,
            Err(error) => {
                if error == ErrorCode::ConcurrentTransactions
                    && let Some(entry) = self.ids.get_mut(&add.transactional_id)
                    && entry.txn.epoch == add.producer_epoch
                {
                    entry.add_was_rejected = true;
                }
                fenced_for_version(error, ctx, ADD_FENCED_FROM)
            }
        }
    }

    pub(super) fn verify_partitions(
        &self,
        verify: AddPartitions,
    ) -> Vec<(TopicPartition, ErrorCode)> {
        let (id, epoch) = (verify.producer_id, verify.producer_epoch);
        let found =
            self.find(&verify.transactional_id).and_then(|txn| txn.check(id, epoch).map(|()| txn));
        let result = |partition: TopicPartition| match found {
            Ok(txn) if txn.contains(&partition) => (partition, ErrorCode::None),
            Ok(_) => (partition, ErrorCode::TransactionAbortable),
            Err(error) => (partition, error),
        };
        verify.partitions.into_iter().map(result).collect()
    }

    pub(super) fn end_txn(
        &mut self,
        ctx: &CommandContext,
        request: &EndTxnRequest,
        spare: Option<ProducerId>,
        out: &mut Out,
    ) -> TransactionResponse {
        match self.end(request, spare, ctx, out) {
            // A client resets its sequence numbers if it receives a producer id. Without an epoch bump,
            // its next batch would be dropped as a duplicate.
            Ok(_) if ctx.api_version >= END_BUMPS_FROM && !self.config.has_flexible_records() => {
                TransactionResponse::EndTxn(EndTxnResponse::default())
            }
            Ok((producer_id, epoch)) => TransactionResponse::EndTxn(EndTxnResponse {
                producer_id: producer_id.0,
                producer_epoch: epoch.0,
                ..Default::default()
            }),
            Err(Rejection::NeedProducerId) => TransactionResponse::NeedProducerId,
            Err(Rejection::Error(error)) => TransactionResponse::EndTxn(end_error(
                fenced_for_version(error, ctx, END_FENCED_FROM),
            )),
        }
    }

    /// Commits or aborts a transaction. Returns the producer id and epoch for the next transaction.
    fn end(
        &mut self,
        request: &EndTxnRequest,
        spare: Option<ProducerId>,
        ctx: &CommandContext,
        out: &mut Out,
    ) -> Result<(ProducerId, ProducerEpoch), Rejection> {
        let txn = self.find(&request.transactional_id)?;
        let end = End {
            producer_id: ProducerId(request.producer_id),
            epoch: ProducerEpoch(request.producer_epoch),
            commit: request.committed,
            spare,
            now: ctx.now.wall,
        };
        let bumps = ctx.api_version >= END_BUMPS_FROM && self.config.has_flexible_records();
        let ended = if bumps { txn.end_bumped(&end) } else { txn.end(&end) };
        let ended = match ended {
            // If every AddPartitionsToTxn gets CONCURRENT_TRANSACTIONS, the transaction never
            // starts, but librdkafka may still abort it. Accept that abort, because
            // INVALID_TXN_STATE would be fatal to the client.
            Err(Rejection::Error(ErrorCode::InvalidTxnState))
                if !bumps && !end.commit && self.was_add_rejected(&request.transactional_id) =>
            {
                EndOutcome::AlreadyComplete
            }
            ended => ended?,
        };
        match ended {
            EndOutcome::AlreadyComplete => Ok((txn.producer_id, txn.epoch)),
            EndOutcome::Prepared(prepared) => {
                self.prepare(&request.transactional_id, &prepared, ctx.now, out);
                let complete = prepared.complete(Timestamp::NONE);
                Ok((complete.producer_id, complete.epoch))
            }
        }
    }

    fn was_add_rejected(&self, id: &ByteString) -> bool {
        self.ids.get(id).is_some_and(|entry| entry.add_was_rejected)
    }

    fn find(&self, id: &ByteString) -> Result<&Transaction, ErrorCode> {
        if id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        self.ids.get(id).map(|entry| &entry.txn).ok_or(ErrorCode::InvalidProducerIdMapping)
    }
}

/// Returns the producer's current id and epoch from the request, which must have both or neither
/// (KIP-360).
fn expected(
    request: &InitProducerIdRequest,
) -> Result<Option<(ProducerId, ProducerEpoch)>, ErrorCode> {
    match (ProducerId(request.producer_id), ProducerEpoch(request.producer_epoch)) {
        (ProducerId::NONE, ProducerEpoch::NONE) => Ok(None),
        (ProducerId::NONE, _) | (_, ProducerEpoch::NONE) => Err(ErrorCode::InvalidRequest),
        both => Ok(Some(both)),
    }
}
