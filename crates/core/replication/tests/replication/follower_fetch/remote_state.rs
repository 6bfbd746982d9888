//! A follower of a tiered partition rebuilds its log from remote storage.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_locks::Mutex;
use ottla_protocol::codec::UnknownTaggedField;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::messages::fetch_response::{EpochEndOffset as Diverging, PartitionData};
use ottla_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use ottla_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use ottla_protocol::messages::{
    ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
};
use ottla_protocol::private_tags::RELEASED_END;
use ottla_protocol::records::crc32c;
use ottla_protocol::{ApiKey, ErrorCode, Records, Uuid};
use ottla_replication::partition::{Isolation, PartitionError, Read};
use ottla_replication::{PartitionKey, RemoteBoundary, RemoteLogs};
use ottla_storage::{EpochCache, RemoteState};
use ottla_testkit::{Errno, Fault, OpKind};

use super::Follower;
use ottla_fixtures::fake::{LOCAL, SentRequest, TOPIC_ID, image, only, topic};

const LAST_TIERED: (&str, &str) = ("follower.fetch.last.tiered.offset.enable", "true");

/// The leader's epochs with their start offsets. An unclean election discarded epoch 1.
const LINEAGE: [(i32, i64); 2] = [(0, 0), (2, 25)];
const LEADER_EPOCH: i32 = 2;
const LOG_START: i64 = 5;
const LOG_END: i64 = 60;

type OnState = Box<dyn FnOnce(Result<RemoteState, String>) + Send>;

/// Remote storage whose downloads end when the test says so.
struct FakeRemote {
    segments: Mutex<Vec<RemoteBoundary>>,
    downloads: Mutex<Vec<(RemoteBoundary, OnState)>>,
}

impl RemoteLogs for FakeRemote {
    fn boundaries(&self, _partition: PartitionKey, from: Offset) -> Vec<RemoteBoundary> {
        self.segments.lock().iter().filter(|segment| segment.end >= from).copied().collect()
    }

    fn download_state(&self, _partition: PartitionKey, id: Uuid, then: OnState) {
        let segment = *self.segments.lock().iter().find(|segment| segment.id == id).unwrap();
        self.downloads.lock().push((segment, then));
    }
}

struct Tiered {
    follower: Follower,
    remote: Arc<FakeRemote>,
    /// The leader's local log start offset and highest remote offset.
    local_start: i64,
    highest_remote: i64,
    /// The epochs in the follower's OffsetForLeaderEpoch requests.
    requested: Vec<i32>,
    /// Set if damage has raised the leader's log start offset above it.
    released_end: Option<i64>,
}

impl Tiered {
    /// Starts an empty follower. Each of `segments` is an end offset and its leader epoch.
    fn new(settings: &[(&str, &str)], segments: &[(u8, i32)]) -> Self {
        let boundary = |&(end, epoch): &(u8, i32)| RemoteBoundary {
            id: Uuid([end; 16]),
            end: Offset(end.into()),
            last_epoch: LeaderEpoch(epoch),
        };
        let segments = Mutex::new(segments.iter().map(boundary).collect());
        let remote = Arc::new(FakeRemote { segments, downloads: Mutex::default() });
        let mut follower = Follower::new(1, settings);
        let manager = Arc::into_inner(follower.manager).unwrap();
        follower.manager = Arc::new(manager.with_remote_logs(Some(remote.clone())));
        let leader = image(topic("orders", &[2, LOCAL], LEADER_EPOCH));
        follower.deps.publish(leader, &follower.partition(0));
        follower.configure(0, |topic| {
            topic.remote_storage_enable = true;
            topic.local_retention_ms = -1;
            topic.local_retention_bytes = 1;
        });
        follower.start();
        Self {
            follower,
            remote,
            local_start: 20,
            highest_remote: 49,
            requested: Vec::new(),
            released_end: None,
        }
    }

    /// Responds to the fetch in flight, and then serves the follower until it waits.
    fn respond(&mut self, data: Vec<PartitionData>) {
        let jobs = self.follower.respond(0, data);
        jobs.into_iter().for_each(|job| self.follower.run(job));
        self.serve();
    }

