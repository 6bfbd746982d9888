"""Members of consumer, share and streams groups that only send heartbeats. Thousands of them fit into one process."""

import time
import uuid
from abc import ABC, abstractmethod
from collections.abc import Sequence

from benchmarks.suite import BenchmarkError, probe
from benchmarks.suite.probe import Reader, compact, compact_string, int32

NULL = NO_TAGS = FALSE = b"\0"
EMPTY, PRESENT, ABSENT = compact([]), b"\1", b"\xff"
REBALANCE_TIMEOUT_MS = 900_000
RETRIABLE = (probe.COORDINATOR_LOAD_IN_PROGRESS, probe.COORDINATOR_NOT_AVAILABLE, probe.NOT_COORDINATOR)


class Member(ABC):
    API_KEY: int
    VERSION: int

    def __init__(self, address: str, group: str) -> None:
        self.address, self.group, self.id = address, group, uuid.uuid4().hex
        self.epoch = self.assigned_topics = 0

    @abstractmethod
    def fields(self) -> bytes:
        """The request's fields after the member epoch."""

    def read_assignment(self, response: Reader) -> None:
        if response.integer(1) > 0:
            self.assigned_topics = response.compact_length()

    def heartbeat(self) -> None:
        body = NO_TAGS + compact_string(self.group) + compact_string(self.id) + int32(self.epoch) + self.fields() + NO_TAGS
        for _ in range(10 * probe.TIMEOUT_SECONDS):
            response = probe.call(self.address, self.API_KEY, self.VERSION, body)
            _tags, _throttle, error, message = response.integer(1), response.integer(), response.integer(2), response.compact_string()
            if error not in RETRIABLE:
                break
            time.sleep(0.1)
        if error:
            raise BenchmarkError(f"a heartbeat in group {self.group} failed: error code {error} {message}")
        _id, self.epoch, _interval = response.compact_string(), response.integer(), response.integer()
        self.read_assignment(response)

    def await_topics(self, count: int) -> None:
        def has_topics() -> bool:
            self.heartbeat()
            if self.assigned_topics != count:
                time.sleep(0.2)
            return self.assigned_topics == count

        probe.wait_for(f"an assignment of {count} topics in group {self.group}", has_topics)

    def leave(self) -> None:
        self.epoch = -1
        self.heartbeat()


class RegexMember(Member):
    API_KEY, VERSION = 68, 1

    def __init__(self, address: str, group: str, regex: str) -> None:
        super().__init__(address, group)
        self.regex = regex

    def fields(self) -> bytes:
        if self.epoch:
            return NULL * 2 + int32(-1) + NULL * 4
        return NULL * 2 + int32(REBALANCE_TIMEOUT_MS) + EMPTY + compact_string(self.regex) + NULL + EMPTY


class ShareMember(Member):
    API_KEY, VERSION = 76, 1

    def __init__(self, address: str, group: str, topics: Sequence[str]) -> None:
        super().__init__(address, group)
        self.topics = topics

    def fields(self) -> bytes:
        return NULL + (NULL if self.epoch else compact(map(compact_string, self.topics)))


class StreamsMember(Member):
    """Reports no tasks, so it has revoked whatever it is asked to."""

    API_KEY, VERSION = 88, 0

    def __init__(self, address: str, group: str, topology: bytes) -> None:
        super().__init__(address, group)
        self.topology = topology

    def fields(self) -> bytes:
        topology = ABSENT if self.epoch else PRESENT + self.topology
        process = compact_string(self.id) + ABSENT + NULL * 3
        return int32(0) + NULL * 2 + int32(REBALANCE_TIMEOUT_MS) + topology + EMPTY * 3 + process + FALSE

    def read_assignment(self, response: Reader) -> None:
        """The member epoch already shows a new assignment."""


def stateful_topology(subtopologies: int, source: str, changelog: str) -> bytes:
    """All subtopologies share their topics, which keeps the number of logs small."""
    store = compact_string(changelog) + int32(0) + bytes(2) + EMPTY + NO_TAGS
    topics = compact([compact_string(source)]) + EMPTY + compact([store]) + EMPTY * 3 + NO_TAGS
    return int32(0) + compact(compact_string(str(number)) + topics for number in range(subtopologies)) + NO_TAGS
