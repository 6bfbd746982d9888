//! A future log follows its replica while the move waits for the metadata.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_fixtures::fake::{DIR, DIR_ID, LOCAL, TOPIC_ID, image, only, topic};
use ottla_locks::scheduled::{LockId, Scheduler, set_scheduler};
use ottla_metadata::Image;
use ottla_protocol::ids::Offset;
use ottla_replication::partition::{Partition, RemovalReason};
use ottla_storage::Disk;
use ottla_testkit::MemDisk;

use super::Fixture;
use super::tiered::{
    MORE, MORE_ID, SETTINGS, append_remote, formatted_disk, offsets, run_jobs, start, tiered_image,
};

fn untiered_image() -> Arc<Image> {
    image(topic("orders", &[LOCAL], 0))
}

/// Starts a log that rolls for each record of [`append_and_copy`].
fn start_rolling(disk: &MemDisk, image: Arc<Image>) -> Fixture {
    Fixture::start_in(
        disk,
        &[SETTINGS[0], SETTINGS[1], ("log.roll.ms", "100")],
        image,
        &[DIR, MORE],
    )
}

fn begin_move(fixture: &Fixture) {
    fixture.logs.moves.move_replica(&fixture.partition, &fixture.logs.ctx.directories[1]);
    run_jobs(fixture);
}

fn append_and_copy(fixture: &Fixture, records: usize) {
    for _ in 0..records {
        fixture.append();
        run_jobs(fixture);
    }
}

/// The base offsets of the future log's segments, including those that await deletion.
fn future_segments(disk: &MemDisk) -> Vec<i64> {
    let list = |dir: &Path| disk.list(dir).unwrap().into_iter().map(|entry| entry.name);
    let future = only(list(Path::new(MORE)).filter(|name| name.ends_with("-future")).collect());
    let files = list(&Path::new(MORE).join(future));
    let mut bases: Vec<_> =
        files.filter_map(|name| name.split_once(".log")?.0.parse().ok()).collect();
    bases.sort_unstable();
    bases
}

#[test]
fn a_future_log_follows_the_log_start_offset_also_when_a_crash_lowers_it() {
    let disk = formatted_disk();
    let fixture = start_rolling(&disk, untiered_image());
    begin_move(&fixture);
    append_and_copy(&fixture, 4);
    assert_eq!(future_segments(&disk), [0, 1, 2, 3]);
    fixture.partition.update_log(|log, _| Ok(log.increase_log_start_offset(Offset(2)))).unwrap();
    run_jobs(&fixture);
    assert_eq!(future_segments(&disk), [2, 3]);

    let disk = disk.crash_keep_all();
    let fixture = start_rolling(&disk, untiered_image());
    assert_eq!(offsets(&fixture), [0, 0, 4].map(Offset));
    fixture.logs.moves.resume();
    run_jobs(&fixture);
    assert_eq!(future_segments(&disk), [0, 1, 2, 3]);
}

#[test]
fn a_future_log_follows_local_retention_and_keeps_the_remote_offsets() {
    let disk = formatted_disk();
    let fixture = start_rolling(&disk, tiered_image(DIR_ID));
    begin_move(&fixture);
    append_and_copy(&fixture, 3);
    append_remote(&fixture);
    append_and_copy(&fixture, 1);
    assert_eq!(future_segments(&disk), [4]);
    fixture.deps.cache.set_image(tiered_image(MORE_ID));
    run_jobs(&fixture);
    assert_eq!(fixture.partition.directory().id, MORE_ID);
    assert_eq!(offsets(&start(&disk.crash_drop_all(), MORE_ID)), [0, 4, 5].map(Offset));
}

#[test]
fn a_new_replica_moves_although_the_move_of_its_removed_predecessor_has_not_ended() {
    let (disk, image) = (formatted_disk(), tiered_image(DIR_ID));
    let mut fixture = start_rolling(&disk, Arc::clone(&image));
    begin_move(&fixture);
    append_and_copy(&fixture, 2);
    let removed = fixture.deps.partitions.remove(TOPIC_ID, fixture.partition.name.index).unwrap();
    fixture.logs.deleter.delete_replicas(&[removed], RemovalReason::MovedAway, |_| {});
    fixture.logs.open_log(&image, &only(fixture.logs.prepare(&image)));
    fixture.partition = fixture.deps.partitions.get(TOPIC_ID, 0).unwrap();
    begin_move(&fixture);
    assert_eq!(future_segments(&disk), [0]);
}

/// Removes a replica before a task takes its `countdown`th outermost lock.
struct RemoveAtLock {
    partition: Arc<Partition>,
    countdown: Cell<i32>,
    held: Cell<i32>,
}

impl Scheduler for RemoveAtLock {
    fn acquire(&self, _: LockId, _: Option<Duration>, attempt: &dyn Fn() -> bool) -> bool {
        // Every task holds the lock that excludes a shutdown.
        let is_outermost = self.held.replace(self.held.get() + 1) == 1;
        if is_outermost && self.countdown.replace(self.countdown.get() - 1) == 1 {
            set_scheduler(None);
            self.partition.mark_removed(RemovalReason::MovedAway);
        }
        attempt()
    }

    fn wait(&self, _: LockId, _: Option<Duration>, condition: &dyn Fn() -> bool) -> bool {
        condition()
    }

    fn release(&self, _: LockId) {
        self.held.set(self.held.get() - 1);
    }
}

#[test]
fn a_removal_at_any_point_of_a_step_deletes_the_future_log() {
    for lock in 1..40 {
        let disk = formatted_disk();
        let fixture = start_rolling(&disk, untiered_image());
        begin_move(&fixture);
        append_and_copy(&fixture, 1);
        let partition = Arc::clone(&fixture.partition);
        let remover = RemoveAtLock { partition, countdown: lock.into(), held: 0.into() };
        set_scheduler(Some(Box::leak(Box::new(remover))));
        run_jobs(&fixture);
        set_scheduler(None);
        assert!(fixture.partition.is_removed(), "the steps take fewer than {lock} locks");
        let entries = disk.list(Path::new(MORE)).unwrap();
        assert!(!entries.iter().any(|it| it.name.ends_with("-future")), "at lock {lock}");
    }
}
