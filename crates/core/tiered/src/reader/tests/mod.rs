mod fairness;
mod rig;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_locks::Mutex;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId, Timestamp};
use ottla_replication::partition::{Isolation, Read};
use ottla_storage::{AbortedTxn, EpochEntry};
use ottla_testkit::raw;

use self::rig::{Files, LIMITS, Rig, offsets_of, uncommitted};
use super::Poll;
use super::cache::Limits;
use super::fetch::Fetched;
use super::search::Searches;
use super::state::StateDownload;
use crate::{ProblemKind, StoreErrorKind, fixtures};

/// The size of a batch of [`Files::new`].
const BATCH_BYTES: usize = 1070;

fn segments(count: i64, records: i64) -> Vec<Files> {
    (0..count).map(|index| Files::new(index * records..(index + 1) * records)).collect()
}

fn all(end: i64) -> Vec<i64> {
    (0..end).collect()
}

#[test]
fn a_sequential_consumer_downloads_each_byte_once_and_no_index() {
    for chunk_bytes in [None, Some(4096), Some(100_000)] {
        let rig = Rig::new(LIMITS, chunk_bytes, segments(3, 300));
        assert_eq!(rig.consume(0).unwrap(), all(900), "{chunk_bytes:?}");
        assert_eq!(rig.gets(".indexes"), 0);
        let objects = rig.store.objects.lock();
        let stored: usize = objects.values().map(Bytes::len).sum();
        assert!(rig.downloads.deps.stats.download_bytes.get() <= stored as u64, "{chunk_bytes:?}");
    }
}

#[test]
fn read_ahead_keeps_the_downloads_busy_across_small_segments() {
    for chunk_bytes in [None, Some(4096)] {
        let rig =
            Rig::new(Limits { block_bytes: 16 << 20, ..LIMITS }, chunk_bytes, segments(200, 10));
        assert_eq!(rig.consume(0).unwrap(), all(2000));
        let round_trips = rig.downloads.now().0 / 50_000;
        assert!(round_trips <= 26, "{round_trips} round trips for 200 segments, 10 at a time");
    }
}

#[test]
fn a_seek_uses_the_offset_index_and_respects_the_size_limit() {
    let rig = Rig::new(LIMITS, None, segments(1, 1000));
    assert_eq!(offsets_of(&rig.read(&uncommitted(901, 1)).unwrap()), [901]);
    assert!(rig.downloads.deps.stats.download_bytes.get() < 100_000);
    let limited = |bytes_max| Read { at_least_one_batch: false, ..uncommitted(902, bytes_max) };
    assert!(rig.read(&limited(1000)).unwrap().records.is_empty());
    assert_eq!(offsets_of(&rig.read(&limited(3000)).unwrap()), [902, 903]);
}

#[test]
fn a_consumer_that_uses_a_part_of_each_response_keeps_its_position() {
    let rig = Rig::new(LIMITS, None, vec![Files::new(0..300).abort([100, 150, 151])]);
    let mut offset = 0;
    while offset < 300 {
        let read = Read::blocking(Offset(offset), Isolation::Committed, 10 * BATCH_BYTES as u32);
        let records = rig.read(&read).unwrap();
        let offsets = offsets_of(&records);
        assert_eq!(offsets[0], offset);
        let overlaps = offset <= 150 && offsets[offsets.len() - 1] >= 100;
        assert_eq!(records.aborted.len(), usize::from(overlaps), "{offset}");
        offset += offsets.len().min(3) as i64;
    }
    assert_eq!(rig.gets(".indexes"), 1, "only the transaction index is read");
}

#[test]
fn only_the_first_batch_reaches_beyond_the_wanted_offsets() {
    let mut rig = Rig::new(LIMITS, None, segments(1, 10));
    rig.wanted_end = Offset(3);
    assert_eq!(offsets_of(&rig.read(&uncommitted(0, 1 << 20)).unwrap()), [0, 1, 2]);
    assert_eq!(offsets_of(&rig.read(&uncommitted(3, 1 << 20)).unwrap()), [3]);
}

#[test]
fn a_batch_that_does_not_fit_is_not_read_again() {
    let limits = Limits { block_bytes: 10_000, ..LIMITS };
    let rig = Rig::new(limits, None, vec![Files::with(0..10, 50_000, Some)]);
    let limited = Read { at_least_one_batch: false, ..uncommitted(0, 1000) };
    assert!(rig.read(&limited).unwrap().records.is_empty());
    for _ in 0..1300 {
        rig.tick();
    }
    rig.downloads.expire(|_| true);
    let gets = rig.gets("");
    assert!(rig.read(&limited).unwrap().records.is_empty());
    assert_eq!(rig.gets(""), gets);
    assert_eq!(offsets_of(&rig.read(&uncommitted(0, 1000)).unwrap()), [0]);
}

