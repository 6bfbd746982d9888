"""The code behind the programs in benchmarks/."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
OUTPUT = ROOT / ".build" / "bench"


class BenchmarkError(Exception):
    """A benchmark failed; the message names the cause."""
