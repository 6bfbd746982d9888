"""A rehearsal takes production's topic over by mistake, and production undoes that."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from math import inf
from typing import Any

from harness.broker import CLUSTER_ID
from harness.cluster import Cluster
from harness.tiered import remote
from harness.tiered.restore_sequence import records
from harness.tiered.restore_sequence.commands import OWN, Command, accepting, unknown
from harness.tiered.restore_sequence.site import SEGMENT_BYTES, UNTIERED, Site
from harness.tiered.restore_sequence.waits import await_catalog_update, await_expiry

# Leaves time for the undo on all but a very slow machine.
DELAY_SECONDS = 20
APPENDED = "has appended"


class UndoTooLate(Exception):
    """The deletion delay may have ended before the undo did. Nothing is promised then, so the sequence cannot continue."""


@dataclass(frozen=True)
class Rehearsal:
    # Whether production's load continues.
    is_busy: bool = False
    # Nothing, a few "records", or "segments" that it uploads.
    appends: str = ""
    # "kept", "deleted" or "untiered".
    topic: str = "kept"
    # "running", "stopped" or "lost".
    cluster: str = "running"
    # Whether it is stopped or lost without waiting for its next catalog.
    is_abrupt: bool = False
    short_delay: bool = False
    other_prefix: bool = False

    @property
    def is_described(self) -> bool:
        """Whether its last state is certain to be in a catalog under production's prefix."""
        return not self.other_prefix and (self.cluster == "running" or not self.is_abrupt)


def rehearse(site: Site, **drawn: Any) -> None:
    rehearsal = Rehearsal(**drawn)
    # An undo cannot fence a cluster under another prefix, so that one must be gone before its delay ends.
    expires = rehearsal.short_delay and not rehearsal.other_prefix
    if not rehearsal.is_busy:
        site.stop_load()
    site.await_catalog()
    with site.new_cluster(1, site.new_prefix() if rehearsal.other_prefix else site.location) as other:
        required = site.copied()
        options = [OWN, "--replication-factor=1", *[f"--deletion-delay={DELAY_SECONDS}s"] * expires]
        takeover = Command(other.nodes[0], "remote", "restore", site.topic.name, *options, location=site.location)
        earliest_end = time.time() + DELAY_SECONDS if expires else inf
        rejections = takeover.run({**site.remedies(), "is running": ["--fence-running-cluster", CLUSTER_ID]})
        assert "is running" in rejections or not rehearsal.is_busy, "the takeover ignored a busy owner"
        latest_end = time.time() + DELAY_SECONDS
        records.check(remote.moved(site.topic, other.nodes), required.keys() - site.superseded, site.acknowledged)
        with _before(earliest_end):
            _use(site, other, rehearsal)
        with _before(earliest_end if rehearsal.cluster == "running" else inf):
            site.check_production()
            reported = _undo(site, rehearsal)
        if expires and rehearsal.cluster != "lost":
            if rehearsal.cluster == "stopped":
                other.start()
            if rehearsal.topic == "kept":
                remote.moved(site.topic, other.nodes).delete()
            await_expiry(other, latest_end)
    site.location.remove_half_catalogs()
    # A consumer could get the records from the brokers' caches.
    Command(site.cluster.nodes[0], "remote", "verify").run(site.verification_remedies())
    if rehearsal.appends and rehearsal.topic != "deleted":
        assert reported & {APPENDED, unknown("appends"), unknown("owner")}, "the undo exited with 0 despite the new owner's records"


def _use(site: Site, other: Cluster, rehearsal: Rehearsal) -> None:
    topic = remote.moved(site.topic, other.nodes)
    if rehearsal.appends == "records":
        records.write(topic, site.rng.choice(topic.partitions), [records.FOREIGN] * 2, 10)
    elif rehearsal.appends == "segments":
        size = max(site.deployment.record_sizes)
        for partition in site.rng.choice([[0], [1], [0, 1]]):
            records.write(topic, partition, [records.FOREIGN] * (site.rng.randint(1, 3) * SEGMENT_BYTES // size + 1), size)
        topic.wait_until_tiered()
        site.has_forked |= not rehearsal.other_prefix
    if rehearsal.topic == "deleted":
        topic.delete()
    elif rehearsal.topic == "untiered":
        topic.alter(UNTIERED)
    if rehearsal.is_described:
        await_catalog_update(other)
    if rehearsal.cluster == "stopped":
        other.stop()
    elif rehearsal.cluster == "lost":
        other.nodes[0].kill()
    site.location.remove_half_catalogs()


def _undo(site: Site, rehearsal: Rehearsal) -> set[str]:
    remedies = dict(site.remedies())
    if not rehearsal.is_described:
        remedies |= accepting("owner", "appends")
    if not (rehearsal.topic == "deleted" and rehearsal.is_described):
        if rehearsal.cluster != "running" or rehearsal.topic == "untiered":
            remedies |= accepting("appends")
        if rehearsal.appends:
            remedies[APPENDED] = ["--allow-incomplete"]
    words = (site.cluster.nodes[0], "remote", "restore", "--all", OWN)
    if not rehearsal.short_delay:
        Command(*words).interrupt(site.rng, 4)
    reported = Command(*words).run(remedies, success="owns it again")
    Command(*words).run(site.remedies())
    return reported


@contextmanager
def _before(end: float) -> Iterator[None]:
    try:
        yield
    finally:
        if time.time() >= end:
            raise UndoTooLate