#[test]
fn a_wrong_offset_index_skips_no_record() {
    for position in [5, 150 * BATCH_BYTES as u32, u32::MAX] {
        let mut files = Files::new(0..200);
        files.offset_index = [4_u32.to_be_bytes(), position.to_be_bytes()].concat();
        let rig = Rig::new(LIMITS, None, vec![files]);
        assert_eq!(offsets_of(&rig.read(&uncommitted(90, 1)).unwrap()), [90], "{position}");
        assert!(rig.problems.of(ProblemKind::Object).is_empty());
    }
}

#[test]
fn gaps_are_skipped_but_missing_metadata_is_retriable() {
    let files = vec![
        Files::with(0..10, 10, |offset| (offset < 3).then_some(0)),
        Files::with(10..20, 10, |_| None),
        Files::with(20..30, 10, |offset| (offset == 25).then_some(0)),
    ];
    let mut rig = Rig::new(LIMITS, None, files);
    assert_eq!(offsets_of(&rig.read(&uncommitted(5, 1000)).unwrap()), [25]);
    let fetched = rig.wait(|view| rig.fetch(view, &uncommitted(26, 1000))).unwrap();
    assert!(matches!(fetched, Fetched::Local(Offset(30))));
    rig.log = fixtures::finished([rig.segments[0].clone(), rig.segments[2].clone()]);
    let error = rig.read(&uncommitted(4, 1000)).unwrap_err();
    assert_eq!(ErrorCode::from(&error), ErrorCode::ReplicaNotAvailable);
}

#[test]
fn nothing_beyond_the_lineage_is_used() {
    let mut replacement = Files::with(6..10, 10, |_| Some(1));
    replacement.segment.epochs[0].epoch = LeaderEpoch(1);
    let mut rig = Rig::new(LIMITS, None, vec![Files::new(0..10).abort([2, 8, 9]), replacement]);
    rig.lineage.epochs.push(EpochEntry { epoch: LeaderEpoch(1), start_offset: Offset(6) });
    let records = rig.read(&Read::blocking(Offset(0), Isolation::Committed, 1 << 20)).unwrap();
    assert_eq!(offsets_of(&records), all(6));
    assert!(records.aborted.is_empty());
    let (searches, partition) = (Searches::default(), rig.segments[0].partition);
    assert_eq!(rig.wait(|view| searches.first_at(view, partition, Timestamp(60))).unwrap(), None);
    let largest = rig.wait(|view| searches.largest(view, partition)).unwrap().unwrap();
    assert_eq!((largest.offset, largest.timestamp), (Offset(5), Timestamp(50)));
}

#[test]
fn aborts_come_from_later_segments_and_the_local_log() {
    let mut files = segments(6, 10);
    files[2] = Files::new(20..30).abort([3, 25, 26]);
    files[4] = Files::new(40..50).abort([41, 45, 46]);
    let mut rig = Rig::new(LIMITS, None, files);
    rig.local_aborts = vec![AbortedTxn {
        producer_id: ProducerId(1),
        first_offset: Offset(52),
        last_offset: Offset(70),
        last_stable_offset: Offset(71),
    }];
    let markers = |offset| -> Vec<i64> {
        let read = Read::blocking(Offset(offset), Isolation::Committed, 1 << 20);
        rig.read(&read).unwrap().aborted.iter().map(|txn| txn.last_offset.0).collect()
    };
    assert_eq!(markers(0), [25]);
    assert_eq!(markers(10), [25]);
    assert_eq!(markers(20), [25]);
    assert!(markers(30).is_empty());
    assert_eq!(markers(50), [70]);
    assert_eq!(rig.gets(".indexes"), 2, "only the indexes with entries are read, once each");
}

#[test]
fn a_long_transaction_does_not_hide_the_aborts_within_it() {
    let short = (1..400).fold(Files::new(0..500), |files, at| files.abort([at, at, 0]));
    let rig = Rig::new(LIMITS, None, vec![short.abort([0, 450, 451])]);
    let mut next = 0;
    while next < 400 {
        let records =
            rig.read(&Read::blocking(Offset(next), Isolation::Committed, 30_000)).unwrap();
        let end = next + offsets_of(&records).len() as i64;
        let markers: Vec<i64> = records.aborted.iter().map(|txn| txn.last_offset.0).collect();
        let expected: Vec<i64> = (next.max(1)..end.min(400)).chain([450]).collect();
        assert_eq!(markers, expected);
        next = end;
    }
}

