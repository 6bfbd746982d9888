//! The effects of brokers on their process. Each test runs itself in a child process, where no other test runs.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use ottla_embedded::{Broker, Cluster};
use tracing::subscriber::{NoSubscriber, set_global_default};

use crate::support::{TIMEOUT, block_on, produce};

/// The environment variable that marks the child process.
const CHILD: &str = "OTTLA_EMBEDDED_TEST_CHILD";

/// What the child prints after its last assertion.
const PASSED: &str = "the child's assertions hold";

#[derive(Debug, PartialEq, Eq)]
struct Resources {
    threads: Vec<String>,
    descriptors: usize,
    temporary_files: usize,
    /// The standard signals that have a handler, as a bit mask. The C library uses real-time signals itself.
    handled_signals: u64,
}

impl Resources {
    fn read() -> Self {
        let entries = |path: &Path| fs::read_dir(path).unwrap().flatten();
        let name = |task: fs::DirEntry| fs::read_to_string(task.path().join("comm")).ok();
        let status = fs::read_to_string("/proc/self/status").unwrap();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
        Self {
            threads: entries(Path::new("/proc/self/task")).filter_map(name).collect(),
            descriptors: entries(Path::new("/proc/self/fd")).count(),
            temporary_files: entries(&std::env::temp_dir()).count(),
            handled_signals: u64::from_str_radix(mask.trim(), 16).unwrap() & 0x7fff_ffff,
        }
    }

    /// Allows a moment, because the kernel lists a joined thread until it has released it.
    fn assert_restored(&self, after: &str) {
        let deadline = Instant::now() + TIMEOUT / 6;
        while Self::read() != *self && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
        assert_eq!(Self::read(), *self, "after {after}");
    }
}

#[test]
fn no_thread_descriptor_file_handler_or_subscriber_remains() {
    in_child("no_thread_descriptor_file_handler_or_subscriber_remains", "true", use_brokers);
}

#[test]
fn the_file_size_limit_fails_the_start_but_not_the_process() {
    in_child("the_file_size_limit_fails_the_start_but_not_the_process", "ulimit -f 1024", || {
        let message = Broker::start().unwrap_err().to_string();
        assert!(message.contains("file size limit"), "{message}");
    });
}

/// Runs the test `name` again in a child process, after the shell command `setup`. The child calls `body`.
fn in_child(name: &str, setup: &str, body: fn()) {
    if std::env::var_os(CHILD).is_some() {
        body();
        println!("{PASSED}");
        return;
    }
    let scratch = tempfile::tempdir().unwrap();
    let output = Command::new("sh")
        .args(["-c", &format!(r#"{setup} && exec "$0" --exact process::{name} --nocapture"#)])
        .arg(std::env::current_exe().unwrap())
        .env(CHILD, "1")
        .env("TMPDIR", scratch.path())
        .output()
        .unwrap();
    let [stdout, stderr] =
        [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    let status = output.status;
    assert!(status.success() && stdout.contains(PASSED), "{status}: {stdout}{stderr}");
}

fn use_brokers() {
    // The first tokio runtime of a process opens a socket pair that stays open.
    block_on(async {});
    let before = Resources::read();

    let broker = Broker::start().unwrap();
    block_on(produce(&broker.bootstrap_servers(), "a"));
    assert_ne!(Resources::read(), before);
    drop(broker);
    before.assert_restored("the drop of a broker");

    let broker = Broker::start().unwrap();
    block_on(produce(&broker.bootstrap_servers(), "a"));
    broker.restart().unwrap();
    broker.shutdown().unwrap();
    before.assert_restored("the shutdown of a broker");

    assert!(Broker::builder().set("listeners", "SSL://127.0.0.1:0").start().is_err());
    before.assert_restored("a failed start");

    let cluster = Cluster::start(3).unwrap();
    cluster.stop_node(1).unwrap();
    cluster.kill_node(2).unwrap();
    cluster.kill_node(3).unwrap();
    cluster.start_node(1).unwrap();
    drop(cluster);
    before.assert_restored("the drop of a cluster with a node that waits for the quorum");

    assert!(set_global_default(NoSubscriber::new()).is_ok(), "a subscriber is installed");
}
