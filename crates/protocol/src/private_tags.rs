//! The tagged fields that Ottla adds to Kafka's messages. Kafka ignores them; its own tags count from 0.
//!
//! A tag has one meaning per API, and a released tag keeps it. Give a new field the next unused number.

use crate::codec::{UnknownTaggedField, UnknownTaggedFields};

macro_rules! private_tags {
    ($($(#[$doc:meta])+ $name:ident = $tag:literal in $($api:ident),+;)+) => {
        $($(#[$doc])+ pub const $name: u32 = $tag;)+

        #[test]
        fn a_tag_has_one_meaning_per_api() {
            let all = [$($((crate::ApiKey::$api, $name)),+),+];
            for used in all {
                assert_eq!(all.iter().filter(|other| **other == used).count(), 1, "{used:?}");
            }
        }
    };
}

private_tags! {
    /// Requests and carries a node's health report.
    HEALTH_REPORT = 20_300 in DescribeLogDirs, DescribeQuorum;
    /// Has no content. Asks the controller to fence the earlier copies of a retried request.
    FENCE_DUPLICATES = 20_300 in AlterPartition;
    /// In a partition's entry: 64-bit offsets in the request, and in the response a 64-bit timestamp
    /// for each, or -1.
    RECORD_TIMES = 20_300 in ListOffsets;
    /// Carries the log positions of a broker's replicas, for unclean recovery.
    LOG_REPORT = 20_300 in BrokerHeartbeat;
    /// Requests and carries a broker's disk space and replica sizes, for self-healing.
    STORAGE_REPORT = 20_301 in BrokerHeartbeat;
    /// Carries the brokers that the controller suspects, and the other brokers' observations of them.
    FAST_FAILOVER = 20_302 in BrokerHeartbeat;
    /// A request with this field gets it back in the entry of each tiered partition that the broker
    /// leads. It holds six 64-bit integers; a later release may append more.
    REMOTE_STATUS = 20_303 in DescribeLogDirs;
    /// Carries the state of a broker's disks. A controller that acts on it responds with an empty field.
    DISK_REPORT = 20_304 in BrokerHeartbeat;
    /// Carries the topics whose acknowledged records the broker's previous process had all synced.
    SYNCED_TOPICS = 20_305 in BrokerRegistration;
    /// In a fetch of the metadata log: the 32-bit CRC of the fetcher's last batch.
    LAST_BATCH = 20_306 in Fetch;
    /// Carries the replicas for which the broker withdraws the claim of its previous registration.
    DAMAGED_REPLICAS = 20_307 in BrokerRegistration;
    /// In a topic's entry: the topic id, leader epoch and producer id of a restore from remote storage.
    RESTORED_TOPIC = 20_308 in CreateTopics;
    /// Carries the 64-bit end offset of the committed metadata that the broker had when it sent the request.
    METADATA_END = 20_309 in BrokerRegistration;
    /// In a partition's entry of the response to a follower: the 64-bit offset from which remote storage may hold
    /// retained records, if damage may have raised the listed log start offset above it.
    RELEASED_END = 20_310 in ListOffsets;
    /// In a partition's entry: the 32-bit leader epoch and the 64-bit log end offset that the append requires.
    APPEND_CONDITION = 20_311 in Produce;
    /// In a partition's entry: the 64-bit log start offset of a mirror topic's source.
    MIRROR_LOG_START = 20_312 in Produce;
    /// In a topic's entry: the id and the 8-bit state of the mirror topic that the change requires.
    MIRROR_CONDITION = 20_313 in CreateTopics, CreatePartitions, IncrementalAlterConfigs, OffsetCommit;
    /// A request with this field and one user gets it back twice. In the user's entry: the 32-bit number of the user's
    /// delegation tokens, then the comma-separated listeners of this node with a PLAIN password for the user. In the
    /// response itself: the 32-bit ids of all nodes that have a SASL listener.
    OTHER_CREDENTIALS = 20_314 in DescribeUserScramCredentials;
    /// In a group's entry of the request. Each committed offset then carries two 64-bit integers: the milliseconds for
    /// which it has had its value, and its recent progress in thousandths of an offset per second.
    OFFSET_AGE = 20_315 in OffsetFetch;
    /// In a group's entry of the request and of the response: the broker responds as a partition leader, not as the
    /// coordinator. A partition whose records wait for a retry carries four 64-bit integers: their number, the first
    /// one's offset, the milliseconds until one is due, and 1 if they block the delivery of new records.
    WAITING_RECORDS = 20_316 in DescribeShareGroupOffsets;
    /// In each entry of a response with [`WAITING_RECORDS`]. In a group's, it is empty, and also means that this broker as a
    /// share coordinator reports exact start offsets. In a partition's, it has seven 64-bit integers: the acquired records,
    /// the unwritten dead letters, the first offset that no member has received or -1, the expired locks, the milliseconds
    /// since the last of those or -1, the written dead letters, and the discarded records.
    QUEUE_STATUS = 20_317 in DescribeShareGroupOffsets;
}

/// Returns a field of 64-bit integers.
#[must_use]
pub fn with_numbers(tag: u32, numbers: &[i64]) -> UnknownTaggedFields {
    let mut fields = UnknownTaggedFields::default();
    add_numbers(&mut fields, tag, numbers);
    fields
}

/// Appends a field of 64-bit integers. Its tag must be the highest so far.
pub fn add_numbers(fields: &mut UnknownTaggedFields, tag: u32, numbers: &[i64]) {
    let data: Vec<u8> = numbers.iter().flat_map(|number| number.to_be_bytes()).collect();
    fields.push(UnknownTaggedField { tag, data: data.into() });
}

/// Reads the first `N` 64-bit integers of a field; `None` if it is missing or shorter.
#[must_use]
pub fn numbers<const N: usize>(fields: &UnknownTaggedFields, tag: u32) -> Option<[i64; N]> {
    let field = fields.as_slice().iter().find(|field| field.tag == tag)?;
    Some(field.data.as_chunks::<8>().0.first_chunk()?.map(i64::from_be_bytes))
}
