//! The event loop that runs every simulation, with its machines, network and clients.

mod clients;
pub(crate) mod env;
mod jobs;
pub(crate) mod lifecycle;
pub(crate) mod machine;
pub(crate) mod network;
pub(crate) mod object_store;
mod peers;
mod slow_disk;
pub(crate) mod startup;
pub(crate) mod storage;
mod threads;
mod transport;
pub(crate) mod wire;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use ottla_protocol::ids::BrokerId;
use ottla_raft::VoterSet;
use ottla_testkit::Rng;

use self::clients::Clients;
use self::lifecycle::Task;
use self::machine::{Machine, Machines};
use self::network::{ConnectionId, Direction, Network, NetworkPartition};
use self::object_store::{Arrival, Bucket};
use self::storage::Storage;
use self::threads::Threads;
use crate::checkers::availability::AvailabilityChecker;
use crate::checkers::deadlines::DeadlineChecker;
use crate::checkers::expiry::RecordAges;
use crate::checkers::failover::FailoverChecker;
use crate::checkers::invariants::InvariantChecker;
use crate::checkers::lost_deletes::LostDeletes;
use crate::checkers::quorum::QuorumChecker;
use crate::checkers::readded_replicas::Removals;
use crate::checkers::rejected_node::RejectedNodeChecker;
use crate::checkers::restart::RestartChecker;
use crate::checkers::tiered::TieredChecker;
use crate::faults::disaster::Disaster;
use crate::faults::log_damage::DamageStep;
use crate::faults::schedule::Fault;
use crate::faults::tiered::Step;
use crate::faults::{Faults, FollowUp};
use crate::model::Model;
use crate::mutation::ClusterMutation;
use crate::profile::Profile;
use crate::time::SECOND;
use crate::topology::{NodeId, Topology};
use crate::trace::Trace;
use crate::violation::{Counterexample, Failure, Violation, ViolationKind};
use crate::workload::Workload;

/// The interval of the availability and recovery checks.
const CHECK_INTERVAL: u64 = SECOND / 5;
/// How soon blocked work is tried again.
const RETRY: u64 = SECOND / 10;
/// A run with more events than this within one `CHECK_INTERVAL` is reported as a livelock.
const STEPS_MAX: u32 = 200_000;

pub(crate) enum Event {
    Start(NodeId),
    Task {
        id: NodeId,
        incarnation: u64,
        task: Task,
    },
    /// The next packet of a connection arrives, unless something blocks it.
    Deliver(ConnectionId, Direction),
    /// Drops the requests on a connection that the server has not read yet.
    Discard(ConnectionId),
    /// The timer of the client with this index fires.
    ClientTimer(usize),
    /// A client closes the connection unless this request has received its response.
    ClientTimeout {
        connection: ConnectionId,
        correlation: i32,
    },
    /// A request takes effect in the object store.
    Store(Arrival),
    Fault(Fault),
    Tiered(Step),
    Damage(DamageStep),
    FollowUp(NodeId, FollowUp),
    Check,
}

/// The state of one run.
pub(crate) struct Simulation {
    seed: u64,
    pub(crate) profile: Profile,
    pub(crate) mutation: ClusterMutation,
    pub(crate) rng: Rng,
    pub(crate) now: u64,
    /// Events by time and then by the order in which they were scheduled.
    queue: BTreeMap<(u64, u64), Event>,
    next_event: u64,
    pub(crate) topology: Topology,
    pub(crate) workload: Workload,
    pub(crate) machines: Machines,
    /// The bootstrap snapshot of a controller that joins an existing quorum.
    pub(crate) joining_snapshot: Vec<u8>,
    pub(crate) network: Network,
    pub(crate) bucket: Bucket,
    pub(crate) clients: Clients,
    pub(crate) faults: Faults,
    pub(crate) disaster: Disaster,
    pub(crate) model: Model,
    pub(crate) invariants: InvariantChecker,
    pub(crate) quorum: QuorumChecker,
    pub(crate) availability: AvailabilityChecker,
    pub(crate) failover: FailoverChecker,
    pub(crate) rejected_node: RejectedNodeChecker,
    pub(crate) tiered: TieredChecker,
    pub(crate) deadlines: DeadlineChecker,
    pub(crate) record_ages: RecordAges,
    pub(crate) lost_deletes: LostDeletes,
    pub(crate) removals: Removals,
    /// Audits a single node after each restart. `None` in a cluster, whose logs are audited once at the end.
    pub(crate) restarts: Option<RestartChecker>,
    pub(crate) trace: Trace,
    pub(crate) crashes: u32,
    is_done: bool,
    /// The longest time that a job waits in its queue without a fault.
    pub(crate) job_delay_max: u64,
    /// The longest time between the wake-up of a connection and its poll.
    wake_delay_max: u64,
    /// Whether a mutation has already corrupted or dropped a response, which it does only once per run.
    has_mutated_response: bool,
    /// The threads of a busy run. They must be dropped after the machines, whose disks refer to them.
    threads: Option<Threads>,
}

