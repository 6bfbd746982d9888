//! Blocks startup and shutdown on the broker's lifecycle: registration, unfencing and controlled shutdown.

use std::io;
use std::sync::Arc;
use std::thread::{self, Thread};
use std::time::Duration;

use ottla_broker::wait::{Waiter, Wake};
use ottla_broker::{Broker, Stage};
use ottla_config::BrokerConfig;
use parking_lot::Mutex;

use crate::error::StartError;
use crate::fail_stop::FailStop;
use crate::preflight;

/// How long the controller may take to move this broker's leaderships, as in Kafka.
const CONTROLLED_SHUTDOWN_TIMEOUT: Duration = Duration::from_mins(5);

/// The same for a node that belongs to a test, whose teardown must not hang.
const FIXTURE_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The wait for a controlled shutdown, which another thread can end. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct ShutdownWait {
    /// Whether the node belongs to a test, or its parent process has ended.
    pub(crate) is_fixture: bool,
    waiting: Arc<Mutex<Option<Thread>>>,
}

impl ShutdownWait {
    /// Ends the wait. Returns false if none is in progress.
    pub(crate) fn interrupt(&self) -> bool {
        self.waiting.lock().take().inspect(Thread::unpark).is_some()
    }

    /// Requests a controlled shutdown and waits for it. The broker serves clients while its leaderships move.
    pub(super) fn run(&self, broker: &Broker, fail_stop: &FailStop) {
        *self.waiting.lock() = Some(thread::current());
        broker.begin_controlled_shutdown(if self.is_fixture || fail_stop.is_embedded() {
            FIXTURE_SHUTDOWN_TIMEOUT
        } else {
            CONTROLLED_SHUTDOWN_TIMEOUT
        });
        let is_over = |stage| stage == Stage::Gone || self.waiting.lock().is_none();
        // Ignore the error: a broker that the controller rejected, or that has halted, cannot move leaderships.
        let _ = wait_until(broker, is_over, fail_stop);
        *self.waiting.lock() = None;
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(&self) {
        self.0.unpark();
    }
}

/// Blocks until the broker reaches `stage`. A node without the broker role does not wait. Fails if the
/// controller rejects the broker or the node halts.
pub(crate) fn wait_for_stage(
    broker: &Broker,
    stage: Stage,
    fail_stop: &FailStop,
) -> Result<(), StartError> {
    wait_until(broker, |now| now == stage, fail_stop)
}

fn wait_until(
    broker: &Broker,
    is_over: impl Fn(Stage) -> bool,
    fail_stop: &FailStop,
) -> Result<(), StartError> {
    loop {
        check_running(fail_stop)?;
        let waiter = Waiter::new(Arc::new(Unpark(thread::current())));
        broker.on_stage(&waiter);
        match broker.stage() {
            Stage::Refused(error) => return Err(ottla_broker::StartError::Refused(error).into()),
            stage if is_over(stage) => return Ok(()),
            _ => fail_stop.park(),
        }
    }
}

/// Blocks until the broker has caught up and registered, and checks the metadata against its static `config`.
pub(crate) fn register(
    broker: &Broker,
    config: &BrokerConfig,
    fail_stop: &FailStop,
) -> Result<(), StartError> {
    tracing::info!("waiting for the controllers to register this node");
    let registered = wait_for_stage(broker, Stage::Registered, fail_stop);
    // This error goes first: it names the feature level behind the controller's UNSUPPORTED_VERSION.
    preflight::check_image(config, &broker.image())?;
    registered
}

/// Fails if the node's run has ended.
pub(crate) fn check_running(fail_stop: &FailStop) -> Result<(), StartError> {
    if !fail_stop.has_ended() {
        return Ok(());
    }
    let reused = || "its FailStop belongs to an earlier run; create one for each start".to_owned();
    Err(halted(fail_stop.reason().unwrap_or_else(reused)))
}

/// The error of a start that a halt interrupted.
pub(crate) fn halted(reason: String) -> StartError {
    StartError::System { what: "start the node", error: io::Error::other(reason) }
}
