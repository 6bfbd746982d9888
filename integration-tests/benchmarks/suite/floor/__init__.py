"""Builds and runs the floor, the minimal broker that floor.h describes."""

import functools
import os
import platform
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness import install
from harness.broker import free_ports

from benchmarks.suite import OUTPUT, BenchmarkError, setup

# The CRC uses x86 instructions.
IS_SUPPORTED = platform.machine() == "x86_64"
# The same as in wire.h.
TOPIC = "t"


@functools.cache
def build() -> Path:
    if not IS_SUPPORTED:
        raise BenchmarkError(f"failed to build the floor: it needs x86_64, and this machine is {platform.machine()}")
    setup.require("cc")
    OUTPUT.mkdir(parents=True, exist_ok=True)
    install.run("cc", "-O2", "-flto", "-Wall", "-Wextra", "-Wshadow", "-Werror", "-msse4.2", "-mpclmul", "-o", OUTPUT / "floor",
                *sorted(Path(__file__).parent.glob("*.c")), "-l:liblz4.so.1")
    return OUTPUT / "floor"


class Floor:
    """Takes the place of a Deployment in workloads on one partition. Its processes run only while it has a topic."""

    def __init__(self, size: int) -> None:
        self.nodes = range(size)
        self.address = ""
        self.pids: list[int] = []
        self.helpers: list[int] = []

    @contextmanager
    def topic(self, partitions: int) -> Iterator[str]:
        assert partitions == 1
        port = free_ports(1)[0]
        self.address = f"127.0.0.1:{port}"
        with tempfile.TemporaryDirectory(prefix="floor-") as directory, ExitStack() as stack:
            stack.callback(self.pids.clear)
            for node in self.nodes:
                command = [str(word) for word in (build(), f"{directory}/{node}.log", port, len(self.nodes), node)]
                process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
                stack.callback(process.kill)
                if not (process.stdout and process.stdout.readline()):
                    raise BenchmarkError(f"failed to start node {node} of the floor: exit status {process.wait()}")
                self.pids.append(process.pid)
            yield TOPIC

    def quiesce(self) -> None:
        os.sync()
