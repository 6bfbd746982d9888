"""The code behind the programs in benchmarks/. Importing it makes the integration tests' harness importable."""

import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
OUTPUT = ROOT / ".build" / "bench"

sys.path.insert(0, str(ROOT / "integration-tests"))


class BenchmarkError(Exception):
    """A benchmark failed; the message names the cause."""
