"""Idempotent Java and librdkafka producers write every record once and in order through temporary storage errors. Needs root.

Broker 1 runs out of disk space, of file descriptors, or of inodes for a new segment, with and without a leader change. It is
frozen when the fault begins, so it finds several batches per partition in flight. Meanwhile broker 2 has appended batches to other
partitions, which wait for the frozen broker 4: a producer that bumps its epoch and sends those again duplicates them.
"""

import json
import os
import re
import resource
import socket
import struct
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from harness import admin, install
from harness.broker import request
from harness.clients import clients
from harness.cluster import Cluster, Node
from harness.faults import faults
from harness.faults.network import run
from harness.nodes import health
from harness.waiting import until
from harness.workloads import accounted

pytestmark = [pytest.mark.tier("system"), pytest.mark.root, pytest.mark.needs("java", "streams"), pytest.mark.timeout(600)]

WAIT_SECONDS = 60
SEGMENT_MS = 3_600_000
# Broker 1 leads the first partitions, and broker 2 the others.
FAULTY, PARTITIONS = range(2), range(4)
SETTINGS = {"auto.leader.rebalance.enable": "false", "broker.session.timeout.ms": 60_000, "auto.create.topics.enable": "false"}
LOGS = install.HOME.parent / ".build" / "integration-logs" / "idempotence"
ELECT_LEADERS = 43


class Client(NamedTuple):
    """A client program that logs its batches, and the patterns of its log lines."""

    command: list[str]
    settings: list[str]
    batch_sent: str
    storage_error: str
    leader_error: str
    sequence_error: str


CLIENTS = {
    # The jars of Streams include a logger.
    "java": Client(
        [*install.JAVA, "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", f"{install.jars('streams')}:{install.CACHE / 'java'}",
         "-Dorg.slf4j.simpleLogger.log.org.apache.kafka.clients.producer=debug", "Client"], [],
        r"being sent to partition java-(\d+)", r"topic-partition java-(\d+),.*KAFKA_STORAGE_ERROR",
        "NOT_LEADER_OR_FOLLOWER", "OUT_OF_ORDER_SEQUENCE_NUMBER"),
    "librdkafka": Client(
        clients.COMMANDS["confluent"], ["debug=msg,eos"],
        r"\[(\d+)\]: Produce MessageSet", r"\[(\d+)\]: MessageSet .* Disk error",
        "Not leader for partition", "out of order sequence number"),
}


class Producer:
    """Writes numbered records to the topic that has its client's name."""

    def __init__(self, name: str, scenario: str, address: str, cleanup: ExitStack) -> None:
        self.name, self.client, self.address, self.rounds = name, CLIENTS[name], address, 0
        self.timestamp = round(1000 * time.time()) - 3 * SEGMENT_MS
        self.log, self.acks = LOGS / f"{scenario}-{name}.log", LOGS / f"{scenario}-{name}.acks"
        command = [*self.client.command, "produce", address, *self.client.settings]
        with open(self.log, "wb") as log, open(self.acks, "wb") as acks:
            self.process = cleanup.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=acks, stderr=log, text=True))
        cleanup.callback(self.process.kill)

    def send(self, padding: int = 0) -> None:
        """Sends the next record to each partition."""
        value = (f"0:{self.rounds}:".encode() + bytes(padding)).hex()
        for partition in PARTITIONS:
            record = {"topic": self.name, "partition": partition, "timestamp": self.timestamp, "key": None, "value": value}
            print(json.dumps(record), file=self.process.stdin, flush=True)
        self.rounds += 1

    def send_batch(self, padding: int = 0) -> None:
        """Like `send`, and waits until a new batch of each partition is in flight."""
        start = self.log.stat().st_size
        self.send(padding)
        until(f"{self.name} sends a batch", lambda: self.logged(self.client.batch_sent, start) == set(PARTITIONS), WAIT_SECONDS)

    def logged(self, pattern: str, start: int = 0) -> set[int]:
        return set(map(int, re.findall(pattern.encode(), self.log.read_bytes()[start:])))

    def has_storage_errors(self) -> bool:
        return not self.logged(self.client.storage_error).isdisjoint(FAULTY)

    def has_leader_errors(self) -> bool:
        return self.client.leader_error in self.log.read_text()

    def completed_rounds(self) -> int:
        return self.acks.read_text().count("\n") // len(PARTITIONS)

    def flush(self) -> None:
        until(f"{self.name} completes its records", lambda: self.completed_rounds() == self.rounds, WAIT_SECONDS)

    def verify(self) -> None:
        self.flush()
        assert [line for line in self.acks.read_text().splitlines() if "error" in line] == [], f"{self.name}: failed records"
        for partition, records in accounted.read_all(self.address, self.name, len(PARTITIONS)).items():
            assert [sequence for *_, sequence in records] == list(range(self.rounds)), f"{self.name}-{partition} has"


