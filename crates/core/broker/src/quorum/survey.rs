//! Decides which part of the stored metadata is intact, without changing a file. Startup and the offline tools share
//! this decision, and [`super::set_aside`] carries it out.
//!
//! The intact part is the newest intact snapshot and the batches that continue it. What is wrong below that snapshot
//! costs nothing. A log that ends before its [`SyncedEnd`] has lost records; any other flaw may be a torn write. Valid
//! batches after a flaw prove nothing, because a power failure can leave them too.
//!
//! A read error, and a record that cannot be decoded although its CRC is correct, are no evidence of damage: the first
//! may pass, and a later release may have written the second. Both fail the survey.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_raft::{LogPosition, SnapshotKey};
use ottla_storage::Disk;

use super::QuorumError;
use super::segments::{Chain, Flaw, Place, Segments, Stop};
use super::snapshot::{self, Snapshot};
use super::synced_end::SyncedEnd;

/// The state of the files in `__cluster_metadata-0`.
pub(super) struct Survey<'a> {
    pub(super) dir: &'a Path,
    pub(super) synced: Option<SyncedEnd>,
    /// The newest intact snapshot.
    pub(super) snapshot: Option<Snapshot>,
    /// The snapshots after it, newest first.
    pub(super) corrupt_snapshots: Vec<CorruptSnapshot>,
    pub(super) segments: Segments<'a>,
    /// The first flaw among the batches that the snapshot covers.
    pub(super) covered_defect: Option<Defect>,
    /// The first batch after the snapshot, or where it would be.
    pub(super) start: Boundary,
    /// The end of the intact batches.
    pub(super) end: Boundary,
    /// The flaw at `end`, unless the files end there.
    pub(super) defect: Option<Defect>,
    /// The end of the intact metadata.
    pub(super) position: LogPosition,
}

pub(super) struct CorruptSnapshot {
    pub(super) id: SnapshotKey,
    pub(super) error: QuorumError,
}

/// The place between two batches.
#[derive(Debug, Clone, Copy)]
pub(super) struct Boundary {
    pub(super) place: Place,
    /// The base offset of the second batch.
    pub(super) offset: Offset,
}

/// A flaw and its location.
#[derive(Debug, thiserror::Error)]
#[error("{} is invalid at offset {offset} (position {position}): {flaw}", path.display())]
pub(super) struct Defect {
    path: PathBuf,
    position: u64,
    pub(super) offset: Offset,
    pub(super) flaw: Flaw,
}

impl<'a> Survey<'a> {
    /// Reads all of the log, and the snapshots down to the first intact one.
    ///
    /// # Errors
    /// A file is unreadable. Or a snapshot is lost, and no [`SyncedEnd`] says which log the node had.
    pub(super) fn read(disk: &'a dyn Disk, dir: &'a Path) -> Result<Self, QuorumError> {
        // Read the evidence first, because the log of a running node grows.
        let synced = SyncedEnd::read(disk, dir)?;
        let (mut snapshot, mut corrupt_snapshots) = (None, Vec::new());
        let mut ids = snapshot::list(disk, dir)?;
        while snapshot.is_none()
            && let Some(id) = ids.pop()
        {
            match snapshot::load(disk, dir, id) {
                Err(error @ QuorumError::CorruptSnapshot { .. }) => {
                    corrupt_snapshots.push(CorruptSnapshot { id, error });
                }
                loaded => snapshot = Some(loaded?),
            }
        }
        let empty = SnapshotKey { end: Offset::ZERO, epoch: LeaderEpoch(0) };
        let SnapshotKey { end, epoch } = snapshot.as_ref().map_or(empty, |it| it.id);
        let start = Boundary { place: Place::default(), offset: end };
        let mut survey = Self {
            dir,
            synced,
            snapshot,
            corrupt_snapshots,
            segments: Segments::list(disk, dir)?,
            covered_defect: None,
            start,
            end: start,
            defect: None,
            position: LogPosition { epoch, end },
        };
        survey.find_start()?;
        survey.find_end()?;
        survey.check_snapshots()
    }

