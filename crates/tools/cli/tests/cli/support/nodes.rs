//! A cluster whose nodes are processes of the binary.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::Value;

use super::ports::free_ports;
use super::process::{NodeProcess, Process, READY};
use super::{Done, OTTLA, http, run_command, scratch, until};

/// The node ids of [`Nodes::trio`].
pub(crate) const IDS: [usize; 3] = [1, 2, 3];

/// The nodes, with ids from 1; they end with this.
pub(crate) struct Nodes {
    dir: PathBuf,
    /// Each node's `process.roles` and `broker.rack`.
    nodes: Vec<(&'static str, &'static str)>,
    /// Each node's broker, controller and admin port.
    ports: Vec<Vec<u16>>,
    /// Further lines of each configuration.
    settings: String,
    running: BTreeMap<usize, NodeProcess>,
}

/// A command in the background.
pub(crate) struct Background {
    child: Process,
    out: BufReader<std::process::ChildStdout>,
}

impl Nodes {
    /// Starts three nodes, each a controller and a broker.
    pub(crate) fn trio(name: &str, settings: &str) -> Self {
        Self::start(name, &[("broker,controller", ""); 3], settings)
    }

    /// Starts nodes with these roles and racks. Their followers copy in small steps.
    pub(crate) fn in_racks(name: &str, nodes: &[(&'static str, &'static str)]) -> Self {
        let settings = "replica.fetch.wait.max.ms=50\nreplica.fetch.max.bytes=20000\n";
        let cluster = Self::start(name, nodes, settings);
        let brokers = cluster.with_role("broker").len();
        until("all brokers", || cluster.json("cluster health --wait=1m")["brokers"] == brokers);
        cluster
    }

    /// Formats and starts the nodes, each with the log directories `a` (also for metadata) and `b`.
    pub(crate) fn start(
        name: &str,
        nodes: &[(&'static str, &'static str)],
        settings: &str,
    ) -> Self {
        let mut cluster = Self {
            dir: scratch(name),
            nodes: nodes.to_vec(),
            ports: nodes.iter().map(|_| free_ports(3)).collect(),
            settings: settings.to_owned(),
            running: BTreeMap::new(),
        };
        let random = || ottla_server::random_uuid().to_string();
        let controllers = cluster.with_role("controller");
        let voter = |id: &usize| format!("{id}@{}:{}", cluster.controller(*id), random());
        let voters = controllers.iter().map(voter).collect::<Vec<_>>().join(",");
        let cluster_id = random();
        for id in 1..=nodes.len() {
            cluster.configure(id);
            let config = cluster.config(id);
            let mut line =
                format!("storage format -c {} --cluster-id={cluster_id}", config.display());
            if controllers.contains(&id) {
                line.push_str(&format!(" --initial-controllers {voters}"));
            }
            cluster.ok(&line);
        }
        (1..=nodes.len()).for_each(|id| cluster.run(id));
        // `cluster health` cannot wait for a broker that has not registered yet.
        (1..=nodes.len()).for_each(|id| cluster.await_ready(id));
        cluster
    }

    /// Gives a node that is down other ports. The others have its old ones in their files.
    pub(crate) fn move_away(&mut self, id: usize) {
        self.ports[id - 1] = free_ports(3);
        self.configure(id);
    }

    fn with_role(&self, role: &str) -> Vec<usize> {
        (1..=self.nodes.len()).filter(|id| self.nodes[id - 1].0.contains(role)).collect()
    }

