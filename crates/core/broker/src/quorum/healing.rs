//! Runs the active controller's self-healing steps, and logs what they do.

use ottla_metadata::{ControllerResponse, ControllerResult, PlanningMode};
use ottla_protocol::ids::Now;
use ottla_runtime::wait::Promise;

use super::{MetadataQuorum, QuorumJob};

impl MetadataQuorum {
    /// Runs a self-healing step if one is due and the controller accepts commands.
    pub(super) fn maybe_heal(&self, now: Now) {
        let mut state = self.state.lock();
        let is_writable = !state.needs_activation && now.monotonic >= state.backoff_until;
        if !is_writable || state.raft.active_epoch().is_none() {
            return;
        }
        let Some(mut step) = state.controller.step_healing(now, PlanningMode::Deferred) else {
            return;
        };
        if step.records.is_empty() {
            drop(state);
        } else {
            let outcome = ControllerResult {
                records: step.records,
                atomic: true,
                response: ControllerResponse::Done,
            };
            if !self.append_outcome(state, outcome, &Promise::new(), now) {
                step.events.clear();
            }
        }
        if let Some(task) = step.planning {
            self.runtime.submit(QuorumJob::PlanHealing(Box::new(task)));
        }
        for event in step.events {
            tracing::info!("{event}");
        }
        if let Some(warning) = step.warning {
            tracing::warn!("{warning}");
        }
    }
}
