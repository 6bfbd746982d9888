//! Decodes Avro records to JSON. A library parses the schema, but decoding is done here: records are
//! untrusted, so memory and depth must be bounded, and logical types such as dates should be readable.

use std::collections::BTreeMap;

use apache_avro::schema::{InnerDecimalSchema, Schema as Avro, UuidSchema};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Buf;
use chrono::{DateTime, NaiveDate, TimeDelta};
use serde_json::{Value, json};

use super::json::{DEPTH_MAX, Text, too_deep};
use super::numbers;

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
    /// Whether the whole record is one `bytes` value, which Confluent's serializers write without a length.
    is_bare_bytes: bool,
    names_branches: bool,
}

impl Schema {
    /// Parses a schema. `parts` are the schemas that it references, each after those that it references itself.
    pub(super) fn new(schema: &str, parts: &[(String, String)]) -> Result<Self, String> {
        // As the fields of one record, the schemas are parsed in order and see each other's nested types.
        let mut fields = Vec::new();
        for text in parts.iter().map(|(_, part)| part.as_str()).chain([schema]) {
            let mut part = serde_json::from_str(text).map_err(|error| error.to_string())?;
            remove_unused_attributes(&mut part);
            fields.push(json!({"name": format!("part{}", fields.len()), "type": part}));
        }
        let all = json!({"type": "record", "name": "OttlaSchemaParts", "fields": fields});
        let all = Avro::parse_str(&all.to_string()).map_err(|error| error.to_string())?;
        let Avro::Record(mut all) = all else { return Err("invalid Avro schema".to_owned()) };
        let mut names = BTreeMap::new();
        all.fields.iter().try_for_each(|field| collect_names(&field.schema, &mut names))?;
        Ok(Self { schema: all.fields.pop().ok_or("invalid Avro schema")?.schema, names })
    }

    /// Decodes a record to JSON text.
    pub(super) fn read(&self, record: &[u8]) -> Result<String, String> {
        self.read_with(record, false)
    }

