//! Reads that end at a batch boundary.

use std::io::IoSlice;
use std::path::Path;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::entries;
use ottla_storage::{Disk, Log, LogSlice, OpenMode};
use ottla_testkit::{MemDisk, OpKind, Rng, WithTopic, log_settings};

use crate::common::*;

/// The size of a batch in [`even_log`].
const BATCH_BYTES: u32 = 70;

/// Returns a log with an index entry for each batch but the first.
fn even_log(batches: usize) -> (MemDisk, Log) {
    let disk = MemDisk::with_dirs(&["/data"]);
    let config = log_settings().with_topic(|topic| {
        topic.index_interval_bytes = 1;
        topic.segment_index_bytes = 1 << 16;
    });
    let (mut log, _) = open(&disk, &config, clean()).unwrap();
    for _ in 0..batches {
        append(&mut log, &batch(0, &["v"])).unwrap();
    }
    (disk, log)
}

fn read(log: &Log, from: i64, max_bytes: u32) -> LogSlice {
    log.reader().read_trimmed(Offset(from), max_bytes, log.log_end_offset(), true).unwrap()
}

fn overwrite(disk: &MemDisk, path: &str, position: u32, bytes: &[u8]) {
    let file = disk.open(Path::new(path), OpenMode::ReadWrite).unwrap();
    file.write_at(&[IoSlice::new(bytes)], position.into()).unwrap();
}

#[test]
fn trimming_removes_only_the_incomplete_batch_across_rolls_and_truncations() {
    for index_interval_bytes in [1, 500, 1 << 20] {
        let mut rng = Rng::new(index_interval_bytes.into());
        let config = small().with_topic(|topic| {
            topic.segment_bytes = 10_000;
            topic.index_interval_bytes = index_interval_bytes;
        });
        let (mut log, _) = open(&MemDisk::with_dirs(&["/data"]), &config, clean()).unwrap();
        for step in 0..400 {
            let back = |log: &Log, by: u64| Offset((log.log_end_offset().0 - by as i64).max(0));
            if rng.below(40) == 0 {
                log.truncate_to(back(&log, rng.below(60))).unwrap();
            }
            let value = "v".repeat(rng.below(100) as usize);
            append(&mut log, &batch(step, &[&value, "v"])).unwrap();
            let (from, bound) = (back(&log, rng.below(80)), back(&log, rng.below(6)));
            let (max_bytes, is_first) = (rng.below(1500) as u32, rng.below(2) == 0);
            let full = log.read(from, max_bytes, bound, is_first).unwrap();
            let slice = log.reader().read_trimmed(from, max_bytes, bound, is_first).unwrap();
            let whole = entries(&full.read().unwrap()).map(|it| it.unwrap().len() as u32).sum();
            let len = if full.first_batch_incomplete { full.len } else { whole };
            assert_eq!(
                (
                    slice.position,
                    slice.len,
                    slice.trimmed_bytes(),
                    slice.is_last,
                    slice.continues()
                ),
                (full.position, len, full.len - len, full.is_last, full.continues()),
                "interval {index_interval_bytes}, step {step}"
            );
        }
    }
}

#[test]
fn a_slice_stays_untrimmed_if_its_boundary_is_uncached_or_corrupt() {
    let (segment, index) = (segment_path(0), segment_path(0).replace(".log", ".index"));
    for case in ["uncached log", "uncached index", "corrupt header", "stale index"] {
        let (disk, log) = even_log(50);
        assert_eq!(read(&log, 0, 100).len, BATCH_BYTES);
        match case {
            "uncached log" => disk.evict(&segment),
            "uncached index" => disk.evict(&index),
            "corrupt header" => overwrite(&disk, &segment, BATCH_BYTES, &[0xff; 20]),
            _ => overwrite(&disk, &index, 0, &2_u32.to_be_bytes()),
        }
        let slice = read(&log, 0, 100);
        assert_eq!((slice.len, slice.trimmed_bytes()), (100, 0), "{case}");
    }
}

#[test]
fn a_sequential_reader_finds_its_next_batch_without_the_index() {
    let (disk, log) = even_log(50);
    read(&log, 10, 100);
    disk.evict("*.index");
    let next = |from| log.cached_reader().read(Offset(from), 1, Offset(50), true);
    assert_eq!(next(11).unwrap().position, u64::from(11 * BATCH_BYTES));
    assert!(next(12).is_err(), "any other read needs the index");
}

#[test]
fn a_truncation_discards_the_end_of_the_latest_read() {
    let (disk, mut log) = even_log(50);
    let old_end = read(&log, 0, 5 * BATCH_BYTES + 1).len;
    log.truncate_to(Offset(1)).unwrap();
    for _ in 0..30 {
        append(&mut log, &batch(0, &[&"v".repeat(1000)])).unwrap();
    }
    // The position is now inside a record's value, which may look like the old batch.
    overwrite(&disk, &segment_path(0), old_end, &placed(5, "v"));
    assert!(read(&log, 5, 1).position > 4000);
}

#[test]
fn a_search_in_a_large_index_takes_few_reads() {
    let (disk, log) = even_log(1100);
    for from in (0..1100).step_by(7) {
        let before = disk.count(OpKind::Read);
        assert_eq!(read(&log, from.into(), 1).position, u64::from(from * BATCH_BYTES));
        let reads = disk.count(OpKind::Read) - before;
        assert!(reads <= 5, "{reads} reads at {from}");
    }
}
