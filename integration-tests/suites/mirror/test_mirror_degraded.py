"""A mirror stays exact, or says what is missing, when a cluster has lost replicas, records, permissions or an address."""

import itertools
import json
import shutil
import threading
from typing import Any

import pytest
from confluent_kafka.admin import NewTopic

from harness.admin import create_topics
from harness.broker import free_ports
from harness.mirror import checks, commands
from harness.mirror.checks import assert_mirrored, wait_for_offsets_round
from harness.mirror.commands import between, proxied, wait_for_status
from harness.mirror.side import SECONDS, Side
from harness.nodes.health import wait_for
from harness.schemas.registry import cli
from harness.waiting import eventually, until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("ottla")]
on_request = pytest.mark.tier("on-request")

LIST_OFFSETS, METADATA = 2, 3
DEBUGGING_REPLICA_ID = (-2).to_bytes(4, "big", signed=True)
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "allow.everyone.if.no.acl.found": "true"}
# One group for each partition of __consumer_offsets.
GROUPS = ("a", "b", "c")


def fill(source: Side, *topics: str, replicas: tuple[int, ...] = (1,)) -> None:
    for topic in topics:
        new = NewTopic(topic, 1, replica_assignment=[list(replicas)], config={"min.insync.replicas": str(len(replicas))})
        create_topics(source.address, [new])
        source.wait_for_leaders(topic, 1)
        source.write(topic)


def hide(side: Side, topic: str) -> None:
    """An ACL for another user ends the default access."""
    cli("acl", "add", "other", "read", "topic", topic, "-b", side.address)
    until(f"{topic} is hidden", lambda: topic not in side.topics(), SECONDS)


def mirror_offsets(source: Side, destination: Side, offset: int) -> None:
    for group in GROUPS:
        source.commit(group, "orders", offset)
    for group in GROUPS:
        checks.wait_for_offsets(source, destination, group, "orders")


def promotion_error(source: Side, destination: Side, *words: object) -> str:
    return commands.run("promote", "orders", *between(source, destination), "--quiet-ms", 300, *words, code=1).stderr


def test_promote_and_verify_see_writes_above_the_high_watermark(new_side, destination, new_mirror, kind):
    source, topics = new_side("source", [kind] * 2, [kind]).start(), ["orders", "promoted"]
    fill(source, *topics, replicas=(1, 2))
    new_mirror("--all", *between(source, destination)).launch()
    checks.wait_for_ends(source, destination, topics)
    commands.promote(source, destination, "promoted")
    source.cluster.brokers[1].stop()
    for topic in topics:
        source.write(topic, producer=source.producer({"acks": 1}))
    assert source.ends(topics) == destination.ends(topics)
    assert "beyond its high watermark 10" in promotion_error(source, destination)
    assert "after the promotion, at offsets 10 to 19" in commands.verify(source, destination, code=1)["promoted", 0]["problem"]


def test_promote_and_verify_fail_while_the_log_end_is_unknown(source, destination, start_mirror):
    def drop_lookup(api_key: int, body: bytes) -> bytes:
        if api_key == LIST_OFFSETS and body.startswith(DEBUGGING_REPLICA_ID):
            raise ConnectionResetError
        return body

    fill(source, "orders")
    start_mirror()
    checks.wait_for_ends(source, destination, ["orders"])
    source.proxy.on_request = drop_lookup
    words = ["orders", *proxied(source, destination), "--timeout-ms", 5000]
    assert "failed to list offsets" in commands.run("promote", *words, "--quiet-ms", 300, code=1).stderr
    commands.promote(source, destination, "orders")
    assert "failed to list offsets" in commands.rows("verify", *words, code=1)["orders", 0]["problem"]


def test_a_topic_that_one_metadata_response_omits_is_not_deleted(source, destination, new_mirror):
    def omit_topics(api_key: int, body: bytes) -> bytes:
        """Turns a request for all topics into one for none."""
        return b"\1" + body[1:] if api_key == METADATA and body[0] == 0 else body

    fill(source, "orders")
    mirror = new_mirror("--all", *proxied(source, destination)).launch()
    checks.wait_for_ends(source, destination, ["orders"])
    mirror.stop()
    source.proxy.on_request = omit_topics
    source.write("orders")
    mirror.launch()
    until("the records or a stop", lambda: destination.ends(["orders"])["orders", 0] == 20 or "topic-deleted" in mirror.output(), SECONDS)
    assert "topic-deleted" not in mirror.output()


