"""What a mirror copies, what it leaves alone, and whether the comparison and `mirror verify` notice a wrong copy."""

import random
import struct

import pytest
from kafka.record.util import calc_crc32c

from harness.broker import free_ports
from harness.faults import faults
from harness.mirror import chaos, checks, commands
from harness.mirror.checks import Difference, assert_mirrored, snapshot
from harness.mirror.commands import between, wait_for_status
from harness.mirror.history import DAY_MS, now_ms
from harness.mirror.proxy import batches
from harness.mirror.side import SECONDS
from harness.schemas import registry
from harness.tiered import tiering
from harness.waiting import eventually, until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("ottla", "java"), pytest.mark.timeout(600)]


def test_three_clients_read_a_generated_history_after_kills(new_side, new_mirror, kind):
    source, destination = new_side("source", [kind]).start(), new_side("destination").start()
    mirrors = [new_mirror("--all", *between(source, destination)) for _ in range(2)]
    chaos.run(source, destination, mirrors, [faults.kill], seconds=0)


def skip_batch(partition):
    partition.records = b"".join(batch for batch in batches(partition.records) if b"second" not in batch)


def change_value(partition):
    changed = [batch.replace(b"second", b"SECOND") for batch in batches(partition.records)]
    partition.records = b"".join(batch[:17] + struct.pack(">I", calc_crc32c(batch[21:])) + batch[21:] for batch in changed)


def hide_abort(partition):
    partition.aborted_transactions = []


@pytest.mark.parametrize(("plant", "offset"), [(skip_batch, 10), (change_value, 10), (hide_abort, 30)])
def test_the_comparison_and_verify_catch_a_planted_fault(source, destination, new_mirror, plant, offset):
    source.create("orders", 2)
    for value in (b"first", b"second", b"third"):
        source.write("orders", 10, value, partition=0)
    source.write("orders", partition=1)
    producer = source.begin("aborts")
    source.write("orders", 10, b"aborted", producer, partition=0)
    producer.abort_transaction(SECONDS)
    checks.wait_for_end(source, "orders", 41)
    source.proxy.on_fetched = plant
    new_mirror("--all", "--from", source.proxy.address, "-b", destination.address).launch()
    with pytest.raises(Difference, match=f"offset={offset},"):
        assert_mirrored(source, destination, ["orders"])
    found = commands.verify(source, destination, code=1)
    assert str(offset) in found["orders", 0]["problem"]
    assert (found["orders", 1]["problem"], found["orders", 1]["compared"]) == (None, 10)


def test_a_batch_with_a_wrong_crc_is_fetched_again(source, destination, new_mirror):
    def corrupt(partition):
        partition.records = bytes(partition.records or b"").replace(b"value", b"VALUE")

    source.create("orders")
    source.write("orders")
    source.proxy.on_fetched = corrupt
    new_mirror("--all", "--from", source.proxy.address, "-b", destination.address).launch()
    wait_for_status(destination, ("orders", 0), state="failing")
    assert destination.read(["orders"]) == []
    source.proxy.on_fetched = None
    assert_mirrored(source, destination, ["orders"])


def test_large_offsets_and_logs_without_records_survive_a_crash(source, destination, start_mirror):
    topics, first = ["far", "expired", "aborted", "unused"], 5_000_000_000
    for topic in topics:
        source.create(topic)
    source.cluster.stop()
    for file in (source.node.data / "far-0").glob("0*"):
        file.unlink()
    (source.node.data / "far-0" / f"{first:020}.log").touch()
    source.start().write("far")
    source.write("expired", timestamp=now_ms() - 30 * DAY_MS)
    producer = source.begin("aborts")
    source.write("aborted", producer=producer)
    producer.abort_transaction(SECONDS)
    checks.wait_for_end(source, "aborted", 11)
    eventually("the start offsets", lambda: source.starts(topics[:2]), {("far", 0): first, ("expired", 0): 10}, SECONDS)
    mirror = start_mirror()
    assert_mirrored(source, destination, topics, checks.OTHER_CLIENTS)
    commands.promote(source, destination, "--all")
    mirror.stop()
    # As in Kafka, a log start offset survives a kill only after its checkpoint.
    checkpoint = destination.node.data / "log-start-offset-checkpoint"
    until("the checkpoint", lambda: checkpoint.exists() and f"far 0 {first}" in checkpoint.read_text(), SECONDS)
    destination.node.kill()
    destination.start()
    timestamp = now_ms()
    for side in (source, destination):
        for topic in topics:
            side.write(topic, timestamp=timestamp)
    assert_mirrored(source, destination, topics)


