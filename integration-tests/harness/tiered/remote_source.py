"""A node with a small tiered topic, for the tests of `ottla remote`."""

import json
import os
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from confluent_kafka import Consumer, TopicPartition

from harness.broker import Broker
from harness.nodes.barrier import settle
from harness.stores.object_store import Directory, Minio
from harness.tiered import remote, tiering
from harness.tiered.tiered_topic import EARLIEST, EARLIEST_LOCAL, LATEST, SECONDS, Topic
from harness.waiting import until

OWN = "--take-ownership"


@contextmanager
def single(name: str, settings: Mapping[str, object]) -> Iterator[Broker]:
    alone = {"min.insync.replicas": 1, "transaction.state.log.min.isr": 1}
    with tiering.running(f"remote-restore-{name}", {**settings, **alone}, ["ottla"]) as cluster:
        yield cluster.brokers[0]


def located(store: Directory) -> dict[str, object]:
    return {"ottla.remote.storage.url": store.root}


@contextmanager
def source(name: str, settings: Mapping[str, object] | None = None) -> Iterator[tuple[Broker, Directory, Topic]]:
    """A node whose topic has the remote segments 0, 10, 20 and 30, five local records, and a group at offset 7."""
    with TemporaryDirectory() as root, single(name, {**located(store := Directory(Path(root))), **(settings or {})}) as node:
        topic = Topic([node], "ledger")
        producer = topic.producer()
        for _ in range(45):
            topic.expect_records(topic.send(producer, 1))
        topic.wait_until_tiered()
        assert topic.offset(EARLIEST_LOCAL) == 40, "the local start"
        commit(topic, "billing", [7])
        await_catalog(store, topic, billing=[7])
        yield node, store, topic


def write_singly(topic: Topic, count: int) -> None:
    """Fills segments with ten records each, and waits until they are only remote."""
    producer = topic.producer()
    for _ in range(count):
        topic.expect_records(topic.send(producer, 1))
    topic.wait_until_tiered()


def plain(start: int, end: int) -> remote.Records:
    return [(0, offset, offset) for offset in range(start, end)]


def member(topic: Topic, group: str) -> closing[Consumer]:
    return closing(Consumer({**topic.client_config(), "group.id": group, "enable.auto.commit": False, "auto.offset.reset": "error"}))


def commit(topic: Topic, group: str, offsets: list[int]) -> None:
    with member(topic, group) as consumer:
        consumer.committed([TopicPartition(topic.name, 0)], SECONDS)
        consumer.commit(offsets=[TopicPartition(topic.name, *pair) for pair in enumerate(offsets)], asynchronous=False)


def committed(topic: Topic, group: str) -> list[int]:
    with member(topic, group) as consumer:
        return [one.offset for one in consumer.committed([TopicPartition(topic.name, index) for index in topic.partitions], SECONDS)]


def catalogs(store: Minio | Directory, kind: str) -> list[Any]:
    """The "topics" or "offsets" objects of all brokers."""
    keys = [key for key in store.all_objects() if f"/{kind}-" in key and key.endswith(".json")]
    return [json.loads(store.call("GET", key) if isinstance(store, Minio) else (store.root / key).read_bytes()) for key in keys]


def await_catalog(store: Minio | Directory, topic: Topic, **groups: list[int]) -> None:
    """Waits until the catalog has the topic's current offsets, and these committed offsets."""
    want = {(str(index), *(topic.offset(at, index) for at in (EARLIEST, EARLIEST_LOCAL, LATEST))) for index in topic.partitions}
    want_commits = {(group, str(index), offset) for group, offsets in groups.items() for index, offset in enumerate(offsets)}

    def is_current() -> bool:
        ids = {key for catalog in catalogs(store, "topics") for key, one in catalog["topics"].items() if one["name"] == topic.name}
        found = catalogs(store, "offsets")
        offsets = {(index, one["log_start"], one["copied_end"], one["high_watermark"])
                   for catalog in found for key in ids for index, one in catalog["partitions"].get(key, {}).items()}
        commits = {(group, *pair) for catalog in found for shard in catalog["coordinators"].values()
                   for group, topics in shard["groups"].items() for key in ids for pair in topics.get(key, {}).items()}
        return want <= offsets and want_commits <= commits

    until("the catalog is current", is_current, SECONDS)


def run_printed(node: Broker, command: str) -> None:
    """Runs a command that Ottla has printed, which must select the node by itself."""
    subprocess.run([os.environ["OTTLA_BIN"], *command.split()[1:]], stdout=subprocess.DEVNULL, check=True, timeout=SECONDS)
    settle(node.address)


def ottla(node: Broker, *words: object) -> None:
    subprocess.run([os.environ["OTTLA_BIN"], *map(str, words), "-b", node.address], stdout=subprocess.DEVNULL, check=True, timeout=SECONDS)
    settle(node.address)
