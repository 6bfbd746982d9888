//! Describes the topics in a broker's metadata, the tiered partitions that it leads, and its groups' offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_config::keys::{self, Kind};
use ottla_config::{
    BrokerConfig, REMOTE_STORAGE_ID as STORE_ID, RestoreState, Settings, TopicSettings,
    describe_topic, enables_tiering, may_be_tiered,
};
use ottla_metadata::{ConfigResource, Image, PastRecovery, RemoteTombstone, TopicImage, mirror};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, Offset, PartitionIndex};
use ottla_replication::Partitions;
use ottla_runtime::MetadataCache;
use ottla_storage::Disk;
use ottla_storage::dirs::files;

use super::rollback::{self, LostRetention, MetadataLog, Suspension};
use crate::layout::cluster::{Coordinator, Offsets, PartitionOffsets, Topic, Topics};
use crate::retention::{Retention, RetentionHold};
use crate::{PartitionStatus, RemoteLogManager};

const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The file with the id of the last recovery that has shortened no unconfirmed retention, or with `SUSPENDED`.
const CHECKED_FILE: &str = "ottla-retention-checked";
const SUSPENDED: &str = "suspended";
/// The most leader epochs that describe a partition's uncopied offsets.
const EPOCHS_MAX: usize = 32;

/// The settings whose defaults decide which records a topic retains.
const INHERITED: [&str; 5] = [
    "cleanup.policy",
    "retention.ms",
    "retention.bytes",
    "local.retention.ms",
    "local.retention.bytes",
];

/// Supplies the offsets of the groups that this broker coordinates.
pub trait CommittedOffsets: Send + Sync {
    /// Returns the offsets for `topics` as of the high watermark, by loaded partition of `__consumer_offsets`.
    /// `topics` maps each id to its key in the result.
    fn committed(&self, topics: &BTreeMap<Uuid, String>) -> BTreeMap<i32, Coordinator>;
}

/// The components whose state the catalog describes.
pub struct CatalogSource {
    /// The cluster metadata and the configuration.
    pub cache: Arc<MetadataCache>,
    /// The local replicas.
    pub partitions: Arc<Partitions>,
    /// Knows how far each partition is copied.
    pub manager: Arc<RemoteLogManager>,
    /// The group coordinator.
    pub groups: Arc<dyn CommittedOffsets>,
    /// The local metadata log.
    pub metadata_log: Arc<dyn MetadataLog>,
    /// The disk of the metadata log directory.
    pub disk: Arc<dyn Disk>,
}

/// A broker's current topics and offsets.
#[derive(Clone, Default)]
pub(super) struct Description {
    pub(super) topics: Topics,
    pub(super) offsets: Offsets,
}

/// The writer's view of the broker.
pub(super) trait Source: Send + Sync {
    fn interval_ms(&self) -> i64;
    fn count_round(&self);
    fn store_id(&self) -> Option<Uuid>;
    /// False if the broker's metadata may be outdated.
    fn is_current(&self) -> bool;
    fn is_rolled_back(&self, stored: &Topics) -> bool;
    /// Whether a recovery has not been compared with the catalog yet, or the last comparison suspended a topic.
    fn has_unsettled_rollback(&self) -> bool;
    /// Returns the registered brokers.
    fn brokers(&self) -> Vec<BrokerId>;
    /// Returns the settings that a topic needs to retain as much as `lost`, unless the operator has confirmed less.
    fn lost_retention(&self, topic_id: &str, lost: &Suspension) -> Option<LostRetention>;
    fn hold_retention(&self, hold: &RetentionHold);
    fn describe(&self) -> Description;
    /// Returns the current leaders of the partitions and coordinators in `offsets`.
    fn leaders(&self, offsets: &Offsets) -> BTreeSet<BrokerId>;
}

impl Source for CatalogSource {
    fn interval_ms(&self) -> i64 {
        self.cache.config().get(keys::REMOTE_LOG_MANAGER_TASK_INTERVAL_MS)
    }

    fn count_round(&self) {
        self.manager.stats().catalog_rounds.add(1);
    }

    fn store_id(&self) -> Option<Uuid> {
        self.cache.image().config_value(&ConfigResource::default_broker(), STORE_ID)?.parse().ok()
    }

