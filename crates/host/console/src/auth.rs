//! Authentication of console requests and logins.
//!
//! A node that authenticates its clients or has an authorizer shows nothing without a login. Any other node
//! allows reads without a login if the request comes from this machine and not through a proxy. A local proxy
//! may be undetectable, so records also require that the client process could read the node's files.
//!
//! A login takes a SASL username and password, or the token that a node without password authentication creates
//! at startup. Changes always need a login, and cross-origin changes are rejected.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode, Version, header};
use ottla_broker::{ANONYMOUS, Broker, ForwardedClient, Listener};
use ottla_client::advice::explain_denial;
use ottla_config::{BrokerConfig, keys};
use ottla_local::{AllowedHosts, Password, log_in, secret};
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::client::Credentials;
use ottla_security::{Operation, Resource};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::audit::{self, SessionEvent};
use crate::error::ApiError;
use crate::reports::Host;
use crate::sessions::{EndedSession, Session, Sessions, key};

/// Headers that show that a request came through a proxy.
const FORWARDED: [&str; 6] =
    ["forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip"];

/// The file in the metadata log directory that has the token of a node with authentication or an authorizer.
pub const TOKEN_FILE: &str = "ottla-console-token";

/// A rejected username is truncated to this many characters in logs.
const USER_CHARS_MAX: usize = 256;

/// The sender of an accepted request.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(crate) identity: ForwardedClient,
    /// Whether the request has a session. Changes require one.
    pub(crate) is_logged_in: bool,
    /// Whether the session was opened with the node's token.
    has_token: bool,
}

/// Checks the origin and session of each request, and opens and closes sessions.
pub(crate) struct Authenticator {
    broker: Arc<Broker>,
    host: Arc<dyn Host>,
    /// The listeners at which a password alone authenticates a client, each with its mechanisms.
    listeners: Vec<LoginListener>,
    hosts: AllowedHosts,
    /// `ottla.admin.host.names`: the hosts of proxies, with their ports.
    proxies: Vec<String>,
    port: u16,
    cookie: String,
    /// The login token; `Some` only if `listeners` is empty.
    token: Option<String>,
    is_protected: bool,
    sessions: Mutex<Sessions>,
    /// Allows one password check at a time.
    password_checks: Semaphore,
}

impl Authenticator {
    pub(crate) fn new(
        broker: &Arc<Broker>,
        host: Arc<dyn Host>,
        listeners: Vec<Arc<Listener>>,
        hosts: AllowedHosts,
        port: u16,
    ) -> Self {
        let config = broker.config();
        let listeners = login_listeners(&config, listeners);
        let mut all = config.listeners();
        let authenticates = all.any(|listener| config.requires_authentication(&listener.name));
        Self {
            token: listeners.is_empty().then(|| secret(broker)),
            is_protected: authenticates || broker.has_authorizer(),
            listeners,
            hosts,
            proxies: config.get(keys::OTTLA_ADMIN_HOST_NAMES).to_vec(),
            port,
            // Cookies are not scoped by port, and several nodes may share a host.
            cookie: format!("ottla-{port}"),
            sessions: Mutex::default(),
            password_checks: Semaphore::new(1),
            broker: Arc::clone(broker),
            host,
        }
    }

    /// The login token, if no listener supports password authentication.
    pub(crate) fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// Whether the node authenticates clients or has an authorizer.
    pub(crate) fn is_protected(&self) -> bool {
        self.is_protected
    }

