"""Runs one cluster for Nodes.java, until standard input closes. Commands and replies are lines of JSON."""

import json
import os
import sys
from pathlib import Path

from harness.cluster import Cluster

LIKE_KAFKA = {"ottla.group.share.retry.backoff.ms": "0", "ottla.group.share.dead.letters.fallback.enable": "false"}


def main() -> None:
    kind, setup, logs = sys.argv[1], json.loads(sys.argv[2]), Path(sys.argv[3])
    # Kafka restarts often here, and its optimizing compiler would use most of the CPU.
    os.environ["JAVA_TOOL_OPTIONS"] = "-XX:TieredStopAtLevel=1"
    os.environ.setdefault("INTEGRATION_LOG_LEVEL", "warn")
    cluster = Cluster([kind] * setup["nodes"], (), setup["settings"] | (LIKE_KAFKA if kind == "ottla" else {}))
    for node in cluster.nodes:
        node.features = setup["features"]
        node.settings = {"log.dirs": ",".join(f"{node.data}-{number}" for number in range(setup["disks"])), "broker.rack": f"r{node.id}"}
    try:
        cluster.start()
        print(json.dumps([{"port": node.port, "dirs": node.settings["log.dirs"].split(",")} for node in cluster.nodes]), flush=True)
        for line in sys.stdin:
            restart = json.loads(line)
            node = cluster.nodes[restart["node"] - 1]
            if not node.running():
                sys.exit(f"{kind} node {node.id} has exited:\n{node.log_tail()}")
            if restart["kill"]:
                node.kill()
            else:
                node.stop()
            node.start()
            print("{}", flush=True)
    finally:
        cluster.keep_logs(logs, "node")
        cluster.remove()


if __name__ == "__main__":
    main()
