"""`ottla remote` after an operator's mistake: takeovers beside a running owner, several histories, and incomplete stores."""

import json
import os
import re
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from harness.broker import CLUSTER_ID, Broker
from harness.nodes import node_health
from harness.stores.object_store import PREFIX, Directory, Minio
from harness.tiered import remote, rounds
from harness.tiered.remote_source import OWN, await_catalog, located, ottla, plain, single, source, write_singly
from harness.tiered.tiered_topic import LATEST, SECONDS, Topic
from harness.waiting import eventually, until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("minio"), pytest.mark.timeout(600)]

FENCE = ("--fence-running-cluster", CLUSTER_ID)
# The catalog says nothing about segments that are younger than this.
DESCRIPTION_LAG_SECONDS = 3


def attempt(node: Broker, *words: object) -> subprocess.CompletedProcess[str]:
    return subprocess.run(remote.command(node, *words), capture_output=True, text=True, timeout=SECONDS)


@pytest.mark.parametrize("rehearsal", ["untouched", "written"])
def test_a_mistaken_takeover_is_rejected_or_undone(rehearsal: str) -> None:
    with source("mistaken") as (old, store, original), single("rehearsal", located(store)) as node, ThreadPoolExecutor(1) as pool:
        rejection = pool.submit(remote.restore, node, "--all", OWN, state="skipped", code=1, error=" ".join(FENCE))
        while not rejection.done():
            original.write(1)
            time.sleep(0.3)
        rejection.result()
        original.wait_until_tiered()
        remote.restore(node, "--all", OWN, *FENCE, state="restored")
        until("the idle owner reports the takeover", lambda: OWN in str(node_health.issues(old, "remote-storage")))
        remote.run(old, "verify", code=1, error="has taken over topic ledger")
        remote.restore(old, "--all", state="skipped", code=1, error="take it back")
        if rehearsal == "written":
            topic = remote.moved(original, [node])
            topic.send(topic.producer(), 1)
            ottla(node, "topic", "trim-prefix", "ledger", "--offset", topic.offset(LATEST), "--execute")
            remote.restore(old, "--all", OWN, state="skipped", code=1, error="has appended to partition 0")
            topic.delete()
            [listed] = remote.run(node, "list")
            remote.run(node, "strays", "--delete", listed["id"], "--execute", code=1, error="deletion delay")
            rounds.await_catalog_update(old, node)
            remote.restore(node, "ledger", "--topic-id", listed["id"], "--as", "kept", state="read-only")
            assert remote.read(remote.moved(original, [node], "kept"))[:40] == plain(0, 40)
        remote.restore(old, "--all", OWN, state="rebuilt")
        write_singly(original, 15)
        original.verify()
        node_health.expect_resolved(old, "remote-storage")


@pytest.mark.parametrize("command", ["restore", "recover"])
def test_a_restored_node_spares_the_running_original(command: str) -> None:
    with source(f"cloned-{command}") as (old, store, original), single(f"clone-{command}", located(store)) as clone:
        def storage(node: Broker, *words: object) -> subprocess.Popen[str]:
            line = [os.environ["OTTLA_BIN"], "storage", *map(str, words), "--config", node.directory / "ottla.properties"]
            return subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)

        backup, objects = old.directory / "backup", original.objects(store)
        assert storage(old, "backup", "--to", backup).wait(SECONDS) == 0
        clone.stop()
        shutil.rmtree(clone.data)
        if command == "restore":
            words = ("restore", "--from", backup, "--take-over-remote-storage")
            rejected = storage(clone, *words)
            while rejected.poll() is None:
                original.write(1)
                time.sleep(0.3)
            assert f"--ignore-running-cluster {CLUSTER_ID}" in rejected.communicate()[1]
            assert (rejected.returncode, clone.data.exists()) == (1, False)
            assert storage(clone, *words, "--ignore-running-cluster", CLUSTER_ID).wait(SECONDS) == 0
        else:
            shutil.copytree(backup / "1", clone.data)
            assert storage(clone, "recover", "--execute").wait(SECONDS) == 0
        clone.start()
        [listed] = remote.run(clone, "list")
        remote.moved(original, [clone]).delete()
        until("the clone handles the deletion", lambda: "the objects of remote" in clone.log.read_text())
        original.verify()
        remote.run(clone, "strays", "--delete", listed["id"], "--execute", code=1, error="deletion delay")
        clone.stop()
        old.stop()
        old.start()
        eventually("the original rewrites its catalog", lambda: attempt(old, "restore", "ledger", "--as", "x", "--dry-run").returncode, 0)
        old.stop()
        clone.start()
        ottla(clone, "config", "unset", "broker", "default", "ottla.remote.storage.kept.until")
        until("the delay ends", lambda: not objects.keys() & original.objects(store).keys())


def test_a_topic_with_an_open_transaction_is_taken_back() -> None:
    with source("open") as (old, store, original), single("aborting", located(store)) as node:
        original.write_transactions(1)
        copied, _ = remote.tear_a_transaction(original)
        served = remote.read(original)
        remote.restore(node, "--all", OWN, *FENCE, state="restored")
        assert remote.read(remote.moved(original, [node])) == copied
        rounds.await_catalog_update(old, node)
        remote.restore(old, "--all", OWN, state="rebuilt")
        assert remote.read(original) == served
        remote.run(old, "verify", "--download")


