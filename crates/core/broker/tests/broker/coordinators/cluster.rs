//! Four brokers whose connections carry one request at a time. Node 1 is also the controller.

use std::collections::{BTreeMap, VecDeque};

use ottla_broker::{Call, CallError, Channel, Listener, ListenerKind, Stage, TrafficClass};
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::ids::Timestamp;
use ottla_protocol::messages as m;
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_protocol::{ErrorCode, Records};

use ottla_test_node::node::{Client, Node, add_directory, formatted_for};

const CONTROLLER_PORT: u16 = 9011;

/// The setting that gives every node a second log directory.
pub(crate) const TWO_DIRECTORIES: (&str, &str) = ("log.dirs", "/data,/more");

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Link {
    pub(crate) from: i32,
    pub(crate) to: i32,
    pub(crate) line: TrafficClass,
    pub(crate) channel: Channel,
}

#[derive(Default)]
struct Connection {
    calls: VecDeque<Call>,
    /// Serves the first call.
    client: Option<Client>,
}

pub(crate) struct Cluster {
    nodes: BTreeMap<i32, Node>,
    connections: BTreeMap<Link, Connection>,
    /// Links that deliver nothing for now.
    pub(crate) stalled: fn(Link) -> bool,
    /// Links whose requests fail.
    pub(crate) broken: fn(Link) -> bool,
    /// The principal of each link's sender.
    pub(crate) principal: fn(Link) -> &'static str,
    /// Requests sent on [`TrafficClass::Transactions`].
    pub(crate) coordinator_requests: usize,
}

/// A request that awaits its response.
pub(crate) struct Sent<R> {
    node: i32,
    version: i16,
    client: Client,
    request: std::marker::PhantomData<R>,
}

impl Cluster {
    pub(crate) fn start() -> Self {
        Self::start_with(&[])
    }

    /// Gives every node further settings.
    pub(crate) fn start_with(more: &[(&str, &str)]) -> Self {
        let mut cluster = Self {
            nodes: BTreeMap::new(),
            connections: BTreeMap::new(),
            stalled: |_| false,
            broken: |_| false,
            principal: |_| ottla_broker::ANONYMOUS,
            coordinator_requests: 0,
        };
        (1..=4).for_each(|id| cluster.start_node(id, more));
        cluster
    }

    fn start_node(&mut self, id: i32, more: &[(&str, &str)]) {
        let mut listeners = format!("PLAINTEXT://localhost:90{id}0");
        if id == 1 {
            listeners += &format!(",CONTROLLER://localhost:{CONTROLLER_PORT}");
        }
        let (node_id, voters) = (id.to_string(), format!("1@localhost:{CONTROLLER_PORT}"));
        let settings = [
            ("node.id", &*node_id),
            ("process.roles", if id == 1 { "broker,controller" } else { "broker" }),
            ("controller.quorum.voters", &voters),
            ("controller.listener.names", "CONTROLLER"),
            ("listeners", &listeners),
            ("advertised.listeners", &listeners),
            ("broker.session.timeout.ms", "2000"),
            ("broker.heartbeat.interval.ms", "300"),
            ("share.coordinator.state.topic.num.partitions", "1"),
            ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "100"),
        ];
        let disk = formatted_for(id, id == 1);
        if more.contains(&TWO_DIRECTORIES) {
            add_directory(&disk, id, "/more");
        }
        let (node, mut tasks) =
            Node::prepare(&disk, &[&settings[..], more].concat(), usize::MAX).unwrap();
        let broker = node.broker.clone();
        self.nodes.insert(id, node);
        if broker.stage() != Stage::Registered {
            self.until(|| broker.stage() == Stage::Registered);
            tasks = broker.take_over_metadata();
        }
        tasks.iter().for_each(|task| broker.open_log(task));
        broker.serve().unwrap();
        self.until(|| broker.stage() == Stage::Serving);
    }

    fn until(&mut self, holds: impl Fn() -> bool) {
        let reached = (0..1000).any(|_| {
            self.pass(20);
            holds()
        });
        assert!(reached, "the broker did not start");
    }

    pub(crate) fn node(&self, id: i32) -> &Node {
        &self.nodes[&id]
    }

    pub(crate) fn kill(&mut self, id: i32) {
        self.nodes.remove(&id);
        self.connections.retain(|link, _| link.from != id);
    }

    pub(crate) fn pass(&mut self, millis: i64) {
        for _ in 0..millis / 20 {
            self.nodes.values().for_each(|node| node.pass(20));
            (0..4).for_each(|_| self.deliver());
        }
    }

    fn deliver(&mut self) {
        for (&from, node) in &self.nodes {
            node.run_jobs();
            for call in node.world.take_calls() {
                self.coordinator_requests += usize::from(call.line == TrafficClass::Transactions);
                let to = i32::from(call.to.port % 100 / 10);
                let link = Link { from, to, line: call.line, channel: call.channel };
                self.connections.entry(link).or_default().calls.push_back(call);
            }
        }
        for (&link, Connection { calls, client }) in &mut self.connections {
            let Some(call) = calls.front().filter(|_| !(self.stalled)(link)) else { continue };
            let mut response = Err(CallError::NoAnswer("connection lost".to_owned()));
            if let Some(target) = self.nodes.get(&link.to).filter(|_| !(self.broken)(link)) {
                let client = client.get_or_insert_with(|| {
                    let mut client =
                        target.connect_as((self.principal)(link), listener(call.to.port));
                    client.send(target, call.frame.slice(4..));
                    client
                });
                client.settle(target);
                let Some(frame) = client.response() else { continue };
                response = Ok(frame.slice(4..));
            }
            *client = None;
            calls.pop_front().unwrap().complete(&self.nodes[&link.from].broker, response);
        }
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

    /// Counts the incomplete requests on the links that `selects` accepts.
    pub(crate) fn outstanding(&self, selects: fn(Link) -> bool) -> usize {
        let selected = self.connections.iter().filter(|(link, _)| selects(**link));
        selected.map(|(_, connection)| connection.calls.len()).sum()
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
    pub(crate) fn create(&mut self, name: &str, replicas: &[i32]) {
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

    pub(crate) fn log_end(&self, node: i32, topic: &str) -> i64 {
        let broker = &self.node(node).broker;
        let partition = broker.partitions.get(broker.image().topic(topic).unwrap().id, 0);
        partition.unwrap().log_end_offset().0
    }
}

fn listener(port: u16) -> Listener {
    let (name, kind) = match port {
        CONTROLLER_PORT => ("CONTROLLER", ListenerKind::Controller),
        _ => ("PLAINTEXT", ListenerKind::Broker),
    };
    Listener { name: name.to_owned(), kind, advertised: None, port, gateway: None, sasl: None }
}

pub(crate) fn code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap()
}

pub(crate) fn produce_request(topic: &str, options: BatchOptions) -> m::ProduceRequest {
    use m::produce_request::{PartitionProduceData, TopicProduceData};
    let mut batch = BatchBuilder::new(options);
    batch.append(Timestamp(1_700_000_000_000), None, Some(b"value")).unwrap();
    let records = Some(Records::Bytes(batch.build().unwrap().into()));
    let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
    let topic = TopicProduceData { name: topic.into(), partition_data, ..Default::default() };
    m::ProduceRequest {
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![topic],
        ..Default::default()
    }
}
