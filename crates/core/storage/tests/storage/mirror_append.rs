//! The log of a mirror topic: batches at their own offsets, gaps of any width, and empty batches.

use std::sync::Arc;

use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{
    BatchHeader, BatchOptions, CRC_START, Compression, EndTxnMarker, WalkLimits, batches,
    clear_producer, crc32c, placeholder,
};
use ottla_storage::inspect::LogSummary;
use ottla_storage::{
    AppendError, CleanRules, InvalidBatch, Log, LogSettings, MirrorBatches, ScrubStart,
};
use ottla_testkit::{Errno, Fault, MemDisk, OpKind, Rng, WithTopic, log_settings};

use crate::common::*;
use crate::compaction;

const FAR: i64 = 5_000_000_000;

fn disk() -> MemDisk {
    MemDisk::with_dirs(&["/data"])
}

fn open_mirror(disk: &MemDisk, config: &LogSettings) -> Log {
    let settings = config.with_topic(|topic| topic.ottla_mirror_state = Some("active".into()));
    Log::open(Arc::new(disk.clone()), DIR.into(), settings, unclean(Offset(0))).unwrap().0
}

fn options(offset: i64) -> BatchOptions {
    BatchOptions { base_offset: Offset(offset), leader_epoch: EPOCH, ..<_>::default() }
}

fn data(offset: i64) -> Vec<u8> {
    build(options(offset), 0, &["v"])
}

fn empty(offset: i64) -> Vec<u8> {
    placeholder(&BatchHeader::parse(&data(offset)).unwrap()).to_vec()
}

fn source_marker(offset: i64, millis: i64) -> Vec<u8> {
    let (producer_id, producer_epoch) = (ProducerId(7), ProducerEpoch(0));
    let marker = EndTxnMarker { committed: offset % 2 == 0, coordinator_epoch: 1 };
    let options = BatchOptions { producer_id, producer_epoch, ..options(offset) };
    marker.build(options, Timestamp(T0 + millis)).unwrap()
}

fn marker(offset: i64, millis: i64) -> Vec<u8> {
    let bytes = source_marker(offset, millis);
    let header = clear_producer(&BatchHeader::parse(&bytes).unwrap());
    [&header, &bytes[header.len()..]].concat()
}

fn validate(bytes: &[u8], end: Offset) -> Result<MirrorBatches<'_>, InvalidBatch> {
    MirrorBatches::validate(bytes, end, WalkLimits { inflated_bytes_max: 1 << 20 }, &mut (1 << 30))
}

fn mirror(log: &mut Log, batches: &[Vec<u8>]) -> Result<(), AppendError> {
    log.append_mirrored(&validate(&batches.concat(), log.log_end_offset()).unwrap(), EPOCH, at(0))
}

fn offsets(log: &Log) -> Vec<i64> {
    read_all(log, log.log_start_offset()).into_iter().map(|(offset, _)| offset).collect()
}

fn files(log: &Log, disk: &MemDisk) -> Vec<(i64, Vec<u8>)> {
    log.segment_bases().map(|base| (base.0, disk.get(segment_path(base.0)).unwrap())).collect()
}

fn stored(log: &Log, disk: &MemDisk) -> Vec<u8> {
    files(log, disk).into_iter().flat_map(|(_, bytes)| bytes).collect()
}

/// Batches from offset 0. Some follow a gap that just exceeds a segment's offset range.
fn history(rng: &mut Rng) -> Vec<Vec<u8>> {
    let (mut next, mut millis) = (0, 0);
    let batch = |_| {
        let value = "v".repeat(*rng.pick(&[1, 1, 1, 1, 100, 700]));
        let batch = build(options(next), millis, &[&value, &value]);
        let batch = if rng.chance(1, 4) { empty(next) } else { batch };
        let gaps = if rng.chance(1, 10) { [FAR, i32::MAX.into()] } else { [0, 7] };
        next = BatchHeader::parse(&batch).unwrap().next_offset().0 + rng.pick(&gaps);
        millis += rng.pick(&[0, 1, 60, -20]);
        batch
    };
    (0..40).map(batch).collect()
}

#[test]
fn segments_roll_as_for_single_batches() {
    for seed in 0..60 {
        let rng = &mut Rng::new(seed);
        let segment_index_bytes = *rng.pick(&[36, 1024]);
        let config = LogSettings {
            roll_ms: 50,
            ..small().with_topic(|topic| topic.segment_index_bytes = segment_index_bytes)
        };
        let (history, disks) = (history(rng), [disk(), disk()]);
        let [mut leader, mut follower] = disks.each_ref().map(|disk| open_mirror(disk, &config));
        mirror(&mut leader, &history).unwrap();
        for batch in &history {
            follower.append_as_follower(batch, at(0)).unwrap();
        }
        assert!(files(&leader, &disks[0]) == files(&follower, &disks[1]), "seed {seed}");
    }
}

