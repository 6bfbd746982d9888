//! The metrics of tiered storage. A broker without it has none of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytestring::ByteString;
use ottla_broker::Broker;
use ottla_config::keys;
use ottla_tiered::{PartitionStatus, RemoteLogManager, TopicStats};

use crate::metrics::{Page, SERIES_MAX, TOPICS_MAX};

const TOPIC_PREFIX: &str = "kafka_server_brokertopicmetrics";
const MANAGER_PREFIX: &str = "kafka_log_remote_remotelogmanager";
const READER_PREFIX: &str = "org_apache_kafka_storage_internals_log_remotestoragethreadpool";

/// The end of a family's name, its help text and its value.
type Family<T, V> = (&'static str, &'static str, fn(&T) -> V);

const COUNTERS: [Family<TopicStats, u64>; 10] = [
    ("remotecopybytes", "Bytes of segments copied to remote storage.", |s| s.copy_bytes.get()),
    ("remotecopyrequests", "Attempts to copy a segment.", |s| s.copy_requests.get()),
    ("remotecopyerrors", "Failed attempts to copy a segment.", |s| s.copy_errors.get()),
    ("remotefetchbytes", "Bytes of records served from remote storage.", |s| s.fetch_bytes.get()),
    ("remotefetchrequests", "Partition reads from remote storage.", |s| s.fetch_requests.get()),
    ("remotefetcherrors", "Failed reads from remote storage.", |s| s.fetch_errors.get()),
    ("remotedeleterequests", "Attempts to delete a remote segment.", |s| s.delete_requests.get()),
    ("remotedeleteerrors", "Failed deletions of remote segments.", |s| s.delete_errors.get()),
    ("buildremotelogauxstaterequests", "Attempts to download a follower's state.", |s| {
        s.build_state_requests.get()
    }),
    ("buildremotelogauxstateerrors", "Failed downloads of a follower's state.", |s| {
        s.build_state_errors.get()
    }),
];

const GAUGES: [Family<PartitionStatus, f64>; 7] = [
    ("remotecopylagbytes", "Bytes of rolled segments to copy.", |s| s.copy_lag_bytes as f64),
    ("remotecopylagsegments", "Rolled segments to copy.", |s| s.copy_lag_segments as f64),
    ("remotedeletelagbytes", "Bytes of remote segments to delete.", |s| s.delete_lag_bytes as f64),
    ("remotedeletelagsegments", "Remote segments to delete.", |s| s.delete_lag_segments as f64),
    ("remotelogsizebytes", "Bytes of readable remote segments.", |s| s.remote_bytes as f64),
    ("remotelogmetadatacount", "Remote segments in every state.", |s| s.remote_segments as f64),
    ("remotelogsizecomputationtime", "Time to compute the remote size, in milliseconds.", |s| {
        s.computed_in.as_secs_f64() * 1000.0
    }),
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
    let help = "Topics omitted from per-topic tiered storage metrics by the series limit.";
    page.gauge("ottla_remote_topics_not_shown", help, topics.saturating_sub(TOPICS_MAX));
    retention(page, broker, &statuses);
    tasks(page, manager);
    downloads(page, broker, manager);
}

impl RemoteTotals {
    fn update(&mut self, topics: Vec<(ByteString, Arc<TopicStats>)>) {
        let previous = std::mem::replace(&mut self.topics, topics.into_iter().collect());
        for (name, stats) in previous {
            if !self.topics.get(&name).is_some_and(|current| Arc::ptr_eq(current, &stats)) {
                for (sum, (_, _, value)) in self.retired.iter_mut().zip(COUNTERS) {
                    *sum += value(&stats);
                }
            }
        }
    }

