//! `kafka-leader-election`.

use ottla_protocol::ErrorCode;
use serde_json::Value;

use super::error::with_class;
use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::{Exit, exit, invalid, parse, usage, with_cluster};
use crate::client::TopicPartition;
use crate::client::admin::partitions::ElectionType;
use crate::failure::{Failure, Outcome, file_error};

pub(super) const SPEC: Spec = Spec {
    about: "Triggers leader elections for partitions.",
    flags: &[("all-topic-partitions", "All partitions that are eligible for the election")],
    values: &[
        ("admin.config", "Deprecated: use --command-config"),
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        (
            "election-type",
            "preferred elects the first replica; unclean elects any replica of a leaderless \
             partition, which may lose records; required",
        ),
        ("partition", "With --topic: the partition"),
        (
            "path-to-json-file",
            "A file with partitions: {\"partitions\": [{\"topic\": \"foo\", \"partition\": 1}]}",
        ),
        ("topic", "The topic of --partition"),
    ],
    optional: &[],
};

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    if !options.has("bootstrap-server") {
        return usage(&SPEC, "Missing required option(s): bootstrap-server");
    }
    exit(elect(&options))
}

/// The selected partitions; `None` means all.
fn partitions(options: &Options) -> Outcome<Option<Vec<TopicPartition>>> {
    let selectors = ["topic", "all-topic-partitions", "path-to-json-file"];
    if selectors.iter().filter(|name| options.has(name)).count() != 1 {
        let selectors = selectors.join(", ");
        return Err(invalid(format!(
            "One and only one of the following options is required: {selectors}"
        )));
    }
    if let Some(path) = options.value("path-to-json-file") {
        let bytes = std::fs::read(path)
            .map(ottla_config::text::normalize)
            .map_err(|error| file_error(path.as_ref(), &error))?;
        return listed(&bytes).map(Some);
    }
    let Some(topic) = options.value("topic") else { return Ok(None) };
    let missing = || invalid("Missing required option(s): partition");
    Ok(Some(vec![TopicPartition::new(topic, options.number("partition")?.ok_or_else(missing)?)]))
}

/// Parses the partitions in the JSON file.
fn listed(bytes: &[u8]) -> Outcome<Vec<TopicPartition>> {
    let wrong = |text: String| invalid(format!("Invalid replica election data: {text}"));
    let value: Value = serde_json::from_slice(bytes).map_err(|error| wrong(error.to_string()))?;
    let items = value.get("partitions").and_then(Value::as_array);
    let items = items.ok_or_else(|| wrong("a list of partitions is missing".to_owned()))?;
    let partition = |item: &Value| {
        let topic = item.get("topic")?.as_str()?;
        Some(TopicPartition::new(topic, i32::try_from(item.get("partition")?.as_i64()?).ok()?))
    };
    items.iter().map(|item| partition(item).ok_or_else(|| wrong(item.to_string()))).collect()
}

fn elect(options: &Options) -> Outcome {
    let missing = || invalid("Missing required option(s): election-type");
    let name = options.value("election-type").ok_or_else(missing)?.to_uppercase();
    let kind = match name.as_str() {
        "PREFERRED" => ElectionType::Preferred,
        "UNCLEAN" => ElectionType::Unclean,
        _ => {
            return Err(invalid(format!("Cannot parse argument '{name}' of option election-type")));
        }
    };
    let partitions = partitions(options)?;
    with_cluster(options, async |cluster, out| {
        let (mut done, mut valid, mut failed) = (Vec::new(), Vec::new(), Vec::new());
        let results = cluster.elect_leaders(kind, partitions.as_deref()).await;
        match &results {
            Err(Failure::Unreachable(_)) => out.line("Timeout waiting for election results")?,
            Err(failure) if failure.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                out.line("Not authorized to perform leader election")?;
            }
            _ => {}
        }
        for (partition, result) in results? {
            match result {
                Ok(()) => done.push(partition.to_string()),
                Err(failure) if failure.code() == Some(ErrorCode::ElectionNotNeeded) => {
                    valid.push(partition.to_string())
                }
                Err(failure) => failed.push((partition, with_class(&failure))),
            }
        }
        if !done.is_empty() {
            let done = done.join(", ");
            out.line(&format!(
                "Successfully completed leader election ({name}) for partitions {done}"
            ))?;
        }
        if !valid.is_empty() {
            let valid = valid.join(", ");
            out.line(&format!("Valid replica already elected for partitions {valid}"))?;
        }
        for (partition, why) in &failed {
            out.line(&format!(
                "Error completing leader election ({name}) for partition: {partition}: {why}"
            ))?;
        }
        match failed.len() {
            0 => Ok(()),
            count => Err(Failure::Failed(format!("{count} replica(s) could not be elected"))),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_lists_partitions() {
        let found = listed(br#"{"partitions":[{"topic":"a","partition":2}]}"#).unwrap();
        assert_eq!(found, [TopicPartition::new("a", 2)]);
        assert!(listed(b"{}").is_err());
        assert!(listed(br#"{"partitions":[{"topic":"a"}]}"#).is_err());
    }
}
