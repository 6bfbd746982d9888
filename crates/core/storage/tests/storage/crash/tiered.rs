//! A tiered log: local retention, copies of segments and the installation of remote state, also with crashes.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::BatchOptions;
use ottla_storage::{
    Disk, EpochCache, LocalRetention, Log, LogSettings, OpenLog, OpenMode, ReadError, RemoteState,
    RetentionWait, StorageError, TxnEnd, TxnMarker, inspect,
};
use ottla_testkit::{Errno, Fault, MemDisk, OpKind, WithTopic};

use crate::common::{
    DIR, EPOCH, T0, append, at, batch, build, clean, flush, idempotent, open, read_all,
    segment_path, small, unclean,
};

/// The end offset of a [`filled`] log.
const END: Offset = Offset(20);
const LOCAL: LocalRetention = LocalRetention { ms: 1000, bytes: -1, is_copy_disabled: false };
/// A time at which every record is past its local retention.
const LATE_MS: i64 = 5000;

fn tiered() -> LogSettings {
    LogSettings { local_retention: Some(LOCAL), ..small() }
}

/// An unflushed log of several segments. Producer 8 has an open transaction at offset 0, and producer 7 wrote
/// offset 1.
fn filled(config: &LogSettings) -> (MemDisk, Log) {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, config, clean()).unwrap();
    let transactional = BatchOptions { transactional: true, ..idempotent(8, 0, 0) };
    append(&mut log, &build(transactional, 0, &["open"])).unwrap();
    append(&mut log, &build(idempotent(7, 0, 0), 0, &["once"])).unwrap();
    while log.log_end_offset() < END {
        append(&mut log, &batch(0, &[&"x".repeat(200)])).unwrap();
    }
    assert!(log.segment_count() > 3);
    (disk, log)
}

/// A flushed log whose first two segments are only remote.
fn partly_remote() -> (MemDisk, Log) {
    let (disk, mut log) = filled(&tiered());
    let third = base(&log, 2);
    log.set_highest_remote_offset(third.plus(-1));
    retain(&mut log).unwrap();
    assert_eq!(starts(&log), (Offset(0), third));
    (disk, log)
}

fn base(log: &Log, segment: usize) -> Offset {
    log.segment_bases().nth(segment).unwrap()
}

fn starts(log: &Log) -> (Offset, Offset) {
    (log.log_start_offset(), log.local_log_start_offset())
}

fn lineage(log: &Log) -> Vec<(i32, i64)> {
    log.epochs().iter().map(|entry| (entry.epoch.0, entry.start_offset.0)).collect()
}

fn producers(log: &Log) -> Vec<i64> {
    log.producers().map(|producer| producer.producer_id.0).collect()
}

/// Applies retention as the broker does, with the flushes and producer snapshots that it waits for.
fn retain(log: &mut Log) -> Result<(), StorageError> {
    let (end, now) = (log.log_end_offset(), at(LATE_MS));
    for _ in 0..10 {
        if let Some(retired) = log.enforce_retention(end, now)? {
            retired.names.run()?;
        }
        match log.retention_wait(end, now)? {
            None => return Ok(()),
            Some(RetentionWait::Flush) => log.sync(now)?,
            Some(RetentionWait::ProducerSnapshot(segment)) => {
                log.restore_producer_snapshot(&segment, &segment.producer_snapshot()?)?;
            }
        }
    }
    panic!("retention makes no progress")
}

fn remote_state() -> RemoteState {
    let (_, source) = filled(&tiered());
    let copy = source.segment_to_copy(Offset(0)).unwrap().unwrap();
    RemoteState {
        log_start: Offset(2),
        next_offset: Offset(100),
        epochs: EpochCache::parse("0\n3\n3 0\n5 50\n7 100\n").unwrap(),
        producer_snapshot: copy.producer_snapshot().unwrap(),
    }
}