@pytest.mark.parametrize("kind", ["directory", "s3"])
def test_concurrent_takeovers_leave_one_owner(kind: str) -> None:
    with TemporaryDirectory() as root, Minio() as minio, ThreadPoolExecutor(5) as pool:
        store = minio if kind == "s3" else Directory(Path(root))
        settings = minio.settings() if kind == "s3" else {"ottla.remote.storage.url": root}
        with single("contested", settings) as old:
            for name in "abcd":
                write_singly(contested := Topic([old], name), 11)
            rounds.await_catalog_update(old)
        with single("winner", settings) as one, single("rival", settings) as other:
            runs = list(pool.map(lambda node, name: attempt(node, "restore", name, OWN, *FENCE), [one] * 4 + [other], "abcdd"))
            assert [run.stderr for run in runs[:3] if run.returncode] == [], "failures"
            identities = [store.read(key) for key in store.all_objects() if key.endswith("identity.json")]
            fences = [json.loads(identity)["transferred_topics"] for identity in identities]
            assert max(map(len, fences)) == 4, "fences of the original cluster"
            # A rival that loses before it creates the topic needs no fence, and its identity may appear after the winner's last listing.
            owners = remote.owners(contested, [one, other], lambda key: store.read(f"{PREFIX}/{key}" if kind == "s3" else key))
            assert len(owners) <= 1, f"two clusters own topic d: {fences}"


def test_all_topics_come_from_one_cluster() -> None:
    with source("shared") as (_, store, _), single("sharing", located(store)) as neighbor, single("chooser", located(store)) as node:
        write_singly(own := Topic([neighbor], "own"), 11)
        await_catalog(store, own)
        done = attempt(node, "restore", "--all", OWN)
        clusters = {topic: name for name, topic in re.findall(r"--source-cluster (\S+) has (\w+)", done.stderr)}
        assert (done.returncode, sorted(clusters)) == (1, ["ledger", "own"]), done.stderr
        assert remote.restore(node, "--all", "--source-cluster", clusters["own"], state="read-only")["topic"] == "own"


# The catalog reveals a second history that is shorter than the first. Only the records reveal a longer one.
@pytest.mark.parametrize(("name", "copied", "evidence"), [
    pytest.param("plain", 90, "within the offsets 40 to 49", id="plain"),
    pytest.param("compressed", 90, "within the offsets 40 to 49", id="compressed"),
    pytest.param("shorter", 60, "offsets 70 to 79) as copied", id="shorter"),
])
def test_two_histories_with_equal_epochs_are_a_conflict(name: str, copied: int, evidence: str) -> None:
    settings = {"rsm.config.compression.enabled": name == "compressed"}
    with source(f"forked-{name}", settings) as (old, store, topic), single(f"chosen-{name}", located(store)) as node:
        old.stop()
        snapshot = shutil.copytree(old.data, old.directory / "snapshot")
        old.start()
        write_singly(topic, 40)
        discarded = remote.read(topic)[:80]
        old.stop()
        shutil.rmtree(old.data)
        snapshot.rename(old.data)
        old.start()
        write_singly(topic, 2)
        remote.restore(old, "--all", state="skipped", code=1, error="records that differ from the leader")
        time.sleep(DESCRIPTION_LAG_SECONDS)
        write_singly(topic, copied - 42)
        served = remote.read(topic)
        await_catalog(store, topic)
        remote.run(old, "verify")
        report = remote.restore(node, "--all", "--allow-incomplete", state="skipped", code=1, error="conflict in partition 0")
        assert evidence in report["problems"][0]
        [older] = re.findall(r"--history (\S+) \(up to offset 79", report["problems"][0])
        for history, records in ((older, discarded), ("latest", served[:copied])):
            remote.restore(node, "--all", "--history", history, state="read-only")
            assert remote.read(remote.moved(topic, [node])) == records, history
        old.stop()
        for path in [*old.data.glob("remote-log-metadata-*"), *old.data.glob("__remote_log_metadata-*/0*")]:
            path.unlink()
        old.start()
        remote.run(old, "verify", code=1, error=f"no segment for the offsets 0 to {copied - 1}")
        remote.restore(old, "--all", state="skipped", code=1, error="--history latest")
        remote.restore(old, "--all", "--history", "latest", state="rebuilt")
        assert remote.read(topic) == served


def test_a_lost_remote_segment_is_found_without_a_consumer() -> None:
    with source("verified", {"ottla.remote.storage.check.interval.ms": 1000}) as (node, store, topic):
        assert remote.run(node, "verify", "--download")["segments"] == 4
        copy = shutil.copytree(store.root, node.directory / "copy")
        remote.run(node, "verify", "--url", copy, code=1, error="--copy")
        for key in list(topic.objects(store))[3:6]:
            content = (path := copy / key).read_bytes()
            for changed, flags in ((content[:-1], []), (content[:-9] + bytes(byte ^ 0x55 for byte in content[-9:]), ["--download"])):
                path.write_bytes(changed)
                remote.run(node, "verify", "--url", copy, "--copy", *flags, code=1, error=key)
            path.write_bytes(content)
        remote.run(node, "verify", "--url", copy, "--copy")
        lost = min(topic.objects(store, ".log"))
        (store.root / lost).unlink()
        assert lost in str(until("a health issue", lambda: node_health.issues(node, "remote-object")))
        remote.run(node, "verify", "ledger", code=1, error=lost)
        shutil.copy(copy / lost, store.root / lost)
        node_health.expect_resolved(node, "remote-object")
        assert remote.read(topic) == plain(0, 45)
