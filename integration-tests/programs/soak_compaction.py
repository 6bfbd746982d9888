"""Compaction under load: what it costs those who produce and consume meanwhile, and whether it is right.

    programs/run soak-compaction [--megabytes 1000] [--keys 100000] [--rate 25] [--segment 64] [--rounds 1]

Updates of random keys are written at a bounded rate to a compacted topic and, in the run beside it, to one
that is not compacted, while records are produced and consumed one by one on the same partition and on
another topic. Printed are the latencies of both runs side by side, from before the send to the
acknowledgement and to the record in a consumer; nothing is asserted of them. Asserted is that afterwards
the compacted topic holds the newest value of every key, and no more of the others than what is not due.
The full size is `--megabytes 10000 --keys 1000000 --rate 60`; it needs three times its bytes on the disk.
"""

import argparse
import random
import struct
import threading
import time

from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, Consumer, Producer, TopicPartition

from harness import install
from harness.admin import create_topic
from harness.broker import Broker

PARTS = []
VALUE_BYTES = 1000
PARTITIONS = 2
PROBES_PER_SECOND = 200
PROBE_KEY = b"probe"


class Updates:
    """Writes updates at a bounded rate, and knows the newest value of every key."""

    def __init__(self, address, topic, options):
        self.topic, self.options = topic, options
        self.newest = {}
        self.producer = Producer({"bootstrap.servers": address, "linger.ms": 5, "acks": "all",
                                  "queue.buffering.max.kbytes": 65536})

    def run(self):
        total = self.options.megabytes * 1_000_000 // VALUE_BYTES
        rng, padding, began = random.Random(1), b"u" * (VALUE_BYTES - 8), time.monotonic()
        for number in range(total):
            key = rng.randrange(self.options.keys)
            self.newest[key] = number
            value = struct.pack(">q", number) + padding
            while True:
                try:
                    self.producer.produce(self.topic, value, struct.pack(">i", key), partition=key % PARTITIONS)
                    break
                except BufferError:
                    self.producer.poll(0.01)
            if number % 1000 == 0:
                self.producer.poll(0)
                ahead = number * VALUE_BYTES / 1e6 / self.options.rate - (time.monotonic() - began)
                if ahead > 0:
                    time.sleep(ahead)
        if self.producer.flush(120):
            raise AssertionError("updates were not acknowledged")


class Probe:
    """One record after the other, timed on the way out and on the way back."""

    def __init__(self, address, topic, partition):
        self.topic, self.partition = topic, partition
        self.acknowledged, self.consumed = [], []
        self.done = threading.Event()
        self.producer = Producer({"bootstrap.servers": address, "linger.ms": 0, "acks": "all"})
        self.consumer = Consumer({"bootstrap.servers": address, "group.id": "soak", "fetch.wait.max.ms": 100})
        self.consumer.assign([TopicPartition(topic, partition, OFFSET_END)])
        self.consumer.poll(1)
        self.threads = [threading.Thread(target=work) for work in (self.produce, self.consume)]
        for thread in self.threads:
            thread.start()

    def produce(self):
        due = time.monotonic()
        while not self.done.is_set():
            sent = time.monotonic()
            self.producer.produce(
                self.topic, struct.pack(">d", sent), PROBE_KEY, partition=self.partition,
                on_delivery=lambda error, _, sent=sent: self.acknowledged.append(time.monotonic() - sent))
            due += 1 / PROBES_PER_SECOND
            self.producer.poll(max(0, due - time.monotonic()))
            time.sleep(max(0, due - time.monotonic()))
        self.producer.flush(60)

    def consume(self):
        while not self.done.is_set():
            for message in self.consumer.consume(500, 0.05):
                if not message.error() and message.key() == PROBE_KEY:
                    self.consumed.append(time.monotonic() - struct.unpack(">d", message.value())[0])
        self.consumer.close()

    def stop(self):
        self.done.set()
        for thread in self.threads:
            thread.join()


def percentiles(latencies):
    ordered = sorted(latencies)
    return [1000 * ordered[min(len(ordered) - 1, int(len(ordered) * part))] for part in (0.5, 0.99, 0.999)]


