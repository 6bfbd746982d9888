//! Probes that find a broker's process gone, so that the controller can fence it before its session expires.
//!
//! Every controller, active or not, connects to a broker's listeners once the broker is unfenced. A refused
//! connection later proves the broker dead only if that listener accepted one in the same broker epoch: other
//! listeners may never have been reachable from here. Without proof, the broker is fenced by fast failover
//! or after `broker.session.timeout.ms`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_config::BrokerConfig;
use ottla_metadata::BrokerRegistration;
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::ids::{BrokerId, Monotonic};
use ottla_protocol::messages::ApiVersionsRequest;
use ottla_raft::Address;

use crate::rpc::client::encode;
use crate::rpc::{BrokerLiveness, CallError, OnResponse, TrafficClass};

/// The timeout of one probe.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The delay after the first probe; it doubles after each further one. One probe is not enough, because a
/// dying process closes its sockets one by one.
const BACKOFF: Duration = Duration::from_millis(10);

/// The number of probes of a suspected broker, over about a second.
const SUSPECT_PROBES: u32 = 8;

/// The longest pause between probes of a broker that has never been reached.
const BACKOFF_MAX: Duration = Duration::from_mins(1);

/// How long a refused connection proves a broker dead. This must be longer than a controller election.
const PROOF_VALID: Duration = Duration::from_secs(2);

/// How long a listener must refuse connections before the controller judges it. Meanwhile, all other brokers
/// are probed too: if they also refuse, a proxy or the network has failed, and not the processes. Distant
/// brokers need longer; see [`awaits_comparisons`].
const CONFIRM_AFTER: Duration = Duration::from_millis(50);

/// The state of the probes of one broker, in one broker epoch.
pub(crate) struct Target {
    epoch: i64,
    is_suspected: bool,
    /// When the broker is reported to the controller, if it still refuses connections then.
    confirm_at: Option<Monotonic>,
    listeners: BTreeMap<Address, Endpoint>,
}

/// The state of the probes of one listener.
#[derive(Default)]
struct Endpoint {
    was_reached: bool,
    refused_at: Option<Monotonic>,
    in_flight: bool,
    comparison: Comparison,
    /// Probes since the broker was unfenced or last suspected.
    probes: u32,
    next_at: Monotonic,
}

/// The state of the probe that a listener gets because another broker refuses connections.
#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum Comparison {
    #[default]
    Done,
    Due,
    InFlight,
}

/// The broker process that a probe examines.
#[derive(Debug, Clone, Copy)]
pub struct Probe {
    /// The broker's id.
    pub id: BrokerId,
    /// The epoch of its registration.
    pub epoch: i64,
}

impl BrokerLiveness {
    /// Probes every broker. A newly active controller calls this, because it has received no heartbeats yet.
    /// The refusals that it saw as a standby count.
    pub fn probe_all(&self) {
        let now = self.runtime.monotonic();
        self.probes.lock().values_mut().for_each(|target| target.suspect(now));
        self.runtime.schedule_control(now);
    }

    /// Starts to probe a broker whose connection broke.
    pub(crate) fn suspect(&self, id: BrokerId) {
        let now = self.runtime.monotonic();
        if let Some(target) = self.probes.lock().get_mut(&id) {
            target.on_disconnect(now);
            self.runtime.schedule_control(now);
        }
    }

    /// Sends the probes that are due and submits a job for each dead broker. Returns the next deadline.
    pub(crate) fn send_probes(&self, now: Monotonic) -> Monotonic {
        let image = self.cache.image();
        let config = self.cache.config();
        if !config.is_controller() {
            return Monotonic::NEVER;
        }
        let mut due = Vec::new();
        let mut next = Monotonic::NEVER;
        let mut targets = self.probes.lock();
        targets.retain(|id, target| {
            image.broker(*id).is_some_and(|broker| broker.epoch == target.epoch && !broker.fenced)
        });
        begin_confirmations(&mut targets, now);
        let node_id = self.cache.node_id();
        let unfenced = image.brokers().filter(|broker| !broker.fenced).count();
        let awaits_comparisons = awaits_comparisons(&targets, unfenced, now);
        for broker in image.brokers().filter(|broker| !broker.fenced && broker.id != node_id) {
            let target = targets.entry(broker.id).or_insert_with(|| Target::new(broker, &config));
            let probe = Probe { id: broker.id, epoch: broker.epoch };
            match target.confirm_at {
                Some(at) if at > now => next = next.min(at),
                // The end of each probe schedules this function again.
                Some(_) if awaits_comparisons => {
                    tracing::debug!(
                        "broker {} refuses connections; awaiting other probes",
                        probe.id
                    );
                }
                Some(_) => {
                    target.confirm_at = None;
                    target.is_suspected = false;
                    self.runtime.submit(probe);
                }
                None => {}
            }
            for (address, endpoint) in target.pending_listeners() {
                let is_comparison = endpoint.comparison == Comparison::Due;
                if is_comparison {
                    endpoint.comparison = Comparison::InFlight;
                }
                if is_comparison || endpoint.next_at <= now {
                    endpoint.in_flight = true;
                    due.push((probe, address.clone()));
                } else {
                    next = next.min(endpoint.next_at);
                }
            }
        }
        drop(targets);
        due.into_iter().for_each(|(probe, address)| probe.send(self, address));
        next
    }

