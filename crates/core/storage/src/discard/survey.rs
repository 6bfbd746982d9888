//! Reads a whole log, and lists its losses and the transactions that were open at each of them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::{Range, RangeInclusive};
use std::path::PathBuf;

use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::BATCH_HEADER_LEN;

use super::{Evidence, Loss, LostMarkers};
use crate::disk::{DiskFile, OpenMode};
use crate::epochs::EpochCache;
use crate::error::{Context, StorageError};
use crate::flush::{EPOCH_FILE, epoch_path};
use crate::location::{LogLocation, ext, parse_name};
use crate::marker::parse_marker;
use crate::producers::{Producers, TxnEnd};
use crate::recovery::{UNREPLAYED, has_raised_base};
use crate::resync::{ANY_OFFSET, Place, is_zero, resume_after};
use crate::scan::{Entry, SCAN_CHUNK, SEEK_CHUNK, Scanner, Step};
use crate::segment::{Segment, can_reach};
use crate::verify::{Cursor, Extent};

/// The sizes of a transaction marker. A delete horizon lengthens its timestamp delta.
const MARKER_BYTES: RangeInclusive<u32> = 78..=87;

/// The files of a log's directory, by the offsets in their names.
#[derive(Default)]
pub(super) struct Files {
    /// The size of each segment.
    segments: BTreeMap<Offset, u32>,
    offset_indexes: BTreeSet<Offset>,
    time_indexes: BTreeSet<Offset>,
    pub(super) txn_indexes: BTreeSet<Offset>,
    pub(super) snapshots: BTreeSet<Offset>,
    /// The offset from which a replay has passed damage.
    pub(super) unreplayed_from: Option<Offset>,
    /// Whether a transaction index was rebuilt from damaged batches.
    has_incomplete_txn_index: bool,
    has_epochs: bool,
}

/// The latest known batch of a transaction.
#[derive(Clone, Copy)]
pub(super) struct LastBatch {
    pub(super) producer_id: ProducerId,
    pub(super) epoch: ProducerEpoch,
    pub(super) offset: Offset,
    pub(super) timestamp: Timestamp,
}

/// A transaction whose marker may be among the offsets of a loss.
pub(super) struct Interrupted {
    /// The index of the loss.
    pub(super) loss: usize,
    pub(super) first_offset: Offset,
    /// The transaction's last batch before the loss.
    pub(super) last_batch: LastBatch,
    /// The producer's next intact marker.
    pub(super) next_marker: Option<Marker>,
}

#[derive(Clone, Copy)]
pub(super) struct Marker {
    pub(super) offset: Offset,
    pub(super) end: TxnEnd,
}

pub(super) struct Survey {
    pub(super) files: Files,
    pub(super) losses: Vec<Loss>,
    pub(super) interrupted: Vec<Interrupted>,
    /// The first offset and the last batch of each open transaction.
    open: BTreeMap<ProducerId, (Offset, LastBatch)>,
    latest_epoch: LeaderEpoch,
    evidence: Evidence,
}

impl Files {
    fn list(loc: &LogLocation) -> Result<Self, StorageError> {
        let mut files = Self::default();
        for entry in loc.disk.list(&loc.dir).context("list", &loc.dir)? {
            files.has_epochs |= entry.name == EPOCH_FILE;
            let Some((base, kind)) = parse_name(&entry.name) else { continue };
            let size = u32::try_from(entry.len).unwrap_or(u32::MAX);
            match kind {
                ext::LOG => drop(files.segments.insert(base, size)),
                ext::INDEX => drop(files.offset_indexes.insert(base)),
                ext::TIME_INDEX => drop(files.time_indexes.insert(base)),
                ext::TXN_INDEX => drop(files.txn_indexes.insert(base)),
                ext::SNAPSHOT => drop(files.snapshots.insert(base)),
                UNREPLAYED => {
                    files.unreplayed_from = Some(base);
                    files.has_incomplete_txn_index = size > 0;
                }
                _ if kind.ends_with(".swap") => {
                    let what = "a compaction is incomplete; start and stop the broker".to_owned();
                    return Err(StorageError::Corrupt { path: loc.dir.join(&entry.name), what });
                }
                _ => {}
            }
        }
        Ok(files)
    }

