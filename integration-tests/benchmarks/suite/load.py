"""The sections that produce and consume on one node and on three nodes, mostly with librdkafka."""

import functools
import time
from contextlib import ExitStack
from dataclasses import dataclass, field

from benchmarks.suite import BenchmarkError, brokers, floor, generator, kbench, machine, probe, schedule
from benchmarks.suite.brokers import Deployment
from benchmarks.suite.failover import Failover
from benchmarks.suite.generator import Traffic
from benchmarks.suite.results import BACKLOG_MS, CPU, LATENCY, RESOURCES, THROUGHPUT, Sample, Scaling, Section
from benchmarks.suite.schedule import Plan, Workload

# A producer stops early after this long, which bounds the duration of a run. A warm-up needs all of its data.
PRODUCE_SECONDS, WARM_UP_PRODUCE_SECONDS = 2, 20
CONSUME_PASSES = 2
LATENCY_RATE, LATENCY_SECONDS = 5000, 2

Side = Deployment | floor.Floor


def run_client(side: Side, client: kbench.Client) -> tuple[dict[str, float], machine.Meter]:
    with machine.Meter(side.pids, [client.pid, *side.helpers]) as meter:
        return client.finish(), meter


@dataclass
class Throughput:
    """Produces to a new topic as fast as possible, and optionally consumes the records."""

    name: str
    mib: int
    partitions: int = 1
    record_bytes: int = 1024
    producer: kbench.Properties = field(default_factory=dict)
    round_robin: bool = False
    tls: bool = False
    consume: bool = False
    # How often a warm-up pass uses its topic. This saves time where Kafka is slow to create one.
    warm_up_repeats: int = 1

    def __str__(self) -> str:
        return self.name

    def __call__(self, side: Side, plan: Plan) -> list[Sample]:
        with side.topic(self.partitions) as topic:
            return [sample for _ in range(self.warm_up_repeats if plan.warming_up else 1) for sample in self.run(side, plan, topic)]

    def run(self, side: Side, plan: Plan, topic: str) -> list[Sample]:
        address, security = side.address, {}
        if self.tls:
            assert isinstance(side, Deployment)
            address, security = side.tls_address, {"security.protocol": "SSL", "ssl.ca.location": side.certificate}
        limits = ["-n", int(plan.mib(self.mib) * machine.MIB / self.record_bytes),
                  "-d", WARM_UP_PRODUCE_SECONDS if plan.warming_up else PRODUCE_SECONDS]
        with kbench.start("produce", address, topic, "-p", self.partitions, "-s", self.record_bytes, *limits,
                          *["-R"] * self.round_robin, producer={**self.producer, **security}) as client:
            if not plan.warming_up:
                machine.touch_memory(1.25 * plan.mib(self.mib) * len(side.nodes))
            produced, meter = run_client(side, client)
        samples = self.samples("Produce", produced, meter)
        if self.consume:
            # The producer also sent one record to each partition before the measurement. A seek waits for the pending fetch.
            with kbench.start("consume", address, topic, "-p", self.partitions, "-n", int(produced["records"]) + self.partitions,
                              "-i", CONSUME_PASSES, consumer={"fetch.wait.max.ms": 10, **security}) as client:
                samples += self.samples("Consume", *run_client(side, client))
        return samples

    def samples(self, verb: str, result: dict[str, float], meter: machine.Meter) -> list[Sample]:
        workload, gigabytes = f"{verb}, {self.name}", result["records"] * self.record_bytes / 1e9
        return [Sample(workload, "CPU s/GB", CPU, meter.cpu / gigabytes, meter.noise),
                Sample(workload, "MB/s", THROUGHPUT, 1000 * gigabytes / result["seconds"], meter.noise)]


@dataclass
class Cores:
    """Four producers write small batches as fast as possible to a broker that may use only some of the cores."""

    cores: int
    PRODUCERS, MIB = 4, 64

    def __str__(self) -> str:
        return f"Produce, four clients, broker on {self.cores} core" + "s" * (self.cores > 1)

    def __call__(self, side: Deployment, plan: Plan) -> list[Sample]:
        with side.topic(self.PRODUCERS) as topic, machine.pinned(side.pids, self.cores), ExitStack() as stack:
            arguments = ["-p", self.PRODUCERS, "-n", int(plan.mib(self.MIB) * 1024), "-d", 1]
            clients = [stack.enter_context(kbench.start("produce", side.address, topic, *arguments, producer=SMALL_BATCHES))
                       for _ in range(self.PRODUCERS)]
            machine.touch_memory(1.25 * plan.mib(self.MIB) * self.PRODUCERS)
            with machine.Meter(side.pids, [client.pid for client in clients]) as meter:
                for client in clients:
                    client.signal()
                gigabytes = sum(client.result()["records"] for client in clients) * 1024 / 1e9
        return [Sample(str(self), "CPU s/GB", CPU, meter.cpu / gigabytes, meter.noise),
                Sample(str(self), "MB/s", THROUGHPUT, 1000 * gigabytes / meter.seconds, meter.noise)]


