"""confluent-kafka (recent librdkafka): producer, consumer, admin client."""

import pytest
from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka import ConsumerGroupTopicPartitions as GroupPartitions
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, OffsetSpec

from harness.admin import applied, create_topic
from harness.names import fresh
from harness.waiting import eventually, until

pytestmark = pytest.mark.tier("conformance")

PAST = 1_000_000_000_000
FOREVER = {"retention.ms": "-1"}


def fill(bootstrap, topic, count, config=None, partition=0):
    """Sends "0", "1", ... a second apart from 2001 on; returns what the broker acknowledged."""
    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 1, **(config or {})})
    reports = []
    for n in range(count):
        producer.produce(topic, str(n), partition=partition, timestamp=PAST + n * 1000,
                         on_delivery=lambda error, message: reports.append((error, message)))
        producer.poll(0)
    assert producer.flush(30) == 0, "messages left in the queue"
    assert [error for error, _ in reports if error] == [], "delivery errors"
    return [message.offset() for _, message in reports]


def consumer(bootstrap, group=None, **more):
    return Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": group or "unused",
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            **{name.replace("_", "."): value for name, value in more.items()},
        }
    )


def take(one, count):
    """The next records' values."""
    values = []
    until(f"{count} records", lambda: values.extend(
        message.value().decode() for message in one.consume(count - len(values), 0.5) if not message.error()
    ) or len(values) >= count)
    return values


def numbers(start, end):
    return [str(n) for n in range(start, end)]


@pytest.fixture(scope="module")
def admin(bootstrap):
    return AdminClient({"bootstrap.servers": bootstrap})


@pytest.mark.parametrize("acks", ["1", "all"])
def test_delivery_reports_have_offsets_with_acks(bootstrap, acks):
    topic = create_topic(bootstrap, f"confluent-acks-{acks}", config=FOREVER)
    assert fill(bootstrap, topic, 200, {"acks": acks}) == list(range(200))


def test_idempotent_producer_in_small_batches(bootstrap):
    topic = create_topic(bootstrap, "confluent-idempotent", config=FOREVER)
    fill(bootstrap, topic, 2000, {"enable.idempotence": True, "batch.num.messages": 7})
    one = consumer(bootstrap)
    one.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    assert take(one, 2000) == numbers(0, 2000)
    one.close()


def test_seeking_by_offset_and_time(bootstrap):
    topic = create_topic(bootstrap, "confluent-seek", config=FOREVER)
    fill(bootstrap, topic, 20)
    one = consumer(bootstrap)
    one.assign([TopicPartition(topic, 0, 5)])
    assert take(one, 2) == ["5", "6"]
    one.seek(TopicPartition(topic, 0, 17))
    assert take(one, 3) == ["17", "18", "19"]
    found = one.offsets_for_times([TopicPartition(topic, 0, PAST + 7500)], 10)
    assert found[0].offset == 8
    late = one.offsets_for_times([TopicPartition(topic, 0, PAST + 999_000_000)], 10)
    assert late[0].offset in (OFFSET_END, 20), "offset after the last record"
    assert one.get_watermark_offsets(TopicPartition(topic, 0), 10) == (0, 20)
    one.close()


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_group_resumes_with_protocol(bootstrap, protocol):
    topic, group = create_topic(bootstrap, f"confluent-{protocol}", config=FOREVER), fresh(f"confluent-{protocol}")
    fill(bootstrap, topic, 50)
    first = consumer(bootstrap, group, group_protocol=protocol)
    first.subscribe([topic])
    values = take(first, 20)
    first.commit(offsets=[TopicPartition(topic, 0, 20)], asynchronous=False)
    first.close()
    second = consumer(bootstrap, group, group_protocol=protocol)
    second.subscribe([topic])
    values += take(second, 30)
    assert second.committed([TopicPartition(topic, 0)], 10)[0].offset == 20
    second.close()
    assert values == numbers(0, 50)


def test_two_members_share_partitions_cooperatively(bootstrap):
    topic, group = create_topic(bootstrap, "confluent-shared", 4), fresh("confluent-shared")
    members = [consumer(bootstrap, group, partition_assignment_strategy="cooperative-sticky") for _ in range(2)]
    for member in members:
        member.subscribe([topic])

    def shares():
        for member in members:
            member.poll(0.05)
        return sorted(len(member.assignment()) for member in members)

    eventually("two partitions each", lambda: shares(), [2, 2])
    members[0].close()
    del members[0]
    eventually("four partitions for the last", lambda: shares(), [4])
    members[0].close()


def test_auto_commit_keeps_the_position(bootstrap):
    topic, group = create_topic(bootstrap, "confluent-auto", config=FOREVER), fresh("confluent-auto")
    fill(bootstrap, topic, 10)
    first = consumer(bootstrap, group, enable_auto_commit=True)
    first.subscribe([topic])
    take(first, 10)
    first.close()
    fill(bootstrap, topic, 1)
    second = consumer(bootstrap, group, enable_auto_commit=True)
    second.subscribe([topic])
    message = until("a record", lambda: second.poll(0.5))
    assert message.offset() == 10
    second.close()


def test_consuming_a_missing_topic_is_an_error(bootstrap):
    one = consumer(bootstrap, fresh("confluent-missing"), allow_auto_create_topics=False)
    one.subscribe([fresh("confluent-missing")])
    message = until("an error", lambda: one.poll(0.5))
    assert "UNKNOWN_TOPIC_OR_PART" in str(message.error().name())
    one.close()


