"""The node as a process: signals, exit codes, limits, what a service manager hears, and unusual file systems."""

import ctypes
import fcntl
import os
import pty
import resource
import shutil
import signal
import socket
import subprocess
import termios

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from harness.admin import create_topic
from harness.broker import Broker, answers_metadata
from harness.waiting import eventually, until

pytestmark = pytest.mark.tier("system")

# Above the 10 MiB that an index file is made with.
FILE_BYTES_MAX = 12 << 20
CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH, PR_CAPBSET_DROP = 1, 2, 24


class Node(Broker):
    """A broker whose process calls `before` before it becomes the node."""

    def __init__(self, before=None):
        super().__init__(kind="ottla")
        self.process_options["preexec_fn"] = before

    def end(self, *signals):
        """Sends the signals and returns the exit code."""
        for number in signals:
            self.process.send_signal(number)
        return self.process.wait(30)

    def is_clean(self):
        return (self.data / ".kafka_cleanshutdown").exists()


def produce(address, topic, values):
    """Produces and returns the errors, None for what was acknowledged."""
    errors = []
    producer = Producer({"bootstrap.servers": address, "message.timeout.ms": 3000, "linger.ms": 0})
    for value in values:
        producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
        producer.poll(0)
    producer.flush(30)
    return errors


