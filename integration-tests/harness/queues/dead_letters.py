"""A Java share consumer that rejects every record of a topic, and the dead letters that result."""

from confluent_kafka import Consumer, TopicPartition

from harness.clients import clients
from harness.workloads.workloads import tool

GROUP, TOPIC = "rejecting", "dlq.rejected"


class DeadLetters:
    """`source` has one partition."""

    def __init__(self, address: str, source: str) -> None:
        tool(address, f"kafka-topics --create --topic {TOPIC} --partitions 1 --replication-factor 3 "
                      "--config errors.deadletterqueue.group.enable=true")
        tool(address, f"kafka-configs --alter --entity-type groups --entity-name {GROUP} "
                      f"--add-config share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name={TOPIC}")
        self.member = clients.Background("java", "share", address, GROUP, source, "reject")
        self.reader = Consumer({"bootstrap.servers": address, "group.id": "unused", "enable.auto.commit": False, "log_level": 0,
                                "auto.offset.reset": "earliest"})
        self.reader.assign([TopicPartition(TOPIC, 0, 0)])
        self.written: set[int] = set()

    def missing(self, offsets: range) -> list[str]:
        """Describes the source offsets that have no dead letter."""
        assert self.member.process.poll() is None, f"the share consumer exited with {self.member.process.returncode}"
        while messages := self.reader.consume(1000, 0):
            sources = (dict(message.headers() or ()).get("__dlq.errors.offset") for message in messages)
            self.written |= {int(source) for source in sources if source}
        absent = [offset for offset in offsets if offset not in self.written]
        return [f"{len(absent)} rejected records have no dead letter, from offset {absent[0]} on"] if absent else []

    def kill(self) -> None:
        self.member.kill()
        self.reader.close()
