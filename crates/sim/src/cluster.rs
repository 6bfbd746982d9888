//! The cluster simulation. Each seed draws its own topology, workload and subset of faults, which is known as
//! swarm testing.
//!
//! Invariants are checked after every step, availability while faults last, and recovery and durability after
//! the last fault. A record may be lost only if a fault destroyed its last copy, or after an unclean election
//! that its topic allows.

use std::collections::BTreeMap;

use crate::driver::Simulation;
pub use crate::faults::schedule::FaultKind;
use crate::model::Counts;
pub use crate::mutation::ClusterMutation as Mutation;
use crate::profile::Profile;
use crate::trace::Trace;
use crate::violation::{Counterexample, Failure};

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
    let profile = Profile::Cluster { is_3_9: options.is_3_9 };
    let trace = Trace::new(options.trace, options.keep);
    let mut simulation = Simulation::new(seed, profile, options.mutation, trace);
    let result = simulation.run().map(|()| Outcome {
        hash: simulation.trace.hash(),
        acknowledged: simulation.model.ledger.acknowledged(),
        crashes: simulation.crashes,
        elections: simulation.invariants.elections(),
        terms: simulation.quorum.elections(),
        last_known: simulation.invariants.recoveries,
        is_cut_short: false,
        unclean: simulation.invariants.unclean_elections,
        counts: simulation.model.counts,
    });
    Report {
        result,
        faults: simulation.faults.injected,
        triggered_faults: simulation.faults.triggered,
        has_destroyed_records: simulation.faults.has_destroyed_records,
    }
}
