//! Builds a Protobuf message from the standard JSON mapping, or from what the decoder prints.
//!
//! The library's reader may change the last digit of a double, and rejects an empty `Any`. It reads only the simple values here.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bigdecimal::BigDecimal;
use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::Any;
use prost_reflect::{Cardinality, DynamicMessage, Kind, MessageDescriptor, ReflectMessage, Value};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::json::{DEPTH_MAX, too_deep};
use super::protobuf_json::{FORMATTED, WRAPPERS, well_known_name};
use super::protobuf_limits::{MESSAGE_BYTES, VALUE_BYTES};
use crate::budget::{Budget, Error, reject};
use crate::json_size::structure;
use crate::protobuf::pool::written_name;
use crate::verdict::choices;
use crate::verdict::{Stop, violation};

/// The time to parse a decimal is quadratic in its length.
const DECIMAL_BYTES_MAX: usize = 2000;
/// The library measures a value once for each message around it, and nothing can interrupt that. So the budget
/// counts a value again for this many levels.
const LEVELS_PER_CHARGE: usize = 8;
/// The estimated memory of an item or a member before its value is built.
const PART_BYTES: usize = 32;

type Members<'a> = BTreeMap<String, &'a str>;
type Built<T> = Result<T, Stop>;

#[derive(Clone, Copy)]
struct Input<'a> {
    depth: usize,
    budget: &'a Budget<'a>,
}

/// Appends the encoded message.
pub(super) fn write(
    kind: &MessageDescriptor,
    json: &str,
    out: &mut Vec<u8>,
    budget: &Budget<'_>,
) -> Result<(), Error> {
    serde_json::from_str::<IgnoredAny>(json).map_err(|error| Error::Invalid(error.to_string()))?;
    // Each level splits its text again. A message takes at most two levels of JSON: its object, and a list or map around it.
    let mut depth = 0_usize;
    for byte in structure(json.as_bytes()) {
        depth += usize::from(matches!(byte, b'[' | b'{'));
        depth -= usize::from(matches!(byte, b']' | b'}'));
        if depth > 2 * (DEPTH_MAX + 2) {
            reject!("{}", too_deep());
        }
    }
    let message = Input { depth: 0, budget }.message(kind, json.trim_ascii());
    match violation(message.map(|message| out.extend(message.encode_to_vec())))? {
        Some(found) => reject!("#{}: {}", found.path, found.description),
        None => Ok(()),
    }
}