/// Crashes at each write of `change`, and after the last one. `check` gets each resulting disk, whether the
/// change had completed, and a description of the case.
fn crash_everywhere(
    prepare: impl Fn() -> (MemDisk, Log),
    change: impl Fn(&mut Log) -> Result<(), StorageError>,
    check: impl Fn(&MemDisk, bool, &str),
) {
    for ops in 0..1000 {
        let (disk, mut log) = prepare();
        disk.crash_after_ops(ops);
        let is_done = change(&mut log).is_ok() && !disk.is_dead();
        let crashed = (0..12).map(|seed| disk.crash(seed));
        let crashed = crashed.chain([disk.crash_drop_all(), disk.crash_keep_all()]);
        for (number, after) in crashed.enumerate() {
            check(&after, is_done, &format!("crash {number} after {ops} writes"));
        }
        if is_done {
            return;
        }
    }
    panic!("the change never completed");
}

#[test]
fn local_retention_deletes_only_copied_and_flushed_segments() {
    let (_, mut log) = filled(&tiered());
    let second = base(&log, 1);
    log.set_highest_remote_offset(second);
    assert!(log.enforce_retention(END, at(LATE_MS)).unwrap().is_none(), "nothing is flushed");
    assert!(matches!(log.retention_wait(END, at(LATE_MS)).unwrap(), Some(RetentionWait::Flush)));
    flush(&mut log);
    assert!(log.enforce_retention(END, at(0)).unwrap().is_none(), "nothing has expired");
    assert!(log.enforce_retention(second.plus(-1), at(LATE_MS)).unwrap().is_none());
    retain(&mut log).unwrap();
    assert_eq!(starts(&log), (Offset(0), second));
    assert_eq!(lineage(&log), [(EPOCH.0, 0)]);
    let remote = log.read(second.plus(-1), 1, END, true);
    assert!(matches!(remote, Err(ReadError::OutOfRange { .. })), "{remote:?}");
    assert_eq!(log.reader().written_at(Offset(0)).unwrap(), None);
    assert_eq!(read_all(&log, second).first().map(|record| record.0), Some(second.0));
}

#[test]
fn an_idle_log_is_rolled_and_becomes_entirely_remote() {
    let config = tiered().with_topic(|topic| topic.cleanup_policy.delete = false);
    let (disk, mut log) = filled(&config);
    retain(&mut log).unwrap();
    assert_eq!(starts(&log), (Offset(0), Offset(0)), "the highest remote offset is unknown");
    let active = log.active_segment_base();
    log.set_highest_remote_offset(active.plus(-1));
    retain(&mut log).unwrap();
    assert_eq!(log.segment_bases().collect::<Vec<_>>(), [active, END]);
    log.set_highest_remote_offset(END.plus(-1));
    retain(&mut log).unwrap();
    log.close(at(0)).unwrap();
    let (log, _) = open(&disk.crash_drop_all(), &config, clean()).unwrap();
    assert_eq!((starts(&log), log.size_bytes()), ((Offset(0), END), 0));
    assert_eq!((log.last_stable_offset(END), log.highest_remote_offset()), (Offset(0), None));
}

#[test]
fn a_crash_during_local_retention_keeps_the_log_start_and_the_producers() {
    let change = |log: &mut Log| {
        log.set_highest_remote_offset(END.plus(-1));
        retain(log)
    };
    let check = |disk: &MemDisk, is_done: bool, case: &str| {
        let (log, _) = open(disk, &tiered(), unclean(Offset(0))).unwrap();
        let (log_start, local_start) = starts(&log);
        assert_eq!(log_start, Offset(0), "{case}");
        assert!(!is_done || local_start == END, "{case}");
        if local_start > log_start {
            assert_eq!(lineage(&log), [(EPOCH.0, 0)], "{case}");
            assert_eq!(producers(&log), [7, 8], "{case}");
        }
    };
    crash_everywhere(|| filled(&tiered()), change, check);
}

