//! Waits for a batch of reassignments, and notices those that cannot complete.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::Run;
use crate::client::TopicPartition;
use crate::client::admin::reassignments::Assignment;
use crate::client::advice::kafka_tool;
use crate::failure::{Failure, Outcome};
use crate::io::output::show_bytes;
use crate::shared::messages::{list, say};
use crate::shared::reassign::job::waits_for;
use crate::shared::reassign::progress::{Progress, Sample};
use crate::shared::reassign::survey::{Status, target, topics_of};
use crate::time::show_duration;

/// Polls start at the short interval and slow down to the long one.
const PAUSE_MIN: Duration = Duration::from_millis(40);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The intervals at which a batch's progress is measured and printed.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// How long a broker's metadata may lag behind the controller.
const METADATA_LAG_MAX: Duration = Duration::from_secs(5);
/// The adaptive throttle speeds up after the producers have outpaced it for this long.
const OUTPACED_AFTER: Duration = Duration::from_secs(6);

impl Run<'_> {
    /// Waits until the partitions have reached their targets, or are no longer being reassigned to them.
    /// `is_own` is true if this run started or adopted the reassignments, and false for another client's.
    pub(super) async fn watch(&mut self, mut pending: Assignment, is_own: bool) -> Outcome {
        let mut progress = Progress::new();
        let mut pause = PAUSE_MIN;
        let mut sampled = Instant::now();
        let mut reported = Instant::now();
        let mut agreed = Instant::now();
        let mut cancelled = BTreeSet::new();
        while !pending.is_empty() {
            tokio::time::sleep(pause).await;
            pause = (pause * 5 / 4).min(PAUSE_MAX);
            self.throttles.journal.renew(self.cluster).await?;
            let status = Status::take(self.cluster, Some(&topics_of(pending.keys()))).await?;
            let count = pending.len();
            let is_overdue = agreed.elapsed() > METADATA_LAG_MAX;
            let does_metadata_agree = self.settle(&mut pending, &cancelled, &status, is_overdue);
            if does_metadata_agree {
                agreed = Instant::now();
            }
            if pending.len() < count {
                progress = Progress::new();
            }
            cancelled.extend(self.cancel_doomed(&mut pending, &status, is_own).await?);
            if pending.is_empty() || sampled.elapsed() < SAMPLE_INTERVAL {
                continue;
            }
            let names: Vec<_> = pending.keys().cloned().collect();
            let left = self.supervise(&names, &status, &mut progress, is_own).await?;
            sampled = Instant::now();
            if reported.elapsed() >= REPORT_INTERVAL {
                say(self.out, &format!("{} left to copy in this batch.", show_bytes(left)));
                reported = sampled;
            }
        }
        Ok(())
    }

    /// Drops the partitions that need no more waiting. Returns whether the controller and the broker's metadata
    /// agree on all others; with `is_overdue`, a disagreement means that another client changed the partition.
    fn settle(
        &mut self,
        pending: &mut Assignment,
        cancelled: &BTreeSet<TopicPartition>,
        status: &Status,
        is_overdue: bool,
    ) -> bool {
        let mut do_agree = true;
        pending.retain(|name, to| {
            match (status.ongoing.get(name), status.partitions.get(name)) {
                // The reassignment continues.
                (Some(ongoing), _) if target(ongoing) == *to => return true,
                // The partition has reached its target.
                (None, Some(part)) if part.replica_nodes == *to => {
                    self.completed += usize::from(!cancelled.contains(name));
                }
                // The reassignment has ended, but the broker's metadata may not show its result yet.
                (None, Some(_)) if !is_overdue => {
                    do_agree = false;
                    return true;
                }
                // Another client has reassigned or deleted the partition.
                _ => drop(self.disturbance.get_or_insert(format!("{name} changed"))),
            }
            false
        });
        do_agree
    }

    /// Cancels and returns the moves that wait for a dead broker: this run's, and others' to a drained broker.
    /// They stay pending until the metadata shows their previous replicas.
    async fn cancel_doomed(
        &mut self,
        pending: &mut Assignment,
        status: &Status,
        is_own: bool,
    ) -> Outcome<Vec<TopicPartition>> {
        let mut doomed = BTreeMap::new();
        for (name, to) in pending.iter() {
            let Some(from) = status.ongoing.get(name).map(|one| one.sources()) else { continue };
            let min_isr = self.min_isr.get(&name.topic).copied().unwrap_or(1);
            let dead = waits_for(&from, to, min_isr, |id| status.running.contains(&id));
            if let Some(id) = dead.filter(|id| is_own || self.job.drains(*id)) {
                doomed.insert(name.clone(), (id, from));
            }
        }
        if !doomed.is_empty() {
            let wanted = doomed.keys().map(|name| (name.clone(), None)).collect();
            self.alter(&wanted).await?.iter().for_each(|(name, _)| drop(doomed.remove(name)));
        }
        for (name, (id, from)) in &doomed {
            say(self.out, &format!("Cancelled the reassignment of {name}: broker {id} is down."));
            self.disturbance = Some(format!("broker {id} is down"));
            pending.insert(name.clone(), from.clone());
        }
        Ok(doomed.into_keys().collect())
    }

    /// Fails if the moves have stalled, and adapts the throttle. Returns the bytes left to copy.
    async fn supervise(
        &mut self,
        names: &[TopicPartition],
        status: &Status,
        progress: &mut Progress,
        is_own: bool,
    ) -> Outcome<u64> {
        let is_moving = true;
        self.check_wait(is_moving)?;
        let sample = Sample::take(self.cluster, status, names).await?;
        let stalled = progress.observe(&sample, Instant::now());
        if stalled > self.job.options.stall_timeout {
            let own_rate = if is_own { self.rate() } else { None };
            let why = progress.explain(&sample, own_rate);
            let hint = if is_own {
                String::new()
            } else {
                let tool = kafka_tool("kafka-reassign-partitions");
                format!(
                    ". This command did not start it; cancel it with `{tool} --cancel --reassignment-json-file PLAN`"
                )
            };
            let time = show_duration(i64::try_from(stalled.as_millis()).unwrap_or(i64::MAX));
            return Err(Failure::Failed(format!(
                "the reassignment of {} made no progress for {time}: {why}{hint}",
                list(names)
            )));
        }
        if is_own && let Some(adaptive) = &mut self.adaptive {
            if stalled >= OUTPACED_AFTER && progress.is_outpaced(&sample) {
                adaptive.speed_up();
            } else {
                adaptive.adapt(self.cluster, names).await;
            }
            self.brokers.retain(|id| status.running.contains(id));
            self.throttles.set_rate(self.cluster, &self.brokers, adaptive.rate()).await?;
        }
        Ok(sample.remaining_bytes)
    }
}
