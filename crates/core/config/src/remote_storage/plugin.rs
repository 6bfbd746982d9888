//! Reads typed values from the settings under one plug-in prefix.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use super::backend::Secret;
use super::url;
use crate::broker::{BrokerConfig, Source};
use crate::error::{ConfigError, shorten};
use crate::providers;
use crate::value::trim;

const HIDDEN: &str = "[hidden]";

/// The static settings under a prefix such as `rsm.config.`. An empty value counts as not set.
pub(super) struct Plugin<'a> {
    config: &'a BrokerConfig,
    prefix: &'a str,
}

impl<'a> Plugin<'a> {
    pub(super) const fn new(config: &'a BrokerConfig, prefix: &'a str) -> Self {
        Self { config, prefix }
    }

    /// The full name of a key.
    pub(super) fn name(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    pub(super) fn text(&self, key: &str) -> Option<&'a str> {
        self.written(key).filter(|text| !text.is_empty())
    }

    pub(super) fn is_set(&self, key: &str) -> bool {
        self.text(key).is_some()
    }

    pub(super) fn flag(&self, key: &str) -> Result<Option<bool>, ConfigError> {
        // An empty `encryption.enabled`, for example from an unset variable, must not mean false.
        let parse = |text: &str| text.to_ascii_lowercase().parse::<bool>();
        let flag = self.written(key).map(parse).transpose();
        flag.map_err(|_| self.invalid(key, "expected true or false"))
    }

    pub(super) fn number<T: FromStr + PartialOrd + Display>(
        &self,
        key: &str,
        range: RangeInclusive<T>,
    ) -> Result<Option<T>, ConfigError> {
        let Some(text) = self.text(key) else { return Ok(None) };
        match text.parse::<T>() {
            Ok(number) if range.contains(&number) => Ok(Some(number)),
            _ => Err(self.invalid(
                key,
                format!("expected an integer between {} and {}", range.start(), range.end()),
            )),
        }
    }

    pub(super) fn endpoint(&self, key: &str) -> Result<Option<String>, ConfigError> {
        let parse = |text| url::endpoint(text).ok_or_else(|| self.invalid(key, url::ENDPOINT_RULE));
        self.text(key).map(parse).transpose()
    }

    /// An empty credential is an error: the broker would otherwise use the identity of its environment.
    pub(super) fn secret(&self, key: &str) -> Result<Option<Secret>, ConfigError> {
        let Some(text) = self.written(key) else { return Ok(None) };
        let name = self.name(key);
        if text.is_empty() {
            return Err(self.invalid(key, "must not be empty: set a value or remove the line"));
        }
        let is_provided = self.config.provided().contains(&name);
        if !is_provided && providers::placeholders(text).next().is_some() {
            return Err(providers::unresolved_credential(&name));
        }
        Ok(Some(Secret::from(text)))
    }

    /// Fails if more than one of `keys` is set.
    pub(super) fn at_most_one(&self, keys: &[&str]) -> Result<(), ConfigError> {
        let mut set = keys.iter().filter(|key| self.is_set(key));
        match (set.next(), set.next()) {
            (Some(one), Some(other)) => Err(ConfigError::conflict(format!(
                "{} and {} cannot both be set; remove one of them",
                self.name(one),
                self.name(other)
            ))),
            _ => Ok(()),
        }
    }

    /// Fails if `key` is set without `needed`.
    pub(super) fn requires(&self, key: &str, needed: &str) -> Result<(), ConfigError> {
        if self.is_set(key) && !self.is_set(needed) {
            return Err(self.missing(needed, &format!("{} needs it", self.name(key))));
        }
        Ok(())
    }

    /// The error for a bad value. It hides credentials and the values of config providers.
    pub(super) fn invalid(&self, key: &str, allowed: impl Into<String>) -> ConfigError {
        let name = self.name(key);
        let is_hidden = super::names::is_secret(key) || self.config.provided().contains(&name);
        let text = self.text(key).unwrap_or_default();
        let value = if is_hidden { HIDDEN.to_owned() } else { shown(text) };
        ConfigError::Value { key: name, value, allowed: allowed.into() }
    }

    pub(super) fn missing(&self, key: &str, allowed: &str) -> ConfigError {
        ConfigError::Missing { key: self.name(key), allowed: allowed.to_owned() }
    }

    fn written(&self, key: &str) -> Option<&'a str> {
        let text = self.config.layer(Source::StaticBroker)?.get(&self.name(key))?;
        Some(trim(text))
    }
}

/// A value for an error message, hidden if it may have a user, a query or another setting in it.
pub(super) fn shown(text: &str) -> String {
    if text.contains(['@', '?', '#', '=']) { HIDDEN.to_owned() } else { shorten(text) }
}
