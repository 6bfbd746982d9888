//! Transactions whose coordinator is node 2 and whose partitions are led by node 3.

use ottla_broker::TrafficClass;
use ottla_broker::coordinator::group::OFFSETS_TOPIC;
use ottla_broker::coordinator::transaction::TRANSACTIONS_TOPIC;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{PartitionIndex, ProducerEpoch, ProducerId};
use ottla_protocol::messages as m;
use ottla_protocol::records::BatchOptions;

use crate::coordinators::cluster::{Cluster, Sent, TWO_DIRECTORIES, code, produce_request};

const TIMEOUT_MS: i32 = 8000;

fn start() -> Cluster {
    let mut cluster = Cluster::for_coordinators(&[]);
    cluster.create_replicated(TRANSACTIONS_TOPIC, &[2, 1, 3]);
    cluster.create_replicated("healthy", &[3, 1]);
    cluster.create_replicated("weak", &[3, 4]);
    cluster
}

struct Producer {
    name: String,
    id: i64,
    epoch: i16,
}

impl Producer {
    fn init(cluster: &mut Cluster, number: usize) -> Self {
        let name = format!("p{number}");
        let request = m::InitProducerIdRequest {
            transactional_id: Some(name.clone().into()),
            transaction_timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        let response = cluster.call(2, 4, &request);
        assert_eq!(response.error_code, 0);
        Self { name, id: response.producer_id, epoch: response.producer_epoch }
    }

    fn begin(cluster: &mut Cluster, number: usize, topic: &str) -> Self {
        let producer = Self::init(cluster, number);
        assert_eq!(produced(&cluster.receive(producer.produce(cluster, topic))), ErrorCode::None);
        producer
    }

    fn produce(&self, cluster: &Cluster, topic: &str) -> Sent<m::ProduceRequest> {
        let options = BatchOptions {
            transactional: true,
            producer_id: ProducerId(self.id),
            producer_epoch: ProducerEpoch(self.epoch),
            base_sequence: 0,
            ..Default::default()
        };
        let mut request = produce_request(topic, options);
        request.transactional_id = Some(self.name.clone().into());
        let image = cluster.node(2).broker.image();
        let leader = image.topic(topic).unwrap().partition(PartitionIndex(0)).unwrap().leader;
        cluster.send(leader.0, 12, &request)
    }

    fn commit(&self, cluster: &Cluster, node: i32) -> Sent<m::EndTxnRequest> {
        let request = m::EndTxnRequest {
            transactional_id: self.name.clone().into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed: true,
            ..Default::default()
        };
        cluster.send(node, 5, &request)
    }

    fn write_marker(&self, cluster: &Cluster, topic: &str) -> Sent<m::WriteTxnMarkersRequest> {
        use m::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic as Topic};
        let markers = vec![WritableTxnMarker {
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: vec![Topic {
                name: topic.into(),
                partition_indexes: vec![0],
                ..Default::default()
            }],
            ..Default::default()
        }];
        cluster.send(3, 1, &m::WriteTxnMarkersRequest { markers, ..Default::default() })
    }
}

fn produced(response: &m::ProduceResponse) -> ErrorCode {
    code(response.responses[0].partition_responses[0].error_code)
}

fn marked(response: &m::WriteTxnMarkersResponse) -> ErrorCode {
    code(response.markers[0].topics[0].partitions[0].error_code)
}

fn completed(cluster: &Cluster) -> usize {
    cluster.node(2).broker.transactional_ids().get("CompleteCommit").copied().unwrap_or(0)
}

