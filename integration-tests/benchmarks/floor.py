"""Compares the CPU time and latency of Ottla binaries with those of the floor, a minimal C broker (suite/floor/floor.h).

All brokers get the same librdkafka client, in a new random order in each round. The suffix of a workload is its number of nodes.

  lone           800 records/s, one per request, with a consumer; latency is end to end
  single         5,000 records/s with linger.ms=0, with a consumer; latency is end to end
  wait           a producer that sends each record after the previous acknowledgement; latency is to the acknowledgement
  16k, 1m, lz4   produce at full speed in 16 KiB, 1 MB or lz4 batches
  consume        reads the topic of 1m twice, so the two run together

A cell has the median and the range of the rounds. Compare `single` only together with its latency: a slower broker gets larger
batches, and so uses less CPU time per record. A bulk round far above the others usually means that the hypervisor had to back memory.
"""

import argparse
import random
import sys
from collections import defaultdict
from contextlib import ExitStack
from statistics import median

from benchmarks.suite import BenchmarkError, brokers, floor, kbench, load, machine, page, schedule, setup
from benchmarks.suite.results import CPU, Sample, ratio_text
from benchmarks.suite.schedule import Plan

from harness import install

FLOOR = "floor"
Workload = load.Latency | load.RoundTrips | load.Throughput


def workloads(nodes: int) -> dict[str, Workload]:
    mib = 128 if nodes == 1 else 64
    named: dict[str, Workload] = {
        "lone": load.LONE,
        "single": load.SINGLE,
        "wait": load.RoundTrips(),
        "16k": load.Throughput("16 KiB batches", mib, producer=load.SMALL_BATCHES),
        "1m": load.Throughput("1 MB batches", 3 * mib, consume=True),
        "lz4": load.Throughput("lz4", 2 * mib, producer={"compression.type": "lz4"}),
    }
    return {f"{name}-{nodes}": workload for name, workload in named.items()}


def measure(workload: Workload, sides: dict[str, load.Side], plan: Plan) -> dict[str, dict[str, list[Sample]]]:
    """The samples of all rounds, by their workload's name and by broker."""
    found: dict[str, dict[str, list[Sample]]] = defaultdict(lambda: {name: [] for name in sides})
    for index in range(1, plan.rounds + 1):
        for name in random.sample(list(sides), len(sides)):
            samples = workload(sides[name], plan)
            sides[name].quiesce()
            schedule.log(f"round {index}, {name}", samples)
            for sample in samples:
                found[sample.workload][name].append(sample)
    return found


def row(samples: list[Sample], of_floor: list[Sample]) -> list[str]:
    unit = next(sample.metric for sample in samples if sample.category == CPU)
    cpu, p50, p99 = ([sample.value for sample in samples if sample.metric == metric] for metric in (unit, "p50 ms", "p99 ms"))
    ratio = median(cpu) / median(sample.value for sample in of_floor if sample.metric == unit)
    return [unit, page.spread(cpu), ratio_text(ratio), page.spread(p50), page.spread(p99), f"{median(one.noise for one in samples):.2f}"]


def compare(binaries: list[str], nodes: int, selected: dict[str, Workload], plan: Plan) -> list[list[str]]:
    rows = []
    with ExitStack() as stack:
        sides: dict[str, load.Side] = {FLOOR: floor.Floor(nodes)}
        for index, binary in enumerate(binaries):
            sides[binary] = stack.enter_context(brokers.running_binary(binary, nodes, f"floor-{index}-{nodes}"))
        for name, workload in selected.items():
            for title, by_side in measure(workload, sides, plan).items():
                label = f"consume-{nodes}" if title.startswith("Consume") else name
                rows += [[label, side, *row(samples, by_side[FLOOR])] for side, samples in by_side.items()]
    return rows


def main() -> None:
    by_nodes = {nodes: workloads(nodes) for nodes in (1, 3)}
    names = [name for own in by_nodes.values() for name in own]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", metavar="BINARY")
    parser.add_argument("--only", metavar="WORKLOAD,...", default=",".join(names), help=f"default: {', '.join(names)}")
    parser.add_argument("--rounds", type=int, default=3, help="default: 3")
    parser.add_argument("--smoke", action="store_true", help="check that the benchmark works: one round with tiny sizes")
    options = parser.parse_args()
    only = set(options.only.replace("consume-", "1m-").split(","))
    if unknown := only - set(names):
        parser.error(f"unknown workloads: {', '.join(sorted(unknown))}; choose from {', '.join(names)}")
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    setup.require(*options.binaries)
    plan = Plan(1 if options.smoke else options.rounds, options.smoke)
    floor.build()
    kbench.build()
    machine.touch_memory(plan.mib(2048))
    rows = []
    for nodes, own in by_nodes.items():
        if selected := {name: workload for name, workload in own.items() if name in only}:
            rows += compare(options.binaries, nodes, selected, plan)
    print(page.table(["Workload", "Broker", "Metric", "CPU time", "Ratio to the floor", "p50 ms", "p99 ms", "Noise"], rows, 3))


if __name__ == "__main__":
    try:
        main()
    except (BenchmarkError, install.InstallError) as error:
        sys.exit(f"error: {error}")
