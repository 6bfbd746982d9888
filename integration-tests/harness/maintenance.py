"""Operations on a healthy cluster under `steady_load`. Each fails if it misses its deadline."""

import json
import random
from collections.abc import Callable
from pathlib import Path

from harness import health, steady_load
from harness.admin import create_replicated
from harness.cluster import Cluster, Node
from harness.replicas import log_dirs, replica_dirs
from harness.workloads import tool

BALANCE_SECONDS = 20
BROKER_SETTINGS = {
    "leader.imbalance.check.interval.seconds": str(BALANCE_SECONDS),
    "log.initial.task.delay.ms": "2000",
    "log.retention.check.interval.ms": "2000",
    "log.cleaner.backoff.ms": "2000",
    "log.segment.delete.delay.ms": "2000",
}


class Maintenance:
    """`step_seconds` is the time of a round trip and an fsync."""

    def __init__(self, cluster: Cluster, step_seconds: float, seed: int) -> None:
        self.cluster, self.rng = cluster, random.Random(seed)
        # The constant part covers the brokers' backoffs, and an operation gets a hundred steps.
        self.deadline = 30 + 100 * step_seconds
        self.operations: list[Callable[[], None]] = [
            self.reassignment, self.directory_move, self.compaction, self.retention, self.topic_deletion, self.graceful_restart,
            self.leader_balance]

    def reassignment(self) -> None:
        """Moves a partition to one replica, and then to three."""
        topic = self.rng.choice(list(steady_load.TOPICS.values()))
        brokers = self.rng.sample([node.id for node in self.cluster.brokers], 3)
        for replicas in (brokers[:1], brokers):
            self.execute(topic, replicas)
            self.await_replicas(topic, replicas)

    def directory_move(self) -> None:
        """Moves each replica of a partition to its broker's other log directory."""
        topic = self.rng.choice(list(steady_load.TOPIC_SETTINGS))
        targets = {node: next(other for other in log_dirs(node) if other != log.parent) for node, log in self.logs(topic).items()}
        self.execute(topic, [node.id for node in targets], [str(target) for target in targets.values()])
        health.wait_for(lambda: [f"{topic} is not only in {target}" for node, target in targets.items()
                                 if replica_dirs(node, topic, 0) != [target / f"{topic}-0"]], self.deadline)

    def compaction(self) -> None:
        """Every replica compacts what is now its active segment."""
        self.await_progress(steady_load.COMPACTED, "cleaner offset", cleaner_offset)

    def retention(self) -> None:
        """Every replica deletes what is now its active segment."""
        self.await_progress(steady_load.EXPIRING, "first file", lambda log: min(offsets(log, "*.log*"), default=0))

    def topic_deletion(self) -> None:
        def remaining() -> list[str]:
            return [f"{path} remains" for node in self.cluster.brokers for root in log_dirs(node) for path in root.glob("doomed-*")]

        count = len(self.cluster.brokers)
        create_replicated(self.cluster.address, {"doomed": count})
        health.wait_for(lambda: [] if len(remaining()) == 3 * count else ["the topic lacks logs"], self.deadline)
        tool(self.cluster.address, "kafka-topics --delete --topic doomed")
        health.wait_for(remaining, self.deadline)

    def graceful_restart(self) -> None:
        """A broker completes its controlled shutdown, and joins all its ISRs after its start."""
        node = self.rng.choice(self.cluster.brokers)
        node.stop(self.deadline)
        node.start()
        health.wait_for(lambda: health.out_of_sync(self.cluster), self.deadline)

    def leader_balance(self) -> None:
        health.wait_for(lambda: health.unbalanced(self.cluster), BALANCE_SECONDS + self.deadline)

    def logs(self, topic: str) -> dict[Node, Path]:
        """The logs of the topic's partition, in the order of its replicas."""
        nodes = {node.id: node for node in self.cluster.brokers}
        replicas = health.topics(self.cluster.address)[topic][0].replicas
        return {nodes[number]: replica_dirs(nodes[number], topic, 0)[0] for number in replicas}

    def execute(self, topic: str, replicas: list[int], dirs: list[str] | None = None) -> None:
        plan = self.cluster.directory / "reassignment.json"
        partition = {"topic": topic, "partition": 0, "replicas": replicas, "log_dirs": dirs or ["any"] * len(replicas)}
        plan.write_text(json.dumps({"version": 1, "partitions": [partition]}))
        tool(self.cluster.address, f"kafka-reassign-partitions --execute --reassignment-json-file {plan}")

    def await_replicas(self, topic: str, replicas: list[int]) -> None:
        def problems() -> list[str]:
            views = [health.topics(node.address)[topic][0] for node in self.cluster.brokers]
            return [f"{topic} has replicas {view.replicas} and ISR {view.isrs} instead of {replicas}"
                    for view in views if view.replicas != replicas or set(view.isrs) != set(replicas)]

        health.wait_for(problems, self.deadline)

    def await_progress(self, topic: str, what: str, position: Callable[[Path], int]) -> None:
        active = {log: max(offsets(log, "*.log")) for log in self.logs(topic).values()}
        health.wait_for(lambda: [f"the {what} of {log} has not passed {base}" for log, base in active.items() if position(log) <= base],
                        2 * steady_load.ROLL_SECONDS + self.deadline)


def offsets(log: Path, pattern: str) -> list[int]:
    return [int(path.name.split(".")[0]) for path in log.glob(pattern) if path.suffix != ".corrupt"]


def cleaner_offset(log: Path) -> int:
    checkpoint = log.parent / "cleaner-offset-checkpoint"
    rows = [line.split() for line in checkpoint.read_text().splitlines()[2:]] if checkpoint.exists() else []
    return next((int(offset) for topic, index, offset in rows if f"{topic}-{index}" == log.name), 0)
