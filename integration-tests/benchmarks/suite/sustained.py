"""The section that runs minutes of load with segment rolling, retention and compaction, on one cluster after the other."""

import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

from benchmarks.suite import BenchmarkError, brokers, generator, machine, probe, schedule
from benchmarks.suite.brokers import Deployment
from benchmarks.suite.generator import RECORD_BYTES, Phase, Traffic
from benchmarks.suite.results import CPU, LATENCY, OLD, RESOURCES, Round, Sample, Section
from benchmarks.suite.schedule import Plan

NAME = "Sustained load"
PARTITIONS = 3
EXPIRING, COMPACTED = Traffic(1000), Traffic(100, keys=300)
# Retention and compaction reach their steady state within a minute. The JIT compiler needs longer.
WARM_UP_SECONDS, CHECK_SECONDS, SMOKE_SECONDS = {"ottla": 60, OLD: 60, "kafka": 180}, 5, 5
RETENTION = {"segment.bytes": 8 * machine.MIB, "retention.ms": 30_000}
SMOKE_RETENTION = {"segment.ms": 2000, "retention.ms": 15_000}
# The lag lets the consumer see every record before compaction removes it.
COMPACTION = {"cleanup.policy": "compact", "segment.ms": 10_000, "min.compaction.lag.ms": 10_000}


@dataclass
class Run:
    """The two loads of one cluster."""

    side: Deployment
    expiring_topic: str
    compacted_topic: str
    expiring: generator.Load
    compacted: generator.Load
    # The schedule of the compacted topic began before this time.
    started: float

    @staticmethod
    def start(side: Deployment, plan: Plan, stack: ExitStack) -> "Run":
        expiring = side.shared_topic(PARTITIONS, config=SMOKE_RETENTION if plan.smoke else RETENTION)
        compacted = side.shared_topic(PARTITIONS, config=COMPACTION | ({"segment.ms": 2000} if plan.smoke else {}))
        return Run(side, expiring, compacted, stack.enter_context(generator.start(side, expiring, EXPIRING.scaled(plan.smoke))),
                   stack.enter_context(generator.start(side, compacted, COMPACTED)), time.monotonic())

    def resources(self, when: str) -> list[Sample]:
        workload = f"{NAME}, at the {when}"
        return [Sample(workload, "RSS MiB", RESOURCES, machine.rss_mib(self.side.pids), 0),
                Sample(workload, "descriptors", RESOURCES, machine.descriptors(self.side.pids), 0)]

    def missing_work(self) -> str | None:
        """Names a replica whose files show no rolling, retention or compaction."""
        written = (time.monotonic() - self.started) * COMPACTED.rate * RECORD_BYTES / PARTITIONS
        for node in self.side.nodes:
            for index in range(PARTITIONS):
                expiring, compacted = (segments(node.data / f"{topic}-{index}") for topic in (self.expiring_topic, self.compacted_topic))
                if not any(expiring) or not any(compacted):
                    return f"node {node.id} did not roll the segments of partition {index}"
                if 0 in expiring:
                    return f"node {node.id} did not delete the first segment of partition {index}"
                if sum(compacted.values()) > 0.6 * written:
                    return f"node {node.id} did not compact partition {index}: {sum(compacted.values())} of {written:.0f} bytes remain"
        return None


def segments(directory: Path) -> dict[int, int]:
    """The sizes of the segments, by base offset."""
    sizes = {}
    for file in directory.glob("*.log"):
        with suppress(FileNotFoundError):
            sizes[int(file.stem)] = file.stat().st_size
    return sizes


def samples(expiring: Phase, compacted: Phase) -> list[Sample]:
    found = [expiring.sample(NAME, "CPU µs/record", CPU, 1e6 * expiring.meter.cpu / max(1, expiring.records + compacted.records))]
    for workload, phase in ((f"{NAME}, topic with retention", expiring), (f"{NAME}, compacted topic", compacted)):
        found += [phase.throughput(workload), phase.sample(workload, "p99 ms", LATENCY, phase.p99_ms),
                  phase.sample(workload, "p99.9 ms", LATENCY, phase.p999_ms)]
    return found


def run_cluster(section: Section, side: Deployment, plan: Plan) -> list[Round]:
    """Returns consecutive parts of one run, and records the resources before and after them."""
    with ExitStack() as stack:
        run = Run.start(side, plan, stack)
        time.sleep(plan.seconds(WARM_UP_SECONDS[side.kind]))
        at_start, compiler_cores = run.resources("start"), []
        seconds = SMOKE_SECONDS if plan.smoke else 60 * plan.minutes / plan.rounds
        for _ in range(plan.rounds):
            compiled = machine.compiler_seconds(side.pids)
            with run.expiring.phase(), run.compacted.phase():
                time.sleep(seconds)
            compiler_cores.append((machine.compiler_seconds(side.pids) - compiled) / seconds)
        schedule.record(section, f"resources, {side.kind}", side.kind, at_start + run.resources("end"))
        if plan.smoke:
            with suppress(BenchmarkError):
                probe.wait_for("retention and compaction", lambda: not run.missing_work())
        if missing := run.missing_work():
            section.errors.append(f"{NAME} on {side.kind}: {missing}")
        return list(map(Round, map(samples, run.expiring.finish(), run.compacted.finish()), compiler_cores))


def sustained(section: Section, plan: Plan) -> None:
    check_ms = str(1000 * (1 if plan.smoke else CHECK_SECONDS))
    settings = {"log.retention.check.interval.ms": check_ms, "log.cleaner.backoff.ms": check_ms, "log.initial.task.delay.ms": "1000"}
    section.title += f" for {plan.minutes:g} minutes"
    section.warm_up_seconds = plan.seconds(WARM_UP_SECONDS["kafka"]) if "kafka" in plan.kinds else 0
    rounds = {}
    for kind in plan.kinds:
        with brokers.running([kind], 3, "sustained", settings) as sides:
            rounds[kind] = run_cluster(section, sides[kind], plan)
        for index, part in enumerate(rounds[kind], 1):
            schedule.log(f"part {index}, {kind}, compiler {part.compiler_cores:.2f}", part.samples)
    section.add_rounds(rounds)