@pytest.mark.parametrize("is_forced", [False, True], ids=["planned", "forced"])
def test_a_group_stays_in_range_if_retention_passes_an_aborted_transaction(source, destination, start_mirror, is_forced):
    """The group has read the expired records. Out of range, it would reset and could skip the new ones."""
    source.create("orders", 1, {"retention.ms": -1})
    source.write("orders", timestamp=now_ms() - 30 * DAY_MS)
    producer = source.begin("aborts")
    source.write("orders", producer=producer)
    producer.abort_transaction(SECONDS)
    checks.wait_for_end(source, "orders", 21)
    source.write("orders")
    source.commit("billing", "orders", 10)
    start_mirror()
    checks.wait_for_offsets(source, destination, "billing", "orders")
    source.alter("orders", {"retention.ms": DAY_MS})
    eventually("retention", lambda: [side.starts(["orders"])["orders", 0] for side in (source, destination)], [10, 20], SECONDS)
    commands.force(destination, "orders") if is_forced else commands.promote(source, destination, "orders")
    assert_mirrored(source, destination, ["orders"])
    assert destination.offsets("billing", "orders") == {0: 20}
    assert commands.verify(source, destination)["orders", 0]["expired_offsets"] == 10


def test_verify_fails_if_the_copied_retention_does_not_explain_deleted_records(source, destination, start_mirror):
    old_ms, day = now_ms() - 30 * DAY_MS, {"retention.ms": DAY_MS}
    compacted = {**day, "cleanup.policy": "compact,delete"}
    # The settings, the first batch's timestamp, whether a transaction wrote it, and whether the destination may delete it.
    cases = {
        "recent": (day, 0, False, False),
        "unlimited": ({"retention.ms": -1}, old_ms, False, False),
        "expired": (day, old_ms, False, True),
        "marked": (day, old_ms, True, False),
        "above-the-size": ({"retention.bytes": 5000}, 0, False, True),
        "below-the-size": ({"retention.bytes": 50_000}, 0, False, False),
        "replaced": (compacted, 0, False, True),
        "not-replaced": (compacted, old_ms, True, False),
        "app-repartition": (day, 0, False, True),
    }
    producer = source.begin("orders")
    for topic, (config, timestamp, is_transactional, _) in cases.items():
        source.create(topic, 1, config)
        source.write(topic, 1)  # Keeps the source's only segment from expiring.
        source.write(topic, 10, producer=producer if is_transactional else None, timestamp=timestamp)
        source.delete_records(topic, 1)
    producer.commit_transaction(SECONDS)
    source.begin("orders")  # Waits for the markers.
    ends = source.ends(cases)
    for topic in cases:
        source.write(topic, 10 if topic == "replaced" else 5, bytes(1500))
    mirror = start_mirror()
    checks.wait_for_ends(source, destination, cases)
    commands.promote(source, destination, "--all")
    mirror.stop()
    for topic in cases:
        destination.delete_records(topic, ends[topic, 0])
    found = commands.verify(source, destination, code=1)
    assert {topic: not found[topic, 0]["problem"] for topic in cases} == {topic: case[3] for topic, case in cases.items()}
    assert "has deleted offsets 1 to 11" in found["marked", 0]["problem"]


def test_effective_settings_are_followed_except_those_of_replication(new_side, new_mirror, kind):
    source = new_side("source", [kind], settings={"log.retention.ms": 90 * DAY_MS}).start()
    strict = {"log.retention.ms": 1000, "message.max.bytes": 20_000, "log.message.timestamp.before.max.ms": DAY_MS}
    destination = new_side("destination", settings=strict).start()
    source.create("orders", 1, {"unclean.leader.election.enable": "true", "leader.replication.throttled.replicas": "*",
                                "retention.bytes": 10**9})
    source.write("orders", 10, bytes(10_000), timestamp=now_ms() - 30 * DAY_MS)
    source.alter("orders", {"message.timestamp.before.max.ms": 1000})
    new_mirror("--all", *between(source, destination)).launch()
    checks.wait_for_settings(source, destination, "orders")
    source.alter("orders", {"retention.bytes": None, "cleanup.policy": "compact,delete"})
    eventually("the new settings", lambda: destination.config("orders")["retention.bytes"], "-1", SECONDS)
    checks.wait_for_settings(source, destination, "orders")
    assert_mirrored(source, destination, ["orders"])
    config = destination.config("orders")
    assert (config["unclean.leader.election.enable"], config["leader.replication.throttled.replicas"]) == ("false", "")


