//! The settings of the transaction coordinator, like Kafka's `TransactionConfig`.

/// The first `transaction.version` in which every transaction bumps the producer epoch (KIP-890).
const EPOCH_PER_TRANSACTION_FROM: i16 = 2;
/// The first `transaction.version` whose log records have the tagged fields that KIP-890 needs.
const FLEXIBLE_RECORDS_FROM: i16 = 1;

/// The broker settings and feature levels that a [`crate::TransactionCoordinatorShard`] uses. `Default` gives
/// Kafka's defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionCoordinatorConfig {
    /// `transaction.max.timeout.ms`: the longest transaction timeout that a producer may request.
    pub timeout_ms_max: i32,
    /// `transactional.id.expiration.ms`: how long an idle transactional id is kept.
    pub expiration_ms: i64,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`: the interval at which
    /// timed-out transactions are aborted.
    pub abort_interval_ms: i64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`: the interval at which expired
    /// transactional ids are deleted.
    pub expiration_interval_ms: i64,
    /// `transaction.two.phase.commit.enable`: whether producers may use two-phase commit (KIP-939).
    pub two_phase_commit: bool,
    /// The finalized level of the feature `transaction.version`.
    pub transaction_version: i16,
    /// The maximum number of transactional ids in a shard. At this limit, InitProducerId for a new
    /// id fails with COORDINATOR_NOT_AVAILABLE.
    pub transactional_ids_max: usize,
}

impl Default for TransactionCoordinatorConfig {
    fn default() -> Self {
        Self {
            timeout_ms_max: 900_000,
            expiration_ms: 7 * 24 * 60 * 60 * 1000,
            abort_interval_ms: 10_000,
            expiration_interval_ms: 3_600_000,
            two_phase_commit: false,
            transaction_version: 2,
            transactional_ids_max: 100_000,
        }
    }
}

impl TransactionCoordinatorConfig {
    /// Whether aborts that the coordinator initiates follow KIP-890. Such an abort remembers the
    /// producer's previous epoch, so that the producer can recover with it. The abort may also
    /// switch to a new producer id if the epoch is exhausted.
    pub(crate) const fn bumps_epoch(&self) -> bool {
        self.transaction_version >= EPOCH_PER_TRANSACTION_FROM
    }

    /// Whether transaction log records have the tagged fields that KIP-890 needs.
    pub(crate) const fn has_flexible_records(&self) -> bool {
        self.transaction_version >= FLEXIBLE_RECORDS_FROM
    }
}
