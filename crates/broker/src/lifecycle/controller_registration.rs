//! What the cluster knows of a controller (KIP-919): where it listens, and which features it knows.

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::Command;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_protocol::messages::ControllerRegistrationRequest;
use ottla_rpc::{CommandResult, ControllerClient};
use ottla_runtime::wait::Promise;
use parking_lot::Mutex;

use super::wake_tick;
use crate::lifecycle::NodeLifecycle;

/// How soon a registration is sent again that did not come into the metadata.
const AGAIN_AFTER: Duration = Duration::from_secs(2);

/// Keeps the registration of this controller in the metadata.
pub(crate) struct ControllerRegistration {
    request: ControllerRegistrationRequest,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    asked: Option<Arc<Promise<CommandResult>>>,
    next_at: Monotonic,
}

impl ControllerRegistration {
    pub(crate) fn new(request: ControllerRegistrationRequest) -> Self {
        Self { request, state: Mutex::default() }
    }

    /// Registers if the metadata does not know this process. Returns when to be called again.
    pub(crate) fn tick(&self, node: &NodeLifecycle, now: Now) -> Monotonic {
        let image = node.cache.image();
        let known = image.controller(node.cache.node_id());
        if image.features().next().is_none()
            || known.is_some_and(|known| known.incarnation == self.request.incarnation_id)
        {
            // The next image leads here again.
            return Monotonic::NEVER;
        }
        let mut state = self.state.lock();
        if let Some(asked) = &state.asked {
            if asked.take(&wake_tick(node)).is_none() {
                return Monotonic::NEVER;
            }
            state.asked = None;
            state.next_at = now.monotonic.plus(AGAIN_AFTER);
        }
        if now.monotonic < state.next_at {
            return state.next_at;
        }
        state.asked = self.ask(node, now);
        state.next_at = now.monotonic.plus(AGAIN_AFTER);
        state.next_at
    }

    /// Registers, if the metadata may hold registrations of controllers.
    pub(crate) fn ask(
        &self,
        node: &NodeLifecycle,
        now: Now,
    ) -> Option<Arc<Promise<CommandResult>>> {
        let can = node.cache.image().metadata_version().has_controller_registration();
        can.then(|| {
            node.quorum.send_command(now, Command::ControllerRegistration(self.request.clone()))
        })
    }
}
