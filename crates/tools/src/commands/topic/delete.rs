//! `ottla topic delete`.

use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_protocol::ErrorCode;
use serde_json::json;

use crate::client::admin::offsets::OffsetSpec;
use crate::client::{Cluster, topic_not_found};
use crate::commands::first_failure;
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::pattern::Pattern;

pub(super) const EXAMPLES: &str = "Examples:
  ottla topic delete orders
  ottla topic delete orders --dry-run             # show what would be deleted
  ottla topic delete --matching 'tmp-.*'          # also a dry run
  ottla topic delete --matching 'tmp-.*' --execute";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Topic names
    #[arg(required_unless_present = "matching", value_name = "TOPIC")]
    topics: Vec<String>,
    /// Select all non-internal topics whose whole name matches this regular expression; a dry run
    /// without --execute
    #[arg(short, long, value_name = "PATTERN", conflicts_with = "topics")]
    matching: Option<String>,
    /// Only show what would be deleted
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Delete the topics that --matching selects
    #[arg(long, requires = "matching")]
    execute: bool,
    /// Succeed if a topic does not exist
    #[arg(long)]
    if_exists: bool,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let topics = match &args.matching {
        Some(pattern) => matching(&Pattern::new(pattern)?, cluster).await?,
        None => args.topics.clone(),
    };
    for topic in &topics {
        super::tiering::protect_metadata(cluster, topic, "delete").await?;
    }
    if args.dry_run || (args.matching.is_some() && !args.execute) {
        return preview(args, &topics, cluster, out).await;
    }
    let mut rows = Vec::new();
    let mut failures = Vec::new();
    for (topic, done) in cluster.delete_topics(&topics).await? {
        let missing =
            done.as_ref().err().and_then(Failure::code) == Some(ErrorCode::UnknownTopicOrPartition);
        match done {
            Ok(()) => rows.push(json!({"topic": topic, "state": "deleted"})),
            Err(_) if missing && args.if_exists => {
                rows.push(json!({"topic": topic, "state": "not there"}));
            }
            Err(_) if missing => failures.push(topic_not_found(&topic)),
            Err(failure) => failures.push(failure),
        }
    }
    let printed = if rows.is_empty() { Ok(()) } else { out.rows(&["topic", "state"], rows) };
    first_failure(failures).and(printed)
}

/// The non-internal topics that match. Without `__remote_log_metadata`, no remote segment could be found again.
async fn matching(pattern: &Pattern, cluster: &mut Cluster) -> Outcome<Vec<String>> {
    let mut topics = cluster.matching_topics(pattern).await?;
    topics.retain(|topic| topic != REMOTE_LOG_METADATA_TOPIC);
    match topics.is_empty() {
        true => Err(Failure::NotFound(format!("no topic matches {pattern}"))),
        false => Ok(topics),
    }
}

/// Lists the topics that would be deleted, and how much data they hold.
async fn preview(args: &Args, topics: &[String], cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let mut rows = Vec::new();
    for topic in topics {
        let parts = match cluster.partitions_of(std::slice::from_ref(topic)).await {
            Err(Failure::NotFound(_)) if args.if_exists => {
                rows.push(json!({"topic": topic, "state": "not there"}));
                continue;
            }
            found => found?,
        };
        let starts = cluster.list_offsets_at(&parts, OffsetSpec::Earliest).await?;
        let ends = cluster.list_offsets_at(&parts, OffsetSpec::Latest).await?;
        let records = ends.values().sum::<i64>() - starts.values().sum::<i64>();
        rows.push(json!({
            "topic": topic,
            "partitions": parts.len(),
            "offsets": records,
            "state": "kept",
        }));
    }
    out.rows(&["topic", "partitions", "offsets", "state"], rows)?;
    out.note(match args.dry_run {
        true => "\nNothing was deleted.",
        false => "\nNothing was deleted: add --execute to delete these topics.",
    })
}
