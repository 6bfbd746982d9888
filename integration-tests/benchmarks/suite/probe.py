"""A minimal Kafka client for topic administration and readiness checks. It has no timers that could distort a measurement."""

import socket
import struct
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from harness.broker import request

from benchmarks.suite import BenchmarkError

LIST_OFFSETS, METADATA, CREATE_TOPICS, DELETE_TOPICS = 2, 3, 19, 20
OFFSET_COMMIT, OFFSET_FETCH, FIND_COORDINATOR, ELECT_LEADERS, ALTER_PARTITION_REASSIGNMENTS = 8, 9, 10, 43, 45
COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR, ELECTION_NOT_NEEDED = 14, 15, 16, 84
INCREMENTAL_ALTER_CONFIGS, TOPIC_RESOURCE, GROUP_RESOURCE = 44, 2, 32
TIMEOUT_SECONDS = 120


@dataclass
class Partition:
    topic: str
    index: int
    leader: int
    replicas: list[int]
    isr: list[int]


class Reader:
    def __init__(self, data: bytes) -> None:
        self.data, self.position = data, 0

    def integer(self, size: int = 4) -> int:
        self.position += size
        if self.position > len(self.data):
            raise BenchmarkError("failed to decode a response: it is truncated")
        return int.from_bytes(self.data[self.position - size:self.position], "big", signed=True)

    def string(self) -> str:
        size = max(0, self.integer(2))
        self.position += size
        return self.data[self.position - size:self.position].decode()

    def compact_length(self) -> int:
        """The length of a compact string or array, which is 0 for null."""
        value = shift = 0
        while (byte := self.integer(1)) < 0:
            value, shift = value | (byte & 0x7F) << shift, shift + 7
        return max(0, (value | byte << shift) - 1)

    def compact_string(self) -> str:
        size = self.compact_length()
        self.position += size
        return self.data[self.position - size:self.position].decode()

    def elements(self) -> range:
        return range(self.integer())

    def integers(self) -> list[int]:
        return [self.integer() for _ in self.elements()]


def int32(value: int) -> bytes:
    return struct.pack(">i", value)


def string(text: str) -> bytes:
    return struct.pack(">h", len(text.encode())) + text.encode()


def array(elements: Iterable[bytes]) -> bytes:
    encoded = list(elements)
    return int32(len(encoded)) + b"".join(encoded)


def compact(elements: Iterable[bytes]) -> bytes:
    encoded = list(elements)
    length, prefix = len(encoded) + 1, b""
    while length > 0x7F:
        length, prefix = length >> 7, prefix + bytes([length & 0x7F | 0x80])
    return prefix + bytes([length]) + b"".join(encoded)


def compact_string(text: str) -> bytes:
    return compact(bytes([byte]) for byte in text.encode())


def call(address: str, api_key: int, version: int, body: bytes) -> Reader:
    host, port = address.rsplit(":", 1)
    with socket.create_connection((host, int(port)), TIMEOUT_SECONDS) as connection:
        return Reader(request(connection, api_key, version, body))


def metadata(address: str, topics: Iterable[str]) -> tuple[dict[int, str], list[Partition]]:
    """Returns the broker addresses by id and the partitions of the topics. It does not auto-create topics."""
    response = call(address, METADATA, 4, array(map(string, topics)) + b"\0")
    _throttle = response.integer()
    brokers, partitions = {}, []
    for _ in response.elements():
        node, host, port, _rack = response.integer(), response.string(), response.integer(), response.string()
        brokers[node] = f"{host}:{port}"
    _cluster, _controller = response.string(), response.integer()
    for _ in response.elements():
        _error, topic, _internal = response.integer(2), response.string(), response.integer(1)
        for _ in response.elements():
            _error, index, leader, replicas = response.integer(2), response.integer(), response.integer(), response.integers()
            partitions.append(Partition(topic, index, leader, replicas, response.integers()))
    return brokers, partitions


def lists_offsets(address: str, partitions: list[Partition]) -> bool:
    by_topic: dict[str, list[bytes]] = {}
    for partition in partitions:
        by_topic.setdefault(partition.topic, []).append(struct.pack(">iq", partition.index, -2))
    response = call(address, LIST_OFFSETS, 1, int32(-1) + array(string(topic) + array(asked) for topic, asked in by_topic.items()))
    for _ in response.elements():
        response.string()
        for _ in response.elements():
            _index, error, _timestamp, _offset = response.integer(), response.integer(2), response.integer(8), response.integer(8)
            if error:
                return False
    return True


def end_offsets(address: str, topics: dict[str, int]) -> dict[str, list[int]]:
    """The high watermarks of the topics (name: partitions), with -1 for a partition that the broker does not serve."""
    latest = (string(topic) + array(struct.pack(">iq", index, -1) for index in range(count)) for topic, count in topics.items())
    response = call(address, LIST_OFFSETS, 1, int32(-1) + array(latest))
    ends = {topic: [-1] * count for topic, count in topics.items()}
    for _ in response.elements():
        topic = response.string()
        for _ in response.elements():
            index, error, _timestamp, offset = response.integer(), response.integer(2), response.integer(8), response.integer(8)
            ends[topic][index] = -1 if error else offset
    return ends


def is_served(address: str, topics: dict[str, int]) -> bool:
    """Whether every partition's leader responds to ListOffsets. Metadata names leaders before their logs are open."""
    brokers, partitions = metadata(address, topics)
    leaders = {partition.leader for partition in partitions}
    if len(partitions) != sum(topics.values()) or not leaders <= brokers.keys():
        return False
    return all(lists_offsets(brokers[leader], [one for one in partitions if one.leader == leader]) for leader in leaders)


