"""Topics for the suites, created through confluent-kafka."""

import socket
import ssl
import struct

from confluent_kafka.admin import AdminClient, NewTopic

from harness.broker import request
from harness.names import fresh
from harness.waiting import until

METADATA = 3


def create_topic(broker, name, partitions=1, config=None):
    """Creates a topic of a fresh name, waits until every broker knows it, and returns the name."""
    topic = fresh(name)
    admin = AdminClient({"bootstrap.servers": broker})
    new = NewTopic(topic, num_partitions=partitions, replication_factor=1, config=config or {})
    admin.create_topics([new])[topic].result(30)
    until(f"metadata of {topic}", lambda: led(admin, topic, partitions))
    await_listed(addresses(admin), topic)
    return topic


def create_replicated(brokers: str, partitions: dict[str, int]) -> None:
    """Creates topics with three replicas, and waits until each of the brokers knows their leaders."""
    admins = [AdminClient({"bootstrap.servers": broker, "allow.auto.create.topics": False}) for broker in brokers.split(",")]
    for created in admins[0].create_topics([NewTopic(name, count, 3) for name, count in partitions.items()]).values():
        created.result(30)
    until("metadata of the new topics", lambda: all(led(admin, *topic) for admin in admins for topic in partitions.items()))


def addresses(admin: AdminClient) -> str:
    return ",".join(f"{broker.host}:{broker.port}" for broker in admin.describe_cluster().result(30).nodes)


def await_listed(brokers: str, topic: str, is_listed: bool = True, tls: ssl.SSLContext | None = None) -> None:
    """Waits until each of the brokers lists the topic, or none does. A client library asks whichever broker it likes."""
    def lists(address: str) -> bool:
        host, port = address.rsplit(":", 1)
        connection = socket.create_connection((host, int(port)), 30)
        with tls.wrap_socket(connection, server_hostname=host) if tls else connection as stream:
            return struct.pack(">h", len(topic)) + topic.encode() in request(stream, METADATA, 1, struct.pack(">i", -1))

    until(f"the same metadata of {topic} on {brokers}", lambda: all(lists(address) == is_listed for address in brokers.split(",")))


def led(admin, topic, partitions):
    """Whether every partition has a leader."""
    found = admin.list_topics(topic, 10).topics[topic]
    return found.error is None and len(found.partitions) == partitions and all(
        part.leader >= 0 for part in found.partitions.values())
