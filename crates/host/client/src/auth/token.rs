//! OAuth 2.0 bearer tokens, from a file or by the client credentials grant (RFC 6749, section 4.4).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_security::Secret;
use ottla_security::jaas::Module;
use serde_json::Value;
use ureq::Agent;

use crate::backoff::Backoff;
use crate::http::{self, Endpoint};
use crate::properties::Properties;
use crate::{base64, now_millis};

/// The size limit of a token endpoint's response.
const RESPONSE_BYTES_MAX: u64 = 1 << 20;
/// A token that claims a longer lifetime is renewed as if it had this one.
const LIFETIME_MAX: Duration = Duration::from_hours(24);
/// The fraction of a token's lifetime for which it is used. The rest is a margin for authentication.
const USED_PART: f64 = 0.95;
/// The minimum age of a token before a server's rejection causes it to be replaced.
const REJECTED_INTERVAL: Duration = Duration::from_secs(10);

/// A source of tokens: a token endpoint, or a file that another process renews.
#[derive(Debug)]
pub struct Provider(Source);

#[derive(Debug)]
enum Source {
    File {
        path: String,
        /// Stands for the client in messages.
        principal: String,
    },
    Endpoint(Arc<Grant>),
}

/// The client credentials for a token endpoint, and the last token.
#[derive(Debug)]
struct Grant {
    endpoint: Endpoint,
    id: String,
    /// The value of the `Authorization` header.
    authorization: Secret,
    scope: Option<String>,
    /// The fraction of a token's lifetime after which it is renewed.
    renew_part: f64,
    backoff: Backoff,
    cache: Mutex<Cache>,
    /// Held while a token is fetched, so that concurrent callers share one request.
    fetching: Mutex<()>,
}

#[derive(Debug, Default)]
struct Cache {
    /// The last token, when it was fetched, and until when it is used.
    token: Option<(Secret, Instant, Instant)>,
    /// No request is sent before this time.
    next_fetch: Option<Instant>,
    failures: u32,
    error: String,
}

impl Provider {
    /// Creates a provider from the settings of Java's clients (old or new names) or of librdkafka.
    ///
    /// # Errors
    /// A message that names the missing or unusable setting.
    pub fn new(url: &str, settings: &Properties, module: Option<&Module>) -> Result<Self, String> {
        if let Some(path) = url.strip_prefix("file:") {
            let path = path.strip_prefix("//").unwrap_or(path).to_owned();
            let principal = format!("the principal of the token in {path}");
            return Ok(Self(Source::File { path, principal }));
        }
        if !url.contains("://") {
            return Err(format!(
                "sasl.oauthbearer.token.endpoint.url={} is not a URL; write file:///PATH for a token file, or \
                 https://HOST/PATH for a token endpoint",
                http::without_credentials(url)
            ));
        }
        Ok(Self(Source::Endpoint(Arc::new(Grant::new(url, settings, module)?))))
    }

    /// The identity of the client, for messages.
    pub(crate) fn client(&self) -> &str {
        match &self.0 {
            Source::File { principal, .. } => principal,
            Source::Endpoint(grant) => &grant.id,
        }
    }

    /// Returns a token. A valid cached one is returned at once, and renewed in the background when that is
    /// due. No I/O runs on the caller's thread.
    ///
    /// # Errors
    /// There is no valid token, and the provider issues none.
    pub async fn token(&self) -> Result<Secret, String> {
        let task = match &self.0 {
            Source::File { path, .. } => {
                let path = path.clone();
                tokio::task::spawn_blocking(move || read_token(&path))
            }
            Source::Endpoint(grant) => {
                let renew = || {
                    let grant = Arc::clone(grant);
                    tokio::task::spawn_blocking(move || grant.renew())
                };
                let (valid, is_due) = grant.cache().status(Instant::now());
                if let Some(token) = valid {
                    if is_due && grant.fetching.try_lock().is_ok() {
                        renew();
                    }
                    return Ok(token);
                }
                renew()
            }
        };
        task.await.map_err(|error| error.to_string())?
    }

