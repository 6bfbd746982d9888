//! Moves of partitions whose producers never pause.

use std::sync::Arc;

use ottla_broker::jobs::Job;
use ottla_broker::{Broker, Partition};
use parking_lot::Mutex;

use super::*;

const SYNCED: (&str, &str) = ("flush.messages", "1");

/// Appends a record of `bytes` whose value is its offset, without waiting for the acknowledgement.
fn append(broker: &Broker, partition: &Arc<Partition>, bytes: usize) {
    let (now, mut batch) = (broker.env().now(), BatchBuilder::new(BatchOptions::default()));
    let value = partition.log_end_offset().to_string();
    batch.append(now.wall, Some(&vec![0; bytes]), Some(value.as_bytes())).unwrap();
    if partition.append_own(&batch.build().unwrap(), None, now).unwrap().flush {
        broker.env().submit(Job::flush(Arc::clone(partition)));
    }
}

fn during_each_sync(disk: &MemDisk, action: impl Fn() + Send + 'static) {
    let same = disk.clone();
    disk.during_next_sync(move || {
        action();
        during_each_sync(&same, action);
    });
}

/// Runs single jobs, because the flushes never end. Returns whether the replica has moved.
fn moves_under_load(disk: &MemDisk, node: &Node, load: impl Fn() + Send + 'static) -> bool {
    load();
    during_each_sync(disk, load);
    move_to(node, &mut node.connect(), MORE);
    let has_moved = (0..60).any(|_| {
        node.world.advance(10);
        let _ = node.broker.tick();
        node.world.next_job().into_iter().for_each(|job| node.broker.run_job(job));
        directory(node) == MORE
    });
    disk.during_next_sync(|| {});
    node.run_jobs();
    has_moved
}

fn assert_complete(node: &Node) {
    let offsets = partition(node).offsets(None).unwrap();
    let all = Vec::from_iter(offsets.log_start.0 as u32..offsets.log_end.0 as u32);
    assert_eq!(numbers(node, &mut node.connect()), all);
    assert!(node.broker.directories().iter().all(|dir| dir.offline().is_none()));
}

#[test]
fn a_move_ends_although_a_large_batch_arrives_during_each_fsync() {
    let (disk, node) = node_with_topic(&[]);
    let (broker, replica) = (Arc::clone(&node.broker), partition(&node));
    assert!(moves_under_load(&disk, &node, move || append(&broker, &replica, 300_000)));
    assert_complete(&node);
}

#[test]
fn a_move_ends_although_the_log_start_offset_rises_during_each_fsync() {
    let (disk, node) = node_with_topic(&[("flush.messages", crate::durability::UNSYNCED.1)]);
    assert!(produce(&node, &mut node.connect(), 0..100));
    let (broker, replica) = (Arc::clone(&node.broker), partition(&node));
    assert!(moves_under_load(&disk, &node, move || {
        append(&broker, &replica, 10);
        replica
            .update_log(|log, at| Ok(log.increase_log_start_offset(at.log_end.plus(-100))))
            .unwrap();
    }));
    assert_complete(&node);
    assert_eq!(numbers(&node, &mut node.connect()).len(), 100);
}

#[test]
fn a_move_ends_although_a_flush_always_runs_and_a_power_failure_loses_no_acknowledged_record() {
    let (disk, node) = node_with_topic(&[SYNCED]);
    let crashes = Arc::new(Mutex::new(Vec::new()));
    let (broker, replica) = (Arc::clone(&node.broker), partition(&node));
    let (same, taken) = (disk.clone(), Arc::clone(&crashes));
    assert!(moves_under_load(&disk, &node, move || {
        taken.lock().push((same.crash_drop_all(), replica.high_watermark()));
        append(&broker, &replica, 10);
    }));
    assert_complete(&node);
    crashes.lock().push((disk.crash_drop_all(), partition(&node).high_watermark()));
    for (at, (crashed, acknowledged)) in (0..).zip(&*crashes.lock()) {
        assert!(after(crashed, at).len() as i64 >= acknowledged.0, "in fsync {at}");
    }
}

#[test]
fn a_flush_of_the_old_log_acknowledges_nothing_once_the_switch_has_begun() {
    let (disk, node) = node_with_topic(&[SYNCED]);
    let replica = partition(&node);
    move_to(&node, &mut node.connect(), MORE);
    node.run_jobs();
    append(&node.broker, &replica, 10);
    assert!(matches!(node.world.next_job().unwrap().kind(), ottla_broker::jobs::JobKind::Flush));
    // The queued flush reads its work after the future log's last fsync, and ends after the switch.
    let work = Arc::new(Mutex::new(None));
    let (broker, old, slot) = (Arc::clone(&node.broker), partition(&node), Arc::clone(&work));
    during_each_sync(&disk, move || {
        if old.directory().path == Path::new(DIR) {
            append(&broker, &old, 10);
            *slot.lock() = Some(old.flush_work().unwrap().covers);
        }
    });
    node.pass(10);
    disk.during_next_sync(|| {});
    assert_eq!(directory(&node), MORE);
    let must_flush_again = replica.flushed(Ok(work.lock().unwrap()), node.broker.env().now());
    assert_eq!((must_flush_again, replica.high_watermark()), (true, Offset(0)));
    node.broker.run_job(Job::flush(Arc::clone(&replica)));
    assert_complete(&node);
    assert_eq!(after(&disk.crash_drop_all(), 0).len() as i64, replica.log_end_offset().0);
}

