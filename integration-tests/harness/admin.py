"""Topics for the suites, created through confluent-kafka."""

from confluent_kafka.admin import AdminClient, NewTopic

from harness.names import fresh
from harness.waiting import until


def create_topic(broker, name, partitions=1, config=None):
    """Creates a topic of a fresh name, waits until metadata shows it, and returns the name."""
    topic = fresh(name)
    admin = AdminClient({"bootstrap.servers": broker})
    new = NewTopic(topic, num_partitions=partitions, replication_factor=1, config=config or {})
    admin.create_topics([new])[topic].result(30)
    until(f"metadata of {topic}", lambda: led(admin, topic, partitions))
    return topic


def create_replicated(brokers: str, partitions: dict[str, int]) -> None:
    """Creates topics with three replicas, and waits until each of the brokers knows their leaders."""
    admins = [AdminClient({"bootstrap.servers": broker, "allow.auto.create.topics": False}) for broker in brokers.split(",")]
    for created in admins[0].create_topics([NewTopic(name, count, 3) for name, count in partitions.items()]).values():
        created.result(30)
    until("metadata of the new topics", lambda: all(led(admin, *topic) for admin in admins for topic in partitions.items()))


def led(admin, topic, partitions):
    """Whether every partition has a leader."""
    found = admin.list_topics(topic, 10).topics[topic]
    return found.error is None and len(found.partitions) == partitions and all(
        part.leader >= 0 for part in found.partitions.values())
