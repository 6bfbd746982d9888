//! A batch whose records can be found by offset, and copied into a smaller batch.

use std::ops::RangeInclusive;

use super::builder::seal;
use super::header::{BATCH_HEADER_LEN, BatchHeader, Compression, with_compression};
use super::inflate::inflate;
use super::source::{SliceSource, Source};
use super::view::BatchView;
use super::walk::{RecordError, WalkLimits, record_start, walk_each};
use crate::ids::Offset;

/// The offsets of a batch's records and, unless they are too large, the decompressed records.
#[derive(Debug)]
pub struct IndexedBatch {
    header: BatchHeader,
    /// The offset delta of each record, in ascending order.
    deltas: Vec<i32>,
    records: Option<PlainRecords>,
}

#[derive(Debug)]
struct PlainRecords {
    bytes: Vec<u8>,
    /// The position of each record, followed by the end of the last one.
    positions: Vec<u32>,
}

/// Consecutive offsets of a batch that either all have a record, or all lack one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetRun {
    /// The last offset.
    pub last: Offset,
    /// `false` if compaction has removed the records.
    pub has_records: bool,
}

/// Why a batch cannot be indexed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexError {
    /// Its records exceed the limit once they are decompressed.
    TooLarge,
    /// Its CRC is wrong, or its records do not match its header.
    Corrupt,
}

impl IndexedBatch {
    /// Indexes a batch. Keeps its records if they decompress to at most `kept_bytes_max`.
    ///
    /// # Errors
    /// See [`IndexError`].
    pub fn new(
        batch: &BatchView<'_>,
        limits: &WalkLimits,
        kept_bytes_max: u32,
    ) -> Result<Self, IndexError> {
        // A copy gets a new CRC, which must not cover up a corruption.
        batch.verify_crc().map_err(|_| IndexError::Corrupt)?;
        let header = *batch.header();
        let bytes_max = limits.inflated_bytes_max.min(kept_bytes_max.into());
        let indexed = match plain_bytes(batch, bytes_max as usize)? {
            Some(bytes) => Self::with_records(header, bytes).ok_or(IndexError::Corrupt)?,
            // The records exceed the limit for decompression, and not only the one for keeping them.
            None if bytes_max == limits.inflated_bytes_max => return Err(IndexError::TooLarge),
            None => Self { header, deltas: offset_deltas(batch, limits)?, records: None },
        };
        if indexed.matches_header() { Ok(indexed) } else { Err(IndexError::Corrupt) }
    }

    fn with_records(header: BatchHeader, mut bytes: Vec<u8>) -> Option<Self> {
        let mut deltas = Vec::new();
        let mut positions = vec![0];
        let mut position = 0;
        while position < bytes.len() {
            let mut source = SliceSource::new(bytes.get(position..)?);
            let record = record_start(&mut source).ok()?;
            let size = record.end.checked_sub(source.position())?;
            source.skip(usize::try_from(size).ok()?).ok()?;
            position += usize::try_from(record.end).ok()?;
            deltas.push(record.offset_delta);
            positions.push(u32::try_from(position).ok()?);
        }
        bytes.shrink_to_fit();
        Some(Self { header, deltas, records: Some(PlainRecords { bytes, positions }) })
    }

    fn matches_header(&self) -> bool {
        let is_within = |delta: &i32| (0..=self.header.last_offset_delta).contains(delta);
        usize::try_from(self.header.records_count) == Ok(self.deltas.len())
            && self.deltas.is_sorted_by(|a, b| a < b)
            && self.deltas.iter().all(is_within)
    }

    /// The bytes that this index occupies.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let records = self.records.as_ref();
        4 * self.deltas.capacity()
            + records.map_or(0, |it| it.bytes.capacity() + 4 * it.positions.capacity())
    }

    /// Whether the records were kept, so that [`Self::select`] can copy them.
    #[must_use]
    pub const fn has_records(&self) -> bool {
        self.records.is_some()
    }

    /// Returns the run that begins at `offset`, which must belong to the batch.
    #[must_use]
    pub fn run_at(&self, offset: Offset) -> OffsetRun {
        let rest = self.deltas.get(self.index_of(offset.0)..).unwrap_or_default();
        let Some(&first) = rest.first() else {
            return OffsetRun { last: self.header.last_offset(), has_records: false };
        };
        let next_record = self.header.base_offset.plus(first.into());
        if next_record > offset {
            return OffsetRun { last: next_record.plus(-1), has_records: false };
        }
        // Bisect: the records before the first gap are as far apart as their indexes.
        let mut inside = 0;
        let mut outside = rest.len();
        while outside - inside > 1 {
            let middle = inside.midpoint(outside);
            if rest.get(middle).is_some_and(|delta| (delta - first) as usize == middle) {
                inside = middle;
            } else {
                outside = middle;
            }
        }
        OffsetRun { last: offset.plus(inside as i64), has_records: true }
    }

    /// Returns an uncompressed batch with only the records in `offsets`, which must ascend. Like a compacted batch, it
    /// keeps the rest of its header. Returns `None` if the records were not kept, or none is selected.
    #[must_use]
    pub fn select(&self, offsets: &[RangeInclusive<i64>]) -> Option<Vec<u8>> {
        let records = self.records.as_ref()?;
        let mut batch = vec![0; BATCH_HEADER_LEN];
        let mut count = 0;
        for range in offsets {
            let first = self.index_of(*range.start());
            let end = self.index_of(range.end().saturating_add(1));
            let positions = &records.positions;
            let bytes = *positions.get(first)? as usize..*positions.get(end)? as usize;
            batch.extend_from_slice(records.bytes.get(bytes)?);
            count += end - first;
        }
        let header = BatchHeader {
            attributes: with_compression(self.header.attributes, Compression::None),
            records_count: i32::try_from(count).ok().filter(|count| *count > 0)?,
            ..self.header
        };
        seal(header, batch).ok()
    }

    /// The number of records below `offset`.
    fn index_of(&self, offset: i64) -> usize {
        let wanted = offset.saturating_sub(self.header.base_offset.0);
        self.deltas.partition_point(|delta| i64::from(*delta) < wanted)
    }
}

