//! The commands, responses and actions of the transaction coordinator's state machine.

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, ProducerEpoch, ProducerId};
use ottla_protocol::messages::describe_transactions_response::TransactionState as Described;
use ottla_protocol::messages::list_transactions_response::TransactionState as Listed;
use ottla_protocol::messages::{
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse,
};

use super::list::TransactionFilter;
use crate::machine::{CommandContext, coordinator_error};

/// An input of a transaction shard: an authorized request, or the results of marker writes.
///
/// [`CommandContext::api_version`] is the request's version. It selects the error codes, and
/// whether EndTxn bumps the producer epoch (from version 5, KIP-890).
#[derive(Debug, Clone)]
pub enum TransactionOperation {
    /// An InitProducerId request with a transactional id. The broker handles requests without a
    /// transactional id itself.
    InitProducerId {
        /// The client's request, unmodified.
        request: InitProducerIdRequest,
        /// An unused producer id, supplied when retrying after [`TransactionResponse::NeedProducerId`].
        spare: Option<ProducerId>,
    },
    /// Adds partitions to the transaction, and starts the transaction if necessary. The partitions
    /// must exist. This command serves AddPartitionsToTxn and AddOffsetsToTxn. It also serves
    /// Produce and TxnOffsetCommit requests that add their partition implicitly (KIP-890).
    AddPartitions {
        /// The producer and the partitions to add.
        add: AddPartitions,
        /// Whether the request comes from a broker on behalf of a KIP-890 producer, as in
        /// AddPartitionsToTxn v4+, rather than from the producer itself.
        batched: bool,
    },
    /// Checks that partitions belong to the ongoing transaction, without adding them (KIP-890).
    VerifyPartitions(AddPartitions),
    /// Commits or aborts the producer's transaction.
    EndTxn {
        /// The client's request, unmodified.
        request: EndTxnRequest,
        /// An unused producer id, supplied when retrying after [`TransactionResponse::NeedProducerId`].
        spare: Option<ProducerId>,
    },
    /// Describes the transactional ids of a DescribeTransactions request that this shard owns.
    DescribeTransactions(Vec<ByteString>),
    /// Lists this shard's transactional ids that match the filter.
    ListTransactions(TransactionFilter),
    /// Delivers the results of a [`TransactionCoordinatorAction::WriteMarkers`] for some or all of its partitions. The
    /// broker must eventually deliver a result for every partition.
    MarkerResults(MarkerResults),
}

/// The partitions to add to a producer's transaction, or to verify.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddPartitions {
    /// The producer's `transactional.id`.
    pub transactional_id: ByteString,
    /// The producer id in the client's request.
    pub producer_id: ProducerId,
    /// The producer epoch in the client's request.
    pub producer_epoch: ProducerEpoch,
    /// The partitions to add or verify.
    pub partitions: Vec<TopicPartition>,
}

/// A partition, identified by topic name and index.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The name of the topic.
    pub topic: ByteString,
    /// The partition's index within the topic.
    pub partition: i32,
}

/// The response to the [`TransactionOperation`] variant of the same name.
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs, reason = "named after the corresponding commands")]
pub enum TransactionResponse {
    InitProducerId(InitProducerIdResponse),
    /// One error code that applies to every partition of the command.
    AddPartitions(ErrorCode),
    VerifyPartitions(Vec<(TopicPartition, ErrorCode)>),
    EndTxn(EndTxnResponse),
    DescribeTransactions(Vec<Described>),
    ListTransactions(Result<Vec<Listed>, ErrorCode>),
    MarkerResults,
    /// InitProducerId or EndTxn needs a new producer id and changed nothing. The caller must
    /// allocate an id and resubmit the command with it.
    NeedProducerId,
}

/// A side effect that a transaction shard requests from the broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionCoordinatorAction {
    /// Writes commit or abort markers to the leaders of a transaction's partitions.
    WriteMarkers(Markers),
}

/// The commit or abort markers to write for one transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Markers {
    /// Identifies the transaction; the broker echoes it in [`MarkerResults`].
    pub id: MarkersId,
    /// The producer's `transactional.id`.
    pub transactional_id: ByteString,
    /// The producer id to write in the markers.
    pub producer_id: ProducerId,
    /// The producer epoch to write in the markers. With `transaction.version` 2 it is one higher
    /// than the epoch of the transaction's records.
    pub producer_epoch: ProducerEpoch,
    /// `true` for commit markers, `false` for abort markers.
    pub commit: bool,
    /// The transaction version to send with the markers (KIP-1228). It is 2 if ending the
    /// transaction bumped the producer epoch, and 0 otherwise.
    pub transaction_version: i16,
    /// The partitions that need a marker. The broker tries each partition once. The coordinator
    /// retries failed partitions with another [`TransactionCoordinatorAction::WriteMarkers`].
    pub partitions: Vec<TopicPartition>,
}

