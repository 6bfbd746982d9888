"""Kills the nodes of a cluster in turn under every kind of load, accounts for everything, compares the replicas.

    programs/run kill-cluster [--brokers ottla,ottla,kafka] [--controller ottla,kafka,ottla] [--rounds 6]
    programs/run kill-cluster --brokers kafka,kafka,kafka --controller brokers --faults migrate --rounds 6   # to Ottla and back
    programs/run kill-cluster --brokers ottla,ottla,ottla --controller brokers --faults kill,pause,cut,restart,all --minutes 30

One node after the other is killed with SIGKILL and comes back once the others have taken over: brokers, and
controllers where there are several. Other faults stop its process for a while (`pause`), lose everything that is
sent to or from it (`cut`, which needs root), stop and start it in good order (`restart`), start it as the other program
on the same files (`migrate`), let a controller vote no longer and then again (`voter`), or kill all nodes at once (`all`).
Meanwhile

- idempotent producers write with every codec, some to a compacted topic;
- applications copy a topic in transactions;
- groups read and commit;
- Kafka's tools create, extend and delete topics, move replicas, and give leaderships back.

At the end every acknowledged record is there exactly once, in the order of its producer, and the newest one of
each key in the compacted topic; each input of the applications is in their output exactly once; no committed
offset went back; and `kafka-dump-log` shows the same batches on all replicas, or the same last value of every
key where a topic is compacted.
"""

import argparse
import itertools
import random
import sys
import time

from confluent_kafka.admin import AdminClient, NewTopic

from harness import install
from harness.admin import create_topics
from harness.broker import START_SECONDS
from harness.clients.clients import CODECS
from harness.cluster import Cluster
from harness.faults.network import Network
from harness.nodes import health
from harness.nodes.replicas import differences
from harness.waiting import until
from harness.workloads import pipes
from harness.workloads.accounted import Load, check, check_compacted, read_all
from harness.workloads.changes import Changes
from harness.workloads.members import Watched

PARTS = ["kafka", "tools", "java", "go"]
SEGMENTS = {"segment.bytes": "1048576"}
SAFE = {"min.insync.replicas": "2"}
COMPACTED = {"cleanup.policy": "compact", "segment.ms": "10000", "min.cleanable.dirty.ratio": "0.01"}
# Name: partitions, replicas (0: one on each broker), settings.
TOPICS = {
    "records": (len(CODECS), 0, SEGMENTS | SAFE),
    "moving": (len(CODECS), 2, SEGMENTS),
    "table": (2, 0, SEGMENTS | SAFE | COMPACTED),
    pipes.INPUT: (pipes.PARTITIONS, 0, SEGMENTS | SAFE),
    pipes.OUTPUT: (pipes.PARTITIONS, 0, SEGMENTS | SAFE),
}
KEYS = 50
# Longer than any member's.
SESSION_SECONDS = 8
GROUPS = [("confluent", "eager"), ("go", "cooperative")]
SETTINGS = {
    "log.cleaner.backoff.ms": "1000",
    "offsets.topic.segment.bytes": "1048576",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "1000",
}


class Work:
    """Everything that goes on in the cluster while its nodes are killed."""

    def __init__(self, cluster, clients, logs):
        address, brokers = cluster.address, len(cluster.brokers)
        self.address = address
        new = [NewTopic(name, partitions, replicas or brokers, config=config)
               for name, (partitions, replicas, config) in TOPICS.items()]
        create_topics(address, new)
        self.loads = {
            name: [Load(number, address, name, TOPICS[name][0], 0.2, keys) for number in range(len(CODECS))]
            for name, keys in (("records", 0), ("moving", 0), ("table", KEYS))
        }
        self.pipes = pipes.Pipes(address, clients, logs, 0.2)
        self.groups = [Watched(address, kind, "records", TOPICS["records"][0]) for kind in GROUPS]
        moving = {name: (partitions, replicas or brokers) for name, (partitions, replicas, _) in TOPICS.items()}
        self.changes = Changes(cluster, moving)

    def finish(self):
        """Lets everything come to its end. Returns the problems, as sentences."""
        problems = self.changes.finish()
        loads = [load for loads in self.loads.values() for load in loads]
        for load in loads:
            load.stop.set()
        for load in loads:
            load.finish()
        problems += self.pipes.finish()
        for name, loads in self.loads.items():
            found = read_all(self.address, name, TOPICS[name][0])
            problems += (check_compacted if loads[0].keys else check)(loads, found)
            if name == "records":
                ends = [len(records) for _, records in sorted(found.items())]
                problems += [problem for group in self.groups for problem in group.finish(ends)]
        return problems

    def summary(self):
        acknowledged = sum(len(load.acknowledged) for loads in self.loads.values() for load in loads)
        commits = sum(sum(group.seen) for group in self.groups)
        changes = ", ".join(f"{count} of {name}" for name, count in self.changes.done.items())
        return (f"{acknowledged} acknowledged records, {self.pipes.inputs} copied in transactions, offsets up to {commits} "
                f"committed, changes: {changes}, {len(self.changes.failed)} failed")

    def kill(self):
        self.pipes.kill()
        for group in self.groups:
            group.kill()


def partitions(admin):
    """The partitions of all topics that last, by topic and index; none while a broker cannot tell."""
    try:
        topics = admin.list_topics(timeout=5).topics
    except Exception:  # noqa: BLE001: librdkafka's own, while a broker is down
        return {}
    return {name: topic.partitions for name, topic in topics.items() if not name.startswith("passing-")}


