//! Simulates a quorum under message delay, message loss, network partitions and crashes that lose
//! unflushed records.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a test that panics has failed"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset, Timestamp};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_raft::{
    Action, Address, Append, BeginEpochRequest, ControlRecord, EndEpochRequest, Endpoint,
    FetchAction, FetchFailure, FetchValidation, Fetched, Input, LogFacts, OutboundFetch,
    OutboundRequest, Quorum, QuorumConfig, QuorumState, RaftRequest, RaftResponse, ReplicaKey,
    RequestOutcome, Start, Timing, Voter, VoterChange, VoterSet, VoterSource,
};
use ottla_testkit::Rng;

const MS: u64 = 1000;
const SECOND: u64 = 1_000_000;
const NODES: usize = 5;

/// A simulated log record, which holds either a voter set or a unique number as its payload.
#[derive(Debug, Clone, PartialEq)]
struct Record {
    epoch: LeaderEpoch,
    voters: Option<VoterSet>,
    number: u64,
}

#[derive(Debug, Clone)]
enum Request {
    Fetch(OutboundFetch),
    Raft(OutboundRequest),
}

#[derive(Debug, Clone)]
enum Response {
    Fetch(u64, Option<(Fetched, Vec<Record>)>, FetchFailure),
    Raft(RequestOutcome),
}

#[derive(Debug)]
enum Event {
    Request(usize, usize, Request),
    Response(usize, u64, Response),
    Flushed(usize, u64, Offset),
    Tick(usize, u64),
    Append,
    Crash(usize),
    Start(usize),
    Partition(usize),
    Heal,
    ChangeVoters,
}

struct Node {
    quorum: Option<Quorum>,
    incarnation: u64,
    log: Vec<Record>,
    synced: usize,
    state: QuorumState,
    /// The delayed fetches: sender, sender's incarnation, request and deadline.
    waiting: Vec<(usize, u64, OutboundFetch, u64)>,
    flushing: bool,
    /// The time of the node's next scheduled tick.
    tick_at: u64,
}

struct Cluster {
    rng: Rng,
    now: u64,
    queue: BTreeMap<(u64, u64), Event>,
    events: u64,
    nodes: Vec<Node>,
    blocked_links: BTreeSet<(usize, usize)>,
    loss: u64,
    latency: u64,
    appended: u64,
    leaders: BTreeMap<LeaderEpoch, usize>,
    committed: Vec<Record>,
    initial: VoterSet,
    has_lost_state: bool,
}

fn key(id: usize) -> ReplicaKey {
    ReplicaKey { id: BrokerId(id as i32), directory_id: Uuid::from_u128(1000 + id as u128) }
}

fn endpoints(id: usize) -> Vec<Endpoint> {
    vec![Endpoint { listener: "C".into(), host: "h".into(), port: id as u16 }]
}

fn voter(id: usize) -> Voter {
    Voter { key: key(id), endpoints: endpoints(id), kraft_versions: (0, 1) }
}

fn at(micros: u64) -> Now {
    Now { monotonic: Monotonic(micros), wall: Timestamp((micros / MS) as i64) }
}

fn address(id: BrokerId) -> Address {
    Address { host: "h".into(), port: id.0 as u16 }
}

