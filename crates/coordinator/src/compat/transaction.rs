//! The released types of the transaction coordinator.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset, ProducerId};
use ottla_protocol::messages::describe_transactions_response::TransactionState as Described;
use ottla_protocol::messages::list_transactions_response::TransactionState as Listed;
use ottla_protocol::messages::{
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse,
};

use crate::{
    AddPartitions, CommandContext, LogRecord, Machine, MarkerResults, Markers, Output, ReplayError,
    Ticket, TimedOut, TopicPartition, TransactionCoordinatorAction, TransactionCoordinatorConfig,
    TransactionCoordinatorShard, TransactionFilter, TransactionOperation, TransactionResponse,
};

released_shard! {
    /// The transaction coordinator's [`Machine`] for one partition of `__transaction_state`.
    TransactionShard => TransactionCoordinatorShard:
        TransactionConfig, TxnCommand, TxnResponse, TxnAction, Infallible
}

impl TransactionShard {
    #[must_use]
    pub fn ids_by_state(&self) -> BTreeMap<&'static str, usize> {
        self.live.ids_by_state()
    }

    #[must_use]
    pub fn timed_out(&self) -> Option<&TimedOut> {
        self.live.timed_out()
    }
}

/// The settings that a [`TransactionShard`] uses. `Default` gives Kafka's defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionConfig {
    pub timeout_ms_max: i32,
    pub expiration_ms: i64,
    pub abort_interval_ms: i64,
    pub expiration_interval_ms: i64,
    pub two_phase_commit: bool,
    pub transaction_version: i16,
    pub transactional_ids_max: usize,
}

released_config!(TransactionConfig => TransactionCoordinatorConfig {
    timeout_ms_max, expiration_ms, abort_interval_ms, expiration_interval_ms, two_phase_commit,
    transaction_version, transactional_ids_max
});

/// An input of a [`TransactionShard`]: an authorized request, or the results of marker writes.
#[derive(Debug, Clone)]
pub enum TxnCommand {
    InitProducerId { request: InitProducerIdRequest, spare: Option<ProducerId> },
    AddPartitions { add: AddPartitions, batched: bool },
    VerifyPartitions(AddPartitions),
    EndTxn { request: EndTxnRequest, spare: Option<ProducerId> },
    DescribeTransactions(Vec<ByteString>),
    ListTransactions(TransactionFilter),
    MarkerResults(MarkerResults),
}

impl TxnCommand {
    /// See [`Machine::refuse`].
    #[must_use]
    pub fn refuse(&self, error: ErrorCode) -> TxnResponse {
        TransactionShard::refuse(self, error)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn into_live(self) -> TransactionOperation {
        map_variants! {
            self, Self => TransactionOperation,
            [
                InitProducerId { request, spare }, AddPartitions { add, batched }, VerifyPartitions(it),
                EndTxn { request, spare }, DescribeTransactions(it), ListTransactions(it), MarkerResults(it),
            ],
        }
    }
}

/// The response to a [`TxnCommand`].
#[derive(Debug, Clone, PartialEq)]
pub enum TxnResponse {
    InitProducerId(InitProducerIdResponse),
    AddPartitions(ErrorCode),
    VerifyPartitions(Vec<(TopicPartition, ErrorCode)>),
    EndTxn(EndTxnResponse),
    DescribeTransactions(Vec<Described>),
    ListTransactions(Result<Vec<Listed>, ErrorCode>),
    MarkerResults,
    NeedProducerId,
}

impl TxnResponse {
    /// See [`Machine::fail`].
    pub fn fail(&mut self, error: ErrorCode) {
        TransactionShard::fail(self, error);
    }

    fn into_live(self) -> TransactionResponse {
        map_variants! {
            self, Self => TransactionResponse,
            [
                InitProducerId(it), AddPartitions(it), VerifyPartitions(it), EndTxn(it),
                DescribeTransactions(it), ListTransactions(it), MarkerResults {}, NeedProducerId {},
            ],
        }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn from_live(live: TransactionResponse) -> Self {
        map_variants! {
            live, TransactionResponse => Self,
            [
                InitProducerId(it), AddPartitions(it), VerifyPartitions(it), EndTxn(it),
                DescribeTransactions(it), ListTransactions(it), MarkerResults {}, NeedProducerId {},
            ],
            later => unreachable!("no released command has the response {later:?}"),
        }
    }
}

/// A side effect that a [`TransactionShard`] requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TxnAction {
    WriteMarkers(Markers),
}

impl TxnAction {
    fn into_live(self) -> TransactionCoordinatorAction {
        let Self::WriteMarkers(markers) = self;
        TransactionCoordinatorAction::WriteMarkers(markers)
    }

    fn from_live(live: TransactionCoordinatorAction) -> Option<Self> {
        match live {
            TransactionCoordinatorAction::WriteMarkers(markers) => {
                Some(Self::WriteMarkers(markers))
            }
            _ => None,
        }
    }
}
