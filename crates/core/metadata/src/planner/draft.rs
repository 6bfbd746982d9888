//! A plan in the making: the target assignment, and the load that it puts on each broker.

use std::collections::{BTreeMap, BTreeSet};

use crate::planner::{Blocked, BrokerState, Change, Layout, Obstacle, Partition, Plan};

/// A partition of up to this size is small, and so is one below 1/`SMALL_DIVISOR` of the mean size.
const SMALL_BYTES: u64 = 64 << 10;
const SMALL_DIVISOR: u64 = 16;
/// A move leaves 1/`RESERVE_DIVISOR` of each disk free, or as much as the broker stores there if that is less.
const RESERVE_DIVISOR: u64 = 10;

/// Partitions are balanced in two classes. By bytes alone, one large partition would push thousands of empty
/// ones onto the same broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Class {
    /// Balanced by bytes.
    Large,
    /// Balanced by count.
    Small,
}

/// A partition of the layout, with the values that the planner derives for it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Item<'a> {
    pub(crate) partition: &'a Partition,
    /// The position in [`Layout::partitions`].
    pub(crate) position: usize,
    /// A number that stands for the topic's name.
    topic: usize,
    pub(crate) class: Class,
    /// The load of one replica within its class.
    pub(crate) weight: u64,
}

/// One broker's load under the target assignment.
#[derive(Debug, Default)]
struct Load {
    weights: BTreeMap<Class, u64>,
    bytes: u64,
    /// The bytes that the plan and ongoing reassignments copy to the broker. Removed replicas do not offset
    /// them: their files are deleted later.
    incoming_bytes: u64,
    leaders: usize,
    topic_replicas: BTreeMap<usize, usize>,
    topic_leaders: BTreeMap<usize, usize>,
}

#[derive(Debug)]
pub(crate) struct Draft<'a> {
    pub(crate) layout: &'a Layout,
    items: Vec<Item<'a>>,
    /// The target replicas, by position.
    targets: Vec<Vec<i32>>,
    loads: BTreeMap<i32, Load>,
    blocked: Vec<Blocked>,
}

impl<'a> Draft<'a> {
    pub(crate) fn new(layout: &'a Layout) -> Self {
        let total: u128 = layout.partitions.iter().map(|one| u128::from(one.bytes)).sum();
        let mean =
            u64::try_from(total / layout.partitions.len().max(1) as u128).unwrap_or(u64::MAX);
        let small_bytes = SMALL_BYTES.max(mean / SMALL_DIVISOR);
        let mut topics: BTreeMap<&str, usize> = BTreeMap::new();
        let item = |(position, partition): (usize, &'a Partition)| {
            let topic = *topics.entry(&partition.topic).or_insert(position);
            let (class, weight) = match partition.bytes {
                bytes if bytes > small_bytes => (Class::Large, bytes),
                _ => (Class::Small, 1),
            };
            Item { partition, position, topic, class, weight }
        };
        let items: Vec<_> = layout.partitions.iter().enumerate().map(item).collect();
        let targets = vec![Vec::new(); items.len()];
        let mut draft =
            Self { layout, items, targets, loads: BTreeMap::new(), blocked: Vec::new() };
        for item in draft.items() {
            draft.assign(item, item.partition.replicas.clone());
        }
        draft
    }

