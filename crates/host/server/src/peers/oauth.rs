//! The OAuth tokens with which this node authenticates to other nodes (KIP-768).

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_client::auth::token::Provider;
use ottla_client::properties::Properties;
use ottla_config::BrokerConfig;
use ottla_security::jaas::Module;
use ottla_security::sasl::Mechanism;
use parking_lot::Mutex;

const URL: &str = "sasl.oauthbearer.token.endpoint.url";

/// The settings that [`Provider`] reads.
const SETTINGS: [&str; 7] = [
    "sasl.login.refresh.window.factor",
    "sasl.login.retry.backoff.max.ms",
    "sasl.login.retry.backoff.ms",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.header.urlencode",
    "sasl.oauthbearer.scope",
];

/// One token provider per listener, so that all connections to that listener share a token.
#[derive(Default)]
pub(crate) struct TokenProviders(Mutex<BTreeMap<String, (Module, Arc<Provider>)>>);

impl TokenProviders {
    /// The provider for a listener, or `None` if the node creates unsecured tokens itself.
    pub(crate) fn provider(
        &self,
        config: &BrokerConfig,
        listener: &str,
        module: &Module,
    ) -> Result<Option<Arc<Provider>>, String> {
        let get = |key: &str| {
            let text = config.mechanism_text(listener, Mechanism::OauthBearer.name(), key);
            text.map(str::trim).filter(|text| !text.is_empty())
        };
        let is_unsecured = match get("sasl.login.callback.handler.class") {
            Some(class) => !class.ends_with(".OAuthBearerLoginCallbackHandler"),
            None => get(URL).is_none() || module.option("unsecuredLoginStringClaim_sub").is_some(),
        };
        if is_unsecured {
            return Ok(None);
        }
        // Reuse the provider only if the login module is unchanged, so that a dynamic change takes effect.
        if let Some((_, provider)) =
            self.0.lock().get(listener).filter(|(known, _)| known == module)
        {
            return Ok(Some(Arc::clone(provider)));
        }
        let url = get(URL)
            .ok_or_else(|| format!("{URL} is not set, so this node cannot obtain a token"))?;
        let mut settings = Properties::default();
        settings.extend(
            SETTINGS.iter().filter_map(|key| Some(((*key).to_owned(), get(key)?.to_owned()))),
        );
        let provider = Arc::new(Provider::new(url, &settings, Some(module))?);
        self.0.lock().insert(listener.to_owned(), (module.clone(), Arc::clone(&provider)));
        Ok(Some(provider))
    }
}
