"""The section that measures three nodes under production conditions, with Java clients at a fixed rate."""

import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace

from benchmarks.suite import BenchmarkError, brokers, generator, kbench, link, load, machine, offsets, probe, schedule
from benchmarks.suite.brokers import Deployment
from benchmarks.suite.generator import RECORD_BYTES, Phase, Traffic
from benchmarks.suite.results import CPU, LATENCY, THROUGHPUT, Sample, Scaling, Section
from benchmarks.suite.schedule import Plan, Workload

SECONDS, WARM_UP_SECONDS = 5, 130
# The JIT compiler needs requests, so a warm-up runs at this multiple of the measured rate.
WARM_UP_FACTOR = 3
# The round trips between nodes that a record may wait for without a backlog.
ROUND_TRIPS_MAX = 6
# Enough keys to reach every partition.
KEYS = 100_000
CPU_PER_REQUEST = "CPU µs/request"
# Each load forms a new group before its measurement, and the default delay would add six seconds.
SETTINGS = {"group.initial.rebalance.delay.ms": "500"}


@dataclass
class FixedRate:
    """Producers and a consumer group at a fixed rate."""

    name: str
    partitions: int
    traffic: Traffic
    topic_config: Mapping[str, object] = field(default_factory=dict)
    per_request: bool = False
    seconds: float = SECONDS

    def __str__(self) -> str:
        return self.name

    def __call__(self, side: Deployment, plan: Plan) -> list[Sample]:
        topic = side.shared_topic(self.partitions, config=self.topic_config)
        seconds = plan.window_seconds(self.seconds)
        traffic = self.traffic.scaled(plan.smoke)
        if plan.warming_up:
            traffic = replace(traffic, rate=WARM_UP_FACTOR * traffic.rate)
        with generator.start(side, topic, traffic) as running:
            machine.touch_memory(seconds * traffic.rate * RECORD_BYTES * len(side.nodes) / machine.MIB)
            with running.phase(side.helpers):
                time.sleep(seconds)
            phase, = running.finish()
        per_request = phase.sample(self.name, CPU_PER_REQUEST, CPU, 1e6 * phase.meter.cpu / max(1, phase.requests))
        return [per_request] * self.per_request + phase.samples(self.name)


def many_clients(clients: int, partitions: int) -> FixedRate:
    """The rate is the same at every scale. Each producer is slow enough to send one record per request."""
    return FixedRate(f"{clients} producers, {clients} consumers, {partitions:,} partitions", partitions,
                     Traffic(150, clients, clients, KEYS), per_request=True)


@dataclass
class Delayed:
    """Runs a workload with a delay between the nodes."""

    round_trip_ms: int
    workload: Workload

    def __str__(self) -> str:
        return str(self.workload)

    def __call__(self, side: Deployment, plan: Plan) -> list[Sample]:
        if side.link is None:
            raise BenchmarkError("failed to delay packets: the nodes do not run in a network namespace")
        with side.link.delayed(self.round_trip_ms, side.inter_node_ports[0]):
            samples = self.workload(side, plan)
        return [replace(one, backlog_ms=one.backlog_ms and one.backlog_ms + ROUND_TRIPS_MAX * self.round_trip_ms) for one in samples]


def delayed(round_trip_ms: int) -> list[Workload]:
    name = f"{round_trip_ms} ms between nodes"
    # The queue holds five full requests for each leader, and drains in a few seconds on the slowest link.
    bulk = load.Throughput(name, 192, partitions=6, round_robin=True, producer={"queue.buffering.max.kbytes": 16_384})
    return [Delayed(round_trip_ms, FixedRate(f"{name}, 200 records/s", 12, Traffic(200, keys=KEYS), seconds=3)),
            Delayed(round_trip_ms, bulk)]


class Backlog:
    """A topic with replicas on the first two nodes, whose records are on disk and not in the page cache."""

    PARTITIONS, MIB = 4, 512
    LIVE = Traffic(500)

    def __init__(self, side: Deployment, plan: Plan) -> None:
        self.side, self.replicas = side, [node.id for node in side.nodes[:2]]
        self.live = self.LIVE.scaled(plan.smoke)
        self.records = int(plan.mib(self.MIB) * machine.MIB / RECORD_BYTES)
        self.gigabytes = self.records * RECORD_BYTES / 1e9
        self.topic = side.shared_topic(self.PARTITIONS, self.replicas, fill=self.fill)
        for node in side.nodes:
            machine.evict(node.data.glob(f"{self.topic}-*/*.log"))

    def fill(self, topic: str) -> None:
        with kbench.start("produce", self.side.address, topic, "-p", self.PARTITIONS, "-n", self.records, "-R") as client:
            client.finish()

    @contextmanager
    def live_traffic(self) -> Iterator[generator.Load]:
        """Runs live traffic on another topic, and verifies that the `with` block made the brokers read from disk."""
        with generator.start(self.side, self.side.shared_topic(12), self.live) as running:
            machine.touch_memory(2.5e9 * self.gigabytes / machine.MIB)
            before = machine.disk_read_bytes(self.side.pids)
            yield running
            read = (machine.disk_read_bytes(self.side.pids) - before) / 1e9
        if read < self.gigabytes / 2:
            raise BenchmarkError(f"failed to evict the backlog: the brokers read {read:.3f} of {self.gigabytes:.3f} GB from disk; "
                                 "TMPDIR must be on a disk")

    def samples(self, workload: str, phase: Phase) -> list[Sample]:
        return [phase.sample(workload, "CPU s/GB", CPU, phase.meter.cpu / self.gigabytes),
                phase.sample(workload, "MB/s", THROUGHPUT, 1000 * self.gigabytes / phase.meter.seconds),
                phase.sample(workload, "live p99 ms", LATENCY, phase.p99_ms)]


