//! Checks whether the brokers can write a share group's dead letters to a topic.

use ottla_security::Operation;

use super::configs::{ConfigResource, ConfigType, DescribeConfigsOptions};
use crate::Cluster;
use crate::advice::{OTTLA, operands};
use crate::failure::{Outcome, failed};

/// The group setting that names the topic.
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

const ENABLE: &str = "errors.deadletterqueue.group.enable";
const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";
const POLICY: &str = "cleanup.policy";

/// The first `share.version` with dead-letter topics.
const DEAD_LETTERS_VERSION: i16 = 2;

/// The internal topic that has pointers to the exhausted tasks of groups without a usable dead-letter topic.
pub const FALLBACK_TOPIC: &str = "__share_group_dead_letters";
const FALLBACK: &str = "ottla.share.dead.letters.fallback.enable";

/// Where a share group's dead letters go.
#[derive(Debug, Clone)]
pub struct DeadLetterSettings {
    /// The group's own topic; empty if it has none.
    pub topic: String,
    /// [`FALLBACK_TOPIC`], unless the group or the cluster does without it.
    pub fallback: Option<&'static str>,
}

/// The broker settings that govern dead-letter topics.
struct Rules {
    prefix: String,
    creates_topics: bool,
    /// Whether these are the defaults, because the user may not read the brokers' settings.
    is_assumed: bool,
}

impl Rules {
    fn caveat(&self, key: &str) -> String {
        if self.is_assumed {
            return format!(" (unless the brokers set {key}, which you may not read)");
        }
        String::new()
    }
}

impl Cluster {
    /// Returns why the brokers reject `name`, whatever topic has it. A prefix that the user may not read is no reason.
    pub async fn dead_letter_name_problem(&mut self, name: &str) -> Outcome<Option<String>> {
        let Rules { prefix, is_assumed, .. } = self.dead_letter_rules().await?;
        if !is_assumed && !name.starts_with(&prefix) {
            return Ok(Some(format!("its name must start with {prefix}, the brokers' {PREFIX}")));
        }
        Ok(super::validate::topic(name).err())
    }

    /// Returns why failed records would not reach the topic `name`. Fails if the user may not find that out.
    pub async fn dead_letter_topic_problem(&mut self, name: &str) -> Outcome<Option<String>> {
        let version = self.finalized_features().await?.get("share.version").copied().unwrap_or(0);
        if version < DEAD_LETTERS_VERSION {
            return Ok(Some(format!(
                "the cluster has share.version={version}, and dead letters need {DEAD_LETTERS_VERSION}"
            )));
        }
        let rules = self.dead_letter_rules().await?;
        if !name.starts_with(&rules.prefix) {
            let caveat = rules.caveat(PREFIX);
            return Ok(Some(format!("its name must start with {}{caveat}", rules.prefix)));
        }
        let word = operands(&[name]);
        match self.topic_without_waiting(name).await {
            Ok(_) => {}
            Err(failure) if !failure.is_not_found() => return Err(failure),
            Err(_) if rules.creates_topics => return Ok(None),
            Err(_) => {
                return Ok(Some(format!(
                    "it does not exist; run `{OTTLA} topic create -c {ENABLE}=true {word}`{}",
                    rules.caveat(AUTO_CREATE)
                )));
            }
        }
        let names = [name.to_owned()];
        if !self.denied_topics(&names, Operation::DescribeConfigs).await?.is_empty() {
            return Err(failed(format_args!("the user lacks DescribeConfigs on topic {name}")));
        }
        let mut values = self.topic_config_values(&names, &[ENABLE, POLICY]).await?;
        let values = values.remove(name).unwrap_or_default();
        if values.get(ENABLE).is_some_and(|value| !value.trim().eq_ignore_ascii_case("true")) {
            return Ok(Some(format!(
                "it does not accept dead letters; run `{OTTLA} config set topic {word} {ENABLE}=true`"
            )));
        }
        if values.get(POLICY).is_some_and(|policy| policy.contains("compact")) {
            return Ok(Some(format!(
                "it is compacted, so it rejects dead letters without a key and keeps one per key; run `{OTTLA} config \
                 set topic {word} {POLICY}=delete`"
            )));
        }
        Ok(None)
    }

    /// Returns where a group's dead letters go; `None` if the user may not read that.
    pub async fn dead_letter_topic_of(
        &mut self,
        group: &str,
    ) -> Outcome<Option<DeadLetterSettings>> {
        if self.is_denied_on_group(group, Operation::DescribeConfigs).await? {
            return Ok(None);
        }
        let resource = ConfigResource { kind: ConfigType::Group, name: group.into() };
        let entries = self.describe_config(&resource, false).await?;
        let topic = entries.into_iter().find(|entry| entry.name == DEAD_LETTER_TOPIC);
        Ok(Some(DeadLetterSettings {
            topic: topic.and_then(|entry| entry.value).unwrap_or_default(),
            fallback: self.has_fallback(resource).await?.then_some(FALLBACK_TOPIC),
        }))
    }

    /// A broker describes the default of [`FALLBACK`] only on request, and only if it has that setting.
    async fn has_fallback(&mut self, group: ConfigResource) -> Outcome<bool> {
        let options = DescribeConfigsOptions {
            keys: Some(&[FALLBACK]),
            include_synonyms: false,
            include_documentation: false,
        };
        let results = self.describe_configs(&[group], options).await?;
        let mut entries = results.iter().flat_map(|result| &result.configs);
        let value = entries.find(|entry| entry.name == FALLBACK).and_then(|it| it.value.as_ref());
        if !value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true")) {
            return Ok(false);
        }
        Ok(self.finalized_features().await?.get("share.version") >= Some(&DEAD_LETTERS_VERSION))
    }

    async fn dead_letter_rules(&mut self) -> Outcome<Rules> {
        let mut rules =
            Rules { prefix: "dlq.".to_owned(), creates_topics: false, is_assumed: true };
        if self.is_denied_on_cluster(Operation::DescribeConfigs).await? {
            return Ok(rules);
        }
        self.metadata(Some(&[])).await?;
        let Some(&broker) = self.nodes.keys().next() else { return Ok(rules) };
        rules.is_assumed = false;
        for entry in self.describe_config(&ConfigResource::broker(broker), false).await? {
            match (entry.name.as_str(), entry.value) {
                (PREFIX, Some(prefix)) => rules.prefix = prefix,
                (AUTO_CREATE, Some(value)) => {
                    rules.creates_topics = value.trim().eq_ignore_ascii_case("true");
                }
                _ => {}
            }
        }
        Ok(rules)
    }
}
