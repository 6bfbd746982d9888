"""Runs `ottla remote`, and knows what a restored topic must hold."""

import copy
import json
import os
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from typing import Any
from unittest.mock import patch

from confluent_kafka import KafkaError

from harness.broker import Broker
from harness.clients import clients
from harness.tiered.tiered_topic import EARLIEST_LOCAL, SECONDS, Topic, number_of

# The numbers of records, by partition and offset.
Records = list[tuple[int, int, int]]


def command(node: Broker, *words: object) -> list[str]:
    config = node.directory / f"{node.kind}.properties"
    return [os.environ["OTTLA_BIN"], "remote", *map(str, words), "-b", node.address, "--config", str(config), "-o", "json"]


def run(node: Broker, *words: object, code: int = 0, error: str = "") -> Any:
    """Returns the JSON output. `error` must be on standard error."""
    done = subprocess.run(command(node, *words), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=2 * SECONDS)
    assert done.returncode == code and error in done.stderr, f"{words}: exit {done.returncode}: {done.stderr}; expected {code}: {error}"
    return json.loads(done.stdout or "null")


def restore(node: Broker, *words: object, state: str, code: int = 0, error: str = "") -> Any:
    """Returns the report of the only topic."""
    [report] = run(node, "restore", *words, code=code, error=error)["topics"]
    assert report["state"] == state, f"the state after {words}"
    return report


def moved(topic: Topic, nodes: Sequence[Broker], name: str = "") -> Topic:
    """The same topic on other nodes."""
    other = copy.copy(topic)
    other.nodes, other.address, other.name = nodes, ",".join(node.address for node in nodes), name or topic.name
    return other


def owners(topic: Topic, nodes: Sequence[Broker], read_object: Callable[[str], bytes]) -> list[Broker]:
    """The nodes that have the topic, and no fence for it in their identity."""
    [topic_id] = [row["id"] for row in run(nodes[0], "list") if row["topic"] == topic.name]

    def is_owner(node: Broker) -> bool:
        tool = moved(topic, [node]).tool
        if topic_id not in tool("kafka-topics", "--describe"):
            return False
        store_id = tool("kafka-configs", "--describe", "--broker-defaults").split("ottla.remote.storage.id=")[1].split()[0]
        return topic_id not in json.loads(read_object(f"ottla-clusters/{store_id}/identity.json"))["transferred_topics"]

    return list(filter(is_owner, nodes))


def read(topic: Topic, start: int = 0) -> Records:
    """Reads the committed records with librdkafka."""
    found, left, deadline = [], set(topic.partitions), time.monotonic() + SECONDS
    with closing(topic.consumer(start)) as consumer:
        while left:
            assert time.monotonic() < deadline, f"{topic.name}: only {len(found)} records within {SECONDS} s"
            if (message := consumer.poll(0.5)) is None:
                continue
            if message.error() is None:
                found.append((message.partition(), message.offset(), number_of(message)))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                left.discard(message.partition())
            else:  # Apache Kafka fails while it loads the remote log metadata.
                assert topic.nodes[0].kind == "kafka", f"{topic.name}: {message.error()}"
    return sorted(found)


def verify(topic: Topic, want: Records) -> None:
    """Both clients read exactly these records, at these offsets."""
    assert read(topic) == want, "librdkafka's records"
    with patch.dict(os.environ, CLIENT_ISOLATION="read_committed"):
        lines = clients.read("java", topic.address, [topic.name])
    assert [(line["partition"], line["offset"], int(bytes.fromhex(line["key"]))) for line in lines] == want, "Java's records"


def tear_a_transaction(topic: Topic) -> tuple[Records, list[int]]:
    """Writes a transaction whose first records are copied but whose commit is not, and leaves another one open.

    Returns the records that a restore must serve, and the end offsets of the copies.
    """
    producer = topic.producer("torn")
    producer.begin_transaction()
    torn = topic.send(producer, 2 * len(topic.partitions))
    topic.write(22 * len(topic.partitions))
    producer.commit_transaction(SECONDS)
    topic.wait_until_tiered()
    ends = [topic.offset(EARLIEST_LOCAL, partition) for partition in topic.partitions]
    copied = [(partition, offset, number) for partition, offset, number in read(topic) if offset < ends[partition]]
    assert set(torn) < {number for _, _, number in copied}, "the transaction was not copied"
    producer.begin_transaction()
    producer.produce(topic.name, b"open", partition=0)
    producer.flush(SECONDS)
    return [record for record in copied if record[2] not in torn], ends
