//! A parsed schema of any format.

use std::collections::BTreeSet;

use crate::budget::{Budget, IsLate, Result};
use crate::verdict::{Incompatibility, Stop, violation};
use crate::{avro, json_schema, protobuf};

/// A schema language.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Apache Avro.
    Avro,
    /// JSON Schema.
    Json,
    /// Protocol Buffers, as text or as a `FileDescriptorProto` in Base64.
    Protobuf,
}

/// The text of a schema and of everything that it references.
#[derive(Clone, Copy)]
pub struct Sources<'a> {
    /// The schema itself.
    pub text: &'a str,
    /// The name and text of each direct or indirect reference, after those that it references itself.
    pub references: &'a [(&'a str, &'a str)],
    /// Selects how strictly `text` is validated.
    pub origin: Origin,
}

/// Where a schema comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// It is about to be registered.
    New,
    /// A registry has accepted it, possibly with invalid names, defaults or field numbers.
    Stored,
}

/// A way to print a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// The text that a registry stores.
    Canonical,
    /// The same with `normalize=true`.
    Normalized,
    /// Canonical, with the referenced Avro types inlined.
    Resolved,
    /// Normalized and resolved, without the hints that code generators add. Equivalent schemas are equal in it.
    Comparable,
    /// A Protobuf descriptor in Base64. The other formats are canonical.
    Serialized,
}

/// The `compatibilityPolicy` of a subject, which only affects JSON Schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Policy {
    /// Writers may send any property that their schema allows.
    Strict,
    /// Writers send only the properties that their schema declares.
    Lenient,
}

/// A valid schema, with its references resolved.
pub struct Schema(Parsed);

enum Parsed {
    Avro(avro::Schema),
    Json(json_schema::Schema),
    Protobuf(Box<protobuf::Schema>),
}

impl Format {
    /// All formats.
    pub const ALL: [Self; 3] = [Self::Avro, Self::Json, Self::Protobuf];

    /// The `schemaType` of the format.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf => "PROTOBUF",
        }
    }

    /// The format with a `schemaType`.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name() == name)
    }
}

impl Form {
    pub(crate) const fn is_normalized(self) -> bool {
        matches!(self, Self::Normalized | Self::Comparable)
    }
}

impl Schema {
    /// Parses and validates a schema. It never fetches anything.
    pub fn parse(format: Format, sources: Sources<'_>, is_late: IsLate<'_>) -> Result<Self> {
        let budget = &Budget::new(is_late);
        let sources = Sources { text: sources.text.trim_start_matches('\u{feff}'), ..sources };
        Ok(Self(match format {
            Format::Avro => Parsed::Avro(avro::parse(sources, budget)?),
            Format::Json => Parsed::Json(json_schema::parse(sources, budget)?),
            Format::Protobuf => Parsed::Protobuf(protobuf::Schema::parse(sources, budget)?.into()),
        }))
    }

    /// Prints the schema.
    pub fn print(&self, form: Form, is_late: IsLate<'_>) -> Result<String> {
        match &self.0 {
            Parsed::Avro(schema) => avro::print(schema, form, &Budget::new(is_late)),
            Parsed::Json(schema) => Ok(schema.print(form)),
            Parsed::Protobuf(schema) => schema.print(form),
        }
    }

    /// Returns the first reason why this schema cannot read what `writer` wrote.
    pub fn check_reads(
        &self,
        writer: &Self,
        policy: Policy,
        is_late: IsLate<'_>,
    ) -> Result<Option<Box<Incompatibility>>> {
        let budget = &Budget::new(is_late);
        violation(match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => avro::check(reader, writer, budget),
            (Parsed::Json(reader), Parsed::Json(writer)) => {
                json_schema::check(reader, writer, policy, budget)
            }
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => {
                protobuf::check(reader, writer, budget)
            }
            _ => Err(Stop::new(
                "SCHEMA_TYPE_CHANGED",
                "the schemas have different formats".to_owned(),
            )),
        })
    }

    /// The fields of the top-level record, object or messages.
    pub fn field_names(&self) -> BTreeSet<&str> {
        match &self.0 {
            Parsed::Avro(schema) => schema.field_names(),
            Parsed::Json(schema) => schema.field_names(),
            Parsed::Protobuf(schema) => schema.field_names(),
        }
    }
}
