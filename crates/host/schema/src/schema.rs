//! A parsed schema of any format.

use std::collections::BTreeSet;

use crate::budget::{Budget, Error, IsLate, Result, Violations};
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
    /// The name and text of each direct or indirect reference, after those that it references itself. Of several
    /// with one name, the caller passes only the first that a depth-first traversal meets.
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
    /// The same with `normalize=true`. It reorders nothing whose order has a meaning.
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
pub struct Schema(pub(crate) Parsed);

pub(crate) enum Parsed {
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
        let (schema, mut violations) = Self::parse_with_violations(format, sources, is_late)?;
        violations.pop_first().map_or(Ok(schema), |(_, message)| Err(Error::Invalid(message)))
    }

    /// Accepts whatever [`Origin::Stored`] accepts, and returns the further rules of the origin that the schema breaks.
    pub fn parse_with_violations(
        format: Format,
        sources: Sources<'_>,
        is_late: IsLate<'_>,
    ) -> Result<(Self, Violations)> {
        let budget = &Budget::new(is_late);
        Ok((Self::parse_within(format, sources, budget)?, budget.take_violations()))
    }

    pub(crate) fn parse_within(
        format: Format,
        sources: Sources<'_>,
        budget: &Budget<'_>,
    ) -> Result<Self> {
        let sources = Sources { text: sources.text.trim_start_matches('\u{feff}'), ..sources };
        Ok(Self(match format {
            Format::Avro => Parsed::Avro(avro::parse(sources, budget)?),
            Format::Json => Parsed::Json(json_schema::parse(sources, budget)?),
            Format::Protobuf => Parsed::Protobuf(protobuf::Schema::parse(sources, budget)?.into()),
        }))
    }

    /// Replaces the explicit entry types in a Protobuf text with maps, although that renumbers the later messages.
    /// Confluent's Java serializer, which sends such texts, skips these types when it requests normalization. The
    /// clients that send descriptors always count them.
    pub fn drop_map_entries(&mut self) {
        if let Parsed::Protobuf(schema) = &mut self.0 {
            schema.drop_map_entries();
        }
    }

    /// [`Form::Comparable`] with the custom options of a Protobuf descriptor, which all forms omit.
    pub fn print_with_custom_options(&self, is_late: IsLate<'_>) -> Result<String> {
        let Parsed::Protobuf(schema) = &self.0 else {
            return self.print(Form::Comparable, is_late);
        };
        schema.print_comparable(true, &Budget::new(is_late))
    }

    /// Whether a name has several definitions, so that the order of the references matters.
    pub fn is_ambiguous(&self) -> bool {
        match &self.0 {
            Parsed::Avro(_) => false,
            Parsed::Json(schema) => schema.is_ambiguous,
            Parsed::Protobuf(schema) => schema.is_ambiguous(),
        }
    }

    /// Prints the schema.
    pub fn print(&self, form: Form, is_late: IsLate<'_>) -> Result<String> {
        match &self.0 {
            Parsed::Avro(schema) => avro::print(schema, form, &Budget::new(is_late)),
            Parsed::Json(schema) => Ok(schema.print(form)),
            Parsed::Protobuf(schema) if form == Form::Comparable => {
                schema.print_comparable(false, &Budget::new(is_late))
            }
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
