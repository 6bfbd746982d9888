//! `kafka-get-offsets`.

use std::collections::BTreeSet;

use super::error::with_class;
use super::options::{BOOTSTRAP_SERVER, BROKER_LIST, COMMAND_CONFIG, Options, Spec};
use super::{Exit, exit_with, invalid, parse, validate, with_cluster};
use crate::client::admin::offsets::{IsolationLevel, OffsetListing, OffsetSpec};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome, check, print_tool_error};
use crate::io::output::Out;
use crate::pattern::Pattern;

pub(super) const SPEC: Spec = Spec {
    about: "Prints offsets of partitions: TOPIC:PARTITION:OFFSET.",
    flags: &[("exclude-internal-topics", "Exclude internal topics")],
    values: &[
        BOOTSTRAP_SERVER,
        BROKER_LIST,
        COMMAND_CONFIG,
        ("partitions", "Only these partitions: 0,1"),
        (
            "time",
            "The offset of the first record at or after a timestamp in milliseconds; or \
             latest (-1, the default), earliest (-2), max-timestamp (-3), earliest-local (-4), \
             latest-tiered (-5), earliest-pending-upload (-6)",
        ),
        ("topic", "A regular expression for the topics; all by default"),
        (
            "topic-partitions",
            "Topic patterns with partition ranges: a:1,b:0-3,c,d:5-,e:-3; the upper bound is \
             exclusive",
        ),
    ],
    optional: &[],
};

/// Kafka's named offsets and their special ListOffsets timestamps.
const NAMED: [(&str, i64); 6] = [
    ("latest", -1),
    ("earliest", -2),
    ("max-timestamp", -3),
    ("earliest-local", -4),
    ("latest-tiered", -5),
    ("earliest-pending-upload", -6),
];

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    validate(&SPEC, options.missing(&["bootstrap-server"]))?;
    let done = time(&options).and_then(|at| {
        let rules = Rules::new(&options)?;
        with_cluster(&options, async |cluster, out| print(cluster, at, &rules, out).await)
    });
    exit_with(done, |failure| {
        print_tool_error(format_args!("Error occurred: {}", with_class(failure)))
    })
}

fn time(options: &Options) -> Outcome<OffsetSpec> {
    let text = options.value("time").unwrap_or("latest");
    let named = NAMED.iter().find(|(name, _)| *name == text).map(|(_, number)| *number);
    let number = named.or_else(|| text.parse().ok()).ok_or_else(|| {
        let names = NAMED.map(|(name, number)| format!("{number} or {name}")).join(" / ");
        invalid(format!(
            "Malformed time argument {text}. Please use {names}, or a specified long format timestamp"
        ))
    })?;
    Ok(if number == -1 { OffsetSpec::Latest } else { OffsetSpec::Time(number) })
}

/// Selects the partitions that match any of the rules.
struct Rules {
    rules: Vec<Rule>,
    internal: bool,
}

struct Rule {
    topic: Pattern,
    partitions: Partitions,
}

enum Partitions {
    /// A half-open range of partitions.
    Range(i32, i32),
    Only(BTreeSet<i32>),
}

impl Rules {
    fn new(options: &Options) -> Outcome<Self> {
        let internal = !options.has("exclude-internal-topics");
        if let Some(list) = options.value("topic-partitions") {
            if options.has("topic") || options.has("partitions") {
                let text = "--topic-partitions cannot be used with --topic or --partitions";
                return Err(invalid(text));
            }
            let rules = list.split(',').map(Rule::new).collect::<Outcome<_>>()?;
            return Ok(Self { rules, internal });
        }
        let partitions = match options.value("partitions").filter(|list| !list.is_empty()) {
            None => Partitions::Range(0, i32::MAX),
            Some(list) => {
                let numbers = list.split(',').map(|text| text.trim().parse());
                Partitions::Only(numbers.collect::<Result<_, _>>().map_err(|_| {
                    invalid(format!(
                        "--partitions expects a comma separated list of numeric partition ids, but \
                         received: {list}"
                    ))
                })?)
            }
        };
        let topic = pattern(options.value("topic").unwrap_or_default())?;
        Ok(Self { rules: vec![Rule { topic, partitions }], internal })
    }

