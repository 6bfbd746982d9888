//! The HTTP client of a Confluent-compatible schema registry, which may have several URLs.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_client::http;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::Deserialize;
use ureq::http::{Request, StatusCode};

use crate::IsLate;

/// The timeout of a registry request. The API request that reads the records waits for it.
const TIMEOUT: Duration = Duration::from_secs(2);
const SCHEMA_BYTES_MAX: u64 = 4 << 20;
const RESPONSE_BYTES_MAX: u64 = 64 << 20;

/// A registry that serves GET requests.
pub trait Source: Send + Sync {
    /// Returns the body for a path without a leading slash. Starts no request once `is_late` holds.
    fn get(&self, path: &str, is_late: IsLate<'_>) -> Result<Vec<u8>, LookupError>;

    /// The same, but `None` for a path that does not exist. [`LookupError::Unknown`] then means that access is denied.
    fn find(&self, path: &str, is_late: IsLate<'_>) -> Result<Option<Vec<u8>>, LookupError> {
        match self.get(path, is_late) {
            Err(LookupError::Unknown(_)) => Ok(None),
            body => body.map(Some),
        }
    }

    /// The context that the registry's URL selects.
    fn context(&self) -> Option<String> {
        None
    }
}

/// A client of a schema registry.
pub struct Client {
    servers: Vec<Server>,
    /// The index of the server to try first, modulo their number.
    current: AtomicUsize,
    agent: ureq::Agent,
}

#[derive(Debug, PartialEq, Eq)]
struct Server {
    url: String,
    /// The value of the Authorization header.
    authorization: Option<String>,
    accepts_unknown_fields: bool,
}

/// The registry's response to a lookup by id, by GUID, or by subject and version.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SchemaResponse {
    pub(super) id: Option<i32>,
    pub(super) subject: Option<String>,
    pub(super) schema: String,
    pub(super) schema_type: Option<String>,
    pub(super) references: Option<Vec<Reference>>,
}

#[derive(Deserialize, Hash)]
pub(super) struct Reference {
    pub(super) name: String,
    pub(super) subject: String,
    /// -1 is the latest version.
    pub(super) version: i32,
}

/// Why a schema is not available, with a message for the user.
#[derive(Debug, Clone)]
pub enum LookupError {
    /// The registry does not have the schema, or denies access to it.
    Unknown(String),
    /// No server responded usefully, so the lookup of any other schema would fail too.
    Unavailable(String),
    /// The schema exists, but is unusable.
    Invalid(String),
}

impl LookupError {
    /// Returns the error message.
    pub fn into_message(self) -> String {
        let (Self::Unknown(message) | Self::Unavailable(message) | Self::Invalid(message)) = self;
        message
    }
}

impl Client {
    /// `urls` is a comma-separated list. `login` is `USER:PASSWORD` or `Bearer TOKEN`, and replaces the
    /// credentials in the URLs.
    pub fn new(urls: &str, login: Option<&str>) -> Self {
        Self::with_agent(urls, login, http::agent(TIMEOUT))
    }

    /// The same with other TLS settings or another timeout.
    pub fn with_agent(urls: &str, login: Option<&str>, agent: ureq::Agent) -> Self {
        let servers = split_urls(urls).into_iter().map(|url| Server::new(url, login)).collect();
        Self { servers, current: AtomicUsize::new(0), agent }
    }

    /// Omits the header `Confluent-Accept-Unknown-Properties`, as older clients do.
    #[must_use]
    pub fn without_unknown_fields(mut self) -> Self {
        self.servers.iter_mut().for_each(|server| server.accepts_unknown_fields = false);
        self
    }

