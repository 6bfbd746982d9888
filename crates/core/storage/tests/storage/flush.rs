//! When a log needs a flush, and what a flush or a graceful shutdown writes.

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::{Log, LogSettings};
use ottla_testkit::{MemDisk, WithTopic, log_settings};

use crate::common::*;

fn flushed_log(config: &LogSettings) -> (MemDisk, Log) {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, _) = open(&disk, config, clean()).unwrap();
    append(&mut log, &batch(0, &["v"])).unwrap();
    flush(&mut log);
    (disk, log)
}

/// A log with one record, loaded after a graceful shutdown.
fn restarted_log() -> (MemDisk, Log) {
    let (disk, mut log) = flushed_log(&small());
    log.close(at(0)).unwrap();
    let (log, _) = open(&disk, &small(), clean()).unwrap();
    (disk, log)
}

#[test]
fn a_flush_is_due_at_flush_messages_or_flush_ms() {
    for (records, now_ms, is_due) in [(0, 100, false), (2, 99, false), (3, 0, true), (1, 100, true)]
    {
        let (_, mut log) = flushed_log(&small().with_topic(|topic| {
            topic.flush_messages = 3;
            topic.flush_ms = 100;
        }));
        for _ in 0..records {
            append(&mut log, &batch(0, &["v"])).unwrap();
        }
        assert_eq!(log.needs_flush(at(now_ms)), is_due, "{records} records after {now_ms} ms");
    }
}

#[test]
fn a_flush_does_not_rewrite_an_unchanged_leader_epoch_checkpoint() {
    let (disk, mut log) = flushed_log(&small());
    let mutations = disk.mutations();
    flush(&mut log);
    assert_eq!(disk.mutations(), mutations);
}

#[test]
fn a_graceful_shutdown_checkpoints_a_leader_epoch_without_records() {
    let (disk, mut log) = restarted_log();
    log.assign_epoch_start(LeaderEpoch(9));
    log.close(at(0)).unwrap();
    let checkpoint = disk.crash_drop_all().get(format!("{DIR}/leader-epoch-checkpoint"));
    assert_eq!(checkpoint.unwrap(), b"0\n2\n3 0\n9 1\n");
}

#[test]
fn a_graceful_shutdown_does_not_flush_a_log_that_was_only_read() {
    let (_, mut log) = restarted_log();
    assert_eq!(read_all(&log, Offset(0)).len(), 1);
    assert!(log.shared_close().unwrap().is_none());
}

#[test]
fn a_truncation_keeps_the_recent_batches_from_before_the_snapshot_of_a_flush() {
    let (_, mut log) = flushed_log(&LogSettings { snapshot_bytes: 300, ..small() });
    let send = |log: &mut Log, sequence| append(log, &build(idempotent(7, 0, sequence), 0, &["v"]));
    for sequence in 0..8 {
        send(&mut log, sequence).unwrap();
        if sequence == 5 {
            flush(&mut log);
        }
    }
    log.truncate_to(Offset(8)).unwrap();
    send(&mut log, 1).unwrap_err();
    for sequence in 2..8 {
        let retry = send(&mut log, sequence).unwrap();
        assert_eq!((retry.base_offset.0, retry.duplicate), (i64::from(sequence) + 1, sequence < 7));
    }
}

#[test]
fn snapshots_of_many_producers_cost_a_fraction_of_the_appends_and_bound_recovery() {
    const PRODUCERS: i64 = 400;
    const SNAPSHOT_BYTES: u64 = PRODUCERS as u64 * 5 * 46;
    let config = LogSettings { snapshot_bytes: 64, ..log_settings() };
    for (value_bytes, batches_per_flush) in [(1, 100), (4000, 2)] {
        let (disk, mut log) = flushed_log(&config);
        let value = "x".repeat(value_bytes);
        let batch_of = |n: i64| {
            let sequence = i32::try_from(n / PRODUCERS).unwrap();
            build(idempotent(n % PRODUCERS, 0, sequence), 0, &[&value])
        };
        let mut sent = 0;
        let mut send = |log: &mut Log, count| {
            for n in sent..sent + count {
                append(log, &batch_of(n)).unwrap();
            }
            sent += count;
            log.sync(at(0)).unwrap();
            log.checkpointed(log.flushed_offset());
        };
        log.checkpointed(log.flushed_offset());
        send(&mut log, 5 * PRODUCERS);
        let has_snapshot = |log: &Log| {
            disk.get(format!("{DIR}/{:020}.snapshot", log.log_end_offset().0)).is_some()
        };
        let flushes = (0..110).filter(|_| {
            send(&mut log, batches_per_flush);
            has_snapshot(&log)
        });
        let snapshots = flushes.count() as u64;
        // One snapshot per 2,000 small batches, or per four times its size.
        assert_eq!(
            snapshots,
            if value_bytes == 1 { 5 } else { 2 },
            "values of {value_bytes} bytes"
        );

        let recovery_point = log.flushed_offset();
        let (mut log, report) =
            open(&disk.crash_drop_all(), &config, unclean(recovery_point)).unwrap();
        assert!(report.scanned_bytes <= 4 * SNAPSHOT_BYTES, "{report:?}");
        for n in sent - 5 * PRODUCERS..sent {
            let retry = append(&mut log, &batch_of(n)).unwrap();
            assert_eq!((retry.base_offset.0, retry.duplicate), (n + 1, true));
        }
    }
}
