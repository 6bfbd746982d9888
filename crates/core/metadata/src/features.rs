//! Feature names, their supported levels, and the capabilities of each metadata.version; the
//! counterpart of Kafka's `Feature` and `MetadataVersion`.

use ottla_protocol::ApiKey;
use ottla_protocol::codec::ApiRequest;

/// The feature that decides which metadata record types and versions may be written.
pub const METADATA_VERSION: &str = "metadata.version";
/// The feature for dynamic quorums (KIP-853). Its level is stored in control records, not in a
/// FeatureLevelRecord.
pub const KRAFT_VERSION: &str = "kraft.version";
/// The feature that enables eligible leader replicas (KIP-966).
pub const ELR_VERSION: &str = "eligible.leader.replicas.version";
/// The feature that enables the consumer group protocol (KIP-848).
pub const GROUP_VERSION: &str = "group.version";
/// The feature that enables share groups (KIP-932).
pub const SHARE_VERSION: &str = "share.version";
/// The feature that enables streams groups (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";
/// The feature that selects the transaction protocol (KIP-890).
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// A feature and the range of levels that this release supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Feature {
    /// The feature's name, such as `metadata.version`.
    pub name: &'static str,
    /// The lowest supported level; 0 means disabled.
    pub min: i16,
    /// The highest supported level, which is also the default for a new cluster.
    pub max: i16,
}

const fn feature(name: &'static str, min: i16, max: i16) -> Feature {
    Feature { name, min, max }
}

/// All features with Kafka's level ranges: those of Kafka 4.4 by name, then the later ones.
pub const SUPPORTED_FEATURES: &[Feature] = &[
    feature(ELR_VERSION, 0, 1),
    feature(GROUP_VERSION, 0, 1),
    feature(KRAFT_VERSION, 0, 1),
    feature(METADATA_VERSION, MetadataVersion::MINIMUM.0, MetadataVersion::LATEST.0),
    feature(SHARE_VERSION, 0, 2),
    feature(STREAMS_VERSION, 0, 1),
    feature(TRANSACTION_VERSION, 0, 2),
];

/// The feature that a controller lists in its registration if it enforces the topic limits. Like the mirror's, it
/// is never finalized, and ApiVersions omits it.
pub const TOPIC_LIMITS: Feature = feature("ottla.topic.limits.version", 0, 1);

/// The feature that a node lists in its registration if it knows [`crate::names::DEAD_LETTERS_TOPIC`]. It is never
/// finalized.
pub const DEAD_LETTER_FALLBACK: Feature =
    Feature { name: "ottla.dead.letters.version", min: 0, max: 1 };

/// The feature with this name.
#[must_use]
pub fn find(name: &str) -> Option<Feature> {
    SUPPORTED_FEATURES.iter().copied().find(|feature| feature.name == name)
}

/// A finalized level of metadata.version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct MetadataVersion(pub i16);

impl MetadataVersion {
    /// The oldest supported metadata.version (3.3-IV3). It applies until a FeatureLevelRecord sets
    /// another level.
    pub const MINIMUM: Self = Self(7);
    /// The latest supported metadata.version (4.4-IV2), which is the default for a new cluster.
    pub const LATEST: Self = Self(33);

    const NAMES: [&'static str; 28] = [
        "3.3-IV3", "3.4-IV0", "3.5-IV0", "3.5-IV1", "3.5-IV2", "3.6-IV0", "3.6-IV1", "3.6-IV2",
        "3.7-IV0", "3.7-IV1", "3.7-IV2", "3.7-IV3", "3.7-IV4", "3.8-IV0", "3.9-IV0", "4.0-IV0",
        "4.0-IV1", "4.0-IV2", "4.0-IV3", "4.1-IV0", "4.1-IV1", "4.2-IV0", "4.2-IV1", "4.3-IV0",
        "4.4-IV0", "4.4-IV1", "4.4-IV2", "4.5-IV0",
    ];

