//! A denied request leaves no state, reveals nothing, and counts towards the request quota.

use ottla_broker::Env;
use ottla_broker::clients::quotas::Quota;

use super::*;
use crate::quotas::limit_every_user;

const GROUP: i8 = 3;
const READ: i8 = 3;
const DESCRIBE: i8 = 8;

/// A node with topic "t".
fn start() -> Node {
    let share_state = [
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
    ];
    let node = Node::start_with(&formatted(), &[SETTINGS, share_state].concat()).unwrap();
    assert_eq!(create_topic(&node, &mut connect(&node, "admin"), "t"), 0);
    node
}

/// A fetch that asks for a session.
fn fetch(replica_id: i32) -> m::FetchRequest {
    m::FetchRequest { replica_id, max_wait_ms: 0, session_epoch: 0, ..crate::fetch::fetch(&[0]) }
}

#[test]
fn a_denied_fetch_gets_no_session() {
    let node = start();
    let without_topics = m::FetchRequest { topics: Vec::new(), ..fetch(2) };
    for request in [fetch(-1), fetch(2), without_topics] {
        let response = connect(&node, "mallory").call(&node, 12, &request);
        let errors: Vec<_> =
            response.responses.iter().map(|it| it.partitions[0].error_code).collect();
        assert_eq!(errors, vec![29; request.topics.len()], "{request:?}");
        assert_eq!((response.session_id, node.broker.sessions.len()), (0, 0), "{request:?}");
    }
    assert_ne!(connect(&node, "admin").call(&node, 12, &fetch(-1)).session_id, 0);
}

#[test]
fn a_request_between_nodes_is_exempt_from_the_request_quota_unless_it_is_denied() {
    let node = start();
    limit_every_user(&node, &mut connect(&node, "admin"), "request_percentage", 1000.0);
    allow(&node, "node", 9, (4, "kafka-cluster"));
    for user in ["node", "fetcher"] {
        connect(&node, user).call(&node, 12, &fetch(2));
    }
    for user in ["node", "marker"] {
        connect(&node, user).call(&node, 2, &m::WriteTxnMarkersRequest::default());
    }
    let usage = node.broker.quotas.usage(node.world.now().monotonic);
    let is_metered = |user: &str| {
        usage.iter().any(|it| it.quota == Quota::Request && it.user.as_deref() == Some(user))
    };
    assert_eq!(["node", "fetcher", "marker"].map(is_metered), [false, true, true]);
}

