"""`/syncz` of three combined nodes and a broker, with stale DNS, broken networks and quorum loss. Needs root."""

import os
import time
import urllib.error
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

from harness.broker import free_ports
from harness.cluster import Cluster, Node
from harness.network import Network, Route, address
from harness.report import expect, expect_in, run_scenarios, scenario, until

ADMIN_PORT = 9644
SECONDS = 120
# Longer than a node takes to notice that it is excluded.
WATCH_SECONDS = 50

if os.geteuid() != 0:
    print("SKIP readiness: a network namespace needs root")
    raise SystemExit

NETWORK = Network()
CLUSTER = Cluster(["ottla"] * 3, [], {"ottla.admin.listener": f"0.0.0.0:{ADMIN_PORT}"}, NETWORK)
FIRST, SECOND, THIRD = VOTERS = list(CLUSTER.nodes)
BROKER = Node(CLUSTER, 4, "ottla", ["broker"], free_ports(2))
CLUSTER.nodes.append(BROKER)


def probe(node: Node) -> str:
    """`ready`, or the reason why the node is not."""
    try:
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{node.host}:{ADMIN_PORT}/syncz", timeout=30).close()
    except urllib.error.HTTPError as error:
        return error.read().decode()
    except OSError as error:
        return str(error)
    return "ready"


def wait_until_ready(seconds: int = SECONDS) -> None:
    until("all nodes are ready", lambda: all(probe(node) == "ready" for node in CLUSTER.nodes), seconds)


def stay_ready(nodes: Sequence[Node]) -> None:
    for _ in range(WATCH_SECONDS):
        expect([probe(node) for node in nodes], ["ready"] * len(nodes))
        time.sleep(1)


def resolve_broker(on: Node, to: str) -> None:
    (CLUSTER.directory / f"hosts-{on.id}").write_text(f"127.0.0.1 localhost\n{to} broker.test\n")


@contextmanager
def restarted_with_stale_dns() -> Iterator[None]:
    BROKER.stop()
    resolve_broker(SECOND, address(99))
    BROKER.launch()
    until("the broker waits", lambda: "waiting for nodes [2] to connect" in probe(BROKER), SECONDS)
    yield
    resolve_broker(SECOND, BROKER.host)


@scenario
def a_restarted_broker_is_ready_once_all_others_reach_it() -> None:
    with restarted_with_stale_dns():
        time.sleep(5)
        expect_in("waiting for nodes [2]", probe(BROKER))
    wait_until_ready(20)


@scenario
def a_node_that_never_connects_only_delays_readiness() -> None:
    with restarted_with_stale_dns():
        wait_until_ready()


@scenario
def isolated_and_fenced_nodes_are_unready_until_they_return() -> None:
    routes = [Route(THIRD.host, node.host) for node in CLUSTER.nodes]
    routes += [Route(BROKER.host, node.host, node.controller_port) for node in VOTERS]
    with NETWORK.dropping(routes):
        stay_ready([FIRST, SECOND])
        until("isolation", lambda: "reaches no other node" in probe(THIRD), SECONDS)
        until("fencing", lambda: "is fenced while others run" in probe(BROKER), SECONDS)
    wait_until_ready()


@scenario
def the_survivor_of_a_quorum_loss_stays_ready() -> None:
    others = [SECOND, THIRD, BROKER]
    for node in others:
        node.pause()
    stay_ready([FIRST])
    for node in others:
        node.kill()
    stay_ready([FIRST])
    # The third node stays dead.
    SECOND.launch()
    until("a second node", lambda: probe(SECOND) == "ready", SECONDS)


def main() -> None:
    with ExitStack() as stack:
        stack.callback(CLUSTER.remove)
        NETWORK.route(0)
        BROKER.settings["advertised.listeners"] = f"PLAINTEXT://broker.test:{BROKER.port}"
        for node in CLUSTER.nodes:
            resolve_broker(node, BROKER.host)
            hosts = str(CLUSTER.directory / f"hosts-{node.id}")
            node.inside += ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', hosts]
        CLUSTER.start()
        wait_until_ready()
        run_scenarios()


main()
