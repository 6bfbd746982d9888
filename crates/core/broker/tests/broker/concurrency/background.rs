//! Background tasks on several threads: what may overlap, and what must wait.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use ottla_broker::jobs::{DirectoryWork, Job, JobQueue, JobSequence};
use ottla_protocol::Records;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::ids::Offset;
use ottla_protocol::messages::*;
use ottla_protocol::records::{BatchBuilder, BatchOptions, WalkLimits, batches, records};
use ottla_storage::checkpoint;
use ottla_testkit::{MemDisk, OpKind, Rng};
use parking_lot::Mutex;

use super::{NOW, pause};
use ottla_test_node::node::{DIR, Node, formatted_with};

const MORE: &str = "/more";
const SETTINGS: [(&str, &str); 8] = [
    ("log.dirs", "/data,/more"),
    ("log.initial.task.delay.ms", "100"),
    ("log.retention.check.interval.ms", "100"),
    ("log.segment.delete.delay.ms", "100"),
    ("log.cleaner.backoff.ms", "100"),
    ("log.cleaner.min.cleanable.ratio", "0.01"),
    ("replica.high.watermark.checkpoint.interval.ms", "100"),
    ("ottla.log.background.flush.ms", "0"),
];
const COMPACTED: [(&str, &str); 2] =
    [("cleanup.policy", "compact"), ("internal.segment.bytes", "20000")];
/// The number of distinct keys; record `n` has the key `n % KEYS`.
const KEYS: u32 = 7;

type JobKey = (JobQueue, JobSequence);
type Action = fn(&Fixture);

/// A node with two log directories.
struct Fixture {
    disk: MemDisk,
    node: Node,
    /// The jobs that have not started, and the sequences that are running.
    jobs: Mutex<(Vec<Job>, BTreeSet<JobKey>)>,
}

impl Fixture {
    fn new(settings: &[(&str, &str)]) -> Self {
        Self::start(formatted_with(&[DIR, MORE]), settings)
    }

    fn start(disk: MemDisk, settings: &[(&str, &str)]) -> Self {
        let node = Node::start_with(&disk, &[SETTINGS.as_slice(), settings].concat()).unwrap();
        Self { disk, node, jobs: Mutex::default() }
    }

    /// Runs the first job that `is_wanted` accepts and whose sequence is idle. Returns whether there was one.
    fn run_one(&self, is_wanted: impl Fn(&Job) -> bool) -> bool {
        let key = |job: &Job| (job.queue(), job.sequence());
        let mut jobs = self.jobs.lock();
        let (waiting, running) = &mut *jobs;
        waiting.extend(std::iter::from_fn(|| self.node.world.next_job()));
        let found = waiting.iter().position(|job| is_wanted(job) && !running.contains(&key(job)));
        let Some(job) = found.map(|at| waiting.remove(at)) else { return false };
        let key = key(&job);
        running.insert(key);
        drop(jobs);
        self.node.broker.run_job(job);
        self.jobs.lock().1.remove(&key)
    }

    fn run_all(&self, is_wanted: impl Fn(&Job) -> bool) {
        while self.run_one(&is_wanted) {}
    }

    fn tick(&self, millis: i64) {
        self.node.world.advance(millis);
        let _ = self.node.broker.tick();
    }

    fn pass(&self, millis: i64) {
        self.tick(millis);
        self.run_all(|_| true);
    }

    /// Sends a request, and runs only the jobs that requests wait for.
    fn call<R: ApiRequest>(&self, version: i16, request: &R) -> R::Response {
        let frame = ottla_protocol::frame::encode_request(version, 5, None, request).unwrap().bytes;
        let mut client = self.node.connect();
        client.connection.frame(frame.slice(4..), self.node.broker.env().now());
        loop {
            if let Some(response) = client.answer::<R>(version) {
                return response;
            }
            if !self.run_one(|job| job.queue() != JobQueue::Background) {
                thread::yield_now();
            }
            client.connection.poll(self.node.broker.env().now());
        }
    }

