"""Mirrors a generated history while nodes and mirrors fail, and then promotes it."""

import random
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from itertools import product

from harness.cluster import Node
from harness.mirror import checks, commands
from harness.mirror.commands import Mirror
from harness.mirror.history import SEED, History
from harness.mirror.side import SECONDS, Side
from harness.nodes.health import wait_for
from harness.tiered.tiering import wait_for_isr
from harness.waiting import until

SETTINGS = {"broker.heartbeat.interval.ms": 500, "broker.session.timeout.ms": 4000, "min.insync.replicas": 2,
            "transaction.state.log.min.isr": 2, "default.replication.factor": 3, "leader.imbalance.check.interval.seconds": 5}

Fault = Callable[[Node | Mirror], AbstractContextManager[None]]


def run(source: Side, destination: Side, mirrors: Sequence[Mirror], faults: Sequence[Fault], seconds: float) -> None:
    """Each fault lasts `seconds`, and hits a source node, a destination node and the active mirror, in a drawn order."""
    history, draw = History(source), random.Random(SEED)
    for mirror in mirrors:
        mirror.launch()
    checks.wait_for_ends(source, destination, history.topics)
    sides = {"source": source, "destination": destination}
    schedule = list(product(faults, [*sides, "mirror"]))
    draw.shuffle(schedule)
    with history.writing():
        for fault, target in schedule:
            active = active_mirror(mirrors)
            victim = draw.choice(sides[target].cluster.nodes) if target in sides else active
            history.change(destination)
            print(f"{time.strftime('%T')} {fault.__name__} {target} {victim.id}", flush=True)
            with fault(victim):
                time.sleep(seconds)
                if victim is active:
                    wait_for_progress(source, destination, history.topics)
            for side in sides.values():
                wait_for_isr(side.cluster)
                side.disconnect()
    history.finish(destination, checks.OTHER_CLIENTS)
    assert commands.verify(source, destination).keys() == set(source.partitions(history.topics))
    commands.promote(source, destination, "--all")
    destination.write("plain", 1)
    assert destination.ends(["plain"]) == {partition: end + 1 for partition, end in source.ends(["plain"]).items()}
    for mirror in mirrors:
        mirror.stop()
        assert " stopped (" not in mirror.output(), mirror.log


def active_mirror(mirrors: Sequence[Mirror]) -> Mirror:
    """Waits until one of the mirrors copies records."""
    before = {mirror: max(mirror.metric("records_total"), 0) for mirror in mirrors}
    return until("a mirror copies records", lambda: [one for one in mirrors if one.metric("records_total") > before[one]], SECONDS)[0]


def wait_for_progress(source: Side, destination: Side, topics: Sequence[str]) -> None:
    """Waits until every partition has passed the source's current end."""
    ends = source.ends(topics)

    def lagging() -> list[str]:
        found = destination.ends(topics)
        return [f"{partition} is at {found.get(partition)} of {end}" for partition, end in ends.items() if found.get(partition, -1) < end]

    wait_for(lagging, SECONDS)
