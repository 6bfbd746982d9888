"""Measures established producers on three nodes while many clients connect at once with TLS (RSA 2048) and SCRAM-SHA-512.

It runs Ottla, the older binary OTTLA_OLD_BIN if that is set, and Apache Kafka in turn, and prints a Markdown table. It exits with 1 if
on Ottla a connection fails, an ISR shrinks, a producer's p99 exceeds Kafka's, or connecting takes over 1.2 times as long as on the older
binary. It builds the release binary unless OTTLA_BIN is set. benchmarks/README.md describes the method.
"""

import argparse
import itertools
import json
import math
import multiprocessing
import multiprocessing.connection
import os
import resource
import statistics
import struct
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field

from benchmarks.suite import BenchmarkError, brokers, machine, probe, scram, setup
from benchmarks.suite.batches import first_batch
from benchmarks.suite.brokers import Deployment
from benchmarks.suite.probe import array, int32, string

PRODUCE, NODES = 0, 3
NEW, OLD, KAFKA = "Ottla", "Older Ottla", "Kafka"
SAME, OTHER = "Same listener", "Other listener"
INTERVAL_SECONDS, BASELINE_SECONDS = 0.01, 3
SLOWDOWN_MAX = 1.2

# When each Produce request was sent and acknowledged.
Spans = list[tuple[float, float]]


@dataclass
class Result:
    """The rounds of one system. The latencies are in seconds, by producer."""

    before: dict[str, list[float]] = field(default_factory=lambda: {SAME: [], OTHER: []})
    during: dict[str, list[float]] = field(default_factory=lambda: {SAME: [], OTHER: []})
    connect_seconds: list[float] = field(default_factory=list)
    broker_cpu: list[float] = field(default_factory=list)
    client_cpu: list[float] = field(default_factory=list)
    noise: list[float] = field(default_factory=list)
    failures: Counter[str] = field(default_factory=Counter)
    isr_shrinks: int = 0


def produce(topic: str, leaders: Sequence[str], is_secure: bool, pipe: multiprocessing.connection.Connection) -> None:
    """Sends one record at a time to each partition in turn until the pipe is readable, and then sends the spans through it."""
    connections, batch = [scram.Connection(address, is_secure).open() for address in leaders], first_batch(-1)
    spans: Spans = []
    pipe.send(None)
    for partition, connection in itertools.cycle(enumerate(connections)):
        body = struct.pack(">hhi", -1, -1, 60_000) + array([string(topic) + array([int32(partition) + int32(len(batch)) + batch])])
        sent = time.monotonic()
        response = scram.finish(connection.call(PRODUCE, 3, body))
        spans.append((sent, time.monotonic()))
        _topics, _name, _partitions, _index = response.integer(), response.string(), response.integer(), response.integer()
        if error := response.integer(2):
            raise BenchmarkError(f"failed to produce to {topic}-{partition}: error code {error}")
        if pipe.poll(max(0, sent + INTERVAL_SECONDS - time.monotonic())):
            break
    pipe.send(spans)


@contextmanager
def producing(topic: str, leaders: Sequence[str], is_secure: bool) -> Iterator[tuple[int, Spans]]:
    """Runs a producer in its own process during the `with` block. Yields its pid, and a list that has the spans afterwards."""
    spans: Spans = []
    pipe, theirs = multiprocessing.Pipe()
    process = multiprocessing.get_context("fork").Process(target=produce, args=(topic, leaders, is_secure, theirs))
    process.start()
    theirs.close()
    try:
        pipe.recv()
        assert process.pid
        yield process.pid, spans
        pipe.send(None)
        spans += pipe.recv()
    except (EOFError, ConnectionError):
        raise BenchmarkError(f"the producer to {', '.join(leaders)} failed; see its error above") from None
    finally:
        process.kill()
        process.join()


