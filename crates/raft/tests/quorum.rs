//! Several voters on a network that delays, loses and cuts, on disks that forget what was not synced.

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
    Action, Address, Answer, Append, Ask, Claim, ControlRecord, EndOfEpoch, Endpoint, FetchFailure,
    FetchOrder, FetchPlace, Fetched, Follow, Input, LogFacts, Order, Quorum, QuorumConfig,
    QuorumState, ReplicaKey, Said, Start, Timing, Voter, VoterChange, VoterSet, VoterSource,
};
use ottla_testkit::Rng;

const MS: u64 = 1000;
const SECOND: u64 = 1_000_000;
const NODES: usize = 5;

/// A record: its epoch, and the voters or a number.
#[derive(Debug, Clone, PartialEq)]
struct Record {
    epoch: LeaderEpoch,
    voters: Option<VoterSet>,
    number: u64,
}

#[derive(Debug, Clone)]
enum Request {
    Fetch(FetchOrder),
    Ask(Order),
}

#[derive(Debug, Clone)]
enum Response {
    Fetch(u64, Option<(Fetched, Vec<Record>)>, FetchFailure),
    Ask(Answer),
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
    Cut(usize),
    Heal,
    ChangeVoters,
}

struct Node {
    quorum: Option<Quorum>,
    life: u64,
    log: Vec<Record>,
    synced: usize,
    state: QuorumState,
    /// Fetches that wait for news: who asked, what, and until when.
    waiting: Vec<(usize, u64, FetchOrder, u64)>,
    flushing: bool,
    /// When it is called at the latest.
    tick_at: u64,
}

