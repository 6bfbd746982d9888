//! The waker and the task of a connection, model-checked: every interleaving of tasks and those who wake them.
#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::task::{Context, Poll};

use loom::thread;

#[path = "../src/wake.rs"]
#[allow(dead_code, unreachable_pub, reason = "compiled here for its own sake")]
mod wake;

#[path = "../src/task.rs"]
#[allow(dead_code, unreachable_pub, reason = "compiled here for its own sake")]
mod task;

/// Without a clock every poll is short.
mod load {
    pub(crate) struct Stopwatch;

    impl Stopwatch {
        pub(crate) fn start() -> Self {
            Self
        }

        pub(crate) fn end_lap(&mut self) {}

        pub(crate) fn lap_was_short(&self) -> bool {
            true
        }

        pub(crate) fn has_time(&self) -> bool {
            true
        }
    }

    pub(crate) fn is_busy() -> bool {
        false
    }
}

/// Without a monitor no thread counts as blocked.
mod stalls {
    pub(crate) struct PollWatch;

    impl PollWatch {
        pub(crate) fn begin(_: &crate::load::Stopwatch) -> Self {
            Self
        }
    }

    pub(crate) struct Registration;

    impl Registration {
        pub(crate) fn new(_: crate::task::TaskHandle) -> Option<Self> {
            Some(Self)
        }
    }

    pub(crate) fn is_short_of_threads() -> bool {
        false
    }

    pub(crate) fn after_wakeup() {}

    pub(crate) fn unwatched(work: impl FnOnce()) {
        work();
    }
}

/// The model checker's versions of what the files under test use.
mod sync {
    pub(crate) use loom::sync::atomic::{AtomicBool, Ordering};
    pub(crate) use loom::thread_local;

    #[derive(Default)]
    pub(crate) struct Mutex<T>(loom::sync::Mutex<T>);

    impl<T> Mutex<T> {
        #[allow(dead_code, reason = "the file under test decides")]
        pub(crate) fn new(value: T) -> Self {
            Self(loom::sync::Mutex::new(value))
        }

        pub(crate) fn lock(&self) -> loom::sync::MutexGuard<'_, T> {
            self.0.lock().unwrap()
        }
    }
}

use sync::{AtomicBool, Ordering};
use wake::Waker;

/// The runtime's side: whether the task is to run.
struct Runtime(AtomicBool);

impl std::task::Wake for Runtime {
    fn wake(self: Arc<Self>) {
        let _ = self.0.swap(true, Ordering::AcqRel);
    }
}

/// One run of the connection's task: whether it polls the connection.
fn run(waker: &Waker, task: &std::task::Waker) -> bool {
    waker.register(task);
    waker.take()
}

#[test]
fn a_wake_is_never_lost_between_registration_and_look() {
    loom::model(|| {
        let waker = Waker::default();
        let runtime = Arc::new(Runtime(AtomicBool::new(false)));
        let task = std::task::Waker::from(runtime.clone());
        let others: Vec<_> = (0..2)
            .map(|_| {
                let waker = waker.clone();
                thread::spawn(move || waker.wake())
            })
            .collect();
        let mut polled = run(&waker, &task);
        for other in others {
            other.join().unwrap();
        }
        while runtime.0.swap(false, Ordering::AcqRel) {
            polled |= run(&waker, &task);
        }
        assert!(polled, "the connection was woken and never polled");
        assert!(!waker.take(), "a wake is left and the task does not run");
    });
}

#[test]
fn a_wake_after_the_close_does_nothing() {
    loom::model(|| {
        let waker = Waker::default();
        let runtime = Arc::new(Runtime(AtomicBool::new(false)));
        waker.register(&std::task::Waker::from(runtime.clone()));
        waker.close();
        let other = waker.clone();
        let other = thread::spawn(move || other.wake());
        other.join().unwrap();
        assert!(!runtime.0.load(Ordering::Acquire));
    });
}

/// A connection with its task, as a runtime holds it.
struct Spawned {
    task: task::Task,
    runtime: Arc<Runtime>,
    mailbox: Arc<Mailbox>,
}

/// How often a connection was woken, and of how many wakes its last poll knew.
#[derive(Default)]
struct Mailbox {
    waker: std::sync::OnceLock<std::task::Waker>,
    sent: sync::Mutex<u32>,
    seen: AtomicU32,
}

impl Mailbox {
    fn send(&self) {
        *self.sent.lock() += 1;
        self.waker.get().unwrap().wake_by_ref();
    }

    fn seen(&self) -> u32 {
        self.seen.load(Ordering::Relaxed)
    }
}

impl Spawned {
    fn new(id: tokio::runtime::Id) -> Self {
        Self::with(id, |_| Poll::Pending)
    }

