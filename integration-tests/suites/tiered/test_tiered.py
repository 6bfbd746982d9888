"""Tiered storage on one node with the default directory.

With `--kind kafka` the node is Apache Kafka with Aiven's plug-in, and what only Ottla does is skipped.
"""

import json
import os
import re
import shutil
import subprocess
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from confluent_kafka import KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient

from harness.broker import Broker
from harness.clients import clients
from harness.nodes import node_health
from harness.stores.object_store import Directory
from harness.tiered import rounds, tiering
from harness.tiered.tiered_topic import (
    EARLIEST,
    EARLIEST_LOCAL,
    EARLIEST_PENDING_UPLOAD,
    LATEST,
    LATEST_TIERED,
    MAX_TIMESTAMP,
    RECORD_BYTES,
    SEGMENT_BYTES,
    Topic,
)
from harness.waiting import eventually, until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("java", "minio"), pytest.mark.timeout(600)]

SETTINGS = {
    **tiering.PROMPT,
    "remote.log.storage.system.enable": "true",
    "remote.log.manager.copy.quota.window.num": 2,
    "remote.log.manager.fetch.quota.window.num": 2,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "group.share.heartbeat.interval.ms": 500,
    "group.share.min.heartbeat.interval.ms": 500,
}
HOUR_MS = 3_600_000


class Node(Broker):
    """A node with two log directories."""

    def __init__(self, settings: Mapping[str, object]) -> None:
        super().__init__()
        self.log_dirs = [self.data, self.directory / "more-data"]
        self.store = Directory(self.data / "remote-storage")
        self.settings = {**SETTINGS, "log.dirs": ",".join(map(str, self.log_dirs)), **settings}
        if self.kind == "kafka":
            self.store = Directory(self.directory / "bucket")
            self.settings |= {**self.store.aiven_settings(), **tiering.ONE_KAFKA_NODE}

    def snapshots(self) -> list[Path]:
        return list(self.data.glob("remote-log-metadata-*.snapshot"))


@contextmanager
def running(name: str, settings: Mapping[str, object]) -> Iterator[Node]:
    node = Node(settings)
    try:
        yield node.start()
    finally:
        if node.log.exists():
            tiering.LOGS.mkdir(parents=True, exist_ok=True)
            shutil.copy(node.log, tiering.LOGS / f"tiered-{name}.log")
        node.remove()


def tiered(node, name: str, records: int = 50, config: Mapping[str, object] | None = None) -> Topic:
    topic = Topic([node], name, config)
    topic.write(records)
    topic.wait_until_tiered()
    return topic


def remote_bases(node, topic: Topic) -> list[int]:
    return [int(Path(key).name[:20]) for key in topic.objects(node.store, ".log")]


def is_out_of_range(topic: Topic, offset: int) -> bool:
    with closing(topic.consumer(offset)) as consumer:
        error = until("a record or an error", lambda: [message] if (message := consumer.poll(0.5)) is not None else None)[0].error()
    return error is not None and error.code() == KafkaError._AUTO_OFFSET_RESET


def metric(node, name: str, topic: Topic) -> float | None:
    """One of Kafka's BrokerTopicMetrics."""
    sample = rf'^kafka_server_brokertopicmetrics_{name}\{{topic="{topic.name}"\}} (\S+)$'
    found = re.search(sample, node_health.page(node, "/metrics"), re.MULTILINE)
    return float(found[1]) if found else None


@pytest.fixture(scope="module")
def node():
    with running("node", {}) as node:
        yield node


def test_records_that_left_the_disk_are_read(node) -> None:
    topic = Topic([node], "transactions", replicas=[(1,), (1,)])
    topic.write_transactions(5)
    topic.wait_until_tiered()
    assert topic.local_bytes(node) <= 2 * SEGMENT_BYTES
    assert {Path(key).suffix for key in topic.objects(node.store)} == {".log", ".indexes", ".rsm-manifest"}, "kinds of objects"
    topic.verify()
    topic.verify_with_java()
    topic.delete()
    until("the objects are deleted", lambda: not topic.objects(node.store))


