"""Tiered storage on one node with the default directory. The scenarios of `tiered_s3`, with three nodes and MinIO, follow.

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

from confluent_kafka import KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient

from harness import clients, node_health, tiering
from harness.broker import Broker
from harness.object_store import Directory
from harness.report import Skip, expect, expect_in, run_scenarios, scenario, until
from harness.tiered_topic import (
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
# Several task intervals: enough to see that something does not happen.
QUIET_SECONDS = 1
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


def only_ottla() -> None:
    if NODE.kind == "kafka":
        raise Skip("not for Apache Kafka")


def tiered(name: str, records: int = 50, config: Mapping[str, object] | None = None) -> Topic:
    topic = Topic([NODE], name, config)
    topic.write(records)
    topic.wait_until_tiered()
    return topic


def remote_bases(topic: Topic) -> list[int]:
    return [int(Path(key).name[:20]) for key in topic.objects(NODE.store, ".log")]


def is_out_of_range(topic: Topic, offset: int) -> bool:
    with closing(topic.consumer(offset)) as consumer:
        error = until("a record or an error", lambda: [message] if (message := consumer.poll(0.5)) is not None else None)[0].error()
    return error is not None and error.code() == KafkaError._AUTO_OFFSET_RESET


def metric(name: str, topic: Topic) -> float | None:
    """One of Kafka's BrokerTopicMetrics."""
    sample = rf'^kafka_server_brokertopicmetrics_{name}\{{topic="{topic.name}"\}} (\S+)$'
    found = re.search(sample, node_health.page(NODE, "/metrics"), re.MULTILINE)
    return float(found[1]) if found else None


@scenario
def records_that_left_the_disk_are_read() -> None:
    topic = Topic([NODE], "transactions", replicas=[(1,), (1,)])
    topic.write_transactions(5)
    topic.wait_until_tiered()
    assert topic.local_bytes(NODE) <= 2 * SEGMENT_BYTES
    expect({Path(key).suffix for key in topic.objects(NODE.store)}, {".log", ".indexes", ".rsm-manifest"}, "kinds of objects")
    topic.verify()
    topic.verify_with_java()
    topic.delete()
    until("the objects are deleted", lambda: not topic.objects(NODE.store))


@scenario
def every_mode_of_list_offsets() -> None:
    topic = Topic([NODE], "offsets")
    expect(topic.offset(LATEST_TIERED), -1, "the highest remote offset of an empty log")
    first = int(time.time() * 1000) - HOUR_MS
    topic.write(45, [first + 10 * number for number in range(45)])
    topic.wait_until_tiered()
    local = min(topic.segments(NODE))
    want = {EARLIEST: 0, LATEST: 45, MAX_TIMESTAMP: 44, EARLIEST_LOCAL: local, LATEST_TIERED: local - 1, EARLIEST_PENDING_UPLOAD: local,
            0: 0, first + 131: 14, first + 10 * local - 10: local - 1, first + 10 * local - 9: local, first + 441: -1}
    expect({timestamp: topic.offset(timestamp) for timestamp in want}, want, "offsets by timestamp")
    expect(topic.list_offset(first + 131), (14, first + 140), "a remote record's offset and timestamp")
    topic.verify(14)


@scenario
def the_largest_timestamp_may_be_remote() -> None:
    only_ottla()
    topic = Topic([NODE], "newest")
    now = int(time.time() * 1000)
    topic.write(30, [now if number == 13 else now - HOUR_MS for number in range(30)])
    topic.wait_until_tiered()
    expect(topic.list_offset(MAX_TIMESTAMP), (13, now))


@scenario
def an_open_transaction_is_not_copied() -> None:
    topic = Topic([NODE], "open")
    producer = topic.producer("open")
    producer.begin_transaction()
    numbers = topic.send(producer, 30)
    time.sleep(QUIET_SECONDS)
    expect((topic.objects(NODE.store), topic.offset(EARLIEST_LOCAL)), ({}, 0), "objects and the local start")
    producer.commit_transaction(30)
    topic.expect_records(numbers)
    topic.wait_until_tiered()
    topic.verify()


