"""Which gaps a mirror passes, and that the group offsets stay behind the data when it does."""

import pytest

from harness.mirror import checks, commands
from harness.mirror.checks import assert_mirrored, wait_for_offsets_round
from harness.mirror.commands import between, proxied, wait_for_status
from harness.mirror.proxy import PRODUCE, batches
from harness.mirror.side import SECONDS
from harness.waiting import eventually

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("ottla")]

REPARTITION = "app-words-repartition"


def test_a_log_start_that_passes_the_first_copy_is_counted(source, destination, new_mirror):
    def keep_first_batch(partition):
        partition.records = b"".join(batches(partition.records)[:1])

    source.create("orders")
    for value in (b"first batch", b"second batch", b"third batch"):
        source.write("orders", 10, value)
    source.commit("billing", "orders", 27)
    source.proxy.on_fetched = keep_first_batch
    append = destination.proxy.delay(PRODUCE, b"first batch")
    mirror = new_mirror("--all", "--from", source.proxy.address, "-b", destination.proxy.address).launch()
    append.wait()
    source.delete_records("orders", 25)
    append.deliver()
    mirror.wait_for_output("offsets 10 to 24")
    assert "stopped" not in mirror.output()
    wait_for_status(destination, ("orders", 0), state="mirroring", position=30, skipped_offsets=15)
    assert_mirrored(source, destination, ["orders"])
    checks.wait_for_offsets(source, destination, "billing", "orders")
    commands.promote(source, destination, "orders")
    commands.verify(source, destination)


def test_a_late_fetch_without_a_missing_offset_continues(source, destination, start_mirror):
    def status():
        return commands.rows("status", *between(source, destination), code=None)["table", 0]

    source.create("table", 1, {"cleanup.policy": "compact", "delete.retention.ms": 100})
    source.write("table")
    mirror = start_mirror()
    wait_for_status(destination, ("table", 0), state="mirroring", position=10)
    mirror.stop()
    source.write("table", 1, None)
    eventually("a long outage", lambda: status()["lag_ms"], lambda ms: ms > 6000, SECONDS, interval=0.5)
    mirror.launch()
    assert eventually("the record or a stop", status, lambda row: row["cause"] or row["position"] == 11, SECONDS)["cause"] is None
    assert_mirrored(source, destination, ["table"])


def test_an_open_transaction_counts_as_lag_but_makes_no_fetch_late(source, destination, new_mirror):
    """Compaction does not pass the last stable offset, so it cannot have removed a tombstone behind the transaction."""
    def compact(partition):
        partition.records = b"".join(batch for batch in batches(partition.records) if b"replaced" not in batch)

    retention_seconds = 10
    source.create("table", 1, {"cleanup.policy": "compact", "delete.retention.ms": retention_seconds * 1000})
    source.write("table")
    source.proxy.on_fetched = compact
    mirror = new_mirror("--all", *proxied(source, destination)).launch()
    wait_for_status(destination, ("table", 0), state="mirroring", position=10)
    blocker = source.begin("blocker")
    source.write("table", 1, producer=blocker)
    for value in (b"replaced", b"latest"):
        source.write("table", 10, value)
    row = wait_for_status(destination, ("table", 0), source_end=10, unstable_offsets=21)
    assert row["lag_records"] == mirror.metric('lag_records{topic="table"}') == 21
    eventually("the lag time", lambda: mirror.metric('lag_seconds{topic="table"}'), lambda lag: lag > retention_seconds + 3, SECONDS, 0.5)
    for words in (["-b", destination.address], between(source, destination)):
        row = commands.rows("status", *words, code=None)["table", 0]
        assert (row["source_end"], row["lag_records"], row["lag_ms"] > retention_seconds * 1000) == (10, 21, True), row
    blocker.commit_transaction(SECONDS)
    wait_for_status(destination, ("table", 0), state="mirroring", position=32, lag_records=0, lag_ms=0)


def test_skip_gaps_applies_to_the_chosen_topics(source, destination, start_mirror):
    topics = ["logs", "logs-audit"]
    for topic in topics:
        source.create(topic)
        source.write(topic)
    mirror = start_mirror()
    eventually("the end of the first copy", lambda: mirror.metric("records_total"), 20, SECONDS)
    mirror.stop()
    for topic in topics:
        source.write(topic)
        source.delete_records(topic, 15)
    mirror.launch()
    messages = [wait_for_status(destination, (topic, 0), cause="log-start-passed")["message"] for topic in topics]
    mirror.stop()
    mirror = start_mirror("--all", *commands.suggested(messages[0], "--skip-gaps"))
    assert_mirrored(source, destination, ["logs"])
    wait_for_status(destination, ("logs", 0), state="mirroring", skipped_offsets=5)
    wait_for_status(destination, ("logs-audit", 0), state="stopped", cause="log-start-passed", position=10)
    mirror.stop()
    start_mirror("--all", *(word for message in messages for word in commands.suggested(message, "--skip-gaps")))
    assert_mirrored(source, destination, topics)


def test_an_input_offset_waits_for_the_output_of_purged_records(source, destination, new_mirror):
    """An application reads `input`, and writes `output` through a repartition topic. Open transactions hold the mirror back."""
    for topic in ("input", REPARTITION, "output"):
        source.create(topic)
        source.write(topic)
    source.commit("app", "input", 0)
    mirror = new_mirror("--all", *proxied(source, destination)).launch()
    checks.wait_for_offsets(source, destination, "app", "input")
    first, second = source.begin("first"), source.begin("second")
    source.write(REPARTITION, producer=first)
    mirror.stop()  # The first snapshot after the start has the new offset.
    source.commit("app", "input", 10)
    mirror.launch()
    wait_for_offsets_round(source, "app")
    source.write("output", producer=second)
    source.commit("app", REPARTITION, 20)
    source.delete_records(REPARTITION, 20)
    first.commit_transaction(SECONDS)
    wait_for_status(destination, (REPARTITION, 0), position=21, skipped_offsets=10)
    wait_for_offsets_round(source, "app")
    assert destination.offsets("app", "input") == {0: 0}, "the destination has neither the purged records nor their output"
    second.commit_transaction(SECONDS)
    checks.wait_for_offsets(source, destination, "app", "input")
    assert len(destination.read(["output"])) == 20


def test_offsets_advance_while_each_purge_leaves_a_gap(source, destination, start_mirror):
    """The application purges each record before its transaction ends."""
    def process():
        source.write("input", 1, producer=producer)
        source.write(REPARTITION, 1, producer=transactional)
        source.write("output", 1, producer=producer)
        source.commit("app", "input", source.ends(["input"])["input", 0])
        source.delete_records(REPARTITION, -1)
        transactional.commit_transaction(SECONDS)
        transactional.begin_transaction()
        offset = destination.offsets("app", "input").get(0, 0)
        assert offset <= destination.ends(["output"])["output", 0]
        seen.add(offset)
        return seen

    for topic in ("input", REPARTITION, "output"):
        source.create(topic)
    start_mirror()
    wait_for_status(destination, (REPARTITION, 0), state="mirroring")
    producer, transactional, seen = source.producer(), source.begin("app"), {0}
    eventually("three new offsets", process, lambda offsets: len(offsets) > 3, SECONDS, interval=0.3)
    assert wait_for_status(destination, (REPARTITION, 0), state="mirroring")["skipped_offsets"] > 0