#[test]
fn many_batches_take_few_writes_and_empty_ones_no_reads() {
    let disk = disk();
    let mut log = open_mirror(&disk, &log_settings());
    (0..100).for_each(|offset| mirror(&mut log, &[empty(offset)]).unwrap());
    assert!(disk.count(OpKind::Read) < 10);
    let before = disk.count(OpKind::Write);
    mirror(&mut log, &(100..2100).map(data).collect::<Vec<_>>()).unwrap();
    assert!(disk.count(OpKind::Write) - before < 20);
}

#[test]
fn a_kill_loses_nothing_and_a_power_failure_leaves_no_hole() {
    for seed in 0..150 {
        let rng = &mut Rng::new(seed);
        let config = small().with_topic(|topic| topic.cleanup_policy.compact = rng.chance(1, 2));
        let (history, disk) = (history(rng), disk());
        mirror(&mut open_mirror(&disk, &config), &history).unwrap();
        let killed = disk.crash_keep_all();
        assert!(stored(&open_mirror(&killed, &config), &killed) == history.concat(), "seed {seed}");

        let disk = disk.crash(seed);
        let log = open_mirror(&disk, &config);
        let end = |batch: &Vec<u8>| BatchHeader::parse(batch).unwrap().next_offset();
        let kept = &history[..history.partition_point(|batch| end(batch) <= log.log_end_offset())];
        assert!(stored(&log, &disk) == kept.concat(), "seed {seed}");
        assert_eq!(log.log_end_offset(), kept.last().map_or(Offset(0), end), "seed {seed}");
    }
}

#[test]
fn a_failed_write_after_a_wide_gap_leaves_no_segment_above_the_log_end() {
    let disk = disk();
    let mut log = open_mirror(&disk, &small());
    disk.fail(Fault::on(OpKind::Write).path(&segment_path(FAR)).error(Errno::NoSpace));
    assert!(mirror(&mut log, &[data(0), data(FAR)]).is_err());
    disk.clear_faults();
    assert_eq!(open_mirror(&disk.crash_keep_all(), &small()).log_end_offset(), Offset(1));
    mirror(&mut log, &[empty(1), data(FAR)]).unwrap();
    assert_eq!(offsets(&open_mirror(&disk.crash_keep_all(), &small())), [0, FAR]);
}

#[test]
fn a_truncation_into_a_gap_removes_the_later_batches() {
    for (end, kept) in [(1, vec![0]), (5, vec![0]), (FAR - 9, vec![0, 10]), (FAR, vec![0, 10])] {
        let disk = disk();
        let mut log = open_mirror(&disk, &small());
        mirror(&mut log, &[data(0), data(10), data(FAR)]).unwrap();
        log.truncate_to(Offset(end)).unwrap();
        mirror(&mut log, &[data(end)]).unwrap();
        let log = open_mirror(&disk.crash_keep_all(), &small());
        assert_eq!(offsets(&log), [kept, vec![end]].concat());
    }
}

#[test]
fn no_check_takes_a_wide_gap_for_corruption() {
    let disk = disk();
    mirror(&mut open_mirror(&disk, &small()), &[data(0), empty(FAR), data(FAR + 5)]).unwrap();
    let summary = LogSummary::read(&disk, DIR.as_ref(), Offset(0), None).unwrap();
    assert_eq!(summary.end, Offset(FAR + 6));
    let log = open_mirror(&disk.crash_keep_all(), &small());
    let audit = log.segment_to_copy(Offset(0)).unwrap().unwrap().audit().unwrap();
    assert_eq!(audit.missing_from, None);
    for base in log.segment_bases() {
        let ScrubStart::Ready(mut scrub) = log.begin_scrub(base) else { panic!("{base}") };
        assert_eq!(scrub.step(u64::MAX).1, None);
    }
}

#[test]
fn a_compacted_log_is_searched_cleaned_and_deleted_around_a_raised_log_start() {
    let (disk, config) = (disk(), small().with_topic(|topic| topic.cleanup_policy.compact = true));
    let mut log = open_mirror(&disk, &config);
    mirror(&mut log, &[empty(0), empty(FAR - 1)]).unwrap();
    assert_eq!(log.reader().max_timestamp().unwrap(), None);
    mirror(&mut log, &[data(FAR), data(FAR + 5), data(FAR + 7), empty(FAR + 9)]).unwrap();
    log.increase_log_start_offset(Offset(FAR + 2));
    assert_eq!(
        log.reader().offset_for_timestamp(Timestamp(0)).unwrap().unwrap().offset,
        Offset(FAR + 5)
    );
    log.roll(at(0)).unwrap();
    flush(&mut log);
    let rules = CleanRules { min_dirty_ratio: 0.0, ..<_>::default() };
    let work = compaction::start(&mut log, &rules, None, 0).unwrap();
    compaction::finish(&mut log, work, 0);
    let recovered = open_mirror(&disk.crash_keep_all(), &config);
    assert_eq!((offsets(&recovered), recovered.log_end_offset().0), (vec![FAR + 7], FAR + 10));
    log.enforce_retention(Offset(FAR + 10), at(0)).unwrap();
    assert_eq!(log.segment_bases().next(), Some(Offset(FAR - 1)));
}

