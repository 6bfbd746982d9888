"""Five brokers and three controllers, 20 ms apart and with slow disks, under steady load and mixed faults. Needs root and strace.

    programs/run soak-cluster [--minutes 30] [--seed N] [--faults kill,wipe] [--delay-ms 20] [--sync-ms 20] [--kind kafka]

Each round hits a broker, the active controller, or both; every fourth lasts longer than a minute. Meanwhile a Java and
a librdkafka application copy a topic in transactions and abort many, also right after a commit. An idempotent producer
of each library never pauses, and a share consumer rejects records. One topic has tiered storage.
A seed gives Ottla and Apache Kafka the same schedule.

After each round all replicas must be in sync and every application must commit again. On Ottla, one that hangs is never
restarted. One that exits is restarted and reported; that is a failure unless a fault was in progress. Then three
maintenance operations must each end by a deadline that follows from the delays (harness/workloads/maintenance.py).

At the end every record is accounted for, every partition has its preferred leader, and the replicas are identical.
"""

import argparse
import itertools
import os
import random
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass

from harness import install
from harness.admin import create_replicated
from harness.broker import KINDS
from harness.cluster import Cluster, Node
from harness.faults import faults
from harness.faults.network import Network
from harness.nodes import health
from harness.queues.dead_letters import DeadLetters
from harness.stores.object_store import Directory
from harness.waiting import until
from harness.workloads import maintenance, pipes, steady_load
from harness.workloads.accounted import Load, check, read_all
from programs._checks import passes

PARTS = ["java", "tools"]
Fault = Callable[[Node], AbstractContextManager[None]]

FAULTS: dict[str, Fault] = {fault.__name__: fault for fault in (
    faults.kill, faults.terminate, faults.pause, faults.wipe, faults.full_disk, faults.isolate, faults.partition,
    faults.no_outbound, faults.no_inbound, faults.deaf_to_controllers)}
# Clients notice these at once, so they must commit while the fault lasts.
CRASHES = {faults.kill, faults.terminate, faults.wipe}
BROKERS = 5
RECORDS = "records"
# After a long partition, TCP alone may wait a minute before it retransmits.
RECOVERY_SECONDS = 150
SETTINGS = {
    **maintenance.BROKER_SETTINGS,
    "min.insync.replicas": "2",
    "auto.create.topics.enable": "false",
    "log.segment.bytes": "1048576",
    "offsets.topic.segment.bytes": "1048576",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "1000",
    "share.coordinator.state.topic.num.partitions": "3",
    "remote.log.storage.system.enable": "true",
    "rlmm.config.remote.log.metadata.topic.num.partitions": "3",
}
# Replicas compact and delete the segments of these topics independently.
NOT_COMPARED = (steady_load.COMPACTED, steady_load.EXPIRING, steady_load.TIERED, "__share_group_state")
LOGS = install.HOME.parent / ".build" / "integration-logs" / "soak-cluster"


@dataclass
class Round:
    broker: int
    broker_fault: Fault | None
    controller_fault: Fault | None
    seconds: float


def schedule(seed: int, chosen: list[Fault]) -> Iterator[Round]:
    """The rounds of a seed. Every fault occurs before any is repeated."""
    rng = random.Random(seed)
    deck = (fault for _ in itertools.count() for fault in rng.sample(chosen, len(chosen)))
    of_controllers = [fault for fault in chosen if fault is not faults.wipe]
    for number, fault in enumerate(deck, 1):
        targets = [(fault, None)] * 2
        if fault in of_controllers:
            targets += [(None, fault), (fault, rng.choice(of_controllers))]
        seconds = rng.uniform(65, 90) if number % 4 == 0 else rng.uniform(0.5, 20)
        yield Round(rng.randrange(BROKERS), *rng.choice(targets), seconds)


