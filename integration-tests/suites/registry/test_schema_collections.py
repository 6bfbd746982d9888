"""Registers every .avsc, .proto and .json file in the directories of SCHEMA_DIRS, which are separated by colons.

Generated records go through `topic produce`, and must have the same value in `topic consume --decode` and in another library.
A schema that registers fails the run if no record can be generated for it, unless it defines no message.
Run it with `make schema-collections DIRS='a b'`. The PyPI packages lsst-alert-packet, googleapis-common-protos and check-jsonschema
contain collections.
"""

import json
import os
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, TopicPartition

from harness.schemas.registry import RegistryBroker
from harness.schemas.schema_samples import FORMATS, Sample

pytestmark = [pytest.mark.tier("on-request"), pytest.mark.timeout(3600)]


class Collection:
    def __init__(self, root: Path, broker: RegistryBroker) -> None:
        self.root, self.broker = root, broker
        self.subjects: dict[Path, str] = {}
        self.outcomes: dict[Path, str] = {}
        self.produced: list[tuple[Path, Sample]] = []

    def report(self, path: Path, outcome: str, detail: object) -> None:
        self.outcomes[path] = outcome
        print(f"{outcome}: {path.relative_to(self.root)}: {' '.join(str(detail).split()):.700}", flush=True)

    def add(self, path: Path) -> str:
        """Registers a file after its references, produces its records, and returns its subject."""
        if path not in self.subjects:
            self.subjects[path] = f"s{len(self.subjects)}"
            file = FORMATS[path.suffix](self.root, path)
            references = [{"name": name, "subject": self.add(other), "version": 1} for name, other in file.references().items()]
            status, response = self.broker.registry.register(self.subjects[path], path.read_text("utf-8"), file.KIND, references=references)
            if status == 200:
                self.produce(path, file)
            else:
                self.report(path, "rejected" if status < 500 else "failed", response["message"])
        return self.subjects[path]

    def produce(self, path: Path, file: Any) -> None:
        try:
            samples = list(file.samples())
        except Exception as error:  # Each library has its own errors.
            return self.report(path, "not generated", repr(error))
        self.outcomes[path] = "passed" if samples else "without messages"
        for sample in samples:
            try:
                selector = f"{self.subjects[path]}#{sample.message}"
                self.broker.cli("topic", "produce", "samples", "--value-schema", selector, stdin=sample.text)
                self.produced.append((path, sample))
            except AssertionError as error:
                self.report(path, "failed", error)

    def verify(self) -> None:
        lines = self.broker.cli("topic", "consume", "samples", "--decode", "-o", "json").rstrip("\n").split("\n")
        with Consumer({"bootstrap.servers": self.broker.address, "group.id": "unused"}) as consumer:
            consumer.assign([TopicPartition("samples", 0, 0)])
            records = consumer.consume(len(self.produced), 60)
        for (path, sample), line, record in zip(self.produced, lines, records, strict=True):
            try:
                assert sample.from_bytes(record.value()[5:]) == sample.value, "the library read"
                assert sample.from_json(json.loads(line)["value"]) == sample.value, "the CLI printed"
            except Exception as error:
                self.report(path, "failed", error)


@pytest.mark.parametrize("directory", os.environ.get("SCHEMA_DIRS", "").split(":"), ids=os.path.basename)
def test_collection(directory: str) -> None:
    assert directory, "set SCHEMA_DIRS to directories of schemas, separated by colons"
    root = Path(directory).resolve()
    with RegistryBroker() as broker:
        broker.cli("topic", "create", "samples", "-p", 1)
        collection = Collection(root, broker)
        for path in sorted(root.rglob("*")):
            if path.suffix in FORMATS and path.is_file():
                collection.add(path)
        assert collection.produced, "no record was produced"
        collection.verify()
    counts = Counter(collection.outcomes.values())
    print(f"{root.name}: {counts.total()} files, {len(collection.produced)} records: {dict(counts)}")
    assert counts["failed"] + counts["not generated"] == 0, "schemas without a round trip"
