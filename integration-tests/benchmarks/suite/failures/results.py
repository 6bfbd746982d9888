"""The stored result of each system and schedule, and the table that merges them."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path

SYSTEMS = ("ottla", "kafka")
FILE = "result.json"


@dataclass(frozen=True)
class Result:
    gap_seconds: float
    acknowledged: int
    # `None` if a partition was still unavailable at the end. The gap is then a lower bound.
    lost: int | None
    operator_steps: list[str]
    # What was still wrong after the last step.
    problem: str | None

    def save(self, directory: Path) -> None:
        (directory / FILE).write_text(json.dumps(asdict(self), indent=2) + "\n")

    def cells(self) -> list[str]:
        steps = f"{len(self.operator_steps)}: {', '.join(self.operator_steps)}" if self.operator_steps else "0"
        if self.problem:
            steps = (f"{steps}; " if self.operator_steps else "") + f"not recovered ({self.problem})"
        if self.lost is None:
            return [f"> {self.gap_seconds:.0f}", "unknown", steps]
        return [f"{self.gap_seconds:.1f}", str(self.lost), steps]


def cells(directory: Path) -> list[str]:
    path = directory / FILE
    return Result(**json.loads(path.read_text())).cells() if path.exists() else ["not run"] * 3


def table(results: Path, groups: dict[str, dict[str, str]]) -> str:
    """`groups` maps each heading to the names and titles of its schedules. A schedule without a result has no row."""
    columns = [f"{metric}, {system.title()}" for metric in ("Gap (s)", "Lost", "Operator steps") for system in SYSTEMS]
    rows = [["Schedule", *columns], ["---", *["---:"] * 4, "---", "---"]]
    for heading, titles in groups.items():
        rows.append([f"**{heading}**", *[""] * len(columns)])
        for name, title in titles.items():
            directories = [results / system / name for system in SYSTEMS]
            if any((directory / FILE).exists() for directory in directories):
                rows.append([title, *(cell for pair in zip(*map(cells, directories)) for cell in pair)])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)
