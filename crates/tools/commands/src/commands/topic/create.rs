//! `ottla topic create`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::ErrorCode;
use serde_json::{Value, json};

use super::differences;
use crate::client::Cluster;
use crate::client::admin::topics::NewTopic;
use crate::failure::{Outcome, check, failed};
use crate::io::input::key_value;
use crate::io::output::{Out, cell};
use crate::shared::problems::{all_checked, first_failure};

pub(crate) const EXAMPLES: &str = "Examples:
  ottla topic create orders payments
  ottla topic create orders -p 12 -c retention.ms=7d
  ottla topic create customers -c cleanup.policy=compact";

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
    pub(super) configs: Vec<(String, String)>,
    /// Succeed if the topic already exists; warn if it differs from the given options
    #[arg(long)]
    if_not_exists: bool,
    /// Validate the request without creating the topic
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let (mut results, mut failures) = (Vec::new(), Vec::new());
    let configs = super::split_configs(&args.configs)?;
    let mut seen = BTreeSet::new();
    let topics = args.topics.iter().filter(|name| seen.insert(*name));
    let topics = Vec::from_iter(topics.map(|name| args.new_topic(name, &configs)));
    if topics.len() > 1 {
        check_all(&topics, cluster).await?;
    }
    let mut existing = Vec::new();
    for topic in &topics {
        match create(topic, args.if_not_exists, cluster).await {
            Ok(result) => {
                existing.extend((cell(result.get("state")) == "exists").then_some(topic));
                results.push(result);
            }
            Err(failure) => failures.push(failure),
        }
    }
    differences::warn_of(&existing, cluster).await;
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
async fn check_all(topics: &[NewTopic<'_>], cluster: &mut Cluster) -> Outcome {
    let (mut failures, mut metric_names) = (Vec::new(), BTreeMap::new());
    for topic in topics {
        let name = topic.name;
        // Validated partitions count towards the mutation quota. An invalid count fails for all topics alike.
        let trial =
            NewTopic { validate_only: true, partitions: Some(1), assignment: Vec::new(), ..*topic };
        let result = cluster.create_topic_within_quota(&trial).await?;
        if result.error_code != ErrorCode::TopicAlreadyExists.code() {
            let message = result.error_message.as_deref();
            failures.extend(check(format_args!("topic {name}"), result.error_code, message).err());
        }
        if let Some(other) = metric_names.insert(name.replace('.', "_"), name) {
            failures.push(failed(format_args!(
                "topic {name} collides with {other}, because . and _ are the same in metric names; rename one"
            )));
        }
    }
    all_checked(failures)
}

async fn create(new: &NewTopic<'_>, if_not_exists: bool, cluster: &mut Cluster) -> Outcome<Value> {
    let topic = new.name;
    let result = cluster.create_topic_within_quota(new).await?;
    let exists = result.error_code == ErrorCode::TopicAlreadyExists as i16;
    if !(exists && if_not_exists) {
        let what = format_args!("topic {topic}");
        check(what, result.error_code, result.error_message.as_deref())?;
    }
    let state = match (exists, new.validate_only) {
        (true, _) => "exists",
        (false, true) => "would be created",
        (false, false) => "created",
    };
    Ok(json!({
        "topic": topic,
        "state": state,
        "topic_id": result.topic_id.to_string(),
        "partitions": result.num_partitions,
        "replicas": result.replication_factor,
    }))
}

fn text(result: &Value) -> String {
    let [topic, state, partitions, replicas] =
        ["topic", "state", "partitions", "replicas"].map(|name| cell(result.get(name)));
    if state == "exists" {
        return format!("Topic {topic} already exists.");
    }
    // The broker reports the counts only to a user with DescribeConfigs.
    if partitions == "-1" {
        return format!("Topic {topic} {state}.");
    }
    format!("Topic {topic} {state}: {partitions} partition(s), {replicas} replica(s).")
}
