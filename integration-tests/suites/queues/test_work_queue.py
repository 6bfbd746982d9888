"""A share group as a work queue, with unmodified Java and librdkafka workers, and as its operator sees it."""

import random
import time
import urllib.request

import pytest
from confluent_kafka import AcknowledgeType, Producer
from confluent_kafka.admin import NewTopic

from harness.admin import create_topics
from harness.broker import Broker
from harness.queues.queue_workers import CLIENTS, checksum, run_worker
from harness.queues.share_queue import Queue, ottla, produce, read
from harness.waiting import eventually

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("queue-worker"), pytest.mark.ottla_only("group settings of its own")]

DEAD_LETTER_TOPIC = "errors.deadletterqueue.topic.name"
LOCK_DURATION = "share.record.lock.duration.ms"
HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def broker():
    return Broker(settings={"offsets.topic.num.partitions": "1", "share.coordinator.state.topic.num.partitions": "1",
                            "transaction.state.log.num.partitions": "1", "group.share.heartbeat.interval.ms": "500",
                            "group.share.min.heartbeat.interval.ms": "500", "group.share.min.record.lock.duration.ms": "1000"}).start()


def describe(queue):
    return ottla(queue.bootstrap, "group", "describe", queue.group)[0][0]


def metric(broker, queue, name):
    with urllib.request.urlopen(f"http://127.0.0.1:{broker.admin_port}/metrics", timeout=30) as page:
        series = f'ottla_share_group_{name}{{consumergroup="{queue.group}",topic="{queue.topic}"}} '
        return [int(line.removeprefix(series)) for line in page.read().decode().splitlines() if line.startswith(series)]


@pytest.mark.parametrize("client", CLIENTS)
def test_neither_markers_nor_a_record_that_waits_15_minutes_stop_a_transactional_topic(broker, client):
    queue = Queue(broker.address, f"txn-{client}", {"ottla.share.retry.backoff.ms": "900000", "share.partition.max.record.locks": "100"})
    producer = Producer({"bootstrap.servers": broker.address, "transactional.id": queue.topic, "linger.ms": 0, "retry.backoff.ms": 1})
    producer.init_transactions(60)
    producer.list_topics(queue.topic, 30)
    good = [b"%d" % n for n in range(300)]
    for value in [b"!", *good]:
        producer.begin_transaction()
        producer.produce(queue.topic, value)
        producer.commit_transaction(60)
    eventually("the last marker", lambda: ottla(broker.address, "topic", "describe", queue.topic)[0][0]["partitions"][0]["end_offset"], 602)
    work = run_worker(client, queue, len(good))
    assert (work.accepted, work.checksum) == (len(good), checksum(good))
    # The worker may have stopped before a fetch passed the last marker.
    assert (describe(queue)["lag"] in (1, 2), read(broker.address, queue.dead_letters)) == (True, [])


@pytest.mark.parametrize(("client", "codec"), [("java", "none"), ("java", "zstd"), ("librdkafka", "none"), ("librdkafka", "lz4")])
def test_the_last_attempts_cost_about_what_the_first_did(broker, client, codec):
    queue = Queue(broker.address, f"outage-{client}-{codec}", {"ottla.share.retry.backoff.ms": "50"})
    rng = random.Random(0)
    values = [b"+" + rng.randbytes(200) + bytes(20) for _ in range(300)]
    producer = Producer({"bootstrap.servers": broker.address, "compression.type": codec, "linger.ms": 1000})
    producer.list_topics(queue.topic, 30)
    for value in values:
        producer.produce(queue.topic, value)
    assert producer.flush(30) == 0
    work = run_worker(client, queue, len(values), releases=4)
    assert (work.accepted, work.checksum) == (len(values), checksum(values))
    assert 4 < work.received_bytes / sum(map(len, values)) < 10


@pytest.mark.parametrize(("client", "codec"), [("java", "snappy"), ("java", "lz4"), ("librdkafka", "gzip"), ("librdkafka", "snappy"),
                                               ("librdkafka", "lz4"), ("librdkafka", "zstd")])
