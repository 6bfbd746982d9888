//! Keeps a higher `min.insync.replicas` from stopping the writes to partitions that accept them now.

use std::collections::BTreeMap;

use crate::admin::configs::{AlterConfigOp, ConfigResource, ConfigType, DescribeConfigsOptions};
use crate::failure::Outcome;
use crate::text::list;
use crate::{Cluster, TopicPartition};

const MIN_ISR: &str = "min.insync.replicas";
/// The config sources of a value that is set on a topic, on one broker, and for all brokers.
const DYNAMIC_TOPIC_CONFIG: i8 = 1;
const DYNAMIC_BROKER_CONFIG: i8 = 2;
const DYNAMIC_DEFAULT_BROKER_CONFIG: i8 = 3;

/// The value of `min.insync.replicas` after a configuration change.
#[derive(Clone, Copy)]
enum NewValue {
    Set(usize),
    /// The setting is deleted, so each topic inherits a value.
    Inherited,
}

/// Says which partitions `changes` to a topic or to brokers would put below their min ISR. Brokers cap the setting
/// at the replication factor, so only partitions with a replica out of sync can be affected.
pub async fn stopped_writes(
    cluster: &mut Cluster,
    resource: &ConfigResource,
    changes: &[AlterConfigOp],
) -> Outcome<Option<String>> {
    let wanted = changes.iter().find_map(|change| match change {
        AlterConfigOp::Set(key, value) if key == MIN_ISR => {
            value.trim().parse::<usize>().ok().map(NewValue::Set)
        }
        AlterConfigOp::Delete(key) if key == MIN_ISR => Some(NewValue::Inherited),
        _ => None,
    });
    let Some(wanted) = wanted else { return Ok(None) };
    let topics = match resource.kind {
        ConfigType::Topic => {
            cluster.metadata(Some(std::slice::from_ref(&resource.name))).await?.topics
        }
        ConfigType::Broker => cluster.all_topics().await?,
        _ => return Ok(None),
    };
    // By topic, the index and ISR size of each partition that the new value may stop.
    let mut short: BTreeMap<&str, Vec<(i32, usize)>> = BTreeMap::new();
    for topic in &topics {
        for part in &topic.partitions {
            let required = match wanted {
                NewValue::Set(value) => value.min(part.replica_nodes.len()),
                // The inherited value is not known yet, so assume the highest that can apply.
                NewValue::Inherited => part.replica_nodes.len(),
            };
            if part.leader_id >= 0 && part.isr_nodes.len() < required {
                let parts = short.entry(topic.name.as_deref().unwrap_or_default()).or_default();
                parts.push((part.partition_index, part.isr_nodes.len()));
            }
        }
    }
    let resources: Vec<_> = short.keys().map(|name| ConfigResource::topic(name)).collect();
    let options = DescribeConfigsOptions {
        keys: Some(&[MIN_ISR]),
        include_synonyms: true,
        ..Default::default()
    };
    let mut stopped = Vec::new();
    for result in cluster.describe_configs(&resources, options).await? {
        let config = result.configs.first();
        let has_topic_override =
            config.is_some_and(|config| config.config_source == DYNAMIC_TOPIC_CONFIG);
        if has_topic_override && resource.kind == ConfigType::Broker {
            continue;
        }
        let current: usize =
            config.and_then(|config| config.value.as_ref()?.parse().ok()).unwrap_or(1);
        let mut synonyms = config.into_iter().flat_map(|config| &config.synonyms);
        let inherited = synonyms.find(|synonym| synonym.source != source_of(resource));
        let inherited = inherited.and_then(|synonym| synonym.value.as_ref()?.parse::<usize>().ok());
        let next = match wanted {
            NewValue::Set(value) => value,
            NewValue::Inherited => inherited.unwrap_or(1),
        };
        let parts = short.get(&*result.resource_name).into_iter().flatten();
        let writable = parts.filter(|(_, in_sync)| (current..next).contains(in_sync));
        stopped
            .extend(writable.map(|(index, _)| TopicPartition::new(&*result.resource_name, *index)));
    }
    if stopped.is_empty() {
        return Ok(None);
    }
    Ok(Some(format!(
        "the new {MIN_ISR} would stop writes with acks=all to {}, which have fewer replicas in sync",
        list(&stopped)
    )))
}

/// The config source of the values that are set on a topic or broker resource.
fn source_of(resource: &ConfigResource) -> i8 {
    if resource.kind == ConfigType::Topic {
        DYNAMIC_TOPIC_CONFIG
    } else if resource.name.is_empty() {
        DYNAMIC_DEFAULT_BROKER_CONFIG
    } else {
        DYNAMIC_BROKER_CONFIG
    }
}
