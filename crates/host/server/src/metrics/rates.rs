//! The gauges that Kafka reports as recent rates and averages. They are differences of counters between
//! scrapes, so they cost nothing while nobody scrapes.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker::Broker;
use ottla_broker::quorum::QuorumCounters;
use ottla_net::StallMonitor;
use ottla_protocol::ids::Monotonic;
use tokio::runtime::{Handle, RuntimeMetrics};

use crate::metrics::{Page, declared};

/// The gauges cover the last one to two windows of this length, or the time since the previous scrape.
const WINDOW_MS: i64 = 30_000;

/// The counters at two earlier times.
pub(super) struct RateWindow {
    threads: NetworkThreads,
    older: Sample,
    newer: Sample,
}

#[derive(Clone, Copy)]
struct Sample {
    at: Monotonic,
    /// The time that the network threads were not idle, on average.
    busy: Duration,
    quorum: QuorumCounters,
}

struct NetworkThreads {
    runtime: RuntimeMetrics,
    stalls: Option<Arc<StallMonitor>>,
}

impl NetworkThreads {
    fn average_busy_time(&self) -> Duration {
        let mut threads = self.runtime.num_workers();
        let mut busy: Duration =
            (0..threads).map(|worker| self.runtime.worker_total_busy_duration(worker)).sum();
        if let Some(stalls) = &self.stalls {
            threads = stalls.threads();
            busy = busy.saturating_sub(stalls.spare_time());
        }
        busy.div_f64(threads.max(1) as f64)
    }
}

impl Sample {
    fn take(broker: &Broker, threads: &NetworkThreads) -> Self {
        let busy = threads.average_busy_time();
        Self { at: broker.env().monotonic(), busy, quorum: broker.quorum.stats().counters }
    }
}

impl RateWindow {
    pub(super) fn new(broker: &Broker, runtime: &Handle) -> Self {
        let threads =
            NetworkThreads { runtime: runtime.metrics(), stalls: StallMonitor::of(runtime) };
        let first = Sample::take(broker, &threads);
        Self { threads, older: first, newer: first }
    }

    pub(super) fn render(&mut self, page: &mut Page, broker: &Broker) {
        let now = Sample::take(broker, &self.threads);
        if now.at >= self.newer.at.plus_millis(WINDOW_MS) {
            self.older = std::mem::replace(&mut self.newer, now);
        }
        let seconds = now.at.since(self.older.at).as_secs_f64();
        let busy = now.busy.saturating_sub(self.older.busy).as_secs_f64();
        let idle = (1.0 - busy / seconds).max(0.0);
        page.single(declared::NETWORK_PROCESSOR_IDLE, idle);
        page.single(declared::REQUEST_HANDLER_IDLE, idle);
        let increase = |counter: fn(&QuorumCounters) -> u64| {
            counter(&now.quorum).saturating_sub(counter(&self.older.quorum)) as f64
        };
        let rate = increase(|counters| counters.appended_records) / seconds;
        page.single(declared::RAFT_APPEND_RATE, rate);
        let rate = increase(|counters| counters.fetched_records) / seconds;
        page.single(declared::RAFT_FETCH_RATE, rate);
        let average =
            increase(|counters| counters.commit_us) / increase(|counters| counters.commits);
        page.single(declared::RAFT_COMMIT_LATENCY, average / 1000.0);
    }
}
