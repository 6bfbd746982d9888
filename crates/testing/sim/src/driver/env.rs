//! The broker's environment on a virtual clock. It collects the broker's effects, which the driver turns into
//! events.

use ottla_broker::jobs::Job;
use ottla_broker::wait::Wake;
use ottla_broker::{Call, Env};
use ottla_protocol::ids::{Monotonic, Now};
use ottla_runtime::MemoryPlan;
use ottla_testkit::Rng;
use ottla_tiered::ObjectStore;
use parking_lot::Mutex;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::object_store::{StoreCall, StoreClient};

/// The [`Env`] of one broker process. It only records requests; the driver carries them out.
pub(crate) struct SimEnv {
    state: Mutex<State>,
    store: Arc<StoreClient>,
}

struct State {
    now: Now,
    rng: Rng,
    effects: Effects,
    /// The directory in which an operation hangs, and when the hang began.
    stall: Option<(&'static str, Monotonic)>,
    /// The time during which the background fsyncs of all directories hang.
    sync_stall: Range<u64>,
    /// Whether the code that runs now would have a thread that never writes to a log directory.
    forbids_writes: bool,
}

/// The effects that the broker has requested since the last [`SimEnv::take`].
#[derive(Default)]
pub(crate) struct Effects {
    pub(crate) jobs: Vec<Job>,
    /// The requested times of `Broker::tick_data`.
    pub(crate) ticks: Vec<u64>,
    /// The requested times of `Broker::tick_control`.
    pub(crate) control_ticks: Vec<u64>,
    /// The connections that must be polled.
    pub(crate) woken: Vec<u64>,
    /// Requests to other nodes.
    pub(crate) calls: Vec<Call>,
    /// Requests to the object store.
    pub(crate) store_calls: Vec<StoreCall>,
    /// The reason why the process exits.
    pub(crate) exit: Option<String>,
}

impl SimEnv {
    /// Creates an environment with its own random number generator.
    #[must_use]
    pub(crate) fn new(now: Now, rng: Rng) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State {
                now,
                rng,
                effects: Effects::default(),
                stall: None,
                sync_stall: 0..0,
                forbids_writes: false,
            }),
            store: Arc::default(),
        })
    }

    /// Sets the monotonic clock and the wall clock.
    pub(crate) fn set_now(&self, now: Now) {
        self.state.lock().now = now;
    }

    /// Records that an operation in `dir` starts to hang now. Does nothing if a hang is already recorded.
    pub(crate) fn begin_stall(&self, dir: &'static str) {
        let mut state = self.state.lock();
        let now = state.now.monotonic;
        state.stall.get_or_insert((dir, now));
    }

    pub(crate) fn stall_syncs(&self, during: Range<u64>) {
        self.state.lock().sync_stall = during;
    }

    pub(crate) fn has_sync_stall(&self, now: u64) -> bool {
        self.state.lock().sync_stall.contains(&now)
    }

    pub(crate) fn end_stall(&self) {
        self.state.lock().stall = None;
    }

    /// Runs `work` as a server's timer thread or metadata thread does, which leaves all writes to jobs.
    pub(crate) fn without_writes<T>(&self, work: impl FnOnce() -> T) -> T {
        self.state.lock().forbids_writes = true;
        let result = work();
        self.state.lock().forbids_writes = false;
        result
    }

    pub(crate) fn take(&self) -> Effects {
        let effects = std::mem::take(&mut self.state.lock().effects);
        Effects { store_calls: self.store.take(), ..effects }
    }

    /// Takes the submitted jobs, and leaves the other effects.
    pub(crate) fn take_jobs(&self) -> Vec<Job> {
        std::mem::take(&mut self.state.lock().effects.jobs)
    }
}

impl Env for SimEnv {
    fn now(&self) -> Now {
        self.state.lock().now
    }

    fn random(&self) -> u64 {
        self.state.lock().rng.next_u64()
    }

    fn submit(&self, job: Job) {
        self.state.lock().effects.jobs.push(job);
    }

    fn schedule(&self, at: Monotonic) {
        if at != Monotonic::NEVER {
            self.state.lock().effects.ticks.push(at.0);
        }
    }

    fn schedule_control(&self, at: Monotonic) {
        if at != Monotonic::NEVER {
            self.state.lock().effects.control_ticks.push(at.0);
        }
    }

    fn memory(&self) -> MemoryPlan {
        MemoryPlan::new(8 << 30)
    }

    fn run_blocking(&self, work: &mut dyn FnMut()) {
        work();
    }

    fn disk_stall(&self, log_dir: &Path) -> Duration {
        let state = self.state.lock();
        let stall = state.stall.filter(|(dir, _)| log_dir == Path::new(dir));
        let (now, syncs) = (state.now.monotonic.0, &state.sync_stall);
        let since = stall.map(|(_, since)| since.0).or(syncs.contains(&now).then_some(syncs.start));
        Duration::from_micros(since.map_or(0, |since| now - since))
    }

    fn disk_stall_blocks(&self, log_dir: &Path) -> bool {
        self.state.lock().stall.is_some_and(|(dir, _)| log_dir == Path::new(dir))
    }

    fn disk_pause(&self, log_dir: &Path) -> Duration {
        if self.disk_stall_blocks(log_dir) { self.disk_stall(log_dir) } else { Duration::ZERO }
    }

    fn has_blocked_threads(&self) -> bool {
        self.state.lock().stall.is_some()
    }

    fn may_write_inline(&self, log_dir: &Path) -> bool {
        let forbids_writes = self.state.lock().forbids_writes;
        !forbids_writes && self.disk_pause(log_dir).is_zero()
    }

    fn give_up(&self, why: &str) {
        self.state.lock().effects.exit = Some(why.to_owned());
    }

    fn send(&self, call: Call) {
        self.state.lock().effects.calls.push(call);
    }

    fn object_store(&self) -> Option<Arc<dyn ObjectStore>> {
        Some(Arc::clone(&self.store) as Arc<dyn ObjectStore>)
    }
}

/// Wakes one connection.
pub(crate) struct ConnectionWake {
    pub(crate) env: Arc<SimEnv>,
    pub(crate) connection: u64,
}

impl Wake for ConnectionWake {
    fn wake(&self) {
        self.env.state.lock().effects.woken.push(self.connection);
    }
}
