"""Measures tiered storage with one node and one librdkafka client. Prints a table of medians, and then all rounds as JSON.

  latency    one consumer of one partition against a plain download of the same objects in ranges of 4 MiB on 10 connections,
             both from MinIO through a proxy that delays each request by 50 ms; and the broker's peak RSS
  cpu        the broker's CPU time for remote reads from a directory: Ottla, and Apache Kafka with Aiven's plug-in
  restore    time and peak RSS of `ottla remote restore` for 10,000 and 1,000 segments of one partition, from MinIO
  untiered   throughput and CPU time of a topic without tiering: OTTLA_BIN, and the older binary OTTLA_OLD_BIN

The candidates alternate in every round. The exit code does not depend on the targets.
"""

import argparse
import base64
import fcntl
import http.client
import json
import os
import re
import socket
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import asdict, dataclass, field
from multiprocessing import get_context
from pathlib import Path

from benchmarks.suite import BenchmarkError, kbench, probe, setup

from harness import install
from harness.broker import Broker, BrokerError
from harness.stores.object_store import Directory, Minio, signed
from unittest import SkipTest

TOPIC = "tiered"
RECORD_BYTES = 100_000
SEGMENT_BYTES = 128 << 20
CHUNK_BYTES = 4 << 20
DELAY_SECONDS = 0.05
# The default of remote.log.reader.threads.
CONNECTIONS = 10
SETTINGS = {
    "remote.log.manager.task.interval.ms": 200,
    "log.retention.check.interval.ms": 200,
    "log.initial.task.delay.ms": 0,
    "log.segment.delete.delay.ms": 0,
    "rlmm.config.remote.log.metadata.topic.num.partitions": 1,
    "rlmm.config.remote.log.metadata.topic.replication.factor": 1,
    "rlmm.config.remote.log.metadata.topic.min.isr": 1,
}
REQUEST_LINE = re.compile(rb"(GET|HEAD|PUT|POST|DELETE) /")


@dataclass
class Comparison:
    """One measurement of two candidates, and the target for the ratio of the first to the second."""

    name: str
    target: str
    rounds: dict[str, list[float]] = field(default_factory=dict)

    def add(self, candidate: str, value: float) -> None:
        self.rounds.setdefault(candidate, []).append(round(value, 3))

    def row(self) -> str:
        medians = [statistics.median(values) for values in self.rounds.values()]
        cells = [f"{name}: {median:g} ({min(values):g} to {max(values):g})" for (name, values), median in zip(self.rounds.items(), medians)]
        ratio = f"{medians[0] / medians[1]:.2f}" if len(medians) == 2 and medians[1] else ""
        return f"| {self.name} | {' | '.join([*cells, ''][:2])} | {ratio} | {self.target} |"


def forward_requests(client: socket.socket, server: socket.socket) -> None:
    with suppress(OSError):
        while data := client.recv(1 << 18):
            if REQUEST_LINE.match(data):
                time.sleep(DELAY_SECONDS)
            server.sendall(data)
        server.shutdown(socket.SHUT_WR)


def relay(client: socket.socket, port: int) -> None:
    """Responses pass through a pipe, without a copy to user space."""
    source, sink = os.pipe()
    fcntl.fcntl(sink, fcntl.F_SETPIPE_SZ, 1 << 20)
    with suppress(OSError), client, socket.create_connection(("127.0.0.1", port)) as server:
        for end in (client, server):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        threading.Thread(target=forward_requests, args=(client, server), daemon=True).start()
        while count := os.splice(server.fileno(), sink, 1 << 20):
            while count:
                count -= os.splice(source, client.fileno(), count)
        client.shutdown(socket.SHUT_RDWR)
    os.close(source)
    os.close(sink)


