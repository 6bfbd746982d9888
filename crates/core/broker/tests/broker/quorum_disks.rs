//! Three controllers with full or hung disks, lost connections or late metadata.

use std::sync::{Arc, OnceLock};

use ottla_broker::jobs::{Job, JobQueue};
use ottla_broker::{Call, CallError, ForwardedClient, TrafficClass};
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::{ErrorCode, messages as m};
use ottla_test_node::node::{Client, Node, formatted_for};
use ottla_testkit::{Errno, Fault, MemDisk, OpKind};

const VOTERS: &str = "0@localhost:9000,1@localhost:9001,2@localhost:9002";

struct Exchange {
    from: usize,
    client: Client,
    call: Call,
}

/// Node ids are indexes.
struct Controllers {
    nodes: Vec<Node>,
    disks: Vec<MemDisk>,
    in_flight: Vec<Exchange>,
    /// The node that runs no jobs, as if the first one were stuck in an fsync.
    hung: Option<usize>,
    /// The node to which, and from which, connections are refused.
    isolated: Option<usize>,
    /// Whether connections for election requests are refused.
    refuses_votes: bool,
    /// The jobs that would publish metadata, by node, while they are withheld.
    unpublished: Option<Vec<(usize, Job)>>,
}

impl Controllers {
    fn start() -> Self {
        Self::start_with_idle_interval("500")
    }

    /// With an interval of 0, an idle leader appends and syncs nothing.
    fn start_with_idle_interval(interval_ms: &str) -> Self {
        let mut controllers = Self::prepare(&[("metadata.max.idle.interval.ms", interval_ms)]);
        controllers.run(2);
        controllers
    }

    /// Returns controllers that have not begun an election yet.
    fn prepare(overrides: &[(&str, &str)]) -> Self {
        let disks: Vec<_> = (0..3).map(|id| formatted_for(id, true)).collect();
        let start = |(id, disk): (usize, _)| {
            let (id, listener) = (id.to_string(), format!("CONTROLLER://localhost:900{id}"));
            let settings = [
                ("node.id", id.as_str()),
                ("process.roles", "controller"),
                ("listeners", &listener),
                ("advertised.listeners", &listener),
                ("controller.quorum.voters", VOTERS),
            ];
            Node::prepare(disk, &[&settings, overrides].concat(), usize::MAX).unwrap().0
        };
        let nodes = disks.iter().enumerate().map(start).collect();
        Self {
            nodes,
            disks,
            in_flight: Vec::new(),
            hung: None,
            isolated: None,
            refuses_votes: false,
            unpublished: None,
        }
    }

    fn run(&mut self, seconds: u32) {
        self.run_millis(seconds * 1000);
    }

    fn run_millis(&mut self, millis: u32) {
        for _ in 0..millis / 10 {
            (0..3).for_each(|id| self.step(id));
            for mut exchange in std::mem::take(&mut self.in_flight) {
                let sender = &self.nodes[exchange.from].broker;
                exchange.client.connection.poll(sender.env().now());
                match exchange.client.response() {
                    Some(response) => exchange.call.complete(sender, Ok(response.slice(4..))),
                    None => self.in_flight.push(exchange),
                }
            }
        }
    }

    fn step(&mut self, from: usize) {
        let node = &self.nodes[from];
        node.world.advance(10);
        node.broker.tick();
        while self.hung != Some(from)
            && let Some(job) = node.world.next_job()
        {
            match &mut self.unpublished {
                Some(withheld) if job.queue() == JobQueue::Metadata => withheld.push((from, job)),
                _ => node.broker.run_job(job),
            }
        }
        for call in node.world.take_calls() {
            let to = usize::from(call.to.port - 9000);
            let is_refused_vote = self.refuses_votes && call.line == TrafficClass::Quorum;
            if is_refused_vote || self.isolated == Some(from) || self.isolated == Some(to) {
                call.complete(&node.broker, Err(CallError::Refused("refused".into())));
                continue;
            }
            let mut client = self.nodes[to].connect_controller();
            client.connection.frame(call.frame.slice(4..), node.broker.env().now());
            self.in_flight.push(Exchange { from, client, call });
        }
    }

