//! Measures whether new replicas get closer to their leaders, and explains why not.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::survey::{Status, log_dirs, target};
use crate::client::admin::log_dirs::logs_in;
use crate::client::advice::OTTLA;
use crate::client::{Cluster, TopicPartition};
use crate::failure::Outcome;
use crate::io::output::show_bytes;
use crate::shared::messages::list;

/// The sizes of the new replicas of some ongoing reassignments, at one time.
#[derive(Debug, Default)]
pub(super) struct Sample {
    pub(super) remaining_bytes: u64,
    /// A fault that keeps a reassignment from completing, regardless of the rate.
    fault: Option<String>,
}

/// The progress of one batch.
#[derive(Debug)]
pub(super) struct Progress {
    /// The fewest remaining bytes so far.
    lowest: Option<u64>,
    /// When `lowest` last fell.
    improved: Instant,
}

impl Sample {
    pub(super) async fn take(
        cluster: &mut Cluster,
        status: &Status,
        partitions: &[TopicPartition],
    ) -> Outcome<Self> {
        let moves = partitions.iter().filter_map(|name| {
            Some((name, status.ongoing.get(name)?, status.partitions.get(name)?))
        });
        let hosts = moves
            .clone()
            .flat_map(|(_, ongoing, part)| ongoing.adding.iter().copied().chain([part.leader_id]));
        let mut sizes = BTreeMap::new();
        for id in hosts.collect::<BTreeSet<_>>() {
            let response = log_dirs(cluster, id, Some(partitions)).await?.unwrap_or_default();
            let logs = response.results.iter().flat_map(logs_in);
            for (name, log) in logs.filter(|(_, log)| !log.is_future_key) {
                sizes.insert((id, name), u64::try_from(log.partition_size).unwrap_or(0));
            }
        }
        let mut sample = Self::default();
        for (name, ongoing, part) in moves {
            let size = |id: i32| sizes.get(&(id, name.clone())).copied();
            for copied in ongoing.adding.iter().map(|id| size(*id).unwrap_or(0)) {
                sample.remaining_bytes += size(part.leader_id).unwrap_or(0).saturating_sub(copied);
            }
            let mut lagging = target(ongoing);
            lagging.retain(|id| !part.isr_nodes.contains(id));
            let without_log = ongoing.adding.iter().find(|id| size(**id).is_none());
            let dead = lagging.iter().find(|id| !status.running.contains(id));
            let has_copied = !ongoing.adding.iter().any(|id| lagging.contains(id));
            let waits_for_dead = has_copied || without_log == dead;
            let fault = if part.leader_id < 0 {
                format!("{name} has no leader")
            } else if waits_for_dead && let Some(id) = dead {
                format!("{name} waits for broker {id}, which is down")
            } else if let Some(id) = without_log {
                format!("broker {id} reports {name} in no online log directory")
            } else if has_copied {
                format!("{name} waits for {} to join the ISR", list(&lagging))
            } else {
                continue;
            };
            sample.fault.get_or_insert(fault);
        }
        Ok(sample)
    }
}

impl Progress {
    pub(super) fn new() -> Self {
        Self { lowest: None, improved: Instant::now() }
    }

    /// Notes a sample, and returns for how long the remaining bytes have not reached a new low.
    pub(super) fn observe(&mut self, sample: &Sample, now: Instant) -> Duration {
        // A leader that did not respond counts as empty, which must not set a low that no later sample beats.
        let remaining = sample.remaining_bytes;
        if remaining > 0 && self.lowest.is_none_or(|lowest| remaining < lowest) {
            self.lowest = Some(remaining);
            self.improved = now;
        }
        now.saturating_duration_since(self.improved)
    }

    /// Whether the new replicas fall further behind, although nothing but the rate holds them back.
    pub(super) fn is_outpaced(&self, sample: &Sample) -> bool {
        sample.fault.is_none() && self.lowest.is_some_and(|lowest| sample.remaining_bytes > lowest)
    }

    /// The reason for a stall and its remedy. `rate` is this run's throttle, if it applies.
    pub(super) fn explain(&self, sample: &Sample, rate: Option<i64>) -> String {
        let left = show_bytes(sample.remaining_bytes);
        match (&sample.fault, rate) {
            (Some(fault), _) => format!("{fault}; run `{OTTLA} cluster health` for details"),
            (None, Some(rate)) if self.is_outpaced(sample) => format!(
                "{left} remain, and producers write faster than the throttle of {rate} bytes/s lets \
                 the new replicas copy; use a higher --rate"
            ),
            (None, Some(rate)) => format!(
                "{left} remain, and nothing was copied at a throttle of {rate} bytes/s; use a higher \
                 --rate or --stall-timeout, or check the brokers' disks and logs"
            ),
            (None, None) => format!("{left} remain; check the replication throttles and the disks"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copying_slower_than_the_producers_is_a_stall() {
        let (mut progress, start) = (Progress::new(), Instant::now());
        let mut observe = |seconds, remaining_bytes| {
            let sample = Sample { remaining_bytes, fault: None };
            let stalled = progress.observe(&sample, start + Duration::from_secs(seconds));
            (stalled.as_secs(), progress.explain(&sample, Some(10)).contains("producers write"))
        };
        assert_eq!(observe(2, 900), (0, false));
        assert_eq!(observe(4, 0), (2, false));
        assert_eq!(observe(6, 800), (0, false));
        assert_eq!(observe(8, 800), (2, false));
        assert_eq!(observe(60, 5000), (54, true));
    }
}
