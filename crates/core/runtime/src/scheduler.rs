//! The interfaces through which a component reads the time and runs blocking work.

use std::path::Path;
use std::time::Duration;

use ottla_protocol::Uuid;
use ottla_protocol::ids::{Monotonic, Now};

use crate::MemoryPlan;

/// The backoff of [`Scheduler::retry`].
const RETRY_BACKOFF_MS: i64 = 500;

/// The services of the host, which is the server or the simulation. Only [`Runtime::run_blocking`] may block.
pub trait Runtime: Send + Sync + 'static {
    /// Reads the wall clock and the monotonic clock.
    fn now(&self) -> Now;
    /// Reads only the monotonic clock, which is cheaper.
    fn monotonic(&self) -> Monotonic;
    /// Returns 64 unpredictable bits. The simulation derives them from its seed.
    fn random(&self) -> u64;
    /// Requests a tick of the data plane (partitions, replication, coordinators) at `at` or earlier.
    fn schedule(&self, at: Monotonic);
    /// Requests a tick of the control plane at `at` or earlier. Its timer never waits for partition I/O.
    fn schedule_control(&self, at: Monotonic);
    /// Returns the default memory budgets of this process.
    fn memory(&self) -> MemoryPlan;
    /// Runs long `work` on the calling thread. Other threads take over that thread's connections meanwhile.
    fn run_blocking(&self, work: &mut dyn FnMut());
    /// Returns how long the oldest unfinished disk operation in a log directory has been running.
    fn disk_stall(&self, log_dir: &Path) -> Duration;
    /// Whether the oldest unfinished disk operation in a log directory may block request threads. An fsync
    /// that holds no partition lock does not.
    fn disk_stall_blocks(&self, log_dir: &Path) -> bool;
    /// Ends the process after a fatal error that a restart may fix.
    fn exit(&self, reason: &str);
    /// Like [`Runtime::disk_stall`], but without fsyncs.
    fn disk_pause(&self, log_dir: &Path) -> Duration;
    /// Whether the calling thread may write to a log directory itself, rather than in a job. A timer thread and the
    /// metadata publisher may not, because any write can pause. Nor may a network thread while the directory is known to be slow.
    fn may_write_inline(&self, log_dir: &Path) -> bool;

    /// Returns 128 unpredictable bits.
    fn random_u128(&self) -> u128 {
        (u128::from(self.random()) << 64) | u128::from(self.random())
    }

    /// Returns a random UUID.
    fn random_uuid(&self) -> Uuid {
        Uuid::from_random(self.random_u128().to_be_bytes())
    }
}

/// Runs a component's jobs, of type `J`, on threads where they may block.
pub trait Scheduler<J>: Runtime {
    /// Queues a job. It never runs on the calling thread, so the caller may hold locks.
    fn submit(&self, job: J);
    /// Queues a job at the time `at`.
    fn submit_at(&self, at: Monotonic, job: J);

    /// Queues a job after a delay.
    fn submit_after(&self, delay_ms: i64, job: J) {
        self.submit_at(self.monotonic().plus_millis(delay_ms), job);
    }

    /// Queues a job that failed for lack of disk space or file descriptors, after a backoff.
    fn retry(&self, job: J) {
        self.submit_after(RETRY_BACKOFF_MS, job);
    }
}
