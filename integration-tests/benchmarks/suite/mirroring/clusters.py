"""The source and the destination: one Ottla node each."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from harness.cluster import random_uuid

from benchmarks.suite import brokers
from benchmarks.suite.brokers import Deployment

RECORD_BYTES = 1024


@dataclass
class Clusters:
    source: Deployment
    destination: Deployment
    # A listener of the source for the copiers alone, so that a delay does not slow the producers.
    remote_port: int

    @property
    def remote_address(self) -> str:
        return f"{self.source.nodes[0].host}:{self.remote_port}"

    @property
    def pids(self) -> list[int]:
        return self.source.pids + self.destination.pids


@contextmanager
def running(name: str) -> Iterator[Clusters]:
    with brokers.deployment("ottla", 1, f"{name}-source") as source, brokers.deployment("ottla", 1, f"{name}-destination") as destination:
        source.nodes[0].cluster_id = random_uuid()
        port = source.add_listener(source.nodes[0], "REMOTE", "PLAINTEXT")
        source.start_all()
        destination.start_all()
        yield Clusters(source, destination, port)
