"""A topic, a share group that consumes it, and the group's dead-letter topic."""

import json
import subprocess
from collections.abc import Callable
from typing import Any

from confluent_kafka import AcknowledgeType, Message, Producer, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, ResourceType

from harness import install
from harness.admin import applied, create_topic
from harness.clients import clients
from harness.waiting import eventually


def produce(bootstrap: str, topic: str, records: list[dict[str, Any]]) -> None:
    """Writes records, each given as the keyword arguments of `Producer.produce`."""
    errors: list[object] = []
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "log_level": 0})
    for record in records:
        producer.produce(topic, **record, on_delivery=lambda error, _: errors.extend([error] if error else []))
    assert (producer.flush(60), errors) == (0, []), "undelivered records"


def read(bootstrap: str, topic: str) -> list[dict[str, Any]]:
    """Returns a topic's records as librdkafka reads them, with bytes for the key, the value and the headers' values."""
    def decode(text: str | None) -> bytes | None:
        return None if text is None else bytes.fromhex(text)

    return [{**record, "key": decode(record["key"]), "value": decode(record["value"]),
             "headers": [(name, decode(value)) for name, value in record["headers"]]}
            for record in clients.read("confluent", bootstrap, [topic])]


def ottla(bootstrap: str, *words: object, code: int = 0) -> tuple[Any, str]:
    """Runs a command with JSON output, and returns that and standard error."""
    command = [install.ottla(), *map(str, words), "-b", bootstrap, "-o", "json"]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120)
    assert done.returncode == code, f"{words}: {done.stdout[-500:]}{done.stderr}"
    return json.loads(done.stdout or "null"), done.stderr


class Queue:
    def __init__(self, bootstrap: str, name: str, settings: dict[str, str], partitions: int = 1) -> None:
        self.bootstrap = bootstrap
        self.topic = create_topic(bootstrap, name, partitions)
        self.group = f"{self.topic}-workers"
        admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
        self.dead_letters = f"dlq.{self.topic}"
        applied(bootstrap, admin.create_topics([NewTopic(self.dead_letters, 1, 1, config={"errors.deadletterqueue.group.enable": "true"})]))
        self.configure({"share.auto.offset.reset": "earliest", "errors.deadletterqueue.topic.name": self.dead_letters, **settings})

    def configure(self, settings: dict[str, str]) -> None:
        admin = AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 0})
        entries = [ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET) for key, value in settings.items()]
        group = ConfigResource(ResourceType.GROUP, self.group, incremental_configs=entries)
        applied(self.bootstrap, admin.incremental_alter_configs([group]))

    def work(self, verdict: Callable[[Message], AcknowledgeType], is_done: Callable[[], object],
             more_settings: dict[str, object] | None = None) -> None:
        """Runs a librdkafka member."""
        settings = {"bootstrap.servers": self.bootstrap, "group.id": self.group, "share.acknowledgement.mode": "explicit", "log_level": 0}
        with ShareConsumer({**settings, **(more_settings or {})}) as consumer:
            consumer.subscribe([self.topic])
            while not is_done():
                for message in consumer.poll(0.2):
                    consumer.acknowledge(message, verdict(message))
                consumer.commit_sync()

    def reject(self, count: int) -> None:
        """Rejects the next records, and waits for their dead letters."""
        want = len(read(self.bootstrap, self.dead_letters)) + count
        rejected: list[Message] = []

        def verdict(message: Message) -> AcknowledgeType:
            rejected.append(message)
            return AcknowledgeType.REJECT

        self.work(verdict, lambda: len(rejected) >= count)
        eventually("the dead letters", lambda: len(read(self.bootstrap, self.dead_letters)), want)
