"""A log in message formats 0 and 1, encoded by kafka-python, which must be readable before and after its compaction."""

import json
import struct
import time
import urllib.request
from itertools import product

from kafka.record.legacy_records import LegacyRecordBatchBuilder

from harness import install
from harness.admin import create_topic
from harness.broker import Broker
from harness.clients import clients
from harness.waiting import eventually
from harness.workloads import compacted
from harness.workloads.workloads import tool

CODECS = range(3)  # None, gzip and snappy.


def write_log(directory):
    """Replaces the partition's segments. Returns the offset and key of each record; every second key is `shared`."""
    written, data = [], b""
    for magic, codec in product((0, 1), CODECS):
        builder = LegacyRecordBatchBuilder(magic, codec, 1 << 20)
        for index, key in enumerate(("shared", f"kept-{magic}-{codec}")):
            builder.append(index if magic and codec else len(written), int(time.time() * 1000), key.encode(), b"value " * 50)
            written.append((len(written), key))
        entry = builder.build()
        if codec:
            struct.pack_into(">q", entry, 0, len(written) - 1)
        data += entry
    for file in directory.glob("0*"):
        file.unlink()
    (directory / f"{0:020}.log").write_bytes(data)
    (directory / f"{len(written):020}.log").touch()
    return written


def read(client, broker, topic):
    return [(record["offset"], compacted.text(record["key"])) for record in clients.read(client, broker.address, [topic])]


def check_cli_and_console(broker, topic, written):
    keys = install.run(install.ottla(), "topic", "consume", topic, "-b", broker.address, "--format", "%k\\n")
    assert keys.split() == [key for _, key in written], "keys in the CLI"
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with browser.open(f"http://127.0.0.1:{broker.admin_port}/api/v1/topics/{topic}/messages?from=start", timeout=60) as response:
        assert sorted(record["offset"] for record in json.load(response)["records"]) == list(range(len(written))), "offsets in the console"


def check(readers):
    broker = Broker(settings=compacted.BROKER_SETTINGS)
    try:
        broker.start()
        topic = create_topic(broker.address, "old-formats", 1)
        broker.stop()
        written = write_log(broker.data / f"{topic}-0")
        broker.start()
        for client in readers:
            assert read(client, broker, topic) == written, f"records as read by {client}"
        if broker.kind == "ottla":
            check_cli_and_console(broker, topic, written)
        tool(broker.address, f"kafka-configs --alter --topic {topic} --add-config cleanup.policy=compact")
        latest = sorted({key: (offset, key) for offset, key in written}.values())
        for client in readers:
            eventually(f"{client} reads the compacted log", lambda: read(client, broker, topic), latest, 60)
    finally:
        broker.remove()
