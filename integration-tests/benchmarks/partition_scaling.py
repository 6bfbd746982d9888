"""Measures a three-node cluster with many partitions: creation time, memory and idle CPU per node, recovery after the
active controller is killed, and a graceful restart.
"""

import argparse
import statistics
import sys
import time
from collections.abc import Callable

from benchmarks.suite import setup

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic, PartitionMetadata

from harness.broker import START_SECONDS
from harness.cluster import Cluster
from harness.waiting import until

# Partitions per topic, and topics per request.
PARTITIONS, TOPICS = 100, 10
IDLE_SECONDS = 20
SECONDS = 600


class Many:
    """The partitions as a client sees them."""

    def __init__(self, cluster: Cluster, partitions: int, replicas: int) -> None:
        self.cluster, self.partitions, self.replicas = cluster, partitions, replicas
        self.admin = AdminClient({"bootstrap.servers": cluster.address, "log_level": 0})

    def create(self) -> None:
        names = [f"many-{number}" for number in range(self.partitions // PARTITIONS)]
        for at in range(0, len(names), TOPICS):
            new = [NewTopic(name, PARTITIONS, self.replicas) for name in names[at:at + TOPICS]]
            for made in self.admin.create_topics(new, request_timeout=120).values():
                made.result(150)

    def are(self, condition: Callable[[PartitionMetadata], bool]) -> bool:
        """Whether a condition holds for every partition."""
        try:
            topics = self.admin.list_topics(timeout=60).topics
        except KafkaException:
            return False
        found = [part for name, topic in topics.items() if name.startswith("many-") for part in topic.partitions.values()]
        return len(found) == self.partitions and all(map(condition, found))

    def in_sync(self) -> bool:
        return self.are(lambda part: part.leader > 0 and len(part.isrs) == self.replicas)

    def led_by_others(self, dead: int) -> bool:
        return self.are(lambda part: part.leader > 0 and part.leader != dead)


def took(what: str, condition: Callable[[], object]) -> None:
    """Prints the time until the condition holds."""
    since = time.monotonic()
    until(what, condition, SECONDS)
    print(f"  {what}: {time.monotonic() - since:.1f} s", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kind", choices=["ottla", "kafka"], default="ottla")
    parser.add_argument("--partitions", type=int, default=10_000)
    parser.add_argument("--replicas", type=int, default=3)
    options = parser.parse_args()
    setup.ottla()
    if options.kind == "kafka":
        setup.install_parts("kafka")
    cluster = Cluster([options.kind] * 3, [])
    try:
        cluster.start()
        many = Many(cluster, options.partitions, options.replicas)
        print(f"{options.kind}, {options.partitions} partitions with {options.replicas} replicas", flush=True)
        since = time.monotonic()
        many.create()
        took("in sync after creation", many.in_sync)
        print(f"  created and in sync: {time.monotonic() - since:.1f} s", flush=True)
        time.sleep(IDLE_SECONDS)
        for node in cluster.nodes:
            if not node.running():
                print(f"  node {node.id} exited unexpectedly: {node.log_tail(3)}", flush=True)
                return 1
        before = [node.cpu_seconds() for node in cluster.nodes]
        time.sleep(IDLE_SECONDS)
        used = [(node.cpu_seconds() - spent) / IDLE_SECONDS for node, spent in zip(cluster.nodes, before)]
        memory = [node.rss_kb() / 1024 for node in cluster.nodes]
        print(f"  per node: {statistics.median(memory):.0f} MiB of RSS, {100 * statistics.median(used):.1f} % of a core while idle",
              flush=True)

        leader = cluster.leader()
        node = next(node for node in cluster.nodes if node.id == leader)
        node.kill()
        took("new active controller after SIGKILL", lambda: cluster.leader() not in (None, leader))
        if options.replicas > 1:
            took("then all partitions have a live leader", lambda: many.led_by_others(leader))
        node.launch()
        took("restart of the killed node", lambda: node.wait_ready(START_SECONDS) or True)
        took("then all replicas are in sync", many.in_sync)
        since = time.monotonic()
        node.stop(SECONDS)
        print(f"  graceful shutdown: {time.monotonic() - since:.1f} s", flush=True)
        node.launch()
        took("restart after the graceful shutdown", lambda: node.wait_ready(START_SECONDS) or True)
        took("then all replicas are in sync", many.in_sync)
        return 0
    finally:
        cluster.remove()


if __name__ == "__main__":
    sys.exit(main())
