//! A thread pool that grows when a job may start and no thread is idle, and shrinks when threads stay idle.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::backlog::{Backlog, Placement};
use crate::fail_stop::FailStop;

/// The stack size of a job thread. Untouched pages cost no memory.
const STACK_BYTES: usize = 1 << 20;

/// Runs jobs on as many threads as their [`Placement`]s allow.
pub(super) struct Pool<S, G, J> {
    name: &'static str,
    /// How long a thread waits for a job before it exits. The last thread never does.
    idle_timeout: Duration,
    fail_stop: FailStop,
    state: Mutex<State<S, G, J>>,
    exited: Condvar,
}

struct State<S, G, J> {
    backlog: Backlog<S, G, J>,
    /// `None` until [`Pool::start`].
    run: Option<Arc<dyn Fn(J) + Send + Sync>>,
    is_stopped: bool,
    threads: usize,
    /// The threads that were started or woken and have not looked for a job yet.
    waking: usize,
    /// The idle threads. The last one gets the next job, so that the others can time out.
    idle: Vec<Arc<Condvar>>,
}

impl<S, G, J> Pool<S, G, J>
where
    S: Ord + Copy + Send + 'static,
    G: Ord + Copy + Send + 'static,
    J: Send + 'static,
{
    pub(super) fn new(
        name: &'static str,
        idle_timeout: Duration,
        fail_stop: FailStop,
    ) -> Arc<Self> {
        let (backlog, idle) = (Backlog::new(), Vec::new());
        let state = State { backlog, run: None, is_stopped: false, threads: 0, waking: 0, idle };
        Arc::new(Self {
            name,
            idle_timeout,
            fail_stop,
            state: Mutex::new(state),
            exited: Condvar::new(),
        })
    }

    /// Starts running jobs with `run`, including those submitted before this call. `run` must not panic.
    pub(super) fn start(self: &Arc<Self>, run: Arc<dyn Fn(J) + Send + Sync>) {
        let mut state = self.state.lock();
        state.run = Some(run);
        self.wake_threads(&mut state);
    }

    pub(super) fn submit(self: &Arc<Self>, placement: Placement<S, G>, job: J) {
        let mut state = self.state.lock();
        if !state.is_stopped {
            state.backlog.push(placement, job);
            self.wake_threads(&mut state);
        }
    }

    /// Rejects further jobs. The threads exit once they have run the queued ones.
    pub(super) fn stop(&self) {
        let mut state = self.state.lock();
        state.is_stopped = true;
        for thread in &state.idle {
            thread.notify_one();
        }
    }

    /// Waits until every thread has exited, and drops the jobs that never had a thread. Call [`Self::stop`] first.
    pub(super) fn join(&self) {
        let mut state = self.state.lock();
        self.exited.wait_while(&mut state, |state| state.threads > 0);
        // A job refers to the environment that owns this pool, so a job that stayed would leak both.
        let unfinished = std::mem::replace(&mut state.backlog, Backlog::new());
        drop(state);
        drop(unfinished);
    }

    /// Wakes or starts a thread for each job that may start.
    fn wake_threads(self: &Arc<Self>, state: &mut State<S, G, J>) {
        while state.waking < state.backlog.ready() {
            if let Some(thread) = state.idle.pop() {
                thread.notify_one();
            } else {
                let Some(run) = state.run.clone() else { return };
                let pool = Arc::clone(self);
                let builder = thread::Builder::new().name(self.name.to_owned());
                match builder.stack_size(STACK_BYTES).spawn(move || pool.work(&*run)) {
                    Ok(_) => state.threads += 1,
                    // The job runs when one of the other threads is free.
                    Err(_) if state.threads > 0 => return,
                    // Fail: without a thread, requests would wait forever for their acknowledgements.
                    Err(error) => {
                        let reason = format!("failed to start a thread: {error}");
                        return self.fail_stop.internal_error(&reason);
                    }
                }
            }
            state.waking += 1;
        }
    }

    fn work(self: &Arc<Self>, run: &dyn Fn(J)) {
        ottla_platform::register_thread_heap();
        let wakeup = Arc::new(Condvar::new());
        let mut state = self.state.lock();
        state.waking -= 1;
        loop {
            while let Some((placement, job)) = state.backlog.pop() {
                self.wake_threads(&mut state);
                MutexGuard::unlocked(&mut state, || run(job));
                state.backlog.finish(placement);
            }
            if state.is_stopped || !self.wait_for_job(&mut state, &wakeup) {
                break;
            }
        }
        state.threads -= 1;
        self.exited.notify_all();
    }

    /// Returns false if the thread should exit instead.
    fn wait_for_job(
        &self,
        state: &mut MutexGuard<'_, State<S, G, J>>,
        wakeup: &Arc<Condvar>,
    ) -> bool {
        state.idle.push(Arc::clone(wakeup));
        if state.threads == 1 {
            wakeup.wait(state);
        } else {
            wakeup.wait_for(state, self.idle_timeout);
        }
        let Some(at) = state.idle.iter().rposition(|idle| Arc::ptr_eq(idle, wakeup)) else {
            // `wake_threads` took this thread off the list, to run a job.
            state.waking -= 1;
            return true;
        };
        // The wait timed out, or the pool was stopped. Only the last thread stays.
        state.idle.remove(at);
        state.threads == 1
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, mpsc};

    use super::*;

    type Work = Box<dyn FnOnce() + Send>;

    fn started(idle_timeout: Duration) -> Arc<Pool<u32, u32, Work>> {
        let pool = Pool::new("test", idle_timeout, FailStop::new());
        pool.start(Arc::new(|work: Work| work()));
        pool
    }

    #[test]
    fn jobs_run_in_parallel_up_to_the_limit_and_idle_threads_exit() {
        let pool = started(Duration::from_millis(1));
        assert_eq!(pool.state.lock().threads, 0);
        let (running, released) = (Arc::new(Barrier::new(7)), Arc::new(Barrier::new(7)));
        for sequence in 0..12 {
            let (running, released) = (Arc::clone(&running), Arc::clone(&released));
            let work = move || {
                running.wait();
                released.wait();
            };
            pool.submit(Placement { sequence, group: 0, limit: 6 }, Box::new(work));
        }
        for _ in 0..2 {
            running.wait();
            assert_eq!(pool.state.lock().threads, 6);
            released.wait();
        }
        pool.exited.wait_while(&mut pool.state.lock(), |state| state.threads > 1);
        pool.stop();
        pool.join();
    }

    #[test]
    fn a_pool_that_never_started_drops_its_jobs() {
        let pool: Arc<Pool<u32, u32, Arc<()>>> = Pool::new("test", Duration::ZERO, FailStop::new());
        let job = Arc::new(());
        pool.submit(Placement { sequence: 0, group: 0, limit: 1 }, Arc::clone(&job));
        pool.stop();
        pool.join();
        assert_eq!(Arc::strong_count(&job), 1);
    }

    #[test]
    fn stopping_runs_the_queued_jobs_in_order_and_no_later_ones() {
        let (pool, (sender, ran)) = (started(Duration::from_secs(60)), mpsc::channel());
        for job in 0..=300 {
            if job == 300 {
                pool.stop();
            }
            let sender = sender.clone();
            let placement = Placement { sequence: job % 3, group: 0, limit: 3 };
            pool.submit(placement, Box::new(move || sender.send(job).unwrap()));
        }
        pool.join();
        let ran: Vec<u32> = ran.try_iter().collect();
        assert_eq!(ran.len(), 300);
        assert!((0..3).all(|sequence| ran.iter().filter(|job| *job % 3 == sequence).is_sorted()));
    }
}
