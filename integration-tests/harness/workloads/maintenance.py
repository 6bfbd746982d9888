"""Operations on a healthy cluster under `steady_load`. Each fails if it misses its deadline."""

import itertools
import json
import random
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path

from confluent_kafka import Consumer, IsolationLevel, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from harness.admin import create_replicated
from harness.cluster import Cluster, Node
from harness.nodes import health
from harness.nodes.replicas import log_dirs, replica_dirs
from harness.queues.dead_letters import DeadLetters
from harness.waiting import until
from harness.workloads import pipes, steady_load
from harness.workloads.workloads import tool

BALANCE_SECONDS = 20
# A record that was acquired during a fault is delivered again after this time.
RECORD_LOCK_SECONDS = 30
BROKER_SETTINGS = {
    "leader.imbalance.check.interval.seconds": str(BALANCE_SECONDS),
    "log.initial.task.delay.ms": "2000",
    "log.retention.check.interval.ms": "2000",
    "log.cleaner.backoff.ms": "2000",
    "log.segment.delete.delay.ms": "2000",
    "remote.log.manager.task.interval.ms": "2000",
}


class Maintenance:
    """`step_seconds` is the time of a round trip and an fsync."""

    def __init__(self, cluster: Cluster, rejected: DeadLetters, step_seconds: float, seed: int) -> None:
        self.cluster, self.rejected, self.rng = cluster, rejected, random.Random(seed)
        # The constant part covers the brokers' backoffs, and an operation gets a hundred steps.
        self.deadline = 30 + 100 * step_seconds
        self.operations: list[Callable[[], None]] = [
            self.reassignment, self.upload, self.dead_letters, self.directory_move, self.compaction, self.transaction_markers,
            self.retention, self.rebalance, self.topic_deletion, self.graceful_restart, self.leader_balance]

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
        self.await_progress(steady_load.EXPIRING, "first file", first_file)

    def upload(self) -> None:
        """Every replica deletes what is now its active segment, which the leader must upload first."""
        self.await_progress(steady_load.TIERED, "first file", first_file)

    def dead_letters(self) -> None:
        """Every record up to the next one gets a dead letter. Kafka drops some during faults, so it is asked only for the next."""
        end, = self.end_offsets(steady_load.REJECTED, 1, IsolationLevel.READ_UNCOMMITTED)
        first = end if self.cluster.brokers[0].kind == "kafka" else 0
        health.wait_for(lambda: self.rejected.missing(range(first, end + 1)), RECORD_LOCK_SECONDS + self.deadline)

    def transaction_markers(self) -> None:
        """The last stable offsets reach the current high watermarks."""
        def problems() -> list[str]:
            stable = self.end_offsets(pipes.OUTPUT, pipes.PARTITIONS, IsolationLevel.READ_COMMITTED)
            return [f"{pipes.OUTPUT}-{index} is stable up to {stable[index]} of {end}"
                    for index, end in enumerate(ends) if stable[index] < end]

        ends = self.end_offsets(pipes.OUTPUT, pipes.PARTITIONS, IsolationLevel.READ_UNCOMMITTED)
        health.wait_for(problems, self.deadline)

    def rebalance(self) -> None:
        """A consumer receives all partitions, and then shares them with a second one."""
        def problems() -> list[str]:
            for member in members:
                member.consume(1000, 0)
            assigned = [[part.partition for part in member.assignment()] for member in members]
            is_complete = all(assigned) and sorted(itertools.chain(*assigned)) == list(range(pipes.PARTITIONS))
            return [] if is_complete else [f"the members of the {protocol} group have the partitions {assigned}"]

        # librdkafka does not repeat an OffsetFetch request after NOT_COORDINATOR, and then completes no rebalance.
        self.leader_balance()
        protocol = self.rng.choice(["classic", "consumer"])
        settings = {"bootstrap.servers": self.cluster.address, "group.id": f"rebalancing-{protocol}", "group.protocol": protocol}
        members: list[Consumer] = []
        with ExitStack() as stack:
            for _ in range(2):
                members.append(stack.enter_context(closing(Consumer(settings))))
                members[-1].subscribe([pipes.OUTPUT])
                health.wait_for(problems, self.deadline)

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
        # A JVM exits with the signal's number.
        assert (node.process and node.process.returncode) == (143 if node.kind == "kafka" else 0), f"exit status of node {node.id}"
        node.start()
        health.wait_for(lambda: health.out_of_sync(self.cluster), self.deadline)

    def leader_balance(self) -> None:
        health.wait_for(lambda: health.unbalanced(self.cluster), BALANCE_SECONDS + self.deadline)

    def end_offsets(self, topic: str, partitions: int, level: IsolationLevel) -> list[int]:
        def attempt() -> list[int]:
            admin = AdminClient({"bootstrap.servers": self.cluster.address})
            wanted = {TopicPartition(topic, index): OffsetSpec.latest() for index in range(partitions)}
            found = admin.list_offsets(wanted, isolation_level=level, request_timeout=10)
            try:
                return [found[partition].result().offset for partition in wanted]
            except KafkaException:
                # A leadership may be returning to its preferred replica.
                return []

        return list(until(f"the end offsets of {topic}", attempt, self.deadline))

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


def first_file(log: Path) -> int:
    return min(offsets(log, "*.log*"), default=0)


def cleaner_offset(log: Path) -> int:
    checkpoint = log.parent / "cleaner-offset-checkpoint"
    rows = [line.split() for line in checkpoint.read_text().splitlines()[2:]] if checkpoint.exists() else []
    return next((int(offset) for topic, index, offset in rows if f"{topic}-{index}" == log.name), 0)
