"""Workloads of the rolling upgrade that inspect single nodes: their consoles and their compacted replicas."""

import json
import tempfile
import urllib.request
from collections import Counter

from harness.admin import create_replicated
from harness.broker import free_ports
from harness.cluster import Node
from harness.nodes import health
from harness.waiting import until
from harness.workloads.compacted import CompactedTopics
from harness.workloads.workloads import SECONDS, tool


def add_admin_listeners(cluster):
    ports = free_ports(len(cluster.nodes))
    for node in cluster.nodes:
        node.admin_port = ports.pop()
        node.settings["ottla.admin.listener"] = f"127.0.0.1:{node.admin_port}"


class Consoles:
    """On every node, a user without ClusterAction sees all nodes, and writes and reads partitions that others lead.

    The console of 6812379 takes a closed connection as proof that its peer runs Kafka, and then omits the peer's data. With
    `is_6812379`, a node that is not yet upgraded may therefore list a restarted broker as a Kafka node. It must serve the rest.
    """

    def __init__(self, cluster, is_6812379: bool):
        self.nodes, self.written = cluster.brokers, Counter[int]()
        self.mistaken_binary = self.nodes[0].binary if is_6812379 else None
        self.failures: list[str] = []
        create_replicated(cluster.address, {"console": len(self.nodes)})
        for line in ("kafka-configs --alter --entity-type users --entity-name carol --add-config SCRAM-SHA-256=[password=secret]",
                     "kafka-acls --add --allow-principal User:carol --operation Describe --cluster",
                     "kafka-acls --add --allow-principal User:carol --operation Read --operation Write --topic console"):
            tool(cluster.address, line)

    def advance(self):
        for node in self.nodes:
            try:
                self.check(node)
            except AssertionError as error:
                # The upgrade continues, so that the other checks get their verdicts.
                self.failures.append(f"{error} ({node.binary})")

    def check(self, node: Node) -> None:
        browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())
        origin = f"http://127.0.0.1:{node.admin_port}"

        def call(path, body=None):
            headers = {"Origin": origin, "Content-Type": "application/json"}
            request = urllib.request.Request(f"{origin}/api/v1/{path}", body and json.dumps(body).encode(), headers)
            with browser.open(request, timeout=SECONDS) as response:
                return json.load(response)

        def is_mistaken(row: dict[str, object]) -> bool:
            restarted = {peer.id for peer in self.nodes if peer.binary != node.binary}
            return node.binary == self.mistaken_binary and row["id"] in restarted and row["is_ottla"] is False

        def reporting_nodes() -> set[int]:
            rows = call("nodes")["rows"]
            is_complete = len(rows) == len(self.nodes) and all(row["directories"] or is_mistaken(row) for row in rows)
            return {row["id"] for row in rows if row["directories"]} if is_complete else set()

        call("session", {"user": "carol", "password": "secret"})
        reporting = until(f"the console of node {node.id} has every node's report", reporting_nodes, SECONDS)
        partitions = [index for index, part in health.topics(node.address)["console"].items() if part.leader in reporting]
        for partition in partitions:
            call("topics/console/messages", {"value": "v", "partition": partition})
            self.written[partition] += 1
        expected = {"": self.written.total()}
        if len(reporting) < len(self.nodes):
            print(f"as expected of 6812379, the console of node {node.id} reports only the nodes {sorted(reporting)}", flush=True)
            expected = {f"&partition={partition}": self.written[partition] for partition in partitions}
        for selection, count in expected.items():
            records = call(f"topics/console/messages?from=start&limit=1000{selection}")["records"]
            assert len(records) == count, f"records in the console of node {node.id}"

    def verify(self) -> None:
        self.advance()
        assert self.failures == [], "failures"


class CompactedReplicas:
    """Topics that the old release compacted, and that receive no further write. One of them is no longer compacted."""

    def __init__(self, cluster):
        self.cluster, self.topics = cluster, CompactedTopics(cluster)
        tool(cluster.address, "kafka-configs --alter --topic compacted-gzip-idempotent --add-config cleanup.policy=delete")
        self.advance()

    def advance(self):
        counts = {node.id: len(self.topics.unreadable(node)) for node in self.cluster.brokers}
        print(f"topics with unreadable empty batches, by node: {counts}", flush=True)

    def verify(self):
        for node in self.cluster.brokers:
            self.elect(node)
            for client in ("java", "confluent"):
                self.topics.check(client)
            health.wait_for(lambda: self.topics.unreadable(node), SECONDS)
            print(f"Java and librdkafka read every key of {len(self.topics.latest)} compacted topics from node {node.id}", flush=True)
        # Replicas compact independently, so the final comparison of batches does not apply to them.
        tool(self.cluster.address, "kafka-topics --delete --topic compacted-.*")

    def elect(self, leader):
        replicas = sorted((node.id for node in self.cluster.brokers), key=lambda number: number != leader.id)
        partitions = [{"topic": topic, "partition": 0, "replicas": replicas} for topic in self.topics.latest]
        with tempfile.NamedTemporaryFile("w") as plan:
            json.dump({"version": 1, "partitions": partitions}, plan)
            plan.flush()
            tool(self.cluster.address, f"kafka-reassign-partitions --execute --reassignment-json-file {plan.name}")
            tool(self.cluster.address, f"kafka-leader-election --election-type preferred --path-to-json-file {plan.name}")
        health.wait_for(lambda: [name for name, parts in health.topics(leader.address).items()
                                 if name in self.topics.latest and parts[0].leader != leader.id], SECONDS)
