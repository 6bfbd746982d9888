"""Reads the time that a node spends in its serial stages: its dedicated threads and its node-wide locks."""

import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

# The threads of these names serve any connection or job, so more cores add more of them.
POOLS = {"ottla-net", "ottla-data", "ottla-read", "ottla-load", "ottla-back"}
# Linux keeps 15 characters of a thread's name.
KAFKA_FETCHER = "ReplicaFetcherT"
# A type with at most this many locks counts as one node-wide lock. That covers the job pools and the directories.
NODE_WIDE_LOCKS_MAX = 8
PARTITION_LOCK = "replication::partition::State"


@dataclass(frozen=True)
class Stage:
    kind: str
    name: str
    # Tells threads of the same name apart.
    instance: str = ""


Seconds = dict[Stage, float]


def threads(pid: int) -> Iterator[tuple[Stage, float]]:
    """The CPU time of each dedicated thread of Ottla, or of each replica fetcher of Kafka."""
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):
            name = (thread / "comm").read_text().strip()
            if name == KAFKA_FETCHER or (name.startswith("ottla-") and name not in POOLS):
                yield Stage("thread", name, thread.name), int((thread / "schedstat").read_text().split()[0]) / 1e9


def locks(table: Path, with_partitions: bool) -> Iterator[tuple[Stage, float]]:
    """The capped hold time of each exclusive node-wide lock, from a table that crates/lock-times wrote."""
    head, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in table.read_text().splitlines())
    for row in (dict(zip(head, cells, strict=True)) for cells in rows):
        name = re.sub(r"\b(alloc|core|std|hashbrown|foldhash)::(\w+::)*|\bottla_|`", "", row["Lock around"])
        is_serial = int(row["Locks"]) <= NODE_WIDE_LOCKS_MAX or (with_partitions and name == PARTITION_LOCK)
        if is_serial and not name.endswith("(read)"):
            yield Stage("lock", name), float(row["Capped, ms"]) / 1000


def read(pid: int, tables: Path, with_partitions: bool) -> Seconds:
    """The seconds of all stages since the node started. Only a build with timed locks writes a table."""
    table = tables / f"{pid}.md"
    return dict(threads(pid)) | (dict(locks(table, with_partitions)) if table.exists() else {})


def busiest(before: Seconds, after: Seconds) -> Seconds:
    """The seconds between two readings. Of several threads with one name, only the busiest remains."""
    found: Seconds = {}
    for stage, seconds in after.items():
        key = Stage(stage.kind, stage.name)
        found[key] = max(found.get(key, 0.0), seconds - before.get(stage, 0.0))
    return found
