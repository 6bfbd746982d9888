"""Measures the CPU time of one node that verifies its reads, in paired rounds.

  produce  a producer writes records of 1 KiB to a new topic
  log end  a consumer reads those records at once, while the broker still trusts them
  replay   a consumer reads a topic from the page cache that nobody has read for 30 s

Each round visits the brokers in a new random order. A cell has the median and the range of the rounds.
"""

import argparse
import random
import sys
import time
from collections import defaultdict
from contextlib import ExitStack

from benchmarks.suite import BenchmarkError, brokers, kbench, load, page, setup
from benchmarks.suite.brokers import Deployment
from benchmarks.suite.schedule import Plan

from harness import install

MIB, RECORD_BYTES = 768, 1024
RECORDS = MIB * 1024
TRUSTED_SECONDS = 31
WORKLOADS = ("produce", "log end", "replay")


def at_log_end(side: Deployment, plan: Plan) -> list[float]:
    """Returns the CPU seconds per GB of the producer and of the consumer."""
    samples = load.Throughput("log end", MIB, consume=True)(side, plan)
    side.quiesce()
    return [sample.value for sample in samples if sample.metric == "CPU s/GB"]


def replay(side: Deployment) -> float:
    """Returns the CPU seconds per GB."""
    def fill(topic: str) -> None:
        with kbench.start("produce", side.address, topic, "-n", RECORDS, "-s", RECORD_BYTES) as client:
            client.finish()

    # The producer also sends one record before the others.
    with kbench.start("consume", side.address, side.shared_topic(1, fill=fill), "-n", RECORDS + 1,
                      consumer={"fetch.wait.max.ms": 10}) as client:
        result, meter = load.run_client(side, client)
    seconds: float = meter.cpu
    return seconds * 1e9 / (result["records"] * RECORD_BYTES)


def measure(sides: dict[str, Deployment], plan: Plan, warm_up_passes: int) -> list[list[str]]:
    for side in sides.values():
        for _ in range(warm_up_passes if side.kind == "kafka" else 1):
            at_log_end(side, plan)
            replay(side)
    found: dict[tuple[str, str], list[float]] = defaultdict(list)
    for _ in range(plan.rounds):
        untrusted_at = time.monotonic() + TRUSTED_SECONDS
        while time.monotonic() < untrusted_at:
            for label in random.sample(list(sides), len(sides)):
                produced, consumed = at_log_end(sides[label], plan)
                found[label, "produce"].append(produced)
                found[label, "log end"].append(consumed)
        for label in random.sample(list(sides), len(sides)):
            found[label, "replay"].append(replay(sides[label]))
    return [[label, *(page.spread(found[label, workload]) for workload in WORKLOADS)] for label in sides]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", metavar="BINARY")
    parser.add_argument("--rounds", type=int, default=5, help="default: 5")
    parser.add_argument("--kafka", type=int, default=0, metavar="PASSES", help="also measure Apache Kafka, after so many warm-up passes")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    setup.require(*options.binaries)
    with ExitStack() as stack:
        sides = {binary: stack.enter_context(brokers.running_binary(binary, 1, f"verified-{index}"))
                 for index, binary in enumerate(options.binaries)}
        if options.kafka:
            setup.install_parts("kafka")
            sides |= stack.enter_context(brokers.running(["kafka"], 1, "verified"))
        rows = measure(sides, Plan(options.rounds, False), options.kafka)
    print(page.table(["Broker", *(f"{workload}, CPU s/GB" for workload in WORKLOADS)], rows, 1))


if __name__ == "__main__":
    try:
        main()
    except (BenchmarkError, install.InstallError) as error:
        sys.exit(f"error: {error}")
