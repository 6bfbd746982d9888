//! Writes a Protobuf message in the standard JSON mapping, with the field names of the schema.
//!
//! The library's writer fails a whole record for an `Any` of an unknown type or a timestamp out of range, and
//! drops unknown fields. This one shows all three.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost_types::Any;
use prost_reflect::{DynamicMessage, Kind, MapKey, MessageDescriptor, ReflectMessage, Value};
use serde::Serialize;

use super::json::{Text, too_slow};
use super::numbers;
use super::protobuf_limits::Budget;
use crate::IsLate;
use crate::protobuf::pool::written_name;

/// The `google.protobuf` types that the library writes. None of them can contain an `Any`.
pub(super) const FORMATTED: [&str; 6] =
    ["Timestamp", "Duration", "FieldMask", "Struct", "ListValue", "Value"];
/// The `google.protobuf` types that are written as their only field.
pub(super) const WRAPPERS: [&str; 9] = [
    "BoolValue",
    "BytesValue",
    "DoubleValue",
    "FloatValue",
    "Int32Value",
    "Int64Value",
    "StringValue",
    "UInt32Value",
    "UInt64Value",
];

/// Decodes a message to JSON text.
pub(super) fn read(
    descriptor: MessageDescriptor,
    bytes: &[u8],
    is_late: IsLate<'_>,
) -> Result<String, String> {
    let mut writer = Writer { out: Text::default(), budget: Budget::new(), is_late, error: None };
    let message = writer.budget.decode(descriptor, bytes, 0)?;
    let written = writer.message(&message, 0);
    writer.out.finish(written.ok_or_else(|| writer.error.unwrap_or_default()))
}

/// Its methods return `None` if the output is full, or after they set `error`.
struct Writer<'a> {
    out: Text,
    budget: Budget,
    is_late: IsLate<'a>,
    error: Option<String>,
}

impl Writer<'_> {
    fn message(&mut self, message: &DynamicMessage, depth: usize) -> Option<()> {
        // A message takes time for each field of its type, even for one that adds no output.
        if (self.is_late)() {
            self.error = Some(too_slow());
            return None;
        }
        let descriptor = message.descriptor();
        let name = well_known_name(&descriptor);
        if name == "Any"
            && let Ok(any) = message.transcode_to()
        {
            return self.any(&any, &descriptor, depth);
        }
        if WRAPPERS.contains(&name)
            && let Some(field) = descriptor.get_field(1)
            && field.kind().as_message().is_none()
        {
            return self.value(&message.get_field(&field), &field.kind(), depth);
        }
        if FORMATTED.contains(&name) {
            let mut text = Text::default();
            let written = text.value(message).ok_or_else(String::new);
            // A value that has no standard form, such as a timestamp after the year 9999, shows its fields.
            if let Ok(text) = text.finish(written) {
                return self.out.raw(&text);
            }
        }
        if let Some(decimal) = confluent_decimal(message) {
            return self.out.value(decimal);
        }
        self.out.raw("{")?;
        self.fields(message, depth)?;
        self.out.raw("}")
    }

    fn fields(&mut self, message: &DynamicMessage, depth: usize) -> Option<()> {
        for field in message.descriptor().fields() {
            if message.has_field(&field) || !field.supports_presence() {
                self.out.key(written_name(field.name()))?;
                self.value(&message.get_field(&field), &field.kind(), depth)?;
            }
        }
        for (extension, value) in message.extensions() {
            self.out.key(extension.json_name())?;
            self.value(value, &extension.kind(), depth)?;
        }
        let mut unknown = Vec::new();
        message.unknown_fields().for_each(|field| field.encode(&mut unknown));
        if !unknown.is_empty() {
            self.out.key("@unknown_fields_base64")?;
            self.out.value(STANDARD.encode(unknown))?;
        }
        Some(())
    }

    fn any(&mut self, any: &Any, descriptor: &MessageDescriptor, depth: usize) -> Option<()> {
        self.out.raw("{")?;
        self.out.key("@type")?;
        self.out.value(&any.type_url)?;
        let name = any.type_url.rsplit('/').next().unwrap_or_default();
        let Some(descriptor) = descriptor.parent_pool().get_message_by_name(name) else {
            self.out.key("@value_base64")?;
            self.out.value(STANDARD.encode(&any.value))?;
            return self.out.raw("}");
        };
        let payload = self.budget.decode(descriptor.clone(), &any.value, depth + 1);
        let payload = payload.map_err(|error| self.error = Some(error)).ok()?;
        if well_known_name(&descriptor).is_empty() {
            self.fields(&payload, depth + 1)?;
        } else {
            self.out.key("value")?;
            self.message(&payload, depth + 1)?;
        }
        self.out.raw("}")
    }

    fn value(&mut self, value: &Value, kind: &Kind, depth: usize) -> Option<()> {
        match value {
            Value::Bool(value) => self.out.value(value),
            Value::I32(value) => self.out.value(value),
            Value::U32(value) => self.out.value(value),
            Value::I64(value) => self.out.value(value.to_string()),
            Value::U64(value) => self.out.value(value.to_string()),
            Value::F32(value) => self.out.value(numbers::float(*value)),
            Value::F64(value) => self.out.value(numbers::double(*value)),
            Value::String(value) => self.out.value(value),
            Value::Bytes(value) => self.out.value(STANDARD.encode(value)),
            Value::EnumNumber(number) => match kind.as_enum().and_then(|e| e.get_value(*number)) {
                Some(value) if value.full_name() == "google.protobuf.NULL_VALUE" => {
                    self.out.raw("null")
                }
                Some(value) if !written_name(value.name()).is_empty() => {
                    self.out.value(value.name())
                }
                _ => self.out.value(number),
            },
            Value::Message(message) => self.message(message, depth + 1),
            Value::List(items) => {
                self.out.raw("[")?;
                for item in items {
                    self.out.separate()?;
                    self.value(item, kind, depth)?;
                }
                self.out.raw("]")
            }
            Value::Map(map) => {
                let kind = kind.as_message()?.get_field(2)?.kind();
                // Sort the entries, so that a record always has the same text for a search to match.
                let mut entries: Vec<_> = map.iter().collect();
                entries.sort_by_key(|(key, _)| *key);
                self.out.raw("{")?;
                for (key, value) in entries {
                    self.out.key(&map_key(key))?;
                    self.value(value, &kind, depth)?;
                }
                self.out.raw("}")
            }
        }
    }
}

/// The name of a type in the package `google.protobuf`; empty for any other type.
pub(super) fn well_known_name(descriptor: &MessageDescriptor) -> &str {
    descriptor.full_name().strip_prefix("google.protobuf.").unwrap_or_default()
}

fn confluent_decimal(message: &DynamicMessage) -> Option<impl Serialize> {
    if message.descriptor().full_name() != "confluent.type.Decimal" {
        return None;
    }
    let (unscaled, scale) =
        (message.get_field_by_name("value")?, message.get_field_by_name("scale")?);
    Some(numbers::decimal(unscaled.as_bytes()?, scale.as_i32()?.into()))
}

fn map_key(key: &MapKey) -> String {
    match key {
        MapKey::Bool(key) => key.to_string(),
        MapKey::I32(key) => key.to_string(),
        MapKey::I64(key) => key.to_string(),
        MapKey::U32(key) => key.to_string(),
        MapKey::U64(key) => key.to_string(),
        MapKey::String(key) => key.clone(),
    }
}
