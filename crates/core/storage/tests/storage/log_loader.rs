//! Tests which parts of its segments a log reads at startup.

use ottla_protocol::ids::{Offset, Timestamp};
use ottla_storage::OpenLog;
use ottla_testkit::{Errno, Fault, MemDisk, OpKind, log_settings};

use crate::common::*;

#[test]
fn loading_a_log_does_not_read_its_flushed_inactive_segments() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    for _ in 0..3 {
        append(&mut log, &batch(0, &["v"])).unwrap();
        log.roll(at(0)).unwrap();
    }
    log.close(at(0)).unwrap();
    for options in [clean(), unclean(Offset(3))] {
        let disk = disk.crash_drop_all();
        disk.fail(Fault::on(OpKind::Read).path("*01.log").error(Errno::Io));
        let (log, _) = open(&disk, &small(), options).unwrap();
        assert_eq!(log.log_end_offset(), Offset(3), "{options:?}");
    }
}

#[test]
fn the_largest_timestamp_includes_batches_after_the_last_time_index_entry() {
    let (disk, config) = (MemDisk::with_dirs(&["/data"]), log_settings());
    let (mut log, _) = open(&disk, &config, clean()).unwrap();
    append(&mut log, &batch(10, &["v"])).unwrap();
    log.close(at(0)).unwrap();
    let path = segment_path(0).replace(".log", ".timeindex");
    let stale_index = disk.get(&path).unwrap();
    let (mut log, _) = open(&disk, &config, clean()).unwrap();
    for millis in [30, 30, 20] {
        append(&mut log, &batch(millis, &["v"])).unwrap();
    }
    log.close(at(0)).unwrap();
    disk.put(&path, &stale_index);
    let (log, _) = open(&disk, &config, clean()).unwrap();
    let found = log.reader().max_timestamp().unwrap().unwrap();
    assert_eq!((found.offset, found.timestamp), (Offset(1), Timestamp(T0 + 30)));
}

#[test]
fn a_swap_without_a_transaction_index_drops_the_old_one() {
    let disk = MemDisk::with_dirs(&["/data", DIR]);
    let path = |ext: &str| segment_path(0).replace(".log", ext);
    disk.put(path(".log.swap"), &placed(0, "v"));
    disk.put(path(".index.swap"), &[]);
    disk.put(path(".txnindex"), &[0; 34]);
    disk.put(segment_path(1), &placed(1, "v"));
    let (log, _) = open(&disk, &small(), unclean(Offset(2))).unwrap();
    assert_eq!(log.reader().aborted_transactions(Offset(0), Offset(2)).unwrap(), []);
}

#[test]
fn producers_survive_retention_between_two_crashes() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    append(&mut log, &build(idempotent(7, 0, 0), 0, &["v"])).unwrap();
    log.roll(at(0)).unwrap();
    append(&mut log, &batch(0, &["v"])).unwrap();
    flush(&mut log);
    let disk = disk.crash_drop_all();
    let (mut log, _) = open(&disk, &small(), unclean(Offset(0))).unwrap();
    log.increase_log_start_offset(Offset(1));
    log.enforce_retention(Offset(2), at(0)).unwrap().unwrap().names.run().unwrap();
    let (log, _) = open(&disk.crash_drop_all(), &small(), unclean(Offset(2))).unwrap();
    assert_eq!(log.producer_count(), 1);
}

#[test]
fn a_corrupt_record_in_a_flushed_segment_does_not_truncate_the_log() {
    let disk = MemDisk::with_dirs(&["/data", DIR]);
    let mut corrupt = placed(0, "v");
    *corrupt.last_mut().unwrap() ^= 1;
    disk.put(segment_path(0), &corrupt);
    disk.put(segment_path(1), &placed(1, "w"));
    let (log, report) = open(&disk, &small(), unclean(Offset(1))).unwrap();
    assert_eq!((report.cut, log.log_end_offset()), (None, Offset(2)));
}

