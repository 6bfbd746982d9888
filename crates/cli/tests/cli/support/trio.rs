//! Three nodes, each a controller and a broker, as processes of the binary.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use super::ports::free_ports;
use super::process::{NodeProcess, READY};
use super::{Done, OTTLA, ottla, run_command, scratch};

/// The ids of the nodes.
pub(crate) const IDS: [usize; 3] = [1, 2, 3];

/// The nodes; they end with this.
pub(crate) struct Trio {
    dir: PathBuf,
    ports: Vec<u16>,
    running: Vec<Option<NodeProcess>>,
    /// Lines of each configuration.
    settings: String,
}

impl Trio {
    /// Formats and starts the nodes. `settings` are lines of each configuration.
    pub(crate) fn start(name: &str, settings: &str) -> Self {
        let (dir, ports) = (scratch(name), free_ports(9));
        let running = vec![None, None, None];
        let mut trio = Self { dir, ports, running, settings: settings.to_owned() };
        let random = || {
            let done = ottla(&["storage", "random-uuid"]);
            done.out.trim().to_owned()
        };
        let voter = |id: usize| format!("{id}@{}:{}", trio.controller(id), random());
        let voters = IDS.map(voter).join(",");
        let cluster = random();
        for id in IDS {
            let config = trio.config(id);
            std::fs::write(&config, trio.properties(id) + settings).unwrap();
            let config = config.display().to_string();
            let words = ["storage", "format", "--config", &config, "--cluster-id", &cluster];
            let done = ottla(&[&words[..], &["--initial-controllers", &voters]].concat());
            assert_eq!(done.code, 0, "{}", done.err);
        }
        IDS.into_iter().for_each(|id| trio.run(id));
        // `cluster health` cannot wait for a broker that has not registered yet.
        IDS.into_iter().for_each(|id| trio.process(id).wait_for(READY));
        trio
    }

    /// Gives a node that is down other ports. The others have its old ones in their files.
    pub(crate) fn move_away(&mut self, id: usize) {
        for (place, port) in [id - 1, id + 2, id + 5].into_iter().zip(free_ports(3)) {
            self.ports[place] = port;
        }
        std::fs::write(self.config(id), self.properties(id) + &self.settings).unwrap();
    }

    pub(crate) fn config(&self, id: usize) -> PathBuf {
        self.dir.join(format!("{id}.properties"))
    }

    /// The process of a running node.
    pub(crate) fn process(&mut self, id: usize) -> &mut NodeProcess {
        self.running[id - 1].as_mut().unwrap()
    }

    pub(crate) fn address(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[id - 1])
    }

    pub(crate) fn controller(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[id + 2])
    }

    fn properties(&self, id: usize) -> String {
        let listeners =
            format!("PLAINTEXT://{},CONTROLLER://{}", self.address(id), self.controller(id));
        let dir = self.dir.join(id.to_string());
        let dir = dir.display();
        format!(
            "process.roles=broker,controller\nnode.id={id}\nlog.dirs={dir}/a,{dir}/b\n\
             metadata.log.dir={dir}/a\n\
             controller.quorum.bootstrap.servers={}\nlisteners={listeners}\n\
             advertised.listeners={listeners}\ncontroller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
             ottla.admin.listener=127.0.0.1:{}\n",
            IDS.map(|id| self.controller(id)).join(","),
            self.ports[id + 5],
        )
    }

    /// Starts a node.
    pub(crate) fn run(&mut self, id: usize) {
        let log = self.dir.join(format!("{id}.log"));
        let mut command = Command::new(OTTLA);
        command.arg("start").arg("--config").arg(self.config(id));
        self.running[id - 1] = Some(NodeProcess::spawn(&mut command, log));
    }

    /// What a node said since it started.
    pub(crate) fn said(&self, id: usize) -> String {
        std::fs::read_to_string(self.dir.join(format!("{id}.log"))).unwrap()
    }

    /// The thread names of all running nodes.
    #[cfg(target_os = "linux")]
    pub(crate) fn threads(&self) -> Vec<String> {
        let children = self.running.iter().flatten();
        children
            .flat_map(|child| std::fs::read_dir(format!("/proc/{}/task", child.pid())).unwrap())
            .filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("comm")).ok())
            .map(|name| name.trim().to_owned())
            .collect()
    }

    /// Ends a node as a power cut does.
    pub(crate) fn kill(&mut self, id: usize) {
        self.running[id - 1] = None;
    }

    /// A command for the nodes.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(OTTLA);
        let addresses = IDS.map(|id| self.address(id)).join(",");
        command.args(line.split_whitespace()).env("OTTLA_BROKERS", addresses);
        command
    }

    /// Breaks the second log directory of a node: from now on there is a file.
    pub(crate) fn break_directory(&self, id: usize) {
        let directory = self.dir.join(id.to_string()).join("b");
        std::fs::rename(&directory, directory.with_extension("broken")).unwrap();
        std::fs::write(directory, "").unwrap();
    }

    /// Runs a command against the nodes.
    pub(crate) fn ask(&self, line: &str) -> Done {
        run_command(self.command(line), b"")
    }

    /// The sum of a metric over the nodes that run.
    pub(crate) fn sum(&self, metric: &str) -> i64 {
        let running = IDS.into_iter().filter(|id| self.running[id - 1].is_some());
        running.map(|id| self.metric(id, metric)).sum()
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
        let mut stream = TcpStream::connect(("127.0.0.1", self.ports[id + 5])).unwrap();
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let mut page = String::new();
        stream.read_to_string(&mut page).unwrap();
        page
    }

    /// What a command prints; it must succeed.
    pub(crate) fn ok(&self, line: &str) -> String {
        let done = self.ask(line);
        assert_eq!(done.code, 0, "{line}\n{}{}", done.out, done.err);
        done.out
    }
}
