"""Derives how many cores a node could use, from the share of its CPU time that each serial stage takes.

A stage is a dedicated thread or a node-wide lock, on the node where it takes longest. One that takes a tenth of the busiest node's CPU
time is saturated when that node uses ten cores, so that is the stage's bound. The bound assumes that the mix of work stays the same on a
larger machine. A hold counts for at most 100 µs, because a longer one has most likely been preempted.

  replication    six nodes, each of which follows the five others over TLS; 16 KiB batches with three replicas; also on Apache Kafka
  transactions   three nodes; 32 producers commit five records at a time, and a consumer reads them with read_committed
  share-groups   three nodes; eight members of a share group accept single records as they arrive
  fan-out        three nodes; 30 consumers read one partition, whose lock counts as a stage

"GB" are the bytes that producers wrote to the cluster, and a "record" is one of theirs. Each record is a request in the last two
workloads. The script builds the broker with timed locks, as lock-times does.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from threading import Event

from confluent_kafka import Consumer, ShareConsumer, TopicPartition

from benchmarks import lock_times
from benchmarks.suite import BenchmarkError, brokers, generator, kbench, machine, page, probe, setup, stages
from benchmarks.suite.brokers import Deployment
from benchmarks.suite.generator import RECORD_BYTES, Traffic

from harness import install

# The nodes write their lock tables every second.
TABLE_SECONDS = 1.5
SINGLE_RECORDS: kbench.Properties = {"linger.ms": 0, "batch.num.messages": 1}
# Runs the load for some seconds, and returns the records that it produced.
Run = Callable[[float], float]


def produce(side: Deployment, topic: str, partitions: int, rate: int, settings: kbench.Properties) -> Run:
    def run(seconds: float) -> float:
        with kbench.start("steady", side.address, topic, "-p", partitions, "-r", rate, "-R", producer=settings) as client:
            client.signal()
            time.sleep(seconds)
            return client.finish()["records"]

    return run


@contextmanager
def replication(side: Deployment) -> Iterator[Run]:
    ids = [node.id for node in side.nodes]
    # The replicas of a partition are one and two, three and four, or five and one positions behind its leader.
    assignment = [[ids[(leader + step) % len(ids)] for step in (0, *steps)]
                  for steps in ((1, 2), (3, 4), (5, 1), (2, 3), (4, 5)) for leader in range(len(ids))]
    plan = ",".join(":".join(map(str, replicas)) for replicas in assignment)
    subprocess.run([os.environ["OTTLA_BIN"], "kafka-topics", "--bootstrap-server", side.address, "--create", "--topic", "replicated",
                    "--replica-assignment", plan], check=True, stdout=subprocess.DEVNULL)
    probe.wait_for("the topic", lambda: all(probe.is_served(node.address, {"replicated": len(assignment)}) for node in side.nodes))
    yield produce(side, "replicated", len(assignment), 8000, {"linger.ms": 100, "batch.size": 16384})


@contextmanager
def transactions(side: Deployment) -> Iterator[Run]:
    traffic = Traffic(1500, producers=32, keys=1000, transaction_records=5, consumer={"isolation.level": "read_committed"})

    def run(seconds: float) -> float:
        time.sleep(seconds)
        return traffic.rate * seconds

    with generator.start(side, side.shared_topic(12), traffic) as load:
        yield run
        load.finish()


@contextmanager
def in_threads(count: int, work: Callable[[Event], int]) -> Iterator[None]:
    """Runs consumers until the `with` block ends. Each returns its records, and must have received some."""
    is_done = Event()
    with ThreadPoolExecutor(count) as pool:
        results = [pool.submit(work, is_done) for _ in range(count)]
        try:
            yield
        finally:
            is_done.set()
    if not all(result.result() for result in results):
        raise BenchmarkError("a consumer received no record")


@contextmanager
def share_groups(side: Deployment) -> Iterator[Run]:
    topic = side.shared_topic(12)

    def consume(is_done: Event) -> int:
        records = 0
        with ShareConsumer({"bootstrap.servers": side.address, "group.id": "workers", "log_level": 0}) as consumer:
            consumer.subscribe([topic])
            while not is_done.is_set():
                records += sum(not message.error() for message in consumer.poll(0.2))
        return records

    with in_threads(8, consume):
        yield produce(side, topic, 12, 600, SINGLE_RECORDS)


@contextmanager
def fan_out(side: Deployment) -> Iterator[Run]:
    topic = side.shared_topic(1)

    def consume(is_done: Event) -> int:
        records = 0
        with closing(Consumer({"bootstrap.servers": side.address, "group.id": "unused", "enable.auto.commit": False})) as consumer:
            consumer.assign([TopicPartition(topic, 0, 0)])
            while not is_done.is_set():
                records += sum(not message.error() for message in consumer.consume(1000, 0.2))
        return records

    with in_threads(30, consume):
        yield produce(side, topic, 1, 200, SINGLE_RECORDS)


@dataclass
class Workload:
    load: Callable[[Deployment], AbstractContextManager[Run]]
    nodes: int = 3
    configure: Callable[[Deployment], None] = lambda _: None
    has_one_partition: bool = False
    runs_on_kafka: bool = False


WORKLOADS = {
    "replication": Workload(replication, 6, Deployment.replicate_over_tls, runs_on_kafka=True),
    "transactions": Workload(transactions),
    "share-groups": Workload(share_groups),
    "fan-out": Workload(fan_out, has_one_partition=True),
}


def measure(name: str, kind: str, options: argparse.Namespace, tables: Path) -> list[list[str]]:
    workload = WORKLOADS[name]
    with brokers.running([kind], workload.nodes, f"stages-{name}", configure=workload.configure) as sides, \
            workload.load(sides[kind]) as run:
        pids = sides[kind].pids

        def read() -> list[tuple[float, stages.Seconds]]:
            time.sleep(TABLE_SECONDS)
            return [(machine.cpu_seconds([pid]) - machine.compiler_seconds([pid]), stages.read(pid, tables, workload.has_one_partition))
                    for pid in pids]

        run(options.kafka_warm_up if kind == "kafka" else 5)
        before = read()
        records = run(options.seconds)
        after = read()
    generator.stop()
    cpu = max(cpu_after - cpu_before for (cpu_before, _), (cpu_after, _) in zip(before, after, strict=True))
    longest: stages.Seconds = {}
    for (_, stages_before), (_, stages_after) in zip(before, after, strict=True):
        for stage, seconds in stages.busiest(stages_before, stages_after).items():
            longest[stage] = max(longest.get(stage, 0.0), seconds)
    ranked = sorted(longest.items(), key=lambda item: -item[1])[:options.rows]
    return [[name, kind, f"{stage.kind} `{stage.name}`", f"{1e9 * seconds / (records * RECORD_BYTES):.3f}",
             f"{1e6 * seconds / records:.2f}", f"{cpu / seconds:.1f}"] for stage, seconds in ranked if seconds > 0]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", metavar="WORKLOAD,...", default=",".join(WORKLOADS), help=f"default: {', '.join(WORKLOADS)}")
    parser.add_argument("--profile", default="release", help="the Cargo profile (default: release)")
    parser.add_argument("--binary", type=Path, help="a broker that is already built; an ordinary build reports only its threads")
    parser.add_argument("--seconds", type=float, default=20, help="of each measurement (default: 20)")
    parser.add_argument("--kafka-warm-up", type=float, default=180, help="in seconds (default: 180); 0 omits Kafka")
    parser.add_argument("--rows", type=int, default=4, help="the stages to show per workload (default: 4)")
    options = parser.parse_args()
    if unknown := set(options.only.split(",")) - set(WORKLOADS):
        parser.error(f"unknown workloads: {', '.join(sorted(unknown))}; choose from {', '.join(WORKLOADS)}")
    os.environ["OTTLA_BIN"] = str((options.binary or lock_times.build(options.profile)).resolve())
    setup.install_parts("kafka")
    rows = []
    with tempfile.TemporaryDirectory(prefix="lock-times-") as tables:
        os.environ["OTTLA_LOCK_TIMES"] = tables
        for name in options.only.split(","):
            for kind in ["ottla"] + ["kafka"] * (WORKLOADS[name].runs_on_kafka and options.kafka_warm_up > 0):
                rows += measure(name, kind, options, Path(tables))
    print(page.table(["Workload", "Broker", "Stage", "s/GB", "µs/record", "Bound, cores"], rows, 3))


if __name__ == "__main__":
    try:
        main()
    except (BenchmarkError, install.InstallError) as error:
        sys.exit(f"error: {error}")
