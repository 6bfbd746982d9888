//! Reads and verifies the segment files of the metadata log, without changing them.
//!
//! No CRC covers a batch's base offset and leader epoch, so [`Chain`] checks them against the previous batch. It misses
//! one case: an epoch that has only its LeaderChange batch, and whose wrong number still fits between its neighbors.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::{BatchError, BatchView, batches};
use ottla_raft::{ControlRecord, decode_control};
use ottla_storage::{Disk, DiskFile, OpenMode};

use super::QuorumError;

/// The size of one read, unless a batch is larger.
pub(super) const READ_BYTES: u64 = 1 << 20;

/// The segments of a metadata log, oldest first.
pub(super) struct Segments<'a> {
    disk: &'a dyn Disk,
    pub(super) files: Vec<SegmentFile>,
}

pub(super) struct SegmentFile {
    pub(super) base: Offset,
    pub(super) path: PathBuf,
    pub(super) len: u64,
}

/// A byte of the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    /// An index into [`Segments::files`].
    pub(super) segment: usize,
    pub(super) position: u64,
}

/// The offset and the leader epoch that the next batch must continue. Offsets have no gaps, and each epoch begins with a LeaderChange record.
#[derive(Debug, Clone, Copy)]
pub(super) struct Chain {
    pub(super) end: Offset,
    /// The epoch of the previous batch; `None` if it is unknown.
    pub(super) epoch: Option<LeaderEpoch>,
}

/// The reason why a log does not continue.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Flaw {
    /// The bytes are no batch, or fail the CRC. [`ottla_storage::Log::open`] finds this flaw too.
    #[error("{0}")]
    Invalid(String),
    #[error("the next batch has offset {0}")]
    Offset(Offset),
    #[error("the next segment starts at offset {0}")]
    Segment(Offset),
    #[error("leader epoch {0} contradicts epoch {1}")]
    Epoch(LeaderEpoch, LeaderEpoch),
}

/// Where a walk over the batches ended.
pub(super) struct Stop {
    pub(super) place: Place,
    pub(super) flaw: Option<Flaw>,
}

impl Chain {
    /// Advances past `batch`, whose CRC is correct, if it continues the log.
    pub(super) fn append(&mut self, batch: &BatchView<'_>) -> Result<(), Flaw> {
        let header = batch.header();
        if header.base_offset != self.end {
            return Err(Flaw::Offset(header.base_offset));
        }
        let epoch = header.partition_leader_epoch;
        if let Some(previous) = self.epoch
            && (epoch < previous || (epoch > previous && !begins_epoch(batch)))
        {
            return Err(Flaw::Epoch(epoch, previous));
        }
        *self = Self { end: header.last_offset().plus(1), epoch: Some(epoch) };
        Ok(())
    }
}

impl<'a> Segments<'a> {
    pub(super) fn list(disk: &'a dyn Disk, dir: &Path) -> Result<Self, QuorumError> {
        let entries = disk.list(dir).map_err(|error| QuorumError::io("list", dir, error))?;
        let files = entries.iter().filter_map(|entry| {
            let base = Offset(entry.name.strip_suffix(".log")?.parse().ok()?);
            Some(SegmentFile { base, path: dir.join(&entry.name), len: entry.len })
        });
        Ok(Self { disk, files: files.collect() })
    }

    /// Passes the batches with a correct CRC to `visit`, from `place` to the end of its segment. Stops at the first
    /// other bytes, or before the batch at which `visit` breaks.
    pub(super) fn walk(
        &self,
        mut place: Place,
        visit: &mut dyn FnMut(Place, &BatchView<'_>) -> ControlFlow<Option<Flaw>>,
    ) -> Result<Stop, QuorumError> {
        let Some(segment) = self.files.get(place.segment) else {
            return Ok(Stop { place, flaw: None });
        };
        let failed = |error| QuorumError::io("read", &segment.path, error);
        let file = self.disk.open(&segment.path, OpenMode::Read).map_err(failed)?;
        let mut wanted = READ_BYTES;
        while place.position < segment.len {
            let start = place.position;
            let bytes = read(&*file, start, wanted.min(segment.len - start)).map_err(failed)?;
            let mut rest = batches(&bytes);
            let error = loop {
                match rest.next().map(|batch| batch.and_then(|it| it.verify_crc().map(|()| it))) {
                    Some(Ok(batch)) => {
                        if let ControlFlow::Break(flaw) = visit(place, &batch) {
                            return Ok(Stop { place, flaw });
                        }
                        place.position += batch.bytes().len() as u64;
                    }
                    Some(Err(error)) => break Some(error),
                    None => break None,
                }
            };
            if place.position > start {
                wanted = READ_BYTES;
                continue;
            }
            // No batch fits into the bytes that were read.
            let error = error.or_else(|| BatchView::parse(&bytes).err());
            match error {
                Some(BatchError::Truncated { need, .. })
                    if need as u64 > wanted && need as u64 <= segment.len - start =>
                {
                    wanted = need as u64;
                }
                _ => {
                    let reason = error.map(|error| error.to_string()).unwrap_or_default();
                    return Ok(Stop { place, flaw: Some(Flaw::Invalid(reason)) });
                }
            }
        }
        Ok(Stop { place, flaw: None })
    }

    /// Searches the rest of a segment, byte by byte, for a batch with a correct CRC and the base offset `base`.
    pub(super) fn find(&self, from: Place, base: Offset) -> Result<Option<Place>, QuorumError> {
        let Some(segment) = self.files.get(from.segment) else { return Ok(None) };
        let failed = |error| QuorumError::io("read", &segment.path, error);
        let file = self.disk.open(&segment.path, OpenMode::Read).map_err(failed)?;
        let pattern = base.0.to_be_bytes();
        for start in (from.position..segment.len).step_by(READ_BYTES as usize) {
            let bytes = read(&*file, start, READ_BYTES + 7).map_err(failed)?;
            for (_, position) in bytes.windows(8).zip(start..).filter(|(it, _)| *it == pattern) {
                let place = Place { position, ..from };
                if self.walk(place, &mut |_, _| ControlFlow::Break(None))?.flaw.is_none() {
                    return Ok(Some(place));
                }
            }
        }
        Ok(None)
    }
}

/// Reads at most `len` bytes.
pub(super) fn read(file: &dyn DiskFile, position: u64, len: u64) -> std::io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(len).map_err(std::io::Error::other)?];
    let read = file.read_at(&mut bytes, position)?;
    bytes.truncate(read);
    Ok(bytes)
}

/// Whether a batch has a LeaderChange record. One that a later release wrote may have one.
fn begins_epoch(batch: &BatchView<'_>) -> bool {
    let is_leader_change =
        |record: &ControlRecord| matches!(record, ControlRecord::LeaderChange { .. });
    batch.header().is_control()
        && decode_control(batch).map_or(true, |records| records.iter().any(is_leader_change))
}