    fn create(&self, name: &str, num_partitions: i32, configs: &[(&str, &str)]) {
        let config = |(name, value): &(&str, &str)| create_topics_request::CreatableTopicConfig {
            name: (*name).into(),
            value: Some((*value).into()),
            ..Default::default()
        };
        let topic = create_topics_request::CreatableTopic {
            name: name.into(),
            num_partitions,
            replication_factor: 1,
            configs: configs.iter().map(config).collect(),
            ..Default::default()
        };
        let request =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: i32::MAX, ..Default::default() };
        assert_eq!(self.call(7, &request).topics[0].error_code, 0);
    }

    fn delete(&self, name: &str) {
        let request = DeleteTopicsRequest {
            topic_names: vec![name.into()],
            timeout_ms: i32::MAX,
            ..Default::default()
        };
        assert_eq!(self.call(5, &request).responses[0].error_code, 0);
    }

    /// Appends records of a kilobyte to partition 0.
    fn produce(&self, name: &str, numbers: std::ops::Range<u32>) {
        for number in numbers {
            let mut batch = BatchBuilder::new(BatchOptions::default());
            let (key, value) = ((number % KEYS).to_string(), format!("{number:0>1000}"));
            batch.append(NOW.wall, Some(key.as_bytes()), Some(value.as_bytes())).unwrap();
            let records = Some(Records::Bytes(batch.build().unwrap().into()));
            let data = produce_request::PartitionProduceData { records, ..Default::default() };
            let topic = produce_request::TopicProduceData {
                name: name.into(),
                partition_data: vec![data],
                ..Default::default()
            };
            let (acks, timeout_ms) = (1, i32::MAX);
            let request =
                ProduceRequest { acks, timeout_ms, topic_data: vec![topic], ..Default::default() };
            assert_eq!(self.call(9, &request).responses[0].partition_responses[0].error_code, 0);
        }
    }

    fn partition(&self, name: &str) -> std::sync::Arc<ottla_broker::Partition> {
        let id = self.node.broker.image().topic(name).unwrap().id;
        self.node.broker.partitions.get(id, 0).unwrap()
    }

    fn directory(&self, name: &str) -> &'static str {
        if self.partition(name).directory().path == Path::new(DIR) { DIR } else { MORE }
    }

    /// Starts moving partition 0 to the other directory.
    fn start_move(&self, name: &str) {
        self.start_move_to(name, if self.directory(name) == DIR { MORE } else { DIR });
    }

    fn start_move_to(&self, name: &str, path: &str) {
        let topic = alter_replica_log_dirs_request::AlterReplicaLogDirTopic {
            name: name.into(),
            partitions: vec![0],
            ..Default::default()
        };
        let dir = alter_replica_log_dirs_request::AlterReplicaLogDir {
            path: path.into(),
            topics: vec![topic],
            ..Default::default()
        };
        let request = AlterReplicaLogDirsRequest { dirs: vec![dir], ..Default::default() };
        assert_eq!(self.call(2, &request).results[0].partitions[0].error_code, 0);
    }

    /// Returns the numbers of the records in partition 0, each of which must equal its offset.
    fn numbers(&self, name: &str) -> Vec<u32> {
        let (partition, mut found) = (self.partition(name), Vec::new());
        let mut next = partition.offsets(None).unwrap().log_start;
        while let Some(slice) = partition.read_to_copy(next, 1 << 20).unwrap().2 {
            for batch in batches(&slice.read().unwrap()).map(Result::unwrap) {
                batch.verify_crc().unwrap();
                next = batch.header().next_offset();
                for record in records(&batch, &WalkLimits { inflated_bytes_max: 1 << 20 }).unwrap()
                {
                    let record = record.unwrap();
                    let number: u32 =
                        str::from_utf8(&record.value.unwrap()).unwrap().parse().unwrap();
                    assert_eq!(Offset(i64::from(number)), record.offset, "{name}");
                    found.push(number);
                }
            }
        }
        found
    }

    fn checkpointed(&self, dir: &str, file: &str, topic: &str) -> Option<Offset> {
        let found = checkpoint::read(&self.disk, Path::new(dir), file).unwrap().offsets;
        found.iter().find(|((name, _), _)| name == topic).map(|(_, offset)| *offset)
    }

    /// Runs `meanwhile` while `blocked` hangs in its first fsync, on another thread.
    fn while_hung<T>(&self, blocked: impl FnOnce() + Send, meanwhile: impl FnOnce() -> T) -> T {
        let ((hangs, has_hung), (release, released)) = (mpsc::channel(), mpsc::channel::<()>());
        self.disk.during_next_sync(move || {
            hangs.send(()).unwrap();
            let waited = released.recv_timeout(Duration::from_secs(60));
            assert_ne!(
                waited,
                Err(mpsc::RecvTimeoutError::Timeout),
                "the test waits for this fsync"
            );
        });
        thread::scope(|scope| {
            let _release_on_drop = release;
            scope.spawn(blocked);
            has_hung.recv_timeout(Duration::from_secs(60)).expect("an fsync");
            meanwhile()
        })
    }

    /// Asserts that `waiter` does not return while `blocked` hangs in an fsync.
    fn assert_waits(
        &self,
        what: &str,
        blocked: impl FnOnce() + Send,
        waiter: impl FnOnce() + Send,
    ) {
        thread::scope(|scope| {
            let has_overtaken = self.while_hung(blocked, || {
                let waiter = scope.spawn(waiter);
                thread::sleep(Duration::from_millis(100));
                waiter.is_finished()
            });
            assert!(!has_overtaken, "{what} did not wait");
        });
    }

    /// Creates the compacted topic `t`, with a log that is ready for the queued cleaner.
    fn with_dirty_log(self) -> Self {
        self.create("t", 1, &COMPACTED);
        self.produce("t", 0..100);
        self.tick(1000);
        self.run_all(|job| !is_cleaner(job));
        self
    }
}

