//! The background verification of stored batches.

use ottla_protocol::ids::Offset;
use ottla_storage::{Log, Recheck, ScrubStart, SegmentScrub};
use ottla_testkit::MemDisk;

use crate::common::*;

/// A log with offsets 0 to 4 in its first segment, and an empty active segment. `third` replaces
/// the batch at offset 2 on the disk.
fn log_with(third: &[u8]) -> Log {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    let mut batches = [0, 1, 2, 3, 4].map(|offset| placed(offset, "v"));
    log.append_as_follower(&batches.concat(), at(0)).unwrap();
    log.roll(at(0)).unwrap();
    batches[2].copy_from_slice(third);
    disk.put(segment_path(0), &batches.concat());
    log
}

fn begin(log: &Log) -> SegmentScrub {
    let ScrubStart::Ready(scrub) = log.begin_scrub(Offset(0)) else { panic!("no segment at 0") };
    scrub
}

#[test]
fn verification_starts_only_at_the_base_offset_of_a_segment_with_batches() {
    let log = log_with(&placed(2, "v"));
    assert_eq!(begin(&log).step(u64::MAX), (log.size_bytes(), None));
    for base in [1, 5, 6] {
        assert!(matches!(log.begin_scrub(Offset(base)), ScrubStart::Gone), "offset {base}");
    }
}

#[test]
fn verification_stops_at_a_crc_mismatch_and_counts_each_batch_once() {
    let mut third = placed(2, "v");
    third[30] ^= 1;
    let (mut scrub, size) = (begin(&log_with(&third)), third.len() as u64);
    assert_eq!(scrub.step(1), (size, None));
    let (bytes, corrupt) = scrub.step(u64::MAX);
    assert_eq!((bytes, corrupt.unwrap().location.first_offset), (2 * size, Offset(2)));
    assert_eq!(scrub.step(u64::MAX), (2 * size, None));
    assert!(scrub.is_finished());
}

#[test]
fn verification_reports_the_batch_with_a_corrupt_base_offset_and_no_adjacent_batch() {
    for base in [1, 3, 9] {
        let mut scrub = begin(&log_with(&placed(base, "v")));
        assert_eq!(scrub.step(1).1, None, "base offset {base}");
        let corrupt = scrub.step(u64::MAX).1.unwrap();
        let affected = (corrupt.location.first_offset, corrupt.last_offset);
        assert_eq!(affected, (Offset(2), Offset(2)), "base offset {base}");
        assert_eq!(scrub.step(u64::MAX).1, None, "base offset {base}");
    }
}

#[test]
fn a_recheck_confirms_corruption_only_in_an_unchanged_log() {
    let mut third = placed(2, "v");
    third[30] ^= 1;
    let mut log = log_with(&third);
    let corrupt = begin(&log).step(u64::MAX).1.unwrap();
    let location = corrupt.location;
    assert_eq!(begin(&log).recheck(location), Recheck::Corrupt(corrupt));

    let repaired = log_with(&placed(2, "v"));
    assert_eq!(begin(&repaired).recheck(location), Recheck::Gone);

    let before_truncation = begin(&log);
    log.truncate_to(Offset(1)).unwrap();
    assert_eq!(before_truncation.recheck(location), Recheck::Unknown);
}
