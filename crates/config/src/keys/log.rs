//! The log: segments, retention, flush, compaction.

use crate::def::Default::{Is, Null};
use crate::def::KeyDef;
use crate::def::Valid::{AtLeast, Between, GzipLevel, ListOf, OneOf, Ratio};

pub(super) const KEYS: &[KeyDef] = &[
    KeyDef::list(
        "log.dir",
        Is("/tmp/kafka-logs"),
        "A single log directory. `log.dirs` takes precedence.",
    )
    .high()
    .read(),
    KeyDef::list(
        "log.dirs",
        Null,
        "Comma-separated list of log directories. A new partition goes to the directory with the \
         fewest partitions. A directory that fails goes offline without affecting the others.",
    )
    .high()
    .read(),
    KeyDef::list(
        "cordoned.log.dirs",
        Is(""),
        "Log directories that receive no new partitions, or `*` for all. Their existing \
         partitions remain available.",
    )
    .per_broker()
    .read(),
    KeyDef::long(
        "log.dir.failure.timeout.ms",
        Is("30000"),
        "A broker exits if it cannot report a failed log directory to the controller within \
         this time. A disk operation that hangs for half this time moves leadership to other \
         replicas; one that hangs for the whole time fences the broker.",
    )
    .valid(AtLeast(1))
    .low()
    .read(),
    KeyDef::int(
        "log.segment.bytes",
        Is("1073741824"),
        "Size at which the active segment of a partition is rolled. Retention deletes whole \
         segments, so smaller segments expire sooner.",
    )
    .valid(AtLeast(1_048_576))
    .high()
    .cluster_wide()
    .read(),
    KeyDef::long(
        "log.roll.ms",
        Null,
        "Age at which the active segment is rolled even if it is not full.",
    )
    .high()
    .cluster_wide()
    .synonyms(&["log.roll.ms", "log.roll.hours"])
    .keeps("9223372036854775807")
    .read(),
    KeyDef::int(
        "log.roll.hours",
        Is("168"),
        "`log.roll.ms` in hours. Applies if `log.roll.ms` is not set.",
    )
    .valid(AtLeast(1))
    .high()
    .synonyms(&["log.roll.ms", "log.roll.hours"])
    .read(),
    KeyDef::long(
        "log.roll.jitter.ms",
        Null,
        "Maximum random jitter subtracted from the roll time, so that partitions do not all roll \
         at once.",
    )
    .high()
    .cluster_wide()
    .synonyms(&["log.roll.jitter.ms", "log.roll.jitter.hours"])
    .read(),
    KeyDef::int(
        "log.roll.jitter.hours",
        Is("0"),
        "`log.roll.jitter.ms` in hours. Applies if `log.roll.jitter.ms` is not set.",
    )
    .valid(AtLeast(0))
    .high()
    .synonyms(&["log.roll.jitter.ms", "log.roll.jitter.hours"])
    .read(),
    KeyDef::long(
        "log.retention.ms",
        Null,
        "Retention time: a segment is deleted when its newest record reaches this age; -1 for no \
         limit.",
    )
    .high()
    .cluster_wide()
    .synonyms(&["log.retention.ms", "log.retention.minutes", "log.retention.hours"])
    .keeps("-1")
    .read(),
    KeyDef::int(
        "log.retention.minutes",
        Null,
        "`log.retention.ms` in minutes. Applies if `log.retention.ms` is not set.",
    )
    .high()
    .synonyms(&["log.retention.ms", "log.retention.minutes", "log.retention.hours"])
    .read(),
    KeyDef::int(
        "log.retention.hours",
        Is("168"),
        "`log.retention.ms` in hours. Applies if neither `log.retention.ms` nor \
         `log.retention.minutes` is set.",
    )
    .high()
    .synonyms(&["log.retention.ms", "log.retention.minutes", "log.retention.hours"])
    .read(),
    KeyDef::long(
        "log.retention.bytes",
        Is("-1"),
        "Retention size per partition, not per topic: above it, the oldest segments are deleted; \
         -1 for no limit.",
    )
    .high()
    .cluster_wide()
    .keeps("-1")
    .read(),
    KeyDef::long(
        "log.retention.check.interval.ms",
        Is("300000"),
        "Interval between retention checks.",
    )
    .valid(AtLeast(1))
    .read(),
    KeyDef::list(
        "log.cleanup.policy",
        Is("delete"),
        "Cleanup policy for old segments: `delete` by retention time and size, `compact` to the \
         latest record per key, both, or empty for no cleanup.",
    )
    .valid(ListOf(&["compact", "delete"]))
    .cluster_wide()
    .keeps("")
    .read(),
    KeyDef::long(
        "log.segment.delete.delay.ms",
        Is("60000"),
        "Delay before the files of a deleted segment are removed, so that reads in progress can \
         finish.",
    )
    .valid(AtLeast(0))
    .high()
    .cluster_wide()
    .read(),
    KeyDef::int(
        "log.index.size.max.bytes",
        Is("10485760"),
        "Maximum size of a segment's offset index or time index. A full index rolls the segment.",
    )
    .valid(AtLeast(4))
    .cluster_wide()
    .read(),
    KeyDef::int(
        "log.index.interval.bytes",
        Is("4096"),
        "Bytes of records between index entries. A smaller value speeds up offset lookups and \
         makes indexes larger.",
    )
    .valid(AtLeast(0))
    .cluster_wide()
    .read(),
    KeyDef::long(
        "log.flush.interval.messages",
        Is("9223372036854775807"),
        "Number of records after which a partition is flushed to disk. 1 makes every acknowledged \
         record durable. By default, durability relies on replication.",
    )
    .valid(AtLeast(1))
    .high()
    .cluster_wide()
    .read(),
    KeyDef::long(
        "log.flush.interval.ms",
        Null,
        "Time after which unflushed records are flushed to disk.",
    )
    .high()
    .cluster_wide()
    .read(),
    KeyDef::long(
        "log.flush.scheduler.interval.ms",
        Is("9223372036854775807"),
        "Used as `log.flush.interval.ms` if that key is not set. Flush deadlines are checked \
         every second, regardless of this value.",
    )
    .high()
    .read(),
    KeyDef::int(
        "log.flush.offset.checkpoint.interval.ms",
        Is("60000"),
        "Interval between checkpoints of the recovery point, the flushed offset at which crash \
         recovery starts.",
    )
    .valid(AtLeast(0))
    .high()
    .read(),
    KeyDef::int(
        "log.flush.start.offset.checkpoint.interval.ms",
        Is("60000"),
        "Interval between checkpoints of the log start offsets, which keep deleted records \
         deleted after a restart.",
    )
    .valid(AtLeast(0))
    .high()
    .unused(),
    KeyDef::boolean(
        "log.preallocate",
        Is("false"),
        "Whether the file of a new segment is preallocated to its full size.",
    )
    .cluster_wide()
    .read(),
    KeyDef::long(
        "log.initial.task.delay.ms",
        Is("30000"),
        "Delay after startup before the retention, flush and checkpoint tasks begin.",
    )
    .valid(AtLeast(0))
    .low()
    .internal()
    .read(),
    KeyDef::string(
        "log.message.timestamp.type",
        Is("CreateTime"),
        "Whether a record's timestamp is set by the producer (`CreateTime`) or by the broker \
         (`LogAppendTime`).",
    )
    .valid(OneOf(&["CreateTime", "LogAppendTime"]))
    .cluster_wide()
    .read(),
    KeyDef::long(
        "log.message.timestamp.before.max.ms",
        Is("9223372036854775807"),
        "How far a record's timestamp can be behind the broker's clock. Older records are \
         rejected. Applies to `CreateTime`.",
    )
    .valid(AtLeast(0))
    .cluster_wide()
    .read(),
    KeyDef::long(
        "log.message.timestamp.after.max.ms",
        Is("3600000"),
        "How far a record's timestamp can be ahead of the broker's clock. Later records are \
         rejected. Applies to `CreateTime`.",
    )
    .valid(AtLeast(0))
    .cluster_wide()
    .read(),
    KeyDef::int(
        "message.max.bytes",
        Is("1048588"),
        "Maximum size of a record batch, after compression.",
    )
    .valid(AtLeast(0))
    .high()
    .cluster_wide()
    .read(),
    KeyDef::int(
        "max.decompressed.message.bytes",
        Is("2147483639"),
        "Maximum decompressed size of each record in a compressed batch.",
    )
    .valid(Between(1, 2_147_483_639))
    .cluster_wide()
    .read(),
    KeyDef::string(
        "compression.type",
        Is("producer"),
        "Compression codec of stored batches. `producer` keeps the producer's codec, without \
         recompression.",
    )
    .valid(OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]))
    .high()
    .cluster_wide()
    .read(),
    KeyDef::int(
        "compression.gzip.level",
        Is("-1"),
        "Compression level when the broker compresses with gzip.",
    )
    .valid(GzipLevel)
    .cluster_wide()
    .read(),
    KeyDef::int(
        "compression.lz4.level",
        Is("9"),
        "Compression level when the broker compresses with lz4. Ottla always uses the fast mode, \
         regardless of this value.",
    )
    .valid(Between(1, 17))
    .cluster_wide(),
    KeyDef::int(
        "compression.zstd.level",
        Is("3"),
        "Compression level when the broker compresses with zstd.",
    )
    .valid(Between(-131_072, 22))
    .cluster_wide()
    .read(),
    KeyDef::boolean(
        "log.cleaner.enable",
        Is("true"),
        "Whether log compaction runs. If it is disabled, compacted topics, including \
         `__consumer_offsets`, grow without limit.",
    )
    .read(),
    KeyDef::int(
        "log.cleaner.threads",
        Is("1"),
        "Number of partitions that are compacted concurrently. They share the deduplication buffer \
         and the I/O limit. 0 disables compaction.",
    )
    .valid(AtLeast(0))
    .cluster_wide()
    .read(),
    KeyDef::long(
        "log.cleaner.dedupe.buffer.size",
        Is("134217728"),
        "Total memory for the deduplication buffers of all compactions. A larger buffer compacts \
         more per pass. If unset, the size follows the process's memory limit.",
    )
    .cluster_wide()
    .read(),
    KeyDef::int(
        "log.cleaner.io.buffer.size",
        Is("524288"),
        "Total memory for the I/O buffers of all compactions.",
    )
    .valid(AtLeast(0))
    .cluster_wide()
    .unused(),
    KeyDef::double(
        "log.cleaner.io.buffer.load.factor",
        Is("0.9"),
        "Maximum load factor of the deduplication buffer. A higher value fits more keys per pass \
         but slows lookups. Values are limited to the range from 0.1 to 0.95.",
    )
    .cluster_wide()
    .read(),
    KeyDef::double(
        "log.cleaner.io.max.bytes.per.second",
        Is("1.7976931348623157E308"),
        "Limit on the bytes per second that compaction reads and writes, to reduce its impact on \
         clients.",
    )
    .cluster_wide()
    .read(),
    KeyDef::long(
        "log.cleaner.backoff.ms",
        Is("15000"),
        "How long the log cleaner sleeps when there is nothing to compact.",
    )
    .valid(AtLeast(0))
    .cluster_wide()
    .read(),
    KeyDef::double(
        "log.cleaner.min.cleanable.ratio",
        Is("0.5"),
        "Minimum ratio of uncompacted to total bytes at which a log is compacted. A lower value \
         saves disk space but compacts more often.",
    )
    .valid(Ratio(0.0, 1.0))
    .cluster_wide()
    .keeps("1.0")
    .read(),
    KeyDef::long(
        "log.cleaner.min.compaction.lag.ms",
        Is("0"),
        "Minimum time that a record remains uncompacted.",
    )
    .valid(AtLeast(0))
    .cluster_wide()
    .keeps("9223372036854775807")
    .read(),
    KeyDef::long(
        "log.cleaner.max.compaction.lag.ms",
        Is("9223372036854775807"),
        "Time after which a record is eligible for compaction even if the log has not reached the \
         cleanable ratio.",
    )
    .valid(AtLeast(1))
    .cluster_wide()
    .keeps("9223372036854775807")
    .read(),
    KeyDef::long(
        "log.cleaner.delete.retention.ms",
        Is("86400000"),
        "How long compaction retains tombstones and transaction markers, so that slow consumers \
         still read them.",
    )
    .valid(AtLeast(0))
    .cluster_wide()
    .keeps("9223372036854775807")
    .read(),
    KeyDef::int(
        "num.recovery.threads.per.data.dir",
        Is("2"),
        "Number of threads per log directory that open and recover logs at startup.",
    )
    .valid(AtLeast(1))
    .high()
    .cluster_wide()
    .read(),
];
