"""A proxy in front of one listener, which delays requests and plants faults."""

import socket
import struct
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from kafka.protocol.consumer import FetchResponse

from harness.broker import free_ports, read_exactly

PRODUCE, FETCH, OFFSET_COMMIT, OFFSET_FETCH, CREATE_PARTITIONS, INCREMENTAL_ALTER_CONFIGS = 0, 1, 8, 9, 37, 44
# The sizes of the mirror's tagged fields, by tag (crates/core/protocol/src/private_tags.rs).
CONDITIONS = {20_311: 12, 20_312: 8, 20_313: 17}
MIRROR_ACKS = -20_312
SECONDS = 120


class Delay:
    """Holds the first request of an API that contains `text`, after it has let `skip` of them pass."""

    def __init__(self, api_key: int, text: bytes, skip: int) -> None:
        self.api_key, self.text, self.skip = api_key, text, skip
        self.lock = threading.Lock()
        self.held, self.released, self.handled = threading.Event(), threading.Event(), threading.Event()
        self.change: Callable[[bytes], bytes] = bytes

    def selects(self, api_key: int, request: bytes) -> bool:
        if api_key != self.api_key or self.text not in request:
            return False
        with self.lock:
            self.skip -= 1
            return self.skip == -1

    def wait(self) -> None:
        assert self.held.wait(SECONDS), f"no request of API {self.api_key} contains {self.text!r}"

    def deliver(self, change: Callable[[bytes], bytes] = bytes) -> None:
        """Sends the request, even if its client is gone, and waits for the response."""
        self.change = change
        self.released.set()
        assert self.handled.wait(SECONDS), "the delayed request got no response"


class Proxy:
    """Forwards one request of a connection at a time, from `port` to `backend_port`."""

    def __init__(self) -> None:
        self.port, self.backend_port = free_ports(2)
        self.address = f"127.0.0.1:{self.port}"
        self.delayed: Delay | None = None
        # Changes a request's body, given its API key. An OSError closes the connection.
        self.on_request: Callable[[int, bytes], bytes] = lambda _, body: body
        # Changes a partition's entry in a Fetch response.
        self.on_fetched: Callable[[Any], None] | None = None
        # Changes the responses of an API, by kafka-python's class for them.
        self.on_response: dict[Any, Callable[[Any], None]] = {}
        # The API key of each request so far.
        self.requests: list[int] = []
        self.listener = socket.create_server(("127.0.0.1", self.port))
        threading.Thread(target=self._accept, daemon=True).start()

    def delay(self, api_key: int, text: bytes, skip: int = 0) -> Delay:
        self.delayed = Delay(api_key, text, skip)
        return self.delayed

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        with suppress(OSError), self.listener:
            while True:
                threading.Thread(target=self._forward, args=[self.listener.accept()[0]], daemon=True).start()

    def _forward(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(("127.0.0.1", self.backend_port)) as backend:
            while True:
                send(client, self._exchange(backend, receive(client)))

    def _exchange(self, backend: socket.socket, request: bytes) -> bytes:
        api_key, version, _, client_id_size = struct.unpack_from(">hhih", request)
        self.requests.append(api_key)
        header_size = 11 + client_id_size  # With the empty tagged fields of a flexible version.
        request = request[:header_size] + self.on_request(api_key, request[header_size:])
        delay = self.delayed if self.delayed and self.delayed.selects(api_key, request) else None
        if delay:
            delay.held.set()
            delay.released.wait()
            request = delay.change(request)
        send(backend, request)
        response = receive(backend)
        if delay:
            delay.handled.set()
        for kind, change_response in list(self.on_response.items()):
            if api_key == kind.API_KEY:
                decoded = kind.decode(response, version=version, header=True)
                change_response(decoded)
                response = bytes(decoded.encode(header=True))
        if api_key != FETCH or not (change := self.on_fetched):
            return response
        fetched = FetchResponse.decode(response, version=version, header=True)
        for topic in fetched.responses:
            for partition in topic.partitions:
                change(partition)
        return bytes(fetched.encode(header=True))


def without_condition(request: bytes) -> bytes:
    """The request as a mirror without a fence would send it. The conditions get tags that the broker ignores."""
    def field_header(tag: int, size: int) -> bytes:
        return bytes([tag & 0x7F | 0x80, tag >> 7 & 0x7F | 0x80, tag >> 14, size])

    plain = request
    for tag, size in CONDITIONS.items():
        plain = plain.replace(field_header(tag, size), field_header(tag + 10_000, size))
    assert plain != request, "the request has no condition"
    if struct.unpack_from(">h", request)[0] == PRODUCE:
        plain = plain.replace(struct.pack(">h", MIRROR_ACKS), struct.pack(">h", -1), 1)
    return plain


def batches(records: bytes | None) -> list[bytes]:
    found, rest = [], bytes(records or b"")
    while len(rest) >= 12:
        size = 12 + struct.unpack_from(">i", rest, 8)[0]
        found.append(rest[:size])
        rest = rest[size:]
    return found


def receive(connection: socket.socket) -> bytes:
    return read_exactly(connection, struct.unpack(">i", read_exactly(connection, 4))[0])


def send(connection: socket.socket, frame: bytes) -> None:
    connection.sendall(struct.pack(">i", len(frame)) + frame)
