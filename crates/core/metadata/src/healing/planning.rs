//! Plans the reassignments that move replicas off dead brokers or onto new brokers. Planning uses
//! an immutable metadata image, so it can run without the quorum's lock.
//!
//! The metadata may change during planning. `Step::start` therefore checks each planned
//! reassignment against the current image.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use crate::planner::{BrokerState, Goal, Plan};

use super::reports::Reports;
use crate::image::Image;

/// A task that computes a reassignment plan, which takes seconds on a large cluster. The controller
/// polls periodically for the finished plan.
#[must_use = "self-healing makes no progress unless the task runs"]
pub struct PlanningTask {
    image: Image,
    reports: Reports,
    goal: Goal,
    default_min_isr: i32,
    result: Arc<OnceLock<Planned>>,
}

/// The controller's handle to a [`PlanningTask`]. Dropping the handle cancels the task if it has
/// not started.
#[derive(Debug)]
pub(super) struct Planning {
    pub(super) goal: Goal,
    /// Whether any automatic reassignments were in progress when the controller began to compute
    /// this plan.
    pub(super) was_moving: bool,
    /// Whether an automatic reassignment has ended since the controller began to compute this plan.
    /// If so, the plan may be out of date.
    pub(super) has_move_ended: bool,
    result: Arc<OnceLock<Planned>>,
}

#[derive(Debug)]
pub(super) struct Planned {
    pub(super) plan: Plan,
    /// The newly added brokers that now hold their share of the cluster's replicas, and need no
    /// more. It is empty unless the plan's goal is [`Goal::Fill`].
    pub(super) filled: BTreeSet<i32>,
    pub(super) partitions: usize,
}

impl PlanningTask {
    /// Computes the reassignment plan. Does nothing if the controller no longer needs the plan, for
    /// example because a dead broker has returned.
    pub fn run(self) {
        if Arc::strong_count(&self.result) == 1 {
            return;
        }
        let is_fill = matches!(self.goal, Goal::Fill { .. });
        let layout = self.reports.layout(&self.image, self.default_min_isr, is_fill);
        let plan = crate::planner::plan(&layout, &self.goal);
        let mut filled = BTreeSet::new();
        if let Goal::Fill { brokers, .. } = &self.goal
            && plan.changes.is_empty()
            && layout.partitions.iter().all(|one| !one.is_reassigning)
        {
            // The planner assigns no replicas to a broker that did not report its disk space, such
            // as an Apache Kafka broker. Keep treating such a broker as new, so that it receives
            // replicas once it does report, for example after it is migrated to Ottla.
            filled.extend(brokers.iter().filter(|id| layout.state(**id) == BrokerState::Available));
        }
        self.result.get_or_init(|| Planned { plan, filled, partitions: layout.partitions.len() });
    }
}

impl std::fmt::Debug for PlanningTask {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "plan {:?}", self.goal)
    }
}

impl Planning {
    pub(super) fn begin(
        goal: &Goal,
        step: &super::Step<'_>,
        reports: Reports,
    ) -> (Self, PlanningTask) {
        let result = Arc::default();
        let task = PlanningTask {
            image: step.image.clone(),
            reports,
            goal: goal.clone(),
            default_min_isr: step.config.min_insync_replicas,
            result: Arc::clone(&result),
        };
        let was_moving = step.moves() > 0;
        (Self { goal: goal.clone(), was_moving, has_move_ended: false, result }, task)
    }

    /// Whether the planning task has finished, or was dropped without running.
    pub(super) fn has_ended(&self) -> bool {
        Arc::strong_count(&self.result) == 1
    }

    /// Returns the computed plan; `None` if the planning task was dropped without running.
    pub(super) fn finish(self) -> Option<Planned> {
        Arc::into_inner(self.result)?.into_inner()
    }
}
