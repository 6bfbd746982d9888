//! Damage in crash recovery, compaction and searches, and its removal by a discard.

use std::path::Path;
use std::sync::Arc;

use ottla_protocol::ids::{Offset, PartitionIndex, Timestamp};
use ottla_storage::discard::{Discard, Evidence};
use ottla_storage::{
    Audience, CleanError, CleanRules, DamageSite, Disk, Log, LogSettings, OpenLog, Plan, TxnEnd,
    checkpoint,
};
use ottla_testkit::{MemDisk, Rng, WithTopic};

use crate::common::*;
use crate::compaction::*;
use crate::verified_reads::open_verifying;

pub(crate) fn one_segment() -> LogSettings {
    small().with_topic(|topic| topic.segment_bytes = 1 << 20)
}

/// Writes a committed, an aborted and a committed transaction of one producer, at the offsets 0 to 8.
pub(crate) fn transactions(settings: &LogSettings) -> (MemDisk, Log, Model) {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, settings, clean()).unwrap();
    let mut model = Model::default();
    for (key, is_committed) in [(1, true), (3, false), (5, true)] {
        model.transactional(&mut log, 1, key);
        model.end(&mut log, 1, is_committed);
    }
    (disk, log, model)
}

pub(crate) fn first_damage(log: &Log) -> Option<DamageSite> {
    log.damage_site(log.examine(Offset(0)).unwrap()?.run()).unwrap()
}

pub(crate) fn offsets(log: &Log) -> Vec<i64> {
    committed(log).0.iter().map(|record| record.offset).collect()
}

/// Changes the bytes of the batch at `offset` in the first segment.
pub(crate) fn change_batch(disk: &MemDisk, offset: i64, change: impl FnOnce(&mut [u8])) {
    let mut bytes = disk.get(segment_path(0)).unwrap();
    let all = ottla_protocol::records::batches(&bytes).flatten();
    let start: usize =
        all.take_while(|it| it.header().base_offset.0 < offset).map(|it| it.size()).sum();
    change(&mut bytes[start..]);
    disk.put(segment_path(0), &bytes);
}

pub(crate) fn discard(disk: &MemDisk, evidence: Evidence) -> Discard {
    let plan = || Discard::plan(Arc::new(disk.clone()), Path::new(DIR), evidence).unwrap();
    let discard = plan();
    discard.execute().unwrap();
    assert_eq!(plan().losses, []);
    discard
}

#[test]
fn crash_recovery_keeps_any_wrong_bit_below_the_recovery_point_for_a_repair() {
    for seed in 0..400 {
        let (disk, mut log, _) = transactions(&one_segment());
        flush(&mut log);
        drop(log);
        let (original, mut rng) = (disk.get(segment_path(0)).unwrap(), Rng::new(seed));
        let offset = *rng.pick(&[0, 2, 3, 5, 6]);
        // The magic byte and the sign of the leader epoch select the rules of older formats.
        let byte = *rng.pick(&[6, 7, 10, 11, 17, 22, 26, 50, 56, 69]);
        change_batch(&disk, offset, |batch| batch[byte] ^= 1 << rng.below(8));

        let mut log = open_verifying(&disk, one_segment(), unclean(Offset(9)));
        assert_eq!(log.log_end_offset(), Offset(9), "seed {seed}");
        let site = first_damage(&log).unwrap();
        let fetched = &original[site.damage.position as usize..];
        let Plan::Apply(patch) = site.plan(fetched, Offset(9)).unwrap() else {
            panic!("seed {seed}")
        };
        log.apply_patch(&site, &patch, at(0)).unwrap();
        log.on_high_watermark(Offset(9));
        assert!(disk.get(segment_path(0)).unwrap() == original, "seed {seed}");
        assert_eq!(log.last_stable_offset(Offset(9)), Offset(9), "seed {seed}");
    }
}

#[test]
fn a_repair_after_a_second_restart_still_ends_the_transaction_of_a_damaged_marker() {
    let (disk, mut log, _) = transactions(&one_segment());
    flush(&mut log);
    drop(log);
    let original = disk.get(segment_path(0)).unwrap();
    change_batch(&disk, 8, |marker| marker[69] ^= 1);
    open_verifying(&disk, one_segment(), unclean(Offset(9))).close(at(0)).unwrap();

    let mut log =
        open_verifying(&disk, one_segment(), OpenLog { recovery_point: Offset(9), ..clean() });
    assert_eq!(log.last_stable_offset(Offset(9)), Offset(6));
    let site = first_damage(&log).unwrap();
    let plan = site.plan(&original[site.damage.position as usize..], Offset(9)).unwrap();
    let Plan::Apply(patch) = plan else { panic!("{plan:?}") };
    log.apply_patch(&site, &patch, at(0)).unwrap();
    log.on_high_watermark(Offset(9));
    assert_eq!(log.last_stable_offset(Offset(9)), Offset(9));
}

