//! Finds the contexts in which a record's schema may be registered.
//!
//! Each context has its own ids, and one GUID may reference different schemas in two contexts. The `subject` parameter alone
//! is not enough: a registry falls back to its default context if no such subject has the id.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::SchemaId;
use super::client::{LookupError, Source, check_time, encode_subject};
use crate::{IsLate, subject};

pub(super) struct Locator<'a> {
    pub(super) source: &'a dyn Source,
    /// `TOPIC-key` or `TOPIC-value`; empty if the topic is unknown.
    pub(super) subject: &'a str,
    pub(super) is_late: IsLate<'a>,
}

#[derive(Deserialize)]
struct Place {
    context: String,
    id: u32,
}

/// How closely a subject belongs to the record, in ascending order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Relation {
    Unrelated,
    TopicRecordName,
    TopicName,
}

/// The path of a record's schema in `context`, or else where the registry finds it.
pub(super) fn schema_path(id: SchemaId, subject: &str, context: Option<&str>) -> String {
    match (id, context) {
        (SchemaId::Guid(_), _) => format!("schemas/guids/{id}"),
        (_, None) if subject.is_empty() => format!("schemas/ids/{id}"),
        (_, None) => format!("schemas/ids/{id}?subject={}", encode_subject(subject)),
        (_, Some(context)) => format!("schemas/ids/{id}?subject={}", hint(context, subject)),
    }
}

fn hint(context: &str, subject: &str) -> String {
    encode_subject(&format!(":{context}:{subject}"))
}

impl Locator<'_> {
    /// The contexts that fit the record equally well; none if there is nothing to choose from.
    pub(super) fn contexts(&self, id: SchemaId) -> Result<Vec<String>, LookupError> {
        if self.source.context().is_some() {
            return Ok(Vec::new());
        }
        let all: Vec<String> = self.list("contexts")?;
        if all.iter().all(|context| context.trim_matches(':') == subject::DEFAULT_CONTEXT) {
            return Ok(Vec::new());
        }
        let places: Vec<Place> = match id {
            SchemaId::Id(id) => all.into_iter().map(|context| Place { context, id }).collect(),
            SchemaId::Guid(_) => self.list(&format!("schemas/guids/{id}/ids"))?,
        };
        // Usually, one of the few contexts with a subject of the topic has the id, which saves a request for each other one.
        let prefix = encode_subject(&format!(":*:{}-", subject::topic(self.subject)));
        let subjects: Vec<String> =
            self.list(&format!("subjects?deleted=true&subjectPrefix={prefix}"))?;
        let likely: BTreeSet<_> = subjects.iter().map(|name| subject::split(name).0).collect();
        let (likely, others): (Vec<_>, Vec<_>) =
            places.into_iter().partition(|place| likely.contains(&*place.context));
        let mut found = self.relations(likely)?;
        if found.iter().all(|(relation, _)| *relation == Relation::Unrelated) {
            found.extend(self.relations(others)?);
        }
        let closest = found.last().map(|(relation, _)| *relation);
        Ok(found
            .into_iter()
            .filter(|(relation, _)| Some(*relation) == closest)
            .map(|(_, context)| context)
            .collect())
    }

    /// The contexts that have their id, each after the relation of its closest subject with that id.
    fn relations(&self, places: Vec<Place>) -> Result<BTreeSet<(Relation, String)>, LookupError> {
        let mut found = BTreeSet::new();
        for Place { context, id } in places {
            check_time(self.is_late)?;
            let path = format!(
                "schemas/ids/{id}/subjects?deleted=true&subject={}",
                hint(&context, self.subject)
            );
            let subjects: Vec<String> = match self.source.find(&path, self.is_late) {
                Ok(None) => continue,
                Ok(Some(body)) => serde_json::from_slice(&body).unwrap_or_default(),
                // A schema that the user may not read can still be the record's.
                Err(LookupError::Unknown(_)) => Vec::new(),
                Err(error) => return Err(error),
            };
            // The topic's subject is an alias of one in another context.
            if let Some((target, _)) = subjects.first().map(|name| subject::split(name))
                && target != context
                && target != subject::DEFAULT_CONTEXT
            {
                found.insert((Relation::TopicName, target.to_owned()));
                continue;
            }
            let own = subjects
                .iter()
                .map(|name| subject::split(name))
                .filter(|(other, _)| *other == context);
            let closest = own.map(|(_, name)| self.relation(name)).max();
            found.insert((closest.unwrap_or(Relation::Unrelated), context));
        }
        Ok(found)
    }

    fn relation(&self, name: &str) -> Relation {
        if name == self.subject {
            return Relation::TopicName;
        }
        match name.rsplit_once('-') {
            Some((_, "key" | "value")) => Relation::Unrelated,
            Some((topic, _)) if topic == subject::topic(self.subject) => Relation::TopicRecordName,
            _ => Relation::Unrelated,
        }
    }

    /// Empty if the registry does not offer the list, as one without contexts does not.
    fn list<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<T>, LookupError> {
        match self.source.get(path, self.is_late) {
            Err(LookupError::Unknown(_)) => Ok(Vec::new()),
            body => Ok(serde_json::from_slice(&body?).unwrap_or_default()),
        }
    }
}
