//! Notices a network thread that blocks, and keeps the other connections running.
//!
//! The thread that takes an event from the runtime also handles the request, and wakes no other thread. If it blocks, as
//! in a write to a paused disk, no thread polls the sockets, and the connections that it was about to poll wait too.
//!
//! 1. Each thread records when its current task began ([`PollWatch`]). An alarm wakes the monitor's thread only when
//!    such a task is older than [`BLOCKED_AFTER`], or once after a busy period.
//! 2. The monitor wakes an idle worker, which polls the sockets, and gives the waiting connections to temporary tasks.
//! 3. Once several threads are blocked, or the only one, the spare worker starts ([`spare`]). Until they return, each poll
//!    first hands its worker to another thread, so that no further one can block.
//!
//! A wrong guess costs a few thread switches. It never changes a result, or the order of a connection's requests.

mod polls;
mod spare;
#[cfg(test)]
mod tests;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::{self, Builder, Handle, Runtime};

use self::polls::{Polls, WatchedThread};
use self::spare::Spare;
use crate::load::Stopwatch;
use crate::task::TaskHandle;

/// A task that runs for this long counts as blocked, unless its thread is runnable.
const BLOCKED_AFTER: Duration = Duration::from_millis(4);

/// With this many blocked threads, the next poll is likely to block too.
const BLOCKED_THREADS_MAX: usize = 2;

static MONITORS: Mutex<Vec<(runtime::Id, Weak<StallMonitor>)>> = Mutex::new(Vec::new());

thread_local! {
    /// The monitor of this thread's runtime, if that has one.
    static MONITOR: OnceCell<Arc<StallMonitor>> = const { OnceCell::new() };
    /// Set by this thread's first connection poll.
    static THREAD: OnceCell<WatchedThread> = const { OnceCell::new() };
}

/// Watches the network threads of one runtime.
pub struct StallMonitor {
    /// The number of workers, without the spare one.
    threads: usize,
    polls: Arc<Polls>,
    spare: Spare,
    connections: Mutex<BTreeMap<u64, TaskHandle>>,
    next_connection: AtomicU64,
    is_stopped: AtomicBool,
}

impl StallMonitor {
    /// Builds a runtime with `threads` workers, a spare one, and a monitor that ends with the runtime.
    ///
    /// The runtime's own tasks must not use `yield_now` or exhaust Tokio's cooperative budget: a worker defers their
    /// wakeups until it is idle, and a blocked or spare worker never is.
    ///
    /// # Errors
    /// A thread or a timer cannot be created.
    pub fn build_runtime(builder: &mut Builder, threads: usize) -> io::Result<Runtime> {
        let monitor = Arc::new(Self {
            threads,
            polls: Arc::new(Polls::new()?),
            spare: Spare::default(),
            connections: Mutex::default(),
            next_connection: AtomicU64::new(0),
            is_stopped: AtomicBool::new(false),
        });
        let of_workers = Arc::clone(&monitor);
        let on_start = move || {
            ottla_platform::register_thread_heap();
            MONITOR.with(|own| {
                own.get_or_init(|| Arc::clone(&of_workers));
            });
        };
        let runtime = builder.worker_threads(threads + 1).on_thread_start(on_start).build()?;
        let handle = runtime.handle().clone();
        MONITORS.lock().push((handle.id(), Arc::downgrade(&monitor)));
        let stop = StopOnDrop(Arc::clone(&monitor));
        runtime.spawn(async move {
            let _stop = stop;
            std::future::pending::<()>().await;
        });
        let thread = std::thread::Builder::new().name("ottla-stalls".to_owned());
        thread.stack_size(256 << 10).spawn(move || monitor.run(&handle))?;
        Ok(runtime)
    }

    /// Returns the monitor of a runtime from [`Self::build_runtime`].
    #[must_use]
    pub fn of(runtime: &Handle) -> Option<Arc<Self>> {
        MONITORS.lock().iter().find(|(id, _)| *id == runtime.id())?.1.upgrade()
    }

    /// Returns the number of network threads, which excludes the spare worker.
    #[must_use]
    pub const fn threads(&self) -> usize {
        self.threads
    }

    /// Whether a network thread is blocked now.
    #[must_use]
    pub fn has_blocked_threads(&self) -> bool {
        self.polls.blocked_threads() > 0
    }

