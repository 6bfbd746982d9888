//! The second pass over the dead letters: restores and writes a chunk of them, and then commits the progress.

use std::ops::Range;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use ottla_protocol::ErrorCode;
use ottla_protocol::records::Record;

use super::Args;
use super::letter::{self, Origin};
use super::originals::Originals;
use super::progress::Progress;
use super::repeats::Repeats;
use super::report::{Problem, Report};
use super::restore::{Case, Restored, Source, Verdict};
use super::selection::{Choice, Selection};
use super::share_groups::ShareGroups;
use super::topics::Topics;
use super::writer::{Outgoing, Writer};
use crate::client::{Cluster, TopicPartition, is_retriable};
use crate::failure::{Failure, Outcome};

/// The most dead letters between two commits, and so the most records that a crash can duplicate.
const CHUNK_MAX: usize = 100;
/// With a rate, a chunk is at most this fraction of a second's records.
const CHUNKS_PER_SECOND: usize = 10;

pub(super) struct Transfer<'a> {
    pub(super) args: &'a Args,
    pub(super) selection: Selection<'a>,
    pub(super) topics: Topics<'a>,
    /// `None` in a dry run.
    pub(super) writer: Option<Writer>,
    pub(super) repeats: &'a Repeats,
    pub(super) share_groups: ShareGroups,
    pub(super) progress: &'a mut Progress,
    pub(super) report: &'a mut Report,
    pub(super) cluster: &'a mut Cluster,
    /// Fails after SIGINT or SIGTERM. It is polled between chunks, so that an interrupted run duplicates nothing.
    pub(super) signal: LocalBoxFuture<'static, Outcome>,
}

/// The outcome for a dead letter that does not fail.
pub(super) enum Fate {
    Skipped,
    Unmatched,
    /// A dry run reads no origin that the user has not confirmed.
    Unconfirmed,
    Marker,
    Written(Source),
}

/// The first dead letter of a chunk that is not handled, and the problem unless the limit is reached.
struct Stop {
    offset: i64,
    problem: Option<Problem>,
}

