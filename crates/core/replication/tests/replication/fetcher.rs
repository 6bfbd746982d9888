//! A follower's fetch session: the contents and timing of its requests.

use std::time::Duration;

use ottla_protocol::ids::{LeaderEpoch, Monotonic, Offset, PartitionIndex};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_replication::{
    FetchPlan, FetchPosition, Fetcher, FollowerStep, PartitionKey, PartitionResponse,
};

const BACKOFF: Duration = Duration::from_secs(1);
const FOUND: PartitionResponse =
    PartitionResponse { error: ErrorCode::None, diverging: None, high_watermark: Offset(5) };

fn key(index: i32) -> PartitionKey {
    PartitionKey { topic_id: Uuid::from_u128(7), index: PartitionIndex(index) }
}

fn position(offset: i64) -> FetchPosition {
    let epoch = LeaderEpoch(3);
    FetchPosition {
        offset: Offset(offset),
        last_epoch: epoch,
        leader_epoch: epoch,
        log_start: Offset(0),
    }
}

fn fetcher(partitions: i32) -> Fetcher {
    let mut fetcher = Fetcher::new(BACKOFF);
    (0..partitions).for_each(|index| fetcher.follow(key(index), position(0)));
    fetcher
}

/// Returns the partitions and fetch offsets that a request lists.
fn listed(plan: &FetchPlan) -> Vec<(i32, i64)> {
    plan.partitions.iter().map(|(key, position)| (key.index.0, position.offset.0)).collect()
}

fn at(millis: u64) -> Monotonic {
    Monotonic(millis * 1000)
}

#[test]
fn a_request_names_what_changed() {
    let mut fetcher = fetcher(3);
    let plan = fetcher.plan(at(0)).unwrap();
    assert_eq!((plan.session_id, plan.session_epoch), (0, 0));
    assert_eq!(listed(&plan), [(0, 0), (1, 0), (2, 0)]);
    assert_eq!(fetcher.plan(at(0)), None, "one at a time");
    assert!(fetcher.on_response(77, ErrorCode::None, at(1)));
    assert_eq!(fetcher.step(key(1), &FOUND, at(1)), FollowerStep::Append);
    fetcher.moved(key(1), Offset(5), LeaderEpoch(3), Offset(0));
    fetcher.on_processed();
    let plan = fetcher.plan(at(1)).unwrap();
    assert_eq!((plan.session_id, plan.session_epoch), (77, 1));
    assert_eq!(listed(&plan), [(1, 5)]);
    assert!(fetcher.on_response(77, ErrorCode::None, at(2)));
    fetcher.forget(key(0));
    fetcher.on_processed();
    let plan = fetcher.plan(at(2)).unwrap();
    assert_eq!((listed(&plan), plan.session_epoch), (vec![], 2));
    assert_eq!(plan.forgotten, [key(0)]);
}

#[test]
fn a_lost_session_restarts_with_a_full_fetch() {
    for error in [ErrorCode::FetchSessionIdNotFound, ErrorCode::InvalidFetchSessionEpoch] {
        let mut fetcher = fetcher(2);
        fetcher.plan(at(0)).unwrap();
        assert!(fetcher.on_response(77, ErrorCode::None, at(1)));
        fetcher.moved(key(1), Offset(5), LeaderEpoch(3), Offset(0));
        fetcher.on_processed();
        fetcher.plan(at(1)).unwrap();
        assert!(!fetcher.on_response(0, error, at(2)));
        let plan = fetcher.plan(at(2)).unwrap();
        assert_eq!((plan.session_id, plan.session_epoch), (0, 0));
        assert_eq!(listed(&plan), [(0, 0), (1, 5)]);
        // A request without a response also leads to a full fetch, after the backoff.
        fetcher.failed(at(3));
        assert_eq!(fetcher.plan(at(1002)), None);
        assert_eq!(fetcher.next_deadline(), at(1003));
        assert_eq!(listed(&fetcher.plan(at(1003)).unwrap()), [(0, 0), (1, 5)]);
    }
}

#[test]
fn the_request_after_a_failure_closes_the_old_session() {
    let mut fetcher = fetcher(2);
    fetcher.plan(at(0)).unwrap();
    assert!(fetcher.on_response(77, ErrorCode::None, at(1)));
    fetcher.on_processed();
    fetcher.plan(at(1)).unwrap();
    fetcher.failed(at(2));
    let plan = fetcher.plan(at(1002)).unwrap();
    assert_eq!((plan.session_id, plan.session_epoch), (77, 0));
    assert_eq!(listed(&plan), [(0, 0), (1, 0)]);
    assert!(fetcher.on_response(0, ErrorCode::None, at(1003)));
    fetcher.on_processed();
    assert_eq!(fetcher.plan(at(1003)).unwrap().session_id, 0);
}

