//! Steps the Raft state machine and executes its actions, mostly on the quorum's job queue.
//! Corresponds to Kafka's `KafkaRaftClientDriver` and, for publishing, `MetadataLoader`.
//!
//! A step collects its side effects in [`Effects`], which run after the state lock is released.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_metadata::{ControllerCommand, Image, Provenance};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset};
use ottla_protocol::records::BatchPlace;
use ottla_raft::{
    Action, ControlBatch, Input, OutboundRequest, Rejection, ResignReason, SnapshotKey, VoteResult,
    encode_control,
};
use ottla_runtime::wait::{Promise, Wakes};
use ottla_storage::{StorageError, is_temporary};

use super::retention::{Kept, Retention};
use super::status::StateGuard;
use super::synced_end::SyncedEnd;
use super::{
    ControllerReply, MetadataQuorum, QuorumError, QuorumJob, SessionClock, State, snapshot,
    state_file,
};

/// An input for the Raft state machine, and the requester that waits for its result.
pub(crate) struct RaftStep {
    input: Input,
    requester: Requester,
}

/// The sender of the request behind a [`RaftStep`], with the promise of its response.
pub(super) enum Requester {
    Internal,
    Candidate(Arc<Promise<VoteResult>>),
    Leader(Arc<Promise<Result<(), Rejection>>>),
}

impl RaftStep {
    pub(super) fn new(input: Input, requester: Requester) -> Self {
        Self { input, requester }
    }
}

impl std::fmt::Debug for RaftStep {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.input.fmt(f)
    }
}

impl From<Input> for RaftStep {
    fn from(input: Input) -> Self {
        Self::new(input, Requester::Internal)
    }
}

/// The side effects of a step, to run without the state lock.
#[derive(Default)]
pub(super) struct Effects {
    /// Whether to submit a flush job.
    pub(super) flush: bool,
    /// Whether to submit a publish job.
    publish: bool,
    snapshot: bool,
    /// Whether to submit [`ControllerCommand::Activate`].
    activate: bool,
    requests: Vec<OutboundRequest>,
    responses: Vec<(Arc<Promise<ControllerReply>>, ControllerReply)>,
    vote: Option<VoteResult>,
    checked: Option<Result<(), Rejection>>,
    pub(super) wakes: Wakes,
}

impl Effects {
    fn respond(&mut self) {
        for (promise, response) in self.responses.drain(..) {
            promise.complete(response);
        }
    }

    pub(super) fn has_work(&self) -> bool {
        self.flush
            || self.publish
            || self.snapshot
            || self.activate
            || !self.responses.is_empty()
            || !self.requests.is_empty()
            || !self.wakes.is_empty()
    }
}

impl MetadataQuorum {
    /// Runs [`QuorumJob::StepRaft`] and responds to the requester.
    pub(crate) fn run_step(&self, RaftStep { input, requester }: RaftStep) {
        let mut effects = Effects::default();
        if let Err(error) = self.step(input, self.runtime.now(), &mut effects) {
            self.on_write_error(&error);
            // Reject the request; its sender retries or tries other voters.
            effects.vote = None;
            effects.checked = None;
        }
        let rejection = Rejection::NotLeader;
        match requester {
            Requester::Internal => {}
            Requester::Candidate(promise) => promise.complete(effects.vote.unwrap_or_else(|| {
                // Name no leader: it may be dead, and naming it would make the candidate abandon its
                // election.
                let (_, epoch) = self.state.lock().raft.leader();
                VoteResult { refused: Some(rejection), leader: None, epoch, granted: false }
            })),
            Requester::Leader(promise) => {
                promise.complete(effects.checked.unwrap_or(Err(rejection)))
            }
        }
        self.finish(effects);
    }

