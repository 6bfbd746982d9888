//! The report of a node's topic sizes, offsets and traffic counters.

use std::collections::BTreeMap;

use ottla_broker::Broker;
use serde::{Deserialize, Serialize};

/// A partition with more producers is assumed to have transactions, which bounds the time under its lock.
const PRODUCERS_MAX: usize = 1000;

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
    /// The number of partitions that the node leads; 0 from an older release.
    pub(crate) led_partitions: usize,
    /// The offsets from the log start, which may be in remote storage, to the high watermark in those partitions.
    pub(crate) led_offsets: u64,
    /// Whether one of those partitions is compacted or has a transactional producer.
    pub(crate) may_have_gaps: bool,
}

/// A node's report, by topic name.
pub(crate) type Topics = BTreeMap<String, TopicStats>;

pub(crate) fn collect(broker: &Broker) -> Topics {
    let mut topics = Topics::new();
    for partition in broker.partitions.all() {
        let name = &*partition.name.topic;
        let topic = match topics.get_mut(name) {
            Some(topic) => topic,
            None => topics.entry(name.to_owned()).or_default(),
        };
        topic.records_in += partition.traffic.messages_in.get();
        topic.bytes_in += partition.traffic.bytes_in.get();
        topic.bytes_out += partition.traffic.bytes_out.get();
        if broker.is_paused(&partition) {
            continue;
        }
        topic.bytes += partition.with_replica(|log, _| log.size_bytes()).unwrap_or(0);
        // This fails on a follower and on an offline log, which stay uncounted.
        let _ = partition.with_log(None, |log, offsets| {
            let span = u64::try_from(offsets.high_watermark.0 - offsets.log_start.0).unwrap_or(0);
            topic.led_partitions += 1;
            topic.led_offsets = topic.led_offsets.saturating_add(span);
            if span > 0 && !topic.may_have_gaps {
                let mut producers = log.producers();
                topic.may_have_gaps = log.settings().topic.cleanup_policy.compact
                    || log.producer_count() > PRODUCERS_MAX
                    || producers.any(|p| p.coordinator_epoch >= 0 || p.txn_first_offset.is_some());
            }
        });
    }
    topics
}
