//! An HTTP client for a node's admin listener, which authenticates to the console when necessary.

use std::net::ToSocketAddrs;
use std::path::Path;
use std::time::Duration;

use ottla_security::jaas::Module;
use serde_json::{Value, json};
use ureq::http::{Response, StatusCode, header};
use ureq::{Agent, Body};

use super::messages::warn;
use crate::client::text::shell_word;
use crate::failure::{Failure, Outcome};
use crate::properties::Properties;

/// The environment variable for the console token, which a node creates if it has no password login.
const TOKEN_VARIABLE: &str = "OTTLA_CONSOLE_TOKEN";
/// The timeout of one HTTP request.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The address of the local node's admin listener. A container's variable may move its port.
pub(crate) fn local_address() -> String {
    let configured = std::env::var("KAFKA_OTTLA_ADMIN_LISTENER").unwrap_or_default();
    let port = configured.rsplit(':').next().and_then(|port| port.parse::<u16>().ok());
    format!("127.0.0.1:{}", port.unwrap_or(9644))
}

/// The admin listener that a command uses.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AdminTarget<'a> {
    pub(crate) address: String,
    /// Whether the user has named the address. Any local program may hold the default one.
    pub(crate) is_named: bool,
    /// The client configuration, which may hold a password.
    pub(crate) settings: Option<&'a Path>,
}

impl AdminTarget<'_> {
    /// Says why the credentials for the cluster of `settings` must not go to this listener, which has no TLS.
    fn login_risk(&self, settings: &Properties) -> Option<String> {
        let has = |keys: &[&str], part: &str| {
            settings.first(keys).is_some_and(|it| it.to_ascii_uppercase().contains(part))
        };
        let has_tls = has(&["security.protocol"], "SSL");
        let address = &self.address;
        if !is_loopback(address) {
            let port = address.rsplit(':').next().unwrap_or_default();
            return (has_tls || has(&["sasl.mechanism", "sasl.mechanisms"], "SCRAM")).then(|| {
                format!(
                    "the credentials would cross the network to {address} unencrypted; forward the port with `ssh -L \
                     9644:127.0.0.1:{port} NODE`, and run `{}`",
                    this_command_with("127.0.0.1:9644")
                )
            });
        }
        (has_tls && !self.is_named).then(|| {
            format!(
                "any local program could listen at {address}, and would get the credentials unencrypted; if the node listens \
                 there, run `{}`",
                this_command_with(address)
            )
        })
    }
}

fn is_loopback(address: &str) -> bool {
    address.to_socket_addrs().is_ok_and(|mut all| all.all(|one| one.ip().is_loopback()))
}

/// The running command with another `--admin`.
fn this_command_with(address: &str) -> String {
    let mut words = vec!["ottla".to_owned()];
    let mut arguments = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    while let Some(word) = arguments.next() {
        if word == "--admin" {
            arguments.next();
        } else if !word.starts_with("--admin=") {
            words.push(shell_word(&word).into_owned());
        }
    }
    format!("{} --admin {address}", words.join(" "))
}

/// A client of a node's admin listener. Dropping it logs out.
pub(crate) struct Admin {
    agent: Agent,
    address: String,
    /// The JSON body to send when logging in: a token, or a user and password.
    credentials: Option<Value>,
    /// Why the user's credentials are withheld.
    login_risk: Option<String>,
    cookie: Option<String>,
}

impl Admin {
    /// Creates a client, which logs in only when it has to.
    pub(crate) fn new(target: &AdminTarget<'_>) -> Outcome<Self> {
        let settings =
            target.settings.map(|path| Properties::read(path)?.resolved()).transpose()?;
        let settings = settings.unwrap_or_default();
        let token = std::env::var(TOKEN_VARIABLE).ok().filter(|token| !token.is_empty());
        let credentials =
            token.map(|token| json!({"token": token})).or_else(|| password(&settings));
        let login_risk = credentials.as_ref().and_then(|_| target.login_risk(&settings));
        let credentials = credentials.filter(|_| login_risk.is_none());
        // A redirect could lead the credentials to another address.
        let config = Agent::config_builder()
            .timeout_global(Some(TIMEOUT))
            .http_status_as_error(false)
            .max_redirects(0)
            .proxy(None)
            .build();
        Ok(Self {
            agent: config.into(),
            address: target.address.clone(),
            credentials,
            login_risk,
            cookie: None,
        })
    }

