//! Tells whether the leader's metadata continues this node's, where offsets and epochs cannot.
//!
//! A new quorum with the same cluster id repeats the old one's offsets and epochs, and an offline recovery skips
//! past them. So the leader compares the checksum of a follower's last batch, and a follower examines a snapshot
//! before it replaces its log.

use ottla_metadata::{Image, RecoveryHistory};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::messages::FetchRequest;
use ottla_protocol::private_tags::{LastBatch, PrivateField};
use ottla_protocol::records::{BatchHeader, batches};
use ottla_raft::FetchValidation;
use ottla_storage::Log;

use super::{LogFetch, LogFound, LogRead, MetadataQuorum, QuorumError, State};

impl MetadataQuorum {
    /// Returns the response to a fetcher whose log belongs to another history. If its last batch differs from
    /// this leader's of the same offset and epoch, the logs diverge from the start.
    pub(crate) fn check_history(
        &self,
        request: &FetchRequest,
        fetch: &LogFetch,
    ) -> Option<LogRead> {
        let state = self.state.lock();
        state.raft.check_leader(fetch.leader_epoch).ok()?;
        let (epoch, end) = if LastBatch::is_in(&request.unknown_tagged_fields) {
            let LastBatch { crc } = LastBatch::read(&request.unknown_tagged_fields)?;
            let own = batch_before(&state.log, fetch.offset)?;
            let is_other_batch = own.partition_leader_epoch == fetch.last_epoch && own.crc != crc;
            if !is_other_batch {
                return None;
            }
            (LeaderEpoch(0), Offset::ZERO)
        } else if fetch.offset < state.log.log_start_offset() {
            // Kafka and earlier releases examine no snapshot, and would delete the topics that it lacks.
            let history = RecoveryHistory::read(state.controller.speculative());
            let missed =
                history.recoveries.iter().find(|recovery| fetch.offset < recovery.start)?;
            let (kept_epoch, kept_end) = missed.source;
            let has_discarded_records = fetch.last_epoch > kept_epoch || fetch.offset > kept_end;
            if !has_discarded_records {
                return None;
            }
            (kept_epoch, kept_end)
        } else {
            return None;
        };
        Some(LogRead {
            high_watermark: Offset::NONE,
            log_start: state.log.log_start_offset(),
            found: Ok(LogFound::Elsewhere(FetchValidation::Diverging(epoch, end))),
        })
    }

    /// Returns the checksum of the local log's batch that contains `offset`.
    pub(crate) fn batch_checksum(&self, offset: Offset) -> Option<u32> {
        batch_before(&self.state.lock().log, offset.plus(1)).map(|batch| batch.crc)
    }

    /// Checks that the leader's `snapshot` may replace this node's metadata. Otherwise records a divergence.
    pub(super) fn check_snapshot(&self, snapshot: &Image) -> Result<(), QuorumError> {
        let state = self.state.lock();
        let end = self.divergence.committed_end(state.committed_end());
        let epoch =
            state.log.epoch_at(end.plus(-1)).unwrap_or(state.controller.image().provenance().epoch);
        let own = state.controller.speculative();
        let cause = missed_recovery(own, epoch, end, snapshot).or_else(|| {
            let cause = "the active controller's snapshot has none of this node's topics and lacks its broker \
                         registration, so it belongs to a new quorum with the same cluster ID";
            let node = self.cache.node_id();
            is_unrelated(own, end, snapshot, node).then(|| cause.to_owned())
        });
        drop(state);
        cause.map_or(Ok(()), |cause| Err(self.divergence.record(&cause)))
    }
}

impl State {
    /// Returns the checksum for a fetch at `offset`, unless the leader accepted the previous fetch.
    pub(super) fn last_batch_field(&mut self, offset: Offset) -> Option<LastBatch> {
        if std::mem::take(&mut self.was_fetch_accepted) {
            return None;
        }
        Some(LastBatch { crc: batch_before(&self.log, offset)?.crc })
    }
}

/// Reads the header of the batch that contains the record before `end`.
fn batch_before(log: &Log, end: Offset) -> Option<BatchHeader> {
    let bytes = log.read(end.plus(-1), 1, log.log_end_offset(), true).ok()?.read().ok()?;
    let batch = batches(&bytes).next()?.ok()?;
    batch.verify_crc().is_ok().then(|| *batch.header())
}

/// Describes a recovery in `snapshot` that excludes a node whose committed log ends at `epoch` and `end`.
fn missed_recovery(
    own: &Image,
    epoch: LeaderEpoch,
    end: Offset,
    snapshot: &Image,
) -> Option<String> {
    // An image without features is empty, so the node has no history to contradict.
    own.features().next()?;
    let applied = RecoveryHistory::read(own).latest_id();
    let history = RecoveryHistory::read(snapshot);
    let latest = history.latest_id()?;
    if let Some(id) = applied
        && history.recoveries.iter().all(|recovery| recovery.id != id)
    {
        return Some(format!(
            "this node applied recovery plan {id:016x}, but the active controller plan {latest:016x}"
        ));
    }
    let missed =
        history.recoveries.iter().rev().take_while(|recovery| Some(recovery.id) != applied);
    for recovery in missed {
        if !recovery.continues {
            return Some(format!("this node did not apply recovery plan {:016x}", recovery.id));
        }
        let (kept_epoch, kept_end) = recovery.source;
        if epoch > kept_epoch || end > kept_end {
            return Some(format!(
                "`ottla storage standalone` kept the metadata up to offset {kept_end} in epoch {kept_epoch}, \
                 but this node saw offset {end} committed in epoch {epoch}"
            ));
        }
    }
    None
}

/// Whether `snapshot` lacks all topics of `own` and this node's broker registration, or on a controller-only node
/// all registrations. Only registrations below the committed `end` count.
fn is_unrelated(own: &Image, end: Offset, snapshot: &Image, node: BrokerId) -> bool {
    let is_relevant = |id| id == node || own.broker(node).is_none();
    let mut brokers =
        own.brokers().filter(|broker| broker.epoch < end.0 && is_relevant(broker.id)).peekable();
    own.topic_count() > 0
        && brokers.peek().is_some()
        && brokers.all(|broker| snapshot.broker(broker.id).is_none())
        && own.topics().all(|topic| snapshot.topic_by_id(topic.id).is_none())
}
