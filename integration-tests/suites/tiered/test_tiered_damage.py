"""Tiered storage after an operator's mistake or damage to local files: brokers delete only on evidence."""

import os
import re
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import product

import pytest

from harness.nodes import node_health
from harness.tiered import tiering
from harness.tiered.damage import CHANGES, Site, damage, expect_intact, flip_bit, grow, running
from harness.tiered.remote_source import ottla
from harness.tiered.tiered_topic import EARLIEST, EARLIEST_LOCAL, LATEST, RECORD_BYTES, Topic
from harness.waiting import eventually, until

pytestmark = [pytest.mark.tier("system"), pytest.mark.timeout(600)]

ROLES = ("leader", "follower")
CLUSTER_METADATA = "__cluster_metadata-0"
# The patterns follow the name of the partition's directory. A broker that has lost records leads no partition after
# its restart, so the two groups cannot share one.
PARTITION_FILES = {
    "state": {"epochs": "/leader-epoch-checkpoint", "producers": "/*.snapshot", "indexes": "/*index", "id": "/partition.metadata"},
    "records": {"segments": "/*.log", "directory": ""},
}
BROKER_FILES = {
    "offset-checkpoints": "*-offset-checkpoint",
    "metadata-snapshot": "remote-log-metadata-0.snapshot",
    "metadata-log": "__remote_log_metadata-0",
    "cluster-metadata": CLUSTER_METADATA,
}


def expect_writes_stay_local(site: Site, topic: Topic) -> None:
    before = [min(topic.segments(node)) for node in site.brokers]
    topic.write(6)
    site.expect_issue("remote-storage")
    site.await_tasks()
    assert [min(topic.segments(node)) for node in site.brokers] == before, "the first local segments"


def test_a_leader_with_a_wrong_store_copies_nothing() -> None:
    with running("wrong-store", 3) as site:
        topic, wrong = site.tiered("events"), site.home / "wrong"
        wrong.mkdir()
        with site.stopped() as node:
            node.settings["ottla.remote.storage.url"] = wrong
        tiering.wait_for_isr(site.cluster)
        assert topic.state().leader == node.id, "the leader"
        expect_writes_stay_local(site, topic)
        assert list(wrong.iterdir()) == [], "files in the wrong store"
        with site.stopped():
            del node.settings["ottla.remote.storage.url"]
        expect_intact(topic)


def test_an_unmounted_store_delays_copies_and_deletions() -> None:
    with running("unmounted") as site:
        kept, deleted = site.tiered("kept"), site.tiered("deleted")
        with site.unmounted():
            deleted.delete()
            expect_writes_stay_local(site, kept)
        site.expect_no_objects(deleted)
        expect_intact(kept)
        node_health.expect_resolved(site.first, "remote-storage")


def test_a_store_without_an_identity_is_adopted() -> None:
    with running("adopted") as site:
        topic = site.tiered("events")
        with site.keeping_objects(topic), site.stopped():
            shutil.rmtree(site.store.root / "ottla-clusters")
        expect_intact(topic)
        assert len(list(site.store.root.glob("ottla-clusters/*/identity.json"))) == 1, "identities"
        node_health.expect_resolved(site.first, "remote-storage")


def test_metadata_older_than_a_topic_deletes_nothing() -> None:
    with running("before-topic") as site:
        site.tiered("earlier")
        older = site.back_up("older")
        with site.keeping_objects(site.tiered("later")):
            with site.stopped() as node:
                damage(node.data, CLUSTER_METADATA, "older", older)
            site.expect_issue("remote-stray")


def test_a_partition_that_is_added_again_continues_after_its_segments() -> None:
    with running("before-partition") as site:
        site.tiered("earlier")
        topic = site.topic("events")
        older = site.back_up("older")
        add_partition = ("kafka-topics", "--alter", "--topic", topic.name, "--partitions", "2")
        topic.tool(*add_partition)
        topic.partitions, topic.committed = range(2), [[], []]
        grow(topic)
        copied = topic.offset(EARLIEST_LOCAL, 1)
        with site.stopped() as node:
            damage(node.data, CLUSTER_METADATA, "older", older)
        site.expect_issue("remote-stray")
        topic.tool(*add_partition)
        eventually(f"the log ends at {copied}", lambda: topic.offset(LATEST, 1), copied)
        del topic.committed[1][copied:]
        topic.verify(seconds=30)


