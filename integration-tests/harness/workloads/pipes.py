"""Applications that copy a topic in transactions, and a check that each input is in the output exactly once."""

import random
import subprocess
import threading
import time

from confluent_kafka import Consumer, IsolationLevel, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from harness.clients.clients import PIPES

PARTITIONS = 4
GROUP = "pipes"
INPUT, OUTPUT = "input", "output"
# Longest that the applications may need for what is left when the faults have stopped: sessions of 6 s
# and transactions of 8 s may have to time out first.
SETTLE_SECONDS = 120


class Pipes:
    """One application for each of `clients`, which copy what a producer writes. Both topics exist already.

    `pause` is the longest, in seconds, between two transactions of the inputs.
    """

    def __init__(self, address, clients, logs, pause=0.05, aborts_often=False):
        self.address = address
        self.applications = [Application(client, address, logs, aborts_often) for client in clients]
        self.feeder = Feeder(address, pause)
        self.inputs = 0
        self.keep_up()

    def keep_up(self):
        """Starts the applications that do not run."""
        for application in self.applications:
            application.keep_up()

    def finish(self):
        """Lets everything come to its end once the faults have stopped. Returns the problems, as sentences."""
        self.feeder.stop.set()
        self.feeder.thread.join(90)
        problem = settle(self.address, self.applications)
        self.kill()
        start = dict.fromkeys(range(PARTITIONS), 0)
        inputs = read_committed(self.address, INPUT, start)
        self.inputs = len(inputs)
        problems = problems_of(self.feeder, inputs, read_committed(self.address, OUTPUT, start))
        if problem is not None:
            problems.insert(0, f"{SETTLE_SECONDS} s after the last kill: {problem}")
        if self.feeder.thread.is_alive() or self.feeder.error is not None:
            problems.insert(0, f"the producer of the inputs does not go on: {self.feeder.error}")
        return problems

    def commits(self) -> dict[str, int]:
        """How many transactions each application has committed."""
        return {application.client: application.commits.read_bytes().count(b"\n") for application in self.applications}

    def exits(self):
        """How often each application ended by itself."""
        return ", ".join(f"{application.client} {application.exits}" for application in self.applications)

    def kill(self):
        for application in self.applications:
            application.kill()


class Feeder:
    """Writes numbered inputs in transactions; those of aborted ones are never to be seen again."""

    def __init__(self, address, pause):
        self.address = address
        self.pause = pause
        self.committed = set()
        self.aborted = set()
        self.stop = threading.Event()
        self.error = None
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self):
        number = 0
        try:
            while not self.stop.is_set():
                try:
                    producer = self.start()
                    while not self.stop.is_set():
                        batch = range(number, number + random.randint(1, 40))
                        number = batch.stop
                        self.write(producer, batch)
                        time.sleep(random.uniform(0, self.pause))
                except KafkaException as error:
                    # It was put out, its transaction took too long: what became of it is not known here.
                    if not error.args[0].fatal():
                        raise
        except Exception as error:  # Reported by the main thread.
            self.error = error

    def start(self):
        producer = Producer({
            "bootstrap.servers": self.address, "transactional.id": "feeder", "transaction.timeout.ms": 10_000,
            "reconnect.backoff.max.ms": 200, "log_level": 0,
        })
        retried(producer.init_transactions)
        return producer

    def write(self, producer, batch):
        """One transaction of the inputs."""
        producer.begin_transaction()
        try:
            for value in batch:
                producer.produce(INPUT, str(value), partition=value % PARTITIONS)
            if random.randrange(8) == 0:
                self.give_up(producer, batch)
            else:
                retried(producer.commit_transaction)
                self.committed.update(batch)
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            self.give_up(producer, batch)

    def give_up(self, producer, batch):
        self.aborted.update(batch)
        retried(producer.abort_transaction)


