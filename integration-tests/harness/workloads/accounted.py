"""Producers whose every record is accounted for: what was acknowledged is there once, in order."""

import random
import threading
import time

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from harness.clients.clients import CODECS

# Records that are produced together, so that codecs have something to compress.
BURST = 20
# Most records of one producer that are not acknowledged yet.
WAITING_MAX = 2000


class Load:
    """One producer and what it knows of its records.

    Its number says which partition it writes to and with which codec. `pause` is the longest, in seconds,
    between two bursts of records. With `keys` every record updates one of so many keys of its own.
    """

    def __init__(self, number, address, topic, partitions, pause=0.0, keys=0, security=None):
        self.number = number
        self.topic = topic
        self.partition = number % partitions
        self.codec = CODECS[number % len(CODECS)]
        self.pause = pause
        self.keys = keys
        self.sent = 0
        self.acknowledged = set()
        self.newest = {}  # The last acknowledged record of each key.
        self.failed = []
        self.last, self.gap = None, (0.0, "")  # The last acknowledgement, and the longest time without one.
        self.stop = threading.Event()
        self.producer = Producer({
            "bootstrap.servers": address, "enable.idempotence": True, "acks": "all", "linger.ms": 1,
            "compression.type": self.codec, "message.timeout.ms": 300_000, "reconnect.backoff.max.ms": 200,
            "log_level": 0, **(security or {}),
        })
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def delivered(self, error, message):
        sequence = int(message.value().split(b":")[1])
        now = time.monotonic()
        until = f"{self.topic}-{self.partition}, until {time.strftime('%H:%M:%S')}"
        self.gap = max(self.gap, (now - (self.last or now), until))
        self.last = now
        if error:
            self.failed.append((sequence, str(error)))
        else:
            self.acknowledged.add(sequence)
            self.newest[message.key()] = sequence

    def take_gap(self):
        """The longest time without an acknowledgement since this was asked, in seconds, and where."""
        gap, self.gap = self.gap, (0.0, "")
        return gap

    def finish(self):
        """Waits for what is under way, once `stop` is set."""
        self.thread.join(150)

    def run(self):
        while not self.stop.is_set():
            for _ in range(BURST):
                self.send()
            if self.pause:
                time.sleep(random.uniform(0, self.pause))
            self.producer.poll(0)
            if self.sent - len(self.acknowledged) > WAITING_MAX:
                self.producer.poll(0.01)
        self.producer.flush(120)

    def send(self):
        value = f"{self.number}:{self.sent}:".encode() + b"x" * random.randrange(300)
        key = f"{self.number}:{random.randrange(self.keys)}" if self.keys else None
        try:
            self.producer.produce(self.topic, value, key, partition=self.partition, on_delivery=self.delivered)
            self.sent += 1
        except BufferError:
            self.producer.poll(0.05)


def read_all(address, topic, partitions, security=None):
    """Every record of every partition, as (offset, key, producer, sequence), in order."""
    consumer = Consumer({"bootstrap.servers": address, "group.id": "check", "enable.partition.eof": True, **(security or {})})
    found = {}
    for partition in range(partitions):
        consumer.assign([TopicPartition(topic, partition, 0)])
        records = found[partition] = []
        while True:
            message = consumer.poll(30)
            if message is None:
                raise SystemExit(f"FAIL: partition {partition} of {topic} gives nothing for 30 s")
            if message.error():
                if message.error().code() == KafkaError._PARTITION_EOF:
                    break
                raise SystemExit(f"FAIL: {message.error()}")
            number, sequence, _ = message.value().split(b":", 2)
            records.append((message.offset(), message.key(), int(number), int(sequence)))
    consumer.close()
    return found


def check(loads, found):
    """The problems with records of a topic without compaction, as sentences."""
    problems = []
    seen = {load.number: [] for load in loads}
    for partition, records in found.items():
        offsets = [record[0] for record in records]
        if offsets != list(range(len(offsets))):
            problems.append(f"partition {partition}: offsets are not contiguous")
        for _, _, number, sequence in records:
            seen[number].append(sequence)
    for load in loads:
        sequences = seen[load.number]
        lost = load.acknowledged - set(sequences)
        if lost:
            problems.append(f"{load.topic}, producer {load.number}: {len(lost)} acknowledged records lost, first {min(lost)}")
        if len(sequences) != len(set(sequences)):
            problems.append(f"{load.topic}, producer {load.number}: {len(sequences) - len(set(sequences))} duplicates")
        problems += common(load, sequences)
    return problems


def check_compacted(loads, found):
    """The problems with a compacted topic: the newest value of every key is there."""
    problems = []
    for load in loads:
        records = [(key, sequence) for _, key, number, sequence in found[load.partition] if number == load.number]
        newest = dict(records)
        lost = [key for key, sequence in load.newest.items() if newest.get(key, -1) < sequence]
        if lost:
            problems.append(f"{load.topic}, producer {load.number}: acknowledged values of {len(lost)} keys are lost, for instance "
                            f"{load.newest[lost[0]]} of {lost[0]}, which has {newest.get(lost[0])}")
        problems += common(load, [sequence for _, sequence in records])
    return problems


def common(load, sequences):
    if sequences != sorted(sequences):
        yield f"{load.topic}, producer {load.number}: out of order"
    if load.failed:
        yield f"{load.topic}, producer {load.number}: {len(load.failed)} sends failed, first {load.failed[0]}"
    if load.thread.is_alive():
        yield f"{load.topic}, producer {load.number}: does not end, {load.sent - len(load.acknowledged)} records are not acknowledged"
