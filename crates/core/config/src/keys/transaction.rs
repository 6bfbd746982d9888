//! Transactions and producers.

use super::declare::broker_settings;
use crate::def::Default::Is;
use crate::def::KeyDef;
use crate::def::Valid::AtLeast;

broker_settings! {
    pub TRANSACTION_MAX_TIMEOUT_MS: i32 = KeyDef::int(
        "transaction.max.timeout.ms",
        Is("900000"),
        "Maximum transaction timeout that a producer can request. Longer timeouts are rejected, \
         because `read_committed` consumers wait for open transactions.",
    )
    .valid(AtLeast(1))
    .high();
    pub TRANSACTION_STATE_LOG_REPLICATION_FACTOR: i16 = KeyDef::short(
        "transaction.state.log.replication.factor",
        Is("3"),
        "Replication factor of the transaction topic. The topic is not created until that many \
         brokers are available.",
    )
    .valid(AtLeast(1))
    .high();
    pub TRANSACTION_STATE_LOG_MIN_ISR: i32 = KeyDef::int(
        "transaction.state.log.min.isr",
        Is("2"),
        "`min.insync.replicas` of the transaction topic.",
    )
    .valid(AtLeast(1))
    .high();
    pub TRANSACTION_STATE_LOG_NUM_PARTITIONS: i32 = KeyDef::int(
        "transaction.state.log.num.partitions",
        Is("50"),
        "Number of partitions of the transaction topic. Do not change it after the topic is \
         created: it determines the coordinator of each transactional ID.",
    )
    .valid(AtLeast(1))
    .high();
    pub TRANSACTION_STATE_LOG_SEGMENT_BYTES: i32 = KeyDef::int(
        "transaction.state.log.segment.bytes",
        Is("104857600"),
        "Segment size of the transaction topic. Values below 1 MiB count as 1 MiB.",
    )
    .valid(AtLeast(1))
    .high();
    pub TRANSACTION_STATE_LOG_LOAD_BUFFER_SIZE: i32 = KeyDef::int(
        "transaction.state.log.load.buffer.size",
        Is("5242880"),
        "Read size, in bytes, when a coordinator loads a partition of the transaction topic.",
    )
    .valid(AtLeast(1))
    .high();
    pub TRANSACTION_ABORT_TIMED_OUT_TRANSACTION_CLEANUP_INTERVAL_MS: i32 = KeyDef::int(
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        Is("10000"),
        "Interval at which timed-out transactions are aborted.",
    )
    .valid(AtLeast(1))
    .low();
    pub TRANSACTION_REMOVE_EXPIRED_TRANSACTION_CLEANUP_INTERVAL_MS: i32 = KeyDef::int(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        Is("3600000"),
        "Interval at which expired transactional IDs are removed.",
    )
    .valid(AtLeast(1))
    .low();
    pub TRANSACTION_PARTITION_VERIFICATION_ENABLE: bool = KeyDef::boolean(
        "transaction.partition.verification.enable",
        Is("true"),
        "Whether the partition leader verifies with the coordinator that a transaction is open \
         before it appends the transaction's first record. Disabling it allows hanging \
         transactions.",
    )
    .low()
    .cluster_wide();
    pub TRANSACTION_TWO_PHASE_COMMIT_ENABLE: bool = KeyDef::boolean(
        "transaction.two.phase.commit.enable",
        Is("false"),
        "Whether producers can keep a transaction open without a timeout, for two-phase commit \
         with an external coordinator.",
    )
    .low();
    pub TRANSACTIONAL_ID_EXPIRATION_MS: i32 = KeyDef::int(
        "transactional.id.expiration.ms",
        Is("604800000"),
        "Idle time after which a transactional ID expires.",
    )
    .valid(AtLeast(1))
    .high();
    pub PRODUCER_ID_EXPIRATION_MS: i32 = KeyDef::int(
        "producer.id.expiration.ms",
        Is("86400000"),
        "Time without writes after which a producer ID and its sequence numbers expire from a \
         partition.",
    )
    .valid(AtLeast(1))
    .low()
    .cluster_wide();
    pub PRODUCER_ID_EXPIRATION_CHECK_INTERVAL_MS: i32 = KeyDef::int(
        "producer.id.expiration.check.interval.ms",
        Is("600000"),
        "Interval at which expired producer IDs are removed.",
    )
    .valid(AtLeast(1))
    .low()
    .internal();
    pub ADD_PARTITIONS_TO_TXN_RETRY_BACKOFF_MS: i32 = KeyDef::int(
        "add.partitions.to.txn.retry.backoff.ms",
        Is("20"),
        "Backoff before a retry to add a partition to a transaction while the previous \
         transaction is still completing.",
    )
    .valid(AtLeast(1))
    .high();
    pub ADD_PARTITIONS_TO_TXN_RETRY_BACKOFF_MAX_MS: i32 = KeyDef::int(
        "add.partitions.to.txn.retry.backoff.max.ms",
        Is("100"),
        "Maximum time that the broker retries adding a partition to a transaction before it \
         returns a retriable error to the producer.",
    )
    .valid(AtLeast(0))
    .high();
}
