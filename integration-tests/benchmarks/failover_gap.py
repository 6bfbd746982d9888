"""Measures the longest time, in milliseconds, for which a partition of a three-node cluster acknowledges no records.

Faults: `leader` kills a node that is not the active controller, `quorum` kills the active controller, `restart` is a
rolling restart, and `all` kills all three nodes and restarts them together. The silent faults are `freeze` and
`freeze-quorum`, which stop the same nodes with SIGSTOP, and `cut` and `cut-quorum`, which drop all their packets and need
root. Every node leads a partition.
The producer is idempotent, with acks=all and linger.ms=5. A client notices a silent fault only by its own timeouts, so
for those faults it has the settings of docs/FAILOVER.md, unless --default-timeouts is given. Ottla runs the silent faults
on a second cluster with ottla.fast.failover.enable=true, unless --no-fast-failover is given.
Prints minimum / median / maximum of the rounds.
"""

import argparse
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from benchmarks.suite import setup

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic, PartitionMetadata

from harness import install
from harness.broker import START_SECONDS
from harness.cluster import Cluster, Node
from harness.faults.network import Network
from harness.waiting import until

TOPIC = "failover-gap"
FAULTS = ("leader", "quorum", "restart", "all", "freeze", "freeze-quorum")
SILENT_FAULTS = ("freeze", "freeze-quorum", "cut", "cut-quorum")
PRODUCER = {"acks": "all", "enable.idempotence": "true", "linger.ms": "5"}
SHORT_TIMEOUTS = {
    "librdkafka": {"socket.timeout.ms": "1500", "topic.metadata.refresh.interval.ms": "250", "metadata.max.age.ms": "900000"},
    "java": {"request.timeout.ms": "1500", "metadata.max.age.ms": "250"},
}
# A broker that returns within its session makes the controller more patient in the next round.
SILENT_SECONDS = 12
SETTINGS = {"min.insync.replicas": "2"}
FAST_FAILOVER = {"ottla.fast.failover.enable": "true"}
# Records per second, over all partitions.
RATE = 1000


class Steady:
    """A producer, and the longest gap between two acknowledgements of a partition."""

    def __init__(self, client: str, settings: dict[str, str], partitions: int) -> None:
        self.settings = settings
        self.partitions = partitions
        self.last: dict[int | None, float] = {}
        self.gap = 0.0
        self.failed: list[str] = []
        self.stop = threading.Event()
        self.thread = threading.Thread(target=self.run_java if client == "java" else self.run_librdkafka, daemon=True)
        self.thread.start()

    def delivered(self, partition: int | None, error: object) -> None:
        now = time.monotonic()
        if error:
            self.failed.append(str(error))
        self.gap = max(self.gap, now - self.last.get(partition, now))
        self.last[partition] = now

    def run_librdkafka(self) -> None:
        producer = Producer({**self.settings, "log_level": 0})
        number = 0
        while not self.stop.is_set():
            producer.produce(TOPIC, b"x" * 1024, partition=number % self.partitions,
                             on_delivery=lambda error, message: self.delivered(message.partition(), error))
            number += 1
            producer.poll(1 / RATE)
        producer.flush(120)

    def run_java(self) -> None:
        command = [*install.JAVA, "-cp", install.jars("clients"), str(Path(__file__).with_name("FailoverProducer.java")),
                   TOPIC, str(self.partitions), *(f"{key}={value}" for key, value in self.settings.items())]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as java:
            assert java.stdin and java.stdout
            for line in java.stdout:
                partition, error = line.split(" ", 1)
                self.delivered(int(partition), error.strip())
                if self.stop.is_set():
                    java.stdin.close()

    def wait_for_acks(self) -> None:
        """Waits until every partition acknowledges again."""
        since = time.monotonic()
        until("acknowledgements", lambda: len(self.last) == self.partitions and min(self.last.values()) > since, 120)

    def take_gap(self) -> float:
        gap, self.gap = 1000 * self.gap, 0.0
        return gap


def silence(fault: str, node: Node, steady: Steady) -> None:
    """Freezes the node or cuts it off, until every partition acknowledges again."""
    is_frozen = fault.startswith("freeze")
    node.pause() if is_frozen else node.cluster.network.cut(node.id)
    time.sleep(SILENT_SECONDS)
    steady.wait_for_acks()
    node.resume() if is_frozen else node.cluster.network.heal(node.id)


