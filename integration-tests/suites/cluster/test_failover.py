"""Real clients on three nodes, of which the group coordinator's is killed and stays down. Before that, a node freezes."""

import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from types import SimpleNamespace
from unittest.mock import patch

import pytest
from confluent_kafka import Producer, TopicPartition

from harness import install
from harness.admin import create_replicated
from harness.clients import clients
from harness.cluster import Cluster
from harness.faults import faults
from harness.nodes import health
from harness.waiting import until
from harness.workloads import accounted, groups
from harness.workloads.pipes import retried

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.needs("java", "go", "node"),
    pytest.mark.ottla_only("the time limits assume that a dead broker is fenced at once"),
    pytest.mark.exclusive("measures the time of a failover"),
]

LIBRARIES = ("java", "confluent", "aiokafka", "kafka-python", "go", "node")
PARTITIONS = 3
# For each step after the kill; well below the request timeouts of the clients.
SECONDS = 15
# Six client programs start at the same time.
START_SECONDS = 10
# With one partition, one node coordinates every group.
SETTINGS = {"offsets.topic.num.partitions": "1", "min.insync.replicas": "2"}
# kafkajs looks for a new coordinator only when its retries are used up, and then waits for its own old session to expire.
KAFKAJS_GROUP_OPTIONS = '{"retry": {"retries": 2}, "sessionTimeout": 6000, "heartbeatInterval": 1000}'


class Library:
    """A producer and a group member of one client library, both started before the kill."""

    def __init__(self, name: str, address: str, cleanup: ExitStack) -> None:
        self.name, self.address = name, address
        self.producer = clients.Background(name, "produce", address)
        cleanup.callback(self.producer.kill)
        self.consumer = clients.Background(name, "group", address, name, 1000, name)
        cleanup.callback(self.consumer.kill)
        self.sent: set[str] = set()

    def round_trip(self, seconds: float) -> None:
        # Enough for the member to commit, which it does every twenty records, and to continue afterwards.
        for number in range(len(self.sent), len(self.sent) + 21):
            self.sent.add(f"{number:04x}")
            self.producer.send({"topic": self.name, "partition": number % PARTITIONS, "key": None, "value": f"{number:04x}"})
        until(f"{self.name} produces", lambda: len(self.producer.lines) == len(self.sent), seconds)
        assert [line for line in self.producer.lines if "error" in line] == [], "errors"
        until(f"{self.name} consumes", lambda: {line["value"] for line in self.consumer.lines} == self.sent, seconds)

    def create_topic(self) -> None:
        """With a new client, while Metadata still lists the dead broker."""
        topic = f"created-by-{self.name}"
        clients.create(self.name, self.address, topic, START_SECONDS + SECONDS)
        until(f"{topic} exists", lambda: topic in health.topics(self.address), SECONDS)


class Committer(threading.Thread):
    """A librdkafka producer that commits offsets in transactions while `active` is set, and once at first."""

    def __init__(self, name: str, address: str, active: threading.Event) -> None:
        # A producer that hangs ignores its timeouts, so the thread cannot be joined.
        super().__init__(name=name, daemon=True)
        self.active, self.commits = active, 0
        member = groups.consumer(address, name)
        self.group = member.consumer_group_metadata()
        member.close()
        self.producer = Producer({
            "bootstrap.servers": address, "transactional.id": name, "log_level": 0,
            # Refresh often, but keep cached entries as long as by default.
            "topic.metadata.refresh.interval.ms": 1000, "metadata.max.age.ms": 900_000})
        self.start()

    def run(self) -> None:
        retried(self.producer.init_transactions)
        while True:
            self.producer.begin_transaction()
            for partition in range(PARTITIONS):
                self.producer.produce("transactions", "x", partition=partition)
            # A connection that opens during the next call would wake a producer that hangs in it.
            self.producer.flush()
            retried(lambda: self.producer.send_offsets_to_transaction([TopicPartition("transactions", 0, self.commits)], self.group))
            retried(self.producer.commit_transaction)
            self.commits += 1
            time.sleep(0.2)
            self.active.wait()


def commit_again(committers: list[Committer]) -> None:
    before = {one: one.commits for one in committers}
    health.wait_for(lambda: [f"{one.name} {'hangs' if one.is_alive() else 'failed'}"
                             for one in committers if one.commits < before[one] + 2], SECONDS)


def resume_after_the_broker_is_unlisted(committers: list[Committer], broker: int) -> None:
    for one in committers:
        until("Metadata omits the dead broker", lambda: broker not in one.producer.list_topics(timeout=SECONDS).brokers)
    time.sleep(1)
    committers[0].active.set()
    commit_again(committers)


