//! Applies metadata records to an image, like the `replay` methods of Kafka's `MetadataDelta`. No
//! other module changes an image's contents.

use std::sync::Arc;

use ottla_protocol::ids::{BrokerId, LeaderEpoch, PartitionIndex};
use ottla_protocol::messages as m;
use ottla_protocol::{MetadataRecord, Uuid};

use super::convert::{acl_from_record, directories, ids, recovery, set_or_remove};
use super::{
    BrokerRegistration, ConfigResource, ControllerRegistration, DelegationToken, Image,
    PartitionId, PartitionImage, ProducerIdBlock, QuotaEntity, ScramCredential, TopicImage,
};

/// A record is inconsistent with the image, so the log is corrupt or incomplete. The node must
/// stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// The record refers to a topic that does not exist.
    #[error("{record} refers to topic ID {topic}, which no earlier record created")]
    UnknownTopic {
        /// The name of the record type.
        record: &'static str,
        /// The unknown topic id.
        topic: Uuid,
    },
    /// The record changes a partition that does not exist.
    #[error(
        "PartitionChangeRecord refers to partition {index} of topic ID {topic}, which no earlier \
         record created"
    )]
    UnknownPartition {
        /// The id of the partition's topic.
        topic: Uuid,
        /// The unknown partition index.
        index: PartitionIndex,
    },
    /// The record creates a topic whose name is already in use.
    #[error("TopicRecord creates a duplicate topic {0:?}")]
    DuplicateTopic(String),
    /// The record refers to a broker that is not registered with the given epoch.
    #[error("{record} refers to broker {id} with epoch {epoch}, which matches no registration")]
    UnknownBroker {
        /// The name of the record type.
        record: &'static str,
        /// The broker id in the record.
        id: BrokerId,
        /// The broker epoch in the record.
        epoch: i64,
    },
    /// The record lists log directories, but not one per replica.
    #[error("a partition has {replicas} replicas but {directories} directories")]
    Directories {
        /// The number of replicas that the partition has.
        replicas: usize,
        /// The number of log directories that the record lists.
        directories: usize,
    },
    /// The record has an unknown leader recovery state.
    #[error("unknown leader recovery state {0}")]
    LeaderRecovery(i8),
    /// A record that begins, ends or aborts a metadata transaction was applied directly to an
    /// image. Only [`crate::Loader`] can apply such records.
    #[error("unexpected {0} outside the metadata loader or in a snapshot")]
    Transaction(&'static str),
    /// A metadata transaction begins inside another one, or ends without having begun.
    #[error("unexpected transaction marker {0}")]
    MisplacedMarker(&'static str),
}

impl Image {
    /// Applies one metadata record.
    ///
    /// # Errors
    ///
    /// Fails if the record is inconsistent with the image, which then stays unchanged.
    pub fn replay(&mut self, record: &MetadataRecord) -> Result<(), ReplayError> {
        use MetadataRecord as R;
        match record {
            R::Topic(record) => self.topic_record(record)?,
            R::RemoveTopic(record) => self.remove_topic_record(record.topic_id)?,
            R::Partition(record) => self.partition_record(record)?,
            R::PartitionChange(record) => self.partition_change_record(record)?,
            R::ClearElr(record) => self.clear_elr_record(&record.topic_name),
            R::RegisterBroker(_)
            | R::UnregisterBroker(_)
            | R::FenceBroker(_)
            | R::UnfenceBroker(_)
            | R::BrokerRegistrationChange(_)
            | R::RegisterController(_)
            | R::UnregisterController(_) => self.apply_node(record)?,
            R::UserScramCredential(_)
            | R::RemoveUserScramCredential(_)
            | R::AccessControlEntry(_)
            | R::RemoveAccessControlEntry(_)
            | R::DelegationToken(_)
            | R::RemoveDelegationToken(_) => self.apply_security(record),
            R::Config(record) => self.config_record(record),
            R::ClientQuota(record) => self.quota_record(record),
            R::FeatureLevel(record) => self.feature_record(record),
            R::ProducerIds(record) => {
                let (broker, broker_epoch) = (BrokerId(record.broker_id), record.broker_epoch);
                let block = ProducerIdBlock { broker, broker_epoch, next: record.next_producer_id };
                self.next_producer_id = Some(block);
            }
            R::ZkMigrationState(record) => {
                self.zk_migration_state = Some(record.zk_migration_state)
            }
            R::NoOp(_) => {}
            R::BeginTransaction(_) | R::EndTransaction(_) | R::AbortTransaction(_) => {
                return Err(ReplayError::Transaction(record.name()));
            }
        }
        self.revise(record);
        Ok(())
    }

    fn partition_record(&mut self, record: &m::PartitionRecord) -> Result<(), ReplayError> {
        let mut partition = PartitionImage::from_record(record)?;
        // A controller also writes this record to realign the partition epoch.
        if let Some(old) = self.partition(record.topic_id, PartitionIndex(record.partition_id))
            && old.leader_epoch == partition.leader_epoch
        {
            partition.tenure = super::Tenure::after_change(old, &partition);
        }
        let partition = Arc::new(partition);
        let unknown =
            ReplayError::UnknownTopic { record: "PartitionRecord", topic: record.topic_id };
        let topic = self.topics.get_mut(&record.topic_id).ok_or(unknown)?;
        let id = PartitionId { topic: record.topic_id, index: PartitionIndex(record.partition_id) };
        self.indexes.update(id, topic.partition(id.index), Some(&partition));
        Arc::make_mut(topic).partitions.insert(id.index, partition);
        Ok(())
    }

    fn topic_record(&mut self, record: &m::TopicRecord) -> Result<(), ReplayError> {
        let name: Arc<str> = Arc::from(&*record.name);
        if self.topic_ids.contains_key(&name) {
            return Err(ReplayError::DuplicateTopic(name.to_string()));
        }
        let id = record.topic_id;
        self.topic_ids.insert(name.clone(), id);
        if let Some(key) = crate::names::collision_key(&name) {
            let names = self.colliding.entry(Arc::from(key)).or_default();
            Arc::make_mut(names).push(name.clone());
        }
        let topic = TopicImage { id, name, partitions: imbl::OrdMap::new() };
        if let Some(replaced) = self.topics.insert(id, Arc::new(topic)) {
            self.unindex(&replaced);
        }
        Ok(())
    }

    fn unindex(&mut self, topic: &TopicImage) {
        for (index, partition) in topic.partitions() {
            self.indexes.update(PartitionId { topic: topic.id, index }, Some(partition), None);
        }
    }

    fn remove_topic_record(&mut self, id: Uuid) -> Result<(), ReplayError> {
        let unknown = ReplayError::UnknownTopic { record: "RemoveTopicRecord", topic: id };
        let topic = self.topics.remove(&id).ok_or(unknown)?;
        self.topic_ids.remove(&topic.name);
        self.unindex(&topic);
        self.configs
            .remove(&ConfigResource { kind: ConfigResource::TOPIC, name: topic.name.clone() });
        if let Some(key) = crate::names::collision_key(&topic.name) {
            let names = self.colliding.get(key.as_str()).map(|names| names.as_ref().clone());
            let others: Vec<_> =
                names.into_iter().flatten().filter(|name| *name != topic.name).collect();
            if others.is_empty() {
                self.colliding.remove(key.as_str());
            } else {
                self.colliding.insert(Arc::from(key), Arc::new(others));
            }
        }
        Ok(())
    }

    fn partition_change_record(
        &mut self,
        record: &m::PartitionChangeRecord,
    ) -> Result<(), ReplayError> {
        let (topic, index) = (record.topic_id, PartitionIndex(record.partition_id));
        let unknown = ReplayError::UnknownTopic { record: "PartitionChangeRecord", topic };
        let image = self.topics.get_mut(&topic).ok_or(unknown)?;
        let old = image.partition(index).ok_or(ReplayError::UnknownPartition { topic, index })?;
        let new = old.changed_by(record)?;
        self.indexes.update(PartitionId { topic, index }, Some(old), Some(&new));
        Arc::make_mut(image).partitions.insert(index, Arc::new(new));
        Ok(())
    }

    /// Clears the ELRs of a topic, or of all topics if `name` is empty. As in Kafka, this bumps the
    /// epoch of each partition that changes.
    fn clear_elr_record(&mut self, name: &str) {
        let ids: Vec<Uuid> = match name {
            "" => self.topics.keys().copied().collect(),
            _ => self.topic_ids.get(name).copied().into_iter().collect(),
        };
        for id in ids {
            let Some(topic) = self.topics.get_mut(&id) else { continue };
            let with_elr = |p: &PartitionImage| !p.elr.is_empty() || !p.last_known_elr.is_empty();
            let found: Vec<_> = topic
                .partitions()
                .filter(|(_, p)| with_elr(p))
                .map(|(at, p)| (at, p.clone()))
                .collect();
            for (index, mut partition) in found {
                partition.elr.clear();
                partition.last_known_elr.clear();
                partition.partition_epoch = partition.partition_epoch.saturating_add(1);
                Arc::make_mut(topic).partitions.insert(index, Arc::new(partition));
            }
        }
    }

    fn apply_node(&mut self, record: &MetadataRecord) -> Result<(), ReplayError> {
        let name = record.name();
        match record {
            MetadataRecord::RegisterBroker(record) => {
                let broker = BrokerRegistration::from_record(record);
                self.brokers.insert(broker.id, Arc::new(broker));
            }
            MetadataRecord::UnregisterBroker(record) => {
                self.registered(name, record.broker_id, record.broker_epoch)?;
                self.brokers.remove(&BrokerId(record.broker_id));
            }
            MetadataRecord::FenceBroker(record) => {
                self.registered(name, record.id, record.epoch)?.fenced = true;
            }
            MetadataRecord::UnfenceBroker(record) => {
                self.registered(name, record.id, record.epoch)?.fenced = false;
            }
            MetadataRecord::BrokerRegistrationChange(record) => {
                let broker = self.registered(name, record.broker_id, record.broker_epoch)?;
                match record.fenced {
                    1.. => broker.fenced = true,
                    0 => {}
                    _ => broker.fenced = false,
                }
                broker.in_controlled_shutdown |= record.in_controlled_shutdown > 0;
                if !record.log_dirs.is_empty() {
                    broker.log_dirs.clone_from(&record.log_dirs);
                }
                if let Some(cordoned) = &record.cordoned_log_dirs {
                    broker.cordoned_dirs = Some(cordoned.clone());
                }
            }
            MetadataRecord::RegisterController(record) => {
                let controller = ControllerRegistration::from_record(record);
                self.controllers.insert(controller.id, Arc::new(controller));
            }
            MetadataRecord::UnregisterController(record) => {
                self.controllers.remove(&BrokerId(record.controller_id));
            }
            _ => {}
        }
        Ok(())
    }

    fn registered(
        &mut self,
        record: &'static str,
        id: i32,
        epoch: i64,
    ) -> Result<&mut BrokerRegistration, ReplayError> {
        let id = BrokerId(id);
        let found = self.brokers.get_mut(&id).filter(|broker| broker.epoch == epoch);
        found.map(Arc::make_mut).ok_or(ReplayError::UnknownBroker { record, id, epoch })
    }

    fn apply_security(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::UserScramCredential(record) => {
                let key = (record.mechanism, Arc::from(&*record.name));
                self.scram.insert(key, Arc::new(ScramCredential::from_record(record)));
            }
            MetadataRecord::RemoveUserScramCredential(record) => {
                self.scram.remove(&(record.mechanism, Arc::from(&*record.name)));
            }
            MetadataRecord::AccessControlEntry(record) => {
                self.rules.insert(acl_from_record(record));
            }
            MetadataRecord::RemoveAccessControlEntry(record) => {
                self.rules.remove(record.id);
            }
            MetadataRecord::DelegationToken(record) => {
                let token = Arc::new(DelegationToken::from_record(record));
                self.tokens.insert(Arc::from(&*record.token_id), token);
            }
            MetadataRecord::RemoveDelegationToken(record) => {
                self.tokens.remove::<str>(&record.token_id);
            }
            _ => {}
        }
    }

    fn config_record(&mut self, record: &m::ConfigRecord) {
        let resource = ConfigResource::new(record.resource_type, &record.resource_name);
        let map = Arc::make_mut(self.configs.entry(resource.clone()).or_default());
        set_or_remove(map, &record.name, record.value.as_ref().map(ToString::to_string));
        if map.is_empty() {
            self.configs.remove(&resource);
        }
    }

    fn quota_record(&mut self, record: &m::ClientQuotaRecord) {
        let entity = QuotaEntity::from_record(record);
        let mut map = self.quotas.get(&entity).map(|map| map.as_ref().clone()).unwrap_or_default();
        set_or_remove(&mut map, &record.key, (!record.remove).then_some(record.value));
        if map.is_empty() {
            self.quotas.remove(&entity);
        } else {
            self.quotas.insert(entity, Arc::new(map));
        }
    }

    fn feature_record(&mut self, record: &m::FeatureLevelRecord) {
        // Level 0 disables a feature. Also ignore kraft.version, which only control records may
        // set; older Kafka versions wrote FeatureLevelRecords for it too (KAFKA-18979).
        if record.feature_level == 0 || record.name == crate::features::KRAFT_VERSION {
            self.features.remove::<str>(&record.name);
        } else {
            self.features.insert(Arc::from(&*record.name), record.feature_level);
        }
    }
}

