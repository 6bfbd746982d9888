"""aiokafka: asyncio producer, consumer, admin client."""

import asyncio
from functools import wraps

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, NewPartitions, NewTopic
from aiokafka.errors import OffsetOutOfRangeError, TopicAlreadyExistsError
from aiokafka.structs import OffsetAndMetadata

from harness.admin import create_topic
from harness.names import fresh

pytestmark = pytest.mark.tier("system")

PAST = 1_000_000_000_000
FOREVER = {"retention.ms": "-1"}


def on_loop(function):
    """Turns a coroutine function into a test with a deadline."""
    @wraps(function)
    def run(**arguments):
        asyncio.run(asyncio.wait_for(function(**arguments), 60))
    return run


async def fill(bootstrap, topic, count, **config):
    async with AIOKafkaProducer(bootstrap_servers=bootstrap, **config) as producer:
        futures = [await producer.send(topic, b"%d" % n, partition=0, timestamp_ms=PAST + n * 1000) for n in range(count)]
        return [(await future).offset for future in futures]


def consumer(bootstrap, *topics, **config):
    return AIOKafkaConsumer(*topics, bootstrap_servers=bootstrap, **{
        "auto_offset_reset": "earliest", "enable_auto_commit": False, **config})


async def take(one, count):
    return [int((await one.getone()).value) for _ in range(count)]


@pytest.mark.parametrize("name", ["gzip", "snappy", "lz4", "zstd"])
@on_loop
async def test_codec(bootstrap, name):
    topic = create_topic(bootstrap, f"aio-{name}", config=FOREVER)
    assert await fill(bootstrap, topic, 100, compression_type=name, enable_idempotence=True) == list(range(100))
    async with consumer(bootstrap, topic) as one:
        assert await take(one, 100) == list(range(100))


@on_loop
async def test_seeking_by_offset_and_time(bootstrap):
    topic = create_topic(bootstrap, "aio-seek", config=FOREVER)
    await fill(bootstrap, topic, 20)
    part = TopicPartition(topic, 0)
    async with consumer(bootstrap) as one:
        one.assign([part])
        one.seek(part, 15)
        assert await take(one, 5) == [15, 16, 17, 18, 19]
        found = await one.offsets_for_times({part: PAST + 3500})
        assert found[part].offset == 4
        assert (await one.beginning_offsets([part]), await one.end_offsets([part])) == ({part: 0}, {part: 20})


@on_loop
async def test_out_of_range_without_reset_is_an_error(bootstrap):
    topic = create_topic(bootstrap, "aio-range", config=FOREVER)
    await fill(bootstrap, topic, 3)
    part = TopicPartition(topic, 0)
    async with consumer(bootstrap, auto_offset_reset="none") as one:
        one.assign([part])
        one.seek(part, 100)
        try:
            await one.getone()
        except OffsetOutOfRangeError:
            return
    raise AssertionError("no error")


@on_loop
async def test_a_group_resumes_where_it_committed(bootstrap):
    topic, group = create_topic(bootstrap, "aio-group", config=FOREVER), fresh("aio-group")
    await fill(bootstrap, topic, 30)
    part = TopicPartition(topic, 0)
    async with consumer(bootstrap, topic, group_id=group) as one:
        first = await take(one, 12)
        await one.commit({part: OffsetAndMetadata(12, "twelve")})
    async with consumer(bootstrap, topic, group_id=group) as one:
        assert first + await take(one, 18) == list(range(30))
        assert await one.committed(part) == 12


@on_loop
async def test_two_members_share_the_partitions(bootstrap):
    topic, group = create_topic(bootstrap, "aio-shared", 4), fresh("aio-shared")
    async with consumer(bootstrap, topic, group_id=group) as one, consumer(bootstrap, topic, group_id=group) as two:
        while [len(one.assignment()), len(two.assignment())] != [2, 2]:
            await asyncio.gather(one.getmany(timeout_ms=50), two.getmany(timeout_ms=50))


@on_loop
async def test_a_transaction_is_seen_whole_or_not(bootstrap):
    topic = create_topic(bootstrap, "aio-tx", config=FOREVER)
    async with AIOKafkaProducer(bootstrap_servers=bootstrap, transactional_id=fresh("aio-tx")) as producer:
        await producer.begin_transaction()
        await producer.send_and_wait(topic, b"0")
        await producer.abort_transaction()
        async with producer.transaction():
            await producer.send_and_wait(topic, b"1")
    async with consumer(bootstrap, topic, isolation_level="read_committed") as one:
        assert await take(one, 1) == [1]
    async with consumer(bootstrap, topic) as one:
        assert await take(one, 2) == [0, 1]


@on_loop
async def test_topics_through_admin(bootstrap):
    topic = fresh("aio-admin")
    admin = AIOKafkaAdminClient(bootstrap_servers=bootstrap)
    await admin.start()
    try:
        new = [NewTopic(topic, num_partitions=2, replication_factor=1)]
        await admin.create_topics(new)
        try:
            answer = await admin.create_topics(new)
            assert answer.topic_errors[0][1] == TopicAlreadyExistsError.errno, "error code"
        except TopicAlreadyExistsError:
            pass
        await partitions(admin, topic, 2)
        await admin.create_partitions({topic: NewPartitions(5)})
        await partitions(admin, topic, 5)
        await admin.delete_topics([topic])
        while topic in await admin.list_topics():
            await asyncio.sleep(0.02)
    finally:
        await admin.close()


async def partitions(admin, topic, want):
    """Waits until metadata shows that many; the scenario has a deadline."""
    while len((await admin.describe_topics([topic]))[0]["partitions"]) != want:
        await asyncio.sleep(0.02)


@on_loop
async def test_a_missing_topic_has_no_partitions(bootstrap):
    admin = AIOKafkaAdminClient(bootstrap_servers=bootstrap)
    await admin.start()
    try:
        answer = await admin.describe_topics([fresh("aio-missing")])
        assert (answer[0]["error_code"], answer[0]["partitions"]) == (3, [])
    finally:
        await admin.close()