@pytest.fixture(scope="module")
def cluster(new_cluster, cleanup):
    cluster = new_cluster(["ottla"] * 3, [], SETTINGS)
    cleanup.callback(cluster.keep_logs, install.LOGS, "failover")
    create_replicated(cluster.start().address, dict.fromkeys(("aborts", "transactions", *LIBRARIES), PARTITIONS))
    return cluster


@pytest.fixture(scope="module")
def after_kill(cluster, cleanup):
    """Kills the coordinator's node, and starts all checks at once, because their time limits count from the kill."""
    cleanup.enter_context(patch.dict(os.environ, KAFKAJS_GROUP_OPTIONS=KAFKAJS_GROUP_OPTIONS))
    groups.committed(cluster.address, "first", [TopicPartition("transactions", 0)])  # Creates the offsets topic.
    # Consecutive transactional ids have different transaction coordinators.
    always, later = threading.Event(), threading.Event()
    always.set()
    busy = [Committer(f"busy-{number}", cluster.address, always) for number in range(3)]
    idle = [Committer(f"idle-{number}", cluster.address, later) for number in range(3)]
    until("the first transactions", lambda: all(one.commits for one in busy + idle))
    coordinator = health.topics(cluster.address)[groups.TOPIC][0].leader
    victim, survivor, _ = sorted(cluster.nodes, key=lambda node: node.id != coordinator)
    libraries = [Library(name, survivor.address, cleanup) for name in LIBRARIES]
    with ThreadPoolExecutor(2 * len(libraries) + 2) as pool:
        list(pool.map(lambda library: library.round_trip(40), libraries))
        victim.kill()
        return SimpleNamespace(
            round_trips={one.name: pool.submit(one.round_trip, SECONDS) for one in libraries},
            creations={one.name: pool.submit(one.create_topic) for one in libraries},
            busy_commits=pool.submit(commit_again, busy),
            idle_commits=pool.submit(resume_after_the_broker_is_unlisted, idle, victim.id),
            busy=busy,
        )


def test_a_frozen_leader_is_fenced_early_and_no_record_is_lost() -> None:
    with ExitStack() as cleanup:
        cluster = Cluster(["ottla"] * 3, [], SETTINGS | faults.FAST_FAILOVER)
        cleanup.callback(cluster.remove)
        cleanup.callback(cluster.keep_logs, install.HOME.parent / ".build" / "integration-logs", "failover-freeze")
        create_replicated(cluster.start().address, {"frozen": PARTITIONS})
        # A client notices a frozen broker only by a timeout.
        timeouts = {"socket.timeout.ms": 2000, "topic.metadata.refresh.interval.ms": 1000}
        loads = [accounted.Load(number, cluster.address, "frozen", PARTITIONS, 0.1, security=timeouts) for number in range(PARTITIONS)]
        for load in loads:
            cleanup.callback(load.stop.set)
        # Brokers learn that fast failover is active from their next heartbeat, within two seconds.
        time.sleep(3)
        controller = until("an active controller", cluster.leader)
        victim = next(node for node in cluster.nodes if node.id != controller)
        with faults.pause(victim):
            assert faults.FENCED_EARLY in until("the frozen broker is fenced", lambda: cluster.fencings(victim))[0]
            sent = {load: load.sent for load in loads}
            until("every partition acknowledges new records", lambda: all(sent[load] in load.acknowledged for load in loads))
        for load in loads:
            load.stop.set()
            load.finish()
        health.wait_for(lambda: health.out_of_sync(cluster), 60)
        assert accounted.check(loads, accounted.read_all(cluster.address, "frozen", PARTITIONS)) == [], "problems"


def test_java_abort_after_commit_is_not_fenced(cluster) -> None:
    rounds = 100
    clients.finish("java", clients.start("java", "abort-after-commit", cluster.address, "aborts", rounds, stderr=subprocess.PIPE), None, 40)
    values = [bytes.fromhex(record["value"]) for record in clients.read("confluent", cluster.address, ["aborts"])]
    assert values == [b"committed"] * rounds * PARTITIONS, "visible records"


@pytest.mark.parametrize("library", LIBRARIES)
def test_produces_and_consumes(after_kill, library):
    after_kill.round_trips[library].result()


@pytest.mark.parametrize("library", LIBRARIES)
def test_creates_a_topic(after_kill, library):
    after_kill.creations[library].result()


def test_busy_librdkafka_transactions_continue(after_kill):
    after_kill.busy_commits.result()


def test_idle_librdkafka_transactions_continue(after_kill):
    after_kill.idle_commits.result()


def test_busy_librdkafka_transactions_continue_once_the_broker_is_unlisted(after_kill):
    commit_again(after_kill.busy)
