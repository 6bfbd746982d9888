"""Measures a share group on Ottla and on Apache Kafka, in alternation. The Java share consumer acknowledges each record
individually. Prints minimum / median / maximum of the rounds.
"""

import argparse
import statistics
import subprocess

from benchmarks.suite import setup

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from harness import install
from harness.broker import KINDS, Broker
from harness.cli.tools import run_in_jvm

TOPIC = "share-group"
PARTITIONS = 4


def fill(broker: Broker, count: int) -> None:
    admin = AdminClient({"bootstrap.servers": broker.address})
    admin.create_topics([NewTopic(TOPIC, PARTITIONS, 1)])[TOPIC].result(30)
    producer = Producer({"bootstrap.servers": broker.address, "linger.ms": 20, "queue.buffering.max.messages": count})
    for number in range(count):
        producer.produce(TOPIC, b"x" * 100, partition=number % PARTITIONS)
    assert producer.flush(60) == 0, "unsent"


def consume(broker: Broker, group: str, count: int) -> tuple[float, float]:
    """Returns records per second, and the broker's CPU seconds per million records."""
    status, _, err = run_in_jvm("kafka-configs", "--bootstrap-server", broker.address, "--alter", "--entity-type", "groups",
                                "--entity-name", group, "--add-config", "share.auto.offset.reset=earliest")
    assert status == 0, err
    before = broker.cpu_seconds()
    command = [*install.JAVA, "-cp", f"{install.jars('clients')}:{install.CACHE / 'java'}", "ShareSpeed"]
    done = subprocess.run([*command, broker.address, group, TOPIC, str(count)], stdin=subprocess.DEVNULL,
                          capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, done.stderr[-500:]
    return count / float(done.stdout), 1e6 / count * (broker.cpu_seconds() - before)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--records", type=int, default=300_000)
    options = parser.parse_args()
    setup.ottla()
    setup.install_parts("kafka", "tools", "java")
    brokers = [Broker(kind=kind) for kind in KINDS]
    found: dict[str, list[tuple[float, float]]] = {kind: [] for kind in KINDS}
    try:
        for broker in brokers:
            broker.start()
            fill(broker, options.records)
        for number in range(options.rounds):
            for broker in brokers:
                found[broker.kind].append(consume(broker, f"group-{number}", options.records))
    finally:
        for broker in brokers:
            broker.remove()
    for kind, rounds in found.items():
        speeds, costs = ([f"{one:.2f}" for one in (min(values), statistics.median(values), max(values))] for values in zip(*rounds))
        print(f"{kind}: {' / '.join(speeds)} records/s, {' / '.join(costs)} CPU seconds per million records")


if __name__ == "__main__":
    main()
