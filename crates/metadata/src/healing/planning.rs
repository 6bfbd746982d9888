//! Computes a reassignment plan for self-healing. Planning uses an immutable metadata image, so it
//! can run without the quorum's lock.
//!
//! The metadata may change during planning. `Step::start` therefore checks each planned
//! reassignment against the current image.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use ottla_planner::{BrokerState, Goal, Plan};

use super::reports::Reports;
use crate::image::Image;

/// A task that computes a reassignment plan, which takes seconds on a large cluster. The controller
/// picks up the plan in a later self-healing iteration.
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
    /// Whether self-healing had reassignments in progress when planning began.
    pub(super) was_moving: bool,
    /// Whether one of self-healing's reassignments has ended since planning began. If so, the plan
    /// may be stale.
    pub(super) has_move_ended: bool,
    result: Arc<OnceLock<Planned>>,
}

#[derive(Debug)]
pub(super) struct Planned {
    pub(super) plan: Plan,
    /// The new brokers in a [`Goal::Fill`] that need no more replicas, because they hold their
    /// share.
    pub(super) filled: BTreeSet<i32>,
    pub(super) partitions: usize,
}

impl PlanningTask {
    /// Computes the reassignment plan. Does nothing if the controller no longer needs the plan,
    /// because it has resigned or changed its goal.
    pub fn run(self) {
        if Arc::strong_count(&self.result) == 1 {
            return;
        }
        let is_fill = matches!(self.goal, Goal::Fill { .. });
        let layout = self.reports.layout(&self.image, self.default_min_isr, is_fill);
        let plan = ottla_planner::plan(&layout, &self.goal);
        let mut filled = BTreeSet::new();
        if let Goal::Fill { brokers, .. } = &self.goal
            && plan.changes.is_empty()
            && layout.partitions.iter().all(|one| !one.is_reassigning)
        {
            // A broker that did not report its disk space could not receive replicas, so it still
            // counts as new. For example, a Kafka broker gets its share once it runs Ottla.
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
