"""Compares the replicas of partitions by what `kafka-dump-log` prints of them. The brokers are stopped."""

import re
import subprocess
from pathlib import Path

from harness.broker import Broker
from harness.cli.tools import command, run_tool

# Bytes of logs that are looked at in a process of their own.
LARGE = 8 << 20

# What the tool needs to show the records of a compacted internal topic.
DECODERS = {"__consumer_offsets": "--offsets-decoder", "__transaction_state": "--transaction-log-decoder"}
RECORD = re.compile(r"\| offset: (\d+) .*?(?:key: (.*?) )?payload: (.*)$", re.DOTALL)
MARKER = re.compile(r"\| offset: \d+ .*endTxnMarker: (\w+)")
PRODUCER = re.compile(r"baseOffset: .* producerId: (-?\d+) .*isTransactional: (\w+) isControl: (\w+)")


def log_dirs(node: Broker) -> list[Path]:
    return [Path(directory) for directory in node.properties()["log.dirs"].split(",")]


def replica_dirs(node: Broker, topic: str, partition: int) -> list[Path]:
    """The directories that the node has for a partition: none or one, unless a move is ending."""
    return [path for directory in log_dirs(node) if (path := directory / f"{topic}-{partition}").exists()]


def dump(node, topic, partition, *options):
    """The lines that the tool prints of one replica."""
    files = sorted(file for directory in replica_dirs(node, topic, partition) for file in directory.glob("*.log"))
    options = ["--files", ",".join(map(str, files)), *options]
    if sum(path.stat().st_size for path in files) < LARGE:
        yield from run_tool("", "kafka-dump-log", *options).splitlines()
        return
    # What an hour of transactions leaves is more than the JVM of the tools can hold.
    with subprocess.Popen(command("", "kafka-dump-log", *options), stdout=subprocess.PIPE, text=True) as tool:
        yield from (line.rstrip("\n") for line in tool.stdout)
    if tool.returncode != 0:
        raise AssertionError(f"kafka-dump-log {' '.join(options)}: exit status {tool.returncode}")


def batches(node, topic, partition):
    """The batches, without their place in the file."""
    lines = dump(node, topic, partition)
    return [re.sub(r" position: \d+", "", line) for line in lines if line.startswith("baseOffset")]


def values(node, topic, partition):
    """The last value of each key: without records of aborted transactions, which compaction takes out."""
    latest, undecided, producer = {}, {}, None
    for line in dump(node, topic, partition, "--print-data-log", *filter(None, [DECODERS.get(topic)])):
        if batch := PRODUCER.match(line):
            producer = batch[1] if batch[2] == "true" else None
        elif marker := MARKER.match(line):
            decided = undecided.pop(producer, [])
            keep(latest, decided if marker[1] == "COMMIT" else [])
        elif record := RECORD.match(line):
            found = (int(record[1]), record[2], record[3])
            undecided.setdefault(producer, []).append(found) if producer else keep(latest, [found])
    for found in undecided.values():
        keep(latest, found)
    return {key: value for key, (_, value) in latest.items() if value != "null"}


def keep(latest, records):
    """Takes over records that are newer than what is known of their keys."""
    for offset, key, value in records:
        if latest.get(key, (-1,))[0] < offset:
            latest[key] = (offset, value)


def differences(cluster, topics):
    """How the replicas differ, as sentences. `topics` has (replicas by partition, whether it is compacted) by name."""
    for topic, (partitions, is_compacted) in topics.items():
        look = values if is_compacted else batches
        for partition, replicas in partitions.items():
            nodes = [node for node in cluster.brokers if node.id in replicas]
            first, *others = [look(node, topic, partition) for node in nodes]
            for node, other in zip(nodes[1:], others):
                if first != other:
                    yield f"{topic}-{partition}: " + (difference_of_values if is_compacted else difference_of_batches)(
                        (nodes[0].id, first), (node.id, other))
            for node in cluster.brokers:
                if node.id not in replicas and replica_dirs(node, topic, partition):
                    yield f"{topic}-{partition}: broker {node.id} has files of it and is no replica"


def difference_of_batches(one, other):
    (one_id, one), (other_id, other) = one, other
    at = next((n for n, pair in enumerate(zip(one, other)) if pair[0] != pair[1]), min(len(one), len(other)))
    return (f"broker {other_id} has {len(other)} batches, broker {one_id} {len(one)}; number {at} differs: "
            f"{other[at:at + 1]}, {one[at:at + 1]}")


def difference_of_values(one, other):
    (one_id, one), (other_id, other) = one, other
    differ = [key for key in {**one, **other} if one.get(key) != other.get(key)]
    return (f"broker {other_id} has {len(other)} keys, broker {one_id} {len(one)}; {len(differ)} differ, for instance "
            f"{differ[0]}: {other.get(differ[0])}, {one.get(differ[0])}")
