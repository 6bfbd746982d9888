//! Finds what an administrative change would lose. The CLI, the console and provisioning present these losses, and
//! decide by their [kind](LossKind) whether the change needs consent.
//!
//! What the user may not read, or a dead broker does not tell, counts as a possible loss. Consent covers that too, so
//! no plan blocks a repair.

mod access;
mod expiry;
mod min_isr;
mod offsets;
mod retention;

use std::time::Duration;

use futures_util::future::join_all;
use ottla_config::Settings;
use ottla_metadata::SuspendedRetention;
use ottla_metadata::names::DEAD_LETTERS_TOPIC;
use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_security::{Acl, Operation};

pub use self::min_isr::stopped_writes;
pub use self::offsets::ResetPlan;
use super::configs::{AlterConfigOp, ConfigEntry, ConfigResource};
use super::hidden_topics;
use crate::Cluster;
use crate::failure::Outcome;

/// The longest wait for one fact of a plan.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// An administrative change.
#[derive(Debug, Clone, Copy)]
pub enum Change<'a> {
    /// Changes the settings of a resource.
    Configure(&'a ConfigResource, &'a [AlterConfigOp]),
    /// Adds partitions to a topic, whose settings the same command may change.
    AddPartitions(&'a str, &'a [AlterConfigOp]),
    /// Deletes topics.
    DeleteTopics(&'a [String]),
    /// Creates ACLs.
    AddAcls(&'a [Acl]),
    /// Deletes ACLs.
    RemoveAcls(&'a [Acl]),
    /// Deletes a user's credentials.
    RemoveUser {
        /// The user to remove.
        user: &'a str,
        /// The user who makes the change, if that is known.
        caller: Option<&'a str>,
    },
}

/// Something that a change would lose.
#[derive(Debug, Clone)]
pub struct Loss {
    /// A sentence for the user.
    pub message: String,
    /// Whether the user has named the loss.
    pub kind: LossKind,
    /// What the change replaces, as `KEY=VALUE`. A consent that names it lapses with the change.
    pub replaced: Option<String>,
}

/// How far a change itself says what it loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LossKind {
    /// The change does not name the loss, so it always needs consent.
    Unnamed,
    /// An explicit value deletes records now, or may do so.
    Due,
    /// An explicit value only deletes records sooner than before.
    Later,
    /// The effect is the usual purpose of the change, and is only reported.
    Intended,
}

impl Loss {
    /// A loss that always needs consent.
    pub const fn unnamed(message: String) -> Self {
        Self { message, kind: LossKind::Unnamed, replaced: None }
    }
}

impl Cluster {
    /// Returns the losses of a change.
    pub async fn losses(&self, change: Change<'_>) -> Vec<Loss> {
        match change {
            Change::Configure(resource, ops) => retention::losses(self, resource, ops).await,
            Change::AddPartitions(topic, ops) => {
                let Some(message) = self.loss_by_growth(topic, ops).await else {
                    return Vec::new();
                };
                let found = look_up(self.fork().topic_without_waiting(topic)).await;
                let replaced = found.map(|it| format!("partitions={}", it.partitions.len()));
                vec![Loss { replaced, ..Loss::unnamed(message) }]
            }
            Change::AddAcls(acls) => access::losses(self, acls, true).await,
            Change::RemoveAcls(acls) => access::losses(self, acls, false).await,
            Change::RemoveUser { user, caller } => {
                let message = format!("you are logged in as {user}, and would lock yourself out");
                Vec::from_iter((caller == Some(user)).then(|| Loss::unnamed(message)))
            }
            Change::DeleteTopics(topics) => {
                let registries = self.known_registry_topics().await;
                let mut losses = Vec::new();
                for topic in topics {
                    if let Some(state) = state_in(topic, &registries)
                        && self.may_have_records(topic).await
                    {
                        losses.push(Loss::unnamed(format!("deleting {topic} deletes {state}")));
                    }
                }
                losses
            }
        }
    }

    async fn loss_by_growth(&self, topic: &str, ops: &[AlterConfigOp]) -> Option<String> {
        if let Some(state) = state_in(topic, &self.known_registry_topics().await) {
            return Some(format!("new partitions in {topic} can hide {state}"));
        }
        if !self.may_have_records(topic).await {
            return None;
        }
        let harm = "new partitions move its keys, so later values and tombstones would miss the old records";
        match self.is_compacted(topic).await {
            Some(true) => Some(format!("topic {topic} is compacted, and {harm}")),
            Some(false) if retention::may_begin_compaction(self, ops).await => {
                Some(format!("topic {topic} would be compacted, and {harm}"))
            }
            Some(false) => None,
            None => Some(format!(
                "failed to read the cleanup.policy of topic {topic}; if it is compacted, {harm}"
            )),
        }
    }

    /// The values that topics inherit for these keys; none if the user may not read them, or no broker responds.
    pub async fn topic_defaults(&self, keys: &[&str]) -> Settings {
        let broker = self.readable_broker_settings().await.into_iter().next().unwrap_or_default();
        let default = |key: &&str| {
            Some(((*key).to_owned(), retention::inherited(&broker, key, retention::TOPIC_SOURCE)?))
        };
        keys.iter().filter_map(default).collect()
    }

    /// The `retention.ms` that suspends this cluster's default, for a copy in another cluster. It keeps all records if the
    /// default is unknown.
    pub async fn suspended_default_retention(&self) -> String {
        let mut own = self.topic_defaults(&[SuspendedRetention::KEY]).await;
        own.entry(SuspendedRetention::KEY.to_owned()).or_insert_with(|| "-1".to_owned());
        let suspended = SuspendedRetention::of_overrides(&own).map(|it| it.settings(&own));
        suspended.unwrap_or(own).remove(SuspendedRetention::KEY).unwrap_or_default()
    }

    /// Whether a topic is compacted; `None` if the user may not read its settings, or no broker responds.
    pub async fn is_compacted(&self, topic: &str) -> Option<bool> {
        Some(value_of(&self.topic_settings(topic).await?, "cleanup.policy")?.contains("compact"))
    }

    /// An unknown name is no loss, because otherwise a user with few permissions would need consent for every topic.
    async fn known_registry_topics(&self) -> Vec<String> {
        let mut cluster = self.fork();
        look_up(cluster.registry_topics()).await.unwrap_or_else(|| vec!["_schemas".to_owned()])
    }

    /// False only if the topic is missing, or all its leaders report an empty log.
    pub async fn may_have_records(&self, topic: &str) -> bool {
        match self.fork().topic_without_waiting(topic).await {
            Ok(metadata) => self.may_any_have_records(&[metadata]).await,
            Err(failure) => !failure.is_not_found(),
        }
    }

    async fn may_any_have_records(&self, topics: &[MetadataResponseTopic]) -> bool {
        let extents = self.probe_extents(topics, false, LOOKUP_TIMEOUT).await;
        let empty = extents.values().filter(|extent| extent.records() == Some(0));
        empty.count() < topics.iter().map(|topic| topic.partitions.len()).sum()
    }

    /// Checks the permission first, because a denied request raises a health issue.
    async fn topic_settings(&self, topic: &str) -> Option<Vec<ConfigEntry>> {
        let (mut cluster, names) = (self.fork(), [topic.to_owned()]);
        if !look_up(cluster.denied_topics(&names, Operation::DescribeConfigs)).await?.is_empty() {
            return None;
        }
        look_up(cluster.describe_config(&ConfigResource::topic(topic), false)).await
    }

    /// The settings of all brokers that respond. Checks the permission first, like [`Self::topic_settings`].
    async fn readable_broker_settings(&self) -> Vec<Vec<ConfigEntry>> {
        let is_denied = look_up(self.fork().is_denied_on_cluster(Operation::DescribeConfigs)).await;
        if is_denied != Some(false) {
            return Vec::new();
        }
        self.broker_settings(self.nodes.keys().copied()).await
    }

    /// Returns the settings of each of these brokers that responds.
    async fn broker_settings(&self, ids: impl IntoIterator<Item = i32>) -> Vec<Vec<ConfigEntry>> {
        let settings = ids.into_iter().map(|id| async move {
            look_up(self.fork().describe_config(&ConfigResource::broker(id), false)).await
        });
        join_all(Vec::from_iter(settings)).await.into_iter().flatten().collect()
    }

    /// Whether ACLs may hide other topics than the `visible` ones from the user.
    async fn may_hide_topics(&self, visible: &[String]) -> bool {
        let mut cluster = self.fork();
        let lacks_describe = look_up(cluster.is_denied_on_cluster(Operation::Describe)).await;
        lacks_describe != Some(false)
            || look_up(hidden_topics::find(visible, &mut cluster)).await != Some(None)
    }
}

async fn look_up<T>(fact: impl Future<Output = Outcome<T>>) -> Option<T> {
    tokio::time::timeout(LOOKUP_TIMEOUT, fact).await.ok()?.ok()
}

fn value_of<'a>(settings: &'a [ConfigEntry], key: &str) -> Option<&'a str> {
    settings.iter().find(|entry| entry.name == key)?.value.as_deref()
}

/// The state of the cluster that a topic stores.
fn state_in(topic: &str, registries: &[String]) -> Option<&'static str> {
    if registries.iter().any(|registry| registry == topic) {
        return Some("all schemas, which consumers need to decode existing records");
    }
    match topic {
        "__consumer_offsets" => Some("all groups and their committed offsets"),
        "__share_group_state" => Some("the progress of all share groups"),
        DEAD_LETTERS_TOPIC => Some("the pointers to the tasks that share groups gave up"),
        "__transaction_state" => Some("the state of all transactions"),
        _ => None,
    }
}