def latency_samples(workload: str, result: dict[str, float], meter: machine.Meter) -> list[Sample]:
    return [Sample(workload, "CPU µs/record", CPU, 1e6 * meter.cpu / result["records"], meter.noise),
            Sample(workload, "p50 ms", LATENCY, result["p50_ms"], meter.noise),
            Sample(workload, "p99 ms", LATENCY, result["p99_ms"], meter.noise, backlog_ms=BACKLOG_MS)]


@dataclass
class Latency:
    """Produces and consumes records at a fixed rate."""

    name: str
    producer: kbench.Properties
    rate: int = LATENCY_RATE

    def __str__(self) -> str:
        return self.name

    def __call__(self, side: Side, plan: Plan) -> list[Sample]:
        with side.topic(1) as topic:
            return self.run(side, plan, topic)

    def run(self, side: Side, plan: Plan, topic: str) -> list[Sample]:
        seconds = plan.seconds(LATENCY_SECONDS)
        with kbench.start("latency", side.address, topic, "-r", self.rate, "-d", seconds, producer=self.producer) as client:
            machine.touch_memory(plan.mib(32) * len(side.nodes))
            return latency_samples(self.name, *run_client(side, client))


class RoundTrips:
    """Sends each record as soon as the previous one is acknowledged, so any delay in the broker adds to the latency."""

    MIB, SECONDS = 16, 1

    def __str__(self) -> str:
        return "A producer that waits for each response"

    def __call__(self, side: Side, plan: Plan) -> list[Sample]:
        limits = ["-n", int(plan.mib(self.MIB) * 1024), "-d", plan.seconds(self.SECONDS)]
        with side.topic(1) as topic, kbench.start("wait", side.address, topic, *limits, producer={"linger.ms": 0}) as client:
            machine.touch_memory(2 * plan.mib(self.MIB) * len(side.nodes))
            return latency_samples(str(self), *run_client(side, client))


@dataclass
class HighestRate:
    """Finds the highest rate at which a consumer gets 99% of the records in time. A round starts from the previous result."""

    first_rate: int
    found: dict[str, int] = field(default_factory=dict)
    P99_MS, STEP, RATE_MIN = 50, 1.25, 100

    def __str__(self) -> str:
        return f"Highest rate with p99 below {self.P99_MS} ms"

    def __call__(self, side: Deployment, plan: Plan) -> list[Sample]:
        rate = self.RATE_MIN if plan.smoke else self.found.get(side.kind, self.first_rate)
        if best := self.attempt_twice(side, plan, rate):
            while not plan.smoke and (higher := self.attempt_twice(side, plan, round(best.value * self.STEP))):
                best = higher
        while not best:
            if (rate := round(rate / self.STEP)) < self.RATE_MIN:
                raise BenchmarkError(f"failed to find a rate: the p99 exceeds {self.P99_MS} ms even at {self.RATE_MIN} records/s")
            best = self.attempt(side, plan, rate)
        self.found[side.kind] = int(best.value)
        return [best]

    def attempt_twice(self, side: Deployment, plan: Plan, rate: int) -> Sample | None:
        """A single pause fails an attempt at any rate."""
        return self.attempt(side, plan, rate) or self.attempt(side, plan, rate)

    def attempt(self, side: Deployment, plan: Plan, rate: int) -> Sample | None:
        seconds = plan.seconds(LATENCY_SECONDS)
        with side.topic(1) as topic, kbench.start("latency", side.address, topic, "-r", rate, "-d", seconds,
                                                  producer=SMALL_BATCHES) as client:
            machine.touch_memory(1.25 * rate * seconds / 1024 * len(side.nodes))
            result, meter = run_client(side, client)
        side.quiesce()
        return Sample(str(self), "records/s", THROUGHPUT, rate, meter.noise) if result["p99_ms"] < self.P99_MS or plan.smoke else None