    /// Where the log ended before it lost records; `None` if nothing proves a loss.
    pub(super) fn lost_position(&self) -> Option<LogPosition> {
        self.synced.map(|synced| synced.position).filter(|synced| *synced > self.position)
    }

    /// Whether no power failure can have caused `defect`.
    pub(super) fn was_synced(&self, defect: &Defect) -> bool {
        self.synced.is_some_and(|synced| defect.offset < synced.position.end)
    }

    /// Fails if the node has lost records that no other voter can return.
    pub(super) fn check_recoverable(&self) -> Result<(), QuorumError> {
        let is_only_voter = self.synced.is_some_and(|synced| synced.is_only_voter);
        let Some(loss) = self.describe_loss().filter(|_| is_only_voter) else { return Ok(()) };
        let reason = format!(
            "{loss}. This node is the only voter, so it would undo committed changes. No file was \
             changed. Restore a backup, or continue with the newest intact metadata of any node: stop \
             all nodes, and run `ottla storage recover --restored` (see \"Damaged metadata\" in \
             docs/DISASTER-RECOVERY.md)"
        );
        Err(QuorumError::QuorumState { path: self.dir.to_owned(), reason })
    }

    /// Says which records are lost, and why.
    pub(super) fn describe_loss(&self) -> Option<String> {
        let lost = self.lost_position()?;
        let snapshots = self.corrupt_snapshots.iter().map(|it| it.error.to_string());
        let causes: Vec<_> = snapshots.chain(self.defect.iter().map(Defect::to_string)).collect();
        let cause = if causes.is_empty() {
            "a file is missing or too short".to_owned()
        } else {
            causes.join("; ")
        };
        Some(format!(
            "the metadata log is damaged: it was synced up to offset {} in epoch {}, but is intact only \
             up to offset {} in epoch {}, because {cause}",
            lost.end, lost.epoch, self.position.end, self.position.epoch
        ))
    }

    /// Verifies the batches that the snapshot covers, and finds the first one after it.
    fn find_start(&mut self) -> Result<(), QuorumError> {
        let LogPosition { end, epoch } = self.position;
        let mut files = self.segments.files.iter().enumerate();
        let Some((home, file)) = files.rfind(|(_, file)| file.base <= end) else { return Ok(()) };
        let home_start = Place { segment: home, position: 0 };
        let home_end = Place { segment: home, position: file.len };
        let (Stop { place, flaw }, chain) = self.walk_covered(home)?;
        if let Some(flaw) = flaw {
            let after_flaw = Place { position: place.position + 1, ..place };
            let found = if file.base == end {
                Some(home_start)
            } else {
                self.segments.find(after_flaw.max(home_start), end)?
            };
            self.start.place = found.unwrap_or(home_end);
            self.covered_defect = Some(self.defect(place, chain.end, flaw));
        } else if place == home_end && chain.end < end {
            // The log ends below the snapshot, as after a crash while the leader's was installed.
            self.start.place = home_end;
        } else {
            // A snapshot of Kafka may end inside a batch.
            self.start = Boundary { place, offset: chain.end };
            let other_epoch = chain.epoch.filter(|own| chain.end == end && *own != epoch);
            self.covered_defect =
                other_epoch.map(|own| self.defect(place, end.plus(-1), Flaw::Epoch(own, epoch)));
        }
        Ok(())
    }

