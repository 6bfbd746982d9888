//! Chooses a replica's log directory, opens or creates its log, and marks leftover logs as stray.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytestring::ByteString;
use ottla_config::{REMOTE_LOG_METADATA_TOPIC, TopicSettings};
use ottla_metadata::placement::UNASSIGNED_DIRECTORY;
use ottla_metadata::{Image, PartitionImage, TopicImage};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Now, Offset, PartitionIndex};
use ottla_replication::partition::{
    Directory, Partition, PartitionId, PartitionName, is_directory_id,
};
use ottla_storage::dirs::{self, PartitionMetadata};
use ottla_storage::{Log, LogSettings, OpenLog, RecoveryReport, StorageError, checkpoint};

use super::claims::{CLAIM_TIMEOUT, log_name};
use super::damage::{Inspection, track_shortened};
use super::postponed::OpenFailure;
use super::recovery::RecoveryState;
use super::repair::request_repair;
use super::truncated_records::candidate::track_candidate;
use super::{LogJob, LogManager};
use crate::observability::health::NodeCause;

/// How long a log may stay unopened before it is a health issue. A recreated topic's log often waits briefly.
const REPORT_AFTER_MS: i64 = 10_000;

/// A local replica whose log is not open.
#[derive(Clone, Copy)]
pub(crate) struct NewReplica<'a> {
    pub(crate) topic: &'a TopicImage,
    pub(crate) index: PartitionIndex,
    pub(crate) state: &'a PartitionImage,
    /// The directory whose job opens the log as a deferred change. The replica then begins suspended.
    pub(crate) job_directory: Option<Uuid>,
}

impl LogManager {
    /// Logs an error for a new replica of a tiered topic on a broker without tiered storage, and postpones it
    /// instead of creating its log.
    pub(crate) fn skip_tiered(&self, topic: &TopicImage, index: PartitionIndex) {
        const REASON: &str = "the topic has remote.storage.enable=true and tiered storage is not \
                              enabled on this broker; set ottla.remote.storage.url and restart it, \
                              or reassign the replica";
        let since = self.ctx.runtime.now().monotonic;
        let failure = OpenFailure { since, reason: REASON.to_owned(), unreadable: None };
        if self.ctx.postponed.record((topic.id, index), failure) {
            tracing::error!("failed to create the replica {}-{index}: {REASON}", topic.name);
        }
    }

    /// Raises a health issue for each log that stays unopened, unless a disk's issue explains that.
    pub(crate) fn report_unopened(&self, now: Now) {
        let health = &self.ctx.health;
        let image = self.ctx.cache.image();
        let is_explained =
            health.has(NodeCause::DirectoryOffline) || health.has(NodeCause::DiskFull);
        let failures = self.ctx.postponed.partitions.lock().clone();
        let lasting = failures.into_iter().filter(|(id, failure)| {
            !is_explained
                && self.ctx.is_serving()
                && now.monotonic >= failure.since.plus_millis(REPORT_AFTER_MS)
                && self.lacks_log(&image, *id)
        });
        let messages = lasting.filter_map(|((id, index), failure)| {
            let name = format!("{}-{index}", image.topic_by_id(id)?.name);
            let message = format!("the replica of {name} is unavailable: {}", failure.reason);
            Some((name, message))
        });
        health.replace_all(NodeCause::UnopenedLog, messages.collect(), now);
    }

    /// Whether a partition has a replica on this broker, but no open log.
    fn lacks_log(&self, image: &Image, (id, index): PartitionId) -> bool {
        let state = image.partition(id, index);
        state.is_some_and(|state| state.replicas.contains(&self.ctx.cache.node_id()))
            && self.ctx.partitions.get(id, index.0).is_none()
    }

    /// Whether any local replica has no open log.
    pub(crate) fn has_postponed(&self) -> bool {
        !self.ctx.postponed.is_empty()
    }

    /// Lets the next failure schedule another [`LogJob::OpenPartitions`]; call it when that job starts.
    pub(crate) fn begin_retry(&self) {
        self.ctx.postponed.scheduled.store(false, Ordering::Release);
    }

