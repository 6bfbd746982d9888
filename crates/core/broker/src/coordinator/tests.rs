//! The coordinator runtime without a broker, with one group shard on a real partition in memory.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use ottla_coordinator::{CommandContext, GroupOperation, GroupResponse, TopicFilter};
use ottla_fixtures::fake::{Deps, LOCAL, image, only, topic};
use ottla_protocol::ids::Offset;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ottla_protocol::messages::{
    ConsumerGroupHeartbeatRequest, OffsetCommitRequest, PartitionRecord, TopicRecord,
};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_replication::partition::Partition;
use ottla_runtime::wait::Promise;

use super::group::OFFSETS_TOPIC;
use super::runtime::{Submission, internal_context};
use super::{CoordinatorJob, Coordinators};

const GROUP: &str = "billing";
const FOLLOWER: i32 = 2;
const ORDERS_ID: Uuid = Uuid([5; 16]);

/// The coordinators of a broker that leads the only `__consumer_offsets` partition, with one follower.
struct Fixture {
    deps: Deps,
    partition: Arc<Partition>,
    coordinators: Coordinators,
}

impl Fixture {
    fn unloaded() -> Self {
        let topic_id = ORDERS_ID;
        let orders = [
            TopicRecord { name: "orders".into(), topic_id, ..Default::default() }.into(),
            PartitionRecord { topic_id, partition_id: 0, ..Default::default() }.into(),
        ];
        let offsets = topic(OFFSETS_TOPIC, &[LOCAL, FOLLOWER], 0);
        let deps = Deps::new(&[], image(offsets.into_iter().chain(orders)));
        let partition = deps.create_partition();
        let coordinators = Coordinators::new(
            deps.runtime.clone(),
            deps.cache.clone(),
            deps.peers(),
            deps.partitions.clone(),
            Arc::default(),
        );
        Self { deps, partition, coordinators }
    }

    fn loaded() -> Self {
        let fixture = Self::unloaded();
        fixture.elect();
        fixture.run_jobs();
        fixture
    }

    fn elect(&self) {
        self.coordinators.on_leader_change(&self.partition, None);
    }

    fn run_jobs(&self) {
        for job in self.deps.runtime.take_jobs() {
            match job {
                CoordinatorJob::LoadShard(partition) => self.coordinators.load(&partition),
                CoordinatorJob::Committed(partition) => self.coordinators.on_committed(&partition),
                CoordinatorJob::Backlog(partition, _) => self.coordinators.run_backlog(&partition),
                _ => panic!("unexpected job"),
            }
        }
    }

    /// Advances the high watermark to `offset` through a fetch of the follower.
    fn replicate_to(&self, offset: Offset) {
        self.deps.follower_fetch(&self.partition, FOLLOWER, offset);
        assert_eq!(self.partition.high_watermark(), offset);
        self.run_jobs();
    }

    fn submit(&self, command: GroupOperation) -> Arc<Promise<GroupResponse>> {
        let context = CommandContext { api_version: 9, ..internal_context(&*self.deps.runtime) };
        let submission = Submission { command, context, guard: None };
        self.coordinators.groups().submit(&self.coordinators, 0, submission)
    }

    /// Commits an offset of `orders-0` as a client that is not a member of the group.
    fn commit(&self, committed_offset: i64) -> Arc<Promise<GroupResponse>> {
        let partitions =
            vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let topic = OffsetCommitRequestTopic {
            name: "orders".into(),
            topic_id: ORDERS_ID,
            partitions,
            ..Default::default()
        };
        self.submit(GroupOperation::OffsetCommit(OffsetCommitRequest {
            group_id: GROUP.into(),
            topics: vec![topic],
            ..Default::default()
        }))
    }

