"""Clients that break the protocol or hold on to resources.

While raw sockets send garbage, half frames and huge lengths, open thousands of connections or never
read, a well-behaved client goes on producing and consuming. The broker's resident memory is printed
and bounded, and its log must not repeat one message thousands of times.
"""

import random
import resource
import socket
import struct
import sys
import threading
import time
from collections import Counter

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from harness.admin import create_topic
from harness.broker import Broker, request
from harness.clients.wire import request_frame, request_header
from harness.waiting import until

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.suite("misbehaving-clients", "hostile"),
    pytest.mark.exclusive("measures the latency of a well-behaved client"),
]

MIB = 1 << 20
# How much one attack may add. Apache Kafka's heap grows as it likes, so its bound is the heap's size.
GROWTH_KB = {"ottla": 150 << 10, "kafka": 1200 << 10}
REPEATS = 500
CONNECTIONS = 5000

RNG = random.Random(20260101)


class Neighbour:
    """A well-behaved producer and consumer that must not notice anything."""

    def __init__(self, address):
        self.address = address
        self.topic = create_topic(self.address, f"neighbour-{RNG.random()}")
        self.done = threading.Event()
        self.error = None
        self.count = 0
        self.slowest = 0.0
        self.thread = threading.Thread(target=self._live, daemon=True)

    def __enter__(self):
        self.thread.start()
        until("the neighbour's first record", lambda: self.count or self.error)
        return self

    def __exit__(self, kind, *_):
        self.done.set()
        self.thread.join()
        if kind is None:
            assert self.error is None, "the neighbour's error"
            print(f"neighbour: {self.count} records, slowest round {self.slowest * 1000:.0f} ms", file=sys.stderr)

    def _live(self):
        try:
            self._rounds()
        except Exception as error:
            self.error = error

    def _rounds(self):
        producer = Producer({"bootstrap.servers": self.address, "linger.ms": 0, "message.timeout.ms": 30000})
        consumer = Consumer({"bootstrap.servers": self.address, "group.id": "neighbour"})
        consumer.assign([TopicPartition(self.topic, 0, OFFSET_BEGINNING)])
        while not self.done.is_set() or self.count < 20:
            began = time.monotonic()
            value = b"%d" % self.count
            producer.produce(self.topic, value)
            assert producer.flush(30) == 0, "unacknowledged"
            message = until("own record", lambda: consumer.poll(1))
            assert message.value() == value, "own record"
            self.count += 1
            self.slowest = max(self.slowest, time.monotonic() - began)
        consumer.close()


def connect(node):
    connection = socket.create_connection(("127.0.0.1", node.port), 10)
    connection.settimeout(10)
    return connection


def api_versions(node):
    with connect(node) as connection:
        answer = request(connection, 18, 0)
        assert answer[:2] == b"\0\0", "error code of ApiVersions"


def send_and_forget(node, data):
    """Sends and closes; the broker may have closed before."""
    with connect(node) as connection:
        try:
            connection.sendall(data)
        except OSError:
            pass


def closed(connection):
    """Whether the broker closes the connection within ten seconds, after whatever it answers."""
    try:
        while connection.recv(1 << 16):
            pass
        return True
    except TimeoutError:
        return False
    except OSError:
        return True


@pytest.fixture(scope="module")
def node():
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(max(soft, 20000), max(hard, soft)), hard))
    except (ValueError, OSError) as error:
        print(f"open files: {error}", file=sys.stderr)
    return Broker(settings={"auto.create.topics.enable": "false"}).start()


@pytest.fixture
def unharmed(node):
    """During the test the neighbour keeps working. Afterwards memory is bounded, and a new connection gets a response."""
    before = node.rss_kb()
    with Neighbour(node.address):
        yield
    api_versions(node)
    after = node.rss_kb()
    print(f"resident {before >> 10} MiB before, {after >> 10} MiB after", file=sys.stderr)
    assert after - before < GROWTH_KB[node.kind]


