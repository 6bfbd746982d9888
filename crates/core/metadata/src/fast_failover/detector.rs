//! Lets the controller detect failed brokers early. If a broker's heartbeats stop, the controller
//! asks other brokers (observers) to contact it. Their results decide whether the broker is fenced
//! before its session expires.
//!
//! This state is not stored in the metadata log, so a new active controller starts without it.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::ids::{BrokerId, Monotonic};
use ottla_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

use super::wire::{Assignment, Observation, Report};
use super::{HEARTBEAT_INTERVAL, OVERDUE_AFTER, Suspect, UNREACHABLE_AFTER};
use crate::controller::ControllerConfig;
use crate::early_fencing::{Guards, Veto};
use crate::image::{BrokerRegistration, Image};

/// How long a broker's heartbeats must be missing before the controller may fence it without
/// waiting for its session to expire. This time doubles for each recent occasion on which the
/// controller fenced that broker by mistake.
const SILENCE: Duration = Duration::from_secs(3);

/// How long the controller remembers that it fenced a live broker by mistake. During this time, the
/// controller waits longer before it fences that broker again.
const FALSE_POSITIVE_RETENTION: Duration = Duration::from_mins(5);

/// Brokers tell the controller whether they can reach a broker whose heartbeat is overdue. The
/// controller ignores such a result once it is older than this.
const OBSERVATION_AGE_MAX: Duration = Duration::from_millis(1500);

/// The controller considers a broker responsive until its heartbeat is this late.
const RESPONSIVE_WITHIN: Duration = Duration::from_millis(1500);

/// While a broker's heartbeat is overdue, the controller checks at this interval whether to fence
/// that broker.
const REVIEW_INTERVAL: Duration = Duration::from_millis(50);

/// The maximum number of brokers that are asked to contact a broker whose heartbeat is overdue.
const OBSERVERS_MAX: usize = 3;

/// The controller fences an unreachable broker before its session expires only if the cluster has
/// at least this many brokers. In a smaller cluster, the remaining brokers would not be a majority.
const BROKERS_MIN: usize = 3;

/// Decides whether to fence a broker whose heartbeats have stopped, before its session expires.
#[derive(Debug, Default)]
pub(crate) struct Detector {
    node_id: Option<BrokerId>,
    is_enabled: bool,

    session_timeout: Duration,
    /// The regular heartbeat interval (`broker.heartbeat.interval.ms`). A broker uses it until the
    /// controller asks for more frequent heartbeats to detect failures sooner.
    slow_interval: Duration,
    /// Whether a heartbeat has shown that brokers already check each other's reachability, for
    /// example for the previous controller. If so, this controller assumes that the brokers it has
    /// not yet heard from also support these checks.
    was_active: bool,
    /// The failure detection state of each registered broker.
    peers: BTreeMap<BrokerId, Peer>,
    verdict: Option<Verdict>,
    next_review: Option<Monotonic>,
}

/// The decision to fence a broker before its session expires, and the evidence for it.
#[derive(Debug)]
pub(crate) struct Verdict {
    pub(crate) id: BrokerId,
    silence: Duration,
    observers: Vec<i32>,
}

#[derive(Debug, Default)]
struct Peer {
    epoch: i64,
    /// Whether the broker supports checking the reachability of other brokers. It is `None` until
    /// the broker's first heartbeat to this controller.
    takes_part: Option<bool>,
    /// The time at which the broker's next heartbeat is due. It is postponed while the controller
    /// itself is unresponsive.
    expected_at: Monotonic,
    /// The time of the last heartbeat response to the broker. The response carries this value as a
    /// token, which the broker echoes in its next heartbeat.
    responded_at: Monotonic,
    /// The latest results of this broker's attempts to reach other brokers. The broker reported
    /// them after `observed_after`.
    observations: Vec<Observation>,
    observed_after: Monotonic,
    suspicion: Suspicion,
    /// How many times the controller has fenced this broker by mistake. Fencing was a mistake if
    /// the broker sent another heartbeat before its session expired. The count resets at
    /// `false_positives_until`.
    false_positives: u32,
    false_positives_until: Monotonic,
}

/// The state of failure detection for one broker. Each heartbeat from that broker resets it.
#[derive(Debug, Default)]
struct Suspicion {
    observers: Vec<BrokerId>,
    is_backdated: bool,
    /// Whether the controller waits for this unreachable broker's session to expire before fencing
    /// it. The controller waits if no other broker could take over any of this broker's partitions,
    /// or if fencing could cause an unclean election.
    is_irreplaceable: bool,
    is_fenced_early: bool,
}

