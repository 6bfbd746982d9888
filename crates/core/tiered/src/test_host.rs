//! A scheduler with a manual clock.

use std::path::Path;
use std::time::Duration;

use ottla_locks::Mutex;
use ottla_protocol::ids::{Monotonic, Now, Timestamp};
use ottla_runtime::{MemoryPlan, Runtime, Scheduler};

use crate::RemoteJob;

#[derive(Default)]
pub(crate) struct Host {
    now: Mutex<Monotonic>,
    jobs: Mutex<Vec<(Monotonic, RemoteJob)>>,
}

impl Host {
    pub(crate) fn advance(&self, ms: i64) {
        let now = self.monotonic().plus_millis(ms);
        *self.now.lock() = now;
    }

    /// Runs the jobs that are due, but not those that they submit.
    pub(crate) fn run_due(&self) {
        let now = self.monotonic();
        let due: Vec<_> = self.jobs.lock().extract_if(.., |(at, _)| *at <= now).collect();
        for (_, job) in due {
            job.run();
        }
    }
}

impl Runtime for Host {
    fn now(&self) -> Now {
        Now { monotonic: self.monotonic(), wall: Timestamp(self.monotonic().0 as i64 / 1000) }
    }
    fn monotonic(&self) -> Monotonic {
        *self.now.lock()
    }
    fn random(&self) -> u64 {
        0
    }
    fn schedule(&self, _: Monotonic) {}
    fn schedule_control(&self, _: Monotonic) {}
    fn memory(&self) -> MemoryPlan {
        MemoryPlan::new(1 << 30)
    }
    fn run_blocking(&self, work: &mut dyn FnMut()) {
        work();
    }
    fn disk_stall(&self, _: &Path) -> Duration {
        Duration::ZERO
    }
    fn disk_stall_blocks(&self, _: &Path) -> bool {
        false
    }
    fn disk_pause(&self, _: &Path) -> Duration {
        Duration::ZERO
    }
    fn may_write_inline(&self, _: &Path) -> bool {
        true
    }
    fn exit(&self, reason: &str) {
        panic!("{reason}");
    }
}

impl Scheduler<RemoteJob> for Host {
    fn submit(&self, job: RemoteJob) {
        self.submit_at(Monotonic(0), job);
    }
    fn submit_at(&self, at: Monotonic, job: RemoteJob) {
        self.jobs.lock().push((at, job));
    }
}
