//! The replica manager without a broker, on real partitions in memory.

use std::sync::Arc;

use crate::configure;
use ottla_fixtures::fake::{BROKER_EPOCH, Deps, LOCAL, SentRequest, TOPIC_ID, image, only, topic};
use ottla_metadata::ControllerCommand;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
use ottla_protocol::messages::fetch_request::FetchPartition;
use ottla_protocol::messages::fetch_response::{
    EpochEndOffset, FetchableTopicResponse, PartitionData,
};
use ottla_protocol::messages::{AlterPartitionRequest, FetchRequest, FetchResponse};
use ottla_protocol::{ErrorCode, Records, Uuid};
use ottla_replication::partition::{Directory, Partition, PartitionName, Unsynced};
use ottla_replication::{LocalLogs, Partitions, ReplicaManager, ReplicationJob};
use ottla_runtime::Runtime;
use ottla_runtime::wait::Waiter;
use ottla_storage::{Log, OpenLog};
use ottla_testkit::{MemDisk, log_settings};

const LAG_MAX_MS: i64 = 10_000;

/// A log manager that does no I/O.
struct FakeLogs([Arc<Directory>; 1]);

impl LocalLogs for FakeLogs {
    fn directories(&self) -> &[Arc<Directory>] {
        &self.0
    }

    fn flush(&self, _partition: &Arc<Partition>) {}

    fn keep_truncated(&self, _: &Partition, _: ottla_replication::partition::Endangered) -> bool {
        true
    }

    fn request_log_start_checkpoint(&self, _: &Directory) {}

    fn checkpoint_directory(&self, _: &Directory) -> bool {
        true
    }
}

/// A replica manager with one partition, which the local broker leads in epoch 0.
struct Fixture {
    deps: Deps,
    partition: Arc<Partition>,
    manager: ReplicaManager,
}

impl Fixture {
    fn new() -> Self {
        // With a second log directory, the failure of the first does not end the process.
        let settings = [
            ("replica.lag.time.max.ms", &*LAG_MAX_MS.to_string()),
            ("log.dirs", "/data,/more"),
            ("metadata.log.dir", "/more"),
        ];
        let deps = Deps::new(&settings, image(topic("orders", &[LOCAL, 2, 3], 0)));
        let partition = deps.create_partition();
        let manager = ReplicaManager::new(
            deps.runtime.clone(),
            deps.cache.clone(),
            deps.peers(),
            deps.controller.clone(),
            Arc::new(FakeLogs([partition.directory()])),
            deps.partitions.clone(),
        );
        Self { deps, partition, manager }
    }

    /// Appends a record that broker 2 fetches and broker 3 does not.
    fn with_lagging_follower() -> Self {
        let fixture = Self::new();
        fixture.deps.append(&fixture.partition);
        fixture.deps.follower_fetch(&fixture.partition, 2, Offset(1));
        fixture.deps.follower_fetch(&fixture.partition, 3, Offset(0));
        fixture
    }

    fn check_isr_after(&self, millis: i64) {
        self.deps.runtime.advance(millis);
        let now = self.deps.runtime.now();
        self.manager.maybe_shrink_isr(now);
        self.manager.tick(now);
    }

    /// Makes broker 2 the leader in epoch 1.
    fn become_follower(&self) {
        let image = image(topic("orders", &[2, LOCAL, 3], 1));
        self.deps.publish(Arc::clone(&image), &self.partition);
        self.manager.on_topics_changed(&image, &[TOPIC_ID].into());
    }

    /// Returns the only request that was sent, a Fetch from broker 2, with its only partition.
    fn take_fetch(&self) -> (SentRequest, FetchPartition) {
        let sent = only(self.deps.runtime.take_requests());
        assert_eq!(sent.to.host, "broker-2.invalid");
        let request: FetchRequest = sent.decode();
        let replica = request.replica_state;
        assert_eq!((replica.replica_id, replica.replica_epoch), (LOCAL, BROKER_EPOCH));
        (sent, only(only(request.topics).partitions))
    }

    /// Responds to a Fetch, and runs the jobs that apply the response.
    fn respond(&self, fetch: SentRequest, data: PartitionData) {
        let partitions = vec![data];
        let topic = FetchableTopicResponse { topic_id: TOPIC_ID, partitions, ..Default::default() };
        let response =
            FetchResponse { session_id: 7, responses: vec![topic], ..Default::default() };
        fetch.respond::<FetchRequest, _>(&self.manager, &response);
        let ReplicationJob::Replicate(fetched) = only(self.deps.runtime.take_jobs()) else {
            panic!("expected a job that applies the response");
        };
        self.manager.replicate(fetched);
        // A truncation runs in a job of its own.
        for job in self.deps.runtime.take_jobs() {
            let ReplicationJob::Replicate(fetched) = job else { panic!("expected a truncation") };
            self.manager.replicate(fetched);
        }
    }
}

fn alter_partition(command: ControllerCommand) -> AlterPartitionRequest {
    let ControllerCommand::AlterPartition(request) = command else {
        panic!("expected AlterPartition")
    };
    request
}

