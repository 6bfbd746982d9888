//! Share groups on the leader of a partition, with requests as members send them.

mod backoff;
mod fallback;
mod queue;

use ottla_broker::observability::health::NodeCause;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::messages as m;
use ottla_protocol::records::{BatchBuilder, BatchOptions, WalkLimits, batches, records};
use ottla_protocol::{Records, Uuid, frame};
use ottla_test_node::node::{Client, Node, formatted};
use ottla_testkit::{MemDisk, OpKind};

const SETTINGS: [(&str, &str); 3] = [
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
];

fn call<R: ApiRequest>(node: &Node, version: i16, request: &R) -> R::Response {
    let mut client = node.connect();
    client.send(node, frame::encode_request(version, 1, None, request).unwrap().bytes.slice(4..));
    let response = client.response().expect("a response");
    frame::decode_response::<R>(response.slice(4..), version).unwrap().1
}

/// Starts a node with topic `t` and `__share_group_state`.
fn start() -> (Node, Uuid) {
    start_on(&formatted())
}

fn start_on(disk: &MemDisk) -> (Node, Uuid) {
    let node = Node::start_with(disk, &SETTINGS).unwrap();
    let topic = m::create_topics_request::CreatableTopic {
        name: "t".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let request =
        m::CreateTopicsRequest { topics: vec![topic], timeout_ms: 1000, ..Default::default() };
    let id = call(&node, 7, &request).topics[0].topic_id;
    let request =
        m::FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    call(&node, 4, &request);
    let request = m::ShareGroupHeartbeatRequest {
        group_id: "other".into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(vec!["t".into()]),
        ..Default::default()
    };
    call(&node, 1, &request);
    (node, id)
}

/// Sets the start offset of the empty group "g".
fn set_offset(node: &Node, start_offset: i64) {
    use m::alter_share_group_offsets_request as alter;
    let partition =
        alter::AlterShareGroupOffsetsRequestPartition { start_offset, ..Default::default() };
    let topic = alter::AlterShareGroupOffsetsRequestTopic {
        topic_name: "t".into(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request = m::AlterShareGroupOffsetsRequest {
        group_id: "g".into(),
        topics: vec![topic],
        ..Default::default()
    };
    let response = call(node, 0, &request);
    assert_eq!((response.error_code, response.responses[0].partitions[0].error_code), (0, 0));
}

fn first_fetch(topic_id: Uuid) -> m::ShareFetchRequest {
    use m::share_fetch_request::{FetchPartition, FetchTopic};
    let partitions = vec![FetchPartition::default()];
    m::ShareFetchRequest {
        group_id: Some("g".into()),
        member_id: Some("m".into()),
        max_bytes: 1 << 20,
        max_records: 10,
        batch_size: 10,
        topics: vec![FetchTopic { topic_id, partitions, ..Default::default() }],
        ..Default::default()
    }
}

#[test]
fn a_group_that_was_set_ahead_of_the_log_waits_for_it() {
    let (node, topic_id) = start();
    set_offset(&node, 10);
    let request = first_fetch(topic_id);
    let response = call(&node, 1, &request);
    let found = &response.responses[0].partitions[0];
    assert_eq!((response.error_code, found.error_code), (0, 0), "{found:?}");
    assert!(found.acquired_records.is_empty());
}

#[test]
fn a_group_receives_the_records_that_reuse_the_offsets_of_a_lost_tail() {
    let disk = formatted();
    let (node, request) = backlog(&disk, 0);
    configure(&node, (2, "t"), &[("flush.messages", "9223372036854775807")]);
    let mut produce = crate::fetch::produce();
    produce.topic_data[0].partition_data.truncate(1);
    let (mut client, request) =
        (node.connect(), m::ShareFetchRequest { max_records: 9, ..request });
    for _ in 0..2 {
        call(&node, 9, &produce);
    }
    assert_eq!(partitions_with_records(&client.call(&node, 1, &request)), [0]);
    assert_eq!(take(&node, &mut client, 1, true), 0);

    // The second restart comes before the group returns, and after the log has grown again.
    let disk = disk.crash_drop_all();
    let node = Node::start_with(&disk, &SETTINGS).unwrap();
    for offset in 0..3 {
        assert_eq!(
            call(&node, 9, &produce).responses[0].partition_responses[0].base_offset,
            offset
        );
    }
    let node = Node::start_with(&disk.crash_keep_all(), &SETTINGS).unwrap();
    // The first fetch does not wait until the coordinator has synced the new state.
    let mut client = node.connect();
    assert_eq!([0, 1].map(|epoch| take(&node, &mut client, epoch, false)), [0, 3]);
}

/// Alters the configuration of a topic (2), a broker (4) or a group (32).
pub(crate) fn configure(node: &Node, (resource_type, name): (i8, &str), settings: &[(&str, &str)]) {
    use m::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let configs = settings.iter().map(|(name, value)| AlterableConfig {
        name: (*name).into(),
        value: Some((*value).into()),
        ..Default::default()
    });
    let resource = AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        configs: configs.collect(),
        ..Default::default()
    };
    let request =
        m::IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    assert_eq!(call(node, 1, &request).responses[0].error_code, 0);
}

fn join(node: &Node) {
    let heartbeat = m::ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(vec!["t".into()]),
        ..Default::default()
    };
    assert_eq!(call(node, 1, &heartbeat).error_code, 0);
    node.pass(1000);
}

/// Sends a ShareFetch that optionally rejects offsets 0 and 1. Returns the number of acquired records.
fn take(node: &Node, client: &mut Client, epoch: i32, rejects: bool) -> i64 {
    use m::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
    let rejection =
        AcknowledgementBatch { last_offset: 1, acknowledge_types: vec![3], ..Default::default() };
    let partition = FetchPartition {
        acknowledgement_batches: if rejects { vec![rejection] } else { vec![] },
        ..Default::default()
    };
    let topic = FetchTopic {
        topic_id: node.broker.image().topic("t").unwrap().id,
        partitions: vec![partition],
        ..Default::default()
    };
    let request = m::ShareFetchRequest {
        group_id: Some("g".into()),
        member_id: Some("m".into()),
        share_session_epoch: epoch,
        max_bytes: 1 << 20,
        max_records: 10,
        batch_size: 10,
        topics: vec![topic],
        ..Default::default()
    };
    let response: m::ShareFetchResponse = client.call(node, 1, &request);
    assert_eq!(response.error_code, 0);
    let parts = response.responses.iter().flat_map(|topic| &topic.partitions);
    let acquired = parts.flat_map(|part| {
        assert_eq!((part.error_code, part.acknowledge_error_code), (0, 0), "{part:?}");
        &part.acquired_records
    });
    acquired.map(|acquired| acquired.last_offset - acquired.first_offset + 1).sum()
}

/// A group whose member rejects the two records of its topic, with a dead-letter topic of this name. Returns
/// the node a minute later.
fn reject(dead_letters: &str, brokers: &[(&str, &str)]) -> Node {
    use m::produce_request::{PartitionProduceData, TopicProduceData};
    let (node, _) = start();
    configure(&node, (4, ""), brokers);
    configure(&node, (2, "t"), &[("max.message.bytes", "10000")]);
    let rules = [
        ("share.auto.offset.reset", "earliest"),
        ("errors.deadletterqueue.topic.name", dead_letters),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    configure(&node, (32, "g"), &rules);
    let mut batch = BatchBuilder::new(BatchOptions::default());
    for value in [vec![b'x'; 2000], b"small".to_vec()] {
        batch.append(node.broker.env().now().wall, Some(b"key"), Some(&value)).unwrap();
    }
    let records = Some(Records::Bytes(batch.build().unwrap().into()));
    let data = PartitionProduceData { records, ..Default::default() };
    let topic =
        TopicProduceData { name: "t".into(), partition_data: vec![data], ..Default::default() };
    let request = m::ProduceRequest { acks: 1, topic_data: vec![topic], ..Default::default() };
    assert_eq!(call(&node, 9, &request).responses[0].partition_responses[0].error_code, 0);

    join(&node);
    let mut client = node.connect();
    assert_eq!(take(&node, &mut client, 0, false), 2);
    assert_eq!(take(&node, &mut client, 1, true), 0);
    for _ in 0..60 {
        node.pass(1000);
    }
    node
}

#[test]
fn an_unusable_dead_letter_topic_archives_the_records_and_raises_a_health_issue() {
    for (name, brokers, sentence) in [
        ("other", vec![], "does not start with dlq."),
        ("dlq.t", vec![], "topic dlq.t does not exist"),
        (
            "t",
            vec![("errors.deadletterqueue.topic.name.prefix", "t")],
            "topic t is not enabled as a dead-letter topic",
        ),
    ] {
        let node = reject(name, &brokers);
        let issues = node.broker.health_issues();
        let reported: Vec<_> =
            issues.iter().filter(|t| t.cause == NodeCause::DeadLetters).collect();
        assert_eq!(reported.len(), 1, "{name}: {issues:?}");
        assert!(reported[0].message.contains(sentence), "{}", reported[0].message);
        assert_eq!(group_lag(&node), 0, "{name}: nothing is left of them");
    }
}

/// Returns the lag of group "g".
fn group_lag(node: &Node) -> i64 {
    use m::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as Group;
    let group = Group { group_id: "g".into(), topics: None, ..Default::default() };
    let request = m::DescribeShareGroupOffsetsRequest { groups: vec![group], ..Default::default() };
    call(node, 1, &request).groups[0].topics[0].partitions[0].lag
}

#[test]
fn a_dead_letter_topic_is_created_and_large_records_go_there_without_content() {
    let brokers = [
        ("errors.deadletterqueue.auto.create.topics.enable", "true"),
        ("message.max.bytes", "1500"),
    ];
    let node = reject("dlq.t", &brokers);
    assert_eq!(node.broker.health_issues(), []);
    assert_eq!(group_lag(&node), 0);
    let topic = m::fetch_request::FetchTopic {
        topic: "dlq.t".into(),
        partitions: vec![m::fetch_request::FetchPartition {
            partition_max_bytes: 1 << 20,
            ..Default::default()
        }],
        ..Default::default()
    };
    let request = m::FetchRequest { max_bytes: 1 << 20, topics: vec![topic], ..Default::default() };
    let response = call(&node, 11, &request);
    let bytes = response.responses[0].partitions[0].records.as_ref().unwrap().as_bytes().unwrap();
    let limits = WalkLimits { inflated_bytes_max: 1 << 20 };
    let found = batches(bytes).flat_map(|batch| {
        let batch = batch.unwrap();
        let found = records(&batch, &limits).unwrap().map(|record| record.unwrap().into_owned());
        found.collect::<Vec<_>>()
    });
    let text = |bytes: Option<std::borrow::Cow<'_, [u8]>>| {
        bytes.map(|bytes| String::from_utf8(bytes.into_owned()).unwrap())
    };
    let found: Vec<_> = found.map(|record| (text(record.key), text(record.value))).collect();
    assert_eq!(found, [(None, None), (Some("key".to_owned()), Some("small".to_owned()))]);
}

#[test]
fn a_group_that_is_moved_back_gets_its_records_again() {
    let node = reject("", &[]);
    assert_eq!(take(&node, &mut node.connect(), -1, false), 0, "the session ends");
    set_offset(&node, 0);
    assert_eq!(group_lag(&node), 2);
    join(&node);
    assert_eq!(take(&node, &mut node.connect(), 0, false), 2);
}

#[test]
fn a_share_fetch_is_charged_to_the_consumer_byte_rate() {
    use m::alter_client_quotas_request::{EntityData, EntryData, OpData};
    use m::produce_request::{PartitionProduceData, TopicProduceData};

    let (node, topic_id) = start();
    let entity = EntityData { entity_type: "user".into(), entity_name: None, ..Default::default() };
    let op = OpData { key: "consumer_byte_rate".into(), value: 100.0, ..Default::default() };
    let entry = EntryData { entity: vec![entity], ops: vec![op], ..Default::default() };
    let request = m::AlterClientQuotasRequest { entries: vec![entry], ..Default::default() };
    assert_eq!(call(&node, 1, &request).entries[0].error_code, 0);
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(node.broker.env().now().wall, None, Some(&[0; 5000])).unwrap();
    let records = Some(Records::Bytes(batch.build().unwrap().into()));
    let data = PartitionProduceData { records, ..Default::default() };
    let topic =
        TopicProduceData { name: "t".into(), partition_data: vec![data], ..Default::default() };
    call(&node, 9, &m::ProduceRequest { acks: 1, topic_data: vec![topic], ..Default::default() });
    set_offset(&node, 0);

    let request = first_fetch(topic_id);
    let mut client = node.connect();
    let response = client.call(&node, 1, &request);
    assert_eq!(response.responses[0].partitions[0].acquired_records.len(), 1);
    // The burst allowance covers 1,000 bytes; the rest takes 40 s.
    assert!((39_000..43_000).contains(&response.throttle_time_ms), "{response:?}");
    client.ask(&node, 0, &m::ApiVersionsRequest::default());
    assert!(client.response().is_none(), "the connection is throttled");
}

/// Two partitions with batches of one 800-byte record each. Returns the request that opens a session for both.
fn backlog(disk: &MemDisk, batches: usize) -> (Node, m::ShareFetchRequest) {
    use m::create_partitions_request::CreatePartitionsTopic;
    use m::produce_request::{PartitionProduceData, TopicProduceData};
    use m::share_fetch_request::{FetchPartition, FetchTopic};
    let (node, topic_id) = start_on(disk);
    let topic = CreatePartitionsTopic {
        name: "t".into(),
        count: 2,
        assignments: None,
        ..Default::default()
    };
    call(
        &node,
        3,
        &m::CreatePartitionsRequest { topics: vec![topic], timeout_ms: 1000, ..Default::default() },
    );
    configure(&node, (32, "g"), &[("share.auto.offset.reset", "earliest")]);
    for index in [0, 1].repeat(batches) {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        batch.append(node.broker.env().now().wall, None, Some(&[0; 800])).unwrap();
        let records = Some(Records::Bytes(batch.build().unwrap().into()));
        let data = PartitionProduceData { index, records, ..Default::default() };
        let topic =
            TopicProduceData { name: "t".into(), partition_data: vec![data], ..Default::default() };
        call(
            &node,
            9,
            &m::ProduceRequest { acks: 1, topic_data: vec![topic], ..Default::default() },
        );
    }
    join(&node);
    let partitions =
        [0, 1].map(|partition_index| FetchPartition { partition_index, ..Default::default() });
    let request = m::ShareFetchRequest {
        group_id: Some("g".into()),
        member_id: Some("m".into()),
        max_bytes: 1 << 20,
        max_records: 1,
        topics: vec![FetchTopic {
            topic_id,
            partitions: partitions.to_vec(),
            ..Default::default()
        }],
        ..Default::default()
    };
    (node, request)
}

fn partitions_with_records(response: &m::ShareFetchResponse) -> Vec<i32> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions
        .filter(|data| !data.acquired_records.is_empty())
        .map(|data| data.partition_index)
        .collect()
}

