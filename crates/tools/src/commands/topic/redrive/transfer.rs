//! The second pass over the dead letters: restores and writes a chunk of them, and then commits the progress.

use std::ops::Range;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use ottla_protocol::ErrorCode;
use ottla_protocol::records::Record;

use super::Args;
use super::letter;
use super::originals::Originals;
use super::progress::{Progress, warn_of_deleted};
use super::report::{Problem, Report};
use super::selection::{Choice, Selection};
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
    Written {
        lacks_headers: bool,
    },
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
        while self.report.left() > 0
            && let Some(letters) = reader.next(self.cluster).await?
        {
            warn_of_deleted(partition, std::mem::take(&mut reader.deleted));
            for chunk in letters.chunks(chunk_len) {
                (&mut self.signal).now_or_never().transpose()?;
                let written = self.report.written;
                if let Some(Stop { offset, problem }) = self.transfer_chunk(partition, chunk).await
                {
                    let committed = self.commit(partition, offset).await;
                    match problem {
                        Some(Problem::Record(failure) | Problem::Target(failure))
                            if is_transient(&failure) =>
                        {
                            return Err(failure);
                        }
                        Some(problem) => self.report.stop(partition, offset, &problem),
                        None => {}
                    }
                    return committed;
                }
                if let Some(last) = chunk.last().filter(|_| self.report.written > written) {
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

    async fn transfer_chunk(
        &mut self,
        partition: &TopicPartition,
        letters: &[Record<'static>],
    ) -> Option<Stop> {
        let choices: Vec<_> = letters
            .iter()
            .map(|letter| self.selection.choose(partition.partition, letter))
            .collect();
        let mut originals = Originals::default();
        for choice in &choices {
            if let Ok(Choice::Selected(Some(origin)) | Choice::Undecided(origin)) = choice {
                originals.want(origin);
            }
        }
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
                    left -= u64::from(matches!(fate, Fate::Written { .. } | Fate::Unconfirmed));
                    fates.push((offset, fate));
                }
                Err(problem) => {
                    stop = Some(Stop { offset, problem: Some(problem) });
                    break;
                }
            }
        }
        if let Some(writer) = &mut self.writer
            && let (count, Err(failure)) = writer.write(&outgoing, self.cluster).await
            && let Some(unwritten) = outgoing.get(count)
        {
            stop = Some(Stop {
                offset: unwritten.source_offset,
                problem: Some(Problem::Record(failure)),
            });
        }
        let end = stop.as_ref().map_or(i64::MAX, |stop| stop.offset);
        for (offset, fate) in fates.into_iter().filter(|(offset, _)| *offset < end) {
            self.report.count(partition, offset, &fate);
        }
        stop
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
        if self.writer.is_none()
            && self.args.confirm.is_empty()
            && origin.is_some_and(|it| self.topics.is_unconfirmed(&it.topic))
        {
            return Ok(Fate::Unconfirmed);
        }
        self.topics.check_origin(origin)?;
        let restored =
            originals.restore(letter, origin, self.args.trust_offsets, self.cluster).await?;
        if is_undecided
            && !self.selection.decide(letter, origin, &restored).map_err(Failure::Failed)?
        {
            return Ok(Fate::Unmatched);
        }
        let target = self.topics.target(origin)?;
        self.topics.check_target(&target, self.cluster).await.map_err(Problem::Target)?;
        let mut record = restored.record;
        let target = self.topics.partition(target, origin, &record, source.partition)?;
        letter::count_redrive(&mut record);
        outgoing.push(Outgoing { source_offset: letter.offset.0, target, record });
        Ok(Fate::Written { lacks_headers: restored.lacks_headers })
    }
}

/// Whether the cluster has failed, and not the record.
fn is_transient(failure: &Failure) -> bool {
    is_retriable(failure) || failure.code() == Some(ErrorCode::RequestTimedOut)
}
