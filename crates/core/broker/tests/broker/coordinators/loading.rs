//! A coordinator shard whose log cannot be read for a while.

use ottla_broker::coordinator::group::OFFSETS_TOPIC;
use ottla_broker::observability::health::NodeCause;
use ottla_protocol::{ErrorCode, messages as m};
use ottla_test_node::node::{Node, formatted};
use ottla_testkit::MemDisk;

use super::cluster::code;
use super::groups::{commit, fetch, offset};

/// Starts a node with topics of one partition each.
pub(super) fn start_with_topics(disk: &MemDisk, names: &[&str]) -> Node {
    let node = Node::start(disk).unwrap();
    let topics = names.iter().map(|name| m::create_topics_request::CreatableTopic {
        name: (*name).into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    });
    let request =
        m::CreateTopicsRequest { topics: topics.collect(), timeout_ms: 1000, ..Default::default() };
    assert!(
        node.connect().call(&node, 7, &request).topics.iter().all(|topic| topic.error_code == 0)
    );
    node
}

/// Gives the first batch of the shard's log an unknown codec, or restores it.
fn flip_codec(disk: &MemDisk) {
    let segment = format!("{OFFSETS_TOPIC}-0/{:020}.log", 0);
    let path = disk.tree().into_iter().find(|path| path.ends_with(&segment)).unwrap();
    let mut bytes = disk.get(&path).unwrap();
    bytes[22] ^= 7;
    disk.put(&path, &bytes);
}

/// Restarts a node that has a committed offset, and makes the load of its shard fail.
fn fail_load(disk: &MemDisk) -> Node {
    let node = start_with_topics(disk, &[OFFSETS_TOPIC, "t"]);
    node.connect().call(&node, 8, &commit(5));
    node.broker.shut_down();
    drop(node);
    let node = Node::open(disk, &[]).unwrap();
    flip_codec(disk);
    node.run_jobs();
    assert!(is_reported(&node), "{:?}", node.broker.health_issues());
    node
}

fn is_reported(node: &Node) -> bool {
    node.broker.health_issues().iter().any(|issue| issue.cause == NodeCause::CoordinatorLoad)
}

#[test]
fn a_failed_load_is_reported_until_a_retry_succeeds() {
    let disk = formatted();
    let node = fail_load(&disk);
    (0..20).for_each(|_| node.pass(1000));
    assert!(is_reported(&node));
    assert_eq!(
        code(node.connect().call(&node, 7, &fetch(false)).error_code),
        ErrorCode::NotCoordinator
    );
    flip_codec(&disk);
    node.pass(1000);
    assert!(is_reported(&node), "the backoff has grown");
    node.pass(30_000);
    assert!(!is_reported(&node));
    assert_eq!(offset(&node.connect().call(&node, 7, &fetch(false))), 5);
}

#[test]
fn a_failed_load_is_no_longer_reported_once_the_shard_is_gone() {
    let node = fail_load(&formatted());
    let topic_names = vec![OFFSETS_TOPIC.into()];
    let request = m::DeleteTopicsRequest { topic_names, timeout_ms: 1000, ..Default::default() };
    assert_eq!(node.connect().call(&node, 5, &request).responses[0].error_code, 0);
    node.pass(30_000);
    assert!(!is_reported(&node));
}
