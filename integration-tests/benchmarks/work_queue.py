"""Measures a share group with poison records and after an outage, with a Java and a librdkafka worker, on Ottla and on Apache Kafka.

Ottla's groups have the retry backoff of docs/QUEUES.md; Kafka has none. Prints a Markdown table with the medians of the rounds.
"""

import argparse
import os
import statistics

from benchmarks.suite import setup

from confluent_kafka import Producer

from harness.broker import KINDS, Broker
from harness.queues.queue_workers import CLIENTS, run_worker
from harness.queues.share_queue import Queue

BACKOFF = {"ottla.share.retry.backoff.ms": "3000", "ottla.share.retry.backoff.max.ms": "60000"}
# One record in this many is poison; 0 for none.
POISON_INTERVALS = (0, 2000, 100)
VALUE_BYTES = 200
OUTAGE_RECORDS = 2000


def fill(broker: Broker, name: str, count: int, interval: int, backoff: dict[str, str]) -> Queue:
    queue = Queue(broker.address, name, backoff if broker.kind == "ottla" else {})
    producer = Producer({"bootstrap.servers": broker.address, "linger.ms": 100, "queue.buffering.max.messages": count})
    producer.list_topics(queue.topic, 30)
    good = b"+" + os.urandom(VALUE_BYTES - 1)
    for number in range(count):
        producer.produce(queue.topic, b"!" + good[1:] if interval and number % interval == 0 else good)
    assert producer.flush(120) == 0, "unsent"
    return queue


def good_rate(broker: Broker, client: str, name: str, interval: int, options: argparse.Namespace) -> float:
    queue = fill(broker, name, options.records, interval, BACKOFF)
    good = options.records - (len(range(0, options.records, interval)) if interval else 0)
    work = run_worker(client, queue, good, seconds=options.seconds)
    return work.accepted / work.seconds


def outage_cost(broker: Broker, client: str, name: str) -> float:
    """The bytes fetched per byte of backlog, if each record succeeds in its last attempt."""
    queue = fill(broker, name, OUTAGE_RECORDS, 0, {"ottla.share.retry.backoff.ms": "100"})
    work = run_worker(client, queue, OUTAGE_RECORDS, releases=4, seconds=120)
    assert work.accepted == OUTAGE_RECORDS, work
    return work.received_bytes / (OUTAGE_RECORDS * VALUE_BYTES)


def measure(broker: Broker, client: str, options: argparse.Namespace) -> str:
    rates: dict[int, list[float]] = {interval: [] for interval in POISON_INTERVALS}
    for number in range(options.rounds):
        for interval, found in rates.items():
            found.append(good_rate(broker, client, f"{client}-{interval}-{number}", interval, options))
    clean, *poisoned = (statistics.median(found) for found in rates.values())
    cells = [f"{clean:,.0f}", *(f"{rate:,.0f} ({rate / clean:.2f})" for rate in poisoned)]
    return f"| {broker.kind} | {client} | {' | '.join(cells)} | {outage_cost(broker, client, f'{client}-outage'):,.1f} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--records", type=int, default=1_000_000, help="the backlog")
    parser.add_argument("--seconds", type=float, default=10, help="when a worker stops, if it has not finished the backlog")
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--clients", nargs="+", choices=CLIENTS, default=CLIENTS)
    options = parser.parse_args()
    setup.ottla()
    setup.install_parts("kafka", "queue-worker")
    print("| Broker | Worker | Good records/s | With 0.05 % poison | With 1 % poison | Bytes fetched per byte of an outage's backlog |")
    print("| --- | --- | --- | --- | --- | --- |")
    for kind in options.kinds:
        broker = Broker(kind=kind)
        try:
            broker.start()
            for client in options.clients:
                print(measure(broker, client, options), flush=True)
        finally:
            broker.remove()


if __name__ == "__main__":
    main()
