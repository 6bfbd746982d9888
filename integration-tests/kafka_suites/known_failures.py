"""Reads known-failures.toml, and compares results with it."""

import re
import tomllib
from dataclasses import dataclass

from kafka_suites.model import CRASH, Result

CAUSES = ("wording", "jvm-internals", "fails-on-kafka", "difference")


@dataclass(frozen=True)
class Entry:
    """The head of known-failures.toml describes the fields."""

    cause: str
    reason: str
    message: str
    tests: list[str]
    row: str | None = None
    hides: str | None = None
    intermittent: bool = False


class KnownFailures:
    def __init__(self, listing: str, compatibility: str, causes: tuple[str, ...] = CAUSES) -> None:
        """Raises ValueError for an invalid entry."""
        self.causes = causes
        self.entries: dict[str, Entry] = {}
        for fields in tomllib.loads(listing).get("failure", []):
            entry = Entry(**fields)
            if problem := invalid(entry, compatibility, causes):
                raise ValueError(f"the entry of {entry.tests[0]} {problem}")
            for test in entry.tests:
                if test in self.entries:
                    raise ValueError(f"{test} is listed twice")
                self.entries[test] = entry

    def mismatch(self, test: str, result: Result | None) -> str | None:
        """Why the result is not the expected one."""
        entry = self.entries.get(test)
        if result is None:
            return "did not run"
        if result.status != "fail":
            return f"is listed, but its result is {result.status}; remove it from the list" if entry and not entry.intermittent else None
        for detail in result.details or [""]:
            if entry is None or detail.startswith(CRASH):
                return f"failed: {detail}"
            if not re.search(entry.message, detail):
                return f"failed differently than listed: {detail}"
        return None


def invalid(entry: Entry, compatibility: str, causes: tuple[str, ...]) -> str | None:
    if entry.cause not in causes:
        return f"has the cause {entry.cause}; use one of {', '.join(causes)}"
    if entry.cause == "difference" and f"| {entry.row} |" not in compatibility:
        return f"names the row {entry.row!r}, which kafka-differences.md does not have"
    if entry.cause == "wording" and not entry.hides:
        return "does not say which later assertions it hides"
    return None
