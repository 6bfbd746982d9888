//! `ottla group delete`: deletes groups, or only their committed offsets for some topics.

use std::collections::BTreeSet;

use ottla_protocol::ErrorCode;
use ottla_security::Operation;
use serde_json::json;

use super::group_not_found;
use crate::client::Cluster;
use crate::client::admin::reset::TopicScope;
use crate::client::advice::{OTTLA, kafka_tool};
use crate::client::text::shell_word;
use crate::failure::{Failure, Outcome, check, failed};
use crate::io::output::Out;
use crate::shared::consent;
use crate::shared::messages::{list, warn};
use crate::shared::problems::{all_checked, first_failure};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Group IDs
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Delete only the committed offsets of this topic or these partitions; may be repeated
    #[arg(short, long = "topic", value_name = "TOPIC[:0,1]")]
    topics: Vec<TopicScope>,
    /// Check the deletion without making it
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let mut seen = BTreeSet::new();
    let groups = Vec::from_iter(args.groups.iter().filter(|group| seen.insert(*group)));
    if args.dry_run || groups.len() > 1 || !args.topics.is_empty() {
        check_all(&groups, &args.topics, cluster).await?;
    }
    consent::announce(cluster);
    let state = if args.dry_run { "kept" } else { "deleted" };
    let mut rows = Vec::new();
    let mut failures = Vec::new();
    for group in groups {
        let done = if args.dry_run {
            check_exists(group, cluster).await
        } else if args.topics.is_empty() {
            cluster.delete_group(group).await
        } else {
            delete_offsets(cluster, group, &args.topics).await
        };
        match done {
            Ok(()) => rows.push(json!({"group": group, "state": state})),
            Err(failure) if failure.code() == Some(ErrorCode::GroupIdNotFound) => {
                failures.push(group_not_found(group));
            }
            Err(failure) => failures.push(failure),
        }
    }
    let printed = if rows.is_empty() { Ok(()) } else { out.rows(&["group", "state"], rows) };
    first_failure(failures).and(printed)
}

async fn check_exists(id: &str, cluster: &mut Cluster) -> Outcome {
    // Older brokers describe a missing group as dead.
    if cluster.describe_any_group(id).await?.state == "Dead" {
        return Err(group_not_found(id));
    }
    Ok(())
}

async fn check_all(groups: &[&String], scopes: &[TopicScope], cluster: &mut Cluster) -> Outcome {
    let topics =
        Vec::from_iter(BTreeSet::from_iter(scopes.iter().map(|scope| scope.topic.clone())));
    let mut failures = Vec::new();
    if !topics.is_empty() {
        let existing = BTreeSet::from_iter(cluster.partitions_of(&topics).await?);
        // Only an empty list of scopes depends on the group.
        let named = cluster.resolve_scopes("", scopes).await?.into_iter();
        failures.extend(named.filter(|it| !existing.contains(it)).map(|missing| {
            Failure::NotFound(format!(
                "partition {missing} does not exist; `{OTTLA} topic describe` lists the partitions"
            ))
        }));
        failures.extend(cluster.require_on_topics(&topics, Operation::Read).await.err());
    }
    for group in groups {
        let failure = check_group(group, &topics, cluster).await.err();
        // A missing group does not stop the others, so that a repeated command can finish.
        failures.extend(failure.filter(|it| it.code() != Some(ErrorCode::GroupIdNotFound)));
    }
    all_checked(failures)
}

/// Fails if the coordinator would keep the group or, with `topics`, its offsets of one of them.
async fn check_group(id: &str, topics: &[String], cluster: &mut Cluster) -> Outcome {
    let group = cluster.describe_any_group(id).await?;
    if group.kind == "share" && !topics.is_empty() {
        return Err(failed(format_args!(
            "{id} is a share group; delete its offsets with `{} --delete-offsets --group={}{}`",
            kafka_tool("kafka-share-groups"),
            shell_word(id),
            String::from_iter(topics.iter().map(|topic| format!(" --topic={}", shell_word(topic))))
        )));
    }
    let members = group.members;
    let mut assigned = members.iter().flat_map(|member| &member.partitions);
    let obstacle = match assigned.find(|it| topics.contains(&it.topic)) {
        Some(partition) => format!("is consuming {}", partition.topic),
        None if topics.is_empty() && !members.is_empty() => "has active members".to_owned(),
        None => return cluster.require_on_group(id, Operation::Delete).await,
    };
    Err(failed(format_args!(
        "group {id} {obstacle}; stop its members first; `{OTTLA} group describe` lists them"
    )))
}

async fn delete_offsets(cluster: &mut Cluster, group: &str, scopes: &[TopicScope]) -> Outcome {
    let partitions = cluster.resolve_scopes(group, scopes).await?;
    let codes = cluster.delete_consumer_group_offsets(group, &partitions).await?;
    let Some((partition, code)) = codes.iter().find(|(_, code)| **code != 0) else { return Ok(()) };
    let deleted = BTreeSet::from_iter(codes.iter().filter(|(_, code)| **code == 0).map(|it| it.0));
    if !deleted.is_empty() {
        warn(&format!("deleted the offsets of group {group} only in {}", list(deleted)));
    }
    check(format_args!("{partition} of group {group}"), *code, None)
}
