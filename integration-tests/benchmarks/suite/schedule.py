"""Runs workloads in warm-up passes and in measured rounds."""

import time
import traceback
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from benchmarks.suite import machine
from benchmarks.suite.brokers import Deployment
from benchmarks.suite.results import KINDS, Round, Sample, Section, is_flat, number

# How many rounds a workload may add while Kafka's CPU time falls.
EXTRA_ROUNDS_MAX = 4


@dataclass(frozen=True)
class Plan:
    rounds: int
    smoke: bool
    kinds: Sequence[str] = KINDS
    # A workload runs if its name contains one of these, or if there are none.
    substrings: Sequence[str] = ()
    # The duration of the sustained section, and of a measurement at a fixed rate if it is not the workload's own.
    minutes: float = 10
    window: float | None = None
    warming_up: bool = False

    def selects(self, workload: object) -> bool:
        return not self.substrings or any(substring.lower() in str(workload).lower() for substring in self.substrings)

    def select(self, workloads: Sequence["Workload"]) -> list["Workload"]:
        return [workload for workload in workloads if self.selects(workload)]

    def mib(self, full: float) -> float:
        """The amount of data for a workload."""
        return full / 64 if self.smoke else full

    def seconds(self, full: float) -> float:
        return 0.3 if self.smoke else full

    def window_seconds(self, full: float) -> float:
        """The duration of a measurement with the Java clients."""
        return self.window or (1 if self.smoke else full)

    def turns(self, extra: int = 0) -> list[Sequence[str]]:
        """The order of the brokers in each round. They take turns going first."""
        return [self.kinds[::-1] if index % 2 else self.kinds for index in range(self.rounds + extra)]


Workload = Callable[[Deployment, Plan], list[Sample]]


def log(prefix: str, samples: list[Sample]) -> None:
    for workload in dict.fromkeys(sample.workload for sample in samples):
        own = [sample for sample in samples if sample.workload == workload]
        values = "; ".join(f"{sample.metric} {number(sample.value)}" for sample in own)
        print(f"{time.strftime('%H:%M:%S')} {prefix}, {workload}: {values}; noise {own[0].noise:.2f}", flush=True)


def record(section: Section, prefix: str, kind: str, samples: list[Sample]) -> None:
    log(prefix, samples)
    for sample in samples:
        section.add(kind, sample)


def warm_up(section: Section, sides: dict[str, Deployment], workloads: Sequence[Workload], plan: Plan, passes: int, seconds: float) -> None:
    """Runs all workloads on Kafka for at least `passes` passes and at least `seconds`.

    The minimum is fixed because the JIT compiler improves in steps: a rule that stops at the first plateau stops too early.
    """
    kafka, workloads = sides.get("kafka"), plan.select(workloads)
    if kafka is None or not workloads:
        return
    if plan.smoke:
        workloads, passes, seconds = workloads[:1], min(passes, 1), 0
    start, done = time.monotonic(), 0
    while done < passes * len(workloads) or time.monotonic() - start < seconds:
        workload = workloads[done % len(workloads)]
        try:
            samples = workload(kafka, replace(plan, warming_up=True))
        except Exception as error:  # The other workloads still produce results.
            traceback.print_exc()
            section.errors.append(f"{workload} on kafka, warm-up: {error}")
            samples = []
            time.sleep(1)
        log(f"warm-up {done // len(workloads) + 1}", samples)
        for sample in samples:
            section.warm_up.setdefault(f"{sample.workload}: {sample.metric}", []).append(sample.value)
        done += 1
    section.warm_up_seconds += time.monotonic() - start
    kafka.quiesce()


def run_round(side: Deployment, workload: Workload, plan: Plan) -> Round:
    start, before = time.monotonic(), {pid: machine.compiler_seconds([pid]) for pid in side.pids}
    try:
        samples = workload(side, plan)
        compiled = sum(machine.compiler_seconds([pid]) - before[pid] for pid in side.pids if pid in before)
        return Round(samples, compiled / (time.monotonic() - start))
    finally:
        side.quiesce()


def measure(section: Section, sides: dict[str, Deployment], workloads: Sequence[Workload], plan: Plan,
            on_floor: Callable[[Workload, Plan], list[Sample]] = lambda *_: []) -> None:
    """Runs each workload on the brokers in turn, until Kafka's CPU time is flat over the last `plan.rounds` rounds.

    The earlier rounds count as warm-up. A workload that fails is recorded as an error.
    """
    for workload in plan.select(workloads):
        rounds: dict[str, deque[Round]] = {kind: deque(maxlen=plan.rounds) for kind in plan.kinds}
        floor: deque[list[Sample]] = deque(maxlen=plan.rounds)
        try:
            for index, kinds in enumerate(plan.turns(EXTRA_ROUNDS_MAX), 1):
                for kind in kinds:
                    rounds[kind].append(result := run_round(sides[kind], workload, plan))
                    log(f"round {index}, {kind}, compiler {result.compiler_cores:.2f}", result.samples)
                kind = "the floor"
                floor.append(on_floor(workload, plan))
                log(f"round {index}, floor", floor[-1])
                if index >= plan.rounds and is_flat(rounds.get("kafka", [])):
                    break
        except Exception as error:  # The other workloads still produce results.
            traceback.print_exc()
            section.errors.append(f"{workload} on {kind}, round {index}: {error}")
        else:
            section.add_rounds(rounds)
            section.add_floor([sample for samples in floor for sample in samples])
