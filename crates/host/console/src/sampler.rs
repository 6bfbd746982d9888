//! Measures a broker's throughput, and the cluster's consumer lag, once per interval.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::Broker;
use ottla_broker::coordinator::group::OFFSETS_TOPIC;
use ottla_protocol::ids::{BrokerId, Monotonic};

use crate::admin_api::Rates;
use crate::cluster::{Cluster, ReportError};
use crate::history::{History, INTERVAL_MS, Sample};
use crate::reports::Host;

/// The number of brokers that measure lag: the unfenced ones with the lowest ids. With two, the history of lag
/// survives the restart of one.
const LAG_SAMPLERS: usize = 2;
/// The pause after a measurement of lag is this many times its duration, so measuring takes 0.5% of the time.
const LAG_PAUSE_FACTOR: u128 = 200;
/// The longest pause between measurements of lag, in intervals: five minutes.
const LAG_INTERVALS_MAX: u32 = 30;
/// The time limit of a measurement of lag. It must end before the next sample is due.
const LAG_TIMEOUT: Duration = Duration::from_secs(5);

/// Fills a broker's [`History`]. The caller waits for [`Sampler::pause`], calls [`Sampler::sample`], and repeats.
pub struct Sampler {
    cluster: Arc<Cluster>,
    history: Arc<History>,
    previous: Reading,
    /// The latest measurement of lag, which stands until the next one.
    lag: Option<i64>,
    /// The number of intervals from the latest measurement of lag to the next, and how many are left.
    lag_intervals: u32,
    lag_intervals_left: u32,
}

/// The broker's counters and the unfenced brokers at one time.
struct Reading {
    at: Monotonic,
    records_in: u64,
    bytes_in: u64,
    bytes_out: u64,
    unfenced: BTreeSet<BrokerId>,
}

impl Sampler {
    /// Starts the first interval.
    #[must_use]
    pub fn new(broker: &Arc<Broker>, host: Arc<dyn Host>, history: Arc<History>) -> Self {
        Self {
            cluster: Cluster::new(broker, host),
            history,
            previous: Reading::of(broker),
            lag: None,
            lag_intervals: 1,
            lag_intervals_left: 0,
        }
    }

    /// The time until the current interval ends.
    #[must_use]
    pub fn pause(&self) -> Duration {
        let now = self.cluster.broker.env().now().wall.0;
        Duration::from_millis((INTERVAL_MS - now.rem_euclid(INTERVAL_MS)).unsigned_abs() + 1)
    }

    /// Records the interval that has just ended. Blocks while it measures lag, so it must not be called from
    /// asynchronous code.
    pub fn sample(&mut self) {
        let broker = Arc::clone(&self.cluster.broker);
        let (now, before) = (Reading::of(&broker), &self.previous);
        let seconds = now.at.since(before.at).as_secs_f64().max(0.001);
        let rate = |now: u64, before| now.saturating_sub(before) as f64 / seconds;
        let brokers: Vec<_> = now.unfenced.union(&before.unfenced).collect();
        let measures_lag = now.unfenced.iter().take(LAG_SAMPLERS).any(|id| *id == broker.node_id());
        self.lag_intervals_left = self.lag_intervals_left.saturating_sub(1);
        if !measures_lag || self.lag_intervals_left == 0 {
            self.lag = None;
        }
        let sample = Sample {
            slot: (broker.env().now().wall.0 + INTERVAL_MS / 2).div_euclid(INTERVAL_MS),
            rates: Rates {
                records_in: rate(now.records_in, before.records_in),
                bytes_in: rate(now.bytes_in, before.bytes_in),
                bytes_out: rate(now.bytes_out, before.bytes_out),
            },
            brokers: u32::try_from(brokers.len()).unwrap_or(u32::MAX),
            is_counted: brokers.contains(&&broker.node_id()),
            is_loading: broker.group_coordinator().inspect(|_| ()).len()
                < broker.group_coordinator().indexes().len(),
            lag: self.lag,
        };
        self.previous = now;
        self.history.record(sample);
        if measures_lag && self.lag_intervals_left == 0 {
            self.measure_lag();
            self.history.record(Sample { lag: self.lag, ..sample });
        }
    }

    /// Measures lag, and schedules the next measurement by the cost of this one.
    fn measure_lag(&mut self) {
        let env = self.cluster.broker.env();
        let started = env.monotonic();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().ok();
        let measure = async { tokio::time::timeout(LAG_TIMEOUT, total_lag(&self.cluster)).await };
        let measured = runtime.and_then(|runtime| runtime.block_on(measure).ok());
        self.cluster.forget_groups();
        // A measurement can finish in time and still find the lag unknown.
        let has_finished = measured.is_some();
        self.lag = measured.flatten();
        self.lag_intervals = if has_finished {
            intervals_after(env.monotonic().since(started))
        } else {
            // A timeout may come from one frozen broker rather than from the cost, so back off gradually.
            (self.lag_intervals * 2).min(LAG_INTERVALS_MAX)
        };
        self.lag_intervals_left = self.lag_intervals;
    }
}

impl Reading {
    fn of(broker: &Broker) -> Self {
        let image = broker.image();
        Self {
            at: broker.env().monotonic(),
            records_in: broker.metrics.messages_in.get(),
            bytes_in: broker.metrics.bytes_in.get(),
            bytes_out: broker.metrics.bytes_out.get(),
            unfenced: image.brokers().map(|one| one.id).filter(|id| image.is_alive(*id)).collect(),
        }
    }
}

/// The lag of all groups; `None` if a coordinator is missing or the lag of a partition is unknown.
async fn total_lag(cluster: &Arc<Cluster>) -> Option<i64> {
    let image = cluster.broker.image();
    // Without the offsets topic, no group exists.
    let Some(offsets) = image.topic(OFFSETS_TOPIC) else { return Some(0) };
    if offsets.partitions().any(|(_, one)| one.leader().is_none_or(|id| !image.is_alive(id))) {
        return None;
    }
    let samples = cluster.group_reports().await;
    // Key by id: while a coordinator moves, the old and the new node may both report its groups.
    let mut lags = BTreeMap::new();
    for report in samples.latest.values().filter(|r| !matches!(r, Err(ReportError::Fenced))) {
        for group in report.as_ref().ok()? {
            lags.insert(&group.id, (group.unknown_lag_partitions == 0).then_some(group.lag)?);
        }
    }
    Some(lags.into_values().fold(0, i64::saturating_add))
}

/// The number of intervals until the next measurement of lag, after one that took `cost`.
fn intervals_after(cost: Duration) -> u32 {
    let intervals = (cost.as_millis() * LAG_PAUSE_FACTOR).div_ceil(INTERVAL_MS as u128);
    u32::try_from(intervals).unwrap_or(u32::MAX).clamp(1, LAG_INTERVALS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_measured_less_often_the_more_it_costs() {
        for (cost_ms, want) in [(0, 1), (50, 1), (51, 2), (500, 10), (4000, 30)] {
            assert_eq!(intervals_after(Duration::from_millis(cost_ms)), want, "{cost_ms} ms");
        }
    }
}