class ColdRead:
    def __str__(self) -> str:
        return "Cold read beside live traffic"

    def __call__(self, side: Deployment, plan: Plan) -> list[Sample]:
        backlog = Backlog(side, plan)
        # The producer also sent one record to each partition before the backlog. A seek waits for the pending fetch.
        with backlog.live_traffic() as running, kbench.start(
                "consume", side.address, backlog.topic, "-p", backlog.PARTITIONS, "-n", backlog.records + backlog.PARTITIONS,
                consumer={"fetch.wait.max.ms": 10}) as client:
            with running.phase([client.pid]):
                client.finish()
            return backlog.samples(str(self), *running.finish())


class Rebuild:
    """Adds a third replica to every partition of the backlog, and waits until it is in the ISR."""

    def __str__(self) -> str:
        return "Replica rebuild beside live traffic"

    def __call__(self, side: Deployment, plan: Plan) -> list[Sample]:
        backlog, target = Backlog(side, plan), side.nodes[2]

        def reassign(replicas: list[int]) -> None:
            probe.reassign(side.nodes[0].address, backlog.topic, range(backlog.PARTITIONS), replicas)
            probe.wait_for(f"the ISR {replicas}", lambda: all(
                sorted(partition.isr) == replicas for partition in probe.metadata(side.nodes[0].address, [backlog.topic])[1]))

        with backlog.live_traffic() as running:
            with running.phase():
                reassign([*backlog.replicas, target.id])
            phase, = running.finish()
        copied = sum(file.stat().st_size for file in target.data.glob(f"{backlog.topic}-*/*.log")) / 1e9
        if copied < backlog.gigabytes:
            raise BenchmarkError(f"node {target.id} joined the ISR with {copied:.3f} of {backlog.gigabytes:.3f} GB")
        reassign(backlog.replicas)
        probe.wait_for("the deletion of the third replicas", lambda: not any(target.data.glob(f"{backlog.topic}-*")))
        return backlog.samples(str(self), phase)


DEFAULTS = FixedRate("Java clients at their defaults, 1,000 records/s", 12, Traffic(1000, producers=2, consumers=2))
TRANSACTIONS = FixedRate("32 transactional producers", 12, Traffic(
    80, producers=32, keys=KEYS, transaction_records=5, consumer={"isolation.level": "read_committed"}))
FLUSH = FixedRate("flush.messages=1", 6, Traffic(250, producers=2), topic_config={"flush.messages": 1})
SMALL, MANY_PARTITIONS, MANY_CLIENTS = many_clients(20, 100), many_clients(20, 1000), many_clients(200, 1000)


@dataclass
class Stage:
    """Workloads that share topics. Idle partitions cost CPU time, so a stage deletes its topics before the next one starts."""

    workloads: list[Workload]
    warm_up_passes: int


STAGES = [
    Stage([DEFAULTS, TRANSACTIONS, FLUSH], warm_up_passes=0),
    Stage([SMALL], warm_up_passes=1),
    Stage([MANY_PARTITIONS, MANY_CLIENTS], warm_up_passes=1),
    Stage([ColdRead(), Rebuild()], warm_up_passes=1),
    Stage([workload for round_trip_ms in (2, 20, 80) for workload in delayed(round_trip_ms)], warm_up_passes=0),
    Stage([offsets.CoordinatorMove()], warm_up_passes=3),
    # Failover comes last, because it replaces a warm JVM with a cold one.
    Stage([offsets.CoordinatorFailover()], warm_up_passes=0),
]
WORKLOADS = [workload for stage in STAGES for workload in stage.workloads]


def conditions(section: Section, plan: Plan) -> None:
    section.scalings = [Scaling("Ten times the partitions", CPU_PER_REQUEST, SMALL.name, MANY_PARTITIONS.name),
                        Scaling("Ten times the clients", CPU_PER_REQUEST, MANY_PARTITIONS.name, MANY_CLIENTS.name)]
    with ExitStack() as stack:
        network = None
        if any(isinstance(workload, Delayed) for workload in plan.select(WORKLOADS)):
            try:
                network = stack.enter_context(link.namespace())
            except (BenchmarkError, OSError) as error:  # The other workloads still run.
                section.errors.append(str(error))
        sides = stack.enter_context(brokers.running(
            plan.kinds, 3, "conditions", SETTINGS, lambda side: side.add_inter_broker_listener(network)))
        # Kafka gets this warm-up whichever workloads are selected.
        schedule.warm_up(section, sides, STAGES[0].workloads, replace(plan, substrings=()), passes=3, seconds=WARM_UP_SECONDS)
        for stage in STAGES:
            schedule.warm_up(section, sides, stage.workloads, plan, passes=stage.warm_up_passes, seconds=0)
            schedule.measure(section, sides, stage.workloads, plan)
            for side in sides.values():
                side.delete_shared_topics()
