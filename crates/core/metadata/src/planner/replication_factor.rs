//! Adds or removes replicas of some topics.

use std::collections::BTreeSet;

use crate::planner::draft::{Draft, Item};
use crate::planner::{BrokerState, Obstacle};

pub(crate) fn plan(
    draft: &mut Draft<'_>,
    topics: &BTreeSet<String>,
    count: usize,
    allow_below_min_isr: bool,
) {
    let count = count.max(1);
    let candidates = draft.available(&draft.layout.brokers.keys().copied().collect());
    for item in draft.items() {
        let current = item.partition.replicas.len();
        if current == count || !topics.contains(&*item.partition.topic) {
            continue;
        }
        let changed = draft.check_movable(item).and_then(|()| {
            if current < count {
                add(draft, item, count, &candidates)
            } else {
                remove(draft, item, count, allow_below_min_isr)
            }
        });
        if let Err(obstacle) = changed {
            draft.block(item, obstacle);
        }
    }
}

/// Appends replicas. The existing ones keep their order, so no leader changes.
fn add(
    draft: &mut Draft<'_>,
    item: Item<'_>,
    count: usize,
    candidates: &BTreeSet<i32>,
) -> Result<(), Obstacle> {
    let mut replicas = item.partition.replicas.clone();
    while replicas.len() < count {
        replicas.push(draft.destination(item, &replicas, candidates, count)?);
    }
    draft.assign(item, replicas);
    Ok(())
}

/// Removes replicas: first those that are out of sync, then those that share a rack, then those on cordoned
/// brokers, then followers, from the broker with the most replicas of the topic.
fn remove(
    draft: &mut Draft<'_>,
    item: Item<'_>,
    count: usize,
    allow_below_min_isr: bool,
) -> Result<(), Obstacle> {
    let (layout, partition) = (draft.layout, item.partition);
    let mut replicas = partition.replicas.clone();
    while replicas.len() > count {
        let rank = |id: &i32| {
            (
                !layout.is_in_sync(partition, *id),
                layout.rack_mates(&replicas, Some(*id), *id),
                layout.state(*id) == BrokerState::Cordoned,
                partition.replicas.first() != Some(id),
                draft.topic_replicas(*id, item),
                draft.weight(*id, item.class),
            )
        };
        let removed = replicas.iter().copied().max_by_key(rank);
        replicas.retain(|id| Some(*id) != removed);
    }
    let remaining = replicas.iter().filter(|id| layout.is_in_sync(partition, **id)).count();
    if remaining < partition.min_isr && !allow_below_min_isr {
        return Err(Obstacle::MinIsr { remaining, min_isr: partition.min_isr });
    }
    draft.assign(item, replicas);
    Ok(())
}