    fn is_current(&self) -> bool {
        self.cache.image().is_alive(self.cache.node_id())
            && !self.partitions.all().iter().any(|partition| partition.is_ahead_of_metadata())
    }

    fn is_rolled_back(&self, stored: &Topics) -> bool {
        rollback::is_rolled_back(stored, &self.cache.image(), &*self.metadata_log)
    }

    fn brokers(&self) -> Vec<BrokerId> {
        self.cache.image().brokers().map(|broker| broker.id).collect()
    }

    fn lost_retention(&self, topic_id: &str, lost: &Suspension) -> Option<LostRetention> {
        let broker = self.cache.config();
        let image = self.cache.image();
        let topic = image.topic_by_id(topic_id.parse().ok()?)?;
        let defaults = TopicSettings::defaults(&broker);
        let overrides = image.config(&ConfigResource::topic(&topic.name)).cloned();
        let (current, _) = defaults.clone().with(&overrides.unwrap_or_default());
        let confirmed_at_ms = broker.get(keys::OTTLA_REMOTE_STORAGE_RETENTION_CONFIRMED_AT);
        let wanted = if confirmed_at_ms >= lost.time_ms {
            Retention::of(&current)
        } else {
            let (lost_defaults, _) = defaults.with(&lost.topic.inherited);
            let (lost_settings, _) = lost_defaults.with(&lost.topic.settings);
            Retention::of(&lost_settings)
        };
        // A replica applies a change after the image has it.
        let replicas =
            topic.partitions().filter_map(|(index, _)| self.partitions.get(topic.id, index.0));
        let configs =
            replicas.map(|it| Arc::clone(&it.topic_settings())).chain([Arc::new(current)]);
        let settings: BTreeMap<_, _> = configs
            .flat_map(|it| rollback::extension(&it, wanted, defaults.retention_ms))
            .collect();
        (!settings.is_empty()).then(|| LostRetention { topic: topic.name.to_string(), settings })
    }

    fn hold_retention(&self, hold: &RetentionHold) {
        let has_changed = self.manager.hold_retention(hold);
        if !has_changed {
            return;
        }
        let RetentionHold::Topics(held) = hold else { return };
        let state = if held.is_empty() { self.last_recovery() } else { SUSPENDED.to_owned() };
        if !self.has_stored(&state)
            && let Err(error) = files::replace(&*self.disk, &self.checked_path(), state.as_bytes())
        {
            tracing::warn!(
                "failed to record the comparison with the catalog: {error}; check the disk"
            );
        }
    }

    fn has_unsettled_rollback(&self) -> bool {
        !self.has_stored(&self.last_recovery())
    }

    fn describe(&self) -> Description {
        let mut topics = topics_of(&self.cache.image(), &self.cache.config());
        topics.metadata_checksum = self.metadata_log.checksum_at(Offset(topics.metadata_offset));
        let tiered = topics.topics.iter().filter(|(_, topic)| enables_tiering(&topic.settings));
        let tiered: BTreeMap<Uuid, String> =
            tiered.filter_map(|(id, _)| Some((id.parse().ok()?, id.clone()))).collect();
        let mut offsets = Offsets::default();
        if !tiered.is_empty() {
            offsets.coordinators = self.groups.committed(&tiered);
        }
        for status in self.manager.statuses() {
            if let Some(id) = tiered.get(&status.name.topic_id)
                && let Some(led) = self.leader_offsets(&status)
            {
                offsets.partitions.entry(id.clone()).or_default().insert(status.name.index.0, led);
            }
        }
        Description { topics, offsets }
    }

    fn leaders(&self, offsets: &Offsets) -> BTreeSet<BrokerId> {
        let image = self.cache.image();
        let leader = |topic: Option<&TopicImage>, index: &i32| {
            topic?.partition(PartitionIndex(*index))?.leader()
        };
        let shards = offsets.coordinators.keys();
        let mut leaders: BTreeSet<_> =
            shards.filter_map(|index| leader(image.topic(OFFSETS_TOPIC), index)).collect();
        for (id, partitions) in &offsets.partitions {
            let topic = id.parse().ok().and_then(|id| image.topic_by_id(id));
            leaders.extend(partitions.keys().filter_map(|index| leader(topic, index)));
        }
        leaders
    }
}

