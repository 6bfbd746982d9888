//! The tagged fields that Ottla adds to Kafka's messages. Kafka ignores them; its own tags count from 0.
//!
//! A tag has one meaning per API, and a released tag keeps it. Give a new field the next unused number, one type
//! that encodes and decodes it, and a line in `integration-tests/interfaces/tagged-fields.hex`.

mod fields;

pub use fields::{
    AclCaller, EpochStarts, FenceDuplicates, LastBatch, MirrorLogStart, NodeUser, OffsetAge,
    OtherCredentials, QueueStatus, RecordTimes, ReleasedEnd, RemoteStatus, SaslNodes,
    WaitingRecords,
};

use crate::codec::{UnknownTaggedField, UnknownTaggedFields};

/// The content of a private tagged field.
pub trait PrivateField: Sized {
    /// The field's tag.
    const TAG: u32;

    /// Returns the field's bytes.
    fn encode(&self) -> Vec<u8>;

    /// Parses the field's bytes; `None` if they are too few, or otherwise invalid.
    fn decode(data: &[u8]) -> Option<Self>;

    /// Appends this field. Its tag must be the highest so far.
    fn attach(&self, fields: &mut UnknownTaggedFields) {
        fields.push(UnknownTaggedField { tag: Self::TAG, data: self.encode().into() });
    }

    /// Appends the field without content, which requests it or announces support for it.
    fn attach_empty(fields: &mut UnknownTaggedFields) {
        fields.push(UnknownTaggedField { tag: Self::TAG, data: bytes::Bytes::new() });
    }

    /// Whether the field is present, with any content.
    fn is_in(fields: &UnknownTaggedFields) -> bool {
        fields.as_slice().iter().any(|field| field.tag == Self::TAG)
    }

    /// Returns the field's content; `None` if it is missing or malformed.
    fn read(fields: &UnknownTaggedFields) -> Option<Self> {
        let field = fields.as_slice().iter().find(|field| field.tag == Self::TAG)?;
        Self::decode(&field.data)
    }
}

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
    /// Requests and carries a node's health report, `ottla_health::WireReport`.
    HEALTH_REPORT = 20_300 in DescribeLogDirs, DescribeQuorum;
    /// See [`FenceDuplicates`].
    FENCE_DUPLICATES = 20_300 in AlterPartition;
    /// See [`RecordTimes`].
    RECORD_TIMES = 20_300 in ListOffsets;
    /// Carries the log positions of a broker's replicas, `ottla_metadata::LogReport`.
    LOG_REPORT = 20_300 in BrokerHeartbeat;
    /// Requests and carries a broker's disk space and replica sizes, `ottla_metadata::StorageReport`.
    STORAGE_REPORT = 20_301 in BrokerHeartbeat;
    /// Carries the suspected brokers and the observations of them; see `ottla_metadata::fast_failover`.
    FAST_FAILOVER = 20_302 in BrokerHeartbeat;
    /// See [`RemoteStatus`].
    REMOTE_STATUS = 20_303 in DescribeLogDirs;
    /// Carries the state of a broker's disks, `ottla_metadata::DiskReport`.
    DISK_REPORT = 20_304 in BrokerHeartbeat;
    /// Carries the topics that the broker's previous process had synced, `ottla_metadata::SyncedTopics`.
    SYNCED_TOPICS = 20_305 in BrokerRegistration;
    /// See [`LastBatch`].
    LAST_BATCH = 20_306 in Fetch;
    /// Carries the replicas that may lack acknowledged records, `ottla_metadata::DamagedReplicas`.
    DAMAGED_REPLICAS = 20_307 in BrokerRegistration;
    /// In a topic's entry: the state of a restored topic, `ottla_metadata::RestoredTopic`.
    RESTORED_TOPIC = 20_308 in CreateTopics;
    /// Carries the end of the broker's committed metadata, `ottla_metadata::MetadataEnd`.
    METADATA_END = 20_309 in BrokerRegistration;
    /// See [`ReleasedEnd`].
    RELEASED_END = 20_310 in ListOffsets;
    /// In a partition's entry: a [`crate::append_condition::AppendCondition`].
    APPEND_CONDITION = 20_311 in Produce;
    /// See [`MirrorLogStart`].
    MIRROR_LOG_START = 20_312 in Produce;
    /// In a topic's entry: a [`crate::mirror::MirrorCondition`].
    MIRROR_CONDITION = 20_313 in CreateTopics, CreatePartitions, IncrementalAlterConfigs, OffsetCommit;
    /// See [`OtherCredentials`] and [`SaslNodes`].
    OTHER_CREDENTIALS = 20_314 in DescribeUserScramCredentials;
    /// See [`OffsetAge`].
    OFFSET_AGE = 20_315 in OffsetFetch;
    /// See [`WaitingRecords`].
    WAITING_RECORDS = 20_316 in DescribeShareGroupOffsets;
    /// See [`QueueStatus`].
    QUEUE_STATUS = 20_317 in DescribeShareGroupOffsets;
    /// Carries the replicas that a broker fails to read, `ottla_metadata::UnreadableReplicas`.
    UNREADABLE_REPLICAS = 20_318 in BrokerHeartbeat, Fetch;
    /// Says that the broker's configuration has a `min.insync.replicas`, `ottla_metadata::ExplicitMinIsr`.
    EXPLICIT_MIN_ISR = 20_319 in BrokerRegistration;
    /// Carries the last leader epochs of the logs in [`LOG_REPORT`], `ottla_metadata::Lineage`.
    LOG_LINEAGES = 20_320 in BrokerHeartbeat;
    /// Carries a broker's wall clock, and the cluster's in the response, `ottla_metadata::WallClock`.
    WALL_CLOCK = 20_321 in BrokerHeartbeat;
    /// See [`EpochStarts`].
    EPOCH_STARTS = 20_322 in ReadShareGroupState, WriteShareGroupState;
    /// See [`NodeUser`].
    NODE_USER = 20_323 in DescribeUserScramCredentials;
    /// See [`AclCaller`].
    ACL_CALLER = 20_324 in DescribeAcls;
    /// Names the logs in [`LOG_REPORT`] that have lost synced records, `ottla_metadata::ShortenedLogs`.
    SHORTENED_LOGS = 20_325 in BrokerHeartbeat;
}
