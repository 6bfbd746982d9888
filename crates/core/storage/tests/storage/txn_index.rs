//! Tests of the transaction index across replication, truncation and recovery.

use ottla_protocol::ids::{Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_storage::{AbortedTxn, Disk, Log, TxnEnd, TxnMarker};
use ottla_testkit::{Errno, Fault, MemDisk, OpKind};

use crate::common::*;
use crate::compaction::Model;

/// Builds a closed log with four aborted transactions, each of which spans two segments. Returns a
/// copy of its disk, so that the log keeps the expected entries while a test changes the files.
fn with_aborts() -> (MemDisk, Log) {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    let mut model = Model::default();
    for producer in 0..4 {
        model.transactional(&mut log, producer, 0);
        log.roll(at(0)).unwrap();
        model.end(&mut log, producer, false);
    }
    log.close(at(0)).unwrap();
    assert_eq!(aborted(&log).len(), 4);
    (disk.crash_keep_all(), log)
}

fn aborted(log: &Log) -> Vec<AbortedTxn> {
    log.reader().aborted_transactions(Offset(0), log.log_end_offset()).unwrap()
}

#[test]
fn entries_do_not_depend_on_the_high_watermark() {
    let (disk, log) = with_aborts();
    let (recovered, _) = open(&disk, &small(), unclean(Offset(0))).unwrap();
    assert_eq!(aborted(&recovered), aborted(&log));
}

#[test]
fn an_index_that_a_truncation_has_emptied_is_deleted_with_its_segment() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    let mut model = Model::default();
    model.transactional(&mut log, 0, 0);
    let marker = log.log_end_offset();
    model.end(&mut log, 0, false);
    log.truncate_to(marker).unwrap();
    log.truncate_fully_and_start_at(Offset(100), Timestamp(0)).unwrap();
    assert!(disk.tree().iter().all(|name| !name.ends_with(".txnindex")), "{:?}", disk.tree());
}

#[test]
fn deleted_indexes_are_rebuilt_even_if_the_rebuild_crashes() {
    let (original, log) = with_aborts();
    // The second pattern leaves the earlier segments intact, so the replay starts at a snapshot.
    for pattern in [".", "11."] {
        for ops in 0.. {
            let disk = original.crash_keep_all();
            for name in
                disk.tree().iter().filter(|it| it.ends_with("index") && it.contains(pattern))
            {
                disk.remove_file(name.as_ref()).unwrap();
            }
            let disk = disk.crash_keep_all();
            disk.crash_after_ops(ops);
            let opened = open(&disk, &small(), clean());
            for seed in 0..8 {
                let (found, _) =
                    open(&disk.crash(seed), &small(), unclean(log.log_end_offset())).unwrap();
                assert_eq!(
                    aborted(&found),
                    aborted(&log),
                    "{pattern}: {ops} operations, seed {seed}"
                );
            }
            if let Ok((found, _)) = opened {
                assert_eq!(aborted(&found), aborted(&log), "{pattern}");
                break;
            }
        }
    }
}

#[test]
fn a_malformed_index_loses_no_flushed_entry() {
    for (len, options) in [(20, clean()), (68, unclean(Offset(12)))] {
        let (disk, log) = with_aborts();
        let path = segment_path(11).replace(".log", ".txnindex");
        let mut bytes = disk.get(&path).unwrap();
        bytes.resize(len, 0xff);
        disk.put(&path, &bytes);
        let (found, _) = open(&disk, &small(), options).unwrap();
        assert_eq!(aborted(&found), aborted(&log), "{len} bytes");
    }
}

#[test]
fn a_truncation_removes_the_entry_of_a_failed_abort() {
    for is_full in [false, true] {
        let disk = MemDisk::with_dirs(&["/data"]);
        let (mut log, _) = open(&disk, &small(), clean()).unwrap();
        let mut model = Model::default();
        model.transactional(&mut log, 1, 0);
        let abort = TxnMarker {
            producer_id: ProducerId(1),
            epoch: ProducerEpoch(0),
            end: TxnEnd::Abort,
            coordinator_epoch: 1,
            timestamp: Timestamp(T0),
        };
        disk.fail(Fault::on(OpKind::Write).path("*.log").error(Errno::NoSpace).times(1));
        log.append_marker(&abort, false, EPOCH, at(0)).unwrap_err();
        if is_full {
            log.truncate_fully_and_start_at(Offset(0), Timestamp(T0)).unwrap();
        } else {
            log.truncate_to(Offset(0)).unwrap();
        }
        model.transactional(&mut log, 1, 0);
        model.end(&mut log, 1, true);
        log.close(at(0)).unwrap();
        let (log, _) = open(&disk.crash_drop_all(), &small(), clean()).unwrap();
        assert_eq!(aborted(&log), [], "full truncation: {is_full}");
        let (log, _) = open(&disk, &small(), clean()).unwrap();
        assert_eq!(aborted(&log), [], "full truncation: {is_full}");
    }
}
