//! Recursive schemas and records for them, shared by the tests here and the fuzz target `records`.
#![allow(clippy::unwrap_used, reason = "only tests and the fuzz target call this")]

use std::sync::LazyLock;

use prost_reflect::prost::encoding::encode_varint;

use super::{Schema, json};
use crate::Format;

const AVRO: &str = r#"{"type": "record", "name": "Node", "fields": [
    {"name": "next", "type": ["null", "Node"]},
    {"name": "children", "type": {"type": "array", "items": "Node"}},
    {"name": "counts", "type": {"type": "map", "values": ["double", "string",
        {"type": "long", "logicalType": "timestamp-micros"},
        {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
        {"type": "record", "name": "Rest", "fields": [
            {"name": "flag", "type": "boolean"}, {"name": "ratio", "type": "float"},
            {"name": "day", "type": {"type": "int", "logicalType": "date"}},
            {"name": "time", "type": {"type": "long", "logicalType": "time-micros"}},
            {"name": "big", "type": {"type": "bytes", "logicalType": "big-decimal"}},
            {"name": "id", "type": {"type": "bytes", "logicalType": "uuid"}},
            {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["A", "B"]}},
            {"name": "empty", "type": {"type": "array", "items": {"type": "fixed", "name": "Empty", "size": 0}}}]}]}}]}"#;

const PROTOBUF: &str = r#"syntax = "proto2";
    import "google/protobuf/any.proto"; import "google/protobuf/struct.proto";
    import "google/protobuf/timestamp.proto"; import "google/protobuf/duration.proto";
    message Node {
        optional google.protobuf.Any detail = 1;
        repeated Node children = 2;
        optional group Part = 3 { optional Node node = 1; }
        repeated int32 numbers = 4 [packed = true];
        map<string, google.protobuf.Any> details = 5;
        optional google.protobuf.Struct free = 6;
        optional google.protobuf.Timestamp at = 7;
        optional google.protobuf.Duration took = 8;
        extensions 9 to 10;
    }
    extend Node { optional google.protobuf.Any extra = 9; }"#;

/// An Avro `Node` with a `Rest`.
const AVRO_REST: [u8; 23] = [0, 0, 0, 2, 0, 8, 1, 0, 0, 0, 0, 2, 2, 6, 2, 7, 2, 2, 9, 2, 4, 0, 0];

/// A decoder for a schema and the names and texts of its references, without a registry.
pub(super) struct Sample(Schema);

impl Sample {
    pub(super) fn avro(text: &str, parts: &[(String, String)]) -> Result<Self, String> {
        Self::new(Format::Avro, text, parts)
    }

    pub(super) fn protobuf(text: &str, parts: &[(String, String)]) -> Result<Self, String> {
        Self::new(Format::Protobuf, text, parts)
    }

    fn new(format: Format, text: &str, parts: &[(String, String)]) -> Result<Self, String> {
        let (loaded, _) = super::load::parse(format, text, parts, &|| false)
            .map_err(|error| error.to_string())?;
        Ok(Self(loaded.into()))
    }

    pub(super) fn read(&self, record: &[u8]) -> Result<String, String> {
        Ok(self.0.read(record, false, &|| false)?.1)
    }
}

/// Decodes a format byte (Avro, Protobuf or JSON) followed by a record, and asserts that the output is valid
/// JSON within the size limit.
pub fn decode(input: &[u8]) -> Result<String, String> {
    static SCHEMAS: LazyLock<(Sample, Sample)> = LazyLock::new(|| {
        let protobuf = Sample::protobuf(PROTOBUF, &[]);
        (Sample::avro(AVRO, &[]).unwrap(), protobuf.unwrap())
    });
    let (format, record) = input.split_first().ok_or("no format")?;
    let text = match format % 3 {
        0 => SCHEMAS.0.read(record),
        1 => SCHEMAS.1.read(record),
        _ => json::read(record),
    }?;
    assert!(text.len() <= json::TEXT_BYTES_MAX);
    assert!(serde_json::from_str::<serde::de::IgnoredAny>(&text).is_ok(), "{text}");
    Ok(text)
}

