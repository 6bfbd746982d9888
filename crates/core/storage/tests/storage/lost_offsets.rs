//! Logs that have lost their first segment or their end, or whose last leader epoch is wrong, when they are opened.

use std::path::Path;
use std::sync::Arc;

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::discard::{Discard, Evidence};
use ottla_storage::{Disk, LocalRetention, OpenLog, Plan};
use ottla_testkit::{Errno, Fault, MemDisk, OpKind, WithTopic};

use crate::common::*;
use crate::compaction::raw_from;
use crate::damage::{change_batch, first_damage, offsets, one_segment, transactions};
use crate::verified_reads::open_verifying;

type Loss = fn(&MemDisk);

fn remove_segment(disk: &MemDisk, base: i64) {
    disk.remove_file(Path::new(&segment_path(base))).unwrap();
}

fn remove_first_segment_with_indexes(disk: &MemDisk) {
    for path in
        disk.tree().iter().filter(|it| it.starts_with(segment_path(0).trim_end_matches("log")))
    {
        disk.remove_file(Path::new(path)).unwrap();
    }
}

#[test]
fn an_only_replica_stops_readers_at_its_lost_end_and_reuses_no_offset() {
    let losses: [(&str, i64, Loss); 4] = [
        ("zeroed", 5, |disk| change_batch(disk, 5, |tail| tail.fill(0))),
        ("cut", 8, |disk| {
            let bytes = disk.get(segment_path(0)).unwrap();
            disk.put(segment_path(0), &bytes[..bytes.len() - 1]);
        }),
        ("emptied", 0, |disk| disk.put(segment_path(0), &[])),
        ("deleted", 0, |disk| remove_segment(disk, 0)),
    ];
    for (name, first_lost, lose) in losses {
        for clean in [true, false] {
            let (disk, mut log, _) = transactions(&one_segment());
            flush(&mut log);
            if clean {
                log.close(at(0)).unwrap();
            }
            lose(&disk);
            let options = OpenLog { keeps_lost_end: true, clean, ..unclean(Offset(9)) };
            let gapless_from =
                open_verifying(&disk, one_segment(), options).gapless_from().unwrap();

            // The evidence outlasts a crash.
            let disk = disk.crash_drop_all();
            let mut log = open_verifying(&disk, one_segment(), OpenLog { clean: false, ..options });
            log.restore_gapless_from(gapless_from);
            assert_eq!(log.log_end_offset(), Offset(9), "{name}, {clean}");
            let damage = first_damage(&log).unwrap().damage;
            assert!(damage.kind.is_proven(), "{name}, {clean}");
            assert_eq!(damage.offset, Offset(first_lost), "{name}, {clean}");
        }
    }
}

#[test]
fn a_discard_of_a_lost_end_commits_no_aborted_transaction() {
    let (disk, mut log, _) = transactions(&one_segment());
    flush(&mut log);
    drop(log);
    change_batch(&disk, 5, |tail| tail.fill(0));
    let options = OpenLog { keeps_lost_end: true, ..unclean(Offset(9)) };
    let mut log = open_verifying(&disk, one_segment(), options);
    let evidence = Evidence { recovery_point: Some(Offset(9)), gapless_from: log.gapless_from() };
    log.close(at(0)).unwrap();
    let discard = Discard::plan(Arc::new(disk.clone()), Path::new(DIR), evidence).unwrap();
    discard.execute().unwrap();

    let mut log = open_verifying(&disk, one_segment(), OpenLog { clean: true, ..options });
    log.on_high_watermark(Offset(9));
    assert!(first_damage(&log).is_none());
    assert_eq!(log.last_stable_offset(Offset(9)), Offset(9));
    assert_eq!(offsets(&log), [0, 1]);
}

#[test]
fn a_lost_first_segment_never_passes_for_retention_or_compaction() {
    for (is_clean, has_index, compact) in
        [(true, true, false), (false, true, false), (false, true, true), (true, false, true)]
    {
        let row = format!("clean {is_clean}, index {has_index}, compact {compact}");
        let mut settings = one_segment().with_topic(|it| it.cleanup_policy.compact = compact);
        settings.keeps_start_locally = true;
        let (disk, mut log, _) = transactions(&settings);
        log.roll(at(0)).unwrap();
        log.close(at(0)).unwrap();
        remove_segment(&disk, 0);
        disk.put(segment_path(9) + ".cleaned", &[]);
        for index in [".index", ".timeindex"].into_iter().filter(|_| !has_index) {
            disk.remove_file(Path::new(&segment_path(0).replace(".log", index))).unwrap();
        }
        let log =
            open_verifying(&disk, settings, OpenLog { clean: is_clean, ..unclean(Offset(9)) });
        assert_eq!(log.log_start_offset(), Offset(0), "{row}");
        let damage = first_damage(&log).unwrap().damage;
        assert_eq!((damage.offset, damage.kind.is_proven()), (Offset(0), has_index), "{row}");
    }
}

