//! Topic settings. Each row also declares its field of [`TopicSettings`], and its first synonym declares its
//! dynamic broker-level default.

use super::declare::topic_settings;
use crate::broker::BrokerConfig;
use crate::def::Default::{Is, Null};
use crate::def::KeyDef;
use crate::def::Valid::{self, AtLeast, Between, GzipLevel, ListOf, OneOf, Ratio};
use crate::field::{CleanupPolicy, CompressionType, ThrottledReplicas, TimestampType};
use crate::tiering::RestoreState;

topic_settings! {
    pub cleanup_policy: CleanupPolicy = KeyDef::list(
        "cleanup.policy",
        Is("delete"),
        "Cleanup policy for old segments: `delete` by retention time and size, `compact` to the \
         latest record per key, both, or empty for no cleanup.",
    )
    .valid(ListOf(&["compact", "delete"]))
    .synonyms(&["log.cleanup.policy"])
    .keeps("");
    pub compression_type: CompressionType = KeyDef::string(
        "compression.type",
        Is("producer"),
        "Compression codec of stored batches. `producer` keeps the producer's codec, without \
         recompression.",
    )
    .valid(OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]))
    .synonyms(&["compression.type"]);
    pub compression_gzip_level: i32 = KeyDef::int(
        "compression.gzip.level",
        Is("-1"),
        "Compression level when the broker compresses with gzip.",
    )
    .valid(GzipLevel)
    .synonyms(&["compression.gzip.level"]);
    KeyDef::int(
        "compression.lz4.level",
        Is("9"),
        "Compression level when the broker compresses with lz4. Ottla always uses the fast mode, \
         regardless of this value.",
    )
    .valid(Between(1, 17))
    .synonyms(&["compression.lz4.level"]);
    pub compression_zstd_level: i32 = KeyDef::int(
        "compression.zstd.level",
        Is("3"),
        "Compression level when the broker compresses with zstd.",
    )
    .valid(Between(-131_072, 22))
    .synonyms(&["compression.zstd.level"]);
    pub delete_retention_ms: i64 = KeyDef::long(
        "delete.retention.ms",
        Is("86400000"),
        "How long compaction retains tombstones and transaction markers. A consumer that starts \
         from the beginning must reach the end within this time to read all of them.",
    )
    .valid(AtLeast(0))
    .synonyms(&["log.cleaner.delete.retention.ms"])
    .keeps("9223372036854775807");
    pub errors_deadletterqueue_group_enable: bool = KeyDef::boolean(
        "errors.deadletterqueue.group.enable",
        Is("false"),
        "Whether share groups can use this topic as a dead letter topic.",
    );
    pub file_delete_delay_ms: i64 = KeyDef::long(
        "file.delete.delay.ms",
        Is("60000"),
        "Delay before the files of a deleted segment are removed, so that reads in progress can \
         finish.",
    )
    .valid(AtLeast(0))
    .synonyms(&["log.segment.delete.delay.ms"]);
    pub flush_messages: i64 = KeyDef::long(
        "flush.messages",
        Is("9223372036854775807"),
        "Number of records after which a partition is flushed to disk. With 1, every replica syncs \
         before an acknowledgement. Otherwise only a leader without in-sync followers does, unless \
         the highest value is set explicitly.",
    )
    .valid(AtLeast(1))
    .synonyms(&["log.flush.interval.messages"]);
    pub flush_ms: i64 = KeyDef::long(
        "flush.ms",
        Is("9223372036854775807"),
        "Time after which unflushed records are flushed to disk. Applies without \
         `log.flush.scheduler.interval.ms`, which Kafka requires.",
    )
    .valid(AtLeast(0))
    .synonyms(&["log.flush.interval.ms", "log.flush.scheduler.interval.ms"]),
    default = BrokerConfig::log_flush_interval_ms;
    pub follower_replication_throttled_replicas: ThrottledReplicas = KeyDef::list(
        "follower.replication.throttled.replicas",
        Is(""),
        "Replicas whose replication is throttled on the follower side, as `partition:broker` \
         pairs, or `*` for all.",
    )
    .valid(Valid::ThrottledReplicas);
    pub leader_replication_throttled_replicas: ThrottledReplicas = KeyDef::list(
        "leader.replication.throttled.replicas",
        Is(""),
        "Replicas whose replication is throttled on the leader side, as `partition:broker` pairs, \
         or `*` for all.",
    )
    .valid(Valid::ThrottledReplicas);
    pub index_interval_bytes: u32 = KeyDef::int(
        "index.interval.bytes",
        Is("4096"),
        "Bytes of records between index entries.",
    )
    .valid(AtLeast(0))
    .synonyms(&["log.index.interval.bytes"]);
    pub internal_segment_bytes: Option<i32> = KeyDef::int(
        "internal.segment.bytes",
        Null,
        "Overrides `segment.bytes` in tests that need segments below its minimum.",
    )
    .internal();
    pub local_retention_bytes: i64 = KeyDef::long(
        "local.retention.bytes",
        Is("-2"),
        "Local retention size per partition for segments that are in remote storage; -2 uses \
         `retention.bytes`.",
    )
    .valid(AtLeast(-2))
    .synonyms(&["log.local.retention.bytes"]);
    pub local_retention_ms: i64 = KeyDef::long(
        "local.retention.ms",
        Is("-2"),
        "Local retention time for segments that are in remote storage; -2 uses `retention.ms`.",
    )
    .valid(AtLeast(-2))
    .synonyms(&["log.local.retention.ms"]);
    pub max_compaction_lag_ms: i64 = KeyDef::long(
        "max.compaction.lag.ms",
        Is("9223372036854775807"),
        "Time after which a record is eligible for compaction even if the log has not reached the \
         cleanable ratio.",
    )
    .valid(AtLeast(1))
    .synonyms(&["log.cleaner.max.compaction.lag.ms"])
    .keeps("9223372036854775807");
    pub min_compaction_lag_ms: i64 = KeyDef::long(
        "min.compaction.lag.ms",
        Is("0"),
        "Minimum time that a record remains uncompacted.",
    )
    .valid(AtLeast(0))
    .synonyms(&["log.cleaner.min.compaction.lag.ms"])
    .keeps("9223372036854775807");
    pub max_decompressed_message_bytes: i32 = KeyDef::int(
        "max.decompressed.message.bytes",
        Is("2147483639"),
        "Maximum decompressed size of each record in a compressed batch.",
    )
    .valid(Between(1, 2_147_483_639))
    .synonyms(&["max.decompressed.message.bytes"]);
    pub max_message_bytes: u32 = KeyDef::int(
        "max.message.bytes",
        Is("1048588"),
        "Maximum size of a record batch in this topic, after compression.",
    )
    .valid(AtLeast(0))
    .synonyms(&["message.max.bytes"]);
    pub message_timestamp_after_max_ms: i64 = KeyDef::long(
        "message.timestamp.after.max.ms",
        Is("3600000"),
        "How far a record's timestamp can be ahead of the broker's clock. Later records are \
         rejected. Applies to `CreateTime`.",
    )
    .valid(AtLeast(0))
    .synonyms(&["log.message.timestamp.after.max.ms"]);
    pub message_timestamp_before_max_ms: i64 = KeyDef::long(
        "message.timestamp.before.max.ms",
        Is("9223372036854775807"),
        "How far a record's timestamp can be behind the broker's clock. Older records are \
         rejected. Applies to `CreateTime`.",
    )
    .valid(AtLeast(0))
    .synonyms(&["log.message.timestamp.before.max.ms"]);
    pub message_timestamp_type: TimestampType = KeyDef::string(
        "message.timestamp.type",
        Is("CreateTime"),
        "Whether a record's timestamp is set by the producer (`CreateTime`) or by the broker \
         (`LogAppendTime`).",
    )
    .valid(OneOf(&["CreateTime", "LogAppendTime"]))
    .synonyms(&["log.message.timestamp.type"]);
    pub min_cleanable_dirty_ratio: f64 = KeyDef::double(
        "min.cleanable.dirty.ratio",
        Is("0.5"),
        "Minimum ratio of uncompacted to total bytes at which a partition is compacted.",
    )
    .valid(Ratio(0.0, 1.0))
    .synonyms(&["log.cleaner.min.cleanable.ratio"])
    .keeps("1.0");
    pub min_insync_replicas: i32 = KeyDef::int(
        "min.insync.replicas",
        Is("1"),
        "Minimum number of in-sync replicas (ISR) for a write with acks=all to be accepted.",
    )
    .valid(AtLeast(1))
    .synonyms(&["min.insync.replicas"]);
    pub ottla_mirror_source: Option<String> = KeyDef::string(
        "ottla.mirror.source",
        Null,
        "The cluster and the topic that `ottla mirror` copies to this mirror topic.",
    )
    .internal();
    // Any text parses, so that a state of a later release does not read as an ordinary topic.
    pub ottla_mirror_state: Option<String> = KeyDef::string(
        "ottla.mirror.state",
        Null,
        "The state of a mirror topic, `active` or `promoting`. Only `ottla mirror` changes it.",
    )
    .internal();
    pub ottla_remote_restore: Option<RestoreState> = KeyDef::string(
        "ottla.remote.restore",
        Is("none"),
        "The state of a topic that `ottla remote restore` has created.",
    )
    .valid(OneOf(&["none", "pending", "read-only"]))
    .internal();
    pub preallocate: bool = KeyDef::boolean(
        "preallocate",
        Is("false"),
        "Whether the file of a new segment is preallocated to its full size.",
    )
    .synonyms(&["log.preallocate"]);
    pub remote_copy_lag_bytes: i64 = KeyDef::long(
        "remote.copy.lag.bytes",
        Is("-1"),
        "Bytes that must follow a segment before it is copied to remote storage, unless it \
         reaches `remote.copy.lag.ms` first; 0 copies at once, and -1 uses the local retention \
         size.",
    )
    .valid(AtLeast(-1))
    .synonyms(&["log.remote.copy.lag.bytes"]);
    pub remote_copy_lag_ms: i64 = KeyDef::long(
        "remote.copy.lag.ms",
        Is("0"),
        "Age at which a segment is copied to remote storage, unless it reaches \
         `remote.copy.lag.bytes` first; 0 copies at once, and -1 uses the local retention time.",
    )
    .valid(AtLeast(-1))
    .synonyms(&["log.remote.copy.lag.ms"]);
    pub remote_log_copy_disable: bool = KeyDef::boolean(
        "remote.log.copy.disable",
        Is("false"),
        "Whether copying to remote storage is disabled. Existing remote segments remain readable.",
    );
    pub remote_log_delete_on_disable: bool = KeyDef::boolean(
        "remote.log.delete.on.disable",
        Is("false"),
        "Whether disabling tiered storage deletes the remote segments. It must be true to disable \
         tiered storage.",
    );
    pub remote_storage_enable: bool = KeyDef::boolean(
        "remote.storage.enable",
        Is("false"),
        "Whether the topic's sealed segments are copied to remote storage. Compacted and internal \
         topics cannot be tiered.",
    )
    .keeps("true");
    pub retention_bytes: i64 = KeyDef::long(
        "retention.bytes",
        Is("-1"),
        "Retention size per partition: above it, the oldest segments are deleted; -1 for no limit.",
    )
    .synonyms(&["log.retention.bytes"])
    .keeps("-1");
    pub retention_ms: i64 = KeyDef::long(
        "retention.ms",
        Is("604800000"),
        "Retention time: a segment is deleted when its newest record reaches this age; -1 for no \
         limit.",
    )
    .valid(AtLeast(-1))
    .synonyms(&["log.retention.ms", "log.retention.minutes", "log.retention.hours"])
    .keeps("-1"),
    default = BrokerConfig::log_retention_ms;
    pub segment_bytes: u32 = KeyDef::int(
        "segment.bytes",
        Is("1073741824"),
        "Size at which the active segment is rolled. Retention and compaction work on whole \
         segments.",
    )
    .valid(AtLeast(1_048_576))
    .synonyms(&["log.segment.bytes"]);
    pub segment_index_bytes: u32 = KeyDef::int(
        "segment.index.bytes",
        Is("10485760"),
        "Maximum size of a segment's offset index or time index. A full index rolls the segment.",
    )
    .valid(AtLeast(4))
    .synonyms(&["log.index.size.max.bytes"]);
    pub segment_jitter_ms: i64 = KeyDef::long(
        "segment.jitter.ms",
        Is("0"),
        "Maximum random jitter subtracted from the roll time, so that partitions do not all roll \
         at once. Drawn per partition, not per segment.",
    )
    .valid(AtLeast(0))
    .synonyms(&["log.roll.jitter.ms", "log.roll.jitter.hours"]),
    default = BrokerConfig::log_roll_jitter_ms;
    pub segment_ms: i64 = KeyDef::long(
        "segment.ms",
        Is("604800000"),
        "Age at which the active segment is rolled even if it is not full.",
    )
    .valid(AtLeast(1))
    .synonyms(&["log.roll.ms", "log.roll.hours"])
    .keeps("9223372036854775807"),
    default = BrokerConfig::log_roll_ms;
    pub unclean_leader_election_enable: bool = KeyDef::boolean(
        "unclean.leader.election.enable",
        Is("false"),
        "Whether a replica outside the ISR can become leader as a last resort, which can lose \
         acknowledged records.",
    )
    .synonyms(&["unclean.leader.election.enable"])
    .keeps("false");
}
