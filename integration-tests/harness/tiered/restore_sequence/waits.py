"""Waits for the brokers' periodic work, also on a release that counts no rounds of it."""

import time
from collections.abc import Callable

from harness.cluster import Cluster
from harness.nodes import node_health
from harness.tiered import rounds
from harness.tiered.tiered_topic import SECONDS
from harness.waiting import until

# Three rounds of the catalog. Only releases up to 0.2.1 need a fixed time.
UNCOUNTED_SECONDS = 3


def await_catalog_update(cluster: Cluster) -> None:
    _await_rounds(cluster, rounds.await_catalog_update)


def await_expiry(cluster: Cluster, end: float) -> None:
    """Waits until the brokers have had the chance to act on a deletion delay that ends by that time."""
    until("the deletion delay ends", lambda: time.time() > end, SECONDS)
    _await_rounds(cluster, rounds.await_tasks)


def _await_rounds(cluster: Cluster, wait: Callable[..., None]) -> None:
    if rounds.CATALOG in node_health.page(cluster.nodes[0], "/metrics"):
        wait(*cluster.nodes)
    else:
        time.sleep(UNCOUNTED_SECONDS)
