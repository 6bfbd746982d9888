"""Records that one client produced, read by every other, compared byte for byte."""

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache

import pytest

from harness.admin import create_topic
from harness.clients import clients

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.suite("client-interop", "cross"),
    pytest.mark.needs("kcat", "java", "go", "node"),
]

NAMES = list(clients.COMMANDS)
PARTITIONS = 3
PAST = 1_000_000_000_000  # 2001-09-09; the topics keep records for ever
# What a client's own API cannot express or does not show; everything else must be equal.
NO_TIMESTAMP = {"kcat"}


def records_for(client, topic, codec):
    """Every shape of record that all clients can write, and a large one."""
    rng = random.Random(f"{client} {codec}")
    blob = rng.randbytes(40).hex() * 50 + rng.randbytes(450_000).hex()[:896_000]
    shapes = [
        {"key": b"k", "value": b"v"},
        {"key": None, "value": b"no key"},
        {"key": b"no value", "value": None},
        {"key": b"", "value": b""},
        {"key": "ключ".encode(), "value": "значение ✓".encode()},
        {"key": bytes(range(256)), "value": bytes(range(255, -1, -1))},
        {"key": b"h", "value": b"h", "headers": [("one", b"1")]},
        {"key": b"hh", "value": b"hh", "headers": [("a", b"1"), ("a", b"2"), ("b", b"3")]},
        {"key": b"hhh", "value": b"hhh", "headers": [("empty", b"")]},
        {"key": b"last", "value": blob.encode()},
    ] + [{"key": b"%d" % n, "value": rng.randbytes(n)} for n in range(1, 20)]
    for n, shape in enumerate(shapes):
        record = {
            "topic": topic, "codec": codec, "acks": "all", "partition": n % PARTITIONS,
            "key": tohex(shape["key"]), "value": tohex(shape["value"]),
            "headers": [[name, tohex(value)] for name, value in shape.get("headers", [])],
        }
        if client not in NO_TIMESTAMP:
            record["timestamp"] = PAST + n * 1000
        yield record


def tohex(data):
    return None if data is None else data.hex()


def as_read(record):
    """The fields to compare of a record that was produced or consumed."""
    return {name: record.get(name) for name in ("key", "value", "headers", "partition", "timestamp")}


def once_per_client(function):
    """Caches the result, or the error, so that a broken client fails only its own tests and waits only once."""
    @cache
    def outcome(client):
        with ThreadPoolExecutor(1) as pool:
            return pool.submit(function, client)
    return lambda client: outcome(client).result()


@pytest.fixture(scope="module")
def produced(bootstrap):
    """Gives the records that a client has produced, by topic."""
    @once_per_client
    def produce(client):
        topics = {}
        for codec in clients.CODECS:
            topic = create_topic(bootstrap, f"cross-{client}-{codec}", PARTITIONS, {"retention.ms": "-1"})
            topics[topic] = list(records_for(client, topic, codec))
        acks = clients.produce(client, bootstrap, [record for records in topics.values() for record in records], 90)
        assert len(acks) == sum(map(len, topics.values()))
        return topics
    return produce


@pytest.fixture(scope="module")
def consumed(bootstrap, produced):
    """Gives the records that a client has read from all topics."""
    topics = []
    for client in NAMES:
        with suppress(clients.ClientError):
            topics += produced(client)
    return once_per_client(lambda client: clients.read(client, bootstrap, topics, 120))


@pytest.mark.parametrize("client", NAMES)
def test_every_codec_is_acknowledged(produced, client):
    assert produced(client)


@pytest.mark.parametrize("producer", NAMES, ids="from-{}".format)
@pytest.mark.parametrize("consumer", NAMES)
def test_read(produced, consumed, consumer, producer):
    topics, everything = produced(producer), consumed(consumer)
    for topic, sent in topics.items():
        got = [as_read(record) for record in everything if record["topic"] == topic]
        want = [as_read(record) for part in range(PARTITIONS) for record in sent if record["partition"] == part]
        assert len(got) == len(want), f"{topic}: records"
        for mine, theirs in zip(got, want):
            if theirs["timestamp"] is None:
                mine["timestamp"] = None
            assert mine == theirs, f"{topic}"


@pytest.mark.parametrize(("acks", "client"), [(acks, client) for acks in ("0", "1") for client in NAMES])
def test_acks(bootstrap, acks, client):
    topic = create_topic(bootstrap, f"acks-{acks}-{client}")
    # A producer's end sends what it holds; with acks=0 the broker still has to store it.
    sent = [{"topic": topic, "acks": acks, "key": None, "value": (b"%d" % n).hex(),
             "headers": []} for n in range(5)]
    clients.produce(client, bootstrap, sent)
    got = []
    for _ in range(50):
        got = clients.read("confluent", bootstrap, [topic])
        if len(got) >= len(sent):
            break
    assert [record["value"] for record in got] == [record["value"] for record in sent]
