//! The single-node simulation: the smallest topology, with its own workload and fault profile.

use crate::driver::Simulation;
use crate::model::Counts;
use crate::mutation::{ClusterMutation, Mutation};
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
}

/// What a run was.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// Hash of all events in order.
    pub hash: u64,
    /// Number of events.
    pub events: u64,
    /// How much happened.
    pub counts: Counts,
}

/// Plays a seed.
///
/// # Errors
/// What did not hold; a panic of the broker is that, too.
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
