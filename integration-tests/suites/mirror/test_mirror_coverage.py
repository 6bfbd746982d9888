"""A selected topic is copied or named as missing, a restored source deletes nothing, and the printed remedies last."""

import time

import pytest

from harness.mirror import checks, commands
from harness.mirror.checks import assert_mirrored
from harness.mirror.commands import between, wait_for_status
from harness.mirror.side import SECONDS
from harness.waiting import eventually, until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("ottla")]

DAY_MS = 86_400_000
NOT_FOUND = 4


def fill(source, *topics):
    for topic in topics:
        source.create(topic)
        source.write(topic)
        source.commit("billing", topic, 3)


def failed_promotion(source, destination, *words):
    return commands.run("promote", *words, *between(source, destination), "--quiet-ms", 300, code=1).stderr


def days_ago(days):
    return int(time.time() * 1000) - days * DAY_MS


def test_a_topic_that_a_client_has_created_fails_each_check_until_its_remedy_is_followed(source, new_side, new_mirror):
    destination = new_side("destination", settings={"auto.create.topics.enable": "true"}).start()
    fill(source, "in", "out")
    client = destination.producer()
    until("the client creates the topic", lambda: client.list_topics("out", SECONDS).topics["out"].partitions, SECONDS)
    new_mirror("--all", *between(source, destination)).launch()
    checks.wait_for_ends(source, destination, ["in"])
    commands.wait_for_offsets_problem(destination, "out")
    for words in (["status", "-b", destination.address], ["status", *between(source, destination)],
                  ["verify", *between(source, destination)]):
        [(topic, message)] = commands.missing(*words).items()
        assert (topic, "stop its clients" in message) == ("out", True), words
    assert "out" in failed_promotion(source, destination, "--all")
    assert destination.offsets("billing", "in") == {}
    client.close()
    commands.follow(message, "topic delete", destination)
    assert_mirrored(source, destination, ["in", "out"])
    checks.wait_for_offsets(source, destination, "billing", "in")
    assert commands.promote(source, destination, "--all")["warnings"] == []


def test_a_forced_promotion_names_the_missing_topics_also_without_groups(source, new_side, new_mirror):
    destination = new_side("destination", settings={"ottla.topic.partitions.max": 2}).start()
    fill(source, "in", "out")
    source.create("wide", 3)
    destination.create("out")
    new_mirror("in", "out", "wide", "future", "--no-groups", *between(source, destination)).launch()
    checks.wait_for_ends(source, destination, ["in"])
    assert list(commands.missing("status", "-b", destination.address)) == ["out", "wide"]
    warnings = commands.force(destination, "--all", "--no-groups")["warnings"]
    assert [warning.split()[1] for warning in warnings] == ["out", "wide"], warnings


def test_the_topics_that_the_mirror_leaves_out_fail_no_command(source, destination, start_mirror):
    fill(source, "in", "out", "unwanted")
    destination.create("out")
    mirror = start_mirror("in", "out")
    checks.wait_for_ends(source, destination, ["in"])
    [message] = commands.missing("status", *between(source, destination)).values()
    mirror.stop()
    start_mirror("in", "out", *commands.suggested(message, "--exclude"))
    checks.wait_for_offsets(source, destination, "billing", "in")
    for command in ("status", "verify"):
        assert commands.missing(command, *between(source, destination), code=0) == {}
    warnings = " ".join(commands.promote(source, destination, "--all", "--exclude", "typo")["warnings"])
    assert all(text in warnings for text in ("topic out has no", "topic unwanted has no", "--exclude typo matches no")), warnings


def test_a_promoted_topic_may_be_recreated_before_the_next_stage(source, destination, start_mirror):
    fill(source, "first", "second")
    mirror = start_mirror()
    checks.wait_for_offsets(source, destination, "billing", "second")
    commands.promote(source, destination, "first")
    mirror.stop()
    destination.delete("first")
    destination.create("first")
    source.commit("billing", "second", 7)
    start_mirror()
    checks.wait_for_offsets(source, destination, "billing", "second")
    commands.run("status", *between(source, destination))
    promoted = commands.promote(source, destination, "--all")
    assert [row["topic"] for row in promoted["topics"]] == ["second"]
    assert "topic first was promoted, and has been deleted or recreated" in " ".join(promoted["warnings"])


