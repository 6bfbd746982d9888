//! The transaction coordinator: one shard per partition of `__transaction_state` that this broker leads.

use ottla_config::{BrokerConfig, keys};
use ottla_coordinator::{
    TransactionCoordinatorAction, TransactionCoordinatorConfig, TransactionCoordinatorShard,
};
use ottla_metadata::Image;
use ottla_protocol::records::Compression;
use ottla_runtime::{LogSubject, info_if};

use crate::coordinator::Coordinators;
use crate::coordinator::runtime::{Coordinator, CoordinatorRuntime};
use crate::coordinator::shard_log::LogSettings;
use crate::observability::health::quoted;

/// The internal topic that stores transaction state.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The feature that selects the transaction protocol version (KIP-890).
const FEATURE: &str = "transaction.version";

const TIMEOUTS: LogSubject = LogSubject::per_ten_seconds("transaction timeouts", 10);
const EXPIRATIONS: LogSubject = LogSubject::per_ten_seconds("expired transactional ids", 10);

/// The transaction coordinator's shards on this broker.
pub(crate) type TransactionCoordinator = CoordinatorRuntime<TransactionCoordinatorShard>;

impl Coordinator for TransactionCoordinatorShard {
    const TOPIC: &'static str = TRANSACTIONS_TOPIC;

    fn config(config: &BrokerConfig, image: &Image) -> TransactionCoordinatorConfig {
        let millis = |key| i64::from(config.get(key));
        TransactionCoordinatorConfig {
            timeout_ms_max: config.get(keys::TRANSACTION_MAX_TIMEOUT_MS),
            expiration_ms: millis(keys::TRANSACTIONAL_ID_EXPIRATION_MS),
            abort_interval_ms: millis(
                keys::TRANSACTION_ABORT_TIMED_OUT_TRANSACTION_CLEANUP_INTERVAL_MS,
            ),
            expiration_interval_ms: millis(
                keys::TRANSACTION_REMOVE_EXPIRED_TRANSACTION_CLEANUP_INTERVAL_MS,
            ),
            two_phase_commit: config.get(keys::TRANSACTION_TWO_PHASE_COMMIT_ENABLE),
            transaction_version: image.feature(FEATURE),
            ..TransactionCoordinatorConfig::default()
        }
    }

    fn log_settings(config: &BrokerConfig) -> LogSettings {
        LogSettings {
            compression: Compression::None,
            commit_timeout_ms: Some(config.get(keys::REQUEST_TIMEOUT_MS).into()),
            load_bytes: config.get(keys::TRANSACTION_STATE_LOG_LOAD_BUFFER_SIZE).unsigned_abs(),
        }
    }

    fn log_tick(&self, coordinators: &Coordinators) {
        let (limits, now) = (coordinators.cache.log_limits(), coordinators.runtime.monotonic());
        if let Some(txn) = self.timed_out() {
            info_if!(
                limits.allows(TIMEOUTS, &txn.transactional_id, now),
                "aborting the transaction of transactional id {} (producer id {}): it exceeded \
                 transaction.timeout.ms={}",
                quoted(&txn.transactional_id),
                txn.producer_id.0,
                txn.timeout_ms
            );
        }
        for id in self.expired_ids() {
            info_if!(
                limits.allows(EXPIRATIONS, id, now),
                "deleted transactional id {}: it was unused for transactional.id.expiration.ms={}",
                quoted(id),
                coordinators.cache.config().get(keys::TRANSACTIONAL_ID_EXPIRATION_MS)
            );
        }
    }

    fn run_action(coordinators: &Coordinators, index: i32, action: TransactionCoordinatorAction) {
        match action {
            TransactionCoordinatorAction::WriteMarkers(markers) => {
                coordinators.write_markers(index, markers)
            }
        }
    }
}
