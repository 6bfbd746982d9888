"""When a promotion is rejected, and how it continues after an interruption."""

import itertools
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from confluent_kafka import KafkaException

from harness.mirror import checks, commands
from harness.mirror.checks import assert_mirrored
from harness.mirror.commands import between, wait_for_status
from harness.mirror.proxy import INCREMENTAL_ALTER_CONFIGS, OFFSET_COMMIT, PRODUCE
from harness.mirror.side import SECONDS
from harness.waiting import until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("ottla")]


@pytest.fixture
def mirror(source, destination, start_mirror):
    """A running mirror that has copied ten records."""
    source.create("orders")
    source.write("orders")
    mirror = start_mirror()
    checks.wait_for_ends(source, destination, ["orders"])
    return mirror


def rejection(source, destination, *words):
    """Returns the error message of a promotion that must fail and leave the topic to the mirror."""
    message = commands.run("promote", "orders", *between(source, destination), *words, code=1).stderr
    print(message, flush=True)
    assert destination.config("orders")["ottla.mirror.state"] == "active"
    return message


def assert_writable(destination, end):
    assert [key for key, value in destination.config("orders").items() if key.startswith("ottla.mirror") and value] == []
    producer = destination.begin("after")
    destination.write("orders", 1, b"new", producer)
    producer.commit_transaction(SECONDS)
    checks.wait_for_end(destination, "orders", end + 2)
    assert [record.offset for record in destination.read(["orders"]) if record.value == b"new"] == [end]


def test_an_open_transaction_and_a_group_member_prevent_it(source, destination, mirror):
    producer = source.begin("open")
    source.write("orders", producer=producer)
    assert "transaction" in rejection(source, destination)
    producer.commit_transaction(SECONDS)
    checks.wait_for_end(source, "orders", 21)
    with closing(source.consumer("billing", {"auto.offset.reset": "earliest"})) as member:
        member.subscribe(["orders"])
        assert member.poll(SECONDS).offset() == 0
        assert "billing" in rejection(source, destination), "a member that has not committed yet"
        member.commit(asynchronous=False)
    source.create("other")
    source.write("other")
    with closing(source.consumer("unrelated", {"auto.offset.reset": "earliest"})) as member:
        member.subscribe(["other"])
        assert member.poll(SECONDS).offset() == 0
        assert commands.promote(source, destination, "orders")["groups"] == ["billing"]
    assert destination.offsets("billing", "orders") == {0: 1}
    assert_mirrored(source, destination, ["orders"])
    assert_writable(destination, 21)


@pytest.mark.parametrize("moving", ["orders", "billing"], ids=["end", "offset"])
def test_a_source_that_still_changes_prevents_it(source, destination, mirror, moving):
    source.write("orders", 1000)
    source.commit("billing", "orders", 0)
    offsets = itertools.count(1)
    with ThreadPoolExecutor(1) as pool:
        message = pool.submit(rejection, source, destination)

        def change():
            source.write("orders", 1) if moving == "orders" else source.commit("billing", "orders", next(offsets))
            return message.done()

        until("the promotion ends", change, SECONDS)
    assert moving in message.result()


def test_it_needs_the_right_source_and_waits_for_the_last_records(source, destination, mirror, new_side, new_mirror):
    other = new_side("other").start()
    other.create("orders")
    other.write("orders")
    assert "cluster" in rejection(other, destination, "--quiet-ms", 300)
    mirror.stop()
    source.write("orders", 10, b"last records")
    source.commit("billing", "orders", 20)
    assert "orders" in rejection(source, destination, "--quiet-ms", 300, "--wait-ms", 500)
    delay = destination.proxy.delay(PRODUCE, b"last records")
    new_mirror("--all", "--from", source.address, "-b", destination.proxy.address).launch()
    delay.wait()
    with ThreadPoolExecutor(1) as pool:
        promotion = pool.submit(commands.promote, source, destination, "orders")
        with pytest.raises(TimeoutError):
            promotion.result(2)
        delay.deliver()
        promotion.result()
    assert destination.offsets("billing", "orders") == {0: 20}
    assert_mirrored(source, destination, ["orders"])