@scenario
def delete_records_removes_whole_remote_segments() -> None:
    topic = tiered("trimmed")
    bases = remote_bases(topic)
    start = bases[2] + 1
    admin = AdminClient(topic.client_config())
    for deleted in admin.delete_records([TopicPartition(topic.name, 0, start)]).values():
        expect(deleted.result(30).low_watermark, start, "the low watermark")
    expect((topic.offset(EARLIEST), topic.offset(0)), (start, start), "the log start and the oldest record")
    until("two segments are deleted", lambda: remote_bases(topic) == bases[2:])
    assert is_out_of_range(topic, start - 1)
    topic.verify(start)


@scenario
def retention_by_size_counts_both_tiers_once() -> None:
    topic = tiered("by-size", 80)
    limit = 3 * SEGMENT_BYTES
    topic.alter(f"retention.bytes={limit}")
    until("the log shrinks", lambda: sum(topic.objects(NODE.store, ".log").values()) + topic.local_bytes(NODE) < limit + SEGMENT_BYTES)
    time.sleep(QUIET_SECONDS)
    assert sum(topic.objects(NODE.store, ".log").values()) + topic.local_bytes(NODE) >= limit, "retention deleted too much"
    expect(topic.offset(EARLIEST), remote_bases(topic)[0], "the log start")
    topic.verify(topic.offset(EARLIEST))


@scenario
def retention_by_time_in_both_tiers() -> None:
    topic = Topic([NODE], "by-time", {"local.retention.bytes": -2, "local.retention.ms": HOUR_MS})
    now = int(time.time() * 1000)
    topic.write(75, [now - hours * HOUR_MS for hours in (4, 2, 0) for _ in range(25)])
    # The segment with the first record that is young enough stays.
    until("old records leave the disk", lambda: 40 < topic.offset(EARLIEST_LOCAL) <= 50)
    topic.verify()
    topic.alter(f"retention.ms={3 * HOUR_MS}")
    until("older records leave the store", lambda: 15 < remote_bases(topic)[0] <= 25)
    expect(topic.offset(EARLIEST), remote_bases(topic)[0], "the log start")
    topic.verify(topic.offset(EARLIEST))


@scenario
def an_idle_partition_is_tiered_completely() -> None:
    topic = Topic([NODE], "idle", {"local.retention.bytes": -2, "local.retention.ms": 100})
    topic.write(3)
    until("no record is local", lambda: topic.offset(EARLIEST_LOCAL) == 3)
    topic.verify()


@scenario
def copying_is_disabled_and_resumed() -> None:
    topic = tiered("read-only", 30)
    expect_in("local.retention", topic.alter("remote.log.copy.disable=true", succeeds=False))
    topic.alter("remote.log.copy.disable=true,local.retention.bytes=-2,local.retention.ms=-2")
    time.sleep(QUIET_SECONDS)
    before = topic.objects(NODE.store), topic.offset(EARLIEST_LOCAL)
    topic.write(30)
    time.sleep(QUIET_SECONDS)
    expect((topic.objects(NODE.store), topic.offset(EARLIEST_LOCAL)), before, "objects and the local start")
    topic.verify()
    topic.alter("remote.log.copy.disable=false,local.retention.bytes=1")
    topic.wait_until_tiered()
    topic.verify()


@scenario
def tiering_is_disabled_with_deletion_and_enabled_again() -> None:
    topic = tiered("disabled", 30)
    local = topic.offset(EARLIEST_LOCAL)
    expect_in("remote.log.delete.on.disable", topic.alter("remote.storage.enable=false", succeeds=False))
    topic.alter("remote.storage.enable=false,remote.log.delete.on.disable=true")
    until("the objects are deleted", lambda: not topic.objects(NODE.store))
    until("the log starts at the local start", lambda: topic.offset(EARLIEST) == local)
    assert is_out_of_range(topic, 0)
    topic.write(30)
    topic.verify(local)
    topic.alter("remote.storage.enable=true")
    topic.wait_until_tiered()
    expect(remote_bases(topic)[0], local, "the first remote offset")
    topic.verify(local)


