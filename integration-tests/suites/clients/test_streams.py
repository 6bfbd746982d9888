"""A Kafka Streams application with exactly_once_v2: two instances count words while one of them, and
the broker, are killed. Every word's counts come out as 1, 2, 3 and so on, each once, and the last is
what counting the input at rest gives."""

import os
from collections import Counter

import pytest
from confluent_kafka.admin import NewTopic

from harness.admin import create_topics
from harness.broker import Broker
from harness.workloads.word_count import LOGS, PARTITIONS, Instance, Reader, changelog, write

pytestmark = [
    pytest.mark.tier("on-request"),
    pytest.mark.needs("streams", "kafka"),
    pytest.mark.timeout(900),
    pytest.mark.exclusive("keeps the cores busy for minutes, under deadlines"),
]

LINES = int(os.environ.get("STREAMS_LINES", "3000"))


def test_an_instance_and_the_broker_are_killed_while_words_are_counted():
    count_words("classic")


def test_the_same_in_a_streams_group():
    count_words("streams")


def test_a_streams_group_goes_from_kafka_to_ottla_and_back():
    count_words("streams", ["kafka", "ottla", "kafka"])


def count_words(protocol, programs=()):
    """The broker is killed, or `programs` run it in turn, while both instances are there."""
    times = {"session.timeout": "6000", "heartbeat.interval": "500"}
    settings = {f"group.streams.{least}{time}.ms": value for time, value in times.items() for least in ("", "min.")}
    settings["transaction.abort.timed.out.transaction.cleanup.interval.ms"] = "1000"
    broker = Broker(settings=settings, kind=next(iter(programs), None)).start()
    instances = [Instance(number, broker, protocol) for number in (1, 2)]
    try:
        create_topics(broker.address, [NewTopic(name, PARTITIONS, 1) for name in ("lines", "counts")])
        for instance in instances:
            instance.start()
        expected = Counter()
        reader = Reader(broker.address)
        third = LINES // 3
        write(broker.address, third, expected)
        reader.wait_for(sum(expected.values()) // 2)
        for program in programs[1:]:
            broker.stop()
            broker.run_by(program)
            broker.start()
            write(broker.address, third // 2, expected)
            reader.wait_for(sum(expected.values()))
        if not programs:
            instances[0].kill()
            write(broker.address, third, expected)
            broker.kill()
            broker.start()
            instances[0].start()
        write(broker.address, third, expected)
        reader.wait_for(sum(expected.values()))
        for instance in instances:
            instance.stop()
        reader.drain()
        for word, counts in reader.counts.items():
            assert counts == list(range(1, expected[word] + 1)), f"counts of {word}"
        assert set(reader.counts) == set(expected), "words counted"
        assert changelog(broker.address) == expected, "the store's changelog"
    finally:
        for instance in instances:
            instance.kill()
        (LOGS / "streams-broker.log").write_bytes(broker.log.read_bytes())
        broker.remove()
