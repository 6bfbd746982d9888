//! Converts messages of format 0 and 1 into record batches, so that readers need only one format.

use std::borrow::Cow;

use super::builder::{BatchBuilder, BatchOptions, BuildError};
use super::header::{Compression, MAGIC_END};
use super::inflate::{LZ4_MAGIC, inflate, lz4_header_checksum};
use super::legacy::LegacyMessage;
use super::record::Record;
use super::view::{entries, magic_of};
use super::walk::{RecordError, WalkLimits};
use crate::ids::{Offset, Timestamp};

/// The attribute of format 1 that marks the timestamp as LogAppendTime (KIP-32).
const LOG_APPEND_TIME: u8 = 0b1000;

/// Returns the log entry as a record batch. A compressed message set loses its records below `from`: its
/// header has only its last offset, so it may begin before its segment.
///
/// # Errors
/// A message of format 0 or 1 is corrupt, or decompresses to more than `limits` allow.
pub fn upconvert<'a>(
    entry: &'a [u8],
    from: Offset,
    limits: &WalkLimits,
) -> Result<Cow<'a, [u8]>, BuildError> {
    if !is_legacy(entry) {
        return Ok(Cow::Borrowed(entry));
    }
    let outer = LegacyMessage::parse(entry)?;
    outer.verify_crc()?;
    let set = message_set(&outer, limits)?;
    let messages = || entries(&set).map(|inner| LegacyMessage::parse(inner?));
    if messages().flatten().map(|inner| inner.bytes.len()).sum::<usize>() != set.len() {
        return Err(malformed("the message set has an invalid or incomplete message").into());
    }
    let last = messages().last().ok_or(malformed("the message set is empty"))??;
    // Inner offsets are absolute in format 0, and relative in format 1 (KIP-31).
    let shift = if outer.magic == 0 { 0 } else { outer.offset.0.saturating_sub(last.offset.0) };
    let is_append_time = entry.get(MAGIC_END).is_some_and(|bits| bits & LOG_APPEND_TIME != 0);
    let options = BatchOptions {
        compression: outer.compression,
        log_append_time: outer.timestamp.filter(|_| is_append_time),
        ..BatchOptions::default()
    };
    let new_batch = |base_offset| BatchBuilder::new(BatchOptions { base_offset, ..options });
    let mut batch = None;
    for inner in messages().flatten() {
        if inner.compression != Compression::None {
            return Err(malformed("the message set is compressed twice").into());
        }
        let offset = Offset(inner.offset.0.saturating_add(shift));
        if offset >= from {
            let record = Record { offset, ..record_of(&inner)? };
            batch.get_or_insert_with(|| new_batch(offset)).append_record(&record)?;
        }
    }
    let mut batch = batch.unwrap_or_else(|| new_batch(outer.offset));
    batch.set_last_offset(outer.offset)?;
    batch.build().map(Cow::Owned)
}

/// Applies [`upconvert`] to each entry of `records`, which are copied only if one has an old format. The copy
/// ends before an entry that is incomplete or cannot be converted; the caller's next read starts there.
///
/// # Errors
/// The first entry cannot be converted.
pub fn upconvert_all<'a>(
    records: &'a [u8],
    limits: &WalkLimits,
) -> Result<Cow<'a, [u8]>, BuildError> {
    let whole = entries(records).map_while(Result::ok);
    if !whole.clone().any(is_legacy) {
        let rest = records.get(whole.map(<[u8]>::len).sum()..).filter(|rest| is_legacy(rest));
        // Readers would take an incomplete last message for a batch with a wrong magic.
        let partial = rest.filter(|rest| entries(rest).next().is_none()).map_or(0, <[u8]>::len);
        return Ok(Cow::Borrowed(records.get(..records.len() - partial).unwrap_or_default()));
    }
    let mut converted = Vec::with_capacity(records.len());
    for entry in whole {
        match upconvert(entry, Offset::ZERO, limits) {
            Ok(batch) => converted.extend_from_slice(&batch),
            Err(error) if converted.is_empty() => return Err(error),
            Err(_) => break,
        }
    }
    Ok(Cow::Owned(converted))
}

fn is_legacy(entry: &[u8]) -> bool {
    matches!(magic_of(entry), Some(0 | 1))
}

/// Returns the messages that `outer` wraps, or `outer` itself if it is not compressed.
fn message_set<'a>(
    outer: &LegacyMessage<'a>,
    limits: &WalkLimits,
) -> Result<Cow<'a, [u8]>, RecordError> {
    let (compression, inflated_bytes_max) = (outer.compression, limits.inflated_bytes_max);
    if compression == Compression::None {
        return Ok(Cow::Borrowed(outer.bytes));
    }
    let mut payload = record_of(outer)?.value.unwrap_or_default();
    // Writers of format 0 computed a wrong checksum of the LZ4 frame descriptor (KIP-57).
    if (outer.magic, compression) == (0, Compression::Lz4)
        && let Some([flags, sizes, checksum, ..]) = payload.to_mut().get_mut(LZ4_MAGIC.len()..)
    {
        *checksum = lz4_header_checksum(&[*flags, *sizes]);
    }
    inflate(compression, &payload, usize::try_from(inflated_bytes_max).unwrap_or(usize::MAX))
        .map_err(|reason| RecordError::Codec { compression, reason })?
        .map(Cow::Owned)
        .ok_or(RecordError::InflatedTooLarge { inflated_bytes_max })
}

