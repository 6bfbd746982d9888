//! The log: segments, retention, flush, compaction.

use super::declare::broker_settings;
use super::topic_defaults::topic_default;
use crate::def::Default::{Is, Null};
use crate::def::KeyDef;
use crate::def::Valid::AtLeast;

broker_settings! {
    pub LOG_DIR: Vec<String> = KeyDef::list(
        "log.dir",
        Is("/tmp/kafka-logs"),
        "A single log directory. `log.dirs` takes precedence.",
    )
    .high();
    pub LOG_DIRS: Option<Vec<String>> = KeyDef::list(
        "log.dirs",
        Null,
        "Comma-separated list of log directories. A new partition goes to the directory with the \
         fewest partitions. A directory that fails goes offline without affecting the others.",
    )
    .high();
    pub CORDONED_LOG_DIRS: Vec<String> = KeyDef::list(
        "cordoned.log.dirs",
        Is(""),
        "Log directories that receive no new partitions, or `*` for all. Their existing \
         partitions remain available.",
    )
    .per_broker();
    pub LOG_DIR_FAILURE_TIMEOUT_MS: i64 = KeyDef::long(
        "log.dir.failure.timeout.ms",
        Is("30000"),
        "A broker exits if it cannot report a failed log directory to the controller within \
         this time. A disk operation that hangs for half this time moves leadership to other \
         replicas; one that hangs for the whole time fences the broker.",
    )
    .valid(AtLeast(1))
    .low();
    pub LOG_SEGMENT_BYTES: i32 = topic_default("log.segment.bytes").doc(
        "Size at which the active segment of a partition is rolled. Retention deletes whole \
         segments, so smaller segments expire sooner.",
    )
    .high();
    pub LOG_ROLL_MS: Option<i64> = KeyDef::long(
        "log.roll.ms",
        Null,
        "Age at which the active segment is rolled even if it is not full.",
    )
    .high()
    .cluster_wide()
    .synonyms(&["log.roll.ms", "log.roll.hours"])
    .keeps("9223372036854775807");
    pub LOG_ROLL_HOURS: i32 = KeyDef::int(
        "log.roll.hours",
        Is("168"),
        "`log.roll.ms` in hours. Applies if `log.roll.ms` is not set.",
    )
    .valid(AtLeast(1))
    .high()
    .synonyms(&["log.roll.ms", "log.roll.hours"]);
    pub LOG_ROLL_JITTER_MS: Option<i64> = KeyDef::long(
        "log.roll.jitter.ms",
        Null,
        "Maximum random jitter subtracted from the roll time, so that partitions do not all roll \
         at once.",
    )
    .high()
    .cluster_wide()
    .synonyms(&["log.roll.jitter.ms", "log.roll.jitter.hours"]);
    pub LOG_ROLL_JITTER_HOURS: i32 = KeyDef::int(
        "log.roll.jitter.hours",
        Is("0"),
        "`log.roll.jitter.ms` in hours. Applies if `log.roll.jitter.ms` is not set.",
    )
    .valid(AtLeast(0))
    .high()
    .synonyms(&["log.roll.jitter.ms", "log.roll.jitter.hours"]);
    pub LOG_RETENTION_MS: Option<i64> = KeyDef::long(
        "log.retention.ms",
        Null,
        "Retention time: a segment is deleted when its newest record reaches this age; -1 for no \
         limit.",
    )
    .high()
    .cluster_wide()
    .synonyms(&["log.retention.ms", "log.retention.minutes", "log.retention.hours"])
    .keeps("-1");
    pub LOG_RETENTION_MINUTES: Option<i32> = KeyDef::int(
        "log.retention.minutes",
        Null,
        "`log.retention.ms` in minutes. Applies if `log.retention.ms` is not set.",
    )
    .high()
    .synonyms(&["log.retention.ms", "log.retention.minutes", "log.retention.hours"]);
    pub LOG_RETENTION_HOURS: i32 = KeyDef::int(
        "log.retention.hours",
        Is("168"),
        "`log.retention.ms` in hours. Applies if neither `log.retention.ms` nor \
         `log.retention.minutes` is set.",
    )
    .high()
    .synonyms(&["log.retention.ms", "log.retention.minutes", "log.retention.hours"]);
    pub LOG_RETENTION_BYTES: i64 = topic_default("log.retention.bytes").doc(
        "Retention size per partition, not per topic: above it, the oldest segments are deleted; \
         -1 for no limit.",
    )
    .high();
    pub LOG_RETENTION_CHECK_INTERVAL_MS: i64 = KeyDef::long(
        "log.retention.check.interval.ms",
        Is("300000"),
        "Interval between retention checks.",
    )
    .valid(AtLeast(1));
    pub LOG_CLEANUP_POLICY: Vec<String> = topic_default("log.cleanup.policy");
    pub LOG_SEGMENT_DELETE_DELAY_MS: i64 = topic_default("log.segment.delete.delay.ms").high();
    pub LOG_INDEX_SIZE_MAX_BYTES: i32 = topic_default("log.index.size.max.bytes");
    pub LOG_INDEX_INTERVAL_BYTES: i32 = topic_default("log.index.interval.bytes").doc(
        "Bytes of records between index entries. A smaller value speeds up offset lookups and \
         makes indexes larger.",
    );
    pub LOG_FLUSH_INTERVAL_MESSAGES: i64 = topic_default("log.flush.interval.messages").high();
    pub LOG_FLUSH_INTERVAL_MS: Option<i64> = KeyDef::long(
        "log.flush.interval.ms",
        Null,
        "Time after which unflushed records are flushed to disk.",
    )
    .high()
    .cluster_wide();
    pub LOG_FLUSH_SCHEDULER_INTERVAL_MS: i64 = KeyDef::long(
        "log.flush.scheduler.interval.ms",
        Is("9223372036854775807"),
        "Used as `log.flush.interval.ms` if that key is not set. Flush deadlines are checked \
         every second, regardless of this value.",
    )
    .high();
    pub LOG_FLUSH_OFFSET_CHECKPOINT_INTERVAL_MS: i32 = KeyDef::int(
        "log.flush.offset.checkpoint.interval.ms",
        Is("60000"),
        "Interval between checkpoints of the recovery point, the flushed offset at which crash \
         recovery starts.",
    )
    .valid(AtLeast(0))
    .high();
    KeyDef::int(
        "log.flush.start.offset.checkpoint.interval.ms",
        Is("60000"),
        "Interval between checkpoints of the log start offsets, which keep deleted records \
         deleted after a restart.",
    )
    .valid(AtLeast(0))
    .high()
    .unused();
    pub LOG_PREALLOCATE: bool = topic_default("log.preallocate");
    pub LOG_INITIAL_TASK_DELAY_MS: i64 = KeyDef::long(
        "log.initial.task.delay.ms",
        Is("30000"),
        "Delay after startup before the retention, flush and checkpoint tasks begin.",
    )
    .valid(AtLeast(0))
    .low()
    .internal();
    pub LOG_MESSAGE_TIMESTAMP_TYPE: String = topic_default("log.message.timestamp.type");
    pub LOG_MESSAGE_TIMESTAMP_BEFORE_MAX_MS: i64 =
        topic_default("log.message.timestamp.before.max.ms");
    pub LOG_MESSAGE_TIMESTAMP_AFTER_MAX_MS: i64 =
        topic_default("log.message.timestamp.after.max.ms");
    pub MESSAGE_MAX_BYTES: i32 = topic_default("message.max.bytes").doc(
        "Maximum size of a record batch, after compression.",
    )
    .high();
    pub MAX_DECOMPRESSED_MESSAGE_BYTES: i32 = topic_default("max.decompressed.message.bytes");
    pub COMPRESSION_TYPE: String = topic_default("compression.type").high();
    pub COMPRESSION_GZIP_LEVEL: i32 = topic_default("compression.gzip.level");
    topic_default("compression.lz4.level");
    pub COMPRESSION_ZSTD_LEVEL: i32 = topic_default("compression.zstd.level");
    pub LOG_CLEANER_ENABLE: bool = KeyDef::boolean(
        "log.cleaner.enable",
        Is("true"),
        "Whether log compaction runs. If it is disabled, compacted topics, including \
         `__consumer_offsets`, grow without limit.",
    );
    pub LOG_CLEANER_THREADS: i32 = KeyDef::int(
        "log.cleaner.threads",
        Is("1"),
        "Number of partitions that are compacted concurrently. They share the deduplication buffer \
         and the I/O limit. 0 disables compaction.",
    )
    .valid(AtLeast(0))
    .cluster_wide();
    pub LOG_CLEANER_DEDUPE_BUFFER_SIZE: i64 = KeyDef::long(
        "log.cleaner.dedupe.buffer.size",
        Is("134217728"),
        "Total memory for the deduplication buffers of all compactions. A larger buffer compacts \
         more per pass. If unset, the size follows the process's memory limit.",
    )
    .cluster_wide();
    KeyDef::int(
        "log.cleaner.io.buffer.size",
        Is("524288"),
        "Total memory for the I/O buffers of all compactions.",
    )
    .valid(AtLeast(0))
    .cluster_wide()
    .unused();
    pub LOG_CLEANER_IO_BUFFER_LOAD_FACTOR: f64 = KeyDef::double(
        "log.cleaner.io.buffer.load.factor",
        Is("0.9"),
        "Maximum load factor of the deduplication buffer. A higher value fits more keys per pass \
         but slows lookups. Values are limited to the range from 0.1 to 0.95.",
    )
    .cluster_wide();
    pub LOG_CLEANER_IO_MAX_BYTES_PER_SECOND: f64 = KeyDef::double(
        "log.cleaner.io.max.bytes.per.second",
        Is("1.7976931348623157E308"),
        "Limit on the bytes per second that compaction reads and writes, to reduce its impact on \
         clients.",
    )
    .cluster_wide();
    pub LOG_CLEANER_BACKOFF_MS: i64 = KeyDef::long(
        "log.cleaner.backoff.ms",
        Is("15000"),
        "How long the log cleaner sleeps when there is nothing to compact.",
    )
    .valid(AtLeast(0))
    .cluster_wide();
    pub LOG_CLEANER_MIN_CLEANABLE_RATIO: f64 = topic_default("log.cleaner.min.cleanable.ratio").doc(
        "Minimum ratio of uncompacted to total bytes at which a log is compacted. A lower value \
         saves disk space but compacts more often.",
    );
    pub LOG_CLEANER_MIN_COMPACTION_LAG_MS: i64 = topic_default("log.cleaner.min.compaction.lag.ms");
    pub LOG_CLEANER_MAX_COMPACTION_LAG_MS: i64 = topic_default("log.cleaner.max.compaction.lag.ms");
    pub LOG_CLEANER_DELETE_RETENTION_MS: i64 = topic_default("log.cleaner.delete.retention.ms").doc(
        "How long compaction retains tombstones and transaction markers, so that slow consumers \
         still read them.",
    );
    pub NUM_RECOVERY_THREADS_PER_DATA_DIR: i32 = KeyDef::int(
        "num.recovery.threads.per.data.dir",
        Is("2"),
        "Number of threads per log directory that open and recover logs at startup.",
    )
    .valid(AtLeast(1))
    .high()
    .cluster_wide();
}
