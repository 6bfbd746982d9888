"""Takes generated logs through each form in which Ottla stores them, and reads every form beside Apache Kafka."""

import shutil
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from pathlib import Path

from harness import install
from harness.clients.readers import reads
from harness.clients.readers.history import History, Shape, Writer, wait_for_high_watermark
from harness.clients.readers.proxy import FetchProxy
from harness.clients.readers.reads import Place, Read
from harness.mirror import commands
from harness.mirror.commands import Mirror
from harness.mirror.side import SECONDS, Side
from harness.tiered import tiering
from harness.waiting import eventually, until
from harness.workloads.compacted import empty_batches

REFERENCE = "Kafka"
SETTINGS = {"log.cleaner.backoff.ms": 100}
# Bounds the number of readers that run at a time.
READS_AT_ONCE = 250


class Matrix:
    """Kafka and Ottla get the same writes. Meanwhile, a mirror copies Kafka's topics to a second Ottla cluster."""

    def __init__(self, new_side: Callable[..., Side], stack: ExitStack, directory: Path, clients: Sequence[str]) -> None:
        def create(name: str, kind: str, settings: dict[str, object]) -> tuple[Side, FetchProxy]:
            side, proxy = new_side(name, [kind], settings=SETTINGS | settings), stack.enter_context(closing(FetchProxy()))
            side.add_listener("PLAINTEXT", proxy.backend_port, proxy.port)
            return side.start(), proxy

        def store(name: str) -> dict[str, object]:
            (directory / name).mkdir()
            return {**tiering.PROMPT, "ottla.remote.storage.url": f"file://{directory / name}"}

        self.directory, self.clients = directory, clients
        self.kafka, kafka_proxy = create("kafka", "kafka", {})
        self.ottla, ottla_proxy = create("ottla", "ottla", store("store"))
        self.destination, mirror_proxy = create("destination", "ottla", store("mirror-store"))
        self.places = [Place(REFERENCE, kafka_proxy), Place("local", ottla_proxy), Place("mirrored", mirror_proxy, False)]
        self.histories: list[History] = []
        self.reads: list[Read] = []
        self.empty_batches = 0

    def write(self, new_mirror: Callable[..., Mirror], shapes: Sequence[Shape], seed: int, rounds: int) -> None:
        writers = [Writer(self.kafka), Writer(self.ottla)]
        self.histories = [History(shape, writers, seed) for shape in shapes]
        for history in self.histories:
            history.write(rounds)
        self._truncate()
        for side in (self.kafka, self.ottla, self.destination):
            side.create("own")
            side.commit("first-use", "own", 0)  # KafkaJS needs a group coordinator.
        for history in self.histories:
            history.delete_prefix()
        # The mirror may miss a tombstone that expires at once. The model requires no tombstone.
        selection = [*(history.topic for history in self.histories), "--no-groups"]
        mirror = new_mirror(*selection, "--skip-gaps", *commands.between(self.kafka, self.destination)).launch()
        for history in self.histories:
            self._write_while_tailing(history, rounds)
        commands.promote(self.kafka, self.destination, *selection)
        mirror.stop()

    def read(self) -> None:
        _, local, mirrored = self.places
        self._read(self.places)
        sides = (self.ottla, self.destination)
        self.empty_batches = sum(len(empty_batches(side.node, history.topic)) for side in sides for history in self.histories)
        self._restore()
        self._read([local._replace(name="restored")])
        for side in sides:
            self._tier(side)
        self._read([local._replace(name="tiered"), mirrored._replace(name="mirrored and tiered")])

    def summary(self) -> str:
        faults = defaultdict(list)
        for read in self.reads:
            for fault, evidence in read.faults.items():
                faults[REFERENCE if read.place.name == REFERENCE else "Ottla", read.client, fault].append(f"{read}: {evidence}")
        lines = [f"on {broker}, {client}: {fault} in {len(found)} reads, such as {found[0]}"
                 for (broker, client, fault), found in sorted(faults.items())]
        places = Counter(read.place.name for read in self.reads)
        size = f"{len(self.reads)} reads of {len(self.histories)} logs by {len(self.clients)} clients: {dict(places)}"
        return "\n".join([size, f"Ottla's logs had {self.empty_batches} empty batches", *lines])

    def _truncate(self) -> None:
        """Recovery truncates each log before a batch that a crash has left incomplete."""
        for history in self.histories:
            history.write_lost_batch()
        for side in (self.kafka, self.ottla):
            side.node.kill()
            side.disconnect()
            for history in self.histories:
                with open(max((side.node.data / f"{history.topic}-0").glob("*.log")), "r+b") as segment:
                    segment.truncate(segment.seek(-1, 2))
            # No recovery point covers an incomplete write.
            (side.node.data / "recovery-point-offset-checkpoint").unlink(missing_ok=True)
            side.start()
            for history in self.histories:
                wait_for_high_watermark(side, history.topic, history.end)

    def _write_while_tailing(self, history: History, rounds: int) -> None:
        def let_mirror_catch_up() -> None:
            wait_for_high_watermark(self.destination, history.topic, history.end)

        until(f"the mirror topic {history.topic}", lambda: history.topic in self.destination.topics(), SECONDS)
        if history.segment_config:
            self.destination.alter(history.topic, history.segment_config)
        let_mirror_catch_up()
        planned = reads.plan([history], self.places, self.clients, ["tailing"])
        with reads.running(planned):
            history.write(rounds, let_mirror_catch_up)
        self.reads += planned

    def _read(self, places: Sequence[Place]) -> None:
        planned = reads.plan(self.histories, places, self.clients, ["start", "middle"])
        for first in range(0, len(planned), READS_AT_ONCE):
            with reads.running(planned[first:first + READS_AT_ONCE]):
                pass
        self.reads += planned

    def _restore(self) -> None:
        node, backup = self.ottla.node, self.directory / "backup"
        install.run(install.ottla(), "storage", "backup", "--to", backup, "--data-dir", node.data)
        node.stop()
        self.ottla.disconnect()
        shutil.rmtree(node.data)
        install.run(install.ottla(), "storage", "restore", "--from", backup, "--config", node.directory / "ottla.properties")
        self.ottla.start()

    def _tier(self, side: Side) -> None:
        """A compacted topic can be tiered once its policy is `delete`."""
        for history in self.histories:
            side.alter(history.topic, {"cleanup.policy": "delete", "retention.ms": -1})
            side.alter(history.topic, {"remote.storage.enable": "true", "local.retention.bytes": 1})
        for history in self.histories:
            directory = side.node.data / f"{history.topic}-0"
            eventually(f"the local segments of {history.topic}", lambda at=directory: len(list(at.glob("*.log"))), 1, SECONDS)
