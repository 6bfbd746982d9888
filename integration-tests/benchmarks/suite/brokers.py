"""Starts Ottla and Apache Kafka through the integration tests' harness, configured for production instead of for tests."""

import itertools
import os
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness import install
from harness.broker import free_ports
from harness.cluster import Cluster, Node

from benchmarks.suite import OUTPUT, BenchmarkError, machine, probe
from benchmarks.suite.link import Link
from benchmarks.suite.results import OLD

# The flags of Kafka's kafka-server-start.sh and kafka-run-class.sh.
JVM_FLAGS = ["-Xms1G", "-Xmx1G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35",
             "-XX:+ExplicitGCInvokesConcurrent", "-Djava.awt.headless=true"]
# The CPU time of a compiler thread can be read only while that thread exists.
FIXED_COMPILER_THREADS = "-XX:-UseDynamicNumberOfCompilerThreads"
# The settings of Kafka's packaged config/server.properties. Ottla runs with its defaults.
PACKAGED = {
    "num.network.threads": "3",
    "num.io.threads": "8",
    "socket.request.max.bytes": "104857600",
    "num.partitions": "1",
    "num.recovery.threads.per.data.dir": "2",
    "log.retention.hours": "168",
    "log.segment.bytes": "1073741824",
    "log.retention.check.interval.ms": "300000",
}
# An operator's changes: the kernel sizes the socket buffers, as for Ottla, and a transaction does not wait 20 ms for the previous one.
TUNED = {
    "socket.send.buffer.bytes": "-1",
    "socket.receive.buffer.bytes": "-1",
    "replica.socket.receive.buffer.bytes": "-1",
    "add.partitions.to.txn.retry.backoff.ms": "1",
}
# Kafka's defaults for the settings that the harness lowers to speed up tests.
DEFAULTS = {
    "offsets.topic.num.partitions": "50",
    "transaction.state.log.num.partitions": "50",
    "group.initial.rebalance.delay.ms": "3000",
}
# By default a single Ottla node syncs before it acknowledges, and Kafka does not. A workload that syncs sets flush.messages=1 on both.
UNSYNCED = {"log.flush.interval.messages": str(2**63 - 1)}
# The files of a deleted topic must be gone before the next measurement starts.
PROMPT_DELETION = {
    "ottla": {"log.segment.delete.delay.ms": "200"},
    "kafka": {"log.segment.delete.delay.ms": "200", "log.initial.task.delay.ms": "1000"},
}

_topic_numbers = itertools.count()


class ProductionNode(Node):
    def command(self, config: Path) -> list[str]:
        if self.kind != "kafka":
            return list(super().command(config))
        log4j = install.CLIENTS / "java" / "log4j2.properties"
        return [*install.JAVA, *JVM_FLAGS, FIXED_COMPILER_THREADS, f"-Dlog4j2.configurationFile={log4j}",
                "-cp", install.jars("broker"), "kafka.Kafka", str(config)]


