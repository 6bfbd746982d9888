//! Request latency metrics: the summaries that dashboards for Kafka's JMX exporter read, and a histogram that
//! can be aggregated across nodes.

use std::collections::BTreeMap;

use ottla_broker::Broker;
use ottla_broker::observability::histogram::Times;
use ottla_broker::observability::metrics::Latencies;
use ottla_protocol::ids::Monotonic;

use crate::metrics::Page;
use crate::status::NodeStatus;

/// The quantiles that Kafka's histograms report.
const QUANTILES: [f64; 6] = [0.5, 0.75, 0.95, 0.98, 0.99, 0.999];

/// Quantiles cover the last one to two windows of this length, so that they reflect the current latency.
const WINDOW_MS: i64 = 60_000;

type Snapshots = BTreeMap<(&'static str, &'static str), Times>;

/// Histogram snapshots from earlier scrapes, by metric family and request type. The current histogram minus
/// `older` gives the recent requests. The number of APIs bounds the size.
#[derive(Default)]
pub(crate) struct QuantileWindow {
    older: Snapshots,
    newer: Snapshots,
    since: Monotonic,
}

type Selector = fn(&Latencies) -> &Times;

const FAMILIES: [(&str, &str, Selector); 3] = [
    (
        "kafka_network_requestmetrics_totaltimems",
        "Time from the start of a request until its response is ready, in milliseconds.",
        |latency| &latency.total,
    ),
    (
        "kafka_network_requestmetrics_localtimems",
        "Time spent in the request handler, in milliseconds.",
        |latency| &latency.local,
    ),
    (
        "kafka_network_requestmetrics_remotetimems",
        "Time spent waiting for replicas, records, the controller or a timeout, in milliseconds.",
        |latency| &latency.remote,
    ),
];

/// The name of the latency histogram.
const SECONDS: &str = "ottla_request_seconds";

pub(super) fn render(page: &mut Page, broker: &Broker, window: &mut QuantileWindow) {
    let latencies = broker.metrics.latencies();
    let mut read = Snapshots::new();
    for (family, help, select) in FAMILIES {
        page.head(family, "summary", help);
        for (request, latency) in &latencies {
            let times = select(latency);
            let recent = window.recent((family, request), times);
            summary(page, family, request, times, &recent);
            read.insert((family, request), times.clone());
        }
    }
    window.rotate(read, broker.env().monotonic());
    let help = "Time from the start of a request until its response is ready, in seconds.";
    page.head(SECONDS, "histogram", help);
    for (request, latency) in &latencies {
        histogram(page, request, &latency.total);
    }
}

/// Renders how long the connections of each listener have kept a network thread from the others.
pub(super) fn event_loop(page: &mut Page, status: &NodeStatus) {
    const NAME: &str = "ottla_event_loop_delay_seconds";
    let help = "Time for which a connection occupied a network thread, if 1 ms or more.";
    page.head(NAME, "histogram", help);
    for (listener, metrics) in &*status.listeners.lock() {
        let (label, delays, mut total) =
            (("listener", listener.as_str()), metrics.event_loop_delays(), 0);
        for (bound, count) in delays.cumulative() {
            let bound = if bound.is_finite() { bound.to_string() } else { "+Inf".to_owned() };
            page.sample(&format!("{NAME}_bucket"), &[label, ("le", &bound)], count);
            total = count;
        }
        page.sample(&format!("{NAME}_sum"), &[label], delays.sum().as_secs_f64());
        page.sample(&format!("{NAME}_count"), &[label], total);
    }
}

impl QuantileWindow {
    fn recent(&self, key: (&'static str, &'static str), times: &Times) -> Times {
        self.older.get(&key).map_or_else(|| times.clone(), |older| times.since(older))
    }

    fn rotate(&mut self, read: Snapshots, now: Monotonic) {
        if now >= self.since.plus_millis(WINDOW_MS) {
            self.older = std::mem::replace(&mut self.newer, read);
            self.since = now;
        }
    }
}

fn summary(page: &mut Page, family: &str, request: &str, all: &Times, recent: &Times) {
    for quantile in QUANTILES {
        let labels = [("request", request), ("quantile", &quantile.to_string())];
        // A quantile without observations is NaN, as in Prometheus' own summaries.
        page.sample(family, &labels, recent.quantile_ms(quantile).unwrap_or(f64::NAN));
    }
    page.sample(&format!("{family}_sum"), &[("request", request)], all.sum_ms());
    page.sample(&format!("{family}_count"), &[("request", request)], all.count());
}

fn histogram(page: &mut Page, request: &str, times: &Times) {
    let bucket = format!("{SECONDS}_bucket");
    for (bound, count) in times.cumulative() {
        page.sample(&bucket, &[("request", request), ("le", &bound.to_string())], count);
    }
    page.sample(&bucket, &[("request", request), ("le", "+Inf")], times.count());
    page.sample(&format!("{SECONDS}_sum"), &[("request", request)], times.sum_ms() / 1e3);
    page.sample(&format!("{SECONDS}_count"), &[("request", request)], times.count());
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_broker::observability::histogram::Histogram;

    #[test]
    fn quantiles_are_of_the_last_minutes_and_counts_of_all_time() {
        const KEY: (&str, &str) = ("f", "Produce");
        let (total, mut window) = (Histogram::default(), QuantileWindow::default());
        let minute = |minutes: u64| Monotonic(minutes * 60_000_000);
        let mut scrape = |at, millis: u64| {
            total.record(millis * 1000);
            let times = total.read();
            let recent = window.recent(KEY, &times);
            window.rotate([(KEY, times.clone())].into(), at);
            (times.count(), recent.count(), recent.quantile_ms(1.0).unwrap() > 500.0)
        };
        // One slow request, then fast ones: it remains the maximum until it is two minutes old.
        for (at, millis, want) in [
            (minute(1), 1000, (1, 1, true)),
            (minute(2), 1, (2, 2, true)),
            (Monotonic(minute(2).0 + 1), 1, (3, 2, false)),
            (minute(3), 1, (4, 3, false)),
            (minute(4), 1, (5, 3, false)),
        ] {
            assert_eq!(scrape(at, millis), want, "at {at:?}");
        }
    }
}
