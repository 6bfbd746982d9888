//! `kafka-server-stop`.
//!
//! Kafka's script searches the command lines of all processes for a word. This tool stops only a process that
//! runs this same executable as a broker, for the same user, and outside any container. It signals through a
//! pidfd, so it cannot hit another process that has reused the pid.

use std::ffi::OsString;
use std::fs::Metadata;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ottla_server::Options as Configuration;
use rustix::fd::OwnedFd;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use super::options::{Options, Spec};
use super::{Exit, exit, parse};
use crate::failed;
use crate::failure::{Failure, Outcome};

pub(super) const SPEC: Spec = Spec {
    about: "usage: kafka-server-stop [--process-role=<role>] [--node-id=<id>]\n\
            Asks the brokers to stop that this program runs for this user, and does not wait for their \
            end. The signal is SIGTERM, or what SIGNAL names.",
    flags: &[],
    values: &[
        ("process-role", "Only nodes whose process.roles is this: broker, controller, or both"),
        ("node-id", "Only the node with this node.id; --process-role does not count then"),
    ],
    optional: &[],
};

struct Broker {
    pid: i32,
    /// A pidfd, which still refers to this process if its PID is reused.
    process: OwnedFd,
    /// The configuration from the broker's command line.
    configuration: Configuration,
}

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    if options.has("node-id") && options.has("process-role") {
        println!(
            "--node-id and --process-role are both given: only --node-id counts, as in Kafka's script"
        );
    }
    stop(&options).map_or_else(|failure| exit(Err(failure)), Err)
}

/// Signals the selected brokers. Returns the same exit code as Kafka's script.
fn stop(options: &Options) -> Outcome<u8> {
    let signal = signal()?;
    let brokers = brokers()?;
    if brokers.is_empty() {
        println!("No kafka server to stop");
        return Ok(1);
    }
    let mut failures = Vec::new();
    let mut stopped = 0;
    for broker in brokers {
        match is_selected(&broker, options) {
            Ok(true) => match pidfd_send_signal(&broker.process, signal) {
                Ok(()) => stopped += 1,
                // The process has already exited.
                Err(rustix::io::Errno::SRCH) => {}
                Err(error) => failures.push(format!("process {}: {error}", broker.pid)),
            },
            Ok(false) => {}
            Err(why) => failures.push(format!("process {} is left alone: {why}", broker.pid)),
        }
    }
    if !failures.is_empty() {
        return Err(Failure::Failed(failures.join("\n")));
    }
    if stopped == 0 {
        // Kafka's script also exits with 0 here, but prints nothing.
        eprintln!("None of the brokers that run is the one that is meant");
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
        _ => Err(Failure::Usage(format!("SIGNAL={name}: only TERM, INT and KILL end a broker"))),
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
    let entries = std::fs::read_dir("/proc")
        .map_err(|error| failed(format!("cannot list processes: /proc: {error}")))?;
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let this = Identity::of("self")
        .ok_or_else(|| failed("cannot read what this process is: /proc/self"))?;
    let own = i32::try_from(std::process::id()).unwrap_or(0);
    Ok(pids.filter(|pid| *pid != own).filter_map(|pid| broker(pid, &this)).collect())
}

fn broker(pid: i32, this: &Identity) -> Option<Broker> {
    // Open the pidfd first: if the PID is reused during the checks, the new process gets no signal.
    let process = pidfd_open(Pid::from_raw(pid)?, PidfdFlags::empty()).ok()?;
    if Identity::of(pid).as_ref() != Some(this) {
        return None;
    }
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let words = line.strip_suffix(b"\0")?.split(|byte| *byte == 0);
    let words: Vec<_> = words.map(|word| OsString::from_vec(word.to_vec())).collect();
    let mut configuration = started_with(&words)?;
    if let Some(path) = configuration.config.take() {
        let dir = std::fs::read_link(format!("/proc/{pid}/cwd")).ok()?;
        configuration.config = Some(dir.join(path));
    }
    Some(Broker { pid, process, configuration })
}

/// Identifies a process's executable, user and root directory.
#[derive(Debug, PartialEq, Eq)]
struct Identity {
    user: u32,
    program: PathBuf,
    /// The device and inode of the process's root directory.
    root: (u64, u64),
}

impl Identity {
    /// Reads a process's identity from `/proc`.
    fn of(pid: impl std::fmt::Display) -> Option<Self> {
        let dir = PathBuf::from(format!("/proc/{pid}"));
        let identity = |meta: &Metadata| (meta.dev(), meta.ino());
        Some(Self {
            user: std::fs::metadata(&dir).ok()?.uid(),
            program: installed(&std::fs::read_link(dir.join("exe")).ok()?),
            root: identity(&std::fs::metadata(dir.join("root/.")).ok()?),
        })
    }
}

/// Strips the ` (deleted)` that `/proc` appends to an executable's path after an upgrade replaces it.
fn installed(program: &Path) -> PathBuf {
    let bytes = program.as_os_str().as_bytes();
    let bytes = bytes.strip_suffix(b" (deleted)").unwrap_or(bytes);
    PathBuf::from(OsString::from_vec(bytes.to_vec()))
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
    fn an_updated_program_is_still_the_same() {
        let path = Path::new("/usr/bin/ottla");
        assert_eq!(installed(Path::new("/usr/bin/ottla (deleted)")), path);
        assert_eq!(installed(path), path);
    }

    #[test]
    fn a_process_of_another_program_or_file_system_is_another() {
        let this = Identity::of("self").unwrap();
        assert_eq!(Identity::of(std::process::id()).as_ref(), Some(&this));
        let other = Identity { root: (0, 0), ..Identity::of("self").unwrap() };
        assert_ne!(other, this);
        assert!(broker(i32::try_from(std::process::id()).unwrap(), &this).is_none());
    }

    #[test]
    fn roles_are_compared_in_any_order() {
        assert_eq!(roles("broker, controller"), roles("controller,broker"));
        assert_ne!(roles("broker"), roles("controller,broker"));
    }
}