#[test]
fn the_only_valid_control_batch_is_a_marker_without_a_producer() {
    let other = build(BatchOptions { control: true, ..options(0) }, 0, &["v"]);
    for bytes in [source_marker(0, 0), other, raw::empty_batch(0, 0x20)] {
        assert!(validate(&bytes, Offset(0)).is_err());
    }
    let history = [data(0), marker(1, 0), marker(2, 0)];
    assert_eq!(validate(&history.concat(), Offset(0)).unwrap().records, 1);
    let disk = disk();
    mirror(&mut open_mirror(&disk, &small()), &history).unwrap();
    let log = open_mirror(&disk.crash_keep_all(), &small());
    assert_eq!((log.producer_count(), log.log_end_offset()), (0, Offset(3)));
    assert_eq!(log.reader().aborted_transactions(Offset(0), Offset(3)).unwrap(), []);
}

#[test]
fn a_marker_expires_unless_its_timestamp_keeps_records_from_retention() {
    for (name, cleanup_delete, retention_ms, expected) in [
        ("compact", false, 1000, &[][..]),
        ("unlimited retention", true, -1, &[]),
        ("within the retention", true, 1000, &[1]),
        ("beyond the retention", true, 10, &[]),
    ] {
        let config = small().with_topic(|topic| {
            topic.cleanup_policy.compact = true;
            topic.cleanup_policy.delete = cleanup_delete;
            topic.retention_ms = retention_ms;
        });
        let disk = disk();
        let mut log = open_mirror(&disk, &config);
        mirror(&mut log, &[data(0), marker(1, 0), marker(2, 0), marker(3, 0)]).unwrap();
        log.roll(at(0)).unwrap();
        flush(&mut log);
        let rules = CleanRules { min_dirty_ratio: 0.0, delete_retention_ms: 50, ..<_>::default() };
        for (now, expected) in [(20, &[1, 2, 3][..]), (69, &[1, 2, 3]), (70, expected)] {
            let work = compaction::start(&mut log, &rules, None, now).unwrap();
            compaction::finish(&mut log, work, now);
            let bytes = stored(&log, &disk);
            let headers = batches(&bytes).map(|batch| *batch.unwrap().header());
            let markers: Vec<_> =
                headers.filter(BatchHeader::is_control).map(|it| it.base_offset.0).collect();
            assert_eq!(markers, expected, "{name} at {now}");
        }
    }
}

#[test]
fn batches_keep_all_but_their_leader_epoch_and_an_unreadable_empty_header() {
    let disk = disk();
    let mut log = open_mirror(&disk, &small());
    let history = |leader_epoch, codec| {
        let empty = clear_producer(&BatchHeader {
            partition_leader_epoch: leader_epoch,
            ..BatchHeader::parse(&raw::empty_batch(0, codec)).unwrap()
        });
        let batches = (1..).zip(Compression::ALL).map(|(n, compression)| {
            let log_append_time = (n == 2).then_some(Timestamp(5));
            let delete_horizon = (n == 3).then_some(Timestamp(T0));
            let base = BatchOptions { compression, leader_epoch, ..options(n * 10) };
            build(BatchOptions { log_append_time, delete_horizon, ..base }, 0, &["a", "b"])
        });
        [empty.to_vec()].into_iter().chain(batches).collect::<Vec<_>>()
    };
    mirror(&mut log, &history(LeaderEpoch(77), 1)).unwrap();
    assert_eq!(stored(&log, &disk), history(EPOCH, 0).concat());
}

#[test]
fn mutated_batches_are_rejected_or_survive_recovery() {
    let mut accepted = 0;
    for seed in 0..2000 {
        let rng = &mut Rng::new(seed);
        let compression = *rng.pick(&Compression::ALL);
        let compressed = build(BatchOptions { compression, ..options(9) }, 0, &["a", "b"]);
        let mut batches = [data(0), empty(4), compressed, marker(11, 0)];
        let batch = &mut batches[rng.below(4) as usize];
        for _ in 0..=rng.below(3) {
            let at = rng.below(batch.len() as u64) as usize;
            batch[at] = *rng.pick(&[0, 1, 0x10, 0x20, 0x7f, 0x80, 0xff]);
        }
        let crc = crc32c(&batch[CRC_START..]).to_be_bytes();
        batch[CRC_START - 4..CRC_START].copy_from_slice(&crc);
        if validate(&batches.concat(), Offset(0)).is_ok() {
            accepted += 1;
            let disk = disk();
            let mut log = open_mirror(&disk, &small());
            mirror(&mut log, &batches).unwrap();
            let recovered = open_mirror(&disk.crash_keep_all(), &small());
            assert_eq!(recovered.log_end_offset(), log.log_end_offset(), "seed {seed}");
            assert_eq!(recovered.producer_count(), 0, "seed {seed}");
        }
    }
    assert!((100..1900).contains(&accepted), "{accepted}");
}
