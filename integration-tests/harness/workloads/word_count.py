"""Runs the Kafka Streams application that counts words, writes its input and reads its output."""

import random
import subprocess
import time
from collections import Counter, defaultdict
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition

from harness import install
from harness.waiting import until

PARTITIONS = 3
WORDS = [f"word{number}" for number in range(40)]
LOGS = Path(__file__).resolve().parents[3] / ".build" / "integration-logs"
SECONDS = 150


class Instance:
    """One instance of the application, with a state directory of its own."""

    def __init__(self, number, broker, protocol):
        self.number = number
        self.protocol = protocol
        self.broker = broker
        self.state = broker.directory / f"streams-{number}"
        self.log = LOGS / f"streams-{number}.log"
        self.log.write_bytes(b"")
        self.process = None

    def start(self):
        path = f"{install.jars('streams')}:{install.CACHE / 'java-streams'}"
        command = [*install.JAVA, "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx256M",
                   "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", path, "StreamsApp",
                   self.broker.address, "counting", "lines", "counts", str(self.state), self.protocol]
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return self

    def kill(self):
        if self.process is not None and self.process.poll() is None:
            self.process.kill()
            self.process.wait()

    def stop(self):
        self.process.terminate()
        self.process.wait(60)


def write(address, lines, expected):
    producer = Producer({"bootstrap.servers": address, "enable.idempotence": True, "linger.ms": 5})
    for number in range(lines):
        words = random.choices(WORDS, k=random.randint(1, 4))
        expected.update(words)
        producer.produce("lines", " ".join(words), str(number))
        producer.poll(0)
    assert producer.flush(60) == 0, "lines not acknowledged"


class Reader:
    """Reads what is committed of the output."""

    def __init__(self, address):
        self.counts = defaultdict(list)
        self.total = 0
        self.consumer = consumer(address, "counts")

    def wait_for(self, total):
        def step():
            for message in self.consumer.consume(500, 0.2):
                if message.error() is None:
                    self.counts[message.key().decode()].append(int(message.value()))
                    self.total += 1
            return self.total >= total
        until(f"{total} counts, {self.total} are there", step, SECONDS)

    def drain(self):
        """What comes after everything that was waited for would be a duplicate."""
        quiet = time.monotonic() + 2
        while time.monotonic() < quiet:
            self.wait_for(self.total)
        self.consumer.close()


def consumer(address, topic):
    found = Consumer({"bootstrap.servers": address, "group.id": "check", "enable.auto.commit": False,
                      "isolation.level": "read_committed", "reconnect.backoff.max.ms": 500, "log_level": 0})
    found.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
    return found


def changelog(address):
    """The last value of every key of the store's changelog."""
    found = {}
    last = time.monotonic()
    reader = consumer(address, "counting-counts-changelog")
    while time.monotonic() < last + 2:
        for message in reader.consume(500, 0.2):
            if message.error() is None:
                found[message.key().decode()] = int.from_bytes(message.value(), "big")
                last = time.monotonic()
    reader.close()
    return Counter(found)
