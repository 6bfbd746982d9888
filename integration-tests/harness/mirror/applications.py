"""Producers and consumer groups that run in the background, and can restart on another cluster."""

import itertools
import random
import threading
from abc import ABC, abstractmethod
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import Consumer, KafkaError

from harness.mirror import production
from harness.mirror.side import SECONDS, Side
from harness.workloads import word_count

# Each write makes Kafka's followers fetch all their partitions, so the applications write and commit in bursts.
STEP_SECONDS = 1
# A busy topic gets a record in one of this many steps.
STEPS_PER_ROUND = 10
COMPACTED_KEYS = 7


class Application(ABC):
    """Repeats `step` in a thread. `stop` raises the error that ended it."""

    def __init__(self) -> None:
        self.stopping = threading.Event()
        self.running: Future[None] | None = None

    @abstractmethod
    def connect(self, side: Side) -> None: ...

    @abstractmethod
    def step(self) -> None: ...

    @abstractmethod
    def close(self) -> None: ...

    def start(self, side: Side) -> None:
        self.connect(side)
        self.stopping.clear()
        thread = ThreadPoolExecutor(1)
        self.running = thread.submit(self._run)
        thread.shutdown(wait=False)

    def check(self) -> None:
        if self.running and self.running.done():
            self.running.result()

    def stop(self) -> None:
        self.stopping.set()
        running, self.running = self.running, None
        if running:
            running.result()

    def _run(self) -> None:
        try:
            while not self.stopping.wait(STEP_SECONDS):
                self.step()
        finally:
            self.close()


class Writer(Application):
    """An idempotent producer. Every record must be acknowledged."""

    def connect(self, side: Side) -> None:
        self.errors: list[KafkaError] = []
        self.producer = side.producer({"enable.idempotence": True, "batch.size": 200_000, "topic.metadata.refresh.interval.ms": 60_000})

    def send(self, topic: str, key: str, value: bytes | None) -> None:
        self.producer.produce(topic, value, key, on_delivery=lambda error, _: self.errors.append(error) if error else None)

    def flush(self) -> None:
        assert (self.producer.flush(SECONDS), self.errors) == (0, []), "unacknowledged and failed records"

    def close(self) -> None:
        del self.producer


class Records(Writer):
    """Writes the keys 0, 1, ... to each topic. A compacted topic gets updates and tombstones of a few keys instead."""

    def __init__(self) -> None:
        super().__init__()
        self.counts: Counter[str] = Counter()
        self.latest: dict[tuple[str, bytes], bytes | None] = {}
        self.turns = itertools.cycle(range(STEPS_PER_ROUND))

    def write(self, topics: Iterable[str], count: int = 1, size: int = 20) -> None:
        for topic, _ in itertools.product(topics, range(count)):
            number = self.counts[topic]
            if topic in production.COMPACTED:
                key, value = str(number % COMPACTED_KEYS), b"%d" % number if number % 3 else None
                self.latest[topic, key.encode()] = value
                self.send(topic, key, value)
            else:
                self.send(topic, str(number), bytes(size))
            self.counts[topic] += 1

    def step(self) -> None:
        turn = next(self.turns)
        self.write([*production.BUSY, *production.COMPACTED, *production.TIERED, production.HANGING][turn::STEPS_PER_ROUND])
        self.write(production.AT_LIMIT[turn::STEPS_PER_ROUND], size=200_000)
        self.flush()


class Lines(Writer):
    """The input of the word count. Each line has a word of its own, so that a repeated output cannot hide a missing one."""

    def __init__(self, first_number: int = 0) -> None:
        super().__init__()
        self.words: Counter[str] = Counter()
        self.numbers = itertools.count(first_number)

    def step(self) -> None:
        for number in itertools.islice(self.numbers, 10):
            words = [f"line{number}", random.choice(word_count.WORDS)]
            self.words.update(words)
            self.send("lines", str(number), " ".join(words).encode())
        self.flush()


class Events(Application):
    """Appends lines to the file that Connect's source connector reads."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.path = path
        self.written: list[str] = []

    def connect(self, side: Side) -> None:
        self.file = open(self.path, "a")

    def step(self) -> None:
        self.written.append(f"event {len(self.written)}")
        print(self.written[-1], file=self.file, flush=True)

    def close(self) -> None:
        self.file.close()


class Groups(Application):
    """One librdkafka member for each group. `topics` has the topic of each group, and `received` the keys that it got."""

    def __init__(self, topics: Mapping[str, str]) -> None:
        super().__init__()
        self.topics = topics
        self.received: dict[str, list[int]] = defaultdict(list)
        self.offset_reset = "earliest"

    def connect(self, side: Side) -> None:
        config = {"enable.auto.commit": True, "auto.commit.interval.ms": 600_000, "auto.offset.reset": self.offset_reset,
                  "fetch.wait.max.ms": 10_000, "heartbeat.interval.ms": 10_000, "topic.metadata.refresh.interval.ms": 300_000,
                  "enable.metrics.push": False}
        self.members = {group: side.consumer(group, config) for group in self.topics}
        for group, member in self.members.items():
            member.subscribe([self.topics[group]])

    def step(self) -> None:
        for group, member in self.members.items():
            records = member.consume(1000, 0)
            for record in records:
                assert not record.error(), f"group {group}: {record.error()}"
                self.received[group].append(int(record.key()))
            if records:
                member.commit()

    def close(self) -> None:
        """Each member commits its offsets, and leaves its group."""
        with ThreadPoolExecutor(50) as threads:
            list(threads.map(Consumer.close, self.members.values()))

    def resume(self, side: Side) -> None:
        """Starts from the committed offsets. One that is missing or out of range is an error."""
        self.offset_reset = "error"
        self.start(side)

    def behind(self, last_keys: Mapping[str, int]) -> list[str]:
        """The groups that have not received the given key of their topic, or a later one."""
        self.check()
        return [group for group, topic in self.topics.items() if max(self.received[group], default=-1) < last_keys[topic]]
