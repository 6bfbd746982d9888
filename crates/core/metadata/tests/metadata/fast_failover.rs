//! Fast failover: a controller and the brokers' observers, connected by heartbeats without latency.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_config::BrokerConfig;
use ottla_fixtures::controller::{Cluster, incarnation, registration};
use ottla_metadata::fast_failover::Observer;
use ottla_metadata::{ControllerCommand, ControllerConfig};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::delete_topics_request::DeleteTopicState;
use ottla_protocol::{ErrorCode, messages as m};

const STEP_MS: u64 = 50;
const ENABLE: (&str, &str) = ("ottla.fast.failover.enable", "true");

fn config() -> ControllerConfig {
    let broker = Arc::new(BrokerConfig::load(None, &[ENABLE]).unwrap().0);
    ControllerConfig { broker, ..ottla_fixtures::controller::config() }
}

/// A simulated cluster whose controller runs on node 1.
struct World {
    cluster: Cluster,
    brokers: BTreeMap<i32, Broker>,
    /// The frozen brokers, which neither send heartbeats nor respond to checks.
    frozen: BTreeSet<i32>,
    /// Whether the first broker's checks reach the second, if that is not frozen.
    reaches: fn(i32, i32) -> bool,
    /// Running brokers whose heartbeats are lost.
    muted: BTreeSet<i32>,
    /// The brokers that do not support fast failover, like Kafka's.
    legacy: BTreeSet<i32>,
    /// The observer and the suspect of each check.
    checks: BTreeSet<(i32, i32)>,
    reasons: Vec<String>,
}

#[derive(Default)]
struct Broker {
    observer: Observer,
    next_heartbeat_ms: u64,
    in_flight: Option<m::BrokerHeartbeatRequest>,
    heartbeats: u32,
}

impl World {
    fn new(count: i32) -> Self {
        Self::with(count, config())
    }

    /// Broker `id` is in rack `id % 2`. Every broker replicates the one partition.
    fn with(count: i32, config: ControllerConfig) -> Self {
        let mut cluster = Cluster::with(config);
        let ids: Vec<_> = (1..=count).collect();
        for &id in &ids {
            let rack = Some(format!("rack-{}", id % 2).into());
            let request = registration(id, incarnation(id as u128));
            cluster.run(m::BrokerRegistrationRequest { rack, ..request });
            cluster.send_heartbeat(id, false, false);
        }
        cluster.create("t", &[&ids]);
        let brokers = ids.iter().map(|id| (*id, Broker::default())).collect();
        let (frozen, muted, legacy, checks, reasons) = <_>::default();
        let reaches = |_, _| true;
        let mut world = Self { cluster, brokers, frozen, reaches, muted, legacy, checks, reasons };
        world.run_for(5000);
        world
    }

    fn run_for(&mut self, millis: u64) {
        (0..millis / STEP_MS).for_each(|_| self.step());
    }

    fn step(&mut self) {
        self.cluster.millis += STEP_MS;
        for id in 1..=self.brokers.len() as i32 {
            if !self.frozen.contains(&id) {
                self.step_broker(id);
            }
        }
        let now = self.cluster.now();
        self.cluster.controller.review_silent_brokers(Duration::ZERO, now);
        self.reasons.extend(self.cluster.controller.fencing_reason(now));
        for command in self.cluster.controller.due_commands(now) {
            self.cluster.run(command);
        }
    }

    fn step_broker(&mut self, id: i32) {
        let (broker, now) = (self.brokers.get_mut(&id).unwrap(), self.cluster.now().monotonic);
        if broker.in_flight.is_none() && self.cluster.millis >= broker.next_heartbeat_ms {
            let request = broker.in_flight.insert(self.cluster.heartbeat(id));
            if !self.legacy.contains(&id) {
                broker.observer.report(request, now);
            }
        }
        if let Some(request) = broker.in_flight.take_if(|_| !self.muted.contains(&id)) {
            let interval = broker.observer.on_response(&self.cluster.request(request), now);
            let interval_ms = interval.map_or(2000, |interval| interval.as_millis() as u64);
            broker.next_heartbeat_ms = self.cluster.millis + interval_ms;
            broker.heartbeats += 1;
        }
        for suspect in broker.observer.tick(self.cluster.image(), BrokerId(id), now) {
            self.checks.insert((id, suspect.id.0));
            if !self.frozen.contains(&suspect.id.0) && (self.reaches)(id, suspect.id.0) {
                broker.observer.on_reached(suspect, now);
            } else {
                broker.observer.on_unreachable(suspect, now);
            }
        }
    }

    /// The whole seconds, rounded to the nearest, until the broker is fenced.
    fn seconds_until_fenced(&mut self, id: i32) -> u64 {
        let start = self.cluster.millis;
        while self.cluster.image().is_alive(BrokerId(id)) {
            assert!(self.cluster.millis < start + 20_000, "broker {id} is never fenced");
            self.step();
        }
        (self.cluster.millis - start + 500) / 1000
    }