def inject(fault: str, cluster: Cluster, controller: int, wait: Callable[[], None]) -> None:
    """Injects one fault, and returns when all replicas are in sync."""
    if fault == "restart":
        for node in cluster.nodes:
            node.stop()
            node.start()
            wait()
        return
    others = [node for node in cluster.nodes if node.id != controller]
    victims = {"leader": others[:1], "quorum": [node for node in cluster.nodes if node.id == controller]}
    killed = victims.get(fault, cluster.nodes)
    for node in killed:
        node.kill()
    if fault != "all":
        time.sleep(20)
    for node in killed:
        node.launch()
    for node in killed:
        node.wait_ready(START_SECONDS)
    wait()


def measure(faults: list[str], settings: dict[str, str], options: argparse.Namespace) -> list[str]:
    """Prints the gaps of the faults on a new cluster, and returns the errors of the records that failed."""
    network = Network() if any(fault.startswith("cut") for fault in faults) else None
    cluster = Cluster([options.kind] * 3, [], settings, network)
    try:
        cluster.start()
        admin = AdminClient({"bootstrap.servers": cluster.address, "log_level": 0})
        admin.create_topics([NewTopic(TOPIC, 3, 3)])[TOPIC].result(60)

        def partitions() -> Iterable[PartitionMetadata]:
            return admin.list_topics(TOPIC, timeout=10).topics[TOPIC].partitions.values()

        def wait() -> None:
            until("all replicas are in sync", lambda: [len(one.isrs) for one in partitions()] == [3] * 3, 180)

        def lead() -> None:
            """Moves leadership back to the preferred replicas."""
            subprocess.run([setup.ottla(), "kafka-leader-election", "--bootstrap-server", cluster.address,
                            "--election-type", "preferred", "--all-topic-partitions"], check=True, stdout=subprocess.DEVNULL)
            until("every node leads a partition", lambda: len({one.leader for one in partitions()}) == 3, 60)

        wait()
        failed = []
        for fault in faults:
            timeouts = SHORT_TIMEOUTS[options.client] if fault in SILENT_FAULTS and not options.default_timeouts else {}
            steady = Steady(options.client, {"bootstrap.servers": cluster.address, **PRODUCER, **timeouts}, 3)
            gaps = []
            for _ in range(options.rounds):
                lead()
                steady.wait_for_acks()
                time.sleep(2)
                steady.take_gap()
                controller = cluster.leader()
                if fault in SILENT_FAULTS:
                    silence(fault, next(node for node in cluster.nodes if (node.id == controller) == fault.endswith("quorum")), steady)
                    wait()
                else:
                    inject(fault, cluster, controller, wait)
                steady.wait_for_acks()
                gaps.append(steady.take_gap())
            print(f"{options.kind}, {fault}: {min(gaps):.0f} / {statistics.median(gaps):.0f} / {max(gaps):.0f} ms "
                  f"({', '.join(f'{gap:.0f}' for gap in gaps)})", flush=True)
            steady.stop.set()
            steady.thread.join(150)
            failed += steady.failed
        return failed
    finally:
        cluster.remove()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kind", choices=["ottla", "kafka"], default="ottla")
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument("--of", default=",".join(FAULTS), metavar="FAULT,...", help=f"default: {','.join(FAULTS)}")
    parser.add_argument("--client", choices=list(SHORT_TIMEOUTS), default="librdkafka")
    parser.add_argument("--default-timeouts", action="store_true", help="keep the client's default timeouts in silent faults")
    parser.add_argument("--no-fast-failover", action="store_true", help="keep Ottla's default settings in silent faults")
    options = parser.parse_args()
    faults = options.of.split(",")
    if unknown := set(faults) - {*FAULTS, *SILENT_FAULTS}:
        parser.error(f"unknown faults: {', '.join(unknown)}")
    setup.ottla()
    if options.kind == "kafka":
        setup.install_parts("kafka")
    if options.client == "java":
        install.resolve_jars("clients")
    fast = [fault for fault in faults if fault in SILENT_FAULTS and options.kind == "ottla" and not options.no_fast_failover]
    failed = []
    if others := [fault for fault in faults if fault not in fast]:
        failed += measure(others, SETTINGS, options)
    if fast:
        failed += measure(fast, SETTINGS | FAST_FAILOVER, options)
    print(f"{len(failed)} records failed{': ' + failed[0] if failed else ''}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
