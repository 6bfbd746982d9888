//! Kafka's config providers: `${NAME:PATH:KEY}` from a properties file or a directory, and `${NAME:KEY}` from the
//! environment (KIP-421, KIP-632, KIP-887). The caller supplies the I/O as a [`Host`].

use std::path::{Path, PathBuf};

use regex::Regex;

use crate::broker::Settings;
use crate::error::ConfigError;
use crate::properties;
use crate::value::{split_list, trim};

/// The files and the environment that providers read.
pub trait Host {
    /// The contents of a file.
    ///
    /// # Errors
    /// Why the file cannot be read.
    fn read(&self, path: &Path) -> Result<Vec<u8>, String>;

    /// The absolute path without symbolic links and `..`.
    ///
    /// # Errors
    /// Why the path cannot be followed.
    fn real_path(&self, path: &Path) -> Result<PathBuf, String>;

    /// An environment variable.
    fn variable(&self, name: &str) -> Option<String>;
}

/// A value after [`expand`]. It has no `Debug`, because it holds secrets.
pub struct Expanded {
    /// The value with the placeholders of declared providers replaced.
    pub text: String,
    /// The values that the providers returned.
    pub values: Vec<String>,
    /// The text between the braces of each `${...}` that names no declared provider.
    pub unresolved: Vec<String>,
}

const PROVIDERS: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";
const ALLOWED_PATHS: &str = "param.allowed.paths";
const ALLOWLIST_PATTERN: &str = "param.allowlist.pattern";

#[derive(Clone, Copy)]
enum Class {
    File,
    Directory,
    Environment,
}

/// A provider that `config.providers` declares.
struct Provider<'a> {
    name: &'a str,
    settings: &'a Settings,
    host: &'a dyn Host,
}

/// Replaces the placeholders in the value of `key`, with the providers that `settings` declares. As in Kafka, a
/// value that a provider returns is not searched for placeholders again.
///
/// # Errors
/// A declared provider cannot supply a value. Kafka would leave the placeholder in place.
pub fn expand(settings: &Settings, key: &str, host: &dyn Host) -> Result<Expanded, ConfigError> {
    let declared = declared(settings);
    let mut expanded = Expanded { text: String::new(), values: Vec::new(), unresolved: Vec::new() };
    let mut rest = settings.get(key).map_or("", String::as_str);
    while let Some((before, inner, after)) = split_placeholder(rest) {
        expanded.text.push_str(before);
        match inner.split_once(':').filter(|(name, _)| declared.iter().any(|one| one == name)) {
            // The default is often a password, so the error repeats none of the placeholder.
            Some((name, reference)) if reference.contains(":-") => {
                return Err(ConfigError::Unsafe(format!(
                    "{key}: a placeholder of provider {name} has a default value (`:-`), which \
                     config providers do not support; remove it"
                )));
            }
            Some((name, reference)) => {
                let value = Provider { name, settings, host }.get(reference).map_err(|why| {
                    ConfigError::Unsafe(format!("{key}: failed to resolve ${{{inner}}}: {why}"))
                })?;
                expanded.text.push_str(&value);
                expanded.values.push(value);
            }
            None => {
                expanded.text.push_str(&format!("${{{inner}}}"));
                expanded.unresolved.push(inner.to_owned());
            }
        }
        rest = after;
    }
    expanded.text.push_str(rest);
    Ok(expanded)
}

/// The error for a credential that still has a placeholder. It does not repeat the placeholder, which may be a part
/// of a password.
pub fn unresolved_credential(key: &str) -> ConfigError {
    ConfigError::Unsafe(format!(
        "{key} has a ${{...}} placeholder that no config provider resolves, and a placeholder is \
         never used as a credential. Declare the provider in config.providers, or write the value \
         itself. A password that really contains ${{...}} must come from a provider"
    ))
}

/// The text between the braces of each `${...}`.
pub(crate) fn placeholders(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let (_, inner, after) = split_placeholder(text)?;
        text = after;
        Some(inner)
    })
}

/// Whether a setting declares or configures a provider.
pub(crate) fn is_setting(name: &str) -> bool {
    let Some(rest) = name.strip_prefix(PROVIDERS) else { return false };
    let is_option = |option: &str| rest.strip_suffix(option).is_some_and(|own| own.ends_with('.'));
    rest.is_empty()
        || (rest.starts_with('.')
            && ["class", ALLOWED_PATHS, ALLOWLIST_PATTERN].into_iter().any(is_option))
}

