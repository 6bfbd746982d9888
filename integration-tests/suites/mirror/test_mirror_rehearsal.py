"""Rehearses docs/MIRROR.md against a distant, busy Apache Kafka with 300 topics, 200 groups, Streams and Connect.

The tests share the source. A failover leaves it running, and the migration, which comes last, stops its applications.
"""

import json
import os
import random
import re
import resource
import shlex
import time
from collections import Counter, defaultdict
from contextlib import ExitStack

import pytest

from harness import install
from harness.broker import free_ports
from harness.cluster import Cluster
from harness.mirror import commands, production
from harness.mirror.applications import Events, Groups, Lines, Records
from harness.mirror.link import Link
from harness.mirror.production import (
    AT_LIMIT, BUSY, COMPACTED, HANGING, IDLE, PURGED, RECREATED, STREAMS, TIERED, UNDESCRIBABLE, UNREADABLE,
)
from harness.mirror.side import SECONDS, Side
from harness.schemas.registry import cli
from harness.stores.object_store import Directory
from harness.waiting import eventually, until
from harness.workloads import word_count
from suites.clients.test_connect import Worker

pytestmark = [
    pytest.mark.tier("on-request"),
    pytest.mark.needs("ottla", "kafka", "aiven", "streams", "connect"),
    pytest.mark.timeout(900),
    pytest.mark.exclusive("keeps the cores busy for minutes, and limits the time of a promotion"),
]

SEED = int(os.environ.get("SEED", "1"))
FAILOVERS = 2
ROUND_TRIP_SECONDS = 0.04
PROMOTION_SECONDS_MAX = 15
GROUPS = {f"{topic}-reader": topic for topic in [*BUSY, *AT_LIMIT, *TIERED]}
EARLY_GROUP = "orders-0-reader"
REPARTITION = "counting-words-repartition"
# The key of the records that are written after a failover.
NEW_KEY = 10**6
STARTED = time.monotonic()


def report(text):
    print(f"[{time.monotonic() - STARTED:4.0f} s] {text}", flush=True)


class Source(Side):
    """The cluster with its running applications."""

    def __init__(self, stack):
        super().__init__(Cluster(["kafka"] * 3, ()))
        self.stack = stack
        logs = install.LOGS / "mirror" / "rehearsal"
        logs.mkdir(parents=True, exist_ok=True)
        stack.callback(self.cluster.remove)
        stack.callback(self.cluster.keep_logs, logs, "source")
        stack.callback(self.disconnect)
        self.links = [Link(ROUND_TRIP_SECONDS) for _ in self.cluster.brokers]
        for link in self.links:
            stack.callback(link.close)
        self.cluster.settings |= production.SETTINGS | Directory(self.cluster.directory / "bucket").aiven_settings()
        production.secure(self, [(link.backend_port, link.port) for link in self.links])
        self.start()
        report("the source runs")
        self.access = ["--from-config", production.add_mirror_user(self, production.SOURCE_ACLS + production.DENIALS)]
        self.fill()
        report("the source has its topics")
        self.start_applications()
        report(f"{len(GROUPS)} groups, Streams and Connect run")

    def fill(self):
        production.create_topics(self)
        self.records = Records()
        self.records.connect(self)
        self.records.write(production.CONFIGS, 3)
        self.records.write([*AT_LIMIT, *TIERED], 35, size=100_000)
        self.records.flush()
        production.hang_transaction(self, HANGING)

    def start_applications(self):
        self.lines, self.events = Lines(), Events(self.cluster.directory / "events.txt")
        self.groups = Groups({group: topic for group, topic in GROUPS.items() if group != EARLY_GROUP})
        self.early_group = Groups({EARLY_GROUP: GROUPS[EARLY_GROUP]})
        self.sink = self.cluster.directory / "sink.txt"
        self.streams = start_streams(self.stack, "source", self)
        self.worker = start_worker(self.stack, "source", self)
        for application in (self.groups, self.early_group, self.records, self.lines, self.events):
            self.stack.callback(application.stop)
            application.start(self)
        connectors = {
            "source": {"connector.class": "FileStreamSource", "file": str(self.events.path), "topic": "events",
                       "exactly.once.support": "required"},
            "sink": {"connector.class": "FileStreamSink", "file": str(self.sink), "topics": "events"},
        }
        for name, config in connectors.items():
            until(f"connector {name}", lambda: self.worker.ask(f"/connectors/{name}/config", config), 2 * SECONDS)
        self.wait_for_progress()
        production.wait_until_tiered(self)
        for topic in [*AT_LIMIT, REPARTITION]:
            eventually(f"the log start of {topic}", lambda: min(self.starts([topic]).values(), default=0), bool, SECONDS, 1)
        assert len([topic for topic in self.topics() if not topic.startswith("__")]) == 300

    def wait_for_progress(self):
        """Waits until the groups and Connect have received what is written by now."""
        last_keys, events = {topic: count - 1 for topic, count in self.records.counts.copy().items()}, len(self.events.written)
        for groups in (self.groups, self.early_group):
            eventually("the groups that are behind", lambda: groups.behind(last_keys), [], SECONDS, 0.5)
        eventually("the sink's lines", lambda: len(self.sunk()), lambda count: count >= events, SECONDS, 0.5)

    def sunk(self):
        return self.sink.read_text().splitlines() if self.sink.exists() else []

    def received(self):
        return {group: list(keys) for groups in (self.groups, self.early_group) for group, keys in groups.received.items()}


