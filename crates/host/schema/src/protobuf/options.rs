//! Encodes the standard options and those of `confluent/meta.proto`. Clients decode records without the others.

use prost_reflect::{Kind, MessageDescriptor};

use super::ast::{Field, Options, Value};
use super::compile::built_in;
use super::lexer::integer;
use super::wire::Wire;

/// `owner` names the message in `descriptor.proto`: `Field` stands for `FieldOptions`.
pub(super) fn encode(owner: &str, options: &Options) -> Option<Wire> {
    if options.is_empty() {
        return None;
    }
    let kind = built_in().ok()?.get_message_by_name(&format!("google.protobuf.{owner}Options"))?;
    Some(members(&kind, options)).filter(|wire| !wire.0.is_empty())
}

/// The text of `default` or `json_name`, which are fields of a descriptor.
pub(super) fn attribute(field: &Field, name: &str) -> Option<String> {
    match &field.options.iter().find(|(other, _)| other == name)?.1 {
        Value::Text(bytes) if name == "default" && field.kind.written == "bytes" => {
            let escape = |byte: &u8| {
                if byte.is_ascii_alphanumeric() {
                    char::from(*byte).into()
                } else {
                    format!("\\{byte:03o}")
                }
            };
            Some(bytes.iter().map(escape).collect())
        }
        Value::Text(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
        Value::Word(word) => {
            Some(integer(word).map_or_else(|| word.clone(), |number| number.to_string()))
        }
        Value::List(_) | Value::Map(_) => None,
    }
}

fn members(owner: &MessageDescriptor, options: &Options) -> Wire {
    options.iter().fold(Wire::default(), |wire, (path, value)| member(wire, owner, path, value))
}

fn member(wire: Wire, owner: &MessageDescriptor, path: &str, value: &Value) -> Wire {
    let (found, rest) =
        if let Some((name, rest)) = path.strip_prefix('(').and_then(|path| path.split_once(')')) {
            let found =
                owner.extensions().find(|known| known.full_name() == name.trim_start_matches('.'));
            (found.map(|field| (field.number(), field.kind())), rest.trim_start_matches('.'))
        } else {
            let (name, rest) = path.split_once('.').unwrap_or((path, ""));
            let found =
                if name == "uninterpreted_option" { None } else { owner.get_field_by_name(name) };
            (found.map(|field| (field.number(), field.kind())), rest)
        };
    let Some((number, kind)) = found else { return wire };
    match (kind, value) {
        (Kind::Message(inner), _) if !rest.is_empty() => {
            wire.bytes(number, [member(Wire::default(), &inner, rest, value)])
        }
        (_, Value::List(items)) => {
            items.iter().fold(wire, |wire, item| member(wire, owner, path, item))
        }
        (Kind::Message(inner), Value::Map(options)) => {
            wire.bytes(number, [members(&inner, options)])
        }
        (Kind::String, Value::Text(text)) => wire.bytes(number, str::from_utf8(text)),
        (Kind::Bool, Value::Word(word)) => {
            wire.numbers(number, word.parse::<bool>().map(i64::from))
        }
        (Kind::Enum(inner), Value::Word(word)) => {
            wire.numbers(number, inner.get_value_by_name(word).map(|found| found.number().into()))
        }
        _ => wire,
    }
}