    fn render(&self, page: &mut Page) {
        for ((name, help, value), retired) in COUNTERS.into_iter().zip(self.retired) {
            let name = format!("{TOPIC_PREFIX}_{name}_total");
            let current: u64 = self.topics.values().map(|stats| value(stats)).sum();
            page.counter(&name, help, retired + current);
            for (topic, stats) in self.topics.iter().take(TOPICS_MAX) {
                page.sample(&name, &[("topic", &**topic)], value(stats));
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
    for (name, help, value) in GAUGES {
        let name = format!("{TOPIC_PREFIX}_{name}");
        // `sum` yields -0 for no floats.
        let add = |sum: f64, status: &PartitionStatus| sum + value(status);
        page.gauge(&name, help, statuses.iter().fold(0.0, add));
        for (topic, partitions) in topics.iter().take(TOPICS_MAX) {
            page.sample(&name, &[("topic", *topic)], partitions.iter().copied().fold(0.0, add));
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
        let config = partition.topic_config();
        let local_limit = config.tiering().map_or(-1, |tiering| tiering.local_retention_bytes);
        let total = percent(status.total_bytes, config.retention_bytes);
        rows.push((name, [total, percent(status.local_bytes, local_limit)]));
    }
    for (at, family, help) in [
        (0, "retentionsizeinpercent", "Log size, in percent of retention.bytes."),
        (1, "localretentionsizeinpercent", "Local log size, in percent of local.retention.bytes."),
    ] {
        let family = format!("{MANAGER_PREFIX}_{family}");
        page.head(&family, "gauge", help);
        for (name, values) in &rows {
            if let Some(value) = values.get(at).copied().flatten() {
                let index = name.index.0.to_string();
                let labels = [("topic", &*name.topic), ("partition", index.as_str())];
                page.sample(&family, &labels, value);
            }
        }
    }
}

fn tasks(page: &mut Page, manager: &RemoteLogManager) {
    let (running, limit) = manager.task_counts();
    let name = format!("{MANAGER_PREFIX}_remotelogmanagertasksavgidle_percent");
    page.gauge(&name, "Unused fraction of the concurrent tasks.", idle_fraction(running, limit));
    let help = "Time for which the quota delayed copies, in seconds.";
    let seconds = manager.stats().copy_throttle_ms.get() as f64 / 1000.0;
    page.counter("ottla_remote_copy_throttle_seconds_total", help, seconds);
}

fn downloads(page: &mut Page, broker: &Broker, manager: &RemoteLogManager) {
    let (reader, stats) = (manager.reader(), manager.stats());
    let name = format!("{MANAGER_PREFIX}_remotelogreaderfetchrateandtimems");
    page.head(&name, "summary", "Duration of downloads from remote storage, in milliseconds.");
    page.sample(&format!("{name}_sum"), &[], stats.download_ms.get());
    page.sample(&format!("{name}_count"), &[], stats.downloads.get());
    let name = format!("{READER_PREFIX}_remotelogreadertaskqueuesize");
    page.gauge(&name, "Downloads that wait to start.", reader.queued_downloads());
    let running = reader.running_downloads();
    let limit = usize::try_from(broker.config().get(keys::REMOTE_LOG_READER_THREADS)).unwrap_or(1);
    let name = format!("{READER_PREFIX}_remotelogreaderavgidle_percent");
    page.gauge(
        &name,
        "Unused fraction of the concurrent downloads.",
        idle_fraction(running, limit),
    );
    page.gauge("ottla_remote_downloads_running", "Downloads in progress.", running);
    let help = "Bytes downloaded from remote storage.";
    page.counter("ottla_remote_download_bytes_total", help, stats.download_bytes.get());
    let help = "Memory of the cache of downloads, in bytes.";
    page.gauge("ottla_remote_cache_bytes", help, reader.cached_bytes());
    let help = "Time for which the quota delayed remote reads, in seconds.";
    let seconds = stats.fetch_throttle_ms.get() as f64 / 1000.0;
    page.counter("ottla_remote_fetch_throttle_seconds_total", help, seconds);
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
        page.0.lines().filter_map(|line| line.strip_prefix(ERRORS)).map(str::to_owned).collect()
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
