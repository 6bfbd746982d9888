//! Stores committed and pending transactional offsets, like Kafka's `OffsetMetadataManager`.
//!
//! The store changes only when a record or a transaction marker is replayed.

use std::borrow::Cow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytestring::ByteString;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Offset, ProducerId};
use ottla_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use ottla_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use ottla_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitValue, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
};

use crate::machine::{LogPosition, detach, remove_and_shrink};
use crate::mirrored_offsets::MIRRORED_TAG;
use crate::progress::Progress;
use crate::uncommitted::Uncommitted;

/// One committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Committed {
    pub(crate) offset: i64,
    /// The leader epoch of the last consumed record, or -1 if unknown.
    pub(crate) leader_epoch: i32,
    pub(crate) metadata: CommitMetadata,
    pub(crate) commit_timestamp: i64,
    /// The timestamp of the first commit in the latest run of commits with this offset. A stuck Java consumer repeats
    /// its commit. The value is not stored, so it may be later after a load from a compacted log.
    pub(crate) changed_timestamp: i64,
    /// How fast the offset advances. It is not stored either.
    pub(crate) progress: Progress,
    /// The expiry time derived from `retention_time_ms` (OffsetCommit v2 to v4), or -1 if unset.
    pub(crate) expire_timestamp: i64,
    /// The id of the topic at the time of the commit, or zero if unknown.
    pub(crate) topic_id: Uuid,
    /// Whether a mirror committed the offset, and so may replace it.
    pub(crate) is_mirrored: bool,
    /// The offset of the commit's record in `__consumer_offsets`.
    pub(crate) at: Offset,
}

/// The metadata string of a committed offset. Most offsets have no metadata, so the string is boxed
/// to keep those offsets small.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CommitMetadata(Option<Box<ByteString>>);

/// The offsets of one group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct GroupOffsets {
    pub(crate) committed: BTreeMap<ByteString, BTreeMap<i32, Committed>>,
    /// The producers that have a pending transactional offset, by topic and partition.
    pending: BTreeMap<ByteString, BTreeMap<i32, BTreeSet<ProducerId>>>,
}

/// The offsets of all groups of a shard.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Offsets {
    groups: BTreeMap<ByteString, GroupOffsets>,
    /// The pending offsets of each open transaction, which take effect if it commits.
    transactions: BTreeMap<ProducerId, BTreeMap<OffsetKey, Committed>>,
    /// The values that were overwritten or deleted by records above the high watermark. OffsetFetch
    /// uses them to return the offsets as of the high watermark.
    replaced: Uncommitted<(OffsetKey, Option<Committed>)>,
}

/// The key of a committed offset.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OffsetKey {
    pub(crate) group: ByteString,
    pub(crate) topic: ByteString,
    pub(crate) partition: i32,
}

/// A borrowed [`OffsetKey`]: group, topic and partition.
pub(crate) type KeyRef<'a> = (&'a ByteString, &'a ByteString, i32);

impl From<KeyRef<'_>> for OffsetKey {
    fn from((group, topic, partition): KeyRef<'_>) -> Self {
        Self { group: group.clone(), topic: topic.clone(), partition }
    }
}

impl Committed {
    /// Converts the value of an offset commit record. `at` is the record's own offset in
    /// `__consumer_offsets`.
    pub(crate) fn from_value(value: &OffsetCommitValue, at: Offset) -> Self {
        let fields = value.unknown_tagged_fields.as_slice();
        Self {
            offset: value.offset,
            leader_epoch: value.leader_epoch,
            metadata: CommitMetadata::new(&value.metadata),
            commit_timestamp: value.commit_timestamp,
            changed_timestamp: value.commit_timestamp,
            progress: Progress::default(),
            expire_timestamp: value.expire_timestamp,
            topic_id: value.topic_id,
            is_mirrored: fields.iter().any(|field| field.tag == MIRRORED_TAG),
            at,
        }
    }

    /// Stores this as a partition's offset, and returns the one that it replaces.
    pub(crate) fn store(
        mut self,
        partitions: &mut BTreeMap<i32, Self>,
        partition: i32,
    ) -> Option<Self> {
        match partitions.entry(partition) {
            Entry::Vacant(entry) => {
                entry.insert(self);
                None
            }
            Entry::Occupied(mut entry) => {
                self.follow(entry.get());
                Some(entry.insert(self))
            }
        }
    }

    fn follow(&mut self, before: &Self) {
        if self.offset == before.offset {
            self.changed_timestamp = before.changed_timestamp;
            self.progress = before.progress;
        } else {
            let elapsed_ms = self.commit_timestamp.saturating_sub(before.changed_timestamp);
            self.progress =
                before.progress.after(self.offset.saturating_sub(before.offset), elapsed_ms);
        }
    }
}

impl CommitMetadata {
    pub(crate) fn new(text: &ByteString) -> Self {
        Self((!text.is_empty()).then(|| Box::new(detach(text))))
    }

