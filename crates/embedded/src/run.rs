//! One run of a node, from its start to its stop, on a thread of its own.
//!
//! That thread creates and drops the node's runtime, which tokio forbids inside the caller's runtime.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use ottla_server::{FailStop, Fixture, Loaded, Node, StartError};
use tokio::runtime::{Builder, Runtime};

use crate::error::Error;

/// The threads that serve a node's client connections.
const WORKER_THREADS: usize = 2;

/// The limit on threads for uncached reads and long requests. It exceeds the number of long requests that a broker
/// admits at once, because each needs another thread to serve the other connections.
const BLOCKING_THREADS_MAX: usize = 48;

/// How long a start retries while one of its ports is in use.
const BIND_TIMEOUT: Duration = Duration::from_secs(2);
const BIND_BACKOFF: Duration = Duration::from_millis(10);

/// A node that is starting, serving or halted. Dropping the value kills it.
pub(crate) struct Run {
    fail_stop: FailStop,
    /// The outcome of the start, or its error message; empty while the node starts.
    started: Arc<OnceLock<Result<Ready, String>>>,
    ending: mpsc::Sender<Ending>,
    /// `None` once the thread is joined.
    thread: Option<JoinHandle<()>>,
}

/// A node that has started.
pub(crate) struct Ready {
    pub(crate) broker: Weak<ottla_broker::Broker>,
    pub(crate) admin_address: Option<SocketAddr>,
    pub(crate) schema_registry_url: Option<String>,
    pub(crate) console_url: Option<String>,
}

/// How a run ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// A graceful shutdown.
    Stop,
    /// A graceful shutdown that does not wait for the controllers, because they have no majority.
    StopWithoutQuorum,
    /// The equivalent of SIGKILL.
    Kill,
}

impl Run {
    /// Begins to start a node, and returns at once.
    pub(crate) fn spawn(loaded: Loaded, fixture: Fixture) -> Result<Self, Error> {
        let (fail_stop, started) = (FailStop::new(), Arc::new(OnceLock::new()));
        let (ending, endings) = mpsc::channel();
        let builder =
            thread::Builder::new().name(format!("ottla-node-{}", loaded.config.node_id()));
        let thread = builder.spawn({
            let (fail_stop, started) = (fail_stop.clone(), Arc::clone(&started));
            move || {
                ottla_platform::block_sigpipe();
                // A write beyond the file size limit then fails instead of ending the process.
                ottla_platform::block_signal(ottla_platform::SIGXFSZ);
                if let Err(reason) = serve(&loaded, &fixture, &fail_stop, &started, &endings) {
                    started.get_or_init(|| Err(reason));
                }
            }
        });
        let thread = thread.map_err(Error::io("start a thread"))?;
        Ok(Self { fail_stop, started, ending, thread: Some(thread) })
    }

    /// `None` while the node starts, and if it failed to start.
    pub(crate) fn ready(&self) -> Option<&Ready> {
        self.started.get()?.as_ref().ok()
    }

    /// Why the node failed to start or halted, if it did.
    pub(crate) fn failure(&self) -> Option<String> {
        // Read this first: a thread that ends without a panic has stored its error by then.
        let has_ended = self.thread.as_ref().is_some_and(JoinHandle::is_finished);
        match self.started.get() {
            Some(Err(reason)) => Some(reason.clone()),
            _ => self.fail_stop.reason().or_else(|| has_ended.then(panicked)),
        }
    }

    /// Ends the run and joins its thread. Kills a node that is still starting. Returns the node's failure, if
    /// it had one before or during a graceful shutdown.
    pub(crate) fn end(&mut self, ending: Ending) -> Option<String> {
        let earlier = self.failure();
        let is_kill = ending == Ending::Kill || earlier.is_some() || self.ready().is_none();
        if is_kill {
            self.fail_stop.halt("the node was killed");
        }
        // An error means that the thread has ended already.
        let _ = self.ending.send(if is_kill { Ending::Kill } else { ending });
        let has_panicked = self.thread.take().is_some_and(|thread| thread.join().is_err());
        let failure = if is_kill { earlier } else { self.fail_stop.reason() };
        failure.or_else(|| has_panicked.then(panicked))
    }

    /// Halts the node as a fatal error does.
    #[cfg(test)]
    pub(crate) fn plant_failure(&self, reason: &str) {
        self.fail_stop.halt(reason);
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if self.thread.is_some() {
            self.end(Ending::Kill);
        }
    }
}

/// Starts the node, publishes it in `started`, and runs it until an ending arrives.
fn serve(
    loaded: &Loaded,
    fixture: &Fixture,
    fail_stop: &FailStop,
    started: &OnceLock<Result<Ready, String>>,
    endings: &mpsc::Receiver<Ending>,
) -> Result<(), String> {
    let runtime = runtime().map_err(|error| format!("failed to start threads: {error}"))?;
    let node = start(loaded, fixture, &runtime, fail_stop).map_err(|error| error.to_string())?;
    let ready = Ready {
        broker: Arc::downgrade(node.broker()),
        admin_address: node.admin_address(),
        schema_registry_url: node.schema_registry_url(),
        console_url: node.console(),
    };
    started.get_or_init(|| Ok(ready));
    match endings.recv().unwrap_or(Ending::Kill) {
        Ending::Stop => node.stop(&runtime),
        Ending::StopWithoutQuorum => {
            // `stop` does not wait for a controlled shutdown that has begun already.
            node.broker().begin_controlled_shutdown(Duration::ZERO);
            node.stop(&runtime);
        }
        Ending::Kill => node.kill(&runtime),
    }
    Ok(())
}

/// Starts the node, and retries while a port is in use: between its fork and its exec, any child of this
/// process holds copies of the previous run's listeners.
fn start(
    loaded: &Loaded,
    fixture: &Fixture,
    runtime: &Runtime,
    fail_stop: &FailStop,
) -> Result<Node, StartError> {
    let begun = Instant::now();
    loop {
        match Node::start_embedded(Some(fixture), loaded, runtime, fail_stop) {
            Err(StartError::Listen { error, .. })
                if error.kind() == ErrorKind::AddrInUse && begun.elapsed() < BIND_TIMEOUT =>
            {
                thread::sleep(BIND_BACKOFF);
            }
            result => return result,
        }
    }
}

fn runtime() -> std::io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(WORKER_THREADS)
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .thread_name("ottla-net")
        .enable_all()
        .build()
}

fn panicked() -> String {
    "the node's thread panicked; see standard error".to_owned()
}
