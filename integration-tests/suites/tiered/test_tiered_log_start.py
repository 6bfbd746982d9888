"""Outdated local files raise the log start offset of a tiered partition: no broker deletes, and no client skips, the records below it."""

import re
import socket
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from copy import copy

import pytest
from confluent_kafka import KafkaError, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient

from harness.broker import Broker, request
from harness.tiered import rounds, tiering
from harness.tiered.damage import SMALL_SEGMENTS, Site, damage, expect_intact, grow, running
from harness.tiered.tiered_topic import EARLIEST, LATEST, Topic
from harness.waiting import until

pytestmark = pytest.mark.tier("system")


@pytest.mark.parametrize("files", ["log-start", "all"])
def test_a_recreated_topic_ignores_older_checkpoints(files: str) -> None:
    with running(f"recreated-{files}") as site:
        deleted = site.tiered("events")
        deleted.alter("retention.bytes=1,local.retention.bytes=1")
        until("the log start offset advances", lambda: deleted.offset(EARLIEST) > 0)
        older = site.back_up("older")
        deleted.delete()
        site.expect_no_objects(deleted)
        topic = site.tiered("events")
        with site.keeping_objects(topic):
            with site.stopped() as node:
                damage(node.data, f"{files.replace('all', '*')}-offset-checkpoint", "older", older)
            expect_intact(topic)


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_recreated_topic_ignores_older_leader_epochs(end: str) -> None:
    with running(f"recreated-epochs-{end}") as site:
        topic = site.tiered("events")
        with site.keeping_objects(topic):
            (site.first.kill if end == "kill" else site.first.stop)()
            # The file of a deleted topic whose log started at offset 3.
            (site.first.data / "events-0" / "leader-epoch-checkpoint").write_text("0\n1\n0 3\n")
            site.first.start()
            expect_intact(topic)


def test_followers_ignore_a_log_start_from_older_leader_epochs() -> None:
    with running("foreign-epochs", 3) as site:
        topic = site.tiered("events")
        site.back_up("next-epoch")
        grow(topic)
        with site.keeping_objects(topic):
            with site.stopped() as node:
                # No remote segment has this epoch at this offset, so the leader cannot repair the file.
                (epochs := node.data / "events-0" / "leader-epoch-checkpoint").write_text("0\n1\n1 3\n")
            tiering.wait_for_isr(site.cluster)
            with site.stopped("follower"):
                site.await_tasks()
                epochs.unlink()
            tiering.wait_for_isr(site.cluster)
            with site.stopped():
                pass
            tiering.wait_for_isr(site.cluster)
            expect_intact(topic)


def restart_with_epochs(site: Site, topic: Topic, epoch: int, start: int) -> None:
    with site.stopped("follower") as node:
        (node.data / f"{topic.name}-0" / "leader-epoch-checkpoint").write_text(f"0\n1\n{epoch} {start}\n")


def test_a_new_replica_ignores_a_log_start_from_older_leader_epochs() -> None:
    with running("foreign-epochs-moved", 3) as site:
        topic = Topic(site.brokers, "events", SMALL_SEGMENTS, [[site.first.id]])
        grow(topic)
        site.back_up("next-epoch")
        grow(topic)
        topic.alter("compression.type=zstd")
        topic.write_transactions(1)
        topic.wait_until_tiered()
        latest_epoch = (site.first.data / "events-0" / "leader-epoch-checkpoint").read_text().split()[-2]
        with site.keeping_objects(topic):
            restart_with_epochs(site, topic, int(latest_epoch), 3)
            topic.move_to(site.brokers[1].id)
        expect_intact(topic)


def delete_records(topic: Topic, below: int) -> None:
    admin = AdminClient(topic.client_config())
    [deletion] = admin.delete_records([TopicPartition(topic.name, 0, below)]).values()
    deletion.result(30)


def fetch_error(node: Broker, topic: Topic, offset: int) -> int:
    """The error code for a consumer's Fetch of version 12 with 0 as its last fetched epoch."""
    name = topic.name.encode()
    body = struct.pack(">xiiiibii", -1, 0, 0, 1 << 20, 0, 0, -1)
    body += struct.pack(f">bb{len(name)}sbiiqiqixxbbx", 2, len(name) + 1, name, 2, 0, -1, offset, 0, -1, 1 << 20, 1, 1)
    with socket.create_connection((node.host, node.port), 10) as connection:
        return struct.unpack_from(">5xh", request(connection, 1, 12, body).split(name, 1)[1])[0]


def first_shared_offset(topic: Topic) -> int:
    with ShareConsumer({"bootstrap.servers": topic.address, "group.id": "workers", "log_level": 0}) as consumer:
        consumer.subscribe([topic.name])
        return until("a record", lambda: [message.offset() for message in consumer.poll(0.2) if not message.error()], 60)[0]


