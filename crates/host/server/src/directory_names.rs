//! Keeps a node from starting empty beside its data, because Kafka read a directory's name in another encoding.
//!
//! Kafka reads a properties file as ISO 8859-1, and Ottla as UTF-8. Only `\uXXXX` escapes mean the same to both. The check
//! ends once the directory is formatted, or its name is escaped.

use std::path::Path;

use ottla_config::{ConfigError, properties};
use ottla_storage::dirs::META_PROPERTIES;

/// Checks the directory settings in the `text` of a properties file, except those that an option or a variable overrides.
///
/// # Errors
/// A setting has an unescaped non-ASCII character, and that directory is unformatted.
pub fn check_directory_names(
    text: &str,
    is_overridden: impl Fn(&str) -> bool,
) -> Result<(), ConfigError> {
    let all = properties::parse(text)?;
    let find = |key: &str| all.iter().rfind(|property| property.key == key);
    let has_log_dirs = find("log.dirs").is_some() || is_overridden("log.dirs");
    let keys = [if has_log_dirs { "log.dirs" } else { "log.dir" }, "metadata.log.dir"];
    for property in keys.into_iter().filter(|key| !is_overridden(key)).filter_map(find) {
        if property.is_ascii {
            continue;
        }
        let mut paths = property.value.split(',').map(str::trim);
        let Some(path) = paths.find(|path| !path.is_ascii() && is_unformatted(path)) else {
            continue;
        };
        let in_kafka: String = path.bytes().map(char::from).collect();
        return Err(ConfigError::conflict(format!(
            "line {}: {} names {path}, which is not formatted, and Kafka reads that name as another \
             one. If the node had data there, mount its volume. For a new node, write the name as {}. \
             To use the directory that Kafka created with this file, write {}",
            property.line,
            property.key,
            escaped(path),
            escaped(&in_kafka),
        )));
    }
    Ok(())
}

/// False for a failed disk, which startup takes offline.
fn is_unformatted(path: &str) -> bool {
    matches!(Path::new(path).join(META_PROPERTIES).try_exists(), Ok(false))
}

fn escaped(path: &str) -> String {
    properties::render([("", path)]).trim_start_matches('=').trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unescaped_name_is_accepted_only_if_its_directory_is_formatted() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path().join("gr\u{f6}\u{df}e");
        let check =
            |text: &str| check_directory_names(text, |_| false).map_err(|it| it.to_string());
        for key in ["log.dirs", "log.dir", "metadata.log.dir"] {
            let text = format!("{key}={}", dir.display());
            let error = check(&text).unwrap_err().to_lowercase();
            assert!(error.contains(r"gr\u00f6\u00dfe."), "{error}");
            assert!(error.ends_with(r"gr\u00c3\u00b6\u00c3\u009fe"), "{error}");
            assert!(check_directory_names(&text, |name| name == key).is_ok());
            assert_eq!(check(&properties::render([(key, dir.to_str().unwrap())])), Ok(()));
        }
        assert_eq!(check(&format!("log.dir={}\nlog.dirs=/data", dir.display())), Ok(()));
        std::fs::create_dir(&dir).unwrap();
        std::fs::write(dir.join(META_PROPERTIES), "").unwrap();
        assert_eq!(check(&format!("log.dirs=/data, {}", dir.display())), Ok(()));
    }

    #[test]
    fn an_unreadable_directory_does_not_count_as_unformatted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = format!("log.dirs={}/gr\u{f6}\u{df}e", file.path().display());
        assert!(check_directory_names(&text, |_| false).is_ok());
    }
}
