"""Tiered topics move between Ottla and Apache Kafka with Aiven's plug-in, on its file system back end."""

import json
import os
import shutil
import tempfile
from pathlib import Path

import pytest

from harness.broker import Broker
from harness.cluster import Node
from harness.nodes.health import wait_for
from harness.stores.object_store import PREFIX, Directory, Minio
from harness.tiered import remote, tiering
from harness.tiered.tiered_topic import EARLIEST, EARLIEST_LOCAL, LATEST, LATEST_TIERED, SECONDS, Topic
from harness.waiting import until

pytestmark = [
    pytest.mark.tier("on-request"),
    pytest.mark.needs("java", "aiven", "minio"),
    pytest.mark.timeout(1800),
    pytest.mark.exclusive("keeps the cores busy for minutes, under deadlines"),
]

# With `--kind kafka`, Kafka plays both parts, which checks the scenarios themselves.
KIND = os.environ.get("INTEGRATION_KIND", "ottla")
FORMATS = {
    "plain": {},
    "compressed": {"rsm.config.compression.enabled": "true", "rsm.config.key.prefix": "cluster-a/",
                   "rsm.config.custom.metadata.fields.include": "REMOTE_SIZE,OBJECT_PREFIX"},
}
SMALL = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1, "log.cleaner.dedupe.buffer.size": 4_000_000}


class SameFile(Broker):
    """Ottla starts from the configuration file that was written for Kafka."""

    def command(self, config: Path) -> list[str]:
        command = super().command(self.directory / "kafka.properties")
        return command if self.kind == "kafka" else [*command, "--set", "ottla.admin.listener="]


def extend(topic: Topic) -> None:
    """Writes until records that the current leader appended are only remote."""
    end = topic.offset(LATEST)
    topic.write_transactions(3)
    topic.wait_until_tiered()
    assert topic.offset(EARLIEST_LOCAL) > end, "the new records are still local"


def rebuild(topic: Topic, new: Node, other: Node) -> None:
    """Adds a replica, which starts from remote state and becomes the leader."""
    if new.kind == "kafka":
        # Kafka 4.4.0 discards the producer snapshot that it downloads, and then serves the aborted records of a transaction
        # that was open at the local start. Ottla is rebuilt within such a transaction.
        topic.write(25)
        topic.wait_until_tiered()
    topic.move_to(new.id, other.id)
    assert min(topic.segments(new)) > 0, f"node {new.id} keeps the whole log"
    serves_everything(topic)
    extend(topic)


def serves_everything(topic: Topic) -> None:
    topic.verify()
    topic.verify_with_java()
    assert (topic.offset(EARLIEST), topic.offset(0)) == (0, 0), "the log start and the oldest record"
    until("the highest remote offset", lambda: topic.offset(LATEST_TIERED) >= topic.offset(EARLIEST_LOCAL) - 1)


def uploaders(topic: Topic, store: Directory, is_compressed: bool) -> set[int]:
    """The brokers that the manifests name."""
    manifests = [json.loads((store.root / key).read_text()) for key in topic.objects(store, ".rsm-manifest")]
    assert {manifest["compression"] for manifest in manifests} == {is_compressed}, "compression"
    return {manifest["remoteLogSegmentMetadata"]["brokerId"] for manifest in manifests}


def deletion_removes_every_object(topic: Topic, store: Directory) -> None:
    topic.delete()
    wait_for(lambda: [f"the store keeps {key}" for key in store.objects()][:5], SECONDS)


@pytest.mark.parametrize("name", FORMATS)
def test_a_tiered_topic_goes_from_kafka_to_ottla_and_back(name: str) -> None:
    node = SameFile(kind="kafka")
    store = Directory(node.directory / "bucket")
    node.settings = {**store.aiven_settings(), **tiering.PROMPT, **tiering.ONE_KAFKA_NODE, **SMALL, **FORMATS[name]}
    try:
        topic = Topic([node.start()], "ledger")
        extend(topic)
        topic.verify()
        for kind in (KIND, "kafka"):
            before = store.objects()
            node.stop()
            node.run_by(kind)
            node.start()
            serves_everything(topic)
            extend(topic)
            serves_everything(topic)
            assert before.items() - store.objects().items() == set(), f"objects that {kind} deleted or changed"
        uploaders(topic, store, name == "compressed")
        deletion_removes_every_object(topic, store)
    finally:
        tiering.LOGS.mkdir(parents=True, exist_ok=True)
        for log in node.directory.glob("*.log"):
            shutil.copy(log, tiering.LOGS / f"tiered-kafka-{name}-{log.name}")
        node.remove()