def start_streams(stack, name, side):
    instance = word_count.Instance(f"rehearsal-{name}", side.node, "classic").start()
    stack.callback(instance.kill)
    return instance


def start_worker(stack, name, side):
    worker = Worker(f"rehearsal-{name}", side.node).start()
    stack.callback(worker.kill)
    return worker


@pytest.fixture(scope="module")
def source():
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))  # The members have about 2,500 open files.
    with ExitStack() as stack:
        yield Source(stack)


@pytest.fixture
def destination(new_side):
    side, [port] = new_side("destination"), free_ports(1)
    production.secure(side, [(port, port)])
    side.access = ["-C", production.add_mirror_user(side.start(), production.DESTINATION_ACLS)]
    return side


@pytest.fixture
def stack(destination):
    """Ends a test's applications before their destination."""
    with ExitStack() as stack:
        yield stack


def status(*access):
    """Is empty before the mirror has created its topics."""
    output = commands.run("status", *access, code=None).stdout
    return json.loads(output) if output else {"partitions": [], "group_offsets_problems": []}


def wait_until_current(access, topic_count):
    """Step 2 of the guide's "Start": every topic is mirroring, with group offsets that were read after this call."""
    called = time.monotonic()

    def problems():
        age_ms_max = (time.monotonic() - called) * 1000
        found = status(*access)
        rows = found["partitions"]
        count = len({row["topic"] for row in rows})
        return [f"{count} topics, not {topic_count}"] * (count != topic_count) + found["group_offsets_problems"] + [
            str(row) for row in rows
            if row["state"] != "mirroring" or row["group_offsets_age_ms"] is None or row["group_offsets_age_ms"] > age_ms_max][:3]

    eventually("the problems of the mirror", problems, [], SECONDS, 1)


def keys_by_topic(side, topics):
    keys = defaultdict(list)
    for record in side.read(topics):
        keys[record.topic].append(int(record.key))
    return keys


def counts_by_word(side):
    counts = defaultdict(list)
    for record in side.read(["counts"]):
        counts[record.key.decode()].append(int(record.value))
    return counts


@pytest.mark.parametrize("seed", range(SEED, SEED + FAILOVERS))
def test_a_failover_at_a_random_moment_skips_nothing(source, destination, new_mirror, stack, seed):
    """The mirror loses the brokers one after another, so the copies of the partitions end at different times."""
    draw, access = random.Random(seed), [*source.access, *destination.access]
    selection = ["--all", "--exclude", f"{HANGING},{UNREADABLE},{UNDESCRIBABLE}"]
    mirror = new_mirror(*selection, *access).launch()
    wait_until_current(access, 297)
    time.sleep(draw.uniform(0, 10))
    for link in draw.sample(source.links, len(source.links)):
        time.sleep(draw.uniform(0, 2))
        stack.callback(link.reconnect)
        link.disconnect()
    before = source.received()

    promoted = json.loads(commands.run("promote", *selection, "--force", *destination.access).stdout)
    assert {row["state"] for row in status(*destination.access)["partitions"]} == {"promoted"}
    mirror.stop()
    report(f"seed {seed}: promoted {len(promoted['topics'])} topics by force, with the warnings {promoted['warnings']}")

    start_streams(stack, f"failover-{seed}", destination)
    records, groups = Records(), Groups(GROUPS)
    records.counts.update(dict.fromkeys(GROUPS.values(), NEW_KEY))
    records.connect(destination)
    records.write(GROUPS.values(), 10)  # These take the offsets that the groups have passed on the source.
    records.flush()
    stack.callback(groups.stop)
    groups.resume(destination)
    eventually("the groups that are behind", lambda: groups.behind(dict.fromkeys(GROUPS.values(), NEW_KEY + 9)), [], SECONDS, 0.5)
    groups.stop()
    keys = keys_by_topic(destination, GROUPS.values())
    skipped = {group: set(keys[topic]) - {*before[group], *groups.received[group]} for group, topic in GROUPS.items()}
    assert {group: missing for group, missing in skipped.items() if missing} == {}
    repeated = sum(len({*before[group]} & {*groups.received[group]}) for group in GROUPS)

    lines = Lines(NEW_KEY)  # Their output shows that Streams works, even if it has nothing to repeat.
    lines.connect(destination)
    lines.step()
    words = Counter(word for record in destination.read(["lines"]) for word in record.value.decode().split())
    eventually("the words without output", lambda: words.keys() - counts_by_word(destination).keys(), set(), SECONDS, 1)
    report(f"seed {seed}: no group skipped a record, {repeated} were repeated, and all {words.total() // 2} lines have their output")


