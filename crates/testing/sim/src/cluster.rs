//! The cluster simulation. Each seed selects its own topology, workload and subset of fault kinds (swarm
//! testing).
//!
//! Invariants are checked after every job and request, and availability while faults last. Recovery and
//! durability are checked after the last fault. A record may be lost only if a fault destroyed its last copy,
//! or after an unclean election that its topic allows.

use std::collections::BTreeMap;

pub use crate::checkers::deadlines::Operation;
use crate::driver::Simulation;
pub use crate::faults::log_damage::FIRST_DAMAGE_SEED;
pub use crate::faults::schedule::FaultKind;
pub use crate::load::FIRST_BUSY_SEED;
use crate::model::{Counts, Coverage, TieredCounts};
pub use crate::mutation::ClusterMutation as Mutation;
use crate::profile::Profile;
use crate::tiering::Tiering;
use crate::topology::Topology;
use crate::trace::Trace;
use crate::violation::{Counterexample, Failure};

/// The options of a run.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// A deliberate defect that the checkers must detect.
    pub mutation: Mutation,
    /// Print every event.
    pub trace: bool,
    /// Keep the last events for [`Failure::events`].
    pub keep: bool,
    /// Use the feature levels of Kafka 3.9. Some controllers then also close the connection when they receive
    /// a pre-vote (KIP-996), as Kafka 3.9 does.
    pub is_3_9: bool,
    /// Give the data topics tiered storage in a simulated object store. Overrides [`Options::is_3_9`].
    pub is_tiered: bool,
}

/// The statistics of a run without a violation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outcome {
    /// The hash of all events, in order.
    pub hash: u64,
    /// The number of acknowledged non-transactional records.
    pub acknowledged: usize,
    /// The number of processes that ended without a graceful shutdown.
    pub crashes: u32,
    /// The number of partition leader elections, including re-elections of the same leader.
    pub elections: usize,
    /// The number of metadata quorum epochs that had a leader.
    pub terms: usize,
    /// The number of partition leaders elected while the ISR and the ELR were empty (KIP-966).
    pub last_known: usize,
    /// Whether the run ended before its final checks, because a fault destroyed remote log metadata.
    pub is_cut_short: bool,
    /// The number of unclean elections in the topic that sets `unclean.leader.election.enable`.
    pub unclean: usize,
    /// The counters of groups and transactions.
    pub counts: Counts,
}

/// The result of a run and the faults that it exercised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The outcome, or the first violation.
    pub result: Result<Outcome, Counterexample>,
    /// The number of injected faults of each kind.
    pub faults: BTreeMap<FaultKind, u64>,
    /// The number of faults that were started by a request or response between nodes.
    pub triggered_faults: u64,
    /// Whether a fault destroyed the last copy of a committed record.
    pub has_destroyed_records: bool,
    /// The number of files of partitions that were damaged.
    pub damaged_files: u64,
    /// The number of partitions that self-healing began to reassign, in runs without other reassignments.
    pub healing_moves: u64,
    /// The number of frozen or isolated brokers that had to be fenced early, and were.
    pub fast_failovers: u64,
    /// The coverage counters of tiered storage.
    pub tiered: TieredCounts,
    /// The rare states that the run reached.
    pub coverage: Coverage,
    /// The number of operations of each kind that ended under load.
    pub operations: BTreeMap<Operation, u64>,
}

/// Whether the seed begins with a fault that fast failover must judge. This does not run the seed.
#[must_use]
pub fn tests_fast_failover(seed: u64) -> bool {
    Topology::of_seed(seed, Profile::Cluster { is_3_9: false }).0.tests_fast_failover
}

/// Whether the seed freezes a leader's metadata during an ISR expansion. This does not run the seed.
#[must_use]
pub fn tests_frozen_leader(seed: u64) -> bool {
    Topology::of_seed(seed, Profile::Cluster { is_3_9: false }).0.tests_frozen_leader
}

/// Whether the seed begins with a node whose connections are rejected. This does not run the seed.
#[must_use]
pub fn has_rejected_node(seed: u64) -> bool {
    Topology::of_seed(seed, Profile::Cluster { is_3_9: false }).0.has_rejected_node
}

/// Runs a seed.
///
/// # Errors
/// The first violation. A panic of a broker counts as one.
pub fn run(seed: u64, options: &Options) -> Result<Outcome, Box<Failure>> {
    simulate(seed, options).result.map_err(|found| found.failure)
}

/// Runs a seed like [`run`] and also reports the faults and the type of a violation.
#[must_use]
pub fn simulate(seed: u64, options: &Options) -> Report {
    let profile = if options.is_tiered {
        Profile::Tiered(Tiering::of_seed(seed))
    } else {
        Profile::Cluster { is_3_9: options.is_3_9 }
    };
    let trace = Trace::new(options.trace, options.keep);
    let mut simulation = Simulation::new(seed, profile, options.mutation, trace);
    let result = simulation.run().map(|()| Outcome {
        hash: simulation.trace.hash(),
        acknowledged: simulation.model.ledger.acknowledged(),
        crashes: simulation.crashes,
        elections: simulation.invariants.elections(),
        terms: simulation.quorum.elections(),
        last_known: simulation.invariants.recoveries,
        is_cut_short: simulation.has_lost_remote_metadata(),
        unclean: simulation.invariants.unclean_elections,
        counts: simulation.model.counts,
    });
    let lost_metadata = u64::from(simulation.has_lost_remote_metadata());
    Report {
        result,
        operations: simulation.deadlines.finished,
        coverage: simulation.model.coverage,
        tiered: TieredCounts { lost_metadata, ..simulation.model.archive.counts },
        faults: simulation.faults.injected,
        triggered_faults: simulation.faults.triggered,
        has_destroyed_records: simulation.faults.has_destroyed_records,
        damaged_files: simulation.faults.log_damage.len() as u64,
        healing_moves: simulation.faults.healing_moves,
        fast_failovers: simulation.failover.confirmed,
    }
}
