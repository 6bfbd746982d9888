"""Runs inside a sandbox: starts new brokers from localhost:9092 for each test of a client library."""

import json
import os
import re
import socket
import subprocess
import sys
import time
from dataclasses import dataclass

from harness.broker import request
from harness.cluster import Cluster

from kafka_suites.model import CRASH, Outcome

FIND_COORDINATOR = 10
TEST_SECONDS_MAX = 600


@dataclass(frozen=True)
class Invocation:
    """A test's selector is this, as JSON."""

    name: str
    command: list[str]
    directory: str
    env: dict[str, str]
    broker_ids: list[int]
    settings: dict[str, str]
    # Regular expressions for the output. An exit status of 0 is not enough: it may mean that no test was selected.
    passed: str
    skipped: str
    failure: str


def start_cluster(test: Invocation) -> Cluster:
    kind = os.environ["INTEGRATION_KIND"]
    is_single = len(test.broker_ids) == 1
    settings = {"transaction.state.log.min.isr": "1", **test.settings}
    cluster = Cluster([kind] * len(test.broker_ids), [] if is_single else [kind], settings)
    for port, (broker, broker_id) in enumerate(zip(cluster.brokers, test.broker_ids), 9092):
        broker.id, broker.host, broker.port = broker_id, "localhost", port
        if "sasl.enabled.mechanisms" in settings:
            properties = broker.properties()
            broker.settings = {key: f"{properties[key]},SASL://localhost:9093" for key in ("listeners", "advertised.listeners")}
            broker.settings["listener.security.protocol.map"] = properties["listener.security.protocol.map"] + ",SASL:SASL_PLAINTEXT"
    cluster.start()
    await_group_coordinator()
    return cluster


def await_group_coordinator() -> None:
    """Creates `__consumer_offsets`. The suites are written for a shared broker, on which an earlier test has done that."""
    with socket.create_connection(("localhost", 9092)) as connection:
        while request(connection, FIND_COORDINATOR, 0, b"\0\1g")[:2] != b"\0\0":
            time.sleep(0.05)


def run(test: Invocation) -> Outcome:
    cluster = start_cluster(test)
    done = subprocess.run(["timeout", "-s", "KILL", str(TEST_SECONDS_MAX), *test.command], cwd=test.directory, env=os.environ | test.env,
                          stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace")
    output = re.sub(r"\x1b\[[\d;]*m", "", done.stdout)
    print(output, *(f"log of node {node.id}\n{node.log_tail(500)}" for node in cluster.nodes), sep="\n", file=sys.stderr, flush=True)
    crashed = [node.id for node in cluster.nodes if not node.running()]
    cluster.remove()
    if crashed or done.returncode == -9:
        return Outcome(test=test.name, status="fail", detail=f"{CRASH} " + (f"nodes {crashed} exited" if crashed else "the test timed out"))
    if done.returncode == 0 and re.search(test.skipped, output, re.MULTILINE):
        return Outcome(test=test.name, status="skip", detail="")
    if done.returncode == 0 and re.search(test.passed, output, re.MULTILINE):
        return Outcome(test=test.name, status="pass", detail="")
    return Outcome(test=test.name, status="fail", detail="; ".join(re.findall(test.failure, output, re.MULTILINE)) or output[-500:])


if __name__ == "__main__":
    for line in sys.stdin:
        print(json.dumps([run(Invocation(**json.loads(selector))) for selector in json.loads(line)]), flush=True)