    /// Sends any request to the first server that responds, and returns the status and the body.
    pub fn send(
        &self,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<(StatusCode, Vec<u8>), LookupError> {
        self.try_each(&|| false, &|server| {
            server.send(&self.agent, (method, path), body, RESPONSE_BYTES_MAX)
        })
    }

    /// Tries each server in turn, until one responds or `is_late` holds.
    fn try_each<T>(
        &self,
        is_late: IsLate<'_>,
        request: &dyn Fn(&Server) -> Result<T, LookupError>,
    ) -> Result<T, LookupError> {
        let mut errors = Vec::new();
        let servers = self.servers.iter().enumerate().cycle();
        for (index, server) in
            servers.skip(self.current.load(Ordering::Relaxed)).take(self.servers.len())
        {
            if is_late() {
                errors.push("the schema registry did not respond in time".to_owned());
                break;
            }
            match request(server) {
                Err(LookupError::Unavailable(error)) => errors.push(error),
                result => return result,
            }
            self.current.store(index + 1, Ordering::Relaxed);
        }
        Err(LookupError::Unavailable(errors.join("; ")))
    }
}

impl Source for Client {
    fn get(&self, path: &str, is_late: IsLate<'_>) -> Result<Vec<u8>, LookupError> {
        self.try_each(is_late, &|server| {
            server
                .find(&self.agent, path)?
                .ok_or_else(|| LookupError::Unknown(server.describe(path, &StatusCode::NOT_FOUND)))
        })
    }

    fn find(&self, path: &str, is_late: IsLate<'_>) -> Result<Option<Vec<u8>>, LookupError> {
        self.try_each(is_late, &|server| server.find(&self.agent, path))
    }

    fn context(&self) -> Option<String> {
        let (_, name) = self.servers.first()?.url.rsplit_once("/contexts/")?;
        let name = percent_decode_str(name).decode_utf8_lossy();
        let name = name.trim_matches(':');
        Some(format!(".{}", name.strip_prefix('.').unwrap_or(name)))
    }
}

/// Ends a series of requests, also to a source that has no time limit of its own. One slow lookup is not an outage.
pub(super) fn check_time(is_late: IsLate<'_>) -> Result<(), LookupError> {
    if is_late() {
        let message = "the schema registry did not serve the schema and its references in time";
        Err(LookupError::Invalid(message.to_owned()))
    } else {
        Ok(())
    }
}

impl SchemaResponse {
    pub(super) fn get(
        source: &dyn Source,
        path: &str,
        is_late: IsLate<'_>,
    ) -> Result<Self, LookupError> {
        check_time(is_late)?;
        // A parse error can quote the whole response, and failures are cached.
        let invalid = |error: serde_json::Error| {
            LookupError::Invalid(format!(
                "invalid response for {path}: {:.1000}",
                error.to_string()
            ))
        };
        serde_json::from_slice(&source.get(path, is_late)?).map_err(invalid)
    }
}

impl Server {
    fn new(url: &str, login: Option<&str>) -> Self {
        let basic = |login: &[u8]| format!("Basic {}", STANDARD.encode(login));
        let (url, own) = split_credentials(url.trim_end_matches('/'));
        let authorization = match login {
            Some(login) if login.starts_with("Bearer ") && !login.contains(':') => {
                Some(login.trim_end().to_owned())
            }
            Some(login) => Some(basic(login.as_bytes())),
            None => own.map(|login| basic(&percent_decode_str(login).collect::<Vec<_>>())),
        };
        Self { url, authorization, accepts_unknown_fields: true }
    }

    fn find(&self, agent: &ureq::Agent, path: &str) -> Result<Option<Vec<u8>>, LookupError> {
        let (status, body) = self.send(agent, ("GET", path), "", SCHEMA_BYTES_MAX)?;
        match status.as_u16() {
            200..300 => Ok(Some(body)),
            404 => Ok(None),
            // With 501, the registry is available but lacks an optional route.
            401 | 408 | 429 | 500 | 502.. => {
                Err(LookupError::Unavailable(self.describe(path, &status)))
            }
            _ => Err(LookupError::Unknown(self.describe(path, &status))),
        }
    }