    /// A segment needs no transaction index, so only the other two show whether it has lost its indexes.
    fn has_indexes(&self, base: Offset) -> bool {
        self.offset_indexes.contains(&base) && self.time_indexes.contains(&base)
    }

    /// Returns the largest offset in a segment's indexes; -1 if there is none.
    fn last_indexed_offset(
        &self,
        loc: &LogLocation,
        extent: Extent,
    ) -> Result<Offset, StorageError> {
        if !self.has_indexes(extent.base) {
            return Ok(Offset::NONE);
        }
        Segment::existing(extent.base, extent.size, Timestamp::NONE).last_indexed_offset(loc)
    }

    pub(super) fn read_epochs(&self, loc: &LogLocation) -> Result<EpochCache, StorageError> {
        let path = epoch_path(loc);
        let bytes = if self.has_epochs { loc.read(&path)? } else { Vec::new() };
        EpochCache::parse(&String::from_utf8_lossy(&bytes)).map_err(|why| {
            let what = format!("{why}; start and stop the broker, which rebuilds the file");
            StorageError::Corrupt { path, what }
        })
    }
}

impl Survey {
    pub(super) fn run(loc: &LogLocation, evidence: Evidence) -> Result<Self, StorageError> {
        let mut survey = Self {
            files: Files::list(loc)?,
            losses: Vec::new(),
            interrupted: Vec::new(),
            open: BTreeMap::new(),
            latest_epoch: LeaderEpoch::NONE,
            evidence,
        };
        if survey.files.segments.is_empty() && evidence.recovery_point > Some(Offset::ZERO) {
            return Err(lost_end(loc.dir.to_path_buf(), Offset::ZERO));
        }
        survey.begin_open_transactions(loc)?;
        let mut segments = survey.files.segments.clone().into_iter().peekable();
        while let Some((base, size)) = segments.next() {
            let next = segments.peek().map(|(next, _)| *next);
            let end = next.unwrap_or(ANY_OFFSET.end);
            let is_gapless = evidence.gapless_from.is_some_and(|from| end > from);
            let is_active = next.is_none();
            let extent = Extent {
                base,
                end,
                size,
                is_active,
                is_end_confirmed: false,
                is_inferred: false,
                is_gapless,
            };
            survey.segment(loc, extent)?;
        }
        Ok(survey)
    }

    /// Adds the transactions that began before the first local segment.
    fn begin_open_transactions(&mut self, loc: &LogLocation) -> Result<(), StorageError> {
        let first = self.files.segments.keys().next();
        let Some(base) = first.filter(|base| self.files.snapshots.contains(base)) else {
            return Ok(());
        };
        let snapshot = Producers::from_snapshot(&loc.read(&loc.path(*base, ext::SNAPSHOT))?);
        for state in snapshot.iter().flat_map(Producers::iter) {
            let Some(offset) = state.txn_first_offset else { continue };
            let (producer_id, epoch, timestamp) =
                (state.producer_id, state.epoch, state.last_timestamp);
            self.open
                .insert(producer_id, (offset, LastBatch { producer_id, epoch, offset, timestamp }));
        }
        Ok(())
    }

