//! Requests that a broker sends to the controller on behalf of a client.

use super::*;

fn creation(name: &str, num_partitions: i32) -> CreateTopicsRequest {
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor: 1,
        ..Default::default()
    };
    CreateTopicsRequest { topics: vec![topic], timeout_ms: 20_000, ..Default::default() }
}

/// Connects to broker 2 as a user with this `controller_mutation_rate`.
fn limited_client(cluster: &mut Cluster, value: f64) -> Client {
    use m::alter_client_quotas_request::{EntityData, EntryData, OpData};
    let entity = EntityData {
        entity_type: "user".into(),
        entity_name: Some("alice".into()),
        ..Default::default()
    };
    let ops = vec![OpData { key: "controller_mutation_rate".into(), value, ..Default::default() }];
    let entries = vec![EntryData { entity: vec![entity], ops, ..Default::default() }];
    let request = m::AlterClientQuotasRequest { entries, ..Default::default() };
    assert_eq!(cluster.ask(1, 1, &request).unwrap().entries[0].error_code, 0);
    let listener = ottla_broker::Listener {
        name: "PLAINTEXT".to_owned(),
        kind: ListenerKind::Broker,
        advertised: None,
        port: 9020,
        gateway: None,
        sasl: None,
    };
    cluster.node(2).connect_as("User:alice", listener)
}

#[test]
fn the_broker_enforces_the_throttle_time_of_the_controller() {
    let mut cluster = Cluster::start(2);
    let mut client = limited_client(&mut cluster, 0.5);
    client.ask(cluster.node(2), 4, &creation("t", 7));
    cluster.run_for(100);
    client.settle(cluster.node(2));
    let throttle_ms = client.answer::<CreateTopicsRequest>(4).unwrap().throttle_time_ms;
    assert!(throttle_ms > 0 && !client.connection.ready_for_frame(), "{throttle_ms} ms");
    cluster.run_for(i64::from(throttle_ms) + 50);
    client.settle(cluster.node(2));
    assert!(client.connection.ready_for_frame());
}

#[test]
fn create_topics_waits_for_the_brokers_metadata_unless_it_only_validates() {
    for (version, validate_only) in [(4, false), (7, false), (4, true), (7, true)] {
        let mut cluster = Cluster::start(2);
        cluster.holds = |_, call| is_api(call, ApiKey::Fetch);
        cluster.until(|cluster| !cluster.held.is_empty(), "holding the metadata fetch");
        let mut client = cluster.node(2).connect();
        let request = CreateTopicsRequest { validate_only, ..creation("t", 1) };
        client.ask(cluster.node(2), version, &request);
        cluster.run_for(100);
        client.settle(cluster.node(2));
        assert_eq!(client.response().is_some(), validate_only, "v{version}");
        cluster.heal();
        cluster.run_for(1000);
        client.settle(cluster.node(2));
        assert_eq!(client.response().is_some(), !validate_only, "v{version}");
    }
}

#[test]
fn auto_created_topics_count_against_the_clients_mutation_quota() {
    let mut cluster = Cluster::start(2);
    cluster.restart_with(2, "auto.create.topics.enable", "true");
    let mut client = limited_client(&mut cluster, 0.01);
    for (name, is_created) in [("first", true), ("second", false)] {
        let topics =
            Some(vec![MetadataRequestTopic { name: Some(name.into()), ..Default::default() }]);
        let request =
            MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
        client.call(cluster.node(2), 12, &request);
        cluster.run_for(100);
        assert_eq!(cluster.node(1).broker.image().topic(name).is_some(), is_created, "{name}");
    }
}

#[test]
fn a_controller_that_loses_an_uncommitted_change_fails_the_envelope() {
    use ottla_protocol::frame::{decode_response, encode_request};
    let mut cluster = Cluster::start_quorum(3);
    let leader = cluster.controller(1);
    cluster.silent.push(leader as usize - 1);
    let has_successor =
        |cluster: &Cluster| ![leader, -1].contains(&cluster.controller(leader % 3 + 1));
    cluster.until(has_successor, "under another controller");

    let (principal, address) = ("User:alice".into(), [127, 0, 0, 1].into());
    let alice = ottla_broker::ForwardedClient { principal, is_by_token: false, address };
    let request = encode_request(7, 1, None, &creation("t", 1)).unwrap().bytes.slice(4..);
    let mut broker = cluster.node(leader).connect_to("CONTROLLER", ListenerKind::Controller, 0);
    broker.send(cluster.node(leader), alice.envelope(BrokerId(4), request).unwrap().slice(4..));
    assert_eq!(broker.response(), None, "the old controller has appended the change");
    cluster.silent.clear();
    cluster.run_for(10_000);
    broker.settle(cluster.node(leader));
    let response = decode_response::<m::EnvelopeRequest>(broker.response().unwrap().slice(4..), 0);
    assert_eq!(response.unwrap().1.error_code, ErrorCode::NotController.code());
}