    /// Calls `reopen` for each topic with a postponed replica, and returns the ids of those topics.
    pub(crate) fn retry_postponed(
        &self,
        image: &Image,
        reopen: impl FnMut(&TopicImage),
    ) -> BTreeSet<Uuid> {
        let postponed = &self.ctx.postponed.partitions;
        let ids: BTreeSet<Uuid> = postponed.lock().keys().map(|(id, _)| *id).collect();
        ids.iter().filter_map(|id| image.topic_by_id(*id)).for_each(reopen);
        postponed.lock().retain(|id, _| self.lacks_log(image, *id));
        ids
    }

    fn postpone(&self, topic: &TopicImage, index: PartitionIndex, error: &OpenError) {
        let unreadable = match error {
            OpenError::Storage(StorageError::Unreadable(page)) => Some(page.clone()),
            _ => None,
        };
        let since = self.ctx.runtime.now().monotonic;
        let failure = OpenFailure { since, reason: error.to_string(), unreadable };
        if self.ctx.postponed.record((topic.id, index), failure)
            && !matches!(error, OpenError::Starting)
        {
            tracing::warn!("failed to open {}-{index}: {error}; retrying later", topic.name);
        }
        self.schedule_retry();
    }

    /// Schedules [`LogJob::OpenPartitions`] if any replica is postponed.
    pub(crate) fn schedule_retry(&self) {
        if self.has_postponed() && !self.ctx.postponed.scheduled.swap(true, Ordering::AcqRel) {
            self.ctx.runtime.retry(LogJob::OpenPartitions);
        }
    }

    /// Submits [`LogJob::OpenPartitions`] without a backoff.
    pub(crate) fn retry_now(&self) {
        self.ctx.runtime.submit(LogJob::OpenPartitions);
    }

    /// Opens or creates a partition's log. On a full disk, the open is retried later. Other errors take the
    /// directory offline; a log that did not exist yet is then created in another directory.
    pub(crate) fn open_partition(&self, new: NewReplica<'_>, config: &Arc<TopicSettings>) {
        let NewReplica { topic, index, state: partition, .. } = new;
        // Another directory may hold an older copy of a missing log.
        if self.ctx.recovery.iter().any(|recovery| recovery.lacks_log(&topic.name, index)) {
            self.proof.on_missing_records(topic, index, partition);
        }
        // Wait for a task that still works on a deleted log of this name: it would touch the new log's files.
        // Wait only once, because that task may be stuck and other replicas wait for this thread.
        let is_retry = self.ctx.postponed.partitions.lock().contains_key(&(topic.id, index));
        let timeout = if is_retry { Duration::ZERO } else { CLAIM_TIMEOUT };
        let name = (ByteString::from(&*topic.name), index);
        // A postponed log may have files in any directory.
        let is_hung = |dir: &Arc<Directory>| {
            dir.holds_replicas() && dir.offline().is_none() && self.ctx.is_unresponsive(&dir.path)
        };
        let waits_for_disk = self.deleter.is_deferred(&name)
            || (is_retry && self.ctx.directories.iter().any(is_hung));
        if waits_for_disk {
            return self.postpone(topic, index, &OpenError::Hung);
        }
        let Some(_claim) = self.ctx.claims.try_claim(name.clone(), timeout) else {
            return self.postpone(topic, index, &OpenError::Claimed);
        };
        if self.ctx.vacating.try_claim(name, timeout).is_none() {
            return self.postpone(topic, index, &OpenError::Claimed);
        }
        self.open_claimed(new, &self.proof.constrain(topic.id, config));
    }

