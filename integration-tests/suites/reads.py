"""Java and librdkafka read compacted topics, old message formats and a large, uneven backlog to the end, with default limits."""

import os
import random
from functools import cache
from zlib import crc32

from confluent_kafka import Producer

from harness import clients, compacted, old_formats
from harness.admin import create_topic
from harness.cluster import Cluster
from harness.report import expect, run_scenarios, scenario, scenarios

READERS = ("java", "confluent")
MIB = 1 << 20
FETCH_MAX_BYTES = 50 * MIB
PARTITIONS = 64
KINDS = [os.environ.get("INTEGRATION_KIND", "ottla")] * int(os.environ.get("INTEGRATION_NODES", 1))
CLUSTER = Cluster(KINDS, (), compacted.BROKER_SETTINGS)


@cache
def compacted_topics():
    return compacted.CompactedTopics(CLUSTER)


@cache
def backlog():
    """Returns a topic, and the partition and checksum of each record. Some batches exceed max.partition.fetch.bytes."""
    topic = create_topic(CLUSTER.address, "backlog", PARTITIONS, {"max.message.bytes": str(4 * MIB)})
    producer = Producer({"bootstrap.servers": CLUSTER.address, "message.max.bytes": 4 * MIB, "enable.idempotence": True})
    rng, written, total = random.Random(1), [], 0
    for partition in range(PARTITIONS):
        sizes = [rng.randrange(100_000) for _ in range(rng.randrange(48))] + [2 * MIB] * (partition % 8 == 7)
        for size in rng.sample(sizes, len(sizes)):
            value = rng.randbytes(size)
            producer.produce(topic, value, partition=partition)
            written.append((partition, crc32(value)))
        total += sum(sizes)
    expect(producer.flush(120), 0, "unacknowledged records")
    assert total > 1.5 * FETCH_MAX_BYTES, total
    return topic, written


@scenarios("compacted-topics-in-every-codec", READERS)
def reads_compacted_topics(client):
    compacted_topics().check(client)


@scenarios("backlog-with-oversized-batches", READERS)
def reads_a_backlog(client):
    topic, written = backlog()
    records = clients.read(client, CLUSTER.address, [topic], 120)
    expect([(record["partition"], crc32(bytes.fromhex(record["value"]))) for record in records], written)


@scenario
def message_formats_0_and_1():
    old_formats.check(READERS)


if __name__ == "__main__":
    try:
        CLUSTER.start()
        run_scenarios()
    finally:
        CLUSTER.remove()
