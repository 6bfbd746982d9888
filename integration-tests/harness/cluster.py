"""A cluster of several nodes, each run by Ottla or by Apache Kafka: controllers, brokers, or both in one."""

import base64
import os
import re
import shutil
import signal
import subprocess
import tempfile
import uuid
from pathlib import Path

from harness.broker import START_SECONDS, Broker, BrokerError, free_ports
from harness.faults.late_metadata import LateMetadataProxy
from harness.faults.processes import freeze
from harness.nodes import barrier
from harness.waiting import until

# The id of the first controller that is no broker; those of brokers begin with 1.
CONTROLLER = 100


class Node(Broker):
    """One node of a cluster, with one role or both."""

    def __init__(self, cluster, node_id, kind, roles, ports):
        super().__init__(cluster.directory / f"node-{node_id}", kind, {}, (*ports, 0))
        self.cluster, self.id, self.roles = cluster, node_id, roles
        self.inside = []
        self.proxy = None
        if cluster.network:
            self.host, self.inside = cluster.network.join(node_id)

    @property
    def is_controller(self):
        return "controller" in self.roles

    @property
    def is_broker(self):
        return "broker" in self.roles

    @property
    def controller_address(self):
        """The address at which the other nodes reach the controller."""
        return f"{self.host}:{self.proxy.port if self.proxy else self.controller_port}"

    def properties(self):
        of_broker = [f"PLAINTEXT://{self.address}"] * self.is_broker
        listeners = of_broker + [f"CONTROLLER://{self.host}:{self.controller_port}"] * self.is_controller
        advertised = of_broker + [f"CONTROLLER://{self.controller_address}"] * self.is_controller
        copies = str(min(3, len(self.cluster.brokers) or 3))
        return {
            "process.roles": ",".join(self.roles),
            "node.id": str(self.id),
            "controller.quorum.bootstrap.servers": ",".join(node.controller_address for node in self.cluster.controllers),
            "listeners": ",".join(listeners),
            "advertised.listeners": ",".join(advertised),
            "inter.broker.listener.name": "PLAINTEXT",
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
            "log.dirs": str(self.data),
            "offsets.topic.replication.factor": copies,
            "offsets.topic.num.partitions": "3",
            "transaction.state.log.replication.factor": copies,
            "transaction.state.log.num.partitions": "3",
            "group.initial.rebalance.delay.ms": "0",
            **({"ottla.admin.listener": ""} if self.kind == "ottla" else {}),
            **self.cluster.settings,
            **self.settings,
        }

    def command(self, config):
        return [*self.inside, *super().command(config)]

    def format(self, config):
        super().format(config, self.cluster.quorum if self.is_controller else [])

    def start(self, seconds=START_SECONDS):
        """Returns when every responsive broker knows that this one is unfenced. `launch` and `wait_ready` do not wait for that."""
        super().start(seconds)
        if self.is_broker:
            barrier.await_listed(self.address, [self.id], seconds)
            barrier.await_applied([node.address for node in self.cluster.brokers if node.process], barrier.applied_offset(self.address))
        return self

    def wait_ready(self, seconds):
        if self.is_broker:
            super().wait_ready(seconds)

    def is_responsive(self) -> bool:
        return super().is_responsive() and not (self.cluster.network and self.cluster.network.impairs(self.id))

    def pause(self):
        """The process stands still and keeps its connections."""
        freeze(self.process)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)