#[test]
fn no_crash_during_retention_looks_like_a_lost_first_segment() {
    let mut settings = one_segment().with_topic(|it| it.retention_bytes = 0);
    settings.keeps_start_locally = true;
    for seed in 0..600 {
        let (disk, mut log, _) = transactions(&settings);
        log.roll(at(0)).unwrap();
        log.close(at(0)).unwrap();
        let options = OpenLog { known_start: Some(Offset(0)), ..unclean(Offset(9)) };
        let mut log = open_verifying(&disk, settings.clone(), OpenLog { clean: true, ..options });
        let retired = log.enforce_retention(Offset(9), at(0)).unwrap().unwrap();
        if seed >= 300 {
            disk.fail(Fault::on(OpKind::Write).path("*leader-epoch*").error(Errno::NoSpace));
        }
        disk.crash_after_ops(seed % 30);
        let is_deleted = retired.files.run().is_ok();
        let log = open_verifying(&disk.crash(seed), settings.clone(), options);
        assert!(first_damage(&log).is_none(), "seed {seed}");
        assert!(!is_deleted || log.log_start_offset() == Offset(9), "seed {seed}");
    }
}

#[test]
fn crash_recovery_does_not_adopt_a_raised_base_offset_of_the_unsynced_last_batch() {
    let (disk, mut log, _) = transactions(&one_segment());
    flush(&mut log);
    drop(log);
    change_batch(&disk, 8, |marker| marker[6] ^= 1);
    let options = OpenLog { has_own_rolls: true, ..unclean(Offset(3)) };
    assert_eq!(open_verifying(&disk, one_segment(), options).log_end_offset(), Offset(8));
}

#[test]
fn a_truncation_leaves_no_hole_where_a_compacted_log_has_a_raised_base_offset() {
    let settings = one_segment().with_topic(|it| it.cleanup_policy.compact = true);
    let (disk, mut log, _) = transactions(&settings);
    flush(&mut log);
    drop(log);
    change_batch(&disk, 8, |marker| marker[6] ^= 1);
    let mut log = open_verifying(&disk, settings, unclean(Offset(3)));
    log.truncate_to(Offset(20)).unwrap();
    assert_eq!(log.log_end_offset(), Offset(8));
}

#[test]
fn a_tiered_log_adopts_no_raised_leader_epoch_from_its_last_batch_or_its_checkpoint() {
    let faults: [(&str, Loss); 2] = [
        ("batch", |disk| change_batch(disk, 8, |marker| marker[13] ^= 1)),
        ("checkpoint", |disk| disk.put(format!("{DIR}/leader-epoch-checkpoint"), b"0\n1\n99 0\n")),
    ];
    let mut settings = one_segment();
    settings.local_retention = Some(LocalRetention { ms: -1, bytes: -1, is_copy_disabled: false });
    for (name, fault) in faults {
        for clean in [true, false] {
            let (disk, mut log, _) = transactions(&settings);
            log.close(at(0)).unwrap();
            fault(&disk);
            let options = OpenLog { leader_epoch: Some(EPOCH), clean, ..unclean(Offset(9)) };
            let log = open_verifying(&disk, settings.clone(), options);
            assert_eq!(log.latest_epoch(), Some(EPOCH), "{name}, {clean}");
        }
    }
}

#[test]
fn crash_recovery_does_not_adopt_a_raised_leader_epoch_before_other_damage() {
    let (disk, mut log, _) = transactions(&one_segment());
    flush(&mut log);
    drop(log);
    change_batch(&disk, 8, |marker| marker[69] ^= 1);
    change_batch(&disk, 6, |batch| batch[13] ^= 1);
    let log = open_verifying(&disk, one_segment(), unclean(Offset(9)));
    assert_eq!(log.latest_epoch(), Some(EPOCH));
}

