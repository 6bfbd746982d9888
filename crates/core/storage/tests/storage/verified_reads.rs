//! Verified reads of `read_committed` consumers.

use std::sync::Arc;

use ottla_protocol::ids::{Monotonic, Offset};
use ottla_protocol::records::{BatchOptions, batches};
use ottla_storage::{
    AbortedTxn, Audience, Log, LogDisk, LogSettings, LogSlice, OpenLog, ReadError, ReadPolicy,
    StorageError,
};
use ottla_testkit::{MemDisk, OpKind, WithTopic};

use crate::common::*;
use crate::compaction::{Model, append_marker, small_compacted};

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

/// Writes 16 MB of transactions that each span 2 MB, and of which one ends every 200 KB.
fn write_overlapping_transactions(disk: &MemDisk, settings: &LogSettings) {
    let (mut log, _) = open(disk, settings, clean()).unwrap();
    for round in 0..80 {
        for producer in 0..10 {
            let options = BatchOptions { transactional: true, ..idempotent(producer, 0, round) };
            append(&mut log, &build(options, 0, &[&"v".repeat(20_000)])).unwrap();
        }
        append_marker(&mut log, (round % 10) as u8, round % 3 == 0, 0);
    }
    for producer in 0..10 {
        append_marker(&mut log, producer, true, 0);
    }
    log.close(at(0)).unwrap();
}

#[test]
fn the_checks_of_a_replay_read_long_overlapping_transactions_about_twice() {
    for segment_bytes in [1 << 20, 1 << 30] {
        let disk = MemDisk::with_dirs(&["/data"]);
        let settings = small().with_topic(|topic| {
            topic.segment_bytes = segment_bytes;
            topic.segment_index_bytes = 1 << 20;
        });
        write_overlapping_transactions(&disk, &settings);
        let mut log = open_verifying(&disk, settings, clean());
        let (mut from, end) = (Offset(0), log.log_end_offset());
        let indexed = log.reader().aborted_transactions(from, end).unwrap();
        let (mut served_bytes, mut checked_bytes) = (0, 0);
        disk.record_ops();
        while from < end {
            let read = log.reader().verifying(Audience::Committed).read(from, 30_000, end, true);
            if let Err(ReadError::Storage(StorageError::Cold(check))) = read {
                drop(disk.take_ops());
                assert!(log.apply_check(check.fetch().unwrap().unwrap()).is_none());
                for read in disk.take_ops().iter().filter(|op| op.kind == OpKind::Read) {
                    checked_bytes +=
                        read.detail.split_once('+').unwrap().1.parse::<usize>().unwrap();
                }
                continue;
            }
            let slice = read.unwrap();
            let derived = log.reader().aborted_in(&slice, end).unwrap();
            for batch in batches(&slice.read().unwrap()).flatten() {
                let header = batch.header();
                let includes = |txn: &AbortedTxn| {
                    txn.producer_id == header.producer_id
                        && (txn.first_offset..txn.last_offset).contains(&header.base_offset)
                };
                assert_eq!(derived.iter().any(includes), indexed.iter().any(includes), "{from}");
                served_bytes += batch.size();
                from = header.next_offset();
            }
        }
        assert!(
            checked_bytes < served_bytes * 5 / 2,
            "{checked_bytes} bytes for {served_bytes}, in segments of {segment_bytes}"
        );
    }
}

#[test]
fn a_consumer_skips_no_lost_segment_together_with_an_empty_batch() {
    let disk = MemDisk::with_dirs(&["/data"]);
    disk.put(segment_path(0), &ottla_protocol::records::placeholder_for(Offset(0), 0, EPOCH));
    disk.put(segment_path(1), &placed(1, "lost"));
    disk.put(segment_path(2), &placed(2, "later"));
    open(&disk, &small_compacted(), unclean(Offset(0))).unwrap().0.close(at(0)).unwrap();
    disk.put(segment_path(1), &[]);
    let mut log = reopen(&disk);
    log.restore_gapless_from(Offset(0));
    let reader = log.reader().verifying(Audience::Uncommitted);
    let read = reader.read_for_consumer(Offset(0), 1 << 20, Offset(3), true);
    let Err(ReadError::Storage(StorageError::Damaged(damage))) = read else { panic!("no damage") };
    assert_eq!(damage.offset, Offset(1));
}
