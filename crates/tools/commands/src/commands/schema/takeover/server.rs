//! Compares the brokers' settings with the old registry's behaviour that its topic does not record.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::Check;
use crate::client::admin::configs::ConfigResource;
use crate::client::{Cluster, Coordinator};
use crate::commands::schema::inventory::Inventory;
use crate::commands::schema::rest::Rest;
use crate::commands::schema::source::Source;
use crate::failure::{Outcome, failed};
use crate::shared::requests::check_listing;

pub(super) const TOPIC: &str = "ottla.schema.registry.topic";
pub(super) const DEFAULT_LEVEL: &str = "ottla.schema.registry.compatibility.level";
const FORMAT: &str = "ottla.schema.registry.response.format";
const GROUPS: &str = "ottla.schema.registry.rival.groups";
const ORIGINS: &str = "ottla.schema.registry.cors.allowed.origins";
const READ_ONLY: &str = "ottla.schema.registry.read.only";
const LISTENER: &str = "ottla.schema.registry.listener";
/// The values for a broker that does not know these settings.
const DEFAULTS: [(&str, &str); 6] = [
    (TOPIC, "_schemas"),
    (DEFAULT_LEVEL, "BACKWARD"),
    (FORMAT, "current"),
    (GROUPS, ""),
    (ORIGINS, ""),
    (READ_ONLY, "false"),
];
/// A registry that allows this origin allows all.
const UNKNOWN_ORIGIN: &str = "https://origin.invalid";

/// The settings with which Ottla would take over, apart from the defaults.
pub(super) struct ServerSettings(BTreeMap<String, String>);

pub(super) fn parse_override(text: &str) -> Result<(String, String), String> {
    let (key, value) = ottla_config::parse_override(text).map_err(|error| error.to_string())?;
    let keys = DEFAULTS.map(|(key, _)| key);
    if !keys.contains(&key) {
        return Err(format!("the check uses only {}", keys.join(", ")));
    }
    Ok((key.to_owned(), value.to_owned()))
}

impl ServerSettings {
    pub(super) fn new(overrides: &[(String, String)]) -> Self {
        Self(overrides.iter().cloned().collect())
    }

    pub(super) fn get(&self, key: &str) -> &str {
        let default = DEFAULTS.iter().find(|(name, _)| *name == key).map_or("", |(_, value)| value);
        self.0.get(key).map_or(default, |value| value.trim())
    }

    fn list(&self, key: &str) -> Vec<&str> {
        self.get(key).split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
    }

    /// Adds the settings of the brokers that serve the registry, or of all if none does yet.
    pub(super) async fn read(&mut self, cluster: &mut Cluster) -> Outcome<Check> {
        let mut brokers = Vec::new();
        for id in cluster.metadata(Some(&[])).await?.brokers.iter().map(|broker| broker.node_id) {
            let entries = cluster.describe_config(&ConfigResource::broker(id), false).await?;
            brokers.push(Self(
                entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect(),
            ));
        }
        let serves = |broker: &Self| !broker.get(LISTENER).is_empty();
        let serving = brokers.iter().filter(|broker| serves(broker)).count();
        let mut check = Check::new(format!(
            "{serving} of {} broker(s) have {LISTENER}; {} setting(s) are overridden with --set",
            brokers.len(),
            self.0.len()
        ));
        brokers.retain(|broker| serving == 0 || serves(broker));
        for (key, _) in DEFAULTS {
            if self.0.contains_key(key) {
                continue;
            }
            let values: BTreeSet<_> =
                brokers.iter().filter_map(|broker| broker.0.get(key)).collect();
            if values.len() > 1 {
                check.differs(
                    format!("the brokers differ in {key}: {values:?}"),
                    &format!("set the same {key} on all brokers"),
                );
            }
            self.0.extend(values.first().map(|value| (key.to_owned(), (*value).clone())));
        }
        if !self.get(READ_ONLY).eq_ignore_ascii_case("false") {
            check.differs(
                "Ottla would reject all changes".to_owned(),
                &format!("set {READ_ONLY}=false"),
            );
        }
        Ok(check)
    }

