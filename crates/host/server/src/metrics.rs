//! `/metrics`: Prometheus text under the names that dashboards for Kafka's JMX exporter use.
//!
//! `declared` lists the metrics, `page` formats them, and the other modules read their values.

mod declared;
mod gauges;
mod health;
mod lag;
mod latency;
mod page;
mod partitions;
mod raft;
mod rates;
#[cfg(test)]
mod reference;
#[cfg(feature = "schema-registry")]
mod registry;
mod remote;
mod replicas;
mod telemetry;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::Broker;
use ottla_broker::clients::quotas::{Quota, Usage};
use ottla_broker::observability::metrics::TopicCounts;
use ottla_local::lag::Detail;
use ottla_metadata::Image;
use ottla_protocol::ApiKey;
use ottla_protocol::ids::Timestamp;
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use self::latency::QuantileWindow;
use self::page::{Labels, Page};
use self::rates::RateWindow;
use self::remote::RemoteTotals;
use crate::peers::RaftTraffic;
use crate::status::NodeStatus;

/// The limit on the series of a family that has one for each partition, committed offset or group.
const SERIES_MAX: usize = 10_000;

/// The `partition` label of a series that sums what [`SERIES_MAX`] leaves out.
const OTHER: &str = "other";

/// Returns each data directory, with the time in which one of its disk operations was slow.
pub(crate) type BlockedTimes = Box<dyn Fn() -> Vec<(PathBuf, Duration)> + Send + Sync>;

/// The sources that scrapes read besides the node's status, and the state that they keep between scrapes.
pub(crate) struct ScrapeState {
    quantiles: Mutex<QuantileWindow>,
    rates: Mutex<RateWindow>,
    remote: Mutex<RemoteTotals>,
    raft_traffic: Arc<RaftTraffic>,
    blocked_times: BlockedTimes,
    /// Held during a scrape, so that scrapes occupy only one thread.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl ScrapeState {
    /// `runtime` runs the connections whose idle time is reported.
    pub(crate) fn new(
        broker: &Broker,
        raft_traffic: &Arc<RaftTraffic>,
        blocked_times: BlockedTimes,
        runtime: &Runtime,
    ) -> Self {
        Self {
            quantiles: Mutex::default(),
            rates: Mutex::new(RateWindow::new(broker, runtime.handle())),
            remote: Mutex::default(),
            raft_traffic: Arc::clone(raft_traffic),
            blocked_times,
            turn: Arc::default(),
        }
    }
}

/// Whether this node reports the series that belong to no node, such as those of offline partitions. The
/// unfenced broker with the lowest id does, so that a sum over all nodes counts them once.
fn reports_for_cluster(broker: &Broker, image: &Image) -> bool {
    let unfenced = image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id);
    unfenced.min() == Some(broker.node_id())
}

/// Renders all metrics on a blocking thread: the lag waits for other nodes, and the calling thread serves the
/// health checks. `None` after a panic.
pub(crate) async fn scrape(status: Arc<NodeStatus>, scrapes: Arc<ScrapeState>) -> Option<String> {
    let turn = Arc::clone(&scrapes.turn).lock_owned().await;
    let render = move || {
        let _turn = turn;
        render(&status, &scrapes)
    };
    tokio::task::spawn_blocking(render).await.ok()
}

fn render(status: &NodeStatus, scrapes: &ScrapeState) -> String {
    let mut page = Page::default();
    for counter in status.broker.metrics.declared_counters() {
        page.single(counter.into(), counter.value);
    }
    traffic(&mut page, &status.broker);
    requests(&mut page, &status.broker);
    latency::render(&mut page, &status.broker, &mut scrapes.quantiles.lock());
    listeners(&mut page, status);
    latency::event_loop(&mut page, status);
    replicas::render(&mut page, &status.broker);
    gauges::render(&mut page, &status.broker);
    gauges::blocked_times(&mut page, &(scrapes.blocked_times)());
    health::render(&mut page, status);
    partitions::render(&mut page, &status.broker);
    lag::render(&mut page, &status.broker, &status.lag.measure(&status.broker, Detail::Time));
    raft::render(&mut page, &status.broker, &scrapes.raft_traffic);
    scrapes.rates.lock().render(&mut page, &status.broker);
    remote::render(&mut page, &status.broker, &mut scrapes.remote.lock());
    #[cfg(feature = "schema-registry")]
    registry::render(&mut page, status);
    transactions(&mut page, &status.broker);
    quotas(&mut page, &status.broker);
    telemetry::render(&mut page, &status.broker);
    page.single(declared::AUDIT_EVENTS_DROPPED, status.audit.dropped());
    process(&mut page);
    page.into_text()
}

