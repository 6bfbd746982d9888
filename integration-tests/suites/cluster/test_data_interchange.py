"""A data directory that Apache Kafka wrote, opened by the broker under test, and opened by Kafka again.

Topics with every codec, several segments, keys, headers and tombstones, a compacted topic, committed
group offsets before and after their compaction, producer state, transactions in every state, topic
configurations, users, access rules, delegation tokens and metadata snapshots have to survive both moves,
after a clean stop and after SIGKILL.
"""

import random
import shutil
import tempfile
from pathlib import Path

import pytest
from confluent_kafka import AcknowledgeType, Producer
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ConfigResource,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)

from harness.admin import create_topic
from harness.broker import Broker, free_ports
from harness.cli.tools import run_in_jvm
from harness.clients import clients
from harness.names import fresh
from harness.queues.share_queue import Queue, produce
from harness.waiting import until
from harness.workloads.groups import SETTINGS as COMPACTION
from harness.workloads.groups import Groups
from harness.workloads.transactions import Transactions

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.suite("data-interchange", "interchange"),
    pytest.mark.needs("kafka", "tools"),
    pytest.mark.timeout(600),
]

PARTITIONS = 2
SETTINGS = {
    "offsets.topic.num.partitions": "3",
    "transaction.state.log.num.partitions": "3",
    "log.segment.bytes": "1048576",  # The smallest that Kafka allows.
    "metadata.log.max.record.bytes.between.snapshots": "4096",
}
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"
PER_ROUND = 60
COMMITTED = 40  # The client programs commit every twenty records.


class Traveller:
    """The directory, what has been written to it, and the broker that has it open now."""

    def __init__(self, ending):
        self.ending = ending
        self.directory = Path(tempfile.mkdtemp(prefix="integration-interchange-"))
        self.ports = free_ports(3)
        self.rng = random.Random(ending)
        self.written = {}
        self.consumed = []
        self.broker = None

    def open_with(self, kind, settings=None):
        self.broker = Broker(self.directory, kind, {**SETTINGS, **(settings or {})}, self.ports)
        self.broker.start()

    def close(self):
        if self.ending == "SIGKILL":
            self.broker.kill()
        else:
            self.broker.stop()

    def create(self, name, config=None):
        topic = create_topic(self.broker.address, f"{self.ending}-{name}", PARTITIONS, config)
        self.written[topic] = []
        return topic

    def append(self, round_name):
        """A round of records to every topic, from a producer with idempotence."""
        batch = []
        for topic in self.written:
            codec = topic.rsplit("-", 1)[1]
            records = [self.record(topic, codec if codec in clients.CODECS else "none", f"{round_name}-{n}", n)
                       for n in range(PER_ROUND)]
            self.written[topic] += records
            batch += records
        clients.produce("confluent", self.broker.address, batch)

    def record(self, topic, codec, name, number):
        size = 60_000 if topic.endswith("segments") else 100
        value = None if number % 20 == 7 else self.rng.randbytes(size).hex()
        return {"topic": topic, "codec": codec, "partition": number % PARTITIONS, "key": name.encode().hex(),
                "value": value, "headers": [["h", b"1".hex()], ["h", None]], "timestamp": 1_000_000_000_000 + number}

    def check_records(self):
        got = clients.read("confluent", self.broker.address, list(self.written))
        for topic, sent in self.written.items():
            mine = [shape(record) for record in got if record["topic"] == topic]
            want = [shape(record) for part in range(PARTITIONS) for record in sent if record["partition"] == part]
            assert len(mine) == len(want), f"{topic}: records"
            for one, other in zip(mine, want):
                assert one == other, f"{topic}"

    def consume_in_group(self, topic, count):
        """Goes on where the group committed; no record may come twice or be left out."""
        lines = clients.group("confluent", self.broker.address, fresh(f"{self.ending}-group"), count, [topic])
        self.consumed += [line["key"] for line in lines]
        assert len(set(self.consumed)) == len(self.consumed), "different records in the group"

    def check_config(self, topic, name, value):
        admin = AdminClient({"bootstrap.servers": self.broker.address})
        resource = ConfigResource(ConfigResource.Type.TOPIC, topic)
        assert admin.describe_configs([resource])[resource].result(30)[name].value == value, name

    def remove(self):
        if self.broker is not None:
            self.broker.kill()
        shutil.rmtree(self.directory)


def shape(record):
    return {name: record.get(name) for name in ("key", "value", "headers", "partition", "timestamp")}


def snapshots(directory):
    return list((directory / "data" / "__cluster_metadata-0").glob("*.checkpoint"))