def test_a_forced_promotion_that_cannot_be_recorded_can_be_repeated(source, destination, start_mirror):
    fill(source, "orders", "payments")
    mirror = start_mirror()
    checks.wait_for_ends(source, destination, ["orders", "payments"])
    destination.alter("__ottla_mirror", {"max.message.bytes": 1})
    mirror.wait_for_output("failed to write to __ottla_mirror")
    assert "failed to write to __ottla_mirror" in " ".join(commands.force(destination, "orders")["warnings"])
    repeated = commands.force(destination, "orders", "payments")["topics"]
    assert [(row["topic"], row["already_promoted"]) for row in repeated] == [("orders", True), ("payments", False)]
    assert commands.rows("status", "-b", destination.address)["orders", 0]["state"] == "promoted"
    assert "could not record" in commands.verify(source, destination, code=1)["orders", 0]["problem"]
    mirror.wait_for_output("topic orders is promoted")
    assert "delete that topic" not in mirror.output()


@pytest.mark.parametrize("lease", ["released", "held"])
def test_a_restored_source_that_reuses_an_epoch_stops_the_partition(source, destination, start_mirror, lease):
    def has_sample():
        return any(b'"sample":{"offset":10,' in (record.value or b"") for record in destination.read(["__ottla_mirror"]))

    backup = source.cluster.directory / "backup"
    fill(source, "orders")
    source.node.stop()
    shutil.copytree(source.node.data, backup)
    source.start().write("orders", 10, b"lost")
    mirror = start_mirror()
    wait_for_status(destination, ("orders", 0), position=20, source_end=20)
    eventually("the acknowledgement", lambda: mirror.metric("records_total"), 20, SECONDS)
    if lease == "released":
        mirror.stop()
    else:
        until("the checkpoint", has_sample, SECONDS)
        mirror.kill()
    source.node.stop()
    shutil.rmtree(source.node.data)
    backup.rename(source.node.data)
    source.start().write("orders", 10, b"diverged")
    assert "source-truncated" in promotion_error(source, destination)
    source.write("orders", 10, b"diverged")
    mirror.launch()
    assert "record at offset 10" in wait_for_status(destination, ("orders", 0), state="stopped", cause="source-truncated")["message"]
    assert destination.ends(["orders"]) == {("orders", 0): 20}


def test_an_empty_fetch_confirms_the_history_only_if_compaction_explains_it(source, destination, start_mirror):
    def drop_records(partition):
        if next(is_dropped, False):
            partition.records = b""

    fill(source, "orders", "table")
    source.alter("table", {"cleanup.policy": "compact"})
    mirror = start_mirror()
    eventually("the acknowledgements", lambda: mirror.metric("records_total"), 20, SECONDS)
    mirror.stop()
    source.proxy.on_fetched, is_dropped = drop_records, itertools.repeat(True)
    words = [*proxied(source, destination), "--quiet-ms", 300]
    assert "no record at offset 0 of orders-0" in commands.run("promote", "orders", *words, "--timeout-ms", 5000, code=1).stderr
    commands.run("promote", "table", *words)
    is_dropped = itertools.repeat(True, 3)
    commands.run("promote", "orders", *words)
    assert list(is_dropped) == [], "empty fetches that promote did not repeat"


def test_promote_fails_if_the_destination_has_deleted_unconsumed_records(source, destination, start_mirror):
    fill(source, "orders")
    source.commit("billing", "orders", 4)
    start_mirror()
    checks.wait_for_ends(source, destination, ["orders"])
    destination.delete_records("orders", 5)
    assert "group billing is at offset 4" in promotion_error(source, destination)
    source.commit("billing", "orders", 5)
    commands.promote(source, destination, "orders")
    assert destination.offsets("billing", "orders") == {0: 5}


def test_promote_moves_a_group_past_a_marker_that_the_destination_has_deleted(source, destination, start_mirror):
    source.create("orders")
    producer = source.begin("writer")
    source.write("orders", producer=producer)
    producer.commit_transaction(SECONDS)
    source.commit("billing", "orders", 10)
    start_mirror()
    checks.wait_for_end(destination, "orders", 11)
    destination.delete_records("orders", 11)
    commands.promote(source, destination, "orders")
    assert destination.offsets("billing", "orders") == {0: 11}


@on_request
def test_promote_needs_consent_if_the_user_cannot_see_whether_a_coordinator_is_offline(new_side, destination, new_mirror, kind):
    source = new_side("source", [kind] * 2, [kind], settings=AUTHORIZER | {"offsets.topic.replication.factor": 1}).start()
    fill(source, "orders")
    for group in GROUPS:
        source.commit(group, "orders", 7)
    hide(source, "__consumer_offsets")
    source.cluster.brokers[1].stop()
    new_mirror("--all", *between(source, destination)).launch()
    checks.wait_for_ends(source, destination, ["orders"])
    assert "may not describe __consumer_offsets" in promotion_error(source, destination)
    assert "groups may be missing" in " ".join(commands.promote(source, destination, "orders", "--allow-loss")["warnings"])


