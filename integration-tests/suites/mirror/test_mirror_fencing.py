"""Only the active mirror changes a mirror topic, and no mirror changes a promoted one."""

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import ConfigResource

from harness.mirror import checks, commands, proxy
from harness.mirror.checks import Difference, assert_mirrored, assert_same, snapshot
from harness.mirror.side import SECONDS

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("ottla")]

# A change on the source, and the API and a part of the request that copies it.
CHANGES = {
    "records": (lambda source: source.write("orders", 1, b"late record"), proxy.PRODUCE, b"late record"),
    "offset": (lambda source: source.commit("billing", "orders", 0), proxy.OFFSET_COMMIT, b"billing"),
    "setting": (lambda source: source.alter("orders", {"retention.ms": 123456789}), proxy.INCREMENTAL_ALTER_CONFIGS, b"123456789"),
    "partitions": (lambda source: source.grow("orders", 2), proxy.CREATE_PARTITIONS, b"orders"),
}


@pytest.fixture
def mirror(source, destination, new_mirror):
    """A running mirror of two empty topics, whose requests pass the destination's proxy."""
    for topic in ("orders", "healthy"):
        source.create(topic)
    destination.create("local")
    destination.commit("billing", "local", 0)  # A delayed commit must find its coordinator loaded.
    mirror = new_mirror("--all", "--from", source.address, "-b", destination.proxy.address).launch()
    checks.wait_for_ends(source, destination, ["orders", "healthy"])
    return mirror


def pause_with_request(source, destination, mirror, change):
    """Pauses the mirror while its request for the change is under way."""
    apply, api_key, text = CHANGES[change]
    delay = destination.proxy.delay(api_key, text)
    apply(source)
    delay.wait()
    mirror.pause()
    return delay


@pytest.mark.parametrize("change", CHANGES)
def test_a_mirror_paused_across_a_promotion_changes_nothing(source, destination, mirror, change):
    delay = pause_with_request(source, destination, mirror, change)
    commands.force(destination, "orders")
    before = snapshot(destination, "orders", "billing")
    delay.deliver()
    for other in CHANGES.keys() - {change}:
        CHANGES[other][0](source)
    mirror.resume()
    checks.wait_for_round(source, destination, "healthy")
    assert_same("the promoted topic", before, snapshot(destination, "orders", "billing"))


@pytest.mark.parametrize("change", CHANGES)
def test_the_comparison_catches_a_planted_missing_fence(source, destination, mirror, change):
    delay = pause_with_request(source, destination, mirror, change)
    commands.force(destination, "orders")
    before = snapshot(destination, "orders", "billing")
    delay.deliver(proxy.without_condition)
    with pytest.raises(Difference):
        assert_same("the promoted topic", before, snapshot(destination, "orders", "billing"))


def test_a_standby_takes_over_and_the_late_append_changes_nothing(source, destination, mirror, start_mirror):
    delay = pause_with_request(source, destination, mirror, "records")
    standby = start_mirror()
    source.write("orders")
    checks.wait_for_ends(source, destination, ["orders"])
    delay.deliver()
    mirror.resume()
    mirror.wait_for_output("standing by")
    standby.stop()
    source.write("orders")
    assert_mirrored(source, destination, ["orders"])


@pytest.mark.filterwarnings("ignore:alter_configs")
def test_stray_producers_and_administrators_change_nothing(source, destination, mirror):
    source.write("orders")
    checks.wait_for_ends(source, destination, ["orders"])
    resource = ConfigResource("topic", "orders", set_config={"retention.ms": "-1"})
    destination.admin.alter_configs([resource])[resource].result(SECONDS)
    for topic, state in (("orders", None), ("orders", "promoting"), ("local", "active")):
        with pytest.raises(KafkaException):
            destination.alter(topic, {"ottla.mirror.state": state})
    with pytest.raises(KafkaException):
        destination.grow("orders", 2)
    for producer in (destination.producer(), destination.producer({"enable.idempotence": True})):
        with pytest.raises(KafkaException):
            destination.write("orders", producer=producer)
    producer = destination.begin("stray")
    destination.write("local", producer=producer)
    with pytest.raises(KafkaException):
        destination.write("orders", producer=producer)
    producer.abort_transaction(SECONDS)
    checks.wait_for_end(destination, "local", 11)
    assert destination.ends(["orders"]) == {("orders", 0): 10}
    source.write("orders")
    assert_mirrored(source, destination, ["orders"])


def test_the_marker_of_a_transaction_that_predates_the_topic_is_not_written(source, destination, start_mirror):
    producer = destination.begin("stray")
    destination.create("orders")
    destination.write("orders", producer=producer)
    destination.delete("orders")
    source.create("orders")
    source.write("orders")
    start_mirror()
    checks.wait_for_ends(source, destination, ["orders"])
    destination.begin("stray")  # Aborts the transaction, and waits for its markers.
    assert destination.ends(["orders"]) == {("orders", 0): 10}
    source.write("orders")
    assert_mirrored(source, destination, ["orders"])
