//! The GET requests for schemas, subjects and contexts. Lists omit what the caller may not describe.

use std::collections::BTreeSet;

use ottla_schema::{Form, json_size, subject};
use ottla_security::Operation;
use serde::Serialize;
use serde_json::json;

use super::request::Selector;
use super::{Call, Reply, resolve};
use crate::error::{Result, error, fail};
use crate::model::{Content, Entry, Reference, Version};

const LIST_BYTES_MAX: usize = 32 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum View {
    Entry,
    /// Only the schema.
    Text,
}

#[derive(Serialize)]
struct SubjectVersion<'a> {
    subject: &'a str,
    version: i32,
}

/// Applies `format` and `referenceFormat` to the entry of a version.
pub(super) fn render(
    call: &Call<'_>,
    version: &Version,
    entry: Entry<'_>,
    view: View,
) -> Result<Reply> {
    let form = match (
        entry.schema_type,
        call.request.param("format").map(str::to_ascii_lowercase).as_deref(),
    ) {
        ("AVRO", Some("resolved")) => Some(Form::Resolved),
        ("PROTOBUF", Some("serialized")) => Some(Form::Serialized),
        _ => None,
    };
    let schema = match form {
        Some(form) => &resolve::parse_stored(call, version)?.print(form, call.is_late)?,
        None => entry.schema,
    };
    if view == View::Text {
        return Ok(Reply { body: schema.into(), ..Reply::default() });
    }
    let qualify = |reference: &Reference| Reference {
        subject: reference.slot(version.slot.context()).subject.to_string(),
        ..reference.clone()
    };
    let qualified =
        entry.references.filter(|_| call.request.param("referenceFormat") == Some("qualified"));
    let Some(references) = qualified.map(|all| all.iter().map(qualify).collect()) else {
        return Ok(Reply::json(&Entry { schema, ..entry }));
    };
    // As in Confluent's registry, the GUID is that of the schema with these references.
    let content = Content { references, ..Content::clone(&version.content) };
    let guid = Some(ottla_schema::records::uuid(&content.guid()));
    Ok(Reply::json(&Entry { schema, guid, references: Some(&content.references), ..entry }))
}

pub(super) fn by_id(call: &Call<'_>, id: &str, view: View) -> Result<Reply> {
    let (version, is_certain) = find_id(call, id)?;
    let max_id =
        call.request.flag("fetchMaxId").then(|| call.state.highest_id(version.slot.context()));
    Ok(render(call, version, Entry { id: None, max_id, ..version.entry() }, view)?
        .lasting(is_certain && max_id.is_none()))
}

/// The `subject` parameter is only a hint, but it selects the context. Also returns whether no later registration can
/// select another one.
fn find_id<'a>(call: &Call<'a>, id: &str) -> Result<(&'a Version, bool)> {
    let Ok(id) = id.parse() else {
        fail!(UnknownPath, "the schema id '{id:.100}' is not a number")
    };
    let (state, given) = (call.state, call.request.param("subject").unwrap_or_default());
    let hint = call.request.qualify(given);
    let (mut context, name) = subject::split(&hint);
    let mut hinted = if name.is_empty() { None } else { state.with_id_in(&hint, id) };
    let is_certain =
        hinted.is_some() || name.is_empty() || name != given || call.request.context.is_some();
    if !is_certain {
        hinted = state
            .contexts()
            .find_map(|context| state.with_id_in(&subject::qualify(context, name), id));
        context = hinted.map_or(context, |version| version.slot.context());
    }
    let found = match hinted.filter(|version| call.may_read(version)) {
        Some(version) => version,
        None => best(call, &mut state.with_id(context, id), &id)?,
    };
    Ok((found, is_certain || state.contexts().nth(1).is_none()))
}

