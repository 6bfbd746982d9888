//! The released form of [`TopicSettings`]. It cannot gain fields, so a new setting needs no change here.

use std::sync::LazyLock;

use crate::{
    BrokerConfig, CleanupPolicy, CompressionType, RestoreState, Settings, ThrottledReplicas,
    Tiering, TimestampType, TopicSettings, Warning,
};

static DEFAULTS: LazyLock<TopicSettings> = LazyLock::new(TopicSettings::default);

/// Effective configuration of a topic. Times are in milliseconds, sizes in bytes; the rows of
/// [`crate::Kind::Topic`] say what each field means.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicConfig {
    /// `cleanup.policy` has delete.
    pub delete: bool,
    /// `cleanup.policy` has compact.
    pub compact: bool,
    /// `compression.type`.
    pub compression: CompressionType,
    /// `compression.gzip.level`; -1 is the library's choice.
    pub gzip_level: i32,
    /// `compression.zstd.level`.
    pub zstd_level: i32,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// `errors.deadletterqueue.group.enable`.
    pub takes_dead_letters: bool,
    /// `file.delete.delay.ms`.
    pub file_delete_delay_ms: i64,
    /// `flush.messages`.
    pub flush_messages: i64,
    /// `flush.ms`.
    pub flush_ms: i64,
    /// `follower.replication.throttled.replicas`.
    pub follower_throttled: ThrottledReplicas,
    /// `leader.replication.throttled.replicas`.
    pub leader_throttled: ThrottledReplicas,
    /// `index.interval.bytes`.
    pub index_interval_bytes: i32,
    /// `max.compaction.lag.ms`.
    pub max_compaction_lag_ms: i64,
    /// `min.compaction.lag.ms`.
    pub min_compaction_lag_ms: i64,
    /// `max.decompressed.message.bytes`.
    pub max_decompressed_message_bytes: i32,
    /// `max.message.bytes`.
    pub max_message_bytes: i32,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `min.cleanable.dirty.ratio`.
    pub min_cleanable_dirty_ratio: f64,
    /// `min.insync.replicas`.
    pub min_insync_replicas: i32,
    /// `preallocate`.
    pub preallocate: bool,
    /// `retention.bytes`; -1 is unlimited.
    pub retention_bytes: i64,
    /// `retention.ms`; -1 is unlimited.
    pub retention_ms: i64,
    /// `segment.bytes`, or `internal.segment.bytes` where that is set.
    pub segment_bytes: i32,
    /// `segment.index.bytes`.
    pub segment_index_bytes: i32,
    /// `segment.jitter.ms`.
    pub segment_jitter_ms: i64,
    /// `segment.ms`.
    pub segment_ms: i64,
    /// `unclean.leader.election.enable`.
    pub unclean_leader_election: bool,
    /// Read through [`Self::tiering`].
    pub remote: TieringSettings,
}

/// The tiered storage settings of a topic as they are set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TieringSettings {
    is_enabled: bool,
    is_copy_disabled: bool,
    deletes_on_disable: bool,
    local_retention_ms: i64,
    local_retention_bytes: i64,
    copy_lag_ms: i64,
    copy_lag_bytes: i64,
    restore: Option<RestoreState>,
}

impl TopicConfig {
    /// Returns the configuration of a topic without overrides.
    pub fn defaults(broker: &BrokerConfig) -> Self {
        Self::from_settings(&TopicSettings::defaults(broker))
    }

    /// Applies a topic's overrides, and returns a warning for each invalid one.
    pub fn with(&self, overrides: &Settings) -> (Self, Vec<Warning>) {
        let (settings, warnings) = self.to_settings(&DEFAULTS).with(overrides);
        (Self::from_settings(&settings), warnings)
    }

    /// The topic's tiered storage settings; `None` unless it has `remote.storage.enable` and is not compacted.
    pub fn tiering(&self) -> Option<Tiering> {
        self.to_settings(&DEFAULTS).tiering()
    }

    /// Makes [`Self::tiering`] return `None`.
    pub fn disable_tiering(&mut self) {
        self.remote.is_enabled = false;
    }

