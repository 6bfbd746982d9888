"""Workloads of the rolling upgrade that inspect single nodes: their consoles and their compacted replicas."""

import json
import tempfile
import urllib.request

from harness import health
from harness.admin import create_replicated
from harness.broker import free_ports
from harness.cluster import Node
from harness.compacted import CompactedTopics
from harness.report import expect, until
from harness.workloads import SECONDS, tool


def add_admin_listeners(cluster):
    ports = free_ports(len(cluster.nodes))
    for node in cluster.nodes:
        node.admin_port = ports.pop()
        node.settings["ottla.admin.listener"] = f"127.0.0.1:{node.admin_port}"


class Consoles:
    """On every node, a user without ClusterAction sees all nodes, and writes and reads partitions that others lead."""

    def __init__(self, cluster):
        self.nodes, self.written = cluster.brokers, 0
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

        call("session", {"user": "carol", "password": "secret"})
        until(f"the console of node {node.id} has every node's report",
              lambda: [bool(row["directories"]) for row in call("nodes")["rows"]] == [True] * len(self.nodes), SECONDS)
        for partition in range(len(self.nodes)):
            call("topics/console/messages", {"value": "v", "partition": partition})
            self.written += 1
        records = call("topics/console/messages?from=start&limit=1000")["records"]
        expect(len(records), self.written, f"records in the console of node {node.id}")

    def verify(self) -> None:
        self.advance()
        expect(self.failures, [], "failures")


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
