"""Applications move from Apache Kafka by a promotion, and Kafka opens the directory that a mirror has filled."""

from collections import Counter

import pytest

from harness.clients import clients
from harness.mirror import checks, commands
from harness.mirror.checks import OTHER_CLIENTS, assert_mirrored
from harness.mirror.history import GROUP, History
from harness.mirror.side import SECONDS
from harness.nodes.health import wait_for
from harness.waiting import eventually, until
from harness.workloads import old_formats, word_count
from harness.workloads.compacted import CONTROL_BIT, batch_headers

pytestmark = [pytest.mark.tier("on-request"), pytest.mark.needs("ottla", "kafka", "java", "streams"),
              pytest.mark.timeout(900)]

# The client and the assignor of each group.
GROUPS = {"java-classic": ("java", "cooperative"), "java-consumer": ("java", "consumer"), "librdkafka": ("confluent", "eager")}

from_kafka = pytest.mark.parametrize("kind", ["kafka-4.4"], indirect=True)


def write_transactions(side, count, value=b"value"):
    producer = side.begin("orders")
    for _ in range(count):
        side.write("orders", 10, value, producer)
        producer.commit_transaction(SECONDS)
        producer.begin_transaction()
    side.begin("orders")  # Waits for the last markers.


def positions(side):
    return [(record.partition, record.offset) for record in side.read(["orders"])]


def consume(side, meanwhile=lambda: None):
    """Runs each group until it has committed the last records. Returns the partitions and offsets that each received."""
    ends = {partition: offset + 1 for partition, offset in positions(side)}
    members = {group: clients.Background(client, "member", side.address, group, assignor, "-", "orders")
               for group, (client, assignor) in GROUPS.items()}
    try:
        for group in GROUPS:
            eventually(f"{group} commits {ends}", lambda: side.offsets(group, "orders"), ends, SECONDS)
        meanwhile()
        return {group: [(line["partition"], line["offset"]) for line in member.close() if "event" not in line]
                for group, member in members.items()}
    finally:
        for member in members.values():
            member.kill()


def hand_to_kafka(side):
    """After SIGKILL, Kafka recovers the logs and so validates their batches."""
    side.node.kill()
    side.node.run_by("kafka")
    side.start()


@from_kafka
def test_groups_repeat_and_skip_nothing_in_a_planned_promotion(source, destination, start_mirror):
    def each_group_prevents_it():
        for group in GROUPS:
            assert group in commands.run("promote", "orders", "--groups", group, *commands.between(source, destination), code=1).stderr

    source.create("orders", 3)
    start_mirror()
    for _ in range(2):  # The groups commit leader epochs that the destination has not reached.
        write_transactions(source, 3)
        source.node.stop()
        source.start()
    write_transactions(source, 3)
    before = consume(source, each_group_prevents_it)
    write_transactions(source, 3)
    assert sorted(commands.promote(source, destination, "orders")["groups"]) == sorted(GROUPS)
    assert_mirrored(source, destination, ["orders"])
    source.node.kill()
    write_transactions(destination, 3)
    after, expected = consume(destination), positions(destination)
    assert len(expected) == 450
    for group in GROUPS:
        assert sorted(before[group] + after[group]) == expected, group


@from_kafka
def test_groups_skip_nothing_in_a_forced_promotion(source, destination, start_mirror):
    """The groups are ahead of the mirror when the source fails, and new records then take the offsets that they had passed."""
    source.create("orders", 3)
    start_mirror("--all", "--rate-limit", 100_000)
    write_transactions(source, 3)
    early = consume(source)
    for group in GROUPS:
        checks.wait_for_offsets(source, destination, group, "orders")
    write_transactions(source, 100, bytes(10_000))
    consume(source)
    original = source.read(["orders"])
    source.node.kill()
    assert commands.force(destination, "orders")["topics"][0]["lag_records"] > 0
    ends = destination.ends(["orders"])
    mirrored = [record for record in original if record.offset < ends["orders", record.partition]]
    checks.assert_same("the mirrored records", mirrored, destination.read(["orders"]))
    destination.write("orders", 2000)
    after, expected = consume(destination), positions(destination)
    for group in GROUPS:
        assert sorted(early[group] + after[group]) == expected, group
    served = checks.read("java", destination, ["orders"])
    hand_to_kafka(destination)
    checks.assert_same("Kafka", served, checks.read("java", destination, ["orders"]))


