"""The code behind benchmarks/run failure-schedules."""

from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from harness import install
from benchmarks.suite import BenchmarkError

BUILD = install.CACHE / "failure-schedules"

T = TypeVar("T")


def verify(condition: object, claim: str) -> None:
    """Ends a run whose setup or fault had no effect."""
    if not condition:
        raise BenchmarkError(f"failed to verify that {claim}")


def concurrently(action: Callable[[T], object], items: Iterable[T]) -> None:
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(action, items))
