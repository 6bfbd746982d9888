//! The GET requests for schemas, subjects and contexts. Lists omit what the caller may not describe.

use std::collections::{BTreeMap, BTreeSet};

use ottla_schema::{Form, json_size, subject};
use ottla_security::Operation;
use serde::Serialize;
use serde_json::json;

use super::access::WITH_DELETED;
use super::grant::{Purpose, Search};
use super::request::Selector;
use super::{Call, Reply, resolve};
use crate::error::{Result, fail};
use crate::model::{Content, Entry, Reference, Version};
use crate::record::Key;

const LIST_BYTES_MAX: usize = 32 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum View {
    Entry,
    /// Only the schema.
    Text,
}

#[derive(Serialize)]
struct AliasedEntry<'a> {
    #[serde(flatten)]
    entry: Entry<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    aliases: Option<&'a Vec<String>>,
}

#[derive(Serialize)]
struct SubjectVersion<'a> {
    subject: &'a str,
    version: i32,
}

/// The version that an id stands for.
struct Resolved<'a> {
    version: &'a Version,
    /// Whether no later registration can select another context.
    is_certain: bool,
}

/// The `subject` parameter of a request for an id or a GUID.
struct Hint {
    /// The qualified name.
    subject: String,
    /// Whether the name may stand for a subject of that name in any context.
    is_open: bool,
}

/// How a version's subject differs from a [`Hint`]. The closest match sorts first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Mismatch {
    has_other_name: bool,
    has_other_context: bool,
}

impl Mismatch {
    const NONE: Self = Self { has_other_name: false, has_other_context: false };
}

impl Resolved<'_> {
    /// Keeps an outdated copy from choosing between contexts.
    fn guard(&self, call: &Call<'_>, reply: Reply) -> Reply {
        Reply {
            must_be_current: !self.is_certain && call.state.contexts().nth(1).is_some(),
            ..reply
        }
    }
}

fn in_response_format<'a>(call: &Call<'_>, entry: Entry<'a>) -> Entry<'a> {
    if call.options.is_legacy { entry.into_legacy() } else { entry }
}

/// Applies `format` and `referenceFormat` to the entry of a version.
pub(super) fn render(
    call: &Call<'_>,
    version: &Version,
    entry: Entry<'_>,
    view: View,
) -> Result<Reply> {
    let requested = call.request.param("format").map(str::to_ascii_lowercase);
    let form = match (&*version.content.format, requested.as_deref()) {
        ("AVRO", Some("resolved")) => Some(Form::Resolved),
        ("PROTOBUF", Some("serialized")) => Some(Form::Serialized),
        _ => None,
    };
    let schema = match form {
        Some(form) => &resolve::print_stored(call, version, form)?,
        None => entry.schema,
    };
    if view == View::Text {
        return Ok(Reply { body: schema.into(), ..Reply::default() });
    }
    let qualify = |reference: &Reference| Reference {
        // Without its `:.:`, a subject of the default context would resolve in the referrer's.
        subject: if reference.subject.starts_with(":.")
            && version.slot.context() != subject::DEFAULT_CONTEXT
        {
            reference.subject.clone()
        } else {
            reference.slot(version.slot.context()).subject.to_string()
        },
        ..reference.clone()
    };
    let wants_qualified = call.request.param("referenceFormat") == Some("qualified");
    let references = match entry.references {
        Some(references) if wants_qualified => references.iter().map(qualify).collect(),
        _ => return Ok(Reply::json(&in_response_format(call, Entry { schema, ..entry }))),
    };
    // As in Confluent's registry, the GUID is that of the schema with these references.
    let content = Content { references, ..Content::clone(&version.content) };
    let guid = Some(ottla_schema::records::uuid(&content.guid()));
    let entry = Entry { schema, guid, references: Some(&content.references), ..entry };
    Ok(Reply::json(&in_response_format(call, entry)))
}

pub(super) fn by_id(call: &Call<'_>, id: &str, view: View) -> Result<Reply> {
    let found = find_id(call, id)?;
    let version = found.version;
    let max_id =
        call.request.flag("fetchMaxId").then(|| call.state.highest_id(version.slot.context()));
    let reply = render(call, version, Entry { id: None, max_id, ..version.entry() }, view)?;
    Ok(found.guard(call, reply).lasting(found.is_certain && max_id.is_none()))
}