@pytest.mark.parametrize("ending", ["SIGTERM", "SIGKILL"])
def test_a_directory_of_kafka_goes_there_and_back_after(ending):
    trip = Traveller(ending)
    try:
        trip.open_with("kafka")
        forever = {"retention.ms": "-1"}
        for codec in clients.CODECS:
            trip.create(codec, forever)
        trip.create("segments", forever)
        compacted = trip.create("compacted", {**forever, "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.9"})
        grouped = next(iter(trip.written))
        trip.append("first")
        segments = next(topic for topic in trip.written if topic.endswith("segments"))
        assert len(list((trip.directory / "data" / f"{segments}-0").glob("*.log"))) > 1, "several segments"
        trip.consume_in_group(grouped, COMMITTED)
        until("a snapshot of the metadata", lambda: snapshots(trip.directory), 60)
        trip.close()

        trip.open_with(None)  # The broker under test.
        trip.check_records()
        trip.check_config(compacted, "cleanup.policy", "compact")
        trip.consume_in_group(grouped, PER_ROUND - COMMITTED)
        trip.create("made-by-the-broker-under-test-lz4", forever)
        trip.append("second")
        trip.check_records()
        trip.consume_in_group(grouped, COMMITTED)
        trip.close()

        trip.open_with("kafka")
        trip.check_records()
        trip.check_config(compacted, "cleanup.policy", "compact")
        trip.consume_in_group(grouped, PER_ROUND - COMMITTED)
        trip.append("third")
        trip.check_records()
        trip.close()
    finally:
        trip.remove()


@pytest.mark.parametrize("ending", ["SIGKILL"])
def test_compacted_groups_go_there_and_back_after(ending):
    trip = Traveller(ending)
    try:
        trip.open_with("kafka", COMPACTION)
        groups = Groups(trip.broker.address, trip.directory)
        grouped = trip.create("none", {"retention.ms": "-1"})
        for kind in (None, "kafka"):  # None is the broker under test.
            trip.append(f"before-{kind}")
            trip.consume_in_group(grouped, COMMITTED)
            groups.commit(trip.broker.address)
            groups.wait_for_compaction()
            trip.close()
            trip.open_with(kind, COMPACTION)
            groups.check(trip.broker.address)
            trip.consume_in_group(grouped, PER_ROUND - COMMITTED)
        trip.close()
    finally:
        trip.remove()


@pytest.mark.parametrize("ending", ["SIGTERM", "SIGKILL"])
def test_transactions_go_there_and_back_after(ending, cleanup):
    trip = Traveller(ending)
    try:
        trip.open_with("kafka")
        outward = Transactions(trip.broker.address, "outward")
        outward.begin(trip.broker.address)
        cleanup.callback(outward.open.kill)
        # At the end of a controlled shutdown, a single Kafka node lists no brokers. A producer that requests metadata
        # at that moment may never reconnect (librdkafka's issue 5301).
        with outward.open.frozen():
            trip.close()

        trip.open_with(None)  # The broker under test.
        outward.check(trip.broker.address)
        back = Transactions(trip.broker.address, "back")
        back.begin(trip.broker.address)
        cleanup.callback(back.open.kill)
        trip.close()

        trip.open_with("kafka")
        # After a SIGKILL, of its own as well, Kafka finds itself the leader, sends the markers before it has
        # registered, and takes them for written when it is fenced in between: it may complete the prepared
        # transaction, or leave it.
        back.check(trip.broker.address, prepared=ending != "SIGKILL")
        assert outward.seen(trip.broker.address, "done") == ["committed"], "committed records after both moves"
        trip.close()
    finally:
        trip.remove()


def test_kafka_serves_a_share_group_that_has_a_retry_backoff():
    trip = Traveller("SIGTERM")
    try:
        trip.open_with(None)
        queue = Queue(trip.broker.address, "jobs", {"ottla.share.retry.backoff.ms": "60000", "ottla.share.retry.backoff.max.ms": "60000"})
        # Every 1,000th record waits, so the stored state is longer than Kafka's window.
        produce(trip.broker.address, queue.topic, [{"value": b"task"}] * 9000)
        seen = []

        def verdict(message):
            seen.append((message.offset(), message.delivery_count()))
            is_released = message.offset() % 1000 == 0 and message.delivery_count() == 1
            return AcknowledgeType.RELEASE if is_released else AcknowledgeType.ACCEPT

        queue.work(verdict, lambda: len(seen) >= 9000)
        produce(trip.broker.address, queue.topic, [{"value": b"task"}] * 2)
        trip.close()

        trip.open_with("kafka")
        queue.work(verdict, lambda: len(seen) >= 9012)
        assert sorted(seen[9000:]) == sorted([(9000, 1), (9001, 1), *((offset, 2) for offset in range(0, 9001, 1000))])
    finally:
        trip.remove()


