//! The planner's rules hold for seeded random clusters and goals.

use std::collections::BTreeSet;

use super::support::{apply, counts};
use ottla_metadata::planner::{Broker, BrokerState, Change, Disk, Goal, Layout, Partition, plan};
use ottla_testkit::Rng;

const SEEDS: u64 = 1500;

/// Up to nine brokers in up to four racks. Unless `is_healthy`, some are down, cordoned or short of space, and
/// some partitions are out of sync or reassigning.
fn random_layout(rng: &mut Rng, is_healthy: bool) -> Layout {
    let mut layout = Layout::default();
    let (brokers, racks) = (1 + rng.below(9), rng.below(5));
    let is_faulty = |rng: &mut Rng, one_in: u64| !is_healthy && rng.below(one_in) == 0;
    for id in 1..=brokers {
        let rack = (racks > 0).then(|| rng.below(racks).to_string());
        let mut broker = Broker { rack, ..Broker::default() };
        if is_faulty(rng, 4) {
            broker.state = [BrokerState::Down, BrokerState::Cordoned][rng.below(2) as usize];
        }
        if is_faulty(rng, 3) {
            broker.disks = vec![Disk { total_bytes: 2 << 30, free_bytes: rng.below(1 << 30) }];
        }
        layout.brokers.insert(id as i32, broker);
    }
    for topic in 0..1 + rng.below(5) {
        // The topic may be older than the brokers with higher ids.
        let pool = 1 + rng.below(brokers);
        let factor = 1 + rng.below(pool.min(4)) as usize;
        let (bytes, min_isr) = (1 << rng.below(29), 1 + rng.below(2) as usize);
        for index in 0..1 + rng.below(24) as i32 {
            let mut replicas: Vec<i32> = (1..=pool as i32).collect();
            replicas.sort_by_cached_key(|_| rng.below(1000));
            replicas.truncate(factor);
            let isr = replicas.iter().copied().filter(|_| !is_faulty(rng, 8)).collect();
            let (topic, is_reassigning) = (topic.to_string().into(), is_faulty(rng, 20));
            let bytes = bytes / 2 + rng.below(bytes);
            let partition =
                Partition { topic, index, replicas, isr, min_isr, bytes, is_reassigning };
            layout.partitions.push(partition);
        }
    }
    layout
}

fn random_goal(rng: &mut Rng) -> Goal {
    let brokers = (0..=rng.below(2)).map(|_| 1 + rng.below(6) as i32).collect();
    let topics = ["0".to_owned(), "2".to_owned()].into();
    match rng.below(4) {
        0 => Goal::Drain(brokers),
        1 => Goal::Balance,
        2 => Goal::Fill { brokers, moves_max: 1 + rng.below(30) as usize },
        _ => {
            let count = 1 + rng.below(4) as usize;
            Goal::ReplicationFactor { topics, count, allow_below_min_isr: false }
        }
    }
}

fn racks<'a>(layout: &'a Layout, ids: &[i32]) -> BTreeSet<Option<&'a str>> {
    ids.iter().map(|id| layout.rack(*id)).collect()
}

/// Checks the rules that hold for every change of every plan.
fn check_change(layout: &Layout, goal: &Goal, change: &Change, seed: u64) {
    let is_same = |one: &&Partition| (&one.topic, one.index) == (&change.topic, change.index);
    let partition = layout.partitions.iter().find(is_same).unwrap();
    let context = format!("seed {seed}: {goal:?} {change:?}");
    let is_in_sync =
        |id: &&i32| partition.isr.contains(id) && layout.state(**id) != BrokerState::Down;
    let before = change.from.iter().filter(is_in_sync).count();
    let after = change.to.iter().filter(is_in_sync).count() + change.adding().count();
    assert!(before > 0 && !partition.is_reassigning, "{context}");
    assert!(after >= before.min(partition.min_isr), "{context}");
    assert_eq!(change.to.iter().collect::<BTreeSet<_>>().len(), change.to.len(), "{context}");
    assert!(change.adding().all(|id| layout.state(id) == BrokerState::Available), "{context}");
    let (from, to) = (racks(layout, &change.from), racks(layout, &change.to));
    match goal {
        Goal::ReplicationFactor { count, .. } => assert_eq!(change.to.len(), *count, "{context}"),
        Goal::Drain(drained) => {
            assert_eq!(change.to.len(), change.from.len(), "{context}");
            assert!(change.removing().all(|id| drained.contains(&id)), "{context}");
            assert_eq!(change.loses_rack, to.len() < from.len(), "{context}");
            let has_new_rack = |(id, broker): (&i32, &Broker)| {
                let is_eligible = broker.state == BrokerState::Available && broker.disks.is_empty();
                is_eligible && !drained.contains(id) && !to.contains(&layout.rack(*id))
            };
            assert!(!change.loses_rack || !layout.brokers.iter().any(has_new_rack), "{context}");
        }
        _ => {
            assert_eq!(change.to.len(), change.from.len(), "{context}");
            assert!(to.len() >= from.len(), "{context}");
            assert!(change.removing().all(|id| layout.state(id) != BrokerState::Down), "{context}");
        }
    }
    if let Goal::Fill { brokers, .. } = goal {
        assert!(change.adding().all(|id| brokers.contains(&id)), "{context}");
    }
}

