//! A deterministic simulation of a classic group with lost and delayed messages, client restarts,
//! failed appends, and coordinator crashes that lose uncommitted records.
//!
//! Invariants: a partition has one owner per generation, generations never decrease, no
//! acknowledged commit is lost, and no commit of an old generation is accepted. After the faults
//! stop, the group must become stable with all partitions assigned.

mod client;
mod history;
mod network;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use ottla_coordinator::{GroupCoordinatorConfig, GroupOperation, GroupResponse, Ticket};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ottla_testkit::Rng;

use self::client::{Client, PARTITIONS, Phase};
use self::history::History;
use self::network::{Message, Network};
use crate::node::GroupNode;

const CLIENTS_MAX: u64 = 8;
const SEEDS: u64 = 1000;
const STEPS: usize = 400;
/// The number of seeds within which each injected bug must be detected.
const INJECTED_BUG_SEEDS: u64 = 300;

/// An injected coordinator bug that the simulation's checks must detect.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Anomaly {
    /// A commit is acknowledged and not stored.
    CommitLost,
    /// A coordinator restart loses the newer half of the log.
    LogLost,
    /// Every member is assigned partition 0.
    TwoOwners,
    /// A commit of an old generation is accepted.
    ZombieCommit,
    /// Timers never fire.
    NoDeadlines,
}

struct World {
    seed: u64,
    rng: Rng,
    node: GroupNode,
    network: Network,
    clients: Vec<Client>,
    /// The client's call number for each request that the coordinator is handling.
    calls: BTreeMap<Ticket, u64>,
    history: History,
    millis: u64,
    next_call: u64,
    next_offset: i64,
    turn: usize,
    faults: bool,
    /// The average number of steps between two faults of the same kind.
    fault_interval: u64,
    injected: Option<Anomaly>,
}

#[test]
fn every_history_is_safe_and_ends_in_one_stable_generation() {
    for seed in crate::seeds(SEEDS) {
        World::new(seed, None).run();
    }
}

#[test]
fn every_injected_bug_is_detected() {
    use Anomaly::{CommitLost, LogLost, NoDeadlines, TwoOwners, ZombieCommit};
    for (anomaly, words) in [
        (CommitLost, "is lost"),
        (LogLost, "is lost"),
        (LogLost, "is over"),
        (TwoOwners, "two own"),
        (ZombieCommit, "is accepted after"),
        (NoDeadlines, "does not get in"),
    ] {
        let found = (0..INJECTED_BUG_SEEDS).any(|seed| {
            let mut world = World::new(seed, Some(anomaly));
            let panic = catch_unwind(AssertUnwindSafe(|| world.run())).err();
            let message = panic.as_ref().and_then(|panic| panic.downcast_ref::<String>());
            message.is_some_and(|message| message.contains(words))
        });
        assert!(found, "{anomaly:?} passes: no seed says {words:?}");
    }
}

impl World {
    fn new(seed: u64, injected: Option<Anomaly>) -> Self {
        let mut rng = Rng::new(seed);
        let config = GroupCoordinatorConfig {
            initial_rebalance_delay_ms: *rng.pick(&[0, 3000]),
            group_size_max: if rng.chance(1, 4) { 5 } else { 100 },
            ..GroupCoordinatorConfig::default()
        };
        let mut node = GroupNode::new(config);
        node.lags = true;
        let network = Network::new(&mut rng);
        let fault_interval = rng.pick(&[60, 150, 400]);
        let count = 2 + rng.below(CLIENTS_MAX - 1) as usize;
        let mut clients: Vec<Client> =
            (0..count).map(|index| Client::new(index, &mut rng)).collect();
        // Sometimes two static clients share an instance id, so that one fences the other.
        if count > 3 && rng.chance(1, 2) {
            let first = clients[0].instance.clone();
            clients[3].instance = first;
        }
        Self {
            seed,
            rng,
            node,
            network,
            fault_interval: *fault_interval,
            clients,
            calls: BTreeMap::new(),
            history: History::new(seed),
            millis: 0,
            next_call: 0,
            next_offset: 0,
            turn: 0,
            faults: true,
            injected,
        }
    }