    /// Identifies the sender of a request. Fails with 403 if the Host header is not allowed or a change is
    /// cross-origin, and with 401 if a login is required.
    pub(crate) fn authenticate(&self, peer: SocketAddr, head: &Parts) -> Result<Caller, ApiError> {
        let headers = &head.headers;
        let host = header_text(headers, header::HOST.as_str()).unwrap_or_default();
        self.hosts.check(host).map_err(ApiError::denied)?;
        if head.method != Method::GET && !is_same_origin(headers, host, &self.proxies) {
            return Err(ApiError::denied(
                "cross-origin request rejected; behind a proxy, add the host and port of the \
                 browser's URL to ottla.admin.host.names",
            ));
        }
        let address = peer.ip().to_canonical();
        if let Some(Session { identity, password, .. }) = self.session(headers) {
            let identity = ForwardedClient { address, ..identity };
            return Ok(Caller { identity, is_logged_in: true, has_token: password.is_none() });
        }
        // Also treat HTTP/1.0 as proxied: nginx uses it by default and adds no header; browsers never use it.
        let is_direct = address.is_loopback()
            && self.proxies.is_empty()
            && head.version >= Version::HTTP_11
            && FORWARDED.iter().all(|name| !headers.contains_key(*name));
        if self.is_protected || !is_direct {
            return Err(ApiError::unauthorized(self.login_hint()));
        }
        Ok(Caller { identity: identity(ANONYMOUS, address), is_logged_in: false, has_token: false })
    }

    /// Rejects a caller without a login, unless the peer's process could read the node's files.
    pub(crate) fn check_may_read_records(
        &self,
        caller: &Caller,
        peer: SocketAddr,
    ) -> Result<(), ApiError> {
        if caller.is_logged_in || self.host.is_own_user(peer, self.port) {
            return Ok(());
        }
        Err(ApiError::unauthorized(format!("to read records, {}", self.login_hint())))
    }

    /// Instructions for logging in, as part of a message.
    pub(crate) fn login_hint(&self) -> String {
        match self.token {
            Some(_) if self.is_protected => format!(
                "enter the token from the file {TOKEN_FILE} in the node's metadata log directory"
            ),
            Some(_) => "open the console link that the node logged at startup".to_owned(),
            None => "log in with a SASL username and password".to_owned(),
        }
    }

    /// Whether a login takes a username and password, as opposed to the token.
    pub(crate) fn has_users(&self) -> bool {
        self.token.is_none()
    }

    /// Opens a session if `token` is the node's token. Returns the Set-Cookie header.
    pub(crate) fn log_in_with_token(
        &self,
        address: IpAddr,
        token: &str,
    ) -> Result<String, ApiError> {
        let identity =
            identity(self.broker.config().get(keys::OTTLA_ADMIN_TOKEN_PRINCIPAL), address);
        if self.token.as_deref().map(key) != Some(key(token)) {
            let reason = "invalid token: it changes whenever the node starts; the node's log says where the latest one is";
            return Err(self.reject(&identity, reason));
        }
        Ok(self.open(Session::new(identity, None, self.broker.env().monotonic(), None)))
    }

    /// Opens a session if one of the listeners accepts the password. Returns the Set-Cookie header.
    pub(crate) async fn log_in_with_password(
        &self,
        address: IpAddr,
        user: &str,
        password: &str,
    ) -> Result<String, ApiError> {
        let _permit = self.password_checks.acquire().await;
        let is_starting = self.has_users() && !self.broker.has_current_metadata();
        // Read the user's credentials before the SASL exchange, so that a change during it ends the session.
        let checked = Password::of(&self.broker.image(), user);
        let credentials = Credentials::Password {
            user: user.to_owned(),
            password: password.into(),
            is_token: false,
        };
        let is_complete = !user.is_empty() && !password.is_empty();
        let mut attempts =
            if is_complete { attempts(&self.listeners, &checked) } else { Vec::new() };
        if is_starting {
            // Only PLAIN passwords do not depend on the metadata. They let an operator diagnose a stuck startup.
            attempts.retain(|(listener, mechanism)| {
                *mechanism == Mechanism::Plain
                    && listener.sasl.as_ref().is_some_and(|sasl| sasl.has_plain_user(user))
            });
            if attempts.is_empty() {
                return Err(ApiError::starting());
            }
        }
        for (listener, mechanism) in attempts {
            if let Some((identity, lifetime_ms)) =
                log_in(&self.broker, listener, mechanism, address, &credentials).await
            {
                let now = self.broker.env().monotonic();
                let session = Session::new(identity, Some(checked), now, lifetime_ms);
                return Ok(self.open(session));
            }
        }
        let claimed: String = user.chars().take(USER_CHARS_MAX).collect();
        let reason = if self.has_users() {
            "invalid username or password"
        } else {
            "no client listener of this node supports password-only authentication; use the \
                 node's token"
        };
        Err(self.reject(&identity(&ottla_security::principal::user(&claimed), address), reason))
    }

