"""The wall and CPU time of parts and modules, as a table."""

import os
from collections.abc import Mapping
from typing import NamedTuple


class Usage(NamedTuple):
    """Seconds. The CPU time includes the descendants that were waited for."""

    wall: float
    cpu: float

    @property
    def cores(self) -> float:
        return self.cpu / max(self.wall, 1)


def cpu_seconds() -> float:
    """The CPU time of this process and of the descendants that it has waited for."""
    return sum(os.times()[:4])


def table(rows: Mapping[str, Usage]) -> str:
    return "\n".join(["   wall     CPU  minutes", *(f"{it.wall / 60:7.2f} {it.cpu / 60:7.2f}  {name}" for name, it in rows.items())])


def parse(text: str) -> dict[str, Usage]:
    """Reads the output of `table`."""
    rows = (line.split(maxsplit=2) for line in text.splitlines()[1:])
    return {name: Usage(60 * float(wall), 60 * float(cpu)) for wall, cpu, name in rows}
