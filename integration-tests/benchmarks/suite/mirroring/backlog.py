"""Measures the throughput and the CPU time of a warm copier while it copies a backlog."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka import Producer

from benchmarks.suite import kbench, link, machine, probe
from benchmarks.suite.mirroring import clusters, copiers
from benchmarks.suite.mirroring.clusters import RECORD_BYTES, Clusters
from benchmarks.suite.mirroring.copiers import Copier
from benchmarks.suite.results import number

MIRROR, MIRROR_MAKER = "ottla mirror", "MirrorMaker 2"
PARTITIONS, ROUND_TRIP_MS, POLL_SECONDS = 12, 80, 0.01
# The Java producer's default. Larger batches would favor the mirror, which does not decode records.
BATCH_BYTES = 16_384


@dataclass
class Workload:
    backlog_mib: int
    rounds: int
    compression: str
    tasks: int


@dataclass
class Round:
    mb_per_second: float
    cpu_seconds_per_gb: float


class Backlog:
    """A source topic that receives one backlog per round. The counts are per partition."""

    def __init__(self, pair: Clusters, workload: Workload) -> None:
        self.address, self.workload = pair.source.address, workload
        self.topic = pair.source.create_topic(PARTITIONS, ())
        self.round_records = workload.backlog_mib * machine.MIB // RECORD_BYTES // PARTITIONS
        self.records = self.markers = 0
        self.producer = Producer({"bootstrap.servers": self.address, "transactional.id": self.topic, "transaction.timeout.ms": 600_000,
                                  "log_level": 2})
        self.producer.init_transactions(probe.TIMEOUT_SECONDS)

    def write(self) -> None:
        """Writes a backlog behind an open transaction, which hides it from the copier until `release`."""
        self.producer.begin_transaction()
        for partition in range(PARTITIONS):
            self.producer.produce(self.topic, bytes(RECORD_BYTES), partition=partition)
        self.producer.flush()
        # Each partition has the transaction's record, and gets another when kbench connects.
        count = (self.round_records - 2) * PARTITIONS
        with kbench.start("produce", self.address, self.topic, "-p", PARTITIONS, "-R", "-s", RECORD_BYTES, "-n", count,
                          producer={"batch.size": BATCH_BYTES, "compression.type": self.workload.compression}) as client:
            client.finish()
        self.records += self.round_records

    def release(self) -> None:
        self.producer.commit_transaction(probe.TIMEOUT_SECONDS)
        self.markers += 1


@dataclass
class Trial:
    name: str
    copier: Copier
    backlog: Backlog
    other_pids: list[int]

    def wait(self) -> None:
        end = self.backlog.records + (self.backlog.markers if self.name == MIRROR else 0)
        self.copier.wait_for({self.backlog.topic: [end] * PARTITIONS}, POLL_SECONDS)

    def round(self, label: str) -> Round:
        self.backlog.write()
        os.sync()
        machine.touch_memory(self.backlog.workload.backlog_mib)
        with machine.Meter([self.copier.process.pid], self.other_pids) as meter:
            self.backlog.release()
            self.wait()
        size = self.backlog.round_records * PARTITIONS * RECORD_BYTES
        result = Round(size / 1e6 / meter.seconds, meter.cpu / (size / 1e9))
        print(f"{self.name}, {label}: {number(result.mb_per_second)} MB/s, {number(result.cpu_seconds_per_gb)} CPU s/GB "
              f"without {meter.compiler:.1f} s of JIT compilation, {meter.noise:.1f} cores of noise", flush=True)
        return result


@contextmanager
def started(name: str, pair: Clusters, workload: Workload, link_pid: int) -> Iterator[Trial]:
    """A running copier with a topic of its own, which is deleted after the `with` block."""
    backlog = Backlog(pair, workload)
    if name == MIRROR:
        command = copiers.mirror_command(pair, "run", backlog.topic)
    else:
        command = copiers.mirror_maker_command(pair, backlog.topic, workload.tasks, workload.compression)
    with copiers.running(pair, command, name.lower().replace(" ", "-")) as copier:
        trial = Trial(name, copier, backlog, [*pair.pids, link_pid])
        trial.wait()
        yield trial
        if name == MIRROR:
            copiers.verify(pair, backlog.records * PARTITIONS)
    for side in (pair.source, pair.destination):
        probe.delete_topic(side.address, backlog.topic)
        side.quiesce()


def measure(workload: Workload) -> dict[int, dict[str, list[Round]]]:
    """The rounds by round trip time and copier."""
    results: dict[int, dict[str, list[Round]]] = {0: {}, ROUND_TRIP_MS: {}}
    with link.namespace() as network, clusters.running("mirror") as pair:
        # A round stands for a part of a long copy, in which TCP's congestion window stays open.
        Path("/proc/sys/net/ipv4/tcp_slow_start_after_idle").write_text("0")
        network.add_port(pair.remote_port)
        for name in (MIRROR, MIRROR_MAKER):
            with started(name, pair, workload, network.process.pid) as trial:
                for _ in range(workload.rounds):
                    trial.round("warm-up")
                results[0][name] = [trial.round("0 ms") for _ in range(workload.rounds)]
                with network.delayed(ROUND_TRIP_MS, pair.remote_port):
                    trial.round(f"warm-up at {ROUND_TRIP_MS} ms")
                    results[ROUND_TRIP_MS][name] = [trial.round(f"{ROUND_TRIP_MS} ms") for _ in range(workload.rounds)]
    return results