#[test]
fn a_crash_never_makes_deleted_records_look_remote() {
    let prepare = || {
        let (disk, mut log) = filled(&tiered());
        flush(&mut log);
        log.increase_log_start_offset(base(&log, 2));
        (disk, log)
    };
    crash_everywhere(prepare, retain, |disk, is_done, case| {
        let (log, _) = open(disk, &tiered(), unclean(END)).unwrap();
        assert_eq!(log.log_start_offset(), log.local_log_start_offset(), "{case}");
        assert!(!is_done || base(&log, 0) > Offset(0), "{case}");
    });
    let (_, mut log) = prepare();
    assert!(log.enforce_retention(END, at(0)).unwrap().is_none());
    assert!(log.enforce_retention_on_full_disk(END, at(0)).unwrap().is_some());
}

#[test]
fn records_deleted_on_a_full_disk_do_not_look_remote_after_a_crash() {
    let (disk, mut log) = filled(&tiered());
    flush(&mut log);
    let start = base(&log, 2);
    disk.set_full_dir(Some("/data".as_ref()));
    log.increase_log_start_offset(start);
    log.enforce_retention_on_full_disk(END, at(0)).unwrap().unwrap().files.run().unwrap();
    let disk = disk.crash_drop_all();
    let (mut log, _) = open(&disk, &tiered(), unclean(END)).unwrap();
    assert_eq!(starts(&log), (start, start));
    flush(&mut log);
    log.enforce_retention(END, at(0)).unwrap();
    assert!(!disk.tree().iter().any(|path| path.contains("ottla-deleted-below")));
    let (log, _) = open(&disk.crash_keep_all(), &tiered(), unclean(END)).unwrap();
    assert_eq!(starts(&log), (start, start));
}

#[test]
fn a_lost_log_start_offset_leaves_no_local_record_without_its_leader_epoch() {
    for start in [Offset(1), Offset(15), END] {
        let (disk, mut log) = filled(&tiered());
        log.increase_log_start_offset(start);
        log.close(at(0)).unwrap();
        for options in [clean(), unclean(END)] {
            let (log, _) = open(&disk.crash_drop_all(), &tiered(), options).unwrap();
            assert_eq!(starts(&log), (Offset(0), Offset(0)), "from {start}");
            assert_eq!(lineage(&log), [(EPOCH.0, 0)], "from {start}");
        }
    }
}

#[test]
fn the_lineage_is_stale_from_a_deletion_until_the_next_flush() {
    let (disk, mut log) = filled(&small());
    flush(&mut log);
    log.increase_log_start_offset(base(&log, 2));
    assert!(!log.has_stale_lineage(), "the segments are still there");
    log.enforce_retention(END, at(0)).unwrap().unwrap().names.run().unwrap();
    let (reopened, _) = open(&disk.crash_keep_all(), &small(), unclean(END)).unwrap();
    for mut log in [log, reopened] {
        assert!(log.has_stale_lineage());
        flush(&mut log);
        log.assign_epoch_start(LeaderEpoch(9));
        assert!(!log.has_stale_lineage());
    }
}

#[test]
fn with_copying_disabled_total_retention_applies() {
    let (_, mut log) = partly_remote();
    let local_start = log.local_log_start_offset();
    let local_retention = Some(LocalRetention { is_copy_disabled: true, ..LOCAL });
    log.set_settings(LogSettings {
        local_retention,
        ..small().with_topic(|topic| topic.retention_ms = 1000)
    });
    retain(&mut log).unwrap();
    assert_eq!(starts(&log), (Offset(0), local_start), "older records are still remote");
    log.increase_log_start_offset(local_start);
    retain(&mut log).unwrap();
    assert_eq!((starts(&log), log.size_bytes()), ((END, END), 0));
}