/// Whether a partition still differs from a goal that concerns single partitions.
fn misses(goal: &Goal, partition: &Partition) -> bool {
    match goal {
        Goal::Drain(drained) => partition.replicas.iter().any(|id| drained.contains(id)),
        Goal::ReplicationFactor { topics, count, .. } => {
            topics.contains(&*partition.topic) && partition.replicas.len() != *count
        }
        _ => false,
    }
}

#[test]
fn a_plan_is_safe_and_names_every_partition_that_misses_the_goal() {
    for seed in 0..SEEDS {
        let mut rng = Rng::new(seed);
        let (mut layout, goal) = (random_layout(&mut rng, false), random_goal(&mut rng));
        let plan = plan(&layout, &goal);
        plan.changes.iter().for_each(|change| check_change(&layout, &goal, change, seed));
        apply(&mut layout, &plan.changes);
        let missing = layout.partitions.iter().filter(|partition| misses(&goal, partition));
        let missing: Vec<_> = missing.map(|one| (&one.topic, one.index)).collect();
        let blocked: Vec<_> = plan.blocked.iter().map(|one| (&one.topic, one.index)).collect();
        assert_eq!(missing, blocked, "seed {seed}");
    }
}

#[test]
fn planning_again_after_any_interruption_reaches_an_end() {
    for seed in 0..SEEDS / 5 {
        let mut rng = Rng::new(seed);
        let (mut layout, goal) = (random_layout(&mut rng, false), random_goal(&mut rng));
        for round in 0.. {
            let mut changes = plan(&layout, &goal).changes;
            if changes.is_empty() {
                break;
            }
            assert!(round < 400, "seed {seed}: {goal:?} does not end");
            changes.iter().for_each(|change| check_change(&layout, &goal, change, seed));
            changes.sort_by_cached_key(|_| rng.below(1000));
            changes.truncate(1 + rng.below(8) as usize);
            apply(&mut layout, &changes);
        }
    }
}

#[test]
fn a_balanced_cluster_has_full_rack_spread_and_stays_as_it_is() {
    for seed in 0..SEEDS {
        let mut layout = random_layout(&mut Rng::new(seed), true);
        let changes = plan(&layout, &Goal::Balance).changes;
        apply(&mut layout, &changes);
        let all = racks(&layout, &layout.brokers.keys().copied().collect::<Vec<_>>()).len();
        for partition in &layout.partitions {
            let spanned = racks(&layout, &partition.replicas).len();
            assert_eq!(spanned, all.min(partition.replicas.len()), "seed {seed}: {partition:?}");
        }
        assert_eq!(plan(&layout, &Goal::Balance).changes, [], "seed {seed}");
    }
}

#[test]
fn without_racks_balancing_evens_out_bytes_and_leaders() {
    for seed in 0..SEEDS {
        let mut layout = random_layout(&mut Rng::new(seed), true);
        layout.brokers.values_mut().for_each(|broker| broker.rack = None);
        let changes = plan(&layout, &Goal::Balance).changes;
        apply(&mut layout, &changes);
        let spread = |all: &[u64]| all.iter().max().unwrap() - all.iter().min().unwrap();
        let mean = |all: &[u64]| all.iter().sum::<u64>() / all.len() as u64;
        let bytes = counts(&layout, |partition, _| partition.bytes);
        let largest = layout.partitions.iter().map(|one| one.bytes).max().unwrap();
        let allowed = largest + mean(&bytes) / 4 + (64 << 10) * layout.partitions.len() as u64;
        assert!(spread(&bytes) <= allowed, "seed {seed}: {bytes:?}");
        // The leader of a partition with one replica cannot change by reordering.
        if layout.partitions.iter().all(|one| one.replicas.len() >= 3) {
            let leaders = counts(&layout, |_, at| u64::from(at == 0));
            assert!(spread(&leaders) <= 2, "seed {seed}: {leaders:?}");
        }
    }
}
