//! Fetches the schemas of records, and caches them by id and subject.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::ids::Monotonic;
use parking_lot::Mutex;

use super::access::{Recorder, Served};
use super::client::{LookupError, SchemaResponse, Source};
use super::load::{context_of, load};
use super::locate::{Locator, schema_path};
use super::{Candidates, Clock, Schema, SchemaId, ambiguity};
use crate::IsLate;

/// The maximum number of cached lookups. A full cache drops its failures or, if that is not enough, everything.
const SCHEMAS_MAX: usize = 1000;
/// The limit on the estimated memory of all cached schemas.
const MEMORY_BYTES_MAX: usize = 64 << 20;
/// The maximum number of schemas with which one record is decoded.
const CANDIDATES_MAX: usize = 32;
/// The default time after which the lookup of one schema and its references starts no further request.
const LOOKUP_TIME_MAX_MS: i64 = 5000;
/// How long a failure to fetch a schema is cached.
const RETRY_BACKOFF_MS: i64 = 10_000;
/// How long a schema is cached while the registry serves it. Another context may assign the same id later.
const REFRESH_INTERVAL_MS: i64 = 60_000;

/// An id, and the subject of the record that has it.
pub(super) type Key = (SchemaId, Arc<str>);

/// The result of looking up a [`Key`].
#[derive(Clone)]
pub(super) struct Lookup {
    pub(super) found: Result<Arc<Candidates>, LookupError>,
    /// The contexts that fit the record; none if there is nothing to choose from.
    pub(super) contexts: Arc<[String]>,
    pub(super) served: Arc<Served>,
}

/// A Confluent-compatible schema registry, with a cache of its schemas.
pub struct Registry {
    source: Box<dyn Source>,
    lookup_time_max_ms: i64,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    schemas: BTreeMap<Key, Entry>,
    /// The last failure of all servers. Until it expires, it is the result of every uncached lookup.
    outage: Option<Entry>,
}

struct Entry {
    lookup: Lookup,
    bytes: usize,
    until: Monotonic,
}

impl Registry {
    /// Starts with an empty cache.
    pub fn new(source: Box<dyn Source>) -> Self {
        Self { source, lookup_time_max_ms: LOOKUP_TIME_MAX_MS, cache: Mutex::default() }
    }

    /// Sets the time limit for loading one schema with its references.
    #[must_use]
    pub fn with_lookup_time_max_ms(self, lookup_time_max_ms: i64) -> Self {
        Self { lookup_time_max_ms, ..self }
    }

    /// The time limit for decoding one key or value.
    pub(super) const fn decoding_time_max_ms(&self) -> i64 {
        self.lookup_time_max_ms / 2
    }

    /// The registry itself, without the cache.
    pub fn source(&self) -> &dyn Source {
        &*self.source
    }

    /// The result of a lookup, if it needs no request.
    pub(super) fn cached(&self, key: &Key, now: Monotonic) -> Option<Lookup> {
        let cache = self.cache.lock();
        let outage = cache.outage.as_ref().filter(|outage| now < outage.until);
        let entry = cache
            .schemas
            .get(key)
            .filter(|entry| now < entry.until || (outage.is_some() && entry.lookup.found.is_ok()));
        Some(entry.or(outage)?.lookup.clone())
    }

    /// Whether a lookup has succeeded, even if it is due for a refresh.
    pub(super) fn knows(&self, key: &Key) -> bool {
        self.cache.lock().schemas.get(key).is_some_and(|entry| entry.lookup.found.is_ok())
    }

    /// Requests a schema, and caches the result. A failed refresh keeps the earlier result, unless the id now stands
    /// for a schema that cannot be used.
    pub(super) fn fetch(&self, key: Key, clock: Clock<'_>) -> Lookup {
        let deadline = clock().plus_millis(self.lookup_time_max_ms);
        let is_late = &|| clock() >= deadline;
        let source = Recorder::new(self.source());
        let (found, contexts) = match self.contexts(&key, is_late) {
            Ok(contexts) => (candidates(&source, &key, &contexts, is_late).map(Arc::new), contexts),
            Err(error) => (Err(error), Vec::new()),
        };
        let lookup = Lookup { found, contexts: contexts.into(), served: source.finish().into() };
        let entry = |lookup: &Lookup| {
            let lifetime_ms =
                if lookup.found.is_ok() { REFRESH_INTERVAL_MS } else { RETRY_BACKOFF_MS };
            let until = clock().plus_millis(lifetime_ms);
            Entry { lookup: lookup.clone(), bytes: lookup.bytes(), until }
        };
        let mut cache = self.cache.lock();
        if matches!(lookup.found, Err(LookupError::Unavailable(_))) {
            // The outage is the result for other ids too, whose users need no access to this one.
            cache.outage = Some(entry(&Lookup { served: Arc::default(), ..lookup.clone() }));
        }
        let is_replaced = match lookup.found {
            Ok(_) => true,
            // A lookup that runs out of time is invalid too, but proves nothing about the schema.
            Err(LookupError::Invalid(_)) => !is_late(),
            Err(_) => false,
        };
        let earlier = cache.schemas.remove(&key).map(|entry| entry.lookup);
        let lookup = match earlier {
            Some(earlier) if earlier.found.is_ok() && !is_replaced => earlier,
            _ => lookup,
        };
        cache.insert(key, entry(&lookup));
        lookup
    }

