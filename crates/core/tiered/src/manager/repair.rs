//! Repairs a replica that contradicts the remote log metadata, before it copies or deletes anything.
//!
//! - Segments that `__remote_log_metadata` has lost are written again from this broker's earlier state.
//! - Lost leader epochs, and a log start offset that rose without a reason, are restored from the segments.
//! - An empty leader continues after the last remote segment.
//!
//! Until the repair, a lost lineage counts as epoch 0, which keeps the log start offset. A log that opens above
//! its checkpointed start keeps that offset in `ottla-remote-start`, and deletes nothing above it. A new follower
//! receives it in the ListOffsets response, and stores it before it adopts the log start offset. Checkpoints and
//! the catalog hold that offset, never the raised one.

use std::sync::Arc;

use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_metadata::RemoteTombstone;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Offset, Timestamp};
use ottla_replication::PartitionKey;
use ottla_replication::partition::Partition;
use ottla_storage::{Log, RemoteState};

use super::RemoteLogManager;
use crate::{
    Lineage, MetadataEvent, ProblemKind, RemoteLog, RemoteSegment, SegmentState, lineage_repair,
    retention,
};

/// The most segments whose metadata one partition writes at once.
const SEGMENTS_PER_STEP: usize = 1000;

/// The state of one replica's repairs.
#[derive(Default)]
pub(super) struct Repairs {
    /// Whether a write or a download is in flight.
    is_running: bool,
    /// Whether the lineage had no gap when it was last checked. The check takes time linear in the segments.
    pub(super) is_lineage_whole: bool,
    /// Since when the replica has led without its remote log metadata.
    pub(super) unloaded_since: Option<Monotonic>,
}

impl RemoteLogManager {
    /// Starts the next repair. Returns whether the replica needs none that its other work must wait for.
    pub(super) fn repair(
        &self,
        key: PartitionKey,
        partition: &Partition,
        remote: &RemoteLog,
    ) -> bool {
        let repairs = self.with_repairs(key, |repairs| {
            repairs.unloaded_since = None;
            (repairs.is_running, repairs.is_lineage_whole)
        });
        let Some((is_running, is_whole)) = repairs else { return false };
        if is_running {
            return false;
        }
        let Ok((lineage, remembered, is_assumed)) = partition.with_replica(|log, _| {
            (Lineage::of(log), log.remembered_remote_start(), log.has_assumed_epochs())
        }) else {
            return true;
        };
        let retained_start = lineage.log_start.min(remembered.unwrap_or(lineage.log_start));
        let is_rewriting = self.rewrite_lost_metadata(key, remote, retained_start);
        if is_rewriting {
            return false;
        }
        let lacks_epochs = remembered.is_some() || lineage.lacks_first_epochs();
        if lacks_epochs || !is_whole {
            let has_gap = retention::has_gap(remote, &lineage);
            self.with_repairs(key, |it| it.is_lineage_whole = !has_gap);
            if (lacks_epochs || has_gap || is_assumed)
                && repair_lineage(
                    partition,
                    &self.without_released(key, remote, lineage.log_start),
                    &lineage,
                    remembered,
                )
            {
                return false;
            }
        }
        let must_wait = self.resume_empty_leader(key, partition, remote);
        !must_wait
    }

    pub(super) fn with_repairs<T>(
        &self,
        key: PartitionKey,
        use_them: impl FnOnce(&mut Repairs) -> T,
    ) -> Option<T> {
        self.replicas.lock().get_mut(&key).map(|replica| use_them(&mut replica.repairs))
    }

    /// Returns when the topic's tiering was last disabled, which released the segments up to then.
    fn disabled_at(&self, key: PartitionKey) -> Timestamp {
        match self.evidence.lock().tombstone(key.topic_id) {
            Some(RemoteTombstone::Disabled(at)) => at,
            _ => Timestamp(i64::MIN),
        }
    }