    /// Returns the idle time of the spare worker that the runtime counts as busy.
    #[must_use]
    pub fn spare_time(&self) -> Duration {
        self.spare.held_time()
    }

    /// Whether a poll that blocks its worker could leave none. That lasts until the spare worker is held again.
    fn is_short_of_threads(&self) -> bool {
        self.needs_spare() || !self.spare.is_held()
    }

    fn needs_spare(&self) -> bool {
        self.polls.blocked_threads() >= self.threads.min(BLOCKED_THREADS_MAX)
    }

    fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Acquire)
    }

    fn hold_spare(&self) {
        // Busy workers do not steal the connections in this worker's queue.
        self.polls.request_rescue();
        self.spare.hold();
    }

    /// The monitor's thread.
    fn run(self: &Arc<Self>, runtime: &Handle) {
        loop {
            let overdue = self.polls.check(Instant::now());
            if self.is_stopped() {
                return;
            }
            if self.needs_spare() {
                self.spare.release();
            } else if self.spare.request_hold() {
                let monitor = Arc::clone(self);
                runtime.spawn(async move { monitor.hold_spare() });
            }
            if overdue.needs_rescue {
                let connections: Vec<_> = self.connections.lock().values().cloned().collect();
                connections.iter().for_each(|connection| connection.rescue(runtime));
            }
            if overdue.needs_rescue || overdue.is_any_runnable {
                // A new task wakes an idle worker, which then takes over the sockets.
                runtime.spawn(async {});
            }
            self.polls.wait();
        }
    }
}

/// Stops the monitor when the runtime drops its tasks.
struct StopOnDrop(Arc<StallMonitor>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        let monitor = &self.0;
        MONITORS.lock().retain(|(_, other)| other.as_ptr() != Arc::as_ptr(monitor));
        monitor.is_stopped.store(true, Ordering::Release);
        monitor.spare.close();
        monitor.polls.request_check();
    }
}

fn with_monitor<T>(action: impl FnOnce(&Arc<StallMonitor>) -> T) -> Option<T> {
    MONITOR.try_with(|monitor| monitor.get().map(action)).ok().flatten()
}

fn with_thread<T>(action: impl FnOnce(&WatchedThread) -> T) -> Option<T> {
    THREAD.try_with(|thread| thread.get().map(action)).ok().flatten()
}

/// Whether a connection must hand its worker to another thread before it is polled.
pub(crate) fn is_short_of_threads() -> bool {
    with_monitor(|monitor| monitor.is_short_of_threads()).unwrap_or(false)
}

/// Reports that the calling thread has woken a connection.
pub(crate) fn after_wakeup() {
    with_thread(WatchedThread::after_wakeup);
}

/// Runs `work`, which holds no worker, without the calling thread counting as blocked.
pub(crate) fn unwatched(work: impl FnOnce()) {
    let was_watched = with_thread(WatchedThread::end).unwrap_or(false);
    work();
    if was_watched {
        with_thread(|thread| thread.begin(Instant::now()));
    }
}

/// Has the monitor watch the calling thread until this is dropped.
pub(crate) struct PollWatch;

impl PollWatch {
    pub(crate) fn begin(stopwatch: &Stopwatch) -> Self {
        with_monitor(|monitor| {
            THREAD.with(|thread| {
                let thread = thread.get_or_init(|| WatchedThread::register(&monitor.polls));
                thread.begin(stopwatch.lap_start());
            });
        });
        Self
    }
}

impl Drop for PollWatch {
    fn drop(&mut self) {
        with_thread(WatchedThread::end);
    }
}

/// Keeps a connection in the list of its runtime's monitor.
pub(crate) struct Registration {
    monitor: Arc<StallMonitor>,
    id: u64,
}

impl Registration {
    /// Returns `None` if the calling thread's runtime has no monitor.
    pub(crate) fn new(connection: TaskHandle) -> Option<Self> {
        let monitor = with_monitor(Arc::clone)?;
        let id = monitor.next_connection.fetch_add(1, Ordering::Relaxed);
        monitor.connections.lock().insert(id, connection);
        Some(Self { monitor, id })
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.monitor.connections.lock().remove(&self.id);
    }
}
