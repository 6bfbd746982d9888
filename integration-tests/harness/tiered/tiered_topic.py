"""A tiered topic of large, numbered records, and what a consumer must find in it."""

import json
import os
import random
import socket
import struct
import subprocess
import tempfile
import time
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, PartitionMetadata

from harness.admin import create_topics
from harness.broker import Broker, request
from harness.clients import clients
from harness.nodes.barrier import settle
from harness.nodes.health import wait_for
from harness.stores.object_store import Store
from harness.waiting import until
from harness.workloads.pipes import retried

RECORD_BYTES = 100_000
SEGMENT_BYTES = 1 << 20
# Only the active segment stays on disk.
CONFIG = {"remote.storage.enable": "true", "segment.bytes": SEGMENT_BYTES, "local.retention.bytes": 1, "retention.ms": -1}
# The special timestamps of ListOffsets.
LATEST, EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD = range(-1, -7, -1)
# Values are slices of this text, which compresses to about half.
TEXT = random.Random(0).randbytes(RECORD_BYTES).hex().encode()
SECONDS = 60
# The options with which a tool changes nothing.
READING = {"--describe", "--list"}


class Topic:
    """A record's key is its sequence number, which in one partition without transactions equals its offset."""

    def __init__(self, nodes: Sequence[Broker], name: str, config: Mapping[str, object] | None = None,
                 replicas: Sequence[Sequence[int]] = ((1,),)) -> None:
        """Creates the topic with `config` on top of CONFIG, and with one partition for each element of `replicas`."""
        self.nodes, self.name, self.address = nodes, name, ",".join(node.address for node in nodes)
        self.partitions = range(len(replicas))
        self.committed: list[list[int]] = [[] for _ in replicas]
        self.sent = 0
        self.config = {key: str(value) for key, value in {**CONFIG, **(config or {})}.items()}
        create_topics(self.address, [NewTopic(name, len(replicas), replica_assignment=[list(ids) for ids in replicas], config=self.config)])
        for partition in self.partitions:
            self.offset(LATEST, partition)

    def client_config(self) -> dict[str, object]:
        return {"bootstrap.servers": self.address, "log_level": 0, "allow.auto.create.topics": False, "reconnect.backoff.max.ms": 500,
                "topic.metadata.refresh.interval.ms": 1000, "metadata.max.age.ms": 900_000, "socket.nagle.disable": True}

    def producer(self, transactional_id: str | None = None) -> Producer:
        config = {**self.client_config(), "enable.idempotence": True, "batch.size": int(self.config["segment.bytes"]) // 4}
        if transactional_id is None:
            return Producer(config)
        producer = Producer({**config, "transactional.id": f"{self.name}-{transactional_id}", "transaction.timeout.ms": 120_000})
        retried(lambda: producer.init_transactions(SECONDS))
        return producer

    def send(self, producer: Producer, count: int, timestamps: Sequence[int] = ()) -> range:
        """Sends the next records, waits for their acknowledgements and returns their numbers."""
        numbers = range(self.sent, self.sent + count)
        self.sent += count
        errors: list[KafkaError | None] = []
        for index, number in enumerate(numbers):
            producer.produce(self.name, value(number), str(number), number % len(self.partitions),
                             timestamp=timestamps[index] if timestamps else 0, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(2 * SECONDS) == 0, "unacknowledged records"
        for error in filter(None, errors):
            raise KafkaException(error)
        return numbers

    def expect_records(self, numbers: range) -> None:
        for number in numbers:
            self.committed[number % len(self.partitions)].append(number)

    def write(self, count: int, timestamps: Sequence[int] = ()) -> None:
        self.expect_records(self.send(self.producer(), count, timestamps))

    def write_transactions(self, rounds: int) -> None:
        """Writes 20 records a round."""
        transactions = Transactions(self)
        for _ in range(rounds):
            transactions.round(20)

    def consumer(self, start: int = 0) -> Consumer:
        consumer = Consumer({**self.client_config(), "group.id": "unused", "enable.auto.commit": False, "auto.offset.reset": "error",
                             "check.crcs": True, "fetch.queue.backoff.ms": 10, "fetch.wait.max.ms": 100, "enable.partition.eof": True})
        consumer.assign([TopicPartition(self.name, partition, start) for partition in self.partitions])
        return consumer

    def verify(self, start: int = 0, seconds: float = SECONDS) -> None:
        """librdkafka reads every committed record from `start` on exactly once, in order, and no other."""
        found: list[list[int]] = [[] for _ in self.partitions]
        ends = {partition: self.offset(LATEST, partition) for partition in self.partitions}
        deadline = time.monotonic() + seconds
        with closing(self.consumer(start)) as consumer:
            while ends:
                assert time.monotonic() < deadline, f"{self.name}: only {sum(map(len, found))} records within {seconds} s"
                message = consumer.poll(0.5)
                if message is None:
                    continue
                error, partition = message.error(), message.partition()
                if error is None:
                    found[partition].append(number_of(message))
                elif error.code() != KafkaError._PARTITION_EOF:
                    # Apache Kafka responds with UNKNOWN_SERVER_ERROR while it loads the remote log metadata.
                    is_loading = error.code() == KafkaError.UNKNOWN and any(node.kind == "kafka" for node in self.nodes)
                    assert is_loading, f"{self.name}-{partition}: {error}"
                elif message.offset() >= ends.get(partition, 0):
                    ends.pop(partition, None)
        self.compare("librdkafka", found, start)

    def verify_with_java(self, seconds: float = SECONDS) -> None:
        lines = clients.finish("java", clients.start("java", "keys", self.address, self.name, 0, stderr=subprocess.PIPE), None, seconds)
        assert {line["size"] for line in lines} == {RECORD_BYTES}, "sizes"
        self.compare("Java", [[int(line["key"]) for line in lines if line["partition"] == one] for one in self.partitions], 0)

    def compare(self, client: str, found: list[list[int]], start: int) -> None:
        for partition, got in enumerate(found):
            want = [number for number in self.committed[partition] if number >= start]
            missing, extra = sorted(set(want) - set(got)), sorted(set(got) - set(want))
            assert got == want, (f"{client} read {len(got)} of {len(want)} records of {self.name}-{partition}: missing {missing[:10]}, "
                                 f"not committed {extra[:10]}, {len(got) - len(set(got))} duplicates")

    def list_offset(self, timestamp: int, partition: int = 0) -> tuple[int, int]:
        """The leader's offset and timestamp in a ListOffsets response of version 11."""
        name = self.name.encode()
        body = struct.pack(f">xibbb{len(name)}sbiiqxxix", -1, 0, 2, len(name) + 1, name, 2, partition, -1, timestamp, 5000)
        errors: dict[str, object] = {}

        def ask_every_node() -> tuple[int, int] | None:
            for node in filter(Broker.running, self.nodes):
                try:
                    with socket.create_connection((node.host, node.port), 10) as connection:
                        error, found, offset = struct.unpack(">hqq7x", request(connection, 2, 11, body)[-25:])
                except OSError as failure:
                    error = failure
                if not error:
                    return offset, found
                errors[node.address] = error
            return None

        try:
            return until(f"ListOffsets {timestamp} of {self.name}-{partition}", ask_every_node, SECONDS)
        except AssertionError as error:
            raise AssertionError(f"{error}; errors: {errors}") from None

    def offset(self, timestamp: int, partition: int = 0) -> int:
        return self.list_offset(timestamp, partition)[0]

    def state(self) -> PartitionMetadata:
        """The leader and the ISR of partition 0."""
        admin = AdminClient(self.client_config())
        return until(f"metadata of {self.name}", lambda: admin.list_topics(self.name, SECONDS).topics[self.name].partitions.get(0))

    def segments(self, node: Broker, partition: int = 0) -> dict[int, int]:
        """The sizes of a replica's local segments, by base offset."""
        found = {}
        for directory in node.properties()["log.dirs"].split(","):
            with suppress(FileNotFoundError):
                for path in sorted(Path(directory, f"{self.name}-{partition}").glob("*.log")):
                    with suppress(FileNotFoundError):
                        found[int(path.stem)] = path.stat().st_size
        return found

    def local_bytes(self, node: Broker) -> int:
        return sum(sum(self.segments(node, partition).values()) for partition in self.partitions)

    def wait_until_tiered(self, seconds: float = SECONDS) -> None:
        """Waits until local retention has nothing left to delete on any running replica."""
        def excess() -> list[str]:
            return [f"{node.address} keeps the segments {list(sizes)} of {self.name}-{partition}"
                    for node in filter(Broker.running, self.nodes) for partition in self.partitions
                    if sum(list((sizes := self.segments(node, partition)).values())[1:]) >= int(self.config["local.retention.bytes"])]

        wait_for(excess, seconds)
        for partition in self.partitions:
            until("records that are only remote", lambda: self.offset(EARLIEST_LOCAL, partition) > 0)

    def objects(self, store: Store, suffix: str = "") -> dict[str, int]:
        """The sizes of the topic's objects, by key. A directory's name ends with a dash and the topic id of 22 characters."""
        return {key: size for key, size in sorted(store.objects().items())
                if key.endswith(suffix) and any(part[:-23] == self.name for part in key.split("/")[-3:-2])}

    def tool(self, name: str, *words: object, succeeds: bool = True) -> str:
        """Runs one of Ottla's `kafka-*` tools, and waits until every broker has applied its change."""
        command = [os.environ["OTTLA_BIN"], name, "--bootstrap-server", self.address, *map(str, words)]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=2 * SECONDS)
        assert (done.returncode == 0) == succeeds, f"{name} {words}: {done.stdout}{done.stderr}: success"
        if succeeds and not READING & set(words):
            settle(self.address)
        return done.stdout + done.stderr

    def alter(self, changes: str, succeeds: bool = True) -> str:
        return self.tool("kafka-configs", "--alter", "--topic", self.name, "--add-config", changes, succeeds=succeeds)

    def reassign(self, replicas: Sequence[int], log_dirs: Sequence[object] = ()) -> None:
        """Starts to move partition 0."""
        entry = {"topic": self.name, "partition": 0, "replicas": replicas, "log_dirs": [*map(str, log_dirs or ["any"] * len(replicas))]}
        with tempfile.NamedTemporaryFile("w") as plan:
            json.dump({"version": 1, "partitions": [entry]}, plan)
            plan.flush()
            self.tool("kafka-reassign-partitions", "--execute", "--additional", "--reassignment-json-file", plan.name)

    def move_to(self, *replicas: int) -> None:
        """Reassigns partition 0, and waits until all replicas are in sync and the first one leads."""
        def is_in_sync() -> bool:
            state = self.state()
            return state.replicas == list(replicas) and sorted(state.isrs) == sorted(replicas)

        self.reassign(replicas)
        until(f"{self.name} is in sync on {replicas}", is_in_sync, SECONDS)
        self.tool("kafka-leader-election", "--election-type", "preferred", "--topic", self.name, "--partition", 0)
        until(f"node {replicas[0]} leads {self.name}", lambda: self.state().leader == replicas[0], SECONDS)

    def delete(self) -> None:
        self.tool("kafka-topics", "--delete", "--topic", self.name)


class Transactions:
    """Two producers. Each transaction that commits lies within one that aborts, whose marker is therefore often in a later segment."""

    def __init__(self, topic: Topic) -> None:
        self.topic = topic
        self.committing, self.aborting = topic.producer("commits"), topic.producer("aborts")

    def round(self, records: int) -> None:
        """Four fifths of the records are committed, unless a failover forces an abort."""
        self.aborting.begin_transaction()
        self.send_aborted(records // 10)
        self.committing.begin_transaction()
        try:
            numbers = self.topic.send(self.committing, records - records // 10 * 2)
            retried(lambda: self.committing.commit_transaction(SECONDS))
        except KafkaException:
            # This fails too unless the transaction can be aborted, so the outcome is never in doubt.
            retried(lambda: self.committing.abort_transaction(SECONDS))
        else:
            self.topic.expect_records(numbers)
        self.send_aborted(records // 10)
        retried(lambda: self.aborting.abort_transaction(SECONDS))

    def send_aborted(self, count: int) -> None:
        with suppress(KafkaException):
            self.topic.send(self.aborting, count)


def value(number: int) -> bytes:
    start = number % RECORD_BYTES
    return TEXT[start:start + RECORD_BYTES]


def number_of(message: Message) -> int:
    """The sequence number of a record, whose value must be intact."""
    number = int(message.key())
    assert message.value() == value(number), f"record {number} at offset {message.offset()} has a wrong value"
    return number
