//! HTTP requests to identity providers and schema registries.

use std::sync::Arc;
use std::time::Duration;

use ottla_security::jaas::Module;
use rustls::crypto::ring;
use ureq::Agent;
use ureq::config::ConfigBuilder;
use ureq::tls::{PemItem, RootCerts, TlsConfig, parse_pem};
use ureq::typestate::AgentScope;

use crate::auth::tls;
use crate::properties::Properties;
use crate::{https, java};

/// How long an identity provider may take to respond.
const ENDPOINT_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates an HTTP agent with an overall timeout. The agent returns 4xx and 5xx as responses, not as errors.
#[must_use]
pub fn agent(timeout: Duration) -> Agent {
    with_system_trust(builder(timeout))
}

/// Creates an agent for the servers in `urls`, with the `ssl.*` properties in `tls` or else the system's trust store.
///
/// # Errors
/// The key store or trust store cannot be loaded.
pub fn agent_for(urls: &str, tls: Option<&Properties>, timeout: Duration) -> Result<Agent, String> {
    // A redirect would turn a change into a successful GET.
    let builder = builder(timeout).max_redirects(0);
    let builder = if urls.split(',').all(is_loopback) { builder.proxy(None) } else { builder };
    match tls {
        Some(settings) => Ok(https::agent(builder.build(), tls::config(settings)?)),
        None => Ok(with_system_trust(builder)),
    }
}

/// Sends a GET request and returns up to `bytes_max` of body. `login` is `user:password` for basic
/// authentication.
///
/// # Errors
/// The request fails, the body is too large, or the status is not 2xx.
pub fn get(
    agent: &Agent,
    url: &str,
    login: Option<&str>,
    bytes_max: u64,
) -> Result<Vec<u8>, String> {
    body(agent, url, login, bytes_max)
        .map_err(|error| format!("{}: {error}", without_credentials(url)))
}

/// Removes the credentials from a URL, for messages. A password may contain `/`, so everything up to the last
/// `@` is removed.
#[must_use]
pub fn without_credentials(url: &str) -> String {
    let Some((before, after)) = url.rsplit_once('@') else { return url.to_owned() };
    match before.split_once("://") {
        Some((scheme, _)) => format!("{scheme}://{after}"),
        None => after.to_owned(),
    }
}

/// The JWKS or token endpoint of an identity provider, with its TLS settings.
#[derive(Clone)]
pub struct Endpoint {
    url: String,
    /// The TLS settings; `None` trusts the system's CAs.
    tls: Option<Properties>,
}

impl Endpoint {
    /// Creates an endpoint. As in Kafka, the TLS settings are the `ssl.*` options of the login module. If
    /// they name no trust store, librdkafka's `https.ca.*` settings of the `client` are used, and then the system property
    /// `javax.net.ssl.trustStore`.
    ///
    /// # Errors
    /// The key store or trust store cannot be loaded.
    pub fn new(url: &str, module: Option<&Module>, client: &Properties) -> Result<Self, String> {
        let mut settings = Properties::default();
        let options = module.into_iter().flat_map(Module::options);
        // Drop the option that disables host name verification: Kafka always verifies the provider's name.
        let options = options.filter(|(name, _)| {
            name.starts_with("ssl.") && *name != "ssl.endpoint.identification.algorithm"
        });
        settings.extend(options.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let trust_keys = [
            "ssl.truststore.location",
            "ssl.truststore.certificates",
            "ssl.ca.location",
            "ssl.ca.pem",
        ];
        if settings.first(&trust_keys).is_none() {
            settings.extend(["location", "pem"].into_iter().filter_map(|form| {
                let value = client.first(&[&format!("https.ca.{form}")])?;
                Some((format!("ssl.ca.{form}"), value.to_owned()))
            }));
        }
        if settings.first(&trust_keys).is_none() {
            let names = [("location", ""), ("password", "Password"), ("type", "Type")];
            settings.extend(names.into_iter().filter_map(|(setting, suffix)| {
                let value = java::property(&format!("javax.net.ssl.trustStore{suffix}"))?;
                Some((format!("ssl.truststore.{setting}"), value))
            }));
        }
        // Decide before `SSL_CERT_FILE` is added: an agent without settings of its own reads that variable too.
        let has_own_tls =
            url.starts_with("https:") && settings.clone().into_iter().next().is_some();
        if let (None, Ok(path)) = (settings.first(&trust_keys), std::env::var("SSL_CERT_FILE")) {
            settings.extend([("ssl.ca.location".to_owned(), path)]);
        }
        let endpoint = Self { url: url.to_owned(), tls: has_own_tls.then_some(settings) };
        endpoint.agent()?;
        Ok(endpoint)
    }

    /// Reads the body of the response to a GET request. The error does not repeat the URL.
    ///
    /// # Errors
    /// As for [`get`].
    pub fn get(&self, bytes_max: u64) -> Result<Vec<u8>, String> {
        body(&self.agent()?, &self.url, None, bytes_max)
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Creates the HTTP agent for one request. The key store and trust store are reloaded each time, so that
    /// a renewed certificate needs no restart.
    pub(crate) fn agent(&self) -> Result<Agent, String> {
        // A redirect must not lead from HTTPS to HTTP.
        let mut builder = builder(ENDPOINT_TIMEOUT).https_only(self.url.starts_with("https:"));
        if is_loopback(&self.url) {
            // Bypass the proxy, as Java does: a proxy cannot reach this machine's loopback interface.
            builder = builder.proxy(None);
        }
        let Some(settings) = &self.tls else { return Ok(with_system_trust(builder)) };
        let tls = tls::config(settings)
            .map_err(|error| format!("invalid TLS settings for the identity provider: {error}"))?;
        Ok(https::agent(builder.build(), tls))
    }
}

impl std::fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&without_credentials(&self.url))
    }
}

