//! Carries out what the quorum decides: one function for every input, on the lane of the quorum.
//!
//! What a step leaves to others is collected in [`Todo`] and done without the lock.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_metadata::{Command, Image, Provenance};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset};
use ottla_raft::{
    Action, ControlBatch, ControlPlace, Input, Order, Refusal, ResignReason, SnapshotKey,
    VoteAnswer, encode_control,
};
use ottla_runtime::wait::{Promise, Wakes};
use ottla_storage::{StorageError, is_temporary};

use super::retention::Retention;
use super::status::StateGuard;
use super::{CommandResult, MetadataQuorum, QuorumError, SessionClock, State, files, open};
use crate::quorum::QuorumJob;

/// An input for the quorum, and who waits for its answer.
pub struct Step {
    pub(super) input: Input,
    pub(super) asker: Asker,
}

/// Who asked the quorum something.
pub(super) enum Asker {
    Nobody,
    Candidate(Arc<Promise<VoteAnswer>>),
    Leader(Arc<Promise<Result<(), Refusal>>>),
}

impl std::fmt::Debug for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.input.fmt(f)
    }
}

impl From<Input> for Step {
    fn from(input: Input) -> Self {
        Self { input, asker: Asker::Nobody }
    }
}

/// What a step leaves to be done without the quorum's lock.
#[derive(Default)]
pub(super) struct Todo {
    /// Nobody flushes yet what has to be flushed.
    pub(super) flush: bool,
    /// Something is committed, and nobody publishes it yet.
    publish: bool,
    snapshot: bool,
    /// The controller begins its work.
    activate: bool,
    asks: Vec<Order>,
    responses: Vec<(Arc<Promise<CommandResult>>, CommandResult)>,
    vote: Option<VoteAnswer>,
    checked: Option<Result<(), Refusal>>,
    pub(super) wakes: Wakes,
}

impl Todo {
    fn respond(&mut self) {
        for (promise, response) in self.responses.drain(..) {
            promise.complete(response);
        }
    }

    /// Whether anything is left to be done; most fetches of followers leave nothing.
    pub(super) fn has_work(&self) -> bool {
        self.flush
            || self.publish
            || self.snapshot
            || self.activate
            || !self.responses.is_empty()
            || !self.asks.is_empty()
            || !self.wakes.is_empty()
    }
}

impl MetadataQuorum {
    /// Gives the quorum an input, and answers who waits for what comes of it.
    pub(crate) fn run_step(&self, step: Step) {
        let Step { input, asker } = step;
        let mut todo = Todo::default();
        if let Err(error) = self.step(input, self.runtime.now(), &mut todo) {
            self.append_failed(&error);
            // Whoever asked tries again, or asks others.
            (todo.vote, todo.checked) = (None, None);
        }
        let refused = Refusal::NotLeader;
        match asker {
            Asker::Nobody => {}
            Asker::Candidate(promise) => promise.complete(todo.vote.unwrap_or_else(|| {
                // Naming a leader, which may be dead, would make the candidate give up.
                let (_, epoch) = self.state.lock().raft.leader();
                VoteAnswer { refused: Some(refused), leader: None, epoch, granted: false }
            })),
            Asker::Leader(promise) => promise.complete(todo.checked.unwrap_or(Err(refused))),
        }
        self.finish(todo);
    }

    pub(super) fn step(&self, input: Input, now: Now, todo: &mut Todo) -> Result<(), QuorumError> {
        let _order = self.order.lock();
        let mut state = self.state.lock();
        state.ticking &= !matches!(input, Input::Tick);
        let is_claim = matches!(input, Input::Claim(_));
        let actions = state.raft.step(input, now)?;
        if is_claim && state.flushing && actions.contains(&Action::Checked(Ok(()))) {
            // A voter that cannot sync does not fetch, so BeginQuorumEpoch is all it sees of the leader.
            state.writes.leader_is_ahead(now.monotonic);
        }
        self.carry_out(state, actions, now, todo)
    }

