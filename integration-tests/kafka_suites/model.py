"""What the runner knows of a suite, a test and its result."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, TypedDict

from harness import install

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
CACHE: Path = install.CACHE / "kafka-suites"
# A failure that begins like this cannot be listed: a node or a worker died or hung.
CRASH = "crash:"

Status = Literal["pass", "fail", "skip"]


@dataclass(frozen=True)
class Test:
    suite: str
    name: str
    # A worker reads a line with a JSON list of selectors, and prints a line with a JSON list of outcomes.
    worker: tuple[str, ...]
    selector: str
    # The tests of a batch run together, and share a cluster and a log.
    batch: str

    @property
    def id(self) -> str:
        return f"{self.suite}/{self.name}"


class Outcome(TypedDict):
    """One invocation of a test, which may have several."""

    test: str
    status: Status
    detail: str


@dataclass(frozen=True)
class Result:
    status: Status
    details: list[str]

    @staticmethod
    def of(outcomes: list[Outcome]) -> "Result":
        """A test passes if an invocation passes and none fails."""
        order: list[Status] = ["fail", "pass", "skip"]
        for status in order:
            if details := {" ".join(outcome["detail"].split()) for outcome in outcomes if outcome["status"] == status}:
                return Result(status, sorted(details - {""}))
        return Result("fail", [f"{CRASH} the test reported no result"])


# Installs a suite and returns its tests.
Suite = Callable[[], list[Test]]
