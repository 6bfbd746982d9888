"""Compares Ottla binaries by the CPU time, context switches and system calls of one request, summed over the nodes.

Workloads: `single` produces and consumes 5,000 records of 1 KiB per second with linger.ms=0, and counts per record.
`16k` and `large` produce in batches of 16 KiB and of 1 MB, and count per 16 KiB of records.
`--calls` adds a round under `strace -c`. That slows the broker, so `single` then sends 500 records per second.

`--instructions` instead runs `single` at 50 records per second under callgrind. It counts instructions, allocations, clock reads and
partition reads (also empty ones), including those of idle work, and prints their change against suite/counts.json. It also divides the
instructions into steps by module; an inlined function counts towards its caller. Steps and partition reads need symbols:
`cargo rustc --release -p ottla --bin ottla -- -C strip=none`. The profiles stay in .build/bench/, for callgrind_annotate; node 1 leads.
"""

import argparse
import os
import signal
import statistics
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from pathlib import Path

from benchmarks.suite import OUTPUT, BenchmarkError, kbench, machine, probe, setup
from benchmarks.suite.callgraph import Profile
from benchmarks.suite.counts import Counts

from harness.cluster import Cluster, Node

BATCH_BYTES = {"16k": 16384, "large": 1_000_000}
RECORDS = 200_000
SECONDS = 3


def used(cluster: Cluster) -> Counter[str]:
    """CPU microseconds and context switches of all threads so far."""
    total = Counter({"µs": round(1e6 * machine.cpu_seconds(node.pid for node in cluster.nodes))})
    for thread in (thread for node in cluster.nodes for thread in Path(f"/proc/{node.pid}/task").iterdir()):
        with suppress(FileNotFoundError, ProcessLookupError):  # An idle job thread can exit at any time.
            lines = (thread / "status").read_text().splitlines()
            total["switches"] += sum(int(line.split()[1]) for line in lines if "ctxt_switches" in line)
    return total


def load(cluster: Cluster, workload: str, tracer: AbstractContextManager[None], rate: int = 5000,
         producer: kbench.Properties | None = None) -> tuple[float, dict[str, float]]:
    """Runs a workload on a new topic, inside `tracer`. Returns the number of records or batches, and the figures for one."""
    topic = f"request-cost-{time.monotonic_ns()}"
    topics = [os.environ["OTTLA_BIN"], "kafka-topics", "--bootstrap-server", cluster.address, "--topic", topic]
    probe.wait_for("all brokers to register", lambda: len(probe.metadata(cluster.nodes[0].address, [])[0]) == len(cluster.nodes))
    replicas = ":".join(str(node.id) for node in cluster.nodes)
    subprocess.run([*topics, "--create", "--replica-assignment", replicas], check=True, stdout=subprocess.DEVNULL)
    if workload == "single":
        starting = kbench.start("latency", cluster.address, topic, "-r", rate, "-d", SECONDS,
                                producer={**kbench.IDEMPOTENT, "linger.ms": 0, **(producer or {})})
    else:
        starting = kbench.start("produce", cluster.address, topic, "-n", RECORDS,
                                producer={**kbench.IDEMPOTENT, "batch.size": BATCH_BYTES[workload]})
    with starting as client:
        machine.touch_memory((2 * rate * SECONDS if workload == "single" else RECORDS) / 1024 * len(cluster.nodes))
        before = used(cluster)
        with tracer:
            result = client.finish()
        after = used(cluster)
    subprocess.run([*topics, "--delete"], check=True, stdout=subprocess.DEVNULL)
    records = result.pop("records")
    count, shown = (records, result) if workload == "single" else (records / 16, {"MB/s": records * 1024 / 1e6 / result["seconds"]})
    return count, {name: (value - before[name]) / count for name, value in after.items()} | shown


@contextmanager
def strace(cluster: Cluster, table: Path) -> Iterator[None]:
    pids = ",".join(str(node.pid) for node in cluster.nodes)
    with subprocess.Popen(["strace", "-qfc", "-S", "calls", "-U", "name,calls", "-o", table, "-p", pids]) as process:
        try:
            time.sleep(0.5)  # strace attaches to each thread.
            yield
        finally:
            process.send_signal(signal.SIGINT)


