//! Verified reads of `read_committed` consumers.

use std::sync::Arc;

use ottla_protocol::ids::{Monotonic, Offset};
use ottla_protocol::records::BatchOptions;
use ottla_storage::{
    Audience, Log, LogDisk, LogSettings, LogSlice, OpenLog, ReadError, ReadPolicy, StorageError,
};
use ottla_testkit::MemDisk;

use crate::common::*;
use crate::compaction::{Model, small_compacted};

struct Verifying;

impl ReadPolicy for Verifying {
    fn now(&self) -> Monotonic {
        Monotonic(0)
    }

    fn verifies(&self) -> bool {
        true
    }
}

/// Opens the log again, so that it trusts no batch.
fn reopen(disk: &MemDisk) -> Log {
    open_verifying(disk, small_compacted(), clean())
}

pub(crate) fn open_verifying(disk: &MemDisk, settings: LogSettings, options: OpenLog) -> Log {
    let disk = LogDisk::from(Arc::new(disk.clone())).verifying(Arc::new(Verifying));
    Log::open(disk, DIR.into(), settings, options).unwrap().0
}

/// Reads after at most one check.
fn read(log: &mut Log, from: Offset, last_stable: Offset) -> LogSlice {
    let attempt = |log: &Log| {
        log.reader().verifying(Audience::Committed).read(from, 1 << 20, last_stable, true)
    };
    if let Err(ReadError::Storage(StorageError::Cold(check))) = attempt(log) {
        assert!(log.apply_check(check.fetch().unwrap().unwrap()).is_none());
    }
    attempt(log).unwrap()
}

#[test]
fn an_abort_in_a_later_segment_is_found_without_the_transaction_index() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small_compacted(), clean()).unwrap();
    let mut model = Model::default();
    model.transactional(&mut log, 1, 0);
    log.roll(at(0)).unwrap();
    model.end(&mut log, 1, false);
    log.close(at(0)).unwrap();
    let index = segment_path(2).replace(".log", ".txnindex");
    let mut entry = disk.get(&index).unwrap();
    entry[9] ^= 2; // The producer id.
    disk.put(&index, &entry);

    let mut log = reopen(&disk);
    let slice = read(&mut log, Offset(0), Offset(3));
    let aborted = log.reader().aborted_in(&slice, Offset(3)).unwrap();
    assert_eq!(
        Vec::from_iter(aborted.iter().map(|txn| (txn.producer_id.0, txn.first_offset.0))),
        [(1, 0)]
    );
}

#[test]
fn a_read_from_a_gap_before_an_open_transaction_ends() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let options = BatchOptions {
        base_offset: Offset(5),
        leader_epoch: EPOCH,
        transactional: true,
        ..idempotent(1, 0, 0)
    };
    let batches = [placed(0, "v"), build(options, 0, &[&"v".repeat(100_000)])];
    disk.put(segment_path(0), &batches.concat());
    open(&disk, &small_compacted(), unclean(Offset(0))).unwrap().0.close(at(0)).unwrap();
    assert_eq!(read(&mut reopen(&disk), Offset(1), Offset(5)).len, 0);
}
