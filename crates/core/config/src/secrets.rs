//! Keeps secrets out of messages and `DescribeConfigs`: values from config providers, passwords in URLs, and the
//! lines of a multi-line value that lacks its backslashes.

use std::collections::BTreeMap;

use crate::advice;
use crate::broker::Settings;
use crate::def::KeyDef;
use crate::error::{ConfigError, Warning};
use crate::keys::{Kind, find_broker};
use crate::properties::{self, Property};
use crate::providers::{self, Expanded, Host};
use crate::remote_storage::{PluginNames, contains_secret_setting};

const HIDDEN: &str = "[hidden]";

/// Shorter values, such as a node id, also occur in unrelated words and numbers of a message.
const REDACTED_BYTES_MIN: usize = 4;

/// Most line numbers in one warning.
const LINES_MAX: usize = 5;

/// The values that config providers returned, by setting name.
#[derive(Clone, Default)]
pub(crate) struct Provided(BTreeMap<String, ProvidedSetting>);

#[derive(Clone)]
struct ProvidedSetting {
    /// The setting's text with its placeholders.
    written: String,
    values: Vec<String>,
}

impl Provided {
    /// Replaces the placeholders in every setting that Ottla reads.
    pub(crate) fn resolve(settings: &mut Settings, host: &dyn Host) -> Result<Self, ConfigError> {
        let written = settings.clone();
        let mut provided = Self::default();
        let is_resolved = |name: &&String| advice::is_known(name) && !providers::is_setting(name);
        for name in written.keys().filter(is_resolved) {
            let expanded = providers::expand(&written, name, host)?;
            provided.replace(settings, name, expanded, is_credential(name))?;
        }
        // The resolved settings determine the plug-in prefixes, and whether the node reads them.
        let resolved = settings.clone();
        let plugins = PluginNames::of(&resolved);
        for name in written.keys().filter(|name| plugins.is_read(name)) {
            let expanded = providers::expand(&written, name, host)?;
            provided.replace(settings, name, expanded, plugins.is_secret(name))?;
        }
        Ok(provided)
    }

    fn replace(
        &mut self,
        settings: &mut Settings,
        name: &str,
        expanded: Expanded,
        is_secret: bool,
    ) -> Result<(), ConfigError> {
        if expanded.values.is_empty() {
            return Ok(());
        }
        if is_secret && !expanded.unresolved.is_empty() {
            return Err(providers::unresolved_credential(name));
        }
        let written = settings.insert(name.to_owned(), expanded.text).unwrap_or_default();
        self.0.insert(name.to_owned(), ProvidedSetting { written, values: expanded.values });
        Ok(())
    }

    /// The values that a validation error can repeat. Redacting credentials from a message that also repeats a
    /// client's text would let that client confirm guesses.
    pub(crate) fn without_credentials(&self) -> Self {
        let is_plain =
            |name: &str| advice::is_known(name) && !is_credential(name) && !name.ends_with(".url");
        let others = self.0.iter().filter(|(name, _)| is_plain(name));
        Self(others.map(|(name, values)| (name.clone(), values.clone())).collect())
    }

    /// The text of a setting before its placeholders were replaced.
    pub(crate) fn written(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|setting| setting.written.as_str())
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(crate) fn redact(&self, message: &str) -> String {
        let values = self.0.values().flat_map(|setting| &setting.values);
        // A message may repeat one item of a list.
        let parts = values.flat_map(|value| value.split([',', '\n']).chain([value.as_str()]));
        let mut parts: Vec<&str> =
            parts.map(str::trim).filter(|part| part.len() >= REDACTED_BYTES_MIN).collect();
        parts.sort_by_key(|part| std::cmp::Reverse(part.len()));
        parts.into_iter().fold(message.to_owned(), |message, part| message.replace(part, HIDDEN))
    }

    pub(crate) fn redact_error(&self, error: ConfigError) -> ConfigError {
        let is_provided = |key: &str| {
            self.0.keys().any(|name| find_broker(name).is_some_and(|row| row.name == key))
        };
        match error {
            ConfigError::Value { key, allowed, .. } if is_provided(&key) => {
                ConfigError::Value { key, value: HIDDEN.to_owned(), allowed: self.redact(&allowed) }
            }
            ConfigError::Conflict(message) => ConfigError::Conflict(self.redact(&message)),
            ConfigError::Unsafe(message) => ConfigError::Unsafe(self.redact(&message)),
            other => other,
        }
    }
}

/// The settings in the text of a broker's properties file. A line that does not look like a setting is left out, and
/// the warning gives only its number: it is often a part of a private key or a password.
///
/// # Errors
/// The text is not a properties file.
pub fn settings_of_file(text: &str) -> Result<(Settings, Option<Warning>), ConfigError> {
    let (settings, stray): (Vec<_>, Vec<_>) =
        properties::parse(text)?.into_iter().partition(looks_like_setting);
    if let Some(Property { key, line, .. }) = settings.iter().find(|one| swallows_credential(one)) {
        return Err(ConfigError::Unsafe(format!(
            "line {line}: the value of {key} continues into a password setting; remove the \
             backslash at the end of the line"
        )));
    }
    let mut lines: Vec<_> = stray.iter().take(LINES_MAX).map(|one| one.line.to_string()).collect();
    if stray.len() > LINES_MAX {
        lines.push(format!("and {} more", stray.len() - LINES_MAX));
    }
    let warning = (!stray.is_empty()).then(|| {
        Warning::new(format!(
            "ignored lines that are not broker settings: {}. If a value continues on the next \
             line, end its line with a backslash",
            lines.join(", ")
        ))
    });
    Ok((settings.into_iter().map(|one| (one.key, one.value)).collect(), warning))
}

/// Whether a setting is of type password.
pub(crate) fn is_credential(name: &str) -> bool {
    find_broker(name).is_some_and(KeyDef::sensitive)
}

/// Whether a setting is a URL with a user or a password. A password may contain `/`, so any `@` counts.
pub(crate) fn is_url_with_credentials(name: &str, value: &str) -> bool {
    name.ends_with(".url") && value.contains('@')
}

/// Whether a stray backslash has joined a credential's line to the value of a setting that is not hidden.
fn swallows_credential(Property { key, value, .. }: &Property) -> bool {
    let mut credentials = Kind::Broker.keys().filter(|row| row.sensitive());
    let may_be_shown =
        find_broker(key).map_or_else(|| key.starts_with("rsm.config."), |row| !row.sensitive());
    contains_secret_setting(value)
        || (may_be_shown
            && value.contains('=')
            && credentials.any(|row| value.contains(&format!("{}=", row.name))))
}

fn looks_like_setting(Property { key, value, .. }: &Property) -> bool {
    /// Settings of old Kafka releases that have no dot.
    const OLD: [&str; 2] = ["host", "port"];
    let is_name = key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    // A token on a line of its own has dots too, but capitals and no value.
    let is_dotted = key.contains('.')
        && (!value.trim_matches('=').is_empty() || !key.contains(char::is_uppercase));
    advice::is_known(key)
        || (is_name
            && (is_dotted
                || key.starts_with("KAFKA_")
                || OLD.contains(&key.as_str())
                || advice::advice(key).is_some()))
}
