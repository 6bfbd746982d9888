//! The settings of a log, resolved from the topic and broker configuration, like Kafka's
//! `LogConfig`.

use std::sync::Arc;

use ottla_config::{BrokerConfig, TopicSettings, keys};
use ottla_protocol::ids::{LeaderEpoch, Now, Offset};

/// The settings of one log: its topic's settings, values derived from them, and broker-wide limits.
#[derive(Debug, Clone, PartialEq)]
pub struct LogSettings {
    /// The topic's settings, which its partitions share.
    pub topic: Arc<TopicSettings>,
    /// The age at which the active segment is rolled.
    pub roll_ms: i64,
    /// This log's random part of `segment.jitter.ms`, which is subtracted from `roll_ms`.
    pub roll_jitter_ms: i64,
    /// The number of appended bytes after which a flush writes a producer snapshot. This bounds how
    /// much of a segment crash recovery scans to rebuild the producer state and indexes. A log with
    /// many producers waits until the appends also outweigh the snapshot.
    pub snapshot_bytes: u32,
    /// The maximum number of producers whose state the log keeps. Above the limit, expired
    /// producers are evicted first. If that is not enough, the eighth of the producers that have
    /// been idle longest are evicted. A producer with an open transaction is never evicted. An
    /// evicted producer may continue at any sequence number, as after `producer.id.expiration.ms`.
    pub producers_max: u32,
    /// `producer.id.expiration.ms`: the idle time after which a producer's state expires.
    pub producer_expiry_ms: i64,
    /// `transaction.partition.verification.enable`: rejects the first batch of a transaction unless
    /// the coordinator has verified it, which prevents hanging transactions (KIP-890). Defaults to
    /// false, because a standalone log has no coordinator.
    pub verify_transactions: bool,
    /// Whether the log's first local segment must be its start, because the broker has no tiered storage. False for a
    /// standalone log.
    pub keeps_start_locally: bool,
    /// The retention of local segments; `Some` if the log is tiered (KIP-405).
    pub local_retention: Option<LocalRetention>,
}

/// The limits for keeping segments on the local disk after they are uploaded to remote storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalRetention {
    /// The effective `local.retention.ms`; -1 is unlimited.
    pub ms: i64,
    /// The effective `local.retention.bytes`; -1 is unlimited.
    pub bytes: i64,
    /// `remote.log.copy.disable`. If true, `retention.ms` and `retention.bytes` apply to the local
    /// segments instead of `local.retention.ms` and `local.retention.bytes`.
    pub is_copy_disabled: bool,
}

impl LogSettings {
    /// Returns the settings of a broker's replica. `random` selects the roll jitter.
    #[must_use]
    pub fn new(topic: Arc<TopicSettings>, broker: &BrokerConfig, random: u64) -> Self {
        let log = Self::standalone(topic);
        // A jitter above the interval would roll a segment for every batch.
        let roll_jitter_ms = match u64::try_from(log.topic.segment_jitter_ms.min(log.roll_ms)) {
            Ok(bound @ 1..) => i64::try_from(random % bound).unwrap_or(0),
            _ => 0,
        };
        Self {
            roll_jitter_ms,
            producer_expiry_ms: i64::from(broker.get(keys::PRODUCER_ID_EXPIRATION_MS)),
            verify_transactions: broker.get(keys::TRANSACTION_PARTITION_VERIFICATION_ENABLE),
            keeps_start_locally: !broker.has_tiered_storage(),
            ..log
        }
    }

    /// Returns the settings of a log without roll jitter and without a transaction coordinator.
    #[must_use]
    pub fn standalone(topic: Arc<TopicSettings>) -> Self {
        // The active segment is never compacted, so it must roll within `max.compaction.lag.ms` (KIP-354).
        let lag_ms = topic.max_compaction_lag_ms;
        let has_deadline = topic.cleanup_policy.compact && lag_ms > 0;
        Self {
            roll_ms: if has_deadline { topic.segment_ms.min(lag_ms) } else { topic.segment_ms },
            roll_jitter_ms: 0,
            snapshot_bytes: 4 << 20,
            producers_max: 50_000,
            producer_expiry_ms: 86_400_000,
            verify_transactions: false,
            keeps_start_locally: false,
            local_retention: topic.tiering().map(|tiering| LocalRetention {
                ms: tiering.local_retention_ms,
                bytes: tiering.local_retention_bytes,
                is_copy_disabled: tiering.copy_disabled,
            }),
            topic,
        }
    }
}

/// The state that [`Log::open`](crate::Log::open) needs from the log directory's checkpoints.
#[derive(Debug, Clone, Copy)]
pub struct OpenLog {
    /// The offset below which the log is durable, from `recovery-point-offset-checkpoint`.
    pub recovery_point: Offset,
    /// The log start offset, from `log-start-offset-checkpoint`.
    pub log_start_offset: Offset,
    /// Whether the last shutdown was clean. If so, only the end of the active segment is scanned.
    pub clean: bool,
    /// Whether this release is known to have rolled the segments above the recovery point. It leaves no gaps there.
    pub has_own_rolls: bool,
    /// Whether the offsets below the recovery point stay assigned if their records are lost. That is for an only replica,
    /// whose recovery point has a correct checksum.
    pub keeps_lost_end: bool,
    /// The first segment's base offset a few seconds before the log was closed, if this release has recorded it. It shows a lost
    /// first segment if the leader epochs are lost too.
    pub known_start: Option<Offset>,
    /// The partition's leader epoch in the metadata, which no batch should exceed.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Whether the wall clock is too doubtful to expire producers.
    pub suspends_expiry: bool,
    /// The current time.
    pub now: Now,
}