impl Detector {
    /// Creates the failure detector for a newly active controller.
    pub(crate) fn new(config: &ControllerConfig, image: &Image, now: Monotonic) -> Self {
        let interval_ms = config.broker.get(ottla_config::keys::BROKER_HEARTBEAT_INTERVAL_MS);
        let expected_at = now.plus(HEARTBEAT_INTERVAL);
        let peer = |broker: &BrokerRegistration| {
            (broker.id, Peer { epoch: broker.epoch, expected_at, ..Peer::default() })
        };
        Self {
            node_id: Some(config.node_id),
            is_enabled: config.broker.uses_fast_failover(),

            session_timeout: config.session_timeout,
            slow_interval: Duration::from_millis(interval_ms.unsigned_abs().into()),
            peers: image.brokers().map(peer).collect(),
            next_review: Some(now),
            ..Self::default()
        }
    }

    /// Handles a broker's heartbeat, whose broker epoch is already validated. The response may ask
    /// that broker to contact other brokers whose heartbeats are overdue.
    pub(crate) fn on_heartbeat(
        &mut self,
        image: &Image,
        request: &BrokerHeartbeatRequest,
        response: &mut BrokerHeartbeatResponse,
        now: Monotonic,
    ) {
        if !self.is_enabled {
            return;
        }
        let Some(controller) = self.node_id else { return };
        let id = BrokerId(request.broker_id);
        let report = Report::read(request);
        let takes_part = report.is_some();
        self.was_active |= report.as_ref().is_some_and(|report| report.token != 0);
        self.verdict.take_if(|verdict| verdict.id == id);
        let peer = self.peers.entry(id).or_default();
        if peer.epoch != request.broker_epoch {
            *peer = Peer { epoch: request.broker_epoch, ..Peer::default() };
        }
        if peer.holds_session(self.session_timeout, now) && !image.is_alive(id) {
            peer.false_positives = peer.false_positives(now) + 1;
            peer.false_positives_until = now.plus(FALSE_POSITIVE_RETENTION);
        }
        peer.receive(report, now);
        let is_active = takes_part && self.is_active(image);
        let interval = if is_active { HEARTBEAT_INTERVAL } else { self.slow_interval };
        if let Some(peer) = self.peers.get_mut(&id) {
            // Never move the heartbeat deadline earlier. `now` is the time at which the heartbeat
            // arrived, and `Detector::extend` may have postponed the deadline while the heartbeat
            // waited in the queue.
            peer.expected_at = peer.expected_at.max(now.plus(interval));
        }
        if !is_active {
            return;
        }
        if id == controller {
            self.backdate(id);
        }
        self.next_review.get_or_insert(now);
        let assigned = self.peers.iter().filter(|(_, peer)| peer.suspicion.observers.contains(&id));
        let suspects = assigned.map(|(id, peer)| Suspect { id: *id, epoch: peer.epoch }).collect();
        Assignment { controller, token: now.0, suspects }.attach(response);
    }

    /// Postpones the heartbeat deadlines by `by`, the time for which the controller was
    /// unresponsive.
    pub(crate) fn extend(&mut self, by: Duration, now: Monotonic) {
        let latest = now.plus(HEARTBEAT_INTERVAL);
        for peer in self.peers.values_mut().filter(|peer| peer.expected_at < latest) {
            peer.expected_at = peer.expected_at.plus(by).min(latest);
        }
    }

    /// Returns the time at which to call [`Detector::review`] again; `None` if early fencing of
    /// unreachable brokers is disabled or the cluster is too small.
    pub(crate) fn next_review(&self) -> Option<Monotonic> {
        self.next_review
    }

    /// For each broker with an overdue heartbeat, chooses other brokers that try to reach it. Also
    /// decides whether to fence one of the overdue brokers.
    pub(crate) fn review(&mut self, guards: Guards<'_>, now: Monotonic) {
        let image = guards.image;
        self.verdict = None;
        self.peers.retain(|id, peer| image.broker(*id).is_some_and(|b| b.epoch == peer.epoch));
        self.peers.values_mut().for_each(|peer| peer.suspicion.observers.clear());
        if !self.is_active(image) {
            self.next_review = self.is_possible(image).then(|| now.plus(HEARTBEAT_INTERVAL));
            return;
        }
        let mut next = now.plus(HEARTBEAT_INTERVAL);
        for broker in image.brokers().filter(|broker| !broker.fenced) {
            let Some(peer) = self.peers.get(&broker.id) else { continue };
            if Some(broker.id) == self.node_id || peer.suspicion.is_irreplaceable {
                continue;
            }
            next = next.min(peer.overdue_at().max(now.plus(REVIEW_INTERVAL)));
            if now >= peer.overdue_at() {
                self.review_suspect(guards, broker, now);
            }
        }
        self.next_review = Some(next);
    }

