"""Compares what TLS, lz4 and a cold read cost on one node with the work that no broker can avoid, in paired rounds.

  tls    the CPU time that TLS adds to a produced GB, beside OpenSSL's time to decrypt it with AES-256-GCM in records of 16 KiB
  lz4    the CPU time that lz4 adds to a produced GB, beside liblz4's time to decompress the stored blocks. It subtracts only the
         plaintext cost of the compressed bytes
  cold   the throughput of a consumer whose four partitions are not in the page cache, beside a sequential read of their files

Each round visits the brokers in a new random order. A cell has the median and the range of the rounds.
"""

import argparse
import ctypes
import random
import struct
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from benchmarks.suite import BenchmarkError, brokers, kbench, load, machine, page, setup
from benchmarks.suite.brokers import Deployment
from benchmarks.suite.schedule import Plan

from harness import install

MIB, COLD_PARTITIONS = 384, 4
BATCH_HEADER_BYTES, LZ4_HEADER_BYTES, LZ4_BLOCK_BYTES = 61, 7, 64 << 10


class Pair(NamedTuple):
    """A broker's result, and the floor in the same unit."""

    value: float
    floor: float


def produce(side: Deployment, plan: Plan, topic: str, workload: load.Throughput) -> float:
    """Returns the CPU seconds per GB."""
    seconds: float = workload.run(side, plan, topic)[0].value
    return seconds


def plaintext(side: Deployment, plan: Plan) -> float:
    with side.topic(1) as topic:
        seconds = produce(side, plan, topic, load.Throughput("plaintext", MIB))
    side.quiesce()
    return seconds


def segments(side: Deployment, topic: str) -> list[Path]:
    return sorted(side.nodes[0].data.glob(f"{topic}-*/*.log"))


def tls(side: Deployment, plan: Plan) -> Pair:
    plain = plaintext(side, plan)
    with side.topic(1) as topic:
        encrypted = produce(side, plan, topic, load.Throughput("TLS", MIB, tls=True))
    speed = subprocess.run(["openssl", "speed", "-mr", "-seconds", "1", "-bytes", "16384", "-decrypt", "-evp", "aes-256-gcm"],
                           check=True, capture_output=True, text=True)
    return Pair(encrypted - plain, 1e9 / float(speed.stdout.split(":")[-1]))


def lz4_blocks(log: bytes) -> Iterator[bytes]:
    """The compressed blocks of a segment's lz4 batches."""
    batch = 0
    while batch < len(log):
        length, attributes = struct.unpack_from(">8xi9xh", log, batch)
        at = batch + BATCH_HEADER_BYTES + LZ4_HEADER_BYTES
        while attributes & 7 and (size := struct.unpack_from("<i", log, at)[0]) > 0:
            yield log[at + 4:at + 4 + size]
            at += 4 + size
        batch += 12 + length


def lz4(side: Deployment, plan: Plan) -> Pair:
    plain = plaintext(side, plan)
    with side.topic(1) as topic:
        compressed = produce(side, plan, topic, load.Throughput("lz4", MIB, producer={"compression.type": "lz4"}))
        blocks = list(lz4_blocks(segments(side, topic)[0].read_bytes()))
    decompress, output = ctypes.CDLL("liblz4.so.1").LZ4_decompress_safe, ctypes.create_string_buffer(LZ4_BLOCK_BYTES)
    began = time.thread_time()
    sizes = [decompress(block, output, len(block), LZ4_BLOCK_BYTES) for block in blocks]
    seconds = time.thread_time() - began
    if not sizes or min(sizes) <= 0:
        raise BenchmarkError(f"failed to decompress the {len(sizes)} stored lz4 blocks")
    return Pair(compressed - plain * sum(map(len, blocks)) / sum(sizes), 1e9 * seconds / sum(sizes))


def cold(side: Deployment, plan: Plan) -> Pair:
    records = int(plan.mib(MIB) * 1024)

    def fill(topic: str) -> None:
        with kbench.start("produce", side.address, topic, "-p", COLD_PARTITIONS, "-n", records, "-R") as client:
            client.finish()

    topic = side.shared_topic(COLD_PARTITIONS, fill=fill)
    files = segments(side, topic)
    megabytes = sum(file.stat().st_size for file in files) / 1e6
    machine.evict(files)
    machine.touch_memory(1.25 * megabytes)
    began = time.monotonic()
    subprocess.run(["cat", *files], check=True, stdout=subprocess.DEVNULL)
    floor = megabytes / (time.monotonic() - began)
    # The producer also sent one record to each partition before the others. A seek waits for the pending fetch.
    with kbench.start("consume", side.address, topic, "-p", COLD_PARTITIONS, "-n", records + COLD_PARTITIONS,
                      consumer={"fetch.wait.max.ms": 10}) as client:
        machine.evict(files)
        machine.touch_memory(1.25 * megabytes)
        before = machine.disk_read_bytes(side.pids)
        seconds = client.finish()["seconds"]
    if machine.disk_read_bytes(side.pids) - before < 1e6 * megabytes / 2:
        raise BenchmarkError("failed to evict the topic from the page cache; TMPDIR must be on a disk")
    return Pair(megabytes / seconds, floor)


WORKLOADS: dict[str, tuple[str, Callable[[Deployment, Plan], Pair]]] = {
    "tls": ("added CPU s/GB", tls), "lz4": ("added CPU s/GB", lz4), "cold": ("MB/s ↑", cold)}


def measure(name: str, sides: dict[str, Deployment], plan: Plan, warm_up_passes: int) -> list[list[str]]:
    metric, workload = WORKLOADS[name]
    for side in sides.values():
        for _ in range(warm_up_passes if side.kind == "kafka" else 1):
            workload(side, plan)
    found: dict[str, list[Pair]] = defaultdict(list)
    for _ in range(plan.rounds):
        for label in random.sample(list(sides), len(sides)):
            sides[label].quiesce()
            found[label].append(workload(sides[label], plan))
    return [[name, label, metric, *(page.spread(values) for values in (
        [pair.value for pair in found[label]], [pair.floor for pair in found[label]], [pair.value / pair.floor for pair in found[label]]))]
        for label in sides]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", metavar="BINARY")
    parser.add_argument("--only", metavar="WORKLOAD,...", default=",".join(WORKLOADS), help=f"default: {', '.join(WORKLOADS)}")
    parser.add_argument("--rounds", type=int, default=5, help="default: 5")
    parser.add_argument("--kafka", type=int, default=0, metavar="PASSES", help="also measure Apache Kafka, after so many warm-up passes")
    options = parser.parse_args()
    if unknown := set(options.only.split(",")) - set(WORKLOADS):
        parser.error(f"unknown workloads: {', '.join(sorted(unknown))}; choose from {', '.join(WORKLOADS)}")
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    setup.require("openssl", *options.binaries)
    with ExitStack() as stack:
        sides = {binary: stack.enter_context(brokers.running_binary(binary, 1, f"bulk-{index}", Deployment.add_tls_listener))
                 for index, binary in enumerate(options.binaries)}
        if options.kafka:
            setup.install_parts("kafka")
            sides |= stack.enter_context(brokers.running(["kafka"], 1, "bulk", configure=Deployment.add_tls_listener))
        rows = [row for name in options.only.split(",") for row in measure(name, sides, Plan(options.rounds, False), options.kafka)]
    print(page.table(["Workload", "Broker", "Metric", "Result", "Floor", "Ratio to the floor"], rows, 3))


if __name__ == "__main__":
    try:
        main()
    except (BenchmarkError, install.InstallError) as error:
        sys.exit(f"error: {error}")
