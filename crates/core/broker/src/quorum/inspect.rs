//! Reads a node's copy of the metadata without changing a file, so also while the node runs.

use std::ops::ControlFlow;
use std::path::Path;

use ottla_metadata::batch::read_batch;
use ottla_metadata::{Image, Loader};
use ottla_protocol::ids::Offset;
use ottla_protocol::records::BatchView;
use ottla_raft::{LogPosition, VoterSet, decode_control};
use ottla_storage::Disk;
use ottla_storage::dirs::METADATA_LOG;

use super::segments::Place;
use super::survey::Survey;
use super::{QuorumError, divergence, snapshot, state_file};

/// Returns the metadata in `metadata_dir`: the newest intact snapshot and the intact log after it, committed or not.
///
/// # Errors
/// The files cannot be read or replayed, or would keep the node from starting.
pub fn stored_image(disk: &dyn Disk, metadata_dir: &Path) -> Result<Image, QuorumError> {
    let dir = metadata_dir.join(METADATA_LOG);
    divergence::check(disk, &dir)?;
    state_file::check(disk, &dir)?;
    let Some(survey) = survey(disk, &dir)? else { return Ok(Image::default()) };
    survey.check_recoverable()?;
    Ok(StoredMetadata::replay(survey)?.loader.image().clone())
}

/// The intact content of a metadata log.
#[derive(Default)]
pub(super) struct StoredMetadata {
    pub(super) loader: Loader,
    /// The latest voters; `None` in a static quorum.
    pub(super) voters: Option<VoterSet>,
    /// Where the log ended before it lost records.
    pub(super) lost_position: Option<LogPosition>,
}

impl StoredMetadata {
    /// Reads the intact metadata in `dir`, even if it has lost records.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Self, QuorumError> {
        survey(disk, dir)?.map_or_else(|| Ok(Self::default()), Self::replay)
    }

    fn replay(mut survey: Survey<'_>) -> Result<Self, QuorumError> {
        let mut stored = Self { lost_position: survey.lost_position(), ..Self::default() };
        if let Some(snapshot) = survey.snapshot.take() {
            stored.voters = snapshot.voters;
            // The records of the bootstrap snapshot count only once a leader has appended them to the log.
            if snapshot.id.end > Offset::ZERO {
                stored.loader = Loader::new(snapshot.image);
            }
        }
        let (start, end) = (survey.start.place, survey.end.place);
        let mut result = Ok(());
        for segment in start.segment..=end.segment {
            survey.segments.walk(start.max(Place { segment, position: 0 }), &mut |at, batch| {
                if at >= end || result.is_err() {
                    return ControlFlow::Break(None);
                }
                result = stored.apply(batch);
                ControlFlow::Continue(())
            })?;
        }
        result.map(|()| stored)
    }

    fn apply(&mut self, batch: &BatchView<'_>) -> Result<(), QuorumError> {
        let offset = batch.header().last_offset();
        let undecodable = |reason| QuorumError::Damaged { offset, reason };
        if batch.header().is_control() {
            let found = decode_control(batch).map_err(|error| undecodable(error.to_string()))?;
            self.voters = snapshot::voters_of(found).or(self.voters.take());
        }
        let (at, records) = read_batch(batch).map_err(|error| undecodable(error.to_string()))?;
        self.loader.replay_batch(at, &records).map_err(QuorumError::replay)
    }
}

fn survey<'a>(disk: &'a dyn Disk, dir: &'a Path) -> Result<Option<Survey<'a>>, QuorumError> {
    let exists = disk.exists(dir).map_err(|error| QuorumError::io("look for", dir, error))?;
    exists.then(|| Survey::read(disk, dir)).transpose()
}