    /// Removes the released segments below `log_start`.
    fn without_released(
        &self,
        key: PartitionKey,
        remote: &RemoteLog,
        log_start: Offset,
    ) -> RemoteLog {
        let mut kept = remote.clone();
        let disabled_at = self.disabled_at(key);
        let below = remote.segments().take_while(|segment| segment.end < log_start);
        below
            .filter(|segment| segment.event_time <= disabled_at)
            .for_each(|segment| kept.remove(segment.id));
        kept
    }

    /// Returns whether it has started a write.
    fn rewrite_lost_metadata(
        &self,
        key: PartitionKey,
        remote: &RemoteLog,
        log_start: Offset,
    ) -> bool {
        let Some(lost) = self.deps.metadata.lost.get(key) else { return false };
        let disabled_at = self.disabled_at(key);
        let is_lost = |segment: &&Arc<RemoteSegment>| {
            segment.event_time > disabled_at
                && remote
                    .get(segment.id)
                    .is_none_or(|known| known.state == SegmentState::CopyStarted)
        };
        let retained = lost.finished_from(log_start.max(remote.deleted_through().plus(1)));
        let segments: Vec<_> = retained.filter(is_lost).take(SEGMENTS_PER_STEP).collect();
        let Some(first) = segments.first() else {
            self.deps.metadata.lost.remove(key, &lost);
            return false;
        };
        tracing::warn!(
            "{REMOTE_LOG_METADATA_TOPIC} has lost {first} and {} more; writing them again",
            segments.len() - 1
        );
        let events = segments.iter().flat_map(|segment| {
            [
                MetadataEvent::Add(RemoteSegment {
                    state: SegmentState::CopyStarted,
                    ..RemoteSegment::clone(segment)
                }),
                MetadataEvent::Update(segment.update(
                    SegmentState::CopyFinished,
                    segment.broker,
                    segment.event_time,
                )),
            ]
        });
        self.with_repairs(key, |it| it.is_running = true);
        self.deps.metadata.write(
            events.collect(),
            self.callback(move |this, result| this.end_repair(key, result)),
        );
        true
    }

    /// Returns whether the log is empty and must wait.
    fn resume_empty_leader(
        &self,
        key: PartitionKey,
        partition: &Partition,
        remote: &RemoteLog,
    ) -> bool {
        let epoch = partition.leader_epoch();
        let inspected = partition
            .with_log(Some(epoch), |log, _| log.is_tiered_and_blank().then(|| log.log_end_offset()))
            .ok();
        let is_online_leader = inspected.is_some();
        let blank_log_end = inspected.flatten();
        let head = blank_log_end.and_then(|log_end| head(remote, log_end));
        let Some(head) = head else {
            self.resolve_repair(key);
            if is_online_leader {
                partition.hold_first_append(false);
            }
            // A crash or an election may have come between an installation and its markers.
            if is_online_leader
                && partition.restore_state().is_some()
                && let Err(error) = partition.abort_open_transactions(self.deps.runtime.now())
            {
                tracing::warn!(partition = %partition.name, "failed to abort the open transactions: {error}; retrying");
            }
            return false;
        };
        partition.hold_first_append(true);
        if head.last_epoch() > epoch {
            self.deps.problems.report(ProblemKind::Metadata, &subject(key), || {
                format!(
                    "{} accepts no records: its leader epoch is {epoch}, but remote {head} has \
                     epoch {}. If this lasts, the cluster metadata is outdated; stop all nodes \
                     and run `ottla storage recover`",
                    partition.name,
                    head.last_epoch()
                )
            });
            return true;
        }
        self.with_repairs(key, |it| it.is_running = true);
        let name = partition.name.clone();
        let then = self.callback(move |this, state: Result<RemoteState, String>| {
            let install = move |this: &Self| {
                let result = state.and_then(|state| this.install(key, epoch, state));
                this.end_repair(
                    key,
                    result.map_err(|cause| {
                        format!(
                            "{name} has no local records, and accepts none until it \
                             continues after its remote segments: {cause}"
                        )
                    }),
                );
            };
            this.deps.runtime.submit(this.replica_job(
                "continue after the remote segments",
                key,
                install,
            ));
        });
        self.reader.download_state(Arc::clone(head), then);
        true
    }

