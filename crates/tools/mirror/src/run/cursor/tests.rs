use ottla_client::TopicPartition;
use ottla_protocol::Uuid;
use ottla_protocol::messages::fetch_response::AbortedTransaction;
use ottla_protocol::records::BatchOptions;

use super::*;
use crate::Selection;
use crate::batches::tests::{batch, response};
use crate::checkpoint::Checkpoint;
use crate::layout::Leader;
use crate::run::Options;

fn cursor(topic: &str, skip_gaps: bool) -> Cursor {
    let skip_gaps = Selection::Named([if skip_gaps { topic } else { "other" }.to_owned()].into());
    let options = Options { skip_gaps, ..Options::for_tests() };
    let claim = Claim::new(TopicPartition::new(topic, 0), Uuid::ZERO, Checkpoint::default());
    let leader = Leader { id: 1, epoch: 9 };
    let route =
        Route { source_topic_id: Uuid::ZERO, source: leader, destination: leader, shard: 0 };
    Cursor::new(Rc::new(Shared::new(options, String::new())), Rc::new(claim), route)
}

fn lookup(position: i64, source_start: i64) -> Lookup {
    Lookup {
        position,
        source_start,
        source_high_watermark: 1000,
        epoch_end: Some(EpochEnd { epoch: 5, offset: 1000 }),
    }
}

/// Runs a round that fetches one batch, while the source ends at `end`.
fn copy(
    cursor: &mut Cursor,
    epoch: i32,
    offsets: &[i64],
    end: i64,
    now_ms: i64,
) -> Result<(), Halt> {
    let options = BatchOptions {
        leader_epoch: ottla_protocol::ids::LeaderEpoch(epoch),
        ..Default::default()
    };
    let data = PartitionData { last_stable_offset: end, ..response(batch(options, offsets)) };
    let converted = cursor.on_fetched(&data, now_ms)?;
    cursor.on_appended(&converted, 0);
    cursor.on_round(Some(now_ms), now_ms);
    Ok(())
}

fn cause(result: Result<(), Halt>) -> Option<Cause> {
    match result.err()? {
        Halt::Stop(stop) => Some(stop.cause),
        Halt::Retry(error) => panic!("{error}"),
    }
}

#[test]
fn a_passed_log_start_stops_only_a_partition_that_has_caught_up() {
    for (topic, source_end, skip_gaps, stop, skipped) in [
        ("t", 100, false, None, 20),
        ("t", 51, false, Some(Cause::LogStartPassed), 0),
        ("t", 51, true, None, 20),
        ("app-x-repartition", 51, false, None, 20),
    ] {
        let mut cursor = cursor(topic, skip_gaps);
        assert_eq!(cause(cursor.open(lookup(0, 40), 0)), None);
        assert_eq!(cause(cursor.open(lookup(0, 50), 0)), None, "nothing is copied yet");
        assert_eq!(cursor.fetch_offset(), Some(50));
        copy(&mut cursor, 5, &[50], source_end, 0).unwrap();
        assert_eq!(cause(cursor.open(lookup(51, 71), 0)), stop, "{topic} {source_end}");
        assert_eq!(cursor.claim.checkpoint.borrow().skipped_offsets, skipped);
        assert_eq!(cursor.claim.gaps.borrow().overlaps(&(50..52)), stop.is_none());
    }
}

#[test]
fn an_open_transaction_counts_as_lag_but_not_against_the_tombstones() {
    let mut cursor = cursor("t", false);
    cursor.claim.tombstone_retention_ms.set(Some(5000));
    cursor.open(lookup(0, 0), 0).unwrap();
    let copied = PartitionData {
        last_stable_offset: 1,
        high_watermark: 1,
        ..response(batch(BatchOptions::default(), &[0]))
    };
    let converted = cursor.on_fetched(&copied, 0).unwrap();
    cursor.on_appended(&converted, 0);
    cursor.on_round(Some(0), 0);
    for second in 1..=70 {
        let held = PartitionData {
            last_stable_offset: 1,
            high_watermark: 1 + second * 100,
            ..response(Vec::new())
        };
        assert!(cursor.on_fetched(&held, second * 1000).unwrap().bytes.is_empty());
        cursor.on_round(Some(second * 1000), second * 1000);
    }
    let checkpoint = cursor.claim.checkpoint.borrow().clone();
    assert_eq!(checkpoint.lag(1, checkpoint.high_watermark()), Some(7000));
    assert_eq!((checkpoint.lag_ms(70_000), checkpoint.behind_ms(70_000)), (Some(70_000), 0));
    assert!(checkpoint.waits_for_transaction());
    assert_eq!(cause(copy(&mut cursor, 5, &[7], 8, 71_000)), None);
}

#[test]
fn the_fetches_pass_a_long_aborted_run_before_its_marker_arrives() {
    let mut cursor = cursor("t", false);
    cursor.open(lookup(0, 0), 0).unwrap();
    let producer_id = ottla_protocol::ids::ProducerId(7);
    let options = BatchOptions { transactional: true, producer_id, ..Default::default() };
    for offset in 0..3 {
        assert_eq!(cursor.fetch_offset(), Some(offset));
        let aborted = AbortedTransaction { producer_id: 7, ..Default::default() };
        let data = PartitionData {
            aborted_transactions: Some(vec![aborted]),
            last_stable_offset: 3,
            high_watermark: 9,
            ..response(batch(options, &[offset]))
        };
        assert!(cursor.on_fetched(&data, offset).unwrap().bytes.is_empty());
        cursor.on_round(Some(offset), offset);
        assert_eq!(cursor.is_behind(), offset < 2);
    }
    assert_eq!(cursor.claim.checkpoint.borrow().behind_ms(2), 0);
    cursor.open(lookup(0, 0), 0).unwrap();
    assert_eq!(cursor.fetch_offset(), Some(0), "a new leader may have other records there");
}

