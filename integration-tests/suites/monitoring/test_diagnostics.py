"""When the node cannot do what a client waits for, somebody is told: what the log, /readyz, `ottla doctor`
and the client itself say, for each cause."""

import json
import os
import pty
import select
import socket
import struct
import subprocess
import tempfile
import urllib.error
import urllib.request

import pytest

from harness import install
from harness.broker import Broker, free_ports, request
from harness.clients.wire import request_frame
from harness.waiting import eventually, until

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.suite("diagnostics", "silence"),
    pytest.mark.ottla_only("the log, the admin listener and the doctor are Ottla's"),
]

PRODUCE, METADATA, FIND_COORDINATOR, API_VERSIONS, CREATE_TOPICS, CONSUMER_GROUP_HEARTBEAT = 0, 3, 10, 18, 19, 68
FRAME_BYTES_MAX = 1 << 20


class OnSmallDisk(Broker):
    """A node whose data is on a disk of 24 MB, which nobody but its process sees."""

    def command(self, config):
        mount = 'mount -t tmpfs -o size=24m tmpfs "$0" && exec "$@"'
        return ["unshare", "-rm", "sh", "-c", mount, str(self.data), *super().command(config), "--format"]


class OfFewFiles(Broker):
    """A node that may have few files and connections open."""

    def command(self, config):
        return ["sh", "-c", 'ulimit -n 128 && exec "$@"', "sh", *super().command(config)]


