"""The section that measures startup, idle memory and the cost of partitions. Each round starts a newly formatted node."""

import time

from harness.cluster import Node

from benchmarks.suite import brokers, machine, probe, schedule
from benchmarks.suite.results import RESOURCES, Sample, Section
from benchmarks.suite.schedule import Plan

NAME = "Startup, idle memory and restart"
PARTITIONS_PER_TOPIC = 100
IDLE_SECONDS = 2


def start(node: Node, workload: str, topics: dict[str, int]) -> Sample:
    """The time from starting the process until the broker is in the metadata and serves the topics."""
    with machine.Meter([]) as meter:
        node.launch()
        probe.wait_for("the broker", lambda: not node.running() or (
            probe.metadata(node.address, [])[0] and probe.is_served(node.address, topics)))
    node.wait_ready(0)  # Reports a broker that exited, with its log.
    noise = max(0.0, meter.noise - machine.cpu_seconds([node.pid]) / meter.seconds)
    return Sample(workload, "ms", RESOURCES, 1000 * meter.seconds, noise)


def idle(node: Node, workload: str, plan: Plan) -> Sample:
    with machine.Meter([node.pid]) as meter:
        time.sleep(plan.seconds(IDLE_SECONDS))
    return Sample(workload, "RSS MiB", RESOURCES, machine.rss_mib([node.pid]), meter.noise)


def one_round(node: Node, plan: Plan) -> list[Sample]:
    topics = {f"bench-{index}": PARTITIONS_PER_TOPIC for index in range(2 if plan.smoke else 20)}
    partitions = f"{sum(topics.values()):,} partitions"
    # Formatting is not part of the startup time.
    config = node.directory / "format.properties"
    config.write_text("".join(f"{name}={value}\n" for name, value in node.properties().items()))
    node.format(config)
    samples = [start(node, "Startup, empty", {}), idle(node, "Idle, empty", plan)]
    with machine.Meter([node.pid]) as meter:
        probe.create_topics(node.address, topics, 1)
    samples += [Sample(f"Create {partitions}", "ms", RESOURCES, 1000 * meter.seconds, meter.noise), idle(node, f"Idle, {partitions}", plan)]
    node.stop(probe.TIMEOUT_SECONDS)
    return [*samples, start(node, f"Restart, {partitions}", topics)]


def footprint(section: Section, plan: Plan) -> None:
    for index, kinds in enumerate(plan.turns(), 1):
        for kind in kinds:
            with brokers.deployment(kind, 1, "footprint") as side:
                machine.touch_memory(plan.mib(512))
                samples = one_round(side.nodes[0], plan)
            schedule.record(section, f"round {index}, {kind}", kind, samples)
