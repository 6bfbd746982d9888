//! A simulated cluster. Each seed draws its own topology (`shape`), workload (`clients`) and subset of
//! faults (`schedule`), which is known as swarm testing.
//!
//! Invariants are checked after every step (`checks`, `quorum`), availability while faults last (`health`),
//! and recovery and durability after the last fault (`audit`). A record may be lost only if a fault destroyed
//! its last copy, or after an unclean election that its topic allows.

mod audit;
mod checks;
mod clients;
mod faults;
mod guests;
mod health;
mod lifecycle;
mod machine;
mod network;
mod peers;
mod quorum;
mod schedule;
mod shape;
mod storage;
mod transport;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use ottla_protocol::ids::BrokerId;
use ottla_raft::VoterSet;
use ottla_testkit::Rng;

use self::checks::Checks;
use self::clients::Workload;
use self::faults::{Faults, FollowUp};
use self::guests::Guests;
use self::health::Health;
use self::lifecycle::Task;
use self::machine::{Machine, Machines};
use self::network::{ConnectionId, Cut, Direction, Network};
use self::quorum::Quorum;
use self::schedule::Fault;
pub use self::schedule::FaultKind;
use self::shape::Shape;
use self::storage::Storage;
use crate::Failure;
use crate::model::{Counts, Model};
use crate::trace::Trace;
use crate::violation::{Counterexample, Violation, ViolationKind};

const SECOND: u64 = 1_000_000;
/// Wall clock at virtual time zero, in milliseconds.
const EPOCH_MS: i64 = 1_700_000_000_000;
/// The number of a node and its machine.
type NodeId = usize;
/// The interval of the availability and recovery checks.
const CHECK_INTERVAL: u64 = SECOND / 5;
/// How soon blocked work is tried again.
const RETRY: u64 = SECOND / 10;
/// More steps than this within one check interval are a livelock.
const STEPS_MAX: u32 = 200_000;

/// A defect put in on purpose, outside of the brokers: the checks must see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Mutation {
    /// No defect.
    #[default]
    None,
    /// Syncs of files that match (`*` stands for any text) do nothing.
    IgnoreSyncs(&'static str),
    /// One of the clients that this simulation has from that of one broker.
    Clients(crate::Mutation),
    /// Producers take what one broker has for acknowledged by all.
    OneIsEnough,
    /// Producers send a batch again as another producer.
    NewProducerOnRetry,
    /// Producers send the records of a batch in another order than they were given.
    ReverseBatches,
    /// Topics allow the election of any replica.
    AllowUnclean,
    /// The links of one machine stay cut.
    CutForGood,
    /// A leader's epoch is read as that of another leader.
    ConfusedEpochs,
    /// A high watermark is read as lower than it is.
    HighWatermarkGoesBack,
    /// What is read at an offset is taken for what was read before it.
    RepeatedEntry,
    /// The last batch of one replica is overlooked.
    ShortReplica,
    /// A metadata leader's epoch is read as that of another leader.
    ConfusedTerms,
    /// The metadata that a node calls committed is read as less than it is.
    ForgottenCommit,
    /// Most controllers stay cut off.
    NoQuorum,
    /// A vote is taken for one of another epoch.
    ConfusedVotes,
}

/// How a seed is played.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// A defect put in on purpose.
    pub mutation: Mutation,
    /// Print every event.
    pub trace: bool,
    /// Keep the last events for [`Failure::events`].
    pub keep: bool,
    /// The cluster is at the levels of Kafka 3.9, and some of its controllers know no question before an
    /// election: they hang up, as that release does.
    pub is_3_9: bool,
}

/// What a run was.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outcome {
    /// Hash of all events in order.
    pub hash: u64,
    /// Records that were acknowledged.
    pub acknowledged: usize,
    /// Machines that ended without a word.
    pub crashes: u32,
    /// Leaders that took over.
    pub elections: usize,
    /// Epochs of the metadata quorum that had a leader.
    pub terms: usize,
    /// Partition leaders that were elected while the ISR and the ELR were empty (KIP-966).
    pub last_known: usize,
    /// Always false: every run is checked to its end.
    pub is_cut_short: bool,
    /// Those that were neither in sync nor the last known leader, which only
    /// `unclean.leader.election.enable` allows.
    pub unclean: usize,
    /// What happened to groups and transactions.
    pub counts: Counts,
}

