//! A group coordinator crashes between the steps of an operation on a share group.

use ottla_broker::coordinator::group::OFFSETS_TOPIC;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::{ErrorCode, messages as m};

use super::cluster::{Cluster, code};
use super::shares::topic_id;

const SHARE_COORDINATOR: i32 = 2;
const COORDINATOR: i32 = 3;
const SUCCESSOR: i32 = 4;

/// Sets a group's start offset in topic `t` to 0.
pub(super) fn alter_offsets(group: &str) -> m::AlterShareGroupOffsetsRequest {
    use m::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic as Topic;
    let partitions = vec![Default::default()];
    let topics = vec![Topic { topic_name: "t".into(), partitions, ..Default::default() }];
    m::AlterShareGroupOffsetsRequest { group_id: group.into(), topics, ..Default::default() }
}

fn delete_offsets() -> m::DeleteShareGroupOffsetsRequest {
    use m::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic as Topic;
    let topics = vec![Topic { topic_name: "t".into(), ..Default::default() }];
    m::DeleteShareGroupOffsetsRequest { group_id: "g".into(), topics, ..Default::default() }
}

fn start() -> Cluster {
    let mut cluster = Cluster::for_coordinators(&[]);
    cluster.create_replicated("__share_group_state", &[SHARE_COORDINATOR]);
    cluster.create_replicated(OFFSETS_TOPIC, &[COORDINATOR, SUCCESSOR, 1]);
    cluster.create_replicated("t", &[1]);
    assert_eq!(cluster.call(COORDINATOR, 0, &alter_offsets("g")).error_code, 0);
    cluster
}

/// Joins the group, and returns the number of assigned topics.
fn join(cluster: &mut Cluster, node: i32) -> usize {
    let request = m::ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(vec!["t".into()]),
        ..Default::default()
    };
    cluster.call(node, 1, &request).assignment.unwrap().topic_partitions.len()
}

/// Checks that a member gets the partition, and that its leader can read the state.
fn assert_consumable(cluster: &mut Cluster, coordinator: i32, case: &str) {
    use m::read_share_group_state_request::ReadStateData;
    join(cluster, coordinator);
    cluster.pass(1500);
    assert_eq!(join(cluster, coordinator), 1, "{case}");
    let (topic_id, partitions) = (topic_id(cluster), vec![Default::default()]);
    let topics = vec![ReadStateData { topic_id, partitions, ..Default::default() }];
    let request =
        m::ReadShareGroupStateRequest { group_id: "g".into(), topics, ..Default::default() };
    let response = cluster.call(SHARE_COORDINATOR, 0, &request);
    assert_eq!(code(response.results[0].partitions[0].error_code), ErrorCode::None, "{case}");
}

fn crash_after_each_step<R: ApiRequest>(request: &R) {
    for (joins, steps) in
        [false, true].into_iter().flat_map(|joins| (1..=3).map(move |n| (joins, n)))
    {
        let mut cluster = start();
        let mut sent = cluster.send(COORDINATOR, 0, request);
        if joins {
            join(&mut cluster, COORDINATOR);
        }
        cluster.pass(100);
        for _ in 1..steps {
            cluster.poll(&mut sent);
            cluster.pass(100);
        }
        cluster.kill(COORDINATOR);
        cluster.pass(4000);
        assert_consumable(
            &mut cluster,
            SUCCESSOR,
            &format!("step {steps}, a member joins: {joins}"),
        );
    }
}

#[test]
fn a_group_consumes_after_an_interrupted_deletion_of_its_offsets() {
    crash_after_each_step(&delete_offsets());
}

#[test]
fn a_group_consumes_after_its_interrupted_deletion() {
    crash_after_each_step(&m::DeleteGroupsRequest {
        groups_names: vec!["g".into()],
        ..Default::default()
    });
}

#[test]
fn a_group_consumes_after_an_interrupted_change_of_its_offsets() {
    crash_after_each_step(&alter_offsets("g"));
}

#[test]
fn a_completed_deletion_does_not_delay_the_next_member() {
    let mut cluster = start();
    assert_eq!(cluster.call(COORDINATOR, 0, &delete_offsets()).responses[0].error_code, 0);
    assert_consumable(&mut cluster, COORDINATOR, "offsets");
}

#[test]
fn no_partition_restarts_at_offset_zero_after_a_deletion_that_failed_in_part() {
    use m::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
    use m::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as Group;
    let mut cluster = Cluster::for_coordinators(&[]);
    cluster.create_replicated(OFFSETS_TOPIC, &[COORDINATOR]);
    for (name, leaders) in [("__share_group_state", &[1, SHARE_COORDINATOR][..]), ("t", &[1; 4])] {
        let assignments = Vec::from_iter((0..).zip(leaders).map(|(partition_index, id)| {
            CreatableReplicaAssignment {
                partition_index,
                broker_ids: vec![*id],
                ..Default::default()
            }
        }));
        let (name, num_partitions, replication_factor) = (name.into(), -1, -1);
        let topics = vec![CreatableTopic {
            name,
            num_partitions,
            replication_factor,
            assignments,
            ..Default::default()
        }];
        cluster.call(1, 5, &m::CreateTopicsRequest { topics, ..Default::default() });
    }
    cluster.pass(1000);
    join(&mut cluster, COORDINATOR);
    cluster.pass(50_000); // The member's session expires.
    cluster.broken = |link| link.from == COORDINATOR && link.to == SHARE_COORDINATOR;
    let mut sent = cluster.send(COORDINATOR, 0, &delete_offsets());
    for _ in 0..400 {
        cluster.pass(100);
        cluster.poll(&mut sent);
    }
    assert_eq!(code(cluster.receive(sent).error_code), ErrorCode::CoordinatorNotAvailable);
    cluster.broken = |_| false;
    cluster.pass(30_000);
    join(&mut cluster, COORDINATOR);
    cluster.pass(1500);
    let groups = vec![Group { group_id: "g".into(), topics: None, ..Default::default() }];
    let request = m::DescribeShareGroupOffsetsRequest { groups, ..Default::default() };
    let described = cluster.call(COORDINATOR, 1, &request).groups.remove(0).topics.remove(0);
    assert_eq!(Vec::from_iter(described.partitions.iter().map(|it| it.start_offset)), [-1; 4]);
}