    /// Follows the batches to the first flaw, or to the snapshot's end in the segment `home`.
    fn walk_covered(&self, home: usize) -> Result<(Stop, Chain), QuorumError> {
        let end = self.position.end;
        let first = self.segments.files.first().map_or(end, |first| first.base);
        let mut chain = Chain { end: first, epoch: None };
        let mut stop = Stop { place: Place::default(), flaw: None };
        for (segment, file) in self.segments.files.iter().enumerate().take(home + 1) {
            if file.base != chain.end {
                stop.flaw = Some(Flaw::Segment(file.base));
                break;
            }
            stop = self.segments.walk(Place { segment, position: 0 }, &mut |_, batch| {
                let header = batch.header();
                let spans_end = header.base_offset == chain.end && header.last_offset() >= end;
                if segment == home && spans_end {
                    return ControlFlow::Break(None);
                }
                chain
                    .append(batch)
                    .map_or_else(|it| ControlFlow::Break(Some(it)), ControlFlow::Continue)
            })?;
            if segment == home && chain.end == end {
                // A flaw here is in the first batch after the snapshot.
                stop.flaw = None;
            }
            if stop.flaw.is_some() {
                break;
            }
        }
        Ok((stop, chain))
    }

    /// Verifies the batches after the snapshot.
    fn find_end(&mut self) -> Result<(), QuorumError> {
        let snapshot = self.position;
        // No synced batch has a later epoch than the last one, unless the snapshot has replaced that log.
        let synced = self.synced.map(|synced| synced.position).filter(|synced| *synced > snapshot);
        let mut chain = Chain { end: self.start.offset, epoch: Some(snapshot.epoch) };
        let mut stop = Stop { place: self.start.place, flaw: None };
        // The state before the last batch, if that batch began an epoch.
        let mut before_epoch = None;
        for (segment, file) in self.segments.files.iter().enumerate().skip(stop.place.segment) {
            let place = stop.place.max(Place { segment, position: 0 });
            if file.base > snapshot.end && file.base != chain.end {
                stop = Stop { place, flaw: Some(Flaw::Segment(file.base)) };
                break;
            }
            stop = self.segments.walk(place, &mut |at, batch| {
                let (before, epoch) = (chain, batch.header().partition_leader_epoch);
                if let Some(synced) = synced.filter(|it| chain.end < it.end && epoch > it.epoch) {
                    return ControlFlow::Break(Some(Flaw::Epoch(epoch, synced.epoch)));
                }
                if let Err(flaw) = chain.append(batch) {
                    return ControlFlow::Break(Some(flaw));
                }
                before_epoch = (before.epoch != chain.epoch).then_some((at, before));
                ControlFlow::Continue(())
            })?;
            if stop.flaw.is_some() {
                break;
            }
        }
        if let (Some(Flaw::Epoch(..)), Some(before)) = (&stop.flaw, before_epoch) {
            // Either of the two batches may have the wrong epoch.
            (stop.place, chain) = before;
        }
        self.end = Boundary { place: stop.place, offset: chain.end };
        self.defect = stop.flaw.map(|flaw| self.defect(stop.place, chain.end, flaw));
        if let Some(epoch) = chain.epoch.filter(|_| chain.end > snapshot.end) {
            self.position = LogPosition { epoch, end: chain.end };
        }
        Ok(())
    }

    fn defect(&self, place: Place, offset: Offset, flaw: Flaw) -> Defect {
        let file = self.segments.files.get(place.segment);
        let path = file.map_or(self.dir, |file| &file.path).to_owned();
        Defect { path, position: place.position, offset, flaw }
    }

    /// Fails if a snapshot that the log does not replace is lost, and nothing says how far the node must catch up.
    fn check_snapshots(mut self) -> Result<Self, QuorumError> {
        let has_evidence = self.synced.is_some_and(|synced| synced.position.end > Offset::ZERO);
        if has_evidence {
            return Ok(self);
        }
        // The bootstrap snapshot is needed until the log has records.
        let end = self.position.end;
        let is_needed = |it: &CorruptSnapshot| it.id.end > end || end == Offset::ZERO;
        if let Some(at) = self.corrupt_snapshots.iter().position(is_needed) {
            let error = self.corrupt_snapshots.swap_remove(at).error;
            let reason = format!("{error}; restore it, or copy the newest from another node");
            return Err(QuorumError::Damaged { offset: end, reason });
        }
        let log_start = self.segments.files.first().map_or(Offset::ZERO, |first| first.base);
        snapshot::check_covers(self.dir, end, log_start)?;
        Ok(self)
    }
}
