//! Several nodes in one process, with a network that the test carries. All are brokers; the first ones, mostly
//! only node 1, are controllers too.

mod absent_replicas;
mod clients;
mod clocks;
mod control_plane;
mod damage;
mod defaults;
mod deltas;
mod disks;
mod forwarding;
mod isr;
mod last_copies;
mod metadata_damage;
mod mirror_append;
mod paused_metadata;
mod quorum;
mod recovery;
mod replication;
mod restart_proof;
mod shutdown;
mod slow_metadata;
mod tiered;
mod trims;
mod unreadable;

use std::path::Path;

use ottla_broker::{Call, CallError, Channel, Listener, ListenerKind, Stage, TrafficClass};
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::ids::{BrokerId, Offset, PartitionIndex};
use ottla_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::metadata_request::MetadataRequestTopic;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::share_fetch_request::AcknowledgementBatch;
use ottla_protocol::messages::update_features_request::FeatureUpdateKey;
use ottla_protocol::messages::{
    AlterPartitionReassignmentsRequest, CreateTopicsRequest, FetchRequest,
    IncrementalAlterConfigsRequest, ListOffsetsRequest, MetadataRequest, OffsetCommitRequest,
    OffsetFetchRequest, ProduceRequest, ShareFetchRequest, ShareGroupHeartbeatRequest,
    UpdateFeaturesRequest, share_fetch_request,
};
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_protocol::{ApiKey, ErrorCode, Records, ids::Timestamp, messages as m};
use ottla_raft::{Endpoint, KRAFT_VERSIONS, ReplicaKey, Voter, VoterSet};
use ottla_storage::Disk;
use ottla_test_node::node::{
    Client, Node, add_directory, directory_of, formatted, formatted_for, formatted_to_change,
};
use ottla_testkit::{Errno, Fault, MemDisk, OpKind};

/// A connection between two nodes, by their ids. It carries one request at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) from: i32,
    pub(crate) to: i32,
    pub(crate) line: TrafficClass,
    pub(crate) channel: Channel,
}

impl Link {
    fn of(from: i32, call: &Call) -> Self {
        let to = (i32::from(call.to.port) - PORTS) / 10;
        Self { from, to, line: call.line, channel: call.channel }
    }
}

/// A request on its way, or waiting for its answer.
struct Carried {
    link: Link,
    from: usize,
    to: usize,
    client: Client,
    call: Option<Call>,
}

/// Nodes by index; node 1 is at 0. One that is down is absent.
pub(crate) struct Cluster {
    nodes: Vec<Option<Node>>,
    /// The voters are in the metadata log, and controllers join by themselves.
    changes: bool,
    /// How many of them are controllers.
    controllers: i32,
    disks: Vec<MemDisk>,
    /// The requests that wait for their link.
    queued: Vec<(Link, Call)>,
    carried: Vec<Carried>,
    /// Selects the links that deliver nothing for now.
    pub(crate) stalled: fn(Link) -> bool,
    /// Selects the links whose requests fail.
    pub(crate) broken: fn(Link) -> bool,
    /// The principal of each link's sender.
    pub(crate) principal: &'static str,
    /// The number of requests sent on [`TrafficClass::Transactions`].
    pub(crate) coordinator_requests: usize,
    /// Those that were answered: their connections stay open.
    answered: Vec<Carried>,
    /// Nodes that neither do nor say anything, by index.
    silent: Vec<usize>,
    /// What was sent to them.
    unheard: Vec<Call>,
    /// Whether the nodes set one replica and a min ISR of 1 explicitly.
    has_kafkas_defaults: bool,
    /// Further settings, by node id.
    overrides: Vec<(i32, &'static str, &'static str)>,
    /// Selects, by the sender's id, the requests that go to `held` in place of the network.
    holds: fn(i32, &Call) -> bool,
    held: Vec<(i32, Call)>,
    store: Option<std::sync::Arc<ottla_tiered::test_store::TestStore>>,
}

fn is_api(call: &Call, key: ApiKey) -> bool {
    call.frame[4..6] == key.key().to_be_bytes()
}

