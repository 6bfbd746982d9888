//! Parses, validates, generates and renders the JSON files of `kafka-reassign-partitions`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::client::TopicPartition;
use crate::client::admin::log_dirs::Replica;
use crate::client::admin::reassignments::Assignment;
use crate::client::admin::validate;
use crate::failed;
use crate::failure::{Failure, Outcome, print_tool_error};
use crate::kafka_tools::{join, join_with};

/// The `log_dirs` value that lets the broker choose the directory.
const ANY: &str = "any";

pub(super) type Directories = BTreeMap<Replica, String>;

/// The content of `--reassignment-json-file`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    /// The partitions and replicas in file order, including duplicates.
    listed: Vec<(TopicPartition, Vec<i32>)>,
    pub(super) directories: Directories,
}

impl Plan {
    pub(super) fn parse(bytes: &[u8]) -> Outcome<Self> {
        let mut plan = Self::default();
        let items = items(bytes, "partitions")?;
        let names = items.iter().filter_map(Value::as_object).flat_map(|item| item.keys());
        let known = ["topic", "partition", "replicas", "log_dirs"];
        if let Err(error) = validate::fields("field", names, &known) {
            print_tool_error(format_args!("WARN Ignoring the {error}"));
        }
        for item in items {
            let index = field(&item, "partition")?;
            let index = id(index).ok_or_else(|| wrong("partition", index))?;
            let partition = TopicPartition::new(text(&item, "topic")?, index);
            let replicas = list(&item, "replicas", id)?;
            let directories = match item.get("log_dirs") {
                Some(_) => list(&item, "log_dirs", |value| value.as_str().map(str::to_owned))?,
                None => vec![ANY.to_owned(); replicas.len()],
            };
            if replicas.len() != directories.len() {
                return Err(failed(format!(
                    "Size of replicas list {replicas:?} is different from size of log dirs list \
                     {directories:?} for partition {partition}"
                )));
            }
            let named = replicas.iter().zip(directories).filter(|(_, directory)| directory != ANY);
            plan.directories.extend(named.map(|(&broker, directory)| {
                (Replica { broker, partition: partition.clone() }, directory)
            }));
            plan.listed.push((partition, replicas));
        }
        Ok(plan)
    }

    /// The assignment, in which the last entry for a partition wins.
    pub(super) fn assignment(&self) -> Assignment {
        self.listed.iter().cloned().collect()
    }

    /// Returns the validated assignment. Fails on an empty list, or a duplicate partition or replica.
    pub(super) fn checked(&self) -> Outcome<Assignment> {
        if self.listed.is_empty() {
            return Err(failed("Partition reassignment list cannot be empty"));
        }
        if self.listed.iter().any(|(_, replicas)| replicas.is_empty()) {
            return Err(failed("Partition replica list cannot be empty"));
        }
        let twice = repeated(self.listed.iter().map(|(partition, _)| partition));
        if !twice.is_empty() {
            let twice = join(&twice);
            return Err(failed(format!(
                "Partition reassignment contains duplicate topic partitions: {twice}"
            )));
        }
        let twice = self.listed.iter().map(|(partition, ids)| (partition, repeated(ids)));
        let twice = twice.filter(|(_, ids)| !ids.is_empty());
        let twice = twice.map(|(partition, ids)| {
            format!("{partition} contains multiple entries for {}", join(&ids))
        });
        let twice = join_with(twice, ". ");
        if twice.is_empty() {
            Ok(self.assignment())
        } else {
            Err(failed(format!(
                "Partition replica lists may not contain duplicate entries: {twice}"
            )))
        }
    }
}

/// The topics of `--topics-to-move-json-file`.
pub(super) fn topics(bytes: &[u8]) -> Outcome<Vec<String>> {
    let topics: Vec<_> =
        items(bytes, "topics")?.iter().map(|item| text(item, "topic")).collect::<Outcome<_>>()?;
    let twice = repeated(&topics);
    if !twice.is_empty() {
        let text = "List of topics to reassign contains duplicate entries";
        return Err(failed(format!("{text}: {}", join(twice))));
    }
    Ok(topics)
}

/// Parses a JSON file, whose `version` must be 1 if present, and returns the array in its field `name`.
fn items(bytes: &[u8], name: &str) -> Outcome<Vec<Value>> {
    let file: Value = serde_json::from_slice(bytes).map_err(|e| failed(format!("no JSON: {e}")))?;
    let version = file.get("version").unwrap_or(&Value::Null);
    if !version.is_null() && version.as_i64() != Some(1) {
        return Err(failed(format!("Not supported version field value {version}")));
    }
    match file.get(name) {
        None => Ok(Vec::new()),
        Some(Value::Array(items)) => Ok(items.clone()),
        Some(other) => Err(failed(format!("{name}: a list is expected, not {other}"))),
    }
}

fn field<'a>(item: &'a Value, name: &str) -> Outcome<&'a Value> {
    item.get(name).ok_or_else(|| failed(format!("No such field exists: `{name}` in {item}")))
}

fn wrong(name: &str, value: &Value) -> Failure {
    failed(format!("{name}: invalid value {value}"))
}

fn text(item: &Value, name: &str) -> Outcome<String> {
    let value = field(item, name)?;
    value.as_str().map(str::to_owned).ok_or_else(|| wrong(name, value))
}

fn list<T>(item: &Value, name: &str, read: fn(&Value) -> Option<T>) -> Outcome<Vec<T>> {
    let value = field(item, name)?;
    let items = value.as_array().and_then(|items| items.iter().map(read).collect());
    items.ok_or_else(|| wrong(name, value))
}

