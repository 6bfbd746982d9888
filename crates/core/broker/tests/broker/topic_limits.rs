//! How a node reports the topic limits when no client receives the controller's response.

use ottla_config::topic_limits::{PARTITIONS_MAX, REPLICATION_FACTOR_MIN};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages as m;
use ottla_protocol::messages::metadata_request::MetadataRequestTopic;
use ottla_test_node::node::{Node, formatted};

use crate::requests::{register_old_controller, streams_join};

const VIOLATION: &str =
    "replication factor 1 is below the cluster's limit ottla.topic.replication.factor.min=2";

fn limit(node: &Node, name: &str, value: &str) {
    drop(node.broker.set_cluster_config(name, value));
    node.pass(100);
    assert!(node.broker.config().is_set(name));
}

/// Requests the metadata of a topic, with automatic creation. Returns the error code.
fn look_up(node: &Node, name: &str) -> i16 {
    let topic = MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
    let request = m::MetadataRequest {
        topics: Some(vec![topic]),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    let code = node.connect().call(node, 12, &request).topics[0].error_code;
    node.pass(100);
    code
}

fn issue(node: &Node, cause: &str) -> Option<String> {
    let issues = node.broker.health_issues();
    issues.into_iter().find(|issue| issue.cause.name() == cause).map(|issue| issue.message)
}

#[test]
fn a_rejected_automatic_creation_leaves_the_topic_unknown_and_is_a_health_issue() {
    let node = Node::start(&formatted()).unwrap();
    limit(&node, REPLICATION_FACTOR_MIN, "2");
    for _ in 0..2 {
        assert_eq!(look_up(&node, "t"), ErrorCode::UnknownTopicOrPartition.code());
    }
    let message = issue(&node, "topic-creation").unwrap();
    assert!(message.contains(VIOLATION), "{message}");
    limit(&node, REPLICATION_FACTOR_MIN, "1");
    look_up(&node, "t");
    assert_eq!((look_up(&node, "t"), issue(&node, "topic-creation")), (0, None));
}

#[test]
fn a_streams_group_learns_why_its_internal_topic_is_missing() {
    let node = Node::start(&formatted()).unwrap();
    look_up(&node, "t");
    limit(&node, REPLICATION_FACTOR_MIN, "2");
    let mut client = node.connect();
    let find =
        m::FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    client.call(&node, 4, &find);
    let join = streams_join();
    assert_eq!(client.call(&node, 0, &join).error_code, 0);
    node.pass(100);
    let status = client.call(&node, 0, &join).status.unwrap();
    assert!(status.iter().any(|one| one.status_detail.contains(VIOLATION)), "{status:?}");
}

#[test]
fn a_limit_that_the_active_controller_ignores_is_a_health_issue() {
    let disk = formatted();
    let node = Node::start(&disk).unwrap();
    register_old_controller(&node);
    assert_eq!(issue(&node, "topic-limits"), None, "no limit is set");
    limit(&node, PARTITIONS_MAX, "3");
    let message = issue(&node, "topic-limits").unwrap();
    assert!(message.contains("controller 1 ignores ottla.topic.partitions.max"), "{message}");
    node.broker.shut_down();
    drop(node);
    let node = Node::start(&disk).unwrap();
    assert!(node.broker.config().is_set(PARTITIONS_MAX));
    assert_eq!(issue(&node, "topic-limits"), None, "it has registered its support");
}
