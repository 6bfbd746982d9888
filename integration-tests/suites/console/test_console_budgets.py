"""A node with 512 MiB registers, encodes, decodes and filters generated schemas and records within its time limits.

SEED selects the first seed, and SEED_COUNT the number of seeds. CASE selects the cases whose name starts with it, as a failure prints it.
"""

import base64
import http.client
import json
import os
import re
import resource
import select
import struct
import time
import urllib.request
from collections import Counter, defaultdict
from contextlib import closing
from pathlib import Path
from random import Random

import pytest
from confluent_kafka import Producer

from harness.admin import create_topic
from harness.schemas.generated_schemas.cases import FORMATS, shapes
from harness.schemas.generated_schemas.mutations import DATA_BYTES_MAX, mutated
from harness.schemas.registry import RegistryBroker
from harness.waiting import until

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.ottla_only("Kafka has no console and no schema registry"),
    pytest.mark.exclusive("the node limits decoding in wall time, and both filters must find every record that it has decoded"),
]

# This seed fills the limits with Protobuf messages, pattern terms and an Avro decimal, so it fails without the budget of any of them.
# A change of the generators changes its cases; then choose a seed that does so again.
FIRST_SEED = int(os.environ.get("SEED", "25157"))
SEEDS = range(FIRST_SEED, FIRST_SEED + int(os.environ.get("SEED_COUNT", "1")))
ONLY = os.environ.get("CASE", "")

MEMORY_BYTES = 512 << 20
# The documented limits: of parsing or encoding, and of a page with one schema lookup.
WORK_SECONDS, PAGE_SECONDS = 5, 6 + 5
# The limits apply to the node's CPU time, which other load barely changes. The margin covers the step that notices the deadline.
MARGIN_SECONDS, WALL_SECONDS = 2, 120
FAILURES_MAX = 10
# The registry reports with a 500 that a check ran out of time or exceeded a limit.
REGISTRY_STORE_ERROR, REGISTRY_TIMEOUT = 50001, 50002


class Violation(Exception):
    """A request broke a property. The node may have ended, or may still be working on it."""


