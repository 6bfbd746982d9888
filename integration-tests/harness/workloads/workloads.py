"""Clients that keep running on a cluster while its nodes are replaced, and the checks of their state afterwards."""

from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from typing import Protocol

from confluent_kafka import KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from harness import install
from harness.admin import create_replicated
from harness.broker import free_ports
from harness.clients import clients
from harness.cluster import Cluster
from harness.waiting import eventually, until
from harness.workloads import groups, pipes, transactions, word_count
from harness.workloads.accounted import Load, check, read_all
from harness.workloads.members import Watched

PARTITIONS = 3
SECONDS = 120


class Workload(Protocol):
    def advance(self) -> None:
        """Waits until the clients have made further progress."""

    def verify(self) -> None:
        """Ends the clients and checks everything that they did."""


def tool(address: str, line: str) -> str:
    name, *words = line.split()
    return install.run(install.ottla(), name, "--bootstrap-server", address, *words)


def check_group_types(address: str) -> None:
    types = {row.split()[1].lower() for row in tool(address, "kafka-groups --list").splitlines()[1:] if row}
    assert types == {"classic", "consumer", "share", "streams"}, "group types"


def add_scram_listeners(cluster: Cluster) -> str:
    """Enables ACLs and adds a SASL listener to each broker; returns their addresses. The other listeners stay unrestricted."""
    ports = free_ports(len(cluster.brokers))
    addresses = [f"{node.host}:{ports.pop()}" for node in cluster.brokers]
    module = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
    for node, address in zip(cluster.brokers, addresses):
        listeners = f"{node.properties()['listeners']},USERS://{address}"
        node.settings |= {
            "listeners": listeners, "advertised.listeners": listeners,
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": ",".join(Users.MECHANISMS.values()),
            **{f"listener.name.users.{name.lower()}.sasl.jaas.config": module for name in Users.MECHANISMS.values()},
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
        }
    return ",".join(addresses)


class Users:
    """Every user may write to a prefix, except bob."""

    MECHANISMS = {"alice": "SCRAM-SHA-512", "bob": "SCRAM-SHA-256"}

    def __init__(self, address: str, secure_address: str) -> None:
        self.address, self.secure_address = address, secure_address
        for user, mechanism in self.MECHANISMS.items():
            tool(address, f"kafka-configs --alter --entity-type users --entity-name {user} --add-config {mechanism}=[password=secret]")
        tool(address, "kafka-acls --add --allow-principal User:* --operation Write --topic guard --resource-pattern-type prefixed")
        tool(address, "kafka-acls --add --deny-principal User:bob --operation Write --topic guarded")
        create_replicated(address, {"guarded": PARTITIONS})
        self.before = self.describe()
        self.alice = Producer(self.login("alice", secure_address))
        self.written = 0

    def describe(self) -> list[str]:
        lines = ("kafka-acls --list", "kafka-configs --describe --entity-type users")
        return sorted(row for line in lines for row in tool(self.address, line).splitlines())

    def login(self, user: str, address: str) -> dict[str, object]:
        return {"bootstrap.servers": address, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": self.MECHANISMS[user],
                "sasl.username": user, "sasl.password": "secret", "log_level": 0}

    def write(self, producer: Producer) -> list[int | None]:
        errors = []
        for partition in range(PARTITIONS):
            producer.produce("guarded", "x", partition=partition, on_delivery=lambda error, _: errors.append(error and error.code()))
        producer.flush(SECONDS)
        return errors

    def advance(self) -> None:
        assert self.write(self.alice) == [None] * PARTITIONS, "errors of alice"
        self.written += PARTITIONS
        bob = Producer(self.login("bob", self.secure_address))
        assert self.write(bob) == [KafkaError.TOPIC_AUTHORIZATION_FAILED] * PARTITIONS, "errors of bob"

    def verify(self) -> None:
        assert self.describe() == self.before, "users and ACLs"
        assert len(read(self.address, "guarded")) == self.written, "records of alice"
        for address in self.secure_address.split(","):
            assert list(AdminClient(self.login("alice", address)).list_topics(timeout=30).topics) == ["guarded"], "topics that alice sees"
            errors: list[KafkaError] = []
            wrong = Producer({**self.login("alice", address), "sasl.password": "wrong", "error_cb": errors.append})
            until("a wrong password is rejected",
                  lambda: wrong.poll(0.1) and any(error.code() == KafkaError._AUTHENTICATION for error in errors))


class OpenTransaction:
    """One transaction with records and a group's offset that stays open until `verify`."""

    def __init__(self, address: str) -> None:
        self.address = address
        create_replicated(address, {"open": PARTITIONS})
        self.values: list[bytes] = []
        self.producer = transactions.producer(address)
        self.producer.begin_transaction()
        groups.committed(address, "open", [TopicPartition("open", 0)])  # Creates the offsets topic.
        member = groups.consumer(address, "open")
        self.producer.send_offsets_to_transaction([TopicPartition("open", 0, 7)], member.consumer_group_metadata(), 30)
        member.close()

    def advance(self) -> None:
        for partition in range(PARTITIONS):
            self.values.append(b"%04d" % len(self.values))
            self.producer.produce("open", self.values[-1], partition=partition)
        assert self.producer.flush(SECONDS) == 0, "unacknowledged records"
        assert read(self.address, "open") == [], "visible records of the open transaction"

    def verify(self) -> None:
        self.producer.commit_transaction(SECONDS)
        until("the committed records are visible", lambda: read(self.address, "open") == self.values)
        assert groups.committed(self.address, "open", [TopicPartition("open", 0)])[0].offset == 7, "committed offset"


