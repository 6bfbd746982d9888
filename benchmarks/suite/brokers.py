"""Starts Ottla and Apache Kafka through the integration tests' harness, configured for production instead of for tests."""

import itertools
import os
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness import install
from harness.broker import free_ports
from harness.cluster import Cluster, Node

from suite import OUTPUT, machine, probe
from suite.results import KINDS

# The flags of Kafka's kafka-server-start.sh and kafka-run-class.sh.
JVM_FLAGS = ["-Xms1G", "-Xmx1G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35",
             "-XX:+ExplicitGCInvokesConcurrent", "-Djava.awt.headless=true"]
# The settings of Kafka's packaged config/server.properties. Ottla runs with its defaults.
PACKAGED = {
    "num.network.threads": "3",
    "num.io.threads": "8",
    "socket.send.buffer.bytes": "102400",
    "socket.receive.buffer.bytes": "102400",
    "socket.request.max.bytes": "104857600",
    "num.partitions": "1",
    "num.recovery.threads.per.data.dir": "2",
    "log.retention.hours": "168",
    "log.segment.bytes": "1073741824",
    "log.retention.check.interval.ms": "300000",
}
# Kafka's defaults for the settings that the harness lowers to speed up tests.
DEFAULTS = {
    "offsets.topic.num.partitions": "50",
    "transaction.state.log.num.partitions": "50",
    "group.initial.rebalance.delay.ms": "3000",
}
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
        return [*install.JAVA, *JVM_FLAGS, f"-Dlog4j2.configurationFile={log4j}", "-cp", install.jars("broker"), "kafka.Kafka", str(config)]


class Deployment(Cluster):
    """Nodes of one kind, each of which is a broker and a controller."""

    def __init__(self, kind: str, size: int) -> None:
        replicas = str(min(2, size))
        settings = {**DEFAULTS, **PROMPT_DELETION[kind], "min.insync.replicas": replicas, "transaction.state.log.min.isr": replicas}
        super().__init__([kind] * size, [], settings | (PACKAGED if kind == "kafka" else {}))
        self.kind, self.tls_address = kind, ""
        self.certificate = self.directory / "certificate.pem"
        nodes = [ProductionNode(self, node.id, kind, node.roles, (node.port, node.controller_port)) for node in self.nodes]
        self.nodes = self.brokers = self.controllers = list(nodes)

    @property
    def pids(self) -> list[int]:
        return [node.pid for node in self.nodes if node.running()]

    def add_tls_listener(self) -> None:
        """Adds a listener with a self-signed certificate to the first node."""
        node, key, keystore = self.nodes[0], self.directory / "key.pem", self.directory / "keystore.pem"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=benchmark", "-addext",
                        f"subjectAltName=IP:{node.host}", "-keyout", key, "-out", self.certificate], check=True, capture_output=True)
        keystore.write_text(key.read_text() + self.certificate.read_text())
        port = next(port for port in free_ports(3) if port not in (node.port, node.controller_port))
        self.tls_address = f"{node.host}:{port}"
        properties = node.properties()
        node.settings |= {name: f"{properties[name]},SSL://{self.tls_address}" for name in ("listeners", "advertised.listeners")}
        node.settings |= {"listener.security.protocol.map": properties["listener.security.protocol.map"] + ",SSL:SSL",
                          "ssl.keystore.type": "PEM", "ssl.keystore.location": str(keystore)}

    def start_all(self) -> None:
        self.start()
        probe.wait_for("all brokers to register", lambda: all(
            len(probe.metadata(node.address, [])[0]) == len(self.nodes) for node in self.nodes))

    @contextmanager
    def topic(self, partitions: int, replicas: Sequence[int] = ()) -> Iterator[str]:
        """A new topic with a replica on every node, which is deleted after the `with` block."""
        name, address = f"bench-{next(_topic_numbers)}", self.nodes[0].address
        probe.create_topics(address, {name: partitions}, len(self.nodes), replicas)
        probe.wait_for("every broker to know the topic", lambda: all(
            probe.is_served(node.address, {name: partitions}) for node in self.nodes))
        try:
            yield name
        finally:
            probe.delete_topic(address, name)

    def has_topic_data(self) -> bool:
        return any(name.startswith(("bench-", "ottla-bench-")) for node in self.nodes for name in os.listdir(node.data))

    def settle(self) -> None:
        """Waits up to 20 s for deletions and other background work, which would disturb the next measurement."""
        deadline = time.monotonic() + 20
        while self.has_topic_data() and time.monotonic() < deadline:
            time.sleep(0.05)
        os.sync()
        # Kafka's JIT compiler can stay busy for much longer, so this wait is short.
        for _ in range(10):
            with machine.Meter(self.pids) as meter:
                time.sleep(0.1)
            if meter.cpu / meter.seconds < 0.15 * len(self.nodes):
                return


@contextmanager
def deployment(kind: str, size: int, name: str) -> Iterator[Deployment]:
    """A deployment that is not started yet. Its logs are kept under `name`, and everything else is removed."""
    nodes = Deployment(kind, size)
    try:
        yield nodes
    finally:
        try:
            (OUTPUT / "logs").mkdir(parents=True, exist_ok=True)
            nodes.keep_logs(OUTPUT / "logs", name)
        finally:
            nodes.remove()


@contextmanager
def both(size: int, name: str, tls: bool = False) -> Iterator[dict[str, Deployment]]:
    """Running deployments of Ottla and Kafka, by kind."""
    with ExitStack() as stack:
        sides = {kind: stack.enter_context(deployment(kind, size, name)) for kind in KINDS}
        for side in sides.values():
            if tls:
                side.add_tls_listener()
            side.start_all()
        yield sides
