"""Three nodes with default timeouts, a saturated CPU, slow disks and 80 ms between them. Needs root and strace.

    programs/run soak-overload [--minutes 30] [--burners N] [--delay-ms 80] [--sync-ms 100]

A producer and a consumer group work at a steady rate while segments roll and expire. The run fails if a broker is
fenced, an acknowledged record is not consumed exactly once and in order, or a node's memory or file descriptors grow.
Growth compares the medians of the second and the last third of the run. At the end a broker is frozen, and its early
fencing proves that fast failover was active.
"""

import argparse
import os
import re
import statistics
import subprocess
import sys
import threading
import time
from contextlib import ExitStack
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

from harness import install
from harness.admin import create_replicated
from harness.cluster import Cluster
from harness.faults import faults
from harness.faults.network import Network
from harness.waiting import until
from programs._checks import passes

PARTS = []
TOPIC = "records"
PARTITIONS = 6
RECORDS_PER_SECOND = 600
RECORD_BYTES = 1000
SAMPLE_SECONDS = 2
# A shorter run is still filling its logs in the second third.
MINUTES_MIN = 2
IDLE_SHARE_MAX = 0.02
# The growth that counts as flat: this share of the earlier median, plus a constant for each figure.
GROWTH_SHARE = 0.05
RSS_SLACK_KIB = 1024
DESCRIPTOR_SLACK = 4
SETTINGS = {
    "min.insync.replicas": "2",
    "log.segment.bytes": "1048576",
    "log.retention.ms": "20000",
    "log.retention.check.interval.ms": "2000",
    "log.initial.task.delay.ms": "2000",
    "log.segment.delete.delay.ms": "2000",
}
LOGS = install.HOME.parent / ".build" / "integration-logs" / "soak-overload"


class Traffic:
    """A producer that numbers each partition's records, and a consumer that checks the numbers before they expire."""

    def __init__(self, address: str) -> None:
        common = {"bootstrap.servers": address, "log_level": 0}
        self.producer = Producer({**common, "enable.idempotence": True})
        self.consumer = Consumer({**common, "group.id": "soak", "auto.offset.reset": "earliest"})
        self.sent = self.acknowledged = self.consumed = 0
        self.expected = [0] * PARTITIONS
        self.problems: list[str] = []
        self.stop_producer, self.stop_consumer = threading.Event(), threading.Event()
        self.threads = [threading.Thread(target=work, daemon=True) for work in (self.produce, self.consume)]
        # Only one thread may use the consumer: its calls exclude each other, and a polling thread starves the others.
        assigned = threading.Event()
        self.consumer.subscribe([TOPIC], on_assign=lambda *_: assigned.set())
        self.threads[1].start()
        until("the consumer has joined its group", assigned.is_set, 120)
        self.threads[0].start()

    def produce(self) -> None:
        started = time.monotonic()
        while not self.stop_producer.wait(0.02):
            while self.sent < RECORDS_PER_SECOND * (time.monotonic() - started):
                number, partition = divmod(self.sent, PARTITIONS)
                value = f"{number}:".encode().ljust(RECORD_BYTES, b"x")
                try:
                    self.producer.produce(TOPIC, value, partition=partition, on_delivery=self.delivered)
                except BufferError:
                    self.problems.append("the cluster does not keep up: the producer's queue is full")
                    return
                self.sent += 1
            self.producer.poll(0)

    def delivered(self, error: KafkaError | None, _message: Message) -> None:
        if error:
            self.problems.append(f"a record failed: {error}")
        else:
            self.acknowledged += 1

    def consume(self) -> None:
        while not self.stop_consumer.is_set():
            for message in self.consumer.consume(500, 0.2):
                if message.error():
                    self.problems.append(f"the consumer failed: {message.error()}")
                    continue
                partition, number = message.partition(), int(message.value().split(b":")[0])
                if number != self.expected[partition]:
                    self.problems.append(f"partition {partition} has record {number} in place of {self.expected[partition]}")
                self.expected[partition] = number + 1
                self.consumed += 1

    def account(self) -> None:
        self.stop_producer.set()
        self.threads[0].join()
        self.producer.flush(120)
        until("the consumer has caught up", lambda: self.problems or self.consumed >= self.acknowledged, 120)
        self.stop_consumer.set()
        self.threads[1].join()
        starts = [self.consumer.get_watermark_offsets(TopicPartition(TOPIC, index), 30)[0] for index in range(PARTITIONS)]
        log(f"{self.sent} records sent, {self.acknowledged} acknowledged, {self.consumed} consumed, {sum(starts)} expired")
        assert self.problems == [], "problems"
        assert (self.acknowledged, self.consumed) == (self.sent, self.sent), "acknowledged and consumed"
        assert all(starts), f"retention has not deleted a segment of every partition: log start offsets {starts}"

    def close(self) -> None:
        self.stop_producer.set()
        self.stop_consumer.set()
        for thread in filter(threading.Thread.is_alive, self.threads):
            thread.join()
        self.consumer.close()