/// The setting that gives every node a second log directory.
pub(crate) const TWO_DIRECTORIES: (&str, &str) = ("log.dirs", "/data,/more");
const PORTS: i32 = 9000;
const OFFSETS: &str = "__consumer_offsets";

fn settings(id: i32, controllers: i32, changes: bool) -> Vec<(&'static str, String)> {
    let port = PORTS + 10 * id;
    let server = |id| format!("localhost:{}", PORTS + 10 * id + 1);
    let (key, servers): (_, Vec<_>) = if changes {
        ("controller.quorum.bootstrap.servers", (1..=controllers).map(server).collect())
    } else {
        let voter = |id| format!("{id}@{}", server(id));
        ("controller.quorum.voters", (1..=controllers).map(voter).collect())
    };
    let mut settings = vec![
        ("node.id", id.to_string()),
        (key, servers.join(",")),
        ("controller.quorum.auto.join.enable", changes.to_string()),
        ("controller.listener.names", "CONTROLLER".to_owned()),
        ("auto.create.topics.enable", "false".to_owned()),
        // Shorter than `offsets.commit.timeout.ms`.
        ("broker.session.timeout.ms", "3000".to_owned()),
        ("broker.heartbeat.interval.ms", "500".to_owned()),
        ("broker.rack", format!("r{id}")),
        // One record in each answer to a follower, if that is large.
        ("replica.fetch.max.bytes", "1000".to_owned()),
        ("replica.fetch.response.max.bytes", "1000".to_owned()),
        ("replica.selector.class", "any.RackAwareReplicaSelector".to_owned()),
        ("metadata.log.max.record.bytes.between.snapshots", "3000".to_owned()),
        ("metadata.max.retention.bytes", "0".to_owned()),
    ];
    if changes {
        settings.push(("controller.quorum.voters", String::new()));
    }
    if id <= controllers {
        let listeners = format!("PLAINTEXT://localhost:{port},CONTROLLER://localhost:{}", port + 1);
        settings.push(("advertised.listeners", listeners.clone()));
        settings.push(("listeners", listeners));
    } else {
        settings.push(("process.roles", "broker".to_owned()));
        settings.push(("listeners", format!("PLAINTEXT://localhost:{port}")));
        settings.push(("advertised.listeners", format!("PLAINTEXT://localhost:{port}")));
    }
    settings
}

impl Cluster {
    fn start(brokers: i32) -> Self {
        let mut cluster = Self::stopped(brokers, 1);
        for id in 1..=brokers {
            cluster.start_node(id);
        }
        cluster
    }

    /// Four brokers with these further settings.
    pub(crate) fn start_with(more: &[(&'static str, &'static str)]) -> Self {
        let mut cluster = Self::stopped(4, 1);
        for id in 1..=4 {
            if more.contains(&TWO_DIRECTORIES) {
                add_directory(&cluster.disks[id as usize - 1], id, "/more");
            }
            cluster.overrides.extend(more.iter().map(|(key, value)| (id, *key, *value)));
            cluster.start_node(id);
        }
        cluster
    }

    /// Nodes that are controllers and brokers.
    fn start_quorum(nodes: i32) -> Self {
        let mut cluster = Self::stopped(nodes, nodes);
        cluster.start_nodes(1..=nodes);
        cluster
    }

    fn stopped(brokers: i32, controllers: i32) -> Self {
        let disk = |id| if id == 1 { formatted() } else { formatted_for(id, id <= controllers) };
        let disks = (1..=brokers).map(disk).collect();
        let nodes = (1..=brokers).map(|_| None).collect();
        Self {
            nodes,
            changes: false,
            controllers,
            disks,
            queued: Vec::new(),
            carried: Vec::new(),
            stalled: |_| false,
            broken: |_| false,
            principal: ottla_broker::ANONYMOUS,
            coordinator_requests: 0,
            answered: Vec::new(),
            silent: Vec::new(),
            unheard: Vec::new(),
            has_kafkas_defaults: true,
            overrides: Vec::new(),
            holds: |_, _| false,
            held: Vec::new(),
            store: None,
        }
    }

