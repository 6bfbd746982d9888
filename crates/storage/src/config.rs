//! The settings of a log, resolved from the topic and broker configuration, like Kafka's
//! `LogConfig`.

use ottla_protocol::ids::{Now, Offset};

/// The settings of one log. The defaults match Kafka's, except where noted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// `segment.bytes`: a segment is rolled before it grows beyond this.
    pub segment_bytes: u32,
    /// `segment.ms`: age at which the active segment is rolled.
    pub segment_ms: i64,
    /// The jitter that is subtracted from `segment_ms`. The caller picks a random value between 0
    /// and `segment.jitter.ms`.
    pub segment_jitter_ms: i64,
    /// `index.interval.bytes`: the number of appended bytes between two index entries.
    pub index_interval_bytes: u32,
    /// `segment.index.bytes`: allocated size of an active segment's index files.
    pub segment_index_bytes: u32,
    /// `retention.ms`: the age at which a segment is deleted; -1 is unlimited.
    pub retention_ms: i64,
    /// `retention.bytes`: the log size above which old segments are deleted; -1 is unlimited.
    pub retention_bytes: i64,
    /// `max.message.bytes`: largest batch a client may append.
    pub max_message_bytes: u32,
    /// Whether `cleanup.policy` contains `delete`.
    pub cleanup_delete: bool,
    /// Whether `cleanup.policy` contains `compact`.
    pub cleanup_compact: bool,
    /// `flush.messages`: the number of unflushed records that triggers a flush.
    pub flush_messages: i64,
    /// `flush.ms`: a log with unflushed records is flushed once its last flush is this old.
    pub flush_ms: i64,
    /// `file.delete.delay.ms`: the delay between renaming a file to `.deleted` and deleting it.
    pub file_delete_delay_ms: i64,
    /// `preallocate`: new segments are created at full size.
    pub preallocate: bool,
    /// The number of appended bytes after which a flush writes a producer snapshot. This bounds how
    /// much of a segment crash recovery scans to rebuild the producer state and indexes.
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

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 604_800_000,
            segment_jitter_ms: 0,
            index_interval_bytes: 4096,
            segment_index_bytes: 10 << 20,
            retention_ms: 604_800_000,
            retention_bytes: -1,
            max_message_bytes: 1_048_588,
            cleanup_delete: true,
            cleanup_compact: false,
            flush_messages: i64::MAX,
            flush_ms: i64::MAX,
            file_delete_delay_ms: 60_000,
            preallocate: false,
            snapshot_bytes: 4 << 20,
            producers_max: 50_000,
            producer_expiry_ms: 86_400_000,
            verify_transactions: false,
            local_retention: None,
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
    /// The current time.
    pub now: Now,
}