@pytest.mark.parametrize("ending", ["SIGKILL"])
def test_damaged_tail_is_repaired_after(ending):
    """Half a batch at the end of a segment, as a power cut leaves it, is cut off; what is whole stays."""
    trip = Traveller("tail")
    try:
        trip.ending = "SIGKILL"
        trip.open_with("kafka")
        topic = trip.create("none", {"retention.ms": "-1"})
        trip.append("first")
        trip.close()
        segment = next((trip.directory / "data" / f"{topic}-0").glob("*.log"))
        whole = segment.read_bytes().rstrip(b"\0")
        segment.write_bytes(whole + whole[:40])
        trip.open_with(None)
        trip.check_records()
        trip.append("second")
        trip.check_records()
        producer = Producer({"bootstrap.servers": trip.broker.address})
        producer.produce(topic, "last")
        assert producer.flush(30) == 0, "unacknowledged"
    finally:
        trip.remove()


class Guarded:
    """Users with passwords and delegation tokens, and what each may write, at a listener where clients log in."""

    def __init__(self, trip):
        self.trip, self.topics, self.tokens = trip, {}, {}
        self.address = f"127.0.0.1:{free_ports(1)[0]}"
        plain = f"127.0.0.1:{trip.ports[0]}"
        listeners = f"PLAINTEXT://{plain},LOGIN://{self.address}"
        self.settings = {
            "listeners": f"{listeners},CONTROLLER://127.0.0.1:{trip.ports[1]}", "advertised.listeners": listeners,
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,LOGIN:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "SCRAM-SHA-256", "listener.name.login.scram-sha-256.sasl.jaas.config": f"{SCRAM};",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS", "delegation.token.secret.key": "a key for tokens",
        }

    def add(self, user):
        """A user who may write to a topic of the same name, with a token."""
        admin = AdminClient({"bootstrap.servers": self.trip.broker.address})
        self.topics[user] = self.trip.create(user)
        change = UserScramCredentialUpsertion(user, ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096),
                                              password(user).encode())
        admin.alter_user_scram_credentials([change])[user].result(30)
        rule = AclBinding(ResourceType.TOPIC, self.topics[user], ResourcePatternType.LITERAL, f"User:{user}", "*",
                          AclOperation.WRITE, AclPermissionType.ALLOW)
        admin.create_acls([rule])[rule].result(30)
        until(f"the password of {user}", lambda: self.write(user, user) is None, 30)
        status, out, err = run_in_jvm(
            "kafka-delegation-tokens", "--bootstrap-server", self.address, "--command-config",
            self.client(user, password(user)), "--create", "--max-life-time-period", "-1")
        assert status == 0, out + err
        self.tokens[user] = next(line.split()[:2] for line in out.splitlines() if f"User:{user}" in line)

    def client(self, user, secret, *more):
        path = self.trip.directory / "client.properties"
        module = f'{SCRAM} username="{user}" password="{secret}" {" ".join(more)}'
        path.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={module};\n")
        return path

    def write(self, user, other, secret=None):
        """A record of a user to the topic of another one; returns the error's name, if there is one."""
        errors = []
        producer = Producer({
            "bootstrap.servers": self.address, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": user, "sasl.password": secret or password(user), "message.timeout.ms": 3000, "log_level": 0})
        producer.produce(self.topics[other], b"x", on_delivery=lambda error, _: errors.append(error and error.name()))
        producer.flush(30)
        return errors[0]

    def check(self):
        for user, (token, code) in self.tokens.items():
            assert self.write(user, user) is None, f"{user} writes"
            for other in self.tokens.keys() - {user}:
                assert self.write(user, other) == "TOPIC_AUTHORIZATION_FAILED", f"{user} at the topic of {other}"
            config = self.client(token, code, "tokenauth=true")
            # It holds once the broker has heard of it from the controller.
            until(f"what the token of {user} sees", lambda config=config, user=user: self.listed(config) == [self.topics[user]])

    def listed(self, config):
        return run_in_jvm("kafka-topics", "--bootstrap-server", self.address, "--command-config", config, "--list")[1].split()


def password(user):
    return f"{user}-secret"


@pytest.mark.parametrize("ending", ["SIGTERM"])
def test_users_rules_and_tokens_go_there_and_back_after(ending):
    trip = Traveller(ending)
    guarded = Guarded(trip)
    try:
        for kind, user in (("kafka", "alice"), (None, "bob"), ("kafka", "carol")):  # None is the broker under test.
            trip.open_with(kind, guarded.settings)
            guarded.add(user)
            guarded.check()
            assert guarded.write("alice", "alice", "wrong") == "_MSG_TIMED_OUT", "a wrong password"
            trip.close()
    finally:
        trip.remove()