fn is_cleaner(job: &Job) -> bool {
    matches!(job.sequence(), JobSequence::Cleaner(_))
}

fn is_mover(job: &Job) -> bool {
    matches!(job.sequence(), JobSequence::Mover(_))
}

fn is_in(job: &Job, dir: &str) -> bool {
    job.directory().is_some_and(|directory| directory.path == Path::new(dir))
}

#[test]
fn a_hung_directory_delays_no_other_directory_and_builds_no_backlog() {
    let fixture = Fixture::new(&[]);
    let configs = [("internal.segment.bytes", "20000"), ("retention.bytes", "20000")];
    ["hung", "healthy"].iter().for_each(|name| fixture.create(name, 1, &configs));
    let (hung, healthy) = (fixture.directory("hung"), fixture.directory("healthy"));
    assert_ne!(hung, healthy);
    fixture.produce("hung", 0..1);
    fixture.tick(100);
    let checkpoint = || fixture.run_all(|job| is_in(job, hung));
    fixture.while_hung(checkpoint, || {
        fixture.produce("healthy", 0..100);
        for _ in 0..50 {
            fixture.tick(1000);
            fixture.run_all(|job| !is_in(job, hung));
        }
        for file in [checkpoint::HIGH_WATERMARK, checkpoint::RECOVERY_POINT] {
            assert_eq!(fixture.checkpointed(healthy, file, "healthy"), Some(Offset(100)), "{file}");
        }
        assert!(fixture.numbers("healthy").len() < 50, "retention did not run");
        assert!(!fixture.disk.tree().iter().any(|path| path.contains(".deleted")));
        assert!(
            fixture.node.broker.disk_usage().iter().any(|disk| disk.path == Path::new(healthy))
        );
        let backlog = &fixture.jobs.lock().0;
        assert!(backlog.len() <= 7, "more than one job of each kind: {backlog:?}");
    });
}

