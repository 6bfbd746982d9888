//! Finds the schema of a request among the versions of a subject.

use ottla_schema::{Form, Origin};

use super::access::WITH_DELETED;
use super::contract::VERSION_PROPERTY;
use super::grant::Grant;
use super::read::{View, render};
use super::resolve::{self, Parsed};
use super::{Call, Reply, equivalence, settings};
use crate::error::{Code, Result, fail};
use crate::model::{Content, Contract, Document, Entry, Object, Version};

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

pub(super) fn handle(call: &Call<'_>, grant: &Grant<'_>) -> Result<Reply> {
    let subject = grant.subject.clone();
    let mut versions = call.existing(&subject, call.request.flag("deleted"))?;
    versions.retain(|version| grant.covers(version));
    match find(call, subject, &versions) {
        Ok(Some(found)) => render(call, found.version, found.entry(), View::Entry),
        Ok(None) => fail!(SchemaNotFound, "Schema not found"),
        Err(error) if error.code == Code::InvalidSchema => {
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
    let mut draft = Draft::new(call, subject, WITH_DELETED)?;
    let mut candidates = draft.candidates(versions);
    // A request that names neither a contract nor a version number may also match a version with any contract.
    if draft.content.contract == Contract::default() && draft.version <= 0 {
        candidates.extend(versions.iter().rev());
    }
    if let Some(found) = draft.find_exact(&candidates)
        && !draft.normalizes
    {
        return Ok(Some(found));
    }
    let parsed = draft.parse(call, Origin::Stored)?;
    match draft.find_exact(&candidates) {
        None => equivalence::look_up(call, &draft, &parsed, &candidates),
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
        let id = Some(document.id).filter(|id| *id > 0);
        let version = document.version;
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
        let config = settings::config(call, &subject);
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

    pub(super) fn parse(&mut self, call: &Call<'_>, origin: Origin) -> Result<Parsed> {
        let mut parsed = resolve::parse(call, &self.subject, &self.content, origin)??;
        // A client does not know about the config's `normalize` when it numbers its messages.
        if call.request.flag("normalize") {
            parsed.schema.drop_map_entries();
        }
        self.content.text = parsed.schema.print(
            if self.normalizes { Form::Normalized } else { Form::Canonical },
            call.is_late,
        )?;
        Ok(parsed)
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
        // The request's version number takes precedence over the property. Without either, any version fits.
        let number = [number, named].into_iter().flatten().find(|number| *number > 0);
        // The versions with the request's own contract come before those with the completed one.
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
}
