//! Finds where a segment's intact batches resume after damage.

use std::io;
use std::ops::Range;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{BATCH_HEADER_LEN, magic_of};

use crate::disk::DiskFile;
use crate::error::{Context, StorageError};
use crate::location::{LogLocation, ext};
use crate::scan::{Entry, SCAN_CHUNK, SEEK_CHUNK, Scanner, Step};
use crate::segment::Segment;

/// All offsets that a batch can have.
pub(crate) const ANY_OFFSET: Range<Offset> = Offset::ZERO..Offset(i64::MAX);

/// The start of a batch, or of damage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) position: u32,
    pub(crate) offset: Offset,
}

impl Place {
    pub(crate) const fn of(position: u32, entry: &Entry) -> Self {
        Self { position, offset: entry.base_offset }
    }

    pub(crate) const fn after(position: u32, entry: &Entry) -> Self {
        Self { position: position + entry.size, offset: entry.next_offset() }
    }
}

/// Returns the first intact batch behind `damage` whose base offset is below `end`.
pub(crate) fn resume_after(
    file: &dyn DiskFile,
    damage: Place,
    file_size: u32,
    end: Offset,
) -> io::Result<Option<Place>> {
    // The damage includes its first offset. A batch that claims it has a corrupt base offset, such as a zeroed one.
    let offsets = damage.offset.plus(1)..end;
    // A record's value may look like a batch, so search the damaged batch itself only if its length leads nowhere.
    let mut scanner = Scanner::new(file, damage.position, file_size, SEEK_CHUNK);
    if let Step::Entry { .. } = scanner.step()? {
        match scanner.step()? {
            Step::End => return Ok(None),
            Step::Entry { position, entry }
                if offsets.contains(&entry.base_offset)
                    && scanner.verify(position, &entry)?.is_ok() =>
            {
                return Ok(Some(Place::of(position, &entry)));
            }
            Step::Entry { .. } | Step::Invalid(_) => {}
        }
    }
    find_intact_batch(file, damage.position + 1..file_size, file_size, offsets)
}

/// Returns the first batch with a correct checksum that starts at one of `positions` and of `offsets`, and ends within
/// `file_size`.
pub(crate) fn find_intact_batch(
    file: &dyn DiskFile,
    positions: Range<u32>,
    file_size: u32,
    offsets: Range<Offset>,
) -> io::Result<Option<Place>> {
    let mut scanner = Scanner::new(file, positions.start, file_size, SEEK_CHUNK);
    for start in positions.clone().step_by(SCAN_CHUNK) {
        let mut chunk =
            vec![0; (SCAN_CHUNK + BATCH_HEADER_LEN - 1).min((file_size - start) as usize)];
        let read = file.read_at(&mut chunk, start.into())?;
        chunk.truncate(read);
        if is_zero(&chunk) {
            continue;
        }
        for (header, position) in chunk.windows(BATCH_HEADER_LEN).zip(start..positions.end) {
            if magic_of(header) == Some(2)
                && let Ok(entry) = Entry::parse(header)
                && entry.size <= file_size - position
                && offsets.contains(&entry.base_offset)
                // The high byte of a valid batch's attributes is zero. Checking it rejects most
                // random data before the expensive checksum.
                && entry.header.is_some_and(|header| header.attributes >> 8 == 0)
                && scanner.verify(position, &entry)?.is_ok()
            {
                return Ok(Some(Place::of(position, &entry)));
            }
        }
    }
    Ok(None)
}

/// Whether all bytes are zero. Uses `fold` because it vectorizes, unlike `all`.
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().fold(0, |bits, byte| bits | byte) == 0
}

impl Segment {
    /// Like [`Self::find`], but passes damage that lies before `target`. If damage may contain `target`, this returns the
    /// start of the damage.
    pub(crate) fn find_past_damage(
        &self,
        loc: &LogLocation,
        target: Offset,
    ) -> Result<Option<Place>, StorageError> {
        match self.find(loc, target) {
            // A raised base offset looks like a gap.
            Ok(Some((_, entry))) if entry.base_offset > target => {}
            Err(StorageError::Corrupt { .. }) => {}
            found => return Ok(found?.map(|(position, entry)| Place::of(position, &entry))),
        }
        self.walk_to(&*self.file(loc)?, target).at("read", || loc.path(self.base, ext::LOG))
    }

    fn walk_to(&self, file: &dyn DiskFile, target: Offset) -> io::Result<Option<Place>> {
        let mut next = Place { position: 0, offset: self.base };
        loop {
            let mut scanner = Scanner::new(file, next.position, self.size, SCAN_CHUNK);
            while let Step::Entry { position, entry } = scanner.step()?
                && entry.offset_error(self.base, next.offset).is_none()
                && scanner.verify(position, &entry)?.is_ok()
                && !(entry.base_offset > next.offset && scanner.is_overlapped(&entry)?)
            {
                if entry.last_offset >= target {
                    return Ok(Some(Place::of(position, &entry)));
                }
                next = Place::after(position, &entry);
            }
            if next.position >= self.size {
                return Ok(None);
            }
            match resume_after(file, next, self.size, ANY_OFFSET.end)? {
                Some(resumed) if resumed.offset <= target => next = resumed,
                _ => return Ok(Some(next)),
            }
        }
    }
}
