//! Java system properties from `KAFKA_OPTS`. Ottla has no JVM, but honours the properties that configure
//! security.

use std::path::PathBuf;

/// The value of a system property, such as `java.security.auth.login.config`.
#[must_use]
pub fn property(name: &str) -> Option<String> {
    let options = std::env::var("KAFKA_OPTS").unwrap_or_default();
    find(&options, name).or_else(|| predefined(name))
}

/// The file that a system property names.
#[must_use]
pub fn file(name: &str) -> Option<PathBuf> {
    property(name).map(|value| path(&value))
}

/// Converts a property value to a path. As in Java, the value may be a `file:` URL, or start with a second
/// `=`, which means "only this file".
fn path(value: &str) -> PathBuf {
    let value = value.strip_prefix('=').unwrap_or(value);
    value.strip_prefix("file://").or_else(|| value.strip_prefix("file:")).unwrap_or(value).into()
}

/// Finds `-Dname=value` in JVM options. As in Java, the last definition wins.
fn find(options: &str, name: &str) -> Option<String> {
    let value = |word: &str| {
        let value = word.strip_prefix("-D")?.strip_prefix(name)?.strip_prefix('=')?;
        let unquoted = |mark: char| value.strip_prefix(mark)?.strip_suffix(mark);
        Some(unquoted('"').or_else(|| unquoted('\'')).unwrap_or(value).to_owned())
    };
    options.split_whitespace().rev().find_map(value)
}

/// The properties that a JVM defines itself and that JAAS files use in paths.
fn predefined(name: &str) -> Option<String> {
    match name {
        "file.separator" => Some("/".to_owned()),
        "user.dir" => std::env::current_dir().ok()?.into_os_string().into_string().ok(),
        "user.home" => std::env::home_dir()?.into_os_string().into_string().ok(),
        "user.name" => std::env::var("USER").ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_of_a_jvm_have_properties() {
        let options = "-Xmx1G -Djava.security.auth.login.config='/etc/jaas.conf' -Da=b";
        let found = find(options, "java.security.auth.login.config");
        assert_eq!(found.as_deref(), Some("/etc/jaas.conf"));
        assert_eq!((find(options, "a").as_deref(), find("-Xmx1G", "a")), (Some("b"), None));
        assert_eq!(find("-Da=first -Da=it's'", "a").as_deref(), Some("it's'"));
        for value in ["/a", "=/a", "file:/a", "=file:///a"] {
            assert_eq!(path(value), PathBuf::from("/a"), "{value}");
        }
    }
}
