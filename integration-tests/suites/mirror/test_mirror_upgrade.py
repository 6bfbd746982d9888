"""Mirrors and brokers work with those of release 0.2.1, which knows no mirrored transaction markers."""

import os

import pytest

from harness.mirror import checks, commands
from harness.mirror.checks import assert_mirrored
from harness.mirror.commands import between
from harness.mirror.side import SECONDS
from harness.nodes import health
from harness.workloads.compacted import CONTROL_BIT, batch_headers

pytestmark = [pytest.mark.tier("on-request"), pytest.mark.needs("ottla"), pytest.mark.timeout(3600)]


def transact_and_compare(source, destination):
    """Commits one transaction and aborts another."""
    end, producer = source.ends(["orders"])["orders", 0], source.begin("orders")
    for finish in (producer.commit_transaction, producer.abort_transaction):
        source.write("orders", producer=producer)
        finish(SECONDS)
        producer.begin_transaction()
    checks.wait_for_end(source, "orders", end + 22)
    assert_mirrored(source, destination, ["orders"])


def count_markers(node):
    return sum(bool(attributes & CONTROL_BIT) for attributes, _ in batch_headers(node, "orders"))


def test_a_mirror_copies_markers_once_the_leader_is_upgraded(old_binary, source, new_side, new_mirror):
    destination = new_side("destination", ["ottla"] * 2, ["ottla"], settings={"auto.leader.rebalance.enable": "false"})
    for node in destination.cluster.nodes:
        node.binary = old_binary
    destination.start()
    source.create("orders")
    mirror = new_mirror("--all", "--replicas", 2, *between(source, destination)).launch()
    transact_and_compare(source, destination)
    mirror.wait_for_output("rejects transaction markers")
    upgraded, old = destination.cluster.brokers
    assert [count_markers(node) for node in (upgraded, old)] == [0, 0]

    upgraded.binary = None
    for restarted, markers in ((upgraded, 0), (old, 2), (upgraded, 2)):  # The other broker becomes the leader.
        restarted.stop()
        restarted.start()
        health.wait_for(lambda: health.out_of_sync(destination.cluster), SECONDS)
        transact_and_compare(source, destination)
        assert [count_markers(node) for node in (upgraded, old)] == [markers] * 2
    commands.verify(source, destination)


def test_an_old_mirror_and_a_new_one_continue_each_others_copy(old_binary, source, destination, start_mirror, monkeypatch):
    source.create("orders")
    for binary, markers in ((old_binary, 0), (os.environ["OTTLA_BIN"], 2), (old_binary, 2)):
        monkeypatch.setitem(os.environ, "OTTLA_BIN", binary)
        mirror = start_mirror()
        transact_and_compare(source, destination)
        commands.verify(source, destination)
        mirror.stop()
        assert count_markers(destination.node) == markers
