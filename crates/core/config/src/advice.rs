//! What an operator should know about a configuration that a node can start with.

use crate::broker::{BrokerConfig, Settings};
use crate::def::Support;
use crate::error::Warning;
use crate::keys::{Kind, find_broker};
use crate::providers;
use crate::remote_storage::PluginNames;
use crate::secrets::Provided;
use crate::value::{Value, trim};

/// Settings that are read although Kafka does not declare them as broker keys.
pub(crate) const UNDECLARED: [&str; 3] =
    ["super.users", "allow.everyone.if.no.acl.found", "sasl.oauthbearer.header.urlencode"];

/// The throttles of reassignments. They are only dynamic, and Kafka does not declare them as broker keys.
pub const THROTTLES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

/// The state that Ottla keeps among the dynamic settings, and that an operator may have to correct.
const CLUSTER_STATE: [&str; 3] =
    [crate::REMOTE_STORAGE_ID, "ottla.remote.storage.kept.until", crate::SCHEMA_TOPICS_IN_USE];

/// Keys whose values are paths.
const PATHS: [&str; 4] = ["log.dirs", "log.dir", "metadata.log.dir", "ottla.remote.storage.url"];

/// What to say about settings that somebody gave: names nobody declared, keys without effect here, and
/// variables that no config provider replaced.
pub(crate) fn about(given: &Settings, provided: &Provided) -> Vec<Warning> {
    let plugins = PluginNames::of(given);
    let unknown = given.keys().filter(|name| !is_known(name) && !plugins.contains(name));
    let unknown = unknown.map(|name| {
        let advice = advice(name).map_or_else(String::new, |advice| format!(". {advice}"));
        Warning::unknown_key(format!("{name} is not a broker configuration key; ignored{advice}"))
    });
    let is_read = |name: &str| is_known(name) || plugins.is_read(name);
    let written = given.iter().filter(|(name, _)| is_read(name) && !provided.contains(name));
    let literal = written.filter(|(name, text)| has_variable(name, text)).map(|(name, _)| {
        Warning::new(format!(
            "{name} contains a variable or ~, which is not expanded: only config.providers \
             placeholders are replaced"
        ))
    });
    let idle = |name: &&String| {
        let support = find_broker(name).map(|row| row.support);
        matches!(support, Some(Support::NotYet | Support::Unused))
    };
    let idle: Vec<&str> = given.keys().filter(idle).map(String::as_str).collect();
    let idle = (!idle.is_empty()).then(|| {
        Warning::new(format!("settings without effect in this release: {}", idle.join(", ")))
    });
    let general = unknown.chain(literal).chain(idle).chain(overridden_fast_failover(given));
    general.chain(plugins.warnings()).collect()
}

/// Warns if fast failover is enabled explicitly, but a session timing turns it off.
fn overridden_fast_failover(given: &Settings) -> Option<Warning> {
    given
        .get("ottla.fast.failover.enable")
        .filter(|text| text.trim().eq_ignore_ascii_case("true"))?;
    let timings = ["broker.session.timeout.ms", "broker.heartbeat.interval.ms"];
    let set = timings.into_iter().find(|name| given.get(*name).is_some())?;
    Some(Warning::new(format!(
        "ottla.fast.failover.enable=true has no effect because {set} is set; remove one of them"
    )))
}

/// Whether a name is that of a broker setting.
pub(crate) fn is_known(name: &str) -> bool {
    find_broker(name).is_some() || UNDECLARED.contains(&name) || providers::is_setting(name)
}

impl BrokerConfig {
    /// Warns of each replication factor that exceeds the cluster's `nodes` brokers, and names the consequence. An
    /// internal topic for which `exists` is true needs no warning.
    pub fn unreachable_replication(
        &self,
        nodes: usize,
        exists: impl Fn(&str) -> bool,
    ) -> Vec<Warning> {
        let rows = [
            (
                "offsets.topic.replication.factor",
                Some("__consumer_offsets"),
                "consumer groups wait because no coordinator is available",
            ),
            (
                "transaction.state.log.replication.factor",
                Some("__transaction_state"),
                "transactions wait because no coordinator is available",
            ),
            (
                "default.replication.factor",
                None,
                "creating a topic without an explicit replication factor fails",
            ),
        ];
        let warning = |(key, topic, consequence): (&str, Option<&str>, &str)| {
            let Some(Value::Integer(factor)) = self.value(key) else { return None };
            let has_enough_brokers =
                usize::try_from(*factor).map_or(true, |factor| factor <= nodes);
            if has_enough_brokers || topic.is_some_and(&exists) {
                return None;
            }
            let brokers = if nodes == 1 { "broker" } else { "brokers" };
            Some(Warning::new(format!(
                "{key} is {factor}, but the cluster has {nodes} {brokers}: {consequence}. Set \
                 {key}={nodes}, or add brokers"
            )))
        };
        rows.into_iter().filter_map(warning).collect()
    }
}

/// Suggests the key of `kind` that is closest to an unknown name, if the name looks like a typo of it.
pub(crate) fn did_you_mean(kind: Kind, name: &str) -> Option<String> {
    let meant = plain(name);
    let names = kind.keys().filter(|row| !row.internal).map(|row| row.name);
    typo_of(&meant, names).map(|nearest| format!("Did you mean {nearest}?"))
}

