//! Decodes Avro records to JSON. Records are untrusted, so time, memory and depth are bounded.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Buf;
use chrono::{DateTime, NaiveDate, TimeDelta};
use serde_json::Value;

use super::json::{DEPTH_MAX, Text, too_deep, too_slow};
use super::numbers;
use crate::IsLate;
use crate::avro::layout::{Layout, Node};
use crate::avro::logical::Logical;

/// The number of values between two readings of the clock. The time of a long value is linear in its output.
const CLOCK_INTERVAL: u32 = 256;

pub(super) struct Schema(Layout);

struct Reader<'a> {
    named: &'a [Node],
    rest: &'a [u8],
    /// The JSON output. Its size limit also bounds the decoding work, because every value adds output, even a
    /// value that takes no bytes in the record.
    out: Text,
    /// The limit that ended the decoding.
    exceeded: Option<String>,
    value_count: u32,
    is_late: IsLate<'a>,
    /// Whether the whole record is one `bytes` value, which Confluent's serializers write without a length.
    is_bare_bytes: bool,
    names_branches: bool,
}

impl Schema {
    pub(super) fn new(schema: &crate::avro::Schema) -> Self {
        Self(Layout::new(schema))
    }

    /// Decodes a record to JSON text.
    pub(super) fn read(
        &self,
        record: &[u8],
        names_branches: bool,
        is_late: IsLate<'_>,
    ) -> Result<String, String> {
        let is_bare_bytes = matches!(self.0.root, Node::Primitive("bytes", _));
        let mut reader =
            Reader { is_bare_bytes, names_branches, is_late, ..Reader::new(&self.0.named, record) };
        let decoded = match (reader.value(&self.0.root, 0), reader.rest.len()) {
            (None, _) => Err(reader
                .exceeded
                .unwrap_or_else(|| "the record does not match its Avro schema".to_owned())),
            (Some(()), 0) => Ok(()),
            (Some(()), left) => Err(format!(
                "the record has {left} trailing bytes that its Avro schema does not describe"
            )),
        };
        reader.out.finish(decoded)
    }
}

impl<'a> Reader<'a> {
    fn new(named: &'a [Node], rest: &'a [u8]) -> Self {
        Self {
            named,
            rest,
            out: Text::default(),
            exceeded: None,
            value_count: 0,
            is_late: &|| false,
            is_bare_bytes: false,
            names_branches: false,
        }
    }

    fn check_limits(&mut self, depth: usize) -> Result<(), String> {
        self.value_count = self.value_count.wrapping_add(1);
        if depth > DEPTH_MAX {
            return Err(too_deep());
        }
        let is_late = self.value_count.is_multiple_of(CLOCK_INTERVAL) && (self.is_late)();
        if is_late { Err(too_slow()) } else { Ok(()) }
    }

    fn value(&mut self, node: &Node, depth: usize) -> Option<()> {
        self.check_limits(depth).map_err(|limit| self.exceeded = Some(limit)).ok()?;
        match node {
            Node::Union(branches) => {
                let (label, branch) = branches.get(usize::try_from(self.long()?).ok()?)?;
                let label = if self.names_branches { label.as_ref() } else { None };
                let Some(label) = label else {
                    return self.value(branch, depth);
                };
                self.out.raw("{")?;
                self.out.key(label)?;
                self.value(branch, depth + 1)?;
                self.out.raw("}")
            }
            Node::Array(items) => {
                self.out.raw("[")?;
                self.blocks(|reader| {
                    reader.out.separate()?;
                    reader.value(items, depth + 1)
                })?;
                self.out.raw("]")
            }
            Node::Map(values) => {
                self.out.raw("{")?;
                self.blocks(|reader| {
                    let key = reader.text()?;
                    reader.out.key(&key)?;
                    reader.value(values, depth + 1)
                })?;
                self.out.raw("}")
            }
            Node::Record(fields) => {
                self.out.raw("{")?;
                for (name, field) in fields {
                    self.out.key(name)?;
                    self.value(field, depth + 1)?;
                }
                self.out.raw("}")
            }
            Node::Named(index) => self.value(self.named.get(*index)?, depth),
            Node::Enum(symbols) => {
                let symbol = symbols.get(usize::try_from(self.long()?).ok()?)?;
                self.out.value(symbol)
            }
            Node::Fixed(size, logical) => {
                let value = binary(self.take(*size)?, *logical)?;
                self.out.value(value)
            }
            Node::Primitive(name, logical) => {
                let value = self.primitive(name, *logical)?;
                self.out.value(value)
            }
        }
    }

