//! Tests of the individual compaction rules: the cleanable range, tombstones, markers, empty
//! batches and concurrent log changes.

use std::path::Path;

use crate::common::*;
use crate::compaction::*;
use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::{BatchHeader, BatchOptions, Compression, ControlType, batches};
use ottla_storage::{CleanProgress, CleanRules, Cleaning, Disk, Installing, Log, inspect};
use ottla_testkit::{MemDisk, OpKind, WithTopic, batch_rules};

pub(crate) const ALWAYS: CleanRules = CleanRules {
    min_dirty_ratio: 0.0,
    min_lag_ms: 0,
    max_lag_ms: i64::MAX,
    delete_retention_ms: HOUR,
    buffer_bytes: 1 << 20,
    load_factor: 0.9,
};

fn new_log() -> (MemDisk, Log) {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (log, _) = open(&disk, &small_compacted(), unclean(Offset(0))).unwrap();
    (disk, log)
}

fn put(log: &mut Log, key: &str, value: Option<&str>, now: i64) {
    let mut builder = ottla_protocol::records::BatchBuilder::new(BatchOptions::default());
    let value = value.map(str::as_bytes);
    builder.append(Timestamp(T0 + now), Some(key.as_bytes()), value).unwrap();
    append_at(log, &builder.build().unwrap(), now);
}

/// Rolls and flushes the log, so that all of its records are cleanable.
fn seal(log: &mut Log, now: i64) {
    log.roll(at(now)).unwrap();
    flush(log);
}

fn clean(log: &mut Log, now: i64) {
    let work = start(log, &ALWAYS, None, now).unwrap();
    finish(log, work, now);
}

fn headers(log: &Log) -> Vec<BatchHeader> {
    let raw = raw_from(log, Offset(0));
    raw.iter().map(|bytes| *batches(bytes).next().unwrap().unwrap().header()).collect()
}

#[test]
fn a_tombstone_is_removed_only_after_its_delete_horizon() {
    let (_disk, mut log) = new_log();
    put(&mut log, "a", Some("1"), 0);
    put(&mut log, "a", None, 5);
    put(&mut log, "b", Some("2"), 6);
    seal(&mut log, 7);
    clean(&mut log, 1000);
    let got = headers(&log);
    assert_eq!(got[0].base_offset, Offset(1), "the value is gone");
    assert_eq!(got[0].delete_horizon(), Some(Timestamp(T0 + 1000 + HOUR)));
    assert_eq!(committed(&log).0[0].timestamp, T0 + 5, "the record keeps its time");
    assert_eq!(got[0].max_timestamp, Timestamp(T0 + 5));
    clean(&mut log, 1000 + HOUR - 1);
    assert_eq!(headers(&log), got, "too early, and the horizon stays");
    clean(&mut log, 1000 + HOUR);
    let keys: Vec<String> = committed(&log).0.into_iter().map(|record| record.key).collect();
    assert_eq!(keys, ["b"]);
    assert_eq!(headers(&log).len(), 1);
}

#[test]
fn aborted_records_are_removed_before_their_markers() {
    let (disk, mut log) = new_log();
    let mut model = Model::default();
    model.transactional(&mut log, 1, 0); // Offsets 0 and 1.
    model.end(&mut log, 1, false); // Offset 2.
    model.transactional(&mut log, 2, 0); // Offsets 3 and 4.
    model.end(&mut log, 2, true); // Offset 5.
    put(&mut log, "k0", Some("new"), 0); // Offset 6.
    put(&mut log, "k1", Some("new"), 0); // Offset 7.
    // Both producers write again, so their transactional batches are not retained for their last
    // sequence numbers.
    model.produce(&mut log, 1, false, &[(8, false)]); // Offset 8.
    model.produce(&mut log, 2, false, &[(9, false)]); // Offset 9.
    seal(&mut log, 0);
    clean(&mut log, 0);
    use ControlType::{Abort, Commit};
    let (seen, controls) = committed(&log);
    assert_eq!(seen.iter().map(|s| s.offset).collect::<Vec<_>>(), [6, 7, 8, 9]);
    assert_eq!(controls, [(2, Abort), (5, Commit)], "their batches were there until now");
    assert!(headers(&log).iter().all(|header| !header.has_delete_horizon()));
    assert_eq!(log.reader().aborted_transactions(Offset(0), Offset(10)).unwrap().len(), 1);
    clean(&mut log, 10);
    let horizons: Vec<_> = headers(&log).iter().map(BatchHeader::delete_horizon).collect();
    let horizon = Some(Timestamp(T0 + 10 + HOUR));
    assert_eq!(horizons, [horizon, horizon, None, None, None, None]);
    assert_eq!(committed(&log).1, [(2, Abort), (5, Commit)]);
    assert_eq!(log.reader().aborted_transactions(Offset(0), Offset(10)).unwrap(), []);
    assert!(disk.tree().iter().all(|name| !name.ends_with(".txnindex")), "{:?}", disk.tree());
    clean(&mut log, 10 + HOUR);
    assert_eq!(committed(&log).1, []);
    assert_eq!(committed(&log).0, seen);
}

