//! The series of brokers, topics and partitions that kafka-exporter and Strimzi's dashboards read. Each exists
//! once in the cluster: a partition's on its leader, and the rest on the node that reports for the cluster.

use ottla_broker::Broker;
use ottla_metadata::{Image, PartitionImage, TopicImage};
use ottla_protocol::ids::PartitionIndex;

use crate::metrics::declared::{self, Metric};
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
    /// The log start offset and the high watermark; `None` if the partition is offline, or a paused disk operation
    /// holds its lock.
    offsets: Option<(i64, i64)>,
}

type Value = fn(&Row<'_>) -> Option<i64>;

const REPLICAS: Value = |row| i64::try_from(row.replicas).ok();
const IN_SYNC: Value = |row| i64::try_from(row.in_sync).ok();
const UNDER_REPLICATED: Value = |row| Some(row.is_under_replicated.into());

/// The families whose values can be summed.
const FAMILIES: &[(Metric<2>, Value)] = &[
    (declared::PARTITION_CURRENT_OFFSET, |row| Some(row.offsets?.1)),
    (declared::PARTITION_OLDEST_OFFSET, |row| Some(row.offsets?.0)),
    (declared::PARTITION_REPLICAS, REPLICAS),
    (declared::PARTITION_IN_SYNC, IN_SYNC),
    (declared::PARTITION_LEADER_IS_PREFERRED, |row| Some(row.is_preferred.into())),
    (declared::PARTITION_UNDER_REPLICATED, UNDER_REPLICATED),
    (declared::CLUSTER_PARTITION_REPLICAS, REPLICAS),
    (declared::CLUSTER_PARTITION_IN_SYNC, IN_SYNC),
    (declared::CLUSTER_PARTITION_UNDER_REPLICATED, UNDER_REPLICATED),
    (declared::CLUSTER_PARTITION_UNDER_MIN_ISR, |row| Some((row.in_sync < row.min_isr).into())),
    (declared::CLUSTER_PARTITION_AT_MIN_ISR, |row| Some((row.in_sync == row.min_isr).into())),
];

pub(super) fn render(page: &mut Page, broker: &Broker) {
    let image = broker.image();
    let is_reporter = reports_for_cluster(broker, &image);
    brokers(page, broker, &image, is_reporter);
    let mut family = page.family(declared::TOPIC_PARTITIONS);
    if is_reporter {
        let mut topics = image.topics();
        let shown = topics.by_ref().take(SERIES_MAX).map(|t| (&*t.name, t.partition_count()));
        family.samples(shown);
        if let Some(other) =
            topics.map(TopicImage::partition_count).reduce(|sum, count| sum + count)
        {
            family.unlabeled(other);
        }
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
    let mut family = page.family(declared::BROKERS);
    if is_reporter {
        family.sample([], image.brokers().filter(|broker| !broker.fenced).count());
    }
    let mut family = page.family(declared::BROKER_INFO);
    let (config, id) = (broker.config(), broker.node_id());
    if let Some(listener) =
        image.broker(id).and_then(|me| me.listener(config.inter_broker_listener()))
    {
        let address = format!("{}:{}", listener.host, listener.port);
        family.sample([&id.to_string(), &address], 1);
    }
}

fn partitions(page: &mut Page, mut rows: Vec<Row<'_>>, series_max: usize) {
    // Beyond the limit, the partitions with a problem keep their own series.
    rows.sort_by_key(|row| (row.in_sync >= row.min_isr, !row.is_under_replicated));
    let (shown, other) = rows.split_at(rows.len().min(series_max));
    let labels = |row: &Row<'_>| Labels::new([row.topic, &row.index.to_string()]);
    let shown: Vec<_> = shown.iter().map(|row| (labels(row), row)).collect();
    page.rows(declared::PARTITION_LEADER, &shown, |row| Some(row.leader));
    for &(metric, value) in FAMILIES {
        let mut family = page.rows(metric, &shown, |&row| value(row));
        if let Some(sum) = other.iter().filter_map(value).reduce(i64::saturating_add) {
            family.labeled(&Labels::partial([None, Some(OTHER)]), sum);
        }
    }
    page.single(declared::TOPIC_PARTITIONS_NOT_SHOWN, other.len());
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
        let offsets = if broker.is_paused(&local) && local.directory().offline().is_none() {
            None
        } else {
            let Ok(offsets) = local.offsets(None) else { return offline };
            Some((offsets.log_start.0, offsets.high_watermark.0))
        };
        let (in_sync, replicas) = (partition.isr.len(), partition.replicas.len());
        let min_isr = usize::try_from(local.topic_settings().min_insync_replicas).unwrap_or(1);
        Self {
            leader: partition.leader.0,
            is_preferred: partition.leader == partition.preferred_leader(),
            in_sync,
            // Replicas that a reassignment is adding do not make the partition under-replicated.
            is_under_replicated: in_sync + partition.adding.len() < replicas,
            min_isr: min_isr.min(partition.min_isr_max()),
            offsets,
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
        let text = page.into_text();
        for want in [
            "kafka_cluster_partition_underminisr{topic=\"t\",partition=\"2\"} 1\n",
            "kafka_cluster_partition_underminisr{partition=\"other\"} 0\n",
            "kafka_topic_partition_replicas{partition=\"other\"} 9\n",
            "ottla_topic_partitions_not_shown 3\n",
        ] {
            assert!(text.contains(want), "{want}{text}");
        }
    }
}
