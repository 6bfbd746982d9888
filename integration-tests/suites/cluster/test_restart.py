"""A broker that is restarted, politely and by SIGKILL, while clients produce and consume.

Every client has one idempotent producer, one consumer in a group, and goes on by itself over both
restarts. At the end every acknowledged record is there exactly once and in order, and a group that
committed continues where it was.
"""

import sys
import threading
import time

import pytest

from harness.admin import create_topic
from harness.broker import Broker
from harness.clients import clients
from harness.names import fresh
from harness.waiting import eventually, until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("kcat", "java", "go", "node")]


# kcat says nothing of single acknowledgements, and kafkajs gives up an idempotent producer whose
# connection is refused: that one only consumes here, what the Go client produced.
PRODUCERS = ("java", "confluent", "aiokafka", "kafka-python", "go")
CONSUMERS = (*PRODUCERS, "node")
PHASES = ("SIGTERM", "SIGKILL")
RECORDS_PER_PHASE = 200
TOTAL = RECORDS_PER_PHASE * (len(PHASES) + 1)
COMMITTED = 40  # The client programs commit every twenty records.
WINDOW = 40
RECOVERY_SECONDS = 60


class Feeder:
    """Feeds one producer: at most WINDOW records unacknowledged, and none beyond `limit`."""

    def __init__(self, client, broker, topic):
        self.program = clients.Background(client, "produce", broker)
        self.topic = topic
        self.limit = 0
        self.sent = 0
        self.error = None
        self.thread = threading.Thread(target=self._feed, daemon=True)
        self.thread.start()

    def _feed(self):
        try:
            while self.sent < TOTAL:
                if self.sent < self.limit and self.sent - len(self.program.lines) < WINDOW:
                    value = b"%06d" % self.sent
                    self.program.send({"topic": self.topic, "key": None, "value": value.hex(), "headers": [],
                                       "partition": self.sent % 3})
                    self.sent += 1
                else:
                    time.sleep(0.001)
        except OSError as error:
            self.error = error

    def acked(self):
        return len(self.program.lines)

    def check(self):
        """Raises what the producer reported."""
        errors = [line["error"] for line in self.program.lines if "error" in line]
        assert errors[:3] == [], "errors of the producer"
        assert self.error is None, "input of the producer"


class Story:
    """What happens once, for all clients together; the scenarios look at parts of it."""

    def __init__(self):
        self.broker = Broker().start()
        self.address = self.broker.address
        self.topics = {client: create_topic(self.address, f"restart-{client}", 3) for client in PRODUCERS}
        self.feeders = {client: Feeder(client, self.address, topic) for client, topic in self.topics.items()}
        self.topics["node"] = self.topics["go"]
        self.live = {}
        self.committed = {}
        self.failures = {}

    def run(self):
        """Phase by phase: all get their share acknowledged, then the broker goes while more is sent."""
        self.advance(RECORDS_PER_PHASE)
        # Consumes a topic that nothing else consumes, over all restarts.
        for client in CONSUMERS:
            self.live[client] = clients.Background(
                client, "group", self.address, fresh(f"live-{client}"), TOTAL * 10, self.topics[client])
        for client in CONSUMERS:
            self.attempt(client, lambda client=client: self.consume_some(client))
        for phase in PHASES:
            before = {client: feeder.acked() for client, feeder in self.feeders.items()}
            for feeder in self.feeders.values():
                feeder.limit += RECORDS_PER_PHASE
            for client, feeder in self.feeders.items():
                self.attempt(client, lambda feeder=feeder, client=client: until(
                    f"{client}: an acknowledgement before {phase}", lambda: feeder.acked() > before[client]))
            if phase == "SIGTERM":
                self.broker.stop()
            else:
                self.broker.kill()
            self.broker.start()
            self.settle()

    def advance(self, count):
        for feeder in self.feeders.values():
            feeder.limit += count
        self.settle()

    def settle(self):
        for client, feeder in self.feeders.items():
            self.attempt(client, lambda feeder=feeder, client=client: until(
                f"{client}: {feeder.limit} acknowledged", lambda: feeder.acked() >= feeder.limit, RECOVERY_SECONDS))

    def consume_some(self, client):
        self.committed[client] = clients.group(
            client, self.address, fresh(f"resume-{client}"), COMMITTED, [self.topics[client]])

    def attempt(self, client, step):
        """A client that fails is judged by its own scenario; the others go on."""
        try:
            if client not in self.failures:
                step()
        except Exception as error:
            self.failures[client] = error


@pytest.fixture(scope="module")
def story():
    story = Story()
    try:
        story.run()
        yield story
    finally:
        for program in [*story.live.values(), *(feeder.program for feeder in story.feeders.values())]:
            program.kill()


@pytest.mark.parametrize("client", PRODUCERS)
def test_acknowledged_records_are_there_once_and_in_order(story, client):
    if client in story.failures:
        raise story.failures[client]
    feeder = story.feeders[client]
    feeder.check()
    assert feeder.acked() == TOTAL, "acknowledged"
    got = clients.read("confluent", story.address, [story.topics[client]])
    for partition in range(3):
        values = [int(bytes.fromhex(one["value"])) for one in got if one["partition"] == partition]
        assert values == list(range(partition, TOTAL, 3)), f"partition {partition}"


@pytest.mark.parametrize("client", CONSUMERS)
def test_a_consumer_lives_through_both_restarts(story, client):
    if client in story.failures:
        raise story.failures[client]
    live = story.live[client]
    try:
        # A commit may have failed with the broker, so a record may come twice, but none is left out.
        eventually(f"{TOTAL} records", lambda: len(set(map(value_of, list(live.lines)))), TOTAL, RECOVERY_SECONDS)
    finally:
        print(f"{client}: {len(live.lines)} lines", file=sys.stderr)
        live.kill()


@pytest.mark.parametrize("client", CONSUMERS)
def test_a_group_resumes_at_its_committed_offsets(story, client):
    before = story.committed[client]
    rest = clients.group(client, story.address, fresh(f"resume-{client}"), TOTAL - len(before), [story.topics[client]])
    values = sorted(value_of(line) for line in before + rest)
    assert values == list(range(TOTAL)), "values of both runs"


def value_of(line):
    return int(bytes.fromhex(line["value"]))