    pub(crate) fn text(&self) -> ByteString {
        self.0.as_deref().cloned().unwrap_or_default()
    }
}

impl GroupOffsets {
    pub(crate) fn get(&self, topic: &str, partition: i32) -> Option<&Committed> {
        self.committed.get(topic)?.get(&partition)
    }

    /// Whether the partition has a pending transactional offset.
    pub(crate) fn is_pending(&self, topic: &str, partition: i32) -> bool {
        self.pending.get(topic).is_some_and(|partitions| partitions.contains_key(&partition))
    }

    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Every partition with a committed or pending offset.
    pub(crate) fn partitions(&self) -> BTreeSet<(ByteString, i32)> {
        let of = |topic: &ByteString, partition: &i32| (topic.clone(), *partition);
        let committed = self.committed.iter().flat_map(|(t, ps)| ps.keys().map(move |p| of(t, p)));
        let pending = self.pending.iter().flat_map(|(t, ps)| ps.keys().map(move |p| of(t, p)));
        committed.chain(pending).collect()
    }
}

impl Offsets {
    /// Iterates over all committed offsets, as (group, topic, partition, offset).
    pub(crate) fn committed(&self) -> impl Iterator<Item = (&ByteString, &ByteString, i32, i64)> {
        self.groups.iter().flat_map(|(group, offsets)| {
            offsets.committed.iter().flat_map(move |(topic, partitions)| {
                let one = move |(partition, at): (&i32, &Committed)| {
                    (group, topic, *partition, at.offset)
                };
                partitions.iter().map(one)
            })
        })
    }

    pub(crate) fn group(&self, group: &str) -> Option<&GroupOffsets> {
        self.groups.get(group)
    }