def whole(admin):
    """Whether every partition has all its replicas in sync."""
    topics = partitions(admin)
    return bool(topics) and all(
        len(part.isrs) == len(part.replicas) for parts in topics.values() for part in parts.values())


def missing(admin):
    """The partitions that lack replicas in sync."""
    return {f"{name}-{number}": (part.replicas, part.isrs) for name, parts in partitions(admin).items()
            for number, part in parts.items() if len(part.isrs) < len(part.replicas)}


def replicas(admin):
    """What `differences` compares."""
    def is_compacted(name):
        return name.startswith("__") or "cleanup.policy" in TOPICS[name][2]
    return {name: ({number: part.replicas for number, part in parts.items()}, is_compacted(name))
            for name, parts in partitions(admin).items()}


def victims(cluster):
    """Whom to kill, for ever: a broker, then a controller if the others can go on without it."""
    brokers = itertools.cycle(cluster.brokers)
    if len(cluster.controllers) < 3 or cluster.controllers is cluster.brokers:
        return brokers
    return itertools.chain.from_iterable(zip(brokers, itertools.cycle(cluster.controllers)))


def happen(fault, cluster, victim):
    """One fault, from its beginning to its end."""
    seconds = random.uniform(0, 12)
    if fault == "pause":
        victim.pause()
        time.sleep(seconds)
        victim.resume()
    elif fault == "cut":
        cluster.network.cut(victim.id)
        time.sleep(seconds)
        cluster.network.heal(victim.id)
    elif fault == "restart":
        victim.stop()
        victim.start()
    elif fault == "voter":
        victim = victim if victim.is_controller else random.choice(cluster.controllers)
        cluster.remove_voter(victim)
        time.sleep(seconds)
        cluster.add_voter(victim)
    elif fault == "migrate":
        victim.stop()
        victim.run_by("ottla" if victim.kind == "kafka" else "kafka")
        victim.start()
    else:
        killed = cluster.nodes if fault == "all" else [victim]
        for node in killed:
            node.kill()
        time.sleep(seconds)
        for node in killed:
            node.launch()
        for node in killed:
            node.wait_ready(START_SECONDS)


def trouble(cluster, options, admin, work):
    """Lets the faults happen one after the other, each once all is well again. Returns how many there were."""
    def is_whole():
        work.pipes.keep_up()
        return whole(admin)

    deadline = time.monotonic() + 60 * options.minutes
    for number, victim in enumerate(victims(cluster)):
        if number >= options.rounds and time.monotonic() >= deadline:
            return number
        time.sleep(random.uniform(1, 8))
        fault = random.choice(options.faults.split(","))
        happen(fault, cluster, victim)
        started = time.monotonic()
        until("all replicas are in sync", is_whole, 120)
        health.wait_for_voters(cluster, 120)
        gap, where = max(load.take_gap() for loads in work.loads.values() for load in loads)
        print(f"round {number + 1}, {fault}: {' and '.join(victim.roles)} {victim.id} ({victim.kind}) "
              f"is back in sync after {time.monotonic() - started:.1f} s, {gap:.1f} s without an acknowledgement "
              f"({where})", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--brokers", default="ottla,ottla,kafka")
    parser.add_argument("--controller", default="kafka", help="who runs each controller; `brokers`: they are controllers, too")
    parser.add_argument("--controllers", type=int, default=1, help="how many there are, if all are of one kind")
    parser.add_argument("--rounds", type=int, default=6, help="how many faults at least")
    parser.add_argument("--minutes", type=float, default=0, help="how long at least")
    parser.add_argument("--faults", default="kill", help="of kill, pause, cut, restart, migrate, voter, all")
    parser.add_argument("--pipes", default="java,confluent,go", help="clients that copy in transactions")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="of when what happens")
    options = parser.parse_args()
    install.ottla()
    random.seed(options.seed)
    print(f"seed {options.seed}", file=sys.stderr)
    logs = install.HOME.parent / ".build" / "integration-logs"
    logs.mkdir(parents=True, exist_ok=True)
    controllers = [] if options.controller == "brokers" else options.controller.split(",")
    if len(controllers) == 1:
        controllers *= options.controllers
    network = Network() if "cut" in options.faults else None
    cluster = Cluster(options.brokers.split(","), controllers, SETTINGS, network)
    work, problems = None, ["it did not come to its end"]
    admin = AdminClient({"bootstrap.servers": cluster.address, "log_level": 0})
    try:
        cluster.start()
        work = Work(cluster, options.pipes.split(","), logs)
        faults = trouble(cluster, options, admin, work)
        problems = work.finish()
        work.kill()
        # Sessions of members end; a broker that is the last one to stop would note it alone.
        time.sleep(SESSION_SECONDS)
        found, problems = problems, ["replicas are not in sync"]
        until("all replicas are in sync", lambda: whole(admin), 90)
        to_compare = replicas(admin)
        cluster.stop()
        problems = ["the replicas were not compared"]
        for problem in found:
            print(f"FAIL kill-cluster: {problem}", flush=True)
        differ = list(differences(cluster, to_compare))
        for problem in differ:
            print(f"FAIL kill-cluster: {problem}")
        health.expect_no_damage(cluster)
        problems = [*found, *differ]
        print(f"{'FAIL' if problems else 'PASS'} kill-cluster: {faults} faults, {work.summary()}")
        return 1 if problems else 0
    finally:
        if problems:
            cluster.keep_logs(logs, "kill-cluster")
            print(f"not in sync: {missing(admin)}", file=sys.stderr)
        if work is not None:
            (logs / "kill-cluster-changes.log").write_text("\n".join(work.changes.failed))
        if work is not None:
            work.kill()
        cluster.remove()
