//! Ends a run: cancels its moves and restores the throttles, or says what remains.

use std::collections::BTreeSet;

use ottla_metadata::planner::Change;

use super::Run;
use crate::failure::Outcome;
use crate::shared::messages::{list, warn};
use crate::shared::reassign::job::name;
use crate::shared::reassign::journal::Mode;
use crate::shared::reassign::survey::Status;

impl Run<'_> {
    /// Cancels this run's moves, restores the throttles and says so. The throttles stay while a move does.
    pub(super) async fn clean_up(&mut self, has_failed: bool) -> Outcome {
        let journal = &mut self.throttles.journal;
        if journal.mode == Mode::Lost {
            journal.undo = Default::default();
        }
        if journal.mode == Mode::Claiming || journal.undo.is_empty() {
            return journal.release(self.cluster).await;
        }
        journal.save(self.cluster).await?;
        let (cancelled, remaining) = self.cancel_own_moves().await?;
        if !remaining.is_empty() {
            warn(&format!(
                "the reassignment of {} {}continues, and its throttle stays; {}",
                list(remaining.iter().map(name)),
                if self.keeps_moves { "" } else { "could not be cancelled and " },
                self.how_to_restore()
            ));
            return self.throttles.journal.release(self.cluster).await;
        }
        self.throttles.journal.undo.moves.clear();
        self.throttles.remove_entries(self.cluster).await?;
        self.throttles.restore_rates(self.cluster).await?;
        self.throttles.journal.release(self.cluster).await?;
        if has_failed {
            warn(&format!(
                "cancelled {cancelled} reassignment(s) in progress and restored the throttles; \
                 completed moves stay, and the same command resumes"
            ));
        }
        let unrestored = &self.throttles.journal.undo.rates;
        if !unrestored.is_empty() {
            warn(&format!(
                "the throttle rate of broker {} is not restored, because it is down; when it runs \
                 again, {}",
                list(unrestored.keys()),
                self.how_to_restore()
            ));
        }
        Ok(())
    }

    /// Returns the number of cancelled moves, and the moves that continue.
    async fn cancel_own_moves(&mut self) -> Outcome<(usize, Vec<Change>)> {
        let own = self.own_moves_now().await?;
        if own.is_empty() || self.keeps_moves {
            return Ok((0, own));
        }
        let rejected = self.alter(&own.iter().map(|change| (name(change), None)).collect()).await?;
        // A cancellation keeps the order of the target, which may prefer another leader.
        let mut cancelled = BTreeSet::from_iter(own.iter().map(name));
        cancelled.retain(|partition| rejected.iter().all(|(name, _)| name != partition));
        let before = self.changed.iter().filter(|(name, _)| cancelled.contains(name));
        let before = before.map(|(name, from)| (name.clone(), Some(from.clone()))).collect();
        self.alter(&before).await?;
        Ok((cancelled.len(), self.own_moves_now().await?))
    }

    async fn own_moves_now(&mut self) -> Outcome<Vec<Change>> {
        let status = Status::take(self.cluster, Some(&[])).await?;
        Ok(self.own_moves(&status))
    }

    pub(super) fn how_to_restore(&self) -> &'static str {
        match self.throttles.journal.mode {
            Mode::Memory => "restore the throttles with the commands printed above",
            _ => {
                "repeat this command, or run any other reassignment command, to restore the throttles"
            }
        }
    }
}
