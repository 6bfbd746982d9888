"""Drawn migrations with an operator's slips. SEEDS=FIRST..END selects them.

After each planned promotion with exit code 0, the destination has all that was selected. A migration without a slip
succeeds, and no slip deletes a mirrored record.
"""

import os
import random
import time

import pytest

from harness.mirror import checks, commands
from harness.mirror.access import start_secure, user
from harness.mirror.side import SECONDS
from harness.waiting import until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("ottla")]

DAY_MS = 86_400_000
TOPICS = ["eu-a", "eu-b", "eu-c", "us-d"]
EUROPE = TOPICS[:3]
SELECTIONS = [(["--all"], TOPICS), (["--matching", "eu-.*"], EUROPE), (EUROPE, EUROPE), (["--all", "--exclude", "us-.*"], EUROPE)]
SLIPS = ["created-by-client", "hidden-groups", "hidden-topic", "late-topic", "no-matching-group", "source-goes-back"]
# Together, these have each slip except `no-matching-group`, and a migration without one.
DEFAULT_SEEDS = (1, 16, 18, 24)


@pytest.mark.parametrize("seed", range(*map(int, os.environ["SEEDS"].split(".."))) if "SEEDS" in os.environ else DEFAULT_SEEDS)
def test_seed(seed, new_side, new_mirror, kind):
    draw = random.Random(seed)
    words, selected = draw.choice(SELECTIONS)
    # Each slip has a topic of its own, and "eu-a" is always copied.
    slips = dict(zip(draw.sample(SLIPS, draw.randint(0, 2)), draw.sample(TOPICS[1:], 2)))
    stages = draw.choice([[["--all"]], [["eu-a"], ["--all"]], [["--matching", "eu-[ab]"], ["--all"]]])
    print(words, slips, stages, flush=True)
    source = start_secure(new_side("source", [kind]))
    destination = new_side("destination", settings={"auto.create.topics.enable": "true"}).start()

    def fill(topic):
        source.write(topic, timestamp=int(time.time() * 1000) - 10 * DAY_MS)
        source.commit(f"readers-{topic}", topic, 4)

    early = [topic for topic in TOPICS if topic != slips.get("late-topic")]
    for topic in early:
        source.create(topic, draw.randint(1, 2), {"retention.ms": 7 * DAY_MS})
    acls = [f"read,describe-configs topic {topic}" for topic in TOPICS if topic != slips.get("hidden-topic")]
    acls.append("describe group other" if "hidden-groups" in slips else "describe group *")
    if "hidden-groups" not in slips:
        acls.append("describe cluster")
    access = ["--from-config", user(source, "reader", acls), "-b", destination.address]
    if "source-goes-back" in slips:
        source.take_snapshot()
    for topic in early:
        source.alter(topic, {"retention.ms": 90 * DAY_MS})
        fill(topic)
    if topic := slips.get("created-by-client"):
        client = destination.producer()
        until("the client creates its topic", lambda: client.list_topics(topic, SECONDS).topics[topic].partitions, SECONDS)

    mirror = new_mirror(*words, *access).launch()
    copied = [topic for topic in selected if topic not in map(slips.get, ("created-by-client", "hidden-topic", "late-topic"))]
    checks.wait_for_ends(source, destination, copied)
    records = {topic: source.read([topic]) for topic in early}
    if "source-goes-back" in slips:
        source.return_to_snapshot()
        commands.wait_for_status(destination, ("eu-a", 0), state="stopped")
        checks.wait_for_settings_rounds(source, destination, "eu-a")
    if topic := slips.get("late-topic"):
        mirror.stop()
        source.create(topic, config={"retention.ms": 90 * DAY_MS})
        fill(topic)
        records[topic] = source.read([topic])

    groups = ["--groups", "reader"] if "no-matching-group" in slips else []
    for stage in stages:
        done = commands.run("promote", *stage, *groups, *access, "--quiet-ms", 300, code=None)
        print(stage, done.returncode, done.stderr, flush=True)
        if done.returncode:
            assert is_harmful(slips, selected), "a correct migration has failed"
            continue
        for topic in {"eu-a": ["eu-a"], "eu-[ab]": EUROPE[:2], "--all": selected}[stage[-1]]:
            assert topic in destination.topics() and destination.read([topic]) == records[topic], f"{topic} lacks records"
            assert destination.offsets(f"readers-{topic}", topic) == {0: 4}, f"{topic} lacks its group's offset"
    for topic in copied:
        assert destination.read([topic]) == records[topic], f"{topic} has lost mirrored records"


def is_harmful(slips, selected):
    """Whether a promotion may fail. The promotion's `--all` also selects a hidden topic that the mirror leaves out."""
    if slips.keys() & {"hidden-groups", "hidden-topic", "no-matching-group", "source-goes-back"}:
        return True
    return any(topic in selected for topic in slips.values())
