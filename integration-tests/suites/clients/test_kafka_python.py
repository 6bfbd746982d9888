"""kafka-python: producer, consumer, admin client."""

import pytest
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import ConfigResource, ConfigResourceType, NewPartitions, NewTopic
from kafka.errors import TopicAlreadyExistsError, UnknownTopicOrPartitionError
from kafka.structs import OffsetAndMetadata

from harness.admin import create_topic
from harness.names import fresh
from harness.waiting import eventually, until

pytestmark = pytest.mark.tier("system")

PAST = 1_000_000_000_000
FOREVER = {"retention.ms": "-1"}


def fill(bootstrap, topic, count, **config):
    producer = KafkaProducer(bootstrap_servers=bootstrap, **config)
    futures = [producer.send(topic, b"%d" % n, partition=0, timestamp_ms=PAST + n * 1000) for n in range(count)]
    producer.flush()
    offsets = [future.get(30).offset for future in futures]
    producer.close()
    return offsets


def consumer(bootstrap, *topics, **config):
    return KafkaConsumer(*topics, bootstrap_servers=bootstrap, **{
        "auto_offset_reset": "earliest", "enable_auto_commit": False, "consumer_timeout_ms": 20000, **config})


def take(one, count):
    return [int(message.value) for _, message in zip(range(count), one)]


@pytest.mark.parametrize("name", ["gzip", "snappy", "lz4", "zstd"])
def test_codec(bootstrap, name):
    topic = create_topic(bootstrap, f"kpy-{name}", config=FOREVER)
    assert fill(bootstrap, topic, 100, compression_type=name, enable_idempotence=True) == list(range(100))
    one = consumer(bootstrap, topic)
    assert take(one, 100) == list(range(100))
    one.close()


def test_seeking_by_offset_and_time(bootstrap):
    topic = create_topic(bootstrap, "kpy-seek", config=FOREVER)
    fill(bootstrap, topic, 20)
    part = TopicPartition(topic, 0)
    one = consumer(bootstrap)
    one.assign([part])
    one.seek(part, 15)
    assert take(one, 5) == [15, 16, 17, 18, 19]
    assert one.offsets_for_times({part: PAST + 3500})[part].offset == 4
    assert (one.beginning_offsets([part]), one.end_offsets([part])) == ({part: 0}, {part: 20})
    one.close()


def test_a_group_resumes_where_it_committed(bootstrap):
    topic, group = create_topic(bootstrap, "kpy-group", config=FOREVER), fresh("kpy-group")
    fill(bootstrap, topic, 30)
    part = TopicPartition(topic, 0)
    one = consumer(bootstrap, topic, group_id=group)
    first = take(one, 12)
    one.commit({part: OffsetAndMetadata(12, "twelve", -1)})
    one.close()
    one = consumer(bootstrap, topic, group_id=group)
    assert first + take(one, 18) == list(range(30))
    assert one.committed(part) == 12
    one.close()


def test_topics_through_admin(bootstrap):
    topic = fresh("kpy-admin")
    admin = KafkaAdminClient(bootstrap_servers=bootstrap)
    new = [NewTopic(topic, num_partitions=2, replication_factor=1)]
    admin.create_topics(new)
    try:
        admin.create_topics(new)
        raise AssertionError("created twice")
    except TopicAlreadyExistsError:
        pass
    eventually("two partitions", lambda: partitions(admin, topic), 2)
    admin.create_partitions({topic: NewPartitions(5)})
    eventually("five partitions", lambda: partitions(admin, topic), 5)
    admin.delete_topics([topic])
    until("deletion", lambda: topic not in admin.list_topics())
    try:
        admin.delete_topics([topic])
        raise AssertionError("deleted twice")
    except UnknownTopicOrPartitionError:
        pass
    admin.close()


def partitions(admin, topic):
    return len(admin.describe_topics([topic])[0]["partitions"])


def test_configs_through_admin(bootstrap):
    topic = create_topic(bootstrap, "kpy-configs", config={"retention.ms": "7200000"})
    admin = KafkaAdminClient(bootstrap_servers=bootstrap)
    text = str(admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)]))
    assert "7200000" in text, "retention.ms in the description"
    admin.close()


def test_groups_through_admin(bootstrap):
    topic, group = create_topic(bootstrap, "kpy-groups"), fresh("kpy-groups")
    one = consumer(bootstrap, topic, group_id=group)
    # kafka-python loses an assignment that arrives while a short poll gives up.
    until("an assignment", lambda: one.poll(1000) == {} and one.assignment())
    one.commit({TopicPartition(topic, 0): OffsetAndMetadata(0, "", -1)})
    one.close()
    admin = KafkaAdminClient(bootstrap_servers=bootstrap)
    assert group in str(admin.list_groups()), "listed"
    offsets = str(admin.list_group_offsets([group]))
    assert topic in offsets, "offsets kept"
    admin.delete_groups([group])
    assert group not in str(admin.list_groups()), "listed"
    admin.close()