impl Simulation {
    pub(crate) fn new(
        seed: u64,
        profile: Profile,
        mutation: ClusterMutation,
        trace: Trace,
    ) -> Self {
        let is_single_node = profile.is_single_node();
        let (topology, mut rng) = Topology::of_seed(seed, profile);
        let workload = Workload::new(profile, topology, &mut rng)
            .with_retries(seed)
            .with_edge_cases(topology.edge_cases, &mut rng);
        let machine = |id| {
            let storage = Storage::new(id, topology, mutation.common(), &mut rng);
            Machine::new(id, storage, topology, topology.config(profile, id))
        };
        let mut machines = Machines::new((1..=topology.nodes()).map(machine).collect());
        let voters = topology.voters(|id| machines[id].storage.metadata_directory_id());
        let level = workload.transactions.as_ref().map_or(2, |transactions| transactions.level);
        let founding_snapshot = topology.bootstrap(&voters, level);
        let joining_snapshot = topology.bootstrap(&VoterSet::default(), level);
        for id in 1..=topology.nodes() {
            let is_founder = voters.get(BrokerId(id as i32)).is_some();
            let storage = &mut machines[id].storage;
            storage.format(if is_founder { &founding_snapshot } else { &joining_snapshot });
            // Make the formatted disk durable, except on a single node: there, the first power loss tests the
            // formatter's own fsyncs.
            if !is_single_node {
                storage.write_back();
            }
        }
        let network = Network::new(profile, topology, &mut rng);
        Self {
            seed,
            profile,
            mutation,
            now: 0,
            queue: BTreeMap::new(),
            next_event: 0,
            topology,
            workload,
            machines,
            joining_snapshot,
            network,
            bucket: Bucket::default(),
            clients: Clients::default(),
            faults: Faults::default(),
            disaster: Disaster::of_seed(seed, profile, topology),
            model: Model::new(profile),
            invariants: InvariantChecker::new(mutation),
            quorum: QuorumChecker::new(topology, mutation),
            availability: AvailabilityChecker::new(topology),
            failover: FailoverChecker::default(),
            rejected_node: RejectedNodeChecker::default(),
            tiered: TieredChecker::default(),
            deadlines: DeadlineChecker::default(),
            record_ages: RecordAges::default(),
            lost_deletes: LostDeletes::default(),
            removals: Removals::default(),
            restarts: is_single_node.then(RestartChecker::new),
            trace,
            crashes: 0,
            is_done: false,
            job_delay_max: *rng.pick(&[10, 1_000, if is_single_node { 50_000 } else { 20_000 }]),
            wake_delay_max: if is_single_node { 100 } else { 0 },
            has_mutated_response: false,
            threads: topology.load.map(|_| Threads::new(rng.fork())),
            rng,
        }
    }

    /// Runs to the end or to the first violation. A panic counts as a violation.
    pub(crate) fn run(&mut self) -> Result<(), Counterexample> {
        let result = catch_unwind(AssertUnwindSafe(|| {
            let result = self.run_events();
            (1..=self.topology.nodes()).for_each(|id| self.finish_jobs(id));
            result
        }));
        let result = result.unwrap_or_else(|panic| Err(Violation::from_panic(&*panic)));
        for process in self.machines.all().iter().filter_map(|machine| machine.process.as_ref()) {
            // Drop the pending effects: their requests hold references that would leak the broker.
            drop(process.env.take());
        }
        result.map_err(|mut violation| {
            if let Some(tiered_fault) = self.faults.tiered_fault {
                violation = violation.context(format_args!("with {tiered_fault:?}"));
            }
            let events = self.trace.take_lines();
            violation.report(Failure { seed: self.seed, at: self.now, what: String::new(), events })
        })
    }

