//! The metrics of tiered storage. A broker without it has none of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytestring::ByteString;
use ottla_broker::Broker;
use ottla_config::keys;
use ottla_tiered::{PartitionStatus, RemoteLogManager, TopicStats};

use crate::metrics::declared::{self, Metric};
use crate::metrics::{Labels, Page, SERIES_MAX, TOPICS_MAX};

/// A per-topic metric and the function that reads its value.
type ByTopic<T, V> = (Metric<1>, fn(&T) -> V);

const COUNTERS: &[ByTopic<TopicStats, u64>] = &[
    (declared::REMOTE_COPY_BYTES, |s| s.copy_bytes.get()),
    (declared::REMOTE_COPY_REQUESTS, |s| s.copy_requests.get()),
    (declared::REMOTE_COPY_ERRORS, |s| s.copy_errors.get()),
    (declared::REMOTE_FETCH_BYTES, |s| s.fetch_bytes.get()),
    (declared::REMOTE_FETCH_REQUESTS, |s| s.fetch_requests.get()),
    (declared::REMOTE_FETCH_ERRORS, |s| s.fetch_errors.get()),
    (declared::REMOTE_DELETE_REQUESTS, |s| s.delete_requests.get()),
    (declared::REMOTE_DELETE_ERRORS, |s| s.delete_errors.get()),
    (declared::REMOTE_BUILD_STATE_REQUESTS, |s| s.build_state_requests.get()),
    (declared::REMOTE_BUILD_STATE_ERRORS, |s| s.build_state_errors.get()),
];

const GAUGES: &[ByTopic<PartitionStatus, f64>] = &[
    (declared::REMOTE_COPY_LAG_BYTES, |s| s.copy_lag_bytes as f64),
    (declared::REMOTE_COPY_LAG_SEGMENTS, |s| s.copy_lag_segments as f64),
    (declared::REMOTE_DELETE_LAG_BYTES, |s| s.delete_lag_bytes as f64),
    (declared::REMOTE_DELETE_LAG_SEGMENTS, |s| s.delete_lag_segments as f64),
    (declared::REMOTE_LOG_BYTES, |s| s.remote_bytes as f64),
    (declared::REMOTE_LOG_SEGMENTS, |s| s.remote_segments as f64),
    (declared::REMOTE_SIZE_COMPUTATION_TIME, |s| s.computed_in.as_secs_f64() * 1000.0),
];

/// Keeps the counts of deleted topics in the broker's totals. Prometheus would take a decrease for a restart,
/// and count the remainder again.
#[derive(Default)]
pub(super) struct RemoteTotals {
    /// The topics of the previous scrape.
    topics: BTreeMap<ByteString, Arc<TopicStats>>,
    /// The sums of the topics that are gone, in the order of [`COUNTERS`].
    retired: [u64; COUNTERS.len()],
}

pub(super) fn render(page: &mut Page, broker: &Broker, totals: &mut RemoteTotals) {
    let Some(manager) = broker.remote_log() else { return };
    totals.update(manager.stats().topics());
    totals.render(page);
    let statuses = manager.statuses();
    let topics = sizes(page, &statuses).max(totals.topics.len());
    page.single(declared::REMOTE_TOPICS_NOT_SHOWN, topics.saturating_sub(TOPICS_MAX));
    retention(page, broker, &statuses);
    tasks(page, manager);
    downloads(page, broker, manager);
}

impl RemoteTotals {
    fn update(&mut self, topics: Vec<(ByteString, Arc<TopicStats>)>) {
        let previous = std::mem::replace(&mut self.topics, topics.into_iter().collect());
        for (name, stats) in previous {
            if !self.topics.get(&name).is_some_and(|current| Arc::ptr_eq(current, &stats)) {
                for (sum, (_, value)) in self.retired.iter_mut().zip(COUNTERS) {
                    *sum += value(&stats);
                }
            }
        }
    }

    fn render(&self, page: &mut Page) {
        for (&(metric, value), retired) in COUNTERS.iter().zip(self.retired) {
            let mut family = page.family(metric);
            let current: u64 = self.topics.values().map(|stats| value(stats)).sum();
            family.unlabeled(retired + current);
            for (topic, stats) in self.topics.iter().take(TOPICS_MAX) {
                family.sample([topic], value(stats));
            }
        }
    }
}

/// Renders the sizes and lags of the partitions that this broker leads. Returns the number of their topics.
fn sizes(page: &mut Page, statuses: &[PartitionStatus]) -> usize {
    let mut topics: BTreeMap<&str, Vec<&PartitionStatus>> = BTreeMap::new();
    for status in statuses {
        topics.entry(&*status.name.topic).or_default().push(status);
    }
    for &(metric, value) in GAUGES {
        let mut family = page.family(metric);
        // `sum` yields -0 for no floats.
        let add = |sum: f64, status: &PartitionStatus| sum + value(status);
        family.unlabeled(statuses.iter().fold(0.0, add));
        for (topic, partitions) in topics.iter().take(TOPICS_MAX) {
            family.sample([topic], partitions.iter().copied().fold(0.0, add));
        }
    }
    topics.len()
}

