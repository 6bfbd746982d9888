"""Three distant brokers and a controller, on which operations are timed under load."""

import json
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic, PartitionMetadata

from harness.broker import START_SECONDS
from harness.cluster import CONTROLLER, Cluster, Node
from harness.faults.network import Network
from benchmarks.suite import setup
from benchmarks.suite.busy.producers import Producers
from benchmarks.suite.failures import concurrently, verify
from benchmarks.suite.failures.disks import SlowFsync
from benchmarks.suite.failures.trial import log

ROUND_TRIPS_MS = {
    "10ms": {(1, 2): 10, (1, 3): 10, (2, 3): 10},
    "80ms": {(1, 2): 80, (1, 3): 80, (2, 3): 80},
    "uneven": {(1, 2): 10, (1, 3): 80, (2, 3): 40},
}
# The `acks=1` producers' rate is the higher of these two, for the longest round trip.
RECORDS_PER_SECOND, RECORDS_PER_ROUND_TRIP = 200, 5
# The load runs this long before each operation, which gives a new or restarted replica a backlog.
BACKLOG_SECONDS = 2
POLL_SECONDS = 0.05

Assignment = list[list[int]]


@dataclass(frozen=True)
class Timing:
    seconds: float
    gap_seconds: float
    has_finished: bool

    def __str__(self) -> str:
        return f"{self.seconds:.1f} ({self.gap_seconds:.1f})" if self.has_finished else f"> {self.seconds:.0f}"


class BusyCluster:
    """Broker 1 is beside the controller, has two log directories, and never stops."""

    def __init__(self, system: str, latency: str, timeout_seconds: float, logs: Path, cleanup: ExitStack) -> None:
        self.round_trips_ms, self.timeout_seconds, self.cleanup = ROUND_TRIPS_MS[latency], timeout_seconds, cleanup
        self.timings: dict[str, Timing] = {}
        self.problems: list[str] = []
        self.commands: list[subprocess.Popen[bytes]] = []
        logs.mkdir(parents=True, exist_ok=True)
        self.network = Network()
        cleanup.callback(self.network.remove)
        # Two brokers remain after the drain.
        self.cluster = Cluster([system] * 3, [system], {"offsets.topic.replication.factor": 2}, self.network)
        cleanup.callback(self.cluster.remove)
        cleanup.callback(self.cluster.keep_logs, logs, "node")
        self.command_log = cleanup.enter_context(open(logs / "commands.log", "wb"))
        self.brokers: dict[int, Node] = {node.id: node for node in self.cluster.brokers}
        self.address = self.brokers[1].address
        self.log_dirs = [self.brokers[1].directory / name for name in ("data", "data-2")]
        self.brokers[1].settings["log.dirs"] = ",".join(map(str, self.log_dirs))
        self.fsync = SlowFsync(self.brokers[1])

    def start(self) -> None:
        log(f"starting {self.brokers[1].kind} with the round trips {self.round_trips_ms}")
        links = {pair: millis / 2000 for pair, millis in self.round_trips_ms.items()}
        self.network.route(0, links | {(CONTROLLER, other): links[1, other] for other in (2, 3)})
        concurrently(Node.start, self.cluster.nodes)
        self.admin = AdminClient({"bootstrap.servers": self.address, "log_level": 0})
        expect(lambda: len(self.admin.list_topics(timeout=30).brokers) == 3, "all brokers are unfenced")

    @contextmanager
    def load(self, topic: str, assignment: Assignment, *, leaders_change: bool, bytes_per_second: int = 0) -> Iterator[None]:
        """Produces to a new topic during the block, then verifies and deletes it."""
        self.topic = topic
        self.admin.create_topics([NewTopic(topic, len(assignment), replica_assignment=assignment)])[topic].result(60)
        expect(lambda: self.is_in_sync(assignment), f"the replicas of {topic} are in sync")
        rate = max(RECORDS_PER_SECOND, RECORDS_PER_ROUND_TRIP * 1000 / max(self.round_trips_ms.values()))
        self.producers = Producers(self.address, topic, len(assignment), rate=rate, bytes_per_second=bytes_per_second)
        try:
            self._await_writes()
            yield
        finally:
            self.producers.stop()
        expect(self.have_commands_ended, "the commands end")
        self.problems += self.producers.problems(leaders_change)
        self.admin.delete_topics([topic])[topic].result(60)

    def measure(self, operation: str, begin: Callable[[], object], is_done: Callable[[], bool]) -> None:
        time.sleep(BACKLOG_SECONDS)
        verify(not is_done(), f"the operation {operation!r} has something to do")
        self.producers.take_gap_seconds()
        started = time.monotonic()
        begin()
        has_finished = wait(is_done, self.timeout_seconds)
        seconds = time.monotonic() - started
        if not has_finished:
            state = [(partition.replicas, partition.isrs) for partition in self.partitions()]
            self.problems.append(f"{operation}: not finished after {seconds:.0f} s; replicas and ISRs: {state}")
        self._await_writes()
        self.timings[operation] = Timing(seconds, self.producers.take_gap_seconds(), has_finished)
        log(f"{operation}: {self.timings[operation]}")

    def partitions(self) -> list[PartitionMetadata]:
        """The loaded topic's partitions in order; empty without a response."""
        try:
            return [partition for _, partition in sorted(self.admin.list_topics(timeout=3).topics[self.topic].partitions.items())]
        except (KafkaException, KeyError):
            return []

    def is_in_sync(self, assignment: Assignment) -> bool:
        """Whether the partitions have exactly these replicas, all in the ISR."""
        return [(set(one.replicas), set(one.isrs)) for one in self.partitions()] == [(set(ids), set(ids)) for ids in assignment]

    def reassign(self, replicas: list[int], log_dirs: list[str] | None = None) -> None:
        """Starts the reassignment of the first partition."""
        plan = self.cluster.directory / "reassignment.json"
        partition = {"topic": self.topic, "partition": 0, "replicas": replicas, "log_dirs": log_dirs or ["any"] * len(replicas)}
        plan.write_text(json.dumps({"version": 1, "partitions": [partition]}))
        self.spawn("kafka-reassign-partitions", "--bootstrap-server", self.address, "--execute", "--reassignment-json-file", str(plan))

    def spawn(self, *arguments: str) -> None:
        """Starts Ottla's CLI, which works with both systems."""
        command = subprocess.Popen([setup.ottla(), *arguments], stdin=subprocess.DEVNULL, stdout=self.command_log, stderr=self.command_log)
        self.commands.append(self.cleanup.enter_context(command))
        self.cleanup.callback(command.kill)

    def have_commands_ended(self) -> bool:
        statuses = [command.poll() for command in self.commands]
        verify(not any(statuses), f"the commands in {self.command_log.name} succeed")
        return None not in statuses

    def _await_writes(self) -> None:
        sent = self.producers.sent()
        expect(lambda: self.producers.have_passed(sent), "all producers get acknowledgements")


def wait(condition: Callable[[], bool], seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_SECONDS)
    return True


def expect(condition: Callable[[], bool], claim: str) -> None:
    verify(wait(condition, START_SECONDS), claim)