class SecureCluster:
    """Three running nodes with a SASL_SSL listener beside the plaintext one, and a topic that has a leader on each."""

    def __init__(self, side: Deployment) -> None:
        self.side = side
        key, keystore = side.directory / "key.pem", side.directory / "keystore.pem"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=benchmark", "-keyout", key,
                        "-out", side.certificate], check=True, capture_output=True)
        keystore.write_text(key.read_text() + side.certificate.read_text())
        module = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
        side.settings |= {"ssl.keystore.type": "PEM", "ssl.keystore.location": str(keystore), "sasl.enabled.mechanisms": scram.MECHANISM,
                          f"listener.name.users.{scram.MECHANISM.lower()}.sasl.jaas.config": module}
        self.secure = {node.id: f"{node.host}:{side.add_listener(node, 'USERS', 'SASL_SSL')}" for node in side.nodes}
        side.start_all()
        tool("kafka-configs", "--bootstrap-server", side.address, "--alter", "--entity-type", "users", "--entity-name", scram.USER,
             "--add-config", f"{scram.MECHANISM}=[password={scram.PASSWORD}]")
        probe.wait_for("the user on all nodes", self.authenticate_once)
        self.topic = side.create_topic(NODES, [])

    def authenticate_once(self) -> bool:
        for address in self.secure.values():
            connection = scram.Connection(address)
            with connection.socket:
                connection.open()
        return True

    def isr_shrinks(self) -> int:
        """Reads the metadata log, so that it counts the same on both systems, and misses no short one."""
        files = sorted((self.side.controller_last()[-1].data / "__cluster_metadata-0").glob("*.log"))
        lines = tool("kafka-dump-log", "--cluster-metadata-decoder", "--files", ",".join(map(str, files))).splitlines()
        changes = [json.loads(line.partition("payload: ")[2])["data"] for line in lines if '"PARTITION_CHANGE_RECORD"' in line]
        return sum(0 < len(change.get("isr") or []) < NODES for change in changes)

    def run_round(self, clients: int, result: Result) -> None:
        plain, partitions = probe.metadata(self.side.nodes[0].address, [self.topic])
        leaders = [partition.leader for partition in sorted(partitions, key=lambda partition: partition.index)]
        shrinks_before = self.isr_shrinks()
        with ExitStack() as sockets:
            with (producing(self.topic, [self.secure[leader] for leader in leaders], True) as (same_pid, same),
                  producing(self.topic, [plain[leader] for leader in leaders], False) as (other_pid, other)):
                connections = [scram.Connection(at) for at in itertools.islice(itertools.cycle(self.secure.values()), clients)]
                for connection in connections:
                    sockets.enter_context(connection.socket)
                quiet = time.monotonic()
                time.sleep(BASELINE_SECONDS)
                with machine.Meter(self.side.pids, [same_pid, other_pid]) as meter:
                    cpu_before, began = time.process_time(), time.monotonic()
                    result.failures += scram.authenticate_all(connections)
                    ended = time.monotonic()
                    result.client_cpu.append(time.process_time() - cpu_before)
        for name, spans in ((SAME, same), (OTHER, other)):
            result.before[name] += [end - start for start, end in spans if quiet <= start and end < began]
            result.during[name] += [end - start for start, end in spans if start < ended and began <= end]
        result.connect_seconds.append(ended - began)
        result.broker_cpu.append(meter.cpu)
        result.noise.append(meter.noise)
        time.sleep(1)  # The brokers close the connections.
        result.isr_shrinks += self.isr_shrinks() - shrinks_before


