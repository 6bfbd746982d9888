//! Executes plans on a layout, and measures the result.

use std::collections::BTreeMap;

use ottla_metadata::planner::{Change, Layout, Partition};

/// Completes the reassignments: added replicas are in sync, and they occupy disk space.
pub(crate) fn apply(layout: &mut Layout, changes: &[Change]) {
    let changes: BTreeMap<_, _> =
        changes.iter().map(|one| ((&*one.topic, one.index), one)).collect();
    for partition in &mut layout.partitions {
        let Some(change) = changes.get(&(&*partition.topic, partition.index)).copied() else {
            continue;
        };
        assert_eq!(partition.replicas, change.from);
        partition.isr.retain(|id| change.to.contains(id));
        partition.isr.extend(change.adding());
        partition.replicas.clone_from(&change.to);
        for id in change.adding() {
            for disk in &mut layout.brokers.get_mut(&id).unwrap().disks {
                let left = disk.free_bytes.checked_sub(change.bytes);
                disk.free_bytes = left.unwrap_or_else(|| unreachable!("broker {id} is full"));
            }
        }
    }
}

/// For each broker, the sum of `amount` over its replicas. `amount` receives the replica's position.
pub(crate) fn counts(layout: &Layout, amount: impl Fn(&Partition, usize) -> u64) -> Vec<u64> {
    let on = |id: &i32| {
        let position = |one: &Partition| one.replicas.iter().position(|replica| replica == id);
        layout.partitions.iter().filter_map(|one| Some(amount(one, position(one)?))).sum()
    };
    layout.brokers.keys().map(on).collect()
}
