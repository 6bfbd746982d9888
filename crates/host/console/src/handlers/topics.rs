//! `GET topics`: the list of topics, from the metadata image and the brokers' reports.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ottla_config::{REMOTE_LOG_METADATA_TOPIC, enables_tiering};
use ottla_metadata::names::is_internal_topic;
use ottla_metadata::{ConfigResource, Image};
use ottla_protocol::mirror::{SOURCE_KEY, STATE_KEY};
use ottla_security::{Operation, Resource};

use super::health::{Degraded, degradation};
use super::{Context, Handled, record_count};
use crate::api::{Mirror, Page, Topic, TopicRow};
use crate::cluster::rate;
use crate::error::ApiError;
use crate::reports::topics::TopicStats;

/// Whether the brokers own a topic. Kafka does not mark `__remote_log_metadata` as internal.
pub(super) fn is_internal(topic: &str) -> bool {
    is_internal_topic(topic) || topic == REMOTE_LOG_METADATA_TOPIC
}

/// Whether a topic may have records in remote storage.
pub(super) fn is_tiered(image: &Image, topic: &str) -> bool {
    image.config(&ConfigResource::topic(topic)).is_some_and(enables_tiering)
}

fn may_describe_configs(ctx: Context<'_>, topic: &str) -> bool {
    ctx.may(Operation::DescribeConfigs, Resource::Topic(topic))
}

/// Describes a mirror topic; `None` for any other, or if the caller may not see its configuration.
pub(super) fn mirror(ctx: Context<'_>, image: &Image, topic: &str) -> Option<Mirror> {
    let resource = ConfigResource::topic(topic);
    let state = image.config_value(&resource, STATE_KEY)?;
    if !may_describe_configs(ctx, topic) {
        return None;
    }
    let source = image.config_value(&resource, SOURCE_KEY).unwrap_or_default();
    let cluster_id = source.rsplit_once('/').map_or(source, |(cluster_id, _)| cluster_id);
    Some(Mirror { state: state.to_owned(), source_cluster_id: cluster_id.to_owned() })
}

/// The number of a topic's partitions that are being reassigned.
pub(super) fn reassigning(image: &Image, topic: &str) -> usize {
    let Some(topic) = image.topic(topic) else { return 0 };
    topic
        .partitions()
        .filter(|(_, part)| !part.adding.is_empty() || !part.removing.is_empty())
        .count()
}

/// The topics that the caller may describe, sorted by name.
pub(super) async fn visible(ctx: Context<'_>) -> Vec<Topic> {
    let cluster = &ctx.console.cluster;
    let samples = cluster.topics().await;
    let groups = cluster.groups().await;
    let mut group_counts: BTreeMap<&str, usize> = BTreeMap::new();
    for topic in groups.latest.values().flatten().flatten().flat_map(|group| group.topics.keys()) {
        *group_counts.entry(topic).or_default() += 1;
    }
    let image = cluster.broker.image();
    let row = |topic: &ottla_metadata::TopicImage| {
        let mut row = Topic {
            name: topic.name.to_string(),
            internal: is_internal(&topic.name),
            partitions: topic.partition_count(),
            groups: group_counts.get(&*topic.name).copied().unwrap_or(0),
            ..Topic::default()
        };
        for (_, partition) in topic.partitions() {
            row.replicas =
                row.replicas.max(partition.replicas.len().saturating_sub(partition.adding.len()));
            match degradation(&image, partition) {
                Some(Degraded::Offline(_)) => row.offline += 1,
                Some(Degraded::UnderReplicated(_)) => row.under_replicated += 1,
                None => {}
            }
        }
        for (node, topics) in &*samples.latest {
            let Some(now) = topics.as_ref().ok().and_then(|topics| topics.get(&*topic.name)) else {
                continue;
            };
            row.bytes += now.bytes;
            let Some((before, seconds)) = &samples.before else { continue };
            let before = before.get(node).and_then(|topics| topics.as_ref().ok());
            // If the earlier report lacks the topic, take its earlier counters as zero.
            let before = before.map(|topics| topics.get(&*topic.name).copied().unwrap_or_default());
            let add = |sum: &mut Option<f64>, counter: fn(&TopicStats) -> u64| {
                let rate = rate(counter(now), before.as_ref().map(counter), *seconds);
                *sum = sum.map_or(rate, |sum| Some(sum + rate.unwrap_or(0.0)));
            };
            add(&mut row.traffic.records_in, |stats| stats.records_in);
            add(&mut row.traffic.bytes_in, |stats| stats.bytes_in);
            add(&mut row.traffic.bytes_out, |stats| stats.bytes_out);
        }
        row
    };
    image.topics().filter(|topic| ctx.may_describe_topic(&topic.name)).map(row).collect()
}

pub(super) async fn list(ctx: Context<'_>) -> Handled<Page<TopicRow>> {
    let mut rows = visible(ctx).await;
    let with_internal = ctx.request.flag("internal")? == Some(true);
    rows.retain(|row| (with_internal || !row.internal) && ctx.matches_search(&[&row.name]));
    let broker = &ctx.console.cluster.broker;
    let (image, config) = (broker.image(), broker.config());
    let reports = ctx.console.cluster.topics().await.latest;
    let count = |row: &Topic| {
        image.topic(&row.name).map(|topic| record_count::of(topic, &reports)).unwrap_or_default()
    };
    let by = |rate: fn(&Topic) -> Option<f64>| {
        move |a: &Topic, b: &Topic| rate(b).unwrap_or(0.0).total_cmp(&rate(a).unwrap_or(0.0))
    };
    match ctx.request.param("sort").unwrap_or("name") {
        "name" => {}
        "partitions" => rows.sort_by_key(|row| Reverse(row.partitions)),
        "records" => rows.sort_by_cached_key(|row| Reverse(count(row).records)),
        "bytes" => rows.sort_by_key(|row| Reverse(row.bytes)),
        "records_in" => rows.sort_by(by(|row| row.traffic.records_in)),
        "bytes_in" => rows.sort_by(by(|row| row.traffic.bytes_in)),
        "bytes_out" => rows.sort_by(by(|row| row.traffic.bytes_out)),
        "readers" => rows.sort_by_key(|row| Reverse(row.groups)),
        "lacking" => rows.sort_by_key(|row| Reverse(row.offline * 1000 + row.under_replicated)),
        other => return Err(ApiError::bad_request(format!("unknown sort column {other}"))),
    }
    ctx.page(rows, |topic| {
        let settings = may_describe_configs(ctx, &topic.name)
            .then(|| ottla_broker::log::topic_config::resolve(&image, &config, &topic.name));
        TopicRow {
            count: count(&topic),
            reassigning: reassigning(&image, &topic.name),
            mirror: mirror(ctx, &image, &topic.name),
            topic,
            retention_ms: settings.as_ref().map(|settings| settings.retention_ms),
            retention_bytes: settings.as_ref().map(|settings| settings.retention_bytes),
            compacts: settings.as_ref().map(|settings| settings.cleanup_policy.compact),
            deletes: settings.as_ref().map(|settings| settings.cleanup_policy.delete),
        }
    })
}
