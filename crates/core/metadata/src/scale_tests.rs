//! Runs the scenario of the `controller_scale` example on a small cluster. The cost of an operation
//! is measured as the number of partitions that it reads, not as elapsed time.

#[path = "../examples/controller_scale/cluster.rs"]
mod cluster;
#[path = "../examples/controller_scale/scenario.rs"]
mod scenario;

use std::cell::Cell;
use std::collections::BTreeMap;

const BROKERS: i32 = 20;
const PARTITIONS: u64 = 2000;

thread_local! {
    static VISITS: Cell<u64> = const { Cell::new(0) };
}

pub(crate) fn count_visit() {
    VISITS.set(VISITS.get() + 1);
}

#[test]
fn the_work_under_the_lock_follows_the_change() {
    let mut costs = BTreeMap::new();
    scenario::run(
        BROKERS,
        PARTITIONS as i32,
        || VISITS.get(),
        |operation, cost| {
            costs.insert(operation.to_owned(), cost);
        },
    );
    for idle in ["Heartbeats and ticks for five minutes", "Controller failover"] {
        assert_eq!(costs[idle].total, 0, "{idle}");
    }
    // A controlled shutdown reads all partitions twice: when it begins and when it ends. The
    // heartbeats in between must not read them all again.
    for (operation, scans) in [("Fence one broker", 1), ("Controlled shutdown", 2)] {
        assert_eq!(costs[operation].total / PARTITIONS, scans, "{operation}");
    }
    let fill = costs["Self-healing begins to fill a broker"];
    assert!(fill.unlocked >= PARTITIONS, "the plan is computed outside the lock: {fill:?}");
    let replace = costs["Self-healing replaces a broker"];
    assert!(replace.longest < PARTITIONS && replace.unlocked >= PARTITIONS, "{replace:?}");
}
