//! The series of brokers, topics and partitions that kafka-exporter and Strimzi's dashboards read. Each exists
//! once in the cluster: a partition's on its leader, and the rest on the node that reports for the cluster.

use ottla_broker::Broker;
use ottla_metadata::{Image, PartitionImage, TopicImage};
use ottla_protocol::ids::PartitionIndex;

use crate::metrics::{Labels, OTHER, Page, SERIES_MAX, reports_for_cluster};

/// The state of a partition.
struct Row<'a> {
    topic: &'a str,
    index: PartitionIndex,
    /// -1 if the partition is offline.
    leader: i32,
    is_preferred: bool,
    replicas: usize,
    in_sync: usize,
    is_under_replicated: bool,
    min_isr: usize,
    /// The log start offset and the high watermark; `None` if the partition is offline.
    offsets: Option<(i64, i64)>,
}

type Value = fn(&Row<'_>) -> Option<i64>;

const REPLICAS: Value = |row| i64::try_from(row.replicas).ok();
const IN_SYNC: Value = |row| i64::try_from(row.in_sync).ok();
const UNDER_REPLICATED: Value = |row| Some(row.is_under_replicated.into());

/// The families whose values can be summed, each with its help text.
const FAMILIES: [(&str, &str, Value); 11] = [
    ("kafka_topic_partition_current_offset", "High watermark.", |row| Some(row.offsets?.1)),
    ("kafka_topic_partition_oldest_offset", "Log start offset.", |row| Some(row.offsets?.0)),
    ("kafka_topic_partition_replicas", "Replicas.", REPLICAS),
    ("kafka_topic_partition_in_sync_replica", "In-sync replicas.", IN_SYNC),
    ("kafka_topic_partition_leader_is_preferred", "1 if the preferred replica leads.", |row| {
        Some(row.is_preferred.into())
    }),
    (
        "kafka_topic_partition_under_replicated_partition",
        "1 if under-replicated.",
        UNDER_REPLICATED,
    ),
    ("kafka_cluster_partition_replicascount", "Replicas.", REPLICAS),
    ("kafka_cluster_partition_insyncreplicascount", "In-sync replicas.", IN_SYNC),
    ("kafka_cluster_partition_underreplicated", "1 if under-replicated.", UNDER_REPLICATED),
    ("kafka_cluster_partition_underminisr", "1 if the ISR is below min.insync.replicas.", |row| {
        Some((row.in_sync < row.min_isr).into())
    }),
    ("kafka_cluster_partition_atminisr", "1 if the ISR is at min.insync.replicas.", |row| {
        Some((row.in_sync == row.min_isr).into())
    }),
];

pub(super) fn render(page: &mut Page, broker: &Broker) {
    let image = broker.image();
    let is_reporter = reports_for_cluster(broker, &image);
    brokers(page, broker, &image, is_reporter);
    let name = "kafka_topic_partitions";
    let mut topics = image.topics().filter(|_| is_reporter);
    let shown = topics.by_ref().take(SERIES_MAX).map(|t| (&*t.name, t.partition_count()));
    page.gauge_by(name, "Partitions of a topic.", "topic", shown);
    if let Some(other) = topics.map(TopicImage::partition_count).reduce(|sum, count| sum + count) {
        page.sample(name, &[], other);
    }
    let mut rows = Vec::new();
    for topic in image.topics() {
        for (index, partition) in topic.partitions() {
            if !image.is_alive(partition.leader) {
                rows.extend(is_reporter.then(|| Row::offline(topic, index, partition)));
            } else if partition.leader == broker.node_id() {
                rows.push(Row::led(broker, topic, index, partition));
            }
        }
    }
    partitions(page, rows, SERIES_MAX);
}

fn brokers(page: &mut Page, broker: &Broker, image: &Image, is_reporter: bool) {
    page.head("kafka_brokers", "gauge", "Unfenced brokers.");
    if is_reporter {
        page.sample("kafka_brokers", &[], image.brokers().filter(|broker| !broker.fenced).count());
    }
    page.head("kafka_broker_info", "gauge", "Always 1; the labels identify this broker.");
    let (config, id) = (broker.config(), broker.node_id());
    if let Some(listener) =
        image.broker(id).and_then(|me| me.listener(config.inter_broker_listener()))
    {
        let address = format!("{}:{}", listener.host, listener.port);
        page.sample("kafka_broker_info", &[("id", &id.to_string()), ("address", &address)], 1);
    }
}

fn partitions(page: &mut Page, mut rows: Vec<Row<'_>>, series_max: usize) {
    // Beyond the limit, the partitions with a problem keep their own series.
    rows.sort_by_key(|row| (row.in_sync >= row.min_isr, !row.is_under_replicated));
    let (shown, other) = rows.split_at(rows.len().min(series_max));
    let labels =
        |row: &Row<'_>| Labels::new(&[("topic", row.topic), ("partition", &row.index.to_string())]);
    let shown: Vec<_> = shown.iter().map(|row| (labels(row), row)).collect();
    let name = "kafka_topic_partition_leader";
    page.head(name, "gauge", "Node id of the leader; -1 if the partition is offline.");
    shown.iter().for_each(|(labels, row)| page.labeled(name, labels, row.leader));
    for (name, help, value) in FAMILIES {
        page.head(name, "gauge", help);
        for (labels, row) in &shown {
            if let Some(value) = value(row) {
                page.labeled(name, labels, value);
            }
        }
        if let Some(sum) = other.iter().filter_map(value).reduce(i64::saturating_add) {
            page.sample(name, &[("partition", OTHER)], sum);
        }
    }
    let help = "Partitions that the series limit merges into partition=other.";
    page.gauge("ottla_topic_partitions_not_shown", help, other.len());
}

impl<'a> Row<'a> {
    /// A partition without a leader. No replica is in sync with one, whatever its last ISR was.
    fn offline(topic: &'a TopicImage, index: PartitionIndex, partition: &PartitionImage) -> Self {
        Self {
            topic: &topic.name,
            index,
            leader: -1,
            is_preferred: false,
            replicas: partition.replicas.len(),
            in_sync: 0,
            is_under_replicated: true,
            min_isr: 1,
            offsets: None,
        }
    }

    /// A partition that this broker leads. It is offline if its log is not open or its directory has failed.
    fn led(
        broker: &Broker,
        topic: &'a TopicImage,
        index: PartitionIndex,
        partition: &PartitionImage,
    ) -> Self {
        let offline = Self::offline(topic, index, partition);
        let Some(local) = broker.partitions.get(topic.id, index.0) else { return offline };
        let Ok(offsets) = local.offsets(None) else { return offline };
        let (in_sync, replicas) = (partition.isr.len(), partition.replicas.len());
        let min_isr = usize::try_from(local.topic_config().min_insync_replicas).unwrap_or(1);
        Self {
            leader: partition.leader.0,
            is_preferred: partition.leader == partition.preferred_leader(),
            in_sync,
            // Replicas that a reassignment is adding do not make the partition under-replicated.
            is_under_replicated: in_sync + partition.adding.len() < replicas,
            min_isr: min_isr.min(replicas),
            offsets: Some((offsets.log_start.0, offsets.high_watermark.0)),
            ..offline
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_series_limit_keeps_degraded_partitions_and_sums_the_rest() {
        let rows = (0..).zip([3, 3, 1, 3]).map(|(index, in_sync)| Row {
            topic: "t",
            index: PartitionIndex(index),
            leader: 1,
            is_preferred: true,
            replicas: 3,
            in_sync,
            is_under_replicated: in_sync < 3,
            min_isr: 2,
            offsets: Some((0, 5)),
        });
        let mut page = Page::default();
        partitions(&mut page, rows.collect(), 1);
        for want in [
            "kafka_cluster_partition_underminisr{topic=\"t\",partition=\"2\"} 1\n",
            "kafka_cluster_partition_underminisr{partition=\"other\"} 0\n",
            "kafka_topic_partition_replicas{partition=\"other\"} 9\n",
            "ottla_topic_partitions_not_shown 3\n",
        ] {
            assert!(page.0.contains(want), "{want}{}", page.0);
        }
    }
}
