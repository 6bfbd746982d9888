//! The reads of consumers, which omit empty batches.

use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::{
    BatchBuilder, BatchHeader, BatchOptions, Compression, batches, placeholder,
};
use ottla_storage::{Log, LogSettings, LogSlice, ReadError, StorageError};
use ottla_testkit::{MemDisk, OpKind, Rng, WithTopic, log_settings};

use crate::common::*;
use crate::compaction::{append_marker, small_compacted};

fn empty(offset: i64) -> Vec<u8> {
    placeholder(&BatchHeader::parse(&placed(offset, "")).unwrap()).to_vec()
}

/// Appends a batch for each character: `-` is an empty one, and `|` rolls the segment instead.
fn extend(log: &mut Log, layout: &str) {
    for kind in layout.chars() {
        let offset = log.log_end_offset().0;
        match kind {
            '|' => log.roll(at(0)).unwrap(),
            '-' => drop(log.append_as_follower(&empty(offset), at(0)).unwrap()),
            _ => drop(log.append_as_follower(&placed(offset, "v"), at(0)).unwrap()),
        }
    }
}

fn new_log(config: &LogSettings, layout: &str) -> (MemDisk, Log) {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, config, clean()).unwrap();
    extend(&mut log, layout);
    (disk, log)
}

fn restart(disk: &MemDisk, mut log: Log, config: &LogSettings) -> Log {
    log.close(at(0)).unwrap();
    open(disk, config, clean()).unwrap().0
}

/// Returns the offset of each whole batch, and whether it has records.
fn contents(slice: &LogSlice) -> Vec<(i64, bool)> {
    let bytes = slice.read().unwrap();
    let intact = batches(&bytes).map(Result::unwrap).inspect(|it| it.verify_crc().unwrap());
    intact.map(|it| (it.header().base_offset.0, it.header().records_count > 0)).collect()
}

fn offsets(log: &Log, from: i64, max_bytes: u32, bound: i64) -> Vec<i64> {
    let slice = log.reader().read_for_consumer(Offset(from), max_bytes, Offset(bound), true);
    contents(&slice.unwrap()).into_iter().map(|(offset, _)| offset).collect()
}

#[test]
fn a_consumer_gets_an_empty_batch_only_as_the_last_one() {
    for (name, layout, max_bytes, bound, expected) in [
        ("leading", "--rr", 1000, 9, &[2, 3][..]),
        ("other segments", "-|--|-r", 1000, 9, &[4]),
        ("above the size limit", "-|rr", 1, 9, &[1]),
        ("between records", "r--r-r", 1000, 9, &[0, 3, 5]),
        ("trailing", "r---|r", 1000, 9, &[0, 3]),
        ("log end", "--|-", 1000, 9, &[2]),
        ("bound", "--|r", 1000, 2, &[1]),
    ] {
        let (disk, log) = new_log(&small_compacted(), layout);
        assert_eq!(offsets(&log, 0, max_bytes, bound), expected, "{name}");
        let log = restart(&disk, log, &small_compacted());
        assert_eq!(offsets(&log, 0, max_bytes, bound), expected, "{name} after a restart");
    }
}

#[test]
fn a_batch_is_skipped_if_compaction_has_removed_its_records_from_the_fetch_offset_on() {
    for (compression, rest) in Compression::ALL.into_iter().zip(["r", "|r", "-|r", "r", "|r"]) {
        let mut batch =
            BatchBuilder::new(BatchOptions { compression, leader_epoch: EPOCH, ..<_>::default() });
        for _ in 0..2 {
            batch.append(Timestamp(T0), None, Some(b"v")).unwrap();
        }
        batch.set_last_offset(Offset(4)).unwrap();
        let (_, mut log) = new_log(&small(), "");
        log.append_as_follower(&batch.build().unwrap(), at(0)).unwrap();
        extend(&mut log, rest);
        let last = log.log_end_offset().0 - 1;
        let found = [(1, 9), (2, 9), (2, 5)].map(|(from, bound)| offsets(&log, from, 1, bound));
        assert_eq!(found, [[0], [last], [0]], "{compression:?}");
    }
}

#[test]
fn leading_empty_batches_are_skipped_under_any_cleanup_policy() {
    let (disk, log) = new_log(&small(), "-|--r--r|r");
    assert_eq!(offsets(&restart(&disk, log, &small()), 0, 1000, 9), [3, 6]);
}