class Soak:
    def __init__(self, cluster: Cluster, step_seconds: float, seed: int) -> None:
        self.cluster = cluster
        steady_load.create_topics(cluster.address)
        self.rejected = DeadLetters(cluster.address, steady_load.REJECTED)
        self.operations = itertools.cycle(maintenance.Maintenance(cluster, self.rejected, step_seconds, seed).operations)
        create_replicated(cluster.address, {RECORDS: BROKERS, pipes.INPUT: pipes.PARTITIONS, pipes.OUTPUT: pipes.PARTITIONS})
        self.loads = [Load(number, cluster.address, RECORDS, BROKERS, pause=3) for number in range(BROKERS)]
        self.pipes = pipes.Pipes(cluster.address, ["java", "confluent"], LOGS, pause=1, aborts_often=True)
        self.steady = [steady_load.SteadyProducer(client, cluster.address, LOGS) for client in steady_load.TOPICS]
        self.problems: list[str] = []

    def run(self, rounds: Iterator[Round], minutes: float) -> None:
        self.recover()
        deadline = time.monotonic() + 60 * minutes
        while time.monotonic() < deadline:
            self.problems += [f"without a fault, {event}" for event in self.watch(5)]
            self.inject(next(rounds))
            self.recover()
            for operation in itertools.islice(self.operations, 3):
                started = time.monotonic()
                operation()
                log(f"  {operation.__name__} took {time.monotonic() - started:.0f} s")
        assert self.problems == [], "problems"

    def inject(self, plan: Round) -> None:
        leader = until("an active controller", self.cluster.leader)
        active = next(node for node in self.cluster.controllers if node.id == leader)
        targets = {self.cluster.brokers[plan.broker]: plan.broker_fault, active: plan.controller_fault}
        targets = {node: fault for node, fault in targets.items() if fault}
        name = " and ".join(f"{fault.__name__} of {node.roles[0]} {node.id}" for node, fault in targets.items())
        log(f"{name} for {plan.seconds:.0f} s")
        with ExitStack() as stack:
            for node, fault in targets.items():
                stack.enter_context(fault(node))
            self.watch(plan.seconds / 2)
            before = self.progress()
            self.watch(plan.seconds / 2)
            if plan.seconds > 60 and (stuck := self.stuck_since(before)):
                log(f"  no progress in the second half of the fault: {stuck}")
                if CRASHES.issuperset(targets.values()):
                    self.problems.append(f"{stuck} made no progress during {name}")
        for node, fault in targets.items():
            # Kafka exits on a full disk, or keeps the log directory offline until a restart.
            if node.kind == "kafka" and fault is faults.full_disk:
                node.kill()
                node.launch()

    def recover(self) -> None:
        started = time.monotonic()
        health.wait_for(lambda: self.supervise() or health.out_of_sync(self.cluster), RECOVERY_SECONDS)
        health.wait_for_voters(self.cluster, RECOVERY_SECONDS)
        for application in self.pipes.applications:
            # Kafka has no workaround for librdkafka's hang after a fencing (docs/CLIENTS.md).
            if self.cluster.brokers[0].kind == "kafka" and application.client == "confluent":
                application.kill()
                application.keep_up()
        # The first acknowledgement may belong to a transaction from before the fault.
        for _ in range(2):
            before = self.progress()
            health.wait_for(lambda: self.supervise() or [f"{name} is stuck" for name in self.stuck_since(before)], RECOVERY_SECONDS)
        log(f"  healthy after {time.monotonic() - started:.0f} s; commits: {self.pipes.commits()}")

    def supervise(self) -> list[str]:
        for node in self.cluster.nodes:
            assert node.running(), f"node {node.id} exited with {node.process.returncode}: {node.log_tail(2)}"
        assert self.pipes.feeder.error is None, f"the producer of the inputs failed: {self.pipes.feeder.error}"
        return self.watch(0)

    def watch(self, seconds: float) -> list[str]:
        """Restarts the applications that exit, and returns why they did."""
        exits, deadline = [], time.monotonic() + seconds
        while True:
            for application in self.pipes.applications:
                if application.process.poll() is not None:
                    exits.append(f"{application.client} exited: {application.last_error()}")
                    log(f"  {exits[-1]}")
                    application.keep_up()
            if time.monotonic() >= deadline:
                return exits
            time.sleep(0.25)

    def progress(self) -> dict[str, int]:
        producers = {f"producer {load.number}": len(load.acknowledged) for load in self.loads}
        producers |= {producer.topic: producer.progress() for producer in self.steady}
        return {**self.pipes.commits(), **producers, "feeder": len(self.pipes.feeder.committed)}

    def stuck_since(self, before: dict[str, int]) -> list[str]:
        return [name for name, count in self.progress().items() if count == before[name]]

    def account(self) -> None:
        for producer in self.steady:
            producer.stop()
        for load in self.loads:
            load.stop.set()
            load.finish()
        problems = self.pipes.finish() + check(self.loads, read_all(self.cluster.address, RECORDS, BROKERS))
        problems += [problem for producer in self.steady for problem in producer.problems()]
        acknowledged = sum(len(load.acknowledged) for load in self.loads) + sum(producer.sent for producer in self.steady)
        log(f"{acknowledged} acknowledged records, {self.pipes.inputs} copied in "
            f"transactions; commits: {self.pipes.commits()}; exits: {self.pipes.exits()}")
        assert problems == [], "problems"