/// The first readable version, preferably a live one.
fn best<'a>(
    call: &Call<'_>,
    versions: &mut dyn Iterator<Item = &'a Version>,
    name: &dyn std::fmt::Display,
) -> Result<&'a Version> {
    let mut versions = versions.peekable();
    if versions.peek().is_none() {
        fail!(SchemaNotFound, "Schema {name:.100} not found");
    }
    let mut readable = versions.filter(|version| call.may_read(version));
    let first = readable.next().ok_or_else(|| {
        error!(Denied, "the user is not authorized to describe any subject of schema {name}")
    })?;
    Ok([first].into_iter().chain(readable).find(|version| !version.is_deleted).unwrap_or(first))
}

fn users_of_id<'a>(call: &Call<'a>, id: &str) -> Result<Vec<&'a Version>> {
    let (found, _) = find_id(call, id)?;
    Ok(call
        .state
        .with_id(found.slot.context(), found.id)
        .filter(|version| is_listed(call, version))
        .collect())
}

pub(super) fn subjects_of_id(call: &Call<'_>, id: &str) -> Result<Reply> {
    list(
        call,
        users_of_id(call, id)?
            .iter()
            .map(|version| &*version.slot.subject)
            .collect::<BTreeSet<_>>(),
    )
}

pub(super) fn versions_of_id(call: &Call<'_>, id: &str) -> Result<Reply> {
    list(
        call,
        users_of_id(call, id)?.iter().map(|Version { slot, .. }| SubjectVersion {
            subject: &slot.subject,
            version: slot.version,
        }),
    )
}

fn find_guid<'a>(call: &Call<'a>, text: &str) -> Result<&'a Version> {
    let guid = u128::from_str_radix(&text.replace('-', ""), 16).map(u128::to_be_bytes);
    best(call, &mut guid.into_iter().flat_map(|guid| call.state.with_guid(guid)), &text)
}

pub(super) fn by_guid(call: &Call<'_>, guid: &str) -> Result<Reply> {
    let version = find_guid(call, guid)?;
    Ok(render(
        call,
        version,
        Entry { subject: None, version: None, id: None, ..version.entry() },
        View::Entry,
    )?
    .lasting(true))
}

pub(super) fn ids_of_guid(call: &Call<'_>, guid: &str) -> Result<Reply> {
    let versions =
        call.state.with_guid(find_guid(call, guid)?.guid).filter(|version| call.may_read(version));
    let ids: BTreeSet<_> = versions.map(|version| (version.slot.context(), version.id)).collect();
    list(call, ids.into_iter().map(|(context, id)| json!({"context": context, "id": id})))
}

pub(super) fn schemas(call: &Call<'_>) -> Result<Reply> {
    let mut versions = with_prefix(call, "");
    versions.retain(|version| is_listed(call, version));
    if call.request.flag("latestOnly") {
        versions = by_subject(&versions).filter_map(|versions| versions.last().copied()).collect();
    }
    if let Some(wanted) = call.request.param("ruleType") {
        versions.retain(|version| {
            version
                .content
                .contract
                .rules()
                .any(|rule| rule.get("type").is_some_and(|kind| kind == wanted))
        });
    }
    list(call, versions.into_iter().map(Version::entry))
}

pub(super) fn subjects(call: &Call<'_>) -> Result<Reply> {
    let (only_deleted, with_deleted) =
        (call.request.flag("deletedOnly"), call.request.flag("deleted"));
    let is_wanted = |versions: &&[&Version]| match versions.iter().all(|version| version.is_deleted)
    {
        true => only_deleted || with_deleted,
        false => !only_deleted,
    };
    let versions = with_prefix(call, ":*:");
    let firsts = by_subject(&versions).filter(is_wanted).filter_map(|versions| versions.first());
    list(
        call,
        firsts.filter(|version| call.may_read(version)).map(|version| &*version.slot.subject),
    )
}