impl Cluster {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let voters = rng.between(1, NODES as u64) as usize;
        let initial = VoterSet::new((0..voters).map(voter));
        let node = || Node {
            quorum: None,
            incarnation: 0,
            log: Vec::new(),
            synced: 0,
            state: QuorumState::default(),
            waiting: Vec::new(),
            flushing: false,
            tick_at: u64::MAX,
        };
        let latency = *rng.pick(&[100, 2 * MS, 50 * MS]);
        let loss = *rng.pick(&[0, 100, 10]);
        Self {
            rng,
            now: 0,
            queue: BTreeMap::new(),
            events: 0,
            nodes: (0..NODES).map(|_| node()).collect(),
            blocked_links: BTreeSet::new(),
            loss,
            latency,
            appended: 0,
            leaders: BTreeMap::new(),
            committed: Vec::new(),
            initial,
            has_lost_state: false,
        }
    }

    fn at(&mut self, time: u64, event: Event) {
        self.events += 1;
        self.queue.insert((time, self.events), event);
    }

    fn start(&mut self, id: usize) {
        if self.nodes[id].quorum.is_some() {
            return;
        }
        let config = QuorumConfig {
            replica: key(id),
            is_controller: true,
            auto_join: false,
            endpoints: endpoints(id),
            servers: (0..NODES).map(|id| address(BrokerId(id as i32))).collect(),
            timing: Timing {
                election_timeout: Duration::from_secs(1),
                election_backoff_max: Duration::from_secs(1),
                fetch_timeout: Duration::from_secs(2),
                retry_backoff: Duration::from_millis(20),
            },
            snapshot_bytes: u64::MAX,
            snapshot_interval: Duration::ZERO,
            unflushed_bytes_max: u64::MAX,
            seed: self.rng.next_u64(),
        };
        let node = &mut self.nodes[id];
        let log_end = Offset(node.log.len() as i64);
        let last_epoch = node.log.last().map_or(LeaderEpoch(0), |record| record.epoch);
        let (mut voters, mut before) = (VoterSource::Bootstrap(self.initial.clone()), None);
        for (offset, record) in node.log.iter().enumerate() {
            if let Some(found) = record.voters.clone() {
                let earlier = std::mem::replace(&mut voters, VoterSource::Log(found));
                before = Some((Offset(offset as i64), earlier));
            }
        }
        // At most once per run, a node starts without its stored state.
        let is_lost = last_epoch.0 > 0 && !self.has_lost_state && self.rng.chance(1, 3);
        self.has_lost_state |= is_lost;
        let has_vote = |set: &VoterSource| set.voters().contains(key(id));
        let was_voter = before.as_ref().is_some_and(|(_, earlier)| has_vote(earlier));
        let voter = (was_voter || has_vote(&voters)).then(|| key(id));
        let stored = (!is_lost).then(|| node.state.clone());
        let quorum_state = QuorumState::recover(stored, None, last_epoch, voter);
        let start =
            Start { quorum_state, log_end, last_epoch, voters, before, lost_position: None };
        node.quorum = Some(Quorum::new(config, start).expect("the stored state is valid"));
        self.step(id, Input::Start);
    }

    fn crash(&mut self, id: usize) {
        let node = &mut self.nodes[id];
        if node.quorum.take().is_none() {
            return;
        }
        node.incarnation += 1;
        node.tick_at = u64::MAX;
        node.flushing = false;
        let kept = self.rng.between(node.synced as u64, node.log.len() as u64) as usize;
        node.log.truncate(kept);
        node.synced = kept;
        for (from, incarnation, outbound, _) in std::mem::take(&mut node.waiting) {
            let lost = Response::Fetch(outbound.number, None, FetchFailure::Disconnected);
            self.at(self.now, Event::Response(from, incarnation, lost));
        }
        let back = self.now + self.rng.between(10 * MS, 8 * SECOND);
        self.at(back, Event::Start(id));
    }

    /// Steps a node and executes its actions, following the driver contract in the crate
    /// documentation.
    fn step(&mut self, id: usize, input: Input) {
        let now = at(self.now);
        let Some(quorum) = &mut self.nodes[id].quorum else { return };
        let actions = quorum.step(input, now).expect("a possible input");
        self.execute(id, actions);
        self.poll(id);
    }

    fn poll(&mut self, id: usize) {
        let now = at(self.now);
        while let Some(batch) = self.nodes[id].quorum.as_ref().and_then(Quorum::to_write) {
            let node = &mut self.nodes[id];
            assert_eq!(batch.base, Offset(node.log.len() as i64), "the batch goes to the log end");
            for record in batch.records {
                let voters = match record {
                    ControlRecord::Voters(voters) => Some(voters),
                    _ => None,
                };
                node.log.push(Record { epoch: batch.epoch, voters, number: 0 });
            }
            let quorum = node.quorum.as_mut().expect("the node is running");
            let actions = quorum.step(Input::Written, now).expect("it was written");
            self.execute(id, actions);
        }
        let Some(quorum) = &mut self.nodes[id].quorum else { return };
        let fetch = quorum.fetch_due(now);
        let due = quorum.next_deadline();
        if let Some(outbound) = fetch {
            let to = usize::from(outbound.to.port);
            self.send(id, to, Request::Fetch(outbound));
        }
        self.tick_at(id, due.0);
        self.complete_fetches(id);
        let late = self.nodes[id].waiting.iter().map(|(.., until)| *until).min();
        self.tick_at(id, late.unwrap_or(u64::MAX));
    }

    fn tick_at(&mut self, id: usize, time: u64) {
        let (time, node) = (time.max(self.now + 1), &mut self.nodes[id]);
        if time < node.tick_at {
            node.tick_at = time;
            let incarnation = node.incarnation;
            self.at(time, Event::Tick(id, incarnation));
        }
    }

    fn execute(&mut self, id: usize, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::PersistQuorumState(state) => self.nodes[id].state = state,
                Action::Flush { .. } => self.flush(id),
                Action::HighWatermark(end) => self.check_committed(id, end),
                Action::BecameLeader { epoch } => {
                    let leader = *self.leaders.entry(epoch).or_insert(id);
                    assert_eq!(leader, id, "two leaders of epoch {epoch}");
                }
                Action::Ask(outbound) => {
                    let to = usize::from(outbound.address.port);
                    self.send(id, to, Request::Raft(outbound));
                }
                _ => {}
            }
        }
    }

    fn flush(&mut self, id: usize) {
        let (time, node) = (self.now + self.rng.below(5 * MS), &mut self.nodes[id]);
        if !std::mem::replace(&mut node.flushing, true) {
            let (incarnation, end) = (node.incarnation, Offset(node.log.len() as i64));
            self.at(time, Event::Flushed(id, incarnation, end));
        }
    }

    fn check_committed(&mut self, id: usize, end: Offset) {
        let log = &self.nodes[id].log;
        let end = end.0 as usize;
        assert!(end <= log.len(), "node {id} commits {end} of {}", log.len());
        let known = self.committed.len().min(end);
        assert_eq!(log[..known], self.committed[..known], "node {id} has other committed records");
        if end > self.committed.len() {
            self.committed = log[..end].to_vec();
        }
    }

    fn drops_message(&mut self, from: usize, to: usize) -> bool {
        self.blocked_links.contains(&(from, to)) || (self.loss > 0 && self.rng.chance(1, self.loss))
    }

    fn send(&mut self, from: usize, to: usize, request: Request) {
        if self.drops_message(from, to) {
            return self.fail(from, to, &request, FetchFailure::Other, 2 * SECOND);
        }
        let time = self.now + self.rng.below(self.latency) + 1;
        self.at(time, Event::Request(from, to, request));
    }

    fn fail(
        &mut self,
        from: usize,
        to: usize,
        request: &Request,
        failure: FetchFailure,
        after: u64,
    ) {
        let incarnation = self.nodes[from].incarnation;
        let response = match request {
            Request::Fetch(outbound) => Response::Fetch(outbound.number, None, failure),
            Request::Raft(outbound) => {
                let from = BrokerId(to as i32);
                Response::Raft(RequestOutcome { number: outbound.number, from, said: None })
            }
        };
        self.at(self.now + after, Event::Response(from, incarnation, response));
    }

    fn respond(&mut self, from: usize, to: usize, incarnation: u64, response: Response) {
        let time = self.now + self.rng.below(self.latency) + 1;
        if !self.drops_message(from, to) {
            return self.at(time, Event::Response(to, incarnation, response));
        }
        let lost = match response {
            Response::Fetch(number, ..) => Response::Fetch(number, None, FetchFailure::Other),
            Response::Raft(response) => Response::Raft(RequestOutcome { said: None, ..response }),
        };
        self.at(self.now + 2 * SECOND, Event::Response(to, incarnation, lost));
    }

    fn request(&mut self, from: usize, to: usize, request: Request) {
        let incarnation = self.nodes[from].incarnation;
        if self.nodes[to].quorum.is_none() {
            return self.fail(from, to, &request, FetchFailure::Disconnected, 1);
        }
        match request {
            Request::Fetch(outbound) => {
                let until = self.now + 500 * MS;
                self.nodes[to].waiting.push((from, incarnation, outbound, until));
                self.tick_at(to, until);
                self.complete_fetches(to);
            }
            Request::Raft(outbound) => {
                let said = self.handle_request(to, from, &outbound);
                let response =
                    RequestOutcome { number: outbound.number, from: BrokerId(to as i32), said };
                self.respond(to, from, incarnation, Response::Raft(response));
            }
        }
    }

    /// Delivers a request to node `id` and returns that node's response.
    fn handle_request(
        &mut self,
        id: usize,
        from: usize,
        outbound: &OutboundRequest,
    ) -> Option<RaftResponse> {
        let from = BrokerId(from as i32);
        let input = match &outbound.ask {
            RaftRequest::Vote(request) => Input::Vote(*request),
            RaftRequest::Begin(epoch, endpoints) => Input::Claim(BeginEpochRequest {
                leader: from,
                epoch: *epoch,
                address: endpoints.first().map(Address::from),
                meant: Some(outbound.to),
            }),
            RaftRequest::End(epoch, successors) => Input::EndOfEpoch(EndEpochRequest {
                leader: from,
                epoch: *epoch,
                successors: successors.iter().map(|key| key.id).collect(),
            }),
            RaftRequest::Update(..) | RaftRequest::Add(_) | RaftRequest::Remove(_) => return None,
        };
        let actions = self.nodes[id].quorum.as_mut()?.step(input, at(self.now)).expect("an input");
        let response = actions.iter().find_map(|action| match action {
            Action::Vote(response) => Some((response.leader, response.epoch, response.granted)),
            _ => None,
        });
        self.execute(id, actions);
        self.poll(id);
        let (leader, epoch) = self.nodes[id].quorum.as_ref()?.leader();
        let (leader, epoch, granted) = response.unwrap_or((leader, epoch, false));
        Some(RaftResponse { leader, address: leader.map(address), epoch, granted })
    }

    fn complete_fetches(&mut self, id: usize) {
        for (from, incarnation, outbound, until) in std::mem::take(&mut self.nodes[id].waiting) {
            match self.read(id, from, &outbound, self.now >= until) {
                Some(found) => {
                    let response =
                        Response::Fetch(outbound.number, Some(found), FetchFailure::Other);
                    self.respond(id, from, incarnation, response);
                }
                None => self.nodes[id].waiting.push((from, incarnation, outbound, until)),
            }
        }
    }

    /// Serves a fetch as the broker does. Returns `None` while the fetch must wait for new records
    /// or a new high watermark.
    fn read(
        &mut self,
        id: usize,
        from: usize,
        outbound: &OutboundFetch,
        is_late: bool,
    ) -> Option<(Fetched, Vec<Record>)> {
        let now = at(self.now);
        let quorum = self.nodes[id].quorum.as_mut()?;
        let (leader, epoch) = quorum.leader();
        let mut fetched = Fetched {
            error: ErrorCode::None,
            leader,
            epoch,
            address: leader.map(address),
            high_watermark: quorum.high_watermark().unwrap_or(Offset::NONE),
            place: FetchValidation::Here,
        };
        if let Err(rejection) = quorum.check_leader(outbound.epoch) {
            fetched.error = rejection.into();
            return Some((fetched, Vec::new()));
        }
        let log = &self.nodes[id].log;
        let end = Offset(log.len() as i64);
        // An epoch older than every record in the log ends at the log start offset.
        let before_all = (outbound.last_epoch, Offset::ZERO);
        let known = log.iter().filter(|record| record.epoch <= outbound.last_epoch);
        let end_of_epoch = known.map(|record| record.epoch).max().map_or(before_all, |epoch| {
            let until = log.iter().position(|record| record.epoch > epoch);
            (epoch, until.map_or(end, |until| Offset(until as i64)))
        });
        let facts =
            LogFacts { log_start: Offset::ZERO, earliest: None, latest: None, end_of_epoch };
        fetched.place = FetchValidation::of(outbound.offset, outbound.last_epoch, &facts);
        if fetched.place != FetchValidation::Here {
            return Some((fetched, Vec::new()));
        }
        let records: Vec<_> = log[outbound.offset.0 as usize..].iter().take(3).cloned().collect();
        let quorum = self.nodes[id].quorum.as_mut()?;
        let actions = quorum.observe(key(from), outbound.offset, now);
        self.execute(id, actions);
        let committed = self.nodes[id].quorum.as_ref()?.high_watermark().unwrap_or(Offset::NONE);
        fetched.high_watermark = committed;
        let has_changed = !records.is_empty() || committed > outbound.high_watermark;
        (has_changed || is_late).then_some((fetched, records))
    }

    fn response(&mut self, id: usize, response: Response) {
        let now = at(self.now);
        let Some(quorum) = &mut self.nodes[id].quorum else { return };
        match response {
            Response::Raft(response) => return self.step(id, Input::Answered(response)),
            Response::Fetch(number, None, failure) => quorum.fetch_failed(number, failure, now),
            Response::Fetch(number, Some((fetched, records)), _) => {
                let (actions, follow) = quorum.fetched(number, &fetched, now);
                self.execute(id, actions);
                self.follow(id, follow, records, fetched.high_watermark);
            }
        }
        self.poll(id);
    }

    fn follow(&mut self, id: usize, follow: FetchAction, records: Vec<Record>, committed: Offset) {
        let now = at(self.now);
        let node = &mut self.nodes[id];
        let quorum = node.quorum.as_mut().expect("the node is running");
        match follow {
            FetchAction::Ignore => {}
            FetchAction::Load(_) => unreachable!("there are no snapshots"),
            FetchAction::Append => {
                for record in records {
                    let offset = Offset(node.log.len() as i64);
                    if let Some(voters) = &record.voters {
                        quorum.replace_voters(offset, voters.clone());
                    }
                    node.log.push(record);
                }
                let end = Offset(node.log.len() as i64);
                let epoch = node.log.last().map_or(LeaderEpoch(0), |record| record.epoch);
                let actions = quorum.followed((end, epoch, 1), committed, now);
                self.execute(id, actions);
            }
            FetchAction::Truncate(epoch, end) => {
                let ours = node.log.iter().position(|record| record.epoch > epoch);
                let end = ours.map_or(end, |ours| end.min(Offset(ours as i64)));
                let end = end.min(Offset(node.log.len() as i64));
                let committed = quorum.high_watermark().unwrap_or(Offset::ZERO);
                assert!(
                    end >= committed,
                    "node {id} truncates {committed} committed records to {end}"
                );
                node.log.truncate(end.0 as usize);
                node.synced = node.synced.min(node.log.len());
                let last = node.log.last().map_or(LeaderEpoch(0), |record| record.epoch);
                quorum.truncated(end, last);
            }
        }
    }

    fn leader(&self) -> Option<usize> {
        let is_active = |id: &usize| {
            self.nodes[*id].quorum.as_ref().is_some_and(|quorum| quorum.active_epoch().is_some())
        };
        (0..NODES).filter(is_active).max_by_key(|id| {
            self.nodes[*id].quorum.as_ref().and_then(Quorum::active_epoch).map(|epoch| epoch.0)
        })
    }

    fn append(&mut self) {
        let Some(id) = self.leader() else { return };
        let node = &mut self.nodes[id];
        let quorum = node.quorum.as_mut().expect("the node is running");
        let epoch = quorum.active_epoch().expect("the node is the leader");
        self.appended += 1;
        node.log.push(Record { epoch, voters: None, number: self.appended });
        self.step(id, Input::Append(Append { records: 1, bytes: 1 }));
    }

    fn change_voters(&mut self) {
        let Some(id) = self.leader() else { return };
        let other = self.rng.below(NODES as u64) as usize;
        let quorum = self.nodes[id].quorum.as_mut().expect("the node is running");
        let change = match quorum.voters().voters().get(BrokerId(other as i32)) {
            Some(voter) => VoterChange::Remove(voter.key),
            None if quorum.is_caught_up(key(other), at(self.now)) => VoterChange::Add(voter(other)),
            None => return,
        };
        let _rejected = quorum.change_voters(change);
        self.poll(id);
    }

    fn run(&mut self, until: u64) {
        while let Some((&(time, _), _)) = self.queue.first_key_value() {
            if time > until {
                break;
            }
            let Some((_, event)) = self.queue.pop_first() else { break };
            self.now = time;
            if std::env::var_os("TRACE").is_some() {
                println!("{time} {event:?}");
            }
            match event {
                Event::Request(from, to, request) => self.request(from, to, request),
                Event::Response(id, incarnation, response)
                    if self.nodes[id].incarnation == incarnation =>
                {
                    self.response(id, response);
                }
                Event::Flushed(id, incarnation, end)
                    if self.nodes[id].incarnation == incarnation =>
                {
                    let node = &mut self.nodes[id];
                    node.flushing = false;
                    let end = end.min(Offset(node.log.len() as i64));
                    node.synced = node.synced.max(end.0 as usize);
                    let again = node.log.len() > node.synced;
                    self.step(id, Input::Flushed { end });
                    if again {
                        self.flush(id);
                    }
                }
                Event::Tick(id, incarnation)
                    if self.nodes[id].incarnation == incarnation
                        && self.nodes[id].tick_at == time =>
                {
                    self.nodes[id].tick_at = u64::MAX;
                    self.step(id, Input::Tick);
                }
                Event::Append => self.append(),
                Event::Crash(id) => self.crash(id),
                Event::Start(id) => self.start(id),
                Event::Partition(id) => {
                    for other in (0..NODES).filter(|other| *other != id) {
                        if self.rng.chance(2, 3) {
                            self.blocked_links.insert((id, other));
                        }
                        if self.rng.chance(2, 3) {
                            self.blocked_links.insert((other, id));
                        }
                    }
                }
                Event::Heal => self.blocked_links.clear(),
                Event::ChangeVoters => self.change_voters(),
                _ => {}
            }
        }
        self.now = until;
    }
}