#[test]
fn a_cleaner_that_waits_for_a_paused_directory_is_replaced_until_it_continues() {
    let fixture = Fixture::new(&[]).with_dirty_log();
    fixture.create("healthy", 1, &COMPACTED);
    let paused = fixture.directory("t");
    assert_ne!(paused, fixture.directory("healthy"));
    fixture.while_hung(
        || fixture.run_all(is_cleaner),
        || {
            fixture.node.world.set_paused_dir(Some(paused.into()));
            fixture.produce("healthy", 0..100);
            for _ in 0..20 {
                fixture.tick(1000);
                fixture.run_all(|job| !is_in(job, paused));
            }
            assert!(fixture.numbers("healthy").len() < 50, "the healthy log was not compacted");
            fixture.node.world.set_paused_dir(None);
        },
    );
    (0..5).for_each(|_| fixture.pass(1000));
    assert!(fixture.numbers("t").len() < 50);
    fixture.tick(1000);
    assert!(!fixture.run_one(|job| job.sequence() == JobSequence::Cleaner(1)));
    assert!(fixture.run_one(|job| job.sequence() == JobSequence::Cleaner(0)));
}

#[test]
fn a_move_to_a_paused_directory_delays_no_move_between_other_directories() {
    const PAUSED: &str = "/paused";
    let settings =
        [("log.dirs", "/data,/more,/paused"), ("num.replica.alter.log.dirs.threads", "1")];
    let fixture = Fixture::start(formatted_with(&[DIR, MORE, PAUSED]), &settings);
    let path = |name| fixture.partition(name).directory().path.clone();
    let names = ["a", "b", "c"];
    names.iter().for_each(|name| fixture.create(name, 1, &[]));
    names.iter().for_each(|name| fixture.produce(name, 0..10));
    let [to_paused, healthy, from_paused] =
        [DIR, MORE, PAUSED].map(|dir| *names.iter().find(|it| path(it) == Path::new(dir)).unwrap());
    fixture.start_move_to(to_paused, PAUSED);
    fixture.while_hung(
        || fixture.run_all(is_mover),
        || {
            fixture.node.world.set_paused_dir(Some(PAUSED.into()));
            fixture.start_move_to(from_paused, DIR);
            fixture.start_move_to(healthy, DIR);
            for _ in 0..30 {
                fixture.tick(1000);
                fixture.run_all(|job| !is_in(job, PAUSED));
            }
            assert_eq!([path(healthy), path(from_paused)], [DIR, PAUSED].map(Path::new));
            fixture.node.world.set_paused_dir(None);
        },
    );
    (0..10).for_each(|_| fixture.pass(1000));
    assert_eq!([path(to_paused), path(from_paused)], [PAUSED, DIR].map(Path::new));
}

#[test]
fn a_moved_log_gets_its_retention_while_its_old_directory_is_paused() {
    let fixture = Fixture::new(&[]);
    fixture.create("t", 1, &[("internal.segment.bytes", "20000"), ("retention.bytes", "20000")]);
    fixture.produce("t", 0..10);
    let (source, replica) = (fixture.directory("t"), fixture.partition("t"));
    let old = replica.directory();
    fixture.start_move("t");
    // The mover takes this lock after its switch, as a paused checkpoint would hold it.
    let paused_checkpoint = old.lock_checkpoints();
    thread::scope(|scope| {
        let mover = scope.spawn(|| {
            while fixture.directory("t") == source {
                fixture.tick(10);
                fixture.run_all(|job| is_mover(job) || job.queue() != JobQueue::Background);
            }
        });
        while fixture.directory("t") == source && !mover.is_finished() {
            thread::yield_now();
        }
        fixture.produce("t", 10..100);
        fixture.tick(1000);
        fixture.run_all(|job| is_in(job, fixture.directory("t")));
        let remaining = fixture.numbers("t").len();
        drop(paused_checkpoint);
        assert!(remaining < 50, "retention did not run");
    });
}

