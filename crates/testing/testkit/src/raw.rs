//! Encodes legacy and malformed log entries that the batch builder cannot produce.

use ottla_protocol::records::{crc32_append, crc32c};

/// The attributes of a transaction marker.
pub const MARKER: i16 = 0x30;
const TIMESTAMP: i64 = 1_700_000_000_000;

/// A batch of producer 9 without records or payload. The low bits of `attributes` are the codec.
pub fn empty_batch(offset: i64, attributes: i16) -> Vec<u8> {
    let (time, producer) = (TIMESTAMP.to_be_bytes(), 9_i64.to_be_bytes());
    let body = [&attributes.to_be_bytes()[..], &[0; 4], &time, &time, &producer, &[0; 10]].concat();
    let (length, crc) = (49_i32.to_be_bytes(), crc32c(&body).to_be_bytes());
    [&offset.to_be_bytes()[..], &length, &[0; 4], &[2], &crc, &body].concat()
}

/// An uncompressed message of format 0 or 1.
pub fn legacy_message(magic: u8, offset: i64, key: &[u8], value: &[u8]) -> Vec<u8> {
    let sized = |bytes: &[u8]| [&(bytes.len() as i32).to_be_bytes(), bytes].concat();
    let time = if magic == 1 { &TIMESTAMP.to_be_bytes()[..] } else { &[] };
    let body = [&[magic, 0], time, &sized(key), &sized(value)].concat();
    let message = [&crc32_append(0, &body).to_be_bytes()[..], &body].concat();
    [&offset.to_be_bytes()[..], &sized(&message)].concat()
}
