"""Java and librdkafka read compacted topics, old message formats and a large, uneven backlog to the end, with default limits."""

import random
from zlib import crc32

import pytest
from confluent_kafka import Producer

from harness.admin import create_topic
from harness.clients import clients
from harness.workloads import compacted, old_formats

pytestmark = [pytest.mark.tier("conformance"), pytest.mark.needs("java")]

READERS = ("java", "confluent")
MIB = 1 << 20
FETCH_MAX_BYTES = 50 * MIB
PARTITIONS = 64


@pytest.fixture(scope="module")
def compacted_topics(cluster):
    return compacted.CompactedTopics(cluster)


@pytest.fixture(scope="module")
def backlog(cluster):
    """Returns a topic, and the partition and checksum of each record. Some batches exceed max.partition.fetch.bytes."""
    topic = create_topic(cluster.address, "backlog", PARTITIONS, {"max.message.bytes": str(4 * MIB)})
    producer = Producer({"bootstrap.servers": cluster.address, "message.max.bytes": 4 * MIB, "enable.idempotence": True})
    rng, written, total = random.Random(1), [], 0
    for partition in range(PARTITIONS):
        sizes = [rng.randrange(100_000) for _ in range(rng.randrange(48))] + [2 * MIB] * (partition % 8 == 7)
        for size in rng.sample(sizes, len(sizes)):
            value = rng.randbytes(size)
            producer.produce(topic, value, partition=partition)
            written.append((partition, crc32(value)))
        total += sum(sizes)
    assert producer.flush(120) == 0, "unacknowledged records"
    assert total > 1.5 * FETCH_MAX_BYTES, total
    return topic, written


@pytest.fixture(scope="module")
def cluster(new_target_cluster):
    return new_target_cluster(compacted.BROKER_SETTINGS)


@pytest.mark.parametrize("client", READERS)
def test_compacted_topics_in_every_codec(compacted_topics, client):
    compacted_topics.check(client)


@pytest.mark.parametrize("client", READERS)
def test_backlog_with_oversized_batches(cluster, backlog, client):
    topic, written = backlog
    records = clients.read(client, cluster.address, [topic], 120)
    assert [(record["partition"], crc32(bytes.fromhex(record["value"]))) for record in records] == written


def test_message_formats_0_and_1():
    old_formats.check(READERS)
