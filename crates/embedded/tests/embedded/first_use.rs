//! A new fixture serves its topics and coordinators without a retry.

use std::time::{Duration, Instant};

use ottla_client::Connection;
use ottla_embedded::{Broker, Cluster};
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::messages::{
    AddOffsetsToTxnRequest, FindCoordinatorRequest, FindCoordinatorResponse, InitProducerIdRequest,
    MetadataRequest, ShareGroupHeartbeatRequest,
};

use crate::support::{TIMEOUT, TOPIC};

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

/// Sends a request exactly once.
async fn call<R: ApiRequest>(address: &str, request: &R) -> R::Response {
    let (address, access) = (address.parse().unwrap(), <_>::default());
    Connection::open(&address, TIMEOUT, &access).await.unwrap().call(request, 3).await.unwrap()
}

async fn find(address: &str, key_type: i8) -> FindCoordinatorResponse {
    call(address, &FindCoordinatorRequest { key: "id".into(), key_type, ..<_>::default() }).await
}

async fn coordinator(cluster: &Cluster, key_type: i8) -> String {
    let found = find(&cluster.address(1).unwrap(), key_type).await;
    assert_eq!(found.error_code, 0);
    cluster.address(found.node_id).unwrap()
}

#[tokio::test]
async fn every_node_has_the_topics_and_no_others() {
    let cluster = Cluster::builder(4).topics(["a:4:2"]).start().unwrap();
    for id in cluster.node_ids() {
        let all = MetadataRequest { topics: None, ..<_>::default() };
        let topics = call(&cluster.address(id).unwrap(), &all).await.topics;
        let [topic] = &*topics else { panic!("{topics:?}") };
        let mut found: Vec<_> =
            topic.partitions.iter().map(|it| (it.leader_id, it.isr_nodes.len())).collect();
        found.sort_unstable();
        assert_eq!(found, [(1, 2), (2, 2), (3, 2), (4, 2)], "node {id}");
    }
}

#[test]
fn an_invalid_topic_fails_the_start() {
    for (topic, want) in
        [("a", "twice"), ("b:1:2", "failed to create topic b"), ("b:::no.key=1", "no.key")]
    {
        let error = Broker::builder().topics(["a", topic]).start().unwrap_err().to_string();
        assert!(error.contains(want), "{error}");
    }
}

#[tokio::test]
async fn the_first_producers_need_no_retry() {
    for nodes in [1, 3] {
        let cluster = Cluster::start(nodes).unwrap();
        let mut init = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: 60_000,
            ..<_>::default()
        };
        assert_eq!(call(&cluster.address(1).unwrap(), &init).await.error_code, 0, "{nodes} nodes");
        let address = coordinator(&cluster, TRANSACTION).await;
        init.transactional_id = Some("id".into());
        let producer = call(&address, &init).await;
        assert_eq!(producer.error_code, 0, "{nodes} nodes");
        let add = AddOffsetsToTxnRequest {
            transactional_id: "id".into(),
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            group_id: "id".into(),
            ..<_>::default()
        };
        assert_eq!(call(&address, &add).await.error_code, 0, "{nodes} nodes");
    }
}

#[tokio::test]
async fn a_share_group_heartbeats_rapidly_until_it_has_its_partitions() {
    for nodes in [1, 3] {
        let cluster = Cluster::builder(nodes).topics([TOPIC]).start().unwrap();
        let (address, begun) = (coordinator(&cluster, GROUP).await, Instant::now());
        let mut request = ShareGroupHeartbeatRequest {
            group_id: "id".into(),
            member_id: "member".into(),
            subscribed_topic_names: Some(vec![TOPIC.into()]),
            ..<_>::default()
        };
        loop {
            let response = call(&address, &request).await;
            let is_assigned = response.assignment.is_some_and(|it| !it.topic_partitions.is_empty());
            let want = (0, if is_assigned { 5000 } else { 20 });
            assert_eq!(
                (response.error_code, response.heartbeat_interval_ms),
                want,
                "{nodes} nodes"
            );
            if is_assigned {
                break;
            }
            assert!(begun.elapsed() < TIMEOUT, "no assignment");
            (request.member_epoch, request.subscribed_topic_names) = (response.member_epoch, None);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

#[tokio::test]
async fn a_coordinator_that_cannot_exist_is_still_reported() {
    let broker = Broker::builder().set("offsets.topic.replication.factor", 3).start().unwrap();
    let found = find(&broker.bootstrap_servers(), GROUP).await;
    assert_eq!(found.error_code, ErrorCode::CoordinatorNotAvailable.code());
    assert!(found.error_message.unwrap().contains("offsets.topic.replication.factor is 3"));
}

#[test]
fn the_default_assignment_interval_respects_the_users_minimum() {
    let builder = Broker::builder().set("group.share.min.assignment.interval.ms", 500);
    builder.start().unwrap().shutdown().unwrap();
}
