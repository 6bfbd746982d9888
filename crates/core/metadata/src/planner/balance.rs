//! Spreads replicas over racks, and evens out the brokers' bytes and small partitions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::planner::BrokerState;
use crate::planner::draft::{Class, Draft, Item};

/// Balancing starts when two brokers differ by more than 1/`START_DIVISOR` of the mean load, and continues down
/// to 1/`STOP_DIVISOR`. The margin keeps a little growth from starting it again.
const START_DIVISOR: u64 = 10;
const STOP_DIVISOR: u64 = 20;

/// The number of eligible partitions that are compared to choose one move. With thousands of partitions,
/// sampling cuts planning from hours to seconds.
const CANDIDATES_MAX: usize = 200;

/// A move evens out a topic's replica counts only if the source has at least this many more than the destination.
/// All such moves rank alike, so that the load decides among them.
const UNEVEN_SURPLUS: usize = 2;

/// Plans at most `moves_max` moves, all to `receivers`.
pub(crate) fn plan(draft: &mut Draft<'_>, receivers: &BTreeSet<i32>, moves_max: usize) {
    let receivers = draft.available(receivers);
    let mut moves_left = moves_max;
    for item in draft.movable() {
        while moves_left > 0 && spread_over_racks(draft, item, &receivers) {
            moves_left -= 1;
        }
    }
    for class in [Class::Large, Class::Small] {
        let mut balancer = Balancer::new(draft, class, &receivers);
        let mut divisor = START_DIVISOR;
        while moves_left > 0 && balancer.step(draft, divisor) {
            divisor = STOP_DIVISOR;
            moves_left -= 1;
        }
    }
}

/// Moves one replica of the partition to a less used rack. Returns whether there is such a move.
fn spread_over_racks(draft: &mut Draft<'_>, item: Item<'_>, receivers: &BTreeSet<i32>) -> bool {
    let (layout, replicas) = (draft.layout, draft.replicas(item));
    let mates = |id: i32| layout.rack_mates(replicas, Some(id), id);
    let running = replicas.iter().copied().filter(|id| layout.state(*id) != BrokerState::Down);
    let crowded = running.max_by_key(|id| (mates(*id), draft.weight(*id, item.class)));
    let Some(from) = crowded.filter(|id| mates(*id) > 0) else { return false };
    // Most clusters have one rack; return before ranking their brokers.
    if receivers.iter().all(|id| layout.rack(*id) == layout.rack(from)) {
        return false;
    }
    match draft.destination(item, replicas, receivers, replicas.len()) {
        Ok(to) if layout.rack_mates(replicas, Some(from), to) < mates(from) => {
            draft.replace(item, from, to);
            true
        }
        _ => false,
    }
}

/// Evens out one class of partitions. Each move lowers the sum of the squared loads, so the moves end.
struct Balancer<'a> {
    class: Class,
    receivers: Vec<i32>,
    /// The movable partitions of the class on each running broker.
    hosted: BTreeMap<i32, Vec<Item<'a>>>,
    mean: u64,
    /// Source and destination pairs that had no useful move when they were last tried.
    exhausted: BTreeSet<(i32, i32)>,
    /// Varies the sample from move to move.
    turn: usize,
}

impl<'a> Balancer<'a> {
    fn new(draft: &Draft<'a>, class: Class, receivers: &BTreeSet<i32>) -> Self {
        let layout = draft.layout;
        let running = layout.brokers.keys().filter(|id| layout.state(**id) != BrokerState::Down);
        let mut hosted: BTreeMap<i32, Vec<_>> = running.map(|id| (*id, Vec::new())).collect();
        for item in draft.movable().into_iter().filter(|item| item.class == class) {
            for id in draft.replicas(item) {
                hosted.entry(*id).and_modify(|items| items.push(item));
            }
        }
        let total = hosted.keys().map(|id| draft.weight(*id, class)).fold(0, u64::saturating_add);
        let mean = total / hosted.len().max(1) as u64;
        let receivers = receivers.iter().copied().collect();
        Self { class, receivers, hosted, mean, exhausted: BTreeSet::new(), turn: 0 }
    }

    /// Makes one move across a gap of more than 1/`divisor` of the mean load. Returns whether there is one.
    fn step(&mut self, draft: &mut Draft<'a>, divisor: u64) -> bool {
        let has_skipped = !self.exhausted.is_empty();
        let found = self.find(draft, divisor).or_else(|| {
            // Later moves may have made a skipped pair useful again.
            self.exhausted.clear();
            has_skipped.then(|| self.find(draft, divisor)).flatten()
        });
        let Some((from, at, to)) = found else { return false };
        let Some(item) = self.hosted.get_mut(&from).map(|items| items.swap_remove(at)) else {
            return false;
        };
        self.hosted.entry(to).or_default().push(item);
        draft.replace(item, from, to);
        self.turn = self.turn.wrapping_add(CANDIDATES_MAX);
        true
    }

    /// Returns the source, the index among its partitions and the destination of the next move. The most loaded
    /// broker may have none, for example as the only one in its rack, so the others follow.
    fn find(&mut self, draft: &Draft<'a>, divisor: u64) -> Option<(i32, usize, i32)> {
        let class = self.class;
        let load = |id: &i32| draft.weight(*id, class);
        let mut sources: Vec<i32> = self.hosted.keys().copied().collect();
        sources.sort_by_key(|id| Reverse(load(id)));
        self.receivers.sort_by_key(|id| (load(id), *id));
        for from in sources {
            for &to in &self.receivers {
                let gap = load(&from).saturating_sub(load(&to));
                if gap <= self.mean / divisor {
                    break;
                }
                if self.exhausted.contains(&(from, to)) {
                    continue;
                }
                match self.best(draft, from, to, gap) {
                    Some(at) => return Some((from, at, to)),
                    None => self.exhausted.insert((from, to)),
                };
            }
        }
        None
    }

    /// Chooses the partition to move from `from` to `to`, whose loads differ by `gap`.
    fn best(&self, draft: &Draft<'a>, from: i32, to: i32, gap: u64) -> Option<usize> {
        let items = self.hosted.get(&from)?;
        let start = self.turn.checked_rem(items.len())?;
        let rotated = items.iter().enumerate().cycle().skip(start).take(items.len());
        let eligible = rotated.filter(|(_, item)| {
            let replicas = draft.replicas(**item);
            let mates = |id| draft.layout.rack_mates(replicas, Some(from), id);
            item.weight < gap
                && !replicas.contains(&to)
                && mates(to) <= mates(from)
                && draft.fits(to, **item)
        });
        let rank = |item: Item<'_>| {
            // Traffic is spread evenly over a topic's partitions, so uneven counts mean uneven traffic.
            let surplus =
                draft.topic_replicas(from, item).checked_sub(draft.topic_replicas(to, item));
            // Moving half of the gap would leave none.
            let gap_left = gap.abs_diff(item.weight.saturating_mul(2));
            (Reverse(surplus.unwrap_or(0).min(UNEVEN_SURPLUS)), gap_left, Reverse(surplus))
        };
        eligible.take(CANDIDATES_MAX).min_by_key(|(_, item)| rank(**item)).map(|(at, _)| at)
    }
}