impl CatalogSource {
    fn last_recovery(&self) -> String {
        PastRecovery::latest(&self.cache.image())
            .map(|it| format!("{:016x}", it.id))
            .unwrap_or_default()
    }

    fn checked_path(&self) -> PathBuf {
        Path::new(self.cache.static_config().metadata_log_dir()).join(CHECKED_FILE)
    }

    fn has_stored(&self, state: &str) -> bool {
        files::read_text(&*self.disk, &self.checked_path())
            .is_ok_and(|it| it.unwrap_or_default() == state)
    }

    /// Returns `None` while a new leader's high watermark may be behind the previous leader's (KIP-207).
    fn leader_offsets(&self, status: &PartitionStatus) -> Option<PartitionOffsets> {
        let partition = self.partitions.get(status.name.topic_id, status.name.index.0)?;
        let leader_epoch = partition.leader_epoch();
        let described = partition.with_log(Some(leader_epoch), |log, offsets| {
            let copied_end = status.highest_remote.plus(1).max(offsets.log_start);
            let all = log.epochs();
            let first =
                all.partition_point(|entry| entry.start_offset <= copied_end).saturating_sub(1);
            let epochs = all.iter().skip(first.max(all.len().saturating_sub(EPOCHS_MAX)));
            (!offsets.is_young).then(|| PartitionOffsets {
                leader_epoch: leader_epoch.0,
                log_start: log.released_end().0,
                copied_end: copied_end.0,
                high_watermark: offsets.high_watermark.0,
                epochs: epochs.map(|entry| (entry.epoch.0, entry.start_offset.0)).collect(),
                described_ms: None,
            })
        });
        described.ok().flatten()
    }
}

pub(super) fn topics_of(image: &Image, config: &BrokerConfig) -> Topics {
    let none = Settings::new();
    let defaults: Settings = describe_topic(&none, config)
        .into_iter()
        .filter(|entry| INHERITED.contains(&entry.name.as_str()))
        .filter_map(|entry| Some((entry.name, entry.value?)))
        .collect();
    let topics = image.topics().filter(|topic| may_be_tiered(&topic.name)).filter_map(|topic| {
        let overrides = image.config(&ConfigResource::topic(&topic.name)).unwrap_or(&none);
        let is_own = RestoreState::read(overrides).is_none();
        is_own.then(|| (topic.id.to_string(), definition(topic, overrides, &defaults)))
    });
    // A restore may have created a deleted topic again.
    let deleted = RemoteTombstone::all(image).into_iter().filter(|(id, tombstone)| {
        *tombstone == RemoteTombstone::Deleted && image.topic_by_id(*id).is_none()
    });
    Topics {
        time_ms: 0,
        metadata_offset: image.provenance().offset.0,
        metadata_checksum: None,
        next_producer_id: image.producer_id_block().map_or(0, |block| block.next),
        topics: topics.collect(),
        deleted_topics: deleted.map(|(id, _)| id.to_string()).collect(),
        unconfirmed_topics: BTreeMap::new(),
        interval_ms: config.get(keys::REMOTE_LOG_MANAGER_TASK_INTERVAL_MS).try_into().ok(),
    }
}

fn definition(topic: &TopicImage, overrides: &Settings, defaults: &Settings) -> Topic {
    let (mut settings, mut inherited) = (overrides.clone(), defaults.clone());
    settings.retain(|name, _| is_portable(name));
    inherited.retain(|name, _| !overrides.contains_key(name));
    // During a reassignment, `replicas` has both the old and the new ones.
    let first = topic.partition(PartitionIndex(0));
    let replicas = first.map_or(1, |it| it.replicas.len().saturating_sub(it.removing.len()));
    Topic {
        name: topic.name.to_string(),
        partitions: i32::try_from(topic.partition_count()).unwrap_or(i32::MAX),
        replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
        leader_epoch: topic.partitions().map(|(_, it)| it.leader_epoch.0).max().unwrap_or(0),
        settings,
        inherited,
    }
}

/// Whether a setting is certainly no secret, and means the same in another cluster.
fn is_portable(name: &str) -> bool {
    Kind::Topic.find(name).is_some_and(|key| !key.sensitive())
        && name != RestoreState::KEY
        && !mirror::KEYS.contains(&name)
        && !name.ends_with(".throttled.replicas")
}
