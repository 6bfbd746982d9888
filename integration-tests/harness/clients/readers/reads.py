"""Runs the readers, and names how each read departs from its log's history."""

import itertools
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import NamedTuple

from harness import install
from harness.clients.readers.history import History, Record
from harness.clients.readers.proxy import FetchProxy
from harness.mirror.side import SECONDS
from harness.waiting import eventually

COMMITTED, UNCOMMITTED = "read_committed", "read_uncommitted"
# What a client makes of a log, whatever its layout.
CLIENT_TRAITS = {"delivers markers", "delivers aborted records"}
# A reader waits up to 500 ms in a fetch, so this many at one offset are a busy loop or take very long.
STALLED_FETCHES = 40
RATE_SECONDS = 1.5
FETCHES_PER_SECOND_MAX = 20

_BUILT = install.CACHE / "readers"
_PYTHON = [sys.executable, str(install.CLIENTS / "readers" / "reader.py")]
_JAVA = [*install.JAVA, "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx256M", "-cp"]
_numbers = itertools.count()


class Client(NamedTuple):
    command: Sequence[object]
    isolations: Sequence[str] = (COMMITTED, UNCOMMITTED)
    # A panic of the library would end the other reads of its process.
    can_share_process: bool = True


CLIENTS = {
    "KafkaJS": Client(["node", install.CLIENTS / "readers" / "reader.mjs"]),
    "kafka-go": Client([_BUILT / "go", "kafka-go"], can_share_process=False),
    "Sarama 1.43": Client([_BUILT / "sarama-1.43", "sarama"]),
    "Sarama": Client([_BUILT / "go", "sarama"]),
    "franz-go": Client([_BUILT / "go", "franz-go"]),
    "aiokafka": Client([*_PYTHON, "aiokafka"]),
    "kafka-python 2.0": Client(["env", f"PYTHONPATH={_BUILT / 'python'}", *_PYTHON, "kafka-python"], [UNCOMMITTED]),
    "kafka-python": Client([*_PYTHON, "kafka-python"]),
    "kcat": Client([*_PYTHON, "kcat"]),
    "librdkafka": Client([*_PYTHON, "librdkafka"]),
    "Java 2.8": Client([*_JAVA, f"{_BUILT / 'jars'}/*{os.pathsep}{_BUILT}", "Reader"]),
    "Java": Client([*_JAVA, f"{install.jars('clients')}{os.pathsep}{_BUILT}", "Reader"]),
}


class Place(NamedTuple):
    """Where a log is read."""

    name: str
    proxy: FetchProxy
    has_aborted_records: bool = True


@dataclass
class Read:
    history: History
    place: Place
    client: str
    isolation: str
    mode: str
    offset: int
    id: str = field(default_factory=lambda: f"read-{next(_numbers)}")
    records: list[tuple[int, Record]] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    fetches_per_second: float = 0.0
    faults: dict[str, str] = field(default_factory=dict)

    def __str__(self) -> str:
        return f"{self.client}, {self.isolation}, {self.history.topic}, {self.place.name}, {self.mode} at {self.offset}"

    @property
    def fetches(self) -> list[int]:
        return self.place.proxy.offsets[self.id]

    def missing(self) -> set[int]:
        required, history = self.history.required(self.offset), self.history
        if self.isolation == UNCOMMITTED and self.place.has_aborted_records and not history.shape.is_compacted:
            required |= {offset for offset in history.aborted if offset >= self.offset}
        return required - {offset for offset, _ in self.records}

    def is_finished(self) -> bool:
        """Whether the reader has all records and is at the log end, or has failed for good."""
        fetches = self.fetches
        is_stalled = len(fetches) >= STALLED_FETCHES and len(set(fetches[-STALLED_FETCHES:])) == 1
        has_rewound = fetches != sorted(fetches)
        return bool(self.errors) or is_stalled or has_rewound or (fetches[-1:] == [self.history.end] and not self.missing())

    def judge(self) -> None:
        history, offsets = self.history, [offset for offset, _ in self.records]
        hidden = history.aborted if self.isolation == COMMITTED or not self.place.has_aborted_records else {}
        written = history.committed | history.aborted
        evidence = {
            "error": self.errors,
            "misses records": sorted(self.missing()),
            "repeats records": [later for earlier, later in itertools.pairwise([self.offset - 1, *offsets]) if later <= earlier],
            "delivers other records": [at for at, record in self.records if at not in history.markers and written.get(at) != record],
            "delivers markers": [at for at in offsets if at in history.markers],
            "delivers aborted records" if self.place.has_aborted_records else "gets copies of aborted records":
                [at for at in offsets if at in hidden],
            "stops at another position": [at for at in self.fetches[-1:] or [None] if at != history.end],
            "fetches without a pause": [round(self.fetches_per_second)] * (self.fetches_per_second > FETCHES_PER_SECOND_MAX),
        }
        self.faults = {fault: str(values[:3])[:200] for fault, values in evidence.items() if values}
        self.records.clear()


