//! The evidence on which a discard writes a lost marker again, and the tails that it reports.

use std::path::Path;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{BatchOptions, Compression};
use ottla_storage::discard::{Discard, Evidence};
use ottla_storage::{Disk, Log, StorageError, TxnEnd};
use ottla_testkit::MemDisk;

use crate::common::*;
use crate::compaction::*;
use crate::damage::{change_batch, discard, first_damage, offsets, one_segment};
use crate::verified_reads::open_verifying;

const GUESS: (TxnEnd, bool) = (TxnEnd::Abort, false);

/// Writes a log with one step per word: `t1` is a record of producer 1's transaction, `c1` and `a1` are its markers,
/// `r` is a record without a producer, and `|` rolls the segment.
fn write(steps: &str) -> (MemDisk, Log) {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &one_segment(), clean()).unwrap();
    let mut model = Model::default();
    for step in steps.split(' ') {
        let (kind, producer) = step.split_at(1);
        model.now += 10;
        match kind {
            "|" => log.roll(at(0)).map(drop).unwrap(),
            "r" => model.unique(&mut log),
            "t" => model.produce(&mut log, producer.parse().unwrap(), true, &[(1, false)]),
            _ => append_marker(&mut log, producer.parse().unwrap(), kind == "c", model.now),
        }
    }
    (disk, log)
}

fn write_closed(steps: &str) -> (MemDisk, Evidence) {
    let (disk, mut log) = write(steps);
    let recovery_point = Some(log.log_end_offset());
    log.close(at(0)).unwrap();
    (disk, Evidence { recovery_point, gapless_from: Some(Offset(0)) })
}

/// Corrupts a batch, and lets crash recovery pass it.
fn write_recovered(steps: &str, corrupt: i64) -> (MemDisk, Evidence) {
    let (disk, mut log) = write(steps);
    let end = log.log_end_offset();
    flush(&mut log);
    drop(log);
    change_batch(&disk, corrupt, |batch| batch[69] ^= 1);
    remove(&disk, ".snapshot");
    open_verifying(&disk, one_segment(), unclean(end)).close(at(0)).unwrap();
    (disk, Evidence { recovery_point: Some(end), gapless_from: None })
}

fn remove(disk: &MemDisk, part_of_name: &str) {
    for path in disk.tree().iter().filter(|path| path.contains(part_of_name)) {
        disk.remove_file(Path::new(path)).unwrap();
    }
}

fn remove_segment(disk: &MemDisk, base: i64) {
    remove(disk, &format!("{base:020}."));
}

fn outcomes(discard: &Discard) -> Vec<(TxnEnd, bool)> {
    discard.markers.iter().map(|marker| (marker.end, marker.is_known)).collect()
}

fn visible(disk: &MemDisk) -> Vec<i64> {
    let mut log = open_verifying(disk, one_segment(), clean());
    assert!(first_damage(&log).is_none());
    log.on_high_watermark(log.log_end_offset());
    offsets(&log)
}

#[test]
fn a_loss_that_may_include_a_whole_segment_commits_nothing() {
    for (steps, remaining) in [
        ("t1 r | a1 | r", &[3][..]),
        ("t1 r | a1 | t1 c1", &[3]),
        ("t1 r | a1 | t1 a1", &[]),
        // The corrupt batch and the lost segment are separate losses.
        ("t1 r r | a1 | r", &[2, 4]),
        ("t1 r r | a1 | t1 a1", &[2]),
    ] {
        let (disk, evidence) = write_closed(steps);
        change_batch(&disk, 1, |batch| batch[..70].fill(0));
        remove_segment(&disk, if steps.contains("r r") { 3 } else { 2 });
        assert_eq!(outcomes(&discard(&disk, evidence)), [GUESS], "{steps}");
        assert_eq!(visible(&disk), remaining, "{steps}");
    }
}

#[test]
fn a_commit_marker_at_the_end_of_a_segment_is_written_again() {
    for (steps, remaining) in [("t1 c1 | r", [0, 2]), ("t1 c1 r | r", [0, 3])] {
        let (disk, evidence) = write_closed(steps);
        change_batch(&disk, 1, |rest| rest.fill(0));
        assert_eq!(outcomes(&discard(&disk, evidence)), [(TxnEnd::Commit, true)], "{steps}");
        assert_eq!(visible(&disk), remaining, "{steps}");
    }
}

