//! A strict reader of record batches. It rejects what the Java consumer rejects, and shares no code with the
//! broker's reader, so a mistake that the broker's writer and reader agree on is still detected.

mod codecs;
mod cursor;
#[cfg(test)]
mod tests;

use std::borrow::Cow;

use crc_fast::CrcAlgorithm;

use self::cursor::Cursor;

/// The base offset and the length, which precede the bytes that the length counts.
const PREFIX_BYTES: usize = 12;
const HEADER_BYTES: usize = 61;
const MAGIC_AT: usize = 16;
const CODEC_MASK: i16 = 0x07;
const LOG_APPEND_TIME: i16 = 0x08;
const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;

/// A batch with a valid CRC and a decompressed payload.
pub(crate) struct Batch<'a> {
    pub(crate) base_offset: i64,
    pub(crate) last_offset: i64,
    pub(crate) producer_id: i64,
    pub(crate) producer_epoch: i16,
    attributes: i16,
    base_timestamp: i64,
    max_timestamp: i64,
    count: i32,
    payload: Cow<'a, [u8]>,
}

pub(crate) struct Record<'a> {
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) headers: Vec<(&'a [u8], Option<&'a [u8]>)>,
}

/// Reads the records field of a response. A size limit may truncate any batch but the first (KIP-74).
pub(crate) fn batches(mut bytes: &[u8]) -> Result<Vec<Batch<'_>>, String> {
    let mut found = Vec::new();
    while bytes.len() >= PREFIX_BYTES {
        let mut prefix = Cursor(bytes);
        let (base, length) = (prefix.i64()?, prefix.i32()?);
        // The consumer checks the length and the magic byte of a truncated batch too.
        if length < (HEADER_BYTES - PREFIX_BYTES) as i32 {
            return Err(format!("the batch at offset {base} has length {length}"));
        }
        if let Some(magic) = bytes.get(MAGIC_AT).filter(|magic| **magic != 2) {
            return Err(format!("the batch at offset {base} has magic {magic}"));
        }
        let Some((batch, rest)) = bytes.split_at_checked(PREFIX_BYTES + length as usize) else {
            break;
        };
        let batch = Batch::parse(base, &batch[MAGIC_AT + 1..]);
        found.push(batch.map_err(|cause| format!("the batch at offset {base}: {cause}"))?);
        bytes = rest;
    }
    if found.is_empty() && !bytes.is_empty() {
        return Err(format!("{} bytes of records contain no complete batch", bytes.len()));
    }
    Ok(found)
}

impl<'a> Batch<'a> {
    /// Parses a batch from its CRC on.
    fn parse(base_offset: i64, bytes: &'a [u8]) -> Result<Self, String> {
        let mut input = Cursor(bytes);
        let crc = u32::from_be_bytes(input.array()?);
        if u64::from(crc) != crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, input.0) {
            return Err(format!("CRC {crc:08x} does not match"));
        }
        let (attributes, last_delta) = (input.i16()?, input.i32()?);
        let (base_timestamp, max_timestamp) = (input.i64()?, input.i64()?);
        let (producer_id, producer_epoch, _sequence) = (input.i64()?, input.i16()?, input.i32()?);
        let count = input.i32()?;
        if count < 0 || last_delta < 0 {
            return Err(format!("negative count {count} or last offset delta {last_delta}"));
        }
        Ok(Self {
            base_offset,
            last_offset: base_offset + i64::from(last_delta),
            producer_id,
            producer_epoch,
            attributes,
            base_timestamp,
            max_timestamp,
            count,
            // The consumer opens the stream even if the count is zero.
            payload: codecs::decompress(attributes & CODEC_MASK, input.0)?,
        })
    }

    pub(crate) const fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    pub(crate) const fn is_control(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    /// Decodes the records, which must match the header's count and offsets and fill the payload exactly.
    pub(crate) fn records(&self) -> Result<Vec<Record<'_>>, String> {
        let (mut input, mut found, mut next) =
            (Cursor(&self.payload), Vec::new(), self.base_offset);
        for _ in 0..self.count {
            let record = self.record(input.nullable()?.ok_or("a record has no length")?)?;
            if !(next..=self.last_offset).contains(&record.offset) {
                return Err(format!("offset {} is out of order or range", record.offset));
            }
            next = record.offset + 1;
            found.push(record);
        }
        input.finish("the last record").map(|()| found)
    }

    fn record<'b>(&self, body: &'b [u8]) -> Result<Record<'b>, String> {
        let mut input = Cursor(body);
        let _attributes = input.take(1)?;
        let created = self.base_timestamp.wrapping_add(input.varlong()?);
        let offset = self.base_offset + input.varint()?;
        let (key, value) = (input.nullable()?, input.nullable()?);
        let count = usize::try_from(input.varint()?).map_err(|_| "negative header count")?;
        let mut headers = Vec::new();
        for _ in 0..count {
            headers.push((input.nullable()?.ok_or("a header has a null key")?, input.nullable()?));
        }
        input.finish("the headers of a record")?;
        let timestamp =
            if self.attributes & LOG_APPEND_TIME == 0 { created } else { self.max_timestamp };
        Ok(Record { offset, timestamp, key, value, headers })
    }
}
