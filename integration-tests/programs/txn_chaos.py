"""Consume-transform-produce under SIGKILL: every input is in the output exactly once.

    programs/run txn-chaos [--seconds 15] [--seed N] [--transaction-version 1]

One application each on kafka-clients, librdkafka and franz-go copies the same topic to another, in one
consumer group, each in transactions of its own that also commit the offsets; now and then one aborts. A
producer writes inputs all the time, some of them in transactions that it aborts. Applications and the
broker are killed at random and started again. Then the faults stop: the group gets to the end of the
input, every transaction is decided, and the output is read with read_committed.
"""

import argparse
import random
import sys
import time

from confluent_kafka.admin import NewTopic

from harness import install
from harness.admin import create_topics
from harness.broker import Broker
from harness.clients.clients import PIPES
from harness.workloads.pipes import INPUT, OUTPUT, PARTITIONS, Pipes

PARTS = ["java", "go"]


def chaos(broker, pipes, seconds):
    """Kills and restarts; returns how often of each."""
    kills = {"broker": 0, "application": 0}
    progress(pipes.feeder)
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        time.sleep(random.uniform(0.2, 2.5))
        if random.randrange(3) == 0:
            broker.kill()
            kills["broker"] += 1
            time.sleep(random.choice([0, 0, 1.5]))
            broker.start()
            # Sometimes it is killed again before anybody is back.
            if random.randrange(2) == 0:
                progress(pipes.feeder)
        else:
            random.choice(pipes.applications).kill()
            kills["application"] += 1
        pipes.keep_up()
    return kills


def progress(feeder, seconds=60):
    """Waits until another transaction of the inputs is committed."""
    before, deadline = len(feeder.committed), time.monotonic() + seconds
    while len(feeder.committed) == before and feeder.error is None and time.monotonic() < deadline:
        time.sleep(0.02)


def main(arguments=None):
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=15, help="how long things are killed (default 15)")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="of when what is killed")
    parser.add_argument("--transaction-version", type=int, choices=(0, 1, 2), default=2,
                        help="the feature's level: which protocol the clients speak (default 2)")
    options = parser.parse_args(arguments)
    install.ottla()
    print(f"seed {options.seed}", file=sys.stderr)
    random.seed(options.seed)
    logs = install.HOME.parent / ".build" / "integration-logs"
    logs.mkdir(parents=True, exist_ok=True)
    broker = Broker(settings={"transaction.abort.timed.out.transaction.cleanup.interval.ms": "1000"},
                    features={"transaction.version": options.transaction_version}).start()
    pipes = None
    try:
        create_topics(broker.address, [NewTopic(name, PARTITIONS, 1, config={"segment.bytes": "1048576"}) for name in (INPUT, OUTPUT)])
        pipes = Pipes(broker.address, PIPES, logs)
        kills = chaos(broker, pipes, options.seconds)
        problems = pipes.finish()
        if pipes.inputs < 10 * options.seconds:
            problems.append(f"only {pipes.inputs} inputs were written: too little to prove anything")
        for problem in problems[:10]:
            print(f"FAIL txn-chaos: {problem} (seed {options.seed})")
        if not problems:
            print(f"PASS {pipes.inputs}-inputs-exactly-once: {kills['broker']} kills of the broker, "
                  f"{kills['application']} of applications; ended by themselves: {pipes.exits()}")
        if problems:
            (logs / "txn-chaos-broker.log").write_bytes(broker.log.read_bytes())
        return 1 if problems else 0
    finally:
        if pipes is not None:
            pipes.kill()
        broker.remove()