#[test]
fn a_slow_background_flush_does_not_delay_the_high_watermark_checkpoint() {
    let fixture = Fixture::new(&[crate::durability::UNSYNCED]);
    fixture.disk.refuse_tree_syncs();
    fixture.create("t", 1, &[]);
    fixture.produce("t", 0..3);
    fixture.tick(1000);
    let is_flush = |job: &Job| matches!(job.sequence(), JobSequence::Flushes(_));
    fixture.while_hung(
        || fixture.run_all(is_flush),
        || {
            fixture.run_all(|job| !is_flush(job));
            let written =
                fixture.checkpointed(fixture.directory("t"), checkpoint::HIGH_WATERMARK, "t");
            assert_eq!(written, Some(Offset(3)));
        },
    );
}

#[test]
fn work_on_the_same_log_waits_for_a_compaction_step() {
    let rows: [(&str, Action); 2] = [
        ("a topic of the same name", |fixture| {
            fixture.delete("t");
            fixture.create("t", 1, &COMPACTED);
        }),
        ("shutdown", |fixture| fixture.node.broker.shut_down()),
    ];
    for (what, waiter) in rows {
        let fixture = Fixture::new(&[]).with_dirty_log();
        fixture.assert_waits(what, || fixture.run_all(is_cleaner), || waiter(&fixture));
        assert!(
            fixture.node.broker.directories().iter().all(|dir| dir.offline().is_none()),
            "{what}"
        );
        assert!(
            !fixture
                .disk
                .tree()
                .iter()
                .any(|path| path.contains("t-0/") && path.contains(".cleaned")),
            "{what}"
        );
    }
}

#[test]
fn retention_neither_waits_for_a_compaction_nor_changes_its_files() {
    let fixture = Fixture::new(&[]).with_dirty_log();
    fixture.while_hung(
        || fixture.run_all(is_cleaner),
        || {
            let files = fixture.disk.tree();
            fixture.node.broker.run_in_all_directories(DirectoryWork::Retention);
            assert_eq!(fixture.disk.tree(), files);
        },
    );
}

#[test]
fn a_hung_compaction_of_a_deleted_log_postpones_only_its_successor() {
    let fixture = Fixture::new(&[]).with_dirty_log();
    fixture.while_hung(
        || fixture.run_all(is_cleaner),
        || {
            fixture.delete("t");
            ["t", "other"].iter().for_each(|name| fixture.create(name, 1, &[]));
            fixture.produce("other", 0..3);
            assert!(!fixture.disk.tree().iter().any(|path| path.contains("/t-0/")));
        },
    );
    fixture.pass(1000);
    fixture.produce("t", 0..3);
    assert_eq!(fixture.numbers("t"), [0, 1, 2]);
}

#[test]
fn a_hung_compaction_does_not_stop_retention_in_other_logs() {
    let fixture = Fixture::new(&[("log.dirs", DIR)]).with_dirty_log();
    let configs = [("internal.segment.bytes", "20000"), ("retention.bytes", "20000")];
    fixture.create("other", 1, &configs);
    fixture.produce("other", 0..100);
    fixture.while_hung(
        || fixture.run_all(is_cleaner),
        || fixture.node.broker.run_in_all_directories(DirectoryWork::Retention),
    );
    assert!(fixture.numbers("other").len() < 50, "retention did not run");
}

#[test]
fn a_move_that_waits_for_a_hung_target_does_not_block_its_source() {
    for source in [DIR, MORE] {
        let fixture = Fixture::new(&[]);
        let names = ["a", "b", "c", "d"];
        names.iter().for_each(|name| fixture.create(name, 1, &[]));
        let (local, remote): (Vec<&str>, Vec<&str>) =
            names.into_iter().partition(|name| fixture.directory(name) == source);
        fixture.start_move(local[0]);
        fixture.run_all(|_| true);
        fixture.produce(remote[0], 0..3);
        fixture.tick(100);
        let is_checkpoint = |job: &Job| matches!(job.sequence(), JobSequence::Checkpoints(_));
        let checkpoint = || fixture.run_all(|job| is_checkpoint(job) && !is_in(job, source));
        thread::scope(|scope| {
            fixture.while_hung(checkpoint, || {
                scope.spawn(|| fixture.run_all(is_mover));
                thread::sleep(Duration::from_millis(100));
                fixture.delete(local[1]);
            });
        });
        assert_ne!(fixture.directory(local[0]), source);
    }
}

