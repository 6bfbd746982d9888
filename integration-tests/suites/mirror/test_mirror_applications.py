"""One application moves while the others continue. What that costs does not depend on the others."""

import itertools
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from confluent_kafka import ShareConsumer

from harness import install
from harness.mirror import checks, commands
from harness.mirror.checks import wait_for_offsets_round
from harness.mirror.commands import between, proxied
from harness.mirror.proxy import OFFSET_COMMIT, OFFSET_FETCH
from harness.mirror.side import SECONDS
from harness.waiting import until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("ottla")]

# The mirror has eight connections between two single brokers, and fetches 32 MiB, or half of its rate limit, at a time.
CONNECTIONS, FETCH_BYTES = 8, 32 << 20
NOT_FOUND = 4
VALUE = bytes(10_000)


def fill(source, *topics):
    for topic in topics:
        source.create(topic)
        source.write(topic)


def subscribe(side, group, topic, protocol="classic"):
    member = side.consumer(group, {"group.protocol": protocol, "auto.offset.reset": "earliest"})
    member.subscribe([topic])
    return closing(member)


def wait(source, destination, *words, code=0):
    return commands.run("wait", *words, *between(source, destination), "--quiet-ms", 300, code=code)


def wait_error(source, destination, *words, code=1):
    message = wait(source, destination, *words, "--wait-ms", 5000, code=code).stderr
    print(message, flush=True)
    return message


@pytest.mark.parametrize(("words", "records", "capacity"), [
    pytest.param([], 5000, FETCH_BYTES, id="unlimited"),
    pytest.param(["--rate-limit", 1_000_000], 300, 500_000, id="rate-limit"),
])
def test_idle_partitions_leave_the_fetch_capacity_to_one_that_is_behind(source, destination, new_mirror, words, records, capacity):
    source.create("idle", 2 * CONNECTIONS)
    source.create("busy")
    source.write("busy", records, VALUE, source.producer({"batch.size": 50_000}))
    sizes = []
    source.proxy.on_fetched = lambda partition: sizes.append(len(partition.records or b""))
    new_mirror("--all", *words, *proxied(source, destination)).launch()
    checks.wait_for_ends(source, destination, ["busy"])
    assert 1.5 * capacity / CONNECTIONS < max(sizes) <= capacity, [size for size in sizes if size]