def tool(*words: str) -> str:
    """Runs Ottla's CLI, which works with both systems."""
    done = subprocess.run([setup.ottla(), *words], stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if done.returncode:
        raise BenchmarkError(f"failed to run {words[0]}: {done.stderr}")
    return done.stdout


def measure(system: str, binary: str | None, options: argparse.Namespace) -> Result:
    # With the default of 50, the time to connect would be that of the kernel's retransmissions.
    settings = {"socket.listen.backlog.size": str(options.backlog)}
    name, result = f"authentication-{system.lower().replace(' ', '-')}", Result()
    with brokers.deployment("ottla" if binary else "kafka", NODES, name, settings) as side:
        for node in side.nodes:
            node.binary = binary
        cluster = SecureCluster(side)
        for number in range(-options.warm_up, options.rounds):
            counted = result if number >= 0 else Result()
            cluster.run_round(options.clients, counted)
            title = f"round {number + 1}" if number >= 0 else "warm-up"
            print(f"{system}, {title}: connected in {counted.connect_seconds[-1]:.2f} s", file=sys.stderr, flush=True)
    return result


def percentile(latencies: Sequence[float], share: float) -> float:
    """In milliseconds, by nearest rank."""
    return 1000 * sorted(latencies)[math.ceil(share * len(latencies)) - 1] if latencies else math.nan


def at_fixed_rate(latencies: Sequence[float]) -> list[float]:
    """Adds the records that became due while a request waited. Otherwise, a long stall counts as a single sample."""
    return [latency - missed * INTERVAL_SECONDS for latency in latencies for missed in range(max(1, int(latency / INTERVAL_SECONDS)))]


def column(result: Result) -> dict[str, str]:
    def summary(latencies: Sequence[float]) -> str:
        return " / ".join(f"{percentile(latencies, share):.1f}" for share in (0.5, 0.99, 1))

    cells = {}
    for name in (SAME, OTHER):
        cells[f"{name}, before: p50 / p99 / max ms"] = summary(result.before[name])
        cells[f"{name}, during: p50 / p99 / max ms"] = summary(result.during[name])
        cells[f"{name}, during: p99 ms at a fixed rate"] = f"{percentile(at_fixed_rate(result.during[name]), 0.99):.1f}"
        cells[f"{name}, during: requests"] = str(len(result.during[name]))
    medians = {"Seconds to connect all": result.connect_seconds, "CPU seconds of the brokers": result.broker_cpu,
               "CPU seconds of the connecting clients": result.client_cpu, "Cores that other processes used": result.noise}
    cells |= {title: f"{statistics.median(values):.2f}" for title, values in medians.items()}
    return cells | {"Failed connections": str(result.failures.total()), "ISR shrinks": str(result.isr_shrinks)}


def table(results: dict[str, Result]) -> str:
    columns = [column(result) for result in results.values()]
    rows = [["", *results], ["---", *["---:"] * len(columns)], *([title, *(cells[title] for cells in columns)] for title in columns[0])]
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def missed_targets(results: dict[str, Result]) -> Iterator[str]:
    new = results[NEW]
    if new.failures or new.isr_shrinks:
        yield f"{new.failures.total()} connections failed, and {new.isr_shrinks} ISRs shrank"
    views: dict[str, Callable[[Sequence[float]], Sequence[float]]] = {"p99": list, "p99 at a fixed rate": at_fixed_rate}
    for name, (title, view) in itertools.product((SAME, OTHER) if KAFKA in results else (), views.items()):
        ours, theirs = (percentile(view(results[system].during[name]), 0.99) for system in (NEW, KAFKA))
        if not ours <= theirs:
            yield f"the {title} on the {name.lower()} is {ours:.1f} ms, and {theirs:.1f} ms on Kafka"
    if OLD in results:
        ratio = statistics.median(new.connect_seconds) / statistics.median(results[OLD].connect_seconds)
        if ratio > SLOWDOWN_MAX:
            yield f"connecting takes {ratio:.2f} times as long as on the older binary; the limit is {SLOWDOWN_MAX}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--clients", type=int, default=2000, help="on all nodes together (default: 2000)")
    parser.add_argument("--rounds", type=int, default=3, help="for each system (default: 3)")
    parser.add_argument("--warm-up", type=int, default=1, metavar="ROUNDS", help="earlier rounds that do not count (default: 1)")
    parser.add_argument("--backlog", type=int, default=4096, help="socket.listen.backlog.size of all systems (default: 4096)")
    parser.add_argument("--without-kafka", action="store_true")
    options = parser.parse_args()
    if min(options.clients, options.rounds, options.backlog) < 1 or options.warm_up < 0:
        parser.error("--clients, --rounds and --backlog must be at least 1, and --warm-up at least 0")
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if files_max < options.clients + 100:
        raise BenchmarkError(f"failed to open {options.clients} connections: the limit on open files is {files_max}; raise `ulimit -Hn`")
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    setup.require("openssl")
    systems: dict[str, str | None] = {NEW: setup.ottla()}
    if "OTTLA_OLD_BIN" in os.environ:
        systems[OLD] = setup.release_binary("OTTLA_OLD_BIN", "ottla")
    if not options.without_kafka:
        setup.install_parts("kafka")
        systems[KAFKA] = None
    results = {system: measure(system, binary, options) for system, binary in systems.items()}
    print(table(results), flush=True)
    for system, result in results.items():
        for cause, count in result.failures.items():
            print(f"{system}: {count} connections failed: {cause}", file=sys.stderr)
    missed = list(missed_targets(results))
    for target in missed:
        print(f"error: {target}", file=sys.stderr)
    return int(bool(missed))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except BenchmarkError as error:
        sys.exit(f"authentication: {error}")
