//! The topic limits: the manual's procedure that onboards a team, and restores.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::nodes::{IDS, Nodes};
use crate::support::ports::free_ports;
use crate::support::{Done, OTTLA, ottla, run_command, scratch, start_on, until};

/// The security and the defaults of docs/CLUSTER.md, without TLS. The nodes authenticate with PLAIN.
const SECURED: &str = r#"
listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=PLAINTEXT
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512
sasl.mechanism.inter.broker.protocol=PLAIN
listener.name.plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="node" password="secret" user_node="secret";
listener.name.plaintext.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin;User:node;User:ANONYMOUS
default.replication.factor=3
min.insync.replicas=2
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
"#;
const TOO_FEW: &str =
    "replication factor 1 is below the cluster's limit ottla.topic.replication.factor.min=3";
const TOO_MANY: &str =
    "partition count 51 is above the cluster's limit ottla.topic.partitions.max=50";

/// The operator's directory, which has `admin.properties`.
struct Workstation {
    dir: PathBuf,
    trio: Nodes,
}

impl Workstation {
    fn start() -> Self {
        let this = Self { trio: Nodes::trio("team", SECURED), dir: scratch("workstation") };
        let servers = IDS.map(|id| this.trio.address(id)).join(",");
        for (user, mechanism, module) in [
            ("node", "PLAIN", "plain.PlainLoginModule"),
            ("admin", "SCRAM-SHA-512", "scram.ScramLoginModule"),
        ] {
            let text = format!(
                "bootstrap.servers={servers}\nsecurity.protocol=SASL_PLAINTEXT\n\
                 sasl.mechanism={mechanism}\nsasl.jaas.config=org.apache.kafka.common.security.\
                 {module} required username=\"{user}\" password=\"secret\";\n"
            );
            fs::write(this.dir.join(format!("{user}.properties")), text).unwrap();
        }
        this.ok("echo secret | ottla -C node.properties user add admin");
        this.propagate("other");
        this
    }

    fn run(&self, script: &str) -> Done {
        let directory = Path::new(OTTLA).parent().unwrap().display();
        let mut command = Command::new("bash");
        command.args(["-e", "-c", script]).current_dir(&self.dir);
        command.env("PATH", format!("{directory}:{}", std::env::var("PATH").unwrap()));
        command.env("OTTLA_CLIENT_CONFIG", self.dir.join("admin.properties"));
        command.env_remove("OTTLA_BROKERS");
        run_command(command, b"")
    }

    fn ok(&self, script: &str) -> String {
        let done = self.run(script);
        assert_eq!(done.code, 0, "{script}\n{}{}", done.out, done.err);
        done.out
    }

    /// Waits until every broker has all earlier metadata, by creating a topic.
    fn propagate(&self, topic: &str) {
        self.ok(&format!("ottla -C node.properties topic create {topic}"));
        for address in IDS.map(|id| self.trio.address(id)) {
            let list = format!("ottla -C node.properties -b {address} topic list");
            until("the broker has the topic", || self.run(&list).out.contains(topic));
        }
    }
}

/// The command blocks of the procedure.
fn steps() -> Vec<&'static str> {
    let page = include_str!("../../../../../docs/ACLS.md");
    let (_, section) = page.split_once("\n## Onboard a team\n").unwrap();
    let blocks = section.split("\n## ").next().unwrap().split("```sh\n").skip(1);
    blocks.map(|block| block.split_once("```").unwrap().0).collect()
}

#[test]
fn the_manual_onboards_a_team_that_stays_within_its_prefix_and_the_limits() {
    let [limits, user, acls, quotas, verify] = steps()[..] else { panic!("other steps") };
    let station = Workstation::start();
    for step in [limits, user, acls, quotas] {
        station.ok(step);
    }
    // A person does not type the next step within milliseconds.
    station.propagate("onboarded");
    let verified = station.run(verify);
    assert!(verified.out.lines().any(|line| line.contains("hello")), "{}", verified.err);
    assert!(verified.err.contains(&format!("{TOO_FEW} (POLICY_VIOLATION)")), "{}", verified.err);

    for (words, error) in [
        ("topic create payments-wide -p 51", TOO_MANY),
        ("topic alter payments-orders -p 51", TOO_MANY),
        ("topic create elsewhere", "TOPIC_AUTHORIZATION_FAILED"),
        ("topic produce other hello", "TOPIC_AUTHORIZATION_FAILED"),
        ("topic consume other -n 1", "TOPIC_AUTHORIZATION_FAILED"),
        ("topic consume payments-orders --group other -n 1", "GROUP_AUTHORIZATION_FAILED"),
        ("txn describe other", "TRANSACTIONAL_ID_AUTHORIZATION_FAILED"),
        ("config unset broker default ottla.topic.partitions.max", "CLUSTER_AUTHORIZATION_FAILED"),
        ("quota set --user payments producer_byte_rate=1e9", "CLUSTER_AUTHORIZATION_FAILED"),
    ] {
        let done = station.run(&format!("ottla -C payments.properties {words}"));
        assert!(done.code != 0 && done.err.contains(error), "{words}: {}", done.err);
    }
    station.ok("ottla -C payments.properties topic alter payments-orders -p 2");
    let why = station.ok("ottla acl why payments write txn payments-writer");
    assert!(why.contains("allowed by the ACL"), "{why}");
    let listed = station.ok("ottla quota list");
    assert!(listed.contains("payments") && listed.contains("producer_byte_rate"), "{listed}");
}

#[test]
fn a_restore_checks_all_topics_against_the_limits_before_it_creates_one() {
    let (node, backup) =
        (start_on(scratch("limited"), free_ports(1)[0]), scratch("limited-backup"));
    let run = |line: &str| {
        let words = line.split_whitespace().chain(["-b", node.address.as_str()]);
        ottla(&words.collect::<Vec<_>>())
    };
    for line in [
        "topic create small -p 1",
        "topic create wide -p 3",
        &format!("topic backup small wide --to {}/topics", backup.display()),
        "topic delete small wide",
        "config set broker default ottla.topic.partitions.max=2",
    ] {
        let done = run(line);
        assert_eq!(done.code, 0, "{line}: {}", done.err);
    }
    let done = run(&format!("topic restore --from {}/topics", backup.display()));
    assert!(
        done.err.contains("nothing was restored: topic wide: partition count 3 is above"),
        "{}",
        done.err
    );
    assert_eq!((done.code, run("topic list").out.contains("small")), (1, false));
}
