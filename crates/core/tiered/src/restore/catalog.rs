//! Merges the catalogs of all brokers and clusters into one description of each topic.

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::enables_tiering;
use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;

use super::inventory::{ClusterObject, Inventory, Kind, StoredTopic};
use crate::RemoteSegment;
use crate::layout::cluster::{
    Coordinator, Identity, Offsets, PartitionOffsets, Takeover, Topic, Topics,
};

/// How long after a copy a leader's description counts it: one second, and a margin for busy brokers and clocks.
const DESCRIPTION_LAG_MS: i64 = 3000;
/// The task interval of a release whose catalog does not state it.
const DEFAULT_INTERVAL_MS: u64 = 30_000;

/// How far a takeover advances the leader epochs. It exceeds the elections after the last upload, whose epochs
/// surviving clients remember.
pub const LEADER_EPOCH_MARGIN: i32 = 1000;

/// The newest statements of each cluster that has used the store.
#[derive(Debug, Default)]
pub struct Catalog {
    clusters: BTreeMap<Uuid, ClusterCatalog>,
}

/// A topic's status in the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicStatus {
    /// The topic exists and is tiered.
    Tiered,
    /// The topic exists without tiering.
    Untiered,
    /// The topic was deleted.
    Deleted,
    /// No catalog mentions the topic.
    Unknown,
}

/// All that the store holds about one topic id.
#[derive(Debug, Clone, Copy)]
pub struct TopicRecord<'a> {
    /// The topic's id.
    pub id: Uuid,
    /// The topic's name.
    pub name: &'a str,
    /// The topic's state in the cluster that owned it last.
    pub status: TopicStatus,
    /// That cluster's definition of the topic.
    pub definition: Option<&'a Topic>,
    /// The topic's objects.
    pub stored: Option<&'a StoredTopic>,
    owner: Option<&'a ClusterCatalog>,
    /// Whether any cluster is fenced for the topic.
    has_fence: bool,
    /// The highest leader epoch in any cluster's definition.
    leader_epoch_max: Option<i32>,
}

#[derive(Debug, Default)]
struct ClusterCatalog {
    store_id: Uuid,
    /// When each catalog object was written, by key.
    written_ms: BTreeMap<String, i64>,
    identity: Option<Identity>,
    topics: Topics,
    partitions: BTreeMap<String, BTreeMap<i32, Dated<PartitionOffsets>>>,
    coordinators: BTreeMap<i32, Dated<Coordinator>>,
}

#[derive(Debug)]
struct Dated<T> {
    leader_epoch: i32,
    time_ms: i64,
    value: T,
}

impl Catalog {
    /// Merges one object. The order of the objects does not matter.
    ///
    /// # Errors
    /// The object is corrupt.
    pub fn add(&mut self, object: &ClusterObject, json: &[u8]) -> Result<(), String> {
        let corrupt = |error| format!("{} is corrupt: {error}", object.key);
        let cluster = self.clusters.entry(object.store_id).or_default();
        cluster.store_id = object.store_id;
        match object.kind {
            Kind::Identity => {
                cluster.identity = Some(serde_json::from_slice(json).map_err(corrupt)?)
            }
            Kind::Offsets => {
                let offsets: Offsets = serde_json::from_slice(json).map_err(corrupt)?;
                cluster.written_ms.insert(object.key.clone(), offsets.time_ms);
                cluster.add_offsets(offsets);
            }
            Kind::Topics => {
                let topics: Topics = serde_json::from_slice(json).map_err(corrupt)?;
                cluster.written_ms.insert(object.key.clone(), topics.time_ms);
                let recency = |topics: &Topics| (topics.metadata_offset, topics.time_ms);
                if recency(&topics) >= recency(&cluster.topics) {
                    cluster.topics = topics;
                }
            }
        }
        Ok(())
    }

    /// Returns the readable identities with their store ids.
    pub fn identities(&self) -> impl Iterator<Item = (Uuid, &Identity)> {
        self.clusters.iter().filter_map(|(id, cluster)| Some((*id, cluster.identity.as_ref()?)))
    }