fn simulate(seed: u64) {
    let mut cluster = Cluster::new(seed);
    for id in 0..NODES {
        let time = cluster.rng.below(SECOND);
        cluster.at(time, Event::Start(id));
    }
    let end = 20 * SECOND;
    for _ in 0..300 {
        let time = cluster.rng.below(end);
        cluster.at(time, Event::Append);
    }
    for _ in 0..cluster.rng.below(12) {
        let (time, id) = (cluster.rng.below(end), cluster.rng.below(NODES as u64) as usize);
        let event = match cluster.rng.below(5) {
            0 | 1 => Event::Crash(id),
            2 => Event::Partition(id),
            3 => Event::Heal,
            _ => Event::ChangeVoters,
        };
        cluster.at(time, event);
    }
    cluster.run(end);
    // Heal all faults. The quorum must then elect a leader and replicate a new record to every
    // voter.
    cluster.blocked_links.clear();
    cluster.loss = 0;
    cluster.run(end + 20 * SECOND);
    let before = cluster.committed.len();
    cluster.append();
    cluster.run(end + 25 * SECOND);
    assert!(cluster.committed.len() > before, "nothing is committed any more");
    let leader = cluster.leader().expect("a leader is elected");
    let voters = cluster.nodes[leader].quorum.as_ref().unwrap().voters().voters().clone();
    for voter in voters.iter() {
        let log = &cluster.nodes[voter.key.id.0 as usize].log;
        assert_eq!(*log, cluster.nodes[leader].log, "node {}", voter.key.id);
    }
}

