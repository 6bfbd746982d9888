"""Generates the history of a log, and writes it to several clusters in step. A seed repeats the records, but not the timing."""

import itertools
import random
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import NamedTuple

from confluent_kafka import IsolationLevel, Producer, TopicPartition
from confluent_kafka.admin import OffsetSpec

from harness.clients.clients import CODECS
from harness.mirror.history import DAY_MS, now_ms
from harness.mirror.side import SECONDS, Side, patiently
from harness.waiting import eventually
from harness.workloads.pipes import retried

PLAIN, IDEMPOTENT, TRANSACTIONAL = "plain", "idempotent", "transactional"
# Compresses to more than the readers' fetch size of 32 KiB.
LARGE_BYTES = 80_000
# A segment rolls when its index is full, after a few batches. Rolling by size would take megabytes, and rolling by time is not repeatable.
SHORT_SEGMENTS = {"segment.index.bytes": 96, "index.interval.bytes": 1}

Sender = tuple[str, str]


class Record(NamedTuple):
    timestamp: int
    key: bytes
    value: bytes


@dataclass(frozen=True)
class Shape:
    policy: str
    has_transactions: bool
    has_old_times: bool
    # KafkaJS filters overlapping aborted transactions by chance, depending on where a fetch begins.
    may_overlap: bool = True

    @property
    def topic(self) -> str:
        return "-".join([*self.policy.split(","), *["transactions"] * self.has_transactions, *["old"] * self.has_old_times])

    @property
    def is_compacted(self) -> bool:
        return "compact" in self.policy

    @property
    def expires(self) -> bool:
        return self.has_old_times and "delete" in self.policy


SHAPES = [Shape(*traits) for traits in itertools.product(("delete", "compact", "compact,delete"), (False, True), (False, True))]


class Writer:
    """One producer of each kind and codec, on one cluster."""

    def __init__(self, side: Side) -> None:
        self.side = side
        senders = list(itertools.product((PLAIN, IDEMPOTENT, TRANSACTIONAL), CODECS))
        with ThreadPoolExecutor(len(senders)) as pool:
            self.producers = dict(zip(senders, pool.map(self._connect, senders), strict=True))

    def _connect(self, sender: Sender) -> Producer:
        kind, codec = sender
        if kind == TRANSACTIONAL:
            return self.side.begin(codec, {"compression.type": codec})
        return self.side.producer({"compression.type": codec, "enable.idempotence": kind == IDEMPOTENT})

    def send(self, sender: Sender, topic: str, records: Sequence[Record]) -> list[int]:
        producer, results = self.producers[sender], []
        patiently(lambda: producer.list_topics(topic, 10))
        for record in records:
            producer.produce(topic, record.value or None, record.key, 0, timestamp=record.timestamp,
                             on_delivery=lambda error, sent: results.append(error or sent.offset()))
        assert producer.flush(SECONDS) == 0, "unacknowledged records"
        return results

    def end_transaction(self, sender: Sender, commits: bool) -> None:
        producer = self.producers[sender]
        retried(lambda: (producer.commit_transaction if commits else producer.abort_transaction)(SECONDS))
        producer.begin_transaction()


def wait_for_high_watermark(side: Side, topic: str, offset: int) -> None:
    def read() -> int:
        wanted = {TopicPartition(topic, 0): OffsetSpec.latest()}
        [found] = side.admin.list_offsets(wanted, isolation_level=IsolationLevel.READ_UNCOMMITTED, request_timeout=10).values()
        return found.result(SECONDS).offset

    eventually(f"the end of {topic}", lambda: patiently(read, side.disconnect), offset, SECONDS, interval=0.005)


