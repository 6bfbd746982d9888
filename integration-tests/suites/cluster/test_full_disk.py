"""A broker whose disk fills up."""

import os
import re
import shutil
import subprocess
import tempfile
import threading
import time
from pathlib import Path

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition

from harness.admin import create_replicated, create_topic
from harness.broker import Broker, free_ports
from harness.cluster import Cluster
from harness.nodes import node_health
from harness.tiered.tiering import LOGS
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


class Flood(threading.Thread):
    """Writes unevenly to three partitions without a pause, and notes when each last acknowledged a record."""

    def __init__(self, address, topic):
        super().__init__(daemon=True)
        self.topic, self.acknowledged_at, self.stopping, self.size = topic, [0.0] * 3, threading.Event(), 200_000
        self.producer = Producer({"bootstrap.servers": address, "message.timeout.ms": 5000, "request.timeout.ms": 3000, "log_level": 0})
        self.start()

    def run(self):
        while not self.stopping.is_set():
            for partition in (0, 0, 0, 1, 1, 2) if len(self.producer) < 6 else ():
                self.producer.produce(self.topic, bytes(self.size), partition=partition, on_delivery=self.note)
            self.producer.poll(0.05)
            self.stopping.wait(0.02)

    def note(self, error, message):
        if error is None:
            self.acknowledged_at[message.partition()] = time.monotonic()

    def stop(self):
        self.stopping.set()
        self.join()


@pytest.mark.parametrize("remedy", ["retention", "trim-prefix"])
@pytest.mark.ottla_only("Apache Kafka takes the directory offline and ends")
def test_three_full_nodes_accept_records_after_the_advised(remedy, cleanup):
    cluster = Cluster(["ottla"] * 3, controllers=(), settings={"min.insync.replicas": 2})
    for node, port in zip(cluster.nodes, free_ports(3)):
        cleanup.callback((disk := Tmpfs(64)).remove)
        node.admin_port = port
        node.settings |= {"log.dirs": f"{disk.path}/data", "ottla.admin.listener": f"127.0.0.1:{port}"}
    cleanup.callback(cluster.remove)
    cleanup.callback(cluster.keep_logs, LOGS, f"full-disk-{remedy}")
    topic = "bills"
    create_replicated(cluster.start().address, {topic: 3})
    cleanup.callback((flood := Flood(cluster.address, topic)).stop)

    def advice():
        return [" ".join(node_health.issues(node, "disk-full") + node_health.issues(node, "disk-low")) for node in cluster.nodes]

    def is_full(messages):
        return "produce requests are rejected for" in str(messages) and all("can free nothing. `ottla config" in one for one in messages)

    message = eventually("every node advises", advice, is_full, 120, 0.5)[0]
    assert f"The largest topics there are {topic} (" in message
    lower, trim = re.findall(r"`ottla (.*?)`", message)[:2]
    command = lower if remedy == "retention" else f"{trim} {topic} --offset end --execute"

    def follow():
        line = [os.environ["OTTLA_BIN"], *command.split(), "-b", cluster.address]
        done = subprocess.run(line, capture_output=True, text=True, timeout=120)
        print(done.stderr, end="")
        # A leader may have handed over while it had uncommitted records.
        assert done.returncode == 0 or "later records may remain" in done.stderr, done.stderr

    def has_recovered():
        if remedy == "trim-prefix" and "needs another trim" in str(advice()):
            follow()
        return min(flood.acknowledged_at) > applied and all(shutil.disk_usage(one.properties_dir()).free > 4 << 20 for one in cluster.nodes)

    began = time.monotonic()
    follow()
    flood.size = 10_000
    applied = time.monotonic()
    eventually("all partitions accept records, and every node has space", has_recovered, True, 120, 0.5)
    print(f"{remedy}: writable after {time.monotonic() - began:.0f} s")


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
