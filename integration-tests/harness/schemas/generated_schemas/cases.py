"""Chooses the cases of a seed: for each feature a small one, and others that scale one or two dimensions of a shape."""

import json
import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from random import Random
from typing import Any

from harness.schemas.generated_schemas.avro import Avro
from harness.schemas.generated_schemas.draw import Dimension, Draw, Site
from harness.schemas.generated_schemas.json_schema import JsonSchema
from harness.schemas.generated_schemas.protobuf import Protobuf

FORMATS: dict[str, type[Draw[Any]]] = {"avro": Avro, "protobuf": Protobuf, "json": JsonSchema}
# The limits of a stored schema, a console request and a pattern. The first two leave space for the other fields.
SCHEMA_BYTES_MAX, RECORD_BYTES_MAX, PATTERN_BYTES_MAX = 1_030_000, (2 << 20) - 1000, 64 << 10
# The shares of the sizes that fill a limit, and that lie at a dimension's edge. The others are log-uniform.
AT_LIMIT, AT_EDGE = 0.25, 0.15
# The share of the dimensions that one seed scales.
SCALED_SHARE = 0.3
PROBE_SIZE = 8


@dataclass(frozen=True)
class Case:
    """A record has the fields `body` and `marker`. One without scaled dimensions is small and valid."""

    name: str
    kind: str
    schema: str
    record: str
    marker: str
    features: list[str]
    scaled: list[str]
    small_schema: str

    def __str__(self) -> str:
        return (f"{self.name} [{' > '.join(self.features)}] with {', '.join(self.scaled) or 'nothing scaled'}\n"
                f"  schema of {len(self.schema)} characters: {self.schema[:600]!r}\n"
                f"  record of {len(self.record)} characters: {self.record[:300]!r}")


@dataclass(frozen=True)
class Built:
    draw: Draw[Any]
    schema: str
    record: str

    def shares(self) -> list[float]:
        """How much of each limit the texts take, as strings in a JSON body."""
        schema, record = (len(json.dumps(text, ensure_ascii=False).encode()) for text in (self.schema, self.record))
        return [schema / SCHEMA_BYTES_MAX, record / RECORD_BYTES_MAX, self.draw.pattern_bytes / PATTERN_BYTES_MAX]


@dataclass(frozen=True)
class Shape:
    """Number 0 of a feature stays small."""

    seed: int
    format: str
    feature: str
    number: int

    @property
    def name(self) -> str:
        return f"{self.format}/{self.feature}/{self.number}"

    @property
    def marker(self) -> str:
        return f"Köln {self.number}"

    def build(self, sizes: Mapping[int, int]) -> Built:
        draw = FORMATS[self.format](f"{self.seed} {self.name}", self.feature, sizes)
        return Built(draw, *draw.root(self.marker))

    def own(self, sites: list[Site]) -> list[int]:
        return [index for index, site in enumerate(sites) if site.feature == self.feature]

    def case(self) -> Case:
        random, built = Random(f"sizes {self.seed} {self.name}"), self.build({})
        small, sites = built, built.draw.sites
        scaled = []
        if self.number and sites:
            # The cases of a feature take its dimensions in turn. A second dimension may belong to any part of the shape.
            own = self.own(sites) or random.sample(range(len(sites)), 1)
            chosen = [own[self.number % len(own)], *([random.choice([*own, *range(len(sites))])] if random.random() < 0.5 else [])]
            # With the smallest parts, a limit has space for the most.
            sizes = dict.fromkeys(range(len(sites)), 1) if random.random() < 0.4 else {}
            for index in dict.fromkeys(random.sample(chosen, len(chosen))):
                sizes[index], built = self.scale(random, sizes, index, sites[index].dimension)
                scaled.append(f"{sites[index].dimension.name} of {sites[index].feature} = {sizes[index]}")
        return Case(self.name, built.draw.KIND, built.schema, built.record, self.marker, built.draw.features, scaled, small.schema)

    def scale(self, random: Random, sizes: Mapping[int, int], index: int, dimension: Dimension) -> tuple[int, Built]:
        """Draws a size for one site, within what the limits leave. The texts grow about linearly with it."""
        bases, probes = (self.build({**sizes, index: size}).shares() for size in (1, 1 + PROBE_SIZE))
        fits = [1 + PROBE_SIZE * (1 - base) / (probe - base) for base, probe in zip(bases, probes) if probe > base]
        size = draw_size(random, dimension, max(1, int(min([dimension.largest, *fits]))))
        while True:
            built = self.build({**sizes, index: size})
            excess = [(share - base) / (1 - base) for base, share in zip(bases, built.shares()) if share > 1 > base]
            if not excess or size == 1:
                return size, built
            size = max(1, int(0.99 * size / max(excess)))


def draw_size(random: Random, dimension: Dimension, largest: int) -> int:
    choice, edges = random.random(), [edge for edge in dimension.edges if edge < largest]
    if choice < AT_LIMIT:
        return largest
    if choice < AT_LIMIT + AT_EDGE and edges:
        return random.choice(edges) + random.randint(-3, 1)
    return round(math.pow(largest, random.random()))


def shapes(seed: int) -> Iterator[Shape]:
    """For each feature, the small shape and one for some of its dimensions."""
    random = Random(seed)
    for name, generator in FORMATS.items():
        for feature in generator.TABLE:
            small = Shape(seed, name, feature, 0)
            count = len(small.own(small.build({}).draw.sites))
            yield small
            yield from (Shape(seed, name, feature, 1 + at) for at in range(max(1, count)) if random.random() < SCALED_SHARE)
