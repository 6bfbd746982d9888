//! What the metadata makes of a replica, and what follows: a leader counts what its followers have, a
//! follower takes over what its leader has.

use std::time::Duration;

use ottla_config::keys;
use ottla_metadata::PartitionImage;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset};
use ottla_protocol::records::batches;
use ottla_runtime::MetadataCache;
use ottla_runtime::wait::Wakes;
use ottla_storage::StorageError;

use super::{Partition, PartitionError, State};
use crate::{FollowerFetch, IsrWish, Leader, LeaderState};

/// What the metadata says of a replica here.
#[derive(Debug, Clone)]
pub(crate) struct Assignment {
    /// The leader's epoch.
    pub(crate) leader_epoch: LeaderEpoch,
    /// Whether this broker is the leader.
    pub(crate) leads: bool,
    pub(crate) state: LeaderState,
    /// `replica.lag.time.max.ms`.
    pub(crate) lag_max: Duration,
}

/// How many replicas there are, and how many are in sync.
#[derive(Debug, Clone, Copy)]
pub(super) struct Replicas {
    pub(super) assigned: usize,
    pub(super) in_sync: usize,
}

impl Replicas {
    /// The leader alone.
    pub(super) const ALONE: Self = Self { assigned: 1, in_sync: 1 };

    /// Whether as many are in sync as `min.insync.replicas` says, or as there are.
    pub(super) fn suffice(self, min_isr: usize) -> bool {
        self.in_sync >= min_isr.min(self.assigned)
    }
}

/// Where a follower's log stands, which its next fetch tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FollowerLog {
    pub(crate) end: Offset,
    /// The epoch of its last record.
    pub(crate) last_epoch: LeaderEpoch,
    pub(crate) start: Offset,
}

/// What a leader told with its records.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Told {
    /// The epoch of the leadership that was followed.
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) high_watermark: Offset,
    pub(crate) log_start: Offset,
}

impl Partition {
    /// Applies the partition's leader, ISR and replicas from the metadata.
    pub fn apply_metadata(&self, partition: &PartitionImage, cache: &MetadataCache, now: Now) {
        let me = cache.node_id();
        let lag_ms = cache.config().get(keys::REPLICA_LAG_TIME_MAX_MS);
        let assignment = Assignment {
            leader_epoch: partition.leader_epoch,
            leads: partition.leader == me,
            state: LeaderState {
                me,
                replicas: partition.replicas.to_vec(),
                isr: partition.isr.iter().copied().collect(),
                partition_epoch: partition.partition_epoch,
            },
            lag_max: Duration::from_millis(u64::try_from(lag_ms).unwrap_or(0)),
        };
        self.assign(&assignment, now);
    }

    /// Takes over what the metadata says. Who waits looks again.
    pub(crate) fn assign(&self, assignment: &Assignment, now: Now) {
        let mut wakes = Wakes::default();
        {
            let mut state = self.state.lock();
            let Assignment { leader_epoch, leads, state: replicas, lag_max } = assignment;
            state.seen = state.seen.max(now.monotonic);
            state.lag_max = *lag_max;
            let (assigned, in_sync) = (replicas.replicas.len(), replicas.isr.len());
            state.replicas = Replicas { assigned, in_sync };
            let changed = state.leads != *leads || state.leader_epoch != *leader_epoch;
            if changed {
                state.leads = *leads;
                state.leader_epoch = *leader_epoch;
                if *leads && state.log.log_end_offset() > Offset::ZERO {
                    state.log.assign_epoch_start(*leader_epoch);
                }
                state.take_readers(&mut wakes);
            }
            let end = state.log.log_end_offset();
            match &mut state.leader {
                leader if !leads || assigned <= 1 => *leader = None,
                Some(leader) if !changed => leader.replace(replicas.clone()),
                leader => *leader = Some(Leader::new(replicas.clone(), end, now.monotonic)),
            }
            state.advance_high_watermark(&mut wakes);
        }
        wakes.deliver();
    }

    /// Sets the high watermark that the last run wrote down: what other replicas do not have may be
    /// above it. For a log that was just opened.
    pub fn resume_high_watermark(&self, high_watermark: Offset) {
        let mut state = self.state.lock();
        let (start, end) = (state.log.log_start_offset(), state.log.log_end_offset());
        state.high_watermark = high_watermark.max(start).min(end);
    }