    fn open_claimed(&self, new: NewReplica<'_>, config: &Arc<TopicSettings>) {
        let NewReplica { topic, index, state: partition, job_directory } = new;
        let Some((directory, recovery)) = self.directory_for(new) else {
            tracing::error!(topic = &*topic.name, %index, "no log directory is online for this partition");
            return;
        };
        if directory.offline().is_some() {
            return;
        }
        if self.ctx.is_unresponsive(&directory.path) {
            return self.postpone(topic, index, &OpenError::Hung);
        }
        let path = directory.path.join(dirs::log_dir_name(&topic.name, index));
        let is_new = !self.ctx.disk().exists(&path).unwrap_or(false)
            && !self.promote_abandoned(&topic.name, index);
        if directory.offline().is_some() {
            return;
        }
        if is_new {
            self.proof.on_missing_records(topic, index, partition);
        }
        let replica = Replica { topic, index, state: partition, directory, recovery, path, is_new };
        match self.open_replica_log(&replica, config) {
            Ok(OpenedLog { log, high_watermark, findings }) => {
                let name = PartitionName {
                    topic: ByteString::from(&*topic.name),
                    topic_id: topic.id,
                    index,
                };
                let opened = Partition::new(name, Arc::clone(directory), log, Arc::clone(config));
                if partition.replicas.len() > 1 {
                    opened.restore_high_watermark(high_watermark);
                }
                if findings.is_shortened {
                    opened.mark_shortened();
                }
                if findings.is_candidate {
                    opened.mark_recovery_candidate();
                }
                if self.is_unproven(&replica) {
                    self.transactions.on_unproven_open(&opened);
                }
                // An earlier leader may have copied records that this log has lost. That includes a partition that
                // is added to an old topic: it may have existed before outdated metadata was restored.
                let first = topic.partition(PartitionIndex(0)).unwrap_or(partition);
                let has_history = partition.leader_epoch.max(first.leader_epoch).0 > 0;
                opened.hold_first_append(config.tiering().is_some() && has_history);
                opened.apply_metadata(partition, &self.ctx.cache, self.ctx.runtime.now());
                opened.set_deferred_changes(job_directory.is_some());
                let opened = Arc::new(opened);
                if findings.must_sync {
                    self.flusher.add_recovered(&opened);
                }
                self.ctx.partitions.insert(Arc::clone(&opened));
                self.preferred_dirs.remove(&log_name(&opened));
                request_repair(&self.ctx, &opened);
                if findings.has_damage {
                    self.scrubber.rescan((topic.id, index));
                }
                // Set the flags last, or a concurrent checkpoint could clear them and omit the new log.
                directory.changed.everything();
            }
            Err(error) if error.is_temporary() => self.postpone(topic, index, &error),
            Err(error) => {
                directory.take_offline(&format!("failed to open {}-{index}: {error}", topic.name));
                let may_create_elsewhere = is_new && self.ctx.directories.len() > 1;
                if may_create_elsewhere || self.promote_abandoned(&topic.name, index) {
                    self.open_claimed(new, config);
                }
            }
        }
    }

    /// Sets aside the log and removes the checkpoint entries that an earlier topic of the same name may have left.
    /// Returns whether a log with this topic's id exists.
    fn remove_predecessor(&self, replica: &Replica<'_>) -> Result<bool, OpenError> {
        let &Replica { topic, index, state, directory, recovery, ref path, is_new } = replica;
        let found = match PartitionMetadata::read(self.ctx.disk(), path) {
            // Treat a malformed file as missing: it is written without fsync, so a crash may truncate it.
            Err(dirs::DirsError::Malformed { .. }) => None,
            read => read?.map(|metadata| metadata.topic_id),
        };
        let has_predecessor =
            self.known_topics.has_predecessor(topic) || recovery.lists_predecessor(topic, index);
        let is_foreign = match found {
            Some(id) if id == topic.id => false,
            Some(id) => !self.is_corrupt_id(replica, id),
            None => !is_new && has_predecessor && self.log_bytes(path) > 0,
        };
        // A log without a topic id may belong to a deleted topic, unless a checkpoint or the metadata log rules that out. If
        // this replica is outside the ISR and ELR, set the log aside and fetch from the leader. Otherwise
        // keep the log: it may be the last copy, because the leader may have crashed too.
        let node = self.ctx.cache.node_id();
        let is_unknown = found.is_none()
            && !recovery.log_starts_by_id.as_ref().is_some_and(|by_id| by_id.lists(topic, index))
            && !self.known_topics.identifies(topic, directory.id, state.directory_of(node));
        let is_redundant =
            state.leader().is_some() && !state.isr.contains(&node) && !state.elr.contains(&node);
        let is_stray = !is_new && is_unknown && is_redundant && self.log_bytes(path) > 0;
        if is_foreign && self.known_topics.identifies(topic, directory.id, state.directory_of(node))
        {
            // The id may be corrupt, and the log that is set aside may have acknowledged records.
            self.proof.on_missing_records(topic, index, state);
        }
        let starts_empty = is_foreign || is_stray || (is_new && state.replicas.len() > 1);
        let name = (ByteString::from(&*topic.name), index);
        if starts_empty && recovery.has(&topic.name, index) {
            if !self.ctx.is_serving() {
                return Err(OpenError::Starting);
            }
            directory.changed.everything();
            directory.lock_checkpoints().insert(name.clone());
            recovery.forget(&topic.name, index);
        }
        if !self.checkpoints.purge(directory, &name) {
            return Err(OpenError::Checkpoint);
        }
        if is_foreign {
            let reason = "belongs to another topic with the same name";
            self.deleter.try_mark_stray(directory, &topic.name, index, reason)?;
        } else if is_stray {
            let reason = "has no topic id and will be replicated again";
            self.deleter.try_mark_stray(directory, &topic.name, index, reason)?;
        }
        Ok(found == Some(topic.id))
    }

