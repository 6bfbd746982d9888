//! A group's description needs Describe on the topics that it shows, and an offset commit needs Read on its topics.

use super::*;

const GROUP: i8 = 3;
const READ: i8 = 3;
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

#[test]
fn an_offset_commit_needs_read_on_a_topic_unless_its_id_is_unknown() {
    let (node, _admin) = start();
    allow(&node, "viewer", READ, (GROUP, "g"));
    allow(&node, "viewer", READ, (TOPIC, "allowed"));
    let known_id = node.broker.image().topic("t").unwrap().id;
    let unknown_id = ottla_protocol::Uuid::from_random([9; 16]);
    let no_id = ottla_protocol::Uuid::ZERO;
    for (version, name, topic_id, want) in [
        (9, "t", no_id, ErrorCode::TopicAuthorizationFailed),
        (9, "missing", no_id, ErrorCode::TopicAuthorizationFailed),
        (9, "allowed", no_id, ErrorCode::UnknownTopicOrPartition),
        (10, "", known_id, ErrorCode::TopicAuthorizationFailed),
        (10, "", unknown_id, ErrorCode::UnknownTopicId),
    ] {
        let topic = m::offset_commit_request::OffsetCommitRequestTopic {
            name: name.into(),
            topic_id,
            partitions: vec![Default::default()],
            ..Default::default()
        };
        let request = m::OffsetCommitRequest {
            group_id: "g".into(),
            topics: vec![topic],
            ..Default::default()
        };
        let response = connect(&node, "viewer").call(&node, version, &request);
        let got = response.topics[0].partitions[0].error_code;
        assert_eq!(got, want.code(), "v{version} {name} {topic_id}");
    }
}