#[test]
fn a_member_that_acknowledges_between_its_fetches_starves_no_partition() {
    let (node, request) = backlog(&formatted(), 4);
    let mut client = node.connect();
    let served = [0, 2, 4, 6].map(|share_session_epoch| {
        let response =
            client.call(&node, 1, &m::ShareFetchRequest { share_session_epoch, ..request.clone() });
        let acknowledge = m::ShareAcknowledgeRequest {
            group_id: request.group_id.clone(),
            member_id: request.member_id.clone(),
            share_session_epoch: share_session_epoch + 1,
            ..Default::default()
        };
        assert_eq!(client.call(&node, 1, &acknowledge).error_code, 0);
        partitions_with_records(&response)
    });
    assert_eq!(served.concat(), [0, 1, 0, 1]);
}

#[test]
fn an_acknowledgement_wakes_a_waiting_member_only_if_it_makes_records_available() {
    use m::share_fetch_request::AcknowledgementBatch;
    const ACCEPT: i8 = 1;
    const RELEASE: i8 = 2;
    let (node, mut request) = backlog(&formatted(), 2);
    request.topics[0].partitions.truncate(1);
    request.max_records = 2;
    let (mut holder, mut waiting) = (node.connect(), node.connect());
    assert_eq!(partitions_with_records(&holder.call(&node, 1, &request)), [0]);
    let member_id = Some("other".into());
    let other = m::ShareFetchRequest { member_id, max_wait_ms: 30_000, ..request.clone() };
    waiting.ask(&node, 1, &other);
    for (offset, kind, wakes) in [(0, ACCEPT, false), (1, RELEASE, true)] {
        request.share_session_epoch += 1;
        request.max_records = 0;
        request.topics[0].partitions[0].acknowledgement_batches = vec![AcknowledgementBatch {
            first_offset: offset,
            last_offset: offset,
            acknowledge_types: vec![kind],
            ..Default::default()
        }];
        let response = holder.call(&node, 1, &request);
        assert_eq!(response.responses[0].partitions[0].acknowledge_error_code, 0);
        assert_eq!(waiting.flag.take(), wakes, "offset {offset}");
    }
    waiting.settle(&node);
    assert_eq!(partitions_with_records(&waiting.answer::<m::ShareFetchRequest>(1).unwrap()), [0]);
}