#[test]
fn a_move_leaves_a_disk_that_is_too_full_for_a_flush() {
    let (disk, node) = node_with_topic(&[SYNCED]);
    disk.fail(Fault::on(OpKind::Write).path("/data/t-0/leader-epoch*").error(Errno::NoSpace));
    append(&node.broker, &partition(&node), 10);
    node.run_jobs();
    assert_eq!(partition(&node).recovery_point(), Offset(0));
    move_to(&node, &mut node.connect(), MORE);
    (0..30).for_each(|_| node.pass(100));
    assert_eq!(directory(&node), MORE);
    assert_complete(&node);
}

#[test]
fn a_move_outlasts_a_temporary_error_in_any_file_of_its_destination() {
    for file in ["*.log", "partition.metadata*", "leader-epoch*", "log-start-offset*"] {
        let (disk, node) = node_with_topic(&[]);
        assert!(produce(&node, &mut node.connect(), 0..9));
        let writes = Fault::on(OpKind::Write).path(&format!("/more*/{file}"));
        disk.fail(writes.error(Errno::NoSpace));
        move_to(&node, &mut node.connect(), MORE);
        (0..30).for_each(|_| node.pass(100));
        assert_eq!(directory(&node), DIR, "{file}");
        disk.clear_faults();
        (0..30).for_each(|_| node.pass(100));
        assert_eq!(directory(&node), MORE, "{file}");
        assert_complete(&node);
    }
}

fn replica_of(node: &Node, topic: &str) -> Arc<Partition> {
    node.broker.partitions.get(node.broker.image().topic(topic).unwrap().id, 0).unwrap()
}

/// Creates a topic with `batches` of 10 kB, and starts its move. Returns the replica and its destination.
fn start_move(node: &Node, topic: &str, batches: u32) -> (Arc<Partition>, &'static Path) {
    create(node, &mut node.connect(), topic, &[]);
    let replica = replica_of(node, topic);
    (0..batches).for_each(|_| append(&node.broker, &replica, 10_000));
    let target = if replica.directory().path == Path::new(DIR) { MORE } else { DIR };
    assert_eq!(try_move_to(node, &mut node.connect(), target, topic), ErrorCode::None);
    (replica, Path::new(target))
}

#[test]
fn throttled_moves_end_one_by_one_although_their_producers_together_exceed_the_limit() {
    let (_, node) = node_with_topic(&[]);
    set_rate(&node, &mut node.connect());
    // The limit is 160 kB/s. The first partition takes 200 kB/s, and each of the others 50 kB/s.
    let (hopeless, _) = start_move(&node, "hopeless", 10);
    let moves = ["a", "b", "c", "d"].map(|topic| start_move(&node, topic, 10));
    assert!((0..12_000).any(|step| {
        if step % 10 == 0 {
            append(&node.broker, &hopeless, 20_000);
            // Retention keeps it smaller than the others.
            hopeless
                .update_log(|log, at| Ok(log.increase_log_start_offset(at.log_end.plus(-4))))
                .unwrap();
            moves.iter().for_each(|(replica, _)| append(&node.broker, replica, 5000));
        }
        node.pass(10);
        moves.iter().all(|(replica, target)| replica.directory().path == *target)
    }));
}

#[test]
fn the_rate_limit_applies_to_logs_that_fit_into_one_step() {
    let (_, node) = node_with_topic(&[]);
    set_rate(&node, &mut node.connect());
    let move_small = |number| {
        let topic = format!("small{number}");
        create(&node, &mut node.connect(), &topic, &[]);
        let replica = replica_of(&node, &topic);
        append(&node.broker, &replica, 16_000);
        let target = if replica.directory().path == Path::new(DIR) { MORE } else { DIR };
        assert_eq!(try_move_to(&node, &mut node.connect(), target, &topic), ErrorCode::None);
        move || replica.directory().path == Path::new(target)
    };
    let moves: Vec<_> = (0..20).map(move_small).collect();
    let moved_after = |millis: i32| {
        (0..millis / 10).for_each(|_| node.pass(10));
        moves.iter().filter(|has_moved| has_moved()).count()
    };
    // The limit allows ten logs per second, and each of the two workers pays after its copy.
    assert!(moved_after(1000) <= 12);
    assert_eq!(moved_after(2000), 20);
}

#[test]
fn a_move_that_backs_off_does_not_delay_another() {
    let disk = formatted_with(&[DIR, MORE]);
    let node =
        Node::start_with(&disk, &[DIRS, ("num.replica.alter.log.dirs.threads", "1")]).unwrap();
    disk.fail(Fault::on(OpKind::Write).path("*/full-0.*-future/*.log").error(Errno::NoSpace));
    start_move(&node, "full", 1);
    let (replica, target) = start_move(&node, "large", 500);
    (0..150).for_each(|_| node.pass(10));
    assert_eq!(replica.directory().path, target);
}

#[test]
fn a_replica_is_created_in_the_directory_that_was_requested_before_it_existed() {
    for target in [DIR, MORE] {
        let (_, node) = node_with_topic(&[]);
        let error = try_move_to(&node, &mut node.connect(), target, "later");
        assert_eq!(error, ErrorCode::UnknownTopicOrPartition);
        create(&node, &mut node.connect(), "later", &[]);
        assert_eq!(replica_of(&node, "later").directory().path, Path::new(target));
    }
}
