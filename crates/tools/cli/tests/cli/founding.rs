//! A controller on an empty volume never founds a cluster by accident.

mod zookeeper;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use ottla_protocol::messages::InitProducerIdRequest;

use crate::support::ports::free_ports;
use crate::support::process::NodeProcess;
use crate::support::{OTTLA, call_at, run_command, scratch, until};

const CLUSTER: &str = "MkU3OEVBNTcwNTJENDM2Qg";
const DIRECTORIES: [&str; 3] =
    ["JEXY6aqzQY-32P5TStzaFg", "MvDxzVmcRsaTz33bUuRU6A", "TVCT-87gRyCPix_AsJdRCQ"];
const AUTO_JOIN: &str = "KAFKA_CONTROLLER_QUORUM_AUTO_JOIN_ENABLE=true";

struct Node {
    id: usize,
    dir: PathBuf,
    broker: String,
    controller: String,
    process: Option<NodeProcess>,
}

impl Node {
    fn three(name: &str) -> [Self; 3] {
        [0, 1, 2].map(|id| {
            let [broker, controller] = [(); 2].map(|()| format!("127.0.0.1:{}", free_ports(1)[0]));
            Self { id, dir: scratch(&format!("{name}-{id}")), broker, controller, process: None }
        })
    }

    fn settings(&self, servers: &str) -> [(&'static str, String); 7] {
        [
            ("process.roles", "broker,controller".to_owned()),
            ("node.id", self.id.to_string()),
            ("listeners", format!("PLAINTEXT://{},CONTROLLER://{}", self.broker, self.controller)),
            ("controller.listener.names", "CONTROLLER".to_owned()),
            ("controller.quorum.bootstrap.servers", servers.to_owned()),
            ("log.dirs", self.dir.join("data").display().to_string()),
            ("ottla.admin.listener", String::new()),
        ]
    }

    fn container(&mut self, servers: &str, variables: &[&str]) -> &mut Self {
        let variable = |key: &str| format!("KAFKA_{}", key.to_uppercase().replace('.', "_"));
        let settings = self.settings(servers).map(|(key, value)| (variable(key), value));
        let mut command = Command::new(OTTLA);
        command.args(["container", "run"]).args(variables);
        self.spawn(command.envs(settings).env("CLUSTER_ID", CLUSTER))
    }

    fn with_config(&mut self, servers: &str, line: &str) -> &mut Self {
        let file = self.dir.join("server.properties");
        let lines = self.settings(servers).map(|(key, value)| format!("{key}={value}\n"));
        fs::write(&file, lines.concat()).unwrap();
        self.spawn(Command::new(OTTLA).args(line.split(' ')).arg("--config").arg(file))
    }

    fn spawn(&mut self, command: &mut Command) -> &mut Self {
        self.process = Some(NodeProcess::spawn(command, self.dir.join("log")));
        self
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.join("log")).unwrap()
    }

    /// Waits for the exit code; `None` if the node serves instead.
    fn outcome(&mut self) -> Option<i32> {
        self.process.as_mut().unwrap().outcome()
    }

    fn serves(&mut self) {
        assert_eq!(self.outcome(), None, "{}", self.log());
    }

    fn is_rejected(&mut self, reason: &str) {
        assert_eq!(self.outcome(), Some(1), "{}", self.log());
        assert!(self.log().contains(reason), "{}", self.log());
        assert_eq!(self.directory_id(), None, "nothing is formatted");
    }

    fn directory_id(&self) -> Option<String> {
        let text = fs::read_to_string(self.dir.join("data/meta.properties")).ok()?;
        text.lines().find_map(|line| line.strip_prefix("directory.id=")).map(str::to_owned)
    }

    /// Leader, Follower or Observer: the role of this node's directory in the quorum that it belongs to.
    fn role(&self) -> String {
        let mut command = Command::new(OTTLA);
        command.args(["kafka-metadata-quorum", "--bootstrap-server", &self.broker]);
        command.args(["describe", "--replication"]);
        let (rows, id) = (run_command(command, b"").out, self.directory_id().unwrap());
        let row = rows.lines().find(|row| row.contains(&id)).unwrap_or_default();
        row.split_whitespace().last().unwrap_or_default().to_owned()
    }

    fn kill(&mut self) -> &mut Self {
        self.process = None;
        self
    }

    fn wipe(&mut self) -> &mut Self {
        let _ = fs::remove_dir_all(self.kill().dir.join("data"));
        self
    }
}

#[test]
fn start_formats_only_a_controller_that_names_no_other_node() {
    let [mut node, other, _] = Node::three("start-format");
    for servers in [other.controller.clone(), format!("{},{}", node.controller, other.controller)] {
        node.with_config(&servers, "start --format").is_rejected("lists other nodes");
    }
    let alias = node.controller.replace("127.0.0.1", "localhost");
    node.with_config(&alias, "start --format").serves();
}

#[test]
fn an_initial_controller_votes_if_it_starts_late_but_not_after_it_lost_its_volume() {
    let mut nodes = Node::three("initial");
    let entry = |node: &Node| format!("{}@{}:{}", node.id, node.controller, DIRECTORIES[node.id]);
    let list = format!("KAFKA_INITIAL_CONTROLLERS={}", nodes.each_ref().map(entry).join(","));
    let [first, second, late] = &mut nodes;
    first.container("", &[&list]);
    until("the first node waits", || first.log().contains("data directory"));
    second.container("", &[&list]).serves();
    late.container("", &[&list]).serves();
    assert_eq!(late.directory_id().unwrap(), DIRECTORIES[2]);
    until("the late node votes", || ["Follower", "Leader"].contains(&&*late.role()));

    late.wipe().container("", &[&list]).serves();
    assert_ne!(late.directory_id().unwrap(), DIRECTORIES[2]);
    until("the empty node observes", || late.role() == "Observer");
}