    pub(super) fn step(
        &self,
        input: Input,
        now: Now,
        effects: &mut Effects,
    ) -> Result<(), QuorumError> {
        let _step = self.step_lock.lock();
        let mut state = self.state.lock();
        if matches!(input, Input::Tick) {
            state.tick_queued_since = None;
        }
        let is_begin_epoch = matches!(input, Input::Claim(_));
        let actions = state.raft.step(input, now)?;
        if is_begin_epoch && state.flushing && actions.contains(&Action::Checked(Ok(()))) {
            // Treat BeginQuorumEpoch as proof of a healthy leader: a voter stuck in a flush does not fetch.
            state.writes.leader_is_ahead(now.monotonic);
        }
        self.execute(state, actions, now, effects)
    }

    /// Executes actions in order and appends the resulting control batches. The caller holds `step_lock`.
    ///
    /// # Errors
    /// A write failed. The remaining actions that address other nodes are dropped; local ones still apply.
    pub(super) fn execute(
        &self,
        mut state: StateGuard<'_>,
        actions: Vec<Action>,
        now: Now,
        effects: &mut Effects,
    ) -> Result<(), QuorumError> {
        let mut actions = VecDeque::from(actions);
        if state.quorum_state_dirty {
            actions.push_front(Action::PersistQuorumState(state.raft.quorum_state().clone()));
        }
        loop {
            while let Some(action) = actions.pop_front() {
                let Action::PersistQuorumState(quorum_state) = action else {
                    // An earlier action may have waited for the disk.
                    state.apply(
                        action,
                        Now { monotonic: self.runtime.monotonic().max(now.monotonic), ..now },
                        effects,
                    );
                    continue;
                };
                let voters = state.raft.voters();
                let text = quorum_state.to_text(voters.kraft_version(), voters.voters());
                state.quorum_state_dirty = true;
                let has_peers =
                    state.controller.config().broker.is_controller() && !state.raft.is_alone();
                let started = self.runtime.monotonic();
                let written =
                    state.unlocked(|| state_file::write(&*self.disk, &self.dir, &text, has_peers));
                if let Err(error) = written {
                    for action in actions.into_iter().filter(|action| !action.is_said()) {
                        state.apply(action, now, effects);
                    }
                    let _aborted = state.raft.step(Input::NotWritten, now);
                    return Err(error);
                }
                state.quorum_state_dirty = false;
                state.raft.state_persisted(self.runtime.monotonic().since(started));
            }
            let Some(batch) = state.raft.to_write() else { return Ok(()) };
            if let Err(error) = state.write_control(&batch, now) {
                let _aborted = state.raft.step(Input::NotWritten, now);
                return Err(error);
            }
            actions.extend(state.raft.step(Input::Written, now)?);
        }
    }

    /// Runs a step's side effects, and fetches from the leader if a fetch is due.
    pub(super) fn finish(&self, mut effects: Effects) {
        effects.respond();
        effects.wakes.deliver();
        for (is_due, job) in [
            (effects.flush, QuorumJob::FlushMetadata),
            (effects.publish, QuorumJob::PublishMetadata),
            (effects.snapshot, QuorumJob::SnapshotMetadata),
        ] {
            if is_due {
                self.runtime.submit(job);
            }
        }
        for outbound in effects.requests {
            self.send_raft_request(outbound);
        }
        if effects.activate {
            drop(self.submit_locally(self.runtime.now(), ControllerCommand::Activate));
            self.liveness.probe_all();
        }
        self.maybe_fetch(self.runtime.now());
        self.channel.tick(self.runtime.now());
        self.runtime.schedule_control(self.state.lock().next_step());
    }

    /// Runs [`QuorumJob::FlushMetadata`]. Records that arrive during the fsync get a new job, so that
    /// continuous writes cannot starve the votes on the same queue.
    pub(crate) fn run_flush(&self) {
        if self.flush_once() {
            self.runtime.submit(QuorumJob::FlushMetadata);
        }
    }

    /// Flushes the log, which may commit records. Returns whether more were appended meanwhile.
    pub(crate) fn flush_once(&self) -> bool {
        let mut effects = Effects::default();
        let has_more = self.flush(&mut effects);
        self.finish(effects);
        has_more
    }

    /// Syncs the local log through the committed `offset`. Needed on brokers, which do not sync on fetch.
    pub(crate) fn sync_through(&self, offset: Offset) {
        let is_synced = self.state.lock().log.flushed_offset() > offset;
        if !is_synced {
            self.flush_once();
        }
    }

