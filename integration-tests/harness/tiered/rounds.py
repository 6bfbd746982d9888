"""Waits for rounds of tiered storage's periodic work, before a test asserts that something has not happened.

On a slow machine, a fixed time may pass without any round.
"""

import time
from collections.abc import Iterable
from functools import partial

from harness.broker import Broker
from harness.nodes import node_health
from harness.waiting import eventually

TASKS, CATALOG = "ottla_remote_task_rounds_total", "ottla_remote_catalog_rounds_total"
# A copy, its confirmation and local retention each start in a round of their own, and the first round may have begun earlier.
TASK_ROUNDS = 6
# Kafka counts no rounds. This is the interval in `tiering.PROMPT`.
KAFKA_TASK_SECONDS = 0.2
SECONDS = 60


def await_tasks(*nodes: Broker, count: int = TASK_ROUNDS) -> None:
    """Waits until each running broker has had the chance to copy, verify and delete segments."""
    if any(node.kind == "kafka" for node in nodes):
        time.sleep(count * KAFKA_TASK_SECONDS)
    _await(nodes, TASKS, count)


def await_catalog_update(*nodes: Broker) -> None:
    """Waits for the tasks, and then until each running broker has begun and completed a round of the catalog."""
    await_tasks(*nodes, count=2)
    _await(nodes, CATALOG, 2)


def _await(nodes: Iterable[Broker], counter: str, count: int) -> None:
    before = {node: _read(node, counter) for node in nodes if node.kind == "ottla" and node.is_responsive()}
    for node, rounds in before.items():
        eventually(f"{counter} of {node.address} reaches {rounds + count}", partial(_read, node, counter),
                   lambda found, wanted=rounds + count: found >= wanted, SECONDS, 0.1)


def _read(node: Broker, counter: str) -> int:
    [value] = [line.split()[1] for line in node_health.page(node, "/metrics").splitlines() if line.startswith(f"{counter} ")]
    return int(value)