    /// Carries out actions in their order, and writes the control batches that they lead to. To be called
    /// with the order of inputs held.
    ///
    /// # Errors
    /// Something could not be written. Nobody is told anything then, and what the quorum decided for this
    /// node alone is done all the same.
    pub(super) fn carry_out(
        &self,
        mut state: StateGuard<'_>,
        actions: Vec<Action>,
        now: Now,
        todo: &mut Todo,
    ) -> Result<(), QuorumError> {
        let mut actions = VecDeque::from(actions);
        if state.is_unsaved {
            actions.push_front(Action::PersistQuorumState(state.raft.quorum_state().clone()));
        }
        loop {
            while let Some(action) = actions.pop_front() {
                let Action::PersistQuorumState(quorum_state) = action else {
                    state.take(action, now, todo);
                    continue;
                };
                let voters = state.raft.voters();
                let text = quorum_state.to_text(voters.kraft_version(), voters.voters());
                state.is_unsaved = true;
                let written =
                    state.unlocked(|| open::write_quorum_state(&*self.disk, &self.dir, &text));
                if let Err(error) = written {
                    for action in actions.into_iter().filter(|action| !action.is_said()) {
                        state.take(action, now, todo);
                    }
                    let _given_up = state.raft.step(Input::NotWritten, now);
                    return Err(error);
                }
                state.is_unsaved = false;
            }
            let Some(batch) = state.raft.to_write() else { return Ok(()) };
            if let Err(error) = state.write_control(&batch, now) {
                let _given_up = state.raft.step(Input::NotWritten, now);
                return Err(error);
            }
            actions.extend(state.raft.step(Input::Written, now)?);
        }
    }

    /// Does what a step left, and fetches from the leader if it is time to.
    pub(super) fn finish(&self, mut todo: Todo) {
        todo.respond();
        todo.wakes.deliver();
        for (is_due, job) in [
            (todo.flush, QuorumJob::FlushMetadata),
            (todo.publish, QuorumJob::PublishMetadata),
            (todo.snapshot, QuorumJob::SnapshotMetadata),
        ] {
            if is_due {
                self.runtime.submit(job);
            }
        }
        for order in todo.asks {
            super::requests::send(self, order);
        }
        if todo.activate {
            drop(self.submit_locally(self.runtime.now(), Command::Activate));
            self.liveness.probe_all();
        }
        self.follow(self.runtime.now());
        self.channel.tick(self.runtime.now());
        self.runtime.schedule_control(self.state.lock().next_step());
    }

    /// Runs [`QuorumJob::FlushMetadata`]. Records that arrive during the sync get a new job, so that votes on the same
    /// lane do not wait until the writes pause.
    pub(crate) fn run_flush(&self) {
        if self.flush_once() {
            self.runtime.submit(QuorumJob::FlushMetadata);
        }
    }

    /// Syncs what was appended, which may commit it. Returns whether more was appended meanwhile.
    pub(crate) fn flush_once(&self) -> bool {
        let mut todo = Todo::default();
        let has_more = self.flush(&mut todo);
        self.finish(todo);
        has_more
    }

    /// Makes the local log durable through a committed offset. Observers do not sync what they fetch.
    pub(crate) fn sync_through(&self, offset: Offset) {
        let is_synced = self.state.lock().log.flushed_offset() > offset;
        if !is_synced {
            self.flush_once();
        }
    }

    /// Returns whether more was appended meanwhile.
    fn flush(&self, todo: &mut Todo) -> bool {
        let _order = self.order.lock();
        let work = self.state.lock().log.flush_work();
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
            self.cannot_write(error);
            self.runtime.retry(QuorumJob::FlushMetadata);
            return false;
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
        let again = state.flushing;
        let stepped = match state.raft.step(input, now) {
            Ok(actions) => self.carry_out(state, actions, now, todo),
            Err(error) => Err(error.into()),
        };
        if let Err(error) = stepped {
            tracing::error!("failed to advance the metadata quorum after a flush: {error}");
        }
        // Under the order lock: a starting node runs a flush of its own and then expects its response, even if
        // this one committed the records.
        todo.respond();
        again
    }

    /// Puts in force what is committed, then answers who waits for that.
    pub(crate) fn run_publish(&self, publish: impl FnOnce(Image)) {
        // Images are published in the order of the log.
        let _order = self.publishing.lock();
        let committed = {
            let mut state = self.state.lock();
            state.publishes = false;
            std::mem::take(&mut state.committed)
        };
        if let Some(image) = committed.image {
            publish(image);
        }
        for (promise, answer) in committed.answers {
            promise.complete(answer);
        }
    }