#[test]
fn the_first_node_of_a_quorum_that_grew_does_not_found_it_again() {
    let mut nodes = Node::three("grown");
    let all = nodes.each_ref().map(|node| node.controller.clone()).join(",");
    let [first, others @ ..] = &mut nodes;
    let own = first.controller.clone();
    first.container(&own, &[]).serves();
    for (node, variable) in others.iter_mut().zip(["IS_DYNAMIC_QUORUM=", "IS_DYNAMIC_QUORUM=True"])
    {
        node.container(&all, &[AUTO_JOIN, variable]).serves();
        until("the node joins the voters", || node.role() == "Follower");
    }
    first.wipe();
    until("another node leads", || others.iter().any(|node| node.role() == "Leader"));
    first.container(&own, &[]).is_rejected("contacts this node as a voter");
    for tool in ["storage", "kafka-storage"] {
        let line = format!("{tool} format --standalone --cluster-id {CLUSTER}");
        assert_eq!(first.wipe().with_config(&all, &line).outcome(), Some(0));
        assert!(first.log().contains("as an observer"), "{}", first.log());
    }
    first.container(&all, &[]).serves();
    until("the empty node observes", || first.role() == "Observer");
}

#[test]
fn the_only_voter_does_not_found_the_cluster_again_while_a_broker_fetches_from_it() {
    let [mut controller, mut broker, _] = Node::three("only-voter");
    let own = controller.controller.clone();
    controller.container(&own, &[]).serves();
    let listeners = format!("KAFKA_LISTENERS=PLAINTEXT://{}", broker.broker);
    broker.container(&own, &["KAFKA_PROCESS_ROLES=broker", &listeners]).serves();
    controller.wipe().container(&own, &[]).is_rejected("contacts this node as a voter");
}

#[test]
fn the_only_voter_hands_its_replicas_over_before_it_stops() {
    for assignment in ["0:1", "1:0"] {
        let [mut voter, mut broker, _] = Node::three("voter-stops");
        let own = voter.controller.clone();
        voter.container(&own, &[]).serves();
        let listeners = format!("KAFKA_LISTENERS=PLAINTEXT://{}", broker.broker);
        broker.container(&own, &["KAFKA_PROCESS_ROLES=broker", &listeners]).serves();
        let run = |line: String| {
            let mut command = Command::new(OTTLA);
            command.args(line.split(' '));
            let done = run_command(command, b"");
            assert_eq!(done.code, 0, "{line}: {}", done.err);
        };
        let at = &broker.broker;
        run(format!(
            "kafka-topics --bootstrap-server {at} --create --topic t --replica-assignment {assignment}"
        ));
        // The broker gets its block of producer ids while the controller runs.
        let init = InitProducerIdRequest { transactional_id: None, ..Default::default() };
        until("the broker has producer ids", || call_at(at, 1, &init).error_code == 0);
        assert!(voter.process.as_mut().unwrap().stop().expect("the voter exits").success());
        run(format!("topic produce t value -b {at}"));
    }
}

#[test]
fn a_containers_topic_waits_for_the_brokers_that_the_controllers_default_needs() {
    let [mut controller, mut first, mut second] = Node::three("late-broker");
    let servers = controller.controller.clone();
    let listeners = format!("KAFKA_LISTENERS=CONTROLLER://{servers}");
    let settings =
        ["KAFKA_PROCESS_ROLES=controller", &listeners, "KAFKA_DEFAULT_REPLICATION_FACTOR=2"];
    controller.container(&servers, &settings).serves();
    for (node, topics) in [(&mut first, "orders:3"), (&mut second, "")] {
        let listeners = format!("KAFKA_LISTENERS=PLAINTEXT://{}", node.broker);
        let topics = format!("KAFKA_CREATE_TOPICS={topics}");
        node.container(&servers, &["KAFKA_PROCESS_ROLES=broker", &listeners, &topics]).serves();
    }
    until("the late broker has a replica", || second.dir.join("data/orders-0").exists());
}

#[test]
fn a_single_node_that_lost_only_its_metadata_volume_does_not_start_a_new_cluster() {
    let [mut node, ..] = Node::three("metadata-volume");
    let dirs = format!("KAFKA_LOG_DIRS={0}/data,{0}/more", node.dir.display());
    node.container("", &[&dirs, "KAFKA_CREATE_TOPICS=orders:4"]).serves();
    let has_log = |n| node.dir.join(format!("more/orders-{n}/partition.metadata")).exists();
    until("a partition is in the second directory", || (0..4).any(has_log));
    node.wipe().container("", &[&dirs]).is_rejected("holds partitions");
}

#[test]
fn quorum_variables_that_cannot_be_followed_stop_the_start() {
    let [mut node, ..] = Node::three("variables");
    let own = node.controller.clone();
    let missing = format!("KAFKA_INITIAL_CONTROLLERS_FILE={}/missing", node.dir.display());
    for (servers, variable, reason) in [
        ("", "IS_DYNAMIC_QUORUM=yes", "true or false"),
        ("", "IS_DYNAMIC_QUORUM=true", "list its controllers"),
        (&own, "IS_DYNAMIC_QUORUM=true", "lists no other node"),
        ("", "KAFKA_INITIAL_CONTROLLERS=0", "set by KAFKA_INITIAL_CONTROLLERS"),
        ("", &missing, "failed to read"),
    ] {
        node.container(servers, &[variable]).is_rejected(reason);
    }
}
