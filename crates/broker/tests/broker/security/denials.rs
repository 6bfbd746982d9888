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