    /// Lets time pass: elections, snapshots by age, and what the controller does by itself. Returns when
    /// to be called again.
    pub(crate) fn tick(&self, now: Now) -> Monotonic {
        self.follow(now);
        let mut state = self.state.lock();
        state.writes.expire(now.monotonic);
        let is_due = state.raft.next_deadline() <= now.monotonic;
        let is_due = is_due && !std::mem::replace(&mut state.ticking, true);
        let commands = state.due_commands(now);
        let timeout = state.raft.sync_timeout();
        let sync_hangs = state.flushing && now.monotonic >= state.flushing_since.plus(timeout);
        // The jobs that would schedule the next tick may be queued behind an fsync.
        let is_watched = state.ticking && !state.raft.is_alone();
        let watch = if is_watched { now.monotonic.plus(super::REST) } else { Monotonic::NEVER };
        drop(state);
        if sync_hangs {
            self.cannot_write(&format!("an fsync of the metadata log has taken over {timeout:?}"));
        }
        if is_due {
            self.runtime.submit(QuorumJob::StepQuorum(Input::Tick.into()));
        }
        for command in commands {
            drop(self.submit_locally(now, command));
        }
        self.state.lock().next_step().min(watch)
    }

    /// Writes a snapshot of the committed image and removes what it makes superfluous.
    pub(crate) fn run_snapshot(&self) {
        let (image, kraft_version, voters) = {
            let mut state = self.state.lock();
            if !state.controller.can_snapshot() {
                let now = self.runtime.now();
                let _later = state.raft.step(Input::SnapshotFailed, now);
                return;
            }
            let voters = state.raft.committed_voters();
            let (kraft_version, voters) = (voters.kraft_version(), voters.voters().clone());
            (state.controller.image().clone(), kraft_version, voters)
        };
        let at = image.provenance();
        let id = SnapshotKey { end: at.offset.plus(1), epoch: at.epoch };
        let written = files::write(&*self.disk, &self.dir, id, &image, (kraft_version, &voters));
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
            && let Err(error) = self.enforce_retention(now)
        {
            tracing::warn!("failed to delete old metadata segments: {error}");
        }
    }

    fn enforce_retention(&self, now: Now) -> Result<(), QuorumError> {
        let mut state = self.state.lock();
        let retention = Retention::new(&self.cache.config(), state.log.size_bytes(), now.wall);
        let mut snapshots = state.snapshots.clone();
        snapshots.retain(|snapshot| snapshot.end >= state.log.log_start_offset());
        let oldest = state.unlocked(|| retention.oldest_kept(&*self.disk, &self.dir, &snapshots));
        let Some(oldest) = oldest else { return Ok(()) };
        state.snapshots.retain(|snapshot| *snapshot >= oldest);
        state.log.increase_log_start_offset(oldest.end);
        let retired = state.log.enforce_retention(oldest.end, now)?;
        drop(state);
        if let Some(retired) = retired {
            retired.names.run()?;
            self.runtime.submit_at(retired.files.due, QuorumJob::Delete(retired.files));
        }
        files::remove_older(&*self.disk, &self.dir, oldest)
    }

    /// Leads and votes no longer, and has the other voters choose a leader at once.
    pub fn step_down(&self) {
        let mut todo = Todo::default();
        if let Err(error) = self.step(Input::Shutdown, self.runtime.now(), &mut todo) {
            tracing::warn!("failed to resign from the metadata quorum: {error}");
        }
        self.finish(todo);
    }

    /// Stops leading and closes the log.
    ///
    /// # Errors
    /// The log could not be closed; the next start recovers it.
    pub(crate) fn close(&self, now: Now) -> Result<(), StorageError> {
        let (answers, result) = {
            let mut state = self.state.lock();
            let _resigned = state.raft.step(Input::Shutdown, now);
            state.controller.resign();
            state.fail_from(Offset::ZERO, ErrorCode::NotController);
            let mut answers = std::mem::take(&mut state.committed.answers);
            answers.append(&mut state.committed.immediate);
            (answers, state.log.close(now))
        };
        for (promise, answer) in answers {
            promise.complete(answer);
        }
        result
    }
}

impl State {
    /// When the quorum or its controller have something to do.
    fn next_step(&self) -> Monotonic {
        let raft = if self.ticking { Monotonic::NEVER } else { self.raft.next_deadline() };
        if !self.controller.is_active() {
            return raft;
        }
        let controller = self.controller.next_deadline().min(self.controller.next_election_check());
        let controller = if self.needs_activation { Monotonic(0) } else { controller };
        raft.min(controller.max(self.rests_until)).min(self.sessions.next_sample())
    }