/// Renders how much of its size limits each partition uses.
fn retention(page: &mut Page, broker: &Broker, statuses: &[PartitionStatus]) {
    let percent = |bytes: u64, limit: i64| (limit > 0).then(|| bytes as f64 * 100.0 / limit as f64);
    let mut rows = Vec::new();
    for status in statuses.iter().take(SERIES_MAX) {
        let name = &status.name;
        let Some(partition) = broker.partitions.get(name.topic_id, name.index.0) else { continue };
        let config = partition.topic_settings();
        let local_limit = config.tiering().map_or(-1, |tiering| tiering.local_retention_bytes);
        let total = percent(status.total_bytes, config.retention_bytes);
        let local = percent(status.local_bytes, local_limit);
        rows.push((Labels::new([&name.topic, &name.index.0.to_string()]), (total, local)));
    }
    page.rows(declared::RETENTION_SIZE, &rows, |(total, _)| *total);
    page.rows(declared::LOCAL_RETENTION_SIZE, &rows, |(_, local)| *local);
}

fn tasks(page: &mut Page, manager: &RemoteLogManager) {
    let (running, limit) = manager.task_counts();
    page.single(declared::REMOTE_TASKS_IDLE, idle_fraction(running, limit));
    page.single(declared::REMOTE_TASK_ROUNDS, manager.stats().task_rounds.get());
    page.single(declared::REMOTE_CATALOG_ROUNDS, manager.stats().catalog_rounds.get());
    let seconds = manager.stats().copy_throttle_ms.get() as f64 / 1000.0;
    page.single(declared::REMOTE_COPY_THROTTLE, seconds);
}

fn downloads(page: &mut Page, broker: &Broker, manager: &RemoteLogManager) {
    let (reader, stats) = (manager.reader(), manager.stats());
    let mut family = page.family(declared::REMOTE_DOWNLOAD_TIME);
    family.suffixed("_sum", &Labels::new([]), stats.download_ms.get());
    family.suffixed("_count", &Labels::new([]), stats.downloads.get());
    page.single(declared::REMOTE_DOWNLOADS_QUEUED, reader.queued_downloads());
    let running = reader.running_downloads();
    let limit = usize::try_from(broker.config().get(keys::REMOTE_LOG_READER_THREADS)).unwrap_or(1);
    page.single(declared::REMOTE_READER_IDLE, idle_fraction(running, limit));
    page.single(declared::REMOTE_DOWNLOADS_RUNNING, running);
    page.single(declared::REMOTE_DOWNLOAD_BYTES, stats.download_bytes.get());
    page.single(declared::REMOTE_CACHE_BYTES, reader.cached_bytes());
    let seconds = stats.fetch_throttle_ms.get() as f64 / 1000.0;
    page.single(declared::REMOTE_FETCH_THROTTLE, seconds);
}

fn idle_fraction(running: usize, limit: usize) -> f64 {
    limit.saturating_sub(running) as f64 / limit.max(1) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    const ERRORS: &str = "kafka_server_brokertopicmetrics_remotecopyerrors_total";

    fn topic(name: &str, copy_errors: u64) -> (ByteString, Arc<TopicStats>) {
        let stats = TopicStats::default();
        stats.copy_errors.add(copy_errors);
        (ByteString::from(name), Arc::new(stats))
    }

    fn scrape(
        totals: &mut RemoteTotals,
        topics: Vec<(ByteString, Arc<TopicStats>)>,
    ) -> Vec<String> {
        let mut page = Page::default();
        totals.update(topics);
        totals.render(&mut page);
        let text = page.into_text();
        text.lines().filter_map(|line| line.strip_prefix(ERRORS)).map(str::to_owned).collect()
    }

    #[test]
    fn the_total_keeps_the_counts_of_deleted_and_recreated_topics() {
        let (mut totals, kept) = (RemoteTotals::default(), topic("a", 1));
        scrape(&mut totals, vec![kept.clone(), topic("deleted", 10), topic("b", 100)]);
        let lines = scrape(&mut totals, vec![kept, topic("b", 1000)]);
        assert_eq!(lines, [" 1111", "{topic=\"a\"} 1", "{topic=\"b\"} 1000"]);
    }

    #[test]
    fn topics_beyond_the_limit_count_only_in_the_total() {
        let topics = (0..=TOPICS_MAX).map(|number| topic(&number.to_string(), 1)).collect();
        let lines = scrape(&mut RemoteTotals::default(), topics);
        assert_eq!(lines[0], format!(" {}", TOPICS_MAX + 1));
        assert_eq!(lines.len(), 1 + TOPICS_MAX);
    }
}
