//! Keeps a higher `min.insync.replicas` from stopping the writes to partitions that accept them now.

use std::collections::BTreeMap;

use super::cluster::messages::list;
use crate::client::admin::configs::{
    AlterConfigOp, ConfigResource, ConfigType, DescribeConfigsOptions,
};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome};

const MIN_ISR: &str = "min.insync.replicas";
/// The config source of a value that is set on the topic.
const DYNAMIC_TOPIC_CONFIG: i8 = 1;

/// Fails if `changes` to a topic or to brokers would put a partition below its min ISR. Brokers cap the setting
/// at the replication factor, so only partitions with a replica out of sync can be affected.
pub(super) async fn check(
    cluster: &mut Cluster,
    resource: &ConfigResource,
    changes: &[AlterConfigOp],
) -> Outcome {
    let wanted = changes.iter().find_map(|change| match change {
        AlterConfigOp::Set(key, value) if key == MIN_ISR => value.trim().parse::<usize>().ok(),
        _ => None,
    });
    let Some(wanted) = wanted else { return Ok(()) };
    let topics = match resource.kind {
        ConfigType::Topic => {
            cluster.metadata(Some(std::slice::from_ref(&resource.name))).await?.topics
        }
        ConfigType::Broker => cluster.all_topics().await?,
        _ => return Ok(()),
    };
    // By topic, the index and ISR size of each partition that the new value would stop.
    let mut short: BTreeMap<&str, Vec<(i32, usize)>> = BTreeMap::new();
    for topic in &topics {
        for part in &topic.partitions {
            if part.leader_id >= 0 && part.isr_nodes.len() < wanted.min(part.replica_nodes.len()) {
                let parts = short.entry(topic.name.as_deref().unwrap_or_default()).or_default();
                parts.push((part.partition_index, part.isr_nodes.len()));
            }
        }
    }
    let resources: Vec<_> = short.keys().map(|name| ConfigResource::topic(name)).collect();
    let options = DescribeConfigsOptions { keys: Some(&[MIN_ISR]), ..Default::default() };
    let mut stopped = Vec::new();
    for result in cluster.describe_configs(&resources, options).await? {
        let config = result.configs.first();
        let is_own = config.is_some_and(|config| config.config_source == DYNAMIC_TOPIC_CONFIG);
        if is_own && resource.kind == ConfigType::Broker {
            continue;
        }
        let current = config.and_then(|config| config.value.as_ref()?.parse().ok()).unwrap_or(1);
        let parts = short.get(&*result.resource_name).into_iter().flatten();
        let writable = parts.filter(|(_, in_sync)| *in_sync >= current);
        stopped
            .extend(writable.map(|(index, _)| TopicPartition::new(&*result.resource_name, *index)));
    }
    if stopped.is_empty() {
        return Ok(());
    }
    Err(Failure::Failed(format!(
        "{MIN_ISR}={wanted} would stop writes with acks=all to {}, which have fewer replicas in \
         sync; wait for the replicas, or add --allow-below-min-isr",
        list(&stopped)
    )))
}
