"""Clients that authenticate with TLS and SCRAM-SHA-512, at the least cost to the machine that they share with the brokers.

They verify no certificate, derive the salted password once for all, and create their ClientHello before they connect.
"""

import base64
import functools
import hashlib
import hmac
import os
import select
import socket
import ssl
import struct
import time
from collections import Counter
from collections.abc import Generator, Sequence
from contextlib import suppress
from typing import TypeVar

from harness.clients.wire import request_frame

from benchmarks.suite.probe import TIMEOUT_SECONDS, Reader, int32, string

MECHANISM, USER, PASSWORD = "SCRAM-SHA-512", "benchmark", "benchmark-password"
SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 17, 18, 36

T = TypeVar("T")
# Yields whenever it waits for the socket to become readable.
Steps = Generator[None, None, T]


@functools.cache
def tls_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    # This is the first choice of Java and of OpenSSL, but a machine may configure a group that costs ten times as much.
    context.set_ecdh_curve("X25519")
    return context


@functools.cache
def client_key(salt: str, iterations: int) -> bytes:
    return hmac.digest(hashlib.pbkdf2_hmac("sha512", PASSWORD.encode(), base64.b64decode(salt), iterations), b"Client Key", "sha512")


class Connection:
    """Its requests are small, so a send never waits. Every failure is an OSError."""

    def __init__(self, address: str, is_secure: bool = True) -> None:
        host, port = address.rsplit(":", 1)
        self.address = (host, int(port))
        self.socket = socket.socket()
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = tls_context().wrap_bio(self.incoming, self.outgoing) if is_secure else None
        self.advance_handshake()

    def open(self) -> "Connection":
        """Connects and authenticates, and blocks meanwhile."""
        self.socket.settimeout(TIMEOUT_SECONDS)
        self.socket.connect(self.address)
        if self.tls:
            finish(self.authenticate())
        return self

    def authenticate(self) -> Steps[None]:
        while not self.advance_handshake():
            self.flush()
            yield
            self.incoming.write(self.receive())
        yield from self.call(API_VERSIONS, 2, b"")
        if error := (yield from self.call(SASL_HANDSHAKE, 1, string(MECHANISM))).integer(2):
            raise ConnectionError(f"SaslHandshake failed with error code {error}")
        first = f"n={USER},r={os.urandom(12).hex()}"
        challenge = yield from self.exchange(f"n,,{first}")
        fields = dict(field.split("=", 1) for field in challenge.split(","))
        key, final = client_key(fields["s"], int(fields["i"])), f"c=biws,r={fields['r']}"
        signature = hmac.digest(hashlib.sha512(key).digest(), f"{first},{challenge},{final}".encode(), "sha512")
        proof = (int.from_bytes(key, "big") ^ int.from_bytes(signature, "big")).to_bytes(len(key), "big")
        yield from self.exchange(f"{final},p={base64.b64encode(proof).decode()}")

    def exchange(self, token: str) -> Steps[str]:
        response = yield from self.call(SASL_AUTHENTICATE, 0, int32(len(token)) + token.encode())
        error, message, size = response.integer(2), response.string(), response.integer()
        if error:
            raise ConnectionError(f"SaslAuthenticate failed with error code {error}: {message}")
        return response.data[response.position:][:size].decode()

    def call(self, api_key: int, version: int, body: bytes) -> Steps[Reader]:
        if self.tls:
            self.tls.write(request_frame(api_key, version, body))
        else:
            self.outgoing.write(request_frame(api_key, version, body))
        self.flush()
        frame = b""
        while len(frame) < 4 or len(frame) < 4 + struct.unpack_from(">i", frame)[0]:
            yield
            frame += self.decrypt(self.receive())
        return Reader(frame[8:])

    def advance_handshake(self) -> bool:
        """Whether the handshake is complete."""
        try:
            if self.tls:
                self.tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        return True

    def flush(self) -> None:
        self.socket.sendall(self.outgoing.read())

    def receive(self) -> bytes:
        if not (data := self.socket.recv(1 << 16)):
            raise ConnectionError("the broker closed the connection")
        return data

    def decrypt(self, data: bytes) -> bytes:
        if not self.tls:
            return data
        self.incoming.write(data)
        plain = b""
        with suppress(ssl.SSLWantReadError):
            while part := self.tls.read(1 << 14):
                plain += part
        return plain


def finish(steps: Steps[T]) -> T:
    """Runs the steps of a connection whose socket blocks."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            result: T = end.value
            return result


def authenticate_all(connections: Sequence[Connection]) -> Counter[str]:
    """Connects all at once, and returns the number of failures by cause. The connections stay open."""
    failures: Counter[str] = Counter()
    pending: dict[int, Steps[None]] = {}
    deadline = time.monotonic() + TIMEOUT_SECONDS
    with select.epoll() as poll:
        for connection in connections:
            connection.socket.setblocking(False)
            connection.socket.connect_ex(connection.address)
            poll.register(connection.socket, select.EPOLLOUT)
            pending[connection.socket.fileno()] = connection.authenticate()
        while pending and time.monotonic() < deadline:
            for descriptor, events in poll.poll(1, len(pending)):
                try:
                    next(pending[descriptor])
                except (StopIteration, OSError) as end:
                    failures.update([str(end)] if isinstance(end, OSError) else [])
                    poll.unregister(descriptor)
                    del pending[descriptor]
                else:
                    if events & select.EPOLLOUT:
                        poll.modify(descriptor, select.EPOLLIN)
    return failures + Counter({f"not authenticated after {TIMEOUT_SECONDS} s": len(pending)})