    /// `remote.log.delete.on.disable`.
    pub fn deletes_remote_on_disable(&self) -> bool {
        self.remote.deletes_on_disable
    }

    #[doc(hidden)]
    pub fn from_settings(settings: &TopicSettings) -> Self {
        Self {
            delete: settings.cleanup_policy.delete,
            compact: settings.cleanup_policy.compact,
            compression: settings.compression_type,
            gzip_level: settings.compression_gzip_level,
            zstd_level: settings.compression_zstd_level,
            delete_retention_ms: settings.delete_retention_ms,
            takes_dead_letters: settings.errors_deadletterqueue_group_enable,
            file_delete_delay_ms: settings.file_delete_delay_ms,
            flush_messages: settings.flush_messages,
            flush_ms: settings.flush_ms,
            follower_throttled: settings.follower_replication_throttled_replicas.clone(),
            leader_throttled: settings.leader_replication_throttled_replicas.clone(),
            index_interval_bytes: settings.index_interval_bytes.cast_signed(),
            max_compaction_lag_ms: settings.max_compaction_lag_ms,
            min_compaction_lag_ms: settings.min_compaction_lag_ms,
            max_decompressed_message_bytes: settings.max_decompressed_message_bytes,
            max_message_bytes: settings.max_message_bytes.cast_signed(),
            timestamp_after_max_ms: settings.message_timestamp_after_max_ms,
            timestamp_before_max_ms: settings.message_timestamp_before_max_ms,
            timestamp_type: settings.message_timestamp_type,
            min_cleanable_dirty_ratio: settings.min_cleanable_dirty_ratio,
            min_insync_replicas: settings.min_insync_replicas,
            preallocate: settings.preallocate,
            retention_bytes: settings.retention_bytes,
            retention_ms: settings.retention_ms,
            segment_bytes: settings.segment_bytes.cast_signed(),
            segment_index_bytes: settings.segment_index_bytes.cast_signed(),
            segment_jitter_ms: settings.segment_jitter_ms,
            segment_ms: settings.segment_ms,
            unclean_leader_election: settings.unclean_leader_election_enable,
            remote: TieringSettings {
                is_enabled: settings.remote_storage_enable,
                is_copy_disabled: settings.remote_log_copy_disable,
                deletes_on_disable: settings.remote_log_delete_on_disable,
                local_retention_ms: settings.local_retention_ms,
                local_retention_bytes: settings.local_retention_bytes,
                copy_lag_ms: settings.remote_copy_lag_ms,
                copy_lag_bytes: settings.remote_copy_lag_bytes,
                restore: settings.ottla_remote_restore,
            },
        }
    }