#[test]
fn a_stale_response_is_ignored() {
    let mut fetcher = fetcher(1);
    fetcher.plan(at(0)).unwrap();
    // Leadership moved away and back, in a later epoch, while the request was in flight.
    fetcher.follow(key(0), FetchPosition { leader_epoch: LeaderEpoch(5), ..position(0) });
    assert!(fetcher.on_response(77, ErrorCode::None, at(1)));
    assert_eq!(fetcher.step(key(0), &FOUND, at(1)), FollowerStep::Nothing);
    assert_eq!(fetcher.step(key(9), &FOUND, at(1)), FollowerStep::Nothing);
}

#[test]
fn a_partition_with_an_error_backs_off() {
    let mut fetcher = fetcher(2);
    fetcher.on_processed();
    fetcher.plan(at(0)).unwrap();
    assert!(fetcher.on_response(77, ErrorCode::None, at(1)));
    let rejected = PartitionResponse {
        error: ErrorCode::NotLeaderOrFollower,
        diverging: None,
        high_watermark: Offset(5),
    };
    assert_eq!(fetcher.step(key(0), &rejected, at(1)), FollowerStep::Nothing);
    fetcher.on_processed();
    let plan = fetcher.plan(at(1)).unwrap();
    assert_eq!((listed(&plan), plan.forgotten), (vec![], vec![key(0)]));
    assert!(fetcher.on_response(77, ErrorCode::None, at(2)));
    fetcher.on_processed();
    // The first retry is quick, because the leader may not know of its election yet. The backoff
    // then doubles.
    let mut now = 1;
    for wait in [5, 10, 20, 40, 80, 160, 320, 640, 1000, 1000] {
        now += wait;
        assert_eq!(listed(&fetcher.plan(at(now)).unwrap()), [(0, 0)], "after {wait} ms");
        assert!(fetcher.on_response(77, ErrorCode::None, at(now)));
        assert_eq!(fetcher.step(key(0), &rejected, at(now)), FollowerStep::Nothing);
        fetcher.on_processed();
        assert_eq!(listed(&fetcher.plan(at(now)).unwrap()), []);
        assert!(fetcher.on_response(77, ErrorCode::None, at(now)));
        fetcher.on_processed();
    }
}

#[test]
fn divergence_truncates_and_out_of_range_requests_offsets() {
    let mut fetcher = fetcher(1);
    fetcher.plan(at(0)).unwrap();
    assert!(fetcher.on_response(77, ErrorCode::None, at(1)));
    let diverging = PartitionResponse { diverging: Some((LeaderEpoch(2), Offset(4))), ..FOUND };
    let step = fetcher.step(key(0), &diverging, at(1));
    assert_eq!(step, FollowerStep::Truncate(LeaderEpoch(2), Offset(4)));
    let outside = PartitionResponse {
        error: ErrorCode::OffsetOutOfRange,
        diverging: None,
        high_watermark: Offset(5),
    };
    assert_eq!(fetcher.step(key(0), &outside, at(1)), FollowerStep::AskOffsets);
}

#[test]
fn no_request_is_sent_without_a_fetchable_partition() {
    let mut fetcher = fetcher(1);
    fetcher.delay(key(0), at(50));
    fetcher.on_processed();
    assert_eq!(fetcher.plan(at(10)), None);
    assert_eq!(fetcher.next_deadline(), at(50));
    assert_eq!(listed(&fetcher.plan(at(50)).unwrap()), [(0, 0)]);
    let mut empty = Fetcher::new(BACKOFF);
    assert!(empty.is_empty());
    assert_eq!((empty.plan(at(0)), empty.next_deadline()), (None, Monotonic::NEVER));
}

#[test]
fn the_end_of_a_partitions_delay_does_not_shorten_the_fetchers_backoff() {
    let mut fetcher = fetcher(1);
    fetcher.delay(key(0), at(50));
    fetcher.failed(at(20));
    assert_eq!(fetcher.plan(at(50)), None);
    assert_eq!(fetcher.next_deadline(), at(1020));
    assert!(fetcher.plan(at(1020)).is_some());
}

#[test]
fn no_request_is_sent_while_a_response_is_applied() {
    let mut fetcher = fetcher(2);
    fetcher.plan(at(0)).unwrap();
    let mut end = 0;
    for session in [77, 0] {
        assert!(fetcher.on_response(session, ErrorCode::None, at(1)));
        assert_eq!(fetcher.step(key(0), &FOUND, at(1)), FollowerStep::Append);
        assert_eq!(fetcher.plan(at(1)), None, "the log is about to grow");
        end += 5;
        fetcher.moved(key(0), Offset(end), LeaderEpoch(3), Offset(0));
        fetcher.on_processed();
        assert!(listed(&fetcher.plan(at(1)).unwrap()).contains(&(0, end)));
    }
}

#[test]
fn a_resumed_partition_stays_in_the_session() {
    let mut fetcher = fetcher(2);
    fetcher.plan(at(0)).unwrap();
    assert!(fetcher.on_response(77, ErrorCode::None, at(1)));
    fetcher.delay(key(0), at(5000));
    fetcher.resume(key(0));
    fetcher.on_processed();
    let plan = fetcher.plan(at(1)).unwrap();
    assert_eq!((listed(&plan), plan.forgotten), (vec![(0, 0)], vec![]));
}

