"""Writes, reads and compares records. Production's keys ascend, so that they also show which history is the later one."""

import itertools
import random
import threading
import time
from collections.abc import Iterable, Sequence
from contextlib import closing
from functools import partial

from confluent_kafka import KafkaError, Message

from harness.tiered.tiered_topic import EARLIEST_LOCAL, LATEST, SECONDS, Topic

# The keys of records, by partition and offset.
Log = dict[tuple[int, int], bytes]
# The key of the records that a cluster other than production has accepted.
FOREIGN = b"foreign"

_numbers = itertools.count(10 ** 6)


class Load(threading.Thread):
    """Writes until it is stopped. Partition 1 gets few records, so that its uploads lag behind its history."""

    def __init__(self, topic: Topic, acknowledged: Log, sizes: Sequence[int]) -> None:
        super().__init__(daemon=True)
        self.topic = topic
        self.acknowledged = acknowledged
        self.sizes = sizes
        self.stopping = threading.Event()
        self.start()

    def run(self) -> None:
        producer = self.topic.producer()
        while not self.stopping.wait(0.04):
            if len(producer) < 3:
                key = next_key()
                producer.produce(self.topic.name, bytes(random.choice(self.sizes)), key, int(int(key) % 6 == 0),
                                 on_delivery=partial(_record, self.acknowledged))
            producer.poll(0)
        # A record in flight could otherwise follow those of the next producer.
        producer.flush(SECONDS if all(node.running() for node in self.topic.nodes) else 0)
        producer.purge()

    def stop(self) -> None:
        self.stopping.set()
        self.join()


def next_key() -> bytes:
    return str(next(_numbers)).encode()


def write(topic: Topic, partition: int, keys: Iterable[bytes], size: int) -> Log:
    """Writes one batch for each key."""
    written: Log = {}
    producer = topic.producer()
    for count, key in enumerate(keys, 1):
        producer.produce(topic.name, bytes(size), key, partition, on_delivery=partial(_record, written))
        producer.flush(SECONDS)
        assert len(written) == count, f"{topic.name}-{partition} has not acknowledged a record"
    return written


def only_remote(topic: Topic, log: Log) -> Log:
    ends = [topic.offset(EARLIEST_LOCAL, partition) for partition in topic.partitions]
    return {at: key for at, key in dict(log).items() if at[1] < ends[at[0]]}


def read(topic: Topic) -> Log:
    found: Log = {}
    deadline = time.monotonic() + SECONDS
    ends = {partition: topic.offset(LATEST, partition) for partition in topic.partitions}
    with closing(topic.consumer()) as consumer:
        while any(end and (partition, end - 1) not in found for partition, end in ends.items()):
            assert time.monotonic() < deadline, f"only {len(found)} of {sum(ends.values())} records are readable"
            if (message := consumer.poll(0.5)) is not None:
                error = message.error()
                assert error is None or error.code() == KafkaError._PARTITION_EOF, f"after {len(found)} records: {error}"
                _record(found, error, message)
    return found


def check(topic: Topic, required: Iterable[tuple[int, int]], history: Log) -> Log:
    """Returns the topic's records. Those after the last acknowledgement of `history` must be newer than it."""
    found = read(topic)
    faults = {
        "offsets with another cluster's records": [at for at, key in found.items() if key == FOREIGN],
        "offsets with other records": [at for at, key in found.items() if history.get(at, key) != key],
        "offsets without their record": [at for at in required if at not in found],
    }
    for fault, offsets in faults.items():
        assert not offsets, f"{topic.name} has {len(offsets)} {fault}: {sorted(offsets)[:10]}"
    for partition in topic.partitions:
        keys = [key for at, key in sorted(found.items()) if at[0] == partition]
        assert keys == sorted(keys), f"{topic.name}-{partition} continues with records of an earlier history"
    return found


def _record(log: Log, error: KafkaError | None, message: Message) -> None:
    if error is None and (partition := message.partition()) is not None and (offset := message.offset()) is not None:
        log[partition, offset] = message.key() or b""