#[test]
fn only_the_first_batch_of_a_share_fetch_may_exceed_max_bytes() {
    for max_bytes in [1, 1000] {
        let (node, request) = backlog(&formatted(), 4);
        let response =
            call(&node, 1, &m::ShareFetchRequest { max_bytes, max_records: 10, ..request });
        assert_eq!(partitions_with_records(&response), [0], "{max_bytes}");
    }
}

#[test]
fn a_share_fetch_counts_an_incomplete_batch_towards_min_bytes() {
    let (node, mut request) = backlog(&formatted(), 4);
    request.topics[0].partitions.truncate(1);
    (request.min_bytes, request.max_bytes, request.max_wait_ms) = (1000, 1000, 30_000);
    assert_eq!(partitions_with_records(&node.connect().call(&node, 1, &request)), [0]);
}

#[test]
fn the_reads_of_a_share_fetch_do_not_grow_with_the_backlog() {
    let disk = formatted();
    let (node, request) = backlog(&disk, 300);
    let before = disk.count(OpKind::Read);
    let response = call(&node, 1, &m::ShareFetchRequest { max_records: 3, ..request });
    let acquired = &response.responses[0].partitions[0].acquired_records;
    assert_eq!(acquired.last().unwrap().last_offset, 2);
    let reads = disk.count(OpKind::Read) - before;
    assert!(reads < 30, "{reads} reads");
}

