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
# A broker sustains a fixed rate if it delivers this share. Records in flight at the edges of a measurement blur the count.
SUSTAINED = 0.95
# The targets under production conditions: the largest CPU ratio, and the largest growth of CPU time at ten times the scale.
CPU_RATIO_MAX, GROWTH_MAX = 0.5, 2


@dataclass
class Sample:
    """One value of one broker in one round."""

    workload: str
    metric: str
    category: str
    value: float
    noise: float
    # The rate that an open-loop load offered, if the value is the rate that it achieved.
    offered: float | None = None


@dataclass
class Figure:
    """All rounds of one metric of one workload. `values` and `noise` are keyed by the kind of broker."""

    workload: str
    metric: str
    category: str
    values: dict[str, list[float]] = field(default_factory=lambda: {kind: [] for kind in KINDS})
    noise: dict[str, list[float]] = field(default_factory=lambda: {kind: [] for kind in KINDS})
    offered: float | None = None

    def is_tie(self) -> bool:
        """Whether both brokers sustained the offered rate."""
        return self.offered is not None and all(median(self.values[kind] or [0]) >= SUSTAINED * self.offered for kind in KINDS)

    def missed_target(self) -> str | None:
        """The target that the ratio misses, or None."""
        ratio = self.ratio()
        if ratio is None or self.is_tie():
            return None
        if self.category == CPU and ratio > CPU_RATIO_MAX:
            return "more than half of Kafka's CPU time"
        if self.category == THROUGHPUT and ratio < 1:
            return "less throughput than Kafka"
        return "slower than Kafka" if (self.category == LATENCY or "ms" in self.metric.split()) and ratio > 1 else None

    def ratio(self) -> float | None:
        """Ottla's median divided by Kafka's, if both are positive."""
        ottla, kafka = (median(self.values[kind] or [0]) for kind in KINDS)
        return ottla / kafka if ottla > 0 and kafka > 0 else None

    def shortfall(self) -> str | None:
        """Why Ottla is not ahead, or None if it is or if the figure is a tie."""
        ratio = self.ratio()
        if ratio is None:
            return "no comparable result"
        if self.is_tie():
            return None
        ottla, kafka = (self.values[kind] for kind in KINDS)
        advantage = ratio if self.category == THROUGHPUT else 1 / ratio
        if advantage <= 1 / MARGIN:
            return "Kafka is ahead"
        if advantage < MARGIN:
            return f"within {MARGIN - 1:.0%}"
        return "the ranges overlap" if max(min(ottla), min(kafka)) <= min(max(ottla), max(kafka)) else None


@dataclass
class Scaling:
    """Two workloads that differ in one dimension, and the metric to compare."""

    name: str
    metric: str
    small: str
    large: str


@dataclass
class Section:
    title: str
    seconds: float = 0.0
    warm_up_seconds: float = 0.0
    # Kafka's values in each warm-up pass, which show whether they had levelled off.
    warm_up: dict[str, list[float]] = field(default_factory=dict)
    errors: list[str] = field(default_factory=list)
    figures: list[Figure] = field(default_factory=list)
    has_targets: bool = False
    scalings: list[Scaling] = field(default_factory=list)

    def find(self, workload: str, metric: str) -> Figure | None:
        return next((one for one in self.figures if (one.workload, one.metric) == (workload, metric)), None)

    def growth(self, scaling: Scaling, kind: str) -> float | None:
        """The median of the large workload divided by that of the small one, if both ran."""
        small, large = (self.find(workload, scaling.metric) for workload in (scaling.small, scaling.large))
        if small and large and small.values[kind] and large.values[kind]:
            return median(large.values[kind]) / median(small.values[kind])
        return None

    def add(self, kind: str, sample: Sample) -> None:
        figure = self.find(sample.workload, sample.metric)
        if figure is None:
            figure = Figure(sample.workload, sample.metric, sample.category, offered=sample.offered)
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
        sections = {name: Section(**section | {"figures": [Figure(**figure) for figure in section["figures"]],
                                               "scalings": [Scaling(**scaling) for scaling in section.get("scalings", [])]})
                    for name, section in saved["sections"].items()}
        return Results(**saved | {"sections": sections})


def number(value: float) -> str:
    """Three significant digits, without an exponent."""
    return f"{value:,.0f}" if value >= 99.95 else f"{value:.1f}" if value >= 9.995 else f"{value:.2f}" if value >= 0.1 else f"{value:.3f}"


def ratio_text(ratio: float | None) -> str:
    return "n/a" if ratio is None else f"{ratio:.4f}" if ratio < 0.01 else number(ratio)
