//! Tracks the local replicas of tiered topics: their highest remote offset and, on leaders, remote retention.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_config::{REMOTE_LOG_METADATA_TOPIC, RestoreState};
use ottla_metadata::RemoteTombstone;
use ottla_metadata::names::topic_operand;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Offset};
use ottla_replication::PartitionKey;
use ottla_replication::partition::{Offsets, Partition, PartitionName};
use ottla_runtime::{LogSubject, info_if};
use ottla_storage::Log;

use super::RemoteLogManager;
use super::copy::is_copy_requested;
use super::delete::Reason;
use super::presence::Found;
use super::repair::Repairs;
use crate::retention::{self, LeaderLog, Retention, RetentionHold, RetentionPlan};
use crate::{Lineage, PartitionStatus, ProblemKind, RemoteLog, RemoteSegment, SegmentState};

/// How soon a replica is checked again while its metadata is loading.
const LOADING_RETRY_MS: i64 = 500;

const REMOTE_RETENTION: LogSubject = LogSubject::per_ten_seconds("remote retention", 50);

/// How long local retention waits after tiering was disabled and enabled again, while segments from before
/// remain. A deletion that began in between may still mark them, until its confirmation lapses and its
/// metadata write times out.
const REENABLED_HOLD_MS: i64 = 60_000;

/// A local replica of a tiered topic.
pub(super) struct Replica {
    name: PartitionName,
    leader_epoch: LeaderEpoch,
    is_leader: bool,
    /// The id of `__remote_log_metadata` when the replicas were last listed.
    metadata_topic: Option<Uuid>,
    /// Whether a check is queued, so that a hung disk does not pile them up.
    is_queued: bool,
    /// Until when local retention must not rely on remote segments; see [`REENABLED_HOLD_MS`].
    held_until: Option<Monotonic>,
    /// The topic's tombstone, which reveals a disabling that this broker has not seen.
    tombstone: Option<RemoteTombstone>,
    pub(super) repairs: Repairs,
    /// Whether the leader epochs below a follower's log start offset are being downloaded.
    pub(super) is_lowering: bool,
    pub(super) status: Option<PartitionStatus>,
}

impl RemoteLogManager {
    /// Lists the tiered replicas, subscribes to their metadata, and checks those that are new or changed leader.
    pub(super) fn refresh_replicas(&self) {
        let mut current = BTreeMap::new();
        let mut changed = Vec::new();
        let image = self.deps.cache.image();
        let all = self.deps.partitions.all();
        let tiered = all.iter().filter(|partition| partition.topic_settings().tiering().is_some());
        let metadata_topic = image.topic(REMOTE_LOG_METADATA_TOPIC).map(|topic| topic.id);
        self.evidence.lock().observe(&image, self.deps.runtime.monotonic());
        self.track_outages(&image);
        let tombstones = RemoteTombstone::all(&image);
        let hold_end = self.deps.runtime.monotonic().plus_millis(REENABLED_HOLD_MS);
        let mut disabled = std::mem::take(&mut *self.disabled.lock());
        let mut replicas = self.replicas.lock();
        for partition in tiered {
            let name = &partition.name;
            let key = PartitionKey { topic_id: name.topic_id, index: name.index };
            let Some(state) = image.partition(key.topic_id, key.index) else { continue };
            let mut replica = replicas.remove(&key).unwrap_or_else(|| Replica {
                name: name.clone(),
                leader_epoch: LeaderEpoch::NONE,
                is_leader: false,
                metadata_topic,
                is_queued: false,
                held_until: disabled.remove(&key).then_some(hold_end),
                tombstone: None,
                repairs: Repairs::default(),
                is_lowering: false,
                status: None,
            });
            let tombstone = tombstones.get(&key.topic_id).copied();
            if tombstone.is_some()
                && std::mem::replace(&mut replica.tombstone, tombstone) != tombstone
            {
                replica.held_until = Some(hold_end);
                changed.push(key);
            }
            if replica.leader_epoch != state.leader_epoch
                || replica.metadata_topic != metadata_topic
            {
                replica.metadata_topic = metadata_topic;
                replica.leader_epoch = state.leader_epoch;
                replica.is_leader = state.leader() == Some(self.deps.cache.node_id());
                changed.push(key);
            }
            current.insert(key, replica);
        }
        let mut subscribed: BTreeSet<_> = current.keys().copied().collect();
        let removed = std::mem::replace(&mut *replicas, current);
        drop(replicas);

        disabled.extend(removed.keys());
        disabled.retain(|key| self.partition(*key).is_some());
        *self.disabled.lock() = disabled;
        for (key, replica) in removed {
            self.stop_leading(key, &replica.name);
            self.resolve_repair(key);
            if replica.is_leader {
                self.orphans.lock().adopt(key);
            }
        }
        subscribed.extend(self.orphans.lock().adopted());
        subscribed.extend(self.copies.lock().partitions());
        subscribed.extend(self.deletions.lock().partitions());
        self.deps.metadata.subscribe(subscribed);
        changed.into_iter().for_each(|key| self.queue_check(key, 0));
    }

