//! Replication.

use super::declare::broker_settings;
use super::topic_defaults::topic_default;
use crate::def::Default::{Is, Null};
use crate::def::KeyDef;
use crate::def::Valid::AtLeast;

broker_settings! {
    pub MIN_INSYNC_REPLICAS: i32 = topic_default("min.insync.replicas").doc(
        "Minimum number of in-sync replicas (ISR) for a write with acks=all to be accepted. With \
         a replication factor of 3, a value of 2 tolerates the loss of any one broker. Unless it is \
         set, it becomes 2 in a new cluster that has three brokers before its first topic.",
    )
    .high();
    pub UNCLEAN_LEADER_ELECTION_ENABLE: bool = topic_default("unclean.leader.election.enable").doc(
        "Whether a replica outside the ISR can become leader as a last resort. Enabling it favors \
         availability and can lose acknowledged records.",
    )
    .high();
    pub NUM_REPLICA_FETCHERS: i32 = KeyDef::int(
        "num.replica.fetchers",
        Is("1"),
        "Number of connections over which a broker replicates from each other broker into each \
         log directory; at most 128 per broker are used. Partitions with `flush.messages=1` have \
         as many again.",
    )
    .valid(AtLeast(1))
    .high()
    .cluster_wide();
    pub NUM_REPLICA_ALTER_LOG_DIRS_THREADS: Option<i32> = KeyDef::int(
        "num.replica.alter.log.dirs.threads",
        Null,
        "Number of threads that move replicas between the log directories of a broker. The \
         default is the number of log directories.",
    )
    .high();
    pub REPLICA_LAG_TIME_MAX_MS: i64 = KeyDef::long(
        "replica.lag.time.max.ms",
        Is("30000"),
        "A follower that has not caught up to the leader's log end offset for this long is \
         removed from the ISR.",
    )
    .high();
    pub REPLICA_FETCH_WAIT_MAX_MS: i32 = KeyDef::int(
        "replica.fetch.wait.max.ms",
        Is("500"),
        "Maximum time that the leader delays a follower's fetch when there are no new records. \
         Must not exceed `replica.lag.time.max.ms`.",
    )
    .high();
    pub REPLICA_FETCH_MIN_BYTES: i32 = KeyDef::int(
        "replica.fetch.min.bytes",
        Is("1"),
        "Minimum bytes that a follower's fetch waits for.",
    )
    .high();
    pub REPLICA_FETCH_MAX_BYTES: i32 = KeyDef::int(
        "replica.fetch.max.bytes",
        Is("1048576"),
        "Maximum bytes that a follower fetches per partition. The first batch is returned in full \
         even if it is larger. If unset, a lagging partition fetches more over a link with high latency.",
    )
    .valid(AtLeast(0));
    pub REPLICA_FETCH_RESPONSE_MAX_BYTES: i32 = KeyDef::int(
        "replica.fetch.response.max.bytes",
        Is("10485760"),
        "Maximum bytes that a follower requests per Fetch response. The first batch is returned \
         in full even if it is larger.",
    )
    .valid(AtLeast(0));
    pub REPLICA_FETCH_BACKOFF_MS: i32 = KeyDef::int(
        "replica.fetch.backoff.ms",
        Is("1000"),
        "Backoff before a follower fetches a partition again after an error.",
    )
    .valid(AtLeast(0));
    pub REPLICA_SOCKET_TIMEOUT_MS: i32 = KeyDef::int(
        "replica.socket.timeout.ms",
        Is("30000"),
        "How long a follower waits for a Fetch response. Must be at least \
         `replica.fetch.wait.max.ms`.",
    )
    .high();
    KeyDef::int(
        "replica.socket.receive.buffer.bytes",
        Is("65536"),
        "SO_RCVBUF of connections to leaders.",
    )
    .high();
    pub REPLICA_HIGH_WATERMARK_CHECKPOINT_INTERVAL_MS: i64 = KeyDef::long(
        "replica.high.watermark.checkpoint.interval.ms",
        Is("5000"),
        "Interval between high watermark checkpoints.",
    )
    .high();
    pub REPLICA_SELECTOR_CLASS: Option<String> = KeyDef::string(
        "replica.selector.class",
        Null,
        "Selects the replica that a consumer fetches from. A name that ends in \
         `RackAwareReplicaSelector` selects a replica in the consumer's rack; any other name \
         selects the leader.",
    );
}
