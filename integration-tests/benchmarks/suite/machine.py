"""Reads CPU time, memory and hardware facts from Linux."""

import functools
import os
import platform
import subprocess
import tempfile
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from benchmarks.suite import BenchmarkError

MIB = 1 << 20


def cpu_seconds(pids: Iterable[int]) -> float:
    """User and system time of the processes, with a finer resolution than the 10 ms of /proc/PID/stat."""
    # This is the clock id that clock_getcpuclockid(3) returns on Linux.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


@functools.cache
def compiler_threads(pid: int) -> list[Path]:
    """The JIT compiler threads of a running JVM that keeps their number fixed."""
    found = []
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):
            if "CompilerThre" in (thread / "comm").read_text():
                found.append(thread)
    return found


def compiler_seconds(pids: Iterable[int]) -> float:
    return sum(int((thread / "schedstat").read_text().split()[0]) for pid in pids for thread in compiler_threads(pid)) / 1e9


def busy_seconds() -> float:
    """CPU time of the whole machine, including time stolen by the hypervisor."""
    user, nice, system, _idle, _iowait, irq, softirq, steal = map(int, Path("/proc/stat").read_text().split()[1:9])
    return (user + nice + system + irq + softirq + steal) / os.sysconf("SC_CLK_TCK")


def field(path: str, name: str) -> str:
    """The value of a "name: value" line, or an empty string."""
    lines = (line.partition(":") for line in Path(path).read_text().splitlines())
    return next((value.strip() for key, _, value in lines if key.strip() == name), "")


def mib(path: str, name: str) -> float:
    return int(field(path, name).split()[0]) / 1024


def rss_mib(pids: Iterable[int]) -> float:
    return sum(mib(f"/proc/{pid}/status", "VmRSS") for pid in pids)


def descriptors(pids: Iterable[int]) -> int:
    return sum(len(os.listdir(f"/proc/{pid}/fd")) for pid in pids)


def disk_read_bytes(pids: Iterable[int]) -> int:
    """The bytes that the processes read from storage and not from the page cache."""
    return sum(int(field(f"/proc/{pid}/io", "read_bytes")) for pid in pids)


def evict(files: Iterable[Path]) -> None:
    """Removes the files from the page cache. Only pages that are on disk can be removed."""
    for path in files:
        with open(path, "rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@contextmanager
def pinned(pids: Sequence[int], cores: int) -> Iterator[None]:
    """Restricts every thread of the processes to the first `cores` cores during the `with` block."""
    def allow(allowed: list[int]) -> None:
        for thread in (int(name) for pid in pids for name in os.listdir(f"/proc/{pid}/task")):
            with suppress(ProcessLookupError):
                os.sched_setaffinity(thread, allowed)

    available = sorted(os.sched_getaffinity(0))
    if len(available) < cores:
        raise BenchmarkError(f"failed to run a broker on {cores} cores: {len(available)} are available")
    try:
        allow(available[:cores])
        yield
    finally:
        allow(available)


class Meter:
    """Measures a `with` block: its duration, the CPU time of the brokers, and the noise.

    Noise is the number of cores that everything except the brokers, the clients and this program used. The CPU time omits
    JIT compilation, which ends in a long-running broker.
    """

    def __init__(self, brokers: Iterable[int], clients: Iterable[int] = ()) -> None:
        self.brokers, self.clients = list(brokers), list(clients)
        self.seconds = self.cpu = self.compiler = self.noise = 0.0

    @property
    def share_without_compiler(self) -> float:
        """Corrects a CPU time that another program has measured for whole processes."""
        return self.cpu / (self.cpu + self.compiler)

    def read(self) -> tuple[float, float, float, float]:
        brokers, compiler = cpu_seconds(self.brokers), compiler_seconds(self.brokers)
        others = busy_seconds() - brokers - cpu_seconds(self.clients) - sum(os.times()[:4])
        return time.monotonic(), brokers - compiler, compiler, others

    def __enter__(self) -> "Meter":
        self.start = self.read()
        return self

    def __exit__(self, error: object, *_: object) -> None:
        if error is None:
            self.seconds, self.cpu, self.compiler, others = (end - start for start, end in zip(self.start, self.read()))
            self.noise = max(0.0, others / self.seconds)


def touch_memory(size_mib: float) -> None:
    """Fills page cache and frees it, so that the next writer gets pages that are already backed.

    In a virtual machine the first touch of a page can cost more than the broker's own work. The hypervisor may also
    take free pages back, so call this immediately before a measurement.
    """
    block = bytes(MIB)
    with tempfile.TemporaryFile(buffering=0) as file:
        for _ in range(int(min(size_mib, mib("/proc/meminfo", "MemAvailable") / 4))):
            file.write(block)


def hardware() -> dict[str, str]:
    file_system = subprocess.check_output(["df", "--output=fstype", tempfile.gettempdir()], text=True).split()[-1]
    virtual = "hypervisor" in field("/proc/cpuinfo", "flags").split()
    model = field("/proc/cpuinfo", "model name") or "unknown model"
    return {
        "CPU": f"{len(os.sched_getaffinity(0))} cores, {model}, {platform.machine()}" + (", virtual machine" if virtual else ""),
        "Memory": f"{mib('/proc/meminfo', 'MemTotal') / 1024:.0f} GiB",
        "File system": file_system,
        "Kernel": f"Linux {platform.release().split('-')[0]}",
    }