    /// Whether `retention.*` must not expire the topic's local segments yet. Older metadata may show it as untiered.
    #[must_use]
    pub fn holds_retention(&self, topic: Uuid) -> bool {
        self.retention_hold.lock().covers_uncopied(topic)
    }

    /// Suspends `retention.*` to the extent of `hold`, and resumes it elsewhere. Returns whether that is a change.
    pub(crate) fn hold_retention(&self, hold: &RetentionHold) -> bool {
        let previous = std::mem::replace(&mut *self.retention_hold.lock(), hold.clone());
        if previous != *hold {
            self.check_replicas();
        }
        previous != *hold
    }

    pub(super) fn check_replicas(&self) {
        let keys: Vec<_> = self.replicas.lock().keys().copied().collect();
        keys.into_iter().for_each(|key| self.queue_check(key, 0));
    }

    pub(super) fn queue_check(&self, key: PartitionKey, delay_ms: i64) {
        let was_queued = |replica: &mut Replica| std::mem::replace(&mut replica.is_queued, true);
        if self.replicas.lock().get_mut(&key).is_none_or(was_queued) {
            return;
        }
        let job = self.replica_job("check a tiered replica", key, move |this| this.check(key));
        match delay_ms {
            0 => self.deps.runtime.submit(job),
            _ => self.deps.runtime.submit_after(delay_ms, job),
        }
    }

    fn check(&self, key: PartitionKey) {
        if let Some(replica) = self.replicas.lock().get_mut(&key) {
            replica.is_queued = false;
        }
        let Some(partition) = self.partition(key) else { return };
        if partition.is_ahead_of_metadata() {
            // The topic's retention may be outdated too.
            return self.stop_leading(key, &partition.name);
        }
        self.expire_local_records(&partition);
        let Some(remote) = self.loaded_log(key) else {
            self.expire_append_hold(key, &partition);
            retain_local_segments(&partition);
            self.stop_leading(key, &partition.name);
            return self.queue_check(key, LOADING_RETRY_MS.min(self.task_interval_ms()));
        };
        if partition.restore_state() == Some(RestoreState::Pending) {
            // A later takeover can fence only a cluster that has an identity.
            self.identity.establish();
        }
        let may_proceed = self.repair(key, &partition, &remote);
        if !may_proceed {
            return self.stop_leading(key, &partition.name);
        }
        self.update_highest_remote(&partition, &remote);
        let must_copy_as_follower =
            || partition.with_replica(|log, _| is_copy_requested(log, &remote)).unwrap_or(false);
        match leader_log(&partition) {
            Some(leader) => self.lead(key, &partition, &leader),
            None if must_copy_as_follower() => {
                self.stop_retention(key, &partition.name);
                self.request_copy(key);
            }
            None => {
                self.stop_leading(key, &partition.name);
                self.follow_log_start(key, &partition, &remote);
            }
        }
    }

