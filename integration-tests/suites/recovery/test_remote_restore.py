"""`ottla remote`: restores from a bucket, rebuilds the remote log metadata, and deletes stray segments."""

import json
import os
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from confluent_kafka import KafkaError, KafkaException

from harness.broker import CLUSTER_ID
from harness.cluster import random_uuid
from harness.stores.object_store import Minio
from harness.tiered import remote, rounds, tiering
from harness.tiered.remote_source import OWN, await_catalog, commit, committed, located, member, ottla, plain, run_printed, single, source
from harness.tiered.tiered_topic import EARLIEST, EARLIEST_LOCAL, LATEST, SECONDS, Topic
from harness.waiting import until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("java", "minio"), pytest.mark.timeout(600)]

METADATA = "__remote_log_metadata"
METADATA_RETENTION = "rlmm.config.remote.log.metadata.topic.retention.ms"


def drill(store: Minio, original: Topic, records: remote.Records) -> None:
    rounds.await_catalog_update(*original.nodes)
    # The listing has each object's ETag and time.
    before = store.call("GET", query={"list-type": "2"})
    with single("drill", store.settings()) as node:
        remote.restore(node, "--all", "--dry-run", "--verify", state="planned")
        ids = {remote.restore(node, "--all", state="read-only")["id"] for _ in range(2)}
        assert len(ids) == 2, "topic ids of two drills"
        topic = remote.moved(original, [node])
        remote.verify(topic, records)
        assert committed(topic, "billing") == [5, 6], "offsets"
        try:
            topic.write(1)
            raise AssertionError("a read-only topic accepted a record")
        except KafkaException as error:
            assert error.args[0].code() == KafkaError.POLICY_VIOLATION
        ottla(node, "topic", "trim-prefix", topic.name, "--offset", 30, "--execute")
        topic.delete()
        until("the borrowed segments are forgotten", lambda: not ids & {row["id"] for row in remote.run(node, "strays")})
    assert store.call("GET", query={"list-type": "2"}) == before, "the bucket after the drill"


def resumes(topic: Topic, group: str, offsets: list[int], records: remote.Records) -> None:
    want = [(partition, offset) for partition, offset, _ in records if offset >= offsets[partition]]
    with member(topic, group) as consumer:
        consumer.subscribe([topic.name])
        assert sorted((one.partition(), one.offset()) for one in consumer.consume(len(want), SECONDS)) == want, f"the records of {group}"


def test_three_nodes_lose_all_disks_twice() -> None:
    with Minio() as store:
        with tiering.running("remote-restore-first", store.settings()) as cluster:
            topic = Topic(cluster.brokers, "ledger", {"retention.ms": 3_600_000}, [(1, 2, 3), (2, 3, 1)])
            Topic(cluster.brokers, "table", {"remote.storage.enable": "false", "cleanup.policy": "compact"})
            for replicas in ((2, 3, 1), (3, 1, 2)):
                topic.write_transactions(2)
                topic.move_to(*replicas)
            records, ends = remote.tear_a_transaction(topic)
            tails = [topic.offset(LATEST, index) for index in topic.partitions]
            commit(topic, "billing", [5, 6])
            commit(topic, "ahead", tails)
            await_catalog(store, topic, billing=[5, 6], ahead=tails)
            drill(store, topic, records)
        with tiering.running("remote-restore-second", store.settings()) as cluster:
            node, topic = cluster.brokers[0], remote.moved(topic, cluster.brokers)
            [listed] = remote.run(node, "list")
            result = remote.run(node, "restore", "--all", OWN)
            [report] = result["topics"]
            assert (report["state"], report["id"], listed["offsets"]) == ("restored", listed["id"], sum(ends))
            assert "topic table was compacted" in result["skipped"][0]
            assert [(one["uncopied"], len(one["aborted_transactions"])) for one in report["partitions"]] == [
                ({"start": end, "end": tail}, 1) for end, tail in zip(ends, tails)
            ], "the tails and the aborted transactions"
            remote.verify(topic, records)
            resumes(topic, "billing", [5, 6], records)
            assert committed(topic, "ahead") == ends, "lowered offsets"
            assert " retention.ms=-1" in topic.tool("kafka-configs", "--describe", "--topic", topic.name)
            assert report["confirm_retention"].endswith(" topic alter -c retention.ms=3600000 -c local.retention.ms=-2 -- ledger")
            run_printed(node, report["confirm_retention"])
            ottla(node, "topic", "alter", "ledger", "-c", "retention.ms=50min")
            topic.committed = [[number for partition, _, number in records if partition == index] for index in topic.partitions]
            topic.move_to(*reversed(topic.state().replicas))
            topic.write_transactions(2)
            topic.verify()
            records, ends = remote.tear_a_transaction(topic)
            commit(topic, "billing", [8, 9])
            commit(topic, "later", [1, 1])
            await_catalog(store, topic, billing=[8, 9], later=[1, 1])
        with single("third", store.settings()) as node:
            topic = remote.moved(topic, [node])
            remote.restore(node, "ledger", OWN, state="skipped", code=1, error="--replication-factor")
            remote.restore(node, "ledger", state="read-only")
            remote.restore(node, "ledger", OWN, "--replication-factor", 1, "--deletion-delay", "1s", state="restored")
            remote.verify(topic, records)
            assert committed(topic, "billing") == [8, 9], "the second cluster's offsets"
            topic.delete()
            until("the owner deletes the objects", lambda: not store.objects(), SECONDS)


