"""Measures a node's memory at rest under churn of groups, transactional ids, producer ids, client ids, connections and topics.

Each round creates them, and waits until the node has expired them. Exits with 1 if the anonymous resident memory after the last round
exceeds that after ten minutes by more than 10%. Builds the release binary unless OTTLA_BIN is set.
"""

import argparse
import socket
import struct
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benchmarks.suite import BenchmarkError, brokers, probe, setup
from benchmarks.suite.batches import first_batch
from benchmarks.suite.probe import Reader, array, compact, compact_string, int32, string
from harness.clients.wire import request_header

PRODUCE, JOIN_GROUP, LEAVE_GROUP, LIST_GROUPS, INIT_PRODUCER_ID, CONSUMER_GROUP_HEARTBEAT = 0, 11, 13, 16, 22, 68
NULL = NO_TAGS = b"\0"
TOPIC = "orders"
CLIENTS_PER_CONNECTION, TOPICS_PER_ROUND = 10, 20
BASELINE_SECONDS, REST_SECONDS, GROWTH_MAX = 600, 45, 1.1
SETTINGS = {
    "group.initial.rebalance.delay.ms": "0", "offsets.retention.minutes": "1", "offsets.retention.check.interval.ms": "5000",
    "transactional.id.expiration.ms": "60000", "transaction.remove.expired.transaction.cleanup.interval.ms": "5000",
    "producer.id.expiration.ms": "60000", "producer.id.expiration.check.interval.ms": "5000",
    "offsets.topic.segment.bytes": "1048576", "transaction.state.log.segment.bytes": "1048576", "log.cleaner.delete.retention.ms": "60000",
}


class Client:
    """A short-lived application. Its name is its client id, group id and transactional id."""

    def __init__(self, connection: socket.socket, name: str) -> None:
        self.connection, self.name = connection, name

    def call(self, api_key: int, version: int, body: bytes, error_at: int) -> Reader:
        """Returns the response after its error code, which is at the position `error_at`. Retries while the coordinator is not ready."""
        frame = request_header(api_key, version, self.name.encode()) + body
        for _ in range(600):
            self.connection.sendall(int32(len(frame)) + frame)
            size = Reader(self.connection.recv(4, socket.MSG_WAITALL)).integer()
            response = Reader(self.connection.recv(size, socket.MSG_WAITALL)[4:][error_at:])
            if not (error := response.integer(2)):
                return response
            if error not in (probe.COORDINATOR_LOAD_IN_PROGRESS, probe.COORDINATOR_NOT_AVAILABLE, probe.NOT_COORDINATOR):
                break
            time.sleep(0.1)
        raise BenchmarkError(f"the request with API key {api_key} of {self.name} failed with error code {error}")

    def join_and_leave_classic_group(self) -> None:
        subscription = bytes(2) + array([string(TOPIC)]) + int32(-1)
        protocols = array([string("range") + int32(len(subscription)) + subscription])
        joined = self.call(JOIN_GROUP, 2, string(self.name) + int32(30_000) * 2 + string("") + string("consumer") + protocols, 4)
        _generation, _protocol, _leader, member = joined.integer(), joined.string(), joined.string(), joined.string()
        self.call(LEAVE_GROUP, 1, string(self.name) + string(member), 4)

    def join_and_leave_consumer_group(self) -> None:
        for epoch in (0, -1):
            member = compact_string(self.name) * 2 + int32(epoch) + NULL * 2 + int32(30_000)
            self.call(CONSUMER_GROUP_HEARTBEAT, 0, NO_TAGS + member + compact([compact_string(TOPIC)]) + NULL + compact([]) + NO_TAGS, 5)

    def commit_and_produce(self) -> None:
        offsets = array([string(TOPIC) + array([struct.pack(">iqh", 0, 1, 0)])])
        self.call(probe.OFFSET_COMMIT, 5, string(self.name) + int32(-1) + string("") + offsets, -2)
        batch = first_batch(self.call(INIT_PRODUCER_ID, 1, string(self.name) + int32(30_000), 4).integer(8))
        data = array([string(TOPIC) + array([int32(0) + int32(len(batch)) + batch])])
        self.call(PRODUCE, 3, struct.pack(">hhi", -1, -1, 30_000) + data, -22)


def run_clients(address: str, prefix: str) -> None:
    host, port = address.rsplit(":", 1)
    with socket.create_connection((host, int(port))) as connection:
        for number in range(CLIENTS_PER_CONNECTION):
            client = Client(connection, f"{prefix}-{number}")
            (client.join_and_leave_classic_group if number % 2 else client.join_and_leave_consumer_group)()
            client.commit_and_produce()


def run_round(address: str, number: int, clients: int) -> None:
    topics = {f"round-{number}-{topic}": 5 for topic in range(TOPICS_PER_ROUND)}
    probe.create_topics(address, topics, 1)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda connection: run_clients(address, f"app-{number}-{connection}"), range(clients // CLIENTS_PER_CONNECTION)))
    for topic in topics:
        probe.delete_topic(address, topic)


def anonymous_mib(pid: int) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().split("RssAnon:")[1].split()[0]) / 1024


def measure(address: str, pid: int, minutes: int, clients: int) -> bool:
    """Prints a row per round, and returns whether the memory stayed level."""
    probe.create_topics(address, {TOPIC: 1}, 1)
    for key_type in (b"\0", b"\1"):
        probe.call(address, probe.FIND_COORDINATOR, 1, string("any") + key_type)
    print("| Minute | MiB after the churn | MiB at rest |\n| ---: | ---: | ---: |")
    began, elapsed, baseline = time.monotonic(), 0.0, 0.0
    at_rest: list[float] = []
    while elapsed < 60 * minutes:
        run_round(address, len(at_rest), clients)
        busy = anonymous_mib(pid)
        time.sleep(60)
        probe.wait_for("the expiry of the groups", lambda: probe.call(address, LIST_GROUPS, 0, b"").data == bytes(6))
        time.sleep(REST_SECONDS)
        at_rest.append(anonymous_mib(pid))
        elapsed = time.monotonic() - began
        if not baseline and elapsed >= BASELINE_SECONDS:
            baseline = at_rest[-1]
        print(f"| {elapsed / 60:.0f} | {busy:.1f} | {at_rest[-1]:.1f} |", flush=True)
    print(f"\nThe memory at rest is {at_rest[-1] / baseline:.2f} times that after ten minutes; the target is {GROWTH_MAX}.")
    return at_rest[-1] <= GROWTH_MAX * baseline


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=int, default=60, help="at least 15 (default 60)")
    parser.add_argument("--clients", type=int, default=15_000, help="per round (default 15000)")
    options = parser.parse_args()
    if options.minutes < 15 or options.clients < CLIENTS_PER_CONNECTION:
        parser.error(f"--minutes must be at least 15, and --clients at least {CLIENTS_PER_CONNECTION}")
    setup.ottla()
    with brokers.running(["ottla"], 1, "churn", SETTINGS) as sides:
        return int(not measure(sides["ottla"].address, sides["ottla"].pids[0], options.minutes, options.clients))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except BenchmarkError as error:
        sys.exit(f"churn: {error}")