    /// Logs in if `troubles`, the node's `/troubles` response, is redacted. Returns whether it logged in.
    /// Credentials go only to loopback addresses: the listener has no TLS, and the user did not ask to log
    /// in.
    pub(crate) fn log_in_for_details(&mut self, troubles: &Value) -> bool {
        if troubles.get("redacted") != Some(&Value::Bool(true)) {
            return false;
        }
        if let Some(risk) = &self.login_risk {
            warn(&format!("continuing without a login, so the node hides details: {risk}"));
        }
        is_loopback(&self.address) && self.log_in().is_ok_and(|has_session| has_session)
    }

    /// Fetches a response body, whatever the HTTP status.
    pub(crate) fn page(&self, path: &str) -> Outcome<String> {
        text(self.get(path)?)
    }

    /// Fetches `api/v1/<view>` as JSON. Logs in if the node requires a login or the session has expired.
    pub(crate) fn view(&mut self, view: &str) -> Outcome<Value> {
        let path = format!("api/v1/{view}");
        let response = self.get(&path)?;
        if response.status() != StatusCode::UNAUTHORIZED {
            return read(response);
        }
        if let Some(risk) = &self.login_risk {
            return Err(Failure::Access(format!("the console requires a login, but {risk}")));
        }
        if !self.log_in()? {
            return Err(Failure::Access(format!(
                "the console at {} requires authentication; provide a user and password with \
                 --client-config, or set {TOKEN_VARIABLE} to the console's token; the node's log says \
                 where that is",
                self.address
            )));
        }
        read(self.get(&path)?)
    }

    /// Logs in and stores the session cookie. Returns false if there are no credentials.
    fn log_in(&mut self) -> Outcome<bool> {
        let Some(credentials) = &self.credentials else { return Ok(false) };
        let response = self.agent.post(self.url("api/v1/session")).send(credentials.to_string());
        let response = response.map_err(|error| self.lost(&error))?;
        let cookie = response.headers().get(header::SET_COOKIE).and_then(|text| text.to_str().ok());
        self.cookie = cookie.and_then(|cookie| cookie.split(';').next()).map(str::to_owned);
        read(response).map(|_| true)
    }

    fn get(&self, path: &str) -> Outcome<Response<Body>> {
        let request = self.agent.get(self.url(path));
        let request = request.header(header::COOKIE, self.cookie.as_deref().unwrap_or_default());
        request.call().map_err(|error| self.lost(&error))
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}/{path}", self.address)
    }

    fn lost(&self, error: &ureq::Error) -> Failure {
        let address = &self.address;
        Failure::Unreachable(format!(
            "failed to connect to the console at {address}: {error}. A node serves it only on its \
             loopback address by default: run the command there, forward the port with `ssh -L \
             9644:127.0.0.1:9644 NODE`, or specify its ottla.admin.listener with --admin"
        ))
    }
}

impl Drop for Admin {
    fn drop(&mut self) {
        if let Some(cookie) = &self.cookie {
            // Ignore a failed logout: the session expires anyway.
            let _ =
                self.agent.delete(self.url("api/v1/session")).header(header::COOKIE, cookie).call();
        }
    }
}

/// Reads the user and password from librdkafka settings or from `sasl.jaas.config`.
fn password(settings: &Properties) -> Option<Value> {
    let module = settings.first(&["sasl.jaas.config"]).and_then(|text| Module::parse(text).ok());
    let (user, password) = match &module {
        Some(module) => (module.option("username")?, module.option("password")?),
        None => (settings.first(&["sasl.username"])?, settings.first(&["sasl.password"])?),
    };
    Some(json!({"user": user, "password": password}))
}

fn text(mut response: Response<Body>) -> Outcome<String> {
    let text = response.body_mut().read_to_string();
    text.map_err(|error| Failure::Failed(format!("failed to read the response: {error}")))
}

fn read(response: Response<Body>) -> Outcome<Value> {
    let is_success = response.status().is_success();
    let value: Value = serde_json::from_str(&text(response)?)
        .map_err(|_| Failure::Failed("the server is not an Ottla console".to_owned()))?;
    match value.get("error").and_then(Value::as_str) {
        Some(why) if !is_success => Err(Failure::Access(why.to_owned())),
        _ => Ok(value),
    }
}
