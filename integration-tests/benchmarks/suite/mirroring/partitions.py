"""Measures the memory and the CPU time of the mirror with many partitions."""

import os
import socket
import struct
import time
from collections.abc import Iterable
from dataclasses import dataclass

from kafka.record.memory_records import MemoryRecordsBuilder  # type: ignore[import-untyped]

from harness.broker import request

from benchmarks.suite import BenchmarkError, machine, probe
from benchmarks.suite.mirroring import clusters, copiers
from benchmarks.suite.mirroring.clusters import RECORD_BYTES

PRODUCE = 0
TOPIC_PARTITIONS, POLL_SECONDS = 100, 0.25
# The backlog of 10,000 partitions is more than twice the memory target.
BACKLOG_BATCHES, BATCH_RECORDS = 4, 16
# In the steady phase, each partition gets one record per period.
PERIOD_SECONDS = 10


@dataclass
class Cost:
    first_copy_cpu_seconds: float
    steady_cpu_ms_per_second: float
    peak_rss_mib: float


def batch(records: int) -> bytes:
    builder = MemoryRecordsBuilder(magic=2, compression_type=0, batch_size=machine.MIB)
    for _ in range(records):
        builder.append(int(1000 * time.time()), None, os.urandom(RECORD_BYTES))
    builder.close()
    return bytes(builder.buffer())


class Writer:
    """Sends prepared batches, so that its own CPU time does not depend on the number of partitions."""

    def __init__(self, connection: socket.socket, topics: list[str]) -> None:
        self.connection = connection
        self.ends = {topic: [0] * TOPIC_PARTITIONS for topic in topics}
        self.batches = {records: batch(records) for records in (1, BATCH_RECORDS)}

    def produce(self, topic: str, partitions: Iterable[int], records: int) -> None:
        data = self.batches[records]
        entries = probe.array(struct.pack(">ii", index, len(data)) + data for index in partitions)
        body = struct.pack(">hhi", -1, -1, 60_000) + probe.array([probe.string(topic) + entries])
        response = probe.Reader(request(self.connection, PRODUCE, 3, body))
        _topics, _name = response.integer(), response.string()
        for _ in response.elements():
            index, error, offset, _timestamp = response.integer(), response.integer(2), response.integer(8), response.integer(8)
            if error:
                raise BenchmarkError(f"failed to produce to {topic}-{index}: error code {error}")
            self.ends[topic][index] = offset + records

    def steady(self, seconds: int) -> None:
        """Sends evenly spaced records, to each partition in turn."""
        partitions = [(topic, index) for index in range(TOPIC_PARTITIONS) for topic in self.ends]
        start, rate = time.monotonic(), len(partitions) // PERIOD_SECONDS
        for sent in range(rate * seconds):
            time.sleep(max(0.0, start + (sent + 1) / rate - time.monotonic()))
            topic, index = partitions[sent % len(partitions)]
            self.produce(topic, [index], 1)


def fill(address: str, writer: Writer) -> None:
    """Creates each topic, with its backlog and with a group of the same name that has committed offsets."""
    for topic in writer.ends:
        probe.create_topics(address, {topic: TOPIC_PARTITIONS}, 1)
        for _ in range(BACKLOG_BATCHES):
            writer.produce(topic, range(TOPIC_PARTITIONS), BATCH_RECORDS)
        probe.wait_for("the group coordinator",
                       lambda: probe.has_coordinator(address, topic) and probe.fetch_offsets(address, topic, topic, 1))
        probe.commit_offsets(address, topic, topic, writer.ends[topic])


def measure(count: int, steady_seconds: int) -> Cost:
    name, topics = f"mirror-{count}", [f"many-{index}" for index in range(count // TOPIC_PARTITIONS)]
    with (clusters.running(name) as pair,
          socket.create_connection((pair.source.nodes[0].host, pair.source.nodes[0].port), probe.TIMEOUT_SECONDS) as connection):
        writer = Writer(connection, topics)
        fill(pair.source.address, writer)
        pair.source.quiesce()
        with copiers.running(pair, copiers.mirror_command(pair, "run", "--all"), name) as copier:
            start, pid = time.monotonic(), copier.process.pid
            copier.wait_for(writer.ends, POLL_SECONDS)
            first_copy = machine.cpu_seconds([pid])
            print(f"{count:,} partitions: created and copied in {time.monotonic() - start:.1f} s, {first_copy:.2f} CPU s", flush=True)
            with machine.Meter([pid], pair.pids) as meter:
                writer.steady(steady_seconds)
                copier.wait_for(writer.ends, POLL_SECONDS)
            print(f"{count:,} partitions: steady phase of {meter.seconds:.1f} s, {meter.cpu:.2f} CPU s, {meter.noise:.1f} cores of noise",
                  flush=True)
            committed = [BACKLOG_BATCHES * BATCH_RECORDS] * TOPIC_PARTITIONS
            probe.wait_for("the mirror to commit the group offsets", lambda: all(
                probe.fetch_offsets(pair.destination.address, topic, topic, TOPIC_PARTITIONS) == committed for topic in topics))
            peak = machine.mib(f"/proc/{pid}/status", "VmHWM")
            print(f"{count:,} partitions: group offsets copied, {peak:.0f} MiB of peak RSS", flush=True)
            copiers.verify(pair, sum(map(sum, writer.ends.values())))
            # The planned duration is the divisor, so that a mirror that lags does not look cheaper.
            return Cost(first_copy, 1000 * meter.cpu / steady_seconds, peak)