#[test]
fn disabling_tiering_raises_the_log_start_to_the_local_start() {
    let (_, mut log) = partly_remote();
    let local_start = log.local_log_start_offset();
    log.set_settings(small());
    assert_eq!((starts(&log), log.highest_remote_offset()), ((local_start, local_start), None));
    assert_eq!(lineage(&log), [(EPOCH.0, local_start.0)]);
}

#[test]
fn a_truncation_below_the_local_start_restarts_at_the_log_start() {
    let (disk, mut log) = partly_remote();
    let local_start = log.local_log_start_offset();
    log.truncate_to(local_start).unwrap();
    assert_eq!((starts(&log), producers(&log)), ((Offset(0), local_start), vec![7, 8]));
    assert_eq!(log.highest_remote_offset(), None);
    log.truncate_to(local_start.plus(-1)).unwrap();
    let (reopened, _) = open(&disk.crash_drop_all(), &tiered(), unclean(END)).unwrap();
    for log in [log, reopened] {
        assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(0), Offset(0)));
        assert!(log.epochs().is_empty() && producers(&log).is_empty());
    }
}

#[test]
fn a_crash_during_a_restart_leaves_no_old_lineage_below_the_new_start() {
    let restart = |log: &mut Log| log.truncate_fully_and_start_at(Offset(100), Timestamp(T0));
    crash_everywhere(partly_remote, restart, |disk, _, case| {
        let (log, _) = open(disk, &tiered(), unclean(END)).unwrap();
        if log.log_start_offset() == log.log_end_offset() {
            assert!(log.epochs().is_empty() && producers(&log).is_empty(), "{case}");
        } else {
            assert!(log.log_end_offset() <= END, "{case}");
            assert_eq!(
                (log.log_start_offset(), producers(&log)),
                (Offset(0), vec![7, 8]),
                "{case}"
            );
        }
    });
}

#[test]
fn a_crash_during_an_installation_leaves_an_old_an_empty_or_a_complete_log() {
    let state = remote_state();
    let install = |log: &mut Log| log.install_remote_state(&state, Timestamp(T0));
    crash_everywhere(partly_remote, install, |disk, is_done, case| {
        for (recovery_point, log_start) in [(0, 0), (20, 1), (100, 2), (200, 3)] {
            let log_start_offset = Offset(log_start);
            let options = OpenLog { log_start_offset, ..unclean(Offset(recovery_point)) };
            let (log, _) = open(&disk.crash_keep_all(), &tiered(), options).unwrap();
            let (start, end) = (log.log_start_offset().0, log.log_end_offset());
            let case = format!("{case}, checkpoints {recovery_point} and {log_start}");
            if is_done || end > END {
                assert_eq!((start, end), (log_start.max(2), Offset(100)), "{case}");
                assert_eq!(lineage(&log), [(3, start), (5, 50)], "{case}");
                assert_eq!(producers(&log), [7, 8], "{case}");
                assert_eq!(log.last_stable_offset(end), Offset(start), "{case}");
            } else if start == end.0 {
                assert!(start <= log_start.max(2), "{case}: starts at {start}");
                assert!(log.epochs().is_empty() && producers(&log).is_empty(), "{case}");
            } else {
                assert_eq!(lineage(&log), [(EPOCH.0, log_start)], "{case}");
                assert_eq!(producers(&log), [7, 8], "{case}");
            }
        }
    });
}

#[test]
fn invalid_remote_state_changes_nothing() {
    let valid = remote_state();
    let (disk, mut log) = partly_remote();
    let mutations = disk.mutations();
    for state in [
        RemoteState { producer_snapshot: Bytes::from_static(b"no snapshot"), ..valid.clone() },
        RemoteState { log_start: Offset::NONE, ..valid.clone() },
        RemoteState { log_start: Offset(101), ..valid.clone() },
        RemoteState { epochs: EpochCache::default(), ..valid.clone() },
        RemoteState { log_start: Offset(0), next_offset: Offset(1), ..valid },
    ] {
        let result = log.install_remote_state(&state, Timestamp(T0));
        assert!(matches!(result, Err(StorageError::Corrupt { .. })), "{state:?}");
    }
    assert_eq!((disk.mutations(), log.log_end_offset(), log.is_offline()), (mutations, END, false));
}