#[test]
fn the_last_batch_of_a_producer_and_of_a_segment_stays_without_records() {
    let (disk, mut log) = new_log();
    let mut model = Model::default();
    model.idempotent(&mut log, 1); // Offset 0.
    model.idempotent(&mut log, 1); // Offset 1.
    put(&mut log, "k1", Some("x"), 0); // Offset 2.
    put(&mut log, "z", Some("x"), 0); // Offset 3.
    seal(&mut log, 0);
    put(&mut log, "z", Some("y"), 0); // Offset 4.
    seal(&mut log, 0);
    let before = headers(&log);
    let mut work = start(&mut log, &ALWAYS, None, 0).unwrap();
    while work.step(1).unwrap() != Cleaning::Ready {}
    drop(log.install_cleaned(&mut work, at(0)).unwrap().unwrap());
    let got = headers(&log);
    let kept: Vec<_> = got.iter().map(|h| (h.base_offset.0, h.records_count)).collect();
    assert_eq!(kept, [(1, 0), (2, 1), (4, 1)]);
    let field = |h: &BatchHeader| (h.producer_id.0, h.base_sequence, h.max_timestamp);
    assert_eq!(field(&got[0]), field(&before[1]));
    assert_eq!(got[0].partition_leader_epoch, before[1].partition_leader_epoch);
    drop(log);
    let (log, _) = open(&disk, &small_compacted(), unclean(Offset(0))).unwrap();
    assert_eq!(log.producers().next().unwrap().last_sequence(), 1);
    assert_eq!(log.log_end_offset(), Offset(5));
}

#[test]
fn a_fully_compacted_segment_keeps_its_last_offset() {
    let (_disk, mut log) = new_log();
    for i in 0..4 {
        put(&mut log, "k", Some(&i.to_string()), 0);
    }
    seal(&mut log, 0);
    put(&mut log, "k", Some("last"), 0);
    seal(&mut log, 0);
    let config = small_compacted().with_topic(|topic| topic.segment_bytes = 100);
    log.set_settings(config);
    clean(&mut log, 0);
    let got: Vec<_> = headers(&log).iter().map(|h| (h.base_offset.0, h.records_count)).collect();
    assert_eq!(got, [(3, 0), (4, 1)]);
    assert_eq!(committed(&log).0.len(), 1);
    assert_eq!(
        log.reader().offset_for_timestamp(Timestamp(T0)).unwrap().unwrap().offset,
        Offset(4)
    );
}