/// Rejects declared providers whose class Ottla does not implement, whether or not a value uses them.
pub(crate) fn check_classes(settings: &Settings) -> Result<(), ConfigError> {
    for name in declared(settings) {
        let key = format!("{PROVIDERS}.{name}.class");
        if let Some(class) = settings.get(&key) {
            Class::parse(&key, class).map_err(ConfigError::Unsafe)?;
        }
    }
    Ok(())
}

fn declared(settings: &Settings) -> Vec<String> {
    settings.get(PROVIDERS).map(|names| split_list(names)).unwrap_or_default()
}

/// The text before, inside and after the first `${...}`.
fn split_placeholder(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_once("${")?;
    let (inner, after) = rest.split_once('}')?;
    Some((before, inner, after))
}

impl Class {
    fn parse(key: &str, class: &str) -> Result<Self, String> {
        match trim(class).strip_prefix(PACKAGE) {
            Some("FileConfigProvider") => Ok(Self::File),
            Some("DirectoryConfigProvider") => Ok(Self::Directory),
            Some("EnvVarConfigProvider") => Ok(Self::Environment),
            _ => Err(format!(
                "{key}={class}: Java classes cannot be loaded. Use {PACKAGE}FileConfigProvider, \
                 DirectoryConfigProvider or EnvVarConfigProvider"
            )),
        }
    }
}

impl Provider<'_> {
    /// The value for `PATH:KEY` or `KEY`.
    fn get(&self, reference: &str) -> Result<String, String> {
        let (path, key) = reference.split_once(':').unwrap_or(("", reference));
        let setting = self.setting("class");
        let class = self.settings.get(&setting).ok_or_else(|| format!("{setting} is not set"))?;
        match (Class::parse(&setting, class)?, path.is_empty()) {
            (Class::File, false) => self.property(path, key),
            (Class::Directory, false) => self.file_contents(path, key),
            (Class::Environment, true) => self.variable(key),
            (Class::Environment, false) => Err(format!("expected ${{{}:VARIABLE}}", self.name)),
            (Class::File | Class::Directory, true) => {
                Err(format!("expected ${{{}:PATH:KEY}}", self.name))
            }
        }
    }

    fn setting(&self, option: &str) -> String {
        format!("{PROVIDERS}.{}.{option}", self.name)
    }

    fn property(&self, path: &str, key: &str) -> Result<String, String> {
        let bytes = self.host.read(&self.allowed(path)?)?;
        let all = properties::decode(&bytes).and_then(|text| properties::parse(&text));
        let all = all.map_err(|error| format!("{path}: {error}"))?;
        let last = all.into_iter().rev().find(|property| property.key == key);
        last.map(|property| property.value).ok_or_else(|| format!("{path} has no key {key}"))
    }

    fn file_contents(&self, directory: &str, name: &str) -> Result<String, String> {
        if name.contains('/') || ["", ".", ".."].contains(&name) {
            return Err(format!("the key must be the name of a file directly in {directory}"));
        }
        let bytes = self.host.read(&self.allowed(directory)?.join(name))?;
        crate::text::decode(&bytes)
    }

    fn variable(&self, name: &str) -> Result<String, String> {
        let setting = self.setting(ALLOWLIST_PATTERN);
        if let Some(pattern) = self.settings.get(&setting) {
            // The pattern is compiled alone first, so that `a)|(b` cannot escape the anchors.
            let whole = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
            let whole = whole.map_err(|_| {
                format!(
                    "{setting} must be a regular expression without look-around or back references"
                )
            })?;
            if !whole.is_match(name) {
                return Err(format!("{setting} does not allow the variable {name}"));
            }
        }
        self.host
            .variable(name)
            .ok_or_else(|| format!("the environment variable {name} is not set"))
    }

    /// The path to read, if `allowed.paths` permits it. Neither `..` nor a symbolic link leads out of those paths.
    fn allowed(&self, path: &str) -> Result<PathBuf, String> {
        let setting = self.setting(ALLOWED_PATHS);
        let roots = self.settings.get(&setting).map(|paths| split_list(paths)).unwrap_or_default();
        if roots.is_empty() {
            return Ok(path.into());
        }
        if let Some(root) = roots.iter().find(|root| !Path::new(root).is_absolute()) {
            return Err(format!("{setting} contains {root:?}, which is not an absolute path"));
        }
        let real = self.host.real_path(Path::new(path))?;
        let mut roots = roots.iter().filter_map(|root| self.host.real_path(Path::new(root)).ok());
        if roots.any(|root| real.starts_with(root)) {
            Ok(real)
        } else {
            Err(format!("{setting} does not allow {path}"))
        }
    }
}
