//! A broker's part in fast failover: it checks suspects and reports the results in its heartbeats.
//!
//! The controller names the suspects. The observer suspects the active controller itself when a heartbeat gets
//! no response, so that the next controller finds the evidence ready.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::ids::{BrokerId, Monotonic};
use ottla_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

use super::wire::{Assignment, Observation, Report};
use super::{HEARTBEAT_INTERVAL, OVERDUE_AFTER, SUSPECTS_MAX, Suspect, UNREACHABLE_AFTER};
use crate::image::Image;

/// The interval of ticks, and the least time between two checks of a suspect.
const TICK: Duration = Duration::from_millis(250);

/// A longer time between two ticks means that this process was paused.
const PAUSE: Duration = Duration::from_millis(750);

/// How long an observer keeps checking a broker after it was last named as a suspect.
const WATCH_TIME: Duration = Duration::from_secs(2);

/// The heartbeat interval while a suspect is silent.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// Decides which brokers to check, and measures for how long they have been silent.
#[derive(Debug, Default)]
pub struct Observer {
    /// The controller of the last heartbeat response; `None` unless fast failover is active.
    controller: Option<BrokerId>,
    token: u64,
    /// When the oldest heartbeat without a response was sent.
    awaiting_since: Option<Monotonic>,
    ticked_at: Monotonic,
    /// The state of the checks for each suspect; at most [`SUSPECTS_MAX`] entries.
    watches: BTreeMap<Suspect, Watch>,
}

#[derive(Debug, Default)]
struct Watch {
    until: Monotonic,
    /// The time of the next check; `None` while one is in flight.
    next_at: Option<Monotonic>,
    /// When the oldest check without a response was sent.
    silent_since: Option<Monotonic>,
    reached_at: Option<Monotonic>,
}

impl Observer {
    /// The timeout of a check. It leaves time for TLS and SASL handshakes over a long distance.
    pub const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

    /// Announces in a heartbeat that this broker takes part, and adds its observations.
    pub fn report(&mut self, request: &mut BrokerHeartbeatRequest, now: Monotonic) {
        self.discard_if_paused(now);
        self.awaiting_since.get_or_insert(now);
        let observations = self.watches.iter().map(|(suspect, watch)| Observation {
            suspect: *suspect,
            silence: watch.silence(now),
            was_reached: watch.reached_at.is_some_and(|at| now.since(at) < UNREACHABLE_AFTER),
        });
        Report { token: self.token, observations: observations.collect() }.attach(request);
    }

    /// Handles a successful heartbeat. Returns the heartbeat interval if fast failover is active.
    pub fn on_response(
        &mut self,
        response: &BrokerHeartbeatResponse,
        now: Monotonic,
    ) -> Option<Duration> {
        let Some(assignment) = Assignment::read(response) else {
            *self = Self::default();
            return None;
        };
        self.controller = Some(assignment.controller);
        self.token = assignment.token;
        self.awaiting_since = None;
        for suspect in assignment.suspects {
            self.watch(suspect, now);
        }
        let is_silent = self.watches.values().any(|watch| watch.silence(now) >= OVERDUE_AFTER);
        Some(if is_silent { REPORT_INTERVAL } else { HEARTBEAT_INTERVAL })
    }

    /// Returns the checks to send now. The caller completes each with [`Observer::on_reached`],
    /// [`Observer::on_unreachable`] or [`Observer::on_inconclusive`].
    pub fn tick(&mut self, image: &Image, node_id: BrokerId, now: Monotonic) -> Vec<Suspect> {
        self.discard_if_paused(now);
        if self.controller_overdue_at() <= now
            && let Some(broker) = self.controller.and_then(|id| image.broker(id))
        {
            self.watch(Suspect { id: broker.id, epoch: broker.epoch }, now);
        }
        self.watches.retain(|suspect, watch| {
            let broker = image.broker(suspect.id).filter(|broker| broker.epoch == suspect.epoch);
            now < watch.until && broker.is_some_and(|broker| !broker.fenced && broker.id != node_id)
        });
        let mut due = Vec::new();
        for (suspect, watch) in &mut self.watches {
            if watch.next_at.take_if(|at| *at <= now).is_some() {
                watch.silent_since.get_or_insert(now);
                due.push(*suspect);
            }
        }
        due
    }

    /// When to call [`Observer::tick`] again.
    #[must_use]
    pub fn next_tick(&self, now: Monotonic) -> Monotonic {
        let overdue_at = Some(self.controller_overdue_at()).filter(|at| *at > now);
        let tick = (!self.watches.is_empty()).then(|| now.plus(TICK));
        overdue_at.into_iter().chain(tick).min().unwrap_or(Monotonic::NEVER)
    }

    /// Records that the suspect's process responded to a check.
    pub fn on_reached(&mut self, suspect: Suspect, now: Monotonic) {
        if let Some(watch) = self.complete(suspect, now) {
            (watch.silent_since, watch.reached_at) = (None, Some(now));
        }
    }

    /// Records that a check timed out, or that nothing listens at the suspect's address.
    pub fn on_unreachable(&mut self, suspect: Suspect, now: Monotonic) {
        self.complete(suspect, now);
    }

    /// Records a failure that a running broker can cause too, such as a closed connection or rejected
    /// credentials. The silence so far no longer counts.
    pub fn on_inconclusive(&mut self, suspect: Suspect, now: Monotonic) {
        if let Some(watch) = self.complete(suspect, now) {
            watch.silent_since = None;
        }
    }

    fn complete(&mut self, suspect: Suspect, now: Monotonic) -> Option<&mut Watch> {
        let watch = self.watches.get_mut(&suspect)?;
        watch.next_at = Some(now.plus(TICK));
        Some(watch)
    }

    fn watch(&mut self, suspect: Suspect, now: Monotonic) {
        if self.watches.len() < SUSPECTS_MAX || self.watches.contains_key(&suspect) {
            let new = || Watch { next_at: Some(now), ..Watch::default() };
            self.watches.entry(suspect).or_insert_with(new).until = now.plus(WATCH_TIME);
        }
    }

    fn controller_overdue_at(&self) -> Monotonic {
        let since = self.awaiting_since.filter(|_| self.controller.is_some());
        since.map_or(Monotonic::NEVER, |since| since.plus(OVERDUE_AFTER))
    }

    /// Restarts every measurement after a pause, during which responses may have arrived unnoticed.
    fn discard_if_paused(&mut self, now: Monotonic) {
        if now.since(std::mem::replace(&mut self.ticked_at, now)) > PAUSE {
            for watch in self.watches.values_mut() {
                watch.silent_since = watch.next_at.is_none().then_some(now);
            }
        }
    }
}

impl Watch {
    fn silence(&self, now: Monotonic) -> Duration {
        self.silent_since.map_or(Duration::ZERO, |since| now.since(since))
    }
}
