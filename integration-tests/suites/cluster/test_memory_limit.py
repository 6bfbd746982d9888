"""A node that is capped at 512 MiB serves 500 producers and 200 TLS consumers while oversized requests arrive.

The cap is a memory cgroup below this process's own where one can be created, and RLIMIT_DATA otherwise. With LIMITS_WHOLE=1
every consumer has to receive a whole 50 MB response, which takes minutes.
"""

import asyncio
import contextlib
import json
import os
import resource
import ssl
import struct
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from harness.broker import Broker, free_ports
from harness.clients.wire import request_frame

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.suite("memory-limit", "limits"),
    pytest.mark.exclusive("its 700 clients must keep their deadlines"),
]

CAP = 512 << 20
PRODUCERS, CONSUMERS, FETCH_BYTES = 500, 200, 50_000_000
IS_WHOLE = os.environ.get("LIMITS_WHOLE") == "1"
CONSUMED_BYTES = FETCH_BYTES * 0.98 if IS_WHOLE else 1_000_000


def string(text):
    return struct.pack(">h", len(text)) + text.encode()


def array(items):
    return struct.pack(">i", len(items)) + b"".join(items)


def frame(key, version, body):
    return request_frame(key, version, body, b"limits")


def fetch(topic, partitions):
    wanted = [struct.pack(">iqi", index, 0, FETCH_BYTES) for index in range(partitions)]
    return frame(1, 4, struct.pack(">iiiib", -1, 500, 1, FETCH_BYTES, 0) + array([string(topic) + array(wanted)]))


def oversized_requests():
    """At the limit of items, and beyond it."""
    for count in (10_000, 199_000, 1_000_000):
        names = [string(f"n{number}") for number in range(count)]
        yield frame(3, 4, array(names) + b"\0")
        yield frame(15, 0, array(names))
        yield frame(32, 1, array([b"\2" + string("read") + struct.pack(">i", -1)] * count) + b"\1")
        yield frame(9, 3, string("g") + array([string("read") + array([struct.pack(">i", n) for n in range(count)])]))
        yield fetch("read", count)


@contextlib.contextmanager
def memory_cap():
    """Yields what the node's process calls before it starts."""
    groups = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    root, file = ("memory", "memory.limit_in_bytes") if "memory" in groups else ("", "memory.max")
    group = Path("/sys/fs/cgroup", root, groups.get(root, "/").lstrip("/"), f"ottla-limits-{os.getpid()}")
    try:
        try:
            group.mkdir()
            with open(group / file, "r+") as limit:
                limit.write(str(CAP))
        except OSError:
            print("capped by RLIMIT_DATA", file=sys.stderr)
            yield lambda: resource.setrlimit(resource.RLIMIT_DATA, (CAP, CAP))
        else:
            print("capped by a cgroup", file=sys.stderr)
            yield lambda: (group / "cgroup.procs").write_text(str(os.getpid()))
    finally:
        with contextlib.suppress(OSError):
            group.rmdir()


class Node(Broker):
    def __init__(self):
        super().__init__(settings={"auto.create.topics.enable": "false", "socket.listen.backlog.size": 1024})
        self.tls_port, self.key = free_ports(1)[0], self.directory / "key.pem"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "90",
                        "-subj", "/CN=localhost", "-keyout", self.key, "-out", self.key], check=True, capture_output=True)

    def properties(self):
        found = super().properties()
        for key in ("listeners", "advertised.listeners"):
            found[key] += f",SSL://127.0.0.1:{self.tls_port}"
        found["listener.security.protocol.map"] += ",SSL:SSL"
        return {**found, "ssl.keystore.type": "PEM", "ssl.keystore.location": self.key}


async def exchange(stream, request, on_bytes=None):
    """Sends a request and reads its response. Returns the response's size and its first bytes."""
    reader, writer = stream
    for start in range(0, len(request), 1 << 18):
        writer.write(request[start:start + (1 << 18)])
        await writer.drain()
    size = left = struct.unpack(">i", await reader.readexactly(4))[0]
    first = await reader.readexactly(min(size, 64))
    left -= len(first)
    while left:
        part = await reader.read(min(left, 1 << 20))
        if not part:
            raise ConnectionError("closed inside a response")
        left -= len(part)
        if on_bytes:
            await on_bytes(len(part))
    return size, first