def get(broker, path="/readyz"):
    """Status and body of a page of the admin listener."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{broker.admin_port}{path}", timeout=5) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def ottla(broker, *words, text=""):
    done = subprocess.run([install.ottla(), *map(str, words), "-b", broker.address], input=text, capture_output=True, text=True, timeout=60)
    return done.returncode, done.stdout + done.stderr


def doctor(broker):
    """Exit code, and what the node itself is said to know."""
    with tempfile.TemporaryDirectory() as directory:
        code, out = ottla(broker, "doctor", "--admin", f"127.0.0.1:{broker.admin_port}", "--data-dir", directory,
                          "-o", "json")
    rows = json.loads(out[out.index("["):out.rindex("]") + 1])
    return code, {row["result"]: row["found"] for row in rows if row["check"] == "node"}


def lines(broker, *parts):
    """The lines of the log that hold all parts."""
    log = broker.log.read_text(errors="replace").splitlines()
    return [line for line in log if all(part in line for part in parts)]


def told(broker, *parts):
    """The one line of the log that holds all parts, once it is there."""
    found = until(f"a line with {parts}", lambda: lines(broker, *parts), 15)
    assert len(found) == 1, f"lines with {parts}"
    return found[0]


def closed(port, data, source="127.0.0.1"):
    """Sends bytes and waits until the broker closes the connection."""
    with socket.create_connection(("127.0.0.1", port), 5, (source, 0)) as connection:
        connection.settimeout(10)
        try:
            connection.sendall(data)
            while connection.recv(4096):
                pass
        except ConnectionError:
            pass


def short(text):
    return struct.pack(">h", len(text)) + text


def new_topic(name):
    """One partition, one replica, in a CreateTopics of version 2."""
    return short(name) + struct.pack(">ihii", 1, 1, 0, 0)


@pytest.fixture(scope="module")
def copied():
    # A server.properties that was copied from a cluster of three brokers.
    return Broker(settings={
        "offsets.topic.replication.factor": 3,
        "transaction.state.log.replication.factor": 3,
        "default.replication.factor": 2,
        "group.coordinator.rebalance.protocols": "classic",
        "socket.request.max.bytes": FRAME_BYTES_MAX,
        "max.connections.per.ip.overrides": "127.0.0.3:1",
    }).start()


@pytest.fixture(scope="module")
def node():
    return Broker(settings={"log.segment.delete.delay.ms": 100}).start()


def test_thousands_of_changes_are_made(copied):
    topics = b"".join(new_topic(b"mass-%d" % number) for number in range(300))
    with socket.create_connection(("127.0.0.1", copied.port), 5) as connection:
        connection.settimeout(30)
        body = struct.pack(">i", 300) + topics + struct.pack(">i?", 30_000, False)
        answer = request(connection, CREATE_TOPICS, 2, body)
    assert answer.count(b"mass-") == 300, "topics in the answer"


def test_groups_without_coordinator_say_why(copied):
    told(copied, "__consumer_offsets cannot be created", "offsets.topic.replication.factor is 3", "WARN")
    told(copied, "__transaction_state cannot be created", "transaction.state.log.replication.factor=1")
    for _ in range(3):
        with socket.create_connection(("127.0.0.1", copied.port), 5) as connection:
            answer = request(connection, FIND_COORDINATOR, 1, short(b"my-group") + b"\0")
        assert struct.unpack_from(">h", answer, 4)[0] == 15, "error code"  # COORDINATOR_NOT_AVAILABLE
        assert b"offsets.topic.replication.factor is 3 and there is 1 broker" in answer
    assert len(lines(copied, "__consumer_offsets cannot")) == 1, "lines after three clients"
    status, page = get(copied)
    assert (status, page.splitlines()[0]) == (200, "ready"), "/readyz"
    assert "coordinator-topic: __consumer_offsets cannot be created" in page
    code, found = doctor(copied)
    assert code == 1, "exit code of the doctor"
    assert "cannot be created" in found["FAILED"]
    assert 'ottla_troubles{cause="coordinator-topic"} 2' in get(copied, "/metrics")[1]


def test_a_topic_that_is_asked_for_and_cannot_be_created(copied):
    for _ in range(3):
        with socket.create_connection(("127.0.0.1", copied.port), 5) as connection:
            answer = request(connection, METADATA, 4, struct.pack(">i", 1) + short(b"wanted") + b"\1")
        assert struct.pack(">h", 3) + short(b"wanted") in answer  # UNKNOWN_TOPIC_OR_PARTITION, as Kafka says
    line = told(copied, 'failed to auto-create topic "wanted"')
    assert "default.replication.factor" in line
    assert 'topic-creation: failed to auto-create topic "wanted"' in get(copied)[1]


def test_a_corrupt_batch_is_named_with_its_remedy():
    broker = Broker(settings={"ottla.log.scrub.interval.ms": 0})
    broker.start()
    try:
        assert ottla(broker, "topic", "create", "bills", "-p", 1)[0] == 0, "exit code of topic create"
        assert ottla(broker, "topic", "produce", "bills", "one")[0] == 0, "exit code of topic produce"
        segment = broker.data / "bills-0" / f"{0:020}.log"
        with segment.open("r+b") as file:
            file.seek(segment.read_bytes().index(b"one"))
            file.write(b"X")
        until("the scrub finds the batch", lambda: "corrupt-batch: " in get(broker)[1], 60)
        line = told(broker, f"bills-0 has a corrupt batch in {segment} at position 0", "offsets 0 to 0")
        assert "If no replica has one, see docs/DISASTER-RECOVERY.md#corrupt-log" in line
        assert doctor(broker)[0] == 1, "exit code of the doctor"
        assert "ottla_log_scrub_corrupt_batches 1\n" in get(broker, "/metrics")[1]
    finally:
        broker.remove()


def test_an_uncleanable_log_is_named_and_counted():
    broker = Broker(settings={"log.cleanup.policy": "compact", "log.roll.ms": 1, "log.cleaner.backoff.ms": 100})
    broker.start()
    try:
        assert ottla(broker, "topic", "create", "users", "-p", 1)[0] == 0, "exit code of topic create"
        assert ottla(broker, "topic", "produce", "users", "--key", "k", "one")[0] == 0, "exit code of topic produce"
        segment = broker.data / "users-0" / f"{0:020}.log"
        segment.write_bytes(segment.read_bytes().replace(b"one", b"Xne"))
        assert ottla(broker, "topic", "produce", "users", "--key", "k", "two")[0] == 0, "exit code of topic produce"
        until("the cleaner finds the batch", lambda: "uncleanable-log: " in get(broker)[1], 60)
        told(broker, "the log of users-0 is uncleanable", str(segment))
        count = f'kafka_log_logcleanermanager_uncleanable_partitions_count{{logDirectory="{broker.data}"}} 1\n'
        assert count in get(broker, "/metrics")[1]
    finally:
        broker.remove()


def test_an_old_client_is_named_with_its_version(copied):
    for _ in range(3):
        closed(copied.port, request_frame(PRODUCE, 0, struct.pack(">hii", 1, 1000, 0), b"old-app"))
    line = told(copied, "WARN", "Produce v0", "old-app")
    eventually("lines about the connections", lambda: len(lines(copied, "INFO", 'closed the connection of client "old-app"')), 3)
    for part in ("127.0.0.1", "v3 to v13", "Upgrade its client library"):
        assert part in line
    assert "old-client: " in get(copied)[1]
    assert "Produce v0" in doctor(copied)[1]["WARNING"] + get(copied)[1]


def test_what_a_client_calls_itself_stays_text(copied):
    closed(copied.port, request_frame(PRODUCE, 1, client_id=b"x\n2026 INFO forged \x1b[31m"))
    for event in ("disconnected client", "closed the connection of client"):
        assert r'"x\n2026 INFO forged \u{1b}[31m"' in told(copied, event, "Produce v1")
    assert "\x1b" not in get(copied)[1], "an escape sequence on the page"


@pytest.mark.parametrize(("name", "listener"), [
    ("TLS", "broker"), ("TLS", "controller"), ("HTTP", "broker"), ("HTTP", "controller"), ("SSH", "broker"),
    ("Redis", "broker"), ("PROXY", "broker"), ("text", "broker"),
])
def test_another_protocol(copied, name, listener):
    data = {
        "TLS": b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(64),
        "HTTP": b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
        "SSH": b"SSH-2.0-OpenSSH_9.9\r\n",
        "Redis": b"*1\r\n$4\r\nPING\r\n",
        "PROXY": b"PROXY TCP4 10.0.0.1 10.0.0.2 5000 9092\r\n",
        "text": b"hello\n",
    }[name]
    # Each listener has an address of its own here: the same client is told of once.
    source, port = ("127.0.0.1", copied.port) if listener == "broker" else ("127.0.0.2", copied.controller_port)
    closed(port, data, source)
    closed(port, data, source)
    assert f"port {port}" in told(copied, f"{source} sent ", name)


def test_a_request_that_is_too_large(copied):
    closed(copied.port, struct.pack(">i", FRAME_BYTES_MAX + 1))
    assert f"1 and {FRAME_BYTES_MAX}" in told(copied, "socket.request.max.bytes is too small")


def test_a_client_at_the_controllers_port(copied):
    with socket.create_connection(("127.0.0.1", copied.controller_port), 5) as connection:
        request(connection, API_VERSIONS, 0)  # What Java clients ask; then they give up.
    assert "bootstrap.servers" in told(copied, "connected to the controller listener")


def test_connections_over_their_limit(copied):
    with socket.create_connection(("127.0.0.1", copied.port), 5, ("127.0.0.3", 0)) as first:
        request(first, API_VERSIONS, 0)
        closed(copied.port, b"", "127.0.0.3")
        closed(copied.port, b"", "127.0.0.3")
    assert "max.connections.per.ip" in told(copied, "rejecting connections from 127.0.0.3")
    assert "connections: " in get(copied)[1]


def test_a_consumer_of_the_newer_group_protocol(copied):
    # Header version 2; member "m" of group "newer", epoch 0, nothing else. librdkafka speaks version 1 only.
    body = b"\0" + b"\6newer" + b"\2m" + struct.pack(">i", 0) + b"\0\0" + struct.pack(">i", -1) + b"\0" * 5
    with socket.create_connection(("127.0.0.1", copied.port), 5) as connection:
        assert struct.pack(">hhh", CONSUMER_GROUP_HEARTBEAT, 0, 1) in request(connection, API_VERSIONS, 0)
        answer = request(connection, CONSUMER_GROUP_HEARTBEAT, 1, body)
    assert struct.unpack_from(">h", answer, 5)[0] == 35, "error code"  # UNSUPPORTED_VERSION
    assert b"set group.protocol=classic" in answer
    assert "set group.protocol=classic" in told(copied, 'for group "newer"')


def test_a_quota_that_holds_a_client_up_for_seconds(copied):
    code, out = ottla(copied, "quota", "set", "--client-id", "it", "controller_mutation_rate=1")
    assert code == 0, out
    topics = struct.pack(">i", 40) + b"".join(new_topic(b"held-up-%d" % number) for number in range(40))
    with socket.create_connection(("127.0.0.1", copied.port), 5) as connection:
        request(connection, CREATE_TOPICS, 2, topics + struct.pack(">i?", 30_000, False))
        assert 'client "it" is throttled by its' in get(copied)[1]
    told(copied, 'client "it" is throttled by its')


def test_more_clients_than_descriptors():
    with_few = OfFewFiles()
    with_few.start()
    held = []
    try:
        until("the limit", lambda: held.append(socket.create_connection(("127.0.0.1", with_few.port), 5)) or
              lines(with_few, "accepts no new connections"))
        assert "ulimit -n" in get(with_few)[1]
    finally:
        for connection in held:
            connection.close()
    with_few.remove()


def test_a_full_disk_is_told_and_readers_are_served():
    if subprocess.run(["unshare", "-rm", "true"], capture_output=True).returncode != 0:
        pytest.skip("no mount namespace here")
    node = OnSmallDisk(settings={"log.segment.bytes": 4 << 20}).start()
    assert ottla(node, "topic", "create", "t")[0] == 0, "topic create"
    values = "".join("%06d" % number + "x" * 100_000 + "\n" for number in range(300))
    code, out = ottla(node, "topic", "produce", "t", "--timeout-ms", 5000, text=values)
    assert code != 0, "the producer fails"
    assert "No space left" in out
    assert "retention.ms" in told(node, f"rejected for {node.data}, but consumers can still fetch: disk full")
    status, page = get(node)
    assert (status, page.splitlines()[0]) == (200, "ready"), "/readyz"
    assert "disk-full: " in page
    code, found = doctor(node)
    assert code == 1, "exit code of the doctor"
    assert "disk full" in found["FAILED"]
    code, out = ottla(node, "topic", "consume", "t", "-n", "1")
    assert code == 0, "a reader"
    assert "000000xxx" in out
    page = get(node, "/metrics")[1]
    assert f'ottla_log_directory_size_bytes{{directory="{node.data}"}} {24 << 20}' in page
    node.remove()


def test_metadata_changes_and_deletion_work_on_a_full_disk():
    if subprocess.run(["unshare", "-rm", "true"], capture_output=True).returncode != 0:
        pytest.skip("no mount namespace here")
    node = OnSmallDisk(settings={"log.segment.delete.delay.ms": 100}).start()
    for topic in ("large", "kept"):
        assert ottla(node, "topic", "create", topic)[0] == 0, "topic create"
    values = ("x" * 100_000 + "\n") * 200
    assert ottla(node, "topic", "produce", "large", text=values)[0] == 0, "topic produce"
    filler = f"/proc/{node.process.pid}/root{node.data}/filler"
    assert "No space left" in subprocess.run(["dd", "if=/dev/zero", f"of={filler}"], capture_output=True, text=True).stderr
    # This record does not fit into the last page of the metadata log.
    throttled = ",".join(f"{index}:1" for index in range(2000))
    assert ottla(node, "config", "set", "topic", "kept", f"leader.replication.throttled.replicas={throttled}")[0] == 0, "config set"
    assert ottla(node, "topic", "delete", "large")[0] == 0, "topic delete"
    assert ottla(node, "topic", "produce", "kept", text=values[:1_000_010])[0] == 0, "topic produce after the deletion"
    node.remove()


def test_who_changed_what_is_in_the_log(node):
    steps = [
        (("topic", "create", "audited", "-p", "2"), 'topic "audited" created with 2 partitions'),
        (("topic", "alter", "audited", "-p", "3"), 'topic "audited" expanded to 3 partitions'),
        (("config", "set", "topic", "audited", "retention.ms=5000"), 'topic "audited" altered (retention.ms=5000)'),
        (("quota", "set", "--client-id", "slow", "producer_byte_rate=1000"),
         'client-id "slow" altered (producer_byte_rate=1000)'),
        (("topic", "delete", "audited"), 'topic "audited" deleted'),
    ]
    for words, want in steps:
        code, out = ottla(node, *words)
        assert code == 0, f"{' '.join(words)}: {out}"
        line = told(node, want)
        assert "by User:ANONYMOUS at 127.0.0.1, client " in line
        assert "INFO" in line


def test_levels_have_usual_names_and_wrong_ones_are_refused():
    ports = free_ports(2)
    with tempfile.TemporaryDirectory() as directory:
        command = [
            install.ottla(),
            "start",
            "--data-dir",
            directory,
            "--set",
            "ottla.admin.listener=",
            "--set",
            "listeners=PLAINTEXT://127.0.0.1:%d,CONTROLLER://127.0.0.1:%d" % tuple(ports),
            "--set",
        ]
        for wrong in ("loud", ""):
            done = subprocess.run([*command, f"ottla.log.level={wrong}"], capture_output=True, text=True, timeout=20)
            assert done.returncode == 1, f"exit code with level {wrong!r}"
            assert "warn (warning)" in done.stderr
        for environment, colours in (({}, True), ({"NO_COLOR": "1"}, False)):
            text = in_terminal([*command, "ottla.log.level=NOTICE"], {"TERM": "xterm", **environment})
            assert ("\x1b[" in text) == colours, f"colours with {environment}"
            assert "crate feature" not in text, "an error line about colours"


def test_thousands_of_changes_are_some_lines(copied):
    # The last scenario: the number is told up to 20 s after the changes, which the first one made.
    until("their number", lambda: lines(copied, "suppressed", "log lines about administrative changes"))
    assert 50 < len(lines(copied, 'topic "mass-')) <= 100, "lines for 300 topics"


def in_terminal(command, environment):
    """What a node writes to a terminal until it is ready; then it is stopped."""
    ours, theirs = pty.openpty()
    base = {name: value for name, value in os.environ.items() if name != "NO_COLOR"}
    process = subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, env={**base, **environment})
    os.close(theirs)
    text = ""
    try:
        while "ready after" not in text and process.poll() is None and select.select([ours], [], [], 20)[0]:
            text += os.read(ours, 4096).decode(errors="replace")
    finally:
        process.terminate()
        process.wait(20)
        os.close(ours)
    assert "ready after" in text
    return text