    /// Flushes the log and reports the result to Raft. Returns whether more records were appended meanwhile.
    fn flush(&self, effects: &mut Effects) -> bool {
        let _step = self.step_lock.lock();
        let (work, synced) = {
            let mut state = self.state.lock();
            (state.log.flush_work(), SyncedEnd::of(&state.raft))
        };
        let result = match work {
            Ok(work) => work.run().map(|()| work.covers),
            Err(StorageError::Full { source, .. } | StorageError::TooManyFiles { source, .. }) => {
                Err(source)
            }
            Err(error) => Err(std::io::Error::other(error)),
        };
        if let Some(error) = result.as_ref().err().filter(|error| is_temporary(error)) {
            tracing::warn!("failed to flush the metadata log: {error}; retrying");
            self.state.lock().writes.failed(self.runtime.monotonic());
            self.try_resign(error);
            self.runtime.retry(QuorumJob::FlushMetadata);
            return false;
        }
        if let Ok(covers) = &result {
            self.synced_end.record(synced.filter(|it| it.position.end == covers.end_offset));
        }
        let mut state = self.state.lock();
        let now = self.runtime.now();
        let input = match result {
            Ok(covers) => {
                state.log.flushed(covers, now);
                state.writes.succeeded();
                state.flushing_since = now.monotonic;
                state.flushing = state.flush_through > covers.end_offset;
                Input::Flushed { end: covers.end_offset }
            }
            Err(error) => {
                let reason = format!("failed to fsync the metadata log: {error}");
                self.directory.take_offline(&reason);
                state.flushing = false;
                Input::LogFailed
            }
        };
        let has_more = state.flushing;
        let stepped = match state.raft.step(input, now) {
            Ok(actions) => self.execute(state, actions, now, effects),
            Err(error) => Err(error.into()),
        };
        if let Err(error) = stepped {
            tracing::error!("failed to advance the metadata quorum after a flush: {error}");
        }
        // Respond before releasing `step_lock`. Startup runs its own flush and then expects its response to
        // be ready, even if this concurrent flush committed the records.
        effects.respond();
        has_more
    }

    /// Publishes the committed image, then completes the responses that wait for it.
    pub(crate) fn run_publish(&self, publish: impl FnOnce(Image)) {
        // Images are published in the order of the log.
        let _publishing = self.publish_lock.lock();
        let committed = {
            let mut state = self.state.lock();
            state.publish_queued = false;
            std::mem::take(&mut state.committed)
        };
        let position = committed.image.as_ref().map(Image::provenance);
        if let Some(image) = committed.image {
            publish(image);
        }
        for (promise, response) in committed.responses {
            promise.complete(response);
        }
        // The only voter follows no leader, so nothing truncates its log.
        if let Some(position) = position
            && !self.is_alone()
            && let Err(error) = self.divergence.checkpoint(position)
        {
            // The log's own writes report a full or failed disk.
            tracing::debug!("failed to checkpoint the committed metadata offset: {error}");
        }
    }

