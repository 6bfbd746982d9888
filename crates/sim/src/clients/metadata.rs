//! Creates the workload's topics and then keeps the metadata that most clients share up to date.

use bytes::Bytes;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::{CreateTopicsRequest, MetadataRequest};

use super::{Client, Cx, Late, Link};
use crate::model::{ANY, Durability, Model, PendingTopic, TOPIC};
use crate::records::SEGMENT_MIN;
use crate::time::SECOND;
use crate::topology::Shape;

const METADATA: i16 = 12;
pub(crate) const CREATE: i16 = 7;
/// The client tries another broker after this time.
const TIMEOUT: u64 = 2 * SECOND;

pub(crate) struct Scout {
    link: Link,
    shape: Shape,
    topics: Vec<&'static str>,
    /// When the request in flight was sent.
    sent_at: Option<u64>,
    /// The last request was CreateTopics.
    is_creating: bool,
}

/// A topic with the replication and durability settings of a run.
pub(crate) fn creatable(name: &str, num_partitions: i32, shape: Shape) -> CreatableTopic {
    let min_isr = shape.min_isr.to_string();
    let mut settings = vec![("min.insync.replicas", min_isr.as_str())];
    settings.extend(shape.is_synced.then_some(("flush.messages", "1")));
    settings.extend(name.starts_with("__").then_some(("cleanup.policy", "compact")));
    if name == TOPIC {
        settings.extend(shape.allows_unclean.then_some(("unclean.leader.election.enable", "true")));
        settings
            .extend(shape.has_small_segments.then_some(("internal.segment.bytes", SEGMENT_MIN)));
    }
    let config = |(name, value): (&str, &str)| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    };
    CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor: shape.replicas as i16,
        configs: settings.into_iter().map(config).collect(),
        ..Default::default()
    }
}

impl Scout {
    pub(crate) fn new(topics: Vec<&'static str>, shape: Shape) -> Self {
        Self { link: Link::default(), shape, topics, sent_at: None, is_creating: false }
    }

    fn create(&mut self, cx: &mut Cx<'_>) {
        let durability =
            if self.shape.is_synced { Durability::Synced } else { Durability::Unsynced };
        let mut topics = Vec::new();
        for &name in &self.topics {
            let count = match name {
                _ if !cx.model.places_of(name).is_empty() => continue,
                _ if name.starts_with("__") => 1,
                TOPIC => self.shape.partitions,
                _ => cx.rng.between(1, 2) as i32,
            };
            // An earlier request may have succeeded without a response.
            let requested = cx.model.creating.entry(name.to_owned());
            let count =
                requested.or_insert(PendingTopic { count, durability, retention: false }).count;
            topics.push(creatable(name, count, self.shape));
        }
        let request = CreateTopicsRequest { topics, timeout_ms: 2000, ..Default::default() };
        self.link.send(cx, CREATE, &request);
    }

    /// Metadata also shows the outcome of a creation.
    fn learn(cx: &mut Cx<'_>, frame: Bytes) {
        let Some(response) = cx.decode::<MetadataRequest>(frame, METADATA) else { return };
        for topic in response.topics.iter().filter(|topic| topic.error_code == 0) {
            let name = topic.name.as_deref().unwrap_or_default();
            cx.model.created(name, topic.topic_id);
            for partition in &topic.partitions {
                let (epoch, leader) = (partition.leader_epoch, partition.leader_id);
                cx.model.nodes.learn(name, partition.partition_index, epoch, leader);
            }
        }
    }
}

impl Client for Scout {
    fn act(&mut self, cx: &mut Cx<'_>) {
        let is_missing = cx.model.topics.len() < self.topics.len();
        if self.sent_at.take_if(|at| cx.now > *at + TIMEOUT).is_some() {
            self.link.cut(cx, Late::Lost);
        }
        if self.sent_at.is_none() {
            self.sent_at = Some(cx.now);
            self.link.to(if cx.rng.chance(1, 4) {
                ANY
            } else {
                cx.model.nodes.any_healthy(cx.rng)
            });
            self.is_creating = is_missing && !self.is_creating;
            if self.is_creating {
                self.create(cx);
            } else {
                self.link.send(
                    cx,
                    METADATA,
                    &MetadataRequest { topics: None, ..Default::default() },
                );
            }
        }
        cx.act_in(SECOND / 50, if is_missing { SECOND / 10 } else { SECOND / 3 });
    }

    fn answer(&mut self, cx: &mut Cx<'_>, _correlation: i32, frame: Bytes) {
        self.sent_at = None;
        if !self.is_creating {
            Self::learn(cx, frame);
        }
    }

    fn closed(&mut self, cx: &mut Cx<'_>) {
        self.link.lost(cx);
        self.sent_at = None;
    }

    fn pending(&self, model: &Model) -> Option<String> {
        (model.topics.len() < self.topics.len()).then(|| "topic creation".to_owned())
    }

    fn name(&self) -> String {
        "scout".to_owned()
    }
}
