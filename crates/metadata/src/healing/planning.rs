//! Computes a self-healing plan from an immutable image, so that the quorum's lock need not be held.
//!
//! The metadata may change meanwhile. `Step::start` therefore checks each change against the current image.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use ottla_planner::{BrokerState, Goal, Plan};

use super::reports::Reports;
use crate::image::Image;

/// The computation of a plan, which takes seconds on a large cluster. A later step picks up the result.
#[must_use = "self-healing makes no progress unless the task runs"]
pub struct PlanningTask {
    image: Image,
    reports: Reports,
    goal: Goal,
    default_min_isr: i32,
    result: Arc<OnceLock<Planned>>,
}

/// The healer's handle of a [`PlanningTask`]. Dropping it cancels a task that has not started.
#[derive(Debug)]
pub(super) struct Planning {
    pub(super) goal: Goal,
    /// Whether self-healing was copying replicas in the task's image.
    pub(super) was_moving: bool,
    /// Whether a replica move has ended since planning began, so that the plan may be stale.
    pub(super) has_move_ended: bool,
    result: Arc<OnceLock<Planned>>,
}

#[derive(Debug)]
pub(super) struct Planned {
    pub(super) plan: Plan,
    /// The brokers of a [`Goal::Fill`] that have their share of the replicas.
    pub(super) filled: BTreeSet<i32>,
    pub(super) partitions: usize,
}

impl PlanningTask {
    /// Computes the plan, unless the controller has resigned or changed its goal.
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
            // A broker that sent no storage report stays new, for example until Ottla replaces Kafka on it.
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

    /// Whether the task has run or was dropped.
    pub(super) fn has_ended(&self) -> bool {
        Arc::strong_count(&self.result) == 1
    }

    /// The result of a task that has ended; `None` if it was dropped.
    pub(super) fn finish(self) -> Option<Planned> {
        Arc::into_inner(self.result)?.into_inner()
    }
}
