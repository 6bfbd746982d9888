//! Requests to the cluster in which the coordinators are tested: four brokers, of which node 1 is the controller.

use ottla_protocol::ErrorCode;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::messages as m;
use ottla_protocol::records::BatchOptions;

use ottla_test_node::node::Client;

pub(crate) use crate::cluster::{Cluster, Link, TWO_DIRECTORIES};

/// A request that awaits its response.
pub(crate) struct Sent<R> {
    node: i32,
    version: i16,
    client: Client,
    request: std::marker::PhantomData<R>,
}

impl Cluster {
    pub(crate) fn for_coordinators(more: &[(&'static str, &'static str)]) -> Self {
        let settings = [
            ("auto.create.topics.enable", "true"),
            ("broker.session.timeout.ms", "2000"),
            ("broker.heartbeat.interval.ms", "300"),
            ("replica.fetch.max.bytes", "1048576"),
            ("replica.fetch.response.max.bytes", "10485760"),
            ("share.coordinator.state.topic.num.partitions", "1"),
            ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "100"),
        ];
        Self::start_with(&[&settings, more].concat())
    }

    pub(crate) fn pass(&mut self, millis: i64) {
        (0..millis / 20).for_each(|_| self.step(20));
    }

    pub(crate) fn send<R: ApiRequest>(&self, node: i32, version: i16, request: &R) -> Sent<R> {
        let mut client = self.node(node).connect();
        client.ask(self.node(node), version, request);
        Sent { node, version, client, request: std::marker::PhantomData }
    }

    pub(crate) fn receive<R: ApiRequest>(&mut self, mut sent: Sent<R>) -> R::Response {
        for _ in 0..50 {
            sent.client.settle(self.node(sent.node));
            if let Some(response) = sent.client.answer::<R>(sent.version) {
                return response;
            }
            self.pass(20);
        }
        panic!("no response to {} within a second", R::NAME);
    }

    /// Lets a parked request take its next step.
    pub(crate) fn poll<R: ApiRequest>(&self, sent: &mut Sent<R>) {
        sent.client.settle(self.node(sent.node));
    }

    pub(crate) fn call<R: ApiRequest>(
        &mut self,
        node: i32,
        version: i16,
        request: &R,
    ) -> R::Response {
        self.receive(self.send(node, version, request))
    }

    /// Creates a topic with one partition and `min.insync.replicas=2`. The first replica leads.
    pub(crate) fn create_replicated(&mut self, name: &str, replicas: &[i32]) {
        use m::create_topics_request as r;
        let assignment =
            r::CreatableReplicaAssignment { broker_ids: replicas.to_vec(), ..Default::default() };
        let min_isr = r::CreatableTopicConfig {
            name: "min.insync.replicas".into(),
            value: Some("2".into()),
            ..Default::default()
        };
        let topic = r::CreatableTopic {
            name: name.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![assignment],
            configs: vec![min_isr],
            ..Default::default()
        };
        let request =
            m::CreateTopicsRequest { topics: vec![topic], timeout_ms: 1000, ..Default::default() };
        assert_eq!(self.call(1, 5, &request).topics[0].error_code, 0);
        self.pass(1000);
    }
}

pub(crate) fn code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap()
}

pub(crate) fn produce_request(topic: &str, options: BatchOptions) -> m::ProduceRequest {
    let request = crate::cluster::produce_request_with(topic, "value", options);
    m::ProduceRequest { timeout_ms: 30_000, ..request }
}
