"""Waits until every running broker has applied the cluster metadata. It uses only Kafka's APIs, so it also works against Kafka.

A client library asks whichever broker it likes, so the requests are packed by hand.
"""

import socket
import ssl
import struct
from collections.abc import Callable, Iterable
from io import BytesIO
from itertools import cycle
from typing import TypeVar

from harness.broker import is_unresponsive, request
from harness.waiting import eventually

METADATA, API_VERSIONS, DESCRIBE_QUORUM = 3, 18, 55
METADATA_TOPIC = b"__cluster_metadata"
# The tag of FinalizedFeaturesEpoch, in which a broker reports the offset of its metadata.
APPLIED_OFFSET_TAG = 1
CLUSTER_AUTHORIZATION_FAILED = 31
SECONDS = 60

T = TypeVar("T")
Tls = ssl.SSLContext | None


def settle(bootstrap: str, tls: Tls = None) -> None:
    """Waits until every broker has applied all committed metadata. Brokers that the harness has stopped, frozen or cut off are exempt.

    With an authorizer, the caller needs Describe on the cluster.
    """
    given = bootstrap.split(",")
    turns = cycle(given)

    def ask_next() -> tuple[int, list[str]]:
        if is_unresponsive(address := next(turns)):
            raise ConnectionError(f"{address} is stopped, frozen or cut off")
        return _high_watermark(address, tls), list(listed_brokers(address, tls).values())

    committed, listed = _poll(f"the metadata quorum's high watermark, from {bootstrap}", ask_next, lambda _: True)
    await_applied(dict.fromkeys(given + listed), committed - 1, tls)


def await_applied(addresses: Iterable[str], offset: int, tls: Tls = None) -> None:
    for address in addresses:
        def read(address: str = address) -> int:
            # A broker may stop meanwhile, and the metadata lists a dead one until it is fenced.
            try:
                return offset if is_unresponsive(address) else applied_offset(address, tls)
            except ConnectionRefusedError:
                return offset

        _poll(f"{address} applies the metadata up to offset {offset}", read, lambda applied: applied >= offset)


def await_listed(address: str, node_ids: Iterable[int], seconds: float = SECONDS) -> None:
    """Waits until the broker lists these brokers, which it does once they are unfenced."""
    wanted = set(node_ids)
    eventually(f"the brokers that {address} does not list", lambda: wanted - listed_brokers(address).keys(), set(), seconds, 0.02)


def applied_offset(address: str, tls: Tls = None) -> int:
    """The offset of the last metadata record that the broker has applied."""
    response = _send(address, tls, API_VERSIONS, 3, b"\0\x03it\x021\0")
    _check(response)
    for _ in range(_varint(response) - 1):
        response.read(6)
        _tags(response)
    response.read(4)
    return int.from_bytes(_tags(response).get(APPLIED_OFFSET_TAG, b"\xff"), "big", signed=True)


def listed_brokers(address: str, tls: Tls = None) -> dict[int, str]:
    """The addresses of the unfenced brokers in this broker's metadata, by id."""
    response, listed = _send(address, tls, METADATA, 1, struct.pack(">i", 0)), {}
    for _ in range(_integer(response, 4)):
        node_id, host = _integer(response, 4), response.read(_integer(response, 2)).decode()
        listed[node_id] = f"{host}:{_integer(response, 4)}"
        response.read(max(_integer(response, 2), 0))
    return listed


def _high_watermark(address: str, tls: Tls) -> int:
    body = b"\0\x02" + bytes([len(METADATA_TOPIC) + 1]) + METADATA_TOPIC + b"\x02" + struct.pack(">ixxx", 0)
    response = _send(address, tls, DESCRIBE_QUORUM, 0, body)
    _tags(response)
    _check(response)
    response.read(1 + 1 + len(METADATA_TOPIC) + 1 + 4)
    _check(response)
    response.read(8)
    if (high_watermark := _integer(response, 8)) < 0:
        raise ConnectionError("the quorum's leader has not committed its first record")
    return high_watermark


def _poll(what: str, read: Callable[[], T], accepts: Callable[[T], bool]) -> T:
    """Like `eventually`, but an error is a value that is not accepted."""
    def attempt() -> T | OSError:
        try:
            return read()
        except OSError as error:
            return error

    found = eventually(what, attempt, lambda value: not isinstance(value, OSError) and accepts(value), SECONDS, 0.02)
    assert not isinstance(found, OSError)
    return found


def _send(address: str, tls: Tls, api_key: int, version: int, body: bytes) -> BytesIO:
    host, port = address.rsplit(":", 1)
    connection = socket.create_connection((host, int(port)), 10)
    with tls.wrap_socket(connection, server_hostname=host) if tls else connection as stream:
        return BytesIO(request(stream, api_key, version, body))


def _check(response: BytesIO) -> None:
    code = _integer(response, 2)
    assert code != CLUSTER_AUTHORIZATION_FAILED, "DescribeQuorum was denied; allow the test's principal to Describe the cluster"
    if code:
        raise ConnectionError(f"the response has error code {code}")


def _integer(response: BytesIO, size: int) -> int:
    return int.from_bytes(response.read(size), "big", signed=True)


def _varint(response: BytesIO) -> int:
    byte = response.read(1)[0]
    return byte if byte < 0x80 else byte - 0x80 + (_varint(response) << 7)


def _tags(response: BytesIO) -> dict[int, bytes]:
    return {_varint(response): response.read(_varint(response)) for _ in range(_varint(response))}
