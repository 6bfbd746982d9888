//! Decodes Avro records to JSON. A library parses the schema, but decoding is done here: records are
//! untrusted, so memory and depth must be bounded, and logical types such as dates should be readable.

use std::collections::BTreeMap;

use apache_avro::schema::{InnerDecimalSchema, ResolvedSchema, Schema as Avro, UuidSchema};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Buf;
use chrono::{DateTime, NaiveDate, TimeDelta};
use serde_json::Value;

use super::json::{DEPTH_MAX, Text, too_deep};

/// The largest scale of a decimal that is formatted. The schema sets the scale, so it needs a bound.
const SCALE_MAX: usize = 1000;

/// A parsed schema, with the named types that it can reference.
pub(super) struct Schema {
    schema: Avro,
    names: BTreeMap<String, Avro>,
}

struct Reader<'a> {
    names: &'a BTreeMap<String, Avro>,
    rest: &'a [u8],
    /// The JSON output. Its size limit also bounds the decoding work, because every value adds output, even a
    /// value that takes no bytes in the record.
    out: Text,
    is_too_deep: bool,
}

impl Schema {
    pub(super) fn new(schema: &str, parts: &[(String, String)]) -> Result<Self, String> {
        let failed = |error: apache_avro::Error| error.to_string();
        let parts = parts.iter().map(|(_, part)| part);
        let (schema, parts) = Avro::parse_str_with_list(schema, parts).map_err(failed)?;
        let all = parts.iter().chain([&schema]).collect();
        let resolved = ResolvedSchema::new_with_schemata(all).map_err(failed)?;
        let names = resolved.get_names().iter();
        let names = names.map(|(name, schema)| (name.fullname(None), (*schema).clone())).collect();
        drop(resolved);
        Ok(Self { schema, names })
    }

    /// Decodes a record to JSON text.
    pub(super) fn read(&self, record: &[u8]) -> Result<String, String> {
        let mut reader =
            Reader { names: &self.names, rest: record, out: Text::default(), is_too_deep: false };
        let decoded = match (reader.value(&self.schema, 0), reader.rest.len()) {
            (None, _) if reader.is_too_deep => Err(too_deep()),
            (None, _) => Err("the record does not match its Avro schema".to_owned()),
            (Some(()), 0) => Ok(()),
            (Some(()), left) => Err(format!(
                "the record has {left} trailing bytes that its Avro schema does not describe"
            )),
        };
        reader.out.finish(decoded)
    }
}