def one_run(broker, options, policy):
    """Latencies by what was timed."""
    config = {"cleanup.policy": policy, "segment.bytes": str(options.segment << 20),
              "min.cleanable.dirty.ratio": "0.1"}
    topic = create_topic(broker.address, f"soak-{policy}", PARTITIONS, config)
    other = create_topic(broker.address, f"soak-beside-{policy}", 1)
    updates = Updates(broker.address, topic, options)
    probes = {"same partition": Probe(broker.address, topic, 0), "another topic": Probe(broker.address, other, 0)}
    cpu, began = broker.cpu_seconds(), time.monotonic()
    try:
        updates.run()
    finally:
        for probe in probes.values():
            probe.stop()
    cpu, seconds = broker.cpu_seconds() - cpu, time.monotonic() - began
    print(f"{policy}: {options.megabytes} MB in {seconds:.0f} s, broker {cpu:.1f} CPU-s, "
          f"resident {broker.rss_kb() >> 10} MiB, on the disk {size(broker, topic) >> 20} MiB", flush=True)
    if policy == "compact":
        settle(broker, topic)
        check(broker.address, topic, updates.newest, options)
    return {(what, kind): percentiles(found) for what, probe in probes.items()
            for kind, found in (("acknowledged", probe.acknowledged), ("consumed", probe.consumed))}


def size(broker, topic):
    logs = [path for part in broker.data.glob(f"{topic}-*") for path in part.glob("*.log")]
    return sum(path.stat().st_size for path in logs if path.exists())


def settle(broker, topic):
    """Waits until compaction has nothing more to do."""
    sizes = []
    while len(sizes) < 10 or len(set(sizes[-10:])) > 1:
        sizes.append(size(broker, topic))
        time.sleep(2)
    print(f"compacted to {sizes[-1] >> 20} MiB", flush=True)


def check(address, topic, newest, options):
    """Reads everything: the last value of every key must be its newest, and few older ones may be left."""
    consumer = Consumer({"bootstrap.servers": address, "group.id": "soak-check", "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, part, OFFSET_BEGINNING) for part in range(PARTITIONS)])
    found, records, ends = {}, 0, 0
    while ends < PARTITIONS:
        for message in consumer.consume(5000, 1):
            if message.error():
                ends += 1
            elif message.key() != PROBE_KEY:
                records += 1
                key, number = struct.unpack(">i", message.key())[0], struct.unpack_from(">q", message.value())[0]
                if number < found.get(key, -1):
                    raise AssertionError(f"key {key}: {number} after {found[key]}")
                found[key] = number
    consumer.close()
    if found != newest:
        wrong = [key for key, number in newest.items() if found.get(key) != number]
        raise AssertionError(f"{len(wrong)} of {len(newest)} keys do not have their newest value")
    # What may be left: an active segment per partition, and a tenth of what is clean.
    most = len(newest) * 1.3 + 2 * PARTITIONS * (options.segment << 20) / VALUE_BYTES
    print(f"{records} records for {len(newest)} keys", flush=True)
    if records > most:
        raise AssertionError(f"{records} records are left, at most {most:.0f} may be")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=1000)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--rate", type=float, default=25, help="MB of updates per second")
    parser.add_argument("--segment", type=int, default=64, help="MiB")
    parser.add_argument("--rounds", type=int, default=1)
    options = parser.parse_args()
    install.ottla()
    for _ in range(options.rounds):
        broker = Broker(settings={"auto.create.topics.enable": "false", "log.cleaner.backoff.ms": "1000"})
        try:
            broker.start()
            plain, compacted = (one_run(broker, options, policy) for policy in ("delete", "compact"))
        finally:
            broker.remove()
        print(f"{'milliseconds':32}{'not compacted':>30}{'compacted':>30}")
        print(f"{'':32}" + 2 * f"{'p50':>10}{'p99':>10}{'p99.9':>10}")
        for what in plain:
            figures = "".join(f"{value:10.1f}" for value in plain[what] + compacted[what])
            print(f"{', '.join(what):32}{figures}", flush=True)