    pub(super) async fn check_group(
        &self,
        cluster: &mut Cluster,
        old: &mut dyn Rest,
    ) -> Outcome<Check> {
        check_listing(cluster, Coordinator::Group).await?;
        let mut groups = cluster.list_groups().await?;
        groups.retain(|group| group.protocol_type == "sr" && group.group_state != "Empty");
        let groups: Vec<&str> = groups.iter().map(|group| &*group.group_id).collect();
        // Confluent's registry reports its group as its cluster id.
        let ids = old.send("GET", "v1/metadata/id", &Value::Null)?.body;
        let named = ids.pointer("/scope/clusters/schema-registry-cluster").and_then(Value::as_str);
        let named = named.filter(|name| groups.contains(name));
        if named.is_none() && !cluster.may_describe_cluster().await? {
            return Err(failed(
                "failed to list all groups: the user needs Describe on the cluster",
            ));
        }
        let mut watched = self.list(GROUPS);
        if watched.is_empty()
            && self.get(TOPIC) == "_schemas"
            && (named.is_some() || groups.len() == 1)
        {
            watched.push("schema-registry");
        }
        watched.retain(|group| groups.contains(group));
        let mut check = Check::new(format!(
            "Ottla rejects changes while group {} has a member",
            watched.join(" or ")
        ));
        let only_group = if groups.len() == 1 { groups.first().copied() } else { None };
        // The old registry's group is the one that it names, or else the only one.
        let own = named.or(only_group);
        if groups.is_empty() {
            check.summary = "no registry has an election group on this cluster".to_owned();
        } else if let Some(own) = own
            && watched != [own]
        {
            check.differs(
                format!(
                    "the old registry's election group is {own}, but Ottla would watch other groups"
                ),
                &format!("set {GROUPS}={own}"),
            );
        } else if watched.is_empty() {
            check.differs(
                format!("the old registry's election group is one of {}", groups.join(", ")),
                &format!("set {GROUPS} to that group"),
            );
        }
        Ok(check)
    }

    pub(super) fn check_format(&self, old: &mut dyn Rest, served: &Inventory) -> Outcome<Check> {
        let slot = served.versions.keys().find(|slot| !served.is_alias(&slot.subject));
        let slot = slot.ok_or_else(|| {
            failed("the old registry has no version that shows its response format")
        })?;
        let entry =
            old.send("GET", &format!("{}?deleted=true", slot.path()), &Value::Null)?.required()?;
        let (wanted, found) = match entry.get("guid") {
            Some(Value::String(_)) => {
                ("current", "Ottla would omit the field guid, which some clients need")
            }
            _ => (
                "legacy",
                "Ottla would add the fields guid, ts and deleted, which older Java clients reject",
            ),
        };
        let mut check = Check::new(format!("both registries use the {wanted} response format"));
        if self.get(FORMAT) != wanted {
            check.differs(found.to_owned(), &format!("set {FORMAT}={wanted}"));
        }
        Ok(check)
    }

    pub(super) fn check_cors(&self, old: &Source, origins: &[String]) -> Outcome<Check> {
        let mut wanted = BTreeSet::new();
        let unknown = origins.is_empty().then_some(UNKNOWN_ORIGIN);
        for origin in origins.iter().map(|origin| origin.trim_end_matches('/')).chain(unknown) {
            wanted.extend(old.allowed_origin(origin)?.map(|allowed| {
                match (allowed.as_str(), unknown) {
                    (UNKNOWN_ORIGIN, _) => "*".to_owned(),
                    ("*", None) => origin.to_owned(),
                    _ => allowed,
                }
            }));
        }
        let mut check = Check::new(match (wanted.is_empty(), unknown) {
            (true, Some(_)) => {
                "the old registry does not allow every origin; --origin checks a single one"
            }
            (true, None) => "the old registry allows none of these origins",
            (false, _) => "Ottla allows the origins that the old registry allows",
        });
        let allowed = self.list(ORIGINS);
        let missing: Vec<_> =
            wanted.iter().map(String::as_str).filter(|origin| !allowed.contains(origin)).collect();
        if !missing.is_empty() && !allowed.contains(&"*") {
            let found =
                format!("only the old registry allows web pages from {}", missing.join(", "));
            check.differs(
                found,
                &format!("set {ORIGINS}={}", [allowed, missing].concat().join(",")),
            );
        }
        Ok(check)
    }
}
