//! Fetches schemas with their references, parses them and caches them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::ids::Monotonic;
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::client::{Client, LookupError, Reference};
use super::{Clock, Schema, SchemaId, avro, footprint, protobuf};

/// The maximum number of cached lookups. A full cache drops its failures or, if that is not enough, everything.
const SCHEMAS_MAX: usize = 1000;
/// The limit on the estimated memory of one schema with its references, and of all cached schemas.
const MEMORY_BYTES_MAX: usize = 64 << 20;
/// The maximum number of schemas that one schema may reference, directly or indirectly.
const REFERENCES_MAX: usize = 100;
/// The time after which the lookup of one schema and its references starts no further request.
const LOOKUP_TIME_MAX_MS: i64 = 5000;
/// How long a failure to fetch a schema is cached.
const RETRY_BACKOFF_MS: i64 = 10_000;

/// A Confluent-compatible schema registry, with a cache of its schemas.
pub(crate) struct Registry {
    client: Client,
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
struct References<'a> {
    client: &'a Client,
    is_late: &'a dyn Fn() -> bool,
    seen: BTreeSet<String>,
    estimate: fn(&str) -> usize,
    /// The estimated memory of the schemas so far.
    bytes: usize,
    /// The name and text of each schema, after those that it references.
    parts: Vec<(String, String)>,
}

impl Registry {
    /// Takes the values of `ottla.schema.registry.url` and `ottla.schema.registry.login`.
    pub(crate) fn new(urls: &str, login: Option<&str>) -> Self {
        Self { client: Client::new(urls, login), cache: Mutex::default() }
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
        let response = self.client.get(&path, is_late)?;
        let kind = response.schema_type.as_deref().unwrap_or("AVRO");
        if kind == "JSON" {
            return Ok((Schema::Json, 0));
        }
        let mut references = References {
            client: &self.client,
            is_late,
            seen: BTreeSet::new(),
            estimate: if kind == "AVRO" { footprint::avro } else { footprint::protobuf },
            bytes: 0,
            parts: Vec::new(),
        };
        let added = references.add(&response.schema, response.references);
        let parsed = added.and_then(|()| match kind {
            "AVRO" => avro::Schema::new(&response.schema, &references.parts).map(Schema::Avro),
            "PROTOBUF" => {
                protobuf::Schema::new(response.schema, references.parts).map(Schema::Protobuf)
            }
            other => Err(format!("the schema type {other:.100} is not supported")),
        });
        parsed.map(|schema| (schema, references.bytes)).map_err(|error| {
            LookupError::Invalid(format!("failed to load the schema: {error:.1000}"))
        })
    }
}

impl References<'_> {
    /// Counts the memory of the schema `text`, and fetches its references.
    fn add(&mut self, text: &str, references: Option<Vec<Reference>>) -> Result<(), String> {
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
            let subject = utf8_percent_encode(&subject, NON_ALPHANUMERIC);
            // A soft-deleted version still describes the records that were written with it.
            let path = format!("subjects/{subject}/versions/{version}");
            let part = match self.client.get(&path, self.is_late) {
                Err(LookupError::Unknown(_)) => {
                    self.client.get(&format!("{path}?deleted=true"), self.is_late)
                }
                result => result,
            };
            let part = part.map_err(LookupError::into_message)?;
            self.add(&part.schema, part.references)?;
            self.parts.push((name, part.schema));
        }
        Ok(())
    }
}
