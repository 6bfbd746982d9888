//! Whatever deletes records or drops a client leaves a line at the default level, within a rate limit.

use bytes::Bytes;
use ottla_broker::Env;
use ottla_protocol::frame::encode_request;
use ottla_protocol::ids::Monotonic;
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_protocol::{Records, messages as m};
use ottla_runtime::{LogLimits, LogSubject};
use ottla_test_node::node::{Node, formatted};

use crate::captured_log::CapturedLog;
use crate::dynamic_config::{TOPIC, set};
use crate::fetch::{create, produce};

/// Starts a node whose topic `t` has one batch in each segment.
fn start(partitions: i32, settings: &[(&str, &str)]) -> (Node, CapturedLog) {
    let common = [
        ("log.retention.check.interval.ms", "1000"),
        ("log.initial.task.delay.ms", "0"),
        ("log.cleaner.backoff.ms", "100"),
    ];
    let node = Node::start_with(&formatted(), &[&common, settings].concat()).unwrap();
    let mut request = create();
    request.topics[0].num_partitions = partitions;
    assert_eq!(node.connect().call(&node, 7, &request).topics[0].error_code, 0);
    set(&node, (TOPIC, "t"), ("internal.segment.bytes", Some("1500")));
    (node, CapturedLog::start())
}