/// The limit on topics with per-topic series.
const TOPICS_MAX: usize = 2000;

/// Renders the throughput of the broker and of each topic.
fn traffic(page: &mut Page, broker: &Broker) {
    let metrics = &broker.metrics;
    let requests =
        |api| metrics.request_counts().find(|(key, _)| *key == api).map_or(0, |found| found.1);
    let mut topics: Vec<_> = broker.partitions.counts_by_topic().into_iter().collect();
    topics.retain(|(_, counts)| *counts != TopicCounts::default());
    // Topics that were only polled must not displace those with records.
    topics.sort_by_key(|(_, c)| c.messages_in == 0 && c.bytes_in == 0 && c.bytes_out == 0);
    let mut family = |metric, total: u64, count: fn(&TopicCounts) -> u64| {
        let mut family = page.family::<1>(metric);
        family.unlabeled(total);
        family.samples(topics.iter().take(TOPICS_MAX).map(|(topic, c)| (&**topic, count(c))));
    };
    family(declared::MESSAGES_IN, metrics.messages_in.get(), |c| c.messages_in);
    family(declared::BYTES_IN, metrics.bytes_in.get(), |c| c.bytes_in);
    family(declared::BYTES_OUT, metrics.bytes_out.get(), |c| c.bytes_out);
    family(declared::FAILED_PRODUCE_REQUESTS, metrics.failed_produce.get(), |c| c.failed_produce);
    family(declared::FAILED_FETCH_REQUESTS, metrics.failed_fetch.get(), |c| c.failed_fetch);
    family(declared::PRODUCE_REQUESTS, requests(ApiKey::Produce), |c| c.produce);
    family(declared::FETCH_REQUESTS, requests(ApiKey::Fetch), |c| c.fetch);
    let omitted = topics.len().saturating_sub(TOPICS_MAX);
    page.single(declared::TOPICS_NOT_SHOWN, omitted);
}

fn requests(page: &mut Page, broker: &Broker) {
    let metrics = &broker.metrics;
    let [accepted, released, rejected] = &metrics.acknowledged;
    let mut family = page.family(declared::RECORD_ACKNOWLEDGEMENTS);
    family.sample(["accept"], accepted.get());
    family.sample(["release"], released.get());
    family.sample(["reject"], rejected.get());
    let [total, failed] = &metrics.dead_letter_batches;
    page.single(declared::DEAD_LETTER_REQUESTS, total.get());
    page.single(declared::FAILED_DEAD_LETTER_REQUESTS, failed.get());
    page.family(declared::REQUESTS)
        .samples(metrics.request_counts().map(|(key, count)| (key.name(), count)));
}

