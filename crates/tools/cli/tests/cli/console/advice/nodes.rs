//! Follows the advice about log directories, controllers and brokers.

use std::fs;

use super::super::Node;
use super::TOPIC;
use super::shell::{Advice, Shell};
use crate::support::process::{NodeProcess, READY};
use crate::support::until;

const START: &str = "ottla start --config 'node 2.properties'";
/// The files of the second broker, which change while it runs.
const DISK: &str = "file disk 2/";

/// Backs up a stopped node, and works on its restored files.
pub(super) fn follow_storage_advice(shell: &Shell, mut node: Node) {
    node.process.stop();
    let data = node.home.join("data");
    let saved = shell
        .script(&format!("ottla storage backup --to 'node backup' --data-dir {}", data.display()));
    shell.write(
        "restored.properties",
        "process.roles=broker,controller\nnode.id=1\nlog.dirs=restored node\n\
         listeners=PLAINTEXT://127.0.0.1:1,CONTROLLER://127.0.0.1:2\ncontroller.listener.names=CONTROLLER\n\
         controller.quorum.bootstrap.servers=127.0.0.1:2\n",
    );
    let config = "--config restored.properties";
    let files = ["file restored node/"];
    shell.printed(&saved, "storage restore").and(config).changes(&files);
    shell.in_source("storage info").and(config).shows(&node.process.logged("of cluster ", ' '));
    let dump = shell.in_source("log dump --records {path}");
    dump.with("{path}", "'restored node/orders-0'").shows("confidential");
    shell.in_source("storage standalone").and(config).and("--execute").changes(&files);
    shell.in_source("storage recover --restored").and(config).and("--execute").changes(&files);
}

pub(super) fn follow_controller_advice(shell: &Shell) {
    shell.write("empty", "");
    shell
        .in_source("migrate check")
        .and("--controller-client-config empty")
        .shows("migrate node 1");
    let upgrade = shell.tool_in_source("kafka-features", "upgrade --feature kraft.version=1");
    upgrade.changes(&["feature kraft.version "]);
    let quorum = shell.in_source("kafka-metadata-quorum").and(&shell.tool_selection());
    quorum.and("describe --status").shows(&shell.controller);
    let preferred = "--election-type preferred --all-topic-partitions";
    shell.tool_in_source("kafka-leader-election", preferred).changes(&[]);
    let partition = format!(r#"{{"topic": "{TOPIC}", "partition": 0, "replicas": [1]}}"#);
    shell.write("plan.json", &format!(r#"{{"version": 1, "partitions": [{partition}]}}"#));
    let cancel =
        shell.tool_in_source("kafka-reassign-partitions", "--cancel --reassignment-json-file PLAN");
    cancel.with("PLAN", "plan.json").shows(&format!("throttles on topic {TOPIC}"));
    shell.ok(&["topic", "create", "--", "-k"]);
    let delete = shell.tool_in_source("kafka-topics", "--delete --topic {TOPIC}");
    delete.with(" {TOPIC}", "=-k").changes(&["topic -k ", "replicas of -k-"]);
}

/// Adds a second broker, and removes it again.
pub(super) fn follow_broker_advice(shell: &Shell) {
    shell.write(
        "node 2.properties",
        &format!(
            "process.roles=broker\nnode.id=2\nlog.dirs=disk 2\nottla.admin.listener=127.0.0.1:0\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers={}\n\
             listeners=PLAINTEXT://127.0.0.1:0,CLIENT://127.0.0.1:0\n{}\n",
            shell.controller,
            super::super::SASL[1..].join("\n")
        ),
    );
    let unformatted = shell.script(&format!("! {START}"));
    let id = shell.node.process.logged("of cluster ", ' ');
    shell.printed(&unformatted, "storage format").with(" ID", &format!("={id}")).changes(&[DISK]);
    let start = shell.in_source("start --config /etc/kafka/server.properties");
    let start = start.with("/etc/kafka/server.properties", "'node 2.properties'");
    let mut broker = start.observe(&[DISK], |line| start_broker(shell, line));

    let differs = shell.output(&["topic", "create", "--if-not-exists", "-r", "2", "--", TOPIC]);
    let replicas = shell.printed(&differs, "topic replicas").and(&format!("2 -- {TOPIC}"));
    replicas.changes(&[&format!("replicas of {TOPIC}-"), DISK]);

    let steps = shell.ok(&["migrate", "check", "--controller-client-config", "empty"]);
    let migrate = shell.printed(&steps, "migrate node 2");
    let migrate = migrate.with("systemctl stop kafka", &format!("kill {}", broker.pid()));
    broker = restart_with(shell, &migrate.with("systemctl start ottla", "touch start"));
    broker.stop();
    fs::remove_dir_all(shell.home.join("disk 2")).unwrap();
    let replace = shell.in_source("cluster replace-disk").and("--config 'node 2.properties'");
    broker = restart_with(shell, &replace.and("--start 'touch start'"));

    shell.ok(&["topic", "replicas", "1", "--decrease", "--", TOPIC]);
    shell.ok(&["config", "set", "broker", "2", "cordoned.log.dirs=*"]);
    let uncordoned =
        shell.in_source("cluster uncordon {node}").with("{node}", "2").changes(&[DISK]);
    shell.printed(&uncordoned, "cluster balance").changes(&["replicas of ", DISK]);
    let drain = shell.in_source("cluster drain {node} --execute").with("{node}", "2");
    drain.changes(&["replicas of ", DISK]);
    broker.stop();
    let unregister = shell.in_source("kafka-cluster unregister").and(&shell.tool_selection());
    unregister.and("--id 2").shows("2");
}

fn start_broker(shell: &Shell, line: &str) -> NodeProcess {
    let mut broker = shell.spawn(line);
    broker.wait_for(READY);
    broker
}

/// Runs a command, and starts the second broker once its `--start` has created the file `start`.
fn restart_with(shell: &Shell, advice: &Advice<'_>) -> NodeProcess {
    advice.observe(&[DISK], |line| {
        let mut command = shell.spawn(line);
        until("the start", || fs::remove_file(shell.home.join("start")).is_ok());
        let broker = start_broker(shell, START);
        assert!(command.wait_for_exit().is_some_and(|it| it.success()), "{}", command.log());
        broker
    })
}
