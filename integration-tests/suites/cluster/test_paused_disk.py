"""A node with two log directories, one of whose file systems is frozen."""

import json
import re
from contextlib import ExitStack

import pytest
from confluent_kafka import Consumer, Producer

from harness.admin import create_topic
from harness.broker import Broker
from harness.faults.volumes import PausableVolume, enter_private_mounts
from harness.nodes import node_health
from harness.waiting import until

pytestmark = [pytest.mark.tier("on-request"), pytest.mark.root, pytest.mark.ottla_only("Kafka has no admin listener")]


class TwoDisks:
    """The offsets topic is on the healthy disk."""

    def __init__(self, cleanup):
        self.node = node = Broker(settings={"offsets.topic.num.partitions": "1"})
        cleanup.callback(node.remove)
        volumes = [PausableVolume(node.directory / f"{name}.img", node.directory / name, 2, cleanup) for name in ("one", "two")]
        cleanup.callback(node.kill)
        node.settings["log.dirs"] = ",".join(str(volume.path) for volume in volumes)
        node.settings["metadata.log.dir"] = str(node.directory / "metadata")
        node.start()
        topics = [create_topic(node.address, name) for name in ("first", "second")]
        self.consumer = Consumer({"bootstrap.servers": node.address, "group.id": "readers", "auto.offset.reset": "earliest"})
        cleanup.callback(self.consumer.close)
        self.consumer.subscribe(topics)
        for topic in topics:
            assert self.send(topic).flush(30) == 0
            self.consume_and_commit()
        healthy, self.slow = sorted(volumes, key=lambda volume: not (volume.path / "__consumer_offsets-0").exists())
        self.healthy_topic, self.slow_topic = sorted(topics, key=lambda topic: not (healthy.path / f"{topic}-0").exists())
        assert (self.slow.path / f"{self.slow_topic}-0").exists()

    def send(self, topic):
        producer = Producer({"bootstrap.servers": self.node.address, "linger.ms": 0})
        producer.produce(topic, b"value")
        return producer

    def consume_and_commit(self):
        message = self.consumer.poll(30)
        assert message is not None and message.error() is None
        self.consumer.commit(message, asynchronous=False)
        return message.topic()

    def blocked_seconds(self):
        pattern = rf'ottla_log_directory_blocked_seconds_total{{directory="{re.escape(str(self.slow.path))}"}} (\S+)'
        return float(re.search(pattern, node_health.page(self.node, "/metrics"))[1])


@pytest.fixture(scope="module")
def disks():
    enter_private_mounts()
    with ExitStack() as cleanup:
        yield TwoDisks(cleanup)


def test_clients_and_reports_work_during_a_pause_and_the_operator_learns_of_it(disks):
    node = disks.node
    with disks.slow.paused():
        blocked = disks.send(disks.slow_topic)
        assert blocked.flush(1.5) == 1, "the write waits"
        assert disks.send(disks.healthy_topic).flush(10) == 0
        assert disks.consume_and_commit() == disks.healthy_topic
        metrics = node_health.page(node, "/metrics")
        assert re.search(rf'logendoffset.*"{disks.healthy_topic}".* 2\n', metrics)
        assert disks.blocked_seconds() >= 1
        json.loads(node_health.page(node, "/troubles"))
        for path in ("overview", "topics", f"topics/{disks.healthy_topic}", f"topics/{disks.slow_topic}", "groups", "nodes", "clients"):
            assert "error" not in json.loads(node_health.page(node, f"/api/v1/{path}")), path
    assert blocked.flush(10) == 0
    assert disks.consume_and_commit() == disks.slow_topic
    until("the log line", lambda: re.search(rf"the disk of {re.escape(str(disks.slow.path))} delayed .*write", node.log.read_text()))