    /// Triggers due elections, snapshots and the controller's own commands. Returns the next deadline.
    pub(crate) fn tick(&self, now: Now) -> Monotonic {
        self.maybe_fetch(now);
        let mut state = self.state.lock();
        state.writes.expire(now.monotonic);
        let is_raft_due = state.raft.next_deadline() <= now.monotonic;
        if state.runs_controller() && !is_raft_due {
            // A leader resigns at its deadline unless a majority follows it. Nobody can depose the only voter.
            let at = if state.raft.is_alone() { Monotonic::NEVER } else { now.monotonic };
            self.cache.confirm_committed_end(state.committed_end(), at);
        }
        let submits_tick = is_raft_due && state.tick_queued_since.is_none();
        if submits_tick {
            state.tick_queued_since = Some(now.monotonic);
        }
        let commands = state.due_commands(now);
        let timeout = state.raft.sync_timeout();
        let sync_hangs = state.flushing && now.monotonic >= state.flushing_since.plus(timeout);
        // A leader whose jobs are stuck commits nothing, but its fetch responses keep the brokers from finding a
        // successor. A follower must not report this, because that would postpone its elections.
        let step_hangs = state.runs_controller()
            && state.tick_queued_since.is_some_and(|since| now.monotonic >= since.plus(timeout));
        // While a Raft tick is queued, set a timer anyway: that job may be stuck behind a hung fsync.
        let is_watched = state.tick_queued_since.is_some() && !state.raft.is_alone();
        let watch =
            if is_watched { now.monotonic.plus(super::WRITE_BACKOFF) } else { Monotonic::NEVER };
        drop(state);
        if sync_hangs {
            self.try_resign(&format!("an fsync of the metadata log has taken over {timeout:?}"));
        } else if step_hangs {
            self.try_resign(&format!(
                "a step of the metadata quorum has waited for over {timeout:?}"
            ));
        }
        if submits_tick {
            self.runtime.submit(QuorumJob::StepRaft(Input::Tick.into()));
        }
        for command in commands {
            let wall = match command {
                ControllerCommand::ExpireTokens => self.cache.clock().expiry_time(now),
                _ => now.wall,
            };
            drop(self.submit_locally(Now { wall, ..now }, command));
        }
        self.maybe_heal(now);
        self.maybe_scrub(now.monotonic);
        if self.synced_end.begin_sync(now.monotonic) {
            self.runtime.submit(QuorumJob::SyncEvidence);
        }
        self.state.lock().next_step().min(watch)
    }

    /// Runs [`QuorumJob::SyncEvidence`].
    pub(crate) fn run_evidence_sync(&self) {
        self.synced_end.sync(self.runtime.monotonic());
    }

    /// Runs [`QuorumJob::SnapshotMetadata`].
    pub(crate) fn run_snapshot(&self) {
        self.take_snapshot(Kept::WithinLimits);
    }

    /// Writes a snapshot of the committed image, then deletes the snapshots and segments that are not `kept`.
    pub(super) fn take_snapshot(&self, kept: Kept) {
        let (image, kraft_version, voters) = {
            let mut state = self.state.lock();
            if !state.controller.can_snapshot() {
                let _later = state.raft.step(Input::SnapshotFailed, self.runtime.now());
                return;
            }
            let voters = state.raft.committed_voters();
            let (kraft_version, voters) = (voters.kraft_version(), voters.voters().clone());
            (state.controller.image().clone(), kraft_version, voters)
        };
        let at = image.provenance();
        let id = SnapshotKey { end: at.offset.plus(1), epoch: at.epoch };
        let written = snapshot::write(&*self.disk, &self.dir, id, &image, kraft_version, &voters);
        let now = self.runtime.now();
        let mut state = self.state.lock();
        let input = match &written {
            Ok(()) => Input::SnapshotTaken { end: id.end, epoch: id.epoch },
            Err(error) => {
                tracing::warn!("failed to write the metadata snapshot: {error}");
                Input::SnapshotFailed
            }
        };
        let actions = state.raft.step(input, now).unwrap_or_default();
        if actions.iter().any(|action| matches!(action, Action::LogStart { .. })) {
            state.snapshots.retain(|older| *older < id);
            state.snapshots.push(id);
        }
        drop(state);
        if written.is_ok()
            && let Err(error) = self.enforce_retention(kept, now)
        {
            tracing::warn!("failed to delete old metadata segments: {error}");
        }
    }