    /// Returns the fencing decision of the last [`Detector::review`], if any. A heartbeat from the
    /// affected broker cancels the decision.
    pub(crate) fn verdict(&self) -> Option<&Verdict> {
        self.verdict.as_ref()
    }

    /// Takes the pending fencing decision and returns the broker to fence. Returns `None` if the
    /// guards no longer allow it.
    pub(crate) fn take_verdict(&mut self, guards: Guards<'_>, now: Monotonic) -> Option<BrokerId> {
        let id = self.verdict.take()?.id;
        self.check_guards(guards, id, now).ok()?;
        self.peers.get_mut(&id)?.suspicion.is_fenced_early = true;
        Some(id)
    }

    /// Whether the controller fenced this broker incarnation as unreachable before its session
    /// expired. The broker's next heartbeat resets the result to false.
    pub(crate) fn is_fenced_early(&self, broker: &BrokerRegistration) -> bool {
        let peer = self.peers.get(&broker.id).filter(|peer| peer.epoch == broker.epoch);
        peer.is_some_and(|peer| peer.suspicion.is_fenced_early)
    }

    fn is_possible(&self, image: &Image) -> bool {
        self.is_enabled && image.broker_count() >= BROKERS_MIN
    }

    /// Whether the cluster uses early fencing now, which needs every unfenced broker to support reachability checks.
    fn is_active(&self, image: &Image) -> bool {
        let takes_part = |broker: &BrokerRegistration| {
            self.peers.get(&broker.id).and_then(|peer| peer.takes_part).unwrap_or(self.was_active)
        };
        self.is_possible(image) && image.brokers().filter(|broker| !broker.fenced).all(takes_part)
    }

    /// Lets a newly active controller count the time for which brokers were already unreachable, by
    /// moving their heartbeat deadlines earlier. The broker on this node (`own_id`) has measured
    /// that time. It began measuring only after a delay of `OVERDUE_AFTER`, so the delay is added.
    fn backdate(&mut self, own_id: BrokerId) {
        let Some(own) = self.peers.get(&own_id) else { return };
        let observations = own.observations.clone();
        let now = own.responded_at;
        for Observation { suspect, silence, .. } in observations {
            if let Some(peer) = self.peers.get_mut(&suspect.id)
                && peer.epoch == suspect.epoch
                && peer.takes_part.is_none()
                && !silence.is_zero()
                && !std::mem::replace(&mut peer.suspicion.is_backdated, true)
            {
                let late = u64::try_from((silence + OVERDUE_AFTER).as_micros()).unwrap_or(u64::MAX);
                peer.expected_at = peer.expected_at.min(Monotonic(now.0.saturating_sub(late)));
                self.next_review = Some(now);
            }
        }
    }

    fn review_suspect(&mut self, guards: Guards<'_>, broker: &BrokerRegistration, now: Monotonic) {
        let image = guards.image;
        let observers = self.choose_observers(image, broker, now);
        let verdict = self.judge(broker, &observers, now);
        let mut is_irreplaceable = false;
        // Each review decides to fence at most one broker.
        if verdict.is_some() && self.verdict.is_none() {
            match self.check_guards(guards, broker.id, now) {
                Ok(()) => self.verdict = verdict,
                Err(Veto::NoSuccessor | Veto::UncleanElection) => is_irreplaceable = true,
                Err(Veto::TooFewBrokers) => {}
            }
        }
        if let Some(peer) = self.peers.get_mut(&broker.id) {
            peer.suspicion.observers = observers;
            peer.suspicion.is_irreplaceable = is_irreplaceable;
        }
    }

    /// Chooses the brokers that try to reach `suspect`, a broker whose heartbeat is overdue.
    ///
    /// In order of priority, a chosen broker should send timely heartbeats, not share the
    /// controller's node, and not share the suspect's rack. Ties go to the ids that follow the
    /// suspect's id, so that different suspects are checked by different brokers.
    fn choose_observers(
        &self,
        image: &Image,
        suspect: &BrokerRegistration,
        now: Monotonic,
    ) -> Vec<BrokerId> {
        let others = self.responsive(image, now).filter(|(broker, _)| broker.id != suspect.id);
        let mut candidates: Vec<_> = others.collect();
        candidates.sort_by_key(|(broker, peer)| {
            let (is_late, is_local) = (now >= peer.overdue_at(), Some(broker.id) == self.node_id);
            (is_late, is_local, broker.rack == suspect.rack, broker.id < suspect.id, broker.id)
        });
        candidates.iter().take(OBSERVERS_MAX).map(|(broker, _)| broker.id).collect()
    }