    /// Records that a server rejected the token, so that the token is renewed early: the identity provider
    /// may have withdrawn its signing key.
    pub fn rejected(&self) {
        let Source::Endpoint(grant) = &self.0 else { return };
        let mut cache = grant.cache();
        if let (Some((_, fetched, _)), 0) = (&cache.token, cache.failures) {
            let early = *fetched + REJECTED_INTERVAL;
            cache.next_fetch = cache.next_fetch.map(|next| next.min(early));
        }
    }
}

impl Cache {
    /// Returns the cached token if it is still valid, and whether it is time to fetch a new one.
    fn status(&self, now: Instant) -> (Option<Secret>, bool) {
        let valid = self.token.as_ref().filter(|(_, _, until)| now < *until);
        (valid.map(|(token, ..)| token.clone()), self.next_fetch.is_none_or(|next| next <= now))
    }
}

impl Grant {
    fn new(url: &str, settings: &Properties, module: Option<&Module>) -> Result<Self, String> {
        let find = |names: &[&str], option: &str| {
            settings.first(names).or_else(|| module.and_then(|module| module.option(option)))
        };
        let id = find(
            &["sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"],
            "clientId",
        );
        let secret = find(
            &[
                "sasl.oauthbearer.client.credentials.client.secret",
                "sasl.oauthbearer.client.secret",
            ],
            "clientSecret",
        );
        let (Some(id), Some(secret)) = (id, secret) else {
            return Err(format!(
                "the token endpoint {} requires client credentials: set \
                 sasl.oauthbearer.client.credentials.client.id and .client.secret, or clientId and \
                 clientSecret in the login module",
                http::without_credentials(url)
            ));
        };
        // RFC 6749, section 2.3.1, requires URL-encoding the client id and secret. Not all providers decode
        // them, so Kafka makes the encoding optional.
        let encodes = settings.first(&["sasl.oauthbearer.header.urlencode"]);
        let encode = |text: &str| {
            if encodes.is_some_and(|is| is.eq_ignore_ascii_case("true")) {
                form_urlencoded::byte_serialize(text.as_bytes()).collect()
            } else {
                text.to_owned()
            }
        };
        let basic = base64(format!("{}:{}", encode(id.trim()), encode(secret.trim())));
        let factor = settings.first(&["sasl.login.refresh.window.factor"]);
        let factor =
            factor.and_then(|text| text.parse::<f64>().ok()).filter(|part| part.is_finite());
        Ok(Self {
            endpoint: Endpoint::new(url, module, settings)?,
            id: id.to_owned(),
            authorization: format!("Basic {basic}").into_bytes().into(),
            scope: find(&["sasl.oauthbearer.scope"], "scope").map(str::to_owned),
            renew_part: factor.unwrap_or(0.8).clamp(0.5, USED_PART),
            backoff: Backoff::read("sasl.login.retry.backoff", |key| {
                settings.first(&[key])?.parse().ok()
            }),
            cache: Mutex::default(),
            fetching: Mutex::default(),
        })
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fetches a token, blocking the thread. If another caller just fetched one, or the backoff after a
    /// failure has not elapsed, returns the cached token or error instead.
    fn renew(&self) -> Result<Secret, String> {
        let _fetching = self.fetching.lock().unwrap_or_else(PoisonError::into_inner);
        let started = Instant::now();
        let (valid, is_due) = self.cache().status(started);
        if !is_due {
            return valid.ok_or_else(|| self.cache().error.clone());
        }
        let fetched = self.endpoint.agent().and_then(|agent| self.fetch(&agent));
        let mut cache = self.cache();
        match fetched {
            Ok((token, lifetime)) => {
                *cache = Cache {
                    token: Some((token.clone(), started, started + lifetime.mul_f64(USED_PART))),
                    next_fetch: Some(started + lifetime.mul_f64(self.renew_part)),
                    ..Cache::default()
                };
                Ok(token)
            }
            Err(error) => {
                let url = http::without_credentials(self.endpoint.url());
                cache.failures = cache.failures.saturating_add(1);
                cache.next_fetch = Some(Instant::now() + self.backoff.after(cache.failures));
                cache.error = format!("{url}: {error}");
                Err(cache.error.clone())
            }
        }
    }

    fn fetch(&self, agent: &Agent) -> Result<(Secret, Duration), String> {
        let mut form = vec![("grant_type", "client_credentials")];
        form.extend(self.scope.as_deref().map(|scope| ("scope", scope)));
        let request = agent.post(self.endpoint.url()).header("Accept", "application/json");
        let request = request.header("Authorization", self.authorization.reveal());
        let mut response = request.send_form(form).map_err(http::describe)?;
        let status = response.status();
        let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec();
        let body: Value =
            serde_json::from_slice(&body.map_err(http::describe)?).unwrap_or_default();
        let text = |name: &str| body.get(name).and_then(Value::as_str);
        let issued = if status.is_success() { text("access_token") } else { None };
        let Some(token) = issued else {
            let why =
                text("error_description").or_else(|| text("error")).unwrap_or("no reason given");
            let why: String = why.chars().filter(|c| !c.is_control()).take(300).collect();
            return Err(format!(
                "the identity provider did not issue a token to {}: {why} ({status})",
                self.id
            ));
        };
        // Some providers send `expires_in` as a string, and some omit it.
        let stated =
            body.get("expires_in").and_then(|it| it.as_u64().or_else(|| it.as_str()?.parse().ok()));
        let lifetime = stated.map(Duration::from_secs).into_iter().chain(time_left(token)).min();
        Ok((token.into(), lifetime.unwrap_or_default().min(LIFETIME_MAX)))
    }
}

/// The time until the `exp` claim of a JWT, if that is in the future by this machine's clock.
fn time_left(token: &str) -> Option<Duration> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let expires_s = serde_json::from_slice::<Value>(&claims).ok()?.get("exp")?.as_i64()?;
    let millis = expires_s.saturating_mul(1000).saturating_sub(now_millis());
    u64::try_from(millis).ok().map(Duration::from_millis)
}

