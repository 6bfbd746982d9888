"""Compares Ottla binaries by two costs that no client asks for, on three nodes: idle partitions, and bytes that are sent twice.

`partitions` runs a cluster with 10 partitions and one with 10,000 for each binary. It measures the CPU time of all clusters while they
are idle, and then of each in turn while one partition gets 800 records/s, one per request, and has a consumer.

`bytes` produces 600 KB batches, of which a fetch of 1 MiB holds one and a part of the next, and consumes them. It divides the bytes
that the leader's sockets sent, according to `ss`, by the size of its log.
"""

import argparse
import random
import re
import subprocess
import sys
import time
from contextlib import ExitStack
from statistics import median

from benchmarks.suite import BenchmarkError, brokers, kbench, load, machine, page, probe, setup
from benchmarks.suite.brokers import Deployment
from benchmarks.suite.results import CPU, number, ratio_text
from benchmarks.suite.schedule import Plan

from harness import install

NODES, FEW_PARTITIONS, TOPIC_PARTITIONS = 3, 10, 100
# The idle time includes the jobs that run once a minute.
SETTLE_SECONDS, IDLE_SECONDS = 15, 60
LOG_MIB = 256
# The long linger fills every batch.
BATCHES = {"batch.size": 600_000, "linger.ms": 1000}


def create_partitions(side: Deployment, count: int) -> str:
    """Returns a topic with one of the partitions, whose leader is not the active controller."""
    for first in range(1, count, TOPIC_PARTITIONS):
        probe.create_topics(side.nodes[0].address, {f"idle-{first}": min(TOPIC_PARTITIONS, count - first)}, NODES)
    probe.wait_for("all replicas", lambda: all(len(list(node.data.glob("idle-*"))) == count - 1 for node in side.nodes))
    return side.shared_topic(1, [node.id for node in side.controller_last()])


def idle_ms_per_second(sides: list[Deployment], plan: Plan) -> dict[Deployment, float]:
    time.sleep(plan.seconds(SETTLE_SECONDS))
    with ExitStack() as stack:
        meters = {side: stack.enter_context(machine.Meter(node.pid for node in side.nodes)) for side in sides}
        time.sleep(plan.seconds(IDLE_SECONDS))
    return {side: 1000 * meter.cpu / meter.seconds for side, meter in meters.items()}


def partitions_table(binaries: list[str], many: int, plan: Plan) -> str:
    counts = FEW_PARTITIONS, many
    with ExitStack() as stack:
        pairs = [[stack.enter_context(brokers.running_binary(binary, NODES, f"overhead-{index}-{count}")) for count in counts]
                 for index, binary in enumerate(binaries)]
        topics = {side: create_partitions(side, count) for pair in pairs for side, count in zip(pair, counts)}
        idle = idle_ms_per_second(list(topics), plan)
        busy: dict[Deployment, list[float]] = {side: [] for side in topics}
        for _ in range(plan.rounds):
            for side in random.sample(list(topics), len(topics)):
                busy[side] += [sample.value for sample in load.LONE.run(side, plan, topics[side]) if sample.category == CPU]
    rows = []
    for binary, (small, large) in zip(binaries, pairs):
        rows += [[binary, "Idle, CPU ms/s", number(idle[small]), number(idle[large]), ratio_text(idle[large] / idle[small])],
                 [binary, "One busy partition, CPU µs/record", page.spread(busy[small]), page.spread(busy[large]),
                  ratio_text(median(busy[large]) / median(busy[small]))]]
    return page.table(["Binary", "Metric", *(f"{count:,} partitions" for count in counts), "Ratio"], rows)


def sent_bytes(address: str) -> int:
    """What the open connections of a listener have sent, without TCP's retransmissions."""
    sockets = subprocess.check_output(["ss", "--tcp", "--info", "--numeric", "state", "established", "src", address], text=True)
    sent, repeated = (sum(map(int, re.findall(rf"\b{name}:(\d+)", sockets))) for name in ("bytes_sent", "bytes_retrans"))
    return sent - repeated


def bytes_row(binary: str, plan: Plan) -> list[str]:
    records = int(plan.mib(LOG_MIB) * 1024)
    with brokers.running_binary(binary, NODES, "overhead-bytes", lambda side: side.add_inter_broker_listener(None)) as side:
        leader, topic = side.nodes[0], side.create_topic(1, [node.id for node in side.nodes])
        with kbench.start("produce", side.address, topic, "-n", records, producer=BATCHES) as client:
            client.finish()
        to_follower = sent_bytes(f"{leader.host}:{side.inter_node_ports[0]}") / (NODES - 1)
        # The producer also sent one record when it connected.
        with kbench.start("consume", side.address, topic, "-n", records + 1) as client:
            client.finish()
            to_consumer = sent_bytes(leader.address)
        stored = sum(path.stat().st_size for path in leader.data.glob(f"{topic}-0/*.log"))
    if min(to_consumer, to_follower) < stored:
        raise BenchmarkError(f"failed to count the bytes sent: {to_consumer} to the consumer or {to_follower:.0f} per follower is less "
                             f"than the {stored} stored, so a connection has closed or a follower lags; run again")
    return [binary, number(stored / 1e6), f"{to_consumer / stored:.3f}", f"{to_follower / stored:.3f}"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", metavar="BINARY")
    parser.add_argument("--only", choices=["partitions", "bytes"])
    parser.add_argument("--partitions", type=int, help="of the larger cluster (default 10,000, or 150 with --smoke)")
    parser.add_argument("--rounds", type=int, default=5, help="of the busy partition (default 5)")
    parser.add_argument("--smoke", action="store_true", help="check that the benchmark works: one round with tiny sizes")
    options = parser.parse_args()
    if options.partitions is None:
        options.partitions = 150 if options.smoke else 10_000
    if min(options.rounds, options.partitions) < 1:
        parser.error("--rounds and --partitions must be at least 1")
    setup.require("ss", *options.binaries)
    kbench.build()
    plan = Plan(1 if options.smoke else options.rounds, options.smoke)
    if options.only != "bytes":
        print(partitions_table(options.binaries, options.partitions, plan), flush=True)
    if options.only != "partitions":
        rows = [bytes_row(binary, plan) for binary in options.binaries]
        print(page.table(["Binary", "MB stored", "Sent to the consumer / stored", "Sent to a follower / stored"], rows, 1))


if __name__ == "__main__":
    try:
        main()
    except (BenchmarkError, install.InstallError) as error:
        sys.exit(f"error: {error}")
