//! Committed offsets: the store, which changes only in replay, and the shapes of its answers.

use std::borrow::Cow;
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

use crate::machine::{LogPosition, detach};
use crate::uncommitted::Uncommitted;

/// One committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Committed {
    pub(crate) offset: i64,
    /// -1: unknown.
    pub(crate) leader_epoch: i32,
    pub(crate) metadata: CommitMetadata,
    pub(crate) commit_timestamp: i64,
    /// Set only by commits of versions that carry a retention; -1: none.
    pub(crate) expire_timestamp: i64,
    /// Zero: unknown.
    pub(crate) topic_id: Uuid,
    /// Where its record stands in the log.
    pub(crate) at: Offset,
}

/// The metadata string of a committed offset. It is boxed, because it is empty for most offsets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CommitMetadata(Option<Box<ByteString>>);

/// The offsets of one group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct GroupOffsets {
    pub(crate) committed: BTreeMap<ByteString, BTreeMap<i32, Committed>>,
    /// Producers with an open transaction that commits here.
    pending: BTreeMap<ByteString, BTreeMap<i32, BTreeSet<ProducerId>>>,
}

/// The offsets of all groups of a shard.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Offsets {
    groups: BTreeMap<ByteString, GroupOffsets>,
    /// What each open transaction commits when it ends well.
    transactions: BTreeMap<ProducerId, BTreeMap<OffsetKey, Committed>>,
    /// The values that records above the high watermark replaced.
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
    /// As its record says.
    pub(crate) fn from_value(value: &OffsetCommitValue, at: Offset) -> Self {
        Self {
            offset: value.offset,
            leader_epoch: value.leader_epoch,
            metadata: CommitMetadata::new(&value.metadata),
            commit_timestamp: value.commit_timestamp,
            expire_timestamp: value.expire_timestamp,
            topic_id: value.topic_id,
            at,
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

    /// Whether an open transaction commits an offset for this partition.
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
    /// Every committed offset: group, topic, partition and offset.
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

    pub(crate) fn set_position(&mut self, position: LogPosition) {
        self.replaced.advance(position);
    }

    /// Whether all changes to a group's offsets are below the high watermark.
    pub(crate) fn is_replicated(&self, group: &ByteString) -> bool {
        self.replaced.newest_first().all(|(key, _)| key.group != *group)
    }

    /// A group's offsets at the log end.
    pub(crate) fn latest(&self, group: &str) -> Cow<'_, GroupOffsets> {
        self.group(group).map(Cow::Borrowed).unwrap_or_default()
    }

    /// A group's offsets at the high watermark.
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

    /// Every committed offset, in the order of groups, topics and partitions, from `first` on.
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

    /// All partitions that open transactions commit offsets for.
    pub(crate) fn pending(&self) -> BTreeSet<&OffsetKey> {
        self.transactions.values().flat_map(BTreeMap::keys).collect()
    }

    /// What open transactions commit for a partition.
    pub(crate) fn pending_of(&self, key: &OffsetKey) -> impl Iterator<Item = &Committed> {
        let group = self.groups.get(&key.group);
        let producers = group.and_then(|g| g.pending.get(&key.topic)?.get(&key.partition));
        let transactions = producers.into_iter().flatten().filter_map(|p| self.transactions.get(p));
        transactions.filter_map(move |transaction| transaction.get(key))
    }

    /// Whether an open transaction commits an offset for a partition.
    pub(crate) fn is_pending(&self, (group, topic, partition): KeyRef<'_>) -> bool {
        self.groups.get(group).is_some_and(|offsets| offsets.is_pending(topic, partition))
    }

    /// The offsets that a group has committed for a topic, if there are any. A change through this reference is not
    /// tracked until the high watermark passes it, so it is only for loading.
    pub(crate) fn loaded_topic(
        &mut self,
        key: &OffsetKey,
    ) -> Option<&mut BTreeMap<i32, Committed>> {
        self.groups.get_mut(&key.group)?.committed.get_mut(&key.topic)
    }

    /// A committed offset is in the log, perhaps as part of a transaction.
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

    /// A tombstone is in the log: offsets of open transactions before it are void too.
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

    /// The marker that ends a producer's transaction is in the log. Returns the groups it touched.
    pub(crate) fn end_transaction(
        &mut self,
        producer: ProducerId,
        commit: bool,
    ) -> BTreeSet<ByteString> {
        let mut touched = BTreeSet::new();
        for (key, committed) in self.transactions.remove(&producer).unwrap_or_default() {
            touched.insert(key.group.clone());
            self.unpend(&key, producer);
            // Compaction keeps the later record per key; so do we.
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
        let old = partitions.insert(key.partition, committed);
        self.replaced.push((key, old));
    }

    fn unpend(&mut self, key: &OffsetKey, producer: ProducerId) {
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

/// The answer to `request` with `code` for every partition.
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

/// The answer to `request` with `code` for every partition.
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
        map.remove(topic);
    }
    removed
}
