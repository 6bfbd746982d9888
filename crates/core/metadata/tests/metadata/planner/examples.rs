//! Plans for particular clusters.

use std::collections::BTreeSet;

use super::support::{apply, counts};
use ottla_metadata::planner::{
    Broker, BrokerState, Disk, Goal, Layout, Obstacle, Partition, Plan, plan,
};

/// Brokers 1 and up in `racks`, and partitions of topic `t` with their replicas and MiB.
fn layout(racks: &[&str], partitions: &[(&[i32], u64)]) -> Layout {
    let broker = |rack: &&str| Broker {
        rack: (!rack.is_empty()).then(|| (*rack).to_owned()),
        ..Broker::default()
    };
    let partitions =
        (0..).zip(partitions).map(|(index, (ids, mib))| partition("t", index, ids, *mib));
    Layout {
        brokers: (1..).zip(racks.iter().map(broker)).collect(),
        partitions: partitions.collect(),
    }
}

fn partition(topic: &str, index: i32, replicas: &[i32], mib: u64) -> Partition {
    let (replicas, isr) = (replicas.to_vec(), replicas.to_vec());
    let (topic, bytes) = (topic.into(), mib << 20);
    Partition { topic, index, replicas, isr, min_isr: 1, bytes, is_reassigning: false }
}

fn drain(layout: &Layout, broker: i32) -> Plan {
    plan(layout, &Goal::Drain([broker].into()))
}

fn factor(count: usize, allow_below_min_isr: bool) -> Goal {
    Goal::ReplicationFactor { topics: ["t".to_owned()].into(), count, allow_below_min_isr }
}

fn moves(plan: &Plan) -> Vec<(i32, Vec<i32>)> {
    plan.changes.iter().map(|change| (change.index, change.adding().collect())).collect()
}

fn obstacles(plan: &Plan) -> Vec<Obstacle> {
    plan.blocked.iter().map(|blocked| blocked.obstacle).collect()
}

fn reach(mut layout: Layout, goal: &Goal) -> Layout {
    let plan = plan(&layout, goal);
    apply(&mut layout, &plan.changes);
    layout
}

fn replicas(layout: &Layout) -> Vec<u64> {
    counts(layout, |_, _| 1)
}

fn leaders(layout: &Layout) -> Vec<u64> {
    counts(layout, |_, at| u64::from(at == 0))
}

#[test]
fn a_drain_moves_replicas_to_the_least_loaded_brokers() {
    let mut layout = layout(&[""; 4], &[(&[1, 2], 100), (&[1, 3], 50), (&[2, 3], 70)]);
    assert_eq!(moves(&drain(&layout, 1)), [(0, vec![4]), (1, vec![4])]);
    layout.brokers.retain(|id, _| *id <= 2);
    let plan = drain(&layout, 1);
    assert_eq!(obstacles(&plan), [Obstacle::TooFewBrokers { replicas: 2 }]);
    assert_eq!(moves(&plan), [(1, vec![2])]);
}

#[test]
fn a_drain_keeps_the_racks_or_reports_the_loss() {
    let mut layout = layout(&["a", "b", "b", "a"], &[(&[1, 2], 10), (&[4, 3], 900)]);
    let plan = drain(&layout, 1);
    assert_eq!((moves(&plan), plan.changes[0].loses_rack), (vec![(0, vec![4])], false));
    layout.brokers.get_mut(&4).unwrap().state = BrokerState::Cordoned;
    let plan = drain(&layout, 1);
    assert_eq!((moves(&plan), plan.changes[0].loses_rack), (vec![(0, vec![3])], true));
}

#[test]
fn a_dead_broker_is_drained_from_the_survivors() {
    let mut layout = layout(&[""; 3], &[(&[3, 1], 10), (&[3], 10)]);
    layout.brokers.get_mut(&3).unwrap().state = BrokerState::Down;
    let plan = drain(&layout, 3);
    assert_eq!((moves(&plan), obstacles(&plan)), (vec![(0, vec![2])], vec![Obstacle::Offline]));
}

#[test]
fn a_drain_leaves_a_tenth_of_the_disk_free() {
    let mut layout = layout(&[""; 2], &[(&[1][..], 300); 3]);
    let disk = Disk { total_bytes: 1000 << 20, free_bytes: 950 << 20 };
    layout.brokers.get_mut(&2).unwrap().disks = vec![disk];
    let plan = drain(&layout, 1);
    assert_eq!(plan.changes.len(), 2);
    assert_eq!(obstacles(&plan), [Obstacle::DiskSpace { bytes: 300 << 20 }]);
}

#[test]
fn a_broker_added_to_a_rack_takes_replicas_only_from_that_rack() {
    let layout = reach(layout(&["a", "b", "c", "a"], &[(&[1, 2, 3][..], 10); 12]), &Goal::Balance);
    assert_eq!(replicas(&layout), [6, 12, 12, 6]);
    assert_eq!(leaders(&layout), [3; 4]);
}

#[test]
fn balancing_repairs_the_rack_spread() {
    let layout = layout(&["a", "a", "b", "b"], &[(&[1, 2], 10), (&[3, 4], 10)]);
    let layout = reach(layout, &Goal::Balance);
    for partition in &layout.partitions {
        let racks: BTreeSet<_> = partition.replicas.iter().map(|id| layout.rack(*id)).collect();
        assert_eq!(racks.len(), 2, "{partition:?}");
    }
}