def test_a_migration_follows_the_printed_remedies_and_loses_nothing(source, destination, new_mirror, stack):
    access = [*source.access, *destination.access]
    mirror = meet_obstacles(source, destination, lambda: new_mirror("--all", *access).launch())
    exclusion = follow_remedies(source, destination, mirror, new_mirror)
    verify("--all", *access)
    seconds = move_streams(source, destination, stack)
    move_one_consumer(source, destination, stack)
    source.wait_for_progress()
    move_the_rest(source, destination, stack, exclusion)
    assert_nothing_is_lost_or_repeated(source, destination)
    assert seconds < PROMOTION_SECONDS_MAX


def meet_obstacles(source, destination, start_mirror):
    """The source has unreadable topics and a hanging transaction. Now it also recreates a topic, and deletes records too early."""
    mirror = start_mirror()

    def positions():
        rows = status(*destination.access)["partitions"]
        return [row["position"] for row in rows if row["topic"] in (RECREATED, PURGED) and row["state"] == "mirroring"]

    eventually("the first copies", positions, [3, 3], SECONDS, 1)
    mirror.stop()
    source.delete(RECREATED)
    source.create(RECREATED)
    source.write(RECREATED, 5)
    source.write(PURGED, 10)
    source.delete_records(PURGED, 8)
    return start_mirror()


def wait_for_obstacles(access, topics):
    """Waits until the group offsets wait for exactly these topics. Returns that line, and the message of each topic."""
    found, option = {}, f"`--exclude {','.join(sorted(topics))}`"

    def lines():
        found.update(status(*access))
        return found["group_offsets_problems"]

    eventually(f"status suggests {option}", lines, lambda lines: len(lines) == 1 and option in lines[0], SECONDS, 1)
    [line] = found["group_offsets_problems"]
    messages = {row["topic"]: row["message"] for row in found["partitions"] if row["topic"] in topics}
    report("\n    ".join([line, *(f"{topic}: {message}" for topic, message in messages.items())]))
    return line, messages


def follow_remedies(source, destination, mirror, new_mirror):
    """Runs what `status` prints in backticks. Returns the option that excludes the topics without another remedy."""
    access = [*source.access, *destination.access]

    def remedy(message, start):
        # The commands select the mirror's users, so an administrator's address replaces their options.
        found = re.search(f"`(ottla [^`]*? )?({start}[^`]+)`", message)
        assert found, f"no remedy begins with {start!r}: {message}"
        if not found[1]:
            return shlex.split(found[2])
        [side] = [side for side in (source, destination) if str(side.access[1]) in found[1]]
        return ["-b", side.address, *shlex.split(found[2])]

    _, messages = wait_for_obstacles(access, [HANGING, RECREATED, PURGED, UNREADABLE, UNDESCRIBABLE])
    assert "TOPIC_AUTHORIZATION_FAILED" in messages[UNREADABLE]
    cli(*remedy(messages[RECREATED], "topic delete"))
    assert HANGING in cli(*remedy(messages[HANGING], "txn list"))
    cli(*remedy(messages[HANGING], "txn abort"))
    mirror.stop()
    mirror = new_mirror("--all", *remedy(messages[PURGED], "--skip-gaps"), *access).launch()
    for topic, end in ((RECREATED, 5), (PURGED, 13)):
        commands.wait_for_status(destination, (topic, 0), state="mirroring", position=end)

    line, _ = wait_for_obstacles(access, [UNREADABLE, UNDESCRIBABLE])
    exclusion = remedy(line, "--exclude")
    mirror.stop()
    new_mirror("--all", *exclusion, *access).launch()
    wait_until_current(access, 298)
    assert UNREADABLE in json.loads(commands.run("status", *destination.access).stdout)["excluded_topics"]
    report("all other topics and the group offsets are current")
    return exclusion


