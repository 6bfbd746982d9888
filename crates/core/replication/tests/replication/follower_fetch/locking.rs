//! Tests that a fetcher does not hold the fetchers' lock while it takes a partition's lock.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use ottla_locks::scheduled::{LockId, Scheduler, set_scheduler};

use super::*;

/// Runs the work of another thread just before one lock is taken.
#[derive(Default)]
struct Interleaving {
    /// The lock that was taken last.
    latest: Cell<Option<LockId>>,
    watched: Cell<Option<LockId>>,
    other_thread: RefCell<Option<Box<dyn FnMut()>>>,
}

impl Interleaving {
    /// Runs `other_thread` each time before this thread takes the lock of `partition`.
    fn before_locking(partition: &Partition, other_thread: impl FnMut() + 'static) {
        let interleaving: &'static Self = Box::leak(Box::default());
        set_scheduler(Some(interleaving));
        let _ = partition.leader_epoch();
        interleaving.watched.set(interleaving.latest.get());
        interleaving.other_thread.replace(Some(Box::new(other_thread)));
    }
}

impl Scheduler for Interleaving {
    fn acquire(&self, lock: LockId, _: Option<Duration>, attempt: &dyn Fn() -> bool) -> bool {
        if self.watched.get() == Some(lock)
            && let Some(mut other_thread) = self.other_thread.take()
        {
            other_thread();
            self.other_thread.replace(Some(other_thread));
        }
        self.latest.set(Some(lock));
        assert!(attempt(), "a thread holds a shared lock while it waits for a partition");
        true
    }

    fn wait(&self, _: LockId, _: Option<Duration>, condition: &dyn Fn() -> bool) -> bool {
        condition()
    }

    fn release(&self, _: LockId) {}
}

#[test]
fn no_fetcher_holds_the_shared_lock_while_it_takes_a_partitions() {
    let mut follower = Follower::new(1, &[]);
    let (manager, waits) = (Arc::clone(&follower.manager), Rc::new(Cell::new(0)));
    let counted = Rc::clone(&waits);
    Interleaving::before_locking(&follower.partition(0), move || {
        // This takes the fetchers' lock, which the scheduler asserts to be free.
        let _ = manager.replica_lag();
        counted.set(counted.get() + 1);
    });
    follower.start();
    follower.respond(0, vec![follower.record(0, 10)]);
    let partition = follower.partition(0);
    partition.update_log(|log, _| Ok(log.increase_log_start_offset(Offset(1)))).unwrap();
    partition.log_start_checkpointed(Offset(1));
    follower.pass(0);
    follower.respond(0, Vec::new());
    assert_eq!(only(only(follower.request(0).topics).partitions).log_start_offset, 1);
    follower.sync_every_append(0);
    follower.pass(0);
    set_scheduler(None);
    assert!(waits.get() > 0);
}

#[test]
fn a_partition_that_joins_a_fetcher_during_its_checks_is_not_acknowledged_before_its_fsync() {
    let mut follower = Follower::new(2, &[]);
    follower.sync_every_append(0);
    follower.start();
    follower.respond(0, vec![follower.record(1, 10)]);
    let flush = only(follower.respond(SYNCED, vec![follower.record(0, 10)]));
    let ReplicationJob::Flush(flushed) = flush else { panic!("expected a flush") };
    let work = flushed.flush_work().unwrap();
    flushed.flushed(work.run().map(|()| work.covers), follower.deps.runtime.now());

    let (manager, mut joining) = (Arc::clone(&follower.manager), Some(follower.partition(1)));
    Interleaving::before_locking(&flushed, move || {
        let Some(partition) = joining.take() else { return };
        crate::configure(&partition, |topic| topic.flush_messages = 1);
        manager.on_config_changed();
    });
    follower.manager.on_flushed(&flushed);
    set_scheduler(None);
    assert_eq!(follower.listed(SYNCED), [(0, 1)]);

    follower.run(only(follower.deps.runtime.take_jobs()));
    follower.respond(SYNCED, Vec::new());
    assert_eq!(follower.listed(SYNCED), [(1, 1)]);
}
