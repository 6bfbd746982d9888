//! Presents separate ranges of a segment file as one range.

use std::io::{self};
use std::ops::Range;
use std::sync::Arc;

use crate::disk::{DiskFile, read_only_methods};

/// A read-only view in which the kept ranges follow each other, from the position of the first one. It exposes no
/// file descriptor, because `sendfile` would send the omitted bytes too.
pub(super) struct SplicedFile {
    file: Arc<dyn DiskFile>,
    pieces: Vec<Piece>,
    kept_bytes: u32,
}

struct Piece {
    /// The positions in the view.
    positions: Range<u64>,
    /// The number of omitted bytes before the piece.
    shift: u64,
}

impl SplicedFile {
    /// `kept` has file positions in ascending order.
    pub(super) fn new(file: Arc<dyn DiskFile>, kept: Vec<Range<u32>>) -> Self {
        let start = kept.first().map_or(0, |range| range.start);
        let mut next = start;
        let piece = |range: Range<u32>| {
            let (position, shift) = (next, range.start - next);
            next = range.end - shift;
            Piece { positions: position.into()..next.into(), shift: shift.into() }
        };
        let pieces = kept.into_iter().map(piece).collect();
        Self { file, pieces, kept_bytes: next - start }
    }

    pub(super) const fn kept_bytes(&self) -> u32 {
        self.kept_bytes
    }

    /// Returns the pieces that end after `position`.
    fn pieces_from(&self, position: u64) -> &[Piece] {
        let first = self.pieces.partition_point(|piece| piece.positions.end <= position);
        self.pieces.get(first..).unwrap_or_default()
    }

    /// Reads omitted bytes too and then closes the gaps, because pieces can be too small for a system call each.
    fn read(
        &self,
        buf: &mut [u8],
        position: u64,
        read_file: impl Fn(&mut [u8], u64) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let mut filled = 0;
        while let pieces @ [first, ..] = self.pieces_from(position + filled as u64)
            && let Some(last) = pieces.last()
        {
            let next = position + filled as u64;
            let from = next + first.shift;
            let rest = buf.get_mut(filled..).unwrap_or_default();
            let len = rest.len().min((last.positions.end + last.shift - from) as usize);
            let room = rest.get_mut(..len).unwrap_or_default();
            let read_end = from + read_file(room, from)? as u64;
            let mut moved = 0;
            for Piece { positions, shift } in pieces {
                let source = positions.start.max(next) + shift..read_end.min(positions.end + shift);
                if source.is_empty() {
                    break;
                }
                room.copy_within(
                    (source.start - from) as usize..(source.end - from) as usize,
                    moved,
                );
                moved += (source.end - source.start) as usize;
            }
            filled += moved;
            if moved == 0 || filled == buf.len() {
                break;
            }
        }
        Ok(filled)
    }
}

#[deny(clippy::missing_trait_methods)]
impl DiskFile for SplicedFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.pieces.last().map_or(0, |piece| piece.positions.end))
    }

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.pieces.is_empty())
    }

    fn data_end(&self) -> io::Result<u64> {
        self.len()
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read(buf, position, |buf, position| self.file.read_at(buf, position))
    }

    fn read_cached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read(buf, position, |buf, position| self.file.read_cached(buf, position))
    }

    fn read_uncached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read(buf, position, |buf, position| self.file.read_uncached(buf, position))
    }

    fn fetch(&self, position: u64, len: u64) -> io::Result<()> {
        let Some(first) = self.pieces_from(position).first() else { return Ok(()) };
        let last = self.pieces_from(position.saturating_add(len)).first().or(self.pieces.last());
        let omitted = last.map_or(0, |last| last.shift - first.shift);
        self.file.fetch(position + first.shift, len.saturating_add(omitted))
    }

    read_only_methods!();
}