class Deployment(Cluster):
    """Nodes of one kind, each of which is a broker and a controller."""

    def __init__(self, kind: str, size: int, overrides: Mapping[str, str]) -> None:
        replicas, system = str(min(2, size)), "ottla" if kind == OLD else kind
        settings = {**DEFAULTS, **PROMPT_DELETION[system], "min.insync.replicas": replicas, "transaction.state.log.min.isr": replicas}
        if size == 1:
            settings |= UNSYNCED
        super().__init__([system] * size, [], {**settings, **(PACKAGED | TUNED if kind == "kafka" else {}), **overrides})
        self.kind, self.tls_address = kind, ""
        self.link: Link | None = None
        self.inter_node_ports: list[int] = []
        self.shared_topics: dict[str, str] = {}
        self.certificate = self.directory / "certificate.pem"
        nodes = [ProductionNode(self, node.id, system, node.roles, (node.port, node.controller_port)) for node in self.nodes]
        for node in nodes:
            node.binary = os.environ["OTTLA_OLD_BIN"] if kind == OLD else None
        self.nodes = self.brokers = self.controllers = list(nodes)

    @property
    def pids(self) -> list[int]:
        return [node.pid for node in self.nodes if node.running()]

    @property
    def helpers(self) -> list[int]:
        """Processes that serve the brokers, and count neither as broker CPU time nor as noise."""
        return [self.link.process.pid] if self.link else []

    def controller_last(self) -> list[Node]:
        """The nodes, with the active controller at the end."""
        controller = self.leader()
        if controller is None:
            raise BenchmarkError("failed to find the active controller")
        return sorted(self.nodes, key=lambda node: node.id == controller)

    def add_listener(self, node: Node, name: str, protocol: str) -> int:
        """Returns the port of the new listener."""
        port: int = free_ports(1)[0]
        properties = node.properties()
        node.settings |= {key: f"{properties[key]},{name}://{node.host}:{port}" for key in ("listeners", "advertised.listeners")}
        node.settings["listener.security.protocol.map"] = f"{properties['listener.security.protocol.map']},{name}:{protocol}"
        return port

    def add_inter_broker_listener(self, link: Link | None) -> None:
        """Separates the traffic between nodes from that of clients, so that the link can delay it."""
        for node in self.nodes:
            self.inter_node_ports += [self.add_listener(node, "REPLICATION", "PLAINTEXT"), node.controller_port]
            node.settings["inter.broker.listener.name"] = "REPLICATION"
        self.link = link
        if link:
            for port in self.inter_node_ports:
                link.add_port(port)

    def tls_settings(self) -> dict[str, str]:
        """Creates a self-signed certificate, and returns the settings with which a node presents and trusts it."""
        key, keystore = self.directory / "key.pem", self.directory / "keystore.pem"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=benchmark", "-addext",
                        f"subjectAltName=IP:{self.nodes[0].host}", "-addext", "basicConstraints=CA:FALSE",
                        "-keyout", key, "-out", self.certificate], check=True, capture_output=True)
        keystore.write_text(key.read_text() + self.certificate.read_text())
        return {"ssl.keystore.type": "PEM", "ssl.keystore.location": str(keystore),
                "ssl.truststore.type": "PEM", "ssl.truststore.location": str(self.certificate)}

    def add_tls_listener(self) -> None:
        """Adds a TLS listener for clients to the first node."""
        node = self.nodes[0]
        self.tls_address = f"{node.host}:{self.add_listener(node, 'SSL', 'SSL')}"
        node.settings |= self.tls_settings()

    def replicate_over_tls(self) -> None:
        settings = self.tls_settings() | {"inter.broker.listener.name": "REPLICATION"}
        for node in self.nodes:
            self.add_listener(node, "REPLICATION", "SSL")
            node.settings |= settings

    def start_all(self) -> None:
        self.start()
        probe.wait_for("all brokers to register", lambda: all(
            len(probe.metadata(node.address, [])[0]) == len(self.nodes) for node in self.nodes))

    def create_topic(self, partitions: int, replicas: Sequence[int], config: Mapping[str, object] | None = None) -> str:
        name = f"bench-{next(_topic_numbers)}"
        probe.create_topics(self.nodes[0].address, {name: partitions}, len(self.nodes), replicas, config)
        probe.wait_for("every broker to know the topic", lambda: all(
            probe.is_served(node.address, {name: partitions}) for node in self.nodes))
        return name

    def shared_topic(self, partitions: int, replicas: Sequence[int] = (), config: Mapping[str, object] | None = None,
                     fill: Callable[[str], None] = lambda _: None) -> str:
        """A topic that workloads with the same arguments reuse until `delete_shared_topics`. The first use calls `fill`."""
        key = repr((partitions, replicas, config or {}))
        if key not in self.shared_topics:
            name = self.create_topic(partitions, replicas, config)
            # Leaders respond before the followers have created their logs.
            probe.wait_for("all replicas", lambda: sum(
                len(list(node.data.glob(f"{name}-*"))) for node in self.nodes) == partitions * len(replicas or self.nodes))
            fill(name)
            self.shared_topics[key] = name
            self.quiesce()
        return self.shared_topics[key]

    def delete_shared_topics(self) -> None:
        if self.shared_topics:
            while self.shared_topics:
                probe.delete_topic(self.nodes[0].address, self.shared_topics.popitem()[1])
            probe.wait_for("the deletion of the topics", lambda: not self.has_topic_data())
            self.quiesce()

    @contextmanager
    def topic(self, partitions: int, replicas: Sequence[int] = ()) -> Iterator[str]:
        """A new topic with a replica on every node, which is deleted after the `with` block."""
        name = self.create_topic(partitions, replicas)
        try:
            yield name
        finally:
            probe.delete_topic(self.nodes[0].address, name)

    def has_topic_data(self, *ignored: str) -> bool:
        """Whether a node has a directory of a benchmark's topic, other than the shared and the ignored topics."""
        shared = tuple(f"{name}-" for name in (*self.shared_topics.values(), *ignored))
        return any(name.startswith(("bench-", "ottla-bench-")) and not name.startswith(shared)
                   for node in self.nodes for name in os.listdir(node.data))

    def quiesce(self) -> None:
        """Waits up to 20 s for deletions and other background work, which would disturb the next measurement."""
        deadline = time.monotonic() + 20
        while self.has_topic_data() and time.monotonic() < deadline:
            time.sleep(0.05)
        os.sync()
        # Kafka's JIT compiler can stay busy for much longer, so this wait is short.
        for _ in range(10):
            before = machine.cpu_seconds(self.pids)
            time.sleep(0.1)
            if machine.cpu_seconds(self.pids) - before < 0.015 * len(self.nodes):
                return


@contextmanager
def deployment(kind: str, size: int, name: str, settings: Mapping[str, str] | None = None) -> Iterator[Deployment]:
    """A deployment that is not started yet. Its logs are kept under `name`, and everything else is removed."""
    nodes = Deployment(kind, size, settings or {})
    try:
        yield nodes
    finally:
        try:
            (OUTPUT / "logs").mkdir(parents=True, exist_ok=True)
            nodes.keep_logs(OUTPUT / "logs", f"{name}-{OLD}" if kind == OLD else name)
        finally:
            nodes.remove()


@contextmanager
def running(kinds: Sequence[str], size: int, name: str, settings: Mapping[str, str] | None = None,
            configure: Callable[[Deployment], None] = lambda _: None) -> Iterator[dict[str, Deployment]]:
    """Running deployments, by kind."""
    with ExitStack() as stack:
        sides = {}
        # A deployment starts before the next one looks for free ports.
        for kind in kinds:
            side = sides[kind] = stack.enter_context(deployment(kind, size, name, settings))
            configure(side)
            side.start_all()
            print(f"{kind} runs at {side.address} with pids {','.join(map(str, side.pids))}", flush=True)
        yield sides


@contextmanager
def running_binary(binary: str, size: int, name: str, configure: Callable[[Deployment], None] = lambda _: None) -> Iterator[Deployment]:
    """A running deployment of one of several Ottla binaries."""
    # The harness runs its tools from this binary.
    os.environ.setdefault("OTTLA_BIN", binary)
    with deployment("ottla", size, name) as side:
        for node in side.nodes:
            node.binary = binary
        configure(side)
        side.start_all()
        yield side
