//! Tests the scrubber.

use ottla_protocol::ids::Offset;
use ottla_runtime::Runtime;
use ottla_testkit::{Fault, MemDisk, OpKind};

use super::{Fixture, SEGMENT, formatted_disk};
use crate::log::tasks::Task;
use crate::log::{DirectoryWork, LogJob};
use crate::observability::health::NodeCause;

const RATE: &str = "ottla.log.scrub.bytes.per.second";
const CHECKPOINT: &str = "/data/ottla-corrupt-batch-checkpoint";

/// The size of the fixture's batches, each with one record.
const BATCH: usize = 73;

/// Starts a log manager whose first pass is due at once, and appends `batches`.
fn start(disk: &MemDisk, settings: &[(&str, &str)], batches: usize) -> Fixture {
    let fixture = Fixture::start(disk, &[settings, &[("log.initial.task.delay.ms", "0")]].concat());
    (0..batches).for_each(|_| fixture.append());
    fixture
}

fn flip(disk: &MemDisk, position: usize, bits: u8) {
    let mut bytes = disk.get(SEGMENT).unwrap();
    bytes[position] ^= bits;
    disk.put(SEGMENT, &bytes);
}

impl Fixture {
    /// Lets time pass in ticks of 100 ms, starting with a health check. Returns the number of steps.
    fn scrub_for(&self, millis: i64) -> usize {
        self.logs.submit_all(DirectoryWork::Scrub);
        let jobs = (0..millis / 100).flat_map(|_| self.jobs_after(100));
        let steps = jobs.filter_map(|job| match job {
            LogJob::Task(task) if matches!(task.0, Task::Directory(_, DirectoryWork::Scrub)) => {
                Some(task)
            }
            _ => None,
        });
        steps.map(|task| self.logs.run_task(task)).count()
    }

    fn corruption(&self) -> Option<String> {
        self.logs.ctx.health.message(NodeCause::CorruptBatch, "orders-0")
    }
}

#[test]
fn a_pass_keeps_the_rate_limit_and_then_waits_for_the_interval() {
    let settings = [(RATE, "10000"), ("ottla.log.scrub.interval.ms", "60000")];
    let fixture = start(&formatted_disk(), &settings, 1000);
    fixture.scrub_for(3000);
    let status = fixture.logs.scrubber.status();
    assert!((20_000..35_000).contains(&status.bytes) && status.last_pass.is_none(), "{status:?}");
    fixture.scrub_for(10_000);
    let status = fixture.logs.scrubber.status();
    assert_eq!((status.bytes, status.corrupt_batches), (1000 * BATCH as u64, 0));
    assert!(status.last_pass.is_some());
    assert_eq!(fixture.scrub_for(60_000), 0, "an idle scrubber runs no job");
    fixture.scrub_for(10_000);
    assert_eq!(fixture.logs.scrubber.status().bytes, 2 * status.bytes);
}

#[test]
fn a_rate_of_zero_disables_the_scrub() {
    let fixture = start(&formatted_disk(), &[(RATE, "0")], 3);
    fixture.scrub_for(10_000);
    assert_eq!(fixture.scrub_for(10_000), 0);
    assert_eq!(fixture.logs.scrubber.status(), Default::default());
}

#[test]
fn every_kind_of_corruption_is_located_and_resolves_when_repaired() {
    for (name, byte, bits, last) in [
        ("a value", 70, 1, 2),
        ("the checksum", 18, 1, 2),
        ("a lower base offset", 7, 2, 2),
        ("a base offset of a later batch", 7, 4, 2),
        ("a base offset beyond the log", 2, 1, 2),
        ("a slightly wrong length", 11, 2, 9),
        ("a huge length", 8, 64, 9),
        ("the magic byte", 16, 64, 9),
    ] {
        let disk = formatted_disk();
        let fixture = start(&disk, &[], 10);
        flip(&disk, 2 * BATCH + byte, bits);
        fixture.scrub_for(10_000);
        let message = fixture.corruption().unwrap_or_default();
        let want = format!("in {SEGMENT} at position 146, which affects offsets 2 to {last}:");
        assert!(message.contains(&want), "{name}: {message}");
        assert!(message.contains("DISASTER-RECOVERY.md#corrupt-log"), "{name}: {message}");
        assert_eq!(fixture.logs.scrubber.status().corrupt_batches, 1, "{name}");
        fixture.scrub_for(10_000);
        assert_eq!(fixture.corruption(), Some(message), "{name}");

        flip(&disk, 2 * BATCH + byte, bits);
        fixture.scrub_for(10_000);
        assert_eq!((fixture.corruption(), disk.get(CHECKPOINT)), (None, None), "{name}");
    }
}