    /// Returns the name by which an operator selects a cluster: its cluster id or, if that is ambiguous, its store id.
    pub fn name_of(&self, store_id: Uuid) -> String {
        let own = self.identities().find(|(id, _)| *id == store_id).map(|(_, it)| &it.cluster_id);
        let is_unique = |name: &&String| {
            self.identities().filter(|(_, it)| it.cluster_id == **name).count() == 1
        };
        own.filter(is_unique).cloned().unwrap_or_else(|| store_id.to_string())
    }

    /// Whether `name` is a cluster's store id or cluster id.
    pub fn is_named(&self, store_id: Uuid, name: &str) -> bool {
        name == store_id.to_string()
            || self.identities().any(|(id, it)| id == store_id && it.cluster_id == name)
    }

    /// Whether a cluster has written its catalog after `earlier` was read.
    pub fn has_changed_since(&self, earlier: &Self, store_id: Uuid) -> bool {
        let [now, then] =
            [self, earlier].map(|it| it.clusters.get(&store_id).map(|it| &it.written_ms));
        now != then
    }

    /// Returns when a cluster's broker last wrote its catalog.
    pub fn written_ms(&self, store_id: Uuid, broker: BrokerId) -> Option<i64> {
        let written = &self.clusters.get(&store_id)?.written_ms;
        let suffix = format!("-{broker}.json");
        written.iter().filter(|(key, _)| key.ends_with(&suffix)).map(|(_, time_ms)| *time_ms).max()
    }

    /// Returns the store ids of the clusters that list a topic as existing, even if they have transferred it.
    pub fn clusters_with_topic(&self, topic_id: Uuid) -> impl Iterator<Item = Uuid> {
        let id = topic_id.to_string();
        let listing = self
            .clusters
            .iter()
            .filter(move |(_, cluster)| cluster.topics.topics.contains_key(&id));
        listing.map(|(store_id, _)| *store_id)
    }

    /// Whether another cluster has taken a topic over from the one with `store_id`.
    pub fn has_transferred(&self, store_id: Uuid, topic_id: Uuid) -> bool {
        self.clusters
            .get(&store_id)
            .is_some_and(|cluster| cluster.has_transferred(&topic_id.to_string()))
    }

    /// Returns the topics that have objects or a definition, by name.
    pub fn topics<'a>(&'a self, inventory: &'a Inventory) -> Vec<TopicRecord<'a>> {
        let defined = self.clusters.values().flat_map(|cluster| cluster.topics.topics.keys());
        let defined = defined.filter_map(|id| id.parse().ok());
        let ids: BTreeSet<Uuid> = defined.chain(inventory.topics.keys().copied()).collect();
        let mut topics: Vec<_> =
            ids.into_iter().filter_map(|id| self.topic(id, inventory)).collect();
        topics.sort_by_key(|topic| topic.name);
        topics
    }

    /// Returns one of [`Self::topics`].
    pub fn topic<'a>(&'a self, id: Uuid, inventory: &'a Inventory) -> Option<TopicRecord<'a>> {
        self.topic_without(None, id, inventory)
    }