def read(address, topic, count):
    """The first records of partition 0."""
    consumer = Consumer({"bootstrap.servers": address, "group.id": "supervisor", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    try:
        return [until("a record", lambda: consumer.poll(1)).value() for _ in range(count)]
    finally:
        consumer.close()


def in_a_terminal(terminal):
    """Makes the terminal the process's own, as a shell's is, and has it write there."""
    fcntl.ioctl(terminal, termios.TIOCSCTTY, 0)
    os.dup2(terminal, 1)
    os.dup2(terminal, 2)


@pytest.mark.parametrize("names", [("SIGTERM",), ("SIGINT",), ("SIGHUP",), ("SIGTERM", "SIGINT")], ids="-".join)
def test_a_node_stops_in_order_when_it_gets(names):
    node = Node().start()
    assert node.end(*(getattr(signal, name) for name in names)) == 0, "exit code"
    assert node.is_clean(), "marked clean"
    node.remove()


def test_a_closed_terminal_stops_the_node_in_order():
    ours, terminal = pty.openpty()
    node = Node(before=lambda: in_a_terminal(terminal))
    node.start()
    os.close(terminal)
    os.close(ours)
    assert node.process.wait(30) == 0, "exit code"
    assert node.is_clean(), "marked clean"
    node.remove()


def test_a_node_started_with_nohup_goes_on_when_the_terminal_is_closed():
    node = Node(before=lambda: signal.signal(signal.SIGHUP, signal.SIG_IGN)).start()
    node.process.send_signal(signal.SIGHUP)
    topic = create_topic(node.address, "nohup")
    assert produce(node.address, topic, [b"x"]) == [None], "errors"
    assert node.end(signal.SIGTERM) == 0, "exit code"
    node.remove()


def test_the_file_size_limit_is_a_full_disk():
    def limit():
        resource.setrlimit(resource.RLIMIT_FSIZE, (FILE_BYTES_MAX, FILE_BYTES_MAX))

    node = Node(before=limit).start()
    topic, other = create_topic(node.address, "full"), create_topic(node.address, "other")
    value = os.urandom(900_000)
    errors = produce(node.address, topic, [value] * 16)
    assert (errors[0], errors[-1] is None) == (None, False), "errors of the first and the last"
    assert read(node.address, topic, 1) == [value], "what was acknowledged"
    assert produce(node.address, other, [b"x"]) == [None], "errors in another topic"
    assert "ulimit -f" in node.log.read_text()
    assert node.end(signal.SIGTERM) == 0, "exit code"
    node.remove()


@pytest.mark.parametrize("where", ["an-abstract-socket", "a-path"])
def test_a_service_manager_is_told_on(where):
    manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    manager.settimeout(30)
    node = Node()
    path = f"@ottla-{os.getpid()}" if where == "an-abstract-socket" else str(node.directory / "notify")
    manager.bind(path.replace("@", "\0"))
    node.process_options["env"] = {**os.environ, "NOTIFY_SOCKET": path, "WATCHDOG_USEC": "200000"}
    node.start()
    told = [manager.recv(4096).decode() for _ in range(3)]
    assert told == ["READY=1", "WATCHDOG=1", "WATCHDOG=1"], "told"
    node.process.send_signal(signal.SIGTERM)
    eventually("STOPPING=1", lambda: manager.recv(4096), b"STOPPING=1")
    assert node.process.wait(30) == 0, "exit code"
    node.remove()


def test_a_node_without_a_usable_directory_ends_with_1_and_says_why():
    node = Node().start()
    # The node accepts connections before it logs that it is ready, and that line must not become the last one.
    create_topic(node.address, "first")
    # Every name in the directory is gone: what a disk looks like that was pulled out.
    node.data.rename(node.directory / "gone")
    node.data.write_text("")
    # The node ends while it creates the topic, so no response is awaited.
    admin = AdminClient({"bootstrap.servers": node.address, "log_level": 0})
    admin.create_topics([NewTopic("nowhere", 1, 1)])
    assert node.process.wait(30) == 1, "exit code"
    last = node.log_tail(1)
    assert "metadata.log.dir" in last
    assert str(node.data) in last
    node.data.unlink()
    (node.directory / "gone").rename(node.data)
    node.start()
    assert produce(node.address, create_topic(node.address, "again"), [b"x"]) == [None], "errors after a restart"
    node.remove()


def test_topics_of_an_image_are_read_written_and_deleted_on_overlayfs():
    node = Node().start()
    old, kept = create_topic(node.address, "old"), create_topic(node.address, "kept")
    for topic in (old, kept):
        assert produce(node.address, topic, [b"of the image"]) == [None], "errors"
    assert node.end(signal.SIGTERM) == 0, "exit code"
    image = node.directory / "image"
    node.data.rename(image)
    for name in ("upper", "work", "data"):
        (node.directory / name).mkdir()
    layers = f"lowerdir={image},upperdir={node.directory}/upper,workdir={node.directory}/work"
    mount = f"mount -t overlay overlay -o {layers} {node.data}"
    if subprocess.run(["unshare", "-m", "sh", "-c", mount], capture_output=True).returncode != 0:
        node.remove()
        pytest.skip("this system lets us mount no overlayfs")
    # Formatted already, which only the mount shows.
    node.format = lambda _config: None
    plain = node.command
    node.command = lambda config: ["unshare", "-m", "sh", "-c", f'{mount} && exec "$@"', "sh", *plain(config)]
    node.start()
    assert read(node.address, kept, 1) == [b"of the image"], "what the image holds"
    admin = AdminClient({"bootstrap.servers": node.address})
    admin.delete_topics([old])[old].result(30)
    assert produce(node.address, kept, [b"new"]) == [None], "errors after the deletion"
    assert read(node.address, kept, 2) == [b"of the image", b"new"], "records"
    assert node.end(signal.SIGTERM) == 0, "exit code"
    node.start()
    topics = admin.list_topics(timeout=10).topics
    assert (old in topics, kept in topics) == (False, True), "topics after a restart"
    node.remove()


def test_a_directory_whose_parent_cannot_be_listed_is_formatted_and_used():
    def as_everybody():
        # Root may list everything, unless it gives these up.
        for capability in (CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH):
            ctypes.CDLL(None).prctl(PR_CAPBSET_DROP, capability, 0, 0, 0)

    node = Node(before=as_everybody)
    parent = node.directory / "entered"
    parent.mkdir()
    node.data = parent / "data"
    config = node.directory / "ottla.properties"
    config.write_text("".join(f"{key}={value}\n" for key, value in node.properties().items()))
    parent.chmod(0o311)
    command = [os.environ["OTTLA_BIN"], "storage", "format", "--standalone", "--config", str(config)]
    done = subprocess.run(command, preexec_fn=as_everybody, capture_output=True, text=True)
    assert done.returncode == 0, f"exit code ({done.stderr.strip()})"
    node.start()
    assert answers_metadata(node.port), "answers"
    assert node.end(signal.SIGTERM) == 0, "exit code"
    parent.chmod(0o755)
    shutil.rmtree(parent)
    node.remove()
