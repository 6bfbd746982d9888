//! Registers a schema, or imports it with a given id.

use ottla_schema::subject::{self, DEFAULT_CONTEXT};
use ottla_schema::{Form, Origin, Schema};
use ottla_security::Operation;

use super::access::{check_name, is_context};
use super::contract::VERSION_PROPERTY;
use super::lookup::{Draft, Match};
use super::read::{View, render};
use super::{Call, Change, Reply, compatibility, resolve, settings};
use crate::error::{Result, error, fail};
use crate::model::{Content, Entry, Slot, Version};
use crate::record::{Key, Record};

pub(super) fn handle(call: &Call<'_>, name: &str) -> Result<Reply> {
    let subject = call.subject(name, Operation::Write)?;
    // The response and the errors may quote earlier versions.
    call.authorize(Operation::Describe, &subject)?;
    check_name(&subject)?;
    if is_context(&subject) || subject.starts_with(settings::GLOBAL) {
        fail!(
            InvalidSubject,
            "the subject '{subject}' is empty, or in the context that holds only settings"
        );
    }
    let is_import = settings::mode(call.state, &subject) == "IMPORT";
    let live: Vec<_> = call.state.live_versions(&subject).collect();
    let mut draft = Draft::new(call, subject, is_import)?;
    let mut candidates = draft.candidates(&live);
    candidates.retain(|version| draft.id.is_none_or(|id| id == version.id));
    if let Some(found) = draft.find_exact(&candidates)
        && !draft.normalizes
    {
        return respond(call, found);
    }
    // An inherited version may be invalid by today's rules, and its producers must still find it.
    let (schema, invalid) = match draft.parse(call, draft.origin()) {
        Ok(schema) => (schema, None),
        Err(error) if candidates.is_empty() => return Err(error),
        Err(error) => (draft.parse(call, Origin::Stored).map_err(|_| error.clone())?, Some(error)),
    };
    if let Some(found) = find_registered(call, &draft, &schema, candidates)? {
        return respond(call, found);
    }
    invalid.map_or(Ok(()), Err)?;
    settings::check_writable(call.state, &draft.subject)?;
    draft.content.contract.check_rules()?;
    let version = match (draft.id, is_import) {
        (Some(id), true) => imported(call, draft, id)?,
        (None, false) => evolved(call, draft, &schema, live)?,
        (Some(_), false) => fail!(
            NotPermitted,
            "Subject '{}' is not in import mode, so a schema cannot bring its id",
            draft.subject
        ),
        (None, true) => fail!(
            NotPermitted,
            "Subject '{}' is in import mode, so a schema needs an id",
            draft.subject
        ),
    };
    let change = store(call, &version)?;
    Ok(respond(call, Match { version: &version, is_exact: true })?.after(change))
}

fn respond(call: &Call<'_>, found: Match<'_>) -> Result<Reply> {
    render(call, found.version, Entry { subject: None, ..found.entry() }, View::Entry)
}

/// Unlike a lookup, a registration treats another spelling as a new version. The exceptions are normalization,
/// inlined Avro references, and the texts that another registry has printed.
fn find_registered<'a>(
    call: &Call<'_>,
    draft: &Draft,
    schema: &Schema,
    mut candidates: Vec<&'a Version>,
) -> Result<Option<Match<'a>>> {
    if let Some(found) = draft.find_exact(&candidates) {
        return Ok(Some(found));
    }
    let Content { format, references, .. } = &draft.content;
    let may_be_inlined = |version: &Version| {
        format == "AVRO" && references.is_empty() && !version.content.references.is_empty()
    };
    candidates.retain(|version| draft.normalizes || version.is_foreign || may_be_inlined(version));
    draft.find_equivalent(call, schema, &candidates, &|version| {
        let stored = resolve::parse_stored(call, version)?;
        let is_equal =
            |form| Ok(stored.print(form, call.is_late)? == schema.print(form, call.is_late)?);
        match may_be_inlined(version) {
            true if draft.normalizes => Ok(true),
            true => is_equal(Form::Resolved),
            false => is_equal(Form::Normalized),
        }
    })
}

fn next_number(call: &Call<'_>, subject: &str) -> Result<i32> {
    let last = call.state.versions(subject).next_back().map_or(0, |last| last.slot.version);
    last.checked_add(1)
        .ok_or_else(|| error!(NotPermitted, "Subject '{subject}' has used all version numbers"))
}

fn evolved(call: &Call<'_>, draft: Draft, schema: &Schema, live: Vec<&Version>) -> Result<Version> {
    let (subject, number) = (&draft.subject, next_number(call, &draft.subject)?);
    if draft.version > 0 && draft.version != number {
        fail!(
            InvalidSchema,
            "Version is not one more than previous version: the next version of '{subject}' is {number}"
        );
    }
    let problems = compatibility::check(call, &draft, schema, live)?;
    if !problems.is_empty() {
        fail!(
            Incompatible,
            "Schema being registered is incompatible with an earlier schema for subject \"{subject}\", details: [{}]",
            problems.join(", ")
        );
    }
    let mut content = Content { contract: draft.completed, ..draft.content };
    if draft.version != 0 || content.contract.property(VERSION_PROPERTY).is_some() {
        content
            .contract
            .metadata
            .get_or_insert_default()
            .properties
            .insert(VERSION_PROPERTY.to_owned(), number.to_string());
    }
    let (context, version) =
        (subject::split(subject).0, Version::new(Slot::new(subject, number), 0, content));
    let same = call
        .state
        .with_guid(version.guid)
        .find(|other| other.slot.context() == context && other.content == version.content);
    let Some(id) = same.map(|same| same.id).or(call.state.highest_id(context).checked_add(1))
    else {
        fail!(NotPermitted, "the context '{context}' has used all schema ids")
    };
    Ok(Version { id, ..version })
}

fn imported(call: &Call<'_>, draft: Draft, id: i32) -> Result<Version> {
    // All subjects of a context share its ids.
    call.authorize(Operation::Alter, "")?;
    let number = if draft.version > 0 { draft.version } else { next_number(call, &draft.subject)? };
    let slot = Slot::new(&draft.subject, number);
    if call
        .state
        .with_id(slot.context(), id)
        .next()
        .is_some_and(|other| *other.content != draft.content)
    {
        fail!(
            NotPermitted,
            "Overwrite new schema with id {id} is not permitted: the id names another schema"
        );
    }
    if call.state.get(&slot).is_some_and(|other| other.id != id) {
        fail!(
            NotPermitted,
            "{slot} has another schema, which records may use; delete it permanently first"
        );
    }
    Ok(Version::new(slot, id, draft.content))
}

fn store(call: &Call<'_>, version: &Version) -> Result<Change> {
    let (state, Version { slot, id, .. }) = (call.state, version);
    let context = Some(slot.context())
        .filter(|context| *context != DEFAULT_CONTEXT && !state.is_declared(context));
    let mut records = Vec::from_iter(context.map(Record::context));
    records.push(call.admit(Record::schema(version))?);
    // The new version replaces the soft-deleted ones with its id.
    for old in state
        .versions(&slot.subject)
        .filter(|old| old.is_deleted && old.id == *id && old.slot < *slot)
    {
        if state.referrers(&old.slot).next().is_none() {
            records.extend(state.tombstones(&Key::Schema(old.slot.clone())));
        }
    }
    let detail = format!("version {}, id {id}", slot.version);
    Ok(Change { records, action: "RegisterSchema", subject: slot.subject.to_string(), detail })
}