class CappedNode(RegistryBroker):
    def __init__(self):
        super().__init__({"message.max.bytes": DATA_BYTES_MAX + 100_000})
        self.process_options = {"preexec_fn": self.limit}
        self.console = f"127.0.0.1:{self.admin_port}"
        self.slowest = (0.0, "")

    @staticmethod
    def limit():
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES, MEMORY_BYTES))
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))

    def start(self):
        super().start()
        self.topic = create_topic(self.address, "generated")
        self.producer = Producer({"bootstrap.servers": self.address, "message.max.bytes": 2 * DATA_BYTES_MAX, "linger.ms": 0,
                                  "compression.type": "lz4", "log_level": 0})
        token = until("the console's link", lambda: re.search(r"#token=(\w+)\n", self.log.read_text()))[1]
        self.headers = {"Content-Type": "application/json"}
        login = urllib.request.Request(f"http://{self.console}/api/v1/session", json.dumps({"token": token}).encode(), self.headers)
        with urllib.request.urlopen(login, timeout=WALL_SECONDS) as response:
            self.headers["Cookie"] = response.headers["Set-Cookie"].split(";")[0]
        # The first registration creates the registry's topic.
        assert self.registry.register("first", '"int"')[0] == 200
        return self

    def post(self, what, address, path, body, seconds):
        """Returns the status and the parsed response, if that arrives before the node has computed for longer than `seconds`."""
        cpu_before, deadline = self.cpu_seconds(), time.monotonic() + WALL_SECONDS

        def check_time():
            used = self.cpu_seconds() - cpu_before
            self.slowest = max(self.slowest, (used, what))
            if used > seconds + MARGIN_SECONDS or time.monotonic() > deadline:
                raise Violation(f"{what} got no response within {used:.1f} s of CPU time; the limit is {seconds} s")

        try:
            with closing(http.client.HTTPConnection(address, timeout=WALL_SECONDS)) as connection:
                connection.request("POST", path, json.dumps(body, ensure_ascii=False).encode(), self.headers)
                while not select.select([connection.sock], [], [], 0.1)[0]:
                    check_time()
                response = connection.getresponse()
                status, text = response.status, response.read()
        except (OSError, http.client.HTTPException) as error:
            raise Violation(f"{what} got no response: {error!r}; the log ends with\n{self.log_tail(3)}") from None
        check_time()
        return status, json.loads(text)

    def call_registry(self, what, path, kind, schema, expected_errors):
        status, response = self.post(what, self.registry.address, path, {"schemaType": kind, "schema": schema}, WORK_SECONDS)
        if status >= 500 and response["error_code"] not in expected_errors:
            raise Violation(f"{what} got status {status}: {response}")
        return response

    def call_console(self, what, path, body, seconds, expected_statuses):
        status, response = self.post(what, self.console, f"/api/v1/topics/{self.topic}/{path}", body, seconds)
        # The console reports with a 502 that loading the schema exceeded a limit.
        if status not in expected_statuses and not (status == 502 and "simplify" in response["error"]):
            raise Violation(f"{what} got status {status}: {response}")
        return response

    def page(self, what, offset, **parameters):
        """The records of the first page, by offset."""
        response = self.call_console(what, "messages/search", {"from": f"offset:{offset}", **parameters}, PAGE_SECONDS, [200])
        return {record["offset"]: record.get("value") for record in response["records"]}

    def write(self, values):
        """Produces with a Kafka client, and returns the first offset."""
        results = []
        for value in values:
            self.producer.produce(self.topic, value, on_delivery=lambda error, message: results.append(error or message.offset()))
        if self.producer.flush(WALL_SECONDS) or not all(isinstance(result, int) for result in results):
            raise Violation(f"the Kafka client failed to produce: {results}")
        return results[0]

    def peak_mib(self):
        return int(Path(f"/proc/{self.pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10


def conditions(random, marker):
    """Up to 16 conditions that a generated record meets. The one on the marker is last, so that the node evaluates all."""
    def condition():
        path = "".join(random.choices(["[0]", "[2]", ".f", ".k", ".next"], k=random.choice([0, 0, 1, 2, 10])))
        number = f"{random.choice(['', '-'])}0.{'24' * random.randint(1, 50)}e{round(10 ** random.uniform(0, 9))}"
        return f"value.body{path} " + random.choice([f"!= {number}", f"!= {number}", '!= "absent"', "!~ absent"])

    return " and ".join([*(condition() for _ in range(round(16 ** random.random()) - 1)), f'value.marker = "{marker}"'])


def run(node, case, subject, random):
    """Returns the last stage that the case's record passed, and why it passed no further one."""
    registered = node.call_registry("registering", f"/subjects/{subject}/versions", case.kind, case.schema, [REGISTRY_TIMEOUT])
    if "id" not in registered:
        return "drawn", registered["message"]
    if case.schema != case.small_schema:
        node.call_registry("checking compatibility", f"/compatibility/subjects/{subject}/versions/1", case.kind, case.small_schema,
                           [REGISTRY_TIMEOUT, REGISTRY_STORE_ERROR])
    produced = node.call_console("producing", "messages", {"value": case.record, "value_schema": subject}, WORK_SECONDS, [200, 400])
    prefix, offset, data = struct.pack(">bi", 0, registered["id"]), produced.get("offset"), case.record.encode()
    if offset is not None:
        stored = node.page("reading bytes", offset, value_decoder="base64", whole=True)[offset]
        data = base64.b64decode(stored.get("base64", ""))[len(prefix):]
    written = node.write([prefix + mutated(random, data) for _ in range(2 if len(data) < 50_000 else 1)])
    first = written if offset is None else offset
    shown = node.page("reading", first, whole=random.random() < 0.3)
    found = node.page("searching", first, search=f'"marker": "{case.marker.upper()}"')
    filtered = node.page("filtering", first, where=conditions(random, case.marker))
    if offset is None:
        return "registered", produced["error"]
    if "problem" in shown[offset]:
        return "accepted", shown[offset]["problem"]
    if offset not in found or offset not in filtered:
        return "decoded", f"the search found {list(found)} and the conditions {list(filtered)}, of which one lacks {offset}"
    return "matched", ""


class Outcomes:
    """By format: how many scaled cases ended at each stage, and the features of the records that both filters found."""

    def __init__(self):
        self.stages, self.features, self.failures = defaultdict(Counter), defaultdict(set), []

    def run_seed(self, seed):
        node = CappedNode().start()
        try:
            for number, shape in enumerate(shape for shape in shapes(seed) if shape.name.startswith(ONLY)):
                case = shape.case()
                try:
                    self.run_case(node, shape, case, f"case-{number}")
                except Violation as violation:
                    self.failures.append(f"SEED={seed} CASE='{case.name}': {violation}\n  {case}")
                    print(self.failures[-1])
                    assert len(self.failures) < FAILURES_MAX, "\n".join(self.failures)
                    node.remove()
                    node = CappedNode().start()
            assert node.running(), f"the node of SEED={seed} ended after its last response:\n{node.log_tail(3)}"
            print(f"seed {seed}: the last node peaked at {node.peak_mib()} MiB, and used {node.cpu_seconds():.0f} s of CPU time")
        finally:
            node.remove()

    def run_case(self, node, shape, case, subject):
        node.slowest = (0.0, "")
        stage, reason = run(node, case, subject, Random(f"requests {shape.seed} {case.name}"))
        if stage == "decoded" or (stage != "matched" and not case.scaled):
            raise Violation(f"the record was only {stage}: {reason}")
        if node.slowest[0] >= 1 or ONLY:
            print(f"{node.slowest[0]:.1f} s for {node.slowest[1]}; {stage} {reason:.200}\n  {case}")
        self.stages[shape.format][stage] += bool(case.scaled)
        self.features[shape.format].update(case.features if stage == "matched" else [])


@pytest.mark.timeout(900 * len(SEEDS))
def test_every_request_ends_in_time_and_the_node_survives():
    outcomes = Outcomes()
    for seed in SEEDS:
        outcomes.run_seed(seed)
    print(f"scaled cases by their last stage: {dict(outcomes.stages)}")
    assert not outcomes.failures, "\n".join(outcomes.failures)
    if ONLY:
        assert outcomes.stages, f"no case of these seeds has a name that starts with {ONLY!r}"
        return
    for name, generator in FORMATS.items():
        stages = outcomes.stages[name]
        assert outcomes.features[name] == set(generator.TABLE), f"the features of {name} in records that both filters found"
        assert stages["matched"] >= stages.total() / 4 > 0, f"the scaled cases of {name} by their last stage: {stages}"
