//! The controller's part in fast failover: it assigns observers to silent brokers and weighs their reports.
//!
//! The state is not in the log, so a new controller starts without it.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::ids::{BrokerId, Monotonic};
use ottla_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

use super::wire::{Assignment, Observation, Report};
use super::{HEARTBEAT_INTERVAL, OVERDUE_AFTER, Suspect, UNREACHABLE_AFTER};
use crate::controller::ControllerConfig;
use crate::election::allows_unclean;
use crate::image::{BrokerRegistration, Image};

/// How long a broker must have sent no heartbeat before it is fenced early. Each recent false
/// positive for that broker doubles the time.
const SILENCE: Duration = Duration::from_secs(3);

/// How long a false positive (early fencing of a broker that then returned) is remembered.
const FALSE_POSITIVE_RETENTION: Duration = Duration::from_mins(5);

/// The age at which an observation no longer counts.
const OBSERVATION_AGE_MAX: Duration = Duration::from_millis(1500);

/// How late a broker's heartbeat may be while it still counts as responsive.
const RESPONSIVE_WITHIN: Duration = Duration::from_millis(1500);

/// How often the detector runs while a broker's heartbeat is overdue.
const REVIEW_INTERVAL: Duration = Duration::from_millis(50);

/// The maximum number of brokers that check one suspect.
const OBSERVERS_MAX: usize = 3;

/// The smallest cluster in which a single broker is a minority.
const BROKERS_MIN: usize = 3;

/// Decides when a silent broker is fenced before its session expires.
#[derive(Debug, Default)]
pub(crate) struct Detector {
    node_id: Option<BrokerId>,
    is_enabled: bool,
    /// The static `unclean.leader.election.enable`.
    unclean_election: bool,
    session_timeout: Duration,
    /// The heartbeat interval of a broker that was not told that fast failover is active.
    slow_interval: Duration,
    /// Whether a broker reported that fast failover was active. Brokers that this controller has not heard from
    /// then count as taking part.
    was_active: bool,
    /// The detector's state for each registered broker.
    peers: BTreeMap<BrokerId, Peer>,
    verdict: Option<Verdict>,
    next_review: Option<Monotonic>,
}

/// The decision to fence a broker early, with its evidence.
#[derive(Debug)]
pub(crate) struct Verdict {
    pub(crate) id: BrokerId,
    silence: Duration,
    observers: Vec<i32>,
}

#[derive(Debug, Default)]
struct Peer {
    epoch: i64,
    /// Whether the broker supports fast failover; `None` until its first heartbeat to this
    /// controller.
    takes_part: Option<bool>,
    /// When the broker's next heartbeat is due, excluding time in which the controller was
    /// unresponsive.
    expected_at: Monotonic,
    /// When the controller last responded to the broker. The value is also that response's token.
    responded_at: Monotonic,
    /// The broker's latest observations of other brokers, all made after `observed_after`.
    observations: Vec<Observation>,
    observed_after: Monotonic,
    suspicion: Suspicion,
    /// How often the broker was fenced early but returned within its session. The count expires at
    /// `false_positives_until`.
    false_positives: u32,
    false_positives_until: Monotonic,
}

/// The progress of failure detection for a broker; reset by each of its heartbeats.
#[derive(Debug, Default)]
struct Suspicion {
    observers: Vec<BrokerId>,
    is_backdated: bool,
    /// Whether fencing the broker would not help any partition, or could cause an unclean election.
    is_irreplaceable: bool,
    is_fenced_early: bool,
}

impl Detector {
    /// Creates the detector of a controller that becomes active.
    pub(crate) fn new(config: &ControllerConfig, image: &Image, now: Monotonic) -> Self {
        let interval_ms = config.broker.get(ottla_config::keys::BROKER_HEARTBEAT_INTERVAL_MS);
        let expected_at = now.plus(HEARTBEAT_INTERVAL);
        let peer = |broker: &BrokerRegistration| {
            (broker.id, Peer { epoch: broker.epoch, expected_at, ..Peer::default() })
        };
        Self {
            node_id: Some(config.node_id),
            is_enabled: config.broker.uses_fast_failover(),
            unclean_election: config.unclean_election,
            session_timeout: config.session_timeout,
            slow_interval: Duration::from_millis(interval_ms.unsigned_abs().into()),
            peers: image.brokers().map(peer).collect(),
            next_review: Some(now),
            ..Self::default()
        }
    }