fn id(value: &Value) -> Option<i32> {
    i32::try_from(value.as_i64()?).ok()
}

/// The items that occur more than once.
pub(super) fn repeated<T: Ord>(all: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    all.into_iter().filter_map(|one| seen.replace(one)).collect()
}

/// Renders an assignment in the format of `--reassignment-json-file`.
pub(super) fn render(assignment: &Assignment, directories: &Directories) -> String {
    let rows = assignment.iter().map(|(partition, replicas)| {
        let directory = |&broker: &i32| {
            let replica = Replica { broker, partition: partition.clone() };
            directories.get(&replica).map_or(ANY, String::as_str)
        };
        json!({
            "topic": partition.topic,
            "partition": partition.partition,
            "replicas": replicas,
            "log_dirs": replicas.iter().map(directory).collect::<Vec<_>>(),
        })
    });
    json!({"version": 1, "partitions": rows.collect::<Vec<_>>()}).to_string()
}

/// Assigns replicas round-robin: each partition gets consecutive brokers from a list that alternates racks.
pub(super) fn spread(
    current: &Assignment,
    brokers: &[(i32, Option<String>)],
) -> Outcome<Assignment> {
    let ring = ring(brokers);
    let replicas_of = |(partition, replicas): (&TopicPartition, &Vec<i32>)| {
        if replicas.len() > ring.len() {
            return Err(failed(format!(
                "The target replication factor of {} cannot be reached because only {} broker(s) are \
                 registered.",
                replicas.len(),
                ring.len()
            )));
        }
        let start = usize::try_from(partition.partition).unwrap_or_default();
        let chosen = ring.iter().copied().cycle().skip(start % ring.len().max(1));
        Ok((partition.clone(), chosen.take(replicas.len()).collect()))
    };
    current.iter().map(replicas_of).collect()
}

/// Orders brokers by taking one from each rack in turn.
fn ring(brokers: &[(i32, Option<String>)]) -> Vec<i32> {
    let mut racks: BTreeMap<&Option<String>, Vec<i32>> = BTreeMap::new();
    for (id, rack) in brokers {
        racks.entry(rack).or_default().push(*id);
    }
    let longest = racks.values().map(Vec::len).max().unwrap_or(0);
    let turn = |turn: usize| racks.values().filter_map(move |ids| ids.get(turn).copied());
    (0..longest).flat_map(turn).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assignment(rows: &[(&str, i32, &[i32])]) -> Assignment {
        let row = |(topic, index, ids): &(&str, i32, &[i32])| {
            (TopicPartition::new(*topic, *index), ids.to_vec())
        };
        rows.iter().map(row).collect()
    }

    #[test]
    fn what_is_rendered_is_read_back() {
        let want = assignment(&[("a", 0, &[1, 2]), ("a", 10, &[3])]);
        let replica = Replica { broker: 2, partition: TopicPartition::new("a", 0) };
        let directories = Directories::from([(replica, "/d".to_owned())]);
        let plan = Plan::parse(render(&want, &directories).as_bytes()).unwrap();
        assert_eq!((plan.checked().unwrap(), plan.directories), (want, directories));
    }

    #[test]
    fn files_that_cannot_be_carried_out_say_why() {
        let error = |partitions: &str| {
            let file = format!(r#"{{"version":1,"partitions":[{partitions}]}}"#);
            Plan::parse(file.as_bytes()).and_then(|plan| plan.checked()).unwrap_err().to_string()
        };
        let one = r#"{"topic":"t","partition":0,"replicas":[1]}"#;
        for (partitions, want) in [
            ("", "Partition reassignment list cannot be empty"),
            (
                r#"{"topic":"t","partition":0,"replicas":[]}"#,
                "Partition replica list cannot be empty",
            ),
            (&format!("{one},{one}"), "duplicate topic partitions: t-0"),
            (
                r#"{"topic":"t","partition":0,"replicas":[1,2,1]}"#,
                "t-0 contains multiple entries for 1",
            ),
            (
                r#"{"topic":"t","partition":0,"replicas":[1],"log_dirs":[]}"#,
                "is different from size",
            ),
            (r#"{"topic":"t","replicas":[1]}"#, "No such field exists: `partition`"),
            (r#"{"topic":"t","partition":0,"replicas":["x"]}"#, "replicas: invalid value"),
        ] {
            let found = error(partitions);
            assert!(found.contains(want), "{partitions}: {found}");
        }
        let error = Plan::parse(br#"{"version":2}"#).unwrap_err().to_string();
        assert_eq!(error, "Not supported version field value 2");
        assert!(
            Plan::parse(b"x").is_err()
                && topics(br#"{"topics":[{"topic":"a"},{"topic":"a"}]}"#).is_err()
        );
    }

    #[test]
    fn replicas_are_spread_over_brokers_and_racks() {
        let current = assignment(&[("t", 0, &[1, 2]), ("t", 1, &[1, 2]), ("t", 2, &[1, 2])]);
        let rack = |id, name: &str| (id, Some(name.to_owned()));
        let brokers = [rack(1, "a"), rack(2, "a"), rack(3, "b"), rack(4, "b")];
        let want = assignment(&[("t", 0, &[1, 3]), ("t", 1, &[3, 2]), ("t", 2, &[2, 4])]);
        assert_eq!(spread(&current, &brokers).unwrap(), want);
        let error = spread(&current, &[(1, None)]).unwrap_err().to_string();
        assert!(error.contains("replication factor of 2"), "{error}");
        assert!(spread(&current, &[]).is_err());
    }
}