impl Reader<'_> {
    fn value(&mut self, schema: &Avro, depth: usize) -> Option<()> {
        if depth > DEPTH_MAX {
            self.is_too_deep = true;
            return None;
        }
        match schema {
            Avro::Union(union) => {
                let at = usize::try_from(self.long()?).ok()?;
                self.value(union.variants().get(at)?, depth + 1)
            }
            Avro::Array(array) => {
                self.out.raw("[")?;
                self.blocks(|reader| {
                    reader.out.separate()?;
                    reader.value(&array.items, depth + 1)
                })?;
                self.out.raw("]")
            }
            Avro::Map(map) => {
                self.out.raw("{")?;
                self.blocks(|reader| {
                    let key = reader.text()?;
                    reader.out.key(&key)?;
                    reader.value(&map.types, depth + 1)
                })?;
                self.out.raw("}")
            }
            Avro::Record(record) => {
                self.out.raw("{")?;
                for field in &record.fields {
                    self.out.key(&field.name)?;
                    self.value(&field.schema, depth + 1)?;
                }
                self.out.raw("}")
            }
            Avro::Ref { name } => {
                let schema = self.names.get(&name.fullname(None))?;
                self.value(schema, depth + 1)
            }
            _ => {
                let scalar = self.scalar(schema)?;
                self.out.value(scalar)
            }
        }
    }

    fn scalar(&mut self, schema: &Avro) -> Option<Value> {
        Some(match schema {
            Avro::Null => Value::Null,
            Avro::Boolean => Value::Bool(self.rest.try_get_u8().ok()? != 0),
            Avro::Int | Avro::Long => self.long()?.into(),
            Avro::Float => shortest(self.rest.try_get_f32_le().ok()?),
            Avro::Double => self.rest.try_get_f64_le().ok()?.into(),
            Avro::Bytes | Avro::BigDecimal => STANDARD.encode(self.bytes()?).into(),
            Avro::String | Avro::Uuid(UuidSchema::String) => self.text()?.into(),
            Avro::Uuid(UuidSchema::Bytes) => uuid(self.bytes()?).into(),
            Avro::Uuid(UuidSchema::Fixed(_)) => uuid(self.take(16)?).into(),
            Avro::Fixed(fixed) | Avro::Duration(fixed) => {
                STANDARD.encode(self.take(fixed.size)?).into()
            }
            Avro::Decimal(decimal) => {
                let digits = match &decimal.inner {
                    InnerDecimalSchema::Bytes => self.bytes()?,
                    InnerDecimalSchema::Fixed(fixed) => self.take(fixed.size)?,
                };
                format_decimal(digits, decimal.scale).into()
            }
            Avro::Enum(symbols) => {
                let at = usize::try_from(self.long()?).ok()?;
                symbols.symbols.get(at)?.clone().into()
            }
            _ => iso_8601(schema, self.long()?)?.into(),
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

    fn take(&mut self, len: usize) -> Option<&[u8]> {
        self.rest.split_off(..len)
    }

    fn bytes(&mut self) -> Option<&[u8]> {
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

/// Converts an `f32` to a JSON number by way of its shortest decimal form. A plain cast to `f64` would show
/// 0.1 as 0.10000000149011612.
fn shortest(number: f32) -> Value {
    number.to_string().parse::<f64>().map_or(Value::Null, Value::from)
}

fn uuid(bytes: &[u8]) -> String {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let lengths = [4, 2, 2, 2].into_iter().scan(bytes, |rest, len| {
        let (part, after) = rest.split_at_checked(len)?;
        *rest = after;
        Some(hex(part))
    });
    let mut parts: Vec<_> = lengths.collect();
    parts.push(hex(bytes.get(10..).unwrap_or_default()));
    parts.join("-")
}

/// Formats a big-endian two's-complement decimal. Uses base64 beyond 16 bytes or [`SCALE_MAX`].
fn format_decimal(digits: &[u8], scale: usize) -> String {
    if digits.len() > 16 || scale > SCALE_MAX {
        return STANDARD.encode(digits);
    }
    let is_negative = digits.first().is_some_and(|byte| byte & 0x80 != 0);
    let start: i128 = if is_negative { -1 } else { 0 };
    let number = digits.iter().fold(start, |all, byte| all << 8 | i128::from(*byte));
    let mut text = format!("{:0>width$}", number.unsigned_abs(), width = scale + 1);
    if scale > 0 {
        text.insert(text.len() - scale, '.');
    }
    if is_negative { format!("-{text}") } else { text }
}

/// Formats a date, time or timestamp; `None` for another type or a value out of range.
fn iso_8601(schema: &Avro, count: i64) -> Option<String> {
    let (per_second, zone) = match schema {
        Avro::Date => {
            let day = NaiveDate::default().checked_add_signed(TimeDelta::try_days(count)?)?;
            return Some(day.to_string());
        }
        Avro::TimestampMillis => (1000, "Z"),
        Avro::TimestampMicros => (1_000_000, "Z"),
        Avro::TimestampNanos => (1_000_000_000, "Z"),
        Avro::LocalTimestampMillis | Avro::TimeMillis => (1000, ""),
        Avro::LocalTimestampMicros | Avro::TimeMicros => (1_000_000, ""),
        Avro::LocalTimestampNanos => (1_000_000_000, ""),
        _ => return None,
    };
    let nanos = count.rem_euclid(per_second) * (1_000_000_000 / per_second);
    let nanos = u32::try_from(nanos).ok()?;
    let time = DateTime::from_timestamp(count.div_euclid(per_second), nanos)?;
    let is_time = matches!(schema, Avro::TimeMillis | Avro::TimeMicros);
    let format = if is_time { "%H:%M:%S%.f" } else { "%Y-%m-%dT%H:%M:%S%.f" };
    Some(format!("{}{zone}", time.format(format)))
}

#[cfg(test)]
mod tests {
    use super::*;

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

    fn schema() -> Schema {
        Schema::new(ORDER, &[("exam.Person".to_owned(), PERSON.to_owned())]).unwrap()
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
        let nested = Schema::new(
            r#"{"type": "record", "name": "A", "fields": [{"name": "a", "type": ["null", "A"]}]}"#,
            &[],
        );
        assert_eq!(nested.unwrap().read(&[2; 1 << 20]), Err(too_deep()));
        let endless = r#"{"type": "record", "name": "A", "fields": [{"name": "a", "type": "A"}]}"#;
        assert_eq!(Schema::new(endless, &[]).unwrap().read(&[]), Err(too_deep()));
        let item = serde_json::json!({"type": "record", "name": "I", "fields": [{"name": "f".repeat(200), "type": "null"}]});
        let items = serde_json::json!({"type": "array", "items": item}).to_string();
        let half_a_million = [0xc0, 0x84, 0x3d, 0];
        let error = Schema::new(&items, &[]).unwrap().read(&half_a_million).unwrap_err();
        assert_eq!(error, "the record is larger than 8 MiB as JSON");
        let nulls = Schema::new(r#"{"type": "array", "items": "null"}"#, &[]).unwrap();
        let endless = [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f, 0];
        assert!(nulls.read(&endless).is_err());
        let text = Schema::new(r#""string""#, &[]).unwrap();
        assert!(text.read(&endless).is_err());
    }

    #[test]
    fn dates_and_times_are_formatted_as_iso_8601() {
        for (schema, count, want) in [
            (Avro::Date, -1, "1969-12-31"),
            (Avro::TimeMillis, 3_723_004, "01:02:03.004"),
            (Avro::TimestampMicros, -1, "1969-12-31T23:59:59.999999Z"),
            (Avro::LocalTimestampMillis, 1000, "1970-01-01T00:00:01"),
        ] {
            assert_eq!(iso_8601(&schema, count).as_deref(), Some(want));
        }
        assert_eq!(iso_8601(&Avro::Date, i64::MAX), None);
    }

    #[test]
    fn decimals_are_formatted_with_their_scale() {
        for (digits, scale, want) in [
            (&[0x05][..], 0, "5"),
            (&[0x05], 2, "0.05"),
            (&[0xff], 1, "-0.1"),
            (&[0x04, 0xd2], 2, "12.34"),
            (&[], 2, "0.00"),
            (&[1], usize::MAX, "AQ=="),
        ] {
            assert_eq!(format_decimal(digits, scale), want);
        }
        assert_eq!(uuid(&[0x12; 16]), "12121212-1212-1212-1212-121212121212");
    }
}
