"""Lists the interfaces that the binary reports, and those of a node that runs on loopback."""

import http.client
import json
import os
import re
import socket
import struct
import subprocess
import time
from pathlib import Path
from typing import Any
from unittest.mock import patch

import ottla

from .listing import CheckError, Surface

TIMEOUT_SECONDS = 60
SETTINGS = {"remote.log.storage.system.enable": "true", "remote.log.manager.task.interval.ms": "100",
            "quota.window.num": "600", "controller.quota.window.num": "600"}
# Gives the metrics that have labels a sample.
WORKLOAD = [
    "quota set --user default --client-id default producer_byte_rate=1000000000 request_percentage=1000 controller_mutation_rate=1000",
    "topic create events -c remote.storage.enable=true -c retention.bytes=1000000000 -c segment.ms=1",
    "topic produce events first",
    "topic produce events second",
    "topic consume events -g readers -n 1",
    "topic produce events third",
]
# The samples that appear some time after the workload.
LATE_SAMPLES = ["kafka_consumergroup_lag_seconds{", "_localretentionsizeinpercent{", "_remotecopybytes_total{"]
COMMANDS = ["topic list", "topic describe events", "topic consume events -n 1", "group list", "group describe readers", "group lag readers",
            "config list topic events", "quota list", "cluster info", "health"]
ROUTES = ["session", "overview", "topics", "topics/events", "topics/events/config", "topics/events/messages", "groups", "groups/readers",
          "nodes", "clients", "clients/rates", "access", "quotas", "quorum", "reassignments", "history"]
JSON_TYPES = {dict: "object", list: "array", str: "string", bool: "boolean", int: "number", float: "number"}


def run(binary: Path, *arguments: str) -> str:
    # The user's variables and client configuration must not apply.
    done = subprocess.run([binary, *arguments], env={}, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
    if done.returncode:
        raise CheckError(f"failed to run `ottla {' '.join(arguments)}`: {done.stderr.strip()}")
    return done.stdout


def declared(binary: Path) -> dict[str, Surface]:
    """The commands and the settings."""
    found: dict[str, Surface] = {}
    for line in run(binary, "interfaces").splitlines():
        area, subject, fact = line.split("\t")
        found.setdefault(area, Surface()).add(subject, fact)
    return found


def get(broker: ottla.Broker, path: str) -> str:
    connection = http.client.HTTPConnection(str(broker.admin_address), timeout=TIMEOUT_SECONDS)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        if response.status != 200:
            raise CheckError(f"failed to get {path}: status {response.status}: {response.read().decode()}")
        return response.read().decode()
    finally:
        connection.close()


def metrics(page: str) -> Surface:
    found, family = Surface(), ""
    for line in page.splitlines():
        if line.startswith("# TYPE "):
            family, kind = line.split()[2:]
            found.add(family, kind)
        elif sample := re.match(r"\w+", line):
            suffix = sample[0].removeprefix(family)
            labels = [f"label {label}" for label in re.findall(r'(\w+)="(?:\\.|[^"\\])*"', line)]
            found.add(family, *(f"{suffix} {fact}".strip() for fact in labels or ["unlabeled"]))
    return found


def api_versions(listeners: dict[str, str]) -> Surface:
    found = Surface()
    for name, address in listeners.items():
        host, _, port = address.rpartition(":")
        with socket.create_connection((host, int(port)), TIMEOUT_SECONDS) as connection, connection.makefile("rb") as stream:
            connection.sendall(struct.pack(">ihhih", 10, 18, 0, 1, -1))  # ApiVersions v0 without a client id
            *_, count = struct.unpack(">iihi", stream.read(14))
            role = "controller" if name == "CONTROLLER" else "broker"
            for key, oldest, newest in struct.iter_unpack(">hhh", stream.read(6 * count)):
                found.add(f"{role} API {key:02}", *(f"v{version}" for version in range(oldest, newest + 1)))
    return found


def shape(value: Any) -> list[str]:
    """The outermost fields and their types. The presence of deeper ones depends on timing."""
    if isinstance(value, list):
        return [f"[] {fact}" for row in value for fact in shape(row)]
    if isinstance(value, dict):
        return [f"{key}: {JSON_TYPES[type(inner)]}" for key, inner in value.items() if inner is not None]
    return [JSON_TYPES[type(value)]]


def observed(binary: Path) -> dict[str, Surface]:
    """The metrics, the API versions and the shapes of the most common JSON responses."""
    with patch.dict(os.environ, OTTLA_BIN=str(binary)), ottla.Broker(SETTINGS, timeout=TIMEOUT_SECONDS, schema_registry=True) as broker:
        for command in WORKLOAD:
            run(binary, *command.split(), "-b", broker.bootstrap_servers)
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (page := get(broker, "/metrics")) and not all(sample in page for sample in LATE_SAMPLES) and time.monotonic() < deadline:
            time.sleep(0.2)
        responses = Surface()
        for command in COMMANDS:
            responses.add(f"ottla {command}", *shape(json.loads(run(binary, *command.split(), "-b", broker.bootstrap_servers, "-ojson"))))
        for route in ROUTES:
            responses.add(f"GET /api/v1/{route}", *shape(json.loads(get(broker, f"/api/v1/{route}"))))
        return {"metrics": metrics(page), "apis": api_versions(broker.listeners), "json-responses": responses}