    fn primitive(&mut self, name: &str, logical: Option<Logical>) -> Option<Value> {
        Some(match name {
            "null" => Value::Null,
            "boolean" => (self.rest.try_get_u8().ok().filter(|byte| *byte <= 1)? == 1).into(),
            "int" | "long" => {
                let count = self.long()?;
                // A date or time that is out of range shows its number.
                logical
                    .and_then(|logical| iso_8601(logical, count))
                    .map_or(count.into(), Value::from)
            }
            "float" => numbers::float(self.rest.try_get_f32_le().ok()?),
            "double" => numbers::double(self.rest.try_get_f64_le().ok()?),
            "bytes" => binary(self.bytes()?, logical)?,
            "string" => self.text()?.into(),
            _ => return None,
        })
    }

    /// Reads a zigzag varint.
    fn long(&mut self) -> Option<i64> {
        let mut number = 0u64;
        for shift in (0..64).step_by(7) {
            let byte = self.rest.try_get_u8().ok()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some((number >> 1) as i64 ^ -((number & 1) as i64));
            }
        }
        None
    }

    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..len)
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        if self.is_bare_bytes {
            return self.take(self.rest.len());
        }
        let len = usize::try_from(self.long()?).ok()?;
        self.take(len)
    }

    fn text(&mut self) -> Option<String> {
        String::from_utf8(self.bytes()?.to_vec()).ok()
    }

    /// Reads the blocks of an array or map. Each starts with its item count, and a count of 0 ends them.
    fn blocks(&mut self, mut item: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        loop {
            let mut count = self.long()?;
            if count == 0 {
                return Some(());
            }
            // A negative count is followed by the block's size in bytes.
            if count < 0 {
                count = count.checked_neg()?;
                self.long()?;
            }
            for _ in 0..count {
                item(self)?;
            }
        }
    }
}

fn binary(bytes: &[u8], logical: Option<Logical>) -> Option<Value> {
    Some(match logical {
        Some(Logical::Decimal { scale }) => numbers::decimal(bytes, scale),
        Some(Logical::BigDecimal) => {
            let mut parts = Reader::new(&[], bytes);
            numbers::decimal(parts.bytes()?, parts.long()?)
        }
        Some(Logical::Uuid) if bytes.len() == 16 => uuid(bytes).into(),
        _ => STANDARD.encode(bytes).into(),
    })
}

/// Formats bytes as a UUID.
pub fn uuid(bytes: &[u8]) -> String {
    let lengths = [4, 2, 2, 2].into_iter().scan(bytes, |rest, len| {
        let (part, after) = rest.split_at_checked(len)?;
        *rest = after;
        Some(hex::encode(part))
    });
    let mut parts: Vec<_> = lengths.collect();
    parts.push(hex::encode(bytes.get(10..).unwrap_or_default()));
    parts.join("-")
}

