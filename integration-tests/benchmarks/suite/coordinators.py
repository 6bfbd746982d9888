"""The section that measures transactions and consumer groups with ottla-bench (crates/testing/bench)."""

import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

from benchmarks.suite import BenchmarkError, brokers, machine, schedule, setup
from benchmarks.suite.brokers import Deployment
from benchmarks.suite.results import CPU, LATENCY, THROUGHPUT, Sample, Section
from benchmarks.suite.schedule import Plan, Workload

SECONDS = 2
MEMBERS = 200
# One producer commits too few transactions on Kafka to trigger the JIT compiler.
WARM_UP_PRODUCERS, WARM_UP_SECONDS = 16, 10
# A row of ottla-bench's tables ends with "minimum / median / maximum".
ROW = re.compile(r" [\d.]+ / ([\d.]+) / [\d.]+$", re.MULTILINE)


def ottla_bench(side: Deployment, rows: int, seconds: int, *arguments: str) -> list[float]:
    """Runs one round, and returns the values of the table rows in the order of ROWS in crates/testing/bench."""
    command = [setup.ottla_bench(), *arguments, "--broker", side.address, "--pid", ",".join(map(str, side.pids)),
               "--rounds", "1", "--seconds", str(seconds)]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120)
    values = [float(value) for value in ROW.findall(done.stdout)]
    if done.returncode or len(values) != rows:
        raise BenchmarkError(f"failed to read {rows} rows from ottla-bench {arguments[0]}: {(done.stderr or done.stdout).strip()}")
    return values


class Transactions:
    def __str__(self) -> str:
        return "Transactions"

    def __call__(self, side: Deployment, plan: Plan) -> list[Sample]:
        producers = 1 if not plan.warming_up else 2 if plan.smoke else WARM_UP_PRODUCERS
        seconds = 1 if plan.smoke else WARM_UP_SECONDS if plan.warming_up else SECONDS
        machine.touch_memory(plan.mib(512))
        with machine.Meter(side.pids) as meter, ThreadPoolExecutor(producers) as pool:
            values, *_ = pool.map(lambda _: ottla_bench(side, 10, seconds, "txn", "--record-bytes", "100"), range(producers))
        samples = []
        for workload, (rate, cpu, _p50, p99, _p999) in (("Commit every 100 records", values[:5]), ("Commit every 10 ms", values[5:])):
            samples += [Sample(workload, "CPU µs/transaction", CPU, cpu * meter.share_without_compiler, meter.noise),
                        Sample(workload, "transactions/s", THROUGHPUT, rate, meter.noise),
                        Sample(workload, "commit p99 ms", LATENCY, p99, meter.noise)]
        return samples


class Groups:
    def __str__(self) -> str:
        return f"Group of {MEMBERS} consumers"

    def __call__(self, side: Deployment, plan: Plan) -> list[Sample]:
        with machine.Meter(side.pids) as meter:
            assigned, _cpu, heartbeat_cpu, p99 = ottla_bench(
                side, 4, 1 if plan.smoke else SECONDS, "groups", "--members", str(MEMBERS), "--partitions", str(MEMBERS))
        return [Sample(str(self), "CPU µs/heartbeat", CPU, heartbeat_cpu * meter.share_without_compiler, meter.noise),
                Sample(str(self), "heartbeat p99 ms", LATENCY, p99, meter.noise),
                Sample(str(self), "initial rebalance s", LATENCY, assigned, meter.noise)]


WORKLOADS: list[Workload] = [Transactions(), Groups()]


def coordinators(section: Section, plan: Plan) -> None:
    with brokers.running(plan.kinds, 1, "coordinators") as sides:
        schedule.warm_up(section, sides, [Transactions()], plan, passes=1, seconds=20)
        schedule.warm_up(section, sides, [Groups()], plan, passes=3, seconds=15)
        schedule.measure(section, sides, WORKLOADS, plan)
