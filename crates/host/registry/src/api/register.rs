//! Registers a schema, or imports it with a given id.

use ottla_schema::Schema;
use ottla_schema::subject::{self, DEFAULT_CONTEXT};
use ottla_security::Operation;

use super::access::{check_name, is_context};
use super::contract::VERSION_PROPERTY;
use super::grant::Grant;
use super::lookup::{Draft, Match};
use super::read::{View, render};
use super::{Call, Change, Reply, compatibility, equivalence, settings, validation};
use crate::error::{Result, error, fail};
use crate::model::{Content, Entry, Slot, Version};
use crate::record::{Key, Record};

pub(super) fn handle(call: &Call<'_>, grant: &Grant<'_>) -> Result<Reply> {
    let subject = grant.subject.clone();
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
    candidates
        .retain(|version| grant.covers(version) && draft.id.is_none_or(|id| id == version.id));
    if let Some(found) = draft.find_exact(&candidates)
        && !draft.normalizes
    {
        return respond(call, found);
    }
    // Only import mode keeps the content as it was sent, before parsing reprints its text.
    let sent = is_import.then(|| draft.content.clone());
    let parsed = draft.parse(call, draft.origin())?;
    if let Some(found) = equivalence::find_registered(call, &draft, &parsed, &candidates)? {
        return respond(call, found);
    }
    grant.authorize_new(call, &draft.content)?;
    validation::check(call, &draft.subject, &parsed)?;
    settings::check_writable(call.state, &draft.subject)?;
    draft.content.contract.check_rules()?;
    let version = match (draft.id, sent) {
        (Some(id), Some(sent)) => imported(call, draft, id, &sent)?,
        (None, None) => evolved(call, draft, &parsed.schema, live)?,
        (Some(_), None) => fail!(
            NotPermitted,
            "Subject '{}' is not in import mode, so a schema cannot bring its id",
            draft.subject
        ),
        (None, Some(_)) => fail!(
            NotPermitted,
            "Subject '{}' is in import mode, so a schema needs an id",
            draft.subject
        ),
    };
    let change = store(call, &version)?;
    Ok(respond(call, Match { version: &version, is_exact: true })?.after(change))
}

fn respond(call: &Call<'_>, found: Match<'_>) -> Result<Reply> {
    if call.options.is_legacy {
        return Ok(Reply::json(&serde_json::json!({"id": found.version.id})));
    }
    render(call, found.version, Entry { subject: None, ..found.entry() }, View::Entry)
}

fn next_number(call: &Call<'_>, subject: &str) -> Result<i32> {
    let last = call.state.versions(subject).next_back().map_or(0, |last| last.slot.version);
    last.checked_add(1)
        .ok_or_else(|| error!(NotPermitted, "Subject '{subject}' has used all version numbers"))
}

fn evolved(call: &Call<'_>, draft: Draft, schema: &Schema, live: Vec<&Version>) -> Result<Version> {
    let subject = &draft.subject;
    let number = next_number(call, subject)?;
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
    let context = subject::split(subject).0;
    let version = Version::new(Slot::new(subject, number), 0, content);
    let same = call
        .state
        .with_guid(version.guid)
        .find(|other| other.slot.context() == context && other.content == version.content);
    let highest = call.state.highest_id(context).max(call.options.skipped_id);
    let Some(id) = same.map(|same| same.id).or(highest.checked_add(1)) else {
        fail!(Store, "the context '{context}' has used all schema ids; use another context")
    };
    Ok(Version { id, ..version })
}

fn imported(call: &Call<'_>, draft: Draft, id: i32, sent: &Content) -> Result<Version> {
    // All subjects of a context share its ids.
    call.authorize(Operation::Alter, "")?;
    let number = if draft.version > 0 { draft.version } else { next_number(call, &draft.subject)? };
    let slot = Slot::new(&draft.subject, number);
    let same_id = call.state.with_id(slot.context(), id).next();
    if same_id.is_some_and(|other| *other.content != draft.content) {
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
    // The deleted text may have had another registry's layout.
    let fits = |content| call.state.may_restore(slot.context(), id, content);
    if !call.request.flag("force") && !fits(sent) && !fits(&draft.content) {
        fail!(
            NotPermitted,
            "Overwrite new schema with id {id} is not permitted: records may still use the id for a schema that was permanently deleted; pass force=true to reuse it"
        );
    }
    Ok(Version::new(slot, id, draft.content))
}

fn store(call: &Call<'_>, version: &Version) -> Result<Change> {
    let state = call.state;
    let Version { slot, id, .. } = version;
    let context = Some(slot.context())
        .filter(|context| *context != DEFAULT_CONTEXT && !state.is_declared(context));
    let mut records = Vec::from_iter(context.map(Record::context));
    records.push(call.admit(Record::schema(version))?);
    // The new version replaces the soft-deleted ones with its id.
    let replaced = state
        .versions(&slot.subject)
        .filter(|old| old.is_deleted && old.id == *id && old.slot < *slot);
    for old in replaced {
        let is_referenced = state.referrers(&old.slot).next().is_some();
        // An import copies a history, and must not shorten it.
        if !is_referenced && settings::mode(state, &slot.subject) != "IMPORT" {
            records.extend(state.tombstones(&Key::Schema(old.slot.clone())));
        }
    }
    let detail = format!("version {}, id {id}", slot.version);
    Ok(Change { records, action: "RegisterSchema", subject: slot.subject.to_string(), detail })
}