def test_the_purge_of_a_repartition_topic_waits_for_the_group_offsets(source, destination, new_mirror):
    purged = "app-words-repartition"
    fill(source, purged, "output")
    blocker = source.begin("blocker")
    source.write("output", producer=blocker)
    source.commit("app", purged, 8)
    new_mirror("--all", *proxied(source, destination)).launch()
    checks.wait_for_ends(source, destination, [purged])
    source.delete_records(purged, 8)
    wait_for_offsets_round(source, "app")
    source.write(purged)  # Each append carries the log start offset.
    checks.wait_for_ends(source, destination, [purged])
    assert destination.starts([purged]) == {(purged, 0): 0}
    blocker.commit_transaction(SECONDS)
    assert_mirrored(source, destination, [purged])
    assert destination.offsets("app", purged) == {0: 8}


def test_an_input_offset_waits_for_output_that_acls_hide(new_side, destination, new_mirror, kind):
    source = new_side("source", [kind], has_proxy=True, settings=AUTHORIZER).start()
    fill(source, "input", "output")
    mirror = new_mirror("--all", *proxied(source, destination)).launch()
    checks.wait_for_ends(source, destination, ["input", "output"])
    mirror.stop()
    source.write("output")
    source.commit("pipe", "input", 10)
    hide(source, "output")
    mirror.launch()
    wait_for_offsets_round(source, "pipe")
    assert destination.offsets("pipe", "input") == {}
    cli("acl", "add", "ANONYMOUS", "all", "topic", "output", "-b", source.address)
    checks.wait_for_offsets(source, destination, "pipe", "input")
    assert destination.ends(["output"]) == {("output", 0): 20}


@on_request
def test_waiting_group_offsets_survive_the_deletion_of_a_topic(source, destination, new_mirror):
    """Two overlapping transactions keep the mirror behind, so it passes only the ends that it read before the second."""
    fill(source, "input", "output", "scratch")
    first, second = source.begin("first"), source.begin("second")
    source.write("output", producer=first)
    source.commit("pipe", "input", 10)
    new_mirror("--all", *proxied(source, destination)).launch()
    wait_for_offsets_round(source, "pipe")
    source.write("output", producer=second)
    source.delete("scratch")
    wait_for_offsets_round(source, "pipe")
    assert destination.offsets("pipe", "input") == {}
    first.commit_transaction(SECONDS)
    checks.wait_for_offsets(source, destination, "pipe", "input")


@on_request
def test_status_and_force_report_stalled_group_offsets(source, destination, start_mirror):
    fill(source, "orders")
    start_mirror()
    mirror_offsets(source, destination, 5)
    blocker = source.begin("blocker")
    source.write("orders", producer=blocker)

    def problems() -> list[str]:
        done = commands.run("status", "-b", destination.address, code=None)
        return [] if done.returncode == 1 and json.loads(done.stdout)["group_offsets_stalled"] else [f"the status is {done.stdout}"]

    wait_for(problems, SECONDS)
    assert "group offsets on orders may be old" in " ".join(commands.force(destination, "orders")["warnings"])


def test_a_failover_reports_the_records_behind_an_open_transaction(source, destination, start_mirror):
    """`status` prints the last checkpoint even though --from names the lost source."""
    fill(source, "orders")
    blocker = source.begin("blocker")
    source.write("orders", 1, producer=blocker)
    source.write("orders")
    start_mirror()
    wait_for_status(destination, ("orders", 0), position=10, unstable_offsets=11)
    source.node.kill()
    assert commands.rows("status", *between(source, destination), code=3)["orders", 0]["unstable_offsets"] == 11
    forced = commands.force(destination, "orders")
    assert forced["topics"][0]["lag_records"] == 11
    assert "the lag of orders includes 11 offsets" in " ".join(forced["warnings"])


def test_an_unrelated_topic_without_describe_configs_blocks_no_failover(source, new_side, new_mirror):
    destination = new_side("destination", settings=AUTHORIZER).start()
    cli("acl", "add", "ANONYMOUS", "read", "topic", "unrelated", "-b", destination.address)
    destination.create("unrelated")
    fill(source, "orders")
    new_mirror("--all", *between(source, destination)).launch()
    checks.wait_for_ends(source, destination, ["orders"])
    assert list(commands.rows("status", "-b", destination.address, code=None)) == [("orders", 0)]
    assert [row["topic"] for row in commands.force(destination, "--all")["topics"]] == ["orders"]


