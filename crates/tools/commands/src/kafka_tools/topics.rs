//! `kafka-topics`.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use ottla_config::{Kind, REMOTE_LOG_METADATA_TOPIC};
use ottla_protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_protocol::{ErrorCode, Uuid};

use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::{Exit, error, exit_with, invalid, join, parse, usage, validate, with_cluster};
use crate::client::admin::configs::ConfigResource;
use crate::client::admin::partitions::Elr;
use crate::client::admin::reassignments::PartitionReassignment;
use crate::client::admin::topics::NewTopic;
use crate::client::{Cluster, TopicPartition};
use crate::failed;
use crate::failure::{Failure, Outcome, check, print_error};
use crate::io::output::Out;
use crate::pattern::Pattern;

pub(super) const SPEC: Spec = Spec {
    about: "Creates, lists, describes, alters and deletes topics.",
    flags: &[
        ("alter", "Increase the partition count"),
        (
            "at-min-isr-partitions",
            "With --describe: only partitions with exactly min.insync.replicas in sync",
        ),
        ("create", "Create a topic"),
        ("delete", "Delete topics"),
        ("describe", "Show topics, their settings and their partitions"),
        ("exclude-internal", "With --list and --describe: exclude internal topics"),
        ("if-exists", "With --alter, --delete and --describe: ignore a missing topic"),
        ("if-not-exists", "With --create: succeed if the topic already exists"),
        ("list", "List topics"),
        ("topics-with-overrides", "With --describe: only topics with configuration overrides"),
        ("unavailable-partitions", "With --describe: only partitions without a leader"),
        (
            "under-min-isr-partitions",
            "With --describe: only partitions with fewer than min.insync.replicas in sync",
        ),
        ("under-replicated-partitions", "With --describe: only under-replicated partitions"),
    ],
    values: &[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        ("config", "With --create: a configuration override, name=value; may be repeated"),
        ("delete-config", "Deprecated: use kafka-configs"),
        ("partition-size-limit-per-response", "Ignored: it only tunes pagination"),
        ("partitions", "With --create and --alter: the partition count; num.partitions by default"),
        ("replica-assignment", "The replicas of each partition, preferred leader first: 1:2,2:3"),
        (
            "replication-factor",
            "With --create: the replication factor; default.replication.factor by default",
        ),
        ("topic", "The topic; a regular expression except with --create"),
        ("topic-id", "With --describe: the topic with this id"),
    ],
    optional: &[],
};

/// Each option with the options that it excludes.
const CONFLICTS: &[(&str, &[&str])] = &[
    ("config", &["alter", "list", "describe", "delete"]),
    ("partitions", &["list", "describe", "delete"]),
    ("replication-factor", &["alter", "list", "describe", "delete"]),
    ("replica-assignment", &["list", "describe", "delete"]),
    ("under-replicated-partitions", REPORT),
    ("under-min-isr-partitions", REPORT),
    ("at-min-isr-partitions", REPORT),
    ("unavailable-partitions", REPORT),
    ("topics-with-overrides", &["alter", "create", "list", "delete"]),
    ("if-exists", &["create", "list"]),
    ("if-not-exists", &["alter", "list", "describe", "delete"]),
    ("exclude-internal", &["alter", "create", "delete"]),
];
/// The options that cannot be combined with a partition filter such as `--under-replicated-partitions`.
const REPORT: &[&str] = &["topics-with-overrides", "alter", "create", "list", "delete"];

const COLLISION: &str = "WARNING: Due to limitations in metric names, topics with a period ('.') or \
    underscore ('_') could collide. To avoid issues it is best to use either, but not both.";

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    let action = options
        .action(&["list", "describe", "create", "alter", "delete"])
        .or_else(|error| usage(&SPEC, &error.replace(", --delete", " or --delete")))?;
    validate(&SPEC, missing(&options, action))?;
    let work = async |cluster: &mut Cluster, out: &mut Out| match action {
        "list" => list(&options, cluster, out).await,
        "describe" => describe_topics(&options, cluster, out).await,
        "create" => create(&options, cluster, out).await,
        "alter" => alter(&options, cluster).await,
        _ => delete(&options, cluster).await,
    };
    let done = match options.repeated(&["config", "delete-config"]) {
        Some(error) => Err(Failure::Usage(error)),
        None => with_cluster(&options, work),
    };
    exit_with(done, |failure| error::print_for_command("topic", failure))
}