def wait_for(what: str, condition: Callable[[], object]) -> None:
    """Polls at 2% of the elapsed time, which is precise for short waits and cheap for long ones."""
    start, cause = time.monotonic(), ""
    while (elapsed := time.monotonic() - start) < TIMEOUT_SECONDS:
        try:
            if condition():
                return
        except OSError as error:
            cause = f": {error}"
        time.sleep(max(0.001, elapsed / 50))
    raise BenchmarkError(f"timed out after {TIMEOUT_SECONDS} s waiting for {what}{cause}")


def create_topics(address: str, topics: dict[str, int], replication_factor: int, replicas: Sequence[int] = (),
                  config: Mapping[str, object] | None = None) -> None:
    """Creates topics (name: partitions) and waits until they are served. `replicas` assigns every partition explicitly."""
    configs = array(string(name) + string(str(value)) for name, value in (config or {}).items())

    def encode(name: str, partitions: int) -> bytes:
        if replicas:
            assignment = array(int32(index) + array(map(int32, replicas)) for index in range(partitions))
            return string(name) + struct.pack(">ih", -1, -1) + assignment + configs
        return string(name) + struct.pack(">ih", partitions, replication_factor) + array([]) + configs

    response = call(address, CREATE_TOPICS, 2, array(encode(*topic) for topic in topics.items()) + int32(60_000) + b"\0")
    _throttle = response.integer()
    for _ in response.elements():
        name, error, message = response.string(), response.integer(2), response.string()
        if error:
            raise BenchmarkError(f"failed to create topic {name}: error code {error} {message}")
    wait_for("the new partitions", lambda: is_served(address, topics))


def delete_topic(address: str, name: str) -> None:
    response = call(address, DELETE_TOPICS, 1, array([string(name)]) + int32(60_000))
    _throttle, _count, _name, error = response.integer(), response.integer(), response.string(), response.integer(2)
    if error:
        raise BenchmarkError(f"failed to delete topic {name}: error code {error}")


def set_config(address: str, resource_type: int, resource: str, name: str, value: object) -> None:
    change = bytes([resource_type]) + string(resource) + array([string(name) + b"\0" + string(str(value))])
    response = call(address, INCREMENTAL_ALTER_CONFIGS, 0, array([change]) + b"\0")
    _throttle, _count, error, message = response.integer(), response.integer(), response.integer(2), response.string()
    if error:
        raise BenchmarkError(f"failed to set {name} of {resource}: error code {error} {message}")


def reassign(address: str, topic: str, partitions: Iterable[int], replicas: Sequence[int]) -> None:
    """Starts to reassign each of the partitions to the same replicas."""
    no_tags = b"\0"
    assignments = compact(int32(index) + compact(map(int32, replicas)) + no_tags for index in partitions)
    name = compact_string(topic)
    response = call(address, ALTER_PARTITION_REASSIGNMENTS, 0, no_tags + int32(60_000) + compact([name + assignments + no_tags]) + no_tags)
    _tags, _throttle = response.integer(1), response.integer()
    errors = [(response.integer(2), response.compact_string())]
    if response.compact_length():
        response.compact_string()
        for _ in range(response.compact_length()):
            _index, error, message, _tags = response.integer(), response.integer(2), response.compact_string(), response.integer(1)
            errors.append((error, message))
    for error, message in errors:
        if error:
            raise BenchmarkError(f"failed to reassign topic {topic} to {replicas}: error code {error} {message}")


def elect_preferred(address: str, topic: str, partition: int) -> None:
    response = call(address, ELECT_LEADERS, 1, b"\0" + array([string(topic) + array([int32(partition)])]) + int32(60_000))
    _throttle, error = response.integer(), response.integer(2)
    if not error:
        _topics, _name, _partitions, _index = response.integer(), response.string(), response.integer(), response.integer()
        error = response.integer(2)
    if error not in (0, ELECTION_NOT_NEEDED):
        raise BenchmarkError(f"failed to elect the preferred leader of {topic}-{partition}: error code {error}")


def has_coordinator(address: str, group: str) -> bool:
    """The first call makes the broker create the offsets topic."""
    return call(address, FIND_COORDINATOR, 0, string(group)).integer(2) == 0


def commit_offsets(address: str, group: str, topic: str, offsets: Sequence[int]) -> None:
    """Commits an offset for each partition, for a group without members."""
    partitions = array(struct.pack(">iqh", index, offset, 0) for index, offset in enumerate(offsets))
    response = call(address, OFFSET_COMMIT, 5, string(group) + int32(-1) + string("") + array([string(topic) + partitions]))
    _throttle, _topics, _name, _partitions = response.integer(), response.integer(), response.string(), response.integer()
    for index, error in struct.iter_unpack(">ih", response.data[response.position:]):
        if error:
            raise BenchmarkError(f"failed to commit the offset of {topic}-{index} for group {group}: error code {error}")


def fetch_offsets(address: str, group: str, topic: str, partitions: int) -> list[int] | None:
    """The committed offset of each partition, or None unless the broker is the group's coordinator and has loaded it."""
    response = call(address, OFFSET_FETCH, 2, string(group) + array([string(topic) + array(map(int32, range(partitions)))]))
    offsets = {}
    for _ in response.elements():
        response.string()
        for _ in response.elements():
            index, offset, _metadata, _error = response.integer(), response.integer(8), response.string(), response.integer(2)
            offsets[index] = offset
    error = response.integer(2)
    if error in (COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR):
        return None
    if error:
        raise BenchmarkError(f"failed to fetch the offsets of group {group}: error code {error}")
    return [offsets.get(index, -1) for index in range(partitions)]
