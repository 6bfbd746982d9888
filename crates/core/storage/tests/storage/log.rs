//! Tests of appends, reads, flushes and restarts of a log on an in-memory disk.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::common::*;
use ottla_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_storage::{
    AppendError, Disk, Log, LogDisk, LogSettings, OpenFiles, OpenMode, StorageError,
};
use ottla_testkit::{Errno, Fault, MemDisk, OpKind, Rng, WithTopic, log_settings};

#[test]
fn appended_records_are_read_back_across_segments_and_reopening() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    let mut want = Vec::new();
    for i in 0..60_i64 {
        let (a, b) = (format!("a{i}"), format!("b{i}"));
        let appended = append(&mut log, &batch(i, &[&a, &b])).unwrap();
        assert_eq!(appended.base_offset, Offset(i * 2));
        want.extend([(i * 2, a), (i * 2 + 1, b)]);
    }
    assert!(log.segment_count() > 3, "{} segments", log.segment_count());
    assert_eq!(read_all(&log, Offset(0)), want);
    for from in 0..120 {
        assert_eq!(read_all(&log, Offset(from)), want[from as usize..], "from {from}");
    }
    log.close(at(1)).unwrap();
    let (log, report) = open(&disk, &small(), clean()).unwrap();
    assert_eq!(report, <_>::default());
    assert_eq!(log.log_end_offset(), Offset(120));
    assert_eq!(log.end_offset_for_epoch(EPOCH), (EPOCH, Offset(120)));
    assert_eq!(read_all(&log, Offset(0)), want);
    drop(log);
    let (log, report) = open(&disk, &small(), unclean(Offset(0))).unwrap();
    assert!(report.cut.is_none(), "{report:?}");
    assert_eq!(read_all(&log, Offset(7)), want[7..]);
    assert_eq!(log.latest_epoch(), Some(LeaderEpoch(3)));
}

#[test]
fn timestamps_are_found_at_their_first_record() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    for i in 0..60_i64 {
        append(&mut log, &batch(i * 10, &["x", "y"])).unwrap();
    }
    for (target, want) in [
        (-5, Some(0)),
        (0, Some(0)),
        (1, Some(1)),
        (2, Some(2)),
        (305, Some(62)),
        (591, Some(119)),
        (592, None),
    ] {
        let found = log.reader().offset_for_timestamp(Timestamp(T0 + target)).unwrap();
        assert_eq!(found.map(|f| f.offset), want.map(Offset), "target {target}");
    }
    assert_eq!(log.reader().max_timestamp().unwrap().map(|f| f.offset), Some(Offset(119)));
}

#[test]
fn a_follower_copies_batches_and_rejects_overlapping_or_corrupt_ones() {
    let disk = MemDisk::with_dirs(&["/data", "/data/f"]);
    let (mut leader, _) = open(&disk, &small(), clean()).unwrap();
    for i in 0..40 {
        append(&mut leader, &batch(i, &["some value", "another value"])).unwrap();
    }
    let other = MemDisk::with_dirs(&["/data"]);
    let (mut follower, _) = open(&other, &small(), clean()).unwrap();
    while follower.log_end_offset() < leader.log_end_offset() {
        let from = follower.log_end_offset();
        let slice = leader.read(from, 333, leader.log_end_offset(), true).unwrap();
        let bytes = slice.read().unwrap();
        assert!(slice.is_intact());
        let appended = follower.append_as_follower(&bytes, at(0)).unwrap().unwrap();
        assert_eq!(appended.base_offset, from);
        let again = follower.append_as_follower(&bytes, at(0));
        assert!(matches!(again, Err(AppendError::UnexpectedOffset { .. })), "{again:?}");
        let mut corrupted = bytes.clone();
        corrupted[70] ^= 1;
        assert!(matches!(
            follower.append_as_follower(&corrupted, at(0)),
            Err(AppendError::Corrupt(_))
        ));
    }
    assert_eq!(read_all(&follower, Offset(0)), read_all(&leader, Offset(0)));
    assert_eq!(follower.epochs(), leader.epochs());
    let slice = leader.read(Offset(0), 1, Offset(80), true).unwrap();
    leader.truncate_to(Offset(10)).unwrap();
    assert!(!slice.is_intact(), "its bytes may be overwritten now");
}

