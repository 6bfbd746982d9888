//! Requests between nodes that wait behind others.

use ottla_broker::coordinator::group::OFFSETS_TOPIC;
use ottla_broker::{Channel, TrafficClass};
use ottla_protocol::{ErrorCode, messages as m};

use super::cluster::{Cluster, Link};
use super::interrupted::alter_offsets;
use super::shares::{accept, error, start};

#[test]
fn concurrent_lag_lookups_share_their_requests() {
    use m::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as Group;
    let mut cluster = Cluster::for_coordinators(&[]);
    for (topic, leader) in [(OFFSETS_TOPIC, 1), ("__share_group_state", 1), ("t", 2)] {
        cluster.create_replicated(topic, &[leader]);
    }
    cluster.call(1, 0, &alter_offsets("g"));
    let groups = vec![Group { group_id: "g".into(), topics: None, ..Default::default() }];
    let request = m::DescribeShareGroupOffsetsRequest { groups, ..Default::default() };
    let all: Vec<_> = (0..50).map(|_| cluster.send(1, 1, &request)).collect();
    // Eight round trips.
    cluster.pass(40);
    assert_eq!(cluster.outstanding(|link| link.line == TrafficClass::ShareLag), 0);
    for sent in all {
        assert_eq!(cluster.receive(sent).groups[0].topics[0].partitions[0].lag, 0);
    }
}

#[test]
fn a_share_state_write_does_not_expire_behind_one_that_succeeds() {
    let mut cluster = start();
    cluster.stalled = |link| link.line == TrafficClass::Transactions;
    let sent = [0, 1].map(|offset| accept(&cluster, offset));
    cluster.pass(21_000);
    cluster.stalled = |_| false;
    assert_eq!(sent.map(|sent| error(&cluster.receive(sent))), [ErrorCode::None; 2]);
}

#[test]
fn a_forwarded_request_is_not_sent_after_its_client_was_disconnected() {
    let mut cluster = Cluster::for_coordinators(&[]);
    let create = |cluster: &Cluster, name: &str| {
        let topics = vec![m::create_topics_request::CreatableTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        }];
        cluster.send(
            2,
            7,
            &m::CreateTopicsRequest { topics, timeout_ms: 1000, ..Default::default() },
        )
    };
    cluster.stalled =
        |link: Link| (link.line, link.channel) == (TrafficClass::Controller, Channel(0));
    let _early = ["sent", "expired"].map(|name| create(&cluster, name));
    cluster.pass(20_000);
    let _late = ["queued", "last"].map(|name| create(&cluster, name));
    cluster.pass(11_000);
    cluster.stalled = |_| false;
    cluster.pass(100);
    let image = cluster.node(1).broker.image();
    let exists = ["sent", "expired", "queued", "last"].map(|name| image.topic(name).is_some());
    assert_eq!(exists, [true, false, true, true]);
}

#[test]
fn the_next_block_of_producer_ids_arrives_before_it_is_needed() {
    let mut cluster = Cluster::for_coordinators(&[]);
    let request = m::InitProducerIdRequest { transactional_id: None, ..Default::default() };
    for expected in 0..1100 {
        if expected == 950 {
            cluster.pass(100);
            cluster.stalled = |link| link.line == TrafficClass::Controller;
        }
        assert_eq!(cluster.call(2, 4, &request).producer_id, expected);
    }
}
