//! Moves all replicas off some brokers.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::planner::Obstacle;
use crate::planner::draft::{Draft, Item};

pub(crate) fn plan(draft: &mut Draft<'_>, drained: &BTreeSet<i32>) {
    let others = draft.layout.brokers.keys().copied().filter(|id| !drained.contains(id));
    let candidates = draft.available(&others.collect());
    let mut items = draft.items();
    items.retain(|item| item.partition.replicas.iter().any(|id| drained.contains(id)));
    // Place large partitions first, so that the small ones can even out the remaining imbalance.
    items.sort_by_key(|item| Reverse(item.partition.bytes));
    for item in items {
        if let Err(obstacle) = evacuate(draft, item, drained, &candidates) {
            draft.block(item, obstacle);
        }
    }
}

/// Replaces each drained replica of one partition.
fn evacuate(
    draft: &mut Draft<'_>,
    item: Item<'_>,
    drained: &BTreeSet<i32>,
    candidates: &BTreeSet<i32>,
) -> Result<(), Obstacle> {
    draft.check_movable(item)?;
    let current = &item.partition.replicas;
    let (leaving, mut kept): (Vec<i32>, Vec<i32>) =
        current.iter().partition(|id| drained.contains(id));
    for from in leaving {
        let to = draft.destination(item, &kept, candidates, current.len())?;
        draft.replace(item, from, to);
        kept.push(to);
    }
    if let Some(first) = draft.replicas(item).first().copied()
        && current.first() != Some(&first)
    {
        // The counts already include this partition for the replica that took the first position.
        let load = |id: &i32| {
            let own = usize::from(*id == first);
            (draft.topic_leaders(*id, item) - own, draft.leaders(*id) - own)
        };
        let leader = kept.into_iter().filter(|id| candidates.contains(id)).min_by_key(load);
        draft.prefer(item, leader.unwrap_or(first));
    }
    Ok(())
}
