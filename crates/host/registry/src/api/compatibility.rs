//! Checks a schema against the earlier versions of its subject.

use std::collections::BTreeSet;

use ottla_schema::{Incompatibility, Policy, Schema};
use ottla_security::Operation;
use serde_json::json;

use super::lookup::Draft;
use super::request::Selector;
use super::{Call, Reply, resolve, settings, validation};
use crate::error::{Code, Error, Result, error, fail};
use crate::model::{Contract, Version};

pub(super) fn handle(call: &Call<'_>, name: &str, number: Option<&str>) -> Result<Reply> {
    let subject = call.subject(name, Operation::Describe)?;
    let earlier = match number.map(Selector::parse).transpose()? {
        None => call.state.live_versions(&subject).collect(),
        Some(selector) => match (call.select(&subject, selector, false), selector) {
            (Err(_), Selector::Number(number)) => {
                fail!(VersionNotFound, "Version {number} not found.")
            }
            (found, _) => Vec::from_iter(found),
        },
    };
    let checked = Draft::new(call, subject, false).and_then(|draft| {
        let parsed = resolve::parse(call, &draft.subject, &draft.content, draft.origin())??;
        validation::check(call, &draft.subject, &parsed)?;
        check(call, &draft, &parsed.schema, earlier)
    });
    let is_verbose = call.request.flag("verbose");
    let problems = match checked {
        Ok(problems) => problems,
        Err(error) if is_verbose && error.code == Code::InvalidSchema => vec![error.message],
        Err(error) => return Err(error),
    };
    let is_compatible = problems.is_empty();
    let body = if is_verbose {
        json!({"is_compatible": is_compatible, "messages": problems})
    } else {
        json!({"is_compatible": is_compatible})
    };
    Ok(Reply::json(&body))
}

/// Describes the conflicts with the newest incompatible version, in the notation of Confluent's messages.
pub(super) fn check(
    call: &Call<'_>,
    draft: &Draft,
    schema: &Schema,
    mut earlier: Vec<&Version>,
) -> Result<Vec<String>> {
    let text = |name| draft.config.get(name).and_then(|value| value.as_str());
    let level = text(settings::LEVEL).unwrap_or_default();
    let policy = if text("compatibilityPolicy") == Some("LENIENT") {
        Policy::Lenient
    } else {
        Policy::Strict
    };
    if let Some(group) = text("compatibilityGroup")
        && let own @ Some(_) = draft.completed.property(group)
    {
        earlier.retain(|version| version.content.contract.property(group) == own);
    }
    let mut problems = Vec::new();
    if settings::flag(&draft.config, "validateFields") == Some(true) {
        problems.extend(check_reserved(draft, schema, earlier.last().copied()));
    }
    if level == "NONE" {
        earlier.clear();
    }
    let versions_max = if level.ends_with("_TRANSITIVE") { usize::MAX } else { 1 };
    // The level FULL requires both directions.
    let must_read_old = !level.starts_with("FORWARD");
    let must_be_read_by_old = !level.starts_with("BACKWARD");
    for version in earlier.into_iter().rev().take(versions_max) {
        let old = &resolve::parse_stored(call, version)?;
        for (is_required, reader, writer, role) in
            [(must_read_old, schema, old, "reader"), (must_be_read_by_old, old, schema, "writer")]
        {
            if is_required
                && let Some(found) = reader
                    .check_reads(writer, policy, call.is_late)
                    .map_err(|cause| undecided(version, cause))?
            {
                let Incompatibility { rule, path, description } = *found;
                problems.push(format!("{{errorType:'{rule}', description:'At #{path}, with the new schema as the {role}: {description}'}}"));
            }
        }
        if !problems.is_empty() {
            problems.extend([
                format!("{{oldSchemaVersion: {}}}", version.slot.version),
                format!("{{compatibility: '{level}'}}"),
            ]);
            break;
        }
    }
    Ok(problems)
}

/// Both schemas are valid, so a check without a verdict has reached one of the registry's limits.
fn undecided(version: &Version, cause: ottla_schema::Error) -> Error {
    match cause {
        ottla_schema::Error::Late => cause.into(),
        cause => error!(
            Store,
            "failed to compare the schema with {}: {cause}. To register it unchecked, set the compatibility level to NONE",
            version.slot
        ),
    }
}

/// A field that the property `confluent:reserved` lists must stay unused and reserved.
fn check_reserved(draft: &Draft, schema: &Schema, previous: Option<&Version>) -> Option<String> {
    fn reserved(contract: &Contract) -> BTreeSet<&str> {
        contract
            .property("confluent:reserved")
            .unwrap_or_default()
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty())
            .collect()
    }
    let names = reserved(&draft.completed);
    if let Some(name) = names.intersection(&schema.field_names()).next() {
        return Some(format!(
            "The new schema has a field that conflicts with the reserved field {name:.200}"
        ));
    }
    let before = reserved(&previous?.content.contract);
    before.difference(&names).next().map(|name| {
        format!("The new schema has reserved field {name:.200} removed from its metadata")
    })
}
