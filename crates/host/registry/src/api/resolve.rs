//! Collects the references of a schema, and parses it with them.

use std::collections::BTreeMap;

use ottla_schema::records::{REFERENCE_DEPTH_MAX, REFERENCES_MAX};
use ottla_schema::{
    Error as ParseError, Form, Format, Origin, Schema, Sources, Violations, subject,
};

use super::Call;
use super::grant::{Purpose, Search};
use crate::error::{Code, Error, Result, error, fail};
use crate::model::{Content, Slot, Version};

/// The direct and indirect references that are in effect, by name.
pub(super) type Targets = BTreeMap<String, Slot>;

pub(super) struct Parsed {
    pub(super) schema: Schema,
    pub(super) targets: Targets,
    /// Empty for [`Origin::Stored`].
    pub(super) violations: Violations,
}

#[derive(Default)]
struct Collected<'a> {
    seen: BTreeMap<&'a str, &'a Version>,
    violations: Violations,
    sources: Vec<(&'a str, &'a str)>,
}

/// Replaces version -1 in the references of a request with the latest, and checks that each exists.
pub(super) fn pin_references(
    call: &Call<'_>,
    subject: &str,
    content: &mut Content,
    with_deleted: bool,
) -> Result<()> {
    let mut search = Search::new(call, Purpose::Read);
    for reference in &mut content.references {
        let slot = reference.slot(subject::split(subject).0);
        let target = if slot.version == -1 {
            call.state.live_versions(&slot.subject).next_back()
        } else {
            call.state.get(&slot)
        };
        search.authorize(&slot.subject, target)?;
        let Some(target) = target.filter(|target| with_deleted || !target.is_deleted) else {
            fail!(
                InvalidSchema,
                "Invalid schema: the reference '{:.200}' names {slot}, which does not exist",
                reference.name
            )
        };
        reference.version = target.slot.version;
    }
    Ok(())
}

/// The outer error is a denied reference, or says that the request has no parser's slot.
pub(super) fn parse(
    call: &Call<'_>,
    subject: &str,
    content: &Content,
    origin: Origin,
) -> Result<Result<Parsed, ParseError>> {
    if !call.options.may_parse {
        fail!(Busy, "the request needs a parser; try again");
    }
    let Some(format) = Format::from_name(&content.format) else {
        let message = format!(
            "the schema type '{:.100}' is unknown; use AVRO, JSON or PROTOBUF",
            content.format
        );
        return Ok(Err(ParseError::Invalid(message)));
    };
    if content.text.trim().is_empty() {
        return Ok(Err(ParseError::Invalid("the schema is empty".to_owned())));
    }
    let mut collected = Collected::default();
    match collected.add(call, subject, content, 1) {
        Err(Error { code: Code::InvalidSchema, message }) => {
            return Ok(Err(ParseError::Invalid(message)));
        }
        Err(Error { code: Code::TooLarge, message }) => return Ok(Err(ParseError::Limit(message))),
        added => added?,
    }
    let sources = Sources { text: &content.text, references: &collected.sources, origin };
    let parsed = Schema::parse_with_violations(format, sources, call.is_late);
    Ok(parsed.map(|(schema, mut violations)| {
        if origin == Origin::New {
            violations.extend(collected.violations);
        }
        let targets = collected
            .seen
            .into_iter()
            .map(|(name, target)| (name.to_owned(), target.slot.clone()))
            .collect();
        Parsed { schema, targets, violations }
    }))
}

pub(super) fn parse_stored(call: &Call<'_>, version: &Version) -> Result<Schema> {
    parse(call, &version.slot.subject, &version.content, Origin::Stored)?
        .map(|parsed| parsed.schema)
        .map_err(|cause| unusable(version, cause))
}

pub(super) fn print_stored(call: &Call<'_>, version: &Version, form: Form) -> Result<String> {
    parse_stored(call, version)?.print(form, call.is_late).map_err(|cause| unusable(version, cause))
}

/// The server error for a stored version that cannot be parsed.
pub(super) fn unusable(version: &Version, cause: ParseError) -> Error {
    match cause {
        ParseError::Late => cause.into(),
        cause => error!(
            Store,
            "failed to parse {}: {cause}. To replace it, soft-delete it, which keeps its id readable, or register the next version with the compatibility level NONE",
            version.slot
        ),
    }
}

impl<'a> Collected<'a> {
    /// Clients look references up by name, and differ in which of two they take. Versions of one subject are compatible.
    fn check_hidden(&mut self, name: &str, first: &Version, second: &Version) {
        if first.slot.subject != second.slot.subject && first.content.text != second.content.text {
            self.violations.entry(format!("reference {name}")).or_insert_with(|| {
                format!("the reference '{name:.200}' names both {} and {}", first.slot, second.slot)
            });
        }
    }

    /// As in Confluent's clients, the first reference of a name hides the later ones, and what only they reference.
    fn add(
        &mut self,
        call: &Call<'a>,
        subject: &str,
        content: &'a Content,
        depth: usize,
    ) -> Result<()> {
        for reference in &content.references {
            let slot = reference.slot(subject::split(subject).0);
            let target = call.state.get(&slot);
            if let Some(&first) = self.seen.get(&*reference.name) {
                self.check_hidden(&reference.name, first, target.unwrap_or(first));
                continue;
            }
            let Some(target) = target else {
                fail!(InvalidSchema, "the referenced {slot} does not exist")
            };
            self.seen.insert(&reference.name, target);
            if self.seen.len() > REFERENCES_MAX || depth > REFERENCE_DEPTH_MAX {
                fail!(
                    TooLarge,
                    "it has more than {REFERENCES_MAX} references, or they nest more than {REFERENCE_DEPTH_MAX} levels"
                );
            }
            call.authorize_referenced(&slot.subject)?;
            self.add(call, &slot.subject, &target.content, depth + 1)?;
            self.sources.push((&reference.name, &target.content.text));
        }
        Ok(())
    }
}
