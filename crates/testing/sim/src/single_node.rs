//! The single-node simulation: the smallest topology, with its own workload and fault profile.

use crate::driver::Simulation;
use crate::model::Counts;
use crate::mutation::{ClusterMutation, Mutation};
use crate::profile::Profile;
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
}

/// The statistics of a run without a violation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The hash of all events, in order.
    pub hash: u64,
    /// The number of events.
    pub events: u64,
    /// The activity counters.
    pub counts: Counts,
}

/// Runs a seed.
///
/// # Errors
/// The first violation. A panic of the broker counts as one.
pub fn run(seed: u64, options: &Options) -> Result<Outcome, Box<Failure>> {
    simulate(seed, options).map_err(|found| found.failure)
}

/// Runs a seed like [`run`] and reports the type of a violation.
///
/// # Errors
/// The first violation.
pub fn simulate(seed: u64, options: &Options) -> Result<Outcome, Counterexample> {
    let profile = Profile::SingleNode { is_transactional: !seed.is_multiple_of(2) };
    let mutation = ClusterMutation::Clients(options.mutation);
    let trace = Trace::new(options.trace, options.keep);
    let mut simulation = Simulation::new(seed, profile, mutation, trace);
    simulation.run()?;
    let Simulation { trace, model, .. } = simulation;
    Ok(Outcome { hash: trace.hash(), events: trace.events(), counts: model.counts })
}
