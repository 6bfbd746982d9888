//! Inherits and merges the metadata and the rule sets of data contracts.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;

use crate::error::{Result, error, fail};
use crate::model::{Contract, Object};

/// The property that makes the id of a schema unique to one version.
pub(super) const VERSION_PROPERTY: &str = "confluent:version";
const RULE_LISTS: [&str; 3] = ["migrationRules", "domainRules", "encodingRules"];

impl Contract {
    /// Reads the `default` or `override` fields of a config.
    pub(super) fn of_config(config: &Object, prefix: &str) -> Result<Self> {
        let field = |name: &str| config.get(&format!("{prefix}{name}")).unwrap_or(&Value::Null);
        Ok(Self {
            metadata: Option::deserialize(field("Metadata"))
                .map_err(|cause| error!(InvalidConfig, "invalid {prefix}Metadata: {cause}"))?,
            rule_set: Option::deserialize(field("RuleSet"))
                .map_err(|cause| error!(InvalidRuleSet, "invalid {prefix}RuleSet: {cause}"))?,
        })
    }

    /// The contract of a new version: a request's own parts or else the previous ones, between the config's.
    pub(super) fn completed(&self, previous: Option<&Self>, config: &Object) -> Result<Self> {
        let own = Self {
            metadata: self.metadata.clone().or_else(|| previous?.metadata.clone()),
            rule_set: self.rule_set.clone().or_else(|| previous?.rule_set.clone()),
        };
        Ok(Self::of_config(config, "default")?
            .merged(own)
            .merged(Self::of_config(config, "override")?))
    }

    fn merged(mut self, later: Self) -> Self {
        if let Some(later) = later.metadata {
            let metadata = self.metadata.get_or_insert_default();
            metadata.tags.extend(later.tags);
            metadata.properties.extend(later.properties);
            metadata.sensitive.extend(later.sensitive);
        }
        let Some(later) = later.rule_set else { return self };
        let rule_set = self.rule_set.get_or_insert_default();
        for (list, later) in later.into_iter().filter(|(_, later)| !later.is_null()) {
            match (rule_set.get_mut(&list), later) {
                (Some(Value::Array(rules)), Value::Array(later)) => {
                    let replaced: BTreeSet<_> = later.iter().map(name).collect();
                    rules.retain(|rule| !replaced.contains(&name(rule)));
                    rules.extend(later);
                }
                (_, later) => _ = rule_set.insert(list, later),
            }
        }
        self
    }

    /// The contract without [`VERSION_PROPERTY`] and empty parts.
    pub(super) fn comparable(&self) -> Self {
        let mut contract = self.clone();
        contract.metadata.take_if(|metadata| {
            metadata.properties.remove(VERSION_PROPERTY);
            *metadata == Box::default()
        });
        contract.rule_set.take_if(|rule_set| {
            rule_set.retain(|_, value| {
                !value.is_null() && value.as_array().is_none_or(|rules| !rules.is_empty())
            });
            rule_set.is_empty()
        });
        contract
    }

    pub(super) fn rules(&self) -> impl Iterator<Item = &Value> {
        RULE_LISTS
            .into_iter()
            .filter_map(|list| self.rule_set.as_ref()?.get(list)?.as_array())
            .flatten()
    }

    /// Rejects what the clients and Confluent's registry could not deserialize.
    pub(super) fn check_rules(&self) -> Result<()> {
        for (list, rules) in self
            .rule_set
            .iter()
            .flat_map(|rule_set| rule_set.iter())
            .filter(|(_, rules)| !rules.is_null())
        {
            if list == "enableAt"
                && is_one_of(rules, &["ALL", "CLIENT", "GATEWAY", "SERVER", "NONE"])
            {
                continue;
            }
            let known_rules =
                if RULE_LISTS.contains(&list.as_str()) { rules.as_array() } else { None };
            let Some(rules) = known_rules else {
                fail!(
                    InvalidRuleSet,
                    "a rule set has the arrays {}, but not this {list:.100}",
                    RULE_LISTS.join(", ")
                )
            };
            let modes = if list == "migrationRules" {
                ["UPGRADE", "DOWNGRADE", "UPDOWN"]
            } else {
                ["WRITE", "READ", "WRITEREAD"]
            };
            let mut names = BTreeSet::new();
            for rule in rules {
                let Some(name) = name(rule).filter(|name| !name.is_empty() && names.insert(*name))
                else {
                    fail!(InvalidRuleSet, "each of the {list} needs a name of its own")
                };
                let mut fields = rule.as_object().into_iter().flatten();
                if let Some((field, _)) =
                    fields.find(|(field, value)| !is_valid_field(field, value, &modes))
                {
                    fail!(
                        InvalidRuleSet,
                        "the rule {name:.200} has an invalid {field:.100} for {list}"
                    );
                }
            }
        }
        Ok(())
    }
}

fn is_valid_field(field: &str, value: &Value, modes: &[&str]) -> bool {
    value.is_null()
        || match field {
            "kind" => is_one_of(value, &["CONDITION", "TRANSFORM"]),
            "mode" => is_one_of(value, modes),
            "doc" | "type" | "expr" | "onSuccess" | "onFailure" => value.is_string(),
            "tags" => value.as_array().is_some_and(|tags| tags.iter().all(Value::is_string)),
            "params" => {
                value.as_object().is_some_and(|params| params.values().all(Value::is_string))
            }
            "disabled" => value.is_boolean(),
            _ => !value.is_object() && !value.is_array(),
        }
}

fn is_one_of(value: &Value, allowed: &[&str]) -> bool {
    allowed.iter().any(|text| value == text)
}

fn name(rule: &Value) -> Option<&str> {
    rule.get("name")?.as_str()
}
