//! Reports the transactions that block a partition's last stable offset for longer than a coordinator allows.
//!
//! A transaction hangs if the partition has lost its marker, or the coordinator its state. After a power failure that
//! is likely, so a transaction from before it is reported soon after the default `transaction.timeout.ms`. One with a
//! longer timeout is then reported until it ends. Kafka only has a metric, for the longest timeout.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_config::keys;
use ottla_locks::Mutex;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Monotonic, Now, Offset};
use ottla_replication::partition::{Directory, Partition, PartitionId};

use super::context::LogContext;
use super::id;
use crate::observability::health::NodeCause;

/// The clients' default timeout, and the coordinator's time to abort a transaction.
const AFTER_CRASH_MS: i64 = 75_000;

/// What Kafka's `PartitionsWithLateTransactionsCount` adds to `transaction.max.timeout.ms`.
const LATE_MARGIN_MS: i64 = 300_000;

pub(super) struct HangingTransactions {
    ctx: Arc<LogContext>,
    /// The log end offsets of the logs that had an open transaction after a start that may have lost records.
    crash_ends: Mutex<BTreeMap<PartitionId, Offset>>,
    /// The led partitions with an open transaction, by log directory.
    blocked: Mutex<BTreeMap<Uuid, BTreeMap<PartitionId, Blocked>>>,
}

struct Blocked {
    name: String,
    last_stable: Offset,
    hangs_at: Monotonic,
}

impl HangingTransactions {
    pub(super) fn new(ctx: &Arc<LogContext>) -> Self {
        Self { ctx: Arc::clone(ctx), crash_ends: Mutex::default(), blocked: Mutex::default() }
    }

    /// Notes a log that was opened without a proof that it has all its records.
    pub(super) fn on_unproven_open(&self, partition: &Partition) {
        let end = partition.with_replica(|log, offsets| {
            let has_open = log.producers().any(|producer| producer.txn_first_offset.is_some());
            has_open.then_some(offsets.log_end)
        });
        if let Ok(Some(end)) = end {
            self.crash_ends.lock().insert(id(partition), end);
        }
    }

    /// Examines the partitions that this broker leads in a directory, and updates the health issues.
    pub(super) fn check(&self, directory: &Directory) {
        let now = self.ctx.runtime.now();
        let mut blocked = BTreeMap::new();
        for partition in self.ctx.replicas_in(directory) {
            let Ok(offsets) = partition.offsets(None) else { continue };
            if offsets.last_stable < offsets.high_watermark {
                let last_stable = offsets.last_stable;
                let hangs_at = now.monotonic.plus_millis(self.patience_ms(&partition, last_stable));
                let name = partition.name.to_string();
                blocked.insert(id(&partition), Blocked { name, last_stable, hangs_at });
            }
        }
        let mut all = self.blocked.lock();
        for (partition, before) in all.remove(&directory.id).unwrap_or_default() {
            if blocked.get(&partition).is_some_and(|it| it.last_stable == before.last_stable) {
                blocked.insert(partition, before);
            }
        }
        all.insert(directory.id, blocked);
        let issues = all.values().flat_map(BTreeMap::values).filter_map(|it| it.issue(now));
        let issues = issues.collect();
        drop(all);
        self.ctx.health.replace_all(NodeCause::HangingTransaction, issues, now);
    }

    /// Returns how long a transaction that begins at `first` may stay open.
    fn patience_ms(&self, partition: &Partition, first: Offset) -> i64 {
        let timeout_max_ms = self.ctx.cache.config().get(keys::TRANSACTION_MAX_TIMEOUT_MS);
        let late_ms = i64::from(timeout_max_ms) + LATE_MARGIN_MS;
        let predates_crash =
            self.crash_ends.lock().get(&id(partition)).is_some_and(|end| first < *end);
        if predates_crash { AFTER_CRASH_MS } else { late_ms }
    }
}

impl Blocked {
    /// Returns the subject and the message of the health issue, if it is due.
    fn issue(&self, now: Now) -> Option<(String, String)> {
        let Self { name, last_stable, hangs_at } = self;
        if now.monotonic < *hangs_at {
            return None;
        }
        let message = format!(
            "a transaction in {name} seems to hang, and blocks read_committed consumers at offset \
             {last_stable}. If `ottla txn list --hanging` shows it, end it with `ottla txn abort`"
        );
        Some((name.clone(), message))
    }
}
