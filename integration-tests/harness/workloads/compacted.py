"""Compacted topics in every codec, with and without transactions, and the check that clients read them to the end."""

import os
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import patch

from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic

from harness.admin import create_topics
from harness.clients import clients
from harness.waiting import until

BROKER_SETTINGS = {"log.cleaner.backoff.ms": "200"}
CONFIG = {"cleanup.policy": "compact", "segment.ms": "200", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0"}
ROUNDS = 6
SECONDS = 120
CODEC_BITS, CONTROL_BIT = 0x07, 0x20


class CompactedTopics:
    """Each round has its own producers, whose last batches the next round empties."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.latest = {f"compacted-{codec}-{mode}": {} for codec in clients.CODECS for mode in ("idempotent", "transactional")}
        create_topics(cluster.address, [NewTopic(topic, 1, len(cluster.brokers), config=CONFIG) for topic in self.latest])
        with ThreadPoolExecutor(len(self.latest)) as pool:
            list(pool.map(self.write, self.latest))
        until("every replica has an emptied batch",
              lambda: all(empty_batches(node, topic) for node in cluster.brokers for topic in self.latest), SECONDS)

    def write(self, topic):
        _, codec, mode = topic.split("-")
        for number in range(ROUNDS):
            transactions = {"transactional.id": f"{topic}-{number}"} if mode == "transactional" else {}
            producer = Producer({"bootstrap.servers": self.cluster.address, "compression.type": codec, "enable.idempotence": True,
                                 "log_level": 0, **transactions})
            producer.list_topics(topic, SECONDS)
            if transactions:
                producer.init_transactions(SECONDS)
                producer.begin_transaction()
            written = {}
            for keys in ([f"kept-{number}", "shared", f"deleted-{number}"], [f"deleted-{number}"], ["last-a", "last-b"]):
                for key in keys:
                    written[key] = None if key in written else f"{key} of round {number} " * 40
                    producer.produce(topic, written[key], key)
                assert producer.flush(SECONDS) == 0, "unacknowledged records"
            is_aborted = transactions and number % 3 == 1
            if transactions:
                (producer.abort_transaction if is_aborted else producer.commit_transaction)(SECONDS)
            if not is_aborted:
                self.latest[topic] |= written
            time.sleep(0.3)  # Outlasts segment.ms.

    def unreadable(self, node):
        """The topics whose replica on the node has an empty batch with a codec or without its marker."""
        return [topic for topic in self.latest if any(bits & (CODEC_BITS | CONTROL_BIT) for bits in empty_batches(node, topic))]

    def check(self, client):
        """The client reads the latest committed value of every key, and no deleted or aborted key."""
        found = {topic: {} for topic in self.latest}
        with patch.dict(os.environ, CLIENT_ISOLATION="read_committed"):
            for record in clients.read(client, self.cluster.address, self.latest, SECONDS):
                found[record["topic"]][text(record["key"])] = text(record["value"])
        for topic, latest in self.latest.items():
            assert live(found[topic]) == live(latest), f"{topic} as read by {client}"


def text(digits):
    return digits and bytes.fromhex(digits).decode()


def live(values):
    return {key: value for key, value in values.items() if value is not None}


def empty_batches(node, topic):
    """The attributes of a replica's batches that have no records."""
    return [attributes for attributes, count in batch_headers(node, topic) if count == 0]


def batch_headers(node, topic):
    """The attributes and the record count of each batch of a replica."""
    found = []
    for segment in (node.data / f"{topic}-0").glob("*.log"):
        try:
            data = segment.read_bytes()
        except FileNotFoundError:  # A compaction has replaced it.
            return batch_headers(node, topic)
        while len(data) >= 61:
            length, attributes, count = struct.unpack_from(">8xi9xh34xi", data)
            found.append((attributes, count))
            data = data[12 + length:]
    return found
