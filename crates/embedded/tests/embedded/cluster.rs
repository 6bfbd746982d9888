//! Clusters, with nodes that stop and return.

use ottla_embedded::{Cluster, Error};

use crate::support::{TOPIC, connect, consume, produce};

/// Creates the topic and waits until every node knows it. Returns the replicas of partition 0, leader first.
async fn create_topic(cluster: &Cluster) -> Vec<i32> {
    let mut replicas = Vec::new();
    for id in cluster.node_ids() {
        let mut client = connect(&cluster.address(id).unwrap()).await;
        let partition = client.topic_or_create(TOPIC).await.unwrap().partitions.remove(0);
        replicas = partition.replica_nodes;
        replicas.sort_by_key(|replica| *replica != partition.leader_id);
    }
    replicas
}

async fn assert_every_node_lists_all_brokers(cluster: &Cluster) {
    for id in cluster.node_ids() {
        let client = connect(&cluster.address(id).unwrap()).await;
        let listed: Vec<_> = client.nodes.values().map(ToString::to_string).collect();
        assert_eq!(listed.join(","), cluster.bootstrap_servers(), "node {id}");
    }
}

#[tokio::test]
async fn a_cluster_of_any_size_is_ready_when_it_starts() {
    for (nodes, ids, replicas) in [(1, vec![1], 1), (2, vec![1, 2], 2), (4, vec![1, 2, 3, 4], 3)] {
        let cluster = Cluster::start(nodes).unwrap();
        assert_eq!(cluster.node_ids(), ids);
        assert_every_node_lists_all_brokers(&cluster).await;
        assert_eq!(create_topic(&cluster).await.len(), replicas, "{nodes} nodes");
        produce(&cluster.bootstrap_servers(), "a").await;
        cluster.shutdown().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_fails_over_and_rejoins() {
    let cluster = Cluster::start(3).unwrap();
    let (servers, leader) = (cluster.bootstrap_servers(), create_topic(&cluster).await[0]);
    produce(&servers, "a").await;
    cluster.kill_node(leader).unwrap();
    produce(&servers, "b").await;
    let topic = connect(&servers).await.topic(TOPIC).await.unwrap();
    assert_ne!(topic.partitions[0].leader_id, leader);
    cluster.start_node(leader).unwrap();
    assert_every_node_lists_all_brokers(&cluster).await;
    assert_eq!(consume(&servers, 2).await, ["a", "b"]);
    for id in cluster.node_ids() {
        cluster.restart_node(id).unwrap();
        assert_every_node_lists_all_brokers(&cluster).await;
    }
    assert_eq!(consume(&servers, 2).await, ["a", "b"]);
    cluster.shutdown().unwrap();
}

#[tokio::test]
async fn all_nodes_can_stop_and_start_one_by_one() {
    let cluster = Cluster::start(3).unwrap();
    let servers = cluster.bootstrap_servers();
    create_topic(&cluster).await;
    produce(&servers, "a").await;
    for end in [Cluster::stop_node, Cluster::kill_node] {
        for id in cluster.node_ids() {
            end(&cluster, id).unwrap();
        }
        // A node that waits for the majority can be stopped too.
        cluster.start_node(2).unwrap();
        end(&cluster, 2).unwrap();
        for id in cluster.node_ids() {
            cluster.start_node(id).unwrap();
        }
        assert_every_node_lists_all_brokers(&cluster).await;
        assert_eq!(consume(&servers, 1).await, ["a"]);
    }
    cluster.shutdown().unwrap();
}

#[tokio::test]
async fn a_nodes_own_setting_wins() {
    let builder = Cluster::builder(3).set_on(2, "broker.rack", "b").set("broker.rack", "a");
    let cluster = builder.start().unwrap();
    let metadata = connect(&cluster.bootstrap_servers()).await.metadata(None).await.unwrap();
    let mut racks: Vec<_> =
        metadata.brokers.iter().map(|b| (b.node_id, b.rack.as_deref())).collect();
    racks.sort_unstable();
    assert_eq!(racks, [(1, Some("a")), (2, Some("b")), (3, Some("a"))]);
}

#[test]
fn a_bad_cluster_fails_with_the_reason() {
    let three = || Cluster::builder(3);
    for (builder, want) in [
        (Cluster::builder(0), "cannot have 0 nodes"),
        (three().set("listeners", "PLAINTEXT://127.0.0.1:0"), "listeners cannot be set"),
        (three().set_on(2, "node.id", 5), "node.id cannot be set"),
        (three().set_on(4, "broker.rack", "a"), "no node 4"),
        (three().set_on(3, "broker.rak", "a"), "broker.rak is not a broker configuration key"),
        (three().set("num.partitions", "many"), "num.partitions=many"),
        (three().set_on(2, "ottla.admin.listener", "127.0.0.1:99999"), "ottla.admin.listener"),
    ] {
        let message = builder.start().unwrap_err().to_string();
        assert!(message.contains(want), "{want}: {message}");
    }
}

#[test]
fn an_unknown_node_id_is_an_error() {
    let cluster = Cluster::start(1).unwrap();
    let operations =
        [Cluster::start_node, Cluster::stop_node, Cluster::kill_node, Cluster::restart_node];
    for operation in operations {
        assert!(matches!(operation(&cluster, 2), Err(Error::UnknownNode { node_id: 2, count: 1 })));
    }
    assert_eq!(cluster.address(2), None);
}
