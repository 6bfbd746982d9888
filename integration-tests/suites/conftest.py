"""The fixtures that several modules use. A module overrides `node` when it needs other settings."""

from contextlib import ExitStack

import pytest

from harness import install
from harness.broker import Broker, remove_all
from harness.cli import tools
from harness.cluster import Cluster
from harness.faults import namespaces

LATE_SECONDS = 0.3


@pytest.fixture(scope="module", autouse=True)
def cleanup():
    """An ExitStack that closes after the module's last test. It then removes every node that is left."""
    with ExitStack() as stack:
        stack.callback(remove_all)
        stack.callback(tools.stop_jvm)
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
    def create(*arguments, **options):
        cluster = Cluster(*arguments, **options)
        cleanup.callback(cluster.remove)
        return cluster
    return create


@pytest.fixture(scope="module")
def new_target_cluster(pytestconfig, new_cluster):
    """Starts the cluster that --kind and --nodes ask for. Of several brokers, the last applies the metadata late."""
    def start(settings):
        kind, nodes = pytestconfig.option.kind, pytestconfig.option.nodes
        return new_cluster([kind] * nodes, (), settings, late_seconds=LATE_SECONDS if nodes > 1 else 0).start()
    return start


@pytest.fixture(scope="module")
def target_nodes(request, new_target_cluster):
    """The running nodes that --kind and --nodes ask for, or none with --broker."""
    options = request.config.option
    if options.broker:
        nodes = []
    elif options.nodes == 1:
        nodes = [Broker().start()]
    else:
        nodes = new_target_cluster({"default.replication.factor": options.nodes}).nodes
    yield nodes
    ended = [f"exit status {node.process.returncode}: {node.log_tail(3)}" for node in nodes if not node.running()]
    for number, node in enumerate(nodes, 1):
        node.stop()
        (install.LOGS / f"{request.path.stem.removeprefix('test_')}-broker-{number}.log").write_bytes(node.log.read_bytes())
    assert ended == []


@pytest.fixture(scope="module")
def bootstrap(pytestconfig, target_nodes):
    """The address for tests that work against any broker."""
    return pytestconfig.option.broker or target_nodes[0].address


@pytest.fixture(scope="module")
def private_network():
    """Moves the module into a network namespace, where every port is free and 10.0.0.0/24 is local."""
    namespaces.enter_network("10.0.0.1/24")
