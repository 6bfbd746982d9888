"""What the generators of the three formats share: tables of features, and the dimensions that a case can scale.

Schemas and records are built as text, by repeating a few drawn parts. A million items then cost little, and the depth is not limited
by Python's stack. The number of random draws never depends on a size, so that a seed gives the same shape at every scale.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import cycle, islice
from random import Random
from typing import Any, Generic, TypeVar

T = TypeVar("T")
S = TypeVar("S")
NESTED_CONTAINERS_MAX = 3


@dataclass(frozen=True)
class Dimension:
    """A size is at most `small_max` unless a case scales it. `edges` are documented limits below `largest`."""

    name: str
    small_max: int
    largest: int = 2 << 20
    edges: tuple[int, ...] = ()


LENGTH = Dimension("string length", 20, edges=(512, 4096))
NAME = Dimension("name length", 4, edges=(512, 4096))
DIGITS = Dimension("digits", 3, edges=(600, 1000, 2000, 10_000))
EXPONENT = Dimension("exponent", 3, 1 << 40, (308, 1000, 10_000, 1 << 31))
ITEMS = Dimension("items", 4)
FIELDS = Dimension("fields", 4)
BRANCHES = Dimension("branches", 3)
DEPTH = Dimension("depth", 3, 100_000, (40, 50, 100, 128, 256, 500))


@dataclass(frozen=True)
class Feature(Generic[S]):
    """A type or keyword. A container draws other features for its parts."""

    name: str
    build: Callable[[Any], S]
    is_container: bool
    dialects: Sequence[str]


class Table(dict[str, Feature[S]]):
    """The features of one format, by name. A feature belongs to all dialects unless it names some."""

    def __init__(self, *dialects: str) -> None:
        super().__init__()
        self.dialects = dialects

    def add(self, name: str, build: Callable[[Any], S], *dialects: str, is_container: bool = False) -> None:
        self[name] = Feature(name, build, is_container, dialects or self.dialects)

    def leaf(self, name: str, *dialects: str) -> Callable[[Callable[[Any], S]], None]:
        return lambda build: self.add(name, build, *dialects)

    def container(self, name: str, *dialects: str) -> Callable[[Callable[[Any], S]], None]:
        return lambda build: self.add(name, build, *dialects, is_container=True)


@dataclass(frozen=True)
class Site:
    """One use of a dimension in a shape."""

    feature: str
    dimension: Dimension


class Draw(Generic[S]):
    """Builds one schema and record around the feature `focus`. `sizes` scales the sites with these indexes."""

    KIND: str
    TABLE: Table[S]

    def __init__(self, seed: str, focus: str, sizes: Mapping[int, int]) -> None:
        self.random, self.sizes = Random(seed), sizes
        self.pending: Feature[S] | None = self.TABLE[focus]
        self.dialect = self.pick(self.TABLE[focus].dialects)
        self.sites: list[Site] = []
        self.enclosing: list[str] = []
        self.features: list[str] = []
        self.names = 0
        self.pattern_bytes = 0

    def root(self, marker: str) -> tuple[str, str]:
        """The schema, and a record with the fields `body` and `marker`."""
        raise NotImplementedError

    def body(self) -> S:
        """The focus, in a container unless it is one itself or stands alone."""
        assert self.pending
        if self.chance(0.25 if self.pending.is_container else 0.6):
            return self.build(self.pick(self.candidates(is_container=True)))
        return self.child()

    def child(self) -> S:
        feature, self.pending = self.pending, None
        may_nest = len(self.enclosing) < NESTED_CONTAINERS_MAX - 1
        return self.build(feature or self.pick(self.candidates(is_container=may_nest and self.chance(0.2))))

    def children(self) -> list[S]:
        return [self.child() for _ in range(self.random.randint(1, 2))]

    def candidates(self, is_container: bool) -> list[Feature[S]]:
        return [it for it in self.TABLE.values() if it.is_container == is_container and self.dialect in it.dialects]

    def build(self, feature: Feature[S]) -> S:
        self.features.append(feature.name)
        self.enclosing.append(feature.name)
        sample = feature.build(self)
        self.enclosing.pop()
        return sample

    def size(self, dimension: Dimension) -> int:
        small = round(dimension.small_max ** self.random.random())
        self.sites.append(Site(self.enclosing[-1], dimension))
        return self.sizes.get(len(self.sites) - 1, small)

    def pick(self, choices: Sequence[T]) -> T:
        return self.random.choice(choices)

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def violates(self) -> bool:
        """Whether to break a rule of the schema here. A record without a scaled dimension is always valid."""
        return self.chance(0.4) and bool(self.sizes)

    def name(self, letter: str) -> str:
        """A new name, which stays unique when a number follows it."""
        self.names += 1
        return f"{letter}{self.names}x"

    def long_name(self, letter: str) -> str:
        return self.name(letter) + "n" * (self.size(NAME) - 1)

    def string(self) -> str:
        return '"' + self.pick(["a", "a", "7", "é", "😀", r"\n", r"\u0001", r"\""]) * self.size(LENGTH) + '"'

    def base64(self) -> str:
        return '"' + self.pick(["AAAA", "f39/", "////"]) * self.size(LENGTH) + '"'

    def digits(self) -> str:
        return self.pick("1379") * self.size(DIGITS)

    def decimal(self) -> str:
        """A positive number in one of JSON's notations."""
        notation = self.pick(["integer", "integer", "fraction", "exponent"])
        if notation == "exponent":
            return f"{self.digits()}e{self.pick('+-')}{self.size(EXPONENT)}"
        return self.digits() if notation == "integer" else f"0.{self.digits()}"

    def json_scalar(self) -> str:
        return self.pick([self.digits, self.digits, self.decimal, self.string, lambda: self.pick(["null", "true", "[]", "{}"])])()

    def json_array(self) -> str:
        return array(repeated([self.json_value(0.2)], self.size(ITEMS)))

    def json_object(self) -> str:
        name, value = self.long_name("k"), self.json_value(0.2)
        return members(name, [value], self.size(ITEMS))

    def json_nesting(self) -> str:
        opening, closing = self.pick([("[", "]"), ('{"k":', "}")])
        return nested(opening, self.json_value(0.3), closing, self.size(DEPTH))

    def json_value(self, container_share: float = 0.7) -> str:
        return self.pick([self.json_array, self.json_object, self.json_nesting])() if self.chance(container_share) else self.json_scalar()


def repeated(parts: Sequence[T], count: int) -> Iterable[T]:
    return islice(cycle(parts), count)


def numbered(parts: Sequence[T], count: int) -> Iterable[tuple[int, T]]:
    return enumerate(repeated(parts, count))


def array(items: Iterable[str]) -> str:
    return "[" + ",".join(items) + "]"


def braces(parts: Iterable[str]) -> str:
    return "{" + ",".join(parts) + "}"


def members(name: str, values: Sequence[str], count: int) -> str:
    """An object whose keys are the name and a number."""
    return braces([f'"{name}{at}":{value}' for at, value in numbered(values, count)])


def nested(opening: str, inner: str, closing: str, depth: int) -> str:
    return opening * depth + inner + closing * depth
