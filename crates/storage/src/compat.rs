//! The released forms of [`LogSettings`] and [`BatchRules`]. They cannot gain fields, so a new setting needs no
//! change here.

use std::path::PathBuf;
use std::sync::{Arc, LazyLock, OnceLock};

use ottla_config::{CleanupPolicy, TopicSettings};
use ottla_protocol::ids::Now;
use ottla_protocol::records::{Compression, TimestampType};

use crate::{
    BatchRules, InvalidBatch, LocalRetention, Log, LogDisk, LogSettings, OpenLog, RecoveryReport,
    StorageError, ValidatedBatch, validate_batch,
};

static DEFAULTS: LazyLock<TopicSettings> = LazyLock::new(TopicSettings::default);

/// Holds the value that [`Log::config`] returns by reference; empty until that call.
pub(crate) type CachedLogConfig = OnceLock<Box<LogConfig>>;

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

impl LogConfig {
    #[doc(hidden)]
    #[must_use]
    pub fn from_settings(log: &LogSettings) -> Self {
        Self {
            segment_bytes: log.topic.segment_bytes,
            index_interval_bytes: log.topic.index_interval_bytes,
            segment_index_bytes: log.topic.segment_index_bytes,
            retention_ms: log.topic.retention_ms,
            retention_bytes: log.topic.retention_bytes,
            max_message_bytes: log.topic.max_message_bytes,
            flush_messages: log.topic.flush_messages,
            flush_ms: log.topic.flush_ms,
            file_delete_delay_ms: log.topic.file_delete_delay_ms,
            preallocate: log.topic.preallocate,
            cleanup_delete: log.topic.cleanup_policy.delete,
            cleanup_compact: log.topic.cleanup_policy.compact,
            segment_ms: log.roll_ms,
            segment_jitter_ms: log.roll_jitter_ms,
            snapshot_bytes: log.snapshot_bytes,
            producers_max: log.producers_max,
            producer_expiry_ms: log.producer_expiry_ms,
            verify_transactions: log.verify_transactions,
            local_retention: log.local_retention,
        }
    }

    /// Takes the topic settings that this type lacks from `base`.
    #[doc(hidden)]
    #[must_use]
    pub fn to_settings(&self, base: &TopicSettings) -> LogSettings {
        let topic = TopicSettings {
            segment_bytes: self.segment_bytes,
            index_interval_bytes: self.index_interval_bytes,
            segment_index_bytes: self.segment_index_bytes,
            retention_ms: self.retention_ms,
            retention_bytes: self.retention_bytes,
            max_message_bytes: self.max_message_bytes,
            flush_messages: self.flush_messages,
            flush_ms: self.flush_ms,
            file_delete_delay_ms: self.file_delete_delay_ms,
            preallocate: self.preallocate,
            cleanup_policy: CleanupPolicy {
                delete: self.cleanup_delete,
                compact: self.cleanup_compact,
            },
            ..base.clone()
        };
        let mut log = LogSettings::standalone(Arc::new(topic));
        log.roll_ms = self.segment_ms;
        log.roll_jitter_ms = self.segment_jitter_ms;
        log.snapshot_bytes = self.snapshot_bytes;
        log.producers_max = self.producers_max;
        log.producer_expiry_ms = self.producer_expiry_ms;
        log.verify_transactions = self.verify_transactions;
        log.local_retention = self.local_retention;
        log
    }
}

impl Log {
    /// Opens or creates the log in `dir`, and recovers it after an unclean shutdown. The caller must flush the
    /// log if [`RecoveryReport::must_sync`] is set.
    ///
    /// # Errors
    /// An I/O error, or [`StorageError::Corrupt`] for a file that cannot be parsed.
    pub fn open(
        disk: impl Into<LogDisk>,
        dir: PathBuf,
        config: impl Into<Arc<LogConfig>>,
        options: OpenLog,
    ) -> Result<(Self, RecoveryReport), StorageError> {
        let settings = config.into().to_settings(&DEFAULTS);
        let (log, recovery) = Self::with_settings(disk, dir, settings, options)?;
        Ok((log, recovery))
    }

    /// Returns the log's current settings.
    #[must_use]
    pub fn config(&self) -> &LogConfig {
        self.released_config.get_or_init(|| Box::new(LogConfig::from_settings(&self.settings)))
    }

    /// Replaces the log's settings, with effect from the next operation. Disabling tiered storage
    /// raises the log start offset to the local log start offset.
    pub fn update_config(&mut self, config: impl Into<Arc<LogConfig>>) {
        self.set_settings(config.into().to_settings(&self.settings.topic));
    }
}

/// The topic settings and request version against which a produced batch is validated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProduceRules {
    /// Version of the Produce request.
    pub version: i16,
    /// `max.message.bytes`: the largest accepted batch.
    pub max_message_bytes: u32,
    /// Whether `cleanup.policy` contains `compact`, in which case every record needs a key.
    pub compact: bool,
    /// `message.timestamp.type`: whether records keep their create time or get the log append time.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`: how far a timestamp may lie in the past.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`: how far a timestamp may lie in the future.
    pub timestamp_after_max_ms: i64,
    /// `compression.type`; `None` keeps the producer's codec.
    pub compression: Option<Compression>,
    /// `compression.*.level`; `None` is the codec's default.
    pub compression_level: Option<i32>,
    /// The maximum decompressed size of a batch's records.
    pub inflated_bytes_max: u64,
}

impl Default for ProduceRules {
    fn default() -> Self {
        Self {
            version: 13,
            max_message_bytes: 1_048_588,
            compact: false,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            compression: None,
            compression_level: None,
            inflated_bytes_max: 1 << 30,
        }
    }
}

/// Validates one partition's records in a Produce request, with the checks of Kafka's
/// `ProduceRequest` and `LogValidator`. Ignores an incomplete batch after the first one.
///
/// # Errors
/// See [`InvalidBatch`].
pub fn validate<'a>(
    bytes: &'a [u8],
    rules: &ProduceRules,
    now: Now,
) -> Result<ValidatedBatch<'a>, InvalidBatch> {
    let topic = TopicSettings {
        max_message_bytes: rules.max_message_bytes,
        cleanup_policy: CleanupPolicy { delete: true, compact: rules.compact },
        message_timestamp_type: match rules.timestamp_type {
            TimestampType::CreateTime => ottla_config::TimestampType::CreateTime,
            TimestampType::LogAppendTime => ottla_config::TimestampType::LogAppendTime,
        },
        message_timestamp_before_max_ms: rules.timestamp_before_max_ms,
        message_timestamp_after_max_ms: rules.timestamp_after_max_ms,
        ..DEFAULTS.clone()
    };
    let rules = BatchRules {
        compression: rules.compression,
        compression_level: rules.compression_level,
        inflated_bytes_max: rules.inflated_bytes_max,
        record_bytes_max: u64::MAX,
        ..BatchRules::new(&topic, rules.version)
    };
    validate_batch(bytes, &rules, now)
}