#[test]
fn each_epoch_has_one_leader_and_committed_records_survive() {
    let only = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok());
    for seed in only.map_or(0..60, |seed| seed..seed + 1) {
        let result = std::panic::catch_unwind(|| simulate(seed));
        assert!(result.is_ok(), "SEED={seed} reproduces the failure");
    }
}

/// A node counts lost elections to decide when to stop waiting for pre-votes, which Kafka 3.9 never
/// grants.
#[test]
fn a_stale_rejection_or_a_timeout_counts_as_a_lost_election() {
    for is_rejected in [true, false] {
        let mut cluster = Cluster::new(0);
        cluster.initial = VoterSet::new((0..2).map(voter));
        cluster.start(0);
        let quorum = cluster.nodes[0].quorum.as_mut().unwrap();
        let actions = quorum.step(Input::Tick, at(5 * SECOND)).unwrap();
        let number = actions.iter().find_map(|action| match action {
            Action::Ask(outbound) => Some(outbound.number),
            _ => None,
        });
        // The rejecting voter still believes that the candidate is the leader.
        let said = RaftResponse {
            leader: Some(key(0).id),
            address: None,
            epoch: LeaderEpoch(0),
            granted: false,
        };
        let rejection =
            RequestOutcome { number: number.unwrap(), from: key(1).id, said: Some(said) };
        let input = if is_rejected { Input::Answered(rejection) } else { Input::Tick };
        quorum.step(input, at(10 * SECOND)).unwrap();
        assert_eq!(quorum.defeats(), 1, "rejected: {is_rejected}");
    }
}