@contextmanager
def delaying_proxy(port: int) -> Iterator[int]:
    """Runs the proxy in a process of its own and yields its port."""
    def serve() -> None:
        while True:
            threading.Thread(target=relay, args=(listener.accept()[0], port), daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        process = get_context("fork").Process(target=serve)
        process.start()
        try:
            yield listener.getsockname()[1]
        finally:
            process.kill()
            process.join()


def download(port: int, objects: Mapping[str, int]) -> float:
    """Returns MB/s."""
    ranges = [(key, start, min(CHUNK_BYTES, size - start)) for key, size in objects.items() for start in range(0, size, CHUNK_BYTES)]

    def work(first: int) -> None:
        buffer = bytearray(CHUNK_BYTES)
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
            for key, start, size in ranges[first::CONNECTIONS]:
                target, headers = signed("GET", port, key, {})
                connection.request("GET", target, headers={**headers, "range": f"bytes={start}-{start + size - 1}"})
                response = connection.getresponse()
                if (response.status, response.readinto(buffer)) != (206, size):
                    raise BenchmarkError(f"failed to download {key} at {start}: status {response.status}")

    started = time.monotonic()
    with ThreadPoolExecutor(CONNECTIONS) as pool:
        list(pool.map(work, range(CONNECTIONS)))
    return sum(objects.values()) / 1e6 / (time.monotonic() - started)


def measure(broker: Broker, mode: str, topic: str, records: int, size: int, *arguments: object) -> tuple[float, float]:
    """Runs kbench. Returns MB/s, and the broker's CPU seconds per GB."""
    with kbench.start(mode, broker.address, topic, "-n", records, "-s", size, *arguments) as client:
        before = broker.cpu_seconds()
        result = client.finish()
        cpu = broker.cpu_seconds() - before
    moved = result["records"] * size
    return moved / 1e6 / result["seconds"], cpu * 1e9 / moved


def fill(broker: Broker, megabytes: int) -> int:
    """Writes a topic until all its records are only remote, and returns their number."""
    records = megabytes * 1_000_000 // RECORD_BYTES
    config = {"remote.storage.enable": "true", "segment.bytes": SEGMENT_BYTES, "local.retention.ms": 1000, "retention.ms": -1}
    probe.create_topics(broker.address, {TOPIC: 1}, 1, config=config)
    measure(broker, "produce", TOPIC, records, RECORD_BYTES)
    probe.wait_for("the last local record to be deleted",
                   lambda: not any(path.stat().st_size for path in (broker.data / f"{TOPIC}-0").glob("*.log")))
    os.sync()
    return records


@contextmanager
def running(broker: Broker) -> Iterator[Broker]:
    try:
        yield broker.start()
    finally:
        broker.remove()


def peak_rss_mib(broker: Broker) -> float:
    return int(Path(f"/proc/{broker.pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024


def latency(options: argparse.Namespace) -> list[Comparison]:
    setup.install_parts("minio")
    speed, memory = Comparison("MB/s with 50 ms per request", ">= 0.70"), Comparison("Peak RSS in MiB", "<= 256 MiB")
    with Minio() as store, delaying_proxy(store.port) as port:
        with running(Broker(kind="ottla", settings={**SETTINGS, **store.settings(port)})) as broker:
            records = fill(broker, options.megabytes)
            memory.name += f" while reading ({peak_rss_mib(broker):.0f} while writing and uploading)"
            objects = {key: size for key, size in store.objects().items() if key.endswith(".log")}
            for _ in range(options.rounds):
                # The restart empties the broker's cache and resets its peak.
                broker.stop()
                broker.start()
                speed.add("consumer", measure(broker, "consume", TOPIC, records, RECORD_BYTES)[0])
                memory.add("Ottla", peak_rss_mib(broker))
                speed.add(f"download on {CONNECTIONS} connections", download(port, objects))
    return [speed, memory]


def cpu(options: argparse.Namespace) -> list[Comparison]:
    setup.install_parts("aiven")
    cost, speed = Comparison("CPU seconds per GB from a directory", "<= 0.50"), Comparison("MB/s from a directory", "")
    with ExitStack() as stack:
        brokers = {"Ottla": Broker(kind="ottla"), "Kafka": Broker(kind="kafka")}
        for broker in brokers.values():
            broker.settings = {**SETTINGS, **Directory(broker.directory / "bucket").aiven_settings(CHUNK_BYTES)}
        # The plug-in has no chunk cache by default.
        brokers["Kafka"].settings |= {"rsm.config.fetch.chunk.cache.class": "io.aiven.kafka.tieredstorage.fetch.cache.MemoryChunkCache",
                                      "rsm.config.fetch.chunk.cache.size": 128 << 20}
        for broker in brokers.values():
            records = fill(stack.enter_context(running(broker)), options.megabytes)
            measure(broker, "consume", TOPIC, records, RECORD_BYTES, "-i", 2)
        for _ in range(options.rounds):
            for name, broker in brokers.items():
                for comparison, value in zip((speed, cost), measure(broker, "consume", TOPIC, records, RECORD_BYTES)):
                    comparison.add(name, value)
    return [cost, speed]


def store_segments(store: Minio, count: int) -> None:
    """Lets a broker copy a segment with one record, and stores it again at each further offset, without a catalog."""
    with running(Broker(kind="ottla", settings={**SETTINGS, **store.settings()})) as broker:
        probe.create_topics(broker.address, {TOPIC: 1}, 1, config={"remote.storage.enable": "true", "local.retention.ms": 100})
        subprocess.run([os.environ["OTTLA_BIN"], "topic", "produce", TOPIC, "value", "-b", broker.address], capture_output=True, check=True)
        probe.wait_for("the copy", lambda: len(store.objects()) == 3)
    keys = sorted(store.objects())
    indexes, log, template = (store.call("GET", key) for key in keys)
    for key in store.all_objects().keys() - keys:
        store.call("DELETE", key)

    def put(offset: int) -> None:
        manifest, segment_id = json.loads(template), base64.urlsafe_b64encode(os.urandom(16)).decode()[:22]
        manifest["remoteLogSegmentMetadata"] |= {"startOffset": offset, "endOffset": offset, "segmentLeaderEpochs": {"0": offset}}
        manifest["remoteLogSegmentMetadata"]["remoteLogSegmentId"]["id"] = segment_id
        # A batch's CRC does not cover its offset.
        bodies = {"log": offset.to_bytes(8, "big") + log[8:], "indexes": indexes, "rsm-manifest": json.dumps(manifest).encode()}
        for suffix, body in bodies.items():
            store.call("PUT", f"{os.path.dirname(keys[0])}/{offset:020}-{segment_id}.{suffix}", body)

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        list(pool.map(put, range(1, count)))


def restore_once(broker: Broker, count: int) -> tuple[float, float]:
    """Returns the seconds, and the CLI's peak RSS in MiB."""
    command = [os.environ["OTTLA_BIN"], "remote", "restore", TOPIC, "-b", broker.address, "-c", str(broker.directory / "ottla.properties"),
               "--accept-unknown=catalog"]
    started = time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        output = "".join(process.stdout or [])
        _, status, usage = os.wait4(process.pid, 0)
    if status or f"checked {count} of {count} segments" not in output or not re.search(rf" 0 +{count} +{count} +read-only", output):
        raise BenchmarkError(f"failed to restore {count} segments: {output}")
    return time.monotonic() - started, usage.ru_maxrss / 1024


def restore(options: argparse.Namespace) -> list[Comparison]:
    setup.install_parts("minio")
    found = [Comparison("Seconds to restore", "<= 12"), *(Comparison(f"Peak RSS in MiB, {who}", "<= 256 MiB") for who in ("CLI", "broker"))]
    with Minio() as large, Minio() as small:
        stores = {10_000: large, 1000: small}
        for count, store in stores.items():
            store_segments(store, count)
        for _ in range(options.rounds):
            for count, store in stores.items():
                with running(Broker(kind="ottla", settings=store.settings())) as broker:
                    for comparison, value in zip(found, (*restore_once(broker, count), peak_rss_mib(broker))):
                        comparison.add(f"{count} segments", value)
    return found


def untiered(options: argparse.Namespace) -> list[Comparison]:
    records, size = options.megabytes * 1000, 1000
    # Reads are cheap; several passes keep them well above the resolution of the CPU clock.
    passes = {"produce": 1, "consume": 3}
    found = {mode: (Comparison(f"MB/s, {mode}", ">= 0.95"), Comparison(f"CPU seconds per GB, {mode}", "<= 1.05")) for mode in passes}
    candidates = [("new", os.environ["OTTLA_BIN"]), ("old", os.environ["OTTLA_OLD_BIN"])]
    for _ in range(options.rounds):
        for name, binary in candidates:
            broker = Broker(kind="ottla")
            broker.binary = binary
            with running(broker):
                probe.create_topics(broker.address, {"plain": 3}, 1)
                for mode, comparisons in found.items():
                    # kbench writes one record to each partition before it measures.
                    count = records + 3 * (mode == "consume")
                    for comparison, value in zip(comparisons, measure(broker, mode, "plain", count, size, "-p", 3, "-i", passes[mode])):
                        comparison.add(name, value)
        candidates.reverse()
    return [comparison for comparisons in found.values() for comparison in comparisons]


PARTS: dict[str, Callable[[argparse.Namespace], list[Comparison]]] = {
    "latency": latency, "cpu": cpu, "restore": restore, "untiered": untiered}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", action="append", choices=PARTS, help="run this part; may be repeated")
    parser.add_argument("--rounds", type=int, default=4, help="default 4")
    parser.add_argument("--megabytes", type=int, default=500, help="size of the topic, which must exceed the caches (default 500)")
    options = parser.parse_args()
    parts = options.only or list(PARTS)
    if "untiered" in parts and "OTTLA_OLD_BIN" not in os.environ:
        parser.error("the part `untiered` needs OTTLA_OLD_BIN; set it, or select other parts with --only")
    setup.ottla()
    results = {}
    print("| Measurement | First | Second | Ratio | Target |\n| --- | --- | --- | ---: | --- |", flush=True)
    for part in parts:
        results[part] = PARTS[part](options)
        print("\n".join(comparison.row() for comparison in results[part]), flush=True)
    print(json.dumps(results, default=asdict))


if __name__ == "__main__":
    try:
        main()
    except (BenchmarkError, BrokerError, install.InstallError, SkipTest) as error:
        sys.exit(f"error: {error}")
