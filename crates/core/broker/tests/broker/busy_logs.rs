//! Compaction and flushes reach every log while other logs stay busy.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use ottla_broker::Env;
use ottla_broker::jobs::{DirectoryWork, Job, JobSequence};
use ottla_protocol::ids::Offset;
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_replication::partition::Partition;
use ottla_test_node::node::{Node, formatted};
use ottla_testkit::MemDisk;

use crate::dynamic_config::set;
use crate::fetch::create;

const TOPIC: i8 = 2;
const SLOW_CLEANER: [(&str, &str); 3] = [
    ("log.cleanup.policy", "compact"),
    ("log.cleaner.backoff.ms", "15000"),
    ("log.cleaner.io.max.bytes.per.second", "750000"),
];

fn topic(node: &Node, name: &str, settings: &[(&str, &str)]) -> Arc<Partition> {
    let mut request = create();
    (request.topics[0].name, request.topics[0].num_partitions) = (name.into(), 1);
    assert_eq!(node.connect().call(node, 7, &request).topics[0].error_code, 0);
    settings.iter().for_each(|(key, value)| set(node, (TOPIC, name), (key, Some(value))));
    node.broker.partitions.get(node.broker.image().topic(name).unwrap().id, 0).unwrap()
}

/// Appends 10 kB for each key.
fn write(node: &Node, log: &Arc<Partition>, keys: impl IntoIterator<Item = u8>) {
    for key in keys {
        let (mut batch, now) = (BatchBuilder::new(BatchOptions::default()), node.world.now());
        batch.append(now.wall, Some(&[key]), Some(&[0; 10_000])).unwrap();
        if log.append_own(&batch.build().unwrap(), None, now).unwrap().flush {
            node.world.submit(Job::flush(Arc::clone(log)));
        }
    }
}

fn seal(node: &Node, partition: &Partition) {
    let now = node.world.now();
    partition.update_log(|log, _| log.roll(now).and_then(|()| log.sync(now))).unwrap();
}

fn records(partition: &Partition) -> u64 {
    partition.with_replica(|log, _| log.size_bytes() / 10_000).unwrap()
}

fn await_compaction(node: &Node, disk: &MemDisk) {
    let has_begun = (0..600).any(|_| {
        node.pass(100);
        disk.tree().iter().any(|name| name.ends_with(".cleaned"))
    });
    assert!(has_begun);
}

#[test]
fn a_log_that_is_always_past_its_maximum_lag_does_not_starve_a_dirtier_one() {
    let disk = formatted();
    let node = Node::start_with(&disk, &SLOW_CLEANER).unwrap();
    let urgent = topic(&node, "urgent", &[("max.compaction.lag.ms", "500")]);
    let dirty = topic(&node, "dirty", &[]);
    write(&node, &urgent, 0..50);
    seal(&node, &urgent);
    await_compaction(&node, &disk);
    write(&node, &dirty, [0; 20]);
    seal(&node, &dirty);
    for _ in 0..200 {
        write(&node, &urgent, [0]);
        node.pass(100);
    }
    assert_eq!(records(&dirty), 1);
    assert!(records(&urgent) < 150, "{}", records(&urgent));
}

#[test]
fn the_cleaner_does_not_back_off_after_an_interrupted_compaction() {
    let disk = formatted();
    let node = Node::start_with(&disk, &SLOW_CLEANER).unwrap();
    let [truncated, next] = ["truncated", "next"].map(|name| topic(&node, name, &[]));
    write(&node, &truncated, 0..50);
    seal(&node, &truncated);
    await_compaction(&node, &disk);
    write(&node, &next, [0; 2]);
    seal(&node, &next);
    truncated.update_log(|log, _| log.truncate_to(Offset(1))).unwrap();
    (0..30).for_each(|_| node.pass(100));
    assert_eq!(records(&next), 1);
}

