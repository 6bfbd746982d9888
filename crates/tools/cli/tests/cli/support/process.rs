//! Child processes that end with their test, and the launcher for nodes.

use std::fs::{self, File};
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::poll;

/// The text that a node logs when it serves clients.
pub(crate) const READY: &str = "ready after";
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How many of a node's last log lines a failed test prints.
const PRINTED_LINES_MAX: usize = 40;

/// A child process. Dropping it sends SIGKILL.
pub(crate) struct Process(Child);

/// A node that runs the binary and logs to a file. Dropping it sends SIGKILL.
pub(crate) struct NodeProcess {
    process: Process,
    log: PathBuf,
}

impl Process {
    pub(crate) fn spawn(command: &mut Command) -> Self {
        Self(command.spawn().unwrap())
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }

    /// Returns `None` after a minute. Unlike `Child::wait`, this leaves standard input open.
    pub(crate) fn wait_for_exit(&mut self) -> Option<ExitStatus> {
        poll(POLL_INTERVAL, || self.0.try_wait().unwrap())
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl NodeProcess {
    /// Runs `command`, such as `ottla start`. Its standard output and error replace the file `log`.
    pub(crate) fn spawn(command: &mut Command, log: PathBuf) -> Self {
        let file = File::create(&log).unwrap();
        command.stdin(Stdio::null()).stdout(file.try_clone().unwrap()).stderr(file);
        Self { process: Process::spawn(command), log }
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    /// The text in the log between the first `after` and the next `end`.
    pub(crate) fn logged(&self, after: &str, end: char) -> String {
        self.log().split_once(after).unwrap().1.split(end).next().unwrap().to_owned()
    }

    /// Waits until the log contains `text`. Returns false if the node exits without it, or after a minute.
    pub(crate) fn try_wait_for(&mut self, text: &str) -> bool {
        let found = poll(POLL_INTERVAL, || {
            let has_exited = self.process.try_wait().unwrap().is_some();
            let is_logged = self.log().contains(text);
            (is_logged || has_exited).then_some(is_logged)
        });
        found == Some(true)
    }

    pub(crate) fn wait_for(&mut self, text: &str) {
        assert!(self.try_wait_for(text), "{} lacks {text:?}", self.log.display());
    }

    /// Waits until the node is ready or exits. Returns its exit code, or `None` if it serves clients.
    pub(crate) fn outcome(&mut self) -> Option<i32> {
        let is_ready = self.try_wait_for(READY);
        let status = self.process.try_wait().unwrap();
        assert!(is_ready || status.is_some(), "the node neither serves nor exits");
        status.map(|status| status.code().unwrap())
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }

    /// Sends SIGTERM, and waits for the exit. Returns `None` after a minute.
    pub(crate) fn stop(&mut self) -> Option<ExitStatus> {
        self.signal(Signal::TERM);
        self.wait_for_exit()
    }

    /// Returns `None` after a minute.
    pub(crate) fn wait_for_exit(&mut self) -> Option<ExitStatus> {
        self.process.wait_for_exit()
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            let lines: Vec<_> = log.lines().collect();
            let last = &lines[lines.len().saturating_sub(PRINTED_LINES_MAX)..];
            eprintln!("{} ends with:\n{}", self.log.display(), last.join("\n"));
        }
    }
}
