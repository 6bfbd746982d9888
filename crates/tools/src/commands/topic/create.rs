//! `ottla topic create`.

use ottla_protocol::ErrorCode;
use serde_json::{Value, json};

use crate::client::Cluster;
use crate::client::admin::topics::NewTopic;
use crate::commands::first_failure;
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
    /// Succeed if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Validate the request without creating the topic
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let (mut results, mut failures) = (Vec::new(), Vec::new());
    let configs = super::split_configs(&args.configs)?;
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

async fn create(
    args: &Args,
    configs: &[(String, String)],
    topic: &str,
    cluster: &mut Cluster,
) -> Outcome<Value> {
    let new = NewTopic {
        name: topic,
        partitions: args.partitions,
        replicas: args.replicas,
        configs,
        validate_only: args.dry_run,
        ..NewTopic::default()
    };
    let made = cluster.create_topic(&new).await?;
    let there = made.error_code == ErrorCode::TopicAlreadyExists as i16;
    if !(there && args.if_not_exists) {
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
