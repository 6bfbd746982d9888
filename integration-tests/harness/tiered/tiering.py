"""Clusters with tiered storage, and the run in which their nodes and the S3 server are killed."""

import itertools
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager

from harness import install
from harness.broker import free_ports
from harness.cluster import Cluster
from harness.nodes import health
from harness.stores.object_store import Minio
from harness.tiered.tiered_topic import RECORD_BYTES, SECONDS, SEGMENT_BYTES, Topic, Transactions
from harness.waiting import eventually

LOGS = install.HOME.parent / ".build" / "integration-logs"
# Copies and deletions follow within a fraction of a second.
PROMPT: dict[str, object] = {
    "remote.log.manager.task.interval.ms": 200,
    "log.retention.check.interval.ms": 200,
    "log.initial.task.delay.ms": 0,
    "log.segment.delete.delay.ms": 100,
    "rlmm.config.remote.log.metadata.topic.num.partitions": 3,
}
# Apache Kafka's defaults need three brokers.
ONE_KAFKA_NODE: dict[str, object] = {
    "rlmm.config.remote.log.metadata.topic.replication.factor": 1,
    "rlmm.config.remote.log.metadata.topic.min.isr": 1,
}
FAILOVER: dict[str, object] = {
    "remote.log.manager.task.retry.backoff.ms": 200,
    "remote.log.manager.task.retry.backoff.max.ms": 1000,
    "broker.heartbeat.interval.ms": 500,
    "broker.session.timeout.ms": 4000,
    "min.insync.replicas": 2,
}


@contextmanager
def running(name: str, settings: Mapping[str, object], brokers: Sequence[str] = ("ottla",) * 3,
            controllers: Sequence[str] = ()) -> Iterator[Cluster]:
    """Runs a cluster with admin listeners, and keeps its logs under `name`."""
    cluster = Cluster(brokers, controllers, {**PROMPT, **FAILOVER, **settings})
    for node, port in zip(cluster.nodes, free_ports(len(cluster.nodes))):
        node.admin_port = port
        node.settings["ottla.admin.listener"] = f"127.0.0.1:{port}"
    try:
        yield cluster.start()
    finally:
        LOGS.mkdir(parents=True, exist_ok=True)
        cluster.keep_logs(LOGS, name)
        cluster.remove()


def wait_for_isr(cluster: Cluster) -> None:
    health.wait_for(lambda: health.out_of_sync(cluster), 2 * SECONDS)


def kill_under_load(name: str, megabytes: int, local_megabytes: int, laps: int) -> None:
    """Writes transactions to three partitions while each node and the store are killed `laps` times, reads them, and deletes them."""
    with Minio() as store, running(name, store.settings()) as cluster:
        retention = local_megabytes * 1_000_000 // 3
        config = {"local.retention.bytes": retention, "segment.bytes": max(SEGMENT_BYTES, retention // 2)}
        topic = Topic(cluster.brokers, "ledger", config, [(1, 2, 3), (2, 3, 1), (3, 1, 2)])
        seconds = SECONDS + megabytes / 10
        with timed(f"wrote {megabytes} MB"):
            write_with_kills(cluster, store, topic, megabytes * 1_000_000 // RECORD_BYTES, laps)
        with timed("tiered the rest"):
            topic.wait_until_tiered(seconds)
        print(f"committed records: {sum(map(len, topic.committed))} of {topic.sent}; bytes in the bucket: {sum(store.objects().values())}; "
              f"local bytes: {[topic.local_bytes(node) for node in cluster.brokers]}", flush=True)
        assert sum(map(len, topic.committed)) > topic.sent / 2, "most transactions were aborted"
        with timed("read with librdkafka"):
            topic.verify(seconds=seconds)
        with timed("read with Java"):
            topic.verify_with_java(seconds)
        with timed("deleted the topic"):
            topic.delete()
            health.wait_for(lambda: [f"the bucket keeps {key}" for key in store.objects()][:5], seconds)
            eventually("no incomplete multipart upload remains", lambda: store.incomplete_uploads(), 0, seconds)
        assert [node.id for node in cluster.brokers if not node.running()] == [], "nodes that ended"


def write_with_kills(cluster: Cluster, store: Minio, topic: Topic, records: int, laps: int) -> None:
    """Each victim is killed while a transaction is under way, and stays down for half of its share of the records."""
    victims = list(itertools.islice(itertools.cycle([cluster.brokers[0], store, *cluster.brokers[1:]]), 4 * laps))
    transactions = Transactions(topic)
    per_round = min(200, max(10, records // (4 * len(victims))))

    def write_until(count: float) -> None:
        while topic.sent < count:
            transactions.round(per_round)

    def wait_until(count: float, writer: Future[None]) -> None:
        while topic.sent < count and not writer.done():
            time.sleep(0.005)

    with ThreadPoolExecutor(1) as pool:
        for number, victim in enumerate(victims):
            share = records / len(victims)
            writer = pool.submit(write_until, (number + 1) * share)
            wait_until((number + 0.5) * share, writer)
            victim.kill()
            writer.result()
            victim.start()
            wait_for_isr(cluster)


@contextmanager
def timed(what: str) -> Iterator[None]:
    started = time.monotonic()
    yield
    print(f"{what} in {time.monotonic() - started:.1f} s", flush=True)