/// Why a request failed, without the URL, which some of `ureq`'s errors repeat.
pub(crate) fn describe(error: ureq::Error) -> String {
    match error {
        ureq::Error::BadUri(_) => "the URL is malformed".to_owned(),
        ureq::Error::RequireHttpsOnly(_) => "the server redirects from HTTPS to HTTP".to_owned(),
        other => other.to_string(),
    }
}

fn is_loopback(url: &str) -> bool {
    let Ok(uri) = url.parse::<ureq::http::Uri>() else { return false };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback())
}

fn builder(timeout: Duration) -> ConfigBuilder<AgentScope> {
    Agent::config_builder().timeout_global(Some(timeout)).http_status_as_error(false)
}

/// Builds an agent that trusts the CAs in `SSL_CERT_FILE`, else the system's, else Mozilla's.
#[allow(deprecated, reason = "ring lacks key exchanges that nobody asks for yet")]
fn with_system_trust(builder: ConfigBuilder<AgentScope>) -> Agent {
    let provider = Arc::new(ring::default_provider());
    let mut tls = TlsConfig::builder().unversioned_rustls_crypto_provider(provider);
    let named = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty());
    if let Some(path) = named.or_else(|| tls::system_ca_file().map(Into::into)) {
        // If the file cannot be read, no CA is trusted.
        let file = std::fs::read(path).map(ottla_config::text::normalize).unwrap_or_default();
        let certificates = parse_pem(&file).filter_map(|item| match item {
            Ok(PemItem::Certificate(certificate)) => Some(certificate),
            _ => None,
        });
        tls = tls.root_certs(RootCerts::Specific(Arc::new(certificates.collect())));
    }
    builder.tls_config(tls.build()).build().new_agent()
}

fn body(agent: &Agent, url: &str, login: Option<&str>, bytes_max: u64) -> Result<Vec<u8>, String> {
    let mut request = agent.get(url);
    if let Some(login) = login {
        request = request.header("Authorization", format!("Basic {}", crate::base64(login)));
    }
    let mut response = request.call().map_err(describe)?;
    let status = response.status();
    let body =
        response.body_mut().with_config().limit(bytes_max).read_to_vec().map_err(describe)?;
    if status.is_success() { Ok(body) } else { Err(status.to_string()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_no_credentials_of_a_url() {
        for (url, want) in [
            ("https://me:a/b@c@host/keys", "https://host/keys"),
            ("me:secret@host", "host"),
            ("http://host/keys", "http://host/keys"),
        ] {
            assert_eq!(without_credentials(url), want);
        }
    }
}
