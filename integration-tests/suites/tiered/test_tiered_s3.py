"""Tiered storage with three nodes and MinIO. Each test has a cluster and a server of its own."""

import os
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaError, TopicPartition

from harness.cluster import Cluster, Node
from harness.faults import faults
from harness.nodes import node_health
from harness.nodes.health import wait_for
from harness.stores.object_store import PREFIX, SECRET_KEY, Minio
from harness.tiered import tiering
from harness.tiered.tiered_topic import EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, SECONDS, SEGMENT_BYTES, Topic, number_of
from harness.waiting import until
from plugins.selection import selected_values

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.suite("tiered-s3", "tiered"),
    pytest.mark.needs("java", "minio"),
    pytest.mark.timeout(600),
    pytest.mark.ottla_only("not for Apache Kafka"),
]

TIMEOUTS = {"rsm.config.storage.s3.api.call.timeout": 4000, "rsm.config.storage.s3.api.call.attempt.timeout": 3000}
REPLICAS = [(1, 2, 3)]
# Clusters start one at a time, so that no two choose the same free port.
STARTING = threading.Lock()


@contextmanager
def deployment(name: str, settings: Mapping[str, object] | None = None, controllers: Sequence[str] = ()) -> Iterator[tuple[Cluster, Minio]]:
    with ExitStack() as stack:
        with STARTING:
            store = stack.enter_context(Minio())
            settings = {**store.settings(), **TIMEOUTS, **(settings or {})}
            cluster = stack.enter_context(tiering.running(f"tiered-{name}", settings, controllers=controllers))
        yield cluster, store


def tiered(cluster: Cluster, name: str = "ledger") -> Topic:
    topic = Topic(cluster.brokers, name, replicas=REPLICAS)
    topic.write(30)
    topic.wait_until_tiered()
    return topic


def leader(cluster: Cluster, topic: Topic) -> Node:
    return cluster.brokers[topic.state().leader - 1]


def expect_no_secret(cluster: Cluster, topic: Topic) -> None:
    node = leader(cluster, topic)
    outputs = {f"the log of node {one.id}": one.log.read_text(errors="replace") for one in cluster.nodes}
    outputs |= {path: node_health.page(node, path) for path in ("/readyz", "/troubles", "/metrics", "/api/v1/overview")}
    outputs["kafka-configs"] = topic.tool("kafka-configs", "--describe", "--all", "--broker", node.id)
    config = str(node.directory / "ottla.properties")
    for words in (["doctor", "--config", config, "--admin", f"127.0.0.1:{node.admin_port}"], ["cluster", "health"]):
        done = subprocess.run([os.environ["OTTLA_BIN"], *words, "-b", node.address], capture_output=True, text=True, timeout=SECONDS)
        outputs[words[0]] = done.stdout + done.stderr
    assert [name for name, text in outputs.items() if SECRET_KEY in text] == [], "outputs with the secret key"


def store_fails(name: str, fault: Callable[[Minio], AbstractContextManager[None]], part: str) -> None:
    """The failure is reported, every replica keeps its segments, and copying resumes without a restart."""
    with deployment(name) as (cluster, store):
        topic = tiered(cluster)
        starts = [min(topic.segments(node)) for node in cluster.brokers]
        with fault(store):
            topic.write(30)
            node_health.expect_reported(leader(cluster, topic), "remote-storage", part)
            expect_no_secret(cluster, topic)
            assert [min(topic.segments(node)) for node in cluster.brokers] == starts, "first local segments"
            topic.verify(topic.offset(EARLIEST_LOCAL))
        topic.wait_until_tiered()
        topic.verify()
        node_health.expect_resolved(leader(cluster, topic), "remote-storage")