    fn run_events(&mut self) -> Result<(), Violation> {
        let Network { latency_max, flakiness, .. } = self.network;
        self.trace.note(0, format_args!("{:?}, {:?}", self.topology, self.workload));
        self.trace.note(0, format_args!("latency up to {latency_max} us, flakiness {flakiness:?}"));
        for id in 1..=self.topology.nodes() {
            self.at(id as u64 * 1000, Event::Start(id));
        }
        self.add_first_clients();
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
            self.threads.iter().for_each(|threads| threads.set_now(at));
            self.step(event)?;
            self.schedule_suspended_jobs();
            if let Some(violation) = self.model.violation() {
                return Err(violation.clone());
            }
        }
        Ok(())
    }

    pub(crate) fn at(&mut self, at: u64, event: Event) {
        self.next_event += 1;
        self.queue.insert((at.max(self.now), self.next_event), event);
    }

    fn step(&mut self, event: Event) -> Result<(), Violation> {
        match event {
            Event::Start(id) => self.start(id),
            Event::Task { id, incarnation, task }
                if self.machines[id].incarnation == incarnation =>
            {
                self.run_task(id, task)
            }
            Event::Task { .. } => {}
            Event::Deliver(connection, direction) => self.deliver(connection, direction),
            Event::Discard(connection) => self.discard(connection),
            Event::ClientTimer(index) => self.on_client_timer(index),
            Event::ClientTimeout { connection, correlation } => {
                self.time_out_client(connection, correlation)
            }
            Event::Store(arrival) => return self.store_receives(arrival),
            Event::Fault(fault) => self.begin_fault(fault),
            Event::Tiered(step) => return self.advance_tiered_fault(step),
            Event::Damage(step) => self.run_damage_step(step),
            Event::FollowUp(id, follow_up) => self.follow_up(id, follow_up),
            Event::Check => return self.check(),
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), Violation> {
        self.at(self.now + CHECK_INTERVAL, Event::Check);
        self.update_health();
        if self.is_tiering_impaired() {
            self.tiered.impaired_at = Some(self.now);
        }
        self.start_workload();
        self.age_tombstones();
        self.check_lost_deletes();
        self.check_open_transactions()?;
        self.advance_disaster()?;
        if self.profile.is_single_node() {
            self.is_done = self.check_single_node()?;
        } else if self.model.stopping {
            self.is_done = self.check_recovery()?;
        }
        if self.model.stopping {
            return Ok(());
        }
        if self.now >= self.workload.end.unwrap_or(self.faults.until) {
            self.model.is_settling = true;
            self.network.flakiness = None;
            self.bucket.flakiness = None;
            if self.topology.load.is_none() || !self.awaits_operations() {
                self.stop();
                return Ok(());
            }
        }
        self.check_deadlines()?;
        self.check_repair()?;
        self.check_fast_failover()?;
        self.check_correlated()?;
        self.check_rejected_node()?;
        self.check_progress()
    }

    fn stop(&mut self) {
        self.trace.note(self.now, format_args!("the faults are over, clients stop"));
        self.model.stopping = true;
        self.clients.run_at_full_speed(self.now + 4 * SECOND);
        if self.topology.load.is_some() {
            // The time for the recovery begins with the end of the load.
            self.faults.until = self.now;
        }
        let victims = match self.mutation {
            ClusterMutation::CutForGood => vec![self.topology.brokers],
            ClusterMutation::NoQuorum => self.topology.controllers().skip(1).collect(),
            _ => Vec::new(),
        };
        let isolate = |id| NetworkPartition::complete(vec![id], self.topology.nodes(), u64::MAX);
        self.network.partitions = victims.into_iter().map(isolate).collect();
    }
}
