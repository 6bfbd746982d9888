//! A cluster whose nodes differ in roles and racks, as processes of the binary.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::Value;

use super::ports::free_ports;
use super::process::{NodeProcess, Process, READY};
use super::{Done, OTTLA, run_command, scratch, until};

/// The nodes, with ids from 1; they end with this.
pub(crate) struct Racks {
    dir: PathBuf,
    /// Each node's `process.roles` and `broker.rack`.
    nodes: Vec<(&'static str, &'static str)>,
    ports: Vec<u16>,
    running: BTreeMap<usize, NodeProcess>,
}

/// A command in the background.
pub(crate) struct Background {
    child: Process,
    out: BufReader<std::process::ChildStdout>,
}

impl Racks {
    /// Formats and starts the nodes, each with the log directories `a` (also for metadata) and `b`.
    pub(crate) fn start(name: &str, nodes: &[(&'static str, &'static str)]) -> Self {
        let (dir, ports) = (scratch(name), free_ports(2 * nodes.len()));
        let mut racks = Self { dir, nodes: nodes.to_vec(), ports, running: BTreeMap::new() };
        let random = || ottla_server::random_uuid().to_string();
        let voter = |id| format!("{id}@{}:{}", racks.controller(id), random());
        let voters =
            racks.with_role("controller").into_iter().map(voter).collect::<Vec<_>>().join(",");
        let cluster = random();
        for id in 1..=nodes.len() {
            std::fs::write(racks.config(id), racks.properties(id)).unwrap();
            let mut line = format!("storage format -c {} --cluster-id={cluster}", racks.config(id));
            if racks.with_role("controller").contains(&id) {
                line.push_str(&format!(" --initial-controllers {voters}"));
            }
            racks.ok(&line);
            racks.run(id);
        }
        (1..=nodes.len()).for_each(|id| racks.await_ready(id));
        let brokers = racks.with_role("broker").len();
        until("all brokers", || racks.json("cluster health --wait=1m")["brokers"] == brokers);
        racks
    }

    fn with_role(&self, role: &str) -> Vec<usize> {
        (1..=self.nodes.len()).filter(|id| self.nodes[id - 1].0.contains(role)).collect()
    }

    pub(crate) fn address(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[2 * id - 2])
    }

    fn controller(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[2 * id - 1])
    }

    pub(crate) fn config(&self, id: usize) -> String {
        self.path(&format!("{id}.properties")).display().to_string()
    }

    /// A path in the cluster's directory, such as `3/a` for the first log directory of node 3.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn properties(&self, id: usize) -> String {
        let (roles, rack) = self.nodes[id - 1];
        let listener = |role| match role {
            "broker" => format!("PLAINTEXT://{}", self.address(id)),
            _ => format!("CONTROLLER://{}", self.controller(id)),
        };
        let listeners = roles.split(',').map(listener).collect::<Vec<_>>().join(",");
        let controllers = self.with_role("controller").into_iter().map(|id| self.controller(id));
        format!(
            "process.roles={roles}\nnode.id={id}\nbroker.rack={rack}\nlog.dirs={dir}/a,{dir}/b\n\
             controller.quorum.bootstrap.servers={}\nlisteners={listeners}\n\
             advertised.listeners={listeners}\ncontroller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
             ottla.admin.listener=\nreplica.fetch.wait.max.ms=50\nreplica.fetch.max.bytes=20000\n",
            controllers.collect::<Vec<_>>().join(","),
            dir = self.path(&id.to_string()).display(),
        )
    }

    pub(crate) fn run(&mut self, id: usize) {
        let log = self.path(&format!("{id}.log"));
        let mut command = self.command(&format!("start --config {}", self.config(id)));
        self.running.insert(id, NodeProcess::spawn(&mut command, log));
    }

    pub(crate) fn await_ready(&mut self, id: usize) {
        self.running.get_mut(&id).unwrap().wait_for(READY);
    }

    pub(crate) fn kill(&mut self, id: usize) {
        self.running.remove(&id);
    }

    /// A command for the running brokers. Words are separated by spaces.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut brokers = self.with_role("broker");
        brokers.retain(|id| self.running.contains_key(id));
        let addresses = brokers.iter().map(|id| self.address(*id)).collect::<Vec<_>>().join(",");
        let mut command = Command::new(OTTLA);
        let mut words = line.split_whitespace();
        command.args(words.next()).env("OTTLA_BROKERS", &addresses);
        if line.starts_with("kafka-") {
            command.args(["--bootstrap-server", &addresses]);
        }
        command.args(words);
        command
    }

    pub(crate) fn ask(&self, line: &str) -> Done {
        run_command(self.command(line), b"")
    }

    /// All that a command prints; it must exit with `code`.
    pub(crate) fn exits(&self, code: i32, line: &str) -> String {
        let Done { out, err, code: found } = self.ask(line);
        assert_eq!(found, code, "{line}\n{out}{err}");
        out + &err
    }

    pub(crate) fn ok(&self, line: &str) -> String {
        self.exits(0, line)
    }

    /// A command's JSON output; null if it prints none.
    pub(crate) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ask(&format!("{line} -o json")).out).unwrap_or_default()
    }

    pub(crate) fn spawn(&self, line: &str) -> Background {
        let mut command = self.command(line);
        let mut child = Process::spawn(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
        Background { out: BufReader::new(child.stdout.take().unwrap()), child }
    }
}

impl Background {
    /// Reads the output up to a line that contains `text`.
    pub(crate) fn await_line(&mut self, text: &str) {
        let is_found = (&mut self.out).lines().any(|line| line.unwrap().contains(text));
        assert!(is_found, "no line with {text}: {:?}", self.finish(None));
    }

    /// Sends a signal, if any, and returns the exit code and the remaining output.
    pub(crate) fn finish(&mut self, signal: Option<Signal>) -> (i32, String) {
        if let Some(signal) = signal {
            self.child.signal(signal);
        }
        let mut text = String::new();
        self.out.read_to_string(&mut text).unwrap();
        self.child.stderr.take().unwrap().read_to_string(&mut text).unwrap();
        (self.child.wait().unwrap().code().unwrap_or(-1), text)
    }
}
