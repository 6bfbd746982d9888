//! A share partition on node 1 whose share coordinator is node 2.

use ottla_broker::TrafficClass;
use ottla_broker::coordinator::group::OFFSETS_TOPIC;
use ottla_broker::jobs::Job;
use ottla_coordinator::ShareKey;
use ottla_protocol::messages as m;
use ottla_protocol::records::BatchOptions;
use ottla_protocol::{ErrorCode, Uuid};

use crate::coordinators::cluster::{Cluster, Sent, code, produce_request};

const RECORDS: i64 = 10;

pub(super) fn topic_id(cluster: &Cluster) -> Uuid {
    cluster.node(1).broker.image().topic("t").unwrap().id
}

fn create_group(cluster: &mut Cluster) {
    use m::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic as Topic;
    cluster.create_replicated(OFFSETS_TOPIC, &[1]);
    cluster.create_replicated("t", &[1]);
    let partitions = vec![Default::default()];
    let topics = vec![Topic { topic_name: "t".into(), partitions, ..Default::default() }];
    let request =
        m::AlterShareGroupOffsetsRequest { group_id: "g".into(), topics, ..Default::default() };
    let response = cluster.call(1, 0, &request);
    assert_eq!(code(response.error_code), ErrorCode::None);
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
}

/// A member has acquired all records.
pub(super) fn start() -> Cluster {
    let mut cluster = Cluster::for_coordinators(&[]);
    cluster.create_replicated("__share_group_state", &[2, 3, 4]);
    create_group(&mut cluster);
    for _ in 0..RECORDS {
        cluster.call(1, 9, &produce_request("t", BatchOptions::default()));
    }
    let topic = m::share_fetch_request::FetchTopic {
        topic_id: topic_id(&cluster),
        partitions: vec![Default::default()],
        ..Default::default()
    };
    let request = m::ShareFetchRequest {
        group_id: Some("g".into()),
        member_id: Some("m".into()),
        max_wait_ms: 500,
        max_bytes: 1 << 20,
        max_records: 100,
        batch_size: 100,
        topics: vec![topic],
        ..Default::default()
    };
    assert!(!cluster.call(1, 1, &request).responses[0].partitions[0].acquired_records.is_empty());
    cluster
}

/// Accepts a record. Records must be accepted in order, because the offset gives the session epoch.
pub(super) fn accept(cluster: &Cluster, offset: i64) -> Sent<m::ShareAcknowledgeRequest> {
    use m::share_acknowledge_request as r;
    let acknowledgement_batches = vec![r::AcknowledgementBatch {
        first_offset: offset,
        last_offset: offset,
        acknowledge_types: vec![1],
        ..Default::default()
    }];
    let partitions =
        vec![r::AcknowledgePartition { acknowledgement_batches, ..Default::default() }];
    let topic =
        r::AcknowledgeTopic { topic_id: topic_id(cluster), partitions, ..Default::default() };
    let request = m::ShareAcknowledgeRequest {
        group_id: Some("g".into()),
        member_id: Some("m".into()),
        share_session_epoch: offset as i32 + 1,
        topics: vec![topic],
        ..Default::default()
    };
    cluster.send(1, 1, &request)
}

pub(super) fn error(response: &m::ShareAcknowledgeResponse) -> ErrorCode {
    code(response.responses[0].partitions[0].error_code)
}

fn lag(cluster: &mut Cluster) -> i64 {
    use m::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as Group;
    let groups = vec![Group { group_id: "g".into(), topics: None, ..Default::default() }];
    let request = m::DescribeShareGroupOffsetsRequest { groups, ..Default::default() };
    cluster.call(1, 1, &request).groups[0].topics[0].partitions[0].lag
}

#[test]
fn altering_offsets_waits_for_the_creation_of_the_state_topic() {
    create_group(&mut Cluster::for_coordinators(&[]));
}

#[test]
fn an_acknowledgement_is_stored_by_the_next_coordinator() {
    let mut cluster = start();
    cluster.kill(2);
    let sent = accept(&cluster, 0);
    cluster.pass(4000);
    assert_eq!(error(&cluster.receive(sent)), ErrorCode::None);
    assert_eq!(lag(&mut cluster), RECORDS - 1);
}

