"""Generates a source's history. A seed repeats the writes and the changes, but not their timing."""

import itertools
import os
import random
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from confluent_kafka import KafkaException, Producer

from harness.clients.clients import CODECS
from harness.mirror import checks
from harness.mirror.side import SECONDS, Partition, Side, patiently
from harness.nodes.health import wait_for
from harness.waiting import until
from harness.workloads.pipes import retried

SEED = int(os.environ.get("SEED", "1"))
DAY_MS = 86_400_000
TOPICS: dict[str, dict[str, object]] = {
    "plain": {},
    "trimmed": {},
    "retained": {"retention.ms": -1},
    "compacted": {"cleanup.policy": "compact", "segment.ms": 1000, "min.cleanable.dirty.ratio": 0},
    "append-time": {"message.timestamp.type": "LogAppendTime"},
    "recompressed": {"compression.type": "lz4"},
    "large": {"max.message.bytes": 4_000_000},
}
GROUP = "history"


class History:
    """Each codec has an idempotent and a transactional producer, and their batches interleave in all partitions."""

    def __init__(self, source: Side, seed: int = SEED) -> None:
        """Writes the part that precedes the mirror, so that the first copy meets compacted and deleted records."""
        self.source, self.topics = source, list(TOPICS)
        self.writes, self.changes = random.Random(f"writes {seed}"), random.Random(f"changes {seed}")
        self.seed, self.counts, self.serial = seed, Counter(), itertools.count()
        self.deleted_below: dict[tuple[str, int], int] = {}
        for topic, config in TOPICS.items():
            source.create(topic, 2, config)
        self.partitions = source.partitions(self.topics)
        self.idempotent = {codec: source.producer({"compression.type": codec, "enable.idempotence": True}) for codec in CODECS}
        self.transactional = {codec: self._begin(codec) for codec in CODECS}
        source.write("retained", timestamp=now_ms() - 30 * DAY_MS)
        source.write("large", 3, self.writes.randbytes(600_000), partition=0)
        source.alter("large", {"max.message.bytes": 500_000})
        for codec, producer in self.idempotent.items():
            topic = f"trimmed-{codec}"
            source.create(topic)
            source.write(topic, 20, b"compressible " * 20, producer)
            self.deleted_below[topic, 0] = self.changes.randint(1, 19)
            source.delete_records(topic, self.deleted_below[topic, 0])
            self.topics.append(topic)
        for _ in range(100):
            self._step()
        self._end_transactions()
        self._compact([source])
        self._trim(source)

    @contextmanager
    def writing(self) -> Iterator[None]:
        def write() -> None:
            while not done.wait(0.05):
                self._step()

        done = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(write)
            try:
                yield
            finally:
                done.set()
                writer.result()
        for _ in range(100):  # Also after the last change, and however short the block was.
            self._step()

    def change(self, destination: Side) -> None:
        """Adds a topic and a partition, changes a setting and an offset, and deletes records that the destination has."""
        draw, source = self.changes, self.source
        added, grown = f"added-{len(self.topics)}", draw.choice(list(TOPICS))
        source.create(added, 1, TOPICS[draw.choice(["plain", "append-time"])])
        self.topics.append(added)
        count = sum(topic == grown for topic, _ in self.partitions)
        source.grow(grown, count + 1)
        self.partitions = [*self.partitions, (added, 0), (grown, count)]
        key = draw.choice(["retention.bytes", "delete.retention.ms", "segment.bytes"])
        source.alter(draw.choice(self.topics), {key: draw.randint(10**8, 10**9)})
        source.commit(GROUP, "plain", source.ends(["plain"])["plain", 0])
        self._trim(destination)
        source.alter("retained", {"retention.ms": DAY_MS})

    def finish(self, destination: Side, readers: Sequence[str]) -> None:
        """Compares the sides while a transaction is open, and again after its abort."""
        source = self.source
        # A broker checkpoints its log start offsets later, so a kill can undo a deletion that the mirror has followed.
        for (topic, number), offset in self.deleted_below.items():
            source.delete_records(topic, offset, number)
        self._end_transactions()
        self._compact([source, destination])
        producer = self.transactional["none"]
        source.write("plain", producer=producer)
        source.write("plain")
        source.write("plain", producer=producer)
        source.write("retained")
        until("retention deletes the old segments", lambda: all(source.starts(["retained"])["retained", n] for n in (0, 1)), SECONDS)
        checks.assert_mirrored(source, destination, self.topics)
        held = source.ends(["plain"])
        retried(lambda: producer.abort_transaction(SECONDS))
        until("the abort markers", lambda: not source.ends(["plain"]).items() & held.items(), SECONDS)
        checks.assert_mirrored(source, destination, self.topics, readers)
        for topic in self.topics:
            checks.wait_for_settings(source, destination, topic)
        checks.wait_for_offsets(source, destination, GROUP, "plain")
        print(f"seed {self.seed}: {dict(self.counts)} in {len(source.partitions(self.topics))} partitions", flush=True)
        assert self.counts["commits"] and self.counts["aborts"], self.counts
        self.idempotent.clear()
        self.transactional.clear()

    def _begin(self, codec: str) -> Producer:
        return self.source.begin(codec, {"compression.type": codec})

    def _step(self) -> None:
        draw = self.writes
        codec, partition, choice = draw.choice(CODECS), draw.choice(self.partitions), draw.random()
        if choice < 0.25:
            self._end_transaction(codec, commits=choice < 0.15)
            return
        producer = (self.idempotent if choice < 0.5 else self.transactional)[codec]
        try:
            self._send(producer, partition)
        except KafkaException:
            # The producer may not know a new partition yet. Only what the source holds counts.
            self.counts["failed sends"] += 1

    def _send(self, producer: Producer, partition: Partition) -> None:
        draw, (topic, number) = self.writes, partition
        for _ in range(draw.choice([1, 2, 10, 40])):
            serial = next(self.serial)
            keys = [f"key-{draw.randrange(20)}", f"unique-{serial}", *([] if topic == "compacted" else [None, ""])]
            value = draw.choice([None, b"", draw.randbytes(50), f"record {serial} ".encode() * draw.randint(1, 40)])
            headers = draw.choice([[], [("serial", str(serial))], [("twice", b""), ("twice", b"\xff")]])
            producer.produce(topic, value, draw.choice(keys), number, headers=headers, timestamp=now_ms() - draw.randrange(500))
            self.counts["records"] += 1
        producer.flush(0.02)  # Other partitions continue while this one has no leader.

    def _end_transaction(self, codec: str, commits: bool) -> None:
        producer = self.transactional[codec]
        try:
            producer.flush(SECONDS)
            retried(lambda: (producer.commit_transaction if commits else producer.abort_transaction)(SECONDS))
            producer.begin_transaction()
            self.counts["commits" if commits else "aborts"] += 1
        except KafkaException:
            self.transactional[codec] = patiently(lambda: self._begin(codec))
            self.counts["replaced producers"] += 1

    def _end_transactions(self) -> None:
        for codec in CODECS:
            assert self.idempotent[codec].flush(SECONDS) == 0, "unacknowledged records"
            self._end_transaction(codec, commits=self.writes.random() < 0.5)
            # InitProducerId waits for the markers.
            self.transactional[codec] = self._begin(codec)

    def _trim(self, limit: Side) -> None:
        for (topic, number), end in sorted(limit.ends(["trimmed"]).items()):
            offset = int(end * self.changes.uniform(0.3, 0.9))
            self.source.delete_records(topic, offset, number)
            self.deleted_below[topic, number] = max(offset, self.deleted_below.get((topic, number), 0))

    def _compact(self, sides: Sequence[Side]) -> None:
        """Each side compacts by itself, so they are equal only once every key has one record. New keys roll the segments."""
        producer = self.source.producer()

        def duplicates() -> list[str]:
            for topic, number in self.source.partitions(["compacted"]):
                producer.produce(topic, b"roll", f"roll-{time.monotonic_ns()}", number)
            assert producer.flush(SECONDS) == 0, "unacknowledged records"
            checks.wait_for_ends(self.source, sides[-1], ["compacted"])
            keys = Counter((n, record.partition, record.key) for n, side in enumerate(sides) for record in side.read(["compacted"]))
            return [f"{key} is not compacted" for key, count in keys.items() if count > 1][:3]

        wait_for(duplicates, SECONDS)


def now_ms() -> int:
    return int(time.time() * 1000)