#[test]
fn a_damaged_object_is_reported_and_heals_when_restored() {
    type Damage = fn(&mut Vec<u8>);
    let rows: [(usize, Option<Damage>, ErrorCode); 6] = [
        (0, Some(|log| log[50 * BATCH_BYTES + 100] ^= 1), ErrorCode::CorruptMessage),
        (0, Some(|log| log[50 * BATCH_BYTES + 7] += 3), ErrorCode::CorruptMessage),
        (0, Some(|log| log.truncate(80_000)), ErrorCode::CorruptMessage),
        (2, Some(|manifest| manifest.truncate(9)), ErrorCode::CorruptMessage),
        (0, None, ErrorCode::UnknownServerError),
        (2, None, ErrorCode::UnknownServerError),
    ];
    for (row, (object, damage, code)) in rows.into_iter().enumerate() {
        let rig = Rig::new(LIMITS, None, segments(1, 100));
        let key = rig.key(0, object);
        let intact = rig.store.objects.lock().remove(&key).unwrap();
        if let Some(damage) = damage {
            let mut bytes = intact.to_vec();
            damage(&mut bytes);
            rig.store.objects.lock().insert(key.clone(), bytes.into());
        }
        assert_eq!(ErrorCode::from(&rig.consume(0).unwrap_err()), code, "row {row}");
        let problems = rig.problems.of(ProblemKind::Object);
        assert!(problems.values().any(|message| message.contains(&key)), "row {row}: {problems:?}");
        assert!(rig.gets("") < 15, "row {row}");

        rig.store.objects.lock().insert(key, intact);
        for _ in 0..100 {
            rig.tick();
        }
        assert_eq!(rig.consume(0).unwrap(), all(100), "row {row}");
        assert!(rig.problems.of(ProblemKind::Object).is_empty(), "row {row}");
    }
}

#[test]
fn an_object_is_reported_missing_only_with_current_metadata() {
    let rig = Rig::new(LIMITS, None, segments(1, 10));
    rig.store.objects.lock().clear();
    rig.has_current_metadata.store(false, Ordering::Relaxed);
    for _ in 0..400 {
        assert_eq!(ErrorCode::from(&rig.consume(0).unwrap_err()), ErrorCode::ReplicaNotAvailable);
        rig.tick();
    }
    assert!(rig.problems.of(ProblemKind::Object).is_empty());
    assert!(rig.problems.of(ProblemKind::Store).is_empty());

    rig.has_current_metadata.store(true, Ordering::Relaxed);
    for _ in 0..100 {
        rig.tick();
    }
    assert_eq!(ErrorCode::from(&rig.consume(0).unwrap_err()), ErrorCode::UnknownServerError);
    assert_eq!(rig.problems.of(ProblemKind::Object).len(), 1);
}

#[test]
fn an_overlapping_segment_replaces_a_missing_one() {
    let rig = Rig::new(LIMITS, None, vec![Files::new(0..10), Files::new(0..20)]);
    rig.store.objects.lock().remove(&rig.key(0, 0));
    assert_eq!(rig.consume(0).unwrap(), all(20));
    assert_eq!(rig.problems.of(ProblemKind::Object).len(), 1);
    rig.downloads.expire(|_| false);
    assert!(rig.problems.of(ProblemKind::Object).is_empty());
}

#[test]
fn an_outage_delays_the_client_without_a_hot_loop() {
    let rig = Rig::new(LIMITS, None, segments(1, 10));
    *rig.store.failure.lock() = Some(StoreErrorKind::Denied);
    for _ in 0..400 {
        let polled = rig.poll(|view| rig.fetch(view, &uncommitted(0, 1000))).unwrap();
        assert!(!matches!(polled, Poll::Ready(_)));
        rig.tick();
    }
    assert!(rig.gets("") < 12);
    assert!(rig.problems.of(ProblemKind::Store)["reads"].contains("credentials"));
    *rig.store.failure.lock() = None;
    assert_eq!(rig.consume(0).unwrap(), all(10));
    assert!(rig.problems.of(ProblemKind::Store).is_empty());
}

#[test]
fn a_batch_larger_than_the_cache_is_served() {
    let limits = Limits { block_bytes: 10_000, index_bytes: 1, ..LIMITS };
    for chunk_bytes in [None, Some(30_000)] {
        let rig = Rig::new(limits, chunk_bytes, vec![Files::with(0..10, 50_000, Some)]);
        assert_eq!(rig.consume(5).unwrap(), [5, 6, 7, 8, 9], "{chunk_bytes:?}");
    }
}