    fn join_another_group(&self) {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "other".into(),
            member_id: "member".into(),
            rebalance_timeout_ms: 1000,
            subscribed_topic_names: Some(vec!["orders".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        self.submit(GroupOperation::ConsumerGroupHeartbeat {
            request: request.into(),
            filter: <_>::default(),
        });
    }

    /// Joins a group with a regex that takes a second for each of the two topics.
    fn join_with_slow_regex(&self, group: &str) -> Arc<Promise<GroupResponse>> {
        self.join_with_regex(group, 1000)
    }

    fn join_with_regex(&self, group: &str, millis_per_topic: i64) -> Arc<Promise<GroupResponse>> {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: "member".into(),
            rebalance_timeout_ms: 1000,
            subscribed_topic_regex: Some(".*".into()),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        let runtime = Arc::clone(&self.deps.runtime);
        let filter = TopicFilter::new(move |_| {
            runtime.advance(millis_per_topic);
            true
        });
        self.submit(GroupOperation::ConsumerGroupHeartbeat { request: request.into(), filter })
    }

    fn fetch_offset(&self) -> i64 {
        let group =
            OffsetFetchRequestGroup { group_id: GROUP.into(), topics: None, ..Default::default() };
        let response =
            self.submit(GroupOperation::OffsetFetch { group, require_stable: false }).try_take();
        let Some(GroupResponse::OffsetFetch(group)) = response else { panic!("got {response:?}") };
        only(only(group.topics).partitions).committed_offset
    }
}

/// Returns the error code of a commit, or `None` while it waits.
fn outcome(commit: &Promise<GroupResponse>) -> Option<ErrorCode> {
    let GroupResponse::OffsetCommit(response) = commit.try_take()? else {
        panic!("expected OffsetCommit")
    };
    Some(ErrorCode::from_code(only(only(response.topics).partitions).error_code).unwrap())
}

#[test]
fn a_shard_rejects_commands_until_it_is_loaded() {
    let fixture = Fixture::unloaded();
    assert_eq!(outcome(&fixture.commit(42)), Some(ErrorCode::NotCoordinator));
    fixture.elect();
    assert_eq!(outcome(&fixture.commit(42)), Some(ErrorCode::CoordinatorLoadInProgress));
    assert_eq!(fixture.partition.log_end_offset(), Offset(0));

    fixture.run_jobs();
    let commit = fixture.commit(42);
    fixture.replicate_to(Offset(1));
    assert_eq!(outcome(&commit), Some(ErrorCode::None));
}

#[test]
fn an_offset_commit_responds_only_once_the_high_watermark_covers_it() {
    let fixture = Fixture::loaded();
    let commits = [fixture.commit(42), fixture.commit(43)];
    let outcomes = || commits.each_ref().map(|commit| outcome(commit));
    fixture.run_jobs();
    assert_eq!(fixture.partition.log_end_offset(), Offset(2));
    assert_eq!(outcomes(), [None, None]);

    fixture.replicate_to(Offset(1));
    assert_eq!(outcomes(), [Some(ErrorCode::None), None]);
    fixture.replicate_to(Offset(2));
    assert_eq!(outcome(&commits[1]), Some(ErrorCode::None));
}

#[test]
fn unloading_fails_a_waiting_commit_with_not_coordinator() {
    let fixture = Fixture::loaded();
    let commit = fixture.commit(42);
    assert_eq!(outcome(&commit), None);

    fixture.coordinators.unload(&fixture.partition);
    assert_eq!(outcome(&commit), Some(ErrorCode::NotCoordinator));
}

#[test]
fn a_reload_replays_the_commit() {
    let fixture = Fixture::loaded();
    fixture.commit(42);
    fixture.replicate_to(Offset(1));
    fixture.coordinators.unload(&fixture.partition);

    fixture.elect();
    fixture.run_jobs();
    assert_eq!(fixture.fetch_offset(), 42);
}

#[test]
fn a_new_leader_epoch_loads_a_shard_that_is_unloaded() {
    let fixture = Fixture::loaded();
    fixture.coordinators.unload(&fixture.partition);
    fixture
        .coordinators
        .on_leader_change(&fixture.partition, Some(fixture.partition.leader_epoch()));
    fixture.run_jobs();
    assert_eq!(fixture.coordinators.groups().loaded_indexes(), [0]);
}

#[test]
fn an_assignment_runs_in_a_job_and_later_commands_follow_in_order() {
    let fixture = Fixture::loaded();
    fixture.join_another_group();
    let commits: Vec<_> = (1..=100).map(|offset| fixture.commit(offset)).collect();
    assert_eq!(fixture.partition.log_end_offset(), Offset(0));
    fixture.run_jobs();
    fixture.commit(101);
    fixture.run_jobs();
    fixture.replicate_to(fixture.partition.log_end_offset());
    assert!(commits.iter().all(|commit| outcome(commit) == Some(ErrorCode::None)));
    assert_eq!(fixture.fetch_offset(), 101);
}

#[test]
fn neither_a_command_nor_a_followers_fetch_waits_for_a_busy_shard() {
    let fixture = Fixture::loaded();
    let first = fixture.commit(42);
    // `look` holds the shard's lock.
    fixture.coordinators.groups().inspect(|_| fixture.replicate_to(Offset(1)));
    assert_eq!(outcome(&first), None);
    fixture.run_jobs();
    assert_eq!(outcome(&first), Some(ErrorCode::None));

    let second = only(fixture.coordinators.groups().inspect(|_| fixture.commit(43)));
    fixture.run_jobs();
    fixture.replicate_to(Offset(2));
    assert_eq!(outcome(&second), Some(ErrorCode::None));
}

#[test]
fn unloading_fails_the_backlog() {
    let fixture = Fixture::loaded();
    fixture.join_another_group();
    let commit = fixture.commit(42);
    fixture.coordinators.unload(&fixture.partition);
    assert_eq!(outcome(&commit), Some(ErrorCode::NotCoordinator));
    fixture.elect();
    fixture.run_jobs();
    assert_eq!(fixture.partition.log_end_offset(), Offset(0));
}

#[test]
fn a_session_does_not_expire_while_its_heartbeat_is_in_the_backlog() {
    let fixture = Fixture::loaded();
    fixture.join_another_group();
    fixture.run_jobs();
    let end = fixture.partition.log_end_offset();
    let tick_after_a_minute = || {
        fixture.deps.runtime.advance(60_000);
        fixture.coordinators.tick(internal_context(&*fixture.deps.runtime).now);
        fixture.run_jobs();
        fixture.partition.log_end_offset()
    };
    fixture.join_another_group();
    assert_eq!(tick_after_a_minute(), end);
    assert!(tick_after_a_minute() > end, "a silent member expires");
}

/// Returns the error code of a heartbeat, and the number of assigned topics.
fn assigned(heartbeat: &Promise<GroupResponse>) -> (i16, usize) {
    let response = heartbeat.try_take();
    let Some(GroupResponse::ConsumerGroupHeartbeat(response)) = response else {
        panic!("got {response:?}")
    };
    (response.error_code, response.assignment.map_or(0, |it| it.topic_partitions.len()))
}

#[test]
fn a_commit_does_not_wait_for_slow_regexes() {
    let fixture = Fixture::loaded();
    let joins = ["a", "b"].map(|group| fixture.join_with_slow_regex(group));
    let commit = fixture.commit(42);
    (0..5).for_each(|_| fixture.run_jobs());
    fixture.replicate_to(Offset(1));
    assert_eq!(outcome(&commit), Some(ErrorCode::None));
    fixture.replicate_to(fixture.partition.log_end_offset());
    assert_eq!(joins.map(|join| assigned(&join)), [(0, 2); 2]);
}

#[test]
fn a_fast_regex_does_not_wait_for_the_slow_regexes_of_other_groups() {
    let fixture = Fixture::loaded();
    let slow = ["a", "b", "c"].map(|group| fixture.join_with_slow_regex(group));
    let fast = fixture.join_with_regex("d", 0);
    (0..2).for_each(|_| fixture.run_jobs());
    fixture.replicate_to(fixture.partition.log_end_offset());
    assert_eq!(assigned(&fast), (0, 2));
    assert!(slow[2].try_take().is_none());
}

#[test]
fn a_heartbeat_does_not_overtake_a_slow_regex_of_its_own_group() {
    let fixture = Fixture::loaded();
    let _slow = ["a", "b"].map(|group| fixture.join_with_slow_regex(group));
    let newer = fixture.join_with_regex("b", 0);
    (0..2).for_each(|_| fixture.run_jobs());
    fixture.replicate_to(fixture.partition.log_end_offset());
    assert!(newer.try_take().is_none());
}

#[test]
fn many_slow_regexes_take_few_slices_before_the_next_command() {
    let fixture = Fixture::loaded();
    let now = || internal_context(&*fixture.deps.runtime).now.monotonic;
    let started = now();
    (0..15).for_each(|group| drop(fixture.join_with_slow_regex(&group.to_string())));
    (0..2).for_each(|_| fixture.run_jobs());
    assert_eq!(now().since(started).as_secs(), 2 + 4, "two slices of the first, and four trials");
}

#[test]
fn a_slow_join_fails_before_its_client_times_out() {
    let fixture = Fixture::loaded();
    let join = fixture.join_with_slow_regex("a");
    fixture.deps.runtime.advance(20_000);
    (0..5).for_each(|_| fixture.run_jobs());
    assert_eq!(assigned(&join).0, ErrorCode::CoordinatorLoadInProgress.code());
    assert_eq!(fixture.partition.log_end_offset(), Offset(0));
}

#[test]
fn unloading_fails_the_heartbeats_whose_regexes_are_being_matched() {
    let fixture = Fixture::loaded();
    let joins = ["a", "b", "c"].map(|group| fixture.join_with_slow_regex(group));
    (0..2).for_each(|_| fixture.run_jobs());
    fixture.coordinators.unload(&fixture.partition);
    assert_eq!(joins.map(|join| assigned(&join).0), [ErrorCode::NotCoordinator.code(); 3]);
}

#[test]
fn the_metadata_publisher_does_not_wait_for_a_busy_shard() {
    let fixture = Fixture::loaded();
    // Completes the search for deleted topics that follows a load.
    fixture.coordinators.tick(internal_context(&*fixture.deps.runtime).now);
    fixture.commit(42);
    let Fixture { coordinators, partition, deps } = &fixture;
    let without_orders = Arc::new(image(topic(OFFSETS_TOPIC, &[LOCAL, FOLLOWER], 0)));
    let changes = [&deps.cache.image(), &without_orders].map(|old| without_orders.delta_from(old));
    let (finish, finished) = mpsc::channel();
    std::thread::scope(|scope| {
        // `look` holds the shard's lock.
        coordinators.groups().inspect(|_| {
            scope.spawn(|| {
                changes.iter().for_each(|changed| coordinators.publish(&without_orders, changed));
                coordinators.on_leader_change(partition, Some(partition.leader_epoch()));
                finish.send(()).unwrap();
            });
            finished.recv_timeout(Duration::from_secs(30)).unwrap();
        })
    });
    coordinators.tick(internal_context(&*deps.runtime).now);
    assert_eq!(partition.log_end_offset(), Offset(2), "the deleted topic's offset has a tombstone");
}
