//! Decodes data that does not name its schema, with one that the user chooses.

use std::collections::BTreeSet;

use prost_reflect::MessageDescriptor;
use prost_reflect::prost::{self, Message as _};

use super::load::{Loaded, REFERENCE_DEPTH_MAX, REFERENCES_MAX, parse};
use super::{DATA_BYTES_MAX, avro, json, protobuf_json, protobuf_limits, too_large};
use crate::budget::Budget;
use crate::{Format, IsLate, Origin, Sources, protobuf};

/// Returns the text of the file that a Protobuf schema imports under a path; `None` if there is no such file.
pub(crate) type ReadImport<'a> = &'a dyn Fn(&str) -> Result<Option<String>, String>;

/// Decodes the keys or the values of one schema, which have no prefix with a schema id.
pub struct UnframedDecoder(Kind);

enum Kind {
    Avro(avro::Schema),
    Json,
    Protobuf(MessageDescriptor),
}

struct Imports<'a> {
    read: ReadImport<'a>,
    seen: BTreeSet<String>,
    /// The path and text of each file, after those that it imports.
    files: Vec<(String, String)>,
}

impl UnframedDecoder {
    /// Parses a schema that is not in a registry. `message` selects a Protobuf message.
    pub fn parse(
        format: Format,
        text: &str,
        message: Option<&str>,
        read: ReadImport<'_>,
    ) -> Result<Self, String> {
        let mut imports = Imports { read, seen: BTreeSet::new(), files: Vec::new() };
        if format == Format::Protobuf {
            imports.add(text, 1)?;
        }
        let (schema, _) =
            parse(format, text, &imports.files, &|| false).map_err(|error| error.to_string())?;
        Self::new(schema, message)
    }

    pub(super) fn new(schema: Loaded, message: Option<&str>) -> Result<Self, String> {
        Ok(Self(match (schema, message) {
            (Loaded::Avro(schema), None) => Kind::Avro(avro::Schema::new(&schema)),
            (Loaded::Json(_), None) => Kind::Json,
            (Loaded::Protobuf(schema), _) => {
                // Protobuf decodes almost any data as any message, so a guess would print wrong values.
                let names = schema.top_level_messages();
                if names.is_empty() {
                    return Err("it defines no message".to_owned());
                }
                let is_unambiguous = message.is_some() || names.len() == 1;
                let found =
                    if is_unambiguous { schema.select(message, &mut Vec::new()) } else { None };
                Kind::Protobuf(found.ok_or_else(|| {
                    format!(
                        "append #MESSAGE with one of the schema's messages: {:.500}",
                        names.join(", ")
                    )
                })?)
            }
            (_, Some(_)) => return Err("only a Protobuf schema has messages".to_owned()),
        }))
    }

    /// Decodes a key or value to JSON text.
    pub fn decode(&self, data: &[u8], is_late: IsLate<'_>) -> Result<String, String> {
        match &self.0 {
            Kind::Json => json::read(data),
            Kind::Avro(_) | Kind::Protobuf(_) if data.len() > DATA_BYTES_MAX => Err(too_large()),
            Kind::Avro(schema) => {
                // A union with several branches besides null is printed as `{"branch": value}`.
                let names_branches = true;
                schema
                    .read(data, names_branches, is_late)
                    .map_err(|why| with_avro_format(why, data))
            }
            Kind::Protobuf(message) => {
                protobuf_json::read(message.clone(), without_length(message, data), is_late)
            }
        }
    }
}

/// Adds to an error which of Avro's other formats the data has.
fn with_avro_format(why: String, data: &[u8]) -> String {
    let format = match data {
        [0xc3, 0x01, ..] => "single-object encoding",
        [b'O', b'b', b'j', 0x01, ..] => "object container format",
        _ => return why,
    };
    format!(
        "{why}; the data begins like Avro's {format}, but only the plain binary encoding is supported"
    )
}

/// Removes the length that `writeDelimitedTo` puts before a message. A plain message can begin with its own length by
/// chance, so the rest must also fit the schema better than the whole does.
fn without_length<'a>(message: &MessageDescriptor, data: &'a [u8]) -> &'a [u8] {
    let mut rest = data;
    let has_length = prost::decode_length_delimiter(&mut rest).is_ok_and(|it| it == rest.len());
    if has_length && Fit::of(message, rest) > Fit::of(message, data) { rest } else { data }
}

/// How well data fits a Protobuf message, from worst to best.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Invalid,
    UnknownFields,
    KnownFields,
    /// A serializer would write exactly these bytes.
    Canonical,
}

impl Fit {
    fn of(descriptor: &MessageDescriptor, data: &[u8]) -> Self {
        let Ok(message) = protobuf_limits::Budget::new().decode(descriptor.clone(), data, 0) else {
            return Self::Invalid;
        };
        if message.unknown_fields().next().is_some() {
            Self::UnknownFields
        } else if message.encode_to_vec() == data {
            Self::Canonical
        } else {
            Self::KnownFields
        }
    }
}

