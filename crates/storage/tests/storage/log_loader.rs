//! Tests which parts of its segments a log reads at startup.

use ottla_protocol::ids::{Offset, Timestamp};
use ottla_storage::LogConfig;
use ottla_testkit::{Errno, Fault, MemDisk, OpKind};

use crate::common::*;

#[test]
fn loading_a_log_does_not_read_its_flushed_inactive_segments() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, &small(), clean()).unwrap();
    for _ in 0..3 {
        append(&mut log, &batch(0, &["v"])).unwrap();
        log.roll(at(0)).unwrap();
    }
    log.close(at(0)).unwrap();
    for options in [clean(), unclean(Offset(3))] {
        let disk = disk.crash_drop_all();
        disk.fail(Fault::on(OpKind::Read).path("*01.log").error(Errno::Io));
        let (log, _) = open(&disk, &small(), options).unwrap();
        assert_eq!(log.log_end_offset(), Offset(3), "{options:?}");
    }
}

#[test]
fn the_largest_timestamp_includes_batches_after_the_last_time_index_entry() {
    let (disk, config) = (MemDisk::with_dirs(&["/data"]), LogConfig::default());
    let (mut log, _) = open(&disk, &config, clean()).unwrap();
    append(&mut log, &batch(10, &["v"])).unwrap();
    log.close(at(0)).unwrap();
    let path = segment_path(0).replace(".log", ".timeindex");
    let stale_index = disk.get(&path).unwrap();
    let (mut log, _) = open(&disk, &config, clean()).unwrap();
    for millis in [30, 30, 20] {
        append(&mut log, &batch(millis, &["v"])).unwrap();
    }
    log.close(at(0)).unwrap();
    disk.put(&path, &stale_index);
    let (log, _) = open(&disk, &config, clean()).unwrap();
    let found = log.reader().max_timestamp().unwrap().unwrap();
    assert_eq!((found.offset, found.timestamp), (Offset(1), Timestamp(T0 + 30)));
}
