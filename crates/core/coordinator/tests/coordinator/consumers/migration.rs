//! A seeded simulation of static and dynamic members that die and restart with either protocol,
//! while appends fail and the coordinator reloads. No member may get a fatal error, and in the end
//! each partition has one owner.

use ottla_coordinator::{GroupOperation, GroupResponse, Ticket, TopicFilter};
use ottla_protocol::codec;
use ottla_protocol::messages::consumer_protocol_assignment::TopicPartition;
use ottla_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use ottla_protocol::messages::{
    ConsumerProtocolAssignment, HeartbeatRequest, JoinGroupResponse, SyncGroupRequest,
};
use ottla_testkit::Rng;

use super::{Classic, Group, blob, heartbeat, join};
use crate::node::Entry;

const PARTITIONS: i32 = 6;

#[derive(Default)]
enum Next {
    #[default]
    Join,
    Sync(Box<JoinGroupResponse>),
    Heartbeat,
    ConsumerHeartbeat,
}

#[derive(Default)]
struct Client {
    member: Classic,
    next: Next,
    waits_for: Option<Ticket>,
    owned: Vec<i32>,
}

impl Client {
    fn request(&self) -> (GroupOperation, i16) {
        let Classic { id, generation, instance } = &self.member;
        let (group_id, member_id, generation_id) = ("g".into(), id.clone(), *generation);
        match &self.next {
            Next::Join => (GroupOperation::JoinGroup(self.member.join(&[])), 9),
            Next::Sync(joined) => {
                let assignments = assign(joined);
                let request = SyncGroupRequest {
                    group_id,
                    member_id,
                    generation_id,
                    assignments,
                    ..Default::default()
                };
                (GroupOperation::SyncGroup(request), 3)
            }
            Next::Heartbeat => {
                let request =
                    HeartbeatRequest { group_id, member_id, generation_id, ..Default::default() };
                (GroupOperation::Heartbeat(request), 4)
            }
            Next::ConsumerHeartbeat => {
                let mut request = Box::new(match generation {
                    0 => join(id, "t1"),
                    _ => heartbeat(id, *generation, Some(&self.owned)),
                });
                request.instance_id.clone_from(instance);
                (
                    GroupOperation::ConsumerGroupHeartbeat {
                        request,
                        filter: TopicFilter::default(),
                    },
                    1,
                )
            }
        }
    }

    /// Applies a response to the client's state, and returns its error code.
    fn receive(&mut self, response: GroupResponse) -> i16 {
        self.waits_for = None;
        let error = match response {
            GroupResponse::ConsumerGroupHeartbeat(response) => {
                if response.error_code != 0 {
                    (self.member.generation, self.owned) = (0, Vec::new());
                    return response.error_code;
                }
                self.member.generation = response.member_epoch;
                if let Some(assignment) = response.assignment {
                    self.owned = assignment
                        .topic_partitions
                        .into_iter()
                        .flat_map(|t| t.partitions)
                        .collect();
                }
                0
            }
            GroupResponse::JoinGroup(response) => {
                let error = response.error_code;
                if [0, 79].contains(&error) {
                    self.member.id = response.member_id.clone();
                    self.member.generation = response.generation_id;
                    self.next = Next::Sync(Box::new(response));
                }
                error
            }
            GroupResponse::SyncGroup(response) => {
                if !response.assignment.is_empty() {
                    let assignment: ConsumerProtocolAssignment =
                        codec::decode_prefix(response.assignment.slice(2..), 1).unwrap();
                    self.owned = assignment
                        .assigned_partitions
                        .into_iter()
                        .flat_map(|t| t.partitions)
                        .collect();
                }
                self.next = Next::Heartbeat;
                response.error_code
            }
            GroupResponse::Heartbeat(response) => response.error_code,
            other => panic!("{other:?}"),
        };
        if error != 0 {
            (self.next, self.owned) = (Next::Join, Vec::new());
        }
        if error == 25 {
            self.member.id = "".into();
        }
        error
    }
}

/// The leader's round-robin assignment.
fn assign(joined: &JoinGroupResponse) -> Vec<SyncGroupRequestAssignment> {
    let members = (0..).zip(&joined.members).filter(|_| !joined.skip_assignment);
    let assignments = members.map(|(first, member)| {
        let partitions = (first..PARTITIONS).step_by(joined.members.len()).collect();
        let assigned_partitions = vec![TopicPartition { topic: "t1".into(), partitions }];
        let assignment =
            blob(1, &ConsumerProtocolAssignment { assigned_partitions, user_data: None });
        SyncGroupRequestAssignment {
            member_id: member.member_id.clone(),
            assignment,
            ..Default::default()
        }
    });
    assignments.collect()
}

