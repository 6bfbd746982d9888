//! Replication.

use crate::def::Default::{Is, Null};
use crate::def::KeyDef;
use crate::def::Valid::AtLeast;

pub(super) const KEYS: &[KeyDef] = &[
    KeyDef::int(
        "min.insync.replicas",
        Is("1"),
        "Minimum number of in-sync replicas (ISR) for a write with acks=all to be accepted. With \
         a replication factor of 3, a value of 2 tolerates the loss of any one broker.",
    )
    .valid(AtLeast(1))
    .high()
    .cluster_wide()
    .read(),
    KeyDef::boolean(
        "unclean.leader.election.enable",
        Is("false"),
        "Whether a replica outside the ISR can become leader as a last resort. Enabling it favors \
         availability and can lose acknowledged records.",
    )
    .high()
    .cluster_wide()
    .keeps("false")
    .read(),
    KeyDef::int(
        "num.replica.fetchers",
        Is("1"),
        "Number of connections over which a broker replicates from each other broker; at most 128 \
         are used. Partitions with `flush.messages=1` have as many again.",
    )
    .valid(AtLeast(1))
    .high()
    .cluster_wide()
    .read(),
    KeyDef::int(
        "num.replica.alter.log.dirs.threads",
        Null,
        "Number of threads that move replicas between the log directories of a broker. The \
         default is the number of log directories.",
    )
    .high()
    .read(),
    KeyDef::long(
        "replica.lag.time.max.ms",
        Is("30000"),
        "A follower that has not caught up to the leader's log end offset for this long is \
         removed from the ISR.",
    )
    .high()
    .read(),
    KeyDef::int(
        "replica.fetch.wait.max.ms",
        Is("500"),
        "Maximum time that the leader delays a follower's fetch when there are no new records. \
         Must not exceed `replica.lag.time.max.ms`.",
    )
    .high()
    .read(),
    KeyDef::int(
        "replica.fetch.min.bytes",
        Is("1"),
        "Minimum bytes that a follower's fetch waits for.",
    )
    .read()
    .high(),
    KeyDef::int(
        "replica.fetch.max.bytes",
        Is("1048576"),
        "Maximum bytes that a follower fetches per partition. The first batch is returned in full \
         even if it is larger. If unset, a lagging partition fetches more over a link with high latency.",
    )
    .valid(AtLeast(0))
    .read(),
    KeyDef::int(
        "replica.fetch.response.max.bytes",
        Is("10485760"),
        "Maximum bytes that a follower requests per Fetch response. The first batch is returned \
         in full even if it is larger.",
    )
    .valid(AtLeast(0))
    .read(),
    KeyDef::int(
        "replica.fetch.backoff.ms",
        Is("1000"),
        "Backoff before a follower fetches a partition again after an error.",
    )
    .read()
    .valid(AtLeast(0)),
    KeyDef::int(
        "replica.socket.timeout.ms",
        Is("30000"),
        "How long a follower waits for a Fetch response. Must be at least \
         `replica.fetch.wait.max.ms`.",
    )
    .high()
    .read(),
    KeyDef::int(
        "replica.socket.receive.buffer.bytes",
        Is("65536"),
        "SO_RCVBUF of connections to leaders.",
    )
    .high(),
    KeyDef::long(
        "replica.high.watermark.checkpoint.interval.ms",
        Is("5000"),
        "Interval between high watermark checkpoints.",
    )
    .high()
    .read(),
    KeyDef::string(
        "replica.selector.class",
        Null,
        "Selects the replica that a consumer fetches from. A name that ends in \
         `RackAwareReplicaSelector` selects a replica in the consumer's rack; any other name \
         selects the leader.",
    )
    .read(),
];
