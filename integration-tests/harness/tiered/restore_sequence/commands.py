"""An operator who trusts exit code 0, and otherwise does what the message says.

A step lists the remedies that its history justifies. Any other failure fails the sequence.
"""

import os
import random
import re
import subprocess
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from harness.cluster import Node
from harness.tiered.restore_sequence.stores import KEY_PREFIX, Location
from harness.tiered.tiered_topic import SECONDS

OWN = "--take-ownership"
# For each pattern in an error message, the options to add or the action to take.
Remedies = Mapping[str, Sequence[str] | Callable[[], None]]


class Command:
    """A command with a node's configuration, in which `location` replaces the store. It keeps the options that remedies add."""

    def __init__(self, node: Node, *words: object, location: Location | None = None) -> None:
        self.node = node
        self.words = [str(word) for word in words]
        self.config = node.directory / "ottla.properties"
        if location:
            settings = {key: value for key, value in node.properties().items() if key != KEY_PREFIX} | location.settings()
            self.config = node.directory / "operator.properties"
            self.config.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))

    def attempt(self, seconds: float = 2 * SECONDS) -> subprocess.CompletedProcess[str]:
        line = [os.environ["OTTLA_BIN"], *self.words, f"--config={self.config}"]
        done = subprocess.run(line, env={**os.environ, "OTTLA_BROKERS": self.node.address}, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, timeout=seconds)
        assert done.returncode in (0, 1), self._describe(done)
        return done

    def run(self, remedies: Remedies | None = None, success: str = "") -> set[str]:
        """Applies each remedy at most once, until the command exits with 0 or prints `success`. Returns the patterns that it needed."""
        remedies = remedies or {}
        applied: set[str] = set()
        while (done := self.attempt()).returncode and not (success and success in done.stdout + done.stderr):
            named = [pattern for pattern in remedies if pattern not in applied and re.search(pattern, done.stderr)]
            assert named, f"the history does not justify this failure of {self._describe(done)}"
            print(f"  {' '.join(self.words[:2])} reports {named}", flush=True)
            applied.update(named)
            for remedy in (remedies[pattern] for pattern in named):
                if callable(remedy):
                    remedy()
                else:
                    self.words += remedy
        return applied

    def interrupt(self, rng: random.Random, seconds: float) -> bool:
        """Sometimes runs the command, and kills it within `seconds`. The operator sees nothing of its result."""
        limit = rng.uniform(0.01, 2 * seconds)
        if limit < seconds:
            with suppress(subprocess.TimeoutExpired):
                self.attempt(limit)
        return limit < seconds

    def _describe(self, done: subprocess.CompletedProcess[str]) -> str:
        return f"`ottla {' '.join(self.words)}`: exit {done.returncode}: {done.stderr}{done.stdout}"


def unknown(name: str) -> str:
    return f"--accept-unknown {name}"


def accepting(*names: str) -> Remedies:
    return {unknown(name): unknown(name).split() for name in names}
