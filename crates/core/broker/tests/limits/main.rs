//! The memory that one request may take, for every array of every API. A binary of its own: it counts allocations.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test that panics has failed"
)]

mod requests;

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use bytes::Bytes;
use ottla_broker::ListenerKind;
use ottla_broker::request::api::APIS;
use ottla_protocol::frame::encode_request;
use ottla_protocol::messages as m;
use ottla_protocol::{ErrorCode, Records};
use ottla_test_node::node::{Node, formatted};
use requests::{Elements, Request};

/// Counts what the current thread holds, and the most it held.
struct Counting;

thread_local! {
    static HELD: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
}

// SAFETY: every call goes to the system's allocator unchanged, and counting does not allocate.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        HELD.set(HELD.get() + layout.size() as isize);
        PEAK.set(PEAK.get().max(HELD.get()));
        // SAFETY: the caller's promises are passed on.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        HELD.set(HELD.get() - layout.size() as isize);
        // SAFETY: the caller's promises are passed on.
        unsafe { System.dealloc(memory, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn peak_of(work: impl FnOnce()) -> usize {
    let before = HELD.get();
    PEAK.set(before);
    work();
    (PEAK.get() - before).unsigned_abs()
}

/// Enough to be an expensive request.
const COUNT: usize = 12_000;
/// The most expensive item is a group of OffsetFetch.
const ITEM_BYTES_MAX: usize = 1600;
const PARTITIONS: i32 = 20;

fn create_topics(node: &Node, names: impl Iterator<Item = String>, num_partitions: i32) {
    let topic = |name: String| m::create_topics_request::CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor: 1,
        ..Default::default()
    };
    let topics = names.map(topic).collect();
    let request = m::CreateTopicsRequest { topics, timeout_ms: 1000, ..Default::default() };
    assert!(
        node.connect().call(node, 4, &request).topics.iter().all(|topic| topic.error_code == 0)
    );
}

/// A node with topic `t`, and group `g` whose offsets have the longest metadata.
fn node() -> Node {
    use m::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    let node = Node::start_with(&formatted(), &[("auto.create.topics.enable", "false")]).unwrap();
    create_topics(&node, ["t".to_owned()].into_iter(), PARTITIONS);
    let internal = ["__consumer_offsets", "__transaction_state", "__share_group_state"];
    create_topics(&node, internal.into_iter().map(str::to_owned), 1);
    let partitions = (0..PARTITIONS).map(|partition_index| OffsetCommitRequestPartition {
        partition_index,
        committed_metadata: Some("m".repeat(4096).into()),
        ..Default::default()
    });
    let topic = OffsetCommitRequestTopic {
        name: "t".into(),
        partitions: partitions.collect(),
        ..Default::default()
    };
    let request =
        m::OffsetCommitRequest { group_id: "g".into(), topics: vec![topic], ..Default::default() };
    assert_eq!(node.connect().call(&node, 8, &request).topics[0].partitions[0].error_code, 0);
    node
}

/// Sends every array of every API with such elements. Returns the requests that took more than `bytes_max`, or whose
/// frame stayed in memory afterwards.
fn excessive(elements: Elements, bytes_max: usize) -> Vec<String> {
    let messages =
        ottla_codegen::schema::parse("rpc", include_str!("../../../protocol/schemas/rpc.schema"))
            .unwrap();
    let mut found = Vec::new();
    for row in APIS {
        let is_request = |one: &&ottla_codegen::schema::Message| {
            one.kind == ottla_codegen::schema::Kind::Request && one.key == Some(row.api.key())
        };
        let message = messages.iter().rfind(is_request).unwrap();
        for version in
            std::collections::BTreeSet::from([*row.versions.start(), *row.versions.end()])
        {
            for array in requests::arrays(message, &message.structs[0].name, version) {
                let (node, what) = (node(), format!("{row:?} v{version}{array}"));
                let topic_id = node.broker.image().topic("t").unwrap().id;
                let frame =
                    Request { message, version, array, count: COUNT, elements, topic_id }.frame();
                let mut client = if row.is_served_on(ListenerKind::Broker) {
                    node.connect()
                } else {
                    node.connect_controller()
                };
                let peak = peak_of(|| client.send(&node, frame.clone()));
                if peak > bytes_max {
                    found.push(format!("{what} took {peak} bytes"));
                }
                drop(client);
                node.pass(120_000);
                if !frame.is_unique() {
                    found.push(format!(
                        "{what} keeps its frame, and its share of the request budget"
                    ));
                }
            }
        }
    }
    found
}

#[test]
#[ignore = "slow: `make test-system` runs it"]
fn a_repeated_item_takes_bounded_memory() {
    assert_eq!(excessive(Elements::Repeated, COUNT * ITEM_BYTES_MAX), [""; 0]);
}

#[test]
#[ignore = "slow: `make test-system` runs it"]
fn distinct_items_take_bounded_memory() {
    assert_eq!(excessive(Elements::Distinct, COUNT * ITEM_BYTES_MAX), [""; 0]);
}

#[test]
#[ignore = "slow: `make test-system` runs it"]
fn a_long_name_is_not_copied_for_each_item() {
    assert_eq!(excessive(Elements::BesideLongNames(30_000), COUNT * ITEM_BYTES_MAX), [""; 0]);
}

#[test]
fn a_request_beyond_a_limit_is_rejected_before_it_takes_memory() {
    let node = node();
    let frame = |groups: usize, len: usize| {
        let request = m::DescribeGroupsRequest {
            groups: vec!["g".repeat(len).into(); groups],
            ..Default::default()
        };
        encode_request(0, 5, None, &request).unwrap().bytes.slice(4..)
    };
    for (frame, want) in
        [(frame(200_001, 1), "more than 200000 items"), (frame(600, 30_000), "limit of 16777216")]
    {
        let mut client = node.connect();
        assert!(peak_of(|| client.send(&node, frame)) < 1 << 20);
        let reason = client.connection.should_close().unwrap();
        assert!(reason.contains(want), "{reason}");
    }
    assert!(
        node.broker.health_issues().iter().any(|issue| issue.subject.contains("DescribeGroups"))
    );
}

#[test]
fn ten_thousand_topics_are_described_at_once() {
    use m::describe_configs_request::DescribeConfigsResource;
    let (node, names) = (node(), || (0..10_000).map(|number| format!("t{number}")));
    create_topics(&node, names(), 1);
    let resource = |name: String| DescribeConfigsResource {
        resource_type: 2,
        resource_name: name.into(),
        ..Default::default()
    };
    let request = m::DescribeConfigsRequest {
        resources: names().map(resource).collect(),
        include_synonyms: true,
        ..Default::default()
    };
    let mut client = node.connect();
    assert!(peak_of(|| client.ask(&node, 4, &request)) < 10 << 20);
    let results = client.answer::<m::DescribeConfigsRequest>(4).unwrap().results;
    assert_eq!(results.iter().filter(|result| result.configs.len() > 20).count(), 10_000);
}

#[test]
fn a_parked_produce_request_releases_its_frame() {
    use m::produce_request::{PartitionProduceData, TopicProduceData};
    use ottla_protocol::records::{BatchBuilder, BatchOptions};
    let node = Node::start_with(&formatted(), &[("log.flush.interval.messages", "1")]).unwrap();
    create_topics(&node, ["t".to_owned()].into_iter(), 1);
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch
        .append(ottla_protocol::ids::Timestamp(1_700_000_000_000), None, Some(&[0; 100_000]))
        .unwrap();
    let records = Some(Records::Bytes(batch.build().unwrap().into()));
    let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
    let topic_data =
        vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
    let request =
        m::ProduceRequest { acks: -1, timeout_ms: 1000, topic_data, ..Default::default() };
    let frame: Bytes = encode_request(9, 5, Some(&"client".into()), &request).unwrap().bytes;
    let mut client = node.connect();
    client.connection.frame(frame.slice(4..), ottla_broker::Env::now(&*node.world));
    assert!(client.response().is_none() && frame.is_unique());
    client.settle(&node);
    let response = client.answer::<m::ProduceRequest>(9).unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, ErrorCode::None.code());
}

