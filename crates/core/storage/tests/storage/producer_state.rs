//! The producer state across restarts, truncations and temporary errors.

use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::BatchOptions;
use ottla_storage::{Log, LogSettings, OpenLog};
use ottla_testkit::{Errno, Fault, MemDisk, OpKind};

use crate::common::*;
use crate::compaction::append_at;

fn new_log(config: &LogSettings) -> (MemDisk, Log) {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (log, _) = open(&disk, config, clean()).unwrap();
    (disk, log)
}

fn has_snapshot(disk: &MemDisk, offset: i64) -> bool {
    disk.get(format!("{DIR}/{offset:020}.snapshot")).is_some()
}

fn sequenced(sequence: i32) -> Vec<u8> {
    build(idempotent(7, 0, sequence), 0, &["v"])
}

fn replicated(sequence: i32) -> Vec<u8> {
    let base_offset = Offset(sequence.into());
    build(
        BatchOptions { base_offset, leader_epoch: EPOCH, ..idempotent(7, 0, sequence) },
        0,
        &["v"],
    )
}

#[test]
fn the_last_five_batches_are_duplicates_after_any_snapshot_is_loaded() {
    let config = LogSettings { snapshot_bytes: 1, ..small() };
    for snapshot in ["flush", "roll", "shutdown"] {
        for reload in ["crash", "truncation"] {
            let (disk, mut log) = new_log(&config);
            for sequence in 0..7 {
                append(&mut log, &sequenced(sequence)).unwrap();
            }
            if snapshot == "roll" {
                log.roll(at(0)).unwrap();
            } else if snapshot == "shutdown" {
                log.close(at(0)).unwrap();
                log = open(&disk, &config, clean()).unwrap().0;
            }
            flush(&mut log);
            append(&mut log, &sequenced(7)).unwrap();
            if reload == "crash" {
                log = open(&disk.crash_drop_all(), &config, unclean(Offset(7))).unwrap().0;
            } else {
                log.truncate_to(Offset(7)).unwrap();
            }
            for sequence in 1..8 {
                let retry = append(&mut log, &sequenced(sequence)).ok();
                assert_eq!(
                    retry.map(|retry| (retry.base_offset.0, retry.duplicate)),
                    (sequence > 1).then_some((sequence.into(), sequence < 7)),
                    "sequence {sequence} after a {snapshot} and a {reload}"
                );
            }
        }
    }
}

/// Kafka skips the expired entries of a snapshot, and keeps the last of a producer's other entries.
#[test]
fn no_snapshot_entry_follows_or_outlives_that_of_the_last_batch() {
    let (disk, mut log) = new_log(&small());
    for (sequence, millis) in [(0, 1), (1, 9), (2, 5)] {
        append(&mut log, &build(idempotent(7, 0, sequence), millis, &["v"])).unwrap();
    }
    log.close(at(0)).unwrap();
    let bytes = disk.get(format!("{DIR}/{:020}.snapshot", 3)).unwrap();
    assert_eq!(bytes[6..10], 3_i32.to_be_bytes());
    let entries = bytes[10..].chunks(46).map(|entry| {
        let sequence = i32::from_be_bytes(entry[10..14].try_into().unwrap());
        (sequence, i64::from_be_bytes(entry[26..34].try_into().unwrap()) - T0)
    });
    assert_eq!(entries.collect::<Vec<_>>(), [(0, 1), (1, 5), (2, 5)]);
}

#[test]
fn a_follower_without_file_descriptors_applies_every_batch_that_it_appends() {
    let (disk, mut log) = new_log(&small());
    log.close(at(0)).unwrap();
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    for kind in [OpKind::Open, OpKind::Create] {
        disk.fail(Fault::on(kind).path("*.timeindex").error(Errno::TooManyOpenFiles));
    }
    let fetch = |log: &mut Log| {
        let from = i32::try_from(log.log_end_offset().0).unwrap();
        log.append_as_follower(&(from..5).flat_map(replicated).collect::<Vec<_>>(), at(0))
    };
    fetch(&mut log).unwrap_err();
    disk.clear_faults();
    fetch(&mut log).unwrap();
    let known = log.producers().next().unwrap().batches().map(|batch| batch.last_sequence);
    assert_eq!(known.collect::<Vec<_>>(), [0, 1, 2, 3, 4]);
}

