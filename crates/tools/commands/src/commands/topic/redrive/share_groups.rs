//! Asks a share group's state whether a topic is still the one in which a record failed.
//!
//! That state belongs to a topic id, so the group has no progress in a recreated topic until it consumes it. The check
//! misses a recreated topic that the group has consumed past the offset. It objects wrongly after a reset of the group,
//! and the user then has to pass `--trust-offsets`.

use std::collections::BTreeMap;

use super::letter::Origin;
use crate::client::admin::offsets::OffsetSpec;
use crate::client::admin::share_offsets::SharePartitionState;
use crate::client::{Cluster, TopicPartition};
use crate::failure::Outcome;

type States = BTreeMap<TopicPartition, Outcome<SharePartitionState>>;

/// The most groups that one run looks up. Anyone who writes dead letters chooses their names.
const GROUPS_MAX: usize = 100;

/// The progress of the groups that dead letters name, after this run has fixed its end offsets.
#[derive(Default)]
pub(super) struct ShareGroups {
    /// `None` if the group does not exist, or the user may not describe it.
    states: BTreeMap<String, Option<States>>,
    /// The offset from which a group has finished nothing, if there is evidence for one.
    unfinished_starts: BTreeMap<(String, TopicPartition), Option<i64>>,
}

impl ShareGroups {
    /// Returns why the record that `origin` names cannot be the one that its group failed to process.
    pub(super) async fn objection(
        &mut self,
        origin: &Origin,
        cluster: &mut Cluster,
    ) -> Option<String> {
        let group = origin.group.as_ref()?;
        let (partition, offset) = origin.position()?;
        let key = (group.clone(), partition);
        if !self.unfinished_starts.contains_key(&key) {
            let start = self.unfinished_start(group, &key.1, cluster).await;
            self.unfinished_starts.insert(key.clone(), start);
        }
        let start = (*self.unfinished_starts.get(&key)?)?;
        (offset >= start).then(|| {
            format!(
                "share group {group:?} has not finished the record at {}, so the topic may have been recreated; if the \
                 group's offsets were reset instead, pass --trust-offsets",
                origin.place()
            )
        })
    }

    /// Returns the offset from which the group has finished no record: 0 if it has no progress in the partition, and
    /// `None` without evidence.
    async fn unfinished_start(
        &mut self,
        group: &str,
        partition: &TopicPartition,
        cluster: &mut Cluster,
    ) -> Option<i64> {
        if !self.states.contains_key(group) && self.states.len() < GROUPS_MAX {
            self.states.insert(group.to_owned(), describe(group, cluster).await);
        }
        let Some(state) = self.states.get(group)?.as_ref()?.get(partition) else { return Some(0) };
        let state = *state.as_ref().ok()?;
        let Some(start) = state.start else { return Some(0) };
        let partitions = std::slice::from_ref(partition);
        let ends = cluster.list_offsets_at(partitions, OffsetSpec::Latest).await.ok()?;
        // A shorter lag means that the group has finished some later records.
        (state.lag? >= ends.get(partition)? - start).then_some(start)
    }
}

async fn describe(group: &str, cluster: &mut Cluster) -> Option<States> {
    cluster.describe_any_group(group).await.ok().filter(|found| found.kind == "share")?;
    cluster.describe_share_partitions(group).await.ok()
}