#[test]
fn balancing_reorders_replicas_when_only_the_leaders_are_uneven() {
    let layout = layout(&[""; 3], &[(&[1, 2, 3][..], 0); 62]);
    let plan = plan(&layout, &Goal::Balance);
    assert!(plan.changes.iter().all(|change| change.adding().count() == 0));
    assert_eq!(leaders(&reach(layout, &Goal::Balance)), [21, 21, 20]);
}

#[test]
fn leaders_pass_along_a_chain_of_brokers() {
    let mut layout = layout(&["a", "b", "c"], &[]);
    let assignment = [[1, 2], [1, 2], [2, 3]].into_iter().zip(["u", "v", "w"]);
    layout.partitions = assignment.map(|(ids, topic)| partition(topic, 0, &ids, 0)).collect();
    // No broker has the space for another replica.
    let full = Disk { total_bytes: 1, free_bytes: 0 };
    layout.brokers.values_mut().for_each(|broker| broker.disks = vec![full]);
    assert_eq!(leaders(&reach(layout, &Goal::Balance)), [1, 1, 1]);
}

#[test]
fn a_new_broker_receives_its_share_of_each_topic() {
    let mut layout = layout(&[""; 3], &[]);
    for (topic, mib) in [("large", 50), ("small", 30), ("empty", 0)] {
        layout.partitions.extend((0..12).map(|n| partition(topic, n, &[1 + n % 2], mib)));
    }
    let layout = reach(layout, &Goal::Balance);
    for topic in ["large", "small", "empty"] {
        assert_eq!(counts(&layout, |one, _| u64::from(&*one.topic == topic)), [4; 3], "{topic}");
    }
}

#[test]
fn one_large_partition_does_not_push_the_empty_ones_onto_one_broker() {
    let mut partitions = vec![(&[1][..], 0); 90];
    partitions.extend([(&[1][..], 1000), (&[2], 1000)]);
    assert_eq!(replicas(&reach(layout(&[""; 3], &partitions), &Goal::Balance)), [31, 31, 30]);
}

#[test]
fn balancing_evens_out_the_bytes_of_many_partitions() {
    let all: Vec<(&[i32], u64)> = (0..5_000).map(|n| (&[1, 2, 3][..], 1 + n % 7)).collect();
    let layout = reach(layout(&[""; 4], &all), &Goal::Balance);
    let bytes = counts(&layout, |partition, _| partition.bytes);
    let (least, most) = (bytes.iter().min().unwrap(), bytes.iter().max().unwrap());
    assert!(most - least <= most / 10, "{bytes:?}");
}

#[test]
fn filling_moves_a_bounded_number_of_replicas_to_the_new_broker_only() {
    let layout = layout(&[""; 4], &[(&[1, 2][..], 10); 20]);
    let plan = plan(&layout, &Goal::Fill { brokers: [4].into(), moves_max: 5 });
    assert_eq!(plan.changes.iter().flat_map(|change| change.adding()).collect::<Vec<_>>(), [4; 5]);
}

#[test]
fn replicas_are_added_evenly_behind_the_existing_ones() {
    let raised = reach(layout(&[""; 5], &[(&[1][..], 0); 50]), &factor(3, false));
    assert_eq!((replicas(&raised), leaders(&raised)[0]), (vec![50, 25, 25, 25, 25], 50));
}

#[test]
fn added_replicas_prefer_racks_to_even_loads() {
    let layout = layout(&["a", "a", "a", "b"], &[(&[1][..], 0); 10]);
    assert_eq!(replicas(&reach(layout.clone(), &factor(2, false))), [10, 0, 0, 10]);
    assert_eq!(replicas(&reach(layout, &factor(3, false))), [10, 5, 5, 10]);
}

#[test]
fn removing_replicas_keeps_the_isr_the_racks_and_min_isr() {
    let mut layout = layout(&["a", "a", "b"], &[(&[1, 2, 3], 1), (&[1, 2, 3], 1)]);
    layout.partitions[1].isr = vec![2, 3];
    layout.partitions.iter_mut().for_each(|partition| partition.min_isr = 2);
    let targets = |plan: Plan| plan.changes.into_iter().map(|change| change.to).collect::<Vec<_>>();
    assert_eq!(targets(plan(&layout, &factor(2, false))), [[1, 3], [2, 3]]);
    let below = Obstacle::MinIsr { remaining: 1, min_isr: 2 };
    assert_eq!(obstacles(&plan(&layout, &factor(1, false))), [below; 2]);
    assert_eq!(plan(&layout, &factor(1, true)).changes.len(), 2);
}

#[test]
fn balancing_spreads_the_leaderships_that_a_failed_broker_leaves() {
    let rotations = [(&[1, 2, 3][..], 10), (&[2, 3, 1], 10), (&[3, 1, 2], 10)];
    let layout = layout(&["a", "b", "c"], &rotations.repeat(60));
    let changes = plan(&layout, &Goal::Balance).changes;
    assert!(changes.iter().all(|change| change.adding().count() == 0 && !change.changes_leader()));
    let layout = reach(layout, &Goal::Balance);
    for failed in 1..=3 {
        let mut taken = counts(&layout, |one, at| u64::from(at == 1 && one.replicas[0] == failed));
        taken.sort_unstable();
        assert_eq!(taken, [0, 29, 31], "broker {failed}");
    }
}
