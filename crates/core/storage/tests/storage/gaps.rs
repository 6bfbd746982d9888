//! Gaps in a log's offsets, and unused space in its files.

use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_storage::{Disk, LogSettings, OpenLog};
use ottla_testkit::{MemDisk, OpKind, WithTopic, log_settings};

use crate::common::*;

/// Writes segment files without indexes. Each is named after its first offset.
fn disk_with(segments: &[&[i64]]) -> MemDisk {
    let disk = MemDisk::with_dirs(&["/data", DIR]);
    for offsets in segments {
        let bytes: Vec<u8> = offsets.iter().flat_map(|offset| placed(*offset, "v")).collect();
        disk.put(segment_path(offsets[0]), &bytes);
    }
    disk
}

fn recovered(disk: &MemDisk, config: &LogSettings, recovery_point: i64) -> Vec<i64> {
    let (log, _) = open(disk, config, unclean(Offset(recovery_point))).unwrap();
    read_all(&log, log.log_start_offset()).into_iter().map(|(offset, _)| offset).collect()
}

#[test]
fn a_follower_of_a_formerly_compacted_log_keeps_its_records_after_a_kill() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    let offsets = [0, 5, 6, 20, 1 << 33];
    for offset in offsets {
        log.append_as_follower(&placed(offset, &"v".repeat(700)), at(0)).unwrap();
    }
    assert_eq!(log.segment_count(), offsets.len());
    assert_eq!(recovered(&disk.crash_keep_all(), &small(), 0), offsets);
}

#[test]
fn recovery_keeps_the_gaps_that_other_writers_left_between_segments() {
    let rows: [(&str, &[&[i64]], i64); 4] = [
        ("compacted before the gap", &[&[0, 2], &[5, 6]], 0),
        ("compacted after the gap", &[&[0, 1], &[5, 6], &[7, 9]], 0),
        ("below the recovery point", &[&[0, 1], &[5, 6]], 5),
        ("wider than a segment", &[&[0, 1], &[1 << 32]], 0),
    ];
    for (name, segments, recovery_point) in rows {
        let found = recovered(&disk_with(segments), &small(), recovery_point);
        assert_eq!(found, segments.concat(), "{name}");
    }
}

#[test]
fn signs_of_compaction_do_not_explain_overlapping_segments() {
    let disk = disk_with(&[&[0, 2, 7], &[5, 6]]);
    let (log, report) = open(&disk, &small(), unclean(Offset(0))).unwrap();
    assert_eq!(log.log_end_offset(), Offset(8));
    assert!(!report.cut.unwrap().kept.is_empty());
}

#[test]
fn recovery_detects_a_lost_segment_tail() {
    for (name, step, cleanup_compact, keeps_indexes) in [
        ("never compacted", 1, false, false),
        ("formerly compacted", 2, false, true),
        ("compacted", 2, true, true),
    ] {
        let (disk, config) = (
            MemDisk::with_dirs(&["/data"]),
            small().with_topic(|topic| topic.cleanup_policy.compact = cleanup_compact),
        );
        let (mut log, _) = open(&disk, &config, clean()).unwrap();
        for n in 0..40 {
            log.append_as_follower(&placed(n * step, "v"), at(0)).unwrap();
        }
        let disk = disk.crash_keep_all();
        let first = segment_path(0);
        disk.put(&first, &disk.get(&first).unwrap()[..2 * placed(0, "v").len()]);
        if !keeps_indexes {
            disk.remove_file(first.replace(".log", ".index").as_ref()).unwrap();
        }
        assert_eq!(recovered(&disk, &config, 0), [0, step], "{name}");
    }
}

#[test]
fn recovery_detects_that_a_compacted_log_has_lost_its_last_batches_and_their_index() {
    let disk = disk_with(&[&[0, 2]]);
    disk.put(segment_path(5), &[]);
    let config = small().with_topic(|topic| topic.cleanup_policy.compact = true);
    let (log, _) = open(&disk, &config, unclean(Offset(0))).unwrap();
    assert_eq!(log.log_end_offset(), Offset(3));
}