    /// Whether `stored` is the topic's own id with one wrong character. Two random ids are never that similar.
    fn is_corrupt_id(&self, replica: &Replica<'_>, stored: Uuid) -> bool {
        let &Replica { topic, index, state, directory, .. } = replica;
        let (stored, expected) = (stored.to_string(), topic.id.to_string());
        let differences =
            stored.chars().zip(expected.chars()).filter(|(left, right)| left != right).count();
        let assigned = state.directory_of(self.ctx.cache.node_id());
        let is_corrupt =
            differences == 1 && self.known_topics.identifies(topic, directory.id, assigned);
        if is_corrupt {
            tracing::warn!(
                "correcting the topic id of {}-{index} from {stored} to {expected}",
                topic.name
            );
        }
        is_corrupt
    }

    fn open_replica_log(
        &self,
        replica: &Replica<'_>,
        topic_config: &Arc<TopicSettings>,
    ) -> Result<OpenedLog, OpenError> {
        let &Replica { topic, index, recovery, ref path, .. } = replica;
        let has_topic_id = self.remove_predecessor(replica)?;
        let mut options = self.open_options(replica, has_topic_id);
        if let Some(by_id) = &recovery.log_starts_by_id
            && topic_config.tiering().is_some()
        {
            options.log_start_offset =
                by_id.confirm(self.ctx.disk(), path, topic, index, options.log_start_offset)?;
        }
        let OpenLog { log_start_offset, clean, now, .. } = options;
        let high_watermark = recovery.high_watermark(&topic.name, index);
        let config = self.ctx.cache.config();
        let settings =
            LogSettings::new(Arc::clone(topic_config), &config, self.ctx.runtime.random());
        let is_inspected = replica.state.replicas.len() > 1 && !self.ctx.is_serving();
        let inspection = is_inspected
            .then(|| Inspection::before_open(self.ctx.disk(), path, &options, high_watermark));
        let (mut log, recovered) = self.recover_log(replica, settings, options)?;
        // A log that starts above its entry may have remote segments in between: the metadata may be older than its
        // tiering, or its leader epochs may be those of a deleted topic with the same name.
        if config.has_tiered_storage()
            && log_start_offset < log.log_start_offset()
            && (log.is_tiered()
                || recovery.entry(checkpoint::LOG_START, &topic.name, index).is_some())
        {
            log.remember_remote_start(log_start_offset)?;
        }
        let may_be_unsynced = !clean && !self.proof.is_same_mount();
        let is_damaged = replica.is_new
            || inspection
                .as_ref()
                .is_some_and(|it| it.is_damaged(&log, &recovered, may_be_unsynced));
        if is_damaged
            || recovered.wrong_epochs.is_some()
            || inspection.is_some_and(|it| it.looks_restored())
        {
            self.proof.on_missing_records(topic, index, replica.state);
        }
        // The controller compares the replicas' logs to elect a leader, so it must learn of a shortened one.
        let is_compared = replica.state.leader().is_none() && replica.state.replicas.len() > 1;
        let end = log.log_end_offset();
        let has_lost_end =
            is_damaged && (end == log.log_start_offset() || end < options.recovery_point);
        let is_shortened = (is_compared || is_inspected)
            && track_shortened(self.ctx.disk(), path, &log, replica.state, has_lost_end)?;
        let is_candidate = self.track_candidate(replica, &log, high_watermark)?;
        let repairer = self.ctx.state_of(replica.directory).map(|state| &state.repairer);
        if !repairer.is_some_and(|it| it.trusts(&topic.name, index, &log, recovery.is_clean())) {
            log.require_repair();
        }
        let mut must_sync = recovered.must_sync;
        if must_sync && self.ctx.is_serving() {
            log.sync(now)?;
            must_sync = false;
        }
        if !has_topic_id {
            PartitionMetadata { topic_id: topic.id }.write_unsynced(self.ctx.disk(), path)?;
        }
        // Keep the checkpointed offsets until here: after an error, the retry needs them.
        recovery.forget(&topic.name, index);
        let has_damage = log.has_unreplayed_batches() || recovered.lost_end.is_some();
        let findings = Findings { must_sync, has_damage, is_shortened, is_candidate };
        Ok(OpenedLog { log, high_watermark, findings })
    }