#[test]
fn a_start_offset_that_is_not_stored_yet_lasts_until_the_group_is_reset() {
    use crate::coordinators::cluster::produce_request;
    let acquired = ["idle", "closed", "reset"].map(|case| {
        let (node, _) = start();
        set_offset(&node, -1);
        let mut client = node.connect();
        assert_eq!(take(&node, &mut client, 0, false), 0);
        call(&node, 9, &produce_request("t", BatchOptions::default()));
        if case == "idle" {
            node.pass(601_000);
        } else {
            take(&node, &mut client, -1, false);
        }
        if case == "reset" {
            set_offset(&node, -1);
        }
        take(&node, &mut node.connect(), 0, false)
    });
    assert_eq!(acquired, [1, 1, 0]);
}

#[test]
fn records_that_reach_the_delivery_limit_are_logged() {
    let (node, _) = start();
    let rules = [("share.auto.offset.reset", "earliest"), ("share.delivery.count.limit", "2")];
    configure(&node, (32, "g"), &rules);
    let mut request = crate::fetch::produce();
    request.topic_data[0].partition_data.truncate(1);
    assert_eq!(call(&node, 9, &request).responses[0].partition_responses[0].error_code, 0);
    join(&node);
    let log = crate::captured_log::CapturedLog::start();
    let mut client = node.connect();
    for epoch in 0..2 {
        assert_eq!(log.take("archiving"), [""; 0]);
        assert_eq!(take(&node, &mut client, epoch, false), 1);
        (0..31).for_each(|_| node.pass(1000));
    }
    let line = r#"share group "g": archiving offsets 0 to 0: their deliveries reached share.delivery.count.limit=2 partition=t-0"#;
    assert_eq!(log.take("archiving"), [line]);
}
