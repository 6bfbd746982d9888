//! One topic: its partitions, its settings, and who reads it.

use ottla_client::failure::check;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::DescribeConfigsRequest;
use ottla_protocol::messages::describe_configs_request::DescribeConfigsResource;
use ottla_security::{Operation, Resource};
use serde_json::{Value, json};

use super::health::{Degraded, degradation, describe_replicas};
use super::{Context, Handled};
use crate::error::ApiError;
use crate::reports::positions::PartitionOffset;

/// The number of topics among resources with settings.
const TOPIC: i8 = 2;

pub(super) async fn get(ctx: Context<'_>, name: &str) -> Handled {
    ctx.check(Operation::Describe, Resource::Topic(name))?;
    let cluster = &ctx.console.cluster;
    let image = cluster.broker.image();
    let topic = image.topic(name).ok_or_else(|| ApiError::not_found(&format!("topic {name}")))?;
    let all = super::topics::rows(ctx).await;
    let row = all.iter().find(|row| row.name == name).map(super::topics::Row::get);
    let from = ctx.request.number("from")?.unwrap_or(0_usize);
    let shown: Vec<_> = topic.partitions().skip(from).take(super::ROWS_MAX).collect();
    let place =
        |index: i32| PartitionOffset { topic: name.to_owned(), partition: index, offset: -1 };
    let places: Vec<_> = shown.iter().map(|(index, _)| place(index.0)).collect();
    let states = cluster.positions(&places).await;
    let is_down = |id: i32| !image.is_alive(BrokerId(id));
    let partitions = shown.iter().zip(states).map(|((index, partition), state)| {
        let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
        let issue = degradation(&image, partition).map(|degradation| match degradation {
            Degraded::Offline(nodes) => {
                format!("no leader: {}", describe_replicas(&nodes, is_down))
            }
            Degraded::UnderReplicated(nodes) => describe_replicas(&nodes, is_down),
        });
        json!({
            "partition": index.0,
            "leader": partition.leader().map(|leader| leader.0),
            "replicas": ids(&partition.replicas),
            "in_sync": ids(&partition.isr),
            "start": state.map(|state| state.log_start_offset),
            "end": state.map(|state| state.high_watermark),
            "stable": state.map(|state| state.last_stable_offset),
            "bytes": state.map(|state| state.bytes),
            "trouble": issue,
        })
    });
    let partitions: Vec<Value> = partitions.collect();
    let groups = super::groups::rows(ctx).await;
    let readers = groups.iter().filter_map(|group| {
        let lag = group.topics.get(name)?;
        Some(json!({"id": group.id, "state": group.state, "members": group.members, "lag": lag}))
    });
    let readers: Vec<Value> = readers.collect();
    Ok(json!({
        "topic": row,
        "id": topic.id.to_string(),
        "partitions": {"total": topic.partition_count(), "from": from, "rows": partitions},
        "readers": readers,
        "settings": settings(ctx, name).await,
        "may_read": ctx.may(Operation::Read, Resource::Topic(name)),
        "may_write": ctx.may(Operation::Write, Resource::Topic(name)),
    }))
}

/// The settings with their meaning; `null` for who may not see them.
async fn settings(ctx: Context<'_>, topic: &str) -> Value {
    let described = async {
        let resource = DescribeConfigsResource {
            resource_type: TOPIC,
            resource_name: topic.into(),
            configuration_keys: None,
            ..Default::default()
        };
        let request = DescribeConfigsRequest {
            resources: vec![resource],
            include_documentation: true,
            ..Default::default()
        };
        let answer = ctx.kafka().await?.any(&request).await?;
        let found = answer.results.into_iter().next().unwrap_or_default();
        check("settings", found.error_code, found.error_message.as_deref())?;
        Ok::<_, ApiError>(found.configs)
    };
    let Ok(settings) = described.await else { return Value::Null };
    let source = |number: i8| match number {
        1 => "topic",
        2..=4 => "broker",
        _ => "default",
    };
    let one = |setting: ottla_protocol::messages::describe_configs_response::DescribeConfigsResourceResult| {
        json!({
            "name": &*setting.name,
            "value": setting.value.as_deref(),
            "source": source(setting.config_source),
            "meaning": setting.documentation.as_deref(),
        })
    };
    settings.into_iter().map(one).collect()
}