    /// Applies the total retention to a leader's local segments, so that a failing copy does not fill the disks.
    fn expire_local_records(&self, partition: &Arc<Partition>) {
        if self.retention_hold.lock().covers_local(partition.name.topic_id) {
            return;
        }
        let epoch = partition.leader_epoch();
        let now = self.deps.runtime.now();
        let found = partition.with_log(Some(epoch), |log, offsets| {
            if partition.has_deferred_changes() {
                return None;
            }
            let start = log.retained_start(offsets.high_watermark, now).ok()?;
            (start > offsets.log_start).then(|| (Lineage::of(log), start))
        });
        if let Ok(Some((lineage, start))) = found {
            let Retention { ms, bytes } = Retention::of(&partition.topic_settings());
            let reason = format!("they exceed retention.ms={ms} or retention.bytes={bytes}");
            self.advance_log_start(partition, &lineage, start, &reason);
        }
    }

    /// Tells the log which of its segments local retention may delete.
    pub(super) fn update_highest_remote(&self, partition: &Arc<Partition>, remote: &RemoteLog) {
        let key = PartitionKey { topic_id: partition.name.topic_id, index: partition.name.index };
        let remote = if self.is_held(key, remote) { &RemoteLog::default() } else { remote };
        let found = self.presence.lock().found(key);
        let now = self.deps.runtime.now();
        let updated = partition.update_log(|log, offsets| {
            let before = log.highest_remote_offset().unwrap_or(Offset::NONE);
            let lineage = Lineage::of(log);
            let found_end = remote.first_uncopied_among(&lineage, |it| found.contains_key(&it.id));
            let highest = last_below(found_end, &lineage);
            log.set_highest_remote_offset(highest);
            // Local retention reports a segment that cannot be read.
            let expired_end =
                log.locally_expired_end(offsets.high_watermark, now).unwrap_or(Offset::ZERO);
            let recently_found_end = remote
                .first_uncopied_among(&lineage, |it| found.get(&it.id) == Some(&Found::Recently));
            let has_advanced =
                log.limit_local_retention(recently_found_end.min(expired_end)) || highest > before;
            // An expired segment must have been found recently. For the others, any earlier check is enough.
            let verified_end =
                if recently_found_end < expired_end { recently_found_end } else { found_end };
            Ok(log.is_tiered().then_some((has_advanced, lineage, verified_end, expired_end)))
        });
        let Ok(Some((has_advanced, lineage, verified_end, expired_end))) = updated else { return };
        self.check_presence(key, remote, &lineage, verified_end, expired_end);
        if has_advanced {
            self.deps.logs.request_retention(partition);
        }
    }

    /// Whether a deletion from before tiering was enabled again may still remove segments of `remote`. That must
    /// be the snapshot that the caller relies on: a newer one would end the hold for segments that are now deleted.
    fn is_held(&self, key: PartitionKey, remote: &RemoteLog) -> bool {
        let Some(until) = self.replicas.lock().get(&key).map(|replica| replica.held_until) else {
            // The replica is not listed yet, so it may have been enabled a moment ago.
            return true;
        };
        let Some(until) = until else { return false };
        // An unfinished copy counts too, because its confirmation may overtake the deletion.
        let has_segments = remote.segments().any(|s| s.state != SegmentState::DeleteStarted);
        if self.deps.runtime.monotonic() < until && has_segments {
            return true;
        }
        if let Some(replica) = self.replicas.lock().get_mut(&key) {
            replica.held_until = None;
        }
        false
    }

