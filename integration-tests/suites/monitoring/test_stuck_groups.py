"""The CLI and the console lead from a stuck group to its record. The groups share one minute of waiting."""

import shlex
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from threading import Event

import pytest
from confluent_kafka import AcknowledgeType, Consumer, Producer, TopicPartition

from harness import install
from harness.admin import create_topic
from harness.clients.browser import Browser
from harness.queues.share_queue import Queue, ottla, produce
from harness.schemas.registry import Client
from harness.waiting import eventually

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("browser"), pytest.mark.ottla_only("Ottla's console and tagged fields")]

PICTURES = install.HOME.parent / ".build" / "console"


def consume(node, topic, stop, interval=0.0):
    """Commits each record, and stays at a poison record. Like the Java consumer, it repeats its commits."""
    with closing(Consumer({"bootstrap.servers": node.address, "group.id": topic, "auto.offset.reset": "earliest",
                           "enable.auto.commit": False})) as consumer:
        consumer.subscribe([topic])
        positions = {}
        while not stop.wait(interval):
            if (message := consumer.poll(0.5)) is not None and message.error() is None:
                is_poison = message.value() == b"poison"
                positions[message.partition()] = TopicPartition(topic, message.partition(), message.offset() + (not is_poison))
                if is_poison:
                    consumer.pause([positions[message.partition()]])
            if positions:
                consumer.commit(offsets=list(positions.values()), asynchronous=False)


def write_steadily(node, topics, stop):
    producer = Producer({"bootstrap.servers": node.address})
    while not stop.wait(0.1):
        for topic in topics:
            producer.produce(topic, b"ok", partition=0)
    producer.flush(30)


def causes(node, group):
    return ottla(node.address, "group", "lag", group)[0][0]["causes"]


@pytest.fixture(scope="module")
def groups(node):
    """Each group has its topic's name. Returns when the group `poisoned` has been stuck for a minute."""
    topics = {name: create_topic(node.address, name, 2) for name in ("slow", "marked", "idle", "poisoned", "outpaced", "busy", "blocked")}
    produce(node.address, topics["slow"], [{"value": b"ok", "partition": 0}] * 20_000)
    produce(node.address, topics["idle"], [{"value": b"ok", "partition": 0}])
    producer = Producer({"bootstrap.servers": node.address, "transactional.id": "marker"})
    producer.init_transactions(30)
    for end in (producer.commit_transaction, producer.abort_transaction):
        producer.begin_transaction()
        producer.produce(topics["marked"], b"ok", partition=0)
        producer.flush(30)
        end(30)
    blocker = Producer({"bootstrap.servers": node.address, "transactional.id": "blocker", "transaction.timeout.ms": 600_000})
    blocker.init_transactions(30)
    for is_committed in (True, False):
        blocker.begin_transaction()
        blocker.produce(topics["blocked"], b"ok", partition=0)
        blocker.flush(30)
        if is_committed:
            blocker.commit_transaction(30)
    stop = Event()
    with ThreadPoolExecutor(len(topics) + 1) as pool:
        intervals = {"slow": 0.02, "outpaced": 1.0}
        members = [pool.submit(consume, node, topic, stop, intervals.get(name, 0.0)) for name, topic in topics.items()]
        members.append(pool.submit(write_steadily, node, [topics[name] for name in ("poisoned", "outpaced", "busy")], stop))
        try:
            for name in ("marked", "idle", "blocked"):
                eventually(f"a commit of {name}", lambda name=name: [row["committed"] for group in ottla(node.address, "group", "lag")[0]
                           if group["group"] == topics[name] for row in group["partitions"]], [1, None])
            produce(node.address, topics["poisoned"], [{"value": value, "partition": 1} for value in (b"ok", b"ok", b"poison", b"ok")])
            started = time.monotonic()
            eventually("a stuck member", lambda: [it["cause"] for it in causes(node, topics["poisoned"])], ["member"], 120, 2)
            assert time.monotonic() - started > 55
            yield topics
        finally:
            stop.set()
        for member in members:
            member.result()


