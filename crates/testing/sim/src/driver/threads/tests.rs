use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_broker::jobs::{JobQueue, JobSequence};
use ottla_locks::{Monitor, Mutex};

use super::*;
use crate::time::SECOND;

fn start(threads: &Threads, number: usize, job: impl FnOnce() + 'static) {
    let id = (1, JobQueueKey(JobQueue::Quorum, JobSequence::Cleaner(number)));
    threads.spawn(id, job);
    threads.poll(id);
}

/// Polls the threads until none is due any more. Returns the time of the last poll.
fn run(threads: &Threads) -> u64 {
    let (mut due, mut now) = (BTreeSet::from_iter(threads.take_wakeups()), 0);
    while let Some((at, id)) = due.pop_first() {
        now = at;
        threads.set_now(now);
        threads.poll(id);
        due.extend(threads.take_wakeups());
    }
    now
}

#[test]
fn jobs_wait_for_a_lock_that_is_held_across_an_fsync() {
    let (threads, count) = (Threads::new(Rng::new(0)), Arc::new(Mutex::new(0)));
    for number in 0..4 {
        let count = Arc::clone(&count);
        start(&threads, number, move || {
            let mut count = count.lock();
            block_on(SECOND, || *count += 1);
        });
    }
    assert!(run(&threads) >= 2 * SECOND);
    assert_eq!(*count.lock(), 4);
}

#[test]
fn the_driver_gets_the_lock_of_a_suspended_job() {
    let (threads, value) = (Threads::new(Rng::new(0)), Arc::new(Mutex::new(0)));
    let shared = Arc::clone(&value);
    start(&threads, 0, move || {
        let mut value = shared.lock();
        sleep(SECOND);
        *value = 7;
    });
    assert!(value.try_lock().is_none());
    assert_eq!(*value.lock(), 7);
}

#[test]
fn a_wait_times_out_in_virtual_time() {
    let threads = Threads::new(Rng::new(0));
    start(&threads, 0, || {
        assert!(!Monitor::<bool>::default().wait_until(Some(Duration::from_hours(1)), |it| *it));
    });
    assert_eq!(run(&threads), 3600 * SECOND);
}

#[test]
#[should_panic(expected = "deadlock")]
fn opposite_lock_orders_are_reported() {
    let (threads, locks) = (Threads::new(Rng::new(0)), Arc::new([Mutex::new(()), Mutex::new(())]));
    for first in 0..2 {
        let locks = Arc::clone(&locks);
        start(&threads, first, move || {
            let _held = locks[first].lock();
            sleep(SECOND);
            drop(locks[1 - first].lock());
        });
    }
    run(&threads);
    threads.finish(1);
}