#[test]
fn an_io_error_takes_the_log_offline_until_it_is_opened_again() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    append(&mut log, &batch(0, &["kept"])).unwrap();
    disk.fail(Fault::on(OpKind::Write).path("*.log"));
    let error = append(&mut log, &batch(0, &["lost"])).unwrap_err();
    assert!(matches!(error, AppendError::Storage(StorageError::Offline { .. })), "{error}");
    disk.clear_faults();
    let error = append(&mut log, &batch(0, &["refused"])).unwrap_err();
    assert!(matches!(error, AppendError::Storage(StorageError::AlreadyOffline { .. })), "{error}");
    let (mut log, _) = open(&disk, &small(), unclean(Offset(0))).unwrap();
    append(&mut log, &batch(0, &["taken"])).unwrap();
    let want = [(0, "kept".to_owned()), (1, "taken".to_owned())];
    assert_eq!(read_all(&log, Offset(0)), want);
}

#[test]
fn a_finished_compaction_is_swapped_in_and_an_unfinished_one_dropped() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    for i in 0..40 {
        append(&mut log, &batch(i, &["some value that fills segments"])).unwrap();
    }
    let bases: Vec<Offset> = log.segment_bases().collect();
    log.close(at(0)).unwrap();
    let name = |base: Offset, rest: &str| format!("{DIR}/{:020}.{rest}", base.0);
    let first = disk.get(name(bases[0], "log")).unwrap();
    let second = disk.get(name(bases[1], "log")).unwrap();
    disk.put(name(bases[0], "log.swap"), &[first, second].concat());
    disk.put(name(bases[2], "log.cleaned"), b"half");
    disk.put(name(bases[2], "timeindex.deleted"), b"old");
    let want = read_all(&log, Offset(0));
    let (log, report) = open(&disk, &small(), clean()).unwrap();
    assert_eq!(read_all(&log, Offset(0)), want);
    assert_eq!(log.segment_bases().collect::<Vec<_>>(), [&bases[..1], &bases[2..]].concat());
    assert!(report.cut.is_none());
    let tree = disk.tree().join(" ");
    assert!(!tree.contains(".swap") && !tree.contains(".cleaned") && !tree.contains(".deleted"));
}

#[test]
fn the_largest_timestamp_survives_clean_and_unclean_shutdowns() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    append(&mut log, &batch(0, &["a"])).unwrap();
    append(&mut log, &batch(50, &["b"])).unwrap();
    append(&mut log, &batch(7, &["c"])).unwrap();
    let largest =
        |log: &ottla_storage::Log| log.reader().max_timestamp().unwrap().map(|f| f.offset);
    assert_eq!(largest(&log), Some(Offset(1)));
    for clean_stop in [false, true, false, false, true, true] {
        if clean_stop {
            log.close(at(0)).unwrap();
            let name = format!("{DIR}/00000000000000000000.timeindex");
            let last = [&(T0 + 50).to_be_bytes()[..], &1_u32.to_be_bytes()].concat();
            assert!(disk.get(name).unwrap().ends_with(&last));
        }
        let options = if clean_stop { clean() } else { unclean(Offset(0)) };
        (log, _) = open(&disk, &small(), options).unwrap();
        assert_eq!(largest(&log), Some(Offset(1)), "clean stop {clean_stop}");
    }
}