#[test]
fn the_cleanable_range_follows_dirty_ratio_lag_and_high_watermark() {
    let (_disk, mut log) = new_log();
    for i in 0..3 {
        put(&mut log, "k", Some("x"), i * HOUR);
        seal(&mut log, i * HOUR);
    }
    let end = log.log_end_offset();
    let now = 3 * HOUR;
    let progress = |at| Some(CleanProgress::from_checkpoint(Offset(at)));
    let rules = |ratio| CleanRules { min_dirty_ratio: ratio, ..ALWAYS };
    let lag = |min_lag_ms| CleanRules { min_lag_ms, ..ALWAYS };
    let late = |max_lag_ms| CleanRules { max_lag_ms, ..rules(1.0) };
    for (name, rules, progress, high_watermark, want) in [
        ("all of it", ALWAYS, None, end, Some((0, 3))),
        ("a third", ALWAYS, progress(2), end, Some((2, 3))),
        ("a third is more than 0.3", rules(0.3), progress(2), end, Some((2, 3))),
        ("a third is not more than 0.34", rules(0.34), progress(2), end, None),
        ("nothing is dirty", ALWAYS, progress(3), end, None),
        ("a checkpoint beyond the end is not believed", ALWAYS, progress(9), end, Some((0, 3))),
        ("not beyond the high watermark", ALWAYS, None, Offset(2), Some((0, 2))),
        ("nothing is committed", ALWAYS, None, Offset(0), None),
        ("the last two are too young", lag(2 * HOUR + 1), None, end, Some((0, 1))),
        ("exactly min.compaction.lag.ms old", lag(2 * HOUR), None, end, Some((0, 2))),
        ("all are too young", lag(4 * HOUR), None, end, None),
        ("not overdue", late(4 * HOUR), None, end, None),
        ("overdue", late(2 * HOUR), None, end, Some((0, 3))),
    ] {
        let got = due_backlog(&log, &rules, progress, high_watermark, now).unwrap();
        let got = got.map(|c| (c.first_dirty.0, c.upper_bound.0));
        assert_eq!(got, want, "{name}");
    }
}

#[test]
fn unflushed_records_and_open_transactions_are_not_compacted() {
    let (_disk, mut log) = new_log();
    let mut model = Model::default();
    put(&mut log, "k", Some("x"), 0);
    log.roll(at(0)).unwrap();
    put(&mut log, "k", Some("x"), 0);
    assert!(start(&mut log, &ALWAYS, None, 0).is_none(), "not on the disk yet");
    seal(&mut log, 0);
    model.transactional(&mut log, 1, 3);
    seal(&mut log, 0);
    put(&mut log, "k", Some("x"), 0);
    seal(&mut log, 0);
    let upper = |log: &Log| {
        due_backlog(log, &ALWAYS, None, log.log_end_offset(), 0).unwrap().unwrap().upper_bound
    };
    assert_eq!(upper(&log), Offset(2), "the transaction is open");
    model.end(&mut log, 1, true);
    seal(&mut log, 0);
    assert_eq!(upper(&log), Offset(6));
}

#[test]
fn concurrent_truncation_or_retention_aborts_compaction() {
    type Change = fn(&mut Log);
    let changes: [(&str, Change); 3] = [
        ("truncation", |log| log.truncate_to(Offset(2)).unwrap()),
        ("truncation and more appends", |log| {
            log.truncate_to(Offset(2)).unwrap();
            for _ in 0..4 {
                put(log, "k", Some("again"), 0);
                seal(log, 0);
            }
        }),
        ("deletion", |log| {
            log.increase_log_start_offset(Offset(2));
            let retired = log.enforce_retention(Offset(4), at(0)).unwrap().unwrap();
            retired.names.run().unwrap();
            retired.files.run().unwrap();
        }),
    ];
    for steps in 0..20 {
        for (name, change) in &changes {
            let (disk, mut log) = new_log();
            for i in 0..4 {
                put(&mut log, "k", Some(&i.to_string()), 0);
                seal(&mut log, 0);
            }
            let mut work = start(&mut log, &ALWAYS, None, 0).unwrap();
            for _ in 0..steps {
                drop(work.step(1));
            }
            change(&mut log);
            let before = raw_from(&log, Offset(0));
            loop {
                match work.step(1) {
                    Ok(Cleaning::Working) => {}
                    Ok(Cleaning::Ready) => {
                        assert!(log.install_cleaned(&mut work, at(0)).unwrap().is_none(), "{name}");
                        break;
                    }
                    Ok(Cleaning::Finished) => panic!("{name}: nothing was ready"),
                    Err(_) => break,
                }
            }
            work.abandon();
            assert_eq!(raw_from(&log, Offset(0)), before, "{name} after {steps} steps");
            assert!(disk.tree().iter().all(|file| !file.ends_with(".cleaned")), "{name}");
        }
    }
}

