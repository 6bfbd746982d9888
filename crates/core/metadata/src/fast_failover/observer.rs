//! Helps the controller to detect failed brokers early. Each broker tries to reach other brokers
//! that may have failed (suspects), and reports the results in its heartbeats.
//!
//! The controller lists the suspects in its heartbeat responses. If a heartbeat gets no response,
//! the broker also checks the active controller's node. The results are then already available when
//! the next controller becomes active.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::ids::{BrokerId, Monotonic};
use ottla_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

use super::wire::{Assignment, Observation, Report};
use super::{HEARTBEAT_INTERVAL, OVERDUE_AFTER, SUSPECTS_MAX, Suspect, UNREACHABLE_AFTER};
use crate::image::Image;

/// The interval between calls to [`Observer::tick`], and the minimum time between two reachability
/// checks of the same broker.
const TICK: Duration = Duration::from_millis(250);

/// If two calls to [`Observer::tick`] are further apart than this, the process is assumed to have
/// been paused.
const PAUSE: Duration = Duration::from_millis(750);

/// How long this broker keeps trying to reach another broker after the last sign that the other
/// broker may have failed.
const WATCH_TIME: Duration = Duration::from_secs(2);

/// The shorter heartbeat interval that this broker uses while it cannot reach another broker, so
/// that the controller learns of the failure sooner.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// Schedules this broker's reachability checks of other brokers, and measures how long each of them
/// has failed to respond.
#[derive(Debug, Default)]
pub struct Observer {
    /// The id of the controller that sent the last heartbeat response. It is `None` unless that
    /// response enabled reachability checks between brokers.
    controller: Option<BrokerId>,
    token: u64,
    /// The send time of the oldest heartbeat that has received no response.
    awaiting_since: Option<Monotonic>,
    ticked_at: Monotonic,
    /// The state of the reachability checks for each broker that may have failed. The map has at
    /// most [`SUSPECTS_MAX`] entries.
    watches: BTreeMap<Suspect, Watch>,
}

#[derive(Debug, Default)]
struct Watch {
    until: Monotonic,
    /// The time of the next reachability check; `None` while a check is in flight.
    next_at: Option<Monotonic>,
    /// The send time of the oldest reachability check that has received no response.
    silent_since: Option<Monotonic>,
    reached_at: Option<Monotonic>,
}

impl Observer {
    /// The timeout of a reachability check. It allows for TLS and SASL handshakes on a high-latency
    /// link.
    pub const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

    /// Adds the results of this broker's reachability checks to a heartbeat. Even without results,
    /// the added field tells the controller that this broker can run such checks.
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

    /// Handles a successful heartbeat response, which may list brokers that this broker should try
    /// to reach. Returns the heartbeat interval to use, or `None` if the regular interval applies.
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

    /// Returns the brokers that the caller should try to reach now. The caller reports each result
    /// with [`Observer::on_reached`], [`Observer::on_unreachable`] or
    /// [`Observer::on_inconclusive`].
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

    /// Returns the time at which to call [`Observer::tick`] again.
    #[must_use]
    pub fn next_tick(&self, now: Monotonic) -> Monotonic {
        let overdue_at = Some(self.controller_overdue_at()).filter(|at| *at > now);
        let tick = (!self.watches.is_empty()).then(|| now.plus(TICK));
        overdue_at.into_iter().chain(tick).min().unwrap_or(Monotonic::NEVER)
    }

    /// Records that the broker `suspect` responded to a reachability check.
    pub fn on_reached(&mut self, suspect: Suspect, now: Monotonic) {
        if let Some(watch) = self.complete(suspect, now) {
            (watch.silent_since, watch.reached_at) = (None, Some(now));
        }
    }

    /// Records that a reachability check of the broker `suspect` timed out, or that nothing listens
    /// at its address.
    pub fn on_unreachable(&mut self, suspect: Suspect, now: Monotonic) {
        self.complete(suspect, now);
    }

    /// Records that an attempt to reach the broker `suspect` failed, although that broker may be
    /// alive. For example, it closed the connection or rejected the credentials. The broker then no
    /// longer counts as unreachable.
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
        if self.controller.is_none() {
            return Monotonic::NEVER;
        }
        self.awaiting_since.map_or(Monotonic::NEVER, |since| since.plus(OVERDUE_AFTER))
    }

    /// If this process was paused, restarts the timers that measure how long other brokers have
    /// been unreachable. Those brokers may have responded unnoticed during the pause.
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
