//! Replacements for Kafka's command-line tools, with the same arguments, exit codes and script-readable
//! output. This module must not import `commands`.
//!
//! A tool is selected by the program's name (a link called `kafka-topics` or `kafka-topics.sh`) or by the
//! first argument: `ottla kafka-topics ...`. Options that only tune a JVM client are accepted and ignored.
//! Unsupported options and client properties that would change the result are rejected.

mod acls;
mod api_versions;
mod client_config;
mod client_metrics;
mod cluster;
mod configs;
mod console_consumer;
mod console_producer;
mod console_share_consumer;
mod consumer_groups;
mod consumer_perf;
mod delegation_tokens;
mod delete_records;
mod dump_log;
mod error;
mod features;
mod formatter;
mod get_offsets;
mod group_tool;
mod groups;
mod leader_election;
mod log_dirs;
mod options;
mod producer_perf;
mod quorum;
mod quotas;
mod reassign;
mod scram;
mod server_start;
mod server_stop;
mod share_groups;
mod storage;
mod streams_groups;
mod table;
mod terminal;
mod topics;
mod transactions;

use crate::client::Cluster;
use crate::failure::{Failure, Outcome, exit_code, print_tool_error};
use crate::io::output::Out;
use crate::kafka_tools::client_config::{Client, ClientConfig};
use crate::kafka_tools::options::Options;

/// A tool's name, options and entry point.
type Tool = (&'static str, &'static options::Spec, fn(&[String]) -> Exit);

/// The result of a tool. `Err` holds the exit code of an error that has already been printed.
type Exit<T = ()> = Result<T, u8>;

pub(crate) const TOOLS: &[Tool] = &[
    ("kafka-acls", &acls::SPEC, acls::main),
    ("kafka-broker-api-versions", &api_versions::SPEC, api_versions::main),
    ("kafka-client-metrics", &client_metrics::SPEC, client_metrics::main),
    ("kafka-cluster", &cluster::SPEC, cluster::main),
    ("kafka-configs", &configs::SPEC, configs::main),
    ("kafka-console-consumer", &console_consumer::SPEC, console_consumer::main),
    ("kafka-console-producer", &console_producer::SPEC, console_producer::main),
    ("kafka-console-share-consumer", &console_share_consumer::SPEC, console_share_consumer::main),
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
    ("kafka-share-groups", &share_groups::SPEC, share_groups::main),
    ("kafka-storage", &storage::SPEC, storage::main),
    ("kafka-streams-groups", &streams_groups::SPEC, streams_groups::main),
    ("kafka-topics", &topics::SPEC, topics::main),
    ("kafka-transactions", &transactions::SPEC, transactions::main),
];

/// Runs the Kafka tool that the arguments name and returns its exit code, or `None` if they name no tool. An
/// unknown `kafka-*` name is reported here, because clap's error for it would be confusing.
pub(crate) fn run(arguments: &[String]) -> Option<u8> {
    let (name, rest) = called(arguments)?;
    let Some((_, _, run)) = TOOLS.iter().find(|(tool, ..)| *tool == name) else {
        print_tool_error(unknown(name));
        return Some(UNKNOWN_TOOL);
    };
    Some(run(rest).err().unwrap_or(0))
}

/// Returns the tool's name and its arguments. The name is the program name or the first argument.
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

const PREFIX: &str = "kafka-";
/// The exit code for an unknown tool, the same as for an `ottla` usage error.
const UNKNOWN_TOOL: u8 = 2;

/// Strips the directory and `.sh` from a program name.
fn tool_name(name: &str) -> &str {
    let name = name.rsplit('/').next().unwrap_or(name);
    name.strip_suffix(".sh").unwrap_or(name)
}

fn unknown(name: &str) -> String {
    let tools: Vec<_> = TOOLS.iter().map(|(tool, ..)| format!("  {tool}")).collect();
    format!("ottla: unknown tool {name}; the supported Kafka tools are:\n{}", tools.join("\n"))
}