    fn include(&self, topic: &str, partition: i32) -> Outcome<bool> {
        for rule in &self.rules {
            let within = match &rule.partitions {
                Partitions::Range(from, to) => (*from..*to).contains(&partition),
                Partitions::Only(numbers) => numbers.contains(&partition),
            };
            if within && rule.topic.is_match(topic)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Rule {
    /// Parses `topic`, `topic:1`, `topic:1-3`, `topic:1-` or `topic:-3`.
    fn new(text: &str) -> Outcome<Self> {
        let (topic, part) = text.split_once(':').unwrap_or((text, ""));
        let number = |text: &str, default| match text {
            "" => Ok(default),
            text => text.parse(),
        };
        let range = match part.split_once('-') {
            Some((from, to)) => number(from, 0).and_then(|from| Ok((from, number(to, i32::MAX)?))),
            None if part.is_empty() => Ok((0, i32::MAX)),
            None => part.parse().map(|one: i32| (one, one.saturating_add(1))),
        };
        let (from, to) =
            range.map_err(|_| invalid(format!("Invalid rule specification: {text}")))?;
        Ok(Self { topic: pattern(topic)?, partitions: Partitions::Range(from, to) })
    }
}

/// Compiles a topic pattern. An empty pattern matches every topic.
fn pattern(text: &str) -> Outcome<Pattern> {
    Pattern::topics(if text.is_empty() { ".*" } else { text })
}

async fn print(cluster: &mut Cluster, at: OffsetSpec, rules: &Rules, out: &mut Out) -> Outcome {
    let mut wanted = Vec::new();
    for topic in cluster.all_topics().await? {
        if topic.is_internal && !rules.internal {
            continue;
        }
        let name = topic.name.as_deref().unwrap_or_default();
        for index in topic.partitions.iter().map(|part| part.partition_index) {
            if rules.include(name, index)? {
                wanted.push((TopicPartition::new(name, index), at));
            }
        }
    }
    if wanted.is_empty() {
        let text = "Could not match any topic-partitions with the specified filters";
        return Err(Failure::NotFound(text.to_owned()));
    }
    let OffsetListing { found, errors, unreachable } =
        cluster.list_available_offsets(&wanted, IsolationLevel::default()).await?;
    for (partition, offset) in found {
        if let Some(offset) = offset {
            out.line(&format!("{}:{}:{offset}", partition.topic, partition.partition))?;
        }
    }
    out.flush()?;
    let skipped = errors.len();
    for (partition, code) in errors {
        if let Err(failure) = check("", code, None) {
            let why = with_class(&failure);
            print_tool_error(format_args!(
                "Skip getting offsets for topic-partition {partition} due to error: {why}"
            ));
        }
    }
    unreachable.map_or(Ok(()), Err)?;
    if skipped > 0 {
        return Err(Failure::Failed(format!("the offsets of {skipped} partition(s) are missing")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_name_topics_and_ranges_of_partitions() {
        let rules = |list: &str| Rules {
            rules: list.split(',').map(|text| Rule::new(text).unwrap()).collect(),
            internal: true,
        };
        for (list, topic, want) in [
            ("a:1", "a", &[1][..]),
            ("a:1-3", "a", &[1, 2][..]),
            ("a:-2", "a", &[0, 1][..]),
            ("a:3-", "a", &[3, 4][..]),
            ("a", "a", &[0, 1, 2, 3, 4][..]),
            (":0,b:4", "b", &[0, 4][..]),
            ("a.*:2", "ab", &[2][..]),
            ("a:2", "ab", &[][..]),
        ] {
            let rules = rules(list);
            let found: Vec<_> =
                (0..5).filter(|index| rules.include(topic, *index).unwrap()).collect();
            assert_eq!(found, want, "{list} {topic}");
        }
        assert!(Rule::new("a:z").is_err());
        assert!(Rule::new("a:1-z").is_err());
    }
}