    /// Returns a topic as the cluster describes it that owns it instead of, or beside, the one with `store_id`.
    pub fn rival<'a>(
        &'a self,
        store_id: Uuid,
        id: Uuid,
        inventory: &'a Inventory,
    ) -> Option<TopicRecord<'a>> {
        self.topic_without(Some(store_id), id, inventory).filter(|it| it.owner().is_some())
    }

    fn topic_without<'a>(
        &'a self,
        ignored: Option<Uuid>,
        id: Uuid,
        inventory: &'a Inventory,
    ) -> Option<TopicRecord<'a>> {
        let text = id.to_string();
        let has_fence = self.clusters.values().any(|cluster| cluster.has_transferred(&text));
        let mentioning =
            self.clusters.values().filter(|it| Some(it.store_id) != ignored && it.mentions(&text));
        let owner = mentioning.max_by_key(|cluster| {
            let epoch = cluster.topics.topics.get(&text).map(|topic| topic.leader_epoch);
            let takeover_number = cluster.takeover(&text).map(|takeover| takeover.number);
            let is_unfenced = !cluster.has_transferred(&text);
            (is_unfenced, takeover_number, epoch, cluster.topics.time_ms)
        });
        let definition = owner.and_then(|cluster| cluster.topics.topics.get(&text));
        let status = match definition {
            Some(topic) if enables_tiering(&topic.settings) => TopicStatus::Tiered,
            Some(_) => TopicStatus::Untiered,
            None if owner.is_some_and(|it| it.topics.deleted_topics.contains(&text)) => {
                TopicStatus::Deleted
            }
            None => TopicStatus::Unknown,
        };
        let stored = inventory.topics.get(&id);
        let defined = || self.clusters.values().filter_map(|it| it.topics.topics.get(&text));
        let leader_epoch_max = defined().map(|it| it.leader_epoch).max();
        let name = stored.map(|topic| &topic.name).or_else(|| Some(&defined().next()?.name))?;
        Some(TopicRecord {
            id,
            name,
            status,
            definition,
            stored,
            owner,
            has_fence,
            leader_epoch_max,
        })
    }
}

impl<'a> TopicRecord<'a> {
    /// Returns those of the topics of one name that may be its latest tiered incarnation.
    pub fn current(namesakes: &[Self]) -> Vec<Self> {
        let defined = namesakes.iter().filter(|topic| topic.status == TopicStatus::Tiered);
        let described_ms = defined.filter_map(Self::described_ms).max();
        let is_current = |topic: &&Self| match topic.status {
            TopicStatus::Tiered => true,
            TopicStatus::Untiered | TopicStatus::Deleted => false,
            // The topic may have been created again after the catalog was written.
            TopicStatus::Unknown => topic.stored.and_then(StoredTopic::modified_ms) > described_ms,
        };
        namesakes.iter().filter(is_current).copied().collect()
    }

    /// Returns the partition count. Without a definition, it is only a lower bound.
    pub fn partition_count(&self) -> i32 {
        let highest = self.stored.and_then(|topic| topic.partitions.keys().next_back());
        highest
            .map_or(1, |index| index + 1)
            .max(self.definition.map_or(0, |topic| topic.partitions))
    }

