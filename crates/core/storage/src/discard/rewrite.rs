//! Replaces each damaged segment with a copy that has empty batches and markers in place of its losses.

use std::io::{self, IoSlice};

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::{BatchOptions, EndTxnMarker, placeholder_for};

use super::{Discard, Loss, NewMarker};
use crate::disk::{DiskFile, OpenMode, append_range};
use crate::error::{Context, StorageError};
use crate::location::{ext, parse_name};
use crate::producers::TxnEnd;
use crate::recovery::UNREPLAYED;
use crate::repair::COPY;

impl Discard {
    /// Makes the changes. No broker may have the log open. After an interruption, plan them again.
    ///
    /// # Errors
    /// An I/O error. Each segment is then either unchanged or replaced.
    pub fn execute(&self) -> Result<(), StorageError> {
        let loc = &self.loc;
        self.remove_incomplete_snapshots()?;
        for losses in self.losses.chunk_by(|left, right| left.segment == right.segment) {
            let Some(Loss { segment, path, .. }) = losses.first() else { continue };
            let copy = loc.path(*segment, COPY);
            loc.remove(&copy)?;
            let (source, target) =
                (loc.open(path, OpenMode::Read)?, loc.open(&copy, OpenMode::Create)?);
            if let Err(error) = self.write_copy(&*source, &*target, losses) {
                let _ = loc.remove(&copy);
                return Err(StorageError::io("write", &copy, error));
            }
            loc.rename(&copy, path)?;
            loc.sync_dir()?;
            // The next start rebuilds them.
            for index in [ext::INDEX, ext::TIME_INDEX, ext::TXN_INDEX] {
                loc.remove(&loc.path(*segment, index))?;
            }
        }
        loc.sync_dir()
    }

    /// Deletes the producer snapshots that a replay has written without the lost markers.
    fn remove_incomplete_snapshots(&self) -> Result<(), StorageError> {
        let loc = &self.loc;
        let entries = loc.disk.list(&loc.dir).context("list", &loc.dir)?;
        let files = || entries.iter().filter_map(|entry| parse_name(&entry.name));
        let Some((from, _)) = files().find(|(_, kind)| *kind == UNREPLAYED) else { return Ok(()) };
        let first = files().filter(|(_, kind)| *kind == ext::LOG).map(|(base, _)| base).min();
        let from = first.map_or(from, |first| first.max(from));
        let mut later = files().filter(|(offset, kind)| *kind == ext::SNAPSHOT && *offset > from);
        later.try_for_each(|(offset, kind)| loc.remove(&loc.path(offset, kind)))
    }

    fn write_copy(
        &self,
        source: &dyn DiskFile,
        target: &dyn DiskFile,
        losses: &[Loss],
    ) -> io::Result<()> {
        let mut position = 0;
        for loss in losses {
            append_range(source, position..loss.positions.start.into(), target)?;
            target.write_at(&[IoSlice::new(&self.filling(loss)?)], target.len()?)?;
            position = loss.positions.end.into();
        }
        append_range(source, position..source.len()?, target)?;
        // Retention takes the modification time for records without timestamps.
        source.modified()?.map_or(Ok(()), |at| target.set_modified(at))?;
        target.sync()
    }

    /// Returns the batches that replace a loss. Each lies within one leader epoch.
    fn filling(&self, loss: &Loss) -> io::Result<Vec<u8>> {
        let (mut bytes, mut offset) = (Vec::new(), loss.offsets.start);
        while offset < loss.offsets.end {
            let leader_epoch = self.epochs.epoch_at(offset).unwrap_or(loss.previous_epoch);
            if let Some(marker) = self.markers.iter().find(|marker| marker.offset == offset) {
                bytes.extend(marker.encode(leader_epoch)?);
                offset = offset.plus(1);
                continue;
            }
            let epoch_starts = self.epochs.entries().iter().map(|entry| entry.start_offset);
            let bounds = epoch_starts.chain(self.markers.iter().map(|marker| marker.offset));
            let end = bounds.filter(|bound| *bound > offset).fold(loss.offsets.end, Offset::min);
            let last_offset_delta =
                i32::try_from(end.0 - offset.0 - 1).map_err(io::Error::other)?;
            bytes.extend(placeholder_for(offset, last_offset_delta, leader_epoch));
            offset = end;
        }
        Ok(bytes)
    }
}

impl NewMarker {
    fn encode(&self, leader_epoch: LeaderEpoch) -> io::Result<Vec<u8>> {
        let options = BatchOptions {
            base_offset: self.offset,
            leader_epoch,
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            ..BatchOptions::default()
        };
        let marker = EndTxnMarker { committed: self.end == TxnEnd::Commit, coordinator_epoch: 0 };
        marker.build(options, self.timestamp).map_err(io::Error::other)
    }
}