    /// Runs until the broker has just sent a heartbeat, so that its silence counts from now.
    fn await_heartbeat(&mut self, id: i32) {
        let before = self.brokers[&id].heartbeats;
        while self.brokers[&id].heartbeats == before {
            self.step();
        }
    }

    fn freeze(&mut self, id: i32) -> u64 {
        self.await_heartbeat(id);
        self.frozen.insert(id);
        self.seconds_until_fenced(id)
    }

    fn thaw(&mut self, id: i32) {
        self.frozen.remove(&id);
        self.run_for(1000);
        assert!(self.cluster.image().is_alive(BrokerId(id)));
        let name = format!("t{}", self.cluster.millis);
        self.cluster.create(&name, &[&[id, 1]]);
    }
}

#[test]
fn a_frozen_broker_is_fenced_after_three_seconds() {
    let mut world = World::new(3);
    assert_eq!(world.freeze(3), 3);
    assert_eq!(world.cluster.partition().isr, [BrokerId(1), BrokerId(2)]);
    let [reason] = &world.reasons[..] else { unreachable!("{:?}", world.reasons) };
    assert!(reason.contains("brokers [1, 2] cannot reach it"), "{reason}");
}

#[test]
fn only_three_brokers_of_other_racks_check_and_only_after_a_missed_heartbeat() {
    let mut world = World::new(12);
    assert_eq!(world.checks, BTreeSet::new());
    assert_eq!(world.freeze(10), 3);
    assert_eq!(world.checks, BTreeSet::from([(11, 10), (3, 10), (5, 10)]));
}

#[test]
fn one_observer_that_reaches_the_broker_prevents_early_fencing() {
    let mut world = World::new(5);
    world.await_heartbeat(5);
    world.muted.insert(5);
    world.reaches = |from, _| from == 4;
    assert_eq!(world.seconds_until_fenced(5), 9);
}

#[test]
fn a_broker_that_sends_heartbeats_is_not_fenced_although_nobody_reaches_it() {
    let mut world = World::new(3);
    world.reaches = |_, _| false;
    for _ in 0..5 {
        world.await_heartbeat(3);
        world.muted.insert(3);
        world.run_for(2900);
        world.muted.clear();
    }
    assert!(!world.checks.is_empty() && world.reasons.is_empty(), "{:?}", world.reasons);
}

#[test]
fn half_of_the_brokers_are_never_fenced_early() {
    for (count, frozen, seconds) in [(2, 1, 9), (4, 2, 9), (5, 2, 3), (5, 3, 9)] {
        let mut world = World::new(count);
        world.await_heartbeat(count);
        world.frozen.extend(count - frozen + 1..=count);
        assert_eq!(world.seconds_until_fenced(count), seconds, "{frozen} of {count}");
    }
}

#[test]
fn brokers_that_were_fenced_early_count_against_the_minority() {
    let mut world = World::new(5);
    assert_eq!([world.freeze(5), world.freeze(4)], [3, 3]);
    world.frozen.insert(3);
    world.run_for(2500);
    assert!(world.cluster.image().is_alive(BrokerId(3)));

    let mut world = World::new(4);
    assert_eq!(world.freeze(4), 3);
    assert!(world.freeze(3) >= 5, "not before the session of broker 4 would have expired");
}

#[test]
fn a_broker_that_no_other_can_replace_keeps_its_session() {
    let mut world = World::new(3);
    let topic = DeleteTopicState { name: Some("t".into()), ..Default::default() };
    let topics = vec![topic];
    world.cluster.run(m::DeleteTopicsRequest { topics, timeout_ms: 1000, ..Default::default() });
    assert!(world.cluster.image().topic("t").is_none());
    world.cluster.create("single", &[&[3]]);
    assert_eq!(world.freeze(3), 9);
}

#[test]
fn early_fencing_never_causes_an_unclean_election() {
    for (unclean_election, seconds) in [(false, 3), (true, 9)] {
        let mut world = World::with(3, ControllerConfig { unclean_election, ..config() });
        world.cluster.create("pair", &[&[3, 2]]);
        assert_eq!(world.freeze(2), 3);
        // Broker 2 is unfenced again, but has not rejoined the ISR.
        world.thaw(2);
        assert_eq!(world.freeze(3), seconds, "unclean elections: {unclean_election}");
    }
}

#[test]
fn a_broker_that_returns_within_its_session_gets_more_time_for_five_minutes() {
    let mut world = World::new(3);
    for seconds in [3, 6, 9] {
        assert_eq!(world.freeze(3), seconds);
        world.thaw(3);
    }
    world.run_for(300_000);
    assert_eq!(world.freeze(3), 3);
    world.run_for(7000);
    world.thaw(3);
    assert_eq!(world.freeze(3), 3, "its session would have expired too");
}

#[test]
fn early_fencing_does_not_admit_a_second_process_with_the_same_id() {
    let mut world = World::new(3);
    assert_eq!(world.freeze(3), 3);
    for error in [ErrorCode::DuplicateBrokerRegistration, ErrorCode::None] {
        let response: m::BrokerRegistrationResponse =
            world.cluster.request(registration(3, incarnation(99)));
        assert_eq!(response.error_code, error.code());
        world.run_for(6500);
    }
}

