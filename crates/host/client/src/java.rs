//! Java system properties. Ottla has no JVM, but honours the properties in `KAFKA_OPTS` that configure security.
//!
//! It applies none from the other variables that reach Kafka's JVM, because a machine-wide JAAS file could change a
//! node's users. It only searches those for restrictions that it would miss.

use std::path::PathBuf;

/// The variable whose properties Ottla applies.
pub const KAFKA_OPTS: &str = "KAFKA_OPTS";

/// The variables through which options reach Kafka's JVM. An earlier one overrides the later ones.
const VARIABLES: [&str; 11] = [
    "_JAVA_OPTIONS",
    "EXTRA_ARGS",
    KAFKA_OPTS,
    "JAVA_DEBUG_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_HEAP_OPTS",
    "JDK_JAVA_OPTIONS",
    "JAVA_TOOL_OPTIONS",
];

const REVOCATION: &str = "com.sun.net.ssl.checkRevocation";

/// The options that Kafka's JVM would get, by variable.
#[derive(Debug, Default)]
pub struct JvmOptions(Vec<(&'static str, String)>);

/// A system property as Kafka's JVM would see it.
#[derive(Debug, PartialEq, Eq)]
pub struct Definition {
    /// The variable that defines the property.
    pub variable: &'static str,
    /// The property's value.
    pub value: String,
}

impl JvmOptions {
    /// Reads this process's environment.
    #[must_use]
    pub fn from_env() -> Self {
        Self::new(|variable| Some(std::env::var_os(variable)?.to_string_lossy().into_owned()))
    }

    /// Reads the variables, and the files of options that they name.
    pub fn new(get: impl Fn(&str) -> Option<String>) -> Self {
        let read = |variable| Some((variable, with_option_files(&get(variable)?)));
        Self(VARIABLES.into_iter().filter_map(read).collect())
    }

    /// Returns the definition of a property that takes precedence.
    #[must_use]
    pub fn definition(&self, name: &str) -> Option<Definition> {
        self.definitions(name).next()
    }

    fn definitions(&self, name: &str) -> impl Iterator<Item = Definition> {
        self.0.iter().filter_map(move |(variable, options)| {
            Some(Definition { variable, value: find(options, name)? })
        })
    }

    /// Rejects a request for revocation checks.
    ///
    /// # Errors
    /// The message names the variable.
    pub fn check_revocation(&self) -> Result<(), String> {
        let own = self.definitions(REVOCATION).find(|it| it.variable == KAFKA_OPTS);
        let mut deciding = own.into_iter().chain(self.definition(REVOCATION));
        let Some(Definition { variable, .. }) =
            deciding.find(|it| it.value.eq_ignore_ascii_case("true"))
        else {
            return Ok(());
        };
        Err(format!(
            "{variable} has -D{REVOCATION}=true, but Ottla does not check revocation and would accept revoked \
             certificates. Deny their principals with ACLs, then remove the property from Ottla's environment"
        ))
    }
}

/// Replaces each `@FILE` and `-XX:VMOptionsFile=FILE` with the options in that file. A JVM does not start without the file.
fn with_option_files(options: &str) -> String {
    let expand = |word: &str| {
        let Some(path) = word.strip_prefix('@').or_else(|| word.strip_prefix("-XX:VMOptionsFile="))
        else {
            return word.to_owned();
        };
        let bytes = std::fs::read(path).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        text.lines().filter_map(|line| line.split('#').next()).collect::<Vec<_>>().join(" ")
    };
    options.split_whitespace().map(expand).collect::<Vec<_>>().join(" ")
}

/// The value of a system property, such as `java.security.auth.login.config`.
#[must_use]
pub fn property(name: &str) -> Option<String> {
    let options = std::env::var(KAFKA_OPTS).unwrap_or_default();
    find(&options, name).or_else(|| predefined(name))
}

/// The file that a system property names.
#[must_use]
pub fn file(name: &str) -> Option<PathBuf> {
    property(name).map(|value| path(&value))
}

/// Converts a property value to a path. As in Java, the value may be a `file:` URL, or start with a second
/// `=`, which means "only this file".
#[must_use]
pub fn path(value: &str) -> PathBuf {
    let value = value.strip_prefix('=').unwrap_or(value);
    value.strip_prefix("file://").or_else(|| value.strip_prefix("file:")).unwrap_or(value).into()
}

/// Finds `-Dname=value` in JVM options. As in Java, the last definition wins.
fn find(options: &str, name: &str) -> Option<String> {
    let value = |word: &str| {
        let value = unquote(word).strip_prefix("-D")?.strip_prefix(name)?.strip_prefix('=')?;
        Some(unquote(value).to_owned())
    };
    options.split_whitespace().rev().find_map(value)
}

fn unquote(text: &str) -> &str {
    let between = |mark: char| text.strip_prefix(mark)?.strip_suffix(mark);
    between('"').or_else(|| between('\'')).unwrap_or(text)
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
    fn a_request_for_revocation_checks_is_found_in_every_variable() {
        let check = |pairs: &[(&str, &str)]| {
            let get = |name: &str| pairs.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
            JvmOptions::new(get).check_revocation()
        };
        let (on, off) = (format!("-Xmx1g '-D{REVOCATION}=TRUE'"), format!("-D{REVOCATION}=false"));
        for variable in VARIABLES {
            assert!(check(&[(variable, &on)]).unwrap_err().starts_with(variable));
        }
        assert_eq!(check(&[("JAVA_TOOL_OPTIONS", &on), (KAFKA_OPTS, &off)]), Ok(()));
        assert!(check(&[("_JAVA_OPTIONS", &off), (KAFKA_OPTS, &on)]).is_err());
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("{on}\n# {off}\n")).unwrap();
        assert!(check(&[("JDK_JAVA_OPTIONS", &format!("@{}", file.path().display()))]).is_err());
    }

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
