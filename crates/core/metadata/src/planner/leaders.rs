//! Evens out the preferred leaders by reordering replicas, which copies no data.
//!
//! Each change lowers the sum of the squared leader counts per topic and broker, or keeps that sum and lowers the
//! one per broker. The changes therefore end, and a second run finds none.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::planner::BrokerState;
use crate::planner::draft::{Draft, Item};

/// A chain of handovers is searched only between brokers that differ by more than 1/`CHAIN_DIVISOR` of the
/// higher count, because each search can visit all partitions.
const CHAIN_DIVISOR: usize = 20;

/// Reorders the partitions that have a replica on one of `brokers`. A broker that is down keeps its preferred
/// leaderships, for its return.
pub(crate) fn plan(draft: &mut Draft<'_>, brokers: &BTreeSet<i32>) {
    let receivers = draft.available(&draft.layout.brokers.keys().copied().collect());
    let mut items = draft.movable();
    items.retain(|item| draft.replicas(*item).iter().any(|id| brokers.contains(id)));
    items.retain(|item| {
        preferred(draft, *item).is_some_and(|id| draft.layout.state(id) != BrokerState::Down)
    });
    loop {
        let mut has_changed = false;
        for item in &items {
            has_changed |= hand_over(draft, *item, &receivers);
        }
        if !has_changed && !hand_over_in_chains(draft, &items, &receivers) {
            return;
        }
    }
}

fn preferred(draft: &Draft<'_>, item: Item<'_>) -> Option<i32> {
    draft.replicas(item).first().copied()
}

/// The replicas that can take the leadership from `leader` without making the topic's leaders less even.
fn successors<'d>(
    draft: &'d Draft<'_>,
    item: Item<'d>,
    leader: i32,
    receivers: &'d BTreeSet<i32>,
) -> impl Iterator<Item = i32> + 'd {
    let here = draft.topic_leaders(leader, item);
    let replicas = draft.replicas(item).iter().copied();
    replicas.filter(move |id| receivers.contains(id) && draft.topic_leaders(*id, item) < here)
}

/// Prefers another replica of one partition, if that is an improvement. Returns whether it is.
fn hand_over(draft: &mut Draft<'_>, item: Item<'_>, receivers: &BTreeSet<i32>) -> bool {
    let Some(leader) = preferred(draft, item) else { return false };
    let load = |id: i32| (draft.topic_leaders(id, item), draft.leaders(id));
    let best = successors(draft, item, leader, receivers).min_by_key(|id| load(*id));
    let Some(best) = best else { return false };
    let (in_topic, in_total) = load(best);
    // The counts of the topic decide, and the totals break a tie.
    let is_improvement = (in_topic + 1, in_total + 1) < load(leader);
    if is_improvement {
        draft.prefer(item, best);
    }
    is_improvement
}

/// Relieves brokers through others with which they share partitions. Returns whether anything changed.
fn hand_over_in_chains<'a>(
    draft: &mut Draft<'a>,
    items: &[Item<'a>],
    receivers: &BTreeSet<i32>,
) -> bool {
    let mut hosted: BTreeMap<i32, Vec<Item<'a>>> = BTreeMap::new();
    for item in items {
        for id in draft.replicas(*item) {
            hosted.entry(*id).or_default().push(*item);
        }
    }
    let mut sources: Vec<i32> = hosted.keys().copied().collect();
    sources.sort_by_key(|id| Reverse(draft.leaders(*id)));
    let mut has_changed = false;
    for source in sources {
        while let Some(chain) = find_chain(draft, &hosted, source, receivers) {
            chain.into_iter().for_each(|(item, leader)| draft.prefer(item, leader));
            has_changed = true;
        }
    }
    has_changed
}

/// Searches breadth first for handovers that take one leadership from `source` and give one to a broker with
/// clearly fewer. Returns each partition with its new leader.
fn find_chain<'a>(
    draft: &Draft<'a>,
    hosted: &BTreeMap<i32, Vec<Item<'a>>>,
    source: i32,
    receivers: &BTreeSet<i32>,
) -> Option<Vec<(Item<'a>, i32)>> {
    let most = draft.leaders(source);
    let is_end = |id: &i32| draft.leaders(*id) + (most / CHAIN_DIVISOR).max(1) < most;
    receivers.iter().find(|id| is_end(id))?;
    // For each reached broker: the broker that would hand a leadership to it, and the partition.
    let mut reached: BTreeMap<i32, (i32, Item<'a>)> = BTreeMap::new();
    let mut queue = VecDeque::from([source]);
    while let Some(leader) = queue.pop_front() {
        let led = hosted.get(&leader).into_iter().flatten().copied();
        for item in led.filter(|item| preferred(draft, *item) == Some(leader)) {
            for next in successors(draft, item, leader, receivers) {
                if next == source || reached.contains_key(&next) {
                    continue;
                }
                reached.insert(next, (leader, item));
                if is_end(&next) {
                    let path = std::iter::successors(Some(next), |id| Some(reached.get(id)?.0));
                    return Some(path.filter_map(|id| Some((reached.get(&id)?.1, id))).collect());
                }
                queue.push_back(next);
            }
        }
    }
    None
}
