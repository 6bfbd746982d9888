"""The recovery commands fail where their evidence is absent, stale or hidden, and their reports state their limits."""

import os
import re
import shutil
import subprocess

import pytest

from harness.broker import CLUSTER_ID
from harness.nodes import node_health
from harness.stores.object_store import Directory
from harness.tiered import remote, rounds, tiering
from harness.tiered.remote_source import OWN, await_catalog, located, ottla, plain, run_printed, single, source, write_singly
from harness.tiered.tiered_topic import LATEST, SECONDS, Topic
from harness.waiting import eventually, until

pytestmark = [pytest.mark.tier("system"), pytest.mark.timeout(600)]

TAKE = ("--all", OWN, "--fence-running-cluster", CLUSTER_ID)
PREFIX = "rsm.config.key.prefix"


def unknown(name):
    return {"code": 1, "error": f"--accept-unknown {name}"}


def restart(node, settings):
    node.stop()
    node.settings |= settings
    node.start()


def storage(node, *words, code=0):
    line = [os.environ["OTTLA_BIN"], "storage", *map(str, words), "--config", node.directory / "ottla.properties"]
    done = subprocess.run(line, capture_output=True, text=True, timeout=SECONDS)
    assert done.returncode == code, done.stderr
    return done.stdout + done.stderr


def test_a_broker_on_the_old_store_is_named_although_its_settings_are_hidden(tmp_path):
    old, new = tmp_path / "old", tmp_path / "new"
    old.mkdir()
    settings = {
        "remote.log.storage.system.enable": "true", "rsm.config.storage.root": old, "rsm.config.chunk.size": 1 << 18,
        "remote.log.storage.manager.class.name": "io.aiven.kafka.tieredstorage.RemoteStorageManager",
        "rsm.config.storage.backend.class": "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
    }
    with single("hidden", settings) as node:
        write_singly(topic := Topic([node], "ledger"), 11)
        await_catalog(Directory(old), topic)
        remote.run(node, "verify")
        shutil.copytree(old, new)
        moved = ("--set", f"rsm.config.storage.root={new}")
        remote.run(node, "verify", *moved, code=1, error="broker 1 uses another store")
        remote.run(node, "verify", *moved, "--accept-unknown=broker-store", code=1, error="broker 1 uses another store")
        remote.run(node, "restore", "--all", OWN, *moved, **unknown("broker-address"))
        restart(node, {"rsm.config.storage.root": new})
        remote.run(node, "verify")


@pytest.mark.parametrize("prefix", ["old/", "new/"])
def test_a_verified_move_after_a_takeover_needs_no_old_object(prefix):
    with source("moving", {PREFIX: "old/"}) as (old, store, topic), single("moved", {**located(store), PREFIX: prefix}) as node:
        old.kill()
        remote.restore(node, *TAKE, "--set", f"{PREFIX}=old/", state="restored")
        rounds.await_catalog_update(node)
        node.stop()
        shutil.copytree(store.root / "old", store.root / "new", dirs_exist_ok=True)
        restart(node, {PREFIX: "new/"})
        if prefix == "new/":
            remote.run(node, "verify", **unknown("key-prefix"))
            verify = ("verify", "--download", "--accept-unknown=key-prefix")
            remote.run(node, *verify)
            path = min(store.root.glob("old/ledger-*/0/*.log"))
            path.write_bytes(path.read_bytes()[:-9] + b"corrupted")
            remote.run(node, *verify, code=1, error=f"{path.relative_to(store.root)} is corrupt")
            with single("third", {**located(store), PREFIX: "old/"}) as third:
                remote.restore(third, *TAKE, state="skipped", **unknown("owner"))
        else:
            remote.run(node, "verify", "--download")
            shutil.rmtree(store.root / "old")
            assert remote.read(remote.moved(topic, [node])) == plain(0, 40)