#[test]
fn a_lagging_follower_leads_to_an_alter_partition_that_shrinks_the_isr() {
    let fixture = Fixture::with_lagging_follower();
    fixture.check_isr_after(LAG_MAX_MS);
    assert!(fixture.deps.controller.take_commands().is_empty(), "the lag is within the limit");

    fixture.check_isr_after(1);
    let request = alter_partition(only(fixture.deps.controller.take_commands()).0);
    assert_eq!((request.broker_id, request.broker_epoch), (LOCAL, BROKER_EPOCH));
    let proposal = only(only(request.topics).partitions);
    let isr: Vec<_> = proposal.new_isr_with_epochs.iter().map(|member| member.broker_id).collect();
    assert_eq!(isr, [LOCAL, 2]);
    assert_eq!(fixture.partition.high_watermark(), Offset(0), "the proposal is not committed yet");
}

#[test]
fn an_unknown_outcome_resends_the_same_proposal() {
    let fixture = Fixture::with_lagging_follower();
    fixture.check_isr_after(LAG_MAX_MS + 1);
    let (first, response) = only(fixture.deps.controller.take_commands());

    // The follower catches up, so a new evaluation would propose nothing.
    fixture.deps.follower_fetch(&fixture.partition, 3, Offset(1));
    response.complete(Err(ErrorCode::RequestTimedOut));
    fixture.check_isr_after(0);
    assert!(fixture.deps.controller.take_commands().is_empty(), "the retry has a backoff");

    fixture.check_isr_after(1000);
    let (second, _) = only(fixture.deps.controller.take_commands());
    assert_eq!(alter_partition(second), alter_partition(first));
}

#[test]
fn a_follower_appends_the_fetch_response_and_fetches_from_the_new_offset() {
    let fixture = Fixture::new();
    fixture.become_follower();
    let (fetch, first) = fixture.take_fetch();
    assert_eq!((first.fetch_offset, first.current_leader_epoch), (0, 1));

    let batches = [0, 1].map(|offset| fixture.deps.batch(Offset(offset), LeaderEpoch(1)));
    let records = Some(Records::Bytes(batches.concat().into()));
    fixture.respond(fetch, PartitionData { records, high_watermark: 1, ..Default::default() });
    assert_eq!(fixture.partition.log_end_offset(), Offset(2));
    assert_eq!(fixture.partition.high_watermark(), Offset(1));
    let (_, next) = fixture.take_fetch();
    assert_eq!((next.fetch_offset, next.last_fetched_epoch), (2, 1));
}

#[test]
fn a_diverging_epoch_truncates_the_follower() {
    let fixture = Fixture::new();
    for _ in 0..3 {
        fixture.deps.append(&fixture.partition);
    }
    fixture.become_follower();
    let (fetch, first) = fixture.take_fetch();
    assert_eq!((first.fetch_offset, first.last_fetched_epoch), (3, 0));

    let diverging_epoch = EpochEndOffset { epoch: 0, end_offset: 1, ..Default::default() };
    fixture.respond(fetch, PartitionData { diverging_epoch, ..Default::default() });
    assert_eq!(fixture.partition.log_end_offset(), Offset(1));
    let (_, next) = fixture.take_fetch();
    assert_eq!((next.fetch_offset, next.last_fetched_epoch), (1, 0));
}

#[test]
fn a_high_watermark_that_a_follower_advances_is_checkpointed() {
    let Fixture { deps, partition, .. } = Fixture::with_lagging_follower();
    let directory = partition.directory();
    directory.changed.take_high_watermarks();
    deps.follower_fetch(&partition, 3, Offset(1));
    assert_eq!(partition.high_watermark(), Offset(1));
    assert!(directory.changed.has_high_watermarks());
}

#[test]
fn a_snapshot_of_the_replicas_is_sorted_by_topic_id_and_index() {
    let Fixture { deps, partition, .. } = Fixture::new();
    let (partitions, zero, now) = (Partitions::default(), Offset::ZERO, deps.runtime.now());
    let of_topic = |id| [0, 2].map(|index| (Uuid([id; 16]), PartitionIndex(index)));
    let ids: Vec<_> = (1..9).flat_map(of_topic).collect();
    for &(topic_id, index) in ids.iter().rev() {
        let options = OpenLog {
            has_own_rolls: false,
            keeps_lost_end: false,
            known_start: None,
            leader_epoch: None,
            suspends_expiry: false,
            recovery_point: zero,
            log_start_offset: zero,
            clean: false,
            now,
        };
        let name = PartitionName { topic: "orders".into(), topic_id, index };
        let (disk, directory) = (Arc::new(MemDisk::with_dirs(&["/data"])), partition.directory());
        let path = directory.path.join(name.to_string());
        let (log, _) = Log::open(disk, path, log_settings(), options).unwrap();
        let config = Arc::clone(&partition.topic_settings());
        partitions.insert(Arc::new(Partition::new(name, directory, log, config)));
    }
    let all = partitions.all().into_iter().map(|it| (it.name.topic_id, it.name.index));
    assert_eq!(all.collect::<Vec<_>>(), ids);
}