fn missing(options: &Options, action: &str) -> Option<String> {
    if !options.has("bootstrap-server") {
        return Some("--bootstrap-server must be specified".to_owned());
    }
    let missing = match action {
        "create" | "delete" => options.missing(&["topic"]),
        "alter" => options.missing(&["topic", "partitions"]),
        "describe"
            if options.has("if-exists") && !options.has("topic") && !options.has("topic-id") =>
        {
            Some("--topic or --topic-id is required to describe a topic".to_owned())
        }
        _ => None,
    };
    let manual = [("replica-assignment", &["partitions", "replication-factor"][..])];
    let manual = if action == "create" { options.conflict(&manual) } else { None };
    missing.or(manual).or_else(|| options.conflict(CONFLICTS))
}

/// The topics that `--topic` and `--topic-id` choose.
async fn chosen(options: &Options, cluster: &mut Cluster) -> Outcome<Vec<MetadataResponseTopic>> {
    if let Some(text) = options.value("topic-id") {
        let id = Uuid::from_str(text).map_err(failed)?;
        let found = cluster.metadata_by_id(id).await?.topics;
        let found: Vec<_> = found.into_iter().filter(|topic| topic.error_code == 0).collect();
        if found.is_empty() && !options.has("if-exists") {
            return Err(failed(format!("TopicId '{text}' does not exist as expected")));
        }
        return Ok(found);
    }
    let found = matching(options, cluster).await?;
    match options.value("topic") {
        Some(list) if found.is_empty() && !list.is_empty() && !options.has("if-exists") => {
            Err(failed(format!("Topic '{list}' does not exist as expected")))
        }
        _ => Ok(found),
    }
}

/// The topics that the pattern of `--topic` matches, or all.
async fn matching(options: &Options, cluster: &mut Cluster) -> Outcome<Vec<MetadataResponseTopic>> {
    let changes = options.has("delete") || options.has("alter");
    // Kafka's tool takes the dot of a name for a wildcard, and so also changes topics with similar names.
    let pattern = options.value("topic").map(|text| {
        let is_name = changes && crate::client::admin::validate::topic(text).is_ok();
        if is_name { text.replace('.', r"\.") } else { text.to_owned() }
    });
    let wanted = pattern.as_deref().map(Pattern::topics).transpose()?;
    let internal = !options.has("exclude-internal");
    let mut found = Vec::new();
    for topic in cluster.all_topics().await? {
        let name = topic.name.as_deref().unwrap_or_default();
        let shown = internal || !topic.is_internal;
        if shown && wanted.as_ref().map_or(Ok(true), |pattern| pattern.is_match(name))? {
            found.push(topic);
        }
    }
    Ok(found)
}

async fn list(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let found = matching(options, cluster).await?;
    if found.is_empty() {
        // Kafka's tool prints an empty line if there are no topics.
        return out.line("");
    }
    found.iter().try_for_each(|topic| out.line(topic.name.as_deref().unwrap_or_default()))
}

async fn create(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let name = options.value("topic").unwrap_or_default();
    let configs = configs(options)?;
    // Kafka's tool validates setting names before it contacts a broker.
    if let Some((unknown, _)) = configs.iter().find(|(key, _)| Kind::Topic.find(key).is_none()) {
        return Err(failed(format!("Unknown topic config name: {unknown}")));
    }
    if name.contains(['.', '_']) {
        out.line(COLLISION)?;
    }
    let replicas = options.number::<i32>("replication-factor")?;
    if replicas.is_some_and(|count| !(1..=i32::from(i16::MAX)).contains(&count)) {
        return Err(invalid("The replication factor must be between 1 and 32767 inclusive"));
    }
    let partitions = options.number::<i32>("partitions")?;
    if partitions.is_some_and(|count| count < 1) {
        return Err(invalid("The partitions must be greater than 0"));
    }
    let new = NewTopic {
        name,
        partitions,
        replicas: replicas.map(|count| i16::try_from(count).unwrap_or(i16::MAX)),
        assignment: assignment(options)?,
        configs: &configs,
        validate_only: false,
    };
    let made = cluster.create_topic(&new).await?;
    if made.error_code == ErrorCode::TopicAlreadyExists as i16 && options.has("if-not-exists") {
        return Ok(());
    }
    check(name, made.error_code, made.error_message.as_deref())?;
    out.line(&format!("Created topic {name}."))
}

