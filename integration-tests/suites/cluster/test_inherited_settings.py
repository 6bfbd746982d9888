"""Unusual settings that Apache Kafka took, in a data directory that the broker under test opens.

Kafka makes the topics, with records of 2001, and runs retention and compaction every moment; then the broker
under test does so in the same directory. What Kafka kept must be kept, other topics lose their records, which
shows that retention ran, and both describe each topic alike.
"""

import shutil
import tempfile
import time
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

from harness.broker import Broker, free_ports
from harness.cli.tools import run_tool
from harness.clients import clients
from harness.waiting import until

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.suite("inherited-settings", "settings"),
    pytest.mark.needs("kafka", "tools"),
]

FOREVER = 2**63 - 1
OLD = 1_000_000_000_000  # September 2001.
RECORDS = 4

# Without cleanup.policy a topic has that of all brokers, which is compact.
DELETE = {"cleanup.policy": "delete"}
TOPICS = {
    "inherits": {},
    "compact-twice": {"cleanup.policy": "compact,compact", "retention.ms": "1"},
    "compact-in-blanks": {"cleanup.policy": " compact , compact\t", "retention.ms": "1"},
    "both-of-three": {"cleanup.policy": "delete,compact,delete", "retention.ms": "-1"},
    "no-policy": {"cleanup.policy": "", "retention.ms": "1", "retention.bytes": "1"},
    "blank-policy": {"cleanup.policy": "  ", "retention.ms": "0"},
    "for-ever": {**DELETE, "retention.ms": " -1 "},
    "of-all-brokers": {**DELETE},
    "with-a-sign": {**DELETE, "retention.ms": "+9000000000000"},
    "with-zeros": {**DELETE, "retention.ms": "0009000000000000"},
    "longest": {**DELETE, "retention.ms": str(FOREVER)},
    "other-digits": {**DELETE, "retention.ms": "-\u0661"},
    "no-bytes": {**DELETE, "retention.ms": "-1", "retention.bytes": "-2"},
    "lowest-bytes": {**DELETE, "retention.ms": "-1", "retention.bytes": str(-FOREVER)},
    "largest-bytes": {**DELETE, "retention.ms": "-1", "retention.bytes": str(FOREVER)},
    "exact-bytes": {**DELETE, "retention.ms": "-1", "retention.bytes": "\t1048576\n"},
    "appended": {**DELETE, "retention.ms": "86400000", "message.timestamp.type": " LogAppendTime"},
    "young": {"min.compaction.lag.ms": str(FOREVER), "max.compaction.lag.ms": str(FOREVER)},
    "lagging": {"min.compaction.lag.ms": "9000000000000", "min.cleanable.dirty.ratio": "-0"},
    "ratio-of-java": {"min.cleanable.dirty.ratio": "1f"},
    "ratio-with-exponent": {"min.cleanable.dirty.ratio": "100e-2D"},
    "tombstones": {"delete.retention.ms": str(FOREVER)},
    "segments": {"segment.ms": str(FOREVER), "segment.jitter.ms": str(FOREVER), "segment.bytes": "2147483647"},
    "indexes": {"segment.index.bytes": "2147483647", "index.interval.bytes": "0"},
    "files": {"file.delete.delay.ms": str(FOREVER), "preallocate": " TRUE "},
    "flushed": {"flush.messages": "1", "flush.ms": "0"},
    "messages": {"max.message.bytes": "2147483647", "max.decompressed.message.bytes": "1048576"},
    "clocks": {"message.timestamp.before.max.ms": str(FOREVER), "message.timestamp.after.max.ms": "0"},
    "gzip": {"compression.type": " gzip ", "compression.gzip.level": "-1"},
    "zstd": {"compression.type": "zstd", "compression.zstd.level": "-131072"},
    "lz4": {"compression.type": "lz4", "compression.lz4.level": "17"},
    "throttled": {"leader.replication.throttled.replicas": "0:1, 0:1,", "follower.replication.throttled.replicas": "*"},
    "in-sync": {"min.insync.replicas": "2147483647", "unclean.leader.election.enable": "False"},
    "local": {"local.retention.ms": "-2", "local.retention.bytes": "-2", "remote.storage.enable": "false"},
}
# These go, which shows that retention and compaction ran.
GOING = {
    "old": {**DELETE, "retention.ms": "+1"},
    "old-and-compact": {"cleanup.policy": "compact,delete,compact", "retention.ms": "\t1 "},
    "large": {**DELETE, "retention.ms": "-1", "retention.bytes": "0", "internal.segment.bytes": "100"},
}
OF_ALL_BROKERS = "log.cleanup.policy=compact,log.retention.ms=1,log.cleaner.min.compaction.lag.ms=5"
OF_THE_BROKER = "log.retention.ms=-1,log.roll.ms=9223372036854775807"

