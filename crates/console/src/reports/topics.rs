//! The report of a node's topic sizes and traffic counters.

use std::collections::BTreeMap;

use ottla_broker::Broker;
use serde::{Deserialize, Serialize};

/// The totals of a topic's replicas on one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TopicStats {
    /// The size of the logs.
    pub(crate) bytes: u64,
    /// The records produced since the logs were opened.
    pub(crate) records_in: u64,
    /// The bytes produced since the logs were opened.
    pub(crate) bytes_in: u64,
    /// The bytes fetched since the logs were opened.
    pub(crate) bytes_out: u64,
}

/// A node's report, by topic name.
pub(crate) type Topics = BTreeMap<String, TopicStats>;

pub(crate) fn collect(broker: &Broker) -> Topics {
    let mut topics = Topics::new();
    for partition in broker.partitions.all() {
        let bytes = partition.with_replica(|log, _| log.size_bytes()).unwrap_or(0);
        let name = &*partition.name.topic;
        let topic = match topics.get_mut(name) {
            Some(topic) => topic,
            None => topics.entry(name.to_owned()).or_default(),
        };
        topic.bytes += bytes;
        topic.records_in += partition.traffic.messages_in.get();
        topic.bytes_in += partition.traffic.bytes_in.get();
        topic.bytes_out += partition.traffic.bytes_out.get();
    }
    topics
}