    fn due_commands(&mut self, now: Now) -> Vec<Command> {
        if !self.controller.is_active() {
            return Vec::new();
        }
        let uncommitted_since = self.pending.front().map(|batch| batch.appended);
        self.controller
            .extend_sessions(self.sessions.sample(uncommitted_since, now.monotonic), now);
        if now.monotonic < self.rests_until {
            return Vec::new();
        }
        if self.needs_activation {
            return vec![Command::Activate];
        }
        let mut commands = self.controller.due(now);
        commands.extend(self.controller.check_elections(now));
        commands
    }

    /// Takes in what the quorum decided, all but what has to be durable first.
    pub(super) fn take(&mut self, action: Action, now: Now, todo: &mut Todo) {
        match action {
            Action::Flush { through } => {
                self.flush_through = self.flush_through.max(through);
                if !std::mem::replace(&mut self.flushing, true) {
                    todo.flush = true;
                    self.flushing_since = now.monotonic;
                }
            }
            Action::HighWatermark(end) => self.commit(end, todo),
            Action::TakeSnapshot { .. } => todo.snapshot = true,
            Action::BecameLeader { epoch } => {
                if !self.raft.is_alone() {
                    tracing::info!(
                        "this node is the leader of the metadata quorum in epoch {epoch}"
                    );
                }
                self.followers.take_into(&mut todo.wakes);
            }
            Action::Activate { .. } => {
                self.controller.activate(now);
                self.sessions =
                    SessionClock::new(self.controller.config().session_timeout, now.monotonic);
                self.needs_activation = true;
                todo.activate = true;
            }
            Action::Resigned { epoch, reason } => self.resigned(epoch, reason, todo),
            Action::Ask(order) => todo.asks.push(order),
            Action::Vote(answer) => todo.vote = Some(answer),
            Action::Checked(checked) => todo.checked = Some(checked),
            Action::PersistQuorumState(_) | Action::LogStart { .. } => {}
        }
    }

    /// Commands whose records are in the log are answered when it is known what became of these.
    fn resigned(&mut self, epoch: LeaderEpoch, reason: ResignReason, todo: &mut Todo) {
        self.controller.resign();
        self.followers.take_into(&mut todo.wakes);
        if reason == ResignReason::LogFailed {
            // A successor may still commit the records.
            let error = if self.raft.is_alone() {
                ErrorCode::KafkaStorageError
            } else {
                ErrorCode::RequestTimedOut
            };
            self.fail_from(Offset::ZERO, error);
            self.publish_soon(todo);
        } else if reason != ResignReason::Shutdown {
            tracing::info!(
                "this node resigned as leader of the metadata quorum in epoch {epoch}: {reason:?}"
            );
        }
    }

    fn commit(&mut self, high_watermark: Offset, todo: &mut Todo) {
        while let Some(batch) = self.pending.pop_front_if(|batch| batch.at.offset < high_watermark)
        {
            self.committed.add(batch, None);
        }
        if let Some(image) = self.controller.commit(high_watermark) {
            self.committed.image = Some(image.clone());
        }
        self.followers.take_into(&mut todo.wakes);
        self.publish_soon(todo);
    }

    pub(super) fn publish_soon(&mut self, todo: &mut Todo) {
        todo.responses.append(&mut self.committed.immediate);
        let is_news = self.committed.image.is_some() || !self.committed.answers.is_empty();
        todo.publish |= is_news && !std::mem::replace(&mut self.publishes, true);
    }

    /// What was appended from `start` on will not be committed.
    pub(super) fn fail_from(&mut self, start: Offset, error: ErrorCode) {
        while let Some(batch) = self.pending.pop_back_if(|batch| batch.at.offset >= start) {
            self.committed.add(batch, Some(error));
        }
    }

    /// Writes a control batch at the log end.
    fn write_control(&mut self, batch: &ControlBatch, now: Now) -> Result<(), QuorumError> {
        let ControlBatch { base, epoch, records } = batch;
        let place = ControlPlace { base: *base, epoch: *epoch, timestamp: now.wall };
        let bytes = encode_control(records, place).map_err(QuorumError::encode)?;
        self.log.append_own(&bytes, None, *epoch, now)?;
        let offset = base.plus(i64::try_from(records.len()).unwrap_or(0) - 1);
        let at = Provenance { offset, epoch: *epoch, timestamp: now.wall };
        self.controller.replay(at, &[]).map_err(QuorumError::replay)
    }
}
