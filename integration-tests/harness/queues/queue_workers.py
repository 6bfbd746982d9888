"""Runs the Java and the librdkafka worker of clients/queues."""

import re
import subprocess
import zlib
from collections.abc import Iterable
from dataclasses import dataclass

from harness import install
from harness.queues.share_queue import Queue

CLIENTS = ("java", "librdkafka")


@dataclass(frozen=True)
class Work:
    accepted: int
    checksum: int
    seconds: float
    received_bytes: int


def checksum(values: Iterable[bytes]) -> int:
    return sum(zlib.crc32(value) for value in values)


def run_worker(client: str, queue: Queue, count: int, releases: int = 0, seconds: float = 60) -> Work:
    """clients/queues/queue_worker.py describes the arguments."""
    program = [install.venv_python(), install.CLIENTS / "queues" / "queue_worker.py"]
    if client == "java":
        program = [*install.JAVA, "-Xmx256M", "-cp", f"{install.jars('clients')}:{install.CACHE / 'queue-worker'}", "QueueWorker"]
    command = [*program, queue.bootstrap, queue.group, queue.topic, str(count), str(releases), str(seconds)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as worker:
        try:
            assert worker.stdout is not None
            accepted, crc, elapsed = worker.stdout.readline().split()
            return Work(int(accepted), int(crc), float(elapsed), received_bytes(worker.pid))
        finally:
            worker.kill()


def received_bytes(pid: int) -> int:
    """What the kernel has counted on the open TCP connections of a process."""
    sockets = subprocess.run(["ss", "-HOtnip"], text=True, capture_output=True, check=True).stdout
    own = (line for line in sockets.splitlines() if f"pid={pid}," in line)
    return sum(int(count) for line in own for count in re.findall(r"bytes_received:(\d+)", line))
