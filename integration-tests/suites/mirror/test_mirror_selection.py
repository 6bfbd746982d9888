"""One odd topic does not block a migration: the commands name it, and an option leaves it out."""

import pytest

from harness.mirror import checks, commands
from harness.mirror.checks import assert_mirrored
from harness.mirror.commands import between, report, wait_for_status
from harness.mirror.proxy import OFFSET_COMMIT
from harness.mirror.side import SECONDS
from harness.waiting import eventually

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("ottla")]

USAGE_ERROR = 2


def fill(source, *topics):
    for topic in topics:
        source.create(topic)
        source.write(topic)
        source.commit("billing", topic, 3)


def topics_of(rows):
    return sorted({row["topic"] for row in rows})


def hold_back_offsets(source, destination, start_mirror):
    """Mirrors offset 3, stops the mirror, and leaves offset 7 on the source behind an open transaction."""
    fill(source, "orders")
    mirror = start_mirror()
    checks.wait_for_offsets(source, destination, "billing", "orders")
    mirror.stop()
    blocker = source.begin("blocker")
    source.write("orders", producer=blocker)
    source.commit("billing", "orders", 7)
    return blocker


def test_status_names_what_holds_the_offsets_back_and_its_remedy_works(source, new_side, new_mirror):
    destination = new_side("destination", settings={"ottla.topic.partitions.max": 2}).start()
    fill(source, "orders", "team.scratch")
    mirror = new_mirror("--all", *between(source, destination)).launch()
    checks.wait_for_offsets(source, destination, "billing", "team.scratch")
    mirror.stop()
    source.delete("team.scratch")
    for topic, partitions in (("team.scratch", 1), ("wide", 4)):
        source.create(topic, partitions)
        source.write(topic)
    for topic in ("orders", "team.scratch", "wide"):
        source.commit("billing", topic, 7)
    mirror.launch()
    problem = commands.wait_for_offsets_problem(destination, "team.scratch", "wide")
    print(problem, flush=True)
    assert "`" in wait_for_status(destination, ("team.scratch", 0), cause="topic-recreated")["message"]
    assert destination.offsets("billing", "orders") == {0: 3}
    mirror.stop()
    new_mirror("--all", *commands.suggested(problem, "--exclude"), *between(source, destination)).launch()
    checks.wait_for_offsets(source, destination, "billing", "orders")
    eventually("status succeeds", lambda: commands.run("status", "-b", destination.address, code=None).returncode, 0, SECONDS)
    assert report("status", "-b", destination.address)["group_offsets_problems"] == []
    assert destination.offsets("billing", "team.scratch") == {0: 3}
    assert topics_of(commands.promote(source, destination, "--all")["topics"]) == ["orders"]


def test_exclude_takes_whole_names_in_each_command(source, destination, start_mirror):
    fill(source, "log", "logins", "orders", "tmp-1", "tmp-22", "trace")
    excluded, kept = ["--exclude", "log,tmp-[0-9]{1,2}", "--exclude", "trace"], ["logins", "orders"]
    blocker = source.begin("blocker")
    source.write("trace", producer=blocker)
    assert commands.run("run", "--all", "--exclude", "(", *between(source, destination), code=None).returncode == USAGE_ERROR
    start_mirror("--all", *excluded)
    for topic in kept:
        checks.wait_for_offsets(source, destination, "billing", topic)
    assert sorted(name for name in destination.topics() if not name.startswith("__")) == kept
    for command in ("status", "verify"):
        found = report(command, *excluded, "--exclude", "logins", *between(source, destination))
        assert (topics_of(found["partitions"]), found["unmirrored_topics"]) == (["orders"], ["log", "tmp-1", "tmp-22", "trace"]), command
    assert topics_of(commands.promote(source, destination, "--all", *excluded, "--exclude", "logins")["topics"]) == ["orders"]


@pytest.mark.parametrize("is_forced", [False, True], ids=["planned", "forced"])
def test_a_stale_copy_is_named_and_promoted_only_by_name(source, destination, start_mirror, is_forced):
    fill(source, "orders", "stale")
    mirror = start_mirror()
    checks.wait_for_offsets(source, destination, "billing", "stale")
    mirror.stop()
    for topic in ("orders", "stale"):
        source.write(topic)
        source.commit("billing", topic, 7)
    start_mirror("--all", "--exclude", "stale")
    checks.wait_for_offsets(source, destination, "billing", "orders")
    eventually("the mark", lambda: report("status", "-b", destination.address, code=None)["excluded_topics"], ["stale"], SECONDS)
    for command in ("status", "verify"):
        found = report(command, *between(source, destination))
        assert (topics_of(found["partitions"]), found["excluded_topics"]) == (["orders"], ["stale"]), command
    promoted = commands.force(destination, "--all") if is_forced else commands.promote(source, destination, "--all")
    assert topics_of(promoted["topics"]) == ["orders"]
    assert "stale" in " ".join(promoted["warnings"])
    assert destination.config("stale")["ottla.mirror.state"] == "active"
    assert topics_of(commands.force(destination, "stale")["topics"]) == ["stale"]
    assert (destination.ends(["stale"]), destination.offsets("billing", "stale")) == ({("stale", 0): 10}, {0: 3})


