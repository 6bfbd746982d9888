//! Lets a read return only verified bytes. Kafka has no counterpart.
//!
//! Batches count as verified for 30 s after their append, or after a check ([`trusted`]). Any other read first checks its
//! batches ([`cursor`]): a small one at once, and a large one in a job ([`check`]). The read then sends from the file as usual.
//!
//! A `read_committed` consumer gets its aborted transactions from the same source, and never from the transaction index,
//! which has no checksum.

mod check;
mod cursor;
mod segment_end;
mod transactions;
mod trusted;

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::ids::{Monotonic, Offset};

pub(crate) use self::check::Want;
pub use self::check::{Checked, RangeCheck};
pub(crate) use self::cursor::{Cursor, Extent, contradicting_epoch};
pub(crate) use self::transactions::Transactions;
pub(crate) use self::trusted::{LogVersion, Trusted};
use crate::error::StorageError;
use crate::read::LogReader;
use crate::txn_index::AbortedTxn;

/// The clock and the setting for the verification of reads.
pub trait ReadPolicy: Send + Sync {
    /// The current time.
    fn now(&self) -> Monotonic;
    /// False while an operator salvages the records of a corrupt log.
    fn verifies(&self) -> bool;
}

/// The kind of reader, which selects the checks of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// Gets intact batches.
    Uncommitted,
    /// Also gets their aborted transactions.
    Committed,
    /// Repairs its own replica. It passes damage that is not proven, or two replicas with the same doubt would wait for each other.
    Repair,
}

/// A place in a log that a read cannot pass.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{} is corrupt at position {position}, from offset {offset} on: {what}", path.display())]
pub struct Damage {
    /// The segment's file.
    pub path: PathBuf,
    /// The position after the last intact batch.
    pub position: u32,
    /// The offset after the last intact batch.
    pub offset: Offset,
    /// The kind of damage.
    pub kind: DamageKind,
    /// The description of the evidence.
    pub what: String,
}

/// The kinds of [`Damage`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DamageKind {
    /// A batch has a wrong length, checksum or offset.
    Batch,
    /// A segment lacks records that an index lists.
    Missing,
    /// A file has disappeared while the log was open; see [`Log::restore_missing_files`](crate::Log::restore_missing_files).
    MissingFile,
    /// A segment ends before the next one begins. An earlier compaction would explain that too, so a peer decides.
    Gap,
    /// A batch's leader epoch differs from that in the leader epoch checkpoint. A peer decides which one is right.
    Epoch,
    /// The disk fails to read the page that starts at this position.
    Unreadable(u32),
}

impl DamageKind {
    /// Whether the local files prove the damage.
    #[must_use]
    pub const fn is_proven(self) -> bool {
        !matches!(self, Self::Gap | Self::Epoch)
    }
}

/// Consecutive verified batches of one segment.
#[derive(Debug, Clone)]
pub(crate) struct Span {
    /// The base offset of the segment.
    pub(crate) segment: Offset,
    /// The offsets from which a read may start.
    pub(crate) offsets: Range<Offset>,
    pub(crate) positions: Range<u32>,
    pub(crate) aborts: Aborts,
}

/// Where the aborted transactions of some batches are listed.
#[derive(Debug, Clone, Default)]
pub(crate) enum Aborts {
    /// Only in the transaction index.
    #[default]
    Indexed,
    /// Among those that the log has appended recently.
    Recent,
    /// In this list, which a check has derived from the markers.
    Derived(Arc<[AbortedTxn]>),
}

/// The batches of one segment that a read may return.
pub(crate) enum Readable {
    /// Anything, because the read is not verified.
    All,
    Only(Span),
    /// The segment has no batch from the offset on.
    Nothing,
}

impl LogReader<'_> {
    /// Returns a reader that returns only verified bytes, if the log has a [`ReadPolicy`]. Its reads can fail with
    /// [`StorageError::Damaged`], and with [`StorageError::Cold`] even if it may block.
    #[must_use]
    pub const fn verifying(self, audience: Audience) -> Self {
        Self { audience: Some(audience), ..self }
    }

    /// Verifies what a read of segment `at` wants, unless that was done recently.
    pub(crate) fn readable(&self, at: usize, want: Want) -> Result<Readable, StorageError> {
        let (Some(policy), Some(audience)) = (&self.loc.policy, self.audience) else {
            return Ok(Readable::All);
        };
        let (now, is_committed) = (policy.now(), audience == Audience::Committed);
        let (segment, trusted) = (self.log.extent(at)?.base, &self.log.trusted);
        if let Some(span) = trusted.find(segment, want.from, is_committed, now) {
            return Ok(Readable::Only(span));
        }
        if !policy.verifies() {
            return Ok(Readable::All);
        }
        let checked = trusted.check_unblocked(want.from, is_committed, now);
        match checked.and_then(|()| self.check_now(at, Want { is_committed, ..want })) {
            Err(StorageError::Damaged(damage))
                if audience == Audience::Repair && !damage.kind.is_proven() =>
            {
                Ok(if damage.kind == DamageKind::Gap { Readable::Nothing } else { Readable::All })
            }
            checked => checked,
        }
    }
}