    /// Returns the value that a setting had, whether overridden or inherited.
    pub fn setting(&self, key: &str) -> Option<&'a str> {
        let topic = self.definition?;
        topic.settings.get(key).or_else(|| topic.inherited.get(key)).map(|value| value.trim())
    }

    /// Returns the time of the owner's latest description of the topic.
    pub fn described_ms(&self) -> Option<i64> {
        let partitions = self.partitions().into_iter().flat_map(BTreeMap::values);
        partitions.map(|dated| dated.time_ms).chain([self.owner?.topics.time_ms]).max()
    }

    /// Returns the first producer id that the owner had not allocated, or 0.
    pub fn next_producer_id(&self) -> i64 {
        self.owner.map_or(0, |cluster| cluster.topics.next_producer_id)
    }

    /// Returns the offsets that a partition's latest leader reported.
    pub fn offsets(&self, index: i32) -> Option<&'a PartitionOffsets> {
        self.partitions()?.get(&index).map(|dated| &dated.value)
    }

    /// Returns the time of [`Self::offsets`].
    pub fn offsets_ms(&self, index: i32) -> Option<i64> {
        self.partitions()?.get(&index).map(|dated| dated.time_ms)
    }

    /// Whether the leader kept uploading `segments` for longer than a running catalog takes to describe one. A
    /// single slow upload can make a current catalog look outdated.
    pub fn is_outdated<'b>(
        &self,
        index: i32,
        segments: impl Iterator<Item = &'b RemoteSegment>,
    ) -> bool {
        let uploads = segments.map(|it| it.event_time.0);
        let later: BTreeSet<_> = uploads.filter(|it| Some(*it) > self.offsets_ms(index)).collect();
        let span_ms =
            later.last().zip(later.first()).map_or(0, |(last, first)| last.abs_diff(*first));
        let interval_ms = self.interval_ms().unwrap_or(DEFAULT_INTERVAL_MS);
        span_ms > interval_ms.saturating_add(DESCRIPTION_LAG_MS.unsigned_abs()).saturating_mul(2)
    }

    /// Returns the store id of the cluster whose catalog describes the topic.
    pub fn describer(&self) -> Option<Uuid> {
        self.owner.map(|cluster| cluster.store_id)
    }

    /// Like [`Self::describer`], unless that cluster is fenced and its successor has written no catalog yet.
    pub fn owner(&self) -> Option<Uuid> {
        self.owner.filter(|it| !it.has_transferred(&self.id.to_string())).map(|it| it.store_id)
    }

    /// Returns the takeover that has fenced [`Self::describer`].
    pub fn takeover(&self) -> Option<&'a Takeover> {
        self.owner?.takeover(&self.id.to_string())
    }

    /// Returns how often the owner writes its catalog.
    pub fn interval_ms(&self) -> Option<u64> {
        self.owner?.topics.interval_ms
    }

    /// Whether the owner's catalog describes a log that cannot have the last record of `segment`.
    ///
    /// An idle cluster that takes a topic back writes no catalog, so only their epochs expose the segments that it
    /// gave up. That also flags an upload between a recovery and its first catalog, which the operator can choose.
    pub fn has_discarded(&self, segment: &RemoteSegment) -> bool {
        let epoch = segment.last_epoch().0;
        let upload_ms = segment.event_time.0;
        let is_defined_later = self.owner.is_some_and(|owner| upload_ms < owner.topics.time_ms);
        let exceeds_defined_epoch = self.definition.is_some_and(|topic| epoch > topic.leader_epoch);
        if is_defined_later && exceeds_defined_epoch {
            return true;
        }
        let later_leader = self.leader_of(segment).filter(|leader| upload_ms < leader.time_ms);
        if self.is_takeover_epoch(epoch) && (self.has_fence || later_leader.is_some()) {
            return true;
        }
        later_leader.is_some_and(|leader| contradicts_last_record(&leader.value, segment))
    }

    /// Whether `epoch` is so far above the definition's that it comes from a takeover, which was then undone.
    fn is_takeover_epoch(&self, epoch: i32) -> bool {
        let Some(topic) = self.definition else { return false };
        // A fenced cluster's successor has such epochs too, but an undone one has left its catalog.
        let may_be_undone =
            self.owner().is_some() || self.leader_epoch_max > Some(topic.leader_epoch);
        may_be_undone && epoch.saturating_sub(topic.leader_epoch) > LEADER_EPOCH_MARGIN / 2
    }

    /// Returns the latest leader's description of the segment's partition.
    fn leader_of(&self, segment: &RemoteSegment) -> Option<&'a Dated<PartitionOffsets>> {
        self.partitions()?.get(&segment.partition.index.0)
    }

    /// Returns those of a partition's `segments` that its leader did not count as copied after their upload began.
    /// A single one below the high watermark may be a copy that the leader had yet to confirm.
    pub fn unknown_to_leader<'b>(
        &self,
        segments: impl Iterator<Item = &'b RemoteSegment>,
    ) -> BTreeSet<Uuid> {
        let mut unknown = BTreeSet::new();
        let mut is_evident = false;
        for segment in segments.filter(|it| !self.has_discarded(it)) {
            if let Some(leader) = self.leader_of(segment)
                && segment.end.0 >= leader.value.copied_end
                && segment.last_epoch().0 <= leader.leader_epoch
                && segment.event_time.0.saturating_add(DESCRIPTION_LAG_MS) < leader.time_ms
            {
                is_evident |= segment.start.0 > leader.value.copied_end
                    || segment.end.0 >= leader.value.high_watermark;
                unknown.insert(segment.id);
            }
        }
        if is_evident { unknown } else { BTreeSet::new() }
    }

    /// Returns the last of a partition's `segments` in the history that was written most recently.
    pub fn latest<'b>(
        &self,
        segments: impl Iterator<Item = &'b RemoteSegment> + Clone,
    ) -> Option<&'b RemoteSegment> {
        let described_ms = self.described_ms();
        let unknown = self.unknown_to_leader(segments.clone());
        let candidates = segments
            .filter(|segment| !self.has_discarded(segment) && !unknown.contains(&segment.id));
        candidates.max_by_key(|segment| {
            // The last upload may repeat a lost segment, or precede the restore of another backup.
            let leader =
                self.offsets(segment.partition.index.0).filter(|log| !log.epochs.is_empty());
            let reaches_copied_end = leader.is_none_or(|log| segment.end.0 + 1 >= log.copied_end);
            let is_newer_than_catalog = Some(segment.event_time.0) > described_ms;
            let may_be_last = reaches_copied_end || is_newer_than_catalog;
            (may_be_last, segment.event_time, segment.end)
        })
    }

    /// Returns the committed offsets by group id and partition index.
    pub fn groups(&self) -> BTreeMap<&'a str, &'a BTreeMap<i32, i64>> {
        let id = self.id.to_string();
        let coordinators = self.owner.into_iter().flat_map(|cluster| cluster.coordinators.values());
        let groups = coordinators.flat_map(|dated| &dated.value.groups);
        groups.filter_map(|(group, topics)| Some((group.as_str(), topics.get(&id)?))).collect()
    }

    fn partitions(&self) -> Option<&'a BTreeMap<i32, Dated<PartitionOffsets>>> {
        self.owner?.partitions.get(&self.id.to_string())
    }
}

