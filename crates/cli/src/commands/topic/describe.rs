//! `ottla topic describe`.

use std::collections::BTreeMap;

use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use serde_json::{Value, json};

use crate::client::admin::configs::{ConfigResource, ConfigType};
use crate::client::admin::offsets::OffsetSpec;
use crate::client::{Cluster, TopicPartition};
use crate::failure::Outcome;
use crate::io::output::{Out, array, cell, table};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Topic names
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let topics = cluster.topics(&args.topics).await?;
    let (mut partitions, mut offline) = (Vec::new(), Vec::new());
    for (topic, name) in topics.iter().zip(&args.topics) {
        for part in &topic.partitions {
            let list = if part.leader_id < 0 { &mut offline } else { &mut partitions };
            list.push(TopicPartition::new(name, part.partition_index));
        }
    }
    let starts = cluster.list_offsets_at(&partitions, OffsetSpec::Earliest).await?;
    let ends = cluster.list_offsets_at(&partitions, OffsetSpec::Latest).await?;
    let mut described = Vec::new();
    for (topic, name) in topics.iter().zip(&args.topics) {
        let configs = cluster.describe_config(&ConfigResource::topic(name), false).await?;
        let own = configs.iter().filter(|entry| entry.is_set(ConfigType::Topic));
        let settings: serde_json::Map<String, Value> =
            own.map(|entry| (entry.name.clone(), entry.value.clone().into())).collect();
        described.push(value(topic, &starts, &ends, settings));
    }
    out.report_each(&described, text)?;
    let Some(first) = offline.first() else { return Ok(()) };
    Err(crate::failed(format!(
        "the offsets of {} partition(s) without a leader, such as {first}, are unknown; run `ottla \
         cluster health`",
        offline.len()
    )))
}

fn value(
    topic: &MetadataResponseTopic,
    starts: &BTreeMap<TopicPartition, i64>,
    ends: &BTreeMap<TopicPartition, i64>,
    settings: serde_json::Map<String, Value>,
) -> Value {
    let name = topic.name.as_deref().unwrap_or_default();
    let partitions = topic.partitions.iter().map(|part| {
        let partition = TopicPartition::new(name, part.partition_index);
        json!({
            "partition": part.partition_index,
            "leader": part.leader_id,
            "epoch": part.leader_epoch,
            "replicas": part.replica_nodes,
            "isr": part.isr_nodes,
            "offline": part.offline_replicas,
            "start_offset": starts.get(&partition),
            "end_offset": ends.get(&partition),
        })
    });
    json!({
        "topic": name,
        "topic_id": topic.topic_id.to_string(),
        "internal": topic.is_internal,
        "settings": settings,
        "partitions": partitions.collect::<Vec<_>>(),
    })
}

fn text(topic: &Value) -> String {
    let columns = ["partition", "leader", "epoch", "replicas", "isr", "start_offset", "end_offset"];
    format!(
        "Topic:     {}\nId:        {}\nSettings:  {}\n\n{}",
        cell(topic.get("topic")),
        cell(topic.get("topic_id")),
        cell(topic.get("settings")),
        table(&columns, array(topic, "partitions"))
    )
}