#[test]
fn deleting_a_topic_during_a_swap_is_not_an_error() {
    for steps in 0..3 {
        let (disk, mut log) = new_log();
        for i in 0..4 {
            put(&mut log, "k", Some(&i.to_string()), 0);
            seal(&mut log, 0);
        }
        let mut work = start(&mut log, &ALWAYS, None, 0).unwrap();
        while work.step(1).unwrap() != Cleaning::Ready {}
        let mut sync = None;
        for step in 0..=steps {
            let Installing::Names(names) = log.install_step(&mut work, at(0)).unwrap() else {
                panic!("step {step} changes names");
            };
            sync = Some(names);
            if step < steps {
                sync.take().unwrap().run().unwrap();
            }
        }
        log.leave_directory();
        disk.rename(Path::new("/data/t-0"), Path::new("/data/t-0.0-delete")).unwrap();
        sync.unwrap().run().unwrap();
    }
}

#[test]
fn a_slice_of_a_replaced_segment_stays_readable() {
    let (_disk, mut log) = new_log();
    for i in 0..4 {
        put(&mut log, "k", Some(&i.to_string()), 0);
    }
    seal(&mut log, 0);
    let slice = log.read(Offset(0), 10_000, Offset(4), true).unwrap();
    let bytes = slice.read().unwrap();
    clean(&mut log, 0);
    assert!(slice.is_intact());
    assert_eq!(slice.read().unwrap(), bytes);
    assert_eq!(headers(&log).len(), 1);
}

#[test]
fn small_segments_are_merged() {
    let (disk, mut log) = new_log();
    for i in 0..40 {
        put(&mut log, &format!("k{}", i % 5), Some("some value"), i);
        if i % 4 == 3 {
            seal(&mut log, i);
        }
    }
    assert_eq!(log.segment_count(), 11);
    clean(&mut log, 40);
    assert!(log.segment_count() <= 5, "{}", log.segment_count());
    clean(&mut log, 40);
    assert_eq!(log.segment_count(), 2, "the log of five keys and the active segment");
    let offsets: Vec<i64> = committed(&log).0.iter().map(|record| record.offset).collect();
    assert_eq!(offsets, [35, 36, 37, 38, 39]);
    let snapshots = disk.tree().iter().filter(|name| name.ends_with(".snapshot")).count();
    assert!(snapshots <= 2, "{:?}", disk.tree());
}

#[test]
fn a_corrupt_batch_aborts_compaction_without_loss() {
    let (disk, mut log) = new_log();
    put(&mut log, "a", Some("1"), 0);
    put(&mut log, "a", Some("2"), 0);
    seal(&mut log, 0);
    let path = format!("{DIR}/00000000000000000000.log");
    let mut bytes = disk.get(&path).unwrap();
    let at = bytes.len() - 3;
    bytes[at] ^= 1;
    disk.put(&path, &bytes);
    log.release_files();
    let mut work = start(&mut log, &ALWAYS, None, 0).unwrap();
    let error = work.step(1 << 20).unwrap_err().to_string();
    assert!(error.contains("CRC") && error.contains("failed to compact"), "{error}");
    work.abandon();
    assert_eq!(disk.get(&path).unwrap(), bytes);
}

#[test]
fn an_emptied_batch_has_no_codec() {
    for compression in Compression::ALL {
        let (_disk, mut log) = new_log();
        append_at(
            &mut log,
            &build(BatchOptions { compression, ..idempotent(7, 0, 0) }, 0, &["old"]),
            0,
        );
        put(&mut log, "k", Some("new"), 0);
        seal(&mut log, 0);
        clean(&mut log, 0);
        let first = headers(&log)[0];
        assert_eq!((first.records_count, first.attributes, first.producer_id.0), (0, 0, 7));
    }
}

#[test]
fn an_expired_marker_at_a_segments_end_leaves_a_plain_batch() {
    let (_disk, mut log) = new_log();
    append_marker(&mut log, 1, true, 0);
    seal(&mut log, 0);
    clean(&mut log, 0);
    clean(&mut log, HOUR);
    let left: Vec<_> =
        headers(&log).iter().map(|h| (h.records_count, h.attributes, h.producer_id.0)).collect();
    assert_eq!(left, [(0, 0, -1)]);
}