/// Returns the decompressed records; `None` if they have more than `bytes_max` bytes.
fn plain_bytes(batch: &BatchView<'_>, bytes_max: usize) -> Result<Option<Vec<u8>>, IndexError> {
    let payload = batch.records_payload();
    match batch.header().compression().map_err(|_| IndexError::Corrupt)? {
        Compression::None => Ok((payload.len() <= bytes_max).then(|| payload.to_vec())),
        compression => inflate(compression, payload, bytes_max).map_err(|_| IndexError::Corrupt),
    }
}

fn offset_deltas(batch: &BatchView<'_>, limits: &WalkLimits) -> Result<Vec<i32>, IndexError> {
    let mut deltas = Vec::new();
    match walk_each(batch, limits, |record| deltas.push(record.offset_delta)) {
        Ok(_) => Ok(deltas),
        Err(RecordError::InflatedTooLarge { .. }) => Err(IndexError::TooLarge),
        Err(_) => Err(IndexError::Corrupt),
    }
}

#[cfg(test)]
mod tests {
    use ottla_testkit::Rng;

    use super::*;
    use crate::ids::Timestamp;
    use crate::records::{BatchBuilder, BatchOptions, Record, records};

    const LIMITS: WalkLimits = WalkLimits { inflated_bytes_max: 1 << 20 };
    const OFFSETS: RangeInclusive<i64> = 100..=160;

    /// A batch of [`OFFSETS`] from which compaction has removed some records.
    fn draw_batch(rng: &mut Rng) -> Vec<u8> {
        let compression = *rng.pick(&Compression::ALL);
        let options = BatchOptions { base_offset: Offset(100), compression, ..Default::default() };
        let mut builder = BatchBuilder::new(options);
        let percent = 1 + rng.below(100);
        for offset in OFFSETS {
            if offset == 130 || rng.chance(percent, 100) {
                let length = rng.below(300) as usize;
                let value = Some(rng.bytes(length).into());
                let (offset, timestamp) = (Offset(offset), Timestamp(offset * 7));
                let record = Record { offset, timestamp, key: None, value, headers: Vec::new() };
                builder.append_record(&record).unwrap();
            }
        }
        builder.set_last_offset(Offset(160)).unwrap();
        builder.build().unwrap()
    }

    fn decode(bytes: &[u8]) -> Vec<Record<'static>> {
        let batch = BatchView::parse(bytes).unwrap();
        batch.verify_crc().unwrap();
        records(&batch, &LIMITS).unwrap().map(|it| it.unwrap().into_owned()).collect()
    }

    #[test]
    fn runs_and_selections_agree_with_the_decoded_records() {
        for seed in 0..300 {
            let mut rng = Rng::new(seed);
            let bytes = draw_batch(&mut rng);
            let all = decode(&bytes);
            let kept_bytes_max = *rng.pick(&[0, u32::MAX]);
            let batch = BatchView::parse(&bytes).unwrap();
            let indexed = IndexedBatch::new(&batch, &LIMITS, kept_bytes_max).unwrap();
            let exists = |offset: i64| all.iter().any(|record| record.offset.0 == offset);
            for offset in OFFSETS {
                let has_records = exists(offset);
                let alike = (offset..=160).take_while(|other| exists(*other) == has_records);
                let run = OffsetRun { last: Offset(alike.last().unwrap()), has_records };
                assert_eq!(indexed.run_at(Offset(offset)), run, "seed {seed}, offset {offset}");
            }
            let ranges = [90..=100 + rng.below(20) as i64, 130..=130 + rng.below(40) as i64];
            let is_wanted = |it: &Record<'_>| ranges.iter().any(|r| r.contains(&it.offset.0));
            let wanted: Vec<_> = all.into_iter().filter(is_wanted).collect();
            let selected = indexed.select(&ranges).map(|bytes| decode(&bytes));
            assert_eq!(selected, (kept_bytes_max > 0).then_some(wanted), "seed {seed}");
        }
    }

    #[test]
    fn a_changed_batch_is_rejected_unless_its_crc_and_offsets_are_valid() {
        for seed in 0..2000 {
            let mut rng = Rng::new(seed);
            let mut bytes = draw_batch(&mut rng);
            let at = BATCH_HEADER_LEN + rng.below((bytes.len() - BATCH_HEADER_LEN) as u64) as usize;
            bytes[at] ^= 1 << rng.below(8);
            let index = |bytes| IndexedBatch::new(&BatchView::parse(bytes).unwrap(), &LIMITS, 9000);
            assert_eq!(index(&bytes).err(), Some(IndexError::Corrupt), "seed {seed}");
            let resealed = seal(BatchHeader::parse(&bytes).unwrap(), bytes.clone()).unwrap();
            if let Ok(indexed) = index(&resealed) {
                assert!(OFFSETS.contains(&indexed.run_at(Offset(100)).last.0), "seed {seed}");
            }
        }
    }
}
