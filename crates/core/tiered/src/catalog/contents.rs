//! The contents of one broker's catalog objects.
//!
//! An upload replaces an object, so it carries over the entries that the broker cannot describe at the moment.
//! An entry stays until another broker's object has a newer one, or its topic is deleted or no longer tiered.
//! The objects therefore hold at most one entry for each partition of the cluster.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_config::enables_tiering;
use ottla_protocol::ids::{BrokerId, Timestamp};

use super::source::{Description, Source};
use crate::layout::cluster::{Coordinator, Offsets, PartitionOffsets, Topics};

/// The most topics that are carried over although the metadata lacks them.
const UNKNOWN_TOPICS_MAX: usize = 1000;

/// A broker's objects, in upload order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Object {
    Topics,
    Offsets,
}

/// The intended contents of the catalog objects.
#[derive(Default)]
pub(super) struct Contents {
    topics: Topics,
    offsets: Offsets,
    /// The objects that differ from those in the store.
    changed: BTreeSet<Object>,
    /// The tiered topics of the previous process that the metadata has neither shown nor deleted. The metadata
    /// may be an older copy.
    unknown_topics: BTreeSet<String>,
    /// Whether the cluster has or had a tiered topic of its own.
    is_needed: bool,
    /// Whether the stored objects describe lost metadata, until the first merge.
    is_rolled_back: bool,
    last_successor: Option<BrokerId>,
}

impl Object {
    pub(super) fn name(self, broker: BrokerId) -> String {
        match self {
            Self::Topics => format!("topics-{broker}.json"),
            Self::Offsets => format!("offsets-{broker}.json"),
        }
    }
}

impl Contents {
    /// Starts from the objects in the store.
    pub(super) fn stored(
        topics: Option<Topics>,
        offsets: Option<Offsets>,
        is_rolled_back: bool,
    ) -> Self {
        let mut changed = BTreeSet::new();
        changed.extend(topics.is_none().then_some(Object::Topics));
        changed.extend(offsets.is_none().then_some(Object::Offsets));
        let is_needed = topics.is_some() || offsets.is_some();
        let (topics, offsets) = (topics.unwrap_or_default(), offsets.unwrap_or_default());
        let unknown_topics = tiered_ids(&topics);
        Self {
            topics,
            offsets,
            changed,
            unknown_topics,
            is_needed,
            is_rolled_back,
            last_successor: None,
        }
    }

    pub(super) fn merge(&mut self, current: Description, now: Timestamp) {
        self.merge_topics(current.topics);
        if std::mem::take(&mut self.is_rolled_back) {
            self.outdate_offsets();
            // The next process must not take a later change for a loss.
            self.mark_changed();
        }
        let tiered = tiered_ids(&self.topics);
        self.is_needed |= !tiered.is_empty() || !self.topics.deleted_topics.is_empty();
        self.merge_offsets(current.offsets, &tiered);
        self.offsets.time_ms = now.0;
    }

    /// Returns one of the other brokers that now lead what these offsets describe. They take turns.
    pub(super) fn next_successor(
        &mut self,
        source: &dyn Source,
        own: BrokerId,
    ) -> Option<BrokerId> {
        let mut leaders = source.leaders(&self.offsets);
        leaders.remove(&own);
        let next = leaders.iter().find(|leader| Some(**leader) > self.last_successor);
        self.last_successor = next.or(leaders.first()).copied();
        self.last_successor
    }

    /// Drops the entries for which another broker has stored a higher leader epoch. That alone causes no upload.
    pub(super) fn drop_superseded(&mut self, theirs: &Offsets) {
        self.offsets.partitions.retain(|topic, partitions| {
            let Some(theirs) = theirs.partitions.get(topic) else { return true };
            partitions.retain(|index, own| {
                theirs.get(index).is_none_or(|theirs| theirs.leader_epoch <= own.leader_epoch)
            });
            !partitions.is_empty()
        });
        self.offsets.coordinators.retain(|index, own| {
            theirs.coordinators.get(index).is_none_or(|it| it.leader_epoch <= own.leader_epoch)
        });
    }