@from_kafka
@pytest.mark.parametrize("protocol", ["classic", "streams"])
def test_a_streams_application_counts_exactly(source, destination, start_mirror, cleanup, protocol):
    """The application stops with unprocessed input, and restores its store from the mirrored changelog."""
    for topic in ("lines", "counts"):
        source.create(topic, word_count.PARTITIONS)
    start_mirror()
    old, new = (word_count.Instance(f"mirror-{n}", side.node, protocol) for n, side in enumerate((source, destination)))
    cleanup.callback(old.kill)
    cleanup.callback(new.kill)
    expected = Counter()
    word_count.write(source.address, 1000, expected)
    old.start()
    until("the first counts", lambda: source.read(["counts"]), word_count.SECONDS)
    commands.run("promote", "--all", *commands.between(source, destination), code=1)
    word_count.write(source.address, 2000, expected)
    old.stop()
    word_count.write(source.address, 1000, expected)
    # Streams does not always leave its group, so the sessions must expire.
    words = ["promote", "--all", *commands.between(source, destination)]
    wait_for(lambda: [done.stderr] if (done := commands.run(*words, code=None)).returncode else [], SECONDS)
    assert_mirrored(source, destination, ["lines", "counts"])
    source.node.kill()
    new.start()
    word_count.write(destination.address, 1000, expected)
    reader = word_count.Reader(destination.address)
    reader.wait_for(expected.total())
    new.stop()
    reader.drain()
    assert reader.counts == {word: list(range(1, count + 1)) for word, count in expected.items()}
    assert word_count.changelog(destination.address) == expected


@from_kafka
def test_a_streams_application_restores_a_compacted_changelog(source, destination, start_mirror, cleanup):
    """Each instance starts without local state, after the cleaner has removed the earlier records and markers."""
    changelog, expected = "counting-counts-changelog", Counter()
    compact_at_once = {"segment.ms": 200, "min.cleanable.dirty.ratio": 0, "delete.retention.ms": 0}

    def count_on(side, name):
        instance = word_count.Instance(name, side.node, "classic").start()
        cleanup.callback(instance.kill)
        reader = word_count.Reader(side.address)
        for _ in range(6):
            word_count.write(side.address, 200, expected)
            reader.wait_for(expected.total())
            if side is destination:
                side.alter(changelog, compact_at_once)
        instance.stop()
        reader.drain()
        assert reader.counts == {word: list(range(1, count + 1)) for word, count in expected.items()}

    for topic in ("lines", "counts"):
        source.create(topic, word_count.PARTITIONS)
    start_mirror()
    count_on(source, "compacted-source")
    words = ["promote", "--all", *commands.between(source, destination)]
    wait_for(lambda: [done.stderr] if (done := commands.run(*words, code=None)).returncode else [], SECONDS)
    source.node.kill()
    count_on(destination, "compacted-promoted")
    end = destination.ends([changelog])[changelog, 0]
    eventually("compaction", lambda: sum(count for _, count in batch_headers(destination.node, changelog)), lambda n: n < end / 2, SECONDS)
    count_on(destination, "compacted-again")
    assert word_count.changelog(destination.address) == expected


def test_kafka_compacts_mirrored_markers(source, destination, start_mirror):
    def count_markers():
        return sum(bool(attributes & CONTROL_BIT) and count for attributes, count in batch_headers(destination.node, "orders"))

    source.create("orders")
    mirror = start_mirror()
    write_transactions(source, 5)
    commands.promote(source, destination, "--all")
    mirror.stop()
    assert count_markers() == 5
    hand_to_kafka(destination)
    assert_mirrored(source, destination, ["orders"], OTHER_CLIENTS)
    destination.alter("orders", {"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0, "delete.retention.ms": 0})
    eventually("Kafka removes the markers", lambda: destination.write("orders", 1) or count_markers(), 0, SECONDS, interval=0.5)
    kept = [record for record in destination.read(["orders"]) if record.key != b"0"]
    assert kept == source.read(["orders"])[-9:]


def test_kafka_serves_a_mirrored_history_from_the_directory(source, destination, start_mirror):
    history = History(source)
    mirror = start_mirror()
    checks.wait_for_ends(source, destination, history.topics)
    with history.writing():
        history.change(destination)
    history.finish(destination, ())
    commands.promote(source, destination, "--all")
    mirror.stop()
    hand_to_kafka(destination)
    assert_mirrored(source, destination, history.topics, OTHER_CLIENTS)
    assert destination.offsets(GROUP, "plain") == source.offsets(GROUP, "plain")
    destination.write("plain", 1)
    assert destination.ends(["plain"]) == {partition: end + 1 for partition, end in source.ends(["plain"]).items()}


@pytest.mark.parametrize("kind", ["kafka-3.9", "ottla"], indirect=True)
def test_old_message_formats_keep_their_offsets(source, destination, start_mirror):
    topics = ["whole", "trimmed"]
    for topic in topics:
        source.create(topic)
    source.node.stop()
    for topic in topics:
        written = old_formats.write_log(source.node.data / f"{topic}-0")
    source.start().write("whole")
    source.delete_records("trimmed", 3)  # Inside a compressed message set.
    start_mirror()
    assert_mirrored(source, destination, topics, OTHER_CLIENTS)
    assert [(record.offset, record.key.decode()) for record in destination.read(["trimmed"])] == written[3:]
    commands.verify(source, destination)