    fn enforce_retention(&self, kept: Kept, now: Now) -> Result<(), QuorumError> {
        let mut state = self.state.lock();
        let retention = Retention::new(&self.cache.config(), state.log.size_bytes(), now.wall);
        let mut snapshots = state.snapshots.clone();
        snapshots.retain(|snapshot| snapshot.end >= state.log.log_start_offset());
        let oldest = match kept {
            Kept::WithinLimits => {
                state.unlocked(|| retention.oldest_retained(&*self.disk, &self.dir, &snapshots))
            }
            Kept::OnlyNewest => snapshots.last().copied(),
        };
        let Some(oldest) = oldest else { return Ok(()) };
        state.snapshots.retain(|snapshot| *snapshot >= oldest);
        state.log.increase_log_start_offset(oldest.end);
        // The active segment stays, as in Kafka.
        let sealed_end = state.log.segment_bases().last().unwrap_or(oldest.end);
        let retired = state.log.enforce_retention(oldest.end.min(sealed_end), now)?;
        drop(state);
        if let Some(retired) = retired {
            retired.names.run()?;
            self.runtime.submit_at(retired.files.due, QuorumJob::Delete(retired.files));
        }
        snapshot::remove_older(&*self.disk, &self.dir, oldest)
    }

    /// Stops leading and voting, and makes the other voters elect a leader immediately.
    pub fn begin_shutdown(&self) {
        let mut effects = Effects::default();
        let now = self.runtime.now();
        if let Err(error) = self.step(Input::Shutdown, now, &mut effects) {
            tracing::warn!("failed to resign from the metadata quorum: {error}");
        }
        self.finish(effects);
    }

    /// Stops leading and closes the log.
    ///
    /// # Errors
    /// The log could not be closed; the next start recovers it.
    pub(crate) fn close(&self, now: Now) -> Result<(), StorageError> {
        let (responses, result) = {
            let mut state = self.state.lock();
            let _resigned = state.raft.step(Input::Shutdown, now);
            state.controller.resign();
            state.fail_from(Offset::ZERO, ErrorCode::NotController);
            let mut responses = std::mem::take(&mut state.committed.responses);
            responses.append(&mut state.committed.immediate);
            let result = state.log.close(now);
            let end = state.log.log_end_offset();
            let synced = SyncedEnd::of(&state.raft).filter(|it| it.position.end == end);
            self.synced_end.record_durably(synced.filter(|_| result.is_ok()));
            (responses, result)
        };
        for (promise, response) in responses {
            promise.complete(response);
        }
        result
    }
}

impl State {
    /// Returns the earliest deadline of Raft and the controller.
    fn next_step(&self) -> Monotonic {
        let raft = if self.tick_queued_since.is_some() {
            Monotonic::NEVER
        } else {
            self.raft.next_deadline()
        };
        if !self.runs_controller() {
            return raft;
        }
        let controller = self.controller.next_deadline().min(self.controller.next_election_check());
        let controller = controller.min(self.controller.next_healing_step());
        let controller =
            self.controller.next_silence_review().map_or(controller, |at| at.min(controller));
        let controller = if self.needs_activation { Monotonic(0) } else { controller };
        raft.min(controller.max(self.backoff_until)).min(self.sessions.next_sample())
    }

    /// Whether the controller's timers apply. A deposed leader's controller stays active while `quorum-state` is
    /// written, but rejects all commands, so its timers would fire in a loop.
    fn runs_controller(&self) -> bool {
        self.controller.is_active() && self.raft.active_epoch().is_some()
    }

    fn due_commands(&mut self, now: Now) -> Vec<ControllerCommand> {
        if !self.runs_controller() {
            return Vec::new();
        }
        let uncommitted_since = self.pending.front().map(|batch| batch.appended);
        let paused = self.sessions.paused(now.monotonic);
        let stalled = self.sessions.sample(uncommitted_since, now.monotonic).saturating_sub(paused);
        self.controller.extend_sessions(paused, now);
        // A series of slow commits must not keep the session of a dead broker alive.
        self.controller.extend_waiting_sessions(stalled, now);
        let unresponsive = self.silences.sample(uncommitted_since, now.monotonic);
        self.controller.review_silent_brokers(unresponsive, now);
        if now.monotonic < self.backoff_until {
            return Vec::new();
        }
        if self.needs_activation {
            return vec![ControllerCommand::Activate];
        }
        let mut commands = self.controller.due_commands(now);
        commands.extend(self.controller.due_elections(now));
        commands
    }