class LatencyBesideBulk:
    """Measures a fixed rate while another client writes a topic at full speed, and from that topic's deletion onwards."""

    RATE, MIB, AFTER_SECONDS = 500, 256, 3

    def __str__(self) -> str:
        return "linger.ms=5 beside bulk writes and topic deletion"

    def __call__(self, side: Deployment, plan: Plan) -> list[Sample]:
        with side.topic(1) as live, ExitStack() as bulk:
            client = bulk.enter_context(kbench.start("produce", side.address, bulk.enter_context(side.topic(3)), "-p", 3,
                                                     "-n", int(plan.mib(self.MIB) * 1024)))
            machine.touch_memory(1.25 * plan.mib(self.MIB) * len(side.nodes))
            with generator.start(side, live, Traffic(self.RATE, group=False, producer={"linger.ms": 5})) as running:
                with running.phase([client.pid]):
                    client.finish()
                with running.phase():
                    bulk.close()
                    time.sleep(plan.window_seconds(self.AFTER_SECONDS))
                    probe.wait_for("the deletion", lambda: not side.has_topic_data(live))
                during, after = running.finish()
        return [during.sample("linger.ms=5 during bulk writes", "p99 ms", LATENCY, during.p99_ms),
                after.sample("linger.ms=5 after bulk writes, with topic deletion", "p99 ms", LATENCY, after.p99_ms)]


class Memory:
    def __str__(self) -> str:
        return "Memory after the workloads"

    def __call__(self, side: Deployment, plan: Plan) -> list[Sample]:
        with machine.Meter(side.pids) as meter:
            time.sleep(0.1)
        return [Sample(str(self), "RSS MiB", RESOURCES, machine.rss_mib(side.pids), meter.noise)]


# The short queue drains quickly when the producer reaches its time limit.
SMALL_BATCHES = {"batch.size": 16_384, "queue.buffering.max.kbytes": 2048}
LONE = Latency("One record per request, 800 records/s", {"linger.ms": 0, "batch.num.messages": 1}, rate=800)
SINGLE = Latency("Single records, linger.ms=0", {"linger.ms": 0})
LATENCIES = [SINGLE, Latency("5,000 records/s, linger.ms=5", {"linger.ms": 5})]
ONE_NODE: list[Workload] = [
    *LATENCIES,
    Throughput("acks=1", 512, producer={"acks": 1}),
    Throughput("acks=all", 512, consume=True),
    Throughput("16 KiB batches", 192, producer=SMALL_BATCHES),
    Throughput("100 B records", 128, record_bytes=100),
    Throughput("lz4", 384, producer={"compression.type": "lz4"}),
    Throughput("16 partitions", 512, partitions=16),
    Throughput("16 partitions, 100 B records", 128, partitions=16, record_bytes=100),
    Throughput("TLS", 384, tls=True, consume=True),
]
MANY_PARTITIONS = Throughput("1,000 partitions", 256, partitions=1000, round_robin=True, consume=True, warm_up_repeats=3)
THREE_NODES: list[Workload] = [
    *LATENCIES,
    Throughput("1 MB batches", 256),
    Throughput("16 KiB batches", 64, producer=SMALL_BATCHES),
    LatencyBesideBulk(),
]
ALL_ONE_NODE: list[Workload] = [*ONE_NODE, LONE, RoundTrips(), HighestRate(62_500), Cores(1), Cores(2), MANY_PARTITIONS, Memory()]
ALL_THREE_NODES: list[Workload] = [*THREE_NODES, LONE, RoundTrips(), HighestRate(25_600), Memory(), Failover()]


def on_floor(size: int, workload: Workload, plan: Plan) -> list[Sample]:
    """Runs the workload on the floor, if the floor can serve it."""
    if not floor.IS_SUPPORTED or not isinstance(workload, Latency | RoundTrips | Throughput):
        return []
    if isinstance(workload, Throughput) and (workload.tls or workload.partitions > 1):
        return []
    side = floor.Floor(size)
    samples = workload(side, plan)
    side.quiesce()
    return samples


def one_node(section: Section, plan: Plan) -> None:
    section.scalings = [Scaling("One core to two", metric, str(Cores(1)), str(Cores(2))) for metric in ("MB/s", "CPU s/GB")]
    with brokers.running(plan.kinds, 1, "one-node", configure=Deployment.add_tls_listener) as sides:
        schedule.warm_up(section, sides, ONE_NODE, plan, passes=3, seconds=75)
        schedule.warm_up(section, sides, [MANY_PARTITIONS], plan, passes=1, seconds=0)
        schedule.measure(section, sides, ALL_ONE_NODE, plan, functools.partial(on_floor, 1))


def three_nodes(section: Section, plan: Plan) -> None:
    with brokers.running(plan.kinds, 3, "three-nodes") as sides:
        schedule.warm_up(section, sides, THREE_NODES, plan, passes=4, seconds=120)
        # Failover comes last, because it replaces warm JVMs with cold ones.
        schedule.measure(section, sides, ALL_THREE_NODES, plan, functools.partial(on_floor, 3))