    fn judge(
        &self,
        broker: &BrokerRegistration,
        observers: &[BrokerId],
        now: Monotonic,
    ) -> Option<Verdict> {
        let peer = self.peers.get(&broker.id)?;
        let silence = peer.silence(now);
        if silence < SILENCE * (1 << peer.false_positives(now).min(8)) {
            return None;
        }
        let suspect = Suspect { id: broker.id, epoch: broker.epoch };
        let mut all = self.peers.values().filter_map(|peer| peer.observation(suspect, now));
        let is_reachable = all.any(|observation| observation.was_reached);
        let agrees = |id: &&BrokerId| {
            let observation = self.peers.get(id).and_then(|peer| peer.observation(suspect, now));
            observation.is_some_and(|observation| observation.silence >= UNREACHABLE_AFTER)
        };
        let mut agreeing: Vec<_> = observers.iter().filter(agrees).map(|id| id.0).collect();
        agreeing.sort_unstable();
        let is_majority = 2 * agreeing.len() > observers.len();
        let has_remote_observer = agreeing.iter().any(|id| Some(BrokerId(*id)) != self.node_id);
        let is_confirmed = !is_reachable && is_majority && has_remote_observer;
        is_confirmed.then_some(Verdict { id: broker.id, silence, observers: agreeing })
    }

    fn check_guards(&self, guards: Guards<'_>, id: BrokerId, now: Monotonic) -> Result<(), Veto> {
        let fenced = self.peers.iter().filter(|(id, _)| !guards.image.is_alive(**id));
        let unreachable = fenced.filter(|(_, peer)| peer.holds_session(self.session_timeout, now));
        let is_responsive =
            |other| self.peers.get(&other).is_some_and(|peer| peer.is_responsive(now));
        // Silence needs a strict majority, because a network split silences the other half.
        guards.check(id, is_responsive, unreachable.count() + 1)
    }

    fn responsive<'a>(
        &'a self,
        image: &'a Image,
        now: Monotonic,
    ) -> impl Iterator<Item = (&'a BrokerRegistration, &'a Peer)> {
        image.brokers().filter(|broker| !broker.fenced).filter_map(move |broker| {
            Some((broker, self.peers.get(&broker.id).filter(|peer| peer.is_responsive(now))?))
        })
    }
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "broker {} sent no heartbeat for {:.1?}, and brokers {:?} cannot reach it \
             (ottla.fast.failover.enable)",
            self.id, self.silence, self.observers
        )
    }
}

impl Peer {
    /// Records a broker's heartbeat, including its report on which other brokers it can reach. Each
    /// heartbeat response carries a token that the broker must echo. A report with any other token
    /// is ignored, because it was delayed or was meant for another controller.
    fn receive(&mut self, report: Option<Report>, now: Monotonic) {
        self.takes_part = Some(report.is_some());
        self.suspicion = Suspicion::default();
        self.observed_after = std::mem::replace(&mut self.responded_at, now);
        let current =
            report.filter(|report| report.token != 0 && report.token == self.observed_after.0);
        self.observations = current.map(|report| report.observations).unwrap_or_default();
    }

    fn observation(&self, suspect: Suspect, now: Monotonic) -> Option<&Observation> {
        let is_fresh = now.since(self.observed_after) <= OBSERVATION_AGE_MAX;
        self.observations.iter().find(|observation| is_fresh && observation.suspect == suspect)
    }

    fn overdue_at(&self) -> Monotonic {
        self.expected_at.plus(OVERDUE_AFTER)
    }

    fn silence(&self, now: Monotonic) -> Duration {
        now.plus(HEARTBEAT_INTERVAL).since(self.expected_at)
    }

    fn is_responsive(&self, now: Monotonic) -> bool {
        self.takes_part.is_some() && now < self.expected_at.plus(RESPONSIVE_WITHIN)
    }

    /// Whether the controller has fenced the broker as unreachable, but the broker's session has
    /// not yet expired.
    fn holds_session(&self, timeout: Duration, now: Monotonic) -> bool {
        self.suspicion.is_fenced_early && self.silence(now) < timeout
    }

    fn false_positives(&self, now: Monotonic) -> u32 {
        if now < self.false_positives_until { self.false_positives } else { 0 }
    }
}