@pytest.mark.parametrize("rehearsal", ["stopped", "untiered"])
def test_an_undo_needs_a_new_owner_that_describes_its_partitions(rehearsal):
    with source("undoing") as (old, store, topic), single("silent", located(store)) as node:
        remote.restore(node, *TAKE, state="restored")
        if rehearsal == "untiered":
            ottla(node, "config", "set", "topic", "ledger", "remote.storage.enable=false", "remote.log.delete.on.disable=true")
            rounds.await_catalog_update(node)
            with single("bystander", located(store)) as third:
                remote.run(third, "restore", "--all", **unknown("skipped-topics"))
        else:
            rounds.await_catalog_update(node)
            node.stop()
        remote.restore(old, "--all", OWN, state="skipped", **unknown("appends"))
        remote.restore(old, "--all", OWN, "--accept-unknown=appends", state="rebuilt")
        write_singly(topic, 10)
        topic.verify()


def test_an_idle_new_owner_also_describes_its_partitions_without_segments():
    with source("sparse") as (old, store, _), tiering.running("remote-restore-sparse-target", located(store)) as cluster:
        ottla(old, "topic", "alter", "ledger", "-p", 3)
        rounds.await_catalog_update(old)
        remote.restore(cluster.brokers[0], *TAKE, state="restored")
        remote.restore(old, "--all", OWN, state="rebuilt")


def test_the_store_of_a_stopped_broker_is_unknown(tmp_path):
    with tiering.running("remote-restore-stopped", located(Directory(tmp_path))) as cluster:
        node, _, last = cluster.brokers
        last.stop()
        cluster.settle()
        remote.run(node, "verify", **unknown("fenced-broker"))
        remote.run(node, "verify", "--accept-unknown=fenced-broker", error="broker 3 is fenced")


def test_the_records_that_an_undo_gave_up_are_not_restored():
    with source("giving-up") as (old, store, topic), single("given-up", located(store)) as node, single("heir", located(store)) as heir:
        remote.restore(node, *TAKE, state="restored")
        write_singly(remote.moved(topic, [node]), 11)
        rounds.await_catalog_update(node)
        remote.restore(old, "--all", OWN, "--allow-incomplete", state="rebuilt", code=1, error="has appended")
        old.kill()
        remote.restore(heir, "--all", state="skipped", code=1, error="conflict in partition 0")
        assert "offsets 40 to 49" in str(remote.restore(heir, "--all", "--history", "latest", state="read-only")["notes"])
        assert remote.read(remote.moved(topic, [heir])) == plain(0, 40)


def test_absent_first_segments_near_the_retention_limit_are_unknown():
    with source("limited") as (old, store, _), single("shortened", located(store)) as node:
        ottla(old, "topic", "alter", "ledger", "-c", "retention.bytes=5000000", "-c", "retention.ms=3600000")
        rounds.await_catalog_update(old)
        old.kill()
        for path in store.root.glob("ledger-*/0/00000000000000000000-*"):
            path.unlink()
        remote.restore(node, "--all", state="skipped", **unknown("log-start"))
        notes = str(remote.restore(node, *TAKE, "--accept-unknown=log-start", state="restored")["notes"])
        assert "retention.ms=3600000, the restored records expire from" in notes
        assert "keeps the restored objects (2.9 MiB)" in notes


