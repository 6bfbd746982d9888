"""A cluster on a directory store, and the ways in which an operator or a disk can damage its files."""

import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from harness.cluster import Cluster, Node
from harness.nodes import node_health
from harness.stores.object_store import Directory
from harness.tiered import rounds, tiering
from harness.tiered.tiered_topic import EARLIEST, Topic
from harness.waiting import until

CHANGES = ("emptied", "deleted", "older")
# Two records fill a segment.
SMALL_SEGMENTS = {"internal.segment.bytes": 250_000}
SETTINGS = {"rlmm.config.remote.log.metadata.topic.num.partitions": 1, "broker.heartbeat.interval.ms": 100,
            "replica.fetch.wait.max.ms": 100, "replica.fetch.backoff.ms": 100}


class Site:
    """Every topic has one partition, with a replica on each broker."""

    def __init__(self, cluster: Cluster, home: Path) -> None:
        self.cluster, self.home, self.brokers = cluster, home, cluster.brokers
        self.first: Node = cluster.brokers[0]
        self.store = Directory(home / "store")

    def topic(self, name: str, config: Mapping[str, object] | None = None) -> Topic:
        return Topic(self.brokers, name, {**SMALL_SEGMENTS, **(config or {})}, [[node.id for node in self.brokers]])

    def tiered(self, name: str, config: Mapping[str, object] | None = None) -> Topic:
        topic = self.topic(name, config)
        grow(topic)
        return topic

    @contextmanager
    def outage(self) -> Iterator[Directory]:
        """The store's root is missing. Yields the real store."""
        away = self.store.root.rename(self.home / "away")
        yield Directory(away)
        away.rename(self.store.root)

    @contextmanager
    def unmounted(self) -> Iterator[Directory]:
        """The store's root is an empty directory. Yields the real store."""
        with self.outage() as real:
            self.store.root.mkdir()
            yield real
            self.store.root.rename(self.home / "mount-point")

    @contextmanager
    def stopped(self, role: str = "leader") -> Iterator[Node]:
        """Restarts the first broker. To lead afterwards, it stops after the others and starts before them."""
        nodes = self.brokers if role == "leader" else [self.first]
        for node in reversed(nodes):
            node.stop()
        yield self.first
        self.first.start()
        for node in nodes[1:]:
            node.launch()
        for node in nodes[1:]:
            node.wait_ready(60)
        self.cluster.settle()

    def back_up(self, name: str) -> Path:
        """Copies the first broker's log directory."""
        with self.stopped("follower") as node:
            copy = shutil.copytree(node.data, self.home / name)
        tiering.wait_for_isr(self.cluster)
        return copy

    @contextmanager
    def keeping_objects(self, *topics: Topic) -> Iterator[None]:
        """The topics' current objects must outlast the block."""
        def keys() -> set[str]:
            return {key for topic in topics for key in topic.objects(self.store)}

        before = keys()
        assert before, "the store has no objects"
        yield
        self.await_tasks()
        assert sorted(before - keys()) == [], "deleted objects"

    def await_tasks(self) -> None:
        rounds.await_tasks(*self.brokers)

    def expect_issue(self, cause: str) -> None:
        until(f"a {cause} issue", lambda: node_health.issues(self.first, cause))

    def expect_no_objects(self, topic: Topic) -> None:
        until(f"the objects of {topic.name} are deleted", lambda: not topic.objects(self.store))


@contextmanager
def running(name: str, brokers: int = 1) -> Iterator[Site]:
    """Several brokers get a dedicated controller, so that they can stop in any order."""
    with TemporaryDirectory(prefix="integration-damage-") as home:
        Path(home, "store").mkdir()
        settings = {**SETTINGS, "ottla.remote.storage.url": Path(home, "store")}
        with tiering.running(f"tiered-damage-{name}", settings, ["ottla"] * brokers, ["ottla"] * (brokers > 1)) as cluster:
            yield Site(cluster, Path(home))


def grow(topic: Topic) -> None:
    """Writes three segments, and waits until the sealed ones are only remote."""
    topic.write(6)
    topic.wait_until_tiered(30)


def expect_intact(topic: Topic) -> None:
    """Tiering continues, and every record is readable."""
    grow(topic)
    assert topic.offset(EARLIEST) == 0, f"the log start offset of {topic.name}"
    topic.verify(seconds=30)


def damage(data: Path, pattern: str, change: str, older: Path) -> None:
    """Applies one of CHANGES to the matching files or directories of a log directory, of which `older` is a copy."""
    paths = list(data.glob(pattern))
    assert paths, f"{data} has no {pattern}"
    for path in paths:
        remove, create = (shutil.rmtree, Path.mkdir) if path.is_dir() else (Path.unlink, Path.touch)
        remove(path)
        if change == "emptied":
            create(path)
    if change == "older":
        for path in older.glob(pattern):
            (shutil.copytree if path.is_dir() else shutil.copy)(path, data / path.relative_to(older))


def flip_bit(path: Path, position: int) -> None:
    with path.open("r+b") as file:
        byte = file.read()[position]
        file.seek(position)
        file.write(bytes([byte ^ 0x10]))