def test_every_mode_of_list_offsets(node) -> None:
    topic = Topic([node], "offsets")
    assert topic.offset(LATEST_TIERED) == -1, "the highest remote offset of an empty log"
    first = int(time.time() * 1000) - HOUR_MS
    topic.write(45, [first + 10 * number for number in range(45)])
    topic.wait_until_tiered()
    local = min(topic.segments(node))
    want = {EARLIEST: 0, LATEST: 45, MAX_TIMESTAMP: 44, EARLIEST_LOCAL: local, LATEST_TIERED: local - 1, EARLIEST_PENDING_UPLOAD: local,
            0: 0, first + 131: 14, first + 10 * local - 10: local - 1, first + 10 * local - 9: local, first + 441: -1}
    assert {timestamp: topic.offset(timestamp) for timestamp in want} == want, "offsets by timestamp"
    assert topic.list_offset(first + 131) == (14, first + 140), "a remote record's offset and timestamp"
    topic.verify(14)


@pytest.mark.ottla_only("not for Apache Kafka")
def test_the_largest_timestamp_may_be_remote(node) -> None:
    topic = Topic([node], "newest")
    now = int(time.time() * 1000)
    topic.write(30, [now if number == 13 else now - HOUR_MS for number in range(30)])
    topic.wait_until_tiered()
    assert topic.list_offset(MAX_TIMESTAMP) == (13, now)


def test_an_open_transaction_is_not_copied(node) -> None:
    topic = Topic([node], "open")
    producer = topic.producer("open")
    producer.begin_transaction()
    numbers = topic.send(producer, 30)
    rounds.await_tasks(node)
    assert (topic.objects(node.store), topic.offset(EARLIEST_LOCAL)) == ({}, 0), "objects and the local start"
    producer.commit_transaction(30)
    topic.expect_records(numbers)
    topic.wait_until_tiered()
    topic.verify()


def test_delete_records_removes_whole_remote_segments(node) -> None:
    topic = tiered(node, "trimmed")
    bases = remote_bases(node, topic)
    start = bases[2] + 1
    admin = AdminClient(topic.client_config())
    for deleted in admin.delete_records([TopicPartition(topic.name, 0, start)]).values():
        assert deleted.result(30).low_watermark == start, "the low watermark"
    assert (topic.offset(EARLIEST), topic.offset(0)) == (start, start), "the log start and the oldest record"
    until("two segments are deleted", lambda: remote_bases(node, topic) == bases[2:])
    assert is_out_of_range(topic, start - 1)
    topic.verify(start)


def test_retention_by_size_counts_both_tiers_once(node) -> None:
    topic = tiered(node, "by-size", 80)
    limit = 3 * SEGMENT_BYTES
    topic.alter(f"retention.bytes={limit}")
    until("the log shrinks", lambda: sum(topic.objects(node.store, ".log").values()) + topic.local_bytes(node) < limit + SEGMENT_BYTES)
    rounds.await_tasks(node)
    assert sum(topic.objects(node.store, ".log").values()) + topic.local_bytes(node) >= limit, "retention deleted too much"
    assert topic.offset(EARLIEST) == remote_bases(node, topic)[0], "the log start"
    topic.verify(topic.offset(EARLIEST))


def test_retention_by_time_in_both_tiers(node) -> None:
    topic = Topic([node], "by-time", {"local.retention.bytes": -2, "local.retention.ms": HOUR_MS})
    now = int(time.time() * 1000)
    topic.write(75, [now - hours * HOUR_MS for hours in (4, 2, 0) for _ in range(25)])
    # The segment with the first record that is young enough stays.
    until("old records leave the disk", lambda: 40 < topic.offset(EARLIEST_LOCAL) <= 50)
    topic.verify()
    topic.alter(f"retention.ms={3 * HOUR_MS}")
    until("older records leave the store", lambda: 15 < remote_bases(node, topic)[0] <= 25)
    assert topic.offset(EARLIEST) == remote_bases(node, topic)[0], "the log start"
    topic.verify(topic.offset(EARLIEST))


def test_an_idle_partition_is_tiered_completely(node) -> None:
    topic = Topic([node], "idle", {"local.retention.bytes": -2, "local.retention.ms": 100})
    topic.write(3)
    eventually("no record is local", lambda: topic.offset(EARLIEST_LOCAL), 3)
    topic.verify()


