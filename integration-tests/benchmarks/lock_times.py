"""Measures how long the nodes of a cluster under load hold each type of lock, and how often threads wait for it.

The script builds the broker with crates/lock-times in place of parking_lot, in .build/lock-times. The load is a producer
of single 1 KiB records and one of 16 KiB batches, both with acks=all, and a consumer group that reads both topics and
commits its offsets 100 times per second. The tables cover each node's whole life, including startup and topic creation.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from confluent_kafka import Consumer

from benchmarks.suite import ROOT, BenchmarkError, kbench

from harness.cluster import Cluster

WORKSPACE = ROOT / ".build" / "lock-times"
SUBSTITUTE = 'parking_lot = { package = "ottla-lock-times", path = "crates/lock-times" }'
PARTITIONS = 16
# Each topic's records per second and producer settings.
PRODUCERS: dict[str, tuple[int, kbench.Properties]] = {
    "single": (2000, {"linger.ms": 0}),
    "batched": (10_000, {"linger.ms": 50, "batch.size": 16384}),
}


def prepare_workspace() -> None:
    """Creates a workspace that links to the sources, and has its own manifest and lock file."""
    WORKSPACE.mkdir(parents=True, exist_ok=True)
    for name in ("crates", "docs", "packaging"):
        if not (WORKSPACE / name).is_symlink():
            (WORKSPACE / name).symlink_to(ROOT / name)
    manifest, count = re.subn(r"^parking_lot = .*$", SUBSTITUTE, (ROOT / "Cargo.toml").read_text(), flags=re.MULTILINE)
    if count != 1:
        raise BenchmarkError("failed to find the parking_lot dependency in Cargo.toml")
    (WORKSPACE / "Cargo.toml").write_text(manifest)
    shutil.copy(ROOT / "Cargo.lock", WORKSPACE)


def build(profile: str) -> Path:
    prepare_workspace()
    if subprocess.run(["cargo", "build", "--profile", profile, "--bin", "ottla", "--target-dir", "target"], cwd=WORKSPACE).returncode:
        raise BenchmarkError("failed to build the broker; crates/lock-times may lack a method of parking_lot that it uses")
    return WORKSPACE / "target" / ("debug" if profile == "dev" else profile) / "ottla"


def load(cluster: Cluster, seconds: int) -> None:
    with ExitStack() as stack:
        producers = []
        for topic, (rate, settings) in PRODUCERS.items():
            subprocess.run([os.environ["OTTLA_BIN"], "kafka-topics", "--bootstrap-server", cluster.address, "--create", "--topic", topic,
                            "--partitions", str(PARTITIONS), "--replication-factor", str(len(cluster.nodes))],
                           check=True, stdout=subprocess.DEVNULL)
            producers.append(stack.enter_context(
                kbench.start("steady", cluster.address, topic, "-p", PARTITIONS, "-r", rate, "-R", producer=settings)))
        consumer = Consumer({"bootstrap.servers": cluster.address, "group.id": "lock-times", "group.protocol": "consumer",
                             "auto.offset.reset": "earliest", "enable.auto.commit": False})
        stack.callback(consumer.close)
        consumer.subscribe(list(PRODUCERS))
        if consumer.poll(60) is None:
            raise BenchmarkError("the consumer received no record within a minute")
        for producer in producers:
            producer.signal()
        consumed, commits, end = 0, 0, time.monotonic() + seconds
        while time.monotonic() < end:
            if records := consumer.consume(10_000, 0.01):
                consumer.commit()
                consumed, commits = consumed + len(records), commits + 1
        produced = sum(producer.finish()["records"] for producer in producers)
    print(f"{seconds} s: {produced:.0f} records produced, {consumed} consumed, {commits} offset commits")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--profile", default="release", help="the Cargo profile (default: release)")
    parser.add_argument("--binary", type=Path, help="a broker that an earlier run built")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=30)
    parser.add_argument("--rows", type=int, default=25, help="the lock types to show per node")
    options = parser.parse_args()
    os.environ["OTTLA_BIN"] = str((options.binary or build(options.profile)).resolve())
    with tempfile.TemporaryDirectory(prefix="lock-times-") as tables:
        os.environ["OTTLA_LOCK_TIMES"] = tables
        cluster = Cluster(["ottla"] * options.nodes, [])
        try:
            cluster.start()
            load(cluster, options.seconds)
            time.sleep(2)  # The nodes write their tables every second.
            for node in cluster.nodes:
                table = Path(tables) / f"{node.pid}.md"
                if not table.exists():
                    raise BenchmarkError(f"node {node.id} wrote no lock times; run without --binary to build a broker that does")
                text = re.sub(r"\b(alloc|core|std|hashbrown|foldhash)::(\w+::)*|\bottla_", "", table.read_text())
                print(f"\nNode {node.id}\n", *text.splitlines()[:options.rows + 2], sep="\n")
        finally:
            cluster.remove()


if __name__ == "__main__":
    try:
        main()
    except BenchmarkError as error:
        sys.exit(f"lock-times: {error}")
