//! The assignor of share groups, like Kafka's `SimpleAssignor`.
//!
//! Every subscribed partition gets at least one member, and every member gets at least one
//! partition. Members share partitions if that is necessary. If the members have the same
//! subscription, every shared partition gets the same number of members.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::Uuid;

use crate::consumer::{Assignor, MemberSpec, Partitions};

type PartitionId = (Uuid, i32);

/// Computes one target assignment per member, in the order of `members`. `partitions` has the
/// partitions to assign, whose state the share coordinator has initialized.
pub(crate) fn assign(members: &[MemberSpec<'_>], partitions: &Partitions) -> Vec<Partitions> {
    // First give each partition to one member. The uniform assignor takes partition counts, so it also assigns
    // uninitialized partitions, which are then removed.
    let counts =
        partitions.iter().filter_map(|(topic, indexes)| Some((*topic, indexes.last()? + 1)));
    let mut targets = Assignor::Uniform.assign(members, &counts.collect());
    for target in &mut targets {
        target.retain(|topic, indexes| {
            indexes.retain(|index| contains(partitions, (*topic, *index)));
            !indexes.is_empty()
        });
    }
    // A member without a partition shows that its topics have too few. Their subscribers share those topics.
    let idle = members.iter().zip(&targets).filter(|(_, target)| target.is_empty());
    let scarce_topics: BTreeSet<&Uuid> =
        idle.flat_map(|(member, _)| member.topics.iter()).collect();
    let scarce: Partitions = scarce_topics
        .into_iter()
        .filter_map(|topic| Some((*topic, partitions.get(topic)?.clone())))
        .collect();
    for (target, shared) in targets.iter_mut().zip(share(members, &scarce)) {
        target.retain(|topic, _| !scarce.contains_key(topic));
        target.extend(shared);
    }
    targets
}

/// Assigns `partitions` so that every subscriber gets at least one. A partition may go to several
/// members.
fn share(members: &[MemberSpec<'_>], partitions: &Partitions) -> Vec<Partitions> {
    let mut subscribers: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
    let mut previous: BTreeMap<PartitionId, Vec<usize>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        for topic in member.topics.iter().filter(|topic| partitions.contains_key(topic)) {
            subscribers.entry(*topic).or_default().push(index);
        }
        kept(member, partitions).for_each(|id| previous.entry(id).or_default().push(index));
    }
    let mut vacancies = Vacancies::new(members, &subscribers, partitions);
    let mut assigned = vec![BTreeSet::new(); members.len()];
    // Give each member one partition, first to those that can keep one from their previous assignment.
    for (member, own) in members.iter().zip(&mut assigned) {
        let open = kept(member, partitions).map(|id| (vacancies.open(id), id));
        own.extend(open.filter(|(open, _)| *open > 0).max().map(|(_, id)| vacancies.fill(id)));
    }
    for (member, own) in members.iter().zip(&mut assigned).filter(|(_, own)| own.is_empty()) {
        let best = member.topics.iter().filter_map(|topic| vacancies.most_open(*topic)).max();
        own.extend(best.map(|(_, id)| vacancies.fill(id)));
    }
    // Fill the remaining vacancies with the least loaded subscribers. A previous reader wins a tie.
    for (topic, subscribers) in subscribers {
        let load = |member: usize| Some((assigned.get(member)?.len(), member));
        let mut loads: BTreeSet<_> = subscribers.into_iter().filter_map(load).collect();
        for (id, open) in vacancies.open.range((topic, 0)..=(topic, i32::MAX)) {
            let previous = previous.get(id).map_or(&[][..], Vec::as_slice);
            let rank = |member: &usize| {
                let own = assigned.get(*member).filter(|own| !own.contains(id))?;
                Some((own.len(), previous.binary_search(member).is_err(), *member))
            };
            let lightest = loads.iter().filter_map(|(_, member)| rank(member)).take(*open);
            let candidates: BTreeSet<_> =
                lightest.chain(previous.iter().filter_map(rank)).collect();
            for (load, _, member) in candidates.into_iter().take(*open) {
                let Some(own) = assigned.get_mut(member) else { continue };
                own.insert(*id);
                loads.remove(&(load, member));
                loads.insert((load + 1, member));
            }
        }
    }
    let by_topic = |own: BTreeSet<PartitionId>| {
        let mut target = Partitions::new();
        for (topic, index) in own {
            target.entry(topic).or_default().insert(index);
        }
        target
    };
    assigned.into_iter().map(by_topic).collect()
}

/// How many more members each partition needs.
#[derive(Default)]
struct Vacancies {
    open: BTreeMap<PartitionId, usize>,
    /// The same entries as (topic, vacancies, partition index).
    by_topic: BTreeSet<(Uuid, usize, i32)>,
}

impl Vacancies {
    /// A partition needs `ceil(n / p)` members, where `n` is the number of its subscribers, and `p` is the
    /// smallest number of partitions that any of them subscribes to.
    fn new(
        members: &[MemberSpec<'_>],
        subscribers: &BTreeMap<Uuid, Vec<usize>>,
        partitions: &Partitions,
    ) -> Self {
        let size = |member: &MemberSpec<'_>| {
            member.topics.iter().filter_map(|topic| partitions.get(topic)).map(BTreeSet::len).sum()
        };
        let sizes: Vec<usize> = members.iter().map(size).collect();
        let mut vacancies = Self::default();
        for (topic, subscribers) in subscribers {
            let smallest =
                subscribers.iter().filter_map(|member| sizes.get(*member).copied()).min();
            let needed = subscribers.len().div_ceil(smallest.unwrap_or(0).max(1));
            for index in partitions.get(topic).into_iter().flatten() {
                vacancies.set((*topic, *index), needed);
            }
        }
        vacancies
    }

    fn open(&self, id: PartitionId) -> usize {
        self.open.get(&id).copied().unwrap_or(0)
    }

    /// Returns the topic's partition with the most vacancies, after their number.
    fn most_open(&self, topic: Uuid) -> Option<(usize, PartitionId)> {
        let mut all = self.by_topic.range((topic, 0, 0)..=(topic, usize::MAX, i32::MAX));
        all.next_back().map(|(_, open, index)| (*open, (topic, *index)))
    }

    /// Counts one more member for the partition, and returns the partition.
    fn fill(&mut self, id: PartitionId) -> PartitionId {
        self.set(id, self.open(id).saturating_sub(1));
        id
    }

    fn set(&mut self, (topic, index): PartitionId, open: usize) {
        if let Some(before) = self.open.insert((topic, index), open) {
            self.by_topic.remove(&(topic, before, index));
        }
        self.by_topic.insert((topic, open, index));
    }
}

/// Returns those of `partitions` that the member had and still subscribes to.
fn kept(member: &MemberSpec<'_>, partitions: &Partitions) -> impl Iterator<Item = PartitionId> {
    let topics = member.target.into_iter().flatten();
    let topics = topics.filter(|(topic, _)| member.topics.binary_search(topic).is_ok());
    let had = topics.flat_map(|(topic, indexes)| indexes.iter().map(|index| (*topic, *index)));
    had.filter(|id| contains(partitions, *id))
}

fn contains(partitions: &Partitions, (topic, index): PartitionId) -> bool {
    partitions.get(&topic).is_some_and(|indexes| indexes.contains(&index))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sharing_one_topic_moves_no_partition_of_another() {
        let [large, small] = [1, 2].map(Uuid::from_u128);
        let partitions = Partitions::from([(large, (0..60).collect()), (small, [0].into())]);
        let mut targets: Vec<Partitions> =
            (0..4).map(|n| [(large, (n * 15..n * 15 + 15).collect())].into()).collect();
        let id = "m".into();
        let spec = |(index, topic)| MemberSpec {
            id: &id,
            instance: None,
            topics: [topic].into(),
            target: targets.get(index),
        };
        let topics = [large, large, large, large, small, small];
        let assigned =
            assign(&topics.into_iter().enumerate().map(spec).collect::<Vec<_>>(), &partitions);
        targets.resize(6, [(small, [0].into())].into());
        assert_eq!(assigned, targets);
    }
}
