//! Maps Kafka's broker loggers (KIP-412) to tracing targets. Level changes last until the process exits.

use std::collections::BTreeMap;
use std::fmt::Write;

use ottla_locks::Mutex;

pub(crate) const ROOT: &str = "root";

/// Kafka's log levels; `FATAL` is treated as `ERROR`.
pub(crate) const LEVELS: [&str; 6] = ["FATAL", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];

/// The logger names, sorted, with their tracing targets. A logger's level also applies to its descendants.
const LOGGERS: [(&str, &str); 10] = [
    ("kafka", "ottla"),
    ("kafka.network", "ottla_net"),
    ("kafka.server", "ottla_broker"),
    ("kafka.server.KafkaApis", "ottla_broker::request::api"),
    ("org.apache.kafka.controller", "ottla_metadata"),
    ("org.apache.kafka.coordinator.group", "ottla_coordinator"),
    ("org.apache.kafka.raft", "ottla_raft"),
    ("org.apache.kafka.storage.internals.log", "ottla_storage"),
    (ROOT, ""),
    ("state.change.logger", "ottla_broker::log::deletion"),
];

/// The crates that `kafka.server` covers.
const BROKER_CRATES: [&str; 3] = ["ottla_broker", "ottla_replication", "ottla_runtime"];

/// The logger levels that admin clients have set, by logger name.
#[derive(Default)]
pub(crate) struct Loggers {
    levels: Mutex<BTreeMap<&'static str, &'static str>>,
}

impl Loggers {
    /// Atomically sets each logger's level, or removes it if `None`. Returns the tracing directives to apply:
    /// the configured directives `base`, followed by the levels that clients have set.
    pub(crate) fn change(
        &self,
        changes: &[(&'static str, Option<&'static str>)],
        base: &str,
    ) -> String {
        let mut levels = self.levels.lock();
        for (name, level) in changes {
            match level {
                Some(level) => levels.insert(name, level),
                None => levels.remove(name),
            };
        }
        directives(base, &levels)
    }

    /// Returns every logger with its effective level.
    pub(crate) fn describe(&self, base: &str) -> Vec<(&'static str, &'static str)> {
        let levels = self.levels.lock();
        let root = levels.get(ROOT).copied().unwrap_or_else(|| root_level(base));
        let effective = |name: &'static str, target: &str| {
            // Use the level of the most specific logger that covers this target and has a level set.
            let set = LOGGERS.iter().filter(|(_, other)| target.starts_with(other));
            let set = set.filter_map(|(name, other)| Some((other.len(), *levels.get(name)?)));
            (name, set.max_by_key(|(length, _)| *length).map_or(root, |(_, level)| level))
        };
        LOGGERS.iter().map(|(name, target)| effective(name, target)).collect()
    }
}

/// Returns `name` as a `&'static str` if it is a known logger.
pub(crate) fn find(name: &str) -> Option<&'static str> {
    LOGGERS.iter().map(|(known, _)| *known).find(|known| *known == name)
}

/// Returns `name` as a `&'static str` if it is a known level.
pub(crate) fn level(name: &str) -> Option<&'static str> {
    LEVELS.into_iter().find(|known| *known == name)
}

fn directives(base: &str, levels: &BTreeMap<&'static str, &'static str>) -> String {
    let mut all = base.to_owned();
    for (name, target) in LOGGERS {
        let Some(level) = levels.get(name) else { continue };
        let level = if *level == "FATAL" { "ERROR" } else { level };
        let _infallible = match target {
            "" => write!(all, ",{level}"),
            "ottla_broker" => {
                BROKER_CRATES.iter().try_for_each(|name| write!(all, ",{name}={level}"))
            }
            target => write!(all, ",{target}={level}"),
        };
    }
    all
}

/// Returns the root logger's level: that of the last directive in `base` without a target, or `INFO`.
fn root_level(base: &str) -> &'static str {
    let directives = ottla_config::log_directives(base).unwrap_or_default();
    let bare = directives.split(',').rfind(|part| !part.contains('='));
    // Report `off` as `FATAL`, because Kafka has no `OFF` level.
    let bare =
        bare.map(|bare| if bare == "off" { "FATAL".to_owned() } else { bare.to_uppercase() });
    bare.and_then(|bare| level(&bare)).unwrap_or("INFO")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn level_of(loggers: &Loggers, name: &str) -> &'static str {
        loggers.describe("warn,ottla_net=debug").into_iter().find(|(n, _)| *n == name).unwrap().1
    }

    #[test]
    fn names_are_sorted_and_unique() {
        assert!(LOGGERS.is_sorted_by(|a, b| a.0 < b.0));
    }

    #[test]
    fn a_level_covers_the_loggers_below_until_it_is_removed() {
        let loggers = Loggers::default();
        assert_eq!(level_of(&loggers, "kafka.server.KafkaApis"), "WARN");
        let directives = loggers.change(&[("kafka.server", Some("DEBUG"))], "warn");
        let crates = "ottla_broker=DEBUG,ottla_replication=DEBUG,ottla_runtime=DEBUG";
        assert_eq!(directives, format!("warn,{crates}"));
        assert_eq!(level_of(&loggers, "kafka.server.KafkaApis"), "DEBUG");
        assert_eq!(level_of(&loggers, "kafka.network"), "WARN");
        loggers.change(&[("kafka.server.KafkaApis", Some("TRACE")), (ROOT, Some("FATAL"))], "warn");
        assert_eq!(level_of(&loggers, "kafka.server.KafkaApis"), "TRACE");
        assert_eq!(level_of(&loggers, "kafka.network"), "FATAL");
        let directives = loggers.change(&[("kafka.server", None)], "warn");
        assert_eq!(directives, "warn,ottla_broker::request::api=TRACE,ERROR");
    }
}
