//! Temporary credentials from the endpoints that `object_store` does not support.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::client::{HttpRequest, HttpService};
use parking_lot::Mutex;
use reqwest::Method;
use reqwest::header::HeaderName;
use serde_json::Value;

use crate::cloud::classify::{classify_any, from_response};
use crate::cloud::require_printable;
use crate::cloud::transport::Transport;
use crate::cloud::xml::Document;

/// The least time between two renewals of valid credentials.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);

const LIFETIME_MAX: Duration = Duration::from_hours(12);

#[async_trait]
pub(super) trait Issuer: Send + Sync + 'static {
    type Credential: Send + Sync;

    /// Returns new credentials and their lifetime. An error contains no secret.
    async fn issue(&self) -> Result<(Self::Credential, Duration), String>;
}

/// Renews credentials whenever half of their remaining lifetime has passed. They apply until that succeeds
/// or they expire.
pub(super) struct Renewing<I: Issuer> {
    issuer: I,
    latest: Mutex<Option<Issued<I::Credential>>>,
    /// Admits one request to the issuer at a time.
    turn: tokio::sync::Mutex<()>,
}

struct Issued<T> {
    credential: Arc<T>,
    renew_at: Instant,
    expires_at: Instant,
}

impl<I: Issuer> Renewing<I> {
    pub(super) fn new(issuer: I) -> Self {
        Self { issuer, latest: Mutex::default(), turn: tokio::sync::Mutex::default() }
    }

    fn valid(&self) -> Option<Arc<I::Credential>> {
        let latest = self.latest.lock();
        latest
            .as_ref()
            .filter(|it| Instant::now() < it.expires_at)
            .map(|it| Arc::clone(&it.credential))
    }

    /// Returns whether the caller must renew the credentials now.
    fn claim_renewal(&self) -> bool {
        let (now, mut latest) = (Instant::now(), self.latest.lock());
        let Some(due) = latest.as_mut().filter(|it| it.renew_at <= now) else { return false };
        due.renew_at = now + RENEWAL_INTERVAL_MIN.max(due.expires_at.duration_since(now) / 2);
        true
    }

    async fn renew(&self) -> Result<Arc<I::Credential>, String> {
        let now = Instant::now();
        let (credential, lifetime) = self.issuer.issue().await?;
        let (credential, lifetime) = (Arc::new(credential), lifetime.min(LIFETIME_MAX));
        *self.latest.lock() = Some(Issued {
            credential: Arc::clone(&credential),
            renew_at: now + lifetime / 2,
            expires_at: now + lifetime,
        });
        Ok(credential)
    }
}

impl<I: Issuer> fmt::Debug for Renewing<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Renewing").finish_non_exhaustive()
    }
}

#[async_trait]
impl<I: Issuer> CredentialProvider for Renewing<I> {
    type Credential = I::Credential;

    async fn get_credential(&self) -> object_store::Result<Arc<I::Credential>> {
        if let Some(valid) = self.valid() {
            return Ok(if self.claim_renewal() {
                self.renew().await.unwrap_or(valid)
            } else {
                valid
            });
        }
        let _turn = self.turn.lock().await;
        if let Some(valid) = self.valid() {
            return Ok(valid);
        }
        let failed = |cause: String| object_store::Error::Generic {
            store: "credentials",
            source: cause.into(),
        };
        self.renew().await.map_err(failed)
    }
}

/// Sends a GET request, or a POST request if there is a body, and returns the body of the response.
pub(super) async fn fetch(
    transport: &Transport,
    url: &str,
    headers: &[(&str, &str)],
    body: Option<String>,
) -> Result<String, String> {
    let method = if body.is_some() { Method::POST } else { Method::GET };
    let mut request = HttpRequest::new(body.unwrap_or_default().into());
    *request.method_mut() = method;
    let url = reqwest::Url::parse(url).map_err(|error| format!("invalid URL: {error}"))?;
    *request.uri_mut() = url.as_str().parse().map_err(|_| "invalid URL")?;
    for (name, value) in headers {
        let name: HeaderName = name.parse().map_err(|_| "invalid header name")?;
        let value = value.parse().map_err(|_| format!("invalid value of the header {name}"))?;
        request.headers_mut().insert(name, value);
    }
    let failed = |error| classify_any(error).cause;
    let (head, body) = transport.call(request).await.map_err(failed)?.into_parts();
    let Document(text) = Document::read(body).await.map_err(failed)?;
    if head.status.is_success() {
        return Ok(text);
    }
    let cause = from_response(head.status.as_u16(), &text, false).cause;
    Err(format!("{cause} from {}", url.host_str().unwrap_or_default()))
}

pub(super) fn parse_json(text: &str) -> Result<Value, String> {
    serde_json::from_str(text).map_err(|error| format!("the credentials are not JSON: {error}"))
}

/// Returns a member that can be part of a URL or a header.
pub(super) fn member(json: &Value, name: &str) -> Result<String, String> {
    let text = json.get(name).and_then(Value::as_str);
    let text = text.ok_or_else(|| format!("the credentials lack {name:?}"))?;
    require_printable(name, text).map(|()| text.to_owned())
}

/// Returns the time until a timestamp in the form of RFC 3339.
pub(super) fn time_until(text: &str) -> Result<Duration, String> {
    let end = chrono::DateTime::parse_from_rfc3339(text)
        .map_err(|error| format!("invalid expiration: {error}"))?;
    let end = UNIX_EPOCH + Duration::from_secs(end.timestamp().try_into().unwrap_or(0));
    Ok(end.duration_since(SystemTime::now()).unwrap_or_default())
}