    /// `then` ends each poll, given the number of wakes.
    fn with(id: tokio::runtime::Id, then: fn(u32) -> Poll<()>) -> Self {
        let mailbox = Arc::new(Mailbox::default());
        let own = Arc::clone(&mailbox);
        let work = move |cx: &mut Context<'_>, _: &mut load::Stopwatch| {
            own.waker.get_or_init(|| cx.waker().clone());
            own.seen.store(*own.sent.lock(), Ordering::Relaxed);
            then(own.seen())
        };
        let runtime = Arc::new(Runtime(AtomicBool::new(true)));
        let mut spawned = Self { task: task::Task::new(work, id), runtime, mailbox };
        spawned.run();
        spawned
    }

    /// Polls the task if the runtime was asked to.
    fn run(&mut self) -> Option<Poll<()>> {
        let waker = std::task::Waker::from(self.runtime.clone());
        let poll = || Pin::new(&mut self.task).poll(&mut Context::from_waker(&waker));
        self.runtime.0.swap(false, Ordering::AcqRel).then(poll)
    }
}

fn runtime_id() -> tokio::runtime::Id {
    tokio::runtime::Builder::new_current_thread().build().unwrap().handle().id()
}

#[test]
fn connections_that_one_thread_wakes_share_a_task_up_to_a_bound_and_within_a_runtime() {
    let (ours, other) = (runtime_id(), runtime_id());
    loom::model(move || {
        let mut all: Vec<_> = [ours; 11].into_iter().chain([other]).map(Spawned::new).collect();
        all.iter().for_each(|one| one.mailbox.send());
        let ran = all.iter_mut().enumerate().filter_map(|(at, one)| one.run().map(|_| at));
        assert_eq!(ran.collect::<Vec<_>>(), [0, 9, 11]);
        assert!(all.iter().all(|one| one.mailbox.seen() == 1));
    });
}

#[test]
fn a_connection_with_long_work_ahead_gives_those_behind_it_to_the_runtime() {
    let id = runtime_id();
    loom::model(move || {
        let long = |_| {
            task::release_queue();
            Poll::Pending
        };
        let (mut head, mut next) = (Spawned::with(id, long), Spawned::new(id));
        head.mailbox.send();
        next.mailbox.send();
        head.run();
        assert_eq!(next.mailbox.seen(), 0);
        next.run();
        assert_eq!(next.mailbox.seen(), 1);
    });
}

#[test]
fn a_queued_connection_that_ends_or_panics_ends_its_own_task_and_no_other() {
    let id = runtime_id();
    loom::model(move || {
        let ends = Spawned::with(id, |n| if n > 0 { Poll::Ready(()) } else { Poll::Pending });
        let panics = Spawned::with(id, |n| if n > 0 { panic!("a defect") } else { Poll::Pending });
        let mut all = [Spawned::new(id), ends, panics, Spawned::new(id)];
        all.iter().for_each(|one| one.mailbox.send());
        let ended = Some(Poll::Ready(()));
        assert_eq!(all.each_mut().map(Spawned::run), [Some(Poll::Pending), ended, ended, None]);
        assert!(all.iter().all(|one| one.mailbox.seen() == 1));
    });
}

#[test]
fn no_wake_is_lost_while_another_thread_runs_or_aborts_the_head_of_the_queue() {
    let id = runtime_id();
    for aborts in [false, true] {
        loom::model(move || {
            let (mut head, mut next) = (Spawned::new(id), Spawned::new(id));
            head.mailbox.send();
            let other = thread::spawn(move || (!aborts && head.run().is_some()).then_some(head));
            next.mailbox.send();
            next.mailbox.send();
            next.run();
            let _head = other.join().unwrap();
            while next.run().is_some() {}
            assert_eq!(next.mailbox.seen(), 2);
        });
    }
}

#[test]
fn a_waker_that_is_registered_once_loses_no_wake() {
    let id = runtime_id();
    loom::model(move || {
        let (waker, mailbox) = (Waker::default(), Arc::new(Mailbox::default()));
        let (own_waker, own, mut is_first) = (waker.clone(), Arc::clone(&mailbox), true);
        let work = move |cx: &mut Context<'_>, _: &mut load::Stopwatch| {
            if std::mem::take(&mut is_first) {
                own_waker.register(cx.waker());
            }
            if own_waker.take() {
                own.seen.store(*own.sent.lock(), Ordering::Relaxed);
            }
            Poll::Pending
        };
        let runtime = Arc::new(Runtime(AtomicBool::new(true)));
        let task = task::Task::new(work, id);
        let mut spawned = Spawned { task, runtime, mailbox: Arc::clone(&mailbox) };
        spawned.run();
        waker.wake();
        let other = thread::spawn(move || {
            *mailbox.sent.lock() += 1;
            waker.wake();
        });
        spawned.run();
        other.join().unwrap();
        while spawned.run().is_some() {}
        assert_eq!(spawned.mailbox.seen(), 1);
    });
}
