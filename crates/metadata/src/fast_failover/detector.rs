//! The controller's side of fast failover. If a broker's heartbeats stop, the controller asks other
//! brokers (observers) to contact it. Their results decide whether the broker is fenced before its
//! session expires.
//!
//! This state is not stored in the metadata log, so a new active controller starts without it.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::ids::{BrokerId, Monotonic};
use ottla_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

use super::wire::{Assignment, Observation, Report};
use super::{HEARTBEAT_INTERVAL, OVERDUE_AFTER, Suspect, UNREACHABLE_AFTER};
use crate::controller::ControllerConfig;
use crate::election::allows_unclean;
use crate::image::{BrokerRegistration, Image};

/// The minimum time without a heartbeat before fast failover fences a broker. The time doubles for
/// each recent case in which that broker was fenced but turned out to be alive.
const SILENCE: Duration = Duration::from_secs(3);

/// How long the controller remembers that fast failover fenced a broker that was still alive.
const FALSE_POSITIVE_RETENTION: Duration = Duration::from_mins(5);

/// The age beyond which the controller ignores the result of a broker's reachability check.
const OBSERVATION_AGE_MAX: Duration = Duration::from_millis(1500);

/// How late a broker's heartbeat may be while it still counts as responsive.
const RESPONSIVE_WITHIN: Duration = Duration::from_millis(1500);

/// How often fast failover reconsiders fencing while a broker's heartbeat is overdue.
const REVIEW_INTERVAL: Duration = Duration::from_millis(50);

/// The maximum number of brokers that are asked to contact a broker whose heartbeat is overdue.
const OBSERVERS_MAX: usize = 3;

/// The minimum number of brokers for fast failover. In a smaller cluster, the brokers that remain
/// after one failure are not a majority.
const BROKERS_MIN: usize = 3;

/// Decides whether to fence a broker whose heartbeats have stopped, before its session expires.
#[derive(Debug, Default)]
pub(crate) struct Detector {
    node_id: Option<BrokerId>,
    is_enabled: bool,
    /// The static `unclean.leader.election.enable`.
    unclean_election: bool,
    session_timeout: Duration,
    /// The regular heartbeat interval (`broker.heartbeat.interval.ms`). A broker uses it until the
    /// controller tells it that fast failover is active.
    slow_interval: Duration,
    /// Whether any broker has reported that fast failover was already active. If so, brokers that
    /// have not yet sent this controller a heartbeat are assumed to support fast failover.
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
    /// Whether the broker supports fast failover; `None` until its first heartbeat to this
    /// controller.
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
    /// The number of times that fast failover fenced the broker, but the broker sent another
    /// heartbeat before its session expired. The count resets at `false_positives_until`.
    false_positives: u32,
    false_positives_until: Monotonic,
}

/// The state of failure detection for one broker. Each heartbeat from that broker resets it.
#[derive(Debug, Default)]
struct Suspicion {
    observers: Vec<BrokerId>,
    is_backdated: bool,
    /// Whether fast failover must leave the broker unfenced, because fencing would help no
    /// partition or could cause an unclean election.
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
            unclean_election: config.unclean_election,
            session_timeout: config.session_timeout,
            slow_interval: Duration::from_millis(interval_ms.unsigned_abs().into()),
            peers: image.brokers().map(peer).collect(),
            next_review: Some(now),
            ..Self::default()
        }
    }

    /// Handles a heartbeat with a valid broker epoch. Lists in the response the overdue brokers
    /// that the sender should try to reach.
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
            // Never move the deadline backwards. For a queued heartbeat, `now` is the arrival time,
            // and `extend` may have postponed the deadline since then.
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

    /// Returns the time at which to call [`Detector::review`] again; `None` if fast failover is
    /// disabled or the cluster is too small.
    pub(crate) fn next_review(&self) -> Option<Monotonic> {
        self.next_review
    }

    /// For each broker with an overdue heartbeat, chooses other brokers that try to reach it. Also
    /// decides whether to fence one of the overdue brokers.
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

    /// Returns the fencing decision of the last [`Detector::review`], if any. A heartbeat from the
    /// affected broker cancels the decision.
    pub(crate) fn verdict(&self) -> Option<&Verdict> {
        self.verdict.as_ref()
    }

    /// Takes the pending fencing decision and returns the broker to fence. Returns `None` if an ISR
    /// has shrunk since the decision, so that fencing could now cause an unclean election.
    pub(crate) fn take_verdict(&mut self, image: &Image) -> Option<BrokerId> {
        let id = self.verdict.take()?.id;
        if self.risks_unclean_election(image, id) {
            return None;
        }
        self.peers.get_mut(&id)?.suspicion.is_fenced_early = true;
        Some(id)
    }

    /// Whether fast failover fenced this incarnation of the broker, and the broker has sent no
    /// heartbeat since.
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

    /// Moves heartbeat deadlines earlier for brokers that were already unreachable before this
    /// controller became active. The broker on this node (`own_id`) has measured how long they were
    /// unreachable. Its checks began only after `OVERDUE_AFTER`, so that time is added.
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

    /// Whether a majority of brokers sends timely heartbeats. The total counts the unfenced
    /// brokers, and the brokers that fast failover has fenced but whose sessions have not expired.
    fn has_responsive_majority(&self, image: &Image, now: Monotonic) -> bool {
        let in_session = self.peers.iter().filter(|(id, peer)| {
            image.is_alive(**id) || peer.holds_session(self.session_timeout, now)
        });
        2 * self.responsive(image, now).count() > in_session.count()
    }

    /// Whether fencing broker `id` is useful and safe. It must share an ISR with a responsive
    /// broker that can take over, and fencing must not risk an unclean election.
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
    /// Records a heartbeat. Its reachability results are kept only if it echoes the token of the
    /// latest response. Any other token means that the heartbeat was delayed, or was meant for
    /// another controller.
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

    /// Whether fast failover has fenced the broker, but its session has not yet expired.
    fn holds_session(&self, timeout: Duration, now: Monotonic) -> bool {
        self.suspicion.is_fenced_early && self.silence(now) < timeout
    }

    fn false_positives(&self, now: Monotonic) -> u32 {
        if now < self.false_positives_until { self.false_positives } else { 0 }
    }
}