#[test]
fn an_installation_on_a_full_disk_leaves_an_empty_log_and_can_be_repeated() {
    let state = remote_state();
    let (disk, mut log) = partly_remote();
    disk.fail(Fault::on(OpKind::Write).error(Errno::NoSpace));
    assert!(!log.install_remote_state(&state, Timestamp(T0)).unwrap_err().is_fatal());
    assert_eq!((starts(&log), log.log_end_offset()), ((Offset(2), Offset(2)), Offset(2)));
    assert_eq!(log.read(Offset(2), 1, Offset(2), true).unwrap().len, 0);
    disk.clear_faults();
    log.install_remote_state(&state, Timestamp(T0)).unwrap();
    assert_eq!((starts(&log), log.flushed_offset()), ((Offset(2), Offset(100)), Offset(100)));
    assert_eq!(log.end_offset_for_epoch(LeaderEpoch(4)), (LeaderEpoch(3), Offset(50)));
    assert!(append(&mut log, &build(idempotent(7, 0, 0), 0, &["once"])).unwrap().duplicate);
}

#[test]
fn a_copy_has_the_files_of_its_segment_until_the_log_is_truncated() {
    let (disk, mut log) = filled(&tiered());
    let marker = TxnMarker {
        producer_id: ProducerId(8),
        epoch: ProducerEpoch(0),
        end: TxnEnd::Abort,
        coordinator_epoch: 0,
        timestamp: Timestamp(T0),
    };
    log.append_marker(&marker, false, EPOCH, at(0)).unwrap();
    let start = log.active_segment_base();
    assert!(log.segment_to_copy(start).unwrap().is_none(), "the segment is active");
    log.roll(at(0)).unwrap();
    log.assign_epoch_start(LeaderEpoch(9));
    let copy = log.segment_to_copy(start).unwrap().unwrap();
    assert_eq!((copy.next, copy.max_timestamp, copy.has_aborts), (Offset(21), Timestamp(T0), true));
    let file = |at: Offset, suffix: &str| disk.get(format!("{DIR}/{:020}.{suffix}", at.0)).unwrap();
    assert_eq!(copy.read_at(0, u32::MAX).unwrap(), file(start, "log"));
    let indexes = copy.read_indexes().unwrap();
    assert_eq!(indexes.offset, file(start, "index"));
    assert_eq!(indexes.time, file(start, "timeindex"));
    assert_eq!(indexes.transactions.unwrap(), file(start, "txnindex"));
    assert_eq!(indexes.producer_snapshot, file(copy.next, "snapshot"));
    assert_eq!(indexes.leader_epochs, "0\n1\n3 0\n");
    log.truncate_to(END).unwrap();
    assert!(copy.read_at(0, 1).is_err());
    assert!(matches!(copy.read_indexes(), Err(StorageError::Changed { .. })));
}

#[test]
fn a_missing_producer_snapshot_is_derived_for_the_copy_and_for_retention() {
    let (disk, mut log) = filled(&tiered());
    let (second, third) = (base(&log, 1), base(&log, 2));
    log.close(at(0)).unwrap();
    let path = |at: Offset| format!("{DIR}/{:020}.snapshot", at.0);
    let expected = disk.get(path(third)).unwrap();
    assert_eq!(inspect::producer_snapshot(&expected).unwrap().len(), 2);
    for missing in [third, second] {
        disk.remove_file(Path::new(&path(missing))).unwrap();
        (log, _) = open(&disk, &tiered(), clean()).unwrap();
        let copy = log.segment_to_copy(second).unwrap().unwrap();
        assert_eq!(copy.read_indexes().unwrap().producer_snapshot, expected, "without {missing}");
    }
    log.set_highest_remote_offset(third.plus(-1));
    retain(&mut log).unwrap();
    assert_eq!(log.local_log_start_offset(), third);
    assert_eq!(disk.crash_drop_all().get(path(third)), Some(expected));
}

