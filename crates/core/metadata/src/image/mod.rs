//! An immutable view of the cluster metadata at one log offset; the counterpart of Kafka's
//! `MetadataImage`.

mod cluster;
pub(crate) mod convert;
mod difference;
mod indexes;
pub(crate) mod replay;
mod revision;
mod security;
mod tenure;
mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, Timestamp};
use ottla_security::Rules;

use self::indexes::Indexes;
use crate::features::{ELR_VERSION, KRAFT_VERSION, METADATA_VERSION, MetadataVersion};
use crate::placement::{MIGRATING_DIRECTORY, UNASSIGNED_DIRECTORY};

pub use cluster::{BrokerRegistration, ControllerRegistration, Listener, VersionRange};
pub use difference::MetadataDelta;
pub(crate) use indexes::{Indexed, PartitionId};
pub use replay::ReplayError;
pub use revision::{Revision, TopicNames};
pub use security::{DelegationToken, QuotaEntity, ScramCredential};
pub use tenure::Tenure;
pub use topics::{LeaderRecovery, PartitionImage, TopicImage};

/// The position in the metadata log up to which an image is current.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Provenance {
    /// The offset of the last applied record, which may be a control record. It is [`Offset::NONE`]
    /// if no record has been applied.
    pub offset: Offset,
    /// The leader epoch of the last applied batch.
    pub epoch: LeaderEpoch,
    /// The largest timestamp of the last applied batch.
    pub timestamp: Timestamp,
}

impl Default for Provenance {
    fn default() -> Self {
        Self { offset: Offset::NONE, epoch: LeaderEpoch::NONE, timestamp: Timestamp::NONE }
    }
}

/// A resource that can have dynamic configs, such as a topic or a broker.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConfigResource {
    /// The resource type's code in the Kafka protocol, such as [`ConfigResource::TOPIC`].
    pub kind: i8,
    /// The topic or group name, or the broker id in decimal; empty for the cluster-wide default.
    pub name: Arc<str>,
}

impl ConfigResource {
    /// The config resource type of topics.
    pub const TOPIC: i8 = 2;
    /// The config resource type of brokers.
    pub const BROKER: i8 = 4;
    /// The config resource type of client metrics subscriptions (KIP-714).
    pub const CLIENT_METRICS: i8 = 16;
    /// The config resource type of groups, such as consumer groups (KIP-848).
    pub const GROUP: i8 = 32;

    /// Creates a config resource from its type and name.
    #[must_use]
    pub fn new(kind: i8, name: &str) -> Self {
        Self { kind, name: name.into() }
    }

    /// The config resource of a topic.
    #[must_use]
    pub fn topic(name: &str) -> Self {
        Self::new(Self::TOPIC, name)
    }

    /// The config resource of one broker.
    #[must_use]
    pub fn broker(id: BrokerId) -> Self {
        Self::new(Self::BROKER, &id.to_string())
    }

    /// The config resource that holds the cluster-wide defaults of all brokers.
    #[must_use]
    pub fn default_broker() -> Self {
        Self::new(Self::BROKER, "")
    }

    /// Returns the config resource of a group, such as a consumer group.
    #[must_use]
    pub fn group(id: &str) -> Self {
        Self::new(Self::GROUP, id)
    }
}

/// The dynamic configs of one resource, by key.
pub type ConfigMap = BTreeMap<String, String>;

/// The cluster metadata that results from replaying the log. A clone shares all unchanged data with
/// the original. One image per batch is therefore cheap, even with 200,000 partitions.
///
/// The image also keeps state that Ottla never reads, because snapshots are written from the image
/// and must be complete.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Image {
    provenance: Provenance,
    /// Finalized levels by feature name, including features that this release does not know.
    features: OrdMap<Arc<str>, i16>,
    pub(crate) topics: OrdMap<Uuid, Arc<TopicImage>>,
    topic_ids: OrdMap<Arc<str>, Uuid>,
    indexes: Indexes,
    /// The topic names that contain `.` or `_`, grouped by [`crate::names::collision_key`] to
    /// detect name collisions.
    colliding: OrdMap<Arc<str>, Arc<Vec<Arc<str>>>>,
    brokers: OrdMap<BrokerId, Arc<BrokerRegistration>>,
    controllers: OrdMap<BrokerId, Arc<ControllerRegistration>>,
    configs: OrdMap<ConfigResource, Arc<ConfigMap>>,
    quotas: OrdMap<QuotaEntity, Arc<BTreeMap<String, f64>>>,
    scram: OrdMap<(i8, Arc<str>), Arc<ScramCredential>>,
    rules: Rules,
    tokens: OrdMap<Arc<str>, Arc<DelegationToken>>,
    next_producer_id: Option<ProducerIdBlock>,
    zk_migration_state: Option<i8>,
    placement_revision: Revision,
    acl_revision: Revision,
}

