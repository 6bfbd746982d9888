"""The results of a run, and their JSON file."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from statistics import median

KINDS = ("ottla", "kafka")
# The binary OTTLA_OLD_BIN. It runs like a third kind of broker, and does not affect the comparison with Kafka.
OLD = "old"
# The categories of metrics. Lower is better in all of them except THROUGHPUT.
CPU, THROUGHPUT, LATENCY, RESOURCES = "Broker CPU", "Throughput", "Latency", "Memory, startup and recovery"
# Ottla counts as ahead only if its median is better by this factor.
MARGIN = 1.1
# A broker sustains a fixed rate if it delivers this share. Records in flight at the edges of a measurement blur the count.
SUSTAINED = 0.95
# A higher p99 at a fixed rate measures a backlog.
BACKLOG_MS = 250
# Kafka is still warming up if its CPU time in the last round is below this share of that in the first.
FLAT = 0.85
# The cores that Kafka's JIT compiler may use before it distorts throughput and latency.
COMPILER_CORES_MAX = 0.3
OVERLOADED, NOT_WARM = "overloaded", "not warm"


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
    # The latency above which a backlog has formed, if the value is a p99 at a fixed rate.
    backlog_ms: float | None = None

    def shows_overload(self) -> bool:
        return self.value < SUSTAINED * (self.offered or 0) or (self.backlog_ms is not None and self.value > self.backlog_ms)


@dataclass
class Round:
    """The samples of one run of a workload on one broker, and the cores that its JIT compiler used meanwhile."""

    samples: list[Sample]
    compiler_cores: float = 0.0

    def is_overloaded(self) -> bool:
        return any(sample.shows_overload() for sample in self.samples)


def is_flat(rounds: Sequence[Round]) -> bool:
    """Whether the CPU time has stopped falling, and the throughput rising."""
    pairs = zip(rounds[0].samples, rounds[-1].samples) if rounds else ()
    return not any((first.category == CPU and last.value < FLAT * first.value) or
                   (first.category == THROUGHPUT and first.value < FLAT * last.value) for first, last in pairs)


@dataclass
class Figure:
    """All rounds of one metric of one workload. `values` and `noise` are keyed by the kind of broker."""

    workload: str
    metric: str
    category: str
    values: dict[str, list[float]] = field(default_factory=lambda: {kind: [] for kind in KINDS})
    noise: dict[str, list[float]] = field(default_factory=lambda: {kind: [] for kind in KINDS})
    offered: float | None = None
    # Why a ratio would mislead: OVERLOADED or NOT_WARM.
    objection: str | None = None
    # The kinds of broker that built a backlog, and the cores of Kafka's JIT compiler in each round.
    overloaded: list[str] = field(default_factory=list)
    compiler_cores: list[float] = field(default_factory=list)
    # The floor's CPU time in each round, if it can serve the workload.
    floor: list[float] = field(default_factory=list)
    # The older binary's value in each round, if it ran.
    old: list[float] = field(default_factory=list)

    def is_tie(self) -> bool:
        """Whether both brokers sustained the offered rate."""
        return self.offered is not None and all(median(self.values[kind] or [0]) >= SUSTAINED * self.offered for kind in KINDS)

    def ratio(self) -> float | None:
        """Ottla's median divided by Kafka's, if both are positive and the comparison is fair."""
        ottla, kafka = (median(self.values[kind] or [0]) for kind in KINDS)
        return ottla / kafka if ottla > 0 and kafka > 0 and not self.objection else None

    def floor_ratio(self) -> float | None:
        """Ottla's median divided by the floor's. Kafka's state does not affect it."""
        ottla = self.values["ottla"]
        return median(ottla) / median(self.floor) if ottla and self.floor and "ottla" not in self.overloaded else None

    def shortfall(self) -> str | None:
        """Why Ottla is not ahead; None if it is, or if the figure has no ratio or is a tie."""
        if "ottla" in self.overloaded:
            return "Ottla is overloaded"
        ratio = self.ratio()
        if ratio is None or self.is_tie():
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
    scalings: list[Scaling] = field(default_factory=list)

    def find(self, workload: str, metric: str) -> Figure | None:
        return next((one for one in self.figures if (one.workload, one.metric) == (workload, metric)), None)

    def growth(self, scaling: Scaling, kind: str) -> float | None:
        """The median of the large workload divided by that of the small one, if both ran without an objection."""
        small, large = (self.find(workload, scaling.metric) for workload in (scaling.small, scaling.large))
        if small and large and small.values[kind] and large.values[kind] and not (small.objection or large.objection):
            return median(large.values[kind]) / median(small.values[kind])
        return None

    def add_rounds(self, rounds: Mapping[str, Sequence[Round]]) -> None:
        """Adds all rounds of one workload, by the kind of broker, and decides whether they compare fairly."""
        overloaded = [kind for kind, own in rounds.items() if kind != OLD and 2 * sum(one.is_overloaded() for one in own) >= len(own)]
        kafka = rounds.get("kafka", [])
        is_compiling = median([one.compiler_cores for one in kafka] or [0]) > COMPILER_CORES_MAX
        for kind, own in rounds.items():
            for sample in (sample for one in own for sample in one.samples):
                is_cold = not is_flat(kafka) or (is_compiling and sample.category in (THROUGHPUT, LATENCY))
                figure = self.add(kind, sample)
                figure.objection = OVERLOADED if overloaded else NOT_WARM if is_cold else None
                figure.overloaded, figure.compiler_cores = overloaded, [round(one.compiler_cores, 3) for one in kafka]

    def add_floor(self, samples: Sequence[Sample]) -> None:
        for sample in samples:
            if sample.category == CPU and (figure := self.find(sample.workload, sample.metric)):
                figure.floor.append(sample.value)

    def add(self, kind: str, sample: Sample) -> Figure:
        figure = self.find(sample.workload, sample.metric)
        if figure is None:
            figure = Figure(sample.workload, sample.metric, sample.category, offered=sample.offered)
            self.figures.append(figure)
        if kind == OLD:
            figure.old.append(sample.value)
        else:
            figure.values[kind].append(sample.value)
            figure.noise[kind].append(round(sample.noise, 3))
        return figure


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
