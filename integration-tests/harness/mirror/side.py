"""The source or the destination of a mirror, as librdkafka changes and reads it."""

import shutil
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from functools import cached_property
from typing import NamedTuple, TypeVar

from confluent_kafka import OFFSET_BEGINNING, Consumer, IsolationLevel, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic, OffsetSpec

from harness.admin import applied
from harness.cluster import Cluster, random_uuid
from harness.mirror.proxy import SECONDS, Proxy
from harness.waiting import eventually, until
from harness.workloads import groups
from harness.workloads.pipes import retried

SETTINGS = {
    "auto.create.topics.enable": "false",
    "log.cleaner.backoff.ms": 500,
    "log.cleaner.dedupe.buffer.size": 4 << 20,
    "log.initial.task.delay.ms": 0,
    "log.retention.check.interval.ms": 500,
    "transaction.state.log.min.isr": 1,
}
LOG_APPEND_TIME = 2

T = TypeVar("T")
Partition = tuple[str, int]


class Record(NamedTuple):
    topic: str
    partition: int
    offset: int
    timestamp: int
    has_append_time: bool
    key: bytes | None
    value: bytes | None
    headers: object


class Side:
    """A cluster with an id of its own."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.node, self.address = cluster, cluster.brokers[0], cluster.address
        cluster.settings = SETTINGS | cluster.settings
        cluster_id = random_uuid()
        for node in cluster.nodes:
            node.cluster_id = cluster_id
        self.client_config = {"bootstrap.servers": self.address, "log_level": 0, "reconnect.backoff.max.ms": 500,
                              "topic.metadata.refresh.interval.ms": 2000, "metadata.max.age.ms": 900_000}

    def add_listener(self, protocol: str, port: int, advertised_port: int) -> None:
        """Adds the listener MIRROR to a single node, before it starts."""
        added = {"listeners": f"//127.0.0.1:{port}", "advertised.listeners": f"//127.0.0.1:{advertised_port}",
                 "listener.security.protocol.map": protocol}
        self.node.settings |= {key: f"{self.node.properties()[key]},MIRROR:{value}" for key, value in added.items()}

    def add_proxy(self, protocol: str = "PLAINTEXT") -> Proxy:
        """Only clients that bootstrap from the proxy use it."""
        self.proxy = Proxy()
        self.add_listener(protocol, self.proxy.backend_port, self.proxy.port)
        return self.proxy

    def start(self) -> "Side":
        self.cluster.start()
        return self

    def take_snapshot(self) -> None:
        """Restarts a single node, and copies its files in between."""
        self.node.stop()
        shutil.copytree(self.node.data, self.node.directory / "snapshot")
        self.disconnect()
        self.start()

    def return_to_snapshot(self) -> None:
        self.node.kill()
        shutil.rmtree(self.node.data)
        shutil.copytree(self.node.directory / "snapshot", self.node.data)
        self.disconnect()
        self.start()

    def disconnect(self) -> None:
        """Drops the admin client, with its connections and its cached leaders."""
        vars(self).pop("admin", None)

    @cached_property
    def admin(self) -> AdminClient:
        return AdminClient(self.client_config)

    def create(self, topic: str, partitions: int = 1, config: Mapping[str, object] | None = None) -> None:
        new = NewTopic(topic, partitions, len(self.cluster.brokers), config={key: str(value) for key, value in (config or {}).items()})
        applied(self.address, self.admin.create_topics([new]))
        self.wait_for_leaders(topic, partitions)

    def delete(self, topic: str) -> None:
        applied(self.address, self.admin.delete_topics([topic]))
        self.disconnect()  # librdkafka remembers the topic's id and leader epochs.

    def grow(self, topic: str, partitions: int) -> None:
        applied(self.address, self.admin.create_partitions([NewPartitions(topic, partitions)]))
        self.wait_for_leaders(topic, partitions)

    def wait_for_leaders(self, topic: str, partitions: int) -> None:
        eventually(f"the leaders of {topic}", lambda: len(self.ends([topic])), partitions, SECONDS)

    def alter(self, topic: str, config: Mapping[str, object]) -> None:
        """`None` deletes a setting."""
        entries = [ConfigEntry(key, str(value), incremental_operation=AlterConfigOpType["DELETE" if value is None else "SET"])
                   for key, value in config.items()]
        resource = ConfigResource("topic", topic, incremental_configs=entries)
        applied(self.address, self.admin.incremental_alter_configs([resource]))

    def config(self, topic: str) -> dict[str, str]:
        resource = ConfigResource("topic", topic)
        entries = patiently(lambda: self.admin.describe_configs([resource])[resource].result(SECONDS))
        return {key: entry.value for key, entry in entries.items()}

    def delete_records(self, topic: str, offset: int, partition: int = 0) -> None:
        wanted = [TopicPartition(topic, partition, offset)]
        patiently(lambda: [done.result(SECONDS) for done in self.admin.delete_records(wanted).values()], self.disconnect)

    def topics(self) -> dict[str, int]:
        """The partition count of each topic."""
        return {name: len(topic.partitions) for name, topic in patiently(lambda: self.admin.list_topics(timeout=10)).topics.items()}

    def partitions(self, topics: Iterable[str]) -> list[Partition]:
        counts = self.topics()
        return [(topic, number) for topic in topics for number in range(counts.get(topic, 0))]

    def starts(self, topics: Iterable[str]) -> dict[Partition, int]:
        return self._list_offsets(topics, OffsetSpec.earliest())

    def ends(self, topics: Iterable[str]) -> dict[Partition, int]:
        """The last stable offsets of the topics that exist."""
        return self._list_offsets(topics, OffsetSpec.latest())

    def _list_offsets(self, topics: Iterable[str], spec: OffsetSpec) -> dict[Partition, int]:
        def attempt() -> dict[Partition, int]:
            wanted = {TopicPartition(*partition): spec for partition in self.partitions(topics)}
            found = self.admin.list_offsets(wanted, isolation_level=IsolationLevel.READ_COMMITTED, request_timeout=10) if wanted else {}
            return {(part.topic, part.partition): result.result(SECONDS).offset for part, result in found.items()}

        return patiently(attempt, self.disconnect)

    def producer(self, config: Mapping[str, object] | None = None) -> Producer:
        """What a partition gets before a flush forms one batch, up to 4 MB."""
        return Producer({**self.client_config, "linger.ms": 10_000, "batch.size": 4_000_000, "message.max.bytes": 4_000_000,
                         **(config or {})})

    def begin(self, transactional_id: str, config: Mapping[str, object] | None = None) -> Producer:
        """A new producer, in a transaction."""
        producer = self.producer({"transactional.id": transactional_id, "transaction.timeout.ms": 900_000, **(config or {})})
        patiently(lambda: producer.list_topics(timeout=10))
        retried(lambda: producer.init_transactions(SECONDS))
        producer.begin_transaction()
        return producer

    def write(self, topic: str, count: int = 10, value: bytes | None = b"value", producer: Producer | None = None,
              partition: int | None = None, timestamp: int = 0) -> None:
        """Writes one batch with the keys 0, 1, ... to the partition, or to each."""
        producer = self.producer() if producer is None else producer
        errors: list[KafkaError | None] = []
        partitions = until(f"metadata of {topic}", lambda: producer.list_topics(topic, SECONDS).topics[topic].partitions, SECONDS)
        for number in partitions if partition is None else [partition]:
            for key in range(count):
                producer.produce(topic, value, str(key), number, timestamp=timestamp, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(SECONDS) == 0, "unacknowledged records"
        for error in filter(None, errors):
            raise KafkaException(error)

    def consumer(self, group: str, config: Mapping[str, object] | None = None) -> Consumer:
        return Consumer({**self.client_config, "group.id": group, "enable.auto.commit": False, **(config or {})})

    def read(self, topics: Iterable[str], isolation: str = "read_committed") -> list[Record]:
        """All records, by partition and in the order of their delivery."""
        config = {"isolation.level": isolation, "enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": 20,
                  "auto.offset.reset": "error"}
        found, left, deadline = [], set(self.partitions(topics)), time.monotonic() + SECONDS
        with closing(self.consumer("reader", config)) as consumer:
            consumer.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in left])
            while left:
                assert time.monotonic() < deadline, f"librdkafka does not reach the end of {sorted(left)}"
                for one in consumer.consume(1000, 0.05):
                    if error := one.error():
                        assert error.code() == KafkaError._PARTITION_EOF, f"{one.topic()}-{one.partition()}: {error}"
                        left.discard((one.topic(), one.partition()))
                        continue
                    kind, timestamp = one.timestamp()
                    timestamp = timestamp or -1  # Message format 0 has no timestamp, for which librdkafka reports 0.
                    found.append(Record(one.topic(), one.partition(), one.offset(), timestamp, kind == LOG_APPEND_TIME,
                                        one.key(), one.value(), one.headers()))
        return sorted(found, key=lambda record: (record.topic, record.partition))

    def commit(self, group: str, topic: str, offset: int, partition: int = 0, metadata: str = "") -> None:
        offsets = [TopicPartition(topic, partition, offset, metadata, leader_epoch=0)]
        with closing(self.consumer(group)) as consumer:
            patiently(lambda: consumer.commit(offsets=offsets, asynchronous=False))

    def committed(self, group: str, topic: str) -> list[TopicPartition]:
        partitions = [TopicPartition(*partition) for partition in self.partitions([topic])]
        return [one for one in groups.committed(self.address, group, partitions) if one.offset >= 0] if partitions else []

    def offsets(self, group: str, topic: str) -> dict[int, int]:
        return {one.partition: one.offset for one in self.committed(group, topic)}


def patiently(call: Callable[[], T], on_error: Callable[[], None] = lambda: None) -> T:
    """Repeats an idempotent call, because librdkafka's admin client does not wait for leaders."""
    deadline = time.monotonic() + SECONDS
    while True:
        try:
            return call()
        except KafkaException:
            if time.monotonic() > deadline:
                raise
            on_error()
            time.sleep(0.2)
