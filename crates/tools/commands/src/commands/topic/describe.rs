//! `ottla topic describe`.

use std::collections::BTreeMap;

use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use serde_json::{Value, json};

use super::moves::Moves;
use super::tiering::{self, Sizes};
use crate::client::admin::configs::{ConfigResource, ConfigType};
use crate::client::admin::offsets::OffsetSpec;
use crate::client::advice::OTTLA;
use crate::client::{Cluster, TopicPartition};
use crate::failure::Outcome;
use crate::io::output::{Out, array, cell, table};
use crate::shared::optional;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Topic names
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    // Wait for an election, but not for an offline partition.
    let topics = match optional::fetch(cluster, async |c| c.topics(&args.topics).await).await {
        Some(topics) => topics,
        None => cluster.topics_without_waiting(&args.topics).await?,
    };
    let moves = Moves::fetch(cluster, &topics).await;
    let (mut partitions, mut offline) = (Vec::new(), Vec::new());
    for (topic, name) in topics.iter().zip(&args.topics) {
        for part in &topic.partitions {
            let list = if part.leader_id < 0 { &mut offline } else { &mut partitions };
            list.push(TopicPartition::new(name, part.partition_index));
        }
    }
    let starts = cluster.list_offsets_at(&partitions, OffsetSpec::Earliest).await?;
    let ends = cluster.list_offsets_at(&partitions, OffsetSpec::Latest).await?;
    let mut all_settings = Vec::new();
    for name in &args.topics {
        let configs = cluster.describe_config(&ConfigResource::topic(name), false).await?;
        let own = configs.iter().filter(|entry| entry.is_set(ConfigType::Topic));
        let settings: serde_json::Map<String, Value> =
            own.map(|entry| (entry.name.clone(), entry.value.clone().into())).collect();
        all_settings.push(settings);
    }
    let tiered = topics.iter().zip(&all_settings).filter(|(_, settings)| is_tiered(settings));
    let tiered: Vec<_> = tiered.map(|(topic, _)| topic).collect();
    let sizes = Sizes::fetch(cluster, &tiered).await;
    let mut described = Vec::new();
    for (topic, settings) in topics.iter().zip(all_settings) {
        described.push(value(topic, &starts, &ends, settings, &sizes, &moves));
    }
    out.report_each(&described, text)?;
    let Some(first) = offline.first() else { return Ok(()) };
    Err(crate::failed(format!(
        "the offsets of {} partition(s) without a leader, such as {first}, are unknown; run `{OTTLA} \
         cluster health`",
        offline.len()
    )))
}

fn is_tiered(settings: &serde_json::Map<String, Value>) -> bool {
    settings.get(tiering::ENABLE).and_then(Value::as_str).is_some_and(tiering::is_enabled)
}

fn value(
    topic: &MetadataResponseTopic,
    starts: &BTreeMap<TopicPartition, i64>,
    ends: &BTreeMap<TopicPartition, i64>,
    settings: serde_json::Map<String, Value>,
    sizes: &Sizes,
    moves: &Moves,
) -> Value {
    let has_tiers = is_tiered(&settings);
    let name = topic.name.as_deref().unwrap_or_default();
    let partitions = topic.partitions.iter().map(|part| {
        let partition = TopicPartition::new(name, part.partition_index);
        let mut row = json!({
            "partition": part.partition_index,
            "leader": part.leader_id,
            "epoch": part.leader_epoch,
            "replicas": part.replica_nodes,
            "isr": part.isr_nodes,
            "offline": part.offline_replicas,
            "start_offset": starts.get(&partition),
            "end_offset": ends.get(&partition),
        });
        if let (Some(moving), Some(fields)) = (moves.get(name, part), row.as_object_mut()) {
            fields.insert("adding".to_owned(), moving.adding.clone().into());
            fields.insert("removing".to_owned(), moving.removing.clone().into());
        }
        if has_tiers {
            sizes.add_partition(&partition, &mut row);
        }
        row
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
    let mut columns =
        vec!["partition", "leader", "epoch", "replicas", "isr", "start_offset", "end_offset"];
    let partitions = array(topic, "partitions");
    if partitions.iter().any(|row| row.get("adding").is_some()) {
        columns.extend(["adding", "removing"]);
    }
    let mut tiers = String::new();
    if topic.get("settings").and_then(Value::as_object).is_some_and(is_tiered) {
        let columns: Vec<_> = ["partition"].into_iter().chain(tiering::PARTITION_COLUMNS).collect();
        tiers = format!("\nTiered storage:\n{}", tiering::table_with_sizes(&columns, partitions));
    }
    format!(
        "Topic:     {}\nId:        {}\nSettings:  {}\n\n{}{tiers}",
        cell(topic.get("topic")),
        cell(topic.get("topic_id")),
        cell(topic.get("settings")),
        table(&columns, partitions)
    )
}
