"""Members of consumer groups, and what must hold of the offsets that they commit."""

import threading

from confluent_kafka import TopicPartition

from harness.clients import clients
from harness.names import fresh
from harness.waiting import until
from harness.workloads.groups import committed


class Member(clients.Background):
    """A member, and what it has told."""

    def __init__(self, cast, instance="-", assignor=None):
        self.cast = cast
        self.instance = instance
        self.owned = set()
        self.events = 0
        self.fresh = set()  # Partitions assigned of which nothing has come yet.
        super().__init__(cast.client, "member", cast.broker, cast.group, assignor or cast.assignor, instance, cast.topic)

    def heard(self, line):
        with self.cast.lock:
            event = line.get("event")
            if event == "assigned":
                self.owned |= set(line["partitions"])
                self.fresh |= set(line["partitions"])
                self.events += 1
            elif event == "revoked":
                self.owned -= set(line["partitions"])
                self.events += 1
            elif event == "committed":
                self.cast.committed(line["partition"], line["offset"])
            else:
                first = line["partition"] in self.fresh
                self.fresh.discard(line["partition"])
                self.cast.delivered(line["partition"], line["offset"], first)


class Cast:
    """One group that reads a topic: its members, and what all of them together were given.

    `kind` is a client and an assignor, as the programs of `clients/` name them, or "upgrade": member c brings
    the protocol of KIP-848 into a live classic group, and takes it away again.
    """

    def __init__(self, broker, kind, topic, partitions):
        self.client, self.assignor = kind
        self.broker = broker
        self.topic = topic
        self.partitions = partitions
        self.group = fresh(f"groups-{'-'.join(kind)}")
        self.lock = threading.RLock()
        self.members = {}
        self.got = [set() for _ in range(self.partitions)]
        self.commits = [0] * self.partitions
        self.seen = [0] * self.partitions  # Committed offsets as an administrator sees them.
        self.wrong = []
        self.noticed = []
        self.failure = None

    def start(self, *names):
        for name in names:
            assignor = ("consumer" if name == "c" else "cooperative") if self.assignor == "upgrade" else None
            self.members[name] = Member(self, name if self.assignor == "static" else "-", assignor)

    def delivered(self, partition, offset, first):
        self.got[partition].add(offset)
        if first and offset < self.commits[partition]:
            self.wrong.append(f"partition {partition} restarts at {offset}, {self.commits[partition]} was committed")

    def committed(self, partition, offset):
        self.commits[partition] = max(self.commits[partition], offset)

    def settled(self):
        """Whether the partitions are shared out among the members, and everybody has some."""
        with self.lock:
            shares = [member.owned for member in self.members.values()]
            return all(shares) and sorted(one for share in shares for one in share) == list(range(self.partitions))

    def delivered_up_to(self, ends):
        with self.lock:
            return all(end - 1 in self.got[partition] for partition, end in enumerate(ends) if end)

    def look(self):
        """Compares the group's committed offsets with those of before and with the acknowledged commits."""
        with self.lock:
            acknowledged = list(self.commits)
        asked = [TopicPartition(self.topic, number) for number in range(self.partitions)]
        offsets = [max(one.offset, 0) for one in committed(self.broker, self.group, asked)]
        for partition in range(self.partitions):
            offset = offsets[partition]
            if offset < self.seen[partition]:
                self.wrong.append(f"partition {partition} went back from {self.seen[partition]} to {offset}")
            if offset < acknowledged[partition]:
                self.wrong.append(f"partition {partition} is at {offset}, {acknowledged[partition]} was acknowledged")
            self.seen[partition] = offset


class Watched(Cast):
    """A group of two members whose committed offsets are looked at all the time."""

    def __init__(self, broker, kind, topic, partitions):
        super().__init__(broker, kind, topic, partitions)
        self.stop = threading.Event()
        self.looks = 0
        self.start("a", "b")
        self.thread = threading.Thread(target=self.watch, daemon=True)
        self.thread.start()

    def watch(self):
        try:
            while not self.stop.wait(3):
                self.look()
                self.looks += 1
        except Exception as error:  # Reported by `finish`.
            self.failure = error

    def finish(self, ends):
        """Waits until everything is delivered and committed. Returns the problems, as sentences."""
        try:
            until(f"{ends} delivered", lambda: self.delivered_up_to(ends), 60)
        except AssertionError as error:
            self.wrong.append(str(error))
        self.stop.set()
        self.thread.join(90)
        if self.failure is not None or not self.looks:
            self.wrong.append(f"after {self.looks} looks at the committed offsets: {self.failure!r}")
        return [f"group of {self.client}, {self.assignor}: {problem}" for problem in self.wrong[:5]]

    def kill(self):
        for member in self.members.values():
            member.kill()