#[test]
fn only_a_rejection_from_a_voter_that_may_have_records_stops_empty_voters() {
    for (epoch, may_campaign) in [(0, true), (1, false)] {
        let mut cluster = Cluster::new(0);
        cluster.initial = VoterSet::new((0..3).map(voter));
        cluster.start(0);
        let quorum = cluster.nodes[0].quorum.as_mut().unwrap();
        for now in (5..20).map(|seconds| at(seconds * SECOND)) {
            let actions = quorum.step(Input::Tick, now).unwrap();
            let numbers = actions.iter().filter_map(|action| match action {
                Action::Ask(outbound) => Some(outbound.number),
                _ => None,
            });
            for (number, (from, granted)) in numbers.zip([(1, false), (2, true)]) {
                let said = Some(RaftResponse {
                    leader: None,
                    address: None,
                    epoch: LeaderEpoch(epoch),
                    granted,
                });
                quorum
                    .step(Input::Answered(RequestOutcome { number, from: key(from).id, said }), now)
                    .unwrap();
            }
        }
        assert_eq!(quorum.leader().1.0 > epoch, may_campaign, "rejected in epoch {epoch}");
    }
}

#[test]
fn an_observer_returns_to_the_leader_after_a_failed_candidate_reported_a_newer_epoch() {
    let mut cluster = Cluster::new(0);
    cluster.initial = VoterSet::new((0..3).map(voter));
    cluster.start(4);
    let observer = cluster.nodes[4].quorum.as_mut().unwrap();
    for (second, leader, epoch) in [(1, None, 2), (2, Some(key(0).id), 1)] {
        let now = at(second * SECOND);
        let response = Fetched {
            error: ErrorCode::FencedLeaderEpoch,
            leader,
            epoch: LeaderEpoch(epoch),
            address: leader.map(address),
            high_watermark: Offset::ZERO,
            place: FetchValidation::Here,
        };
        // The first fetch has been in flight since the start.
        let number = observer.fetch_due(now).map_or(1, |fetch| fetch.number);
        observer.fetched(number, &response, now);
    }
    assert_eq!(observer.leader(), (Some(key(0).id), LeaderEpoch(1)));
}

