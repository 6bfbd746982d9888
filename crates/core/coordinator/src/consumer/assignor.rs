//! The server-side assignors of consumer groups, like Kafka's `UniformAssignor` and
//! `RangeAssignor`. Each subscribed partition is assigned to exactly one of its subscribers.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytestring::ByteString;
use ottla_protocol::Uuid;

use super::Partitions;

/// The maximum number of passes in which the uniform assignor moves partitions to less loaded
/// members. One pass is enough if all members have the same subscription.
const PASSES_MAX: usize = 100;

/// Up to this many partitions, the uniform assignor spreads each topic over the members. That takes
/// 22 bytes per partition, and Kafka must fit a whole target assignment into one batch.
const SPREAD_PARTITIONS_MAX: usize = 10_000;

/// A server-side strategy for assigning partitions to the members of a consumer group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assignor {
    /// Balances partition counts across members, and keeps partitions with their owners if
    /// possible.
    Uniform,
    /// Gives each member a contiguous range of each topic, in the order of instance and member ids.
    Range,
}

impl Assignor {
    /// Looks up an assignor by its name or by Kafka's class name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        match name.rsplit('.').next()? {
            "uniform" | "UniformAssignor" => Some(Self::Uniform),
            "range" | "RangeAssignor" => Some(Self::Range),
            _ => None,
        }
    }

    /// The name by which members select the assignor (`group.remote.assignor`).
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Computes one target assignment per member, in the order of `members`. `topics` has the
    /// partition count of each topic.
    pub(crate) fn assign(
        self,
        members: &[MemberSpec<'_>],
        topics: &BTreeMap<Uuid, i32>,
    ) -> Vec<Partitions> {
        match self {
            Self::Uniform => uniform(members, topics),
            Self::Range => range(members, topics),
        }
    }
}

/// The assignor's input for one member: its subscription and previous target assignment.
pub(crate) struct MemberSpec<'a> {
    pub(crate) id: &'a ByteString,
    pub(crate) instance: Option<&'a ByteString>,
    /// The sorted ids of the subscribed topics. Members with equal subscriptions share one list.
    pub(crate) topics: Rc<[Uuid]>,
    /// The member's previous target assignment.
    pub(crate) target: Option<&'a Partitions>,
}

/// A set of members with the same subscription. Each entry is (number of assigned partitions,
/// member index), so the least loaded member sorts first.
type Loads = BTreeSet<(usize, usize)>;

struct Balance {
    /// The number of partitions assigned to each member, by member index.
    loads: Vec<usize>,
    /// The members of each distinct subscription.
    classes: Vec<Loads>,
    /// The index in `classes` of each member's subscription.
    class_of: Vec<usize>,
    /// Maps each topic to the distinct subscriptions that include the topic. A subscription is
    /// identified by its index in `classes`.
    subscribers: BTreeMap<Uuid, Vec<usize>>,
    /// The member index of each assigned partition's owner.
    owners: BTreeMap<(Uuid, i32), usize>,
    /// The topic that is being assigned, and the least loaded member of each of its subscriptions. A
    /// partition therefore costs no search through the subscriptions.
    topic: Option<Uuid>,
    candidates: Loads,
}

