//! Selects and describes the topics of a backup.

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::{REMOTE_LOG_METADATA_TOPIC, RestoreState};
use ottla_metadata::names::{METADATA_TOPIC, is_internal_topic};
use ottla_metadata::{SuspendedRetention, mirror};
use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_protocol::{ErrorCode, Uuid};

use super::manifest::{RETENTION_KEYS, Topic};
use crate::client::admin::configs::{ConfigResource, ConfigType};
use crate::client::{Cluster, topic_names, topic_not_found};
use crate::failure::{Failure, Outcome, check};
use crate::shared::problems::warn;
use crate::shared::requests::probe;

/// A topic to back up.
pub(super) struct Source {
    pub(super) topic: Topic,
    id: Uuid,
    pub(super) is_compacted: bool,
}

/// Describes the named topics, or all of them. Returns the readable ones by name.
pub(super) async fn describe(
    cluster: &mut Cluster,
    named: Option<&[String]>,
    skipped: &mut Vec<String>,
) -> Outcome<BTreeMap<String, Source>> {
    let names = match named {
        Some(names) => names.iter().cloned().collect(),
        None => all_names(cluster, skipped).await?,
    };
    let names = Vec::from_iter(names);
    let unreadable = cluster.unreadable_topics(&names).await?;
    let mut sources = BTreeMap::new();
    for topic in cluster.metadata(Some(&names)).await?.topics {
        let name = topic.name.as_deref().unwrap_or_default().to_owned();
        match ErrorCode::from_code(topic.error_code) {
            // The topic was deleted after it was listed.
            Some(ErrorCode::UnknownTopicOrPartition) if named.is_none() => {}
            Some(ErrorCode::UnknownTopicOrPartition) => return Err(topic_not_found(&name)),
            Some(ErrorCode::TopicAuthorizationFailed) => skipped.push(denied(&name, "Describe")),
            _ => {
                if unreadable.contains(&name) {
                    skipped.push(denied(&name, "Read"));
                    continue;
                }
                check(format_args!("topic {name}"), topic.error_code, None)?;
                let source = describe_topic(cluster, &name, &topic, skipped).await?;
                sources.insert(name, source);
            }
        }
    }
    mark_registries(cluster, &mut sources).await;
    Ok(sources)
}

/// A restore also recognizes `_schemas` by its name, so a failed lookup does not prevent the backup.
async fn mark_registries(cluster: &mut Cluster, sources: &mut BTreeMap<String, Source>) {
    if !sources.values().any(|source| source.is_compacted && source.topic.partitions == 1) {
        return;
    }
    let names = probe(cluster, async |cluster| cluster.registry_topics().await).await;
    for name in names.ok().flatten().unwrap_or_default() {
        if let Some(source) = sources.get_mut(&name) {
            source.topic.is_registry = true;
        }
    }
}

fn denied(topic: &str, operation: &str) -> String {
    format!("topic {topic}: the user is denied {operation} (TOPIC_AUTHORIZATION_FAILED)")
}

/// Reports that ACLs may hide `items` from a user without Describe on the cluster. With a wildcard ACL, only an
/// explicit Deny hides one, so the backup goes on.
pub(super) fn report_hidden(items: &str, has_wildcard: bool, skipped: &mut Vec<String>) {
    if has_wildcard {
        warn(&[format!(
            "the backup omits any {items} that a Deny ACL hides from the user; allow Describe on \
             the cluster so that the backup can detect this"
        )]);
    } else {
        skipped.push(format!(
            "{items} may be missing: without Describe on the cluster, the user sees only the \
             {items} that ACLs allow"
        ));
    }
}

/// The names of all non-internal topics. Metadata omits those that the user may not describe, so this also
/// lists the brokers' logs.
async fn all_names(cluster: &mut Cluster, skipped: &mut Vec<String>) -> Outcome<BTreeSet<String>> {
    let mut names = BTreeSet::from_iter(topic_names(&cluster.all_topics().await?));
    if !cluster.may_describe_cluster().await? {
        report_hidden("topics", cluster.has_topic_and_group_wildcards().await, skipped);
    } else {
        // Only ACLs hide topics, so a broker that has just died must not fail the backup here.
        for broker in cluster.nodes.clone().into_keys() {
            let Ok(response) = cluster.describe_log_dirs(broker, None).await else { continue };
            let topics = response.results.iter().flat_map(|directory| &directory.topics);
            names.extend(topics.map(|topic| topic.name.to_string()));
        }
    }
    names.retain(|name| {
        !is_internal_topic(name) && name != METADATA_TOPIC && name != REMOTE_LOG_METADATA_TOPIC
    });
    Ok(names)
}

async fn describe_topic(
    cluster: &mut Cluster,
    name: &str,
    metadata: &MetadataResponseTopic,
    skipped: &mut Vec<String>,
) -> Outcome<Source> {
    let mut entries = match cluster.describe_config(&ConfigResource::topic(name), false).await {
        Err(failure) if failure.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
            skipped.push(format!("the settings of {}", denied(name, "DescribeConfigs")));
            Vec::new()
        }
        entries => entries?,
    };
    if let Some(retention) = entries.iter_mut().find(|it| it.name == SuspendedRetention::KEY)
        && retention.value.as_deref().and_then(SuspendedRetention::parse)
            == Some(SuspendedRetention::Inherited)
    {
        retention.value = Some(cluster.suspended_default_retention().await);
    }
    let policy = entries.iter().find(|entry| entry.name == "cleanup.policy");
    let is_compacted =
        policy.and_then(|entry| entry.value.as_deref()).is_some_and(|is| is.contains("compact"));
    let inherited = entries
        .iter()
        .filter(|entry| !entry.is_set(ConfigType::Topic) && RETENTION_KEYS.contains(&&*entry.name))
        .filter_map(|entry| Some((entry.name.clone(), entry.value.clone()?)))
        .collect();
    let set = entries
        .into_iter()
        .filter(|entry| entry.is_set(ConfigType::Topic) && entry.name != RestoreState::KEY)
        .filter(|entry| !mirror::KEYS.contains(&entry.name.as_str()));
    let replicas = metadata.partitions.iter().map(|part| part.replica_nodes.len()).max();
    let topic = Topic {
        topic: name.to_owned(),
        id: (metadata.topic_id != ottla_protocol::Uuid::ZERO)
            .then(|| metadata.topic_id.to_string()),
        partitions: i32::try_from(metadata.partitions.len()).unwrap_or(i32::MAX),
        replicas: replicas.and_then(|count| i16::try_from(count).ok()),
        settings: set.map(|entry| (entry.name, entry.value)).collect(),
        inherited,
        is_registry: false,
        records: BTreeMap::new(),
    };
    Ok(Source { topic, id: metadata.topic_id, is_compacted })
}

/// Fails if a topic was created again during the backup, which would then mix the records of two topics.
pub(super) async fn check_unchanged(
    cluster: &mut Cluster,
    sources: &BTreeMap<String, Source>,
) -> Outcome {
    let names: Vec<_> = sources.keys().cloned().collect();
    for topic in cluster.metadata(Some(&names)).await?.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        if topic.error_code == 0 && sources.get(name).is_some_and(|was| was.id != topic.topic_id) {
            return Err(Failure::Failed(format!(
                "topic {name} was deleted and created again during the backup; try again"
            )));
        }
    }
    Ok(())
}