    fn segment(&mut self, loc: &LogLocation, extent: Extent) -> Result<(), StorageError> {
        let path = loc.path(extent.base, ext::LOG);
        let file = loc.open(&path, OpenMode::Read)?;
        let mut cursor = Cursor::at_start(extent);
        loop {
            let mut scanner = Scanner::new(&*file, cursor.position, extent.size, SCAN_CHUNK);
            let fault = self.intact_run(&mut scanner, &mut cursor).context("read", &path)?;
            let start = Place { position: cursor.position, offset: cursor.expected };
            if self.evidence.recovery_point.is_some_and(|point| start.offset >= point) {
                return Ok(());
            }
            let file_end = Place { position: extent.size, offset: extent.end };
            let Some(mut cause) = fault else {
                if extent.is_active && self.evidence.recovery_point.is_some() {
                    return Err(lost_end(path, start.offset));
                }
                if self.is_proven_gap(loc, &cursor)? {
                    let cause = "the records are missing".to_owned();
                    self.add_loss(self.loss(loc, extent, &(start..file_end), cause));
                }
                return Ok(());
            };
            let resumed = resume_after(&*file, start, extent.size, extent.end);
            let end = match (resumed.context("read", &path)?, self.evidence.recovery_point) {
                (Some(resumed), _) => resumed,
                (None, _) if !extent.is_active => file_end,
                (None, Some(offset)) => Place { offset, ..file_end },
                (None, None) => {
                    let Some(offset) = self.end_of_tail(loc, &*file, extent, start)? else {
                        return Ok(());
                    };
                    cause.push_str("; without a recovery point, later offsets may be lost too");
                    Place { offset, ..file_end }
                }
            };
            let mut loss = self.loss(loc, extent, &(start..end), cause);
            let batch = only_batch(&*file, &loss).context("read", &path)?;
            loss.markers = self.lost_markers(loc, extent, &loss, batch)?;
            loss.producer_id = batch.and_then(|it| it.header).map(|header| header.producer_id);
            self.add_loss(loss);
            (cursor.position, cursor.expected) = (end.position, end.offset);
        }
    }

    /// Returns the offset up to which the log's corrupt tail reaches at least; `None` for preallocated space.
    fn end_of_tail(
        &self,
        loc: &LogLocation,
        file: &dyn DiskFile,
        extent: Extent,
        start: Place,
    ) -> Result<Option<Offset>, StorageError> {
        let indexed_end = self.files.last_indexed_offset(loc, extent)?.plus(1);
        let ends = self.files.snapshots.iter().copied().chain([indexed_end]);
        let end = ends.filter(|end| *end > start.offset && can_reach(extent.base, *end)).max();
        if end.is_some() {
            return Ok(end);
        }
        let is_unused = has_only_zeros(file, start.position..extent.size)
            .at("read", || loc.path(extent.base, ext::LOG))?;
        Ok((!is_unused).then(|| start.offset.plus(1)))
    }

    /// Classifies a loss that begins with corrupt bytes. `batch` is its [`only_batch`].
    fn lost_markers(
        &self,
        loc: &LogLocation,
        extent: Extent,
        loss: &Loss,
        batch: Option<Entry>,
    ) -> Result<LostMarkers, StorageError> {
        let is_data = |batch: Entry| {
            !MARKER_BYTES.contains(&batch.size) && batch.header.is_some_and(|it| !it.is_control())
        };
        if batch.is_some_and(is_data) {
            return Ok(LostMarkers::None);
        }
        let last = loss.offsets.end.plus(-1);
        let is_synced = self.evidence.recovery_point.is_some_and(|point| last < point);
        // Otherwise later segments may be lost too, with their transaction indexes.
        let ends_in_segment = loss.positions.end < extent.size
            || batch.is_some()
            || loss.offsets.start == last
            || self.files.last_indexed_offset(loc, extent)? == last;
        let has_index = self.files.has_indexes(extent.base) && !self.files.has_incomplete_txn_index;
        if is_synced && ends_in_segment && has_index {
            Ok(LostMarkers::Indexed)
        } else {
            Ok(LostMarkers::Unindexed)
        }
    }

    /// Passes the intact batches. Returns the fault of the batch at which `cursor` then stands.
    fn intact_run(
        &mut self,
        scanner: &mut Scanner<'_>,
        cursor: &mut Cursor,
    ) -> io::Result<Option<String>> {
        while !cursor.is_at_end() {
            let before = *cursor;
            match cursor.advance(scanner, &EpochCache::EMPTY, Offset::NONE)? {
                Ok(entry) if self.has_raised_base(&entry, before.expected) => {
                    *cursor = before;
                    let (got, expected) = (entry.base_offset, before.expected);
                    return Ok(Some(format!("offset {got} is out of order, expected {expected}")));
                }
                Ok(entry) => self.observe(scanner, before.position, &entry)?,
                Err(fault) => {
                    *cursor = before;
                    return Ok(Some(fault.what));
                }
            }
        }
        Ok(None)
    }

    /// Only the recovery point confirms the base offset of a log's last batch.
    fn has_raised_base(&self, entry: &Entry, expected: Offset) -> bool {
        self.evidence.recovery_point.is_some_and(|point| has_raised_base(entry, expected, point))
    }