    /// Handles a heartbeat with a valid broker epoch, and adds the suspects to check to the
    /// response.
    pub(crate) fn on_heartbeat(
        &mut self,
        image: &Image,
        request: &BrokerHeartbeatRequest,
        response: &mut BrokerHeartbeatResponse,
        now: Monotonic,
    ) {
        let Some(controller) = self.node_id.filter(|_| self.is_enabled) else { return };
        let (id, report) = (BrokerId(request.broker_id), Report::read(request));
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
            // A heartbeat that waited for the controller carries its arrival time, which must not undo `extend`.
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

    /// Postpones the heartbeat deadlines by a time in which the controller could not respond.
    pub(crate) fn extend(&mut self, by: Duration, now: Monotonic) {
        let latest = now.plus(HEARTBEAT_INTERVAL);
        for peer in self.peers.values_mut().filter(|peer| peer.expected_at < latest) {
            peer.expected_at = peer.expected_at.plus(by).min(latest);
        }
    }

    /// When to call [`Detector::review`] again; `None` if fast failover is disabled or the cluster too small.
    pub(crate) fn next_review(&self) -> Option<Monotonic> {
        self.next_review
    }

    /// Assigns observers to overdue brokers, and decides whether to fence one of them.
    pub(crate) fn review(&mut self, image: &Image, now: Monotonic) {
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
                self.review_suspect(image, broker, now);
            }
        }
        self.next_review = Some(next);
    }

    /// The result of the last review, unless the broker has sent a heartbeat since.
    pub(crate) fn verdict(&self) -> Option<&Verdict> {
        self.verdict.as_ref()
    }

    /// Returns the broker to fence, unless an ISR has shrunk since the review so that fencing could
    /// cause an unclean election.
    pub(crate) fn take_verdict(&mut self, image: &Image) -> Option<BrokerId> {
        let id = self.verdict.take()?.id;
        if self.risks_unclean_election(image, id) {
            return None;
        }
        self.peers.get_mut(&id)?.suspicion.is_fenced_early = true;
        Some(id)
    }

    /// Whether this controller fenced the broker process early and has not heard from it since.
    pub(crate) fn is_fenced_early(&self, broker: &BrokerRegistration) -> bool {
        let peer = self.peers.get(&broker.id).filter(|peer| peer.epoch == broker.epoch);
        peer.is_some_and(|peer| peer.suspicion.is_fenced_early)
    }

    fn is_possible(&self, image: &Image) -> bool {
        self.is_enabled && image.broker_count() >= BROKERS_MIN
    }

    fn is_active(&self, image: &Image) -> bool {
        let takes_part = |broker: &BrokerRegistration| {
            self.peers.get(&broker.id).and_then(|peer| peer.takes_part).unwrap_or(self.was_active)
        };
        self.is_possible(image) && image.brokers().filter(|broker| !broker.fenced).all(takes_part)
    }

    /// Counts the silence that this node's own broker measured before the node became the active controller.
    /// That broker began its checks when the suspect was already overdue.
    fn backdate(&mut self, own_id: BrokerId) {
        let Some(own) = self.peers.get(&own_id) else { return };
        let (observations, now) = (own.observations.clone(), own.responded_at);
        for Observation { suspect, silence, .. } in observations {
            if let Some(peer) = self.peers.get_mut(&suspect.id)
                && (peer.epoch, peer.takes_part) == (suspect.epoch, None)
                && !silence.is_zero()
                && !std::mem::replace(&mut peer.suspicion.is_backdated, true)
            {
                let late = u64::try_from((silence + OVERDUE_AFTER).as_micros()).unwrap_or(u64::MAX);
                peer.expected_at = peer.expected_at.min(Monotonic(now.0.saturating_sub(late)));
                self.next_review = Some(now);
            }
        }
    }

    fn review_suspect(&mut self, image: &Image, broker: &BrokerRegistration, now: Monotonic) {
        let observers = self.choose_observers(image, broker, now);
        let verdict = self.judge(image, broker, &observers, now).filter(|_| self.verdict.is_none());
        let is_irreplaceable = verdict.is_some() && !self.is_replaceable(image, broker.id, now);
        if let Some(peer) = self.peers.get_mut(&broker.id) {
            peer.suspicion.observers = observers;
            peer.suspicion.is_irreplaceable = is_irreplaceable;
        }
        if verdict.is_some() && !is_irreplaceable {
            self.verdict = verdict;
        }
    }

    /// Chooses the brokers that check a suspect. It prefers brokers with timely heartbeats, on
    /// other nodes than the controller, and in other racks than the suspect. Among equals, the ids
    /// after the suspect's come first, which spreads the checks of several suspects.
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
        image: &Image,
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
        let is_confirmed = !is_reachable
            && 2 * agreeing.len() > observers.len()
            && agreeing.iter().any(|id| Some(BrokerId(*id)) != self.node_id)
            && self.has_responsive_majority(image, now);
        is_confirmed.then_some(Verdict { id: broker.id, silence, observers: agreeing })
    }

    /// Whether most of the brokers that would be unfenced without fast failover send heartbeats.
    fn has_responsive_majority(&self, image: &Image, now: Monotonic) -> bool {
        let in_session = self.peers.iter().filter(|(id, peer)| {
            image.is_alive(**id) || peer.holds_session(self.session_timeout, now)
        });
        2 * self.responsive(image, now).count() > in_session.count()
    }

    /// Whether the broker shares an ISR with a responsive broker, which can then continue without it.
    fn is_replaceable(&self, image: &Image, id: BrokerId, now: Monotonic) -> bool {
        let can_continue = |other: &BrokerId| {
            *other != id && self.peers.get(other).is_some_and(|peer| peer.is_responsive(now))
        };
        let mut partitions = image.topics().flat_map(|topic| topic.partitions());
        partitions.any(|(_, state)| state.isr.contains(&id) && state.isr.iter().any(can_continue))
            && !self.risks_unclean_election(image, id)
    }

    /// Whether fencing the broker could elect a replica outside the ISR, which loses committed records.
    fn risks_unclean_election(&self, image: &Image, id: BrokerId) -> bool {
        let controller = self.node_id.unwrap_or(BrokerId::NONE);
        image.topics().any(|topic| {
            let mut partitions = topic.partitions();
            partitions.any(|(_, state)| state.replicas.len() > 1 && state.isr.as_slice() == [id])
                && allows_unclean(image, &topic.name, controller, self.unclean_election)
        })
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
    /// Records a heartbeat. Observations with an old token are dropped: they were delayed, or meant
    /// for another controller.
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

    /// Whether the broker was fenced early, and its session would still be valid.
    fn holds_session(&self, timeout: Duration, now: Monotonic) -> bool {
        self.suspicion.is_fenced_early && self.silence(now) < timeout
    }

    fn false_positives(&self, now: Monotonic) -> u32 {
        if now < self.false_positives_until { self.false_positives } else { 0 }
    }
}
