//! `/metrics`: Prometheus text under the names that dashboards for Kafka's JMX exporter use.

mod gauges;
mod health;
mod lag;
mod latency;
mod partitions;
mod raft;
mod rates;
#[cfg(feature = "schema-registry")]
mod registry;
mod remote;
mod replicas;

use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::sync::Arc;

use ottla_broker::Broker;
use ottla_broker::clients::quotas::{Quota, Usage};
use ottla_broker::clients::telemetry::SampleKind;
use ottla_lag::Detail;
use ottla_metadata::Image;
use ottla_protocol::ApiKeys;
use ottla_protocol::ids::Timestamp;
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use self::latency::QuantileWindow;
use self::rates::RateWindow;
use self::remote::RemoteTotals;
use crate::peers::RaftTraffic;
use crate::status::NodeStatus;

/// The limit on the series of a family that has one for each partition, committed offset or group.
const SERIES_MAX: usize = 10_000;

/// The `partition` label of a series that sums what [`SERIES_MAX`] leaves out.
const OTHER: &str = "other";

/// The sources that scrapes read besides the node's status, and the state that they keep between scrapes.
pub(crate) struct ScrapeState {
    quantiles: Mutex<QuantileWindow>,
    rates: Mutex<RateWindow>,
    remote: Mutex<RemoteTotals>,
    raft_traffic: Arc<RaftTraffic>,
    /// Held during a scrape, so that scrapes occupy only one thread.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl ScrapeState {
    /// `runtime` runs the connections whose idle time is reported.
    pub(crate) fn new(broker: &Broker, raft_traffic: &Arc<RaftTraffic>, runtime: &Runtime) -> Self {
        Self {
            quantiles: Mutex::default(),
            rates: Mutex::new(RateWindow::new(broker, runtime.metrics())),
            remote: Mutex::default(),
            raft_traffic: Arc::clone(raft_traffic),
            turn: Arc::default(),
        }
    }
}

/// A response body in Prometheus' text exposition format.
#[derive(Default)]
struct Page(String);

impl Page {
    fn head(&mut self, name: &str, kind: &str, help: &str) {
        // Writing to a `String` cannot fail.
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.head(name, "gauge", help);
        self.sample(name, &[], value);
    }

    fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.head(name, "counter", help);
        self.sample(name, &[], value);
    }

    /// Writes a gauge that has one label, with a sample for each value of the label.
    fn gauge_by(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        samples: impl IntoIterator<Item = (impl AsRef<str>, impl Display)>,
    ) {
        self.head(name, "gauge", help);
        for (text, value) in samples {
            self.sample(name, &[(label, text.as_ref())], value);
        }
    }

    fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.labeled(name, &Labels::new(labels), value);
    }

    fn labeled(&mut self, name: &str, labels: &Labels, value: impl Display) {
        let _ = writeln!(self.0, "{name}{} {value}", labels.0);
    }
}

/// Rendered labels, which several families can share.
struct Labels(String);

