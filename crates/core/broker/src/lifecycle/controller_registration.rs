//! Registers a controller's listeners and supported features with the active controller (KIP-919).

use std::sync::Arc;
use std::time::Duration;

use ottla_locks::Mutex;
use ottla_metadata::ControllerCommand;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_protocol::messages::ControllerRegistrationRequest;
use ottla_runtime::rpc::ControllerReply;
use ottla_runtime::wait::Promise;

use super::{NodeLifecycle, tick_waiter};

/// The backoff before a registration that has not appeared in the metadata is sent again.
const RETRY_BACKOFF: Duration = Duration::from_secs(2);

/// Keeps this controller registered in the cluster metadata.
pub(super) struct ControllerRegistration {
    request: ControllerRegistrationRequest,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    in_flight: Option<Arc<Promise<ControllerReply>>>,
    next_at: Monotonic,
}

impl ControllerRegistration {
    pub(super) fn new(request: ControllerRegistrationRequest) -> Self {
        Self { request, state: Mutex::default() }
    }

    /// Registers this controller, unless the metadata already has this process's incarnation id. Returns the
    /// time of the next tick.
    pub(super) fn tick(&self, node: &NodeLifecycle, now: Now) -> Monotonic {
        let image = node.cache.image();
        let incarnation = image.controller(node.cache.node_id()).map(|known| known.incarnation);
        if !image.is_loaded() || incarnation == Some(self.request.incarnation_id) {
            // No timer is needed: publishing the next image triggers a tick.
            return Monotonic::NEVER;
        }
        let mut state = self.state.lock();
        if let Some(in_flight) = &state.in_flight {
            if in_flight.take(&tick_waiter(node)).is_none() {
                return Monotonic::NEVER;
            }
            state.in_flight = None;
            state.next_at = now.monotonic.plus(RETRY_BACKOFF);
        }
        if now.monotonic < state.next_at {
            return state.next_at;
        }
        state.in_flight = self.send(node, now);
        state.next_at = now.monotonic.plus(RETRY_BACKOFF);
        state.next_at
    }

    /// Sends ControllerRegistration; `None` if `metadata.version` does not support it.
    pub(super) fn send(
        &self,
        node: &NodeLifecycle,
        now: Now,
    ) -> Option<Arc<Promise<ControllerReply>>> {
        let is_supported = node.cache.image().metadata_version().has_controller_registration();
        is_supported.then(|| {
            node.quorum
                .route_command(now, ControllerCommand::ControllerRegistration(self.request.clone()))
        })
    }
}
