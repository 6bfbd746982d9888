"""Idempotent Java and librdkafka producers that never pause."""

import json
import subprocess
import threading
from pathlib import Path

from confluent_kafka.admin import NewTopic

from harness import admin
from harness.clients import clients
from harness.workloads import accounted

COMPACTED, EXPIRING, TIERED, REJECTED = "steady-compacted", "steady-expiring", "steady-tiered", "steady-rejected"
# The topics that all clients share receive one in this many of their records.
PERIODS = {COMPACTED: 10, EXPIRING: 10, TIERED: 10, REJECTED: 40}
KEYS = 97
ROLL_SECONDS = 5
INTERVAL_SECONDS = 0.025
# The topic of each client. With one in-sync replica, a leader keeps acknowledging while its followers catch up.
TOPICS = {"java": "steady-java", "confluent": "steady-confluent"}
TOPIC_SETTINGS = {
    TOPICS["java"]: {},
    TOPICS["confluent"]: {"min.insync.replicas": "1"},
    COMPACTED: {"segment.ms": str(1000 * ROLL_SECONDS), "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.1"},
    EXPIRING: {"segment.ms": str(1000 * ROLL_SECONDS), "retention.ms": str(1000 * ROLL_SECONDS)},
    TIERED: {"segment.ms": str(1000 * ROLL_SECONDS), "remote.storage.enable": "true", "local.retention.ms": str(1000 * ROLL_SECONDS)},
    REJECTED: {},
}
CLIENT_SETTINGS = ["enable.idempotence=true", "acks=all", "linger.ms=1", "delivery.timeout.ms=600000"]


def create_topics(address: str) -> None:
    admin.create_topics(address, [NewTopic(name, 1, 3, config=config) for name, config in TOPIC_SETTINGS.items()])


class SteadyProducer:
    """Writes numbered records to its client's topic, and some also to the shared topics."""

    def __init__(self, client: str, address: str, logs: Path) -> None:
        self.topic, self.address, self.sent = TOPICS[client], address, 0
        self.number, self.periods = list(TOPICS).index(client), {self.topic: 1, **PERIODS}
        self.acks, self.stopping = logs / f"{self.topic}.acks", threading.Event()
        command = [*clients.COMMANDS[client], "produce", address, *CLIENT_SETTINGS]
        with open(logs / f"{self.topic}.log", "wb") as log, open(self.acks, "wb") as acks:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=acks, stderr=log, text=True)
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self) -> None:
        while not self.stopping.wait(INTERVAL_SECONDS):
            value = f"{self.number}:{self.sent}:".encode().hex()
            record = {"partition": 0, "timestamp": None, "key": f"{self.number:02x}{self.sent % KEYS:02x}", "value": value}
            for topic, period in self.periods.items():
                if self.sent % period == 0:
                    print(json.dumps({**record, "topic": topic}), file=self.process.stdin, flush=True)
            self.sent += 1

    def progress(self) -> int:
        """A number that grows with each acknowledgement."""
        return self.acks.stat().st_size

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join(60)
        self.process.communicate(timeout=120)

    def problems(self) -> list[str]:
        """Reads the records back. All producers must have stopped, or the shared topics have no end."""
        problems = [line for line in self.acks.read_text().splitlines() if "error" in line][:3]
        if self.process.returncode != 0:
            problems.append(f"the producer exited with {self.process.returncode}")
        for topic in (self.topic, TIERED, COMPACTED):
            sent = list(range(0, self.sent, self.periods[topic]))
            found = [sequence for *_, number, sequence in accounted.read_all(self.address, topic, 1)[0] if number == self.number]
            if topic == COMPACTED:
                sent, found = sent[-KEYS:], found[-KEYS:]
            if found != sent:
                problems.append(f"{len(sent)} records sent to {topic}, {len(found)} stored, {len(set(found))} distinct, "
                                f"{'in' if found == sorted(found) else 'out of'} order")
        return [f"{self.topic}: {problem}" for problem in problems]

    def kill(self) -> None:
        self.stopping.set()
        self.process.kill()
        self.process.wait()