#[test]
fn crash_recovery_does_not_adopt_an_unsynced_leader_epoch_that_the_metadata_lacks() {
    let (disk, mut log, _) = transactions(&one_segment());
    flush(&mut log);
    drop(log);
    change_batch(&disk, 8, |marker| marker[13] ^= 1);
    let options = OpenLog { leader_epoch: Some(EPOCH), ..unclean(Offset(3)) };
    let log = open_verifying(&disk, one_segment(), options);
    assert_eq!((log.latest_epoch(), log.log_end_offset()), (Some(EPOCH), Offset(9)));
}

#[test]
fn a_batch_with_a_zeroed_base_offset_does_not_end_the_damage() {
    let (disk, mut log, _) =
        transactions(&one_segment().with_topic(|it| it.index_interval_bytes = 1));
    flush(&mut log);
    let original = disk.get(segment_path(0)).unwrap();
    let before_marker: usize = raw_from(&log, Offset(0)).iter().take(3).map(|it| it.len()).sum();
    drop(log);
    change_batch(&disk, 0, |bytes| bytes[70..before_marker + 8].fill(0));
    let settings = one_segment().with_topic(|it| it.index_interval_bytes = 1);
    let mut log = open_verifying(&disk, settings, unclean(Offset(9)));
    let mut from = Offset(0);
    while let Some(site) =
        log.examine(from).unwrap().and_then(|it| log.damage_site(it.run()).unwrap())
    {
        let plan = site.plan(&original[site.damage.position as usize..], Offset(9)).unwrap();
        let Plan::Apply(patch) = plan else { panic!("{plan:?}") };
        log.apply_patch(&site, &patch, at(0)).unwrap();
        from = patch.end();
    }
    assert!(disk.get(segment_path(0)).unwrap() == original);
}

#[test]
fn a_discard_does_not_trust_an_index_that_was_rebuilt_from_a_corrupt_marker() {
    let (disk, mut log, _) = transactions(&one_segment());
    log.close(at(0)).unwrap();
    change_batch(&disk, 5, |marker| marker[69] ^= 1);
    for index in [".index", ".timeindex", ".txnindex"] {
        disk.remove_file(Path::new(&segment_path(0).replace(".log", index))).unwrap();
    }
    let options = OpenLog { recovery_point: Offset(9), ..clean() };
    open_verifying(&disk, one_segment(), options).close(at(0)).unwrap();
    let evidence = Evidence { recovery_point: Some(Offset(9)), gapless_from: None };
    Discard::plan(Arc::new(disk.clone()), Path::new(DIR), evidence).unwrap().execute().unwrap();
    let mut log = open_verifying(&disk, one_segment(), options);
    log.on_high_watermark(Offset(9));
    assert_eq!(offsets(&log), [0, 1, 6, 7]);
}

#[test]
fn a_discard_does_not_call_a_log_intact_that_ends_below_its_recovery_point() {
    let (disk, mut log, _) = transactions(&one_segment());
    log.close(at(0)).unwrap();
    disk.put(segment_path(0), &[]);
    let evidence = Evidence { recovery_point: Some(Offset(9)), gapless_from: None };
    let error = Discard::plan(Arc::new(disk), Path::new(DIR), evidence).err().unwrap();
    assert!(error.to_string().contains("start and stop the broker"), "{error}");
}

#[test]
fn crash_recovery_adopts_neither_of_two_adjacent_raised_leader_epochs() {
    let (disk, mut log, _) = transactions(&one_segment());
    flush(&mut log);
    drop(log);
    change_batch(&disk, 2, |marker| marker[14] ^= 1);
    change_batch(&disk, 3, |batch| batch[13] ^= 1);
    let log = open_verifying(&disk, one_segment(), unclean(Offset(0)));
    assert_eq!(log.latest_epoch(), Some(EPOCH));
}

#[test]
fn the_lost_first_segment_of_a_compacted_log_stays_suspect_after_another_restart() {
    let mut settings = one_segment().with_topic(|it| it.cleanup_policy.compact = true);
    settings.keeps_start_locally = true;
    let (disk, mut log, _) = transactions(&settings);
    log.roll(at(0)).unwrap();
    log.close(at(0)).unwrap();
    remove_first_segment_with_indexes(&disk);
    for restart in 0..2 {
        let options = OpenLog { clean: true, ..unclean(Offset(9)) };
        let mut log = open_verifying(&disk, settings.clone(), options);
        assert!(!first_damage(&log).unwrap().shows_compaction().unwrap(), "restart {restart}");
        log.close(at(0)).unwrap();
    }
}