    fn leader_known_to(&self, id: usize) -> usize {
        usize::from(self.nodes[id].broker.quorum.leader_address().unwrap().0.port - 9000)
    }

    fn fill(&self, id: usize) {
        self.disks[id].fail(Fault::on(OpKind::Write).error(Errno::NoSpace));
    }

    fn failing(&self) -> Vec<usize> {
        (0..3).filter(|id| self.nodes[*id].broker.quorum.write_failing_since().is_some()).collect()
    }
}

#[test]
fn a_leader_with_a_full_disk_resigns_and_tracks_its_successor() {
    let mut controllers = Controllers::start();
    let full = controllers.leader_known_to(0);
    controllers.fill(full);
    controllers.run(3);
    let successor = controllers.leader_known_to((full + 1) % 3);
    assert_ne!(successor, full);
    for _ in 0..15 {
        controllers.run(1);
        assert_eq!(controllers.leader_known_to(full), successor);
        assert_eq!(controllers.failing(), [full]);
    }
    controllers.disks[full].clear_faults();
    controllers.run(2);
    assert!(controllers.failing().is_empty());
}

#[test]
fn no_node_is_singled_out_when_all_disks_are_full() {
    let mut controllers = Controllers::start();
    (0..3).for_each(|id| controllers.fill(id));
    controllers.run(15);
    assert!(controllers.failing().is_empty());
    let before = controllers.nodes[0].broker.image().provenance().offset;
    controllers.disks.iter().for_each(MemDisk::clear_faults);
    controllers.run(8);
    assert!(controllers.nodes[0].broker.image().provenance().offset > before);
}

#[test]
fn a_leader_whose_sync_hangs_resigns_and_requests_to_it_do_not_pile_up() {
    let mut controllers = Controllers::start();
    let hung = controllers.leader_known_to(0);
    controllers.hung = Some(hung);
    controllers.run(7);
    assert_ne!(controllers.leader_known_to((hung + 1) % 3), hung);
    controllers.run(15);
    let waiting =
        controllers.in_flight.iter().filter(|sent| sent.call.line == TrafficClass::Quorum);
    assert!(waiting.count() <= 5);
}

#[test]
fn a_leader_whose_jobs_hang_before_any_sync_resigns() {
    let mut controllers = Controllers::start_with_idle_interval("0");
    let hung = controllers.leader_known_to(0);
    controllers.hung = Some(hung);
    controllers.run(10);
    assert_ne!(controllers.leader_known_to((hung + 1) % 3), hung);
}

/// The check of the majority is one of the jobs that hang.
#[test]
fn a_hung_leader_resigns_after_the_other_voters_have_replaced_it() {
    let mut controllers = Controllers::start();
    let hung = controllers.leader_known_to(0);
    controllers.hung = Some(hung);
    controllers.isolated = Some(hung);
    controllers.run(10);
    assert_ne!(controllers.leader_known_to((hung + 1) % 3), hung);
    assert_eq!(controllers.nodes[hung].broker.quorum.leader_address(), None);
}

/// A client does not retry a denied request, but a broker retries an Envelope that fails with NOT_CONTROLLER.
#[test]
fn a_controller_denies_no_forwarded_request_while_it_loads_the_acls() {
    let mut controllers = Controllers::prepare(&[
        crate::security::AUTHORIZER,
        ("super.users", "User:ANONYMOUS"),
        ("allow.everyone.if.no.acl.found", "true"),
    ]);
    controllers.unpublished = Some(Vec::new());
    controllers.run(2);
    let leader = controllers.leader_known_to(0);
    let forward = |controllers: &Controllers| {
        let alice = ForwardedClient {
            principal: "User:alice".into(),
            is_by_token: false,
            address: [127, 0, 0, 1].into(),
        };
        let request = encode_request(0, 1, None, &m::ListPartitionReassignmentsRequest::default());
        let envelope = alice.envelope(BrokerId(4), request.unwrap().bytes.slice(4..)).unwrap();
        let node = &controllers.nodes[leader];
        let mut broker = node.connect_controller();
        broker.send(node, envelope.slice(4..));
        decode_response::<m::EnvelopeRequest>(broker.response().unwrap().slice(4..), 0).unwrap().1
    };
    assert_eq!(forward(&controllers).error_code, ErrorCode::NotController.code());

    for (id, job) in controllers.unpublished.take().unwrap() {
        controllers.nodes[id].broker.run_job(job);
    }
    controllers.run(1);
    let inner = forward(&controllers).response_data.unwrap();
    let (_, response) = decode_response::<m::ListPartitionReassignmentsRequest>(inner, 0).unwrap();
    assert_eq!(response.error_code, ErrorCode::None.code());
}