def plan(histories: Sequence[History], places: Sequence[Place], clients: Sequence[str], modes: Sequence[str]) -> list[Read]:
    def offset(history: History, mode: str) -> int:
        return {"start": history.start, "middle": (history.start + history.end) // 2, "tailing": history.end}[mode]

    return [Read(history, place, client, isolation, mode, offset(history, mode))
            for history, place, client, mode in itertools.product(histories, places, clients, modes)
            for isolation in CLIENTS[client].isolations]


@contextmanager
def running(reads: Sequence[Read]) -> Iterator[None]:
    """Enters when each reader has sent a fetch. On exit, waits until all are finished, and judges them."""
    def group(read: Read) -> str:
        return read.client if CLIENTS[read.client].can_share_process else read.id

    with ExitStack() as stack:
        for _, shared in itertools.groupby(sorted(reads, key=group), group):
            stack.enter_context(_process(list(shared)))
        eventually("the first fetches", lambda: [str(read) for read in reads if not read.fetches and not read.errors], [], SECONDS)
        yield
        eventually("the end of the reads", lambda: [str(read) for read in reads if not read.is_finished()], [], SECONDS, interval=0.2)
        before, began = [len(read.fetches) for read in reads], time.monotonic()
        time.sleep(RATE_SECONDS)
        for read, count in zip(reads, before, strict=True):
            read.fetches_per_second = (len(read.fetches) - count) / (time.monotonic() - began)
    for read in reads:
        read.judge()


@contextmanager
def _process(reads: Sequence[Read]) -> Iterator[None]:
    def collect() -> None:
        by_id, other_lines = {read.id: read for read in reads}, []
        for line in process.stdout:
            name, *fields = line.rstrip("\n").split(" ")
            if name not in by_id or not line.endswith("\n"):
                other_lines.append(line)
            elif fields[0] == "error":
                by_id[name].errors.append(" ".join(fields[1:]))
            else:
                by_id[name].records.append((int(fields[0]), Record(int(fields[1]), *map(bytes.fromhex, fields[2:]))))
        for read in reads if process.wait() else ():
            read.errors.append(f"exit code {process.returncode}: {''.join(other_lines[:3])}")

    arguments = [f"{read.id},{read.place.proxy.address},{read.history.topic},{read.isolation},{read.offset}" for read in reads]
    command = [*map(str, CLIENTS[reads[0].client].command), *arguments]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        collector = threading.Thread(target=collect)
        collector.start()
        try:
            yield
        finally:
            process.stdin.close()
            collector.join()


def unexplained(reads: Sequence[Read], reference: str) -> list[str]:
    """Describes the faults that the same client did not show on the reference, in the same kind of read."""
    def case(read: Read, fault: str) -> tuple[str, ...]:
        return (fault, read.client, read.isolation, *(() if fault in CLIENT_TRAITS else (read.history.topic, read.mode)))

    seen = {case(read, fault) for read in reads if read.place.name == reference for fault in read.faults}
    return [f"{read}: {fault} {evidence}" for read in reads for fault, evidence in read.faults.items() if case(read, fault) not in seen]
