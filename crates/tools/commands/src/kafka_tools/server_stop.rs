//! `kafka-server-stop`.
//!
//! Kafka's script searches the command lines of all processes for a word. This tool stops only a process that
//! runs this same executable as a broker, for the same user, and outside any container. It signals through a
//! pidfd if the kernel has those, so it cannot hit another process that has reused the pid. The portable platform
//! layer cannot do either, so the tool fails there.

use std::ffi::OsString;

use ottla_platform::{Errno, Sibling, Signal};
use ottla_server::Options as Configuration;

use super::options::{Options, Spec};
use super::terminal::print_line;
use super::{Exit, exit, parse};
use crate::failed;
use crate::failure::{Failure, Outcome, print_tool_error};

pub(super) const SPEC: Spec = Spec {
    about: "usage: kafka-server-stop [--process-role=<role>] [--node-id=<id>]\nSends SIGTERM, \
             or $SIGNAL, to this user's Ottla brokers, without waiting for them to exit.",
    flags: &[],
    values: &[
        ("process-role", "Only nodes whose process.roles is this: broker, controller, or both"),
        ("node-id", "Only the node with this node.id; overrides --process-role"),
    ],
    optional: &[],
};

struct Broker {
    process: Sibling,
    /// The configuration from the broker's command line.
    configuration: Configuration,
}

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    if options.has("node-id") && options.has("process-role") {
        exit(print_line("--node-id takes precedence over --process-role"))?;
    }
    match stop(&options) {
        // `Exit` carries any exit code in `Err`, including 0.
        Ok(code) => Err(code),
        Err(failure) => exit(Err(failure)),
    }
}

/// Signals the selected brokers. Returns the same exit code as Kafka's script.
fn stop(options: &Options) -> Outcome<u8> {
    let signal = signal()?;
    let brokers = brokers()?;
    if brokers.is_empty() {
        print_line("No kafka server to stop")?;
        return Ok(1);
    }
    let mut failures = Vec::new();
    let mut stopped = 0;
    for broker in brokers {
        let pid = broker.process.pid;
        match is_selected(&broker, options) {
            Ok(true) => match broker.process.signal(signal) {
                Ok(()) => stopped += 1,
                // The process has already exited.
                Err(Errno::SRCH) => {}
                Err(error) => failures.push(format!("process {pid}: {error}")),
            },
            Ok(false) => {}
            Err(why) => failures.push(format!("skipping process {pid}: {why}")),
        }
    }
    if !failures.is_empty() {
        return Err(Failure::Failed(failures.join("\n")));
    }
    if stopped == 0 {
        // Kafka's script also exits with 0 here, but prints nothing.
        print_tool_error("No running broker matches the given options");
    }
    Ok(0)
}

/// The signal in the `SIGNAL` variable, as in Kafka's script.
fn signal() -> Outcome<Signal> {
    let name = std::env::var("SIGNAL").unwrap_or_default();
    match name.trim_start_matches("SIG") {
        "" | "TERM" | "15" => Ok(Signal::TERM),
        "INT" | "2" => Ok(Signal::INT),
        "KILL" | "9" => Ok(Signal::KILL),
        _ => Err(Failure::Usage(format!("unsupported SIGNAL={name}: expected TERM, INT or KILL"))),
    }
}

/// Whether the broker matches `--node-id` or `--process-role`.
fn is_selected(broker: &Broker, options: &Options) -> Result<bool, String> {
    let (node, role) = (options.value("node-id"), options.value("process-role"));
    if node.is_none() && role.is_none() {
        return Ok(true);
    }
    let config = broker.configuration.load().map_err(|error| error.to_string())?.config;
    if let Some(node) = node {
        return Ok(node.parse() == Ok(config.node_id()));
    }
    Ok(roles(role.unwrap_or_default()) == roles(config.text("process.roles").unwrap_or_default()))
}

fn roles(list: &str) -> Vec<String> {
    let mut roles: Vec<_> = list.split(',').map(|role| role.trim().to_lowercase()).collect();
    roles.sort_unstable();
    roles
}

/// Finds the broker processes of this executable and this user.
fn brokers() -> Outcome<Vec<Broker>> {
    let siblings = ottla_platform::siblings().map_err(|error| {
        failed(format!("failed to list processes: {error}; stop the broker with `kill PID`"))
    })?;
    Ok(siblings.into_iter().filter_map(broker).collect())
}

fn broker(process: Sibling) -> Option<Broker> {
    let mut configuration = started_with(&process.arguments)?;
    if let Some(path) = configuration.config.take() {
        configuration.config = Some(process.directory.as_ref()?.join(path));
    }
    Some(Broker { process, configuration })
}

/// The broker configuration of a command line, or `None` if it does not start a broker.
fn started_with(words: &[OsString]) -> Option<Configuration> {
    let texts: Vec<_> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    match super::called(&texts) {
        Some(("kafka-server-start", rest)) => super::server_start::started_with(rest),
        Some(_) => None,
        None => crate::args::started_with(words),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn started(line: &str) -> Option<Configuration> {
        let words: Vec<_> = line.split(' ').map(OsString::from).collect();
        started_with(&words)
    }

    #[test]
    fn only_the_command_lines_that_run_a_broker_count() {
        let file = |line| started(line).unwrap().config.unwrap();
        assert_eq!(file("/opt/bin/ottla start --config /etc/a"), Path::new("/etc/a"));
        assert_eq!(file("ottla kafka-server-start b --override node.id=7"), Path::new("b"));
        assert_eq!(file("/bin/kafka-server-start.sh b"), Path::new("b"));
        assert!(started("ottla start").unwrap().config.is_none());
        for line in [
            "ottla topic consume start",
            "ottla kafka-server-stop",
            "ottla kafka-server-start -daemon b",
            "ottla kafka-server-start --help",
            "ottla kafka-topics --list",
            "ottla",
            "vi /bin/kafka-server-start.sh",
        ] {
            assert!(started(line).is_none(), "{line}");
        }
    }

    #[test]
    fn roles_are_compared_in_any_order() {
        assert_eq!(roles("broker, controller"), roles("controller,broker"));
        assert_ne!(roles("broker"), roles("controller,broker"));
    }
}