/// The result of a run and the faults that it exercised.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The outcome, or the first violation.
    pub result: Result<Outcome, Counterexample>,
    /// The number of injected faults of each kind.
    pub faults: BTreeMap<FaultKind, u64>,
    /// How many of the faults a message triggered.
    pub triggered_faults: u64,
    /// A fault destroyed the last copy of a committed record.
    pub has_destroyed_records: bool,
}

/// Plays a seed.
///
/// # Errors
/// What did not hold; a panic of a broker is that, too.
pub fn run(seed: u64, options: &Options) -> Result<Outcome, Box<Failure>> {
    simulate(seed, options).result.map_err(|found| found.failure)
}

/// Runs a seed like [`run`] and also reports the faults and the type of a violation.
#[must_use]
pub fn simulate(seed: u64, options: &Options) -> Report {
    let mut cluster = Cluster::new(seed, options);
    let result = catch_unwind(AssertUnwindSafe(|| cluster.play()));
    let result = result.unwrap_or_else(|panic| Err(Violation::from_panic(&*panic)));
    let failure =
        Failure { seed, at: cluster.now, what: String::new(), events: cluster.trace.take_lines() };
    for process in cluster.machines.all().iter().filter_map(|machine| machine.process.as_ref()) {
        // Pending requests hold references to their broker.
        drop(process.env.take());
    }
    Report {
        result: result.map_err(|violation| violation.report(failure)),
        faults: cluster.faults.injected,
        triggered_faults: cluster.faults.triggered,
        has_destroyed_records: cluster.faults.has_destroyed_records,
    }
}

enum Event {
    Start(NodeId),
    Task {
        id: NodeId,
        life: u64,
        task: Task,
    },
    /// The next packet of a connection arrives, unless something blocks it.
    Deliver(ConnectionId, Direction),
    /// The requests of a connection that the server has not read yet are lost.
    Discard(ConnectionId),
    /// A client's timer.
    Guest(usize),
    /// A client gives up a connection unless it has received this many responses.
    GuestTimeout {
        connection: ConnectionId,
        responses: u64,
    },
    Fault(Fault),
    FollowUp(NodeId, FollowUp),
    Check,
}

struct Cluster<'a> {
    options: &'a Options,
    rng: Rng,
    now: u64,
    queue: BTreeMap<(u64, u64), Event>,
    next_event: u64,
    shape: Shape,
    workload: Workload,
    machines: Machines,
    /// The bootstrap snapshot of a controller that joins an existing quorum.
    joining_snapshot: Vec<u8>,
    network: Network,
    guests: Guests,
    faults: Faults,
    model: Model,
    checks: Checks,
    quorum: Quorum,
    health: Health,
    trace: Trace,
    crashes: u32,
    is_done: bool,
    /// Longest a job usually waits.
    job_delay_max: u64,
}

impl<'a> Cluster<'a> {
    fn new(seed: u64, options: &'a Options) -> Self {
        let mut rng = Rng::new(seed ^ 0x636c_7573_7465_7273);
        let shape = Shape::new(options.is_3_9, &mut rng);
        let workload = Workload::new(shape, &mut rng);
        let machine =
            |id| Machine::new(id, Storage::new(id, shape, options.mutation, &mut rng), shape);
        let mut machines = Machines::new((1..=shape.nodes()).map(machine).collect());
        let voters = shape.voters(|id| machines[id].storage.metadata_directory_id());
        let level = workload.transactions.as_ref().map_or(2, |transactions| transactions.level);
        let founding_snapshot = shape.bootstrap(&voters, level);
        let joining_snapshot = shape.bootstrap(&VoterSet::default(), level);
        for id in 1..=shape.nodes() {
            let is_founder = voters.get(BrokerId(id as i32)).is_some();
            machines[id].storage.format(if is_founder {
                &founding_snapshot
            } else {
                &joining_snapshot
            });
        }
        let mut network = Network::new(&mut rng);
        if options.is_3_9 {
            network.old_voters.extend(shape.controllers().filter(|_| rng.chance(1, 2)));
        }
        let mut model = Model::default();
        model.nodes.several = true;
        model.generations.come_again = true;
        Self {
            options,
            now: 0,
            queue: BTreeMap::new(),
            next_event: 0,
            shape,
            workload,
            machines,
            joining_snapshot,
            network,
            guests: Guests::default(),
            faults: Faults::default(),
            model,
            checks: Checks::new(options.mutation),
            quorum: Quorum::new(shape, options.mutation),
            health: Health::new(shape),
            trace: Trace::new(options.trace, options.keep),
            crashes: 0,
            is_done: false,
            job_delay_max: *rng.pick(&[10, 1_000, 20_000]),
            rng,
        }
    }