def test_the_requests_of_a_promotion_do_not_grow_with_unrelated_groups(source, destination, start_mirror):
    def count_requests(topic, groups):
        members = [stack.enter_context(subscribe(source, f"{protocol}-{topic}-{number}", "other", protocol))
                   for protocol in ("classic", "consumer") for number in range(groups // 2)]
        for member in members:
            assert member.poll(SECONDS).offset() == 0
            member.commit(asynchronous=False)
        source.proxy.requests.clear()
        assert commands.report("promote", topic, *proxied(source, destination), "--quiet-ms", 300)["groups"] == ["billing"]
        return len(source.proxy.requests)

    fill(source, "first", "second", "other")
    for topic in ("first", "second"):
        source.commit("billing", topic, 5)
    start_mirror()
    checks.wait_for_offsets(source, destination, "billing", "second")
    with ExitStack() as stack:
        few, many = count_requests("first", 2), count_requests("second", 20)
    assert many - few < 10, f"{few} requests beside 2 groups, and {many} beside 22"


def test_a_member_in_each_protocol_and_uncopied_share_state_prevent_a_promotion(new_side, new_mirror, kind):
    def assert_prevented(group):
        assert group in commands.run("promote", "orders", *between(source, destination), "--quiet-ms", 300, code=1).stderr

    settings = {f"share.coordinator.state.topic.{key}": 1 for key in ("num.partitions", "replication.factor", "min.isr")}
    source, destination = new_side("source", [kind], settings=settings).start(), new_side("destination", settings=settings).start()
    fill(source, "orders", "other")
    new_mirror("--all", *between(source, destination)).launch()
    checks.wait_for_ends(source, destination, ["orders", "other"])
    for protocol in ("classic", "consumer"):
        with subscribe(source, f"{protocol}-group", "orders", protocol) as member:
            assert member.poll(SECONDS).offset() == 0
            assert_prevented(f"{protocol}-group")
    with ShareConsumer({"bootstrap.servers": source.address, "group.id": "share-group", "log_level": 0}) as member:
        member.subscribe(["orders"])
        producer = source.producer()
        until("a record", lambda: source.write("orders", 1, producer=producer) or len(member.poll(0.5)), SECONDS)
        assert_prevented("share-group")
        assert commands.promote(source, destination, "other")["warnings"] == []
    errors = commands.run("promote", "orders", *between(source, destination), "--quiet-ms", 300, code=1).stderr
    [start] = re.findall(r"share group share-group is not copied.*\((\d+) in orders-0\)", errors)
    checks.wait_for_ends(source, destination, ["orders"])
    words = ["--bootstrap-server", destination.address, "--group", "share-group", "--topic", "orders"]
    subprocess.run([install.ottla(), "kafka-share-groups", *words, "--reset-offsets", "--to-offset", start, "--execute"], check=True)
    assert commands.promote(source, destination, "orders")["warnings"] == []


def test_a_consumer_moves_before_its_producer(source, destination, new_mirror):
    def until_done(future):
        until("the command ends", lambda: source.write("orders", 1, producer=producer) or future.done(), SECONDS)
        future.result()

    fill(source, "orders")
    producer = source.producer()
    source.commit("billing", "orders", 3)
    mirror = new_mirror("--all", "--from", source.proxy.address, "-b", destination.proxy.address).launch()
    checks.wait_for_offsets(source, destination, "billing", "orders")
    commit = destination.proxy.delay(OFFSET_COMMIT, b"final")
    source.commit("billing", "orders", 7, metadata="final")
    source.commit("audit", "orders", 2)
    commit.wait()
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(wait, source, destination, "--group", "billing", "--group", "audit")
        with pytest.raises(TimeoutError):
            waiting.result(2)
        commit.deliver()
        until_done(waiting)
    assert [destination.offsets(group, "orders") for group in ("billing", "audit")] == [{0: 7}, {0: 2}]
    with subscribe(destination, "billing", "orders") as member:
        assert member.poll(SECONDS).offset() == 7
        member.commit(asynchronous=False)
        mirror.stop()
        mirror.launch()  # A new process commits all offsets again.
        for _ in range(4):  # `status` shows a problem once it has lasted for 10 s.
            wait_for_offsets_round(source, "billing")
            assert mirror.metric("problems") == 0, mirror.output()
        assert commands.report("status", *between(source, destination))["group_offsets_problems"] == []
        commands.promote(source, destination, "orders")
    assert destination.offsets("billing", "orders") == {0: 8}


def test_a_trial_consumer_does_not_pass_for_a_group_that_has_moved(source, destination, start_mirror):
    fill(source, "orders")
    source.commit("billing", "orders", 1)
    mirror = start_mirror()
    checks.wait_for_offsets(source, destination, "billing", "orders")
    destination.commit("billing", "orders", 10)
    source.commit("billing", "orders", 2)
    mirror.wait_for_output("clients use group billing")
    source.commit("billing", "orders", 3)
    mirror.wait_for_output("but the group has not finished moving")


def test_wait_rejects_a_stale_copy(source, destination, start_mirror):
    fill(source, "orders", "other")
    source.commit("billing", "orders", 3)
    mirror = start_mirror()
    checks.wait_for_offsets(source, destination, "billing", "orders")
    mirror.stop()
    assert "not being mirrored" in wait_error(source, destination, "--group", "billing")
    start_mirror("--all", "--exclude", "orders").wait_for_output("stale copy")
    assert "stale" in wait_error(source, destination, "--group", "billing")


def test_wait_fails_while_the_group_is_active(source, destination, start_mirror):
    def commit_before_each_read(api_key, body):
        """A consumer that assigns its own partitions commits without being a member."""
        if api_key == OFFSET_FETCH:
            source.commit("billing", "orders", next(offsets))
        return body

    fill(source, "orders")
    source.write("orders", 10_000)
    start_mirror()
    with subscribe(source, "billing", "orders") as member:
        assert member.poll(SECONDS).offset() == 0
        member.commit(asynchronous=False)
        checks.wait_for_offsets(source, destination, "billing", "orders")
        assert "member" in wait_error(source, destination, "--group", "billing")
    wait(source, destination, "--group", "billing")
    source.proxy.on_request, offsets = commit_before_each_read, itertools.count(2)
    words = ["--group", "billing", *proxied(source, destination), "--quiet-ms", 300, "--wait-ms", 5000]
    assert "must stay unchanged" in commands.run("wait", *words, code=1).stderr


def test_wait_fails_for_offsets_that_do_not_arrive(source, destination, start_mirror):
    fill(source, "orders", "local")
    for group, topic in (("billing", "orders"), ("mixed", "orders"), ("mixed", "local")):
        source.commit(group, topic, 3)
    start_mirror("orders")
    checks.wait_for_offsets(source, destination, "mixed", "orders")
    assert "misspelled" in wait_error(source, destination, "--group", "billing", "--group", "misspelled", code=NOT_FOUND)
    assert "local" in wait_error(source, destination, "--group", "mixed", code=NOT_FOUND)
    wait(source, destination, "--group", "mixed", "orders")
    blocker = source.begin("blocker")
    source.write("orders", producer=blocker)
    source.commit("billing", "orders", 7)
    assert "billing" in wait_error(source, destination, "--group", "billing")
    blocker.abort_transaction(SECONDS)
    wait(source, destination, "--group", "billing")
    assert destination.offsets("billing", "orders") == {0: 7}