impl Imports<'_> {
    fn add(&mut self, text: &str, depth: usize) -> Result<(), String> {
        let paths = protobuf::import_paths(text, &Budget::new(&|| false))
            .map_err(|error| error.to_string())?;
        for path in paths {
            if protobuf::is_built_in(&path) || !self.seen.insert(path.clone()) {
                continue;
            }
            if self.seen.len() > REFERENCES_MAX || depth > REFERENCE_DEPTH_MAX {
                return Err(format!(
                    "it has more than {REFERENCES_MAX} imports, or they nest more than {REFERENCE_DEPTH_MAX} levels"
                ));
            }
            // A missing file is no error if it only defines options.
            let Some(imported) = (self.read)(&path)? else { continue };
            self.add(&imported, depth + 1).map_err(|error| format!("{path}: {error}"))?;
            self.files.push((path, imported));
        }
        // The decoder tolerates an undefined type in a stored schema, and would print its fields as unknown.
        let references: Vec<_> = self.files.iter().map(|(path, text)| (&**path, &**text)).collect();
        let sources = Sources { text, references: &references, origin: Origin::New };
        let budget = Budget::new(&|| false);
        protobuf::Schema::parse(sources, &budget).map_err(|error| error.to_string())?;
        budget.take_violations().into_values().next().map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(text: &str, message: Option<&str>, data: &[u8]) -> Result<String, String> {
        let read = |path: &str| {
            Ok(match path {
                "a/person.proto" => Some(
                    "syntax = 'proto3'; package a; import 'a/name.proto';
                    message Person { Name name = 1; }"
                        .to_owned(),
                ),
                "a/name.proto" => Some(
                    "syntax = 'proto3'; package a; message Name { string first = 1; }".to_owned(),
                ),
                _ => None,
            })
        };
        let format = if text.starts_with('{') { Format::Avro } else { Format::Protobuf };
        UnframedDecoder::parse(format, text, message, &read)?.decode(data, &|| false)
    }

    #[test]
    fn protobuf_needs_no_indexes_and_finds_indirect_imports() {
        let text =
            "syntax = 'proto3'; import 'a/person.proto'; import 'google/protobuf/duration.proto';
            message Order { a.Person by = 1; google.protobuf.Duration took = 2; }";
        let found = decode(text, None, b"\n\x05\n\x03\n\x01x\x12\x02\x08\x03");
        assert_eq!(found.unwrap(), r#"{"by":{"name":{"first":"x"}},"took":"3s"}"#);
    }

    #[test]
    fn a_missing_import_is_an_error_only_if_a_field_needs_it() {
        let text =
            |field| format!("syntax = 'proto3'; import 'rules.proto'; message A {{ {field}; }}");
        assert_eq!(
            decode(&text("int32 a = 1 [(rules.min) = 1]"), None, b"\x08\x07").unwrap(),
            r#"{"a":7}"#
        );
        assert!(decode(&text("rules.Rule a = 1"), None, b"").unwrap_err().contains("is undefined"));
    }

    #[test]
    fn one_of_several_messages_must_be_named() {
        let text =
            "syntax = 'proto3'; package p; message A { int32 a = 1; } message B { int32 b = 1; }";
        for message in [None, Some("C")] {
            assert!(
                decode(text, message, b"").unwrap_err().ends_with("messages: p.A, p.B"),
                "{message:?}"
            );
        }
        for message in ["B", "p.B"] {
            assert_eq!(decode(text, Some(message), b"\x08\x07").unwrap(), r#"{"b":7}"#);
        }
    }

    #[test]
    fn avro_data_must_match_its_schema_exactly() {
        let text = r#"{"type": "record", "name": "R", "fields": [{"name": "id", "type": "long"}]}"#;
        assert_eq!(decode(text, None, b"\x54").unwrap(), r#"{"id":42}"#);
        assert!(decode(text, None, b"\0\0\0\0\x01\x54").unwrap_err().contains("trailing bytes"));
        assert!(decode(text, None, b"\xc3\x01fingerpr\x54").unwrap_err().contains("single-object"));
        assert!(decode(text, None, b"Obj\x01\x04").unwrap_err().contains("container"));
    }

    #[test]
    fn a_length_before_a_protobuf_message_is_skipped_but_a_tag_is_not() {
        let text = "syntax = 'proto3'; message A { int64 a = 1; string b = 2; }";
        for length in 0..300 {
            let b = "x".repeat(length);
            let mut plain = b"\x08\x07".to_vec();
            if length > 0 {
                prost::encoding::string::encode(2, &b, &mut plain);
            }
            let mut delimited = Vec::new();
            prost::encode_length_delimiter(plain.len(), &mut delimited).unwrap();
            delimited.extend_from_slice(&plain);
            let want = format!(r#"{{"a":"7","b":"{b}"}}"#);
            assert_eq!(decode(text, None, &plain).unwrap(), want);
            assert_eq!(decode(text, None, &delimited).unwrap(), want);
        }
    }
}
