//! Sends the checks of fast failover, and connects its [`Observer`] to this broker's heartbeats.
//!
//! A frozen process's kernel still accepts connections, so a check needs a response: it is an ApiVersions request
//! to the inter-broker listener, on an authenticated connection that carries nothing else.

use std::time::Duration;

use ottla_metadata::fast_failover::{Observer, Suspect};
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::{
    ApiVersionsRequest, BrokerHeartbeatRequest, BrokerHeartbeatResponse,
};

use crate::rpc::client::encode;
use crate::rpc::{
    BrokerLiveness, CallError, Channel, OnResponse, Route, TrafficClass, broker_address,
};

const ROUTE: Route = Route { class: TrafficClass::Probe, channel: Channel(1) };

impl BrokerLiveness {
    /// Adds this broker's observations to a heartbeat, if it takes part in fast failover.
    pub fn attach_observations(&self, request: &mut BrokerHeartbeatRequest) {
        if self.cache.config().uses_fast_failover() {
            self.observer.lock().report(request, self.runtime.monotonic());
        }
    }

    /// Handles a successful heartbeat. Returns the heartbeat interval if fast failover is active. The checks that
    /// the controller requests start with the next tick.
    pub fn on_heartbeat_response(&self, response: &BrokerHeartbeatResponse) -> Option<Duration> {
        self.observer.lock().on_response(response, self.runtime.monotonic())
    }

    /// Sends the checks that are due. Returns the next deadline.
    pub(crate) fn send_checks(&self) -> Monotonic {
        let mut observer = self.observer.lock();
        let now = self.runtime.monotonic();
        let due = observer.tick(&self.cache.image(), self.cache.node_id(), now);
        let next = observer.next_tick(now);
        drop(observer);
        due.into_iter().for_each(|suspect| self.send_check(suspect, now));
        next
    }

    fn send_check(&self, suspect: Suspect, sent_at: Monotonic) {
        let frame = encode(self.cache.node_id(), 0, &ApiVersionsRequest::default());
        let (Some(to), Ok(frame)) = (broker_address(&self.cache, suspect.id), frame) else {
            return self.observer.lock().on_inconclusive(suspect, sent_at);
        };
        let then: OnResponse<Self> = Box::new(move |liveness, result| {
            let now = liveness.runtime.monotonic();
            let has_timed_out = now.since(sent_at) >= Observer::CHECK_TIMEOUT;
            let mut observer = liveness.observer.lock();
            match result {
                Ok(_) => observer.on_reached(suspect, now),
                Err(CallError::Refused(_)) => observer.on_unreachable(suspect, now),
                Err(CallError::NoAnswer(_)) if has_timed_out => {
                    observer.on_unreachable(suspect, now)
                }
                Err(_) => observer.on_inconclusive(suspect, now),
            }
        });
        self.transport.send(ROUTE, to, frame, Observer::CHECK_TIMEOUT, then);
    }
}
