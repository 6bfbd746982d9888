//! Finds the schema registry, and the credentials and TLS settings for it.

use std::sync::OnceLock;
use std::time::Duration;

use ottla_schema::records::Client;
use serde_json::Value;
use ureq::http::Uri;

use super::identity::check_cluster;
use super::sources::Sources;
use crate::client::text::shell_word;
use crate::client::{Address, Target, http, incompatibility};
use crate::failure::{Failure, Outcome};
use crate::properties::Properties;

const DEFAULT_PORT: u16 = 8081;
/// The time limit of a request for a check that the user did not ask for.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(1);
const URL: &str = "schema.registry.url";
pub(crate) const PREFIX: &str = "schema.registry.";
pub(crate) const USER_INFO: &str = "basic.auth.user.info";
pub(crate) const TOKEN: &str = "bearer.auth.token";
pub(crate) const SOURCE: &str = "basic.auth.credentials.source";

/// The registry that this process has connected to, if `--registry` or its variable named it.
static NAMED: OnceLock<String> = OnceLock::new();

#[derive(Debug, clap::Args)]
pub(crate) struct RegistryArgs {
    #[command(flatten)]
    sources: Sources,
    /// Schema registry [default: schema.registry.url from --client-config, or port 8081 of the bootstrap servers]
    #[arg(
        long,
        global = true,
        env = "OTTLA_REGISTRY",
        hide_env_values = true,
        value_name = "URL,..."
    )]
    registry: Option<String>,
}

/// Returns the option, after a space, with which an advised `schema` command reaches this process's registry.
pub(crate) fn registry_option() -> String {
    let Some(urls) = NAMED.get() else { return String::new() };
    let has_credentials = urls.contains('@');
    format!(" --registry {}", shell_word(if has_credentials { "URL" } else { urls }))
}

/// Whether a client property configures the connection to the registry.
pub(crate) fn is_registry_property(name: &str) -> bool {
    let short = name.strip_prefix(PREFIX);
    short.is_some_and(|name| name == "url" || name.starts_with("ssl."))
        || [USER_INFO, TOKEN, SOURCE].contains(&short.unwrap_or(name))
}

impl RegistryArgs {
    /// The registry for a check that the user did not request: the configured one, or that of `make run`, without
    /// credentials. No other address is contacted.
    pub(crate) async fn connect_if_known(
        &self,
        settings: &Properties,
        target: &Target,
    ) -> Option<Client> {
        let target = Target { timeout: OPTIONAL_TIMEOUT, ..target.clone() };
        if self.registry.is_some() || settings.first(&[URL]).is_some() {
            return self.connect(settings, &target).await.ok();
        }
        let local = target
            .brokers
            .iter()
            .find(|broker| is_same_host(&broker.host, "localhost") && broker.port == 9092)?;
        let url = format!("http://{}", Address { port: DEFAULT_PORT, ..local.clone() });
        let client = Client::with_agent(&url, None, http::agent(OPTIONAL_TIMEOUT));
        check_cluster(&client, &url, &target).await.is_ok().then_some(client)
    }

    /// The registry of the selected cluster. Fails if a guessed one belongs to another cluster.
    pub(crate) async fn connect(&self, settings: &Properties, target: &Target) -> Outcome<Client> {
        let client = self.connect_unchecked(settings, target).await?;
        if self.is_guessed(settings) {
            check_cluster(&client, &registry_urls(self.named(settings), target), target).await?;
        }
        Ok(client)
    }

    /// The value of `--registry` or `OTTLA_REGISTRY`. The variable does not override the registry of `--profile`.
    fn named(&self, settings: &Properties) -> Option<&str> {
        if self.sources.is_variable_beside_profile && settings.first(&[URL]).is_some() {
            return None;
        }
        self.registry.as_deref()
    }

    /// Whether nothing ties the registry to the selected cluster. The variable may be meant for another profile.
    fn is_guessed(&self, settings: &Properties) -> bool {
        let is_named = self.registry.is_some() && !self.sources.is_variable_beside_profile;
        match settings.first(&[URL]) {
            Some(own) => {
                self.sources.is_variable_beside_file && self.registry.as_deref() != Some(own)
            }
            None => !is_named,
        }
    }

