"""queue_worker.py BROKER GROUP TOPIC COUNT RELEASES SECONDS: a librdkafka member of a share group.

It always releases a value that begins with "!", and any other in its first RELEASES deliveries. Once it has accepted COUNT
records, or SECONDS after its first record, it prints the number of accepted records, the sum of their values' CRC-32, and the
seconds. It keeps its connections until its standard input ends.
"""

import os
import sys
import time
import zlib

from confluent_kafka import AcknowledgeType, ShareConsumer


def work(consumer: ShareConsumer, wanted: int, releases: int, seconds_max: float) -> str:
    accepted = 0
    checksum = 0
    begun = 0.0
    seconds = 0.0
    while accepted < wanted and seconds < seconds_max:
        for message in consumer.poll(0.2):
            begun = begun or time.monotonic()
            value = message.value() or b""
            if value.startswith(b"!") or (message.delivery_count() or 0) <= releases:
                consumer.acknowledge(message, AcknowledgeType.RELEASE)
                continue
            consumer.acknowledge(message, AcknowledgeType.ACCEPT)
            checksum += zlib.crc32(value)
            accepted += 1
        consumer.commit_sync()
        seconds = time.monotonic() - begun if begun else 0.0
    return f"{accepted} {checksum} {seconds}"


def main() -> None:
    broker, group, topic, count, releases, seconds = sys.argv[1:]
    consumer = ShareConsumer({"bootstrap.servers": broker, "group.id": group, "share.acknowledgement.mode": "explicit",
                              "check.crcs": True, "log_level": 0})
    consumer.subscribe([topic])
    print(work(consumer, int(count), int(releases), float(seconds)), flush=True)
    sys.stdin.read()
    os._exit(0)


if __name__ == "__main__":
    main()
