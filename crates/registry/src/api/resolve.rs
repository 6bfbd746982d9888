//! Collects the references of a schema, and parses it with them.

use std::collections::BTreeSet;

use ottla_schema::{Format, Origin, Schema, Sources, subject};
use ottla_security::Operation;

use super::Call;
use crate::error::{Result, fail};
use crate::model::{Content, Slot, Version};

const REFERENCES_MAX: usize = 1000;
const REFERENCE_DEPTH_MAX: usize = 100;

#[derive(Default)]
struct Collected<'a> {
    seen: BTreeSet<(&'a str, &'a Slot)>,
    sources: Vec<(&'a str, &'a str)>,
}

/// Replaces version -1 in the references of a request with the latest, and checks that each exists.
pub(super) fn pin_references(
    call: &Call<'_>,
    subject: &str,
    content: &mut Content,
    with_deleted: bool,
) -> Result<()> {
    for reference in &mut content.references {
        let slot = reference.slot(subject::split(subject).0);
        call.authorize(Operation::Describe, &slot.subject)?;
        let target = if slot.version == -1 {
            call.state.live_versions(&slot.subject).next_back()
        } else {
            call.state.get(&slot)
        };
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

pub(super) fn parse(
    call: &Call<'_>,
    subject: &str,
    content: &Content,
    origin: Origin,
) -> Result<Schema> {
    let Some(format) = Format::from_name(&content.format) else {
        fail!(
            InvalidSchema,
            "Invalid schema type '{:.100}'; use AVRO, JSON or PROTOBUF",
            content.format
        )
    };
    if content.text.trim().is_empty() {
        fail!(InvalidSchema, "Invalid schema: the schema is empty");
    }
    let mut collected = Collected::default();
    collected.add(call, subject, content, 1)?;
    if origin == Origin::New {
        collected.check_names(call)?;
    }
    Ok(Schema::parse(
        format,
        Sources { text: &content.text, references: &collected.sources, origin },
        call.is_late,
    )?)
}

pub(super) fn parse_stored(call: &Call<'_>, version: &Version) -> Result<Schema> {
    parse(call, &version.slot.subject, &version.content, Origin::Stored).map_err(|mut error| {
        error.message = format!("failed to parse {}: {}", version.slot, error.message);
        error
    })
}

impl<'a> Collected<'a> {
    /// Clients look references up by name, and differ in which of two they take. Versions of one subject are compatible.
    fn check_names(&self, call: &Call<'_>) -> Result<()> {
        let text = |slot| call.state.get(slot).map(|version| &version.content.text);
        for ((name, first), (next, second)) in self.seen.iter().zip(self.seen.iter().skip(1)) {
            if name == next && first.subject != second.subject && text(first) != text(second) {
                fail!(
                    InvalidSchema,
                    "Invalid schema: the reference '{name:.200}' names both {first} and {second}"
                );
            }
        }
        Ok(())
    }

    fn add(
        &mut self,
        call: &Call<'a>,
        subject: &str,
        content: &'a Content,
        depth: usize,
    ) -> Result<()> {
        for reference in &content.references {
            let slot = reference.slot(subject::split(subject).0);
            let Some(target) = call.state.get(&slot) else {
                fail!(InvalidSchema, "Invalid schema: the referenced {slot} does not exist")
            };
            if !self.seen.insert((&reference.name, &target.slot)) {
                continue;
            }
            if self.seen.len() > REFERENCES_MAX || depth > REFERENCE_DEPTH_MAX {
                fail!(
                    InvalidSchema,
                    "Invalid schema: it has more than {REFERENCES_MAX} references, or they nest more than {REFERENCE_DEPTH_MAX} levels"
                );
            }
            call.authorize(Operation::Describe, &slot.subject)?;
            self.add(call, &slot.subject, &target.content, depth + 1)?;
            self.sources.push((&reference.name, &target.content.text));
        }
        Ok(())
    }
}