class ConsumerGroups:
    """Idempotent producers, and one group of each consumer protocol."""

    def __init__(self, address: str, cleanup: ExitStack) -> None:
        self.address = address
        create_replicated(address, {"records": PARTITIONS})
        self.loads = [Load(number, address, "records", PARTITIONS, pause=0.4) for number in range(PARTITIONS)]
        self.groups = [Watched(address, ("confluent", protocol), "records", PARTITIONS) for protocol in ("eager", "consumer")]
        for group in self.groups:
            cleanup.callback(group.kill)

    def advance(self) -> None:
        ends = [load.sent for load in self.loads]
        for group in self.groups:
            until(f"{group.group} commits beyond {ends}", lambda: all(at > end for at, end in zip(group.commits, ends)), SECONDS)

    def verify(self) -> None:
        found = account(self.address, self.loads)
        for group in self.groups:
            assert group.finish([len(offsets) for offsets in found]) == [], "problems"
            assert group.got == found, f"offsets delivered to {group.group}"
            for member in group.members.values():
                member.close()


class ExactlyOnce:
    """A consume-transform-produce application, which must not exit."""

    def __init__(self, address: str, logs: Path, cleanup: ExitStack) -> None:
        create_replicated(address, {pipes.INPUT: pipes.PARTITIONS, pipes.OUTPUT: pipes.PARTITIONS})
        self.pipes = pipes.Pipes(address, ["java"], logs, pause=0.4)
        cleanup.callback(self.pipes.kill)

    def advance(self) -> None:
        before, (application,) = self.pipes.commits(), self.pipes.applications
        until("the application commits", lambda: self.pipes.commits() != before or application.process.poll(), SECONDS)
        assert application.process.poll() is None, f"the application exited: {application.last_error()}"

    def verify(self) -> None:
        assert self.pipes.finish() == [], "problems"


class ShareGroup:
    """Every record is delivered, and none again after its acknowledgement succeeded."""

    def __init__(self, address: str, cleanup: ExitStack) -> None:
        self.address = address
        tool(address, "kafka-configs --alter --entity-type groups --entity-name workers --add-config share.auto.offset.reset=earliest")
        create_replicated(address, {"jobs": PARTITIONS})
        self.loads = [Load(number, address, "jobs", PARTITIONS, pause=1) for number in range(PARTITIONS)]
        self.member = clients.Background("java", "share", address, "workers", "jobs")
        cleanup.callback(self.member.kill)

    def delivered(self) -> set[tuple[int, int]]:
        return {(line["partition"], line["offset"]) for line in self.member.lines}

    def advance(self) -> None:
        ends = {(load.partition, load.sent) for load in self.loads}
        until(f"the share group receives {ends}", lambda: ends <= self.delivered(), SECONDS)

    def verify(self) -> None:
        found = {(partition, offset) for partition, offsets in enumerate(account(self.address, self.loads)) for offset in offsets}
        eventually("the share group receives every record", lambda: self.delivered(), found, SECONDS)
        self.member.kill()
        acknowledged = set()
        for line in self.member.lines:
            record = line["partition"], line["offset"]
            assert record not in acknowledged, f"{record} was delivered after its acknowledgement"
            if line["acknowledged"]:
                acknowledged.add(record)
        assert len(acknowledged) > len(found) / 2, f"only {len(acknowledged)} of {len(found)} acknowledgements succeeded"


class StreamsGroup:
    """Kafka Streams counts words exactly once, with the streams rebalance protocol."""

    def __init__(self, cluster: Cluster, cleanup: ExitStack) -> None:
        self.address = cluster.address
        create_replicated(self.address, dict.fromkeys(("lines", "counts"), word_count.PARTITIONS))
        self.instance = word_count.Instance(1, cluster, "streams").start()
        cleanup.callback(self.instance.kill)
        self.expected: Counter[str] = Counter()
        self.reader = word_count.Reader(self.address)

    def advance(self) -> None:
        word_count.write(self.address, 100, self.expected)
        self.reader.wait_for(self.expected.total())
        # These are in progress when the next node stops.
        word_count.write(self.address, 300, self.expected)

    def verify(self) -> None:
        self.reader.wait_for(self.expected.total())
        self.instance.stop()
        self.reader.drain()
        assert dict(self.reader.counts) == {word: list(range(1, count + 1)) for word, count in self.expected.items()}, "counts"
        assert word_count.changelog(self.address) == self.expected, "the store's changelog"


def read(address: str, topic: str) -> list[bytes]:
    return sorted(value for *_, value in pipes.read_committed(address, topic, dict.fromkeys(range(PARTITIONS), 0)))


def account(address: str, loads: list[Load]) -> list[set[int]]:
    """Stops the producers of one topic and checks their records; returns the offsets of each partition."""
    for load in loads:
        load.stop.set()
        load.finish()
    found = read_all(address, loads[0].topic, PARTITIONS)
    assert check(loads, found) == [], "problems"
    return [{offset for offset, *_ in records} for records in found.values()]