#[test]
fn verifications_and_markers_are_batched_and_fail_one_by_one() {
    let mut cluster = start();
    let mut producers: Vec<_> = (0..20).map(|n| Producer::init(&mut cluster, n)).collect();
    producers[10].epoch += 1;
    let all: Vec<_> = producers.iter().map(|p| p.produce(&cluster, "healthy")).collect();
    for (n, sent) in all.into_iter().enumerate() {
        let expected = if n == 10 { ErrorCode::InvalidProducerEpoch } else { ErrorCode::None };
        assert_eq!(produced(&cluster.receive(sent)), expected, "producer {n}");
    }
    // The partition will reject the coordinator's marker for this producer.
    let fencer = Producer { epoch: 9, name: String::new(), ..producers[11] };
    cluster.receive(fencer.write_marker(&cluster, "healthy"));
    let _commits: Vec<_> = producers.iter().map(|p| p.commit(&cluster, 2)).collect();
    cluster.pass(200);
    assert_eq!(completed(&cluster), 18);
    assert!(cluster.coordinator_requests <= 10, "{} requests", cluster.coordinator_requests);
}

#[test]
fn markers_that_wait_for_replication_do_not_block_other_partitions() {
    let mut cluster = start();
    let mut producers: Vec<_> = (0..20).map(|n| Producer::begin(&mut cluster, n, "weak")).collect();
    producers.push(Producer::begin(&mut cluster, 20, "healthy"));
    cluster.stalled = |link| link.from == 4 && link.line == TrafficClass::Replicas;
    let _commits: Vec<_> = producers.iter().map(|p| p.commit(&cluster, 2)).collect();
    cluster.pass(200);
    assert_eq!(completed(&cluster), 1);
    cluster.stalled = |_| false;
    cluster.pass(200);
    assert_eq!(completed(&cluster), 21);
    assert_eq!(cluster.log_end(3, "weak").0, 40, "no marker was sent twice");
}

#[test]
fn markers_that_wait_for_a_paused_directory_leave_connections_for_the_other_directory() {
    let mut cluster = Cluster::for_coordinators(&[TWO_DIRECTORIES]);
    cluster.create_replicated(TRANSACTIONS_TOPIC, &[2]);
    let topics = ["a", "b", "c", "d"];
    topics.iter().for_each(|topic| cluster.create_replicated(topic, &[3]));
    cluster.pass(1000);
    let broker = &cluster.node(3).broker;
    let is_paused = |topic: &&str| {
        let replica = broker.partitions.get(broker.image().topic(topic).unwrap().id, 0).unwrap();
        replica.directory().path == *"/more"
    };
    let (paused, healthy): (Vec<_>, Vec<_>) = topics.into_iter().partition(is_paused);
    let in_order = paused.repeat(5).into_iter().chain([healthy[0]]).enumerate();
    let producers: Vec<_> =
        in_order.map(|(n, topic)| Producer::begin(&mut cluster, n, topic)).collect();
    // These are the connections that the markers of one ISR may occupy.
    cluster.stalled = |link| link.line == TrafficClass::Transactions && link.channel.0 < 4;
    let _commits: Vec<_> = producers.iter().map(|p| p.commit(&cluster, 2)).collect();
    cluster.pass(200);
    assert_eq!(completed(&cluster), 1);
    cluster.stalled = |_| false;
    cluster.pass(200);
    assert_eq!(completed(&cluster), 11);
}

#[test]
fn markers_that_wait_for_one_follower_in_many_isrs_leave_a_connection_for_another_isr() {
    let mut cluster = Cluster::for_coordinators(&[]);
    cluster.create_replicated(TRANSACTIONS_TOPIC, &[2]);
    cluster.create_replicated("healthy", &[3, 1]);
    let mut topics = Vec::new();
    for replicas in [&[3, 4][..], &[3, 4, 1], &[3, 4, 2], &[3, 4, 1, 2]].repeat(4) {
        let topic = format!("weak{}", topics.len());
        cluster.create_replicated(&topic, replicas);
        topics.push(topic);
    }
    topics.push("healthy".to_owned());
    let producers: Vec<_> =
        topics.iter().enumerate().map(|(n, it)| Producer::begin(&mut cluster, n, it)).collect();
    cluster.stalled = |link| link.from == 4 && link.line == TrafficClass::Replicas;
    for producer in &producers {
        cluster.receive(producer.commit(&cluster, 2));
    }
    cluster.pass(200);
    assert_eq!(cluster.outstanding(|link| link.line == TrafficClass::Transactions), 16);
    assert_eq!(completed(&cluster), 1);
}