    /// Applies remote retention, updates the status and starts copying.
    fn lead(&self, key: PartitionKey, partition: &Arc<Partition>, leader: &LeaderLog) {
        // Read the metadata after the log, so that it has every segment that local retention has relied on.
        let Some(listed) = self.loaded_log(key) else { return };
        let remote = self.presence.lock().without_missing(key, listed.clone());
        let now = self.deps.runtime.now();
        let mut is_held = self.retention_hold.lock().covers_remote(key.topic_id);
        if is_held && !self.retention_hold.lock().covers_local(key.topic_id) {
            // A local segment can only expire together with all older records.
            let expired = partition
                .with_replica(|log, _| log.has_expired_segment(leader.high_watermark, now));
            is_held = !expired.unwrap_or(false);
        }
        is_held |= partition.has_deferred_changes();
        let limits =
            if is_held { Retention::UNLIMITED } else { Retention::of(&partition.topic_settings()) };
        let expiry_time = self.deps.cache.clock().expiry_time(now);
        let mut plan = retention::plan(&remote, leader, limits, expiry_time);
        let found = self.presence.lock().found(key);
        let planned_count = plan.obsolete.len();
        plan.keep_unreplaced(&listed, &leader.lineage, |it| found.contains_key(&it.id));
        if plan.obsolete.len() < planned_count {
            tracing::debug!(partition = %partition.name, "keeping a replaced copy until its replacement is found in the store");
        }
        let status = self.status_of(&partition.name, &remote, leader, &plan, now.monotonic);
        if status.copy_lag_segments > 0 {
            self.request_copy(key);
        } else {
            self.cancel_copy(key, &partition.name);
        }
        if let Some(replica) = self.replicas.lock().get_mut(&key) {
            replica.status = Some(status);
            replica.repairs.is_lineage_whole &= plan.gap.is_none();
        }
        self.report_gap(&partition.name, plan.gap);
        self.scrub.track(key, listed, leader.lineage.clone());
        self.report_discarded(&partition.name, &remote, leader);
        let reason = match plan.exceeded {
            Some((setting, limit)) => &format!("they exceed {setting}={limit}"),
            None => "an earlier leader deleted their remote segments",
        };
        if self.advance_log_start(partition, &leader.lineage, plan.log_start, reason) {
            self.request_deletion(key, plan.obsolete, Reason::Retention);
        }
    }

    /// Returns false if the log has followed another leader since the snapshot `lineage` was taken.
    fn advance_log_start(
        &self,
        partition: &Arc<Partition>,
        lineage: &Lineage,
        to: Offset,
        reason: &str,
    ) -> bool {
        if to <= lineage.log_start {
            return true;
        }
        let advanced = partition.update_log(|log, _| {
            let is_same = log.is_tiered()
                && log.latest_epoch() == lineage.epochs.last().map(|entry| entry.epoch)
                && log.log_end_offset() >= lineage.log_end;
            if is_same {
                log.increase_log_start_offset(to);
            }
            Ok(is_same)
        });
        let has_advanced = advanced.unwrap_or(false);
        if has_advanced {
            let now = self.deps.runtime.monotonic();
            info_if!(
                self.deps.cache.log_limits().allows(REMOTE_RETENTION, partition.name.topic_id, now),
                partition = %partition.name,
                "deleted offsets {} to {}: {reason}; the log start offset is {to}",
                lineage.log_start,
                to.0 - 1
            );
            self.deps.logs.request_retention(partition);
        }
        has_advanced
    }

    fn report_gap(&self, name: &PartitionName, gap: Option<(Offset, Offset)>) {
        let problems = &self.deps.problems;
        let subject = name.to_string();
        let Some((first, last)) = gap else {
            return problems.resolve(ProblemKind::Metadata, &subject);
        };
        problems.report(ProblemKind::Metadata, &subject, || {
            format!(
                "consumers cannot read offsets {first} to {last} of {name}: they are not on the local disk, \
                 and __remote_log_metadata names no segment for them. Run `ottla remote restore {}`, or \
                 give the records up by deleting those below offset {}",
                topic_operand(&name.topic), last.plus(1))
        });
    }

