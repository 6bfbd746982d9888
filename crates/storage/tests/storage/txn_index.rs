//! Tests of the transaction index across replication, truncation and recovery.

use ottla_protocol::ids::Offset;
use ottla_storage::{AbortedTxn, Log};
use ottla_testkit::MemDisk;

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
    log.aborted_transactions(Offset(0), log.log_end_offset()).unwrap()
}

#[test]
fn entries_do_not_depend_on_the_high_watermark() {
    let (disk, log) = with_aborts();
    let (recovered, _) = open(&disk, &small(), unclean(Offset(0))).unwrap();
    assert_eq!(aborted(&recovered), aborted(&log));
}