    /// Opens the log, and applies the evidence of the directory's checkpoints to it.
    fn recover_log(
        &self,
        replica: &Replica<'_>,
        settings: LogSettings,
        options: OpenLog,
    ) -> Result<(Log, RecoveryReport), OpenError> {
        let &Replica { topic, index, recovery, ref path, .. } = replica;
        let disk = self.ctx.log_disk.clone();
        let (mut log, mut recovered) = Log::open(disk, path.clone(), settings, options)?;
        recovery.restore_gapless_from(&topic.name, index, &mut log);
        if recovery.has_other_epochs(&topic.name, index, &log) {
            log.verify_epoch_starts(&mut recovered)?;
        }
        report_recovery(&topic.name, index, &recovered);
        Ok((log, recovered))
    }

    fn open_options(&self, replica: &Replica<'_>, has_topic_id: bool) -> OpenLog {
        let &Replica { topic, index, recovery, state, .. } = replica;
        let (recovery_point, log_start_offset) = recovery.offsets(topic, index);
        let now = self.ctx.runtime.now();
        // Any other replica copies its lost end from the leader.
        let is_only_replica = state.replicas.len() == 1;
        // Remote storage shows what this topic has lost, and its rebuild needs a readable log.
        let is_only_copy = is_only_replica && &*topic.name != REMOTE_LOG_METADATA_TOPIC;
        OpenLog {
            recovery_point,
            log_start_offset,
            // Always recover a log that is opened after startup: a full disk may have interrupted its creation.
            clean: recovery.is_clean() && !self.ctx.is_serving(),
            has_own_rolls: recovery.has_own_rolls(&topic.name, index),
            keeps_lost_end: is_only_copy && has_topic_id && recovery.has_verified_recovery_points,
            known_start: recovery.known_start(topic, index),
            leader_epoch: Some(state.leader_epoch),
            suspends_expiry: self.ctx.cache.clock().suspends_expiry(now),
            now,
        }
    }

    /// Whether a power failure may have hit the log, and perhaps the other nodes too.
    fn is_unproven(&self, replica: &Replica<'_>) -> bool {
        !replica.is_new && !replica.recovery.is_clean() && !self.proof.is_same_mount()
    }

    /// Returns whether the log is a recovery candidate. That matters only for records above the high watermark.
    fn track_candidate(
        &self,
        replica: &Replica<'_>,
        log: &Log,
        high_watermark: Offset,
    ) -> Result<bool, OpenError> {
        if replica.state.replicas.len() == 1 || log.log_end_offset() <= high_watermark {
            return Ok(false);
        }
        let has_become_one = self.is_recovery_candidate(replica, log);
        Ok(track_candidate(self.ctx.disk(), &replica.path, log, has_become_one)?)
    }

    /// Whether an unclean recovery may elect a leader that lacks committed records of this broker's log. That takes a
    /// restart of another replica and an epoch without a leader, which have happened or are still to come.
    fn is_recovery_candidate(&self, replica: &Replica<'_>, log: &Log) -> bool {
        // The restart proof covers a topic that syncs every record.
        if !self.is_unproven(replica) || log.settings().topic.flush_messages == 1 {
            return false;
        }
        let (image, state) = (self.ctx.cache.image(), replica.state);
        let others = state.replicas.iter().filter(|id| **id != self.ctx.cache.node_id());
        let mut others = others.filter_map(|id| image.broker(*id));
        let has_skipped_epoch =
            log.latest_epoch().is_none_or(|own| state.leader_epoch.0 - 1 > own.0);
        state.leader().is_none()
            || (has_skipped_epoch && others.any(|broker| self.known_topics.has_restarted(broker)))
    }