AT_ONCE = {"log.retention.check.interval.ms": "300", "log.cleaner.backoff.ms": "100", "log.initial.task.delay.ms": "100"}


def create(broker):
    """Sets the settings of all brokers and of this one, and makes the topics."""
    for whose, settings in ((["--entity-default"], OF_ALL_BROKERS), (["--entity-name", "1"], OF_THE_BROKER)):
        run_tool(broker.address, "kafka-configs", "--alter", "--entity-type", "brokers", *whose, "--add-config", settings)
    topics = {**TOPICS, **GOING}
    admin = AdminClient({"bootstrap.servers": broker.address})
    made = admin.create_topics([NewTopic(name, 1, 1, config=config) for name, config in topics.items()])
    refused = {name: str(error) for name, error in ((name, done.exception(30)) for name, done in made.items()) if error}
    assert refused == {}, "refused by Kafka"


def write(broker, topics):
    """Writes records of 2001, each in a batch of its own."""
    producer = Producer({"bootstrap.servers": broker.address})
    for number in range(RECORDS):
        for name in topics:
            producer.produce(name, b"v", str(number), partition=0, timestamp=OLD + number)
        assert producer.flush(30) == 0, "records that are not acknowledged"


def kept(broker):
    """Writes to the topics that lose what is old, waits for that, and returns the offsets that each topic has."""
    def read():
        offsets = {name: [] for name in (*TOPICS, *GOING)}
        for record in clients.read("confluent", broker.address, list(offsets)):
            offsets[record["topic"]].append(record["offset"])
        return offsets

    write(broker, GOING)
    written = read()
    lasts = {name: max(written[name], default=-1) for name in GOING}
    until("what is old goes", lambda: all(min(read()[name], default=lasts[name]) >= lasts[name] for name in GOING), 60)
    time.sleep(1)  # Three more rounds over all topics: nothing says that a topic was looked at and kept.
    return {name: offsets for name, offsets in read().items() if name in TOPICS}


def described(broker):
    """Every setting of each topic, with where it is from."""
    admin = AdminClient({"bootstrap.servers": broker.address})
    resources = [ConfigResource(ConfigResource.Type.TOPIC, name) for name in TOPICS]
    answers = admin.describe_configs(resources)
    return {resource.name: {key: (entry.value, entry.source) for key, entry in answer.result(30).items()}
            for resource, answer in answers.items()}


def test_what_kafka_keeps_with_unusual_settings_is_kept():
    home = Path(tempfile.mkdtemp(prefix="integration-settings-"))
    brokers = []

    try:
        ports = free_ports(3)
        results = []
        for kind in ("kafka", None):  # None is the broker under test.
            broker = Broker(home, kind, AT_ONCE, ports).start()
            brokers.append(broker)
            if kind == "kafka":
                create(broker)
                write(broker, TOPICS)
            results.append((kept(broker), described(broker)))
            broker.stop()
        (theirs, said_by_kafka), (ours, said) = results
        assert theirs == {name: list(range(RECORDS)) for name in TOPICS}, "kept by Kafka"
        assert ours == theirs, "kept here, and by Kafka"
        for name, settings in said_by_kafka.items():
            differ = {key: (said[name].get(key), entry) for key, entry in settings.items() if said[name].get(key) != entry}
            assert differ == {}, f"{name}, described here and by Kafka"
    finally:
        for broker in brokers:
            broker.remove()
        shutil.rmtree(home)
