"""Builds and drives the open-loop load generator in java/. One JVM serves all workloads of a section and both brokers."""

import functools
import itertools
import json
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from harness import install

from benchmarks.suite import OUTPUT, BenchmarkError, machine, setup
from benchmarks.suite.brokers import Deployment
from benchmarks.suite.results import BACKLOG_MS, CPU, LATENCY, THROUGHPUT, Sample

RECORD_BYTES = 1024
# The client shares its cores with the brokers. The first compiler tier is done within seconds, and with this young
# generation few measurements contain a collection.
JVM_FLAGS = ["-XX:TieredStopAtLevel=1", "-XX:ReservedCodeCacheSize=128M", "-XX:+UseSerialGC", "-Xms2G", "-Xmx2G", "-Xmn1G",
             "-XX:+AlwaysPreTouch", "-XX:+ExitOnOutOfMemoryError"]
# The unmeasured start of each load, and of the first load in a JVM.
LEAD_IN_SECONDS, FIRST_LEAD_IN_SECONDS = 1, 4
LOG = OUTPUT / "logs" / "generator.log"


@dataclass(frozen=True)
class Traffic:
    """The clients of a load and their rate in records per second. java/Options.java describes the fields."""

    rate: int
    producers: int = 1
    consumers: int = 1
    keys: int = 0
    transaction_records: int = 0
    group: bool = True
    producer: Mapping[str, object] = field(default_factory=dict)
    consumer: Mapping[str, object] = field(default_factory=dict)

    def scaled(self, smoke: bool) -> "Traffic":
        """A smoke test runs on a cold Kafka, which does not sustain the full rate."""
        return replace(self, rate=self.rate // 10) if smoke else self

    def options(self) -> dict[str, object]:
        return {"rate": self.rate, "producers": self.producers, "consumers": self.consumers, "keys": self.keys,
                "transaction_records": self.transaction_records, "group": int(self.group), "record_bytes": RECORD_BYTES,
                **{f"producer.{name}": value for name, value in self.producer.items()},
                **{f"consumer.{name}": value for name, value in self.consumer.items()}}


@dataclass
class Phase:
    """What the clients observed between two marks, and the brokers' CPU time in that interval."""

    rate: int
    meter: machine.Meter
    seconds: float
    records: int
    requests: int
    ack_p99_ms: float
    p50_ms: float
    p99_ms: float
    p999_ms: float
    max_gap_ms: float

    def sample(self, workload: str, metric: str, category: str, value: float) -> Sample:
        return Sample(workload, metric, category, value, self.meter.noise, backlog_ms=BACKLOG_MS if metric.endswith("p99 ms") else None)

    def cpu(self, workload: str) -> Sample:
        return self.sample(workload, "CPU µs/record", CPU, 1e6 * self.meter.cpu / max(1, self.records))

    def throughput(self, workload: str, metric: str = "records/s") -> Sample:
        return Sample(workload, metric, THROUGHPUT, self.records / self.seconds, self.meter.noise, offered=self.rate)

    def samples(self, workload: str) -> list[Sample]:
        return [self.cpu(workload), self.throughput(workload), self.sample(workload, "ack p99 ms", LATENCY, self.ack_p99_ms),
                self.sample(workload, "p99 ms", LATENCY, self.p99_ms)]


@functools.cache
def build() -> Path:
    setup.install_parts("kafka-clients")
    classes = OUTPUT / "java"
    install.run("javac", "-J-XX:-UsePerfData", "-encoding", "UTF-8", "-Xlint:all", "-Werror", "-cp", install.jars("clients"),
                "-d", classes, *sorted(Path(__file__).with_name("java").glob("*.java")))
    return classes


class Jvm:
    def __init__(self) -> None:
        LOG.parent.mkdir(parents=True, exist_ok=True)
        command = [*install.JAVA, *JVM_FLAGS, "-cp", f"{build()}:{install.jars('clients')}", "Generator"]
        with open(LOG, "w") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)
        self.numbers = itertools.count()

    def command(self, *words: object) -> Any:
        assert self.process.stdin and self.process.stdout
        print(*words, file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        if not line.startswith("{"):
            raise BenchmarkError(f"the load generator failed: {line.strip() or 'it exited'}; see {LOG}")
        response = json.loads(line)
        if "error" in response:
            raise BenchmarkError(f"the load generator failed to {words[0]}: {response['error']}")
        return response


@functools.cache
def jvm() -> Jvm:
    return Jvm()


def stop() -> None:
    """Ends the JVM, if one runs."""
    if jvm.cache_info().currsize:
        jvm().process.kill()
        jvm().process.wait()
        jvm.cache_clear()


class Load:
    """A load that follows its schedule. Its phases are contiguous: each one also covers the time since the previous one."""

    def __init__(self, number: int, side: Deployment, rate: int) -> None:
        self.number, self.side, self.rate = number, side, rate
        self.meters: list[machine.Meter] = []

    @contextmanager
    def phase(self, clients: Sequence[int] = ()) -> Iterator[None]:
        """Measures the `with` block. `clients` are further processes of the benchmark, which do not count as noise."""
        if not self.meters:
            jvm().command("mark", self.number)
        with machine.Meter(self.side.pids, [jvm().process.pid, *clients]) as meter:
            yield
        jvm().command("mark", self.number)
        self.meters.append(meter)

    def await_delivery(self) -> None:
        jvm().command("await", self.number)

    def finish(self) -> list[Phase]:
        """Stops the schedule. Fails unless every record was acknowledged, and consumed exactly once."""
        phases = jvm().command("finish", self.number)["phases"]
        return [Phase(self.rate, meter, **phase) for meter, phase in zip(self.meters, phases, strict=True)]


@contextmanager
def start(side: Deployment, topic: str, traffic: Traffic) -> Iterator[Load]:
    """Connects the clients, starts the schedule, and lets the lead-in pass."""
    load = Load(next(jvm().numbers), side, traffic.rate)
    options = {"bootstrap": side.address, "topic": topic, **traffic.options()}
    try:
        jvm().command("open", load.number, *(f"{name}={value}" for name, value in options.items()))
        time.sleep(LEAD_IN_SECONDS if load.number else FIRST_LEAD_IN_SECONDS)
        load.await_delivery()
        yield load
        jvm().command("close", load.number)
    except BaseException:
        stop()  # The clients of a failed load must not disturb the next one.
        raise
