//! Plans the replica moves that drain a broker or balance the cluster. A plan depends only on the current
//! layout, so no state has to survive an interrupted step or a failed broker.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::TopicPartition;

/// The allowed difference between the highest and lowest broker load, as a fraction of the average load.
const TOLERANCE: f64 = 0.1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Placement {
    /// Broker IDs, the preferred leader first.
    pub(super) replicas: Vec<i32>,
    /// The size of one replica.
    pub(super) bytes: u64,
}

/// The running brokers and the placement of all partitions.
#[derive(Debug, Clone, Default)]
pub(super) struct Layout {
    /// The rack of each broker.
    pub(super) brokers: BTreeMap<i32, Option<String>>,
    pub(super) partitions: BTreeMap<TopicPartition, Placement>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Move {
    pub(super) partition: TopicPartition,
    pub(super) from: i32,
    pub(super) to: i32,
    pub(super) bytes: u64,
}

impl Layout {
    /// The total [`weight`] of the replicas on each broker.
    fn loads(&self) -> BTreeMap<i32, u64> {
        let mut loads: BTreeMap<i32, u64> = self.brokers.keys().map(|id| (*id, 0)).collect();
        for placement in self.partitions.values() {
            for id in &placement.replicas {
                if let Some(load) = loads.get_mut(id) {
                    *load += weight(placement);
                }
            }
        }
        loads
    }

    /// The brokers that may take over the replica on `from`: those without a replica of this partition.
    /// Brokers in a rack that holds another replica qualify only if no other broker does.
    fn destinations<'a>(&'a self, placement: &'a Placement, from: i32) -> Vec<i32> {
        let free = self.brokers.iter().filter(|(id, _)| !placement.replicas.contains(id));
        let free: Vec<_> = free.collect();
        let others = placement.replicas.iter().filter(|id| **id != from);
        let racks: BTreeSet<_> = others.filter_map(|id| self.brokers.get(id)?.as_deref()).collect();
        let is_new =
            |rack: &Option<String>| rack.as_deref().is_none_or(|rack| !racks.contains(rack));
        let better: Vec<i32> =
            free.iter().filter(|(_, rack)| is_new(rack)).map(|(id, _)| **id).collect();
        if better.is_empty() { free.into_iter().map(|(id, _)| *id).collect() } else { better }
    }

    fn apply(&mut self, one: &Move) {
        if let Some(placement) = self.partitions.get_mut(&one.partition) {
            for id in placement.replicas.iter_mut().filter(|id| **id == one.from) {
                *id = one.to;
            }
        }
    }

    /// Plans moving all replicas off `node`. If no other broker can take one, returns its partition as the
    /// error.
    pub(super) fn drain(mut self, node: i32) -> Result<Vec<Move>, TopicPartition> {
        self.brokers.remove(&node);
        let mut loads = self.loads();
        let mut moves = Vec::new();
        let mut here: Vec<_> = self.partitions.iter().collect();
        here.retain(|(_, placement)| placement.replicas.contains(&node));
        // Place large partitions first, so that the small ones can even out the remaining imbalance.
        here.sort_by_key(|(_, placement)| std::cmp::Reverse(placement.bytes));
        for (partition, placement) in here {
            let destinations = self.destinations(placement, node);
            let to = destinations.into_iter().min_by_key(|id| loads.get(id).copied().unwrap_or(0));
            let to = to.ok_or_else(|| partition.clone())?;
            *loads.entry(to).or_default() += weight(placement);
            let bytes = placement.bytes;
            moves.push(Move { partition: partition.clone(), from: node, to, bytes });
        }
        Ok(moves)
    }

    /// Plans moves that even out the brokers' loads.
    pub(super) fn balance(mut self) -> Vec<Move> {
        let mut tally = BrokerLoads::of(&self);
        let mut moves: Vec<Move> = Vec::new();
        // The loop ends because each move reduces the imbalance, and no move repeats.
        while let Some(next) = self.next_move(&tally, moves.len()) {
            tally.apply(&next, self.partitions.get(&next.partition));
            self.apply(&next);
            moves.push(next);
        }
        moves
    }