#[test]
fn a_voter_that_downloads_a_snapshot_counts_towards_the_majority() {
    for is_downloading in [true, false] {
        let mut cluster = Cluster::new(0);
        cluster.initial = VoterSet::new((0..2).map(voter));
        (0..2).for_each(|id| cluster.start(id));
        cluster.run(20 * SECOND);
        let leader = cluster.leader().unwrap();
        let quorum = cluster.nodes[leader].quorum.as_mut().unwrap();
        for now in (200..300).map(|tenths| at(tenths * SECOND / 10)) {
            if is_downloading {
                quorum.observe_snapshot_fetch(key(1 - leader), now);
            }
            quorum.step(Input::Tick, now).unwrap();
        }
        assert_eq!(quorum.active_epoch().is_some(), is_downloading);
    }
}

/// Runs all nodes, of which the first `voters` vote, without faults. Also returns the leader.
fn healthy_cluster(voters: usize) -> (Cluster, usize) {
    let initial = VoterSet::new((0..voters).map(voter));
    let mut cluster = Cluster { initial, loss: 0, latency: MS, ..Cluster::new(0) };
    (0..NODES).for_each(|id| cluster.start(id));
    cluster.run(20 * SECOND);
    let leader = cluster.leader().unwrap();
    (cluster, leader)
}