def test_absent_first_segments_and_catalog_objects_are_damage() -> None:
    with source("absent") as (old, store, original), single("absent-target", located(store)) as node:
        ottla(old, "topic", "alter", original.name, "-c", "retention.ms=604800000")
        rounds.await_catalog_update(old)
        old.stop()
        for pattern, error in (("ledger-*/0/00000000000000000000-*", "offsets 0 to 9"), ("*/*/offsets-*", "offsets-1.json is missing")):
            for path in store.root.glob(pattern):
                path.unlink()
            done = subprocess.run(remote.command(node, "restore", "ledger", OWN), capture_output=True, text=True, timeout=SECONDS)
            assert done.returncode == 1, pattern
            assert error in done.stderr


def test_the_topic_limits_are_checked_before_any_topic_is_restored() -> None:
    limits = {"ottla.topic.partitions.max": 1, "ottla.topic.replication.factor.min": 2}
    with source("limits") as (old, store, _), tiering.running("remote-restore-limits-target", {**located(store), **limits}) as cluster:
        wide = Topic([old], "wide", replicas=[[1], [1]])
        wide.write(50)
        wide.wait_until_tiered()
        await_catalog(store, wide)
        old.stop()
        node = cluster.brokers[0]
        remote.run(node, "restore", "--all", OWN, "-r", 2, code=1, error="nothing was restored: topic wide: partition count 2 is above")
        remote.run(node, "restore", "ledger", OWN, code=1, error="nothing was restored: topic ledger: replication factor 1 is below")
        remote.restore(node, "ledger", OWN, "-r", 2, state="restored")


def test_a_restore_waits_for_the_second_object_of_a_new_catalog() -> None:
    with source("half-catalog") as (old, store, original), single("half-catalog-target", located(store)) as node:
        old.stop()
        [offsets] = store.root.glob("*/*/offsets-1.json")
        upload = offsets.rename(store.root / "upload")
        command = remote.command(node, "restore", "ledger")
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as restore:
            assert any("for a broker to upload" in line for line in restore.stderr), "the restore did not wait"
            upload.rename(offsets)
            assert restore.wait(SECONDS) == 0
        assert committed(remote.moved(original, [node]), "billing") == [7]


@pytest.mark.parametrize("target", ["new", "identified"])
def test_a_takeover_from_a_copy_of_the_store_is_rejected(target: str) -> None:
    with source("copy") as (_, store, _), single("copy-target", located(store)) as node, TemporaryDirectory() as home:
        if target == "identified":
            own = Topic([node], "own")
            own.write(25)
            own.wait_until_tiered()
            await_catalog(store, own)
        copy = shutil.copytree(store.root, Path(home, "copy"))
        command = [os.environ["OTTLA_BIN"], "remote", "restore", "ledger", OWN, "-b", node.address, "--url", str(copy)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS)
        assert done.returncode == 1, done.stderr
        assert "which is another store" in done.stderr


def test_a_former_owner_without_an_identity_stops() -> None:
    with source("no-identity") as (old, store, original), single("no-identity-target", located(store)) as node:
        old.stop()
        owner = next(store.root.glob("*/*/topics-*")).parent
        (owner / "identity.json").unlink()
        remote.restore(node, "ledger", OWN, state="restored")
        before = store.objects()
        old.start()
        until("the identity", (owner / "identity.json").exists, SECONDS)
        original.delete()
        rounds.await_catalog_update(old)
        assert store.objects() == before, "the objects after the former owner's deletion"


def test_a_partition_without_segments_continues_at_its_log_start() -> None:
    with source("expired") as (old, store, original), tiering.running("remote-restore-expired-target", located(store)) as cluster:
        ottla(old, "topic", "trim-prefix", original.name, "--offset", 43, "--execute")
        await_catalog(store, original)
        until("the segments are deleted", lambda: not store.objects(), SECONDS)
        old.stop()
        topic = remote.moved(original, cluster.brokers)
        remote.restore(cluster.brokers[0], "ledger", OWN, "-r", "3", state="restored")
        topic.write(1)
        assert (topic.offset(EARLIEST), topic.offset(LATEST)) == (43, 44)