#[test]
fn a_corrupt_snapshot_is_replaced_by_a_replay() {
    let (disk, mut log) = new_log(&small());
    append(&mut log, &sequenced(0)).unwrap();
    log.close(at(0)).unwrap();
    let path = format!("{DIR}/{:020}.snapshot", 1);
    let mut bytes = disk.get(&path).unwrap();
    bytes[23] ^= 1;
    disk.put(&path, &bytes);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    assert!(append(&mut log, &sequenced(0)).unwrap().duplicate);
}

#[test]
fn a_producer_with_an_open_transaction_does_not_expire() {
    let (_, mut log) = new_log(&small());
    for (id, transactional) in [(7, false), (8, true)] {
        let options = BatchOptions { transactional, ..idempotent(id, 0, 0) };
        append(&mut log, &build(options, 0, &["v"])).unwrap();
    }
    log.expire_producers(Timestamp(T0 + small().producer_expiry_ms));
    assert_eq!(log.producers().map(|state| state.producer_id.0).collect::<Vec<_>>(), [8]);
}

#[test]
fn a_snapshot_beyond_the_recovered_log_end_is_deleted() {
    let (disk, mut log) = new_log(&small());
    log.append_as_follower(&[replicated(0), replicated(1)].concat(), at(0)).unwrap();
    log.close(at(0)).unwrap();
    assert!(has_snapshot(&disk, 2));
    disk.put(segment_path(0), &replicated(0));
    let (mut log, _) = open(&disk, &small(), unclean(Offset(0))).unwrap();
    assert!(!has_snapshot(&disk, 2));
    assert!(!append(&mut log, &sequenced(1)).unwrap().duplicate);
}

#[test]
fn snapshots_do_not_outlast_their_segment_or_accumulate_with_restarts() {
    let (disk, mut log) = new_log(&small());
    for sequence in 0..8 {
        append(&mut log, &sequenced(sequence)).unwrap();
        if sequence < 2 {
            log.roll(at(0)).unwrap();
        }
        log.close(at(0)).unwrap();
        let options = OpenLog { recovery_point: log.log_end_offset(), ..clean() };
        log = open(&disk, &small(), options).unwrap().0;
    }
    log.increase_log_start_offset(Offset(2));
    let retired = log.enforce_retention(Offset(8), at(0)).unwrap().unwrap();
    retired.names.run().unwrap();
    retired.files.run().unwrap();
    assert_eq!(
        [1, 2, 3, 4, 5, 8].map(|offset| has_snapshot(&disk, offset)),
        [false, true, false, false, false, true]
    );
}

#[test]
fn the_last_stable_offset_follows_a_log_start_offset_inside_an_open_transaction() {
    let (_, mut log) = new_log(&small());
    let options = BatchOptions { transactional: true, ..idempotent(7, 0, 0) };
    append(&mut log, &build(options, 0, &["a", "b", "c"])).unwrap();
    log.increase_log_start_offset(Offset(2));
    assert_eq!(log.last_stable_offset(Offset(3)), Offset(2));
}

const DAY_MS: i64 = 86_400_000;

/// Appends the first batch of a producer at time `now`, with a timestamp of `timestamp`.
fn write_at(log: &mut Log, producer: i64, timestamp: i64, now: i64) {
    append_at(log, &build(idempotent(producer, 0, 0), timestamp, &["v"]), now);
}

fn producer_ids(log: &Log) -> Vec<i64> {
    log.producers().map(|state| state.producer_id.0).collect()
}

#[test]
fn a_producer_expires_by_the_time_of_its_last_write() {
    for timestamp in [-2 * DAY_MS, 0, 1_800_000] {
        let (_, mut log) = new_log(&small());
        write_at(&mut log, 7, timestamp, 0);
        log.expire_producers(at(DAY_MS - 1).wall);
        assert_eq!(producer_ids(&log), [7], "timestamp {timestamp}");
        log.expire_producers(at(DAY_MS).wall);
        assert_eq!(producer_ids(&log), [0_i64; 0], "timestamp {timestamp}");
    }
}

#[test]
fn after_a_restart_a_producer_expires_by_the_modification_time_of_its_segment() {
    use ottla_storage::{Disk, OpenMode};

    let (disk, mut log) = new_log(&small());
    for (base, written) in [(0, 0), (1, 5000)] {
        log.roll(at(written)).unwrap();
        write_at(&mut log, 7 + base, -2 * DAY_MS, written);
        let millis = std::time::Duration::from_millis((T0 + written).unsigned_abs());
        let file = disk.open(segment_path(base).as_ref(), OpenMode::ReadWrite).unwrap();
        file.set_modified(std::time::UNIX_EPOCH + millis).unwrap();
    }
    log.close(at(5000)).unwrap();
    for (now, known) in [(6000, &[7, 8][..]), (DAY_MS, &[8]), (DAY_MS + 5000, &[])] {
        let options = OpenLog { recovery_point: Offset(2), now: at(now), ..clean() };
        assert_eq!(producer_ids(&open(&disk, &small(), options).unwrap().0), known, "at {now}");
    }
}

