"""Producers that never pause, and the verification of their records."""

import os
import threading
import time
from collections.abc import Iterator

from harness.workloads import accounted
from benchmarks.suite.failures.trial import log

IDEMPOTENT_RATE = 100
RECORD_BYTES = 100


class PacedProducer(accounted.Load):
    """Sends `rate` records per second to one partition at even intervals, without waiting for acknowledgements."""

    def __init__(self, number: int, producers: "Producers", *, acks: str, rate: float, record_bytes: int) -> None:
        self.rate, self.padding = rate, bytes(record_bytes)
        settings = {"acks": acks, "enable.idempotence": acks == "all", "linger.ms": 0, "max.in.flight": 5, "compression.type": "none"}
        super().__init__(number, producers.address, producers.topic, producers.partitions, security=settings)

    def run(self) -> None:
        # A producer that waits for a core pauses.
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), -20)
        due = time.monotonic()
        while not self.stop.wait(max(0, due - time.monotonic())):
            value = f"{self.number}:{self.sent}:".encode() + self.padding
            self.producer.produce(self.topic, value, partition=self.partition, on_delivery=self.delivered)
            self.sent += 1
            self.producer.poll(0)
            due += 1 / self.rate
        self.producer.flush(60)


class Producers:
    """Two producers per partition. The one with `acks=1` keeps the log growing while the high watermark stands still."""

    def __init__(self, address: str, topic: str, partitions: int, *, rate: float, bytes_per_second: int) -> None:
        self.address, self.topic, self.partitions = address, topic, partitions
        size = max(RECORD_BYTES, round(bytes_per_second / rate))
        self.idempotent = [PacedProducer(n, self, acks="all", rate=IDEMPOTENT_RATE, record_bytes=RECORD_BYTES) for n in range(partitions)]
        self.leader_only = [PacedProducer(partitions + n, self, acks="1", rate=rate, record_bytes=size) for n in range(partitions)]
        self.all = self.idempotent + self.leader_only

    def sent(self) -> list[int]:
        return [producer.sent for producer in self.all]

    def have_passed(self, sent: list[int]) -> bool:
        """Whether each producer has an acknowledgement for the first record after those that `sent` counts."""
        return all(count in producer.acknowledged for producer, count in zip(self.all, sent))

    def take_gap_seconds(self) -> float:
        """The longest time between two `acks=all` acknowledgements of a partition since the previous call."""
        return float(max(producer.take_gap()[0] for producer in self.idempotent))

    def stop(self) -> None:
        """Stops the idempotent producers last, so that their final records commit all others."""
        for producer in self.leader_only + self.idempotent:
            producer.stop.set()
            producer.finish()
            time.sleep(2 / IDEMPOTENT_RATE)

    def problems(self, leaders_change: bool) -> Iterator[str]:
        """Reads the topic. Call it after `stop`."""
        found = accounted.read_all(self.address, self.topic, self.partitions)
        for producer in self.all:
            name = f"{self.topic}-{producer.partition}, acks={'all' if producer in self.idempotent else 1}"
            stored = [sequence for _, _, number, sequence in found[producer.partition] if number == producer.number]
            summary = (f"{name}: {producer.sent} sent, {len(producer.acknowledged)} acknowledged, "
                       f"{len(producer.acknowledged - set(stored))} lost, {len(stored) - len(set(stored))} duplicates")
            log(summary)
            must_be_exact = producer in self.idempotent or not leaders_change
            if len(producer.acknowledged) != producer.sent or must_be_exact and stored != list(range(producer.sent)):
                yield f"{summary}; expected every record once and in order"
