//! `ottla topic list`.

use std::collections::BTreeSet;

use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use serde_json::json;

use super::moves::Moves;
use super::tiering::{self, Sizes};
use super::total;
use crate::client::admin::extents::Extent;
use crate::client::{Cluster, topic_names};
use crate::failure::Outcome;
use crate::io::output::Out;
use crate::pattern::Pattern;
use crate::shared::messages::warn;
use crate::shared::optional;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Regular expression that must match the whole topic name
    pattern: Option<String>,
    /// Include internal topics
    #[arg(short, long)]
    internal: bool,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let matches = Pattern::new(args.pattern.as_deref().unwrap_or(".*"))?;
    let (mut topics, mut has_tiering) = (Vec::new(), false);
    for topic in cluster.all_topics().await? {
        let name = topic.name.as_deref().unwrap_or_default();
        // Without this topic no topic is tiered, so the listing needs no topic settings.
        has_tiering |= name == REMOTE_LOG_METADATA_TOPIC;
        if (args.internal || !super::is_internal(&topic)) && matches.is_match(name)? {
            topics.push(topic);
        }
    }
    // Check the permission first, because a denied request raises a health issue.
    let with_sizes = matches!(cluster.may_describe_cluster().await, Ok(true));
    let extents = cluster.probe_extents(&topics, with_sizes, optional::limit(cluster)).await;
    let moves = Moves::fetch(cluster, &topics).await;
    let tiered = if has_tiering && with_sizes {
        tiered_names(cluster, &topic_names(&topics)).await
    } else {
        BTreeSet::new()
    };
    let wanted =
        topics.iter().filter(|one| tiered.contains(one.name.as_deref().unwrap_or_default()));
    let wanted: Vec<_> = wanted.collect();
    let sizes = Sizes::fetch(cluster, &wanted).await;
    let mut rows = Vec::new();
    for topic in &topics {
        let name = topic.name.as_deref().unwrap_or_default();
        let parts = &topic.partitions;
        let mut row = json!({
            "topic": name,
            "partitions": parts.len(),
            "replicas": parts.first().map_or(0, |part| moves.replication_factor(name, part)),
            "state": moves.state(name, parts),
            "records": total(topic, &extents, Extent::records),
            "size_bytes": total(topic, &extents, |extent| extent.bytes),
        });
        if tiered.contains(name) {
            sizes.add_topic(topic, &mut row);
        }
        rows.push(row);
    }
    let mut columns = vec!["topic", "partitions", "replicas", "state", "records", "size_bytes"];
    if !tiered.is_empty() {
        columns.extend(tiering::TOPIC_COLUMNS);
    }
    out.report(&rows.as_slice().into(), || tiering::table_with_sizes(&columns, &rows))
}

/// Selects the tiered topics. Selects none if their settings are not available to the user.
async fn tiered_names(cluster: &mut Cluster, names: &[String]) -> BTreeSet<String> {
    let mut found = cluster
        .topic_config_values(names, &[tiering::ENABLE])
        .await
        .inspect_err(|failure| warn(&format!("failed to find the tiered topics: {failure}")))
        .unwrap_or_default();
    found.retain(|_, values| values.get(tiering::ENABLE).is_some_and(|on| tiering::is_enabled(on)));
    found.into_keys().collect()
}
