"""Drills, takeovers and undos against real S3 servers, whose conditional writes differ. No topic ends with two owners."""

import itertools
import json
import os
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from dataclasses import dataclass

import pytest

from harness.broker import CLUSTER_ID, Broker
from harness.stores.ceph import Ceph
from harness.stores.object_store import BUCKET, Minio, S3Server
from harness.tiered import remote, rounds
from harness.tiered.remote_source import OWN, plain, single
from harness.tiered.tiered_topic import SECONDS, Topic

pytestmark = [pytest.mark.tier("on-request"), pytest.mark.timeout(600), pytest.mark.ottla_only("Apache Kafka has no such commands")]

FENCE = ("--fence-running-cluster", CLUSTER_ID)
# A segment holds ten records.
WRITTEN, COPIED = 15, 10
RACES = 5
NUMBERS = itertools.count()


@dataclass
class Prefix:
    """One test's part of the bucket."""

    server: S3Server
    name: str

    def node(self, role: str) -> AbstractContextManager[Broker]:
        return single(f"{self.name}-{role}", {**self.server.settings(), "ottla.remote.storage.url": f"s3://{BUCKET}/{self.name}"})

    def contents(self) -> dict[str, int]:
        """The hashes of the objects, by key."""
        return {key: hash(self.server.read(key)) for key in self.server.all_objects() if key.startswith(f"{self.name}/")}

    def owners(self, topic: Topic, *nodes: Broker) -> list[Broker]:
        return remote.owners(topic, nodes, lambda key: self.server.read(f"{self.name}/{key}"))


@pytest.fixture(scope="module", params=[pytest.param(Minio, marks=pytest.mark.needs("minio"), id="minio"),
                                        pytest.param(Ceph, marks=pytest.mark.needs("ceph"), id="ceph")])
def server(request: pytest.FixtureRequest) -> Iterator[S3Server]:
    with request.param() as running:
        yield running


@pytest.fixture
def prefix(server: S3Server) -> Prefix:
    return Prefix(server, f"{type(server).__name__.lower()}-{next(NUMBERS)}")


def extend(topic: Topic) -> Topic:
    """Appends records, and waits for the upload that only an owner makes."""
    producer = topic.producer()
    for _ in range(WRITTEN):
        topic.send(producer, 1)
    topic.wait_until_tiered()
    return topic


def expect_continued(topic: Topic, node: Broker, end: int) -> None:
    """The node has the records up to `end`, and uploads further ones."""
    own = remote.moved(topic, [node])
    own.sent = end
    assert remote.read(extend(own)) == plain(0, end + WRITTEN)
    remote.run(node, "verify", topic.name, "--download")


def test_doctor_passes_and_leaves_nothing(prefix: Prefix) -> None:
    with prefix.node("doctor") as node:
        node.stop()
        command = [os.environ["OTTLA_BIN"], "doctor", "--local", "--config", str(node.directory / "ottla.properties"), "-o", "json"]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=2 * SECONDS)
        results = {row["result"] for row in json.loads(done.stdout) if row["check"] == "tiered storage"}
        assert (done.returncode, results) == (0, {"ok"}), done.stdout
        assert prefix.contents() == {}


def test_a_drill_writes_nothing_and_a_takeover_replaces_it(prefix: Prefix) -> None:
    with prefix.node("lost") as old, prefix.node("successor") as new:
        topic = extend(Topic([old], "ledger"))
        rounds.await_catalog_update(old)
        old.kill()
        before = prefix.contents()
        remote.restore(new, "--all", OWN, "--dry-run", state="planned")
        remote.restore(new, "--all", "--verify", state="read-only")
        assert remote.read(remote.moved(topic, [new])) == plain(0, COPIED)
        rounds.await_catalog_update(new)
        assert prefix.contents() == before
        remote.restore(new, "--all", OWN, state="restored")
        old.start()
        assert prefix.owners(topic, old, new) == [new]
        topic.delete()
        rounds.await_catalog_update(old)
        expect_continued(topic, new, COPIED)


def test_a_takeover_is_undone(prefix: Prefix) -> None:
    with prefix.node("production") as old, prefix.node("rehearsal") as new:
        topic = extend(Topic([old], "ledger"))
        rounds.await_catalog_update(old)
        remote.restore(new, "--all", OWN, *FENCE, state="restored")
        assert prefix.owners(topic, old, new) == [new]
        rounds.await_catalog_update(old, new)
        remote.restore(old, "--all", OWN, state="rebuilt")
        assert prefix.owners(topic, old, new) == [old]
        remote.run(new, "verify", code=1, error="has taken over topic ledger")
        expect_continued(topic, old, WRITTEN)


def test_concurrent_takeovers_leave_at_most_one_owner(prefix: Prefix) -> None:
    """Each rival also takes a topic of its own in every race, so an update that overwrites another loses a fence."""
    def take(node: Broker, topic: Topic) -> subprocess.CompletedProcess[str]:
        command = remote.command(node, "restore", topic.name, OWN, *FENCE)
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=2 * SECONDS)

    with prefix.node("former") as old, prefix.node("one") as one, prefix.node("other") as other, ThreadPoolExecutor(4) as pool:
        races = [[extend(Topic([old], f"{name}-{race}")) for name in ("contested", "first", "second")] for race in range(RACES)]
        rounds.await_catalog_update(old)
        for contested, first, second in races:
            runs = list(pool.map(take, [one, other, one, other], [first, second, contested, contested]))
            assert [run.stderr for run in runs[:2] if run.returncode] == [], "failures of uncontested takeovers"
            assert [prefix.owners(topic, old, one, other) for topic in (first, second)] == [[one], [other]]
            for run in runs[2:]:
                assert run.returncode == 0 or "taken it over meanwhile" in run.stderr or "--accept-unknown owner" in run.stderr, run.stderr
            owners = prefix.owners(contested, old, one, other)
            print(f"{contested.name}: exit codes {[run.returncode for run in runs[2:]]}, {len(owners)} owner(s)", flush=True)
            assert owners in ([], [one], [other])
            # The rivals may have fenced each other. The message then asks to repeat the command on one of them.
            [winner] = owners or [one]
            rounds.await_catalog_update(one, other)
            repeated = take(winner, contested)
            assert repeated.returncode == 0, repeated.stderr
            assert prefix.owners(contested, old, one, other) == [winner]
            expect_continued(contested, winner, COPIED)