#[test]
fn more_consumers_than_the_cache_holds_take_turns() {
    const CONSUMERS: i64 = 150;
    let limits = Limits { block_bytes: 200_000, ..LIMITS };
    let rig = Rig::new(limits, None, segments(CONSUMERS, 100));
    let mut left: Vec<_> = (0..CONSUMERS).map(|index| index * 100..index * 100 + 100).collect();
    for _ in 0..5000 {
        for offsets in &mut left {
            let read = uncommitted(offsets.start, 20_000);
            if let Poll::Ready(Fetched::Records(records)) =
                rig.poll(|view| rig.fetch(view, &read)).unwrap()
            {
                assert_eq!(offsets_of(&records)[0], offsets.start);
                offsets.start += offsets_of(&records).len() as i64;
            }
            let (used, queued) =
                rig.downloads.inspect(|cache, _| (cache.used_bytes(), cache.queued()));
            assert!(used < 2 * limits.block_bytes + 160_000 && queued <= limits.queued_max);
        }
        left.retain(|offsets| !offsets.is_empty());
        rig.tick();
    }
    assert!(left.is_empty(), "{left:?}");
    let size = CONSUMERS as u64 * 100 * BATCH_BYTES as u64;
    assert!(rig.downloads.deps.stats.download_bytes.get() < size * 3 / 2);
}

#[test]
fn timestamp_searches_match_a_plain_scan() {
    let time = |offset: i64| if offset == 20 { 9000 } else { offset * 10 - offset % 7 * 25 + 200 };
    let files = [0..300, 300..600].map(|offsets| Files::with(offsets, 500, |at| Some(time(at))));
    let mut rig = Rig::new(LIMITS, Some(8192), files.into());
    let (searches, partition) = (Searches::default(), rig.segments[0].partition);
    for (log_start, local_start) in [(0, 600), (21, 600), (150, 450), (320, 330)] {
        rig.lineage = fixtures::lineage(&[(0, 0)], [log_start, local_start, 700]);
        for target in (0..9100).step_by(333) {
            let found = rig.wait(|view| searches.first_at(view, partition, Timestamp(target)));
            let expected = (log_start..local_start).find(|offset| time(*offset) >= target);
            assert_eq!(found.unwrap().map(|it| it.offset.0), expected, "{log_start}: {target}");
        }
        let found = rig.wait(|view| searches.largest(view, partition)).unwrap();
        let expected = (log_start..local_start).map(time).max();
        assert_eq!(found.map(|it| it.timestamp.0), expected, "{log_start}");
    }
}

#[test]
fn a_follower_gets_the_state_or_an_error() {
    for failure in [None, Some(StoreErrorKind::Unavailable)] {
        let rig = Rig::new(LIMITS, None, segments(1, 10));
        *rig.store.failure.lock() = failure;
        let result = Arc::new(Mutex::new(None));
        let (slot, segment) = (Arc::clone(&result), Arc::new(rig.segments[0].clone()));
        StateDownload::start(&rig.downloads, segment, Box::new(move |it| *slot.lock() = Some(it)));
        for _ in 0..400 {
            rig.tick();
        }
        let result = result.lock().take().unwrap();
        let state = result.map(|state| (state.next_offset, state.epochs.latest())).ok();
        assert_eq!(state, failure.is_none().then_some((Offset(10), Some(LeaderEpoch(0)))));
    }
}

#[test]
fn an_unreadable_empty_batch_is_corrected_on_read() {
    let mut rig = Rig::new(LIMITS, None, vec![Files::of_log(0..1, raw::empty_batch(0, 1))]);
    rig.lineage.log_end = Offset(1);
    assert_eq!(rig.read(&uncommitted(0, 1000)).unwrap().records, raw::empty_batch(0, 0));
}

#[test]
fn a_consumer_gets_an_empty_batch_only_as_the_last_one() {
    let files =
        [(0, "--"), (2, "-r--r--"), (9, "--")].map(|(start, it)| Files::of_layout(start, it));
    let mut rig = Rig::new(LIMITS, None, files.into());
    assert_eq!(offsets_of(&rig.read(&uncommitted(0, 1)).unwrap()), [3]);
    assert_eq!(offsets_of(&rig.read(&uncommitted(0, 20_000)).unwrap()), [3, 6, 8]);
    let continued = rig.wait(|view| rig.fetch(view, &uncommitted(7, 1))).unwrap();
    assert!(matches!(continued, Fetched::Local(Offset(11))));
    rig.lineage.log_end = Offset(11);
    assert_eq!(
        offsets_of(&rig.read(&uncommitted(7, 1)).unwrap()),
        [10],
        "the bound must be reachable"
    );
}