#[test]
fn the_log_start_offset_is_lowered_only_if_leader_epochs_stay_in_order() {
    for (remote_epoch, is_lowered, expected) in
        [(2, true, vec![(2, 1), (3, 5)]), (3, true, vec![(3, 1)]), (4, false, vec![(3, 5)])]
    {
        let (_, mut log) = partly_remote();
        log.increase_log_start_offset(Offset(5));
        let earlier = EpochCache::parse(&format!("0\n1\n{remote_epoch} 0\n")).unwrap();
        let case = format!("remote epoch {remote_epoch}");
        assert_eq!(log.lower_log_start_offset(Offset(1), &earlier), is_lowered, "{case}");
        assert_eq!((log.log_start_offset().0, lineage(&log)), (expected[0].1, expected), "{case}");
    }
}

#[test]
fn a_truncation_to_a_local_start_without_a_producer_snapshot_restarts_at_the_log_start() {
    let (disk, mut log) = partly_remote();
    let local_start = log.local_log_start_offset();
    log.close(at(0)).unwrap();
    disk.remove_file(format!("{DIR}/{:020}.snapshot", local_start.0).as_ref()).unwrap();
    let (mut log, _) = open(&disk, &tiered(), clean()).unwrap();
    log.truncate_to(local_start).unwrap();
    assert_eq!((starts(&log), log.log_end_offset()), ((Offset(0), Offset(0)), Offset(0)));
}

#[test]
fn a_corrupt_later_segment_does_not_prevent_rebuilding_the_first_leader_epoch() {
    let (disk, mut log) = filled(&tiered());
    log.increase_log_start_offset(Offset(1));
    log.close(at(0)).unwrap();
    let path = segment_path(base(&log, 1).0);
    disk.put(&path, &vec![0xff; disk.get(&path).unwrap().len()]);
    let (log, _) = open(&disk, &tiered(), clean()).unwrap();
    assert_eq!(lineage(&log), [(EPOCH.0, 0)]);
}

#[test]
fn a_lost_or_outdated_epoch_checkpoint_keeps_the_log_start_and_the_local_epochs() {
    let path = format!("{DIR}/leader-epoch-checkpoint");
    for content in [None, Some(""), Some("0\n0\n"), Some("0\n1\n0 0\n")] {
        for options in [clean(), unclean(Offset(0)), unclean(END)] {
            let (disk, mut log) = partly_remote();
            flush(&mut log);
            let local_start = log.local_log_start_offset();
            drop(log);
            match content {
                None => disk.remove_file(Path::new(&path)).unwrap(),
                Some(text) => disk.put(&path, text.as_bytes()),
            }
            for _ in 0..2 {
                let (mut log, _) = open(&disk, &tiered(), options).unwrap();
                assert_eq!(starts(&log), (Offset(0), local_start), "{content:?} {options:?}");
                assert_eq!(
                    lineage(&log),
                    [(0, 0), (EPOCH.0, local_start.0)],
                    "{content:?} {options:?}"
                );
                flush(&mut log);
            }
        }
    }
}

#[test]
fn only_the_total_retention_expires_uncopied_segments() {
    let retained_start = |log: &mut Log, retention_ms, retention_bytes| {
        log.set_settings(tiered().with_topic(|topic| {
            topic.retention_ms = retention_ms;
            topic.retention_bytes = retention_bytes;
        }));
        log.retained_start(END, at(LATE_MS)).unwrap()
    };
    let ((_, mut local), (_, mut remote)) = (filled(&tiered()), partly_remote());
    let active = local.segment_bases().last().unwrap();
    assert_eq!(retained_start(&mut local, -1, -1), Offset(0));
    assert_eq!(retained_start(&mut local, 1000, -1), active);
    assert_eq!(retained_start(&mut remote, 1000, -1), Offset(0));
    assert_eq!(retained_start(&mut remote, -1, 1), active);
}

