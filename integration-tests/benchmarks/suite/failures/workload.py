"""The producer, its acknowledgements, and the consumer that reads them back."""

import subprocess
import threading
import time
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition

from harness import install
from benchmarks.suite.failures import BUILD, verify

TOPIC = "steady"
PARTITIONS = 6
READ_SECONDS = 60


class Ack(NamedTuple):
    partition: int
    sent_ns: int
    acknowledged_ns: int


class Workload:
    def __init__(self, bootstrap: str, log: Path) -> None:
        self.bootstrap, self.log = bootstrap, log
        self.acks: list[Ack] = []
        # Records acknowledged at these times may be missing, because the schedule restored an older snapshot.
        self.rolled_back_ns = range(0)
        self.start()

    def start(self) -> None:
        command = [*install.JAVA, "-Xmx128M", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", f"{BUILD}:{install.jars('clients')}",
                   "SteadyProducer", self.bootstrap, TOPIC, str(PARTITIONS)]
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log, text=True)
        self.reader = threading.Thread(target=self._read_acks, daemon=True)
        self.reader.start()

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
        self.reader.join()

    def writable(self, since_ns: int) -> int:
        """The number of partitions that have acknowledged a record sent after that time."""
        verify(self.process.poll() is None, "the producer runs")
        return len({ack.partition for ack in self.acks if ack.sent_ns > since_ns})

    def longest_gap_seconds(self, since_ns: int) -> float:
        """The longest time without an acknowledgement on one partition, including a gap that has not ended."""
        times = [[since_ns] for _ in range(PARTITIONS)]
        for ack in self.acks:
            if ack.acknowledged_ns > since_ns:
                times[ack.partition].append(ack.acknowledged_ns)
        now = time.monotonic_ns()
        return max(end - start for partition in times for start, end in pairwise([*partition, now])) / 1e9

    def count_lost(self) -> int:
        """Reads every partition to its end. Call it after `stop`."""
        missing = {(ack.partition, ack.sent_ns) for ack in self.acks if ack.acknowledged_ns not in self.rolled_back_ns}
        unread = set(range(PARTITIONS))
        consumer = Consumer({"bootstrap.servers": self.bootstrap, "group.id": "unused", "enable.auto.commit": False,
                             "enable.partition.eof": True, "auto.offset.reset": "earliest", "log_level": 0})
        try:
            consumer.assign([TopicPartition(TOPIC, partition, OFFSET_BEGINNING) for partition in unread])
            deadline = time.monotonic() + READ_SECONDS
            while unread:
                verify(time.monotonic() < deadline, f"partitions {sorted(unread)} are readable")
                if (message := consumer.poll(1)) is None or (partition := message.partition()) is None:
                    continue
                if (error := message.error()) is None:
                    missing.discard((partition, int(message.key() or 0)))
                elif error.code() == KafkaError._PARTITION_EOF:
                    unread.discard(partition)
        finally:
            consumer.close()
        return len(missing)

    def _read_acks(self) -> None:
        assert self.process.stdout
        for line in self.process.stdout:
            self.acks.append(Ack(*map(int, line.split())))