    /// Chooses a partition's log directory. The order of preference is: the directory that has its files, the
    /// one that AlterReplicaLogDirs requested, the one that the metadata assigns, and the one with the fewest
    /// partitions, avoiding cordoned ones.
    ///
    /// A crash during a move, or a full disk during creation, may leave logs in two directories. The log in
    /// the assigned directory is then used, or else the largest log of this topic. The unused logs are marked
    /// as stray.
    fn directory_for(&self, new: NewReplica<'_>) -> Option<(&Arc<Directory>, &RecoveryState)> {
        let NewReplica { topic, index, state, job_directory } = new;
        let assigned = state.directory_of(self.ctx.cache.node_id());
        let all = self.ctx.directories.iter().zip(&self.ctx.recovery);
        let mut all = all.filter(|(directory, _)| directory.holds_replicas());
        if self.ctx.directories.len() == 1 {
            return all.next();
        }
        let is_assigned = |(directory, _): &(&Arc<Directory>, &RecoveryState)| {
            assigned.is_some_and(|id| id == directory.id)
        };
        let assigned_dir = all.clone().find(is_assigned);
        if assigned_dir.is_some_and(|(directory, _)| directory.offline().is_some()) {
            // The offline directory may hold the log, so the replica must not start empty elsewhere.
            return assigned_dir;
        }
        if assigned_dir.is_none()
            && assigned.is_some_and(is_directory_id)
            && let Some(unreadable) =
                all.clone().find(|(directory, _)| !is_directory_id(directory.id))
        {
            // A directory with an unreadable id may be the assigned one, so do not start empty elsewhere.
            return Some(unreadable);
        }
        let name = dirs::log_dir_name(&topic.name, index);
        let online = all.filter(|(directory, _)| directory.offline().is_none());
        let is_first_attempt =
            !self.ctx.postponed.partitions.lock().contains_key(&(topic.id, index));
        let has_files = |(directory, _): &(&Arc<Directory>, &RecoveryState)| {
            let is_other_paused = job_directory.is_some_and(|id| id != directory.id)
                && self.ctx.is_paused(&directory.path);
            !(is_first_attempt && (is_other_paused || self.ctx.is_unresponsive(&directory.path)))
                && self.ctx.disk().exists(&directory.path.join(&name)).unwrap_or(false)
        };
        let candidates: Vec<_> = online.clone().filter(has_files).collect();
        let chosen = candidates.iter().copied().find(is_assigned).or_else(|| {
            if candidates.len() < 2 {
                return None;
            }
            let rank = |candidate: &&(&Arc<Directory>, _)| {
                let dir = candidate.0.path.join(&name);
                // A log of an earlier topic with the same name ranks last, whatever its size.
                let is_foreign = PartitionMetadata::read(self.ctx.disk(), &dir)
                    .is_ok_and(|stored| stored.is_some_and(|stored| stored.topic_id != topic.id));
                (!is_foreign, self.log_bytes(&dir))
            };
            candidates.iter().max_by_key(rank).copied()
        });
        if let Some(found) = chosen {
            for (other, _) in candidates.iter().filter(|(other, _)| other.id != found.0.id) {
                self.deleter.mark_stray(
                    other,
                    &topic.name,
                    index,
                    "also exists in another log directory",
                );
            }
            return Some(found);
        }
        // Without a recorded directory, as before metadata.version 3.7-IV2, any offline one may hold the log.
        let is_recorded =
            assigned.is_some_and(|id| id == UNASSIGNED_DIRECTORY || is_directory_id(id));
        let is_offline = |dir: &Arc<Directory>| dir.holds_replicas() && dir.offline().is_some();
        if candidates.is_empty() && !is_recorded && self.ctx.directories.iter().any(is_offline) {
            return None;
        }
        if let Some(found) = candidates.first() {
            return Some(*found);
        }
        let chosen = self.choose_directory(new, |_| 0)?;
        online.clone().find(|(directory, _)| Arc::ptr_eq(directory, chosen))
    }

    /// Returns the directory in which a replica's log is created unless another one has its files. This accesses no
    /// disk. `queued` counts the logs that are about to be opened in a directory.
    pub(crate) fn likely_directory(
        &self,
        topic: &TopicImage,
        index: PartitionIndex,
        state: &PartitionImage,
        queued: impl Fn(&Directory) -> usize,
    ) -> Option<&Arc<Directory>> {
        self.choose_directory(NewReplica { topic, index, state, job_directory: None }, queued)
    }