def calls(cluster: Cluster, workload: str) -> dict[str, float]:
    """System calls per record or batch, by name, and their total."""
    table = cluster.directory / "calls"
    count, _ = load(cluster, workload, strace(cluster, table), rate=500)
    rows = (line.split() for line in table.read_text().splitlines())
    return {row[0]: int(row[1]) / count for row in rows if row[-1].isdigit() and int(row[1]) * 50 >= count}


class ProfiledNode(Node):
    @property
    def profile(self) -> Path:
        return OUTPUT / f"callgrind-{Path(os.environ['OTTLA_BIN']).name}-{self.id}"

    def command(self, config: Path) -> list[str]:
        return ["valgrind", "--tool=callgrind", "--compress-strings=no", f"--callgrind-out-file={self.profile}", *super().command(config)]


@contextmanager
def callgrind(cluster: Cluster) -> Iterator[None]:
    def send(command: str) -> None:
        for process in [subprocess.Popen(["vgdb", f"--pid={node.pid}", command], stderr=subprocess.DEVNULL) for node in cluster.nodes]:
            if process.wait():
                raise subprocess.CalledProcessError(process.returncode, process.args)

    send("zero")
    yield
    send("dump")


def instructions(size: int) -> Counts:
    """Profiles the binary OTTLA_BIN."""
    setup.require("valgrind", "vgdb")
    kbench.build()
    cluster = Cluster(["ottla"] * size, [], {})
    nodes = [ProfiledNode(cluster, node.id, "ottla", node.roles, (node.port, node.controller_port)) for node in cluster.nodes]
    cluster.nodes = cluster.brokers = cluster.controllers = list(nodes)
    try:
        cluster.start()
        # One record per request and per replica fetch makes the counts independent of timing.
        count, _ = load(cluster, "single", callgrind(cluster), 50, {"enable.idempotence": "false", "batch.num.messages": 1,
                                                                    "max.in.flight": 1})
    finally:
        cluster.remove()
    return Counts([Profile(Path(f"{node.profile}.1")) for node in nodes], count)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+")
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--of", default="single,16k,large")
    parser.add_argument("--calls", action="store_true")
    parser.add_argument("--instructions", action="store_true")
    parser.add_argument("--store", metavar="COMMIT", help="with --instructions: store the counts as those of this commit's release build")
    options = parser.parse_args()
    if options.store and not (options.instructions and len(options.binaries) == 1):
        parser.error("--store needs --instructions and exactly one binary")
    if options.instructions:
        for binary in options.binaries:
            os.environ["OTTLA_BIN"] = binary
            counts = instructions(options.nodes)
            print(f"single, {binary}:\n\n{counts.report()}\n", flush=True)
            if options.store:
                counts.store(options.store)
        return
    clusters: dict[str, Cluster] = {}
    try:
        for binary in options.binaries:
            os.environ["OTTLA_BIN"] = binary
            # Immediate deletion lets each round reuse the pages of the previous one.
            clusters[binary] = Cluster(["ottla"] * options.nodes, [], {"log.segment.delete.delay.ms": "0"})
            clusters[binary].start()
        for workload in options.of.split(","):
            rounds = [[load(cluster, workload, nullcontext())[1] for cluster in clusters.values()] for _ in range(options.rounds)]
            for binary, figures in zip(clusters, zip(*rounds)):
                columns = {name: [one[name] for one in figures] for name in figures[0]}
                shown = (f"{name} {min(all_):.3g} / {statistics.median(all_):.3g} / {max(all_):.3g}" for name, all_ in columns.items())
                print(f"{workload}, {binary}: {', '.join(shown)}", flush=True)
                if options.calls:
                    counted = calls(clusters[binary], workload)
                    print("   ", ", ".join(f"{name} {each:.2f}" for name, each in counted.items()), flush=True)
    finally:
        for cluster in clusters.values():
            cluster.remove()


if __name__ == "__main__":
    try:
        main()
    except BenchmarkError as error:
        sys.exit(f"error: {error}")
