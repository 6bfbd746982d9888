//! Groups at a glance, for metrics and for people.

use std::collections::BTreeMap;

use bytestring::ByteString;
use ottla_protocol::ids::Timestamp;

use crate::shard::GroupShard;

/// A group at a glance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupSummary {
    /// Its id.
    pub id: ByteString,
    /// classic, consumer, share or streams.
    pub kind: &'static str,
    /// The name of its state.
    pub state: &'static str,
    /// How many are in it.
    pub members: usize,
    /// Its generation or epoch: it grows when members come, go or change what they read.
    pub epoch: i32,
}

/// What a group has committed for a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedAt {
    /// The topic.
    pub topic: ByteString,
    /// The partition.
    pub partition: i32,
    /// The next offset to read.
    pub offset: i64,
    /// When that was committed.
    pub at: Timestamp,
}

impl GroupShard {
    /// All groups, kind by kind.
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
        let consumers = consumers.map(move |(id, g)| of(id, "consumer", g.state(), g.size()));
        let shares = self.shares.iter();
        let shares = shares.map(move |(id, g)| of(id, "share", g.state(), g.size()));
        let streams = self.streams.iter();
        let streams = streams.map(move |(id, g)| of(id, "streams", g.state(), g.size()));
        classic.chain(consumers).chain(shares).chain(streams)
    }

    /// How many groups there are, by the name of their state.
    #[must_use]
    pub fn groups_by_state(&self) -> BTreeMap<&'static str, usize> {
        let mut counts = BTreeMap::new();
        for group in self.summaries() {
            *counts.entry(group.state).or_default() += 1;
        }
        counts
    }

    /// The partitions for which the share groups may have a start offset.
    pub fn share_partitions(&self) -> impl Iterator<Item = crate::ShareKey> {
        let groups = self.shares.keys().filter_map(|id| self.look_at_share_group(id).ok());
        groups.flat_map(|group| group.partitions)
    }

    /// What one group has committed.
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
