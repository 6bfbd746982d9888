//! The threads of requests that allocate much memory.
//!
//! The allocator keeps freed memory for the thread that used it. If such requests took turns on all blocking
//! threads, each thread would keep the peak of one request, however few ran at a time.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

type Job = Box<dyn FnOnce() + Send>;

/// Blocking threads that start on demand. The caller limits how many jobs run at a time.
#[derive(Default)]
pub(crate) struct Workers {
    idle: Arc<Mutex<Vec<mpsc::Sender<Job>>>>,
}

impl Workers {
    /// Runs `work` on the most recently used idle thread; `None` if it panics. The thread is idle again before
    /// the result is returned or dropped.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let worker = self.idle.lock().pop().unwrap_or_else(start);
        let (idle, returned) = (Arc::clone(&self.idle), worker.clone());
        let (sender, result) = oneshot::channel();
        let job = move || {
            let result = work();
            idle.lock().push(returned);
            let _ = sender.send(result);
        };
        worker.try_send(Box::new(job)).ok()?;
        result.await.ok()
    }
}

fn start() -> mpsc::Sender<Job> {
    let (sender, mut jobs) = mpsc::channel::<Job>(1);
    // A runtime that shuts down cancels its tasks, and then waits for its blocking threads.
    let mut shutdown = tokio::spawn(std::future::pending::<()>());
    tokio::task::spawn_blocking(move || {
        let mut next = async || {
            tokio::select! {
                job = jobs.recv() => job,
                _ = &mut shutdown => None,
            }
        };
        while let Some(job) = Handle::current().block_on(next()) {
            job();
        }
        shutdown.abort();
    });
    sender
}