struct Cluster {
    rng: Rng,
    now: u64,
    queue: BTreeMap<(u64, u64), Event>,
    events: u64,
    nodes: Vec<Node>,
    cut: BTreeSet<(usize, usize)>,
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
            life: 0,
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
            cut: BTreeSet::new(),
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
        let start = Start { quorum_state, log_end, last_epoch, voters, before };
        node.quorum = Some(Quorum::new(config, start).expect("what was stored fits"));
        self.step(id, Input::Start);
    }

    fn crash(&mut self, id: usize) {
        let node = &mut self.nodes[id];
        if node.quorum.take().is_none() {
            return;
        }
        node.life += 1;
        node.tick_at = u64::MAX;
        node.flushing = false;
        let kept = self.rng.between(node.synced as u64, node.log.len() as u64) as usize;
        node.log.truncate(kept);
        node.synced = kept;
        for (from, life, order, _) in std::mem::take(&mut node.waiting) {
            let lost = Response::Fetch(order.number, None, FetchFailure::Disconnected);
            self.at(self.now, Event::Response(from, life, lost));
        }
        let back = self.now + self.rng.between(10 * MS, 8 * SECOND);
        self.at(back, Event::Start(id));
    }

    /// The driver's loop, as the crate describes it.
    fn step(&mut self, id: usize, input: Input) {
        let now = at(self.now);
        let Some(quorum) = &mut self.nodes[id].quorum else { return };
        let actions = quorum.step(input, now).expect("a possible input");
        self.carry_out(id, actions);
        self.go_on(id);
    }

    fn go_on(&mut self, id: usize) {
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
            let quorum = node.quorum.as_mut().expect("it runs");
            let actions = quorum.step(Input::Written, now).expect("it was written");
            self.carry_out(id, actions);
        }
        let Some(quorum) = &mut self.nodes[id].quorum else { return };
        let fetch = quorum.fetch_due(now);
        let due = quorum.next_deadline();
        if let Some(order) = fetch {
            let to = usize::from(order.to.port);
            self.send(id, to, Request::Fetch(order));
        }
        self.tick_at(id, due.0);
        self.answer_fetches(id);
        let late = self.nodes[id].waiting.iter().map(|(.., until)| *until).min();
        self.tick_at(id, late.unwrap_or(u64::MAX));
    }

    fn tick_at(&mut self, id: usize, time: u64) {
        let (time, node) = (time.max(self.now + 1), &mut self.nodes[id]);
        if time < node.tick_at {
            node.tick_at = time;
            let life = node.life;
            self.at(time, Event::Tick(id, life));
        }
    }

    fn carry_out(&mut self, id: usize, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::PersistQuorumState(state) => self.nodes[id].state = state,
                Action::Flush { .. } => self.flush(id),
                Action::HighWatermark(end) => self.check_committed(id, end),
                Action::BecameLeader { epoch } => {
                    let leader = *self.leaders.entry(epoch).or_insert(id);
                    assert_eq!(leader, id, "two leaders of epoch {epoch}");
                }
                Action::Ask(order) => {
                    let to = usize::from(order.address.port);
                    self.send(id, to, Request::Ask(order));
                }
                _ => {}
            }
        }
    }

    fn flush(&mut self, id: usize) {
        let (time, node) = (self.now + self.rng.below(5 * MS), &mut self.nodes[id]);
        if !std::mem::replace(&mut node.flushing, true) {
            let (life, end) = (node.life, Offset(node.log.len() as i64));
            self.at(time, Event::Flushed(id, life, end));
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

    fn is_cut(&mut self, from: usize, to: usize) -> bool {
        self.cut.contains(&(from, to)) || (self.loss > 0 && self.rng.chance(1, self.loss))
    }

    fn send(&mut self, from: usize, to: usize, request: Request) {
        if self.is_cut(from, to) {
            return self.fail(from, to, &request, FetchFailure::Other, 2 * SECOND);
        }
        let time = self.now + self.rng.below(self.latency) + 1;
        self.at(time, Event::Request(from, to, request));
    }

    fn fail(&mut self, from: usize, to: usize, request: &Request, why: FetchFailure, after: u64) {
        let life = self.nodes[from].life;
        let response = match request {
            Request::Fetch(order) => Response::Fetch(order.number, None, why),
            Request::Ask(order) => {
                let from = BrokerId(to as i32);
                Response::Ask(Answer { number: order.number, from, said: None })
            }
        };
        self.at(self.now + after, Event::Response(from, life, response));
    }

    fn respond(&mut self, from: usize, to: usize, life: u64, response: Response) {
        let time = self.now + self.rng.below(self.latency) + 1;
        if !self.is_cut(from, to) {
            return self.at(time, Event::Response(to, life, response));
        }
        let lost = match response {
            Response::Fetch(number, ..) => Response::Fetch(number, None, FetchFailure::Other),
            Response::Ask(answer) => Response::Ask(Answer { said: None, ..answer }),
        };
        self.at(self.now + 2 * SECOND, Event::Response(to, life, lost));
    }

    fn request(&mut self, from: usize, to: usize, request: Request) {
        let life = self.nodes[from].life;
        if self.nodes[to].quorum.is_none() {
            return self.fail(from, to, &request, FetchFailure::Disconnected, 1);
        }
        match request {
            Request::Fetch(order) => {
                let until = self.now + 500 * MS;
                self.nodes[to].waiting.push((from, life, order, until));
                self.tick_at(to, until);
                self.answer_fetches(to);
            }
            Request::Ask(order) => {
                let said = self.asked(to, from, &order);
                let answer = Answer { number: order.number, from: BrokerId(to as i32), said };
                self.respond(to, from, life, Response::Ask(answer));
            }
        }
    }

    /// What another node's request makes of a node, and its answer.
    fn asked(&mut self, id: usize, from: usize, order: &Order) -> Option<Said> {
        let from = BrokerId(from as i32);
        let input = match &order.ask {
            Ask::Vote(request) => Input::Vote(*request),
            Ask::Begin(epoch, endpoints) => Input::Claim(Claim {
                leader: from,
                epoch: *epoch,
                address: endpoints.first().map(Address::from),
                meant: Some(order.to),
            }),
            Ask::End(epoch, successors) => Input::EndOfEpoch(EndOfEpoch {
                leader: from,
                epoch: *epoch,
                successors: successors.iter().map(|key| key.id).collect(),
            }),
            Ask::Update(..) | Ask::Add(_) | Ask::Remove(_) => return None,
        };
        let actions = self.nodes[id].quorum.as_mut()?.step(input, at(self.now)).expect("an input");
        let answer = actions.iter().find_map(|action| match action {
            Action::Vote(answer) => Some((answer.leader, answer.epoch, answer.granted)),
            _ => None,
        });
        self.carry_out(id, actions);
        self.go_on(id);
        let (leader, epoch) = self.nodes[id].quorum.as_ref()?.leader();
        let (leader, epoch, granted) = answer.unwrap_or((leader, epoch, false));
        Some(Said { leader, address: leader.map(address), epoch, granted })
    }

    fn answer_fetches(&mut self, id: usize) {
        for (from, life, order, until) in std::mem::take(&mut self.nodes[id].waiting) {
            match self.read(id, from, &order, self.now >= until) {
                Some(found) => {
                    let response = Response::Fetch(order.number, Some(found), FetchFailure::Other);
                    self.respond(id, from, life, response);
                }
                None => self.nodes[id].waiting.push((from, life, order, until)),
            }
        }
    }

    /// The leader's side of a fetch, as the broker does it; nothing while there is no news.
    fn read(
        &mut self,
        id: usize,
        from: usize,
        order: &FetchOrder,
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
            place: FetchPlace::Here,
        };
        if let Err(refusal) = quorum.check_leader(order.epoch) {
            fetched.error = refusal.into();
            return Some((fetched, Vec::new()));
        }
        let log = &self.nodes[id].log;
        let end = Offset(log.len() as i64);
        // An epoch before the first one of the log ends where the log starts.
        let before_all = (order.last_epoch, Offset::ZERO);
        let known = log.iter().filter(|record| record.epoch <= order.last_epoch);
        let end_of_epoch = known.map(|record| record.epoch).max().map_or(before_all, |epoch| {
            let until = log.iter().position(|record| record.epoch > epoch);
            (epoch, until.map_or(end, |until| Offset(until as i64)))
        });
        let facts =
            LogFacts { log_start: Offset::ZERO, earliest: None, latest: None, end_of_epoch };
        fetched.place = FetchPlace::of(order.offset, order.last_epoch, &facts);
        if fetched.place != FetchPlace::Here {
            return Some((fetched, Vec::new()));
        }
        let records: Vec<_> = log[order.offset.0 as usize..].iter().take(3).cloned().collect();
        let quorum = self.nodes[id].quorum.as_mut()?;
        let actions = quorum.observe(key(from), order.offset, now);
        self.carry_out(id, actions);
        let committed = self.nodes[id].quorum.as_ref()?.high_watermark().unwrap_or(Offset::NONE);
        fetched.high_watermark = committed;
        let is_news = !records.is_empty() || committed > order.high_watermark;
        (is_news || is_late).then_some((fetched, records))
    }

    fn response(&mut self, id: usize, response: Response) {
        let now = at(self.now);
        let Some(quorum) = &mut self.nodes[id].quorum else { return };
        match response {
            Response::Ask(answer) => return self.step(id, Input::Answered(answer)),
            Response::Fetch(number, None, why) => quorum.fetch_failed(number, why, now),
            Response::Fetch(number, Some((fetched, records)), _) => {
                let (actions, follow) = quorum.fetched(number, &fetched, now);
                self.carry_out(id, actions);
                self.follow(id, follow, records, fetched.high_watermark);
            }
        }
        self.go_on(id);
    }

    fn follow(&mut self, id: usize, follow: Follow, records: Vec<Record>, committed: Offset) {
        let now = at(self.now);
        let node = &mut self.nodes[id];
        let quorum = node.quorum.as_mut().expect("it runs");
        match follow {
            Follow::Ignore => {}
            Follow::Load(_) => unreachable!("there are no snapshots"),
            Follow::Append => {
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
                self.carry_out(id, actions);
            }
            Follow::Truncate(epoch, end) => {
                let ours = node.log.iter().position(|record| record.epoch > epoch);
                let end = ours.map_or(end, |ours| end.min(Offset(ours as i64)));
                let end = end.min(Offset(node.log.len() as i64));
                let committed = quorum.high_watermark().unwrap_or(Offset::ZERO);
                assert!(end >= committed, "node {id} cuts {committed} committed records to {end}");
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
        let quorum = node.quorum.as_mut().expect("it runs");
        let epoch = quorum.active_epoch().expect("it leads");
        self.appended += 1;
        node.log.push(Record { epoch, voters: None, number: self.appended });
        self.step(id, Input::Append(Append { records: 1, bytes: 1 }));
    }

    fn change_voters(&mut self) {
        let Some(id) = self.leader() else { return };
        let other = self.rng.below(NODES as u64) as usize;
        let quorum = self.nodes[id].quorum.as_mut().expect("it runs");
        let change = match quorum.voters().voters().get(BrokerId(other as i32)) {
            Some(voter) => VoterChange::Remove(voter.key),
            None if quorum.is_caught_up(key(other), at(self.now)) => VoterChange::Add(voter(other)),
            None => return,
        };
        let _refused = quorum.change_voters(change);
        self.go_on(id);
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
                Event::Response(id, life, response) if self.nodes[id].life == life => {
                    self.response(id, response);
                }
                Event::Flushed(id, life, end) if self.nodes[id].life == life => {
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
                Event::Tick(id, life)
                    if self.nodes[id].life == life && self.nodes[id].tick_at == time =>
                {
                    self.nodes[id].tick_at = u64::MAX;
                    self.step(id, Input::Tick);
                }
                Event::Append => self.append(),
                Event::Crash(id) => self.crash(id),
                Event::Start(id) => self.start(id),
                Event::Cut(id) => {
                    for other in (0..NODES).filter(|other| *other != id) {
                        if self.rng.chance(2, 3) {
                            self.cut.insert((id, other));
                        }
                        if self.rng.chance(2, 3) {
                            self.cut.insert((other, id));
                        }
                    }
                }
                Event::Heal => self.cut.clear(),
                Event::ChangeVoters => self.change_voters(),
                _ => {}
            }
        }
        self.now = until;
    }
}

fn play(seed: u64) {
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
            2 => Event::Cut(id),
            3 => Event::Heal,
            _ => Event::ChangeVoters,
        };
        cluster.at(time, event);
    }
    cluster.run(end);
    // Everything works again: in a while somebody leads, and what is written is on all voters.
    cluster.cut.clear();
    cluster.loss = 0;
    cluster.run(end + 20 * SECOND);
    let before = cluster.committed.len();
    cluster.append();
    cluster.run(end + 25 * SECOND);
    assert!(cluster.committed.len() > before, "nothing is committed any more");
    let leader = cluster.leader().expect("somebody leads");
    let voters = cluster.nodes[leader].quorum.as_ref().unwrap().voters().voters().clone();
    for voter in voters.iter() {
        let log = &cluster.nodes[voter.key.id.0 as usize].log;
        assert_eq!(*log, cluster.nodes[leader].log, "node {}", voter.key.id);
    }
}

