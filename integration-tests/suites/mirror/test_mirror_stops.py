"""A mirror stops a partition that it cannot continue exactly, says why, and continues the others."""

import time

import pytest
from confluent_kafka.admin import NewTopic

from harness.admin import create_topics
from harness.mirror import checks, commands, proxy
from harness.mirror.checks import assert_mirrored
from harness.mirror.commands import between, wait_for_status
from harness.mirror.side import SECONDS
from harness.nodes.health import wait_for
from harness.waiting import eventually

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("ottla")]


def fill(source, *topics):
    for topic in topics:
        source.create(topic)
        source.write(topic)


def assert_stopped(destination, mirror, topic, cause):
    print(wait_for_status(destination, (topic, 0), state="stopped", cause=cause)["message"], flush=True)
    mirror.wait_for_output(f"{topic}-0 stopped ({cause})")
    commands.run("status", "-b", destination.address, code=1)


def assert_continues(source, destination, topic, partition=0):
    def read(side):
        return [record for record in side.read([topic]) if record.partition == partition]

    source.write(topic, partition=partition)
    expected = read(source)
    eventually(f"{topic}-{partition} continues", lambda: read(destination), expected, SECONDS)


@pytest.mark.parametrize("is_running", [True, False], ids=["running", "down"])
def test_source_truncated(new_side, destination, new_mirror, kind, is_running):
    """An unclean election loses mirrored records. While the mirror is down, the new log even grows past its position."""
    source = new_side("source", [kind] * 2, [kind]).start()
    leader, follower = source.cluster.brokers
    topic = NewTopic("orders", 2, replica_assignment=[[1, 2], [1, 2]], config={"unclean.leader.election.enable": "true"})
    create_topics(source.address, [topic])
    source.write("orders")
    follower.stop()
    source.write("orders", 10, b"lost", partition=0)
    mirror = new_mirror("--all", "--skip-gaps", *between(source, destination)).launch()
    assert_mirrored(source, destination, ["orders"])
    before = destination.read(["orders"])
    if not is_running:
        mirror.stop()
    leader.stop()
    follower.start()
    checks.wait_for_end(source, "orders", 10)
    if not is_running:
        source.write("orders", 30, b"diverged", partition=0)
        mirror.launch()
    assert_stopped(destination, mirror, "orders", "source-truncated")
    source.write("orders", 30, b"diverged", partition=0)
    assert_continues(source, destination, "orders", 1)
    assert destination.read(["orders"])[:-10] == before
    assert commands.verify(source, destination, code=1)["orders", 0]["problem"]


@pytest.mark.parametrize("winner", ["lost", "diverged"])
def test_two_delayed_appends_hold_different_histories(new_side, destination, new_mirror, kind, winner):
    """The checkpoint has the new history's leader epoch, whichever append arrives first."""
    def delay_append(value):
        append = destination.proxy.delay(proxy.PRODUCE, f"{value} record".encode())
        source.write("orders", 10, f"{value} record".encode())
        append.wait()
        mirror.stop()
        return append

    source = new_side("source", [kind] * 2, [kind], settings={"unclean.leader.election.enable": "true"}).start()
    leader, follower = source.cluster.brokers
    fill(source, "orders")
    follower.stop()
    mirror = new_mirror("--all", "--from", source.address, "-b", destination.proxy.address).launch()
    checks.wait_for_end(destination, "orders", 10)
    appends = {"lost": delay_append("lost")}
    leader.stop()
    follower.start()
    checks.wait_for_end(source, "orders", 10)
    mirror.launch()
    appends["diverged"] = delay_append("diverged")
    appends[winner].deliver()
    assert destination.read(["orders"])[-1].value == f"{winner} record".encode()
    if winner == "lost":
        assert "source-truncated" in commands.run("promote", "orders", *between(source, destination), "--quiet-ms", 300, code=1).stderr
        source.write("orders")
        assert_stopped(destination, mirror.launch(), "orders", "source-truncated")
        assert destination.ends(["orders"]) == {("orders", 0): 20}
    else:
        mirror.launch()
        assert_continues(source, destination, "orders")


def test_topic_deleted_and_topic_recreated(source, destination, start_mirror):
    lost = ["deleted", "recreated"]
    fill(source, *lost, "healthy")
    mirror = start_mirror("--all", "--skip-gaps")
    assert_mirrored(source, destination, lost)
    before = [checks.snapshot(destination, topic, "billing") for topic in lost]
    source.delete("deleted")
    assert_stopped(destination, mirror, "deleted", "topic-deleted")
    mirror.stop()
    source.delete("recreated")
    source.create("recreated", 2, {"retention.ms": 3_600_000})
    source.write("recreated", 30, b"another topic")
    source.commit("billing", "recreated", 5)
    mirror.launch()
    assert_stopped(destination, mirror, "recreated", "topic-recreated")
    assert_continues(source, destination, "healthy")
    commands.run("promote", "recreated", *between(source, destination), "--quiet-ms", 300, code=1)
    assert [checks.snapshot(destination, topic, "billing") for topic in lost] == before
    # The mirror may recreate the topic before a client sees its absence.
    destination.admin.delete_topics(["recreated"])["recreated"].result(SECONDS)
    destination.disconnect()
    assert_mirrored(source, destination, ["recreated"])