    fn observe(
        &mut self,
        scanner: &mut Scanner<'_>,
        position: u32,
        entry: &Entry,
    ) -> io::Result<()> {
        self.latest_epoch = entry.leader_epoch;
        if entry.is_padding() {
            self.open.clear();
        }
        let Some(header) = entry.header.filter(|it| it.is_transactional() && !entry.is_empty())
        else {
            return Ok(());
        };
        if !header.is_control() {
            let (producer_id, epoch) = (header.producer_id, header.producer_epoch);
            let (offset, timestamp) = (entry.base_offset, entry.max_timestamp);
            let batch = LastBatch { producer_id, epoch, offset, timestamp };
            self.open.entry(producer_id).or_insert((offset, batch)).1 = batch;
            return Ok(());
        }
        let payload = scanner.read_entry(position, entry)?.get(BATCH_HEADER_LEN..);
        let Some(marker) = parse_marker(&header, payload.unwrap_or_default()) else {
            return Ok(());
        };
        self.open.remove(&marker.producer_id);
        for txn in &mut self.interrupted {
            if txn.last_batch.producer_id == marker.producer_id {
                txn.next_marker
                    .get_or_insert(Marker { offset: entry.base_offset, end: marker.end });
            }
        }
        Ok(())
    }

    fn is_proven_gap(&self, loc: &LogLocation, cursor: &Cursor) -> Result<bool, StorageError> {
        let Cursor { extent, expected, .. } = *cursor;
        if !extent.suspects_gap_from(expected) {
            return Ok(false);
        }
        let has_orphan =
            self.files.offset_indexes.range(expected..extent.end).any(|it| *it > extent.base);
        let has_indexes = self.files.has_indexes(extent.base);
        let segment = Segment::existing(extent.base, extent.size, Timestamp::NONE);
        Ok(extent.is_gapless || has_orphan || (has_indexes && segment.proves_gap(loc, cursor)?))
    }

    /// Describes a loss of whose batches nothing is known.
    fn loss(
        &self,
        loc: &LogLocation,
        extent: Extent,
        places: &Range<Place>,
        cause: String,
    ) -> Loss {
        Loss {
            path: loc.path(extent.base, ext::LOG),
            offsets: places.start.offset..places.end.offset,
            positions: places.start.position..places.end.position,
            cause,
            segment: extent.base,
            markers: LostMarkers::Unindexed,
            producer_id: None,
            previous_epoch: self.latest_epoch,
        }
    }

    fn add_loss(&mut self, loss: Loss) {
        if loss.markers != LostMarkers::None && !loss.offsets.is_empty() {
            let open = self.open.values();
            self.interrupted.extend(open.map(|&(first_offset, last_batch)| Interrupted {
                loss: self.losses.len(),
                first_offset,
                last_batch,
                next_marker: None,
            }));
        }
        self.losses.push(loss);
    }
}

/// Returns the header at the start of a loss, if it accounts for exactly the lost bytes and offsets.
fn only_batch(file: &dyn DiskFile, loss: &Loss) -> io::Result<Option<Entry>> {
    let Loss { positions, offsets, .. } = loss;
    let mut scanner = Scanner::new(file, positions.start, positions.end, SEEK_CHUNK);
    let Step::Entry { position, entry } = scanner.step()? else { return Ok(None) };
    let is_whole = position + entry.size == positions.end
        && offsets.start.plus(entry.offset_count()) == offsets.end;
    Ok(is_whole.then_some(entry))
}

fn has_only_zeros(file: &dyn DiskFile, positions: Range<u32>) -> io::Result<bool> {
    for position in positions.clone().step_by(SCAN_CHUNK) {
        let mut chunk = vec![0; SCAN_CHUNK.min((positions.end - position) as usize)];
        file.read_at(&mut chunk, position.into())?;
        if !is_zero(&chunk) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The error for a log that ends below its recovery point. Only the broker knows whether it can copy the rest again.
fn lost_end(path: PathBuf, end: Offset) -> StorageError {
    let what = format!(
        "the synced records from offset {end} on are missing; start and stop the broker, and run this command again"
    );
    StorageError::Corrupt { path, what }
}
