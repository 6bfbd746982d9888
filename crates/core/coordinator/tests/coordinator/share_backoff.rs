//! The retry backoff of a share partition.

use ottla_coordinator::{
    Acknowledge, Acquire, AcquireMode, DeliveryState, RetryBackoff, ShareChange,
    ShareCoordinatorConfig, ShareCoordinatorShard, ShareLimits, SharePartition, ShareState,
    ShareStateOperation, StateBatch, WaitingRecords,
};
use ottla_protocol::ids::Monotonic;
use ottla_testkit::Rng;

use crate::node::Node;

const LIMITS: ShareLimits = ShareLimits {
    delivery_count: 5,
    window: 4,
    lock_ms: 1000,
    dead_letters: true,
    keeps_exhausted: false,
};
const BACKOFF: RetryBackoff =
    RetryBackoff { initial_ms: 100, spares_first_retry: false, max_ms: 500 };
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;

/// A share coordinator with one share partition.
struct Coordinator(Node<ShareCoordinatorShard>);

impl Coordinator {
    fn start() -> Self {
        let mut coordinator = Self(Node::new(ShareCoordinatorConfig::default()));
        coordinator.submit(ShareStateOperation::Initialize { state_epoch: 0, start_offset: 0 });
        coordinator
    }

    fn submit(&mut self, operation: ShareStateOperation) -> ShareState {
        crate::share::submit(&mut self.0, "g", operation)
    }

    fn write(&mut self, change: ShareChange) {
        let ShareChange { start_offset, complete_count, batches, .. } = change;
        self.submit(ShareStateOperation::Write {
            state_epoch: 0,
            leader_epoch: 0,
            is_epoch_current: false,
            start_offset,
            complete_count,
            batches,
        });
    }
}

fn at(millis: i64) -> Monotonic {
    Monotonic(0).plus_millis(millis)
}

fn load(batches: &[StateBatch]) -> SharePartition {
    let mut partition = SharePartition::new(LIMITS, 0, batches);
    partition.set_backoff(BACKOFF);
    partition
}

/// Fetches from a log of `end` batches with one record each, and returns the acquired offsets.
fn fetch(partition: &mut SharePartition, end: i64, now: i64) -> Vec<i64> {
    partition.end_delays(at(now));
    let batches: Vec<_> =
        (partition.next_offset().unwrap_or(end)..end).map(|at| (at, at)).collect();
    let request = Acquire { mode: AcquireMode::Batches, records_max: 100, batch_size: 100 };
    let acquired = partition.acquire(&"m".into(), &request, &batches, at(now));
    acquired.iter().flat_map(|range| range.first..=range.last).collect()
}

fn acknowledge(partition: &mut SharePartition, types: &[i8], now: i64) -> ShareChange {
    let batch = Acknowledge { first: 0, last: types.len() as i64 - 1, types: types.to_vec() };
    partition.acknowledge(&"m".into(), &[batch], at(now)).unwrap().unwrap()
}

#[test]
fn the_delay_doubles_up_to_its_maximum_and_spares_the_dead_letter() {
    let (mut partition, mut now) = (load(&[]), 0);
    assert_eq!(fetch(&mut partition, 1, now), [0]);
    for delay in [100, 200, 400, 500] {
        assert_eq!(
            acknowledge(&mut partition, &[RELEASE], now).batches[0].state,
            DeliveryState::Available
        );
        now += delay;
        assert_eq!(partition.next_due(), Some(at(now)));
        assert_eq!(fetch(&mut partition, 1, now - 1), [0; 0]);
        assert_eq!(fetch(&mut partition, 1, now), [0]);
    }
    assert_eq!(acknowledge(&mut partition, &[RELEASE], now).dead_letters.len(), 1);
    assert_eq!(partition.next_due(), None);
}

#[test]
fn other_records_are_delivered_until_the_unfinished_ones_fill_the_window() {
    let mut partition = load(&[]);
    fetch(&mut partition, 2, 0);
    acknowledge(&mut partition, &[RELEASE, ACCEPT], 0);
    for first in [2, 5, 8] {
        assert_eq!(fetch(&mut partition, 100, 1), [first, first + 1, first + 2]);
        let waiting =
            WaitingRecords { count: 1, first_offset: 0, next_due: at(100), holds_window: false };
        assert_eq!(partition.waiting(at(1)), Some(waiting));
        let kind = if first == 8 { RELEASE } else { ACCEPT };
        let batch = Acknowledge { first, last: first + 2, types: vec![kind] };
        partition.acknowledge(&"m".into(), &[batch], at(1)).unwrap();
    }
    assert_eq!(fetch(&mut partition, 100, 2), [0; 0]);
    assert_eq!(partition.waiting(at(2)).map(|it| (it.count, it.holds_window)), Some((4, true)));
    assert_eq!(fetch(&mut partition, 100, 100), [0]);
}

#[test]
fn an_outage_takes_in_no_more_than_the_window_of_a_large_batch() {
    let mut partition = load(&[]);
    let request = Acquire { mode: AcquireMode::Batches, records_max: 100, batch_size: 100 };
    let acquired = partition.acquire(&"m".into(), &request, &[(0, 9999)], at(0));
    assert_eq!((acquired[0].first, acquired[0].last), (0, 3));
    acknowledge(&mut partition, &[RELEASE; 4], 0);
    assert_eq!(partition.next_offset(), None);
}

