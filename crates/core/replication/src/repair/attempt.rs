//! One attempt at a repair: examines the log, and asks one peer after the other until one has fitting batches.
//!
//! Reads of the log and the fsync run without the partition lock. The log rejects a change if it was rewritten meanwhile.

use std::sync::Arc;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::entries;
use ottla_storage::{DamageKind, DamageSite, Log, Patch, Plan, StorageError};

use super::Outcome;
use super::new_copy::Survey;
use super::peer::{Answer, Peer};
use crate::follower_fetch::records;
use crate::partition::{Partition, PartitionError};
use crate::{ReplicaManager, ReplicationJob};

/// The most bytes that one attempt collects from a peer for an unreadable page.
const COLLECTED_BYTES_MAX: usize = 64 << 20;

/// A part of an attempt that blocks on the disk.
pub struct RepairStep {
    partition: Arc<Partition>,
    offset: Offset,
    stage: Stage,
}

enum Stage {
    /// The attempt begins. An earlier one may have left a survey.
    Examine(Option<Box<Survey>>),
    Compare(Box<Inquiry>, Peer, Box<Answer>),
    Survey(Box<Survey>),
}

/// The damage, and what the peers have said about it so far.
struct Inquiry {
    site: DamageSite,
    unasked: Vec<Peer>,
    /// The current peer's batches so far, and the offset that follows them.
    collected: Option<(Vec<u8>, Offset)>,
    /// Why each of the others did not help.
    reasons: Vec<String>,
    /// Whether a peer may have other records there than this replica.
    is_contested: bool,
    /// Whether a peer has served that offset with batches that do not repair it.
    has_misfit: bool,
    survey: Option<Box<Survey>>,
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
    pub(super) fn first(
        partition: Arc<Partition>,
        offset: Offset,
        survey: Option<Survey>,
        is_surveying: bool,
    ) -> Self {
        let stage = match survey.map(Box::new) {
            Some(survey) if is_surveying => Stage::Survey(survey),
            survey => Stage::Examine(survey),
        };
        Self { partition, offset, stage }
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
        let RepairStep { partition, offset, stage } = step;
        let next = match stage {
            Stage::Examine(survey) => self.examine(&partition, offset, survey),
            Stage::Compare(inquiry, peer, answer) => {
                self.compare(&partition, inquiry, peer, *answer)
            }
            Stage::Survey(survey) => return self.continue_survey(partition, offset, *survey),
        };
        let outcome = match next {
            Ok(Next::Ask(mut inquiry)) => match inquiry.unasked.pop() {
                Some(peer) => return self.continue_with(peer, partition, offset, inquiry),
                None => self.conclude(&partition, *inquiry),
            },
            Ok(Next::End(outcome)) => Ok(outcome),
            Err(failure) => Err(failure),
        };
        let reviewed = outcome.and_then(|outcome| {
            partition.mend_log(Log::review_epochs)??;
            Ok(outcome)
        });
        let outcome = reviewed.unwrap_or_else(|failure| failure.into_outcome(&partition));
        self.end_attempt(&partition, offset, outcome);
    }

    pub(super) fn end_attempt(&self, partition: &Partition, offset: Offset, outcome: Outcome) {
        if matches!(outcome, Outcome::Repaired { .. } | Outcome::Intact) {
            self.withdraw_new_copy(partition);
        }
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
        let from = inquiry.collected.as_ref().map_or(inquiry.site.first_needed(), |(_, end)| *end);
        self.ask(peer, &partition.name.clone(), from, move |this, answer| {
            let stage = Stage::Compare(inquiry, peer, Box::new(answer));
            this.runtime.submit(ReplicationJob::Repair(RepairStep { partition, offset, stage }));
        });
    }

    fn examine(
        &self,
        partition: &Arc<Partition>,
        offset: Offset,
        survey: Option<Box<Survey>>,
    ) -> Result<Next, Failure> {
        if partition.mend_log(|log| log.restore_missing_files(offset))?? {
            let name = &partition.name;
            tracing::warn!(
                "restored the deleted files of the segment with offset {offset} of {name}"
            );
            self.flush_after_repair(partition);
            return Ok(Next::End(Outcome::Repaired { bytes: 0, next: offset }));
        }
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
        // Damage among deleted batches needs no peer.
        if let Plan::Apply(patch) = site.plan(&[], partition.high_watermark())? {
            return self.apply(partition, &site, &patch, "with padding").map(Next::End);
        }
        let mut unasked = self.peers_of(&partition.name);
        // This broker would answer a mere suspicion with its own batches.
        if site.damage.kind.is_proven()
            && partition.with_replica(|log, _| log.has_remote_copy(site.first_needed()))?
        {
            unasked.insert(0, self.remote_peer());
        }
        Ok(Next::Ask(Box::new(Inquiry {
            site,
            unasked,
            collected: None,
            reasons: Vec::new(),
            is_contested: false,
            has_misfit: false,
            survey,
        })))
    }

