"""The manual's procedure after a power failure that has cost a log its end."""

import os

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from harness.admin import create_topic
from harness.broker import Broker
from harness.queues.share_queue import ottla, produce
from harness.waiting import until

pytestmark = [pytest.mark.tier("system"), pytest.mark.ottla_only("the restart proof")]


def consumer(broker):
    return Consumer({"bootstrap.servers": broker.address, "group.id": "readers", "isolation.level": "read_committed",
                     "enable.auto.commit": False, "log_level": 0})


def test_a_group_continues_after_the_loss_of_a_marker_and_of_the_records_that_it_has_read():
    broker = Broker().start()
    topic = create_topic(broker.address, "orders")
    segment = broker.data / f"{topic}-0" / f"{0:020}.log"
    producer = Producer({"bootstrap.servers": broker.address, "transactional.id": "writer", "log_level": 0})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(topic, b"without its marker")
    assert producer.flush(30) == 0, "unsent"
    kept_bytes = segment.stat().st_size
    producer.commit_transaction()
    until("the marker", lambda: segment.stat().st_size > kept_bytes)
    produce(broker.address, topic, [{"value": b"lost"}] * 5)
    with consumer(broker) as reader:
        reader.commit(offsets=[TopicPartition(topic, 0, 7)], asynchronous=False)
    broker.stop()
    os.truncate(segment, kept_bytes)
    for name in (".kafka_cleanshutdown", ".ottla_restart_proof", "recovery-point-offset-checkpoint", "replication-offset-checkpoint"):
        (broker.data / name).unlink(missing_ok=True)
    broker.start()

    ottla(broker.address, "cluster", "health", "--wait")
    [hanging], _ = ottla(broker.address, "txn", "list", "--hanging")
    ottla(broker.address, "txn", "abort", f"{topic}:0", "--start-offset", hanging["start_offset"])
    [group], _ = ottla(broker.address, "group", "describe", "readers")
    assert [(it["committed"], it["end"]) for it in group["partitions"]] == [(7, 2)]
    ottla(broker.address, "group", "reset", "readers", "--topic", f"{topic}:0", "--to", "latest", "--execute")

    produce(broker.address, topic, [{"value": b"new"}] * 10)
    with consumer(broker) as reader:
        reader.assign([TopicPartition(topic, 0)])
        assert [(it.offset(), it.value()) for it in reader.consume(10, 30)] == [(offset, b"new") for offset in range(2, 12)]
