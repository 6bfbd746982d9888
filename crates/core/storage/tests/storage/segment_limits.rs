//! Edge cases of rolling and compacting segments.

use std::time::{Duration, UNIX_EPOCH};

use ottla_config::TopicSettings;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::{BatchOptions, Compression};
use ottla_storage::{
    BatchRules, CleanProgress, CleanRules, Disk, Log, LogSettings, OpenMode, validate_batch,
};
use ottla_testkit::{MemDisk, WithTopic, batch_rules};

use crate::common::*;
use crate::compaction::{finish, small_compacted, start};

fn compacted(config: &LogSettings, offsets: &[i64], value: &str) -> (Log, CleanProgress) {
    let (mut log, _) = open(&MemDisk::with_dirs(&["/data"]), config, clean()).unwrap();
    for offset in offsets {
        log.append_as_follower(&placed(*offset, value), at(0)).unwrap();
    }
    log.roll(at(0)).unwrap();
    flush(&mut log);
    let work = start(&mut log, &CleanRules::default(), None, 0).unwrap();
    let progress = finish(&mut log, work, 0);
    (log, progress)
}

#[test]
fn an_index_too_small_for_one_entry_does_not_roll_an_empty_segment() {
    let config = small().with_topic(|topic| topic.segment_index_bytes = 4);
    let (mut log, _) = open(&MemDisk::with_dirs(&["/data"]), &config, clean()).unwrap();
    let rolled = ["a", "b"].map(|value| append(&mut log, &batch(0, &[value])).unwrap().rolled);
    assert_eq!((rolled, read_all(&log, Offset(0)).len()), ([false, true], 2));
}

#[test]
fn compaction_passes_an_offset_gap_but_does_not_merge_beyond_the_range_of_an_index() {
    let far = 1 << 32;
    let (log, progress) = compacted(&small_compacted(), &[0, far], "v");
    assert_eq!(log.segment_bases().map(|base| base.0).collect::<Vec<_>>(), [0, far, far + 1]);
    assert_eq!(progress.first_dirty, Offset(far + 1));
    assert_eq!(read_all(&log, Offset(0)), [(far, "v".to_owned())]);
}

#[test]
fn batches_above_the_read_buffer_and_the_current_size_limits_are_compacted() {
    let config = small_compacted().with_topic(|topic| topic.max_message_bytes = 100);
    let (log, _) = compacted(&config, &[0, 1], &"v".repeat(300_000));
    assert_eq!(read_all(&log, Offset(0)).iter().map(|(at, _)| *at).collect::<Vec<_>>(), [1]);
}

#[test]
fn a_cleaner_offset_is_valid_only_below_the_active_segment_and_until_a_truncation_reaches_there() {
    let (mut log, progress) = compacted(&small_compacted(), &[0, 1], "v");
    append(&mut log, &batch(0, &["v"])).unwrap();
    assert!(!log.is_compacted_to(CleanProgress::from_checkpoint(Offset(3))));
    for (end, is_valid) in [(2, true), (1, false)] {
        log.truncate_to(Offset(end)).unwrap();
        append(&mut log, &batch(0, &["v"])).unwrap();
        log.roll(at(0)).unwrap();
        assert_eq!(log.is_compacted_to(progress), is_valid, "truncated to {end}");
    }
}

#[test]
fn compaction_keeps_the_modification_time_for_retention() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small_compacted(), clean()).unwrap();
    append(&mut log, &batch(0, &["old", "new"])).unwrap();
    log.roll(at(0)).unwrap();
    flush(&mut log);
    let file = || disk.open(segment_path(0).as_ref(), OpenMode::ReadWrite).unwrap();
    let written = UNIX_EPOCH + Duration::from_secs(5);
    file().set_modified(written).unwrap();
    let work = start(&mut log, &CleanRules::default(), None, 0).unwrap();
    finish(&mut log, work, 0);
    assert_eq!((read_all(&log, Offset(0)).len(), file().modified().unwrap()), (1, Some(written)));
}

#[test]
fn a_truncation_of_the_active_segment_does_not_abort_a_compaction() {
    let (mut log, _) = open(&MemDisk::with_dirs(&["/data"]), &small_compacted(), clean()).unwrap();
    append(&mut log, &batch(0, &["old", "new"])).unwrap();
    log.roll(at(0)).unwrap();
    flush(&mut log);
    let work = start(&mut log, &CleanRules::default(), None, 0).unwrap();
    append(&mut log, &batch(0, &["unreplicated"])).unwrap();
    log.truncate_to(Offset(2)).unwrap();
    assert!(!work.is_stale());
    let progress = finish(&mut log, work, 0);
    assert!(log.is_compacted_to(progress));
    assert_eq!(read_all(&log, Offset(0)), [(1, "new".to_owned())]);
}

#[test]
fn the_size_limit_applies_again_after_recompression() {
    let options = BatchOptions { compression: Compression::Gzip, ..BatchOptions::default() };
    let bytes = build(options, 0, &[&"v".repeat(5000)]);
    let errors = [None, Some(Compression::None)].map(|compression| {
        let rules = BatchRules {
            topic: &TopicSettings { max_message_bytes: 1000, ..TopicSettings::default() },
            compression,
            ..batch_rules()
        };
        validate_batch(&bytes, &rules, at(0)).err().map(|error| error.code())
    });
    assert_eq!(errors, [None, Some(ErrorCode::MessageTooLarge)]);
}

#[test]
fn retention_spares_a_running_read_and_an_empty_active_segment() {
    let config = small().with_topic(|topic| {
        topic.retention_ms = 1;
        topic.retention_bytes = 0;
    });
    let (mut log, _) = open(&MemDisk::with_dirs(&["/data"]), &config, clean()).unwrap();
    let records = placed(0, &"v".repeat(300_000));
    log.append_as_follower(&records, at(0)).unwrap();
    log.roll(at(0)).unwrap();
    let slice = log.read(Offset(0), 1, Offset(1), true).unwrap();
    log.enforce_retention(Offset(1), at(1000)).unwrap().unwrap().names.run().unwrap();
    assert!(slice.read().unwrap() == records && slice.is_intact());
    assert!(log.enforce_retention(Offset(1), at(2000)).unwrap().is_none());
}