/// The settings of `--config`. The last value of a repeated key wins.
fn configs(options: &Options) -> Outcome<Vec<(String, String)>> {
    let mut last: Vec<(String, String)> = Vec::new();
    for text in options.values("config") {
        let mut parts: Vec<_> = text.split('=').map(str::trim).collect();
        // Drop trailing empty parts, as Java's `split` does.
        while parts.last().is_some_and(|part| part.is_empty()) {
            parts.pop();
        }
        let [key, value] = *parts else {
            let text = "requirement failed: Invalid topic config: all configs to be added must be in the \
                        format \"key=val\".";
            return Err(invalid(text));
        };
        last.retain(|(known, _)| known != key);
        last.push((key.to_owned(), value.to_owned()));
    }
    Ok(last)
}

/// Parses `--replica-assignment`, such as `1:2,2:3`, into each partition's brokers.
fn assignment(options: &Options) -> Outcome<Vec<Vec<i32>>> {
    let Some(text) = options.value("replica-assignment").filter(|text| !text.is_empty()) else {
        return Ok(Vec::new());
    };
    let expected = || invalid(format!("{text}: a list such as 1:2,2:3 is expected"));
    let id = |id: &str| id.trim().parse().map_err(|_| expected());
    let partition = |part: &str| part.split(':').map(id).collect::<Outcome<Vec<i32>>>();
    let all: Vec<_> = text.split(',').map(partition).collect::<Outcome<_>>()?;
    for (index, brokers) in all.iter().enumerate() {
        let twice =
            brokers.iter().enumerate().find(|(at, id)| brokers.iter().take(*at).any(|b| b == *id));
        if let Some((_, id)) = twice {
            return Err(invalid(format!(
                "Partition replica lists may not contain duplicate entries: {id}"
            )));
        }
        if all.first().is_some_and(|first| first.len() != brokers.len()) {
            return Err(invalid(format!(
                "Partition {index} has different replication factor: {brokers:?}"
            )));
        }
    }
    Ok(all)
}

async fn alter(options: &Options, cluster: &mut Cluster) -> Outcome {
    let count = options.number("partitions")?.unwrap_or(0);
    let assignment = assignment(options)?;
    for topic in chosen(options, cluster).await? {
        let name = topic.name.as_deref().unwrap_or_default();
        // The assignment lists the existing partitions first; skip them.
        let new = assignment.get(topic.partitions.len()..).unwrap_or_default();
        let brokers = (!assignment.is_empty()).then_some(new);
        cluster.create_partitions(name, count, brokers).await?;
    }
    Ok(())
}

async fn delete(options: &Options, cluster: &mut Cluster) -> Outcome {
    let found = chosen(options, cluster).await?;
    let mut names = crate::client::topic_names(&found);
    let list = options.value("topic").unwrap_or_default();
    // A pattern never deletes an internal topic or one that stores schemas; only its literal name does.
    if names.iter().any(|name| !is_named(name, list)) {
        let mut protected = cluster.registry_topics().await?;
        protected.push(REMOTE_LOG_METADATA_TOPIC.to_owned());
        let internal: Vec<_> = found.into_iter().filter(|topic| topic.is_internal).collect();
        protected.extend(crate::client::topic_names(&internal));
        for name in names.extract_if(.., |name| protected.contains(name) && !is_named(name, list)) {
            print_error(format_args!(
                "WARN Skipped {name}, which is internal or stores schemas; to delete it, give its name"
            ));
        }
    }
    if names.is_empty() {
        return Ok(());
    }
    cluster.delete_topics(&names).await?.into_iter().try_for_each(|(_, done)| done)
}

/// Whether one of the alternatives of `--topic` is the literal name. Inside brackets, it is part of a pattern.
fn is_named(name: &str, list: &str) -> bool {
    !list.contains(['(', '['])
        && list.split([',', '|']).any(|part| part.trim_matches([' ', '\'', '"']) == name)
}

/// Topics can be described without a quorum, so the tool waits only this long for the controller.
const REASSIGNMENTS_TIMEOUT: Duration = Duration::from_secs(5);

/// The partition filters of `--describe`.
const FILTERS: [&str; 4] = [
    "under-replicated-partitions",
    "unavailable-partitions",
    "under-min-isr-partitions",
    "at-min-isr-partitions",
];

