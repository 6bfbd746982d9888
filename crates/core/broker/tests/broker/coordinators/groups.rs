//! Offsets whose coordinator is node 2.

use ottla_broker::TrafficClass;
use ottla_broker::coordinator::group::OFFSETS_TOPIC;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages as m;

use crate::coordinators::cluster::{Cluster, code};

fn start() -> Cluster {
    let mut cluster = Cluster::for_coordinators(&[]);
    cluster.create_replicated(OFFSETS_TOPIC, &[2, 3]);
    cluster.create_replicated("t", &[1]);
    assert_eq!(cluster.call(2, 8, &commit(5)).topics[0].partitions[0].error_code, 0);
    cluster
}

pub(super) fn commit(committed_offset: i64) -> m::OffsetCommitRequest {
    use m::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    let topic = OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() };
    m::OffsetCommitRequest { group_id: "g".into(), topics: vec![topic], ..Default::default() }
}

pub(super) fn fetch(require_stable: bool) -> m::OffsetFetchRequest {
    let topics = Some(vec![m::offset_fetch_request::OffsetFetchRequestTopic {
        name: "t".into(),
        partition_indexes: vec![0],
        ..Default::default()
    }]);
    m::OffsetFetchRequest { group_id: "g".into(), topics, require_stable, ..Default::default() }
}

pub(super) fn offset(response: &m::OffsetFetchResponse) -> i64 {
    response.topics[0].partitions[0].committed_offset
}

#[test]
fn reads_neither_see_nor_wait_for_unreplicated_commits() {
    let mut cluster = start();
    cluster.stalled = |link| link.line == TrafficClass::Replicas;
    let _commits = [8, 9].map(|offset| cluster.send(2, 8, &commit(offset)));
    assert_eq!(offset(&cluster.call(2, 7, &fetch(false))), 5);
    assert_eq!(cluster.call(2, 4, &m::ListGroupsRequest::default()).groups.len(), 1);
    let describe = m::DescribeGroupsRequest { groups: vec!["g".into()], ..Default::default() };
    assert_eq!(cluster.call(2, 5, &describe).groups[0].error_code, 0);

    let stable = cluster.send(2, 7, &fetch(true));
    cluster.stalled = |_| false;
    assert_eq!(offset(&cluster.receive(stable)), 9, "a stable read waits for the commits");
    assert_eq!(offset(&cluster.call(2, 7, &fetch(false))), 9);
}

#[test]
fn a_commit_below_min_isr_is_rejected_without_an_append() {
    let mut cluster = start();
    cluster.kill(3);
    cluster.pass(4000);
    let error = cluster.call(2, 8, &commit(9)).topics[0].partitions[0].error_code;
    assert_eq!(code(error), ErrorCode::CoordinatorNotAvailable);
    assert_eq!(cluster.log_end(2, OFFSETS_TOPIC).0, 1);
    assert_eq!(offset(&cluster.call(2, 7, &fetch(true))), 5);
}

#[test]
fn offset_fetch_v1_reports_a_coordinator_error_for_each_partition() {
    let response = start().call(3, 1, &fetch(false));
    assert_eq!(code(response.topics[0].partitions[0].error_code), ErrorCode::NotCoordinator);
}

#[test]
fn a_new_member_gets_its_id_although_the_offsets_are_not_replicated() {
    let mut cluster = start();
    cluster.stalled = |link| link.line == TrafficClass::Replicas;
    let _commit = cluster.send(2, 8, &commit(8));
    let protocol = m::join_group_request::JoinGroupRequestProtocol {
        name: "range".into(),
        ..Default::default()
    };
    let join = m::JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 45_000,
        protocol_type: "consumer".into(),
        protocols: vec![protocol],
        ..Default::default()
    };
    let sent = cluster.send(2, 5, &join);
    cluster.pass(5100);
    assert_eq!(code(cluster.receive(sent).error_code), ErrorCode::MemberIdRequired);
}