#[test]
fn retries_end_and_the_client_is_not_told_to_retry_forever() {
    let mut cluster = start();
    cluster.broken = |link| link.line == TrafficClass::Transactions;
    let sent = accept(&cluster, 0);
    cluster.pass(21_000);
    assert_eq!(error(&cluster.receive(sent)), ErrorCode::CoordinatorNotAvailable);
    assert_eq!(error(&cluster.receive(accept(&cluster, 1))), ErrorCode::InvalidRecordState);
}

#[test]
fn concurrent_acknowledgements_share_a_write() {
    let mut cluster = start();
    cluster.coordinator_requests = 0;
    let all: Vec<_> = (0..RECORDS).map(|offset| accept(&cluster, offset)).collect();
    for sent in all {
        assert_eq!(error(&cluster.receive(sent)), ErrorCode::None);
    }
    assert_eq!(cluster.coordinator_requests, 2);
    assert_eq!(lag(&mut cluster), 0);
}

fn initialize(cluster: &mut Cluster, state_epoch: i32, start_offset: i64) {
    use m::initialize_share_group_state_request::{InitializeStateData, PartitionData};
    let partitions = vec![PartitionData { state_epoch, start_offset, ..Default::default() }];
    let topics =
        vec![InitializeStateData { topic_id: topic_id(cluster), partitions, ..Default::default() }];
    let request =
        m::InitializeShareGroupStateRequest { group_id: "g".into(), topics, ..Default::default() };
    assert_eq!(cluster.call(2, 0, &request).results[0].partitions[0].error_code, 0);
}

#[test]
fn a_duplicate_initialization_keeps_the_progress() {
    let mut cluster = start();
    cluster.receive(accept(&cluster, 0));
    initialize(&mut cluster, 2, -1);
    assert_eq!(lag(&mut cluster), RECORDS - 1);
}

#[test]
fn a_late_fenced_initialization_does_not_delete_the_state() {
    let mut cluster = start();
    cluster.receive(accept(&cluster, 0));
    let key = ShareKey { group: "g".into(), topic_id: topic_id(&cluster), partition: 0 };
    cluster.node(3).broker.run_job(Job::share_state_fenced(key));
    cluster.pass(200);
    assert_eq!(lag(&mut cluster), RECORDS - 1);
}

#[test]
fn a_new_group_replaces_the_state_of_an_earlier_one() {
    let mut cluster = Cluster::for_coordinators(&[]);
    cluster.create_replicated("__share_group_state", &[2]);
    cluster.create_replicated(OFFSETS_TOPIC, &[1]);
    cluster.create_replicated("t", &[1]);
    initialize(&mut cluster, 1500, 7);
    let join = m::ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(vec!["t".into()]),
        ..Default::default()
    };
    assert_eq!(cluster.call(1, 1, &join).error_code, 0);
    cluster.pass(2000);
    assert_eq!(lag(&mut cluster), -1, "the new group has no start offset yet");
}

#[test]
fn a_write_to_a_silent_coordinator_times_out_early_enough_for_two_retries() {
    let cluster = start();
    let _sent = accept(&cluster, 0);
    let calls = cluster.node(1).world.take_calls();
    let write = calls.iter().find(|call| call.line == TrafficClass::Transactions).unwrap();
    // Retries end after 20 s.
    assert!((write.timeout * 3).as_secs() < 20, "{:?}", write.timeout);
}

fn delete_group(cluster: &mut Cluster) -> ErrorCode {
    let request = m::DeleteGroupsRequest { groups_names: vec!["g".into()], ..Default::default() };
    code(cluster.call(1, 2, &request).results[0].error_code)
}

fn stored_start_offset(cluster: &mut Cluster) -> i64 {
    use m::read_share_group_state_summary_request::ReadStateSummaryData;
    let (topic_id, partitions) = (topic_id(cluster), vec![Default::default()]);
    let topics = vec![ReadStateSummaryData { topic_id, partitions, ..Default::default() }];
    let request =
        m::ReadShareGroupStateSummaryRequest { group_id: "g".into(), topics, ..Default::default() };
    cluster.call(2, 0, &request).results[0].partitions[0].start_offset
}

