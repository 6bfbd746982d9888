//! The records of `__remote_log_metadata`, and the snapshots of their replay.

use bytes::{BufMut, Bytes};
use ottla_protocol::crc32c;
use ottla_tiered::metadata::{decode, encode, reencode_snapshot};

/// Records that Kafka 4.4.0 wrote for one segment.
const STARTED: &str = "0100000274b93aabb9d4f14778a05b9aa307debc3c0000000000e13d7d2c0abb4bd6bdfd056245f4f69f000000000000000000000000000000000900000001000001a2ac1b6e09000001a2ac1b7b4f0200000000000000000000000000000f4510000001000101";
const FINISHED: &str = "0101000274b93aabb9d4f14778a05b9aa307debc3c0000000000e13d7d2c0abb4bd6bdfd056245f4f69f0000000001000001a2ac1b7bd2000100";

/// The input is both a record's value and a snapshot without its CRC. Whatever decodes must survive a round
/// trip.
pub fn remote_metadata(data: &[u8]) {
    if let Ok(Some(event)) = decode(Bytes::copy_from_slice(data))
        && let Ok(encoded) = encode(&event)
    {
        assert_eq!(decode(encoded), Ok(Some(event)));
    }
    if let Ok(encoded) = reencode_snapshot(with_crc(data)) {
        assert_eq!(reencode_snapshot(encoded.clone().into()).ok(), Some(encoded));
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let started = hex(STARTED);
    let mut snapshot: Vec<u8> = Vec::new();
    snapshot.put_i16(0); // version
    snapshot.put_u128(7); // metadata topic id
    snapshot.put_i32(50); // partition count
    snapshot.put_i32(48); // index
    snapshot.put_i64(1); // next offset
    snapshot.put_i64(-1); // CRC of the last batch
    snapshot.put_u32(1); // logs
    snapshot.put_slice(&started[5..25]); // topic id and partition
    snapshot.put_i64(-1); // deleted through
    snapshot.put_u32(1); // segments
    snapshot.put_u32(started.len() as u32);
    snapshot.put_slice(&started);
    assert!(reencode_snapshot(with_crc(&snapshot)).is_ok(), "the seed has an outdated format");
    vec![started, hex(FINISHED), snapshot]
}

fn with_crc(body: &[u8]) -> Bytes {
    let mut file = body.to_vec();
    file.put_u32(crc32c(body));
    file.into()
}

fn hex(text: &str) -> Vec<u8> {
    let byte = |at: usize| u8::from_str_radix(&text[at..at + 2], 16).expect("hex digits");
    (0..text.len()).step_by(2).map(byte).collect()
}