    /// Starts a process whose logs are still to be opened.
    fn prepare(&mut self, id: i32) -> Vec<ottla_broker::OpenTask> {
        let at = id as usize - 1;
        let settings = settings(id, self.controllers, self.changes);
        let mut settings: Vec<_> =
            settings.iter().map(|(key, value)| (*key, value.as_str())).collect();
        if self.has_kafkas_defaults {
            settings.extend([("default.replication.factor", "1"), ("min.insync.replicas", "1")]);
        }
        let own = self.overrides.iter().filter(|(node, ..)| *node == id);
        settings.extend(own.map(|(_, key, value)| (*key, *value)));
        let (node, tasks) =
            Node::prepare_with_store(&self.disks[at], &settings, usize::MAX, self.store.clone())
                .unwrap();
        self.nodes[at] = Some(node);
        tasks
    }

    fn restart_with(&mut self, id: i32, key: &'static str, value: &'static str) {
        self.kill(id);
        self.overrides.push((id, key, value));
        self.start_node(id);
    }

    fn run_for(&mut self, millis: i64) {
        (0..millis / 50).for_each(|_| self.step(50));
    }

    /// Fails the requests that were held.
    fn fail_held(&mut self, error: fn(String) -> CallError) {
        for (from, call) in std::mem::take(&mut self.held) {
            call.complete(&self.node(from).broker, Err(error("injected".to_owned())));
        }
    }

    /// Lets time pass in which every held request times out.
    fn run_without_responses(&mut self, millis: i64) {
        for _ in 0..millis / 250 {
            self.step(250);
            self.fail_held(CallError::NoAnswer);
        }
    }

    fn heal(&mut self) {
        self.holds = |_, _| false;
        self.fail_held(CallError::NoAnswer);
    }

    fn is_fenced(&self, id: i32) -> bool {
        self.node(1).broker.image().broker(BrokerId(id)).unwrap().fenced
    }

    fn replica(&self, id: i32, topic: &str) -> std::sync::Arc<ottla_broker::Partition> {
        let broker = &self.node(id).broker;
        broker.partitions.get(broker.image().topic(topic).unwrap().id, 0).unwrap()
    }

    fn log_start(&self, id: i32, topic: &str) -> i64 {
        self.replica(id, topic).with_replica(|_, offsets| offsets.log_start.0).unwrap()
    }

    fn delete_records(&mut self, id: i32, topic: &str, offset: i64) -> (i16, i64) {
        use m::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
        let partitions = vec![DeleteRecordsPartition { offset, ..Default::default() }];
        let topics =
            vec![DeleteRecordsTopic { name: topic.into(), partitions, ..Default::default() }];
        let request = m::DeleteRecordsRequest { topics, timeout_ms: 300, ..Default::default() };
        let result = &self.ask(id, 2, &request).unwrap().topics[0].partitions[0];
        (result.error_code, result.low_watermark)
    }

    fn start_node(&mut self, id: i32) {
        self.start_nodes([id]);
    }

    fn start_nodes(&mut self, ids: impl IntoIterator<Item = i32>) {
        let mut started = Vec::new();
        for id in ids {
            let tasks = self.prepare(id);
            started.push((self.node(id).broker.clone(), tasks));
        }
        for (broker, tasks) in &mut started {
            if broker.stage() != Stage::Registered {
                self.until(|_| broker.stage() == Stage::Registered, "registered");
                *tasks = broker.take_over_metadata();
            }
            for task in std::mem::take(tasks) {
                broker.open_log(&task);
            }
            broker.serve().unwrap();
        }
        for (broker, _) in &started {
            self.until(|_| broker.stage() == Stage::Serving, "serving");
        }
    }

