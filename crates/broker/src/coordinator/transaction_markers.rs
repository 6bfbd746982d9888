//! Writes the markers of a decided transaction to its partitions, and reports the results to its shard.
//!
//! A decision that is committed comes out of a shard as [`TxnAction::WriteMarkers`]. Each marker is
//! appended to its partition; one of `__consumer_offsets` is applied to the group shard, too. What
//! became of a marker goes back into the shard: at once, or, where the high watermark waits for an
//! fsync, when it has passed the marker ([`CoordinatorJob::FinishMarkers`]). The shard tries failed ones again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_coordinator::{
    MarkerOutcome, MarkerResults, Markers, MarkersId, TopicPartition, TransactionShard, TxnCommand,
};
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_replication::partition::{Partition, PartitionError};
use ottla_runtime::wait::{Waiter, Wake};
use ottla_runtime::{LogLimit, Scheduler};
use ottla_storage::{TxnEnd, TxnMarker};
use parking_lot::Mutex;

use super::Coordinators;
use crate::coordinator::group::OFFSETS_TOPIC;
use crate::coordinator::outbox::Target;
use crate::coordinator::runtime::{Submission, own_context};
use crate::coordinator::{CoordinatorJob, transaction_rpc};
use crate::observability::health::quoted;

/// From this `transaction.version` on markers have a later epoch than the records before them.
const BUMPED_FROM: i16 = 2;

/// Markers that were appended and are not committed yet.
///
/// Bounded by the transactions that the shards of this broker have open, and their partitions.
#[derive(Default)]
pub(crate) struct UncommittedMarkers {
    waiting: Mutex<Vec<UncommittedMarker>>,
    /// The job that looks at them is submitted: one look is for all that were woken before it.
    submitted: Arc<AtomicBool>,
    failures: LogLimit,
}

/// A marker in the log of a partition that this broker leads.
pub(crate) struct AppendedMarker {
    partition: Arc<Partition>,
    /// In a later epoch the offset may hold another record.
    epoch: LeaderEpoch,
    end: Offset,
}

impl AppendedMarker {
    /// The result of the write, once it is known. Until then `waiter` is woken by the next commit.
    pub(crate) fn poll(&self, waiter: &Arc<Waiter>) -> Option<ErrorCode> {
        // Register first: the marker may be committed in between.
        self.partition.on_commit(waiter);
        match self.partition.offsets(Some(self.epoch)) {
            Ok(offsets) if offsets.high_watermark >= self.end => Some(ErrorCode::None),
            Ok(_) => {
                let is_stuck = self.partition.check_in_sync().is_err();
                is_stuck.then_some(ErrorCode::NotEnoughReplicasAfterAppend)
            }
            // Kafka's coordinator does not expect FENCED_LEADER_EPOCH.
            Err(PartitionError::FencedLeaderEpoch { .. }) => Some(ErrorCode::NotLeaderOrFollower),
            Err(error) => Some(ErrorCode::from(&error)),
        }
    }
}

struct UncommittedMarker {
    appended: AppendedMarker,
    waiter: Arc<Waiter>,
    report: Report,
}

/// Whom to tell about a marker.
#[derive(Clone)]
struct Report {
    shard: i32,
    id: MarkersId,
    transactional_id: bytestring::ByteString,
    of: TopicPartition,
}

/// Has the uncommitted markers looked at again.
struct FinishMarkers {
    env: Arc<dyn Scheduler<CoordinatorJob>>,
    submitted: Arc<AtomicBool>,
}

impl Wake for FinishMarkers {
    fn wake(&self) {
        if !self.submitted.swap(true, Ordering::AcqRel) {
            self.env.submit(CoordinatorJob::FinishMarkers);
        }
    }
}

