//! Decides which transactions have lost their markers, and how they have ended.
//!
//! The transaction indexes list the aborted transactions, and the producer snapshots list the open ones. A commit needs
//! evidence that the transaction has ended, and that an index would list its abort. Without evidence, a marker aborts it:
//! that may lose committed records, or the start of a transaction that continues, but it exposes no aborted record.

use std::collections::BTreeMap;

use ottla_protocol::ids::Offset;

use super::survey::{Interrupted, Marker, Survey};
use super::{Loss, LostMarkers, NewMarker};
use crate::error::StorageError;
use crate::location::{LogLocation, ext};
use crate::producers::{Producers, TxnEnd};
use crate::txn_index::{self, AbortedTxn};

/// Why a transaction gets a marker.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// An index lists its abort marker at this lost offset.
    Aborted(Offset),
    Committed,
    Unknown,
}

/// The state of a transaction in the first producer snapshot behind its loss.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Snapshot {
    /// No valid snapshot precedes the producer's next marker.
    Missing,
    Open,
    EndedBefore(Offset),
}

struct Planner<'a> {
    loc: &'a LogLocation,
    survey: &'a Survey,
    /// The entries of all transaction indexes.
    aborted: Vec<AbortedTxn>,
    markers: BTreeMap<Offset, NewMarker>,
}

pub(super) fn plan(loc: &LogLocation, survey: &Survey) -> Result<Vec<NewMarker>, StorageError> {
    if survey.interrupted.is_empty() {
        return Ok(Vec::new());
    }
    let mut planner = Planner { loc, survey, aborted: Vec::new(), markers: BTreeMap::new() };
    for base in &survey.files.txn_indexes {
        planner.aborted.extend(txn_index::read(loc, *base)?);
    }
    for transactions in survey.interrupted.chunk_by(|left, right| left.loss == right.loss) {
        let Some(loss) = transactions.first().and_then(|txn| survey.losses.get(txn.loss)) else {
            continue;
        };
        let mut ended = Vec::new();
        for txn in transactions {
            ended.extend(planner.outcome(loss, txn)?.map(|outcome| (txn, outcome)));
        }
        ended.sort_by_key(|(txn, outcome)| rank(loss, txn, *outcome));
        for (txn, outcome) in ended {
            planner.place(loss, txn, outcome)?;
        }
    }
    Ok(planner.markers.into_values().collect())
}

