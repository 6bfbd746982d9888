//! Writes the commit or abort markers of a transaction, and reports the results to its shard.
//!
//! A shard emits `TxnAction::WriteMarkers` once its decision is committed. Each marker is appended to its
//! partition; a marker for `__consumer_offsets` is also applied to the group shard. The result is reported
//! when the high watermark passes the marker, at once or in [`CoordinatorJob::FinishMarkers`]. The shard
//! retries failures.
//!
//! A marker for another log directory than the shard's is appended by a job of that directory. Otherwise a pause of that
//! disk would stop all transactions of the shard.
//!
//! Kafka's counterpart is `TransactionMarkerChannelManager`.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use ottla_coordinator::{
    MarkerOutcome, MarkerResults, Markers, MarkersId, TopicPartition, TransactionCoordinatorShard,
    TransactionOperation,
};
use ottla_locks::Mutex;
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_replication::partition::{PAUSE_PATIENCE, Partition, PartitionError};
use ottla_runtime::wait::{Waiter, Wake};
use ottla_runtime::{LogLimit, Scheduler};
use ottla_storage::{TxnEnd, TxnMarker};

use crate::coordinator::group::OFFSETS_TOPIC;
use crate::coordinator::outbox::Target;
use crate::coordinator::{CoordinatorJob, Coordinators, transaction_rpc};
use crate::observability::health::quoted;

/// The first `transaction.version` in which a marker bumps the producer epoch (KIP-890).
const EPOCH_BUMP_VERSION: i16 = 2;

/// The markers that are appended locally but not yet committed.
///
/// Bounded by the partitions of the open transactions that this broker coordinates.
#[derive(Default)]
pub(super) struct UncommittedMarkers {
    state: Arc<Mutex<Waiting>>,
    failures: LogLimit,
}

/// The uncommitted markers. Each has its own waiter, so a commit polls only the markers of its partition.
#[derive(Default)]
struct Waiting {
    by_number: BTreeMap<u64, Arc<UncommittedMarker>>,
    next_number: u64,
    /// The markers whose waiters have fired. The first one submits a [`CoordinatorJob::FinishMarkers`].
    woken: Vec<Arc<UncommittedMarker>>,
}

/// A marker in the log of a partition that this broker leads.
pub(crate) struct AppendedMarker {
    partition: Arc<Partition>,
    /// The leader epoch of the append; in a later epoch the offset may hold another record.
    epoch: LeaderEpoch,
    end: Offset,
}

impl AppendedMarker {
    /// Returns the result of the write, or `None` if it is pending. The next commit, a leader change or the loss of
    /// min ISR then wakes `waiter`.
    pub(crate) fn poll(&self, waiter: &Arc<Waiter>) -> Option<ErrorCode> {
        // Register first, so that a commit during the check is not missed.
        self.partition.on_commit(waiter);
        match self.partition.offsets_if_led_since(self.epoch) {
            Ok(offsets) if offsets.high_watermark >= self.end => Some(ErrorCode::None),
            Ok(_) => {
                let is_stuck = self.partition.check_in_sync().is_err();
                is_stuck.then_some(ErrorCode::NotEnoughReplicasAfterAppend)
            }
            Err(error) => Some(ErrorCode::from(&error)),
        }
    }
}

pub(crate) struct UncommittedMarker {
    number: u64,
    appended: AppendedMarker,
    origin: MarkerOrigin,
}

/// The work of [`CoordinatorJob::Marker`].
pub(crate) enum MarkerStep {
    Write(MarkerWrite),
    Poll(Arc<UncommittedMarker>),
}

/// A marker that has yet to be appended to a local partition.
pub(crate) struct MarkerWrite {
    marker: TxnMarker,
    bumped: bool,
    origin: MarkerOrigin,
}

enum WriteProgress {
    Done(MarkerOutcome),
    /// The caller must poll the marker.
    Uncommitted(Arc<UncommittedMarker>),
}

/// Identifies a marker when its result is reported to the transaction shard.
#[derive(Clone)]
struct MarkerOrigin {
    shard: i32,
    id: MarkersId,
    transactional_id: bytestring::ByteString,
    topic_partition: TopicPartition,
}

