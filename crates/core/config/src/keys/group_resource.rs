//! Keys of a group.

use crate::def::Default::{Is, Null};
use crate::def::Valid::{AtLeast, Between, OffsetReset, OneOf};
use crate::def::{KeyDef, per_resource};

pub(super) const KEYS: &[KeyDef] = &per_resource([
    KeyDef::int(
        "consumer.assignment.interval.ms",
        Is("1000"),
        "Minimum interval between assignment updates of this consumer group.",
    )
    .valid(AtLeast(0))
    .synonyms(&["group.consumer.assignment.interval.ms"])
    .read(),
    KeyDef::boolean(
        "consumer.assignor.offload.enable",
        Is("true"),
        "Whether the JVM broker computes this group's assignments on a background thread.",
    )
    .internal()
    .synonyms(&["group.consumer.assignor.offload.enable"])
    .unused(),
    KeyDef::int(
        "consumer.heartbeat.interval.ms",
        Is("5000"),
        "Heartbeat interval for members of this consumer group.",
    )
    .valid(AtLeast(1))
    .synonyms(&["group.consumer.heartbeat.interval.ms"])
    .read(),
    KeyDef::int(
        "consumer.session.timeout.ms",
        Is("45000"),
        "Session timeout of this consumer group: a member that sends no heartbeat for this long \
         is removed.",
    )
    .valid(AtLeast(1))
    .synonyms(&["group.consumer.session.timeout.ms"])
    .read(),
    KeyDef::boolean(
        "errors.deadletterqueue.copy.record.enable",
        Is("false"),
        "Whether the dead letter topic receives the key and value of an undeliverable record, or \
         only headers that identify the original.",
    )
    .read(),
    KeyDef::string(
        "errors.deadletterqueue.topic.name",
        Is(""),
        "Dead letter topic for the undeliverable records of this share group; empty for none.",
    )
    .read(),
    KeyDef::string(
        "ottla.share.acquire.mode",
        Is("client"),
        "With `record_limit`, a member of this share group acquires no more records than its \
         `max.poll.records`. With `client`, the member's `share.acquire.mode` decides, and by default \
         it acquires whole batches.",
    )
    .valid(OneOf(&["client", "record_limit"]))
    .read(),
    KeyDef::boolean(
        "ottla.share.dead.letters.fallback.enable",
        Is("true"),
        "Whether a record that reaches the delivery count limit gets a pointer in \
         `__share_group_dead_letters` if this share group has no usable dead letter topic.",
    )
    .synonyms(&["ottla.group.share.dead.letters.fallback.enable"])
    .read(),
    KeyDef::int(
        "ottla.share.retry.backoff.ms",
        Is("-1"),
        "How long a record waits after a member of this share group first releases it; 0 for no \
         delay. The delay doubles with each further delivery. With -1, the first retry is immediate, \
         and the second waits 3 s.",
    )
    .valid(Between(-1, 900_000))
    .synonyms(&["ottla.group.share.retry.backoff.ms"])
    .read(),
    KeyDef::int(
        "ottla.share.retry.backoff.max.ms",
        Is("900000"),
        "Upper limit of the delay that `ottla.share.retry.backoff.ms` starts.",
    )
    .valid(Between(1, 900_000))
    .read(),
    KeyDef::int(
        "share.assignment.interval.ms",
        Is("1000"),
        "Minimum interval between assignment updates of this share group.",
    )
    .valid(AtLeast(0))
    .synonyms(&["group.share.assignment.interval.ms"])
    .read(),
    KeyDef::boolean(
        "share.assignor.offload.enable",
        Is("true"),
        "Whether the JVM broker computes this group's assignments on a background thread.",
    )
    .internal()
    .synonyms(&["group.share.assignor.offload.enable"])
    .unused(),
    KeyDef::string(
        "share.auto.offset.reset",
        Is("latest"),
        "Initial offset of this share group in a partition without state: `latest`, `earliest`, \
         or a duration before now such as `by_duration:P1D`.",
    )
    .valid(OffsetReset)
    .read(),
    KeyDef::int(
        "share.delivery.count.limit",
        Is("5"),
        "Maximum number of delivery attempts for a record in this share group.",
    )
    .valid(AtLeast(2))
    .synonyms(&["group.share.delivery.count.limit"])
    .read(),
    KeyDef::int(
        "share.heartbeat.interval.ms",
        Is("5000"),
        "Heartbeat interval for members of this share group.",
    )
    .valid(AtLeast(1))
    .synonyms(&["group.share.heartbeat.interval.ms"])
    .read(),
    KeyDef::string(
        "share.isolation.level",
        Is("read_uncommitted"),
        "Whether this share group reads records of open and aborted transactions \
         (`read_uncommitted`) or only committed records.",
    )
    .valid(OneOf(&["read_committed", "read_uncommitted"]))
    .read(),
    KeyDef::int(
        "share.partition.max.record.locks",
        Is("2000"),
        "Maximum number of in-flight records per partition in this share group.",
    )
    .valid(AtLeast(100))
    .synonyms(&["group.share.partition.max.record.locks"])
    .read(),
    KeyDef::int(
        "share.record.lock.duration.ms",
        Is("30000"),
        "How long a member of this share group holds the acquisition lock on a record before the \
         record can be redelivered.",
    )
    .valid(AtLeast(1000))
    .synonyms(&["group.share.record.lock.duration.ms"])
    .read(),
    KeyDef::boolean(
        "share.renew.acknowledge.enable",
        Is("true"),
        "Whether members can renew the acquisition lock on a record.",
    )
    .read(),
    KeyDef::int(
        "share.session.timeout.ms",
        Is("45000"),
        "Session timeout of this share group: a member that sends no heartbeat for this long is \
         removed.",
    )
    .valid(AtLeast(1))
    .synonyms(&["group.share.session.timeout.ms"])
    .read(),
    KeyDef::long(
        "streams.acceptable.recovery.lag",
        Is("10000"),
        "Maximum lag, in offsets, at which a replica of a task's state can take over the task.",
    )
    .valid(AtLeast(0))
    .internal()
    .synonyms(&["group.streams.acceptable.recovery.lag"])
    .read(),
    KeyDef::int(
        "streams.assignment.interval.ms",
        Is("1000"),
        "Minimum interval between assignment updates of this streams group.",
    )
    .valid(AtLeast(0))
    .synonyms(&["group.streams.assignment.interval.ms"])
    .read(),
    KeyDef::string(
        "streams.assignor.name",
        Null,
        "Task assignor of this streams group. The default is the first of \
         `group.streams.assignors`. Only `sticky` is implemented.",
    )
    .synonyms(&["group.streams.assignors"])
    .read(),
    KeyDef::boolean(
        "streams.assignor.offload.enable",
        Is("true"),
        "Whether the JVM broker computes this group's assignments on a background thread.",
    )
    .internal()
    .synonyms(&["group.streams.assignor.offload.enable"])
    .unused(),
    KeyDef::int(
        "streams.heartbeat.interval.ms",
        Is("5000"),
        "Heartbeat interval for members of this streams group.",
    )
    .valid(AtLeast(1))
    .synonyms(&["group.streams.heartbeat.interval.ms"])
    .read(),
    KeyDef::int(
        "streams.initial.rebalance.delay.ms",
        Is("3000"),
        "How long this streams group, when empty, waits for more members before its first \
         rebalance.",
    )
    .valid(AtLeast(0))
    .synonyms(&["group.streams.initial.rebalance.delay.ms"])
    .read(),
    KeyDef::int(
        "streams.num.standby.replicas",
        Is("0"),
        "Number of standby replicas for each stateful task.",
    )
    .valid(AtLeast(0))
    .synonyms(&["group.streams.num.standby.replicas"])
    .read(),
    KeyDef::int(
        "streams.num.warmup.replicas",
        Is("2"),
        "Limit on concurrent warm-up replicas, which restore state before a task moves.",
    )
    .valid(AtLeast(0))
    .internal()
    .synonyms(&["group.streams.num.warmup.replicas"]),
    KeyDef::list(
        "streams.rack.aware.assignment.tags",
        Is(""),
        "Client tags across which standby replicas are distributed.",
    )
    .low()
    .synonyms(&["group.streams.rack.aware.assignment.tags"]),
    KeyDef::int(
        "streams.session.timeout.ms",
        Is("45000"),
        "Session timeout of this streams group: a member that sends no heartbeat for this long is \
         removed.",
    )
    .valid(AtLeast(1))
    .synonyms(&["group.streams.session.timeout.ms"])
    .read(),
    KeyDef::int(
        "streams.task.offset.interval.ms",
        Is("60000"),
        "Interval at which members of this streams group report their task offsets.",
    )
    .valid(AtLeast(1))
    .internal()
    .synonyms(&["group.streams.task.offset.interval.ms"])
    .read(),
]);
