//! The broker's interface to its host: clocks, randomness, background threads, timers and the network.
//! `server` provides real implementations, and `sim` simulated ones.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_config::BrokerConfig;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_runtime::MemoryPlan;
use ottla_tiered::ObjectStore;

use crate::Broker;
use crate::broker::Call;
use crate::broker::jobs::Job;
use crate::clients::quotas::IpRates;
use crate::observability::audit::{AuditEvent, Forwarder};

/// The broker's environment. Only [`Env::run_blocking`] and [`Env::report`] may take long to return.
///
/// Every method that selects a path in the core is required. The methods with a default serve the parts that only the
/// server has: the audit log, the console, the listeners and the process log.
pub trait Env: Send + Sync + 'static {
    /// Reads the wall clock and the monotonic clock.
    fn now(&self) -> Now;

    /// Reads only the monotonic clock, to measure a duration.
    fn monotonic(&self) -> Monotonic {
        self.now().monotonic
    }

    /// Returns 64 unpredictable bits; the simulation derives them from its seed.
    fn random(&self) -> u64;

    /// Runs `Broker::run_job(job)` later, on a thread that may block. Jobs with the same [`Job::queue`] and
    /// [`Job::sequence`] run one at a time, in submission order. All others may run in parallel.
    fn submit(&self, job: Job);

    /// Schedules `Broker::tick_data` or `Broker::tick` for `at` or earlier. Ticks already scheduled remain.
    fn schedule(&self, at: Monotonic);

    /// Calls `Broker::tick_control` or `Broker::tick` at `at` or earlier. An environment with threads gives
    /// the control plane a timer of its own, so that heartbeats and elections never wait for partition I/O.
    fn schedule_control(&self, at: Monotonic);

    /// Returns the default memory budgets, which scale with the process's memory limit.
    fn memory(&self) -> MemoryPlan;

    /// Runs a long computation on the calling thread. Other threads take over its connections meanwhile.
    fn run_blocking(&self, work: &mut dyn FnMut());

    /// Writes an event to the audit log, if there is one. `forwarder` is set for a request that arrived in an Envelope.
    fn audit(&self, _event: &AuditEvent<'_>, _forwarder: Option<&Forwarder>) {}

    /// Returns how long the oldest unfinished disk operation in a log directory has been running.
    fn disk_stall(&self, log_dir: &Path) -> Duration;

    /// Whether the operation that [`Env::disk_stall`] measures may block request threads. False for an fsync
    /// that holds no partition lock.
    fn disk_stall_blocks(&self, log_dir: &Path) -> bool;

    /// Like [`Env::disk_stall`], but without fsyncs, which rarely hold a partition's lock.
    fn disk_pause(&self, log_dir: &Path) -> Duration;

    /// Whether a network thread has been blocked for several milliseconds. This must be cheap.
    fn has_blocked_threads(&self) -> bool;

    /// See [`ottla_runtime::Runtime::may_write_inline`].
    fn may_write_inline(&self, log_dir: &Path) -> bool;

    /// Sends a request to another node, and passes the response or error to [`Call::complete`].
    fn send(&self, call: Call);

    /// Returns the object store of tiered storage. A broker that enables tiered storage calls this once, and
    /// does not start without a store.
    fn object_store(&self) -> Option<Arc<dyn ObjectStore>>;

    /// Answers a query from another node's web console; `None` if this node has no console. May block.
    fn report(&self, _broker: &Broker, _request: &[u8]) -> Option<Bytes> {
        None
    }

    /// Returns this node's health report for a client; `None` if the node keeps none. Must not block.
    fn health_report(&self) -> Option<Bytes> {
        None
    }

    /// Accepts the health report of another node, and returns this controller's. Must not block.
    fn exchange_health_reports(&self, _received: &[u8]) -> Option<Bytes> {
        None
    }

    /// Applies the configured connection limits and the per-IP rate quotas to the listeners, if any.
    fn limit_connections(&self, _config: &BrokerConfig, _rates: &IpRates) {}

    /// Validates a listener's TLS keys and certificates in `config`, a changed configuration.
    ///
    /// # Errors
    /// A message that explains why they are unusable.
    fn check_keys(&self, _config: &BrokerConfig, _listener: &str) -> Result<(), String> {
        Ok(())
    }

    /// Exits with code 1 after a fatal error that a restart may fix.
    fn give_up(&self, reason: &str);

    /// Replaces the levels of the process log, if there is one. The directives are a comma-separated list of
    /// `level` or `target=level`; later entries override earlier ones.
    fn set_log_levels(&self, _directives: &str) {}
}