    /// Returns the brokers whose listeners refuse connections.
    pub fn refusing(&self, now: Monotonic) -> BTreeSet<BrokerId> {
        let targets = self.probes.lock();
        targets.iter().filter(|(_, target)| target.is_dead(now)).map(|(id, _)| *id).collect()
    }

    fn complete(&self, probe: Probe, address: &Address, error: Option<&CallError>, now: Monotonic) {
        let mut targets = self.probes.lock();
        let target = targets.get_mut(&probe.id).filter(|target| target.epoch == probe.epoch);
        let Some(endpoint) = target.and_then(|target| target.listeners.get_mut(address)) else {
            return;
        };
        endpoint.in_flight = false;
        if endpoint.comparison == Comparison::InFlight {
            endpoint.comparison = Comparison::Done;
        }
        endpoint.was_reached |= error.is_none();
        endpoint.refused_at = matches!(error, Some(CallError::Refused(_))).then_some(now);
        endpoint.next_at =
            now.plus(ExponentialBackoff::new(BACKOFF, BACKOFF_MAX).delay(endpoint.probes));
        endpoint.probes = endpoint.probes.saturating_add(1);
    }
}

/// Starts [`CONFIRM_AFTER`] for each suspected broker that has begun to refuse connections.
fn begin_confirmations(targets: &mut BTreeMap<BrokerId, Target>, now: Monotonic) {
    let mut has_begun = false;
    for target in targets.values_mut() {
        let needs_confirmation = target.is_suspected && target.is_dead(now);
        if !needs_confirmation {
            target.confirm_at = None;
        } else if target.confirm_at.is_none() {
            target.confirm_at = Some(now.plus(CONFIRM_AFTER));
            has_begun = true;
        }
    }
    if has_begun {
        let endpoints = targets.values_mut().flat_map(|target| target.listeners.values_mut());
        for endpoint in endpoints.filter(|endpoint| endpoint.was_reached) {
            endpoint.comparison = Comparison::Due;
        }
    }
}

/// Whether unfinished comparisons decide if the controller is in contact with half of the `unfenced` brokers.
///
/// A distant broker looks connected until its refusal arrives. If a silent broker causes the wait instead, a dead
/// one is fenced up to [`TIMEOUT`] later.
fn awaits_comparisons(
    targets: &BTreeMap<BrokerId, Target>,
    unfenced: usize,
    now: Monotonic,
) -> bool {
    let dead = targets.values().filter(|target| target.is_dead(now)).count();
    let awaited = targets
        .values()
        .filter(|target| target.awaits_comparison() && !target.is_dead(now))
        .count();
    let in_contact = unfenced.saturating_sub(dead + awaited);
    awaited > 0 && in_contact < unfenced.div_ceil(2)
}

impl Target {
    /// Selects the listeners to probe: the broker's inter-broker listener, or all its listeners if this node
    /// is a dedicated controller without `inter.broker.listener.name` or the broker has no such listener.
    fn new(broker: &BrokerRegistration, config: &BrokerConfig) -> Self {
        let knows_listener_name = config.is_broker() || config.is_set("inter.broker.listener.name");
        let inter_broker = broker.listener(config.inter_broker_listener());
        let probed = if knows_listener_name && let Some(listener) = inter_broker {
            std::slice::from_ref(listener)
        } else {
            &*broker.listeners
        };
        let listeners = probed.iter().map(|listener| {
            (Address { host: listener.host.clone(), port: listener.port }, Endpoint::default())
        });
        Self {
            epoch: broker.epoch,
            is_suspected: false,
            confirm_at: None,
            listeners: listeners.collect(),
        }
    }