impl Input<'_> {
    fn message(mut self, kind: &MessageDescriptor, json: &str) -> Built<DynamicMessage> {
        if self.depth > DEPTH_MAX {
            reject!("{}", too_deep());
        }
        self.depth += 1;
        self.budget.allocate(MESSAGE_BYTES)?;
        let only_field = match (well_known_name(kind), json.chars().next()) {
            ("Any", _) => return self.any(kind, self.members(json)?),
            ("Struct", _) => "fields",
            ("ListValue", _) => "values",
            ("Value", Some('{')) => "struct_value",
            ("Value", Some('[')) => "list_value",
            ("Value", Some('-' | '0'..='9')) => "number_value",
            (name, _) if WRAPPERS.contains(&name) => "value",
            (name, Some('{')) if !FORMATTED.contains(&name) => {
                return self.fields(kind, self.members(json)?);
            }
            _ if kind.full_name() == "confluent.type.Decimal" => {
                return decimal(kind, json.trim_matches('"'))
                    .ok_or_else(|| invalid("expected a decimal"));
            }
            (name, _) => {
                // Each byte of a mask can begin a path.
                let paths = if name == "FieldMask" { json.len() } else { 0 };
                self.allocate_values(paths)?;
                return standard(kind.clone(), json);
            }
        };
        let (mut message, field) =
            (DynamicMessage::new(kind.clone()), kind.get_field_by_name(only_field));
        let field = field
            .ok_or_else(|| invalid(format!("{} lacks the field {only_field}", kind.full_name())))?;
        message
            .try_set_field(&field, self.field(&field.kind(), field.cardinality(), json)?)
            .map_err(invalid)?;
        Ok(message)
    }

    fn fields(self, kind: &MessageDescriptor, members: Members<'_>) -> Built<DynamicMessage> {
        let mut message = DynamicMessage::new(kind.clone());
        for (name, json) in members {
            self.member(&mut message, &name, json).map_err(|stop| stop.within(&name))?;
        }
        match kind
            .fields()
            .find(|field| field.cardinality() == Cardinality::Required && !message.has_field(field))
        {
            Some(field) => Err(invalid(format!(
                "the required field {} is missing",
                written_name(field.full_name())
            ))),
            None => Ok(message),
        }
    }

    fn member(self, message: &mut DynamicMessage, name: &str, json: &str) -> Built<()> {
        let owner = message.descriptor();
        let read = |kind: Kind, cardinality| {
            let is_absent =
                json == "null" && (cardinality == Cardinality::Repeated || !has_null(&kind));
            (!is_absent).then(|| self.field(&kind, cardinality, json)).transpose()
        };
        if let Some(field) =
            owner.get_field_by_json_name(name).or_else(|| owner.get_field_by_name(name))
        {
            let Some(value) = read(field.kind(), field.cardinality())? else { return Ok(()) };
            if let Some(oneof) = field.containing_oneof()
                && oneof.fields().any(|other| message.has_field(&other))
            {
                return Err(invalid(format!(
                    "another field of the oneof {} is set",
                    written_name(oneof.name())
                )));
            }
            return message.try_set_field(&field, value).map_err(invalid);
        }
        let extension = owner
            .get_extension_by_json_name(name)
            .ok_or_else(|| invalid(format!("{} has no such field", owner.full_name())))?;
        if let Some(value) = read(extension.kind(), extension.cardinality())? {
            message.set_extension(&extension, value);
        }
        Ok(())
    }

    fn field(self, kind: &Kind, cardinality: Cardinality, json: &str) -> Built<Value> {
        if cardinality != Cardinality::Repeated {
            return self.value(kind, json);
        }
        let Some(entry) = kind.as_message().filter(|entry| entry.is_map_entry()) else {
            let items = self.split(json, '[')?.into_iter().enumerate();
            let items = items.map(|(index, item)| {
                self.value(kind, item).map_err(|stop| stop.within(&index.to_string()))
            });
            return items.collect::<Built<_>>().map(Value::List);
        };
        let (keys, values) =
            (entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind());
        let entry = |key: &str, value: &str| -> Built<_> {
            let key = if keys == Kind::Bool {
                key.to_owned()
            } else {
                serde_json::Value::from(key).to_string()
            };
            let key =
                self.value(&keys, &key)?.into_map_key().ok_or_else(|| invalid("invalid key"))?;
            Ok((key, self.value(&values, value)?))
        };
        let entries = self
            .members(json)?
            .into_iter()
            .map(|(key, value)| entry(&key, value).map_err(|stop| stop.within(&key)));
        entries.collect::<Built<_>>().map(Value::Map)
    }

    fn value(self, kind: &Kind, json: &str) -> Built<Value> {
        self.allocate_values(1)?;
        let simple = |wrapper| -> Built<Value> {
            Ok(standard(wrapper, json)?
                .take_field_by_number(1)
                .unwrap_or_else(|| kind.default_value()))
        };
        match kind {
            Kind::Message(inner) => self.message(inner, json).map(Value::Message),
            Kind::Enum(_) if json == "null" && has_null(kind) => Ok(Value::EnumNumber(0)),
            Kind::Enum(inner) => {
                let named =
                    || Some(inner.get_value_by_name(&parse::<String>(json).ok()?)?.number());
                let number = json.parse().ok().or_else(named);
                number.map(Value::EnumNumber).ok_or_else(|| {
                    let names = choices(inner.values().map(|it| it.name().to_owned()));
                    invalid(format!("{json:.200} is not a constant{names}"))
                })
            }
            Kind::Double => json
                .parse()
                .ok()
                .filter(|it: &f64| it.is_finite())
                .map_or_else(|| simple(0_f64.descriptor()), |it| Ok(Value::F64(it))),
            Kind::Float => json
                .parse()
                .ok()
                .filter(|it: &f32| it.is_finite())
                .map_or_else(|| simple(0_f32.descriptor()), |it| Ok(Value::F32(it))),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => simple(0_i32.descriptor()),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => simple(0_i64.descriptor()),
            Kind::Uint32 | Kind::Fixed32 => simple(0_u32.descriptor()),
            Kind::Uint64 | Kind::Fixed64 => simple(0_u64.descriptor()),
            Kind::Bytes => simple(Vec::<u8>::new().descriptor()),
            Kind::Bool => parse(json).map(Value::Bool),
            Kind::String => parse(json).map(Value::String),
        }
    }

    fn any(self, kind: &MessageDescriptor, mut members: Members<'_>) -> Built<DynamicMessage> {
        let mut message = DynamicMessage::new(kind.clone());
        if members.is_empty() {
            return Ok(message);
        }
        let type_url: String =
            parse(members.remove("@type").ok_or_else(|| invalid("@type is missing"))?)?;
        let inner = type_url
            .rsplit_once('/')
            .and_then(|(_, name)| kind.parent_pool().get_message_by_name(name));
        let only = |name: &str| if members.len() == 1 { members.get(name).copied() } else { None };
        let value = match (inner, only("value"), only("@value_base64")) {
            (None, _, Some(json)) => STANDARD.decode(parse::<String>(json)?).map_err(invalid)?,
            (None, ..) => {
                return Err(invalid(format!("the schema has no message {type_url:.200}")));
            }
            (Some(inner), Some(json), _) if !well_known_name(&inner).is_empty() => {
                self.message(&inner, json)?.encode_to_vec()
            }
            (Some(inner), ..) if FORMATTED.contains(&well_known_name(&inner)) => {
                return Err(invalid("expected only @type and value"));
            }
            (Some(inner), ..) => self.fields(&inner, members)?.encode_to_vec(),
        };
        message.transcode_from(&Any { type_url, value }).map_err(invalid)?;
        Ok(message)
    }

    fn allocate_values(self, count: usize) -> Result<(), Error> {
        self.budget.allocate(count * VALUE_BYTES * (1 + self.depth / LEVELS_PER_CHARGE))
    }

    /// Splits a valid JSON array into the texts of its items, or an object into those of its keys and values.
    fn split(self, json: &str, bracket: char) -> Built<Vec<&str>> {
        let inner = json
            .strip_prefix(bracket)
            .ok_or_else(|| invalid(format!("expected {bracket}, not {json:.50}")))?;
        let (mut parts, mut start, mut depth) = (Vec::new(), 0, 0_usize);
        for (at, byte) in structure(inner.as_bytes()).enumerate() {
            match byte {
                b',' | b':' | b']' | b'}' if depth == 0 => {
                    self.budget.allocate(PART_BYTES)?;
                    parts.extend(
                        inner.get(start..at).map(str::trim_ascii).filter(|part| !part.is_empty()),
                    );
                    start = at + 1;
                }
                b'[' | b'{' => depth += 1,
                b']' | b'}' => depth -= 1,
                _ => {}
            }
        }
        Ok(parts)
    }

    fn members(self, json: &str) -> Built<Members<'_>> {
        let parts = self.split(json, '{')?;
        parts.as_chunks().0.iter().map(|[key, value]| Ok((parse(key)?, *value))).collect()
    }
}