#[test]
fn a_segment_that_was_shortened_after_a_clean_shutdown_is_reindexed() {
    for kept in 0..2 {
        let (disk, config) = (MemDisk::with_dirs(&["/data"]), log_settings());
        let (mut log, _) = open(&disk, &config, clean()).unwrap();
        for millis in [10, 20, 30] {
            append(&mut log, &batch(millis, &["v"])).unwrap();
        }
        log.close(at(0)).unwrap();
        let records = disk.get(segment_path(0)).unwrap();
        disk.put(segment_path(0), &records[..kept * records.len() / 3]);
        let options = OpenLog { recovery_point: Offset(3), ..clean() };
        let (mut log, _) = open(&disk, &config, options).unwrap();
        append(&mut log, &batch(40, &["v"])).unwrap();
        let found = log.reader().offset_for_timestamp(Timestamp(T0 + 35)).unwrap();
        assert_eq!(found.map(|found| found.offset), Some(Offset(kept as i64)));
    }
}

#[test]
fn indexes_without_a_segment_are_deleted() {
    let disk = MemDisk::with_dirs(&["/data", DIR]);
    let orphans =
        [".index", ".timeindex", ".txnindex"].map(|end| segment_path(7).replace(".log", end));
    orphans.iter().for_each(|path| disk.put(path, &[1; 24]));
    open(&disk, &small(), clean()).unwrap();
    assert_eq!(orphans.map(|path| disk.get(path)), [None, None, None]);
}

#[test]
fn a_segment_split_by_kafka_is_replaced_only_if_all_its_parts_are_staged() {
    for (suffix, bases) in [(".cleaned", &[0, 2][..]), (".swap", &[0, 1, 2])] {
        let disk = MemDisk::with_dirs(&["/data", DIR]);
        disk.put(segment_path(0), &[placed(0, "a"), placed(1, "b")].concat());
        disk.put(segment_path(0) + suffix, &placed(0, "a"));
        disk.put(segment_path(1) + ".swap", &placed(1, "b"));
        disk.put(segment_path(2), &placed(2, "c"));
        let (log, _) = open(&disk, &small(), unclean(Offset(0))).unwrap();
        assert_eq!(log.segment_bases().map(|base| base.0).collect::<Vec<_>>(), bases, "{suffix}");
        assert_eq!(read_all(&log, Offset(0)).len(), 3, "{suffix}");
    }
}

#[test]
fn recovery_sets_aside_the_batches_whose_relative_offsets_overflow() {
    let (disk, far) = (MemDisk::with_dirs(&["/data", DIR]), placed(1 << 31, "far"));
    disk.put(segment_path(0), &[placed(0, "near"), far.clone()].concat());
    let (log, report) = open(&disk, &small(), unclean(Offset(0))).unwrap();
    assert_eq!(log.log_end_offset(), Offset(1));
    assert_eq!(disk.get(&report.cut.unwrap().kept[0]), Some(far));
}

#[test]
fn checkpointed_leader_epochs_outside_the_log_are_dropped() {
    for options in [clean(), unclean(Offset(6))] {
        let disk = MemDisk::with_dirs(&["/data", DIR]);
        disk.put(segment_path(5), &placed(5, "v"));
        disk.put(format!("{DIR}/leader-epoch-checkpoint"), b"0\n3\n1 0\n3 4\n4 9\n");
        let (log, _) = open(&disk, &small(), options).unwrap();
        let epochs = log.epochs().iter().map(|entry| (entry.epoch, entry.start_offset));
        assert_eq!(epochs.collect::<Vec<_>>(), [(EPOCH, Offset(5))], "{options:?}");
    }
}

#[test]
fn a_log_that_ends_below_its_checkpointed_start_restarts_there() {
    let disk = MemDisk::with_dirs(&["/data", DIR]);
    disk.put(segment_path(0), &placed(0, "deleted"));
    let options = OpenLog { log_start_offset: Offset(5), ..unclean(Offset(0)) };
    let (log, _) = open(&disk, &small(), options).unwrap();
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(5), Offset(5)));
}