    /// All partitions, in the order of the layout.
    pub(crate) fn items(&self) -> Vec<Item<'a>> {
        self.items.clone()
    }

    /// The partitions that can be reassigned now.
    pub(crate) fn movable(&self) -> Vec<Item<'a>> {
        self.items.iter().copied().filter(|item| self.check_movable(*item).is_ok()).collect()
    }

    pub(crate) fn check_movable(&self, item: Item<'_>) -> Result<(), Obstacle> {
        let partition = item.partition;
        if partition.is_reassigning {
            return Err(Obstacle::Reassigning);
        }
        let has_source = partition.replicas.iter().any(|id| self.layout.is_in_sync(partition, *id));
        if has_source { Ok(()) } else { Err(Obstacle::Offline) }
    }

    /// The target replicas of a partition.
    pub(crate) fn replicas(&self, item: Item<'_>) -> &[i32] {
        self.targets.get(item.position).map_or(&[], Vec::as_slice)
    }

    /// The available brokers among `ids`.
    pub(crate) fn available(&self, ids: &BTreeSet<i32>) -> BTreeSet<i32> {
        ids.iter().copied().filter(|id| self.layout.state(*id) == BrokerState::Available).collect()
    }

    /// The total weight of the broker's replicas of one class.
    pub(crate) fn weight(&self, broker: i32, class: Class) -> u64 {
        self.loads.get(&broker).and_then(|load| load.weights.get(&class).copied()).unwrap_or(0)
    }

    /// The number of replicas of `item`'s topic on the broker.
    pub(crate) fn topic_replicas(&self, broker: i32, item: Item<'_>) -> usize {
        let load = self.loads.get(&broker);
        load.and_then(|load| load.topic_replicas.get(&item.topic).copied()).unwrap_or(0)
    }

    /// The number of partitions of `item`'s topic that prefer the broker as their leader.
    pub(crate) fn topic_leaders(&self, broker: i32, item: Item<'_>) -> usize {
        let load = self.loads.get(&broker);
        load.and_then(|load| load.topic_leaders.get(&item.topic).copied()).unwrap_or(0)
    }

    /// The number of partitions that prefer the broker as their leader.
    pub(crate) fn leaders(&self, broker: i32) -> usize {
        self.loads.get(&broker).map_or(0, |load| load.leaders)
    }

    /// Whether the broker has the disk space for a replica of `item`. The broker chooses the directory, so
    /// each one must have space for this replica and for an even share of all incoming ones.
    pub(crate) fn fits(&self, broker: i32, item: Item<'_>) -> bool {
        let disks = self.layout.brokers.get(&broker).map_or(&[][..], |broker| &broker.disks);
        let bytes = item.partition.bytes;
        let load = self.loads.get(&broker);
        let share = |of: Option<u64>| of.unwrap_or(0).saturating_add(bytes) / disks.len() as u64;
        disks.iter().all(|disk| {
            let incoming = bytes.max(share(load.map(|load| load.incoming_bytes)));
            let reserve =
                share(load.map(|load| load.bytes)).min(disk.total_bytes / RESERVE_DIVISOR);
            incoming.saturating_add(reserve) < disk.free_bytes
        })
    }

    /// Chooses the broker for one more replica of `item` beside `kept`: in the least used rack, then with the
    /// fewest replicas of the topic, then with the lowest load. `replicas` is the target replication factor.
    pub(crate) fn destination(
        &self,
        item: Item<'_>,
        kept: &[i32],
        candidates: &BTreeSet<i32>,
        replicas: usize,
    ) -> Result<i32, Obstacle> {
        let mut free = candidates.iter().copied().filter(|id| !kept.contains(id)).peekable();
        free.peek().ok_or(Obstacle::TooFewBrokers { replicas })?;
        let rank = |id: &i32| {
            // Topic counts would outweigh bytes for large partitions, so they only break ties there.
            let topic = self.topic_replicas(*id, item);
            let first = if item.class == Class::Small { topic } else { 0 };
            (self.layout.rack_mates(kept, None, *id), first, self.weight(*id, item.class), topic)
        };
        let best = free.filter(|id| self.fits(*id, item)).min_by_key(rank);
        best.ok_or(Obstacle::DiskSpace { bytes: item.partition.bytes })
    }

    /// Replaces the replica on `from` with one on `to`, at the same position.
    pub(crate) fn replace(&mut self, item: Item<'_>, from: i32, to: i32) {
        let replicas = self.replicas(item).iter().map(|id| if *id == from { to } else { *id });
        self.assign(item, replicas.collect());
    }

    /// Makes the replica on `leader` the preferred leader, and keeps the order of the others.
    pub(crate) fn prefer(&mut self, item: Item<'_>, leader: i32) {
        let mut replicas = self.replicas(item).to_vec();
        replicas.sort_by_key(|id| *id != leader);
        self.assign(item, replicas);
    }

    /// Sets the target replicas of a partition, and updates the brokers' loads.
    pub(crate) fn assign(&mut self, item: Item<'_>, replicas: Vec<i32>) {
        let Some(target) = self.targets.get_mut(item.position) else { return };
        let (partition, before) = (item.partition, std::mem::replace(target, replicas));
        for (ids, is_added) in [(&before, false), (&*target, true)] {
            for (at, id) in ids.iter().enumerate() {
                let is_copied = !partition.replicas.contains(id)
                    || (partition.is_reassigning && !partition.isr.contains(id));
                self.loads.entry(*id).or_default().count(item, at == 0, is_copied, is_added);
            }
        }
    }

    /// Reports that a partition cannot reach the goal, and restores its current assignment.
    pub(crate) fn block(&mut self, item: Item<'_>, obstacle: Obstacle) {
        let partition = item.partition;
        self.assign(item, partition.replicas.clone());
        let topic = partition.topic.clone();
        self.blocked.push(Blocked { topic, index: partition.index, obstacle });
    }

    pub(crate) fn finish(mut self) -> Plan {
        let racks =
            |ids: &[i32]| ids.iter().map(|id| self.layout.rack(*id)).collect::<BTreeSet<_>>().len();
        let changed = self.layout.partitions.iter().zip(self.targets);
        let changes = changed.filter(|(partition, to)| partition.replicas != *to);
        let changes = changes.map(|(partition, to)| Change {
            topic: partition.topic.clone(),
            index: partition.index,
            loses_rack: racks(&to) < racks(&partition.replicas).min(to.len()),
            from: partition.replicas.clone(),
            to,
            bytes: partition.bytes,
        });
        self.blocked.sort_by(|a, b| (&a.topic, a.index).cmp(&(&b.topic, b.index)));
        Plan { changes: changes.collect(), blocked: self.blocked }
    }
}

impl Load {
    /// Adds or subtracts one replica.
    fn count(&mut self, item: Item<'_>, is_leader: bool, is_copied: bool, is_added: bool) {
        let sum = |total: &mut u64, amount: u64| {
            *total =
                if is_added { total.saturating_add(amount) } else { total.saturating_sub(amount) };
        };
        let tally = |total: &mut usize| {
            *total = if is_added { *total + 1 } else { total.saturating_sub(1) };
        };
        sum(self.weights.entry(item.class).or_default(), item.weight);
        sum(&mut self.bytes, item.partition.bytes);
        tally(self.topic_replicas.entry(item.topic).or_default());
        if is_copied {
            sum(&mut self.incoming_bytes, item.partition.bytes);
        }
        if is_leader {
            tally(&mut self.leaders);
            tally(self.topic_leaders.entry(item.topic).or_default());
        }
    }
}
