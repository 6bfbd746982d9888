//! The last hour of throughput and consumer lag.
//!
//! Each broker's `Sampler` writes one sample per interval into the broker's own [`History`], a ring of fixed
//! size. A console fetches the rings only on request, and [`merge`] adds them up. Nothing is stored on disk.

mod merge;

use std::collections::VecDeque;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub(crate) use merge::merge;

use crate::admin_api::Rates;

/// The length of an interval. Intervals end at multiples of it on the wall clock, so that nodes agree on them.
pub(crate) const INTERVAL_MS: i64 = 10_000;

/// The number of intervals in a ring: one hour.
const SAMPLES_MAX: usize = 360;

/// One broker's samples of the last hour.
#[derive(Debug, Default)]
pub struct History(Mutex<VecDeque<Sample>>);

/// A broker's history, as it travels between nodes.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HistoryReport {
    /// The broker's wall clock, from which a console corrects clock skew.
    now: i64,
    samples: Vec<Sample>,
}

/// A broker's measurements for one interval.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Sample {
    /// The end of the interval, in intervals since the Unix epoch.
    pub(crate) slot: i64,
    pub(crate) rates: Rates,
    /// The number of brokers that were unfenced at the start or at the end of the interval.
    pub(crate) brokers: u32,
    /// Whether this broker is one of `brokers`.
    pub(crate) is_counted: bool,
    /// Whether a group coordinator of this broker was not active, so that its groups were in no report.
    pub(crate) is_loading: bool,
    /// The lag of all groups in the cluster; `None` if this broker did not measure it, or not completely.
    pub(crate) lag: Option<i64>,
}

impl History {
    pub(crate) fn report(&self, now: i64) -> HistoryReport {
        HistoryReport { now, samples: self.0.lock().iter().copied().collect() }
    }

    /// Appends a sample, or replaces the one of its interval. If the clock went back, drops later samples.
    pub(crate) fn record(&self, sample: Sample) {
        let mut samples = self.0.lock();
        while samples.back().is_some_and(|last| last.slot >= sample.slot) {
            samples.pop_back();
        }
        if samples.len() >= SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(sample);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ring_keeps_one_hour_in_order() {
        let history = History::default();
        let slots = || history.report(0).samples.iter().map(|s| s.slot).collect::<Vec<_>>();
        (0..1000).for_each(|slot| history.record(Sample { slot, ..Sample::default() }));
        assert_eq!(slots(), (640..1000).collect::<Vec<_>>());
        history.record(Sample { slot: 642, ..Sample::default() });
        assert_eq!(slots(), [640, 641, 642], "after the clock went back");
    }
}
