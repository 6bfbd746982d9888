//! Looks up the start of each leader's partitions independently, so that a silent leader delays no other.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use super::ReadOptions;
use super::positions::{Bounds, Plan, Start};
use super::subscription::Resolved;
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome};

/// How long the other partitions, and the heartbeats, wait for a lookup.
const WAIT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Lookups<'a>(Vec<Lookup<'a>>);

struct Lookup<'a> {
    leaders: BTreeMap<TopicPartition, i32>,
    started_at: Instant,
    work: Pin<Box<dyn Future<Output = Outcome<Bounds>> + 'a>>,
}

impl<'a> Lookups<'a> {
    /// Starts the lookups for partitions, each with its committed or written offset.
    pub(super) fn start(
        &mut self,
        reading: &'a ReadOptions,
        resolved: &Resolved,
        cluster: &Cluster,
        partitions: impl Iterator<Item = (TopicPartition, Option<i64>)>,
    ) -> Outcome {
        // Whether a number is a plausible offset depends on all partitions.
        let is_joint = matches!(reading.start, Start::Offset(_) | Start::OffsetOrTime(_));
        let leader =
            |partition: &TopicPartition| resolved.leaders.get(partition).copied().unwrap_or(-1);
        let mut plans: BTreeMap<Option<i32>, Plan> = BTreeMap::new();
        for (partition, offset) in partitions {
            let plan = plans.entry((!is_joint).then(|| leader(&partition))).or_default();
            plan.add(reading, resolved, partition, offset)?;
        }
        self.0.extend(plans.into_values().map(|plan| Lookup {
            leaders: plan.partitions().map(|it| (it.clone(), leader(it))).collect(),
            started_at: Instant::now(),
            work: Box::pin(plan.look_up(reading, cluster.fork())),
        }));
        Ok(())
    }

    pub(super) fn contains(&self, partition: &TopicPartition) -> bool {
        self.0.iter().any(|lookup| lookup.leaders.contains_key(partition))
    }

    /// Cancels each lookup unless `keeps` holds for all its partitions and their leaders.
    pub(super) fn retain(&mut self, keeps: impl Fn(&TopicPartition, i32) -> bool) {
        self.0.retain(|lookup| {
            lookup.leaders.iter().all(|(partition, leader)| keeps(partition, *leader))
        });
    }

    /// Returns a partition of the oldest lookup, and its age.
    pub(super) fn oldest(&self) -> Option<(&TopicPartition, Duration)> {
        let lookup = self.0.first()?;
        Some((lookup.leaders.keys().next()?, lookup.started_at.elapsed()))
    }

    /// Returns the offsets that arrive within a short time, and the first failure.
    pub(super) async fn collect(&mut self) -> (Bounds, Option<Failure>) {
        let (mut found, mut failure) = (Bounds::default(), None);
        let all = poll_fn(|cx| {
            self.0.retain_mut(|lookup| {
                match lookup.work.as_mut().poll(cx) {
                    Poll::Pending => return true,
                    Poll::Ready(Ok(bounds)) => {
                        found.starts.extend(bounds.starts);
                        found.ends.extend(bounds.ends);
                        found.hidden.extend(bounds.hidden);
                    }
                    Poll::Ready(Err(new)) => _ = failure.get_or_insert(new),
                }
                false
            });
            if self.0.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        });
        let _ = tokio::time::timeout(WAIT, all).await;
        (found, failure)
    }
}
