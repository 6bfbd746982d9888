//! Lowers a follower's log start offset to its leader's, once remote storage holds the records in between.
//!
//! Without tiering each replica applies retention on its own, so a follower may start above its leader when
//! tiering is enabled. Kafka's followers keep that offset, and delete the leader's earlier segments once they
//! are elected.

use std::sync::Arc;

use ottla_replication::PartitionKey;
use ottla_replication::partition::Partition;
use ottla_storage::{EpochCache, RemoteState};

use super::RemoteLogManager;
use crate::{Lineage, RemoteLog, RemoteSegment};

impl RemoteLogManager {
    /// Downloads the missing leader epochs if the follower starts above its leader.
    pub(super) fn follow_log_start(
        &self,
        key: PartitionKey,
        partition: &Partition,
        remote: &RemoteLog,
    ) {
        let starts_above_leader = partition.lower_leader_log_start().is_some();
        if !starts_above_leader {
            return;
        }
        let Ok(lineage) = partition.with_replica(|log, _| Lineage::of(log)) else { return };
        let lineage = with_predecessor(lineage);
        // A segment that shares a record with this log was copied by a leader with the same history.
        let shared =
            remote.finished_from(lineage.log_start).filter(|s| lineage.shared_end(s).is_some());
        let Some(segment) = shared.last().cloned() else { return };
        if !self.try_begin_lowering(key) {
            return;
        }
        let source = Arc::clone(&segment);
        let then = self.callback(move |this, state: Result<RemoteState, String>| {
            let lower = move |this: &Self| {
                this.end_lowering(key);
                match state {
                    Ok(state) => this.lower_log_start(key, &segment, &state.epochs),
                    Err(cause) => tracing::debug!(
                        "failed to download the leader epochs of {segment}: {cause}"
                    ),
                }
            };
            this.deps.runtime.submit(this.replica_job("lower a log start offset", key, lower));
        });
        self.reader.download_state(source, then);
    }

    /// Returns false if the replica is unknown, or its log start offset is already being lowered.
    fn try_begin_lowering(&self, key: PartitionKey) -> bool {
        let mut replicas = self.replicas.lock();
        let Some(replica) = replicas.get_mut(&key) else { return false };
        let was_lowering = std::mem::replace(&mut replica.is_lowering, true);
        !was_lowering
    }

    fn end_lowering(&self, key: PartitionKey) {
        let mut replicas = self.replicas.lock();
        if let Some(replica) = replicas.get_mut(&key) {
            replica.is_lowering = false;
        }
    }

    fn lower_log_start(&self, key: PartitionKey, source: &RemoteSegment, earlier: &EpochCache) {
        let (Some(partition), Some(remote)) = (self.partition(key), self.loaded_log(key)) else {
            return;
        };
        let is_lowered = partition.adopt_leader_log_start(earlier, |log, log_start, epochs| {
            let current = Lineage::of(log);
            let extended =
                Lineage { epochs: epochs.entries().to_vec(), log_start, ..current.clone() };
            let mut next = log_start;
            while next < current.log_start {
                let Some(located) = remote.find(next, &extended) else { return false };
                next = located.end.plus(1);
            }
            with_predecessor(current).shared_end(source).is_some()
        });
        if is_lowered {
            tracing::info!(partition = %partition.name, "lowered the log start offset to the leader's");
        }
    }
}

/// A log that starts at the leader's active segment shares no record with any remote segment. So this extends
/// its first epoch, if that begins at the log start, by the offset below. A segment that has this epoch there
/// precedes the log, because one leader wrote both records.
fn with_predecessor(mut lineage: Lineage) -> Lineage {
    let start = lineage.log_start;
    if let Some(first) = lineage.epochs.first_mut().filter(|first| first.start_offset == start) {
        first.start_offset = start.plus(-1);
        lineage.log_start = start.plus(-1);
    }
    lineage
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{lineage, segment};

    #[test]
    fn a_segment_that_ends_just_below_the_log_is_shared_only_in_the_same_epoch() {
        let lineage = with_predecessor(lineage(&[(2, 50)], [50, 50, 60]));
        for (end, epoch, is_shared) in [(49, 2, true), (49, 1, false), (48, 2, false)] {
            let segment = segment(40, end, &[(epoch, 40)]);
            assert_eq!(lineage.shared_end(&segment).is_some(), is_shared, "{segment:?}");
        }
    }
}
