//! Blocks startup and shutdown on the broker's lifecycle: registration, unfencing and controlled shutdown.

use std::io;
use std::sync::Arc;
use std::thread::{self, Thread};
use std::time::Duration;

use ottla_broker::wait::{Waiter, Wake};
use ottla_broker::{Broker, Stage};
use ottla_config::BrokerConfig;

use crate::error::StartError;
use crate::fail_stop::FailStop;
use crate::preflight;

/// How long the controller may take to move this broker's leaderships. Docker allows ten seconds for the
/// whole shutdown by default.
const CONTROLLED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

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
    loop {
        check_running(fail_stop)?;
        let waiter = Waiter::new(Arc::new(Unpark(thread::current())));
        broker.on_stage(&waiter);
        match broker.stage() {
            Stage::Refused(error) => return Err(ottla_broker::StartError::Refused(error).into()),
            now if now == stage => return Ok(()),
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

/// Requests a controlled shutdown and waits for it. The broker serves clients while its leaderships move.
pub(crate) fn controlled_shutdown(broker: &Broker, fail_stop: &FailStop) {
    broker.begin_controlled_shutdown(CONTROLLED_SHUTDOWN_TIMEOUT);
    // Ignore the error: a broker that the controller rejected, or that has halted, cannot move leaderships.
    let _ = wait_for_stage(broker, Stage::Gone, fail_stop);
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
