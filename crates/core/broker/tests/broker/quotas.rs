//! Client quotas: the throttle times in responses, and the muting of throttled connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use ottla_broker::{Connection, ConnectionInfo, Env, ForwardedClient, INSIDE, NODE_PRINCIPAL};
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::frame;
use ottla_protocol::ids::{BrokerId, Timestamp};
use ottla_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use ottla_protocol::messages::*;
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_protocol::{ErrorCode, Records, Uuid};
use ottla_test_node::node::{Client, Flag, Node, formatted};

/// A broker and one client, called `c`.
struct Bench {
    node: Node,
    client: Client,
}

impl Bench {
    fn new() -> Self {
        let node = Node::start(&formatted()).unwrap();
        let client = node.connect();
        Self { node, client }
    }

    fn send<R: ApiRequest>(&mut self, version: i16, request: &R) {
        let frame = frame::encode_request(version, 7, Some(&"c".into()), request).unwrap();
        self.client.send(&self.node, frame.bytes.slice(4..));
    }

    fn receive<R: ApiRequest>(&mut self, version: i16) -> Option<R::Response> {
        let bytes = self.client.response()?.slice(4..);
        Some(frame::decode_response::<R>(bytes, version).unwrap().1)
    }

    fn call<R: ApiRequest>(&mut self, version: i16, request: &R) -> R::Response {
        self.send(version, request);
        self.receive::<R>(version).expect("a response at once")
    }

    /// Sets a quota of client id `c`.
    fn limit(&mut self, key: &str, value: f64) {
        let entity = EntityData {
            entity_type: "client-id".into(),
            entity_name: Some("c".into()),
            ..EntityData::default()
        };
        let op = OpData { key: key.into(), value, ..OpData::default() };
        let entry = EntryData { entity: vec![entity], ops: vec![op], ..EntryData::default() };
        let request = AlterClientQuotasRequest {
            entries: vec![entry],
            ..AlterClientQuotasRequest::default()
        };
        assert_eq!(self.call(1, &request).entries[0].error_code, 0);
    }

    fn create(&mut self, version: i16, name: &str, partitions: i32) -> (i16, i32) {
        let topic = create_topics_request::CreatableTopic {
            name: name.into(),
            num_partitions: partitions,
            replication_factor: 1,
            ..Default::default()
        };
        let topics = vec![topic];
        let request = CreateTopicsRequest { topics, timeout_ms: 1000, ..Default::default() };
        let response = self.call(version, &request);
        (response.topics[0].error_code, response.throttle_time_ms)
    }

    fn pass(&mut self, millis: i64) {
        self.node.pass(millis);
        self.client.connection.poll(self.node.world.now());
    }
}

/// Sets a default quota of users.
pub(crate) fn limit_every_user(node: &Node, admin: &mut Client, key: &str, value: f64) {
    let entity =
        EntityData { entity_type: "user".into(), entity_name: None, ..EntityData::default() };
    let op = OpData { key: key.into(), value, ..OpData::default() };
    let entry = EntryData { entity: vec![entity], ops: vec![op], ..EntryData::default() };
    let request = AlterClientQuotasRequest { entries: vec![entry], ..Default::default() };
    assert_eq!(admin.call(node, 1, &request).entries[0].error_code, 0);
}

fn produce(bytes: usize, acks: i16) -> ProduceRequest {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    let value = vec![b'x'; bytes];
    builder.append(Timestamp(1_700_000_000_000), None, Some(&value)).unwrap();
    let data = produce_request::PartitionProduceData {
        records: Some(Records::Bytes(builder.build().unwrap().into())),
        ..Default::default()
    };
    let topic = produce_request::TopicProduceData {
        name: "t".into(),
        partition_data: vec![data],
        ..Default::default()
    };
    ProduceRequest { acks, timeout_ms: 1000, topic_data: vec![topic], ..Default::default() }
}

/// A full fetch that opens a session, or an incremental one of a session.
fn fetch(session_id: i32, session_epoch: i32) -> FetchRequest {
    let partition = fetch_request::FetchPartition {
        partition_max_bytes: 1 << 20,
        current_leader_epoch: -1,
        last_fetched_epoch: -1,
        log_start_offset: -1,
        ..Default::default()
    };
    let topic = fetch_request::FetchTopic {
        topic: "t".into(),
        partitions: vec![partition],
        ..Default::default()
    };
    FetchRequest {
        replica_id: -1,
        max_bytes: 1 << 20,
        session_id,
        session_epoch,
        topics: if session_epoch == 0 { vec![topic] } else { Vec::new() },
        ..Default::default()
    }
}