def test_other_cluster(source, destination, start_mirror, new_side, new_mirror):
    fill(source, "orders")
    mirror = start_mirror()
    assert_mirrored(source, destination, ["orders"])
    mirror.stop()
    other = new_side("other").start()
    fill(other, "orders", "healthy")
    other.write("orders", 30, b"another cluster")
    wrong = new_mirror("--all", "--skip-gaps", *between(other, destination)).launch()
    assert_stopped(destination, wrong, "orders", "other-cluster")
    assert_continues(other, destination, "healthy")
    wrong.stop()
    mirror.launch()
    assert_continues(source, destination, "orders")


def test_log_start_passed_except_in_a_repartition_topic(source, destination, start_mirror):
    purged = "app-words-repartition"
    fill(source, purged)
    source.create("orders", 2)
    source.write("orders")
    mirror = start_mirror()
    assert_mirrored(source, destination, ["orders", purged])
    eventually("the end of the first copy", lambda: mirror.metric("records_total"), 30, SECONDS)
    mirror.stop()
    source.node.stop()
    source.start()  # With a new leader epoch, the deletions also remove the mirrored one.
    for topic in ("orders", purged):
        source.write(topic)
        source.delete_records(topic, 15)
    source.delete_records("orders", 10, partition=1)  # Exactly the position, so nothing is missing.
    mirror.launch()
    assert_stopped(destination, mirror, "orders", "log-start-passed")
    assert_continues(source, destination, "orders", 1)
    wait_for_status(destination, (purged, 0), state="mirroring", skipped_offsets=5)
    assert_mirrored(source, destination, [purged])
    eventually("the metric", lambda: mirror.metric('partitions{state="stopped"}'), 1, SECONDS)
    commands.run("promote", "orders", *between(source, destination), "--quiet-ms", 300, code=1)
    assert [record.offset for record in destination.read(["orders"]) if record.partition == 0] == list(range(10))
    mirror.stop()
    start_mirror("--all", "--skip-gaps")
    assert_mirrored(source, destination, ["orders"])
    wait_for_status(destination, ("orders", 0), state="mirroring", skipped_offsets=5)


def test_compaction_passed_while_the_mirror_was_down(source, destination, start_mirror):
    """The source removes a tombstone that the mirror never saw. An idle partition misses nothing in the same time."""
    def tombstones():
        producer.produce("table", b"roll", str(time.monotonic_ns()), 0)
        producer.flush(SECONDS)
        return [f"{record} remains" for record in source.read(["table"]) if (record.partition, record.key) == (0, b"0")]

    source.create("table", 2, {"cleanup.policy": "compact", "segment.ms": 100, "min.cleanable.dirty.ratio": 0, "delete.retention.ms": 1000})
    source.write("table", 1)
    mirror = start_mirror()
    assert_mirrored(source, destination, ["table"])
    mirror.stop()
    producer = source.producer()
    source.write("table", 1, None, producer, partition=0)
    wait_for(tombstones, SECONDS)
    mirror.launch()
    assert_stopped(destination, mirror, "table", "compaction-passed")
    wait_for_status(destination, ("table", 1), state="mirroring", lag_ms=0)
    producer.produce("table", b"value", "new key", 1)
    producer.flush(SECONDS)
    eventually("only partition 1 continues", lambda: destination.ends(["table"]), {("table", 0): 1, ("table", 1): 2}, SECONDS)
    mirror.stop()
    start_mirror("--all", "--skip-gaps")
    checks.wait_for_ends(source, destination, ["table"])
    assert [record for record in destination.read(["table"]) if (record.partition, record.key) != (0, b"0")] == source.read(["table"])


def test_no_checkpoint(source, destination, start_mirror):
    fill(source, "orders")
    mirror = start_mirror()
    assert_mirrored(source, destination, ["orders"])
    mirror.stop()
    destination.delete("__ottla_mirror")
    source.write("orders")
    fill(source, "healthy")
    mirror.launch()
    assert_stopped(destination, mirror, "orders", "no-checkpoint")
    assert_continues(source, destination, "healthy")
    assert destination.ends(["orders"]) == {("orders", 0): 10}
    mirror.stop()
    start_mirror("--all", "--skip-gaps")
    assert_mirrored(source, destination, ["orders"])


def test_records_that_the_destination_loses_are_copied_again(source, new_side, new_mirror):
    settings = {"unclean.leader.election.enable": "true", "default.replication.factor": 2}
    destination = new_side("destination", ["ottla"] * 2, ["ottla"], settings=settings).start()
    leader, follower = destination.cluster.brokers
    fill(source, "orders")
    new_mirror("--all", *between(source, destination)).launch()
    assert_mirrored(source, destination, ["orders"])
    follower.stop()
    assert_continues(source, destination, "orders")
    leader.stop()
    follower.start()
    assert_mirrored(source, destination, ["orders"])


def test_the_topic_limits_of_the_destination_are_reported(source, new_side, new_mirror):
    destination = new_side("destination", settings={"ottla.topic.partitions.max": 2}).start()
    fill(source, "orders")
    source.create("wide", 4)
    mirror = new_mirror("--all", *between(source, destination)).launch()
    mirror.wait_for_output("mirror topic wide: partition count 4 is above the cluster's limit ottla.topic.partitions.max=2")
    assert_mirrored(source, destination, ["orders"])
    source.grow("orders", 3)
    mirror.wait_for_output("mirror topic orders: partition count 3 is above the cluster's limit")
