//! Connects to the registry that `--from` names. It shares no credentials or TLS settings with the cluster.

use std::path::PathBuf;
use std::time::Duration;

use ottla_schema::records::Client;

use super::rest::Remote;
use crate::client::http;
use crate::failure::{Failure, Outcome, failed};
use crate::properties::Properties;
use crate::shared::registry::connection::{PREFIX, SOURCE, TOKEN, USER_INFO};

#[derive(Debug, clap::Args)]
pub(super) struct SourceArgs {
    /// The other schema registry, which is only read
    #[arg(long, value_name = "URL")]
    from: String,
    /// Properties file with its basic.auth.user.info or bearer.auth.token, and its ssl.* settings
    #[arg(long, value_name = "FILE")]
    from_config: Option<PathBuf>,
}

pub(super) struct Source {
    pub(super) rest: Remote,
    /// Gets the responses for clients that reject unknown fields.
    pub(super) as_old_client: Remote,
    agent: ureq::Agent,
    /// Without credentials.
    url: String,
}

impl SourceArgs {
    pub(super) fn connect(&self, timeout: Duration) -> Outcome<Source> {
        let address = self.from.strip_prefix("http://").or(self.from.strip_prefix("https://"));
        let path = address.map(|address| address.trim_start_matches(|c| c != '/'));
        if path.is_none_or(|path| {
            ["@", "?", "//", "/contexts/"].iter().any(|part| path.contains(part))
        }) {
            return Err(Failure::Usage(
                "--from takes one http:// or https:// URL without a context; percent-encode a password, or use --from-config".to_owned(),
            ));
        }
        let settings = self.from_config.as_ref().map(|path| Properties::read(path)?.resolved());
        let settings = settings.transpose()?.unwrap_or_default();
        let setting = |name: &str| settings.first(&[&format!("{PREFIX}{name}"), name]);
        for name in [SOURCE, "bearer.auth.credentials.source"] {
            if let Some(value) =
                setting(name).filter(|value| !["URL", "USER_INFO", "STATIC_TOKEN"].contains(value))
            {
                return Err(Failure::Usage(format!(
                    "--from-config does not support {name}={value}; set {USER_INFO} or {TOKEN}"
                )));
            }
        }
        let token = setting(TOKEN).map(|token| format!("Bearer {token}"));
        let has_credentials_in_url = self.from.contains('@');
        let login =
            if has_credentials_in_url { None } else { setting(USER_INFO).or(token.as_deref()) };
        let tls = tls_settings(&settings, PREFIX).or_else(|| tls_settings(&settings, ""));
        let url = http::without_credentials(self.from.trim_end_matches('/'));
        let agent = http::agent_for(&url, tls.as_ref(), timeout).map_err(Failure::Failed)?;
        let client = || Client::with_agent(&self.from, login, agent.clone());
        let [rest, as_old_client] = [client(), client().without_unknown_fields()]
            .map(|client| Remote::source(client, timeout));
        Ok(Source { rest, as_old_client, agent, url })
    }
}

impl Source {
    /// The `Access-Control-Allow-Origin` that a page of `origin` gets for a preflight or a simple request.
    pub(super) fn allowed_origin(&self, origin: &str) -> Outcome<Option<String>> {
        let url = format!("{}/config", self.url);
        let preflight = self.agent.options(&url).header("Access-Control-Request-Method", "GET");
        for request in [preflight, self.agent.get(&url)] {
            let response = request.header("Origin", origin).call().map_err(failed)?;
            if let Some(allowed) = response.headers().get("Access-Control-Allow-Origin") {
                return Ok(Some(String::from_utf8_lossy(allowed.as_bytes()).into_owned()));
            }
            if matches!(response.status().as_u16(), 408 | 429 | 500 | 502..) {
                return Err(failed(format!("{url} responded with {}", response.status())));
            }
        }
        Ok(None)
    }
}

fn tls_settings(settings: &Properties, prefix: &str) -> Option<Properties> {
    let mut tls = None::<Properties>;
    for (name, value) in settings.clone() {
        if let Some(name) = name.strip_prefix(prefix).filter(|name| name.starts_with("ssl.")) {
            tls.get_or_insert_default().extend([(name.to_owned(), value)]);
        }
    }
    tls
}