class Soak:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.rss_kib: dict[int, list[int]] = {node.id: [] for node in cluster.nodes}
        self.descriptors: dict[int, list[int]] = {node.id: [] for node in cluster.nodes}
        self.idle_share = 1.0

    def run(self, minutes: float) -> None:
        log("the consumer has joined its group; the measurement begins")
        (idle, total), deadline = cpu_ticks(), time.monotonic() + 60 * minutes
        while time.monotonic() < deadline:
            for node in self.cluster.nodes:
                assert node.running(), f"node {node.id} exited with {node.process.returncode}: {node.log_tail(2)}"
                self.rss_kib[node.id].append(anonymous_kib(node.pid))
                self.descriptors[node.id].append(len(os.listdir(f"/proc/{node.pid}/fd")))
            time.sleep(SAMPLE_SECONDS)
        idle_after, total_after = cpu_ticks()
        self.idle_share = (idle_after - idle) / (total_after - total)
        for node in self.cluster.nodes:
            log(f"node {node.id}: fenced {len(self.cluster.fencings(node))} times")
        assert [reason for node in self.cluster.nodes for reason in self.cluster.fencings(node)] == [], "fencings"

    def check_saturation(self) -> None:
        log(f"the CPU was {self.idle_share:.1%} idle")
        assert self.idle_share <= IDLE_SHARE_MAX, f"the CPU was {self.idle_share:.1%} idle; use more --burners"

    def check_growth(self) -> None:
        growing = []
        figures = (("anonymous RSS in KiB", self.rss_kib, RSS_SLACK_KIB), ("descriptors", self.descriptors, DESCRIPTOR_SLACK))
        for name, samples, slack in figures:
            for node, values in samples.items():
                third = len(values) // 3
                first, second, last = (statistics.median(values[part * third:(part + 1) * third]) for part in range(3))
                line = f"node {node}: {name} {first:.0f}, {second:.0f}, {last:.0f} by thirds, at most {max(values)}"
                log(line)
                if last > second * (1 + GROWTH_SHARE) + slack:
                    growing.append(line)
        assert growing == [], "growing"

    def freeze(self) -> None:
        controller = until("an active controller", self.cluster.leader)
        node = next(node for node in self.cluster.nodes if node.id != controller)
        before = len(self.cluster.fencings(node))
        with faults.pause(node):
            started = time.monotonic()
            reason = until(f"broker {node.id} is fenced", lambda: self.cluster.fencings(node)[before:])[0]
            log(f"fenced {time.monotonic() - started:.1f} s after SIGSTOP: {reason}")
        assert faults.FENCED_EARLY in reason


def anonymous_kib(pid: int) -> int:
    """Resident memory without the binary's pages, whose eviction would hide growth."""
    return int(Path(f"/proc/{pid}/status").read_text().split("RssAnon:")[1].split()[0])


def cpu_ticks() -> tuple[int, int]:
    """The idle and the total time of the CPUs that this process may use."""
    rows = re.findall(r"^cpu(\d+) (.*)", Path("/proc/stat").read_text(), re.MULTILINE)
    ticks = [[int(word) for word in words.split()[:8]] for cpu, words in rows if int(cpu) in os.sched_getaffinity(0)]
    return sum(row[3] + row[4] for row in ticks), sum(map(sum, ticks))


def log(text: str) -> None:
    print(time.strftime("%H:%M:%S", time.gmtime()), text, flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=30, help="the duration of the overload (default 30)")
    parser.add_argument("--burners", type=int, default=4 * len(os.sched_getaffinity(0)), help="busy processes (default: four per CPU)")
    parser.add_argument("--delay-ms", type=float, default=80, help="between two nodes, in each direction (default 80)")
    parser.add_argument("--sync-ms", type=float, default=100, help="added to each fsync; writes take 2 ms longer (default 100)")
    options = parser.parse_args()
    if options.minutes < MINUTES_MIN:
        parser.error(f"--minutes must be at least {MINUTES_MIN}")
    install.ottla()
    LOGS.mkdir(parents=True, exist_ok=True)
    log(f"{options.burners} burners, {options.delay_ms:g} ms between nodes, {options.sync_ms:g} ms per fsync; logs in {LOGS}")
    with ExitStack() as cleanup:
        cluster = Cluster(["ottla"] * 3, [], SETTINGS | faults.FAST_FAILOVER, Network())
        cleanup.callback(cluster.remove)
        cleanup.callback(cluster.keep_logs, LOGS, "node")
        cluster.network.route(options.delay_ms / 1000)
        for node in cluster.nodes:
            faults.slow_disk(node, sync_ms=options.sync_ms, write_ms=2)
        create_replicated(cluster.start().address, {TOPIC: PARTITIONS})
        traffic, soak = Traffic(cluster.address), Soak(cluster)
        cleanup.callback(traffic.close)
        for _ in range(options.burners):
            # Like the nodes, each burner gets its own session, which the scheduler may treat as a group.
            burn = f"import os\nwhile os.getppid() == {os.getpid()}: sum(range(100_000))"
            burner = subprocess.Popen([sys.executable, "-c", burn], start_new_session=True)
            cleanup.callback(burner.wait)
            cleanup.callback(burner.kill)
        verdicts = [
            passes("no-broker-is-fenced", lambda: soak.run(options.minutes)),
            passes("the-cpu-is-saturated", soak.check_saturation),
            passes("memory-and-descriptors-are-flat", soak.check_growth),
            passes("every-record-is-accounted-for", traffic.account),
            passes("a-frozen-broker-is-fenced-early", soak.freeze),
        ]
    return 0 if all(verdicts) else 1