    /// Serializes the first object that has changed.
    pub(super) fn next_upload(&mut self, now: Timestamp) -> Option<(Object, Bytes)> {
        if !self.is_needed {
            return None;
        }
        let object = *self.changed.first()?;
        self.topics.time_ms = now.0;
        let json = match object {
            Object::Topics => serde_json::to_vec(&self.topics),
            Object::Offsets => serde_json::to_vec(&self.offsets),
        };
        let Ok(json) = json else { unreachable!("all map keys are strings or integers") };
        Some((object, json.into()))
    }

    pub(super) fn on_uploaded(&mut self, object: Object) {
        self.changed.remove(&object);
    }

    pub(super) fn mark_changed(&mut self) {
        self.changed.extend([Object::Topics, Object::Offsets]);
    }

    pub(super) fn mark_offsets_changed(&mut self) {
        self.changed.insert(Object::Offsets);
    }

    /// Lets any new description replace those of a discarded history, which may have higher leader epochs.
    fn outdate_offsets(&mut self) {
        let known =
            self.offsets.partitions.iter_mut().filter(|(id, _)| !self.unknown_topics.contains(*id));
        for offsets in known.flat_map(|(_, partitions)| partitions.values_mut()) {
            (offsets.leader_epoch, offsets.epochs) = (-1, Vec::new());
        }
        self.offsets.coordinators.values_mut().for_each(|it| it.leader_epoch = -1);
    }

    fn merge_topics(&mut self, mut next: Topics) {
        self.unknown_topics = std::mem::take(&mut self.unknown_topics)
            .into_iter()
            .filter(|id| !next.topics.contains_key(id) && !next.deleted_topics.contains(id))
            .take(UNKNOWN_TOPICS_MAX)
            .collect();
        let carried = self.topics.topics.iter().filter(|(id, _)| self.unknown_topics.contains(*id));
        next.topics.extend(carried.map(|(id, topic)| (id.clone(), topic.clone())));
        next.next_producer_id = next.next_producer_id.max(self.topics.next_producer_id);
        // Adopt the time and the metadata position before the comparison, so that they alone cause no upload.
        (self.topics.time_ms, self.topics.metadata_offset) = (next.time_ms, next.metadata_offset);
        self.topics.metadata_checksum = next.metadata_checksum;
        if next != self.topics {
            self.topics = next;
            self.changed.insert(Object::Topics);
        }
    }

    fn merge_offsets(&mut self, mut next: Offsets, tiered: &BTreeSet<String>) {
        let retained = self.offsets.partitions.iter().filter(|(id, _)| tiered.contains(*id));
        for (topic, previous) in retained {
            let partitions = next.partitions.entry(topic.clone()).or_default();
            for (index, offsets) in previous {
                let described_ms = offsets.described_ms.or(Some(self.offsets.time_ms));
                partitions
                    .entry(*index)
                    .or_insert_with(|| PartitionOffsets { described_ms, ..offsets.clone() });
            }
        }
        for (index, previous) in &self.offsets.coordinators {
            let is_loaded = next.coordinators.contains_key(index);
            let empty = Coordinator { leader_epoch: previous.leader_epoch, ..Default::default() };
            // A loaded coordinator has described all topics that the metadata knows, so only the others carry over.
            let topics = if is_loaded { &self.unknown_topics } else { tiered };
            carry_groups(previous, next.coordinators.entry(*index).or_insert(empty), topics);
        }
        // The time alone must cause no upload.
        next.time_ms = self.offsets.time_ms;
        if next != self.offsets {
            self.offsets = next;
            self.changed.insert(Object::Offsets);
        }
    }
}

/// Copies the committed offsets for `topics`.
fn carry_groups(from: &Coordinator, to: &mut Coordinator, topics: &BTreeSet<String>) {
    for (group, committed) in &from.groups {
        for (topic, offsets) in committed.iter().filter(|(id, _)| topics.contains(*id)) {
            to.groups.entry(group.clone()).or_default().insert(topic.clone(), offsets.clone());
        }
    }
}

fn tiered_ids(topics: &Topics) -> BTreeSet<String> {
    let tiered = topics.topics.iter().filter(|(_, topic)| enables_tiering(&topic.settings));
    tiered.map(|(id, _)| id.clone()).collect()
}