def stop_remote_log_metadata(topic: Topic, node: Broker) -> None:
    """Stops the only replica of the remote log metadata, which a repair needs."""
    metadata = copy(topic)
    metadata.name = "__remote_log_metadata"
    metadata.move_to(node.id)
    node.stop()


def test_a_share_group_waits_for_a_repair() -> None:
    with running("pending-repair-share", 3) as site, ThreadPoolExecutor(1) as pool:
        topic, other = Topic(site.brokers, "events", SMALL_SEGMENTS, [[site.first.id]]), site.brokers[1]
        for internal in ("__consumer_offsets", "__share_group_state"):
            topic.tool("kafka-topics", "--create", "--topic", internal, "--replica-assignment", site.first.id)
        topic.tool("kafka-configs", "--alter", "--group", "workers", "--add-config", "share.auto.offset.reset=earliest")
        grow(topic)
        stop_remote_log_metadata(topic, other)
        restart_with_epochs(site, topic, 0, 3)
        first = pool.submit(first_shared_offset, topic)
        # The assignment arrives with the second heartbeat, after 5 seconds.
        time.sleep(8)
        other.start()
        assert first.result() == 0, "the first offset"


@pytest.mark.parametrize("api", ["fetch", "delete-records"])
def test_requests_before_a_repair(api: str) -> None:
    with running(f"pending-repair-{api}", 3) as site, ThreadPoolExecutor(1) as pool:
        topic, other = Topic(site.brokers, "events", SMALL_SEGMENTS, [[site.first.id]]), site.brokers[1]
        grow(topic)
        stop_remote_log_metadata(topic, other)
        restart_with_epochs(site, topic, 0, 3)
        topic.offset(LATEST)
        start = 0 if api == "fetch" else 2
        if start:
            delete_records(topic, start)
        is_out_of_range = fetch_error(site.first, topic, 1) == KafkaError.OFFSET_OUT_OF_RANGE
        assert is_out_of_range == (start > 1), "whether offset 1 is out of range"
        before, reading = topic.offset(EARLIEST), pool.submit(topic.verify, start)
        rounds.await_tasks(*site.brokers, count=3 * rounds.TASK_ROUNDS)
        other.start()
        reading.result()
        assert (before, topic.offset(EARLIEST)) == (start, start), "the log start offset before and after the repair"


def test_a_timestamp_lookup_waits_for_a_repair() -> None:
    with running("pending-repair-time", 3) as site, ThreadPoolExecutor(1) as pool:
        topic, other = Topic(site.brokers, "events", SMALL_SEGMENTS, [[site.first.id]]), site.brokers[1]
        grow(topic)
        stop_remote_log_metadata(topic, other)
        restart_with_epochs(site, topic, 0, min(topic.segments(site.first)))
        topic.offset(LATEST)
        found = pool.submit(topic.offset, 0)
        site.await_tasks()
        other.start()
        assert found.result() == 0, "the offset for timestamp 0"


def test_a_repair_survives_a_kill() -> None:
    with running("killed-repair", 3) as site:
        topic, other = Topic(site.brokers, "events", SMALL_SEGMENTS, [[site.first.id]]), site.brokers[1]
        grow(topic)
        stop_remote_log_metadata(topic, other)
        with site.keeping_objects(topic):
            restart_with_epochs(site, topic, 0, 4)
            # The shutdown writes the checkpoints.
            with site.stopped("follower") as node:
                marker = node.data / "events-0" / "ottla-remote-start"
                assert marker.read_text() == "0", "the remembered start offset"
            other.start()
            until("the repair", lambda: not marker.exists())
            node.kill()
            node.start()
            expect_intact(topic)


def test_the_catalog_ignores_an_unrepairable_log_start() -> None:
    with running("unrepairable") as site:
        topic = site.tiered("events")
        site.back_up("next-epoch")
        grow(topic)
        latest_epoch = (site.first.data / "events-0" / "leader-epoch-checkpoint").read_text().split()[-2]
        restart_with_epochs(site, topic, int(latest_epoch), 3)
        topic.offset(LATEST)
        # Offset 2 stays retained, in a segment that also holds the raised log start offset.
        delete_records(topic, 2)
        grow(topic)
        pattern = re.compile(rf'"log_start":(\d+),[^}}]*"high_watermark":{topic.sent}\b')
        starts = until("a new catalog", lambda: pattern.findall("".join(path.read_text() for path in site.store.root.glob("*/*/*.json"))))
        assert starts == ["2"], "the catalog's log start offset"