fn hint(call: &Call<'_>) -> Hint {
    let given = call.request.param("subject").unwrap_or_default();
    let given = given.strip_prefix(":*:").unwrap_or(given);
    let is_open = !given.is_empty() && !given.starts_with(":.") && call.request.context.is_none();
    Hint { subject: call.request.qualify(given), is_open }
}

/// The `subject` parameter is only a hint, but it selects the context.
fn find_id<'a>(call: &Call<'a>, id: &str) -> Result<Resolved<'a>> {
    let Ok(id) = id.parse() else {
        fail!(UnknownPath, "the schema id '{id:.100}' is not a number")
    };
    let state = call.state;
    let Hint { subject: hint, is_open } = hint(call);
    let (context, name) = subject::split(&hint);
    // A producer that registers under an alias gets an id of the target's context.
    let target = if name.is_empty() { None } else { call.alias_target(&hint) };
    let first = state.with_id_in(target.as_ref().unwrap_or(&hint), id);
    let is_certain = first.is_some() || (!is_open && target.is_none());
    let mut hinted = first.or_else(|| state.with_id_in(&hint, id));
    if hinted.is_none() && is_open {
        hinted = state
            .contexts()
            .find_map(|context| state.with_id_in(&subject::qualify(context, name), id));
    }
    let context = hinted.map_or(context, |version| version.slot.context());
    let version = match hinted {
        Some(version) if Search::new(call, Purpose::Read).allows(version)? => version,
        _ => best(call, state.with_id(context, id), &id)?,
    };
    Ok(Resolved { version, is_certain })
}

/// The first readable version, preferably a live one.
fn best<'a>(
    call: &Call<'a>,
    versions: impl Iterator<Item = &'a Version>,
    name: &dyn std::fmt::Display,
) -> Result<&'a Version> {
    let mut versions = versions.peekable();
    if versions.peek().is_none() {
        fail!(SchemaNotFound, "Schema {name:.100} not found");
    }
    let mut search = Search::new(call, Purpose::Read);
    let mut deleted = None;
    for version in versions {
        if search.allows(version)? {
            if !version.is_deleted {
                return Ok(version);
            }
            deleted = deleted.or(Some(version));
        }
    }
    let Some(version) = deleted else {
        fail!(Denied, "the user is not authorized to describe any subject of schema {name}")
    };
    Ok(version)
}

fn users_of_id<'a>(call: &Call<'a>, found: &Version) -> Result<Vec<&'a Version>> {
    let all = call.state.with_id(found.slot.context(), found.id);
    Search::new(call, Purpose::Read)
        .filter(all.filter(|version| !version.is_deleted || call.request.flag("deleted")))
}

pub(super) fn subjects_of_id(call: &Call<'_>, id: &str) -> Result<Reply> {
    let found = find_id(call, id)?;
    let users = users_of_id(call, found.version)?;
    let subjects: BTreeSet<_> = users.iter().map(|version| &*version.slot.subject).collect();
    Ok(found.guard(call, list(call, subjects)?))
}

pub(super) fn versions_of_id(call: &Call<'_>, id: &str) -> Result<Reply> {
    let found = find_id(call, id)?;
    let versions = users_of_id(call, found.version)?.into_iter().map(|Version { slot, .. }| {
        SubjectVersion { subject: &slot.subject, version: slot.version }
    });
    Ok(found.guard(call, list(call, versions)?))
}

/// A GUID is the same in all contexts, but its references may name other schemas in each.
fn find_guid<'a>(call: &Call<'a>, text: &str) -> Result<Resolved<'a>> {
    let guid = u128::from_str_radix(&text.replace('-', ""), 16).map(u128::to_be_bytes).ok();
    let all = || guid.into_iter().flat_map(|guid| call.state.with_guid(guid));
    let any = best(call, all(), &text)?;
    if any.content.references.is_empty() {
        return Ok(Resolved { version: any, is_certain: true });
    }
    let Hint { subject: hint, is_open } = hint(call);
    let hint = call.alias_target(&hint).unwrap_or(hint);
    let (context, name) = subject::split(&hint);
    let mismatch = |version: &Version| {
        let (own_context, own_name) = subject::split(&version.slot.subject);
        Mismatch {
            has_other_name: is_open && own_name != name,
            has_other_context: own_context != context,
        }
    };
    let readable = Search::new(call, Purpose::Read).filter(all())?.into_iter();
    let version =
        readable.min_by_key(|version| (mismatch(version), version.is_deleted)).unwrap_or(any);
    Ok(Resolved { version, is_certain: hint.is_empty() || mismatch(version) == Mismatch::NONE })
}