    fn run(&mut self) {
        for _ in 0..STEPS {
            self.step();
        }
        self.faults = false;
        self.network.healthy = true;
        self.node.lags = false;
        self.node.failures.clear();
        let done = self.node.commit();
        self.on_responses(done);
        for _ in 0..STEPS {
            self.step();
        }
        // Let a rebalance that is still in progress complete.
        let is_in = |client: &Client| matches!(client.phase, Phase::Member(_) | Phase::Dead);
        for _ in 0..STEPS {
            if self.clients.iter().all(is_in) {
                break;
            }
            self.step();
        }
        self.check_offsets();
        self.check_progress();
        self.check_reload();
    }

    fn step(&mut self) {
        let target = self.millis + self.rng.below(700);
        while let Some((at, message)) = self.network.arrival(target) {
            self.pass_until(at);
            self.arrived(message);
        }
        self.pass_until(target);
        if self.rng.chance(1, 3) {
            let done = self.node.commit();
            self.on_responses(done);
        }
        if self.faults {
            self.fault();
        }
        // Without faults, clients take turns: a random choice would let sessions expire.
        self.turn += 1;
        let count = self.clients.len();
        let chosen = if self.faults { self.rng.below(count as u64) as usize } else { self.turn };
        self.act(chosen % count);
        if self.rng.chance(1, 10) {
            self.check_offsets();
        }
    }

    /// Advances the coordinator's clock to `at`, unless that time has already passed.
    fn pass_until(&mut self, at: u64) {
        let millis = at.saturating_sub(self.millis);
        self.millis += millis;
        if self.injected == Some(Anomaly::NoDeadlines) {
            return self.node.sleep(millis);
        }
        let done = self.node.advance(millis);
        self.on_responses(done);
    }

    fn fault(&mut self) {
        let index = self.rng.below(self.clients.len() as u64) as usize;
        match self.rng.below(self.fault_interval) {
            0 => self.node.failures.push(ErrorCode::NotEnoughReplicas),
            1 => self.crash(),
            2 => {
                let done = self.node.reload(false);
                self.on_responses(done);
                self.history.reloads += 1;
            }
            3 => {
                // A client restarts, and keeps only its instance id.
                let instance = self.clients[index].instance.take();
                self.clients[index] = Client::new(index, &mut self.rng);
                (self.clients[index].instance, self.clients[index].first_call) =
                    (instance, self.next_call);
            }
            4 => {
                let command = self.clients[index].leave();
                self.send(index, command, 5);
            }
            _ => {}
        }
    }

    fn crash(&mut self) {
        if self.injected == Some(Anomaly::LogLost) {
            self.node.uncommit_half();
        }
        self.history.crashed();
        self.history.reloads += 1;
        self.calls.clear();
        self.network.disconnect();
        let done = self.node.reload(true);
        self.on_responses(done);
    }

    fn act(&mut self, index: usize) {
        let times_out_early = self.faults && self.rng.chance(1, 8);
        let client = &mut self.clients[index];
        if !client.is_free(self.millis, times_out_early) {
            return;
        }
        self.next_offset += 1;
        let next = client.next(self.next_call, self.millis, &mut self.rng, self.next_offset);
        if let Some((command, version)) = next {
            self.send(index, command, version);
        }
    }

    fn send(&mut self, index: usize, command: GroupOperation, version: i16) {
        let from = (index, self.clients[index].first_call);
        let message = Message::Request { from, call: self.next_call, command, version };
        self.next_call += 1;
        self.network.send(self.millis, &mut self.rng, message);
    }

    fn arrived(&mut self, message: Message) {
        match message {
            Message::Request { from, call, .. } if self.network.is_overtaken(from, call) => {}
            Message::Request { call, command, version, .. } => self.handle(call, command, version),
            Message::Response { call, response } => {
                // The client may have timed out or restarted since it sent the request.
                let sender = self.clients.iter_mut().find(|client| client.waits_for(call));
                if let Some(client) = sender {
                    client.receive(response);
                }
            }
        }
    }

