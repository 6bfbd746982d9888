//! The chunk index, which maps positions in a segment file to positions in its `.log` object.

use std::io;
use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

/// The plug-in's limit on the binary form of the chunk sizes.
const ENCODED_BYTES_MAX: usize = 10 << 20;

/// The division of a segment file into chunks of equal size, except for the last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkIndex {
    chunk_bytes: u32,
    file_bytes: u32,
    /// The end of each chunk's zstd frame in the object; `None` if the object is the plain file.
    frame_ends: Option<Vec<u32>>,
}

impl ChunkIndex {
    /// Creates an index. An uncompressed object has no `frame_sizes`.
    pub(super) fn new(
        chunk_bytes: u32,
        file_bytes: u32,
        frame_sizes: Option<Vec<u32>>,
    ) -> Result<Self, String> {
        if chunk_bytes == 0 {
            return Err("the chunk size is 0".to_owned());
        }
        let Some(mut frames) = frame_sizes else {
            return Ok(Self { chunk_bytes, file_bytes, frame_ends: None });
        };
        let count = file_bytes.div_ceil(chunk_bytes) as usize;
        if frames.len() != count {
            return Err(format!("the index lists {} chunks, expected {count}", frames.len()));
        }
        let size_max = frame_bytes_max(chunk_bytes.min(file_bytes));
        let mut end = 0_u32;
        // Each frame's end replaces its size, which saves an allocation.
        for frame in &mut frames {
            let size = *frame;
            let is_size_valid = size > 0 && u64::from(size) <= size_max;
            end = match end.checked_add(size) {
                Some(frame_end) if is_size_valid => frame_end,
                _ => return Err(format!("the chunk at byte {end} has the invalid size {size}")),
            };
            *frame = end;
        }
        Ok(Self { chunk_bytes, file_bytes, frame_ends: Some(frames) })
    }

    /// Returns the size of the segment file.
    #[must_use]
    pub const fn file_bytes(&self) -> u32 {
        self.file_bytes
    }

    /// Whether the chunks are compressed.
    #[must_use]
    pub const fn is_compressed(&self) -> bool {
        self.frame_ends.is_some()
    }

    /// Returns the smallest range of the file that includes `range` and can be downloaded on its own.
    #[must_use]
    pub fn extent(&self, range: Range<u32>) -> Range<u32> {
        let unit = if self.is_compressed() { self.chunk_bytes } else { 1 };
        let end = range.end.div_ceil(unit).saturating_mul(unit).min(self.file_bytes);
        (range.start - range.start % unit).min(end)..end
    }

    /// Returns the range of the object that holds a result of [`ChunkIndex::extent`].
    #[must_use]
    pub fn stored_range(&self, extent: &Range<u32>) -> Range<u64> {
        let stored = |position: u32| {
            let Some(ends) = &self.frame_ends else { return position };
            let chunks = position.div_ceil(self.chunk_bytes) as usize;
            chunks.checked_sub(1).and_then(|last| ends.get(last)).copied().unwrap_or(0)
        };
        u64::from(stored(extent.start))..u64::from(stored(extent.end))
    }

    /// Turns the bytes at [`ChunkIndex::stored_range`] into those of the file.
    ///
    /// # Errors
    /// The object is truncated, or its frames are invalid or have the wrong size.
    pub fn restore(&self, extent: &Range<u32>, stored: Bytes) -> Result<Bytes, String> {
        let Range { start, end } = self.stored_range(extent);
        if start + stored.len() as u64 != end {
            let got = stored.len();
            return Err(format!("it is truncated: bytes {start} to {end} returned {got} bytes"));
        }
        if !self.is_compressed() {
            return Ok(stored);
        }
        Self::decompress(&stored, extent.len())
            .map_err(|cause| format!("bytes {start} to {end} do not decompress: {cause}"))
    }

