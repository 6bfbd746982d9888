"""Checks of a whole cluster: in-sync replicas, voters, preferred leaders and identical logs."""

import re
import time
from collections.abc import Callable, Collection

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, PartitionMetadata

from harness.cluster import Cluster
from harness.nodes.replicas import differences
from harness.waiting import eventually

# Longer than the sessions and transactions of the client programs.
EXPIRY_SECONDS = 10
DAMAGE = re.compile(r"has a corrupt batch|is damaged|is corrupt|wrong checksum|checksum is wrong|checkpoint is wrong|"
                    r"repaired (offsets|a page|the leader epochs)|failed to repair|with a new copy|as it is, although|"
                    r"restored the deleted files|rewrote the damaged|from its batches|has lost the synced")


def wait_for(problems: Callable[[], list[str]], seconds: float) -> None:
    """Polls until there is no problem; fails with those that remain."""
    eventually("no problem remains", problems, lambda found: not found, seconds, 0.2)


def wait_for_voters(cluster: Cluster, seconds: float) -> None:
    """Waits until every controller has caught up with the metadata log."""
    since = time.time() * 1000

    def lagging() -> list[str]:
        times = cluster.caught_up()
        return [f"voter {node.id} lags" for node in cluster.controllers if times.get(node.id, -1) < since]

    wait_for(lagging, seconds)


def topics(address: str) -> dict[str, dict[int, PartitionMetadata]]:
    admin = AdminClient({"bootstrap.servers": address, "log_level": 0})
    return {name: topic.partitions for name, topic in admin.list_topics(timeout=3).topics.items()}


def out_of_sync(cluster: Cluster) -> list[str]:
    return _partitions_where(cluster, lambda part: part.leader < 0 or len(part.isrs) < len(part.replicas))


def unbalanced(cluster: Cluster) -> list[str]:
    return _partitions_where(cluster, lambda part: part.leader != part.replicas[0])


def stop_and_compare(cluster: Cluster, ignored_topics: Collection[str] = ()) -> None:
    """Stops a cluster whose clients have ended, and compares the replicas of every partition."""
    time.sleep(EXPIRY_SECONDS)
    wait_for(lambda: out_of_sync(cluster), 60)
    replicas = {
        name: ({number: part.replicas for number, part in parts.items()}, name in ("__consumer_offsets", "__transaction_state"))
        for name, parts in topics(cluster.address).items() if name not in ignored_topics}
    # All at once: a broker that outlived another could append what the other never fetches.
    for node in cluster.nodes:
        node.kill()
    assert list(differences(cluster, replicas)) == [], "differences"


def _partitions_where(cluster: Cluster, is_wrong: Callable[[PartitionMetadata], bool]) -> list[str]:
    """Asks every broker, because one that was cut off may still serve its old metadata."""
    for broker in cluster.brokers:
        try:
            found = [f"{name}-{part.id} has leader {part.leader}, ISR {part.isrs}, replicas {part.replicas}"
                     for name, parts in topics(broker.address).items() for part in parts.values() if is_wrong(part)]
        except KafkaException as error:
            found = [f"broker {broker.id} serves no metadata: {error}"]
        if found:
            return found
    return []


def expect_no_damage(cluster: Cluster) -> None:
    """No node may have logged damage or a repair, in any of its runs."""
    alarms = [f"node {node.id}: {line}" for node in cluster.nodes
              for line in node.log.read_text(errors="replace").splitlines() if DAMAGE.search(line)]
    assert alarms == [], "false alarms"