    /// The release name of the level, such as `4.4-IV2`.
    #[must_use]
    pub fn name(self) -> &'static str {
        let index = usize::try_from(self.0 - Self::MINIMUM.0).ok();
        index.and_then(|index| Self::NAMES.get(index)).copied().unwrap_or("unknown")
    }

    /// Parses a metadata.version name, such as `4.4-IV2`. A name without the suffix, such as `4.4`,
    /// selects the highest level of that release.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        let found = Self::NAMES.iter().rposition(|known| {
            *known == name || known.strip_prefix(name).is_some_and(|rest| rest.starts_with("-IV"))
        })?;
        Some(Self(Self::MINIMUM.0 + i16::try_from(found).ok()?))
            .filter(|level| *level <= Self::LATEST)
    }

    /// Returns the latest version of request `R` that every node supports at this metadata.version,
    /// including nodes that run Kafka 3.9 or later. A newer version is unsafe to send, because
    /// Kafka closes the connection if it does not support the version.
    #[must_use]
    pub fn request_version<R: ApiRequest>(self) -> i16 {
        self.api_version(R::API, *R::VERSIONS.end())
    }

    /// Like [`Self::request_version`], but takes an API key instead of a request type. `latest` is
    /// the highest version of that API that this node supports.
    #[must_use]
    pub const fn api_version(self, api: ApiKey, latest: i16) -> i16 {
        // Each arm names the first level at which all nodes support a higher version.
        match api {
            ApiKey::Vote | ApiKey::UpdateFeatures if self.0 < 22 => 1,
            ApiKey::AlterPartitionReassignments if self.0 < 26 => 0,
            ApiKey::Fetch if self.0 < 27 => 17,
            ApiKey::WriteTxnMarkers if self.0 < 28 => 1,
            ApiKey::AddRaftVoter if self.0 < 28 => 0,
            ApiKey::BrokerHeartbeat if self.0 < 30 => 1,
            _ => latest,
        }
    }

    /// Whether all voters support pre-votes (KIP-996).
    #[must_use]
    pub const fn has_pre_votes(self) -> bool {
        self.0 >= 22
    }

    /// Whether an ISR shrink leaves the leader epoch unchanged.
    #[must_use]
    pub(crate) const fn skips_leader_epoch_bump_on_shrink(self) -> bool {
        self.0 >= 12
    }

    /// Whether metadata transactions (KIP-868) are supported.
    #[must_use]
    pub(crate) const fn has_transactions(self) -> bool {
        self.0 >= 13
    }

    /// Whether the metadata log can store delegation tokens.
    #[must_use]
    pub(crate) const fn has_delegation_tokens(self) -> bool {
        self.0 >= 14
    }

    /// Whether controllers register with the active controller (KIP-919).
    #[must_use]
    pub const fn has_controller_registration(self) -> bool {
        self.0 >= 15
    }

    /// Whether replicas are assigned to log directory ids (KIP-858).
    #[must_use]
    pub const fn has_directories(self) -> bool {
        self.0 >= 17
    }

    /// Whether the metadata log can store SCRAM credentials.
    #[must_use]
    pub const fn has_scram(self) -> bool {
        self.0 >= 11
    }

    /// Whether partition records have the ELR fields (KIP-966).
    #[must_use]
    pub(crate) const fn has_elr(self) -> bool {
        self.0 >= 23
    }

    /// Whether broker registrations list cordoned log directories (KIP-1066).
    #[must_use]
    pub const fn has_cordoned_dirs(self) -> bool {
        self.0 >= 30
    }

    /// Whether an ACL's host may be a CIDR block.
    #[must_use]
    pub(crate) const fn has_host_blocks(self) -> bool {
        self.0 >= 32
    }

    /// Whether controllers can be unregistered.
    #[must_use]
    pub(crate) const fn has_controller_unregistration(self) -> bool {
        self.0 >= 33
    }

    /// The version in which RegisterBrokerRecord is written.
    #[must_use]
    pub(crate) const fn register_broker_record(self) -> i16 {
        match self.0 {
            30.. => 4,
            17.. => 3,
            8.. => 2,
            _ => 1,
        }
    }

    /// The version in which PartitionRecord and PartitionChangeRecord are written.
    #[must_use]
    pub const fn partition_record(self) -> i16 {
        match self.0 {
            23.. => 2,
            17.. => 1,
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_levels_agree() {
        for (name, level) in
            [("3.3-IV3", 7), ("3.9-IV0", 21), ("4.4-IV2", 33), ("4.4", 33), ("3.7", 19)]
        {
            assert_eq!(MetadataVersion::from_name(name), Some(MetadataVersion(level)), "{name}");
        }
        assert_eq!(
            MetadataVersion::from_name(MetadataVersion(MetadataVersion::LATEST.0 + 1).name()),
            None,
            "unstable"
        );
        assert_eq!(MetadataVersion::from_name(""), None);
        assert_eq!(MetadataVersion(34).name(), "4.5-IV0");
        assert_eq!(MetadataVersion(99).name(), "unknown");
        assert_eq!(
            find(METADATA_VERSION).map(|feature| feature.max),
            Some(MetadataVersion::LATEST.0)
        );
        assert!(SUPPORTED_FEATURES.is_sorted_by_key(|feature| feature.name));
    }
    /// Otherwise a new version in a schema would break rolling upgrades.
    #[test]
    fn nodes_send_only_versions_of_kafka_4_4_at_its_metadata_version() {
        let level = MetadataVersion::from_name("4.4").unwrap();
        let vectors = ottla_fixtures::messages::vectors();
        let is_sent = |api: &ApiKey| api.on_controller() || *api == ApiKey::WriteTxnMarkers;
        for api in ottla_protocol::ApiKey::all().filter(is_sent) {
            let (name, sent) =
                (format!("{api}Request"), level.api_version(api, *api.versions().end()));
            assert!(
                vectors.iter().any(|vector| vector.message == name && vector.version == sent),
                "Kafka 4.4 lacks {api} v{sent}; add an arm to `MetadataVersion::api_version`"
            );
        }
    }

    #[test]
    fn request_versions_follow_the_metadata_version() {
        // The metadata.version levels of Kafka 3.9, 4.0, 4.1 and 4.4.
        let known = [21, 25, 27, 33].map(MetadataVersion).map(|level| {
            [ApiKey::Vote, ApiKey::Fetch, ApiKey::WriteTxnMarkers, ApiKey::Metadata]
                .map(|api| level.api_version(api, 99))
        });
        assert_eq!(known, [[1, 17, 1, 99], [99, 17, 1, 99], [99, 99, 1, 99], [99; 4]]);
    }
}
