//! The partition assignors of the classic group protocol.

use std::collections::{BTreeMap, BTreeSet};

use crate::TopicPartition;

/// A value of `partition.assignment.strategy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assignor {
    /// Splits each topic into equal ranges.
    Range,
    /// Assigns the partitions of all topics in turn.
    RoundRobin,
    /// Balances the partitions. It preserves only those that members report as owned, which eager members do not.
    Sticky,
    /// Like `Sticky`, but moves a partition only after its owner has revoked it (KIP-429).
    CooperativeSticky,
}

/// A group member's subscription.
#[derive(Debug, Default)]
pub(super) struct Subscriber {
    pub(super) topics: BTreeSet<String>,
    pub(super) owned: Vec<TopicPartition>,
}

/// The partition count of each topic.
pub(super) type PartitionCounts = BTreeMap<String, usize>;
/// For each partition, the index of a member.
type Owners = BTreeMap<TopicPartition, usize>;

impl Assignor {
    /// The protocol name in JoinGroup.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
            Self::Sticky => "sticky",
            Self::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// Returns the partitions of each member, in the order of `members`.
    pub(super) fn assign(
        self,
        members: &[Subscriber],
        counts: &PartitionCounts,
    ) -> Vec<Vec<TopicPartition>> {
        let owned = members.iter().zip(0..);
        let owned = owned.flat_map(|(one, at)| one.owned.iter().map(move |p| (p.clone(), at)));
        let previous: Owners = owned.collect();
        let mut owners = match self {
            Self::Range => range(members, counts),
            Self::RoundRobin => round_robin(members, counts),
            Self::Sticky | Self::CooperativeSticky => sticky(members, counts, &previous),
        };
        if self == Self::CooperativeSticky {
            // A partition that moves gets no owner in this round, so that its previous owner revokes it first.
            owners.retain(|partition, at| previous.get(partition).is_none_or(|old| old == at));
        }
        let of = |at| owners.iter().filter(move |(_, owner)| **owner == at).map(|(p, _)| p.clone());
        (0..members.len()).map(|at| of(at).collect()).collect()
    }
}

fn subscribers(members: &[Subscriber], topic: &str) -> impl Iterator<Item = usize> {
    members.iter().zip(0..).filter(move |(one, _)| one.topics.contains(topic)).map(|(_, at)| at)
}

fn partitions((topic, count): (&String, &usize)) -> impl Iterator<Item = TopicPartition> {
    (0..).take(*count).map(move |index| TopicPartition::new(topic, index))
}

fn range(members: &[Subscriber], counts: &PartitionCounts) -> Owners {
    let mut owners = Owners::new();
    for (topic, count) in counts {
        let shares = subscribers(members, topic).count();
        // The first members get the remainder.
        let ranges = subscribers(members, topic).enumerate().flat_map(|(position, at)| {
            std::iter::repeat_n(at, count / shares + usize::from(position < count % shares))
        });
        owners.extend(partitions((topic, count)).zip(ranges));
    }
    owners
}

fn round_robin(members: &[Subscriber], counts: &PartitionCounts) -> Owners {
    let mut next = 0;
    let owner = |partition: TopicPartition| {
        // The first subscriber from `next` on, or else the first of all.
        let at = subscribers(members, &partition.topic).min_by_key(|at| (*at < next, *at))?;
        next = at + 1;
        Some((partition, at))
    };
    counts.iter().flat_map(partitions).filter_map(owner).collect()
}

fn sticky(members: &[Subscriber], counts: &PartitionCounts, previous: &Owners) -> Owners {
    // An owner is a member's index, or `None` for a partition that no subscriber owned before.
    let mut all: Vec<_> = counts.iter().flat_map(partitions).map(|p| (None, p)).collect();
    let mut loads: BTreeMap<Option<usize>, usize> = BTreeMap::new();
    for (owner, partition) in &mut all {
        let old = previous.get(partition).copied();
        *owner = subscribers(members, &partition.topic).find(|at| Some(*at) == old);
        *loads.entry(*owner).or_default() += 1;
    }
    // Place the unowned partitions first. Each later move reduces the imbalance, so the loop ends.
    all.sort();
    let mut has_moved = true;
    while std::mem::take(&mut has_moved) {
        for (owner, partition) in &mut all {
            let load = |at: &Option<usize>| loads.get(at).copied().unwrap_or(0);
            let least = subscribers(members, &partition.topic).map(Some).min_by_key(load);
            if let Some(least) = least.filter(|at| owner.is_none() || load(at) + 1 < load(owner)) {
                *loads.entry(*owner).or_default() -= 1;
                *loads.entry(least).or_default() += 1;
                (*owner, has_moved) = (least, true);
            }
        }
    }
    all.into_iter().filter_map(|(owner, partition)| Some((partition, owner?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(topics: &str) -> Subscriber {
        Subscriber { topics: topics.split(' ').map(str::to_owned).collect(), owned: Vec::new() }
    }

    /// Assigns `t` with 7 partitions and `u` with 2, and records the result as owned.
    fn rebalance(assignor: Assignor, members: &mut [Subscriber]) -> Vec<String> {
        let counts = BTreeMap::from([("t".to_owned(), 7), ("u".to_owned(), 2)]);
        let assigned = assignor.assign(members, &counts).into_iter().zip(members);
        let show = |(partitions, member): (_, &mut Subscriber)| {
            member.owned = partitions;
            member.owned.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        assigned.map(show).collect()
    }

    #[test]
    fn each_partition_goes_to_one_subscriber() {
        for (assignor, want) in [
            (Assignor::Range, ["t-0 t-1 t-2 u-0 u-1", "t-3 t-4", "t-5 t-6"]),
            (Assignor::RoundRobin, ["t-0 t-3 t-6 u-0 u-1", "t-1 t-4", "t-2 t-5"]),
            (Assignor::Sticky, ["t-6 u-0 u-1", "t-0 t-1 t-4", "t-2 t-3 t-5"]),
        ] {
            assert_eq!(rebalance(assignor, &mut ["t u", "t", "t"].map(member)), want);
        }
    }

    #[test]
    fn a_cooperative_rebalance_revokes_before_it_assigns() {
        let (assignor, mut members) = (Assignor::CooperativeSticky, ["t", "t"].map(member));
        rebalance(assignor, &mut members[..1]);
        assert_eq!(rebalance(assignor, &mut members), ["t-3 t-4 t-5 t-6", ""]);
        for _ in 0..2 {
            assert_eq!(rebalance(assignor, &mut members), ["t-3 t-4 t-5 t-6", "t-0 t-1 t-2"]);
        }
    }
}
