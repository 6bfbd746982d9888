"""The guide's slow tasks in real time, and redrives of the dead letters that Spring, Kafka Streams and Kafka Connect write."""

import subprocess
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from confluent_kafka import AcknowledgeType
from confluent_kafka.admin import NewTopic

from harness import install
from harness.admin import create_topics
from harness.broker import Broker, free_ports
from harness.queues.share_queue import Queue, ottla, produce, read
from harness.waiting import eventually

pytestmark = [pytest.mark.tier("on-request"), pytest.mark.needs("dead-letter-writers", "connect"), pytest.mark.timeout(600)]

HEADERS = [("tenant", b"acme")]
ORDERS = [b'{"id":1,"coupon":"SPRING","amount":10.50}', b'{"id":"A-2"}', b"\x00\x00\x00\x07"]


@pytest.fixture(scope="module")
def broker():
    return Broker(settings={"group.share.max.record.lock.duration.ms": "3600000", "connections.max.idle.ms": "3600000"}).start()


@contextmanager
def java(class_path, *arguments):
    with open(install.LOGS / f"{arguments[0]}.log", "w") as log:
        process = subprocess.Popen([*install.JAVA, "-Xmx384M", "-cp", class_path, *map(str, arguments)], stdout=log, stderr=log)
        try:
            yield
        finally:
            process.kill()
            process.wait()


def application(*arguments):
    return java(f"{install.jars('dead-letter-writers')}:{install.CACHE / 'dead-letter-writers'}", *arguments)


def write_orders(broker, topic, *others):
    create_topics(broker.address, [NewTopic(name, 1, 1) for name in (topic, *others)])
    produce(broker.address, topic, [{"key": b"k%d" % n, "value": value, "headers": HEADERS} for n, value in enumerate(ORDERS)])


def await_letters(broker, topic):
    eventually(f"the dead letters in {topic}", lambda: len(read(broker.address, topic)), len(ORDERS), 120, 1)


def check_redrive(broker, letters, origin, *consent):
    """Redrives with the originals, and again without them. Returns the last run's values and warnings."""
    report, errors = ottla(broker.address, "topic", "redrive", letters, "--confirm", origin, "--where", "header.tenant = acme")
    found = [(record["key"], record["value"], record["headers"]) for record in read(broker.address, origin)]
    assert (report["copies"], "warning" in errors) == (0, False)
    assert sorted(found[len(ORDERS):]) == [(key, value, [*headers, ("ottla.redrive.count", b"1")]) for key, value, headers in found[:3]]
    ottla(broker.address, "topic", "trim-prefix", origin, "--offset", len(found), "--execute")
    report, errors = ottla(broker.address, "topic", "redrive", letters, "--confirm", origin, "--allow-repeats", *consent)
    copies = sorted(read(broker.address, origin), key=lambda record: record["key"])
    assert (report["copies"], all(HEADERS[0] in record["headers"] for record in copies)) == (len(ORDERS), True)
    return [record["value"] for record in copies], [line for line in errors.splitlines() if "warning" in line]


def test_springs_originals_return_and_its_altered_copies_cause_warnings(broker):
    write_orders(broker, "spring", "spring-dlt")
    write_orders(broker, "retried", "retried-retry", "retried-dlt")
    with application("SpringOrders", broker.address):
        await_letters(broker, "spring-dlt")
        await_letters(broker, "retried-dlt")
    for origin in ("spring", "retried"):
        values, warnings = check_redrive(broker, f"{origin}-dlt", origin, "--allow-loss")
        assert (values[0], sum("Spring's copy" in line for line in warnings)) == (b'{"id":1}', len(ORDERS))


def test_the_dead_letters_of_streams_are_whole_records(broker, tmp_path):
    write_orders(broker, "streams", "streams-dlq")
    with application("StreamsOrders", broker.address, tmp_path):
        await_letters(broker, "streams-dlq")
    assert check_redrive(broker, "streams-dlq", "streams") == (ORDERS, [])


def test_the_dead_letters_of_connect_are_whole_records(broker, tmp_path):
    write_orders(broker, "connect", "connect-dlq")
    files = {
        "worker": {"bootstrap.servers": broker.address, "offset.storage.file.filename": tmp_path / "offsets",
                   "listeners": f"http://127.0.0.1:{free_ports(1)[0]}", "plugin.discovery": "service_load",
                   "key.converter": "org.apache.kafka.connect.storage.StringConverter",
                   "value.converter": "org.apache.kafka.connect.json.JsonConverter"},
        "sink": {"name": "sink", "connector.class": "org.apache.kafka.connect.file.FileStreamSinkConnector", "topics": "connect",
                 "file": tmp_path / "out", "errors.tolerance": "all", "errors.deadletterqueue.topic.name": "connect-dlq",
                 "errors.deadletterqueue.context.headers.enable": "true"}}
    for name, settings in files.items():
        (tmp_path / f"{name}.properties").write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    with java(install.jars("connect"), "org.apache.kafka.connect.cli.ConnectStandalone", *(tmp_path / f"{it}.properties" for it in files)):
        await_letters(broker, "connect-dlq")
    assert check_redrive(broker, "connect-dlq", "connect") == (ORDERS, [])


@pytest.mark.ottla_only("ottla.share.acquire.mode")
def test_five_workers_run_each_short_and_slow_task_once(broker):
    queue = Queue(broker.address, "slow", {"ottla.share.acquire.mode": "record_limit", "share.record.lock.duration.ms": "1800000",
                                           "ottla.share.retry.backoff.ms": "3000", "ottla.share.retry.backoff.max.ms": "60000"})
    seconds = [90 if n in (20, 100, 180) else 0.5 for n in range(203)]
    produce(broker.address, queue.topic, [{"value": b"%d" % n} for n in range(len(seconds))])
    started, finished = [], []

    def work(worker):
        def verdict(message):
            started.append((int(message.value()), worker))
            time.sleep(seconds[int(message.value())])
            finished.append(message.value())
            return AcknowledgeType.ACCEPT

        queue.work(verdict, lambda: len(finished) >= len(seconds), {"max.poll.records": 1, "max.poll.interval.ms": 1800000})

    with ThreadPoolExecutor(5) as pool:
        list(pool.map(work, range(5)))
    by_worker = Counter(worker for _, worker in started)
    print(f"{len(started)} runs of {len(seconds)} tasks; by worker: {sorted(by_worker.values())}")
    assert (sorted(task for task, _ in started), len(by_worker)) == (list(range(len(seconds))), 5)
    assert ottla(broker.address, "group", "describe", queue.group)[0][0]["lag"] == 0