/// Queues a marker for [`CoordinatorJob::FinishMarkers`] when its partition changes.
struct MarkerWake {
    runtime: Arc<dyn Scheduler<CoordinatorJob>>,
    /// Weak, because the marker's partition holds this waiter.
    waiting: Weak<Mutex<Waiting>>,
    number: u64,
}

impl Wake for MarkerWake {
    fn wake(&self) {
        let Some(waiting) = self.waiting.upgrade() else { return };
        let mut waiting = waiting.lock();
        let Some(marker) = waiting.by_number.get(&self.number).cloned() else { return };
        waiting.woken.push(marker);
        if waiting.woken.len() == 1 {
            drop(waiting);
            self.runtime.submit(CoordinatorJob::FinishMarkers);
        }
    }
}

impl Waiting {
    fn add(&mut self, appended: AppendedMarker, origin: MarkerOrigin) -> Arc<UncommittedMarker> {
        self.next_number += 1;
        let marker = Arc::new(UncommittedMarker { number: self.next_number, appended, origin });
        self.by_number.insert(marker.number, Arc::clone(&marker));
        marker
    }
}

impl Coordinators {
    /// Counts the transactional ids that this broker coordinates, by transaction state.
    #[must_use]
    pub(crate) fn transactional_ids(&self) -> BTreeMap<&'static str, usize> {
        let mut all = BTreeMap::new();
        let is_paused = |partition: &Partition| {
            partition.is_paused(|path| self.runtime.disk_stall(path), PAUSE_PATIENCE)
        };
        let shards =
            self.transactions.inspect_unless(is_paused, TransactionCoordinatorShard::ids_by_state);
        for (state, count) in shards.into_iter().flatten() {
            *all.entry(state).or_default() += count;
        }
        all
    }

    /// Appends a transaction's markers to the partitions led here, and sends the rest to the remote leaders.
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
        let mut remote = Vec::new();
        // Use the shards' image: the metadata cache may still have an older one when a shard loads. There a
        // new topic would look deleted, and its marker would be skipped.
        let image = self.transactions.image();
        let shard_directory = self.transactions.directory_id(shard);
        for topic_partition in &markers.partitions {
            let target = Target::find(&image, topic_partition.clone());
            if let Some(target) = target.filter(|target| target.leader != self.cache.node_id()) {
                remote.push(target);
                continue;
            }
            let outcome = match self.marker_target(&image, topic_partition) {
                Ok(None) => MarkerOutcome::Deleted,
                Err(error) => MarkerOutcome::Failed(error),
                Ok(Some(partition)) => {
                    let origin = MarkerOrigin {
                        shard,
                        id: markers.id,
                        transactional_id: markers.transactional_id.clone(),
                        topic_partition: topic_partition.clone(),
                    };
                    let write = MarkerWrite { marker, bumped, origin };
                    if shard_directory != Some(partition.directory().id) {
                        self.submit_marker_step(partition, MarkerStep::Write(write));
                        continue;
                    }
                    match self.write_marker(&partition, &write) {
                        WriteProgress::Done(outcome) => outcome,
                        WriteProgress::Uncommitted(marker) => {
                            uncommitted.push(marker);
                            continue;
                        }
                    }
                }
            };
            results.push((topic_partition.clone(), outcome));
        }
        if !results.is_empty() {
            let (id, transactional_id) = (markers.id, markers.transactional_id.clone());
            self.report_markers(shard, MarkerResults { id, transactional_id, results });
        }
        uncommitted.iter().for_each(|marker| self.poll_marker(marker));
        if !remote.is_empty() {
            transaction_rpc::send_markers(self, shard, markers, remote);
        }
    }

    fn write_marker(&self, partition: &Arc<Partition>, write: &MarkerWrite) -> WriteProgress {
        match self.append_marker(partition, &write.marker, write.bumped) {
            Ok(None) => WriteProgress::Done(MarkerOutcome::Written),
            Err(error) => WriteProgress::Done(MarkerOutcome::Failed(ErrorCode::from(&error))),
            Ok(Some(appended)) => {
                let marker = self.markers.state.lock().add(appended, write.origin.clone());
                WriteProgress::Uncommitted(marker)
            }
        }
    }

    fn submit_marker_step(&self, partition: Arc<Partition>, step: MarkerStep) {
        self.runtime.submit(CoordinatorJob::Marker(partition, Box::new(step)));
    }

    /// Runs [`CoordinatorJob::Marker`].
    pub(crate) fn run_marker_step(&self, partition: &Arc<Partition>, step: MarkerStep) {
        match step {
            MarkerStep::Poll(marker) => self.poll_marker(&marker),
            MarkerStep::Write(write) => match self.write_marker(partition, &write) {
                WriteProgress::Done(outcome) => self.report_marker(write.origin, outcome),
                WriteProgress::Uncommitted(marker) => self.poll_marker(&marker),
            },
        }
    }

    /// Returns the local partition for a marker; `None` if the partition was deleted.
    fn marker_target(
        &self,
        image: &Image,
        topic_partition: &TopicPartition,
    ) -> Result<Option<Arc<Partition>>, ErrorCode> {
        let Some(topic) = image.topic(&topic_partition.topic) else { return Ok(None) };
        match self.partitions.find(topic, topic_partition.partition) {
            Ok(partition) => Ok(Some(partition)),
            Err(ErrorCode::UnknownTopicOrPartition) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Appends a marker to a local partition, and applies it to the group shard for `__consumer_offsets`.
    /// Returns `None` if the marker is already committed, or is not needed.
    pub(crate) fn append_marker(
        &self,
        partition: &Arc<Partition>,
        marker: &TxnMarker,
        bumped: bool,
    ) -> Result<Option<AppendedMarker>, PartitionError> {
        let now = self.runtime.now();
        // A mirror topic has no transaction to end, and the coordinator would retry an error forever. Only the
        // leader may say so: a follower can have transactional records before it learns of the promotion.
        if partition.mirror_idle(now.monotonic).is_some() {
            return Ok(None);
        }
        partition.check_in_sync()?;
        let outcome = if partition.name.topic == OFFSETS_TOPIC {
            self.groups.append_marker(
                &*self.runtime,
                partition.name.index.0,
                marker,
                bumped,
                now,
            )?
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

    /// Reports the results of the local markers that have been committed or have failed.
    pub(crate) fn finish_markers(&self) {
        let woken = std::mem::take(&mut self.markers.state.lock().woken);
        for marker in woken {
            let partition = &marker.appended.partition;
            if partition.may_be_paused(|path| self.runtime.disk_stall(path)) {
                self.submit_marker_step(Arc::clone(partition), MarkerStep::Poll(marker));
            } else {
                self.poll_marker(&marker);
            }
        }
    }

    /// Reports a marker's result, or else makes the next change of its partition wake it.
    fn poll_marker(&self, marker: &UncommittedMarker) {
        let waiter = Waiter::new(Arc::new(MarkerWake {
            runtime: Arc::clone(&self.runtime),
            waiting: Arc::downgrade(&self.markers.state),
            number: marker.number,
        }));
        let outcome = match marker.appended.poll(&waiter) {
            Some(ErrorCode::None) => MarkerOutcome::Written,
            Some(error) => MarkerOutcome::Failed(error),
            None => return,
        };
        waiter.spend();
        // If the waiter fired during this poll, a job polls the marker too. Only one of them reports it.
        if self.markers.state.lock().by_number.remove(&marker.number).is_none() {
            return;
        }
        self.report_marker(marker.origin.clone(), outcome);
    }

    fn report_marker(&self, origin: MarkerOrigin, outcome: MarkerOutcome) {
        let MarkerOrigin { shard, id, transactional_id, topic_partition } = origin;
        let results = vec![(topic_partition, outcome)];
        self.report_markers(shard, MarkerResults { id, transactional_id, results });
    }

    /// Passes the results of markers to their shard, which retries the failed ones.
    pub(super) fn report_markers(&self, shard: i32, results: MarkerResults) {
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
        // The response is not needed: if the shard has moved, the new coordinator rewrites the markers.
        drop(self.transactions.submit_internal(
            self,
            shard,
            TransactionOperation::MarkerResults(results),
        ));
    }
}

/// Whether markers of this `transaction.version` bump the producer epoch.
pub(crate) const fn is_bumped(transaction_version: i16) -> bool {
    transaction_version >= EPOCH_BUMP_VERSION
}