#[test]
fn a_gap_in_a_compacted_log_is_a_loss_only_after_a_roll_of_this_release() {
    let config = small().with_topic(|topic| topic.cleanup_policy.compact = true);
    for (has_own_rolls, recovery_point, end) in [(true, 0, 2), (false, 0, 7), (true, 5, 7)] {
        let options = OpenLog { has_own_rolls, ..unclean(Offset(recovery_point)) };
        let (log, _) = open(&disk_with(&[&[0, 1], &[5, 6]]), &config, options).unwrap();
        assert_eq!(log.log_end_offset(), Offset(end), "{has_own_rolls}, {recovery_point}");
    }
}

#[test]
fn the_cleaner_does_not_merge_overlapping_segments() {
    let config = log_settings().with_topic(|topic| topic.cleanup_policy.compact = true);
    let disk = MemDisk::with_dirs(&["/data", DIR]);
    for (segment, offsets) in [[0, 7], [5, 8], [9, 10]].into_iter().enumerate() {
        let keyed = |offset| {
            let options = BatchOptions { base_offset: Offset(offset), ..BatchOptions::default() };
            let mut batch = BatchBuilder::new(options);
            batch
                .append(Timestamp(T0), Some(format!("{segment} {offset}").as_bytes()), Some(b"v"))
                .unwrap();
            batch.build().unwrap()
        };
        disk.put(segment_path(offsets[0]), &offsets.map(keyed).concat());
    }
    let (mut log, _) = open(&disk, &config, unclean(Offset(0))).unwrap();
    flush(&mut log);
    let mut work =
        crate::compaction::start(&mut log, &crate::compact_rules::ALWAYS, None, 0).unwrap();
    let error = (0..100).find_map(|_| work.step(1 << 20).err()).unwrap();
    assert!(error.to_string().contains("offset 7 is out of order, expected below 5"), "{error}");
}

#[test]
fn a_read_in_the_gap_after_a_segments_last_batch_does_not_scan_the_segment() {
    let disk = disk_with(&[&(0..20_000).collect::<Vec<_>>(), &[30_000]]);
    let (log, _) = open(&disk, &log_settings(), clean()).unwrap();
    let before = disk.count(OpKind::Read);
    let slice = log.read(Offset(25_000), 1, log.log_end_offset(), true).unwrap();
    assert_eq!(slice.base_offset, Offset(30_000));
    let reads = disk.count(OpKind::Read) - before;
    assert!(reads < 30, "{reads} reads");
}

#[test]
fn preallocated_space_is_not_corruption_unless_batches_follow_it() {
    let config = small().with_topic(|topic| {
        topic.preallocate = true;
        topic.segment_bytes = 3 << 20;
    });
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &config, clean()).unwrap();
    append(&mut log, &batch(0, &["v"])).unwrap();
    let (log, report) = open(&disk.crash_keep_all(), &config, unclean(Offset(0))).unwrap();
    assert_eq!((log.log_end_offset(), report.cut), (Offset(1), None));

    // Each position splits the batch's header differently between two reads.
    let (stray, used) = (placed(7, "v"), log.size_bytes() as usize);
    for at in ((1 << 20) + used - 64..).step_by(16).take(6) {
        let disk = disk.crash_keep_all();
        let mut bytes = disk.get(segment_path(0)).unwrap();
        bytes[at..at + stray.len()].copy_from_slice(&stray);
        disk.put(segment_path(0), &bytes);
        let (_, report) = open(&disk, &config, unclean(Offset(0))).unwrap();
        let kept = disk.get(&report.cut.unwrap().kept[0]).unwrap();
        assert!(kept[at - used..].starts_with(&stray), "at {at}");
    }
}

#[test]
fn a_new_replica_keeps_its_log_start_offset_before_a_gap_wider_than_a_segment() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    log.append_as_follower(&placed(1 << 33, "v"), at(0)).unwrap();
    log.close(at(0)).unwrap();
    for options in [clean(), unclean(Offset(0))] {
        let (log, _) = open(&disk.crash_drop_all(), &small(), options).unwrap();
        assert_eq!(read_all(&log, Offset(0)), [(1 << 33, "v".to_owned())]);
    }
}