def test_a_record_that_is_compressed_again_arrives_unchanged(broker, client, codec):
    queue = Queue(broker.address, f"large-{client}-{codec}", {})
    values = [b"+%d" % n * 5000 for n in range(20)]
    producer = Producer({"bootstrap.servers": broker.address, "compression.type": codec, "linger.ms": 1000})
    producer.list_topics(queue.topic, 30)
    for value in values:
        producer.produce(queue.topic, value)
    assert producer.flush(30) == 0
    work = run_worker(client, queue, len(values), releases=4)
    assert (work.accepted, work.checksum, work.received_bytes < sum(map(len, values))) == (len(values), checksum(values), True)


def test_a_queue_shows_its_tasks_and_its_failures(broker):
    queue = Queue(broker.address, "shown", {"ottla.share.retry.backoff.ms": "900000", "ottla.share.acquire.mode": "record_limit"})
    # The tasks are old, but within the topic's retention.
    written_ms = int(time.time() * 1000) - HOUR_MS
    produce(broker.address, queue.topic, [{"value": value, "timestamp": written_ms} for value in (b"ok", b"wait", b"bad")])
    seen = []

    def verdict(message):
        seen.append(message.value())
        if seen == [b"ok", b"wait", b"bad", b"slow"]:
            queue.configure({LOCK_DURATION: "60000"})
            eventually("the expired lock", lambda: metric(broker, queue, "expired_locks_total"), [1])
        return {b"wait": AcknowledgeType.RELEASE, b"bad": AcknowledgeType.REJECT}.get(message.value(), AcknowledgeType.ACCEPT)

    queue.work(verdict, lambda: len(seen) == 3, {"max.poll.records": 1})
    # Only this one delivery gets a short lock, so that a busy machine lets no other expire.
    queue.configure({LOCK_DURATION: "1000"})
    produce(broker.address, queue.topic, [{"value": b"slow", "timestamp": written_ms}])
    queue.work(verdict, lambda: len(seen) == 5, {"max.poll.records": 1})
    assert seen == [b"ok", b"wait", b"bad", b"slow", b"slow"]
    eventually("the finished tasks", lambda: describe(queue)["lag"], 1)
    group = describe(queue)
    assert HOUR_MS < group["queue"].pop("oldest_ms") < 2 * HOUR_MS
    assert group["queue"] == {"in_flight": 0, "waiting": 1, "expired_locks": 1, "dead_letters": 1, "discarded": 0,
                              "dead_letter_topic": queue.dead_letters, "dead_letter_problem": None,
                              "dead_letter_fallback": "__share_group_dead_letters"}
    assert (group["partitions"][0]["committed"], [cause["cause"] for cause in group["causes"]][:2]) == (1, ["locks", "backoff"])
    assert [metric(broker, queue, name) for name in ("dead_letters_total", "discarded_records_total")] == [[1], [0]]
    eventually("the worker's departure", lambda: describe(queue)["state"], "Empty")
    notes = [ottla(broker.address, "group", "reset", queue.group, "--to", to)[0][0]["note"] for to in ("earliest", "shift:1", "latest")]
    assert notes == ["repeats up to 3 finished task(s)", "repeats up to 2 finished task(s)", None]


def test_a_dead_letter_topic_that_cannot_work_causes_a_warning(broker):
    enabled = {"errors.deadletterqueue.group.enable": "true"}
    _, errors = ottla(broker.address, "config", "set", "group", "warned", f"{DEAD_LETTER_TOPIC}=failed", code=1)
    assert "must start with dlq." in errors
    for name, config, warning in [("dlq.missing", None, "does not exist"),
                                  ("dlq.plain", {}, "does not accept"), ("dlq.keys", {**enabled, "cleanup.policy": "compact"}, "compacted"),
                                  ("dlq.good", enabled, None)]:
        if config is not None:
            create_topics(broker.address, [NewTopic(name, 1, 1, config=config)])
        _, errors = ottla(broker.address, "config", "set", "group", "warned", f"{DEAD_LETTER_TOPIC}={name}")
        assert warning in errors if warning else errors == "", name
