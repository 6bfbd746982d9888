//! The retry backoff of a share partition.

use ottla_coordinator::{
    Acknowledge, Acquire, AcquireMode, DeliveryState, RetryBackoff, ShareChange, ShareLimits,
    SharePartition, StateBatch, WaitingRecords,
};
use ottla_protocol::ids::Monotonic;

const LIMITS: ShareLimits =
    ShareLimits { delivery_count: 5, window: 4, lock_ms: 1000, dead_letters: true };
const BACKOFF: RetryBackoff = RetryBackoff { initial_ms: 100, max_ms: 500 };
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;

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
fn other_records_are_delivered_until_a_waiting_one_holds_the_window() {
    let mut partition = load(&[]);
    fetch(&mut partition, 2, 0);
    acknowledge(&mut partition, &[RELEASE, ACCEPT], 0);
    let waiting =
        WaitingRecords { count: 1, first_offset: 0, next_due: at(100), holds_window: false };
    assert_eq!(partition.waiting(at(1)), Some(waiting));
    assert_eq!(fetch(&mut partition, 10, 1), [2, 3]);
    assert_eq!(partition.waiting(at(1)), Some(WaitingRecords { holds_window: true, ..waiting }));
    assert_eq!(partition.waiting(at(100)), None);
    assert_eq!(fetch(&mut partition, 10, 100), [0]);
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
