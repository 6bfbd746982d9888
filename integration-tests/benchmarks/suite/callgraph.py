"""Reads a profile that callgrind wrote with --compress-strings=no."""

import re
from collections import Counter, defaultdict
from collections.abc import Mapping
from pathlib import Path

OTHER = "Other"
DEPTH_MAX = 64


class Profile:
    def __init__(self, path: Path) -> None:
        # By function: its own instructions, its calls, and its inclusive instructions by caller.
        self.instructions: Counter[str] = Counter()
        self.calls: Counter[str] = Counter()
        self.callers: dict[str, Counter[str]] = defaultdict(Counter)
        function = callee = previous_key = ""
        for line in path.read_text().splitlines():
            key, _, value = line.partition("=")
            if key == "fn":
                function = value
            elif key == "cfn":
                callee = value
            elif key == "calls":
                self.calls[callee] += int(value.split()[0])
            elif cost := re.fullmatch(r"[-+*\d]+ ([1-9]\d*)", line):
                (self.callers[callee] if previous_key == "calls" else self.instructions)[function] += int(cost[1])
            previous_key = key

    def calls_of(self, pattern: str) -> int:
        """A name can end with a symbol version or a recursion depth."""
        return sum(count for name, count in self.calls.items() if re.fullmatch(rf"(?:{pattern})(?:[@'].*)?", name))

    def by_step(self, steps: Mapping[str, str]) -> dict[str, float]:
        """Gives a function's instructions to the first step whose pattern matches the start of its name.

        Those of any other function, such as malloc, go to its callers, in proportion to the cost of their calls.
        """
        totals = dict.fromkeys(steps, 0.0)
        pending: Mapping[str, float] = self.instructions
        for _ in range(DEPTH_MAX):
            passed_up: dict[str, float] = defaultdict(float)
            for name, count in pending.items():
                if step := next((step for step, pattern in steps.items() if re.match(pattern, name.lstrip("<"))), None):
                    totals[step] += count
                    continue
                inclusive = self.callers[name].total()
                for caller, cost in self.callers[name].items():
                    passed_up[caller] += count * cost / inclusive
            pending = passed_up
        return totals | {OTHER: max(0, self.instructions.total() - sum(totals.values()))}