impl Labels {
    fn new(labels: &[(&str, &str)]) -> Self {
        let mut all = String::new();
        for (index, (label, text)) in labels.iter().enumerate() {
            // Escape a literal `\u{` too, so that two different names never yield the same label.
            let text = text.replace("\\u{", "\\u{5c}u{").replace('\r', "\\u{d}");
            let text = ottla_client::text::escape_lines(&text);
            let text = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            let _ = write!(all, "{}{label}=\"{text}\"", if index == 0 { '{' } else { ',' });
        }
        Self(if labels.is_empty() { all } else { all + "}" })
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
    traffic(&mut page, &status.broker);
    requests(&mut page, &status.broker);
    latency::render(&mut page, &status.broker, &mut scrapes.quantiles.lock());
    listeners(&mut page, status);
    latency::event_loop(&mut page, status);
    replicas::render(&mut page, &status.broker);
    gauges::render(&mut page, &status.broker);
    health::render(&mut page, status);
    partitions::render(&mut page, &status.broker);
    lag::render(&mut page, &status.broker, &status.lag.measure_all(&status.broker, Detail::Time));
    raft::render(&mut page, &status.broker, &scrapes.raft_traffic);
    scrapes.rates.lock().render(&mut page, &status.broker);
    remote::render(&mut page, &status.broker, &mut scrapes.remote.lock());
    #[cfg(feature = "schema-registry")]
    registry::render(&mut page, status);
    transactions(&mut page, &status.broker);
    quotas(&mut page, &status.broker);
    clients(&mut page, &status.broker);
    let help = "Events that the audit log dropped.";
    page.counter("ottla_audit_events_dropped_total", help, status.audit.dropped());
    process(&mut page);
    page.0
}

/// The limit on topics with per-topic series.
const TOPICS_MAX: usize = 2000;

/// Renders the throughput of the broker and of each topic.
fn traffic(page: &mut Page, broker: &Broker) {
    let metrics = &broker.metrics;
    let replicated = metrics.replication_bytes_out.get();
    let requests = |api| metrics.request_counts().find(|(key, _)| *key == api).map_or(0, |found| found.1);
    let mut topics: Vec<_> = broker.partitions.counts_by_topic().into_iter().collect();
    topics.retain(|(_, counts)| counts.iter().any(|count| *count > 0));
    // Topics that were only polled must not displace those with records.
    topics.sort_by_key(|(_, counts)| counts.starts_with(&[0; 3]));
    for (index, (name, help, total)) in [
        ("messagesin", "Records appended by producers.", metrics.messages_in.get()),
        ("bytesin", "Bytes appended by producers.", metrics.bytes_in.get()),
        ("bytesout", "Bytes of records in fetch responses to clients.", metrics.bytes_out.get()),
        (
            "failedproducerequests",
            "Produced batches that were rejected.",
            metrics.failed_produce.get(),
        ),
        ("failedfetchrequests", "Partition fetches that failed.", metrics.failed_fetch.get()),
        (
            "totalproducerequests",
            "Produce requests; by topic, one for each partition.",
            requests(ApiKeys::Produce),
        ),
        (
            "totalfetchrequests",
            "Fetch requests; by topic, one for each partition.",
            requests(ApiKeys::Fetch),
        ),
        ("replicationbytesout", "Bytes of records that replicas fetched.", replicated),
    ]
    .into_iter()
    .enumerate()
    {
        let name = format!("kafka_server_brokertopicmetrics_{name}_total");
        page.counter(&name, help, total);
        for (topic, counts) in topics.iter().take(TOPICS_MAX) {
            if let Some(count) = counts.get(index) {
                page.sample(&name, &[("topic", topic)], count);
            }
        }
    }
    let omitted = topics.len().saturating_sub(TOPICS_MAX);
    let help = "Topics omitted from per-topic metrics by the series limit.";
    page.gauge("ottla_topics_not_shown", help, omitted);
}

fn requests(page: &mut Page, broker: &Broker) {
    let metrics = &broker.metrics;
    let name = "kafka_server_sharegroupmetrics_recordacknowledgements_total";
    let help = "Records that share group members acknowledged, by acknowledgement type.";
    page.head(name, "counter", help);
    for (kind, counter) in ["accept", "release", "reject"].iter().zip(&metrics.acknowledged) {
        page.sample(name, &[("ackType", kind)], counter.get());
    }
    let batches = [
        "Produce requests to dead-letter topics.",
        "Failed produce requests to dead-letter topics.",
    ];
    for ((name, help), counter) in
        ["total", "failed"].iter().zip(batches).zip(&metrics.dead_letter_batches)
    {
        let name =
            format!("kafka_server_sharegroupmetrics_deadletterqueue{name}producerequests_total");
        page.counter(&name, help, counter.get());
    }
    let name = "kafka_network_requestmetrics_requests_total";
    page.head(name, "counter", "Requests started.");
    for (key, count) in metrics.request_counts() {
        page.sample(name, &[("request", key.name())], count);
    }
}

fn listeners(page: &mut Page, status: &NodeStatus) {
    let served = status.listeners.lock();
    let readings: Vec<_> =
        served.iter().map(|(name, metrics)| (name.as_str(), metrics.read())).collect();
    let mut family = |name: &str, kind, help, read: fn(&ottla_net::NetCounters) -> u64| {
        page.head(name, kind, help);
        for (listener, counters) in &readings {
            page.sample(name, &[("listener", listener)], read(counters));
        }
    };
    let kafka = |name| format!("kafka_server_socketservermetrics_{name}");
    family(&kafka("connection_count"), "gauge", "Open connections.", |c| c.open());
    // Strimzi's name. It is untyped, because Prometheus reserves the suffix for summaries and histograms.
    let name = "kafka_server_socket_server_metrics_connection_count";
    family(name, "untyped", "Open connections.", |c| c.open());
    // The same gauge under a name that passes `promtool check metrics`.
    family("ottla_listener_connections", "gauge", "Open connections.", |c| c.open());
    family(&kafka("connection_creation_total"), "counter", "Connections accepted.", |c| c.accepted);
    family(&kafka("connection_close_total"), "counter", "Connections closed.", |c| c.closed);
    family(&kafka("incoming_byte_total"), "counter", "Bytes received.", |c| c.bytes_in);
    family(&kafka("outgoing_byte_total"), "counter", "Bytes sent.", |c| c.bytes_out);
    family(&kafka("request_total"), "counter", "Requests received.", |c| c.frames_in);
    family(&kafka("response_total"), "counter", "Responses sent.", |c| c.responses_out);
    let help = "Connections rejected on accept.";
    family("ottla_connections_refused_total", "counter", help, |c| c.refused);
    let help = "Connections closed because the TLS handshake failed.";
    family("ottla_tls_handshakes_failed_total", "counter", help, |c| c.handshakes_failed);
    let help = "Connections closed by an internal error.";
    family("ottla_connection_panics_total", "counter", help, |c| c.panics);
    let help = "Days until the certificate of a listener expires.";
    page.gauge_by("ottla_certificate_days", help, "listener", status.keys.days_to_expiry());
    let open = status.connections.connections();
    page.gauge("ottla_connections", "Open connections on all listeners.", open);
}

/// Renders the usage and throttle time of clients that have a quota.
fn quotas(page: &mut Page, broker: &Broker) {
    let usage = broker.quotas.usage(broker.env().monotonic());
    let mut family = |name: &str, help: &str, value: &dyn Fn(&Usage) -> Option<f64>| {
        page.head(name, "gauge", help);
        for (one, value) in usage.iter().filter_map(|one| Some((one, value(one)?))) {
            let mut labels = vec![("resource", one.quota.name())];
            labels.extend(one.user.as_deref().map(|user| ("user", user)));
            labels.extend(one.client.as_deref().map(|client| ("clientId", client)));
            page.sample(name, &labels, value);
        }
    };
    let rate = |one: &Usage, quotas: &[Quota]| quotas.contains(&one.quota).then_some(one.rate);
    let help = "Byte rate of clients with a quota, in bytes per second.";
    family("kafka_server_quota_byte_rate", help, &|one| rate(one, &[Quota::Produce, Quota::Fetch]));
    let help = "Request handler time of clients with a quota, in percent of a thread.";
    family("kafka_server_quota_request_time", help, &|one| rate(one, &[Quota::Request]));
    let help = "Partitions created or deleted per second by clients with a quota.";
    family("kafka_server_quota_mutation_rate", help, &|one| rate(one, &[Quota::Mutation]));
    let help = "Average throttle time of throttled requests, in milliseconds.";
    family("kafka_server_quota_throttle_time", help, &|one| Some(one.throttle_ms));
}

/// How long a transaction may stay open beyond `transaction.max.timeout.ms` before it counts as late.
const LATE_MS: i64 = 5 * 60 * 1000;

fn transactions(page: &mut Page, broker: &Broker) {
    let timeout = broker.config().get(ottla_config::keys::TRANSACTION_MAX_TIMEOUT_MS);
    let now = broker.env().now().wall;
    let before = Timestamp(now.0 - i64::from(timeout) - LATE_MS);
    let (mut producers, mut late) = (0, 0);
    for partition in broker.partitions.all() {
        let read = partition
            .with_log(None, |log, _| (log.producer_count(), log.has_transaction_since(before)));
        let (count, is_late) = read.unwrap_or_default();
        producers += count;
        late += usize::from(is_late);
    }
    let help = "Producer ids tracked by the partitions on this broker.";
    page.gauge("kafka_server_replicamanager_produceridcount", help, producers);
    let help = "Partitions with a transaction open for longer than the maximum timeout.";
    page.gauge("kafka_server_replicamanager_partitionswithlatetransactionscount", help, late);
    let name = "kafka_server_addpartitionstotxnmanager_verificationfailurerate_total";
    let help = "Transaction verifications that failed.";
    page.counter(name, help, broker.metrics.failed_verification.get());
    let help = "Transactional ids that this broker coordinates, by state.";
    page.gauge_by("ottla_transactional_ids", help, "state", broker.transactional_ids());
}

/// Renders the metrics that clients push (KIP-714). For example,
/// `org.apache.kafka.producer.record.send.total` becomes `kafka_client_producer_record_send_total`.
fn clients(page: &mut Page, broker: &Broker) {
    const OWN: [&str; 5] = [
        "client_instance_id",
        "client_id",
        "client_software_name",
        "client_software_version",
        "client_source_address",
    ];
    let mut families: BTreeMap<String, (SampleKind, Page)> = BTreeMap::new();
    broker.telemetry.samples(broker.env().monotonic(), &mut |sample| {
        let short = sample.name.strip_prefix("org.apache.kafka.").unwrap_or(sample.name);
        let name = format!("kafka_client_{}", sanitize_name(short));
        let (id, facts) = (sample.client.to_string(), sample.facts);
        let address = facts.address.ip().to_string();
        let values =
            [&id, &facts.client_id, &facts.software_name, &facts.software_version, &address];
        let mut labels: Vec<_> =
            OWN.map(str::to_owned).into_iter().zip(values.map(String::as_str)).collect();
        for (attribute, value) in sample.attributes {
            let attribute = sanitize_name(attribute);
            if labels.iter().all(|(label, _)| *label != attribute) {
                labels.push((attribute, value));
            }
        }
        let labels: Vec<_> = labels.iter().map(|(label, value)| (label.as_str(), *value)).collect();
        let (_, lines) =
            families.entry(name.clone()).or_insert_with(|| (sample.kind, Page::default()));
        lines.sample(&name, &labels, sample.value);
    });
    for (name, (kind, lines)) in families {
        let kind = if kind == SampleKind::Counter { "counter" } else { "gauge" };
        page.head(&name, kind, "Metric pushed by clients (KIP-714).");
        page.0.push_str(&lines.0);
    }
    let (known, series, dropped) = broker.telemetry.counts();
    let help = "Clients that request telemetry subscriptions or push metrics.";
    page.gauge("ottla_telemetry_clients", help, known);
    page.gauge("ottla_telemetry_series", "Client telemetry series stored.", series);
    let help = "Client telemetry samples dropped by the series or name length limit.";
    page.counter("ottla_telemetry_dropped_total", help, dropped);
}

/// Converts `text` to a valid Prometheus metric or label name.
fn sanitize_name(text: &str) -> String {
    let letter = |letter: char| if letter.is_ascii_alphanumeric() { letter } else { '_' };
    let name: String = text.chars().map(letter).collect();
    if name.starts_with(|first: char| first.is_ascii_digit()) || name.is_empty() {
        return format!("_{name}");
    }
    name
}

/// Renders the standard process metrics of Prometheus' client libraries, without those that the system does not
/// report.
fn process(page: &mut Page) {
    let usage = ottla_platform::process_usage();
    if let Some(cpu) = usage.cpu_seconds {
        page.counter("process_cpu_seconds_total", "CPU time used, in seconds.", cpu);
    }
    let limit = ottla_platform::open_files_limit().unwrap_or(u64::MAX);
    let io = ottla_platform::io_counters();
    let (read, written) = io.map(|io| (io.read_bytes, io.write_bytes)).unzip();
    for (name, help, value) in [
        ("process_resident_memory_bytes", "Resident memory size, in bytes.", usage.resident_bytes),
        ("process_virtual_memory_bytes", "Virtual memory size, in bytes.", usage.virtual_bytes),
        ("process_threads", "Threads.", usage.threads),
        ("process_open_fds", "Open file descriptors.", usage.descriptors),
        ("process_max_fds", "Maximum number of open file descriptors.", Some(limit)),
        // The JMX exporter's names lack the suffix of a counter.
        ("kafka_server_kafkaserver_linux_disk_read_bytes", "Bytes read from disks.", read),
        ("kafka_server_kafkaserver_linux_disk_write_bytes", "Bytes written to disks.", written),
    ] {
        if let Some(value) = value {
            page.gauge(name, help, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_names_get_different_labels() {
        let names = ["a\x1b", r"a\u{1b}", r"a\u{5c}u{1b}", "a\r", r"a\r", r"a\u{d}", "a\n", r"a\n"];
        let mut page = Page::default();
        names.iter().for_each(|name| page.sample("lag", &[("group", name)], 0));
        assert_eq!(page.0.lines().collect::<std::collections::BTreeSet<_>>().len(), names.len());
    }

    #[test]
    fn a_label_carries_no_control_character() {
        let mut page = Page::default();
        page.sample("a", &[("group", "\u{1b}[2J\r\n")], 1);
        assert_eq!(page.0.trim_end(), r#"a{group="\\u{1b}[2J\\u{d}\n"} 1"#);
    }

    #[test]
    fn samples_are_prometheus_text() {
        let mut page = Page::default();
        page.counter("a_total", "A.", 1);
        page.sample("b", &[("x", "say \"hi\"\\"), ("y", "2")], 0.5);
        assert_eq!(
            page.0,
            "# HELP a_total A.\n# TYPE a_total counter\na_total 1\n\
             b{x=\"say \\\"hi\\\"\\\\\",y=\"2\"} 0.5\n"
        );
    }
}