/// Waits for a broker, and runs the `work` of an admin tool. A closed output neither interrupts it nor hides its failure.
fn with_cluster(
    options: &Options,
    work: impl AsyncFnOnce(&mut Cluster, &mut Out) -> Outcome,
) -> Outcome {
    ClientConfig::new(options, Client::Admin, &[])?.run(options, async |cluster, out| {
        out.outlive_reader();
        work(cluster, out).await
    })
}

/// Parses the arguments. Prints a usage error, the help or the version itself, and returns `Err(exit code)`.
fn parse(spec: &options::Spec, arguments: &[String]) -> Exit<Options> {
    let options = Options::parse(spec, arguments).or_else(|error| usage(spec, &error))?;
    if options.has("help") {
        println!("{}", spec.help());
        return Err(0);
    }
    if options.has("version") {
        println!("{} (ottla {})", KAFKA_VERSION, ottla_health::version::full());
        return Err(0);
    }
    Ok(options)
}

/// The Kafka release whose tools are emulated.
pub(crate) const KAFKA_VERSION: &str = "4.4.0";

/// Formats items as a comma-separated list without spaces, as Kafka's tools do.
fn join<T: ToString>(all: impl IntoIterator<Item = T>) -> String {
    join_with(all, ",")
}

pub(crate) fn join_with<T: ToString>(all: impl IntoIterator<Item = T>, separator: &str) -> String {
    all.into_iter().map(|one| one.to_string()).collect::<Vec<_>>().join(separator)
}

/// A failure caused by an invalid argument.
fn invalid(text: impl Into<String>) -> Failure {
    Failure::Usage(text.into())
}

/// Prints a usage error and the help, and returns exit code 1 as Kafka's tools do.
fn usage<T>(spec: &options::Spec, error: &str) -> Exit<T> {
    print_tool_error(format_args!("{error}\n{}", spec.help()));
    Err(1)
}

/// If `error` is set, prints it with [`usage`] and returns exit code 1.
fn validate(spec: &options::Spec, error: Option<String>) -> Exit {
    error.map_or(Ok(()), |error| usage(spec, &error))
}

/// Converts the outcome to an exit code. Prints failures to standard error, except a signal or a closed
/// output.
fn exit(done: Outcome) -> Exit {
    match done {
        Err(failure @ Failure::Signal(_)) => Err(exit_code(&failure)),
        done => exit_with(done, |failure| print_tool_error(error::with_class(failure))),
    }
}

/// Like [`exit`], for a tool that also prints its failures on standard output, except those of its arguments.
fn exit_command(name: &str, done: Outcome) -> Exit {
    match done {
        Err(Failure::Usage(_)) => exit(done),
        _ => exit_with(done, |failure| error::print_for_command(name, failure)),
    }
}

/// Prints a failure with `print` and returns exit code 1. A closed output counts as success.
fn exit_with(done: Outcome, print: impl FnOnce(&Failure)) -> Exit {
    match done {
        Ok(()) | Err(Failure::OutputClosed) => Ok(()),
        Err(failure) => {
            print(&failure);
            Err(1)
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
    fn an_unknown_tool_lists_the_known_ones() {
        assert_eq!(run(&words(&["/usr/bin/kafka-topicss.sh", "--list"])), Some(UNKNOWN_TOOL));
        assert_eq!(run(&words(&["ottla", "kafka-xyz"])), Some(UNKNOWN_TOOL));
        let text = unknown("kafka-xyz");
        assert!(text.starts_with("ottla: unknown tool kafka-xyz"), "{text}");
        assert!(TOOLS.iter().all(|(tool, ..)| text.contains(&format!("\n  {tool}"))), "{text}");
    }

    #[test]
    fn every_option_of_every_tool_has_help_text() {
        for (tool, spec, _) in TOOLS {
            for ((name, words), _) in spec.words() {
                let apart = words.len() > 4 && !words.ends_with('.') && words.trim() == words;
                assert!(apart && words != name, "{tool} --{name}: {words:?}");
            }
        }
    }
}