class History:
    """One partition, and the model of what each of its offsets holds."""

    def __init__(self, shape: Shape, writers: Sequence[Writer], seed: int) -> None:
        self.shape, self.topic, self.writers = shape, shape.topic, writers
        self.draw = draw = random.Random(f"{shape.topic} {seed}")
        self.committed: dict[int, Record] = {}
        self.aborted: dict[int, Record] = {}
        self.markers: list[int] = []
        self.open: dict[Sender, dict[int, Record]] = {}
        self.start = self.end = 0
        self.age_ms = 30 * DAY_MS if shape.has_old_times else 0
        # Kafka keeps a producer's last batch even if it is empty, which stalls some clients there too. So not every log has producer ids.
        self.kinds = [PLAIN, *[IDEMPOTENT] * shape.has_old_times, *[TRANSACTIONAL] * 4 * shape.has_transactions]
        self.open_max = draw.choice([1, 2]) if shape.may_overlap else 1
        # Where retention applies, a different segment boundary would change which records expire.
        self.segment_config = {} if shape.expires else SHORT_SEGMENTS
        config = {"cleanup.policy": shape.policy, "retention.ms": -1, "min.cleanable.dirty.ratio": 0,
                  "delete.retention.ms": draw.choice([0, DAY_MS]), **self.segment_config}
        for writer in writers:
            writer.side.create(self.topic, 1, config)

    def write(self, rounds: int, after_transactions: Callable[[], None] = lambda: None) -> None:
        """Each round has its own keys to keep, so that whole segments become obsolete. It leaves no transaction open."""
        for _ in range(rounds):
            kept_share = self.draw.choice([0, 0, 0.2])
            for _ in range(self.draw.randint(6, 16)):
                self._step(kept_share)
                if not self.open:
                    after_transactions()
            while self.open:
                self._end_transaction()
            after_transactions()

    def write_lost_batch(self) -> None:
        """Appends a batch that is not in the model, and that the caller removes by a truncation."""
        for writer in self.writers:
            assert writer.send((PLAIN, "none"), self.topic, [self._record(0)]) == [self.end]

    def delete_prefix(self) -> None:
        """Lets retention or DeleteRecords raise the log start offset."""
        sides = [writer.side for writer in self.writers]
        if self.shape.expires:
            if not self.shape.has_transactions:
                # Without markers, only a recent record keeps a segment.
                self.age_ms, self.start = 0, self.end
                self._send((PLAIN, "none"), [self._record(1)])
            self.start = self.markers[0] if self.markers else self.start
            for side in sides:
                side.alter(self.topic, {"retention.ms": DAY_MS})
        elif "delete" in self.shape.policy:
            self.start = self.draw.randrange(self.end // 2)
            for side in sides:
                side.delete_records(self.topic, self.start)
        for side in sides:
            eventually(f"the start of {self.topic}", lambda side=side: side.starts([self.topic])[self.topic, 0], self.start, SECONDS)

    def required(self, offset: int) -> set[int]:
        """The committed offsets from `offset` on that compaction cannot remove."""
        offsets = sorted(self.committed)
        if self.shape.is_compacted:
            latest = {self.committed[at].key: at for at in offsets}
            offsets = [at for at in latest.values() if self.committed[at].value]
        return {at for at in offsets if at >= offset}

    def _step(self, kept_share: float) -> None:
        draw = self.draw
        if self.open and draw.random() < 0.4:
            self._end_transaction()
            return
        sender = (draw.choice(self.kinds), draw.choice(CODECS))
        if sender[0] == TRANSACTIONAL and len(self.open) >= self.open_max:
            sender = draw.choice(sorted(self.open))
        self._send(sender, [self._record(kept_share) for _ in range(draw.choice([1, 1, 3, 8]))])

    def _record(self, kept_share: float) -> Record:
        draw = self.draw
        key = f"kept-{draw.getrandbits(40)}" if draw.random() < kept_share else f"key-{draw.randrange(5)}"
        size = draw.choices([0, 10, 500, LARGE_BYTES], [10, 60, 27, 3])[0]
        return Record(now_ms() - self.age_ms, key.encode(), draw.randbytes(size // 2).hex().encode())

    def _send(self, sender: Sender, records: Sequence[Record]) -> None:
        offsets = list(range(self.end, self.end + len(records)))
        for writer in self.writers:
            assert writer.send(sender, self.topic, records) == offsets
        (self.open.setdefault(sender, {}) if sender[0] == TRANSACTIONAL else self.committed).update(zip(offsets, records, strict=True))
        self.end += len(records)

    def _end_transaction(self) -> None:
        sender, commits = self.draw.choice(sorted(self.open)), self.draw.random() < 0.65
        (self.committed if commits else self.aborted).update(self.open.pop(sender))
        self.markers.append(self.end)
        self.end += 1
        for writer in self.writers:
            writer.end_transaction(sender, commits)
        for writer in self.writers:
            wait_for_high_watermark(writer.side, self.topic, self.end)
