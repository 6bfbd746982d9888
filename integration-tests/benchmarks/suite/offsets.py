"""The workloads that move a group coordinator with a million committed offsets to another node."""

import functools
import itertools
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from harness.cluster import Node

from benchmarks.suite import BenchmarkError, machine, probe
from benchmarks.suite.brokers import DEFAULTS, Deployment
from benchmarks.suite.results import CPU, RESOURCES, Sample
from benchmarks.suite.schedule import Plan

OFFSETS_TOPIC, TOPIC = "__consumer_offsets", "committed"
# All groups belong to this partition of the offsets topic.
PARTITION = 0
GROUPS, SMOKE_GROUPS, PARTITIONS = 10_000, 100, 100
COMMITTERS, VERIFIED_GROUPS = 16, 50


def offsets_partition(group: str) -> int:
    """Kafka's mapping: the absolute value of Java's String.hashCode, modulo the number of partitions."""
    code = 0
    for character in group.encode():
        code = (31 * code + character) & 0xFFFFFFFF
    return min(code, (1 << 32) - code) % int(DEFAULTS["offsets.topic.num.partitions"])


@functools.cache
def group_names(count: int) -> list[str]:
    return list(itertools.islice((name for name in map("g{}".format, itertools.count()) if offsets_partition(name) == PARTITION), count))


def expected(number: int) -> list[int]:
    """The offsets of the group with this number. No two offsets are equal."""
    return list(range(number * PARTITIONS, (number + 1) * PARTITIONS))


@dataclass
class Coordinator:
    side: Deployment
    groups: list[str]

    @staticmethod
    def prepare(side: Deployment, plan: Plan) -> "Coordinator":
        """Commits the offsets, unless an earlier round did."""
        coordinator = Coordinator(side, group_names(SMOKE_GROUPS if plan.smoke else GROUPS))
        address = side.nodes[0].address
        if not probe.metadata(address, [TOPIC])[1]:
            probe.create_topics(address, {TOPIC: PARTITIONS}, len(side.nodes))
            probe.wait_for("the offsets topic", lambda: probe.has_coordinator(address, coordinator.groups[0]))
            coordinator.commit()
        coordinator.wait_for_isr()
        return coordinator

    def partition(self, node: Node) -> probe.Partition:
        return next(one for one in probe.metadata(node.address, [OFFSETS_TOPIC])[1] if one.index == PARTITION)

    def leader(self) -> Node:
        leader = self.partition(self.side.nodes[0]).leader
        return next(node for node in self.side.nodes if node.id == leader)

    def commit(self) -> None:
        address = self.leader().address
        probe.wait_for("the coordinator", lambda: probe.is_served(address, {TOPIC: PARTITIONS})
                       and probe.fetch_offsets(address, self.groups[0], TOPIC, PARTITIONS))
        with ThreadPoolExecutor(COMMITTERS) as pool:
            list(pool.map(lambda number: probe.commit_offsets(address, self.groups[number], TOPIC, expected(number)),
                          range(len(self.groups))))

    def wait_for_isr(self) -> None:
        probe.wait_for("a full ISR", lambda: all(len(self.partition(node).isr) == len(self.side.nodes) for node in self.side.nodes))

    def prefer(self, nodes: list[Node]) -> None:
        """Sets the order of the replicas, which does not move the leader."""
        replicas = [node.id for node in nodes]
        probe.reassign(nodes[0].address, OFFSETS_TOPIC, [PARTITION], replicas)
        probe.wait_for("the new replica order", lambda: all(self.partition(node).replicas == replicas for node in nodes))

    def serves(self, node: Node, number: int) -> bool:
        """Whether the node responds to OffsetFetch for a group. Fails if the offsets are not the committed ones."""
        found = probe.fetch_offsets(node.address, self.groups[number], TOPIC, PARTITIONS)
        if found is not None and found != expected(number):
            raise BenchmarkError(f"node {node.id} returned the offsets {found[:3]}... for group {self.groups[number]}, "
                                 f"which committed {expected(number)[:3]}...")
        return found is not None

    def wait_for_load(self, node: Node) -> None:
        probe.wait_for(f"node {node.id} to load the offsets", lambda: self.serves(node, len(self.groups) - 1))

    def verify(self, node: Node) -> None:
        if not all(self.serves(node, number) for number in range(0, len(self.groups), len(self.groups) // VERIFIED_GROUPS)):
            raise BenchmarkError(f"node {node.id} stopped being the coordinator")


class CoordinatorMove:
    """Moves the coordinator by a preferred leader election, which measures the load without failure detection."""

    def __str__(self) -> str:
        return "Coordinator with a million offsets, leader move"

    def __call__(self, side: Deployment, plan: Plan) -> list[Sample]:
        coordinator = Coordinator.prepare(side, plan)
        first = side.nodes.index(coordinator.leader()) + 1
        order = side.nodes[first:] + side.nodes[:first]
        coordinator.prefer(order)
        with machine.Meter(side.pids) as meter:
            probe.elect_preferred(order[0].address, OFFSETS_TOPIC, PARTITION)
            coordinator.wait_for_load(order[0])
        coordinator.verify(order[0])
        return [Sample(str(self), "CPU s", CPU, meter.cpu, meter.noise),
                Sample(str(self), "ms until OffsetFetch", RESOURCES, 1000 * meter.seconds, meter.noise)]


class CoordinatorFailover:
    """Kills a coordinator that is not the active controller. Every round kills the same node, so its successor stays warm."""

    def __str__(self) -> str:
        return "Coordinator with a million offsets, SIGKILL"

    def __call__(self, side: Deployment, plan: Plan) -> list[Sample]:
        coordinator = Coordinator.prepare(side, plan)
        victim, successor, _ = order = side.controller_last()
        coordinator.prefer(order)
        probe.elect_preferred(victim.address, OFFSETS_TOPIC, PARTITION)
        coordinator.wait_for_load(victim)
        side.quiesce()
        try:
            with machine.Meter([node.pid for node in order[1:]]) as meter:
                victim.kill()
                coordinator.wait_for_load(successor)
            coordinator.verify(successor)
        finally:
            victim.start()
        return [Sample(str(self), "CPU s", CPU, meter.cpu, meter.noise),
                Sample(str(self), "ms until OffsetFetch", RESOURCES, 1000 * meter.seconds, meter.noise)]