def log(text: str) -> None:
    print(time.strftime("%H:%M:%S", time.gmtime()), text, flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=30, help="how long new faults begin (default 30)")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="of the fault schedule")
    parser.add_argument("--faults", default=",".join(FAULTS), help=f"some of {', '.join(FAULTS)}")
    parser.add_argument("--delay-ms", type=float, default=20, help="between two nodes, in each direction (default 20)")
    parser.add_argument("--sync-ms", type=float, default=20, help="added to each fsync (default 20)")
    parser.add_argument("--kind", choices=KINDS, default="ottla", help="what runs the nodes (default ottla)")
    parser.add_argument("--threads", type=int, help="network threads of each Ottla node; job pools grow with them (default: the cores)")
    options = parser.parse_args()
    if options.threads:
        os.environ["TOKIO_WORKER_THREADS"] = str(options.threads)
    if unknown := set(options.faults.split(",")) - set(FAULTS):
        parser.error(f"unknown faults: {', '.join(unknown)}")
    rounds = schedule(options.seed, [FAULTS[name] for name in options.faults.split(",")])
    install.ottla()
    if options.kind == "kafka":
        install.PARTS["aiven"]()
    LOGS.mkdir(parents=True, exist_ok=True)
    log(f"seed {options.seed}, logs in {LOGS}")
    with ExitStack() as cleanup:
        cluster = Cluster([options.kind] * BROKERS, [options.kind] * 3, SETTINGS, Network())
        cleanup.callback(cluster.remove)
        cleanup.callback(cluster.keep_logs, LOGS, "node")
        cluster.network.route(options.delay_ms / 1000)
        cleanup.enter_context(faults.small_disks(cluster))
        store = Directory(cluster.directory / "remote")
        store.root.mkdir()
        for node in cluster.brokers:
            node.settings |= store.aiven_settings() if node.kind == "kafka" else {"ottla.remote.storage.url": store.root.as_uri()}
            node.settings["log.dirs"] = f"{node.data / 'a'},{node.data / 'b'}"
        for node in cluster.nodes:
            faults.slow_disk(node, sync_ms=options.sync_ms, write_ms=0)
        step_seconds = (2 * options.delay_ms + options.sync_ms) / 1000
        soak = Soak(cluster.start(), step_seconds, options.seed)
        for clients in (soak.pipes, soak.rejected, *soak.steady):
            cleanup.callback(clients.kill)
        verdicts = [
            passes("cluster-and-applications-recover-from-every-fault", lambda: soak.run(rounds, options.minutes)),
            passes("every-record-is-accounted-for", soak.account),
            passes("leadership-is-balanced", lambda: health.wait_for(lambda: health.unbalanced(cluster), 60)),
            passes("replicas-are-identical", lambda: health.stop_and_compare(cluster, NOT_COMPARED)),
        ]
    return 0 if all(verdicts) else 1