#[test]
fn the_source_checkpoints_drop_a_replica_after_its_move() {
    let fixture = Fixture::new(&[]);
    fixture.create("t", 1, &[]);
    fixture.produce("t", 0..3);
    fixture.pass(1000);
    let source = fixture.directory("t");
    let listed = |dir| fixture.checkpointed(dir, checkpoint::HIGH_WATERMARK, "t");
    assert_eq!(listed(source), Some(Offset(3)));
    fixture.start_move("t");
    (0..10).for_each(|_| fixture.pass(100));
    assert_eq!((listed(source), listed(fixture.directory("t"))), (None, Some(Offset(3))));
}

#[test]
fn a_crash_just_after_a_move_finds_no_recovery_point_without_its_log() {
    let fixture = Fixture::new(&[]);
    fixture.create("t", 1, &[("flush.messages", "1")]);
    fixture.produce("t", 0..3);
    fixture.run_all(|_| true);
    fixture.node.broker.run_in_all_directories(DirectoryWork::RecoveryPoints);
    let source = fixture.directory("t");
    let listed = || fixture.checkpointed(source, checkpoint::RECOVERY_POINT, "t");
    assert_eq!(listed(), Some(Offset(3)));
    fixture.start_move("t");
    for _ in 0..10 {
        fixture.run_all(|job| !matches!(job.sequence(), JobSequence::Checkpoints(_)));
        fixture.tick(100);
    }
    assert_ne!(fixture.directory("t"), source);
    assert_eq!(listed(), None);
}

#[test]
fn the_switch_of_a_move_waits_for_a_checkpoint_of_either_directory() {
    for hung in [DIR, MORE] {
        let fixture = Fixture::new(&[]);
        ["t", "other"].iter().for_each(|name| fixture.create(name, 1, &[]));
        let source = fixture.directory("t");
        fixture.start_move("t");
        fixture.run_all(|_| true);
        ["t", "other"].iter().for_each(|name| fixture.produce(name, 0..3));
        fixture.tick(100);
        let is_checkpoint = |job: &Job| matches!(job.sequence(), JobSequence::Checkpoints(_));
        let checkpoint = || fixture.run_all(|job| is_checkpoint(job) && is_in(job, hung));
        fixture.assert_waits(hung, checkpoint, || fixture.run_all(is_mover));
        assert_ne!(fixture.directory("t"), source);
        assert_eq!(fixture.numbers("t"), [0, 1, 2]);
    }
}

#[test]
fn a_checkpoint_that_hangs_in_an_offline_directory_blocks_no_other_checkpoint() {
    let fixture = Fixture::new(&[]);
    for name in ["a", "b"] {
        fixture.create(name, 1, &[]);
        fixture.produce(name, 0..3);
    }
    fixture.tick(100);
    let is_checkpoint = |job: &Job| matches!(job.sequence(), JobSequence::Checkpoints(_));
    let checkpoint = || fixture.run_all(|job| is_checkpoint(job) && is_in(job, MORE));
    fixture.while_hung(checkpoint, || {
        let name = if fixture.directory("a") == MORE { "a" } else { "b" };
        fixture.partition(name).directory().take_offline("the disk hangs");
        // A replica fetcher does the same after a truncation.
        fixture.node.broker.run_in_all_directories(DirectoryWork::RecoveryPoints);
    });
}

#[test]
fn a_move_cannot_read_a_deleted_replica() {
    let fixture = Fixture::new(&[]);
    fixture.create("t", 1, &[]);
    fixture.produce("t", 0..3);
    let partition = fixture.partition("t");
    fixture.delete("t");
    assert!(partition.read_to_copy(Offset::ZERO, 1 << 20).is_err());
    assert!(partition.directory().offline().is_none());
}