class Application:
    """A program that is killed and started again."""

    def __init__(self, client, address, logs, aborts_often):
        self.command = [*PIPES[client], address, GROUP, INPUT, OUTPUT, f"pipe-{client}"] + ["abort-often"] * aborts_often
        self.client = client
        self.log = logs / f"pipe-{client}.log"
        self.log.write_bytes(b"")
        self.commits = logs / f"pipe-{client}.commits"
        self.commits.write_bytes(b"")
        self.exits = 0
        self.process = None

    def keep_up(self):
        """Starts it, if it does not run; one that ended by itself is counted."""
        if self.process is not None and self.process.poll() is None:
            return
        self.exits += self.process is not None and self.process.returncode != -9
        with open(self.log, "ab") as log, open(self.commits, "ab") as commits:
            self.process = subprocess.Popen(
                self.command, stdin=subprocess.DEVNULL, stdout=commits, stderr=log)

    def last_error(self) -> str:
        lines = self.log.read_text(errors="replace").splitlines()
        return next((line[:300] for line in reversed(lines) if "Exception" in line and not line[0].isspace()), f"see {self.log}")

    def kill(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()


def retried(call):
    while True:
        try:
            return call()
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def ends(admin, topic, isolation):
    wanted = {TopicPartition(topic, partition): OffsetSpec.latest() for partition in range(PARTITIONS)}
    found = admin.list_offsets(wanted, isolation_level=isolation, request_timeout=10)
    return {part.partition: result.result().offset for part, result in found.items()}


def settle(address, applications):
    """Waits until the group is at the end of the input and nothing is undecided. Returns what is not so."""
    levels = IsolationLevel.READ_COMMITTED, IsolationLevel.READ_UNCOMMITTED
    deadline = time.monotonic() + SETTLE_SECONDS
    while True:
        for application in applications:
            application.keep_up()
        # librdkafka's keeps a leader's epoch for minutes, though it is refused as old.
        admin = AdminClient({"bootstrap.servers": address, "log_level": 0})
        try:
            problem = unsettled(address, admin, levels)
        except KafkaException as error:
            problem = str(error)
        if problem is None or time.monotonic() > deadline:
            return problem
        time.sleep(0.3)


def unsettled(address, admin, levels):
    for topic in (INPUT, OUTPUT):
        stable, end = (ends(admin, topic, level) for level in levels)
        if stable != end:
            return f"{topic}: last stable offsets {stable}, ends {end}"
        if topic == INPUT:
            inputs = end
    group = Consumer({"bootstrap.servers": address, "group.id": GROUP, "log_level": 0})
    try:
        parts = [TopicPartition(INPUT, partition) for partition in inputs]
        committed = {part.partition: part.offset for part in group.committed(parts, 10)}
    finally:
        group.close()
    # The last entry of a partition is a marker or of an aborted transaction: an application that is
    # idle need not commit behind it. What is left must hold no record.
    left = {part: at for part, at in committed.items() if at < inputs[part]}
    if any(read_committed(address, INPUT, {part: max(at, 0)}) for part, at in left.items()):
        return f"the group is at {committed}, the input ends at {inputs}"
    return None


def read_committed(address, topic, starts):
    """Every visible record from these offsets on: partition, offset, key, value."""
    consumer = Consumer({
        "bootstrap.servers": address, "group.id": "check", "isolation.level": "read_committed",
        "enable.auto.commit": False, "enable.partition.eof": True, "log_level": 0,
    })
    found = []
    try:
        consumer.assign([TopicPartition(topic, partition, offset) for partition, offset in starts.items()])
        left = set(starts)
        while left:
            message = consumer.poll(30)
            if message is None:
                raise SystemExit(f"FAIL: {topic} gives nothing for 30 s")
            if message.error():
                left.discard(message.partition())
            else:
                found.append((message.partition(), message.offset(), message.key(), message.value()))
    finally:
        consumer.close()
    return found


def problems_of(feeder, inputs, outputs):
    """What is not exactly once, as sentences."""
    problems = []
    values = [int(value) for _, _, _, value in inputs]
    if len(values) != len(set(values)):
        problems.append(f"{len(values) - len(set(values))} inputs are there twice")
    lost = feeder.committed - set(values)
    if lost:
        problems.append(f"{len(lost)} committed inputs are lost, the first is {min(lost)}")
    if feeder.aborted & set(values):
        problems.append(f"inputs of aborted transactions are visible: {sorted(feeder.aborted & set(values))[:3]}")
    want = {f"{partition}:{offset}": value for partition, offset, _, value in inputs}
    counts = {}
    for _, _, key, value in outputs:
        key = key.decode()
        counts[key] = counts.get(key, 0) + 1
        if want.get(key) != value:
            problems.append(f"output {key} is {value}, its input {want.get(key)}")
    twice = [key for key, count in counts.items() if count > 1]
    missing = [key for key in want if key not in counts]
    if twice:
        problems.append(f"{len(twice)} inputs have more than one output, for instance {twice[0]}")
    if missing:
        problems.append(f"{len(missing)} inputs have no output, for instance {missing[0]}")
    return problems
