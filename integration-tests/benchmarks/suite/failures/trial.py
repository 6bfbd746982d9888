"""One run of a schedule: the cluster, its service manager and its operator."""

import re
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic, PartitionMetadata

from harness.broker import START_SECONDS
from harness.cluster import Cluster, Node
from harness.faults.network import Network
from benchmarks.suite import setup
from benchmarks.suite.failures import concurrently, verify
from benchmarks.suite.failures.results import Result
from benchmarks.suite.failures.workload import PARTITIONS, TOPIC, Workload

# The operator's wait exceeds the default session, replica lag, request and unclean recovery timeouts.
OPERATOR_WAIT_SECONDS = 60
# The wait after a remedy exceeds `log.segment.delete.delay.ms`.
REMEDY_WAIT_SECONDS = 90
RESTART_DELAY_SECONDS = 5


@dataclass(frozen=True)
class Remedy:
    """One operator step. `apply` returns false if its command failed."""

    name: str
    apply: Callable[[], bool]


class Trial:
    """A schedule calls `create`, prepares the nodes, calls `start`, and injects its faults. `finish` then measures the recovery."""

    def __init__(self, system: str, logs: Path, cleanup: ExitStack) -> None:
        self.system, self.logs, self.cleanup = system, logs, cleanup
        self.network = Network()
        self.remedies: list[Remedy] = []
        # Counts the lost records of other producers than the steady one, after the recovery.
        self.count_other_losses: Callable[[], int] = lambda: 0
        # The nodes that should run, and when the service manager restarts those that have exited.
        self.enabled: set[Node] = set()
        self.restart_at: dict[Node, float] = {}

    def create(self, *, brokers: int = 3, dedicated_controllers: int = 0, bridged: bool = False) -> Cluster:
        self.cluster = Cluster([self.system] * brokers, [self.system] * dedicated_controllers, network=self.network if bridged else None)
        self.cleanup.callback(self.cluster.remove)
        self.cleanup.callback(self.cluster.keep_logs, self.logs, "node")
        return self.cluster

    def start(self, topic_settings: dict[str, str] | None = None) -> None:
        """Starts the nodes and the producer. Every broker leads a partition."""
        self.launch(*self.cluster.nodes)
        for node in self.cluster.nodes:
            node.wait_ready(START_SECONDS)
        ids = [node.id for node in self.cluster.brokers]
        self.expect(lambda: len(self.admin().list_topics(timeout=30).brokers) == len(ids), "all brokers are unfenced")
        assignment = [[ids[(partition + replica) % len(ids)] for replica in range(3)] for partition in range(PARTITIONS)]
        settings = {"min.insync.replicas": "2", **(topic_settings or {})}
        self.create_topic(NewTopic(TOPIC, PARTITIONS, replica_assignment=assignment, config=settings))
        self.expect(self.is_in_sync, "all replicas are in sync")
        self.workload = Workload(self.cluster.address, self.logs / "producer.log")
        self.cleanup.callback(self.workload.stop)
        self.expect_writes()
        self.hold(2)
        verify({partition.leader for partition in self.partitions()} == set(ids), "every broker leads a partition")
        self.started_ns = time.monotonic_ns()
        log("the measurement starts")

    def finish(self) -> Result:
        """Waits for the recovery, applies remedies only as long as it does not come, and reads the records back."""
        steps = []
        problem = self._await_recovery(OPERATOR_WAIT_SECONDS)
        for remedy in self.remedies:
            if problem is None:
                break
            log(f"operator step: {remedy.name}")
            if remedy.apply():
                steps.append(remedy.name)
                problem = self._await_recovery(REMEDY_WAIT_SECONDS)
            else:
                steps.append(f"{remedy.name} (fails)")
        is_writable = self._await_writes(5)
        gap_seconds = self.workload.longest_gap_seconds(self.started_ns)
        self.workload.stop()
        lost = self.workload.count_lost() + self.count_other_losses() if is_writable else None
        return Result(gap_seconds, len(self.workload.acks), lost, steps, problem)

    def launch(self, *nodes: Node) -> None:
        log(f"starting nodes {[node.id for node in nodes]}")
        concurrently(Node.launch, nodes)
        self.enabled.update(nodes)

    def shut_down(self, node: Node) -> None:
        self._disable([node], "shutting down")
        node.stop()
        # A JVM exits with 128 + SIGTERM.
        verify(node.process and node.process.returncode in (0, 143), f"node {node.id} shut down gracefully")

    def kill(self, *nodes: Node) -> None:
        """Freezes the nodes first, so that none of them sees another one die."""
        self._disable(nodes, "killing")
        for node in nodes:
            node.pause()
        for node in nodes:
            node.kill()

    def wait(self, condition: Callable[[], object], seconds: float) -> bool:
        """Polls the condition, and meanwhile restarts the nodes that exit."""
        deadline = time.monotonic() + seconds
        while not condition():
            if (now := time.monotonic()) >= deadline:
                return False
            self.restart_at = {node: self.restart_at.get(node, now + RESTART_DELAY_SECONDS) for node in self.enabled if not node.running()}
            for node in [node for node, due in self.restart_at.items() if due <= now]:
                log(f"node {node.id} exited with code {node.process and node.process.returncode}")
                del self.restart_at[node]
                self.launch(node)
            time.sleep(min(0.5, deadline - now))
        return True

    def hold(self, seconds: float) -> None:
        self.wait(lambda: False, seconds)

    def expect(self, condition: Callable[[], object], claim: str) -> None:
        verify(self.wait(condition, START_SECONDS), claim)

    def expect_writes(self) -> None:
        verify(self._await_writes(START_SECONDS), "all partitions acknowledge records")

    def writable_during(self, seconds: float) -> int:
        """Waits, and returns the number of partitions that acknowledged a new record meanwhile."""
        since_ns = time.monotonic_ns()
        self.hold(seconds)
        return self.workload.writable(since_ns)

    def bootstrap(self) -> str:
        return ",".join(node.address for node in self.cluster.brokers if node in self.enabled)

    def admin(self) -> AdminClient:
        """A new client, without cached metadata or a reconnect backoff."""
        return AdminClient({"bootstrap.servers": self.bootstrap(), "log_level": 0})

    def create_topic(self, topic: NewTopic) -> None:
        admin = self.admin()
        admin.create_topics([topic])[topic.topic].result(60)

    def partitions(self) -> list[PartitionMetadata]:
        """The workload's partitions; empty if no broker responds."""
        try:
            return list(self.admin().list_topics(timeout=3).topics[TOPIC].partitions.values())
        except (KafkaException, KeyError):
            return []

    def is_in_sync(self) -> bool:
        """Whether each ISR consists of the replicas that should run."""
        ids, partitions = {node.id for node in self.enabled}, self.partitions()
        return bool(partitions) and all(set(partition.isrs) == ids.intersection(partition.replicas) for partition in partitions)

    def active_controller(self) -> Node:
        leader = self._quorum_leader()
        verify(leader is not None, "a controller is active")
        return next(node for node in self.cluster.controllers if node.id == leader)

    def standby_controller(self) -> Node:
        active = self.active_controller()
        return next(node for node in self.cluster.controllers if node is not active)

    def _disable(self, nodes: Sequence[Node], action: str) -> None:
        log(f"{action} nodes {[node.id for node in nodes]}")
        verify(all(node.running() for node in nodes), "the nodes ran until the fault")
        self.enabled.difference_update(nodes)

    def _quorum_leader(self) -> int | None:
        status = cli("kafka-metadata-quorum", "--bootstrap-server", self.bootstrap(), "describe", "--status", seconds=5)
        found = re.search(r"LeaderId:\s*(\d+)", status or "")
        return int(found[1]) if found else None

    def _await_writes(self, seconds: float) -> bool:
        since_ns = time.monotonic_ns()
        return self.wait(lambda: self.workload.writable(since_ns) == PARTITIONS, seconds)

    def _await_recovery(self, seconds: float) -> str | None:
        """Returns what is still wrong after that time."""
        since_ns = time.monotonic_ns()
        checks: dict[str, Callable[[], bool]] = {
            "no acknowledgements": lambda: self.workload.writable(since_ns) == PARTITIONS,
            "a node exits": lambda: all(node.running() for node in self.enabled),
            "replicas out of sync": self.is_in_sync,
            "no active controller": lambda: self._quorum_leader() is not None,
        }
        problem = None

        def has_recovered() -> bool:
            nonlocal problem
            problem = next((name for name, check in checks.items() if not check()), None)
            return problem is None

        log("waiting for the recovery")
        self.wait(has_recovered, seconds)
        log(f"{problem or 'recovered'}; leaders and ISRs: {[(one.leader, one.isrs) for one in self.partitions()]}")
        return problem


def cli(*arguments: str, seconds: float) -> str | None:
    """The output of Ottla's CLI, whose `kafka-*` commands work with both systems; `None` if it fails."""
    try:
        return subprocess.check_output([setup.ottla(), *arguments], stdin=subprocess.DEVNULL, text=True, timeout=seconds)
    except subprocess.SubprocessError as error:
        log(str(error))
        return None


def log(message: str) -> None:
    print(time.strftime("%H:%M:%S", time.gmtime()), message, flush=True)
