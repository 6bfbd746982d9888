//! Groups and committed offsets.

use super::declare::broker_settings;
use crate::def::Default::{Is, Null};
use crate::def::KeyDef;
use crate::def::Valid::{AtLeast, ListOf, OneOfAnyCase};

broker_settings! {
    pub GROUP_MIN_SESSION_TIMEOUT_MS: i32 = KeyDef::int(
        "group.min.session.timeout.ms",
        Is("6000"),
        "Minimum session timeout that a member of a classic group can request.",
    );
    pub GROUP_MAX_SESSION_TIMEOUT_MS: i32 = KeyDef::int(
        "group.max.session.timeout.ms",
        Is("1800000"),
        "Maximum session timeout that a member of a classic group can request.",
    );
    pub GROUP_INITIAL_REBALANCE_DELAY_MS: i32 = KeyDef::int(
        "group.initial.rebalance.delay.ms",
        Is("3000"),
        "How long an empty classic group waits for more members before its first rebalance, so \
         that a starting application rebalances once.",
    );
    pub GROUP_MAX_SIZE: i32 = KeyDef::int(
        "group.max.size",
        Is("2147483647"),
        "Maximum number of members in a classic group. Additional members are rejected with \
         GROUP_MAX_SIZE_REACHED.",
    )
    .valid(AtLeast(1));
    pub GROUP_COORDINATOR_REBALANCE_PROTOCOLS: Vec<String> = KeyDef::list(
        "group.coordinator.rebalance.protocols",
        Is("classic,consumer,streams"),
        "Rebalance protocols that this broker enables. `classic` is always enabled, and the \
         feature `share.version` enables share groups.",
    )
    .valid(ListOf(&["consumer", "classic", "share", "streams"]));
    KeyDef::int(
        "group.coordinator.threads",
        Is("4"),
        "Number of group coordinator threads in the JVM broker. Ottla starts its own on demand.",
    )
    .valid(AtLeast(1))
    .high()
    .unused();
    KeyDef::int(
        "group.coordinator.background.threads",
        Is("2"),
        "Number of threads that the JVM broker's group coordinator uses for assignments and \
         regular expressions.",
    )
    .valid(AtLeast(1))
    .high()
    .unused();
    KeyDef::int(
        "group.coordinator.append.linger.ms",
        Is("-1"),
        "How long the group coordinator can accumulate records before it writes them as a batch; \
         -1 selects an adaptive time.",
    )
    .valid(AtLeast(-1));
    KeyDef::int(
        "group.coordinator.cached.buffer.max.bytes",
        Is("1048588"),
        "Maximum size of a buffer that the JVM broker's group coordinator keeps for reuse.",
    )
    .valid(AtLeast(524_288))
    .cluster_wide()
    .unused();
    pub GROUP_CONSUMER_SESSION_TIMEOUT_MS: i32 = KeyDef::int(
        "group.consumer.session.timeout.ms",
        Is("45000"),
        "Default session timeout of consumer groups: a member that sends no heartbeat for this \
         long is removed. A group can override it.",
    )
    .valid(AtLeast(1));
    pub GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS: i32 = KeyDef::int(
        "group.consumer.min.session.timeout.ms",
        Is("45000"),
        "Minimum session timeout that a consumer group can configure.",
    )
    .valid(AtLeast(1));
    pub GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS: i32 = KeyDef::int(
        "group.consumer.max.session.timeout.ms",
        Is("60000"),
        "Maximum session timeout that a consumer group can configure.",
    )
    .valid(AtLeast(1));
    pub GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS: i32 = KeyDef::int(
        "group.consumer.heartbeat.interval.ms",
        Is("5000"),
        "Default heartbeat interval for members of consumer groups. A group can override it.",
    )
    .valid(AtLeast(1));
    pub GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS: i32 = KeyDef::int(
        "group.consumer.min.heartbeat.interval.ms",
        Is("5000"),
        "Minimum heartbeat interval that a consumer group can configure.",
    )
    .valid(AtLeast(1));
    pub GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS: i32 = KeyDef::int(
        "group.consumer.max.heartbeat.interval.ms",
        Is("15000"),
        "Maximum heartbeat interval that a consumer group can configure.",
    )
    .valid(AtLeast(1));
    pub GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS: i32 = KeyDef::int(
        "group.consumer.assignment.interval.ms",
        Is("1000"),
        "Minimum interval between assignment updates of a consumer group, so that members that \
         join together are assigned together.",
    )
    .valid(AtLeast(0))
    .cluster_wide();
    pub GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS: i32 = KeyDef::int(
        "group.consumer.min.assignment.interval.ms",
        Is("0"),
        "Minimum assignment interval that a consumer group can configure.",
    )
    .valid(AtLeast(0));
    pub GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS: i32 = KeyDef::int(
        "group.consumer.max.assignment.interval.ms",
        Is("15000"),
        "Maximum assignment interval that a consumer group can configure.",
    )
    .valid(AtLeast(0));
    KeyDef::boolean(
        "group.consumer.assignor.offload.enable",
        Is("true"),
        "Whether the JVM broker computes assignments of consumer groups on a background thread.",
    )
    .cluster_wide()
    .internal()
    .unused();
    pub GROUP_CONSUMER_MAX_SIZE: i32 = KeyDef::int(
        "group.consumer.max.size",
        Is("2147483647"),
        "Maximum number of members in a consumer group. Additional members are rejected with \
         GROUP_MAX_SIZE_REACHED.",
    )
    .valid(AtLeast(1));
    pub GROUP_CONSUMER_ASSIGNORS: Vec<String> = KeyDef::list(
        "group.consumer.assignors",
        Is("uniform,range"),
        "Server-side assignors; the first is the default. `uniform` balances partitions and \
         minimizes movement. `range` co-locates partitions with the same number across topics. \
         Custom assignors are ignored with a warning.",
    );
    pub GROUP_CONSUMER_MIGRATION_POLICY: String = KeyDef::string(
        "group.consumer.migration.policy",
        Is("bidirectional"),
        "Whether a non-empty group can be converted between the classic and consumer protocols: \
         upgrade only, downgrade only, both, or neither.",
    )
    .valid(OneOfAnyCase(&["DISABLED", "DOWNGRADE", "UPGRADE", "BIDIRECTIONAL"]));
    pub GROUP_CONSUMER_REGEX_REFRESH_INTERVAL_MS: i32 = KeyDef::int(
        "group.consumer.regex.refresh.interval.ms",
        Is("600000"),
        "Interval at which regular expression subscriptions are matched against all topics again. \
         New topics and changed ACLs take effect without waiting for it.",
    )
    .valid(AtLeast(10_000))
    .internal();
    pub GROUP_STREAMS_SESSION_TIMEOUT_MS: i32 = KeyDef::int(
        "group.streams.session.timeout.ms",
        Is("45000"),
        "Default session timeout of streams groups: a member that sends no heartbeat for this \
         long is removed. A group can override it.",
    )
    .valid(AtLeast(1));
    pub GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS: i32 = KeyDef::int(
        "group.streams.min.session.timeout.ms",
        Is("45000"),
        "Minimum session timeout that a streams group can configure.",
    )
    .valid(AtLeast(1));
    pub GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS: i32 = KeyDef::int(
        "group.streams.max.session.timeout.ms",
        Is("60000"),
        "Maximum session timeout that a streams group can configure.",
    )
    .valid(AtLeast(1));
    pub GROUP_STREAMS_HEARTBEAT_INTERVAL_MS: i32 = KeyDef::int(
        "group.streams.heartbeat.interval.ms",
        Is("5000"),
        "Default heartbeat interval for members of streams groups. A group can override it.",
    )
    .valid(AtLeast(1));
    pub GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS: i32 = KeyDef::int(
        "group.streams.min.heartbeat.interval.ms",
        Is("5000"),
        "Minimum heartbeat interval that a streams group can configure.",
    )
    .valid(AtLeast(1));
    pub GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS: i32 = KeyDef::int(
        "group.streams.max.heartbeat.interval.ms",
        Is("15000"),
        "Maximum heartbeat interval that a streams group can configure.",
    )
    .valid(AtLeast(1));
    pub GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS: i32 = KeyDef::int(
        "group.streams.assignment.interval.ms",
        Is("1000"),
        "Minimum interval between assignment updates of a streams group.",
    )
    .valid(AtLeast(0))
    .cluster_wide();
    pub GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS: i32 = KeyDef::int(
        "group.streams.min.assignment.interval.ms",
        Is("0"),
        "Minimum assignment interval that a streams group can configure.",
    )
    .valid(AtLeast(0));
    pub GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS: i32 = KeyDef::int(
        "group.streams.max.assignment.interval.ms",
        Is("15000"),
        "Maximum assignment interval that a streams group can configure.",
    )
    .valid(AtLeast(0));
    KeyDef::boolean(
        "group.streams.assignor.offload.enable",
        Is("true"),
        "Whether the JVM broker computes assignments of streams groups on a background thread.",
    )
    .cluster_wide()
    .internal()
    .unused();
    pub GROUP_STREAMS_ASSIGNORS: Vec<String> = KeyDef::list(
        "group.streams.assignors",
        Is("sticky"),
        "Server-side task assignors for streams groups; the first is the default. Ottla always \
         uses `sticky`, and warns about other entries.",
    );
    pub GROUP_STREAMS_MAX_SIZE: i32 = KeyDef::int(
        "group.streams.max.size",
        Is("2147483647"),
        "Maximum number of members in a streams group. Additional members are rejected with \
         GROUP_MAX_SIZE_REACHED.",
    )
    .valid(AtLeast(1));
    pub GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS: i32 = KeyDef::int(
        "group.streams.initial.rebalance.delay.ms",
        Is("3000"),
        "How long an empty streams group waits for more members before its first task assignment.",
    )
    .valid(AtLeast(0));
    pub GROUP_STREAMS_NUM_STANDBY_REPLICAS: i32 = KeyDef::int(
        "group.streams.num.standby.replicas",
        Is("0"),
        "Default number of standby replicas for each stateful task. A group can override it.",
    )
    .valid(AtLeast(0));
    pub GROUP_STREAMS_MAX_STANDBY_REPLICAS: i32 = KeyDef::int(
        "group.streams.max.standby.replicas",
        Is("2"),
        "Maximum number of standby replicas that a streams group can configure.",
    )
    .valid(AtLeast(0));
    KeyDef::int(
        "group.streams.num.warmup.replicas",
        Is("2"),
        "Default limit on concurrent warm-up replicas, which restore state before a task moves. A \
         group can override it.",
    )
    .valid(AtLeast(0))
    .internal();
    pub GROUP_STREAMS_MAX_WARMUP_REPLICAS: i32 = KeyDef::int(
        "group.streams.max.warmup.replicas",
        Is("20"),
        "Maximum number of warm-up replicas that a streams group can configure.",
    )
    .valid(AtLeast(0))
    .internal();
    pub GROUP_STREAMS_ACCEPTABLE_RECOVERY_LAG: i64 = KeyDef::long(
        "group.streams.acceptable.recovery.lag",
        Is("10000"),
        "Maximum lag, in offsets, at which a replica of a task's state can take over the task.",
    )
    .valid(AtLeast(0))
    .internal();
    pub GROUP_STREAMS_TASK_OFFSET_INTERVAL_MS: i32 = KeyDef::int(
        "group.streams.task.offset.interval.ms",
        Is("60000"),
        "Interval at which members of a streams group report their task offsets. Raised to \
         `group.streams.min.task.offset.interval.ms` if it is lower.",
    )
    .valid(AtLeast(1))
    .internal();
    pub GROUP_STREAMS_MIN_TASK_OFFSET_INTERVAL_MS: i32 = KeyDef::int(
        "group.streams.min.task.offset.interval.ms",
        Is("15000"),
        "Minimum task offset interval that a streams group can configure.",
    )
    .valid(AtLeast(1))
    .internal();
    KeyDef::list(
        "group.streams.rack.aware.assignment.tags",
        Is(""),
        "Client tags across which standby replicas are distributed, so that they do not fail \
         together.",
    )
    .low();
    KeyDef::class(
        "group.streams.topology.description.plugin.class",
        Null,
        "Java class that receives descriptions of streams topologies. Ottla cannot load Java \
         classes.",
    );
    pub OFFSET_METADATA_MAX_BYTES: i32 = KeyDef::int(
        "offset.metadata.max.bytes",
        Is("4096"),
        "Maximum size of the metadata that a client can store with a committed offset.",
    )
    .high();
    pub OFFSETS_COMMIT_TIMEOUT_MS: i32 = KeyDef::int(
        "offsets.commit.timeout.ms",
        Is("5000"),
        "How long an offset commit waits for replication in the offsets topic.",
    )
    .valid(AtLeast(1))
    .high();
    pub OFFSETS_LOAD_BUFFER_SIZE: i32 = KeyDef::int(
        "offsets.load.buffer.size",
        Is("5242880"),
        "Read size, in bytes, when a coordinator loads a partition of the offsets topic.",
    )
    .valid(AtLeast(1))
    .high();
    pub OFFSETS_RETENTION_CHECK_INTERVAL_MS: i64 = KeyDef::long(
        "offsets.retention.check.interval.ms",
        Is("600000"),
        "Interval between checks for expired offsets.",
    )
    .valid(AtLeast(1))
    .high();
    pub OFFSETS_RETENTION_MINUTES: i32 = KeyDef::int(
        "offsets.retention.minutes",
        Is("10080"),
        "How long committed offsets are retained after a group becomes empty, or after the last \
         commit of a standalone consumer.",
    )
    .valid(AtLeast(1))
    .high();
    pub OFFSETS_TOPIC_COMPRESSION_CODEC: i32 = KeyDef::int(
        "offsets.topic.compression.codec",
        Is("0"),
        "Compression codec of the offsets topic: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.",
    )
    .high();
    pub OFFSETS_TOPIC_NUM_PARTITIONS: i32 = KeyDef::int(
        "offsets.topic.num.partitions",
        Is("50"),
        "Number of partitions of the offsets topic. Do not change it after the topic is created: \
         it determines the coordinator of each group.",
    )
    .valid(AtLeast(1))
    .high();
    pub OFFSETS_TOPIC_REPLICATION_FACTOR: i16 = KeyDef::short(
        "offsets.topic.replication.factor",
        Is("3"),
        "Replication factor of the offsets topic. The topic is not created until that many \
         brokers are available.",
    )
    .valid(AtLeast(1))
    .high();
    pub OFFSETS_TOPIC_SEGMENT_BYTES: i32 = KeyDef::int(
        "offsets.topic.segment.bytes",
        Is("104857600"),
        "Segment size of the offsets topic. Smaller segments are compacted sooner and load \
         faster. Values below 1 MiB count as 1 MiB.",
    )
    .valid(AtLeast(1))
    .high();
}