#[test]
fn no_checkpoint_lists_a_deleted_log_when_its_name_is_reused() {
    let fixture = Fixture::new(&[("log.dirs", DIR)]).with_dirty_log();
    fixture.pass(0);
    let files = [checkpoint::CLEANER, checkpoint::HIGH_WATERMARK, checkpoint::RECOVERY_POINT];
    let listed = || files.map(|file| fixture.checkpointed(DIR, file, "t").is_some());
    assert_eq!(listed(), [true; 3]);
    fixture.delete("t");
    fixture.node.broker.run_in_all_directories(DirectoryWork::RecoveryPoints);
    fixture.create("t", 1, &COMPACTED);
    assert_eq!(listed(), [false; 3]);
}

#[test]
fn deleting_a_topic_syncs_each_log_directory_once() {
    let fixture = Fixture::new(&[]);
    fixture.create("t", 40, &[]);
    let before = fixture.disk.count(OpKind::SyncDir);
    fixture.delete("t");
    assert_eq!(fixture.disk.count(OpKind::SyncDir) - before, 2);
    let durable = fixture.disk.crash_drop_all().tree();
    assert!(
        durable.iter().filter(|path| path.contains("/t-")).all(|path| path.contains("-delete"))
    );
}

/// Compacts four logs under a limit. Returns how many were compacted at once, and the time until all were.
fn compact_four_logs(threads: &str) -> (usize, Option<u32>) {
    let limit = ("log.cleaner.io.max.bytes.per.second", "500000");
    let fixture = Fixture::new(&[("log.cleaner.threads", threads), limit]);
    let names = ["a", "b", "c", "d"];
    for name in names {
        fixture.create(name, 1, &[COMPACTED[0], ("internal.segment.bytes", "300000")]);
        fixture.produce(name, 0..300);
    }
    fixture.tick(1000);
    fixture.run_all(|job| !is_cleaner(job));
    let mut at_once = 0;
    let steps = (0..500).find(|_| {
        fixture.pass(20);
        let outputs = fixture.disk.tree().into_iter().filter(|path| path.contains(".log.cleaned"));
        at_once = at_once.max(outputs.count());
        let is_done =
            |name| fixture.checkpointed(fixture.directory(name), checkpoint::CLEANER, name);
        names.into_iter().all(|name| is_done(name).is_some())
    });
    (at_once, steps)
}

#[test]
fn log_cleaner_threads_compact_that_many_logs_and_share_the_limit() {
    assert_eq!(compact_four_logs("0"), (0, None));
    let ((one, alone), (three, together)) = (compact_four_logs("1"), compact_four_logs("3"));
    assert_eq!((one, three), (1, 3));
    assert!(together.unwrap() * 10 >= alone.unwrap() * 8, "{together:?} and {alone:?} steps");
}

#[test]
fn movers_default_to_one_per_directory_and_share_the_limit() {
    const THREADS: &str = "num.replica.alter.log.dirs.threads";
    for (setting, expected) in [(None, 2), (Some((THREADS, "1")), 1), (Some((THREADS, "8")), 3)] {
        let fixture = Fixture::new(setting.as_slice());
        let config = incremental_alter_configs_request::AlterableConfig {
            name: "replica.alter.log.dirs.io.max.bytes.per.second".into(),
            value: Some("200000".into()),
            ..Default::default()
        };
        let resource = incremental_alter_configs_request::AlterConfigsResource {
            resource_type: 4,
            resource_name: "1".into(),
            configs: vec![config],
            ..Default::default()
        };
        let request =
            IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        assert_eq!(fixture.call(1, &request).responses[0].error_code, 0);
        let sources = ["a", "b", "c"].map(|name| {
            fixture.create(name, 1, &[]);
            fixture.produce(name, 0..200);
            fixture.start_move(name);
            (name, fixture.directory(name))
        });
        fixture.run_all(|job| !is_mover(job));
        assert_eq!(fixture.jobs.lock().0.len(), expected, "{setting:?}");
        let tenths = (0..100).find(|_| {
            fixture.pass(100);
            sources.iter().all(|(name, source)| fixture.directory(name) != *source)
        });
        assert!(
            matches!(tenths, Some(25..)),
            "{setting:?}: 640 KB took {tenths:?} tenths of a second"
        );
    }
}

