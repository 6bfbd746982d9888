"""Checks the rehearsal's additions on three nodes. The bytes are written out here, independently of the generator."""

import http.client
import os
import socket
import struct
import subprocess
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import ottla

TIMEOUT_SECONDS = 60
HEARTBEAT, API_VERSIONS, LIST_CONFIG_RESOURCES, ALTER_CLUSTER_LABEL = 12, 18, 74, 95
INVALID_CLUSTER_LABEL = 137
TOPIC, NO_TAGS, NULL = b"\x02", b"\0", b"\0"


def compact(text: str) -> bytes:
    return bytes([len(text) + 1]) + text.encode()


def tag_zero(value: bytes) -> bytes:
    return bytes([1, 0, len(value)]) + value


def call(address: str, key: int, version: int, body: bytes) -> bytes:
    """Sends a request of a flexible version, and returns the response after its correlation id."""
    host, _, port = address.rpartition(":")
    frame = struct.pack(">hhih", key, version, 1, -1) + NO_TAGS + body
    with socket.create_connection((host, int(port)), TIMEOUT_SECONDS) as connection, connection.makefile("rb") as stream:
        connection.sendall(struct.pack(">i", len(frame)) + frame)
        return stream.read(int.from_bytes(stream.read(4), "big"))[4:]


def response(body: bytes, error: int = 0) -> bytes:
    """Prepends the header's tagged fields, the throttle time and the error code."""
    return NO_TAGS + struct.pack(">ih", 0, error) + body


def expect(what: str, got: object, expected: object) -> None:
    if got != expected:
        raise SystemExit(f"error: {what}: got {got!r}, expected {expected!r}")
    print(f"ok: {what}", flush=True)


def eventually(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (holds := condition()) and time.monotonic() < deadline:
        time.sleep(0.1)
    expect(what, holds, True)


def check_fields(address: str) -> None:
    def topics(version: int, rest: bytes) -> bytes:
        return call(address, LIST_CONFIG_RESOURCES, version, b"\x02" + TOPIC + rest)

    def listed(*names: str) -> bytes:
        return response(bytes([len(names) + 1]) + b"".join(compact(name) + TOPIC + NO_TAGS for name in names))

    expect("the old version is unchanged", topics(1, NO_TAGS), listed("a", "b", "c") + NO_TAGS)
    expect("versioned field", topics(2, struct.pack(">i", 2) + NO_TAGS), listed("a", "b") + NO_TAGS)
    expect("tagged field", topics(1, tag_zero(compact("c"))), listed("c") + NO_TAGS)


def check_api(cluster: ottla.Cluster) -> None:
    def alter(node: int, label: str) -> bytes:
        return call(cluster.address(node), ALTER_CLUSTER_LABEL, 0, compact(label) + NO_TAGS)

    versions = call(cluster.address(1), API_VERSIONS, 3, compact("rehearsal") + compact("1") + NO_TAGS)
    for row in (LIST_CONFIG_RESOURCES, 0, 2), (ALTER_CLUSTER_LABEL, 0, 0):
        expect(f"ApiVersions lists {row}", struct.pack(">hhh", *row) in versions, True)
    previous = NULL
    for node in cluster.node_ids:
        expect(f"API through node {node}", alter(node, f"label-{node}"), response(previous + NO_TAGS))
        previous = compact(f"label-{node}")
    expect("error code", alter(1, ""), response(NULL + NO_TAGS, INVALID_CLUSTER_LABEL))
    eventually("metadata record in each node's snapshot", lambda: all(is_in_snapshot(cluster, node, previous) for node in cluster.node_ids))
    for node in cluster.node_ids:
        cluster.kill_node(node)
    for node in cluster.node_ids:
        cluster.start_node(node)
    expect("metadata record after SIGKILL of all nodes", alter(2, "last"), response(previous + NO_TAGS))


def is_in_snapshot(cluster: ottla.Cluster, node: int, content: bytes) -> bool:
    snapshots = cluster._workspace.directory.glob(f"data-{node}/__cluster_metadata-0/*.checkpoint")
    return any(content in path.read_bytes() for path in snapshots)


def check_setting(binary: Path, address: str) -> None:
    def cli(arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([binary, *arguments.split(), "-b", address], env={}, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)

    def is_rejected(topic: str) -> bool:
        return "rehearsal.max.records" in cli(f"topic produce {topic} value").stderr

    expect("topic setting accepted", cli("config set topic a rehearsal.max.records=0").returncode, 0)
    eventually("topic setting applies", lambda: is_rejected("a"))
    expect("other topics keep the default", cli("topic produce b value").returncode, 0)
    expect("broker default accepted", cli("config set broker default log.rehearsal.max.records=0").returncode, 0)
    eventually("broker default applies", lambda: is_rejected("b"))


def check_metric(cluster: ottla.Cluster) -> None:
    call(cluster.address(1), HEARTBEAT, 4, compact("group") + struct.pack(">i", 1) + compact("member") + NULL + NO_TAGS)
    with closing(http.client.HTTPConnection(str(cluster.admin_address(1)), timeout=TIMEOUT_SECONDS)) as connection:
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
    expect("metric", [line for line in lines if line.startswith("ottla_rehearsal")], ["ottla_rehearsal_heartbeats_total 1"])


def check(binary: Path) -> None:
    os.environ["OTTLA_BIN"] = str(binary)
    with ottla.Cluster(config={"metadata.log.max.snapshot.interval.ms": 1000}, topics=["a", "b", "c"]) as cluster:
        check_fields(cluster.address(1))
        check_setting(binary, cluster.address(1))
        check_metric(cluster)
        check_api(cluster)
