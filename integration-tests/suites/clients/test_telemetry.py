"""Client telemetry (KIP-714): clients push their own metrics, and the broker shows them."""

import re
import subprocess
import urllib.request

import pytest
from confluent_kafka import Producer

from harness.admin import create_topic
from harness.cli.tools import CLASSES, JVM, run_tool
from harness.waiting import until

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.needs("tools"),
    pytest.mark.ottla_only("Apache Kafka takes client metrics only with a plug-in"),
]


def page(node):
    with urllib.request.urlopen(f"http://127.0.0.1:{node.admin_port}/metrics", timeout=30) as answer:
        return answer.read().decode()


def series(node, client_id):
    """Names of what a client pushed, with the last line of each."""
    found = {}
    for line in page(node).splitlines():
        name, _, labels = line.partition("{")
        if name.startswith("kafka_client_") and f'client_id="{client_id}"' in labels:
            found[name] = line
    return found


def subscribe(node, metrics, *more):
    run_tool(
        node.address,
        "kafka-configs",
        "--alter",
        "--entity-type",
        "client-metrics",
        "--entity-name",
        "it",
        "--add-config",
        ",".join([f"interval.ms=300,metrics=[{metrics}]", *more]),
    )


@pytest.fixture(scope="module", autouse=True)
def subscription(node):
    subscribe(node, "*")


def test_librdkafka_pushes_what_a_subscription_asks_for(node):
    topic = create_topic(node.address, "telemetry-librdkafka")
    one = Producer({"bootstrap.servers": node.address, "client.id": "it-librdkafka", "enable.metrics.push": True})

    def pushed():
        one.produce(topic, b"x")
        one.flush(10)
        return series(node, "it-librdkafka")

    found = until("metrics of librdkafka", pushed, 60)
    for name, line in found.items():
        assert "kafka_client_producer_" in name
        assert 'client_software_name="confluent-kafka-python"' in line
    assert "kafka_client_producer_connection_creation_total" in found


def test_the_java_client_pushes_by_default(node):
    topic = create_topic(node.address, "telemetry-java")
    command = [*JVM, CLASSES["kafka-producer-perf-test"], "--topic", topic, "--num-records", "100000", "--record-size",
               "100", "--throughput", "1000", "--bootstrap-server", node.address, "--command-property",
               "client.id=it-java"]
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        found = until("metrics of the Java client", lambda: series(node, "it-java"), 60)
    finally:
        process.kill()
        process.wait()
    line = found["kafka_client_producer_connection_creation_total"]
    assert 'client_software_name="apache-kafka-java"' in line
    assert float(line.rsplit(" ", 1)[1]) >= 1, line
    kinds = {line.split()[3] for line in page(node).splitlines() if line.startswith("# TYPE kafka_client_")}
    assert kinds == {"counter", "gauge"}


def test_a_client_that_does_not_match_pushes_nothing(node):
    subscribe(node, "*", "match=[client_id=it-only.*]")
    topic = create_topic(node.address, "telemetry-match")
    both = [Producer({"bootstrap.servers": node.address, "client.id": name}) for name in ("it-only-this", "it-other")]

    def pushed():
        for one in both:
            one.produce(topic, b"x")
            one.flush(10)
        return series(node, "it-only-this")

    until("metrics of the one that matches", pushed, 60)
    assert series(node, "it-other") == {}


def test_subscriptions_are_listed_and_described(node):
    text = run_tool(node.address, "kafka-client-metrics", "--describe", "--name", "it")
    assert re.search(r"interval\.ms=300", text) is not None, text
    assert "it" in run_tool(node.address, "kafka-client-metrics", "--list").split()