def test_copying_is_disabled_and_resumed(node) -> None:
    topic = tiered(node, "read-only", 30)
    assert "local.retention" in topic.alter("remote.log.copy.disable=true", succeeds=False)
    topic.alter("remote.log.copy.disable=true,local.retention.bytes=-2,local.retention.ms=-2")
    rounds.await_tasks(node)
    before = topic.objects(node.store), topic.offset(EARLIEST_LOCAL)
    topic.write(30)
    rounds.await_tasks(node)
    assert (topic.objects(node.store), topic.offset(EARLIEST_LOCAL)) == before, "objects and the local start"
    topic.verify()
    topic.alter("remote.log.copy.disable=false,local.retention.bytes=1")
    topic.wait_until_tiered()
    topic.verify()


def test_tiering_is_disabled_with_deletion_and_enabled_again(node) -> None:
    topic = tiered(node, "disabled", 30)
    local = topic.offset(EARLIEST_LOCAL)
    assert "remote.log.delete.on.disable" in topic.alter("remote.storage.enable=false", succeeds=False)
    topic.alter("remote.storage.enable=false,remote.log.delete.on.disable=true")
    until("the objects are deleted", lambda: not topic.objects(node.store))
    eventually("the log starts at the local start", lambda: topic.offset(EARLIEST), local)
    assert is_out_of_range(topic, 0)
    topic.write(30)
    topic.verify(local)
    topic.alter("remote.storage.enable=true")
    topic.wait_until_tiered()
    assert remote_bases(node, topic)[0] == local, "the first remote offset"
    topic.verify(local)


def test_invalid_topic_configs_are_rejected(node) -> None:
    for named, config in {
        "cleanup.policy": {"cleanup.policy": "compact"},
        "local.retention.ms": {"retention.ms": 1000, "local.retention.ms": 2000},
        "local.retention.bytes": {"retention.bytes": 1000, "local.retention.bytes": -1},
        "remote.log.copy.disable": {"remote.log.copy.disable": "true", "retention.bytes": 1000},
        "remote.copy.lag.ms": {"local.retention.ms": 1000, "remote.copy.lag.ms": 2000},
    }.items():
        try:
            Topic([node], "invalid", config)
        except KafkaException as error:
            assert error.args[0].code() == KafkaError.INVALID_CONFIG, f"{config}: error code"
            assert named in error.args[0].str()
        else:
            raise AssertionError(f"{config} was accepted")


def test_a_share_consumer_reads_remote_records(node) -> None:
    topic = tiered(node, "shared", 30)
    topic.tool("kafka-configs", "--alter", "--group", "sharers", "--add-config", "share.auto.offset.reset=earliest")
    member = clients.Background("java", "share", node.address, "sharers", topic.name)
    try:
        until("30 records", lambda: len(member.lines) >= 30)
    finally:
        member.kill()
    assert [(line["offset"], line["acknowledged"]) for line in member.lines] == [(offset, True) for offset in range(30)], "records"


def test_a_replica_moves_to_another_log_directory(node) -> None:
    topic = Topic([node], "moved")
    topic.write_transactions(2)
    if node.kind == "kafka":  # Kafka 4.4.0 forgets a transaction that is open at the local start.
        topic.write(25)
    topic.wait_until_tiered()
    source, target = sorted(node.log_dirs, key=lambda directory: not (directory / "moved-0").exists())
    topic.reassign([1], [target])
    until("the replica has moved", lambda: (target / "moved-0").exists() and not (source / "moved-0").exists())
    assert topic.offset(EARLIEST) == 0, "the log start"
    topic.verify()
    topic.write_transactions(1)
    topic.wait_until_tiered()
    topic.verify()