impl Planner<'_> {
    /// Returns `None` if the transaction needs no marker in this loss.
    fn outcome(&self, loss: &Loss, txn: &Interrupted) -> Result<Option<Outcome>, StorageError> {
        let batch = &txn.last_batch;
        let has_ended =
            |it: &NewMarker| it.producer_id == batch.producer_id && it.offset > batch.offset;
        if self.markers.values().any(has_ended) {
            return Ok(None);
        }
        let abort = self.aborted.iter().find(|abort| includes(abort, txn));
        if let Some(abort) = abort.filter(|it| loss.offsets.contains(&it.last_offset)) {
            return Ok(Some(Outcome::Aborted(abort.last_offset)));
        }
        let next_aborted_from = self.next_aborted_from(txn);
        let is_commit_without_abort = |it: Marker| {
            it.end == TxnEnd::Commit
                && next_aborted_from.is_none()
                && self.are_aborts_indexed(txn, it.offset)
        };
        // Such a marker is right whether or not the transaction has continued.
        if txn.next_marker.is_some_and(is_commit_without_abort) {
            return Ok(None);
        }
        let snapshot = self.snapshot(loss, txn)?;
        if abort.is_some() || snapshot == Snapshot::Open {
            // A replay that has passed the marker has left the transaction open in all later snapshots and index entries.
            let unreplayed_from = self.survey.files.unreplayed_from;
            let is_doubtful = unreplayed_from.is_some_and(|from| from < loss.offsets.end);
            return Ok(is_doubtful.then_some(Outcome::Unknown));
        }
        let ended_before = match snapshot {
            Snapshot::EndedBefore(offset) => Some(offset),
            Snapshot::Missing | Snapshot::Open => next_aborted_from,
        };
        let is_committed = ended_before.is_some_and(|end| self.are_aborts_indexed(txn, end));
        Ok(Some(if is_committed { Outcome::Committed } else { Outcome::Unknown }))
    }

    fn snapshot(&self, loss: &Loss, txn: &Interrupted) -> Result<Snapshot, StorageError> {
        let precedes_marker = |at: &&Offset| txn.next_marker.is_none_or(|it| **at <= it.offset);
        let later = self.survey.files.snapshots.range(loss.offsets.end..);
        for &offset in later.take_while(precedes_marker) {
            let bytes = self.loc.read(&self.loc.path(offset, ext::SNAPSHOT))?;
            let Ok(producers) = Producers::from_snapshot(&bytes) else { continue };
            let first =
                producers.get(txn.last_batch.producer_id).and_then(|it| it.txn_first_offset);
            let is_open = first.is_some_and(|first| first <= txn.last_batch.offset);
            return Ok(if is_open { Snapshot::Open } else { Snapshot::EndedBefore(offset) });
        }
        Ok(Snapshot::Missing)
    }

    /// Returns the first offset of the producer's next listed abort, unless an intact marker precedes its marker.
    fn next_aborted_from(&self, txn: &Interrupted) -> Option<Offset> {
        let is_next = |it: &&AbortedTxn| {
            it.producer_id == txn.last_batch.producer_id
                && it.last_offset > txn.last_batch.offset
                && txn.next_marker.is_none_or(|marker| it.last_offset <= marker.offset)
        };
        self.aborted.iter().find(is_next).map(|abort| abort.first_offset)
    }

    /// Whether an index would list an abort marker that was lost between the transaction's last batch and `end`.
    fn are_aborts_indexed(&self, txn: &Interrupted, end: Offset) -> bool {
        let losses = self.survey.losses.iter().skip(txn.loss);
        losses
            .take_while(|loss| loss.offsets.start < end)
            .all(|loss| loss.markers != LostMarkers::Unindexed)
    }

    fn place(
        &mut self,
        loss: &Loss,
        txn: &Interrupted,
        outcome: Outcome,
    ) -> Result<(), StorageError> {
        let batch = &txn.last_batch;
        let offset = match outcome {
            Outcome::Aborted(offset) => Some(offset),
            Outcome::Committed | Outcome::Unknown => self.free_offset(loss),
        };
        let Some(offset) = offset else {
            if loss.markers == LostMarkers::Indexed || next_end(txn) == Some(TxnEnd::Abort) {
                return Ok(());
            }
            let what = format!(
                "the transaction of producer {} from offset {} may have been aborted, but the lost \
                 offsets {} to {} are too few for its marker; restore the partition from a backup",
                batch.producer_id,
                txn.first_offset,
                loss.offsets.start,
                loss.offsets.end.plus(-1),
            );
            return Err(StorageError::Corrupt { path: loss.path.clone(), what });
        };
        let marker = NewMarker {
            producer_id: batch.producer_id,
            first_offset: txn.first_offset,
            offset,
            end: if outcome == Outcome::Committed { TxnEnd::Commit } else { TxnEnd::Abort },
            is_known: outcome != Outcome::Unknown,
            epoch: batch.epoch,
            timestamp: batch.timestamp,
        };
        self.markers.insert(offset, marker);
        Ok(())
    }

    fn free_offset(&self, loss: &Loss) -> Option<Offset> {
        // The offsets of listed abort markers are taken.
        let is_free = |offset: &Offset| {
            !self.markers.contains_key(offset)
                && self.aborted.iter().all(|it| it.last_offset != *offset)
        };
        (loss.offsets.start.0..loss.offsets.end.0).map(Offset).find(is_free)
    }
}

/// Orders the transactions by their need for a marker, because a loss may have fewer offsets than there are guesses.
fn rank(loss: &Loss, txn: &Interrupted, outcome: Outcome) -> impl Ord + use<> {
    let is_guess = outcome == Outcome::Unknown;
    let is_aborted_anyway = next_end(txn) == Some(TxnEnd::Abort);
    let is_named = loss.producer_id == Some(txn.last_batch.producer_id);
    // Without a marker, a later commit could expose the records.
    let may_expose = loss.markers == LostMarkers::Unindexed && !is_aborted_anyway;
    (is_guess, !may_expose, !is_named, is_aborted_anyway)
}

fn next_end(txn: &Interrupted) -> Option<TxnEnd> {
    txn.next_marker.map(|marker| marker.end)
}

fn includes(abort: &AbortedTxn, txn: &Interrupted) -> bool {
    abort.producer_id == txn.last_batch.producer_id
        && (abort.first_offset..abort.last_offset).contains(&txn.last_batch.offset)
}