    fn reject(&self, identity: &ForwardedClient, reason: &'static str) -> ApiError {
        audit::session(&self.broker, identity, SessionEvent::Rejected(reason));
        ApiError::unauthorized(reason)
    }

    fn open(&self, session: Session) -> String {
        let cookie = secret(&self.broker);
        audit::session(&self.broker, &session.identity, SessionEvent::LoggedIn);
        let ended = self.sessions.lock().open(&cookie, session, &self.broker.image());
        ended.into_iter().for_each(|ended| self.report_end(ended));
        format!("{}={cookie}; Path=/; HttpOnly; SameSite=Strict", self.cookie)
    }

    fn session(&self, headers: &HeaderMap) -> Option<Session> {
        let (image, now) = (self.broker.image(), self.broker.env().monotonic());
        let found = self.sessions.lock().find(self.session_cookie(headers)?, &image, now);
        found.map_err(|ended| self.report_end(ended)).ok()?
    }

    fn report_end(&self, ended: EndedSession) {
        let (identity, reason) = ended;
        audit::session(&self.broker, &identity, SessionEvent::Ended(reason));
    }

    fn session_cookie<'h>(&self, headers: &'h HeaderMap) -> Option<&'h str> {
        let all = headers.get_all(header::COOKIE).iter().filter_map(|line| line.to_str().ok());
        let mut pairs =
            all.flat_map(|line| line.split(';')).filter_map(|one| one.trim().split_once('='));
        pairs.find(|(name, _)| *name == self.cookie).map(|(_, value)| value)
    }

    /// Ends the request's session. Returns the Set-Cookie header that deletes the cookie.
    pub(crate) fn log_out(&self, headers: &HeaderMap) -> String {
        let closed =
            self.session_cookie(headers).and_then(|cookie| self.sessions.lock().close(cookie));
        if let Some(identity) = closed {
            self.report_end((identity, "the user logged out"));
        }
        format!("{}=; Path=/; HttpOnly; SameSite=Strict; Max-Age=0", self.cookie)
    }
}

impl Caller {
    /// Fails with 403 unless the ACLs allow the operation.
    pub(crate) fn check(
        &self,
        broker: &Broker,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), ApiError> {
        if broker.may(&self.identity, operation, resource) {
            return Ok(());
        }
        let (kind, name) = (resource.kind(), resource.name());
        let principal = &self.identity.principal;
        let command = explain_denial(principal, operation, resource);
        Err(ApiError::denied(format!(
            "{principal} is not authorized to {operation} the {kind} {name}; run `{command}` to see \
             which ACL applies"
        )))
    }

    /// Adds a hint about `ottla.admin.token.principal` to a 403 error if the caller logged in with the token.
    pub(crate) fn explain(&self, mut error: ApiError) -> ApiError {
        if self.has_token && error.status == StatusCode::FORBIDDEN {
            error.message.push_str(
                ". To change the principal of the login link, set ottla.admin.token.principal",
            );
        }
        error
    }
}

fn identity(principal: &str, address: IpAddr) -> ForwardedClient {
    ForwardedClient { principal: principal.into(), is_by_token: false, address }
}

fn password_mechanisms(listener: &Listener) -> impl Iterator<Item = Mechanism> {
    let mechanisms = listener.sasl.iter().flat_map(|sasl| sasl.mechanisms()).copied();
    mechanisms.filter(|mechanism| matches!(mechanism, Mechanism::Plain | Mechanism::Scram(_)))
}

struct LoginListener {
    listener: Arc<Listener>,
    mechanisms: Vec<Mechanism>,
}

/// The listeners and mechanisms to try for a user. Each failed attempt raises a health issue, so the likeliest
/// mechanism comes first.
fn attempts<'a>(listeners: &'a [LoginListener], user: &Password) -> Vec<(&'a Listener, Mechanism)> {
    let mut attempts: Vec<(&Listener, Mechanism)> = Vec::new();
    for LoginListener { listener, mechanisms } in listeners {
        attempts.extend(mechanisms.iter().map(|mechanism| (listener.as_ref(), *mechanism)));
    }
    attempts.sort_by_key(|(_, mechanism)| match *mechanism {
        Mechanism::Scram(hash) if user.has_scram(hash) => 0,
        Mechanism::Plain => 1,
        _ => 2,
    });
    attempts
}