#[test]
fn the_largest_timestamp_is_that_of_a_remaining_record() {
    for options in [BatchOptions::default(), idempotent(7, 0, 0)] {
        let (_disk, mut log) = new_log();
        put(&mut log, "a", Some("1"), 50);
        append_at(&mut log, &build(options, 1000, &["removed"]), 0);
        seal(&mut log, 0);
        put(&mut log, "k", Some("2"), 10);
        seal(&mut log, 0);
        log.set_settings(small_compacted().with_topic(|topic| topic.segment_bytes = 150));
        clean(&mut log, 0);
        let found = log.reader().max_timestamp().unwrap().unwrap();
        assert_eq!((found.offset, found.timestamp), (Offset(0), Timestamp(T0 + 50)));
    }
}

#[test]
fn an_unlimited_delete_retention_sets_no_delete_horizon() {
    let (_disk, mut log) = new_log();
    put(&mut log, "a", None, 0);
    seal(&mut log, 0);
    let before = headers(&log);
    let rules = CleanRules { delete_retention_ms: i64::MAX, ..ALWAYS };
    let work = start(&mut log, &rules, None, 0).unwrap();
    finish(&mut log, work, 0);
    assert_eq!(headers(&log), before);
}

#[test]
fn segments_are_merged_if_their_indexes_fit() {
    let (_disk, mut log) = new_log();
    log.set_settings(small_compacted().with_topic(|topic| topic.index_interval_bytes = 0));
    for key in ["a", "b", "c"] {
        put(&mut log, key, Some("v"), 0);
        seal(&mut log, 0);
    }
    clean(&mut log, 0);
    assert_eq!(log.segment_count(), 2);
}

#[test]
fn messages_of_old_formats_are_replicated_unchanged_and_compacted() {
    let (disk, mut log) = new_log();
    let records = [
        raw::legacy_message(0, 0, b"a", b"old"),
        raw::legacy_message(0, 1, b"b", b"kept"),
        raw::legacy_message(1, 2, b"a", b"new"),
        placed(3, "batch"),
    ]
    .concat();
    let mut corrupt = records.clone();
    corrupt[28] ^= 1;
    assert!(log.append_as_follower(&corrupt, at(0)).is_err());
    log.append_as_follower(&records, at(0)).unwrap();
    assert_eq!(disk.get(segment_path(0)).unwrap(), records);
    seal(&mut log, 0);
    clean(&mut log, 0);
    let expected = [(1, "kept".into()), (2, "new".into()), (3, "batch".into())];
    assert_eq!(read_all(&log, Offset(0)), expected);
}

#[test]
fn a_follower_corrects_the_empty_batches_of_a_leader_that_is_not_upgraded() {
    let (_disk, mut log) = new_log();
    let records = [raw::empty_batch(0, 3), placed(1, "v"), raw::empty_batch(2, raw::MARKER)];
    log.append_as_follower(&records.concat(), at(0)).unwrap();
    let stored = raw_from(&log, Offset(0));
    assert_eq!(stored[..2], [raw::empty_batch(0, 0), placed(1, "v")]);
    assert_eq!((headers(&log)[2].attributes, log.log_end_offset()), (0, Offset(3)));
}

#[test]
fn the_time_of_a_removed_record_is_that_of_the_next_batch() {
    let (_disk, mut log) = new_log();
    put(&mut log, "k", Some("1"), 10);
    seal(&mut log, 0);
    put(&mut log, "k", Some("2"), 20);
    seal(&mut log, 0);
    log.set_settings(small_compacted().with_topic(|topic| topic.segment_bytes = 100));
    clean(&mut log, 0);
    assert_eq!(headers(&log)[0].records_count, 0);
    assert_eq!(log.reader().written_at(Offset(0)).unwrap(), Some(Timestamp(T0 + 20)));
}

#[test]
fn a_record_with_the_key_of_a_transaction_marker_does_not_replace_the_marker() {
    for (key, control) in [("\0\0\0\0", ControlType::Abort), ("\0\0\0\x01", ControlType::Commit)] {
        let (_disk, mut log) = new_log();
        Model::default().transactional(&mut log, 1, 0);
        append_marker(&mut log, 1, control == ControlType::Commit, 0);
        put(&mut log, key, Some("v"), 0);
        seal(&mut log, 0);
        clean(&mut log, 0);
        assert_eq!(committed(&log).1, [(2, control)]);
    }
}

