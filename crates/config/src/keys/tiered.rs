//! Tiered storage, which is not available: the keys are known so that files with them parse.

use crate::def::Default::{Is, Null};
use crate::def::KeyDef;
use crate::def::Valid::{AtLeast, NonEmpty, Ratio};

pub(super) const KEYS: &[KeyDef] = &[
    KeyDef::boolean(
        "remote.log.storage.system.enable",
        Is("false"),
        "Whether tiered storage is enabled. Not supported: enabling it prevents startup.",
    )
    .refused(),
    KeyDef::string(
        "remote.log.storage.manager.class.name",
        Null,
        "Java class that stores segments in remote storage. Ottla cannot load Java classes.",
    )
    .valid(NonEmpty)
    .unused(),
    KeyDef::string(
        "remote.log.storage.manager.class.path",
        Null,
        "Class path of the remote storage manager.",
    )
    .unused(),
    KeyDef::string(
        "remote.log.storage.manager.impl.prefix",
        Is("rsm.config."),
        "Prefix of the keys passed to the remote storage manager.",
    )
    .valid(NonEmpty)
    .unused(),
    KeyDef::string(
        "remote.log.metadata.manager.class.name",
        Is("org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager"),
        "Java class that stores the metadata of remote segments. Ottla cannot load Java classes.",
    )
    .valid(NonEmpty)
    .unused(),
    KeyDef::string(
        "remote.log.metadata.manager.class.path",
        Null,
        "Class path of the remote log metadata manager.",
    )
    .unused(),
    KeyDef::string(
        "remote.log.metadata.manager.impl.prefix",
        Is("rlmm.config."),
        "Prefix of the keys passed to the remote log metadata manager.",
    )
    .valid(NonEmpty)
    .unused(),
    KeyDef::string(
        "remote.log.metadata.manager.listener.name",
        Null,
        "Listener that the remote log metadata manager connects to.",
    )
    .valid(NonEmpty)
    .unused(),
    KeyDef::int(
        "remote.log.metadata.custom.metadata.max.bytes",
        Is("128"),
        "Maximum size of the custom metadata of a remote segment.",
    )
    .valid(AtLeast(0))
    .low()
    .unused(),
    KeyDef::long(
        "remote.log.index.file.cache.total.size.bytes",
        Is("1073741824"),
        "Disk space for indexes fetched from remote storage.",
    )
    .valid(AtLeast(1))
    .low()
    .cluster_wide()
    .unused(),
    KeyDef::long(
        "remote.log.index.file.cache.ttl.ms",
        Is("900000"),
        "How long an unused index from remote storage is cached.",
    )
    .valid(AtLeast(-1))
    .low()
    .internal()
    .unused(),
    KeyDef::int(
        "remote.log.manager.thread.pool.size",
        Is("2"),
        "Number of remote log manager threads.",
    )
    .valid(AtLeast(1))
    .unused(),
    KeyDef::int(
        "remote.log.manager.copier.thread.pool.size",
        Is("10"),
        "Number of threads that copy segments to remote storage.",
    )
    .valid(AtLeast(1))
    .cluster_wide()
    .unused(),
    KeyDef::int(
        "remote.log.manager.expiration.thread.pool.size",
        Is("10"),
        "Number of threads that delete expired segments from remote storage.",
    )
    .valid(AtLeast(1))
    .cluster_wide()
    .unused(),
    KeyDef::int(
        "remote.log.manager.follower.thread.pool.size",
        Is("2"),
        "Number of threads that track the remote state of follower partitions.",
    )
    .valid(AtLeast(1))
    .cluster_wide()
    .unused(),
    KeyDef::long(
        "remote.log.manager.task.interval.ms",
        Is("30000"),
        "Interval at which the remote log manager checks for segments to copy or delete.",
    )
    .valid(AtLeast(1))
    .low()
    .unused(),
    KeyDef::long(
        "remote.log.manager.task.retry.backoff.ms",
        Is("500"),
        "Initial backoff after a failed remote log manager task.",
    )
    .valid(AtLeast(1))
    .low()
    .internal()
    .unused(),
    KeyDef::long(
        "remote.log.manager.task.retry.backoff.max.ms",
        Is("30000"),
        "Maximum backoff after a failed remote log manager task.",
    )
    .valid(AtLeast(1))
    .low()
    .internal()
    .unused(),
    KeyDef::double(
        "remote.log.manager.task.retry.jitter",
        Is("0.2"),
        "Random jitter applied to the backoff of remote log manager tasks.",
    )
    .valid(Ratio(0.0, 0.5))
    .low()
    .internal()
    .unused(),
    KeyDef::long(
        "remote.log.manager.copy.max.bytes.per.second",
        Is("9223372036854775807"),
        "Maximum bytes per second copied to remote storage.",
    )
    .valid(AtLeast(1))
    .cluster_wide()
    .unused(),
    KeyDef::int(
        "remote.log.manager.copy.quota.window.num",
        Is("11"),
        "Number of sample windows for the remote copy quota.",
    )
    .valid(AtLeast(1))
    .unused(),
    KeyDef::int(
        "remote.log.manager.copy.quota.window.size.seconds",
        Is("1"),
        "Duration of each sample window for the remote copy quota.",
    )
    .valid(AtLeast(1))
    .unused(),
    KeyDef::long(
        "remote.log.manager.fetch.max.bytes.per.second",
        Is("9223372036854775807"),
        "Maximum bytes per second fetched from remote storage.",
    )
    .valid(AtLeast(1))
    .cluster_wide()
    .unused(),
    KeyDef::int(
        "remote.log.manager.fetch.quota.window.num",
        Is("11"),
        "Number of sample windows for the remote fetch quota.",
    )
    .valid(AtLeast(1))
    .unused(),
    KeyDef::int(
        "remote.log.manager.fetch.quota.window.size.seconds",
        Is("1"),
        "Duration of each sample window for the remote fetch quota.",
    )
    .valid(AtLeast(1))
    .unused(),
    KeyDef::int(
        "remote.log.reader.threads",
        Is("10"),
        "Number of threads that read from remote storage.",
    )
    .valid(AtLeast(1))
    .cluster_wide()
    .unused(),
    KeyDef::int(
        "remote.log.reader.max.pending.tasks",
        Is("100"),
        "Maximum number of queued remote reads.",
    )
    .valid(AtLeast(1))
    .unused(),
    KeyDef::int(
        "remote.fetch.max.wait.ms",
        Is("500"),
        "How long a Fetch request waits for remote storage.",
    )
    .valid(AtLeast(1))
    .cluster_wide()
    .unused(),
    KeyDef::long(
        "remote.list.offsets.request.timeout.ms",
        Is("30000"),
        "How long a ListOffsets request waits for remote storage.",
    )
    .valid(AtLeast(1))
    .cluster_wide()
    .unused(),
    KeyDef::long(
        "log.local.retention.bytes",
        Is("-2"),
        "Local retention size per partition for segments that are in remote storage; -2 uses \
         `log.retention.bytes`.",
    )
    .valid(AtLeast(-2))
    .cluster_wide()
    .unused(),
    KeyDef::long(
        "log.local.retention.ms",
        Is("-2"),
        "Local retention time for segments that are in remote storage; -2 uses `log.retention.ms`.",
    )
    .valid(AtLeast(-2))
    .cluster_wide()
    .unused(),
    KeyDef::long(
        "log.remote.copy.lag.bytes",
        Is("-1"),
        "Minimum distance, in bytes, from the log end before a segment is copied to remote \
         storage; -1 derives it from the local retention.",
    )
    .valid(AtLeast(-1))
    .cluster_wide()
    .unused(),
    KeyDef::long(
        "log.remote.copy.lag.ms",
        Is("0"),
        "Minimum age of a segment before it is copied to remote storage; -1 derives it from the \
         local retention.",
    )
    .valid(AtLeast(-1))
    .cluster_wide()
    .unused(),
    KeyDef::boolean(
        "follower.fetch.last.tiered.offset.enable",
        Is("false"),
        "Whether a new follower starts at the last offset in remote storage instead of \
         replicating the whole log.",
    )
    .cluster_wide()
    .unused(),
];