impl Transfer<'_> {
    /// Fails only if the cluster does, or after a signal. The report has the records that failed.
    pub(super) async fn run(mut self) -> Outcome {
        for (partition, offsets) in self.progress.pending.clone() {
            self.transfer_partition(&partition, &offsets).await?;
        }
        Ok(())
    }

    async fn transfer_partition(
        &mut self,
        partition: &TopicPartition,
        offsets: &Range<i64>,
    ) -> Outcome {
        let chunk_len = self
            .args
            .rate
            .map_or(CHUNK_MAX, |rate| (rate as usize / CHUNKS_PER_SECOND).clamp(1, CHUNK_MAX));
        let mut reader = Progress::reader(partition, offsets);
        let mut last_handled = offsets.start - 1;
        while self.report.left() > 0
            && let Some(letters) = reader.next(self.cluster).await?
        {
            self.progress.add_deleted(partition, std::mem::take(&mut reader.deleted));
            for chunk in letters.chunks(chunk_len) {
                (&mut self.signal).now_or_never().transpose()?;
                let written_before = self.report.written;
                if let Some(Stop { offset, problem }) =
                    self.transfer_chunk(partition, chunk, &mut last_handled).await
                {
                    let committed = self.commit(partition, offset).await;
                    match problem {
                        Some(Problem::Record(failure) | Problem::Target(failure))
                            if is_transient(&failure) =>
                        {
                            return Err(failure);
                        }
                        Some(problem @ Problem::Lost(_)) => {
                            let last = self.last_lost(partition, offset..offsets.end).await;
                            self.report.stop(partition, offset..=last, &problem);
                        }
                        Some(problem) => self.report.stop(partition, offset..=offset, &problem),
                        None => {}
                    }
                    return committed;
                }
                let has_written = self.report.written > written_before;
                if has_written && let Some(last) = chunk.last() {
                    self.commit(partition, last.offset.0 + 1).await?;
                }
            }
            self.commit(partition, reader.position()).await?;
        }
        Ok(())
    }

    async fn commit(&mut self, partition: &TopicPartition, offset: i64) -> Outcome {
        self.progress.advance(partition, offset);
        if self.writer.is_some() {
            self.progress.commit(partition, self.cluster).await
        } else {
            Ok(())
        }
    }

    /// Returns `None` if it has handled all `letters`. Advances `last_handled` to the offset of each handled one.
    async fn transfer_chunk(
        &mut self,
        partition: &TopicPartition,
        letters: &[Record<'static>],
        last_handled: &mut i64,
    ) -> Option<Stop> {
        let mut originals = Originals::default();
        let choices = self.choose(partition, letters, &mut originals);
        let (mut fates, mut outgoing, mut stop) = (Vec::new(), Vec::new(), None);
        let mut left = self.report.left();
        for (letter, choice) in letters.iter().zip(choices) {
            let offset = letter.offset.0;
            if left == 0 {
                stop = Some(Stop { offset, problem: None });
                break;
            }
            match self.prepare(partition, letter, choice, &mut originals, &mut outgoing).await {
                Ok(fate) => {
                    left -= u64::from(matches!(fate, Fate::Written(_) | Fate::Unconfirmed));
                    fates.push((offset, fate));
                }
                Err(problem) => {
                    stop = Some(Stop { offset, problem: Some(problem) });
                    break;
                }
            }
        }
        if let Some(writer) = &mut self.writer
            && let (acknowledged, Err(failure)) = writer.write(&outgoing, self.cluster).await
            && let Some(unwritten) = outgoing.get(acknowledged)
        {
            stop = Some(Stop {
                offset: unwritten.source_offset,
                problem: Some(Problem::Record(failure)),
            });
        }
        let end = stop.as_ref().map_or(i64::MAX, |stop| stop.offset);
        for (offset, fate) in fates.into_iter().filter(|(offset, _)| *offset < end) {
            if matches!(fate, Fate::Written(_)) {
                // An offset that the internal topic has omitted may hold a hidden dead letter.
                let previous = if self.args.is_fallback() { offset - 1 } else { *last_handled };
                self.progress.add_written(partition, offset, previous);
            }
            *last_handled = offset;
            self.report.count(partition, offset, &fate);
        }
        stop
    }

    /// Judges dead letters by themselves, and tells `originals` which of them it may need.
    fn choose(
        &mut self,
        partition: &TopicPartition,
        letters: &[Record<'static>],
        originals: &mut Originals,
    ) -> Vec<Result<Choice, String>> {
        let choose = |letter| self.selection.choose(partition.partition, letter);
        let choices: Vec<_> = letters.iter().map(choose).collect();
        for choice in &choices {
            if let Ok(Choice::Selected(Some(origin)) | Choice::Undecided(origin)) = choice {
                originals.want(origin);
            }
        }
        choices
    }

    /// Returns the offset of the last lost record before the first one in `offsets` that a run would write or report.
    async fn last_lost(&mut self, partition: &TopicPartition, offsets: Range<i64>) -> i64 {
        let mut last = offsets.start;
        let mut reader = Progress::reader(partition, &offsets);
        reader.records_max = CHUNK_MAX;
        while let Ok(Some(letters)) = reader.next(self.cluster).await {
            let mut originals = Originals::default();
            let choices = self.choose(partition, &letters, &mut originals);
            for (letter, choice) in letters.iter().zip(choices) {
                match self.prepare(partition, letter, choice, &mut originals, &mut Vec::new()).await
                {
                    Err(Problem::Lost(_)) => last = letter.offset.0,
                    Ok(Fate::Skipped | Fate::Unmatched | Fate::Marker) => {}
                    Ok(Fate::Unconfirmed | Fate::Written(_)) | Err(_) => return last,
                }
            }
        }
        last
    }

    /// Finds the record that a dead letter of a confirmed origin stands for.
    async fn restore(
        &mut self,
        letter: &Record<'static>,
        origin: Option<&Origin>,
        originals: &mut Originals,
    ) -> Outcome<Verdict> {
        let Some(origin) = origin else {
            return Ok(Verdict::Record(Restored::from_copy(letter, Source::Copy)));
        };
        let original = originals.get(origin, self.cluster).await?;
        let case = Case { letter, origin, original, trusts_offsets: self.args.trust_offsets };
        let verdict = case.judge();
        let lacks_evidence =
            case.is_reference() && matches!(verdict, Verdict::Record(_) | Verdict::Marker);
        if lacks_evidence
            && !self.args.trust_offsets
            && let Some(reason) = self.share_groups.objection(origin, self.cluster).await
        {
            return Ok(Verdict::Blocked(reason));
        }
        Ok(verdict)
    }

    /// Adds the record to write for a dead letter, if there is one, to `outgoing`.
    async fn prepare(
        &mut self,
        source: &TopicPartition,
        letter: &Record<'static>,
        choice: Result<Choice, String>,
        originals: &mut Originals,
        outgoing: &mut Vec<Outgoing>,
    ) -> Result<Fate, Problem> {
        let (origin, is_undecided) = match choice.map_err(Failure::Failed)? {
            Choice::Skipped => return Ok(Fate::Skipped),
            Choice::Unmatched => return Ok(Fate::Unmatched),
            Choice::Selected(origin) => (origin, false),
            Choice::Undecided(origin) => (Some(origin), true),
        };
        let origin = origin.as_ref();
        let is_dry_run = self.writer.is_none();
        if is_dry_run
            && self.args.confirm.is_empty()
            && origin.is_some_and(|it| self.topics.is_unconfirmed(&it.topic))
        {
            return Ok(Fate::Unconfirmed);
        }
        self.topics.check_origin(origin)?;
        let restored = match self.restore(letter, origin, originals).await? {
            Verdict::Record(restored) => restored,
            Verdict::Marker => return Ok(Fate::Marker),
            Verdict::Lost(reason) => return Err(Problem::Lost(reason)),
            Verdict::Blocked(reason) => return Err(Failure::Failed(reason).into()),
        };
        if is_undecided
            && !self.selection.decide(letter, origin, &restored).map_err(Failure::Failed)?
        {
            return Ok(Fate::Unmatched);
        }
        if self.repeats.is_unreported(source, letter.offset.0) {
            let reason = "a run with other options may already have written it; to write it anyway, add --allow-repeats";
            return Err(Failure::Failed(reason.to_owned()).into());
        }
        let target = self.topics.target(origin)?;
        self.topics.check_target(&target, self.cluster).await.map_err(Problem::Target)?;
        if let Some(loss) = restored.source.loss()
            && !self.args.allow_loss
        {
            let reason = format!("its original {loss}; to write such copies, add --allow-loss");
            return Err(Failure::Failed(reason).into());
        }
        let mut record = restored.record;
        let target = self.topics.partition(target, origin, &record, source.partition)?;
        letter::count_redrive(&mut record);
        outgoing.push(Outgoing { source_offset: letter.offset.0, target, record });
        Ok(Fate::Written(restored.source))
    }
}

/// Whether the cluster has failed, and not the record.
fn is_transient(failure: &Failure) -> bool {
    is_retriable(failure) || failure.code() == Some(ErrorCode::RequestTimedOut)
}
