//! Kafka's own tools by their names: their usual arguments, what scripts read from their output, and
//! their exit codes.
//!
//! Chosen by the name of the program (a link called `kafka-topics` or `kafka-topics.sh`), or as the
//! first argument: `ottla kafka-topics ...`. Arguments that only tune a JVM client are taken and have no
//! effect; those that would change what happens and are not there are refused.

mod acls;

mod api_versions;
mod client_config;
mod client_metrics;
mod cluster;
mod configs;
mod console_consumer;
mod console_producer;
mod consumer_groups;
mod consumer_perf;
mod delegation_tokens;
mod delete_records;
mod dump_log;
mod error;
mod features;
mod formatter;
mod get_offsets;
mod groups;
mod leader_election;
mod log_dirs;
mod options;
mod producer_perf;
mod quorum;
mod quotas;
pub(crate) mod reassign;
mod scram;
mod server_start;
mod server_stop;
mod storage;
mod table;
mod topics;
mod transactions;

use std::time::Duration;

use crate::client::{Access, Cluster, Target};
use crate::commands::block_on;
use crate::failure::{Failure, Outcome, tell_as_kafka};
use crate::io::output::Out;
use crate::kafka_tools::options::Options;
use crate::properties::Properties;

/// What a JVM client gives a request before it gives up: `default.api.timeout.ms`.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A tool: its name, its options, and what it does with its arguments.
type Tool = (&'static str, &'static options::Spec, fn(&[String]) -> u8);

/// The tools, by name.
pub(crate) const TOOLS: &[Tool] = &[
    ("kafka-acls", &acls::SPEC, acls::main),
    ("kafka-broker-api-versions", &api_versions::SPEC, api_versions::main),
    ("kafka-client-metrics", &client_metrics::SPEC, client_metrics::main),
    ("kafka-cluster", &cluster::SPEC, cluster::main),
    ("kafka-configs", &configs::SPEC, configs::main),
    ("kafka-console-consumer", &console_consumer::SPEC, console_consumer::main),
    ("kafka-console-producer", &console_producer::SPEC, console_producer::main),
    ("kafka-consumer-groups", &consumer_groups::SPEC, consumer_groups::main),
    ("kafka-consumer-perf-test", &consumer_perf::SPEC, consumer_perf::main),
    ("kafka-delegation-tokens", &delegation_tokens::SPEC, delegation_tokens::main),
    ("kafka-delete-records", &delete_records::SPEC, delete_records::main),
    ("kafka-dump-log", &dump_log::SPEC, dump_log::main),
    ("kafka-features", &features::SPEC, features::main),
    ("kafka-get-offsets", &get_offsets::SPEC, get_offsets::main),
    ("kafka-groups", &groups::SPEC, groups::main),
    ("kafka-leader-election", &leader_election::SPEC, leader_election::main),
    ("kafka-log-dirs", &log_dirs::SPEC, log_dirs::main),
    ("kafka-metadata-quorum", &quorum::SPEC, quorum::main),
    ("kafka-producer-perf-test", &producer_perf::SPEC, producer_perf::main),
    ("kafka-reassign-partitions", &reassign::SPEC, reassign::main),
    ("kafka-server-start", &server_start::SPEC, server_start::main),
    ("kafka-server-stop", &server_stop::SPEC, server_stop::main),
    ("kafka-storage", &storage::SPEC, storage::main),
    ("kafka-topics", &topics::SPEC, topics::main),
    ("kafka-transactions", &transactions::SPEC, transactions::main),
];

/// The exit code of the tool that the arguments call, if they do.
///
/// A name that begins as Kafka's tools do and is none of them ends here too: as a command of its own it
/// would be told that some argument is unexpected.
pub(crate) fn run(arguments: &[String]) -> Option<u8> {
    let (name, rest) = called(arguments)?;
    match TOOLS.iter().find(|(tool, ..)| *tool == name) {
        Some((_, _, run)) => Some(run(rest)),
        None => {
            tell_as_kafka(unknown(name));
            Some(UNKNOWN_TOOL)
        }
    }
}

/// The tool's name that a command line calls, by a link or as the first argument, and its arguments.
fn called(arguments: &[String]) -> Option<(&str, &[String])> {
    let (program, rest) = arguments.split_first()?;
    let program = tool_name(program);
    if program.starts_with(PREFIX) {
        return Some((program, rest));
    }
    let (first, rest) = rest.split_first()?;
    let name = tool_name(first);
    name.starts_with(PREFIX).then_some((name, rest))
}

/// What the names of Kafka's tools begin with.
const PREFIX: &str = "kafka-";
/// The exit code for a tool that is not there: wrong usage of `ottla`.
const UNKNOWN_TOOL: u8 = 2;

