"""Mirrored group offsets never run ahead of the data, and never replace those of a client."""

import time
from contextlib import closing

import pytest
from confluent_kafka import TopicPartition

from harness.mirror import checks, commands
from harness.mirror.side import SECONDS
from harness.waiting import eventually, until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("ottla")]


def test_selected_groups_keep_their_metadata_and_follow_a_reset(source, destination, start_mirror):
    source.create("orders")
    source.write("orders")
    for group in ("audit", "billing"):
        source.commit(group, "orders", 7, metadata="stream time")
    start_mirror("--all", "--groups", "bill.*")
    [found] = until("the offset", lambda: destination.committed("billing", "orders"), SECONDS)
    assert (found.offset, found.metadata, found.leader_epoch) == (7, "stream time", None)
    source.commit("billing", "orders", 2)
    checks.wait_for_offsets(source, destination, "billing", "orders")
    assert destination.offsets("audit", "orders") == {}


def test_an_input_offset_waits_for_the_output_under_a_rate_limit(source, destination, start_mirror):
    topics = ["input", "output"]
    for topic in topics:
        source.create(topic)
    source.write("input")
    producer = source.producer()
    for _ in range(60):
        source.write("output", 10, bytes(10_000), producer)
    source.commit("pipe", "input", 10)
    started = time.monotonic()
    start_mirror("--all", "--rate-limit", 1_000_000)
    until("the offset", lambda: destination.offsets("pipe", "input"), SECONDS)
    assert destination.ends(topics) == source.ends(topics)
    assert time.monotonic() - started > 3, "6 MB passed a limit of 1 MB/s"


def test_an_input_offset_waits_for_output_behind_an_open_transaction(source, destination, start_mirror):
    for topic in ("input", "output"):
        source.create(topic)
    source.write("input")
    blocker, pipe = source.begin("blocker"), source.begin("pipe")
    for producer in (blocker, pipe):
        source.write("output", producer=producer)
    with closing(source.consumer("pipe")) as consumer:
        pipe.send_offsets_to_transaction([TopicPartition("input", 0, 10)], consumer.consumer_group_metadata(), SECONDS)
    pipe.commit_transaction(SECONDS)
    start_mirror()
    for position in (20, 30, 40):  # Each checkpoint takes a polling interval.
        source.write("input")
        commands.wait_for_status(destination, ("input", 0), source_end=position)
    assert destination.offsets("pipe", "input") == {}
    blocker.abort_transaction(SECONDS)
    assert until("the offset", lambda: destination.offsets("pipe", "input"), SECONDS) == {0: 10}
    assert [record.offset for record in destination.read(["output"])] == list(range(10, 20))


def test_the_offset_of_a_client_is_never_overwritten(source, destination, start_mirror):
    def commit_on_source(offset):
        for partition in range(3):
            source.commit("billing", "orders", offset, partition)

    source.create("orders", 3)
    source.write("orders")
    commit_on_source(4)
    mirror = start_mirror()
    checks.wait_for_offsets(source, destination, "billing", "orders")
    # The first offset equals the mirror's, so only the broker knows who wrote it. It must still know after a restart.
    destination.commit("billing", "orders", 4, 0)
    destination.commit("billing", "orders", 9, 1)
    mirror.stop()
    destination.node.kill()
    destination.start()
    commit_on_source(6)
    mirror.launch()
    eventually("the new offset", lambda: destination.offsets("billing", "orders")[2], 6, SECONDS)
    rejected = commands.run("promote", "orders", *commands.between(source, destination), "--quiet-ms", 300, code=1)
    assert "billing" in rejected.stderr
    assert destination.offsets("billing", "orders") == {0: 4, 1: 9, 2: 6}
    destination.commit("billing", "orders", 6, 0)
    assert "billing" in " ".join(commands.promote(source, destination, "orders")["warnings"])
    assert destination.offsets("billing", "orders") == {0: 6, 1: 9, 2: 6}
