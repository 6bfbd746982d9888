//! Tests local retention, checkpoints and moves of a tiered log. The tests set the highest remote offset.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_metadata::Image;
use ottla_protocol::ids::{BrokerId, Offset};
use ottla_protocol::messages::{ConfigRecord, PartitionRecord, TopicRecord};
use ottla_protocol::{MetadataRecord, Uuid};
use ottla_runtime::Runtime;
use ottla_storage::dirs::{FormatParams, format_dirs};
use ottla_testkit::MemDisk;

use super::Fixture;
use crate::log::{DirectoryWork, LogJob};
use ottla_fixtures::fake::{CLUSTER_ID, DIR, DIR_ID, LOCAL, TOPIC_ID, image, topic};

pub(super) const MORE: &str = "/more";
pub(super) const MORE_ID: Uuid = Uuid([5; 16]);
pub(super) const SETTINGS: [(&str, &str); 2] =
    [("log.dirs", "/data,/more"), ("ottla.remote.storage.url", "file:///remote")];

/// An image with one tiered partition, which is assigned to `directory`.
pub(super) fn tiered_image(directory: Uuid) -> Arc<Image> {
    let created =
        TopicRecord { name: "orders".into(), topic_id: TOPIC_ID, ..TopicRecord::default() };
    let partition = PartitionRecord {
        topic_id: TOPIC_ID,
        partition_id: 0,
        replicas: vec![LOCAL],
        isr: vec![LOCAL],
        leader: LOCAL,
        leader_epoch: 0,
        partition_epoch: 0,
        directories: vec![directory],
        ..PartitionRecord::default()
    };
    let setting = |name: &str, value: &str| -> MetadataRecord {
        let record = ConfigRecord {
            resource_type: 2,
            resource_name: "orders".into(),
            name: name.into(),
            value: Some(value.into()),
            ..ConfigRecord::default()
        };
        record.into()
    };
    let settings =
        [setting("remote.storage.enable", "true"), setting("local.retention.ms", "5000")];
    let records: [MetadataRecord; 2] = [created.into(), partition.into()];
    image(records.into_iter().chain(settings))
}

pub(super) fn start(disk: &MemDisk, directory: Uuid) -> Fixture {
    Fixture::start_in(disk, &SETTINGS, tiered_image(directory), &[DIR, MORE])
}

pub(super) fn formatted_disk() -> MemDisk {
    let disk = MemDisk::with_dirs(&[DIR, MORE]);
    let params = FormatParams {
        cluster_id: CLUSTER_ID,
        node_id: BrokerId(LOCAL),
        dirs: &[(PathBuf::from(DIR), DIR_ID), (PathBuf::from(MORE), MORE_ID)],
        metadata: None,
        ignore_formatted: false,
    };
    format_dirs(&disk, &params).unwrap();
    disk
}

fn start_empty() -> (MemDisk, Fixture) {
    let disk = formatted_disk();
    let fixture = start(&disk, DIR_ID);
    (disk, fixture)
}

/// Runs the jobs of the next second.
pub(super) fn run_jobs(fixture: &Fixture) {
    for job in (0..20).flat_map(|_| fixture.jobs_after(50)) {
        match job {
            LogJob::Flush(partition) => fixture.logs.flusher.flush(&partition),
            LogJob::Task(task) => fixture.logs.run_task(task),
            _ => {}
        }
    }
}

/// Appends a record, and has local retention delete it as if it were copied.
pub(super) fn append_remote(fixture: &Fixture) {
    fixture.append();
    fixture.deps.runtime.advance(6000);
    let copied = fixture.partition.update_log(|log, offsets| {
        log.set_highest_remote_offset(offsets.log_end.plus(-1));
        Ok(())
    });
    copied.unwrap();
    fixture.logs.retention.request(&fixture.partition);
    run_jobs(fixture);
}

/// Returns the log start offset, the local log start offset and the log end offset.
pub(super) fn offsets(fixture: &Fixture) -> [Offset; 3] {
    let read = fixture.partition.with_replica(|log, offsets| {
        [offsets.log_start, log.local_log_start_offset(), offsets.log_end]
    });
    read.unwrap()
}

#[test]
fn local_retention_gets_its_own_flush_and_keeps_the_log_start_checkpointed() {
    let (disk, fixture) = start_empty();
    append_remote(&fixture);
    assert_eq!(offsets(&fixture), [0, 1, 1].map(Offset));
    fixture.logs.run_all(DirectoryWork::RecoveryPoints);
    assert!(
        disk.get("/data/log-start-offset-checkpoint").unwrap().starts_with(b"0\n2\norders 0 0\n")
    );
    assert_eq!(offsets(&start(&disk.crash_drop_all(), DIR_ID)), [0, 1, 1].map(Offset));
}