/// A program's or an argument's name without its directory and `.sh`.
fn tool_name(name: &str) -> &str {
    let name = name.rsplit('/').next().unwrap_or(name);
    name.strip_suffix(".sh").unwrap_or(name)
}

/// Says which tools there are.
fn unknown(name: &str) -> String {
    let tools: Vec<_> = TOOLS.iter().map(|(tool, ..)| format!("  {tool}")).collect();
    format!("ottla: {name} is none of the tools of Kafka that are here:\n{}", tools.join("\n"))
}

/// Connects and works; `--timeout` bounds each thing that is asked.
fn with_cluster(
    options: &Options,
    work: impl AsyncFnOnce(&mut Cluster, &mut Out) -> Outcome,
) -> Outcome {
    let millis = options.value("timeout").and_then(|text| text.parse().ok());
    within(options, millis.map_or(TIMEOUT, Duration::from_millis), work)
}

/// Connects to where `--bootstrap-server` or `--bootstrap-controller` points, with what `--command-config` says, and works; for
/// tools whose `--timeout` is something else.
fn within(
    options: &Options,
    timeout: Duration,
    work: impl AsyncFnOnce(&mut Cluster, &mut Out) -> Outcome,
) -> Outcome {
    let controllers = options.value("bootstrap-controller");
    let servers = controllers.or_else(|| options.value("bootstrap-server")).unwrap_or_default();
    let target = target(servers, timeout, options.client()?)?;
    at(Target { are_controllers: controllers.is_some(), ..target }, work)
}

/// Some servers, and how a client with these properties is let in.
fn target(servers: &str, timeout: Duration, client: &Properties) -> Outcome<Target> {
    let access = Access::new(client).map_err(Failure::Failed)?;
    Ok(Target::parse(servers, timeout).map_err(Failure::Usage)?.with(access))
}

/// Connects to the first server that answers, and works.
fn at(target: Target, work: impl AsyncFnOnce(&mut Cluster, &mut Out) -> Outcome) -> Outcome {
    let mut out = Out::of_kafka_tool();
    block_on(async {
        let mut cluster = Cluster::connect(target).await?;
        let done = work(&mut cluster, &mut out).await;
        out.flush()?;
        done
    })?
}

/// Parses the arguments; usage errors, `--help` and `--version` end here, with an exit code.
fn parse(spec: &options::Spec, arguments: &[String]) -> Result<Options, u8> {
    let options = Options::parse(spec, arguments).map_err(|error| usage(spec, &error))?;
    if options.has("help") {
        println!("{}", spec.help());
        return Err(0);
    }
    if options.has("version") {
        println!("{} (ottla {})", KAFKA_VERSION, env!("CARGO_PKG_VERSION"));
        return Err(0);
    }
    Ok(options)
}

/// The Kafka release whose tools these are like.
const KAFKA_VERSION: &str = "4.4.0";

/// Tells a usage error. Kafka's tools exit with 1 then.
fn usage(spec: &options::Spec, error: &str) -> u8 {
    tell_as_kafka(format_args!("{error}\n{}", spec.help()));
    1
}

/// The exit code of what was done, after the failure was told on standard error.
fn exit(done: Outcome) -> u8 {
    match done {
        Ok(()) | Err(Failure::OutputClosed) => 0,
        Err(failure @ Failure::Signal(_)) => failure.exit_code(),
        Err(failure) => {
            tell_as_kafka(error::with_class(&failure));
            1
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(words: &[&str]) -> Vec<String> {
        words.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_tool_is_called_by_a_link_or_as_the_first_argument() {
        for name in ["kafka-topics", "/usr/bin/kafka-topics", "./kafka-topics.sh"] {
            assert_eq!(run(&words(&[name, "--version"])), Some(0), "{name}");
            assert_eq!(run(&words(&["ottla", name, "--version"])), Some(0), "{name}");
        }
        assert_eq!(run(&words(&["ottla", "topic"])), None);
        assert_eq!(run(&words(&["ottla"])), None);
    }

    #[test]
    fn a_tool_that_is_not_there_is_answered_with_those_that_are() {
        assert_eq!(run(&words(&["/usr/bin/kafka-topicss.sh", "--list"])), Some(UNKNOWN_TOOL));
        assert_eq!(run(&words(&["ottla", "kafka-xyz"])), Some(UNKNOWN_TOOL));
        let text = unknown("kafka-xyz");
        assert!(text.starts_with("ottla: kafka-xyz is none"), "{text}");
        assert!(TOOLS.iter().all(|(tool, ..)| text.contains(&format!("\n  {tool}"))), "{text}");
    }

    #[test]
    fn every_option_of_every_tool_has_its_words() {
        for (tool, spec, _) in TOOLS {
            for ((name, words), _) in spec.words() {
                let apart = words.len() > 4 && !words.ends_with('.') && words.trim() == words;
                assert!(apart && words != name, "{tool} --{name}: {words:?}");
            }
        }
    }
}