    /// A follower that fetches from `fetch.offset` holds everything below. Returns whether it asks to
    /// be in sync. `is_stalled`: the follower cannot store records.
    ///
    /// # Errors
    /// Wrong leader epoch, not leader, or `from` is given no replica.
    pub fn count_follower(
        &self,
        (from, fetch): (BrokerId, FollowerFetch),
        leader_epoch: Option<LeaderEpoch>,
        is_stalled: bool,
        now: Now,
    ) -> Result<bool, PartitionError> {
        self.check_online()?;
        let mut wakes = Wakes::default();
        let joins = {
            let mut state = self.state.lock();
            state.check_leader(leader_epoch)?;
            let (end, min_isr) = (state.log.log_end_offset(), state.min_isr);
            state.seen = state.seen.max(now.monotonic);
            let leader = state.leader.as_mut().filter(|leader| leader.is_replica(from));
            let leader = leader.ok_or(PartitionError::NotLeader)?;
            let log_start = leader.log_start_of(from);
            if fetch.offset <= end {
                leader.fetched(from, fetch, end, now.monotonic);
            }
            if is_stalled {
                leader.stalled(from, min_isr);
            }
            let joins = !leader.state().isr.contains(&from);
            if leader.log_start_of(from) != log_start {
                // DeleteRecords waits for the low watermark.
                state.committed.take_into(&mut wakes);
            }
            state.advance_high_watermark(&mut wakes);
            joins
        };
        wakes.deliver();
        Ok(joins)
    }

    /// The follower that a consumer is to read from; see [`Leader::closest`].
    pub fn closest_replica(
        &self,
        offset: Offset,
        is_close: impl Fn(BrokerId) -> bool,
    ) -> Option<BrokerId> {
        self.state.lock().leader.as_ref()?.closest(offset, is_close)
    }

    /// The ISR that this leader wants, if another one.
    pub(crate) fn propose_isr(
        &self,
        now: Monotonic,
        may_join: impl Fn(BrokerId) -> bool,
    ) -> Option<(LeaderEpoch, IsrWish)> {
        let mut state = self.state.lock();
        let (high_watermark, end) = (state.high_watermark, state.log.log_end_offset());
        let (epoch, lag_max) = (state.leader_epoch, state.lag_max);
        let leader = state.leader.as_mut()?;
        let wish = leader.wish((high_watermark, end), (lag_max, now), may_join)?;
        Some((epoch, wish))
    }

    /// Whether the ISR proposal that is based on these epochs is still undecided.
    pub(crate) fn is_proposing_isr(&self, leader_epoch: LeaderEpoch, partition_epoch: i32) -> bool {
        self.state.lock().proposing_leader(leader_epoch, partition_epoch).is_some()
    }

    /// Whether any ISR proposal is undecided. Does not wait for the lock, which a hung write may hold.
    pub fn has_undecided_isr_proposal(&self) -> bool {
        let state = self.state.try_lock();
        state.is_some_and(|state| state.leader.as_ref().is_some_and(Leader::has_undecided_proposal))
    }

    /// Drops the ISR proposal that is based on these epochs: the controller definitely rejected it.
    pub(crate) fn isr_rejected(&self, leader_epoch: LeaderEpoch, partition_epoch: i32) {
        let mut wakes = Wakes::default();
        {
            let mut state = self.state.lock();
            if let Some(leader) = state.proposing_leader(leader_epoch, partition_epoch) {
                leader.refused();
                leader.await_fetches();
                state.advance_high_watermark(&mut wakes);
            }
        }
        wakes.deliver();
    }

    /// The smallest log start offset of the live replicas. [`Partition::on_commit`] reports its changes.
    ///
    /// # Errors
    /// Not leader, directory offline.
    pub fn low_watermark(
        &self,
        is_live: impl Fn(BrokerId) -> bool,
    ) -> Result<Offset, PartitionError> {
        self.check_online()?;
        let state = self.state.lock();
        state.check_leader(None)?;
        let start = state.log.log_start_offset();
        Ok(state.leader.as_ref().map_or(start, |leader| leader.low_watermark(start, is_live)))
    }

    /// Whether others have replicas of what this broker leads.
    pub fn has_followers(&self) -> bool {
        self.state.lock().leader.is_some()
    }

    /// Advances the high watermark past followers outside the ISR that stopped fetching just before they could
    /// join it. Returns whether this broker leads the partition and has followers.
    pub(crate) fn expire_followers(&self, now: Monotonic) -> bool {
        let mut wakes = Wakes::default();
        {
            let mut state = self.state.lock();
            if state.leader.is_none() {
                return false;
            }
            state.seen = state.seen.max(now);
            state.advance_high_watermark(&mut wakes);
        }
        wakes.deliver();
        true
    }

    /// Where the log stands, for the first fetch from a leader.
    pub(crate) fn follower_log(&self) -> FollowerLog {
        self.state.lock().follower_log()
    }

