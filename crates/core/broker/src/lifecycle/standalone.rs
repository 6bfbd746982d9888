//! Registration and controlled shutdown when this node is the only voter. Commands commit synchronously.

use ottla_config::keys;
use ottla_metadata::{ControllerCommand, ControllerResponse};
use ottla_protocol::ErrorCode;
use ottla_runtime::rpc::ControllerReply;

use super::NodeLifecycle;

/// A callback that commits and publishes the local controller's pending records.
type Commit<'a> = &'a dyn Fn();

impl NodeLifecycle {
    /// Activates this node's controller, and registers the node's roles with it.
    pub(crate) fn register_locally(&self, commit: Commit<'_>) -> Result<(), ErrorCode> {
        self.run_command(ControllerCommand::Activate, commit)?;
        // Do not commit the controller registration yet: it shares one fsync with the broker's below.
        let now = self.runtime.now();
        let registration =
            self.controller.as_ref().and_then(|controller| controller.send(self, now));
        if let Some(broker) = &self.broker {
            let command = ControllerCommand::BrokerRegistration(broker.registration());
            let ControllerResponse::BrokerRegistration(response) =
                self.run_command(command, commit)?
            else {
                return Err(ErrorCode::UnknownServerError);
            };
            check_error_code(response.error_code)?;
            self.cache.set_epoch(response.broker_epoch);
            broker.set_registered();
        } else {
            commit();
        }
        match registration.and_then(|registration| registration.try_take()).transpose()? {
            Some(ControllerResponse::ControllerRegistration(response)) => {
                check_error_code(response.error_code)
            }
            _ => Ok(()),
        }
    }

    /// Sends the heartbeat that unfences the broker, if this node is the only voter.
    pub(crate) fn unfence_locally(&self, commit: Commit<'_>) -> Result<(), ErrorCode> {
        if !self.quorum.is_alone() || self.cache.epoch() < 0 || self.logs.proof.is_refuted() {
            return Ok(());
        }
        let heartbeat = ControllerCommand::BrokerHeartbeat(self.heartbeat_request());
        let result = match self.run_command(heartbeat, commit) {
            Ok(ControllerResponse::BrokerHeartbeat(response)) => {
                check_error_code(response.error_code)
            }
            other => other.and(Err(ErrorCode::UnknownServerError)),
        };
        // Ignore NOT_CONTROLLER: the node became the only voter during startup and does not lead yet. A later
        // heartbeat unfences it.
        if result == Err(ErrorCode::NotController) { Ok(()) } else { result }
    }

    /// Runs controlled shutdown if this node is the only voter. The broker resigns every leadership and is
    /// fenced (KIP-631), so the metadata does not list it as a leader after a restart.
    pub(crate) fn shut_down_locally(&self, commit: Commit<'_>) {
        // With several voters, `begin_controlled_shutdown` has already moved the leaderships.
        if self.cache.epoch() < 0
            || !self.quorum.is_alone()
            || !self.cache.config().get(keys::CONTROLLED_SHUTDOWN_ENABLE)
        {
            return;
        }
        // Two heartbeats suffice. The first resigns the leaderships. The second gets permission to shut down,
        // because there is no other broker to wait for.
        for _ in 0..2 {
            let mut request = self.heartbeat_request();
            request.want_shut_down = true;
            match self.run_command(ControllerCommand::BrokerHeartbeat(request), commit) {
                Ok(ControllerResponse::BrokerHeartbeat(response)) if response.should_shut_down => {
                    return;
                }
                Ok(ControllerResponse::BrokerHeartbeat(response)) if response.error_code == 0 => {}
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

    fn run_command(&self, command: ControllerCommand, commit: Commit<'_>) -> ControllerReply {
        let promise = self.quorum.route_command(self.runtime.now(), command);
        commit();
        promise.try_take().unwrap_or(Err(ErrorCode::RequestTimedOut))
    }
}

fn check_error_code(code: i16) -> Result<(), ErrorCode> {
    match code {
        0 => Ok(()),
        code => Err(ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)),
    }
}
