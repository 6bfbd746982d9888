//! Spreads each broker's leaderships over the brokers that take them when it fails. The controller elects the
//! first replica that is in sync, so this reorders followers, which copies no data and changes no leader.
//!
//! Each change lowers the sum of the squared counts per leader and successor, so the changes end.

use std::collections::BTreeMap;

use crate::planner::BrokerState;
use crate::planner::draft::Draft;

/// Successors may differ by 1/`TOLERANCE_DIVISOR` of the higher count, so that a new topic causes no changes.
const TOLERANCE_DIVISOR: usize = 10;

/// Chooses the second replica of the partitions whose brokers are all available.
pub(crate) fn plan(draft: &mut Draft<'_>) {
    let mut counts: BTreeMap<(i32, i32), usize> = BTreeMap::new();
    for item in draft.items() {
        if let [leader, successor, ..] = *draft.replicas(item) {
            *counts.entry((leader, successor)).or_default() += 1;
        }
    }
    let mut items = draft.movable();
    items.retain(|item| {
        draft.replicas(*item).iter().all(|id| draft.layout.state(*id) == BrokerState::Available)
    });
    // Alternate between the topics, so that each contributes to the changes.
    items.sort_by_key(|item| item.partition.index);
    let mut has_changed = true;
    while std::mem::take(&mut has_changed) {
        for item in &items {
            let [leader, successor, ref others @ ..] = *draft.replicas(*item) else { continue };
            let count = |id: i32| counts.get(&(leader, id)).copied().unwrap_or(0);
            let Some((least, best)) = others.iter().map(|id| (count(*id), *id)).min() else {
                continue;
            };
            let current = count(successor);
            if least + (current / TOLERANCE_DIVISOR).max(1) < current {
                counts.extend([((leader, successor), current - 1), ((leader, best), least + 1)]);
                let mut replicas = draft.replicas(*item).to_vec();
                replicas.sort_by_key(|id| (*id != leader, *id != best));
                draft.assign(*item, replicas);
                has_changed = true;
            }
        }
    }
}
