"""Concurrent registrations on all nodes through kills, pauses, network cuts and compaction. Needs root for the namespaces."""

import http.client
import itertools
import json
import os
import random
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest

from harness import install
from harness.cluster import Cluster
from harness.faults.network import Network
from harness.schemas.registry import Client, cli, fixed, schema_record
from harness.waiting import eventually, until

pytestmark = [pytest.mark.tier("system"), pytest.mark.root, pytest.mark.timeout(900)]

ROUNDS = int(os.environ.get("REGISTRY_FAULT_ROUNDS", "1"))
SETTINGS = {"ottla.schema.registry.listener": "0.0.0.0:8081", "broker.session.timeout.ms": "3000", "broker.heartbeat.interval.ms": "500",
            "replica.lag.time.max.ms": "4000", "log.cleaner.backoff.ms": "200"}
COMPACTION = ["segment.ms=500", "min.cleanable.dirty.ratio=0", "delete.retention.ms=500"]


def client(node, timeout=40):
    return Client(f"{node.host}:8081", timeout=timeout)


class Workload:
    """Each schema is registered once, so every acknowledged id and version must stay its own."""

    def __init__(self, cluster):
        self.cluster, self.stopping, self.numbers = cluster, threading.Event(), itertools.count()
        self.acknowledged, self.by_node = [], Counter()

    def write(self, node):
        while not self.stopping.wait(0.01):
            number, registry = next(self.numbers), client(node, 5)
            subject = f"deleted-{number}" if number % 5 == 0 else f"kept-{number // 100}"
            with suppress(OSError, http.client.HTTPException):
                status, response = registry.register(subject, fixed(number))
                assert status == 200 or status >= 500, response
                if status == 200:
                    self.acknowledged.append({**response, "subject": subject, "schema": fixed(number)})
                    self.by_node[node.id] += 1
                if subject.startswith("deleted"):
                    for query in ("", "?permanent=true"):
                        registry.call("DELETE", f"/subjects/{subject}{query}")

    def read(self, node):
        """A node may fail a request, but must not deny an acknowledged schema."""
        while not self.stopping.wait(0.01):
            for entry in self.acknowledged[-1:]:
                with suppress(OSError, http.client.HTTPException):
                    status, response = client(node, 5).call("GET", f"/schemas/ids/{entry['id']}")
                    if status < 500 and entry["subject"].startswith("kept"):
                        assert response.get("schema") == entry["schema"], f"id {entry['id']} on node {node.id}: {response}"

    @contextmanager
    def running(self):
        with ThreadPoolExecutor(3 * len(self.cluster.brokers)) as pool:
            tasks = [pool.submit(work, node) for node in self.cluster.brokers for work in (self.write, self.write, self.read)]
            try:
                yield
            finally:
                self.stopping.set()
                for task in tasks:
                    task.result()

    def await_progress(self, nodes):
        before = self.by_node.copy()
        until("registrations on each node", lambda: all(self.by_node[node.id] >= before[node.id] + 10 for node in nodes), 120)

    def violations(self):
        acknowledged = self.acknowledged.copy()
        found = [f"id {number} was reused" for number, count in Counter(entry["id"] for entry in acknowledged).items() if count > 1]
        for node in self.cluster.brokers:
            stored = {(entry["subject"], entry["version"], entry["id"], entry["schema"]) for entry in client(node).ok("GET", "/schemas")}
            found += [f"node {node.id} lost {entry}" for entry in acknowledged if entry["subject"].startswith("kept")
                      and (entry["subject"], entry["version"], entry["id"], entry["schema"]) not in stored]
            if len({schema for *_, schema in stored}) < len(stored):
                found.append(f"node {node.id} has a registration twice")
        return found


@contextmanager
def started(brokers, delay=0.0):
    network = Network()
    cluster = Cluster(["ottla"] * brokers, ["ottla"] * (brokers > 3), SETTINGS, network)
    try:
        if delay:
            network.route(delay)
        cluster.start()
        assert client(cluster.brokers[0]).register("first", '"int"')[0] == 200
        yield cluster
    finally:
        cluster.remove()
        network.remove()


def leader(cluster):
    described = json.loads(cli("topic", "describe", "_schemas", "-o", "json", "-b", cluster.address))
    return cluster.brokers[described[0]["partitions"][0]["leader"] - 1]


def restart_all(cluster):
    for step in (lambda node: node.kill(), lambda node: node.launch(), lambda node: node.wait_ready(120)):
        for node in cluster.nodes:
            step(node)


def test_no_registration_is_lost_and_no_id_is_reused():
    with started(3) as cluster:
        workload, network = Workload(cluster), cluster.network
        faults = [(lambda node: node.kill(), lambda node: node.start()), (lambda node: node.pause(), lambda node: node.resume()),
                  (lambda node: network.cut(node.id), lambda node: network.heal(node.id))]
        cli("config", "set", "topic", "_schemas", *COMPACTION, "-b", cluster.address)
        with workload.running():
            for _, (begin, end), hits_leader in itertools.product(range(ROUNDS), faults, (True, False)):
                workload.await_progress(cluster.brokers)
                cli("cluster", "health", "--wait=2m", "-b", cluster.address)
                current = leader(cluster)
                victim = current if hits_leader else random.choice([node for node in cluster.brokers if node is not current])
                begin(victim)
                workload.await_progress([node for node in cluster.brokers if node is not victim])
                time.sleep(2)
                end(victim)
            workload.await_progress(cluster.brokers)
            assert workload.violations() == []
            restart_all(cluster)
            workload.await_progress(cluster.brokers)
        assert workload.violations() == []
        offsets = cli("topic", "consume", "_schemas", "--format", "%o ", "-b", cluster.address).split()
        assert len(offsets) < int(offsets[-1]), "the topic was not compacted"
        print(f"{len(workload.acknowledged)} registrations, by node {dict(workload.by_node)}; {len(offsets)} of {offsets[-1]} records left")


def test_a_deposed_leader_does_not_deny_a_new_schema():
    with started(3) as cluster:
        deposed = leader(cluster)
        other = next(node for node in cluster.brokers if node is not deposed)
        assert client(deposed).call("GET", "/schemas/ids/1")[0] == 200
        for node in cluster.brokers:
            if node is not deposed:
                inside = ["nsenter", f"--net=/run/netns/{cluster.network.names[deposed.id]}"]
                install.run(*inside, "ip", "route", "add", "blackhole", node.host)
        eventually("a registration", lambda: client(other).register("second", '"long"')[0], 200, 120)
        assert [client(deposed).call("GET", f"/schemas/ids/{number}")[0] for number in (2, 1)] == [500, 200]


def test_distant_nodes_get_their_turn_and_the_check_catches_an_unfenced_writer():
    with started(4, delay=0.01) as cluster:
        workload = Workload(cluster)
        with workload.running():
            workload.await_progress(cluster.brokers)
        assert workload.violations() == []
        # What a paused node would append without the condition.
        stale_id = workload.acknowledged[0]["id"]
        planted = {"subject": "kept-planted", "version": 1, "id": stale_id, "schema": fixed("planted")}
        cli("topic", "produce", "_schemas", "-i", "json", "-b", cluster.address,
            stdin=schema_record(planted["subject"], stale_id, planted["schema"], headers={"ottla.writer": "1:1"}))
        workload.acknowledged.append(planted)
        assert f"id {stale_id} was reused" in workload.violations()