def test_an_interrupted_restore_continues_and_the_former_owner_stops() -> None:
    with source("interrupted") as (old, store, original), single("continued", located(store)) as node:
        ottla(old, "topic", "trim-prefix", "ledger", "--offset", 13, "--execute")
        commit(original, "audit", [20])
        await_catalog(store, original, audit=[20])
        topic = remote.moved(original, [node])
        # An active member keeps every run from finishing.
        with member(Topic([node], "other", {"remote.storage.enable": "false"}), "billing") as consumer:
            consumer.subscribe(["other"])
            until("the member joins", lambda: (consumer.poll(0.1), consumer.assignment())[1])
            command = remote.command(node, "restore", "ledger", OWN, "--fence-running-cluster", CLUSTER_ID)
            for attempt in range(30):
                with suppress(subprocess.TimeoutExpired):
                    subprocess.run(command, capture_output=True, timeout=0.01 * 1.15 ** attempt)
            remote.restore(node, "ledger", OWN, state="unfinished", code=1, error="group billing")
            remote.restore(node, "ledger", OWN, "--dry-run", state="planned", code=1, error="active members")
        remote.restore(node, "ledger", state="skipped", code=1, error=OWN)
        commit(topic, "audit", [30])
        remote.restore(node, "ledger", OWN, state="restored")
        assert (committed(topic, "billing"), committed(topic, "audit"), topic.offset(EARLIEST)) == ([7], [20], 13)
        topic.write(1)
        remote.restore(node, "ledger", OWN, state="unchanged")
        assert topic.tool("kafka-topics", "--list").split() == ["__consumer_offsets", METADATA, "ledger", "other"]
        before = store.objects()
        original.write(20)
        original.delete()
        rounds.await_catalog_update(old, node)
        assert store.objects() == before, "the objects after the former owner's changes"
        assert remote.read(topic, 13) == [*plain(13, 40), (0, 40, 45)]


@pytest.mark.parametrize("name", ["plain", "compressed"])
def test_a_missing_or_corrupt_object_is_named(name: str) -> None:
    settings = {"rsm.config.compression.enabled": name == "compressed"}
    with source(f"damaged-{name}", settings) as (old, store, topic), single(f"incomplete-{name}", located(store)) as node:
        old.kill()
        for key in store.all_objects():
            content = (path := store.root / key).read_bytes()
            changes = [(content[:-1], []), (b"", []), (content[:-9] + bytes(byte ^ 0x55 for byte in content[-9:]), ["--verify"])]
            for changed, flags in changes:
                path.write_bytes(changed)
                remote.run(node, "restore", "--all", OWN, *flags, code=1, error=key)
            if key in store.objects():
                path.unlink()
                remote.run(node, "restore", "--all", OWN, code=1, error=f"{key} is missing")
            path.write_bytes(content)
        topic = remote.moved(topic, [node])
        assert topic.tool("kafka-topics", "--list").split() == [], "topics after the rejections"
        remote.run(node, "restore", "absent", code=4, error="no topic absent")
        lost = store.root / list(topic.objects(store, ".rsm-manifest"))[1]
        lost.rename(store.root / "aside")
        report = remote.restore(node, "--all", OWN, "--allow-incomplete", "--verify", state="restored", code=1, error=lost.name)
        assert report["partitions"][0]["missing"] == [{"start": 10, "end": 20}]
        assert remote.read(topic, 20) == plain(20, 40)
        remote.restore(node, "--all", state="unchanged", code=1, error=lost.name)
        (store.root / "aside").rename(lost)
        remote.restore(node, "--all", state="rebuilt")
        assert remote.read(topic) == plain(0, 40)


@pytest.mark.parametrize("loss", ["emptied", "deleted", "trimmed"])
def test_the_remote_log_metadata_is_rebuilt(loss: str) -> None:
    with source(loss) as (node, store, topic):
        before, [listed] = store.objects(), remote.run(node, "list")
        if loss == "trimmed":
            plan = node.directory / "trim.json"
            plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": METADATA, "partition": n, "offset": -1} for n in range(3)]}))
            topic.tool("kafka-delete-records", "--offset-json-file", plan)
        if loss == "deleted":
            topic.tool("kafka-topics", "--delete", "--topic", METADATA)
        node.stop()
        for path in node.data.glob("remote-log-metadata-*"):
            path.unlink()
        if loss == "emptied":
            for path in node.data.glob(f"{METADATA}-*/0*"):
                path.unlink()
        node.start()
        if loss == "emptied":
            remote.run(node, "strays", "--delete", listed["id"], "--execute", code=1, error="hold retained offsets")
        if loss == "trimmed":
            remote.run(node, "strays", "--delete", listed["id"], "--execute", code=1, error="were deleted")
            remote.run(node, "restore", "--all", code=1, error=f"--delete --topic {METADATA}")
            # A retention of 0 is a limit, which explains the loss.
            limited = node.directory / "limited.properties"
            limited.write_text((node.directory / "ottla.properties").read_text() + f"\n{METADATA_RETENTION}=0\n")
            command = [os.environ["OTTLA_BIN"], "remote", "restore", "--all", "--dry-run", "-b", node.address, "--config", limited]
            assert "were deleted" not in subprocess.run(command, capture_output=True, text=True, timeout=SECONDS).stderr
            topic.tool("kafka-topics", "--delete", "--topic", METADATA)
        [report] = remote.run(node, "restore", "--all")["topics"]
        # After a deletion, the broker may have written the entries again before it stopped.
        assert report["state"] == "rebuilt" or loss == "deleted", report
        remote.restore(node, "--all", state="unchanged")
        assert store.objects() == before, "objects"
        topic.write(20)
        topic.wait_until_tiered()
        topic.verify()


