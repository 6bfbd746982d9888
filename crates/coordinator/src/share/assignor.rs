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
    let counts =
        partitions.iter().filter_map(|(topic, indexes)| Some((*topic, indexes.last()? + 1)));
    let mut targets = Assignor::Uniform.assign(members, &counts.collect());
    for target in &mut targets {
        target.retain(|topic, indexes| {
            indexes.retain(|index| contains(partitions, (*topic, *index)));
            !indexes.is_empty()
        });
    }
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
    let mut vacancies = vacancies(members, partitions);
    let mut assigned: Vec<_> = members.iter().map(|member| (member, BTreeSet::new())).collect();
    // Give each member one partition. The first pass handles only the members that can keep a
    // partition from their previous assignment.
    for must_keep in [true, false] {
        for (member, own) in assigned.iter_mut().filter(|(_, own)| own.is_empty()) {
            let open = |id: &PartitionId| vacancies.get(id).copied().unwrap_or(0);
            let candidates = subscribed(member, partitions)
                .filter(|id| !must_keep || (had(member, *id) && open(id) > 0));
            if let Some(id) = candidates.max_by_key(open) {
                own.insert(id);
                vacancies.entry(id).and_modify(|open| *open = open.saturating_sub(1));
            }
        }
    }
    for (id, open) in vacancies.into_iter().filter(|(_, open)| *open > 0) {
        let mut candidates: Vec<_> = assigned
            .iter_mut()
            .filter(|(member, own)| subscribes(member, id.0) && !own.contains(&id))
            .collect();
        candidates.sort_by_cached_key(|(member, own)| (own.len(), !had(member, id)));
        for (_, own) in candidates.into_iter().take(open) {
            own.insert(id);
        }
    }
    let by_topic = |(_, own): (_, BTreeSet<PartitionId>)| {
        let mut target = Partitions::new();
        for (topic, index) in own {
            target.entry(topic).or_default().insert(index);
        }
        target
    };
    assigned.into_iter().map(by_topic).collect()
}

/// Returns how many members to assign to each partition. The number is `ceil(n / p)`, where `n` is
/// the number of the partition's subscribers, and `p` is the smallest number of partitions that any
/// of them subscribes to.
fn vacancies(members: &[MemberSpec<'_>], partitions: &Partitions) -> BTreeMap<PartitionId, usize> {
    let sizes: Vec<_> =
        members.iter().map(|member| (member, subscribed(member, partitions).count())).collect();
    let mut vacancies = BTreeMap::new();
    for (topic, indexes) in partitions {
        let sizes =
            sizes.iter().filter(|(member, _)| subscribes(member, *topic)).map(|(_, size)| *size);
        let needed = sizes.clone().count().div_ceil(sizes.min().unwrap_or(0).max(1));
        vacancies.extend(indexes.iter().map(|index| ((*topic, *index), needed)));
    }
    vacancies
}

fn subscribed(
    member: &MemberSpec<'_>,
    partitions: &Partitions,
) -> impl Iterator<Item = PartitionId> {
    let topics = member.topics.iter().filter_map(|topic| partitions.get_key_value(topic));
    topics.flat_map(|(topic, indexes)| indexes.iter().map(|index| (*topic, *index)))
}

fn subscribes(member: &MemberSpec<'_>, topic: Uuid) -> bool {
    member.topics.binary_search(&topic).is_ok()
}

fn had(member: &MemberSpec<'_>, id: PartitionId) -> bool {
    member.target.is_some_and(|target| contains(target, id))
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