#[test]
fn damage_that_begins_below_the_log_start_offset_is_padded() {
    // The first damage ends at that offset, and the second one in the batch that contains it.
    for (log_start, zeroed) in [(2, 20), (4, 400)] {
        let (disk, mut log, _) = transactions(&one_segment());
        let retained = raw_from(&log, Offset(log_start));
        log.close(at(0)).unwrap();
        let options = OpenLog { log_start_offset: Offset(log_start), ..clean() };
        let mut log = open_verifying(&disk, one_segment(), options);
        change_batch(&disk, 0, |bytes| bytes[..zeroed].fill(0));
        disk.put(segment_path(0).replace(".log", ".index"), &[]);
        let site = first_damage(&log).unwrap();
        let plan = site.plan(&retained.concat(), Offset(9)).unwrap();
        let Plan::Apply(patch) = plan else { panic!("{plan:?}") };
        log.apply_patch(&site, &patch, at(0)).unwrap();
        assert!(first_damage(&log).is_none());
        assert!(raw_from(&log, Offset(log_start)) == retained, "{log_start}");
    }
}

#[test]
fn crash_recovery_does_not_adopt_a_raised_leader_epoch_of_the_last_synced_batch() {
    let (disk, mut log, _) = transactions(&one_segment());
    flush(&mut log);
    drop(log);
    change_batch(&disk, 8, |marker| marker[13] ^= 1);
    let log = open_verifying(&disk, one_segment(), unclean(Offset(9)));
    assert_eq!(log.latest_epoch(), Some(EPOCH));
    assert_eq!(first_damage(&log).unwrap().damage.offset, Offset(8));
}

#[test]
fn a_truncation_behind_a_raised_base_offset_removes_no_earlier_batch() {
    let (disk, mut log, _) =
        transactions(&one_segment().with_topic(|it| it.index_interval_bytes = 1 << 20));
    log.close(at(0)).unwrap();
    let mut log = open_verifying(&disk, one_segment(), clean());
    let kept: usize = raw_from(&log, Offset(0)).iter().take(4).map(Vec::len).sum();
    change_batch(&disk, 2, |marker| marker[6] ^= 1);
    log.truncate_to(Offset(6)).unwrap();
    assert_eq!((log.log_end_offset(), disk.get(segment_path(0)).unwrap().len()), (Offset(6), kept));
}

#[test]
fn compaction_takes_the_aborted_transactions_from_the_markers() {
    let changes: [fn(&mut Vec<u8>); 4] =
        [|index| index.fill(0), |index| index[9] ^= 2, |index| index[17] = 0, |index| index[1] = 1];
    for change in changes {
        let (disk, mut log, mut model) = transactions(&small_compacted());
        log.roll(at(0)).unwrap();
        log.on_high_watermark(Offset(9));
        flush(&mut log);
        let path = segment_path(0).replace(".log", ".txnindex");
        let mut index = disk.get(&path).unwrap();
        change(&mut index);
        disk.put(&path, &index);
        let rules = CleanRules { min_dirty_ratio: 0.0, ..CleanRules::default() };
        assert_eq!(model.clean(&mut log, &rules), 1, "the number of passes");
        assert_eq!(offsets(&log), [0, 1, 6, 7], "{index:?}");
    }
}

#[test]
fn compaction_changes_nothing_in_a_log_with_a_wrong_offset_or_a_shortened_segment() {
    let changes: [fn(&mut Vec<u8>); 2] =
        [|bytes| bytes[7] ^= 1, |bytes| bytes.truncate(bytes.len() - 78)];
    for change in changes {
        let (disk, mut log, _) = transactions(&small_compacted());
        log.roll(at(0)).unwrap();
        log.close(at(0)).unwrap();
        let mut bytes = disk.get(segment_path(0)).unwrap();
        change(&mut bytes);
        disk.put(segment_path(0), &bytes);
        let mut log = open_verifying(&disk, small_compacted(), clean());
        log.restore_gapless_from(Offset(0));
        let rules = CleanRules { min_dirty_ratio: 0.0, ..CleanRules::default() };
        let result = start(&mut log, &rules, None, 0).unwrap().step(u64::MAX);
        assert!(matches!(result, Err(CleanError::Unreadable { .. })), "{result:?}");
    }
}