/// Whether `null` is a value of the type, rather than an absent field.
fn has_null(kind: &Kind) -> bool {
    kind.as_message().is_some_and(|it| it.full_name() == "google.protobuf.Value")
        || kind.as_enum().is_some_and(|it| it.full_name() == "google.protobuf.NullValue")
}

fn decimal(kind: &MessageDescriptor, text: &str) -> Option<DynamicMessage> {
    let number: BigDecimal =
        Some(text).filter(|text| text.len() <= DECIMAL_BYTES_MAX)?.parse().ok()?;
    let (precision, (unscaled, scale)) = (number.digits(), number.into_bigint_and_exponent());
    let mut message = DynamicMessage::new(kind.clone());
    message
        .try_set_field_by_name("value", Value::Bytes(unscaled.to_signed_bytes_be().into()))
        .ok()?;
    message.try_set_field_by_name("precision", Value::U32(precision.try_into().ok()?)).ok()?;
    message.try_set_field_by_name("scale", Value::I32(scale.try_into().ok()?)).ok()?;
    Some(message)
}

fn standard(kind: MessageDescriptor, json: &str) -> Built<DynamicMessage> {
    DynamicMessage::deserialize(kind, &mut serde_json::Deserializer::from_str(json))
        .map_err(without_position)
}

fn parse<'a, T: Deserialize<'a>>(json: &'a str) -> Built<T> {
    serde_json::from_str(json).map_err(without_position)
}

/// The position is relative to the value, not to the record.
fn without_position(error: serde_json::Error) -> Stop {
    let text = error.to_string();
    invalid(text.rsplit_once(" at line ").map_or(&*text, |(cause, _)| cause))
}

fn invalid(cause: impl ToString) -> Stop {
    Stop::new("INVALID_VALUE", format!("{:.1000}", cause.to_string()))
}
