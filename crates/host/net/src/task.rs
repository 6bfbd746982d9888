//! Connections that one thread wakes run on that thread, one after the other.
//!
//! The runtime wakes a second thread as soon as two tasks are ready. That costs more than a small request, and two are
//! ready all the time: a record is awaited by followers and consumers, and their next fetches arrive together. So only
//! the first connection that a thread wakes is given to the runtime. The others queue behind it, and its task polls them.
//!
//! Every connection still has a task of its own, which polls it whenever other threads are worth waking: its last poll was
//! long, the queue has run for long, or the thread has hardly any pause (`load.rs`). A poll that is long without
//! warning, as on a paused disk, holds up the connections behind it until `stalls.rs` notices it.
//!
//! A task that is in [`run_blocking`], or may be stuck on a blocked thread, accepts no queue. The blocking connection may
//! not be its own, which temporary tasks then poll.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};

use tokio::runtime;
use tokio::task::coop::unconstrained;

use crate::load::{self, Stopwatch};
use crate::stalls::{self, PollWatch, Registration};
use crate::sync::{Mutex, thread_local};

/// Most connections behind one. The next one begins another queue, which another thread may take.
const QUEUE_MAX: usize = 8;

thread_local! {
    /// The task behind which connections queue that this thread wakes.
    static HEAD: RefCell<Weak<Shared>> = RefCell::default();
    /// The task that this thread is running.
    static CURRENT: RefCell<Weak<Shared>> = RefCell::default();
}

type Work = Box<dyn FnMut(&mut Context<'_>, &mut Stopwatch) -> Poll<()> + Send>;

/// The future that the runtime is given for a connection. Dropping it ends the connection.
pub(crate) struct Task(Arc<Shared>);

/// The stall monitor's reference to a connection.
#[derive(Clone)]
pub(crate) struct TaskHandle(Weak<Shared>);

/// The waker of a connection.
struct Shared {
    /// No connection runs on threads of another runtime: the controller has its own.
    runtime: runtime::Id,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Absent while it is polled, and after its end.
    work: Option<Work>,
    /// A poll is owed: the connection is in a queue, its own task is woken, or the thread that polls it will do that.
    is_woken: bool,
    is_done: bool,
    /// Its last poll was short.
    is_light: bool,
    /// Has the runtime poll the [`Task`].
    own: Option<Waker>,
    /// The runtime is to poll its task.
    is_scheduled: bool,
    /// The runtime is polling its task.
    is_running: bool,
    /// Its task runs or is about to, and will look at `queue`.
    is_head: bool,
    queue: VecDeque<Arc<Shared>>,
    /// The runtime for temporary tasks, while its own task may be unable to poll it.
    blocked: Option<runtime::Handle>,
    registration: Option<Registration>,
}

impl Task {
    /// A task for `work`, to be spawned on `runtime`. Each call of `work` is one poll, which ends a lap of the
    /// stopwatch. All polls get the same waker, whichever task makes them.
    pub(crate) fn new(
        work: impl FnMut(&mut Context<'_>, &mut Stopwatch) -> Poll<()> + Send + 'static,
        runtime: runtime::Id,
    ) -> Self {
        let state = State { work: Some(Box::new(work)), is_woken: true, ..State::default() };
        let shared = Arc::new(Shared { runtime, state: Mutex::new(state) });
        let registration = Registration::new(TaskHandle(Arc::downgrade(&shared)));
        shared.state.lock().registration = registration;
        Self(shared)
    }
}

impl TaskHandle {
    /// Lets temporary tasks poll the connection, and releases its queue, if its task may be stuck on a blocked thread.
    /// That thread may be running the task, or may have scheduled it where no other thread can steal it.
    pub(crate) fn rescue(&self, runtime: &runtime::Handle) {
        let Some(shared) = self.0.upgrade() else { return };
        let mut state = shared.state.lock();
        if !state.is_scheduled && !state.is_running {
            return;
        }
        state.blocked = Some(runtime.clone());
        let is_owed = state.is_woken;
        drop(state);
        shared.release_queue();
        if is_owed {
            shared.wake_own();
        }
    }
}

/// The connection that this thread polls has long work ahead: those behind it are given to the runtime.
pub(crate) fn release_queue() {
    let current = CURRENT.with(|current| current.borrow().upgrade());
    for head in [HEAD.with(RefCell::take).upgrade(), current].into_iter().flatten() {
        head.release_queue();
    }
}

/// Hands this thread's other connections to another thread while `work` runs.
pub(crate) fn run_blocking(work: impl FnOnce()) {
    match runtime::Handle::try_current() {
        Ok(runtime) if runtime.runtime_flavor() == runtime::RuntimeFlavor::MultiThread => {
            if let Some(current) = CURRENT.with(|current| current.borrow().upgrade()) {
                current.mark_blocked(runtime);
            }
            release_queue();
            stalls::unwatched(|| tokio::task::block_in_place(work));
        }
        _ => work(),
    }
}

fn poll_work(work: &mut Work, waker: &Waker, stopwatch: &mut Stopwatch) -> Poll<()> {
    let mut cx = Context::from_waker(waker);
    if !stalls::is_short_of_threads() {
        return work(&mut cx, stopwatch);
    }
    let mut polled = Poll::Pending;
    run_blocking(|| polled = work(&mut cx, stopwatch));
    polled
}

impl Future for Task {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let shared = &self.0;
        {
            let mut state = shared.state.lock();
            state.own.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
            (state.is_scheduled, state.is_running) = (false, true);
            shared.become_head(&mut state);
        }
        CURRENT.with(|current| current.replace(Arc::downgrade(shared)));
        let mut stopwatch = Stopwatch::start();
        let _watch = PollWatch::begin(&stopwatch);
        shared.run(&mut stopwatch);
        loop {
            let mut state = shared.state.lock();
            state.blocked = None;
            let Some(next) = state.queue.pop_front() else {
                (state.is_head, state.is_running) = (false, false);
                CURRENT.with(RefCell::take);
                return if state.is_done { Poll::Ready(()) } else { Poll::Pending };
            };
            drop(state);
            if stopwatch.has_time() { next.run(&mut stopwatch) } else { next.wake_own() }
        }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        let ended = State { is_done: true, ..State::default() };
        let before = std::mem::replace(&mut *self.0.state.lock(), ended);
        before.queue.iter().for_each(Shared::wake_own);
    }
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let is_light = {
            let mut state = self.state.lock();
            if std::mem::replace(&mut state.is_woken, true) || state.work.is_none() {
                return;
            }
            state.is_light
        };
        if !(is_light && self.join_queue()) {
            self.become_head(&mut self.state.lock());
            self.wake_own();
        }
        stalls::after_wakeup();
    }
}

