"""Unmodified share consumers release every record while their downstream service is down."""

import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from threading import Event

import pytest
from confluent_kafka import AcknowledgeType

from harness.clients import clients
from harness.queues.share_queue import Queue, ottla, produce, read
from harness.waiting import eventually

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("java"), pytest.mark.ottla_only("the retry backoff")]

RECORDS = 50
OUTAGE_SECONDS = 30
# With the default of five deliveries, the last comes after 3 + 6 + 12 + 15 seconds.
BACKOFF = {"ottla.share.retry.backoff.ms": "3000", "ottla.share.retry.backoff.max.ms": "15000"}


def start_member(client, queue, outage_seconds, stack):
    """Starts a member whose outage begins with its first record. Returns a function for its acknowledgements so far."""
    if client == "java":
        member = clients.Background("java", "share", queue.bootstrap, queue.group, queue.topic, f"outage={outage_seconds}")
        stack.callback(member.kill)
        return lambda: [(line["partition"], line["offset"], line["type"]) for line in member.lines if line["acknowledged"]]
    seen, times, stop = [], [], Event()

    def verdict(message):
        times.append(time.monotonic())
        is_down = times[-1] < times[0] + outage_seconds
        seen.append((message.partition(), message.offset(), "release" if is_down else "accept"))
        return AcknowledgeType.RELEASE if is_down else AcknowledgeType.ACCEPT

    stack.callback(stack.enter_context(ThreadPoolExecutor()).submit(queue.work, verdict, stop.is_set).result)
    stack.callback(stop.set)
    return lambda: list(seen)


def start_queues(node, name, settings, outage_seconds, stack):
    queues = {client: Queue(node.address, f"{name}-{client}", settings, 2) for client in ("java", "librdkafka")}
    for queue in queues.values():
        produce(node.address, queue.topic, [{"value": b"task", "partition": n % 2} for n in range(RECORDS)])
    return {queue: start_member(client, queue, outage_seconds, stack) for client, queue in queues.items()}


def waiting(node, queue):
    """The waiting records according to the CLI and to the metric."""
    group = ottla(node.address, "group", "describe", queue.group)[0][0]
    with urllib.request.urlopen(f"http://127.0.0.1:{node.admin_port}/metrics", timeout=30) as page:
        series = f'ottla_share_group_waiting_records{{consumergroup="{queue.group}",topic="{queue.topic}"}} '
        samples = [int(line.removeprefix(series)) for line in page.read().decode().splitlines() if line.startswith(series)]
    return sum(row["waiting"] or 0 for row in group["partitions"]), [cause["cause"] for cause in group["causes"]], samples


def test_with_a_backoff_all_records_outlast_the_outage(node):
    with ExitStack() as stack:
        members = start_queues(node, "backoff", BACKOFF, OUTAGE_SECONDS, stack)
        for queue, acknowledged in members.items():
            eventually("the first releases", lambda it=acknowledged: len(it()), lambda count: count >= RECORDS, 90)
            eventually("the waiting records", lambda queue=queue: waiting(node, queue), (RECORDS, ["backoff"], [RECORDS]))
        for queue, acknowledged in members.items():
            eventually("the accepted records", lambda it=acknowledged: len({one for one in it() if one[2] == "accept"}), RECORDS, 90)
            eventually("no waiting records", lambda queue=queue: waiting(node, queue), (0, [], []))
            assert read(node.address, queue.dead_letters) == []


def test_without_a_backoff_all_records_become_dead_letters(node):
    with ExitStack() as stack:
        for queue, acknowledged in start_queues(node, "none", {}, 600, stack).items():
            eventually("five releases of each record", lambda it=acknowledged: len(it()), 5 * RECORDS, 90)
            eventually("the dead letters", lambda queue=queue: len(read(node.address, queue.dead_letters)), RECORDS)