@scenario
def invalid_topic_configs_are_rejected() -> None:
    for named, config in {
        "cleanup.policy": {"cleanup.policy": "compact"},
        "local.retention.ms": {"retention.ms": 1000, "local.retention.ms": 2000},
        "local.retention.bytes": {"retention.bytes": 1000, "local.retention.bytes": -1},
        "remote.log.copy.disable": {"remote.log.copy.disable": "true", "retention.bytes": 1000},
        "remote.copy.lag.ms": {"local.retention.ms": 1000, "remote.copy.lag.ms": 2000},
    }.items():
        try:
            Topic([NODE], "invalid", config)
        except KafkaException as error:
            expect(error.args[0].code(), KafkaError.INVALID_CONFIG, f"{config}: error code")
            expect_in(named, error.args[0].str())
        else:
            raise AssertionError(f"{config} was accepted")


@scenario
def a_share_consumer_reads_remote_records() -> None:
    topic = tiered("shared", 30)
    topic.tool("kafka-configs", "--alter", "--group", "sharers", "--add-config", "share.auto.offset.reset=earliest")
    member = clients.Background("java", "share", NODE.address, "sharers", topic.name)
    try:
        until("30 records", lambda: len(member.lines) >= 30)
    finally:
        member.kill()
    expect([(line["offset"], line["acknowledged"]) for line in member.lines], [(offset, True) for offset in range(30)], "records")


@scenario
def a_replica_moves_to_another_log_directory() -> None:
    topic = Topic([NODE], "moved")
    topic.write_transactions(2)
    if NODE.kind == "kafka":  # Kafka 4.4.0 forgets a transaction that is open at the local start.
        topic.write(25)
    topic.wait_until_tiered()
    source, target = sorted(NODE.log_dirs, key=lambda directory: not (directory / "moved-0").exists())
    topic.reassign([1], [target])
    until("the replica has moved", lambda: (target / "moved-0").exists() and not (source / "moved-0").exists())
    expect(topic.offset(EARLIEST), 0, "the log start")
    topic.verify()
    topic.write_transactions(1)
    topic.wait_until_tiered()
    topic.verify()


@scenario
def metrics_count_what_is_copied_read_and_deleted() -> None:
    only_ottla()
    topic = tiered("measured")
    sizes = topic.objects(NODE.store, ".log").values()
    topic.verify()
    expect(metric("remotecopybytes_total", topic), sum(sizes), "copied bytes")
    expect(metric("remotecopyrequests_total", topic), len(sizes), "copied segments")
    assert metric("remotefetchbytes_total", topic) >= sum(sizes)
    until("the remote size", lambda: metric("remotelogsizebytes", topic) == sum(sizes))
    expect([metric(name, topic) for name in ("remotecopyerrors_total", "remotecopylagbytes")], [0, 0], "errors and lag")
    topic.alter("retention.bytes=1")
    until("the deletions", lambda: metric("remotedeleterequests_total", topic) >= len(sizes))


@scenario
def quotas_limit_copies_and_reads() -> None:
    topic, rate = Topic([NODE], "throttled"), 2_000_000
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


@scenario
def restarts_with_a_current_an_old_and_a_corrupt_snapshot() -> None:
    topic = Topic([NODE], "restarted")

    def extend_and_verify() -> None:
        topic.write_transactions(1)
        topic.wait_until_tiered()
        topic.verify()

    extend_and_verify()
    for end in (NODE.stop, NODE.kill):
        before = topic.objects(NODE.store)
        end()
        assert NODE.kind == "kafka" or NODE.snapshots(), "no snapshot of the remote log metadata"
        NODE.start()
        topic.verify()
        expect(topic.objects(NODE.store), before, f"objects after {end.__name__}")
        extend_and_verify()
    NODE.stop()
    for path in NODE.snapshots():
        path.write_bytes(path.read_bytes()[:-7] + b"corrupt")
    NODE.start()
    topic.verify()
    extend_and_verify()


@scenario
def deleted_metadata_records_are_reported_and_pause_retention() -> None:
    only_ottla()
    with running("metadata-truncated", {"rlmm.config.remote.log.metadata.topic.num.partitions": 1}) as node:
        topic = Topic([node], "truncated", {"local.retention.bytes": -1})
        topic.write(25)
        until("two segments are copied", lambda: topic.offset(LATEST_TIERED) + 1 == max(topic.segments(node)) > 0)
        objects, segments = topic.objects(node.store), topic.segments(node)
        admin = AdminClient(topic.client_config())
        for future in admin.delete_records([TopicPartition("__remote_log_metadata", 0, 2)]).values():
            future.result(30)
        until("a health issue", lambda: node_health.issues(node, "remote-metadata"), 15)
        until("no copy is relied on", lambda: topic.offset(LATEST_TIERED) == -1)
        topic.alter("local.retention.bytes=1")
        node.stop()
        node.start()
        until("a health issue after a restart", lambda: node_health.issues(node, "remote-metadata"), 15)
        time.sleep(QUIET_SECONDS)
        expect((topic.objects(node.store), topic.segments(node)), (objects, segments), "objects and local segments")
        topic.verify()


