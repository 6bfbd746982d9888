"""Three combined nodes with mTLS between them, and a producer on their TLS listener. The plaintext listener is for the test's tools."""

import json
import os
import subprocess
import threading
from collections.abc import Collection
from contextlib import ExitStack
from pathlib import Path

from confluent_kafka import KafkaError, Producer
from confluent_kafka.admin import NewTopic

from harness import admin
from harness.broker import free_ports
from harness.certificate_defects.issuer import SUBJECT, Issuer
from harness.cluster import Cluster, Node
from harness.nodes import node_health
from harness.waiting import eventually

TOPIC, PROBES = "steady", "probes"
PARTITIONS = 3
SECONDS = 90


class Site:
    def __init__(self, cleanup: ExitStack) -> None:
        self.cluster = Cluster(["ottla"] * 3, [], {
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CLIENT:SSL,INTERNAL:SSL,CONTROLLER:SSL",
            "inter.broker.listener.name": "INTERNAL", "ssl.keystore.type": "PEM", "ssl.truststore.type": "PEM",
            "listener.name.internal.ssl.client.auth": "required", "listener.name.controller.ssl.client.auth": "required",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": f"User:ANONYMOUS;User:CN={SUBJECT}", "min.insync.replicas": "2", "ottla.log.dir.reserved.bytes": "0",
        })
        cleanup.callback(self.cluster.remove)
        self.nodes: list[Node] = self.cluster.nodes
        self.issuer = Issuer(self.cluster.directory / "certificates")
        servers = [self.configure(node) for node in self.nodes]
        self.client = {"bootstrap.servers": ",".join(servers), "security.protocol": "SSL", "ssl.ca.location": str(self.issuer.root.file),
                       "enable.idempotence": True, "reconnect.backoff.max.ms": 500, "log_level": 0}
        self.cluster.start()
        admin.create_topics(self.cluster.address, [NewTopic(name, PARTITIONS, 3) for name in (TOPIC, PROBES)])
        self.sent, self.stopping = 0, threading.Event()
        self.results: list[KafkaError | None] = []
        thread = threading.Thread(target=self.produce_steadily)
        thread.start()
        cleanup.callback(thread.join)
        cleanup.callback(self.stopping.set)

    def configure(self, node: Node) -> str:
        """Returns the address of the node's listener for TLS clients."""
        client, internal, node.admin_port = free_ports(3)
        listeners = f"{node.properties()['listeners']},CLIENT://127.0.0.1:{client},INTERNAL://127.0.0.1:{internal}"
        node.settings.update({
            "listeners": listeners, "advertised.listeners": listeners, "ottla.admin.listener": f"127.0.0.1:{node.admin_port}",
            "ssl.keystore.location": self.install(node, "node.pem"), "ssl.truststore.location": self.issuer.root.file})
        return f"127.0.0.1:{client}"

    def install(self, node: Node, name: str, defects: Collection[str] = ()) -> Path:
        """Replaces a key store of the node atomically."""
        new = node.directory / "new.pem"
        new.write_text(self.issuer.key_store(defects))
        return Path(new.replace(node.directory / name))

    def ottla(self, *words: object, through: Node | None = None) -> subprocess.CompletedProcess[str]:
        servers = through.address if through else self.cluster.address
        command = [os.environ["OTTLA_BIN"], *map(str, words), "--bootstrap-server", servers]
        return subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def alter(self, node: Node, option: str, settings: Collection[str]) -> subprocess.CompletedProcess[str]:
        return self.ottla("kafka-configs", "--alter", "--entity-type", "brokers", "--entity-name", node.id, option, ",".join(settings),
                          through=node)

    def issues(self, node: Node) -> list[str]:
        """The node's certificate issues. A starting node lists them only as JSON."""
        listed = json.loads(node_health.page(node, "/troubles"))["troubles"]
        return [issue["sentence"] for issue in listed if issue["cause"] == "certificate"]

    def await_health(self) -> None:
        """Waits until all nodes are in sync, and each leads a partition."""
        done = self.ottla("cluster", "health", f"--wait={SECONDS}s")
        assert done.returncode == 0, done.stdout
        self.ottla("kafka-leader-election", "--election-type", "preferred", "--all-topic-partitions")

    def expect_writable(self) -> None:
        """A new client must get a record into every partition."""
        producer, results = Producer({**self.client, "delivery.timeout.ms": 30_000}), []
        for partition in range(PARTITIONS):
            producer.produce(PROBES, b"x", partition=partition, on_delivery=lambda error, _: results.append(error))
        producer.flush(SECONDS)
        assert results == [None] * PARTITIONS, "the results of a new producer"

    def expect_delivered(self) -> None:
        """The steady producer must get all its records so far acknowledged."""
        sent = self.sent
        eventually("acknowledged records", lambda: len(self.results), lambda count: count >= sent, SECONDS)
        assert not any(self.results), "errors of the steady producer"

    def produce_steadily(self) -> None:
        producer = Producer(self.client)
        while not self.stopping.wait(0.05):
            producer.produce(TOPIC, b"x", partition=self.sent % PARTITIONS, on_delivery=lambda error, _: self.results.append(error))
            self.sent += 1
            producer.poll(0)
        producer.purge()
