//! Simulates a consumer group with lost and duplicated messages, member failures and coordinator
//! crashes. No partition may ever have two owners. After the faults stop, every partition must have
//! an owner within a bounded number of heartbeats.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use ottla_coordinator::{GroupOperation, GroupResponse, TopicFilter};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use ottla_protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use ottla_testkit::Rng;

use super::{Group, Uuid, heartbeat, image, join};

const SEEDS: u64 = 500;
const STEPS: usize = 300;
/// The number of heartbeats per member within which a group without faults must converge.
const ROUNDS: usize = 12;

type Owned = BTreeSet<(u128, i32)>;

/// An injected bug that the simulation's checks must detect.
#[derive(Debug, Clone, Copy, PartialEq)]
enum InjectedBug {
    /// Members report partitions as revoked, but keep consuming them.
    FalseRevocation,
    /// A coordinator restart loses the newer half of the log.
    LogLost,
}

#[derive(Default)]
struct Client {
    id: String,
    epoch: i32,
    /// The partitions that the client reports as owned.
    owned: Owned,
    /// The partitions that the client consumes. They differ from `owned` only with an injected bug.
    reads: Owned,
    topics: &'static str,
    /// Whether the next heartbeat must report the owned partitions.
    must_report_owned: bool,
    /// Whether the last request got no successful response, so that the next one sets all fields.
    sends_full_request: bool,
    /// The client's last request, which the network may duplicate.
    sent: Option<ConsumerGroupHeartbeatRequest>,
    instance: Option<String>,
}

struct World {
    seed: u64,
    rng: Rng,
    group: Group,
    clients: Vec<Client>,
    counts: Vec<(u128, i32)>,
    started_clients: usize,
    injected: Option<InjectedBug>,
}

#[test]
fn members_never_share_a_partition_and_settle() {
    for seed in crate::seeds(SEEDS) {
        World::new(seed, None).run();
    }
}

#[test]
fn every_injected_consumer_group_bug_is_detected() {
    for (injected, words) in
        [(InjectedBug::FalseRevocation, "two own"), (InjectedBug::LogLost, "two own")]
    {
        let found = (0..SEEDS).any(|seed| {
            let mut world = World::new(seed, Some(injected));
            let panic = catch_unwind(AssertUnwindSafe(|| world.run())).err();
            let message = panic.as_ref().and_then(|panic| panic.downcast_ref::<String>());
            message.is_some_and(|message| message.contains(words))
        });
        assert!(found, "{injected:?} passes");
    }
}

impl World {
    fn new(seed: u64, injected: Option<InjectedBug>) -> Self {
        let mut rng = Rng::new(seed);
        let counts = vec![(1, 1 + rng.below(8) as i32), (2, rng.below(4) as i32)];
        let mut group = Group::new(&counts, *rng.pick(&[0, 1000]));
        group.node.lags = rng.chance(1, 2);
        let mut world =
            Self { seed, rng, group, clients: Vec::new(), counts, started_clients: 0, injected };
        for index in 0..2 + world.rng.below(4) {
            let client = world.client(index % 2 == 1);
            world.clients.push(client);
        }
        world
    }

    fn client(&mut self, is_static: bool) -> Client {
        self.started_clients += 1;
        Client {
            id: format!("m{}", self.started_clients),
            topics: ["t1", "t1,t2", "t1,t2", "t2"][self.rng.below(4) as usize],
            instance: is_static.then(|| format!("i{}", self.started_clients)),
            ..Client::default()
        }
    }

    fn run(&mut self) {
        for _ in 0..STEPS {
            self.group.node.advance(self.rng.below(2_000));
            let index = self.rng.below(self.clients.len() as u64) as usize;
            match self.rng.below(40) {
                0 => {
                    let instance = self.clients[index].instance.take();
                    self.clients[index] = Client { instance, ..self.client(false) };
                }
                1 => drop(self.group.node.reload(true)),
                2 => self.group.node.failures.push(ErrorCode::NotEnoughReplicas),
                3 => {
                    let count = &mut self.counts[0].1;
                    *count = (*count + 1).min(12);
                    self.group.node.delete_topics(image(&self.counts));
                }
                4 => self.leave(index),
                5 if self.injected == Some(InjectedBug::LogLost) => {
                    self.group.node.uncommit_half();
                    self.group.node.reload(true);
                }
                6 if self.clients[index].instance.is_some() => self.restart_static(index),
                _ => self.act(index, true),
            }
            self.check();
        }
        self.group.node.lags = false;
        self.group.node.failures.clear();
        self.group.node.commit();
        // Run long enough for the sessions of dead members to expire.
        for _ in 0..ROUNDS {
            self.group.node.advance(5_000);
            (0..self.clients.len()).for_each(|index| self.act(index, false));
            self.check();
        }
        for _ in 0..ROUNDS {
            self.group.node.advance(1_001);
            (0..self.clients.len()).for_each(|index| self.act(index, false));
            self.check();
        }
        self.settled();
    }

    fn leave(&mut self, index: usize) {
        let client = &mut self.clients[index];
        let mut request = heartbeat(&client.id, -1, None);
        request.instance_id = client.instance.clone().map(Into::into);
        self.send(request);
        let is_static = self.clients[index].instance.is_some();
        self.clients[index] = self.client(is_static);
    }

    fn restart_static(&mut self, index: usize) {
        let instance = self.clients[index].instance.take();
        let mut request = heartbeat(&self.clients[index].id, -2, None);
        request.instance_id = instance.clone().map(Into::into);
        self.send(request);
        self.clients[index] = Client { instance, ..self.client(false) };
    }

