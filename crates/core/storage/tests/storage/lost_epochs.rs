//! Logs whose `leader-epoch-checkpoint` is lost or wrong, also together with damage to a segment.

use std::path::Path;

use ottla_protocol::ids::Offset;
use ottla_storage::{Disk, Log, Plan};
use ottla_testkit::{MemDisk, WithTopic};

use crate::common::*;
use crate::damage::{change_batch, first_damage, one_segment, transactions};
use crate::verified_reads::open_verifying;

const EPOCHS: &str = "0\n3\n3 0\n4 3\n5 6\n";

fn checkpoint() -> String {
    format!("{DIR}/leader-epoch-checkpoint")
}

/// Returns a closed log whose transactions have the leader epochs of [`EPOCHS`], and an index entry for each batch.
fn three_epochs() -> MemDisk {
    let (disk, mut log, _) =
        transactions(&one_segment().with_topic(|it| it.index_interval_bytes = 1));
    log.close(at(0)).unwrap();
    for (offset, epoch) in [(3, 4), (5, 4), (6, 5), (8, 5)] {
        change_batch(&disk, offset, |batch| batch[15] = epoch);
    }
    disk.put(checkpoint(), EPOCHS.as_bytes());
    disk
}

fn epochs(log: &Log) -> Vec<(i32, i64)> {
    log.epochs().iter().map(|entry| (entry.epoch.0, entry.start_offset.0)).collect()
}

#[test]
fn a_wrong_digit_or_a_missing_file_costs_no_leader_epoch() {
    let wrong = [EPOCHS.replace("5 6", "1 6"), EPOCHS.replace("5 6", "5 9"), String::new()];
    for text in wrong {
        for options in [clean(), unclean(Offset(9))] {
            let disk = three_epochs();
            disk.put(checkpoint(), text.as_bytes());
            let log = open_verifying(&disk, one_segment(), options);
            assert_eq!(epochs(&log), [(3, 0), (4, 3), (5, 6)], "{text:?}, {options:?}");
        }
    }
}

#[test]
fn a_wrong_leader_epoch_of_a_batch_is_found_without_the_checkpoint() {
    let disk = three_epochs();
    disk.remove_file(Path::new(&checkpoint())).unwrap();
    change_batch(&disk, 2, |marker| marker[15] ^= 64);
    let log = open_verifying(&disk, one_segment(), clean());
    assert_eq!(first_damage(&log).unwrap().damage.offset, Offset(2));
}

#[test]
fn a_repair_takes_no_batch_whose_leader_epoch_is_wrong_on_the_peer() {
    for (peer_epoch, has_checkpoint) in [(5, true), (64, true), (64, false)] {
        let disk = three_epochs();
        let original = disk.get(segment_path(0)).unwrap();
        if !has_checkpoint {
            disk.remove_file(Path::new(&checkpoint())).unwrap();
        }
        change_batch(&disk, 3, |batch| batch[..20].fill(0));
        let site = first_damage(&open_verifying(&disk, one_segment(), clean())).unwrap();
        let mut fetched = original[site.damage.position as usize..].to_vec();
        fetched[15] = peer_epoch;
        let plan = site.plan(&fetched, Offset(9)).unwrap();
        assert_eq!(plan, Plan::Mismatch, "epoch {peer_epoch}, checkpoint {has_checkpoint}");
    }
}

#[test]
fn no_follower_is_confirmed_inside_damage_that_hides_the_start_of_an_epoch() {
    let disk = three_epochs();
    let original = disk.get(segment_path(0)).unwrap();
    disk.remove_file(Path::new(&checkpoint())).unwrap();
    change_batch(&disk, 3, |batch| batch[..20].fill(0));
    open_verifying(&disk, one_segment(), clean()).close(at(0)).unwrap();

    // The doubt outlasts a restart.
    let mut log = open_verifying(&disk, one_segment(), clean());
    let (_, end) = log.end_offset_for_epoch(EPOCH);
    assert_eq!(end, Offset(5));
    assert!(log.check_epoch_end(end, Offset(3)).is_ok());
    assert_eq!(log.check_epoch_end(end, Offset(4)).unwrap_err().offset, Offset(3));

    let site = first_damage(&log).unwrap();
    let plan = site.plan(&original[site.damage.position as usize..], Offset(9)).unwrap();
    let Plan::Apply(patch) = plan else { panic!("{plan:?}") };
    log.apply_patch(&site, &patch, at(0)).unwrap();
    log.review_epochs().unwrap();
    assert_eq!(disk.get(checkpoint()).unwrap(), EPOCHS.as_bytes());
    assert!(log.check_epoch_end(Offset(3), Offset(4)).is_ok());
    assert!(!disk.tree().iter().any(|path| path.contains("doubtful")));
}
