"""Reads partitions to their ends with librdkafka, for FinalRead.java. Prints one line of JSON per record."""

import json
import sys
import time
import zlib

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition

TIMEOUT_SECONDS = 30


def digest(data: bytes | str | None) -> str:
    """The same text as Content.digest."""
    if data is None:
        return "null"
    raw = data.encode() if isinstance(data, str) else data
    return f"{len(raw)}:{zlib.crc32(raw):x}"


def main() -> None:
    settings, unread = json.loads(sys.argv[1]), {(topic, index) for topic, index in json.loads(sys.argv[2])}
    consumer = Consumer({**settings, "group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True,
                         "check.crcs": True, "fetch.wait.max.ms": 10, "log_level": 3})
    consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for topic, index in unread])
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while unread:
        if time.monotonic() > deadline:
            sys.exit(f"failed to reach the end within {TIMEOUT_SECONDS} s: {sorted(unread)}")
        message = consumer.poll(0.1)
        if message is None:
            continue
        error = message.error()
        if error is None:
            headers = [f"{digest(name)}={digest(value)}" for name, value in list(message.headers() or [])]
            print(json.dumps([message.topic(), message.partition(), message.offset(), message.timestamp()[1],
                              digest(message.key()), digest(message.value()), ",".join(headers)]))
        elif error.code() == KafkaError._PARTITION_EOF:
            unread.discard((message.topic(), message.partition()))
        else:
            sys.exit(f"failed to read {message.topic()}-{message.partition()}: {error}")
    consumer.close()


if __name__ == "__main__":
    main()