/// Appends a batch of 1,071 bytes.
fn write(node: &Node, index: i32) {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(node.world.now().wall, Some(b"k"), Some(&[1; 1000])).unwrap();
    let mut request = produce();
    let partitions = &mut request.topic_data[0].partition_data;
    partitions.truncate(1);
    partitions[0].index = index;
    partitions[0].records = Some(Records::from(Bytes::from(batch.build().unwrap())));
    let response = node.connect().call(node, 9, &request);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

fn pass(node: &Node, seconds: usize) {
    (0..seconds).for_each(|_| node.pass(1000));
}

fn load_coordinator(node: &Node, key_type: i8) {
    let coordinator_keys = vec!["k".into()];
    let request = m::FindCoordinatorRequest { key_type, coordinator_keys, ..Default::default() };
    node.connect().call(node, 6, &request);
    assert_eq!(node.connect().call(node, 6, &request).coordinators[0].error_code, 0);
}

/// Sends a Heartbeat without its last byte.
fn send_malformed(node: &Node, client_id: &str) {
    let frame = encode_request(3, 1, Some(&client_id.into()), &m::HeartbeatRequest::default())
        .unwrap()
        .bytes;
    let mut client = node.connect();
    client.send(node, frame.slice(4..frame.len() - 1));
    assert!(client.connection.should_close().is_some());
    client.connection.log_network_close("a second reason");
}

#[test]
fn retention_names_the_offsets_and_the_limit() {
    for (setting, value, end, bytes) in
        [("retention.ms", "1", 4, 4284), ("retention.bytes", "2000", 2, 2142)]
    {
        let (node, log) = start(1, &[]);
        (0..4).for_each(|_| write(&node, 0));
        pass(&node, 2);
        assert_eq!(log.take("deleted"), [""; 0]);
        set(&node, (TOPIC, "t"), (setting, Some(value)));
        pass(&node, 3);
        let line = format!(
            "deleted offsets 0 to {} ({bytes} bytes): they exceed {setting}={value}; the log start offset is {end} partition=t-0",
            end - 1
        );
        assert_eq!(log.take("deleted"), [line]);
    }
}

#[test]
fn the_retention_of_many_partitions_is_counted_without_a_further_event() {
    let (node, log) = start(120, &[]);
    (0..120).for_each(|index| write(&node, index));
    set(&node, (TOPIC, "t"), ("retention.ms", Some("1")));
    pass(&node, 25);
    assert_eq!(log.take("deleted offsets").len(), 50);
    assert_eq!(log.take("suppressed"), ["suppressed 70 log lines about retention"]);
}

#[test]
fn a_compaction_and_the_deletion_of_a_topic_have_lines() {
    let (node, log) = start(1, &[("log.cleanup.policy", "compact")]);
    (0..4).for_each(|_| write(&node, 0));
    pass(&node, 5);
    // Each of the two superseded segments keeps an empty batch.
    let line = "compacted the log below offset 3: read 3213 bytes and wrote 1193 partition=t-0";
    assert_eq!(log.take("compacted"), [line]);
    let request = m::DeleteTopicsRequest {
        topic_names: vec!["t".into()],
        timeout_ms: 1000,
        ..Default::default()
    };
    node.connect().call(&node, 4, &request);
    let line = "deleting the replica with all its records: the topic was deleted partition=t-0";
    assert_eq!(log.take(line).len(), 1);
}

#[test]
fn a_client_with_malformed_requests_does_not_hide_another() {
    let (node, log) = start(1, &[]);
    (0..500).for_each(|_| send_malformed(&node, "noisy"));
    send_malformed(&node, &format!("other\n\u{1b}{}", "x".repeat(30_000)));
    let noisy =
        log.take(r#"closed the connection of client "noisy": failed to parse Heartbeat v3"#);
    assert_eq!(noisy.len(), 3);
    let fields = r#"peer=127.0.0.1:20000 listener="PLAINTEXT" principal="User:ANONYMOUS""#;
    assert!(noisy[0].ends_with(fields), "{noisy:?}");
    let other = log.take("closed the connection");
    assert!(
        matches!(&*other, [line] if line.contains(r"other\n\u{1b}x") && line.len() < 400),
        "{other:?}"
    );
    pass(&node, 71);
    assert_eq!(log.take("suppressed"), ["suppressed 497 log lines about closed connections"]);
}

#[test]
fn idle_connections_share_a_limit_and_are_counted_at_shutdown() {
    let (node, log) = start(1, &[]);
    (0..10).for_each(|_| node.connect().connection.log_idle_close("idle"));
    node.broker.shut_down();
    assert_eq!(log.take("closed the connection").len(), 3);
    assert_eq!(log.take("suppressed"), ["suppressed 7 log lines about idle connections"]);
}

#[test]
fn the_rebalances_of_many_groups_are_limited_and_counted() {
    let (node, log) = start(1, &[("offsets.topic.num.partitions", "2")]);
    load_coordinator(&node, 0);
    for group in 0..1000 {
        let request = m::ConsumerGroupHeartbeatRequest {
            group_id: format!("g{group}").into(),
            member_id: "m".into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec!["t".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        assert_eq!(node.connect().call(&node, 1, &request).error_code, 0);
    }
    pass(&node, 21);
    assert_eq!(log.take("rebalance started").len(), 100);
    assert_eq!(log.take("rebalance completed").len(), 100);
    assert_eq!(log.take("suppressed"), ["suppressed 1800 log lines about rebalances"]);
    pass(&node, 50);
    assert_eq!(log.take("it sent no heartbeat").len(), 100);
    assert_eq!(log.take("suppressed 900 log lines about removed group members").len(), 1);
}

#[test]
fn a_timed_out_transaction_and_its_expired_id_have_lines() {
    let (node, log) = start(
        1,
        &[
            ("transactional.id.expiration.ms", "5000"),
            ("transaction.remove.expired.transaction.cleanup.interval.ms", "1000"),
        ],
    );
    load_coordinator(&node, 1);
    let request = m::InitProducerIdRequest {
        transactional_id: Some("billing".into()),
        transaction_timeout_ms: 1000,
        ..Default::default()
    };
    let producer = node.connect().call(&node, 5, &request);
    let topic = m::add_partitions_to_txn_request::AddPartitionsToTxnTopic {
        name: "t".into(),
        partitions: vec![0],
        ..Default::default()
    };
    let request = m::AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: "billing".into(),
        v3_and_below_producer_id: producer.producer_id,
        v3_and_below_producer_epoch: producer.producer_epoch,
        v3_and_below_topics: vec![topic],
        ..Default::default()
    };
    node.connect().call(&node, 3, &request);
    pass(&node, 30);
    assert_eq!(log.take("it exceeded transaction.timeout.ms=1000").len(), 1);
    let line = r#"deleted transactional id "billing": it was unused for transactional.id.expiration.ms=5000"#;
    assert_eq!(log.take("billing"), [line]);
}

#[test]
fn repetitions_never_use_up_the_first_lines_of_other_sources() {
    const SUBJECT: LogSubject = LogSubject::per_ten_seconds("tests", 50);
    let (limits, log) = (LogLimits::default(), CapturedLog::start());
    let allowed = |source: u32, at_ms| {
        (0..60).filter(|_| limits.allows(SUBJECT, source, Monotonic(0).plus_millis(at_ms))).count()
    };
    let lines: Vec<_> = (0..102).map(|source| allowed(source, 0)).collect();
    assert_eq!(lines[..6], [50, 50, 50, 50, 5, 1]);
    assert_eq!(lines[99..], [1, 0, 0]);
    limits.flush(Monotonic(0).plus_millis(9_999));
    assert_eq!(log.take("suppressed"), [""; 0]);
    assert_eq!(allowed(101, 10_000), 50);
    assert_eq!(log.take("suppressed"), ["suppressed 5820 log lines about tests"]);
}