/// Whether the partition matches any of the [`FILTERS`] that are given.
fn matches_filter(
    options: &Options,
    part: &MetadataResponsePartition,
    min_isr: usize,
    moving: Option<&PartitionReassignment>,
) -> bool {
    let isr = part.isr_nodes.len();
    (options.has("under-replicated-partitions") && isr < replication_factor(part, moving))
        || (options.has("unavailable-partitions") && part.leader_id < 0)
        || (options.has("under-min-isr-partitions") && (isr < min_isr || part.leader_id < 0))
        || (options.has("at-min-isr-partitions") && isr == min_isr)
}

/// Replicas that are being added do not count (KIP-352), if the metadata is recent enough to have them.
fn replication_factor(
    part: &MetadataResponsePartition,
    moving: Option<&PartitionReassignment>,
) -> usize {
    let current = moving.filter(|it| {
        it.adding.iter().chain(&it.removing).any(|id| part.replica_nodes.contains(id))
    });
    current.map_or(part.replica_nodes.len(), |it| it.sources().len())
}

/// Lists the reassignments, if the user may and a controller responds.
async fn reassignments(cluster: &mut Cluster) -> BTreeMap<TopicPartition, PartitionReassignment> {
    let cause =
        match tokio::time::timeout(REASSIGNMENTS_TIMEOUT, cluster.list_partition_reassignments())
            .await
        {
            Ok(Ok(found)) => return found,
            Ok(Err(failure)) if failure.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                return BTreeMap::new();
            }
            Ok(Err(failure)) => failure.to_string(),
            Err(_) => "the controller did not respond".to_owned(),
        };
    print_error(format_args!("WARN Moving partitions may appear under-replicated: {cause}"));
    BTreeMap::new()
}

async fn describe_topics(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let filtered = FILTERS.iter().any(|name| options.has(name));
    let topics = chosen(options, cluster).await?;
    let names = crate::client::topic_names(&topics);
    let elr = if names.is_empty() { None } else { cluster.describe_elr(&names).await? };
    let reassignments = reassignments(cluster).await;
    for topic in &topics {
        let name = topic.name.as_deref().unwrap_or_default();
        let moving = |part: &MetadataResponsePartition| {
            reassignments.get(&TopicPartition::new(name, part.partition_index))
        };
        let configs = cluster.describe_config(&ConfigResource::topic(name), false).await?;
        let min_isr = configs.iter().find(|entry| entry.name == "min.insync.replicas");
        let min_isr = min_isr.and_then(|entry| entry.value.as_ref()?.parse().ok()).unwrap_or(1);
        let own = configs.iter().filter(|entry| !entry.is_default());
        let own = join(own.map(|e| format!("{}={}", e.name, e.value.as_deref().unwrap_or("null"))));
        let overrides = options.has("topics-with-overrides");
        let hidden = filtered || (overrides && own.is_empty());
        if !hidden {
            out.line(&format!(
                "Topic: {name}\tTopicId: {}\tPartitionCount: {}\tReplicationFactor: {}\t\
                 Configs: {own}",
                topic.topic_id,
                topic.partitions.len(),
                topic.partitions.first().map_or(0, |part| replication_factor(part, moving(part))),
            ))?;
        }
        if overrides {
            continue;
        }
        let is_shown =
            |part: &&_| !filtered || matches_filter(options, part, min_isr, moving(part));
        for part in topic.partitions.iter().filter(is_shown) {
            out.line(&partition_line(name, part, elr.as_ref(), moving(part)))?;
        }
    }
    Ok(())
}

fn partition_line(
    name: &str,
    part: &MetadataResponsePartition,
    elr: Option<&Elr>,
    moving: Option<&PartitionReassignment>,
) -> String {
    let moving = moving.map_or_else(String::new, |it| {
        format!(
            "\tAdding Replicas: {}\tRemoving Replicas: {}",
            join(&it.adding),
            join(&it.removing)
        )
    });
    let leader = if part.leader_id < 0 { "none".to_owned() } else { part.leader_id.to_string() };
    let found = elr.and_then(|elr| elr.get(&TopicPartition::new(name, part.partition_index)));
    let (eligible, last) = match found {
        Some((eligible, last)) => (join(eligible), join(last)),
        None => ("N/A".to_owned(), "N/A".to_owned()),
    };
    format!(
        "\tTopic: {name}\tPartition: {}\tLeader: {leader}\tReplicas: {}\tIsr: {}{moving}\tElr: {eligible}\t\
         LastKnownElr: {last}",
        part.partition_index,
        join(&part.replica_nodes),
        join(&part.isr_nodes),
    )
}
