//! Appends of several batches with one write, and the errors of failed appends.

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Offset;
use ottla_storage::validate_batch;
use ottla_testkit::{Errno, Fault, MemDisk, OpKind, batch_rules};

use crate::common::*;

#[test]
fn batches_are_appended_together_only_at_the_producers_next_sequence() {
    for (name, epoch, sequences, expected) in [
        ("the next sequences", 1, [1, 2], vec![1, 2]),
        ("a duplicate", 1, [0, 1], vec![]),
        ("a gap before the batches", 1, [2, 3], vec![]),
        ("a gap between the batches", 1, [1, 3], vec![]),
        ("a fenced producer epoch", 0, [1, 2], vec![]),
    ] {
        let (mut log, _) = open(&MemDisk::with_dirs(&["/data"]), &small(), clean()).unwrap();
        append(&mut log, &build(idempotent(7, 1, 0), 0, &["v"])).unwrap();
        let bytes = sequences.map(|sequence| build(idempotent(7, epoch, sequence), 0, &["v"]));
        let rules = batch_rules();
        let batches = bytes.each_ref().map(|bytes| validate_batch(bytes, &rules, at(0)).unwrap());
        let appended = log.append_together(&batches, EPOCH, at(0)).unwrap();
        let offsets: Vec<_> = appended.iter().map(|batch| batch.base_offset.0).collect();
        assert_eq!(offsets, expected, "{name}");
        assert_eq!(read_all(&log, Offset(1)).len(), expected.len(), "{name}");
    }
}

#[test]
fn storage_errors_and_corrupt_batches_report_no_log_start_offset() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    let error = log.append_own(b"not a batch", None, EPOCH, at(0)).unwrap_err();
    assert_eq!((error.code(), error.reports_log_start()), (ErrorCode::CorruptMessage, false));
    disk.fail(Fault::on(OpKind::Write).error(Errno::NoSpace));
    let error = append(&mut log, &batch(0, &["v"])).unwrap_err();
    assert_eq!((error.code(), error.reports_log_start()), (ErrorCode::KafkaStorageError, false));
}

#[test]
fn a_first_batch_that_hit_a_full_disk_is_not_overtaken() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    append(&mut log, &batch(0, &["other"])).unwrap();
    let [first, second] = [0, 1].map(|sequence| build(idempotent(7, 0, sequence), 0, &["v"]));
    disk.fail(Fault::on(OpKind::Write).error(Errno::NoSpace));
    append(&mut log, &first).unwrap_err();
    disk.clear_faults();
    let error = append(&mut log, &second).unwrap_err();
    assert_eq!(error.code(), ErrorCode::OutOfOrderSequenceNumber);
    append(&mut log, &first).unwrap();
    append(&mut log, &second).unwrap();
}

#[test]
fn a_follower_appends_nothing_of_a_response_whose_offsets_decrease() {
    let (mut log, _) = open(&MemDisk::with_dirs(&["/data"]), &small(), clean()).unwrap();
    log.append_as_follower(&[0, 2, 1].map(|offset| placed(offset, "v")).concat(), at(0))
        .unwrap_err();
    assert_eq!((log.log_end_offset(), log.size_bytes()), (Offset(0), 0));
}

#[test]
fn a_message_of_an_old_format_counts_toward_the_preceding_leader_epoch() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    let records = [placed(0, "v"), raw::legacy_message(1, 1, b"k", b"v")];
    log.append_as_follower(&records.concat(), at(0)).unwrap();
    let (recovered, _) = open(&disk.crash_keep_all(), &small(), unclean(Offset(0))).unwrap();
    for log in [log, recovered] {
        assert_eq!(log.end_offset_for_epoch(EPOCH), (EPOCH, Offset(2)));
    }
}

#[test]
fn a_roll_on_a_full_disk_leaves_no_partial_producer_snapshot() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    disk.fail(Fault::on(OpKind::Write).path("*.snapshot").error(Errno::NoSpace));
    let error = (0..1000).find_map(|_| append(&mut log, &batch(0, &["value"])).err()).unwrap();
    assert!(error.to_string().contains(".snapshot"), "{error}");
    assert!(disk.tree().iter().all(|name| !name.ends_with(".snapshot")), "{:?}", disk.tree());
}