/// Selects the listeners and mechanisms that check the password of a login.
fn login_listeners(config: &BrokerConfig, listeners: Vec<Arc<Listener>>) -> Vec<LoginListener> {
    let is_for_clients = |name: &str| !name.eq_ignore_ascii_case(config.inter_broker_listener());
    let sasl_clients =
        || listeners.iter().filter(|one| is_for_clients(&one.name) && one.sasl.is_some());
    // A separate inter-broker listener is often firewalled, so the console must not expose its PLAIN passwords.
    // SCRAM users belong to the cluster, but must not bypass a client listener's certificate check.
    let hides_plain = sasl_clients().next().is_some();
    let hides_scram = sasl_clients().any(|one| config.requires_certificate(&one.name));
    let is_hidden = |mechanism: Mechanism| {
        if mechanism == Mechanism::Plain { hides_plain } else { hides_scram }
    };
    let mut selected = Vec::new();
    for listener in listeners {
        let mechanisms: Vec<_> = password_mechanisms(&listener)
            .filter(|mechanism| is_for_clients(&listener.name) || !is_hidden(*mechanism))
            .collect();
        // The console cannot check a client certificate, so it must not accept a password alone for a
        // listener that requires one.
        if !mechanisms.is_empty() && !config.requires_certificate(&listener.name) {
            selected.push(LoginListener { listener, mechanisms });
        }
    }
    selected
}

/// Whether the Origin and Sec-Fetch-Site headers show that the request comes from the console's own page. A
/// request with neither header is not from a browser, and passes.
fn is_same_origin(headers: &HeaderMap, host: &str, proxies: &[String]) -> bool {
    let site = header_text(headers, "sec-fetch-site");
    let origin = header_text(headers, header::ORIGIN.as_str());
    let is_own =
        |from: &str| from == host || proxies.iter().any(|proxy| proxy.eq_ignore_ascii_case(from));
    let is_own_origin =
        |origin: &str| origin.split_once("://").is_some_and(|(_, from)| is_own(from));
    let is_own_site = site.is_none_or(|site| site == "same-origin" || site == "none");
    is_own_site && origin.is_none_or(is_own_origin)
}

fn header_text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn a_cross_origin_request_is_detected() {
        for (pairs, want) in [
            (&[][..], true),
            (&[("origin", "http://localhost:9644"), ("sec-fetch-site", "same-origin")], true),
            (&[("sec-fetch-site", "none")], true),
            (&[("sec-fetch-site", "cross-site")], false),
            (&[("sec-fetch-site", "same-site")], false),
            (&[("origin", "http://localhost:9645")], false),
            (&[("origin", "http://evil.example")], false),
            (&[("origin", "null")], false),
            (&[("origin", "https://proxy.example")], true),
            (&[("origin", "https://proxy.example:8443")], false),
        ] {
            let proxies = ["Proxy.example".to_owned()];
            assert_eq!(
                is_same_origin(&headers(pairs), "localhost:9644", &proxies),
                want,
                "{pairs:?}"
            );
        }
    }

    #[test]
    fn a_listener_requires_a_certificate_as_in_kafka() {
        let (general, own) = ("ssl.client.auth", "listener.name.a.ssl.client.auth");
        for (protocol, setting, certificate, authentication) in [
            ("PLAINTEXT", (general, "required"), false, false),
            ("SSL", (general, "requested"), false, false),
            ("SSL", (general, "required"), true, true),
            ("SASL_SSL", (general, "required"), false, true),
            ("SASL_SSL", (own, "required"), true, true),
        ] {
            let map = format!("A:{protocol},PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT");
            let pairs = [("listener.security.protocol.map", &*map), setting];
            let (config, _) = BrokerConfig::load(None, &pairs).unwrap();
            let found = (config.requires_certificate("A"), config.requires_authentication("A"));
            assert_eq!(found, (certificate, authentication), "{protocol} {setting:?}");
        }
    }
}