    fn moved(&mut self) {
        let error_code = ErrorCode::OffsetMovedToTieredStorage.code();
        self.respond(vec![PartitionData { error_code, ..Default::default() }]);
    }

    /// Responds to every lookup and runs every job. A fetch stays in flight.
    fn serve(&mut self) {
        loop {
            let runtime = &self.follower.deps.runtime;
            let (requests, jobs) = (runtime.take_requests(), runtime.take_jobs());
            if requests.is_empty() && jobs.is_empty() {
                return;
            }
            for sent in requests {
                match sent.key() {
                    ApiKey::ListOffsets => self.list_offsets(sent),
                    ApiKey::OffsetForLeaderEpoch => self.end_of_epoch(sent),
                    _ => assert!(self.follower.in_flight.insert(0, sent).is_none()),
                }
            }
            jobs.into_iter().for_each(|job| self.follower.run(job));
        }
    }

    fn list_offsets(&self, sent: SentRequest) {
        let request: ListOffsetsRequest = sent.decode();
        let offset = match only(only(request.topics).partitions).timestamp {
            -1 => LOG_END,
            -2 => LOG_START,
            -4 => self.local_start,
            -5 => self.highest_remote,
            other => panic!("unexpected timestamp {other}"),
        };
        let mut found = ListOffsetsPartitionResponse { offset, ..Default::default() };
        if let Some(end) = self.released_end.filter(|_| offset == LOG_START) {
            found.unknown_tagged_fields.push(UnknownTaggedField {
                tag: RELEASED_END,
                data: end.to_be_bytes().to_vec().into(),
            });
        }
        let partitions = vec![found];
        let topics = vec![ListOffsetsTopicResponse {
            name: "orders".into(),
            partitions,
            ..Default::default()
        }];
        let response = ListOffsetsResponse { topics, ..Default::default() };
        sent.respond::<ListOffsetsRequest, _>(&*self.follower.manager, &response);
    }

    fn end_of_epoch(&mut self, sent: SentRequest) {
        let request: OffsetForLeaderEpochRequest = sent.decode();
        let requested = only(only(request.topics).partitions).leader_epoch;
        self.requested.push(requested);
        let (epoch, end) = epochs(&LINEAGE).end_offset_for(LeaderEpoch(requested), Offset(LOG_END));
        let found =
            EpochEndOffset { leader_epoch: epoch.0, end_offset: end.0, ..Default::default() };
        let topics =
            vec![OffsetForLeaderTopicResult { partitions: vec![found], ..Default::default() }];
        let response = OffsetForLeaderEpochResponse { topics, ..Default::default() };
        sent.respond::<OffsetForLeaderEpochRequest, _>(&*self.follower.manager, &response);
    }

    /// Completes the only download. Returns the end offset of its segment.
    fn download(&mut self) -> i64 {
        let (segment, then) = only(std::mem::take(&mut *self.remote.downloads.lock()));
        let next_offset = segment.end.plus(1);
        let mut epochs = epochs(&LINEAGE);
        epochs.truncate_from_end(next_offset);
        let no_producers = [0_u8; 4];
        let snapshot = [&[0, 1][..], &crc32c(&no_producers).to_be_bytes(), &no_producers].concat();
        let (log_start, producer_snapshot) = (Offset::NONE, snapshot.into());
        then(Ok(RemoteState { log_start, next_offset, epochs, producer_snapshot }));
        self.serve();
        segment.end.0
    }

    /// Ends the fetch in flight, which has removed the partition from the session, and lets `millis` pass.
    fn wait(&mut self, millis: i64) {
        if self.follower.in_flight.contains_key(&0) {
            self.respond(Vec::new());
        }
        self.follower.pass(millis);
        self.serve();
    }

    /// Returns the fetch offset, last fetched epoch and log start offset of the fetch in flight.
    fn position(&mut self) -> (i64, i32, i64) {
        let listed = only(only(self.follower.request(0).topics).partitions);
        (listed.fetch_offset, listed.last_fetched_epoch, listed.log_start_offset)
    }

