//! Creates the workload's topics and then keeps the metadata that most clients share up to date.

use bytes::Bytes;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::{CreateTopicsRequest, MetadataRequest};

use super::{Client, Connections, Context, LateDelivery};
use crate::edge_cases::DELETE_RETENTION;
use crate::model::{ANY, DEAD_LETTERS, Durability, Model, PendingTopic, SHARE_STATES, TOPIC};
use crate::records::SEGMENT_BYTES_MIN;
use crate::tiering::Tiering;
use crate::time::{MILLISECOND, SECOND};
use crate::topology::Topology;

const METADATA: i16 = 12;
pub(crate) const CREATE: i16 = 7;
/// How long the client waits for a response before it tries another broker.
const TIMEOUT: u64 = 2 * SECOND;

pub(crate) struct MetadataClient {
    connections: Connections,
    topology: Topology,
    topics: Vec<&'static str>,
    /// When the request in flight was sent.
    sent_at: Option<u64>,
    /// Whether the last request was CreateTopics rather than Metadata.
    is_creating: bool,
}

/// Builds the CreateTopics entry of a topic, with the run's replication, durability and tiering settings.
pub(crate) fn creatable(
    name: &str,
    num_partitions: i32,
    topology: Topology,
    tiering: Option<Tiering>,
) -> CreatableTopic {
    let tiered = tiering.map(|tiering| tiering.topic_settings(topology, name));
    let min_isr = topology.min_isr.to_string();
    let mut settings = vec![("min.insync.replicas", min_isr.as_str())];
    settings.extend(topology.is_synced.then_some(("flush.messages", "1")));
    let cleanup = topology.cleanup(name);
    // An append rolls a segment whose first batch is corrupt.
    let rolls = topology.edge_cases.removes_history() || topology.edge_cases.has_log_damage;
    if name == SHARE_STATES && rolls {
        // Compaction would lose its updates. Its coordinator trims it instead.
        settings.extend([("cleanup.policy", "delete"), ("segment.ms", "2000")]);
    } else if name.starts_with("__") {
        settings.push(("cleanup.policy", "compact"));
    } else {
        settings.extend(topology.traffic.topic_settings(cleanup));
    }
    // The cleaner skips the active segment.
    settings.extend(cleanup.compacts().then_some(("segment.ms", "2000")));
    let delete_retention_ms = (DELETE_RETENTION / MILLISECOND).to_string();
    if topology.expires_deletes(name) {
        settings.push(("delete.retention.ms", &delete_retention_ms));
    }
    if name == TOPIC {
        settings
            .extend(topology.allows_unclean.then_some(("unclean.leader.election.enable", "true")));
        settings.extend(
            topology.has_small_segments.then_some(("internal.segment.bytes", SEGMENT_BYTES_MIN)),
        );
    }
    settings.extend(tiered.iter().flatten().map(|(name, value)| (*name, value.as_str())));
    let load = topology.load.filter(|_| !name.starts_with("__") || cleanup.compacts());
    let overrides = load.map(|load| load.topic_settings(name)).unwrap_or_default();
    settings.retain(|(name, _)| overrides.iter().all(|(other, _)| name != other));
    settings.extend(overrides.iter().map(|(name, value)| (*name, value.as_str())));
    let config = |(name, value): (&str, &str)| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    };
    CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor: topology.replicas as i16,
        configs: settings.into_iter().map(config).collect(),
        ..Default::default()
    }
}

impl MetadataClient {
    pub(crate) fn new(topics: Vec<&'static str>, topology: Topology) -> Self {
        Self {
            connections: Connections::default(),
            topology,
            topics,
            sent_at: None,
            is_creating: false,
        }
    }

    fn create(&mut self, cx: &mut Context<'_>) {
        let mut topics = Vec::new();
        for &name in &self.topics {
            let competitor = cx.load.and_then(|load| load.competitor(name));
            let retention = competitor.is_some_and(|topic| topic.cleanup.deletes());
            let count = match name {
                _ if !cx.model.partitions_of(name).is_empty() => continue,
                _ if name.starts_with("__") || name == DEAD_LETTERS => 1,
                TOPIC => self.topology.partitions,
                _ => {
                    competitor.map_or_else(|| cx.rng.between(1, 2) as i32, |topic| topic.partitions)
                }
            };
            let (cleanup, durability) = (self.topology.cleanup(name), Durability::Replicated);
            // Reuse the partition count of an earlier request, which may have succeeded without a response.
            let requested = cx.model.creating.entry(name.to_owned());
            let count =
                requested.or_insert(PendingTopic { cleanup, count, durability, retention }).count;
            topics.push(creatable(name, count, self.topology, cx.tiering));
        }
        let request = CreateTopicsRequest { topics, timeout_ms: 2000, ..Default::default() };
        self.connections.send(cx, CREATE, &request);
    }

    /// Updates the model from a Metadata response, which also reveals the outcome of CreateTopics.
    fn learn(cx: &mut Context<'_>, frame: Bytes) {
        let Some(response) = cx.decode::<MetadataRequest>(frame, METADATA) else { return };
        for topic in response.topics.iter().filter(|topic| topic.error_code == 0) {
            let name = topic.name.as_deref().unwrap_or_default();
            cx.model.created(name, topic.topic_id);
            for partition in &topic.partitions {
                let (epoch, leader) = (partition.leader_epoch, partition.leader_id);
                cx.model.leaders.learn(name, partition.partition_index, epoch, leader);
            }
        }
    }
}

impl Client for MetadataClient {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        let is_missing = cx.model.topics.len() < self.topics.len();
        if self.sent_at.take_if(|at| cx.now > *at + TIMEOUT).is_some() {
            self.connections.close(cx, LateDelivery::Lost);
        }
        if self.sent_at.is_none() {
            self.sent_at = Some(cx.now);
            self.connections.to(if cx.rng.chance(1, 4) {
                ANY
            } else {
                cx.model.leaders.any_healthy(cx.rng)
            });
            self.is_creating = is_missing && !self.is_creating;
            if self.is_creating {
                self.create(cx);
            } else {
                self.connections.send(
                    cx,
                    METADATA,
                    &MetadataRequest { topics: None, ..Default::default() },
                );
            }
        }
        cx.set_timer(SECOND / 50, if is_missing { SECOND / 10 } else { SECOND / 3 });
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        self.sent_at = None;
        if !self.is_creating {
            Self::learn(cx, frame);
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.sent_at = None;
    }

    fn pending(&self, model: &Model) -> Option<String> {
        (model.topics.len() < self.topics.len()).then(|| "topic creation".to_owned())
    }

    fn name(&self) -> String {
        "scout".to_owned()
    }
}