async def load(node, batch):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    received, outcomes, unread = [0] * CONSUMERS, [], []

    def connect(port=node.port, **options):
        return asyncio.open_connection("127.0.0.1", port, **options)

    async def produce():
        stream = await connect()
        data = array([string("written") + array([struct.pack(">ii", 0, len(batch)) + batch])])
        request = frame(0, 3, struct.pack(">hhi", -1, -1, 60_000) + data)
        for _ in range(2):
            _, response = await exchange(stream, request)
            assert struct.unpack_from(">h", response, 25)[0] == 0, "the error code of a batch"
        stream[1].close()

    async def consume(number, stream):
        async def count(size):
            received[number] += size
            if received[number] >= CONSUMED_BYTES:
                await asyncio.sleep(2)  # It stays a slow reader, and leaves this process's CPU to the other clients.

        try:
            while True:
                await exchange(stream, fetch("read", 1), count)
        finally:
            stream[1].transport.abort()

    async def attack(request, reads):
        stream = await connect()
        unread.append(stream[1])
        if not reads:
            return stream[1].write(request)
        try:
            outcomes.append((await exchange(stream, request))[0])
        except (ConnectionError, asyncio.IncompleteReadError):
            outcomes.append(None)

    requests = list(oversized_requests())
    # The producers can occupy this event loop for longer than the node waits for a TLS handshake.
    streams = await asyncio.gather(*(connect(node.tls_port, ssl=context) for _ in range(CONSUMERS)))
    consumers = [asyncio.create_task(consume(number, stream)) for number, stream in enumerate(streams)]
    attacks = [attack(request, True) for request in requests] + [attack(request, False) for request in requests[:3]]
    await asyncio.gather(*(produce() for _ in range(PRODUCERS)), *attacks)
    while min(received) < CONSUMED_BYTES and not any(task.done() for task in consumers):
        await asyncio.sleep(0.2)
    assert [task.exception() for task in consumers if task.done()] == [], "consumers that failed"
    for task in consumers:
        task.cancel()
    for writer in unread:
        writer.transport.abort()
    print(f"consumed {sum(received) / 1e9:.1f} GB; response sizes: {outcomes}", file=sys.stderr)
    assert outcomes.count(None) >= 5, "requests beyond the limit are rejected"
    assert len(outcomes) - outcomes.count(None) >= 5, "the other requests get responses"


@contextlib.contextmanager
def capped_node(*topics):
    with memory_cap() as enter:
        node = Node()
        node.process_options = {"preexec_fn": enter}
        try:
            node.start()
            admin = AdminClient({"bootstrap.servers": node.address})
            for created in admin.create_topics([NewTopic(name, 1, 1) for name in topics]).values():
                created.result(30)
            yield node
        finally:
            print(node.log_tail(10), file=sys.stderr)
            node.remove()


def test_a_capped_node_stays_up_under_load_and_oversized_requests():
    with capped_node("read", "written") as node:
        producer = Producer({"bootstrap.servers": node.address, "message.max.bytes": 1_040_000, "batch.num.messages": 1})
        for _ in range(55):
            producer.produce("read", os.urandom(1_000_000))
        assert producer.flush(60) == 0, "records not acknowledged"
        with open(node.data / "read-0" / f"{0:020}.log", "rb") as log:
            head = log.read(12)
            batch = head + log.read(struct.unpack_from(">i", head, 8)[0])
        began = time.monotonic()
        asyncio.run(asyncio.wait_for(load(node, batch), 900 if IS_WHOLE else 200))
        assert node.running(), "the node runs"
        peak = int(Path(f"/proc/{node.pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10
        print(f"peak RSS {peak} MiB after {time.monotonic() - began:.0f} s", file=sys.stderr)


def produce(node, topic, value, headers=None):
    """Sends one gzip batch. Returns the delivery error's name, or None."""
    errors = []
    producer = Producer({"bootstrap.servers": node.address, "compression.type": "gzip", "message.max.bytes": 200_000_000, "log_level": 0})
    producer.produce(topic, value, headers=headers, on_delivery=lambda error, _: errors.append(error and error.name()))
    assert producer.flush(120) == 0, "undelivered records"
    return errors[0]


def test_small_batches_that_decompress_to_much_do_not_exhaust_a_capped_node():
    with capped_node("bombs") as node:
        assert produce(node, "bombs", b"", [("", b"")] * 100_000) is None, "many headers"
        assert produce(node, "bombs", bytes(40 << 20)) is None, "a value of 40 MiB"
        assert produce(node, "bombs", bytes(100 << 20)) is not None, "a value above an eighth of the memory is accepted"
        assert produce(node, "bombs", b"last") is None, "a small value"
        with urllib.request.urlopen(f"http://127.0.0.1:{node.admin_port}/api/v1/topics/bombs/messages?from=start") as response:
            headers, large, last = json.load(response)["records"]
        assert (len(headers["headers"]), headers["headers_omitted"]) == (1000, 99_000), "the headers in the console"
        assert (large["too_large_until"], last["value"]["text"]) == (1, "last"), "the large record and the one after it"
