//! Waiting for controllers on other nodes: to be registered, to be let in, to be let go.

use std::sync::Arc;
use std::thread::{self, Thread};
use std::time::Duration;

use ottla_broker::wait::{Waiter, Wake};
use ottla_broker::{Broker, Stage};

use crate::error::StartError;

/// How long the controller may take to move the leaderships of a node that stops. A container has ten
/// seconds for all of a stop.
const CONTROLLED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(&self) {
        self.0.unpark();
    }
}

/// Waits until this node is at `stage` of its way into the cluster. One that is no broker is always there.
///
/// # Errors
/// The controllers refuse it.
pub(crate) fn wait_for_stage(broker: &Broker, stage: Stage) -> Result<(), StartError> {
    loop {
        let waiter = Waiter::new(Arc::new(Unpark(thread::current())));
        broker.on_stage(&waiter);
        match broker.stage() {
            Stage::Refused(error) => {
                return Err(StartError::Broker(ottla_broker::StartError::Refused(error)));
            }
            now if now == stage => return Ok(()),
            _ => thread::park(),
        }
    }
}

/// Asks the controllers to move what this node leads, while it still serves its clients.
pub(crate) fn controlled_shutdown(broker: &Broker) {
    broker.begin_leaving(CONTROLLED_SHUTDOWN_TIMEOUT);
    // Refused, it has nothing that could be moved.
    let _ = wait_for_stage(broker, Stage::Gone);
}