#[test]
fn a_group_is_deleted_only_after_its_state() {
    let mut cluster = start();
    cluster.broken = |link| link.line == TrafficClass::Transactions;
    assert_eq!(delete_group(&mut cluster), ErrorCode::CoordinatorNotAvailable);
    assert_eq!(stored_start_offset(&mut cluster), 0);
    cluster.broken = |_| false;
    assert_eq!(delete_group(&mut cluster), ErrorCode::None);
    assert_eq!(stored_start_offset(&mut cluster), -1);
    assert_eq!(delete_group(&mut cluster), ErrorCode::GroupIdNotFound);
}

#[test]
fn a_failed_deletion_is_not_retried_behind_the_state_of_a_new_group() {
    let mut cluster = start();
    cluster.broken = |link| link.line == TrafficClass::Transactions;
    delete_group(&mut cluster);
    initialize(&mut cluster, 1500, 7);
    cluster.broken = |_| false;
    cluster.pass(300);
    assert_eq!(stored_start_offset(&mut cluster), 7);
}

#[test]
fn lag_comes_from_the_leader_and_is_unknown_without_it() {
    use m::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic as Topic;
    let mut cluster = Cluster::for_coordinators(&[]);
    cluster.create_replicated(OFFSETS_TOPIC, &[1]);
    cluster.create_replicated("t", &[3]);
    let partitions = vec![Default::default()];
    let topics = vec![Topic { topic_name: "t".into(), partitions, ..Default::default() }];
    let request =
        m::AlterShareGroupOffsetsRequest { group_id: "g".into(), topics, ..Default::default() };
    assert_eq!(code(cluster.call(1, 0, &request).error_code), ErrorCode::None);
    cluster.call(3, 9, &produce_request("t", BatchOptions::default()));
    assert_eq!(lag(&mut cluster), 1);
    cluster.broken = |link| link.line == TrafficClass::ShareLag;
    assert_eq!(lag(&mut cluster), -1);
}

/// Sends a ShareFetch in a session epoch, and returns the first offset that it acquires.
fn fetch(cluster: &mut Cluster, share_session_epoch: i32) -> Option<i64> {
    let (topic_id, partitions) = (topic_id(cluster), vec![Default::default()]);
    let request = m::ShareFetchRequest {
        group_id: Some("g".into()),
        member_id: Some("m".into()),
        share_session_epoch,
        max_wait_ms: 100,
        max_records: 100,
        topics: vec![m::share_fetch_request::FetchTopic {
            topic_id,
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    };
    let sent = cluster.send(1, 1, &request);
    cluster.pass(200);
    let response = cluster.receive(sent);
    assert_eq!(response.error_code, 0);
    Some(response.responses.first()?.partitions[0].acquired_records.first()?.first_offset)
}

#[test]
fn a_failed_first_write_does_not_skip_unacknowledged_records() {
    let mut cluster = Cluster::for_coordinators(&[]);
    cluster.create_replicated("__share_group_state", &[2]);
    cluster.create_replicated("t", &[1]);
    initialize(&mut cluster, 2, -1);
    assert_eq!(fetch(&mut cluster, 0), None);
    for _ in 0..RECORDS {
        cluster.call(1, 9, &produce_request("t", BatchOptions::default()));
    }
    assert_eq!(fetch(&mut cluster, 1), Some(0));
    cluster.broken = |link| link.line == TrafficClass::Transactions;
    let sent = accept(&cluster, 1);
    cluster.pass(21_000);
    assert_eq!(error(&cluster.receive(sent)), ErrorCode::CoordinatorNotAvailable);
    cluster.broken = |_| false;
    assert_eq!(fetch(&mut cluster, 3), Some(0));
}

#[test]
fn a_group_can_be_deleted_after_its_topic() {
    let mut cluster = start();
    let request = m::DeleteTopicsRequest {
        topic_names: vec!["t".into()],
        timeout_ms: 1000,
        ..Default::default()
    };
    assert_eq!(cluster.call(1, 5, &request).responses[0].error_code, 0);
    cluster.pass(1000);
    assert_eq!(delete_group(&mut cluster), ErrorCode::None);
}