@pytest.fixture(scope="module")
def browser():
    PICTURES.mkdir(parents=True, exist_ok=True)
    with closing(Browser()) as browser:
        yield browser


def test_the_cli_prints_the_command_that_shows_the_record(node, groups):
    [cause] = causes(node, groups["poisoned"])
    assert f"stuck at offset 2 of {groups['poisoned']}-1" in cause["message"]
    assert ottla(node.address, *shlex.split(cause["record"]["command"])[1:])[0]["value"] == "poison"
    # The preview fails, because the member still runs.
    [move], _ = ottla(node.address, *shlex.split(cause["record"]["skip_command"])[1:], code=1)
    assert (move["partition"], move["from"], move["to"]) == (1, 2, 3)


def test_progress_transaction_markers_and_a_new_record_are_not_a_stuck_group(node, groups):
    produce(node.address, groups["idle"], [{"value": b"poison", "partition": 0}])
    for name, want in (("slow", ["backlog"]), ("marked", []), ("idle", [])):
        [group], _ = ottla(node.address, "group", "lag", groups[name])
        assert (group["lag"] > 0, [cause["cause"] for cause in group["causes"]]) == (True, want), name


def test_a_commit_during_the_diagnosis_does_not_hide_the_cause(node, groups):
    assert [[cause["cause"] for cause in causes(node, groups["slow"])] for _ in range(30)] == [["backlog"]] * 30


def test_the_cli_and_the_console_name_the_same_causes(node, groups):
    console = Client(f"127.0.0.1:{node.admin_port}")
    for name, want in (("outpaced", ["pace"]), ("busy", []), ("poisoned", ["member"]), ("blocked", ["transaction"])):
        shown = console.ok("GET", f"/api/v1/groups/{groups[name]}")["holds"]
        assert [[cause["cause"] for cause in found] for found in (causes(node, groups[name]), shown)] == [want, want], name


def test_the_groups_page_links_the_record(node, groups, browser):
    topic = groups["poisoned"]
    for view in ("", f"groups/{topic}"):
        browser.open(f"127.0.0.1:{node.admin_port}", view).wait_for(f"stuck at offset 2 of {topic}-1")
    browser.picture(PICTURES / "stuck-group.png")
    browser.click(f"Show offset 2 of {topic}-1")
    assert browser.first(".record summary").text.split()[::4] == ["1:2", "poison"]
    assert browser.complaints() == []


def test_a_share_groups_page_shows_the_records_that_fill_its_window(node, browser):
    queue = Queue(node.address, "held", {"ottla.share.retry.backoff.ms": "900000", "share.partition.max.record.locks": "100"})
    produce(node.address, queue.topic, [{"value": b"poison" if n >= 3 else b"ok"} for n in range(150)])
    seen = []

    def verdict(message):
        seen.append(message)
        return AcknowledgeType.RELEASE if message.value() == b"poison" else AcknowledgeType.ACCEPT

    with ThreadPoolExecutor() as pool:
        stop = Event()
        member = pool.submit(queue.work, verdict, stop.is_set)
        try:
            eventually("the deliveries", lambda: len(seen), lambda count: count >= 103)
            eventually("the releases", lambda: ottla(node.address, "group", "describe", queue.group)[0][0]["queue"]["waiting"], 100)
            browser.open(f"127.0.0.1:{node.admin_port}", f"groups/{queue.group}").wait_for("is at offset 3, and blocks new records")
            assert browser.row(f"{queue.topic}-0")[1:6] == ["3", "150", "147", "100", "0"]
            browser.wait_for(f"The tasks that fail go to {queue.dead_letters}")
            browser.picture(PICTURES / "waiting-records.png")
        finally:
            stop.set()
        member.result()
