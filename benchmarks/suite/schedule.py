"""Runs workloads in warm-up passes and in measured rounds."""

import time
import traceback
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from suite.brokers import Deployment
from suite.results import KINDS, Sample, Section, number


@dataclass(frozen=True)
class Plan:
    rounds: int
    smoke: bool
    warming_up: bool = False

    def mib(self, full: float) -> float:
        """The amount of data for a workload."""
        return full / 64 if self.smoke else full

    def seconds(self, full: float) -> float:
        return 0.3 if self.smoke else full

    def turns(self) -> list[Sequence[str]]:
        """The order of the brokers in each round. They take turns going first."""
        return [KINDS[::-1] if index % 2 else KINDS for index in range(self.rounds)]


Workload = Callable[[Deployment, Plan], list[Sample]]


def log(prefix: str, samples: list[Sample]) -> None:
    for workload in dict.fromkeys(sample.workload for sample in samples):
        own = [sample for sample in samples if sample.workload == workload]
        values = "; ".join(f"{sample.metric} {number(sample.value)}" for sample in own)
        print(f"{time.strftime('%H:%M:%S')} {prefix}, {workload}: {values}; noise {own[0].noise:.2f}", flush=True)


def warm_up(section: Section, kafka: Deployment, workloads: Sequence[Workload], plan: Plan, passes: int, seconds: float) -> None:
    """Runs all workloads on Kafka for at least `passes` passes and at least `seconds`.

    The minimum is fixed because the JIT compiler improves in steps: a rule that stops at the first plateau stops too early.
    """
    if plan.smoke:
        workloads, passes, seconds = workloads[:1], 1, 0
    start, done = time.monotonic(), 0
    while done < passes * len(workloads) or time.monotonic() - start < seconds:
        samples = workloads[done % len(workloads)](kafka, Plan(plan.rounds, plan.smoke, warming_up=True))
        log(f"warm-up {done // len(workloads) + 1}", samples)
        for sample in samples:
            section.warm_up.setdefault(f"{sample.workload}: {sample.metric}", []).append(sample.value)
        done += 1
    section.warm_up_seconds += time.monotonic() - start
    kafka.settle()


def measure(section: Section, sides: dict[str, Deployment], workloads: Sequence[Workload], plan: Plan) -> None:
    """Runs each workload on both brokers in every round. A workload that fails is recorded and dropped."""
    remaining = list(workloads)
    for index, kinds in enumerate(plan.turns(), 1):
        for workload in list(remaining):
            for kind in kinds:
                try:
                    samples = workload(sides[kind], plan)
                except Exception as error:  # The other workloads still produce results.
                    traceback.print_exc()
                    section.errors.append(f"{workload} on {kind}, round {index}: {error}")
                    remaining.remove(workload)
                    break
                finally:
                    sides[kind].settle()
                log(f"round {index}, {kind}", samples)
                for sample in samples:
                    section.add(kind, sample)
