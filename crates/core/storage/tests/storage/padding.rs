//! The padding that replaces damage below the log start offset.

use std::path::Path;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{BatchOptions, batches};
use ottla_storage::{CleanRules, Disk, Log, OpenLog, Plan};
use ottla_testkit::MemDisk;

use crate::common::*;
use crate::compaction::*;
use crate::damage::{change_batch, first_damage, offsets, one_segment};
use crate::verified_reads::open_verifying;

const LOG_START: Offset = Offset(4);
const END: Offset = Offset(9);

/// Producers 1 and 2 have committed below the log start offset, with markers at the offsets 2 and 3. Producer 1 then
/// aborts the offsets 4 and 5. Returns the retained batches too.
fn deleted_markers() -> (MemDisk, Vec<u8>) {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &one_segment(), clean()).unwrap();
    let mut model = Model::default();
    for producer in [1, 2] {
        model.produce(&mut log, producer, true, &[(producer, false)]);
    }
    append_marker(&mut log, 1, true, 0);
    append_marker(&mut log, 2, true, 0);
    model.transactional(&mut log, 1, 3);
    model.end(&mut log, 1, false);
    model.unique(&mut log);
    log.roll(at(0)).unwrap();
    model.unique(&mut log);
    let retained = raw_from(&log, LOG_START).concat();
    log.close(at(0)).unwrap();
    (disk, retained)
}

fn repair(log: &mut Log, fetched: &[u8]) {
    let site = first_damage(log).unwrap();
    let plan = site.plan(fetched, log.log_end_offset()).unwrap();
    let Plan::Apply(patch) = plan else { panic!("{plan:?}") };
    log.apply_patch(&site, &patch, at(0)).unwrap();
    assert!(first_damage(log).is_none());
}

fn remove_all(disk: &MemDisk, suffixes: &[&str]) {
    for path in disk.tree().iter().filter(|path| suffixes.iter().any(|it| path.ends_with(it))) {
        disk.remove_file(Path::new(path)).unwrap();
    }
}

fn aborted_from(log: &Log) -> Vec<i64> {
    let aborted = log.reader().aborted_transactions(LOG_START, END).unwrap();
    aborted.iter().map(|txn| txn.first_offset.0).collect()
}

#[test]
fn no_replay_reopens_a_transaction_whose_deleted_marker_a_repair_has_left_out() {
    // The number of bytes that remain of the first marker.
    for (name, remaining) in [("zeroed", None), ("shortened", Some(20)), ("missing", Some(0))] {
        let (disk, retained) = deleted_markers();
        let mut bytes = disk.get(segment_path(0)).unwrap();
        let markers: usize = batches(&bytes).take(2).map(|it| it.unwrap().size()).sum();
        match remaining {
            Some(remaining) => bytes.truncate(markers + remaining),
            None => bytes[markers..markers + 100].fill(0),
        }
        disk.put(segment_path(0), &bytes);
        disk.put(segment_path(0).replace(".log", ".index"), &[]);
        let options = OpenLog { log_start_offset: LOG_START, ..clean() };
        let mut log = open_verifying(&disk, one_segment(), options);
        repair(&mut log, &retained);
        log.close(at(0)).unwrap();

        remove_all(&disk, &[".snapshot", "index"]);
        let mut log = open_verifying(&disk, one_segment(), options);
        log.on_high_watermark(END);
        assert_eq!(log.last_stable_offset(END), END, "{name}");
        assert_eq!((aborted_from(&log), offsets(&log)), (vec![4], vec![7, 8]), "{name}");
        let audit = log.segment_to_copy(Offset(0)).unwrap().unwrap().audit().unwrap();
        assert_eq!(audit.transactions, None, "{name}");

        log.set_settings(small_compacted());
        let rules = CleanRules { min_dirty_ratio: 0.0, ..CleanRules::default() };
        let work = start(&mut log, &rules, None, 0).unwrap();
        finish(&mut log, work, 0);
        assert_eq!(offsets(&log), [7, 8], "{name}");
        assert!(aborted_from(&log).iter().all(|first| *first == 4), "{name}");
    }
}

#[test]
fn a_padding_has_the_size_of_the_damage() {
    // The varints of the lengths grow at 64 and at 8192 bytes.
    for value_len in (0..90).chain(8170..8200) {
        let disk = MemDisk::with_dirs(&["/data"]);
        let (mut log, _) = open(&disk, &one_segment(), clean()).unwrap();
        append(&mut log, &build(BatchOptions::default(), 0, &[&"v".repeat(value_len)])).unwrap();
        append(&mut log, &batch(0, &["retained"])).unwrap();
        log.increase_log_start_offset(Offset(1));
        log.close(at(0)).unwrap();
        let size = disk.get(segment_path(0)).unwrap().len();
        let options = OpenLog { log_start_offset: Offset(1), ..clean() };
        let mut log = open_verifying(&disk, one_segment(), options);
        change_batch(&disk, 0, |batch| batch[65] ^= 1);
        repair(&mut log, &[]);
        assert_eq!(disk.get(segment_path(0)).unwrap().len(), size, "{value_len}");
    }
}
