//! `ottla topic create`.

use ottla_protocol::ErrorCode;
use serde_json::{Value, json};

use crate::client::Cluster;
use crate::client::admin::configs::ConfigResource;
use crate::client::admin::topics::NewTopic;
use crate::commands::cluster::messages::warn;
use crate::commands::{all_checked, first_failure, optional};
use crate::failure::{Outcome, check};
use crate::io::input::key_value;
use crate::io::output::{Out, cell};

pub(crate) const EXAMPLES: &str = "Examples:
  ottla topic create orders payments
  ottla topic create orders -p 12 -c retention.ms=7d -c cleanup.policy=compact";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Topic names: letters, digits, dots, underscores and hyphens
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Number of partitions; the broker's num.partitions by default
    #[arg(short, long, value_name = "COUNT")]
    partitions: Option<i32>,
    /// Replication factor; the broker's default.replication.factor by default
    #[arg(short, long, value_name = "COUNT", alias = "replication-factor")]
    replicas: Option<i16>,
    /// Topic setting; may be repeated
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = key_value)]
    configs: Vec<(String, String)>,
    /// Succeed if the topic already exists; a warning names its differences
    #[arg(long)]
    if_not_exists: bool,
    /// Validate the request without creating the topic
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let (mut results, mut failures) = (Vec::new(), Vec::new());
    let configs = super::split_configs(&args.configs)?;
    if args.topics.len() > 1 && !args.dry_run {
        check_all(args, &configs, cluster).await?;
    }
    for topic in &args.topics {
        match create(args, &configs, topic, cluster).await {
            Ok(result) => results.push(result),
            Err(failure) => failures.push(failure),
        }
    }
    match (&results[..], args.topics.len()) {
        ([], _) => {}
        ([result], 1) => out.report(result, || text(result))?,
        _ => out.report_each(&results, text)?,
    }
    first_failure(failures)
}

impl Args {
    fn new_topic<'a>(&self, name: &'a str, configs: &'a [(String, String)]) -> NewTopic<'a> {
        NewTopic {
            name,
            partitions: self.partitions,
            replicas: self.replicas,
            configs,
            validate_only: self.dry_run,
            ..NewTopic::default()
        }
    }
}

/// Validates every topic. One that exists does not stop the others, so that a repeated command can finish.
async fn check_all(args: &Args, configs: &[(String, String)], cluster: &mut Cluster) -> Outcome {
    let mut failures = Vec::new();
    for topic in &args.topics {
        let new = NewTopic { validate_only: true, ..args.new_topic(topic, configs) };
        let result = cluster.create_topic(&new).await?;
        if result.error_code != ErrorCode::TopicAlreadyExists.code() {
            let message = result.error_message.as_deref();
            failures.extend(check(format_args!("topic {topic}"), result.error_code, message).err());
        }
    }
    all_checked(failures)
}

async fn create(
    args: &Args,
    configs: &[(String, String)],
    topic: &str,
    cluster: &mut Cluster,
) -> Outcome<Value> {
    let new = args.new_topic(topic, configs);
    let made = cluster.create_topic(&new).await?;
    let there = made.error_code == ErrorCode::TopicAlreadyExists as i16;
    if there && args.if_not_exists {
        warn_of_differences(&new, cluster).await;
    } else {
        let what = format_args!("topic {topic}");
        check(what, made.error_code, made.error_message.as_deref())?;
    }
    let done = match (there, args.dry_run) {
        (true, _) => "exists",
        (false, true) => "would be created",
        (false, false) => "created",
    };
    Ok(json!({
        "topic": topic,
        "state": done,
        "topic_id": made.topic_id.to_string(),
        "partitions": made.num_partitions,
        "replicas": made.replication_factor,
    }))
}

async fn warn_of_differences(wanted: &NewTopic<'_>, cluster: &mut Cluster) {
    if wanted.partitions.is_none() && wanted.replicas.is_none() && wanted.configs.is_empty() {
        return;
    }
    let name = wanted.name;
    match optional::fetch(cluster, async |c| differences(wanted, c).await).await {
        Some(found) if found.is_empty() => {}
        Some(found) => warn(&format!(
            "warning: topic {name} has {}; change that with `ottla topic alter` or `ottla topic replicas`",
            found.join(", ")
        )),
        None => warn(&format!("warning: failed to compare topic {name} with the options")),
    }
}

/// How an existing topic differs from the options that the user gave. -1 selects the broker's default.
async fn differences(wanted: &NewTopic<'_>, cluster: &mut Cluster) -> Outcome<Vec<String>> {
    let partitions = cluster.topic_without_waiting(wanted.name).await?.partitions;
    // A reassignment adds replicas to some partitions.
    let replicas = partitions.iter().map(|it| it.replica_nodes.len()).min().unwrap_or(0);
    let counts = [
        ("partition(s)", partitions.len(), wanted.partitions),
        ("replica(s)", replicas, wanted.replicas.map(i32::from)),
    ];
    let mut found = Vec::from_iter(counts.into_iter().filter_map(|(unit, has, wanted)| {
        let wanted = usize::try_from(wanted?).ok().filter(|wanted| *wanted != has)?;
        Some(format!("{has} {unit} instead of {wanted}"))
    }));
    if !wanted.configs.is_empty() {
        let entries = cluster.describe_config(&ConfigResource::topic(wanted.name), false).await?;
        for (key, value) in wanted.configs {
            match entries.iter().find(|it| it.name == *key).and_then(|it| it.value.as_deref()) {
                Some(has) if is_same_value(has, value) => {}
                Some(has) => found.push(format!("{key}={has} instead of {value}")),
                None => found.push(format!("no {key}")),
            }
        }
    }
    Ok(found)
}

/// Brokers normalize booleans, ratios and the blanks in lists.
fn is_same_value(stored: &str, given: &str) -> bool {
    let plain = |text: &str| text.replace(' ', "").to_ascii_lowercase();
    let is_same_ratio = || stored.parse::<f64>().is_ok_and(|ratio| given.parse() == Ok(ratio));
    plain(stored) == plain(given) || (stored.contains('.') && is_same_ratio())
}

fn text(result: &Value) -> String {
    let [topic, state, partitions, replicas] =
        ["topic", "state", "partitions", "replicas"].map(|name| cell(result.get(name)));
    match state.as_str() {
        "exists" => format!("Topic {topic} already exists."),
        // The broker reports the counts only to a user with DescribeConfigs.
        _ if partitions == "-1" => format!("Topic {topic} {state}."),
        _ => format!("Topic {topic} {state}: {partitions} partition(s), {replicas} replica(s)."),
    }
}