impl PartitionImage {
    /// Returns the partition's state after a PartitionChangeRecord. Every record bumps the
    /// partition epoch; one that names a leader, even the current one, also bumps the leader epoch.
    ///
    /// # Errors
    ///
    /// Fails if the directories do not match the replicas, or the leader recovery state is unknown.
    pub fn changed_by(&self, record: &m::PartitionChangeRecord) -> Result<Self, ReplayError> {
        let mut new = self.clone();
        if let Some(replicas) = &record.replicas {
            new.directories = self.directories_for(&ids(replicas));
            new.replicas = ids(replicas);
        }
        if let Some(given) = record.directories.as_deref().filter(|given| !given.is_empty()) {
            new.directories = directories(given, new.replicas.len())?;
        }
        let lists = [
            (&record.isr, &mut new.isr),
            (&record.removing_replicas, &mut new.removing),
            (&record.adding_replicas, &mut new.adding),
            (&record.eligible_leader_replicas, &mut new.elr),
            (&record.last_known_elr, &mut new.last_known_elr),
        ];
        for (given, list) in lists {
            if let Some(given) = given {
                *list = ids(given);
            }
        }
        if record.leader != NO_LEADER_CHANGE {
            new.leader = BrokerId(record.leader);
            new.leader_epoch = LeaderEpoch(self.leader_epoch.0.saturating_add(1));
        }
        if record.leader_recovery_state >= 0 {
            new.leader_recovery = recovery(record.leader_recovery_state)?;
        }
        new.partition_epoch = self.partition_epoch.saturating_add(1);
        new.tenure = super::Tenure::after_change(self, &new);
        Ok(new)
    }

    /// Returns the log directory of each broker in `replicas`, the partition's new assignment. An
    /// existing replica keeps its directory, and a new replica gets `UNASSIGNED_DIRECTORY`.
    #[must_use]
    pub(crate) fn directories_for(&self, replicas: &[BrokerId]) -> Vec<Uuid> {
        let unassigned = crate::placement::UNASSIGNED_DIRECTORY;
        replicas.iter().map(|id| self.directory_of(*id).unwrap_or(unassigned)).collect()
    }
}

/// The value of a PartitionChangeRecord's leader field that leaves the leader unchanged.
pub(crate) const NO_LEADER_CHANGE: i32 = -2;