def object_fails(name: str, suffix: str, damage: Callable[[bytes], bytes | None]) -> None:
    """The object is reported, a consumer neither skips its records nor gets corrupt ones, and restoring it is enough."""
    with deployment(name) as (cluster, store):
        topic = tiered(cluster)
        key = list(topic.objects(store, suffix))[1]
        original = store.call("GET", key)
        damaged = damage(original)
        store.call("DELETE" if damaged is None else "PUT", key, damaged or b"")
        numbers = []
        with closing(topic.consumer()) as consumer:
            def poll() -> None:
                for message in consumer.consume(100, 0.1):
                    if (error := message.error()) is None:
                        numbers.append(number_of(message))
                    elif len(numbers) < 30:
                        assert error.code() not in (KafkaError._AUTO_OFFSET_RESET, KafkaError._BAD_MSG, KafkaError._PARTITION_EOF), error

            node = leader(cluster, topic)
            until("a remote-object issue", lambda: poll() or node_health.issues(node, "remote-object"), SECONDS)
            node_health.expect_reported(node, "remote-object", topic.name)
            expect_no_secret(cluster, topic)
            store.call("PUT", key, original)
            until("the consumer continues", lambda: poll() or len(numbers) == 30, SECONDS)
        assert numbers == list(range(30)), "records before and after the damage"
        topic.verify()
        node_health.expect_resolved(node, "remote-object")


def metadata_fails(name: str) -> None:
    with deployment(name, {"rlmm.config.remote.log.metadata.topic.replication.factor": 4}) as (cluster, store):
        topic = Topic(cluster.brokers, "ledger", replicas=REPLICAS)
        topic.write(30)
        node_health.expect_reported(leader(cluster, topic), "remote-metadata", "__remote_log_metadata")
        assert [min(topic.segments(node)) for node in cluster.brokers] == [0, 0, 0], "first local segments"
        assert store.objects() == {}, "objects that no metadata names"
        topic.verify()


def flip_a_bit(content: bytes) -> bytes:
    middle = len(content) // 2
    return content[:middle] + bytes([content[middle] ^ 1]) + content[middle + 1:]


FAILURES: dict[str, Callable[[str], None]] = {
    "wrong-credentials": lambda name: store_fails(name, lambda store: store.replaced(secret="another-secret"), "correct the credentials"),
    "a-missing-bucket": lambda name: store_fails(name, lambda store: store.replaced(volume="empty"), "create the bucket"),
    "an-outage": lambda name: store_fails(name, Minio.down, "check the object store"),
    "a-corrupt-object": lambda name: object_fails(name, ".log", flip_a_bit),
    "a-missing-object": lambda name: object_fails(name, ".log", lambda _: None),
    "a-metadata-topic-that-cannot-be-created": metadata_fails,
}


@pytest.fixture(scope="module", autouse=True)
def failures(request, cleanup) -> dict[str, Future[None]]:
    """Starts the selected failures in the background, because they mostly wait for the periodic health check."""
    pool = cleanup.enter_context(ThreadPoolExecutor(len(FAILURES)))
    return {name: pool.submit(FAILURES[name], name) for name in selected_values(request, "failure")}


@pytest.mark.parametrize("failure", FAILURES)
def test_s3_reports(failures, failure: str) -> None:
    failures[failure].result()


def test_s3_nodes_and_the_store_are_killed_under_load() -> None:
    tiering.kill_under_load("tiered-kills", megabytes=80, local_megabytes=6, laps=1)


def test_s3_a_replacement_broker_copies_only_the_local_tail() -> None:
    with deployment("replacement", controllers=["ottla"]) as (cluster, _):
        topic = Topic(cluster.brokers, "ledger", {"local.retention.bytes": 2 * SEGMENT_BYTES}, REPLICAS)
        topic.write_transactions(15)
        topic.wait_until_tiered()
        first, _, replaced = cluster.brokers
        with faults.wipe(replaced):
            until("the ISR shrinks", lambda: replaced.id not in topic.state().isrs)
        replaced.wait_ready(SECONDS)
        tiering.wait_for_isr(cluster)
        # All writes of the process: segments, the metadata log, and its own log.
        written = int(Path(f"/proc/{replaced.pid}/io").read_text().split("wchar:")[1].split()[0])
        tail = topic.local_bytes(first)
        print(f"the replacement wrote {written} bytes; the leader has {tail} of 30 MB on its disk", flush=True)
        assert 0 < topic.local_bytes(replaced) <= written < tail + SEGMENT_BYTES < 5 * SEGMENT_BYTES, f"wrote {written} of {tail} bytes"
        topic.move_to(3, 1, 2)
        topic.write_transactions(2)
        topic.wait_until_tiered()
        topic.verify()


