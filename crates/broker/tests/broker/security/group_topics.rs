//! A group's description needs Describe on the topics that it shows.

use super::*;

const GROUP: i8 = 3;
const DESCRIBE: i8 = 8;

/// A node with topic "t", on which the user "viewer" may describe group "g".
fn start() -> (Node, Client) {
    let share_state = [
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
    ];
    let node = Node::start_with(&formatted(), &[SETTINGS, share_state].concat()).unwrap();
    let mut admin = connect(&node, "admin");
    assert_eq!(create_topic(&node, &mut admin, "t"), 0);
    let find =
        m::FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    admin.call(&node, 4, &find);
    allow(&node, "viewer", DESCRIBE, (GROUP, "g"));
    (node, admin)
}

#[test]
fn a_share_group_hides_assigned_topics() {
    let (node, mut admin) = start();
    let join = m::ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(vec!["t".into()]),
        ..Default::default()
    };
    for _ in 0..3 {
        assert_eq!(admin.call(&node, 1, &join).error_code, 0);
        node.pass(1000);
    }
    let request =
        m::ShareGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    let describe = || connect(&node, "viewer").call(&node, 1, &request).groups.remove(0);
    assert_eq!((describe().error_code, describe().members.len()), (29, 0));
    allow(&node, "viewer", DESCRIBE, (TOPIC, "t"));
    assert_eq!(describe().members[0].assignment.topic_partitions[0].topic_name, "t");
}

#[test]
fn a_streams_group_hides_internal_topics() {
    let (node, mut admin) = start();
    let join = crate::requests::streams_join();
    assert_eq!(admin.call(&node, 0, &join).error_code, 0);
    allow(&node, "viewer", DESCRIBE, (TOPIC, "t"));
    let request =
        m::StreamsGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    let describe = || connect(&node, "viewer").call(&node, 0, &request).groups.remove(0);
    assert_eq!((describe().error_code, describe().topology), (29, None));
    allow(&node, "viewer", DESCRIBE, (TOPIC, "changelog"));
    assert_eq!(describe().error_code, 0);
}