    /// Takes over what the leader sent: batches as it has them, the high watermark, the log start.
    /// Returns where the log stands then, and whether a flush is to be submitted.
    ///
    /// # Errors
    /// The leadership that was followed is over, the directory is offline, or the log refuses.
    pub(crate) fn append_followed(
        &self,
        records: &[u8],
        told: &Told,
        now: Now,
    ) -> Result<(FollowerLog, bool), PartitionError> {
        self.check_online()?;
        let mut wakes = Wakes::default();
        let done = {
            let mut state = self.state.lock();
            state.check_following(told.leader_epoch)?;
            // A leader of a later epoch is asked in its own.
            let known = batches(records).flatten();
            let later = |epoch| epoch > told.leader_epoch;
            if known.into_iter().any(|batch| later(batch.header().partition_leader_epoch)) {
                return Err(PartitionError::NotLeader);
            }
            let mut flush = false;
            if !records.is_empty() {
                let appended = state.log.append_as_follower(records, now);
                let appended = appended.map_err(|error| self.append_failed(error))?;
                let rolled = appended.is_some_and(|appended| appended.rolled);
                flush = self.after_append(&mut state, rolled, now);
            }
            if state.log.increase_log_start_offset(told.log_start) {
                self.directory.load().changed.everything();
            }
            let end = state.log.log_end_offset();
            let committed = told.high_watermark.min(end).max(state.log.log_start_offset());
            if committed > state.high_watermark {
                state.high_watermark = committed;
                state.log.on_high_watermark(committed);
                state.take_readers(&mut wakes);
                self.directory.load().changed.high_watermark();
            }
            (state.follower_log(), flush)
        };
        wakes.deliver();
        Ok(done)
    }

    /// Cuts what the leader's log does not have: it has another end of `epoch`.
    ///
    /// # Errors
    /// As [`Partition::append_followed`].
    pub(crate) fn cut_followed(
        &self,
        (epoch, end): (LeaderEpoch, Offset),
        leader_epoch: LeaderEpoch,
    ) -> Result<FollowerLog, PartitionError> {
        self.change_followed(leader_epoch, |state| {
            let log_end = state.log.log_end_offset();
            let (known, ours) = state.log.end_offset_for_epoch(epoch);
            let ours = if known == LeaderEpoch::NONE { Offset::ZERO } else { ours };
            let end = end.min(ours).min(log_end);
            state.log.truncate_to(end)?;
            // The next fetch goes on searching from this epoch.
            Ok(FollowerLog { last_epoch: known.min(epoch), ..state.follower_log() })
        })
    }

    /// Follows a leader whose log begins and ends elsewhere: the log ends where the leader's does, or
    /// begins anew where the leader's begins.
    ///
    /// # Errors
    /// As [`Partition::append_followed`].
    pub(crate) fn fit_followed(
        &self,
        (start, end): (Offset, Offset),
        leader_epoch: LeaderEpoch,
    ) -> Result<FollowerLog, PartitionError> {
        self.change_followed(leader_epoch, |state| {
            let log_end = state.log.log_end_offset();
            if end < log_end {
                state.log.truncate_to(end)?;
            } else if start > log_end {
                let none = ottla_protocol::ids::Timestamp::NONE;
                state.log.truncate_fully_and_start_at(start, none)?;
            }
            Ok(state.follower_log())
        })
    }

    fn change_followed(
        &self,
        leader_epoch: LeaderEpoch,
        change: impl FnOnce(&mut State) -> Result<FollowerLog, StorageError>,
    ) -> Result<FollowerLog, PartitionError> {
        self.check_online()?;
        let mut state = self.state.lock();
        state.check_following(leader_epoch)?;
        let log = change(&mut state).map_err(|error| self.storage_failed(&error))?;
        state.high_watermark = state.high_watermark.min(log.end).max(log.start);
        self.directory.load().changed.everything();
        Ok(log)
    }
}

impl State {
    fn proposing_leader(
        &mut self,
        epoch: LeaderEpoch,
        partition_epoch: i32,
    ) -> Option<&mut Leader> {
        let leader = self.leader.as_mut().filter(|_| self.leader_epoch == epoch);
        leader.filter(|leader| leader.is_proposing(partition_epoch))
    }

    fn follower_log(&self) -> FollowerLog {
        FollowerLog {
            end: self.log.log_end_offset(),
            last_epoch: self.log.latest_epoch().unwrap_or(LeaderEpoch::NONE),
            start: self.log.log_start_offset(),
        }
    }

    fn check_following(&self, leader_epoch: LeaderEpoch) -> Result<(), PartitionError> {
        let follows = !self.leads && self.given_up.is_none() && self.leader_epoch == leader_epoch;
        if follows { Ok(()) } else { Err(PartitionError::NotLeader) }
    }
}