#[test]
fn a_consumer_gets_every_record_across_rolls_truncations_and_restarts() {
    for seed in 0..60 {
        let (rng, config) = (&mut Rng::new(seed), small_compacted());
        let (disk, mut log) = new_log(&config, "r");
        for step in 0..60 {
            match rng.below(12) {
                0 => log = restart(&disk, log, &config),
                1 => log.truncate_to(Offset(rng.between(1, 60) as i64)).unwrap(),
                2 => drop(append(&mut log, &batch(0, &[&"v".repeat(rng.below(200) as usize)]))),
                _ => extend(&mut log, rng.pick::<&str>(&["r", "rrr", "-", "---", "r-r|"])),
            }
            let end = log.log_end_offset().0 as u64;
            let (from, bound) = (rng.below(end) as i64, rng.between(end / 2, end) as i64);
            let stored =
                |offset| contents(&log.read(Offset(offset), 1, Offset(bound), true).unwrap())[0];
            let expected: Vec<_> = (from..bound).map(stored).filter(|it| it.1).collect();
            let (mut next, mut found) = (from, Vec::new());
            while next < bound {
                let (from, max_bytes) = (Offset(next), rng.below(900) as u32);
                let slice = log.reader().read_for_consumer(from, max_bytes, Offset(bound), true);
                let sent = contents(&slice.unwrap());
                let (last, others) = sent.split_last().unwrap();
                let is_valid = others.iter().all(|it| it.1) && (sent[0].1 || last.0 + 1 == bound);
                assert!(is_valid, "seed {seed}, step {step}: {sent:?} below {bound}");
                next = last.0 + 1;
                found.extend(sent.into_iter().filter(|it| it.1));
            }
            assert_eq!(found, expected, "seed {seed}, step {step}");
        }
    }
}

#[test]
fn any_range_of_a_slice_with_omitted_batches_can_be_loaded_and_read() {
    let config = log_settings().with_topic(|topic| topic.cleanup_policy.compact = true);
    let (disk, log) = new_log(&config, &"r---rr-".repeat(200));
    let slice = log.reader().read_for_consumer(Offset(7), u32::MAX, Offset(1400), true).unwrap();
    assert_eq!(slice.len + slice.trimmed_bytes(), 199 * (3 * 70 + 4 * 61));
    let (whole, rng) = (slice.read().unwrap(), &mut Rng::new(1));
    for _ in 0..200 {
        let start = rng.below(whole.len() as u64);
        let mut buf = vec![0; rng.between(1, whole.len() as u64 - start) as usize];
        disk.evict("*.log");
        slice.file.fetch(slice.position + start, buf.len() as u64).unwrap();
        assert_eq!(slice.file.read_cached(&mut buf, slice.position + start).unwrap(), buf.len());
        assert!(buf == whole[start as usize..][..buf.len()], "{} bytes at {start}", buf.len());
    }
}

#[test]
fn only_the_first_read_of_a_reopened_compacted_log_pays_for_the_search() {
    for (cleanup_compact, is_reopened, pays) in
        [(false, true, false), (true, false, false), (true, true, true)]
    {
        let config =
            log_settings().with_topic(|topic| topic.cleanup_policy.compact = cleanup_compact);
        let (disk, mut log) = new_log(&config, &"r".repeat(500));
        if is_reopened {
            log = restart(&disk, log, &config);
        }
        let count_reads = |read: &dyn Fn() -> Result<LogSlice, ReadError>| {
            let before = disk.count(OpKind::Read);
            assert!(read().unwrap().file.len().unwrap() > 0);
            disk.count(OpKind::Read) - before
        };
        let (from, end) = (Offset(0), Offset(500));
        let plain = || log.reader().read_trimmed(from, u32::MAX, end, true);
        let consumer = || log.reader().read_for_consumer(from, u32::MAX, end, true);
        count_reads(&plain);
        let [usual, first, second] =
            [count_reads(&plain), count_reads(&consumer), count_reads(&consumer)];
        assert_eq!((first > usual, second), (pays, usual), "{cleanup_compact} {is_reopened}");
    }
}

#[test]
fn a_long_run_of_uncached_empty_batches_takes_few_loads() {
    let config = log_settings().with_topic(|topic| topic.cleanup_policy.compact = true);
    let (disk, log) = new_log(&config, &format!("{}r", "-".repeat(20_000)));
    let log = restart(&disk, log, &config);
    disk.evict("*.log");
    let mut loads = 0;
    let slice = loop {
        match log.cached_reader().read_for_consumer(Offset(0), 1, Offset(20_001), true) {
            Err(ReadError::Storage(StorageError::Cold(cold))) => {
                assert!(cold.fetch().unwrap().is_none())
            }
            result => break result.unwrap(),
        }
        loads += 1;
        assert!(loads < 8);
    };
    assert_eq!(contents(&slice), [(20_000, true)]);
}

#[test]
fn the_aborted_transactions_are_those_of_the_segment_that_is_sent() {
    let (_, mut log) = new_log(&small_compacted(), "-|");
    let options = BatchOptions { transactional: true, ..idempotent(1, 0, 0) };
    append(&mut log, &build(options, 0, &["aborted"])).unwrap();
    append_marker(&mut log, 1, false, 0);
    let slice = log.reader().read_for_consumer(Offset(0), 1, Offset(3), true).unwrap();
    let aborted = log.reader().aborted_in(&slice, Offset(3)).unwrap();
    assert_eq!((contents(&slice), aborted[0].first_offset), (vec![(1, true)], Offset(1)));
}