#[test]
fn the_markers_of_the_coordinators_own_partitions_complete_with_their_own_commit() {
    let mut cluster = Cluster::for_coordinators(&[]);
    cluster.create_replicated(TRANSACTIONS_TOPIC, &[2, 1, 3]);
    cluster.create_replicated("healthy", &[2, 1]);
    cluster.create_replicated("weak", &[2, 4]);
    let topics = ["weak", "healthy"].repeat(5).into_iter().enumerate();
    let producers: Vec<_> =
        topics.map(|(n, topic)| Producer::begin(&mut cluster, n, topic)).collect();
    cluster.stalled = |link| link.from == 4 && link.line == TrafficClass::Replicas;
    let _commits: Vec<_> = producers.iter().map(|p| p.commit(&cluster, 2)).collect();
    cluster.pass(200);
    assert_eq!(completed(&cluster), 5);
    cluster.stalled = |_| false;
    cluster.pass(200);
    assert_eq!(completed(&cluster), 10);
    assert_eq!(cluster.log_end(2, "weak").0, 10, "no marker was written twice");
}

#[test]
fn markers_fail_as_soon_as_the_partition_is_below_min_isr() {
    let mut cluster = start();
    let producer = Producer::begin(&mut cluster, 0, "weak");
    cluster.kill(4);
    let appended = producer.write_marker(&cluster, "weak");
    cluster.pass(4000);
    assert_eq!(marked(&cluster.receive(appended)), ErrorCode::NotEnoughReplicasAfterAppend);
    let rejected = producer.write_marker(&cluster, "weak");
    assert_eq!(marked(&cluster.receive(rejected)), ErrorCode::NotEnoughReplicas);
    assert_eq!(cluster.log_end(3, "weak").0, 2);
}

#[test]
fn a_deposed_coordinator_reports_no_fatal_error_from_its_unreplicated_abort() {
    let mut cluster = start();
    let producer = Producer::begin(&mut cluster, 0, "healthy");
    cluster.stalled = |link| link.from == 2 || link.to == 2;
    cluster.pass(4000);
    assert_eq!(cluster.receive(producer.commit(&cluster, 1)).error_code, 0);
    // Node 2 aborts the transaction in its own log.
    cluster.pass(TIMEOUT_MS.into());
    let request = m::EndTxnRequest {
        transactional_id: producer.name.into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        committed: true,
        ..Default::default()
    };
    let sent = cluster.send(2, 4, &request);
    cluster.stalled = |_| false;
    assert_eq!(code(cluster.receive(sent).error_code), ErrorCode::NotCoordinator);
}

#[test]
fn markers_carry_the_leader_epoch_that_a_reassignment_bumped() {
    use m::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
    let mut cluster = start();
    let partitions =
        vec![ReassignablePartition { replicas: Some(vec![2, 1]), ..Default::default() }];
    let topics = vec![ReassignableTopic {
        name: TRANSACTIONS_TOPIC.into(),
        partitions,
        ..Default::default()
    }];
    cluster.call(1, 0, &m::AlterPartitionReassignmentsRequest { topics, ..Default::default() });
    cluster.pass(1000);
    let mut producer = Producer::begin(&mut cluster, 0, "healthy");
    producer.epoch = cluster.receive(producer.commit(&cluster, 2)).producer_epoch;
    cluster.pass(200);
    let stale = producer.write_marker(&cluster, "healthy");
    assert_eq!(marked(&cluster.receive(stale)), ErrorCode::TransactionCoordinatorFenced);
}

#[test]
fn add_offsets_to_txn_creates_the_offsets_topic() {
    let mut cluster = start();
    let producer = Producer::init(&mut cluster, 0);
    let request = m::AddOffsetsToTxnRequest {
        transactional_id: producer.name.into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        group_id: "g".into(),
        ..Default::default()
    };
    assert_eq!(
        code(cluster.call(2, 3, &request).error_code),
        ErrorCode::None,
        "KafkaJS does not retry"
    );
    assert!(cluster.node(2).broker.image().topic(OFFSETS_TOPIC).is_some());
}