def test_a_deleted_promoted_topic_is_not_mirrored_again(source, destination, start_mirror):
    fill(source, "orders")
    start_mirror()
    checks.wait_for_ends(source, destination, ["orders"])
    commands.promote(source, destination, "orders")
    destination.delete("orders")
    fill(source, "witness")
    checks.wait_for_ends(source, destination, ["witness"])
    assert "orders" not in destination.topics()


@on_request
def test_group_offsets_follow_a_coordinator_to_another_address(source, new_side, new_mirror):
    destination = new_side("destination", ["ottla"] * 2, ["ottla"], settings={"offsets.topic.replication.factor": 1}).start()
    fill(source, "orders")
    new_mirror("--all", *between(source, destination)).launch()
    mirror_offsets(source, destination, 3)
    moved = destination.cluster.brokers[1]
    moved.stop()
    [moved.port] = free_ports(1)
    moved.start()
    mirror_offsets(source, destination, 7)


@on_request
@pytest.mark.parametrize("replicas", [2, 1], ids=["coordinators-move", "coordinator-offline"])
def test_a_stopped_source_broker_blocks_promote_only_as_a_coordinator(new_side, destination, new_mirror, kind, replicas):
    """The documented permissions do not show the leaders of __consumer_offsets."""
    source = new_side("source", [kind] * 2, [kind], settings=AUTHORIZER | {"offsets.topic.replication.factor": replicas}).start()
    fill(source, "orders")
    mirror = new_mirror("--all", *between(source, destination)).launch()
    mirror_offsets(source, destination, 3)
    mirror.stop()
    for group in GROUPS:
        source.commit(group, "orders", 7)
    hide(source, "__consumer_offsets")
    source.cluster.brokers[1].stop()
    if replicas == 1:
        assert "coordinator" in promotion_error(source, destination, "--timeout-ms", 5000, "--allow-loss").lower()
        source.cluster.brokers[1].start()
    assert [source.offsets(group, "orders") for group in GROUPS] == [{0: 7}] * 3
    commands.promote(source, destination, "orders", "--allow-loss")
    assert [destination.offsets(group, "orders") for group in GROUPS] == [{0: 7}] * 3


@on_request
def test_a_standby_replaces_an_owner_that_has_lost_only_the_source(source, destination, start_mirror, new_mirror):
    fill(source, "orders")
    owner = new_mirror("--all", *proxied(source, destination)).launch()
    checks.wait_for_ends(source, destination, ["orders"])
    start_mirror().wait_for_output("standing by")
    [source.proxy.backend_port] = free_ports(1)
    source.node.stop()  # This closes the proxy's connections.
    source.start().write("orders")
    wait_for_status(destination, ("orders", 0), state="failing")
    assert_mirrored(source, destination, ["orders"])
    owner.wait_for_output("standing by")


@on_request
def test_a_topic_follows_the_defaults_of_its_leader(new_side, destination, new_mirror, kind):
    source, retentions = new_side("source", [kind] * 2, [kind]), {"short": "100000000", "long": "200000000"}
    for broker, retention in zip(source.cluster.brokers, retentions.values()):
        broker.settings["log.retention.ms"] = retention
    source.start()
    for broker, topic in zip(source.cluster.brokers, retentions):
        fill(source, topic, replicas=(broker.id,))
    new_mirror("--all", *between(source, destination)).launch()
    checks.wait_for_ends(source, destination, retentions)
    assert {topic: destination.config(topic)["retention.ms"] for topic in retentions} == retentions
    commands.promote(source, destination, "--all")
    assert {topic: destination.config(topic)["retention.ms"] for topic in retentions} == retentions


@on_request
def test_a_large_batch_between_busy_partitions_is_copied_without_a_fetch_session(new_side, destination, new_mirror, kind):
    """Partitions 0, 8 and 16 share a connection. Only the first batch of a response may exceed the fetch size."""
    def keep_busy(fetched: Any) -> None:
        if fetched.partition_index in (0, 16):
            with writing:
                source.write("orders", 1, producer=producer, partition=fetched.partition_index)

    source = new_side("source", [kind], has_proxy=True, settings={"max.incremental.fetch.session.cache.slots": 0}).start()
    source.create("orders", 17)
    producer, writing = source.producer(), threading.Lock()
    source.proxy.on_fetched = keep_busy
    mirror = new_mirror("--all", *proxied(source, destination)).launch()
    until("the busy partitions", lambda: destination.ends(["orders"]).get(("orders", 16)), SECONDS)
    source.write("orders", 1, bytes(900_000), partition=8)
    until("the large batch", lambda: destination.ends(["orders"])["orders", 8], SECONDS)
    mirror.stop()