#[test]
fn an_issue_survives_a_restart_and_ends_with_its_records() {
    let disk = formatted_disk();
    let fixture = start(&disk, &[], 200);
    flip(&disk, 70, 1);
    flip(&disk, 5 * BATCH + 70, 1);
    fixture.scrub_for(10_000);
    assert_eq!(fixture.logs.scrubber.status().corrupt_batches, 2);
    fixture.logs.close_logs(fixture.deps.runtime.now());
    fixture.logs.close_directories();

    let fixture = start(&disk.crash_drop_all(), &[(RATE, "0")], 0);
    for (log_start, want) in [(0, Some("0 to 0")), (1, Some("5 to 5")), (6, None)] {
        let delete =
            |log: &mut ottla_storage::Log, _| Ok(log.increase_log_start_offset(Offset(log_start)));
        fixture.partition.update_log(delete).unwrap();
        fixture.scrub_for(10_000);
        let message = fixture.corruption();
        assert_eq!(message.is_some(), want.is_some(), "{log_start}: {message:?}");
        assert!(message.unwrap_or_default().contains(want.unwrap_or_default()), "{log_start}");
    }
}

#[test]
fn changes_during_a_pass_raise_no_issue() {
    let truncate = |fixture: &Fixture| {
        fixture.partition.update_log(|log, _| log.truncate_to(Offset(100))).unwrap();
    };
    let expire = |fixture: &Fixture| {
        fixture.logs.run_all(DirectoryWork::Retention);
        assert_eq!(fixture.partition.offsets(None).unwrap().log_start, Offset(1000));
    };
    let delete = |fixture: &Fixture| {
        let name = &fixture.partition.name;
        fixture.deps.partitions.remove(name.topic_id, name.index);
    };
    type Change = fn(&Fixture);
    let changes: [(&str, Change); 3] =
        [("truncation", truncate), ("retention", expire), ("deletion", delete)];
    for (name, change) in changes {
        let disk = formatted_disk();
        let fixture =
            start(&disk, &[(RATE, "10000"), ("log.retention.ms", "500"), super::UNSYNCED], 1000);
        // The change removes this batch before the pass reaches it.
        flip(&disk, 900 * BATCH + 70, 1);
        fixture.scrub_for(1000);
        assert!(fixture.logs.scrubber.status().bytes > 0, "{name}");
        change(&fixture);
        fixture.scrub_for(20_000);
        assert_eq!(fixture.logs.ctx.health.all(), [], "{name}");
        assert!(fixture.logs.scrubber.status().last_pass.is_some(), "{name}");
    }
}

#[test]
fn a_read_error_is_reported_and_a_skipped_log_leaves_the_pass_incomplete() {
    let disk = formatted_disk();
    let fixture = start(&disk, &[("ottla.log.scrub.interval.ms", "0")], 3);
    disk.fail(Fault::on(OpKind::Open).path(SEGMENT).times(u64::MAX));
    fixture.scrub_for(10_000);
    assert_eq!((fixture.corruption(), fixture.logs.scrubber.status().last_pass), (None, None));

    disk.clear_faults();
    disk.fail(Fault::on(OpKind::Read).path(SEGMENT).times(u64::MAX));
    fixture.scrub_for(10_000);
    assert!(fixture.corruption().unwrap().contains("offsets 0 to 2: failed to read it"));
    assert!(fixture.partition.directory().offline().is_none());

    disk.clear_faults();
    fixture.scrub_for(10_000);
    assert_eq!(fixture.corruption(), None);
}
