"""Clusters: replication, lost nodes and settings."""

import os
import signal
import time

import pytest
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AdminClient
from workload import SECONDS, consume, exercise, produce

import ottla

pytestmark = pytest.mark.usefixtures("sandbox")


def metadata(servers):
    client = AdminClient({"bootstrap.servers": servers})
    return client.list_topics(timeout=SECONDS)


def wait_for_error(settings, code):
    errors, deadline = [], time.monotonic() + SECONDS
    client = AdminClient({**settings, "error_cb": lambda error: errors.append(error.code())})
    while code not in errors:
        assert time.monotonic() < deadline, f"received only {errors}"
        with pytest.raises(KafkaException):
            client.list_topics(timeout=0.3)
        client.poll(0)


@pytest.mark.parametrize("nodes", [1, 2, 3, 4])
def test_every_node_lists_all_brokers_and_topics_are_replicated(nodes):
    with ottla.Cluster(nodes, {"num.partitions": 2}) as cluster:
        for node_id in cluster.node_ids:
            assert sorted(metadata(cluster.address(node_id)).brokers) == list(range(1, nodes + 1))
        exercise(cluster.bootstrap_servers)
        partitions = metadata(cluster.bootstrap_servers).topics["orders"].partitions
        assert [len(partition.replicas) for partition in partitions.values()] == [min(nodes, 3)] * 2
        cluster.shutdown()


def test_records_survive_a_killed_leader_and_a_restart():
    with ottla.Cluster() as cluster:
        servers = cluster.bootstrap_servers
        produce(servers, "orders", [b"before"])
        leader = metadata(servers).topics["orders"].partitions[0].leader
        cluster.kill_node(leader)
        assert (cluster.pid(leader), cluster.failure(leader)) == (None, None)
        produce(servers, "orders", [b"during"])
        cluster.start_node(leader)
        cluster.restart_node(leader % 3 + 1)
        produce(servers, "orders", [b"after"])
        assert cluster.bootstrap_servers == servers
        assert consume(cluster.address(leader), "orders", "group", 3) == [b"before", b"during", b"after"]


def test_a_cluster_starts_again_after_all_nodes_were_killed():
    with ottla.Cluster() as cluster:
        produce(cluster.bootstrap_servers, "orders", [b"kept"])
        for action in (cluster.kill_node, cluster.start_node):
            for node_id in cluster.node_ids:
                action(node_id)
        assert consume(cluster.bootstrap_servers, "orders", "group", 1) == [b"kept"]


def test_a_node_restarts_while_another_is_frozen():
    with ottla.Cluster(5, timeout=30) as cluster:
        os.kill(cluster.pid(5), signal.SIGSTOP)
        cluster.restart_node(4)
        assert all(map(cluster.pid, cluster.node_ids))
        assert 4 in metadata(cluster.address(1)).brokers


def test_a_cluster_can_require_authentication():
    config = {
        "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.plaintext.plain.sasl.jaas.config":
            'org.apache.kafka.common.security.plain.PlainLoginModule required username="app" password="secret" user_app="secret";',
    }
    client = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": "app", "sasl.password": "secret"}
    with ottla.Cluster(3, config, timeout=30) as cluster:
        produce(cluster.bootstrap_servers, "orders", [b"authenticated"], **client)
        for node_id in cluster.node_ids:
            anonymous = {"bootstrap.servers": cluster.address(node_id)}
            wait_for_error({**anonymous, **client, "sasl.password": "wrong"}, KafkaError._AUTHENTICATION)
            wait_for_error(anonymous, KafkaError._ALL_BROKERS_DOWN)


@pytest.mark.parametrize("arguments, message", [
    ({"nodes": 2, "node_config": {2: {"num.partitions": "many"}}}, "node 2: .*num.partitions"),
    ({"config": {"node.id": 7}}, "node.id: the cluster sets it"),
    ({"node_config": {4: {}}}, "node 4: the node ids are 1 to 3"),
    ({"nodes": 0}, "at least one node"),
])
def test_a_bad_argument_raises_the_message(arguments, message):
    with pytest.raises(ottla.StartError, match=message):
        ottla.Cluster(**arguments)


def test_an_unknown_node_is_an_error():
    with ottla.Cluster(1) as cluster, pytest.raises(ottla.Error, match="node 0: the node ids are 1 to 1"):
        cluster.kill_node(0)