pub(super) fn versions(call: &Call<'_>, name: &str) -> Result<Reply> {
    let subject = call.subject(name, Operation::Describe)?;
    let [only_deleted, as_negative, with_deleted] =
        ["deletedOnly", "deletedAsNegative", "deleted"].map(|flag| call.request.flag(flag));
    let versions = call.existing(&subject, only_deleted || as_negative || with_deleted)?;
    let number = |version: &Version| {
        version.slot.version * if as_negative && version.is_deleted { -1 } else { 1 }
    };
    list(
        call,
        versions.into_iter().filter(|version| version.is_deleted || !only_deleted).map(number),
    )
}

pub(super) fn version(call: &Call<'_>, name: &str, number: &str, view: View) -> Result<Reply> {
    let (subject, selector) = (call.subject(name, Operation::Describe)?, Selector::parse(number)?);
    let version = call.select(&subject, selector, call.request.flag("deleted"))?;
    Ok(render(call, version, version.entry(), view)?.lasting(selector != Selector::Latest))
}

pub(super) fn referrers(call: &Call<'_>, name: &str, number: &str) -> Result<Reply> {
    let version =
        call.select(&call.subject(name, Operation::Describe)?, Selector::parse(number)?, true)?;
    let referrers =
        call.state.referrers(&version.slot).filter(|referrer| is_listed(call, referrer));
    list(call, referrers.map(|referrer| referrer.id).collect::<BTreeSet<_>>())
}

pub(super) fn by_metadata(call: &Call<'_>, name: &str) -> Result<Reply> {
    let subject = call.subject(name, Operation::Describe)?;
    let matches = |version: &&Version| {
        let mut wanted = call.request.params("key").zip(call.request.params("value"));
        wanted.all(|(key, value)| version.content.contract.property(key) == Some(value))
    };
    match call.existing(&subject, call.request.flag("deleted"))?.into_iter().rfind(matches) {
        Some(version) => render(call, version, version.entry(), View::Entry),
        None => fail!(SchemaNotFound, "Schema not found"),
    }
}

pub(super) fn contexts(call: &Call<'_>) -> Result<Reply> {
    let prefix = call.request.param("contextPrefix").unwrap_or_default();
    let sees_all = call.authorize(Operation::Describe, "").is_ok();
    let is_visible = |context: &&str| {
        let versions = || call.state.in_scope(&subject::qualify(context, ""));
        sees_all
            || *context == subject::DEFAULT_CONTEXT
            || versions().iter().any(|version| call.may_read(version))
    };
    list(
        call,
        call.state.contexts().filter(|context| context.starts_with(prefix)).filter(is_visible),
    )
}

fn with_prefix<'a>(call: &Call<'a>, default: &str) -> Vec<&'a Version> {
    let prefix = call.request.params("subjectPrefix").next().unwrap_or(default);
    let inner = prefix.strip_prefix(":*:").filter(|_| call.request.context.is_some());
    call.state.with_prefix(&call.request.qualify(inner.unwrap_or(prefix)))
}

fn by_subject<'a, 'v>(versions: &'a [&'v Version]) -> impl Iterator<Item = &'a [&'v Version]> {
    versions.chunk_by(|a, b| a.slot.subject == b.slot.subject)
}

fn is_listed(call: &Call<'_>, version: &Version) -> bool {
    (!version.is_deleted || call.request.flag("deleted")) && call.may_read(version)
}

fn list<T: Serialize>(call: &Call<'_>, items: impl IntoIterator<Item = T>) -> Result<Reply> {
    let mut body = json_size::Limited { inner: Vec::new(), bytes_left: LIST_BYTES_MAX };
    if serde::Serializer::collect_seq(
        &mut serde_json::Serializer::new(&mut body),
        call.request.page(items.into_iter())?,
    )
    .is_err()
    {
        fail!(
            TooLarge,
            "the list exceeds {} MiB; request it in pages with offset and limit",
            LIST_BYTES_MAX >> 20
        );
    }
    Ok(Reply { body: body.inner, ..Reply::default() })
}
