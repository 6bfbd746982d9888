//! Decides which transactions have lost their markers, and how they have ended.
//!
//! The transaction indexes list the aborted transactions, and the producer snapshots list the open ones.

use std::collections::BTreeMap;

use ottla_protocol::ids::Offset;

use super::NewMarker;
use super::survey::{Interrupted, Survey};
use crate::error::StorageError;
use crate::location::{LogLocation, ext};
use crate::producers::{Producers, TxnEnd};
use crate::txn_index::{self, AbortedTxn};

pub(super) fn plan(loc: &LogLocation, survey: &Survey) -> Result<Vec<NewMarker>, StorageError> {
    if survey.interrupted.is_empty() {
        return Ok(Vec::new());
    }
    let mut aborted = Vec::new();
    for base in &survey.files.txn_indexes {
        aborted.extend(txn_index::read(loc, *base)?);
    }
    let mut markers: BTreeMap<Offset, NewMarker> = BTreeMap::new();
    for txn in &survey.interrupted {
        let Some(loss) = survey.losses.get(txn.loss) else { continue };
        let batch = &txn.last_batch;
        let has_ended =
            |it: &NewMarker| it.producer_id == batch.producer_id && it.offset > batch.offset;
        if markers.values().any(has_ended) {
            continue;
        }
        let abort = aborted.iter().find(|abort| includes(abort, txn));
        let listed_at = abort.map(|it| it.last_offset).filter(|at| loss.offsets.contains(at));
        // A replay that has passed the marker has left the transaction open in all later snapshots and index entries.
        let is_doubtful = survey.files.unreplayed_from.is_some_and(|from| from < loss.offsets.end)
            && (loss.is_gap || txn.next_end != Some(TxnEnd::Commit));
        let (end, is_known) = match abort {
            _ if listed_at.is_some() => (TxnEnd::Abort, true),
            _ if is_doubtful => (TxnEnd::Abort, false),
            Some(_) => continue,
            None if continues(loc, survey, txn)? => continue,
            None if loss.is_gap => (TxnEnd::Abort, false),
            None => (TxnEnd::Commit, true),
        };
        // The offsets of listed abort markers are taken.
        let is_free = |offset: &Offset| {
            !markers.contains_key(offset) && aborted.iter().all(|it| it.last_offset != *offset)
        };
        let free = (loss.offsets.start.0..loss.offsets.end.0).map(Offset).find(is_free);
        let Some(offset) = listed_at.or(free) else { continue };
        let marker = NewMarker {
            producer_id: batch.producer_id,
            first_offset: txn.first_offset,
            offset,
            end,
            is_known,
            epoch: batch.epoch,
            timestamp: batch.timestamp,
        };
        markers.insert(offset, marker);
    }
    Ok(markers.into_values().collect())
}

fn includes(abort: &AbortedTxn, txn: &Interrupted) -> bool {
    abort.producer_id == txn.last_batch.producer_id
        && (abort.first_offset..abort.last_offset).contains(&txn.last_batch.offset)
}

/// Whether a transaction that no index lists needs no marker in its loss.
fn continues(loc: &LogLocation, survey: &Survey, txn: &Interrupted) -> Result<bool, StorageError> {
    let Some(loss) = survey.losses.get(txn.loss) else { return Ok(true) };
    let snapshots = &survey.files.snapshots;
    // A gap ends where a segment begins, and so at a snapshot.
    let snapshot = match txn.next_end {
        _ if loss.is_gap => snapshots.get(&loss.offsets.end),
        Some(end) => return Ok(end == TxnEnd::Commit),
        None => snapshots.range(loss.offsets.end..).next_back(),
    };
    let Some(snapshot) = snapshot else { return Ok(!loss.is_gap) };
    let Ok(producers) = Producers::from_snapshot(&loc.read(&loc.path(*snapshot, ext::SNAPSHOT))?)
    else {
        return Ok(!loss.is_gap);
    };
    let first_offset = producers.get(txn.last_batch.producer_id).and_then(|it| it.txn_first_offset);
    Ok(first_offset.is_some_and(|first| first <= txn.last_batch.offset))
}
