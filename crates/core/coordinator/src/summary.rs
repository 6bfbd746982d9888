//! Summaries of groups and their offsets, for metrics, the console and tiered storage.

use std::collections::BTreeMap;

use bytestring::ByteString;
use ottla_protocol::Uuid;
use ottla_protocol::ids::Timestamp;

use crate::membership::Membership;
use crate::shard::GroupCoordinatorShard;

/// A group's type, state, size and epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupSummary {
    /// The group id.
    pub id: ByteString,
    /// The group type: `classic`, `consumer`, `share` or `streams`.
    pub kind: &'static str,
    /// The group's state, as ListGroups reports it.
    pub state: &'static str,
    /// The number of members.
    pub members: usize,
    /// The generation or group epoch, which increases when members or subscriptions change.
    pub epoch: i32,
}

/// A group's committed offset for one partition, with its commit time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedAt {
    /// The topic name.
    pub topic: ByteString,
    /// The partition index.
    pub partition: i32,
    /// The next offset to read.
    pub offset: i64,
    /// The commit timestamp.
    pub at: Timestamp,
}

/// A committed offset whose record is below the high watermark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicatedOffset {
    /// The id of the topic at the time of the commit.
    pub topic_id: Uuid,
    /// The partition index.
    pub partition: i32,
    /// The next offset to read.
    pub offset: i64,
}

impl GroupCoordinatorShard {
    /// Returns the groups that follow `after`, each with its offsets ordered by topic id. Stops after the group
    /// with which it reaches `limit` offsets.
    #[must_use]
    pub fn replicated_offsets(
        &self,
        after: Option<&ByteString>,
        limit: usize,
    ) -> Vec<(ByteString, Vec<ReplicatedOffset>)> {
        let (mut groups, mut count) = (Vec::new(), 0);
        for id in self.offsets.group_ids(after) {
            let replicated = self.offsets.replicated(id);
            // A negative offset means that the group has none.
            let valid = replicated.committed.values().flatten().filter(|(_, it)| it.offset >= 0);
            let mut offsets: Vec<_> = valid
                .map(|(&partition, it)| ReplicatedOffset {
                    topic_id: it.topic_id,
                    partition,
                    offset: it.offset,
                })
                .collect();
            offsets.sort_by_key(|offset| offset.topic_id);
            count += offsets.len().max(1);
            groups.push((id.clone(), offsets));
            if count >= limit {
                break;
            }
        }
        groups
    }

    /// Summarizes all groups of the shard, ordered by type and id.
    pub fn summaries(&self) -> impl Iterator<Item = GroupSummary> {
        let of = |id: &ByteString, kind, state, (members, epoch)| GroupSummary {
            id: id.clone(),
            kind,
            state,
            members,
            epoch,
        };
        let classic = self.groups.values().map(move |group| {
            let counts = (group.members.len(), group.generation);
            of(&group.id, "classic", group.state.name(), counts)
        });
        let consumers = self.consumers.iter();
        let consumers =
            consumers.map(move |(id, g)| of(id, "consumer", g.state(), size_and_epoch(g)));
        let shares = self.shares.iter();
        let shares = shares.map(move |(id, g)| of(id, "share", g.state(), size_and_epoch(g)));
        let streams = self.streams.iter();
        let streams = streams.map(move |(id, g)| of(id, "streams", g.state(), size_and_epoch(g)));
        classic.chain(consumers).chain(shares).chain(streams)
    }

    /// Counts the shard's groups in each state.
    #[must_use]
    pub fn groups_by_state(&self) -> BTreeMap<&'static str, usize> {
        let mut counts = BTreeMap::new();
        for group in self.summaries() {
            *counts.entry(group.state).or_default() += 1;
        }
        counts
    }

    /// Returns the share partitions of all share groups, including those still being initialized.
    /// The share coordinator may have a start offset for each of them.
    pub fn share_partitions(&self) -> impl Iterator<Item = crate::ShareKey> {
        let groups = self.shares.keys().filter_map(|id| self.share_group_state(id).ok());
        groups.flat_map(|group| group.partitions)
    }

    /// Returns all committed offsets of `group`.
    #[must_use]
    pub fn committed_by(&self, group: &str) -> Vec<CommittedAt> {
        let topics = self.offsets.group(group).into_iter().flat_map(|offsets| &offsets.committed);
        let each = topics.flat_map(|(topic, partitions)| {
            partitions.iter().map(|(partition, committed)| CommittedAt {
                topic: topic.clone(),
                partition: *partition,
                offset: committed.offset,
                at: Timestamp(committed.commit_timestamp),
            })
        });
        each.collect()
    }
}

fn size_and_epoch(group: &impl Membership) -> (usize, i32) {
    (group.members().len(), group.epochs().group)
}