    fn play(&mut self) -> Result<Outcome, Violation> {
        let Network { latency_max, flakiness, .. } = self.network;
        self.trace.note(0, format_args!("{:?}, {:?}", self.shape, self.workload));
        self.trace.note(0, format_args!("latency up to {latency_max} us, flakiness {flakiness:?}"));
        for id in 1..=self.shape.nodes() {
            self.at(id as u64 * 1000, Event::Start(id));
        }
        self.create_topics();
        self.schedule_faults();
        self.at(CHECK_INTERVAL, Event::Check);
        let mut steps = 0;
        while !self.is_done
            && let Some(((at, _), event)) = self.queue.pop_first()
        {
            steps = if matches!(event, Event::Check) { 0 } else { steps + 1 };
            if steps > STEPS_MAX {
                return Err(ViolationKind::Livelock
                    .with(format!("{STEPS_MAX} steps in {CHECK_INTERVAL} us")));
            }
            self.now = at;
            self.step(event)?;
            if let Some(violation) = self.model.violation() {
                return Err(violation.clone());
            }
        }
        Ok(Outcome {
            hash: self.trace.hash(),
            acknowledged: self.model.ledger.acknowledged(),
            crashes: self.crashes,
            elections: self.checks.elections(),
            terms: self.quorum.elections(),
            last_known: self.checks.recoveries,
            is_cut_short: false,
            unclean: self.checks.unclean_elections,
            counts: self.model.counts,
        })
    }

    fn at(&mut self, at: u64, event: Event) {
        self.next_event += 1;
        self.queue.insert((at.max(self.now), self.next_event), event);
    }

    fn step(&mut self, event: Event) -> Result<(), Violation> {
        match event {
            Event::Start(id) => self.start(id),
            Event::Task { id, life, task } if self.machines[id].life == life => {
                self.run_task(id, task)
            }
            Event::Task { .. } => {}
            Event::Deliver(connection, direction) => self.deliver(connection, direction),
            Event::Discard(connection) => self.discard(connection),
            Event::Guest(guest) => self.guest_acts(guest),
            Event::GuestTimeout { connection, responses } => {
                self.time_out_guest(connection, responses)
            }
            Event::Fault(fault) => self.begin_fault(fault),
            Event::FollowUp(id, follow_up) => self.follow_up(id, follow_up),
            Event::Check => return self.check(),
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), Violation> {
        self.at(self.now + CHECK_INTERVAL, Event::Check);
        self.update_health();
        self.start_workload();
        if self.model.stopping {
            self.is_done = self.check_recovery()?;
        } else if self.now >= self.faults.until {
            self.stop();
        } else {
            self.check_progress()?;
        }
        Ok(())
    }

    fn stop(&mut self) {
        self.trace.note(self.now, format_args!("the faults are over, clients stop"));
        self.model.stopping = true;
        self.guests.hurry(self.now + 4 * SECOND);
        self.network.flakiness = None;
        let victims = match self.options.mutation {
            Mutation::CutForGood => vec![self.shape.brokers],
            Mutation::NoQuorum => self.shape.controllers().skip(1).collect(),
            _ => Vec::new(),
        };
        let isolate = |id| Cut::complete(vec![id], self.shape.nodes(), u64::MAX);
        self.network.cuts = victims.into_iter().map(isolate).collect();
    }
}