#[test]
fn records_without_a_checkpoint_are_not_trusted() {
    assert_eq!(cause(cursor("t", false).open(lookup(10, 0), 0)), Some(Cause::NoCheckpoint));
    assert_eq!(cause(cursor("t", true).open(lookup(10, 0), 0)), None);
}

#[test]
fn no_option_continues_after_a_truncation() {
    let mut cursor = cursor("t", true);
    cursor.open(lookup(0, 0), 0).unwrap();
    copy(&mut cursor, 5, &[0, 1], 2, 0).unwrap();
    assert!(!cursor.claim.are_epochs_stored());
    assert_eq!(cause(copy(&mut cursor, 4, &[2], 3, 0)), Some(Cause::SourceTruncated));
    let shorter = Lookup { epoch_end: Some(EpochEnd { epoch: 5, offset: 1 }), ..lookup(2, 0) };
    assert_eq!(cause(cursor.open(shorter, 0)), Some(Cause::SourceTruncated));
    cursor.route.source.epoch = 4;
    assert!(
        matches!(cursor.open(shorter, 0), Err(Halt::Retry(_))),
        "a deposed leader proves nothing"
    );
}

#[test]
fn only_an_epoch_without_an_acknowledged_append_needs_a_comparison() {
    let mut cursor = cursor("t", false);
    let claim = Rc::clone(&cursor.claim);
    let unacknowledged = |log_end| claim.checkpoint.borrow().unacknowledged_epochs(log_end);
    cursor.open(lookup(0, 0), 0).unwrap();
    copy(&mut cursor, 5, &[0, 1], 9, 0).unwrap();
    assert_eq!(unacknowledged(7), []);
    claim.checkpoint.borrow_mut().epochs.assign(6, 2..4);
    claim.checkpoint.borrow_mut().epochs.assign(7, 4..5);
    assert_eq!([2, 7].map(unacknowledged), [vec![], vec![2..4, 4..7]]);
    copy(&mut cursor, 6, &[2, 3], 9, 0).unwrap();
    copy(&mut cursor, 7, &[4], 9, 0).unwrap();
    assert_eq!(unacknowledged(7), []);
}

#[test]
fn a_compacted_partition_stops_only_after_its_tombstones_may_have_expired() {
    for (retention_ms, pause_ms, next, stops) in [
        (60_000, 59_000, 7, false),
        (60_000, 61_000, 1, false),
        (60_000, 61_000, 7, true),
        (100, 600, 1, false),
        (100, 600, 7, true),
    ] {
        let mut cursor = cursor("t", false);
        cursor.claim.tombstone_retention_ms.set(Some(retention_ms));
        cursor.open(lookup(0, 0), 0).unwrap();
        copy(&mut cursor, 5, &[0], 1, 100_000).unwrap();
        let result = copy(&mut cursor, 5, &[next], next + 1, 100_000 + pause_ms);
        assert_eq!(
            cause(result),
            stops.then_some(Cause::CompactionPassed),
            "{retention_ms} {pause_ms} {next}"
        );
    }
}

#[test]
fn a_mirror_that_never_reaches_the_end_has_a_bounded_lag() {
    let mut cursor = cursor("t", false);
    cursor.open(lookup(0, 0), 0).unwrap();
    (0..1000)
        .for_each(|second| copy(&mut cursor, 5, &[second], second + 11, second * 1000).unwrap());
    assert_eq!(cursor.claim.checkpoint.borrow().lag_ms(999_000), Some(10_000));
}

#[test]
fn a_reopened_cursor_stops_at_a_replaced_record_but_not_at_a_compacted_one() {
    for (refetched, is_changed, stops) in [(3, false, false), (3, true, true), (4, true, false)] {
        let mut cursor = cursor("t", false);
        cursor.open(lookup(0, 0), 0).unwrap();
        copy(&mut cursor, 5, &[3], 4, 0).unwrap();
        cursor.claim.checkpoint.borrow_mut().sample.as_mut().unwrap().crc ^= u32::from(is_changed);
        cursor.open(lookup(4, 0), 0).unwrap();
        assert_eq!(cursor.fetch_offset(), Some(3));
        let stop = cause(copy(&mut cursor, 5, &[refetched], 9, 0));
        assert_eq!(stop, stops.then_some(Cause::SourceTruncated), "{refetched} {is_changed}");
    }
}

#[test]
fn the_lag_of_a_first_copy_is_the_age_of_its_last_record() {
    let mut cursor = cursor("t", false);
    cursor.open(lookup(0, 0), 9007).unwrap();
    assert_eq!(cursor.claim.checkpoint.borrow().lag_ms(9007), None);
    copy(&mut cursor, 5, &[0], 100, 9007).unwrap();
    assert_eq!(cursor.claim.checkpoint.borrow().lag_ms(9007), Some(9000));
}