#[test]
fn outdated_leader_epochs_do_not_turn_deleted_records_into_remote_ones() {
    let (disk, fixture) = start_empty();
    append_remote(&fixture);
    fixture.logs.run_all(DirectoryWork::RecoveryPoints);
    let epochs = "/data/orders-0/leader-epoch-checkpoint";
    let older = disk.get(epochs).unwrap();
    fixture.append();
    let deleted = fixture.partition.update_log(|log, offsets| {
        log.increase_log_start_offset(offsets.log_end);
        Ok(())
    });
    deleted.unwrap();
    fixture.deps.runtime.advance(6000);
    fixture.logs.retention.request(&fixture.partition);
    run_jobs(&fixture);
    assert_eq!(offsets(&fixture), [2, 2, 2].map(Offset));
    let disk = disk.crash_keep_all();
    disk.put(epochs, &older);
    assert_eq!(offsets(&start(&disk, DIR_ID)), [2, 2, 2].map(Offset));
}

#[test]
fn a_checkpointed_log_start_needs_the_topic_id_or_the_leader_epochs() {
    let (disk, fixture) = start_empty();
    (0..3).for_each(|_| append_remote(&fixture));
    fixture.logs.run_all(DirectoryWork::RecoveryPoints);
    let by_id = "/data/ottla-log-start-offset-checkpoint";
    let cases = [
        (by_id, String::from_utf8(disk.get(by_id).unwrap()).unwrap(), 0),
        (by_id, format!("0\n1\n{MORE_ID} 0 2\n"), 0),
        (by_id, format!("0\n1\n{TOPIC_ID} 0 2\n"), 2),
        ("/data/orders-0/leader-epoch-checkpoint", "0\n1\n0 2\n".to_owned(), 2),
    ];
    for (file, text, log_start) in cases {
        let disk = disk.crash_drop_all();
        disk.put("/data/log-start-offset-checkpoint", b"0\n1\norders 0 2\n");
        disk.put(file, text.as_bytes());
        assert_eq!(offsets(&start(&disk, DIR_ID)), [log_start, 3, 3].map(Offset), "{file}: {text}");
    }
}

#[test]
fn expired_records_do_not_count_as_remote_if_tiering_is_enabled_after_a_crash() {
    let disk = formatted_disk();
    let settings = [SETTINGS[0], SETTINGS[1], ("log.retention.ms", "1000")];
    let untiered = image(topic("orders", &[LOCAL], 0));
    let fixture = Fixture::start_in(&disk, &settings, untiered, &[DIR, MORE]);
    fixture.append();
    fixture.logs.ctx.request_flush(&fixture.partition);
    run_jobs(&fixture);
    fixture.deps.runtime.advance(1000);
    fixture.logs.retention.request(&fixture.partition);
    run_jobs(&fixture);
    assert_eq!(offsets(&fixture), [1, 1, 1].map(Offset));
    assert_eq!(offsets(&start(&disk.crash_keep_all(), DIR_ID)), [1, 1, 1].map(Offset));
}

#[test]
fn retention_requests_for_one_partition_are_coalesced() {
    let (_, fixture) = start_empty();
    run_jobs(&fixture);
    fixture.logs.retention.request(&fixture.partition);
    fixture.logs.retention.request(&fixture.partition);
    assert_eq!(fixture.jobs_after(0).len(), 1);
}

#[test]
fn a_resumed_move_that_local_retention_overtook_keeps_the_lineage() {
    let (disk, fixture) = start_empty();
    append_remote(&fixture);
    // The metadata still assigns the old directory, so the move waits with a complete copy.
    fixture.logs.moves.move_replica(&fixture.partition, &fixture.logs.ctx.directories[1]);
    run_jobs(&fixture);
    fixture.logs.close_logs(fixture.deps.runtime.now());
    fixture.logs.close_directories();

    let disk = disk.crash_drop_all();
    let fixture = start(&disk, DIR_ID);
    append_remote(&fixture);
    fixture.append();
    fixture.deps.cache.set_image(tiered_image(MORE_ID));
    fixture.logs.moves.resume();
    run_jobs(&fixture);
    assert_eq!(fixture.partition.directory().id, MORE_ID);
    assert_eq!(offsets(&fixture), [0, 2, 3].map(Offset));
    let highest = fixture.partition.with_replica(|log, _| log.highest_remote_offset());
    assert_eq!(highest.unwrap(), Some(Offset(1)));
    assert_eq!(offsets(&start(&disk.crash_drop_all(), MORE_ID)), [0, 2, 3].map(Offset));
}
