//! Registration and controlled shutdown on a node that is the only voter: each command commits on the calling thread.

use ottla_config::keys;
use ottla_metadata::{Command, Response};
use ottla_protocol::ErrorCode;
use ottla_rpc::{CommandResult, ControllerClient};

use super::NodeLifecycle;

/// Commits and publishes the records that this node's controller has written.
type Settle<'a> = &'a dyn Fn();

impl NodeLifecycle {
    /// Activates this node's controller, and registers the node's roles with it.
    pub(crate) fn register_locally(&self, settle: Settle<'_>) -> Result<(), ErrorCode> {
        self.command_now(Command::Activate, settle)?;
        // Its records are synced with those of the broker's registration, which follows.
        let now = self.runtime.now();
        let enrolled = self
            .controller_registration
            .as_ref()
            .and_then(|controller_registration| controller_registration.ask(self, now));
        if let Some(broker) = &self.broker {
            let Response::BrokerRegistration(response) =
                self.command_now(Command::BrokerRegistration(broker.registration()), settle)?
            else {
                return Err(ErrorCode::UnknownServerError);
            };
            check(response.error_code)?;
            self.cache.set_epoch(response.broker_epoch);
            broker.is_registered();
        } else {
            settle();
        }
        match enrolled.and_then(|enrolled| enrolled.peek()).transpose()? {
            Some(Response::ControllerRegistration(response)) => check(response.error_code),
            _ => Ok(()),
        }
    }

    /// Sends the heartbeat that unfences the broker, if this node is the only voter.
    pub(crate) fn unfence_locally(&self, settle: Settle<'_>) -> Result<(), ErrorCode> {
        if !self.quorum.is_alone() || self.cache.epoch() < 0 {
            return Ok(());
        }
        let result = match self
            .command_now(Command::BrokerHeartbeat(self.heartbeat_request(false)), settle)
        {
            Ok(Response::BrokerHeartbeat(response)) => check(response.error_code),
            other => other.and(Err(ErrorCode::UnknownServerError)),
        };
        // The node became the only voter during startup and does not lead yet: later heartbeats unfence it.
        if result == Err(ErrorCode::NotController) { Ok(()) } else { result }
    }

    /// Leaves the cluster: gives up every leadership and is fenced (KIP-631). Whoever opens the
    /// directories next does not believe that this broker still leads.
    pub(crate) fn leave(&self, settle: Settle<'_>) {
        // From other controllers a node takes its leave while it still serves.
        if self.cache.epoch() < 0
            || !self.quorum.is_alone()
            || !self.cache.config().get(keys::CONTROLLED_SHUTDOWN_ENABLE)
        {
            return;
        }
        // The first gives up the leaderships; the second is allowed to go, for this controller knows
        // already that nobody else has to hear of it.
        for _ in 0..2 {
            let mut request = self.heartbeat_request(false);
            request.want_shut_down = true;
            match self.command_now(Command::BrokerHeartbeat(request), settle) {
                Ok(Response::BrokerHeartbeat(answer)) if answer.should_shut_down => return,
                Ok(Response::BrokerHeartbeat(answer)) if answer.error_code == 0 => {}
                Ok(other) => {
                    return tracing::warn!(
                        "the controller rejected controlled shutdown: {other:?}"
                    );
                }
                Err(error) => {
                    let error = format!("the controller rejected this node: {error}");
                    return tracing::warn!(
                        "failed to move partition leaderships before shutdown: {error}"
                    );
                }
            }
        }
    }

    fn command_now(&self, command: Command, settle: Settle<'_>) -> CommandResult {
        let promise = self.quorum.send_command(self.runtime.now(), command);
        settle();
        promise.peek().unwrap_or(Err(ErrorCode::RequestTimedOut))
    }
}

fn check(code: i16) -> Result<(), ErrorCode> {
    match code {
        0 => Ok(()),
        code => Err(ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)),
    }
}