def test_the_promotion_of_a_trial_excuses_no_topic(source, destination, start_mirror):
    fill(source, "in", "out")
    mirror = start_mirror()
    checks.wait_for_ends(source, destination, ["in", "out"])
    commands.promote(source, destination, "--all")
    mirror.stop()
    for topic in ("in", "out"):
        destination.delete(topic)
    destination.create("out")
    mirror.launch()
    checks.wait_for_ends(source, destination, ["in"])
    assert list(commands.missing("status", "-b", destination.address)) == ["out"]
    assert "out" in failed_promotion(source, destination, "--all")


def test_a_mirror_without_partitions_still_reports_its_missing_topics(source, destination, start_mirror):
    fill(source, "a", "b1", "b2")
    destination.create("b2")
    start_mirror("a", "paymnts")
    start_mirror("--matching", "b.*")
    checks.wait_for_ends(source, destination, ["a", "b1"])
    commands.promote(source, destination, "b1")
    assert "b2" in commands.missing("status", "-b", destination.address)
    assert "b2" in failed_promotion(source, destination, "--all")
    source.delete("b2")
    exclusion = commands.suggested(failed_promotion(source, destination, "--all"), "--exclude")
    assert (exclusion, destination.config("a")["ottla.mirror.state"]) == (["--exclude", "paymnts"], "active")
    assert commands.promote(source, destination, "--all", *exclusion)["warnings"] == []


def test_a_selection_that_matches_nothing_or_too_little_fails_a_planned_promotion(source, destination, start_mirror):
    fill(source, "orders")
    mirror = start_mirror()
    checks.wait_for_offsets(source, destination, "billing", "orders")
    assert "--no-groups" in failed_promotion(source, destination, "--all", "--groups", "biling")
    commands.run("promote", "--matching", "order", *between(source, destination), code=NOT_FOUND)
    mirror.stop()
    fill(source, "late")
    assert "late" in failed_promotion(source, destination, "--all")
    assert destination.config("orders")["ottla.mirror.state"] == "active"


def test_a_restored_source_deletes_nothing(source, destination, start_mirror):
    """Only partition 0 shows the restore. The source's older retention also deletes partition 1, which is unchanged."""
    source.create("orders", 2, {"retention.ms": 90 * DAY_MS})
    source.write("orders", partition=1, timestamp=days_ago(10))
    source.take_snapshot()
    source.write("orders", partition=0, timestamp=days_ago(10))
    start_mirror()
    assert_mirrored(source, destination, ["orders"])
    before = destination.read(["orders"])
    source.return_to_snapshot()
    source.alter("orders", {"retention.ms": 7 * DAY_MS, "delete.retention.ms": 2 * DAY_MS})
    wait_for_status(destination, ("orders", 0), cause="source-truncated")
    eventually("the source's retention", lambda: source.starts(["orders"])["orders", 1], 10, SECONDS)
    checks.wait_for_settings_rounds(source, destination, "orders")
    config = destination.config("orders")
    assert (config["retention.ms"], config["delete.retention.ms"]) == (str(90 * DAY_MS), str(2 * DAY_MS))
    assert destination.read(["orders"]) == before


def test_a_kept_copy_outlasts_its_retention_and_a_restart_of_the_mirror(source, destination, start_mirror):
    """Both topics stop, but only one gets the remedy. Their records expire after 30 s."""
    written_ms = days_ago(7) + 30_000
    for topic in ("kept", "witness"):
        source.create(topic, config={"retention.ms": 7 * DAY_MS})
        source.write(topic, timestamp=written_ms)
    mirror = start_mirror()
    checks.wait_for_ends(source, destination, ["kept", "witness"])
    for topic in ("kept", "witness"):
        source.delete(topic)
    message = wait_for_status(destination, ("kept", 0), cause="topic-deleted")["message"]
    commands.follow(message, "mirror promote", destination)
    commands.follow(message, "config set", destination)
    mirror.stop()
    fill(source, "kept")
    start_mirror()
    eventually("the destination's retention", lambda: destination.starts(["witness"])["witness", 0], 10, SECONDS)
    assert [record.timestamp for record in destination.read(["kept"])] == [written_ms] * 10
