//! Compaction of segments that grow beyond the size limit of a segment. The tests lower that limit.

use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_storage::{CleanRules, Cleaning, Installing, Log};
use ottla_testkit::{MemDisk, Rng};

use crate::common::*;
use crate::compaction::*;

fn rules() -> CleanRules {
    CleanRules { min_dirty_ratio: 0.0, ..CleanRules::default() }
}

fn new_log() -> (MemDisk, Log) {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (log, _) = open(&disk, &small_compacted(), unclean(Offset(0))).unwrap();
    (disk, log)
}

fn seal(log: &mut Log) {
    log.roll(at(0)).unwrap();
    flush(log);
}

fn clean(log: &mut Log, bytes_max: u32) {
    let mut work = start(log, &rules(), None, 0).unwrap();
    work.limit_output_bytes(bytes_max);
    assert_eq!(finish(log, work, 0).first_dirty, log.log_end_offset());
}

fn segment_sizes(disk: &MemDisk) -> Vec<usize> {
    let names = disk.tree().into_iter().filter(|name| name.ends_with(".log"));
    names.map(|name| disk.get(&name).unwrap().len()).collect()
}

/// A log with superseded values, tombstones, and transactions that span its segments.
fn with_transactions(seed: u64) -> (MemDisk, Log, Model) {
    let (disk, mut log) = new_log();
    let mut model = Model::default();
    let mut rng = Rng::new(seed);
    for _ in 0..30 {
        model.unique(&mut log);
        let pid = rng.below(3) as u8;
        let key = rng.below(6) as u8;
        match rng.below(4) {
            0 => model.append(&mut log, (key, 2), rng.below(2) == 0, 0),
            1 | 2 => model.transactional(&mut log, pid, key),
            _ => model.end(&mut log, pid, rng.below(2) == 0),
        }
    }
    for pid in 0..3 {
        model.end(&mut log, pid, pid == 1);
    }
    seal(&mut log);
    (disk, log, model)
}

#[test]
fn a_segment_that_its_delete_horizons_grow_beyond_the_limit_is_split() {
    let (disk, mut log) = new_log();
    for key in 0..10_u8 {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(Timestamp(T0), Some(&[b'a' + key]), None).unwrap();
        append_at(&mut log, &builder.build().unwrap(), 0);
    }
    seal(&mut log);
    let [size, 0] = segment_sizes(&disk)[..] else { panic!() };
    let records = committed(&log).0;
    clean(&mut log, size as u32);
    let [first, second, 0] = segment_sizes(&disk)[..] else { panic!() };
    assert!(first <= size && first + second > size, "{first} + {second} of {size}");
    assert_eq!(committed(&log).0, records);
}

#[test]
fn a_split_changes_only_the_segment_boundaries() {
    for (seed, bytes_max) in (0..10).flat_map(|seed| [1, 250, 500].map(|bytes| (seed, bytes))) {
        let context = format!("seed {seed}, {bytes_max} bytes");
        let (_, mut whole, _) = with_transactions(seed);
        clean(&mut whole, u32::MAX);
        let (disk, mut split, model) = with_transactions(seed);
        clean(&mut split, bytes_max);
        let end = split.log_end_offset();
        let (reopened, report) =
            open(&disk.crash_keep_all(), &small_compacted(), unclean(end)).unwrap();
        assert_eq!(report.cut, None, "{context}");
        for log in [&split, &reopened] {
            assert_eq!(raw_from(log, Offset(0)), raw_from(&whole, Offset(0)), "{context}");
            let aborted = |log: &Log| log.reader().aborted_transactions(Offset(0), end).unwrap();
            assert_eq!(aborted(log), aborted(&whole), "{context}");
            model.check(log, &context);
        }
    }
}

#[test]
fn a_split_segment_is_readable_at_every_stage_of_its_swap() {
    let (_disk, mut log, model) = with_transactions(0);
    let mut work = start(&mut log, &rules(), None, 0).unwrap();
    work.limit_output_bytes(250);
    while work.step(u64::MAX).unwrap() == Cleaning::Ready {
        while let Installing::Names(names) = log.install_step(&mut work, at(0)).unwrap() {
            model.check(&log, &"before the renames");
            names.run().unwrap();
            model.check(&log, &"after the renames");
        }
    }
}

#[test]
fn an_abandoned_split_leaves_no_files() {
    let (disk, mut log, _) = with_transactions(0);
    let before = disk.tree();
    let mut work = start(&mut log, &rules(), None, 0).unwrap();
    work.limit_output_bytes(250);
    assert_eq!(work.step(u64::MAX).unwrap(), Cleaning::Ready);
    work.abandon();
    assert_eq!(disk.tree(), before);
}