impl Coordinators {
    /// How many transactional ids this broker coordinates, by the name of their state.
    #[must_use]
    pub(crate) fn transactional_ids(&self) -> BTreeMap<&'static str, usize> {
        let mut all = BTreeMap::new();
        for shard in self.transactions.look(TransactionShard::ids_by_state) {
            for (state, count) in shard {
                *all.entry(state).or_default() += count;
            }
        }
        all
    }

    /// Appends the markers of a transaction, or has their leaders append them.
    pub(super) fn write_markers(&self, shard: i32, markers: Markers) {
        let marker = TxnMarker {
            producer_id: markers.producer_id,
            epoch: markers.producer_epoch,
            end: if markers.commit { TxnEnd::Commit } else { TxnEnd::Abort },
            coordinator_epoch: markers.coordinator_epoch().0,
            timestamp: self.runtime.now().wall,
        };
        let bumped = is_bumped(markers.transaction_version);
        let mut results = Vec::with_capacity(markers.partitions.len());
        let mut uncommitted = Vec::new();
        let mut elsewhere = Vec::new();
        // A shard may load before handlers see the image that moved it here. In an older image a new topic would
        // look deleted, and its marker would be skipped.
        let image = self.transactions.image();
        for of in &markers.partitions {
            let target = Target::find(&image, of.clone());
            if let Some(target) = target.filter(|target| target.leader != self.cache.node_id()) {
                elsewhere.push(target);
                continue;
            }
            let partition = match self.marker_target(&image, of) {
                Ok(Some(partition)) => partition,
                Ok(None) => {
                    results.push((of.clone(), MarkerOutcome::Deleted));
                    continue;
                }
                Err(error) => {
                    results.push((of.clone(), MarkerOutcome::Failed(error)));
                    continue;
                }
            };
            match self.append_marker(&partition, &marker, bumped) {
                Ok(None) => results.push((of.clone(), MarkerOutcome::Written)),
                Ok(Some(appended)) => uncommitted.push(UncommittedMarker {
                    appended,
                    waiter: self.marker_waiter(),
                    report: Report {
                        shard,
                        id: markers.id,
                        transactional_id: markers.transactional_id.clone(),
                        of: of.clone(),
                    },
                }),
                Err(error) => {
                    results.push((of.clone(), MarkerOutcome::Failed(ErrorCode::from(&error))));
                }
            }
        }
        if !results.is_empty() {
            let (id, transactional_id) = (markers.id, markers.transactional_id.clone());
            self.report_markers(shard, MarkerResults { id, transactional_id, results });
        }
        if !uncommitted.is_empty() {
            self.markers.waiting.lock().extend(uncommitted);
            self.finish_markers();
        }
        if !elsewhere.is_empty() {
            transaction_rpc::send_markers(self, shard, markers, elsewhere);
        }
    }

    /// Where a marker goes; `None` if the partition does not exist any more.
    fn marker_target(
        &self,
        image: &Image,
        of: &TopicPartition,
    ) -> Result<Option<Arc<Partition>>, ErrorCode> {
        let Some(topic) = image.topic(&of.topic) else { return Ok(None) };
        match self.partitions.find(topic, of.partition) {
            Ok(partition) => Ok(Some(partition)),
            Err(ErrorCode::UnknownTopicOrPartition) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Appends a marker to a partition of this broker, and applies it where it changes a group. Returns `None`
    /// if it is committed already.
    ///
    /// # Errors
    /// As [`Partition::check_in_sync`] and [`Partition::append_marker`].
    pub(crate) fn append_marker(
        &self,
        partition: &Arc<Partition>,
        marker: &TxnMarker,
        bumped: bool,
    ) -> Result<Option<AppendedMarker>, PartitionError> {
        partition.check_in_sync()?;
        let now = self.runtime.now();
        let outcome = if partition.name.topic == OFFSETS_TOPIC {
            self.groups.append_marker(partition.name.index.0, marker, bumped, now)?
        } else {
            partition.append_marker(marker, bumped, now)?
        };
        if outcome.flush {
            self.runtime.submit(CoordinatorJob::Flush(Arc::clone(partition)));
        }
        Ok((!outcome.committed).then(|| AppendedMarker {
            partition: Arc::clone(partition),
            epoch: outcome.epoch,
            end: outcome.appended.last_offset.plus(1),
        }))
    }

    /// Reports the markers that are committed by now, or that never will be here.
    pub(crate) fn finish_markers(&self) {
        self.markers.submitted.store(false, Ordering::Release);
        // A wake for a marker that is being looked at here finds it nowhere: look again.
        while self.look_at_markers() {}
    }

    /// Looks at every uncommitted marker once. Whether one of those that are left was woken meanwhile.
    fn look_at_markers(&self) -> bool {
        let waiting = std::mem::take(&mut *self.markers.waiting.lock());
        let mut left = Vec::new();
        for mut marker in waiting {
            if marker.waiter.has_fired() {
                marker.waiter = self.marker_waiter();
            }
            let outcome = match marker.appended.poll(&marker.waiter) {
                Some(ErrorCode::None) => MarkerOutcome::Written,
                Some(error) => MarkerOutcome::Failed(error),
                None => {
                    left.push(marker);
                    continue;
                }
            };
            marker.waiter.spend();
            let Report { shard, id, transactional_id, of } = marker.report;
            let results = vec![(of, outcome)];
            self.report_markers(shard, MarkerResults { id, transactional_id, results });
        }
        let mut waiting = self.markers.waiting.lock();
        waiting.extend(left);
        waiting.iter().any(|marker| marker.waiter.has_fired())
    }

    /// Passes the results of markers to their shard, which retries the failed ones.
    pub(crate) fn report_markers(&self, shard: i32, results: MarkerResults) {
        for (TopicPartition { topic, partition }, outcome) in &results.results {
            if let MarkerOutcome::Failed(error) = outcome
                && self.markers.failures.allows("transaction markers", self.runtime.monotonic())
            {
                tracing::info!(
                    "broker {} failed to write the marker of transactional id {} to {topic}-{partition}; \
                     retrying at the current leader: {error}",
                    self.cache.node_id(),
                    quoted(&results.transactional_id)
                );
            }
        }
        let submission = Submission {
            command: TxnCommand::MarkerResults(results),
            context: own_context(&*self.runtime),
            guard: None,
        };
        // Nobody waits for the answer. A shard that is gone has a successor that writes them again.
        drop(self.transactions.submit_as(self, shard, submission));
    }

    fn marker_waiter(&self) -> Arc<Waiter> {
        let submitted = Arc::clone(&self.markers.submitted);
        Waiter::new(Arc::new(FinishMarkers { env: Arc::clone(&self.runtime), submitted }))
    }
}

/// Whether markers of this `transaction.version` have a later epoch than the records before them.
pub(crate) const fn is_bumped(transaction_version: i16) -> bool {
    transaction_version >= BUMPED_FROM
}