#[test]
fn a_search_by_timestamp_survives_any_wrong_bit_of_the_time_index() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    for at in 0..12 {
        append(&mut log, &batch(10 * at, &[&"v".repeat(100)])).unwrap();
    }
    log.close(at(0)).unwrap();
    let path = segment_path(0).replace(".log", ".timeindex");
    let index = disk.get(&path).unwrap();
    for bit in 0..8 * index.len() {
        let mut changed = index.clone();
        changed[bit / 8] ^= 1 << (bit % 8);
        disk.put(&path, &changed);
        let log = open_verifying(&disk, small(), clean());
        for offset in 0..12 {
            let reader = log.reader().verifying(Audience::Uncommitted);
            let found = reader.offset_for_timestamp(Timestamp(T0 + 10 * offset)).unwrap();
            assert_eq!(found.map(|found| found.offset), Some(Offset(offset)), "bit {bit}");
        }
    }
}

#[test]
fn a_crash_leaves_all_segments_in_the_log_or_all_set_aside() {
    for operations in 0.. {
        let (disk, mut log, _) =
            transactions(&small_compacted().with_topic(|it| it.segment_bytes = 400));
        flush(&mut log);
        let segments = log.segment_bases().count();
        disk.crash_after_ops(operations);
        let is_complete = log.set_aside().is_ok();
        let disk = disk.crash_keep_all();
        let (log, _) = open(&disk, &small_compacted(), unclean(Offset(0))).unwrap();
        let replaced = disk.tree().iter().filter(|path| path.ends_with(".replaced")).count();
        let outcome = (log.log_end_offset().0, replaced, log.has_replaced_segments());
        assert!(
            [(9, 0, false), (0, segments, true)].contains(&outcome),
            "{operations}: {outcome:?}"
        );
        if is_complete {
            return assert_eq!(outcome.0, 0);
        }
    }
}

#[test]
fn a_further_new_copy_keeps_the_first_log_and_the_latest_one() {
    let settings = small_compacted().with_topic(|it| it.segment_bytes = 400);
    let contents = |disk: &MemDisk, suffix: &str| {
        let paths = disk.tree().into_iter().filter(|path| path.ends_with(suffix));
        Vec::from_iter(paths.map(|path| disk.get(path).unwrap()))
    };
    for earlier_copies in [1, 2] {
        for operations in 0.. {
            let (disk, mut log, _) = transactions(&settings);
            let first = contents(&disk, ".log");
            for copy in 0..earlier_copies {
                log.set_aside().unwrap();
                for _ in 0..8 {
                    append(&mut log, &batch(copy, &[&"v".repeat(100)])).unwrap();
                }
            }
            flush(&mut log);
            let latest = contents(&disk, ".log");
            disk.crash_after_ops(operations);
            let is_complete = log.set_aside().is_ok();
            let disk = disk.crash_keep_all();
            let (mut log, _) = open(&disk, &settings, unclean(Offset(0))).unwrap();
            let context = format!("{earlier_copies} copies, {operations} operations");
            assert!(contents(&disk, ".log.replaced") == first, "{context}");
            if is_complete || log.log_end_offset() != Offset(8) {
                assert_eq!(log.log_end_offset(), Offset(0), "{context}");
                assert!(contents(&disk, ".log.2.replaced") == latest, "{context}");
            }
            assert!(log.has_replaced_segments(), "{context}");
            log.delete_replaced_segments().unwrap();
            assert!(contents(&disk, ".replaced").is_empty(), "{context}");
            if is_complete {
                break;
            }
        }
    }
}

#[test]
fn a_discard_loses_only_the_corrupt_batch_and_keeps_the_outcome_of_each_transaction() {
    let all = [0, 1, 6, 7];
    for (offsets_lost, marker, remaining) in [
        (0..2, None, &all[2..]),
        (2..3, Some(TxnEnd::Commit), &all),
        (5..6, Some(TxnEnd::Abort), &all),
        (8..9, Some(TxnEnd::Commit), &all),
    ] {
        // A value, the length, and the base offset.
        for byte in [69, 10, 6] {
            let (disk, mut log, _) = transactions(&one_segment());
            log.close(at(0)).unwrap();
            change_batch(&disk, offsets_lost.start, |batch| batch[byte] ^= 1);
            let discard =
                discard(&disk, Evidence { recovery_point: Some(Offset(9)), gapless_from: None });
            let lost = Vec::from_iter(
                discard.losses.iter().map(|it| it.offsets.start.0..it.offsets.end.0),
            );
            assert_eq!(lost, std::slice::from_ref(&offsets_lost), "byte {byte}");
            assert_eq!(discard.markers.first().map(|marker| marker.end), marker);

            let log = open_verifying(&disk, one_segment(), clean());
            assert!(first_damage(&log).is_none());
            assert_eq!((offsets(&log), log.log_end_offset()), (remaining.to_vec(), Offset(9)));
        }
    }
}

