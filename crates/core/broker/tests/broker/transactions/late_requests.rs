//! An EndTxn or a TxnOffsetCommit below version 5 that arrives after its producer has repeated it on another connection.

use ottla_test_node::node::Client;

use super::*;

/// A connection whose requests have consecutive correlation ids.
struct Numbered {
    client: Client,
    next_id: i32,
}

impl Numbered {
    fn open(node: &Node, connection_id: u64, first_id: i32) -> Self {
        let mut connection =
            Self { client: node.connect_with_id(connection_id), next_id: first_id };
        connection.call(node, 3, &m::MetadataRequest::default()).unwrap();
        connection
    }

    fn call<R: ApiRequest>(
        &mut self,
        node: &Node,
        version: i16,
        request: &R,
    ) -> Option<R::Response> {
        let frame = encode_request(version, self.next_id, None, request).unwrap().bytes;
        self.next_id = self.next_id.wrapping_add(1);
        self.client.send(node, frame.slice(4..));
        self.client.response().map(|response| decode::<R>(version, &response))
    }

    fn begin(&mut self, node: &Node, producer: &Producer) {
        let request = m::AddOffsetsToTxnRequest {
            transactional_id: producer.transactional_id.into(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            group_id: GROUP.into(),
            ..Default::default()
        };
        assert_eq!(self.call(node, 3, &request).unwrap().error_code, 0);
    }

    /// Returns `None` if the broker closes the connection instead of responding.
    fn end(&mut self, node: &Node, producer: &Producer, committed: bool) -> Option<ErrorCode> {
        let request = m::EndTxnRequest {
            transactional_id: producer.transactional_id.into(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            committed,
            ..Default::default()
        };
        let response = self.call(node, 3, &request);
        assert_eq!(response.is_none(), self.client.connection.should_close().is_some());
        response.map(|response| code(response.error_code))
    }

    /// Returns false if the broker closes the connection instead of responding.
    fn commit_offset(&mut self, node: &Node, producer: &Producer, committed_offset: i64) -> bool {
        let request = offset_commit(producer, committed_offset);
        let Some(response) = self.call(node, 3, &request) else { return false };
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
        true
    }
}

#[test]
fn a_late_abort_does_not_end_the_next_transaction() {
    let (_disk, node) = node(&[]);
    let producer = Producer::init(&node, "x");
    let mut old = Numbered::open(&node, 2, 1);
    old.begin(&node, &producer);
    // The abort on the old connection has the correlation id 3.
    let mut new = Numbered::open(&node, 3, 4);
    assert_eq!(new.end(&node, &producer, false), Some(ErrorCode::None));
    new.begin(&node, &producer);
    assert_eq!(old.end(&node, &producer, false), None);
    assert_eq!(new.end(&node, &producer, true), Some(ErrorCode::None));
}

#[test]
fn a_late_abort_is_recognized_after_the_correlation_ids_have_wrapped() {
    // Java reserves the highest eight ids for SASL, with which a connection may begin.
    let sasl_id = i32::MAX - 7;
    for (old_id, first_id, next_id) in [
        (-1000, -997, -996),
        (-3, 0, 1),
        (i32::MAX - 10, i32::MIN, i32::MIN + 1),
        (-1000, sasl_id, -997),
        (1, sasl_id, 4),
    ] {
        let (_disk, node) = node(&[]);
        let producer = Producer::init(&node, "x");
        let mut old = Numbered::open(&node, 2, old_id);
        old.begin(&node, &producer);
        let mut new = Numbered { next_id, ..Numbered::open(&node, 3, first_id) };
        assert_eq!(new.end(&node, &producer, false), Some(ErrorCode::None));
        new.begin(&node, &producer);
        assert_eq!(old.end(&node, &producer, false), None, "{old_id}, then {first_id}");
    }
}

#[test]
fn a_pooled_connection_stays_usable_after_its_correlation_ids_have_wrapped() {
    let (_disk, node) = node(&[]);
    let producer = Producer::init(&node, "x");
    for (old_id, new_id) in [(2, 3), (5, 4)] {
        let mut busy = Numbered { next_id: i32::MIN + 9, ..Numbered::open(&node, old_id, 1) };
        let mut other = Numbered::open(&node, new_id, 1);
        other.begin(&node, &producer);
        assert_eq!(busy.end(&node, &producer, true), Some(ErrorCode::None));
        busy.begin(&node, &producer);
        assert_eq!(other.end(&node, &producer, true), Some(ErrorCode::None));
    }
}

#[test]
fn a_late_offset_commit_does_not_replace_the_offset_of_the_next_transaction() {
    let (_disk, node) = node(&[]);
    let producer = Producer::init(&node, "x");
    let (mut old, mut new) = (Numbered::open(&node, 2, 1), Numbered::open(&node, 3, 4));
    // librdkafka has another connection, with its own correlation ids, to the transaction coordinator.
    let mut coordinator = Numbered::open(&node, 4, 100);
    coordinator.begin(&node, &producer);
    assert!(new.commit_offset(&node, &producer, 10));
    assert_eq!(coordinator.end(&node, &producer, true), Some(ErrorCode::None));
    coordinator.begin(&node, &producer);
    assert!(new.commit_offset(&node, &producer, 20));
    assert!(!old.commit_offset(&node, &producer, 10));
    assert_eq!(coordinator.end(&node, &producer, true), Some(ErrorCode::None));
    assert_eq!(committed_offset(&node), (ErrorCode::None, 20));
}

#[test]
fn a_late_request_of_a_client_without_a_pool_is_recognized_although_its_correlation_ids_start_again()
 {
    for name in ["librdkafka", "kafka-python"] {
        let (_disk, node) = node(&[]);
        let producer = Producer::init(&node, "x");
        let software = m::ApiVersionsRequest {
            client_software_name: name.into(),
            client_software_version: "2.16.0".into(),
            ..Default::default()
        };
        let [mut old, mut new] =
            [2, 3].map(|connection_id| Numbered::open(&node, connection_id, 1));
        old.call(&node, 3, &software).unwrap();
        new.begin(&node, &producer);
        assert!(new.commit_offset(&node, &producer, 20));
        assert!(!old.commit_offset(&node, &producer, 10), "{name}");
    }
}

#[test]
fn a_pool_of_connections_may_end_a_transaction_on_any_of_them() {
    let (_disk, node) = node(&[]);
    let producer = Producer::init(&node, "x");
    let mut pool = [2, 3, 4].map(|connection_id| Numbered::open(&node, connection_id, 1));
    for (begins, ends) in [(2, 0), (0, 1), (2, 1), (1, 2), (2, 0)] {
        pool[begins].begin(&node, &producer);
        assert_eq!(pool[ends].end(&node, &producer, true), Some(ErrorCode::None));
    }
}

#[test]
fn a_fenced_producer_on_an_old_connection_learns_that_it_is_fenced() {
    let (_disk, node) = node(&[]);
    let (fenced, mut old) = (Producer::init(&node, "x"), Numbered::open(&node, 2, 1));
    let (successor, mut new) = (Producer::init(&node, "x"), Numbered::open(&node, 3, 100));
    new.begin(&node, &successor);
    assert_eq!(old.end(&node, &fenced, true), Some(ErrorCode::ProducerFenced));
}
