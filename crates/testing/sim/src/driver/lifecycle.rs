//! Runs the processes as the server does: startup, timers, jobs, shutdown and crashes.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker::{Env, Stage};
use ottla_protocol::ErrorCode;

use super::machine::{CrashKind, JobQueueKey, Phase};
use super::network::ConnectionId;
use super::peers::PeerKey;
use super::storage::DiskFault;
use super::{Event, RETRY, Simulation};
use crate::faults::schedule::FaultKind;
use crate::time::{SECOND, jitter};
use crate::topology::NodeId;
use crate::violation::ViolationKind;

/// How long a controlled shutdown waits for other brokers to take over.
const CONTROLLED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// The same in a busy run, where a deadline checks the shutdown. This is the server's value.
const BUSY_SHUTDOWN_TIMEOUT: Duration = Duration::from_mins(5);
/// The longest extra delay of a job on a slow machine.
const SLOW: u64 = SECOND / 2;

/// The errors after which a broker repeats its registration until the timeout.
const RETRIED: [ErrorCode; 4] = [
    ErrorCode::RequestTimedOut,
    ErrorCode::NotController,
    ErrorCode::KafkaStorageError,
    ErrorCode::DuplicateBrokerRegistration,
];

/// A timer of the broker. The server runs each on its own thread.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Timer {
    Control,
    Data,
}

/// A unit of work in a process. It waits while the process is paused and is dropped when the process ends.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Task {
    Tick(Timer),
    Job(JobQueueKey),
    /// Continues the suspended job of this queue, if it is due.
    Resume(JobQueueKey),
    Poll(ConnectionId),
    /// Times out the request to this peer that has this sequence number, if it is still in flight.
    Timeout(PeerKey, u64),
    /// Continues the call to the object store that has this number.
    Store(u64),
    OpenLog,
    BeginShutdown,
    ShutDown,
}

impl Simulation {
    pub(crate) fn schedule(&mut self, at: u64, id: NodeId, task: Task) {
        self.at(at, Event::Task { id, incarnation: self.machines[id].incarnation, task });
    }

    pub(crate) fn set_clock(&mut self, id: NodeId) {
        let now = self.machines[id].clock(self.now);
        self.machines[id].running().env.set_now(now);
        self.machines[id].storage.set_time(now.wall);
    }

    pub(crate) fn run_task(&mut self, id: NodeId, task: Task) {
        let machine = &self.machines[id];
        if self.now < machine.paused_until {
            // Run the task at a random time just after the pause, because threads resume in any order.
            let at = machine.paused_until + self.rng.below(1000);
            return self.schedule(at, id, task);
        }
        self.set_clock(id);
        let machine = &self.machines[id];
        let is_blocked = match task {
            Task::Job(key) => machine.is_stalled(key, self.now) || machine.job_hangs(key),
            Task::Store(number) => machine.store_call_hangs(number),
            Task::OpenLog | Task::ShutDown => machine.hangs(|_| true),
            Task::Tick(Timer::Data) => {
                machine.hang_holds_locks && machine.hangs(|dir| machine.has_replica_in(dir))
            }
            _ => false,
        };
        if is_blocked {
            return self.schedule(self.now + RETRY, id, task);
        }
        let process = self.machines[id].running();
        match task {
            Task::Tick(timer)
                if process.tick_at[timer as usize].take_if(|at| *at <= self.now).is_none() =>
            {
                return;
            }
            Task::Tick(timer) => self.tick(id, timer),
            Task::Job(key) => self.run_job(id, key),
            Task::Resume(key) => self.resume_job(id, key),
            Task::Poll(connection) if !self.serve(id, connection) => return,
            Task::Timeout(key, number) if !self.time_out_call(id, key, number) => return,
            Task::Poll(_) | Task::Timeout(..) => {}
            Task::Store(number) => self.continue_store_call(id, number),
            Task::OpenLog => self.open_log(id),
            Task::BeginShutdown => self.begin_shutdown(id),
            Task::ShutDown => self.shut_down(id),
        }
        self.apply_effects(id);
        self.check_after(id, task);
    }