#[test]
fn a_directory_remembers_that_a_log_was_ahead_of_the_metadata() {
    let Fixture { deps, partition, .. } = Fixture::with_lagging_follower();
    let mut state = deps.cache.image().partition(TOPIC_ID, partition.name.index).unwrap().clone();
    let mut lead_in = |epoch| {
        state.leader_epoch = LeaderEpoch(epoch);
        partition.apply_metadata(&state, &deps.cache, deps.runtime.now());
        (partition.is_ahead_of_metadata(), partition.directory().had_log_ahead())
    };
    assert_eq!(lead_in(5), (false, false));
    deps.append(&partition);
    assert_eq!(lead_in(3), (true, true));
    assert_eq!(lead_in(6), (false, true));
}

#[test]
fn below_min_isr_only_the_leader_reports_not_enough_replicas() {
    let Fixture { deps, partition, .. } = Fixture::new();
    configure(&partition, |topic| topic.min_insync_replicas = 2);
    let mut state = deps.cache.image().partition(TOPIC_ID, partition.name.index).unwrap().clone();
    for (leader, want) in
        [(LOCAL, ErrorCode::NotEnoughReplicas), (2, ErrorCode::NotLeaderOrFollower)]
    {
        state.leader = BrokerId(leader);
        state.isr = std::iter::once(state.leader).collect();
        partition.apply_metadata(&state, &deps.cache, deps.runtime.now());
        assert_eq!(ErrorCode::from(&partition.check_in_sync().unwrap_err()), want);
    }
}

#[test]
fn unsynced_records_are_flushed_when_commits_begin_to_need_an_fsync() {
    let Fixture { deps, partition, .. } = Fixture::with_lagging_follower();
    configure(&partition, |topic| topic.flush_messages = 1);
    assert!(matches!(partition.unsynced(deps.runtime.now()), Unsynced::Due));
}

#[test]
fn without_a_commit_only_a_change_that_decides_a_waiting_write_wakes_it() {
    let Fixture { deps, partition, .. } = Fixture::with_lagging_follower();
    let wakes = |change: &dyn Fn()| {
        let waiter = Waiter::polled();
        partition.on_commit(&waiter);
        change();
        assert_eq!(partition.high_watermark(), Offset(0));
        waiter.has_fired()
    };
    let flush = || {
        let work = partition.flush_work().unwrap();
        partition.flushed(work.run().map(|()| work.covers), deps.runtime.now());
    };
    let configure = |flush_messages, min_insync_replicas| {
        configure(&partition, |topic| {
            topic.flush_messages = flush_messages;
            topic.min_insync_replicas = min_insync_replicas;
        });
    };
    let shrink_isr = || {
        let image = deps.cache.image();
        let mut state = image.partition(TOPIC_ID, partition.name.index).unwrap().clone();
        state.isr = [LOCAL, 3].map(BrokerId).into_iter().collect();
        partition.apply_metadata(&state, &deps.cache, deps.runtime.now());
    };
    assert!(!wakes(&flush), "nothing waits for a background flush");
    assert!(!wakes(&|| configure(1, 3)));
    assert!(wakes(&flush), "acks=1 waits for the fsync");
    assert!(wakes(&|| configure(i64::MAX, 3)), "acks=1 no longer waits for an fsync");
    assert!(wakes(&shrink_isr), "a marker fails below min ISR");
    assert!(!wakes(&|| configure(i64::MAX, 2)));
    assert!(wakes(&|| configure(i64::MAX, 3)), "a marker fails below a raised min ISR");
}

#[test]
fn a_leader_in_an_offline_directory_does_not_shrink_the_isr() {
    let fixture = Fixture::with_lagging_follower();
    fixture.partition.directory().take_offline("the disk failed");
    fixture.check_isr_after(LAG_MAX_MS + 1);
    assert!(fixture.deps.controller.take_commands().is_empty());
}

#[test]
fn a_flush_that_ends_while_flushes_are_suspended_does_not_advance_the_recovery_point() {
    let Fixture { deps, partition, .. } = Fixture::with_lagging_follower();
    assert!(partition.request_flush());
    let work = partition.flush_work().unwrap();
    partition.suspend_flushes();
    partition.flushed(work.run().map(|()| work.covers), deps.runtime.now());
    assert_eq!((partition.recovery_point(), partition.request_flush()), (Offset(0), false));
    partition.release_flushes();
    assert!(partition.request_flush());
}

#[test]
fn a_checkpointed_or_fetched_high_watermark_stays_within_the_log() {
    let fixture = Fixture::with_lagging_follower();
    fixture.become_follower();
    let partition = &fixture.partition;
    fixture
        .respond(fixture.take_fetch().0, PartitionData { high_watermark: 9, ..Default::default() });
    assert_eq!(partition.high_watermark(), Offset(1));
    partition.update_log(|log, _| Ok(log.increase_log_start_offset(Offset(1)))).unwrap();
    for checkpointed in [0, 9] {
        partition.restore_high_watermark(Offset(checkpointed));
        assert_eq!(partition.high_watermark(), Offset(1), "{checkpointed}");
    }
}