@pytest.mark.parametrize("name", FORMATS)
def test_a_bucket_that_kafka_wrote_is_restored_and_goes_back_to_kafka(name: str) -> None:
    if KIND == "kafka":
        pytest.skip("only Ottla restores a bucket")
    lost, node = Broker(kind="kafka"), Broker(kind="ottla")
    store = Directory(node.directory / "bucket")
    lost.settings = node.settings = {**store.aiven_settings(), **tiering.PROMPT, **tiering.ONE_KAFKA_NODE, **SMALL, **FORMATS[name]}
    try:
        topic = Topic([lost.start()], "ledger")
        extend(topic)
        # The restart begins another leader epoch.
        lost.stop()
        lost.start()
        records, _ = remote.tear_a_transaction(topic)
        before = store.all_objects()
        topic = remote.moved(topic, [node.start()])
        remote.restore(node, "--all", "--verify", "--accept-unknown=catalog", state="read-only")
        remote.verify(topic, records)
        assert store.all_objects() == before, "the objects after a drill"
        lost.remove()
        report = remote.restore(node, "--all", "--take-ownership", "--accept-unknown=catalog", "--topic-config", "local.retention.bytes=1",
                                "--topic-config", f"segment.bytes={topic.config['segment.bytes']}", state="restored")
        assert len(report["partitions"][0]["aborted_transactions"]) == 1, "aborted transactions"
        remote.verify(topic, records)
        topic.committed = [[number for _, _, number in records]]
        extend(topic)
        topic.verify()
        node.stop()
        node.run_by("kafka")
        node.start()
        serves_everything(topic)
        deletion_removes_every_object(topic, store)
    finally:
        tiering.LOGS.mkdir(parents=True, exist_ok=True)
        for log in node.directory.glob("*.log"):
            shutil.copy(log, tiering.LOGS / f"tiered-kafka-restored-{name}-{log.name}")
        lost.remove()
        node.remove()


def test_three_kafka_nodes_lose_all_disks() -> None:
    """The plug-in's back ends share one layout, so the scenario uploads Kafka's files to MinIO."""
    if KIND == "kafka":
        pytest.skip("only Ottla restores a bucket")
    with tempfile.TemporaryDirectory() as root, Minio() as bucket:
        store = Directory(Path(root))
        settings = {**store.aiven_settings(), **SMALL, "broker.session.timeout.ms": 18_000}
        with tiering.running("tiered-kafka-lost", settings, ["kafka"] * 3) as cluster:
            topic = Topic(cluster.brokers, "ledger", replicas=[(1, 2, 3), (2, 3, 1)])
            for replicas in ((2, 3, 1), (3, 1, 2)):
                topic.write_transactions(2)
                topic.move_to(*replicas)
            records, _ = remote.tear_a_transaction(topic)
        for key in store.objects():
            bucket.call("PUT", f"{PREFIX}/{key}", (store.root / key).read_bytes())
        with tiering.running("tiered-kafka-successor", bucket.settings()) as cluster:
            topic = remote.moved(topic, cluster.brokers)
            remote.restore(cluster.brokers[0], "--all", "--take-ownership", "--accept-unknown=catalog", state="restored")
            remote.verify(topic, records)
            topic.committed = [[number for partition, _, number in records if partition == index] for index in topic.partitions]
            topic.write_transactions(2)
            topic.verify()


@pytest.mark.parametrize("name", FORMATS)
def test_leadership_and_replicas_move_in_a_mixed_cluster(name: str) -> None:
    with tempfile.TemporaryDirectory() as root:
        store = Directory(Path(root))
        settings = {**store.aiven_settings(), **SMALL, **FORMATS[name], "min.insync.replicas": 1, "broker.session.timeout.ms": 18_000,
                    "auto.leader.rebalance.enable": "false"}
        with tiering.running(f"tiered-kafka-mixed-{name}", settings, ["kafka", KIND, KIND]) as cluster:
            topic = Topic(cluster.brokers, "ledger", replicas=[(1,)])
            extend(topic)
            kafka, second, third = cluster.brokers
            rebuild(topic, second, kafka)
            for replicas in ((1, 2), (2, 1)):
                topic.move_to(*replicas)
                serves_everything(topic)
                extend(topic)
            rebuild(topic, third, second)
            until("Kafka deletes its replica", lambda: not topic.segments(kafka), SECONDS)
            rebuild(topic, kafka, third)
            serves_everything(topic)
            assert uploaders(topic, store, name == "compressed") == {1, 2, 3}, "not every node uploaded"
            deletion_removes_every_object(topic, store)
