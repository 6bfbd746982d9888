//! Tiered storage. The settings under the plug-in prefixes have no rows; `remote_storage` reads them.

use super::declare::broker_settings;
use super::topic_defaults::topic_default;
use crate::def::Default::{Is, Null};
use crate::def::KeyDef;
use crate::def::Valid::{AtLeast, NonEmpty, Ratio};

broker_settings! {
    pub OTTLA_REMOTE_STORAGE_URL: String = KeyDef::string(
        "ottla.remote.storage.url",
        Is(""),
        "Where remote segments are stored: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, \
         `az://CONTAINER/PREFIX`, `file:///PATH` or an absolute path. Setting it enables tiered \
         storage. Region, endpoint and credentials come from `rsm.config.*` or the environment.",
    )
    .high();
    pub OTTLA_REMOTE_STORAGE_METADATA_ENDPOINT: String = KeyDef::string(
        "ottla.remote.storage.metadata.endpoint",
        Is(""),
        "URL of the instance metadata service that supplies credentials when none are configured; \
         empty for the cloud's standard address.",
    )
    .low();
    pub OTTLA_REMOTE_STORAGE_CACHE_BYTES: i64 = KeyDef::long(
        "ottla.remote.storage.cache.bytes",
        Is("134217728"),
        "Memory for records downloaded from remote storage.",
    )
    .valid(AtLeast(1));
    pub OTTLA_REMOTE_STORAGE_READ_AHEAD_BYTES: i64 = KeyDef::long(
        "ottla.remote.storage.read.ahead.bytes",
        Is("67108864"),
        "How far downloads from remote storage may run ahead of a consumer; 0 disables read-ahead. \
         The default is limited to half of `ottla.remote.storage.cache.bytes`.",
    )
    .valid(AtLeast(0));
    pub OTTLA_REMOTE_STORAGE_CHECK_INTERVAL_MS: i64 = KeyDef::long(
        "ottla.remote.storage.check.interval.ms",
        Is("600000"),
        "How often a leader checks that the store has the segments that are only remote; 0 disables \
         the check. A broker checks at most two segments per second, with three requests each.",
    )
    .valid(AtLeast(0));
    pub REMOTE_LOG_STORAGE_SYSTEM_ENABLE: bool = KeyDef::boolean(
        "remote.log.storage.system.enable",
        Is("false"),
        "Whether tiered storage is enabled; controllers need it too. Setting \
         `ottla.remote.storage.url` makes it true by default. Without a store, a single node uses \
         the directory `remote-storage` in its first log directory.",
    );
    pub REMOTE_LOG_STORAGE_MANAGER_CLASS_NAME: Option<String> = KeyDef::string(
        "remote.log.storage.manager.class.name",
        Null,
        "Java class that stores remote segments. Ottla implements \
         `io.aiven.kafka.tieredstorage.RemoteStorageManager` itself; with tiered storage, any \
         other class prevents startup.",
    )
    .valid(NonEmpty);
    KeyDef::string(
        "remote.log.storage.manager.class.path",
        Null,
        "Class path of the remote storage manager.",
    )
    .unused();
    pub REMOTE_LOG_STORAGE_MANAGER_IMPL_PREFIX: String = KeyDef::string(
        "remote.log.storage.manager.impl.prefix",
        Is("rsm.config."),
        "Prefix of the settings of the store, which have the names of Aiven's plug-in.",
    )
    .valid(NonEmpty);
    pub REMOTE_LOG_METADATA_MANAGER_CLASS_NAME: String = KeyDef::string(
        "remote.log.metadata.manager.class.name",
        Is("org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager"),
        "Java class that stores the metadata of remote segments. Ottla implements the default \
         itself; with tiered storage, any other class prevents startup.",
    )
    .valid(NonEmpty);
    KeyDef::string(
        "remote.log.metadata.manager.class.path",
        Null,
        "Class path of the remote log metadata manager.",
    )
    .unused();
    pub REMOTE_LOG_METADATA_MANAGER_IMPL_PREFIX: String = KeyDef::string(
        "remote.log.metadata.manager.impl.prefix",
        Is("rlmm.config."),
        "Prefix of the settings of the topic `__remote_log_metadata`.",
    )
    .valid(NonEmpty);
    KeyDef::string(
        "remote.log.metadata.manager.listener.name",
        Null,
        "Listener that the remote log metadata manager connects to.",
    )
    .valid(NonEmpty)
    .unused();
    pub REMOTE_LOG_METADATA_CUSTOM_METADATA_MAX_BYTES: i32 = KeyDef::int(
        "remote.log.metadata.custom.metadata.max.bytes",
        Is("128"),
        "Maximum size of the custom metadata of a remote segment.",
    )
    .valid(AtLeast(0))
    .low();
    pub REMOTE_LOG_INDEX_FILE_CACHE_TOTAL_SIZE_BYTES: i64 = KeyDef::long(
        "remote.log.index.file.cache.total.size.bytes",
        Is("1073741824"),
        "Upper limit on the memory that caches the indexes of remote segments. At most an eighth \
         of `ottla.remote.storage.cache.bytes` is used.",
    )
    .valid(AtLeast(1))
    .low()
    .cluster_wide();
    KeyDef::long(
        "remote.log.index.file.cache.ttl.ms",
        Is("900000"),
        "How long an unused index from remote storage is cached.",
    )
    .valid(AtLeast(-1))
    .low()
    .internal()
    .unused();
    KeyDef::int(
        "remote.log.manager.thread.pool.size",
        Is("2"),
        "Number of remote log manager threads.",
    )
    .valid(AtLeast(1))
    .unused();
    pub REMOTE_LOG_MANAGER_COPIER_THREAD_POOL_SIZE: i32 = KeyDef::int(
        "remote.log.manager.copier.thread.pool.size",
        Is("10"),
        "Maximum number of segments that a broker copies to remote storage at once.",
    )
    .valid(AtLeast(1))
    .cluster_wide();
    pub REMOTE_LOG_MANAGER_EXPIRATION_THREAD_POOL_SIZE: i32 = KeyDef::int(
        "remote.log.manager.expiration.thread.pool.size",
        Is("10"),
        "Maximum number of deletions from remote storage that a broker runs at once.",
    )
    .valid(AtLeast(1))
    .cluster_wide();
    KeyDef::int(
        "remote.log.manager.follower.thread.pool.size",
        Is("2"),
        "Number of threads that track the remote state of follower partitions.",
    )
    .valid(AtLeast(1))
    .cluster_wide()
    .unused();
    pub REMOTE_LOG_MANAGER_TASK_INTERVAL_MS: i64 = KeyDef::long(
        "remote.log.manager.task.interval.ms",
        Is("30000"),
        "Interval at which the remote log manager checks for segments to copy or delete.",
    )
    .valid(AtLeast(1))
    .low();
    pub REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MS: i64 = KeyDef::long(
        "remote.log.manager.task.retry.backoff.ms",
        Is("500"),
        "Initial backoff after a failed remote log manager task.",
    )
    .valid(AtLeast(1))
    .low()
    .internal();
    pub REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MAX_MS: i64 = KeyDef::long(
        "remote.log.manager.task.retry.backoff.max.ms",
        Is("30000"),
        "Maximum backoff after a failed remote log manager task. Limited to \
         `remote.log.manager.task.interval.ms`.",
    )
    .valid(AtLeast(1))
    .low()
    .internal();
    pub REMOTE_LOG_MANAGER_TASK_RETRY_JITTER: f64 = KeyDef::double(
        "remote.log.manager.task.retry.jitter",
        Is("0.2"),
        "Random jitter applied to the backoff of remote log manager tasks.",
    )
    .valid(Ratio(0.0, 0.5))
    .low()
    .internal();
    pub REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND: i64 = KeyDef::long(
        "remote.log.manager.copy.max.bytes.per.second",
        Is("9223372036854775807"),
        "Maximum bytes per second that a broker copies to remote storage.",
    )
    .valid(AtLeast(1))
    .cluster_wide();
    pub REMOTE_LOG_MANAGER_COPY_QUOTA_WINDOW_NUM: i32 = KeyDef::int(
        "remote.log.manager.copy.quota.window.num",
        Is("11"),
        "Number of sample windows for the remote copy quota.",
    )
    .valid(AtLeast(1));
    pub REMOTE_LOG_MANAGER_COPY_QUOTA_WINDOW_SIZE_SECONDS: i32 = KeyDef::int(
        "remote.log.manager.copy.quota.window.size.seconds",
        Is("1"),
        "Duration of each sample window for the remote copy quota.",
    )
    .valid(AtLeast(1));
    pub REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND: i64 = KeyDef::long(
        "remote.log.manager.fetch.max.bytes.per.second",
        Is("9223372036854775807"),
        "Maximum bytes per second that a broker fetches from remote storage.",
    )
    .valid(AtLeast(1))
    .cluster_wide();
    pub REMOTE_LOG_MANAGER_FETCH_QUOTA_WINDOW_NUM: i32 = KeyDef::int(
        "remote.log.manager.fetch.quota.window.num",
        Is("11"),
        "Number of sample windows for the remote fetch quota.",
    )
    .valid(AtLeast(1));
    pub REMOTE_LOG_MANAGER_FETCH_QUOTA_WINDOW_SIZE_SECONDS: i32 = KeyDef::int(
        "remote.log.manager.fetch.quota.window.size.seconds",
        Is("1"),
        "Duration of each sample window for the remote fetch quota.",
    )
    .valid(AtLeast(1));
    pub REMOTE_LOG_READER_THREADS: i32 = KeyDef::int(
        "remote.log.reader.threads",
        Is("10"),
        "Maximum number of concurrent downloads from remote storage.",
    )
    .valid(AtLeast(1))
    .cluster_wide();
    pub REMOTE_LOG_READER_MAX_PENDING_TASKS: i32 = KeyDef::int(
        "remote.log.reader.max.pending.tasks",
        Is("100"),
        "Maximum number of queued downloads from remote storage.",
    )
    .valid(AtLeast(1));
    pub REMOTE_FETCH_MAX_WAIT_MS: i32 = KeyDef::int(
        "remote.fetch.max.wait.ms",
        Is("500"),
        "How long a Fetch request waits for remote storage, unless its own maximum wait is longer. \
         The download continues afterwards.",
    )
    .valid(AtLeast(1))
    .cluster_wide();
    pub REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS: i64 = KeyDef::long(
        "remote.list.offsets.request.timeout.ms",
        Is("30000"),
        "How long a ListOffsets request waits for remote storage.",
    )
    .valid(AtLeast(1))
    .cluster_wide();
    pub LOG_LOCAL_RETENTION_BYTES: i64 = topic_default("log.local.retention.bytes").doc(
        "Local retention size per partition for segments that are in remote storage; -2 uses \
         `log.retention.bytes`.",
    );
    pub LOG_LOCAL_RETENTION_MS: i64 = topic_default("log.local.retention.ms").doc(
        "Local retention time for segments that are in remote storage; -2 uses `log.retention.ms`.",
    );
    pub LOG_REMOTE_COPY_LAG_BYTES: i64 = topic_default("log.remote.copy.lag.bytes").doc(
        "Bytes that must follow a segment before it is copied to remote storage, unless it \
         reaches `log.remote.copy.lag.ms` first; 0 copies at once, and -1 uses the local \
         retention size.",
    );
    pub LOG_REMOTE_COPY_LAG_MS: i64 = topic_default("log.remote.copy.lag.ms").doc(
        "Age at which a segment is copied to remote storage, unless it reaches \
         `log.remote.copy.lag.bytes` first; 0 copies at once, and -1 uses the local retention \
         time.",
    );
    pub FOLLOWER_FETCH_LAST_TIERED_OFFSET_ENABLE: bool = KeyDef::boolean(
        "follower.fetch.last.tiered.offset.enable",
        Is("false"),
        "Whether an empty follower starts after the last offset in remote storage instead of at \
         the leader's first local offset.",
    )
    .cluster_wide();
    pub OTTLA_REMOTE_STORAGE_ID: Option<String> = KeyDef::string(
        "ottla.remote.storage.id",
        Null,
        "The identity of the cluster's object store. The first broker that uses the store sets it.",
    )
    .cluster_wide();
    pub OTTLA_REMOTE_STORAGE_RETENTION_CONFIRMED_AT: i64 = KeyDef::long(
        "ottla.remote.storage.retention.confirmed.at",
        Is("0"),
        "Confirms the topics' retention after a rollback of the cluster metadata. Catalogs from up to \
         this time, in milliseconds since 1970, no longer suspend it. The health issue names the value.",
    )
    .valid(AtLeast(0))
    .cluster_wide();
    pub OTTLA_REMOTE_STORAGE_KEPT_UNTIL: i64 = KeyDef::long(
        "ottla.remote.storage.kept.until",
        Is("0"),
        "Until this time, in milliseconds since 1970, brokers keep the objects of the segments from before \
         the last `ottla storage restore` or `recover`. Those commands set it; delete it to end the delay.",
    )
    .valid(AtLeast(0))
    .cluster_wide();
    pub OTTLA_REMOTE_STORAGE_TOMBSTONES: Option<String> = KeyDef::string(
        "ottla.remote.storage.tombstones",
        Null,
        "The tiered topics that were most recently deleted or had their tiering disabled.",
    )
    .cluster_wide()
    .internal();
}