    fn handle(&mut self, call: u64, mut command: GroupOperation, version: i16) {
        let ticket = self.node.next_ticket();
        self.calls.insert(ticket, call);
        self.history.on_request(ticket, &command, version);
        if let GroupOperation::OffsetCommit(request) = &mut command {
            match self.injected {
                Some(Anomaly::CommitLost) if self.rng.chance(1, 10) => {
                    let response = command.refuse(ErrorCode::None);
                    return self.on_responses(vec![(ticket, response)]);
                }
                Some(Anomaly::ZombieCommit) => {
                    request.generation_id_or_member_epoch = self.history.newest();
                }
                _ => {}
            }
        }
        let (_, done) = self.node.handle(command, version);
        self.on_responses(done);
    }

    fn on_responses(&mut self, done: Vec<(Ticket, GroupResponse)>) {
        for (ticket, mut response) in done {
            if let (Some(Anomaly::TwoOwners), GroupResponse::SyncGroup(r)) =
                (self.injected, &mut response)
                && r.error_code == 0
            {
                r.assignment = [&[0], &*r.assignment].concat().into();
            }
            self.history.on_response(ticket, &response);
            if let Some(call) = self.calls.remove(&ticket) {
                let message = Message::Response { call, response };
                self.network.send(self.millis, &mut self.rng, message);
            }
        }
    }

    fn check_offsets(&mut self) {
        let group =
            OffsetFetchRequestGroup { group_id: "g".into(), topics: None, ..Default::default() };
        let acknowledged = self.history.acknowledged();
        let (ticket, mut done) =
            self.node.handle(GroupOperation::OffsetFetch { group, require_stable: true }, 9);
        done.extend(self.node.commit());
        let position = done.iter().position(|(t, _)| *t == ticket).unwrap();
        let (_, response) = done.remove(position);
        self.on_responses(done);
        let GroupResponse::OffsetFetch(response) = response else { panic!("{response:?}") };
        let stored = response.topics.iter().flat_map(|t| &t.partitions);
        let offsets = stored.map(|p| (p.partition_index, p.committed_offset)).collect();
        self.history.found(&acknowledged, &offsets);
    }

    /// Asserts that a reload changes nothing that clients can see. Skips a group that static
    /// members pushed over its size limit, because that group rebalances on loading, as in Kafka.
    fn check_reload(&mut self) {
        let before = self.seen();
        let GroupResponse::DescribeGroups(groups) = &before[0] else { panic!("{before:?}") };
        if groups[0].members.len() > self.node.config.group_size_max {
            return;
        }
        self.node.reload(false);
        assert_eq!(before, self.seen(), "seed {}", self.seed);
    }

    fn seen(&mut self) -> Vec<GroupResponse> {
        let group =
            OffsetFetchRequestGroup { group_id: "g".into(), topics: None, ..Default::default() };
        let commands = [
            GroupOperation::DescribeGroups(vec!["g".into()]),
            GroupOperation::ListGroups { states: Vec::new(), types: Vec::new() },
            GroupOperation::OffsetFetch { group, require_stable: true },
        ];
        commands.into_iter().map(|command| self.node.handle(command, 6).1.remove(0).1).collect()
    }

    fn check_progress(&mut self) {
        let seed = self.seed;
        let mut all = BTreeSet::new();
        let mut generations = BTreeSet::new();
        for client in self.clients.iter().filter(|c| c.phase != Phase::Dead) {
            match &client.phase {
                Phase::Member(owned) => {
                    generations.insert(client.generation);
                    for partition in owned {
                        assert!(all.insert(*partition), "seed {seed}: two own {partition}");
                    }
                }
                // A full group may reject some clients.
                _ if self.node.config.group_size_max < self.clients.len() => {}
                _ => panic!("seed {seed}: {client:?} does not get in: {:#?}", self.node.shard),
            }
        }
        assert_eq!(generations.len(), 1, "seed {seed}: {generations:?}");
        assert_eq!(all.len(), PARTITIONS as usize, "seed {seed}: {all:?}");
    }
}