def test_s3_a_follower_that_starts_above_its_leader_keeps_the_remote_records() -> None:
    with deployment("log-start", {"follower.fetch.last.tiered.offset.enable": "true"}) as (cluster, store):
        topic = Topic(cluster.brokers, "ledger", {"local.retention.bytes": 3 * SEGMENT_BYTES}, [(1, 2)])
        topic.write(60)
        topic.wait_until_tiered()
        until("all sealed segments are copied", lambda: topic.offset(LATEST_TIERED) + 1 == max(topic.segments(cluster.brokers[0])))
        topic.move_to(1, 2, 3)
        start = topic.offset(EARLIEST_LOCAL)
        assert start < min(topic.segments(cluster.brokers[2])), "the new follower has all of the leader's segments"
        topic.alter("remote.storage.enable=false,remote.log.delete.on.disable=true")
        until("the objects are deleted", lambda: not topic.objects(store))
        topic.alter("remote.storage.enable=true")
        until("the follower lowers its log start", lambda: "lowered the log start offset" in cluster.brokers[2].log.read_text(), SECONDS)
        topic.move_to(3, 1, 2)
        assert topic.offset(EARLIEST) == start, "the new leader's log start offset"
        topic.verify(start)


def test_s3_deletion_resumes_after_an_outage_and_restarts_and_spares_other_objects() -> None:
    with deployment("deletion") as (cluster, store):
        topic = tiered(cluster)
        key = next(iter(topic.objects(store)))
        assert key.startswith(f"{PREFIX}/ledger-"), key
        # It has the name of a segment, in the partition's own directory.
        foreign = f"{key.rsplit('/', 1)[0]}/{0:020}-AAAAAAAAAAAAAAAAAAAAAg.log"
        store.call("PUT", foreign, b"foreign")
        with store.down():
            topic.delete()
            until("the replicas are deleted", lambda: not any(topic.segments(node) for node in cluster.brokers))
            for node in cluster.nodes:
                node.kill()
            cluster.start()
        wait_for(lambda: [f"the bucket keeps {key}" for key in store.objects() if key != foreign], SECONDS)
        assert store.objects() == {foreign: 7}, "the bucket"


def round_trips(topic: Topic, consumer: Consumer) -> list[float]:
    """The sorted seconds from sending a record to receiving it, after some to warm up."""
    producer, seconds = topic.producer(), []
    for _ in range(45):
        started = time.monotonic()
        number, = topic.send(producer, 1)
        while (message := consumer.poll(0.5)) is None or message.error():
            assert time.monotonic() < started + 10, "a local record did not arrive within 10 s"
        assert (message.topic(), number_of(message)) == (topic.name, number), "the record"
        seconds.append(time.monotonic() - started)
    return sorted(seconds[5:])


def test_s3_a_store_that_hangs_delays_no_local_record() -> None:
    with deployment("hang") as (cluster, store), ExitStack() as consumers:
        cold, hot = tiered(cluster, "cold"), Topic(cluster.brokers, "hot", replicas=REPLICAS)
        consumer = consumers.enter_context(closing(hot.consumer()))
        before = round_trips(hot, consumer)
        with store.frozen():
            # More remote reads than the node has threads, and one in the same Fetch requests as the local records.
            for offset in range(12):
                consumers.enter_context(closing(cold.consumer(offset)))
            consumer.incremental_assign([TopicPartition(cold.name, 0, 0)])
            during = round_trips(hot, consumer)
        medians = [statistics.median(seconds) for seconds in (before, during)]
        print(f"median round trip: {medians[0]:.4f} s before, {medians[1]:.4f} s while the store hangs", flush=True)
        # A delay would last for remote.fetch.max.wait.ms, which is 0.5 s, or for the consumer's 0.1 s.
        assert medians[1] < 2 * medians[0] + 0.04 and during[-4] < before[-4] + 0.4, f"before: {before[::6]}, during: {during[::6]}"
        cold.verify()
        hot.wait_until_tiered()
