//! Transaction verification for Produce (KIP-890): selects the batches to verify and holds the results.

use std::collections::BTreeMap;

use bytestring::ByteString;
use ottla_protocol::ids::{ProducerEpoch, ProducerId};
use ottla_protocol::messages::ProduceRequest;
use ottla_protocol::messages::produce_request::PartitionProduceData;
use ottla_protocol::messages::produce_response::PartitionProduceResponse;
use ottla_protocol::mirror::WRONG_STATE;
use ottla_protocol::records::{BatchHeader, batches};
use ottla_protocol::{ErrorCode, Records};
use ottla_storage::{VerificationGuard, is_single_batch};

use super::produce::{find, partition_error};
use super::txn_verification::{Support, Verification, VerificationResults, Writer};
use crate::log::append::mirror::READ_ONLY;
use crate::request::context::Context;

/// The first version with TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 11;
/// The first version that adds partitions to the transaction implicitly.
const IMPLICIT_FROM: i16 = 12;

/// The index of a batch's topic in the request, and the index of its partition within that topic.
type Position = (usize, usize);

/// The verification guard or error of each batch.
#[derive(Default)]
pub(super) struct Guards {
    by_position: BTreeMap<Position, Result<VerificationGuard, ErrorCode>>,
    /// The batches that are being verified, in the order of the verification's results.
    verifying: Vec<Position>,
}

impl Guards {
    /// Takes a batch's guard or error; `None` if it needed no verification.
    pub(super) fn take(&mut self, at: Position) -> Result<Option<VerificationGuard>, ErrorCode> {
        self.by_position.remove(&at).transpose()
    }

    /// Stores the results of the verification that [`begin`] started.
    pub(super) fn apply(&mut self, results: VerificationResults) {
        let positions = std::mem::take(&mut self.verifying);
        for (at, (guarded, result)) in positions.into_iter().zip(results) {
            self.by_position.insert(at, result.map(|()| guarded.guard));
        }
    }
}

/// The producer id and epoch of the request's transactional batches, if it has any.
///
/// # Errors
/// TRANSACTIONAL_ID_AUTHORIZATION_FAILED without a transactional id, and INVALID_PRODUCER_ID_MAPPING for
/// batches of several producers. Both reject the whole request.
pub(super) fn transactional(
    request: &ProduceRequest,
) -> Result<Option<(ProducerId, ProducerEpoch)>, ErrorCode> {
    let mut found = None;
    for data in request.topic_data.iter().flat_map(|topic| &topic.partition_data) {
        let Some(header) = transactional_header(data) else { continue };
        if request.transactional_id.is_none() {
            return Err(ErrorCode::TransactionalIdAuthorizationFailed);
        }
        let producer = (header.producer_id, header.producer_epoch);
        if *found.get_or_insert(producer) != producer {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }
    }
    Ok(found)
}

/// The header of the partition's first batch, if that batch is transactional.
fn transactional_header(data: &PartitionProduceData) -> Option<BatchHeader> {
    let bytes = data.records.as_ref()?.as_bytes()?;
    let batch = batches(bytes).next()?.ok()?;
    Some(*batch.header()).filter(BatchHeader::is_transactional)
}

/// Starts verifying the batches that need it.
pub(super) fn begin(
    ctx: &Context<'_>,
    request: &ProduceRequest,
    (producer_id, epoch): (ProducerId, ProducerEpoch),
) -> (Guards, Option<Verification>) {
    let writer = Writer {
        transactional_id: request.transactional_id.clone().unwrap_or_default(),
        producer_id,
        epoch,
        support: match ctx.version() {
            IMPLICIT_FROM.. => Support::Implicit,
            ABORTABLE_FROM => Support::Abortable,
            _ => Support::Old,
        },
    };
    let mut guards = Guards::default();
    let mut to_verify = Vec::new();
    for (i, topic) in request.topic_data.iter().enumerate() {
        for (j, data) in topic.partition_data.iter().enumerate() {
            let Some(header) = transactional_header(data).filter(BatchHeader::has_producer_id)
            else {
                continue;
            };
            // Skip a partition that is unknown or denied: the append reports that error later.
            let Ok(partition) = find(ctx, topic, data.index) else { continue };
            // Skip malformed records too: they must not add the partition to the transaction.
            let records = data.records.as_ref().and_then(Records::as_bytes);
            if !records.is_some_and(|bytes| is_single_batch(bytes, ctx.version())) {
                continue;
            }
            if partition.is_mirror() && partition.is_leader() {
                guards.by_position.insert((i, j), Err(WRONG_STATE));
                continue;
            }
            match writer.guard(ctx, &partition, header.base_sequence) {
                Ok(None) => {}
                Ok(Some(guarded)) => {
                    to_verify.push(guarded);
                    guards.verifying.push((i, j));
                }
                Err(error) => drop(guards.by_position.insert((i, j), Err(error))),
            }
        }
    }
    let retries_concurrent_transactions = true;
    let verification = (!to_verify.is_empty())
        .then(|| Verification::begin(ctx, writer, to_verify, retries_concurrent_transactions));
    (guards, verification)
}

/// The response for a batch that failed verification. Old clients treat some coordinator errors as fatal, so
/// those become the retriable NOT_ENOUGH_REPLICAS.
pub(super) fn unverified(index: i32, error: ErrorCode) -> PartitionProduceResponse {
    let (error, message) = match error {
        ErrorCode::InvalidTxnState => {
            (error, Some("the partition was not added to the transaction".to_owned()))
        }
        ErrorCode::ConcurrentTransactions
        | ErrorCode::NetworkException
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator => (
            ErrorCode::NotEnoughReplicas,
            Some(format!("failed to verify the transaction with its coordinator: {error}")),
        ),
        WRONG_STATE => (error, Some(READ_ONLY.to_owned())),
        error => (error, None),
    };
    PartitionProduceResponse {
        error_message: message.map(ByteString::from),
        ..partition_error(index, error)
    }
}
