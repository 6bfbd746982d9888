//! Runs the checks of startup on the settings that each node describes.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_config::Source;
use ottla_config::topic_limits::POLICY_CLASS;
use ottla_server::preflight::{self, DescribedSetting, Verdict};

use super::members::Member;
use crate::client::admin::configs::{ConfigEntry, ConfigResource};
use crate::client::{Address, Cluster};
use crate::failure::{Failure, Outcome};
use crate::shared::findings::Finding;

const SETTINGS: &str = "change the setting and restart the node while it still runs Kafka";
const DOWN: &str = "start the node, or remove it from the cluster, before the migration";
const LOCAL: &str = "run `ottla doctor --local --config server.properties` on each node, as Kafka's user and \
                     with its environment";
const CONTROLLER: &str = "pass --bootstrap-controller and --controller-client-config, or run `ottla doctor \
                          --local --config server.properties` on the controller";
const POLICY: &str = "the limits ottla.topic.replication.factor.min and ottla.topic.partitions.max can replace a \
    policy that limits replicas and partitions; they apply once the active controller runs Ottla";

/// The timeout for a controller listener that the user did not name, which a firewall may hide.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Checks every member. `controllers` is the client for the controller listeners, if the user configured one.
pub(super) async fn check(
    cluster: &mut Cluster,
    mut controllers: Option<Cluster>,
    members: &BTreeMap<i32, Member>,
) -> Outcome<Vec<Finding>> {
    let mut findings = Vec::new();
    let mut unchecked: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (&id, member) in members {
        if !member.is_running {
            let found = format!("node {id} is down, so its settings are unknown");
            findings.push(Finding::failed("nodes", found, DOWN));
            continue;
        }
        let resource = ConfigResource::broker(id);
        let entries = if member.is_broker {
            cluster.describe_config(&resource, false).await?
        } else if let Some(controllers) = &mut controllers {
            controllers.describe_config(&resource, false).await?
        } else {
            match describe_controller(cluster, id, &member.controller_addresses).await {
                Ok(entries) => entries,
                Err(failure) => {
                    let found = format!("node {id}: not checked here: {failure}");
                    findings.push(Finding::warning("controller", found, CONTROLLER));
                    continue;
                }
            }
        };
        let skipped = assess(id, &entries, &mut findings);
        if !skipped.is_empty() {
            unchecked.entry(skipped.join("; ")).or_default().push(id.to_string());
        }
    }
    for (what, ids) in unchecked {
        let found = format!("node {}: not checked here: {what}", ids.join(", "));
        findings.push(Finding::warning("local", found, LOCAL));
    }
    Ok(findings)
}

/// Describes a dedicated controller at the addresses from the quorum, with the settings for the brokers.
async fn describe_controller(
    cluster: &mut Cluster,
    id: i32,
    addresses: &[Address],
) -> Outcome<Vec<ConfigEntry>> {
    let mut result = Err(Failure::Failed("the quorum does not report its address".to_owned()));
    let timeout = cluster.target.timeout;
    cluster.target.timeout = timeout.min(DISCOVERY_TIMEOUT);
    for address in addresses {
        cluster.nodes.insert(id, address.clone());
        result = cluster.describe_config(&ConfigResource::broker(id), false).await;
        cluster.disconnect_broker(id);
        cluster.nodes.remove(&id);
        if result.is_ok() {
            break;
        }
    }
    cluster.target.timeout = timeout;
    result
}

/// Adds the findings about one node. Returns what could not be checked.
fn assess(id: i32, entries: &[ConfigEntry], findings: &mut Vec<Finding>) -> Vec<String> {
    let mut skipped = Vec::new();
    let checks = preflight::check_described(&layers(entries));
    let has_failed = checks.iter().any(|check| check.verdict == Verdict::Failed);
    for check in checks {
        let found = format!("node {id}: {}", check.message);
        match check.verdict {
            Verdict::Passed if has_failed => {}
            Verdict::Passed => findings.push(Finding::ok("settings", found + " are valid")),
            Verdict::Warning | Verdict::Unsafe => {
                findings.push(Finding::reported("settings", found, false))
            }
            Verdict::Failed => findings.push(Finding::failed("settings", found, SETTINGS)),
            Verdict::NotChecked => skipped.push(check.message),
        }
    }
    // The checks name only the first class that prevents startup.
    let policy = entries.iter().find(|entry| entry.name == POLICY_CLASS);
    if policy.and_then(|entry| entry.value.as_deref()).is_some_and(|class| !class.trim().is_empty())
    {
        findings.push(Finding::warning("policy", format!("node {id} has {POLICY_CLASS}"), POLICY));
    }
    skipped
}

/// Extracts what is set in each layer. An entry has only the effective value, but startup reads the static one
/// first, so the synonyms count.
fn layers(entries: &[ConfigEntry]) -> Vec<DescribedSetting> {
    const SOURCES: [Source; 3] =
        [Source::StaticBroker, Source::DynamicDefaultBroker, Source::DynamicBroker];
    let mut settings = Vec::new();
    for entry in entries {
        let synonyms = entry.synonyms.iter().filter(|(_, name, _)| *name == entry.name);
        let mut values: BTreeMap<_, _> =
            synonyms.map(|(source, _, value)| (*source, value)).collect();
        values.entry(entry.source).or_insert(&entry.value);
        for source in SOURCES {
            let Some(value) = values.get(&(source as i8)) else { continue };
            settings.push(DescribedSetting {
                name: entry.name.clone(),
                value: (*value).clone(),
                source,
            });
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_class_leads_to_the_limits_also_behind_another_class() {
        let entry = |name: &str| ConfigEntry {
            name: name.to_owned(),
            value: Some("com.example.Mine".to_owned()),
            source: Source::StaticBroker as i8,
            read_only: true,
            sensitive: false,
            synonyms: Vec::new(),
            documentation: None,
        };
        let mut findings = Vec::new();
        assess(1, &[entry("alter.config.policy.class.name"), entry(POLICY_CLASS)], &mut findings);
        let advice = format!("{:?}", findings.last());
        assert!(
            ottla_config::topic_limits::KEYS.iter().all(|key| advice.contains(*key)),
            "{advice}"
        );
    }

    #[test]
    fn each_layer_comes_from_the_synonyms_and_defaults_are_left_out() {
        let entry = |name: &str, source, synonyms: &[(i8, &str, &str)]| ConfigEntry {
            name: name.to_owned(),
            value: Some("effective".to_owned()),
            source,
            read_only: false,
            sensitive: false,
            synonyms: synonyms
                .iter()
                .map(|(s, n, v)| (*s, (*n).to_owned(), Some((*v).to_owned())))
                .collect(),
            documentation: None,
        };
        let entries = [
            entry(
                "a",
                2,
                &[(2, "a", "dynamic"), (4, "a", "file"), (4, "b", "other"), (5, "a", "default")],
            ),
            entry("c", 5, &[(5, "c", "default")]),
            entry("d", 4, &[]),
        ];
        let show =
            |one: DescribedSetting| format!("{:?} {}={}", one.source, one.name, one.value.unwrap());
        let found: Vec<_> = layers(&entries).into_iter().map(show).collect();
        assert_eq!(
            found,
            ["StaticBroker a=file", "DynamicBroker a=dynamic", "StaticBroker d=effective"]
        );
    }
}