#[test]
fn one_broker_that_does_not_take_part_turns_fast_failover_off() {
    let mut world = World::new(4);
    world.legacy.insert(2);
    world.run_for(1000);
    let before = world.brokers[&3].heartbeats;
    world.run_for(10_000);
    assert_eq!(world.brokers[&3].heartbeats - before, 5);
    assert_eq!(world.freeze(4), 9);
    assert_eq!(world.checks, BTreeSet::new());
}

#[test]
fn fast_failover_is_off_by_default_and_with_explicit_timeouts() {
    for setting in [
        vec![],
        vec![ENABLE, ("broker.session.timeout.ms", "9000")],
        vec![ENABLE, ("broker.heartbeat.interval.ms", "2000")],
    ] {
        let broker = Arc::new(BrokerConfig::load(None, &setting).unwrap().0);
        let mut world = World::with(3, ControllerConfig { broker, ..config() });
        assert_eq!(world.freeze(3), 9, "{setting:?}");
    }
}

#[test]
fn the_time_in_which_the_controller_was_unresponsive_does_not_count() {
    let mut world = World::new(3);
    world.await_heartbeat(3);
    world.frozen.insert(3);
    world.run_for(2500);
    let now = world.cluster.now();
    world.cluster.controller.review_silent_brokers(Duration::from_millis(1500), now);
    assert_eq!(world.seconds_until_fenced(3), 2);
}

#[test]
fn the_time_in_which_a_heartbeat_waited_for_the_controller_does_not_count() {
    let mut world = World::new(3);
    world.await_heartbeat(3);
    world.frozen.insert(3);
    let (arrived_ms, arrived) = (world.cluster.millis, world.cluster.now().monotonic);
    let mut request = world.cluster.heartbeat(3);
    world.brokers.get_mut(&3).unwrap().observer.report(&mut request, arrived);
    world.cluster.millis += 2000;
    let now = world.cluster.now();
    world.cluster.controller.review_silent_brokers(Duration::from_secs(2), now);
    world.cluster.millis = arrived_ms;
    world.cluster.run(request);
    world.cluster.millis += 2000;
    assert_eq!(world.seconds_until_fenced(3), 3);
}

#[test]
fn an_observer_that_was_paused_measures_again() {
    let mut world = World::new(3);
    world.await_heartbeat(3);
    world.frozen.insert(3);
    world.run_for(2000);
    world.frozen.insert(2);
    world.run_for(900);
    world.frozen.remove(&2);
    assert_eq!(world.seconds_until_fenced(3), 2);
}

#[test]
fn a_delayed_observation_does_not_count() {
    let mut world = World::new(3);
    world.await_heartbeat(3);
    world.frozen.insert(3);
    world.run_for(2000);
    world.muted.insert(2);
    world.run_for(1200);
    // Broker 2 writes a heartbeat with complete evidence, which arrives 1.6 s after its last response.
    world.brokers.get_mut(&2).unwrap().in_flight = None;
    world.run_for(400);
    world.muted.clear();
    world.step();
    assert!(world.cluster.image().is_alive(BrokerId(3)));
    assert_eq!(world.seconds_until_fenced(3), 0, "the next heartbeat has a fresh token");
}

#[test]
fn a_new_controller_uses_the_evidence_about_its_frozen_predecessor() {
    let mut world = World::with(3, ControllerConfig { node_id: BrokerId(3), ..config() });
    world.await_heartbeat(3);
    world.frozen.insert(3);
    // Heartbeats get no response until node 1 wins the election.
    world.muted.extend([1, 2]);
    world.run_for(2200);
    let image = world.cluster.image().clone();
    world.cluster.controller = ottla_metadata::Controller::new(config(), image);
    world.cluster.controller.activate(world.cluster.now());
    world.muted.clear();
    assert_eq!(world.seconds_until_fenced(3), 1);
}

#[test]
fn a_broker_that_becomes_the_last_isr_member_after_the_verdict_keeps_its_session() {
    let mut world = World::with(3, ControllerConfig { unclean_election: true, ..config() });
    world.cluster.create("pair", &[&[3, 2]]);
    world.frozen.insert(3);
    let deadline = world.cluster.millis + 5000;
    while world.cluster.controller.fencing_reason(world.cluster.now()).is_none() {
        assert!(world.cluster.millis < deadline, "the controller reaches no verdict");
        world.cluster.millis += STEP_MS;
        world.step_broker(1);
        world.step_broker(2);
        let now = world.cluster.now();
        world.cluster.controller.review_silent_brokers(Duration::ZERO, now);
    }
    // Broker 2 leaves the ISR and is unfenced again before the controller acts on the verdict.
    world.cluster.send_heartbeat(2, true, false);
    world.cluster.send_heartbeat(2, false, false);
    world.cluster.run(ControllerCommand::FenceStale);
    assert!(world.cluster.image().is_alive(BrokerId(3)));
}