    fn describe(&self, path: &str, cause: &dyn std::fmt::Display) -> String {
        format!("{}/{path}: {:.1000}", http::without_credentials(&self.url), cause.to_string())
    }

    fn send(
        &self,
        agent: &ureq::Agent,
        (method, path): (&str, &str),
        body: &str,
        bytes_max: u64,
    ) -> Result<(StatusCode, Vec<u8>), LookupError> {
        let describe = |cause: &dyn std::fmt::Display| self.describe(path, cause);
        let failed = |error| match error {
            // This error repeats the URL, which may still have a password that is not percent-encoded.
            ureq::Error::BadUri(_) => LookupError::Unavailable(describe(&"the URL is malformed")),
            ureq::Error::BodyExceedsLimit(_) => LookupError::Invalid(describe(&error)),
            _ => LookupError::Unavailable(describe(&error)),
        };
        let mut request = Request::builder().method(method).uri(format!("{}/{path}", self.url));
        if self.accepts_unknown_fields {
            request = request.header("Confluent-Accept-Unknown-Properties", "true");
        }
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization);
        }
        let response = match body {
            "" => request.body(()).map(|request| agent.run(request)),
            _ => request
                .header("Content-Type", "application/json")
                .body(body)
                .map(|request| agent.run(request)),
        };
        let mut response = response.map_err(ureq::Error::from).flatten().map_err(failed)?;
        let body =
            response.body_mut().with_config().limit(bytes_max).read_to_vec().map_err(failed)?;
        Ok((response.status(), body))
    }
}

/// Encodes a subject as one segment of a path.
pub fn encode_subject(subject: &str) -> String {
    utf8_percent_encode(subject, NON_ALPHANUMERIC).to_string()
}

/// Splits a list at each comma that precedes a URL. Any other comma may be part of a password.
fn split_urls(list: &str) -> Vec<&str> {
    let mut urls = Vec::new();
    let mut rest = list.trim_matches([',', ' ']);
    for (at, _) in rest.rmatch_indices(',') {
        let (before, after) = rest.split_at(at);
        let url = after.trim_matches([',', ' ']);
        if url.starts_with("http://") || url.starts_with("https://") {
            urls.push(url);
            rest = before;
        }
    }
    urls.push(rest.trim());
    urls.reverse();
    urls
}

/// Splits `USER:PASSWORD` from a URL, because console users see the URL in error messages.
fn split_credentials(url: &str) -> (String, Option<&str>) {
    let Some((scheme, rest)) = url.split_once("://") else { return (url.to_owned(), None) };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    match authority.rsplit_once('@') {
        Some((login, host)) => (format!("{scheme}://{host}{path}"), Some(login)),
        None => (url.to_owned(), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_move_from_the_url_to_the_header() {
        let basic = |login: &str| Some(format!("Basic {}", STANDARD.encode(login)));
        for (url, login, want, authorization) in [
            ("http://me:p@ss@host:81/a@b", None, "http://host:81/a@b", basic("me:p@ss")),
            ("http://me:a%2Fb%25+@host/", None, "http://host", basic("me:a/b%+")),
            ("http://me:x@host", Some("you:%2F"), "http://host", basic("you:%2F")),
            ("http://host", Some("Bearer a.b"), "http://host", Some("Bearer a.b".to_owned())),
            ("http://host", Some("Bearer Bob:x"), "http://host", basic("Bearer Bob:x")),
            ("https://host/a@b", None, "https://host/a@b", None),
            ("host", None, "host", None),
        ] {
            assert_eq!(
                Server::new(url, login),
                Server { url: want.to_owned(), authorization, accepts_unknown_fields: true }
            );
        }
    }

    #[test]
    fn a_list_of_urls_is_not_split_inside_a_password() {
        let urls = split_urls("http://me:a,b@one , https://two,http://three,");
        assert_eq!(urls, ["http://me:a,b@one", "https://two", "http://three"]);
    }
}