@contextmanager
def no_descriptors(node: Node) -> Iterator[None]:
    """The node keeps its files and connections, but cannot open another."""
    limits = resource.prlimit(node.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(node.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
    yield
    resource.prlimit(node.pid, resource.RLIMIT_NOFILE, limits)


@contextmanager
def one_inode(node: Node) -> Iterator[None]:
    """Existing files can grow, but a roll fails after it has created its first file."""
    before = os.statvfs(node.data)
    run("mount", "-o", f"remount,nr_inodes={before.f_files - before.f_ffree + 1}", node.data)
    yield
    run("mount", "-o", f"remount,nr_inodes={before.f_files}", node.data)


FAULTS = {"full-disk": faults.full_disk, "no-descriptors": no_descriptors, "failed-roll": one_inode}


def await_metadata(node: Node, field: str, values: list[object]) -> None:
    """Waits until the partitions of each producer have these values."""
    admin = AdminClient({"bootstrap.servers": node.address})

    def found() -> list[object]:
        topics = admin.list_topics(timeout=WAIT_SECONDS).topics
        return [getattr(part, field) for name in CLIENTS if name in topics for _, part in sorted(topics[name].partitions.items())]

    until(f"{field} {values}", lambda: found() == values * len(CLIENTS), WAIT_SECONDS)


def create_topics(cluster: Cluster, leaders_change: bool) -> None:
    initial = [[1, 2, 3] if index in FAULTY else [2, 3, 4] for index in PARTITIONS]
    topics = [NewTopic(name, len(initial), replica_assignment=initial, config={"segment.ms": str(SEGMENT_MS)}) for name in CLIENTS]
    admin.create_topics(cluster.address, topics)
    # Broker 3 becomes the preferred leader. A leader with a full disk stays only if it is the only replica.
    faulty = [3, 2, 1] if leaders_change else [1]
    reassign(cluster, [faulty if index in FAULTY else [3, 2, 4] for index in PARTITIONS])


def reassign(cluster: Cluster, assignment: list[list[int]]) -> None:
    plan = cluster.directory / "reassignment.json"
    partitions = [{"topic": name, "partition": index, "replicas": assignment[index]} for name in CLIENTS for index in PARTITIONS]
    plan.write_text(json.dumps({"version": 1, "partitions": partitions}))
    install.run(install.ottla(), "kafka-reassign-partitions", "--bootstrap-server", cluster.address, "--execute",
                "--reassignment-json-file", plan)
    for node in cluster.brokers:
        await_metadata(node, "replicas", assignment)


def elect_preferred_leaders(node: Node) -> None:
    """An admin client might choose a broker that does not respond."""
    with socket.create_connection((node.host, node.port), WAIT_SECONDS) as connection:
        request(connection, ELECT_LEADERS, 0, struct.pack(">ii", -1, 1000 * WAIT_SECONDS))


def produce_until(what: str, producers: list[Producer], condition: Callable[[Producer], bool]) -> None:
    def step() -> bool:
        for producer in producers:
            producer.send()
        return all(map(condition, producers))

    until(what, step, WAIT_SECONDS)


def produce_through_fault(cluster: Cluster, producers: list[Producer], fault: str, leaders_change: bool) -> None:
    faulty, leader, successor, follower = cluster.brokers
    controller, = cluster.controllers
    # The frozen controller cannot move a leader before its append has failed.
    for node in (faulty, follower, controller):
        node.pause()
        os.waitpid(node.pid, os.WUNTRACED)
    with FAULTS[fault](faulty):
        for producer in producers:
            # An append needs a descriptor or an inode only if it rolls the segment.
            producer.timestamp += 0 if fault == "full-disk" else 2 * SEGMENT_MS
            # The first batch needs a new page, and the second would fit into the last one.
            producer.send_batch(padding=resource.getpagesize())
            producer.send_batch()
        faulty.resume()
        produce_until("each producer gets KAFKA_STORAGE_ERROR", producers, Producer.has_storage_errors)
        controller.resume()
        if leaders_change:
            elect_preferred_leaders(successor)
            produce_until("each producer gets NOT_LEADER_OR_FOLLOWER", producers, Producer.has_leader_errors)
        follower.resume()
    rounds = producers[0].rounds + 10
    produce_until("records after the fault", producers, lambda producer: producer.completed_rounds() >= rounds)
    await_metadata(successor, "leader", [(successor if leaders_change else faulty if n in FAULTY else leader).id for n in PARTITIONS])


@pytest.mark.parametrize(("fault", "leaders"), [(fault, leaders) for fault in FAULTS for leaders in ("same-leader", "leader-change")])
def test_once_and_in_order(fault: str, leaders: str) -> None:
    name, leaders_change = f"{fault}-{leaders}", leaders == "leader-change"
    LOGS.mkdir(parents=True, exist_ok=True)
    with ExitStack() as cleanup:
        cluster = Cluster(["ottla"] * 4, ["ottla"], SETTINGS)
        cleanup.callback(cluster.remove)
        cleanup.callback(cluster.keep_logs, LOGS, name)
        cleanup.enter_context(faults.small_disks(cluster, megabytes=64))
        cluster.start()
        create_topics(cluster, leaders_change)
        producers = [Producer(client, name, cluster.brokers[1].address, cleanup) for client in CLIENTS]
        for step in (Producer.send, Producer.flush):
            for producer in producers:
                step(producer)
        produce_through_fault(cluster, producers, fault, leaders_change)
        for producer in producers:
            producer.verify()
            # As in Kafka, a broker that becomes the leader between two batches may reject the second one's sequence number.
            if not leaders_change:
                assert producer.log.read_text().count(producer.client.sequence_error) == 0, f"{producer.name}: sequence errors"
        health.wait_for(lambda: health.out_of_sync(cluster), WAIT_SECONDS)
