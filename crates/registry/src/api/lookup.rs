//! Finds the schema of a request among the versions of a subject.

use ottla_schema::{Form, Origin, Schema};
use ottla_security::Operation;
use sha2::{Digest, Sha256};

use super::contract::VERSION_PROPERTY;
use super::read::{View, render};
use super::{Call, Reply, resolve, settings};
use crate::error::{Code, Result, fail};
use crate::model::{Content, Contract, Document, Entry, Fingerprint, Object, Version};

/// The schema of a request, for one subject.
pub(super) struct Draft {
    pub(super) subject: String,
    /// As it was sent, until [`Self::parse`] replaces the text with the one to store.
    pub(super) content: Content,
    /// The contract that a new version would get.
    pub(super) completed: Contract,
    pub(super) id: Option<i32>,
    /// The expected version; 0 for any, and -1 for the latest or the next.
    pub(super) version: i32,
    pub(super) config: Object,
    pub(super) normalizes: bool,
}

/// A version that a draft stands for.
#[derive(Clone, Copy)]
pub(super) struct Match<'a> {
    pub(super) version: &'a Version,
    /// Whether the text and the references are equal. Only then does Confluent's response omit `ts` and `deleted`.
    pub(super) is_exact: bool,
}

pub(super) fn handle(call: &Call<'_>, name: &str) -> Result<Reply> {
    let subject = call.subject(name, Operation::Describe)?;
    let versions = call.existing(&subject, call.request.flag("deleted"))?;
    match find(call, subject, &versions) {
        Ok(Some(found)) => render(call, found.version, found.entry(), View::Entry),
        Ok(None) => fail!(SchemaNotFound, "Schema not found"),
        Err(error) if error.code == Code::InvalidSchema && !(call.is_late)() => {
            fail!(SchemaNotFound, "Schema not found: {}", error.message)
        }
        Err(error) => Err(error),
    }
}

fn find<'a>(
    call: &Call<'_>,
    subject: String,
    versions: &[&'a Version],
) -> Result<Option<Match<'a>>> {
    let mut draft = Draft::new(call, subject, true)?;
    let mut candidates = draft.candidates(versions);
    if draft.content.contract == Contract::default() && draft.version <= 0 {
        candidates.extend(versions.iter().rev());
    }
    if let Some(found) = draft.find_exact(&candidates)
        && !draft.normalizes
    {
        return Ok(Some(found));
    }
    let schema = draft.parse(call, Origin::Stored)?;
    match draft.find_exact(&candidates) {
        None => draft.find_equivalent(call, &schema, &candidates, &|_| Ok(true)),
        found => Ok(found),
    }
}

impl Match<'_> {
    pub(super) fn entry(&self) -> Entry<'_> {
        let entry = self.version.entry();
        if self.is_exact { Entry { ts: None, deleted: None, ..entry } } else { entry }
    }
}

impl Draft {
    pub(super) fn new(
        call: &Call<'_>,
        subject: String,
        may_reference_deleted: bool,
    ) -> Result<Self> {
        let document: Document = call.request.json()?;
        if [&document.schema_tags_to_add, &document.schema_tags_to_remove]
            .into_iter()
            .flatten()
            .any(|tags| !tags.is_empty())
        {
            fail!(
                InvalidSchema,
                "schemaTagsToAdd and schemaTagsToRemove are not supported; put the tags in the schema or its metadata"
            );
        }
        let (id, version) = (Some(document.id).filter(|id| *id > 0), document.version);
        let mut content = document.into_content();
        let previous =
            call.state.live_versions(&subject).next_back().map(|previous| &*previous.content);
        if let Some(previous) = previous
            && content.text.is_empty()
            && content.contract != Contract::default()
        {
            content = Content { contract: content.contract, ..previous.clone() };
        }
        resolve::pin_references(call, &subject, &mut content, may_reference_deleted)?;
        let config = settings::config(call.state, &subject);
        let completed =
            content.contract.completed(previous.map(|previous| &previous.contract), &config)?;
        // An import must keep its text, and so its GUID.
        let normalizes = call.request.flag("normalize")
            || (id.is_none() && settings::flag(&config, "normalize") == Some(true));
        Ok(Self { subject, content, completed, id, version, config, normalizes })
    }