    fn check_after(&mut self, id: NodeId, task: Task) {
        // The checkers take locks, which would end the suspension of a job that holds one.
        if let (Task::Job(key) | Task::Resume(key), Some(process)) =
            (task, &self.machines[id].process)
            && process.running_jobs.contains(&key)
            && self.profile.tiering().is_none()
        {
            return;
        }
        // Checks are costly, so skip them after a tick, which acts only through jobs and requests. Also skip
        // them on a single node, which handles far more requests and is checked periodically.
        if matches!(task, Task::Tick(_)) || self.profile.is_single_node() {
            return;
        }
        self.forget_interrupted_moves(id);
        let checked = self.check_expiry(id).and_then(|()| self.check_node(id));
        if let Err(violation) = checked.and_then(|()| self.check_tiered_replicas(id)) {
            self.model.violate(violation);
        }
    }

    fn tick(&mut self, id: NodeId, timer: Timer) {
        let process = self.machines[id].running();
        let next = process.env.without_writes(|| match timer {
            Timer::Control => process.broker.tick_control(),
            Timer::Data => process.broker.tick_data(),
        });
        match timer {
            Timer::Control => process.env.schedule_control(next),
            Timer::Data => process.env.schedule(next),
        }
        if self.profile.is_single_node() {
            self.trace.note(self.now, format_args!("{timer:?} tick, next at {}", next.0));
            if next.0 <= self.now {
                let message =
                    format!("the tick at {} scheduled the next one at {}", self.now, next.0);
                self.model.violate(ViolationKind::Livelock.with(message));
            }
        }
    }

    pub(super) fn run_soon(&mut self, id: NodeId, task: Task) {
        let extra = if self.now < self.machines[id].slow_until { SLOW } else { 0 };
        let at = self.now + self.rng.below(self.job_delay_max + extra + 1);
        self.schedule(at, id, task);
    }

    /// The longest wait of a Fetch for the verification of old batches: for its own job, and for two before it.
    pub(super) fn verification_max(&self) -> u64 {
        let was_slow =
            self.machines.all().iter().any(|it| it.slow_until > self.now.saturating_sub(3 * SLOW));
        3 * (self.job_delay_max + if was_slow { SLOW } else { 0 })
    }

    /// Carries out the effects that the node's broker has requested: timers, jobs, polls, requests and exit.
    pub(crate) fn apply_effects(&mut self, id: NodeId) {
        self.advance_phase(id);
        if let Some(crash_kind) = self.machines[id].failed() {
            return self.crash(id, crash_kind, 0);
        }
        let Some(process) = &mut self.machines[id].process else { return };
        let mut effects = process.env.take();
        if let Some(reason) = effects.exit {
            return self.exit(id, &reason);
        }
        for (timer, ticks) in
            [(Timer::Control, effects.control_ticks), (Timer::Data, effects.ticks)]
        {
            let next = &mut self.machines[id].running().tick_at[timer as usize];
            if let Some(tick) = ticks.into_iter().min()
                && next.is_none_or(|at| tick < at)
            {
                *next = Some(tick);
                self.schedule(tick, id, Task::Tick(timer));
            }
        }
        for job in effects.jobs {
            self.queue_job(id, job);
        }
        effects.woken.sort_unstable();
        for connection in effects.woken {
            let at = self.now + jitter(&mut self.rng, self.wake_delay_max);
            self.poll_at(at, id, connection);
        }
        for call in effects.calls {
            self.queue_call(id, call);
        }
        for call in effects.store_calls {
            self.begin_store_call(id, call);
        }
    }

