"""`/syncz` of three combined nodes and a broker, with stale DNS, broken networks and quorum loss. Needs root."""

import time
import urllib.error
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import pytest

from harness.broker import free_ports
from harness.cluster import Cluster, Node
from harness.faults.network import Network, Route, address
from harness.waiting import eventually, until

pytestmark = [
    pytest.mark.tier("on-request"),
    pytest.mark.root,
    pytest.mark.timeout(900),
    pytest.mark.exclusive("measures how soon a probe changes"),
]

ADMIN_PORT = 9644
SECONDS = 120
# Longer than a node takes to notice that it is excluded.
WATCH_SECONDS = 50


class RoutedCluster(Cluster):
    def __init__(self, network: Network) -> None:
        super().__init__(["ottla"] * 3, [], {"ottla.admin.listener": f"0.0.0.0:{ADMIN_PORT}"}, network)
        self.first, self.second, self.third = self.nodes
        self.broker = Node(self, 4, "ottla", ["broker"], free_ports(2))
        self.nodes.append(self.broker)


def probe(node: Node) -> str:
    """`ready`, or the reason why the node is not."""
    try:
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{node.host}:{ADMIN_PORT}/syncz", timeout=30).close()
    except urllib.error.HTTPError as error:
        return error.read().decode()
    except OSError as error:
        return str(error)
    return "ready"


def wait_until_ready(cluster, seconds: int = SECONDS) -> None:
    until("all nodes are ready", lambda: all(probe(node) == "ready" for node in cluster.nodes), seconds)


def stay_ready(nodes: Sequence[Node]) -> None:
    for _ in range(WATCH_SECONDS):
        assert [probe(node) for node in nodes] == ["ready"] * len(nodes)
        time.sleep(1)


def resolve_broker(cluster, on: Node, to: str) -> None:
    (cluster.directory / f"hosts-{on.id}").write_text(f"127.0.0.1 localhost\n{to} broker.test\n")


@contextmanager
def restarted_with_stale_dns(cluster) -> Iterator[None]:
    cluster.broker.stop()
    resolve_broker(cluster, cluster.second, address(99))
    cluster.broker.launch()
    until("the broker waits", lambda: "waiting for nodes [2] to connect" in probe(cluster.broker), SECONDS)
    yield
    resolve_broker(cluster, cluster.second, cluster.broker.host)


@pytest.fixture(scope="module")
def cluster(cleanup):
    network = Network()
    cleanup.callback(network.remove)
    cluster = RoutedCluster(network)
    cleanup.callback(cluster.remove)
    network.route(0)
    cluster.broker.settings["advertised.listeners"] = f"PLAINTEXT://broker.test:{cluster.broker.port}"
    for node in cluster.nodes:
        resolve_broker(cluster, node, cluster.broker.host)
        hosts = str(cluster.directory / f"hosts-{node.id}")
        node.inside += ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', hosts]
    cluster.start()
    wait_until_ready(cluster)
    return cluster


def test_a_restarted_broker_is_ready_once_all_others_reach_it(cluster) -> None:
    with restarted_with_stale_dns(cluster):
        time.sleep(5)
        assert "waiting for nodes [2]" in probe(cluster.broker)
    wait_until_ready(cluster, 20)


def test_a_node_that_never_connects_only_delays_readiness(cluster) -> None:
    with restarted_with_stale_dns(cluster):
        wait_until_ready(cluster)


def test_isolated_and_fenced_nodes_are_unready_until_they_return(cluster) -> None:
    routes = [Route(cluster.third.host, node.host) for node in cluster.nodes]
    routes += [Route(cluster.broker.host, node.host, node.controller_port) for node in cluster.controllers]
    with cluster.network.dropping(routes):
        stay_ready([cluster.first, cluster.second])
        until("isolation", lambda: "reaches no other node" in probe(cluster.third), SECONDS)
        until("fencing", lambda: "is fenced while others run" in probe(cluster.broker), SECONDS)
    wait_until_ready(cluster)


def test_the_survivor_of_a_quorum_loss_stays_ready(cluster) -> None:
    others = [cluster.second, cluster.third, cluster.broker]
    for node in others:
        node.pause()
    stay_ready([cluster.first])
    for node in others:
        node.kill()
    stay_ready([cluster.first])
    # The third node stays dead.
    cluster.second.launch()
    eventually("a second node", lambda: probe(cluster.second), "ready", SECONDS)