    fn log_end(&self) -> i64 {
        self.follower.partition(0).log_end_offset().0
    }

    /// Builds a response with the record at the follower's log end, from a leader that is far ahead.
    fn record(&self, epoch: i32) -> Vec<PartitionData> {
        let batch = self.follower.deps.batch(Offset(self.log_end()), LeaderEpoch(epoch));
        let records = Some(Records::Bytes(batch.into()));
        vec![PartitionData { records, high_watermark: LOG_END, ..Default::default() }]
    }
}

fn epochs(entries: &[(i32, i64)]) -> EpochCache {
    let mut epochs = EpochCache::default();
    for &(epoch, start) in entries {
        epochs.assign(LeaderEpoch(epoch), Offset(start));
    }
    epochs
}

#[test]
fn a_follower_restarts_after_the_first_segment_that_reaches_the_leaders_disk() {
    let mut tiered = Tiered::new(&[], &[(9, 0), (19, 0), (39, 2)]);
    tiered.moved();
    assert_eq!(tiered.download(), 19);
    tiered.wait(0);
    assert_eq!(tiered.position(), (20, 0, 0), "the log start offset awaits its checkpoint");
    let partition = tiered.follower.partition(0);
    assert_eq!(partition.high_watermark(), Offset(20));
    assert_eq!(tiered.follower.logs.checkpoints.load(Ordering::Relaxed), 1);

    let read = |offset| {
        let read = Read::blocking(Offset(offset), Isolation::Uncommitted, 1);
        partition.read(&Read { leader_only: false, ..read })
    };
    assert!(matches!(read(4), Err(PartitionError::OffsetOutOfRange { .. })));
    assert!(matches!(read(5), Err(PartitionError::MovedToTieredStorage(_))));
    assert!(matches!(read(19), Err(PartitionError::MovedToTieredStorage(_))));
    assert!(read(20).is_ok());
}

#[test]
fn a_follower_that_local_retention_has_outrun_restarts_after_the_last_segment() {
    let mut tiered = Tiered::new(&[], &[(19, 0), (39, 2), (49, 2)]);
    tiered.moved();
    assert_eq!(tiered.download(), 19);
    tiered.wait(0);
    tiered.local_start = 40;
    tiered.moved();
    assert_eq!(tiered.download(), 49);
}

#[test]
fn segments_of_a_discarded_branch_are_skipped() {
    // Epoch 0 ended at offset 24 on the leader, and it never had epoch 1.
    let mut tiered = Tiered::new(&[], &[(25, 0), (27, 0), (29, 1), (39, 2)]);
    tiered.moved();
    assert_eq!((tiered.download(), tiered.log_end()), (39, 40));
    assert_eq!(tiered.requested, [0, 1, 2]);
}

#[test]
fn no_long_poll_delays_a_rebuild() {
    let mut tiered = Tiered::new(&[], &[(19, 0)]);
    tiered.moved();
    assert_eq!(tiered.follower.request(0).max_wait_ms, 25);
    tiered.download();
    tiered.wait(0);
    assert_eq!(tiered.follower.request(0).max_wait_ms, 500);
}

#[test]
fn a_slow_download_is_not_started_twice() {
    let mut tiered = Tiered::new(&[], &[(19, 0)]);
    for _ in 0..3 {
        tiered.moved();
        tiered.wait(1000);
    }
    assert_eq!((tiered.download(), tiered.log_end()), (19, 20));
}

#[test]
fn a_failed_rebuild_is_retried_after_a_growing_backoff() {
    let mut tiered = Tiered::new(&[], &[(19, 0)]);
    for backoff in [1000, 2000] {
        tiered.moved();
        let (_, then) = only(std::mem::take(&mut *tiered.remote.downloads.lock()));
        then(Err("the store is down".to_owned()));
        tiered.serve();
        tiered.wait(backoff - 1);
        assert!(tiered.follower.in_flight.is_empty(), "before {backoff} ms");
        tiered.wait(1);
    }
    tiered.moved();
    assert_eq!((tiered.download(), tiered.log_end()), (19, 20));
}