@pytest.mark.parametrize(("api_key", "skip", "is_forced"), [
    pytest.param(INCREMENTAL_ALTER_CONFIGS, 0, False, id="first-step"),
    pytest.param(OFFSET_COMMIT, 0, False, id="offsets"),
    pytest.param(INCREMENTAL_ALTER_CONFIGS, 1, False, id="last-step"),
    pytest.param(INCREMENTAL_ALTER_CONFIGS, 1, True, id="forced"),
])
def test_it_can_be_repeated_after_a_kill(source, destination, mirror, api_key, skip, is_forced):
    mirror.stop()
    source.commit("billing", "orders", 7)
    words = ["promote", "orders", *(["--force"] if is_forced else ["--from", source.address, "--quiet-ms", 300])]
    delay = destination.proxy.delay(api_key, b"orders", skip)
    with subprocess.Popen(commands.command(*words, "-b", destination.proxy.address)) as killed:
        try:
            delay.wait()
        finally:
            killed.kill()
    commands.run("status", "-b", destination.address, code=1)
    with pytest.raises(KafkaException):
        destination.write("orders")
    commands.run(*words, "-b", destination.address)
    assert destination.offsets("billing", "orders") == ({} if is_forced else {0: 7})
    destination.commit("billing", "orders", 9)
    delay.deliver()
    assert_writable(destination, 10)
    assert commands.promote(source, destination, "orders")["topics"][0]["already_promoted"]
    assert destination.offsets("billing", "orders") == {0: 9}
    wait_for_status(destination, ("orders", 0), state="promoted")


def test_force_works_without_the_source_and_reports_the_lag(source, destination, start_mirror):
    source.create("orders")
    producer = source.producer()
    for _ in range(40):
        source.write("orders", 10, bytes(50_000), producer)
    mirror = start_mirror("--all", "--rate-limit", 50_000)
    wait_for_status(destination, ("orders", 0), source_end=400)
    until("the lag metric", lambda: mirror.metric('lag_records{topic="orders"}') > 0, SECONDS)
    expected = source.read(["orders"])
    source.node.kill()
    assert commands.run("promote", "orders", *between(source, destination), "--timeout-ms", 1000, code=None).returncode != 0
    [report] = commands.force(destination, "orders")["topics"]
    end = destination.ends(["orders"])["orders", 0]
    assert (report["forced"], report["lag_records"]) == (True, 400 - end)
    checks.assert_same("the mirrored records", expected[:end], destination.read(["orders"]))
    assert_writable(destination, end)


def test_verify_reports_source_writes_after_it(source, destination, mirror):
    commands.promote(source, destination, "orders")
    assert_writable(destination, 10)
    assert commands.verify(source, destination)["orders", 0]["compared"] == 10
    source.write("orders", 1)
    assert "promot" in commands.verify(source, destination, code=1)["orders", 0]["problem"]


def test_it_works_while_a_destination_broker_is_down(source, new_side, new_mirror):
    destination = new_side("destination", ["ottla"] * 3, settings={"min.insync.replicas": 2}).start()
    topics = ["planned", "forced"]
    for topic in topics:
        source.create(topic, 3)
        source.write(topic)
    source.commit("billing", "planned", 3)
    new_mirror("--all", "--replicas", 3, *between(source, destination)).launch()
    checks.wait_for_offsets(source, destination, "billing", "planned")
    destination.node.kill()
    source.write("planned")
    source.commit("billing", "planned", 15)
    commands.force(destination, "forced")
    commands.promote(source, destination, "planned")
    assert destination.offsets("billing", "planned") == {0: 15}
    assert_mirrored(source, destination, topics)
    for topic in topics:
        destination.write(topic)