fn uniform(members: &[MemberSpec<'_>], topics: &BTreeMap<Uuid, i32>) -> Vec<Partitions> {
    let mut balance = Balance::new(members);
    for (index, member) in members.iter().enumerate() {
        for (topic, partitions) in member.target.into_iter().flatten() {
            let count = topics.get(topic).copied().unwrap_or(0);
            if member.topics.binary_search(topic).is_ok() {
                for partition in partitions.range(..count) {
                    balance.assign((*topic, *partition), index);
                }
            }
        }
    }
    for (topic, count) in topics {
        for partition in 0..*count {
            let key = (*topic, partition);
            if !balance.owners.contains_key(&key)
                && let Some((_, least_loaded)) = balance.least_loaded(*topic)
            {
                balance.assign(key, least_loaded);
            }
        }
    }
    // The quota is the average number of partitions per member, rounded down. First take partitions
    // only from members above the quota. A member that dropped below the quota would later need
    // partitions from other members, which would cause needless moves.
    let quota = balance.owners.len() / members.len().max(1);
    balance.even_out(quota + 1);
    balance.even_out(quota);
    for _ in 0..PASSES_MAX {
        if !balance.even_out(0) {
            break;
        }
    }
    if balance.owners.len() > SPREAD_PARTITIONS_MAX {
        balance.group_moves_by_topic(members);
    }
    let mut targets = vec![Partitions::new(); members.len()];
    for ((topic, partition), owner) in balance.owners {
        if let Some(target) = targets.get_mut(owner) {
            target.entry(topic).or_default().insert(partition);
        }
    }
    targets
}

impl Balance {
    /// Exchanges the moved partitions between members with the same subscription, so that each gets a
    /// run of consecutive ones. The loads stay the same.
    fn group_moves_by_topic(&mut self, members: &[MemberSpec<'_>]) {
        let mut moved: BTreeMap<_, Vec<&mut usize>> = BTreeMap::new();
        for ((topic, partition), owner) in &mut self.owners {
            let before = members.get(*owner).and_then(|member| member.target?.get(topic));
            if !before.is_some_and(|partitions| partitions.contains(partition)) {
                moved.entry(self.class_of.get(*owner)).or_default().push(owner);
            }
        }
        for slots in moved.into_values() {
            let mut owners: Vec<usize> = slots.iter().map(|owner| **owner).collect();
            owners.sort_unstable();
            slots.into_iter().zip(owners).for_each(|(slot, owner)| *slot = owner);
        }
    }

    fn new(members: &[MemberSpec<'_>]) -> Self {
        let mut classes: Vec<Loads> = Vec::new();
        let mut by_topics: BTreeMap<&[Uuid], usize> = BTreeMap::new();
        let mut class_of = Vec::with_capacity(members.len());
        for (index, member) in members.iter().enumerate() {
            let class = *by_topics.entry(&member.topics).or_insert_with(|| {
                classes.push(Loads::new());
                classes.len() - 1
            });
            class_of.push(class);
            if let Some(loads) = classes.get_mut(class) {
                loads.insert((0, index));
            }
        }
        let mut subscribers: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
        for (topics, class) in by_topics {
            topics.iter().for_each(|topic| subscribers.entry(*topic).or_default().push(class));
        }
        Self {
            loads: vec![0; members.len()],
            classes,
            class_of,
            subscribers,
            owners: BTreeMap::new(),
            topic: None,
            candidates: Loads::new(),
        }
    }

    /// Finds the subscriber of `topic` with the fewest assigned partitions. Returns its number of
    /// partitions and its member index.
    fn least_loaded(&mut self, topic: Uuid) -> Option<(usize, usize)> {
        if self.topic.replace(topic) != Some(topic) {
            let classes = self.subscribers.get(&topic).into_iter().flatten();
            self.candidates =
                classes.filter_map(|class| self.classes.get(*class)?.first().copied()).collect();
        }
        self.candidates.first().copied()
    }

    fn load(&self, member: usize) -> usize {
        self.loads.get(member).copied().unwrap_or(0)
    }

    fn assign(&mut self, key: (Uuid, i32), member: usize) {
        if let Some(owner) = self.owners.insert(key, member) {
            self.set_load(owner, self.load(owner).saturating_sub(1));
        }
        self.set_load(member, self.load(member) + 1);
    }

    fn set_load(&mut self, member: usize, load: usize) {
        let class = self.class_of.get(member).and_then(|class| self.classes.get_mut(*class));
        let (Some(loads), Some(slot)) = (class, self.loads.get_mut(member)) else { return };
        // If the member's subscription includes `self.topic`, its entry in `candidates` must follow the change.
        let is_subscribed = loads.first().is_some_and(|first| self.candidates.remove(first));
        loads.remove(&(*slot, member));
        loads.insert((load, member));
        if is_subscribed {
            self.candidates.extend(loads.first());
        }
        *slot = load;
    }

    /// Makes one balancing pass over all partitions, in reverse order. A partition moves to its
    /// least loaded subscriber if its owner has more than `keep` partitions, and at least two more
    /// than that subscriber. Returns whether any partition moved.
    fn even_out(&mut self, keep: usize) -> bool {
        let keys: Vec<(Uuid, i32)> = self.owners.keys().rev().copied().collect();
        let mut moved = false;
        for key in keys {
            let Some(owner) = self.owners.get(&key).copied() else { continue };
            if let Some((load, least_loaded)) = self.least_loaded(key.0)
                && keep.max(load + 1) < self.load(owner)
            {
                self.assign(key, least_loaded);
                moved = true;
            }
        }
        moved
    }
}

fn range(members: &[MemberSpec<'_>], topics: &BTreeMap<Uuid, i32>) -> Vec<Partitions> {
    let mut order: Vec<usize> = (0..members.len()).collect();
    // Sort static members first, by instance id. A static member then keeps its partitions when it
    // restarts with a new member id.
    order.sort_by_key(|index| {
        members.get(*index).map(|member| (member.instance.is_none(), member.instance, member.id))
    });
    let mut subscribers: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
    for index in order {
        for topic in members.get(index).map(|member| &*member.topics).unwrap_or_default() {
            subscribers.entry(*topic).or_default().push(index);
        }
    }
    let mut targets = vec![Partitions::new(); members.len()];
    for (topic, subscribers) in subscribers {
        let count = topics.get(&topic).copied().and_then(|n| usize::try_from(n).ok()).unwrap_or(0);
        let (each, extra) = (count / subscribers.len(), count % subscribers.len());
        let mut partitions = 0_i32..;
        for (place, member) in subscribers.into_iter().enumerate() {
            let share = each + usize::from(place < extra);
            let range: BTreeSet<i32> = partitions.by_ref().take(share).collect();
            if share > 0
                && let Some(target) = targets.get_mut(member)
            {
                target.insert(topic, range);
            }
        }
    }
    targets
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::share::assignor::assign as assign_shared;

    fn check(how: Assignor, subscriptions: &[&[u128]], counts: &[(u128, i32)]) -> Vec<usize> {
        let ids: Vec<ByteString> =
            (0..subscriptions.len()).map(|n| format!("m{n}").into()).collect();
        let lists: Vec<Rc<[Uuid]>> = subscriptions
            .iter()
            .map(|topics| topics.iter().copied().map(Uuid::from_u128).collect())
            .collect();
        let topics: BTreeMap<Uuid, i32> =
            counts.iter().map(|(id, count)| (Uuid::from_u128(*id), *count)).collect();
        let subscribers = |targets: Option<&'_ [Partitions]>| -> Vec<Partitions> {
            let subscribers: Vec<MemberSpec<'_>> = ids
                .iter()
                .zip(&lists)
                .enumerate()
                .map(|(n, (id, list))| MemberSpec {
                    id,
                    instance: None,
                    topics: Rc::clone(list),
                    target: targets.and_then(|targets| targets.get(n)),
                })
                .collect();
            how.assign(&subscribers, &topics)
        };
        let targets = subscribers(None);
        let mut seen = BTreeSet::new();
        for (target, list) in targets.iter().zip(&lists) {
            for (topic, partitions) in target {
                assert!(list.contains(topic), "a topic that the member does not read");
                assert!(partitions.iter().all(|p| seen.insert((*topic, *p))), "given twice");
            }
        }
        let read = topics.iter().filter(|(topic, _)| lists.iter().any(|list| list.contains(topic)));
        assert_eq!(seen.len(), read.map(|(_, count)| *count as usize).sum::<usize>());
        assert_eq!(subscribers(Some(&targets)), targets, "nothing moves without a reason");
        targets.iter().map(|target| target.values().map(BTreeSet::len).sum()).collect()
    }

    #[test]
    fn every_partition_has_one_owner_and_assignments_are_sticky() {
        let uniform = |s: &[&[u128]], c: &[(u128, i32)]| check(Assignor::Uniform, s, c);
        assert_eq!(uniform(&[&[1], &[1], &[1]], &[(1, 7)]), [3, 2, 2]);
        assert_eq!(uniform(&[&[1, 2], &[1, 2]], &[(1, 3), (2, 3)]), [3, 3]);
        assert_eq!(uniform(&[&[1], &[1, 2], &[2]], &[(1, 4), (2, 2)]), [2, 2, 2]);
        assert_eq!(uniform(&[&[], &[3]], &[(1, 4)]), [0, 0]);
        assert_eq!(check(Assignor::Range, &[&[1, 2], &[1, 2]], &[(1, 3), (2, 3)]), [4, 2]);
        assert_eq!(check(Assignor::Range, &[&[1], &[1], &[1]], &[(1, 2)]), [1, 1, 0]);
    }

    /// Adds 20 members with the same subscription, one at a time. Returns the group's target
    /// assignment after each join.
    fn grow(assign: impl Fn(&[MemberSpec<'_>]) -> Vec<Partitions>) -> Vec<Vec<BTreeSet<i32>>> {
        let (id, mut targets) = (ByteString::new(), Vec::new());
        let join = |count| {
            let spec = |index| MemberSpec {
                id: &id,
                instance: None,
                topics: Rc::new([Uuid::ZERO]),
                target: targets.get(index),
            };
            targets = assign(&(0..count).map(spec).collect::<Vec<_>>());
            targets.iter().map(|target| target.values().flatten().copied().collect()).collect()
        };
        (1..=20).map(join).collect()
    }

    #[test]
    fn a_join_moves_only_the_partitions_that_the_new_member_needs() {
        for count in 1..70 {
            for step in grow(|members| uniform(members, &[(Uuid::ZERO, count)].into())).windows(2) {
                let moved = step[0].iter().zip(&step[1]).flat_map(|(old, new)| old.difference(new));
                assert_eq!(moved.count(), count as usize / step[1].len(), "{step:?}");
            }
        }
    }

    #[test]
    fn share_members_keep_a_partition_and_all_partitions_have_equally_many() {
        for count in 1..12 {
            let partitions = [(Uuid::ZERO, (0..count).collect())].into();
            for step in grow(|members| assign_shared(members, &partitions)).windows(2) {
                for partition in 0..count {
                    let members = step[1].iter().filter(|target| target.contains(&partition));
                    assert_eq!(members.count(), step[1].len().div_ceil(count as usize), "{step:?}");
                }
                assert!(step[1].iter().all(|target| !target.is_empty()), "{step:?}");
                assert!(
                    step[0].iter().zip(&step[1]).all(|(old, new)| !old.is_disjoint(new)),
                    "{step:?}"
                );
            }
        }
    }

    #[test]
    fn random_subscriptions_are_covered_and_even() {
        let mut seed = 1_u64;
        let mut random = |below: u64| {
            seed = seed
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) % below
        };
        for _ in 0..300 {
            let counts: Vec<(u128, i32)> = (0..5).map(|t| (t, random(9) as i32)).collect();
            let members = 1 + random(6);
            let lists: Vec<Vec<u128>> =
                (0..members).map(|_| (0..5).filter(|_| random(2) == 0).collect()).collect();
            let lists: Vec<&[u128]> = lists.iter().map(Vec::as_slice).collect();
            check(Assignor::Uniform, &lists, &counts);
            check(Assignor::Range, &lists, &counts);
            let all: Vec<&[u128]> = lists.iter().map(|_| &[0, 1, 2, 3, 4][..]).collect();
            let loads = check(Assignor::Uniform, &all, &counts);
            assert!(
                loads.iter().max()
                    <= loads.iter().min().map(|least_loaded| least_loaded + 1).as_ref()
            );
        }
    }

    /// Adds and removes members and partitions at random. Calls `check` with the members, who have their
    /// previous assignment, and the partition counts. It returns the new assignment.
    fn churn(
        is_mixed: bool,
        check: impl Fn(&[MemberSpec<'_>], &BTreeMap<Uuid, i32>) -> Vec<Partitions>,
    ) {
        for seed in 0..200 {
            let (mut rng, id) =
                (ottla_testkit::Rng::new(seed), ByteString::from(format!("seed {seed}")));
            let mut topics: BTreeMap<_, _> = (0..=seed % 4)
                .map(|n| (Uuid::from_u128(n.into()), 1 + rng.below(1 + seed / 5) as i32))
                .collect();
            let mut members: Vec<(Rc<[Uuid]>, Partitions)> = Vec::new();
            for _ in 0..15 {
                members.retain(|_| rng.below(8) > 0);
                for _ in 0..rng.below(6).max(members.is_empty().into()) {
                    let list =
                        topics.keys().copied().filter(|_| !is_mixed || rng.below(2) == 0).collect();
                    members.insert(
                        rng.below(members.len() as u64 + 1) as usize,
                        (list, Partitions::new()),
                    );
                }
                topics.values_mut().for_each(|count| *count += i32::from(rng.below(8) == 0));
                let specs = members.iter().map(|(list, target)| MemberSpec {
                    id: &id,
                    instance: None,
                    topics: Rc::clone(list),
                    target: Some(target),
                });
                let targets = check(&specs.collect::<Vec<_>>(), &topics);
                members.iter_mut().zip(targets).for_each(|(member, target)| member.1 = target);
            }
        }
    }

    fn flat(target: &Partitions) -> BTreeSet<(Uuid, i32)> {
        target.iter().flat_map(|(topic, all)| all.iter().map(|p| (*topic, *p))).collect()
    }

    #[test]
    fn equal_subscriptions_are_balanced_with_the_fewest_possible_moves() {
        churn(false, |members, topics| {
            let (targets, total) =
                (uniform(members, topics), topics.values().sum::<i32>() as usize);
            let (quota, extras, seed) =
                (total / members.len(), total % members.len(), members[0].id);
            assert!(
                targets.iter().all(|target| (quota..=quota + 1).contains(&flat(target).len())),
                "{seed}"
            );
            let before: Vec<_> =
                members.iter().map(|member| flat(member.target.unwrap())).collect();
            let kept: usize =
                before.iter().zip(&targets).map(|(old, new)| (old & &flat(new)).len()).sum();
            let above = before.iter().filter(|old| old.len() > quota).count();
            let possible =
                before.iter().map(|old| old.len().min(quota)).sum::<usize>() + above.min(extras);
            assert_eq!(kept, possible, "{seed}");
            targets
        });
    }

    #[test]
    fn no_member_keeps_a_partition_from_a_subscriber_with_two_fewer() {
        churn(true, |members, topics| {
            let targets = uniform(members, topics);
            for (member, own) in members.iter().zip(&targets) {
                let rivals = targets
                    .iter()
                    .filter(|other| member.topics.iter().any(|topic| other.contains_key(topic)));
                assert!(
                    rivals.map(|other| flat(other).len()).max() <= Some(flat(own).len() + 1),
                    "{}",
                    member.id
                );
            }
            targets
        });
    }

    #[test]
    fn share_assignments_cover_all_members_and_partitions() {
        for is_mixed in [false, true] {
            churn(is_mixed, |members, topics| {
                let read =
                    topics.iter().filter(|(id, _)| members.iter().any(|m| m.topics.contains(id)));
                let partitions = read.map(|(id, count)| (*id, (0..*count).collect())).collect();
                let (targets, seed) = (assign_shared(members, &partitions), members[0].id);
                assert_eq!(
                    targets.iter().flat_map(flat).collect::<BTreeSet<_>>(),
                    flat(&partitions),
                    "{seed}"
                );
                for (member, target) in members.iter().zip(&targets) {
                    assert_eq!(target.is_empty(), member.topics.is_empty(), "{seed}");
                    assert!(target.keys().all(|topic| member.topics.contains(topic)), "{seed}");
                }
                let loads = || targets.iter().map(|target| flat(target).len());
                assert!(is_mixed || loads().max().unwrap() <= loads().min().unwrap() + 1, "{seed}");
                targets
            });
        }
    }

    #[test]
    fn members_of_a_large_group_get_few_topics() {
        let topics: BTreeMap<Uuid, i32> = (0..300).map(|n| (Uuid::from_u128(n), 50)).collect();
        let id = ByteString::new();
        let list: Rc<[Uuid]> = topics.keys().copied().collect();
        let spec =
            |_| MemberSpec { id: &id, instance: None, topics: Rc::clone(&list), target: None };
        let members: Vec<_> = (0..60).map(spec).collect();
        assert!(uniform(&members, &topics).iter().all(|target| target.len() <= 6));
    }
}
