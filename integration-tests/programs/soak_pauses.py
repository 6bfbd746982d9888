"""Three nodes with two disks and 16 network threads each, whose disks pause at random while nodes are killed. Needs root.

    programs/run soak-pauses [--minutes 30] [--seed N]

The run fails if an acknowledged record is lost, duplicated or reordered, a send fails, a node exits by itself, or the replicas
differ at the end.
"""

import argparse
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from harness import install
from harness.admin import create_replicated
from harness.cluster import Cluster
from harness.faults.volumes import PausableVolume, enter_private_mounts
from harness.nodes import health
from harness.workloads import accounted
from programs._checks import passes

PARTS: list[str] = []
TOPIC = "records"
PARTITIONS = 12
PRODUCERS = 24
SETTINGS = {"min.insync.replicas": "2", "num.network.threads": "16", "log.segment.bytes": "4194304"}
PAUSE_SECONDS = [0.005] * 4 + [0.02] * 6 + [0.3] * 4 + [1.5, 5]
LOGS = install.HOME.parent / ".build" / "integration-logs" / "soak-pauses"


def pause_until(stop: threading.Event, volume: PausableVolume, draw: random.Random) -> int:
    """Returns the number of pauses."""
    pauses = 0
    while not stop.wait(draw.expovariate(1 / 3)):
        with volume.paused():
            time.sleep(draw.choice(PAUSE_SECONDS))
        pauses += 1
    return pauses


def kill_nodes(cluster: Cluster, minutes: float, draw: random.Random) -> int:
    """Returns the number of kills. A process whose write is paused ends only with that pause."""
    kills, deadline = 0, time.monotonic() + 60 * minutes
    while time.monotonic() < deadline:
        time.sleep(draw.uniform(5, 25))
        for node in cluster.nodes:
            assert node.running(), f"node {node.id} exited: {node.log_tail(2)}"
        node = draw.choice(cluster.nodes)
        node.kill()
        time.sleep(draw.uniform(0, 3))
        node.start(120)
        kills += 1
    return kills


def run_faults(cluster: Cluster, volumes: list[PausableVolume], minutes: float, seed: int) -> None:
    stop = threading.Event()
    with ThreadPoolExecutor(len(volumes)) as pool:
        pauses = [pool.submit(pause_until, stop, volume, random.Random(f"{seed} {number}")) for number, volume in enumerate(volumes)]
        try:
            kills = kill_nodes(cluster, minutes, random.Random(seed))
        finally:
            stop.set()
    print(f"{kills} kills and {sum(future.result() for future in pauses)} pauses", flush=True)


def account(cluster: Cluster, loads: list[accounted.Load]) -> None:
    for load in loads:
        load.stop.set()
    for load in loads:
        load.finish()
    print(f"{sum(len(load.acknowledged) for load in loads)} records acknowledged", flush=True)
    assert all(load.acknowledged for load in loads), "every producer has written"
    assert accounted.check(loads, accounted.read_all(cluster.address, TOPIC, PARTITIONS)) == [], "problems"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=30, help="the duration of the faults (default 30)")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    options = parser.parse_args()
    install.ottla()
    LOGS.mkdir(parents=True, exist_ok=True)
    print(f"seed {options.seed}; logs in {LOGS}", flush=True)
    enter_private_mounts()
    with ExitStack() as cleanup:
        cluster = Cluster(["ottla"] * 3, [], SETTINGS)
        cleanup.callback(cluster.remove)
        cleanup.callback(cluster.keep_logs, LOGS, "node")
        volumes = []
        for node in cluster.nodes:
            own = [PausableVolume(node.directory / f"{name}.img", node.directory / name, 2, cleanup) for name in ("data", "more")]
            node.settings["log.dirs"] = ",".join(str(volume.path) for volume in own)
            volumes += own
        create_replicated(cluster.start().address, {TOPIC: PARTITIONS})
        loads = [accounted.Load(number, cluster.address, TOPIC, PARTITIONS, pause=0.6) for number in range(PRODUCERS)]
        verdicts = [
            passes("every-node-survives-its-pauses", lambda: run_faults(cluster, volumes, options.minutes, options.seed)),
            passes("every-record-is-accounted-for", lambda: account(cluster, loads)),
            passes("the-replicas-are-equal", lambda: health.stop_and_compare(cluster)),
        ]
    return 0 if all(verdicts) else 1
