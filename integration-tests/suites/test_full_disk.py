"""A broker whose disk fills up."""

import os
import subprocess
import tempfile
from pathlib import Path

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition

from harness.admin import create_topic
from harness.broker import Broker
from harness.waiting import eventually, until

pytestmark = [pytest.mark.tier("system"), pytest.mark.suite("full-disk", "hostile")]


class Tmpfs:
    """A small file system of its own, where the machine permits mounting one."""

    def __init__(self, mebibytes):
        self.path = tempfile.mkdtemp(prefix="integration-disk-")
        done = subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={mebibytes}m", "tmpfs", self.path],
                              stderr=subprocess.PIPE, text=True)
        if done.returncode != 0:
            os.rmdir(self.path)
            pytest.skip(f"mount is not permitted: {done.stderr.strip()}")

    def fill(self):
        """Takes what is left; returns the file to delete again."""
        path = Path(self.path) / "ballast"
        with open(path, "wb", buffering=0) as file:
            try:
                while True:
                    file.write(bytes(1 << 16))
            except OSError:
                return path

    def remove(self):
        subprocess.run(["umount", "-l", self.path], check=False)
        os.rmdir(self.path)


@pytest.mark.parametrize("case", ["after-a-first-read", "also-if-a-topic-is-created-meanwhile"])
@pytest.mark.ottla_only("Apache Kafka takes the directory offline and ends")
def test_a_full_disk_refuses_produce_serves_reads_and_recovers(case):
    disk = Tmpfs(192)
    settings = {"log.dirs": f"{disk.path}/data", "log.segment.bytes": "1048576", "offsets.topic.num.partitions": "1",
                "log.index.size.max.bytes": "65536"}
    broker = Broker(settings=settings)
    try:
        broker.start()
        topic = create_topic(broker.address, "disk")
        stored = [f"{n}-{'x' * 50_000}" for n in range(20)]
        assert produce(broker, topic, stored) == [None] * 20, "errors before"
        if case == "after-a-first-read":  # The first consumer creates the topic of the offsets.
            assert consume(broker, topic, 20) == stored, "records before"
        ballast = disk.fill()
        errors = produce(broker, topic, ["y" * 900_000])
        assert errors != [None], f"an error from a full disk, {errors}"
        assert consume(broker, topic, 20) == stored, "records while full"
        assert broker.running(), "running while full"
        ballast.unlink()
        eventually("produce after space is free", lambda: produce(broker, topic, ["after"]), [None], 60)
        assert consume(broker, topic, 21)[:20] == stored, "records afterwards"
    finally:
        broker.remove()
        disk.remove()


def produce(broker, topic, values):
    """Sends the values one after the other; the error of each, None where it was acknowledged."""
    producer = Producer({"bootstrap.servers": broker.address, "message.timeout.ms": 5000, "acks": "all", "retries": 3})
    errors = []
    for value in values:
        producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error and str(error)))
        producer.flush(20)
    return errors


def consume(broker, topic, count):
    consumer = Consumer({"bootstrap.servers": broker.address, "group.id": "unused"})
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    values = []
    try:
        until(f"{count} records", lambda: values.extend(
            message.value().decode() for message in consumer.consume(count, 0.5) if not message.error()
        ) or len(values) >= count)
    except KafkaException as error:
        raise AssertionError(str(error)) from error
    finally:
        consumer.close()
    return values[:count]
