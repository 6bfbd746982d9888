"""Clients that repeat one request on a fixed schedule, without a library whose timers could distort the latency."""

import socket
import struct
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from harness.broker import request

from benchmarks.suite import BenchmarkError, probe

PRODUCE, FETCH, JOIN_GROUP, HEARTBEAT, SYNC_GROUP = 0, 1, 11, 12, 14
TIMEOUT_MS = 30_000
SESSION_TIMEOUT_MS = 1_800_000


@dataclass(frozen=True)
class SteadyRequest:
    address: str
    api_key: int
    version: int
    body: bytes
    # The position of the error code in the response, if it has one to check.
    error_at: int | None
    per_second: float = 100


def connect(address: str) -> socket.socket:
    host, port = address.rsplit(":", 1)
    connection = socket.create_connection((host, int(port)), probe.TIMEOUT_SECONDS)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def partition_zero(topic: str, fields: bytes) -> bytes:
    return probe.array([probe.string(topic) + probe.array([probe.int32(0) + fields])])


def produce(address: str, topic: str, batch: bytes, per_second: float) -> SteadyRequest:
    """With acks=all."""
    body = struct.pack(">hhi", -1, -1, TIMEOUT_MS) + partition_zero(topic, probe.int32(len(batch)) + batch)
    return SteadyRequest(address, PRODUCE, 3, body, len(partition_zero(topic, b"")), per_second)


def fetch_first_batch(address: str, topic: str) -> SteadyRequest:
    body = struct.pack(">iiiib", -1, 500, 1, 1 << 20, 0) + partition_zero(topic, struct.pack(">qi", 0, 1 << 20))
    return SteadyRequest(address, FETCH, 4, body, 4 + len(partition_zero(topic, b"")))


def metadata(address: str, topic: str) -> SteadyRequest:
    return SteadyRequest(address, probe.METADATA, 4, probe.array([probe.string(topic)]) + b"\0", None)


def heartbeat(address: str, group: str) -> SteadyRequest:
    """Joins the group as its only member."""
    protocols = probe.array([probe.string("none") + probe.int32(0)])
    join = probe.string(group) + struct.pack(">ii", SESSION_TIMEOUT_MS, TIMEOUT_MS) + probe.string("") + probe.string("test") + protocols
    response = probe.call(address, JOIN_GROUP, 2, join)
    _throttle, error, generation = response.integer(), response.integer(2), response.integer()
    _protocol, _leader, member = response.string(), response.string(), response.string()
    if error:
        raise BenchmarkError(f"failed to join group {group}: error code {error}")
    identity = probe.string(group) + probe.int32(generation) + probe.string(member)
    probe.call(address, SYNC_GROUP, 0, identity + probe.array([probe.string(member) + probe.int32(0)]))
    return SteadyRequest(address, HEARTBEAT, 0, identity, 0)


def send(connection: socket.socket, steady: SteadyRequest) -> None:
    response = request(connection, steady.api_key, steady.version, steady.body)
    if steady.error_at is not None and (error := struct.unpack_from(">h", response, steady.error_at)[0]):
        raise BenchmarkError(f"a request with API key {steady.api_key} to {steady.address} failed with error code {error}")


def latencies_ms(steady: SteadyRequest, seconds: float) -> list[float]:
    """Each latency counts from the time at which its request was due."""
    latencies = []
    with connect(steady.address) as connection:
        start = time.monotonic()
        for number in range(round(seconds * steady.per_second)):
            due = start + number / steady.per_second
            time.sleep(max(0, due - time.monotonic()))
            send(connection, steady)
            latencies.append(1000 * (time.monotonic() - due))
    return latencies


def response_times_ms(steady: SteadyRequest, seconds: float) -> list[float]:
    """Unlike `latencies_ms`, this does not make up for the requests that a slow response has delayed."""
    times = []
    with connect(steady.address) as connection:
        end = time.monotonic() + seconds
        while (sent := time.monotonic()) < end:
            send(connection, steady)
            times.append(1000 * (time.monotonic() - sent))
            time.sleep(max(0, sent + 1 / steady.per_second - time.monotonic()))
    return times


def run_together(client: Callable[[SteadyRequest, float], list[float]], requests: list[SteadyRequest], seconds: float) -> list[list[float]]:
    with ThreadPoolExecutor(len(requests)) as pool:
        return list(pool.map(client, requests, [seconds] * len(requests)))
