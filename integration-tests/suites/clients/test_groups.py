"""Groups of real clients, with members that join, crash and leave, and a broker that is restarted in
the middle, politely and by SIGKILL, while records keep coming.

Every record is delivered; an acknowledged commit is never lost, and a committed offset never goes back;
static members that restart get their partitions back, and nobody else notices.
"""

import sys
import threading
import time

import pytest
from confluent_kafka import Producer

from harness.admin import create_topic
from harness.broker import Broker
from harness.waiting import eventually, until
from harness.workloads.members import Cast, Member

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("java", "go", "node")]


# kafkajs has no cooperative assignor and no static members. librdkafka's classic members give a newer one nothing, with
# Kafka, too.
DYNAMIC = (("java", "eager"), ("java", "cooperative"), ("confluent", "eager"), ("confluent", "cooperative"),
           ("go", "eager"), ("go", "cooperative"), ("node", "eager"), ("go", "consumer"),
           ("confluent", "consumer"), ("java", "upgrade"), ("go", "upgrade"))
STATIC = (("java", "static"), ("confluent", "static"), ("go", "static"))
PARTITIONS = 6
SECONDS = 60
# As short as those that the classic members ask for.
SESSIONS = {"group.consumer.session.timeout.ms": "6000", "group.consumer.min.session.timeout.ms": "6000",
            "group.consumer.heartbeat.interval.ms": "1000", "group.consumer.min.heartbeat.interval.ms": "1000"}


class Feeder(threading.Thread):
    """Produces to every topic until it is stopped; counts what is acknowledged."""

    def __init__(self, broker, topics):
        super().__init__(daemon=True)
        self.topics = topics
        self.acked = {topic: [0] * PARTITIONS for topic in topics}
        self.errors = []
        self.ending = threading.Event()
        self.producer = Producer({"bootstrap.servers": broker, "enable.idempotence": True, "linger.ms": 5,
                                  "message.timeout.ms": 120000, "reconnect.backoff.max.ms": 500})
        self.start()

    def run(self):
        number = 0
        while not self.ending.is_set():
            for topic in self.topics:
                self.producer.produce(topic, b"%d" % number, partition=number % PARTITIONS, on_delivery=self.delivered)
            number += 1
            self.producer.poll(0.05)
        if self.producer.flush(60):
            self.errors.append("not everything was acknowledged")

    def delivered(self, error, message):
        if error is not None:
            self.errors.append(str(error))
        else:
            ends = self.acked[message.topic()]
            ends[message.partition()] = max(ends[message.partition()], message.offset() + 1)

    def stop(self):
        self.ending.set()
        self.join()
        assert self.errors[:3] == [], "errors of the producer"


class Story:
    """What happens once, to all groups together; the scenarios look at parts of it."""

    def __init__(self):
        self.broker = Broker(settings=SESSIONS).start()
        address = self.broker.address
        topics = {kind: create_topic(address, f"groups-{'-'.join(kind)}", PARTITIONS) for kind in (*DYNAMIC, *STATIC)}
        self.casts = {kind: Cast(address, kind, topic, PARTITIONS) for kind, topic in topics.items()}
        self.feeder = Feeder(address, [cast.topic for cast in self.casts.values()])

    def run(self):
        self.all("two members", lambda cast: cast.start("a", "b"))
        self.all("a third joins", lambda cast: cast.start("c"), DYNAMIC)
        self.all("the third crashes", lambda cast: cast.members.pop("c").kill(), DYNAMIC)
        self.all("one restarts", lambda cast: self.restart(cast, "a", Member.close), STATIC)
        self.all("one crashes and restarts", lambda cast: self.restart(cast, "b", Member.kill), STATIC)
        for end in (Broker.stop, Broker.kill):
            end(self.broker)
            self.broker.start()
            self.all(f"after a broker's {end.__name__}", lambda cast: None)
        self.all("one leaves", lambda cast: cast.members.pop("b").close(), DYNAMIC)
        # Members do not repeat a commit that a rebalance has rejected, so each partition needs a later record.
        ends = {topic: list(acked) for topic, acked in self.feeder.acked.items()}
        for cast in self.casts.values():
            self.attempt(cast, lambda cast: self.await_commits_beyond(cast, ends[cast.topic]))
        self.feeder.stop()
        self.all("the end", lambda cast: None)

    def all(self, what, step, kinds=(*DYNAMIC, *STATIC)):
        """Does a step in every group, then waits until the groups have settled and gone on."""
        print(f"{time.monotonic():.1f} {what}", file=sys.stderr, flush=True)
        for kind in kinds:
            self.attempt(self.casts[kind], step)
        ends = {kind: list(self.feeder.acked[self.casts[kind].topic]) for kind in kinds}
        for kind in kinds:
            self.attempt(self.casts[kind], lambda cast, kind=kind: self.settle(what, cast, ends[kind]))

    def settle(self, what, cast, ends):
        until(f"{what}: all partitions are owned", cast.settled, SECONDS)
        until(f"{what}: {ends} delivered", lambda: cast.delivered_up_to(ends), SECONDS)
        cast.look()

    def await_commits_beyond(self, cast, ends):
        until(f"commits beyond {ends}", lambda: all(offset > end for offset, end in zip(cast.commits, ends)), SECONDS)

    def attempt(self, cast, step):
        """A group that fails is judged by its own scenarios; the others go on."""
        try:
            if cast.failure is None:
                step(cast)
        except Exception as error:
            print(f"{cast.group}: {error!r}; owned {[member.owned for member in cast.members.values()]}", file=sys.stderr,
                  flush=True)
            cast.failure = error

    def restart(self, cast, name, end):
        others = [member for member in cast.members.values() if member is not cast.members[name]]
        before = [member.events for member in others]
        owned = set(cast.members[name].owned)
        end(cast.members.pop(name))
        cast.start(name)
        eventually(f"{name} has its partitions back", lambda: cast.members[name].owned, owned, SECONDS)
        after = [member.events for member in others]
        if after != before:
            cast.noticed.append(f"when {name} restarted the other member's events went from {before} to {after}")


def cast_of(story, kind):
    cast = story.casts[kind]
    if cast.failure is not None:
        raise cast.failure
    return cast


@pytest.fixture(scope="module")
def story():
    story = Story()
    try:
        story.run()
        yield story
    finally:
        story.feeder.ending.set()
        for cast in story.casts.values():
            for member in cast.members.values():
                member.kill()


@pytest.mark.parametrize("kind", (*DYNAMIC, *STATIC), ids="-".join)
def test_every_record_is_delivered(story, kind):
    cast = cast_of(story, kind)
    for partition, end in enumerate(story.feeder.acked[cast.topic]):
        assert len(cast.got[partition]) == end, f"partition {partition}: records"


@pytest.mark.parametrize("kind", (*DYNAMIC, *STATIC), ids="-".join)
def test_committed_offsets_stay(story, kind):
    cast = cast_of(story, kind)
    assert cast.wrong == [], "offsets"
    until("commits up to the end", lambda: cast.commits == story.feeder.acked[cast.topic])
    cast.look()
    assert (cast.wrong, cast.seen) == ([], cast.commits), "offsets at the end"


@pytest.mark.parametrize("kind", STATIC, ids="-".join)
def test_static_members_restart_unnoticed(story, kind):
    # What a broker's restart does to them is up to the client: franz-go joins anew when it cannot connect.
    cast = cast_of(story, kind)
    assert cast.noticed == [], "what was noticed"