#[test]
fn a_lost_commit_marker_is_written_again_before_a_lost_abort_marker() {
    let (disk, evidence) = write_closed("t1 c1 t1 a1 t1 c1");
    for marker in [3, 1] {
        change_batch(&disk, marker, |batch| batch[69] ^= 1);
    }
    assert_eq!(
        outcomes(&discard(&disk, evidence)),
        [(TxnEnd::Commit, true), (TxnEnd::Abort, true)]
    );
    assert_eq!(visible(&disk), [0, 4]);
}

#[test]
fn a_lost_transaction_index_is_no_evidence_of_a_commit() {
    for (steps, lost) in [("t1 r t1 a1", ".txnindex"), ("t1 a1 t1 c1", "index")] {
        let (disk, evidence) = write_closed(steps);
        change_batch(&disk, 1, |batch| batch[..70].fill(0));
        remove(&disk, lost);
        assert_eq!(outcomes(&discard(&disk, evidence)), [GUESS], "{steps}");
        assert!(!visible(&disk).contains(&0), "{steps}");
    }
}

#[test]
fn after_a_crash_a_corrupt_data_batch_aborts_no_transaction() {
    let (disk, evidence) = write_recovered("t1 t1 t1", 1);
    assert_eq!(outcomes(&discard(&disk, evidence)), []);
    let mut log = open_verifying(&disk, one_segment(), clean());
    append_marker(&mut log, 1, true, 0);
    assert_eq!(offsets(&log), [0, 2]);
}

#[test]
fn after_a_crash_a_guess_takes_no_offset_from_a_transaction_that_would_stay_open() {
    let (disk, evidence) = write_recovered("t1 t2 c2 t1 a1 r", 2);
    assert_eq!(outcomes(&discard(&disk, evidence)), [GUESS]);
    assert_eq!(visible(&disk), [5]);
}

#[test]
fn a_discard_fails_if_a_later_commit_could_expose_aborted_records() {
    // Either transaction may have ended at the one lost offset.
    let (disk, evidence) = write_closed("t1 t2 | a2 | c1 t2 c2");
    remove_segment(&disk, 2);
    remove(&disk, ".snapshot");
    let plan = Discard::plan(std::sync::Arc::new(disk), Path::new(DIR), evidence);
    assert!(matches!(plan, Err(StorageError::Corrupt { .. })));
}

#[test]
fn a_corrupt_tail_is_a_loss_without_a_recovery_point() {
    for (has_snapshot, end) in [(true, 4), (false, 3)] {
        let (disk, _) = write_closed("r t1 c1 r");
        change_batch(&disk, 2, |rest| rest.fill(7));
        if !has_snapshot {
            remove(&disk, ".snapshot");
            remove(&disk, "index");
        }
        let discard = discard(&disk, Evidence::default());
        let lost = Vec::from_iter(discard.losses.iter().map(|loss| loss.offsets.clone()));
        assert_eq!(lost, std::slice::from_ref(&(Offset(2)..Offset(end))));
        assert_eq!((outcomes(&discard), visible(&disk)), (vec![GUESS], vec![0]));
    }
}

#[test]
fn preallocated_space_is_no_loss() {
    let (disk, _) = write_closed("r r");
    disk.put(segment_path(0), &[disk.get(segment_path(0)).unwrap(), vec![0; 4096]].concat());
    assert_eq!(discard(&disk, Evidence::default()).losses, []);
}

#[test]
fn a_discard_loses_only_the_corrupt_one_of_compressed_batches() {
    for compression in Compression::ALL {
        // The records, the length, the base offset, the codec and the last offset delta.
        for byte in [69, 10, 6, 22, 26] {
            let disk = MemDisk::with_dirs(&["/data"]);
            let (mut log, _) = open(&disk, &one_segment(), clean()).unwrap();
            for sequence in [0, 2, 4] {
                let options =
                    BatchOptions { compression, transactional: true, ..idempotent(1, 0, sequence) };
                append(&mut log, &build(options, 0, &[&"v".repeat(500), "w"])).unwrap();
            }
            append_marker(&mut log, 1, true, 0);
            log.close(at(0)).unwrap();
            change_batch(&disk, 2, |batch| batch[byte] ^= 1);
            let evidence = Evidence { recovery_point: Some(Offset(7)), gapless_from: None };
            let discard = discard(&disk, evidence);
            let found = (discard.losses[0].offsets.clone(), outcomes(&discard), visible(&disk));
            let expected = (Offset(2)..Offset(4), vec![], vec![0, 1, 4, 5]);
            assert_eq!(found, expected, "{compression:?}, byte {byte}");
        }
    }
}
