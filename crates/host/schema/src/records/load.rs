//! Fetches the references of a schema, and parses it as the registry parses a stored one.

use std::collections::BTreeSet;
use std::fmt::Display;

use super::client::{LookupError, Reference, SchemaResponse, Source, encode_subject};
use super::protobuf;
use crate::budget::Budget;
use crate::protobuf::pool::Pool;
use crate::schema::Parsed;
use crate::subject::{self, DEFAULT_CONTEXT};
use crate::{Error, Format, IsLate, Origin, Schema, Sources, avro, json_schema};

/// The maximum number of schemas that one schema may reference, directly or indirectly.
pub const REFERENCES_MAX: usize = 1000;
/// The maximum length of a chain of references.
pub const REFERENCE_DEPTH_MAX: usize = 100;

pub(super) enum Loaded {
    Avro(avro::Schema),
    Json(json_schema::Schema),
    Protobuf(protobuf::Schema),
}

struct References<'a> {
    source: &'a dyn Source,
    is_late: IsLate<'a>,
    budget: Budget<'a>,
    seen: BTreeSet<String>,
    subjects: &'a mut BTreeSet<String>,
    /// The name and text of each schema, after those that it references.
    parts: Vec<(String, String)>,
}

/// Returns a schema of `context`, and its estimated memory. Adds the referenced subjects to `subjects`.
pub(super) fn load(
    source: &dyn Source,
    context: &str,
    response: &SchemaResponse,
    subjects: &mut BTreeSet<String>,
    is_late: IsLate<'_>,
) -> Result<(Loaded, usize), LookupError> {
    let kind = response.schema_type.as_deref().unwrap_or("AVRO");
    let format = Format::from_name(kind)
        .ok_or_else(|| invalid(format!("the schema type {kind:.100} is not supported")))?;
    let mut references = References {
        source,
        is_late,
        budget: Budget::new(is_late),
        seen: BTreeSet::new(),
        subjects,
        parts: Vec::new(),
    };
    references.add(context, response, 1)?;
    parse(format, &response.schema, &references.parts, is_late).map_err(invalid)
}

pub(super) fn parse(
    format: Format,
    text: &str,
    parts: &[(String, String)],
    is_late: IsLate<'_>,
) -> Result<(Loaded, usize), Error> {
    let references: Vec<_> = parts.iter().map(|(name, text)| (&**name, &**text)).collect();
    let sources = Sources { text, references: &references, origin: Origin::Stored };
    let (parsing, compiling) = (Budget::new(is_late), Budget::new(is_late));
    let loaded = match Schema::parse_within(format, sources, &parsing)?.0 {
        Parsed::Avro(schema) => Loaded::Avro(schema),
        Parsed::Json(schema) => Loaded::Json(schema),
        Parsed::Protobuf(schema) => {
            Loaded::Protobuf(protobuf::Schema(Pool::new(&schema, &compiling)?))
        }
    };
    Ok((loaded, parsing.allocated_bytes() + compiling.allocated_bytes()))
}

/// The context of a subject as `source` interprets it.
pub(super) fn context_of(source: &dyn Source, name: &str) -> String {
    let qualified = subject::qualify(source.context().as_deref().unwrap_or(DEFAULT_CONTEXT), name);
    subject::split(&qualified).0.to_owned()
}

impl References<'_> {
    /// The first reference of a name wins, as in Confluent's clients.
    fn add(
        &mut self,
        context: &str,
        referrer: &SchemaResponse,
        depth: usize,
    ) -> Result<(), LookupError> {
        let references = referrer.references.as_deref().unwrap_or_default();
        let sizes = references.iter().map(|it| size_of_val(it) + it.name.len() + it.subject.len());
        self.budget.allocate(referrer.schema.len() + sizes.sum::<usize>()).map_err(invalid)?;
        for Reference { name, subject, version } in references {
            if !self.seen.insert(name.clone()) {
                continue;
            }
            if self.seen.len() > REFERENCES_MAX || depth > REFERENCE_DEPTH_MAX {
                return Err(invalid(format!(
                    "it has more than {REFERENCES_MAX} references, or they nest more than {REFERENCE_DEPTH_MAX} levels"
                )));
            }
            let subject = subject::qualify(context, subject);
            let part = self.fetch(&subject, *version)?;
            self.add(subject::split(&subject).0, &part, depth + 1)?;
            // The subject may be an alias.
            self.subjects.extend(part.subject.into_iter().chain([subject]));
            self.parts.push((name.clone(), part.schema));
        }
        Ok(())
    }

    fn fetch(&self, subject: &str, version: i32) -> Result<SchemaResponse, LookupError> {
        let (context, name) = subject::split(subject);
        // A registry without contexts would take `:.:` as part of the name.
        let subject = if context == context_of(self.source, name) {
            name
        } else {
            &format!(":{context}:{name}")
        };
        let path = format!("subjects/{}/versions/{version}", encode_subject(subject));
        let found = match SchemaResponse::get(self.source, &path, self.is_late) {
            // A soft-deleted version still describes the records that were written with it.
            Err(LookupError::Unknown(_)) => {
                SchemaResponse::get(self.source, &format!("{path}?deleted=true"), self.is_late)
            }
            found => found,
        };
        found.map_err(|error| match error {
            LookupError::Unknown(message) => invalid(message),
            other => other,
        })
    }
}

fn invalid(cause: impl Display) -> LookupError {
    LookupError::Invalid(format!("{:.1000}", cause.to_string()))
}