    pub(super) fn read_with(&self, record: &[u8], names_branches: bool) -> Result<String, String> {
        let is_bare_bytes = match &self.schema {
            Avro::Bytes | Avro::BigDecimal | Avro::Uuid(UuidSchema::Bytes) => true,
            Avro::Decimal(decimal) => matches!(decimal.inner, InnerDecimalSchema::Bytes),
            _ => false,
        };
        let mut reader =
            Reader { is_bare_bytes, names_branches, ..Reader::new(&self.names, record) };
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

impl<'a> Reader<'a> {
    fn new(names: &'a BTreeMap<String, Avro>, rest: &'a [u8]) -> Self {
        Self {
            names,
            rest,
            out: Text::default(),
            is_too_deep: false,
            is_bare_bytes: false,
            names_branches: false,
        }
    }

    fn value(&mut self, schema: &Avro, depth: usize) -> Option<()> {
        if depth > DEPTH_MAX {
            self.is_too_deep = true;
            return None;
        }
        match schema {
            Avro::Union(union) => {
                let at = usize::try_from(self.long()?).ok()?;
                let (branch, others) = (union.variants().get(at)?, union.variants().len() - 1);
                if !self.names_branches
                    || matches!(branch, Avro::Null)
                    || others == usize::from(union.is_nullable())
                {
                    return self.value(branch, depth + 1);
                }
                self.out.raw("{")?;
                self.out.key(&label(branch)?)?;
                self.value(branch, depth + 1)?;
                self.out.raw("}")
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
            Avro::Boolean => (self.rest.try_get_u8().ok().filter(|byte| *byte <= 1)? == 1).into(),
            Avro::Int | Avro::Long => self.long()?.into(),
            Avro::Float => numbers::float(self.rest.try_get_f32_le().ok()?),
            Avro::Double => numbers::double(self.rest.try_get_f64_le().ok()?),
            Avro::Bytes => STANDARD.encode(self.bytes()?).into(),
            Avro::BigDecimal => {
                let mut parts = Reader::new(self.names, self.bytes()?);
                numbers::decimal(parts.bytes()?, parts.long()?)
            }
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
                numbers::decimal(digits, i64::try_from(decimal.scale).ok()?)
            }
            Avro::Enum(symbols) => {
                let at = usize::try_from(self.long()?).ok()?;
                symbols.symbols.get(at)?.clone().into()
            }
            // The remaining types are dates and times. One that is out of range shows its number.
            _ => {
                let count = self.long()?;
                iso_8601(schema, count).map_or(count.into(), Value::from)
            }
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

/// Removes the attributes that decoding does not need. The library rejects invalid ones, such as a default of
/// the wrong type, which registries accept.
fn remove_unused_attributes(schema: &mut Value) {
    match schema {
        Value::Object(members) => {
            members.retain(|name, _| !["default", "doc", "aliases", "order"].contains(&&**name));
            members.values_mut().for_each(remove_unused_attributes);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_unused_attributes),
        _ => {}
    }
}

/// Adds the named types that a schema defines to `names`.
fn collect_names(schema: &Avro, names: &mut BTreeMap<String, Avro>) -> Result<(), String> {
    let name = match schema {
        Avro::Array(array) => return collect_names(&array.items, names),
        Avro::Map(map) => return collect_names(&map.types, names),
        Avro::Union(union) => {
            return union.variants().iter().try_for_each(|variant| collect_names(variant, names));
        }
        Avro::Record(record) => {
            record.fields.iter().try_for_each(|field| collect_names(&field.schema, names))?;
            &record.name
        }
        Avro::Enum(symbols) => &symbols.name,
        Avro::Fixed(fixed) | Avro::Duration(fixed) | Avro::Uuid(UuidSchema::Fixed(fixed)) => {
            &fixed.name
        }
        Avro::Decimal(decimal) => match &decimal.inner {
            InnerDecimalSchema::Fixed(fixed) => &fixed.name,
            InnerDecimalSchema::Bytes => return Ok(()),
        },
        _ => return Ok(()),
    };
    let name = name.fullname(None);
    match names.insert(name.clone(), schema.clone()) {
        Some(other) if other != *schema => Err(format!("the type {name} has two definitions")),
        _ => Ok(()),
    }
}

/// The name of a union's branch in Avro's JSON encoding.
fn label(branch: &Avro) -> Option<String> {
    match (branch, branch.name()) {
        (_, Some(name)) => Some(name.fullname(None)),
        (Avro::Array(_), _) => Some("array".to_owned()),
        (Avro::Map(_), _) => Some("map".to_owned()),
        _ => {
            let json = serde_json::to_value(branch).ok()?;
            json.get("type").unwrap_or(&json).as_str().map(str::to_owned)
        }
    }
}

/// Formats bytes as a UUID.
pub fn uuid(bytes: &[u8]) -> String {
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
    if is_time && !(0..86_400 * per_second).contains(&count) {
        return None;
    }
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
            assert_eq!(Schema::new(schema, &[]).unwrap().read(record).unwrap(), want, "{schema}");
        }
        assert_eq!(uuid(&[0x12; 16]), "12121212-1212-1212-1212-121212121212");
    }

    #[test]
    fn references_see_the_types_of_earlier_references() {
        let record = |name: &str, kind: Value| json!({"type": "record", "name": name, "fields": [{"name": "f", "type": kind}]});
        let part = |schema: Value| (String::new(), schema.to_string());
        let nested = part(record("x.C", record("Inner", json!("string"))));
        let parts = [nested.clone(), part(record("x.B", json!("Inner")))];
        let schema = Schema::new(&record("A", json!("x.B")).to_string(), &parts).unwrap();
        assert_eq!(schema.read(b"\x02x").unwrap(), r#"{"f":{"f":{"f":"x"}}}"#);
        assert!(Schema::new(r#""x.C""#, &[nested.clone(), nested.clone()]).is_ok());
        let conflict = [nested, part(record("x.Inner", json!("long")))];
        let error = Schema::new(r#""x.Inner""#, &conflict).err().unwrap();
        assert!(error.contains("x.Inner"), "{error}");
    }
}
