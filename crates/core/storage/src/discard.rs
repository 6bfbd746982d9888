//! Removes the damage of which no replica has an intact copy from a stopped broker's log. Kafka has no counterpart.
//!
//! Empty batches take the place of the lost offsets, as after a compaction, so all other records keep their offsets.

mod markers;
mod rewrite;
mod survey;

use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};

use self::survey::Survey;
use crate::epochs::EpochCache;
use crate::error::StorageError;
use crate::location::{LogDisk, LogLocation};
use crate::producers::TxnEnd;

/// A log's entries in the recovery point checkpoint.
#[derive(Debug, Clone, Copy, Default)]
pub struct Evidence {
    /// The recovery point. Crash recovery handles the batches from there on.
    pub recovery_point: Option<Offset>,
    /// See [`Log::gapless_from`](crate::Log::gapless_from).
    pub gapless_from: Option<Offset>,
}

/// Consecutive offsets whose batches are corrupt or missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    /// The segment's file.
    pub path: PathBuf,
    /// The offsets.
    pub offsets: Range<Offset>,
    /// The corrupt bytes of the file.
    pub positions: Range<u32>,
    /// The description of the evidence.
    pub cause: String,
    segment: Offset,
    markers: LostMarkers,
    /// The producer id in the header, if the loss is one batch. It may be corrupt.
    producer_id: Option<ProducerId>,
    /// The leader epoch of the last intact batch.
    previous_epoch: LeaderEpoch,
}

/// The transaction markers that a [`Loss`] may include.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LostMarkers {
    /// The loss is one data batch.
    None,
    /// The segment's transaction index lists the abort markers.
    Indexed,
    /// An abort marker may be lost together with its index entry.
    Unindexed,
}

/// A marker that replaces a lost one. Without it, the producer's next marker would decide the transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewMarker {
    /// The producer.
    pub producer_id: ProducerId,
    /// The offset of the transaction's first remaining batch.
    pub first_offset: Offset,
    /// The marker's offset.
    pub offset: Offset,
    /// The outcome.
    pub end: TxnEnd,
    /// Whether the files show the outcome. Otherwise the marker aborts the transaction.
    pub is_known: bool,
    epoch: ProducerEpoch,
    timestamp: Timestamp,
}

/// The changes that make a log readable again.
pub struct Discard {
    /// In offset order.
    pub losses: Vec<Loss>,
    /// In offset order.
    pub markers: Vec<NewMarker>,
    loc: LogLocation,
    epochs: EpochCache,
}

impl Discard {
    /// Verifies all batches of the log in `dir`, and changes nothing.
    ///
    /// # Errors
    /// An I/O error; [`StorageError::Corrupt`] for a leader epoch checkpoint or a needed transaction index, or if a
    /// loss has too few offsets for the markers that keep aborted records hidden.
    pub fn plan(
        disk: impl Into<LogDisk>,
        dir: &Path,
        evidence: Evidence,
    ) -> Result<Self, StorageError> {
        let loc = LogLocation::new(disk.into(), dir.to_path_buf());
        let survey = Survey::run(&loc, evidence)?;
        let markers = markers::plan(&loc, &survey)?;
        let epochs = survey.files.read_epochs(&loc)?;
        Ok(Self { losses: survey.losses, markers, loc, epochs })
    }
}
