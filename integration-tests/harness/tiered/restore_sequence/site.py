"""A production cluster under load, the records that it has acknowledged, and what its operator knows of its history."""

import itertools
import random
import shutil
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory

from harness.cluster import Cluster, Node
from harness.nodes import health
from harness.stores.object_store import Directory, Minio
from harness.tiered import remote, tiering
from harness.tiered.restore_sequence import records
from harness.tiered.restore_sequence.commands import Remedies, accepting
from harness.tiered.restore_sequence.plan import Deployment
from harness.tiered.restore_sequence.records import Load, Log
from harness.tiered.restore_sequence.stores import PREFIX_STEM, Location
from harness.tiered.restore_sequence.waits import await_catalog_update
from harness.tiered.tiered_topic import EARLIEST_LOCAL, LATEST, RECORD_BYTES, SECONDS, Topic
from harness.waiting import until

STALL_SECONDS = 10
SEGMENT_BYTES = 20_000
SMALL_SEGMENTS = {"internal.segment.bytes": SEGMENT_BYTES}
UNTIERED = "remote.storage.enable=false,remote.log.delete.on.disable=true"


@dataclass
class Backup:
    """Each node's storage backup and snapshot, the records that they must have, and the log that they were taken of."""

    directory: Path
    required: Log
    history: Log


