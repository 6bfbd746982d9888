"""Produce, a consumer group and a transaction with confluent-kafka. As a program, it takes the bootstrap servers."""

import sys
import time

from confluent_kafka import Consumer, Producer

SECONDS = 60


def produce(servers, topic, values, **settings):
    producer, errors = Producer({"bootstrap.servers": servers, "enable.idempotence": True, **settings}), []
    for value in values:
        producer.produce(topic, value, partition=0, on_delivery=lambda error, _: errors.append(error))
    producer.flush(SECONDS)
    assert errors == [None] * len(values)


def consume(servers, topic, group, count, **settings):
    """Reads the next `count` committed records as a member of the group, and commits their offsets."""
    consumer = Consumer({"bootstrap.servers": servers, "group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False,
                         "isolation.level": "read_committed", "fetch.wait.max.ms": 20, **settings})
    try:
        consumer.subscribe([topic])
        values, deadline = [], time.monotonic() + SECONDS
        while len(values) < count:
            assert time.monotonic() < deadline, f"received only {values}"
            if message := consumer.poll(0.1):
                assert message.error() is None, message.error()
                values.append(message.value())
        consumer.commit(asynchronous=False)
        return values
    finally:
        consumer.close()


def exercise(servers, topic="orders"):
    """The group resumes at its committed offset, and skips an aborted transaction."""
    produce(servers, topic, [b"one", b"two"])
    assert consume(servers, topic, topic, 2) == [b"one", b"two"]
    producer = Producer({"bootstrap.servers": servers, "transactional.id": topic})
    producer.init_transactions(SECONDS)
    for value, end in ((b"aborted", producer.abort_transaction), (b"committed", producer.commit_transaction)):
        producer.begin_transaction()
        producer.produce(topic, value, partition=0)
        assert producer.flush(SECONDS) == 0
        end(SECONDS)
    assert consume(servers, topic, topic, 1) == [b"committed"]


if __name__ == "__main__":
    exercise(sys.argv[1])
