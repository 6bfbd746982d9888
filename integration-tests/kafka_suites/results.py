"""The results on disk, from which an interrupted run resumes."""

import json
import threading
from pathlib import Path

from kafka_suites.model import Result, Test


class Results:
    """An append-only file, in which a test's last line counts."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.file = directory / "results.jsonl"
        self.file.touch()
        self.lock = threading.Lock()
        self.latest: dict[str, Result] = {}
        for line in self.file.read_text().splitlines():
            entry = json.loads(line)
            if "status" in entry:
                self.latest[entry["test"]] = Result(entry["status"], entry["details"])
            else:
                self.latest.pop(entry["test"], None)

    def forget(self, tests: list[Test]) -> None:
        """Keeps a resumed run from counting the results of an earlier one."""
        for test in tests:
            if self.latest.pop(test.id, None):
                self.append(test=test.id)

    def record(self, test: Test, result: Result, batch_seconds: float) -> None:
        self.latest[test.id] = result
        self.append(test=test.id, status=result.status, details=result.details, batch_seconds=round(batch_seconds, 1))

    def log(self, test: Test) -> Path:
        directory = self.file.parent / test.suite
        directory.mkdir(exist_ok=True)
        return directory / f"{test.batch}.log"

    def append(self, **entry: object) -> None:
        with self.lock, open(self.file, "a") as file:
            file.write(json.dumps(entry) + "\n")