#[test]
fn the_limit_evicts_the_producer_that_wrote_first_whatever_the_timestamps() {
    let (_, mut log) = new_log(&LogSettings { producers_max: 2, ..small() });
    for (producer, timestamp) in [(9, 3000), (8, 2000), (7, 1000)] {
        write_at(&mut log, producer, timestamp, 0);
    }
    assert_eq!(producer_ids(&log), [7, 8]);
}

/// Returns a batch of `producer` as a follower receives it, with a timestamp of time 0.
fn fetched(offset: i64, producer: i64, sequence: i32) -> Vec<u8> {
    let (base_offset, leader_epoch) = (Offset(offset), EPOCH);
    build(
        BatchOptions { base_offset, leader_epoch, ..idempotent(producer, 0, sequence) },
        0,
        &["v"],
    )
}

#[test]
fn a_copied_producer_expires_by_its_timestamp_once_its_retries_are_over() {
    let (_, mut log) = new_log(&small());
    let batches = [fetched(0, 7, 0), fetched(1, 8, 0)].concat();
    log.append_from_leader(&batches, Offset(1), at(DAY_MS)).unwrap();
    for (minutes, known) in [(0, &[7, 8][..]), (14, &[7, 8]), (15, &[8]), (1439, &[8])] {
        log.expire_producers(at(DAY_MS + minutes * 60_000).wall);
        assert_eq!(producer_ids(&log), known, "after {minutes} minutes");
    }
}

#[test]
fn a_producer_whose_last_batches_compaction_may_have_removed_continues_at_any_later_sequence() {
    let placeholder = |batch: Vec<u8>| {
        let header = ottla_protocol::records::BatchHeader::parse(&batch).unwrap();
        ottla_protocol::records::placeholder(&header).to_vec()
    };
    for removed in [Vec::new(), placeholder(fetched(1, 7, 4))] {
        for restart in ["none", "shutdown", "crash"] {
            let (disk, mut log) = new_log(&small());
            let batches = [fetched(0, 7, 3), removed.clone(), fetched(2, 8, 0)].concat();
            log.append_from_leader(&batches, Offset(3), at(0)).unwrap();
            if restart == "shutdown" {
                log.close(at(0)).unwrap();
                log = open(&disk, &small(), clean()).unwrap().0;
            } else if restart == "crash" {
                log = open(&disk, &small(), unclean(Offset(0))).unwrap().0;
            }
            let mut send = |producer, sequence| {
                let batch = build(idempotent(producer, 0, sequence), 0, &["v"]);
                append(&mut log, &batch).ok().map(|appended| appended.duplicate)
            };
            let case = format!("restart: {restart}, placeholder: {}", !removed.is_empty());
            assert_eq!(send(8, 2), None, "no gap follows this producer; {case}");
            assert_eq!(send(7, 3), Some(true), "a retry is a duplicate; {case}");
            assert_eq!(send(7, 2), None, "an earlier sequence is out of order; {case}");
            assert_eq!(send(7, 5), Some(false), "{case}");
            assert_eq!(send(7, 7), None, "the state is current again; {case}");
        }
    }
}

#[test]
fn a_restart_does_not_prolong_the_producers_of_a_compacted_copy() {
    use ottla_storage::{Disk, OpenMode};

    let (disk, mut log) = new_log(&small());
    let batches = [fetched(0, 7, 0), fetched(2, 8, 0)].concat();
    log.append_from_leader(&batches, Offset(3), at(DAY_MS)).unwrap();
    log.close(at(DAY_MS)).unwrap();
    let millis = std::time::Duration::from_millis((T0 + DAY_MS).unsigned_abs());
    let file = disk.open(segment_path(0).as_ref(), OpenMode::ReadWrite).unwrap();
    file.set_modified(std::time::UNIX_EPOCH + millis).unwrap();
    let options = OpenLog { recovery_point: Offset(3), now: at(DAY_MS), ..clean() };
    let (mut log, _) = open(&disk, &small(), options).unwrap();
    assert_eq!(producer_ids(&log), [7, 8]);
    log.expire_producers(at(DAY_MS + 15 * 60_000).wall);
    assert_eq!(producer_ids(&log), [8]);
}
