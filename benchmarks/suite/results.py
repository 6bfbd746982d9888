"""The results of a run, and their JSON file."""

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path
from statistics import median

KINDS = ("ottla", "kafka")
# The categories of metrics. Lower is better in all of them except THROUGHPUT.
CPU, THROUGHPUT, LATENCY, RESOURCES = "Broker CPU", "Throughput", "Latency", "Memory, startup and recovery"
# Ottla counts as ahead only if its median is better by this factor.
MARGIN = 1.1


@dataclass
class Sample:
    """One value of one broker in one round."""

    workload: str
    metric: str
    category: str
    value: float
    noise: float


@dataclass
class Figure:
    """All rounds of one metric of one workload. `values` and `noise` are keyed by the kind of broker."""

    workload: str
    metric: str
    category: str
    values: dict[str, list[float]] = field(default_factory=lambda: {kind: [] for kind in KINDS})
    noise: dict[str, list[float]] = field(default_factory=lambda: {kind: [] for kind in KINDS})

    def ratio(self) -> float | None:
        """Ottla's median divided by Kafka's, if both are positive."""
        ottla, kafka = (median(self.values[kind] or [0]) for kind in KINDS)
        return ottla / kafka if ottla > 0 and kafka > 0 else None

    def shortfall(self) -> str | None:
        """Why Ottla is not ahead, or None if it is."""
        ratio = self.ratio()
        if ratio is None:
            return "no comparable result"
        ottla, kafka = (self.values[kind] for kind in KINDS)
        advantage = ratio if self.category == THROUGHPUT else 1 / ratio
        if advantage <= 1 / MARGIN:
            return "Kafka is ahead"
        if advantage < MARGIN:
            return f"within {MARGIN - 1:.0%}"
        return "the ranges overlap" if max(min(ottla), min(kafka)) <= min(max(ottla), max(kafka)) else None


@dataclass
class Section:
    title: str
    seconds: float = 0.0
    warm_up_seconds: float = 0.0
    # Kafka's values in each warm-up pass, which show whether they had levelled off.
    warm_up: dict[str, list[float]] = field(default_factory=dict)
    errors: list[str] = field(default_factory=list)
    figures: list[Figure] = field(default_factory=list)

    def add(self, kind: str, sample: Sample) -> None:
        figure = next((one for one in self.figures if (one.workload, one.metric) == (sample.workload, sample.metric)), None)
        if figure is None:
            figure = Figure(sample.workload, sample.metric, sample.category)
            self.figures.append(figure)
        figure.values[kind].append(sample.value)
        figure.noise[kind].append(round(sample.noise, 3))


@dataclass
class Results:
    smoke: bool
    rounds: int
    hardware: dict[str, str]
    versions: dict[str, str]
    sections: dict[str, Section] = field(default_factory=dict)

    def save(self, path: Path) -> None:
        path.write_text(json.dumps(asdict(self), indent=1) + "\n")

    @staticmethod
    def load(path: Path) -> "Results":
        saved = json.loads(path.read_text())
        sections = {name: Section(**section | {"figures": [Figure(**figure) for figure in section["figures"]]})
                    for name, section in saved["sections"].items()}
        return Results(**saved | {"sections": sections})


def number(value: float) -> str:
    """Three significant digits, without an exponent."""
    return f"{value:,.0f}" if value >= 99.95 else f"{value:.1f}" if value >= 9.995 else f"{value:.2f}" if value >= 0.1 else f"{value:.3f}"


def ratio_text(ratio: float | None) -> str:
    return "n/a" if ratio is None else f"{ratio:.4f}" if ratio < 0.01 else number(ratio)
