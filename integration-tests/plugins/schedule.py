"""Decides which modules run at the same time, from the wall and CPU time that each took in a recorded run."""

from collections.abc import Collection, Iterable
from pathlib import Path

from harness.usage import Usage, parse

# The assumption for a module without a recorded run.
UNKNOWN = Usage(wall=60, cpu=40)
# The modules are recorded beside others, and use the CPU in bursts. A higher load makes their timeouts expire.
LOAD_MAX = 0.9
# Even a module that only waits needs memory, and the CPU when it starts.
MODULES_PER_CORE_MAX = 4


class Schedule:
    def __init__(self, recorded: Path, cores: int, jobs: int | None = None) -> None:
        """`jobs` sets the number of concurrent modules, whatever their CPU time."""
        self.usage = parse(recorded.read_text()) if recorded.exists() else {}
        self.cores, self.jobs = cores, jobs

    def next(self, waiting: Iterable[str], running: Collection[str]) -> str | None:
        """The longest module that fits beside the running ones, so that all end at about the same time."""
        longest_first = sorted(waiting, key=lambda name: -self.usage.get(name, UNKNOWN).wall)
        return next((name for name in longest_first if not running or self.fits([*running, name])), None)

    def fits(self, names: list[str]) -> bool:
        if self.jobs is not None:
            return len(names) <= self.jobs
        load = sum(self.usage.get(name, UNKNOWN).cores for name in names)
        return len(names) <= MODULES_PER_CORE_MAX * self.cores and load <= LOAD_MAX * self.cores