    /// Continues a startup or shutdown that has reached its next stage.
    fn advance_phase(&mut self, id: NodeId) {
        let Some(process) = &mut self.machines[id].process else { return };
        match (&process.phase, process.broker.stage()) {
            (Phase::Registering, Stage::Registered) => {
                process.phase = Phase::Opening(process.broker.take_over_metadata());
                self.run_soon(id, Task::OpenLog);
            }
            (Phase::Leaving, stage) if stage != Stage::Leaving => {
                process.phase = Phase::Resigned;
                if !process.broker.quorum.is_alone() {
                    process.broker.quorum.begin_shutdown();
                }
                self.run_soon(id, Task::ShutDown);
            }
            // Like Kafka, a broker exits after `initial.broker.registration.timeout.ms`.
            (_, Stage::Refused(error)) if RETRIED.contains(&error) => {
                self.crash(id, CrashKind::Kill, SECOND)
            }
            (_, Stage::Refused(error)) => self.exit(id, &format!("registration failed: {error}")),
            _ => {}
        }
    }

    /// Opens one log per task, so that metadata keeps arriving during startup. Starts serving after the last.
    fn open_log(&mut self, id: NodeId) {
        let process = self.machines[id].running();
        let Phase::Opening(tasks) = &mut process.phase else { return };
        if !tasks.is_empty() {
            let task = tasks.swap_remove(self.rng.below(tasks.len() as u64) as usize);
            process.broker.open_log(&task);
            return self.run_soon(id, Task::OpenLog);
        }
        if let Err(reason) = process.serve() {
            return self.exit(id, &reason);
        }
        let logs = self.machines[id].logs();
        self.trace.note(self.now, format_args!("node {id} has opened its logs: {logs}"));
    }

    pub(crate) fn start(&mut self, id: NodeId) {
        let machine = &mut self.machines[id];
        if machine.process.is_some() {
            return;
        }
        if self.now < machine.down_until || machine.hangs(|_| true) {
            let at = machine.down_until.max(self.now + RETRY);
            return self.at(at, Event::Start(id));
        }
        self.trace.note(self.now, format_args!("node {id} starts"));
        self.forget_interrupted_moves(id);
        self.damage_files(id);
        self.damage_metadata(id);
        self.damage_logs(id);
        if self.topology.deletes_quorum_state {
            self.delete_quorum_state(id);
        }
        let machine = &mut self.machines[id];
        machine.has_power = true;
        let is_single_node = self.profile.is_single_node();
        self.model.counts.starts += u64::from(is_single_node);
        if let Err(reason) = machine.start(self.now, is_single_node, &mut self.rng) {
            return self.exit(id, &reason);
        }
        self.check_metadata_findings(id);
        self.audit_restart(id);
        self.apply_effects(id);
    }

    /// Handles SIGTERM: begins a graceful shutdown, or kills the process if it is not serving.
    fn begin_shutdown(&mut self, id: NodeId) {
        if !self.machines[id].serves() {
            return self.crash(id, CrashKind::Kill, 0);
        }
        let process = self.machines[id].running();
        process.phase = Phase::Leaving;
        let broker = &process.broker;
        if !broker.quorum.is_alone() || broker.image().has_active_broker_besides(broker.node_id()) {
            let is_busy = self.topology.load.is_some();
            broker.begin_controlled_shutdown(if is_busy {
                BUSY_SHUTDOWN_TIMEOUT
            } else {
                CONTROLLED_SHUTDOWN_TIMEOUT
            });
        }
        self.update_health();
    }

    pub(crate) fn shut_down(&mut self, id: NodeId) {
        self.finish_jobs(id);
        self.machines[id].running().shut_down();
        if self.machines[id].failed().is_none() {
            let logs = self.machines[id].logs();
            self.trace.note(self.now, format_args!("node {id} has stopped: {logs}"));
            self.end_process(id, None);
        }
    }

