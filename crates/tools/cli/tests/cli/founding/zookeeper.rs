//! The brokers of a ZooKeeper-based configuration do not silently become separate clusters.

use super::*;

const CONNECT: &str = "KAFKA_ZOOKEEPER_CONNECT=127.0.0.1:2181";
const REPLICAS: &str = "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=3";

/// The image's default, as `CLUSTER_ID=ID`.
fn image_cluster_id() -> &'static str {
    let mut words = include_str!("../../../../../../docker/Dockerfile").split_whitespace();
    words.find(|word| word.starts_with("CLUSTER_ID=")).unwrap()
}

fn cluster_id(node: &Node) -> String {
    let text = fs::read_to_string(node.dir.join("data/meta.properties")).unwrap();
    text.lines().find_map(|line| line.strip_prefix("cluster.id=")).unwrap().to_owned()
}

fn warns(node: &Node) -> bool {
    node.log().lines().any(|line| line.contains("WARN") && line.contains("single-node cluster"))
}

#[test]
fn replication_without_a_quorum_is_rejected() {
    let [mut node, ..] = Node::three("zookeeper-replicas");
    for variables in [
        [CONNECT, REPLICAS],
        [CONNECT, "KAFKA_MIN_INSYNC_REPLICAS=2"],
        [CONNECT, "KAFKA_CREATE_TOPICS=a:3:1,b:1:2"],
        ["KAFKA_CFG_ZOOKEEPER_CONNECT=127.0.0.1:2181", "KAFKA_CFG_DEFAULT_REPLICATION_FACTOR=2"],
        ["ZOOKEEPER_CONNECT=127.0.0.1:2181", "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR=2"],
    ] {
        node.container("", &variables).is_rejected("KAFKA_CONTROLLER_QUORUM_VOTERS");
    }
    let voters = format!("KAFKA_CONTROLLER_QUORUM_VOTERS=0@{}", node.controller);
    node.container("", &[CONNECT, REPLICAS, &voters]).serves();
    assert!(!warns(&node), "{}", node.log());
}

#[test]
fn start_without_a_file_rejects_replication_too() {
    let [mut node, ..] = Node::three("zookeeper-start");
    let mut command = Command::new(OTTLA);
    command.args([
        "start",
        "--set=zookeeper.connect=127.0.0.1:2181",
        "--set=min.insync.replicas=2",
    ]);
    let settings = node.settings("").into_iter().filter(|(key, _)| !key.contains("quorum"));
    command.args(settings.map(|(key, value)| format!("--set={key}={value}")));
    node.spawn(&mut command).is_rejected("controller.quorum.voters");
}

#[test]
fn a_single_broker_warns_and_keeps_its_own_cluster_id() {
    let [mut node, mut named, _] = Node::three("zookeeper-single");
    node.container("", &[CONNECT, image_cluster_id()]).serves();
    let id = cluster_id(&node);
    assert!(warns(&node) && !image_cluster_id().ends_with(&id), "{}", node.log());
    node.kill().container("", &[CONNECT, REPLICAS, image_cluster_id()]).serves();
    assert!(warns(&node) && cluster_id(&node) == id, "{}", node.log());
    named.container("", &[CONNECT]).serves();
    assert_eq!(cluster_id(&named), CLUSTER);
}

#[test]
fn a_volume_with_the_images_cluster_id_keeps_it() {
    let [mut node, ..] = Node::three("zookeeper-fixed-id");
    node.container("", &[image_cluster_id()]).serves();
    node.kill().container("", &[CONNECT, REPLICAS, image_cluster_id()]).serves();
    assert!(warns(&node) && image_cluster_id().ends_with(&cluster_id(&node)), "{}", node.log());
}

#[test]
fn doctor_detects_separate_clusters() {
    let [mut first, mut second, _] = Node::three("zookeeper-doctor");
    let run = |words: &[&str], servers: &str| {
        let mut command = Command::new(OTTLA);
        command.args(words).args(["-b", servers]);
        run_command(command, b"")
    };
    first.container("", &[]).serves();
    assert_eq!(run(&["topic", "create", "t"], &first.broker).code, 0);
    let doctor = |other: &str| run(&["doctor", "--admin="], &format!("{},{other}", first.broker));
    for (variable, reason) in [
        (image_cluster_id(), "cluster ids"),
        ("KAFKA_NODE_ID=1", "no broker in common"),
        ("KAFKA_NODE_ID=0", "different ids for topic t"),
    ] {
        second.wipe().container("", &[variable]).serves();
        assert_eq!(run(&["topic", "create", "t"], &second.broker).code, 0);
        let done = doctor(&second.broker);
        assert!(done.code == 1 && done.out.contains(reason), "{variable}: {}", done.out);
    }
    let done = doctor(&first.broker.replace("127.0.0.1", "localhost"));
    assert!(done.out.contains("report the same cluster"), "{}", done.out);
}
