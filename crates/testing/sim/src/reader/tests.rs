use ottla_protocol::records::{Compression, crc32c};

use super::{HEADER_BYTES, MAGIC_AT, PREFIX_BYTES, batches};
use crate::records;

/// A batch of three records, whose length and CRC are valid after the edit.
fn edited(codec: Compression, edit: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = records::batch(&[1, 2, 3], 0, None, codec).to_vec();
    edit(&mut bytes);
    let (length, crc) = ((bytes.len() - PREFIX_BYTES) as i32, crc32c(&bytes[21..]));
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}

fn set_count(bytes: &mut [u8], count: i32) {
    bytes[HEADER_BYTES - 4..HEADER_BYTES].copy_from_slice(&count.to_be_bytes());
}

fn count(bytes: &[u8]) -> Result<usize, String> {
    batches(bytes)?.iter().map(|batch| Ok(batch.records()?.len())).sum()
}

#[track_caller]
fn assert_rejected(bytes: &[u8], cause: &str) {
    let result = count(bytes);
    assert!(result.as_ref().is_err_and(|error| error.contains(cause)), "{cause}: {result:?}");
}

#[test]
fn any_batch_but_the_first_may_be_truncated() {
    let batch = edited(Compression::None, |_| {});
    assert_eq!(count(&[]), Ok(0));
    for end in 1..batch.len() {
        assert_rejected(&batch[..end], "no complete batch");
        assert_eq!(count(&[&batch, &batch[..end]].concat()), Ok(3), "{end} bytes");
    }
    assert_rejected(&[&batch[..], &[0; PREFIX_BYTES]].concat(), "length 0");
}

#[test]
fn a_batch_without_a_payload_must_not_name_a_codec() {
    for codec in Compression::ALL {
        let empty = edited(codec, |bytes| {
            bytes.truncate(HEADER_BYTES);
            set_count(bytes, 0);
        });
        assert_eq!(count(&empty).is_ok(), codec == Compression::None, "{codec:?}");
    }
}

#[test]
fn the_records_must_match_the_count_and_fill_the_payload() {
    for codec in Compression::ALL {
        assert_eq!(count(&edited(codec, |_| {})), Ok(3), "{codec:?}");
        for (wrong, cause) in [(-1, "negative"), (0, "follow"), (2, "follow"), (4, "truncated")] {
            assert_rejected(&edited(codec, |bytes| set_count(bytes, wrong)), cause);
        }
        assert!(count(&edited(codec, |bytes| bytes.push(0))).is_err(), "{codec:?}");
        let truncated = edited(codec, |bytes| bytes.truncate(bytes.len() - 1));
        assert!(count(&truncated).is_err(), "{codec:?}");
    }
}

#[test]
fn invalid_headers_are_rejected() {
    for (codec, position, mask, cause) in [
        (Compression::None, MAGIC_AT, 1, "magic 3"),
        (Compression::None, 22, 5, "codec is unknown"),
        (Compression::None, 26, 3, "out of order or range"),
        (Compression::Lz4, HEADER_BYTES + 4, 0x20, "frame header"),
        (Compression::Lz4, HEADER_BYTES + 6, 1, "header checksum"),
    ] {
        assert_rejected(&edited(codec, |bytes| bytes[position] ^= mask), cause);
    }
    let mut batch = edited(Compression::None, |_| {});
    batch[30] ^= 1;
    assert_rejected(&batch, "CRC");
}
