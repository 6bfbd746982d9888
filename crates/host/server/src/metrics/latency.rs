//! Request latency metrics: the summaries that dashboards for Kafka's JMX exporter read, and a histogram that
//! can be aggregated across nodes.

use std::collections::BTreeMap;

use ottla_broker::Broker;
use ottla_broker::observability::histogram::Times;
use ottla_broker::observability::metrics::Latencies;
use ottla_protocol::ids::Monotonic;

use crate::metrics::declared::{self, Metric};
use crate::metrics::page::{Family, Labels, Page};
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

const SUMMARIES: [(Metric<2>, Selector); 3] = [
    (declared::TOTAL_TIME, |latency| &latency.total),
    (declared::LOCAL_TIME, |latency| &latency.local),
    (declared::REMOTE_TIME, |latency| &latency.remote),
];

pub(super) fn render(page: &mut Page, broker: &Broker, window: &mut QuantileWindow) {
    let latencies = broker.metrics.latencies();
    let mut read = Snapshots::new();
    for (metric, select) in SUMMARIES {
        let (name, mut family) = (metric.declaration().name, page.family(metric));
        for (request, latency) in &latencies {
            let times = select(latency);
            let recent = window.recent((name, request), times);
            summary(&mut family, request, times, &recent);
            read.insert((name, request), times.clone());
        }
    }
    window.rotate(read, broker.env().monotonic());
    let mut family = page.family(declared::REQUEST_SECONDS);
    for (request, latency) in &latencies {
        histogram(&mut family, request, &latency.total);
    }
}

/// Renders how long the connections of each listener have kept a network thread from the others.
pub(super) fn event_loop(page: &mut Page, status: &NodeStatus) {
    let mut family = page.family(declared::EVENT_LOOP_DELAY);
    for (listener, metrics) in &*status.listeners.lock() {
        let (listener, delays, mut total) = (listener.as_str(), metrics.event_loop_delays(), 0);
        for (bound, count) in delays.cumulative() {
            let bound = if bound.is_finite() { bound.to_string() } else { "+Inf".to_owned() };
            family.suffixed("_bucket", &Labels::new([listener, &bound]), count);
            total = count;
        }
        sum_and_count(&mut family, listener, delays.sum().as_secs_f64(), total);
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

fn summary(family: &mut Family<'_, 2>, request: &str, all: &Times, recent: &Times) {
    for quantile in QUANTILES {
        // A quantile without observations is NaN, as in Prometheus' own summaries.
        let value = recent.quantile_ms(quantile).unwrap_or(f64::NAN);
        family.sample([request, &quantile.to_string()], value);
    }
    sum_and_count(family, request, all.sum_ms(), all.count());
}

fn histogram(family: &mut Family<'_, 2>, request: &str, times: &Times) {
    for (bound, count) in times.cumulative() {
        family.suffixed("_bucket", &Labels::new([request, &bound.to_string()]), count);
    }
    family.suffixed("_bucket", &Labels::new([request, "+Inf"]), times.count());
    sum_and_count(family, request, times.sum_ms() / 1e3, times.count());
}

/// Renders the two series that omit the second label, `quantile` or `le`.
fn sum_and_count(family: &mut Family<'_, 2>, label: &str, sum: f64, count: u64) {
    let labels = Labels::partial([Some(label), None]);
    family.suffixed("_sum", &labels, sum);
    family.suffixed("_count", &labels, count);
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