#[test]
fn a_second_delay_replaces_the_first() {
    let mut fetcher = fetcher(2);
    fetcher.plan(at(0)).unwrap();
    assert!(fetcher.on_response(77, ErrorCode::None, at(1)));
    fetcher.delay(key(0), at(50));
    fetcher.delay(key(0), at(90));
    fetcher.on_processed();
    let plan = fetcher.plan(at(60)).unwrap();
    assert_eq!((listed(&plan), plan.forgotten), (vec![], vec![key(0)]));
    assert!(fetcher.on_response(77, ErrorCode::None, at(61)));
    fetcher.on_processed();
    assert_eq!(listed(&fetcher.plan(at(90)).unwrap()), [(0, 0)]);
}

#[test]
fn a_partition_at_the_high_watermark_does_not_lag() {
    let mut fetcher = fetcher(2);
    let lagging = |fetcher: &Fetcher| fetcher.lagging().collect::<Vec<_>>();
    assert_eq!(lagging(&fetcher), [key(0), key(1)], "nothing is known");
    fetcher.plan(at(0)).unwrap();
    assert!(fetcher.on_response(77, ErrorCode::None, at(1)));
    for (end, lags) in [(4, true), (5, false)] {
        assert_eq!(fetcher.step(key(0), &FOUND, at(1)), FollowerStep::Append);
        fetcher.moved(key(0), Offset(end), LeaderEpoch(3), Offset(0));
        assert_eq!(lagging(&fetcher).contains(&key(0)), lags, "at {end} of 5");
        fetcher.on_processed();
        fetcher.plan(at(1)).unwrap();
    }
    fetcher.delay(key(1), at(50));
    assert_eq!(lagging(&fetcher), []);
}

#[test]
fn the_lag_is_that_of_the_partition_furthest_behind() {
    let mut fetcher = fetcher(3);
    assert_eq!(fetcher.max_lag(), 0, "no leader has answered yet");
    fetcher.plan(at(0)).unwrap();
    assert!(fetcher.on_response(77, ErrorCode::None, at(1)));
    let further = PartitionResponse { high_watermark: Offset(9), ..FOUND };
    for (index, found, want) in [(1, FOUND, 5), (0, further, 9)] {
        assert_eq!(fetcher.step(key(index), &found, at(1)), FollowerStep::Append);
        assert_eq!(fetcher.max_lag(), want);
    }
    fetcher.moved(key(0), Offset(9), LeaderEpoch(3), Offset(0));
    assert_eq!(fetcher.max_lag(), 5);
}

#[test]
fn a_partition_that_is_dropped_while_the_session_is_created_leaves_the_session() {
    let mut fetcher = fetcher(2);
    fetcher.plan(at(0)).unwrap();
    fetcher.forget(key(0));
    assert!(fetcher.on_response(77, ErrorCode::None, at(1)));
    fetcher.on_processed();
    assert_eq!(fetcher.plan(at(1)).unwrap().forgotten, [key(0)]);
}

#[test]
fn throttled_partitions_take_turns_in_a_session_that_another_keeps_open() {
    let (mut fetcher, mut served) = (fetcher(4), Vec::new());
    for round in 0..6 {
        let (now, resumes) = (at(1000 * round), at(1000 * (round + 1)));
        let plan = fetcher.plan(now).unwrap();
        // The first partition fills the response.
        let (first, offset) = listed(&plan)[0];
        assert!(fetcher.on_response(77, ErrorCode::None, now));
        fetcher.moved(key(first), Offset(offset + 1), LeaderEpoch(3), Offset(0));
        fetcher.on_processed();
        served.push(first);
        (0..3).for_each(|index| fetcher.delay(key(index), resumes));
        assert_eq!(fetcher.plan(now).unwrap().forgotten.len(), 3);
        assert!(fetcher.on_response(77, ErrorCode::None, now));
        fetcher.on_processed();
    }
    assert_eq!(served, [0, 1, 2, 0, 1, 2]);
}

#[test]
fn a_caught_up_partition_lags_again_after_a_truncation_or_a_higher_high_watermark() {
    let mut fetcher = fetcher(1);
    let lag = |fetcher: &Fetcher| (fetcher.lagging().count(), fetcher.max_lag());
    for (high_watermark, before, offset, after) in
        [(5, (1, 5), 5, (0, 0)), (7, (1, 2), 7, (0, 0)), (7, (0, 0), 4, (1, 3))]
    {
        fetcher.plan(at(0)).unwrap();
        assert!(fetcher.on_response(77, ErrorCode::None, at(0)));
        let found = PartitionResponse { high_watermark: Offset(high_watermark), ..FOUND };
        assert_eq!(fetcher.step(key(0), &found, at(0)), FollowerStep::Append);
        assert_eq!(lag(&fetcher), before, "before offset {offset}");
        fetcher.moved(key(0), Offset(offset), LeaderEpoch(3), Offset(0));
        assert_eq!(lag(&fetcher), after, "at offset {offset}");
        fetcher.on_processed();
    }
    fetcher.forget(key(0));
    assert_eq!(lag(&fetcher), (0, 0));
}
