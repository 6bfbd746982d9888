//! `kafka-delete-records`.

use std::collections::BTreeMap;

use serde_json::Value;

use super::error::with_class;
use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::{Exit, exit, parse, validate, with_cluster};
use crate::client::TopicPartition;
use crate::failed;
use crate::failure::{Failure, Outcome};

pub(super) const SPEC: Spec = Spec {
    about: "Deletes the records before an offset in each given partition.",
    flags: &[],
    values: &[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        (
            "offset-json-file",
            "A file with the first offset to keep of each partition, -1 for none: \
             {\"partitions\": [{\"topic\": \"foo\", \"partition\": 1, \"offset\": 1}], \"version\": 1}; \
             required",
        ),
    ],
    optional: &[],
};

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    validate(&SPEC, options.missing(&["bootstrap-server", "offset-json-file"]))?;
    exit(run(&options))
}

fn run(options: &Options) -> Outcome {
    let path = options.value("offset-json-file").unwrap_or_default();
    let bytes = std::fs::read(path)
        .map(ottla_config::text::normalize)
        .map_err(|error| failed(format!("Unable to read file {path}: {error}")))?;
    let offsets = wanted(&bytes)?;
    with_cluster(options, async |cluster, out| {
        out.line("Executing records delete operation")?;
        let done = cluster.delete_records(&offsets).await?;
        out.line("Records delete operation completed:")?;
        for (partition, result) in &done {
            out.line(&match result {
                Ok(low) => format!("partition: {partition}\tlow_watermark: {low}"),
                Err(error) => format!("partition: {partition}\terror: {}", with_class(error)),
            })?;
        }
        let mut failures = done.into_values().filter_map(Result::err);
        failures.find(|failure| matches!(failure, Failure::Unreachable(_))).map_or(Ok(()), Err)
    })
}

/// Parses the partitions and offsets in the JSON file.
fn wanted(bytes: &[u8]) -> Outcome<BTreeMap<TopicPartition, i64>> {
    let value: Value = serde_json::from_slice(bytes)
        .map_err(|error| failed(format!("The input string is not a valid JSON: {error}")))?;
    if let Some(version) = value.get("version").filter(|version| version.as_i64() != Some(1)) {
        return Err(failed(format!("Not supported version field value {version}")));
    }
    let items = value.get("partitions").ok_or_else(|| failed("Missing partitions field"))?;
    let items = items.as_array().ok_or_else(|| failed("The partitions field is not an array"))?;
    let mut offsets = BTreeMap::new();
    let mut twice = Vec::new();
    for item in items {
        let field = |name: &str| {
            item.get(name).ok_or_else(|| failed(format!("No such field exists: `{name}`")))
        };
        let number = |name: &str| {
            let value = field(name)?;
            value.as_i64().ok_or_else(|| failed(format!("`{name}` is not an integer: {value}")))
        };
        let topic = field("topic")?;
        let topic =
            topic.as_str().ok_or_else(|| failed(format!("`topic` is not a string: {topic}")))?;
        let index = number("partition")?;
        let index = i32::try_from(index)
            .map_err(|_| failed(format!("`partition` is not a partition index: {index}")))?;
        let partition = TopicPartition::new(topic, index);
        if offsets.insert(partition.clone(), number("offset")?).is_some() {
            twice.push(partition.to_string());
        }
    }
    if !twice.is_empty() {
        let text = "Offset json file contains duplicate topic partitions";
        return Err(failed(format!("{text}: {}", twice.join(","))));
    }
    Ok(offsets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_names_partitions_once_with_their_offsets() {
        let read = |text: &str| wanted(text.as_bytes()).map_err(|failure| failure.to_string());
        let found = read(r#"{"partitions":[{"topic":"a","partition":1,"offset":5}],"version":1}"#);
        assert_eq!(found.unwrap(), BTreeMap::from([(TopicPartition::new("a", 1), 5)]));
        for (text, want) in [
            ("{", "The input string is not a valid JSON"),
            ("{}", "Missing partitions field"),
            (r#"{"partitions":[],"version":2}"#, "Not supported version field value 2"),
            (r#"{"partitions":[{"topic":"a","partition":1}]}"#, "No such field exists: `offset`"),
            (
                r#"{"partitions":[{"topic":"a","partition":1,"offset":1},{"topic":"a","partition":1,"offset":2}]}"#,
                "Offset json file contains duplicate topic partitions: a-1",
            ),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.starts_with(want), "{error}");
        }
    }
}
