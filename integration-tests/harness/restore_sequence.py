"""A production cluster under load, and the steps by which an operator restores, moves or takes over its data.

After each step every offset holds its acknowledged record. A command may fail only with the message that the step expects.
"""

import itertools
import os
import random
import shutil
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from confluent_kafka import KafkaError, Message

from harness import remote, rounds, tiering
from harness.cluster import Cluster, Node
from harness.tiered_topic import EARLIEST_LOCAL, LATEST, SECONDS, Topic
from harness.waiting import until

# The keys of records, by partition and offset.
Log = dict[tuple[int, int], bytes]
URL = "ottla.remote.storage.url"
OWN = "--take-ownership"
# The steps of which the operator can skip a part.
SKIPPABLE = ("roll_back", "take_over", "move_store")
STEPS = ("back_up", "restart", "restore", "restore", "rebuild", "drill", *SKIPPABLE)


@dataclass
class Backup:
    """Each node's storage backup and snapshot, the records that they must have, and the log that they were taken of."""

    directory: Path
    required: Log
    history: Log


class Load(threading.Thread):
    """Writes unique keys until it is stopped. Partition 1 gets few, so that its uploads lag behind its history."""

    keys = itertools.count(10 ** 6)

    def __init__(self, topic: Topic, acknowledged: Log, sizes: list[int]) -> None:
        super().__init__(daemon=True)
        self.topic, self.acknowledged, self.sizes, self.stopping = topic, acknowledged, sizes, threading.Event()
        self.start()

    def run(self) -> None:
        def record(error: KafkaError | None, message: Message) -> None:
            if error is None and message.offset() is not None:
                self.acknowledged[message.partition(), message.offset()] = message.key()

        producer = self.topic.producer()
        while not self.stopping.wait(0.04):
            if len(producer) < 3:
                key = next(self.keys)
                producer.produce(self.topic.name, bytes(random.choice(self.sizes)), str(key), int(key % 6 == 0), on_delivery=record)
            producer.poll(0)
        producer.purge()

    def stop(self) -> None:
        self.stopping.set()
        self.join()