/// Produces, moves and re-creates topics at random, and returns the record count of each.
fn churn(fixture: &Fixture, rng: &mut Rng) -> BTreeMap<&'static str, u32> {
    let small = ("internal.segment.bytes", "5000");
    let (both, size) = (("cleanup.policy", "compact,delete"), ("retention.bytes", "20000"));
    let topics: [(_, &[_]); 4] = [
        ("compact", &[COMPACTED[0], small]),
        ("both", &[both, small, size]),
        ("synced", &[both, small, size, ("flush.messages", "1")]),
        ("delete", &[small, size]),
    ];
    topics.iter().for_each(|(name, configs)| fixture.create(name, 1, configs));
    let mut counts = BTreeMap::new();
    for _ in 0..400 {
        let (name, configs) = *rng.pick(&topics);
        let count = counts.entry(name).or_insert(0);
        if rng.chance(1, 25) {
            fixture.delete(name);
            fixture.create(name, 1, configs);
            *count = 0;
        } else if rng.chance(1, 12) {
            fixture.start_move(name);
        }
        fixture.produce(name, *count..*count + 8);
        *count += 8;
        // Stall one task in the middle of its work, so that others can overtake it.
        fixture.disk.during_next_sync(|| thread::sleep(Duration::from_micros(300)));
        fixture.tick(rng.below(700) as i64);
        fixture.run_all(|_| true);
    }
    counts
}

#[test]
fn parallel_retention_compaction_moves_and_deletions_lose_no_record() {
    let settings = [("log.cleaner.threads", "3"), ("ottla.log.scrub.interval.ms", "0")];
    for seed in 0..3 {
        let (fixture, is_done) = (Fixture::new(&settings), AtomicBool::new(false));
        let counts = thread::scope(|scope| {
            for worker in 0..4 {
                let (fixture, is_done) = (&fixture, &is_done);
                scope.spawn(move || {
                    let mut rng = Rng::new(seed * 10 + worker);
                    while !is_done.load(Ordering::SeqCst) {
                        if !fixture.run_one(|job| job.queue() == JobQueue::Background) {
                            thread::sleep(Duration::from_micros(100));
                        }
                        pause(&mut rng);
                    }
                });
            }
            let counts = scope.spawn(|| churn(&fixture, &mut Rng::new(seed))).join();
            is_done.store(true, Ordering::SeqCst);
            counts.unwrap()
        });
        (0..20).for_each(|_| fixture.pass(1000));
        assert_eq!(fixture.node.broker.scrub_status().corrupt_batches, 0, "seed {seed}");
        assert!(
            fixture.node.broker.directories().iter().all(|dir| dir.offline().is_none()),
            "seed {seed}"
        );
        let is_leftover = |path: &String| {
            [".cleaned", ".swap", "-future", "-delete", "-stray"]
                .iter()
                .any(|end| path.contains(end))
        };
        assert_eq!(fixture.disk.tree().into_iter().find(is_leftover), None, "seed {seed}");
        let restarted = Fixture::start(fixture.disk.crash_drop_all(), &settings);
        for (name, count) in counts {
            let numbers = fixture.numbers(name);
            assert!(numbers.ends_with(&Vec::from_iter(count - KEYS..count)), "seed {seed}: {name}");
            assert!(numbers.len() < 40, "seed {seed}: {name} keeps {} records", numbers.len());
            assert_eq!(restarted.numbers(name), numbers, "seed {seed}: {name}");
        }
    }
}