    fn compare(
        &self,
        partition: &Arc<Partition>,
        mut inquiry: Box<Inquiry>,
        peer: Peer,
        answer: Answer,
    ) -> Result<Next, Failure> {
        let site = &inquiry.site;
        let (mut fetched, fetched_end) =
            inquiry.collected.take().unwrap_or((Vec::new(), Offset::NONE));
        let (reason, is_contested) = match answer {
            Answer::Batches(data) => {
                // A response may end with a part of a batch.
                fetched.extend(entries(records(&data)).map_while(Result::ok).flatten());
                let reason = match site.plan(&fetched, partition.high_watermark())? {
                    Plan::Apply(patch) => {
                        let source = format!("from {}", self.name_of(peer));
                        return self.apply(partition, site, &patch, &source).map(Next::End);
                    }
                    Plan::CorrectEpochs => {
                        return self.correct_epochs(partition, site, peer).map(Next::End);
                    }
                    Plan::NeedsMore(end)
                        if end > fetched_end && fetched.len() < COLLECTED_BYTES_MAX =>
                    {
                        inquiry.collected = Some((fetched, end));
                        inquiry.unasked.push(peer);
                        return Ok(Next::Ask(inquiry));
                    }
                    Plan::SameGap => ("has the same gap".to_owned(), false),
                    Plan::Mismatch | Plan::NeedsMore(_) => {
                        ("has batches that do not fit".to_owned(), true)
                    }
                };
                inquiry.has_misfit = true;
                reason
            }
            Answer::OutOfRange => ("lacks that offset".to_owned(), false),
            // A new replica may wait for this very place.
            Answer::Empty => ("returned no records".to_owned(), peer.is_complete),
            // A replica outside the ISR still has the old segments.
            Answer::Unknown(reason) => (reason, true),
        };
        inquiry.reasons.push(format!("{} {reason}", self.name_of(peer)));
        inquiry.is_contested |= is_contested;
        Ok(Next::Ask(inquiry))
    }

    fn apply(
        &self,
        partition: &Arc<Partition>,
        site: &DamageSite,
        patch: &Patch,
        source: &str,
    ) -> Result<Outcome, Failure> {
        let now = self.runtime.now();
        partition.mend_log(|log| log.apply_patch(site, patch, now))??;
        site.sync()?;
        self.flush_after_repair(partition);
        if patch.size() == 0 {
            return Ok(Outcome::Changed);
        }
        let what = if site.is_unreadable() {
            "a page".to_owned()
        } else {
            format!("offsets {} to {}", site.damage.offset, patch.end().plus(-1))
        };
        tracing::warn!("repaired {what} of {} {source}: {}", partition.name, site.damage);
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

    /// Ends an attempt in which no peer has helped. A mere suspicion is dropped, unless a peer may confirm it.
    fn conclude(&self, partition: &Partition, inquiry: Inquiry) -> Result<Outcome, Failure> {
        let Inquiry { site, reasons, is_contested, has_misfit, survey, .. } = inquiry;
        let reasons = if reasons.is_empty() {
            "it has no other replica".to_owned()
        } else {
            reasons.join(", and ")
        };
        if site.damage.kind.is_proven() || is_contested {
            let failure = format!("{}; {reasons}", site.damage);
            if has_misfit && partition.topic_settings().cleanup_policy.compact {
                return Ok(self.plan_new_copy(partition, survey.map(|it| *it), failure));
            }
            return Ok(if site.is_unreadable() {
                Outcome::Unreadable
            } else {
                Outcome::Failed(failure)
            });
        }
        partition.mend_log(|log| log.accept(&site, has_misfit))??;
        let (name, damage) = (&partition.name, &site.damage);
        tracing::warn!(
            "serving {name} from offset {} on as it is, although {}: {reasons}",
            damage.offset,
            damage.what
        );
        Ok(Outcome::Changed)
    }

    fn flush_after_repair(&self, partition: &Arc<Partition>) {
        if partition.request_flush() {
            self.runtime.submit(ReplicationJob::Flush(Arc::clone(partition)));
        }
    }
}

impl Failure {
    fn into_outcome(self, partition: &Partition) -> Outcome {
        match self {
            // The replica was removed, or a restart will examine it again.
            Self::Partition(_) => Outcome::Intact,
            Self::Storage(StorageError::Changed { .. }) => Outcome::Changed,
            Self::Storage(StorageError::Unreadable(_)) => Outcome::Unreadable,
            Self::Storage(error) => Outcome::Failed(partition.storage_failed(&error).to_string()),
        }
    }
}