@scenario
def a_deleted_metadata_topic_is_rebuilt_and_deletes_nothing() -> None:
    only_ottla()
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
        expect(topic.offset(EARLIEST), 0, "log start offset")
        expect(objects.keys() - topic.objects(node.store).keys(), set(), "deleted objects")


@scenario
def the_cli_protects_the_metadata_topic_while_a_topic_is_tiered() -> None:
    only_ottla()
    with running("metadata-protected", {}) as node:
        def ottla_topic(*words: str) -> subprocess.CompletedProcess[str]:
            command = [os.environ["OTTLA_BIN"], "topic", *words, "__remote_log_metadata", "-b", node.address]
            return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60)

        topic = Topic([node], "indexed")
        topic.write(25)
        topic.wait_until_tiered()
        for words in (["delete"], ["trim-prefix", "--offset", "end", "--execute"]):
            done = ottla_topic(*words)
            expect(done.returncode, 1, f"{words}: exit code")
            expect_in("tiered topics such as indexed", done.stderr)
        topic.verify()
        topic.delete()
        until("the metadata topic is deleted", lambda: ottla_topic("delete").returncode == 0)


@scenario
def a_node_that_restarts_with_another_store_keeps_its_segments() -> None:
    only_ottla()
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
        time.sleep(QUIET_SECONDS)
        expect(min(topic.segments(node)), 0, "the first local segment")
        node_health.expect_reported(node, "remote-storage", "the same store and prefix")
        expect(list(other.root.iterdir()), [], "the other store")
        shutil.copytree(node.store.root, other.root, dirs_exist_ok=True)
        until("local retention resumes", lambda: len(topic.segments(node)) == 1)
        topic.verify()
        node_health.expect_resolved(node, "remote-storage")


@scenario
def followers_with_a_store_of_their_own_keep_their_segments() -> None:
    only_ottla()
    with TemporaryDirectory() as root, tiering.running("tiered-own-stores", {"ottla.remote.storage.url": root}) as cluster:
        def restart(node: Broker, store: Path) -> None:
            store.mkdir(exist_ok=True)
            node.stop()
            node.settings["ottla.remote.storage.url"] = store
            node.start()

        leader, *followers = cluster.brokers
        for node in followers:
            restart(node, node.directory / "store")
        topic = Topic(cluster.brokers, "scattered", replicas=[(1, 2, 3)])
        topic.write(30)
        until("the leader deletes its segments", lambda: len(topic.segments(leader)) == 1)
        for node in followers:
            node_health.expect_reported(node, "remote-storage", "the same store and prefix")
            expect(min(topic.segments(node)), 0, f"the first segment of node {node.id}")
        expect(node_health.issues(leader, "remote-storage"), [], "issues of the leader")
        for node in followers:
            restart(node, Path(root))
            tiering.wait_for_isr(cluster)
        topic.wait_until_tiered()
        topic.move_to(2, 3, 1)
        topic.verify()


@scenario
def segments_are_compressed() -> None:
    with running("compressed", {"rsm.config.compression.enabled": "true", "rsm.config.chunk.size": 65_536}) as node:
        topic = Topic([node], "compressed")
        topic.write_transactions(2)
        topic.wait_until_tiered()
        manifests = [json.loads((node.store.root / key).read_text()) for key in topic.objects(node.store, ".rsm-manifest")]
        expect({manifest["compression"] for manifest in manifests}, {True}, "compression")
        original = sum(manifest["chunkIndex"]["originalFileSize"] for manifest in manifests)
        assert sum(topic.objects(node.store, ".log").values()) < 0.7 * original
        topic.verify()


if __name__ == "__main__":
    with running("node", {}) as NODE:
        if NODE.kind == "ottla":
            import tiered_outages  # noqa: F401
            import tiered_s3

            tiered_s3.failures()
        run_scenarios()