#[test]
fn an_audit_finds_a_lost_segment_and_rebuilds_a_lost_transaction_index() {
    let (disk, mut log) = filled(&tiered());
    let marker = TxnMarker {
        producer_id: ProducerId(8),
        epoch: ProducerEpoch(0),
        end: TxnEnd::Abort,
        coordinator_epoch: 0,
        timestamp: Timestamp(0),
    };
    log.append_marker(&marker, false, EPOCH, at(0)).unwrap();
    let (second, aborting) = (base(&log, 1), log.segment_bases().last().unwrap());
    for _ in 0..10 {
        append(&mut log, &batch(0, &[&"x".repeat(200)])).unwrap();
    }
    flush(&mut log);
    drop(log);
    let audit = |base| {
        open(&disk, &tiered(), clean())
            .unwrap()
            .0
            .segment_to_copy(base)
            .unwrap()
            .unwrap()
            .audit()
            .unwrap()
    };
    assert_eq!([audit(Offset(0)), audit(aborting)], <[_; 2]>::default());
    let path = |base: Offset, extension| format!("{DIR}/{:020}.{extension}", base.0);
    let index = disk.get(path(aborting, "txnindex")).unwrap();
    // A corrupt batch does not disprove the index, which the upload still needs after a repair.
    let intact = disk.get(path(aborting, "log")).unwrap();
    let copy =
        open(&disk, &tiered(), clean()).unwrap().0.segment_to_copy(aborting).unwrap().unwrap();
    let marker = ottla_protocol::records::batches(&intact)
        .map(Result::unwrap)
        .position(|it| it.header().is_control());
    let before = ottla_protocol::records::batches(&intact).take(marker.unwrap());
    let position: usize = before.map(|it| it.unwrap().bytes().len()).sum();
    for (field, offset) in [("magic", 16), ("attributes", 22), ("producer id", 50)] {
        let mut corrupt = intact.clone();
        corrupt[position + offset] ^= 0x10;
        disk.put(path(aborting, "log"), &corrupt);
        assert_eq!(copy.audit().unwrap().transactions, None, "{field}");
    }
    disk.put(path(aborting, "log"), &intact);
    for lost in [path(aborting, "txnindex"), path(second, "log")] {
        disk.remove_file(Path::new(&lost)).unwrap();
    }
    assert_eq!(audit(aborting).transactions, Some(index.into()));
    assert_eq!(audit(Offset(0)).missing_from, Some(second));
    disk.put(path(aborting, "timeindex"), &[0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0]);
    assert_eq!(audit(aborting).max_timestamp, Some(at(0).wall));
}

#[test]
fn no_wrong_bit_of_a_batch_makes_an_audit_replace_the_transaction_index() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &tiered(), clean()).unwrap();
    for (sequence, (producer, is_committed)) in (0..).zip([(2, true), (3, false), (2, false)]) {
        let options =
            BatchOptions { transactional: true, ..idempotent(producer.into(), 0, sequence / 2) };
        append(&mut log, &build(options, 0, &["v"])).unwrap();
        crate::compaction::append_marker(&mut log, producer, is_committed, 0);
    }
    log.roll(at(0)).unwrap();
    let copy = log.segment_to_copy(Offset(0)).unwrap().unwrap();
    let intact = disk.get(segment_path(0)).unwrap();
    for bit in 0..8 * intact.len() {
        let mut corrupt = intact.clone();
        corrupt[bit / 8] ^= 1 << (bit % 8);
        disk.put(segment_path(0), &corrupt);
        assert_eq!(copy.audit().unwrap().transactions, None, "byte {}, bit {}", bit / 8, bit % 8);
    }
}