fn size(response: &FetchResponse) -> usize {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|p| p.records.as_ref().and_then(Records::as_bytes).map_or(0, Bytes::len)).sum()
}

#[test]
fn a_producer_over_its_quota_gets_its_response_and_is_then_muted() {
    let mut bench = Bench::new();
    bench.create(7, "t", 1);
    bench.limit("producer_byte_rate", 1000.0);
    assert_eq!(bench.call(9, &produce(9000, 1)).throttle_time_ms, 0);
    let response = bench.call(9, &produce(5000, 1));
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    // 14,000 bytes use 14 s of the quota, of which the burst allowance covers 10 s.
    let pause = i64::from(response.throttle_time_ms);
    assert!((4000..4400).contains(&pause), "{pause}");
    assert!(!bench.client.connection.ready_for_frame());
    bench.send(
        4,
        &ApiVersionsRequest {
            client_software_name: "n".into(),
            client_software_version: "1".into(),
            node_id: -1,
            ..Default::default()
        },
    );
    bench.pass(pause - 1);
    assert!(bench.receive::<ApiVersionsRequest>(4).is_none(), "it waits for the pause to end");
    bench.pass(1);
    assert!(bench.receive::<ApiVersionsRequest>(4).is_some());
    assert!(bench.client.connection.ready_for_frame());
}

#[test]
fn a_producer_with_acks_0_is_throttled() {
    let mut bench = Bench::new();
    bench.create(7, "t", 1);
    bench.limit("producer_byte_rate", 1000.0);
    bench.send(9, &produce(20_000, 0));
    assert_eq!(bench.client.connection.should_close(), None);
    assert!(!bench.client.connection.ready_for_frame());
    bench.pass(11_000);
    assert!(bench.client.connection.ready_for_frame());
}

#[test]
fn a_request_with_acks_0_records_its_latency() {
    let mut bench = Bench::new();
    bench.create(7, "t", 1);
    for acks in [0, 1, 0] {
        bench.send(9, &produce(100, acks));
    }
    let latencies = bench.node.broker.metrics.latencies();
    let (_, produce) = latencies.iter().find(|(name, _)| *name == "Produce").unwrap();
    assert_eq!(produce.total.count(), 3);
}

#[test]
fn a_consumer_over_its_quota_gets_no_records_until_its_pause_is_over() {
    let mut bench = Bench::new();
    bench.create(7, "t", 1);
    // Each batch has 500 bytes, so the limits below fall on batch boundaries.
    for _ in 0..32 {
        bench.call(9, &produce(430, 1));
    }
    bench.limit("consumer_byte_rate", 1000.0);
    // The response is capped at the burst allowance: a larger one would always be throttled.
    let first = bench.call(12, &fetch(0, 0));
    assert_eq!(size(&first), 10_000);
    assert_ne!(first.session_id, 0);
    // The next response holds one second of the quota, so the client is throttled for that long.
    let throttled = bench.call(12, &fetch(0, 0));
    assert_eq!((size(&throttled), throttled.responses.len(), throttled.session_id), (0, 0, 0));
    let pause = throttled.throttle_time_ms;
    assert!((900..=1000).contains(&pause), "{pause}");
    bench.pass(i64::from(pause));
    let again = bench.call(12, &fetch(first.session_id, 1));
    assert_eq!((size(&again), again.throttle_time_ms), (1000, 0));
    let throttled = bench.call(12, &fetch(first.session_id, 2));
    assert_eq!((size(&throttled), throttled.session_id), (0, first.session_id));
    bench.pass(20_000);
    let again = bench.call(12, &fetch(first.session_id, 3));
    assert_eq!((size(&again), again.throttle_time_ms), (10_000, 0));
}

#[test]
fn another_client_is_not_throttled() {
    let mut bench = Bench::new();
    bench.create(7, "t", 1);
    bench.limit("producer_byte_rate", 1000.0);
    bench.send(9, &produce(50_000, 1));
    let mut other = bench.node.connect();
    let frame = frame::encode_request(9, 7, Some(&"other".into()), &produce(50_000, 1)).unwrap();
    other.send(&bench.node, frame.bytes.slice(4..));
    let bytes = other.response().unwrap().slice(4..);
    let (_, response) = frame::decode_response::<ProduceRequest>(bytes, 9).unwrap();
    assert_eq!(response.throttle_time_ms, 0);
    assert!(other.connection.ready_for_frame());
}

