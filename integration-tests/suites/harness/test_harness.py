"""An action of the harness returns only when it holds on every running node."""

import socket
import struct
import time
from pathlib import Path

import pytest

from harness.admin import create_replicated
from harness.broker import request
from harness.cluster import Cluster
from harness.nodes import barrier
from harness.usage import Usage, table
from harness.waiting import eventually
from plugins.schedule import Schedule

pytestmark = pytest.mark.tier("system")

LATE_SECONDS = 0.3


@pytest.fixture(params=["combined", "dedicated"])
def cluster(request, pytestconfig):
    kind = pytestconfig.option.kind
    cluster = Cluster([kind] * 3, [kind] * (request.param == "dedicated"), late_seconds=LATE_SECONDS)
    yield cluster.start()
    cluster.remove()


def lists_topic(node, name):
    with socket.create_connection((node.host, node.port), 30) as connection:
        return name.encode() in request(connection, barrier.METADATA, 1, struct.pack(">i", -1))


def test_the_late_broker_has_applied_each_action(cluster):
    first, second, late = cluster.brokers
    assert [sorted(barrier.listed_brokers(node.address)) for node in cluster.brokers] == [[1, 2, 3]] * 3
    began = time.monotonic()
    create_replicated(first.address, {"created": 1})
    assert lists_topic(late, "created")
    assert time.monotonic() - began >= LATE_SECONDS, "the broker is not late"
    second.stop()
    eventually("the fencing", lambda: sorted(barrier.listed_brokers(late.address)), [1, 3], 60)
    second.start()
    assert sorted(barrier.listed_brokers(late.address)) == [1, 2, 3]


def test_a_paused_node_has_no_running_thread_and_does_not_hold_the_barrier(cluster):
    for _ in range(20):
        cluster.late.resume()
        cluster.late.pause()
        assert {stat.read_text().rsplit(")", 1)[1].split()[0] for stat in Path(f"/proc/{cluster.late.pid}/task").glob("*/stat")} == {"T"}
    create_replicated(cluster.brokers[0].address, {"created": 1})
    assert lists_topic(cluster.brokers[1], "created")


def test_a_wait_that_times_out_reports_the_last_value():
    with pytest.raises(AssertionError, match=r"the count: not within 0 s; the last value was 7, expected 3"):
        eventually("the count", lambda: 7, 3, 0)


def test_modules_start_longest_first_while_their_cpu_time_fits(tmp_path):
    recorded = {"busy": Usage(60, 90), "long": Usage(300, 30), "medium": Usage(120, 60), "idle": Usage(30, 0)}
    (tmp_path / "minutes").write_text(table(recorded))
    schedule = Schedule(tmp_path / "minutes", cores=2)
    assert schedule.next(recorded, []) == "long"
    assert schedule.next(["busy", "idle"], ["long", "medium"]) == "idle"
    assert schedule.next(["busy"], ["long", "medium"]) is None
    assert Schedule(tmp_path / "minutes", cores=1).next(["busy"], []) == "busy"