fn read_token(path: &str) -> Result<Secret, String> {
    let failed =
        |why: &dyn std::fmt::Display| format!("failed to read the token from {path}: {why}");
    let text = crate::text_file::read(path).map_err(|error| failed(&error))?;
    let token = text.trim();
    match describe_wrapping(token) {
        Some(why) => Err(failed(&why)),
        None => Ok(token.into()),
    }
}

/// Says why the text is more or less than a token (RFC 6750, section 2.1), without quoting it.
fn describe_wrapping(text: &str) -> Option<&'static str> {
    if text.is_empty() {
        Some("the file is empty")
    } else if text.starts_with('{') {
        Some("the file contains JSON; write only the value of its access_token")
    } else if text.starts_with(['"', '\'']) {
        Some("the token is in quotes; write it without them")
    } else if text.contains(char::is_whitespace) {
        Some("the file has several words or lines; write only the token, without \"Bearer\"")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    /// Serves one request with `response`. Returns the URL and a thread that yields the request.
    fn provider(response: &'static str) -> (String, std::thread::JoinHandle<String>) {
        let mut ports = 20_100..32_000;
        let listener = ports.find_map(|port| TcpListener::bind(("127.0.0.1", port)).ok()).unwrap();
        let url = format!("http://{}/token", listener.local_addr().unwrap());
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = String::new();
            while !request.contains("client_credentials") {
                let mut part = [0; 4096];
                let read = stream.read(&mut part).unwrap();
                request.push_str(std::str::from_utf8(&part[..read]).unwrap());
            }
            let length = response.split_once(' ').unwrap().1.len();
            let (status, body) = response.split_once(' ').unwrap();
            write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: {length}\r\n\r\n{body}")
                .unwrap();
            request
        });
        (url, server)
    }

    fn fetched(response: &'static str, more: &str) -> (Result<(Secret, Duration), String>, String) {
        let (url, server) = provider(response);
        let settings = "sasl.oauthbearer.client.id=me\nsasl.oauthbearer.client.secret=s:1\n\
                        sasl.oauthbearer.scope=a b\n";
        let settings = Properties::from(format!("{settings}{more}").as_str());
        let provider = Grant::new(&url, &settings, None).unwrap();
        let agent: Agent =
            Agent::config_builder().proxy(None).http_status_as_error(false).build().into();
        (provider.fetch(&agent), server.join().unwrap())
    }

    #[test]
    fn a_token_file_must_hold_only_the_token() {
        assert_eq!(describe_wrapping("eyJh.eyJz-_.c2ln+/~=="), None);
        for (text, cause) in [
            ("", "empty"),
            (r#"{"access_token": "abc"}"#, "JSON"),
            ("\"abc\"", "quotes"),
            ("Bearer abc", "Bearer"),
            ("abc\ndef", "lines"),
        ] {
            assert!(describe_wrapping(text).unwrap().contains(cause), "{text}");
        }
        let error = Provider::new("/run/token", &Properties::default(), None).unwrap_err();
        assert!(error.contains("file:///PATH"), "{error}");
    }

    #[test]
    fn a_provider_issues_a_token_or_reports_the_reason() {
        let (token, request) = fetched(r#"200 {"access_token":"abc","expires_in":60}"#, "");
        let (token, lifetime) = token.unwrap();
        assert!(token.is(b"abc") && lifetime == Duration::from_secs(60));
        let basic = format!("Basic {}", base64("me:s:1"));
        assert!(request.contains(&basic) && request.contains("scope=a+b"), "{request}");
        let (error, _) = fetched(r#"401 {"error":"invalid_client"}"#, "");
        let error = error.unwrap_err();
        assert!(error.contains("not issue a token to me: invalid_client (401"), "{error}");
        assert!(Provider::new("http://h/", &Properties::default(), None).is_err());
    }

    #[test]
    fn a_token_in_an_error_response_is_ignored() {
        let (token, _) = fetched(r#"400 {"access_token":"abc"}"#, "");
        let error = token.unwrap_err();
        assert!(error.contains("no reason given (400"), "{error}");
    }

    #[test]
    fn a_failed_renewal_keeps_the_valid_token_and_backs_off() {
        let (url, requested) = provider(r#"503 {"error":"down"}"#);
        let settings = "sasl.oauthbearer.client.id=me\nsasl.oauthbearer.client.secret=s\n\
                        sasl.login.retry.backoff.ms=600000\nsasl.login.retry.backoff.max.ms=600000";
        let grant = Grant::new(&url, &Properties::from(settings), None).unwrap();
        let now = Instant::now();
        grant.cache().token = Some(("old".into(), now, now + LIFETIME_MAX));
        assert!(grant.renew().unwrap_err().contains("down"));
        requested.join().unwrap();
        assert!(grant.renew().unwrap().is(b"old"));
        grant.cache().token = None;
        assert!(
            grant.renew().unwrap_err().contains("down"),
            "no request is sent during the backoff"
        );
    }

    #[test]
    fn credentials_are_form_encoded_on_request_and_the_lifetime_may_be_a_string() {
        let response = r#"200 {"access_token":"abc","expires_in":"60"}"#;
        let (token, request) = fetched(response, "sasl.oauthbearer.header.urlencode=true");
        assert_eq!(token.unwrap().1, Duration::from_secs(60));
        assert!(request.contains(&base64("me:s%3A1")), "{request}");
    }
}
