"""The tools on a cluster that is uneven, is reassigning, or has a frozen broker."""

import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest
from confluent_kafka.admin import AdminClient

from harness.broker import Broker
from harness.tiered import tiering
from harness.tiered.tiered_topic import Topic
from harness.waiting import eventually, until

pytestmark = pytest.mark.tier("system")

PLAIN = {"remote.storage.enable": "false", "local.retention.bytes": -2, "min.insync.replicas": 1}


def command(node: Broker, line: str) -> list[str]:
    return [os.environ["OTTLA_BIN"], *line.split(), "--bootstrap-server", node.address]


def run(node: Broker, line: str, text: str = "") -> str:
    done = subprocess.run(command(node, line), input=text, capture_output=True, text=True, timeout=45)
    assert done.returncode == 0, f"{line}: {done.stderr}"
    return done.stdout


@contextmanager
def consuming(node: Broker, options: str, name: str = "kafka-console-consumer --from-beginning") -> Iterator[Callable[[], list[str]]]:
    path = node.directory / name.split()[0]
    with path.open("w") as file, subprocess.Popen(command(node, f"{name} {options}"), stdout=file) as tool:
        try:
            yield lambda: path.read_text().split()
        finally:
            tool.kill()


def test_an_idle_leader_does_not_delay_a_busy_one() -> None:
    with tiering.running("uneven", {}) as cluster:
        node, lines = cluster.brokers[0], "".join(f"{number}\n" for number in range(50))
        Topic(cluster.brokers, "uneven", PLAIN, [[1], [2]])
        keyed = "".join(f"key\t{line}" for line in lines.splitlines(keepends=True))
        run(node, "kafka-console-producer --topic uneven --sync --property parse.key=true", keyed)
        # In lockstep, each record would take ten seconds.
        slow = "--consumer-property max.partition.fetch.bytes=1 --consumer-property fetch.max.wait.ms=10000"
        assert run(node, f"kafka-console-consumer --topic uneven --from-beginning --max-messages 50 {slow}") == lines


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_frozen_coordinator_does_not_stop_the_delivery(protocol: str) -> None:
    with tiering.running(f"frozen-{protocol}", {}, controllers=["ottla"]) as cluster:
        admin = AdminClient({"bootstrap.servers": cluster.address, "log_level": 0})
        coordinator = admin.describe_consumer_groups(["g"], request_timeout=60)["g"].result().coordinator.id
        frozen, node, _ = sorted(cluster.brokers, key=lambda broker: broker.id != coordinator)
        Topic([node], "events", PLAIN, [[node.id]])
        settings = (f"group.protocol={protocol}", "auto.commit.interval.ms=100", "request.timeout.ms=20000")
        with consuming(frozen, "--topic events --group g" + "".join(f" --consumer-property {one}" for one in settings)) as consumed:
            run(node, "kafka-console-producer --topic events", "before\n")
            until("the first record", consumed, 60)
            frozen.pause()
            time.sleep(1)
            run(node, "kafka-console-producer --topic events", "after\n")
            eventually("a record before any request has timed out", lambda: consumed(), ["before", "after"], 8)
            describe = "kafka-consumer-groups --describe --group g --timeout 40000"
            until("the fencing", lambda: cluster.fencings(frozen), 60)
            until("a commit to the next coordinator", lambda: "g events 0 2 2 0" in " ".join(run(node, describe).split()), 60)
            assert consumed() == ["before", "after"]


def test_tools_get_past_a_frozen_leader() -> None:
    with tiering.running("frozen-leader", {"broker.session.timeout.ms": 8000}, controllers=["ottla"]) as cluster:
        node, _, frozen = cluster.brokers
        topic = Topic([node, frozen], "events", PLAIN, [[frozen.id, node.id]])
        topic.write(3)
        (config := node.directory / "client.properties").write_text("request.timeout.ms=2000\n")
        frozen.pause()
        assert "isFenced: false) -> ERROR" in run(node, f"kafka-broker-api-versions --command-config {config}")
        assert run(node, f"kafka-get-offsets --topic events --command-config {config}") == "events:0:3\n"


def test_a_frozen_leader_delays_only_its_own_partitions() -> None:
    """The producer has also bootstrapped from that broker, which stays unfenced."""
    settings = {"broker.session.timeout.ms": 120_000, "share.coordinator.state.topic.num.partitions": 3}
    with tiering.running("frozen-partition", settings, controllers=["ottla"]) as cluster:
        node, _, frozen = cluster.brokers
        for name in ("__consumer_offsets", "__share_group_state"):
            Topic([node], name, PLAIN, [[node.id]] * 3)
        Topic([node, frozen], "events", PLAIN, [[frozen.id], [node.id]])
        run(node, "kafka-configs --alter --entity-type groups --entity-name queue --add-config share.auto.offset.reset=earliest")
        cluster.settle()
        alternating = "--producer-property partitioner.class=org.apache.kafka.clients.producer.RoundRobinPartitioner"
        line = command(frozen, f"kafka-console-producer --topic events --producer-property metadata.max.age.ms=100 {alternating}")
        with (subprocess.Popen(line, stdin=subprocess.PIPE, text=True) as producer,
              consuming(node, "--topic events --group queue", "kafka-console-share-consumer") as shared):
            print("0\n1", file=producer.stdin, flush=True)
            eventually("the first records", lambda: len(shared()), 2, 60)
            frozen.pause()
            with consuming(node, "--topic events") as consumed:
                try:
                    for number in (3, 5, 7):
                        print(f"{number - 1}\n{number}", file=producer.stdin, flush=True)
                        until(f"record {number} before any timeout", lambda n=str(number): n in consumed() and n in shared(), 12)
                finally:
                    frozen.resume()
                producer.communicate(timeout=45)
                assert producer.returncode == 0
                until("all records, once and in order", lambda: consumed() == list("13570246"), 30)


def test_a_moving_partition_is_not_under_replicated() -> None:
    with tiering.running("moving", {}, controllers=["ottla"]) as cluster:
        node, other, added = cluster.brokers
        topic = Topic([node], "moved", PLAIN, [[node.id, other.id]])
        topic.write(40)
        plan = node.directory / "plan.json"
        plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "moved", "partition": 0, "replicas": [node.id, added.id]}]}))
        run(node, f"kafka-reassign-partitions --execute --throttle 1000 --reassignment-json-file {plan}")
        eventually("the reassignment", lambda: len(topic.state().replicas), 3)
        described = run(node, "kafka-topics --describe --topic moved")
        assert "ReplicationFactor: 2" in described
        assert f"\tAdding Replicas: {added.id}\tRemoving Replicas: {other.id}\tElr" in described
        assert run(node, "kafka-topics --describe --under-replicated-partitions --topic moved") == ""


def test_a_producer_without_acks_notices_a_closed_connection() -> None:
    with tiering.running("closed", {"connections.max.idle.ms": 1000}) as cluster:
        node, leader, _ = cluster.brokers
        run(node, f"kafka-topics --create --topic quiet --replica-assignment {leader.id} --config min.insync.replicas=1")
        # Without acks, a record is lost if it arrives before the leader has created the partition.
        eventually("the leader", lambda: run(node, "kafka-get-offsets --topic quiet"), "quiet:0:0\n")
        line = command(node, "kafka-console-producer --topic quiet --producer-property acks=0")
        with subprocess.Popen(line, stdin=subprocess.PIPE, text=True) as tool:
            print("before", file=tool.stdin, flush=True)
            time.sleep(4)
            tool.communicate("after\n", 45)
        eventually("both records", lambda: run(node, "kafka-get-offsets --topic quiet"), "quiet:0:2\n", 10)
