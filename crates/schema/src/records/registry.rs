//! Fetches schemas with their references, parses them and caches them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::ids::Monotonic;
use parking_lot::Mutex;

use super::client::{LookupError, Reference, SchemaResponse, Source, encode_subject};
use super::{Clock, Schema, SchemaId, avro, protobuf};
use crate::footprint::{self, MEMORY_BYTES_MAX};
use crate::{IsLate, subject};

/// The maximum number of cached lookups. A full cache drops its failures or, if that is not enough, everything.
const SCHEMAS_MAX: usize = 1000;
/// The maximum number of schemas that one schema may reference, directly or indirectly.
const REFERENCES_MAX: usize = 100;
/// The time after which the lookup of one schema and its references starts no further request.
const LOOKUP_TIME_MAX_MS: i64 = 5000;
/// How long a failure to fetch a schema is cached.
const RETRY_BACKOFF_MS: i64 = 10_000;

/// A Confluent-compatible schema registry, with a cache of its schemas.
pub struct Registry {
    source: Box<dyn Source>,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    schemas: BTreeMap<SchemaId, Result<Arc<Schema>, Failed>>,
    /// The estimated memory of `schemas`.
    bytes: usize,
    /// The last failure of all servers. Until it expires, it is the result of every uncached lookup.
    outage: Option<Failed>,
}

struct Failed {
    error: LookupError,
    until: Monotonic,
}

/// Collects the schemas that one schema references.
pub(super) struct References<'a> {
    source: &'a dyn Source,
    is_late: &'a dyn Fn() -> bool,
    seen: BTreeSet<String>,
    estimate: fn(&str) -> usize,
    /// The estimated memory of the schemas so far.
    bytes: usize,
    /// The name and text of each schema, after those that it references.
    pub(super) parts: Vec<(String, String)>,
}

impl Registry {
    /// Starts with an empty cache.
    pub fn new(source: Box<dyn Source>) -> Self {
        Self { source, cache: Mutex::default() }
    }

    /// The registry itself, without the cache.
    pub fn source(&self) -> &dyn Source {
        &*self.source
    }

    /// The result of a lookup, if it needs no request.
    pub(super) fn cached(
        &self,
        id: SchemaId,
        now: Monotonic,
    ) -> Option<Result<Arc<Schema>, LookupError>> {
        let cache = self.cache.lock();
        let failed = match cache.schemas.get(&id) {
            Some(Ok(schema)) => return Some(Ok(Arc::clone(schema))),
            Some(Err(failed)) => Some(failed),
            None => None,
        };
        let failed = failed.into_iter().chain(&cache.outage).find(|failed| now < failed.until)?;
        Some(Err(failed.error.clone()))
    }

    /// Requests a schema, and caches the result.
    pub(super) fn fetch(&self, id: SchemaId, clock: Clock<'_>) -> Result<Arc<Schema>, LookupError> {
        let deadline = clock().plus_millis(LOOKUP_TIME_MAX_MS);
        let found = self.load(id, &|| clock() >= deadline);
        let bytes = found.as_ref().map_or(0, |(_, bytes)| *bytes);
        let found = found.map(|(schema, _)| Arc::new(schema));
        let until = clock().plus_millis(RETRY_BACKOFF_MS);
        let mut cache = self.cache.lock();
        if cache.schemas.len() >= SCHEMAS_MAX {
            cache.schemas.retain(|_, entry| entry.is_ok());
        }
        if cache.schemas.len() >= SCHEMAS_MAX || cache.bytes + bytes > MEMORY_BYTES_MAX {
            cache.schemas.clear();
            cache.bytes = 0;
        }
        cache.bytes += bytes;
        match found.clone().map_err(|error| Failed { error, until }) {
            Err(failed @ Failed { error: LookupError::Unavailable(_), .. }) => {
                cache.outage = Some(failed);
            }
            entry => _ = cache.schemas.insert(id, entry),
        }
        found
    }

    /// Returns the schema and its estimated memory.
    fn load(
        &self,
        id: SchemaId,
        is_late: &dyn Fn() -> bool,
    ) -> Result<(Schema, usize), LookupError> {
        let path = match id {
            SchemaId::Id(_) => format!("schemas/ids/{id}"),
            SchemaId::Guid(_) => format!("schemas/guids/{id}"),
        };
        let response = SchemaResponse::get(self.source(), &path, is_late)?;
        let kind = response.schema_type.as_deref().unwrap_or("AVRO");
        if kind == "JSON" {
            return Ok((Schema::Json, 0));
        }
        let mut references = References::new(self.source(), kind, is_late);
        let added = references.add(subject::DEFAULT_CONTEXT, &response.schema, response.references);
        let parsed = added.and_then(|()| match kind {
            "AVRO" => avro::Schema::new(&response.schema, &references.parts).map(Schema::Avro),
            "PROTOBUF" => {
                protobuf::Schema::new(&response.schema, &references.parts).map(Schema::Protobuf)
            }
            other => Err(format!("the schema type {other:.100} is not supported")),
        });
        parsed.map(|schema| (schema, references.bytes)).map_err(|error| {
            LookupError::Invalid(format!("failed to load the schema: {error:.1000}"))
        })
    }
}

impl<'a> References<'a> {
    pub(super) fn new(source: &'a dyn Source, kind: &str, is_late: IsLate<'a>) -> Self {
        let estimate = if kind == "PROTOBUF" { footprint::protobuf } else { footprint::avro };
        Self { source, is_late, seen: BTreeSet::new(), estimate, bytes: 0, parts: Vec::new() }
    }

    /// Counts the memory of the schema `text`, and fetches its references.
    pub(super) fn add(
        &mut self,
        context: &str,
        text: &str,
        references: Option<Vec<Reference>>,
    ) -> Result<(), String> {
        let references = references.unwrap_or_default();
        let sizes =
            references.iter().map(|r| 2 * (size_of_val(r) + r.name.len() + r.subject.len()));
        self.bytes = (self.estimate)(text).saturating_add(self.bytes + sizes.sum::<usize>());
        if self.bytes > MEMORY_BYTES_MAX {
            return Err(format!("parsing it takes more than {} MiB", MEMORY_BYTES_MAX >> 20));
        }
        for Reference { name, subject, version } in references {
            if !self.seen.insert(name.clone()) {
                continue;
            }
            if self.seen.len() > REFERENCES_MAX {
                return Err(format!("it references more than {REFERENCES_MAX} other schemas"));
            }
            let subject = subject::qualify(context, &subject);
            // A soft-deleted version still describes the records that were written with it.
            let path = format!("subjects/{}/versions/{version}", encode_subject(&subject));
            let part = match SchemaResponse::get(self.source, &path, self.is_late) {
                Err(LookupError::Unknown(_)) => {
                    SchemaResponse::get(self.source, &format!("{path}?deleted=true"), self.is_late)
                }
                result => result,
            };
            let part = part.map_err(LookupError::into_message)?;
            self.add(subject::split(&subject).0, &part.schema, part.references)?;
            self.parts.push((name, part.schema));
        }
        Ok(())
    }
}