fn listeners(page: &mut Page, status: &NodeStatus) {
    let served = status.listeners.lock();
    let readings: Vec<_> =
        served.iter().map(|(name, metrics)| (name.as_str(), metrics.read())).collect();
    let mut family = |metric, read: fn(&ottla_net::NetCounters) -> u64| {
        page.family::<1>(metric).samples(readings.iter().map(|(listener, c)| (listener, read(c))));
    };
    family(declared::CONNECTION_COUNT, |c| c.open());
    family(declared::STRIMZI_CONNECTION_COUNT, |c| c.open());
    family(declared::LISTENER_CONNECTIONS, |c| c.open());
    family(declared::CONNECTIONS_ACCEPTED, |c| c.accepted);
    family(declared::CONNECTIONS_CLOSED, |c| c.closed);
    family(declared::SOCKET_BYTES_IN, |c| c.bytes_in);
    family(declared::SOCKET_BYTES_OUT, |c| c.bytes_out);
    family(declared::SOCKET_REQUESTS, |c| c.frames_in);
    family(declared::SOCKET_RESPONSES, |c| c.responses_out);
    family(declared::CONNECTIONS_REJECTED, |c| c.refused);
    family(declared::TLS_HANDSHAKES_FAILED, |c| c.handshakes_failed);
    family(declared::CONNECTION_PANICS, |c| c.panics);
    page.family(declared::CERTIFICATE_DAYS).samples(status.keys.days_to_expiry());
    let open = status.connections.connections();
    page.single(declared::CONNECTIONS, open);
}

/// Renders the usage and throttle time of clients that have a quota.
fn quotas(page: &mut Page, broker: &Broker) {
    let usage = broker.quotas.usage(broker.env().monotonic());
    let labels = |one: &Usage| {
        Labels::partial([Some(one.quota.name()), one.user.as_deref(), one.client.as_deref()])
    };
    let rows: Vec<_> = usage.iter().map(|one| (labels(one), one)).collect();
    let rate = |one: &Usage, quotas: &[Quota]| quotas.contains(&one.quota).then_some(one.rate);
    page.rows(declared::QUOTA_BYTE_RATE, &rows, |one| rate(one, &[Quota::Produce, Quota::Fetch]));
    page.rows(declared::QUOTA_REQUEST_TIME, &rows, |one| rate(one, &[Quota::Request]));
    page.rows(declared::QUOTA_MUTATION_RATE, &rows, |one| rate(one, &[Quota::Mutation]));
    page.rows(declared::QUOTA_THROTTLE_TIME, &rows, |one| Some(one.throttle_ms));
}

/// How long a transaction may stay open beyond `transaction.max.timeout.ms` before it counts as late.
const LATE_MS: i64 = 5 * 60 * 1000;

fn transactions(page: &mut Page, broker: &Broker) {
    let timeout = broker.config().get(ottla_config::keys::TRANSACTION_MAX_TIMEOUT_MS);
    let now = broker.env().now().wall;
    let before = Timestamp(now.0 - i64::from(timeout) - LATE_MS);
    let (mut producers, mut late) = (0, 0);
    for partition in broker.partitions.all() {
        if broker.is_paused(&partition) {
            continue;
        }
        let read = partition
            .with_log(None, |log, _| (log.producer_count(), log.has_transaction_since(before)));
        let (count, is_late) = read.unwrap_or_default();
        producers += count;
        late += usize::from(is_late);
    }
    page.single(declared::PRODUCER_IDS, producers);
    page.single(declared::LATE_TRANSACTIONS, late);
    page.family(declared::TRANSACTIONAL_IDS).samples(broker.transactional_ids());
}

/// Renders the standard process metrics of Prometheus' client libraries, without those that the system does not
/// report.
fn process(page: &mut Page) {
    let usage = ottla_platform::process_usage();
    if let Some(cpu) = usage.cpu_seconds {
        page.single(declared::CPU_SECONDS, cpu);
    }
    let limit = ottla_platform::open_files_limit().unwrap_or(u64::MAX);
    let io = ottla_platform::io_counters();
    let (read, written) = io.map(|io| (io.read_bytes, io.write_bytes)).unzip();
    for (metric, value) in [
        (declared::RESIDENT_MEMORY, usage.resident_bytes),
        (declared::VIRTUAL_MEMORY, usage.virtual_bytes),
        (declared::THREADS, usage.threads),
        (declared::OPEN_FDS, usage.descriptors),
        (declared::MAX_FDS, Some(limit)),
        (declared::DISK_READ_BYTES, read),
        (declared::DISK_WRITE_BYTES, written),
    ] {
        if let Some(value) = value {
            page.single(metric, value);
        }
    }
}