#[test]
fn a_state_is_not_installed_in_a_later_leader_epoch() {
    let mut tiered = Tiered::new(&[], &[(19, 0)]);
    tiered.moved();
    let Follower { deps, manager, .. } = &tiered.follower;
    let next = image(topic("orders", &[2, LOCAL], LEADER_EPOCH + 1));
    deps.publish(next, &tiered.follower.partition(0));
    manager.on_topics_changed(&deps.cache.image(), &[TOPIC_ID].into());
    assert_eq!((tiered.download(), tiered.log_end()), (19, 0));
}

#[test]
fn a_state_is_not_installed_over_a_log_that_has_passed_it() {
    let mut tiered = Tiered::new(&[], &[(19, 0)]);
    tiered.moved();
    tiered.wait(1000);
    for _ in 0..21 {
        tiered.respond(tiered.record(0));
    }
    assert_eq!((tiered.download(), tiered.log_end()), (19, 21));
}

#[test]
fn an_empty_follower_may_skip_to_the_last_tiered_offset() {
    for local_start in [LOG_START, 20] {
        let mut tiered = Tiered::new(&[LAST_TIERED], &[(19, 0), (49, 2), (55, 1)]);
        tiered.local_start = local_start;
        match local_start {
            LOG_START => tiered.respond(tiered.record(0)),
            _ => tiered.moved(),
        }
        assert_eq!((tiered.download(), tiered.log_end()), (49, 50), "local start {local_start}");
    }
}

#[test]
fn an_empty_follower_copies_the_local_log_if_nothing_is_uploaded() {
    let mut tiered = Tiered::new(&[LAST_TIERED], &[]);
    (tiered.local_start, tiered.highest_remote) = (LOG_START, -1);
    tiered.respond(tiered.record(0));
    assert_eq!(tiered.log_end(), 0);
    tiered.wait(0);
    tiered.respond(tiered.record(0));
    assert_eq!(tiered.log_end(), 1);
}

#[test]
fn a_divergence_below_the_local_log_start_empties_the_log() {
    let mut tiered = Tiered::new(&[], &[(19, 0)]);
    tiered.moved();
    tiered.download();
    tiered.wait(0);
    let diverging_epoch = Diverging { epoch: 0, end_offset: 12, ..Default::default() };
    tiered.respond(vec![PartitionData { diverging_epoch, ..Default::default() }]);
    let checkpointed = *tiered.follower.logs.checkpointed.lock();
    assert_eq!(checkpointed, Some((Offset(LOG_START), Offset(20))));
    assert_eq!(tiered.follower.partition(0).high_watermark(), Offset(LOG_START));
    assert_eq!(tiered.position(), (LOG_START, -1, 0), "the log start offset awaits its checkpoint");
}

/// Checks that `adopt` raises the log start offset only after the disk has the leader's released end.
fn assert_stores_the_released_end_first(adopt: impl Fn(&mut Tiered)) {
    let mut tiered = Tiered { released_end: Some(2), ..Tiered::new(&[], &[(19, 0)]) };
    let fault = Fault::on(OpKind::Write).path("*ottla-remote-start*").error(Errno::NoSpace);
    tiered.follower.deps.disks.lock()[0].fail(fault.times(2));
    let partition = tiered.follower.partition(0);
    for expected in [(0, 0), (0, 0), (LOG_START, 2)] {
        adopt(&mut tiered);
        let starts =
            partition.with_replica(|log, _| (log.log_start_offset().0, log.released_end().0));
        assert_eq!(starts.unwrap(), expected);
        tiered.wait(2000);
    }
}

#[test]
fn a_rebuild_stores_the_released_end_first() {
    assert_stores_the_released_end_first(|tiered| {
        tiered.moved();
        tiered.download();
    });
}

#[test]
fn a_full_truncation_stores_the_released_end_first() {
    assert_stores_the_released_end_first(|tiered| {
        let error_code = ErrorCode::OffsetOutOfRange.code();
        tiered.respond(vec![PartitionData { error_code, ..Default::default() }]);
    });
}