def test_a_restored_node_names_the_later_records_and_delays_only_existing_ones():
    with source("nightly") as (node, store, topic):
        Topic([node], "brief", {"remote.storage.enable": "false", "retention.ms": 3_600_000}).write(1)
        storage(node, "backup", "--to", backup := node.directory / "backup")
        write_singly(topic, 20)
        node.kill()
        shutil.rmtree(node.data)
        restore = ("restore", "--from", backup, "--take-over-remote-storage")
        assert "--accept-unknown store" in storage(node, *restore, "--set", f"{PREFIX}=mistyped/", code=1)
        report = storage(node, *restore)
        assert "ledger-0: the store has the offsets 45 to 59" in report
        assert f"ottla -b {node.address} topic alter --resume-retention -- brief" in report
        node.start()
        write_singly(topic, 10)
        options, name = re.search(r"`ottla -b \S+ remote restore (.*) --config FILE -- (\S+)`", report).groups()
        remote.restore(node, name, *options.split(), state="read-only")
        assert remote.read(remote.moved(topic, [node], "ledger-later")) == plain(0, 60)
        run_printed(node, re.search(r"`(ottla \S+ \S+ topic trim-prefix [^`]*)`", report)[1])

        write_singly(later := Topic([node], "new"), 11)
        for one in (topic, later):
            ottla(node, "topic", "trim-prefix", one.name, "--offset", one.offset(LATEST), "--execute")
        eventually("the new topic's objects", lambda: later.objects(store), {}, SECONDS)
        eventually("the retained megabytes", lambda: remote.run(node, "verify", "ledger")["kept_bytes"] // 1_000_000, 4, SECONDS)
        for path in store.root.glob("ledger-*/0/000000000000000000[0-3]0-*"):
            path.unlink()  # The end of the deletion delay does this.
        restart(node, {})
        assert remote.read(remote.moved(topic, [node], "ledger-later"), start=45) == plain(45, 60)
        ottla(node, "topic", "backup", "ledger-later", "--to", node.directory / "records")


def test_a_suspension_hides_no_longer_retention_of_the_catalog():
    with source("raised") as (node, store, topic):
        topic.alter("retention.ms=7200000")
        rounds.await_catalog_update(node)
        storage(node, "backup", "--to", backup := node.directory / "backup")
        topic.alter("retention.ms=-1")
        rounds.await_catalog_update(node)
        node.kill()
        shutil.rmtree(node.data)
        report = storage(node, "restore", "--from", backup, "--take-over-remote-storage")
        assert "topic alter --resume-retention -- ledger" in report
        node.start()
        until("the health issue", lambda: "ottla config set topic ledger retention.ms=-1" in node_health.page(node, "/readyz"))


def test_a_read_only_copy_of_a_deleted_topic_names_its_deadline():
    with source("lost") as (old, store, topic), single("mistaken", located(store)) as node:
        old.kill()
        topic_id = remote.restore(node, *TAKE, state="restored")["id"]
        ottla(node, "topic", "delete", "ledger")
        notes = " ".join(remote.restore(node, "ledger", "--topic-id", topic_id, state="read-only")["notes"])
        assert re.search(r"deleted 4 of its segments, and keeps their objects only until 2\d{3}-", notes), notes
        backup = node.directory / "records"
        run_printed(node, re.search(r"`(ottla \S+ \S+ topic backup [^`]*)`", notes)[1].replace("DIRECTORY", str(backup)))
        ottla(node, "topic", "delete", "ledger")
        for path in store.root.glob("ledger-*/0/*"):
            path.unlink()  # The end of the deletion delay does this.
        ottla(node, "topic", "restore", "--from", backup)
        assert remote.read(remote.moved(topic, [node])) == plain(0, 40)


def test_an_undo_rejects_the_partition_count_of_a_corrupt_key():
    with source("corrupt-key") as (old, store, _), single("taker", located(store)) as node:
        remote.restore(node, *TAKE, state="restored")
        segment = min(store.root.glob("ledger-*/0/*.log"))
        (stray := segment.parent.with_name("2000000000")).mkdir()
        shutil.copy(segment, stray)
        remote.restore(old, "--all", OWN, "--allow-incomplete", state="skipped", code=1, error="cannot have 2000000001 partitions")
        shutil.rmtree(stray)
        remote.restore(old, "--all", OWN, state="rebuilt")


def test_a_recovery_advises_no_takeover_of_another_clusters_topic():
    with source("recovering") as (old, store, _), single("neighbor", located(store)) as node:
        storage(old, "backup", "--to", backup := old.directory / "backup")
        for topic in (Topic([old], "later"), Topic([node], "foreign")):
            write_singly(topic, 11)
            await_catalog(store, topic)
        remote.restore(node, "ledger", *TAKE[1:], state="restored")
        rounds.await_catalog_update(node)
        old.kill()
        shutil.rmtree(old.data)
        report = storage(old, "restore", "--from", backup, "--take-over-remote-storage", "--ignore-running-cluster", CLUSTER_ID)
        assert re.findall(r"remote restore --topic-id [^`]* -- (\S+)`", report) == ["later"], report