#[test]
fn an_inconsistent_tail_is_recovered_after_a_clean_shutdown() {
    type Corruption = fn(&mut Vec<u8>, usize);
    let cases: [(&str, &str, Corruption, i64); 4] = [
        ("the last offset is too far away", "log", |log, last| log[last + 2] = 1, 4),
        ("the last offset comes again", "log", |log, last| log[last + 7] = 1, 4),
        (
            "the index points past the end",
            "index",
            |index, _| index.extend([0, 0, 0, 9, 0, 9, 0, 0]),
            5,
        ),
        (
            "the index has another offset",
            "index",
            |index, _| index.extend([0, 0, 0, 9, 0, 0, 0, 0]),
            5,
        ),
    ];
    for (what, file, damage, end) in cases {
        let disk = MemDisk::with_dirs(&["/data"]);
        let (mut log, _) = open(&disk, &small(), clean()).unwrap();
        for i in 0..5 {
            append(&mut log, &batch(i, &["v"])).unwrap();
        }
        let want = read_all(&log, Offset(0));
        let last = log.size_bytes() as usize / 5 * 4;
        log.close(at(0)).unwrap();
        let name = format!("{DIR}/00000000000000000000.{file}");
        let mut bytes = disk.get(&name).unwrap();
        damage(&mut bytes, last);
        disk.put(&name, &bytes);
        let (mut log, _) = open(&disk, &small(), clean()).unwrap();
        assert_eq!(log.log_end_offset(), Offset(end), "{what}");
        assert_eq!(read_all(&log, Offset(0)), want[..end as usize], "{what}");
        append(&mut log, &batch(9, &["new"])).unwrap();
        assert_eq!(read_all(&log, Offset(end)), [(end, "new".to_owned())], "{what}");
        log.close(at(0)).unwrap();
    }
}

#[test]
fn a_truncation_passes_a_wrong_offset_and_keeps_the_log_online() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    for i in 0..5 {
        append(&mut log, &batch(i, &["v"])).unwrap();
    }
    let name = format!("{DIR}/00000000000000000000.log");
    let mut bytes = disk.get(&name).unwrap();
    bytes[2] = 1; // Raise the base offset beyond 2^32. The CRC does not cover it.
    disk.put(&name, &bytes);
    log.truncate_to(Offset(4)).unwrap();
    assert_eq!(disk.get(&name).unwrap(), bytes[..bytes.len() / 5 * 4]);
    assert_eq!(append(&mut log, &batch(9, &["v"])).unwrap().base_offset, Offset(4));
}

#[test]
fn records_without_timestamps_expire_by_file_modification_time() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let config = small().with_topic(|topic| {
        topic.cleanup_policy.delete = true;
        topic.retention_ms = 60_000;
    });
    let (mut log, _) = open(&disk, &config, clean()).unwrap();
    let mut undated = BatchBuilder::new(BatchOptions::default());
    undated.append(Timestamp::NONE, None, Some(b"v")).unwrap();
    append(&mut log, &undated.build().unwrap()).unwrap();
    log.roll(at(0)).unwrap();
    log.close(at(1)).unwrap();
    for (age_ms, deleted) in [(30_000, false), (90_000, true)] {
        let written = SystemTime::UNIX_EPOCH + Duration::from_millis(T0 as u64 - age_ms);
        let path = format!("{DIR}/00000000000000000000.log");
        let file = disk.open(Path::new(&path), OpenMode::ReadWrite).unwrap();
        file.set_modified(written).unwrap();
        let (mut log, _) = open(&disk, &config, clean()).unwrap();
        let retired = log.enforce_retention(Offset(1), at(0)).unwrap();
        assert_eq!(retired.is_some(), deleted, "{age_ms} ms old");
    }
}

#[test]
fn a_flush_reports_writeback_errors_of_an_evicted_file() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let open_files = OpenFiles::new(1);
    let open = |name: &str| {
        let disk = LogDisk::new(Arc::new(disk.clone()), Arc::clone(&open_files));
        Log::open(disk, Path::new("/data").join(name), small(), clean()).unwrap().0
    };
    let (mut log, mut other) = (open("t-0"), open("u-0"));
    append(&mut log, &batch(0, &["x"])).unwrap();
    flush(&mut log);
    append(&mut log, &batch(1, &["y"])).unwrap();
    append(&mut other, &batch(1, &["the only file that may be open"])).unwrap();
    disk.lose_pages("/data/t-0/*.log");
    assert!(log.flush_work().unwrap().run().is_err(), "the record is lost");
}