    fn contexts(
        &self,
        (id, subject): &Key,
        is_late: IsLate<'_>,
    ) -> Result<Vec<String>, LookupError> {
        let source = self.source();
        // Without references, a GUID has the same meaning in every context.
        let depends_on_context = matches!(id, SchemaId::Id(_))
            || SchemaResponse::get(source, &schema_path(*id, subject, None), is_late)?
                .references
                .is_some_and(|all| !all.is_empty());
        if depends_on_context {
            Locator { source, subject, is_late }.contexts(*id)
        } else {
            Ok(Vec::new())
        }
    }
}

fn candidates(
    source: &dyn Source,
    (id, subject): &Key,
    contexts: &[String],
    is_late: IsLate<'_>,
) -> Result<Candidates, LookupError> {
    if contexts.len() > CANDIDATES_MAX {
        let message = format!("the schema id is ambiguous between over {CANDIDATES_MAX} contexts");
        return Err(LookupError::Invalid(message));
    }
    let get = |context| SchemaResponse::get(source, &schema_path(*id, subject, context), is_late);
    let with_contexts = |error| match error {
        LookupError::Unknown(cause) | LookupError::Invalid(cause)
            if contexts.len() > 1 && !is_late() =>
        {
            LookupError::Invalid(format!("{cause}; {}", ambiguity(contexts)))
        }
        other => other,
    };
    let choices = contexts.iter().map(|context| Some(&**context));
    // An error may name all contexts, so a user must be authorized for each, even if the first fails to load.
    for context in choices.clone().skip(1) {
        get(context).map_err(with_contexts)?;
    }
    let mut found = Candidates { schemas: Vec::new(), referenced: BTreeSet::new(), bytes: 0 };
    for context in choices.chain(contexts.is_empty().then_some(None)) {
        let loaded = get(context).and_then(|response| {
            decoder(source, context, &response, &mut found.referenced, is_late)
        });
        let (schema, bytes) = loaded.map_err(with_contexts)?;
        found.schemas.push(schema);
        found.bytes += bytes;
        if found.bytes > MEMORY_BYTES_MAX {
            return Err(LookupError::Invalid(ambiguity(contexts)));
        }
    }
    found.bytes += found.referenced.iter().map(String::len).sum::<usize>();
    Ok(found)
}

/// Returns the schema and its estimated memory.
fn decoder(
    source: &dyn Source,
    context: Option<&str>,
    response: &SchemaResponse,
    referenced: &mut BTreeSet<String>,
    is_late: IsLate<'_>,
) -> Result<(Schema, usize), LookupError> {
    if response.schema_type.as_deref() == Some("JSON") {
        return Ok((Schema::Json, 0));
    }
    let reported = context_of(source, response.subject.as_deref().unwrap_or_default());
    match load(source, context.unwrap_or(&reported), response, referenced, is_late) {
        Ok((loaded, bytes)) => Ok((loaded.into(), bytes)),
        Err(LookupError::Invalid(cause)) => {
            Err(LookupError::Invalid(format!("failed to load the schema: {cause}")))
        }
        Err(other) => Err(other),
    }
}

impl Lookup {
    /// The estimated memory.
    fn bytes(&self) -> usize {
        let names = self.served.keys().chain(self.contexts.iter()).map(|name| 64 + name.len());
        self.found.as_ref().map_or(0, |found| found.bytes) + names.sum::<usize>()
    }
}

impl Cache {
    fn insert(&mut self, key: Key, entry: Entry) {
        if self.schemas.len() >= SCHEMAS_MAX {
            self.schemas.retain(|_, entry| entry.lookup.found.is_ok());
        }
        let sizes = self.schemas.values().chain([&entry]).map(|entry| entry.bytes);
        if sizes.sum::<usize>() > MEMORY_BYTES_MAX || self.schemas.len() >= SCHEMAS_MAX {
            self.schemas.clear();
        }
        self.schemas.insert(key, entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::Reader;

    type Response = Result<&'static str, LookupError>;

    struct Stub(Arc<Mutex<Response>>);

    impl Source for Stub {
        fn get(&self, _: &str, _: IsLate<'_>) -> Result<Vec<u8>, LookupError> {
            Ok(serde_json::json!({"schema": self.0.lock().clone()?}).to_string().into_bytes())
        }
    }

    #[test]
    fn a_refresh_keeps_a_schema_until_its_id_stands_for_another() {
        let served = Arc::new(Mutex::new(Ok("")));
        let registry = Registry::new(Box::new(Stub(Arc::clone(&served))));
        for (seconds, response, want) in [
            (0, Ok(r#""int""#), Some("-1")),
            (59, Ok(r#""boolean""#), Some("-1")),
            (60, Err(LookupError::Unavailable(String::new())), Some("-1")),
            (120, Err(LookupError::Unknown(String::new())), Some("-1")),
            (180, Ok(r#""boolean""#), Some("true")),
            (240, Ok(r#""Undefined""#), None),
        ] {
            *served.lock() = response;
            let clock = || Monotonic::default().plus_millis(1000 * seconds);
            let found = Reader::new(&registry, &clock, false).describe(&[0, 0, 0, 0, 1, 1], None);
            assert_eq!(
                found.unwrap().value.ok().map(|(_, text)| text).as_deref(),
                want,
                "{seconds} s"
            );
        }
    }
}
