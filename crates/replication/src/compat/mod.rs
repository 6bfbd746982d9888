//! Released methods that have been renamed or replaced.

mod jobs;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_config::TopicConfig;
use ottla_metadata::Command;
use ottla_protocol::ids::{BrokerId, Monotonic, Offset};
use ottla_protocol::messages::alter_partition_request::PartitionData;
use ottla_protocol::{ErrorCode, Uuid};
use ottla_rpc::CommandResult;
use ottla_runtime::MetadataCache;
use ottla_storage::{BatchRules, Log, LogConfig, ProduceRules};

pub use self::jobs::{FitReplica, ReplicaJob};
pub use crate::fetch_session::{FetchPosition as FetchWish, PartitionResponse as FetchFound};
pub use crate::isr::IsrProposal as IsrWish;
use crate::isr::ProgressCheck;
use crate::partition::{Directory, Partition, PartitionError, PartitionName, RemovalReason};
use crate::{Fetcher, Leader};

/// Builds this broker's AlterPartition request from proposals and their topic ids.
pub fn alter_partition(
    cache: &MetadataCache,
    proposals: impl IntoIterator<Item = (Uuid, PartitionData)>,
) -> Command {
    let command = crate::alter_partition_command(cache, proposals).into_released();
    command.unwrap_or_else(|| unreachable!("Kafka 4.4 has AlterPartition"))
}

/// Returns the error code of each partition in an AlterPartition response; empty if the request failed.
pub fn partition_errors(
    result: &CommandResult,
) -> BTreeMap<crate::partition::PartitionId, ErrorCode> {
    crate::alter_partition_errors(&result.clone().map(Into::into))
}

impl Partition {
    /// Creates a replica without a leader. The high watermark starts at the log end offset, which is correct
    /// if there are no other replicas; otherwise call [`Partition::restore_high_watermark`].
    #[must_use]
    pub fn new(
        name: PartitionName,
        directory: Arc<Directory>,
        log: Log,
        config: Arc<TopicConfig>,
    ) -> Self {
        let topic = config.to_settings(&log.settings().topic);
        Self::with_settings(name, directory, log, Arc::new(topic))
    }

    /// Returns the topic's configuration.
    #[must_use]
    pub fn topic_config(&self) -> Arc<TopicConfig> {
        Arc::new(TopicConfig::from_settings(&self.topic_settings()))
    }

    /// Returns the log's configuration.
    pub fn log_config(&self) -> LogConfig {
        LogConfig::from_settings(&self.log_settings())
    }

    /// Applies a new configuration. Once `flush.messages` is 1, acknowledgements and further advances of the
    /// high watermark wait for fsync. This call does not start a flush.
    pub fn configure(&self, log_config: LogConfig, config: Arc<TopicConfig>) {
        let topic = config.to_settings(&self.topic_settings());
        self.set_settings(log_config.to_settings(&topic), Arc::new(topic));
    }

    /// Returns the validation rules for batches in a Produce request of `version`.
    #[must_use]
    pub fn produce_rules(&self, version: i16) -> ProduceRules {
        let topic = self.topic_settings();
        let rules = BatchRules::new(&topic, version);
        ProduceRules {
            version,
            max_message_bytes: topic.max_message_bytes,
            compact: topic.cleanup_policy.compact,
            timestamp_type: rules.timestamp_type(),
            timestamp_before_max_ms: topic.message_timestamp_before_max_ms,
            timestamp_after_max_ms: topic.message_timestamp_after_max_ms,
            compression: rules.compression,
            compression_level: rules.compression_level,
            inflated_bytes_max: rules.inflated_bytes_max,
        }
    }

    #[doc(hidden)]
    pub fn has_taken(&self, end: Offset) -> Result<bool, PartitionError> {
        self.locked(|locked| locked.satisfies_acks_one(end))
    }

    #[doc(hidden)]
    #[deprecated(note = "use `suspend_flushes`, which cannot fail")]
    pub fn hold_flushes(&self) -> bool {
        self.hold_flushes_if_idle()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `is_leader`")]
    pub fn is_led(&self) -> bool {
        self.is_leader()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `is_removed`")]
    pub fn is_given_up(&self) -> bool {
        self.is_removed()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `mark_removed`")]
    pub fn give_up(&self, reason: RemovalReason) {
        self.mark_removed(reason)
    }
}

impl Leader {
    /// Computes the new high watermark: the smallest log end offset among the leader, the maximal ISR and the
    /// eligible followers that were caught up within `lag_max`.
    /// Returns `current`, the previous value, while the ISR is below `min_isr` (KIP-966). `leader_end` is the
    /// leader's log end, or its synced end if acks wait for fsync.
    #[must_use]
    pub fn high_watermark(
        &self,
        (current, leader_end): (Offset, Offset),
        min_isr: usize,
        (lag_max, now): (Duration, Monotonic),
    ) -> Offset {
        let check = ProgressCheck { high_watermark: current, leader_end, lag_max, now };
        self.next_high_watermark(check, min_isr)
    }

    /// Proposes a new ISR, or returns `None` if it would be unchanged or a proposal is pending. `may_join`
    /// returns whether a broker is neither fenced nor shutting down.
    pub fn wish(
        &mut self,
        (high_watermark, leader_end): (Offset, Offset),
        (lag_max, now): (Duration, Monotonic),
        may_join: impl Fn(BrokerId) -> bool,
    ) -> Option<IsrWish> {
        self.propose_isr(ProgressCheck { high_watermark, leader_end, lag_max, now }, may_join)
    }

    /// Drops the proposal after a definite rejection. Do not call this after a timeout.
    pub fn refused(&mut self) {
        self.on_proposal_rejected();
    }
}

impl Fetcher {
    /// Handles a response's session id and top-level error. Returns whether its partitions must be processed.
    /// If so, fetching pauses until [`Fetcher::taken_in`].
    pub fn answered(&mut self, session_id: i32, error: ErrorCode, now: Monotonic) -> bool {
        self.on_response(session_id, error, now)
    }

    /// Allows the next request, once every partition of the response has been processed.
    pub fn taken_in(&mut self) {
        self.on_processed();
    }
}