pub(super) fn by_guid(call: &Call<'_>, guid: &str) -> Result<Reply> {
    let found = find_guid(call, guid)?;
    let entry = Entry { subject: None, version: None, id: None, ..found.version.entry() };
    let reply = render(call, found.version, entry, View::Entry)?;
    Ok(found.guard(call, reply).lasting(found.is_certain))
}

pub(super) fn ids_of_guid(call: &Call<'_>, guid: &str) -> Result<Reply> {
    let all = call.state.with_guid(find_guid(call, guid)?.version.guid);
    let versions = Search::new(call, Purpose::Read).filter(all)?;
    let ids: BTreeSet<_> =
        versions.iter().map(|version| (version.slot.context(), version.id)).collect();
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
    let aliases = if call.request.flag("aliases") { aliases(call) } else { BTreeMap::new() };
    list(
        call,
        versions.into_iter().map(|version| AliasedEntry {
            entry: in_response_format(call, version.entry()),
            aliases: aliases.get(&*version.slot.subject),
        }),
    )
}

/// The aliases whose configs the caller may read, by their target.
fn aliases(call: &Call<'_>) -> BTreeMap<String, Vec<String>> {
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for key in call.state.setting_keys() {
        if let Key::Config(alias) = key
            && let Some(target) =
                call.state.setting(key).and_then(|config| config.get("alias")?.as_str())
            && call.authorize(Operation::DescribeConfigs, alias).is_ok()
        {
            found
                .entry(subject::qualify(subject::split(alias).0, target))
                .or_default()
                .push(alias.clone());
        }
    }
    found
}

pub(super) fn subjects(call: &Call<'_>) -> Result<Reply> {
    let only_deleted = call.request.flag("deletedOnly");
    let with_deleted = call.request.flag("deleted");
    let is_wanted = |versions: &&[&Version]| {
        if versions.iter().all(|version| version.is_deleted) {
            only_deleted || with_deleted
        } else {
            !only_deleted
        }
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
    let subject = call.follow_alias(name, Purpose::Read)?;
    let selector = Selector::parse(number)?;
    // Clients repeat the request for a soft-deleted reference with `deleted`, but only after a 404.
    Search::new(call, Purpose::Read)
        .authorize(&subject, call.select(&subject, selector, WITH_DELETED).ok())?;
    let version = call.select(&subject, selector, call.request.flag("deleted"))?;
    Ok(render(call, version, version.entry(), view)?.lasting(selector != Selector::Latest))
}

pub(super) fn referrers(call: &Call<'_>, name: &str, number: &str) -> Result<Reply> {
    let version = call.select(
        &call.subject(name, Operation::Describe)?,
        Selector::parse(number)?,
        WITH_DELETED,
    )?;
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
    // A context in the path overrides the wildcard for all contexts.
    let prefix = if call.request.context.is_some() {
        prefix.strip_prefix(":*:").unwrap_or(prefix)
    } else {
        prefix
    };
    call.state.with_prefix(&call.request.qualify(prefix))
}

fn by_subject<'a, 'v>(versions: &'a [&'v Version]) -> impl Iterator<Item = &'a [&'v Version]> {
    versions.chunk_by(|a, b| a.slot.subject == b.slot.subject)
}

fn is_listed(call: &Call<'_>, version: &Version) -> bool {
    (!version.is_deleted || call.request.flag("deleted")) && call.may_read(version)
}

fn list<T: Serialize>(call: &Call<'_>, items: impl IntoIterator<Item = T>) -> Result<Reply> {
    let mut body = json_size::Limited { inner: Vec::new(), bytes_left: LIST_BYTES_MAX };
    let page = call.request.page(items.into_iter())?;
    let written = serde::Serializer::collect_seq(&mut serde_json::Serializer::new(&mut body), page);
    if written.is_err() {
        fail!(
            TooLarge,
            "the list exceeds {} MiB; request it in pages with offset and limit",
            LIST_BYTES_MAX >> 20
        );
    }
    Ok(Reply { body: body.inner, ..Reply::default() })
}