#[test]
fn a_produce_request_leaves_its_network_thread_when_it_decompresses_to_much() {
    use m::produce_request::{PartitionProduceData, TopicProduceData};
    use ottla_protocol::records::{BatchBuilder, BatchOptions, Compression};
    let node = node();
    let options = BatchOptions { compression: Compression::Zstd, ..BatchOptions::default() };
    let mut batch = BatchBuilder::new(options);
    let value = vec![0; 3 << 20];
    batch.append(ottla_protocol::ids::Timestamp(1_700_000_000_000), None, Some(&value)).unwrap();
    let records = Some(Records::Bytes(batch.build().unwrap().into()));
    let mut next_offset = 0;
    // Two batches fit into 8 MiB.
    for (batches, blocking_runs) in [(2, 0), (4, 2)] {
        let part = PartitionProduceData { records: records.clone(), ..Default::default() };
        let partition_data = vec![part; batches];
        let topic_data =
            vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
        let request =
            m::ProduceRequest { acks: 1, timeout_ms: 1000, topic_data, ..Default::default() };
        let before = node.world.blocking_runs();
        let response = node.connect().call(&node, 9, &request);
        assert_eq!(node.world.blocking_runs() - before, blocking_runs);
        for part in &response.responses[0].partition_responses {
            assert_eq!((part.error_code, part.base_offset), (0, next_offset));
            next_offset += 1;
        }
    }
    assert_eq!(next_offset, 6);
}