def test_ordinary_internal_and_unselected_topics_are_left_alone(source, destination, start_mirror):
    for topic in ("eu-orders", "eu-used", "eu-empty", "us-orders", "__eu-internal"):
        source.create(topic, 2, {"retention.ms": DAY_MS})
        source.write(topic)
        source.commit("billing", topic, 5)
    ordinary = ["eu-used", "eu-empty"]
    for topic in ordinary:
        destination.create(topic)
    destination.write("eu-used", 3, b"local")
    before = [snapshot(destination, topic, "billing") for topic in ordinary]
    assert "eu-empty" in commands.run("run", "eu-empty", *between(source, destination), code=1).stderr
    start_mirror("--matching", ".*eu-.*")
    checks.wait_for_ends(source, destination, ["eu-orders"])
    commands.wait_for_offsets_problem(destination, *ordinary)
    assert destination.offsets("billing", "eu-orders") == {}
    assert commands.run("promote", "eu-used", "--force", "-b", destination.address, code=None).returncode != 0
    assert [snapshot(destination, topic, "billing") for topic in ordinary] == before
    assert not {"us-orders", "__eu-internal"} & destination.topics().keys()


def test_status_verify_and_metrics_report_the_lag(source, destination, start_mirror):
    source.create("orders", 2)
    source.write("orders", 10, bytes(100))
    mirror = start_mirror()
    wait_for_status(destination, ("orders", 0), state="mirroring", position=10, source_end=10, lag_records=0)
    expected = {"records_total": 20, 'partitions{state="mirroring"}': 2, 'lag_records{topic="orders"}': 0, "problems": 0}
    eventually(f"the metrics {expected}", lambda: {series: mirror.metric(series) for series in expected}, expected, SECONDS)
    assert mirror.metric("bytes_total") > 2000
    assert mirror.metric('lag_seconds{topic="orders"}') >= 0
    until("the age of the offsets", lambda: mirror.metric("group_offsets_age_seconds") >= 0, SECONDS)
    mirror.stop()
    source.write("orders", 7)
    wait_for_status(destination, ("orders", 0), state="stalled")
    row = commands.rows("status", *between(source, destination), code=1)["orders", 0]
    assert (row["position"], row["source_end"], row["lag_records"]) == (10, 17, 7)
    assert row["lag_ms"] > 0
    row = commands.verify(source, destination)["orders", 0]
    assert (row["compared"], row["unmirrored_offsets"], row["problem"]) == (10, 7, None)


def test_schemas_keep_their_ids(new_side, new_mirror):
    original, standby = (registry.Client(f"127.0.0.1:{port}") for port in free_ports(2))
    listener, read_only = "ottla.schema.registry.listener", "ottla.schema.registry.read.only"
    source = new_side("source", settings={listener: original.address}).start()
    destination = new_side("destination", settings={listener: standby.address, read_only: "true"}).start()
    ids = [original.register("orders-value", registry.fixed(number))[1]["id"] for number in range(3)]
    new_mirror("--all", *between(source, destination)).launch()
    for path in (f"/schemas/ids/{one}" for one in ids):
        until(path, lambda: standby.call("GET", path) == (200, original.ok("GET", path)), SECONDS)
    assert standby.register("orders-value", registry.fixed("rejected"))[0] != 200
    commands.promote(source, destination, "_schemas")
    destination.cluster.stop()
    del destination.cluster.settings[read_only]
    destination.start()
    assert standby.register("orders-value", registry.fixed("new"))[1]["id"] == max(ids) + 1


def test_tiered_topics_work_on_both_sides(new_side, new_mirror, tmp_path):
    def start(name):
        (tmp_path / name).mkdir()
        return new_side(name, settings={**tiering.PROMPT, "ottla.remote.storage.url": f"file://{tmp_path / name}"}).start()

    def write():
        producer = source.begin("ledger")
        for number in range(9):
            source.write("ledger", 10, random.Random(number).randbytes(40_000), producer)
            (producer.abort_transaction if number % 3 == 1 else producer.commit_transaction)(SECONDS)
            producer.begin_transaction()

    def wait_until_remote(side, offset):
        directory = side.node.data / "ledger-0"
        until(f"offset {offset} is only remote", lambda: all(int(file.stem) > offset for file in directory.glob("*.log")), SECONDS)

    source, destination = start("source"), start("destination")
    tiered = {"remote.storage.enable": "true", "local.retention.bytes": 1}
    source.create("ledger", 1, {**tiered, "segment.bytes": 1 << 20})
    write()
    wait_until_remote(source, 50)
    source.delete_records("ledger", 3)
    new_mirror("--all", *between(source, destination)).launch()
    assert_mirrored(source, destination, ["ledger"])
    assert destination.config("ledger")["remote.storage.enable"] == "false"
    destination.alter("ledger", tiered)
    write()
    checks.wait_for_end(destination, "ledger", 198)
    wait_until_remote(destination, 100)
    source.delete_records("ledger", 25)
    assert_mirrored(source, destination, ["ledger"])
    commands.verify(source, destination)
