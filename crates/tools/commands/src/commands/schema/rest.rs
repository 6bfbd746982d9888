//! The REST API of a remote or an in-memory registry, with retries and paging.

use std::time::{Duration, Instant};

use ottla_schema::records::{Client, LookupError};
use ottla_server::OfflineRegistry;
use serde_json::Value;

use crate::failure::{Failure, Outcome, failed};

/// Confluent's registry silently truncates a longer page.
pub(super) const PAGE_ITEMS_MAX: usize = 1000;
const LIST_ITEMS_MAX: usize = 2_000_000;
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// A node's time limit for the schemas of one request.
const PARSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) trait Rest {
    /// Sends an idempotent request, without a body for `null`.
    fn send(&mut self, method: &str, path: &str, body: &Value) -> Outcome<Response>;

    /// `None` if the registry lacks the resource or the whole path.
    fn get(&mut self, path: &str) -> Outcome<Option<Value>> {
        self.send("GET", path, &Value::Null)?.optional()
    }

    /// All pages of a list; empty if it does not exist.
    fn list(&mut self, path: &str) -> Outcome<Vec<Value>> {
        let (mut items, mut limit) = (Vec::new(), PAGE_ITEMS_MAX);
        let separator = if path.contains('?') { '&' } else { '?' };
        while items.len() < LIST_ITEMS_MAX {
            let target = format!("{path}{separator}offset={}&limit={limit}", items.len());
            let response = self.send("GET", &target, &Value::Null)?;
            // The page may be too large for this client or for the registry, so the retry asks for a smaller one.
            if matches!(response.status, 413 | 422) && limit > 1 {
                limit /= 10;
                continue;
            }
            match response.optional()? {
                None => return Ok(items),
                // A registry without paging repeats the list.
                Some(Value::Array(page)) if page.is_empty() || page.first() == items.first() => {
                    return Ok(items);
                }
                Some(Value::Array(page)) => items.extend(page),
                Some(_) => {
                    return Err(failed(format!(
                        "the response to GET /{path} is not a list; check that the server is a schema registry"
                    )));
                }
            }
        }
        Err(failed(format!("GET /{path} lists more than {LIST_ITEMS_MAX} items")))
    }
}

pub(super) struct Response {
    pub(super) status: u16,
    /// `null` if the body is not JSON.
    pub(super) body: Value,
    /// The request and the registry, for messages.
    request: String,
}

pub(super) struct Remote {
    client: Client,
    name: &'static str,
    /// The option that supplies the credentials.
    option: &'static str,
    timeout: Duration,
    /// Until then, a failed connection means a wrong address and is not retried.
    has_responded: bool,
}

impl Response {
    pub(super) fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    pub(super) fn message(&self) -> String {
        let message = self.body.get("message").and_then(Value::as_str);
        format!("{:.1000}", message.unwrap_or("the response is not that of a schema registry"))
    }

    pub(super) fn required(self) -> Outcome<Value> {
        if self.is_success() && !self.body.is_null() { Ok(self.body) } else { Err(self.failure()) }
    }

    pub(super) fn optional(self) -> Outcome<Option<Value>> {
        if matches!(self.status, 404 | 405 | 501) { Ok(None) } else { self.required().map(Some) }
    }

    fn failure(&self) -> Failure {
        failed(format!("{} failed with status {}: {}", self.request, self.status, self.message()))
    }
}

impl Remote {
    pub(super) fn source(client: Client, timeout: Duration) -> Self {
        Self {
            client,
            name: "source registry",
            option: "--from-config",
            timeout,
            has_responded: false,
        }
    }

    pub(super) fn selected(client: Client, timeout: Duration) -> Self {
        Self { name: "schema registry", ..Self::destination(client, timeout) }
    }

    pub(super) fn destination(client: Client, timeout: Duration) -> Self {
        Self {
            name: "destination registry",
            option: "--client-config",
            ..Self::source(client, timeout)
        }
    }
}

impl Rest for Remote {
    fn send(&mut self, method: &str, path: &str, body: &Value) -> Outcome<Response> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (name, begun, mut backoff) = (self.name, Instant::now(), BACKOFF_MIN);
        loop {
            let request = format!("{method} /{path} on the {name}");
            let failure = match self.client.send(method, path, &body) {
                Ok((status, body)) => {
                    self.has_responded = true;
                    let body = serde_json::from_slice(&body).unwrap_or_default();
                    let response = Response { status: status.as_u16(), body, request };
                    match response.status {
                        // The body could quote the credentials.
                        401 => {
                            return Err(Failure::Access(format!(
                                "failed to authenticate to the {name}; set basic.auth.user.info or bearer.auth.token in {}",
                                self.option
                            )));
                        }
                        408 | 429 | 500 | 502.. => response.failure(),
                        _ => return Ok(response),
                    }
                }
                // The response exceeds the client's limit.
                Err(LookupError::Invalid(message)) => {
                    return Ok(Response {
                        status: 413,
                        body: serde_json::json!({"message": message}),
                        request,
                    });
                }
                Err(error) => Failure::Unreachable(format!(
                    "failed to reach the {name}: {}",
                    error.into_message()
                )),
            };
            if !self.has_responded || begun.elapsed() + backoff > self.timeout {
                return Err(failure);
            }
            std::thread::sleep(backoff);
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }
}

impl Rest for OfflineRegistry {
    fn send(&mut self, method: &str, path: &str, body: &Value) -> Outcome<Response> {
        let (status, body) = self.respond(method, path, body.to_string(), &parse_deadline());
        let body = serde_json::from_slice(&body).unwrap_or_default();
        Ok(Response { status, body, request: format!("{method} /{path} on the in-memory copy") })
    }
}

/// Returns a function that tells whether [`PARSE_TIMEOUT`] has passed since this call.
pub(super) fn parse_deadline() -> impl Fn() -> bool {
    let begun = Instant::now();
    move || begun.elapsed() > PARSE_TIMEOUT
}