#[test]
fn mutations_over_the_quota_are_rejected_with_a_throttle_time() {
    let mut bench = Bench::new();
    bench.limit("controller_mutation_rate", 1.0);
    let rejected = ErrorCode::ThrottlingQuotaExceeded.code();
    assert_eq!(bench.create(7, "a", 15), (0, 0));
    assert_eq!(bench.create(7, "b", 1), (rejected, 4000));
    assert!(!bench.client.connection.ready_for_frame());
    bench.pass(4000);
    // Versions before KIP-599 lack that error, so the request succeeds and the client is throttled.
    assert_eq!(bench.create(5, "b", 3), (0, 3000));
    bench.pass(3000);
    let state = |name: &str| delete_topics_request::DeleteTopicState {
        name: Some(name.into()),
        topic_id: Uuid::ZERO,
        ..Default::default()
    };
    let topics = vec![state("a"), state("b")];
    let request = DeleteTopicsRequest { topics, timeout_ms: 1000, ..Default::default() };
    let response = bench.call(6, &request);
    let codes: Vec<_> = response.responses.iter().map(|topic| topic.error_code).collect();
    assert_eq!((codes, response.throttle_time_ms), (vec![0, rejected], 15_000));
}

#[test]
fn request_time_counts_only_within_the_quota_windows() {
    let mut bench = Bench::new();
    bench.create(7, "t", 1);
    bench.limit("request_percentage", 0.1);
    // Each reading advances the clock by `step_ms`, so that the handler takes time.
    let step_ms = Arc::new(AtomicI64::new(100));
    let (step, elapsed) = (Arc::clone(&step_ms), AtomicI64::new(0));
    let clock = move || elapsed.fetch_add(step.load(Ordering::Relaxed), Ordering::Relaxed);
    assert!(bench.node.world.extra_millis.set(Box::new(clock)).is_ok());
    assert_eq!(bench.call(9, &produce(100, 1)).throttle_time_ms, 1000);

    step_ms.store(0, Ordering::Relaxed);
    bench.pass(12_000);
    let response = bench.call(12, &fetch(0, 0));
    assert_eq!(response.throttle_time_ms, 0);
    assert!(size(&response) > 0);
}

#[test]
fn a_consumer_whose_fetches_exceed_the_request_quota_still_gets_records() {
    let mut bench = Bench::new();
    bench.create(7, "t", 1);
    bench.call(9, &produce(100, 1));
    bench.limit("request_percentage", 0.01);
    let elapsed = AtomicI64::new(0);
    let clock = move || elapsed.fetch_add(5, Ordering::Relaxed);
    assert!(bench.node.world.extra_millis.set(Box::new(clock)).is_ok());
    for has_records in [false, true, false, true] {
        let response = bench.call(12, &fetch(0, 0));
        assert_eq!((size(&response) > 0, response.throttle_time_ms), (has_records, 1000));
        bench.pass(1000);
    }
}

#[test]
fn a_busy_consumer_does_not_starve_another_with_the_same_quota() {
    let mut bench = Bench::new();
    bench.create(7, "t", 1);
    (0..32).for_each(|_| drop(bench.call(9, &produce(500, 1))));
    bench.limit("consumer_byte_rate", 1000.0);
    let drain = |bench: &mut Bench| {
        let waiting = std::mem::replace(&mut bench.client, bench.node.connect());
        assert!(size(&bench.call(12, &fetch(0, 0))) > 0);
        bench.client = waiting;
    };
    drain(&mut bench);
    assert_eq!(size(&bench.call(12, &fetch(0, 0))), 0);
    bench.pass(1000);
    drain(&mut bench);
    let retry = bench.call(12, &fetch(0, 0));
    assert!(size(&retry) > 0 && retry.throttle_time_ms > 0, "{}", retry.throttle_time_ms);
}

#[test]
fn the_bytes_of_reconnecting_producers_count_only_within_the_quota_windows() {
    let mut bench = Bench::new();
    bench.create(7, "t", 1);
    bench.limit("producer_byte_rate", 1000.0);
    for _ in 0..30 {
        bench.call(9, &produce(10_000, 1));
        bench.client = bench.node.connect();
        bench.pass(1000);
    }
    bench.pass(14_000);
    let throttle_ms = bench.call(9, &produce(1, 1)).throttle_time_ms;
    assert!(throttle_ms < 1000, "{throttle_ms}");
}

