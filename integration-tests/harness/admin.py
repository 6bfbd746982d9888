"""Administrative changes through confluent-kafka. Each returns when every running broker has applied it."""

from collections.abc import Iterable, Mapping
from concurrent.futures import Future
from typing import Any

from confluent_kafka.admin import AdminClient, NewTopic

from harness.names import fresh
from harness.nodes.barrier import SECONDS, Tls, settle


def applied(bootstrap: str, results: Mapping[Any, Future[Any]], tls: Tls = None) -> None:
    """Waits for the results of an AdminClient's call, and then for the brokers."""
    for result in results.values():
        result.result(SECONDS)
    settle(bootstrap, tls)


def create_topics(bootstrap: str, topics: Iterable[NewTopic]) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
    applied(bootstrap, admin.create_topics(list(topics)))


def create_topic(broker, name, partitions=1, config=None):
    """Creates a topic with a fresh name and one replica, and returns the name."""
    topic = fresh(name)
    create_topics(broker, [NewTopic(topic, partitions, 1, config=config or {})])
    return topic


def create_replicated(brokers: str, partitions: dict[str, int]) -> None:
    """Creates topics with three replicas."""
    create_topics(brokers, [NewTopic(name, count, 3) for name, count in partitions.items()])
