"""The fixtures that several modules use. A module overrides `node` when it needs other settings."""

import socket
import struct
from contextlib import ExitStack

import pytest

from harness import install, namespaces
from harness.broker import Broker, remove_all, request
from harness.cluster import Cluster
from harness.waiting import until

METADATA = 3


@pytest.fixture(scope="module", autouse=True)
def cleanup():
    """An ExitStack that closes after the module's last test. It then removes every node that is left."""
    with ExitStack() as stack:
        stack.callback(remove_all)
        yield stack


@pytest.fixture(scope="module")
def node():
    """A running node with the default settings."""
    node = Broker().start()
    yield node
    node.stop()


@pytest.fixture(scope="module")
def new_cluster(cleanup):
    """Creates a Cluster, which is removed after the module's last test."""
    def create(*arguments):
        cluster = Cluster(*arguments)
        cleanup.callback(cluster.remove)
        return cluster
    return create


@pytest.fixture(scope="module")
def target_nodes(request, new_cluster):
    """The running nodes that --kind and --nodes ask for, or none with --broker."""
    options = request.config.option
    if options.broker:
        nodes = []
    elif options.nodes == 1:
        nodes = [Broker().start()]
    else:
        nodes = new_cluster([options.kind] * options.nodes, (), {"default.replication.factor": options.nodes}).start().nodes
        until("every node lists all brokers", lambda: all(listed_brokers(node) == len(nodes) for node in nodes))
    yield nodes
    ended = [f"exit status {node.process.returncode}: {node.log_tail(3)}" for node in nodes if not node.running()]
    for number, node in enumerate(nodes, 1):
        node.stop()
        (install.LOGS / f"{request.path.stem.removeprefix('test_')}-broker-{number}.log").write_bytes(node.log.read_bytes())
    assert ended == []


def listed_brokers(node):
    with socket.create_connection((node.host, node.port), 30) as connection:
        return struct.unpack_from(">i", request(connection, METADATA, 1, struct.pack(">i", 0)))[0]


@pytest.fixture(scope="module")
def bootstrap(pytestconfig, target_nodes):
    """The address for tests that work against any broker."""
    return pytestconfig.option.broker or target_nodes[0].address


@pytest.fixture(scope="module")
def private_network():
    """Moves the module into a network namespace, where every port is free and 10.0.0.0/24 is local."""
    namespaces.enter_network("10.0.0.1/24")