    /// Iterates over the ids of the groups that follow `after`, in order.
    pub(crate) fn group_ids(
        &self,
        after: Option<&ByteString>,
    ) -> impl Iterator<Item = &ByteString> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.groups.range::<ByteString, _>((start, Bound::Unbounded)).map(|(id, _)| id)
    }

    pub(crate) fn set_position(&mut self, position: LogPosition) {
        self.replaced.advance(position);
    }

    /// Whether all changes to a group's offsets are below the high watermark.
    pub(crate) fn is_replicated(&self, group: &ByteString) -> bool {
        self.replaced.newest_first().all(|(key, _)| key.group != *group)
    }

    /// Returns a group's offsets, including changes whose records are not yet replicated.
    pub(crate) fn latest(&self, group: &str) -> Cow<'_, GroupOffsets> {
        self.group(group).map(Cow::Borrowed).unwrap_or_default()
    }

    /// Returns a group's offsets as of the high watermark of its `__consumer_offsets` partition.
    pub(crate) fn replicated(&self, group: &ByteString) -> Cow<'_, GroupOffsets> {
        let mut offsets = self.latest(group);
        for (key, old) in self.replaced.newest_first().filter(|(key, _)| key.group == *group) {
            let topics = &mut offsets.to_mut().committed;
            match old.clone() {
                Some(old) => {
                    topics.entry(key.topic.clone()).or_default().insert(key.partition, old)
                }
                None => remove_nested(topics, &key.topic, key.partition),
            };
        }
        offsets
    }

    /// Iterates over the committed offsets, sorted by group, topic and partition. The iteration
    /// starts at the key `first`, if one is given.
    pub(crate) fn committed_from<'a>(
        &'a self,
        first: Option<&'a OffsetKey>,
    ) -> impl Iterator<Item = (KeyRef<'a>, &'a Committed)> {
        let from = |name: Option<&'a ByteString>| {
            (name.map_or(Bound::Unbounded, Bound::Included), Bound::Unbounded)
        };
        let groups = self.groups.range::<ByteString, _>(from(first.map(|key| &key.group)));
        groups.flat_map(move |(group, offsets)| {
            let first = first.filter(|key| key.group == *group);
            let topics =
                offsets.committed.range::<ByteString, _>(from(first.map(|key| &key.topic)));
            topics.flat_map(move |(topic, partitions)| {
                let first =
                    first.filter(|key| key.topic == *topic).map_or(i32::MIN, |k| k.partition);
                partitions.range(first..).map(move |(partition, c)| ((group, topic, *partition), c))
            })
        })
    }

    /// Returns the keys of all pending transactional offsets.
    pub(crate) fn pending(&self) -> BTreeSet<&OffsetKey> {
        self.transactions.values().flat_map(BTreeMap::keys).collect()
    }

    /// Returns the pending offsets of `key`, one per open transaction.
    pub(crate) fn pending_of(&self, key: &OffsetKey) -> impl Iterator<Item = &Committed> {
        let group = self.groups.get(&key.group);
        let producers = group.and_then(|g| g.pending.get(&key.topic)?.get(&key.partition));
        let transactions = producers.into_iter().flatten().filter_map(|p| self.transactions.get(p));
        transactions.filter_map(move |transaction| transaction.get(key))
    }

    /// Whether the group has a pending transactional offset for the partition.
    pub(crate) fn is_pending(&self, (group, topic, partition): KeyRef<'_>) -> bool {
        self.groups.get(group).is_some_and(|offsets| offsets.is_pending(topic, partition))
    }

    /// Returns mutable access to a group's committed offsets for one topic. Use this only while
    /// loading, because OffsetFetch sees such changes even before they are below the high
    /// watermark.
    pub(crate) fn loaded_topic(
        &mut self,
        key: &OffsetKey,
    ) -> Option<&mut BTreeMap<i32, Committed>> {
        self.groups.get_mut(&key.group)?.committed.get_mut(&key.topic)
    }

    /// Replays an offset commit. With a producer id, the offset is pending until the transaction
    /// ends.
    pub(crate) fn put(&mut self, key: OffsetKey, committed: Committed, producer: ProducerId) {
        if producer == ProducerId::NONE {
            self.commit(key, committed);
            return;
        }
        let group = self.groups.entry(key.group.clone()).or_default();
        let partitions = group.pending.entry(key.topic.clone()).or_default();
        partitions.entry(key.partition).or_default().insert(producer);
        self.transactions.entry(producer).or_default().insert(key, committed);
    }

    /// Replays an offset tombstone, which also removes the key's pending transactional offsets.
    pub(crate) fn delete(&mut self, key: &OffsetKey) {
        let Some(group) = self.groups.get_mut(&key.group) else { return };
        let old = remove_nested(&mut group.committed, &key.topic, key.partition);
        self.replaced.push((key.clone(), old));
        let producers = remove_nested(&mut group.pending, &key.topic, key.partition);
        for producer in producers.into_iter().flatten() {
            if let Some(transaction) = self.transactions.get_mut(&producer) {
                transaction.remove(key);
                if transaction.is_empty() {
                    self.transactions.remove(&producer);
                }
            }
        }
        self.drop_if_unused(&key.group);
    }

    /// Replays a transaction marker: commits or drops the producer's pending offsets. Returns the
    /// affected groups.
    pub(crate) fn end_transaction(
        &mut self,
        producer: ProducerId,
        commit: bool,
    ) -> BTreeSet<ByteString> {
        let mut touched = BTreeSet::new();
        for (key, committed) in self.transactions.remove(&producer).unwrap_or_default() {
            touched.insert(key.group.clone());
            self.remove_pending(&key, producer);
            // If the partition already has a committed offset, the offset whose record is later in
            // the log wins. This matches log compaction, which also keeps the later record.
            let newer = self
                .groups
                .get(&key.group)
                .and_then(|group| group.get(&key.topic, key.partition))
                .is_none_or(|existing| existing.at < committed.at);
            let group = key.group.clone();
            if commit && newer {
                self.commit(key, committed);
            }
            self.drop_if_unused(&group);
        }
        touched
    }

    fn commit(&mut self, key: OffsetKey, committed: Committed) {
        let group = self.groups.entry(key.group.clone()).or_default();
        let partitions = group.committed.entry(key.topic.clone()).or_default();
        let old = committed.store(partitions, key.partition);
        self.replaced.push((key, old));
    }

    fn remove_pending(&mut self, key: &OffsetKey, producer: ProducerId) {
        let Some(group) = self.groups.get_mut(&key.group) else { return };
        let Some(partitions) = group.pending.get_mut(&key.topic) else { return };
        if let Some(producers) = partitions.get_mut(&key.partition) {
            producers.remove(&producer);
            if producers.is_empty() {
                remove_nested(&mut group.pending, &key.topic, key.partition);
            }
        }
    }

    fn drop_if_unused(&mut self, group: &str) {
        let unused = |g: &GroupOffsets| g.committed.is_empty() && g.pending.is_empty();
        if self.groups.get(group).is_some_and(unused) {
            self.groups.remove(group);
        }
    }
}

/// Builds an OffsetCommit response with the error `code` for every requested partition.
pub(crate) fn commit_response(request: &OffsetCommitRequest, code: i16) -> OffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| OffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .iter()
            .map(|p| OffsetCommitResponsePartition {
                partition_index: p.partition_index,
                error_code: code,
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    });
    OffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}

/// Builds a TxnOffsetCommit response with the error `code` for every requested partition.
pub(crate) fn txn_commit_response(
    request: &TxnOffsetCommitRequest,
    code: i16,
) -> TxnOffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| TxnOffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .iter()
            .map(|p| TxnOffsetCommitResponsePartition {
                partition_index: p.partition_index,
                error_code: code,
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}

fn remove_nested<V>(
    map: &mut BTreeMap<ByteString, BTreeMap<i32, V>>,
    topic: &str,
    partition: i32,
) -> Option<V> {
    let partitions = map.get_mut(topic)?;
    let removed = partitions.remove(&partition);
    if partitions.is_empty() {
        remove_and_shrink(map, topic);
    }
    removed
}