class Sequence:
    """Runs steps. With `is_careless`, the next one omits a part of its procedure."""

    def __init__(self, cleanup: ExitStack, rng: random.Random, nodes: int) -> None:
        self.cleanup, self.rng, self.names, self.is_careless = cleanup, rng, itertools.count(), False
        self.home = Path(cleanup.enter_context(TemporaryDirectory(prefix="integration-sequence-")))
        self.store = self.new_directory()
        self.cluster = cleanup.enter_context(self.new_cluster(nodes))
        ids = [node.id for node in self.cluster.nodes]
        self.topic = Topic(self.cluster.nodes, "ledger", {"internal.segment.bytes": 20_000}, [ids, ids[::-1]])
        self.acknowledged: Log = {}
        self.backups: list[Backup] = []
        # With one size, the segments of two histories end at the same offsets.
        self.sizes = rng.choice([[1500], [10, 700, 4000]])
        self.load = Load(self.topic, self.acknowledged, self.sizes)
        cleanup.callback(lambda: self.load.stop())
        self.await_uploads(0, 1)

    def run(self, step: str) -> None:
        print(f"{step}{', carelessly' * self.is_careless}", flush=True)
        getattr(self, step)()
        self.is_careless = False
        self.await_uploads(0)
        self.check(self.cluster, dict(self.acknowledged), self.acknowledged)

    def back_up(self) -> None:
        backup = Backup(self.new_directory(), dict(self.acknowledged), self.acknowledged)
        for node in self.cluster.nodes:
            self.command(node, "storage", "backup", "--to", backup.directory / f"backup-{node.id}")
        for node in self.cluster.nodes:
            node.pause()
        for node in self.cluster.nodes:
            shutil.copytree(node.data, backup.directory / f"snapshot-{node.id}")
        for node in self.cluster.nodes:
            node.resume()
        self.backups.append(backup)

    def restart(self, nodes: list[Node] | None = None) -> None:
        for node in self.cluster.nodes if nodes is None else nodes:
            node.stop()
            node.start()
            tiering.wait_for_isr(self.cluster)

    def restore(self) -> None:
        with self.returning_to_a_backup() as backup:
            for node in self.cluster.nodes:
                words = ("storage", "restore", "--from", backup / f"backup-{node.id}", "--take-over-remote-storage")
                if self.interrupt(0.3, node, *words):
                    shutil.rmtree(node.data, ignore_errors=True)
                self.command(node, *words)
                assert self.command(node, *words, may_fail="not empty"), "a repeated restore overwrote the node"
            if len(self.cluster.nodes) > 1:
                self.recover()

    def roll_back(self) -> None:
        with self.returning_to_a_backup() as backup:
            for node in self.cluster.nodes:
                shutil.copytree(backup / f"snapshot-{node.id}", node.data)
            if not self.is_careless:
                self.recover()
        if self.is_careless:
            # With equal epochs, only the new history's segments expose the discarded one.
            self.await_uploads(0, 1)

    def rebuild(self) -> None:
        self.restore_remotely(self.cluster)

    def drill(self) -> None:
        with self.new_cluster(1) as other:
            required = self.copied()
            self.restore_remotely(other)
            self.check(other, required, self.acknowledged)
            remote.moved(self.topic, other.nodes).delete()

    def take_over(self) -> None:
        if self.is_careless:
            return self.take_over_beside_production()
        required = self.copied()
        self.lose_cluster()
        self.cluster, self.backups = self.cleanup.enter_context(self.new_cluster(len(self.cluster.nodes))), []
        self.topic = remote.moved(self.topic, self.cluster.nodes)
        self.restore_remotely(self.cluster, OWN)
        return self.continue_from(self.check(self.cluster, required, self.acknowledged))

    def take_over_beside_production(self) -> None:
        """An idle owner looks like a lost one, so only then does the takeover succeed."""
        if is_idle := self.rng.random() < 0.5:
            self.load.stop()
            rounds.await_catalog_update(*self.cluster.nodes)
        with self.new_cluster(1) as other:
            if not self.restore_remotely(other, OWN, "--replication-factor", 1, may_fail="is running"):
                remote.moved(self.topic, other.nodes).delete()
                rounds.await_catalog_update(*self.cluster.nodes, *other.nodes)
                self.check(self.cluster, dict(self.acknowledged), self.acknowledged)
                assert is_idle, "the takeover ignored a busy owner"
                self.restore_remotely(self.cluster, OWN)
        if is_idle:
            self.continue_from(self.acknowledged)

    def move_store(self) -> None:
        old, new, nodes = self.store, self.new_directory(), self.cluster.nodes
        skipped = self.rng.choice(["restart", "copy"]) if self.is_careless else ""
        copy_missing(old, new)
        self.await_uploads(0)
        self.store = self.cluster.settings[URL] = new
        self.restart(nodes[skipped == "restart":])
        if skipped != "copy":
            copy_missing(old, new)
        verify = (nodes[-1], "remote", "verify", "--url", new)
        if self.command(*verify, may_fail={"restart": "a broker uses", "copy": ".rsm-manifest", "": ""}[skipped]):
            self.restart(nodes[:skipped == "restart"])
            copy_missing(old, new)
            self.command(*verify)
        shutil.rmtree(old)

    @contextmanager
    def returning_to_a_backup(self) -> Iterator[Path]:
        if not self.backups:
            self.back_up()
            self.restart()
            self.await_uploads(0)
        backup = self.rng.choice(self.backups)
        self.lose_cluster()
        yield backup.directory
        self.cluster.start()
        tiering.wait_for_isr(self.cluster)
        self.continue_from(self.check(self.cluster, backup.required, backup.history))

    def recover(self) -> None:
        first, *others = self.cluster.nodes
        words = ("storage", "recover", "--execute", *(f"--config={node.directory}/ottla.properties" for node in others))
        self.interrupt(0.2, first, *words)
        for _ in range(self.rng.randint(1, 2)):
            self.command(first, *words)

    def restore_remotely(self, cluster: Cluster, *options: object, may_fail: str = "") -> str:
        node, words, failure = cluster.nodes[0], ["remote", "restore", "--all", *options], ""
        self.interrupt(4 if OWN in options else 0.5, node, *words)
        for _ in range(self.rng.randint(1, 2)):
            failure = self.command(node, *words, may_fail=f"{may_fail}|--history latest")
            if "--history latest" in failure:
                words += ["--history", "latest"]
                failure = self.command(node, *words, may_fail=may_fail)
        return failure

    def lose_cluster(self) -> None:
        for node in self.cluster.nodes:
            node.kill()
        self.load.stop()
        for node in self.cluster.nodes:
            shutil.rmtree(node.data)

    def continue_from(self, log: Log) -> None:
        self.acknowledged, self.load = log, Load(self.topic, log, self.sizes)

    def copied(self) -> Log:
        """The records that the store must have. Its catalog then describes the current history."""
        rounds.await_catalog_update(*self.cluster.nodes)
        ends = [self.topic.offset(EARLIEST_LOCAL, partition) for partition in self.topic.partitions]
        return {at: key for at, key in dict(self.acknowledged).items() if at[1] < ends[at[0]]}

    def await_uploads(self, *partitions: int) -> None:
        ends = {partition: self.topic.offset(LATEST, partition) for partition in partitions}
        until("new records are only remote", lambda: all(self.topic.offset(EARLIEST_LOCAL, at) > end for at, end in ends.items()), SECONDS)

    def check(self, cluster: Cluster, required: Log, history: Log) -> Log:
        """Returns the topic's records. Those after the last acknowledgement of `history` must be newer than it."""
        found = read(remote.moved(self.topic, cluster.nodes))
        history = dict(history)
        assert sorted(at for at, key in found.items() if history.get(at, key) != key) == [], "offsets with other records"
        assert sorted(required.keys() - found.keys()) == [], "offsets without their record"
        for partition in self.topic.partitions:
            keys = [key for at, key in sorted(found.items()) if at[0] == partition]
            assert keys == sorted(keys), f"partition {partition} continues with records of an earlier history"
        return found

    def command(self, node: Node, *words: object, may_fail: str = "", seconds: float = 2 * SECONDS) -> str:
        """Returns the message of a failure, which must contain one of the alternatives in `may_fail`."""
        line = [os.environ["OTTLA_BIN"], *map(str, words), f"--config={node.directory}/ottla.properties"]
        done = subprocess.run(line, env={**os.environ, "OTTLA_BROKERS": node.address}, capture_output=True, text=True, timeout=seconds)
        is_named = done.returncode == 1 and any(part in done.stderr for part in may_fail.split("|") if part)
        assert done.returncode == 0 or is_named, f"{words}: exit {done.returncode}: {done.stderr}"
        return done.stderr if done.returncode else ""

    def interrupt(self, seconds: float, node: Node, *words: object) -> bool:
        """Sometimes runs a command, and kills it within `seconds`. The operator sees nothing of its result."""
        limit = self.rng.uniform(0.01, 2 * seconds)
        if limit < seconds:
            with suppress(subprocess.TimeoutExpired):
                self.command(node, *words, may_fail="ottla", seconds=limit)
        return limit < seconds

    @contextmanager
    def new_cluster(self, nodes: int) -> Iterator[Cluster]:
        settings = {URL: self.store, "min.insync.replicas": min(nodes, 2)}
        with tiering.running(f"restore-sequence-{next(self.names)}", settings, ["ottla"] * nodes) as cluster:
            yield cluster

    def new_directory(self) -> Path:
        path = self.home / str(next(self.names))
        path.mkdir()
        return path


def copy_missing(old: Path, new: Path) -> None:
    for path in old.rglob("*"):
        target = new / path.relative_to(old)
        with suppress(FileNotFoundError):
            if path.is_file() and not target.exists():
                target.parent.mkdir(parents=True, exist_ok=True)
                shutil.copyfile(path, target)


def read(topic: Topic) -> Log:
    found, deadline = {}, time.monotonic() + SECONDS
    ends = {partition: topic.offset(LATEST, partition) for partition in topic.partitions}
    with closing(topic.consumer()) as consumer:
        while any(end and (partition, end - 1) not in found for partition, end in ends.items()):
            assert time.monotonic() < deadline, f"only {len(found)} of {sum(ends.values())} records are readable"
            if (message := consumer.poll(0.5)) is None:
                continue
            if message.error() is None:
                found[message.partition(), message.offset()] = message.key()
            else:
                assert message.error().code() == KafkaError._PARTITION_EOF, f"after {len(found)} records: {message.error()}"
    return found