fn record_of<'a>(message: &LegacyMessage<'a>) -> Result<Record<'a>, RecordError> {
    // The attributes and, in format 1, the timestamp precede the key.
    let key_start = MAGIC_END + 1 + message.timestamp.map_or(0, |_| size_of::<i64>());
    let mut rest = message.bytes.get(key_start..).unwrap_or_default();
    // Returns `None` for a truncated field, and `Some(None)` for a null one.
    let mut field = || {
        let (length, after) = rest.split_first_chunk()?;
        let length = usize::try_from(i32::from_be_bytes(*length)).ok();
        let (bytes, after) = after.split_at_checked(length.unwrap_or(0))?;
        rest = after;
        Some(length.map(|_| Cow::Borrowed(bytes)))
    };
    let (key, value) = field().zip(field()).ok_or(malformed("a field exceeds its message"))?;
    let timestamp = message.timestamp.unwrap_or(Timestamp::NONE);
    Ok(Record { offset: message.offset, timestamp, key, value, headers: Vec::new() })
}

const fn malformed(what: &'static str) -> RecordError {
    RecordError::Malformed { index: 0, what }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::super::deflate::Deflater;
    use super::super::{batches, crc32_append, records};
    use super::*;

    const LIMITS: WalkLimits = WalkLimits { inflated_bytes_max: 1 << 20 };

    /// A message without a key. In format 1, its timestamp is its offset plus 1000.
    fn message(magic: u8, attributes: u8, offset: i64, value: &[u8]) -> Vec<u8> {
        let sized = |bytes: &[u8]| [&(bytes.len() as i32).to_be_bytes(), bytes].concat();
        let time = &offset.wrapping_add(1000).to_be_bytes()[..8 * usize::from(magic)];
        let body = [&[magic, attributes], time, &[0xff; 4], &sized(value)].concat();
        let checked = [&crc32_append(0, &body).to_be_bytes()[..], &body].concat();
        [&offset.to_be_bytes()[..], &sized(&checked)].concat()
    }

    fn compressed(compression: Compression, bytes: &[u8]) -> Vec<u8> {
        let mut deflater = Deflater::new(compression, None, None, Vec::new()).ok().unwrap();
        deflater.push(bytes).ok().unwrap();
        deflater.finish().ok().unwrap()
    }

    fn offsets_and_times(bytes: &[u8]) -> Vec<(i64, i64)> {
        let all = batches(bytes).flat_map(|batch| records(&batch.unwrap(), &LIMITS).unwrap());
        all.map(Result::unwrap).map(|record| (record.offset.0, record.timestamp.0)).collect()
    }

    #[test]
    fn a_compressed_set_keeps_its_offsets_and_timestamps() {
        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4] {
            for (magic, flags, inner, expected) in [
                (0, 0, [10, 13], [(10, -1), (13, -1)]),
                (1, 0, [0, 3], [(10, 1000), (13, 1003)]),
                (1, LOG_APPEND_TIME, [0, 3], [(10, 1013), (13, 1013)]),
            ] {
                let mut set =
                    compressed(codec, &inner.map(|at| message(magic, 0, at, b"v")).concat());
                if (magic, codec) == (0, Compression::Lz4) {
                    set[6] = lz4_header_checksum(&set[..6]);
                }
                let entry = message(magic, flags | codec.id() as u8, 13, &set);
                let from = |offset| {
                    offsets_and_times(&upconvert(&entry, Offset(offset), &LIMITS).unwrap())
                };
                assert_eq!(from(0), expected, "{codec:?}, format {magic}");
                assert_eq!(from(11), expected[1..], "{codec:?}, format {magic}");
            }
        }
    }

    #[test]
    fn an_incomplete_last_message_is_left_out() {
        let (old, last) = (message(1, 0, 0, b"v"), message(1, 0, 1, &[0; 80]));
        for first in [old.clone(), upconvert(&old, Offset::ZERO, &LIMITS).unwrap().into_owned()] {
            let bytes = [&first[..], &last[..70]].concat();
            assert_eq!(offsets_and_times(&upconvert_all(&bytes, &LIMITS).unwrap()), [(0, 1000)]);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_corrupt_set_is_rejected_or_yields_ordered_records(
            magic in 0..2_u8,
            last in prop_oneof![0..9_i64, any::<i64>()],
            changes in prop::collection::vec((0..81_usize, any::<u8>()), 0..3),
        ) {
            let mut set = [0, 1, 2].map(|offset| message(magic, 0, offset, b"v")).concat();
            changes.into_iter().for_each(|(at, byte)| set[at] = byte);
            let entry = message(magic, 1, last, &compressed(Compression::Gzip, &set));
            if let Ok(batch) = upconvert(&entry, Offset::ZERO, &LIMITS) {
                let found = offsets_and_times(&batch);
                prop_assert!(found.is_sorted() && found.iter().all(|(at, _)| (0..=last).contains(at)));
            }
        }
    }
}