/// The most recently allocated block of producer ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerIdBlock {
    /// The broker to which this block of producer ids was allocated.
    pub broker: BrokerId,
    /// The broker's epoch at the time when the producer ids were allocated.
    pub broker_epoch: i64,
    /// The first producer id that has not been allocated.
    pub next: i64,
}

impl Image {
    /// The image's position in the metadata log. ApiVersions reports its offset as the finalized
    /// features epoch.
    #[must_use]
    pub fn provenance(&self) -> Provenance {
        self.provenance
    }

    /// Sets the image's log position, after the records up to that position were applied.
    pub fn set_provenance(&mut self, provenance: Provenance) {
        self.provenance = provenance;
    }

    /// The topic with this name.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&TopicImage> {
        self.topic_by_id(*self.topic_ids.get(name)?)
    }

    /// The topic with this id.
    #[must_use]
    pub fn topic_by_id(&self, id: Uuid) -> Option<&TopicImage> {
        self.topics.get(&id).map(Arc::as_ref)
    }

    /// All topics in the order of their names.
    pub fn topics(&self) -> impl Iterator<Item = &TopicImage> {
        self.topic_ids.values().filter_map(|id| self.topic_by_id(*id))
    }

    /// All topics whose names are at or after `from`, in the order of their names.
    pub fn topics_from<'a>(&'a self, from: &str) -> impl Iterator<Item = &'a TopicImage> {
        self.topic_ids.range(Arc::<str>::from(from)..).filter_map(|(_, id)| self.topic_by_id(*id))
    }

    /// The number of topics.
    #[must_use]
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// Looks up a partition by topic id and index.
    #[must_use]
    pub fn partition(&self, topic: Uuid, index: PartitionIndex) -> Option<&PartitionImage> {
        self.topic_by_id(topic)?.partition(index)
    }

    /// Returns another topic whose name equals `name` if `.` and `_` are treated as the same
    /// character.
    #[must_use]
    pub fn colliding_topic(&self, name: &str) -> Option<&str> {
        let key = crate::names::collision_key(name)?;
        let names = self.colliding.get(key.as_str())?;
        names.iter().map(Arc::as_ref).find(|other| *other != name)
    }

    /// Returns all registered brokers, including fenced ones, ordered by id.
    pub fn brokers(&self) -> impl Iterator<Item = &BrokerRegistration> {
        self.brokers.values().map(Arc::as_ref)
    }

    /// How many brokers are registered.
    #[must_use]
    pub fn broker_count(&self) -> usize {
        self.brokers.len()
    }

    /// Looks up a broker's registration.
    #[must_use]
    pub fn broker(&self, id: BrokerId) -> Option<&BrokerRegistration> {
        self.brokers.get(&id).map(Arc::as_ref)
    }

    /// Whether the broker is registered and not fenced.
    #[must_use]
    pub fn is_alive(&self, id: BrokerId) -> bool {
        self.broker(id).is_some_and(|broker| !broker.fenced)
    }

    /// Whether a caught-up replica may join the ISR: its broker is active and its log directory is
    /// online.
    #[must_use]
    pub fn may_join(&self, (topic, index): (Uuid, PartitionIndex), id: BrokerId) -> bool {
        let is_active = self.broker(id).is_some_and(BrokerRegistration::is_active);
        is_active
            && self.partition(topic, index).is_some_and(|partition| !self.has_lost(partition, id))
    }

    /// Whether the broker's replica is assigned to a log directory that is offline or missing.
    /// Always false if the partition has a single replica, so that this replica can still be
    /// elected.
    #[must_use]
    pub fn has_lost(&self, partition: &PartitionImage, id: BrokerId) -> bool {
        let is_assigned = |dir: &Uuid| ![UNASSIGNED_DIRECTORY, MIGRATING_DIRECTORY].contains(dir);
        let directory = partition.directory_of(id).filter(is_assigned);
        let Some((broker, directory)) = self.broker(id).zip(directory) else { return false };
        let is_lost = !broker.log_dirs.is_empty() && !broker.log_dirs.contains(&directory);
        is_lost && partition.replicas.len() > 1
    }

    /// Whether a broker other than `id` is unfenced and not in controlled shutdown.
    #[must_use]
    pub fn has_active_broker_besides(&self, id: BrokerId) -> bool {
        self.brokers().any(|broker| broker.id != id && broker.is_active())
    }

    /// Returns all registered controllers, ordered by id.
    pub fn controllers(&self) -> impl Iterator<Item = &ControllerRegistration> {
        self.controllers.values().map(Arc::as_ref)
    }

    /// Looks up a controller's registration.
    #[must_use]
    pub fn controller(&self, id: BrokerId) -> Option<&ControllerRegistration> {
        self.controllers.get(&id).map(Arc::as_ref)
    }

    /// The dynamic configs of a resource; `None` if it has none.
    #[must_use]
    pub fn config(&self, resource: &ConfigResource) -> Option<&ConfigMap> {
        self.configs.get(resource).map(Arc::as_ref)
    }

    /// Looks up one dynamic config of a resource, without falling back to defaults.
    #[must_use]
    pub fn config_value(&self, resource: &ConfigResource, key: &str) -> Option<&str> {
        self.config(resource)?.get(key).map(String::as_str)
    }

    /// All resources that have dynamic configs.
    pub fn configs(&self) -> impl Iterator<Item = (&ConfigResource, &ConfigMap)> {
        self.configs.iter().map(|(resource, map)| (resource, map.as_ref()))
    }

    /// Returns each entity that has client quotas, with its quota values.
    pub fn quotas(&self) -> impl Iterator<Item = (&QuotaEntity, &BTreeMap<String, f64>)> {
        self.quotas.iter().map(|(entity, map)| (entity, map.as_ref()))
    }

    /// Returns the client quotas that are set for `entity`, without falling back to default quotas.
    #[must_use]
    pub fn quota(&self, entity: &QuotaEntity) -> Option<&BTreeMap<String, f64>> {
        self.quotas.get(entity).map(Arc::as_ref)
    }

    /// Returns every SCRAM credential with its mechanism and user name. Mechanism 1 is
    /// SCRAM-SHA-256, and 2 is SCRAM-SHA-512.
    pub fn scram_credentials(&self) -> impl Iterator<Item = (i8, &str, &ScramCredential)> {
        self.scram
            .iter()
            .map(|((mechanism, user), found)| (*mechanism, user.as_ref(), found.as_ref()))
    }

    /// Looks up a user's SCRAM credential for a mechanism.
    #[must_use]
    pub fn scram_credential(&self, mechanism: i8, user: &str) -> Option<&ScramCredential> {
        self.scram.get(&(mechanism, Arc::from(user))).map(Arc::as_ref)
    }

    /// The cluster's ACLs.
    #[must_use]
    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// Returns every delegation token with its token id.
    pub fn delegation_tokens(&self) -> impl Iterator<Item = (&str, &DelegationToken)> {
        self.tokens.iter().map(|(id, token)| (id.as_ref(), token.as_ref()))
    }

    /// Looks up a delegation token by its id.
    #[must_use]
    pub fn delegation_token(&self, id: &str) -> Option<&DelegationToken> {
        self.tokens.get(id).map(Arc::as_ref)
    }

    /// Returns the name and finalized level of each feature. kraft.version is omitted, because
    /// `ottla-raft` stores it.
    pub fn features(&self) -> impl Iterator<Item = (&str, i16)> {
        self.features.iter().map(|(name, level)| (name.as_ref(), *level))
    }

    /// The finalized level of a feature; 0 if it is off.
    #[must_use]
    pub fn feature(&self, name: &str) -> i16 {
        debug_assert_ne!(name, KRAFT_VERSION, "kraft.version is known to the quorum");
        self.features.get(name).copied().unwrap_or(0)
    }

    /// Whether the image holds a cluster's metadata. Until then, its defaults say nothing about the cluster.
    #[must_use]
    pub fn is_loaded(&self) -> bool {
        !self.features.is_empty()
    }

    /// The finalized metadata.version; the lowest supported one until the image is loaded.
    #[must_use]
    pub fn metadata_version(&self) -> MetadataVersion {
        self.features
            .get(METADATA_VERSION)
            .map_or(MetadataVersion::MINIMUM, |level| MetadataVersion(*level))
    }

    /// Whether eligible leader replicas (KIP-966) are enabled.
    #[must_use]
    pub fn elr_enabled(&self) -> bool {
        self.feature(ELR_VERSION) >= 1
    }

    /// The most recently allocated block of producer ids.
    #[must_use]
    pub fn producer_id_block(&self) -> Option<ProducerIdBlock> {
        self.next_producer_id
    }

    /// The state in the last ZkMigrationStateRecord, if the log had one.
    #[must_use]
    pub(crate) fn zk_migration_state(&self) -> Option<i8> {
        self.zk_migration_state
    }
}