    /// Picks a move from the most loaded broker to a less loaded one. `turn` varies the partitions sampled.
    fn next_move(&self, tally: &BrokerLoads, turn: usize) -> Option<Move> {
        let (from, _) = tally.loads.iter().max_by_key(|(_, load)| **load)?;
        let here = tally.here.get(from)?;
        let step = here.len().div_ceil(CANDIDATES_MAX).max(1);
        let some = here.iter().skip(turn % step).step_by(step);
        self.best(tally, *from, some).or_else(|| self.best(tally, *from, here.iter()))
    }

    fn best<'a>(
        &self,
        tally: &BrokerLoads,
        from: i32,
        partitions: impl Iterator<Item = &'a TopicPartition>,
    ) -> Option<Move> {
        let load = |id: i32| tally.loads.get(&id).copied().unwrap_or(0);
        let average = tally.loads.values().sum::<u64>() as f64 / tally.loads.len().max(1) as f64;
        let best = partitions.filter_map(|partition| {
            let placement = self.partitions.get(partition)?;
            let to = self.destinations(placement, from).into_iter().min_by_key(|id| load(*id))?;
            let gap = load(from).saturating_sub(load(to));
            let fits = weight(placement) < gap && gap as f64 > average * TOLERANCE;
            // Compute the load difference left after the move. Moving half of `gap` would leave none.
            let left = gap.abs_diff(2 * weight(placement));
            fits.then(|| {
                ((tally.skew(partition, placement, from, to), left), partition, to, placement)
            })
        });
        let (_, partition, to, placement) = best.min_by_key(|(rank, ..)| *rank)?;
        Some(Move { partition: partition.clone(), from, to, bytes: placement.bytes })
    }
}

/// The number of partitions sampled to choose a move. All partitions are compared only if the sample has no
/// useful move. With thousands of partitions, sampling cuts planning from hours to seconds.
const CANDIDATES_MAX: usize = 200;

/// The load of each broker, updated as moves are planned.
#[derive(Debug, Default)]
struct BrokerLoads {
    loads: BTreeMap<i32, u64>,
    here: BTreeMap<i32, BTreeSet<TopicPartition>>,
    /// By broker and topic: (number of replicas, number of those that are the preferred leader).
    topics: BTreeMap<i32, BTreeMap<String, (usize, usize)>>,
}

impl BrokerLoads {
    fn of(layout: &Layout) -> Self {
        let mut tally = Self { loads: layout.loads(), ..Self::default() };
        for (partition, placement) in &layout.partitions {
            for id in &placement.replicas {
                tally.here.entry(*id).or_default().insert(partition.clone());
                let (all, first) = tally.topic(*id, &partition.topic);
                *all += 1;
                *first += usize::from(placement.replicas.first() == Some(id));
            }
        }
        tally
    }

    fn topic(&mut self, id: i32, topic: &str) -> &mut (usize, usize) {
        self.topics.entry(id).or_default().entry(topic.to_owned()).or_default()
    }

    fn apply(&mut self, one: &Move, placement: Option<&Placement>) {
        let Some(placement) = placement else { return };
        let leads = usize::from(placement.replicas.first() == Some(&one.from));
        self.here.entry(one.from).or_default().remove(&one.partition);
        let load = self.loads.entry(one.from).or_default();
        *load = load.saturating_sub(weight(placement));
        let (all, first) = self.topic(one.from, &one.partition.topic);
        (*all, *first) = (all.saturating_sub(1), first.saturating_sub(leads));

        self.here.entry(one.to).or_default().insert(one.partition.clone());
        let load = self.loads.entry(one.to).or_default();
        *load = load.saturating_add(weight(placement));
        let (all, first) = self.topic(one.to, &one.partition.topic);
        (*all, *first) = (*all + 1, *first + leads);
    }

    /// Scores how unevenly a move would spread the topic's replicas and leaders; lower is better. Traffic is
    /// spread evenly over a topic's partitions, so uneven counts mean uneven traffic per broker.
    fn skew(&self, partition: &TopicPartition, placement: &Placement, from: i32, to: i32) -> u8 {
        let count = |id| {
            let topics = self.topics.get(&id);
            topics.and_then(|all| all.get(&partition.topic)).copied().unwrap_or_default()
        };
        let ((all, leaders), (all_there, leaders_there)) = (count(from), count(to));
        let rank = |here: usize, there: usize| match here.checked_sub(there) {
            None | Some(0) => 2,
            Some(1) => 1,
            Some(_) => 0,
        };
        let leads = placement.replicas.first() == Some(&from);
        let leaders = if leads { rank(leaders, leaders_there) } else { 1 };
        rank(all, all_there) + leaders
    }
}