#[test]
fn a_consumer_gets_records_although_others_keep_the_quota_overdrawn() {
    let mut bench = Bench::new();
    bench.create(7, "t", 1);
    bench.call(9, &produce(20_000, 1));
    bench.limit("consumer_byte_rate", 1000.0);
    for has_records in [false, false, false, true] {
        let waiting = std::mem::replace(&mut bench.client, bench.node.connect());
        assert!(size(&bench.call(12, &fetch(0, 0))) > 0);
        bench.client = waiting;
        assert_eq!(size(&bench.call(12, &fetch(0, 0))) > 0, has_records);
        bench.pass(21_000);
    }
}

#[test]
fn the_throttle_time_does_not_grow_with_the_number_of_consumers() {
    let mut bench = Bench::new();
    bench.create(7, "t", 1);
    bench.call(9, &produce(900, 1));
    bench.limit("consumer_byte_rate", 1000.0);
    let mut consumers: Vec<_> = (0..40).map(|_| (bench.node.connect(), 0)).collect();
    let (mut bytes, mut longest_ms) = (0, 0);
    for now_ms in (0..120_000).step_by(100) {
        for (client, resume_ms) in
            consumers.iter_mut().filter(|(_, resume_ms)| *resume_ms <= now_ms)
        {
            std::mem::swap(&mut bench.client, client);
            let response = bench.call(12, &fetch(0, 0));
            std::mem::swap(&mut bench.client, client);
            *resume_ms = now_ms + response.throttle_time_ms + 1;
            longest_ms = longest_ms.max(response.throttle_time_ms);
            bytes += size(&response);
        }
        bench.pass(100);
    }
    assert!(longest_ms < 4000, "{longest_ms}");
    assert!((110_000..140_000).contains(&bytes), "{bytes}");
}

#[test]
fn only_the_nodes_own_requests_in_process_are_exempt_from_all_quotas() {
    let keys = [
        "producer_byte_rate",
        "consumer_byte_rate",
        "request_percentage",
        "controller_mutation_rate",
    ];
    for (id, principal, is_by_token, meters) in [
        (INSIDE, NODE_PRINCIPAL, false, 0),
        (INSIDE, NODE_PRINCIPAL, true, 4),
        (INSIDE, "User:self", false, 4),
        (1, NODE_PRINCIPAL, false, 4),
    ] {
        let mut bench = Bench::new();
        for key in keys {
            limit_every_user(&bench.node, &mut bench.client, key, 1e6);
        }
        let (usual, flag) = (bench.client.connection.info().clone(), Arc::new(Flag::default()));
        let info = ConnectionInfo { id, principal: principal.into(), is_by_token, ..usual };
        let connection = Connection::new(bench.node.broker.clone(), info, flag.clone());
        bench.client = Client { connection, flag };
        assert_eq!(bench.create(7, "t", 1), (0, 0));
        bench.call(9, &produce(100, 1));
        assert!(size(&bench.call(12, &fetch(0, 0))) > 0);
        let usage = bench.node.broker.quotas.usage(bench.node.world.now().monotonic);
        let own = usage.iter().filter(|usage| usage.user.as_deref() == Some("self"));
        assert_eq!(own.count(), meters, "{principal} on connection {id}, token: {is_by_token}");
    }
}

#[test]
fn a_record_from_another_nodes_console_counts_towards_its_users_quota() {
    let mut bench = Bench::new();
    bench.create(7, "t", 1);
    limit_every_user(&bench.node, &mut bench.client, "producer_byte_rate", 1000.0);
    let address = [127, 0, 0, 9].into();
    let alice = ForwardedClient { principal: "User:alice".into(), is_by_token: false, address };
    let request = frame::encode_request(9, 7, None, &produce(50_000, -1)).unwrap().bytes.slice(4..);
    bench.client.send(&bench.node, alice.envelope(BrokerId(2), request).unwrap().slice(4..));
    let response = bench.receive::<EnvelopeRequest>(0).unwrap().response_data.unwrap();
    let (_, response) = frame::decode_response::<ProduceRequest>(response, 9).unwrap();
    assert!(response.throttle_time_ms >= 40_000, "{response:?}");
    assert!(bench.client.connection.ready_for_frame(), "the connection between the nodes is muted");
}