class Cluster:
    """`brokers` and `controllers` name who runs each of them, "ottla" or "kafka".

    Without `controllers` the brokers are controllers, too. In a `network` each node has a place of its own,
    by its id; a second cluster there needs another `first_id`. The last broker applies the metadata at least
    `late_seconds` after its commit, which turns a rare race with the metadata into a certain one.
    """

    def __init__(self, brokers, controllers=("kafka",), settings=None, network=None, first_id=1, late_seconds=0.0):
        self.directory = Path(tempfile.mkdtemp(prefix="integration-cluster-"))
        self.settings, self.network = settings or {}, network
        roles = ["broker"] if controllers else ["broker", "controller"]
        ports = iter(free_ports(2 * (len(controllers) + len(brokers))))
        ports = zip(ports, ports)
        self.controllers = [
            Node(self, number, kind, ["controller"], next(ports)) for number, kind in enumerate(controllers, CONTROLLER)]
        self.brokers = [Node(self, number, kind, roles, next(ports)) for number, kind in enumerate(brokers, first_id)]
        self.nodes = [*self.controllers, *self.brokers]
        self.controllers = self.controllers or self.brokers
        self.late = self.brokers[-1] if late_seconds else None
        for node in self.controllers if self.late else ():
            node.proxy = LateMetadataProxy(node.controller_port, self.late.id, late_seconds)
        self.quorum = ["--standalone"]
        if len(self.controllers) > 1:
            voters = ",".join(f"{node.id}@{node.controller_address}:{random_uuid()}" for node in self.controllers)
            self.quorum = ["--initial-controllers", voters]

    @property
    def address(self):
        return ",".join(broker.address for broker in self.brokers)

    def voters(self):
        """The rows of the voters in what the quorum's leader tells of its replicas; none while nobody leads."""
        rows = [line.split() for line in self.quorum_tool("describe", "--replication").stdout.splitlines()[1:]]
        return [row for row in rows if row[-1] in ("Leader", "Follower")]

    def quorum_tool(self, *words):
        tool = [os.environ["OTTLA_BIN"], "kafka-metadata-quorum", "--bootstrap-server", self.address]
        return subprocess.run([*tool, *words], stdin=subprocess.DEVNULL, capture_output=True, text=True)

    def remove_voter(self, node):
        """The controller goes on, and votes no longer."""
        meta = (node.properties_dir() / "meta.properties").read_text()
        directory = next(line.split("=", 1)[1] for line in meta.splitlines() if line.startswith("directory.id="))
        self.change_voters("remove-controller", "--controller-id", str(node.id), "--controller-directory-id", directory)

    def add_voter(self, node):
        self.change_voters("--command-config", str(node.directory / f"{node.kind}.properties"), "add-controller")

    def change_voters(self, *words):
        """Until it is done: a new leader refuses changes at first."""
        def is_done():
            done = self.quorum_tool(*words)
            is_there = "DuplicateVoter" in done.stderr or "VoterNotFound" in done.stderr
            return done.returncode == 0 or is_there

        until(" ".join(words), is_done, 120)

    def caught_up(self):
        """When each voter last had the whole metadata log, in ms."""
        return {int(row[0]): int(row[5]) for row in self.voters()}

    def leader(self):
        """The id of the quorum's leader."""
        return next((int(row[0]) for row in self.voters() if row[-1] == "Leader"), None)

    def fencings(self, broker: Node) -> list[str]:
        """The reasons that Ottla's controllers have logged for fencing the broker."""
        logs = "".join(node.log.read_text(errors="replace") for node in self.controllers)
        return re.findall(rf"\bfencing broker {broker.id}: (.*)", logs)

    def start(self):
        """Returns when every broker lists all brokers."""
        # The quorum's leader fetches no metadata, so the late broker must miss the election if the others are a majority.
        last = [self.late] if self.late and len(self.controllers) > 2 else []
        for nodes in ([node for node in self.nodes if node not in last], last):
            for node in nodes:
                node.launch()
            for node in nodes:
                node.wait_ready(START_SECONDS)
        brokers = [node for node in self.nodes if node.is_broker]
        for node in brokers:
            barrier.await_listed(node.address, [broker.id for broker in brokers], START_SECONDS)
        return self

    def settle(self) -> None:
        """Waits until every responsive broker has applied all committed metadata."""
        barrier.settle(self.address)

    def stop(self):
        """The brokers first: their leaderships move while there is a controller."""
        for node in reversed(self.nodes):
            try:
                node.stop(30)
            except BrokerError:
                # Kafka's last controllers wait for a majority that is gone. Their files are as they should be.
                if node.kind != "kafka":
                    raise

    def keep_logs(self, directory: Path, prefix: str) -> None:
        """Copies the process logs, which `remove` deletes."""
        for node in self.nodes:
            if node.log.exists():
                shutil.copy(node.log, directory / f"{prefix}-{node.id}-{node.kind}.log")

    def remove(self):
        for node in self.nodes:
            node.remove()
            if node.proxy:
                node.proxy.close()
        shutil.rmtree(self.directory, ignore_errors=True)


def random_uuid():
    """As Kafka writes them. None begins with a dash."""
    return "A" + base64.urlsafe_b64encode(uuid.uuid4().bytes).decode()[1:22]
