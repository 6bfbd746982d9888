//! `ottla start` as the child of a test: `--for-tests`, `--cluster-id`, `--ready-json` and `--exit-with-parent`.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Stdio};

use rustix::process::Signal;
use serde_json::Value;

use crate::startup::CLUSTER;
use crate::support::ports::free_ports;
use crate::support::process::Process;
use crate::support::{OTTLA, ottla, scratch, until};

const START: [&str; 4] = ["start", "--for-tests", "--ready-json", "--exit-with-parent"];

/// A process with its own `TMPDIR`, and pipes on standard input and output.
struct Spawned {
    child: Process,
    stdout: BufReader<ChildStdout>,
    tmp: PathBuf,
}

impl Spawned {
    fn node(name: &str, arguments: &[&str], stderr: Stdio) -> Self {
        Self::new(name, Command::new(OTTLA).args(START).args(arguments).stderr(stderr))
    }

    fn new(name: &str, command: &mut Command) -> Self {
        let tmp = scratch(name);
        command.env("TMPDIR", &tmp).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = Process::spawn(command);
        Self { stdout: BufReader::new(child.stdout.take().unwrap()), child, tmp }
    }

    fn ready(&mut self) -> Value {
        let mut line = String::new();
        self.stdout.read_line(&mut line).unwrap();
        serde_json::from_str(&line).unwrap()
    }

    fn has_files(&self) -> bool {
        fs::read_dir(&self.tmp).unwrap().next().is_some()
    }

    fn terminate(&self) {
        self.child.signal(Signal::TERM);
    }

    fn close_stdin(&mut self) {
        self.child.stdin = None;
    }

    /// Returns the exit code, and checks that the node printed nothing more and left no file.
    fn exit_code(&mut self) -> Option<i32> {
        let status = self.child.wait_for_exit().expect("the process exits");
        let mut rest = String::new();
        self.stdout.read_to_string(&mut rest).unwrap();
        assert_eq!(rest, "");
        assert!(!self.has_files(), "{} is not empty", self.tmp.display());
        status.code()
    }

    fn last_error_line(&mut self) -> String {
        let text = std::io::read_to_string(self.child.stderr.take().unwrap()).unwrap();
        text.lines().next_back().unwrap().to_owned()
    }
}

/// The settings that make node 1 a static voter, followed by the `others`.
fn static_voter(others: &str) -> String {
    let port = free_ports(1)[0];
    format!(
        "--set listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port} \
         --set controller.quorum.bootstrap.servers= \
         --set controller.quorum.voters=1@127.0.0.1:{port}{others}"
    )
}

#[test]
fn the_readiness_line_describes_a_serving_node() {
    let mut node = Spawned::node("child-ready", &[], Stdio::piped());
    let ready = node.ready();
    assert_eq!(ready["event"], "ready");
    assert_eq!(ready["node_id"], 1);
    assert_eq!(ready["pid"], node.child.id());
    assert_eq!(ready["bootstrap_servers"], ready["listeners"]["PLAINTEXT"]);
    let health = ottla(&["health", "-b", ready["bootstrap_servers"].as_str().unwrap()]);
    assert_eq!(health.code, 0, "{}", health.err);
    for address in [&ready["admin"], &ready["listeners"]["CONTROLLER"]] {
        TcpStream::connect(address.as_str().unwrap()).unwrap();
    }
    let dir = Path::new(ready["log_dirs"][0].as_str().unwrap());
    assert_eq!(dir.parent().unwrap(), node.tmp);
    assert_eq!(dir.metadata().unwrap().permissions().mode() & 0o777, 0o700);
    let meta = fs::read_to_string(dir.join("meta.properties")).unwrap();
    assert!(meta.contains(ready["cluster_id"].as_str().unwrap()), "{meta}");
    node.terminate();
    assert_eq!(node.exit_code(), Some(0));
    assert!(node.last_error_line().contains("stopped in"));
}

#[test]
fn a_signal_ends_the_wait_for_other_brokers() {
    let port = free_ports(1)[0].to_string();
    let arguments = ["--port", &port, "--topic=a", "--wait-for-brokers=2"];
    let mut node = Spawned::node("child-waits", &arguments, Stdio::piped());
    until("the node serves", || ottla(&["health", "-b", &format!("127.0.0.1:{port}")]).code == 0);
    node.terminate();
    assert_eq!(node.exit_code(), Some(1));
    assert!(node.last_error_line().contains("stopped while it waited for 2 unfenced brokers"));
}