    /// How strictly a new version is validated.
    pub(super) fn origin(&self) -> Origin {
        if self.id.is_some() || settings::flag(&self.config, "validateNewSchemas") == Some(false) {
            Origin::Stored
        } else {
            Origin::New
        }
    }

    pub(super) fn parse(&mut self, call: &Call<'_>, origin: Origin) -> Result<Schema> {
        let schema = resolve::parse(call, &self.subject, &self.content, origin)?;
        self.content.text = schema.print(
            if self.normalizes { Form::Normalized } else { Form::Canonical },
            call.is_late,
        )?;
        Ok(schema)
    }

    /// The versions that fit everything but the schema itself, the best first.
    pub(super) fn candidates<'a>(&self, versions: &[&'a Version]) -> Vec<&'a Version> {
        let contracts = [self.content.contract.comparable(), self.completed.comparable()];
        let named =
            self.content.contract.property(VERSION_PROPERTY).and_then(|number| number.parse().ok());
        let number = if self.version == -1 {
            versions.last().map(|last| last.slot.version)
        } else {
            Some(self.version)
        };
        let number = [number, named].into_iter().flatten().find(|number| *number > 0);
        let mut ranked = [Vec::new(), Vec::new()];
        for version in versions
            .iter()
            .rev()
            .filter(|version| number.is_none_or(|number| number == version.slot.version))
        {
            let contract = version.content.contract.comparable();
            if let Some((_, list)) =
                contracts.iter().zip(&mut ranked).find(|(wanted, _)| **wanted == contract)
            {
                list.push(*version);
            }
        }
        ranked.concat()
    }

    pub(super) fn find_exact<'a>(&self, candidates: &[&'a Version]) -> Option<Match<'a>> {
        let Content { format, text, references, .. } = &self.content;
        let is_equal = |other: &Content| {
            other.text == *text && other.format == *format && other.references == *references
        };
        candidates
            .iter()
            .find(|version| is_equal(&version.content))
            .map(|version| Match { version, is_exact: true })
    }

    /// The first candidate that differs only in its spelling, and that `accepts` accepts.
    pub(super) fn find_equivalent<'a>(
        &self,
        call: &Call<'_>,
        schema: &Schema,
        candidates: &[&'a Version],
        accepts: &dyn Fn(&Version) -> Result<bool>,
    ) -> Result<Option<Match<'a>>> {
        if candidates.is_empty() {
            return Ok(None);
        }
        let wanted = fingerprint(call, schema, &self.content)?;
        for version in
            candidates.iter().filter(|version| version.content.format == self.content.format)
        {
            if stored_fingerprint(call, version)? == wanted && accepts(version)? {
                return Ok(Some(Match { version, is_exact: false }));
            }
        }
        Ok(None)
    }
}

fn fingerprint(call: &Call<'_>, schema: &Schema, content: &Content) -> Result<Fingerprint> {
    let mut hash = Sha256::new_with_prefix(schema.print(Form::Comparable, call.is_late)?);
    // Only Avro's text includes the referenced types.
    if content.format != "AVRO" {
        hash.update(crate::record::to_json(&std::collections::BTreeSet::from_iter(
            &content.references,
        )));
    }
    Ok(Some(hash.finalize().into()))
}

fn stored_fingerprint(call: &Call<'_>, version: &Version) -> Result<Fingerprint> {
    if let Some(known) = version.fingerprint.get() {
        return Ok(*known);
    }
    // All callers share the result, so it must not depend on this one's permissions.
    let call = &Call { is_allowed: &|_, _| true, ..*call };
    match resolve::parse_stored(call, version)
        .and_then(|schema| fingerprint(call, &schema, &version.content))
    {
        Err(_) if (call.is_late)() => fail!(
            Timeout,
            "comparing the subject's versions takes too long; try again, which continues the work"
        ),
        computed => Ok(*version.fingerprint.get_or_init(|| computed.ok().flatten())),
    }
}