    /// Ends a process that exits with an error and schedules its restart. Reports a violation unless a fault
    /// explains the exit.
    fn exit(&mut self, id: NodeId, reason: &str) {
        self.trace.note(self.now, format_args!("node {id} exits: {reason}"));
        let machine = &self.machines[id];
        let crash_kind = machine.failed();
        let is_expected = explains_exit(machine.storage.fault(), machine.serves());
        // A failed fsync also explains the exit: the broker exits if one fails in its metadata directory.
        if crash_kind.is_none() && !is_expected && !machine.storage.has_sync_error {
            self.model.violate(
                ViolationKind::HealthyNodeFailed.with(format!("node {id} exits: {reason}")),
            );
        }
        // A single node has a short run, so it restarts as soon as its disk has space.
        let backoff = if self.profile.is_single_node() {
            self.faults.full_until.saturating_sub(self.now)
        } else {
            3 * SECOND
        };
        self.crash(id, crash_kind.unwrap_or(CrashKind::Kill), backoff);
    }

    /// Ends a process abruptly. The node stays down for at least `downtime`.
    pub(crate) fn crash(&mut self, id: NodeId, crash_kind: CrashKind, downtime: u64) {
        self.trace.note(self.now, format_args!("node {id} crashes: {crash_kind:?}"));
        let machine = &mut self.machines[id];
        self.crashes += u32::from(machine.process.is_some());
        machine.down_until = machine.down_until.max(self.now + downtime);
        self.end_process(id, Some(crash_kind));
    }

    /// Ends a process and schedules its next start. `crash` is `None` after a graceful shutdown.
    fn end_process(&mut self, id: NodeId, crash: Option<CrashKind>) {
        let machine = &mut self.machines[id];
        let crash = if machine.storage.has_sync_error { Some(CrashKind::PowerLoss) } else { crash };
        // After a single node's graceful shutdown, leave unsynced writes unsynced, so that a later power loss
        // exposes any fsync that the shutdown omitted.
        let keeps_disk = crash.is_none() && self.profile.is_single_node();
        let crash_kind = crash.unwrap_or(CrashKind::Kill);
        if !keeps_disk {
            machine.storage.disk.kill();
            machine.pending_crash = None;
        }
        // The disk is dead and the effects are dropped, so the rest of a suspended job changes nothing.
        self.finish_jobs(id);
        let machine = &mut self.machines[id];
        machine.incarnation += 1;
        // The process may not have stored its hold on expiry yet.
        self.faults.has_unnoticed_clock_jump |=
            machine.clock_offset_ms > 0 && self.faults.injected.contains_key(&FaultKind::ClockJump);
        machine.paused_until = 0;
        machine.stalled_queues.clear();
        machine.has_power &= crash_kind == CrashKind::Kill;
        let broker = machine.process.take().map(|process| {
            self.close_sockets(&process, crash_kind);
            let (env, broker) = (Arc::clone(&process.env), Arc::downgrade(&process.broker));
            drop(process);
            // Drop the pending effects: their requests hold references to the broker.
            drop(env.take());
            broker
        });
        self.record_exit(crash, broker);
        match crash_kind {
            _ if keeps_disk => {}
            CrashKind::Kill => self.machines[id].storage.write_back(),
            CrashKind::PowerLoss => self.damage_disk(id, |storage, rng| {
                storage.boots += 1;
                storage.replace(storage.disk.crash(rng.next_u64()));
            }),
        }
        self.update_health();
        self.at(self.machines[id].down_until.max(self.now + SECOND / 100), Event::Start(id));
    }
}

fn explains_exit(fault: Option<DiskFault>, is_serving: bool) -> bool {
    match fault {
        // A full disk may prevent a start but must not end a running node.
        Some(DiskFault::Capacity(_) | DiskFault::Full(_)) => !is_serving,
        Some(DiskFault::BadSector(_)) => false,
        fault => fault.is_some(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failed_disk_may_end_a_running_node() {
        assert!(explains_exit(Some(DiskFault::Failed("/data0")), true));
        assert!(explains_exit(Some(DiskFault::Full("/data0")), false));
        assert!(!explains_exit(Some(DiskFault::Full("/data0")), true));
        assert!(!explains_exit(Some(DiskFault::BadSector("/data0")), false));
        assert!(!explains_exit(None, false));
    }
}
