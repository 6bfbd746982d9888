//! Tests `run_blocking`, which needs a real runtime and so is not in `tests/wake_model.rs`.

use std::sync::mpsc;
use std::task::Context;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::load::Stopwatch;
use crate::task::{Task, run_blocking};

/// Connections queue only after a short poll, which a busy machine does not guarantee.
const ROUNDS: usize = 20;
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// Runs each closure that it receives within its poll.
#[derive(Clone)]
pub(crate) struct FakeConnection(UnboundedSender<Box<dyn FnOnce() + Send>>);

impl FakeConnection {
    pub(crate) fn spawn(runtime: &Runtime) -> Self {
        let (sender, mut requests) = unbounded_channel();
        let connection = Self(sender);
        let mut serve = Box::pin(async move {
            while let Some(request) = requests.recv().await {
                request();
            }
        });
        let work = move |cx: &mut Context<'_>, stopwatch: &mut Stopwatch| {
            let polled = serve.as_mut().poll(cx);
            stopwatch.end_lap();
            polled
        };
        let id = runtime.handle().id();
        runtime.spawn(async move { Task::new(work, id).await });
        assert!(connection.responds());
        connection
    }

    pub(crate) fn submit(&self, request: impl FnOnce() + Send + 'static) {
        self.0.send(Box::new(request)).unwrap();
    }

    pub(crate) fn responds(&self) -> bool {
        let (sender, response) = mpsc::channel();
        self.submit(move || sender.send(()).unwrap_or_default());
        response.recv_timeout(TIMEOUT).is_ok()
    }
}

/// Wakes the connections of `order` together. Connection 0 blocks, and `bystander` must respond meanwhile.
fn assert_served(order: &[usize], bystander: usize) {
    for _ in 0..ROUNDS {
        let runtime = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let connections = [(); 3].map(|()| FakeConnection::spawn(&runtime));
        let (entered, has_entered) = mpsc::channel();
        let gate = || {
            let (entered, (open, opened)) = (entered.clone(), mpsc::channel::<()>());
            let wait = move || {
                entered.send(()).unwrap();
                opened.recv().unwrap_err();
            };
            (open, wait)
        };
        let (free_worker, wait) = gate();
        runtime.spawn(async move { wait() });
        has_entered.recv().unwrap();
        for index in order {
            connections[*index].submit(|| ());
        }
        let (_unblock, wait) = gate();
        let (early, (sender, response)) = (connections[bystander].clone(), mpsc::channel());
        connections[0].submit(move || {
            early.submit(move || sender.send(()).unwrap_or_default());
            run_blocking(wait);
        });
        drop(free_worker);
        has_entered.recv().unwrap();
        assert!(response.recv_timeout(TIMEOUT).is_ok(), "a request from just before, {order:?}");
        assert!((0..3).all(|_| connections[bystander].responds()), "woken in the order {order:?}");
    }
}

#[test]
fn a_connection_responds_while_its_task_is_blocked_in_another_connection() {
    assert_served(&[1, 0], 1);
}

#[test]
fn no_connection_queues_behind_a_blocked_task() {
    assert_served(&[0], 2);
    assert_served(&[1, 0], 2);
}

#[test]
fn a_blocking_connection_releases_those_behind_it() {
    assert_served(&[0, 2], 2);
    assert_served(&[1, 0, 2], 2);
}
