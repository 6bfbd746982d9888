"""Measures a Python test with its own broker or cluster: start, produce, consume in a group with confluent-kafka, and stop.

Builds the release binary unless OTTLA_BIN is set. With OTTLA_OLD_BIN, rounds alternate between the two binaries, and the test with
one broker must take at most a third of the old time. Exits with 1 if a median misses its target.
"""

import argparse
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from benchmarks.suite import ROOT, BenchmarkError

from confluent_kafka import Consumer, Producer

import ottla

TOPIC = "orders"
TIMEOUT_SECONDS = 60


@dataclass
class Row:
    """One fixture on one binary, with the times of its rounds."""

    name: str
    binary: str
    start: Callable[[], ottla.Broker | ottla.Cluster]
    ready_ms: list[float] = field(default_factory=list)
    test_ms: list[float] = field(default_factory=list)

    def run(self) -> None:
        os.environ["OTTLA_BIN"] = self.binary
        began = time.perf_counter()
        with self.start() as fixture:
            self.ready_ms.append(1000 * (time.perf_counter() - began))
            round_trip(fixture.bootstrap_servers)
        self.test_ms.append(1000 * (time.perf_counter() - began))


def round_trip(servers: str) -> None:
    """The clients have their default settings, as in a typical test."""
    producer = Producer({"bootstrap.servers": servers})
    producer.produce(TOPIC, b"hello")
    producer.flush(TIMEOUT_SECONDS)
    consumer = Consumer({"bootstrap.servers": servers, "group.id": "billing", "auto.offset.reset": "earliest"})
    consumer.subscribe([TOPIC])
    message = consumer.poll(TIMEOUT_SECONDS)
    consumer.close()
    if message is None or message.value() != b"hello":
        raise BenchmarkError(f"the consumer did not receive the record: {'timeout' if message is None else message.error()}")


def meets(name: str, times_ms: list[float], target_ms: float) -> bool:
    is_met = statistics.median(times_ms) <= target_ms
    print(f"{name}: target {target_ms:.0f} ms {'met' if is_met else 'MISSED'}")
    return is_met


def measure(binary: str, old_binary: str | None, rounds: int) -> bool:
    """Prints the results, and returns whether they meet the targets."""
    broker, cluster = Row("Broker()", binary, ottla.Broker), Row("Cluster(3)", binary, ottla.Cluster)
    old = [Row(f"{row.name}, old binary", old_binary, row.start) for row in (broker, cluster) if old_binary]
    rows = [broker, Row("Broker(topics=...)", binary, lambda: ottla.Broker(topics=[TOPIC])),
            cluster, Row("Cluster(3, topics=...)", binary, lambda: ottla.Cluster(topics=[TOPIC])), *old]
    for row in rows * rounds:
        row.run()
    print("| Fixture | Start, median | Whole test, median | Whole test, worst |\n| --- | --- | --- | --- |")
    for row in rows:
        times = statistics.median(row.ready_ms), statistics.median(row.test_ms), max(row.test_ms)
        print(f"| `{row.name}` |", *(f"{ms:.0f} ms |" for ms in times))
    results = [meets("start of a broker", broker.ready_ms, 100), meets("start of a cluster", cluster.ready_ms, 1000)]
    if old:
        results.append(meets("whole test with a broker, a third of the old time", broker.test_ms, statistics.median(old[0].test_ms) / 3))
    return all(results)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=50, help="tests of each kind, one at a time (default 50)")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    if not os.environ.get("OTTLA_BIN"):
        subprocess.run(["cargo", "build", "--release", "--bin", "ottla"], cwd=ROOT, check=True)
        os.environ["OTTLA_BIN"] = str(ROOT / Path(os.environ.get("CARGO_TARGET_DIR", "target")) / "release" / "ottla")
    return int(not measure(os.environ["OTTLA_BIN"], os.environ.get("OTTLA_OLD_BIN"), options.rounds))


if __name__ == "__main__":
    sys.exit(main())
