//! What the broker asks of the world around it: time, randomness, threads to run slow work on, and
//! a timer. `server` gives the real ones, `sim` virtual ones.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use ottla_config::BrokerConfig;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_runtime::MemoryPlan;

use crate::Broker;
use crate::broker::Call;
use crate::broker::jobs::Job;
use crate::clients::quotas::IpRates;
use crate::observability::audit::AuditEvent;

/// The broker's environment. All calls but [`Env::run_blocking`] return at once.
pub trait Env: Send + Sync + 'static {
    /// Reads both clocks.
    fn now(&self) -> Now;

    /// Reads the monotonic clock alone, to measure how long something took.
    fn monotonic(&self) -> Monotonic {
        self.now().monotonic
    }

    /// 64 unpredictable bits (in simulation: from the seed).
    fn random(&self) -> u64;

    /// Runs `Broker::run(job)` later, on a thread where it may block. Jobs of one
    /// [`crate::broker::jobs::JobQueue`] run in order of submission, in the lane `Data` only those of one
    /// partition, and a coordinator load beside them; otherwise jobs are independent of each other.
    fn submit(&self, job: Job);

    /// Calls `Broker::tick_data` or `Broker::tick` at `at` or earlier. Earlier requests stay in force.
    fn schedule(&self, at: Monotonic);

    /// Calls `Broker::tick_control` or `Broker::tick` at `at` or earlier. An environment with threads gives
    /// the control plane a timer of its own, so that heartbeats and elections never wait for partition I/O.
    fn schedule_control(&self, at: Monotonic) {
        self.schedule(at);
    }

    /// The default memory budgets, which follow the memory that the process may use.
    fn memory(&self) -> MemoryPlan {
        MemoryPlan::new(8 << 30)
    }

    /// Runs a long computation on the calling thread, while other threads serve that thread's connections.
    fn run_blocking(&self, work: &mut dyn FnMut()) {
        work();
    }

    /// Writes an event to the audit log, if there is one.
    fn audit(&self, _event: &AuditEvent<'_>) {}

    /// How long the oldest unfinished disk operation in a log directory has been running.
    fn disk_stall(&self, _log_dir: &Path) -> Duration {
        Duration::ZERO
    }

    /// Whether that operation may block request threads. An fsync that holds no partition lock does not.
    fn disk_stall_blocks(&self, _log_dir: &Path) -> bool {
        true
    }

    /// Sends a request to another node and later calls [`Call::complete`] with what became of it. Where
    /// there is no network, nothing is sent.
    fn send(&self, _call: Call) {}

    /// Answers a question of another node's console; `None` where there is no console. May take a while.
    fn report(&self, _broker: &Broker, _question: &[u8]) -> Option<Bytes> {
        None
    }

    /// Puts the limits on connections in force that a configuration and the quotas of addresses say.
    /// Without effect where no sockets are accepted.
    fn limit_connections(&self, _config: &BrokerConfig, _rates: &IpRates) {}

    /// Whether the keys and certificates that a changed configuration names for a listener can be used.
    ///
    /// # Errors
    /// They cannot: why.
    fn check_keys(&self, _config: &BrokerConfig, _listener: &str) -> Result<(), String> {
        Ok(())
    }

    /// The node cannot go on, and a restart may help: ends the process where there is one, with code 1.
    fn give_up(&self, _why: &str) {}

    /// Replaces the levels of the process log: comma-separated `level` or `target=level`, of which a
    /// later one wins. Without effect where no process log is kept.
    fn set_log_levels(&self, _directives: &str) {}
}
