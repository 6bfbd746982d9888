"""Compares the two sides of a mirror through ordinary clients."""

import os
from collections.abc import Callable, Collection, Sequence
from itertools import zip_longest
from unittest.mock import patch

from harness.clients import clients
from harness.mirror.proxy import OFFSET_FETCH
from harness.mirror.side import SECONDS, Side
from harness.nodes.health import wait_for
from harness.waiting import eventually

FOLLOWED_SETTINGS = (
    "cleanup.policy", "retention.ms", "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms", "max.compaction.lag.ms",
    "segment.ms", "segment.bytes", "max.message.bytes", "compression.type", "message.timestamp.type",
    "message.timestamp.before.max.ms", "message.timestamp.after.max.ms",
)
# librdkafka takes part in every comparison.
OTHER_CLIENTS = ("java", "kafka-python")


class Difference(AssertionError):
    """A client sees something on the destination that it should not. The tests with planted faults expect exactly this failure."""


def wait_until_equal(what: str, source: Side, destination: Side, view: Callable[[Side], dict]) -> None:
    def problems() -> list[str]:
        expected, found = view(source), view(destination)
        return [f"{what} {key} is {found.get(key)} on the destination and {expected.get(key)} on the source"
                for key in sorted(expected | found) if expected.get(key) != found.get(key)]

    wait_for(problems, SECONDS)


def wait_for_ends(source: Side, destination: Side, topics: Collection[str]) -> None:
    wait_until_equal("the end of", source, destination, lambda side: side.ends(topics))


def wait_for_starts(source: Side, destination: Side, topics: Collection[str]) -> None:
    """The destination's own retention can also delete the offsets of an aborted transaction, so its log may start later."""
    def problems() -> list[str]:
        found = destination.starts(topics)
        return [f"{partition} starts at {found.get(partition)} on the destination and at {start} on the source"
                for partition, start in source.starts(topics).items() if found.get(partition, -1) < start]

    wait_for(problems, SECONDS)


def wait_for_offsets(source: Side, destination: Side, group: str, topic: str) -> None:
    wait_until_equal(f"the offset of {group} in partition", source, destination, lambda side: side.offsets(group, topic))


def wait_for_settings(source: Side, destination: Side, topic: str) -> None:
    def followed(side: Side) -> dict[str, object]:
        config = side.config(topic)
        return {key: config[key] for key in FOLLOWED_SETTINGS} | {"dirty ratio": float(config["min.cleanable.dirty.ratio"])}

    wait_until_equal(f"in {topic},", source, destination, followed)


def wait_for_round(source: Side, destination: Side, topic: str) -> None:
    """Waits until the mirror copies new records, settings and offsets of a healthy topic. It has then seen all earlier changes."""
    source.write(topic)
    end = source.ends([topic])[topic, 0]
    source.alter(topic, {"retention.bytes": 10**12 + end})
    source.commit("witness", topic, end)
    wait_for_ends(source, destination, [topic])
    wait_for_settings(source, destination, topic)
    wait_for_offsets(source, destination, "witness", topic)


def wait_for_settings_rounds(source: Side, destination: Side, topic: str) -> None:
    """Waits until the mirror has compared the topic's settings three times, which suffices to copy any that it may."""
    for _ in range(3):
        size = str(int(source.config(topic)["max.message.bytes"]) + 1)
        source.alter(topic, {"max.message.bytes": size})
        eventually(f"max.message.bytes of {topic}", lambda: destination.config(topic)["max.message.bytes"], size, SECONDS)


def wait_for_offsets_round(source: Side, group: str) -> None:
    """Waits until a proxied mirror has read the group's offsets twice, so it has finished with the first result."""
    request = source.proxy.delay(OFFSET_FETCH, group.encode(), skip=1)
    request.wait()
    request.deliver()


def wait_for_end(side: Side, topic: str, offset: int) -> None:
    """A transaction's marker follows the response to its commit, so a test waits for it."""
    eventually(f"{topic}-0 ends at {offset}", lambda: side.ends([topic]).get((topic, 0)), offset, SECONDS)


def assert_mirrored(source: Side, destination: Side, topics: Collection[str], readers: Sequence[str] = ()) -> None:
    """Waits for the start and end offsets, and compares the records. The destination must hold no uncommitted ones."""
    wait_for_ends(source, destination, topics)
    wait_for_starts(source, destination, topics)
    expected = source.read(topics)
    assert expected, "the source has no records to compare"
    for isolation in ("read_committed", "read_uncommitted"):
        assert_same(f"librdkafka with {isolation}", expected, destination.read(topics, isolation))
    for client in readers:
        found = read(client, destination, topics)
        assert_same(client, read(client, source, topics), found)
        assert len(found) == len(expected), f"{client} read {len(found)} records, and librdkafka {len(expected)}"


def read(client: str, side: Side, topics: Collection[str]) -> list[dict[str, object]]:
    with patch.dict(os.environ, CLIENT_ISOLATION="read_committed"):
        records = clients.read(client, side.address, topics, SECONDS)
    # Message format 0 has no timestamp. kafka-python reports None there, and -1 in later formats.
    return [record | {"timestamp": -1} if record["timestamp"] is None else record for record in records]


def snapshot(side: Side, topic: str, group: str) -> list[object]:
    """Everything about a topic that a mirror can change."""
    return [side.starts([topic]), side.ends([topic]), side.offsets(group, topic), *sorted(side.config(topic).items()),
            *side.read([topic], "read_uncommitted")]


def assert_same(what: str, expected: Sequence[object], found: Sequence[object]) -> None:
    for one, other in zip_longest(expected, found):
        if one != other:
            raise Difference(f"{what}: expected {str(one):.300}, found {str(other):.300}")