    /// Takes the settings that this type lacks from `base`.
    #[doc(hidden)]
    pub fn to_settings(&self, base: &TopicSettings) -> TopicSettings {
        TopicSettings {
            cleanup_policy: CleanupPolicy { delete: self.delete, compact: self.compact },
            compression_type: self.compression,
            compression_gzip_level: self.gzip_level,
            compression_zstd_level: self.zstd_level,
            delete_retention_ms: self.delete_retention_ms,
            errors_deadletterqueue_group_enable: self.takes_dead_letters,
            file_delete_delay_ms: self.file_delete_delay_ms,
            flush_messages: self.flush_messages,
            flush_ms: self.flush_ms,
            follower_replication_throttled_replicas: self.follower_throttled.clone(),
            leader_replication_throttled_replicas: self.leader_throttled.clone(),
            index_interval_bytes: u32::try_from(self.index_interval_bytes).unwrap_or(4096),
            max_compaction_lag_ms: self.max_compaction_lag_ms,
            min_compaction_lag_ms: self.min_compaction_lag_ms,
            max_decompressed_message_bytes: self.max_decompressed_message_bytes,
            max_message_bytes: u32::try_from(self.max_message_bytes).unwrap_or(u32::MAX),
            message_timestamp_after_max_ms: self.timestamp_after_max_ms,
            message_timestamp_before_max_ms: self.timestamp_before_max_ms,
            message_timestamp_type: self.timestamp_type,
            min_cleanable_dirty_ratio: self.min_cleanable_dirty_ratio,
            min_insync_replicas: self.min_insync_replicas,
            preallocate: self.preallocate,
            retention_bytes: self.retention_bytes,
            retention_ms: self.retention_ms,
            segment_bytes: u32::try_from(self.segment_bytes).unwrap_or(1 << 30),
            segment_index_bytes: u32::try_from(self.segment_index_bytes).unwrap_or(10 << 20),
            segment_jitter_ms: self.segment_jitter_ms,
            segment_ms: self.segment_ms,
            unclean_leader_election_enable: self.unclean_leader_election,
            remote_storage_enable: self.remote.is_enabled,
            remote_log_copy_disable: self.remote.is_copy_disabled,
            remote_log_delete_on_disable: self.remote.deletes_on_disable,
            local_retention_ms: self.remote.local_retention_ms,
            local_retention_bytes: self.remote.local_retention_bytes,
            remote_copy_lag_ms: self.remote.copy_lag_ms,
            remote_copy_lag_bytes: self.remote.copy_lag_bytes,
            ottla_remote_restore: self.remote.restore,
            ..base.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Kind;

    fn broker() -> BrokerConfig {
        BrokerConfig::load(None, &[]).unwrap().0
    }

    #[test]
    fn a_topic_without_overrides_has_kafkas_defaults() {
        let got = TopicConfig::defaults(&broker());
        let want = TopicConfig {
            delete: true,
            compact: false,
            compression: CompressionType::Producer,
            gzip_level: -1,
            zstd_level: 3,
            delete_retention_ms: 86_400_000,
            takes_dead_letters: false,
            file_delete_delay_ms: 60_000,
            flush_messages: i64::MAX,
            flush_ms: i64::MAX,
            follower_throttled: ThrottledReplicas::Some(vec![]),
            leader_throttled: ThrottledReplicas::Some(vec![]),
            index_interval_bytes: 4096,
            max_compaction_lag_ms: i64::MAX,
            min_compaction_lag_ms: 0,
            max_decompressed_message_bytes: 2_147_483_639,
            max_message_bytes: 1_048_588,
            timestamp_after_max_ms: 3_600_000,
            timestamp_before_max_ms: i64::MAX,
            timestamp_type: TimestampType::CreateTime,
            min_cleanable_dirty_ratio: 0.5,
            min_insync_replicas: 1,
            preallocate: false,
            retention_bytes: -1,
            retention_ms: 604_800_000,
            segment_bytes: 1 << 30,
            segment_index_bytes: 10_485_760,
            segment_jitter_ms: 0,
            segment_ms: 604_800_000,
            unclean_leader_election: false,
            remote: TieringSettings {
                local_retention_ms: -2,
                local_retention_bytes: -2,
                copy_lag_bytes: -1,
                ..TieringSettings::default()
            },
        };
        assert_eq!(got, want);
    }

    #[test]
    fn every_field_survives_the_conversion() {
        let defaults = TopicConfig::defaults(&broker());
        for row in Kind::Topic.keys() {
            for value in "7 2097152 0.25 true * compact gzip LogAppendTime pending".split(' ') {
                let (config, _) = defaults.with(&[(row.name.into(), value.into())].into());
                assert_eq!(config.with(&Settings::new()).0, config, "{}={value}", row.name);
            }
        }
    }

    #[test]
    fn tiering_follows_the_overrides_and_the_fields() {
        let flags = ["remote.storage.enable", "remote.log.delete.on.disable"];
        let overrides = flags.map(|name| (name.to_owned(), "true".to_owned())).into();
        let (mut config, _) = TopicConfig::defaults(&broker()).with(&overrides);
        config.retention_ms = 5;
        assert_eq!(config.tiering().unwrap().local_retention_ms, 5);
        assert!(config.deletes_remote_on_disable());
        config.disable_tiering();
        assert_eq!(config.tiering(), None);
    }
}
