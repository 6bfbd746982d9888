//! Decodes keys and values in the schema registry's wire format: a zero byte, a four-byte schema id, the
//! data.

mod avro;
mod json;
mod protobuf;
mod protobuf_limits;
#[cfg(test)]
mod samples;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::http;
use ottla_protocol::ids::Monotonic;
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

/// The timeout of a registry request. The API request that reads the records waits for it.
const TIMEOUT: Duration = Duration::from_secs(2);
const SCHEMA_BYTES_MAX: u64 = 4 << 20;
/// The maximum number of cached schemas. The cache is cleared when it is full.
const SCHEMAS_MAX: usize = 1000;
/// The maximum number of schemas that one schema may reference, directly or indirectly.
const REFERENCES_MAX: usize = 100;
/// How long a failure to fetch a schema is cached.
const RETRY_BACKOFF_MS: i64 = 10_000;

/// A client of a Confluent-compatible schema registry, with a cache of its schemas.
pub(crate) struct Registry {
    url: String,
    /// `USER:PASSWORD`.
    login: Option<String>,
    agent: ureq::Agent,
    cache: Mutex<BTreeMap<u32, Cached>>,
}

#[derive(Clone)]
enum Cached {
    Schema(Arc<Schema>),
    Failed(String, Monotonic),
}

enum Schema {
    Avro(avro::Schema),
    Protobuf(protobuf::Schema),
    /// JSON Schema: the data is JSON already, and decoding does not need the schema.
    Json,
}

/// The registry's response to a lookup by id, or by subject and version.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SchemaResponse {
    schema: String,
    schema_type: Option<String>,
    #[serde(default)]
    references: Vec<Reference>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: u32,
}

/// A key or value in the registry's wire format, with its schema id.
pub(crate) struct Described {
    pub(crate) schema: u32,
    /// The data as JSON text, or the reason why decoding failed.
    pub(crate) value: Result<String, String>,
}

impl Registry {
    pub(crate) fn new(url: &str, login: Option<&str>) -> Self {
        let (url, own) = split_credentials(url.trim().trim_end_matches('/'));
        let login = login.map(str::to_owned).or(own);
        Self { url, login, agent: http::agent(TIMEOUT), cache: Mutex::default() }
    }

    /// Decodes a key or value; `None` if it is not in the registry's wire format.
    pub(crate) fn describe(&self, data: &[u8], now: Monotonic) -> Option<Described> {
        let [0, a, b, c, d, rest @ ..] = data else { return None };
        let schema = u32::from_be_bytes([*a, *b, *c, *d]);
        let read = |found: Arc<Schema>| match &*found {
            Schema::Avro(schema) => schema.read(rest),
            Schema::Protobuf(schema) => schema.read(rest),
            Schema::Json => json::read(rest),
        };
        Some(Described { schema, value: self.schema(schema, now).and_then(read) })
    }

    fn schema(&self, id: u32, now: Monotonic) -> Result<Arc<Schema>, String> {
        match self.cache.lock().get(&id).cloned() {
            Some(Cached::Schema(schema)) => return Ok(schema),
            Some(Cached::Failed(error, until)) if now < until => return Err(error),
            _ => {}
        }
        let found = self.fetch(id).map(Arc::new);
        let entry = match &found {
            Ok(schema) => Cached::Schema(Arc::clone(schema)),
            Err(error) => Cached::Failed(error.clone(), now.plus_millis(RETRY_BACKOFF_MS)),
        };
        let mut cache = self.cache.lock();
        if cache.len() >= SCHEMAS_MAX {
            cache.clear();
        }
        cache.insert(id, entry);
        found
    }

    fn fetch(&self, id: u32) -> Result<Schema, String> {
        let response = self.get(&format!("schemas/ids/{id}"))?;
        // Parsing needs all referenced schemas, including indirect ones.
        let mut parts: Vec<(String, String)> = Vec::new();
        let mut pending = vec![response.references];
        while let Some(references) = pending.pop() {
            for Reference { name, subject, version } in references {
                if parts.iter().any(|(known, _)| *known == name) {
                    continue;
                }
                if parts.len() >= REFERENCES_MAX {
                    return Err(format!(
                        "schema {id} references more than {REFERENCES_MAX} other schemas"
                    ));
                }
                let subject = utf8_percent_encode(&subject, NON_ALPHANUMERIC);
                let part = self.get(&format!("subjects/{subject}/versions/{version}"))?;
                parts.push((name, part.schema));
                pending.push(part.references);
            }
        }
        let failed = |error: String| format!("failed to parse schema {id}: {error}");
        match response.schema_type.as_deref().unwrap_or("AVRO") {
            "AVRO" => avro::Schema::new(&response.schema, &parts).map(Schema::Avro).map_err(failed),
            "PROTOBUF" => {
                protobuf::Schema::new(response.schema, parts).map(Schema::Protobuf).map_err(failed)
            }
            "JSON" => Ok(Schema::Json),
            other => Err(format!("schema {id} has the unsupported type {other}")),
        }
    }

    fn get(&self, path: &str) -> Result<SchemaResponse, String> {
        let url = format!("{}/{path}", self.url);
        let body = http::get(&self.agent, &url, self.login.as_deref(), SCHEMA_BYTES_MAX)?;
        serde_json::from_slice(&body).map_err(|error| format!("{url}: {error}"))
    }
}

/// Splits `USER:PASSWORD` from a URL, because console users see the URL in error messages.
fn split_credentials(url: &str) -> (String, Option<String>) {
    let Some((scheme, rest)) = url.split_once("://") else { return (url.to_owned(), None) };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    match authority.rsplit_once('@') {
        Some((login, host)) => (format!("{scheme}://{host}{path}"), Some(login.to_owned())),
        None => (url.to_owned(), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_removed_from_the_url() {
        for (url, want, login) in [
            ("http://me:p@ss@host:81/a@b", "http://host:81/a@b", Some("me:p@ss")),
            ("https://host/a@b", "https://host/a@b", None),
            ("host", "host", None),
        ] {
            let (url, found) = split_credentials(url);
            assert_eq!((url.as_str(), found.as_deref()), (want, login));
        }
    }
}