@pytest.mark.ottla_only("not for Apache Kafka")
def test_metrics_count_what_is_copied_read_and_deleted(node) -> None:
    topic = tiered(node, "measured")
    sizes = topic.objects(node.store, ".log").values()
    topic.verify()
    assert metric(node, "remotecopybytes_total", topic) == sum(sizes), "copied bytes"
    assert metric(node, "remotecopyrequests_total", topic) == len(sizes), "copied segments"
    assert metric(node, "remotefetchbytes_total", topic) >= sum(sizes)
    until("the remote size", lambda: metric(node, "remotelogsizebytes", topic) == sum(sizes))
    assert [metric(node, name, topic) for name in ("remotecopyerrors_total", "remotecopylagbytes")] == [0, 0], "errors and lag"
    topic.alter("retention.bytes=1")
    until("the deletions", lambda: metric(node, "remotedeleterequests_total", topic) >= len(sizes))


def test_quotas_limit_copies_and_reads(node) -> None:
    topic, rate = Topic([node], "throttled"), 2_000_000
    keys = [f"remote.log.manager.{what}.max.bytes.per.second" for what in ("copy", "fetch")]
    alter = ["kafka-configs", "--alter", "--entity-type", "brokers", "--entity-default"]
    topic.tool(*alter, "--add-config", ",".join(f"{key}={rate}" for key in keys))
    try:
        for step in (lambda: (topic.write(100), topic.wait_until_tiered()), topic.verify):
            started = time.monotonic()
            step()
            # The first window, the last segment and the local tail do not wait.
            seconds, least = time.monotonic() - started, 100 * RECORD_BYTES / rate / 3
            assert seconds > least, f"10 MB at {rate} bytes a second took {seconds:.1f} s"
    finally:
        topic.tool(*alter, "--delete-config", ",".join(keys))


def test_restarts_with_a_current_an_old_and_a_corrupt_snapshot(node) -> None:
    topic = Topic([node], "restarted")

    def extend_and_verify() -> None:
        topic.write_transactions(1)
        topic.wait_until_tiered()
        topic.verify()

    extend_and_verify()
    for end in (node.stop, node.kill):
        before = topic.objects(node.store)
        end()
        assert node.kind == "kafka" or node.snapshots(), "no snapshot of the remote log metadata"
        node.start()
        topic.verify()
        assert topic.objects(node.store) == before, f"objects after {end.__name__}"
        extend_and_verify()
    node.stop()
    for path in node.snapshots():
        path.write_bytes(path.read_bytes()[:-7] + b"corrupt")
    node.start()
    topic.verify()
    extend_and_verify()


@pytest.mark.ottla_only("not for Apache Kafka")
def test_deleted_metadata_records_are_reported_and_pause_retention() -> None:
    with running("metadata-truncated", {"rlmm.config.remote.log.metadata.topic.num.partitions": 1}) as node:
        topic = Topic([node], "truncated", {"local.retention.bytes": -1})
        topic.write(25)
        until("two segments are copied", lambda: topic.offset(LATEST_TIERED) + 1 == max(topic.segments(node)) > 0)
        objects, segments = topic.objects(node.store), topic.segments(node)
        admin = AdminClient(topic.client_config())
        for future in admin.delete_records([TopicPartition("__remote_log_metadata", 0, 2)]).values():
            future.result(30)
        until("a health issue", lambda: node_health.issues(node, "remote-metadata"), 15)
        eventually("no copy is relied on", lambda: topic.offset(LATEST_TIERED), -1)
        topic.alter("local.retention.bytes=1")
        node.stop()
        node.start()
        until("a health issue after a restart", lambda: node_health.issues(node, "remote-metadata"), 15)
        rounds.await_tasks(node)
        assert (topic.objects(node.store), topic.segments(node)) == (objects, segments), "objects and local segments"
        topic.verify()


@pytest.mark.ottla_only("not for Apache Kafka")
def test_a_deleted_metadata_topic_is_rebuilt_and_deletes_nothing() -> None:
    with running("metadata-deleted", {}) as node:
        topic = Topic([node], "unindexed")
        topic.write(25)
        topic.wait_until_tiered()
        objects = topic.objects(node.store)
        admin = AdminClient(topic.client_config())
        admin.delete_topics(["__remote_log_metadata"])["__remote_log_metadata"].result(30)
        topic.write(25)
        topic.wait_until_tiered()
        node.stop()
        node.start()
        topic.verify()
        assert topic.offset(EARLIEST) == 0, "log start offset"
        assert objects.keys() - topic.objects(node.store).keys() == set(), "deleted objects"