@pytest.mark.usefixtures("unharmed")
def test_garbage_on_the_socket(node):
    for count in range(200):
        send_and_forget(node, RNG.randbytes(RNG.randrange(1, 2000)))
    send_and_forget(node, b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
    send_and_forget(node, b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + RNG.randbytes(500))


@pytest.mark.usefixtures("unharmed")
def test_frames_of_every_small_length(node):
    for length in range(0, 300):
        send_and_forget(node, struct.pack(">i", length) + RNG.randbytes(length))


@pytest.mark.usefixtures("unharmed")
def test_frames_of_large_lengths(node):
    """Around every power of two, where buffers grow: whole ones, and ones that end in their middle."""
    for power in range(9, 24):
        for length in ((1 << power) - 1, 1 << power, (1 << power) + 1, (1 << power) + 509):
            frame = struct.pack(">i", length) + request_header(18, 0)
            rest = RNG.randbytes(4096) * (length // 4096 + 1)
            send_and_forget(node, frame + rest[:length - 12])
            send_and_forget(node, frame + rest[:length // 2])


@pytest.mark.usefixtures("unharmed")
def test_valid_headers_with_random_bodies(node):
    for key in range(0, 93):
        for version in (0, 3, 9, 12):
            body = RNG.randbytes(RNG.randrange(0, 200))
            frame = request_header(key, version) + body
            send_and_forget(node, struct.pack(">i", len(frame)) + frame)


@pytest.mark.usefixtures("unharmed")
def test_claimed_array_lengths_of_two_billion(node):
    for key in range(0, 93):
        frame = request_header(key, 1) + b"\x7f\xff\xff\xff" * 4
        send_and_forget(node, struct.pack(">i", len(frame)) + frame)


@pytest.mark.usefixtures("unharmed")
def test_huge_and_negative_frame_sizes_close_the_connection(node):
    for size in (-1, -2147483648, 2147483647, 104857601):
        with connect(node) as connection:
            connection.sendall(struct.pack(">i", size) + b"x" * 100)
            assert closed(connection), f"closed after a frame size of {size}"


@pytest.mark.usefixtures("unharmed")
@pytest.mark.ottla_only("Apache Kafka reserves what is claimed and runs out of its heap")
def test_large_claims_that_never_arrive_take_no_memory(node):
    held = [connect(node) for _ in range(100)]
    for connection in held:
        connection.sendall(struct.pack(">i", 100 * MIB) + b"\0\0\0\0")
    api_versions(node)
    print(f"100 claims of 100 MiB: resident {node.rss_kb() >> 10} MiB", file=sys.stderr)
    assert node.rss_kb() < 500 << 10, f"{node.rss_kb() >> 10} MiB resident, below 500"
    for connection in held:
        connection.close()


@pytest.mark.usefixtures("unharmed")
def test_half_frames_and_half_open_connections(node):
    held = []
    whole = request_frame(18, 0)
    for cut in range(1, len(whole)):
        connection = connect(node)
        connection.sendall(whole[:cut])
        if cut % 2:
            connection.shutdown(socket.SHUT_WR)
        held.append(connection)
    api_versions(node)
    # The rest of a frame may come later.
    late = connect(node)
    late.sendall(whole[:7])
    api_versions(node)
    late.sendall(whole[7:])
    size = struct.unpack(">i", late.recv(4))[0]
    assert size > 6, "an answer to a frame that came in two parts"
    for connection in [*held, late]:
        connection.close()


@pytest.mark.usefixtures("unharmed")
def test_thousands_of_connections(node):
    held = []
    try:
        for _ in range(CONNECTIONS):
            held.append(connect(node))
        answers = 0
        for connection in held[:: CONNECTIONS // 100]:
            answers += request(connection, 18, 0)[:2] == b"\0\0"
        assert answers == 100, "answers on 100 of the connections"
        print(f"{CONNECTIONS} connections: resident {node.rss_kb() >> 10} MiB", file=sys.stderr)
    finally:
        for connection in held:
            connection.close()


@pytest.mark.usefixtures("unharmed")
def test_pipelining_without_ever_reading(node):
    held = [connect(node) for _ in range(10)]
    frame = request_header(3, 1) + struct.pack(">i", -1)
    data = (struct.pack(">i", len(frame)) + frame) * 1000
    sent = 0
    for connection in held:
        connection.setblocking(False)
        try:
            while sent < 200 * MIB:
                sent += connection.send(data)
        except OSError:
            pass  # The broker stopped reading, as it should, or closed.
    print(f"pipelined {sent >> 10} KiB, resident {node.rss_kb() >> 10} MiB", file=sys.stderr)
    for connection in held:
        connection.close()


@pytest.mark.usefixtures("unharmed")
def test_consumers_that_never_read(node):
    """Each asks for all there is, again and again, and takes nothing of it."""
    topic = create_topic(node.address, f"unread-{RNG.random()}", partitions=20)
    producer = Producer({"bootstrap.servers": node.address, "linger.ms": 50})
    for number in range(2000):
        producer.produce(topic, b"z" * 20_000, partition=number % 20)
        producer.poll(0)
    assert producer.flush(60) == 0, "unacknowledged"
    wanted = b"".join(struct.pack(">iqqi", partition, 0, -1, 1 << 20) for partition in range(20))
    name = topic.encode()
    body = struct.pack(">iiiibii", -1, 100, 1, 50 * MIB, 0, 0, -1)
    body += struct.pack(">ih", 1, len(name)) + name + struct.pack(">i", 20) + wanted + struct.pack(">i", 0)
    frame = request_header(1, 7) + body
    held = [connect(node) for _ in range(100)]
    for connection in held:
        connection.setblocking(False)
        try:
            for _ in range(100):
                connection.send(struct.pack(">i", len(frame)) + frame)
        except OSError:
            pass
    api_versions(node)
    print(f"{len(held)} that read nothing: resident {node.rss_kb() >> 10} MiB", file=sys.stderr)
    assert node.rss_kb() < 300 << 10, f"{node.rss_kb() >> 10} MiB resident, below 300"
    for connection in held:
        connection.close()


@pytest.mark.usefixtures("unharmed")
def test_connections_opened_and_reset(node):
    linger = struct.pack("ii", 1, 0)
    for _ in range(2000):
        connection = connect(node)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
        connection.close()


@pytest.mark.ottla_only("Apache Kafka writes a stack trace per malformed request")
def test_the_log_does_not_repeat_itself(node):
    lines = node.log.read_text(errors="replace").splitlines()
    # Without what differs from line to line: times, ports, numbers.
    shapes = Counter("".join(letter for letter in line if not letter.isdigit())[:120] for line in lines)
    shape, count = shapes.most_common(1)[0] if shapes else ("", 0)
    print(f"{len(lines)} lines in the log, most often ({count}): {shape}", file=sys.stderr)
    assert count < REPEATS, f"{count} lines like {shape!r}: fewer than {REPEATS}"


def test_the_broker_still_runs(node):
    assert node.running()