#[test]
fn retention_checks_that_keep_arriving_do_not_occupy_the_cleaner() {
    let disk = formatted();
    let node = Node::start_with(&disk, &SLOW_CLEANER).unwrap();
    let partition = topic(&node, "t", &[]);
    write(&node, &partition, 0..50);
    seal(&node, &partition);
    await_compaction(&node, &disk);
    partition.update_log(|log, _| log.truncate_to(Offset(1))).unwrap();
    node.world.advance(1000);
    let _ = node.broker.tick();
    let last_step = std::iter::from_fn(|| node.world.next_job())
        .find(|job| job.sequence() == JobSequence::Cleaner(0));
    // Another retention check is due whenever the cleaner reads the clock.
    let remaining = Arc::new(AtomicI64::new(100));
    let (checks, broker) = (Arc::clone(&remaining), Arc::downgrade(&node.broker));
    node.world.extra_millis.get_or_init(|| {
        Box::new(move || {
            if let (count @ 1.., Some(broker)) =
                (checks.swap(0, Ordering::Relaxed), broker.upgrade())
            {
                broker.run_in_all_directories(DirectoryWork::Retention);
                checks.store(count - 1, Ordering::Relaxed);
            }
            0
        })
    });
    node.broker.run_job(last_step.unwrap());
    assert!(remaining.swap(0, Ordering::Relaxed) > 0, "the step ended only with the checks");
}

#[test]
fn a_segment_that_rolls_during_a_flush_is_flushed_next() {
    let disk = formatted();
    let settings = [("ottla.log.background.flush.ms", "-1"), ("log.index.size.max.bytes", "12")];
    let node = Arc::new(Node::start_with(&disk, &settings).unwrap());
    let partition = topic(&node, "t", &[]);
    write(&node, &partition, 0..2);
    let (writer, log) = (Arc::clone(&node), Arc::clone(&partition));
    disk.during_next_sync(move || write(&writer, &log, 2..4));
    node.run_jobs();
    assert_eq!(partition.recovery_point(), Offset(4));
}

#[test]
fn flush_ms_applies_during_the_pause_after_a_slow_background_flush() {
    let disk = formatted();
    disk.refuse_tree_syncs();
    let node = Node::start_with(
        &disk,
        &[("ottla.log.background.flush.ms", "0"), crate::durability::UNSYNCED],
    )
    .unwrap();
    let (slow, timed) = (topic(&node, "slow", &[]), topic(&node, "timed", &[("flush.ms", "1000")]));
    let delay = Arc::new(AtomicI64::new(0));
    let elapsed = Arc::clone(&delay);
    node.world.extra_millis.get_or_init(|| Box::new(move || elapsed.load(Ordering::Relaxed)));
    write(&node, &slow, [0]);
    disk.during_next_sync(move || delay.store(3000, Ordering::Relaxed));
    node.broker.run_in_all_directories(DirectoryWork::FlushAged);
    seal(&node, &timed);
    write(&node, &timed, [0]);
    write(&node, &slow, [0]);
    (0..30).for_each(|_| node.pass(100));
    assert_eq!((timed.recovery_point(), slow.recovery_point()), (Offset(1), Offset(1)));
    (0..80).for_each(|_| node.pass(100));
    assert_eq!(slow.recovery_point(), Offset(2));
}

#[test]
fn a_change_to_the_delete_policy_ends_a_running_compaction() {
    let disk = formatted();
    let node = Node::start_with(&disk, &SLOW_CLEANER).unwrap();
    let partition = topic(&node, "t", &[]);
    write(&node, &partition, (0..50).chain(40..50));
    seal(&node, &partition);
    await_compaction(&node, &disk);
    set(&node, (TOPIC, "t"), ("cleanup.policy", Some("delete")));
    (0..100).for_each(|_| node.pass(100));
    assert_eq!(records(&partition), 60);
    assert!(!disk.tree().iter().any(|name| name.ends_with(".cleaned")));
}
