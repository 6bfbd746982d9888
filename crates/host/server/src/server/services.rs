//! Owns everything of a node that runs by itself, and ends it after a halt, a kill, a stop or a failed start.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use ottla_net::NetServer;
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use super::waiting::Watcher;
use crate::admin::AdminListener;
use crate::console::History;
use crate::env::RealEnv;
use crate::env::fenced_disk::FencedDisk;
use crate::error::StartError;
use crate::fail_stop::FailStop;
use crate::registry::RegistryListener;

/// How long a process waits for its threads after a failed start. A hung disk must not prevent its exit.
const FAILED_START_TIMEOUT: Duration = Duration::from_secs(2);

/// The listeners and threads of a node. A thread is in its slot from its start until it is stopped.
pub(super) struct Services {
    pub(super) env: Arc<RealEnv>,
    /// The broker listeners.
    pub(super) net: NetServer,
    /// The controller listeners. They have their own connection limit and thread, so client load on this node
    /// cannot delay broker heartbeats.
    pub(super) controller: NetServer,
    /// `None` unless the node is embedded.
    pub(super) fenced_disk: Option<Arc<FencedDisk>>,
    pub(super) admin: Mutex<Option<AdminListener>>,
    pub(super) registry: Mutex<Option<RegistryListener>>,
    pub(super) history: Mutex<Option<History>>,
    pub(super) watcher: Mutex<Option<Watcher>>,
}

/// The owner of a node's [`Services`].
pub(super) struct Supervisor {
    pub(super) services: Arc<Services>,
    /// `None` unless the node is embedded.
    watchdog: Option<Watchdog>,
    pub(super) controller_runtime: Runtime,
}

/// The thread that aborts the services when the run ends. The thread that halts a node cannot do that: it may
/// hold any lock, and be one of the threads to join. Dropping the watchdog ends the run.
struct Watchdog {
    fail_stop: FailStop,
    /// `None` only during the drop.
    thread: Option<JoinHandle<()>>,
}

impl Services {
    /// Stops the admin listener and the threads that read the node's status.
    pub(super) fn stop_observers(&self) {
        stop(&self.admin);
        stop(&self.history);
        stop(&self.watcher);
    }

    /// Aborts the connections, joins the threads and unlocks the directories. The run must have ended.
    fn abort(&self) {
        self.net.abort();
        self.controller.abort();
        // The admin listener goes first, so that probes fail even while a job waits for a hung disk.
        stop(&self.admin);
        stop(&self.registry);
        self.env.abort();
        self.stop_observers();
        if let Some(disk) = &self.fenced_disk {
            disk.release();
        }
    }
}

impl Supervisor {
    pub(super) fn new(services: Services, controller_runtime: Runtime) -> Result<Self, StartError> {
        let services = Arc::new(services);
        let is_embedded = services.env.fail_stop.is_embedded();
        let watchdog = is_embedded.then(|| Watchdog::start(&services)).transpose()?;
        Ok(Self { services, watchdog, controller_runtime })
    }

    /// Closes the listeners, and gives the connections `grace` to write their completed responses. Returns how
    /// many it had to abort.
    pub(super) fn close_connections(&self, runtime: &Runtime, grace: Duration) -> usize {
        let Services { net, controller, .. } = &*self.services;
        runtime.block_on(async {
            let (ours, others) = tokio::join!(net.shutdown(grace), controller.shutdown(grace));
            ours + others
        })
    }

    /// Ends the run, and waits until no connection or thread of the node is left.
    pub(super) fn kill(mut self, runtime: &Runtime) {
        self.services.env.fail_stop.end();
        drop(self.watchdog.take());
        // Repeat the watchdog's work, because startup may have added services since the halt.
        self.services.abort();
        self.close_connections(runtime, Duration::ZERO);
        // An aborted connection ends only when its request handler returns.
        while self.services.net.connections() + self.services.controller.connections() > 0 {
            self.close_connections(runtime, Duration::ZERO);
        }
    }

    /// Ends the run after a failed start. Only an embedded node waits for its threads without a time limit.
    pub(super) fn abandon(self, runtime: &Runtime) {
        self.services.env.fail_stop.end();
        let services = Arc::clone(&self.services);
        let is_embedded = self.watchdog.is_some();
        if is_embedded || run_detached(FAILED_START_TIMEOUT, move || services.abort()) {
            return self.kill(runtime);
        }
        self.controller_runtime.shutdown_background();
    }

    /// Ends the run after a graceful shutdown. Only an embedded node waits for operations that may hang, such
    /// as those of the object store: the exit of a process ends them.
    pub(super) fn finish(self, runtime: &Runtime) {
        if self.watchdog.is_some() {
            return self.kill(runtime);
        }
        // A scrape or a lag measurement may wait for seconds for peers whose connections are already closed.
        let services = self.services;
        run_detached(Duration::ZERO, move || services.stop_observers());
        self.controller_runtime.shutdown_background();
    }
}

impl Watchdog {
    fn start(services: &Arc<Services>) -> Result<Self, StartError> {
        let (fail_stop, services) = (services.env.fail_stop.clone(), Arc::clone(services));
        let watch = move || {
            while !services.env.fail_stop.has_ended() {
                services.env.fail_stop.park();
            }
            services.abort();
        };
        let builder = thread::Builder::new().name("ottla-watchdog".to_owned());
        let thread = builder.spawn(watch).map_err(StartError::system("start threads"))?;
        Ok(Self { fail_stop, thread: Some(thread) })
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.fail_stop.end();
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("internal error while stopping the node's threads");
        }
    }
}

/// Drops the service in `slot` outside the lock, because the drop joins its thread.
pub(super) fn stop<T>(slot: &Mutex<Option<T>>) {
    let service = slot.lock().take();
    drop(service);
}

/// Runs `work` on a new thread and waits for at most `timeout`. Returns false if it still runs. If the thread
/// cannot start, this drops `work`.
fn run_detached(timeout: Duration, work: impl FnOnce() + Send + 'static) -> bool {
    let (finish, finished) = mpsc::channel::<()>();
    let run = move || {
        work();
        drop(finish);
    };
    let _ = thread::Builder::new().name("ottla-stop".to_owned()).spawn(run);
    finished.recv_timeout(timeout) != Err(RecvTimeoutError::Timeout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_work_delays_the_caller_only_until_the_timeout() {
        assert!(run_detached(Duration::from_secs(60), || ()));
        let (release, released) = mpsc::channel::<()>();
        assert!(!run_detached(Duration::from_millis(1), move || _ = released.recv()));
        drop(release);
    }
}