#[test]
fn a_voter_follows_a_leader_whose_addition_it_has_not_replicated() {
    let (mut cluster, old) = healthy_cluster(2);
    let quorum = cluster.nodes[1 - old].quorum.as_mut().unwrap();
    let (leader, epoch, now) = (BrokerId(7), LeaderEpoch(50), at(cluster.now));
    let begin = BeginEpochRequest { leader, epoch, address: Some(address(leader)), meant: None };
    let actions = quorum.step(Input::Claim(begin), now).unwrap();
    assert_eq!(actions.last(), Some(&Action::Checked(Ok(()))));
    assert_eq!(quorum.fetch_due(now).unwrap().to, address(leader));
}

#[test]
fn a_leader_that_removes_itself_is_replaced_within_the_fetch_timeout() {
    for voters in 2..=NODES {
        let (mut cluster, old) = healthy_cluster(voters);
        let quorum = cluster.nodes[old].quorum.as_mut().unwrap();
        quorum.change_voters(VoterChange::Remove(key(old))).unwrap();
        cluster.poll(old);
        cluster.run(cluster.now + SECOND);
        assert!(cluster.leader().is_some_and(|new| new != old), "{voters} voters");
    }
}

#[test]
fn a_leader_does_not_resign_before_a_new_voter_can_fetch() {
    let (mut cluster, leader) = healthy_cluster(1);
    let quorum = cluster.nodes[leader].quorum.as_mut().unwrap();
    let now = at(cluster.now + SECOND);
    quorum.change_voters(VoterChange::Add(voter(1))).unwrap();
    quorum.step(Input::Written, now).unwrap();
    quorum.step(Input::Tick, now).unwrap();
    assert!(quorum.active_epoch().is_some());
}

#[test]
fn an_observing_controller_flushes_the_records_that_it_fetches() {
    let (cluster, leader) = healthy_cluster(1);
    assert_eq!(cluster.nodes[1].synced, cluster.nodes[leader].log.len());
}

#[test]
fn a_leader_adopts_the_epoch_of_a_removed_voter() {
    let (mut cluster, leader) = healthy_cluster(2);
    let epoch = LeaderEpoch(101);
    let request = ottla_raft::VoteRequest {
        candidate: key(2),
        epoch,
        last_epoch: LeaderEpoch(1),
        log_end: Offset(1),
        pre_vote: true,
        voter: Some(key(leader)),
    };
    let quorum = cluster.nodes[leader].quorum.as_mut().unwrap();
    quorum.step(Input::Vote(request), at(cluster.now)).unwrap();
    assert_eq!(quorum.leader(), (None, epoch));
}