/// Returns the closest of the `known` names, if `name` looks like a typo of it.
pub(crate) fn typo_of<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    // A typo has about one wrong character in five at most.
    let allowed = (name.len() / 5).clamp(1, 3);
    let distances = known.map(|known| (known, strsim::damerau_levenshtein(name, known)));
    let (nearest, distance) = distances.min_by_key(|(_, distance)| *distance)?;
    (distance <= allowed).then_some(nearest)
}

/// Says why a dynamic broker setting with this name would have no effect, although brokers store it.
#[must_use]
pub fn dynamic_key_problem(name: &str) -> Option<String> {
    if find_broker(name).is_some() || THROTTLES.contains(&name) || CLUSTER_STATE.contains(&name) {
        return None;
    }
    if is_known(name) {
        return Some(format!(
            "{name} cannot be changed dynamically: edit the configuration file, and restart the node"
        ));
    }
    let advice = advice(name).map_or_else(String::new, |advice| format!(". {advice}"));
    Some(format!("{name} is not a broker configuration key{advice}"))
}

/// What to do about a name that is no key of a broker.
pub(crate) fn advice(name: &str) -> Option<String> {
    let of_topic = Kind::Topic.find(name).and_then(|row| row.synonyms.first());
    match of_topic {
        Some(broker) => {
            Some(format!("It is a topic-level key; {broker} sets the default for all topics"))
        }
        None => did_you_mean(Kind::Broker, name),
    }
}

/// Spells a name as a property: `KAFKA_NUM_PARTITIONS` becomes `num.partitions`. A name longer than any key is
/// truncated, because the time of the search for a similar key grows with its length.
pub(crate) fn plain(name: &str) -> String {
    const CHARS_MAX: usize = 100;
    let plain: String = name.chars().take(CHARS_MAX).collect();
    let plain = plain.to_ascii_lowercase().replace(['_', '-'], ".");
    plain.strip_prefix("kafka.").map(str::to_owned).unwrap_or(plain)
}

fn has_variable(name: &str, text: &str) -> bool {
    // In a principal mapping rule, `${name}` refers to a group of the regex.
    let is_rule = name.contains("principal.") && name.ends_with(".rules");
    let braces = !is_rule && text.split_once("${").is_some_and(|(_, rest)| rest.contains('}'));
    let in_path = || text.contains('$') || text.split(',').any(|path| trim(path).starts_with('~'));
    braces || (PATHS.contains(&name) && in_path())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(pairs: &[(&str, &str)]) -> Vec<String> {
        let given = pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        about(&given, &Provided::default()).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_named_group_in_a_mapping_rule_is_no_variable() {
        assert_eq!(said(&[("ssl.principal.mapping.rules", "RULE:^CN=(?<cn>.*)$/${cn}/")]), [""; 0]);
    }

    #[test]
    fn an_unknown_name_comes_with_the_nearest_known_one() {
        for (name, want) in [
            ("num.partition", ". Did you mean num.partitions?"),
            ("log.retention.hour", ". Did you mean log.retention.hours?"),
            ("listners", ". Did you mean listeners?"),
            ("KAFKA_NUM_PARTITIONS", ". Did you mean num.partitions?"),
            (
                "retention.ms",
                ". It is a topic-level key; log.retention.ms sets the default for all topics",
            ),
            ("zookeeper.connect", ""),
            ("my.plugin.setting", ""),
        ] {
            let want = format!("{name} is not a broker configuration key; ignored{want}");
            assert_eq!(said(&[(name, "1")]), [want]);
        }
    }

    #[test]
    fn settings_without_effect_are_one_line() {
        let got = said(&[
            ("metric.reporters", "a.B"),
            ("internal.metadata.delete.delay.millis", "1000"),
            ("num.partitions", "3"),
        ]);
        let want = "settings without effect in this release: internal.metadata.delete.delay.millis, \
             metric.reporters";
        assert_eq!(got, [want]);
    }

    #[test]
    fn fast_failover_that_a_session_timeout_turns_off_is_reported() {
        let timeout = ("broker.session.timeout.ms", "9000");
        assert_eq!(said(&[timeout]).len(), 0);
        let got = said(&[timeout, ("ottla.fast.failover.enable", "true")]);
        assert!(got[0].contains("because broker.session.timeout.ms is set"), "{got:?}");
    }

    #[test]
    fn variables_are_not_replaced_and_that_is_said() {
        for (name, text, warned) in [
            ("log.dirs", "${KAFKA_DATA}/logs", true),
            ("log.dirs", "$HOME/logs", true),
            ("log.dirs", "/a, ~/logs", true),
            ("log.dirs", "/a~/b", false),
            ("listeners", "PLAINTEXT://${HOST}:9092", true),
            ("ssl.key.password", "a$b", false),
        ] {
            let got = said(&[(name, text)]);
            assert_eq!(got.iter().any(|w| w.contains("is not expanded")), warned, "{name}={text}");
        }
    }

    #[test]
    fn more_replicas_than_brokers_are_told_with_what_does_not_work() {
        let file = "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\n\
                    controller.quorum.voters=1@h:2\nlisteners=PLAINTEXT://h:1,C://h:2";
        let (config, _) = BrokerConfig::load(Some(file), &[]).unwrap();
        let got = config.unreachable_replication(1, |topic| topic == "__transaction_state");
        let want = "offsets.topic.replication.factor is 3, but the cluster has 1 broker: consumer groups \
             wait because no coordinator is available. Set offsets.topic.replication.factor=1, or \
             add brokers";
        assert_eq!(got, [Warning::new(want.to_owned())]);
        assert_eq!(config.unreachable_replication(3, |_| false), []);
    }
}
