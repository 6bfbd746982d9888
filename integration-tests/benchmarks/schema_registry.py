"""Measures the schema registry of one node: the load of 10,000 and 100,000 Avro schemas with ten fields each, the CPU time of a
lookup by id beside that of /readyz, and the CPU time of producing with and without the loaded registry.

The sides alternate, and each figure is the median of the rounds. Builds the release binary unless OTTLA_BIN is set. Exits with 1 if a
figure misses its target.
"""

import argparse
import http.client
import json
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import closing
from pathlib import Path

from benchmarks.suite import BenchmarkError, setup

from confluent_kafka import Producer

import ottla

FEW, MANY, REQUESTS = 10_000, 100_000, 20_000


def get(address: str | None, paths: Iterable[str]) -> None:
    with closing(http.client.HTTPConnection(str(address).removeprefix("http://"), timeout=60)) as connection:
        for path in paths:
            connection.request("GET", path)
            response = connection.getresponse()
            body = response.read()
            if response.status != 200:
                raise BenchmarkError(f"failed to get {path}: {body.decode()}")


def schema_record(number: int) -> str:
    slot = {"subject": f"topic-{number // 10}-value", "version": number % 10 + 1}
    schema = {"type": "record", "name": f"Event{number}", "fields": [{"name": f"field{at}", "type": "string"} for at in range(10)]}
    parts = {"key": {"keytype": "SCHEMA", **slot, "magic": 1}, "value": {**slot, "id": number + 1, "schema": json.dumps(schema)}}
    return json.dumps({name: json.dumps(part, separators=(",", ":")) for name, part in parts.items()})


def fill(broker: ottla.Broker, count: int) -> None:
    for command, lines in (("create _schemas -c cleanup.policy=compact", 0), ("produce _schemas -i json", count)):
        subprocess.run([ottla.binary(), "topic", *command.split(), "-b", broker.bootstrap_servers], check=True, text=True,
                       input="\n".join(map(schema_record, range(lines))), stdout=subprocess.DEVNULL)


def load_ms(broker: ottla.Broker, count: int) -> float:
    """From the start of the process to the first response with the last schema."""
    broker.stop()
    began = time.perf_counter()
    broker.restart()
    get(broker.schema_registry_url, [f"/schemas/ids/{count}"])
    return 1000 * (time.perf_counter() - began)


def cpu_us(broker: ottla.Broker, work: Callable[[], None]) -> float:
    """The CPU time of the whole process, per request."""
    if broker.pid is None:
        raise BenchmarkError(f"the broker has stopped: {broker.failure()}")
    process_clock = ~broker.pid << 3 | 2
    before = time.clock_gettime(process_clock)
    work()
    return 1e6 * (time.clock_gettime(process_clock) - before) / REQUESTS


def produce(broker: ottla.Broker) -> None:
    producer = Producer({"bootstrap.servers": broker.bootstrap_servers, "linger.ms": 0})
    errors: list[object] = []
    for _ in range(REQUESTS):
        producer.produce("orders", bytes(1000), on_delivery=lambda error, _: errors.append(error))
        if not producer.poll(60) or errors.pop():
            raise BenchmarkError("a record was not acknowledged")


def compare(name: str, rounds: int, target: float, base: Callable[[], float], other: Callable[[], float]) -> bool:
    pairs = [(base(), other()) for _ in range(rounds)]
    first, second = (float(statistics.median(side)) for side in zip(*pairs, strict=True))
    print(f"{name}: {first:.1f} and {second:.1f}, ratio {second / first:.2f} (target {target})", flush=True)
    return second <= target * first


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=7, help="default 7")
    rounds = parser.parse_args().rounds
    os.environ["OTTLA_BIN"] = str(setup.ottla())
    with (ottla.Broker(topics=["orders"]) as plain, ottla.Broker(schema_registry=True) as small,
          ottla.Broker(topics=["orders"], schema_registry=True) as large):
        fill(small, FEW)
        fill(large, MANY)
        lookups = [f"/schemas/ids/{at * 7919 % MANY + 1}" for at in range(REQUESTS)]
        results = [
            compare(f"ms to load {FEW} and {MANY} schemas", rounds, 12, lambda: load_ms(small, FEW), lambda: load_ms(large, MANY)),
            compare("CPU µs of /readyz and of a lookup", rounds, 2,
                    lambda: cpu_us(large, lambda: get(large.admin_address, ["/readyz"] * REQUESTS)),
                    lambda: cpu_us(large, lambda: get(large.schema_registry_url, lookups))),
            compare("CPU µs of a Produce request without and with the registry", rounds, 1.1,
                    lambda: cpu_us(plain, lambda: produce(plain)), lambda: cpu_us(large, lambda: produce(large))),
        ]
        peak_mib = int(Path(f"/proc/{large.pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10
        print(f"peak resident memory with {MANY} schemas: {peak_mib} MiB (target 256)")
    return int(not all(results) or peak_mib > 256)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except BenchmarkError as error:
        sys.exit(f"schema-registry: {error}")