/// The load of one replica: its size plus a fixed cost, so that empty partitions count too.
fn weight(placement: &Placement) -> u64 {
    placement.bytes + (64 << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(brokers: &[(i32, &str)], partitions: &[(&[i32], u64)]) -> Layout {
        let rack = |rack: &str| (!rack.is_empty()).then(|| rack.to_owned());
        Layout {
            brokers: brokers.iter().map(|(id, name)| (*id, rack(name))).collect(),
            partitions: (0..)
                .zip(partitions)
                .map(|(index, (replicas, mib))| {
                    let placement = Placement { replicas: replicas.to_vec(), bytes: mib << 20 };
                    (TopicPartition::new("t", index), placement)
                })
                .collect(),
        }
    }

    fn ways(moves: &[Move]) -> Vec<(i32, i32, i32)> {
        moves.iter().map(|one| (one.partition.partition, one.from, one.to)).collect()
    }

    #[test]
    fn draining_moves_replicas_to_the_least_loaded_eligible_brokers() {
        let brokers = [(1, ""), (2, ""), (3, ""), (4, "")];
        let layout = layout(&brokers, &[(&[1, 2], 100), (&[1, 3], 50), (&[2, 3], 70)]);
        let moves = layout.clone().drain(1).unwrap();
        assert_eq!(ways(&moves), [(0, 1, 4), (1, 1, 4)]);
        let full = Layout { brokers: [(1, None), (2, None)].into(), ..layout };
        assert_eq!(full.drain(1).unwrap_err().partition, 0);
    }

    #[test]
    fn racks_stay_apart_where_they_can() {
        let brokers = [(1, "a"), (2, "b"), (3, "b"), (4, "a")];
        let layout = layout(&brokers, &[(&[1, 2], 10), (&[4, 3], 900)]);
        assert_eq!(ways(&layout.drain(1).unwrap()), [(0, 1, 4)]);
    }

    #[test]
    fn the_partitions_of_each_topic_stay_spread() {
        let placement = |id, mib: u64| Placement { replicas: vec![id], bytes: mib << 20 };
        let name = TopicPartition::new;
        // A new broker receives a third of each topic, whatever the size of its partitions.
        let partitions = (0..12).flat_map(|n| {
            let id = 1 + n % 2;
            [(name("large", n), placement(id, 50)), (name("small", n), placement(id, 30))]
        });
        let brokers = [(1, None), (2, None), (3, None)].into();
        let mut layout = Layout { brokers, partitions: partitions.collect() };
        let moves = layout.clone().balance();
        moves.iter().for_each(|one| layout.apply(one));
        let tally = BrokerLoads::of(&layout);
        assert_eq!(tally.topics[&3], [("large", (4, 4)), ("small", (4, 4))].map(own).into());
    }

    fn own<T>((name, count): (&str, T)) -> (String, T) {
        (name.to_owned(), count)
    }

    #[test]
    fn plans_for_many_partitions_are_made() {
        let all: Vec<(&[i32], u64)> = (0..5_000).map(|n| (&[1, 2, 3][..], 1 + n % 7)).collect();
        let mut layout = layout(&[(1, ""), (2, ""), (3, ""), (4, "")], &all);
        let moves = layout.clone().balance();
        moves.iter().for_each(|one| layout.apply(one));
        let loads = layout.loads();
        let (least, most) = (loads.values().min().unwrap(), loads.values().max().unwrap());
        assert!((most - least) as f64 <= 0.1 * *most as f64, "{loads:?}");
    }

    #[test]
    fn balancing_evens_out_the_load() {
        let brokers = [(1, ""), (2, ""), (3, "")];
        let all: Vec<(&[i32], u64)> = (0..30).map(|n| (&[1, 2][..], 10 + n)).collect();
        let mut layout = layout(&brokers, &all);
        let moves = layout.clone().balance();
        moves.iter().for_each(|one| layout.apply(one));
        let loads: Vec<u64> = layout.loads().into_values().collect();
        let (least, most) = (loads.iter().min().unwrap(), loads.iter().max().unwrap());
        assert!((most - least) as f64 <= 0.1 * *most as f64, "{loads:?}");
        assert!(layout.partitions.values().all(|p| p.replicas[0] != p.replicas[1]));
        assert_eq!(layout.balance(), [], "nothing is left to do");
    }
}
