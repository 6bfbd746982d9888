//! Translates the common names of log levels into the directives of the logging library.

/// Each level's name in the logging library, and the names that are accepted for it.
const LEVELS: [(&str, &[&str]); 6] = [
    ("off", &["off", "none"]),
    ("error", &["error", "err", "fatal", "critical", "crit", "alert", "emerg", "panic", "severe"]),
    ("warn", &["warn", "warning"]),
    ("info", &["info", "information", "notice"]),
    ("debug", &["debug", "verbose", "fine"]),
    ("trace", &["trace", "all", "finest"]),
];

/// The names that messages list.
pub(crate) const NAMES: &str = "off, error (fatal), warn (warning), info (notice), debug (verbose) or trace, optionally per \
     module as in info,ottla_raft=debug";

/// The directives of `ottla.log.level` as `level` and `module=level`, separated by commas. `None` if a
/// part is neither: a word that is no level would otherwise count as a module's name, and silence all
/// others.
#[must_use]
pub fn log_directives(text: &str) -> Option<String> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let parts = parts.map(directive).collect::<Option<Vec<_>>>()?;
    (!parts.is_empty()).then(|| parts.join(","))
}

fn directive(part: &str) -> Option<String> {
    let is_module = |name: &str| {
        let is_inner = |byte: u8| byte.is_ascii_alphanumeric() || b"_:-".contains(&byte);
        !name.is_empty() && name.bytes().all(is_inner)
    };
    match part.split_once('=') {
        Some((module, name)) if is_module(module.trim()) => {
            Some(format!("{}={}", module.trim(), level(name.trim())?))
        }
        Some(_) => None,
        // One of Ottla's modules without a level logs everything.
        None if part.starts_with("ottla") && is_module(part) => Some(format!("{part}=trace")),
        None => level(part).map(str::to_owned),
    }
}

fn level(name: &str) -> Option<&'static str> {
    let is_it = |names: &[&str]| names.iter().any(|known| known.eq_ignore_ascii_case(name));
    LEVELS.iter().find(|(_, names)| is_it(names)).map(|(level, _)| *level)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_have_the_names_that_people_bring_and_no_others() {
        for (text, want) in [
            ("info", Some("info")),
            ("WARNING", Some("warn")),
            ("fatal", Some("error")),
            ("verbose", Some("debug")),
            ("notice", Some("info")),
            ("ALL", Some("trace")),
            ("OFF", Some("off")),
            (" warn , ottla_raft = DEBUG ", Some("warn,ottla_raft=debug")),
            ("ottla_net", Some("ottla_net=trace")),
            ("info,", Some("info")),
            ("", None),
            (",", None),
            ("loud", None),
            ("info,loud", None),
            ("ottla_raft=loud", None),
            ("=info", None),
            ("kafka.server=debug=x", None),
        ] {
            assert_eq!(log_directives(text).as_deref(), want, "{text:?}");
        }
    }
}