#[test]
fn one_leader_an_epoch_and_what_is_committed_stays() {
    let only = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok());
    for seed in only.map_or(0..60, |seed| seed..seed + 1) {
        let played = std::panic::catch_unwind(|| play(seed));
        assert!(played.is_ok(), "SEED={seed} plays it again");
    }
}

/// A node counts defeats to decide when to stop waiting for pre-votes that Kafka 3.9 never grants.
#[test]
fn a_stale_rejection_or_a_timeout_counts_as_a_defeat() {
    for is_rejected in [true, false] {
        let mut cluster = Cluster::new(0);
        cluster.initial = VoterSet::new((0..2).map(voter));
        cluster.start(0);
        let quorum = cluster.nodes[0].quorum.as_mut().unwrap();
        let actions = quorum.step(Input::Tick, at(5 * SECOND)).unwrap();
        let number = actions.iter().find_map(|action| match action {
            Action::Ask(order) => Some(order.number),
            _ => None,
        });
        // The other voter still takes the candidate for the leader.
        let said =
            Said { leader: Some(key(0).id), address: None, epoch: LeaderEpoch(0), granted: false };
        let rejection = Answer { number: number.unwrap(), from: key(1).id, said: Some(said) };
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
                Action::Ask(order) => Some(order.number),
                _ => None,
            });
            for (number, (from, granted)) in numbers.zip([(1, false), (2, true)]) {
                let said =
                    Some(Said { leader: None, address: None, epoch: LeaderEpoch(epoch), granted });
                quorum
                    .step(Input::Answered(Answer { number, from: key(from).id, said }), now)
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
            place: FetchPlace::Here,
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