    /// The process is gone; what it had not synced stays in the page cache.
    pub(crate) fn kill(&mut self, id: i32) {
        let at = id as usize - 1;
        self.nodes[at] = None;
        self.queued.retain(|(link, _)| link.from != id);
        self.close_connections_from(id);
        self.answered.retain(|carried| carried.to != at);
        let lost: Vec<_> = self.carried.extract_if(.., |carried| carried.to == at).collect();
        for mut carried in lost {
            let broker = &self.nodes[carried.from].as_ref().unwrap().broker;
            let call = carried.call.take().unwrap();
            call.complete(broker, Err(CallError::Disconnected("the connection broke".to_owned())));
        }
    }

    /// The other nodes see the connections that this node has opened as closed.
    fn close_connections_from(&mut self, id: i32) {
        let at = id as usize - 1;
        for carried in [&mut self.carried, &mut self.answered] {
            for gone in carried.extract_if(.., |carried| carried.from == at) {
                if let Some(target) = &self.nodes[gone.to] {
                    gone.client.connection.closed(target.broker.env().now());
                }
            }
        }
    }

    pub(crate) fn node(&self, id: i32) -> &Node {
        self.nodes[id as usize - 1].as_ref().unwrap()
    }

    /// Lets time pass in small steps until something holds.
    fn until(&mut self, holds: impl Fn(&Self) -> bool, what: &str) {
        for _ in 0..3000 {
            self.step(10);
            if holds(self) {
                return;
            }
        }
        panic!("after 30 s the cluster is not {what}");
    }

    pub(crate) fn step(&mut self, millis: i64) {
        for (at, node) in self.nodes.iter().enumerate() {
            if let Some(node) = node.as_ref().filter(|_| !self.silent.contains(&at)) {
                node.pass(millis);
            }
        }
        (0..20).for_each(|_| self.carry());
    }

    fn carry(&mut self) {
        for from in 0..self.nodes.len() {
            let Some(node) = &self.nodes[from] else { continue };
            if self.silent.contains(&from) {
                continue;
            }
            node.run_jobs();
            for call in node.world.take_calls() {
                if (self.holds)(from as i32 + 1, &call) {
                    self.held.push((from as i32 + 1, call));
                    continue;
                }
                self.coordinator_requests += usize::from(call.line == TrafficClass::Transactions);
                self.queued.push((Link::of(from as i32 + 1, &call), call));
            }
        }
        for (link, call) in std::mem::take(&mut self.queued) {
            self.transmit(link, call);
        }
        let is_heard =
            |it: &&mut Carried| !self.silent.contains(&it.to) && !(self.stalled)(it.link);
        for carried in self.carried.iter_mut().filter(is_heard) {
            let target = self.nodes[carried.to].as_ref().unwrap();
            carried.client.settle(target);
            let result = if (self.broken)(carried.link) {
                Err(CallError::NoAnswer("connection lost".to_owned()))
            } else if let Some(response) = carried.client.response() {
                Ok(response.slice(4..))
            } else if let Some(reason) = carried.client.connection.should_close() {
                Err(CallError::NoAnswer(reason.to_owned()))
            } else {
                continue;
            };
            let broker = &self.nodes[carried.from].as_ref().unwrap().broker;
            carried.call.take().unwrap().complete(broker, result);
        }
        let done = |carried: &mut Carried| carried.call.is_none();
        self.answered.extend(self.carried.extract_if(.., done));
    }

    /// Passes a request to its node, fails it, or lets it wait for its link.
    fn transmit(&mut self, link: Link, call: Call) {
        let (from, to) = (link.from as usize - 1, link.to as usize - 1);
        let sender = &self.node(link.from).broker;
        let Some(target) = &self.nodes[to] else {
            return call.complete(sender, Err(CallError::Refused("connection refused".to_owned())));
        };
        if self.silent.contains(&to) {
            return self.unheard.push(call);
        }
        if (self.stalled)(link) || self.carried.iter().any(|carried| carried.link == link) {
            return self.queued.push((link, call));
        }
        if (self.broken)(link) {
            return call.complete(sender, Err(CallError::NoAnswer("connection lost".to_owned())));
        }
        let (name, kind) = match call.to.port % 10 {
            1 => ("CONTROLLER".to_owned(), ListenerKind::Controller),
            _ => ("PLAINTEXT".to_owned(), ListenerKind::Broker),
        };
        let listener = Listener {
            name,
            kind,
            advertised: None,
            port: call.to.port,
            gateway: None,
            sasl: None,
        };
        let mut client = target.connect_as(self.principal, listener);
        client.send(target, call.frame.slice(4..));
        self.carried.push(Carried { link, from, to, client, call: Some(call) });
    }

