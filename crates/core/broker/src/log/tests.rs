//! Tests the log manager without a broker, on an in-memory disk.

mod full_disk;
mod moves;
mod offline;
mod scrub;
mod tiered;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_fixtures::fake::{CLUSTER_ID, DIR, DIR_ID, Deps, LOCAL, TOPIC_ID, image, only, topic};
use ottla_locks::Mutex;
use ottla_metadata::{ControllerCommand, Image};
use ottla_protocol::ids::{BrokerId, Offset};
use ottla_replication::partition::Partition;
use ottla_runtime::Runtime;
use ottla_storage::OpenFiles;
use ottla_storage::dirs::{FormatParams, LogDirs, OpenDirs, PartitionMetadata, format_dirs};
use ottla_testkit::MemDisk;

use super::{
    DirectoryWork, FlushListener, KnownTopics, LogJob, LogManager, LogManagerDeps, directories,
};

/// The setting with which the high watermark does not wait for a flush.
const UNSYNCED: (&str, &str) = ("log.flush.interval.messages", "9223372036854775807");
const LOG_DIR: &str = "/data/orders-0";
const SEGMENT: &str = "/data/orders-0/00000000000000000000.log";

/// Records the partition's recovery point after each flush.
#[derive(Default)]
struct Flushes(Mutex<Vec<Offset>>);

impl FlushListener for Flushes {
    fn on_flushed(&self, partition: &Partition) {
        self.0.lock().push(partition.recovery_point());
    }
}

/// A started log manager with one partition, whose only replica is local.
struct Fixture {
    deps: Deps,
    flushes: Arc<Flushes>,
    logs: LogManager,
    partition: Arc<Partition>,
    /// Whether startup found unsynced records in the log.
    was_recovered: bool,
}

impl Fixture {
    fn start(disk: &MemDisk, settings: &[(&str, &str)]) -> Self {
        Self::start_in(disk, settings, image(topic("orders", &[LOCAL], 0)), &[DIR])
    }

    fn start_in(
        disk: &MemDisk,
        settings: &[(&str, &str)],
        image: Arc<Image>,
        log_dirs: &[&str],
    ) -> Self {
        let (deps, flushes, logs) = open_manager(disk, settings, &image, log_dirs);

        logs.open_log(&image, &only(logs.prepare(&image)));
        let partition = deps.partitions.get(TOPIC_ID, 0).unwrap();
        let was_recovered = partition.recovery_point() < partition.log_end_offset();
        logs.finish_opening(&image).unwrap();
        logs.set_serving();
        Self { deps, flushes, logs, partition, was_recovered }
    }

    fn append(&self) {
        self.logs.after_append(&self.partition, 0, &self.deps.append(&self.partition));
    }

    fn jobs_after(&self, millis: i64) -> Vec<LogJob> {
        self.deps.runtime.advance(millis);
        self.deps.runtime.take_jobs()
    }

    fn read(&self) -> Vec<u8> {
        let read = self.partition.with_log(None, |log, offsets| {
            log.read(Offset::ZERO, u32::MAX, offsets.log_end, true).unwrap()
        });
        read.unwrap().read().unwrap().to_vec()
    }
}

/// Creates a log manager that has not opened its logs yet.
fn open_manager(
    disk: &MemDisk,
    settings: &[(&str, &str)],
    image: &Arc<Image>,
    log_dirs: &[&str],
) -> (Deps, Arc<Flushes>, LogManager) {
    let deps = Deps::new(settings, Arc::clone(image));
    let (disk, node_id) = (Arc::new(disk.clone()), BrokerId(LOCAL));
    let paths = &log_dirs.iter().map(PathBuf::from).collect::<Vec<_>>();
    let plan = OpenDirs { paths, metadata_dir: Path::new(DIR), node_id, cluster_id: None };
    let dirs = LogDirs::open(disk.clone(), &plan, &mut || DIR_ID).unwrap();
    let directories = directories(&*disk, &dirs, &deps.cache.config(), deps.runtime.clone());
    let flushes = Arc::new(Flushes::default());
    let log_deps = LogManagerDeps {
        runtime: deps.runtime.clone(),
        cache: deps.cache.clone(),
        controller: deps.controller.clone(),
        partitions: deps.partitions.clone(),
        flush_listener: flushes.clone(),
        unreadable_pages: Arc::default(),
        health: Arc::default(),
        metrics: Arc::default(),
    };
    let (files, known) = (OpenFiles::new(usize::MAX), KnownTopics::new(image, node_id));
    let logs = LogManager::open(log_deps, disk, files, dirs, directories, known).unwrap();
    (deps, flushes, logs)
}