#[test]
fn a_flush_of_many_segments_holds_few_descriptors_and_syncs_all() {
    for has_syncfs in [true, false] {
        let disk = MemDisk::with_dirs(&["/data"]);
        if !has_syncfs {
            disk.refuse_tree_syncs();
        }
        let one_file = LogDisk::new(Arc::new(disk.clone()), OpenFiles::new(1));
        let (mut log, _) = Log::open(one_file, DIR.into(), small(), clean()).unwrap();
        for offset in 0..200 {
            append(&mut log, &batch(offset, &["x"])).unwrap();
            log.roll(at(0)).unwrap();
        }
        let work = log.flush_work().unwrap();
        assert!(disk.open_handles() <= 80, "{} descriptors", disk.open_handles());
        work.run().unwrap();
        let (log, _) = open(&disk.crash_drop_all(), &small(), unclean(Offset(200))).unwrap();
        assert_eq!(read_all(&log, Offset(0)).len(), 200);
    }
}

#[test]
fn a_flush_that_was_captured_before_a_truncation_brings_no_old_epochs_back() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    append(&mut log, &batch(0, &["a", "b"])).unwrap();
    log.assign_epoch_start(LeaderEpoch(4));
    let mine = batch(1, &["c"]);
    log.append_own(&mine, None, LeaderEpoch(4), at(1)).unwrap();
    let work = log.flush_work().unwrap();
    log.truncate_to(Offset(2)).unwrap();
    work.run().unwrap();
    log.flushed(work.covers, at(2));
    let path = format!("{DIR}/leader-epoch-checkpoint");
    let file = disk.open(Path::new(&path), OpenMode::ReadWrite).unwrap();
    let mut text = vec![0; file.len().unwrap() as usize];
    file.read_at(&mut text, 0).unwrap();
    assert_eq!(String::from_utf8(text).unwrap(), "0\n1\n3 0\n");
}

#[test]
fn truncating_to_the_log_end_removes_an_empty_epoch() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    append(&mut log, &batch(0, &["a"])).unwrap();
    log.assign_epoch_start(LeaderEpoch(4));
    assert_eq!(log.latest_epoch(), Some(LeaderEpoch(4)));
    log.truncate_to(Offset(1)).unwrap();
    assert_eq!(log.latest_epoch(), Some(EPOCH));
    assert_eq!(log.log_end_offset(), Offset(1));
}

#[test]
fn an_empty_leader_returns_end_offsets_for_unrecorded_epochs() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    let ends = |log: &ottla_storage::Log| {
        [0, 1, 2, 3].map(|epoch| log.end_offset_as_leader(LeaderEpoch(epoch), LeaderEpoch(2)))
    };
    let unknown = (LeaderEpoch(-1), Offset(-1));
    let none = |epoch| (LeaderEpoch(epoch), Offset(0));
    assert_eq!(ends(&log), [none(0), none(1), none(2), unknown]);
    // Kafka records every epoch in which it leads, even if the log is empty.
    log.assign_epoch_start(LeaderEpoch(0));
    assert_eq!(ends(&log), [none(0), none(1), none(2), unknown]);
}

#[test]
fn concurrent_flushes_and_truncations_do_not_conflict_on_files() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (log, _) = open(&disk, &small(), clean()).unwrap();
    let log = ottla_locks::Mutex::new(log);
    let done = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(std::sync::atomic::Ordering::SeqCst) {
                let work = log.lock().flush_work().unwrap();
                work.run().unwrap();
                log.lock().flushed(work.covers, at(0));
            }
        });
        let bytes = batch(0, &["x"]);
        for epoch in 4..3000 {
            {
                let mut log = log.lock();
                log.assign_epoch_start(LeaderEpoch(epoch));
                log.append_own(&bytes, None, LeaderEpoch(epoch), at(0)).unwrap();
            }
            // A flush may capture the new epoch here.
            std::thread::yield_now();
            let mut log = log.lock();
            log.append_own(&bytes, None, LeaderEpoch(epoch), at(0)).unwrap();
            // Occasionally truncate the whole log, to keep the leader epoch cache small.
            let end = if epoch % 50 == 0 { Offset(1) } else { log.log_end_offset() };
            log.truncate_to(end.plus(-1)).unwrap();
        }
        done.store(true, std::sync::atomic::Ordering::SeqCst);
    });
}

