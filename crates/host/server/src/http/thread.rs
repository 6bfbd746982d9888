//! The thread and runtime of an HTTP listener, so that it responds while the data threads are busy.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The threads for slow requests. The console limits its own, so that one is left for a scrape.
const BLOCKING_THREADS_MAX: usize = 20;

/// Their stack size. In a debug build, the default is too small to parse the deepest valid Avro schema.
const BLOCKING_STACK_BYTES: usize = 8 << 20;

/// How long stopping the listener waits for the requests that run on blocking threads.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Dropping it closes the listener's socket and joins its threads.
pub(crate) struct ListenerThread {
    name: &'static str,
    /// Dropping the sender stops the thread.
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
    /// Disconnects when the thread's runtime has shut down. The mutex only makes the receiver `Sync`.
    finished: Mutex<mpsc::Receiver<()>>,
}

impl ListenerThread {
    /// Runs `serve` on the thread `ottla-NAME`, and its blocking work on threads named `workers`.
    pub(crate) fn spawn(
        name: &'static str,
        workers: &'static str,
        serve: impl Future<Output = io::Result<()>> + Send + 'static,
    ) -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel();
        let (finish, finished) = mpsc::channel::<()>();
        let run = move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .thread_name(workers)
                .on_thread_start(ottla_platform::register_thread_heap)
                .max_blocking_threads(BLOCKING_THREADS_MAX)
                .thread_stack_size(BLOCKING_STACK_BYTES)
                .enable_all()
                .build()?;
            runtime.block_on(async {
                tokio::select! {
                    result = serve => result,
                    _ = stopped => Ok(()),
                }
            })
        };
        let handle = thread::Builder::new()
            .name(format!("ottla-{name}"))
            .stack_size(1 << 20)
            .spawn(move || {
                if let Err(error) = run() {
                    tracing::error!("the {name} listener failed: {error}");
                }
                drop(finish);
            })?;
        Ok(Self { name, running: Some((stop, handle)), finished: Mutex::new(finished) })
    }
}

impl Drop for ListenerThread {
    fn drop(&mut self) {
        let Some((stop, handle)) = self.running.take() else { return };
        drop(stop);
        if self.finished.get_mut().recv_timeout(STOP_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            let (name, seconds) = (self.name, STOP_TIMEOUT.as_secs());
            return tracing::warn!(
                "stopped waiting for the {name} listener's requests after {seconds} s"
            );
        }
        // The panic hook has already reported a panic.
        let _ = handle.join();
    }
}
