//! What partitions hold and do.

use std::collections::BTreeMap;

use ottla_broker::Broker;
use serde::{Deserialize, Serialize};

/// Of the partitions of a topic that are on one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TopicStats {
    /// Bytes of their logs.
    pub(crate) bytes: u64,
    /// Records that producers wrote since the logs were opened.
    pub(crate) records_in: u64,
    /// Their bytes.
    pub(crate) bytes_in: u64,
    /// Bytes that were read.
    pub(crate) bytes_out: u64,
}

/// All of them, by name.
pub(crate) type Topics = BTreeMap<String, TopicStats>;

/// Looks at the partitions that are here.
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