    fn install(
        &self,
        key: PartitionKey,
        epoch: LeaderEpoch,
        state: RemoteState,
    ) -> Result<(), String> {
        let Some(partition) = self.partition(key).filter(|it| it.leader_epoch() == epoch) else {
            return Ok(());
        };
        let next = state.next_offset;
        let log_start =
            state.epochs.entries().first().map_or(Offset::ZERO, |first| first.start_offset);
        let resumed = partition.resume_from_remote(
            RemoteState { log_start, ..state },
            epoch,
            self.deps.runtime.now(),
        );
        if resumed.map_err(|error| error.to_string())? {
            tracing::warn!(partition = %partition.name, "the log was empty and now continues at offset {next}, after its remote segments; any later records are lost");
        }
        Ok(())
    }

    /// After a failure, the next round tries again.
    fn end_repair(&self, key: PartitionKey, result: Result<(), String>) {
        let is_listed = self.with_repairs(key, |it| *it = Repairs::default()).is_some();
        match result {
            Err(cause) if is_listed => {
                self.deps.problems.report(ProblemKind::Metadata, &subject(key), || cause)
            }
            _ => self.queue_check(key, 0),
        }
    }

    pub(super) fn resolve_repair(&self, key: PartitionKey) {
        self.deps.problems.resolve(ProblemKind::Metadata, &subject(key));
    }
}

/// Returns whether the log needed a change. The next round checks it again, and only then clears the remembered
/// start offset.
fn repair_lineage(
    partition: &Partition,
    remote: &RemoteLog,
    lineage: &Lineage,
    remembered: Option<Offset>,
) -> bool {
    let start = remembered.map_or(lineage.log_start, |start| start.min(lineage.log_start));
    let rebuilt = lineage_repair::rebuild(lineage, remote, start);
    let is_needed = rebuilt.is_some();
    let has_segments_below_start = remote
        .finished_from(start)
        .next()
        .is_some_and(|it| it.start.max(start) < lineage.log_start);
    // A truncation or a rebuild may have changed the log since `lineage` was taken.
    let has_start_changed = |log: &Log| {
        log.log_start_offset() != lineage.log_start || log.remembered_remote_start() != remembered
    };
    let still_has_lineage = |log: &Log| {
        log.is_tiered() && log.epochs() == lineage.epochs && log.log_end_offset() >= lineage.log_end
    };
    let updated = partition.update_log(|log, _| {
        if has_start_changed(log) {
            return Ok(());
        }
        match rebuilt {
            Some(epochs) if still_has_lineage(log) => {
                tracing::warn!(
                    partition = %partition.name,
                    "the local files lacked the leader epochs of remote records; restoring them"
                );
                log.replace_lineage(epochs)
            }
            None if remembered.is_some() && !has_segments_below_start => log.clear_remote_start(),
            None if remembered.is_some() => {
                log.mark_start_unrepairable();
                Ok(())
            }
            _ => Ok(()),
        }
    });
    if let Err(error) = updated {
        tracing::warn!(partition = %partition.name, "failed to store the leader epochs: {error}; retrying");
    }
    is_needed
}

/// Returns the last segment of the latest branch, if it holds `log_end` or later offsets.
fn head(remote: &RemoteLog, log_end: Offset) -> Option<&Arc<RemoteSegment>> {
    let head = remote
        .finished_from(Offset::ZERO)
        .max_by_key(|segment| (segment.last_epoch(), segment.end, segment.event_time))?;
    (head.end >= log_end).then_some(head)
}

fn subject(key: PartitionKey) -> String {
    format!("repair of {}-{}", key.topic_id, key.index)
}