    /// Decompresses consecutive frames, which must hold exactly `len` bytes.
    pub(crate) fn decompress(frames: &[u8], len: usize) -> Result<Bytes, String> {
        let bytes = zstd::bulk::decompress(frames, len).map_err(|error| error.to_string())?;
        if bytes.len() != len {
            return Err(format!("expected {len} bytes, got {}", bytes.len()));
        }
        Ok(bytes.into())
    }

    /// Returns the memory that the index holds on the heap.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.frame_ends.as_ref().map_or(0, |ends| ends.capacity() * size_of::<u32>())
    }

    pub(super) const fn chunk_bytes(&self) -> u32 {
        self.chunk_bytes
    }

    /// Returns the size of the last chunk before compression.
    pub(super) fn last_chunk_bytes(&self) -> u32 {
        self.file_bytes.checked_sub(1).map_or(0, |last| last % self.chunk_bytes + 1)
    }

    pub(super) fn frame_sizes(&self) -> Option<Vec<u32>> {
        let mut start = 0;
        let ends = self.frame_ends.as_ref()?;
        Some(ends.iter().map(|end| end - std::mem::replace(&mut start, *end)).collect())
    }
}

/// Returns an upper bound of the zstd frame for `len` bytes.
fn frame_bytes_max(len: u32) -> u64 {
    u64::from(len) + u64::from(len) / 128 + 1024
}

/// Encodes the manifest's `transformedChunks`: base64 of a zstd frame that holds the count, then all sizes
/// but the last as differences from their minimum, then the last size.
pub(super) fn encode_sizes(sizes: &[u32]) -> io::Result<String> {
    let mut out = (sizes.len() as u32).to_be_bytes().to_vec();
    if let Some((last, others)) = sizes.split_last() {
        if let (Some(base), Some(largest)) = (others.iter().min(), others.iter().max()) {
            let unused = ((largest - base).leading_zeros() / 8).min(3) as usize;
            out.extend(base.to_be_bytes());
            out.push(4 - unused as u8);
            for size in others {
                out.extend((size - base).to_be_bytes().into_iter().skip(unused));
            }
        }
        out.extend(last.to_be_bytes());
    }
    Ok(STANDARD.encode(zstd::bulk::compress(&out, zstd::DEFAULT_COMPRESSION_LEVEL)?))
}

/// The inverse of [`encode_sizes`].
pub(super) fn decode_sizes(text: &str) -> Result<Vec<u32>, String> {
    let frame = STANDARD.decode(text).map_err(|error| error.to_string())?;
    let declared = zstd::zstd_safe::get_frame_content_size(&frame).ok().flatten();
    let len = declared
        .and_then(|len| usize::try_from(len).ok())
        .filter(|len| *len <= ENCODED_BYTES_MAX)
        .ok_or_else(|| format!("expected a zstd frame of at most {ENCODED_BYTES_MAX} bytes"))?;
    let bytes = ChunkIndex::decompress(&frame, len)?;
    parse_sizes(&bytes).ok_or_else(|| "the list of sizes is malformed".to_owned())
}

fn parse_sizes(bytes: &[u8]) -> Option<Vec<u32>> {
    let (count, rest) = bytes.split_first_chunk::<4>()?;
    let count = u32::from_be_bytes(*count) as usize;
    if count == 0 {
        return rest.is_empty().then(Vec::new);
    }
    let (rest, last) = rest.split_last_chunk::<4>()?;
    let last = u32::from_be_bytes(*last);
    if count == 1 {
        return rest.is_empty().then(|| vec![last]);
    }
    let (base, rest) = rest.split_first_chunk::<4>()?;
    let (width, differences) = rest.split_first()?;
    let (base, width) = (u32::from_be_bytes(*base), usize::from(*width));
    if !(1..=4).contains(&width) || (count - 1).checked_mul(width)? != differences.len() {
        return None;
    }
    let sizes = differences.chunks_exact(width).map(|difference| {
        base.checked_add(difference.iter().fold(0, |sum, byte| (sum << 8) | u32::from(*byte)))
    });
    sizes.chain([Some(last)]).collect()
}
