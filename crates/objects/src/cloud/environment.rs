//! The environment variables and additional settings of a store's client.

use std::collections::BTreeMap;

use ottla_config::BrokerConfig;

#[derive(Default)]
pub(crate) struct Environment {
    /// The environment variables that are not empty.
    pub(crate) variables: BTreeMap<String, String>,
    /// The configured provider class of the AWS SDK.
    pub(crate) aws_provider: Option<String>,
    /// Whether the setting for checksums is explicit.
    pub(crate) is_checksum_set: bool,
}

impl Environment {
    pub(crate) fn of_process() -> Self {
        let variables = std::env::vars_os().filter(|(_, value)| !value.is_empty()).filter_map(
            |(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)),
        );
        Self { variables: variables.collect(), ..Self::default() }
    }

    /// Adds the settings for which the released `S3Config` has no field.
    pub(crate) fn with_settings(self, broker: &BrokerConfig) -> Self {
        let names = broker.remote_plugin_settings();
        let text = |key: &str| {
            let name = names.iter().find(|name| name.ends_with(key))?;
            broker.text(name).map(str::trim).filter(|text| !text.is_empty())
        };
        Self {
            aws_provider: text("storage.aws.credentials.provider.class").map(str::to_owned),
            is_checksum_set: text("storage.aws.checksum.check.enabled").is_some(),
            ..self
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    /// Returns the name of the first variable that is set.
    pub(super) fn first_of(&self, names: &[&'static str]) -> Option<&'static str> {
        names.iter().copied().find(|name| self.get(name).is_some())
    }

    /// Checks that the variables are set which the variable or setting `reason` needs.
    pub(super) fn require(&self, reason: &str, names: &[&str]) -> Result<(), String> {
        let Some(missing) = names.iter().find(|name| self.get(name).is_none()) else {
            return Ok(());
        };
        Err(format!("{reason} is set without {missing}; set both or neither"))
    }
}