def test_a_copy_that_disappears_before_local_retention_is_made_again() -> None:
    with running("vanished-copy") as site:
        topic = site.topic("events", {"local.retention.bytes": -2})
        topic.write(6)
        until("two copies", lambda: len(topic.objects(site.store, "manifest")) >= 2)
        site.await_tasks()
        for key in topic.objects(site.store, ".log"):
            (site.store.root / key).unlink()
        topic.alter("local.retention.bytes=1")
        until("local retention", lambda: topic.offset(EARLIEST_LOCAL) >= 4, 60)
        topic.verify(seconds=30)


@pytest.mark.parametrize("suffix", ["log", "indexes", "manifest"])
def test_a_truncated_copy_is_made_again(suffix: str) -> None:
    with running(f"truncated-{suffix}") as site:
        topic = site.topic("events", {"local.retention.bytes": -2})
        topic.write(6)
        until("two copies", lambda: len(topic.objects(site.store, "manifest")) >= 2)
        site.await_tasks()
        damaged = topic.objects(site.store, suffix)
        for path in (site.store.root / key for key in damaged):
            path.write_bytes(path.read_bytes()[:-1])
        topic.alter("local.retention.bytes=1")
        until("local retention", lambda: topic.offset(EARLIEST_LOCAL) >= 4, 60)
        assert len(topic.objects(site.store, suffix).keys() - damaged.keys()) >= 2, "whether new copies exist"
        topic.verify(seconds=30)


def test_metadata_older_than_tiering_can_be_corrected() -> None:
    with running("before-tiering") as site:
        site.tiered("earlier")
        topic = site.topic("events", {"remote.storage.enable": "false"})
        older = site.back_up("older")
        topic.alter("remote.storage.enable=true")
        grow(topic)
        with site.keeping_objects(topic):
            with site.stopped() as node:
                current = shutil.copytree(node.data, site.home / "current")
                damage(node.data, CLUSTER_METADATA, "older", older)
            site.expect_issue("remote-stray")
            site.await_tasks()
            with site.stopped():
                damage(node.data, CLUSTER_METADATA, "older", current)
        expect_intact(topic)


def await_suspension(site: Site, topic: Topic, retention_bytes: int) -> list[list[str]]:
    """Returns the two commands that the health issue offers. The broker must not have changed the setting."""
    commands = until("a suspension", lambda: re.findall(r"`ottla (config .*?)`", str(node_health.issues(site.first, "remote-storage"))))
    assert f" retention.bytes={retention_bytes} " in topic.tool("kafka-configs", "--describe", "--topic", topic.name)
    return [command.split() for command in commands]


def await_catalog(site: Site, retention_bytes: int) -> None:
    def count() -> int:
        return sum(f'"retention.bytes":"{retention_bytes}"' in path.read_text() for path in site.store.root.glob("*/*/topics-*.json"))

    until(f"every catalog has retention.bytes={retention_bytes}", lambda: count() == len(site.brokers))