    pub(crate) fn address(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[id - 1][0])
    }

    pub(crate) fn controller(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[id - 1][1])
    }

    pub(crate) fn config(&self, id: usize) -> PathBuf {
        self.path(&format!("{id}.properties"))
    }

    /// A path in the cluster's directory, such as `3/a` for the first log directory of node 3.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn admin(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[id - 1][2])
    }

    fn configure(&self, id: usize) {
        let (roles, rack) = self.nodes[id - 1];
        let listener = |role| match role {
            "broker" => format!("PLAINTEXT://{}", self.address(id)),
            _ => format!("CONTROLLER://{}", self.controller(id)),
        };
        let listeners = roles.split(',').map(listener).collect::<Vec<_>>().join(",");
        let controllers = self.with_role("controller").into_iter().map(|id| self.controller(id));
        let rack = if rack.is_empty() { String::new() } else { format!("broker.rack={rack}\n") };
        let text = format!(
            "process.roles={roles}\nnode.id={id}\n{rack}metadata.log.dir={dir}/a\nlog.dirs={dir}/a,{dir}/b\n\
             controller.quorum.bootstrap.servers={}\nlisteners={listeners}\n\
             advertised.listeners={listeners}\ncontroller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
             ottla.admin.listener={admin}\n{more}",
            controllers.collect::<Vec<_>>().join(","),
            dir = self.path(&id.to_string()).display(),
            admin = self.admin(id),
            more = self.settings,
        );
        std::fs::write(self.config(id), text).unwrap();
    }

    pub(crate) fn run(&mut self, id: usize) {
        let log = self.path(&format!("{id}.log"));
        let mut command = Command::new(OTTLA);
        command.arg("start").arg("--config").arg(self.config(id));
        self.running.insert(id, NodeProcess::spawn(&mut command, log));
    }

    pub(crate) fn await_ready(&mut self, id: usize) {
        self.process(id).wait_for(READY);
    }

    /// The process of a running node.
    pub(crate) fn process(&mut self, id: usize) -> &mut NodeProcess {
        self.running.get_mut(&id).unwrap()
    }

    /// What a node said since it started.
    pub(crate) fn said(&self, id: usize) -> String {
        std::fs::read_to_string(self.dir.join(format!("{id}.log"))).unwrap()
    }

    /// The thread names of all running nodes.
    #[cfg(target_os = "linux")]
    pub(crate) fn threads(&self) -> Vec<String> {
        let children = self.running.values();
        children
            .flat_map(|child| std::fs::read_dir(format!("/proc/{}/task", child.pid())).unwrap())
            .filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("comm")).ok())
            .map(|name| name.trim().to_owned())
            .collect()
    }

    /// Breaks the second log directory of a node: from now on there is a file.
    pub(crate) fn break_directory(&self, id: usize) {
        let directory = self.dir.join(id.to_string()).join("b");
        std::fs::rename(&directory, directory.with_extension("broken")).unwrap();
        std::fs::write(directory, "").unwrap();
    }

    /// The sum of a metric over the running nodes.
    pub(crate) fn sum(&self, metric: &str) -> i64 {
        self.running.keys().map(|id| self.metric(*id, metric)).sum()
    }

    /// A metric of one node, with its labels if it has any.
    pub(crate) fn metric(&self, id: usize, metric: &str) -> i64 {
        let page = self.get(id, "/metrics");
        let value = page.lines().find_map(|line| line.strip_prefix(metric)?.strip_prefix(' '));
        assert!(value.is_some(), "no {metric} in {page}");
        value.unwrap().parse().unwrap()
    }

    /// The HTTP response of a node's admin listener.
    pub(crate) fn get(&self, id: usize, path: &str) -> String {
        http(&self.admin(id), &format!("GET {path} HTTP/1.1"), "", "")
    }

    pub(crate) fn kill(&mut self, id: usize) {
        self.running.remove(&id);
    }

    /// A command for the brokers. Words are separated by spaces.
    pub(crate) fn command(&self, line: &str) -> Command {
        let brokers = self.with_role("broker");
        let addresses = brokers.iter().map(|id| self.address(*id)).collect::<Vec<_>>().join(",");
        let mut command = Command::new(OTTLA);
        let mut words = line.split_whitespace();
        command.args(words.next()).env("OTTLA_BROKERS", &addresses);
        if line.starts_with("kafka-") && !line.contains("--bootstrap-") {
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

    /// What a command prints; it must succeed.
    pub(crate) fn ok(&self, line: &str) -> String {
        let done = self.ask(line);
        assert_eq!(done.code, 0, "{line}\n{}{}", done.out, done.err);
        done.out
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