    /// Without `SASL_INHERIT`, the Kafka credentials go only to the bootstrap servers' hosts, and never with less protection.
    pub(crate) async fn connect_unchecked(
        &self,
        settings: &Properties,
        target: &Target,
    ) -> Outcome<Client> {
        let (named, configured) = (self.named(settings), settings.first(&[URL]));
        if let Some(named) = named {
            NAMED.get_or_init(|| named.to_owned());
        }
        let urls = registry_urls(named.or(configured), target);
        // The file's credentials belong to the file's registry, not to another one that --registry names.
        let names_other_registry =
            named.zip(configured).is_some_and(|(named, configured)| named != configured);
        let setting = |name: &str| {
            if names_other_registry {
                None
            } else {
                settings.first(&[&format!("{PREFIX}{name}"), name])
            }
        };
        let inherits = setting(SOURCE) == Some("SASL_INHERIT")
            || urls.split(',').all(|url| {
                url.trim().parse::<Uri>().is_ok_and(|url| may_get_kafka_credentials(&url, target))
            });
        let has_credentials_in_url = urls.contains('@');
        let login = if has_credentials_in_url {
            None
        } else if let Some(user_info) = setting(USER_INFO) {
            Some(user_info.to_owned())
        } else if let Some(token) = setting(TOKEN) {
            Some(format!("Bearer {token}"))
        } else if inherits {
            target.access.http_login().await?
        } else {
            None
        };
        let mut own_tls = None::<Properties>;
        for (name, value) in settings.clone() {
            if let Some(name) = name.strip_prefix(PREFIX).filter(|name| name.starts_with("ssl.")) {
                own_tls.get_or_insert_default().extend([(name.to_owned(), value)]);
            }
        }
        let inherited_tls = if inherits && target.access.has_tls() { Some(settings) } else { None };
        let tls = own_tls.as_ref().or(inherited_tls);
        let agent = http::agent_for(&urls, tls, target.timeout).map_err(Failure::Failed)?;
        Ok(Client::with_agent(&urls, login.as_deref(), agent))
    }
}

/// The comma-separated URLs of the `given` URLs or hosts, or else of the default port on each bootstrap server.
fn registry_urls(given: Option<&str>, target: &Target) -> String {
    let scheme = if target.access.has_tls() { "https" } else { "http" };
    let beside = |broker: &Address| {
        format!("{scheme}://{}", Address { port: DEFAULT_PORT, ..broker.clone() })
    };
    match given {
        Some(urls) if urls.contains("://") => urls.to_owned(),
        Some(hosts) => hosts
            .split(',')
            .map(|host| format!("{scheme}://{}", host.trim()))
            .collect::<Vec<_>>()
            .join(","),
        None => target.brokers.iter().map(beside).collect::<Vec<_>>().join(","),
    }
}

/// Whether a URL names the host of a bootstrap server, and protects credentials as well as the Kafka connection does.
fn may_get_kafka_credentials(url: &Uri, target: &Target) -> bool {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let needs_tls =
        target.access.has_tls() || (target.access.uses_scram() && !is_same_host(host, "localhost"));
    let is_protected = !needs_tls || url.scheme_str() == Some("https");
    is_protected && target.brokers.iter().any(|broker| is_same_host(&broker.host, host))
}

fn is_same_host(a: &str, b: &str) -> bool {
    a.eq_ignore_ascii_case(b)
        || [a, b].iter().all(|host| ["localhost", "127.0.0.1", "::1"].contains(host))
}

/// Sends a request with a JSON body, or without one for `null`.
pub(crate) fn call(client: &Client, method: &str, path: &str, body: &Value) -> Outcome<Value> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let (status, response) = client.send(method, path, &body).map_err(|error| {
        let cause = error.into_message();
        Failure::Unreachable(format!("failed to reach the schema registry: {cause}; pass --registry, or set ottla.schema.registry.listener on the broker"))
    })?;
    let Ok(response) = serde_json::from_slice::<Value>(&response) else {
        return Err(Failure::Failed(format!(
            "the server responded with {status} and no JSON; check that it is a schema registry"
        )));
    };
    check_status(status.as_u16(), response)
}

/// Returns the body of a successful response, and the failure for any other.
pub(crate) fn check_status(status: u16, response: Value) -> Outcome<Value> {
    let message = response.get("message").and_then(Value::as_str).map_or_else(
        || format!("the schema registry responded with status {status}"),
        str::to_owned,
    );
    match status {
        200..300 => Ok(response),
        401 => Err(Failure::Access(format!("{message}; set {USER_INFO} in --client-config"))),
        403 => Err(Failure::Access(message)),
        404 => Err(Failure::NotFound(message)),
        409 => Err(Failure::Failed(incompatibility::rejection(&message))),
        _ => Err(Failure::Failed(message)),
    }
}