@pytest.mark.parametrize("backup", ["stopped", "running", "recovered"])
def test_older_metadata_keeps_a_longer_retention(backup: str) -> None:
    """After the backup of a running node, its startup already repeats the offset of the lost change."""
    with running(f"before-retention-{backup}") as site:
        short, long = 8 * RECORD_BYTES, 1000 * RECORD_BYTES
        topic, older = site.tiered("events", {"retention.bytes": short}), site.home / "older"
        if backup == "stopped":
            site.back_up(older.name)
        else:
            shutil.copytree(site.first.data / CLUSTER_METADATA, older / CLUSTER_METADATA)
        topic.alter(f"retention.bytes={long}")
        topic.write(12)
        grow(topic)
        await_catalog(site, long)
        with site.keeping_objects(topic), site.stopped() as node:
            damage(node.data, CLUSTER_METADATA, "older", older)
            if backup == "recovered":
                recover = ["storage", "recover", "--config", node.directory / "ottla.properties", "--execute"]
                subprocess.run([os.environ["OTTLA_BIN"], *recover], check=True, stdout=subprocess.DEVNULL)
        await_suspension(site, topic, short)
        with site.keeping_objects(topic), site.stopped():
            pass
        with site.keeping_objects(topic), site.outage():
            with site.stopped():
                pass
            if backup == "recovered":
                # Local segments alone exceed the retention, for longer than a start waits for the catalog.
                topic.write(12)
                time.sleep(17)
        topic.verify(seconds=30)
        lengthen, confirm = await_suspension(site, topic, short)
        if backup == "stopped":
            with site.keeping_objects(topic):
                ottla(site.first, *lengthen)
                node_health.expect_resolved(site.first, "remote-storage")
            topic.alter(f"retention.bytes={short}")
        else:
            ottla(site.first, *confirm)
        until("the operator's decision applies", lambda: topic.offset(EARLIEST) > 0)


@pytest.mark.parametrize("before", ["untiered", "copy-disabled"])
def test_older_metadata_keeps_local_records(before: str) -> None:
    """Without copies, the log manager applies `retention.*`. The outage lets it run before the catalog is read."""
    with running(f"before-copies-{before}") as site:
        site.tiered("earlier")
        mode = {"remote.storage.enable": "false"} if before == "untiered" else {"remote.log.copy.disable": "true"}
        topic = site.topic("events", {**mode, "retention.bytes": RECORD_BYTES, "local.retention.bytes": RECORD_BYTES})
        older, long = site.back_up("older"), 1000 * RECORD_BYTES
        topic.alter(f"remote.storage.enable=true,remote.log.copy.disable=false,retention.bytes={long},local.retention.bytes=-2")
        await_catalog(site, long)
        topic.write(8)
        with site.outage():
            with site.stopped() as node:
                damage(node.data, CLUSTER_METADATA, "older", older)
            site.await_tasks()
        await_suspension(site, topic, RECORD_BYTES)
        site.await_tasks()
        assert topic.offset(EARLIEST) == 0, "the log start offset"


def test_a_returning_broker_accepts_a_shorter_retention() -> None:
    with running("shorter-retention", 3) as site:
        topic = site.tiered("events", {"retention.bytes": 1000 * RECORD_BYTES})
        await_catalog(site, 1000 * RECORD_BYTES)
        site.brokers[-1].stop()
        topic.alter(f"retention.bytes={RECORD_BYTES}")
        site.brokers[-1].start()
        await_catalog(site, RECORD_BYTES)


@pytest.mark.parametrize("role", ROLES)
def test_damaged_meta_properties(role: str) -> None:
    """The file never changes, so it has no older copy."""
    with running(f"meta-properties-{role}", 3) as site:
        topic = site.tiered("events")
        with site.keeping_objects(topic), site.stopped(role) as node:
            path = node.data / "meta.properties"
            content = path.read_bytes()
            for change in ("emptied", "deleted"):
                damage(node.data, path.name, change, site.home)
                done = subprocess.run(node.command(node.directory / "ottla.properties"), capture_output=True, text=True, timeout=30)
                assert (done.returncode, path.name in done.stderr) == (1, True), f"the start with the file {change}: {done.stderr}"
            path.write_bytes(content)
        tiering.wait_for_isr(site.cluster)
        expect_intact(topic)


