//! Transactions and producers.

use crate::def::Default::Is;
use crate::def::KeyDef;
use crate::def::Valid::AtLeast;

pub(super) const KEYS: &[KeyDef] = &[
    KeyDef::int(
        "transaction.max.timeout.ms",
        Is("900000"),
        "Maximum transaction timeout that a producer can request. Longer timeouts are rejected, \
         because `read_committed` consumers wait for open transactions.",
    )
    .valid(AtLeast(1))
    .high()
    .read(),
    KeyDef::short(
        "transaction.state.log.replication.factor",
        Is("3"),
        "Replication factor of the transaction topic. The topic is not created until that many \
         brokers are available.",
    )
    .valid(AtLeast(1))
    .high()
    .read(),
    KeyDef::int(
        "transaction.state.log.min.isr",
        Is("2"),
        "`min.insync.replicas` of the transaction topic.",
    )
    .valid(AtLeast(1))
    .high()
    .read(),
    KeyDef::int(
        "transaction.state.log.num.partitions",
        Is("50"),
        "Number of partitions of the transaction topic. Do not change it after the topic is \
         created: it determines the coordinator of each transactional ID.",
    )
    .valid(AtLeast(1))
    .high()
    .read(),
    KeyDef::int(
        "transaction.state.log.segment.bytes",
        Is("104857600"),
        "Segment size of the transaction topic. Values below 1 MiB count as 1 MiB.",
    )
    .valid(AtLeast(1))
    .high()
    .read(),
    KeyDef::int(
        "transaction.state.log.load.buffer.size",
        Is("5242880"),
        "Read size, in bytes, when a coordinator loads a partition of the transaction topic.",
    )
    .valid(AtLeast(1))
    .high()
    .read(),
    KeyDef::int(
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        Is("10000"),
        "Interval at which timed-out transactions are aborted.",
    )
    .valid(AtLeast(1))
    .low()
    .read(),
    KeyDef::int(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        Is("3600000"),
        "Interval at which expired transactional IDs are removed.",
    )
    .valid(AtLeast(1))
    .low()
    .read(),
    KeyDef::boolean(
        "transaction.partition.verification.enable",
        Is("true"),
        "Whether the partition leader verifies with the coordinator that a transaction is open \
         before it appends the transaction's first record. Disabling it allows hanging \
         transactions.",
    )
    .low()
    .cluster_wide()
    .read(),
    KeyDef::boolean(
        "transaction.two.phase.commit.enable",
        Is("false"),
        "Whether producers can keep a transaction open without a timeout, for two-phase commit \
         with an external coordinator.",
    )
    .low()
    .read(),
    KeyDef::int(
        "transactional.id.expiration.ms",
        Is("604800000"),
        "Idle time after which a transactional ID expires.",
    )
    .valid(AtLeast(1))
    .high()
    .read(),
    KeyDef::int(
        "producer.id.expiration.ms",
        Is("86400000"),
        "Time without writes after which a producer ID and its sequence numbers expire from a \
         partition.",
    )
    .valid(AtLeast(1))
    .low()
    .cluster_wide()
    .read(),
    KeyDef::int(
        "producer.id.expiration.check.interval.ms",
        Is("600000"),
        "Interval at which expired producer IDs are removed.",
    )
    .valid(AtLeast(1))
    .low()
    .internal()
    .read(),
    KeyDef::int(
        "add.partitions.to.txn.retry.backoff.ms",
        Is("20"),
        "Backoff before a retry to add a partition to a transaction while the previous \
         transaction is still completing.",
    )
    .valid(AtLeast(1))
    .high()
    .read(),
    KeyDef::int(
        "add.partitions.to.txn.retry.backoff.max.ms",
        Is("100"),
        "Maximum time that the broker retries adding a partition to a transaction before it \
         returns a retriable error to the producer.",
    )
    .valid(AtLeast(0))
    .high()
    .read(),
];
