//! The path of a command to its shard's state machine.
//!
//! The submitting thread handles a cheap command itself. An expensive one, one for a busy shard, or a write to a slow
//! disk goes to `backlog`.

use std::sync::Arc;

use bytestring::ByteString;
use ottla_coordinator::{CommandContext, Machine, Ticket};
use ottla_locks::MutexGuard;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Monotonic;
use ottla_runtime::Runtime;
use ottla_runtime::wait::Promise;
use ottla_storage::VerificationGuard;

use super::{Coordinator, CoordinatorRuntime, Shard, State};
use crate::coordinator::Coordinators;

pub(crate) struct Submission<M: Machine> {
    pub command: M::Command,
    /// The client that sent the command, and the current time.
    pub context: CommandContext,
    /// Proof that the partition is in the client's transaction, if the command writes transactional records.
    pub guard: Option<VerificationGuard>,
}

impl<M: Coordinator> CoordinatorRuntime<M> {
    /// Submits a command to the shard with this partition index. Returns the promise of its response.
    pub(crate) fn submit(
        &self,
        coordinators: &Coordinators,
        index: i32,
        submission: Submission<M>,
    ) -> Arc<Promise<M::Response>> {
        let shard = self.online_shard(index, submission.context.now);
        let Some(shard) = shard.filter(|shard| !shard.partition.is_deposed(&coordinators.cache))
        else {
            return Promise::completed(M::refuse(&submission.command, ErrorCode::NotCoordinator));
        };
        let promise = Promise::new();
        shard.submit(coordinators, submission, Arc::clone(&promise));
        promise
    }

    /// Like [`Self::submit`], for a command that comes from this broker rather than a client.
    pub(crate) fn submit_internal(
        &self,
        coordinators: &Coordinators,
        index: i32,
        command: M::Command,
    ) -> Arc<Promise<M::Response>> {
        let context = internal_context(&*coordinators.runtime);
        self.submit(coordinators, index, Submission { command, context, guard: None })
    }
}

impl<M: Coordinator> Shard<M> {
    /// Handles a command on this thread, or adds it to the backlog.
    fn submit(
        &self,
        coordinators: &Coordinators,
        submission: Submission<M>,
        promise: Arc<Promise<M::Response>>,
    ) {
        let Submission { command, context, .. } = &submission;
        if M::is_large_read(command) {
            let state = self.lock_off_network_thread(&*coordinators.runtime);
            return self.handle(coordinators, state, submission, promise);
        }
        if (M::rarely_writes(command) || self.may_write_inline(coordinators))
            && let Some(state) = self.lock_if_idle()
            && !matches!(&*state, State::Active(active) if active.machine.is_expensive(command, context))
        {
            return self.handle(coordinators, state, submission, promise);
        }
        self.enqueue(coordinators, submission, promise);
    }

    /// Handles a command under the lock `state`, and then releases the lock.
    pub(super) fn handle(
        &self,
        coordinators: &Coordinators,
        mut state: MutexGuard<'_, State<M>>,
        submission: Submission<M>,
        promise: Arc<Promise<M::Response>>,
    ) {
        let Submission { command, context, guard } = submission;
        let reject = |state, error| {
            drop(state);
            promise.complete(M::refuse(&command, error));
        };
        let active = match &mut *state {
            State::Active(active) => active,
            State::Loading if self.has_failed() => return reject(state, ErrorCode::NotCoordinator),
            State::Loading => return reject(state, ErrorCode::CoordinatorLoadInProgress),
            &mut State::Unloaded(error) => return reject(state, error),
        };
        let Some(position) = active.update_position(&self.partition) else {
            return reject(state, ErrorCode::NotCoordinator);
        };
        // Everything that the shard has loaded is committed, but some of its own appends are not.
        let awaits_own_appends =
            (active.loaded_end..position.log_end).contains(&position.high_watermark);
        let may_respond_early = awaits_own_appends && active.machine.can_respond_early(&command);
        let ticket = Ticket(active.next_ticket);
        active.next_ticket += 1;
        active.promises.insert(ticket, promise);
        let before = active.deadline();
        let mut output = active.machine.handle(ticket, command, &context);
        // A read of committed state need not wait for those appends, so its response bypasses `uncommitted`.
        let is_early = may_respond_early && output.records.is_empty();
        let early = output.completions.pop_if(|(completed, _)| is_early && *completed == ticket);
        let mut effects = active.apply_output(&self.partition, output, guard, context.now);
        if let Some((_, response)) = early {
            let promise = active.promises.remove(&ticket);
            effects.responses.extend(promise.map(|promise| (promise, response)));
        }
        active.machine.log_events(coordinators);
        active.machine.finished(coordinators.runtime.now());
        let deadline = active.deadline();
        drop(state);
        // Schedule a tick only if the deadline moved earlier: the previous deadline already has one.
        let new_deadline = if deadline < before { deadline } else { Monotonic::NEVER };
        self.apply_effects(coordinators, effects, new_deadline);
    }
}

/// Returns the context for a command that comes from this broker rather than a client.
pub(crate) fn internal_context(runtime: &dyn Runtime) -> CommandContext {
    CommandContext {
        now: runtime.now(),
        client_id: ByteString::new(),
        client_host: ByteString::new(),
        principal: ByteString::new(),
        api_version: 0,
        random: runtime.random_u128(),
    }
}