/// The activation aborts a metadata transaction that the previous leader left open.
#[test]
fn a_new_leader_runs_no_command_before_its_activation() {
    let mut controllers = Controllers::start();
    let hung = controllers.leader_known_to(0);
    controllers.hung = Some(hung);
    let error = Arc::new(OnceLock::new());
    for (id, node) in controllers.nodes.iter().enumerate().filter(|(id, _)| *id != hung) {
        let (broker, error) = (node.broker.clone(), error.clone());
        let client = parking_lot::Mutex::new(node.connect_controller());
        // A leader submits the publishing of its first commit just before it activates.
        let hook = move |lane| {
            let leader = broker.quorum.leader_address().map(|(address, _)| address.port - 9000);
            if lane == JobQueue::Metadata && leader.map(usize::from) == Some(id) {
                error.get_or_init(|| {
                    let request = m::BrokerHeartbeatRequest::default();
                    let frame = encode_request(1, 5, None, &request).unwrap().bytes;
                    let mut client = client.lock();
                    client.connection.frame(frame.slice(4..), broker.env().now());
                    client.connection.poll(broker.env().now());
                    client
                        .answer::<m::BrokerHeartbeatRequest>(1)
                        .map(|response| response.error_code)
                });
            }
        };
        node.world.after_submit.get_or_init(|| Box::new(hook));
    }
    controllers.run(7);
    assert_eq!(error.get(), Some(&Some(ErrorCode::NotController.code())));
}

/// Each pre-vote cancels the fetch in flight, and Kafka 3.9 responds to no pre-vote.
#[test]
fn a_disconnected_voter_finds_its_idle_leader_between_two_pre_votes() {
    let mut controllers = Controllers::start();
    let leader = controllers.leader_known_to(0);
    let follower = (leader + 1) % 3;
    controllers.refuses_votes = true;
    for _ in 0..20 {
        let broker = &controllers.nodes[follower].broker;
        for sent in controllers.in_flight.extract_if(.., |sent| sent.from == follower) {
            sent.call.complete(broker, Err(CallError::Disconnected("reset".into())));
        }
        controllers.run_millis(170);
        assert_eq!(controllers.leader_known_to(follower), leader);
    }
}

#[test]
fn a_deposed_leader_has_no_due_timer_while_it_writes_its_quorum_state() {
    let mut controllers = Controllers::start();
    let leader = controllers.leader_known_to(0);
    let node = &controllers.nodes[leader];
    node.run_jobs();
    let partitions = vec![m::vote_request::PartitionData {
        replica_epoch: 50,
        replica_id: (leader as i32 + 1) % 3,
        ..Default::default()
    }];
    let topic_name = "__cluster_metadata".into();
    let topics = vec![m::vote_request::TopicData { topic_name, partitions, ..Default::default() }];
    let vote =
        encode_request(0, 1, None, &m::VoteRequest { topics, ..Default::default() }).unwrap();
    let mut candidate = node.connect_controller();
    candidate.connection.frame(vote.bytes.slice(4..), node.broker.env().now());
    let is_due = Arc::new(OnceLock::new());
    let (broker, world, found) =
        (Arc::clone(&node.broker), Arc::clone(&node.world), Arc::clone(&is_due));
    controllers.disks[leader].during_next_sync(move || {
        world.advance(600);
        found.get_or_init(|| broker.tick_quorum() <= broker.env().now().monotonic);
    });
    controllers.run_millis(10);
    assert_eq!(is_due.get(), Some(&false));
}