    fn on_disconnect(&mut self, now: Monotonic) {
        if !self.is_suspected {
            // The refusals of an earlier incident prove nothing: the broker may have been reachable since.
            self.listeners.values_mut().for_each(|endpoint| endpoint.refused_at = None);
        }
        self.suspect(now);
    }

    fn suspect(&mut self, now: Monotonic) {
        self.is_suspected = true;
        self.confirm_at = None;
        for endpoint in self.listeners.values_mut().filter(|endpoint| endpoint.was_reached) {
            endpoint.probes = 0;
            endpoint.next_at = now;
        }
    }

    fn was_reached(&self) -> bool {
        self.listeners.values().any(|endpoint| endpoint.was_reached)
    }

    fn awaits_comparison(&self) -> bool {
        self.listeners.values().any(|endpoint| endpoint.comparison != Comparison::Done)
    }

    /// Whether every listener that once accepted connections now refuses them.
    fn is_dead(&self, now: Monotonic) -> bool {
        let mut reached = self.listeners.values().filter(|endpoint| endpoint.was_reached);
        self.was_reached()
            && reached
                .all(|endpoint| endpoint.refused_at.is_some_and(|at| now.since(at) <= PROOF_VALID))
    }

    /// The listeners that need another probe, now or later.
    fn pending_listeners(&mut self) -> impl Iterator<Item = (&Address, &mut Endpoint)> {
        let was_reached = self.was_reached();
        let is_suspected = self.is_suspected;
        self.listeners.iter_mut().filter(move |(_, endpoint)| {
            let may_prove =
                is_suspected && endpoint.was_reached && endpoint.probes < SUSPECT_PROBES;
            let needs_probe = !was_reached || may_prove || endpoint.comparison == Comparison::Due;
            needs_probe && !endpoint.in_flight
        })
    }
}

impl Probe {
    /// Sends an ApiVersions request. The transport only has to connect; any response counts as success.
    fn send(self, liveness: &BrokerLiveness, address: Address) {
        let frame =
            encode(liveness.cache.node_id(), 0, &ApiVersionsRequest::default()).unwrap_or_default();
        let to = address.clone();
        let then: OnResponse<BrokerLiveness> = Box::new(move |liveness, result| {
            let now = liveness.runtime.monotonic();
            liveness.complete(self, &address, result.as_ref().err(), now);
            liveness.runtime.schedule_control(now);
        });
        liveness.transport.send(TrafficClass::Probe.into(), to, frame, TIMEOUT, then);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(refused_at: Option<Monotonic>, comparison: Comparison) -> Target {
        let endpoint = Endpoint { was_reached: true, refused_at, comparison, ..<_>::default() };
        let listeners = [(Address { host: "localhost".into(), port: 1 }, endpoint)].into();
        Target { epoch: 1, is_suspected: false, confirm_at: None, listeners }
    }

    #[test]
    fn a_verdict_awaits_only_the_comparisons_that_can_change_it() {
        let now = Monotonic(0);
        let awaits = |dead: usize, awaited: usize, alive: usize| {
            let states = [
                vec![(Some(now), Comparison::InFlight); dead],
                vec![(None, Comparison::InFlight); awaited],
                vec![(None, Comparison::Done); alive],
            ];
            let targets = states.concat().into_iter().map(|(at, state)| target(at, state));
            let targets = (1..).map(BrokerId).zip(targets).collect();
            awaits_comparisons(&targets, dead + awaited + alive, now)
        };
        assert!(awaits(3, 3, 0));
        assert!(awaits(1, 1, 1));
        assert!(awaits(1, 3, 2));
        assert!(!awaits(1, 2, 3));
        assert!(!awaits(1, 0, 2));
        assert!(!awaits(6, 0, 0));
    }

    #[test]
    fn an_earlier_refusal_counts_after_an_election_but_not_after_a_new_disconnection() {
        let refused = || target(Some(Monotonic(0)), Comparison::Done);
        let now = Monotonic(0).plus_millis(750);
        let (mut elected, mut disconnected) = (refused(), refused());
        elected.suspect(now);
        disconnected.on_disconnect(now);
        assert!(elected.is_dead(now));
        assert!(!disconnected.is_dead(now));
    }
}