impl Markers {
    /// The coordinator epoch to write in the markers, which fences earlier coordinators.
    #[must_use]
    pub const fn coordinator_epoch(&self) -> LeaderEpoch {
        self.id.coordinator_epoch
    }
}

/// Identifies the marker writes of one transaction. The id is unique while the coordinator shard
/// stays loaded, so the shard can ignore late results that belong to an earlier transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MarkersId {
    pub(crate) coordinator_epoch: LeaderEpoch,
    pub(crate) number: u64,
}

/// The results of writing a transaction's markers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MarkerResults {
    /// The [`Markers::id`] of the markers that the broker tried to write.
    pub id: MarkersId,
    /// The producer's `transactional.id`.
    pub transactional_id: ByteString,
    /// The result of each marker write. The list may cover only some of the requested partitions.
    pub results: Vec<(TopicPartition, MarkerOutcome)>,
}

/// The result of writing a transaction marker to one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MarkerOutcome {
    /// The marker is appended and replicated.
    Written,
    /// The partition was deleted, so it needs no marker.
    Deleted,
    /// The write failed or its outcome is unknown. The shard retries it after a backoff.
    Failed(ErrorCode),
}

impl TransactionOperation {
    /// Builds the error response for a command that no coordinator shard can handle, for example
    /// because the shard is loading. Every error field gets `error`, mapped by
    /// [`coordinator_error`].
    #[must_use]
    pub fn refuse(&self, error: ErrorCode) -> TransactionResponse {
        let error = coordinator_error(error);
        match self {
            Self::InitProducerId { .. } => TransactionResponse::InitProducerId(init_error(error)),
            Self::AddPartitions { .. } => TransactionResponse::AddPartitions(error),
            Self::VerifyPartitions(verify) => TransactionResponse::VerifyPartitions(
                verify.partitions.iter().map(|partition| (partition.clone(), error)).collect(),
            ),
            Self::EndTxn { .. } => TransactionResponse::EndTxn(end_error(error)),
            Self::DescribeTransactions(ids) => TransactionResponse::DescribeTransactions(
                ids.iter().map(|id| super::list::describe_error(id, error)).collect(),
            ),
            Self::ListTransactions(_) => TransactionResponse::ListTransactions(Err(error)),
            Self::MarkerResults(_) => TransactionResponse::MarkerResults,
        }
    }
}

impl TransactionResponse {
    /// Clears the error codes of a response that was derived from records which may never be
    /// committed. [`Self::fail`] replaces only success codes, so this lets it replace those errors
    /// too.
    pub(crate) fn clear_errors(&mut self) {
        match self {
            Self::InitProducerId(r) => r.error_code = 0,
            Self::EndTxn(r) => r.error_code = 0,
            Self::AddPartitions(error) => *error = ErrorCode::None,
            Self::VerifyPartitions(all) => all.iter_mut().for_each(|(_, e)| *e = ErrorCode::None),
            Self::DescribeTransactions(all) => all.iter_mut().for_each(|r| r.error_code = 0),
            Self::ListTransactions(_) | Self::MarkerResults | Self::NeedProducerId => {}
        }
    }

    /// Replaces each successful result with `error`, as mapped by [`coordinator_error`]. Existing
    /// errors are kept.
    pub fn fail(&mut self, error: ErrorCode) {
        let error = coordinator_error(error);
        match self {
            Self::InitProducerId(r) if r.error_code == 0 => *r = init_error(error),
            Self::AddPartitions(own) => set(own, error),
            Self::VerifyPartitions(results) => {
                results.iter_mut().for_each(|(_, own)| set(own, error));
            }
            Self::EndTxn(r) if r.error_code == 0 => *r = end_error(error),
            Self::DescribeTransactions(described) => {
                for r in described.iter_mut().filter(|r| r.error_code == 0) {
                    *r = super::list::describe_error(&r.transactional_id, error);
                }
            }
            Self::ListTransactions(listed) if listed.is_ok() => *listed = Err(error),
            // A response that already has an error keeps it.
            Self::InitProducerId(_) | Self::EndTxn(_) | Self::ListTransactions(_) => {}
            Self::MarkerResults | Self::NeedProducerId => {}
        }
    }
}

fn set(own: &mut ErrorCode, error: ErrorCode) {
    if *own == ErrorCode::None {
        *own = error;
    }
}

/// Builds an InitProducerId error response.
pub(crate) fn init_error(error: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse { error_code: error.code(), producer_epoch: -1, ..Default::default() }
}

/// Builds an EndTxn error response.
pub(crate) fn end_error(error: ErrorCode) -> EndTxnResponse {
    EndTxnResponse { error_code: error.code(), ..Default::default() }
}

/// Maps PRODUCER_FENCED to INVALID_PRODUCER_EPOCH for request versions below `from` (KIP-588).
pub(crate) fn fenced_for_version(error: ErrorCode, ctx: &CommandContext, from: i16) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced if ctx.api_version < from => ErrorCode::InvalidProducerEpoch,
        error => error,
    }
}