#[test]
fn a_lost_first_segment_is_repaired_if_the_log_starts_inside_a_batch() {
    // The checkpoint of the log start offset may be lost too.
    [Offset(4), Offset(0)].into_iter().for_each(repair_lost_first_segment);
}

fn repair_lost_first_segment(log_start_offset: Offset) {
    let mut settings = one_segment();
    settings.keeps_start_locally = true;
    let (disk, mut log, _) = transactions(&settings);
    log.roll(at(0)).unwrap();
    log.increase_log_start_offset(Offset(4));
    let retained = raw_from(&log, Offset(4));
    log.close(at(0)).unwrap();
    remove_first_segment_with_indexes(&disk);
    let options = OpenLog { log_start_offset, known_start: Some(Offset(0)), ..unclean(Offset(9)) };
    let mut log = open_verifying(&disk, settings, options);
    assert_eq!(log.log_start_offset(), Offset(4));
    let site = first_damage(&log).unwrap();
    let Plan::Apply(patch) = site.plan(&retained.concat(), Offset(9)).unwrap() else {
        panic!("no patch")
    };
    log.apply_patch(&site, &patch, at(0)).unwrap();
    assert!(raw_from(&log, Offset(4)) == retained);
}

#[test]
fn a_first_segment_that_is_lost_above_the_recovery_point_is_noticed_after_every_crash() {
    let mut settings = one_segment();
    settings.keeps_start_locally = true;
    let (disk, mut log, _) = transactions(&settings);
    log.roll(at(0)).unwrap();
    log.close(at(0)).unwrap();
    remove_first_segment_with_indexes(&disk);
    for crash in 0..2 {
        let options = OpenLog { known_start: Some(Offset(0)), ..unclean(Offset(3)) };
        let log = open_verifying(&disk, settings.clone(), options);
        let offsets = log.log_start_offset()..log.log_end_offset();
        assert_eq!(offsets, Offset(0)..Offset(9), "crash {crash}");
        assert_eq!(first_damage(&log).unwrap().damage.offset, Offset(0), "crash {crash}");
    }
}

#[test]
fn no_crash_during_a_full_truncation_looks_like_a_lost_first_segment() {
    let mut settings = one_segment();
    settings.keeps_start_locally = true;
    for seed in 0..300 {
        let (disk, mut log, _) = transactions(&settings);
        log.close(at(0)).unwrap();
        let options = OpenLog { known_start: Some(Offset(0)), ..unclean(Offset(9)) };
        let mut log = open_verifying(&disk, settings.clone(), OpenLog { clean: true, ..options });
        disk.crash_after_ops(seed % 30);
        let is_truncated = log.truncate_fully_and_start_at(Offset(50), at(0).wall).is_ok();
        let log = open_verifying(&disk.crash(seed), settings.clone(), options);
        assert!(first_damage(&log).is_none(), "seed {seed}");
        assert!(!is_truncated || log.log_start_offset() == Offset(50), "seed {seed}");
    }
}

#[test]
fn a_log_without_records_keeps_no_leader_epoch_that_the_metadata_has_not_reached() {
    for (reached, expected) in [(LeaderEpoch(EPOCH.0 - 1), None), (EPOCH, Some(EPOCH))] {
        let (disk, mut log, _) = transactions(&one_segment());
        log.close(at(0)).unwrap();
        remove_first_segment_with_indexes(&disk);
        let options = OpenLog { leader_epoch: Some(reached), ..unclean(Offset(0)) };
        assert_eq!(open_verifying(&disk, one_segment(), options).latest_epoch(), expected);
    }
}

#[test]
fn the_index_of_a_lost_first_segment_proves_the_loss_without_the_checkpoints() {
    let mut settings = one_segment();
    settings.keeps_start_locally = true;
    let (disk, mut log, _) = transactions(&settings);
    log.roll(at(0)).unwrap();
    log.close(at(0)).unwrap();
    remove_segment(&disk, 0);
    disk.remove_file(Path::new(&format!("{DIR}/leader-epoch-checkpoint"))).unwrap();
    let options = OpenLog { known_start: Some(Offset(0)), ..unclean(Offset(3)) };
    let log = open_verifying(&disk, settings, options);
    assert_eq!(log.log_start_offset()..log.log_end_offset(), Offset(0)..Offset(9));
    assert!(first_damage(&log).unwrap().damage.kind.is_proven());
}
