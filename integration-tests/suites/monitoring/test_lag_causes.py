"""Causes of lag with real consumers, each beside ordinary activity that looks similar. `stuck-groups` has those that take a minute."""

import time
from contextlib import closing

import pytest
from confluent_kafka import Consumer, TopicPartition

from harness.admin import create_topic
from harness.queues.share_queue import ottla, produce
from harness.schemas.registry import Client
from harness.waiting import eventually, until

pytestmark = [pytest.mark.tier("system"), pytest.mark.ottla_only("Ottla's console and tagged fields")]


def join(node, group, *topics, **settings):
    consumer = Consumer({"bootstrap.servers": node.address, "group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False,
                         "heartbeat.interval.ms": 200, **settings})
    consumer.subscribe(list(topics))
    return closing(consumer)


def commit_next(consumer):
    consumer.commit(until("a record", lambda: consumer.poll(1)), asynchronous=False)


def console_causes(node, group):
    return [it["cause"] for it in Client(f"127.0.0.1:{node.admin_port}").ok("GET", f"/api/v1/groups/{group}")["holds"]]


def assert_causes(node, group, want):
    def read():
        [shown], _ = ottla(node.address, "group", "lag", group)
        return [it["cause"] for it in shown["causes"]], console_causes(node, group)

    eventually("the causes in the CLI and the console", read, (want, want), interval=0.2)


def test_a_member_that_holds_up_a_rebalance_is_a_cause_but_a_finished_rebalance_is_not(node):
    topic = create_topic(node.address, "rebalanced", 1)
    produce(node.address, topic, [{"value": b"ok"}] * 3)
    with join(node, topic, topic) as first:
        commit_next(first)
        assert_causes(node, topic, [])
        # With a listener, librdkafka rejoins only in the next poll.
        first.subscribe([topic], on_revoke=lambda *_: None)
        with join(node, topic, topic) as second:
            assert_causes(node, topic, ["rebalance"])
            until("the rebalance ends", lambda: [first.poll(0.1), second.poll(0.1), first.assignment() or second.assignment()][-1]
                  and ottla(node.address, "group", "lag", topic)[0][0]["state"] == "Stable")
            assert_causes(node, topic, [])


def test_a_dropped_subscription_is_a_cause_only_once_its_topic_has_lag(node):
    kept, dropped = (create_topic(node.address, name, 1) for name in ("kept", "dropped"))
    for topic in (kept, dropped):
        produce(node.address, topic, [{"value": b"ok"}])
    with join(node, kept, kept) as consumer:
        commit_next(consumer)
        consumer.commit(offsets=[TopicPartition(dropped, 0, 1)], asynchronous=False)
        assert_causes(node, kept, [])
        produce(node.address, dropped, [{"value": b"ok"}])
        assert_causes(node, kept, ["unassigned"])


@pytest.mark.parametrize(("age_seconds", "want"), [(3600, ["unknown"]), (0, [])])
def test_one_commit_is_no_evidence_about_an_old_backlog(node, age_seconds, want):
    topic = create_topic(node.address, f"backlog-{age_seconds}", 1)
    produce(node.address, topic, [{"value": b"ok", "timestamp": int((time.time() - age_seconds) * 1000)}] * 50)
    with join(node, topic, topic) as consumer:
        commit_next(consumer)
        assert_causes(node, topic, want)


def test_a_missing_commit_is_a_cause_only_in_a_partition_with_records(node):
    topic = create_topic(node.address, "uncommitted", 2)
    produce(node.address, topic, [{"value": b"ok", "partition": 0}])
    with join(node, topic, topic) as consumer:
        commit_next(consumer)
        assert_causes(node, topic, [])
        produce(node.address, topic, [{"value": b"ok", "partition": 1}])
        assert_causes(node, topic, ["uncommitted"])


@pytest.mark.parametrize(("rate", "want"), [("10kB", ["throttle"]), ("1GB", [])])
def test_a_quota_is_a_cause_only_if_it_throttles_the_member(node, rate, want):
    topic = create_topic(node.address, f"limited-{rate}", 1)
    ottla(node.address, "quota", "set", "--client-id", topic, f"consumer_byte_rate={rate}")
    for _ in range(20):
        produce(node.address, topic, [{"value": bytes(30_000)}])
    with join(node, topic, topic, **{"client.id": topic, "max.partition.fetch.bytes": 30_000}) as consumer:
        commit_next(consumer)
        if not want:
            for _ in range(18):
                commit_next(consumer)
        eventually("the causes in the console", lambda: console_causes(node, topic), want)
