//! `kafka-log-dirs`.

use ottla_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use serde_json::{Value, json};

use super::error::with_class;
use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::{Exit, exit, invalid, join, parse, validate, with_cluster};
use crate::client::Cluster;
use crate::client::admin::log_dirs::logs_in;
use crate::failure::{Failure, Outcome, check};

pub(super) const SPEC: Spec = Spec {
    about: "Describes the log directories of brokers as JSON.",
    flags: &[("describe", "Describe the directories; required")],
    values: &[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        ("broker-list", "Only these brokers: 0,1"),
        ("topic-list", "Only replicas of these topics: a,b"),
    ],
    optional: &[],
};

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    validate(&SPEC, options.missing(&["bootstrap-server", "describe"]))?;
    exit(with_cluster(&options, async |cluster, out| {
        let brokers = brokers(&options, cluster)?;
        let topics = list(&options, "topic-list");
        out.line("Querying brokers for log directories information")?;
        let mut rows = Vec::new();
        for broker in &brokers {
            let response = cluster.describe_log_dirs(*broker, None).await?;
            check(format_args!("log directories of broker {broker}"), response.error_code, None)?;
            let dirs: Vec<_> = response.results.iter().map(|dir| row(dir, &topics)).collect();
            rows.push(json!({"broker": broker, "logDirs": dirs}));
        }
        let names = join(&brokers);
        out.line(&format!("Received log directory information from brokers {names}"))?;
        out.line(&json!({"brokers": rows, "version": 1}).to_string())
    }))
}

fn list<'a>(options: &'a Options, name: &str) -> Vec<&'a str> {
    let parts = options.value(name).unwrap_or_default().split(',').map(str::trim);
    parts.filter(|part| !part.is_empty()).collect()
}

/// The brokers in `--broker-list`, or all brokers.
fn brokers(options: &Options, cluster: &Cluster) -> Outcome<Vec<i32>> {
    let named = list(options, "broker-list").into_iter().map(|text| {
        text.parse::<i32>().map_err(|_| invalid(format!("For input string: \"{text}\"")))
    });
    let named = named.collect::<Outcome<Vec<_>>>()?;
    let mut missing = named.iter().filter(|id| !cluster.nodes.contains_key(id)).peekable();
    if missing.peek().is_some() {
        return Err(Failure::NotFound(format!(
            "ERROR: The given brokers do not exist from --broker-list: {}. Current existent brokers: {}",
            join(missing),
            join(cluster.nodes.keys())
        )));
    }
    Ok(if named.is_empty() { cluster.nodes.keys().copied().collect() } else { named })
}

fn row(dir: &DescribeLogDirsResult, wanted: &[&str]) -> Value {
    let logs = logs_in(dir).filter(|(p, _)| wanted.is_empty() || wanted.contains(&&*p.topic));
    let partitions = logs.map(|(partition, log)| {
        json!({
            "partition": partition.to_string(),
            "size": log.partition_size,
            "offsetLag": log.offset_lag,
            "isFuture": log.is_future_key,
        })
    });
    let error = check("", dir.error_code, None).err();
    // Print only the exception's class name.
    let error = error.map(|failure| with_class(&failure).split(':').next().map(str::to_owned));
    json!({
        "partitions": partitions.collect::<Vec<_>>(),
        "error": error,
        "logDir": &*dir.log_dir,
    })
}
