//! Where a reset of a share group starts from, and how many finished records it repeats.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_security::Operation;

use super::offsets::{IsolationLevel, OffsetSpec};
use super::reset::{OffsetReset, ResetTarget};
use super::share_state::StoredProgress;
use crate::failure::{Outcome, failed};
use crate::{Cluster, TopicPartition};

/// How long the share coordinators get for the stored states. Without them, the numbers are less exact.
const STORED_STATE_TIMEOUT: Duration = Duration::from_secs(5);

/// A share group's progress in one partition.
struct Progress {
    stored: StoredProgress,
    /// Whether the start offset may precede finished records that have no unfinished one before them.
    may_trail: bool,
    /// An upper bound on the finished offsets after the start offset.
    finished_max: i64,
    end: i64,
}

impl Progress {
    /// An upper bound: the finished offsets also include markers, and the records before the group's first one.
    fn repeated_from(&self, offset: i64) -> i64 {
        let before_start = (self.stored.start - offset).max(0);
        let Some(finished) = &self.stored.finished else {
            return before_start.saturating_add(self.finished_max.min(self.end - offset).max(0));
        };
        let later = finished.iter().map(|range| (range.end - range.start.max(offset)).max(0));
        later.fold(before_start, i64::saturating_add)
    }
}

impl OffsetReset {
    /// Like [`Self::note`], and also says how many finished tasks the reset repeats.
    #[must_use]
    pub fn note_with(&self, repeated: Option<&i64>) -> Option<String> {
        let Some(count) = repeated.filter(|count| **count > 0) else { return self.note() };
        let text = format!("repeats up to {count} finished task(s)");
        Some(self.note().map_or_else(|| text.clone(), |note| format!("{note}; {text}")))
    }
}

impl Cluster {
    /// Returns the offset of a share group's first unfinished record in each of the `partitions`.
    ///
    /// # Errors
    /// If `to` depends on that offset in one of them, and it is not known exactly.
    pub async fn share_reset_starts(
        &mut self,
        group: &str,
        partitions: &[TopicPartition],
        to: &ResetTarget,
    ) -> Outcome<BTreeMap<TopicPartition, i64>> {
        let progress = self.share_progress(group, partitions).await?;
        let is_relative = matches!(to, ResetTarget::Current | ResetTarget::Shift(_));
        if let Some((partition, _)) = progress.iter().find(|(_, it)| it.may_trail)
            && is_relative
            && !self.has_exact_share_starts(group).await
        {
            return Err(failed(format_args!(
                "cannot reset share group {group} from its current offset in {partition}: on these brokers, that \
                 offset may trail finished tasks, which would run again, and reading the exact one needs \
                 ClusterAction on the cluster; name the new offset instead"
            )));
        }
        Ok(progress.into_iter().map(|(partition, it)| (partition, it.stored.start)).collect())
    }

    /// Counts the finished tasks that a plan repeats. Returns nothing unless `group` is a share group.
    pub async fn count_repeated_tasks(
        &mut self,
        group: &str,
        plan: &[OffsetReset],
    ) -> Outcome<BTreeMap<TopicPartition, i64>> {
        if self.describe_share_group(group).await?.is_none() {
            return Ok(BTreeMap::new());
        }
        let partitions: Vec<_> = plan.iter().map(|reset| reset.partition.clone()).collect();
        let progress = self.share_progress(group, &partitions).await?;
        let repeated = plan.iter().filter_map(|reset| {
            let repeated = progress.get(&reset.partition)?.repeated_from(reset.to);
            Some((reset.partition.clone(), repeated))
        });
        Ok(repeated.collect())
    }

    async fn share_progress(
        &mut self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Outcome<BTreeMap<TopicPartition, Progress>> {
        let mut all = self.list_share_group_offsets(group).await?;
        let reported: BTreeMap<_, _> =
            partitions.iter().filter_map(|it| all.remove_entry(it)).collect();
        let mut stored = BTreeMap::new();
        if !self.is_denied_on_cluster(Operation::ClusterAction).await? {
            let topics: BTreeSet<_> = partitions.iter().map(|it| it.topic.as_str()).collect();
            let lookup = self.stored_share_progress(group, |topic| topics.contains(topic));
            stored =
                tokio::time::timeout(STORED_STATE_TIMEOUT, lookup).await.unwrap_or(Ok(stored))?;
        }
        // These end offsets are at least those from which the coordinator has computed the lag.
        let wanted: Vec<_> = reported.keys().map(|it| (it.clone(), OffsetSpec::Latest)).collect();
        let ends = self.list_available_offsets(&wanted, IsolationLevel::default()).await?.found;
        let progress = reported.into_iter().map(|(partition, reported)| {
            let end = ends.get(&partition).copied().flatten().unwrap_or(i64::MAX);
            let summary = StoredProgress { start: reported.start, finished: None };
            let stored = stored.remove(&partition).unwrap_or(summary);
            // The lag counts the unfinished records, so the other offsets after the start are finished.
            let finished_max = (end - reported.start - reported.lag.unwrap_or(0)).max(0);
            let may_trail = stored.finished.is_none() && finished_max > 0;
            (partition, Progress { stored, may_trail, finished_max, end })
        });
        Ok(progress.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_repeats_what_is_finished_from_its_offset_on() {
        let repeated = |finished, offset| {
            let stored = StoredProgress { start: 10, finished };
            let progress = Progress { stored, may_trail: false, finished_max: 7, end: 20 };
            progress.repeated_from(offset)
        };
        let exact = [4, 10, 13, 20].map(|offset| repeated(Some(vec![11..15, 16..19]), offset));
        assert_eq!(exact, [13, 7, 5, 0]);
        let bounds = [4, 18, 20].map(|offset| repeated(None, offset));
        assert_eq!(bounds, [13, 2, 0]);
    }
}
