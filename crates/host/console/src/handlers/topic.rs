//! `GET topics/{topic}`: a topic's partitions, settings and consumer groups.

use ottla_client::admin::configs::{ConfigResource, DescribeConfigsOptions};
use ottla_client::failure::check;
use ottla_protocol::ids::BrokerId;
use ottla_security::{Operation, Resource};

use super::health::{Degraded, degradation, describe_replicas};
use super::{Context, Handled, ROWS_MAX, groups, record_count, topics};
use crate::api::{GroupSummary, Page, Partition, Setting, TopicDetail, TopicGroup};
use crate::error::ApiError;
use crate::reports::positions::PartitionOffset;

pub(super) async fn get(ctx: Context<'_>, name: &str) -> Handled<TopicDetail> {
    ctx.check(Operation::Describe, Resource::Topic(name))?;
    let cluster = &ctx.console.cluster;
    let image = cluster.broker.image();
    let topic = image.topic(name).ok_or_else(|| ApiError::not_found(&format!("topic {name}")))?;
    let totals = topics::visible(ctx).await.into_iter().find(|row| row.name == name);
    let from = ctx.request.number("from")?.unwrap_or(0_usize);
    let page: Vec<_> = topic.partitions().skip(from).take(ROWS_MAX).collect();
    // Offset -1 asks for the partition's state without the timestamp of a record.
    let target = |partition| PartitionOffset { topic: name.to_owned(), partition, offset: -1 };
    let targets: Vec<_> = page.iter().map(|(index, _)| target(index.0)).collect();
    let states = cluster.positions(&targets).await;
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect();
    let describe = |nodes| describe_replicas(&nodes, |id| image.is_alive(id));
    let rows = page.iter().zip(states).map(|((index, partition), state)| Partition {
        partition: index.0,
        leader: partition.leader().map(|leader| leader.0),
        replicas: ids(&partition.replicas),
        in_sync: ids(&partition.isr),
        adding: ids(&partition.adding),
        removing: ids(&partition.removing),
        log_start_offset: state.map(|state| state.log_start_offset),
        high_watermark: state.map(|state| state.high_watermark),
        last_stable_offset: state.map(|state| state.last_stable_offset),
        bytes: state.map(|state| state.bytes),
        remote: state.and_then(|state| state.remote),
        health_issue: degradation(&image, partition).map(|degraded| match degraded {
            Degraded::Offline(nodes) => format!("no leader: {}", describe(nodes)),
            Degraded::UnderReplicated(nodes) => describe(nodes),
        }),
    });
    let partitions = Page { total: topic.partition_count(), from, rows: rows.collect() };
    let groups = groups::reports(ctx).await.into_iter().filter_map(|group| {
        let (lag, unknown_lag_partitions) = (*group.topics.get(name)?, group.unknown_in(name));
        let GroupSummary { id, state, members, .. } = group.summary;
        Some(TopicGroup { id, state, members, lag, unknown_lag_partitions })
    });
    Ok(TopicDetail {
        topic: totals,
        count: record_count::of(topic, &cluster.topics().await.latest),
        id: topic.id.to_string(),
        reassigning: topics::reassigning(&image, name),
        tiered: topics::is_tiered(&image, name),
        mirror: topics::mirror(ctx, &image, name),
        partitions,
        groups: groups.collect(),
        settings: settings(ctx, name).await.ok(),
        may_read: ctx.may(Operation::Read, Resource::Topic(name)),
        may_write: ctx.may(Operation::Write, Resource::Topic(name)),
    })
}

async fn settings(ctx: Context<'_>, topic: &str) -> Handled<Vec<Setting>> {
    let options = DescribeConfigsOptions { include_documentation: true, ..Default::default() };
    let mut kafka = ctx.kafka().await?;
    let results = kafka.describe_configs(&[ConfigResource::topic(topic)], options).await?;
    let result = results.into_iter().next().unwrap_or_default();
    check("settings", result.error_code, result.error_message.as_deref())?;
    let settings = result.configs.into_iter().map(|config| Setting {
        name: config.name.to_string(),
        value: config.value.map(String::from),
        // Kafka's `ConfigSource`: 2 to 4 are the per-broker, cluster-wide and static broker settings.
        source: match config.config_source {
            1 => "topic",
            2..=4 => "broker",
            _ => "default",
        },
        documentation: config.documentation.map(String::from),
    });
    Ok(settings.collect())
}