    /// Applies a Raft action, except `PersistQuorumState`, which needs an fsync.
    pub(super) fn apply(&mut self, action: Action, now: Now, effects: &mut Effects) {
        match action {
            Action::Flush { through } => {
                self.flush_through = self.flush_through.max(through);
                if !std::mem::replace(&mut self.flushing, true) {
                    effects.flush = true;
                    self.flushing_since = now.monotonic;
                }
            }
            Action::HighWatermark(end) => {
                self.count_commits(end, now.monotonic);
                self.commit(end, effects);
            }
            Action::TakeSnapshot { .. } => effects.snapshot = true,
            Action::BecameLeader { epoch } => {
                if !self.raft.is_alone() {
                    tracing::info!(
                        "this node is the leader of the metadata quorum in epoch {epoch}"
                    );
                }
                self.delayed_fetches.take_into(&mut effects.wakes);
            }
            Action::Activate { .. } => {
                self.controller.activate(now);
                self.sessions =
                    SessionClock::new(self.controller.config().session_timeout, now.monotonic);
                self.silences = SessionClock::for_fast_failover(now.monotonic);
                self.needs_activation = true;
                effects.activate = true;
            }
            Action::Resigned { epoch, reason } => self.resigned(epoch, reason, effects),
            Action::Ask(outbound) => effects.requests.push(outbound),
            Action::Vote(response) => effects.vote = Some(response),
            Action::Checked(checked) => effects.checked = Some(checked),
            Action::PersistQuorumState(_) | Action::LogStart { .. } => {}
        }
    }

    /// Deactivates the controller. If the log failed, pending commands fail now; otherwise they get their
    /// responses once their records are committed or truncated.
    fn resigned(&mut self, epoch: LeaderEpoch, reason: ResignReason, effects: &mut Effects) {
        self.controller.resign();
        self.delayed_fetches.take_into(&mut effects.wakes);
        if reason == ResignReason::LogFailed {
            // With other voters, report a timeout: the next leader may still commit the records.
            let error = if self.raft.is_alone() {
                ErrorCode::KafkaStorageError
            } else {
                ErrorCode::RequestTimedOut
            };
            self.fail_from(Offset::ZERO, error);
            self.publish_soon(effects);
        } else if reason != ResignReason::Shutdown {
            tracing::info!(
                "this node resigned as leader of the metadata quorum in epoch {epoch}: {reason:?}"
            );
        }
    }

    fn commit(&mut self, high_watermark: Offset, effects: &mut Effects) {
        while let Some(batch) = self.pending.pop_front_if(|batch| batch.at.offset < high_watermark)
        {
            self.committed.add(batch, None);
        }
        if let Some(image) = self.controller.commit(high_watermark) {
            self.committed.image = Some(image.clone());
        }
        self.delayed_fetches.take_into(&mut effects.wakes);
        self.publish_soon(effects);
    }

    pub(super) fn publish_soon(&mut self, effects: &mut Effects) {
        effects.responses.append(&mut self.committed.immediate);
        let has_changes = self.committed.image.is_some() || !self.committed.responses.is_empty();
        effects.publish |= has_changes && !std::mem::replace(&mut self.publish_queued, true);
    }

    /// Fails the pending commands that have records at or after offset `start`.
    pub(super) fn fail_from(&mut self, start: Offset, error: ErrorCode) {
        while let Some(batch) = self.pending.pop_back_if(|batch| batch.at.offset >= start) {
            self.committed.add(batch, Some(error));
        }
    }

    fn write_control(&mut self, batch: &ControlBatch, now: Now) -> Result<(), QuorumError> {
        let ControlBatch { base, epoch, records } = batch;
        let position = BatchPlace { base: *base, epoch: *epoch, timestamp: now.wall };
        let bytes = encode_control(records, position).map_err(QuorumError::encode)?;
        self.log.append_own(&bytes, None, *epoch, now)?;
        let offset = base.plus(i64::try_from(records.len()).unwrap_or(0) - 1);
        let at = Provenance { offset, epoch: *epoch, timestamp: now.wall };
        self.controller.replay_batch(at, &[]).map_err(QuorumError::replay)
    }
}