def test_a_stale_copy_continues_once_it_is_selected_again(source, destination, start_mirror):
    def excluded():
        return report("status", "-b", destination.address, code=None).get("excluded_topics")

    fill(source, "orders", "stale")
    for words, expected in (([], []), (["--exclude", "stale"], ["stale"]), ([], [])):
        source.write("stale")
        mirror = start_mirror("--all", *words)
        checks.wait_for_round(source, destination, "orders")
        eventually(f"the excluded topics with {words}", excluded, expected, SECONDS)
        mirror.stop()
    assert_mirrored(source, destination, ["stale"])


def test_a_topic_with_two_underscores_is_named_and_can_be_selected(source, destination, start_mirror):
    chosen, other = "__shop-connect-offsets", "__vendor-metrics"
    fill(source, "orders", chosen, other)
    mirror = start_mirror()
    checks.wait_for_offsets(source, destination, "billing", "orders")
    for command in ("status", "verify"):
        assert report(command, "--all", *between(source, destination), code=None)["unmirrored_topics"] == [chosen, other], command
    mirror.stop()
    commands.run("run", "--all", "orders", *between(source, destination), code=USAGE_ERROR)
    for internal in ("__consumer_offsets", "__ottla_mirror"):
        assert internal in commands.run("run", internal, *between(source, destination), code=None).stderr
    mirror = start_mirror(chosen)
    checks.wait_for_offsets(source, destination, "billing", chosen)
    mirror.stop()
    start_mirror("--all", chosen)
    for topic in ("orders", chosen):
        source.write(topic)
    assert_mirrored(source, destination, ["orders", chosen])
    for command in ("status", "verify"):
        found = report(command, "--all", *between(source, destination), code=None)
        assert (topics_of(found["partitions"]), found["unmirrored_topics"]) == ([chosen, "orders"], [other]), command
    source.commit("billing", chosen, 15)
    promoted = commands.promote(source, destination, "--all")
    assert topics_of(promoted["topics"]) == [chosen, "orders"]
    assert other in " ".join(promoted["warnings"])
    assert destination.offsets("billing", chosen) == {0: 15}
    assert other not in destination.topics()


def test_offsets_that_are_held_back_are_committed_again_after_a_restart(source, destination, start_mirror, new_mirror):
    blocker = hold_back_offsets(source, destination, start_mirror)
    commit = destination.proxy.delay(OFFSET_COMMIT, b"billing")
    new_mirror("--all", "--from", source.address, "-b", destination.proxy.address).launch()
    commit.wait()
    commit.deliver()
    assert destination.offsets("billing", "orders") == {0: 3}
    blocker.commit_transaction(SECONDS)
    checks.wait_for_offsets(source, destination, "billing", "orders")


@pytest.mark.tier("on-request")
@pytest.mark.suite("mirror-selection", "mirror-degraded")
def test_offsets_that_are_held_back_do_not_expire(source, new_side, new_mirror):
    """The group `witness` commits after the mirror's last progress, and shows that the destination expires offsets."""
    def start_mirror():
        return new_mirror("--all", *between(source, destination)).launch()

    destination = new_side("destination", settings={"offsets.retention.minutes": 1, "offsets.retention.check.interval.ms": 500}).start()
    blocker = hold_back_offsets(source, destination, start_mirror)
    start_mirror()
    for _ in range(2):
        destination.commit("witness", "orders", 1)
        eventually("the witness expires", lambda: destination.offsets("witness", "orders"), {}, SECONDS, interval=1)
        assert destination.offsets("billing", "orders") == {0: 3}
    problem = commands.wait_for_offsets_problem(destination, "orders")
    assert "transaction" in problem and commands.suggested(problem, "--exclude") == ["--exclude", "orders"], problem
    blocker.commit_transaction(SECONDS)
    checks.wait_for_offsets(source, destination, "billing", "orders")
