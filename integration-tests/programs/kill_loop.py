"""Kills a broker under load with SIGKILL, again and again, and accounts for every record.

    programs/run kill-loop [--rounds 100] [--producers 4]

Idempotent librdkafka producers with acks=all write to a topic with flush.messages=1 while the broker is
killed at random moments and started again. At the end every acknowledged record must be there exactly
once, in the order of its producer, at contiguous offsets. SIGKILL keeps the page cache: what a power
cut does is the business of the simulation and the storage tests.
"""

import argparse
import random
import time

from confluent_kafka.admin import AdminClient, NewTopic

from harness import install
from harness.broker import Broker
from harness.workloads.accounted import Load, check, read_all

PARTS = []
TOPIC = "kill-loop"
PARTITIONS = 4


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=100)
    parser.add_argument("--producers", type=int, default=4)
    options = parser.parse_args()
    install.ottla()
    broker = Broker().start()
    try:
        admin = AdminClient({"bootstrap.servers": broker.address})
        topic = NewTopic(TOPIC, PARTITIONS, 1, config={"flush.messages": "1", "segment.bytes": "1048576"})
        admin.create_topics([topic])[TOPIC].result(30)
        loads = [Load(number, broker.address, TOPIC, PARTITIONS) for number in range(options.producers)]
        for _ in range(options.rounds):
            time.sleep(random.uniform(0.05, 0.8))
            broker.kill()
            broker.start()
        time.sleep(1)
        for load in loads:
            load.stop.set()
        for load in loads:
            load.finish()
        problems = check(loads, read_all(broker.address, TOPIC, PARTITIONS))
        acknowledged = sum(len(load.acknowledged) for load in loads)
        for problem in problems:
            print(f"FAIL kill-loop: {problem}")
        if not problems:
            print(f"PASS kill-loop: {options.rounds} kills, {acknowledged} acknowledged records, each there once")
        return 1 if problems else 0
    finally:
        broker.remove()