#[test]
fn after_a_crash_a_discard_commits_no_aborted_transaction_and_leaves_none_open() {
    // The byte is part of the marker's producer id.
    for (marker, is_known, remaining) in [(5, true, &[0, 1, 6, 7][..]), (8, false, &[0, 1])] {
        let (disk, mut log, _) = transactions(&one_segment());
        flush(&mut log);
        drop(log);
        change_batch(&disk, marker, |batch| batch[50] ^= 2);
        open_verifying(&disk, one_segment(), unclean(Offset(9))).close(at(0)).unwrap();
        let discard =
            discard(&disk, Evidence { recovery_point: Some(Offset(9)), gapless_from: None });
        assert_eq!(
            (discard.markers[0].end, discard.markers[0].is_known),
            (TxnEnd::Abort, is_known)
        );

        let mut log = open_verifying(&disk, one_segment(), clean());
        log.on_high_watermark(Offset(9));
        assert_eq!(
            (offsets(&log), log.last_stable_offset(Offset(9))),
            (remaining.to_vec(), Offset(9))
        );
    }
}

#[test]
fn a_discard_aborts_a_transaction_whose_marker_was_in_a_lost_segment() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &one_segment(), clean()).unwrap();
    let mut model = Model::default();
    model.transactional(&mut log, 1, 1);
    log.roll(at(0)).unwrap();
    model.end(&mut log, 1, false);
    log.roll(at(0)).unwrap();
    model.transactional(&mut log, 1, 3);
    model.end(&mut log, 1, true);
    log.close(at(0)).unwrap();
    for path in disk.tree().iter().filter(|path| path.contains(&format!("{:020}.", 2))) {
        disk.remove_file(Path::new(path)).unwrap();
    }
    assert_eq!(discard(&disk, Evidence::default()).losses, [], "a gap needs evidence");

    let discard = discard(&disk, Evidence { gapless_from: Some(Offset(0)), ..Evidence::default() });
    assert_eq!(discard.losses[0].offsets, Offset(2)..Offset(3));
    assert_eq!((discard.markers[0].end, discard.markers[0].is_known), (TxnEnd::Abort, false));
    assert_eq!(offsets(&open_verifying(&disk, one_segment(), clean())), [3, 4]);
}

#[test]
fn a_replay_that_has_passed_wrong_bytes_is_repeated_once_they_are_right() {
    let (disk, mut log, _) = transactions(&one_segment());
    flush(&mut log);
    drop(log);
    change_batch(&disk, 8, |marker| marker[69] ^= 1);
    let mut log = open_verifying(&disk, one_segment(), unclean(Offset(9)));
    assert_eq!(log.last_stable_offset(Offset(9)), Offset(6));
    change_batch(&disk, 8, |marker| marker[69] ^= 1);
    log.repeat_incomplete_replay().unwrap();
    log.on_high_watermark(Offset(9));
    assert_eq!(log.last_stable_offset(Offset(9)), Offset(9));
}

#[test]
fn a_wrong_digit_voids_the_high_watermarks_and_the_cleaner_offsets() {
    let (disk, dir) = (MemDisk::with_dirs(&["/data"]), Path::new("/data"));
    for name in [checkpoint::HIGH_WATERMARK, checkpoint::CLEANER] {
        checkpoint::write(&disk, dir, name, [("t", PartitionIndex(0), Offset(10))]).unwrap();
        assert_eq!(checkpoint::read(&disk, dir, name).unwrap().offsets.len(), 1, "{name}");
        let text = String::from_utf8(disk.get(dir.join(name)).unwrap()).unwrap();
        disk.put(dir.join(name), text.replace("t 0 10", "t 0 90").as_bytes());
        let found = checkpoint::read(&disk, dir, name).unwrap();
        assert!(found.offsets.is_empty() && found.damage.is_some(), "{name}");
    }
}

#[test]
fn a_batch_that_takes_the_leader_epoch_of_its_neighbor_is_suspect() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let mut batches = [0, 1, 2, 3].map(|offset| placed(offset, "v"));
    batches[2..].iter_mut().for_each(|batch| batch[15] += 1);
    disk.put(segment_path(0), &batches.concat());
    open(&disk, &one_segment(), unclean(Offset(0))).unwrap().0.close(at(0)).unwrap();
    for (offset, change) in [(1, 1), (2, -1)] {
        let disk = disk.crash_keep_all();
        change_batch(&disk, offset, |batch| batch[15] = batch[15].wrapping_add_signed(change));
        let log = open_verifying(&disk, one_segment(), clean());
        assert_eq!(first_damage(&log).unwrap().damage.offset, Offset(offset));
    }
}