struct World {
    seed: u64,
    group: Group,
    clients: Vec<Client>,
}

impl World {
    fn deliver(&mut self, responses: Vec<(Ticket, GroupResponse)>) {
        for (ticket, response) in responses {
            if let Some(client) = self.clients.iter_mut().find(|c| c.waits_for == Some(ticket)) {
                let error = client.receive(response);
                assert!(
                    [0, 15, 16, 22, 25, 27, 69, 79].contains(&error),
                    "seed {}: error {error}",
                    self.seed
                );
            }
        }
    }

    fn poll(&mut self, index: usize) {
        let responses = self.group.node.advance(500);
        self.deliver(responses);
        if self.clients[index].waits_for.is_none() {
            let (command, version) = self.clients[index].request();
            let (ticket, responses) = self.group.node.handle(command, version);
            self.clients[index].waits_for = Some(ticket);
            self.deliver(responses);
        }
    }

    /// As in Kafka, a classic group stores a member id from a rebalance only with the assignment. A
    /// reload before that fences a static member, so such members start again.
    fn reload(&mut self) {
        let responses = self.group.node.reload(false);
        self.deliver(responses);
        for client in &mut self.clients {
            let id = &client.member.id;
            let is_stored = self.group.node.log.iter().any(|entry| {
                let Entry::Record(_, record) = entry else { return false };
                record
                    .value
                    .iter()
                    .chain([&record.key])
                    .any(|bytes| String::from_utf8_lossy(bytes).contains(&**id))
            });
            if !is_stored
                && client.member.instance.is_some()
                && matches!(client.next, Next::Join | Next::Sync(_))
            {
                (client.member.id, client.next) = ("".into(), Next::Join);
            }
        }
    }

    /// Restarts a client with a random protocol. Clients 0 and 1 are static members.
    fn restart(&mut self, index: usize, rng: &mut Rng) {
        let old = std::mem::take(&mut self.clients[index]);
        if matches!(old.next, Next::ConsumerHeartbeat) && old.member.instance.is_some() {
            let mut request = heartbeat(&old.member.id, -2, None);
            request.instance_id = old.member.instance;
            while self.group.heartbeat(request.clone()) == "error COORDINATOR_NOT_AVAILABLE" {}
        }
        let client = &mut self.clients[index];
        client.member.instance = (index < 2).then(|| format!("i{index}").into());
        if rng.chance(1, 3) {
            client.next = Next::ConsumerHeartbeat;
            client.member.id = rng.next_u64().to_string().into();
        }
    }
}

#[test]
fn members_that_switch_protocols_end_up_owning_every_partition_once() {
    for seed in crate::seeds(500) {
        let mut rng = Rng::new(seed);
        let count = rng.between(1, 4) as usize;
        let group = Group::new(&[(1, PARTITIONS)], *rng.pick(&[0, 1000]));
        let mut world =
            World { seed, group, clients: (0..count).map(|_| Client::default()).collect() };
        for _ in 0..150 {
            let index = rng.below(count as u64) as usize;
            match rng.below(30) {
                0..3 => world.restart(index, &mut rng),
                3 => world.group.node.fail_next_append(),
                4 => world.reload(),
                _ => world.poll(index),
            }
            assert!(world.group.types().len() <= 1, "seed {seed}");
        }
        world.group.node.failures.clear();
        (0..240).for_each(|step| world.poll(step % count));
        let mut owned: Vec<i32> = world.clients.iter().flat_map(|c| c.owned.clone()).collect();
        owned.sort_unstable();
        assert_eq!(owned, Vec::from_iter(0..PARTITIONS), "seed {seed}");
        let is_consumer = world.clients.iter().any(|c| matches!(c.next, Next::ConsumerHeartbeat));
        assert_eq!(
            world.group.types(),
            [if is_consumer { "consumer" } else { "classic" }],
            "seed {seed}"
        );
    }
}

#[test]
fn a_classic_group_with_two_owners_of_a_partition_is_not_upgraded() {
    let mut group = Group::new(&[(1, PARTITIONS)], 0);
    let mut leader = group.start_classic("i");
    group.classic_join(&mut Classic::of_instance("j"), &[]);
    let joined = group.classic_join(&mut leader, &[]).unwrap();
    let mut assignments = assign(&joined);
    assignments[1].assignment = assignments[0].assignment.clone();
    let (member_id, generation_id) = (leader.id, leader.generation);
    let sync = SyncGroupRequest {
        group_id: "g".into(),
        member_id,
        generation_id,
        assignments,
        ..Default::default()
    };
    group.send(GroupOperation::SyncGroup(sync), 3);
    assert_eq!(group.heartbeat(join("a", "t1")), "error GROUP_ID_NOT_FOUND");
}