    /// Counts the incomplete requests on the links that `selects` accepts.
    pub(crate) fn outstanding(&self, selects: fn(Link) -> bool) -> usize {
        let queued = self.queued.iter().map(|(link, _)| *link);
        queued.chain(self.carried.iter().map(|it| it.link)).filter(|link| selects(*link)).count()
    }

    /// Creates a topic of one partition with replicas on these brokers, the first one leading.
    fn create(&mut self, name: &str, brokers: &[i32]) {
        self.create_at_controller(name, brokers);
        let known = |cluster: &Self| {
            let has = |id: &i32| cluster.node(*id).broker.image().topic(name).is_some();
            brokers.iter().all(has)
        };
        self.until(known, "told of the topic");
    }

    /// The same, but no other node learns of it yet.
    fn create_at_controller(&self, name: &str, brokers: &[i32]) {
        let assignment = CreatableReplicaAssignment {
            partition_index: 0,
            broker_ids: brokers.to_vec(),
            ..Default::default()
        };
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![assignment],
            ..Default::default()
        };
        let request =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: 1000, ..Default::default() };
        let mut client = self.node(1).connect();
        let answer = client.call(self.node(1), 5, &request);
        assert_eq!(answer.topics[0].error_code, 0, "{answer:?}");
    }

    /// The node that leads the metadata quorum, as far as node `id` knows.
    fn controller(&self, id: i32) -> i32 {
        self.node(id).broker.quorum.leader("CONTROLLER").id.0
    }

    /// Produces one record with acks=all; the answer comes within `millis`, or is none.
    fn produce(&mut self, id: i32, topic: &str, value: &str) -> Option<(i16, i64)> {
        let request = produce_request(topic, value);
        let answer = self.ask(id, 9, &request)?;
        let part = &answer.responses[0].partition_responses[0];
        Some((part.error_code, part.base_offset))
    }

    /// Asks a node; the answer comes within four seconds, or is none.
    fn ask<R: ApiRequest>(&mut self, id: i32, version: i16, request: &R) -> Option<R::Response> {
        let mut client = self.node(id).connect();
        client.ask(self.node(id), version, request);
        for _ in 0..400 {
            client.settle(self.node(id));
            if let Some(answer) = client.answer::<R>(version) {
                return Some(answer);
            }
            self.step(10);
        }
        None
    }

    /// Commits an offset of a group, which node `id` coordinates.
    fn commit(&mut self, id: i32, offset: i64) -> Option<i16> {
        let partition = OffsetCommitRequestPartition {
            partition_index: 0,
            committed_offset: offset,
            ..Default::default()
        };
        let topic = OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            generation_id_or_member_epoch: -1,
            topics: vec![topic],
            ..Default::default()
        };
        self.ask(id, 8, &request).map(|answer| answer.topics[0].partitions[0].error_code)
    }

    fn committed(&mut self, id: i32) -> Option<(i16, i64)> {
        let topic = OffsetFetchRequestTopics {
            name: "t".into(),
            partition_indexes: vec![0],
            ..Default::default()
        };
        let group = OffsetFetchRequestGroup {
            group_id: "g".into(),
            topics: Some(vec![topic]),
            ..Default::default()
        };
        let request = OffsetFetchRequest { groups: vec![group], ..Default::default() };
        let group = self.ask(id, 8, &request)?.groups.remove(0);
        let offset = group.topics.first().map_or(-1, |topic| topic.partitions[0].committed_offset);
        Some((group.error_code, offset))
    }

    /// Gives the topic's partition replicas on these brokers, and waits until they are all that it has.
    fn reassign(&mut self, topic: &str, brokers: &[i32]) {
        self.begin_reassignment(topic, brokers, false);
        self.until(|cluster| cluster.replicas(topic) == brokers, "done with the reassignment");
        self.step(1000);
    }

    fn begin_reassignment(&mut self, topic: &str, brokers: &[i32], factor_may_change: bool) {
        let partition = ReassignablePartition {
            partition_index: 0,
            replicas: Some(brokers.to_vec()),
            ..Default::default()
        };
        let moved = ReassignableTopic {
            name: topic.into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: 1000,
            allow_replication_factor_change: factor_may_change,
            topics: vec![moved],
            ..Default::default()
        };
        let answer = self.ask(1, 1, &request).unwrap();
        assert_eq!(answer.responses[0].partitions[0].error_code, 0, "{answer:?}");
    }

    /// Sets dynamic settings of a topic (2) or of a broker (4).
    fn configure(&mut self, (kind, name): (i8, &str), settings: &[(&str, &str)]) {
        let configs = settings.iter().map(|(name, value)| AlterableConfig {
            name: (*name).into(),
            value: Some((*value).into()),
            ..Default::default()
        });
        let resource = AlterConfigsResource {
            resource_type: kind,
            resource_name: name.into(),
            configs: configs.collect(),
            ..Default::default()
        };
        let request =
            IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        // A broker is asked about its own.
        let asked = if kind == 4 { name.parse().unwrap() } else { 1 };
        let answer = self.ask(asked, 1, &request).unwrap();
        assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
        self.step(1000);
    }

    fn replicas(&self, topic: &str) -> Vec<i32> {
        let image = self.node(1).broker.image();
        let partition = image.topic(topic).unwrap().partition(PartitionIndex(0)).unwrap();
        partition.replicas.iter().map(|id| id.0).collect()
    }

    /// The directories on a node's disk of a topic's partition, whatever they are for.
    fn directories(&self, id: i32, topic: &str) -> Vec<String> {
        let disk = &self.disks[id as usize - 1];
        let entries = disk.list(Path::new(ottla_test_node::node::DIR)).unwrap();
        let names = entries.into_iter().map(|entry| entry.name);
        names.filter(|name| name.starts_with(&format!("{topic}-0"))).collect()
    }

    /// The messages of a node's health issues with this cause.
    fn issues(&self, id: i32, cause: &str) -> Vec<String> {
        let issues = self.node(id).broker.health_issues().into_iter();
        issues.filter(|issue| issue.cause.name() == cause).map(|issue| issue.message).collect()
    }

    /// Kills a node, and drops what it has not synced.
    fn cut_power(&mut self, id: i32) {
        self.kill(id);
        self.disks[id as usize - 1] = self.disks[id as usize - 1].crash_drop_all();
    }

    fn leader(&self, topic: &str) -> i32 {
        let image = self.node(1).broker.image();
        image.topic(topic).unwrap().partition(PartitionIndex(0)).unwrap().leader.0
    }

    pub(crate) fn log_end(&self, id: i32, topic: &str) -> Offset {
        self.replica(id, topic).log_end_offset()
    }

    fn isr(&self, topic: &str) -> Vec<i32> {
        let image = self.node(1).broker.image();
        let partition = image.topic(topic).unwrap().partition(PartitionIndex(0)).unwrap();
        partition.isr.iter().map(|id| id.0).collect()
    }
}

/// One record, with acks=all.
fn produce_request(topic: &str, value: &str) -> ProduceRequest {
    produce_request_with(topic, value, BatchOptions::default())
}

pub(crate) fn produce_request_with(
    topic: &str,
    value: &str,
    options: BatchOptions,
) -> ProduceRequest {
    let mut batch = BatchBuilder::new(options);
    batch.append(Timestamp(1_700_000_000_000), None, Some(value.as_bytes())).unwrap();
    let data = PartitionProduceData {
        index: 0,
        records: Some(Records::Bytes(batch.build().unwrap().into())),
        ..Default::default()
    };
    let topic =
        TopicProduceData { name: topic.into(), partition_data: vec![data], ..Default::default() };
    ProduceRequest { acks: -1, timeout_ms: 20_000, topic_data: vec![topic], ..Default::default() }
}
