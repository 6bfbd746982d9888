//! An operator adds partitions to the coordinators' topics.

use ottla_broker::coordinator::group::OFFSETS_TOPIC;
use ottla_broker::coordinator::transaction::TRANSACTIONS_TOPIC;
use ottla_protocol::messages as m;
use ottla_test_node::node::{Node, formatted};

use super::cluster::Cluster;
use super::groups::{commit, fetch, offset};
use super::interrupted::alter_offsets;
use super::loading::start_with_topics;

const TOPICS: [&str; 4] = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, "__share_group_state", "t"];

fn add_partitions(names: &[&str]) -> m::CreatePartitionsRequest {
    let topics = names.iter().map(|name| m::create_partitions_request::CreatePartitionsTopic {
        name: (*name).into(),
        count: 17,
        assignments: None,
        ..Default::default()
    });
    m::CreatePartitionsRequest { topics: topics.collect(), timeout_ms: 1000, ..Default::default() }
}

/// Whether the node finds the committed offset, the transactional id and the share partition.
fn finds_state(node: &Node) -> [bool; 3] {
    use m::read_share_group_state_summary_request::ReadStateSummaryData;
    let describe = m::DescribeTransactionsRequest {
        transactional_ids: vec!["p".into()],
        ..Default::default()
    };
    let (topic_id, partitions) =
        (node.broker.image().topic("t").unwrap().id, vec![Default::default()]);
    let topics = vec![ReadStateSummaryData { topic_id, partitions, ..Default::default() }];
    let summarize =
        m::ReadShareGroupStateSummaryRequest { group_id: "s".into(), topics, ..Default::default() };
    let mut client = node.connect();
    [
        offset(&client.call(node, 7, &fetch(false))) == 5,
        client.call(node, 0, &describe).transaction_states[0].error_code == 0,
        client.call(node, 0, &summarize).results[0].partitions[0].start_offset == 0,
    ]
}

#[test]
fn added_partitions_take_effect_at_the_next_start() {
    let disk = formatted();
    let node = start_with_topics(&disk, &TOPICS);
    let init = m::InitProducerIdRequest {
        transactional_id: Some("p".into()),
        transaction_timeout_ms: 1000,
        ..Default::default()
    };
    node.connect().call(&node, 4, &init);
    node.connect().call(&node, 8, &commit(5));
    node.connect().call(&node, 0, &alter_offsets("s"));
    node.connect().call(&node, 3, &add_partitions(&TOPICS));
    assert_eq!(finds_state(&node), [true; 3]);
    node.broker.shut_down();
    drop(node);
    assert_eq!(finds_state(&Node::start(&disk).unwrap()), [false; 3]);
}

#[test]
fn running_brokers_keep_naming_the_same_coordinator() {
    let mut cluster = Cluster::for_coordinators(&[]);
    cluster.create_replicated(OFFSETS_TOPIC, &[2]);
    assert_eq!(cluster.call(1, 3, &add_partitions(&[OFFSETS_TOPIC])).results[0].error_code, 0);
    cluster.pass(1000);
    let coordinator_keys = (0..10).map(|group| group.to_string().into()).collect();
    let request = m::FindCoordinatorRequest { coordinator_keys, ..Default::default() };
    for node in 1..=4 {
        let found = cluster.call(node, 4, &request).coordinators;
        assert!(found.iter().all(|coordinator| coordinator.node_id == 2), "node {node}");
    }
}
