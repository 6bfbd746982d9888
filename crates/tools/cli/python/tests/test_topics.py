"""The argument `topics`."""

import pytest
from confluent_kafka.admin import AdminClient, ConfigResource
from workload import SECONDS

import ottla

pytestmark = pytest.mark.usefixtures("sandbox")


def topics_of(fixture):
    admin = AdminClient({"bootstrap.servers": fixture.bootstrap_servers})
    return admin.list_topics(timeout=SECONDS).topics


def partition_counts(fixture):
    return {name: len(topic.partitions) for name, topic in topics_of(fixture).items()}


@pytest.mark.parametrize(("topics", "want"), [
    (None, {}), ("orders", {"orders": 2}), (["a:3", "-b"], {"a": 3, "-b": 2}), ({"a": 4}, {"a": 4}), (iter(["a"]), {"a": 2})])
def test_a_broker_has_exactly_its_topics(topics, want):
    with ottla.Broker({"num.partitions": 2}, topics=topics) as broker:
        assert partition_counts(broker) == want


@pytest.mark.ottla(topics=["orders:5"], nodes=5)
def test_every_node_of_a_cluster_leads_and_is_in_sync(ottla_cluster):
    partitions = topics_of(ottla_cluster)["orders"].partitions.values()
    assert sorted(partition.leader for partition in partitions) == ottla_cluster.node_ids
    assert {len(partition.isrs) for partition in partitions} == {3}


@pytest.mark.ottla(topics=["prices:::retention.ms=5000", "gone"])
def test_a_topic_has_its_settings_and_a_restart_creates_none(ottla_broker):
    admin = AdminClient({"bootstrap.servers": ottla_broker.bootstrap_servers})
    [described] = admin.describe_configs([ConfigResource("topic", "prices")]).values()
    assert described.result()["retention.ms"].value == "5000"
    admin.delete_topics(["gone"])["gone"].result()
    ottla_broker.restart()
    assert partition_counts(ottla_broker) == {"prices": 1}


def test_an_existing_topic_stays_as_it_is(tmp_path):
    ottla.Broker(data_dir=tmp_path / "data", topics=["a:2"]).shutdown()
    with ottla.Broker(data_dir=tmp_path / "data", topics=["a:3", "b"]) as broker:
        assert partition_counts(broker) == {"a": 2, "b": 1}
        assert "keeps 2 partitions instead of 3" in broker.log()


@pytest.mark.parametrize("kind", [ottla.Broker, ottla.Cluster])
@pytest.mark.parametrize(("topics", "message"), [
    (["a b"], "contains characters"), ({"a": 0}, "partition count"), (["a:1:4"], "failed to create topic a"), (3, "pass strings")])
def test_an_invalid_topic_fails_the_start(kind, topics, message):
    with pytest.raises(ottla.StartError, match=message):
        kind(topics=topics)
