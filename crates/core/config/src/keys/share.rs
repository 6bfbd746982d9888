//! Share groups and their state.

use super::declare::broker_settings;
use crate::def::Default::Is;
use crate::def::KeyDef;
use crate::def::Valid::{AtLeast, Between};

broker_settings! {
    pub GROUP_SHARE_SESSION_TIMEOUT_MS: i32 = KeyDef::int(
        "group.share.session.timeout.ms",
        Is("45000"),
        "Default session timeout of share groups: a member that sends no heartbeat for this long \
         is removed. A group can override it.",
    )
    .valid(AtLeast(1));
    pub GROUP_SHARE_MIN_SESSION_TIMEOUT_MS: i32 = KeyDef::int(
        "group.share.min.session.timeout.ms",
        Is("45000"),
        "Minimum session timeout that a share group can configure.",
    )
    .valid(AtLeast(1));
    pub GROUP_SHARE_MAX_SESSION_TIMEOUT_MS: i32 = KeyDef::int(
        "group.share.max.session.timeout.ms",
        Is("60000"),
        "Maximum session timeout that a share group can configure.",
    )
    .valid(AtLeast(1));
    pub GROUP_SHARE_HEARTBEAT_INTERVAL_MS: i32 = KeyDef::int(
        "group.share.heartbeat.interval.ms",
        Is("5000"),
        "Default heartbeat interval for members of share groups. A group can override it.",
    )
    .valid(AtLeast(1));
    pub GROUP_SHARE_MIN_HEARTBEAT_INTERVAL_MS: i32 = KeyDef::int(
        "group.share.min.heartbeat.interval.ms",
        Is("5000"),
        "Minimum heartbeat interval that a share group can configure.",
    )
    .valid(AtLeast(1));
    pub GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS: i32 = KeyDef::int(
        "group.share.max.heartbeat.interval.ms",
        Is("15000"),
        "Maximum heartbeat interval that a share group can configure.",
    )
    .valid(AtLeast(1));
    pub GROUP_SHARE_ASSIGNMENT_INTERVAL_MS: i32 = KeyDef::int(
        "group.share.assignment.interval.ms",
        Is("1000"),
        "Minimum interval between assignment updates of a share group.",
    )
    .valid(AtLeast(0))
    .cluster_wide();
    pub GROUP_SHARE_MIN_ASSIGNMENT_INTERVAL_MS: i32 = KeyDef::int(
        "group.share.min.assignment.interval.ms",
        Is("0"),
        "Minimum assignment interval that a share group can configure.",
    )
    .valid(AtLeast(0));
    pub GROUP_SHARE_MAX_ASSIGNMENT_INTERVAL_MS: i32 = KeyDef::int(
        "group.share.max.assignment.interval.ms",
        Is("15000"),
        "Maximum assignment interval that a share group can configure.",
    )
    .valid(AtLeast(0));
    KeyDef::boolean(
        "group.share.assignor.offload.enable",
        Is("true"),
        "Whether the JVM broker computes assignments of share groups on a background thread.",
    )
    .cluster_wide()
    .internal()
    .unused();
    pub GROUP_SHARE_ASSIGNORS: Vec<String> = KeyDef::list(
        "group.share.assignors",
        Is("simple"),
        "Server-side assignors for share groups. Ottla always uses `simple`, and warns about \
         other entries.",
    );
    pub GROUP_SHARE_MAX_SIZE: i32 = KeyDef::int(
        "group.share.max.size",
        Is("200"),
        "Maximum number of members in a share group. Additional members are rejected with \
         GROUP_MAX_SIZE_REACHED.",
    )
    .valid(Between(1, 1000));
    pub GROUP_SHARE_MAX_SHARE_SESSIONS: i32 = KeyDef::int(
        "group.share.max.share.sessions",
        Is("2000"),
        "Maximum number of share sessions per broker. Must be at least `group.share.max.size`.",
    )
    .valid(AtLeast(1));
    pub GROUP_SHARE_DELIVERY_COUNT_LIMIT: i32 = KeyDef::int(
        "group.share.delivery.count.limit",
        Is("5"),
        "Default limit on delivery attempts for a record. A group can override it.",
    )
    .valid(Between(2, 10));
    pub GROUP_SHARE_MIN_DELIVERY_COUNT_LIMIT: i32 = KeyDef::int(
        "group.share.min.delivery.count.limit",
        Is("2"),
        "Minimum delivery count limit that a share group can configure.",
    )
    .valid(Between(2, 5));
    pub GROUP_SHARE_MAX_DELIVERY_COUNT_LIMIT: i32 = KeyDef::int(
        "group.share.max.delivery.count.limit",
        Is("10"),
        "Maximum delivery count limit that a share group can configure.",
    )
    .valid(Between(5, 25));
    pub GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS: i32 = KeyDef::int(
        "group.share.partition.max.record.locks",
        Is("2000"),
        "Default limit on in-flight records per partition in a share group. A group can override \
         it.",
    )
    .valid(Between(100, 10_000));
    pub GROUP_SHARE_MIN_PARTITION_MAX_RECORD_LOCKS: i32 = KeyDef::int(
        "group.share.min.partition.max.record.locks",
        Is("100"),
        "Minimum record lock limit that a share group can configure.",
    )
    .valid(Between(100, 2000));
    pub GROUP_SHARE_MAX_PARTITION_MAX_RECORD_LOCKS: i32 = KeyDef::int(
        "group.share.max.partition.max.record.locks",
        Is("4000"),
        "Maximum record lock limit that a share group can configure.",
    )
    .valid(Between(2000, 10_000));
    pub GROUP_SHARE_RECORD_LOCK_DURATION_MS: i32 = KeyDef::int(
        "group.share.record.lock.duration.ms",
        Is("30000"),
        "Default duration of a member's acquisition lock on a record, after which the record can \
         be redelivered. A group can override it.",
    )
    .valid(Between(1000, 3_600_000));
    pub GROUP_SHARE_MIN_RECORD_LOCK_DURATION_MS: i32 = KeyDef::int(
        "group.share.min.record.lock.duration.ms",
        Is("15000"),
        "Minimum record lock duration that a share group can configure.",
    )
    .valid(Between(1000, 30_000));
    pub GROUP_SHARE_MAX_RECORD_LOCK_DURATION_MS: i32 = KeyDef::int(
        "group.share.max.record.lock.duration.ms",
        Is("60000"),
        "Maximum record lock duration that a share group can configure.",
    )
    .valid(Between(30_000, 3_600_000));
    KeyDef::int(
        "group.share.initialize.retry.interval.ms",
        Is("30000"),
        "Backoff before a failed initialization of a share partition's state is retried.",
    )
    .valid(AtLeast(1))
    .low()
    .internal();
    KeyDef::string(
        "group.share.persister.class.name",
        Is("org.apache.kafka.server.share.persister.DefaultStatePersister"),
        "Java class that persists the state of share groups. Ottla cannot load Java classes; it \
         stores the state in `__share_group_state`.",
    )
    .internal()
    .unused();
    KeyDef::string(
        "group.share.dlq.manager.class.name",
        Is("org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager"),
        "Java class that writes undeliverable records to a dead letter topic. Ottla cannot load \
         Java classes.",
    )
    .internal()
    .unused();
    pub ERRORS_DEADLETTERQUEUE_AUTO_CREATE_TOPICS_ENABLE: bool = KeyDef::boolean(
        "errors.deadletterqueue.auto.create.topics.enable",
        Is("false"),
        "Whether the dead letter topic of a share group is created automatically on first use.",
    )
    .cluster_wide();
    pub ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX: String = KeyDef::string(
        "errors.deadletterqueue.topic.name.prefix",
        Is("dlq."),
        "Required prefix of dead letter topic names.",
    )
    .cluster_wide();
    KeyDef::int(
        "share.coordinator.append.linger.ms",
        Is("-1"),
        "How long the share coordinator can accumulate records before it writes them as a batch; \
         -1 selects an adaptive time.",
    )
    .valid(AtLeast(-1));
    KeyDef::int(
        "share.coordinator.cached.buffer.max.bytes",
        Is("1048588"),
        "Maximum size of a buffer that the JVM broker's share coordinator keeps for reuse.",
    )
    .valid(AtLeast(524_288))
    .cluster_wide()
    .unused();
    KeyDef::int(
        "share.coordinator.cold.partition.snapshot.interval.ms",
        Is("300000"),
        "Interval at which a new snapshot is written for an idle share partition.",
    )
    .valid(AtLeast(1))
    .low()
    .internal();
    pub SHARE_COORDINATOR_LOAD_BUFFER_SIZE: i32 = KeyDef::int(
        "share.coordinator.load.buffer.size",
        Is("5242880"),
        "Read size, in bytes, when a coordinator loads a partition of the share state topic.",
    )
    .valid(AtLeast(1))
    .high();
    pub SHARE_COORDINATOR_SNAPSHOT_UPDATE_RECORDS_PER_SNAPSHOT: i32 = KeyDef::int(
        "share.coordinator.snapshot.update.records.per.snapshot",
        Is("500"),
        "Number of updates to a share partition between snapshots. A higher value writes less but \
         loads more slowly.",
    )
    .valid(Between(0, 500));
    pub SHARE_COORDINATOR_STATE_TOPIC_COMPRESSION_CODEC: i32 = KeyDef::int(
        "share.coordinator.state.topic.compression.codec",
        Is("0"),
        "Compression codec of the share state topic: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.",
    )
    .high();
    pub SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR: i16 = KeyDef::short(
        "share.coordinator.state.topic.min.isr",
        Is("2"),
        "`min.insync.replicas` of the share state topic.",
    )
    .valid(AtLeast(1))
    .high();
    pub SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS: i32 = KeyDef::int(
        "share.coordinator.state.topic.num.partitions",
        Is("50"),
        "Number of partitions of the share state topic. Do not change it after the topic is \
         created.",
    )
    .valid(AtLeast(1))
    .high();
    KeyDef::int(
        "share.coordinator.state.topic.prune.interval.ms",
        Is("300000"),
        "Interval at which superseded records are deleted from the share state topic.",
    )
    .valid(AtLeast(1))
    .low()
    .internal();
    pub SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR: i16 = KeyDef::short(
        "share.coordinator.state.topic.replication.factor",
        Is("3"),
        "Replication factor of the share state topic.",
    )
    .valid(AtLeast(1))
    .high();
    pub SHARE_COORDINATOR_STATE_TOPIC_SEGMENT_BYTES: i32 = KeyDef::int(
        "share.coordinator.state.topic.segment.bytes",
        Is("104857600"),
        "Segment size of the share state topic. Values below 1 MiB count as 1 MiB.",
    )
    .valid(AtLeast(1))
    .high();
    KeyDef::int(
        "share.coordinator.threads",
        Is("1"),
        "Number of share coordinator threads in the JVM broker. Ottla runs coordinators on the \
         thread that handles the request.",
    )
    .valid(AtLeast(1))
    .unused();
    pub OTTLA_GROUP_SHARE_DEAD_LETTERS_FALLBACK_ENABLE: bool = KeyDef::boolean(
        "ottla.group.share.dead.letters.fallback.enable",
        Is("true"),
        "Default of a share group's `ottla.share.dead.letters.fallback.enable`. Kafka behaves like \
         `false`.",
    )
    .cluster_wide();
    pub OTTLA_GROUP_SHARE_RETRY_BACKOFF_MS: i32 = KeyDef::int(
        "ottla.group.share.retry.backoff.ms",
        Is("-1"),
        "Default of a share group's `ottla.share.retry.backoff.ms`. Kafka behaves like 0.",
    )
    .valid(Between(-1, 900_000))
    .cluster_wide();
    pub SHARE_COORDINATOR_WRITE_TIMEOUT_MS: i32 = KeyDef::int(
        "share.coordinator.write.timeout.ms",
        Is("5000"),
        "How long a write of share state waits for replication.",
    )
    .valid(AtLeast(1))
    .high();
}