/// Every other offset is a marker, and a few records wait for the whole test. Writes reach the coordinator in any order.
#[test]
fn the_stored_ranges_stay_below_twice_the_window_and_keep_every_unfinished_record() {
    for seed in crate::seeds(20) {
        let mut rng = Rng::new(seed);
        let limits = ShareLimits { window: 20, ..LIMITS };
        let mut partition = SharePartition::new(limits, 0, &[]);
        partition.set_backoff(RetryBackoff {
            initial_ms: 900_000,
            spares_first_retry: false,
            max_ms: 900_000,
        });
        let mut coordinator = Coordinator::start();
        let mut waiting = Vec::new();
        while partition.end() < 4000 {
            let mut offset = partition.next_offset().unwrap();
            let request = Acquire { mode: AcquireMode::Batches, records_max: 9, batch_size: 9 };
            let mut acquisition = partition.begin_acquisition(&"m".into(), &request, at(0));
            while acquisition.next_offset(offset).is_some() {
                if offset % 2 == 0 {
                    acquisition.take(offset, offset);
                } else {
                    acquisition.skip(offset, offset);
                }
                offset += 1;
            }
            let (acquired, change) = acquisition.finish();
            let mut changes = Vec::from_iter(change);
            for range in acquired {
                let is_poison = waiting.len() < 15 && rng.chance(1, 100);
                waiting.extend(is_poison.then_some(range.first));
                let kind = if is_poison { RELEASE } else { *rng.pick(&[ACCEPT, ACCEPT, GAP]) };
                let batch = Acknowledge { first: range.first, last: range.last, types: vec![kind] };
                changes.extend(partition.acknowledge(&"m".into(), &[batch], at(0)).unwrap());
            }
            while !changes.is_empty() {
                coordinator.write(changes.swap_remove(rng.below(changes.len() as u64) as usize));
            }
            let stored = coordinator.submit(ShareStateOperation::Read {
                leader_epoch: 0,
                epoch_starts: Default::default(),
            });
            assert!(stored.batches.len() <= 2 * waiting.len() + 22, "seed {seed}: {stored:?}");
        }
        let stored = coordinator.submit(ShareStateOperation::Read {
            leader_epoch: 0,
            epoch_starts: Default::default(),
        });
        let mut reloaded = SharePartition::new(limits, stored.start_offset, &stored.batches);
        assert_eq!(fetch(&mut reloaded, partition.end(), 0), waiting, "seed {seed}");
        let summary = coordinator.submit(ShareStateOperation::ReadSummary);
        let lag = partition.end() - summary.start_offset - i64::from(summary.complete_count);
        assert_eq!((summary.start_offset, lag), (waiting[0], waiting.len() as i64), "seed {seed}");
    }
}

#[test]
fn a_summary_starts_at_the_first_unfinished_record() {
    let mut partition = SharePartition::new(LIMITS, 0, &[]);
    let mut coordinator = Coordinator::start();
    fetch(&mut partition, 4, 0);
    coordinator.write(acknowledge(&mut partition, &[ACCEPT, GAP, RELEASE, ACCEPT], 0));
    let summary = coordinator.submit(ShareStateOperation::ReadSummary);
    assert_eq!((summary.start_offset, summary.complete_count), (2, 1));
}

#[test]
fn an_expired_lock_and_a_closed_session_cause_no_delay() {
    let mut partition = load(&[]);
    fetch(&mut partition, 1, 0);
    partition.expire(at(1000)).unwrap();
    assert_eq!(fetch(&mut partition, 1, 1000), [0]);
    partition.release(&"m".into(), at(1000)).unwrap();
    assert_eq!(fetch(&mut partition, 1, 1000), [0]);
}

#[test]
fn a_deleted_or_compacted_record_stops_waiting() {
    let mut partition = load(&[]);
    fetch(&mut partition, 3, 0);
    acknowledge(&mut partition, &[RELEASE; 3], 0);
    partition.log_starts_at(1);
    partition.give_up(&[(2, 2)]).unwrap();
    assert_eq!(partition.waiting(at(0)).map(|it| (it.count, it.first_offset)), Some((1, 1)));
    assert_eq!(partition.take_failures().discarded, 1, "compaction leaves a newer record");
}

#[test]
fn a_reload_restores_only_the_delays_whose_delivery_count_is_unchanged() {
    let mut partition = load(&[]);
    fetch(&mut partition, 3, 0);
    acknowledge(&mut partition, &[RELEASE; 3], 0);
    let stored = |offset, count| StateBatch {
        first: offset,
        last: offset,
        state: DeliveryState::Available,
        count,
    };
    let mut reloaded = load(&[stored(1, 1), stored(2, 2)]);
    reloaded.restore_delays(&partition);
    assert_eq!(fetch(&mut reloaded, 3, 1), [0, 2]);
    assert_eq!(fetch(&mut reloaded, 3, 100), [1]);
}