def corrupt_first_segment(site: Site) -> Topic:
    """Creates a topic whose first record is corrupt on the leader only, and waits until it is tiered."""
    topic = site.topic("events")
    topic.write(1)
    flip_bit(next(site.first.data.glob("events-0/*.log")), RECORD_BYTES // 2)
    grow(topic)
    return topic


def test_a_follower_copies_a_segment_that_is_corrupt_on_the_leader() -> None:
    with running("corrupt-leader", 3) as site:
        corrupt_first_segment(site).verify()


def test_a_follower_copies_a_segment_that_the_leader_has_lost() -> None:
    with running("lost-segment", 3) as site:
        topic = site.topic("events", {"remote.storage.enable": "false"})
        topic.write(12)
        with site.stopped() as node:
            sorted(node.data.glob("events-0/*.log"))[1].unlink()
        tiering.wait_for_isr(site.cluster)
        assert topic.state().leader == node.id, "the leader"
        topic.alter("remote.storage.enable=true")
        expect_intact(topic)


def test_the_only_replica_copies_a_corrupt_segment_and_reports_it() -> None:
    with running("corrupt-replica") as site:
        topic = corrupt_first_segment(site)
        site.expect_issue("remote-object")
        topic.verify(start=3)


def test_the_only_replica_repairs_a_local_segment_from_remote_storage() -> None:
    with running("repair-from-remote") as site:
        topic = site.topic("events", {"local.retention.bytes": -2})
        topic.write(6)
        until("two copies", lambda: len(topic.objects(site.store, "manifest")) >= 2)
        site.await_tasks()
        with site.stopped() as node:
            first, second = sorted(node.data.glob("events-0/*.log"))[:2]
            originals = first.read_bytes(), second.read_bytes()
            flip_bit(first, RECORD_BYTES // 2)
            second.write_bytes(b"")
        site.await_tasks()
        topic.verify(seconds=30)
        assert (first.read_bytes(), second.read_bytes()) == originals, "the local segments"


def test_the_only_replica_reuses_no_offset_of_a_lost_end() -> None:
    with running("lost-end") as site:
        topic = site.tiered("events")
        end = topic.offset(LATEST)
        with site.stopped() as node:
            active = max(node.data.glob("events-0/*.log"))
            os.truncate(active, active.stat().st_size - 1)
        assert topic.offset(LATEST) == end, "the log end offset"
        site.expect_issue("corrupt-batch")
        site.expect_issue("remote-storage")
        assert active.exists(), "readers of a remote copy would skip the lost record"


def test_only_the_total_retention_deletes_during_an_outage() -> None:
    with running("outage") as site:
        limit = 8 * RECORD_BYTES
        unlimited, limited = site.tiered("unlimited"), site.tiered("limited", {"retention.bytes": limit})
        with site.outage():
            limited.write(30)
            until("retention.bytes holds", lambda: limited.local_bytes(site.first) < limit + 3 * RECORD_BYTES)
            expect_writes_stay_local(site, unlimited)
            assert limited.local_bytes(site.first) >= limit, "retention deleted too much"
        expect_intact(unlimited)
        limited.wait_until_tiered()
        limited.verify(limited.offset(EARLIEST))


def test_records_expire_after_a_restart_during_an_outage() -> None:
    with running("restart-in-outage") as site:
        topic = site.tiered("events")
        copied = topic.offset(EARLIEST_LOCAL)
        with site.outage():
            with site.stopped():
                pass
            topic.write(6)
            topic.alter("retention.ms=1000")
            until("local segments expire", lambda: min(topic.segments(site.first)) > copied, 40)


@pytest.mark.parametrize("change", ["deleted", "older"])
def test_the_snapshot_repairs_the_only_metadata_log(change: str) -> None:
    with running(f"only-metadata-log-{change}") as site:
        topic = site.tiered("events")
        older = site.back_up("older")
        grow(topic)
        with site.keeping_objects(topic):
            with site.stopped() as node:
                damage(node.data, BROKER_FILES["metadata-log"], change, older)
            expect_intact(topic)
            # Now the metadata topic alone must name every segment.
            with site.stopped():
                damage(node.data, "remote-log-metadata-*", "deleted", older)
            topic.verify(seconds=30)


def test_the_only_replica_continues_after_the_remote_segments() -> None:
    with running("lost-directory") as site:
        topic = site.tiered("events")
        copied = topic.offset(EARLIEST_LOCAL)
        with site.keeping_objects(topic), site.stopped() as node:
            shutil.rmtree(node.data / "events-0")
        eventually(f"the log ends at {copied}", lambda: topic.offset(LATEST), copied)
        del topic.committed[0][copied:]
        expect_intact(topic)


def test_disabling_completes_after_its_consent_is_removed() -> None:
    with running("disabled") as site:
        topic = site.tiered("events")
        with site.outage():
            topic.alter("remote.storage.enable=false,remote.log.delete.on.disable=true")
            site.expect_issue("remote-storage")
            topic.tool("kafka-configs", "--alter", "--topic", topic.name, "--delete-config", "remote.log.delete.on.disable")
            site.first.stop()
        site.first.start()
        site.expect_no_objects(topic)


def test_a_topic_deletion_survives_a_kill() -> None:
    with running("killed") as site:
        topic = site.tiered("events")
        # The outage keeps the broker from finishing before the kill.
        with site.outage():
            topic.delete()
            site.first.kill()
        site.first.start()
        site.expect_no_objects(topic)


@pytest.mark.parametrize(("group", "role"), list(product(PARTITION_FILES, ROLES)))
def test_damaged_partition(group: str, role: str) -> None:
    """One restart covers every case, each in a topic of its own."""
    patterns = PARTITION_FILES[group]
    cases = list(product(patterns, CHANGES))
    with running(f"partition-{group}-{role}", 3) as site, ThreadPoolExecutor(len(cases)) as pool:
        topics = list(pool.map(site.tiered, map("-".join, cases)))
        # The restart also begins a leader epoch that the copy lacks.
        older = site.back_up("older")
        list(pool.map(grow, topics))
        with site.keeping_objects(*topics):
            with site.stopped(role) as node:
                for (kind, change), topic in zip(cases, topics):
                    damage(node.data, f"{topic.name}-0{patterns[kind]}", change, older)
            tiering.wait_for_isr(site.cluster)
            if group == "state":
                assert {topic.state().leader == node.id for topic in topics} == {role == "leader"}, "leadership"
            list(pool.map(expect_intact, topics))


def test_the_only_replica_keeps_its_objects_after_any_damage() -> None:
    patterns = PARTITION_FILES["state"] | PARTITION_FILES["records"]
    cases = list(product(patterns, CHANGES))
    with running("only-replica") as site, ThreadPoolExecutor(len(cases)) as pool:
        topics = list(pool.map(site.tiered, map("-".join, cases)))
        older = site.back_up("older")
        list(pool.map(grow, topics))
        with site.keeping_objects(*topics):
            with site.stopped() as node:
                for (kind, change), topic in zip(cases, topics):
                    damage(node.data, f"{topic.name}-0{patterns[kind]}", change, older)
            # No segment with lost records is uploaded until an operator discards them.
            with site.stopped():
                for name in ("segments-emptied", "segments-older", "directory-older"):
                    discard = [os.environ["OTTLA_BIN"], "log", "discard", node.data / f"{name}-0", "--execute"]
                    subprocess.run(discard, check=True, stdout=subprocess.DEVNULL)
            list(pool.map(grow, topics))
        assert [topic.name for topic in topics if topic.offset(EARLIEST)] == [], "topics whose log start offset advanced"
        list(pool.map(Topic.verify, [topic for (kind, _), topic in zip(cases, topics) if kind in PARTITION_FILES["state"]]))


@pytest.mark.parametrize("role", ROLES)
def test_damaged_broker_files(role: str) -> None:
    """Each kind needs a cluster of its own, which mostly waits."""
    with ThreadPoolExecutor(len(BROKER_FILES)) as pool:
        list(pool.map(lambda kind: restart_with_each_change(kind, role), BROKER_FILES))


def restart_with_each_change(kind: str, role: str) -> None:
    with running(f"{kind}-{role}", 3) as site:
        topic = site.tiered("events")
        older = site.back_up("older")
        grow(topic)
        with site.keeping_objects(topic):
            for change in CHANGES:
                with site.stopped(role) as node:
                    damage(node.data, BROKER_FILES[kind], change, older)
                tiering.wait_for_isr(site.cluster)
                expect_intact(topic)