#[test]
fn a_failed_start_ends_with_its_message_and_leaves_no_file() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    for (arguments, want) in [
        (["--set", "num.partitions=many"], "num.partitions"),
        (["--set=num.partition=3", "--set=ottla.log.level=error"], "Did you mean num.partitions?"),
        (["--set", "ottla.audit.log.file=-"], "--ready-json"),
        (["--topic", "a:x"], "partition count"),
        (["--topic", "a:1:2"], "failed to create topic a"),
        (["--port", port.as_str()], "choose another port"),
    ] {
        let mut node = Spawned::node("child-fails", &arguments, Stdio::piped());
        assert_eq!(node.exit_code(), Some(1), "{arguments:?}");
        let line = node.last_error_line();
        assert!(line.starts_with("ottla: ") && line.contains(want), "{line}");
    }
}

#[test]
fn the_end_of_standard_input_stops_the_node_although_its_log_is_broken() {
    let mut node = Spawned::node("child-stdin", &[], Stdio::piped());
    node.child.stderr = None;
    node.child.stdin.as_mut().unwrap().write_all(b"ignored\n").unwrap();
    node.ready();
    node.close_stdin();
    assert_eq!(node.exit_code(), Some(0));
}

#[test]
fn the_end_of_the_parent_stops_a_node_without_a_pipe_on_standard_input() {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", "\"$@\" </dev/null & read line", "sh", OTTLA]).args(START);
    let mut parent = Spawned::new("child-orphan", shell.stderr(Stdio::null()));
    let ready = parent.ready();
    assert_eq!(ottla(&["health", "-b", ready["bootstrap_servers"].as_str().unwrap()]).code, 0);
    parent.child.kill().unwrap();
    until("the node deletes its directory", || !parent.has_files());
    // This reads standard output to its end, which comes when the node has exited.
    assert_eq!(parent.exit_code(), None);
}

#[test]
fn a_node_that_waits_for_its_quorum_stops_and_leaves_no_file() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    for is_signalled in [true, false] {
        let settings = static_voter(&format!(",2@{}", silent.local_addr().unwrap()));
        let arguments: Vec<_> = settings.split(' ').chain(["--cluster-id", CLUSTER]).collect();
        let mut node = Spawned::node("child-waits", &arguments, Stdio::piped());
        until("the node creates its directory", || node.has_files());
        if is_signalled {
            node.terminate();
            assert_eq!(node.exit_code(), Some(143));
        } else {
            node.close_stdin();
            assert_eq!(node.exit_code(), Some(1));
            assert!(node.last_error_line().contains("standard input is closed"));
        }
    }
}

#[test]
fn a_blocked_log_does_not_keep_an_orphan_alive() {
    let (_unread, mut log) = UnixStream::pair().unwrap();
    log.set_nonblocking(true).unwrap();
    while log.write_all(b".").is_ok() {}
    log.set_nonblocking(false).unwrap();
    let mut node = Spawned::node("child-blocked", &[], OwnedFd::from(log).into());
    until("the node creates its directory", || node.has_files());
    node.close_stdin();
    assert_eq!(node.exit_code(), Some(1));
}

#[test]
fn a_named_directory_is_kept_and_belongs_to_one_cluster() {
    let (dir, settings) = (scratch("child-data"), static_voter(""));
    let start = |cluster_id: &str| {
        let more = ["--data-dir", dir.to_str().unwrap(), "--cluster-id", cluster_id];
        let arguments: Vec<_> = settings.split(' ').chain(more).collect();
        Spawned::node("child-kept", &arguments, Stdio::piped())
    };
    for _ in 0..2 {
        let mut node = start(CLUSTER);
        assert_eq!(node.ready()["cluster_id"], CLUSTER);
        node.close_stdin();
        assert_eq!(node.exit_code(), Some(0));
    }
    let mut node = start("uQZvfsWNRiW_oMj1W9oxiA");
    assert_eq!(node.exit_code(), Some(1));
    let line = node.last_error_line();
    assert!(line.contains(&format!("belongs to cluster {CLUSTER}")), "{line}");
}

#[test]
fn a_lone_node_with_a_cluster_id_contacts_no_other_broker() {
    let unrelated = TcpListener::bind("127.0.0.1:0").unwrap();
    unrelated.set_nonblocking(true).unwrap();
    let servers =
        format!("controller.quorum.bootstrap.servers={}", unrelated.local_addr().unwrap());
    let arguments = ["--cluster-id", CLUSTER, "--set", &servers];
    let mut node = Spawned::node("child-lone", &arguments, Stdio::null());
    assert_eq!(node.ready()["cluster_id"], CLUSTER);
    assert_eq!(unrelated.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}
