//! One attempt at a repair: examines the log, and asks one peer after the other until one has fitting batches.
//!
//! Reads of the log and the fsync run without the partition lock. The log rejects a change if it was rewritten meanwhile.

use std::sync::Arc;

use ottla_protocol::ids::Offset;
use ottla_storage::{DamageKind, DamageSite, Log, Patch, Plan, StorageError};

use super::Outcome;
use super::peer::{Answer, Peer};
use crate::follower_fetch::records;
use crate::partition::{Partition, PartitionError};
use crate::{ReplicaManager, ReplicationJob};

/// A part of an attempt that blocks on the disk.
pub struct RepairStep {
    partition: Arc<Partition>,
    offset: Offset,
    /// `None` before the examination.
    answered: Option<(Box<Inquiry>, Peer, Box<Answer>)>,
}

/// The damage, and what the peers have said about it so far.
struct Inquiry {
    site: DamageSite,
    unasked: Vec<Peer>,
    /// Why each of the others did not help.
    reasons: Vec<String>,
    /// Whether a peer may have other records there than this replica.
    is_contested: bool,
}

/// The result of a step: another request to a peer, or the end of the attempt.
enum Next {
    Ask(Box<Inquiry>),
    End(Outcome),
}

/// Why a step has ended early.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl RepairStep {
    pub(super) const fn first(partition: Arc<Partition>, offset: Offset) -> Self {
        Self { partition, offset, answered: None }
    }

    /// The damaged replica.
    #[must_use]
    pub const fn partition(&self) -> &Arc<Partition> {
        &self.partition
    }
}

impl ReplicaManager {
    /// Runs a step, and then asks the next peer or ends the attempt.
    pub(crate) fn run_repair(&self, step: RepairStep) {
        let RepairStep { partition, offset, answered } = step;
        let next = match answered {
            None => self.examine(&partition, offset),
            Some((inquiry, peer, answer)) => self.compare(&partition, inquiry, peer, *answer),
        };
        let outcome = match next {
            Ok(Next::Ask(mut inquiry)) => match inquiry.unasked.pop() {
                Some(peer) => return self.continue_with(peer, partition, offset, inquiry),
                None => conclude(&partition, &inquiry),
            },
            Ok(Next::End(outcome)) => Ok(outcome),
            Err(failure) => Err(failure),
        };
        let outcome = outcome.unwrap_or_else(|failure| failure.into_outcome(&partition));
        let (name, now) = (&partition.name, self.runtime.monotonic());
        let place = ((name.topic_id, name.index), offset);
        if let Outcome::Failed(failure) = &outcome
            && !self.repairs.has_failed(place)
        {
            tracing::error!("failed to repair {name}, and will try again: {failure}");
        }
        self.repairs.on_outcome(place, outcome, now);
        self.runtime.schedule(now);
    }

    fn continue_with(
        &self,
        peer: Peer,
        partition: Arc<Partition>,
        offset: Offset,
        inquiry: Box<Inquiry>,
    ) {
        self.ask(
            peer,
            &partition.name.clone(),
            inquiry.site.first_needed(),
            move |this, answer| {
                let answered = Some((inquiry, peer, Box::new(answer)));
                this.runtime.submit(ReplicationJob::Repair(RepairStep {
                    partition,
                    offset,
                    answered,
                }));
            },
        );
    }

    fn examine(&self, partition: &Partition, offset: Offset) -> Result<Next, Failure> {
        let Some(check) = partition.with_replica(|log, _| log.examine(offset))?? else {
            return Ok(Next::End(Outcome::Intact));
        };
        let checked = check.run();
        let Some(site) = partition.with_replica(|log, _| log.damage_site(checked))?? else {
            return Ok(Next::End(Outcome::Intact));
        };
        if site.damage.kind == DamageKind::Gap && site.shows_compaction()? {
            partition.mend_log(Log::accept_gaps)?;
            return Ok(Next::End(Outcome::Changed));
        }
        let unasked = self.peers_of(&partition.name);
        Ok(Next::Ask(Box::new(Inquiry { site, unasked, reasons: Vec::new(), is_contested: false })))
    }