/// A log with one cleanable segment of `count` batches, of which compaction removes only the first.
fn with_one_obsolete_batch(count: i64) -> (MemDisk, Log) {
    let (disk, mut log) = new_log();
    log.set_settings(small_compacted().with_topic(|topic| topic.segment_bytes = 1 << 20));
    for i in 0..count {
        put(&mut log, &i.max(1).to_string(), Some("v"), i);
    }
    seal(&mut log, count);
    (disk, log)
}

#[test]
fn a_compacted_segment_is_indexed_every_index_interval_bytes() {
    let (disk, mut log) = with_one_obsolete_batch(10);
    clean(&mut log, 10);
    let index = disk.get(segment_path(0).replace(".log", ".index")).unwrap();
    // Each batch has 70 bytes, so three batches exceed the interval of 150 bytes.
    assert_eq!(inspect::offset_index(&index, Offset(0)), [(Offset(4), 210), (Offset(7), 420)]);
}

#[test]
fn compaction_buffers_the_writes_of_small_batches() {
    let (disk, mut log) = with_one_obsolete_batch(100);
    let before = disk.count(OpKind::Write);
    clean(&mut log, 100);
    let writes = disk.count(OpKind::Write) - before;
    assert!((1..10).contains(&writes), "{writes} writes");
}

#[test]
fn cleaner_statistics_count_the_bytes_read_and_retained() {
    let (_disk, mut log) = with_one_obsolete_batch(10);
    let before = log.size_bytes();
    let mut work = start(&mut log, &ALWAYS, None, 10).unwrap();
    while work.step(500).unwrap() == Cleaning::Working {}
    drop(log.install_cleaned(&mut work, at(10)).unwrap().unwrap());
    assert_eq!((work.stats().read_bytes, work.stats().written_bytes), (before, log.size_bytes()));
}

#[test]
fn segments_are_not_merged_beyond_segment_index_bytes() {
    let (_disk, mut log) = new_log();
    for key in ["a", "b", "c", "d", "e"] {
        put(&mut log, key, Some("v"), 0);
        seal(&mut log, 0);
    }
    // Each segment has one time index entry of 12 bytes.
    log.set_settings(small_compacted().with_topic(|topic| topic.segment_index_bytes = 36));
    clean(&mut log, 0);
    assert_eq!(log.segment_bases().collect::<Vec<_>>(), [0, 3, 5].map(Offset));
}

#[test]
fn recovery_keeps_the_start_of_an_epoch_whose_first_batch_was_compacted() {
    for recovery_point in [0, 3] {
        let (disk, mut log) = new_log();
        let old = ottla_protocol::ids::LeaderEpoch(2);
        let mut builder = ottla_protocol::records::BatchBuilder::new(BatchOptions::default());
        builder.append(Timestamp(T0), Some("k".as_bytes()), Some("v".as_bytes())).unwrap();
        let (bytes, rules) = (builder.build().unwrap(), batch_rules());
        let valid = ottla_storage::validate_batch(&bytes, &rules, at(0)).unwrap();
        log.append_as_leader(&valid, None, old, at(0)).unwrap();
        put(&mut log, "x", Some("1"), 0);
        put(&mut log, "x", Some("2"), 0);
        seal(&mut log, 0);
        clean(&mut log, 0);
        drop(log);
        let (log, _) = open(&disk, &small_compacted(), unclean(Offset(recovery_point))).unwrap();
        assert_eq!(log.end_offset_for_epoch(old), (old, Offset(1)));
    }
}

#[test]
fn a_producers_empty_batch_is_removed_once_the_producer_expires() {
    let (_disk, mut log) = new_log();
    append_at(&mut log, &build(idempotent(7, 0, 0), 0, &["old"]), 0);
    put(&mut log, "k", Some("new"), 0);
    seal(&mut log, 0);
    for (now, batches) in [(0, 2), (small().producer_expiry_ms, 1)] {
        log.expire_producers(at(now).wall);
        clean(&mut log, now);
        assert_eq!(headers(&log).len(), batches, "after {now} ms");
    }
}