    fn choose_directory(
        &self,
        new: NewReplica<'_>,
        queued: impl Fn(&Directory) -> usize,
    ) -> Option<&Arc<Directory>> {
        let all = self.ctx.directories.iter();
        let online = all.filter(|dir| dir.holds_replicas() && dir.offline().is_none());
        let preferred = self.preferred_dirs.get(&new.topic.name, new.index);
        for id in [preferred, new.state.directory_of(self.ctx.cache.node_id())] {
            if let Some(found) = online.clone().find(|dir| id == Some(dir.id)) {
                return Some(found);
            }
        }
        let mut accepting = online.filter(|dir| dir.accepts_replicas());
        if accepting.clone().count() == 1 {
            return accepting.next();
        }
        accepting.min_by_key(|dir| {
            (
                self.ctx.is_cordoned(dir),
                dir.is_stalled() || self.ctx.is_unresponsive(&dir.path),
                self.ctx.is_paused(&dir.path),
                new.job_directory != Some(dir.id),
                self.ctx.partitions.count_in(dir.id) + queued(dir),
            )
        })
    }

    /// Returns the total size of the segments in `dir`. An unreadable directory yields `u64::MAX`, so that it
    /// is not mistaken for empty; opening it reports the error.
    fn log_bytes(&self, dir: &Path) -> u64 {
        let Ok(entries) = self.ctx.disk().list(dir) else { return u64::MAX };
        let logs = entries.iter().filter(|entry| entry.name.ends_with(".log"));
        logs.map(|entry| entry.len).sum()
    }
}

/// Logs the result of recovery, if it truncated, rebuilt or scanned anything.
fn report_recovery(topic: &str, index: PartitionIndex, report: &RecoveryReport) {
    let scanned = report.scanned_bytes;
    if !report.rebuilt_indexes.is_empty() {
        let segments = report.rebuilt_indexes.len();
        tracing::info!(topic, partition = index.0, segments, "rebuilt missing or invalid indexes");
    }
    if let Some(why) = &report.wrong_epochs {
        tracing::warn!(topic, partition = index.0, "the leader epoch checkpoint is wrong: {why}");
    }
    if let Some(lost) = &report.lost_end {
        tracing::error!(
            topic,
            partition = index.0,
            "the only replica has lost the synced offsets {} to {}, so consumers stop there; \
             see docs/DISASTER-RECOVERY.md#corrupt-log",
            lost.start,
            lost.end.plus(-1)
        );
    }
    match &report.cut {
        Some(cut) => tracing::warn!(
            topic, partition = index.0, removed_bytes = cut.removed_bytes, kept = ?cut.kept,
            "truncated the log to offset {}: {}", cut.end_offset, cut.why
        ),
        None if scanned > 0 => {
            tracing::debug!(topic, partition = index.0, scanned, "recovered the log");
        }
        None => {}
    }
}

struct Replica<'a> {
    topic: &'a TopicImage,
    index: PartitionIndex,
    state: &'a PartitionImage,
    directory: &'a Arc<Directory>,
    recovery: &'a RecoveryState,
    path: PathBuf,
    /// Whether nothing exists at `path` yet.
    is_new: bool,
}

struct OpenedLog {
    log: Log,
    /// The checkpointed high watermark.
    high_watermark: Offset,
    findings: Findings,
}

/// What opening a log has shown.
struct Findings {
    /// Whether recovered records still have to be synced.
    must_sync: bool,
    /// Whether the log has damage, which the scrub must report.
    has_damage: bool,
    /// Whether the log has lost synced records at its end, or all its records.
    is_shortened: bool,
    /// See [`Partition::mark_recovery_candidate`].
    is_candidate: bool,
}

#[derive(Debug, thiserror::Error)]
enum OpenError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Dirs(#[from] dirs::DirsError),
    #[error("the checkpoints still refer to an earlier partition with this name")]
    Checkpoint,
    #[error("the checkpoints cannot be rewritten until the other logs are open")]
    Starting,
    #[error("a background task still works on an earlier log with this name")]
    Claimed,
    #[error("an operation in a log directory hangs")]
    Hung,
}

impl OpenError {
    fn is_temporary(&self) -> bool {
        match self {
            Self::Storage(error) => !error.is_fatal(),
            Self::Dirs(error) => error.is_temporary(),
            Self::Checkpoint | Self::Starting | Self::Claimed | Self::Hung => true,
        }
    }
}