#[test]
fn the_offsets_of_a_share_group_do_not_reveal_the_id_of_a_denied_topic() {
    use m::{
        alter_share_group_offsets_request as alter,
        describe_share_group_offsets_request as describe,
    };
    let node = start();
    let find =
        m::FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    connect(&node, "admin").call(&node, 4, &find);
    allow(&node, "alice", READ, (GROUP, "g"));
    let topic = describe::DescribeShareGroupOffsetsRequestTopic {
        topic_name: "t".into(),
        partitions: vec![0],
        ..Default::default()
    };
    let group = describe::DescribeShareGroupOffsetsRequestGroup {
        group_id: "g".into(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let description =
        m::DescribeShareGroupOffsetsRequest { groups: vec![group], ..Default::default() };
    let described = connect(&node, "alice").call(&node, 0, &description).groups.remove(0);
    assert_eq!(described.topics[0].partitions[0].error_code, 29);
    assert!(described.topics[0].topic_id.is_zero());

    let topic = alter::AlterShareGroupOffsetsRequestTopic {
        topic_name: "t".into(),
        partitions: vec![Default::default()],
        ..Default::default()
    };
    let alteration = m::AlterShareGroupOffsetsRequest {
        group_id: "g".into(),
        topics: vec![topic],
        ..Default::default()
    };
    let altered = || {
        let topic = connect(&node, "alice").call(&node, 0, &alteration).responses.remove(0);
        (topic.partitions[0].error_code, topic.topic_id.is_zero())
    };
    assert_eq!(altered(), (29, true));
    allow(&node, "alice", DESCRIBE, (TOPIC, "t"));
    assert_eq!(altered(), (29, false));
}

#[test]
fn a_denied_topic_deletion_reveals_only_what_the_user_may_describe() {
    use ottla_protocol::Uuid;
    let node = start();
    let id = node.broker.image().topic("t").unwrap().id;
    // Returns the error code, and whether the response names the topic.
    let delete = |name: Option<&str>, topic_id: Uuid| {
        let topic = m::delete_topics_request::DeleteTopicState {
            name: name.map(Into::into),
            topic_id,
            ..Default::default()
        };
        let request =
            m::DeleteTopicsRequest { topics: vec![topic], timeout_ms: 1000, ..Default::default() };
        let result = connect(&node, "alice").call(&node, 6, &request).responses.remove(0);
        (result.error_code, result.name.is_some())
    };
    assert_eq!(delete(None, id), (29, false));
    assert_eq!(delete(Some("t"), Uuid::ZERO), (29, true));
    assert_eq!(delete(Some("missing"), Uuid::ZERO), (29, true));
    allow(&node, "alice", DESCRIBE, (TOPIC, "*"));
    assert_eq!(delete(None, id), (29, true));
    assert_eq!(delete(Some("missing"), Uuid::ZERO), (3, true));
    assert!(node.broker.image().topic("t").is_some());
}

#[test]
fn metadata_creates_a_topic_only_for_a_user_with_create() {
    const CREATE: i8 = 5;
    let settings = [&SETTINGS[..], &[("auto.create.topics.enable", "true")]].concat();
    let node = Node::start_with(&formatted(), &settings).unwrap();
    allow(&node, "alice", DESCRIBE, (TOPIC, "new"));
    assert_eq!(describe(&node, "alice", "new"), ErrorCode::TopicAuthorizationFailed);
    allow(&node, "alice", CREATE, (TOPIC, "new"));
    assert_eq!(describe(&node, "alice", "new"), ErrorCode::UnknownTopicOrPartition);
}

#[test]
fn the_authorized_operations_of_the_cluster_are_empty_without_describe() {
    const CREATE: i8 = 5;
    let node = start();
    let request = m::MetadataRequest {
        topics: Some(Vec::new()),
        include_cluster_authorized_operations: true,
        ..Default::default()
    };
    let operations =
        || connect(&node, "alice").call(&node, 9, &request).cluster_authorized_operations;
    allow(&node, "alice", CREATE, (4, "kafka-cluster"));
    assert_eq!(operations(), 0);
    allow(&node, "alice", DESCRIBE, (4, "kafka-cluster"));
    assert_eq!(operations(), (1 << CREATE) | (1 << DESCRIBE));
}

#[test]
fn the_offsets_of_a_share_group_are_not_deleted_for_a_denied_topic() {
    use m::{
        alter_share_group_offsets_request as alter, delete_share_group_offsets_request as delete,
        describe_share_group_offsets_request as describe,
    };
    const DELETE: i8 = 6;
    let node = start();
    let mut admin = connect(&node, "admin");
    let find =
        m::FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    admin.call(&node, 4, &find);
    let topic = alter::AlterShareGroupOffsetsRequestTopic {
        topic_name: "t".into(),
        partitions: vec![Default::default()],
        ..Default::default()
    };
    let alteration = m::AlterShareGroupOffsetsRequest {
        group_id: "g".into(),
        topics: vec![topic],
        ..Default::default()
    };
    admin.ask(&node, 0, &alteration);
    // The request waits until the share coordinator's topic is created and loaded.
    let altered = (0..100).find_map(|_| {
        node.pass(100);
        admin.settle(&node);
        admin.answer::<m::AlterShareGroupOffsetsRequest>(0)
    });
    assert_eq!(altered.unwrap().responses[0].partitions[0].error_code, 0);

    allow(&node, "alice", DELETE, (GROUP, "g"));
    let topic = delete::DeleteShareGroupOffsetsRequestTopic {
        topic_name: "t".into(),
        ..Default::default()
    };
    let deletion = m::DeleteShareGroupOffsetsRequest {
        group_id: "g".into(),
        topics: vec![topic],
        ..Default::default()
    };
    let result = connect(&node, "alice").call(&node, 0, &deletion).responses.remove(0);
    assert_eq!((result.error_code, result.topic_id.is_zero()), (29, true));

    let topic = describe::DescribeShareGroupOffsetsRequestTopic {
        topic_name: "t".into(),
        partitions: vec![0],
        ..Default::default()
    };
    let group = describe::DescribeShareGroupOffsetsRequestGroup {
        group_id: "g".into(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let description =
        m::DescribeShareGroupOffsetsRequest { groups: vec![group], ..Default::default() };
    let described = admin.call(&node, 0, &description).groups.remove(0);
    assert_eq!(described.topics[0].partitions[0].start_offset, 0);
}