/// Formats a date, time or timestamp; `None` for another type or a value out of range.
fn iso_8601(logical: Logical, count: i64) -> Option<String> {
    let (per_second, zone) = match logical {
        Logical::Date => {
            let day = NaiveDate::default().checked_add_signed(TimeDelta::try_days(count)?)?;
            return Some(day.to_string());
        }
        Logical::Timestamp { per_second, is_local: false } => (per_second, "Z"),
        Logical::Timestamp { per_second, .. } | Logical::Time { per_second } => (per_second, ""),
        _ => return None,
    };
    let nanos = count.rem_euclid(per_second) * (1_000_000_000 / per_second);
    let nanos = u32::try_from(nanos).ok()?;
    let time = DateTime::from_timestamp(count.div_euclid(per_second), nanos)?;
    let is_time = matches!(logical, Logical::Time { .. });
    if is_time && !(0..86_400 * per_second).contains(&count) {
        return None;
    }
    let format = if is_time { "%H:%M:%S%.f" } else { "%Y-%m-%dT%H:%M:%S%.f" };
    Some(format!("{}{zone}", time.format(format)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::records::samples::Sample;

    const ORDER: &str = r#"{"type": "record", "name": "Order", "namespace": "exam", "fields": [
        {"name": "id", "type": "long"},
        {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        {"name": "day", "type": {"type": "int", "logicalType": "date"}},
        {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]}},
        {"name": "tags", "type": {"type": "array", "items": "string"}},
        {"name": "counts", "type": {"type": "map", "values": "int"}},
        {"name": "weight", "type": "float"},
        {"name": "before", "type": ["null", "Order"]},
        {"name": "by", "type": ["null", "exam.Person"]}]}"#;
    const PERSON: &str = r#"{"type": "record", "name": "Person", "namespace": "exam", "fields": [
        {"name": "name", "type": "string"}]}"#;

    fn schema() -> Sample {
        Sample::avro(ORDER, &[("exam.Person".to_owned(), PERSON.to_owned())]).unwrap()
    }

    const RECORD: [u8; 38] = [
        0x0e, 4, 0xff, 0x7b, 0, 0x14, 2, // 7, -1.33, 0 ms, 10 days, PAID
        2, 4, b'a', b'b', 0, // ["ab"]
        1, 8, 2, b'k', 5, 0, // {"k": -3}, with the size of its block
        0xcd, 0xcc, 0xcc, 0x3d, // 0.1
        0, 2, 8, b'B', b'o', b'b', b'!', // nothing before, by Bob!
        0, 0, 0, 0, 0, 0, 0, 0, 0,
    ];

    #[test]
    fn a_record_is_decoded_to_json_with_its_logical_types() {
        let record = &RECORD[..29];
        let value: Value = serde_json::from_str(&schema().read(record).unwrap()).unwrap();
        assert_eq!(
            value,
            serde_json::json!({
                "id": 7, "price": "-1.33", "at": "1970-01-01T00:00:00Z", "day": "1970-01-11",
                "state": "PAID", "tags": ["ab"], "counts": {"k": -3}, "weight": 0.1, "before": null,
                "by": {"name": "Bob!"},
            })
        );
        for len in 0..record.len() {
            assert!(schema().read(&record[..len]).is_err(), "{len}");
        }
        assert!(schema().read(&RECORD).unwrap_err().contains("has 9 trailing bytes"));
    }

    #[test]
    fn depth_and_output_size_are_bounded() {
        let nested = Sample::avro(
            r#"{"type": "record", "name": "A", "fields": [{"name": "a", "type": ["null", "A"]}]}"#,
            &[],
        );
        assert_eq!(nested.unwrap().read(&[2; 1 << 20]), Err(too_deep()));
        let endless = r#"{"type": "record", "name": "A", "fields": [{"name": "a", "type": "A"}]}"#;
        assert_eq!(Sample::avro(endless, &[]).unwrap().read(&[]), Err(too_deep()));
        let item = serde_json::json!({"type": "record", "name": "I", "fields": [{"name": "f".repeat(200), "type": "null"}]});
        let items = serde_json::json!({"type": "array", "items": item}).to_string();
        let half_a_million = [0xc0, 0x84, 0x3d, 0];
        let error = Sample::avro(&items, &[]).unwrap().read(&half_a_million).unwrap_err();
        assert_eq!(error, "the record is larger than 8 MiB as JSON");
        let nulls = Sample::avro(r#"{"type": "array", "items": "null"}"#, &[]).unwrap();
        let endless = [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f, 0];
        assert!(nulls.read(&endless).is_err());
        let text = Sample::avro(r#""string""#, &[]).unwrap();
        assert!(text.read(&endless).is_err());
    }

    #[test]
    fn dates_and_times_are_formatted_as_iso_8601() {
        for (schema, count, want) in [
            (Logical::Date, -1, "1969-12-31"),
            (Logical::Time { per_second: 1000 }, 3_723_004, "01:02:03.004"),
            (
                Logical::Timestamp { per_second: 1_000_000, is_local: false },
                -1,
                "1969-12-31T23:59:59.999999Z",
            ),
            (Logical::Timestamp { per_second: 1000, is_local: true }, 1000, "1970-01-01T00:00:01"),
        ] {
            assert_eq!(iso_8601(schema, count).as_deref(), Some(want));
        }
        assert_eq!(iso_8601(Logical::Date, i64::MAX), None);
    }

    #[test]
    fn unusual_schemas_and_values_are_shown() {
        let largest = [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1];
        let wrong_default = r#"{"type": "record", "name": "A", "fields": [
            {"name": "default", "type": "string", "default": null}]}"#;
        for (schema, record, want) in [
            (r#""bytes""#, &b"word"[..], r#""d29yZA==""#),
            (r#"["null", "bytes"]"#, b"\x02\x08word", r#""d29yZA==""#),
            (wrong_default, b"\x02x", r#"{"default":"x"}"#),
            (
                r#"{"type": "long", "logicalType": "timestamp-millis"}"#,
                &largest,
                "9223372036854775807",
            ),
            (r#"{"type": "int", "logicalType": "time-millis"}"#, &[1], "-1"),
            (r#"{"type": "bytes", "logicalType": "big-decimal"}"#, &[4, 4, 0xd2, 4], r#""12.34""#),
            (r#""double""#, &f64::NAN.to_le_bytes(), r#""NaN""#),
        ] {
            assert_eq!(Sample::avro(schema, &[]).unwrap().read(record).unwrap(), want, "{schema}");
        }
        assert_eq!(uuid(&[0x12; 16]), "12121212-1212-1212-1212-121212121212");
    }

    #[test]
    fn references_see_the_types_of_earlier_references() {
        let record = |name: &str, kind: Value| json!({"type": "record", "name": name, "fields": [{"name": "f", "type": kind}]});
        let part = |schema: Value| (String::new(), schema.to_string());
        let nested = part(record("x.C", record("Inner", json!("string"))));
        let parts = [nested.clone(), part(record("x.B", json!("Inner")))];
        let schema = Sample::avro(&record("A", json!("x.B")).to_string(), &parts).unwrap();
        assert_eq!(schema.read(b"\x02x").unwrap(), r#"{"f":{"f":{"f":"x"}}}"#);
        assert!(Sample::avro(r#""x.C""#, &[nested.clone(), nested]).is_ok());
    }

    #[test]
    fn logical_types_are_valid_where_another_library_accepts_them() {
        use apache_avro::Schema as Other;
        let names = "decimal big-decimal uuid date time-millis time-micros time-nanos timestamp-millis local-timestamp-nanos";
        for (kind, size) in [("int", 1), ("long", 1), ("bytes", 16), ("fixed", 3), ("fixed", 16)] {
            for name in names.split(' ') {
                for (precision, scale) in [(4, 2), (2, 2), (0, 0), (2, 3), (2, -1)] {
                    let plain = json!({"type": kind, "name": "F", "size": size, "precision": precision, "scale": scale});
                    let mut logical = plain.clone();
                    logical["logicalType"] = name.into();
                    let read = |schema: &Value| {
                        Sample::avro(&schema.to_string(), &[])
                            .unwrap()
                            .read(&vec![2; size])
                            .unwrap()
                    };
                    let other = Other::parse_str(&logical.to_string()).unwrap();
                    let is_ignored =
                        matches!(other, Other::Int | Other::Long | Other::Bytes | Other::Fixed(_));
                    assert_eq!(read(&logical) == read(&plain), is_ignored, "{logical}");
                }
            }
        }
    }
}