def test_partitions_and_configs_through_admin(bootstrap, admin):
    topic = create_topic(bootstrap, "confluent-admin")
    applied(bootstrap, admin.create_partitions([NewPartitions(topic, 3)]))
    eventually("three partitions", lambda: len(admin.list_topics(topic, 10).topics[topic].partitions), 3)
    entry = ConfigEntry("retention.ms", "7000000", incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ConfigResource.Type.TOPIC, topic, incremental_configs=[entry])
    applied(bootstrap, admin.incremental_alter_configs([resource]))

    def described():
        wanted = ConfigResource(ConfigResource.Type.TOPIC, topic)
        return admin.describe_configs([wanted])[wanted].result(30)["retention.ms"].value == "7000000"

    until("the new value", described)


def test_records_deleted_and_offsets_listed_through_admin(bootstrap, admin):
    topic = create_topic(bootstrap, "confluent-cut", config=FOREVER)
    fill(bootstrap, topic, 10)
    part = TopicPartition(topic, 0)
    for future in admin.delete_records([TopicPartition(topic, 0, 4)]).values():
        assert future.result().low_watermark == 4
    for spec, want in [(OffsetSpec.earliest(), 4), (OffsetSpec.latest(), 10), (OffsetSpec.max_timestamp(), 9),
                       (OffsetSpec.for_timestamp(PAST + 6500), 7)]:
        assert admin.list_offsets({part: spec})[part].result(30).offset == want, str(spec)


def test_groups_through_admin(bootstrap, admin):
    topic, group = create_topic(bootstrap, "confluent-groups"), fresh("confluent-groups")
    offsets = GroupPartitions(group, [TopicPartition(topic, 0, 0)])
    for future in admin.alter_consumer_group_offsets([offsets]).values():
        future.result(30)
    listed = admin.list_consumer_groups().result(30).valid
    assert group in [one.group_id for one in listed], "listed"
    described = admin.describe_consumer_groups([group])[group].result(30)
    assert (described.group_id, described.state.name) == (group, "EMPTY")
    kept = admin.list_consumer_group_offsets([GroupPartitions(group)])[group].result(30).topic_partitions
    assert [(one.topic, one.offset) for one in kept] == [(topic, 0)]
    admin.delete_consumer_groups([group])[group].result(30)
    assert group not in [one.group_id for one in admin.list_consumer_groups().result(30).valid], "listed"


def test_a_transaction_moves_records_and_offsets_together(bootstrap):
    source, sink = (create_topic(bootstrap, f"confluent-tx-{name}", config=FOREVER) for name in ("in", "out"))
    group = fresh("confluent-tx")
    fill(bootstrap, source, 5)
    reader = consumer(bootstrap, group)
    reader.subscribe([source])
    values = take(reader, 5)
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": fresh("confluent-tx")})
    producer.init_transactions(30)
    for commit in (False, True):
        producer.begin_transaction()
        for value in values:
            producer.produce(sink, f"{value}-{commit}", partition=0)
        producer.send_offsets_to_transaction(
            [TopicPartition(source, 0, 5)], reader.consumer_group_metadata(), 30)
        if commit:
            producer.commit_transaction(30)
        else:
            producer.abort_transaction(30)
            assert reader.committed([TopicPartition(source, 0)], 10)[0].offset < 0, "nothing committed"
    assert reader.committed([TopicPartition(source, 0)], 10)[0].offset == 5
    reader.close()
    one = consumer(bootstrap, isolation_level="read_committed")
    one.assign([TopicPartition(sink, 0, OFFSET_BEGINNING)])
    assert take(one, 5) == [f"{value}-True" for value in values]
    one.close()


def copy(bootstrap, source, sink, count):
    """An application that copies `count` records exactly once, and commits in its transactions."""
    reader = consumer(bootstrap, fresh("confluent-copy"), isolation_level="read_committed")
    reader.subscribe([source])
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": fresh("confluent-copy")})
    producer.init_transactions(30)
    for _ in range(2):
        values = take(reader, count // 2)
        producer.begin_transaction()
        for value in values:
            producer.produce(sink, value, partition=0)
        producer.send_offsets_to_transaction(
            reader.position(reader.assignment()), reader.consumer_group_metadata(), 30)
        producer.commit_transaction(30)
    reader.close()


def test_an_exactly_once_application_skips_nothing_of_topics_made_anew(bootstrap, admin):
    for count in (40, 60, 20):
        source, sink = (create_topic(bootstrap, f"confluent-anew-{name}", config=FOREVER) for name in ("in", "out"))
        fill(bootstrap, source, count)
        copy(bootstrap, source, sink, count)
        one = consumer(bootstrap, isolation_level="read_committed")
        one.assign([TopicPartition(sink, 0, OFFSET_BEGINNING)])
        assert take(one, count) == numbers(0, count)
        one.close()
        applied(bootstrap, admin.delete_topics([source, sink]))
        assert not {source, sink} & admin.list_topics(timeout=10).topics.keys(), "deleted topics"


def test_deleting_a_missing_topic_is_an_error(admin):
    name = fresh("confluent-none")
    try:
        admin.delete_topics([name])[name].result(30)
    except KafkaException as error:
        assert error.args[0].name() == "UNKNOWN_TOPIC_OR_PART"
    else:
        raise AssertionError("no error")