impl ClusterCatalog {
    fn add_offsets(&mut self, offsets: Offsets) {
        let time_ms = offsets.time_ms;
        for (topic_id, partitions) in offsets.partitions {
            let known = self.partitions.entry(topic_id).or_default();
            for (index, value) in partitions {
                let time_ms = value.described_ms.unwrap_or(time_ms);
                Dated { leader_epoch: value.leader_epoch, time_ms, value }.merge_into(known, index);
            }
        }
        for (index, value) in offsets.coordinators {
            Dated { leader_epoch: value.leader_epoch, time_ms, value }
                .merge_into(&mut self.coordinators, index);
        }
    }

    fn mentions(&self, topic_id: &str) -> bool {
        self.topics.topics.contains_key(topic_id)
            || self.topics.deleted_topics.contains(topic_id)
            || self.partitions.contains_key(topic_id)
    }

    /// Returns the takeover that has fenced this cluster, unless it was undone.
    fn takeover(&self, topic_id: &str) -> Option<&Takeover> {
        if !self.has_transferred(topic_id) {
            return None;
        }
        self.identity.as_ref()?.takeovers.get(topic_id)
    }

    fn has_transferred(&self, topic_id: &str) -> bool {
        self.identity
            .as_ref()
            .is_some_and(|identity| identity.transferred_topics.contains(topic_id))
    }
}

impl<T> Dated<T> {
    fn merge_into(self, known: &mut BTreeMap<i32, Self>, index: i32) {
        let recency = |dated: &Self| (dated.leader_epoch, dated.time_ms);
        if known.get(&index).is_none_or(|old| recency(old) < recency(&self)) {
            known.insert(index, self);
        }
    }
}

/// Whether a leader's `log` rules out the last record of `segment`. A higher epoch at an uncommitted offset does not.
fn contradicts_last_record(log: &PartitionOffsets, segment: &RemoteSegment) -> bool {
    let end = segment.end.0;
    let epoch = segment.last_epoch().0;
    let Some(&(epoch_in_log, _)) = log.epochs.iter().rfind(|(_, start)| *start <= end) else {
        // The segment ends below the log's first epoch, so its own epoch cannot be higher.
        return log.epochs.first().is_some_and(|(first, _)| epoch > *first);
    };
    let is_committed = end < log.high_watermark;
    epoch < epoch_in_log || (epoch > epoch_in_log && is_committed)
}