#[test]
fn the_tail_cache_matches_the_file_across_rolls_truncations_and_failed_writes() {
    let (mut reads, mut hits) = (0, 0);
    for seed in 0..20 {
        let mut rng = Rng::new(seed);
        let disk = MemDisk::with_dirs(&["/data"]);
        let config = log_settings().with_topic(|topic| topic.segment_bytes = 200_000);
        let (mut log, _) = open(&disk, &config, clean()).unwrap();
        for step in 0..300 {
            let back = |log: &Log, by: u64| Offset((log.log_end_offset().0 - by as i64).max(0));
            match rng.below(40) {
                0 => log.truncate_to(back(&log, rng.below(4))).unwrap(),
                1 => disk.fail(
                    Fault::on(OpKind::Write).path("*.log").short(9).error(Errno::NoSpace).times(1),
                ),
                _ => {}
            }
            let most = if rng.below(20) == 0 { 6000 } else { 600 };
            let value = format!("{step:03} ").repeat(rng.below(most) as usize);
            let _rejected = append(&mut log, &batch(step, &[&value]));
            let (from, bytes_max) = (back(&log, 1 + rng.below(3)), 1 + rng.below(9000) as u32);
            let slice = log.read(from, bytes_max, log.log_end_offset(), false).unwrap();
            reads += 1;
            if let Some(bytes) = slice.cached() {
                hits += 1;
                assert_eq!(bytes, slice.read().unwrap(), "seed {seed}, step {step}");
            }
        }
    }
    assert!(hits * 2 > reads, "{hits} of {reads} reads came from memory");
}

#[test]
fn an_empty_follower_accepts_the_batch_that_contains_its_log_start_offset() {
    let (mut follower, _) = open(&MemDisk::with_dirs(&["/data"]), &small(), clean()).unwrap();
    follower.truncate_fully_and_start_at(Offset(2), Timestamp(0)).unwrap();
    follower.append_as_follower(&batch(0, &["deleted", "deleted", "kept"]), at(0)).unwrap();
    assert_eq!((follower.log_start_offset(), follower.log_end_offset()), (Offset(2), Offset(3)));
}

#[test]
fn a_follower_accepts_a_batch_from_before_segment_bytes_was_lowered() {
    let (mut follower, _) = open(&MemDisk::with_dirs(&["/data"]), &small(), clean()).unwrap();
    let value = "x".repeat(small().topic.segment_bytes as usize);
    follower.append_as_follower(&batch(0, &[&value]), at(0)).unwrap();
    assert_eq!(follower.log_end_offset(), Offset(1));
}

#[test]
fn records_appended_after_a_failed_roll_survive_a_restart() {
    for errno in [Errno::TooManyOpenFiles, Errno::NoSpace] {
        let disk = MemDisk::with_dirs(&["/data"]);
        let (mut log, _) = open(&disk, &small(), clean()).unwrap();
        let large = batch(0, &[&"x".repeat(700)]);
        append(&mut log, &large).unwrap();
        disk.fail(Fault::on(OpKind::Create).path("*1.index").error(errno).times(1));
        append(&mut log, &large).unwrap_err();
        append(&mut log, &batch(0, &["fits the old segment"])).unwrap();
        log.close(at(0)).unwrap();
        let (log, _) = open(&disk.crash_drop_all(), &small(), clean()).unwrap();
        assert_eq!(read_all(&log, Offset(0)).len(), 2, "{errno:?}");
    }
}