def test_a_read_only_topic_has_another_name_or_prefix_and_can_be_backed_up() -> None:
    with source("prefixed", {"rsm.config.key.prefix": "old/"}) as (old, store, topic), single("renamed", located(store)) as node:
        remote.restore(old, "ledger", "--as", "twin", state="read-only")
        twin = remote.moved(topic, [old], "twin")
        assert remote.read(twin) == plain(0, 40)
        twin.delete()
        Topic([node], "ledger")
        words = ["ledger", "--set", "rsm.config.key.prefix=old/"]
        remote.restore(node, *words, state="skipped", code=1, error="--as")
        remote.restore(node, *words, "--as", "earlier", state="read-only")
        ottla(node, "topic", "backup", "earlier", "--to", node.directory / "backup")
        ottla(node, "topic", "restore", "--from", node.directory / "backup", "--as", "writable")
        assert remote.read(remote.moved(topic, [node], "writable")) == plain(0, 40)
        remote.restore(old, "ledger", "--verify", state="unchanged")


def test_strays_are_deleted_only_on_command_and_only_if_nothing_uses_them() -> None:
    with source("strays") as (old, store, topic), single("neighbor", located(store)) as node:
        before, [listed] = store.objects(), remote.run(old, "list")
        delete = ["strays", "--delete", listed["id"], "--execute"]
        assert remote.run(old, "strays") == []
        first, duplicate = min(before).split(".")[0][-22:], random_uuid()
        for key in (key for key in before if first in key):
            content = (store.root / key).read_bytes().replace(first.encode(), duplicate.encode())
            (store.root / key.replace(first, duplicate)).write_bytes(content)
        [row] = remote.run(old, *delete[:-1])
        assert (row["reason"], row["state"], len(row["keys"])) == ("not-in-metadata", "deletable", 3)
        remote.run(old, *delete)
        old.kill()
        [catalog] = (store.root / "ottla-clusters").iterdir()
        remote.run(node, *delete, code=1, error="identity.json")
        own = Topic([node], "own")
        own.write(15)
        own.wait_until_tiered()
        remote.run(node, *delete, code=1, error="another cluster's catalog")
        shutil.rmtree(catalog)
        remote.restore(node, "ledger", state="skipped", code=1, error="--accept-unknown catalog")
        assert "is a guess" in str(remote.restore(node, "ledger", "--accept-unknown=catalog", state="read-only")["notes"])
        remote.run(node, *delete, code=1, error="read-only topic")
        assert topic.objects(store) == before, "objects"
        remote.moved(topic, [node]).delete()
        assert [row["reason"] for row in remote.run(node, *delete)] == ["unknown-topic"]
        assert topic.objects(store) == {}, "objects"
        own.verify()


def test_topics_that_older_cluster_metadata_lacks_are_restored_or_deleted() -> None:
    with source("older-metadata") as (node, store, _):
        log, backup = node.data / "__cluster_metadata-0", node.directory / "backup"
        node.stop()
        shutil.copytree(log, backup)
        node.start()
        wanted, unwanted = Topic([node], "wanted"), Topic([node], "unwanted")
        for topic in (wanted, unwanted):
            topic.write(25)
            topic.wait_until_tiered()
        await_catalog(store, wanted)
        end = wanted.offset(EARLIEST_LOCAL)
        node.stop()
        shutil.rmtree(log)
        backup.rename(log)
        node.start()
        ids = {row["topic"]: row["id"] for row in remote.run(node, "strays") if row["reason"] == "unknown-topic"}
        remote.run(node, "strays", "--delete", ids["unwanted"], "--execute")
        assert unwanted.objects(store) == {}, "objects"
        remote.restore(node, "wanted", OWN, state="restored")
        assert (remote.read(wanted), remote.run(node, "strays")) == (plain(0, end), [])