def verify(*words):
    rows = commands.rows("verify", *words)
    report(f"verify compared {sum(row['compared'] for row in rows.values())} records of {len(rows)} partitions")


def wait_until_empty(source, groups):
    """Step 2 of the guide's "Migrate"."""
    def active():
        listed = source.admin.list_consumer_groups(request_timeout=SECONDS).result(SECONDS)
        return listed.errors + [one.group_id for one in listed.valid if one.group_id in groups and one.state.name != "EMPTY"]

    eventually("the groups with members", active, [], SECONDS, 0.5)


def promote(*words):
    started = time.monotonic()
    promoted = json.loads(commands.run("promote", *words).stdout)
    seconds = time.monotonic() - started
    count = sum(not topic["already_promoted"] for topic in promoted["topics"])
    report(f"promoted {count} topics and {len(promoted['groups'])} group(s) in {seconds:.1f} s, with the warnings {promoted['warnings']}")
    return promoted, seconds


def move_streams(source, destination, stack):
    """The application stops with unprocessed input, and restores its store from the mirrored changelog. Returns the promotion's time."""
    source.streams.stop()
    unprocessed = source.lines.words.total() + 10
    until("more lines", lambda: source.lines.words.total() > unprocessed, SECONDS)
    source.lines.stop()
    wait_until_empty(source, ["counting"])
    promoted, seconds = promote(*STREAMS, *source.access, *destination.access)
    assert promoted["groups"] == ["counting"]
    start_streams(stack, "destination", destination)
    stack.callback(source.lines.stop)
    source.lines.start(destination)
    return seconds


def move_one_consumer(source, destination, stack):
    """The group moves before the producer of its topic."""
    source.early_group.stop()
    commands.run("wait", "--group", EARLY_GROUP, *source.access, *destination.access)
    stack.callback(source.early_group.stop)
    source.early_group.resume(destination)
    report(f"group {EARLY_GROUP} has moved")


def move_the_rest(source, destination, stack, exclusion):
    access = [*source.access, *destination.access]
    source.groups.stop()
    source.worker.stop()
    source.records.stop()
    wait_until_empty(source, [*GROUPS, "connect-sink"])
    promoted, _ = promote("--all", *exclusion, *access)
    assert set(promoted["groups"]) >= {*source.groups.topics, "connect-sink"}
    assert any(UNREADABLE in warning for warning in promoted["warnings"]), "the stale copy is not named"
    start_worker(stack, "destination", destination)
    for application in (source.groups, source.records):
        stack.callback(application.stop)
    source.groups.resume(destination)
    source.records.start(destination)
    verify(*access)
    source.wait_for_progress()


def assert_nothing_is_lost_or_repeated(source, destination):
    for application in (source.records, source.lines, source.events):
        application.stop()
    source.wait_for_progress()
    written = source.records.counts

    for group, keys in source.received().items():
        topic = GROUPS[group]
        assert keys == list(range(keys[0] if topic in AT_LIMIT else 0, written[topic])), group
    complete = [*BUSY, *IDLE, *TIERED, HANGING]
    assert keys_by_topic(destination, complete) == {topic: list(range(written[topic])) for topic in complete}
    assert keys_by_topic(destination, [RECREATED, PURGED]) == {RECREATED: list(range(5)), PURGED: list(range(5, 10))}
    latest = {(record.topic, record.key): record.value for record in destination.read(COMPACTED)}
    assert latest == source.records.latest

    assert [record.value.decode() for record in destination.read(["events"])] == source.events.written
    assert source.sunk() == source.events.written

    words = source.lines.words
    counts = eventually("the word counts", lambda: counts_by_word(destination),
                        lambda counts: sum(map(len, counts.values())) >= words.total(), SECONDS, 1)
    assert counts == {word: list(range(1, count + 1)) for word, count in words.items()}
    report(f"{written.total()} records, {words.total()} words and {len(source.events.written)} events arrived once")
