"""Chooses one parameter set for each test function."""

import hashlib
import json
import re
from dataclasses import dataclass

# The directories under tests/kafkatest.
SUITES = {"core": "tests/core", "client": "tests/client", "tools": "tests/tools", "streams": "tests/streams", "connect": "tests/connect",
          "sanity": "sanity_checks", "benchmarks": "benchmarks"}


@dataclass(frozen=True)
class Case:
    """A test function with one of its parameter sets."""

    suite: str
    name: str
    symbol: str
    parameters: dict[str, object]
    nodes: int
    ignored: bool
    # The installed Kafka release.
    release: str

    @property
    def id(self) -> str:
        return f"{self.suite}/{self.name}"

    def skip_reason(self) -> str | None:
        if self.ignored:
            return "its authors disabled it"
        versions = {str(value) for key, value in self.parameters.items() if "version" in key}
        if any(re.fullmatch(r"\d+(\.\d+)+", version) for version in versions - {self.release}):
            return "it needs another Kafka release"
        return None

    def has(self, assignments: list[str]) -> bool:
        return set(assignments) <= {f"{key}={value}" for key, value in self.parameters.items()}


def sample(cases: list[Case], preferred: dict[str, list[str]]) -> list[Case]:
    """Prefers a case that can run, then one with the function's preferred KEY=VALUE pairs. A hash decides among the rest."""
    def rank(case: Case) -> tuple[bool, bool, bytes]:
        digest = hashlib.sha256(json.dumps([case.id, case.parameters], sort_keys=True).encode()).digest()
        return case.skip_reason() is not None, not case.has(preferred.get(case.id, [])), digest

    functions: dict[str, list[Case]] = {}
    for case in cases:
        functions.setdefault(case.symbol, []).append(case)
    return [min(functions[symbol], key=rank) for symbol in sorted(functions)]
