//! The repair of empty batches that clients cannot read.

use ottla_protocol::ids::Offset;
use ottla_storage::{Disk, Log, OpenMode, RepairStatus, StorageError};
use ottla_testkit::{MemDisk, OpKind};

use crate::common::*;

const BASES: [i64; 2] = [0, 4];

fn segment(base: i64, codec: i16) -> Vec<u8> {
    let empty = |delta| raw::empty_batch(base + delta, codec);
    [empty(0), placed(base + 1, "a"), placed(base + 2, "b"), empty(3)].concat()
}

fn corrupted() -> MemDisk {
    let disk = MemDisk::with_dirs(&["/data", DIR]);
    BASES.into_iter().for_each(|base| disk.put(segment_path(base), &segment(base, 2)));
    disk
}

fn open_marked(disk: &MemDisk) -> Log {
    let (mut log, _) = open(disk, &small(), unclean(Offset(0))).unwrap();
    log.require_repair();
    log
}

fn repair(log: &mut Log) -> Result<(), StorageError> {
    while let Some(mut segment) = log.begin_repair()? {
        segment.step(100)?;
        while log.advance_repair(&mut segment, at(0))? == RepairStatus::Working {
            segment.step(100)?;
        }
    }
    Ok(())
}

fn is_repaired(disk: &MemDisk) -> bool {
    BASES.into_iter().all(|base| disk.get(segment_path(base)) == Some(segment(base, 0)))
}

#[test]
fn every_range_of_a_marked_segment_is_read_corrected() {
    let (log, expected) = (open_marked(&corrupted()), segment(0, 0));
    for len in [1, 7, 61, 200] {
        for (position, window) in expected.windows(len).enumerate() {
            let slice = log.read(Offset(0), 1000, log.log_end_offset(), true).unwrap();
            let mut bytes = vec![0; len];
            assert_eq!(slice.file.read_at(&mut bytes, position as u64).unwrap(), len);
            assert_eq!(bytes, window, "{len} bytes at {position}");
        }
    }
}

#[test]
fn a_repair_is_durable_and_idempotent_and_leaves_the_old_file_unchanged() {
    let disk = corrupted();
    let hard_link = disk.open(segment_path(0).as_ref(), OpenMode::Read).unwrap();
    let mut log = open_marked(&disk);
    repair(&mut log).unwrap();
    assert!(is_repaired(&disk.crash_drop_all()));
    let slice = log.read(Offset(0), 1000, log.log_end_offset(), true).unwrap();
    let mut bytes = slice.read().unwrap();
    assert_eq!(bytes, segment(0, 0));
    hard_link.read_at(&mut bytes, 0).unwrap();
    assert_eq!(bytes, segment(0, 2));

    let writes = disk.count(OpKind::Write);
    log.require_repair();
    repair(&mut log).unwrap();
    assert_eq!(disk.count(OpKind::Write), writes);
}

#[test]
fn a_crash_at_any_write_of_a_repair_loses_nothing() {
    for ops in 0.. {
        let disk = corrupted();
        let mut log = open_marked(&disk);
        disk.crash_after_ops(ops);
        let is_finished = repair(&mut log).is_ok();
        for seed in 0..20 {
            let disk = disk.crash(seed);
            repair(&mut open_marked(&disk)).unwrap();
            assert!(is_repaired(&disk), "{ops} operations, seed {seed}");
            assert!(!disk.tree().iter().any(|name| name.contains("log.tmp")));
        }
        if is_finished {
            return assert!(ops > 10, "{ops} operations");
        }
    }
}

#[test]
fn a_repair_does_not_undo_a_truncation() {
    for steps in 0..4 {
        let disk = corrupted();
        let mut log = open_marked(&disk);
        let mut stale = log.begin_repair().unwrap().unwrap();
        stale.step(100).unwrap();
        for _ in 0..steps {
            assert_eq!(log.advance_repair(&mut stale, at(0)).unwrap(), RepairStatus::Working);
            stale.step(100).unwrap();
        }
        log.truncate_to(Offset(1)).unwrap();
        log.append_as_follower(&placed(1, "other"), at(0)).unwrap();
        assert_eq!(log.advance_repair(&mut stale, at(0)).unwrap(), RepairStatus::Skipped);
        drop(stale);
        repair(&mut log).unwrap();
        let expected = [raw::empty_batch(0, 0), placed(1, "other")].concat();
        assert_eq!(disk.get(segment_path(0)).unwrap(), expected);
    }
}

#[test]
fn a_full_disk_postpones_the_repair() {
    let disk = corrupted();
    let mut log = open_marked(&disk);
    disk.set_capacity(Some(0));
    assert!(!repair(&mut log).unwrap_err().is_fatal() && log.needs_repair());
    disk.set_capacity(None);
    repair(&mut log).unwrap();
    assert!(is_repaired(&disk));
}

#[test]
fn a_batch_with_a_wrong_checksum_is_not_given_a_correct_one() {
    let (disk, mut corrupt) = (MemDisk::with_dirs(&["/data", DIR]), raw::empty_batch(0, 1));
    corrupt[30] ^= 1;
    disk.put(segment_path(0), &corrupt);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    log.require_repair();
    repair(&mut log).unwrap();
    assert_eq!(disk.get(segment_path(0)).unwrap(), corrupt);
}

#[test]
fn a_repair_needs_free_disk_space_of_twice_the_segment_size() {
    let bytes = [raw::empty_batch(0, 2), placed(1, &"v".repeat(50_000))].concat();
    for (available, is_enough) in [(90_000, false), (120_000, true)] {
        let disk = MemDisk::with_dirs(&["/data", DIR]);
        disk.put(segment_path(0), &bytes);
        disk.put(segment_path(2), &placed(2, "v"));
        let mut log = open_marked(&disk);
        let space = disk.space(DIR.as_ref()).unwrap();
        disk.set_capacity(Some(space.total - space.available + available));
        assert_eq!(repair(&mut log).is_ok(), is_enough, "{available} bytes");
        assert_eq!(log.needs_repair(), !is_enough, "{available} bytes");
    }
}
