"""Compares Ottla binaries by the CPU time and memory with which a node loads one partition of __consumer_offsets.

Each group commits one offset for every partition of a topic. The node then restarts once per round. The CPU time is that
of its loader threads.
"""

import argparse
import os
import socket
import statistics
import struct
import subprocess
import sys
import time
from pathlib import Path

from benchmarks.suite import BenchmarkError, machine

from harness.clients.wire import request_header
from harness.cluster import Cluster

TOPIC = "orders"
OFFSET_COMMIT, OFFSET_FETCH, FIND_COORDINATOR = 8, 9, 10
OFFSET = 42


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def request(address: str, api: int, version: int, body: bytes) -> bytes:
    host, port = address.rsplit(":", 1)
    frame = request_header(api, version, b"coordinator-load") + body
    with socket.create_connection((host, int(port)), timeout=60) as connection, connection.makefile("rb") as responses:
        connection.sendall(struct.pack(">i", len(frame)) + frame)
        return responses.read(struct.unpack(">i", responses.read(4))[0])


def await_offset(address: str, group: str, offset: int) -> None:
    """Waits until the coordinator returns `offset` for the group's first partition."""
    body = string(group) + struct.pack(">i", 1) + string(TOPIC) + struct.pack(">ii", 1, 0)
    deadline = time.monotonic() + 120
    while not request(address, OFFSET_FETCH, 1, body).endswith(struct.pack(">qhh", offset, 0, 0)):
        if time.monotonic() > deadline:
            raise BenchmarkError(f"failed to fetch offset {offset} of {group} within two minutes")
        time.sleep(0.01)


def commit(address: str, groups: int, partitions: int) -> None:
    request(address, FIND_COORDINATOR, 0, string("group-0"))
    await_offset(address, "group-0", -1)
    offsets = b"".join(struct.pack(">iqh", index, OFFSET, 0) for index in range(partitions))
    accepted = b"".join(struct.pack(">ih", index, 0) for index in range(partitions))
    rest = struct.pack(">ihqi", -1, 0, -1, 1) + string(TOPIC) + struct.pack(">i", partitions) + offsets
    for group in range(groups):
        if not request(address, OFFSET_COMMIT, 2, string(f"group-{group}") + rest).endswith(accepted):
            raise BenchmarkError(f"failed to commit the offsets of group-{group}")


def measure(binary: str, groups: int, partitions: int, rounds: int) -> None:
    os.environ["OTTLA_BIN"] = binary
    cluster = Cluster(["ottla"], [], {"offsets.topic.num.partitions": "1", "offsets.topic.replication.factor": "1"})
    node = cluster.nodes[0]
    try:
        cluster.start()
        subprocess.run([binary, "kafka-topics", "--bootstrap-server", cluster.address, "--create", "--topic", TOPIC,
                        "--partitions", str(partitions)], check=True, stdout=subprocess.DEVNULL)
        commit(cluster.address, groups, partitions)
        times = []
        for _ in range(rounds):
            cluster.stop()
            machine.touch_memory(groups * partitions / 2500)
            cluster.start()
            await_offset(cluster.address, f"group-{groups - 1}", OFFSET)
            loaders = [task for task in Path(f"/proc/{node.pid}/task").iterdir() if (task / "comm").read_text() == "ottla-load\n"]
            if not loaders:
                raise BenchmarkError(f"failed to find a thread named ottla-load in {binary}")
            times.append(sum(int((task / "schedstat").read_text().split()[0]) for task in loaders) / 1e6)
        resident = int(Path(f"/proc/{node.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") >> 20
        print(f"{binary}: {groups * partitions} offsets, CPU ms {min(times):.0f} / {statistics.median(times):.0f} / {max(times):.0f} "
              f"(minimum / median / maximum), RSS {resident} MiB", flush=True)
    finally:
        cluster.remove()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+")
    parser.add_argument("--groups", type=int, default=2000)
    parser.add_argument("--partitions", type=int, default=500)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    for binary in options.binaries:
        measure(binary, options.groups, options.partitions, options.rounds)


if __name__ == "__main__":
    try:
        main()
    except BenchmarkError as error:
        sys.exit(f"coordinator-load: {error}")