#[test]
fn a_log_whose_records_were_deleted_is_not_blank() {
    let (_, mut log) = filled(&tiered());
    log.increase_log_start_offset(END);
    assert!(!log.is_tiered_and_blank());
    retain(&mut log).unwrap();
    assert!(log.size_bytes() == 0 && !log.is_tiered_and_blank());
    assert!(
        open(&MemDisk::with_dirs(&["/data"]), &tiered(), clean()).unwrap().0.is_tiered_and_blank()
    );
}

#[test]
fn a_truncation_below_the_log_start_keeps_no_unverified_record() {
    let (_, mut log) = filled(&tiered());
    log.increase_log_start_offset(Offset(3));
    log.truncate_to(Offset(2)).unwrap();
    assert_eq!((starts(&log), log.size_bytes()), ((Offset(2), Offset(2)), 0));
}

#[test]
fn a_remembered_start_survives_a_restart_but_not_a_deletion_of_records() {
    let (disk, mut log) = partly_remote();
    let reopened =
        || open(&disk.crash_keep_all(), &tiered(), clean()).unwrap().0.remembered_remote_start();
    log.remember_remote_start(Offset(0)).unwrap();
    assert_eq!(reopened(), Some(Offset(0)));
    log.increase_log_start_offset(Offset(3));
    assert_eq!(reopened(), None);
}

#[test]
fn deleting_all_records_frees_the_active_segment_and_keeps_the_producers_through_a_crash() {
    let local_retention = Some(LocalRetention { ms: -1, ..LOCAL });
    for config in [small(), LogSettings { local_retention, ..small() }] {
        let prepare = || {
            let (disk, mut log) = filled(&config);
            flush(&mut log);
            (disk, log)
        };
        let delete_below = |log: &mut Log, start| {
            log.increase_log_start_offset(start);
            let retired = log.enforce_retention_on_full_disk(END, at(0))?;
            retired.map_or(Ok(()), |retired| retired.names.run())
        };
        let check = |disk: &MemDisk, is_done: bool, case: &str| {
            let (log, _) = open(disk, &config, unclean(Offset(0))).unwrap();
            assert_eq!(producers(&log), [7, 8], "{case}");
            assert_eq!(log.log_end_offset(), END, "{case}");
            assert!(!is_done || log.size_bytes() == 0, "{case}");
        };
        crash_everywhere(prepare, |log| delete_below(log, END), check);
        let (_, mut log) = prepare();
        delete_below(&mut log, END.plus(-1)).unwrap();
        assert_eq!(read_all(&log, END.plus(-1)).len(), 1);
    }
}

#[test]
fn local_retention_dates_a_segment_with_future_timestamps_by_its_file() {
    let copy_disabled = LocalRetention { is_copy_disabled: true, ..LOCAL };
    for (local_retention, written_ms, is_deleted) in [
        (Some(LOCAL), 0, true),
        (Some(LOCAL), LATE_MS - 1, false),
        // These would delete the only copy of the records.
        (Some(copy_disabled), 0, false),
        (None, 0, false),
    ] {
        let disk = MemDisk::with_dirs(&["/data"]);
        let config = LogSettings {
            local_retention,
            ..small().with_topic(|topic| topic.retention_ms = LOCAL.ms)
        };
        let (mut log, _) = open(&disk, &config, clean()).unwrap();
        append(&mut log, &batch(1000 * LATE_MS, &["future"])).unwrap();
        log.roll(at(0)).unwrap();
        let file = disk.open(Path::new(&segment_path(0)), OpenMode::ReadWrite).unwrap();
        file.set_modified(UNIX_EPOCH + Duration::from_millis((T0 + written_ms) as u64)).unwrap();
        log.set_highest_remote_offset(Offset(0));
        retain(&mut log).unwrap();
        let want = (Offset(0), Offset(is_deleted.into()));
        assert_eq!(starts(&log), want, "{local_retention:?}, written at {written_ms} ms");
    }
}