    fn request(&self, index: usize) -> ConsumerGroupHeartbeatRequest {
        let client = &self.clients[index];
        let mut request = if client.epoch == 0 {
            join(&client.id, client.topics)
        } else {
            heartbeat(&client.id, client.epoch, None)
        };
        if client.epoch != 0 && client.sends_full_request {
            let names = join(&client.id, client.topics).subscribed_topic_names;
            (request.subscribed_topic_names, request.rebalance_timeout_ms) = (names, 60_000);
        }
        if client.epoch != 0 && (client.must_report_owned || client.sends_full_request) {
            let mut topics: BTreeMap<u128, Vec<i32>> = BTreeMap::new();
            for (topic, partition) in &client.owned {
                topics.entry(*topic).or_default().push(*partition);
            }
            let topics = topics.into_iter().map(|(id, partitions)| TopicPartitions {
                topic_id: Uuid::from_u128(id),
                partitions,
                ..Default::default()
            });
            request.topic_partitions = Some(topics.collect());
        }
        request.instance_id = client.instance.clone().map(Into::into);
        request
    }

    fn act(&mut self, index: usize, is_faulty: bool) {
        // Sometimes deliver a late duplicate of a timed-out request, and drop its response. Joins
        // and ownership reports are excluded, because the protocol cannot tell their duplicates
        // from new requests.
        let client = &mut self.clients[index];
        let sent = client.sent.take().filter(|_| client.sends_full_request);
        let sent = sent.filter(|sent| sent.member_epoch > 0 && sent.topic_partitions.is_none());
        if let Some(request) = sent.filter(|_| is_faulty && self.rng.chance(1, 20)) {
            self.send(request);
        }
        let request = self.request(index);
        self.clients[index].sent = Some(request.clone());
        self.clients[index].sends_full_request = true;
        if is_faulty && self.rng.chance(1, 10) {
            return;
        }
        let response = self.send(request);
        if is_faulty && self.rng.chance(1, 10) {
            return;
        }
        if let Some(response) = response {
            self.receive(index, &response);
        }
    }

    /// Sends a heartbeat. A response that still waits for the high watermark counts as lost.
    fn send(
        &mut self,
        request: ConsumerGroupHeartbeatRequest,
    ) -> Option<ConsumerGroupHeartbeatResponse> {
        let filter = TopicFilter::default();
        let command = GroupOperation::ConsumerGroupHeartbeat { request: Box::new(request), filter };
        let (ticket, mut done) = self.group.node.handle(command, 1);
        if self.rng.chance(2, 3) {
            done.extend(self.group.node.commit());
        }
        done.into_iter().find_map(|(one, response)| match response {
            GroupResponse::ConsumerGroupHeartbeat(response) if one == ticket => Some(response),
            _ => None,
        })
    }

    fn receive(&mut self, index: usize, response: &ConsumerGroupHeartbeatResponse) {
        let keeps = self.injected == Some(InjectedBug::FalseRevocation) && self.rng.chance(1, 2);
        let client = &mut self.clients[index];
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => {
                client.epoch = response.member_epoch;
                (client.must_report_owned, client.sends_full_request) = (false, false);
                if let Some(assignment) = &response.assignment {
                    let topics = assignment.topic_partitions.iter();
                    let owned: Owned = topics
                        .flat_map(|topic| {
                            let id = u128::from_be_bytes(topic.topic_id.0);
                            topic.partitions.iter().map(move |partition| (id, *partition))
                        })
                        .collect();
                    if !keeps {
                        client.reads.clear();
                    }
                    client.reads.extend(&owned);
                    client.owned = owned;
                    client.must_report_owned = true;
                }
            }
            // A fenced or unknown member drops its partitions and rejoins.
            Some(
                ErrorCode::FencedMemberEpoch
                | ErrorCode::UnknownMemberId
                | ErrorCode::GroupIdNotFound,
            ) => {
                client.owned.clear();
                client.reads.clear();
                client.epoch = 0;
            }
            // Retry later: the previous static member has not expired yet, or an append failed.
            Some(ErrorCode::UnreleasedInstanceId | ErrorCode::CoordinatorNotAvailable) => {}
            other => panic!("seed {}: {other:?}", self.seed),
        }
    }

    /// Asserts that no two current members of the group consume the same partition.
    fn check(&mut self) {
        let known = self.group.describe().members;
        let mut owners: BTreeMap<(u128, i32), &str> = BTreeMap::new();
        for client in &self.clients {
            if !known.iter().any(|member| *member.member_id == *client.id) {
                continue;
            }
            for partition in &client.reads {
                if let Some(other) = owners.insert(*partition, &client.id) {
                    panic!("seed {}: two own {partition:?}: {other}, {}", self.seed, client.id);
                }
            }
        }
    }

    fn settled(&mut self) {
        let state = self.group.state();
        assert!(state.starts_with("Stable"), "seed {}: {state}", self.seed);
        let owned: Owned = self.clients.iter().flat_map(|client| client.owned.clone()).collect();
        let is_read =
            |id: u128| self.clients.iter().any(|client| client.topics.contains(&format!("t{id}")));
        let all = self.counts.iter().filter(|(id, _)| is_read(*id));
        let all: Owned = all.flat_map(|(id, count)| (0..*count).map(|p| (*id, p))).collect();
        assert_eq!(owned, all, "seed {}", self.seed);
        let before = self.group.describe();
        self.group.node.reload(false);
        assert_eq!(
            self.group.describe(),
            before,
            "seed {}: the log says something else",
            self.seed
        );
    }
}
