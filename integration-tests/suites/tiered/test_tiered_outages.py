"""Tiered storage while a broker stalls, the store is unmounted or the disk fills."""

import json
import os
import socket
import struct
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from harness.broker import Broker, request
from harness.nodes import node_health
from harness.stores.object_store import Directory
from harness.tiered import remote, tiering
from harness.tiered.tiered_topic import EARLIEST_LOCAL, LATEST, SECONDS, SEGMENT_BYTES, Topic
from harness.waiting import until

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.suite("tiered-outages", "tiered"),
    pytest.mark.needs("java", "minio"),
    pytest.mark.timeout(600),
    pytest.mark.ottla_only("not for Apache Kafka"),
]

SETTINGS = {
    **tiering.PROMPT,
    **tiering.FAILOVER,
    "min.insync.replicas": 1,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "rlmm.config.remote.log.metadata.topic.num.partitions": 1,
}


class OnSmallDisk(Broker):
    """A node whose data is on a disk of 16 MiB. Another process holds the mount, so that it outlives a restart."""

    def __init__(self) -> None:
        super().__init__()
        self.data.mkdir()
        hold = ["unshare", "-rm", "sh", "-c", 'mount -t tmpfs -o size=16m tmpfs "$0" && echo && exec cat', self.data]
        self.holder = subprocess.Popen(hold, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        if not self.holder.stdout.readline():
            self.remove()
            pytest.skip("the small disk needs a mount namespace")

    def command(self, config: Path) -> list[str]:
        enter = ["nsenter", f"--target={self.holder.pid}", "--user", "--mount", "--preserve-credentials", f"--wd={os.getcwd()}"]
        return [*enter, *super().command(config), "--format"]

    def remove(self) -> None:
        self.holder.communicate()
        super().remove()


@contextmanager
def with_store(node: Broker) -> Iterator[Directory]:
    store = Directory(node.directory / "store")
    store.root.mkdir()
    node.settings = {**SETTINGS, "ottla.remote.storage.url": store.root}
    try:
        node.start()
        yield store
    finally:
        node.remove()


def fetch_error(node: Broker, topic: Topic) -> int:
    """The error code of a Fetch request (version 4) for offset 0."""
    name = topic.name.encode()
    body = struct.pack(f">iiiibih{len(name)}siiqi", -1, 100, 1, SEGMENT_BYTES, 0, 1, len(name), name, 1, 0, 0, SEGMENT_BYTES)
    with socket.create_connection((node.host, node.port), 10) as connection:
        return struct.unpack_from(">h", request(connection, 1, 4, body), 18 + len(name))[0]


def kafka_go_error(node: Broker, topic: Topic) -> int:
    """The same for version 10, which kafka-go's Reader sends."""
    name = topic.name.encode()
    body = struct.pack(f">iiiibiiih{len(name)}si", -1, 100, 1, SEGMENT_BYTES, 0, 0, -1, 1, len(name), name, 1)
    body += struct.pack(">iiqqii", 0, -1, 0, -1, SEGMENT_BYTES, 0)
    with socket.create_connection((node.host, node.port), 10) as connection:
        return struct.unpack_from(">h", request(connection, 1, 10, body), 24 + len(name))[0]


def delete_records(topic: Topic, below: int, node: Broker) -> None:
    admin = AdminClient({**topic.client_config(), "bootstrap.servers": node.address})
    for deleted in admin.delete_records([TopicPartition(topic.name, 0, below)]).values():
        deleted.result(SECONDS)


def commit_until_rejected(node: Broker, limit: int) -> int:
    """Sends large OffsetCommit requests (version 2) for the topic `full`, and returns how many were accepted."""
    commit = struct.pack(">h4sihqih4siiqh2000s", 4, b"busy", -1, 0, -1, 1, 4, b"full", 1, 0, 0, 2000, b"x" * 2000)
    with socket.create_connection((node.host, node.port), 10) as connection:
        return next((count for count in range(limit) if request(connection, 8, 2, commit)[-2:] != bytes(2)), limit)


def group(topic: Topic, name: str) -> closing[Consumer]:
    return closing(Consumer({**topic.client_config(), "group.id": name, "enable.auto.commit": False}))


def test_outage_a_stalled_leader_does_not_report_a_deleted_object() -> None:
    with TemporaryDirectory() as root, tiering.running("tiered-stalled", {**SETTINGS, "ottla.remote.storage.url": root}) as cluster:
        topic = Topic(cluster.brokers, "stalled", replicas=[(1, 2, 3)])
        topic.write(30)
        topic.wait_until_tiered()
        # The worst case: the broker also takes itself for the leader of the metadata partition.
        admin = AdminClient(topic.client_config())
        leader = admin.list_topics(timeout=SECONDS).topics["__remote_log_metadata"].partitions[0].leader
        stalled, *others = sorted(cluster.brokers, key=lambda node: node.id != leader)
        topic.move_to(leader, *(node.id for node in others))
        # Only one broker is known to have applied the election. A Fetch from the new leader would cache the object.
        remote.moved(topic, [stalled]).offset(LATEST)
        until("the others follow", lambda: all(fetch_error(node, topic) == KafkaError.NOT_LEADER_FOR_PARTITION for node in others))
        stalled.pause()
        until("a new leader", lambda: any(fetch_error(node, topic) == 0 for node in others))
        delete_records(topic, 30, others[0])
        until("the objects are deleted", lambda: not topic.objects(Directory(Path(root))))
        for node in others:
            node.pause()
        stalled.resume()
        assert until("an error", lambda: fetch_error(stalled, topic)) == KafkaError.REPLICA_NOT_AVAILABLE, "the error code"
        for node in others:
            node.resume()
        retriable = (0, KafkaError.REPLICA_NOT_AVAILABLE)
        error = until("the broker catches up", lambda: (code := fetch_error(stalled, topic)) not in retriable and code)
        assert error == KafkaError.NOT_LEADER_FOR_PARTITION, "the error code"
        assert node_health.issues(stalled, "remote-object") == [], "issues"


def test_outage_an_object_is_lost_only_if_the_store_is_mounted() -> None:
    with with_store(node := Broker()) as store:
        topic = Topic([node], "unmounted")
        topic.write(30)
        topic.wait_until_tiered()
        away = store.root.rename(node.directory / "away")
        store.root.mkdir()
        assert until("an error", lambda: fetch_error(node, topic)) == KafkaError.REPLICA_NOT_AVAILABLE, "the error code"
        assert kafka_go_error(node, topic) == KafkaError.NOT_LEADER_FOR_PARTITION
        assert node_health.issues(node, "remote-object") == [], "issues"
        (away / "ottla-clusters").rename(store.root / "ottla-clusters")
        until("the object counts as lost", lambda: fetch_error(node, topic) == KafkaError.UNKNOWN)


def test_outage_a_disk_full_of_records_and_offsets_is_freed_after_a_restart() -> None:
    with with_store(node := OnSmallDisk()) as store, ExitStack() as clients:
        # Without an earlier attempt to copy, the next record of __remote_log_metadata needs a new block.
        topic = Topic([node], "full", {"remote.log.copy.disable": "true", "local.retention.bytes": -2})
        until("the store is in use", lambda: any(store.root.glob("ottla-clusters/*/offsets-1.json")))
        away = store.root.rename(node.directory / "away")
        consumer = clients.enter_context(group(topic, "busy"))
        consumer.commit(offsets=[TopicPartition(topic.name, 0, 0)], asynchronous=False)
        producer = Producer({**topic.client_config(), "retries": 0, "linger.ms": 0})
        with suppress(KafkaException):
            while True:
                topic.expect_records(topic.send(producer, 1))
        assert topic.sent > 100, f"only {topic.sent} records fit"
        node.stop()
        node.start()
        consumer.committed([TopicPartition(topic.name, 0)], SECONDS)  # Unlike a commit, this waits while the coordinator loads.
        consumer.commit(offsets=[TopicPartition(topic.name, 0, 0)], asynchronous=False)
        assert 50 < commit_until_rejected(node, 2000) < 2000, "commits use the reserved space"
        away.rename(store.root)
        topic.alter("remote.log.copy.disable=false,local.retention.bytes=1")

        def is_freed() -> bool:
            commit_until_rejected(node, 40)
            return topic.offset(EARLIEST_LOCAL) > 0

        until("local retention deletes a segment", is_freed)
        until("local retention frees the disk", lambda: topic.offset(EARLIEST_LOCAL) > topic.offset(LATEST) - 20)
        topic.write(20)
        topic.verify()


def test_outage_the_catalog_has_committed_offsets_and_survives_a_restart() -> None:
    with with_store(node := Broker()) as store:
        def read(name: str) -> dict:
            return json.loads(until(name, lambda: next(store.root.glob(f"ottla-clusters/*/{name}-1.json"), None)).read_text())

        def offsets() -> tuple[list, list]:
            found = read("offsets")
            return ([(it["0"]["log_start"], it["0"]["copied_end"], it["0"]["high_watermark"]) for it in found["partitions"].values()],
                    [shard["groups"] for shard in found["coordinators"].values() if shard["groups"]])

        plain, topic = Topic([node], "plain", {"remote.storage.enable": "false"}), Topic([node], "described")
        topic.write(25)
        topic.wait_until_tiered()
        for name in "ab":
            with group(topic, name) as consumer:
                consumer.commit(offsets=[TopicPartition(it.name, 0, 7, "private") for it in (topic, plain)], asynchronous=False)
        with group(topic, "a") as consumer:
            producer = topic.producer("open")
            producer.begin_transaction()
            producer.send_offsets_to_transaction([TopicPartition(topic.name, 0, 9)], consumer.consumer_group_metadata(), SECONDS)
        ids = {it["name"]: key for key, it in read("topics")["topics"].items()}
        assert sorted(ids) == [topic.name, plain.name], "topics"
        groups = [{name: {ids[topic.name]: {"0": 7}} for name in "ab"}]
        delete_records(topic, 3, node)
        until("the offsets", lambda: offsets() == ([(3, topic.offset(EARLIEST_LOCAL), 25)], groups))
        node.kill()
        node.start()
        delete_records(topic, 4, node)

        def has_new_log_start() -> bool:
            assert offsets()[1] == groups
            return offsets()[0][0][0] == 4

        until("the new log start", has_new_log_start)
        topic.delete()
        until("the deletion", lambda: read("topics")["deleted_topics"] == [ids[topic.name]] and offsets() == ([], []))