#[test]
fn slow_recompression_leaves_the_network_thread_and_keeps_the_order() {
    use m::create_topics_request::{CreatableTopic, CreatableTopicConfig};
    use m::produce_request::{PartitionProduceData, TopicProduceData};
    use ottla_protocol::records::{BatchBuilder, BatchOptions, Compression};
    let node = node();
    let config = CreatableTopicConfig {
        name: "compression.type".into(),
        value: Some("gzip".into()),
        ..Default::default()
    };
    let topic = CreatableTopic {
        name: "gzip".into(),
        num_partitions: 1,
        replication_factor: 1,
        configs: vec![config],
        ..Default::default()
    };
    let mut client = node.connect();
    client.call(
        &node,
        7,
        &m::CreateTopicsRequest { topics: vec![topic], timeout_ms: 1000, ..Default::default() },
    );
    let (before, now) = (node.world.blocking_runs(), ottla_broker::Env::now(&*node.world));
    let (none, zstd) = (Compression::None, Compression::Zstd);
    // The second batch is large, and the last one decompresses to much.
    let batches =
        [(none, 100), (none, 200_000), (none, 100), (Compression::Gzip, 4 << 20), (zstd, 4 << 20)];
    for (compression, bytes) in batches {
        let mut batch = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
        batch.append(now.wall, None, Some(&vec![0; bytes])).unwrap();
        let records = Some(Records::Bytes(batch.build().unwrap().into()));
        let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
        let topic_data =
            vec![TopicProduceData { name: "gzip".into(), partition_data, ..Default::default() }];
        let request =
            m::ProduceRequest { acks: 1, timeout_ms: 1000, topic_data, ..Default::default() };
        client.connection.begin_burst();
        client
            .connection
            .frame(encode_request(9, 5, None, &request).unwrap().bytes.slice(4..), now);
    }
    client.connection.poll(now);
    client.settle(&node);
    for offset in 0..5 {
        let response = client.answer::<m::ProduceRequest>(9).unwrap();
        assert_eq!(response.responses[0].partition_responses[0].base_offset, offset);
    }
    assert_eq!(node.world.blocking_runs() - before, 2);
}

#[test]
fn a_timestamp_lookup_leaves_its_network_thread() {
    use m::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
    let node = node();
    for (timestamp, blocking_runs) in [(-1, 0), (-2, 0), (-3, 1), (0, 1)] {
        let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: "t".into(), partitions, ..Default::default() }];
        let request = m::ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let before = node.world.blocking_runs();
        assert_eq!(node.connect().call(&node, 7, &request).topics[0].partitions[0].error_code, 0);
        assert_eq!(node.world.blocking_runs() - before, blocking_runs, "timestamp {timestamp}");
    }
}

#[test]
fn a_controller_command_leaves_its_network_thread() {
    let node = node();
    let before = node.world.blocking_runs();
    create_topics(&node, ["new".to_owned()].into_iter(), 1);
    assert_eq!(node.world.blocking_runs() - before, 1);
}

#[test]
fn an_offset_fetch_of_too_many_groups_is_rejected() {
    let node = node();
    let group = m::offset_fetch_request::OffsetFetchRequestGroup {
        group_id: "a-group-with-a-usual-name".into(),
        ..Default::default()
    };
    let request = m::OffsetFetchRequest { groups: vec![group; 50_001], ..Default::default() };
    let mut client = node.connect();
    client.send(&node, encode_request(8, 5, None, &request).unwrap().bytes.slice(4..));
    let reason = client.connection.should_close().unwrap();
    assert!(reason.contains("more than 50000 groups"), "{reason}");
}

#[test]
fn fetches_with_many_replica_ids_keep_no_memory() {
    let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    for settings in [&[("authorizer.class.name", class)][..], &[]] {
        let node = Node::start_with(&formatted(), settings).unwrap();
        let (mut client, before) = (node.connect(), HELD.get());
        for replica_id in 100..5100 {
            let request = m::FetchRequest { replica_id, ..Default::default() };
            client.call(&node, 4, &request);
        }
        let kept = HELD.get() - before;
        assert!(kept < 100_000, "{kept} bytes with {settings:?}");
    }
}

#[test]
fn the_statistics_of_a_connection_keep_short_names() {
    let node = Node::start(&formatted()).unwrap();
    let long = "a".repeat(30_000);
    let request = m::ApiVersionsRequest {
        client_software_name: long.as_str().into(),
        client_software_version: long.as_str().into(),
        ..Default::default()
    };
    let frame = encode_request(3, 5, Some(&long.as_str().into()), &request).unwrap().bytes;
    let mut client = node.connect();
    client.send(&node, frame.slice(4..));
    let known = node.broker.clients.all().remove(0);
    let (name, version) = known.software.get();
    for text in [&*known.client_id, name, version] {
        assert!(text.starts_with("aaa") && text.len() < 300, "{} bytes", text.len());
    }
}