    /// Reports the segments with committed records that the leader has replaced or lacks.
    fn report_discarded(&self, name: &PartitionName, remote: &RemoteLog, leader: &LeaderLog) {
        let lineage = &leader.lineage;
        let mut retained = remote.finished_from(leader.released_end);
        let discarded = retained
            .find(|it| it.last_epoch() < leader.leader_epoch && lineage.shared_end(it).is_none());
        let Some(segment) = discarded else {
            return self.discarded.resolve(ProblemKind::Object, &name.to_string());
        };
        self.discarded.report(ProblemKind::Object, &name.to_string(), || format!(
"remote {segment} holds records that the leader lacks, after an unclean election or the \
                 loss of local files. Such segments stay until retention passes them; see \
                 `ottla remote strays`"));
    }

    fn stop_leading(&self, key: PartitionKey, name: &PartitionName) {
        self.stop_retention(key, name);
        self.cancel_copy(key, name);
    }

    fn stop_retention(&self, key: PartitionKey, name: &PartitionName) {
        if let Some(replica) = self.replicas.lock().get_mut(&key) {
            replica.status = None;
        }
        self.cancel_retention(key);
        self.scrub.untrack(key);
        self.discarded.resolve(ProblemKind::Object, &name.to_string());
        self.report_gap(name, None);
    }

    fn status_of(
        &self,
        name: &PartitionName,
        remote: &RemoteLog,
        leader: &LeaderLog,
        plan: &RetentionPlan,
        started: Monotonic,
    ) -> PartitionStatus {
        let lineage = &leader.lineage;
        let uncopied = remote.first_uncopied(lineage);
        let lagging = leader.local.iter().filter(|local| local.is_sealed && local.next > uncopied);
        let size = |segment: &Arc<RemoteSegment>| u64::from(segment.size_bytes);
        PartitionStatus {
            name: name.clone(),
            local_start: lineage.local_start,
            highest_remote: last_below(uncopied, lineage),
            local_bytes: leader.local.iter().map(|local| u64::from(local.size_bytes)).sum(),
            remote_bytes: remote.finished_from(Offset::ZERO).map(size).sum(),
            remote_segments: remote.len() as u64,
            copy_lag_bytes: lagging.clone().map(|local| u64::from(local.size_bytes)).sum(),
            copy_lag_segments: lagging.count() as u64,
            delete_lag_bytes: plan.obsolete.iter().map(size).sum(),
            delete_lag_segments: plan.obsolete.len() as u64,
            total_bytes: plan.total_bytes,
            computed_in: self.deps.runtime.monotonic().since(started),
        }
    }
}

/// Stops local retention from relying on metadata that may be lost.
fn retain_local_segments(partition: &Partition) {
    let has_copies = partition
        .with_replica(|log, _| log.highest_remote_offset() >= Some(log.local_log_start_offset()));
    if has_copies.unwrap_or(false) {
        // An offline or removed replica deletes nothing.
        let _ = partition.update_log(|log, _| {
            log.set_highest_remote_offset(last_below(
                log.local_log_start_offset(),
                &Lineage::of(log),
            ));
            Ok(())
        });
    }
}

/// Takes a snapshot of a tiered log that this broker leads.
fn leader_log(partition: &Partition) -> Option<LeaderLog> {
    let leader_epoch = partition.leader_epoch();
    let snapshot = |log: &Log, offsets: Offsets| {
        log.is_tiered().then(|| LeaderLog {
            lineage: Lineage::of(log),
            leader_epoch,
            high_watermark: offsets.high_watermark,
            released_end: log.released_end(),
            local: log.segment_summaries().collect(),
        })
    };
    partition.with_log(Some(leader_epoch), snapshot).ok().flatten()
}

/// Returns the last retained offset below `end`, or -1 if there is none.
fn last_below(end: Offset, lineage: &Lineage) -> Offset {
    if end > lineage.log_start { end.plus(-1) } else { Offset::NONE }
}