#[test]
fn retention_frees_a_full_disk_when_every_segment_has_expired() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) =
        open(&disk, &small().with_topic(|topic| topic.retention_ms = 1), clean()).unwrap();
    for _ in 0..3 {
        append(&mut log, &batch(0, &[&"x".repeat(700)])).unwrap();
    }
    let space = disk.space(Path::new(DIR)).unwrap();
    disk.set_capacity(Some(space.total - space.available));
    for start in [2, 3] {
        let retired = log.enforce_retention_on_full_disk(Offset(3), at(1000)).unwrap().unwrap();
        retired.files.run().unwrap();
        assert_eq!(log.log_start_offset(), Offset(start));
    }
}

#[test]
fn a_truncation_deletes_the_snapshot_of_a_flush_that_overlapped_a_roll() {
    let (disk, config) =
        (MemDisk::with_dirs(&["/data"]), LogSettings { snapshot_bytes: 1, ..small() });
    let (mut log, _) = open(&disk, &config, clean()).unwrap();
    append(&mut log, &build(idempotent(7, 0, 0), 0, &["truncated"])).unwrap();
    let work = log.flush_work().unwrap();
    append(&mut log, &batch(0, &["truncated"])).unwrap();
    log.roll(at(0)).unwrap();
    work.run().unwrap();
    log.flushed(work.covers, at(0));
    log.truncate_to(Offset(0)).unwrap();
    log.set_settings(small());
    append(&mut log, &batch(0, &["a", "b"])).unwrap();
    flush(&mut log);
    let (mut log, _) = open(&disk.crash_keep_all(), &small(), unclean(Offset(2))).unwrap();
    let retry = append(&mut log, &build(idempotent(7, 0, 0), 0, &["truncated"])).unwrap();
    assert!(!retry.duplicate);
}

#[test]
fn no_snapshot_of_an_unfinished_flush_survives_a_truncation() {
    for order in ["written first", "truncated first", "flushed again"] {
        let (disk, config) =
            (MemDisk::with_dirs(&["/data"]), LogSettings { snapshot_bytes: 1, ..small() });
        let (mut log, _) = open(&disk, &config, clean()).unwrap();
        append(&mut log, &build(idempotent(7, 0, 0), 0, &["truncated"])).unwrap();
        // The log never learns the result, as when another log of a shared flush fails.
        let work = log.flush_work().unwrap();
        if order != "truncated first" {
            work.run().unwrap();
        }
        if order == "flushed again" {
            append(&mut log, &batch(0, &["truncated"])).unwrap();
            flush(&mut log);
        }
        log.truncate_to(Offset(0)).unwrap();
        if order == "truncated first" {
            work.run().unwrap();
        }
        log.set_settings(small());
        append(&mut log, &batch(0, &["a", "b"])).unwrap();
        flush(&mut log);
        let (mut log, _) = open(&disk.crash_keep_all(), &small(), unclean(Offset(2))).unwrap();
        let retry = append(&mut log, &build(idempotent(7, 0, 0), 0, &["truncated"])).unwrap();
        assert!(!retry.duplicate, "{order}");
    }
}

#[test]
fn a_missing_leader_epoch_checkpoint_is_rebuilt_from_the_batches() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    let mut without_epoch = placed(0, "old");
    without_epoch[12..16].fill(0xff);
    log.append_as_follower(&without_epoch, at(0)).unwrap();
    append(&mut log, &batch(0, &["a"])).unwrap();
    log.close(at(1)).unwrap();
    disk.remove_file(Path::new(&format!("{DIR}/leader-epoch-checkpoint"))).unwrap();
    let (log, _) = open(&disk, &small(), clean()).unwrap();
    assert_eq!(log.latest_epoch(), Some(LeaderEpoch(3)));
}

#[test]
fn a_failed_flush_keeps_the_snapshot_file_of_a_roll_at_the_same_offset() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &LogSettings { snapshot_bytes: 1, ..small() }, clean()).unwrap();
    append(&mut log, &batch(0, &["a"])).unwrap();
    let work = log.flush_work().unwrap();
    log.roll(at(0)).unwrap();
    disk.fail(Fault::on(OpKind::Write).path("*.snapshot").error(Errno::NoSpace).times(1));
    work.run().unwrap_err();
    flush(&mut log);
    assert_eq!(log.flushed_offset(), Offset(1));
}
