"""Runs `ottla mirror` and MirrorMaker 2."""

import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from harness import install

from benchmarks.suite import OUTPUT, BenchmarkError, brokers, probe, setup
from benchmarks.suite.machine import MIB
from benchmarks.suite.mirroring.clusters import Clusters

# The limit of Kafka's connect-mirror-maker.sh. The heap has it from the start, so that it does not grow during a measurement.
HEAP = ["-Xms2G", "-Xmx2G"]
MIRROR_MAKER = {
    "clusters": "from, to",
    "from->to.enabled": "true",
    "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
    "replication.factor": 1,
    **{f"{name}.replication.factor": 1 for name in
       ("checkpoints.topic", "heartbeats.topic", "offset-syncs.topic", "offset.storage", "status.storage", "config.storage")},
    "from.consumer.isolation.level": "read_committed",
    # Nothing but the fetches crosses the link, and no second worker runs for the opposite direction.
    "offset-syncs.topic.location": "target",
    "emit.heartbeats.enabled": "false",
    "sync.topic.acls.enabled": "false",
    # An operator's changes: the kernel sizes the socket buffers, fetches and batches are large, and offset syncs are rare.
    "from.consumer.receive.buffer.bytes": -1,
    "from.consumer.max.partition.fetch.bytes": 8 * MIB,
    "from.consumer.max.poll.records": 5000,
    "to.producer.send.buffer.bytes": -1,
    "to.producer.batch.size": 500_000,
    "to.producer.linger.ms": 20,
    "to.producer.max.request.size": 8 * MIB,
    "to.producer.buffer.memory": 64 * MIB,
    "offset.lag.max": 10_000,
    # Connect's default is one request in flight. With five, idempotence keeps the order.
    "to.producer.max.in.flight.requests.per.connection": 5,
    "to.producer.enable.idempotence": "true",
}


@dataclass
class Copier:
    process: "subprocess.Popen[bytes]"
    log: Path
    destination: str

    def wait_for(self, ends: dict[str, list[int]], poll_seconds: float) -> None:
        """Waits until the destination has exactly these end offsets, for as long as the copier makes progress."""
        topics = {topic: len(offsets) for topic, offsets in ends.items()}
        previous, changed = None, time.monotonic()
        while (found := probe.end_offsets(self.destination, topics)) != ends:
            if self.process.poll() is not None:
                raise BenchmarkError(f"failed to copy: the process exited with {self.process.returncode}; see {self.log}")
            if found != previous:
                previous, changed = found, time.monotonic()
            elif time.monotonic() - changed > probe.TIMEOUT_SECONDS:
                topic = next(topic for topic in ends if found[topic] != ends[topic])
                raise BenchmarkError(f"failed to copy {topic}: its end offsets stay at {found[topic]}, not {ends[topic]}; see {self.log}")
            time.sleep(poll_seconds)


@contextmanager
def running(clusters: Clusters, command: list[str], name: str) -> Iterator[Copier]:
    log = OUTPUT / "logs" / f"{name}.log"
    log.parent.mkdir(parents=True, exist_ok=True)
    with open(log, "wb") as output, subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output) as process:
        try:
            yield Copier(process, log, clusters.destination.address)
        finally:
            process.kill()


def mirror_command(clusters: Clusters, *words: str) -> list[str]:
    return [setup.ottla(), "mirror", *words, "--from", clusters.remote_address, "-b", clusters.destination.address]


def mirror_maker_command(clusters: Clusters, topic: str, tasks: int, compression: str) -> list[str]:
    properties = {**MIRROR_MAKER, "from.bootstrap.servers": clusters.remote_address, "to.bootstrap.servers": clusters.destination.address,
                  "from->to.topics": topic, "tasks.max": tasks, "to.producer.compression.type": compression}
    config = clusters.destination.directory / "mirror-maker.properties"
    config.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
    return [*install.JAVA, *brokers.JVM_FLAGS, *HEAP, brokers.FIXED_COMPILER_THREADS, "-cp", install.jars("connect"),
            "org.apache.kafka.connect.mirror.MirrorMaker", str(config)]


def verify(clusters: Clusters, records: int) -> None:
    """Compares the mirror topics with the source. Equal end offsets are not enough, because a mirror topic can have gaps."""
    start = time.monotonic()
    done = subprocess.run(mirror_command(clusters, "verify", "-o", "json"), stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if done.returncode:
        raise BenchmarkError(f"failed to verify the mirror: {done.stderr[-1000:]}{done.stdout[:1000]}")
    compared = sum(partition["compared"] for partition in json.loads(done.stdout)["partitions"])
    if compared != records:
        raise BenchmarkError(f"failed to verify the mirror: it compared {compared} records, but the source has {records}")
    print(f"verified {records:,} records in {time.monotonic() - start:.1f} s", flush=True)