@pytest.mark.ottla_only("not for Apache Kafka")
def test_the_cli_protects_the_metadata_topic_while_a_topic_is_tiered() -> None:
    with running("metadata-protected", {}) as node:
        def ottla_topic(*words: str) -> subprocess.CompletedProcess[str]:
            command = [os.environ["OTTLA_BIN"], "topic", *words, "__remote_log_metadata", "-b", node.address]
            return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60)

        topic = Topic([node], "indexed")
        topic.write(25)
        topic.wait_until_tiered()
        for words in (["delete"], ["trim-prefix", "--offset", "end", "--execute"]):
            done = ottla_topic(*words)
            assert done.returncode == 1, f"{words}: exit code"
            assert "tiered topics such as indexed" in done.stderr
        topic.verify()
        topic.delete()
        eventually("the metadata topic is deleted", lambda: ottla_topic("delete").returncode, 0)


@pytest.mark.ottla_only("not for Apache Kafka")
def test_a_node_that_restarts_with_another_store_keeps_its_segments() -> None:
    with running("store-changed", {}) as node:
        topic = Topic([node], "relocated", {"local.retention.bytes": 100 * SEGMENT_BYTES})
        topic.write(25)
        until("two segments are copied", lambda: topic.offset(LATEST_TIERED) + 1 == max(topic.segments(node)) > 0)
        other = Directory(node.directory / "other-store")
        other.root.mkdir()
        node.stop()
        node.settings["ottla.remote.storage.url"] = other.root
        node.start()
        topic.write(25)
        topic.alter("local.retention.bytes=1")
        rounds.await_tasks(node)
        assert min(topic.segments(node)) == 0, "the first local segment"
        node_health.expect_reported(node, "remote-storage", "the same store and prefix")
        assert list(other.root.iterdir()) == [], "the other store"
        shutil.copytree(node.store.root, other.root, dirs_exist_ok=True)
        eventually("local retention resumes", lambda: len(topic.segments(node)), 1)
        topic.verify()
        node_health.expect_resolved(node, "remote-storage")


@pytest.mark.ottla_only("not for Apache Kafka")
def test_followers_with_a_store_of_their_own_keep_their_segments() -> None:
    with TemporaryDirectory() as root, tiering.running("tiered-own-stores", {"ottla.remote.storage.url": root}) as cluster:
        def restart(node: Broker, store: Path) -> None:
            store.mkdir(exist_ok=True)
            node.stop()
            node.settings["ottla.remote.storage.url"] = store
            node.start()

        leader, *followers = cluster.brokers
        for node in followers:
            restart(node, node.directory / "store")
        # The first replica that checks its store makes it the cluster's, even if it is a follower.
        tiered(leader, "first", 11)
        topic = Topic(cluster.brokers, "scattered", replicas=[(1, 2, 3)])
        topic.write(30)
        eventually("the leader deletes its segments", lambda: len(topic.segments(leader)), 1)
        for node in followers:
            node_health.expect_reported(node, "remote-storage", "the same store and prefix")
            assert min(topic.segments(node)) == 0, f"the first segment of node {node.id}"
        assert node_health.issues(leader, "remote-storage") == [], "issues of the leader"
        for node in followers:
            restart(node, Path(root))
            tiering.wait_for_isr(cluster)
        topic.wait_until_tiered()
        topic.move_to(2, 3, 1)
        topic.verify()


def test_segments_are_compressed() -> None:
    with running("compressed", {"rsm.config.compression.enabled": "true", "rsm.config.chunk.size": 65_536}) as node:
        topic = Topic([node], "compressed")
        topic.write_transactions(2)
        topic.wait_until_tiered()
        manifests = [json.loads((node.store.root / key).read_text()) for key in topic.objects(node.store, ".rsm-manifest")]
        assert {manifest["compression"] for manifest in manifests} == {True}, "compression"
        original = sum(manifest["chunkIndex"]["originalFileSize"] for manifest in manifests)
        assert sum(topic.objects(node.store, ".log").values()) < 0.7 * original
        topic.verify()
