//! Client configuration files, as the native commands and the `kafka-*` tools read them.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use ottla_config::properties::Property;
use ottla_config::{ConfigError, Settings, properties, providers};

use crate::failure::{Failure, Outcome, failed, file_error};
use crate::providers::LocalHost;

/// A setting that only librdkafka has. Its value is read literally, because librdkafka has no backslash
/// escapes.
const OF_LIBRDKAFKA: &str = "sasl.password";

/// Client settings in file order; the last value of a repeated key wins. `Debug` omits the values, which may
/// be passwords.
#[derive(Clone, Default)]
pub struct Properties(Vec<(String, String)>);

impl Properties {
    /// Reads a properties file.
    pub fn read(path: &Path) -> Outcome<Self> {
        let bytes = std::fs::read(path).map_err(|error| file_error(path, &error))?;
        let pairs = pairs(&bytes);
        pairs.map(Self).map_err(|error| Failure::Failed(format!("{}: {error}", path.display())))
    }

    /// Formats settings as a file that [`Self::read`] reads back unchanged.
    ///
    /// # Errors
    /// librdkafka's format cannot represent the password.
    pub fn render(settings: &BTreeMap<String, String>) -> Outcome<String> {
        let line = |(key, value): (&String, &String)| {
            let plain = format!("{key}={value}\n");
            let is_exact = |text: &String| {
                // The second line shows whether the first one continues.
                let expected = [(key.clone(), value.clone()), ("next".to_owned(), String::new())];
                pairs(format!("{text}next").as_bytes()).is_ok_and(|read| read == expected)
            };
            [plain, properties::render([(key.as_str(), value.as_str())])]
                .into_iter()
                .find(is_exact)
                .ok_or_else(|| {
                    failed(format_args!(
                        "a properties file cannot hold the value of {key}; use sasl.jaas.config"
                    ))
                })
        };
        settings.iter().map(line).collect()
    }

    /// Replaces placeholders with the providers of `config.providers`, as Kafka's clients do.
    ///
    /// # Errors
    /// A provider cannot supply a value, or a credential names a provider that is not declared.
    pub fn resolved(self) -> Outcome<Self> {
        let written: Settings = self.0.iter().cloned().collect();
        let resolve = |(key, _): (String, String)| {
            let expanded = providers::expand(&written, &key, &LocalHost)?;
            let is_credential =
                ["password", "secret", "jaas.config"].iter().any(|end| key.ends_with(end));
            if is_credential && expanded.unresolved.iter().any(|inner| inner.contains(':')) {
                return Err(providers::unresolved_credential(&key));
            }
            Ok((key, expanded.text))
        };
        let pairs: Result<_, ConfigError> = self.0.into_iter().map(resolve).collect();
        pairs.map(Self).map_err(failed)
    }

    /// The value of a key.
    pub fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().rev().find(|(key, _)| key == name);
        found.map(|(_, value)| value.as_str())
    }

    /// The trimmed value of the first of `names` that is set and not blank.
    pub fn first(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.get(name).map(str::trim).filter(|text| !text.is_empty()))
    }

    /// Appends settings, which override existing ones.
    pub fn extend(&mut self, more: impl IntoIterator<Item = (String, String)>) {
        self.0.extend(more);
    }
}

impl IntoIterator for Properties {
    type Item = (String, String);
    type IntoIter = std::vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl fmt::Debug for Properties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(key, _)| key)).finish()
    }
}

/// Parses a properties file.
fn pairs(bytes: &[u8]) -> Result<Vec<(String, String)>, ConfigError> {
    let text = properties::decode(bytes)?;
    let lines: Vec<_> = text.lines().collect();
    let literal = |property: &Property| {
        if property.key != OF_LIBRDKAFKA {
            return None;
        }
        let line = lines.get(property.line.saturating_sub(1))?;
        let (_, value) = line.split_once('=')?;
        Some(value.trim().to_owned())
    };
    let pair = |property: Property| {
        let value = literal(&property).unwrap_or(property.value);
        (property.key, value)
    };
    Ok(properties::parse(&text)?.into_iter().map(pair).collect())
}

#[cfg(test)]
impl From<&str> for Properties {
    fn from(text: &str) -> Self {
        Self(pairs(text.as_bytes()).unwrap())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf_8_and_escapes_are_read() {
        let want = [("client.id".to_owned(), "Gr\u{f6}\u{df}e".to_owned())];
        for bytes in [
            &b"# Schl\xfcssel\nclient.id=Gr\xc3\xb6\xc3\x9fe\n"[..],
            "client.id=Gr\u{f6}\u{df}e\n".as_bytes(),
            "\u{feff}client.id=Gr\u{f6}\u{df}e\n".as_bytes(),
            b"client.id=Gr\\u00f6\\u00dfe\n",
        ] {
            assert_eq!(pairs(bytes).as_deref(), Ok(&want[..]), "{bytes:?}");
        }
        let error = pairs(b"c\0=\x001\0").unwrap_err().to_string();
        assert!(error.contains("UTF-16"), "{error}");
    }

    #[test]
    fn providers_read_files_but_only_within_the_allowed_paths() {
        let dir = ottla_testkit::scratch("client-providers");
        std::fs::create_dir_all(dir.join("allowed")).unwrap();
        std::fs::write(dir.join("allowed/secrets"), "key=secret").unwrap();
        std::fs::write(dir.join("private"), "key=private").unwrap();
        std::os::unix::fs::symlink(dir.join("private"), dir.join("allowed/link")).unwrap();
        let password = |provider: &str, file: &str| {
            let text = format!(
                "config.providers=f\nconfig.providers.f.param.allowed.paths={0}/allowed\n\
                 config.providers.f.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
                 sasl.password=${{{provider}:{0}/allowed/{file}:key}}",
                dir.display()
            );
            let resolved = Properties::from(text.as_str()).resolved().ok()?;
            resolved.get("sasl.password").map(str::to_owned)
        };
        assert_eq!(password("f", "secrets").as_deref(), Some("secret"));
        for (provider, file) in [("f", "../private"), ("f", "link"), ("undeclared", "secrets")] {
            assert_eq!(password(provider, file), None, "{provider} {file}");
        }
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn rendered_settings_read_back_or_are_rejected() {
        for (key, value, is_possible) in [
            ("ssl.ca.pem", " a\nb=c\\", true),
            ("#a b", "\u{fc}", true),
            ("sasl.password", "a\\tb=#\u{fc}", true),
            ("sasl.password", "a\\", false),
            ("sasl.password", "a\nb=c", false),
        ] {
            let settings = BTreeMap::from([(key.to_owned(), value.to_owned())]);
            let read = Properties::render(&settings)
                .ok()
                .map(|text| Properties::from(text.as_str()).into_iter().collect());
            assert_eq!(read, is_possible.then_some(settings));
        }
    }

    #[test]
    fn the_last_value_wins_and_debug_hides_values() {
        let mut properties = Properties::from("a=1\na=2\nb= \n");
        assert_eq!((properties.get("a"), properties.first(&["b", "a"])), (Some("2"), Some("2")));
        properties.extend([("a".to_owned(), "hidden".to_owned())]);
        assert_eq!(properties.get("a"), Some("hidden"));
        assert!(!format!("{properties:?}").contains("hidden"));
        let properties = Properties::from("x=a\\tb\nsasl.password = a\\tb \n");
        assert_eq!(
            (properties.get("x"), properties.get("sasl.password")),
            (Some("a\tb"), Some("a\\tb"))
        );
    }
}