impl Shared {
    /// Lets others queue behind this connection, whose task the caller polls or wakes next.
    fn become_head(self: &Arc<Self>, state: &mut State) {
        if state.is_light && state.blocked.is_none() && !load::is_busy() {
            state.is_head = true;
            // An error is the end of the thread.
            let _ = HEAD.try_with(|head| head.replace(Arc::downgrade(self)));
        }
    }

    /// Queues behind this thread's head, if there is one with room.
    fn join_queue(self: &Arc<Self>) -> bool {
        let Ok(Some(head)) = HEAD.try_with(|head| head.borrow().upgrade()) else { return false };
        let mut state = head.state.lock();
        let joins = state.is_head && state.queue.len() < QUEUE_MAX && head.runtime == self.runtime;
        if joins {
            state.queue.push_back(Arc::clone(self));
        }
        joins
    }

    /// Gives the connections behind this one to the runtime.
    fn release_queue(&self) {
        let queue = {
            let mut state = self.state.lock();
            state.is_head = false;
            std::mem::take(&mut state.queue)
        };
        queue.iter().for_each(Self::wake_own);
    }

    fn mark_blocked(self: &Arc<Self>, runtime: runtime::Handle) {
        let mut state = self.state.lock();
        let is_owed = state.blocked.replace(runtime).is_none() && state.is_woken;
        drop(state);
        if is_owed {
            self.wake_own();
        }
    }

    fn wake_own(self: &Arc<Self>) {
        let (own, blocked) = {
            let mut state = self.state.lock();
            state.is_scheduled = true;
            (state.own.clone(), state.blocked.clone())
        };
        if let Some(runtime) = blocked {
            let shared = Arc::clone(self);
            runtime.spawn(unconstrained(async move {
                let mut stopwatch = Stopwatch::start();
                let _watch = PollWatch::begin(&stopwatch);
                shared.run(&mut stopwatch);
            }));
        }
        if let Some(own) = own {
            own.wake();
        }
    }

    /// Polls the connection if a poll is owed and no other thread is at it.
    fn run(self: &Arc<Self>, stopwatch: &mut Stopwatch) {
        let mut state = self.state.lock();
        if !state.is_woken {
            return;
        }
        let Some(mut work) = state.work.take() else { return };
        state.is_woken = false;
        drop(state);
        let waker = Waker::from(Arc::clone(self));
        // The work comes back only while the connection stays open.
        let poll = || poll_work(&mut work, &waker, stopwatch).is_pending().then_some(work);
        // A panic drops this connection alone, not the one whose task polls it.
        let mut work = catch_unwind(AssertUnwindSafe(poll)).ok().flatten();
        if work.is_none() {
            // Dropping the connection took time too.
            stopwatch.end_lap();
        }
        let is_light = stopwatch.lap_was_short();
        let mut state = self.state.lock();
        state.is_done |= work.is_none();
        if !state.is_done {
            (state.work, state.is_light) = (work.take(), is_light);
        }
        // The connection's own task makes the poll that is owed, or completes.
        let needs_own_task = state.is_woken || state.is_done;
        drop(state);
        if needs_own_task {
            self.wake_own();
        }
    }
}
