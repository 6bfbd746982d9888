//! `ottla group delete`: deletes groups, or only their committed offsets for some topics.

use ottla_protocol::ErrorCode;
use serde_json::json;

use super::group_not_found;
use crate::client::Cluster;
use crate::client::admin::reset::TopicScope;
use crate::commands::first_failure;
use crate::failure::{Outcome, check};
use crate::io::output::Out;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Group IDs
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Delete only the committed offsets of this topic or these partitions; may be repeated
    #[arg(short, long = "topic", value_name = "TOPIC[:0,1]")]
    topics: Vec<TopicScope>,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let mut rows = Vec::new();
    let mut failures = Vec::new();
    for group in &args.groups {
        let done = if args.topics.is_empty() {
            cluster.delete_group(group).await
        } else {
            delete_offsets(cluster, group, &args.topics).await
        };
        match done {
            Ok(()) => rows.push(json!({"group": group, "state": "deleted"})),
            Err(failure) if failure.code() == Some(ErrorCode::GroupIdNotFound) => {
                failures.push(group_not_found(group));
            }
            Err(failure) => failures.push(failure),
        }
    }
    let printed = if rows.is_empty() { Ok(()) } else { out.rows(&["group", "state"], rows) };
    first_failure(failures).and(printed)
}

async fn delete_offsets(cluster: &mut Cluster, group: &str, scopes: &[TopicScope]) -> Outcome {
    let partitions = cluster.resolve_scopes(group, scopes).await?;
    for (partition, code) in cluster.delete_consumer_group_offsets(group, &partitions).await? {
        check(format_args!("{partition} of group {group}"), code, None)?;
    }
    Ok(())
}