/// Valid inputs for [`decode`].
pub fn seeds() -> Vec<Vec<u8>> {
    let free = field(6, &field(1, &[field(1, b"k"), field(2, &field(3, b"v"))].concat()));
    let times = [field(7, &[8, 1, 16, 1]), field(8, &[8, 1]), field(4, &[1, 2, 3])].concat();
    let mut seeds = vec![
        vec![0, 2, 0, 0, 0, 2, 0, 0, 0, 0, 6, 2, b'a', 4, 1, 2, b'b', 6, 2, 7, 2, b'c', 2, 0, 0],
        AVRO_REST.to_vec(),
        [&[1, 0][..], &free, &times].concat(),
        [&[2][..], br#"{"a": [1.5, "\"", null, {}]}"#].concat(),
    ];
    seeds.extend(NESTINGS.map(|nest| nested(nest, 3)));
    seeds
}

type Nesting = fn(&[u8]) -> Vec<u8>;

/// Every way for a Protobuf `Node` to contain another.
const NESTINGS: [Nesting; 7] = [
    |node| field(2, node),
    |node| field(1, &any(node)),
    // An `Any` split over two occurrences of its field, one with the payload and one with the type.
    |node| [field(1, &field(2, node)), field(1, &field(1, b"x/Node"))].concat(),
    |node| field(5, &[field(1, b"k"), field(2, &any(node))].concat()),
    |node| field(9, &any(node)),
    |node| [&[3 << 3 | 3][..], &field(1, node), &[3 << 3 | 4]].concat(),
    // A group that the schema does not know.
    |node| [&[15 << 3 | 3][..], node, &[15 << 3 | 4]].concat(),
];

fn nested(nest: Nesting, levels: usize) -> Vec<u8> {
    [vec![1, 0], (0..levels).fold(Vec::new(), |node, _| nest(&node))].concat()
}

fn any(node: &[u8]) -> Vec<u8> {
    [field(1, b"type.googleapis.com/Node"), field(2, node)].concat()
}

fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let mut field = vec![number << 3 | 2];
    encode_varint(bytes.len() as u64, &mut field);
    field.extend_from_slice(bytes);
    field
}

#[cfg(test)]
mod tests {
    use ottla_testkit::Rng;

    use super::*;

    #[test]
    fn protobuf_nesting_of_every_kind_is_bounded() {
        for (kind, nest) in NESTINGS.into_iter().enumerate() {
            // The deepest record that is accepted has to fit on the stack, too.
            let accepted = (1..=200).take_while(|levels| decode(&nested(nest, *levels)).is_ok());
            let levels = accepted.count();
            assert!((30..=json::DEPTH_MAX).contains(&levels), "kind {kind}: {levels} levels");
            assert_eq!(decode(&nested(nest, 2000)), Err(json::too_deep()), "kind {kind}");
        }
    }

    #[test]
    fn a_protobuf_record_of_many_small_values_is_rejected_before_it_is_decoded() {
        let children = field(2, &field(4, &[1])).repeat(200_000);
        for record in [field(1, &any(&children)), children, field(4, &[1; 1 << 20])] {
            let error = decode(&[&[1, 0][..], &record].concat()).unwrap_err();
            assert_eq!(error, "decoding the record takes more than 32 MiB");
        }
    }

    #[test]
    fn an_extreme_avro_number_at_any_position_decodes_to_json_or_fails() {
        for number in [u64::MAX, u64::MAX - 1] {
            for at in 1..AVRO_REST.len() {
                let mut input = AVRO_REST[..at].to_vec();
                encode_varint(number, &mut input);
                input.extend(&AVRO_REST[at + 1..]);
                // Only the date and the time can have any value.
                assert_eq!(decode(&input).is_ok(), matches!(at, 11 | 12), "{number} at {at}");
            }
        }
    }

    #[test]
    fn corrupt_records_decode_to_json_or_fail() {
        let seeds = seeds();
        for seed in &seeds {
            assert!(decode(seed).is_ok(), "{seed:?}: {:?}", decode(seed));
        }
        let mut rng = Rng::new(34);
        for _ in 0..20_000 {
            let mut input = rng.pick(&seeds).clone();
            for _ in 0..rng.between(1, 4) {
                let at = rng.below(input.len() as u64) as usize;
                match rng.below(3) {
                    0 => input[at] = rng.next_u64() as u8,
                    1 => input.insert(at, rng.next_u64() as u8),
                    _ => input.extend_from_within(at..),
                }
            }
            let _ = decode(&input);
        }
    }
}