fn formatted_disk() -> MemDisk {
    let disk = MemDisk::with_dirs(&[DIR]);
    let params = FormatParams {
        cluster_id: CLUSTER_ID,
        node_id: BrokerId(LOCAL),
        dirs: &[(PathBuf::from(DIR), DIR_ID)],
        metadata: None,
        ignore_formatted: false,
    };
    format_dirs(&disk, &params).unwrap();
    disk
}

#[test]
fn opening_a_partition_creates_its_log_and_reports_its_directory() {
    let disk = formatted_disk();
    let Fixture { deps, logs, .. } = Fixture::start(&disk, &[]);
    let metadata = PartitionMetadata::read(&disk, Path::new(LOG_DIR)).unwrap();
    assert_eq!(metadata.unwrap().topic_id, TOPIC_ID);
    assert!(disk.get(SEGMENT).is_some());

    let image = deps.cache.image();
    logs.assignments.assign_directories(&image, image.topics());
    let (ControllerCommand::AssignReplicasToDirs(request), _) =
        only(deps.controller.take_commands())
    else {
        panic!("expected AssignReplicasToDirs");
    };
    let directory = only(request.directories);
    assert_eq!((request.broker_id, directory.id), (LOCAL, DIR_ID));
    let topic = only(directory.topics);
    assert_eq!((topic.topic_id, only(topic.partitions).partition_index), (TOPIC_ID, 0));
}

#[test]
fn retention_deletes_expired_segments_through_a_delayed_job() {
    let disk = formatted_disk();
    let settings = [("log.retention.ms", "1000"), ("log.segment.delete.delay.ms", "500"), UNSYNCED];
    let fixture = Fixture::start(&disk, &settings);
    let log_start = || fixture.partition.offsets(None).unwrap().log_start;
    fixture.append();
    fixture.deps.runtime.advance(1000);
    fixture.logs.run_all(DirectoryWork::Retention);
    assert_eq!(log_start(), Offset(0), "the segment has not expired yet");

    fixture.deps.runtime.advance(1);
    fixture.logs.run_all(DirectoryWork::Retention);
    assert_eq!(log_start(), Offset(1));
    assert!(fixture.jobs_after(499).is_empty());
    let renamed = format!("{SEGMENT}.deleted");
    assert!(disk.get(SEGMENT).is_none() && disk.get(&renamed).is_some());

    let LogJob::Task(task) = only(fixture.jobs_after(1)) else { panic!("expected a deletion") };
    fixture.logs.run_task(task);
    assert!(disk.get(&renamed).is_none());
}

#[test]
fn a_flush_advances_the_recovery_point_and_then_notifies_the_listener() {
    let fixture = Fixture::start(&formatted_disk(), &[("log.flush.interval.messages", "1")]);
    fixture.append();
    let LogJob::Flush(partition) = only(fixture.jobs_after(0)) else { panic!("expected a flush") };
    assert_eq!(partition.recovery_point(), Offset(0));

    fixture.logs.flusher.flush(&partition);
    assert_eq!(*fixture.flushes.0.lock(), [Offset(1)]);
}

#[test]
fn a_busy_partition_queues_its_next_flush_instead_of_keeping_the_thread() {
    let disk = formatted_disk();
    let fixture = Arc::new(Fixture::start(&disk, &[("log.flush.interval.messages", "1")]));
    fixture.append();
    let producer = Arc::clone(&fixture);
    disk.during_next_sync(move || producer.append());
    for synced in [1, 2] {
        let LogJob::Flush(partition) = only(fixture.jobs_after(0)) else {
            panic!("expected a flush")
        };
        fixture.logs.flusher.flush(&partition);
        assert_eq!(partition.recovery_point(), Offset(synced));
    }
}

#[test]
fn a_clean_close_keeps_the_records_and_needs_no_recovery() {
    let disk = formatted_disk();
    let fixture = Fixture::start(&disk, &[]);
    fixture.append();
    fixture.append();
    let records = fixture.read();
    fixture.logs.close_logs(fixture.deps.runtime.now());
    fixture.logs.close_directories();

    let reopened = Fixture::start(&disk.crash_drop_all(), &[]);
    assert!(!reopened.was_recovered && reopened.logs.ctx.recovery[0].is_clean());
    assert_eq!(reopened.partition.log_end_offset(), Offset(2));
    assert_eq!(reopened.read(), records);
}

#[test]
fn a_start_after_a_crash_recovers_the_unsynced_records() {
    let disk = formatted_disk();
    let fixture = Fixture::start(&disk, &[]);
    fixture.append();

    let reopened = Fixture::start(&disk.crash_keep_all(), &[]);
    assert!(reopened.was_recovered && !reopened.logs.ctx.recovery[0].is_clean());
    assert_eq!(reopened.partition.recovery_point(), Offset(1));
}