class Site:
    def __init__(self, cleanup: ExitStack, seed: int, deployment: Deployment) -> None:
        self.cleanup = cleanup
        self.seed = seed
        self.deployment = deployment
        self.rng = random.Random(seed)
        self.names = itertools.count()
        self.home = Path(cleanup.enter_context(TemporaryDirectory(prefix="integration-sequence-")))
        self.location = Location(self.new_store(), f"{PREFIX_STEM}/" * deployment.has_prefix, deployment.style)
        # The prefix from which the cluster took its topics over, if that is not its own and the objects are still there.
        self.former_prefix: str | None = None
        self.cluster = cleanup.enter_context(self.new_cluster(deployment.nodes, self.location))
        self.backups: list[Backup] = []
        self.acknowledged: Log = {}
        # Lower keys were written before the last recovery.
        self.first_key = b""
        # The offsets that compaction may have removed.
        self.superseded: set[tuple[int, int]] = set()
        # Whether the store may hold segments of a history that was given up.
        self.has_forked = False
        # Whether the cluster is known to have written a catalog.
        self.has_catalog = False
        # Whether only the next catalog tells the store of the last change, so that no restore can be right without it.
        self.needs_catalog = True
        self.load: Load | None = None
        cleanup.callback(self.stop_load)
        ids = [node.id for node in self.cluster.nodes]
        self.archive = Topic(self.cluster.nodes, "archive", SMALL_SEGMENTS, [ids]) if deployment.has_archive else None
        self.archived: Log = {}
        if self.archive:
            written = records.write(self.archive, 0, (records.next_key() for _ in range(5)), SEGMENT_BYTES // 3)
            self.archive.wait_until_tiered()
            self.archived = records.only_remote(self.archive, written)
        compacted = {"remote.storage.enable": "false", "cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0.01}
        self.topic = Topic(self.cluster.nodes, "ledger", compacted if deployment.was_compacted else SMALL_SEGMENTS, [ids, ids[::-1]])
        if deployment.was_compacted:
            self._compact_and_tier()
        self.await_uploads(0, 1)

    def remedies(self) -> Remedies:
        """What the history justifies in any `remote restore`."""
        conflict = {"--history latest": ["--history", "latest"]} if self.has_forked else {}
        return {**conflict, **(accepting("skipped-topics") if self.deployment.has_archive and not self.archive else {})}

    def verification_remedies(self) -> Remedies:
        return {} if self.former_prefix is None else accepting("key-prefix")

    def check(self, cluster: Cluster, required: Log, history: Log) -> Log:
        if self.archive:
            records.check(remote.moved(self.archive, cluster.nodes), self.archived, self.archived)
        return records.check(remote.moved(self.topic, cluster.nodes), dict(required).keys() - self.superseded, history)

    def check_production(self) -> None:
        """A record that production has served counts as acknowledged."""
        self.acknowledged |= self.check(self.cluster, self.acknowledged, self.acknowledged)

    def check_restored(self, cluster: Cluster, required: Log) -> Log:
        """A restore from the store must not continue production's log with records that it had given up."""
        found = self.check(cluster, required, self.acknowledged)
        revived = [at for at, key in found.items() if key < self.first_key and at not in self.acknowledged and at not in self.superseded]
        assert not revived, f"{len(revived)} offsets have records of a discarded history: {sorted(revived)[:10]}"
        return found

    def continue_from(self, log: Log) -> None:
        self.acknowledged = log
        self.first_key = records.next_key()

    def copied(self) -> Log:
        """The records that the store must have."""
        return records.only_remote(self.topic, self.acknowledged)

    def await_catalog(self) -> None:
        await_catalog_update(self.cluster)
        self.has_catalog = True
        self.needs_catalog = False

    def await_uploads(self, *partitions: int) -> None:
        """Also starts the load."""
        self.load = self.load or Load(self.topic, self.acknowledged, self.deployment.record_sizes)
        ends = {partition: self.topic.offset(LATEST, partition) for partition in partitions}
        until("new records are only remote", lambda: all(self.topic.offset(EARLIEST_LOCAL, at) > end for at, end in ends.items()), SECONDS)

    def stop_load(self) -> None:
        if self.load:
            self.load.stop()
        self.load = None

    def restart(self, nodes: Iterable[Node], if_stalled: Callable[[], None] = lambda: None) -> None:
        """A rolling restart. The operator calls `if_stalled` while a replica takes unusually long to rejoin."""
        def out_of_sync() -> list[str]:
            problems: list[str] = health.out_of_sync(self.cluster)
            if problems and time.monotonic() > started + STALL_SECONDS:
                if_stalled()
            return problems

        for node in nodes:
            node.stop()
            node.start()
            started = time.monotonic()
            health.wait_for(out_of_sync, 2 * SECONDS)

    def lose_cluster(self) -> None:
        for node in self.cluster.nodes:
            node.kill()
        self.stop_load()
        for node in self.cluster.nodes:
            shutil.rmtree(node.data)
        self.location.remove_half_catalogs()

    @contextmanager
    def new_cluster(self, nodes: int, location: Location) -> Iterator[Cluster]:
        settings = {**location.settings(), "min.insync.replicas": min(nodes, 2), "log.cleaner.backoff.ms": 500}
        with tiering.running(f"restore-sequence-{self.seed}-{next(self.names)}", settings, ["ottla"] * nodes) as cluster:
            yield cluster

    def new_directory(self) -> Path:
        path = self.home / str(next(self.names))
        path.mkdir()
        return path

    def new_store(self) -> Directory | Minio:
        """Another S3 server has the same bucket name."""
        return self.cleanup.enter_context(Minio()) if self.deployment.is_s3 else Directory(self.new_directory())

    def new_prefix(self) -> Location:
        return replace(self.location, prefix=f"{PREFIX_STEM}{next(self.names)}/")

    def _compact_and_tier(self) -> None:
        """Each replica of partition 0 rolls and compacts at its own offsets, and two of them upload."""
        topic, leader = self.topic, self.cluster.nodes[0]
        topic.tool("kafka-configs", "--alter", "--topic", topic.name, "--delete-config", "segment.bytes")
        for node, count in zip(self.cluster.nodes, self.rng.sample(range(11, 20), len(self.cluster.nodes))):
            topic.tool("kafka-configs", "--alter", "--broker", node.id, "--add-config", f"log.segment.bytes={count * RECORD_BYTES}")
        keys = [key for _ in range(self.rng.randint(20, 30)) for key in [records.next_key()] * self.rng.randint(1, 2)]
        self.acknowledged |= records.write(topic, 0, keys, RECORD_BYTES)
        self.superseded = {(0, offset) for offset in range(len(keys) - 1) if keys[offset] == keys[offset + 1]}
        cleanable = {at for at in self.superseded if at[1] + 1 < max(topic.segments(leader))}
        until("the leader has compacted its sealed segments", lambda: cleanable.isdisjoint(records.read(topic)), SECONDS)
        topic.alter("cleanup.policy=delete")
        topic.alter("remote.storage.enable=true")
        until("the leader has only its active segment", lambda: len(topic.segments(leader)) == 1, SECONDS)
        self.restart([leader])
        topic.alter(f"internal.segment.bytes={SEGMENT_BYTES}")