    fn compare(
        &self,
        partition: &Arc<Partition>,
        mut inquiry: Box<Inquiry>,
        peer: Peer,
        answer: Answer,
    ) -> Result<Next, Failure> {
        let site = &inquiry.site;
        let (reason, is_contested) = match answer {
            Answer::Batches(data) => match site.plan(records(&data), partition.high_watermark())? {
                Plan::Apply(patch) => {
                    return self.apply(partition, site, &patch, peer).map(Next::End);
                }
                Plan::CorrectEpochs => {
                    return self.correct_epochs(partition, site, peer).map(Next::End);
                }
                Plan::SameGap => ("has the same gap".to_owned(), false),
                Plan::Mismatch => ("has batches that do not fit".to_owned(), true),
            },
            Answer::OutOfRange => ("lacks that offset".to_owned(), false),
            // A new replica may wait for this very place.
            Answer::Empty => ("returned no records".to_owned(), peer.is_complete),
            // A replica outside the ISR still has the old segments.
            Answer::Unknown(reason) => (reason, true),
        };
        inquiry.reasons.push(format!("broker {} {reason}", peer.id));
        inquiry.is_contested |= is_contested;
        Ok(Next::Ask(inquiry))
    }

    fn apply(
        &self,
        partition: &Arc<Partition>,
        site: &DamageSite,
        patch: &Patch,
        peer: Peer,
    ) -> Result<Outcome, Failure> {
        let now = self.runtime.now();
        partition.mend_log(|log| log.apply_patch(site, patch, now))??;
        site.sync()?;
        self.flush_after_repair(partition);
        if patch.size() == 0 {
            return Ok(Outcome::Changed);
        }
        let (name, first, last) = (&partition.name, site.first_needed(), patch.end().plus(-1));
        tracing::warn!(
            "repaired offsets {first} to {last} of {name} from broker {}: {}",
            peer.id,
            site.damage
        );
        Ok(Outcome::Repaired { bytes: patch.size(), next: patch.end() })
    }

    fn correct_epochs(
        &self,
        partition: &Arc<Partition>,
        site: &DamageSite,
        peer: Peer,
    ) -> Result<Outcome, Failure> {
        partition.mend_log(|log| log.correct_epochs_at(site))??;
        self.flush_after_repair(partition);
        let (name, offset) = (&partition.name, site.damage.offset);
        tracing::warn!(
            "repaired the leader epochs of {name}: broker {} confirms the batch at offset {offset}",
            peer.id
        );
        Ok(Outcome::Repaired { bytes: 0, next: offset })
    }

    fn flush_after_repair(&self, partition: &Arc<Partition>) {
        if partition.request_flush() {
            self.runtime.submit(ReplicationJob::Flush(Arc::clone(partition)));
        }
    }
}

/// Ends an attempt in which no peer has helped. A mere suspicion is dropped, unless a peer may confirm it.
fn conclude(partition: &Partition, inquiry: &Inquiry) -> Result<Outcome, Failure> {
    let Inquiry { site, reasons, is_contested, .. } = inquiry;
    let reasons = if reasons.is_empty() {
        "it has no other replica".to_owned()
    } else {
        reasons.join(", and ")
    };
    if site.damage.kind.is_proven() || *is_contested {
        return Ok(Outcome::Failed(format!("{}; {reasons}", site.damage)));
    }
    partition.mend_log(|log| log.accept(site))??;
    let (name, damage) = (&partition.name, &site.damage);
    tracing::warn!(
        "serving {name} from offset {} on as it is, although {}: {reasons}",
        damage.offset,
        damage.what
    );
    Ok(Outcome::Changed)
}

impl Failure {
    fn into_outcome(self, partition: &Partition) -> Outcome {
        match self {
            // The replica was removed, or a restart will examine it again.
            Self::Partition(_) => Outcome::Intact,
            Self::Storage(StorageError::Changed { .. }) => Outcome::Changed,
            // The directory's list of unreadable pages has the health issue.
            Self::Storage(StorageError::Unreadable(_)) => Outcome::Intact,
            Self::Storage(error) => Outcome::Failed(partition.storage_failed(&error).to_string()),
        }
    }
}
